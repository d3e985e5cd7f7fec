// A scrolling list that creates elements only for its visible lines.
import { byId, element } from "./dom.js";
import { select, state } from "./state.js";
/** @import { Row } from "./data.js" */

/**
 * @typedef {object} Listing What the list shows.
 * @property {HTMLElement} head
 * @property {(string | Node)[]} status
 * @property {number} length
 * @property {number} start The line to scroll to if none is selected.
 * @property {(line: number) => HTMLElement} render
 * @property {(line: number) => Row[]} rowsOf The rows that the keyboard can select on a line, from left to right.
 * @property {(row: Row) => number} lineOf −1 if the row is not listed.
 */

export const viewport = byId("rows");
const content = element("div", "");
/** The number of lines that are rendered above and below the visible ones. */
const OVERSCAN = 8;

/** @type {Listing} */
let listing;
let selectedLine = -1;
/** @type {Map<number, HTMLElement>} */
const rendered = new Map();

const lineHeight = () => parseFloat(getComputedStyle(viewport).getPropertyValue("--line-height"));
const linesPerPage = () => Math.floor(viewport.clientHeight / lineHeight());

/** Keeps the elements of lines that stay visible, so that a click or a touch does not lose its target. */
function renderLines() {
  const top = Math.floor(viewport.scrollTop / lineHeight());
  const first = Math.max(top - OVERSCAN, 0), end = Math.min(top + linesPerPage() + OVERSCAN, listing.length);
  for (const [line, node] of rendered) {
    if (line >= first && line < end) continue;
    node.remove();
    rendered.delete(line);
  }
  for (let line = end - 1; line >= first; line--) {
    const node = rendered.get(line) ?? content.insertBefore(createLine(line), rendered.get(line + 1) ?? null);
    node.ariaSelected = String(line === selectedLine);
    rendered.set(line, node);
  }
  viewport.setAttribute("aria-activedescendant", rendered.get(selectedLine)?.id ?? "");
}

/** @param {number} line */
function createLine(line) {
  const node = listing.render(line);
  node.style.setProperty("--index", String(line));
  // The click may have replaced the listing.
  node.addEventListener("click", () => node.isConnected && markLine(line));
  return Object.assign(node, { id: `line-${line}`, role: "option", ariaPosInSet: line + 1, ariaSetSize: listing.length });
}

/** @param {number} line */
function markLine(line) {
  selectedLine = line;
  renderLines();
}

/** @param {number} line */
const centreLine = (line) => (viewport.scrollTop = (line - (linesPerPage() >> 1)) * lineHeight());

const lineOfSelection = () => (state.selected ? listing.lineOf(state.selected) : -1);

/**
 * @param {Listing} next
 * @param {boolean} followsSelection Whether to scroll to the selected row, if it is listed.
 */
export function showListing(next, followsSelection) {
  if (byId("status").contains(document.activeElement)) viewport.focus({ preventScroll: true });
  listing = next;
  rendered.clear();
  content.replaceChildren();
  content.style.setProperty("--length", String(listing.length));
  byId("columns").replaceChildren(listing.head);
  byId("status").replaceChildren(...listing.status);
  const line = lineOfSelection();
  centreLine(line >= 0 && followsSelection ? line : listing.start);
  markLine(line);
}

/** Marks the selected row. The list scrolls to it, unless the reader is working in the list. */
export function showSelection() {
  const line = lineOfSelection();
  if (line >= 0 && document.activeElement !== viewport) centreLine(line);
  markLine(line);
}

/** @param {number} lines */
function stepInList(lines) {
  if (!listing.length) return;
  const height = lineHeight(), from = selectedLine < 0 ? Math.ceil(viewport.scrollTop / height) - 1 : selectedLine;
  const line = Math.min(Math.max(from + lines, 0), listing.length - 1);
  select(listing.rowsOf(line)[0]);
  viewport.scrollTop = Math.min(Math.max(viewport.scrollTop, (line + 1) * height - viewport.clientHeight), line * height);
  markLine(line);
}

/**
 * Selects the next or previous row on the selected line. Returns false if the line has only one.
 * @param {number} direction
 */
export function stepInLine(direction) {
  const line = selectedLine, rows = line < 0 ? [] : listing.rowsOf(line);
  if (rows.length < 2) return false;
  select(rows[Math.min(Math.max(rows.findIndex((row) => row === state.selected) + direction, 0), rows.length - 1)]);
  markLine(line);
  return true;
}

/** @type {Record<string, () => void>} */
export const LIST_KEYS = {
  ArrowDown: () => stepInList(1),
  ArrowUp: () => stepInList(-1),
  PageDown: () => stepInList(linesPerPage()),
  PageUp: () => stepInList(-linesPerPage()),
  End: () => stepInList(Infinity),
  Home: () => stepInList(-Infinity),
};

export function startList() {
  viewport.append(content);
  viewport.onscroll = renderLines;
  new ResizeObserver(renderLines).observe(viewport);
}
