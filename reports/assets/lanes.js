// Draws every client's requests. Bars that touch at this scale are merged, so that a million draw quickly.
function drawLanes(sheet, paint) {
  const { run, from, until, lane, lanes } = sheet, { bars } = run, { ctx, colour } = paint;
  ctx.fillStyle = colour.faint;
  run.lanes.forEach(({ first, end }, n) => {
    const answered = pen(ctx, lanes[n], Math.max(lane - 2, 1.5)), open = pen(ctx, lanes[n], lane > 3 ? 1 : 0.5);
    for (let i = above(bars.reach, from, first, end); i < end && bars.from[i] < until; i++) {
      const a = sheet.x(bars.from[i]), b = sheet.x(bars.until[i]);
      (bars.answered[i] * 2 >= bars.count[i] ? answered : open)(a, b - a > 2.5 ? b - 0.8 : b);
    }
    answered();
    open();
  });
  for (const [i] of bars.named) {
    if (!sheet.shows(bars.from[i], bars.until[i])) continue;
    // Highlights the whole bar, or for a long request a line with a marker at its end.
    const a = sheet.x(bars.from[i]), b = sheet.x(bars.until[i]), y = lanes[bars.lane[i]];
    const end = Math.max(b - 0.8, a + 3), mark = end - a < 16 ? end - a : 4;
    paint.fill(colour.odd, a, y - 1, end - a, 2);
    paint.fill(colour.odd, end - mark, y - lane / 2 + 0.5, mark, lane - 1);
  }
  run.lanes.forEach(({ member }, i) => {
    if (member !== run.lanes[i - 1]?.member) paint.name(run.members[member], 0, lanes[i] + 4, run.odd.includes(member));
  });
}

// Returns a function that draws a lane's spans, merging adjacent ones. Call it without arguments to flush.
function pen(ctx, y, height) {
  let a = 0, b = -1;
  return (from, until) => {
    if (b >= a && from <= b + 0.5) return void (b = Math.max(b, until));
    if (b >= a) ctx.fillRect(a, y - height / 2, Math.max(b - a, 0.7), height);
    [a, b] = [from ?? 0, until ?? -1];
  };
}

// The index of the request at a point in the figure, or −1.
function barAt(sheet, x, y) {
  const { run, lane, lanes } = sheet, { bars } = run;
  const n = lanes.findIndex((middle) => Math.abs(middle - y) <= lane / 2 + 0.5);
  if (n < 0 || x < sheet.left) return -1;
  const time = sheet.timeAt(x), slack = 3 / sheet.scale;
  let best = -1, distance = slack;
  for (let i = above(bars.reach, time - slack, run.lanes[n].first, run.lanes[n].end); i < run.lanes[n].end; i++) {
    if (bars.from[i] > time + slack) break;
    const off = Math.max(bars.from[i] - time, time - bars.until[i], 0);
    if (off <= distance) [best, distance] = [i, off];
  }
  return best;
}
