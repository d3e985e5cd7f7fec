//! The members of the cluster: voters and learners.

use std::collections::{BTreeMap, BTreeSet};

use super::Run;
use crate::history::MemberInfo;

impl<'a> Run<'a> {
    /// The final members of the cluster. Without a membership record, every member that the harness queried.
    pub fn roster(&self) -> Roster<'a> {
        let mut roster = Roster::default();
        let mut latest: Option<&'a [MemberInfo]> = None;
        let mut known = BTreeSet::new();
        for (at, members) in self.rosters() {
            let names: BTreeSet<_> = members.iter().map(|m| m.name.as_str()).collect();
            for gone in known.difference(&names) {
                roster.removed.entry(gone).or_insert(at);
            }
            roster.removed.retain(|name, _| !names.contains(name));
            known.extend(names);
            latest = Some(members);
        }
        match latest {
            Some(members) => {
                for member in members {
                    let side = if member.learner {
                        &mut roster.learners
                    } else {
                        &mut roster.voters
                    };
                    side.insert(member.name.as_str());
                }
            }
            None => roster.voters = self.asked().map(|asked| asked.member.as_str()).collect(),
        }
        roster
    }
}

#[derive(Clone, Debug, Default)]
pub struct Roster<'a> {
    pub voters: BTreeSet<&'a str>,
    pub learners: BTreeSet<&'a str>,
    /// Former members, each with the time of its removal.
    pub removed: BTreeMap<&'a str, u64>,
}

impl<'a> Roster<'a> {
    pub fn members(&self) -> BTreeSet<&'a str> {
        self.voters.union(&self.learners).copied().collect()
    }
}
