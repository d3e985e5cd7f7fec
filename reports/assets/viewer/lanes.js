// Draws every client's requests and watch messages. Rows that the filters exclude are faded, and so are those that are
// not wrong, and neither prove the selected finding nor are in the order before it. The proof has the same colours as in the top lanes.
import { ROOM } from "./axes.js";
import { findRows, isWatchRequest, run, wrongRowsOf } from "./data.js";
import { isInView, state } from "./state.js";
import { unpadded } from "./words.js";
/** @import { Band, Sheet } from "./axes.js" */
/** @import { Row } from "./data.js" */
/** @import { Paint } from "./paint.js" */

/** The width in pixels from which a bar has a label. */
const LABELLED_BAR = 36;
/** A taller lane leaves room between the bars for the order. */
const BAR_HEIGHT_MAX = 18;

/**
 * The part of a lane that has one colour. `thick` and `thin` hold the left and right edges of unlabelled bars.
 * @typedef {{ style: typeof LAYERS.plain, thick: number[], thin: number[], watches: Row[], labelled: Row[] }} Layer
 */

/** The colours of each layer's bars without and with a label, and of the labels. Later layers are drawn on top. */
const LAYERS = {
  faded: { bar: "line", box: "fill", text: "soft", isProof: false },
  plain: { bar: "faint", box: "line", text: "ink", isProof: false },
  cited: { bar: "ink", box: "ink", text: "page", isProof: true },
  wrong: { bar: "odd", box: "odd", text: "page", isProof: true },
};

/** @returns {Record<string, Layer>} */
const emptyLayers = () => Object.fromEntries(Object.entries(LAYERS).map(([name, style]) => [name, { style, thick: [], thin: [], watches: [], labelled: [] }]));

/** @returns {(row: Row) => keyof typeof LAYERS} */
function layerChooser() {
  const { finding, selected } = state, wrong = wrongRowsOf(finding), proving = new Set(findRows(finding?.extra?.cites ?? []));
  const isFocused = selected === finding && proving.size > 0, violatedPart = wrong[0]?.extra?.placement?.part ?? -1;
  return (row) => {
    if (!row.isMatch) return "faded";
    if (row.isWrong) return "wrong";
    if (finding ? proving.has(row) : row.isCited) return "cited";
    return isFocused && row.extra?.placement?.part !== violatedPart ? "faded" : "plain";
  };
}

/** @type {(sheet: Sheet, paint: Paint) => void} */
export function drawLanes(sheet, paint) {
  const bands = sheet.members.flatMap(({ lanes }) => lanes), hasLabels = bands.every(({ height }) => height >= ROOM.labelledLane);
  const layers = run.lanes.map(emptyLayers), layerOf = layerChooser();
  // One pass over all rows is several times faster than one per lane, whose rows are scattered in memory.
  for (const row of run.rows) {
    if (row.lane < 0 || !isInView(row)) continue;
    const layer = layers[row.lane][layerOf(row)], a = sheet.x(row.at), b = sheet.x(row.until);
    if (isWatchRequest(row)) layer.watches.push(row);
    else if (hasLabels && b - a >= LABELLED_BAR) layer.labelled.push(row);
    else addSpan(row.severity === "normal" || row.kind === "watch" || row.isWrong ? layer.thick : layer.thin, a, b - a > 2.5 ? b - 0.8 : b);
  }
  for (const band of bands) {
    const own = Object.values(layers[band.rows[0].lane]);
    paint.setFont(band.height >= ROOM.lane ? "11px" : "10px");
    if (hasLabels) paint.text(paint.shorten(band.name, sheet.left - 7), 6, band.top + band.height / 2 + 3.5);
    for (const layer of own) drawLayer(sheet, paint, band, layer);
    for (const layer of own.toReversed()) labelLayer(sheet, paint, band, layer);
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

/** @type {(sheet: Sheet, paint: Paint, lane: Band, layer: Layer) => void} */
function drawLayer(sheet, paint, lane, layer) {
  const { ctx, colour } = paint, { bar, box, isProof } = layer.style, y = lane.top + lane.height / 2, least = isProof ? 3 : 1;
  /** @type {(edges: number[], height: number) => void} */
  const drawSpans = (edges, height) => {
    for (let i = 0; i < edges.length; i += 2) ctx.fillRect(edges[i], y - height / 2, Math.max(edges[i + 1] - edges[i], least), height);
  };
  ctx.fillStyle = colour[bar];
  let x = 0;
  for (const { at, until } of layer.watches) {
    for (x = Math.max(x, sheet.x(at)); x <= sheet.x(until); x += 4) ctx.fillRect(x, y - 0.5, 1.5, 1);
  }
  drawSpans(layer.thin, least);
  drawSpans(layer.thick, Math.min(Math.max(lane.height * (isProof ? 0.9 : 0.55), 1), BAR_HEIGHT_MAX));
  const height = Math.min(lane.height - 1, BAR_HEIGHT_MAX);
  for (const { at, until, severity } of layer.labelled) {
    const width = sheet.x(until) - sheet.x(at) - 1;
    if (severity === "normal") paint.fill(colour[box], sheet.x(at), y - height / 2, width, height);
    else paint.fill(colour[bar], sheet.x(at), y + height / 2 - 1, width - 1, 1);
  }
}

/** @type {(sheet: Sheet, paint: Paint, lane: Band, layer: Layer) => void} */
function labelLayer(sheet, paint, lane, { style, labelled }) {
  const y = lane.top + lane.height / 2;
  for (const row of labelled) {
    const left = sheet.x(row.at), right = sheet.x(row.until), isOnLine = style.isProof && row.severity !== "normal";
    paint.text(paint.shorten(unpadded(row.text), right - left - 7), left + 3, y + 3.5, paint.colour[isOnLine ? style.bar : style.text]);
    if (style.isProof) paint.reserve({ left, right, top: y - 1, bottom: y + 1 });
  }
}

/** @type {(sheet: Sheet) => Band[]} */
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
    const end = band.isTrack ? row.at : row.until;
    const distance = Math.max(sheet.x(row.at) - x, x - sheet.x(end), 0) + (isWatchRequest(row) ? 4 : row.isCited ? -3 : 0);
    if (distance < least) [best, least] = [row, distance];
  }
  return best;
}
