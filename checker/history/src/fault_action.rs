//! The table of actions: one row says what each action is. No column has a default.
//!
//! * `role`: whether it is a fault, and the phrase by which reports name it.
//! * `lasts`: what ends its effect. `Until[Resume]` means until a `resume` on the same member; `heal` ends every fault.
//! * `target`: the state that the target must be in. `Running` needs a process, and `Serving` one that also responds.
//! * `selects`: what the target may be, besides one current member.
//! * `process` and `touches`: what it does to the member's process, and what else it changes.
//! * `delivery`: how it is carried out, which decides how it overlaps with other steps.
//! * `control`: what gauntlet must be able to do with members.
//! * `uses`: where it can appear, besides the steps of a scenario.
//!
//! [`action_traits`](crate::action_traits) defines the values. If the answer depends on a step's fields, the row has the
//! most disruptive case, and `Action::traits` in the crate `scenarios` narrows it. Add new rows at the end, since the
//! order determines the discriminants.

use crate::FaultRecord;
use crate::action_traits::{
    Control, Delivery, Lasts, ProcessChange, RemoteCommand, Role, Selects, TargetState, Touches,
    Traits, Use,
};

macro_rules! fault_actions {
    ($(
        $(#[$doc:meta])* $variant:ident $name:literal
        role: $role:ident $(($words:literal))?,
        lasts: $lasts:ident $([$($end:ident),+])?,
        target: $target:ident,
        selects: [$($selects:ident),*],
        process: $process:ident,
        touches: [$($touches:ident),*],
        delivery: $delivery:ident,
        control: $control:ident $(($command:ident))?,
        uses: [$($use:ident),*];
    )+) => {
        /// The actions of steps, and the other entries of `faults.jsonl`. Records store names, so that they can also
        /// hold the actions of later releases and of imported histories.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        pub enum FaultAction {
            $($(#[$doc])* $variant,)+
        }

        impl FaultAction {
            pub const ALL: &[Self] = &[$(Self::$variant),+];

            /// The name in `faults.jsonl`.
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $name,)+
                }
            }

            pub fn from_name(name: &str) -> Option<Self> {
                match name {
                    $($name => Some(Self::$variant),)+
                    _ => None,
                }
            }

            pub const fn traits(self) -> Traits {
                match self {
                    $(Self::$variant => Traits {
                        role: Role::$role $(($words))?,
                        lasts: Lasts::$lasts $((&[$(Self::$end),+]))?,
                        target: TargetState::$target,
                        selects: &[$(Selects::$selects),*],
                        process: ProcessChange::$process,
                        touches: &[$(Touches::$touches),*],
                        delivery: Delivery::$delivery,
                        control: Control::$control $((RemoteCommand::$command))?,
                        uses: &[$(Use::$use),*],
                    },)+
                }
            }
        }
    };
}

fault_actions! {
    /// An armed fault or a failpoint triggered. Recorded under the index of the step that set it.
    Hit "hit"
        role: Record, lasts: OwnStep, target: NoTarget, selects: [],
        process: Unchanged, touches: [], delivery: Instant, control: Nothing, uses: [];
    /// An optional fault had nothing to act on. See [`FaultAction::no_effect_detail`].
    NoEffect "no_effect"
        role: Record, lasts: OwnStep, target: NoTarget, selects: [],
        process: Unchanged, touches: [], delivery: Instant, control: Nothing, uses: [];
    BlackholeMember "blackhole_member"
        role: Fault("was black-holed"), lasts: OwnStep, target: NoTarget, selects: [],
        process: Unchanged, touches: [Links, Clients], delivery: FollowsClients, control: Command(Partition), uses: [OnRequest];
    CompactPastWatches "compact_past_watches"
        role: Fault("was compacted past its watches"), lasts: OwnStep, target: NoTarget, selects: [],
        process: Unchanged, touches: [Keys, Clients], delivery: FollowsClients, control: Nothing, uses: [OnRequest];
    Cut "cut"
        role: Fault("was cut off"), lasts: Until[HealNetwork], target: Any, selects: [Several, Removed, Joining, Service],
        process: Unchanged, touches: [Links], delivery: Instant, control: Command(Partition), uses: [BeforeStart, OnRequest, Generated];
    Defragment "defragment"
        role: Fault("was defragmented"), lasts: OwnStep, target: Serving, selects: [Several],
        process: Unchanged, touches: [Database], delivery: EachTarget, control: Nothing, uses: [OnRequest, Generated];
    ExpireLeases "expire_leases"
        role: Fault("was unreachable until leases expired"), lasts: OwnStep, target: NoTarget, selects: [],
        process: Unchanged, touches: [Clients], delivery: FollowsClients, control: Nothing, uses: [OnRequest];
    ExpireTokens "expire_tokens"
        role: Fault("invalidated its auth tokens"), lasts: OwnStep, target: NoTarget, selects: [],
        process: Unchanged, touches: [Clients], delivery: FollowsClients, control: Nothing, uses: [OnRequest];
    ForceNewCluster "force_new_cluster"
        role: Fault("was restarted with --force-new-cluster"), lasts: Permanently, target: Any, selects: [Removed],
        process: Restarts, touches: [Cluster, Membership], delivery: Procedure, control: Local, uses: [OnRequest, Generated];
    Heal "heal"
        role: Reset, lasts: OwnStep, target: NoTarget, selects: [],
        process: Recovers, touches: [], delivery: Procedure, control: Nothing, uses: [OnRequest];
    Kill "kill"
        role: Fault("was killed"), lasts: Until[Restart], target: Running, selects: [Several, Removed, Service],
        process: Kills, touches: [], delivery: Instant, control: Command(Kill), uses: [OnRequest, Generated];
    LoseResponse "lose_response"
        role: Fault("lost the response to a write"), lasts: OwnStep, target: NoTarget, selects: [],
        process: Unchanged, touches: [Clients], delivery: FollowsClients, control: Nothing, uses: [OnRequest];
    MemberAdd "member_add"
        role: Fault("joined the cluster"), lasts: Permanently, target: NoTarget, selects: [],
        process: Starts, touches: [Membership], delivery: AnyVoter, control: Local, uses: [OnRequest, Generated];
    MemberPromote "member_promote"
        role: Fault("was promoted"), lasts: Permanently, target: Any, selects: [Several],
        process: Unchanged, touches: [Membership], delivery: AnyVoter, control: Nothing, uses: [OnRequest, Generated];
    MemberRemove "member_remove"
        role: Fault("was removed"), lasts: Permanently, target: Any, selects: [Several],
        process: Leaves, touches: [Membership], delivery: AnyVoter, control: Local, uses: [OnRequest, Generated];
    MemberUpdate "member_update"
        role: Fault("got a second peer URL"), lasts: Permanently, target: Any, selects: [Several],
        process: Unchanged, touches: [Membership], delivery: AnyVoter, control: Local, uses: [OnRequest, Generated];
    Pause "pause"
        role: Fault("was paused"), lasts: Until[Resume], target: Running, selects: [Several, Removed, Service],
        process: Pauses, touches: [], delivery: Instant, control: Command(Pause), uses: [OnRequest, Generated];
    PowerCycle "power_cycle"
        role: Fault("was killed with all others"), lasts: OwnStep, target: NoTarget, selects: [],
        process: Restarts, touches: [], delivery: Procedure, control: Command(Kill), uses: [OnRequest, Generated];
    Restore "restore"
        role: Fault("was restored from its snapshot"), lasts: OwnStep, target: Serving, selects: [],
        process: Restarts, touches: [Cluster, Files], delivery: Procedure, control: PlainFiles, uses: [OnRequest];
    RollingRestart "rolling_restart"
        role: Fault("was restarted"), lasts: OwnStep, target: Any, selects: [Several],
        process: Restarts, touches: [], delivery: Procedure, control: Command(Stop), uses: [OnRequest, Generated];
    Sleep "sleep"
        role: Wait, lasts: OwnStep, target: NoTarget, selects: [],
        process: Unchanged, touches: [], delivery: Procedure, control: Nothing, uses: [];
    Swap "swap"
        role: Setting, lasts: Permanently, target: Any, selects: [Several, Joining],
        process: Unchanged, touches: [Release], delivery: Instant, control: Local, uses: [];
    Terminate "terminate"
        role: Fault("was shut down"), lasts: Until[Restart], target: Running, selects: [Several, Removed, Service],
        process: ShutsDown, touches: [], delivery: Procedure, control: Command(Stop), uses: [OnRequest, Generated];
    WaitCaughtUp "wait_caught_up"
        role: Wait, lasts: OwnStep, target: Serving, selects: [Several],
        process: Unchanged, touches: [], delivery: Procedure, control: Nothing, uses: [OnRequest];
    WaitClusterVersion "wait_cluster_version"
        role: Wait, lasts: OwnStep, target: NoTarget, selects: [],
        process: Unchanged, touches: [], delivery: Procedure, control: Nothing, uses: [OnRequest];
    /// A member exited at its first start, and its command or flags may be the reason.
    FailedStart "failed_start"
        role: Record, lasts: OwnStep, target: NoTarget, selects: [],
        process: Unchanged, touches: [], delivery: Instant, control: Nothing, uses: [];
    Backup "backup"
        role: Probe, lasts: OwnStep, target: Serving, selects: [],
        process: Unchanged, touches: [], delivery: Procedure, control: Local, uses: [];
    DamageFiles "damage_files"
        role: Fault("had its files damaged"), lasts: Permanently, target: Stopped, selects: [Several],
        process: MayExit, touches: [Files], delivery: Procedure, control: PlainFiles, uses: [OnRequest];
    RestoreBackup "restore_backup"
        role: Fault("was restored from a backup"), lasts: Permanently, target: Stopped, selects: [Several],
        process: Unchanged, touches: [Cluster, Files], delivery: Procedure, control: PlainFiles, uses: [];
    RollBack "roll_back"
        role: Fault("was rolled back to an earlier copy"), lasts: Permanently, target: Stopped, selects: [Several],
        process: MayExit, touches: [Files], delivery: Procedure, control: PlainFiles, uses: [OnRequest];
    /// The rest of the run was skipped.
    Run "run"
        role: Record, lasts: OwnStep, target: NoTarget, selects: [],
        process: Unchanged, touches: [], delivery: Instant, control: Nothing, uses: [];
    /// The rest of the traffic and its steps were skipped.
    Traffic "traffic"
        role: Record, lasts: OwnStep, target: NoTarget, selects: [],
        process: Unchanged, touches: [], delivery: Instant, control: Nothing, uses: [];
    /// The member that is added next has the name and addresses of the step's target.
    ReuseAddress "reuse_address"
        role: Setting, lasts: OwnStep, target: Any, selects: [Removed],
        process: Unchanged, touches: [], delivery: Procedure, control: Local, uses: [OnRequest];
    Resume "resume"
        role: Undo("pauses"), lasts: OwnStep, target: Any, selects: [Several, Removed, Service],
        process: Resumes, touches: [], delivery: Instant, control: Nothing, uses: [OnRequest];
    Restart "restart"
        role: Undo("kills or terminates"), lasts: OwnStep, target: Any, selects: [Several, Removed, Service],
        process: Starts, touches: [], delivery: Procedure, control: Nothing, uses: [OnRequest];
    SlowLink "slow_link"
        role: Fault("had slow links"), lasts: Until[HealNetwork], target: Any, selects: [Several, Removed, Joining, Service],
        process: Unchanged, touches: [Links], delivery: Instant, control: Command(Slow), uses: [BeforeStart, OnRequest, Generated];
    DropConnections "drop_connections"
        role: Fault("lost its connections"), lasts: OwnStep, target: Running, selects: [Several, Removed, Service],
        process: Unchanged, touches: [Links], delivery: Instant, control: Command(Reset), uses: [OnRequest, Generated];
    HealNetwork "heal_network"
        role: Undo("cuts or slows"), lasts: OwnStep, target: Any, selects: [Several, Removed, Service],
        process: Unchanged, touches: [Links], delivery: Instant, control: Nothing, uses: [OnRequest];
    FlapConnections "flap_connections"
        role: Fault("lost its clients repeatedly"), lasts: OwnStep, target: NoTarget, selects: [],
        process: Unchanged, touches: [Clients], delivery: FollowsClients, control: Nothing, uses: [OnRequest];
    Accounts "accounts"
        role: Load, lasts: OwnStep, target: NoTarget, selects: [],
        process: Unchanged, touches: [Accounts], delivery: AnyVoter, control: Nothing, uses: [OnRequest, Generated];
    GrantPermission "grant_permission"
        role: Load, lasts: Until[RevokePermission], target: NoTarget, selects: [],
        process: Unchanged, touches: [Accounts], delivery: AnyVoter, control: Nothing, uses: [OnRequest, Generated];
    RevokePermission "revoke_permission"
        role: Fault("revoked a permission"), lasts: Permanently, target: NoTarget, selects: [],
        process: Unchanged, touches: [Accounts], delivery: AnyVoter, control: Nothing, uses: [OnRequest];
    Puts "puts"
        role: Load, lasts: OwnStep, target: NoTarget, selects: [],
        process: Unchanged, touches: [Keys], delivery: AnyVoter, control: Nothing, uses: [OnRequest, Generated];
    FillLog "fill_log"
        role: Fault("had its WAL filled"), lasts: OwnStep, target: NoTarget, selects: [],
        process: Unchanged, touches: [Keys], delivery: AnyVoter, control: Nothing, uses: [OnRequest, Generated];
    Compact "compact"
        role: Fault("was compacted"), lasts: OwnStep, target: NoTarget, selects: [],
        process: Unchanged, touches: [Keys], delivery: AnyVoter, control: Nothing, uses: [OnRequest, Generated];
    Arm "arm"
        role: ArmedFault, lasts: Until[Disarm], target: Running, selects: [Several, Joining],
        process: MayExit, touches: [Threads, Disk], delivery: Instant, control: Local, uses: [BeforeStart];
    Disarm "disarm"
        role: Reset, lasts: OwnStep, target: NoTarget, selects: [],
        process: Unchanged, touches: [Threads], delivery: Instant, control: Nothing, uses: [OnRequest];
    Release "release"
        role: Reset, lasts: OwnStep, target: NoTarget, selects: [],
        process: Unchanged, touches: [Threads], delivery: Instant, control: Nothing, uses: [OnRequest];
    Snapshot "snapshot"
        role: Fault("was asked for a snapshot"), lasts: OwnStep, target: Serving, selects: [Several],
        process: Unchanged, touches: [], delivery: EachTarget, control: Nothing, uses: [OnRequest, Generated];
    Inspect "inspect"
        role: Probe, lasts: OwnStep, target: Serving, selects: [Several],
        process: Unchanged, touches: [], delivery: EachTarget, control: Started, uses: [OnRequest, Generated];
    MoveLeader "move_leader"
        role: Fault("was made the leader"), lasts: Permanently, target: Serving, selects: [],
        process: Unchanged, touches: [Leadership], delivery: Leader, control: Nothing, uses: [OnRequest, Generated];
    AlarmRaise "alarm_raise"
        role: Fault("had the NOSPACE alarm raised"), lasts: Until[AlarmClear], target: Any, selects: [Several],
        process: Unchanged, touches: [Alarms], delivery: AnyVoter, control: Nothing, uses: [OnRequest, Generated];
    AlarmClear "alarm_clear"
        role: Reset, lasts: OwnStep, target: Any, selects: [Several],
        process: Unchanged, touches: [Alarms], delivery: AnyVoter, control: Nothing, uses: [OnRequest];
    CorruptAlarm "corrupt_alarm"
        role: Fault("had the CORRUPT alarm raised"), lasts: OwnStep, target: Any, selects: [],
        process: Unchanged, touches: [Alarms], delivery: AnyVoter, control: Nothing, uses: [OnRequest, Generated];
    AuthDisable "auth_disable"
        role: Fault("had auth disabled"), lasts: Until[AuthEnable], target: NoTarget, selects: [],
        process: Unchanged, touches: [Accounts], delivery: AnyVoter, control: Nothing, uses: [OnRequest, Generated];
    AuthEnable "auth_enable"
        role: Reset, lasts: OwnStep, target: NoTarget, selects: [],
        process: Unchanged, touches: [Accounts], delivery: AnyVoter, control: Nothing, uses: [OnRequest];
    LeaseChurn "lease_churn"
        role: Load, lasts: OwnStep, target: NoTarget, selects: [],
        process: Unchanged, touches: [Keys, Leases], delivery: AnyVoter, control: Nothing, uses: [OnRequest, Generated];
    SortedReads "sorted_reads"
        role: Fault("was slowed by sorted reads"), lasts: OwnStep, target: Serving, selects: [Several],
        process: Unchanged, touches: [Keys, Threads], delivery: EachTarget, control: Nothing, uses: [OnRequest, Generated];
    UnhelpfulClients "unhelpful_clients"
        role: Fault("had unhelpful clients"), lasts: OwnStep, target: Serving, selects: [Several],
        process: Unchanged, touches: [Clients], delivery: Procedure, control: Local, uses: [];
    Downgrade "downgrade"
        role: Setting, lasts: OwnStep, target: NoTarget, selects: [],
        process: Unchanged, touches: [Release], delivery: Procedure, control: Nothing, uses: [];
    DowngradeCancel "downgrade_cancel"
        role: Fault("began and canceled a downgrade"), lasts: OwnStep, target: NoTarget, selects: [],
        process: Unchanged, touches: [Release], delivery: Procedure, control: Nothing, uses: [OnRequest];
    Gofail "gofail"
        role: ArmedFault, lasts: Until[Gofail], target: Running, selects: [Several],
        process: MayExit, touches: [Threads, Disk], delivery: Instant, control: Local, uses: [];
    PowerLoss "power_loss"
        role: Fault("lost power"), lasts: Until[Restart], target: Any, selects: [Several, Service],
        process: Kills, touches: [], delivery: Procedure, control: SimulatedDisk, uses: [OnRequest, Generated];
    FlipBit "flip_bit"
        role: Fault("had a bit of its WAL flipped"), lasts: Until[FlipBit], target: Stopped, selects: [],
        process: MayExit, touches: [Files], delivery: Procedure, control: Local, uses: [];
    CorruptValue "corrupt_value"
        role: Fault("had a value corrupted"), lasts: Until[RepairValue], target: Any, selects: [],
        process: MayExit, touches: [Files], delivery: Procedure, control: PlainFiles, uses: [];
    RepairValue "repair_value"
        role: Undo("corrupts a value of"), lasts: OwnStep, target: Any, selects: [],
        process: Unchanged, touches: [Files], delivery: Procedure, control: Nothing, uses: [];
    Request "request"
        role: Expectation, lasts: OwnStep, target: Any, selects: [Several, Removed],
        process: Unchanged, touches: [Keys, Leases, Accounts, Alarms], delivery: Procedure, control: Started, uses: [];
    Expect "expect"
        role: Expectation, lasts: OwnStep, target: Any, selects: [Several, Removed],
        process: Unchanged, touches: [], delivery: Procedure, control: Nothing, uses: [];
    TokenLifetime "token_lifetime"
        role: Expectation, lasts: OwnStep, target: Serving, selects: [],
        process: Unchanged, touches: [], delivery: Procedure, control: Nothing, uses: [];
    DiskFault "disk_fault"
        role: Fault("had a disk fault"), lasts: Until[DiskHeal, Disarm], target: Any, selects: [Several, Joining],
        process: MayExit, touches: [Disk], delivery: Instant, control: SimulatedDisk, uses: [BeforeStart];
    DiskHeal "disk_heal"
        role: Reset, lasts: OwnStep, target: Any, selects: [Several],
        process: Unchanged, touches: [Disk], delivery: Instant, control: SimulatedDisk, uses: [OnRequest];
    ClientsPause "clients_pause"
        role: Setting, lasts: Until[ClientsResume], target: NoTarget, selects: [],
        process: Unchanged, touches: [Clients], delivery: Procedure, control: Nothing, uses: [];
    ClientsResume "clients_resume"
        role: Reset, lasts: OwnStep, target: NoTarget, selects: [],
        process: Unchanged, touches: [Clients], delivery: Instant, control: Nothing, uses: [];
    Survey "survey"
        role: Probe, lasts: OwnStep, target: Serving, selects: [],
        process: Unchanged, touches: [Keys], delivery: Procedure, control: Started, uses: [];
    CopyFiles "copy_files"
        role: Probe, lasts: OwnStep, target: Any, selects: [Several],
        process: Unchanged, touches: [], delivery: Procedure, control: PlainFiles, uses: [OnRequest];
    DelayThreads "delay_threads"
        role: ArmedFault, lasts: Until[Disarm], target: Any, selects: [Several],
        process: Unchanged, touches: [Threads], delivery: Procedure, control: Local, uses: [];
    RestoreOptions "restore_options"
        role: Setting, lasts: OwnStep, target: NoTarget, selects: [],
        process: Unchanged, touches: [], delivery: Instant, control: Local, uses: [OnRequest];
    Clock "clock"
        role: Fault("had its clock shifted"), lasts: Until[Clock], target: Any, selects: [Several, Joining],
        process: Unchanged, touches: [Clock], delivery: Procedure, control: Command(Clock), uses: [BeforeStart, Generated];
    CompareMembers "compare_members"
        role: Probe, lasts: OwnStep, target: Any, selects: [Several],
        process: Unchanged, touches: [], delivery: Procedure, control: Started, uses: [];
    DiskSync "disk_sync"
        role: Setting, lasts: OwnStep, target: Serving, selects: [Several],
        process: Unchanged, touches: [], delivery: Procedure, control: SimulatedDisk, uses: [];
}

impl FaultAction {
    /// The end of the `detail` of a step after which members that lack committed entries can form a majority.
    pub const UNPROTECTED: &str = "too few members are known to have all committed entries";

    /// Whether the action starts a new Raft log, whose state may lack acknowledged changes.
    pub fn replaces_cluster(self) -> bool {
        self.traits().touches(Touches::Cluster)
    }

    pub fn changes_membership(self) -> bool {
        self.traits().touches(Touches::Membership)
    }

    pub fn is_wait(self) -> bool {
        self.traits().role == Role::Wait
    }

    /// The `detail` of a fault that had nothing to act on. Its form, `ACTION: REASON`, is part of the file format.
    pub fn no_effect_detail(action: &str, reason: &str) -> String {
        format!("{action}: {reason}")
    }

    /// The action's name in a [`no_effect_detail`](Self::no_effect_detail).
    pub fn name_in_no_effect_detail(detail: &str) -> Option<&str> {
        detail.split_once(':').map(|(action, _)| action)
    }
}

impl FaultRecord {
    /// The step's action, if it is a [`FaultAction`].
    pub fn action(&self) -> Option<FaultAction> {
        match self {
            Self::Fault { action, .. } => FaultAction::from_name(action),
            Self::Header(_) | Self::Footer(_) => None,
        }
    }

    /// The reason, if this is a [`FaultAction::FailedStart`].
    pub fn failed_start(&self) -> Option<&str> {
        match self {
            Self::Fault { action, detail, .. } if action == FaultAction::FailedStart.name() => {
                Some(detail)
            }
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_action_that_ends_a_fault_is_named_by_one() {
        for action in FaultAction::ALL {
            let ends = |other: &FaultAction| other.traits().ended_by().contains(action);
            // `heal` ends every fault, and `release` only the current hits of one.
            let is_general = matches!(action, FaultAction::Heal | FaultAction::Release);
            if action.traits().ends_fault() && !is_general {
                assert!(FaultAction::ALL.iter().any(ends), "{action:?}");
            }
        }
    }

    #[test]
    fn stored_forms_stay_readable() {
        assert_eq!(FaultAction::from_name("hit"), Some(FaultAction::Hit));
        assert_eq!(FaultAction::from_name("hit twice"), None);
        let detail = FaultAction::no_effect_detail("expire_leases", "m1: none");
        assert_eq!(detail, "expire_leases: m1: none");
        assert_eq!(
            FaultAction::name_in_no_effect_detail(&detail),
            Some("expire_leases")
        );
    }
}
