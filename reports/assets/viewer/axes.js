// The figure's layout and time axis. From the top: the evidence of a finding, curves, leaders, faults, findings, and each member's marks and lanes.
import { allFindings, evidenceOf, run } from "./data.js";
import { state } from "./state.js";
import { count, moment, sourceOf } from "./words.js";
/** @import { Row } from "./data.js" */
/** @import { Paint } from "./paint.js" */

/**
 * @typedef {ReturnType<typeof layout>} Sheet
 * @typedef {{ name: string, top: number, height: number, rows: Row[] }} Band A track of marks, or a lane of requests.
 */

export const ROOM = { axis: 22, top: 36, right: 8, track: 18, lane: 12, genericLane: 22, labelledLane: 10, lanes: 480, evidence: 40 };

/**
 * The height depends on neither the zoom, the filters nor the selection, so nothing below the figure moves.
 * @param {number} width
 * @param {number} plot The height of the curves.
 */
export function layout(width, plot) {
  const [from, until] = state.view, narrow = width < 600, highest = run.curves.at(-1)?.revision.at(-1) ?? 0;
  const left = Math.max(narrow ? 54 : 64, 10 + 7 * Math.min(count(highest).length, 13));
  const scale = (width - left - ROOM.right) / (until - from);
  const ceiling = Math.max(0, ...allFindings().map((finding) => evidenceOf(finding).length)) * ROOM.evidence;
  const floor = ceiling + (run.generic ? 0 : ROOM.top + plot);
  const evidence = evidenceOf(state.finding).map((row, i) => ({ name: sourceOf(row), rows: [row], top: ROOM.axis + i * ROOM.evidence, height: ROOM.evidence }));
  return {
    from, until, plot, narrow, left, scale, ceiling, floor, evidence,
    ...stackBands(floor + 8 + ROOM.track),
    right: width - ROOM.right,
    x: (/** @type {number} */ time) => left + (Math.min(Math.max(time, from), until) - from) * scale,
    timeAt: (/** @type {number} */ x) => Math.min(Math.max(from + (x - left) / scale, from), until),
    shows: (/** @type {number} */ a, /** @type {number} */ b) => b >= from && a <= until,
  };
}

/**
 * If there are too many lanes to label, those without a matching row give their room to the others.
 * @param {number} top
 */
function stackBands(top) {
  const laneMax = run.generic ? ROOM.genericLane : ROOM.lane;
  const room = Math.min(run.lanes.length * laneMax, ROOM.lanes);
  const isCrowded = room < run.lanes.length * ROOM.labelledLane;
  const lanes = run.lanes.filter(({ rows }) => !isCrowded || rows.some((row) => row.isMatch));
  const laneHeight = Math.min(room / Math.max(lanes.length, 1), laneMax);
  /** @type {(name: string, rows: Row[], height: number) => Band} */
  const band = (name, rows, height) => ({ name, rows, height, top: (top += height) - height });
  const tracks = [["Faults", "fault"], ["Findings", "finding"]].flatMap(([name, kind]) => {
    const marks = run.marks.filter((row) => row.kind === kind);
    return marks.length ? [band(name, marks, ROOM.track)] : [];
  });
  const height = top + run.members.length * (ROOM.track + 4) + room + 4;
  // The faulty members come first, so that their lanes are in view without scrolling.
  const order = [...new Set([...run.odd, ...run.wrong, ...run.members.keys()])];
  const stacked = order.map((index) => {
    const name = run.members[index];
    top += 4;
    const marks = run.marks.filter(({ members, kind }) => members === name && kind !== "fault" && kind !== "finding");
    return {
      track: band(name, marks, ROOM.track),
      lanes: lanes.filter(({ member }) => member === name).map(({ rows }) => band(sourceOf(rows[0]) + (rows[0].watch === null ? "" : " watch"), rows, laneHeight)),
      bottom: top,
    };
  });
  const members = run.members.map((_, index) => stacked[order.indexOf(index)]);
  return { tracks, members, height };
}

/**
 * Rounds up to the next of 1, 2, 5, 10, 20, …
 * @param {number} least
 */
export function round(least) {
  const power = 10 ** Math.floor(Math.log10(least));
  return power * ([1, 2, 5].find((factor) => factor * power >= least * 0.999) ?? 10);
}

const LONG_STEPS = [30, 60, 120, 300, 600, 1200, 1800, 3600].map((seconds) => seconds * 1e6);

/** @param {number} least */
const timeStep = (least) => (least <= 20e6 ? round(least) : LONG_STEPS.find((step) => step >= least) ?? 3600e6 * round(least / 3600e6));

/** @type {(sheet: Sheet, paint: Paint) => void} */
export function drawAxes(sheet, paint) {
  const { ctx, colour } = paint, { from, until, scale, left, right, narrow } = sheet;
  const least = (narrow && until < 3600e6 ? 60 : 96) / scale;
  const step = run.tick ? round(Math.max(least, run.tick)) : timeStep(least);
  ctx.textAlign = "center";
  for (let time = Math.ceil(from / step) * step; time <= until; time += step) {
    const x = sheet.x(time);
    paint.fill(colour.line, x, ROOM.axis, 1, sheet.height);
    if (x < right - 20 && x > left + 10) paint.text(moment(time, step, until >= 120e6), x, 12);
  }
  ctx.textAlign = "left";
}
