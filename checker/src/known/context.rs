//! Adds to a violation what the rest of its run says about it.

use std::collections::BTreeSet;

use super::detection::is_detection;
use super::releases::{self, Scope};
use crate::checks::describe_status;
use crate::history::{EffectKind, How, ObservationRecord, Phase, is_fatal_line, is_panic_line};
use crate::run::{Recorded, Run};
use crate::verdict::{FailurePhase, Finding, Guarantee};

/// A violation with its time and phase, the role of its faulty members, its WAL entry, and the releases that produced it.
pub(crate) fn with_context(run: &Run<'_>, guarantee: Guarantee, finding: &Finding) -> Finding {
    let last_response = || finding.cited().filter_map(|id| run.op(id)?.ret).max();
    let mut finding = Finding {
        at: finding.at.or_else(last_response),
        issue: None,
        ..finding.clone()
    };
    finding.role = role(run, &finding).unwrap_or_default().to_owned();
    if matches!(guarantee, Guarantee::ProcessStaysUp | Guarantee::Live) {
        add_phase(run, &mut finding);
    }
    finding.facts.follows_violation = is_detection(run, guarantee, &finding);
    if let Some(entry) = run.wal_entry_of(&finding) {
        finding.explanation.push(entry.describe());
    }
    if guarantee == Guarantee::Live {
        finding.facts.circumstances.blocked = blocked_functions(run);
    }
    let producers = releases::processes(run, &finding, Scope::Producers).unwrap_or_default();
    let releases: BTreeSet<_> = producers
        .iter()
        .map(|process| process.release.clone())
        .collect();
    finding.facts.releases = releases.into_iter().collect();
    finding
}

/// One deadlocked member can keep the others from serving, so those of all members count.
fn blocked_functions(run: &Run<'_>) -> Vec<String> {
    let mut blocked = BTreeSet::new();
    for record in &run.recorded.observations.list {
        if let ObservationRecord::Effect(effect) = record
            && let EffectKind::Deadlocked { functions } = &effect.effect
        {
            blocked.extend(functions.iter().cloned());
        }
    }
    blocked.into_iter().collect()
}

fn role(run: &Run<'_>, finding: &Finding) -> Option<&'static str> {
    let until = finding.at.unwrap_or(u64::MAX);
    let lists = || run.rosters().filter(|(at, _)| *at <= until);
    let ((_, first), (_, last)) = (lists().next()?, lists().last()?);
    let role = |name: &String| {
        let member = last.iter().find(|member| member.name == *name)?;
        Some(if member.learner {
            "learner"
        } else if first.iter().any(|member| member.name == *name) {
            "voter"
        } else {
            "newcomer"
        })
    };
    let mut roles = finding.odd.iter().map(role);
    let first = roles.next()??;
    roles.all(|role| role == Some(first)).then_some(first)
}

/// Whether the run's cluster got as far as serving clients.
pub fn has_served(recorded: &Recorded) -> bool {
    recorded.observations.list.iter().any(|record| {
        matches!(
            record,
            ObservationRecord::Phase {
                phase: Phase::Traffic,
                ..
            } | ObservationRecord::Continued { .. }
        )
    })
}

/// Adds when a member crashed or hung, and how its process exited.
fn add_phase(run: &Run<'_>, finding: &mut Finding) {
    let circumstances = &mut finding.facts.circumstances;
    let exit = run.processes().find(|event| Some(event.at) == finding.at);
    let mut causes = exit.iter().flat_map(|exit| &exit.causes);
    circumstances.phase = Some(if !has_served(run.recorded) {
        FailurePhase::Startup
    } else if causes.any(|cause| matches!(cause.how, How::Stopped | How::Removed)) {
        FailurePhase::Shutdown
    } else {
        FailurePhase::Serving
    });
    if let Some(exit) = exit {
        circumstances.exit = describe_status(exit.event);
        let mut lines = exit.last_lines.iter();
        circumstances.is_silent = !lines.any(|line| is_fatal_line(line) || is_panic_line(line));
    }
}
