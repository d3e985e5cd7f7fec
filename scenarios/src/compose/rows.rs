//! The rows from which scenarios are composed: settings, watchers, operations and steps.

use std::sync::LazyLock;

use super::episodes::{self, Episode, Placement};
use crate::plan::Operation;

/// One thing that a composed scenario may have.
#[derive(Debug)]
pub struct Row {
    /// Its table and its name there, such as `step:defragment`.
    pub name: String,
    /// The share of the scenarios that have it, unless the caller steers them.
    pub probability: f64,
    /// The share of a combination's runs that have it, if the workload allows it.
    pub(super) cell_probability: f64,
    pub(super) content: Content,
}

impl Row {
    pub(super) fn adds_watchers(&self) -> bool {
        self.name.starts_with("watchers:")
    }
}

#[derive(Debug)]
pub(super) enum Content {
    /// TOML to merge into the file.
    Fields(String),
    Operation(Operation),
    Episode(&'static Episode),
}

/// The fields of every scenario: one member, whose clients meet on a few keys.
pub(super) const COMMON_FIELDS: &str = "
    cluster = { members = 1, heartbeat = '50 ms', election = '500 ms', snapshot_count = 10000 }
    [traffic]
    time = '3 s'
    request_timeout = '2 s'
    clients = 4
    rate = 50
    readers = 4
    reader_rate = 100
    keys = [2, 3, 6]
    value_bytes = 0
    watch = ['30 ms', '200 ms']
    watches_max = 2";

/// The fields of a cluster. Every member applies every write, so each gets far fewer requests than a single one.
const CLUSTER_FIELDS: &str = "
    cluster.peer_proxies = true
    traffic = { time = '2 s', clients = 2, rate = 15, readers = 1, reader_rate = 60 }";

/// Numbers of members, each with its probability. If several are chosen, the last applies.
const CLUSTER_SIZES: [(u32, f64); 3] = [(2, 0.02), (5, 0.01), (3, 0.25)];

/// Names, probabilities in hunts and in combinations, and fields. A later row overrides an earlier one.
#[rustfmt::skip]
const SETTINGS: [(&str, f64, f64, &str); 13] = [
    ("auth",               0.35, 0.0,  "auth.users = { alice = ['k/'], bob = ['k/'] }\ntraffic.users = ['alice', 'root']"),
    ("short-leases",       0.5,  0.3,  "traffic.lease_ttl = '1 s'"),
    ("sparse-writes",      0.1,  0.0,  "traffic = { clients = 1, rate = 8 }"),
    ("more-keys",          0.25, 0.25, "traffic = { keys = 40, preload = 200 }"),
    ("frequent-commits",   0.6,  0.35, "cluster.flags = ['--backend-batch-interval=10ms']"),
    ("unbatched-commits",  0.1,  0.05, "cluster.flags = ['--backend-batch-limit=1']"),
    ("slow-compaction",    0.3,  0.3,  "cluster.flags = ['--compaction-batch-limit=5']"),
    ("frequent-snapshots", 0.6,  0.0,  "cluster = { snapshot_count = 25, shrink = true, flags = ['--snapshot-catchup-entries=30'] }"),
    ("small-wal-files",    0.15, 0.2,  "cluster = { shrink = true, flags = ['--max-wals=1', '--max-snapshots=3'] }\ntraffic.value_bytes = 1000"),
    // Otherwise etcd adds no member until all others have been connected for five seconds.
    ("prompt-joins",       0.9,  0.0,  "cluster.flags = ['--strict-reconfig-check=false']"),
    ("one-processor",      0.05, 0.0,  "cluster.env = ['GOMAXPROCS=1']"),
    ("simulated-disk",     0.05, 0.0,  "cluster.disk = 'ordered'"),
    ("tls",                0.05, 0.0,  "cluster.tls = true"),
];

#[rustfmt::skip]
const WATCHERS: [(&str, f64, f64, &str); 6] = [
    ("short",     0.3,  0.04, "each = 2, lives = '10..60 ms', together = '1..3'"),
    ("progress",  0.3,  0.04, "lives = '30..300 ms', progress = '2..10 ms', together = '1..3'"),
    ("crowded",   0.1,  0.0,  "of = 'all', start = 'now', together = '16..64'"),
    ("slow",      0.15, 0.08, "of = 'all', slow = '1 s', pause = '20..100 ms'"),
    ("compacted", 0.15, 0.08, "start = 'compacted', lives = '30..200 ms'"),
    ("listed",    0.15, 0.08, "start = 'listed', lives = '100..400 ms'"),
];

/// These operations exist to reproduce bugs that the newest release has, and those bugs would hide others.
const TRIGGERS_OF_OPEN_BUGS: [Operation; 3] = [
    Operation::CompactRewrite,
    Operation::LeaseGrantNegative,
    Operation::LeaseKeepAliveRevoked,
];

/// A comparison has time for a few dozen scenarios, in which most sets of three cheap rows should meet.
const CHEAP_ROW_PROBABILITY: f64 = 0.5;

/// Every row, in the order in which they are applied.
pub fn rows() -> &'static [Row] {
    static ROWS: LazyLock<Vec<Row>> = LazyLock::new(|| {
        let sizes = CLUSTER_SIZES.iter().map(|(members, probability)| Row {
            name: format!("members:{members}"),
            probability: *probability,
            cell_probability: 0.0,
            content: Content::Fields(format!("cluster.members = {members}{CLUSTER_FIELDS}")),
        });
        let settings = SETTINGS
            .iter()
            .map(|(name, probability, in_cells, fields)| Row {
                name: format!("setting:{name}"),
                probability: *probability,
                cell_probability: *in_cells,
                content: Content::Fields((*fields).to_owned()),
            });
        let watchers = WATCHERS
            .iter()
            .map(|(name, probability, in_cells, fields)| Row {
                name: format!("watchers:{name}"),
                probability: *probability,
                cell_probability: *in_cells,
                content: Content::Fields(format!("traffic.watchers = [{{ {fields} }}]")),
            });
        let operations = Operation::ALL
            .iter()
            .filter(|operation| !TRIGGERS_OF_OPEN_BUGS.contains(operation));
        let operations = operations.map(|operation| Row {
            name: format!("operation:{}", operation.name()),
            probability: CHEAP_ROW_PROBABILITY,
            cell_probability: CHEAP_ROW_PROBABILITY,
            content: Content::Operation(*operation),
        });
        // The others depend on the store.
        let episodes = episodes::all()
            .filter(|episode| episode.placement != Placement::Around && !episode.per_failpoint);
        let steps = episodes.map(|episode| Row {
            name: format!("step:{}", episode.name),
            probability: episode.probability.unwrap_or(match episode.placement {
                Placement::Repeated => CHEAP_ROW_PROBABILITY,
                Placement::Once if !episode.has_stages() => 0.05,
                Placement::Once | Placement::Last | Placement::Around => 0.01,
            }),
            cell_probability: 0.0,
            content: Content::Episode(episode),
        });
        sizes
            .chain(settings)
            .chain(watchers)
            .chain(operations)
            .chain(steps)
            .collect()
    });
    &ROWS
}

/// Whether readers send an operation. A client that also writes soon waits for the apply loop, and so rarely races with it.
pub(super) fn is_for_readers(operation: Operation) -> bool {
    use Operation as O;
    matches!(
        operation,
        O::Get
            | O::GetSerializable
            | O::GetAtRevision
            | O::List
            | O::ListLimit
            | O::Count
            | O::ListSerializable
            | O::ListStream
            | O::ListOrdered
            | O::TxnOptions
            | O::TxnSortedReads
            | O::LeaseKeepAliveAny
            | O::LeaseTimeToLiveAny
            | O::LeaseList
            | O::Watch
            | O::KubeGet
            | O::KubeList
            | O::Login
            | O::TxnRead
            | O::FollowUp
    )
}

/// The weights that an operation can have. Reads have clients of their own, so the others mostly write.
pub(super) fn possible_weights(operation: Operation) -> [i64; 3] {
    use Operation as O;
    match operation {
        // These take as long as a hundred others.
        O::TxnSortedReads | O::Lock | O::Campaign | O::ElectionLeader => [1, 2, 4],
        _ if is_for_readers(operation) => [1, 4, 16],
        _ => [3, 12, 48],
    }
}
