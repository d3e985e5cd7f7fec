//! The linearizability check of the etcd key-value API.
//!
//! A linearizable answer carries the store's revision, and every effective write adds exactly 1.
//! So nearly every operation already has its place in the order: a write makes its revision, a
//! read stands between two. What is left to do is
//!
//! 1. to find two writes at one revision, and real-time inversions: an operation that saw less
//!    than another that had returned before it was invoked;
//! 2. to fill the *gaps*, revisions that no acknowledged write made: by writes with unknown
//!    result and by expiries of leases, each used at most once, by search where several fit;
//! 3. to replay all writes on the sequential [store](crate::model) and to compare every answer:
//!    values, revisions, versions, leases, counts, branches, previous key-values.
//!
//! Most histories are settled by one replay in the order of revisions, which guesses what filled the gaps. Where it
//! objects, the search decides. Puts and gets alone can be ordered in [little memory](Dense).
//!
//! Revisions are trusted for the order only; wrong ones show up as contradictions. Serializable
//! reads are compared with the state at their revision; nothing is asked of their recency.
//! Compactions, and errors that speak of compacted or future revisions, have no exact place and
//! are laid out around the rest. The check says that a history holds when a replay of the whole order has
//! confirmed every answer ([`verify`] repeats it), and that one is violated only when every alternative has been
//! excluded.

mod calls;
mod candidates;
mod content;
mod dense;
mod explain;
mod facts;
mod footprint;
mod gaps;
mod layout;
mod leases;
mod left_out;
mod members;
mod operation;
mod places;
mod revisions;
mod rounds;
mod search;
mod statics;
mod unnamed;
mod verify;

pub use dense::{Dense, Ordered};
pub use left_out::LeftOut;
pub use operation::OperationId;
pub use verify::verify;

use std::sync::atomic::AtomicBool;

use crate::history::{ObservationRecord, Record};
use crate::verdict::{CheckReport, FINDINGS_MAX, Finding, Guarantee, Verdict};
use calls::NEVER;

/// How the verdict is reached, as in reports.
pub const ENGINE: &str = "revision-order 2";

/// Bounds of the check. The verdict depends on nothing else but the history.
#[derive(Clone, Copy, Debug)]
pub struct Options<'a> {
    /// Steps of the replay, those repeated after a wrong guess included: one for each write
    /// applied, answer compared or candidate tried, and one for some keys each time that states
    /// are distinguished.
    pub steps_max: u64,
    /// Bytes that the search may hold besides the history.
    pub bytes_max: usize,
    /// Whether the store may compact by itself (`--auto-compaction-retention`): then errors that
    /// speak of compaction are not judged.
    pub foreign_compactions: bool,
    /// Whether key-values in answers may lack versions and revisions, which are 0 then.
    pub partial: bool,
    /// Whether to try for an order by one replay before the search.
    pub fast_path: bool,
    /// Set by the caller to end the search early; the outcome is then inconclusive.
    pub stop: Option<&'a AtomicBool>,
}

impl Default for Options<'_> {
    fn default() -> Self {
        Self {
            steps_max: 50_000_000,
            bytes_max: 1 << 30,
            foreign_compactions: false,
            partial: false,
            fast_path: true,
            stop: None,
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum OrderStep {
    Operation(OperationId),
    /// A lease expires, and its keys go.
    Expiry {
        lease: i64,
    },
}

/// What the check comes to.
#[derive(Clone, Debug, PartialEq)]
pub enum Outcome {
    Holds {
        /// An order that proves it: [`verify`] confirms it.
        order: Vec<OrderStep>,
    },
    Violated {
        /// The proofs, the most informative first; never empty.
        witness: Vec<Finding>,
        /// What is known of the history without the answers that the proofs are about.
        rest: Rest,
    },
    /// The budget ran out, or the records do not suffice.
    Inconclusive {
        /// The revision that the search had reached.
        reached: i64,
        /// Why, in words.
        why: String,
    },
}

/// A history without the answers that fit no order.
#[derive(Clone, Debug, PartialEq)]
pub struct Rest {
    /// What it is without.
    pub left_out: LeftOut,
    /// An order of it, or why none was found.
    pub order: Result<Vec<OrderStep>, String>,
}

impl Rest {
    fn verdict(&self) -> Verdict {
        match (&self.order, self.left_out.from()) {
            (Ok(_), None) => Verdict::Holds,
            _ => Verdict::Inconclusive,
        }
    }

    fn words(&self) -> String {
        let (answers, from) = (self.left_out.answers(), self.left_out.from());
        let without = match answers {
            0 => String::new(),
            1 => " without 1 answer".to_owned(),
            answers => format!(" without {answers} answers"),
        };
        match (&self.order, from) {
            (Ok(_), None) => format!("all else fits one order{without}"),
            (Ok(_), Some(from)) => {
                format!(
                    "what came before revision {from} fits one order{without}, the rest is not judged"
                )
            }
            (Err(why), _) => format!("the rest is undecided: {why}"),
        }
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Progress {
    operations: u64,
    revisions: u64,
    gaps: u64,
    steps: u64,
}

/// Checks a history, or the prefix of one: an invocation without return may still take effect.
///
/// Of `observations` only the harness's own writes and linearizable reads count: they take
/// revisions like any client's.
pub fn check(history: &[Record], observations: &[ObservationRecord], options: &Options) -> Outcome {
    judge(history, observations, options, &mut Progress::default())
}

fn judge(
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

/// Checks a history and gives the result as a report on [`Guarantee::Linearizable`]; where it is
/// violated, with what is known of the rest.
pub fn report(
    history: &[Record],
    observations: &[ObservationRecord],
    options: &Options,
) -> (CheckReport, Option<Rest>) {
    let mut progress = Progress::default();
    let outcome = judge(history, observations, options, &mut progress);
    let Progress {
        operations,
        revisions,
        gaps,
        steps,
    } = progress;
    let mut left = None;
    let (verdict, summary, mut findings) = match outcome {
        Outcome::Holds { .. } => {
            let summary = format!(
                "{operations} operations over {revisions} revisions fit one order; {gaps} revisions \
                 were made by requests without an acknowledged result"
            );
            (Verdict::Holds, summary, Vec::new())
        }
        Outcome::Violated { witness, rest } => {
            let summary = format!("{}; {}", witness[0].title, rest.words());
            left = Some(rest);
            (Verdict::Violated, summary, witness)
        }
        Outcome::Inconclusive { reached, why } => {
            let finding = Finding {
                title: format!("undecided from revision {reached} on: {why}"),
                explanation: vec![
                    "Neither an order of all operations nor a contradiction was found.".to_owned(),
                ],
                revisions: vec![reached],
                ..Finding::default()
            };
            (Verdict::Inconclusive, finding.title.clone(), vec![finding])
        }
    };
    let findings_omitted = findings.len().saturating_sub(FINDINGS_MAX);
    findings.truncate(FINDINGS_MAX);
    let report = CheckReport {
        guarantee: Guarantee::Linearizable,
        verdict,
        engine: ENGINE.to_owned(),
        summary,
        rest: left.as_ref().map(Rest::verdict),
        findings,
        findings_omitted: findings_omitted as u64,
        coverage: Default::default(),
        figures: vec![
            ("operations".to_owned(), operations),
            ("revisions".to_owned(), revisions),
            ("gaps".to_owned(), gaps),
            ("steps".to_owned(), steps),
        ],
    };
    (report, left)
}
