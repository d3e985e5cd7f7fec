//! Compares the members' leases. One without keys shows in neither the revision nor the hash.
//!
//! Leases can expire at any time. So a list counts only if the member's next Status shows that it has committed nothing since
//! it came to rest.

use std::collections::{BTreeMap, BTreeSet};

use super::diverged_groups;
use crate::checks::at_rest::{SettledMember, StatusRounds};
use crate::checks::findings::Findings;
use crate::history::words::{and, printable};
use crate::history::{Asked, Purpose, Response};
use crate::run::Run;
use crate::verdict::{Finding, FindingKind};

pub(super) fn compare(run: &Run<'_>, quiet: &StatusRounds<'_>, findings: &mut Findings) {
    for (applied, members) in &quiet.groups {
        let mut by_leases: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (leases, list) in members
            .iter()
            .filter_map(|settled| list_at_rest(run, settled))
        {
            by_leases.entry(leases).or_default().push(list);
        }
        for groups in diverged_groups(&by_leases) {
            let names = member_names(groups.group);
            let differing = groups.state.symmetric_difference(groups.usual).take(3);
            let title = format!(
                "the leases of {} differ from those of {}",
                and(&names),
                and(member_names(groups.others))
            );
            let lists = || groups.group.iter().chain(groups.others);
            let finding = Finding::new(title, Vec::new())
                .by_rule("Members that have applied the same log must have the same leases.")
                .because(format!(
                    "At applied index {applied}, the leases that only one side has include {}.",
                    printable(&and(differing))
                ))
                .observed(lists().map(|list| list.id))
                .seen(lists().map(|list| list.until).max().unwrap_or_default());
            findings.add_violation(FindingKind::Leases, groups.name_faulty(finding, &names));
        }
    }
}

fn member_names<'a>(lists: &[&'a Asked]) -> Vec<&'a str> {
    lists.iter().map(|list| list.member.as_str()).collect()
}

/// A member's leases at its final applied index, and the request that listed them.
fn list_at_rest<'a>(
    run: &Run<'a>,
    settled: &SettledMember<'_>,
) -> Option<(BTreeSet<&'a String>, &'a Asked)> {
    let mut later = run
        .asked_for(Purpose::WindDown)
        .filter(|asked| asked.member == settled.member && asked.at >= settled.at);
    let list = later.next()?;
    match (list.outcome.response()?, later.next()?.outcome.response()?) {
        (Response::Leases { leases, .. }, Response::Status(status))
            if status.raft_index == settled.applied =>
        {
            Some((leases.iter().collect(), list))
        }
        _ => None,
    }
}
