// Draws every client's requests and watch messages. Rows that the filters exclude are faded, and so are those
// that neither prove the selected finding nor are in the order before it.
import { ROOM } from "./axes.js";
import { findRows, impossibleOf, isWatchRequest, run } from "./data.js";
import { isInView, state } from "./state.js";
import { unpadded } from "./words.js";
/** @import { Band, Sheet } from "./axes.js" */
/** @import { Row } from "./data.js" */
/** @import { Paint } from "./paint.js" */

/** The width in pixels from which a bar has a label. */
const LABELLED_BAR = 36;
/** A taller lane leaves room between the bars for the order. */
const BAR_HEIGHT_MAX = 15;

/**
 * The part of a lane that has one colour. `thick` and `thin` hold the left and right edges of unlabelled bars.
 * @typedef {{ thick: number[], thin: number[], watches: Row[], labelled: Row[] }} Layer
 */

/** @returns {Layer} */
const emptyLayer = () => ({ thick: [], thin: [], watches: [], labelled: [] });

/** @type {(sheet: Sheet, paint: Paint) => void} */
export function drawLanes(sheet, paint) {
  const bands = sheet.members.flatMap(({ lanes }) => lanes), hasLabels = bands.every(({ height }) => height >= ROOM.labelledLane);
  const layers = run.lanes.map(() => ({ faded: emptyLayer(), plain: emptyLayer(), cited: emptyLayer() }));
  const proving = new Set(findRows(state.finding?.extra?.cites ?? [])), isFocused = state.selected === state.finding && proving.size > 0;
  const violatedPart = impossibleOf(state.finding)?.extra?.placement?.part ?? -1;
  // One pass over all rows is several times faster than one per lane, whose rows are scattered in memory.
  for (const row of run.rows) {
    if (row.lane < 0 || !isInView(row)) continue;
    const { faded, plain, cited } = layers[row.lane], isCited = state.finding ? proving.has(row) : row.isCited;
    const layer = !row.isMatch ? faded : isCited ? cited : isFocused && row.extra?.placement?.part !== violatedPart ? faded : plain;
    const a = sheet.x(row.at), b = sheet.x(row.until);
    if (isWatchRequest(row)) layer.watches.push(row);
    else if (hasLabels && b - a >= LABELLED_BAR) layer.labelled.push(row);
    else addSpan(row.severity === "normal" || row.kind === "watch" ? layer.thick : layer.thin, a, b - a > 2.5 ? b - 0.8 : b);
  }
  paint.setFont("10px");
  for (const band of bands) {
    const { faded, plain, cited } = layers[band.rows[0].lane];
    paint.ctx.globalAlpha = 0.25;
    drawLayer(sheet, paint, band, faded, false);
    paint.ctx.globalAlpha = 1;
    drawLayer(sheet, paint, band, plain, false);
    drawLayer(sheet, paint, band, cited, true);
    if (hasLabels) paint.text(band.name, 6, band.top + band.height / 2 + 3.5);
  }
  paint.setFont();
}

/**
 * Appends a span of at least one pixel, or extends the last span if they touch.
 * @type {(edges: number[], from: number, until: number) => void}
 */
function addSpan(edges, from, until) {
  const last = edges.length - 1, end = Math.max(until, from + 1);
  if (last > 0 && from <= edges[last] + 0.5) edges[last] = Math.max(edges[last], end);
  else edges.push(from, end);
}

/** @type {(sheet: Sheet, paint: Paint, lane: Band, layer: Layer, isCited: boolean) => void} */
function drawLayer(sheet, paint, lane, layer, isCited) {
  const { ctx, colour } = paint, y = lane.top + lane.height / 2, least = isCited ? 3 : 1;
  /** @type {(edges: number[], height: number) => void} */
  const drawSpans = (edges, height) => {
    for (let i = 0; i < edges.length; i += 2) ctx.fillRect(edges[i], y - height / 2, Math.max(edges[i + 1] - edges[i], least), height);
  };
  ctx.fillStyle = isCited ? colour.odd : colour.faint;
  let x = 0;
  for (const { at, until } of layer.watches) {
    for (x = Math.max(x, sheet.x(at)); x <= sheet.x(until); x += 4) ctx.fillRect(x, y - 0.5, 1.5, 1);
  }
  drawSpans(layer.thin, least);
  drawSpans(layer.thick, Math.min(Math.max(lane.height * (isCited ? 0.9 : 0.55), 1), BAR_HEIGHT_MAX));
  for (const row of layer.labelled) drawLabelledBar(paint, lane, row, sheet.x(row.at), sheet.x(row.until) - sheet.x(row.at) - 0.8, isCited);
}

/** @type {(paint: Paint, lane: Band, row: Row, x: number, width: number, isCited: boolean) => void} */
function drawLabelledBar(paint, lane, row, x, width, isCited) {
  const height = Math.min(lane.height, BAR_HEIGHT_MAX), top = lane.top + (lane.height - height) / 2;
  const { ctx, colour } = paint, words = unpadded(row.text).slice(0, width / 3), y = top + height / 2;
  ctx.save();
  ctx.beginPath();
  ctx.rect(x, top, width - 1, height + 1);
  ctx.clip();
  if (row.severity === "normal") {
    paint.fill(isCited ? colour.odd : colour.line, x, top + 0.5, width, height - 1);
    paint.text(words, x + 3, y + 3.5, isCited ? colour.page : colour.ink);
  } else {
    paint.fill(isCited ? colour.odd : colour.faint, x, top + height - 1, width - 2, 1);
    paint.text(words, x + 3, y + 2.5, isCited ? colour.odd : colour.soft);
  }
  ctx.restore();
}

/** @param {Sheet} sheet */
export const bandsOf = (sheet) => [...sheet.tracks, ...sheet.members.flatMap(({ track, lanes }) => [track, ...lanes]), ...sheet.evidence];

/**
 * The row at a point of the figure. Cited rows are drawn on top, and a watch lies below its messages.
 * @type {(sheet: Sheet, x: number, y: number) => Row | null}
 */
export function rowAt(sheet, x, y) {
  const band = bandsOf(sheet).find(({ top, height }) => y >= top && y < top + height);
  if (!band || x < sheet.left) return null;
  let best = null, least = 5;
  for (const row of band.rows.filter(isInView)) {
    const end = band.height === ROOM.track ? row.at : row.until;
    const distance = Math.max(sheet.x(row.at) - x, x - sheet.x(end), 0) + (isWatchRequest(row) ? 4 : row.isCited ? -3 : 0);
    if (distance < least) [best, least] = [row, distance];
  }
  return best;
}
