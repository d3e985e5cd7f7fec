//! Typed access to the `action` field of a [`FaultRecord`].

use crate::FaultRecord;

macro_rules! fault_actions {
    ($($(#[$doc:meta])* $variant:ident $name:literal,)+) => {
        /// The recorded actions that checks and reports treat specially. Records store names, so that they can also
        /// hold the actions of later releases and of imported histories.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        #[non_exhaustive]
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
        }
    };
}

fault_actions! {
    /// An armed fault or a failpoint triggered. Recorded under the index of the step that set it.
    Hit "hit",
    /// An optional fault had nothing to act on. See [`FaultAction::no_effect_detail`].
    NoEffect "no_effect",
    BlackholeMember "blackhole_member",
    CompactPastWatches "compact_past_watches",
    Cut "cut",
    Defragment "defragment",
    ExpireLeases "expire_leases",
    ExpireTokens "expire_tokens",
    ForceNewCluster "force_new_cluster",
    Heal "heal",
    Kill "kill",
    LoseResponse "lose_response",
    MemberAdd "member_add",
    MemberPromote "member_promote",
    MemberRemove "member_remove",
    MemberUpdate "member_update",
    Pause "pause",
    PowerCycle "power_cycle",
    Restore "restore",
    RollingRestart "rolling_restart",
    Sleep "sleep",
    Swap "swap",
    Terminate "terminate",
    WaitCaughtUp "wait_caught_up",
    WaitClusterVersion "wait_cluster_version",
    /// A member exited at its first start, and its command or flags may be the reason.
    FailedStart "failed_start",
    Backup "backup",
    DamageFiles "damage_files",
    RestoreBackup "restore_backup",
    RollBack "roll_back",
    /// The rest of the run was skipped.
    Run "run",
    /// The rest of the traffic and its steps were skipped.
    Traffic "traffic",
    /// The member that is added next has the name and addresses of the step's target.
    ReuseAddress "reuse_address",
}

impl FaultAction {
    /// The end of the `detail` of a step after which members that lack committed entries can form a majority.
    pub const UNPROTECTED: &str = "too few members are known to have all committed entries";

    pub fn from_name(name: &str) -> Option<Self> {
        Self::ALL
            .iter()
            .copied()
            .find(|action| action.name() == name)
    }

    /// Whether the action starts a new Raft log, whose state may lack acknowledged changes.
    pub fn replaces_cluster(self) -> bool {
        matches!(
            self,
            Self::Restore | Self::RestoreBackup | Self::ForceNewCluster
        )
    }

    pub fn changes_membership(self) -> bool {
        matches!(
            self,
            Self::MemberAdd
                | Self::MemberPromote
                | Self::MemberRemove
                | Self::MemberUpdate
                | Self::ForceNewCluster
        )
    }

    pub fn is_wait(self) -> bool {
        matches!(
            self,
            Self::Sleep | Self::WaitCaughtUp | Self::WaitClusterVersion
        )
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
