//! Checks a run against its scenario's limits on measurements, such as the longest pause in writes, and reports whether
//! the expectations that the scenario's steps state were met.

use std::collections::BTreeMap;

use crate::history::FaultRecord;
use crate::history::StepOutcome;
use crate::history::words::count;
use crate::history::{
    Expectation, ExpectationOutcome, LogMatches, ObservationRecord, ResourceSample,
};
use crate::run::{Run, released};
use crate::verdict::{
    CheckReport, Coverage, FINDINGS_MAX, Finding, FindingKind, Gap, Guarantee, Kind, Verdict,
    constant_words,
};
use semver::Version;

use super::cases::{Case, Evidence, Observed};
use super::{Bound, Limit};
use crate::measure::machine::MachineDelays;
use crate::measure::measurement::Unit;
use crate::measure::readings::Readings;
use crate::measure::windows::{Interval, Windows};
use crate::measure::{Totals, catalog, read_all, resources, seconds};

const ENGINE: &str = "stated-limits 1";

/// The start of the detail of a step whose expectation was skipped. The reason follows.
pub const NOT_CHECKED: &str = "not checked: ";

/// The reason for skipping an expectation after a step has failed or an expectation was not met.
pub const AFTER_FAILURE: &str = crate::judge::AFTER_FAILURE;

/// The reason for skipping a limit or an expectation that relies on a stale anchor.
pub const STALE: &str = "an anchor is stale";

const CUT_SHORT: &str = "a segment ended while the step was measured";

/// Measured durations that cannot exceed the length of the period for which a step is measured.
const CLIPPED: [&str; 3] = ["write_pause", "read_pause", "leader_watch_end_time"];

/// The parts of a plan that limits depend on.
#[derive(Clone, Debug, Default)]
pub struct Settings<'a> {
    pub limits: &'a [Limit],
    pub election_ms: u64,
    /// The etcd releases that members run; empty for another store.
    pub versions: Vec<Version>,
}

impl Settings<'_> {
    /// The limits that apply to the store.
    pub fn applicable(&self) -> impl Iterator<Item = &Limit> {
        let limits = self.limits.iter();
        limits.filter(|limit| limit.applies_to(&self.versions))
    }
}

/// Whether a value is below a limit's minimum or above its maximum.
#[derive(Clone, Copy)]
enum Breach {
    Below(Bound),
    Above(Bound),
}

fn breach(limit: &Limit, value: f64, election_ms: u64) -> Option<Breach> {
    let below = limit.min.filter(|min| value < min.value(election_ms));
    let above = limit.max.filter(|max| value > max.value(election_ms));
    below.map(Breach::Below).or(above.map(Breach::Above))
}

/// Whether the limits on resources and log lines are met, so that the run need not wait longer for members to settle. A
/// log with too many matching lines is ignored here, since waiting cannot remove lines.
pub fn are_met_at_rest(
    settings: &Settings<'_>,
    samples: &[&ResourceSample],
    logs: &[&LogMatches],
) -> bool {
    let mut readings = Readings::default();
    resources::read(samples, &mut readings);
    let readings = readings.into_list();
    let evidence = Evidence::new(&readings, &[], samples, logs);
    let mut limits = settings.applicable().filter(|limit| limit.is_at_rest());
    limits.all(|limit| {
        let cases = evidence.cases(limit);
        let mut values = cases.iter().filter_map(|case| case.observed.as_ref());
        values.all(
            |observed| match breach(limit, observed.value, settings.election_ms) {
                None => true,
                // Lines never disappear from a log.
                Some(Breach::Above(_)) => limit.log.is_some(),
                Some(Breach::Below(_)) => false,
            },
        )
    })
}

/// Checks the guarantee `limits`. If there is nothing to check, the verdict is [`Verdict::NotRun`].
///
/// `earlier` has the totals of a long run's earlier segments. A limit on the whole run is decided in the last segment, or as
/// soon as it can no longer be met.
pub fn check(run: &Run<'_>, settings: &Settings<'_>, earlier: &Totals) -> CheckReport {
    evaluate(run, settings, earlier).report()
}

/// The value of [`Totals::step_limits`] after a segment.
pub(crate) fn step_limits_after(
    run: &Run<'_>,
    settings: &Settings<'_>,
    earlier: &Totals,
) -> BTreeMap<usize, bool> {
    if settings.applicable().all(|limit| limit.during.is_none()) {
        return BTreeMap::new();
    }
    evaluate(run, settings, earlier).step_limits
}

fn evaluate(run: &Run<'_>, settings: &Settings<'_>, earlier: &Totals) -> LimitChecker {
    let (windows, delays) = (Windows::of(run), MachineDelays::of(run));
    let readings = read_all(run, &windows, &delays, earlier);
    let mut checker = LimitChecker {
        election_ms: settings.election_ms,
        delays,
        is_sealed: run.boundary().is_some(),
        step_limits: earlier.step_limits.clone(),
        is_complete: is_complete(run) && !earlier.has_failed_step,
        has_machine_problem: !run.exhaustion().is_empty(),
        violations: Vec::new(),
        doubts: Vec::new(),
        coverage: Coverage::default(),
    };
    let mut logs = Vec::new();
    for record in &run.recorded.observations.list {
        match record {
            ObservationRecord::LogMatches(log) => logs.push(log),
            ObservationRecord::Expectation(expectation) => checker.check_expectation(expectation),
            _ => {}
        }
    }

    let samples = resources::samples(run);
    let evidence = Evidence::new(&readings, &windows.steps, &samples, &logs);
    let stale = run.stale_anchors();
    for (position, limit) in settings.applicable().enumerate() {
        let anchor = limit.metric().map(resources::metric_anchor);
        if anchor.is_some_and(|anchor| stale.contains_key(anchor.as_str())) {
            checker.coverage.add_gap(Gap::NotExposed, 1, "limit", STALE);
        } else {
            checker.check_limit(position, limit, &evidence.cases(limit));
        }
    }
    if !checker.is_sealed {
        let skipped = settings.limits.len() - settings.applicable().count();
        let why = "only for other releases or stores";
        checker
            .coverage
            .add_gap(Gap::NotExposed, skipped, "limit", why);
    }
    for why in run.unchecked_steps().into_values() {
        checker
            .coverage
            .add_gap(Gap::NotExposed, 1, "expectation", why);
    }
    checker
}

/// Why a step's expectation was skipped, if this is the record of such a step.
pub fn reason_not_checked(record: &FaultRecord) -> Option<&str> {
    released::reason_not_checked(record)
}

/// What distinguishes an unmet expectation from others, and is the same in each run: its subject with the status or
/// error code that was observed, or else with what was expected.
fn identity(expectation: &Expectation) -> String {
    let outcome = expectation
        .outcome
        .or_else(|| released::expectation_outcome(&expectation.observed));
    let outcome = match outcome {
        Some(ExpectationOutcome::Success) => "success".to_owned(),
        Some(ExpectationOutcome::Code(code)) => format!("code {code}"),
        Some(ExpectationOutcome::Status(status)) => format!("status {status}"),
        Some(ExpectationOutcome::Other) | None => expectation.expected.clone(),
    };
    format!("{}:{outcome}", expectation.subject)
}

/// The likely reason why a limit's value is missing.
fn why_missing(limit: &Limit) -> &'static str {
    match limit.measure.as_deref().unwrap_or_default() {
        name if name.starts_with("metric") => "check that the store's /metrics has this name",
        "exit_time" | "forced_exits" => "it needs a step that terminates or removes the member",
        _ => "the store does not report it, or what it measures did not happen in this run",
    }
}

/// Whether the records are complete and no step failed.
pub(crate) fn is_complete(run: &Run<'_>) -> bool {
    let mut outcomes = run.steps().iter().map(|step| step.outcome);
    run.recorded.is_whole()
        && !outcomes.any(|outcome| outcome.is_failure() || outcome == StepOutcome::Skipped)
}

struct LimitChecker {
    election_ms: u64,
    delays: MachineDelays,
    /// Whether the run goes on in another segment.
    is_sealed: bool,
    step_limits: BTreeMap<usize, bool>,
    is_complete: bool,
    has_machine_problem: bool,
    violations: Vec<Finding>,
    /// Reasons for an inconclusive verdict.
    doubts: Vec<Finding>,
    coverage: Coverage,
}

impl LimitChecker {
    fn check_expectation(&mut self, expectation: &Expectation) {
        let Expectation {
            member,
            subject,
            expected,
            observed,
            ..
        } = expectation;
        self.coverage.add_judged(1, "expectation");
        if expectation.met {
            return;
        }
        let title = if expected.is_empty() {
            format!("{subject} on {member}: {observed}")
        } else {
            format!("{subject} on {member}: expected {expected}, observed {observed}")
        };
        let mut finding = Finding {
            members: vec![member.clone()],
            at: Some(expectation.at),
            ..Finding::new(
                title,
                vec![format!(
                    "Step {} of the plan states this.",
                    expectation.step + 1
                )],
            )
        };
        finding.facts.circumstances.observed =
            constant_words(&format!("{observed}, not {expected}"));
        let says = finding.title.clone();
        let kind = Kind {
            field: identity(expectation),
            ..Kind::new(FindingKind::Expectation)
        };
        self.add_violation(kind, says, finding);
    }

    fn check_limit(&mut self, position: usize, limit: &Limit, cases: &[Case<'_>]) {
        let doubts = self.doubts.len();
        for case in cases {
            if case.window.is_some() {
                let is_judged = self.check_step(limit, case);
                *self.step_limits.entry(position).or_default() |= is_judged;
            } else if self.is_sealed {
                self.check_prefix(limit, case);
            } else if !self.step_limits.contains_key(&position) {
                self.check_case(limit, case);
            }
        }
        if self.is_sealed {
            return;
        }
        if self.doubts.len() > doubts {
            self.coverage
                .add_gap(Gap::Reported, 1, "limit", "inconclusive");
        } else if self.step_limits.get(&position) == Some(&false) {
            self.coverage
                .add_gap(Gap::OtherSegment, 1, "limit", CUT_SHORT);
        } else {
            self.coverage.add_judged(1, "limit");
        }
    }

    /// Checks a value of a step, and returns whether it could be judged, if only up to the end of the segment.
    fn check_step(&mut self, limit: &Limit, case: &Case<'_>) -> bool {
        if !case.is_cut {
            self.check_case(limit, case);
            self.coverage
                .add_judged(self.is_sealed.into(), "step limit");
            return true;
        }
        self.check_prefix(limit, case);
        self.coverage
            .add_gap(Gap::OtherSegment, 1, "measurement", CUT_SHORT);
        case.observed.as_ref().is_some_and(|observed| {
            breach(limit, observed.value, self.election_ms).is_none()
                && self.doubt_about_pass(limit, case, observed).is_none()
        })
    }

    /// Checks a value whose period has not ended. It is a violation only if no continuation can meet the limit.
    fn check_prefix(&mut self, limit: &Limit, case: &Case<'_>) {
        if let Some(observed) = &case.observed
            && limit.is_monotonic()
            && let Some(side @ Breach::Above(_)) = breach(limit, observed.value, self.election_ms)
            && self.excuse(limit, observed, side).is_none()
        {
            self.check_value(limit, case, observed);
        }
    }

    fn check_case(&mut self, limit: &Limit, case: &Case<'_>) {
        match &case.observed {
            Some(observed) => self.check_value(limit, case, observed),
            None => {
                let title = format!("{} was not measured: {}", case.label, why_missing(limit));
                self.doubts.push(Finding::new(title, Vec::new()));
            }
        }
    }

    fn check_value(&mut self, limit: &Limit, case: &Case<'_>, observed: &Observed<'_>) {
        let Some(breach) = breach(limit, observed.value, self.election_ms) else {
            return self
                .doubts
                .extend(self.doubt_about_pass(limit, case, observed));
        };
        let mut finding = self.describe(limit, case, observed, breach);
        if let Some(excuse) = self.excuse(limit, observed, breach) {
            finding.title = format!("{excuse}: {}", finding.title);
            return self.doubts.push(finding);
        }
        let kind = match &limit.measure {
            Some(name) => Kind {
                field: name.clone(),
                ..Kind::new(FindingKind::Limit)
            },
            None => Kind {
                field: limit.log.clone().unwrap_or_default(),
                ..Kind::new(FindingKind::LogLine)
            },
        };
        // The value differs from run to run, so it is not part of what identifies the failure.
        let says = [Some(case.label.as_str()), limit.why.as_deref()];
        let says = Vec::from_iter(says.into_iter().flatten()).join(": ");
        self.add_violation(kind, says, finding);
    }

    /// Why a value within its limit does not show that the limit was met.
    fn doubt_about_pass(
        &self,
        limit: &Limit,
        case: &Case<'_>,
        observed: &Observed<'_>,
    ) -> Option<Finding> {
        let max = limit.max?;
        if observed.ceiling <= max.value(self.election_ms) {
            return self.short_window(limit, case);
        }
        let title = format!(
            "{} may have exceeded its limit of {}, since requests that timed out or were not sent hide the true value",
            case.label,
            max.describe(self.election_ms),
        );
        let remedy = "Raise `traffic.request_timeout` for a latency. For a pause, lower it or raise `traffic.rate`.";
        Some(Finding::new(title, vec![remedy.into()]))
    }

    /// A limit is inconclusive if its step was measured for less time than the limit's maximum, so that the maximum
    /// could not have been exceeded.
    fn short_window(&self, limit: &Limit, case: &Case<'_>) -> Option<Finding> {
        if let (Some(name), Some(max), Some(window)) = (&limit.measure, limit.max, case.window)
            && CLIPPED.contains(&name.as_str())
            && seconds(window) <= max.value(self.election_ms)
        {
            let title = format!(
                "{} could not exceed its limit of {}, since the step's window lasted only {}",
                case.label,
                max.describe(self.election_ms),
                Unit::Seconds.format(seconds(window))
            );
            let remedy = "Delay the next step with `after`.";
            return Some(Finding::new(title, vec![remedy.into()]));
        }
        None
    }

    fn describe(
        &self,
        limit: &Limit,
        case: &Case<'_>,
        observed: &Observed<'_>,
        breach: Breach,
    ) -> Finding {
        let definition = limit.measure.as_deref().and_then(catalog::find);
        let unit = definition.map_or(Unit::Count, |(_, definition)| definition.unit);
        let bound = match breach {
            Breach::Below(min) | Breach::Above(min) if limit.min == limit.max => {
                format!("but must be {}", min.describe(self.election_ms))
            }
            Breach::Below(min) => {
                format!("below the minimum of {}", min.describe(self.election_ms))
            }
            Breach::Above(max) => {
                format!("above the maximum of {}", max.describe(self.election_ms))
            }
        };
        let mut title = format!(
            "{} was {}, {bound}",
            case.label,
            unit.format(observed.value)
        );
        if let Some(why) = &limit.why {
            title = format!("{title}: {}", why.trim_end_matches('.'));
        }
        let mut explanation = Vec::new();
        if let Some((_, definition)) = definition {
            let name = definition.name.trim_end_matches(':');
            explanation.push(format!("{name}: {}.", definition.description));
        }
        let Interval { from, until } = observed.interval;
        if !limit.is_at_rest() {
            let [from, until] = [from, until].map(seconds);
            explanation.push(format!("It was observed from {from:.2} s to {until:.2} s."));
        }
        if let Some(log) = observed.line {
            explanation.push(format!("{} logged: {}", log.member, log.first));
        }
        let member = case.member.or(observed.line.map(|log| log.member.as_str()));
        Finding {
            members: Vec::from_iter(member.map(str::to_owned)),
            at: Some(until),
            ..Finding::new(title, explanation)
        }
    }

    /// The reason, if any, why a violated limit may not be the store's fault.
    fn excuse(&self, limit: &Limit, observed: &Observed<'_>, side: Breach) -> Option<&'static str> {
        let is_delayed = match side {
            Breach::Below(min) => observed.undelayed >= min.value(self.election_ms),
            Breach::Above(max) => observed.undelayed <= max.value(self.election_ms),
        };
        let has_stalled = !limit.is_at_rest()
            && (observed.has_stalled
                || self.delays.may_explain(observed.interval, self.election_ms));
        if self.has_machine_problem {
            Some("the machine ran out of a resource, so this is not held against the store")
        } else if is_delayed || has_stalled {
            Some("the machine was too busy to check a limit")
        } else if matches!(side, Breach::Below(_)) && !self.is_complete {
            Some("the plan was not completed, so a minimum cannot be checked")
        } else {
            None
        }
    }

    /// Adds a violated limit. `says` is the text used to match it with known bugs and with other runs' violations.
    fn add_violation(&mut self, kind: Kind, says: String, finding: Finding) {
        self.violations.push(Finding {
            kind: Some(kind),
            says,
            ..finding
        });
    }

    fn report(self) -> CheckReport {
        let rest = if self.doubts.is_empty() {
            Verdict::Holds
        } else {
            Verdict::Inconclusive
        };
        let (verdict, summary) = match (self.violations.as_slice(), self.doubts.as_slice()) {
            ([], []) => {
                let judged = self.coverage.judged.iter();
                let met = judged.map(|cases| count(cases.count as usize, &cases.what));
                let met = Vec::from_iter(met).join(" and ");
                self.coverage.verdict(format!("the store met {met}"))
            }
            ([], doubts) => (Verdict::Inconclusive, summarize(doubts)),
            (violations, _) => (Verdict::Violated, summarize(violations)),
        };
        let mut findings = [self.violations, self.doubts].concat();
        if verdict == Verdict::NotRun {
            findings.push(Finding::new(&summary, Vec::new()));
        }
        let findings_omitted = findings.len().saturating_sub(FINDINGS_MAX) as u64;
        findings.truncate(FINDINGS_MAX);
        CheckReport {
            guarantee: Guarantee::Limits,
            verdict,
            engine: ENGINE.to_owned(),
            summary,
            rest: (verdict == Verdict::Violated).then_some(rest),
            findings,
            findings_omitted,
            coverage: self.coverage,
            figures: Vec::new(),
        }
    }
}

fn summarize(findings: &[Finding]) -> String {
    match findings {
        [] => String::new(),
        [only] => only.title.clone(),
        [first, more @ ..] => format!("{} (and {} more)", first.title, more.len()),
    }
}
