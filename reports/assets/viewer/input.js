// The figure's controls: the mouse selects and zooms, and touch pans.
import { findRow, run } from "./data.js";
import { dockDetails, floatDetails } from "./details.js";
import { byId, selectAll } from "./dom.js";
import { drawn, figure, hover, overlays, place } from "./figure.js";
import { rowAt } from "./lanes.js";
import { clampView, momentMargin, observers, pan, reveal, select, state, update, zoom } from "./state.js";

/** @param {MouseEvent} event */
function pointOf(event) {
  const box = figure.getBoundingClientRect(), x = event.clientX - box.left;
  return { x, time: drawn.timeAt(x), row: rowAt(drawn, x, event.clientY - box.top) };
}

function listenToPointer() {
  /** @type {{ x: number, time: number, view: number[], isTouch: boolean } | null} */
  let drag = null;
  const endDrag = () => {
    drag = null;
    place(overlays.range, null);
  };
  figure.onpointerdown = (event) => {
    if (event.button !== 0) return;
    drag = { ...pointOf(event), view: state.view, isTouch: event.pointerType === "touch" };
    figure.setPointerCapture(event.pointerId);
  };
  figure.onpointermove = (event) => {
    const { x, time, row } = pointOf(event);
    if (drag?.isTouch) return pan(drag.view[0] - state.view[0] - (x - drag.x) / drawn.scale);
    if (drag) place(overlays.range, { left: drawn.x(Math.min(time, drag.time)), width: Math.abs(time - drag.time) * drawn.scale });
    hover(time, row);
  };
  figure.onpointerup = (event) => {
    const { x, time, row } = pointOf(event);
    if (drag && Math.abs(x - drag.x) < 8) {
      select(row);
      floatDetails(event.clientX);
    } else if (drag && !drag.isTouch) update({ view: [Math.min(time, drag.time), Math.max(time, drag.time)] });
    endDrag();
  };
  figure.onpointercancel = endDrag;
  figure.onpointerleave = () => hover(null);
}

/**
 * The wheel scrolls the page. With Ctrl (also sent by a pinch) it zooms; horizontal scrolling pans.
 * @param {WheelEvent} event
 */
function onWheel(event) {
  const aside = event.shiftKey ? event.deltaY || event.deltaX : event.deltaX;
  if (event.ctrlKey) zoom(Math.exp(Math.sign(event.deltaY) * Math.min(Math.abs(event.deltaY), 50) / 100), pointOf(event).time);
  else if (Math.abs(aside) > (event.shiftKey ? 0 : Math.abs(event.deltaY))) pan(aside / drawn.scale);
  else return;
  event.preventDefault();
}

/** @returns {Record<string, number[] | null>} */
function presetViews() {
  const requests = run.rows.filter(({ client }) => client !== null), last = requests.at(-1);
  const margin = momentMargin();
  return {
    whole: [run.start, run.end],
    traffic: last ? [Math.max(requests[0].at, run.start), last.until] : null,
    near: run.moment === null ? null : [run.moment - margin, run.moment + margin],
  };
}

function listenToViewControls() {
  const presets = presetViews();
  for (const control of selectAll("[data-view]")) {
    const view = presets[control.dataset.view ?? ""];
    control.hidden = !view;
    if (!view) continue;
    control.onclick = () => update({ view });
    observers.push(() => (control.ariaPressed = String(clampView(view).join() === state.view.join())));
  }
  for (const control of selectAll("[data-zoom]")) control.onclick = () => zoom(Number(control.dataset.zoom));
  byId("views").hidden = false;
}

/** Requests in the proof and in the checks link to their rows. */
function listenToCitations() {
  for (const kind of ["request", "harness"]) {
    for (const citation of selectAll(`[data-${kind}]`)) {
      const row = findRow([kind, Number(citation.dataset[kind])]);
      if (!row) continue;
      citation.onclick = () => {
        reveal(row);
        byId("explorer").scrollIntoView({ block: "end" });
        byId("rows").focus({ preventScroll: true });
      };
    }
  }
}

export function startInput() {
  listenToPointer();
  listenToViewControls();
  listenToCitations();
  addEventListener("scroll", dockDetails, { passive: true });
  observers.push(dockDetails);
  figure.addEventListener("wheel", onWheel, { passive: false });
}
