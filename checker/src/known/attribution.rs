//! Attributes to known bugs the violations that no [defect](super::defects) accounts for. A violation may match a bug's
//! signature, be a consequence of one that does, or occur in a scenario that is known to reproduce the bug.
//!
//! A consequence comes after the signature's last precondition, and is on a member that the matching finding blames. If
//! it blames none, or the bug breaks `converges`, the members that meet the preconditions count too.
//!
//! A bug *damages state* if it breaks a guarantee for which `Guarantee::is_of_state` is true. Damaged state can cause
//! almost any symptom, so such a bug explains any violation of its `breaks`, except a crash. But a signature without
//! `says`, `site` or `after` describes the symptom completely, so a bug with such a signature must match it. Other bugs
//! only make responses wrong. Their consequences are only what their `causes` describe. In its own scenario, such a bug
//! with signatures explains only what its `shows` and `causes` describe.

use std::cmp::Reverse;

use super::defects;
use super::excuse::{Excuse, Part, Rejudged, Violation};
use super::members::{Members, Names, every_member, involved};
use super::releases::{self, Scope};
use super::signature::{Signature, SignatureMatch};
use crate::history::{DefectSymptom, Phase};
use crate::run::Run;
use crate::verdict::{DATA_RACE, Finding, FindingKind, Guarantee, Known};

/// A known bug of one of the run's releases.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct KnownBug {
    pub name: String,
    pub title: String,
    /// When the bug was introduced and fixed, such as `since 3.7.0, open`.
    pub state: String,
    /// The guarantees that the bug can violate.
    pub breaks: Vec<Guarantee>,
    /// The bug's signatures. A finding that matches one is attributed to the bug, in any scenario.
    pub shows: Vec<Signature>,
    /// How often this run's scenario reproduces the bug.
    pub here: Frequency,
    /// The names of the [`FindingKind`]s that are typical of the bug. If no signature matches, a run's violations are
    /// attributed to the bug only if one of them has such a kind. An empty list allows any kind.
    pub marks: Vec<String>,
    /// The version of the user's own build, if the run has one and the user does not accept the bug.
    pub own_build: Option<String>,
}

/// How often a scenario reproduces a bug, most often first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Frequency {
    Always,
    /// The scenario reproduces the bug too rarely to attribute a violation to it without a signature.
    Sometimes,
    /// The scenario is not known to reproduce the bug.
    Unknown,
}

impl KnownBug {
    /// Whether the bug can leave a member in a wrong state. Other bugs only make responses wrong, or are only
    /// reported by the race detector.
    pub(crate) fn damages_state(&self) -> bool {
        let is_only_reported = self.breaks == [Guarantee::ProcessStaysUp]
            && self.shows.iter().any(|shows| shows.field == DATA_RACE);
        !is_only_reported && self.breaks.iter().any(|guarantee| guarantee.is_of_state())
    }

    /// The symptom of the bug's defect, and the signature with its preconditions.
    pub(crate) fn defect(&self) -> Option<(DefectSymptom, &Signature)> {
        let mut shows = self.shows.iter();
        shows.find_map(|signature| Some((signature.defect_symptom()?, signature)))
    }

    /// The symptom of the bug's defect, if a member that has it can have wrong data.
    pub(super) fn damaging_defect(&self) -> Option<DefectSymptom> {
        let (symptom, _) = self.defect()?;
        (symptom != DefectSymptom::RejectedTokens).then_some(symptom)
    }

    /// The kinds of finding that the bug is declared to cause, but that do not identify it.
    pub(crate) fn caused_kinds(&self) -> Vec<FindingKind> {
        let declared = self
            .shows
            .iter()
            .filter(|signature| signature.is_consequence);
        let names = declared.flat_map(|signature| &signature.what);
        names
            .filter_map(|name| FindingKind::from_name(name))
            .collect()
    }

    /// The signatures of the findings that identify the bug.
    pub(super) fn signatures(&self) -> impl Iterator<Item = &Signature> {
        self.shows
            .iter()
            .filter(|signature| !signature.is_consequence && signature.defect_symptom().is_none())
    }

    /// Whether a violation of this guarantee can be attributed to the bug even if it matches no signature.
    pub(crate) fn can_break(&self, guarantee: Guarantee) -> bool {
        self.breaks.contains(&guarantee)
            && !self
                .signatures()
                .any(|signature| signature.is_required_for(guarantee))
    }

    /// Whether the bug can cause a finding in a scenario that reproduces it. Wrong state can cause any kind of finding. A bug that
    /// only makes responses wrong causes only the findings that it declares, if it declares any.
    fn can_cause(&self, run: &Run<'_>, guarantee: Guarantee, finding: &Finding) -> bool {
        let is_declared = || {
            self.shows
                .iter()
                .any(|signature| signature.match_finding(run, guarantee, finding).is_some())
        };
        self.can_break(guarantee)
            && guarantee != Guarantee::Recovers
            && (self.damages_state() || self.shows.is_empty() || is_declared())
    }

    /// Describes this bug for the verdict, with the release in which it occurred. `None` if no process in `scope` ran
    /// an affected release.
    pub(super) fn in_release(
        &self,
        run: &Run<'_>,
        finding: &Finding,
        scope: Scope,
    ) -> Option<Known> {
        let processes = releases::processes(run, finding, scope);
        let (release, state) = match &processes {
            None => (String::new(), &self.state),
            Some(processes) => processes.iter().find_map(|process| {
                Some((process.release.clone(), process.bugs.get(&self.name)?))
            })?,
        };
        let involves = |own: &String| {
            processes.is_none_or(|all| all.iter().any(|process| process.release == *own))
        };
        Some(Known {
            issue: self.name.clone(),
            title: self.title.clone(),
            state: state.clone(),
            release,
            only_resembles: self.own_build.as_ref().is_some_and(involves),
            ..Known::default()
        })
    }
}

/// A known bug as the cause of violations.
#[derive(Clone)]
pub(crate) struct BugCause<'b> {
    pub(crate) bug: &'b KnownBug,
    /// The bug's entry in the verdict.
    pub(crate) known: Known,
}

pub(crate) type BugExcuse<'b> = Excuse<BugCause<'b>>;

impl<'b> BugExcuse<'b> {
    /// A crash is never a consequence; it must match a signature itself.
    pub(super) fn of(cause: BugCause<'b>, members: Members, since: u64) -> Self {
        let bug = cause.bug;
        let can_follow = |guarantee: &Guarantee| match guarantee {
            Guarantee::ProcessStaysUp => false,
            Guarantee::Recovers => true,
            Guarantee::Limits if defects::own_error(bug).is_some() => true,
            _ => !bug.damages_state() || bug.can_break(*guarantee),
        };
        let part = Part::Guarantees(Guarantee::ALL.into_iter().filter(can_follow).collect());
        Self {
            cause,
            members,
            since,
            until: None,
            part,
        }
    }

    /// Whether a violation can be a consequence of the bug.
    fn explains(&self, run: &Run<'_>, violation: &Violation<'_>) -> bool {
        let Violation {
            guarantee, finding, ..
        } = *violation;
        let bug = self.cause.bug;
        if !self.covers(violation) {
            return false;
        }
        if guarantee == Guarantee::Limits && !bug.can_break(guarantee) && bug.damages_state() {
            return defects::own_error(bug).is_some_and(|error| finding.says.contains(error));
        }
        if bug.damages_state() {
            // A member recovers the wrong state that it already has.
            return guarantee != Guarantee::Recovers
                || matches!(
                    finding.finding_kind(),
                    Some(FindingKind::WrongRecovery | FindingKind::WrongCommit)
                );
        }
        let mut declared = bug
            .shows
            .iter()
            .filter(|signature| signature.is_consequence);
        declared.any(|signature| signature.match_finding(run, guarantee, finding).is_some())
    }
}

/// For each violation, the bug whose signature it matches, or of which it is a consequence. One that `is_explained` already
/// gets no bug.
pub(crate) fn attribute<'b>(
    run: &Run<'_>,
    violations: &[Violation<'_>],
    bugs: &'b [KnownBug],
    is_explained: impl Fn(&Violation<'_>) -> bool,
) -> Vec<Option<BugExcuse<'b>>> {
    let tokens = defects::of_rejected_tokens(run, violations, bugs);
    let find_match = |violation: &Violation<'_>| {
        if is_explained(violation) {
            return None;
        }
        let of_defect = tokens.iter().find(|excuse| excuse.explains(run, violation));
        of_defect
            .cloned()
            .or_else(|| matched_excuse(run, violation, bugs))
    };
    let matches: Vec<_> = violations.iter().map(find_match).collect();
    let mut occurred = matched_earlier(run, bugs);
    for (violation, found) in violations.iter().zip(&matches) {
        // The crash of a crash state never happened in the cluster, so it has no consequences.
        if violation.guarantee != Guarantee::Recovers {
            occurred.extend(found.clone());
        }
    }
    let attribute_one = |(violation, found): (&Violation<'_>, Option<BugExcuse<'b>>)| {
        if is_explained(violation) {
            return None;
        }
        let mut causes = occurred.iter();
        found.or_else(|| {
            causes
                .find(|excuse| excuse.explains(run, violation))
                .cloned()
        })
    };
    violations.iter().zip(matches).map(attribute_one).collect()
}

/// A cluster that fails before any step or traffic has met nothing of its scenario.
fn has_begun(run: &Run<'_>) -> bool {
    run.phase_at(Phase::Setup).is_none()
        || run.phase_at(Phase::Traffic).is_some()
        || run.all_steps().any(|step| step.began.is_some())
}

/// The bugs that damaged state in earlier segments of a long run.
fn matched_earlier<'b>(run: &Run<'_>, bugs: &'b [KnownBug]) -> Vec<BugExcuse<'b>> {
    let matched = |bug: &'b KnownBug| {
        let totals = run.earlier.totals?;
        let known = totals
            .known
            .iter()
            .find(|known| known.issue == bug.name)?
            .clone();
        let findings = totals.checks.iter().flat_map(|check| &check.findings);
        let own = findings.filter(|finding| finding.issue.as_ref() == Some(&bug.name));
        // A contradiction also mentions the member that was right.
        let damaged = |finding: &Finding| match bug.signatures().find(|own| own.describes(finding))
        {
            Some(signature) => faulty_members(run, signature, finding),
            None => finding.odd.iter().cloned().collect(),
        };
        let mut members: Names = own.clone().flat_map(damaged).collect();
        if members.is_empty() {
            members.extend(own.flat_map(|finding| finding.members.clone()));
        }
        Some(BugExcuse::of(
            BugCause { bug, known },
            Members::Only(members),
            0,
        ))
    };
    bugs.iter()
        .filter(|bug| bug.damages_state())
        .filter_map(matched)
        .collect()
}

/// A signature that matches a violation.
pub(super) struct BestMatch<'b> {
    pub(super) signature: &'b Signature,
    pub(super) cause: BugCause<'b>,
    /// The earliest time at which the bug can have had an effect.
    since: u64,
    has_cause: bool,
}

/// The most specific signature that matches the violation. A bug with a damaging defect competes only with the signatures that
/// `is_eligible` selects.
pub(super) fn best_match<'b>(
    run: &Run<'_>,
    violation: &Violation<'_>,
    bugs: &'b [KnownBug],
    is_eligible: impl Fn(&KnownBug, &Signature) -> bool,
) -> Option<BestMatch<'b>> {
    let Violation {
        guarantee, finding, ..
    } = *violation;
    // A scenario written for a bug reproduces that bug, and not another with the same circumstantial signature.
    let scenario_decides = bugs.iter().any(|bug| {
        bug.here == Frequency::Always
            && bug.defect().is_none()
            && bug.can_cause(run, guarantee, finding)
            && bug
                .in_release(run, finding, Scope::ProducersSince(0))
                .is_some()
    });
    let to_match = |bug: &'b KnownBug, signature: &'b Signature| {
        let SignatureMatch {
            since,
            scope,
            evidence,
            has_cause,
        } = signature.match_finding(run, guarantee, finding)?;
        let mut known = Known {
            likely: signature.is_circumstantial(),
            by: evidence,
            ..bug.in_release(run, finding, scope)?
        };
        known.only_resembles &= !has_cause;
        Some(BestMatch {
            signature,
            cause: BugCause { bug, known },
            since,
            has_cause,
        })
    };
    bugs.iter()
        .flat_map(|bug| bug.signatures().map(move |signature| (bug, signature)))
        .filter(|(bug, signature)| !signature.what.is_empty() || bug.breaks.contains(&guarantee))
        .filter(|(bug, signature)| bug.damaging_defect().is_none() || is_eligible(bug, signature))
        .filter_map(|(bug, signature)| to_match(bug, signature))
        .filter(|found| {
            let is_own = found.cause.bug.here == Frequency::Always;
            is_own || found.has_cause || !(scenario_decides && found.signature.is_circumstantial())
        })
        // First a bug that the user accepts, or the cause; then a signature that names the wrong field, and then the scenario's own bug.
        .min_by_key(|found| {
            let BestMatch {
                signature, cause, ..
            } = found;
            (
                cause.known.only_resembles,
                !found.has_cause,
                signature.is_circumstantial() && signature.what.is_empty(),
                signature.is_circumstantial() || signature.field.is_empty(),
                cause.bug.here,
                Reverse(signature.after.len()),
            )
        })
}

/// The excuse of the bug whose signature matches the violation.
fn matched_excuse<'b>(
    run: &Run<'_>,
    violation: &Violation<'_>,
    bugs: &'b [KnownBug],
) -> Option<BugExcuse<'b>> {
    let finding = violation.finding;
    // A violation that remains without the members that have a defect is not that defect's. But each forced start can drop
    // writes, and the defect is not recorded for all of them.
    let is_eligible = |bug: &KnownBug, _: &Signature| {
        violation.rejudged == Rejudged::Impossible
            || bug.damaging_defect() == Some(DefectSymptom::UncommittedWrites)
    };
    let BestMatch {
        signature,
        cause,
        since,
        ..
    } = best_match(run, violation, bugs, is_eligible)?;
    if !cause.bug.damages_state() {
        let members = Members::Only(finding.members.iter().cloned().collect());
        return Some(BugExcuse::of(cause, members, since));
    }
    let since = if signature.has_trigger() {
        since
    } else {
        run.start_of_proof(finding)
    };
    let mut faulty = faulty_members(run, signature, finding);
    // Members that diverged alike can outvote a sound one, or have equal revisions.
    if signature.has_trigger() && cause.bug.breaks.contains(&Guarantee::Converges) {
        faulty.extend(faulty_members(run, signature, &Finding::default()));
    }
    let members = if signature.affects_all_members() {
        Members::All
    } else {
        Members::affected_by(run, faulty, since)
    };
    Some(BugExcuse::of(cause, members, since))
}

/// The members in which the bug of a matching signature occurred. Unless the finding blames some, these are the ones that
/// meet the preconditions, preferably among those that it involves.
fn faulty_members(run: &Run<'_>, signature: &Signature, finding: &Finding) -> Names {
    if !finding.odd.is_empty() {
        return finding.odd.iter().cloned().collect();
    }
    let involved = involved(run, finding);
    let mut exposed = every_member(run);
    exposed.retain(|member| {
        signature
            .triggers(run, &finding.clone().accusing(&[member]))
            .is_some()
    });
    let choices = [&exposed & &involved, exposed];
    choices
        .into_iter()
        .find(|names| !names.is_empty())
        .unwrap_or(involved)
}

/// The names of the bugs whose symptom a violation has, and whose trigger the run had, although on other members.
pub(crate) fn resembled(
    run: &Run<'_>,
    violation: &Violation<'_>,
    bugs: &[KnownBug],
) -> Vec<String> {
    let finding = violation.finding;
    let is_alike = |signature: &Signature| {
        (!signature.what.is_empty() || signature.identifies_crash())
            && signature.describes(finding)
            && signature.was_triggered_anywhere(run, finding)
    };
    bugs.iter()
        .filter(|bug| bug.signatures().any(is_alike))
        .filter(|bug| {
            bug.in_release(run, finding, Scope::ProducersSince(0))
                .is_some()
        })
        .map(|bug| bug.name.clone())
        .collect()
}

/// The bugs that the run's scenario reproduces this often, and that can have caused a violation. A bug that has a defect is
/// recognised by that instead. `kinds` are the names of the kinds of all violations of the run.
fn of_scenario<'b>(
    run: &Run<'_>,
    violation: &Violation<'_>,
    bugs: &'b [KnownBug],
    kinds: &[&str],
    here: Frequency,
) -> Vec<BugCause<'b>> {
    let Violation {
        guarantee, finding, ..
    } = *violation;
    let has_mark = |bug: &KnownBug| {
        bug.marks.is_empty() || bug.marks.iter().any(|mark| kinds.contains(&mark.as_str()))
    };
    bugs.iter()
        .filter(|bug| bug.here == here && bug.defect().is_none() && has_mark(bug))
        .filter(|bug| has_begun(run) && bug.can_cause(run, guarantee, finding))
        .filter_map(|bug| {
            let known = bug.in_release(run, finding, Scope::ProducersSince(0))?;
            Some(BugCause { bug, known })
        })
        .collect()
}

/// The excuse of the bug that the scenario reproduces in nearly every run, if that can have caused the violation.
pub(crate) fn attribute_by_scenario<'b>(
    run: &Run<'_>,
    violation: &Violation<'_>,
    bugs: &'b [KnownBug],
    kinds: &[&str],
) -> Option<BugExcuse<'b>> {
    let causes = of_scenario(run, violation, bugs, kinds, Frequency::Always);
    let ambiguous = causes.len() > 1;
    let BugCause { bug, known } = causes.into_iter().next()?;
    let known = Known {
        likely: true,
        ambiguous,
        by: format!(
            "the scenario, in nearly every run of which it breaks {}",
            violation.guarantee
        ),
        ..known
    };
    Some(BugExcuse::of(BugCause { bug, known }, Members::All, 0))
}

/// The names of the bugs that occasionally cause such a violation in this scenario.
pub(crate) fn possible_bugs(
    run: &Run<'_>,
    violation: &Violation<'_>,
    bugs: &[KnownBug],
    kinds: &[&str],
) -> Vec<String> {
    let causes = of_scenario(run, violation, bugs, kinds, Frequency::Sometimes);
    causes.into_iter().map(|cause| cause.known.issue).collect()
}
