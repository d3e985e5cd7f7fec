//! Which members a finding suspects, and which members a cause affects.

use super::preconditions::{all_effects, keeps_away, steps};
use crate::history::FaultAction;
use crate::history::{EffectKind, Request};
use crate::run::RecordedStep;
use crate::run::{Class, Damage, Op, Run, Write};
pub(crate) use crate::run::{Members, Names};
use crate::verdict::{Assumption, Finding, FindingKind, Guarantee};

impl Members {
    /// The members that findings can blame if the state of `faulty` is wrong from `since` on. Checks blame the minority, so
    /// half of the voters count as all.
    pub(crate) fn affected_by(run: &Run<'_>, faulty: Names, since: u64) -> Self {
        let damage: Vec<_> = faulty
            .iter()
            .map(|member| Damage::from_time(member, since))
            .collect();
        let affected: Names = with_copies(run, &damage)
            .into_iter()
            .map(|copy| copy.member)
            .collect();
        let current = run.rosters().filter(|(at, _)| *at <= since).last();
        let later = run.rosters().filter(|(at, _)| *at > since);
        for (_, members) in current.into_iter().chain(later) {
            let voters = || members.iter().filter(|member| !member.learner);
            let wrong = voters().filter(|voter| affected.contains(&voter.name));
            if 2 * wrong.count() >= voters().count() {
                return Self::All;
            }
        }
        Self::Only(affected)
    }

    pub(super) fn include(&self, group: &Names) -> bool {
        match self {
            Self::All => true,
            Self::Only(names) => group.is_subset(names),
        }
    }
}

/// Adds the members that may have copied damaged state: from a backup, or in a snapshot from a damaged leader.
pub(crate) fn with_copies(run: &Run<'_>, damage: &[Damage]) -> Vec<Damage> {
    let mut all = damage.to_vec();
    for source in damage {
        let mut backups = steps(
            run,
            |action| matches!(action, FaultAction::Backup | FaultAction::Restore),
            source.since,
        );
        let backup =
            backups.find(|(_, of, at)| of.contains(&source.member) && source.lasts_at(*at));
        let restore = backup.and_then(|(.., at)| {
            steps(
                run,
                |action| matches!(action, FaultAction::Restore | FaultAction::RestoreBackup),
                at,
            )
            .next()
        });
        if let Some((.., at)) = restore {
            all.extend(
                every_member(run)
                    .iter()
                    .map(|member| Damage::from_time(member, at)),
            );
        }
        if run.led_during(source).is_none() {
            continue;
        }
        let received = all_effects(run)
            .iter()
            .filter(|effect| effect.effect == EffectKind::ReceivedSnapshot)
            .map(|effect| (&effect.member, effect.at));
        let behind = steps(
            run,
            |action| keeps_away(action) || action == FaultAction::MemberAdd,
            source.since,
        );
        let may_have_received = behind
            .flat_map(|(_, targets, at)| targets.iter().map(move |member| (member, at)))
            .filter(|(member, _)| !logs_snapshots(run, member));
        for (member, at) in received.chain(may_have_received) {
            if at >= source.since && *member != source.member {
                all.push(Damage::from_time(member, at));
            }
        }
    }
    end_at_restores(run, &mut all);
    all
}

/// Whether a member's log has etcd's `info` lines and errors, and so shows every snapshot that it received. Behind a
/// wrapper, only the log itself can tell.
pub(super) fn logs_snapshots(run: &Run<'_>, member: &str) -> bool {
    let mut effects = all_effects(run).iter();
    run.records_snapshots(member)
        || effects
            .any(|effect| effect.effect == EffectKind::LogsSnapshots && effect.member == member)
}

/// A restore from a sound member replaces the state of all members.
fn end_at_restores(run: &Run<'_>, all: &mut [Damage]) {
    for (action, sources, begin) in steps(run, |action| action == FaultAction::Restore, 0) {
        let is_copied =
            |damage: &Damage| sources.contains(&damage.member) && damage.lasts_at(begin);
        if all.iter().any(is_copied) {
            continue;
        }
        let end = run
            .all_steps()
            .filter(|step| step.action == action)
            .filter_map(RecordedStep::completed)
            .find(|end| *end >= begin);
        for damage in all.iter_mut().filter(|damage| damage.since < begin) {
            damage.until = damage.until.or(end);
        }
    }
}

/// The members that the cluster had at any time.
pub(super) fn every_member(run: &Run<'_>) -> Names {
    let members = run.rosters().flat_map(|(_, members)| members);
    members.map(|member| member.name.clone()).collect()
}

/// The last member that was seen to lead before a finding.
pub(crate) fn leader_before<'a>(run: &Run<'a>, finding: &Finding) -> Option<&'a str> {
    run.leader_at(finding.at.unwrap_or(u64::MAX))
}

/// The members that a finding names, or whose responses it cites.
pub(crate) fn involved(run: &Run<'_>, finding: &Finding) -> Names {
    let cited = finding
        .cited()
        .filter_map(|id| Some(run.op(id)?.member.to_owned()));
    finding.members.iter().cloned().chain(cited).collect()
}

/// The groups of members whose wrong state would explain a finding. A contradiction needs only one faulty member, but a
/// wrong final state needs all that have it.
pub(super) fn suspects(run: &Run<'_>, finding: &Finding) -> Vec<Names> {
    use FindingKind::{FromNowhere, Lost, Undeleted};
    if !finding.odd.is_empty() {
        return vec![finding.odd.iter().cloned().collect()];
    }
    if matches!(finding.finding_kind(), Some(Lost | Undeleted | FromNowhere)) {
        let wrong: Names = finding.members.iter().cloned().collect();
        let mut groups = each_alone(&deciders(run, finding) - &wrong);
        groups.push(wrong);
        return groups;
    }
    let involved = involved(run, finding);
    if involved.is_empty() {
        return vec![involved];
    }
    each_alone(involved)
}

/// The members whose wrong state can make a correct response of another member look wrong.
pub(super) fn indirect_suspects(
    run: &Run<'_>,
    guarantee: Guarantee,
    finding: &Finding,
) -> Vec<Names> {
    let mut names = Names::new();
    // These rules compare a response with the state that the other responses imply.
    if finding.facts.assumes == Some(Assumption::IntactData)
        || guarantee == Guarantee::Linearizable && finding.odd.is_empty()
    {
        names.extend(involved(run, finding));
        names.extend(deciders(run, finding));
    }
    // Only the leader renews and expires leases.
    if guarantee == Guarantee::Lease {
        names.extend(leader_before(run, finding).map(str::to_owned));
    }
    each_alone(names)
}

/// The members that told a client whether a conditional or rejected write of a finding's keys took effect. If such a member
/// has diverged, the others may have decided differently.
fn deciders(run: &Run<'_>, finding: &Finding) -> Names {
    let is_decision = |op: &&Op<'_>| {
        let depends_on_state = match (op.class, op.request) {
            (Class::Unknown, _) => false,
            // The other members never get a request that was not sent, or was rejected before it was proposed.
            (Class::Definite | Class::Refused, _) => {
                op.request.writes() && op.is_rejected_at_apply()
            }
            (Class::Ok, Request::Put(put)) => {
                put.lease != 0 || put.ignore_value || put.ignore_lease
            }
            _ => op.request.writes(),
        };
        depends_on_state
            && finding.at.is_none_or(|at| op.call <= at)
            && may_write(op, &finding.keys)
    };
    run.ops
        .iter()
        .filter(is_decision)
        .map(|op| op.member.to_owned())
        .collect()
}

/// Whether any branch of a request can change one of `keys`. An empty list stands for all keys.
fn may_write(op: &Op<'_>, keys: &[String]) -> bool {
    let mut found = keys.is_empty();
    Op {
        outcome: None,
        ..*op
    }
    .visit_writes(&mut |write, _| {
        found |= match write {
            Write::Put(put) => keys.contains(&put.key.to_string()),
            Write::Delete(delete) => {
                !delete.range_end.is_empty() || keys.contains(&delete.key.to_string())
            }
        }
    });
    found
}

fn each_alone(names: Names) -> Vec<Names> {
    names.into_iter().map(|name| Names::from([name])).collect()
}
