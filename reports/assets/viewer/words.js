// Formats numbers, times and rows as text.
import { run } from "./data.js";
/** @import { Row, Version } from "./data.js" */

export const count = new Intl.NumberFormat("en").format;

/**
 * `2.36 s`, or `12:05` and `7:00:13` in a long run; as many digits as `step` needs.
 * @param {number} time
 */
export function moment(time, step = 100, hasMinutes = time >= 120e6) {
  if (run.tick) return "#" + Math.round(time / run.tick);
  const digits = Math.min(Math.max(Math.ceil(6 - Math.log10(step) - 1e-9), 0), 6);
  if (!hasMinutes) return (time / 1e6).toFixed(digits) + " s";
  const rounded = Math.round(time / 1e6 * 10 ** digits) / 10 ** digits;
  const seconds = (rounded % 60).toFixed(digits).padStart(digits ? digits + 3 : 2, "0");
  const minutes = Math.floor(rounded / 60);
  return minutes < 60 ? `${minutes}:${seconds}` : `${Math.floor(minutes / 60)}:${String(minutes % 60).padStart(2, "0")}:${seconds}`;
}

/** @param {number} time */
export const lasting = (time) => (time < 1e6 ? (time / 1e3).toFixed(1) + " ms" : (time / 1e6).toFixed(2) + " s");

/**
 * `m1`, `m1 and m2`, `m1, m2 and m3`.
 * @param {string[]} names
 */
export const listed = (names) => names.join(", ").replace(/, (?=[^,]*$)/, " and ");

/**
 * Escapes invisible characters, except line breaks and tabs.
 * @param {string} text
 */
export const printable = (text) =>
  text.replace(/(?![\n\t])[\p{Cc}\p{Cf}\p{Zl}\p{Zp}]/gu, (char) => `\\u{${char.codePointAt(0)?.toString(16)}}`);

/**
 * Shortens the padding of generated values, which would fill a line.
 * @param {string} text
 */
export const unpadded = (text) => text.replace(/x{8,}(…\(\+[\w ]+\))?/g, "…");

/**
 * Like `unpadded`, but keeps the padding's length.
 * @param {string} text
 */
export const countPadding = (text) => text.replace(/x{16,}/g, ({ length }) => `‹${length}×x›`);

/** @param {Version} version */
export const valueText = ({ version, value }) => (version < 0 ? "deleted" : value === null ? "(value not returned)" : `"${value}"`);

/** @param {Version} version */
export const versionText = (version) => `${version.key}${version.value === null ? "" : " ="} ${valueText(version)} (mod ${version.modified})`;

/**
 * The client that sent or received a row, or else the row's kind.
 * @param {Row} row
 */
export const sourceOf = ({ client, kind }) => (client !== null ? run.prefix + client : kind === "harness" ? "gauntlet" : kind);

/**
 * A row's result for one line, with its first key-values.
 * @param {Row} row
 * @param {(key: string) => boolean} isWanted
 */
export function outcomeOf({ text, result, shown }, isWanted = () => true) {
  const returned = shown.filter(({ role, version }) => (role === "read" || role === "event") && isWanted(version.key));
  if (!returned.length || text.startsWith("txn")) return unpadded(result.slice(0, 400));
  return unpadded(`${result}: ${returned.slice(0, 4).map(({ version }) => versionText(version)).join(", ")}`);
}
