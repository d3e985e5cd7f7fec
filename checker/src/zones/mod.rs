//! A linearizability check for registers whose written values are unique. It does not use revisions, so it can
//! cross-check the [revision order](crate::linearizable).
//!
//! P. B. Gibbons and E. Korach, *Testing Shared Memories*, SIAM J. Comput. 26(4), 1997, section on
//! known read mappings: if each value is written once, a read identifies the write that it saw. A *cluster* is a write
//! with its reads, and no other write may come between them. An operation precedes another if it returned before the
//! other was called; equal times impose no order. Let *r* be the earliest return in a cluster and *c* its latest call.
//! Some operation of cluster A precedes one of cluster B if and only if r(A) < c(B). Then a history of one register is
//! linearizable if and only if
//!
//! 1. no read returned before its write was called, and every value read was written; and
//! 2. no two clusters precede each other: not both r(A) < c(B) and r(B) < c(A).
//!
//! *Necessary:* clusters are contiguous in any order that explains the reads. *Sufficient:* a cycle
//! of clusters contains two that precede each other (take the one with the latest r: all others of
//! the cycle precede its successor, and so does the one after that). Without cycles the clusters
//! can be ordered, each laid out as the write, then its reads by their calls.
//!
//! Clusters with r < c have the *forward zone* (r, c), the others the *backward zone* \[c, r\]. In
//! those terms condition 2 says that forward zones do not overlap, and that no backward zone lies
//! inside a forward one: sorting, one sweep, and a binary search for each backward zone, O(n log n).
//!
//! The initial value is a write that returned before all other operations. A write without a response has no return
//! time. If its value is never read, it is dropped: it need not have taken effect, and no read depends on it. A read
//! without a response is dropped too. Registers are independent, so each key is checked separately (Herlihy and Wing
//! 1990, locality).

mod clusters;
mod cross_check;
mod projection;

pub use cross_check::{CrossCheck, ENGINE, cross_check};
pub use projection::{Counts, Projection, Value, project};

use std::hash::Hash;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Operation<K, V> {
    pub key: K,
    pub kind: Kind<V>,
    pub call: u64,
    /// The return time; `None` if the result is unknown.
    pub ret: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Kind<V> {
    Write(V),
    /// A read that returned this value; `None` is the initial value.
    Read(Option<V>),
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Contradiction {
    /// A read returned a value that was never written.
    NeverWritten,
    /// A read returned before the write of its value was called.
    BeforeItsWrite,
    /// A read returned the initial value after another value had been established.
    InitialAgain,
    /// Real-time order puts each of two values before the other, so one reappeared although it was written only once.
    CameBack,
}

/// A proof that one register's history is not linearizable.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Violation {
    pub contradiction: Contradiction,
    /// The operations that prove the violation by themselves, as indices into the checked slice, sorted by invocation
    /// time. There are two or three for a simple case such as a stale read, and at most six.
    pub operations: Vec<usize>,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Outcome {
    /// Every register that could be checked is linearizable.
    Holds,
    Violated {
        /// One proof per non-linearizable register, in the order in which the registers first appear.
        witnesses: Vec<Violation>,
    },
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Figures {
    pub keys: u64,
    pub operations: u64,
    /// Writes dropped because they got no response and their value was never read.
    pub writes_dropped: u64,
    /// Reads dropped because they got no response.
    pub reads_dropped: u64,
    /// The number of registers that were skipped because a value that was read had been written more than once.
    pub keys_skipped: u64,
    pub operations_skipped: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Checked {
    pub outcome: Outcome,
    pub figures: Figures,
}

/// Checks operations on any number of registers, in any order.
///
/// The check is exact for a register if every value read from it was written only once. Other registers are skipped
/// and counted.
pub fn check<K: Eq + Hash, V: Eq + Hash>(operations: &[Operation<K, V>]) -> Checked {
    let (witnesses, figures) = clusters::Clusters::of(operations).judge(operations);
    let outcome = if witnesses.is_empty() {
        Outcome::Holds
    } else {
        Outcome::Violated { witnesses }
    };
    Checked { outcome, figures }
}
