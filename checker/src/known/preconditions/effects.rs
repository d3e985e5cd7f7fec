//! Collects a run's [`Effect`]s, and finds the preconditions that are a single effect.
//!
//! Effects come from the records of requests, logs and verified faults, so it makes no difference which step, client or hunt
//! caused them. A long run carries them from segment to segment.

use std::collections::HashMap;
use std::mem::discriminant;

use super::{Trigger, cited, is_concerned, is_faulty, may_have_acted};
use crate::history::words::moment;
use crate::history::{
    ClusterRequest, Effect, EffectKind, FaultAction, MaintenanceRequest, ObservationRecord,
    ProcessEvent, ProcessEventKind, Request,
};
use crate::run::RecordedStep;
use crate::run::{Op, RECENT, Run, Selection, first_and_last, released};
use crate::verdict::Finding;

/// The effects of this segment and the remembered ones of earlier segments, in order of time.
pub(in crate::known) fn all<'r>(run: &'r Run<'_>) -> &'r [Effect] {
    run.effects.get_or_init(|| {
        let mut effects = run.earlier.effects.to_vec();
        let observations = run.recorded.observations.list.iter();
        effects.extend(observations.filter_map(|record| match record {
            ObservationRecord::Effect(Effect {
                effect: EffectKind::EndedStep { .. },
                ..
            }) => None,
            ObservationRecord::Effect(effect) => Some(effect.clone()),
            _ => None,
        }));
        effects.extend(released::effects(run, &effects));
        effects.extend(run.steps().iter().flat_map(of_fault));
        let members = run.rosters().flat_map(|(_, members)| members);
        let names = members
            .map(|member| (member.id, member.name.as_str()))
            .collect();
        effects.extend(run.ops.iter().filter_map(|op| of_request(op, &names)));
        effects.extend(unread_files(run, &effects));
        effects.sort();
        effects.dedup();
        effects
    })
}

/// An effect for each restart in this segment from files that no recorded effect is about.
fn unread_files(run: &Run<'_>, recorded: &[Effect]) -> Vec<Effect> {
    let was_read = |exit: &ProcessEvent| {
        recorded.iter().any(|effect| {
            matches!(effect.effect, EffectKind::ReadFiles { .. })
                && effect.at == exit.at
                && effect.member == exit.member
        })
    };
    let mut exits = HashMap::new();
    let mut unread = Vec::new();
    for event in run.all_processes() {
        if event.event != ProcessEventKind::Started {
            exits.insert(&event.member, event);
        } else if let Some(exit) = exits.remove(&event.member)
            && event.at >= run.segment_start()
            && !was_read(exit)
            && !is_restoring(run, exit.at)
        {
            unread.push(Effect::new(exit.at, &exit.member, EffectKind::UnreadFiles));
        }
    }
    unread
}

/// Whether a `restore` step is running. It kills all members, and replaces their files.
fn is_restoring(run: &Run<'_>, time: u64) -> bool {
    let last = run
        .all_steps()
        .rfind(|step| step.action == "restore" && step.first_at() <= time);
    last.is_some_and(|step| step.ended.is_none_or(|ended| ended > time))
}

/// The effects that later segments remember: each member's first and last ones of each kind.
pub(crate) fn select_effects(run: &Run<'_>, selection: &Selection<'_>) -> Vec<Effect> {
    let mut kinds = HashMap::new();
    let keyed = all(run).iter().map(|effect| {
        let next = kinds.len();
        let kind = *kinds.entry(discriminant(&effect.effect)).or_insert(next);
        let member = selection
            .remembers(&effect.member)
            .then_some(&effect.member);
        ((kind, member), effect)
    });
    first_and_last(keyed, RECENT).into_iter().cloned().collect()
}

/// A fault's record ends only after the harness has verified its effect.
fn of_fault(step: &RecordedStep<'_>) -> Vec<Effect> {
    let Some(at) = step.completed() else {
        return Vec::new();
    };
    let kind = match step.kind() {
        Some(FaultAction::Cut) => EffectKind::Partitioned,
        Some(FaultAction::Hit) => EffectKind::TriggeredFault,
        Some(FaultAction::RestoreBackup) => EffectKind::Restored,
        _ if step.action == "disk_fault" => EffectKind::GotDiskFault,
        _ => return Vec::new(),
    };
    let on = |member: &String| Effect::new(at, member, kind.clone());
    step.targets.iter().map(on).collect()
}

/// A change of membership is an effect on the member that it names, and any other request on the member that received it.
fn of_request(op: &Op<'_>, names: &HashMap<u64, &str>) -> Option<Effect> {
    let (member, kind) = match op.request {
        _ if !may_have_acted(op) => return None,
        Request::Cluster(ClusterRequest::Remove { id }) => (*names.get(id)?, EffectKind::Removed),
        Request::Maintenance(MaintenanceRequest::Defragment) => {
            (op.member, EffectKind::Defragmented)
        }
        Request::Compact { .. } => (op.member, EffectKind::Compacted),
        Request::Auth(_) => (op.member, EffectKind::ChangedAccounts),
        _ => return None,
    };
    Some(Effect::new(op.call, member, kind))
}

/// The effects of one kind from `since` on.
pub(super) fn of_kind<'r>(
    run: &'r Run<'_>,
    kind: EffectKind,
    since: u64,
) -> impl DoubleEndedIterator<Item = &'r Effect> {
    all(run)
        .iter()
        .filter(move |effect| effect.effect == kind && effect.at >= since)
}

/// `verb` follows the member's name.
pub(super) fn describe(effect: &Effect, verb: &str) -> Trigger {
    Trigger {
        at: effect.at,
        text: format!("{} {verb} at {}", effect.member, moment(effect.at)),
    }
}

/// Defines a precondition for each row: its function, whose effect counts, the effect, and the verb that describes it.
macro_rules! single_effects {
    ($($name:ident: $counts:ident $kind:ident $verb:literal;)+) => {$(
        pub(super) fn $name(run: &Run<'_>, finding: &Finding, since: u64) -> Option<Trigger> {
            let mut effects = of_kind(run, EffectKind::$kind, since);
            let effect = effects.find(|effect| $counts(finding, &effect.member))?;
            Some(describe(effect, $verb))
        }
    )+};
}

single_effects! {
    compacted: is_anyone Compacted "was asked to compact";
    corrupted_value: is_anyone CorruptedValue "had a value corrupted";
    defragmented: is_faulty Defragmented "defragmented";
    faulty_disk: is_concerned GotDiskFault "got a disk fault";
    flipped_bit: is_faulty StartedWithFlippedBit "started with a flipped bit in its WAL";
    forced_new_cluster: is_faulty ForcedNewCluster "started with --force-new-cluster";
    partitioned: is_concerned Partitioned "was partitioned";
    removed: is_faulty Removed "was removed";
    restored: is_anyone Restored "was restored from a backup";
    triggered_fault: is_concerned TriggeredFault "triggered a fault";
}

/// The finding's read, if it was served in an earlier term than a response before it. Only a deposed leader does that.
fn read_of_ended_term<'r, 'a>(run: &'r Run<'a>, finding: &Finding) -> Option<&'r Op<'a>> {
    let read = cited(run, finding).max_by_key(|op| op.call)?;
    if read.request.writes() {
        return None;
    }
    let old_term = read.term()?;
    cited(run, finding).find(|op| op.latest() <= read.call && op.term() > Some(old_term))?;
    Some(read)
}

pub(super) fn ended_term(run: &Run<'_>, finding: &Finding, since: u64) -> Option<Trigger> {
    let read = read_of_ended_term(run, finding)?;
    Some(Trigger {
        at: since,
        text: format!("{} served a read in a term that had ended", read.member),
    })
}

pub(super) fn repeated_read_index(run: &Run<'_>, finding: &Finding, since: u64) -> Option<Trigger> {
    let read = read_of_ended_term(run, finding)?;
    let retry = of_kind(run, EffectKind::RetriedReadIndex, since)
        .rfind(|retry| retry.at <= read.latest())?;
    Some(describe(retry, "retried a ReadIndex request"))
}

/// The request makes every member reopen its WAL. The purge is known from the log, whose times are less exact.
pub(super) fn purged_in_downgrade(run: &Run<'_>, finding: &Finding, since: u64) -> Option<Trigger> {
    use MaintenanceRequest::{DowngradeCancel, DowngradeEnable};
    run.all_ops().find(|op| {
        matches!(
            op.request,
            Request::Maintenance(DowngradeEnable { .. } | DowngradeCancel)
        ) && finding.at.is_none_or(|at| op.call <= at)
    })?;
    let mut purges = of_kind(run, EffectKind::PurgedWal, since);
    let purge = purges.find(|purge| is_faulty(finding, &purge.member))?;
    Some(describe(purge, "purged a WAL file in a downgrade"))
}

fn is_anyone(_: &Finding, _: &str) -> bool {
    true
}
