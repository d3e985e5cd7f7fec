//! Generates the short scenarios in which reads overlap with changes of the state that they read.
//!
//! In ordinary traffic every client soon waits for a write, so none enters the window of a race with the apply loop. Here
//! the [readers](READERS) are clients of their own. Each kind meets every change of `compose/faults.toml`, in two workloads: one member
//! serves far more requests than three, so it gets all changes that need no cluster.
//!
//! The `-cluster` scenarios need ptrace, because they set `shrink`. The readers `serializable` and `logins` run with
//! auth on, while permissions change.

use std::sync::LazyLock;

use crate::Scenario;
use crate::compose::{Generator, inline_episodes};
use crate::workloads::CATCH_UP_ENTRIES;

/// Whether a scenario is one of these workloads.
pub fn is_overlap(scenario: &Scenario) -> bool {
    files().any(|(file, _)| file == scenario.file)
}

struct Reader {
    name: &'static str,
    title: &'static str,
    /// Each operation with its weight.
    operations: &'static [(&'static str, u32)],
    /// Requests per second of each reading and of each writing client.
    read_rate: u32,
    write_rate: u32,
    keys: u32,
    /// Whether its reads last long enough for a write and a compaction at that write to overtake them.
    is_slow: bool,
    has_auth: bool,
    watchers: &'static str,
}

const READERS: [Reader; 5] = [
    Reader {
        name: "serializable",
        title: "Serializable reads",
        operations: &[("get_serializable", 12), ("list_serializable", 4)],
        read_rate: 120,
        write_rate: 40,
        keys: 6,
        is_slow: false,
        has_auth: true,
        watchers: "",
    },
    Reader {
        name: "ranges",
        title: "Long ranges and read-only transactions",
        operations: &[
            ("list", 4),
            ("list_ordered", 2),
            ("get_at_revision", 4),
            ("txn_sorted_reads", 2),
        ],
        read_rate: 25,
        write_rate: 60,
        keys: 40,
        is_slow: true,
        has_auth: false,
        watchers: "",
    },
    Reader {
        name: "watches",
        title: "Crowded watch streams",
        operations: &[("watch", 2)],
        read_rate: 5,
        write_rate: 12,
        keys: 6,
        is_slow: false,
        has_auth: false,
        watchers: r#"
  { of = "all", start = "now", together = 64 },
  { each = 2, lives = "100..400 ms", progress = "2..10 ms", together = "1..3" },
"#,
    },
    Reader {
        name: "leases",
        title: "Lease queries",
        operations: &[
            ("lease_time_to_live_any", 16),
            ("lease_keep_alive_any", 2),
            ("lease_list", 1),
        ],
        read_rate: 100,
        write_rate: 40,
        keys: 40,
        is_slow: false,
        has_auth: false,
        watchers: "",
    },
    Reader {
        name: "logins",
        title: "Logins",
        operations: &[("login", 2), ("get_serializable", 12)],
        read_rate: 60,
        write_rate: 30,
        keys: 6,
        is_slow: false,
        has_auth: true,
        watchers: "",
    },
];

struct Layout {
    name: &'static str,
    changes: &'static str,
    members: u32,
    /// The number of each member's writing clients, and of its reading clients.
    clients: u32,
    rounds: u32,
    /// The weight of the writing clients' linearizable reads, which only a cluster can get wrong by a late message.
    gets: u32,
}

const LAYOUTS: [Layout; 2] = [
    Layout {
        name: "alone",
        changes: "writes, compactions and defragmentations",
        members: 1,
        clients: 6,
        rounds: 6,
        gets: 16,
    },
    Layout {
        name: "cluster",
        changes: "snapshots and leader changes",
        members: 3,
        clients: 2,
        rounds: 2,
        gets: 100,
    },
];

/// Besides these changes, the backend commits every 10 ms, and the writing clients compact.
fn steps(reader: &Reader, is_cluster: bool) -> Vec<String> {
    let of_auth = inline_episodes(Generator::AuthChange).filter(|_| reader.has_auth);
    let (of_cluster, of_member): (Vec<_>, Vec<_>) =
        inline_episodes(Generator::Change).partition(|change| change.members > 1);
    let changes: Vec<_> = if is_cluster {
        of_auth.chain(of_cluster).collect()
    } else {
        of_member.into_iter().chain(of_auth).collect()
    };
    changes
        .iter()
        .flat_map(|change| change.open)
        .map(|step| format!("  {{ {step} }},"))
        .collect()
}

fn to_toml(name: &str, reader: &Reader, layout: &Layout) -> String {
    let Reader {
        title,
        read_rate,
        write_rate,
        keys,
        watchers,
        ..
    } = reader;
    let Layout {
        changes,
        members,
        clients,
        rounds,
        gets,
        ..
    } = layout;
    let is_cluster = *members > 1;
    // More keys make ranges, snapshots and defragmentations last.
    let preload = if is_cluster || reader.is_slow { 200 } else { 0 };
    let compact_delete = if reader.is_slow && !is_cluster { 8 } else { 0 };
    let steps = steps(reader, is_cluster).join("\n");
    let (auth, users) = if reader.has_auth {
        (
            "[auth.users]\nalice = [\"k/\"]\nbob = [\"k/\"]\n\n",
            "users = [\"alice\", \"root\"]\n",
        )
    } else {
        ("", "")
    };
    let operations: Vec<_> = reader.operations.iter().map(|(name, _)| name).collect();
    let weights: Vec<_> = reader
        .operations
        .iter()
        .map(|(name, weight)| format!("{name} = {weight}"))
        .collect();
    let weights = weights.join("\n");
    format!(
        r#"name = "{name}"
title = "{title} during {changes}"
about = "Some clients only read, while other clients and the steps change what they read. The readers never wait for a write of their own, so they reach the short windows of races between goroutines. See docs/scenarios.md."

[[step]]
repeat = {rounds}
steps = [
{steps}
]

[cluster]
members = {members}
heartbeat = "50 ms"
election = "500 ms"
peer_proxies = {is_cluster}
shrink = {is_cluster}
snapshot_count = 25
flags = ["--backend-batch-interval=10ms", "--snapshot-catchup-entries={CATCH_UP_ENTRIES}", "--pre-vote=true"]
env = ["ETCD_VERIFY="]

{auth}[traffic]
profile = "writes"
time = "2 s"
request_timeout = "2 s"
clients = {clients}
rate = {write_rate}
keys = {keys}
value_bytes = 0
preload = {preload}
watch = "200 ms"
readers = {clients}
reader_rate = {read_rate}
reader_operations = {operations:?}
{users}watchers = [{watchers}]

[traffic.weights]
get = {gets}
put_lease = 12
lease_revoke = 1
compact = 3
compact_delete = {compact_delete}
{weights}
"#
    )
}

/// The name and text of each workload's file.
pub(crate) fn files() -> impl Iterator<Item = (&'static str, &'static str)> {
    static FILES: LazyLock<Vec<(String, String)>> = LazyLock::new(|| {
        let mut files = Vec::new();
        for reader in &READERS {
            for layout in &LAYOUTS {
                let name = format!("overlap-{}-{}", reader.name, layout.name);
                files.push((
                    format!("generated/{name}.toml"),
                    to_toml(&name, reader, layout),
                ));
            }
        }
        files
    });
    FILES
        .iter()
        .map(|(file, text)| (file.as_str(), text.as_str()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_member_has_readers_and_writers() {
        for scenario in crate::library()
            .iter()
            .filter(|scenario| is_overlap(scenario))
        {
            let plan = crate::plan(scenario, 1, &Default::default()).unwrap();
            let members_of = |are_readers: bool| -> Vec<_> {
                let clients = plan.traffic.clients.iter();
                clients
                    .filter(|client| client.only.is_empty() != are_readers)
                    .map(|client| &client.member)
                    .collect()
            };
            assert_eq!(members_of(true).len(), 6);
            assert_eq!(members_of(true), members_of(false));
        }
    }
}
