//! Finds anomalies in transactions on append-only lists.
//!
//! The method is from K. Kingsbury and P. Alvaro, *Elle: Inferring Isolation Anomalies from Experimental
//! Observations*, VLDB 2020. The anomalies are A. Adya's (*Weak Consistency*, PhD thesis, MIT 1999), plus lost updates
//! (Berenson et al., SIGMOD 1995) and cycles without adjacent anti-dependencies, which snapshot isolation forbids
//! (A. Cerone and A. Gotsman, JACM 2018).
//!
//! Each value is a list to which unique elements are appended, so one read reveals the order of all earlier writes. The
//! longest read of each key and the operations' times give these dependencies:
//!
//! * *ww*: an element was appended right after another;
//! * *wr*: a read ends in an element;
//! * *rw*, the anti-dependency: a read lacks the element that was appended next;
//! * *process*: a process received one transaction's response before it sent the next;
//! * *real time*: a transaction returned before another was invoked; equal times impose no order.
//!
//! Every serial order must respect each dependency, so a cycle proves that none exists. The last two kinds are not
//! stored pairwise: returns lead to a chain of barrier nodes, and each invocation follows the last barrier before it,
//! which is exact and takes linear space.
//!
//! **What is proved.** Each anomaly in [`Outcome::Violated`] proves by itself that the history is not strictly
//! serializable, and names the weaker models that it also rules out. [`Outcome::Holds`] is more than an absence of
//! anomalies: it contains a serial order that respects real time and in which every read was verified by replay. It
//! covers only the given operations. Aborted transactions, and transactions with an unknown result whose elements were
//! never read, are not in the order, since they need not have taken effect. Committed appends that were never read come
//! after all observed elements of their key, since lists only grow; their relative order is unknown and not needed. If
//! an element was appended to a key twice, a read does not identify the append. Such keys are skipped and counted, and
//! an otherwise valid history is then [`Outcome::Inconclusive`].
//!
//! Time and memory are linear in the number of operations and of elements read, apart from sorting and the search for
//! shorter cycles, which stops after [`Options::steps_max`] steps with the shortest cycle found.

mod anomaly;
mod components;
mod cycles;
mod explain;
mod graph;
mod index;
mod models;
mod projection;
mod reads;
mod replay;
mod second_opinion;
mod versions;

pub use anomaly::{Anomaly, CycleKind, Dependency, Names, Ordering, Step};
pub use models::Model;
pub use projection::{Projection, format, parse, project};
pub use second_opinion::{ENGINE, SecondOpinion, second_opinion};

use components::components;
use graph::{EdgeKinds, Graph};
use index::Index;
use reads::Reads;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Status {
    Committed,
    Aborted,
    /// The transaction may take effect at any time, or never. Its reads must hold the values that it would see if it
    /// took effect.
    Unknown,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Operation {
    Append {
        key: u32,
        /// The element, which must be unique for its key in the whole history.
        element: u64,
    },
    Read {
        key: u32,
        /// The whole list; empty before the first append.
        elements: Vec<u64>,
    },
}

/// Operations that take effect together or not at all.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Transaction {
    pub process: u32,
    pub call: u64,
    /// The return time; `None` if there was no response or the result is unknown. A time before `call` counts as
    /// `call`.
    pub ret: Option<u64>,
    pub status: Status,
    pub operations: Vec<Operation>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Options {
    /// The maximum number of edges examined when searching for cycles shorter than the first one found.
    pub steps_max: u64,
    /// The maximum number of anomalies listed; further ones are only counted.
    pub anomalies_max: usize,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            steps_max: 20_000_000,
            anomalies_max: 50,
        }
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    Holds {
        /// The indices of the transactions that took effect, in a serial order verified by replay.
        order: Vec<usize>,
    },
    Violated {
        /// The anomalies: first those visible in individual operations, then cycles, strongest first.
        anomalies: Vec<Anomaly>,
        /// The number of further anomalies that are not listed.
        omitted: u64,
    },
    /// No anomaly was found, but the history could not be checked completely.
    Inconclusive { reason: String },
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Figures {
    /// Transactions that took effect, including those with an unknown result whose elements were read.
    pub committed: u64,
    /// Transactions with an unknown result whose elements were never read.
    pub unseen: u64,
    pub aborted: u64,
    pub keys: u64,
    /// Keys skipped because an element was appended to them twice.
    pub keys_skipped: u64,
    /// Edges in the dependency graph, including those of the real-time barriers.
    pub edges: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Checked {
    pub outcome: Outcome,
    pub figures: Figures,
}

/// The anomalies found so far, and the number omitted beyond the limit.
struct AnomalyList {
    anomalies: Vec<Anomaly>,
    max: usize,
    omitted: u64,
}

impl AnomalyList {
    fn add(&mut self, anomaly: Anomaly) {
        if self.is_full() {
            self.omitted += 1;
        } else {
            self.anomalies.push(anomaly);
        }
    }

    fn is_full(&self) -> bool {
        self.anomalies.len() >= self.max
    }
}

/// Looks for anomalies in transactions, given in any order.
///
/// Takes linear time apart from sorting; see the [module](self) for the meaning of the outcome.
/// Histories of 2^30 operations or more are inconclusive.
pub fn check(transactions: &[Transaction], options: &Options) -> Checked {
    let operations: usize = transactions.iter().map(|t| t.operations.len() + 1).sum();
    if operations >= 1 << 30 {
        return Checked {
            outcome: Outcome::Inconclusive {
                reason: format!("{operations} operations exceed the check's limit of 2^30"),
            },
            figures: Figures::default(),
        };
    }
    let mut found = AnomalyList {
        anomalies: Vec::new(),
        max: options.anomalies_max.max(1),
        omitted: 0,
    };
    let index = Index::of(transactions);
    let reads = Reads::of(transactions, &index, &mut found);
    let versions = versions::of(&index, &reads, &mut found);
    let graph = Graph::of(transactions, &index, &reads, &versions);
    let whole = components(&graph, 0..graph.nodes() as u32, None, EdgeKinds::ALL);
    cycles::search(&graph, &whole, &index, options.steps_max, &mut found);
    let committed = reads.committed.iter().filter(|c| **c).count() as u64;
    let aborted = transactions
        .iter()
        .filter(|t| t.status == Status::Aborted)
        .count() as u64;
    let figures = Figures {
        committed,
        unseen: transactions.len() as u64 - committed - aborted,
        aborted,
        keys: index.keys.len() as u64,
        keys_skipped: index.ambiguous.iter().filter(|a| **a).count() as u64,
        edges: graph.edges() as u64,
    };
    let outcome = if !found.anomalies.is_empty() {
        Outcome::Violated {
            anomalies: found.anomalies,
            omitted: found.omitted,
        }
    } else if figures.keys_skipped > 0 {
        Outcome::Inconclusive {
            reason: format!(
                "an element was appended twice to each of {} keys of {}",
                figures.keys_skipped, figures.keys
            ),
        }
    } else {
        let order = whole.order(&reads.committed);
        match replay::replay(transactions, &order) {
            Ok(()) => Outcome::Holds { order },
            Err(at) => Outcome::Inconclusive {
                reason: format!(
                    "no anomaly was found, but transaction {at} does not fit the inferred order: this is a bug in the check"
                ),
            },
        }
    };
    Checked { outcome, figures }
}
