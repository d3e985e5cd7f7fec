//! Membership: all members list the same members, with the correct learners and voters.
//!
//! Source: etcd's runtime reconfiguration guide. A membership change goes through Raft like a write. Evidence: each
//! voter's final member list, read after a barrier so that none is stale, and the additions, promotions and removals
//! that the cluster acknowledged. If such a change failed or has an unknown outcome, the lists are only compared with
//! each other.

use std::collections::{BTreeMap, BTreeSet};

use super::findings::{CheckResult, Findings};
use crate::history::words::{count, verb};
use crate::history::{
    Asked, FaultAction, FaultPhase, FaultRecord, Member, MemberInfo, ObservationRecord, Purpose,
    Response,
};
use crate::run::Run;
use crate::verdict::{Finding, FindingKind};

struct Listed<'a> {
    asked: &'a Asked,
    members: BTreeMap<u64, &'a Member>,
}

pub(super) fn judge(run: &Run<'_>) -> CheckResult {
    let mut lists: BTreeMap<&str, Listed<'_>> = BTreeMap::new();
    for asked in run.asked_for(Purpose::MemberLists) {
        if let Some(Response::Cluster { members, .. }) = asked.outcome.response() {
            let members = members.iter().map(|member| (member.id, member)).collect();
            lists.insert(&asked.member, Listed { asked, members });
        }
    }
    let asked = run.asked_for(Purpose::MemberLists);
    let asked: BTreeSet<_> = asked.map(|asked| asked.member.as_str()).collect();
    if asked.is_empty() {
        return CheckResult::NotRun("no member list was read at the end of the run");
    }
    let mut findings = Findings::default();
    findings.not_judged(
        asked.len() - lists.len(),
        "member list",
        "the request failed",
    );
    let Some((first, reference)) = lists.first_key_value() else {
        return findings.finish(String::new(), &[]);
    };
    for (member, list) in lists.iter().skip(1) {
        if let Some(how) = difference([first, member], [&reference.members, &list.members]) {
            let title = format!("{first} and {member} list different members: {how}");
            findings.add_violation(FindingKind::Differs, finding(title, &[reference, list]));
        }
    }
    match known(run) {
        // A proxy lists itself instead of the cluster.
        Some((now, _)) if now.iter().all(|member| member.id == 0) => {
            let why = "the list contains none of the members that the harness started";
            findings.not_judged(lists.len(), "member list", why);
        }
        Some((now, before)) => {
            findings.judged(lists.len(), "member list");
            for (member, list) in &lists {
                if let Some((kind, how)) = wrong(&list.members, now, &before) {
                    let title = format!("{member} {how}");
                    findings.add_violation(kind, finding(title, &[list]));
                }
            }
            let is_known =
                |id: &u64| before.contains(id) || now.iter().any(|known| known.id == *id);
            let unknown = reference.members.keys().filter(|id| !is_known(id));
            let why = "the harness never learned this member's ID";
            findings.not_judged(unknown.count(), "listed member", why);
        }
        None => {
            if lists.len() > 1 {
                findings.judged(lists.len(), "member list");
            }
            let why = "the harness does not know the correct membership";
            findings.not_judged(reference.members.len(), "listed member", why);
        }
    }
    let holds = format!(
        "{} {} the same {}",
        count(lists.len(), "member"),
        verb(lists.len(), "lists", "list"),
        count(reference.members.len(), "member")
    );
    findings.finish(holds, &[("lists", lists.len() as u64)])
}

/// The current members according to the harness, and the IDs of former members. `None` if a membership change failed.
fn known<'a>(run: &Run<'a>) -> Option<(&'a [MemberInfo], BTreeSet<u64>)> {
    let mut faults = run.recorded.faults.list.iter();
    let failed = faults.any(|fault| {
        matches!(
            fault,
            FaultRecord::Fault {
                phase: FaultPhase::Failed,
                ..
            }
        ) && fault.action().is_some_and(FaultAction::changes_membership)
    });
    if failed {
        return None;
    }
    let mut now: Option<&[MemberInfo]> = None;
    let mut before = BTreeSet::new();
    for record in &run.recorded.observations.list {
        if let ObservationRecord::Membership { members, .. } = record {
            before.extend(members.iter().map(|member| member.id));
            now = Some(members);
        }
    }
    let now = now?;
    for member in now {
        before.remove(&member.id);
    }
    Some((now, before))
}

fn role(learner: bool) -> &'static str {
    if learner { "a learner" } else { "a voter" }
}

fn difference(by: [&str; 2], lists: [&BTreeMap<u64, &Member>; 2]) -> Option<String> {
    let [member, other] = lists;
    let ids: BTreeSet<_> = member.keys().chain(other.keys()).collect();
    ids.into_iter()
        .find_map(|id| match (member.get(id), other.get(id)) {
            (Some(member), Some(other)) if member.learner != other.learner => Some(format!(
                "{} is {} for {} and {} for {}",
                name(member),
                role(member.learner),
                by[0],
                role(other.learner),
                by[1]
            )),
            (Some(member), Some(other)) if member.peer_urls != other.peer_urls => {
                Some(format!("{} has different peer addresses", name(member)))
            }
            (Some(member), Some(other)) if member.name != other.name => Some(
                match [member, other]
                    .iter()
                    .position(|listed| listed.name.is_empty())
                {
                    Some(at) => format!("{} has no name for {}", by[at], name([other, member][at])),
                    None => format!("{} is called {} by {}", name(member), name(other), by[1]),
                },
            ),
            (Some(only), None) => Some(format!("{} lacks {}", by[1], name(only))),
            (None, Some(only)) => Some(format!("{} lacks {}", by[0], name(only))),
            _ => None,
        })
}

/// Finds a difference between a MemberList response and the membership changes that the cluster acknowledged.
fn wrong(
    list: &BTreeMap<u64, &Member>,
    now: &[MemberInfo],
    before: &BTreeSet<u64>,
) -> Option<(FindingKind, String)> {
    for member in now {
        // The harness learns IDs from a member list, by name. An ID is 0 if that list lacked the name.
        let by_name = || {
            list.values()
                .find(|listed| member.id == 0 && listed.name == member.name)
        };
        match list.get(&member.id).or_else(by_name) {
            None => {
                return Some((
                    FindingKind::Missing,
                    format!("does not list {}, which is a member", member.name),
                ));
            }
            Some(listed) if listed.learner != member.learner => {
                let (is, listed) = (role(member.learner), role(listed.learner));
                return Some((
                    FindingKind::Role,
                    format!("lists {} as {listed}, and it is {is}", member.name),
                ));
            }
            Some(_) => {}
        }
    }
    let gone = list.values().find(|member| before.contains(&member.id))?;
    Some((
        FindingKind::Removed,
        format!("lists {}, which was removed", name(gone)),
    ))
}

fn name(member: &Member) -> String {
    match member.name.as_str() {
        "" => format!("{:x}", member.id),
        name => name.to_owned(),
    }
}

fn finding(title: String, lists: &[&Listed<'_>]) -> Finding {
    let explanation = lists.iter().map(|list| {
        let members: Vec<_> = list
            .members
            .values()
            .map(|member| format!("{} ({})", name(member), role(member.learner)))
            .collect();
        format!("{} lists {}.", list.asked.member, members.join(", "))
    });
    let members: Vec<_> = lists.iter().map(|list| &list.asked.member).collect();
    let found = Finding::new(title, explanation.collect())
        .observed(lists.iter().map(|list| list.asked.id))
        .about(&members);
    Finding {
        at: lists.iter().map(|list| list.asked.until).max(),
        ..found
    }
}
