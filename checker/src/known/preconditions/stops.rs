//! Preconditions about what a member was doing when it stopped or crashed.

use super::defragmentation::{commit_delay, has_committed_after, revision_at};
use super::effects::{describe, of_kind};
use super::recovery::{Shift, has_recovered, may_diverge_later};
use super::{Trigger, crash_states, is_faulty, is_kill, may_have_acted};
use crate::checks::allowed::CLOCKS_NS;
use crate::history::words::moment;
use crate::history::{
    EffectKind, How, MaintenanceRequest, ProcessEvent, ProcessEventKind, Request,
};
use crate::run::{Class, Op, Run};
use crate::verdict::{Finding, FindingKind};

/// The time before which a member that stops at `at` has committed all that it applied.
fn settled_at(run: &Run<'_>, member: &str, at: u64) -> u64 {
    at.saturating_sub(commit_delay(run, member))
}

/// This segment's kills of members that may have been applying or committing a write.
pub(super) fn kills_under_load<'r>(run: &'r Run<'_>) -> impl Iterator<Item = &'r ProcessEvent> {
    let kills = run.new_processes().filter(|event| is_kill(event));
    kills.filter(|kill| {
        let settled_at = settled_at(run, &kill.member, kill.at);
        let own = run.all_ops().filter(|op| op.member == kill.member);
        let is_recent = |op: &Op<'_>| op.call <= kill.at && op.latest() >= settled_at;
        // A segment ends under load, and its last requests are forgotten.
        settled_at < run.segment_start()
            || revision_at(own, settled_at) < revision_at(run.all_ops(), kill.at)
            || run
                .all_ops()
                .any(|op| op.request.writes() && may_have_acted(op) && is_recent(op))
    })
}

pub(super) fn killed_under_load(run: &Run<'_>, finding: &Finding, since: u64) -> Option<Trigger> {
    // A skipped entry sets one member against the others. A revision from before the kill is used again after any loss.
    let may_be_other_loss = |at: u64| {
        finding.finding_kind() == Some(FindingKind::DuplicateRevision)
            && run.start_of_proof(finding) < at
    };
    let was_harmless = |member: &str, at: u64| {
        has_recovered(run, finding, member, at, Shift::Back)
            && !may_diverge_later(run, settled_at(run, member, at), at, Shift::Back)
    };
    let kill = of_kind(run, EffectKind::KilledUnderLoad, since)
        .filter(|kill| !may_be_other_loss(kill.at))
        .find(|kill| is_faulty(finding, &kill.member) && !was_harmless(&kill.member, kill.at))?;
    Some(describe(kill, "was killed under load"))
}

/// Defines a precondition for each row: its function, an effect, and the words for it.
macro_rules! stops_after {
    ($($name:ident: $kind:ident $words:literal;)+) => {$(
        pub(super) fn $name(run: &Run<'_>, finding: &Finding, since: u64) -> Option<Trigger> {
            let (member, at) = stop_after(run, finding, since, &EffectKind::$kind)?;
            let text = format!("{member} stopped at {}, right after {}", moment(at), $words);
            Some(Trigger { at, text })
        }
    )+};
}

stops_after! {
    stopped_after_accounts: ChangedAccounts "a change of users or roles";
    stopped_after_denial: DeniedWrite "a request was denied";
    stopped_after_alarm_list: ListedAlarms "the alarms were listed";
    stopped_after_no_space: RejectedForSpace "a write was rejected for lack of space";
}

/// Finds a stop of a faulty member that followed such an effect, before the member had certainly committed a later write.
fn stop_after<'r>(
    run: &'r Run<'_>,
    finding: &Finding,
    since: u64,
    kind: &EffectKind,
) -> Option<(&'r str, u64)> {
    let exits = run.all_processes().filter(|event| {
        event.event != ProcessEventKind::Started
            && is_faulty(finding, &event.member)
            && finding.at.is_none_or(|at| event.at < at)
    });
    let crash = crash_states::window(run, finding).map(|window| (&*window.member, window.at()));
    let mut stops = exits.map(|exit| (&*exit.member, exit.at)).chain(crash);
    stops.find(|(member, at)| {
        let last = of_kind(run, kind.clone(), since).rfind(|effect| effect.at <= *at);
        last.is_some_and(|last| !has_committed_after(run, member, last.at, *at))
    })
}

pub(super) fn purged_in_shutdown(run: &Run<'_>, finding: &Finding, since: u64) -> Option<Trigger> {
    let purge = of_kind(run, EffectKind::PurgedWal, since).find(|purge| {
        let mut exits = run
            .all_processes()
            .filter(|event| event.member == purge.member && event.at >= purge.at);
        let causes = exits.next().map_or(&[][..], |exit| &exit.causes);
        is_faulty(finding, &purge.member)
            && causes
                .iter()
                .any(|cause| cause.how == How::Stopped && cause.at <= purge.at + CLOCKS_NS)
    })?;
    Some(describe(purge, "purged a WAL file while it shut down"))
}

pub(super) fn failed_defragmentation(
    run: &Run<'_>,
    finding: &Finding,
    since: u64,
) -> Option<Trigger> {
    unsuccessful(run, finding, since, &MaintenanceRequest::Defragment)
}

pub(super) fn failed_hash(run: &Run<'_>, finding: &Finding, since: u64) -> Option<Trigger> {
    unsuccessful(run, finding, since, &MaintenanceRequest::Hash)
}

/// Finds a request to the process that produced the finding, which failed or was still in progress.
fn unsuccessful(
    run: &Run<'_>,
    finding: &Finding,
    since: u64,
    wanted: &MaintenanceRequest,
) -> Option<Trigger> {
    let until = finding.at.unwrap_or(u64::MAX);
    let has_restarted = |op: &Op<'_>| {
        run.all_processes().any(|event| {
            event.member == op.member
                && event.event == ProcessEventKind::Started
                && (op.call..=until).contains(&event.at)
        })
    };
    let op = run.all_ops().find(|op| {
        matches!(op.request, Request::Maintenance(request) if request == wanted)
            && op.class != Class::Ok
            && op.call <= until
            && op.ret.is_none_or(|ret| ret >= since)
            && is_faulty(finding, op.member)
            && !has_restarted(op)
    })?;
    Some(Trigger {
        at: op.call.max(since),
        text: format!("a {wanted:?} request to {} failed ({})", op.member, op.id),
    })
}
