// The panel below the figure: tabs, filters, and the list of the rows in view.
import { isFaulty, keysOf, partitionPoint, run, showsFailure } from "./data.js";
import { showDetails } from "./details.js";
import { button, byId, element, selectAll, wrongTag } from "./dom.js";
import { hover } from "./figure.js";
import { escapePattern, filterError, filteredKey, isWantedKey, tabOf } from "./filter.js";
import { historyListing } from "./history.js";
import { showListing, showSelection, startList, viewport } from "./list.js";
import { memberColour } from "./paint.js";
import { isFiltered, isInTabs, isInView, observers, reveal, select, showWholeRun, state, update } from "./state.js";
import { count, moment, outcomeOf, sourceOf, unpadded } from "./words.js";
/** @import { Row } from "./data.js" */
/** @import { Listing } from "./list.js" */
/** @import { State } from "./state.js" */

const TABS = {
  request: "Requests", watch: "Watch messages", log: "Logs", fault: "Steps and processes",
  finding: "Findings", raft: "Raft entries", harness: "gauntlet's requests",
};
const filterInputs = /** @type {HTMLInputElement[]} */ (selectAll("#filters [name]"));

/**
 * Makes each of a row's keys in a text open its history. The details have the same links for the keyboard.
 * @type {(text: string, row: Row) => (string | Node)[]}
 */
function withKeyLinks(text, row) {
  const keys = run.generic ? [] : keysOf(row).filter((key) => key && text.includes(key)).sort((a, b) => b.length - a.length);
  if (!keys.length) return [text];
  return text.split(new RegExp(`(?<![^\\s([])(${keys.map(escapePattern).join("|")})(?![^\\s)\\],:;])`)).map((part, i) => {
    if (i % 2 === 0) return part;
    const link = element("span", "key link", part);
    link.title = "Show this key's history on each member";
    link.onclick = () => update({ historyKey: part });
    return link;
  });
}

/** @param {Row} row */
function recordLine(row) {
  const outcome = outcomeOf(row, (key) => isWantedKey(state.filters.key, key));
  const member = run.members.indexOf(row.members);
  const line = element("div", `line record ${row.severity} ${row.isCited ? "cited" : ""} ${showsFailure(row) ? "failure" : ""}`,
    element("span", "quiet", row.extra?.untimed ? "–" : moment(row.at)),
    element("span", member < 0 ? "" : isFaulty(row.members, row.at, row.until) ? "odd" : memberColour(member), run.members.length > 1 && row.members === run.members.join(" ") ? "all" : row.members),
    element("span", "quiet", sourceOf(row)),
    element("span", "text", wrongTag(row), ...withKeyLinks(unpadded(row.text.slice(0, 2000)), row), " ", element("span", "quiet", ...withKeyLinks(outcome, row))),
    element("span", "quiet", row.revision > 0 ? String(row.revision) : ""));
  line.onclick = () => select(row);
  line.ondblclick = () => reveal(row);
  line.onpointerenter = () => hover(row.at);
  return line;
}

/** @returns {Listing} */
function recordListing() {
  /** @type {Row[]} */
  const rows = [];
  let outside = 0;
  for (const row of run.rows) {
    if (!row.isMatch || !isInTabs(row)) continue;
    if (isInView(row)) rows.push(row);
    else outside++;
  }
  const { view: [from, until], filters: { watch } } = state;
  const start = run.moment !== null && run.moment >= from && run.moment <= until ? run.moment : from;
  const divergent = state.tabs.includes("raft") ? rows.findIndex(({ kind, severity }) => kind === "raft" && severity === "error") : -1;
  const key = run.generic ? null : filteredKey(state.filters);
  const error = Object.entries(state.filters).map(([name, query]) => filterError(name, query)).find(Boolean);
  return {
    head: element("div", "line record", ...["Time", "Member", "Source", "Record", "Revision"].map((name) => element("span", "", name))),
    status: error ? [element("b", "odd", error)] : [
      element("span", "", `${count(rows.length)} ${rows.length === 1 ? "row" : "rows"}`, watch ? ` of watch ${watch}` : ""),
      outside ? button("link", showWholeRun, `${count(outside)} more outside the zoom`) : "",
      key === null ? "" : button("link", () => update({ historyKey: key }), `History of ${key}`),
    ],
    length: rows.length,
    start: divergent >= 0 ? divergent : partitionPoint(rows, ({ at }) => at < start),
    render: (line) => recordLine(rows[line]),
    rowsOf: (line) => [rows[line]],
    lineOf: (row) => rows.indexOf(row),
  };
}

/**
 * A tab is as wide as its total count needs, so that tabs stay in place while filters change the counts.
 * @param {string[]} tab Its name, which is empty for all rows, and its label.
 */
function createTab([name, label]) {
  const toggled = () => (state.tabs.includes(name) ? state.tabs.filter((other) => other !== name) : [...state.tabs, name]);
  const rows = [...run.byKind.values()].filter(([first]) => tabOf(first) === name).flat();
  const counter = element("span", "quiet");
  counter.style.width = count(rows.length).length + "ch";
  const isInconclusive = name === "finding" && rows.every(({ result }) => result.endsWith(": inconclusive"));
  const tab = button("", () => update({ tabs: name ? toggled() : [], historyKey: null }), isInconclusive ? "Inconclusive results" : label, name && counter);
  tab.dataset.tab = name;
  observers.push(({ view, filters }) => {
    tab.ariaPressed = String(name ? state.tabs.includes(name) : !state.tabs.length);
    if (view || filters) counter.textContent = count(rows.reduce((sum, row) => sum + Number(row.isMatch && isInView(row)), 0));
  });
  return tab;
}

/** @param {Partial<State>} changes */
function refreshExplorer(changes) {
  for (const input of filterInputs) {
    input.value = state.filters[input.name] ?? "";
    input.ariaInvalid = String(filterError(input.name, input.value) !== "");
  }
  byId("clear").ariaDisabled = String(!isFiltered());
  if ("selected" in changes || changes.filters) showDetails();
  const { historyKey } = state, isRelisted = "historyKey" in changes || (historyKey === null && changes.view);
  if (!isRelisted) return showSelection();
  const next = historyKey === null ? recordListing() : historyListing(historyKey);
  // A history opens on its first disagreement, unless a link also names a row.
  showListing(next, historyKey === null || next.start < 0 || "selected" in changes);
}

export function startExplorer() {
  const tabs = Object.entries(TABS).filter(([name]) => run.byKind.has(name));
  byId("tabs").append(...[["", "All"], ...tabs].map(createTab));
  for (const input of filterInputs) {
    if (input.name === "member") input.append(...run.members.map((name) => new Option(name)));
    input.oninput = () => update({ filters: { ...state.filters, [input.name]: input.value }, historyKey: null });
  }
  byId("clear").onclick = () => update({ filters: {}, historyKey: null });
  byId("explorer").hidden = false;
  viewport.onpointerleave = () => hover(null);
  startList();
  observers.push(refreshExplorer);
}
