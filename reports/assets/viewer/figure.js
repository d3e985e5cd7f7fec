// The figure on screen and on paper, and the line above it that describes what is under the pointer.
import { ROOM, drawAxes, layout } from "./axes.js";
import { drawCounterexample } from "./counterexample.js";
import { drawCurves } from "./curves.js";
import { revisionAt, run } from "./data.js";
import { byId, element } from "./dom.js";
import { bandsOf, drawLanes } from "./lanes.js";
import { drawOrder } from "./order.js";
import { keepDrawn, painter } from "./paint.js";
import { isInView, observers, state } from "./state.js";
import { drawLeaders, drawOutages, drawTracks } from "./tracks.js";
import { count, moment, outcomeOf, sourceOf, unpadded } from "./words.js";
/** @import { Sheet } from "./axes.js" */
/** @import { Row } from "./data.js" */

export const figure = byId("figure");
const canvas = document.createElement("canvas");
/** A copy of the time axis, which stays in view while the figure scrolls. */
const axisCanvas = document.createElement("canvas");
export const overlays = { cursor: element("i", "cursor"), range: element("i", "range"), picked: element("i", "picked") };

/**
 * The layout of the last drawing.
 * @type {Sheet}
 */
export let drawn;

/** @type {(width: number, density: number) => void} */
function draw(width, density) {
  const panel = byId("explorer"), panelTop = panel.getBoundingClientRect().top;
  drawn = layout(width, state.isFull ? innerHeight - byId("sheet").offsetTop : null);
  const paint = painter(canvas, width, drawn.height, density);
  // The figure's height depends on the view, but the panel must not move while the reader uses it.
  if (panel.contains(document.activeElement)) scrollBy(0, panel.getBoundingClientRect().top - panelTop);
  for (const layer of [drawOutages, drawAxes, drawCurves, drawLeaders, drawTracks, drawLanes, drawOrder, drawCounterexample]) layer(drawn, paint);
  axisCanvas.width = canvas.width;
  axisCanvas.height = Math.round(ROOM.axis * density);
  if (canvas.width) axisCanvas.getContext("2d")?.drawImage(canvas, 0, 0);
  outlineSelection();
}

/**
 * Positions or hides an overlay. By default it spans the figure's height.
 * @param {HTMLElement} overlay
 * @param {{ left: number, width: number, top?: number, height?: number } | null} box
 */
export function place(overlay, box) {
  overlay.hidden = !box;
  const sides = { top: ROOM.axis, height: drawn.height - ROOM.axis, ...box };
  for (const [side, pixels] of Object.entries(sides)) overlay.style.setProperty(side, pixels + "px");
}

function outlineSelection() {
  const row = state.selected;
  if (!row || !isInView(row)) return place(overlays.picked, null);
  const band = bandsOf(drawn).findLast(({ rows }) => rows.includes(row)), left = drawn.x(row.at);
  const box = band && { left: left - 3, width: drawn.x(row.until) - left + 7, top: band.top - 2, height: band.height + 4 };
  place(overlays.picked, box ?? { left, width: 0 });
}

/**
 * Moves the cursor to a time, and describes the row or else the members at that time.
 * @param {number | null} time
 * @param {Row | null} row
 */
export function hover(time, row = null) {
  place(overlays.cursor, time === null ? null : { left: drawn.x(time), width: 1 });
  const hint = matchMedia("(pointer: coarse)").matches ? "Tap for details; + and − zoom; drag to pan." : "Click for details; drag to zoom.";
  if (time === null) return byId("note").replaceChildren(hint);
  const parts = row ? [`${sourceOf(row)} ${run.generic ? "" : row.members}`, unpadded(row.text), outcomeOf(row)] : describeMembers(time);
  byId("note").replaceChildren(element("b", "", moment(row?.at ?? time)), ...parts.map((part) => element("span", "", part)));
}

/** @param {number} time */
function describeMembers(time) {
  if (run.generic) return [];
  /** @param {{ from: number, until: number }} period */
  const isCurrent = ({ from, until }) => from <= time && time < until;
  const leader = run.leaders.find(isCurrent);
  const members = run.members.map((name, member) => {
    const outage = run.away.find((outage) => outage.members.includes(member) && isCurrent(outage));
    const revision = revisionAt(member, time);
    return `${name} ${outage?.why ?? (revision === undefined ? "–" : count(revision))}`;
  });
  return [...members, leader ? `leader ${leader.member}, term ${leader.term}` : "no known leader"];
}

export function startFigure() {
  figure.append(canvas, ...Object.values(overlays));
  byId("axis").append(axisCanvas);
  const redraw = keepDrawn(figure, draw);
  hover(null);
  observers.push(({ view, filters }) => {
    if (!view && !filters) outlineSelection();
    redraw();
  });
}
