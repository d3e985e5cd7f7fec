// Marks the timeline's visible span on the picture of the whole run. Dragging moves the span, or one of its edges.
import { run } from "./data.js";
import { byId, element, onKeys } from "./dom.js";
import { describeSteps, drawOverview, overviewLegend } from "./overview.js";
import { keepDrawn } from "./paint.js";
import { observers, pan, state, update, viewSpan } from "./state.js";
import { moment } from "./words.js";
/** @import { Strip } from "./overview.js" */

/** The distance in pixels within which the pointer grips an edge. */
const GRIP = 8;

const stripNode = byId("strip"), spanFrame = element("i", "");
/** @type {Strip} */
let drawnStrip;

function markSpan() {
  const [from, until] = state.view, left = drawnStrip.x(from), right = drawnStrip.x(until), width = Math.max(right - left, 2 * GRIP);
  const sides = { left: (left + right - width) / 2, width, top: drawnStrip.top - 3, height: drawnStrip.bottom - drawnStrip.top + 4 };
  for (const [side, pixels] of Object.entries(sides)) spanFrame.style.setProperty(side, pixels + "px");
  stripNode.ariaValueNow = String(Math.round(100 * (from - run.start) / Math.max(run.end - run.start - viewSpan(), 1)));
  stripNode.ariaValueText = `${moment(from)} to ${moment(until)}`;
}

/**
 * The cursor of a drag from a position, and the view for each time that it reaches.
 * @type {(x: number) => { cursor: string, viewAt: (time: number) => number[] }}
 */
function dragFrom(x) {
  const [from, until] = state.view, left = drawnStrip.x(from), right = drawnStrip.x(until), start = drawnStrip.timeAt(x);
  /** @type {(fixed: number) => (time: number) => number[]} */
  const stretchFrom = (fixed) => (time) => [Math.min(time, fixed), Math.max(time, fixed)];
  const hasEdges = right - left > 4 * GRIP;
  if (hasEdges && Math.abs(x - left) < GRIP) return { cursor: "ew-resize", viewAt: stretchFrom(until) };
  if (hasEdges && Math.abs(x - right) < GRIP) return { cursor: "ew-resize", viewAt: stretchFrom(from) };
  // The whole run cannot move, so a drag selects a part of it.
  if (until - from >= run.end - run.start) return { cursor: "crosshair", viewAt: stretchFrom(start) };
  const held = x > left - GRIP && x < right + GRIP ? start : (from + until) / 2;
  return { cursor: "grab", viewAt: (time) => [from + time - held, until + time - held] };
}

function listenToDrags() {
  /** @type {ReturnType<typeof dragFrom> | null} */
  let drag = null;
  /** @param {PointerEvent} event */
  const xOf = (event) => event.clientX - stripNode.getBoundingClientRect().left;
  /** @param {PointerEvent} event */
  const follow = (event) => {
    const view = drag?.viewAt(drawnStrip.timeAt(xOf(event)));
    // A click selects no range.
    if (view && (drag?.cursor === "grab" || (view[1] - view[0]) * drawnStrip.scale > 3)) update({ view });
  };
  stripNode.onpointerdown = (event) => {
    if (event.button !== 0) return;
    drag = dragFrom(xOf(event));
    stripNode.setPointerCapture(event.pointerId);
  };
  stripNode.onpointermove = (event) => {
    stripNode.style.cursor = (drag ?? dragFrom(xOf(event))).cursor;
    stripNode.title = describeSteps(drawnStrip, xOf(event));
    follow(event);
  };
  stripNode.onpointerup = (event) => {
    follow(event);
    drag = null;
  };
  stripNode.onpointercancel = () => (drag = null);
}

export function startSpan() {
  const canvas = document.createElement("canvas");
  stripNode.append(canvas, spanFrame);
  stripNode.hidden = false;
  byId("symbols").append(...overviewLegend(), element("span", "keys", "The blue frame is the timeline's span. Drag to change it."));
  keepDrawn(stripNode, (width, density) => {
    drawnStrip = drawOverview(canvas, width, density);
    markSpan();
  });
  observers.push(markSpan);
  listenToDrags();
  onKeys(stripNode, {
    ArrowLeft: () => pan(-viewSpan() / 2),
    ArrowRight: () => pan(viewSpan() / 2),
    Home: () => pan(-run.end),
    End: () => pan(run.end),
  });
}
