//! Recognises the known bugs that damage a member, and finds out which members they have damaged, and since when.
//!
//! Such a bug is recognised by its defect, which the harness has recorded from one member's files or log. No violation is
//! needed for that, and none is explained here: [`judge`](crate::judge) leaves out the damaged members and judges again.
//!
//! Two defects of a member's memory also show in its responses: missing permissions, if its log is not available, and rejected
//! tokens. The latter leave its data intact, so that member stays judged, and the bug explains only what it `breaks`.
//!
//! Some runs cannot show a defect, because they are older or a member's files were not read. A violation that matches one of
//! the bug's signatures then stands in for it, and every member that meets the preconditions counts as damaged.
//!
//! If a release has a bug whose symptom is in files, the harness copies a member's database and WAL after each exit,
//! and checks the copy once the member restarts. A run cannot show such a defect if:
//!
//! * its format is older than 1.13;
//! * the store does not have etcd's files or log, or runs on other machines;
//! * the database and the WAL have more than 32 MiB of data together, or a step has damaged them;
//! * the WAL cannot be replayed up to the consistent index, or changes accounts or alarms from there on.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use api::errors::is_permission_denied;

use super::attribution::{BestMatch, BugCause, BugExcuse, KnownBug, best_match};
use super::excuse::Violation;
use super::members::{Members, every_member, logs_snapshots, with_copies};
use super::preconditions::all_effects;
use super::releases::Scope;
use super::signature::Signature;
use crate::history::words::moment;
use crate::history::{DefectSymptom, Effect, EffectKind, ProcessEventKind, Request, Response};
use crate::run::{Damage, Op, Run, released};
use crate::verdict::{Finding, FindingKind, Known};

/// A known bug, with the damage that it has done.
pub(crate) struct Occurrence<'b> {
    pub(crate) cause: BugCause<'b>,
    /// Includes the members that copied the damage.
    pub(crate) damage: Vec<Damage>,
    /// Describes the recorded defect. `None` if a signature stands in for it.
    pub(crate) defect: Option<String>,
}

/// The occurrences that recorded defects prove, in order of time.
pub(crate) fn recorded<'b>(run: &Run<'_>, bugs: &'b [KnownBug]) -> Vec<Occurrence<'b>> {
    let occurrence = |effect: &Effect| match effect.effect {
        EffectKind::Defect { symptom, entry } => of_defect(run, bugs, effect, symptom, entry),
        EffectKind::ReadFiles { index, revision }
            if has_lost_writes(run, effect, index, revision) =>
        {
            of_defect(
                run,
                bugs,
                effect,
                DefectSymptom::LostWrites,
                Some(index + 1),
            )
        }
        EffectKind::ReceivedSnapshot if has_negative_lease(run, effect) => {
            of_defect(run, bugs, effect, DefectSymptom::NegativeLease, None)
        }
        _ => None,
    };
    all_effects(run).iter().filter_map(occurrence).collect()
}

/// Whether a lease with a negative ID was alive while a member waited for a snapshot. The harness does not read that
/// database, but the member loads it as it does its own at a restart.
fn has_negative_lease(run: &Run<'_>, snapshot: &Effect) -> bool {
    let earlier_load = last_load(run, &snapshot.member, snapshot.at.saturating_sub(1));
    let mut alive = BTreeSet::new();
    for op in run.all_ops().filter(|op| op.response().is_some()) {
        match op.request {
            Request::LeaseGrant { id, .. } if *id < 0 && op.call < snapshot.at => alive.insert(id),
            Request::LeaseRevoke { id } if op.latest() < earlier_load => alive.remove(id),
            _ => continue,
        };
    }
    !alive.is_empty()
}

/// The occurrences that wrongly denied requests prove, on members whose log cannot show missing permissions.
pub(crate) fn of_denials<'f, 'b>(
    run: &Run<'_>,
    findings: impl Iterator<Item = &'f Finding>,
    bugs: &'b [KnownBug],
) -> Vec<Occurrence<'b>> {
    use FindingKind::{AuthRejected, Probe};
    if !released::has_defects(run) {
        return Vec::new();
    }
    let mut loads = BTreeSet::new();
    for finding in
        findings.filter(|finding| matches!(finding.finding_kind(), Some(Probe | AuthRejected)))
    {
        let cited = finding.cited().filter_map(|id| run.op(id));
        for denial in cited.filter(|op| op.failed_with(is_permission_denied)) {
            let member = denial.member;
            let loaded = last_load(run, member, denial.ret.unwrap_or(denial.call));
            // A process that has served the user has permissions, although they are wrong.
            let has_served = run.ops.iter().any(|op| {
                (op.member, op.user) == (member, denial.user)
                    && matches!(op.request, Request::Put(_) | Request::Range(_))
                    && (loaded..denial.call).contains(&op.latest())
            });
            let is_wrong = finding.members.iter().any(|named| named == member);
            if is_wrong && !has_served && !logs_snapshots(run, member) {
                loads.insert((loaded, member));
            }
        }
    }
    let occurrence =
        |(loaded, member)| in_memory(run, bugs, member, loaded, DefectSymptom::MissingPermissions);
    loads.into_iter().filter_map(occurrence).collect()
}

/// An excuse for each process that rejects its own tokens because of a known bug.
pub(super) fn of_rejected_tokens<'b>(
    run: &Run<'_>,
    violations: &[Violation<'_>],
    bugs: &'b [KnownBug],
) -> Vec<BugExcuse<'b>> {
    let excuse = |finding: &Finding| {
        let member = finding.odd.first()?;
        let at = finding.at?;
        let loaded = last_load(run, member, at);
        let cause = in_memory(run, bugs, member, loaded, DefectSymptom::RejectedTokens)?.cause;
        Some(BugExcuse {
            until: next_start(run, member, at),
            ..BugExcuse::of(cause, Members::one(member), loaded)
        })
    };
    violations
        .iter()
        .map(|violation| violation.finding)
        .filter(|finding| finding.finding_kind() == Some(FindingKind::TokenRejected))
        .filter_map(excuse)
        .collect()
}

/// Part of the error with which a bug's defect rejects requests, if the member stays judged.
pub(super) fn own_error(bug: &KnownBug) -> Option<&'static str> {
    let (symptom, _) = bug.defect()?;
    (symptom == DefectSymptom::RejectedTokens).then_some("invalid auth token")
}

/// When a member last loaded its state into memory: at its start, or from a snapshot.
pub(super) fn last_load(run: &Run<'_>, member: &str, before: u64) -> u64 {
    let snapshots = all_effects(run)
        .iter()
        .filter(|effect| effect.effect == EffectKind::ReceivedSnapshot && effect.member == member);
    let loads = snapshots.map(|effect| effect.at).chain(starts(run, member));
    loads.filter(|at| *at <= before).max().unwrap_or(0)
}

fn in_memory<'b>(
    run: &Run<'_>,
    bugs: &'b [KnownBug],
    member: &str,
    loaded: u64,
    symptom: DefectSymptom,
) -> Option<Occurrence<'b>> {
    let effect = Effect::new(
        loaded,
        member,
        EffectKind::Defect {
            symptom,
            entry: None,
        },
    );
    of_defect(run, bugs, &effect, symptom, None)
}

fn of_defect<'b>(
    run: &Run<'_>,
    bugs: &'b [KnownBug],
    effect: &Effect,
    symptom: DefectSymptom,
    entry: Option<u64>,
) -> Option<Occurrence<'b>> {
    let Effect { at, member, .. } = effect;
    let is_at_exit = symptom.is_in_files() && effect.effect != EffectKind::ReceivedSnapshot;
    // After a change of release, either the process that wrote the files or the one that loads them can have the bug.
    let restart = if is_at_exit {
        next_start(run, member, *at)
    } else {
        None
    };
    // A process runs a moment before its start is recorded.
    let loaded = starts(run, member)
        .next()
        .map_or(*at, |first| first.max(*at));
    let blame = Finding::default()
        .accusing(&[member])
        .seen(restart.unwrap_or(loaded));
    let candidates = bugs.iter().filter_map(|bug| {
        let (own, signature) = bug.defect()?;
        let triggers = signature.triggers(run, &blame).filter(|_| own == symptom)?;
        let known = bug.in_release(run, &blame, Scope::ProducersSince(*at))?;
        Some((triggers.len(), bug, known))
    });
    let (_, bug, known) = candidates.min_by_key(|(preconditions, ..)| Reverse(*preconditions))?;

    let when = if is_at_exit {
        format!("when {member} stopped at {}", moment(*at))
    } else {
        format!("after {member} loaded its state at {}", moment(*at))
    };
    let entry = entry.map_or_else(String::new, |index| format!(" (entry {index})"));
    let defect = format!("{when}, {}{entry}", symptom.meaning());
    let damage = if is_loss(symptom) {
        period_of_loss(run, effect, restart)
    } else if symptom == DefectSymptom::DroppedEntry {
        let joiners = joiners_from_wal(run, effect.member.as_str(), restart?);
        if joiners.is_empty() {
            return None;
        }
        with_copies(run, &joiners)
    } else {
        // The exit that left the defect is not its consequence.
        with_copies(run, &[Damage::from_time(member, at + 1)])
    };
    let known = Known {
        by: format!("its defect: {defect}"),
        ..known
    };
    Some(Occurrence {
        cause: BugCause { bug, known },
        damage,
        defect: Some(defect),
    })
}

/// Whether the whole cluster forgets its last writes. Its state is then right, as of an earlier time.
pub(crate) fn is_loss(symptom: DefectSymptom) -> bool {
    matches!(
        symptom,
        DefectSymptom::LostWrites | DefectSymptom::UncommittedWrites
    )
}

/// The members that were built from a WAL that `forced` cut at its `restart`. That member itself has every write, and so
/// does one that starts from a snapshot of its database.
fn joiners_from_wal(run: &Run<'_>, forced: &str, restart: u64) -> Vec<Damage> {
    let starts_from_snapshot = |member: &str| {
        let mut effects = all_effects(run).iter();
        let received = effects.find(|effect| {
            effect.effect == EffectKind::ReceivedSnapshot && effect.member == member
        });
        received.is_some_and(|received| {
            let mut earlier = run
                .ops
                .iter()
                .filter(|op| op.member == member && op.latest() < received.at);
            earlier.all(|op| op.revision() <= Some(1))
        })
    };
    every_member(run)
        .iter()
        .filter(|member| *member != forced && !starts_from_snapshot(member))
        .filter_map(|member| Some(Damage::from_time(member, next_start(run, member, restart)?)))
        .collect()
}

fn next_start(run: &Run<'_>, member: &str, after: u64) -> Option<u64> {
    starts(run, member).find(|at| *at >= after)
}

fn starts<'r>(run: &'r Run<'_>, member: &'r str) -> impl Iterator<Item = u64> + 'r {
    run.all_processes()
        .filter(move |event| event.member == member && event.event == ProcessEventKind::Started)
        .map(|event| event.at)
}

/// The requests to any member while the process ran whose exit an effect is about.
fn during_process<'r, 'a>(run: &'r Run<'a>, exit: &'r Effect) -> impl Iterator<Item = &'r Op<'a>> {
    let start = starts(run, &exit.member).filter(|at| *at < exit.at).last();
    let lifetime = start.unwrap_or(0)..=exit.at;
    run.ops.iter().filter(move |op| lifetime.contains(&op.call))
}

/// Whether the only voter has responded from entries beyond those that it recovers.
fn has_lost_writes(run: &Run<'_>, exit: &Effect, index: u64, revision: i64) -> bool {
    let roster = run.rosters().filter(|(at, _)| *at <= exit.at).last();
    let members = roster.into_iter().flat_map(|(_, members)| members);
    let voters = members.filter(|member| !member.learner);
    let is_dropped_by_force = all_effects(run).iter().any(|other| {
        matches!(other.effect, EffectKind::Defect { symptom, .. } if is_loss(symptom))
            && other.at == exit.at
    });
    let is_beyond = |op: &Op<'_>| {
        op.revision() > Some(revision)
            || matches!(op.response(), Some(Response::Status(status)) if status.raft_applied_index > index)
    };
    voters.map(|voter| &voter.name).eq([&exit.member])
        && !is_dropped_by_force
        && during_process(run, exit).any(is_beyond)
}

/// The time in which any member can have responded from the entries that are lost.
fn period_of_loss(run: &Run<'_>, exit: &Effect, restart: Option<u64>) -> Vec<Damage> {
    let kept = all_effects(run)
        .iter()
        .find_map(|effect| match effect.effect {
            EffectKind::ReadFiles { revision, .. } if effect.at == exit.at => Some(revision),
            _ => None,
        });
    // The lost entries follow the write of the last revision that is kept.
    let is_before_loss = |op: &&Op<'_>| {
        op.member == exit.member && op.revision().is_some_and(|own| own > 0 && Some(own) < kept)
    };
    let last_before = during_process(run, exit)
        .filter(is_before_loss)
        .map(|op| op.call)
        .max();
    let lost = during_process(run, exit).filter(|op| op.revision() > kept);
    let first_call = during_process(run, exit).map(|op| op.call).min();
    let since = lost
        .map(|op| op.call)
        .chain(last_before.or(first_call))
        .min();
    let damage = |member| Damage {
        member,
        since: since.unwrap_or(exit.at),
        until: restart,
    };
    every_member(run).into_iter().map(damage).collect()
}

/// The first time from `since` on at which a member may have got a defect of which the run has no record.
fn unrecorded_since(
    run: &Run<'_>,
    symptom: DefectSymptom,
    member: &str,
    since: u64,
) -> Option<u64> {
    if symptom.is_in_files() {
        let unread = all_effects(run).iter().find(|effect| {
            effect.effect == EffectKind::UnreadFiles
                && effect.member == member
                && effect.at >= since
        });
        return Some(unread?.at);
    }
    let is_logged = symptom == DefectSymptom::MissingPermissions
        && released::has_defects(run)
        && logs_snapshots(run, member);
    (!is_logged).then_some(since)
}

/// The members that meet a signature's preconditions, before or after a finding, and whose defect the run cannot show.
fn suspected_damage(
    run: &Run<'_>,
    bug: &KnownBug,
    signature: &Signature,
    finding: &Finding,
) -> Vec<Damage> {
    let Some(symptom) = bug.damaging_defect() else {
        return Vec::new();
    };
    if symptom == DefectSymptom::DamagedDatabase {
        return with_copies(run, &run.damaged_databases());
    }
    let of_member = |member: &String| {
        let mut blame = finding.clone().accusing(&[member]);
        blame.at = None;
        let triggers = signature.triggers(run, &blame)?;
        let since = unrecorded_since(run, symptom, member, triggers.last()?.at)?;
        Some(Damage::from_time(member, since))
    };
    let members = every_member(run);
    let damage: Vec<_> = members.iter().filter_map(of_member).collect();
    match damage.iter().map(|damage| damage.since).min() {
        Some(since) if is_loss(symptom) => members
            .iter()
            .map(|member| Damage::from_time(member, since))
            .collect(),
        _ => with_copies(run, &damage),
    }
}

/// An occurrence for which one of these violations stands in, and that adds to the damage that is `known` so far. If
/// a violation `is_undone`, a step that lost committed writes can have caused it, so it shows no defect but that step's own.
pub(crate) fn suspected<'b>(
    run: &Run<'_>,
    violations: &[Violation<'_>],
    bugs: &'b [KnownBug],
    known: &[Damage],
    is_undone: impl Fn(&Violation<'_>) -> bool,
) -> Option<Occurrence<'b>> {
    let is_new = |damage: &Damage| !known.iter().any(|other| other.contains(damage));
    let tokens = of_rejected_tokens(run, violations, bugs);
    let unexplained = violations
        .iter()
        .filter(|violation| !tokens.iter().any(|excuse| excuse.covers(violation)));
    let matches = unexplained.filter_map(|violation| {
        let damage_of = |bug: &KnownBug, signature: &Signature| {
            suspected_damage(run, bug, signature, violation.finding)
        };
        let is_eligible = |bug: &KnownBug, signature: &Signature| {
            signature.describes(violation.finding)
                && (!is_undone(violation)
                    || bug.damaging_defect() == Some(DefectSymptom::DamagedDatabase))
                && damage_of(bug, signature).iter().any(is_new)
        };
        let BestMatch {
            signature, cause, ..
        } = best_match(run, violation, bugs, is_eligible)?;
        let occurrence = Occurrence {
            damage: damage_of(cause.bug, signature),
            cause,
            defect: None,
        };
        (!occurrence.damage.is_empty()).then_some((signature.after.len(), occurrence))
    });
    Some(
        matches
            .min_by_key(|(preconditions, _)| Reverse(*preconditions))?
            .1,
    )
}
