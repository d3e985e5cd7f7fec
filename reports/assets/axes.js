// The figure's layout. Time runs left to right; from the top: curves, leader, events, and one lane per client.
const ROOM = { top: 44, right: 8 };

function layout(run, [from, until], width, plot) {
  const narrow = width < 600, left = narrow ? 40 : 64;
  const scale = (width - left - ROOM.right) / (until - from);
  const floor = ROOM.top + plot;
  const lane = Math.min(Math.max(Math.floor((narrow ? 160 : 240) / run.lanes.length), 2), narrow ? 5 : 8);
  const row = (before, list) => before + (list.length ? 22 : 0);
  const leader = row(floor + 4, run.leaders), events = row(leader, run.events), compacted = row(events, run.compactions);
  let bottom = compacted + 18;
  const lanes = run.lanes.map(({ member }, i) => {
    bottom += member === run.lanes[i - 1]?.member ? lane : lane + 12;
    return bottom;
  });
  return {
    run, from, until, width, plot, narrow, left, scale, floor, lane, lanes, leader, events, compacted,
    height: bottom + 8,
    right: width - ROOM.right,
    x: (time) => left + (Math.min(Math.max(time, from), until) - from) * scale,
    timeAt: (x) => Math.min(Math.max(from + (x - left) / scale, from), until),
    shows: (a, b) => b >= from && a <= until,
  };
}

// Rounds up to the next of 1, 2, 5, 10, 20, …
function round(least) {
  const power = 10 ** Math.floor(Math.log10(least));
  return power * [1, 2, 5, 10].find((factor) => factor * power >= least * 0.999);
}
const minutes = [30, 60, 120, 300, 600, 1200, 1800, 3600].map((seconds) => seconds * 1e6);
const timeStep = (least) => (least <= 20e6 ? round(least) : minutes.find((step) => step >= least) ?? 3600e6 * round(least / 3600e6));

function drawAxes(sheet, paint) {
  const { ctx, colour } = paint, { from, until, scale, left, right, narrow } = sheet;
  const step = timeStep((narrow ? 60 : 96) / scale);
  ctx.textAlign = "center";
  for (let time = Math.ceil(from / step) * step; time <= until; time += step) {
    const x = sheet.x(time);
    paint.fill(colour.line, x, ROOM.top - 22, 1, sheet.height - ROOM.top + 22);
    if (x < right - 20 && x > left + 10) paint.text(moment(time, step), x, 12);
  }
  ctx.textAlign = "left";
}

// Shades the periods in which a member was unavailable; at full height for a diverged member.
function drawAway(sheet, paint) {
  const { run, lane, lanes, height } = sheet;
  for (const outage of run.away) {
    if (!sheet.shows(outage.from, outage.until)) continue;
    const x = sheet.x(outage.from), width = Math.max(sheet.x(outage.until) - x, 1);
    const odd = outage.members.find((member) => run.odd.includes(member));
    if (odd !== undefined) {
      paint.fill(paint.colour.fill, x, ROOM.top - 22, width, height - ROOM.top + 22);
      if (width > 90) paint.text(`${run.members[odd]} ${outage.why}`, x + 8, ROOM.top - 6);
      continue;
    }
    run.lanes.forEach(({ member }, i) => {
      if (outage.members.includes(member)) paint.fill(paint.colour.fill, x, lanes[i] - lane / 2, width, lane);
    });
  }
}

// Draws the rows for leaders, faults and compactions.
function drawEvents(sheet, paint) {
  const { run, left, right, narrow } = sheet, { ctx, colour } = paint;
  if (!narrow) {
    if (run.leaders.some(([, a, b]) => sheet.shows(a, b))) paint.text("Leader", 0, sheet.leader);
    if (run.events.length) paint.text("Events", 0, sheet.events);
    if (run.compactions.length) paint.text("Compacted", 0, sheet.compacted);
  }
  let free = left;
  for (const [member, a, b] of run.leaders) {
    if (!sheet.shows(a, b)) continue;
    const x = sheet.x(a), end = sheet.x(b), name = run.members[member];
    paint.fill(colour.soft, x, sheet.leader + 4, Math.max(end - x - 2, 1), 1.5);
    if (x < free || end - x < 12) continue;
    paint.text(name, x, sheet.leader);
    free = x + ctx.measureText(name).width + 8;
  }
  for (const [at] of run.compactions) {
    if (sheet.shows(at, at)) paint.fill(colour.soft, sheet.x(at), sheet.compacted - 9, 1, 10);
  }
  // Adjacent events share one label. A label that does not fit appears only on hover.
  const groups = [];
  for (const { at, what } of run.events) {
    if (!sheet.shows(at, at)) continue;
    const x = sheet.x(at), last = groups.at(-1);
    paint.fill(colour.ink, x, sheet.events - 10, 1, 13);
    if (last && x - last.end < 24) last.end = x, last.words.push(what);
    else groups.push({ x, end: x, words: [what] });
  }
  free = left;
  groups.forEach((group, i) => {
    const words = [...new Set(group.words)].join(", ");
    const room = ctx.measureText(words).width + 10;
    if (narrow) return;
    if (group.end + room < (groups[i + 1]?.x ?? right + 8)) paint.text(words, group.end + 5, sheet.events), free = group.end + room;
    else if (group.x - room > free) paint.text(words, group.x - room + 1, sheet.events), free = group.end;
  });
}
