//! Makes a run's report open on a chosen violation.
//!
//! A run of the new build may also have bugs that the base build has, and one of those may rank first. So a comparison
//! marks the violation that is the difference in a copy of the verdict, and renders the report from that copy. The mark
//! is an option that names the guarantee; the violation is the first finding of that guarantee's check. Another
//! mark says that the violation is a regression, although it has the evidence of a known bug.

use std::borrow::Cow;

use checker::history::{CrashStates, CrashWindow};
use checker::known::{Failure, Target};
use checker::verdict::{CheckReport, Exit, Finding, Judgement, Verdict};

use super::sentence::{leading, rank};

const OPTION: &str = "headline";
const REGRESSION: &str = "regression";

/// A copy of `judgement` whose reports open on `finding`, which is one of its violations.
pub fn on(judgement: &Judgement, finding: &Finding) -> Judgement {
    let mut focused = judgement.clone();
    focused.options.retain(|(name, _)| name != OPTION);
    for check in &mut focused.checks {
        if let Some(index) = check.findings.iter().position(|other| other == finding) {
            check.findings[..=index].rotate_right(1);
            let guarantee = check.guarantee.name();
            focused.options.push((OPTION.into(), guarantee.into()));
            break;
        }
    }
    focused
}

/// Like [`on`], for the finding of a target. Unchanged if the verdict has none.
pub fn on_target<'a>(judgement: &'a Judgement, target: &Target) -> Cow<'a, Judgement> {
    let mut target = target.clone();
    // A known bug has the same headline as in a single run, whichever of its symptoms was noticed first.
    if let Some(first) = target.wanted.first()
        && is_one_known_bug(&target.wanted)
    {
        let mut symptoms = Failure::of(judgement);
        symptoms.retain(|symptom| symptom.known.iter().any(|bug| first.known.contains(bug)));
        target.wanted.extend(symptoms);
        target
            .wanted
            .sort_by_key(|failure| failure.guarantee.map(rank));
    }
    match target.finding(judgement) {
        Some(finding) => Cow::Owned(on(judgement, finding)),
        None => Cow::Borrowed(judgement),
    }
}

/// The violation that the reports of a verdict open on.
fn headline(judgement: &Judgement) -> Option<Failure> {
    let (_, leading) = leading(judgement)?;
    let (failure, _) = Failure::each(judgement).find(|(_, finding)| *finding == leading)?;
    Some(failure)
}

/// What the reruns of a run look for: the failure that its reports open on. `stored` is its `target.json`.
pub fn headline_target(judgement: &Judgement, stored: Option<Target>) -> Target {
    let headline = match &stored {
        Some(target) if chosen(judgement).is_none() => headline(&on_target(judgement, target)),
        _ => headline(judgement),
    };
    let own = || Target::new(&Failure::with_failed_step(judgement), Vec::new());
    let target = stored.unwrap_or_else(own);
    match headline {
        Some(headline) if target.wanted.iter().any(|own| own.is_symptom_of(&headline)) => {
            target.narrow_to(&headline)
        }
        _ => narrow_by_rank(target),
    }
}

/// Like [`headline_target`] without a verdict: the failure of the most telling guarantee stands in for the headline.
pub fn narrow_by_rank(target: Target) -> Target {
    let rank = |failure: &&Failure| failure.guarantee.map_or(usize::MAX, rank);
    match target.wanted.iter().min_by_key(rank).cloned() {
        Some(headline) => target.narrow_to(&headline),
        None => target,
    }
}

/// A copy of `judgement` whose only violations are the symptoms of the target's failure, and whose reports open on it.
pub fn only_target(judgement: &Judgement, target: &Target) -> Judgement {
    let mut narrowed = without_other_bugs(&on_target(judgement, target)).into_owned();
    let is_about_step = target.wanted.first().is_some_and(Failure::is_failed_step);
    let symptoms: Vec<_> = if is_about_step {
        narrowed.verdict = Verdict::Inconclusive;
        Vec::new()
    } else if let Some(headline) = headline(&narrowed) {
        let is_symptom = |failure: &Failure| {
            failure.is_new() == headline.is_new() && failure.is_symptom_of(&headline)
        };
        Failure::each(judgement)
            .filter_map(|(failure, finding)| is_symptom(&failure).then_some(finding))
            .collect()
    } else {
        return narrowed;
    };
    narrowed.checks.retain_mut(|check| {
        if check.verdict != Verdict::Violated {
            return true;
        }
        check.findings.retain(|finding| symptoms.contains(&finding));
        !check.findings.is_empty()
    });
    narrowed
}

/// The window of the crash state that the run has kept, if that state has the headline's failure.
pub fn kept_window<'a>(judgement: &Judgement, record: &'a CrashStates) -> Option<&'a CrashWindow> {
    let headline = headline(judgement).filter(Failure::is_crash_state)?;
    Failure::each(judgement)
        .filter(|(failure, _)| failure.is_symptom_of(&headline))
        .filter_map(|(_, finding)| finding.crash_window(record))
        .find(|window| window.is_kept)
}

/// A copy of `judgement` whose reports say that its violation only resembles the known bugs. Other runs have shown
/// that, and `reason` is a clause that says how.
pub fn as_regression(judgement: &Judgement, reason: &str) -> Judgement {
    let mut regression = judgement.clone();
    regression.options.push((REGRESSION.into(), reason.into()));
    if Exit::of(judgement.exit) == Exit::Known {
        regression.exit = Exit::Violated.code();
    }
    regression
}

/// The reason that was passed to [`as_regression`].
pub(super) fn regression(judgement: &Judgement) -> Option<&str> {
    let mut options = judgement.options.iter();
    options.find_map(|(name, reason)| (name == REGRESSION).then_some(reason.as_str()))
}

fn is_one_known_bug(failures: &[Failure]) -> bool {
    failures
        .iter()
        .all(|failure| !failure.is_new() && failure.known == failures[0].known)
}

/// The violation that was passed to [`on`].
pub fn chosen(judgement: &Judgement) -> Option<(&CheckReport, &Finding)> {
    let (_, guarantee) = judgement.options.iter().find(|(name, _)| name == OPTION)?;
    let mut checks = judgement.checks.iter();
    let check = checks.find(|check| check.guarantee.name() == guarantee)?;
    Some((check, check.findings.first()?))
}

/// The verdict with only the known bugs that explain the chosen violation. Unchanged if none is chosen.
pub(crate) fn without_other_bugs(judgement: &Judgement) -> Cow<'_, Judgement> {
    let chosen = chosen(judgement).map(|(_, finding)| finding);
    let mut failures = Failure::each(judgement);
    let Some((failure, _)) = failures.find(|(_, finding)| Some(*finding) == chosen) else {
        return Cow::Borrowed(judgement);
    };
    let mut narrowed = judgement.clone();
    narrowed.new = u64::from(failure.is_new());
    narrowed
        .known
        .retain(|bug| failure.known.contains(&bug.issue));
    Cow::Owned(narrowed)
}
