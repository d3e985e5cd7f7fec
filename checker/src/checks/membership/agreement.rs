//! The voters' final member lists are equal, whatever became of changes with an unknown outcome.

use std::collections::{BTreeMap, BTreeSet};

use super::role;
use crate::checks::findings::Findings;
use crate::history::{Asked, Member, Purpose, Response};
use crate::run::Run;
use crate::verdict::{Finding, FindingKind};

struct Listed<'a> {
    asked: &'a Asked,
    members: BTreeMap<u64, &'a Member>,
}

/// Returns the number of lists that were compared with another.
pub(super) fn judge(run: &Run<'_>, findings: &mut Findings) -> usize {
    let mut lists: BTreeMap<&str, Listed<'_>> = BTreeMap::new();
    for asked in run.asked_for(Purpose::MemberLists) {
        if let Some(Response::Cluster { members, .. }) = asked.outcome.response() {
            let members = members.iter().map(|member| (member.id, member)).collect();
            lists.insert(&asked.member, Listed { asked, members });
        }
    }
    for asked in run.asked_for(Purpose::MemberLists) {
        if !lists.contains_key(asked.member.as_str()) {
            findings.request_failed(run, asked, "member list");
        }
    }
    let Some((first, reference)) = lists.first_key_value().filter(|_| lists.len() > 1) else {
        return 0;
    };
    for (member, list) in lists.iter().skip(1) {
        if let Some(how) = difference([first, member], [&reference.members, &list.members]) {
            let title = format!("{first} and {member} list different members: {how}");
            findings.add_violation(FindingKind::Differs, finding(title, &[reference, list]));
        }
    }
    lists.len()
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
