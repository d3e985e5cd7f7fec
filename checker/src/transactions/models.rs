//! Consistency models and the implications between them.
//!
//! Sources: Adya 1999 for the levels (PL-1, PL-2, PL-2.99, PL-3, PL-SI), K. Daudjee and K. Salem (VLDB 2006) for strong
//! sessions, and P. Bailis et al., *Highly Available Transactions*, VLDB 2014, for the hierarchy.

use std::fmt;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Model {
    /// Writes are totally ordered (PL-1).
    ReadUncommitted,
    /// Reads see only committed data, and only each transaction's final state (PL-2).
    ReadCommitted,
    /// A transaction sees its own effects, and either all or none of another transaction's.
    ReadAtomic,
    /// Each transaction reads from one snapshot, and no two transactions update the same version (PL-SI).
    SnapshotIsolation,
    /// Serializable for operations on individual items, but not for predicate reads (PL-2.99).
    RepeatableRead,
    /// The transactions are equivalent to some serial order (PL-3).
    Serializable,
    /// Snapshot isolation that respects each process's order.
    StrongSessionSnapshotIsolation,
    /// Serializability that respects each process's order.
    StrongSessionSerializable,
    /// Snapshot isolation that respects real-time order.
    StrongSnapshotIsolation,
    /// Serializability that respects real-time order.
    StrictSerializable,
}

impl Model {
    pub const ALL: [Self; 10] = [
        Self::ReadUncommitted,
        Self::ReadCommitted,
        Self::ReadAtomic,
        Self::SnapshotIsolation,
        Self::RepeatableRead,
        Self::Serializable,
        Self::StrongSessionSnapshotIsolation,
        Self::StrongSessionSerializable,
        Self::StrongSnapshotIsolation,
        Self::StrictSerializable,
    ];

    /// The models that this one is directly stronger than.
    fn stronger_than(self) -> &'static [Self] {
        match self {
            Self::ReadUncommitted => &[],
            Self::ReadCommitted => &[Self::ReadUncommitted],
            Self::ReadAtomic => &[Self::ReadCommitted],
            Self::RepeatableRead => &[Self::ReadCommitted],
            Self::SnapshotIsolation => &[Self::ReadAtomic],
            Self::Serializable => &[Self::RepeatableRead, Self::SnapshotIsolation],
            Self::StrongSessionSnapshotIsolation => &[Self::SnapshotIsolation],
            Self::StrongSessionSerializable => {
                &[Self::Serializable, Self::StrongSessionSnapshotIsolation]
            }
            Self::StrongSnapshotIsolation => &[Self::StrongSessionSnapshotIsolation],
            Self::StrictSerializable => &[
                Self::StrongSessionSerializable,
                Self::StrongSnapshotIsolation,
            ],
        }
    }

    /// Whether every history that satisfies this model also satisfies `other`.
    pub fn implies(self, other: Self) -> bool {
        self == other
            || self
                .stronger_than()
                .iter()
                .any(|weaker| weaker.implies(other))
    }

    pub fn name(self) -> &'static str {
        match self {
            Self::ReadUncommitted => "read uncommitted",
            Self::ReadCommitted => "read committed",
            Self::ReadAtomic => "read atomic",
            Self::SnapshotIsolation => "snapshot isolation",
            Self::RepeatableRead => "repeatable read",
            Self::Serializable => "serializable",
            Self::StrongSessionSnapshotIsolation => "strong session snapshot isolation",
            Self::StrongSessionSerializable => "strong session serializable",
            Self::StrongSnapshotIsolation => "strong snapshot isolation",
            Self::StrictSerializable => "strict serializable",
        }
    }
}

impl fmt::Display for Model {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}
