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
mod power_loss;
mod rejected_reads;
mod renewals;
mod responses;
mod snapshots;
mod stalls;
mod stops;

use api::errors;

pub(crate) use self::carry::select_preconditions;
use self::compaction::{
    compacted_delete, compacted_past, compacted_rewrite, compaction_before, deletes,
    interrupted_compaction, killed_in_compaction, rewritten,
};
pub(crate) use self::crash_states::loses_power;
use self::defragmentation::defragmented_behind;
pub(super) use self::effects::all as all_effects;
pub(crate) use self::effects::select_effects;
use self::emptied::emptied;
pub use self::rejected_reads::writes_with_rejectable_read;
use self::rejected_reads::{has_rejected_read, rejected_read_in_txn};
use self::renewals::renewed_at_deadline;
use super::members;
use crate::checks::CarriedWatches;
use crate::history::words::{and, moment};
use crate::history::{EffectKind, Event, FaultAction, ProcessEvent, ProcessEventKind, Request};
use crate::run::{Class, Damage, Op, OperationId, Run, Watch};
use crate::verdict::{Finding, FindingKind};

/// The event that satisfies a precondition.
pub(super) struct Trigger {
    pub(super) at: u64,
    /// Describes the event, worded to follow "after".
    pub(super) text: String,
}

const SECOND_NS: u64 = 1_000_000_000;

/// Defines [`Precondition`]. A row is a variant, its name in files, its meaning, and the function that finds it.
macro_rules! preconditions {
    ($($variant:ident $name:literal $meaning:literal = $find:path;)+) => {
        /// A condition that a signature's `after` can name, besides the actions of plans.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        #[non_exhaustive]
        pub enum Precondition { $(#[doc = $meaning] $variant,)+ }

        pub const PRECONDITIONS: &[(&str, &str)] = &[$(($name, $meaning)),+];

        impl Precondition {
            pub fn from_name(name: &str) -> Option<Self> {
                match name { $($name => Some(Self::$variant),)+ _ => None }
            }

            fn find(self, run: &Run<'_>, finding: &Finding, since: u64) -> Option<Trigger> {
                match self { $(Self::$variant => $find(run, finding, since)),+ }
            }
        }
    };
}

preconditions! {
    CompactedRewrite "compacted-rewrite" "a compaction at the revision of a transaction that deleted a key and put it again"
        = compacted_rewrite;
    CompactedDelete "compacted-delete" "a compaction at the revision of a delete, which is one of the finding's revisions; for a skipped event, its own"
        = compacted_delete;
    RejectedReadInTxn "refused-read-in-txn" "a faulty member rejected a transaction with a write while applying it, and its read was forbidden or named a revision"
        = rejected_read_in_txn;
    NegativeLease "negative-lease" "a lease with a negative ID was granted"
        = negative_lease;
    NegativeWatch "negative-watch" "a watch from revision -1 was opened on a faulty member"
        = negative_watch;
    Killed "killed" "a faulty member exited without shutting down, for any reason"
        = killed;
    KilledInCompaction "killed-in-compaction" "a faulty member was killed within a second of a compaction request"
        = killed_in_compaction;
    InterruptedCompaction "interrupted-compaction" "any member was killed or stopped within ten seconds of a compaction request"
        = interrupted_compaction;
    KilledAlone "killed-alone" "the only voter was killed within a second of acknowledging the finding's writes"
        = killed_alone;
    ForcedAfterWrite "forced-after-write" "a start with --force-new-cluster directly after the finding's writes"
        = forced_after_write;
    Away "away" "a faulty member was partitioned, paused or down while the others continued"
        = away;
    PromotedAndRemoved "promoted-and-removed" "a learner was promoted and then removed"
        = membership::promoted_and_removed;
    CompactedPast "compacted-past" "a compaction beyond one of the finding's revisions"
        = compacted_past;
    ReadTxnGivenUp "read-txn-given-up" "a read-only transaction got no response from a faulty member"
        = read_txn_given_up;
    OutOfSpace "out-of-space" "a request was rejected because the store was out of space"
        = out_of_space;
    CorruptCluster "corrupt-cluster" "a request was rejected because of the CORRUPT alarm"
        = corrupt_cluster;
    Emptied "emptied" "a delete or a revocation left no key, and none was put until a second before the finding"
        = emptied;
    FirstEvents "first-events" "the finding is about a watch's first events, which have no previous values and were written before its creation was confirmed"
        = first_events;
    LastEvents "last-events" "the finding is about a canceled watch's last events, which have no previous values"
        = last_events;
    NegativeStream "negative-stream" "the finding is about a streamed range at a negative revision"
        = negative_stream;
    Tls "tls" "members serve clients over TLS"
        = tls;
    DamagedDatabase "damaged-database" "damage_files changed the content of a faulty member's bbolt file"
        = damaged_database;
    PromotedInUpgrade "promoted-in-upgrade" "a promotion and a change of release, in either order"
        = membership::promoted_in_upgrade;
    KilledBeforeCommit "killed-before-commit" "the same as killed; a crash state must precede the first commit after a defragmentation"
        = killed;
    DefragmentedBehind "defragmented-behind" "a faulty member defragmented while it was behind the others, and stopped later"
        = defragmented_behind;
    KilledCompactingDelete "killed-compacting-delete" "the same as killed-in-compaction"
        = killed_in_compaction;
    NewcomerLeadsWithAuth "newcomer-leads-with-auth" "auth was on, and the leader is a member that was added"
        = membership::newcomer_leads_with_auth;
    LearnerWithAuth "learner-with-auth" "auth was on, and a faulty member was added and is a learner or was removed, so that it got no auth probes"
        = membership::learner_with_auth;
    DeniedOnStream "denied-on-stream" "a watch on the same stream was denied permission, by a response with the ID of the finding's watch"
        = denied_on_stream;
    RenewedAtDeadline "renewed-at-deadline" "the finding's successful renewal was sent before its lease's deadline, and returned after it"
        = renewed_at_deadline;
    ReceivedSnapshot "received-snapshot" "a faulty member received a snapshot from its leader"
        = snapshots::received_snapshot;
    ReceivedTwoSnapshots "received-two-snapshots" "a faulty member received two snapshots since its last start"
        = snapshots::received_two_snapshots;
    LeaderReceivedSnapshot "leader-received-snapshot" "the member that leads now received a snapshot"
        = snapshots::leader_received_snapshot;
    ChangedAccounts "changed-accounts" "users or roles were changed while the faulty member was in the cluster"
        = snapshots::changed_accounts;
    LostSnapshotName "lost-snapshot-name" "a power loss took the name of the file in which a faulty member received a snapshot"
        = power_loss::lost_snapshot_name;
    LostDatabaseName "lost-database-name" "a power loss took the rename of a faulty member's bbolt file"
        = power_loss::lost_database_name;
    LostFirstWalName "lost-first-wal-name" "a power loss took the name of a faulty member's first WAL file"
        = power_loss::lost_first_wal_name;
    LostWalData "lost-wal-data" "a faulty member lost power while its WAL had unsynced data"
        = power_loss::lost_wal_data;
    KilledUnderLoad "killed-under-load" "the same as killed"
        = killed;
    StoppedAfterAccounts "stopped-after-accounts" "a faulty member stopped after a change of users or roles, before it had certainly committed a later write"
        = stops::stopped_after_accounts;
    StoppedAfterDenial "stopped-after-denial" "a faulty member stopped after a request was denied at apply, before it had certainly committed a later write"
        = stops::stopped_after_denial;
    StoppedAfterAlarmList "stopped-after-alarm-list" "a faulty member stopped after the alarms were listed, before it had certainly committed a later write"
        = stops::stopped_after_alarm_list;
    StoppedAfterNoSpace "stopped-after-no-space" "a faulty member stopped after a rejection for lack of space, before it had certainly committed a later write"
        = stops::stopped_after_no_space;
    PurgedInShutdown "purged-in-shutdown" "a faulty member purged a WAL file while it shut down"
        = stops::purged_in_shutdown;
    FailedDefragmentation "failed-defragmentation" "a Defragment request to the faulty member's current process did not succeed"
        = stops::failed_defragmentation;
    FailedHash "failed-hash" "a Hash request to the faulty member's current process did not succeed"
        = stops::failed_hash;
    Defragmented "defragmented" "a faulty member got a Defragment request"
        = effects::defragmented;
    Compacted "compacted" "any member got a Compact request"
        = effects::compacted;
    OnceEmpty "once-empty" "a write left the store without keys, except those with leases"
        = effects::once_empty;
    LargeWrite "large-write" "a write had values of about 10 MiB or more"
        = effects::large_write;
    FlippedBit "flipped-bit" "a faulty member started with a flipped bit in its WAL"
        = effects::flipped_bit;
    CorruptedValue "corrupted-value" "a value was corrupted in any member's database"
        = effects::corrupted_value;
    Partitioned "partitioned" "a faulty member was cut off from a peer"
        = effects::partitioned;
    TriggeredFault "triggered-fault" "a faulty member triggered an armed fault"
        = effects::triggered_fault;
    FaultyDisk "faulty-disk" "a fault was injected into a faulty member's disk"
        = effects::faulty_disk;
    Restored "restored" "any member was restored from a backup"
        = effects::restored;
    ForcedNewCluster "forced-new-cluster" "a faulty member started with --force-new-cluster"
        = effects::forced_new_cluster;
    Joined "joined" "a faulty member joined the running cluster"
        = membership::joined;
    AddedLearner "added-learner" "a learner was added"
        = membership::added_learner;
    Removed "removed" "a request removed a faulty member"
        = effects::removed;
    FailedForwardedPromotion "failed-forwarded-promotion" "a promotion through a faulty follower failed"
        = membership::failed_forwarded_promotion;
    LearnerLeft "learner-left" "a faulty learner logged its removal, which no request asked for"
        = membership::learner_left;
    RejectedUpdate "rejected-update" "an update of a member's address failed"
        = effects::rejected_update;
    ChangedRelease "changed-release" "a member started with a release that none had run before"
        = membership::changed_release;
    LeaderChanged "leader-changed" "the leader changed since the previous precondition, or else within ten seconds before the finding"
        = responses::leader_changed;
    LaggingLeader "lagging-leader" "the leader may not have applied the finding's first request when it got the last"
        = responses::lagging_leader;
    EndlessTtl "endless-ttl" "the finding is about a remaining TTL of 9223372036 seconds"
        = responses::endless_ttl;
    InTransaction "in-transaction" "the finding is about a transaction without a put"
        = responses::in_transaction;
    RequestedProgress "requested-progress" "a progress notification was requested on the stream of the finding's watch"
        = responses::requested_progress;
    ManyWatches "many-watches" "512 or more watches were open at once on a faulty member"
        = responses::many_watches;
    LargeResponses "large-responses" "a faulty member sent large responses to ranges within ten seconds before the finding"
        = responses::large_responses;
    UnknownCause "unknown-cause" "never met: findings only resemble the bug"
        = unknown_cause;
    ShiftedLeaderClock "shifted-leader-clock" "the wall clock of a member that has led was shifted"
        = responses::shifted_leader_clock;
    RepeatedReadIndex "repeated-read-index" "the finding's read was served in a term that had ended, within ten seconds after a ReadIndex request was retried"
        = responses::repeated_read_index;
    ReusedAddress "reused-address" "a faulty member joined with the addresses of a removed member"
        = membership::reused_address;
    UnnoticedReplacement "unnoticed-replacement" "the same as reused-address, while a deposed leader had not learned of the current term, and the member has not restarted since"
        = membership::unnoticed_replacement;
    InstallingSnapshot "installing-snapshot" "a faulty member had received a snapshot, and had not yet both applied it and closed its old database"
        = snapshots::installing_snapshot;
    DeletedSnapshot "deleted-snapshot" "a faulty member deleted the database of a snapshot that it had received"
        = snapshots::deleted_snapshot;
    SavedOlderSnapshot "saved-older-snapshot" "in a faulty member's WAL, the snapshot that its crash message names follows a newer one"
        = snapshots::saved_older_snapshot;
    DeposedInStall "deposed-in-stall" "a faulty member was deposed while a pause, a hold or a disk fault stalled it, and knew its successor for at most two seconds"
        = stalls::deposed_in_stall;
    CanceledAsCompacted "canceled-as-compacted" "the finding is about the cancellation of a watch as compacted; later preconditions count from the watch's start"
        = canceled_as_compacted;
    OwnRequests "own-requests" "the run is a hunt, has clients other than gauntlet's traffic, or has a request step"
        = own_requests;
}

impl Precondition {
    /// Whether the precondition only says which response is wrong, such as "the first events of a watch", instead of
    /// naming an earlier event. A bug with such a precondition leaves the stored data intact.
    pub(super) fn only_selects_response(self) -> bool {
        matches!(
            self,
            Self::FirstEvents | Self::LastEvents | Self::NegativeStream
        )
    }

    /// Whether the precondition only confirms the cause of a kind of finding that describes the bug's whole effect. The
    /// signature then works like one without preconditions.
    pub(super) fn only_confirms(self) -> bool {
        matches!(
            self,
            Self::LeaderChanged
                | Self::LaggingLeader
                | Self::EndlessTtl
                | Self::InTransaction
                | Self::RequestedProgress
                | Self::ManyWatches
                | Self::RejectedUpdate
                | Self::ShiftedLeaderClock
                | Self::RepeatedReadIndex
                | Self::OwnRequests
        )
    }

    /// Whether the precondition is a property of the run or the finding, rather than an earlier event.
    pub(super) fn is_timeless(self) -> bool {
        self.only_selects_response() || self == Self::Tls
    }

    /// Whether a bug with this precondition can affect a majority of the members. If so, the one member that differs
    /// from the rest may be the correct one, and a member of a fixed release can receive the damage in a snapshot.
    pub(super) fn involves_all_members(self) -> bool {
        matches!(self, Self::RejectedReadInTxn | Self::PromotedInUpgrade)
    }
}

/// Finds the first event between `since` and the finding that matches `name`, which is a precondition or a plan action.
/// If the finding names faulty members, an action must have targeted one of them.
pub(super) fn find(name: &str, run: &Run<'_>, finding: &Finding, since: u64) -> Option<Trigger> {
    let trigger = match Precondition::from_name(name) {
        Some(precondition) => precondition.find(run, finding, since),
        None => plan_action(name, run, finding, since),
    };
    let trigger = trigger.filter(|trigger| trigger.at <= finding.at.unwrap_or(u64::MAX));
    trigger.or_else(|| crash_states::find(name, run, finding))
}

fn plan_action(name: &str, run: &Run<'_>, finding: &Finding, since: u64) -> Option<Trigger> {
    let names = [name];
    let mut steps = steps(run, &names, since);
    let (name, of, at) = steps.find(|(_, targets, _)| {
        finding.odd.is_empty() || finding.odd.iter().any(|odd| targets.contains(odd))
    })?;
    Some(step(name, of, at))
}

/// The action, targets and time of each step with one of these actions, from `since` on.
pub(super) fn steps<'r>(
    run: &'r Run<'r>,
    names: &'r [&str],
    since: u64,
) -> impl Iterator<Item = (&'r str, &'r [String], u64)> {
    run.all_steps().filter_map(move |step| {
        let began = step.began?;
        (began >= since && names.contains(&step.action)).then_some((
            step.action,
            step.targets,
            began,
        ))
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

/// The actions after which a member can be behind the others.
pub(super) const AWAY: &[&str] = &[
    "cut",
    "slow_link",
    "pause",
    "kill",
    "terminate",
    "power_loss",
];

fn away(run: &Run<'_>, finding: &Finding, since: u64) -> Option<Trigger> {
    let mut steps = steps(run, AWAY, since);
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

fn first_events(run: &Run<'_>, finding: &Finding, since: u64) -> Option<Trigger> {
    let watch =
        cited_watch(run, finding).filter(|watch| !CarriedWatches::had_previous(run, watch))?;
    // The server knows the watch's options before it confirms the creation.
    let confirmed_at = watch.messages.first()?.at;
    let bare = events(watch).take_while(|(_, event)| event.prev_kv.is_none());
    let (_, last) = bare.filter(|(_, event)| has_previous(event)).last()?;
    if is_written_after(run, last.kv.mod_revision, confirmed_at) {
        return None;
    }
    covers_only_leading_events(finding, events(watch)).then(|| Trigger {
        at: since,
        text: "the start of the watch, of which these are the first events".into(),
    })
}

fn last_events(run: &Run<'_>, finding: &Finding, since: u64) -> Option<Trigger> {
    let watch = cited_watch(run, finding)?;
    let responses = || watch.messages.iter().map(|message| &message.response);
    let is_canceled =
        responses().any(|response| response.canceled && response.compact_revision == 0);
    // The server keeps the watch's options until it gets the cancel request.
    let requested_at = responses()
        .map(|response| response.meanwhile.taken_back)
        .max();
    if finding.at < requested_at {
        return None;
    }
    (is_canceled && covers_only_leading_events(finding, events(watch).rev())).then(|| Trigger {
        at: since,
        text: "the cancellation of the watch, of which these are the last events".into(),
    })
}

fn canceled_as_compacted(run: &Run<'_>, finding: &Finding, since: u64) -> Option<Trigger> {
    let watch = cited_watch(run, finding).filter(|_| finding.facts.missing.is_none())?;
    let mut messages = watch.messages.iter();
    messages
        .find(|message| message.response.compact_revision > 0 && Some(message.at) == finding.at)?;
    Some(Trigger {
        at: watch.op.call.max(since),
        text: format!("the start of the watch ({})", watch.op.id),
    })
}

fn denied_on_stream(run: &Run<'_>, finding: &Finding, since: u64) -> Option<Trigger> {
    let stream_of = |watch: &Watch<'_>| watch.request.stream.unwrap_or(watch.op.id.number());
    let watch = cited_watch(run, finding)?;
    let created = watch.messages.first()?;
    let mut neighbours = run
        .watches
        .iter()
        .filter(|other| other.op.id != watch.op.id && stream_of(other) == stream_of(watch));
    neighbours.find_map(|other| {
        let denial = other.messages.first()?;
        let is_trigger = denial.at >= since.max(created.at)
            && denial.response.watch_id == created.response.watch_id
            && errors::messages::is_permission_denied(&denial.response.cancel_reason);
        is_trigger.then(|| Trigger {
            at: denial.at,
            text: format!("a watch on the same stream was denied ({})", other.op.id),
        })
    })
}

fn cited_watch<'r, 'a>(run: &'r Run<'a>, finding: &Finding) -> Option<&'r Watch<'a>> {
    run.watches.iter().find(|watch| {
        let mut cited = finding.operations.iter();
        cited.any(|id| watch.op.id == OperationId::History(*id))
    })
}

/// A watch's events with their arrival times.
fn events<'w>(watch: &'w Watch<'_>) -> impl DoubleEndedIterator<Item = (u64, &'w Event)> {
    watch.messages.iter().flat_map(|message| {
        let events = message.response.events.iter();
        events.map(|event| (message.at, event))
    })
}

/// A put that creates its key has no previous value.
fn has_previous(event: &Event) -> bool {
    event.kv.version != 1
}

/// Whether all events that the finding reports are in the initial run of `events` that lack `prev_kv`.
fn covers_only_leading_events<'e>(
    finding: &Finding,
    events: impl Iterator<Item = (u64, &'e Event)>,
) -> bool {
    let bare = events.take_while(|(_, event)| event.prev_kv.is_none());
    let lacking = bare.filter(|(_, event)| has_previous(event));
    let times = Vec::from_iter(lacking.map(|(at, _)| at));
    finding.more < times.len() as u64 && times.into_iter().min() == finding.at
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
    let has_step = steps(run, &["request"], 0).next().is_some();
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
