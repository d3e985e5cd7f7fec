// The view that the reader has chosen. All of it is in the URL, and every change goes through `update`.
import { evidenceOf, isWatchRequest, run } from "./data.js";
import { applyFilters, tabOf } from "./filter.js";
/** @import { Row } from "./data.js" */
/** @import { Filters } from "./filter.js" */

/**
 * @typedef {object} State
 * @property {number[]} view The visible time range.
 * @property {string[]} tabs The listed kinds of rows; empty for all.
 * @property {Filters} filters
 * @property {Row | null} selected
 * @property {Row | null} finding The finding that is drawn: the one that was selected last.
 * @property {string | null} historyKey The key whose history replaces the list.
 * @property {boolean} isFull Whether the viewer fills the window.
 * @property {boolean} hasPanel Whether the full window shows the explorer. It is for the lanes, so at first it does not.
 */

/** @type {State} */
export const state = { view: [0, 1], tabs: [], filters: {}, selected: null, finding: null, historyKey: null, isFull: false, hasPanel: false };

/** @type {((changes: Partial<State>) => void)[]} */
export const observers = [];

/** @param {Partial<State>} changes */
export function update(changes) {
  Object.assign(state, changes);
  if (changes.selected?.kind === "finding") state.finding = changes.selected;
  if (changes.selected && !changes.view && state.isFull) state.hasPanel = true;
  if (changes.view) state.view = clampView(changes.view);
  if (changes.filters) applyFilters(changes.filters);
  for (const observe of observers) observe(changes);
}

/** @param {number[]} view */
export function clampView([from, until]) {
  const span = Math.round(Math.min(Math.max(until - from, 200), run.end - run.start));
  const start = Math.round(Math.min(Math.max(from, run.start), run.end - span));
  return [start, start + span];
}

export const viewSpan = () => state.view[1] - state.view[0];
export const isFiltered = () => Object.values(state.filters).some(Boolean);

/**
 * A row from an earlier segment is listed at the start of this one.
 * @param {Row} row
 */
export const isInView = ({ at, until }) => Math.max(until, run.start) >= state.view[0] && at <= state.view[1];

/** @param {Row} row */
export const isInTabs = (row) => !state.tabs.length || state.tabs.includes(tabOf(row));

/**
 * @param {number} factor
 * @param {number} [anchor] The time that stays in place.
 */
export function zoom(factor, anchor) {
  const { selected, view } = state;
  const at = anchor ?? (selected && isInView(selected) ? Math.max(selected.at, view[0]) : (view[0] + view[1]) / 2);
  update({ view: view.map((edge) => at + (edge - at) * factor) });
}

export const showWholeRun = () => update({ view: [run.start, run.end] });

/** @param {number} time */
export const pan = (time) => update({ view: state.view.map((edge) => edge + time) });

/** The time that the view has on each side of a violation without requests. */
export const momentMargin = () => Math.min(Math.max((run.end - run.start) / 16, 10_000), 2e6);

/**
 * The time range that shows a row, or the evidence of a finding.
 * @param {Row} row
 */
export function viewOf(row) {
  if (row.kind !== "finding") {
    const margin = Math.max((row.until - row.at) * 2, 60_000);
    return [row.at - margin, row.until + margin];
  }
  const times = evidenceOf(row).flatMap((cited) => [cited.at, isWatchRequest(cited) ? row.at : cited.hasEnd ? cited.until : cited.at]);
  if (!times.length) return row.extra?.untimed ? [run.start, run.end] : [row.at - momentMargin(), row.at + momentMargin()];
  const from = Math.min(...times, row.at), until = Math.max(...times, row.at), margin = Math.max((until - from) / 4, run.tick ?? 2000);
  return [from - margin, until + margin];
}

/**
 * Selects a row, and moves the view if the row or its evidence is outside.
 * @param {Row | null} row
 */
export function select(row) {
  if (row?.kind === "finding" && !evidenceOf(row).every(isInView)) update({ view: viewOf(row) });
  else if (row && !isInView(row)) pan(row.at - state.view[0] - viewSpan() / 2);
  update({ selected: row });
}

/**
 * Selects a row, zooms to it, and removes whatever hides it from the list.
 * @param {Row} row
 */
export function reveal(row) {
  update({
    selected: row,
    view: viewOf(row),
    historyKey: null,
    filters: row.isMatch ? state.filters : {},
    tabs: isInTabs(row) ? state.tabs : [],
  });
}
