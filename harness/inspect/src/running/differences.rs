//! Works out what each running member has that another lacks. As with files, a majority is not proof.

use std::path::Path;

use api::pb::mvccpb::KeyValue;
use checker::history::words::and;
use reports::inspection::{Advice, AdviceKind, Finding, FindingKind, Inspection, Wrong};
use reports::quoted;

use super::member::RunningMember;
use crate::advice::{advice, command, describe_keys, step, unused_path};

const EXAMPLES_MAX: usize = 3;

/// How one member differs from another.
#[derive(Clone, Default, PartialEq)]
struct Difference {
    /// Whether the two differ at all, if only in revisions.
    exists: bool,
    /// The number of its keys that the other member lacks or has with another value, and the first few of them.
    keys: usize,
    examples: Vec<Vec<u8>>,
    /// How many of these keys the other member lacks, or has in an earlier version.
    later_keys: usize,
}

/// The difference of each member from each other member.
pub(super) struct Differences(Vec<Vec<Difference>>);

impl Differences {
    pub(super) fn new(members: usize) -> Self {
        Self(vec![vec![Difference::default(); members]; members])
    }

    /// Records the state of a key on each member.
    pub(super) fn add(&mut self, key: &[u8], held: &[Option<&KeyValue>]) {
        for (row, ours) in self.0.iter_mut().zip(held) {
            for (difference, theirs) in row.iter_mut().zip(held) {
                difference.exists |= ours != theirs;
                if let Some(ours) =
                    ours.filter(|ours| theirs.is_none_or(|theirs| theirs.value != ours.value))
                {
                    difference.keys += 1;
                    difference.later_keys +=
                        usize::from(theirs.is_none_or(|theirs| theirs.version < ours.version));
                    if difference.examples.len() < EXAMPLES_MAX {
                        difference.examples.push(key.to_vec());
                    }
                }
            }
        }
    }

    pub(super) fn add_revision_gap(&mut self, lower: usize, higher: usize) {
        (self.0[lower][higher].exists, self.0[higher][lower].exists) = (true, true);
    }

    /// Describes what is wrong with a member, unless it may have writes that the others lack. A higher revision alone
    /// may be such a write: a deletion.
    fn accuse(&self, member: usize, names: &[&str], revisions: &[i64]) -> Option<String> {
        let all = || 0..self.0.len();
        let has_more = |ours: usize, theirs: usize| {
            self.0[ours][theirs].later_keys > 0
                || revisions[ours] > revisions[theirs] && self.0[theirs][ours].later_keys > 0
        };
        let contains_member = |other: &usize| {
            self.0[*other][member].keys > 0
                && self.0[member][*other].keys == 0
                && !has_more(member, *other)
        };
        if let Some(other) = all()
            .filter(contains_member)
            .max_by_key(|other| self.0[*other][member].keys)
        {
            let Difference { keys, examples, .. } = &self.0[other][member];
            return Some(format!(
                "it lacks {}, which {} has",
                describe_keys(*keys, examples),
                names[other]
            ));
        }
        let is_in_majority = |other: &usize| {
            2 * self.0[*other]
                .iter()
                .filter(|difference| !difference.exists)
                .count()
                > self.0.len()
        };
        let majority = all().find(is_in_majority)?;
        (self.0[member][majority].exists && !has_more(member, majority))
            .then(|| "its data differs from the majority's".into())
    }

    pub(super) fn add_findings(
        &self,
        found: &mut Inspection,
        members: &[RunningMember],
        revisions: &[i64],
    ) {
        let names = Vec::from_iter(
            members
                .iter()
                .map(|member| member.connection.address.as_str()),
        );
        for (number, member) in members.iter().enumerate() {
            if let Some(text) = self.accuse(number, &names, revisions) {
                let report = &mut found.members[member.position];
                report.wrong = Some(Wrong::Otherwise { instead: None });
                report.findings.push(Finding {
                    kind: FindingKind::DataDiffers,
                    text,
                    etcd_error: None,
                });
            }
        }
    }

    /// Says what replacing each member would lose, and how to keep all data.
    pub(super) fn advise(&self, members: &[RunningMember]) -> Advice {
        let mut steps = vec![step(
            "Stop the clients. Do not replace a member yet: the majority may be the side that lacks writes.",
        )];
        for (number, (member, row)) in (1..).zip(members.iter().zip(&self.0)) {
            let lacking = members
                .iter()
                .zip(row)
                .filter(|(_, difference)| difference.keys > 0);
            let exclusive = Vec::from_iter(lacking.map(|(other, difference)| {
                format!(
                    "{} that {} lacks",
                    describe_keys(difference.keys, &difference.examples),
                    other.connection.address
                )
            }));
            let name = &member.connection.address;
            let text = if exclusive.is_empty() {
                format!("Save the data of {name}:")
            } else {
                format!("{name} has {}. Save its data:", and(exclusive))
            };
            if member.is_learner {
                // It rejects a login, and on 3.4 also the request for a snapshot.
                steps.push(step(format!(
                    "{text} it is a learner, so stop it and copy its data directory."
                )));
                continue;
            }
            let file = unused_path(Path::new(&format!("member{number}")), ".db");
            let url = quoted(member.connection.url());
            steps.push(command(
                text,
                format!("etcdctl --endpoints {url} snapshot save {}", file.display()),
            ));
        }
        steps.push(step(
            "Pass copies of the data directories to `gauntlet inspect`. It finds where the members diverged, and prints the repair.",
        ));
        advice(
            AdviceKind::KeepAll,
            "Keep every member's data".into(),
            steps,
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Which members are accused. Each character of a member's text is the value of one key, or `-` if it is absent.
    fn accused(members: [&str; 3], revisions: [i64; 3]) -> [bool; 3] {
        let mut differences = Differences::new(3);
        for key in 0..members[0].len() {
            let values =
                members.map(|values| Some(&values[key..=key]).filter(|value| *value != "-"));
            let held = values.map(|value| {
                Some(KeyValue {
                    value: value?.into(),
                    ..KeyValue::default()
                })
            });
            differences.add(&[key as u8], &held.each_ref().map(Option::as_ref));
        }
        [0, 1, 2].map(|member| {
            differences
                .accuse(member, &["m1", "m2", "m3"], &revisions)
                .is_some()
        })
    }

    #[test]
    fn a_member_with_writes_of_its_own_is_never_accused() {
        assert_eq!(accused(["ab", "a-", "a-"], [3, 2, 2]), [false, true, true]);
        assert_eq!(
            accused(["a--", "abc", "ab-"], [2, 4, 3]),
            [true, false, true]
        );
        assert_eq!(accused(["ab-", "a-c", "a-c"], [3, 3, 3]), [false; 3]);
        // The first member alone may have applied a deletion.
        assert_eq!(accused(["a-", "ab", "ab"], [4, 3, 3]), [false; 3]);
        assert_eq!(accused(["ax", "ab", "ab"], [3, 3, 3]), [true, false, false]);
        assert_eq!(accused(["ax", "ay", "az"], [3, 3, 3]), [false; 3]);
    }
}
