//! Compares removed members with the final ones, up to the revision that they reached.
//!
//! A removed member serves no request, so the evidence is the [`StoredRevisions`] of its database. A member applies only
//! committed entries, so each of its revisions must have the same write as on the final members, whenever it was killed.
//! If they have compacted a revision, the put that one of them acknowledged with it stands in.

use std::collections::{BTreeMap, BTreeSet};

use crate::checks::findings::{Findings, Rule};
use crate::history::words::{and, moment};
use crate::history::{
    EffectKind, ObservationRecord, ProcessEventKind, Purpose, Request, StoredRevisions,
};
use crate::run::{Op, OptionalRule, Roster, Run};
use crate::verdict::{Finding, FindingKind, Gap, Judgement};

const REMOVED: &str = "removed member";
const PARTLY_COMPARED: &str = "partly compared member";
const COMPACTED: &str = "the final members have compacted some of the revisions";

/// The digest of the write at each revision.
type Digests = BTreeMap<i64, u32>;

enum Comparison<'a> {
    Same,
    /// The same, except for revisions of which nothing is known.
    SameInPart,
    /// The member never stored a revision.
    Empty,
    Impossible(&'static str),
    Differs(Difference<'a>),
}

struct Difference<'a> {
    /// The first revision with another write.
    revision: i64,
    rule: Rule,
    /// The final members that have, or have acknowledged, the expected write.
    others: Vec<&'a str>,
}

pub(super) fn compare(run: &Run<'_>, findings: &mut Findings) {
    for (member, comparison) in compare_all(run, !findings.has_violation()) {
        match comparison {
            Comparison::Same => findings.judged(1, REMOVED),
            Comparison::SameInPart => {
                findings.judged(1, REMOVED);
                findings.not_judged(Gap::NotExposed, 1, PARTLY_COMPARED, COMPACTED);
            }
            Comparison::Empty => {}
            Comparison::Impossible(why) => {
                findings.not_judged(Gap::NotExposed, 1, REMOVED, why);
            }
            Comparison::Differs(difference) => {
                findings.judged(1, REMOVED);
                findings.add_violation(difference.rule, describe(run, member, &difference));
            }
        }
    }
}

/// The distinct reasons for which a judgement's checks did not compare removed members with the final ones.
pub fn why_removed_members_are_uncompared(judgement: &Judgement) -> BTreeSet<&str> {
    let gaps = judgement
        .checks
        .iter()
        .flat_map(|check| &check.coverage.not_judged);
    gaps.filter(|cases| cases.what == REMOVED || cases.what == PARTLY_COMPARED)
        .map(|cases| cases.why.as_str())
        .collect()
}

/// Acknowledged puts are evidence only if `final_members_agree`.
fn compare_all<'a>(run: &Run<'a>, final_members_agree: bool) -> Vec<(&'a str, Comparison<'a>)> {
    let roster = run.judged_roster();
    // Databases are read at the end of the run.
    if roster.removed.is_empty() || run.boundary().is_some() {
        return Vec::new();
    }
    let lists = stored_lists(run);
    let mut expected = Expected::default();
    for member in roster.members() {
        if let Some(list) = lists.get(member) {
            expected.lists.push((member, list));
        }
    }
    if final_members_agree && !lists.is_empty() {
        expected.puts = acknowledged_puts(run, &roster);
    }
    let has_altered_files = !run.about.flips.is_empty() || !run.file_events().is_empty();
    let replacements = run.replacements();
    let compare = |member: &str| {
        let mut events = run.all_processes();
        let start =
            events.find(|event| event.member == member && event.event == ProcessEventKind::Started);
        let is_of_other_cluster = !replacements.len().is_multiple_of(2)
            || replacements.last().copied() > start.map(|start| start.at);
        match lists.get(member) {
            None if start.is_none() && !run.is_segment() && !lists.is_empty() => Comparison::Empty,
            None => Comparison::Impossible("the run has no record of the database"),
            Some(list) if list.digests.is_empty() && list.first == 0 => Comparison::Empty,
            Some(_) if is_of_other_cluster => Comparison::Impossible("the cluster was replaced"),
            Some(_) if has_altered_files => Comparison::Impossible("a step altered members' files"),
            Some(list) => expected.compare(list),
        }
    };
    let removed = roster.removed.keys();
    removed
        .filter(|member| !run.unjudged_members.contains(**member))
        .map(|member| (*member, compare(member)))
        .collect()
}

fn stored_lists<'a>(run: &Run<'a>) -> BTreeMap<&'a str, &'a StoredRevisions> {
    let mut lists = BTreeMap::new();
    for record in &run.recorded.observations.list {
        if let ObservationRecord::Effect(effect) = record
            && let EffectKind::StoredRevisions(list) = &effect.effect
        {
            lists.insert(effect.member.as_str(), list);
        }
    }
    lists
}

fn digests(list: &StoredRevisions) -> impl Iterator<Item = (i64, u32)> {
    (list.first..i64::MAX).zip(list.digests.iter().copied())
}

/// The digest of each put that a final member acknowledged to gauntlet's own clients, with that member.
fn acknowledged_puts<'a>(run: &Run<'a>, roster: &Roster<'a>) -> BTreeMap<i64, (&'a str, u32)> {
    // A proxy may rewrite keys, and the records of a restored cluster are renumbered.
    let is_stored_as_sent = run.applies(OptionalRule::RemovedPuts)
        && run.has_planned_traffic()
        && run.replacements().is_empty();
    let mut puts = BTreeMap::new();
    if !is_stored_as_sent {
        return puts;
    }
    for op in run.traffic() {
        if let (Request::Put(put), Some(revision)) = (op.request, op.revision())
            && !put.ignore_value
            && roster.voters.contains(op.member)
        {
            let digest = StoredRevisions::digest(put.key.as_slice(), Some(put.value.as_slice()));
            puts.insert(revision, (op.member, digest));
        }
    }
    puts
}

/// What the final members have at each revision.
#[derive(Default)]
struct Expected<'a> {
    lists: Vec<(&'a str, &'a StoredRevisions)>,
    puts: BTreeMap<i64, (&'a str, u32)>,
}

impl<'a> Expected<'a> {
    /// Each final member's digest of a revision, as far as it is known.
    fn at(&self, revision: i64) -> Vec<(&'a str, u32)> {
        let lists = self.lists.iter();
        let mut known: Vec<_> = lists
            .filter_map(|(member, list)| Some((*member, list.at(revision)?)))
            .collect();
        if known.is_empty() {
            known.extend(self.puts.get(&revision));
        }
        known
    }

    fn compare(&self, list: &StoredRevisions) -> Comparison<'a> {
        let mut compared = 0;
        for (revision, digest) in digests(list) {
            let known = self.at(revision);
            if known.is_empty() {
                continue;
            }
            compared += 1;
            // If the final members differ from each other, that is reported, and any of them may be right.
            if known.iter().all(|(_, other)| *other != digest)
                || self.has_other_checksum(list, revision)
            {
                let others: Vec<_> = known.iter().map(|(member, _)| *member).collect();
                return Comparison::Differs(Difference {
                    revision,
                    rule: self.classify(list, revision, others[0]),
                    others,
                });
            }
        }
        match compared {
            0 => Comparison::Impossible("the final members have none of the revisions"),
            all if all == list.digests.len() => Comparison::Same,
            _ => Comparison::SameInPart,
        }
    }

    /// Whether a revision's changes differ from those of all final members that have it.
    fn has_other_checksum(&self, list: &StoredRevisions, revision: i64) -> bool {
        let lists = self.lists.iter();
        let others: Vec<_> = lists
            .filter_map(|(_, other)| other.checksum_at(revision))
            .collect();
        list.checksum_at(revision)
            .is_some_and(|own| !others.is_empty() && !others.contains(&own))
    }

    /// Tells a member that has skipped writes from one that has additional writes, by where the writes that follow the
    /// first difference are on the final member `other`.
    fn classify(&self, list: &StoredRevisions, first: i64, other: &str) -> Rule {
        let puts = self.puts.iter();
        let mut expected: Digests = puts.map(|(at, (_, digest))| (*at, *digest)).collect();
        for (_, list) in self.lists.iter().filter(|(member, _)| *member == other) {
            expected.extend(digests(list));
        }
        let mut revisions = BTreeMap::new();
        for (revision, digest) in expected.range(first..) {
            revisions.entry(*digest).or_insert(*revision);
        }
        let shift = digests(list)
            .filter(|(revision, _)| *revision >= first)
            .find_map(|(revision, digest)| Some(revision.cmp(revisions.get(&digest)?)));
        match shift {
            Some(std::cmp::Ordering::Less) => Rule::new(FindingKind::Revision, "behind", ""),
            Some(std::cmp::Ordering::Greater) => Rule::new(FindingKind::Revision, "ahead", ""),
            Some(std::cmp::Ordering::Equal) => FindingKind::Content.into(),
            None => Rule::new(FindingKind::Revision, "apart", ""),
        }
    }
}

fn describe(run: &Run<'_>, member: &str, difference: &Difference<'_>) -> Finding {
    let Difference {
        revision, others, ..
    } = difference;
    let roster = run.roster();
    let removed_at = roster.removed.get(member).copied().unwrap_or_default();
    let title = format!(
        "{member}, which was removed, has another write at revision {revision} than {}",
        and(others)
    );
    let finding = Finding::new(title, Vec::new())
        .by_rule("A member applies only committed entries, so each revision that it has stored is the same write as on every other member.")
        .because(format!(
            "{member} was removed at {}. Its database was read at the end of the run.",
            moment(removed_at)
        ));
    // The final members agree with each other, so one of them can speak for all.
    let finding = if roster.members().len() > 1 {
        finding.accusing(&[member])
    } else {
        finding.about(&[member]).because(super::TIE)
    };
    let is_expected_write = |op: &&Op<'_>| {
        op.revision() == Some(*revision)
            && others.contains(&op.member)
            && matches!(op.request, Request::Put(_))
    };
    let write = run.ops.iter().find(is_expected_write);
    let last_status = |other: &&str| {
        let statuses = run.asked_for(Purpose::ConvergenceStatus);
        Some(statuses.filter(|asked| asked.member == *other).last()?.id)
    };
    // The member can apply entries until it exits.
    let events = run.all_processes().filter(|event| event.member == member);
    let exited_at = events.last().map_or(0, |event| event.at);
    finding
        .citing(write.map(|op| op.id))
        .observed(others.iter().filter_map(last_status))
        .of_revisions(&[*revision])
        .seen(removed_at.max(exited_at))
}
