// Draws the order of a history that is not etcd's, and shows the model's states. `reports::imported::order` finds both.
import { ROOM } from "./axes.js";
import { allFindings, run, wrongRowsOf } from "./data.js";
import { button, element } from "./dom.js";
import { CROSS, memberColour } from "./paint.js";
import { select, state } from "./state.js";
import { count } from "./words.js";
/** @import { Sheet } from "./axes.js" */
/** @import { Row } from "./data.js" */
/** @import { Paint } from "./paint.js" */

/** @typedef {{ row: Row, position: number, at: number }} Point */

/** With more points in view than this for each pixel of the width, they would hide the bars. */
const POINTS_PER_PIXEL_MAX = 0.5;

/**
 * The linearization points of each key or other independent part, in order.
 * @type {Map<number, Point[]>}
 */
const orders = new Map();

export function startOrder() {
  for (const row of run.rows) {
    if (!row.extra?.placement) continue;
    const { part, step } = row.extra.placement, points = orders.get(part) ?? [];
    if (step) points.push({ row, position: step.position, at: row.at });
    orders.set(part, points);
  }
  for (const points of orders.values()) spreadPoints(points.sort((a, b) => a.position - b.position));
}

/**
 * A point can be no earlier than the latest call up to it. Points that share that call are spread over the time until
 * one of their operations returns, or until the next call in the order.
 * @param {Point[]} points
 */
function spreadPoints(points) {
  const latest = wrongRowsOf(allFindings()[0] ?? null)[0]?.until ?? run.end;
  for (let first = 0, end = 0; first < points.length; first = end) {
    const from = points[first].row.at;
    let until = latest;
    while (end < points.length && points[end].row.at <= from) until = Math.min(until, points[end++].row.until);
    until = Math.min(until, points[end]?.row.at ?? until);
    for (let i = first; i < end; i++) points[i].at = from + (until - from) * (i - first + 1) / (end - first + 1);
  }
}

/** @type {(sheet: Sheet, paint: Paint) => void} */
export function drawOrder(sheet, paint) {
  if (!orders.size || !sheet.members.length) return;
  const { ctx, colour } = paint, width = sheet.right - sheet.left, [wrong] = wrongRowsOf(state.finding);
  const chosen = (state.selected?.kind === "finding" ? wrong : state.selected)?.extra?.placement?.part;
  const bands = new Map(sheet.members.flatMap(({ lanes }) => lanes).map((band) => [band.rows[0].lane, band]));
  /** @param {Point} point */
  const isVisible = ({ row, at }) => row.isMatch && sheet.shows(at, at);
  const visible = [...orders.values()].reduce((sum, points) => sum + points.filter(isVisible).length, 0);
  if (visible > width * POINTS_PER_PIXEL_MAX) return paint.text("Zoom in to see the order.", sheet.left + 20, sheet.members[0].track.top + ROOM.track - 5);
  /**
   * Points lie on the lower edge of a bar, below its label.
   * @param {{ row: Row, at: number }} point
   */
  const locate = ({ row, at }) => {
    const { top, height } = bands.get(row.lane) ?? sheet.members[0].track;
    return `${sheet.left + (at - sheet.from) * sheet.scale} ${top + height / 2 + Math.min(height * 0.4, 9)}`;
  };
  ctx.save();
  ctx.clip(new Path2D(`M${sheet.left} 0h${width}V${sheet.height}H${sheet.left}z`));
  ctx.lineWidth = 1.25;
  for (const [part, all] of orders) {
    const points = all.filter(({ row }) => row.isMatch);
    const joined = points.filter(({ at }, i) => sheet.shows(points[i - 1]?.at ?? at, points[i + 1]?.at ?? at));
    if (!joined.length) continue;
    ctx.globalAlpha = chosen === undefined || chosen === part ? 1 : 0.25;
    ctx.strokeStyle = ctx.fillStyle = colour[memberColour(part)];
    ctx.stroke(new Path2D("M" + joined.map(locate).join("L")));
    for (const point of joined) {
      const radius = point.row === state.selected ? 5 : 3;
      ctx.fill(new Path2D(`M${locate(point)}m0 ${-radius}a${radius} ${radius} 0 1 0 0.01 0z`));
    }
  }
  if (wrong?.isMatch && wrong.extra?.placement) {
    const last = orders.get(wrong.extra.placement.part)?.at(-1);
    drawDeadEnd(paint, last?.row.isMatch ? locate(last) : null, locate({ row: wrong, at: wrong.until }));
  }
  ctx.restore();
}

/**
 * Draws a dashed line from the order's last point to a cross on the operation that fits nowhere.
 * @type {(paint: Paint, from: string | null, to: string) => void}
 */
function drawDeadEnd({ ctx, colour, symbol }, from, to) {
  ctx.globalAlpha = 1;
  ctx.strokeStyle = colour.odd;
  ctx.setLineDash([4, 3]);
  if (from) ctx.stroke(new Path2D(`M${from}L${to}`));
  ctx.setLineDash([]);
  symbol(`M${to}${CROSS}`, colour.odd);
}

/** @type {(className: string, title: string, text: string) => Node} */
const stateBox = (className, title, text) => element("div", className, element("h4", "", title), element("pre", "state", text));

/** @type {(label: string, point: Point | undefined) => Node | string} */
const pointButton = (label, point) => (point ? button("", () => select(point.row), label) : "");

/**
 * An operation's place in the order and the model's states, for the details pane.
 * @param {Row | null} row
 */
export function orderDetails(row) {
  if (!row || !orders.size) return [];
  if (!row.extra?.placement) return [element("p", "quiet", "This operation is not in the order that is drawn.")];
  const { part, step, end } = row.extra.placement, points = orders.get(part) ?? [], nodes = [];
  const order = orders.size > 1 ? "its key's order" : "the order";
  if (end !== null) {
    nodes.push(
      element("div", "comparison single", stateBox("", `State at the end of ${order}`, end)),
      element("p", "shortcuts", "The result is wrong: it fits neither this order nor any other.", pointButton("Last step", points.at(-1))));
  }
  if (step) {
    /** @param {number} offset */
    const neighbour = (offset) => points.find(({ position }) => position === step.position + offset);
    nodes.push(
      element("div", "comparison", stateBox("", "State before", step.before), stateBox("", "State after", step.after)),
      element("p", "shortcuts", `Step ${count(step.position + 1)} of ${order}.`, pointButton("Previous", neighbour(-1)), pointButton("Next", neighbour(1))));
    if (step.pending) nodes.push(element("p", "quiet", "It had not returned before the violation, so this step ignores its result."));
  }
  return nodes;
}
