// Draws every client's requests and watch messages. Rows that the filters exclude are faded.
import { ROOM } from "./axes.js";
import { isInView } from "./state.js";
import { unpadded } from "./words.js";
/** @import { Band, Sheet } from "./axes.js" */
/** @import { Row } from "./data.js" */
/** @import { Paint } from "./paint.js" */

/** The width in pixels from which a bar has a label. */
const LABELLED_BAR = 36;

/** @param {Row} row */
const isWatchRequest = (row) => row.watch !== null && row.kind !== "watch";

/** @type {(sheet: Sheet, paint: Paint) => void} */
export function drawLanes(sheet, paint) {
  paint.setFont("10px");
  for (const lane of sheet.members.flatMap(({ lanes }) => lanes)) {
    const rows = lane.rows.filter(isInView);
    paint.ctx.globalAlpha = 0.25;
    drawBars(sheet, paint, lane, rows.filter((row) => !row.isMatch), false);
    paint.ctx.globalAlpha = 1;
    drawBars(sheet, paint, lane, rows.filter((row) => row.isMatch && !row.isCited), false);
    drawBars(sheet, paint, lane, rows.filter((row) => row.isMatch && row.isCited), true);
    if (lane.height >= ROOM.labelledLane) paint.text(lane.name, 6, lane.top + lane.height / 2 + 3.5);
  }
  paint.setFont();
}

/** @type {(sheet: Sheet, paint: Paint, lane: Band, rows: Row[], isCited: boolean) => void} */
function drawBars(sheet, paint, lane, rows, isCited) {
  const { colour } = paint, y = lane.top + lane.height / 2, fill = isCited ? colour.odd : colour.faint;
  const thick = pen(paint, fill, y, Math.max(lane.height * (isCited ? 0.9 : 0.55), 1)), thin = pen(paint, fill, y, isCited ? 3 : 1);
  const labelled = [];
  for (const row of rows) {
    const a = sheet.x(row.at), b = sheet.x(row.until), width = Math.max(b - a > 2.5 ? b - a - 0.8 : b - a, isCited ? 3 : 0);
    if (isWatchRequest(row)) for (let x = a; x <= b; x += 4) paint.fill(fill, x, y - 0.5, 1.5, 1);
    else if (width >= LABELLED_BAR && lane.height >= ROOM.labelledLane) labelled.push({ row, a, width });
    else (row.severity === "normal" || row.kind === "watch" ? thick : thin).add(a, a + width);
  }
  thick.flush();
  thin.flush();
  for (const { row, a, width } of labelled) drawLabelledBar(paint, lane, row, a, width);
}

/** @type {(paint: Paint, lane: Band, row: Row, x: number, width: number) => void} */
function drawLabelledBar(paint, { top, height }, row, x, width) {
  const { ctx, colour } = paint, words = unpadded(row.text).slice(0, width / 3), y = top + height / 2;
  ctx.save();
  ctx.beginPath();
  ctx.rect(x, top, width - 1, height + 1);
  ctx.clip();
  if (row.severity === "normal") {
    paint.fill(row.isCited ? colour.odd : colour.line, x, top + 0.5, width, height - 1);
    paint.text(words, x + 3, y + 3.5, row.isCited ? colour.page : colour.ink);
  } else {
    paint.fill(row.isCited ? colour.odd : colour.faint, x, top + height - 1, width - 2, 1);
    paint.text(words, x + 3, y + 2.5, row.isCited ? colour.odd : colour.soft);
  }
  ctx.restore();
}

/**
 * Draws spans from left to right, and merges those that touch, so that a long run draws quickly.
 * @type {(paint: Paint, fill: string, y: number, height: number) => { add(from: number, until: number): void, flush(): void }}
 */
function pen(paint, fill, y, height) {
  let a = 0, b = -1;
  return {
    add(from, until) {
      if (from > b + 0.5) {
        this.flush();
        a = from;
      }
      b = Math.max(b, until);
    },
    flush() {
      if (b >= a) paint.fill(fill, a, y - height / 2, Math.max(b - a, 1), height);
    },
  };
}

/** @param {Sheet} sheet */
export const bandsOf = (sheet) => [...sheet.tracks, ...sheet.members.flatMap(({ track, lanes }) => [track, ...lanes])];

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
