//! Members at the same index have the same state, at any time of a run.
//!
//! Evidence: the harness's Status responses, and its requests for [`Purpose::Comparison`]. [`samples`] derives which
//! entries each response can reflect, [`conflicts`] finds the responses that contradict each other, and [`wording`]
//! describes them. A difference that lasts is left to the final comparison, which has better evidence.

mod conflicts;
mod samples;
mod wording;

use std::collections::{BTreeMap, BTreeSet};

use self::conflicts::Conflict;
use self::samples::{Part, Sample};
use crate::checks::findings::{Findings, Rule};
use crate::history::{EffectKind, ObservationRecord, Purpose, Response};
use crate::run::{OptionalRule, Run, released};
use crate::verdict::{FindingKind, Gap};

/// The parts that `converges` compares. A different revision precedes the different hash that follows from it.
const PARTS: [Part; 6] = [
    Part::Revision,
    Part::CompactRevision,
    Part::Hash,
    Part::Auth,
    Part::Alarms,
    Part::Leases,
];

/// Compares all but the member lists. Call it after the final comparison, whose findings it does not repeat.
pub(super) fn compare(run: &Run<'_>, findings: &mut Findings) {
    if !run.applies(OptionalRule::SameIndex) {
        return;
    }
    let logs = samples::by_log(run);
    for samples in &logs {
        for part in PARTS {
            report(run, samples, part, findings);
        }
    }
    let compared: Vec<_> = logs
        .iter()
        .flat_map(|samples| conflicts::with_counterpart(samples))
        .filter(|sample| sample.asked.purpose == Purpose::Comparison)
        .collect();
    count_comparisons(run, &compared, findings);
    count_uncompared_snapshots(run, &compared, findings);
}

/// Compares the member lists, for the `membership` check.
pub(in crate::checks) fn compare_member_lists(run: &Run<'_>, findings: &mut Findings) {
    let has_comparisons = run.asked_for(Purpose::Comparison).next().is_some();
    if has_comparisons && run.applies(OptionalRule::SameIndex) {
        for samples in samples::by_log(run) {
            report(run, &samples, Part::Members, findings);
        }
    }
}

fn report(run: &Run<'_>, samples: &[Sample<'_>], part: Part, findings: &mut Findings) {
    for conflict in conflicts::find(samples, part) {
        let rule = rule_of(&conflict);
        let finding = wording::describe(run, &conflict);
        let earlier = findings.violations_mut().find(|(other_rule, other)| {
            // The findings about final member lists do not say which member is wrong.
            let is_same_member = part == Part::Members
                || other
                    .members
                    .iter()
                    .any(|member| finding.members.contains(member));
            is_same_member && covers(*other_rule, rule)
        });
        match earlier {
            None => findings.add_violation(rule, finding),
            Some((_, other)) if part == Part::Revision && conflict.is_outvoted => {
                let since = Some(conflict.sample.asked.until);
                if since < other.since.or(other.at) {
                    other.since = since;
                }
            }
            Some(_) => {}
        }
    }
}

fn rule_of(conflict: &Conflict<'_, '_>) -> Rule {
    let (kind, field) = match conflict.sample.part {
        Part::Revision if !conflict.is_outvoted => (FindingKind::Revision, "apart"),
        Part::Revision if conflict.is_behind() => (FindingKind::Revision, "behind"),
        Part::Revision => (FindingKind::Revision, "ahead"),
        Part::CompactRevision => (FindingKind::Compaction, ""),
        Part::Hash => (FindingKind::Hash, ""),
        Part::Auth => (FindingKind::State, "authRevision"),
        Part::Alarms => (FindingKind::State, "alarms"),
        Part::Leases => (FindingKind::State, "leases"),
        Part::Members => (FindingKind::Differs, ""),
    };
    Rule::new(kind, field, "")
}

/// Whether a member's violation of `reported` leaves nothing to say about its violation of `new`.
fn covers(reported: Rule, new: Rule) -> bool {
    use FindingKind::{Content, Hash, Revision};
    reported == new
        || matches!(
            (reported.kind, new.kind),
            (Revision | Content, Revision | Hash)
        )
}

/// Counts, for each comparison and each member in it, the parts of the state that were compared and those that were not.
fn count_comparisons(run: &Run<'_>, compared: &[&Sample<'_>], findings: &mut Findings) {
    const COUNTED: [(Part, &str); 5] = [
        (Part::Hash, "hash value"),
        (Part::Auth, "auth revision"),
        (Part::Alarms, "alarm list"),
        (Part::Leases, "lease list"),
        (Part::Members, "member list"),
    ];
    let compared: BTreeSet<_> = compared
        .iter()
        .map(|sample| (sample.asked.round, sample.member(), sample.part))
        .collect();
    let mut is_learner = BTreeMap::new();
    let mut requested = BTreeSet::new();
    for asked in run.asked_for(Purpose::Comparison) {
        let member = (asked.round, asked.member.as_str());
        *is_learner.entry(member).or_default() |=
            matches!(asked.outcome.response(), Some(Response::Status(status)) if status.learner);
        requested.extend(Part::requested_by(&asked.request).map(|part| (asked.round, part)));
    }
    let auth_was_on = run.auth_was_on();
    for ((comparison, member), is_learner) in is_learner {
        for (part, what) in COUNTED {
            if compared.contains(&(comparison, member, part)) {
                findings.judged(1, what);
                continue;
            }
            let is_requested = requested.contains(&(comparison, part));
            let (gap, why) = match part {
                Part::Auth if !is_requested && !auth_was_on => continue,
                _ if is_learner && part != Part::Alarms => {
                    (Gap::NotExposed, "learners serve only Status")
                }
                Part::Auth if !is_requested => (Gap::NotExposed, "AuthStatus could not be sent"),
                Part::Hash if !is_requested => (Gap::NotExposed, "HashKV was not requested"),
                Part::Hash if !run.about.flips.is_empty() => {
                    (Gap::Ambiguous, "the plan flips bits")
                }
                _ => (Gap::Ambiguous, "no other member was read at the same state"),
            };
            findings.not_judged(gap, 1, what, why);
        }
    }
}

/// Counts the snapshots that a member replaced by another one before its hash was compared.
fn count_uncompared_snapshots(run: &Run<'_>, compared: &[&Sample<'_>], findings: &mut Findings) {
    if !released::compares_after_snapshots(run) {
        return;
    }
    let mut installations: BTreeMap<&str, BTreeSet<u64>> = BTreeMap::new();
    for record in &run.recorded.observations.list {
        if let ObservationRecord::Effect(effect) = record
            && effect.effect == EffectKind::AppliedSnapshot
        {
            let times = installations.entry(&effect.member).or_default();
            times.insert(effect.at);
        }
    }
    for (member, times) in installations {
        for (first, second) in times.iter().zip(times.iter().skip(1)) {
            let was_compared = compared.iter().any(|sample| {
                sample.part == Part::Hash
                    && sample.member() == member
                    && (first..second).contains(&&sample.asked.at)
            });
            if !was_compared {
                let why = "another replaced it before the member was compared";
                findings.not_judged(Gap::Ambiguous, 1, "received snapshot", why);
            }
        }
    }
}
