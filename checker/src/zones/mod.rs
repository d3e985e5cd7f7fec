//! A linearizability check for registers whose written values are unique. It does not use revisions, so it can
//! cross-check the [revision order](crate::linearizable).
//!
//! If each value is written once, a read identifies the write that it saw, and Gibbons and Korach's zones decide the
//! history in O(n log n) steps. The algorithm is that of [`linearizability::models::Register`].
//!
//! A write without a response is dropped if its value is never read: it need not have taken effect. A read without a
//! response is dropped too. Registers are independent, so each key is checked separately (Herlihy and Wing 1990, locality).

mod cross_check;
mod projection;
mod registers;

pub use cross_check::{CrossCheck, ENGINE, cross_check};
pub use projection::{Counts, Projection, Value, project};
pub use registers::check;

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
