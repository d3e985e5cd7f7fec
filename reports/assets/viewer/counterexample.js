// Draws the requests that prove a finding in the top lanes, one each, and lets the reader choose the finding.
import { ROOM } from "./axes.js";
import { evidenceOf, findRow, run, sortedFindings, wrongRowsOf } from "./data.js";
import { byId } from "./dom.js";
import { isInView, observers, reveal, state } from "./state.js";
import { listed, moment, outcomeOf, printable, sourceOf, unpadded } from "./words.js";
/** @import { Band, Sheet } from "./axes.js" */
/** @import { Row } from "./data.js" */
/** @import { Paint } from "./paint.js" */

const BAR_HEIGHT = 10;
const BAR_WIDTH_MIN = 5;

/** @type {(earlier: Row, later: Row) => boolean} */
const precedes = (earlier, later) => earlier.hasEnd && earlier.until < later.at;

/**
 * The pairs whose order real time forces, without those that follow from two others.
 * @param {Row[]} rows
 */
const forcedOrder = (rows) => rows.flatMap((earlier) => rows
  .filter((later) => precedes(earlier, later) && !rows.some((between) => precedes(earlier, between) && precedes(between, later)))
  .map((later) => [earlier, later]));

/** @param {Band} band */
const barTop = ({ top }) => top + 9;

/** @type {(sheet: Sheet, row: Row) => number} */
const barEnd = (sheet, row) => Math.max(sheet.x(row.until), sheet.x(row.at) + BAR_WIDTH_MIN);

/** @type {(sheet: Sheet, paint: Paint) => void} */
export function drawCounterexample(sheet, paint) {
  if (!sheet.ceiling) return;
  const { ctx, colour } = paint, bands = sheet.evidence, rows = bands.map(({ rows }) => rows[0]);
  paint.fill(colour.faint, 0, ROOM.axis + sheet.ceiling, sheet.right, 1);
  const wrong = wrongRowsOf(state.finding);
  bands.forEach((band, i) => {
    const row = rows[i], y = barTop(band);
    ctx.globalAlpha = 0.3;
    for (const other of (run.lanes[row.lane]?.rows ?? []).filter((other) => other.kind === row.kind && isInView(other))) {
      paint.fill(colour.faint, sheet.x(other.at), y + 2, Math.max(sheet.x(other.until) - sheet.x(other.at) - 1, 0.5), BAR_HEIGHT - 4);
    }
    ctx.globalAlpha = 1;
    if (isInView(row)) paint.fill(wrong.includes(row) ? colour.odd : colour.ink, sheet.x(row.at), y, barEnd(sheet, row) - sheet.x(row.at), BAR_HEIGHT);
  });
  for (const [earlier, later] of forcedOrder(rows).filter((pair) => pair.some(isInView))) {
    const from = barTop(bands[rows.indexOf(earlier)]) + BAR_HEIGHT / 2, to = barTop(bands[rows.indexOf(later)]);
    drawArrow(paint, sheet.x(earlier.until), from, sheet.x(later.at) + 2, to);
  }
  bands.forEach((band, i) => drawLabels(sheet, paint, band, wrong.includes(rows[i])));
}

/**
 * Draws an arrow that runs along a lane, and then down to the start of a bar.
 * @type {(paint: Paint, x1: number, y1: number, x2: number, y2: number) => void}
 */
function drawArrow({ ctx, colour, fill }, x1, y1, x2, y2) {
  fill(colour.ink, x1, y1 - 0.75, x2 - x1 + 0.75, 1.5);
  fill(colour.ink, x2 - 0.75, y1, 1.5, y2 - y1 - 6);
  ctx.fill(new Path2D(`M${x2} ${y2}l-4.5-8h9z`));
}

/** @param {Row} row */
const responseOf = (row) => (row.revision > 0 && row.kind !== "watch" ? `revision ${row.revision}, ` : "") + outcomeOf(row);

/** @type {(sheet: Sheet, paint: Paint, band: Band, isWrong: boolean) => void} */
function drawLabels(sheet, paint, band, isWrong) {
  const { ctx, colour } = paint, [row] = band.rows, y = barTop(band) + BAR_HEIGHT, room = sheet.right - sheet.left;
  const fill = isWrong ? colour.odd : colour.ink;
  paint.text(paint.shorten(band.name, sheet.left - 4), 0, y, fill);
  if (!run.generic) paint.text(paint.shorten(row.members, sheet.left - 4), 0, y + 14, fill);
  paint.setFont("600 12px");
  const remark = (isWrong ? "wrong: " : "") + (isInView(row) ? "" : "(outside the zoom) ");
  const words = paint.shorten(`${remark}${paint.shorten(unpadded(row.text), room / 3)} → ${responseOf(row)}`, Math.min(room, 720));
  const { width } = ctx.measureText(words), x = Math.max(Math.min(sheet.x(row.at), sheet.right - width), sheet.left);
  paint.fill(colour.page, x, y + 3, width, 13);
  paint.name(words, x, y + 14, fill);
}

/** The drawing in words, for screen readers. */
function describeCounterexample() {
  const rows = evidenceOf(state.finding);
  /** @param {Row} row */
  const name = (row) => `${sourceOf(row)}'s ${unpadded(row.text)}`;
  const order = forcedOrder(rows).map(([earlier, later]) => `${name(earlier)} ended before ${name(later)} began.`);
  return [...order, ...wrongRowsOf(state.finding).map((row) => `Wrong: ${name(row)}${run.generic ? "" : " on " + row.members}, ${responseOf(row)}.`)].join(" ");
}

/**
 * A finding's title can name only the sound member that revealed it, and several findings can have one title.
 * @param {Row} finding
 */
function menuEntry(finding) {
  const members = run.faulty.length ? wrongRowsOf(finding).map(({ members }) => members) : [];
  const parts = [finding.result, !finding.extra?.untimed && moment(finding.at, 10_000), members.length && `wrong: ${listed(members)}`, finding.text];
  return printable(parts.filter(Boolean).join(" · "));
}

export function startCounterexample() {
  const chooser = /** @type {HTMLSelectElement} */ (byId("finding"));
  chooser.append(...sortedFindings().map((finding) => new Option(menuEntry(finding), String(finding.number))));
  chooser.hidden = !chooser.length;
  chooser.onchange = () => {
    const finding = findRow(["finding", Number(chooser.value)]);
    if (finding) reveal(finding);
  };
  observers.push((changes) => {
    if (!("selected" in changes)) return;
    chooser.value = String(state.finding?.number);
    byId("counterexample").textContent = describeCounterexample();
  });
}
