//! Preconditions about what a member was doing when it stopped or crashed.

use super::effects::{describe, of_kind};
use super::{Trigger, crash_states, is_faulty};
use crate::checks::allowed::CLOCKS_NS;
use crate::history::words::moment;
use crate::history::{EffectKind, How, MaintenanceRequest, ProcessEventKind, Request};
use crate::run::{Class, Op, Run};
use crate::verdict::Finding;

/// How late a healthy member may commit its backend or apply an entry.
pub(super) const DELAY_MAX_NS: u64 = 250_000_000;

/// Whether a member has certainly committed a write from after `start` by `at`. It has if it applied such a write, and another
/// one a batch interval after that.
pub(super) fn has_committed_after(run: &Run<'_>, member: &str, start: u64, at: u64) -> bool {
    let own = || run.all_ops().filter(|op| op.member == member);
    let applied_write_after = |since: u64| {
        let writes = run
            .all_ops()
            .filter(|op| op.call > since && op.class == Class::Ok && op.request.writes());
        // A transaction or a delete may change nothing, but a revision beyond its own is a later change.
        let revision = writes.filter_map(Op::revision).min()?;
        let later = own().filter(|op| op.call > since && op.revision() > Some(revision));
        later.map(Op::latest).min()
    };
    let interval = u64::try_from(run.batch_interval(member).as_nanos()).unwrap_or(u64::MAX);
    let delay = interval.saturating_add(DELAY_MAX_NS);
    let committed_at = || applied_write_after(applied_write_after(start)?.saturating_add(delay));
    committed_at().is_some_and(|committed| committed <= at)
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
    stopped_after_alarm_list: ListedAlarms "the alarms or the auth status were read";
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
