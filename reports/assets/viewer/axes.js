// The figure's layout and time axis. From the top: the evidence of a finding, curves, leaders, faults, findings, and each member's marks and lanes.
import { evidenceOf, isFaulty, run, wrongRowsOf } from "./data.js";
import { isInView, state } from "./state.js";
import { count, moment, sourceOf } from "./words.js";
/** @import { Row } from "./data.js" */
/** @import { Paint } from "./paint.js" */

/**
 * @typedef {ReturnType<typeof timeScale>} Scale
 * @typedef {ReturnType<typeof layout>} Sheet
 * @typedef {{ name: string, top: number, height: number, rows: Row[], isTrack?: boolean }} Band A track of marks, or a lane of requests.
 */

export const ROOM = { axis: 22, top: 36, right: 8, track: 18, lane: 15, tallLane: 24, labelledLane: 11, lanes: 528, evidence: 40, plot: 110, lowPlot: 50 };

/**
 * Maps a period to the width of a picture.
 * @param {number} width
 * @param {number[]} period
 */
export function timeScale(width, [from, until]) {
  const highest = run.curves.at(-1)?.revision.at(-1) ?? 0;
  const left = Math.max(64, 10 + 7 * Math.min(count(highest).length, 13));
  const scale = (width - left - ROOM.right) / (until - from);
  return {
    from, until, left, scale,
    narrow: width < 600,
    right: width - ROOM.right,
    x: (/** @type {number} */ time) => left + (Math.min(Math.max(time, from), until) - from) * scale,
    timeAt: (/** @type {number} */ x) => Math.min(Math.max(from + (x - left) / scale, from), until),
    shows: (/** @type {number} */ a, /** @type {number} */ b) => b >= from && a <= until,
  };
}

/**
 * A row that has nothing in the visible span takes no room.
 * @param {number} width
 * @param {number | null} fullHeight The height to fill, in the full window.
 */
export function layout(width, fullHeight) {
  const scale = timeScale(width, state.view);
  const evidence = evidenceOf(state.finding).map((row, i) => ({ name: sourceOf(row), rows: [row], top: ROOM.axis + i * ROOM.evidence, height: ROOM.evidence }));
  const ceiling = evidence.length * ROOM.evidence, plot = fullHeight ? ROOM.lowPlot : ROOM.plot;
  const floor = ceiling + (curvesIn(scale).length ? ROOM.top + plot : ROOM.axis);
  const top = floor + (run.leaders.length && run.leaders[0].from <= scale.until ? 8 + ROOM.track : 4);
  return { ...scale, plot, ceiling, floor, evidence, ...stackBands(scale, top, fullHeight) };
}

/** @param {Scale} scale */
export const curvesIn = (scale) => run.curves.filter(({ at }) => scale.shows(at[0], at[at.length - 1]));

/**
 * If there are too many lanes to label, those without a matching row give their room to the others.
 * @param {Scale} scale
 * @param {number} top
 * @param {number | null} fullHeight
 */
function stackBands(scale, top, fullHeight) {
  const marks = run.marks.filter(({ at }) => scale.shows(at, at));
  const busy = run.lanes.filter(({ rows }) => rows.some(isInView));
  const lanes = busy.length * ROOM.labelledLane > ROOM.lanes ? busy.filter(({ rows }) => rows.some((row) => row.isMatch)) : busy;
  /** @type {(name: string, rows: Row[], height: number, isTrack?: boolean) => Band} */
  const band = (name, rows, height, isTrack) => ({ name, rows, height, isTrack, top: (top += height) - height });
  const tracks = [["Faults", "fault"], ["Findings", "finding"]].flatMap(([name, kind]) => {
    const rows = marks.filter((row) => row.kind === kind);
    return rows.length ? [band(name, rows, ROOM.track, true)] : [];
  });

  // The faulty members come first, so that their lanes are in view without scrolling.
  /** @param {string} name */
  const rank = (name) => (wrongRowsOf(state.finding).some(({ members }) => members === name) ? 0 : isFaulty(name, run.start, run.end) ? 1 : 2);
  const groups = run.members.map((name, index) => ({
    name, index,
    marks: marks.filter(({ members, kind }) => members === name && kind !== "fault" && kind !== "finding"),
    lanes: lanes.filter(({ member }) => member === name),
    isAway: run.away.some(({ members, from, until }) => members.includes(index) && scale.shows(from, until)),
  })).filter(({ marks, lanes, isAway }) => marks.length || lanes.length || isAway).sort((a, b) => rank(a.name) - rank(b.name));

  const onPage = Math.min(ROOM.lanes / lanes.length, run.generic ? ROOM.tallLane : ROOM.lane);
  const filling = ((fullHeight ?? 0) - top - groups.length * (ROOM.track + 4) - 4) / lanes.length;
  const laneHeight = Math.max(onPage, Math.min(filling, 1.5 * ROOM.tallLane));
  const members = groups.map(({ name, index, marks, lanes }) => {
    top += 4;
    return {
      index,
      track: band(name, marks, ROOM.track, true),
      lanes: lanes.map(({ rows }) => band(sourceOf(rows[0]) + (rows[0].watch === null ? "" : " watch"), rows, laneHeight)),
      bottom: top,
    };
  });
  return { tracks, members, height: Math.floor(top) + 4 };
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

/**
 * Labels round times on one line, and returns their positions.
 * @type {(scale: Scale, paint: Paint, y: number) => number[]}
 */
export function labelTimes({ from, until, scale, left, right, narrow, x }, paint, y) {
  const least = (narrow && until < 3600e6 ? 60 : 96) / scale;
  const step = run.tick ? round(Math.max(least, run.tick)) : timeStep(least), positions = [];
  paint.ctx.textAlign = "center";
  for (let time = Math.ceil(from / step) * step; time <= until; time += step) {
    positions.push(x(time));
    if (x(time) < right - 20 && x(time) > left + 10) paint.text(moment(time, step, until >= 120e6), x(time), y);
  }
  paint.ctx.textAlign = "left";
  return positions;
}

/** @type {(sheet: Sheet, paint: Paint) => void} */
export function drawAxes(sheet, paint) {
  for (const x of labelTimes(sheet, paint, 12)) paint.fill(paint.colour.line, x, ROOM.axis, 1, sheet.height);
}
