// Decodes the run's data, which `reports::figure` and `reports::explorer` define. Times are in microseconds.

/**
 * @typedef {"request" | "harness" | "merged" | "watch" | "log" | "fault" | "raft" | "finding"} Kind
 * @typedef {[Kind, number]} RowId
 * @typedef {{ key?: string, range?: [string, string], revision?: number, lease?: string }} Tag
 * @typedef {{ key: string, value: string | null, modified: number, created: number, version: number, lease: string | null }} Version
 * @typedef {{ role: typeof ROLES[number], version: Version }} Shown
 * @typedef {{ of: RowId, text: string, peer: RowId | null }} Expected
 * @typedef {{ mark: string | null, notes: string[], untimed: boolean, cites: RowId[], expected: Expected[], wrong: RowId[], repeats?: RowId[], placement?: Placement }} Extra
 * @typedef {{ key: string, revision: number, member: string, row: RowId, instead: string | null, wrong: boolean }} Dispute
 * @typedef {{ part: number, step: { position: number, before: string, after: string, pending: boolean } | null, end: string | null }} Placement
 * @typedef {{ client: number | null, member: string, rows: Row[] }} Lane
 * @typedef {{ members: string[], from: number, until: number, label: string, crash: number | null }} Step
 * @typedef {{ kind: "crash" | "exit" | "divergence" | "onset" | "violation", member: string | null, at: number, caption: string | null }} RunEvent
 * @typedef {(number | [number])[]} Deltas
 */

/**
 * @typedef {object} Row
 * @property {Kind} kind
 * @property {number} number
 * @property {number} at
 * @property {number} until The end of the run, if the row's end was not recorded.
 * @property {boolean} hasEnd
 * @property {string} members Names, separated by spaces.
 * @property {number | null} client
 * @property {typeof SEVERITIES[number]} severity
 * @property {string} text
 * @property {string} result
 * @property {number} revision
 * @property {number | null} watch
 * @property {Tag[]} tags
 * @property {Shown[]} shown
 * @property {Extra | null} extra
 * @property {number} lane The index of its lane, or −1.
 * @property {boolean} isCited
 * @property {boolean} isWrong Whether any finding marks this response as wrong.
 * @property {boolean} isMatch Whether the row passes the current filters.
 */

/**
 * @template T
 * @typedef {{ [Name in keyof T]: T[Name][] }} Columns
 */

/**
 * @typedef {Columns<Pick<Row, "members" | "client" | "text" | "result" | "watch" | "tags" | "extra">> & {
 *   kinds: [Kind, number][], number: Deltas, at: Deltas, took: (number | null)[], severity: number[], revision: Deltas,
 *   shown: number[][], versions: Columns<Omit<Version, "modified">> & { modified: Deltas }, cited: RowId[], disputes: Dispute[] }} Table
 */

/**
 * @typedef {object} Run
 * @property {string[]} members
 * @property {{ member: string, from: number, until: number }[]} faulty
 * @property {{ started: number[], removed: (number | null)[], steps: Step[], events: RunEvent[] }} overview
 * @property {number | null} moment The time of the violation.
 * @property {number | null} trigger The time of the fault that led to the violation.
 * @property {number | null} opening The number of the finding on which the timeline opens.
 * @property {string} prefix The text before the number in a client's name.
 * @property {number} start When this segment of a long run began, or 0.
 * @property {number} end
 * @property {number | null} tick The time between consecutive events, if the history has only their order.
 * @property {boolean} generic Whether the history is not etcd's, and so has no members, revisions or leases.
 * @property {{ member: number, at: number[], revision: number[] }[]} curves
 * @property {{ member: string, term: number, from: number, until: number }[]} leaders
 * @property {{ members: number[], from: number, until: number, why: string }[]} away
 * @property {Map<string, Row[]>} byKind Sorted by number.
 * @property {Row[]} rows Sorted by time, as are `marks` and each lane.
 * @property {Row[]} marks
 * @property {Lane[]} lanes
 * @property {Dispute[]} disputes
 */

const ROLES = /** @type {const} */ (["read", "previous", "event", "written"]);
const SEVERITIES = /** @type {const} */ (["normal", "warning", "error"]);

/** Filled by `load`. */
export const run = /** @type {Run} */ ({});

/** @param {string} packed Gzipped JSON in base64. */
export async function load(packed) {
  const binary = atob(packed), bytes = new Uint8Array(binary.length);
  for (let i = 0; i < binary.length; i++) bytes[i] = binary.charCodeAt(i);
  const plain = new Blob([bytes]).stream().pipeThrough(new DecompressionStream("gzip"));
  const { table, ...figure } = await new Response(plain).json();
  Object.assign(run, figure);
  for (const curve of run.curves) [curve.at, curve.revision] = [sums(curve.at), sums(curve.revision)];
  run.byKind = decodeRows(table);
  run.rows = [...run.byKind.values()].flat().sort((a, b) => a.at - b.at);
  run.end = Math.max(run.end, run.rows.at(-1)?.at ?? 0, run.start + 1000);
  run.marks = run.rows.filter(({ extra }) => extra?.mark);
  run.lanes = groupLanes(run.rows);
  run.lanes.forEach(({ rows }, lane) => rows.forEach((row) => (row.lane = lane)));
  for (const row of findRows(table.cited)) row.isCited = true;
  for (const row of allFindings().flatMap((finding) => [...wrongRowsOf(finding), ...repeatsOf(finding)])) row.isWrong = true;
  run.disputes = table.disputes;
}

/** @param {Deltas} deltas */
function sums(deltas) {
  let sum = 0;
  return deltas.map((delta) => (typeof delta === "number" ? (sum += delta) : delta[0]));
}

/** @param {Table} table */
function decodeRows(table) {
  const { key, value, created, version, lease } = table.versions;
  const versions = sums(table.versions.modified).map((modified, i) =>
    ({ key: key[i], value: value[i], modified, created: created[i], version: version[i], lease: lease[i] }));
  let nextVersion = 0, nextRow = 0;
  /** @param {number} code */
  const decodeShown = (code) => ({ role: ROLES[code & 3], version: versions[code < 4 ? nextVersion++ : nextVersion - (code >> 2)] });
  const [number, at, revision] = [table.number, table.at, table.revision].map(sums);
  /** @type {(kind: Kind, i: number) => Row} */
  const decodeRow = (kind, i) => ({
    kind, number: number[i], at: at[i], until: at[i] + (table.took[i] ?? run.end - at[i]), hasEnd: table.took[i] !== null,
    members: table.members[i], client: table.client[i], severity: SEVERITIES[table.severity[i]],
    text: table.text[i], result: table.result[i], revision: revision[i], watch: table.watch[i],
    tags: table.tags[i], shown: table.shown[i].map(decodeShown), extra: table.extra[i], lane: -1, isCited: false, isWrong: false, isMatch: true,
  });
  return new Map(table.kinds.map(([kind, length]) => [kind, Array.from({ length }, () => decodeRow(kind, nextRow++))]));
}

/**
 * One lane per member and client, and another for its watches. The harness's requests share one lane per member.
 * @param {Row[]} rows
 */
function groupLanes(rows) {
  /** @type {Map<string, Lane>} */
  const lanes = new Map();
  for (const row of rows) {
    if (row.client === null && row.kind !== "harness") continue;
    const name = `${row.members} ${row.client} ${row.watch === null}`;
    const lane = lanes.get(name);
    if (lane) lane.rows.push(row);
    else lanes.set(name, { client: row.client, member: row.members, rows: [row] });
  }
  return [...lanes.values()].sort((a, b) => (a.client ?? 2 ** 32) - (b.client ?? 2 ** 32));
}

/**
 * Binary search: the index of the first item for which `isBefore` is false.
 * @template T
 * @param {T[]} items
 * @param {(item: T) => boolean} isBefore
 */
export function partitionPoint(items, isBefore) {
  let first = 0, end = items.length;
  while (first < end) {
    const middle = (first + end) >> 1;
    if (isBefore(items[middle])) first = middle + 1;
    else end = middle;
  }
  return first;
}

/** @type {(times: number[], limit: number) => number} */
export const above = (times, limit) => partitionPoint(times, (time) => time <= limit);

/** @param {[string, number]} id */
export function findRow([kind, number]) {
  const rows = run.byKind.get(kind) ?? [], row = rows[partitionPoint(rows, (row) => row.number < number)];
  return row?.number === number ? row : null;
}

/** @param {RowId[]} ids */
export const findRows = (ids) => ids.flatMap((id) => findRow(id) ?? []);

export const allFindings = () => run.byKind.get("finding") ?? [];

/** Violations precede inconclusive results. */
export const sortedFindings = () => allFindings().toSorted((a, b) => Number(b.severity === "error") - Number(a.severity === "error") || a.at - b.at);

/** @param {Row} row */
export const isWatchRequest = (row) => row.watch !== null && row.kind !== "watch";

/** @param {Row | null} finding */
export const wrongRowsOf = (finding) => findRows(finding?.extra?.wrong ?? []);

/**
 * The further responses that break a finding's rule.
 * @param {Row} finding
 */
export const repeatsOf = (finding) => findRows(finding.extra?.repeats ?? []);

/**
 * The keys that a row names or returns, each once.
 * @param {Row} row
 */
export const keysOf = ({ tags, shown }) => [...new Set([...tags.flatMap(({ key }) => key ?? []), ...shown.map(({ version }) => version.key)])];

/**
 * Whether a row has the colour that means "wrong". A sound member can log errors too.
 * @param {Row} row
 */
export const showsFailure = ({ isWrong, severity, kind }) => isWrong || (severity === "error" && kind !== "log");

/**
 * Whether a member was faulty at any time of a period.
 * @type {(name: string, from: number, until?: number) => boolean}
 */
export const isFaulty = (name, from, until = from) => run.faulty.some((period) => period.member === name && period.from <= until && from <= period.until);

/** The maximum number of requests that are drawn for one finding. */
const EVIDENCE_MAX = 5;

/**
 * The requests and watch messages to draw for a finding, sorted by time. A cited message stands for its watch.
 * @param {Row | null} finding
 */
export function evidenceOf(finding) {
  const cited = findRows(finding?.extra?.cites ?? []), wrong = wrongRowsOf(finding);
  const rows = cited.filter((row) => !isWatchRequest(row) || !cited.some(({ kind, watch }) => kind === "watch" && watch === row.watch));
  const first = [...new Set(rows)].sort((a, b) => Number(wrong.includes(b)) - Number(wrong.includes(a))).slice(0, EVIDENCE_MAX);
  return first.sort((a, b) => a.at - b.at);
}

/**
 * The revision in a member's last response before `time`, or undefined if it had not responded yet.
 * @param {number} member
 * @param {number} time
 */
export function revisionAt(member, time) {
  if (run.away.some(({ members, from, until, why }) => why === "down" && members.includes(member) && from <= time && time < until)) return undefined;
  const curve = run.curves.findLast((curve) => curve.member === member && curve.at[0] <= time);
  return curve?.revision[above(curve.at, time) - 1];
}
