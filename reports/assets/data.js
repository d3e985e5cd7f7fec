// Decodes the run's data: gzipped JSON in columns. Times are in microseconds.
async function unpack(text) {
  const packed = atob(text);
  const bytes = new Uint8Array(packed.length);
  for (let i = 0; i < packed.length; i++) bytes[i] = packed.charCodeAt(i);
  const plain = new Blob([bytes]).stream().pipeThrough(new DecompressionStream("gzip"));
  return new Response(plain).json();
}

// Turns the delta-encoded columns into absolute values.
function decodeColumns(run) {
  const { bars } = run, total = bars.gap.length;
  bars.from = new Float64Array(total);
  bars.until = new Float64Array(total);
  bars.reach = new Float64Array(total); // the latest end so far in the lane, for the search below
  bars.lane = new Uint16Array(total);
  let i = 0;
  run.lanes = bars.lanes.map((count, lane) => {
    const [client, member] = run.clients[lane], first = i;
    for (let from = 0, reach = 0; i < first + count; i++) {
      from += bars.gap[i];
      bars.lane[i] = lane;
      bars.from[i] = from;
      bars.until[i] = bars.took[i] < 0 ? run.view[1] : from + bars.took[i];
      bars.reach[i] = reach = Math.max(reach, bars.until[i]);
    }
    return { client, member, first, end: i };
  });
  bars.gap = bars.took = null;
  for (const curve of run.curves) {
    for (let n = 1; n < curve.at.length; n++) {
      curve.at[n] += curve.at[n - 1];
      curve.revision[n] += curve.revision[n - 1];
    }
  }
  run.requests = new Map(bars.named.map(([bar, id]) => [id, bar]));
  return run;
}

// Binary search in sorted `values`: the first index in `first..end` whose value exceeds `limit`.
function above(values, limit, first = 0, end = values.length) {
  while (first < end) {
    const middle = (first + end) >> 1;
    if (values[middle] > limit) end = middle;
    else first = middle + 1;
  }
  return first;
}

// The revision in a member's last response before `time`, or undefined if it had not responded yet.
function revisionAt(run, member, time) {
  const curve = run.curves.findLast((curve) => curve.member === member && curve.at[0] <= time);
  return curve?.revision[above(curve.at, time) - 1];
}
const isAway = (run, member, time) =>
  run.away.find((outage) => outage.members.includes(member) && outage.from <= time && time < outage.until);
