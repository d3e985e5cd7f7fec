// A key's history: one line per mod revision, with the version that each member returned or acknowledged.
// `reports::explorer::disputes` finds the revisions on which responses disagree.
import { findRow, run } from "./data.js";
import { button, element } from "./dom.js";
import { select, update } from "./state.js";
import { count, unpadded, valueText } from "./words.js";
/** @import { Dispute, Row, Version } from "./data.js" */
/** @import { Listing } from "./list.js" */

/**
 * @typedef {{ row: Row, version: Version }} Sighting
 * @typedef {{ revision: number, seen: Sighting[], disputes: Dispute[] }} HistoryLine
 * @typedef {{ text: string, row: Row | null, isWrong: boolean }} HistoryEntry
 */

/**
 * Each member's first sighting of every distinct version, grouped by revision.
 * @param {string} key
 * @returns {HistoryLine[]}
 */
function linesOf(key) {
  /** @type {Map<number, HistoryLine>} */
  const lines = new Map();
  for (const row of run.rows) {
    for (const { version } of row.shown) {
      if (version.key !== key) continue;
      const line = lines.get(version.modified) ?? { revision: version.modified, seen: [], disputes: [] };
      if (!line.seen.some((other) => other.version === version && other.row.members === row.members)) line.seen.push({ row, version });
      lines.set(version.modified, line);
    }
  }
  for (const dispute of run.disputes) {
    if (dispute.key === key) lines.get(dispute.revision)?.disputes.push(dispute);
  }
  return [...lines.values()].sort((a, b) => a.revision - b.revision);
}

/** @param {Version} version */
const entryText = (version) => unpadded(valueText(version)) + (version.version > 0 ? ` v${version.version}` : "");

/**
 * Whether a version shows nothing that a more complete one does not.
 * @type {(version: Version, other: Version) => boolean}
 */
const isImpliedBy = (version, other) => (version.value === null || version.value === other.value)
  && (version.version === other.version || (version.version === 0 && other.version > 0));

/**
 * What one member showed of a revision, and then whether it lacked that revision.
 * @type {(line: HistoryLine, member: string) => HistoryEntry[]}
 */
function entriesOf({ seen, disputes }, member) {
  const own = disputes.filter((dispute) => dispute.member === member), having = own.find(({ instead }) => instead === null);
  /** @param {Dispute} dispute */
  const isWrong = ({ wrong, row }) => wrong || (!run.faulty.length && Boolean(findRow(row)?.isWrong));
  /** @param {Sighting} sighting */
  const completeness = ({ version }) => (version.value === null ? 0 : 2) + (version.version ? 1 : 0);
  const sightings = seen.filter(({ row }) => row.members === member).sort((a, b) => completeness(b) - completeness(a));
  const distinct = sightings.filter(({ version }, i) => !sightings.slice(0, i).some((other) => isImpliedBy(version, other.version)));
  return [
    ...distinct.map(({ row, version }) => ({ text: entryText(version), row, isWrong: having !== undefined && isWrong(having) })),
    ...own.flatMap((dispute) => (dispute.instead === null ? [] : [{ text: dispute.instead, row: findRow(dispute.row), isWrong: isWrong(dispute) }])),
  ];
}

/** @param {HistoryEntry[]} entries */
function historyCell(entries) {
  if (!entries.length) return element("span", "quiet", "·");
  const cell = element("span", "", ...entries.flatMap(({ text, row, isWrong }, i) => {
    const entry = element(isWrong ? "mark" : "span", "", text);
    entry.onclick = (event) => {
      event.preventDefault();
      if (row) select(row);
    };
    return i ? [", ", entry] : [entry];
  }));
  cell.title = cell.textContent;
  cell.onclick = ({ defaultPrevented }) => !defaultPrevented && entries[0].row && select(entries[0].row);
  return cell;
}

/** @type {(key: string) => Listing} */
export function historyListing(key) {
  const lines = linesOf(key), disputed = lines.filter(({ disputes }) => disputes.length);
  /** @param {number} line */
  const rowsOf = (line) => [...new Set(run.members.flatMap((name) => entriesOf(lines[line], name)).flatMap(({ row }) => row ?? []))];
  return {
    head: element("div", "line versions", ...["Revision", ...run.members].map((name) => element("span", "", name))),
    status: [
      button("link", () => update({ historyKey: null }), "Back to the list"),
      element("b", "", `History of ${key}`),
      element("span", "", `Revisions: ${count(lines.length)}.`),
      disputed.length ? element("span", "", `≠: responses disagree, first on revision ${disputed[0].revision}.`) : "",
      element("span", "", "A dot: not seen on that member, which may lack it."),
    ],
    length: lines.length,
    start: lines.indexOf(disputed[0]),
    render(line) {
      const { revision, disputes } = lines[line], cells = run.members.map((name) => historyCell(entriesOf(lines[line], name)));
      const label = disputes.length ? element("b", "", `${revision} ≠`) : element("span", "quiet", String(revision));
      return element("div", `line versions ${disputes.length ? "disputed" : ""}`, label, ...cells);
    },
    rowsOf,
    lineOf(row) {
      const modified = row.shown.find(({ role, version }) => version.key === key && role !== "previous")?.version.modified;
      return lines.findIndex(({ revision }) => revision === modified);
    },
  };
}
