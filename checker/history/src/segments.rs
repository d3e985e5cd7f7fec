//! The records that join the segments of a long run.

use std::sync::LazyLock;

use serde::{Deserialize, Serialize};

use super::bytes::id_string;
use super::{Bytes, KeyValue, ObservationRecord, RangeRequest};

/// The end of a sealed segment. The run goes on in the next one.
///
/// From `since` until the segment's last record, clients and steps send no writes. Watches stay open, leases expire,
/// and a write that timed out earlier may take effect.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Boundary {
    pub since: u64,
    pub at: u64,
    /// The revision at which all keys were read with [`Purpose::Boundary`](super::Purpose::Boundary), and at which the
    /// members were compared. `None` if no member served that read, so that the run cannot go on.
    pub revision: Option<i64>,
    /// Whether no fault was active. Only then were liveness and auth probed, and must every member respond.
    pub healed: bool,
}

/// The store's data at the start of a segment.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct StartState {
    /// When the previous segment ended.
    pub at: u64,
    pub revision: i64,
    /// The key-values at `revision`, sorted by key.
    pub keys: Vec<KeyValue>,
    /// The ranges from which `keys` were read.
    pub ranges: Vec<RangeRequest>,
    /// The leases that may exist, sorted by ID.
    pub leases: Vec<StartLease>,
    /// The revision to which the store is certainly compacted, or 0.
    pub compacted: i64,
    /// The revision to which the store may be compacted without a request in the segment; at least `compacted`.
    pub maybe_compacted: i64,
    /// Ascending times, each with the highest revision that a linearizable response had returned before it.
    pub returned: Vec<(u64, i64)>,
    /// The changes of the last revisions up to `revision`, oldest first. Undoing them gives the earlier states.
    pub replaced: Vec<ReplacedVersion>,
    pub dropped: DroppedWrites,
}

/// The state in which a run starts.
static EMPTY_STORE: LazyLock<StartState> = LazyLock::new(|| StartState {
    revision: 1,
    ..StartState::default()
});

impl StartState {
    /// The start of the segment with these observations; an empty store at revision 1 if no segment precedes it.
    pub fn of(observations: &[ObservationRecord]) -> &Self {
        let start = observations.iter().find_map(|record| match record {
            ObservationRecord::Start(start) if start.revision > 0 => Some(&**start),
            _ => None,
        });
        start.unwrap_or(&EMPTY_STORE)
    }

    /// Whether an earlier segment left this state.
    pub fn is_inherited(&self) -> bool {
        self.at > 0
    }

    pub fn get(&self, key: &Bytes) -> Option<&KeyValue> {
        let index = self.keys.binary_search_by(|kv| kv.key.cmp(key)).ok()?;
        Some(&self.keys[index])
    }

    /// The lowest revision that a linearizable request invoked at `call` may see, as far as earlier segments show.
    pub fn floor(&self, call: u64) -> i64 {
        let earlier = self.returned.iter().rfind(|(at, _)| *at <= call);
        earlier.map_or(0, |(_, revision)| *revision)
    }

    /// The first revision whose keys are known.
    pub fn oldest_revision(&self) -> i64 {
        self.replaced
            .first()
            .map_or(self.revision, |oldest| oldest.revision - 1)
    }
}

/// A lease that may exist at the start of a segment. The times and the TTL are lower bounds, in nanoseconds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct StartLease {
    #[serde(with = "id_string")]
    pub id: i64,
    pub ttl: u64,
    pub granted_at: u64,
    /// The invocation of the last acknowledged renewal, or 0.
    pub renewed_at: u64,
}

impl StartLease {
    pub fn earliest_expiry(&self) -> u64 {
        self.granted_at
            .max(self.renewed_at)
            .saturating_add(self.ttl)
    }
}

/// A key's state before `revision` changed it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct ReplacedVersion {
    pub revision: i64,
    pub key: Bytes,
    pub previous: Option<KeyValue>,
}

/// A fixed-size summary of the writes with an unknown outcome that were too old to be carried into a segment.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct DroppedWrites {
    pub count: usize,
    /// Whether any of them deletes keys or revokes a lease.
    pub deletes: bool,
    /// A Bloom filter of their puts and lease IDs.
    pub filter: Vec<u32>,
}
