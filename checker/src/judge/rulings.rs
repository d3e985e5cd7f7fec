//! Rules once on each violation: it is a known bug, is set aside by an excuse, is changed behaviour, or stands.
//!
//! A violation that is set aside is not a pass either, so its check is at best inconclusive.

use std::collections::BTreeSet;

use super::excuses::{self, Cause};
use super::no_fsync::NoFsync;
use super::rest::{Owner, Rest};
use crate::known::{self, BugCause, BugExcuse, Excuse, KnownBug, Rejudged, Violation};
use crate::run::Run;
use crate::verdict::{Guarantee, Known};

pub(super) enum Ruling {
    /// The violation belongs to the damage of the bug with this name, matches one of its signatures, follows from a match,
    /// or occurred in its scenario.
    Known(String),
    SetAside(Cause),
    /// The violation was ruled on in an earlier part of the run.
    Stands,
    /// The violation is new. It has the symptom of the bugs with these names, if any.
    New(Vec<String>),
    /// The build is newer than the releases on which this rule was observed, and nothing else explains the difference.
    Changed(String),
}

#[derive(Default)]
pub(super) struct Rulings {
    /// One for each violation, in the same order.
    pub(super) each: Vec<Ruling>,
    pub(super) known: Vec<Known>,
    /// The number of violations that no known bug explains.
    pub(super) new: u64,
    /// Bugs that occasionally cause the new violations in this scenario.
    pub(super) possible: BTreeSet<String>,
    /// The guarantees whose checks are expected to be inconclusive after the known bugs of this run.
    pub(super) tainted: BTreeSet<Guarantee>,
    /// Whether a violation belongs to a known bug because that has damaged a member.
    pub(super) has_damaged_member: bool,
}

impl Rulings {
    fn attribute(&mut self, violation: &Violation<'_>, cause: &BugCause<'_>) -> Ruling {
        let known = Known {
            answers: 1 + violation.finding.more,
            ..cause.known.clone()
        };
        add_known(&mut self.known, known);
        Ruling::Known(cause.bug.name.clone())
    }
}

pub(super) fn rule(
    run: &Run<'_>,
    violations: &[Violation<'_>],
    bugs: &[KnownBug],
    rest: &Rest<'_>,
    needs_dropped_write: bool,
) -> Rulings {
    if violations.is_empty() {
        return Rulings::default();
    }
    let bug_of_damage = |violation: &Violation<'_>| match rest.owner(run, violation)? {
        Owner::Bug(cause) => Some(cause),
        Owner::Injected(_) => None,
    };
    let no_fsync = NoFsync::of(run);
    let is_unsynced =
        |violation: &Violation<'_>| no_fsync.explains(violation.guarantee, violation.finding);
    // A failed expectation of a damaged member may still match the signature of another bug.
    let mut attributions = known::attribute(run, violations, bugs, |violation| {
        is_unsynced(violation)
            || violation.rejudged == Rejudged::Gone && bug_of_damage(violation).is_some()
    });
    let kinds: Vec<_> = violations
        .iter()
        .flat_map(|violation| violation.finding.kinds())
        .map(|kind| kind.what.as_str())
        .collect();
    for (violation, attribution) in violations.iter().zip(&mut attributions) {
        if attribution.is_none() && !is_unsynced(violation) && bug_of_damage(violation).is_none() {
            *attribution = known::attribute_by_scenario(run, violation, bugs, &kinds);
        }
    }
    let cases: Vec<_> = violations.iter().zip(&attributions).collect();
    let excuses = gather_excuses(run, &cases, rest, needs_dropped_write);
    let excuse_for = |violation: &Violation<'_>| match rest.owner(run, violation) {
        Some(Owner::Injected(cause)) => Some(cause),
        _ => Some(
            &excuses
                .iter()
                .find(|excuse| excuse.covers(violation))?
                .cause,
        ),
    };

    let mut rulings = Rulings::default();
    let undoing = excuses::of_undone_writes(run);
    let mut set_aside = BTreeSet::new();
    for (violation, attribution) in cases {
        if is_unsynced(violation) {
            let excuse = excuse_for(violation).cloned();
            rulings.new += u64::from(excuse.is_none());
            rulings
                .each
                .push(excuse.map_or(Ruling::New(Vec::new()), Ruling::SetAside));
            continue;
        }
        if let (Some(cause), None) = (bug_of_damage(violation), attribution) {
            rulings.has_damaged_member = true;
            let ruling = rulings.attribute(violation, cause);
            rulings.each.push(ruling);
            continue;
        }
        // A violation that a bug of this run is known to cause stays attributed to it. But once the plan has undone
        // committed writes, a sound store's responses look like those of a bug that damages nothing.
        let is_undone = undoing.iter().any(|excuse| excuse.covers(violation));
        let is_expected = attribution.as_ref().is_some_and(|excuse| {
            let bug = excuse.cause.bug;
            bug.breaks.contains(&violation.guarantee) && (bug.damages_state() || !is_undone)
        });
        let ruling = match (excuse_for(violation), attribution) {
            (Some(cause), _) if !is_expected => {
                set_aside.insert(violation.guarantee);
                Ruling::SetAside(cause.clone())
            }
            (_, Some(excuse)) => {
                let bug = excuse.cause.bug;
                if violation.guarantee != Guarantee::Recovers {
                    rulings
                        .tainted
                        .extend(bug.breaks.iter().filter(|broken| bug.can_break(**broken)));
                }
                rulings.attribute(violation, &excuse.cause)
            }
            (_, None) if let Some(rule) = &violation.finding.facts.observed_rule => {
                Ruling::Changed(rule.clone())
            }
            (_, None) => {
                rulings.new += 1;
                let possible = known::possible_bugs(run, violation, bugs, &kinds);
                rulings.possible.extend(possible);
                let mut resembled = known::resembled(run, violation, bugs);
                resembled.retain(|bug| !rest.has_occurred(bug));
                Ruling::New(resembled)
            }
        };
        rulings.each.push(ruling);
    }
    let has_occurred = |bug: &&KnownBug| rulings.known.iter().any(|known| known.issue == bug.name);
    if bugs
        .iter()
        .filter(has_occurred)
        .any(KnownBug::damages_state)
    {
        rulings.tainted.extend(set_aside);
    }
    rulings
}

fn gather_excuses(
    run: &Run<'_>,
    cases: &[(&Violation<'_>, &Option<BugExcuse<'_>>)],
    rest: &Rest<'_>,
    needs_dropped_write: bool,
) -> Vec<Excuse<Cause>> {
    let recorded = excuses::of_records(run, needs_dropped_write);
    let mut proven = Vec::new();
    // Members that differ are the most direct proof, so reasons cite the later checks first.
    for (violation, attribution) in cases.iter().rev() {
        // A violation that may itself be a consequence, or only changed behaviour, proves nothing.
        let facts = &violation.finding.facts;
        if facts.assumes.is_some() || facts.observed_rule.is_some() {
            continue;
        }
        if let Some(bug) = attribution {
            proven.extend(excuses::of_bug(violation, bug));
        } else if rest.owner(run, violation).is_none()
            && !recorded.iter().any(|excuse| excuse.covers(violation))
        {
            proven.extend(excuses::of_violation(run, violation));
        }
    }
    [recorded, proven].concat()
}

/// Adds a bug to a list that has each bug once.
pub(super) fn add_known(list: &mut Vec<Known>, bug: Known) {
    match list.iter_mut().find(|known| known.issue == bug.issue) {
        Some(known) => {
            known.answers += bug.answers;
            known.only_resembles |= bug.only_resembles;
        }
        None => list.push(bug),
    }
}
