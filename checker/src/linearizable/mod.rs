//! The linearizability check of the etcd key-value API.
//!
//! A linearizable response carries the store's revision, and every effective write adds exactly 1. So the revisions
//! already order nearly all operations: a write produces its revision, and a read falls between two writes. The check
//! then has three tasks:
//!
//! 1. Find two writes with the same revision, and real-time inversions: an operation that saw a lower revision than
//!    another operation that had returned before it was invoked.
//! 2. Fill the *gaps*, the revisions that no acknowledged write produced, with *indeterminate* writes (those whose
//!    result is unknown) and lease expiries. Each is used at most once, and a search chooses if several fit.
//! 3. Replay all writes on the sequential [store](crate::model) and compare every response: values, revisions,
//!    versions, leases, counts, branches and previous key-values.
//!
//! A single replay in revision order, which guesses how the gaps were filled, decides most histories. If it fails, the
//! search decides. If there are too many gaps to try all combinations, a local search tells it what to try first.
//! A history of only puts and gets can be ordered in [little memory](Dense).
//!
//! Revisions are trusted only for ordering; wrong ones appear as contradictions. Serializable reads are compared with
//! the state at their revision, and may be arbitrarily stale. Compactions, and errors about compacted or future
//! revisions, have no exact position and are placed around the other operations. A history holds only if a replay of
//! the whole order has confirmed every response ([`verify`] repeats this), and is violated only if every alternative
//! has been excluded.
//!
//! A later segment of a long run starts from the [`StartState`](crate::history::StartState) among its observations.
//!
//! A wrong response is reported, and the rest of the history is still checked. After a write with a wrong effect, only
//! contradictions between two responses are reported, and the rest of the check is inconclusive, so that a known bug
//! cannot make it pass. An omitted lease in a keys-only range, or a limit applied before the sort, hides nothing else
//! in that response.
//!
//! A malformed response has the wrong kind, no revision, or not one result for each executed operation. It is a
//! violation of the kind `shape`, or inconclusive if the store or an imported history omits fields.

mod blame;
mod budget;
mod calls;
mod candidates;
mod carry;
mod content;
mod contradictions;
mod dense;
mod disagreements;
mod dropped;
mod explain;
mod facts;
mod footprint;
mod gaps;
mod guess;
mod implied;
mod layout;
mod leases;
mod left_out;
mod members;
mod misreported;
mod operation;
mod places;
mod position;
mod revisions;
mod round;
mod rounds;
mod search;
mod start;

mod tolerance;
mod unnamed;
mod verify;
mod wrong_writes;

pub use crate::run::LeftOut;
pub(crate) use carry::{end_of_segment, payload};
pub use dense::{Dense, Ordered};
pub(crate) use dropped::{WHY as DROPPED_WRITE, add as add_dropped_write, has_stray_event};
pub use explain::kind::of_range as range_options;
pub use operation::OperationId;
pub use position::{Observed, Position};
pub(crate) use rounds::has_order_with;
pub(crate) use tolerance::Protection;
pub use verify::verify;

use std::sync::atomic::AtomicBool;

use crate::history::words::count;
use crate::history::{ObservationRecord, Record};
use crate::run::{ExcludedPart, InitialData, Paired, StoreDifferences, misreported_writes};
use crate::verdict::{CheckReport, FINDINGS_MAX, Finding, Gap, Guarantee, Verdict, sort_by_harm};
use calls::NEVER;

pub const ENGINE: &str = "revision-order 2";

/// Limits and settings of the check. The verdict depends only on these and on the history.
#[derive(Clone, Copy, Debug)]
pub struct Options<'a> {
    /// The maximum number of replay steps, including those repeated after a wrong guess. Applying a write, comparing a
    /// response and trying a candidate each cost one step; fingerprinting the state costs one step per few keys.
    pub steps_max: u64,
    /// The maximum memory that the search may use in addition to the history, in bytes.
    pub bytes_max: usize,
    /// Whether the store may compact by itself (`--auto-compaction-retention`). If so, "compacted" errors are not
    /// checked.
    pub foreign_compactions: bool,
    /// Whether key-values in responses may lack versions and revisions, which are then 0.
    pub partial: bool,
    /// The store's declared differences from etcd.
    pub differences: StoreDifferences,
    /// Whether to try one replay in revision order before starting the exhaustive search.
    pub fast_path: bool,
    /// Set by the caller to stop the search early; the outcome is then inconclusive.
    pub stop: Option<&'a AtomicBool>,
}

impl Default for Options<'_> {
    fn default() -> Self {
        Self {
            steps_max: 50_000_000,
            bytes_max: 1 << 30,
            foreign_compactions: false,
            partial: false,
            differences: StoreDifferences::default(),
            fast_path: true,
            stop: None,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum OrderStep {
    Operation(OperationId),
    /// A lease expires, and its keys are deleted.
    Expiry {
        lease: i64,
    },
}

#[derive(Clone, Debug, PartialEq)]
pub enum Outcome {
    Holds {
        /// A linearization of the history. It omits revisions that the store skipped and expiries of individual keys,
        /// neither of which etcd has. If the history has none of these, [`verify`] confirms the order.
        order: Vec<OrderStep>,
    },
    Violated {
        /// The violations, most informative first; never empty.
        witness: Vec<Finding>,
        /// The result for the history without the offending responses.
        rest: Rest,
    },
    /// The budget was exhausted, or the records are insufficient.
    Inconclusive {
        /// The revision that the search had reached.
        reached: i64,
        why: String,
    },
}

/// The result of checking a history without the responses that fit no order.
#[derive(Clone, Debug, PartialEq)]
pub struct Rest {
    pub left_out: LeftOut,
    /// A linearization of the remaining history, or the reason that none was found.
    pub order: Result<Vec<OrderStep>, String>,
}

impl Rest {
    fn verdict(&self) -> Verdict {
        match (&self.order, self.left_out.from()) {
            (Ok(_), None) => Verdict::Holds,
            _ => Verdict::Inconclusive,
        }
    }

    fn summary(&self) -> String {
        let (answers, from) = (self.left_out.answers(), self.left_out.from());
        let without = match answers {
            0 => String::new(),
            1 => " if 1 response is ignored".to_owned(),
            answers => format!(" if {answers} responses are ignored"),
        };
        match (&self.order, from) {
            (Ok(_), None) => format!("the history fits one order{without}"),
            (Ok(_), Some(from)) => {
                format!(
                    "the history before revision {from} fits one order{without}; the rest was not checked"
                )
            }
            (Err(why), _) => format!("the rest is inconclusive: {why}"),
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Progress {
    operations: u64,
    revisions: u64,
    gaps: u64,
    steps: u64,
    /// Reads of revisions before the start state whose keys are unknown.
    unknown_past_reads: usize,
    /// The revision of a contradiction that a write dropped from an earlier segment can explain.
    dropped_write_at: Option<i64>,
    /// Whether the search reached a limit before it had met any contradiction.
    is_cut_short: bool,
}

/// Checks a history, or a prefix of one. An invocation without a return may still take effect.
///
/// From `observations`, only the harness's own writes and linearizable reads are used, and are treated like a client's.
pub fn check(history: &[Record], observations: &[ObservationRecord], options: &Options) -> Outcome {
    judge(history, observations, options, &mut Progress::default())
}

fn judge(
    history: &[Record],
    observations: &[ObservationRecord],
    options: &Options,
    progress: &mut Progress,
) -> Outcome {
    let misreported = if options.differences.allows_skips() {
        let initial = InitialData::of(options.differences, observations).revision;
        misreported_writes(&Paired::of(history, observations).ops, history, initial)
    } else {
        Vec::new()
    };
    let Some(first) = misreported.first() else {
        return judge_in_rounds(history, observations, options, progress);
    };
    let corrected = misreported::corrected(history, &misreported);
    let rest_with = |order| Rest {
        left_out: LeftOut::default(),
        order,
    };
    let (mut witness, mut rest) = match judge_in_rounds(&corrected, observations, options, progress)
    {
        Outcome::Holds { order } => (Vec::new(), rest_with(Ok(order))),
        Outcome::Inconclusive { why, .. } => (Vec::new(), rest_with(Err(why))),
        Outcome::Violated { witness, rest } => (witness, rest),
    };
    witness.insert(0, misreported::finding(first, &misreported[1..]));
    sort_by_harm(&mut witness, false);
    for write in &misreported {
        rest.left_out
            .answer(write.op.id, ExcludedPart::ReturnedData);
    }
    Outcome::Violated { witness, rest }
}

fn judge_in_rounds(
    history: &[Record],
    observations: &[ObservationRecord],
    options: &Options,
    progress: &mut Progress,
) -> Outcome {
    let outcome = rounds::judge(history, observations, options, progress);
    if !matches!(outcome, Outcome::Holds { .. })
        && let Some((history, observations)) = unnamed::named(history, observations)
    {
        *progress = Progress::default();
        return rounds::judge(&history, &observations, options, progress);
    }
    outcome
}

/// Checks a history and returns a report on [`Guarantee::Linearizable`]. If the guarantee is violated, also returns the
/// result for the rest of the history.
pub fn report(
    history: &[Record],
    observations: &[ObservationRecord],
    options: &Options,
) -> (CheckReport, Option<Rest>) {
    let (report, details) = report_with_details(history, observations, options);
    (report, details.rest)
}

#[derive(Default)]
pub(crate) struct Details {
    pub(crate) rest: Option<Rest>,
    /// The linearization; empty unless the guarantee holds.
    pub(crate) order: Vec<OrderStep>,
    /// Whether the search met a contradiction that a write dropped from an earlier segment can explain.
    pub(crate) needs_dropped_write: bool,
}

pub(crate) fn report_with_details(
    history: &[Record],
    observations: &[ObservationRecord],
    options: &Options,
) -> (CheckReport, Details) {
    let mut progress = Progress::default();
    let outcome = judge(history, observations, options, &mut progress);
    let Progress {
        operations,
        revisions,
        gaps,
        steps,
        unknown_past_reads,
        dropped_write_at,
        is_cut_short,
    } = progress;
    let (mut left, mut linearization) = (None, Vec::new());
    let (verdict, summary, findings) = match outcome {
        Outcome::Holds { order } => {
            linearization = order;
            let origin = if options.differences.allows_skips() {
                "without an acknowledged write"
            } else {
                "made by unacknowledged requests"
            };
            let summary = format!(
                "one order explains {} over {}; {} {origin}",
                count(operations as usize, "operation"),
                count(revisions as usize, "revision"),
                count(gaps as usize, "revision")
            );
            (Verdict::Holds, summary, Vec::new())
        }
        Outcome::Violated { witness, rest } => {
            let summary = format!("{}; {}", witness[0].title, rest.summary());
            left = Some(rest);
            (Verdict::Violated, summary, witness)
        }
        Outcome::Inconclusive { reached, why } => {
            let mut explanation = vec![
                "Neither an order of all operations nor a contradiction was found.".to_owned(),
            ];
            if is_cut_short {
                explanation.push(format!(
                    "No operations contradict each other directly, and one order of the writes explains every \
                     response about a revision before {reached}. The history has {}, {gaps} of them without an \
                     acknowledged write.",
                    count(revisions as usize, "revision")
                ));
            }
            let finding = Finding {
                title: format!("no verdict from revision {reached} on: {why}"),
                explanation,
                revisions: vec![reached],
                ..Finding::default()
            };
            (Verdict::Inconclusive, finding.title.clone(), vec![finding])
        }
    };
    let mut report = CheckReport {
        guarantee: Guarantee::Linearizable,
        verdict,
        engine: ENGINE.to_owned(),
        summary,
        rest: left.as_ref().map(Rest::verdict),
        findings,
        findings_omitted: 0,
        coverage: Default::default(),
        figures: vec![
            ("operations".to_owned(), operations),
            ("revisions".to_owned(), revisions),
            ("gaps".to_owned(), gaps),
            ("steps".to_owned(), steps),
        ],
    };
    report.truncate(FINDINGS_MAX);
    let why = "it is at a revision of an earlier segment";
    report
        .coverage
        .add_gap(Gap::OtherSegment, unknown_past_reads, "range result", why);
    let details = Details {
        rest: left,
        order: linearization,
        needs_dropped_write: dropped_write_at.is_some(),
    };
    (report, details)
}
