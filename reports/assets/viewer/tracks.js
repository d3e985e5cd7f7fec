// Draws outages, leaders, and the marks of faults, findings and members' events.
import { ROOM } from "./axes.js";
import { isFaulty, run, showsFailure } from "./data.js";
import { memberColour } from "./paint.js";
/** @import { Band, Sheet } from "./axes.js" */
/** @import { Row } from "./data.js" */
/** @import { Paint } from "./paint.js" */

/**
 * Shades the periods in which a member was unavailable.
 * @type {(sheet: Sheet, paint: Paint) => void}
 */
export function drawOutages(sheet, paint) {
  for (const { members, from, until } of run.away) {
    if (!sheet.shows(from, until)) continue;
    const x = sheet.x(from), width = Math.max(sheet.x(until) - x, 1);
    for (const { track, bottom } of sheet.members.filter(({ index }) => members.includes(index))) {
      paint.fill(paint.colour.fill, x, track.top, width, bottom - track.top);
    }
  }
}

/**
 * Draws each term as a line, and each period without a known leader as a dotted one.
 * @type {(sheet: Sheet, paint: Paint) => void}
 */
export function drawLeaders(sheet, paint) {
  const y = sheet.floor + ROOM.track, { colour } = paint;
  /** @type {(labels: string[], from: number, until: number, fill: string) => void} */
  const label = (labels, from, until, fill) => {
    const fitting = labels.find((words) => paint.fits(words, sheet.x(until) - sheet.x(from) - 4));
    if (fitting) paint.text(fitting, sheet.x(from), y, fill);
  };
  if (run.leaders[0]?.from <= sheet.until) paint.text("Leader", 0, y);
  run.leaders.forEach(({ member, term, from, until }, i) => {
    if (sheet.shows(from, until)) paint.fill(colour.soft, sheet.x(from), y + 4, Math.max(sheet.x(until) - sheet.x(from) - 2, 1), 1.5);
    label(term ? [`${member}, term ${term}`, member] : [member], from, until, colour.soft);
    const next = run.leaders[i + 1]?.from ?? run.end;
    for (let x = sheet.x(until); x < sheet.x(next) - 1; x += 4) paint.fill(colour.ink, x, y + 4, 1.5, 1.5);
    label(["no known leader", "none"], until, next, colour.ink);
  });
}

/** @type {(sheet: Sheet, paint: Paint) => void} */
export function drawTracks(sheet, paint) {
  for (const track of sheet.tracks) {
    paint.text(track.name, 0, track.top + 13);
    drawMarks(sheet, paint, track);
  }
  sheet.members.forEach(({ track, index }) => {
    paint.name(track.name, 0, track.top + 13, paint.colour[isFaulty(track.name, sheet.from, sheet.until) ? "odd" : memberColour(index)]);
    drawMarks(sheet, paint, track);
  });
}

/** @param {string | null | undefined} label */
const isCrash = (label) => /^(kill|power) /.test(label ?? "");

/**
 * Adjacent marks share one label, which starts with their crashes. A label that does not fit appears only on hover.
 * @type {(sheet: Sheet, paint: Paint, track: Band) => void}
 */
function drawMarks(sheet, paint, { rows, top }) {
  const { colour } = paint;
  /** @type {{ x: number, end: number, rows: Row[] }[]} */
  const groups = [];
  for (const row of rows) {
    const x = sheet.x(row.at), last = groups.at(-1), isError = row.severity === "error";
    paint.fill(showsFailure(row) ? colour.odd : colour.ink, x, top + 3, isError ? 2 : 1, 12);
    if (last && x - last.end < 24) {
      last.end = x;
      last.rows.push(row);
    } else groups.push({ x, end: x, rows: [row] });
  }
  let free = sheet.left;
  groups.forEach(({ x, end, rows }, i) => {
    const labels = [...new Set(rows.map(({ extra }) => extra?.mark))].sort((a, b) => Number(isCrash(b)) - Number(isCrash(a)));
    const after = (groups[i + 1]?.x ?? sheet.right + ROOM.right) - end - 10, before = x - free - 10;
    const short = [...new Set(labels.map((label) => label?.split(" ")[0]))];
    const partial = labels.length > 1 ? [labels[0], short[0]].map((name) => `${name} +${labels.length - 1}`) : [];
    const choices = [labels.join(", "), short.join(", "), ...partial, ...(isCrash(labels[0]) ? [short[0] ?? ""] : [])];
    const words = choices.find((words) => paint.fits(words, Math.max(after, before)));
    free = end;
    if (!words) return;
    const { width } = paint.ctx.measureText(words), fill = rows.some(showsFailure) ? colour.odd : colour.soft;
    paint.text(words, width <= after ? end + 7 : x - width - 7, top + 13, fill);
    if (width <= after) free += width + 5;
  });
}
