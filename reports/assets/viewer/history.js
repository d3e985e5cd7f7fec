// A key's history: one line per mod revision, with the version that each member returned or acknowledged.
import { run } from "./data.js";
import { button, element } from "./dom.js";
import { select, update } from "./state.js";
import { count, unpadded, valueText } from "./words.js";
/** @import { Row, Version } from "./data.js" */
/** @import { Listing } from "./list.js" */

/** @typedef {{ row: Row, version: Version }} Sighting */

/**
 * Whether two messages disagree about one revision of a key, in a field that both show.
 * @type {(a: Version, b: Version) => boolean}
 */
const contradicts = (a, b) => (a.version < 0) !== (b.version < 0)
  || (a.value !== null && b.value !== null && a.value !== b.value)
  || (a.version > 0 && b.version > 0 && (a.version !== b.version || a.created !== b.created));

/**
 * Each member's first sighting of every distinct version, grouped by revision.
 * @param {string} key
 */
function sightingsOf(key) {
  /** @type {Map<number, Sighting[]>} */
  const revisions = new Map();
  for (const row of run.rows) {
    for (const { version } of row.shown) {
      if (version.key !== key) continue;
      const seen = revisions.get(version.modified) ?? [];
      if (!seen.some((other) => other.version === version && other.row.members === row.members)) seen.push({ row, version });
      revisions.set(version.modified, seen);
    }
  }
  return [...revisions].sort(([a], [b]) => a - b).map(([revision, seen]) =>
    ({ revision, seen, isDisputed: seen.some((a) => seen.some((b) => contradicts(a.version, b.version))) }));
}

/** @param {Sighting[]} seen One member's sightings of one revision. */
function historyCell(seen) {
  if (!seen.length) return element("span", "quiet", "·");
  /** @param {Sighting} sighting */
  const completeness = ({ version }) => (version.value === null ? 0 : 2) + (version.version ? 1 : 0);
  const [best, ...rest] = seen.toSorted((a, b) => completeness(b) - completeness(a));
  const versions = [best, ...rest.filter(({ version }) => contradicts(version, best.version))];
  const texts = versions.map(({ version }) => unpadded(valueText(version)) + (version.version > 0 ? ` v${version.version}` : ""));
  const cell = element("span", "", texts.join(", "));
  cell.onclick = () => select(best.row);
  return cell;
}

/** @type {(key: string) => Listing} */
export function historyListing(key) {
  const lines = sightingsOf(key), disputed = lines.filter(({ isDisputed }) => isDisputed).length;
  return {
    head: element("div", "line versions", ...["Revision", ...run.members].map((name) => element("span", "", name))),
    status: [
      button("link", () => update({ historyKey: null }), "Back to the list"),
      element("b", "", `History of ${key}`),
      element("span", "", `Revisions: ${count(lines.length)}${disputed ? `, with conflicting values: ${count(disputed)}` : ""}. A dot: not seen on that member, which may lack it.`),
    ],
    length: lines.length,
    start: lines.findIndex(({ isDisputed }) => isDisputed),
    render(line) {
      const { revision, seen, isDisputed } = lines[line];
      const cells = run.members.map((name) => historyCell(seen.filter(({ row }) => row.members === name)));
      return element("div", `line versions ${isDisputed ? "failure" : ""}`, element("span", "quiet", String(revision)), ...cells);
    },
    rowOf: (line) => lines[line].seen[0].row,
    lineOf({ shown }) {
      const modified = shown.find(({ role, version }) => version.key === key && role !== "previous")?.version.modified;
      return lines.findIndex(({ revision }) => revision === modified);
    },
  };
}
