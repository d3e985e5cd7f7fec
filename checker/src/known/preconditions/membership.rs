//! Preconditions about members that joined, and about upgrades.

use std::collections::BTreeSet;

use super::{Trigger, is_faulty};
use crate::history::words::moment;
use crate::history::{ClusterRequest, ProcessEvent, ProcessEventKind, Request};
use crate::run::{Class, Run};
use crate::verdict::Finding;

/// The first start of each member that the cluster did not begin with.
pub(super) fn joins<'a>(run: &Run<'a>) -> impl Iterator<Item = &'a ProcessEvent> + use<'a> {
    let founders = run.rosters().next().map(|(_, members)| members);
    let mut seen: BTreeSet<_> = founders
        .unwrap_or_default()
        .iter()
        .map(|member| &member.name)
        .collect();
    let founded_at = run.rosters().next().map_or(u64::MAX, |(at, _)| at);
    run.all_processes().filter(move |event| {
        event.event == ProcessEventKind::Started
            && seen.insert(&event.member)
            && event.at >= founded_at
    })
}

pub(super) fn describe_join(start: &ProcessEvent) -> Trigger {
    Trigger {
        at: start.at,
        text: format!("{} joined at {}", start.member, moment(start.at)),
    }
}

pub(super) fn joined(run: &Run<'_>, finding: &Finding, since: u64) -> Option<Trigger> {
    joins(run)
        .find(|start| start.at >= since && is_faulty(finding, &start.member))
        .map(describe_join)
}

pub(super) fn added_learner(run: &Run<'_>, _: &Finding, since: u64) -> Option<Trigger> {
    let listed = run
        .rosters()
        .filter(|(_, members)| members.iter().any(|member| member.learner))
        .map(|(at, _)| at);
    // A learner that never started is in no list of the harness.
    let requested = run.all_ops().filter(|op| {
        op.class == Class::Ok
            && matches!(
                op.request,
                Request::Cluster(ClusterRequest::Add { learner: true, .. })
            )
    });
    let times = listed.chain(requested.map(|op| op.call));
    let at = times.filter(|at| *at >= since).min()?;
    let text = format!("a learner was added at {}", moment(at));
    Some(Trigger { at, text })
}

/// Finds the first start of a member with a release that no member has run before. The trigger is just before that start,
/// so that the previous release counts as a possible cause.
pub(super) fn changed_release(run: &Run<'_>, _: &Finding, since: u64) -> Option<Trigger> {
    let mut seen = BTreeSet::new();
    let processes = run.about.releases.iter();
    let first = processes
        .filter(|process| process.since < u64::MAX && seen.insert(&process.release))
        .skip(1)
        .find(|process| process.since > since)?;
    Some(Trigger {
        at: first.since - 1,
        text: format!(
            "{} started with {} at {}",
            first.member,
            first.release,
            moment(first.since)
        ),
    })
}
