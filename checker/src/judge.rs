//! Runs every check on a run and combines the verdicts.

mod machine;
mod planned;
pub(crate) mod summary;

// Earlier names of the items in `crate::known`.
pub use crate::known::{
    Failure as Shown, Frequency as Often, KnownBug as Bug, PRECONDITIONS as CAUSES,
    Signature as Mark, fingerprint,
};

pub use machine::machine_problem;

use std::collections::BTreeMap;

use crate::checks;
use crate::history::{Exhaustion, Request, SCHEMA_MAJOR, SCHEMA_MINOR};
use crate::known::{self, KnownBug};
use crate::linearizable::{self, LeftOut};
use crate::run::Run;
use crate::transactions::{self, SecondOpinion};
use crate::verdict::{CheckReport, Exit, FINDINGS_MAX, Finding, Guarantee, Judgement, Verdict};

/// What a judgement depends on besides the run.
#[derive(Clone, Debug, Default)]
pub struct Options<'a> {
    /// The build that judges, for example `gauntlet 0.1.0`.
    pub build: String,
    /// Set if the harness itself failed, to what failed: the exit code is then at least
    /// [`Exit::HarnessFault`].
    pub harness_fault: Option<String>,
    /// Known bugs that were put into the store for this run, a line each.
    pub planted: Vec<String>,
    /// Guarantees that the run was for: where one was not put to the test, that is what is missing.
    pub tests: Vec<Guarantee>,
    /// What is broken by evidence that is not in the records.
    pub seen: Vec<(Guarantee, Finding)>,
    /// Known bugs of the store, as far as they can show in this run.
    pub bugs: Vec<KnownBug>,
    /// Bounds of the linearizability check; whether the store compacts by itself, the run says.
    pub linearizable: linearizable::Options<'a>,
}

/// Judges a run: runs every check and combines what they say.
///
/// The run's verdict is violated if a guarantee other than [`Guarantee::Live`] is broken. A run in
/// which nothing else is broken but the cluster did not recover in time was safe: its check says
/// violated, the run says inconclusive with `guarantee` live and exit code 3, unless a known bug does just
/// that.
///
/// If a stream is not whole, no check holds: what held in a prefix may be broken in the rest.
pub fn judge(run: &mut Run<'_>, options: &Options<'_>) -> Judgement {
    let bounds = linearizable::Options {
        foreign_compactions: run.about.foreign_compactions,
        partial: run.about.partial,
        ..options.linearizable
    };
    let (report, left_out) = linearizable(run, &bounds);
    run.left_out = left_out;
    let harness_fault = options.harness_fault.clone();
    let mut checks = vec![report];
    checks.extend(checks::all(run));
    for check in &mut checks {
        if check.verdict == Verdict::NotRun && options.tests.contains(&check.guarantee) {
            check.verdict = Verdict::Inconclusive;
            check.summary = format!("the scenario is about this, but {}", check.summary);
        }
    }
    let complete = run.recorded.is_whole();
    if !complete {
        let troubles = run.recorded.troubles();
        let cut: Vec<_> = troubles
            .filter_map(|(name, trouble)| trouble.and(Some(name)))
            .collect();
        let title = format!(
            "the run directory is a prefix ({} did not reach the end): the guarantee holds up to there",
            cut.join(", ")
        );
        let why = "holds so far, but the records are a prefix";
        withhold(&mut checks, &[Finding::new(title, vec![])], why);
    }
    let exhaustion = run.exhaustion().into_iter().next();
    let reasons = Vec::from_iter(exhaustion.iter().map(Exhaustion::finding));
    let why = "holds, but not all that the plan counts on happened";
    withhold(&mut checks, &[reasons, planned::missing(run)].concat(), why);
    for (guarantee, finding) in &options.seen {
        let check = checks.iter_mut().find(|one| one.guarantee == *guarantee);
        check.into_iter().for_each(|check| accuse(check, finding));
    }
    if let Some(exhaustion) = &exhaustion {
        machine::excuse_liveness(&mut checks, exhaustion);
    }
    known::note_roles(run, &mut checks);
    let mut attribution = known::attribute(run, &mut checks, &options.bugs);
    if attribution.new > 0 && planned::distrust(&mut checks, run) {
        attribution = known::attribute(run, &mut checks, &options.bugs);
    }
    let (verdict, guarantee, mut exit) = combine(&checks, complete, harness_fault.is_some());
    let broken = matches!(exit, Exit::Violated | Exit::Liveness);
    if broken && attribution.explains_all() && options.planted.is_empty() {
        exit = summary::exit(
            &checks,
            &attribution.tainted,
            complete,
            harness_fault.is_some(),
        );
    }
    let mut given = vec![
        ("linearizable.steps_max", bounds.steps_max.to_string()),
        ("linearizable.bytes_max", bounds.bytes_max.to_string()),
        (
            "linearizable.foreign_compactions",
            bounds.foreign_compactions.to_string(),
        ),
    ];
    let set = [
        ("linearizable.partial", bounds.partial),
        ("no_hashes", run.about.no_hashes),
    ];
    given.extend(
        set.into_iter()
            .filter(|(_, set)| *set)
            .map(|(name, _)| (name, "true".into())),
    );
    given.extend(harness_fault.map(|fault| ("harness_fault", fault)));
    given.extend(exhaustion.map(|exhaustion| (machine::OPTION, exhaustion.finding().title)));
    let mut judgement = Judgement {
        major: SCHEMA_MAJOR,
        minor: SCHEMA_MINOR,
        build: options.build.clone(),
        options: given
            .into_iter()
            .map(|(name, value)| (name.to_owned(), value))
            .collect(),
        planted: options.planted.clone(),
        complete,
        verdict,
        exit: exit.code(),
        summary: String::new(),
        known: attribution.known,
        new: attribution.new,
        possible: attribution.possible,
        guarantee,
        checks,
        operations: operations(run),
    };
    judgement.summary = summary::sentence(&judgement, &attribution.tainted);
    judgement
}

/// What clients asked by kind and class of result, as `put ok` or `txn unknown`, in name order. A
/// watch without a return is open.
fn operations(run: &Run<'_>) -> Vec<(String, u64)> {
    let mut counts = BTreeMap::new();
    for op in run.traffic() {
        let result = match (op.request, op.ret) {
            (Request::Watch(_), None) => "open",
            _ => op.class.name(),
        };
        let name = format!("{} {result}", op.request.kind());
        *counts.entry(name).or_default() += 1;
    }
    counts.into_iter().collect()
}

/// Calls the linearizability engine, in a prefix with what both streams are known to cover. Where it has no order,
/// the anomalies of transactions on lists may reveal more.
fn linearizable(run: &Run<'_>, options: &linearizable::Options<'_>) -> (CheckReport, LeftOut) {
    let cut = run.recorded.whole_part();
    let recorded = cut.as_ref().unwrap_or(run.recorded);
    let (history, observations) = (&recorded.history.list, &recorded.observations.list);
    let (mut report, rest) = linearizable::report(history, observations, options);
    add_coverage(&mut report, rest.as_ref());
    if matches!(report.verdict, Verdict::Violated | Verdict::Inconclusive) {
        let options = transactions::Options::default();
        let opinion = transactions::second_opinion(history, observations, &options);
        report.figures.extend(opinion.named_figures());
        merge_second_opinion(&mut report, &opinion);
    }
    (
        report,
        rest.map_or_else(LeftOut::default, |rest| rest.left_out),
    )
}

/// Applies the coverage rule of the other checks to the linearizability engine's report.
fn add_coverage(report: &mut CheckReport, rest: Option<&linearizable::Rest>) {
    let mut figures = report.figures.iter();
    let operations = figures.find(|(name, _)| name == "operations");
    let operations = operations.map_or(0, |(_, count)| *count as usize);
    let is_ordered =
        |rest: &linearizable::Rest| rest.order.is_ok() && rest.left_out.from().is_none();
    let coverage = &mut report.coverage;
    if report.verdict == Verdict::Holds || rest.is_some_and(is_ordered) {
        coverage.add_judged(operations, "operation");
    } else {
        coverage.add_not_judged(operations, "operation", "no order of all of them was found");
    }
    if report.verdict == Verdict::Holds {
        (report.verdict, report.summary) = coverage.verdict(std::mem::take(&mut report.summary));
    }
    if report.verdict == Verdict::NotRun {
        report.findings.push(Finding::new(&report.summary, vec![]));
    }
}

/// Takes the second opinion on transactions where there is no order: its findings are listed after
/// the others, and where the first engine could not decide, they do: each is a proof.
fn merge_second_opinion(report: &mut CheckReport, opinion: &SecondOpinion) {
    let Some(first) = opinion.violations.first() else {
        return;
    };
    let violations = opinion.violations.iter().cloned();
    if report.verdict == Verdict::Inconclusive {
        report.verdict = Verdict::Violated;
        report.rest = Some(Verdict::Inconclusive);
        report.summary = format!("{}, by {}", first.title, transactions::ENGINE);
        report.findings.splice(0..0, violations);
    } else {
        report.findings.extend(violations);
    }
    let omitted = report.findings.len().saturating_sub(FINDINGS_MAX);
    report.findings.truncate(FINDINGS_MAX);
    report.findings_omitted += omitted as u64;
}

/// Adds a proof to a check.
fn accuse(check: &mut CheckReport, finding: &Finding) {
    if check.verdict != Verdict::Violated {
        check.rest = Some(match check.verdict {
            Verdict::NotRun => Verdict::Holds,
            other => other,
        });
        check.verdict = Verdict::Violated;
        check.summary.clone_from(&finding.title);
    }
    check.findings.push(finding.clone());
}

/// Turns what holds as far as the records go into what is not known, if there are reasons to.
fn withhold(checks: &mut [CheckReport], reasons: &[Finding], summary: &str) {
    if reasons.is_empty() {
        return;
    }
    for check in checks {
        if check.rest == Some(Verdict::Holds) {
            check.rest = Some(Verdict::Inconclusive);
        }
        if check.verdict != Verdict::Holds {
            continue;
        }
        check.verdict = Verdict::Inconclusive;
        check.summary = format!("{summary}: {}", check.summary);
        check.findings.splice(0..0, reasons.iter().cloned());
        check.findings[0].explanation.push(check.summary.clone());
    }
}

/// Combines checks into the run's verdict, the guarantee to name, and the exit code: violated
/// before a harness fault, before liveness, before inconclusive, before nothing ran, before holds.
pub fn combine(
    checks: &[CheckReport],
    complete: bool,
    harness_fault: bool,
) -> (Verdict, Option<Guarantee>, Exit) {
    let first = |wanted: Verdict| {
        Guarantee::ALL.into_iter().find(|guarantee| {
            checks
                .iter()
                .any(|check| check.guarantee == *guarantee && check.verdict == wanted)
        })
    };
    let ran = checks.iter().any(|check| check.verdict != Verdict::NotRun);
    let broken = summary::first_broken(checks);
    let undecided = first(Verdict::Inconclusive);
    let (verdict, exit) = match broken {
        Some(Guarantee::Live) => (Verdict::Inconclusive, Exit::Liveness),
        Some(_) => (Verdict::Violated, Exit::Violated),
        None if undecided.is_some() || !complete => (Verdict::Inconclusive, Exit::Inconclusive),
        None if ran => (Verdict::Holds, Exit::Holds),
        None => (Verdict::NotRun, Exit::NothingRan),
    };
    let exit = if harness_fault {
        exit.merge(Exit::HarnessFault)
    } else {
        exit
    };
    let verdict = match verdict {
        Verdict::Holds if harness_fault => Verdict::Inconclusive,
        verdict => verdict,
    };
    (verdict, broken.or(undecided), exit)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn report(verdict: Verdict) -> CheckReport {
        CheckReport {
            guarantee: Guarantee::Linearizable,
            verdict,
            engine: linearizable::ENGINE.to_owned(),
            summary: "as the engine reported".to_owned(),
            rest: None,
            findings: Vec::new(),
            findings_omitted: 0,
            coverage: Default::default(),
            figures: Vec::new(),
        }
    }

    #[test]
    fn outside_evidence_violates_a_guarantee_that_holds_by_the_records() {
        let mut check = report(Verdict::Holds);
        accuse(&mut check, &stale());
        accuse(&mut check, &stale());
        assert_eq!(
            (check.verdict, check.rest),
            (Verdict::Violated, Some(Verdict::Holds))
        );
        assert_eq!(
            (check.summary.as_str(), check.findings.len()),
            ("k is stale", 2)
        );
    }

    fn stale() -> Finding {
        Finding::new("k is stale", Vec::new())
    }

    #[test]
    fn anomalies_of_transactions_decide_or_are_listed() {
        let mut opinion = transactions::second_opinion(&[], &[], &transactions::Options::default());
        opinion.violations.push(stale());
        let mut decided = report(Verdict::Inconclusive);
        merge_second_opinion(&mut decided, &opinion);
        assert_eq!(decided.verdict, Verdict::Violated);

        let mut listed = report(Verdict::Violated);
        listed.findings = vec![stale(); FINDINGS_MAX];
        merge_second_opinion(&mut listed, &opinion);
        assert_eq!(listed.verdict, Verdict::Violated);
        assert_eq!(
            (listed.findings.len(), listed.findings_omitted),
            (FINDINGS_MAX, 1)
        );
    }
}
