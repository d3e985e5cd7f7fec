//! The fields of each action, and the features of the store that it needs. Its row of [`FaultAction`] says what it is.

mod armed;
mod choose;
mod clock;
mod damage;
mod delays;
mod disk;
mod event;
mod expectation;
mod network;
pub(crate) mod rounds;
pub(crate) mod stages;
mod step;
mod table;
mod target;
#[cfg(test)]
mod tests;
mod traits;
mod unhelpful;
pub(crate) mod vocabulary;

use std::any::Any;
use std::sync::LazyLock;

use checker::history::FaultAction;
use failpoints::network::How;
use serde::{Deserialize, Serialize};

pub use armed::{Arm, Binding, Place};
pub use clock::Clock;
pub use damage::{Damage, DamageFiles, FileChoice};
pub use delays::DelayThreads;
pub use disk::{DiskFault, PowerLoss, RecordPart};
pub(crate) use disk::{MODELS, read_disk};
pub use event::{Event, When};
pub use expectation::{Condition, ExpectStep, FirstReleases, RequestStep, Rpc};
pub use network::{Clients, Cut, DropConnections, Network, Shape, SlowLink};
pub(crate) use step::read;
pub use step::{Step, StepPhase};
pub use table::About;
use table::actions;
pub use target::Target;
pub(crate) use target::TargetScope;
pub use unhelpful::{UnhelpfulClients, UnhelpfulKind};

use crate::draw::{HOUR, MS, SECOND};
use crate::fields::Fields;
use crate::stores::Feature;
use crate::survey::SurveyScope;

actions! { f;
    /// Defragment the members' databases (Maintenance.Defragment).
    Defragment "defragment" [needs = &[Feature::Defragment]] { target: Target = f.target() }
    /// Kill the members with SIGKILL.
    Kill "kill" { target: Target = f.target() }
    /// Shut the members down with SIGTERM, and wait for them to exit.
    Terminate "terminate" { target: Target = f.target() }
    /// Pause the members' processes with SIGSTOP.
    Pause "pause" { target: Target = f.target() }
    /// Resume paused members with SIGCONT.
    Resume "resume" { target: Target = f.target() }
    /// Restart a killed or terminated member on its data. With `wait_ready`, wait until it serves a linearizable read.
    Restart "restart" {
        target: Target = f.target(),
        wait_ready: bool = f.boolean("wait_ready", true)
    }
    /// Break links: by default every peer connection from and to the members.
    Cut "cut" (Cut)
    /// Make links slow: both ways between the members and all others, or one way to `to`.
    SlowLink "slow_link" (SlowLink)
    /// Reset the links' current connections, once.
    DropConnections "drop_connections" (DropConnections)
    /// Undo every `cut` and `slow_link` on these targets.
    HealNetwork "heal_network" {
        target: Target = f.target()
    }
    /// Break the connections of the member that clients use most, `count` times, each as soon as they have recovered.
    FlapConnections "flap_connections" {
        count: u32 = f.count("count", 1..=1_000, 5) as u32
    }
    /// Discard the responses to the next applied writes, at most one for each kind of write, and reset the connections.
    LoseResponse "lose_response" {
        count: u32 = f.count("count", 1..=3, 1) as u32,
        within_ms: u64 = f.millis("within", MS..=HOUR, 10 * SECOND)
    }
    /// Compact the revisions that open watches have not received, and then reset their connections.
    CompactPastWatches "compact_past_watches" [needs = &[Feature::Compact]]
    /// Silently drop the peer traffic of the member that clients use most and, with `clients`, its client traffic too.
    BlackholeMember "blackhole_member" {
        for_ms: u64 = f.millis("for", MS..=HOUR, 6 * SECOND),
        clients: bool = f.boolean("clients", true)
    }
    /// Cut all clients off until their leases have expired. Leases with a TTL above `max_ttl` are not waited for.
    ExpireLeases "expire_leases" [needs = &[Feature::Lease, Feature::LeaseList]] {
        how: How = f.pick("how", "way to cut", &[("blackhole", How::Blackhole), ("reset", How::Reset)]),
        max_ttl_ms: u64 = f.millis("max_ttl", SECOND..=HOUR, 60 * SECOND)
    }
    /// Invalidate every auth token.
    ExpireTokens "expire_tokens"
    /// Add a new member, start it, and start clients for it.
    MemberAdd "member_add" [needs = &[Feature::Membership, Feature::Clusters]] {
        name: String = f.new_member(),
        learner: bool = f.boolean("learner", false)
    }
    /// Promote a learner.
    MemberPromote "member_promote" [needs = &[Feature::Membership, Feature::Learner]] {
        target: Target = f.target()
    }
    /// Remove a member and stop its process.
    MemberRemove "member_remove" [needs = &[Feature::Membership, Feature::Clusters]] {
        target: Target = f.target()
    }
    /// Cluster.MemberUpdate: add a second name for the member's peer address.
    MemberUpdate "member_update" [needs = &[Feature::Membership]] { target: Target = f.target() }
    /// Create users and roles, modify them with every auth operation, and delete some.
    Accounts "accounts" [needs = &[Feature::Auth]] { count: u32 = f.count("count", 1..=1_000, 3) as u32 }
    /// Let a user's role, which has the same name, read and write another prefix.
    GrantPermission "grant_permission" [needs = &[Feature::Auth]] {
        user: String = f.string("user"),
        prefix: String = f.string("prefix")
    }
    /// Revoke a permission on a prefix from a user's role.
    RevokePermission "revoke_permission" [needs = &[Feature::Auth]] {
        user: String = f.string("user"),
        prefix: String = f.string("prefix")
    }
    /// Send puts from the harness to the available members, as root if auth is on.
    Puts "puts" {
        count: u32 = f.count("count", 1..=1_000_000, "how many") as u32,
        prefix: String = f.string("prefix")
    }
    /// Grow the WAL by `megabytes`, with sequential one-megabyte puts to one key.
    FillLog "fill_log" { megabytes: u32 = f.count("megabytes", 1..=1_000, 70) as u32 }
    /// Compact at `behind` revisions before the current one. With `physical`, wait until the old revisions are deleted.
    Compact "compact" [needs = &[Feature::Compact]] {
        behind: i64 = f.count("behind", 0..=1_000_000, 0) as i64,
        physical: bool = f.boolean("physical", false)
    }
    /// Wait until the members' applied index reaches the leader's. On timeout the step fails, and the run continues.
    WaitCaughtUp "wait_caught_up" {
        target: Target = f.target(),
        timeout_ms: u64 = f.millis("timeout", MS..=HOUR, 10 * SECOND)
    }
    /// Arm a fault at a function or system call of the member's process.
    Arm "arm" (Arm)
    /// Disarm a fault on every member, and release the threads that it holds.
    Disarm "disarm" { fault: String = f.string("fault") }
    /// Release the threads that an armed fault holds. The fault stays armed.
    Release "release" { fault: String = f.string("fault") }
    /// Request a snapshot (Maintenance.Snapshot), and read it to its end.
    Snapshot "snapshot" [needs = &[Feature::Snapshot]] { target: Target = f.target() }
    /// Query a member as monitoring tools do: its hashes, and its metrics, health and version endpoints.
    Inspect "inspect" { target: Target = f.target() }
    /// Maintenance.MoveLeader: the target becomes the leader.
    MoveLeader "move_leader" [needs = &[Feature::MoveLeader, Feature::Clusters]] {
        target: Target = f.target()
    }
    /// Maintenance.Alarm: raise NOSPACE for the member, so that the cluster rejects writes.
    AlarmRaise "alarm_raise" [needs = &[Feature::Alarm]] { target: Target = f.target() }
    /// Maintenance.Alarm: clear all of the member's alarms.
    AlarmClear "alarm_clear" [needs = &[Feature::Alarm]] { target: Target = f.target() }
    /// Maintenance.Alarm: raise CORRUPT for the member, so that the cluster stops serving, and clear it after a delay.
    CorruptAlarm "corrupt_alarm" [needs = &[Feature::Alarm]] {
        target: Target = f.target(),
        for_ms: u64 = f.millis("for", MS..=HOUR, 100 * MS)
    }
    /// Disable auth, as root.
    AuthDisable "auth_disable" [needs = &[Feature::Auth]]
    /// Enable auth again.
    AuthEnable "auth_enable" [needs = &[Feature::Auth]]
    /// Repeatedly grant a lease, attach one key to it and revoke it.
    LeaseChurn "lease_churn" [needs = &[Feature::Lease]] {
        count: u32 = f.count("count", 1..=10_000, "how many") as u32,
        prefix: String = f.string("prefix")
    }
    /// Send sequential transactions of one put and a hundred sorted reads of all keys. They are slow only on the
    /// target, since etcd's other members skip the reads.
    SortedReads "sorted_reads" [needs = &[Feature::Txn, Feature::AllKeys, Feature::RangeOptions]] {
        target: Target = f.target(),
        count: u32 = f.count("count", 1..=10_000, 1) as u32
    }
    /// Stall connections to the members' client and peer ports, and cancel or abandon calls in bulk.
    UnhelpfulClients "unhelpful_clients" (UnhelpfulClients)
    /// Kill every member with SIGKILL at the same time, then restart all of them with their existing data.
    PowerCycle "power_cycle" { down_ms: u64 = f.millis("down", 0..=HOUR, 100 * MS) }
    /// SIGKILL every member at once, and restart one with `--force-new-cluster`. The others stay down permanently.
    ForceNewCluster "force_new_cluster" [needs = &[Feature::ForceNewCluster]] {
        target: Target = f.target()
    }
    /// SIGTERM and restart the members one at a time, waiting until each serves again.
    RollingRestart "rolling_restart" { target: Target = f.target() }
    /// Make the members use the binary `store` from their next start on, for an upgrade or a downgrade. `store` has the
    /// syntax of `--store`, and is listed in the plan's `swaps`.
    Swap "swap" { target: Target = f.target(), store: String = f.store("store") }
    /// Maintenance.Downgrade: enable a downgrade to `store`, and wait until every member's data is ready. Does nothing
    /// unless `store` is an older minor release.
    Downgrade "downgrade" [needs = &[Feature::Downgrade]] { store: String = f.store("store") }
    /// Maintenance.Downgrade: enable a downgrade to the previous minor release, and cancel it before any member runs it.
    DowngradeCancel "downgrade_cancel" [needs = &[Feature::Downgrade]]
    /// Wait until every member reports the running release as the cluster version, with no downgrade in progress.
    WaitClusterVersion "wait_cluster_version" [needs = &[Feature::Downgrade]]
    /// Set a failpoint in a gofail build. `terms` use gofail's syntax, such as `1*sleep(100)`; empty terms clear it.
    Gofail "gofail" {
        target: Target = f.target(),
        failpoint: String = f.string("failpoint"),
        terms: String = f.string("terms")
    }
    /// Simulate a power loss: kill the members at the same time, and discard the unsynced data on their disks. They
    /// stay down until a `restart`.
    PowerLoss "power_loss" (PowerLoss)
    /// Flip one bit of a WAL record on a stopped member. Repeating the step flips it back, if the WAL is unchanged.
    FlipBit "flip_bit" [needs = &[Feature::EtcdLog]] {
        target: Target = f.target(),
        part: RecordPart = f.pick("part", "part of a record", &RecordPart::ALL)
    }
    /// Change a key's value in a member's database, without the member's knowledge.
    CorruptValue "corrupt_value" [needs = &[Feature::EtcdLog]] {
        target: Target = f.target(),
        key: String = f.string("key")
    }
    /// Undo `corrupt_value`, and clear all CORRUPT alarms.
    RepairValue "repair_value" {
        target: Target = f.target(),
        key: String = f.string("key")
    }
    /// Take a snapshot of the target, and replace the cluster with a new one that starts from it.
    Restore "restore" [needs = &[Feature::Snapshot, Feature::EtcdLog]] {
        target: Target = f.target()
    }
    /// Send requests that must succeed, or must be rejected.
    Request "request" (RequestStep)
    /// Wait until a member's HTTP endpoint, metric or log meets a condition. It must do so within a time limit.
    Expect "expect" [needs = &[Feature::Monitoring]] (ExpectStep)
    /// Verify that a simple token stays valid while it is in use, and expires when it is idle.
    TokenLifetime "token_lifetime" [needs = &[Feature::Auth]] { target: Target = f.target() }
    /// Make members' disks fail in some operations.
    DiskFault "disk_fault" (DiskFault)
    /// Remove every disk fault.
    DiskHeal "disk_heal" { target: Target = f.target() }
    /// Wait until members serve, and make everything on their disks durable.
    DiskSync "disk_sync" { target: Target = f.target() }
    /// Undo every fault, restart stopped members, resume clients, and wait until all members serve and have caught up.
    Heal "heal"
    /// Pause the clients, and wait for the responses to their in-flight requests.
    ClientsPause "clients_pause"
    /// Resume the clients.
    ClientsResume "clients_resume"
    /// Do nothing. The step only waits for its `after` delay.
    Sleep "sleep"
    /// Record a member's responses, metrics and files for comparison with another build. `state` labels the values.
    Survey "survey" [needs = &[Feature::Monitoring]] {
        target: Target = f.target(),
        state: String = f.string("state"),
        scope: SurveyScope = f.pick("scope", "scope", &SurveyScope::ALL)
    }
    /// Remove, truncate or damage the files of stopped members.
    DamageFiles "damage_files" (DamageFiles)
    /// Copy members' data directories for a later `roll_back`. A running member is paused meanwhile.
    CopyFiles "copy_files" { target: Target = f.target() }
    /// Replace the data directories of stopped members with their latest copies.
    RollBack "roll_back" { target: Target = f.target() }
    /// Save the member's snapshot for a later `restore_backup`. Clients are paused meanwhile.
    Backup "backup" [needs = &[Feature::Snapshot, Feature::EtcdLog]] { target: Target = f.target() }
    /// Replace the data of stopped members with the latest backup. All members restored from it form a new cluster.
    RestoreBackup "restore_backup" [needs = &[Feature::Snapshot, Feature::EtcdLog]] {
        target: Target = f.target()
    }
    /// Hold threads briefly at the lines of some functions, until the fault is disarmed.
    DelayThreads "delay_threads" (DelayThreads)
    /// Set how later `restore` and `restore_backup` steps work: with the cluster's own token and IDs, or by your `etcdutl`.
    RestoreOptions "restore_options" [needs = &[Feature::Snapshot, Feature::EtcdLog]] {
        keep_ids: bool = f.boolean("keep_ids", false),
        tool: Option<String> = f.optional("tool")
    }
    /// Shift the members' wall clocks until `heal`, or make them strobe.
    Clock "clock" (Clock)
    /// Give a removed member's name and addresses to the member that the next `member_add` adds.
    ReuseAddress "reuse_address" [needs = &[Feature::Membership, Feature::Clusters]] {
        target: Target = f.target(),
        by: String = f.next_member()
    }
    /// Wait until the running members have caught up, and read their whole state, which the checker compares.
    CompareMembers "compare_members" {
        target: Target = f.target_or("all"),
        timeout_ms: u64 = f.millis("timeout", MS..=HOUR, 20 * SECOND)
    }
}

/// Looks up an action's metadata by name.
pub fn about(name: &str) -> Option<&'static About> {
    ACTIONS.iter().find(|row| row.name == name)
}
