//! Preconditions: events that must occur in a run before a finding for it to match a known bug's signature. This module
//! defines them and searches the run's records for them.
//!
//! They tell listed bugs apart, and keep a signature from naming a whole kind of violation. They need not rule out a
//! regression with the same symptom, since a name passes no job on a user's build.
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
mod effects;
mod membership;
mod power_loss;
mod rejected_reads;
mod renewals;
mod snapshots;
mod watches;

use api::errors;

use self::carry::Carried;
pub(crate) use self::carry::select_preconditions;
use self::compaction::{compacted_delete, compacted_past, compacted_rewrite, deletes, rewritten};
pub(crate) use self::crash_states::loses_power;
pub(super) use self::effects::all as all_effects;
pub(crate) use self::effects::select_effects;
pub use self::rejected_reads::writes_with_rejectable_read;
use self::rejected_reads::{has_rejected_read, rejected_read_in_txn};
use self::renewals::renewed_at_deadline;
use super::members;
use crate::history::words::{and, moment};
use crate::history::{FaultAction, ProcessEventKind, Request, Response};
use crate::run::{Class, Damage, Op, OperationId, Run};
use crate::verdict::Finding;

/// The event that satisfies a precondition.
pub(super) struct Trigger {
    pub(super) at: u64,
    /// Describes the event, worded to follow "after".
    pub(super) text: String,
}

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
    /// It describes the wrong response or a setting, and not an earlier event. The bug leaves the stored data intact.
    Response,
    /// It names the file operation at which a crash state goes wrong. That is the bug itself, and not a symptom.
    Cause,
}

/// Defines [`Precondition`]. A row is a variant, its name in files, its meaning, the function that finds it, its [`Kind`],
/// and what a long run carries into later segments for it ([`Carried`]).
macro_rules! preconditions {
    ($(
        $variant:ident $name:literal $meaning:literal = $find:path,
        kind: $kind:ident, carries: $carries:ident;
    )+) => {
        /// A condition that a signature's `after` can name, besides the actions of plans.
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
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
        }
    };
}

preconditions! {
    CompactedRewrite "compacted-rewrite" "a compaction at the revision of a transaction that deleted a key and put it again"
        = compacted_rewrite, kind: Event, carries: CompactedRewrites;
    CompactedDelete "compacted-delete" "a compaction at the revision of a delete, which is one of the finding's revisions; for a skipped event, its own"
        = compacted_delete, kind: SharedEvent, carries: CompactedDeletes;
    RejectedReadInTxn "refused-read-in-txn" "a faulty member rejected a transaction with a write while applying it, and its read was forbidden or named a revision"
        = rejected_read_in_txn, kind: SharedEvent, carries: RejectedReads;
    NegativeLease "negative-lease" "a lease with a negative ID was granted"
        = negative_lease, kind: Event, carries: NegativeGrants;
    NegativeWatch "negative-watch" "a watch from revision -1 was opened on a faulty member"
        = negative_watch, kind: Event, carries: NegativeWatches;
    Killed "killed" "a faulty member exited without shutting down, for any reason"
        = killed, kind: Event, carries: Common;
    Away "away" "a faulty member was partitioned, paused or down while the others continued"
        = away, kind: Event, carries: Common;
    CompactedPast "compacted-past" "a compaction beyond one of the finding's revisions"
        = compacted_past, kind: Event, carries: Common;
    OutOfSpace "out-of-space" "a request was rejected because the store was out of space"
        = out_of_space, kind: Event, carries: SpaceRejections;
    CorruptCluster "corrupt-cluster" "a request was rejected because of the CORRUPT alarm"
        = corrupt_cluster, kind: Event, carries: CorruptRejections;
    FirstEvents "first-events" "the finding is about a watch's first events, which have no previous values and were written before its creation was confirmed"
        = watches::first_events, kind: Response, carries: Common;
    LastEvents "last-events" "the finding is about a canceled watch's last events, which have no previous values"
        = watches::last_events, kind: Response, carries: Common;
    NegativeStream "negative-stream" "the finding is about a streamed range at a negative revision"
        = negative_stream, kind: Response, carries: Common;
    Tls "tls" "members serve clients over TLS"
        = tls, kind: Response, carries: Common;
    DamagedDatabase "damaged-database" "damage_files changed the content of a faulty member's bbolt file"
        = damaged_database, kind: Event, carries: Common;
    RenewedAtDeadline "renewed-at-deadline" "the finding cites a successful renewal, and that one or an earlier one was in flight at the lease's deadline; one that timed out counts only if its member or the leader was stalled then"
        = renewed_at_deadline, kind: Event, carries: Common;
    ReceivedSnapshot "received-snapshot" "a faulty member received a snapshot from its leader"
        = snapshots::received_snapshot, kind: Event, carries: Common;
    ChangedAccounts "changed-accounts" "users or roles were changed while the faulty member was in the cluster"
        = snapshots::changed_accounts, kind: Event, carries: Common;
    LostSnapshotName "lost-snapshot-name" "a power loss took the name of the file in which a faulty member received a snapshot"
        = power_loss::lost_snapshot_name, kind: Cause, carries: Common;
    LostDatabaseName "lost-database-name" "a power loss took the rename of a faulty member's bbolt file"
        = power_loss::lost_database_name, kind: Cause, carries: Common;
    LostFirstWalName "lost-first-wal-name" "a power loss took the name of a faulty member's first WAL file"
        = power_loss::lost_first_wal_name, kind: Cause, carries: Common;
    LostWalData "lost-wal-data" "a faulty member lost power while its WAL had unsynced data"
        = power_loss::lost_wal_data, kind: Event, carries: Common;
    Defragmented "defragmented" "a faulty member got a Defragment request"
        = effects::defragmented, kind: Event, carries: Common;
    Compacted "compacted" "any member got a Compact request"
        = effects::compacted, kind: Event, carries: Common;
    FlippedBit "flipped-bit" "a faulty member started with a flipped bit in its WAL"
        = effects::flipped_bit, kind: Event, carries: Common;
    CorruptedValue "corrupted-value" "a value was corrupted in any member's database"
        = effects::corrupted_value, kind: Event, carries: Common;
    Partitioned "partitioned" "a faulty member was cut off from a peer"
        = effects::partitioned, kind: Event, carries: Common;
    TriggeredFault "triggered-fault" "a faulty member triggered an armed fault"
        = effects::triggered_fault, kind: Event, carries: Common;
    FaultyDisk "faulty-disk" "a fault was injected into a faulty member's disk"
        = effects::faulty_disk, kind: Event, carries: Common;
    Restored "restored" "any member was restored from a backup"
        = effects::restored, kind: Event, carries: Common;
    ForcedNewCluster "forced-new-cluster" "a faulty member started with --force-new-cluster"
        = effects::forced_new_cluster, kind: Event, carries: Common;
    PurgedInDowngrade "purged-in-downgrade" "a faulty member purged a WAL file, and a downgrade was enabled or canceled"
        = effects::purged_in_downgrade, kind: Event, carries: Common;
    Joined "joined" "a faulty member joined the running cluster"
        = membership::joined, kind: Event, carries: Common;
    AddedLearner "added-learner" "a learner was added"
        = membership::added_learner, kind: Event, carries: Common;
    Removed "removed" "a request removed a faulty member"
        = effects::removed, kind: Event, carries: Common;
    ChangedRelease "changed-release" "a member started with a release that none had run before"
        = membership::changed_release, kind: SharedEvent, carries: Common;
    EndlessTtl "endless-ttl" "the finding is about a remaining TTL of 9223372036 seconds"
        = endless_ttl, kind: Confirmation, carries: Common;
    UnknownCause "unknown-cause" "never met: findings only resemble the bug"
        = unknown_cause, kind: Event, carries: Common;
    EndedTerm "ended-term" "the finding's read was served in a term that had ended"
        = effects::ended_term, kind: Confirmation, carries: Common;
    RepeatedReadIndex "repeated-read-index" "the finding's read was served in a term that had ended, after a ReadIndex request was retried"
        = effects::repeated_read_index, kind: Confirmation, carries: Common;
    SavedOlderSnapshot "saved-older-snapshot" "in a faulty member's WAL, the snapshot that its crash message names follows a newer one"
        = snapshots::saved_older_snapshot, kind: Event, carries: Common;
    OwnRequests "own-requests" "the run is a hunt, has clients other than gauntlet's traffic, or has a request step"
        = own_requests, kind: Confirmation, carries: Common;
    LostInstallation "lost-installation" "a crash state lacks the rename with which the database of a received snapshot replaced the old one"
        = power_loss::lost_installation, kind: Cause, carries: Common;
    SplitCheckpoint "split-checkpoint" "a crash state lies among the commits with which a member saves the checkpoints of leases"
        = crash_states::split_checkpoint, kind: Cause, carries: Common;
    OverloadedSinceSnapshot "overloaded-since-snapshot" "a faulty member rejected its last write before the finding with \"too many requests\", after it had received a snapshot"
        = snapshots::overloaded_since_snapshot, kind: Response, carries: Common;
}

impl Precondition {
    pub(super) fn only_selects_response(self) -> bool {
        self.kind() == Kind::Response
    }

    pub(super) fn only_confirms(self) -> bool {
        self.kind() == Kind::Confirmation
    }

    pub(super) fn is_cause(self) -> bool {
        self.kind() == Kind::Cause
    }

    pub(super) fn involves_all_members(self) -> bool {
        self.kind() == Kind::SharedEvent
    }
}

/// Finds the first event between `since` and the finding that matches `name`, which is a precondition or a plan action.
/// If the finding names faulty members, an action must have targeted one of them.
pub(super) fn find(name: &str, run: &Run<'_>, finding: &Finding, since: u64) -> Option<Trigger> {
    let precondition = Precondition::from_name(name);
    let trigger = match precondition {
        Some(precondition) => precondition.find(run, finding, since),
        None => plan_action(name, run, finding, since),
    };
    let trigger = trigger.filter(|trigger| trigger.at <= finding.at.unwrap_or(u64::MAX));
    trigger.or_else(|| {
        let window = crash_states::window(run, finding)?;
        let is_met = precondition == Some(Precondition::Killed)
            || name == FaultAction::PowerLoss.name() && loses_power(window);
        if is_met {
            crash_states::describe(window)
        } else {
            None
        }
    })
}

/// Whether a finding is about crash states, and the search has found what they lack.
pub(super) fn has_known_loss(run: &Run<'_>, finding: &Finding) -> bool {
    crash_states::window(run, finding).is_some_and(|window| window.lost.is_some())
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

/// A crash is not its own precondition.
fn killed(run: &Run<'_>, finding: &Finding, since: u64) -> Option<Trigger> {
    let exit = run
        .all_processes()
        .filter(|event| event.event != ProcessEventKind::Started && !event.is_clean())
        .filter(|exit| exit.planned || Some(exit.at) != finding.at)
        .find(|exit| exit.at >= since && is_faulty(finding, &exit.member))?;
    Some(Trigger {
        at: exit.at,
        text: format!("{} was killed at {}", exit.member, moment(exit.at)),
    })
}

fn endless_ttl(run: &Run<'_>, finding: &Finding, since: u64) -> Option<Trigger> {
    /// Go's longest duration, in seconds. It is the remaining time of a lease on a member that does not expire leases.
    const ENDLESS_TTL: i64 = i64::MAX / 1_000_000_000;
    let op = cited(run, finding).find(|op| {
        matches!(op.response(), Some(Response::LeaseTimeToLive { ttl, .. }) if *ttl == ENDLESS_TTL)
    })?;
    Some(Trigger {
        at: since,
        text: format!("a TTL of {ENDLESS_TTL} s ({})", op.id),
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
