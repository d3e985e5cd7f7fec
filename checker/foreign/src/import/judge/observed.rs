//! Decides whether an object's history could have revealed a violation. Writes alone fit every order.

use linearizability::models::{
    Access, CasRegisterOp, KeyValueOp, MutexOp, QueueOp, SetOp, VersionedOp,
};

pub(super) trait Observation {
    /// The kind of operation without which a history proves nothing, as a phrase for messages.
    const REQUIRED: &'static str = "a successful read";
    /// The minimum number of completed state-revealing operations, such as reads, for a check to be meaningful.
    const MINIMUM: usize = 1;

    /// Whether the result of this operation depends on the object's state.
    fn observes_state(&self) -> bool;
}

impl Observation for CasRegisterOp {
    const REQUIRED: &'static str = "a successful read or compare-and-set";

    fn observes_state(&self) -> bool {
        !matches!(self, Self::Write(_))
    }
}

impl Observation for VersionedOp {
    const REQUIRED: &'static str = "a successful read, compare-and-set or write with a version";

    fn observes_state(&self) -> bool {
        !matches!(self, Self::Write(None, _))
    }
}

impl Observation for Vec<Access> {
    fn observes_state(&self) -> bool {
        self.iter().any(|access| !access.is_write)
    }
}

impl Observation for KeyValueOp {
    fn observes_state(&self) -> bool {
        matches!(self, Self::Get { .. })
    }
}

impl Observation for SetOp {
    fn observes_state(&self) -> bool {
        matches!(self, Self::Read(_) | Self::Contains(..))
    }
}

impl Observation for QueueOp {
    const REQUIRED: &'static str = "a successful dequeue or drain";

    fn observes_state(&self) -> bool {
        matches!(self, Self::Dequeue(_) | Self::DequeueEmpty)
    }
}

impl Observation for MutexOp {
    const REQUIRED: &'static str = "two successful acquisitions";
    const MINIMUM: usize = 2;

    fn observes_state(&self) -> bool {
        *self == Self::Acquire
    }
}
