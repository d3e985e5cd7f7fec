// The keys that `?` lists. They work wherever the focus is, unless the focused control or the page's scrolling needs them.
import { run } from "./data.js";
import { byId, hasModifier } from "./dom.js";
import { LIST_KEYS, stepInLine, viewport } from "./list.js";
import { isInTabs, pan, reveal, select, showWholeRun, state, update, viewSpan, zoom } from "./state.js";
import { toggleFullWindow, togglePanel } from "./window.js";

/**
 * Selects the next or previous row that passes the filters, even beyond the zoom.
 * @param {number} direction
 */
function stepInTime(direction) {
  const { selected, view } = state, rows = run.rows.filter((row) => row === selected || (row.isMatch && isInTabs(row)));
  const next = selected ? rows[rows.indexOf(selected) + direction] : rows.find(({ at }) => at >= view[0]);
  if (next) select(next);
}

/** @type {(direction: number, pans: boolean) => void} */
function stepSideways(direction, pans) {
  if (pans) pan(direction * viewSpan() / 4);
  else if (document.activeElement !== viewport || !stepInLine(direction)) stepInTime(direction);
}

/** @type {Record<string, (event: KeyboardEvent) => void>} */
const TIMELINE_KEYS = {
  "+": () => zoom(0.5),
  "=": () => zoom(0.5),
  "-": () => zoom(2),
  0: showWholeRun,
  Enter: () => state.selected && reveal(state.selected),
  ArrowRight: ({ shiftKey }) => stepSideways(1, shiftKey),
  ArrowLeft: ({ shiftKey }) => stepSideways(-1, shiftKey),
};

const isInViewer = () => state.isFull || !byId("keys").hidden || byId("viewer").contains(document.activeElement);

function enterViewer() {
  if (!byId("viewer").contains(document.activeElement)) byId("figure").focus();
}

function toggleKeys() {
  const keys = byId("keys");
  keys.hidden = !keys.hidden;
  byId("help").ariaExpanded = String(!keys.hidden);
  enterViewer();
}

/** Escape does one thing at a time. */
function goBack() {
  if (!byId("keys").hidden) toggleKeys();
  else if (state.selected) select(null);
  else if (state.isFull) toggleFullWindow();
}

/** @type {(control: Element, key: string) => boolean} */
function isNeededBy(control, key) {
  if (key === "Enter") return control.matches("a, button, summary, select, input");
  if (key === "Escape") return control instanceof HTMLInputElement && control.value !== "";
  return control.matches(key.length === 1 ? "#filters [name]" : "input, select, pre, .scroll, #details");
}

/**
 * Returns whether the key has an action.
 * @param {KeyboardEvent} event
 */
function act(event) {
  const { key } = event;
  if (key === "?") toggleKeys();
  else if (key === "f") toggleFullWindow();
  else if (key === "p" && state.isFull) togglePanel();
  else if (key === "Escape") goBack();
  else if (Object.hasOwn(TIMELINE_KEYS, key)) {
    enterViewer();
    TIMELINE_KEYS[key](event);
  } else if (Object.hasOwn(LIST_KEYS, key) && isInViewer()) {
    if (state.isFull) update({ hasPanel: true });
    viewport.focus();
    LIST_KEYS[key]();
  } else return false;
  return true;
}

export function startKeys() {
  byId("help").onclick = toggleKeys;
  addEventListener("keydown", (event) => {
    const isNeeded = event.target instanceof Element && isNeededBy(event.target, event.key);
    if (!event.defaultPrevented && !hasModifier(event) && !isNeeded && act(event)) event.preventDefault();
  });
}
