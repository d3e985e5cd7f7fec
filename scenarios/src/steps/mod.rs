//! Actions of the nemesis, a row for each.

mod armed;
mod choose;
mod disk;
mod event;
mod network;
pub(crate) mod rounds;
mod step;
mod table;
mod target;

use std::any::Any;

use serde::{Deserialize, Serialize};

pub use armed::{Arm, Binding, Place};
pub(crate) use disk::read_disk;
pub use disk::{DiskFault, PowerLoss, RecordPart};
pub use event::{Event, When};
pub use network::{Clients, Cut, DropConnections, Network, Shape, SlowLink};
pub(crate) use step::read;
pub use step::{Step, StepPhase};
pub use table::About;
use table::actions;
pub(crate) use target::Cast;
pub use target::Target;

use crate::draw::{HOUR, MS, SECOND};
use crate::fields::Fields;
use crate::stores::Feature;

actions! { f;
    /// Maintenance.Defragment.
    Defragment "defragment" [needs = &[Feature::Defragment], effect = "was defragmented"] { target: Target = f.target() }
    /// SIGKILL.
    Kill "kill" [until = Some("restart"), effect = "was killed"] { target: Target = f.target() }
    /// SIGTERM; waits for the exit.
    Terminate "terminate" [until = Some("restart"), effect = "was shut down"] { target: Target = f.target() }
    /// SIGSTOP.
    Pause "pause" [until = Some("resume"), effect = "was paused"] { target: Target = f.target() }
    /// SIGCONT.
    Resume "resume" [after = Some("pauses"), quiet = true] { target: Target = f.target() }
    /// Start again after a kill or a termination, with the same data; and wait, unless that is switched off,
    /// until a linearizable read through it succeeds.
    Restart "restart" [after = Some("kills or terminates")] {
        target: Target = f.target(),
        wait_ready: bool = f.boolean("wait_ready", true)
    }
    /// Break links: by default every peer connection from and to the members.
    Cut "cut" [until = Some("heal_network"), effect = "was cut off"] (Cut)
    /// Make links slow: both ways between the members and all others, or one way to `to`.
    SlowLink "slow_link" [until = Some("heal_network"), effect = "had slow links"] (SlowLink)
    /// Reset the connections that links have now, once.
    DropConnections "drop_connections" [effect = "lost its connections"] (DropConnections)
    /// Undo every `cut` and `slow_link` that had one of these as a target.
    HealNetwork "heal_network" [after = Some("cuts or slows"), quiet = true] {
        target: Target = f.target()
    }
    /// Add a new member, start it, give it clients.
    MemberAdd "member_add" [needs = &[Feature::Membership, Feature::Clusters], effect = "joined the cluster"] {
        name: String = f.newcomer(),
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
    /// Cluster.MemberUpdate: the member's peer address gets a second name.
    MemberUpdate "member_update" [needs = &[Feature::Membership]] { target: Target = f.target() }
    /// Users and roles, made, changed in every way there is, and some of them deleted.
    Accounts "accounts" [needs = &[Feature::Auth]] { count: u32 = f.count("count", 1..=1_000, 3) as u32 }
    /// Let a user's role, which has the same name, read and write another prefix.
    GrantPermission "grant_permission" [needs = &[Feature::Auth]] {
        user: String = f.string("user"),
        prefix: String = f.string("prefix")
    }
    /// Take that away again.
    RevokePermission "revoke_permission" [needs = &[Feature::Auth]] {
        user: String = f.string("user"),
        prefix: String = f.string("prefix")
    }
    /// Puts by the harness itself (as root where auth is on), through the members that serve.
    Puts "puts" [quiet = true] {
        count: u32 = f.count("count", 1..=1_000_000, "how many") as u32,
        prefix: String = f.string("prefix")
    }
    /// Puts of a megabyte each by the harness, one after the other, all of one key: the log grows by so many.
    FillLog "fill_log" { megabytes: u32 = f.count("megabytes", 1..=1_000, 70) as u32 }
    /// Compact at the newest revision less `behind`; `physical` waits for the disk.
    Compact "compact" [needs = &[Feature::Compact]] {
        behind: i64 = f.count("behind", 0..=1_000_000, 0) as i64,
        physical: bool = f.boolean("physical", false)
    }
    /// Wait until the members' applied index has reached what the leader's was. Where that takes too
    /// long the step fails, and the run goes on.
    WaitCaughtUp "wait_caught_up" [quiet = true] {
        target: Target = f.target(),
        timeout_ms: u64 = f.millis("timeout", MS..=HOUR, 10 * SECOND)
    }
    /// Arm a fault at a function or system call of the member's process.
    Arm "arm" (Arm)
    /// Disarm a fault that an earlier step armed, on every member; what it holds goes on.
    Disarm "disarm" { fault: String = f.string("fault") }
    /// Let the threads go on that an armed fault holds. It stays armed.
    Release "release" { fault: String = f.string("fault") }
    /// Maintenance.Snapshot, read to its end.
    Snapshot "snapshot" [needs = &[Feature::Snapshot]] { target: Target = f.target() }
    /// What tools of operators ask a member: its hashes, and its pages of metrics, health and version.
    Inspect "inspect" [quiet = true] { target: Target = f.target() }
    /// Maintenance.MoveLeader: the target becomes the leader.
    MoveLeader "move_leader" [one = true, needs = &[Feature::MoveLeader, Feature::Clusters]] {
        target: Target = f.target()
    }
    /// Maintenance.Alarm: raises NOSPACE for the member, so that the cluster refuses writes.
    AlarmRaise "alarm_raise" [one = true, needs = &[Feature::Alarm]] { target: Target = f.target() }
    /// Maintenance.Alarm: takes every alarm of the member back.
    AlarmClear "alarm_clear" [one = true, needs = &[Feature::Alarm]] { target: Target = f.target() }
    /// Maintenance.Alarm: raises CORRUPT for the member, so that the cluster serves nobody, and takes it back
    /// some time later.
    CorruptAlarm "corrupt_alarm" [one = true, needs = &[Feature::Alarm]] {
        target: Target = f.target(),
        for_ms: u64 = f.millis("for", MS..=HOUR, 100 * MS)
    }
    /// Auth off, as root.
    AuthDisable "auth_disable" [needs = &[Feature::Auth]]
    /// Auth on again.
    AuthEnable "auth_enable" [needs = &[Feature::Auth]]
    /// Leases granted by the harness, each with one key, and then revoked, one after the other.
    LeaseChurn "lease_churn" [needs = &[Feature::Lease]] {
        count: u32 = f.count("count", 1..=10_000, "how many") as u32,
        prefix: String = f.string("prefix")
    }
    /// Transactions of a put and a hundred reads of all keys, sorted by value, one after the other: slow
    /// for the member that is asked, while etcd's others leave the reads out.
    SortedReads "sorted_reads" [one = true, needs = &[Feature::Txn, Feature::AllKeys]] {
        target: Target = f.target(),
        count: u32 = f.count("count", 1..=10_000, 1) as u32
    }
    /// SIGKILL of every member at the same time, then a restart of all on their data.
    PowerCycle "power_cycle" [effect = "was killed with all others"] { down_ms: u64 = f.millis("down", 0..=HOUR, 100 * MS) }
    /// SIGKILL of every member at the same time, and a restart of one with `--force-new-cluster`: it
    /// begins anew alone, and the others never come back.
    ForceNewCluster "force_new_cluster" [one = true, needs = &[Feature::ForceNewCluster], effect = "was made a cluster of its own"] {
        target: Target = f.target()
    }
    /// SIGTERM and restart of one member after the other, each only when the one before serves.
    RollingRestart "rolling_restart" [effect = "was restarted"] { target: Target = f.target() }
    /// The members' next start uses this binary, named as for `--store`: an upgrade or a downgrade.
    /// Its pin is among the plan's `swaps`.
    Swap "swap" { target: Target = f.target(), store: String = f.store("store") }
    /// Maintenance.Downgrade, where members are to run an older minor release next: asks for it, and
    /// waits until the data of each are ready. Does nothing where the store is no older.
    Downgrade "downgrade" [needs = &[Feature::Downgrade]] { store: String = f.store("store") }
    /// Maintenance.Downgrade to the minor release before, taken back before a member runs that.
    DowngradeCancel "downgrade_cancel" [needs = &[Feature::Downgrade]]
    /// Wait until every member knows that the cluster is of the release that all run, and that no
    /// downgrade is under way.
    WaitClusterVersion "wait_cluster_version" [needs = &[Feature::Downgrade], quiet = true]
    /// Set a failpoint of a binary that was built with gofail, by gofail's terms, for example
    /// `1*sleep(100)`; empty ones clear it.
    Gofail "gofail" {
        target: Target = f.target(),
        failpoint: String = f.string("failpoint"),
        terms: String = f.string("terms")
    }
    /// Power off: SIGKILL of the members at the same time, and their disks lose what was not
    /// synced. They stay down until a `restart`.
    PowerLoss "power_loss" [until = Some("restart"), effect = "lost power"] (PowerLoss)
    /// Flip one bit of a record in the log of a member that is down. The same again flips it back, if the log is as
    /// it was.
    FlipBit "flip_bit" [one = true, needs = &[Feature::EtcdLog], effect = "had a bit of its log flipped"] {
        target: Target = f.target(),
        part: RecordPart = f.pick("part", "part of a record", &RecordPart::ALL)
    }
    /// Make members' disks fail in some operations.
    DiskFault "disk_fault" [effect = "had a failing disk"] (DiskFault)
    /// Take every disk fault back.
    DiskHeal "disk_heal" { target: Target = f.target() }
    /// Undo every fault, start who is down, let clients go on; and wait until all members serve and have
    /// caught up.
    Heal "heal" [quiet = true]
    /// Clients send nothing any more; waits until each has the answer to its last request.
    ClientsPause "clients_pause" [quiet = true]
    /// Clients go on.
    ClientsResume "clients_resume" [quiet = true]
    /// Nothing, for `after`.
    Sleep "sleep" [quiet = true]
}

impl Action {
    pub fn about(&self) -> &'static About {
        about(self.name()).unwrap_or_else(|| unreachable!("one row makes variant and name"))
    }
}

/// The row of the action of this name.
pub fn about(name: &str) -> Option<&'static About> {
    ACTIONS.iter().find(|row| row.name == name)
}
