// Draws each member's revision over time. A member is highlighted while it is faulty.
import { ROOM, curvesIn, round } from "./axes.js";
import { above, isFaulty, revisionAt, run } from "./data.js";
import { memberColour } from "./paint.js";
import { count, listed } from "./words.js";
/** @import { Scale } from "./axes.js" */
/** @import { Paint } from "./paint.js" */

/** @typedef {Scale & { floor: number, plot: number }} Plot `floor` is its lower edge, and `plot` its height. */

/** @type {(sheet: Plot, paint: Paint) => void} */
export function drawCurves(sheet, paint) {
  const { from, until, floor, plot, left, right } = sheet, { ctx, colour } = paint;
  let lowest = Infinity, highest = 0;
  const shown = curvesIn(sheet);
  for (const { at, revision } of shown) {
    const first = above(at, from), last = Math.max(above(at, until) - 1, 0);
    lowest = Math.min(lowest, revision[Math.min(first, last)]);
    highest = Math.max(highest, revision[last]);
  }
  if (lowest > highest) return;
  const range = Math.max(highest - lowest, 4);
  /** @param {number} revision */
  const y = (revision) => floor - ((revision - lowest) / range) * (plot - 16);

  paint.text("Revision", 0, floor - plot + 4);
  const tick = round(Math.max(range * 14 / (plot - 16), 1));
  ctx.textAlign = "right";
  for (let revision = Math.ceil(lowest / tick) * tick; revision <= lowest + range; revision += tick) {
    paint.fill(colour.line, left, y(revision), right - left, 1);
    paint.text(count(revision), left - 8, y(revision) + 4);
  }
  ctx.textAlign = "left";

  ctx.save();
  ctx.beginPath();
  ctx.rect(left, floor - plot, right - left + ROOM.right, plot + 6);
  ctx.clip();
  /** @param {number} time */
  const x = (time) => left + (time - from) * sheet.scale;
  /** @type {(member: number, time: number) => boolean} */
  const differs = (member, time) => isFaulty(run.members[member], time);
  /** @type {(member: number, odd: boolean, draw: () => void, dashed?: number[]) => void} */
  const stroke = (member, odd, draw, dashed = []) => {
    ctx.save();
    // Members at the same revision are drawn side by side, so that none hides the others.
    ctx.translate(0, (member % 5 - 1) * 1.5);
    ctx.strokeStyle = colour[odd ? "odd" : memberColour(member)];
    ctx.lineWidth = odd ? 2.5 : 1.5;
    ctx.setLineDash(dashed);
    ctx.beginPath();
    draw();
    ctx.stroke();
    ctx.restore();
  };
  // Nothing is interpolated. A revision that changed while its member was silent or down is a dashed step at the next response.
  const silence = Math.max(250e3, (run.end - run.start) / 1000);
  /** @type {(member: number, since: number, at: number, before: number, after: number) => void} */
  const step = (member, since, at, before, after) => stroke(member, differs(member, at), () => {
    ctx.moveTo(x(since), y(before));
    ctx.lineTo(x(at), y(before));
    ctx.lineTo(x(at), y(after));
  }, [5, 3]);
  for (const { member, at, revision } of shown) {
    const last = Math.min(above(at, until), at.length - 1);
    /** @param {number} i */
    const isSilent = (i) => at[i + 1] - at[i] > silence && revision[i + 1] > revision[i];
    for (let i = Math.max(above(at, from) - 1, 0); i < last; ) {
      if (isSilent(i)) {
        step(member, at[i], at[i + 1], revision[i], revision[i + 1]);
        i++;
        continue;
      }
      const odd = differs(member, at[i]);
      stroke(member, odd, () => {
        ctx.moveTo(x(at[i]), y(revision[i]));
        do i++, ctx.lineTo(x(at[i]), y(revision[i]));
        while (i < last && !isSilent(i) && differs(member, at[i]) === odd);
      });
    }
  }
  run.curves.forEach((next, i) => {
    const before = run.curves[i - 1];
    if (before?.member !== next.member) return;
    const [at] = next.at;
    if (sheet.shows(at, at)) step(next.member, at, at, before.revision[before.revision.length - 1], next.revision[0]);
  });
  ctx.restore();
  nameCurves(sheet, paint, y);
}

/**
 * Labels each curve with its member and last revision. Curves that end close together share a label, unless only one is faulty.
 * A removed member has none, since its last revision would look like a divergence.
 * @type {(sheet: Plot, paint: Paint, y: (revision: number) => number) => void}
 */
function nameCurves(sheet, paint, y) {
  const { until, right } = sheet;
  const ends = run.members.map((_, member) => ({ member, revision: revisionAt(member, until) ?? 0, odd: isFaulty(run.members[member], until) }));
  /** @type {(typeof ends)[]} */
  const groups = [];
  for (const end of ends.filter(({ member, revision }) => revision && (run.overview.removed[member] ?? Infinity) > until).sort((a, b) => a.revision - b.revision)) {
    const group = groups.findLast(([{ odd }]) => odd === end.odd);
    if (group && y(group[0].revision) - y(end.revision) < (end.odd ? 32 : 14)) group.push(end);
    else groups.push([end]);
  }
  paint.ctx.textAlign = "right";
  groups.forEach((group, i) => {
    const names = group.map(({ member }) => member).sort((a, b) => a - b).map((member) => run.members[member]);
    const [lowest, highest] = [group[0].revision, group[group.length - 1].revision];
    const revisions = lowest === highest ? count(lowest) : `${count(lowest)} to ${count(highest)}`;
    const [{ odd }] = group;
    const own = group.length === 1 ? memberColour(group[0].member) : "ink";
    // The label goes above its curve, or below if another curve is just above.
    const crowded = groups[i + 1] && y(highest) - y(groups[i + 1][0].revision) < 32;
    paint.name(`${listed(names)}: ${revisions}`, right - 4, Math.min(crowded ? y(lowest) + 17 : y(highest) - 8, sheet.floor + 4), paint.colour[odd ? "odd" : own]);
  });
  paint.ctx.textAlign = "left";
}
