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
//!
//! Attribution by scenario has three more conditions, so that a known bug does not hide a new one:
//!
//! * If the bug has `marks`, the run must have a finding of one of those kinds.
//! * If a bug that breaks `converges` has a signature with only `what` and `after`, the run must have a finding of the
//!   kind `revision` or `content`, or of a kind that the bug's signatures list.
//! * A bug that breaks `converges` explains only later violations of the members that met the first precondition of one
//!   of its signatures. If none did, it explains nothing, unless a signature has no precondition or starts with an
//!   action.

use std::cell::LazyCell;
use std::cmp::Reverse;
use std::collections::BTreeSet;

use super::excuse::{Excuse, Part, Rejudged, Violation};
use super::members::{Members, Names, every_member, involved};
use super::preconditions::Precondition;
use super::releases::{self, Scope};
use super::signature::{Signature, SignatureMatch};
use super::{defects, loss, preconditions};
use crate::history::words::and;
use crate::history::{DefectSymptom, Phase, Purpose};
use crate::run::{Run, released};
use crate::verdict::{DATA_RACE, Finding, FindingKind, Guarantee, Kind, Known};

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
    /// The most consecutive acknowledged writes that the bug loses in one crash. A run that loses more is not
    /// attributed to it.
    pub loses_max: Option<usize>,
}

/// How often a scenario reproduces a bug.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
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

    /// Whether the bug has a defect, and the run would show it on this member.
    fn can_show_defect(&self, run: &Run<'_>, member: &str) -> bool {
        self.defect()
            .is_some_and(|(symptom, _)| defects::can_show(run, symptom, member))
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
        let (release, state) = match releases::processes(run, finding, scope) {
            None => (String::new(), &self.state),
            Some(processes) => processes.into_iter().find_map(|process| {
                Some((process.release.clone(), process.bugs.get(&self.name)?))
            })?,
        };
        Some(Known {
            issue: self.name.clone(),
            title: self.title.clone(),
            state: state.clone(),
            release,
            ..Known::default()
        })
    }

    /// Whether the bug's typical findings may be missing only because a segment ended while faults were active.
    fn may_be_unobserved(&self, run: &Run<'_>) -> bool {
        let was_read = |member: &&str| {
            let mut reads = run.asked_for(Purpose::ConvergenceContent);
            reads.any(|asked| asked.member == *member && asked.outcome.response().is_some())
        };
        run.ends_unhealed()
            && self.breaks.iter().any(|guarantee| match guarantee {
                Guarantee::AuthConsistent => run.auth_was_on(),
                Guarantee::Converges => !run.roster().members().iter().all(was_read),
                _ => false,
            })
    }

    /// Whether the run has a finding that is typical of the bug. Diverged members violate most guarantees, so without
    /// this test, a bug that causes divergence would explain any violation in its scenario.
    fn has_typical_finding(&self, kinds: &BTreeSet<FindingKind>) -> bool {
        let is_listed = |kind: &FindingKind| {
            matches!(kind, FindingKind::Revision | FindingKind::Content)
                || self.signatures().any(|signature| signature.admits(*kind))
        };
        !self.breaks.contains(&Guarantee::Converges)
            || !self.signatures().any(Signature::is_circumstantial)
            || kinds.iter().any(is_listed)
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

/// The known bugs that can have caused one violation.
pub(crate) enum Attribution<'b> {
    /// It matches a signature of this bug, or is a consequence of a violation that does.
    Matched(Box<BugExcuse<'b>>),
    /// The scenario is known to reproduce these bugs, if any. See [`attribute_by_scenario`].
    Candidates(Vec<BugExcuse<'b>>),
}

impl<'b> Attribution<'b> {
    pub(crate) fn excuses(&self) -> &[BugExcuse<'b>] {
        match self {
            Self::Matched(excuse) => std::slice::from_ref(&**excuse),
            Self::Candidates(excuses) => excuses,
        }
    }
}

/// The bugs that can lose as many writes as these findings show. The scenario stands in for a bug's defect only if the run
/// cannot show that defect.
pub(crate) fn possible_bugs(
    run: &Run<'_>,
    findings: &[&Finding],
    bugs: &[KnownBug],
) -> Vec<KnownBug> {
    if findings.is_empty() {
        return Vec::new();
    }
    let depth = LazyCell::new(|| loss::depth(run, findings.iter().copied()));
    let mut bugs = bugs.to_vec();
    bugs.retain(|bug| bug.loses_max.is_none_or(|limit| *depth <= limit));
    let members = every_member(run);
    for bug in &mut bugs {
        if bug.defect().is_some()
            && members
                .iter()
                .all(|member| bug.can_show_defect(run, member))
        {
            bug.here = Frequency::Unknown;
        }
    }
    bugs
}

/// The attribution of each violation, in the same order. One that `is_explained` already gets no bug.
pub(crate) fn attribute<'b>(
    run: &Run<'_>,
    violations: &[Violation<'_>],
    bugs: &'b [KnownBug],
    is_explained: impl Fn(&Violation<'_>) -> bool,
) -> Vec<Attribution<'b>> {
    let tokens = defects::of_rejected_tokens(run, violations, bugs);
    let find_match = |violation: &Violation<'_>| {
        if is_explained(violation) {
            return None;
        }
        let matched = matched_excuse(run, violation, bugs);
        // A defect is better evidence than its own bug's signatures, but does not rule out another bug.
        let of_defect = tokens.iter().find(|excuse| {
            excuse.explains(run, violation)
                && matched
                    .as_ref()
                    .is_none_or(|other| other.cause.bug == excuse.cause.bug)
        });
        of_defect.cloned().or(matched)
    };
    let matches: Vec<_> = violations.iter().map(find_match).collect();
    let mut occurred = matched_earlier(run, bugs);
    for (violation, found) in violations.iter().zip(&matches) {
        // The crash of a crash state never happened in the cluster, so it has no consequences.
        if violation.guarantee != Guarantee::Recovers {
            occurred.extend(found.clone());
        }
    }

    let kinds = violations
        .iter()
        .flat_map(|violation| violation.finding.kinds())
        .filter_map(Kind::finding_kind)
        .collect();
    let of_scenario: Vec<_> = bugs
        .iter()
        .filter(|bug| bug.here != Frequency::Unknown && has_begun(run))
        .filter(|bug| bug.has_typical_finding(&kinds) || bug.may_be_unobserved(run))
        .filter_map(|bug| exposure(run, bug))
        .collect();
    let attribute_one = |(violation, found): (&Violation<'_>, Option<BugExcuse<'b>>)| {
        if is_explained(violation) {
            return Attribution::Candidates(Vec::new());
        }
        let cause = || {
            occurred
                .iter()
                .find(|excuse| excuse.explains(run, violation))
        };
        if let Some(excuse) = found.or_else(|| cause().cloned()) {
            return Attribution::Matched(Box::new(excuse));
        }
        let candidates = of_scenario
            .iter()
            .filter_map(|exposure| as_candidate(run, violation, exposure));
        Attribution::Candidates(candidates.collect())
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
            && bug.can_cause(run, guarantee, finding)
            && bug
                .in_release(run, finding, Scope::ProducersSince(0))
                .is_some()
    });
    let window = run
        .crash_states()
        .and_then(|record| finding.crash_window(record));
    let depth = window.map_or(0, |window| window.loss_depth);
    let to_match = |bug: &'b KnownBug, signature: &'b Signature| {
        let SignatureMatch {
            since,
            scope,
            evidence,
        } = signature.match_finding(run, guarantee, finding)?;
        let known = Known {
            likely: signature.is_circumstantial(),
            by: evidence,
            ..bug.in_release(run, finding, scope)?
        };
        Some(BestMatch {
            signature,
            cause: BugCause { bug, known },
            since,
        })
    };
    bugs.iter()
        .filter(|bug| bug.loses_max.is_none_or(|limit| depth <= limit))
        .flat_map(|bug| bug.signatures().map(move |signature| (bug, signature)))
        .filter(|(bug, signature)| !signature.what.is_empty() || bug.breaks.contains(&guarantee))
        .filter(|(bug, signature)| bug.damaging_defect().is_none() || is_eligible(bug, signature))
        .filter(|(bug, signature)| {
            let is_own_defect = bug.here == Frequency::Always && bug.damaging_defect().is_some();
            is_own_defect || !(scenario_decides && signature.is_circumstantial())
        })
        .filter_map(|(bug, signature)| to_match(bug, signature))
        // First a signature that needs only the wrong field; last one that matches anything after its preconditions.
        .min_by_key(|BestMatch { signature, .. }| {
            (
                signature.is_circumstantial() && signature.what.is_empty(),
                signature.is_circumstantial() || signature.field.is_empty(),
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
    // A violation that remains without the members that have a defect is not that defect's.
    let is_eligible = |_: &KnownBug, _: &Signature| violation.rejudged == Rejudged::Impossible;
    let BestMatch {
        signature,
        cause,
        since,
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

/// How far a scenario's bug reaches without a matching signature. A bug that makes members diverge needs at least the first
/// precondition of a signature; `None` if no member met one. For another bug, nothing limits its members and its time.
fn exposure<'b>(run: &Run<'_>, bug: &'b KnownBug) -> Option<Excuse<&'b KnownBug>> {
    let mut exposed = Names::new();
    let mut times = Vec::new();
    if bug.breaks.contains(&Guarantee::Converges) {
        let firsts: BTreeSet<_> = bug
            .signatures()
            .filter_map(|signature| signature.after.first())
            .collect();
        for member in every_member(run) {
            if released::has_defects(run) && bug.can_show_defect(run, &member) {
                continue;
            }
            let blame = Finding::default().accusing(&[&member]);
            for trigger in firsts
                .iter()
                .filter_map(|name| preconditions::find(name, run, &blame, 0))
            {
                exposed.insert(member.clone());
                times.push(trigger.at);
            }
        }
    }
    // A step's name in a user's signature is no evidence, and neither is its absence.
    let names_evidence = |signature: &Signature| {
        let first = signature.after.first();
        first.is_some_and(|name| Precondition::from_name(name).is_some())
    };
    let needs_evidence = bug.breaks.contains(&Guarantee::Converges)
        && bug.signatures().next().is_some()
        && bug.signatures().all(names_evidence);
    if needs_evidence && exposed.is_empty() {
        return None;
    }
    let since = times.into_iter().min().unwrap_or(0);
    let members = if exposed.is_empty() || bug.signatures().any(Signature::affects_all_members) {
        Members::All
    } else {
        Members::affected_by(run, exposed, since)
    };
    Some(Excuse {
        cause: bug,
        members,
        since,
        until: None,
        part: Part::Guarantees(bug.breaks.clone()),
    })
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

/// A scenario's bug as the cause of a violation. `None` if it cannot have caused it.
fn as_candidate<'b>(
    run: &Run<'_>,
    violation: &Violation<'_>,
    exposure: &Excuse<&'b KnownBug>,
) -> Option<BugExcuse<'b>> {
    let Violation {
        guarantee, finding, ..
    } = *violation;
    let bug = exposure.cause;
    let known = bug.in_release(run, finding, Scope::ProducersSince(0))?;
    let is_reached = exposure.covers(violation)
        || bug
            .signatures()
            .any(|signature| signature.match_finding(run, guarantee, finding).is_some());
    let is_possible = is_reached && bug.can_cause(run, guarantee, finding);
    is_possible.then(|| {
        BugExcuse::of(
            BugCause { bug, known },
            exposure.members.clone(),
            exposure.since,
        )
    })
}

/// A violation that no signature explains.
pub(crate) struct Unmatched<'v> {
    pub(crate) violation: &'v Violation<'v>,
    pub(crate) candidates: &'v [BugExcuse<'v>],
    /// Whether the violation is set aside if no bug explains it.
    pub(crate) has_excuse: bool,
}

impl Unmatched<'_> {
    /// Describes `bug` for the verdict, as the cause of this violation. `None` if the bug cannot have caused it.
    fn as_bug(&self, bug: &KnownBug) -> Option<Known> {
        let excuse = self
            .candidates
            .iter()
            .find(|excuse| excuse.cause.bug == bug)?;
        Some(excuse.cause.known.clone())
    }

    fn is_explained_by(&self, bugs: &[&KnownBug]) -> bool {
        bugs.iter().any(|bug| self.as_bug(bug).is_some())
    }

    /// Whether this violation is evidence for the bug: the bug can have caused it, and its kind is among the bug's
    /// `marks`.
    fn indicates(&self, run: &Run<'_>, bug: &KnownBug) -> bool {
        let has_mark = |kind: &Kind| bug.marks.contains(&kind.what);
        self.is_explained_by(&[bug])
            && (bug.marks.is_empty()
                || self.violation.finding.kinds().any(has_mark)
                || bug.may_be_unobserved(run))
    }
}

/// Attributes violations that matched no signature to the bugs that the scenario is known to reproduce, but only if
/// those bugs explain every such violation. Returns those bugs, or else the names of the rare bugs that may.
pub(crate) fn attribute_by_scenario(
    run: &Run<'_>,
    unmatched: &[Unmatched<'_>],
    bugs: &[KnownBug],
) -> (Vec<Known>, Vec<String>) {
    let unexcused = || unmatched.iter().filter(|violation| !violation.has_excuse);
    let explain_all =
        |bugs: &[&KnownBug]| unexcused().all(|violation| violation.is_explained_by(bugs));
    let indicated: Vec<_> = bugs
        .iter()
        .filter(|bug| {
            unmatched
                .iter()
                .any(|violation| violation.indicates(run, bug))
        })
        .collect();
    let (always, sometimes): (Vec<&KnownBug>, Vec<&KnownBug>) = indicated
        .iter()
        .partition(|bug| bug.here == Frequency::Always);
    if always.is_empty() || !explain_all(&indicated) {
        let is_possible = unexcused().next().is_some() && explain_all(&indicated);
        let possible = if is_possible { sometimes } else { Vec::new() };
        return (
            Vec::new(),
            possible.iter().map(|bug| bug.name.clone()).collect(),
        );
    }
    let mut active = always.clone();
    active.extend(sometimes.into_iter().filter(|bug| {
        unmatched.iter().any(|violation| {
            !violation.is_explained_by(&always) && violation.is_explained_by(&[bug])
        })
    }));
    // A bug is ambiguous if all evidence for it is also evidence for another.
    let (ambiguous, certain): (Vec<&KnownBug>, Vec<&KnownBug>) = active.iter().partition(|bug| {
        unmatched
            .iter()
            .filter(|violation| violation.indicates(run, bug))
            .all(|violation| {
                active
                    .iter()
                    .any(|other| other != *bug && violation.indicates(run, other))
            })
    });
    let needs_ambiguous = certain.is_empty() || !explain_all(&certain);
    let certain = certain.into_iter().map(|bug| (bug, false));
    let ambiguous = ambiguous
        .into_iter()
        .filter(|_| needs_ambiguous)
        .map(|bug| (bug, true));
    let mut attributed = Vec::new();
    for (bug, ambiguous) in certain.chain(ambiguous) {
        let evidence: Vec<_> = unmatched
            .iter()
            .filter(|violation| violation.indicates(run, bug))
            .collect();
        let Some(known) = evidence.iter().find_map(|violation| violation.as_bug(bug)) else {
            continue;
        };
        let broken: BTreeSet<_> = evidence
            .iter()
            .map(|unmatched| unmatched.violation.guarantee.name())
            .collect();
        let runs = match bug.here {
            Frequency::Always => "nearly every run",
            Frequency::Sometimes | Frequency::Unknown => "some runs",
        };
        attributed.push(Known {
            likely: true,
            ambiguous,
            answers: evidence.len() as u64,
            by: format!("the scenario, in {runs} of which it breaks {}", and(broken)),
            ..known
        });
    }
    (attributed, Vec::new())
}
