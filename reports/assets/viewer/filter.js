// Decides which rows pass the filters.
import { run } from "./data.js";
import { sourceOf } from "./words.js";
/** @import { Row } from "./data.js" */

/**
 * @typedef {Record<string, string>} Filters The typed text, by the filter's name.
 * @typedef {(row: Row) => boolean} Predicate
 */

/** @param {string} text */
export const escapePattern = (text) => text.replace(/[\\^$.*+?()[\]{}|]/g, "\\$&");

/**
 * Log lines and Raft entries have no tags, so their text is searched.
 * @param {Row} row
 */
const untaggedText = ({ kind, text, result }) => (kind === "log" || kind === "raft" ? `${text} ${result}` : "");

/**
 * Whether a key passes the filter `key`. Every key passes an empty filter.
 * @type {(query: string | undefined, key: string) => boolean}
 */
export function isWantedKey(query = "", key) {
  const text = query.trim() || "*";
  return text.endsWith("*") ? key.startsWith(text.slice(0, -1)) : key === text;
}

/**
 * The one key that the filters select, if any.
 * @param {Filters} filters
 */
export const filteredKey = ({ key = "" }) => (key.trim() && !key.trim().endsWith("*") ? key.trim() : null);

/** @type {(query: string) => Predicate} */
function byKey(query) {
  const isPrefix = query.endsWith("*"), wanted = isPrefix ? query.slice(0, -1) : query;
  const word = new RegExp(`(?<![\\w/.-])${escapePattern(wanted)}${isPrefix ? "" : "(?![\\w/-])"}`);
  /** @param {string} [key] */
  const isWanted = (key) => key !== undefined && isWantedKey(query, key);
  /** @param {[string, string]} range */
  const covers = ([first, end]) => isWanted(first) || (first <= wanted && (end === "\0" || wanted < end));
  return (row) => row.tags.some(({ key, range }) => (range ? covers(range) : isWanted(key)))
    || row.shown.some(({ version }) => isWanted(version.key))
    || word.test(untaggedText(row));
}

/**
 * Parses `256`, `>256`, `<=256`, `256..260` or `256-260`. A range includes its ends, and may omit one.
 * @param {string} query
 * @returns {number[] | null} The lowest and the highest revision.
 */
function parseRevisions(query) {
  const text = query.replace(/[,\s]/g, "");
  const bound = /^([<>]?)(=?)(\d+)$/.exec(text), range = /^(\d*)(?:\.\.|-)(\d*)$/.exec(text);
  if (bound) {
    const revision = Number(bound[3]), margin = bound[2] ? 0 : 1;
    if (!bound[1]) return [revision, revision];
    return bound[1] === ">" ? [revision + margin, Infinity] : [0, revision - margin];
  }
  if (!range || !(range[1] || range[2])) return null;
  const least = Number(range[1]), most = range[2] ? Number(range[2]) : Infinity;
  return least <= most ? [least, most] : null;
}

/** @type {(name: string, query?: string) => string} Says why a filter is invalid; empty if it is valid. */
export function filterError(name, query = "") {
  const text = query.trim();
  if (text && name === "revision" && !parseRevisions(text)) return "Invalid revision filter. Use 256, >256, <=256 or 256..260.";
  if (text && name === "lease" && !/^(-\d+|(0x)?[\da-f]+)$/i.test(text)) return "Invalid lease filter. Use a hexadecimal or decimal ID.";
  return "";
}

/** @type {(query: string) => Predicate} */
function byRevision(query) {
  const [least, most] = parseRevisions(query) ?? [0, 0];
  const isWanted = (revision = 0) => revision >= Math.max(least, 1) && revision <= most;
  /** @param {string} text */
  const isNamedIn = (text) => text !== "" && [...text.matchAll(/rev(?:ision)?\W{1,3}(\d+)/gi)].some((match) => isWanted(+match[1]));
  return (row) => isWanted(row.revision)
    || row.tags.some(({ revision }) => isWanted(revision))
    || row.shown.some(({ version }) => isWanted(version.modified))
    || isNamedIn(untaggedText(row));
}

/**
 * Accepts hexadecimal, as etcdctl prints an ID, and decimal, as the history stores it.
 * @type {(query: string) => Predicate}
 */
function byLease(query) {
  const ids = [query.toLowerCase().replace(/^(0x)?0*(?=.)/, "")];
  if (/^-?\d+$/.test(query)) ids.push(BigInt.asUintN(64, BigInt(query)).toString(16));
  const word = new RegExp(`lease\\D{1,8}\\b0*(${ids.map(escapePattern).join("|")})\\b`, "i");
  return (row) => row.tags.some(({ lease }) => lease && ids.includes(lease))
    || row.shown.some(({ version: { lease } }) => lease && ids.includes(lease))
    || word.test(untaggedText(row));
}

/** @type {(query: string) => Predicate} */
function byClient(query) {
  const names = query.toLowerCase().split(/[\s,]+/).map((name) => name.replace(/^\d/, run.generic ? "p$&" : "c$&"));
  return (row) => names.includes(sourceOf(row));
}

/** @type {(query: string) => Predicate} */
const byMember = (query) => ({ members }) => members === query || (members.includes(" ") && members.split(" ").includes(query));

/**
 * Every word or quoted phrase must occur, in any case. One after a minus sign must not.
 * @type {(query: string) => Predicate}
 */
function byText(query) {
  const terms = [...query.matchAll(/(-?)(?:"([^"]+)"|(\S+))/g)].map(([, minus, phrase, word]) =>
    ({ isWanted: !minus, pattern: new RegExp(escapePattern(phrase ?? word), "i") }));
  /** @type {(row: Row, pattern: RegExp) => boolean} */
  const contains = ({ text, result, tags, shown, extra }, pattern) => pattern.test(text) || pattern.test(result)
    || tags.some(({ key }) => key && pattern.test(key))
    || shown.some(({ version }) => pattern.test(version.key) || pattern.test(version.value ?? ""))
    || (extra !== null && pattern.test([extra.mark, ...extra.notes].join("\n")));
  return (row) => terms.every(({ isWanted, pattern }) => contains(row, pattern) === isWanted);
}

/** @type {(query: string) => Predicate} */
const byWatch = (query) => ({ watch }) => watch === Number(query);

/** The filters by name, cheapest first. */
export const FILTERS = { watch: byWatch, member: byMember, client: byClient, revision: byRevision, lease: byLease, key: byKey, text: byText };

/**
 * Sets `isMatch` of every row.
 * @param {Filters} filters
 */
export function applyFilters(filters) {
  const predicates = Object.entries(FILTERS).flatMap(([name, create]) => (filters[name]?.trim() ? [create(filters[name].trim())] : []));
  // This is the order of the rows in memory, which is faster to visit than the order of time.
  for (const rows of run.byKind.values()) {
    for (const row of rows) row.isMatch = predicates.every((passes) => passes(row));
  }
}

/**
 * The tab that lists a row.
 * @param {Row} row
 */
export const tabOf = ({ kind }) => (kind === "merged" ? "request" : kind);
