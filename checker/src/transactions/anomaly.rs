//! The anomalies that the check can report.

use super::Model;
use crate::verdict::FindingKind;

/// The reason that one transaction precedes another in every serial order.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Dependency {
    /// Write-write: the second transaction appended the element that follows the first one's, or an element that was
    /// never read and so follows all elements that were.
    WriteWrite {
        key: u32,
        first: u64,
        /// The element that the second transaction appended.
        then: u64,
    },
    /// Write-read: the second transaction read a list that ends in an element that the first transaction appended.
    WriteRead { key: u32, element: u64 },
    /// Read-write: the first transaction read a list that lacks an element that the second transaction appended.
    ReadWrite {
        key: u32,
        /// The last element read; `None` if the list was empty.
        read: Option<u64>,
        /// The element that the second transaction appended.
        then: u64,
    },
    /// One process received the first transaction's response before it sent the second.
    Process,
    /// The first transaction returned before the second was invoked.
    RealTime,
}

/// A dependency between two transactions, by their indices.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub struct Step {
    pub from: usize,
    pub to: usize,
    pub because: Dependency,
}

/// Kinds of cycles among transactions, classified by their dependencies, from the most to the least severe anomaly.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum CycleKind {
    /// A cycle of write-write dependencies only.
    G0,
    G1c,
    GSingle,
    /// A cycle with several read-write dependencies, no two of which are adjacent.
    GNonadjacent,
    G2Item,
}

/// The ordering edges that a cycle needs in addition to data dependencies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum Ordering {
    None,
    Process,
    RealTime,
}

/// A proof that transactions are not strictly serializable. Transactions are indices into the slice checked.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Anomaly {
    /// A transaction's read contradicts its own earlier operations, or includes an element that it appended later.
    Internal { transaction: usize, key: u32 },
    /// An element appears twice in one list, although it was appended once.
    DuplicateElements {
        reader: usize,
        key: u32,
        element: u64,
    },
    /// A read returned an element that no transaction appended.
    UnwrittenRead {
        reader: usize,
        key: u32,
        element: u64,
    },
    /// G1a: a read returned an element appended by an aborted transaction.
    AbortedRead {
        writer: usize,
        reader: usize,
        key: u32,
        element: u64,
    },
    /// G1b: a read ends in an element whose transaction later appended another to the same key.
    IntermediateRead {
        writer: usize,
        reader: usize,
        key: u32,
        element: u64,
    },
    /// A list contains a transaction's later append without, or ahead of, its earlier append.
    OutOfOrder {
        writer: usize,
        reader: usize,
        key: u32,
        /// The two elements, in the order in which they were appended.
        elements: [u64; 2],
    },
    /// A committed append follows an element appended by an aborted transaction.
    DirtyUpdate {
        aborted: usize,
        committed: usize,
        key: u32,
        elements: [u64; 2],
    },
    /// Two reads of one list returned values of which neither is a prefix of the other.
    IncompatibleOrder {
        readers: [usize; 2],
        key: u32,
        /// The index of the first element in which the two lists differ.
        place: usize,
        elements: [u64; 2],
    },
    /// Two transactions read the same version of a list and both appended to it.
    LostUpdate {
        key: u32,
        /// The last element of the list that both transactions read; `None` if the list was empty.
        read: Option<u64>,
        transactions: [usize; 2],
    },
    /// Each of these transactions must come before the next, and the last before the first.
    Cycle {
        kind: CycleKind,
        ordering: Ordering,
        /// The cycle's dependencies; each starts at the transaction at which the previous one ends.
        steps: Vec<Step>,
    },
}

pub struct Names<'a> {
    pub transaction: &'a dyn Fn(usize) -> String,
    pub key: &'a dyn Fn(u32) -> String,
    pub element: &'a dyn Fn(u64) -> String,
}

impl Anomaly {
    /// The anomaly's name in the literature, for example `G1a` or `G-single-realtime`.
    pub fn name(&self) -> &'static str {
        self.finding_kind().name()
    }

    pub(super) fn finding_kind(&self) -> FindingKind {
        match self {
            Self::Internal { .. } => FindingKind::Internal,
            Self::DuplicateElements { .. } => FindingKind::DuplicateElements,
            Self::UnwrittenRead { .. } => FindingKind::UnwrittenRead,
            Self::AbortedRead { .. } => FindingKind::G1a,
            Self::IntermediateRead { .. } => FindingKind::G1b,
            Self::OutOfOrder { .. } => FindingKind::OutOfOrder,
            Self::DirtyUpdate { .. } => FindingKind::DirtyUpdate,
            Self::IncompatibleOrder { .. } => FindingKind::IncompatibleOrder,
            Self::LostUpdate { .. } => FindingKind::LostUpdate,
            Self::Cycle { kind, ordering, .. } => match (kind, ordering) {
                (CycleKind::G0, Ordering::None) => FindingKind::G0,
                (CycleKind::G0, Ordering::Process) => FindingKind::G0Process,
                (CycleKind::G0, Ordering::RealTime) => FindingKind::G0Realtime,
                (CycleKind::G1c, Ordering::None) => FindingKind::G1c,
                (CycleKind::G1c, Ordering::Process) => FindingKind::G1cProcess,
                (CycleKind::G1c, Ordering::RealTime) => FindingKind::G1cRealtime,
                (CycleKind::GSingle, Ordering::None) => FindingKind::GSingle,
                (CycleKind::GSingle, Ordering::Process) => FindingKind::GSingleProcess,
                (CycleKind::GSingle, Ordering::RealTime) => FindingKind::GSingleRealtime,
                (CycleKind::GNonadjacent, Ordering::None) => FindingKind::GNonadjacent,
                (CycleKind::GNonadjacent, Ordering::Process) => FindingKind::GNonadjacentProcess,
                (CycleKind::GNonadjacent, Ordering::RealTime) => FindingKind::GNonadjacentRealtime,
                (CycleKind::G2Item, Ordering::None) => FindingKind::G2Item,
                (CycleKind::G2Item, Ordering::Process) => FindingKind::G2ItemProcess,
                (CycleKind::G2Item, Ordering::RealTime) => FindingKind::G2ItemRealtime,
            },
        }
    }

    pub fn transactions(&self) -> Vec<usize> {
        match self {
            Self::Internal { transaction, .. } => vec![*transaction],
            Self::DuplicateElements { reader, .. } | Self::UnwrittenRead { reader, .. } => {
                vec![*reader]
            }
            Self::AbortedRead { writer, reader, .. }
            | Self::IntermediateRead { writer, reader, .. } => vec![*writer, *reader],
            Self::OutOfOrder { writer, reader, .. } => {
                let mut both = vec![*writer, *reader];
                both.dedup();
                both
            }
            Self::DirtyUpdate {
                aborted, committed, ..
            } => vec![*aborted, *committed],
            Self::IncompatibleOrder { readers, .. } => {
                let mut readers = readers.to_vec();
                readers.dedup();
                readers
            }
            Self::LostUpdate { transactions, .. } => transactions.to_vec(),
            Self::Cycle { steps, .. } => steps.iter().map(|step| step.from).collect(),
        }
    }

    pub fn keys(&self) -> Vec<u32> {
        match self {
            Self::Internal { key, .. }
            | Self::DuplicateElements { key, .. }
            | Self::UnwrittenRead { key, .. }
            | Self::AbortedRead { key, .. }
            | Self::IntermediateRead { key, .. }
            | Self::OutOfOrder { key, .. }
            | Self::DirtyUpdate { key, .. }
            | Self::IncompatibleOrder { key, .. }
            | Self::LostUpdate { key, .. } => vec![*key],
            Self::Cycle { steps, .. } => steps
                .iter()
                .filter_map(|step| match step.because {
                    Dependency::WriteWrite { key, .. }
                    | Dependency::WriteRead { key, .. }
                    | Dependency::ReadWrite { key, .. } => Some(key),
                    Dependency::Process | Dependency::RealTime => None,
                })
                .collect(),
        }
    }

    pub(crate) fn weakest_ruled_out(&self) -> &'static [Model] {
        match self {
            Self::Internal { .. } => &[Model::ReadAtomic],
            Self::DuplicateElements { .. }
            | Self::UnwrittenRead { .. }
            | Self::OutOfOrder { .. } => &[Model::ReadUncommitted],
            Self::AbortedRead { .. }
            | Self::IntermediateRead { .. }
            | Self::DirtyUpdate { .. }
            | Self::IncompatibleOrder { .. } => &[Model::ReadCommitted],
            Self::LostUpdate { .. } => &[Model::SnapshotIsolation, Model::RepeatableRead],
            Self::Cycle { kind, ordering, .. } => match (ordering, kind) {
                (Ordering::None, CycleKind::G0) => &[Model::ReadUncommitted],
                (Ordering::None, CycleKind::G1c) => &[Model::ReadCommitted],
                (Ordering::None, CycleKind::GSingle | CycleKind::GNonadjacent) => {
                    &[Model::SnapshotIsolation, Model::RepeatableRead]
                }
                (Ordering::None, CycleKind::G2Item) => &[Model::RepeatableRead],
                (Ordering::Process, CycleKind::G2Item) => &[Model::StrongSessionSerializable],
                (Ordering::Process, _) => &[Model::StrongSessionSnapshotIsolation],
                (Ordering::RealTime, CycleKind::G2Item) => &[Model::StrictSerializable],
                (Ordering::RealTime, _) => &[Model::StrongSnapshotIsolation],
            },
        }
    }

    /// All models that the anomaly rules out, weakest first; strict serializability is always the last.
    pub fn rules_out(&self) -> Vec<Model> {
        let weakest = self.weakest_ruled_out();
        let ruled_out = |model: &Model| weakest.iter().any(|weak| model.implies(*weak));
        Model::ALL.into_iter().filter(ruled_out).collect()
    }
}
