// Draws the whole run, as `reports::figure::overview` defines it. From the top: the events' numbers, the members'
// revisions, a line for each member, the plan's steps and the time.
import { labelTimes, timeScale } from "./axes.js";
import { drawCurves } from "./curves.js";
import { isFaulty, run } from "./data.js";
import { byId, element } from "./dom.js";
import { CROSS, memberColour, painter } from "./paint.js";
import { state } from "./state.js";
/** @import { RunEvent, Step } from "./data.js" */
/** @import { Paint } from "./paint.js" */

/** @typedef {ReturnType<typeof overviewLayout>} Strip */

const STRIP = { numbers: 22, plot: 62, line: 18, lowLine: 13, lines: 100, text: 17, stepWidthMin: 12, labelRow: 13, labelRows: 5, letter: 7 };
const TRIANGLE = "m1-3l5 3l-5 3zm2 2v2";
const DIAMOND = "m0-5l5 5l-5 5l-5-5zm0 2.5l2.5 2.5l-2.5 2.5l-2.5-2.5zv4";
const EVENT_SYMBOLS = { crash: CROSS, exit: CROSS, divergence: "m0-6v12", onset: "m0-6v12", violation: DIAMOND };

const numberedEvents = () => run.overview.events.filter(({ caption }) => caption);
const restarts = () => run.away.filter(({ why, until }) => why === "down" && until >= run.start && until < run.end);

/**
 * The timeline also plots the revisions, so the picture omits them if that lets the members' lines fit on the first screen.
 * @param {number} width
 */
function fittingLayout(width) {
  const room = "paper" in document.documentElement.dataset ? Infinity : innerHeight - byId("strip").getBoundingClientRect().top - scrollY;
  const [high, low] = [true, false].map((hasPlot) => overviewLayout(width, hasPlot));
  return high.height > room && low.bottom <= room ? low : high;
}

/**
 * The full window has room for neither captions nor a second plot of the revisions.
 * @param {number} width
 * @param {boolean} hasPlot
 */
function overviewLayout(width, hasPlot) {
  const isLow = state.isFull, top = isLow || !numberedEvents().length ? 0 : STRIP.numbers;
  const plot = isLow || !hasPlot || !run.curves.length ? 0 : STRIP.plot, floor = top + plot + (plot && 4);
  // The faulty members come first, as in the timeline.
  const names = run.members.toSorted((a, b) => Number(isFaulty(b, run.start, run.end)) - Number(isFaulty(a, run.start, run.end)));
  const line = Math.min(isLow ? STRIP.lowLine : STRIP.line, STRIP.lines / run.members.length);
  const linesTop = floor + 6, bottom = linesTop + line * run.members.length;
  const scale = timeScale(width, [run.start, run.end]), labels = placeLabels(scale, isLow ? 1 : STRIP.labelRows);
  const rows = Math.max(0, ...labels.map(({ row }) => row + 1));
  return {
    ...scale, top, plot, floor, line, bottom, labels,
    height: Math.round(bottom + STRIP.text + (rows && 4 + rows * STRIP.labelRow)),
    /** The height of a member's line. Events of the whole cluster are above the first. */
    y: (/** @type {string | null} */ name) => linesTop + line * Math.max(names.indexOf(name ?? "") + 0.5, run.members.length === 1 ? 0.5 : 0),
  };
}

/**
 * Puts each step's label into the first row that has room. If none has, it is omitted, so steps with a crash come first, and
 * then those nearest to the violation.
 * @type {(scale: ReturnType<typeof timeScale>, rowsMax: number) => { label: string, middle: number, left: number, row: number }[]}
 */
function placeLabels(scale, rowsMax) {
  /** @param {Step} step */
  const rank = ({ crash, from }) => (crash === null ? Math.abs(from - (run.moment ?? 0)) : -1);
  /** @type {number[][][]} */
  const rows = Array.from({ length: rowsMax }, () => []);
  return run.overview.steps.toSorted((a, b) => rank(a) - rank(b)).flatMap(({ label, from, until }) => {
    const width = label.length * STRIP.letter, middle = (scale.x(from) + scale.x(until)) / 2;
    const left = Math.min(middle - width / 2, scale.right - width);
    const row = rows.findIndex((taken) => taken.every(([start, end]) => end + 6 < left || left + width + 6 < start));
    if (row < 0) return [];
    rows[row].push([left, left + width]);
    return [{ label, middle, left, row }];
  });
}

/** @type {(canvas: HTMLCanvasElement, width: number, density: number) => Strip} */
export function drawOverview(canvas, width, density) {
  const strip = fittingLayout(width), paint = painter(canvas, width, strip.height, density);
  for (const x of labelTimes(strip, paint, strip.height - 3)) paint.fill(paint.colour.faint, x, strip.height - STRIP.text, 1, 3);
  for (const step of run.overview.steps) {
    const [left, right] = stepEdges(strip, step);
    if (!isBackdrop(strip, step)) paint.fill(paint.colour.fill, left, strip.top, right - left, strip.bottom - strip.top);
  }
  if (strip.top) drawNumbers(strip, paint);
  if (strip.plot) drawCurves(strip, paint);
  drawSteps(strip, paint);
  run.members.forEach((_, member) => drawLife(strip, paint, member));
  for (const { members: [member], until } of restarts()) paint.symbol(`M${strip.x(until)} ${strip.y(run.members[member])}${TRIANGLE}`, paint.colour.soft);
  // An exit can be the violation, whose symbol would hide it.
  for (const event of run.overview.events.toSorted((a, b) => Number(a.kind === "exit") - Number(b.kind === "exit"))) {
    const x = strip.x(event.at), y = strip.y(event.member);
    if (!run.members.includes(event.member ?? "")) paint.fill(paint.colour.odd, x - 1, y, 2, strip.bottom - y);
    paint.symbol(`M${x} ${y}${EVENT_SYMBOLS[event.kind]}`, eventColour(paint, event));
  }
  return strip;
}

/**
 * A step that lasts for most of the run is only outlined, since it would hide the others.
 * @type {(strip: Strip, step: Step) => boolean}
 */
const isBackdrop = (strip, { from, until }) => strip.x(until) - strip.x(from) > (strip.right - strip.left) / 2;

/** @type {(paint: Paint, event: RunEvent) => string} */
const eventColour = ({ colour }, { kind }) => (kind === "crash" ? colour.ink : colour.odd);

/**
 * A step is drawn wide enough for a crash inside it.
 * @type {(strip: Strip, step: Step) => number[]}
 */
function stepEdges(strip, { from, until, crash }) {
  const least = Math.min(STRIP.stepWidthMin, (strip.right - strip.left) / run.overview.steps.length / 2);
  const margin = Math.max(least - (strip.x(until) - strip.x(from)), 0) / 2;
  const left = strip.x(from) - margin, right = strip.x(until) + margin;
  return crash === null ? [left, right] : [Math.min(left, strip.x(crash) - 8), Math.max(right, strip.x(crash) + 8)];
}

/** @type {(strip: Strip, paint: Paint) => void} */
function drawSteps(strip, paint) {
  const { ctx, colour } = paint;
  Object.assign(ctx, { strokeStyle: colour.soft, lineWidth: 1 });
  for (const step of run.overview.steps) {
    const [left, right] = stepEdges(strip, step);
    for (const name of run.members.filter((name) => !step.members.length || step.members.includes(name))) {
      if (!isBackdrop(strip, step)) paint.fill(colour.line, left, strip.y(name) - strip.line * 0.42, right - left, strip.line * 0.84);
      ctx.strokeRect(left, strip.y(name) - strip.line * 0.42, right - left, strip.line * 0.84);
    }
  }
  for (const { middle, row } of strip.labels) paint.fill(colour.line, middle, strip.bottom, 1, 2 + row * STRIP.labelRow);
  ctx.fillStyle = colour.ink;
  for (const { label, left, row } of strip.labels) ctx.fillText(label, left, strip.bottom + 12 + row * STRIP.labelRow);
}

/**
 * Names the steps at a position, one on each line.
 * @type {(strip: Strip, x: number) => string}
 */
export function describeSteps(strip, x) {
  const steps = run.overview.steps.filter((step) => stepEdges(strip, step)[0] <= x && x <= stepEdges(strip, step)[1]);
  return steps.map(({ label, members }) => [label, ...members].join(" ")).join("\n");
}

/**
 * Draws a member's line. It is dotted while the member is unavailable, and highlighted while it is faulty.
 * @type {(strip: Strip, paint: Paint, member: number) => void}
 */
function drawLife(strip, paint, member) {
  const { colour } = paint, name = run.members[member], y = strip.y(name), own = colour[memberColour(member)];
  paint.name(run.generic ? "History" : paint.shorten(name, strip.left - 12), 0, y + 4, isFaulty(name, run.start, run.end) ? colour.odd : own);
  const outages = run.away.filter(({ members }) => members.includes(member));
  const removed = run.overview.removed[member], end = removed === null ? strip.right : Math.max(strip.x(removed), strip.left);
  if (removed !== null) paint.text("removed", Math.min(end + 10, strip.right - 50), y + 4);
  for (let x = Math.round(strip.x(run.overview.started[member])); x < end; x++) {
    const time = strip.timeAt(x);
    if (outages.some(({ from, until }) => from <= time && time < until)) paint.fill(colour.soft, x, y - 0.5, Number(x % 3 === 0), 1);
    else if (isFaulty(name, time)) paint.fill(colour.odd, x, y - 1.5, 1.3, 3);
    else paint.fill(colour.faint, x, y - 1, 1.3, 2);
  }
}

/**
 * Moves the numbers apart as far as needed, and joins each to its event. If there are too many, none is repeated.
 * @type {(strip: Strip, paint: Paint) => void}
 */
function drawNumbers(strip, paint) {
  const { ctx, colour } = paint, all = numberedEvents(), radius = 8, pitch = 2 * radius + 3;
  const captions = [...new Set(all.map(({ caption }) => caption))], isCrowded = all.length * pitch > 0.8 * (strip.right - strip.left);
  const events = isCrowded ? captions.flatMap((caption) => all.find((event) => event.caption === caption) ?? []) : all;
  let x = 0;
  ctx.textAlign = "center";
  paint.setFont("600 11px");
  events.forEach((event, i) => {
    x = Math.min(Math.max(strip.x(event.at), x + pitch), strip.right - (events.length - 1 - i) * pitch);
    Object.assign(ctx, { strokeStyle: colour.faint, fillStyle: eventColour(paint, event), lineWidth: 1 });
    ctx.stroke(new Path2D(`M${x} ${2 * radius}L${strip.x(event.at)} ${strip.top + 6}V${strip.y(event.member)}`));
    ctx.fill(new Path2D(`M${x} 0a${radius} ${radius} 0 1 0 0.01 0z`));
    paint.text(String(captions.indexOf(event.caption) + 1), x, radius + 4, colour.page);
  });
  paint.setFont();
  ctx.textAlign = "left";
}

/** Explains the symbols that the picture has. */
export function overviewLegend() {
  const { events, steps } = run.overview, kinds = new Set(events.map(({ kind }) => kind));
  const entries = [
    steps.length > 0 && ["", "▭", "operation or fault"],
    kinds.has("crash") && ["", "✕", "crash"],
    kinds.has("exit") && ["odd", "✕", "unplanned exit"],
    run.away.length > 0 && ["", "┄", [...new Set(run.away.map(({ why }) => why))].join(" or ")],
    restarts().length > 0 && ["quiet", "►", "restart"],
    run.faulty.length > 0 && ["odd", "━", "faulty"],
    kinds.has("divergence") && ["odd", "|", "divergence"],
    kinds.has("onset") && ["odd", "|", "first wrong response or rejection"],
    kinds.has("violation") && ["odd", "◆", "violation"],
  ];
  return entries.flatMap((entry) => (entry ? [element("span", "", element("b", entry[0], entry[1]), " ", entry[2])] : []));
}
