// The pane that shows the selected row in full.
import { allFindings, findRow, findRows, keysOf, repeatsOf, run, showsFailure, sortedFindings, wrongRowsOf } from "./data.js";
import { button, byId, element, wrongTag } from "./dom.js";
import { filteredKey, isWantedKey } from "./filter.js";
import { orderDetails } from "./order.js";
import { reveal, select, state, update } from "./state.js";
import { count, countPadding, lasting, moment, sourceOf, unpadded, valueText } from "./words.js";
/** @import { Kind, Row, Shown, Version } from "./data.js" */
/** @import { Filters } from "./filter.js" */

/** @type {Record<Kind, string>} */
const TITLES = {
  request: "Operation", harness: "Observation", merged: "Omitted requests", watch: "Watch message",
  log: "Log line", fault: "Fault or process event", raft: "Raft entry", finding: "Finding",
};
/** The maximum number of shortcuts to keys, and of shortcuts to leases. */
const SHORTCUTS_MAX = 3;
/** The number of a finding's repeats that the pane lists. The list marks all of them. */
const REPEATS_MAX = 20;
/** The pane is in sight if this many pixels of it are. */
const PANE_HEIGHT_MIN = 240;

/** @param {Row} row */
const isRequest = ({ kind }) => kind === "request" || kind === "harness";

/** @type {(title: string, nodes: Node[]) => Node[]} */
const titled = (title, nodes) => (nodes.length ? [element("h4", "", title), ...nodes] : []);

/** @param {Row} row */
function rowLink(row) {
  const origin = [row.extra?.untimed ? "" : moment(row.at), !run.generic && row.members, row.kind === "finding" ? row.extra?.mark : sourceOf(row)];
  const text = row.kind === "watch" ? `${row.text}: ${row.result}` : row.text;
  return button("related", () => select(row), element("span", "quiet", origin.filter(Boolean).join(" · ")), " ", wrongTag(row), unpadded(text));
}

/** @param {Row} row */
function headline(row) {
  const time = row.extra?.untimed ? "time unknown" : moment(row.at, 1);
  const duration = !row.hasEnd ? "no end recorded" : !run.tick && row.until > row.at && `took ${lasting(row.until - row.at)}`;
  const facts = [(isRequest(row) || row.client !== null) && sourceOf(row), !run.generic && row.members, time, duration];
  return [
    element("h3", "", wrongTag(row), TITLES[row.kind], isRequest(row) ? ` ${row.number}` : ""),
    element("p", "quiet", facts.filter(Boolean).join(" · ")),
  ];
}

/** @param {Row} row */
function shortcuts(row) {
  const subjects = [...row.tags, ...row.shown.map(({ version }) => version)];
  const leases = [...new Set(subjects.flatMap(({ lease }) => lease ?? []))].slice(0, SHORTCUTS_MAX);
  const filtered = filteredKey(state.filters);
  const keys = filtered === null ? keysOf(row).filter((key) => isWantedKey(state.filters.key, key)).slice(0, SHORTCUTS_MAX) : [filtered];
  /** @type {(label: string, filters: Filters) => Node} */
  const filterBy = (label, filters) => button("", () => update({ filters, tabs: [], historyKey: null, view: [run.start, run.end] }), label);
  return element("p", "shortcuts",
    button("", () => reveal(row), "Zoom here"),
    ...keys.map((key) => (run.generic ? filterBy(`Key ${key}`, { key }) : button("", () => update({ historyKey: key }), `History of ${key}`))),
    ...leases.map((lease) => filterBy(`Lease ${lease}`, { lease })),
    row.revision > 0 ? filterBy(`Revision ${row.revision}`, { revision: String(row.revision) }) : "",
    row.watch === null ? "" : filterBy("This watch", { watch: String(row.watch) }));
}

/** @type {(shown: Shown, differs: boolean) => Node} */
function keyValue({ role, version }, differs) {
  const fields = { mod: version.modified, created: version.created, version: Math.max(version.version, 0), lease: version.lease };
  const facts = Object.entries(fields).filter(([, value]) => value).map((field) => field.join(" "));
  const key = button("link", () => update({ historyKey: version.key }), version.key);
  key.title = "Show this key's history on each member";
  return element("div", differs ? "kv differs" : "kv",
    element("pre", "", key, " ", countPadding(valueText(version))), element("p", "quiet", (role === "read" ? "" : role + ": ") + facts.join(", ")));
}

/**
 * A row's result and key-values, with the highlighted ones first, and then those that the filter selects. Watch events keep their order, which can be the fault.
 * @type {(row: Row, isHighlighted?: (version: Version) => boolean) => Node[]}
 */
function response(row, isHighlighted = () => false) {
  /** @param {Shown} shown */
  const rank = ({ version }) => (row.kind === "watch" || isHighlighted(version) ? 0 : isWantedKey(state.filters.key, version.key) ? 1 : 2);
  return [
    element("pre", "", unpadded(row.result), row.revision > 0 ? `\nrevision ${row.revision}` : ""),
    ...row.shown.toSorted((a, b) => rank(a) - rank(b)).map((shown) => keyValue(shown, isHighlighted(shown.version))),
  ];
}

/** @type {(row: Row) => (version: Version) => boolean} */
function isMissingFrom(row) {
  const versions = new Set(row.shown.map(({ version }) => version));
  return (version) => !versions.has(version);
}

/** @type {(findings: Row[]) => (version: Version) => boolean} */
const isNamedBy = (findings) => ({ key, modified }) =>
  findings.some(({ tags }) => tags.some((tag) => tag.key === key) && tags.some((tag) => tag.revision === modified));

/**
 * A response beside what the findings expected, or null if they do not blame it.
 * @type {(row: Row, findings: Row[]) => Node | null}
 */
function comparison(row, findings) {
  const expected = findings.flatMap(({ extra }) => extra?.expected ?? []).filter(({ of }) => findRow(of) === row);
  if (!expected.length) return null;
  const [peer] = findRows(expected.flatMap(({ peer }) => (peer ? [peer] : [])));
  const texts = [...new Set(expected.map(({ text }) => text))].map((text) => element("p", "", text));
  return element("div", "comparison",
    element("div", row.isWrong ? "returned wrong" : "returned", ...titled(`Returned by ${row.members}`, response(row, peer ? isMissingFrom(peer) : isNamedBy(findings)))),
    element("div", "expected", ...(peer ? titled(`Expected, as on ${peer.members}`, response(peer, isMissingFrom(row))) : titled("Expected", texts))));
}

/** @param {Row} finding */
function findingDetails(finding) {
  const { text, result, extra } = finding;
  const [expected] = extra?.expected ?? [], wrong = expected && findRow(expected.of);
  const repeats = repeatsOf(finding).sort((a, b) => a.at - b.at);
  return [
    element("p", showsFailure(finding) ? "odd" : "", result),
    element("p", "", text),
    ...orderDetails(wrongRowsOf(finding)[0] ?? null),
    element("ul", "quiet", ...(extra?.notes ?? []).map((note) => element("li", "", unpadded(note)))),
    ...titled("Evidence", findRows(extra?.cites ?? []).map(rowLink)),
    (wrong && comparison(wrong, [finding])) ?? "",
    ...titled(`More responses that break this rule (${count(repeats.length)})`, repeats.slice(0, REPEATS_MAX).map(rowLink)),
  ];
}

/** @param {Row} row */
function recordDetails(row) {
  const citing = allFindings().filter(({ extra }) => findRows(extra?.cites ?? []).includes(row));
  const compared = comparison(row, citing);
  const request = (row.kind === "watch" && findRow(["request", row.watch ?? -1])) || row;
  return [
    element("pre", "subject", [countPadding(request.text), ...(row.extra?.notes ?? [])].join("\n")),
    ...orderDetails(row),
    ...(compared ? [compared] : isRequest(row) ? titled("Response", response(row)) : response(row)),
    ...titled("Cited by", citing.map(rowLink)),
    ...titled("Breaks the same rule as", allFindings().filter((finding) => row.isWrong && repeatsOf(finding).includes(row)).map(rowLink)),
  ];
}

/**
 * Shows the pane over the page if its own place is out of sight, on the side away from a click.
 * @param {number} x
 */
export function floatDetails(x) {
  const pane = byId("details");
  pane.classList.remove("floating");
  pane.classList.toggle("floating", Boolean(state.selected) && !state.isFull && !isPaneInSight());
  pane.classList.toggle("left", x > innerWidth / 2);
}

const isPaneInSight = () => byId("listing").getBoundingClientRect().top + PANE_HEIGHT_MIN < innerHeight;

/** Returns the pane to its place once that is in sight, or nothing is selected. */
export function dockDetails() {
  if (!state.selected || state.isFull || isPaneInSight()) byId("details").classList.remove("floating");
}

export function showDetails() {
  const row = state.selected, pane = byId("details"), hadFocus = pane.contains(document.activeElement);
  if (row) {
    pane.replaceChildren(...headline(row), shortcuts(row), ...(row.kind === "finding" ? findingDetails(row) : recordDetails(row)));
  } else {
    const findings = sortedFindings();
    const hint = element("p", "quiet", "Select a row, a bar or a mark to see it in full.");
    pane.replaceChildren(hint, ...titled(`Findings (${count(findings.length)})`, findings.map(rowLink)));
  }
  pane.scrollTop = 0;
  if (hadFocus) pane.focus({ preventScroll: true });
}
