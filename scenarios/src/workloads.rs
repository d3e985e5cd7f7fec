//! Generates the `states-*` scenarios, whose crash states are restarted. Hunts and comparisons use them, since they are short.
//! Suites have [`recovery`](crate::recovery) instead.
//!
//! An *event* is something at which etcd changes how it keeps its data. A *span* has a duration, such as a
//! member's absence; a *point* has none. Both are rows of `compose/faults.toml`. A workload opens its span twice: all points add something during the
//! first opening, and remove it during the second. It then defragments and compacts, and opens two other spans briefly.
//! The workloads for busy and for sparse traffic choose different ones, so that every span follows every other. WAL
//! rollover, purge and snapshots need no step: the sizes are so small that they happen all the time.
//!
//! Steps wait for a number of writes, so a slow machine makes a run longer or inconclusive, but does not thin it out. The
//! remaining delays let the backend's commit timer fire at times when clients may be unable to write.

use std::fmt::Write as _;
use std::sync::LazyLock;

use crate::Scenario;
use crate::compose::{Generator, InlineEpisode, inline_episodes};
use crate::plan::Plan;

/// The shortest workloads, which have one event each.
pub(crate) const SMOKE: [&str; 2] = ["states-defrag", "states-join"];

const PREFIX: &str = "states-";

/// Whether a scenario of the library is one of these workloads.
pub fn is_workload(scenario: &Scenario) -> bool {
    scenario.name.starts_with(PREFIX)
}

/// Whether a plan is that of a workload, and this flag only makes its events more frequent.
pub fn is_tuning_flag(plan: &Plan, flag: &str) -> bool {
    let quoted = format!("\"{flag}\"");
    let own_file = format!("generated/{}.toml", plan.scenario);
    flag != NO_COMMIT_TIMER
        && files()
            .chain(crate::overlaps::files())
            .chain(crate::storms::files())
            .any(|(file, text)| file == own_file && text.contains(&quoted))
}

/// Steps are inline tables without their braces. `"$puts"` stands for enough entries to need a snapshot, and `WRITTEN` for
/// the event that clients have made [`Traffic::writes`] more writes.
type Steps = &'static [&'static str];

/// The point that only a cluster without another learner can remove, and the span that has one.
const LEARNER_POINT: &str = "learner";
const LEARNER_SPAN: &str = "promotion";

fn spans() -> Vec<&'static InlineEpisode> {
    inline_episodes(Generator::Span).collect()
}

/// A compaction at a delete that is the latest revision.
const QUIET_COMPACTION: Steps = &[
    r#"do = "clients_pause", when = WRITTEN"#,
    r#"do = "lease_churn", count = 2, prefix = "gone/""#,
    r#"do = "compact", physical = true"#,
    r#"do = "clients_resume", after = "150 ms""#,
];

const DEFRAGMENTATION: Steps = &[
    r#"do = "defragment", when = WRITTEN, target = "all""#,
    SETTLE,
];

/// Makes every member commit its backend, which Maintenance.Snapshot does first.
const COMMIT: &str = r#"do = "snapshot", target = "all""#;

/// With [`UNCOMMITTED`], every member has uncommitted puts when it defragments. What the defragmentation commits then
/// stays on disk during further writes, until the last step.
const DEFRAGMENTATION_BETWEEN_COMMITS: Steps = &[
    SETTLE,
    COMMIT,
    // Some releases commit at once after a revocation.
    r#"do = "clients_pause""#,
    r#"do = "puts", count = 5, prefix = "k/""#,
    r#"do = "wait_caught_up", target = "all", timeout = "20 s""#,
    r#"do = "defragment", target = "all""#,
    r#"do = "puts", count = 10, prefix = "k/""#,
    r#"do = "clients_resume""#,
    SETTLE,
    COMMIT,
];

/// Lets the backend commit while an entry is being applied.
const SLOW_APPLY: Steps = &[
    r#"do = "arm", target = "follower", fault = "slow apply", symbol = "(*applierV3backend).Put", point = "applyBeforeData", hit = "2..4", times = 4, act = "hold", for = "80 ms""#,
    r#"do = "disarm", when = { hit = "slow apply" }, after = "300 ms", fault = "slow apply""#,
];

/// Waits until every member has applied further writes.
const SETTLE: &str = r#"do = "wait_caught_up", when = WRITTEN, target = "all", timeout = "20 s""#;

/// Replaces [`SETTLE`] while an alarm rejects writes.
const SETTLE_DURING_ALARM: &str =
    r#"do = "wait_caught_up", after = "250 ms", target = "all", timeout = "20 s""#;

struct Traffic {
    name: &'static str,
    /// Requests per second of each member's client.
    rate: u32,
    /// The number of writes that a step waits for.
    writes: u32,
    request_timeout: &'static str,
    value_bytes: [u32; 2],
    snapshot_count: u32,
    flags: &'static [&'static str],
    /// The spans that follow the workload's own, as distances in [`spans`].
    later: [usize; 2],
}

const BUSY: Traffic = Traffic {
    name: "busy",
    rate: 30,
    writes: 10,
    value_bytes: [700, 1500],
    request_timeout: "1 s",
    // Since 3.6, etcd also takes a snapshot in memory every 100 entries.
    snapshot_count: 110,
    flags: &[
        "--backend-batch-interval=50ms",
        "--compaction-batch-limit=25",
    ],
    later: [1, 2],
};

const SPARSE: Traffic = Traffic {
    name: "sparse",
    rate: 8,
    writes: 3,
    value_bytes: [700, 1500],
    request_timeout: "1 s",
    snapshot_count: 25,
    flags: &["--backend-batch-limit=1", "--compaction-batch-limit=1"],
    later: [3, 4],
};

const NO_COMMIT_TIMER: &str = "--backend-batch-interval=1h";

/// Busy traffic during which neither the timer nor a Raft snapshot commits the backend.
const UNCOMMITTED: Traffic = Traffic {
    // No member is ever away, and a write that times out leaves the store's keys undetermined.
    request_timeout: "20 s",
    // The WAL does not roll over, so the bugs of that event do not hide the defragmentation's.
    value_bytes: [32, 64],
    snapshot_count: 100_000,
    flags: &[NO_COMMIT_TIMER],
    ..BUSY
};

/// The entries that a leader keeps for followers after a snapshot.
pub const CATCH_UP_ENTRIES: u32 = 30;

struct Workload {
    name: String,
    title: String,
    traffic: &'static Traffic,
    members: u32,
    has_auth: bool,
    states: u32,
    steps: Vec<&'static str>,
}

impl Workload {
    fn of_span(
        span: &'static InlineEpisode,
        later: &[&'static InlineEpisode],
        traffic: &'static Traffic,
    ) -> Self {
        let is_alone = span.generator == Generator::LoneSpan;
        let points = || {
            inline_episodes(Generator::Point)
                .filter(|point| point.name != LEARNER_POINT || span.name != LEARNER_SPAN)
        };
        let mut steps = QUIET_COMPACTION.to_vec();
        steps.extend(
            span.open
                .iter()
                .chain(points().flat_map(|point| point.open))
                .chain(span.close),
        );
        // The second opening needs puts, and so may begin only after the alarm.
        let alarm = points().rev().take(1).flat_map(|point| point.close);
        let others = points().rev().skip(1);
        let (before, after) = span.open.split_at(
            span.open
                .iter()
                .take_while(|step| !step.contains("puts"))
                .count(),
        );
        steps.extend(
            [SETTLE_DURING_ALARM]
                .iter()
                .chain(before)
                .chain(alarm)
                .chain(after),
        );
        steps.extend(
            others
                .flat_map(|point| point.close)
                .chain(span.close)
                .chain(DEFRAGMENTATION),
        );
        if traffic.name == BUSY.name {
            steps.extend(SLOW_APPLY);
        }
        steps.push(r#"do = "compact", behind = 1"#);
        for span in later {
            steps.extend(span.open.iter().chain(span.close).chain([&SETTLE]));
        }
        Self {
            name: format!("{PREFIX}{}-{}", span.name, traffic.name),
            title: format!(
                "Crash states of changes while {}, under {} traffic",
                span.about, traffic.name
            ),
            traffic,
            members: if is_alone { 1 } else { 3 },
            has_auth: true,
            states: 300,
            steps,
        }
    }

    fn of_event(name: &str, event: &str, has_auth: bool, steps: &[Steps]) -> Self {
        let title = format!("Crash states of {event}");
        Self {
            name: name.into(),
            title,
            traffic: &BUSY,
            members: 3,
            has_auth,
            states: 40,
            steps: steps.concat(),
        }
    }

    fn to_toml(&self) -> String {
        let Self {
            name,
            title,
            members,
            states,
            ..
        } = self;
        let Traffic {
            rate,
            writes,
            value_bytes,
            request_timeout,
            snapshot_count,
            flags,
            ..
        } = self.traffic;
        let flags = flags.join(r#"", ""#);
        let written = format!(r#"{{ writes = {writes}, within = "30 s" }}"#);
        let mut text = format!("name = \"{name}\"\ntitle = \"{title}\"\n");
        text += "about = \"Every member's file operations are recorded. Members are then restarted from the states that a crash \
                 could have left, and must serve what the cluster had. Their votes and acknowledgements must have been durable. See docs/crash-states.md.\"\n\nstep = [\n";
        for step in &self.steps {
            let _ = writeln!(
                text,
                "  {{ {} }},",
                step.replace(
                    "\"$puts\"",
                    &(snapshot_count + CATCH_UP_ENTRIES).to_string()
                )
                .replace("WRITTEN", &written)
            );
        }
        let (profile, auth) = if self.has_auth {
            ("auth", "[auth.users]\nalice = [\"k/\"]\n\n")
        } else {
            ("writes", "")
        };
        let _ = write!(
            text,
            r#"]

[cluster]
members = {members}
heartbeat = "50 ms"
election = "500 ms"
peer_proxies = {}
snapshot_count = {snapshot_count}
flags = ["{flags}", "--max-wals=1", "--max-snapshots=3", "--snapshot-catchup-entries={CATCH_UP_ENTRIES}", "--strict-reconfig-check=false", "--pre-vote=true"]
env = ["GOMAXPROCS=8", "GOGC=off", "ETCD_VERIFY="]
crash_states = {states}
brief_holds = true
shrink = true

{auth}[traffic]
profile = "{profile}"
time = "500 ms"
request_timeout = "{request_timeout}"
clients = 1
rate = {rate}
keys = 6
value_bytes = {value_bytes:?}

[traffic.weights]
put = 40
delete = 12
put_lease = 12
lease_grant = 10
lease_revoke = 6
watch = 0
compact = 0
"#,
            self.steps.iter().any(|step| step.contains("\"cut\""))
        );
        text
    }
}

fn workloads() -> Vec<Workload> {
    let spans = spans();
    let join = spans
        .iter()
        .find(|span| span.name == "join")
        .expect("faults.toml has this span");
    let mut all = vec![
        Workload {
            traffic: &UNCOMMITTED,
            ..Workload::of_event(
                SMOKE[0],
                "a defragmentation",
                false,
                &[DEFRAGMENTATION_BETWEEN_COMMITS],
            )
        },
        Workload::of_event(
            SMOKE[1],
            "a member that joins with auth on",
            true,
            &[
                &[r#"do = "puts", count = "$puts", prefix = "k/""#],
                join.open,
                &join.close[..1],
                &[SETTLE],
            ],
        ),
    ];
    for traffic in [&BUSY, &SPARSE] {
        for (index, span) in spans.iter().enumerate() {
            let later = traffic
                .later
                .map(|distance| spans[(index + distance) % spans.len()]);
            all.push(Workload::of_span(span, &later, traffic));
        }
        all.extend(
            inline_episodes(Generator::LoneSpan).map(|span| Workload::of_span(span, &[], traffic)),
        );
    }
    all
}

/// The name and text of each workload's file.
pub(crate) fn files() -> impl Iterator<Item = (&'static str, &'static str)> {
    static FILES: LazyLock<Vec<(String, String)>> = LazyLock::new(|| {
        let file = |workload: &Workload| {
            (
                format!("generated/{}.toml", workload.name),
                workload.to_toml(),
            )
        };
        workloads().iter().map(file).collect()
    });
    FILES
        .iter()
        .map(|(file, text)| (file.as_str(), text.as_str()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_span_meets_every_other_event() {
        let all = workloads();
        let position = |workload: &Workload, steps: Steps| {
            workload
                .steps
                .windows(steps.len())
                .position(|it| it == steps)
        };
        for span in spans() {
            let own = Vec::from_iter(all.iter().filter(|workload| {
                workload
                    .name
                    .starts_with(&format!("{PREFIX}{}-", span.name))
            }));
            assert_eq!(own.len(), 2);
            let points = inline_episodes(Generator::Point)
                .filter(|point| point.name != LEARNER_POINT)
                .flat_map(|point| [point.open, point.close]);
            let others = spans()
                .into_iter()
                .filter(|other| other.name != span.name)
                .map(|other| other.open);
            for event in points.chain(others).chain([DEFRAGMENTATION]) {
                let follows = |workload: &&Workload| {
                    position(workload, &span.open[span.open.len() - 1..])
                        < position(workload, event)
                };
                assert!(
                    own.iter()
                        .any(|workload| position(workload, event).is_some()),
                    "{} {event:?}",
                    span.name
                );
                assert!(
                    own.iter().any(follows)
                        || Some(event)
                            == inline_episodes(Generator::Point)
                                .next()
                                .map(|point| point.close),
                    "{} {event:?}",
                    span.name
                );
            }
        }
    }
}
