//! Preconditions: events that must occur in a run before a finding for it to match a known bug's signature. This module
//! defines them and searches the run's records for them.
//!
//! Preconditions are found in requests, responses, log lines, exits and verified faults, whichever step or client
//! caused them. A crash state counts as a kill or a power loss. Snapshots are read from the `info` lines of a member's
//! log; before format 1.12, a member that joined or was away counts as having received one.
//!
//! A transaction that only deletes keys which never existed does not meet `refused-read-in-txn`. For an event that a
//! watch skipped, `damaged-database` needs an event from before the damage.

mod carry;
mod compaction;
mod crash_states;
mod defragmentation;
mod effects;
mod emptied;
mod membership;
mod permission_race;
mod power_loss;
mod rejected_reads;
mod renewals;
mod responses;
mod snapshots;
mod stalls;
mod stops;
mod watches;

use api::errors;

use self::carry::Carried;
pub(crate) use self::carry::select_preconditions;
use self::compaction::{
    compacted_delete, compacted_past, compacted_rewrite, compaction_before, deletes,
    interrupted_compaction, killed_in_compaction, rewritten,
};
use self::crash_states::CrashRule;
pub(crate) use self::crash_states::loses_power;
use self::defragmentation::defragmented_behind;
pub(super) use self::effects::all as all_effects;
pub(crate) use self::effects::select_effects;
use self::emptied::emptied;
pub use self::rejected_reads::writes_with_rejectable_read;
use self::rejected_reads::{has_rejected_read, rejected_read_in_txn};
use self::renewals::renewed_at_deadline;
use super::members;
use crate::history::words::{and, moment};
use crate::history::{EffectKind, FaultAction, ProcessEvent, ProcessEventKind, Request};
use crate::run::{Class, Damage, Op, OperationId, Run};
use crate::verdict::{Finding, FindingKind};

/// The event that satisfies a precondition.
pub(super) struct Trigger {
    pub(super) at: u64,
    /// Describes the event, worded to follow "after".
    pub(super) text: String,
}

const SECOND_NS: u64 = 1_000_000_000;

/// What a precondition says about a bug.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    /// An earlier event on a faulty member.
    Event,
    /// An earlier event that can affect a majority of the members. The one member that differs from the rest may then be the
    /// correct one, and a member of a fixed release can receive the damage in a snapshot.
    SharedEvent,
    /// It confirms the cause of a kind of finding that describes the bug's whole effect. The signature then works like
    /// one without preconditions.
    Confirmation,
    /// It says which response is wrong, such as "the first events of a watch". The bug leaves the stored data intact.
    Response,
    /// A property of the whole run.
    Setting,
}

/// Defines [`Precondition`]. A row is a variant, its name in files, its meaning, the function that finds it, its [`Kind`],
/// when a crash state meets it ([`CrashRule`]), and what a long run carries into later segments for it ([`Carried`]).
macro_rules! preconditions {
    ($(
        $variant:ident $name:literal $meaning:literal = $find:path,
        kind: $kind:ident, crash: $crash:ident, carries: $carries:ident;
    )+) => {
        /// A condition that a signature's `after` can name, besides the actions of plans.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        #[non_exhaustive]
        pub enum Precondition { $(#[doc = $meaning] $variant,)+ }

        pub const PRECONDITIONS: &[(&str, &str)] = &[$(($name, $meaning)),+];

        const CARRIED: &[Carried] = &[$(Carried::$carries),+];

        impl Precondition {
            pub fn from_name(name: &str) -> Option<Self> {
                match name { $($name => Some(Self::$variant),)+ _ => None }
            }

            fn find(self, run: &Run<'_>, finding: &Finding, since: u64) -> Option<Trigger> {
                match self { $(Self::$variant => $find(run, finding, since)),+ }
            }

            fn kind(self) -> Kind {
                match self { $(Self::$variant => Kind::$kind),+ }
            }

            fn crash_rule(self) -> CrashRule {
                match self { $(Self::$variant => CrashRule::$crash),+ }
            }
        }
    };
}

preconditions! {
    CompactedRewrite "compacted-rewrite" "a compaction at the revision of a transaction that deleted a key and put it again"
        = compacted_rewrite, kind: Event, crash: Never, carries: CompactedRewrites;
    CompactedDelete "compacted-delete" "a compaction at the revision of a delete, which is one of the finding's revisions; for a skipped event, its own"
        = compacted_delete, kind: Event, crash: Never, carries: CompactedDeletes;
    RejectedReadInTxn "refused-read-in-txn" "a faulty member rejected a transaction with a write while applying it, and its read was forbidden or named a revision"
        = rejected_read_in_txn, kind: SharedEvent, crash: Never, carries: RejectedReads;
    NegativeLease "negative-lease" "a lease with a negative ID was granted"
        = negative_lease, kind: Event, crash: Never, carries: NegativeGrants;
    NegativeWatch "negative-watch" "a watch from revision -1 was opened on a faulty member"
        = negative_watch, kind: Event, crash: Never, carries: NegativeWatches;
    Killed "killed" "a faulty member exited without shutting down, for any reason"
        = killed, kind: Event, crash: Always, carries: Common;
    KilledInCompaction "killed-in-compaction" "a faulty member was killed within a second of a compaction request"
        = killed_in_compaction, kind: Event, crash: InCompaction, carries: InterruptedCompactions;
    InterruptedCompaction "interrupted-compaction" "any member was killed or stopped within ten seconds of a compaction request"
        = interrupted_compaction, kind: Event, crash: AfterCompaction, carries: InterruptedCompactions;
    KilledAlone "killed-alone" "the only voter was killed within a second of acknowledging the finding's writes"
        = killed_alone, kind: Event, crash: OfOnlyVoter, carries: Common;
    ForcedAfterWrite "forced-after-write" "a start with --force-new-cluster directly after the finding's writes"
        = forced_after_write, kind: Event, crash: Never, carries: Common;
    Away "away" "a faulty member was partitioned, paused or down while the others continued"
        = away, kind: Event, crash: Never, carries: Common;
    PromotedAndRemoved "promoted-and-removed" "a learner was promoted and then removed"
        = membership::promoted_and_removed, kind: Event, crash: Never, carries: Common;
    CompactedPast "compacted-past" "a compaction beyond one of the finding's revisions"
        = compacted_past, kind: Event, crash: Never, carries: Common;
    ReadTxnGivenUp "read-txn-given-up" "a read-only transaction got no response from a faulty member"
        = read_txn_given_up, kind: Event, crash: Never, carries: AbandonedReads;
    OutOfSpace "out-of-space" "a request was rejected because the store was out of space"
        = out_of_space, kind: Event, crash: Never, carries: SpaceRejections;
    CorruptCluster "corrupt-cluster" "a request was rejected because of the CORRUPT alarm"
        = corrupt_cluster, kind: Event, crash: Never, carries: CorruptRejections;
    Emptied "emptied" "a delete or a revocation left no key, and none was put until a second before the finding"
        = emptied, kind: Event, crash: Never, carries: Common;
    FirstEvents "first-events" "the finding is about a watch's first events, which have no previous values and were written before its creation was confirmed"
        = watches::first_events, kind: Response, crash: Never, carries: Common;
    LastEvents "last-events" "the finding is about a canceled watch's last events, which have no previous values"
        = watches::last_events, kind: Response, crash: Never, carries: Common;
    NegativeStream "negative-stream" "the finding is about a streamed range at a negative revision"
        = negative_stream, kind: Response, crash: Never, carries: Common;
    Tls "tls" "members serve clients over TLS"
        = tls, kind: Setting, crash: Never, carries: Common;
    DamagedDatabase "damaged-database" "damage_files changed the content of a faulty member's bbolt file"
        = damaged_database, kind: Event, crash: Never, carries: Common;
    PromotedInUpgrade "promoted-in-upgrade" "a promotion and a change of release, in either order"
        = membership::promoted_in_upgrade, kind: SharedEvent, crash: Never, carries: Common;
    KilledBeforeCommit "killed-before-commit" "the same as killed; a crash state must precede the first commit after a defragmentation"
        = killed, kind: Event, crash: BeforeCommit, carries: Common;
    DefragmentedBehind "defragmented-behind" "a faulty member defragmented while it was behind the others, and stopped later"
        = defragmented_behind, kind: Event, crash: Never, carries: Common;
    KilledCompactingDelete "killed-compacting-delete" "the same as killed-in-compaction, unless the finding is about a rejected write"
        = compaction::killed_compacting_delete, kind: Event, crash: InCompaction, carries: InterruptedCompactions;
    NewcomerLeadsWithAuth "newcomer-leads-with-auth" "auth was on, and the leader is a member that was added"
        = membership::newcomer_leads_with_auth, kind: Event, crash: Never, carries: Common;
    LearnerWithAuth "learner-with-auth" "auth was on, and a faulty member was added and is a learner or was removed, so that it got no auth probes"
        = membership::learner_with_auth, kind: Event, crash: Never, carries: Common;
    DeniedOnStream "denied-on-stream" "a watch on the same stream was denied permission, by a response with the ID of the finding's watch"
        = watches::denied_on_stream, kind: Event, crash: Never, carries: Common;
    RenewedAtDeadline "renewed-at-deadline" "the finding cites a successful renewal, and that one or an earlier one was in flight at the lease's deadline; one that timed out counts only if its member or the leader was stalled then"
        = renewed_at_deadline, kind: Event, crash: Never, carries: Common;
    ReceivedSnapshot "received-snapshot" "a faulty member received a snapshot from its leader"
        = snapshots::received_snapshot, kind: Event, crash: Never, carries: Common;
    ReceivedTwoSnapshots "received-two-snapshots" "a faulty member received two snapshots since its last start"
        = snapshots::received_two_snapshots, kind: Event, crash: Never, carries: Common;
    LeaderReceivedSnapshot "leader-received-snapshot" "the member that leads now received a snapshot"
        = snapshots::leader_received_snapshot, kind: Event, crash: Never, carries: Common;
    ChangedAccounts "changed-accounts" "users or roles were changed while the faulty member was in the cluster"
        = snapshots::changed_accounts, kind: Event, crash: Never, carries: Common;
    LostSnapshotName "lost-snapshot-name" "a power loss took the name of the file in which a faulty member received a snapshot"
        = power_loss::lost_snapshot_name, kind: Event, crash: Never, carries: Common;
    LostDatabaseName "lost-database-name" "a power loss took the rename of a faulty member's bbolt file"
        = power_loss::lost_database_name, kind: Event, crash: Never, carries: Common;
    LostFirstWalName "lost-first-wal-name" "a power loss took the name of a faulty member's first WAL file"
        = power_loss::lost_first_wal_name, kind: Event, crash: Never, carries: Common;
    LostWalData "lost-wal-data" "a faulty member lost power while its WAL had unsynced data"
        = power_loss::lost_wal_data, kind: Event, crash: Never, carries: Common;
    KilledUnderLoad "killed-under-load" "the same as killed"
        = killed, kind: Event, crash: Always, carries: Common;
    StoppedAfterAccounts "stopped-after-accounts" "a faulty member stopped after a change of users or roles, before it had certainly committed a later write"
        = stops::stopped_after_accounts, kind: Event, crash: Never, carries: Common;
    StoppedAfterDenial "stopped-after-denial" "a faulty member stopped after a request was denied at apply, before it had certainly committed a later write"
        = stops::stopped_after_denial, kind: Event, crash: Never, carries: Common;
    StoppedAfterAlarmList "stopped-after-alarm-list" "a faulty member stopped after the alarms or the auth status were read, before it had certainly committed a later write"
        = stops::stopped_after_alarm_list, kind: Event, crash: Never, carries: Common;
    StoppedAfterNoSpace "stopped-after-no-space" "a faulty member stopped after a rejection for lack of space, before it had certainly committed a later write"
        = stops::stopped_after_no_space, kind: Event, crash: Never, carries: Common;
    PurgedInShutdown "purged-in-shutdown" "a faulty member purged a WAL file while it shut down"
        = stops::purged_in_shutdown, kind: Event, crash: Never, carries: Common;
    FailedDefragmentation "failed-defragmentation" "a Defragment request to the faulty member's current process did not succeed"
        = stops::failed_defragmentation, kind: Event, crash: Never, carries: Common;
    FailedHash "failed-hash" "a Hash request to the faulty member's current process did not succeed"
        = stops::failed_hash, kind: Event, crash: Never, carries: Common;
    Defragmented "defragmented" "a faulty member got a Defragment request"
        = effects::defragmented, kind: Event, crash: Never, carries: Common;
    Compacted "compacted" "any member got a Compact request"
        = effects::compacted, kind: Event, crash: Never, carries: Common;
    OnceEmpty "once-empty" "a write left the store without keys, except those with leases"
        = effects::once_empty, kind: Event, crash: Never, carries: Common;
    LargeWrite "large-write" "a write had values of about 10 MiB or more"
        = effects::large_write, kind: Event, crash: Never, carries: Common;
    FlippedBit "flipped-bit" "a faulty member started with a flipped bit in its WAL"
        = effects::flipped_bit, kind: Event, crash: Never, carries: Common;
    CorruptedValue "corrupted-value" "a value was corrupted in any member's database"
        = effects::corrupted_value, kind: Event, crash: Never, carries: Common;
    Partitioned "partitioned" "a faulty member was cut off from a peer"
        = effects::partitioned, kind: Event, crash: Never, carries: Common;
    TriggeredFault "triggered-fault" "a faulty member triggered an armed fault"
        = effects::triggered_fault, kind: Event, crash: Never, carries: Common;
    FaultyDisk "faulty-disk" "a fault was injected into a faulty member's disk"
        = effects::faulty_disk, kind: Event, crash: Never, carries: Common;
    Restored "restored" "any member was restored from a backup"
        = effects::restored, kind: Event, crash: Never, carries: Common;
    ForcedNewCluster "forced-new-cluster" "a faulty member started with --force-new-cluster"
        = effects::forced_new_cluster, kind: Event, crash: Never, carries: Common;
    Joined "joined" "a faulty member joined the running cluster"
        = membership::joined, kind: Event, crash: Never, carries: Common;
    AddedLearner "added-learner" "a learner was added"
        = membership::added_learner, kind: Event, crash: Never, carries: Common;
    Removed "removed" "a request removed a faulty member"
        = effects::removed, kind: Event, crash: Never, carries: Common;
    FailedForwardedPromotion "failed-forwarded-promotion" "a promotion through a faulty follower failed"
        = membership::failed_forwarded_promotion, kind: Event, crash: Never, carries: Common;
    LearnerLeft "learner-left" "a faulty learner logged its removal, which no request asked for"
        = membership::learner_left, kind: Event, crash: Never, carries: Common;
    RejectedUpdate "rejected-update" "an update of a member's address failed"
        = effects::rejected_update, kind: Confirmation, crash: Never, carries: Common;
    ChangedRelease "changed-release" "a member started with a release that none had run before"
        = membership::changed_release, kind: Event, crash: Never, carries: Common;
    LeaderChanged "leader-changed" "the leader changed or exited since the previous precondition, or else within ten seconds before the finding"
        = responses::leader_changed, kind: Confirmation, crash: Never, carries: Common;
    LaggingLeader "lagging-leader" "the leader may not have applied the finding's first request when it got the last"
        = responses::lagging_leader, kind: Confirmation, crash: Never, carries: Common;
    EndlessTtl "endless-ttl" "the finding is about a remaining TTL of 9223372036 seconds"
        = responses::endless_ttl, kind: Confirmation, crash: Never, carries: Common;
    InTransaction "in-transaction" "the finding is about a transaction without a put"
        = responses::in_transaction, kind: Confirmation, crash: Never, carries: Common;
    RequestedProgress "requested-progress" "a progress notification was requested on the stream of the finding's watch"
        = responses::requested_progress, kind: Confirmation, crash: Never, carries: Common;
    ManyWatches "many-watches" "512 or more watches were open at once on a faulty member"
        = responses::many_watches, kind: Confirmation, crash: Never, carries: Common;
    LargeResponses "large-responses" "a faulty member sent large responses to ranges within ten seconds before the finding"
        = responses::large_responses, kind: Event, crash: Never, carries: Common;
    UnknownCause "unknown-cause" "never met: findings only resemble the bug"
        = unknown_cause, kind: Event, crash: Never, carries: Common;
    ShiftedLeaderClock "shifted-leader-clock" "the wall clock of a member that has led was shifted"
        = responses::shifted_leader_clock, kind: Confirmation, crash: Never, carries: Common;
    RepeatedReadIndex "repeated-read-index" "the finding's read was served in a term that had ended, within ten seconds after a ReadIndex request was retried"
        = responses::repeated_read_index, kind: Confirmation, crash: Never, carries: Common;
    ReusedAddress "reused-address" "a faulty member joined with the addresses of a removed member"
        = membership::reused_address, kind: Event, crash: Never, carries: Common;
    UnnoticedReplacement "unnoticed-replacement" "the same as reused-address, while a deposed leader had not learned of the current term, and the member has not restarted since"
        = membership::unnoticed_replacement, kind: Event, crash: Never, carries: Common;
    InstallingSnapshot "installing-snapshot" "a faulty member had received a snapshot, and had not yet both applied it and closed its old database"
        = snapshots::installing_snapshot, kind: Event, crash: Never, carries: Common;
    DeletedSnapshot "deleted-snapshot" "a faulty member deleted the database of a snapshot that it had received"
        = snapshots::deleted_snapshot, kind: Event, crash: Never, carries: Common;
    SavedOlderSnapshot "saved-older-snapshot" "in a faulty member's WAL, the snapshot that its crash message names follows a newer one"
        = snapshots::saved_older_snapshot, kind: Event, crash: Never, carries: Common;
    DeposedInStall "deposed-in-stall" "a faulty member was deposed while a pause, a hold or a disk fault stalled it, and knew its successor for at most two seconds when it queued the revocation; a longer wait needs 16 timed-out revocations in its log"
        = stalls::deposed_in_stall, kind: Event, crash: Never, carries: Common;
    CanceledAsCompacted "canceled-as-compacted" "the finding is about the cancellation of a watch as compacted; later preconditions count from the watch's start"
        = watches::canceled_as_compacted, kind: Event, crash: Never, carries: Common;
    OwnRequests "own-requests" "the run is a hunt, has clients other than gauntlet's traffic, or has a request step"
        = own_requests, kind: Confirmation, crash: Never, carries: Common;
    ReadDuringPermissionChange "read-during-permission-change" "a user's read through a faulty member overlapped a change of permissions, that member has not since restarted or received a snapshot, and it never both accepted and denied a user's writes under one revoked permission"
        = permission_race::read_during_permission_change, kind: Event, crash: Never, carries: Common;
    LostInstallation "lost-installation" "a crash state lacks the rename with which the database of a received snapshot replaced the old one"
        = power_loss::lost_installation, kind: Event, crash: Never, carries: Common;
    SplitCheckpoint "split-checkpoint" "a crash state lies among the commits with which a member saves the checkpoints of leases"
        = crash_states::split_checkpoint, kind: Event, crash: Never, carries: Common;
    SnapshotSinceLogin "snapshot-since-login" "the finding cites a login, and its member received a snapshot between that login and the finding"
        = snapshots::snapshot_since_login, kind: Event, crash: Never, carries: Common;
    OverloadedSinceSnapshot "overloaded-since-snapshot" "a faulty member's last write before the finding was rejected with \"too many requests\", and since it received a snapshot, it has not restarted and no member has acknowledged a write"
        = snapshots::overloaded_since_snapshot, kind: Response, crash: Never, carries: Common;
}

impl Precondition {
    pub(super) fn only_selects_response(self) -> bool {
        self.kind() == Kind::Response
    }

    pub(super) fn only_confirms(self) -> bool {
        self.kind() == Kind::Confirmation
    }

    /// Whether the precondition is a property of the run or the finding, rather than an earlier event.
    pub(super) fn is_timeless(self) -> bool {
        matches!(self.kind(), Kind::Response | Kind::Setting)
    }

    pub(super) fn involves_all_members(self) -> bool {
        self.kind() == Kind::SharedEvent
    }
}

/// Finds the first event between `since` and the finding that matches `name`, which is a precondition or a plan action.
/// If the finding names faulty members, an action must have targeted one of them.
pub(super) fn find(name: &str, run: &Run<'_>, finding: &Finding, since: u64) -> Option<Trigger> {
    let (trigger, crash_rule) = match Precondition::from_name(name) {
        Some(precondition) => (
            precondition.find(run, finding, since),
            precondition.crash_rule(),
        ),
        None => (
            plan_action(name, run, finding, since),
            CrashRule::of_action(name),
        ),
    };
    let trigger = trigger.filter(|trigger| trigger.at <= finding.at.unwrap_or(u64::MAX));
    trigger.or_else(|| crash_states::find(crash_rule, run, finding))
}

fn plan_action(name: &str, run: &Run<'_>, finding: &Finding, since: u64) -> Option<Trigger> {
    let mut steps = steps(run, |action| action.name() == name, since);
    let (name, of, at) = steps.find(|(_, targets, _)| {
        finding.odd.is_empty() || finding.odd.iter().any(|odd| targets.contains(odd))
    })?;
    Some(step(name, of, at))
}

/// The action, targets and time of each step whose action passes `test`, from `since` on.
pub(super) fn steps<'r>(
    run: &'r Run<'r>,
    test: impl Fn(FaultAction) -> bool,
    since: u64,
) -> impl Iterator<Item = (&'r str, &'r [String], u64)> {
    run.all_steps().filter_map(move |step| {
        let began = step.began?;
        (began >= since && test(step.kind()?)).then_some((step.action, step.targets, began))
    })
}

fn step(name: &str, targets: &[String], at: u64) -> Trigger {
    let of = match targets {
        [] => String::new(),
        some => format!(" of {}", and(some)),
    };
    Trigger {
        at,
        text: format!("the step {name}{of} at {}", moment(at)),
    }
}

/// Whether the finding blames the member or, if it blames none, mentions it.
fn is_named(finding: &Finding, member: &str) -> bool {
    if !finding.odd.is_empty() {
        return is_faulty(finding, member);
    }
    // Without a majority, a finding mentions one side, but either can be wrong.
    finding.kinds().any(|kind| kind.field == "apart")
        || finding.members.iter().any(|name| name == member)
}

/// Whether the finding names the member, or names none.
fn is_concerned(finding: &Finding, member: &str) -> bool {
    finding.odd.is_empty() && finding.members.is_empty() || is_named(finding, member)
}

/// The operations that a finding cites, including those of earlier segments.
fn cited<'r, 'a>(run: &'r Run<'a>, finding: &Finding) -> impl Iterator<Item = &'r Op<'a>> {
    finding.cited().filter_map(|id| run.op_or_precedent(id))
}

/// Whether the finding blames this member, or blames none.
fn is_faulty(finding: &Finding, member: &str) -> bool {
    finding.odd.is_empty() || finding.odd.iter().any(|odd| odd == member)
}

fn unknown_cause(_: &Run<'_>, _: &Finding, _: u64) -> Option<Trigger> {
    None
}

fn damaged_database(run: &Run<'_>, finding: &Finding, since: u64) -> Option<Trigger> {
    let reaches_finding = |damage: &Damage| {
        // The event of a later write does not come from the damaged file.
        let skips_later_event = finding.facts.missing.is_some()
            && (finding.revisions.first())
                .is_some_and(|skipped| is_written_after(run, *skipped, damage.since));
        let mut reached = members::with_copies(run, std::slice::from_ref(damage));
        reached.retain(|copy| copy.until.is_none() || copy.has_part_in(run, finding));
        let reached = reached.into_iter().map(|copy| copy.member).collect();
        let mut suspects = members::suspects(run, finding).into_iter();
        damage.since >= since
            && !skips_later_event
            && suspects.any(|group| group.is_subset(&reached))
    };
    let damage = run.damaged_databases().into_iter().find(reaches_finding)?;
    let action = FaultAction::DamageFiles.name();
    Some(step(action, &[damage.member], damage.since))
}

/// Whether the responses to later writes prove that this revision was made after `at`.
fn is_written_after(run: &Run<'_>, revision: i64, at: u64) -> bool {
    run.all_ops().any(|op| {
        // Only a put always makes the revision that it reports.
        let latest = match op.request {
            Request::Put(_) => revision,
            _ => revision.saturating_sub(1),
        };
        op.request.writes() && op.call > at && op.revision().is_some_and(|own| own <= latest)
    })
}

pub(super) fn keeps_away(action: FaultAction) -> bool {
    action.traits().keeps_target_away()
}

fn away(run: &Run<'_>, finding: &Finding, since: u64) -> Option<Trigger> {
    let mut steps = steps(run, keeps_away, since);
    let (name, of, at) =
        steps.find(|(_, targets, _)| targets.iter().any(|member| is_named(finding, member)))?;
    Some(step(name, of, at))
}

fn is_abandoned_read_txn(op: &Op<'_>) -> bool {
    op.class == Class::Unknown && op.request.reads_in_txn() && !op.request.writes()
}

fn read_txn_given_up(run: &Run<'_>, finding: &Finding, since: u64) -> Option<Trigger> {
    let given_up = |op: &&Op<'_>| {
        op.call >= since && is_abandoned_read_txn(op) && is_named(finding, op.member)
    };
    run.all_ops().find(given_up).map(|op| Trigger {
        at: op.call,
        text: format!("a read-only transaction got no response ({})", op.id),
    })
}

/// The first request that was rejected with this error.
fn first_rejection(
    run: &Run<'_>,
    since: u64,
    is: fn(i32, &str) -> bool,
    why: &str,
) -> Option<Trigger> {
    let rejected = |op: &&Op<'_>| op.call >= since && op.failed_with(is);
    run.all_ops().find(rejected).map(|op| Trigger {
        at: op.call,
        text: format!("{why} ({})", op.id),
    })
}

fn out_of_space(run: &Run<'_>, _: &Finding, since: u64) -> Option<Trigger> {
    first_rejection(
        run,
        since,
        errors::is_no_space,
        "the store was out of space",
    )
}

fn negative_stream(run: &Run<'_>, finding: &Finding, since: u64) -> Option<Trigger> {
    let is_it = |op: &&Op<'_>| {
        matches!(op.request, Request::Range(range) if range.stream && range.revision < 0)
            && finding
                .operations
                .iter()
                .any(|id| op.id == OperationId::History(*id))
    };
    run.all_ops().find(is_it).map(|op| Trigger {
        at: since,
        text: format!("a range was streamed at a negative revision ({})", op.id),
    })
}

fn tls(run: &Run<'_>, _: &Finding, since: u64) -> Option<Trigger> {
    run.about.tls.then(|| Trigger {
        at: since,
        text: "a start with TLS for clients".into(),
    })
}

fn own_requests(run: &Run<'_>, _: &Finding, since: u64) -> Option<Trigger> {
    let has_step = steps(run, |action| action == FaultAction::Request, 0)
        .next()
        .is_some();
    (has_step || !run.has_planned_traffic()).then(|| Trigger {
        at: since,
        text: "requests other than gauntlet's traffic".into(),
    })
}

fn corrupt_cluster(run: &Run<'_>, _: &Finding, since: u64) -> Option<Trigger> {
    first_rejection(
        run,
        since,
        errors::is_corrupt,
        "the CORRUPT alarm was raised",
    )
}

fn may_have_acted(op: &Op<'_>) -> bool {
    matches!(op.class, Class::Ok | Class::Unknown)
}

fn forced_after_write(run: &Run<'_>, finding: &Finding, since: u64) -> Option<Trigger> {
    let cited = finding
        .operations
        .iter()
        .filter_map(|id| run.op(OperationId::History(*id)));
    let written: Vec<_> = cited
        .filter(|op| op.class == Class::Ok && op.request.writes())
        .collect();
    // Older runs have the start of the step in place of the member's.
    let ends: Vec<_> = effects::of_kind(run, EffectKind::ForcedNewCluster, since)
        .filter_map(|forced| {
            let own = || {
                run.all_processes()
                    .filter(|event| event.member == forced.member)
            };
            let is_start = |event: &&ProcessEvent| event.event == ProcessEventKind::Started;
            let start = own().filter(is_start).find(|start| start.at >= forced.at);
            let start = start.map_or(u64::MAX, |start| start.at);
            let exits = own().filter(|event| !is_start(event) && event.at <= start);
            exits.last().map(|exit| exit.at)
        })
        .collect();
    let next = |op: &Op<'_>| ends.iter().copied().find(|end| op.latest() <= *end);
    let is_last = |op: &Op<'_>, end: u64| {
        !run.all_ops().any(|other| {
            other.call > op.latest()
                && other.latest() <= end
                && other.class == Class::Ok
                && other.request.writes()
        })
    };
    let before: Vec<_> = written
        .iter()
        .filter_map(|op| Some((op, next(op)?)))
        .collect();
    let (last, end) = before.iter().find(|(op, end)| is_last(op, *end))?;
    // Every lost write must be a last write. Other findings also cite the writes that they conflict with.
    let lost = finding.finding_kind() == Some(FindingKind::Lost);
    let all = !lost || before.iter().all(|(op, end)| is_last(op, *end));
    all.then(|| Trigger {
        at: *end,
        text: format!(
            "a start with --force-new-cluster, directly after the lost write ({})",
            last.id
        ),
    })
}

/// The exits of the finding's faulty members that were not clean shutdowns. A crash is not its own precondition.
fn kills<'r>(run: &'r Run<'_>, finding: &'r Finding) -> impl Iterator<Item = (&'r str, u64)> {
    run.all_processes()
        .filter(|event| event.event != ProcessEventKind::Started && !event.is_clean())
        .filter(|exit| exit.planned || Some(exit.at) != finding.at)
        .filter(|exit| is_faulty(finding, &exit.member))
        .filter(|exit| !is_replaced_by_backup(run, exit))
        .map(|exit| (exit.member.as_str(), exit.at))
}

/// Whether a member never started from the files that an exit left, because it was restored from a backup first.
fn is_replaced_by_backup(run: &Run<'_>, exit: &ProcessEvent) -> bool {
    let mut restores = effects::of_kind(run, EffectKind::Restored, exit.at);
    restores
        .find(|restore| restore.member == exit.member)
        .is_some_and(|restore| {
            !run.all_processes().any(|start| {
                start.event == ProcessEventKind::Started
                    && start.member == exit.member
                    && (exit.at..restore.at).contains(&start.at)
            })
        })
}

fn killed(run: &Run<'_>, finding: &Finding, since: u64) -> Option<Trigger> {
    let (member, at) = kills(run, finding).find(|(_, at)| *at >= since)?;
    let text = format!("{member} was killed at {}", moment(at));
    Some(Trigger { at, text })
}

fn killed_alone(run: &Run<'_>, finding: &Finding, since: u64) -> Option<Trigger> {
    let was_alone = |at: u64| match run.rosters().filter(|(listed, _)| *listed <= at).last() {
        Some((_, members)) => members.iter().filter(|member| !member.learner).count() == 1,
        None => run.roster().voters.len() == 1,
    };
    let mut cited = finding
        .operations
        .iter()
        .filter_map(|id| run.op(OperationId::History(*id)));
    let is_late = |op: &&Op<'_>| {
        let mut kills =
            kills(run, finding).filter(|(_, at)| finding.at.is_none_or(|seen| *at <= seen));
        op.class == Class::Ok
            && (op.request.writes() || matches!(op.request, Request::LeaseGrant { .. }))
            && kills
                .any(|(_, at)| at >= since && op.latest() <= at && op.latest() + SECOND_NS >= at)
            && was_alone(op.latest())
    };
    let write = cited.find(is_late)?;
    Some(Trigger {
        at: write.latest(),
        text: format!(
            "the only member was killed, within a second after it had acknowledged {}",
            write.id
        ),
    })
}

fn is_negative_watch(op: &Op<'_>) -> bool {
    matches!(op.request, Request::Watch(watch) if watch.start_revision == -1)
}

fn is_negative_grant(op: &Op<'_>) -> bool {
    op.class == Class::Ok && matches!(op.request, Request::LeaseGrant { id, .. } if *id < 0)
}

fn negative_watch(run: &Run<'_>, finding: &Finding, since: u64) -> Option<Trigger> {
    let watch = run
        .all_ops()
        .find(|op| op.call >= since && is_negative_watch(op) && is_concerned(finding, op.member))?;
    Some(Trigger {
        at: watch.call,
        text: format!("a watch from revision -1 ({})", watch.id),
    })
}

fn negative_lease(run: &Run<'_>, _: &Finding, since: u64) -> Option<Trigger> {
    let granted = |op: &&Op<'_>| op.call >= since && is_negative_grant(op);
    run.all_ops().find(granted).map(|op| Trigger {
        at: op.call,
        text: format!("a lease with a negative id was granted ({})", op.id),
    })
}
