//! Collects the findings and the coverage of a check, and derives its verdict.

use crate::history::{Asked, EventKind, Request};
use crate::run::{Class, Judged, Op, OperationId, Run, is_unimplemented};
use crate::verdict::{
    Assumption, CheckReport, Coverage, Finding, FindingKind, Gap, Guarantee, Kind, Verdict,
    sort_by_harm,
};

/// A rule of a check. Repeated violations of one rule are one finding.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) struct Rule {
    pub(super) kind: FindingKind,
    /// The field of the response that the rule is about, if its kind has several.
    field: &'static str,
    /// The general statement; empty if each finding states its own.
    text: &'static str,
    /// If the rule goes beyond etcd's documentation: what the known releases were observed to do.
    observed: Option<&'static str>,
    assumes: Option<Assumption>,
    request: &'static str,
    case: &'static str,
    skipped: Option<EventKind>,
}

impl Rule {
    pub(super) const fn new(kind: FindingKind, field: &'static str, text: &'static str) -> Self {
        Self {
            kind,
            field,
            text,
            observed: None,
            assumes: None,
            request: "",
            case: "",
            skipped: None,
        }
    }

    /// Declares that the rule comes from observing etcd's releases, and not from its documentation. A newer build that
    /// differs has [changed its behaviour](crate::verdict::Change), and violates nothing.
    pub(super) const fn observed(self) -> Self {
        self.observed_as(self.text)
    }

    /// Like [`Self::observed`], for the part of the rule that `statement` describes.
    pub(super) const fn observed_as(mut self, statement: &'static str) -> Self {
        self.observed = Some(statement);
        self
    }

    /// Declares that a finding may be only a consequence if this assumption is proven false.
    pub(super) const fn assuming(mut self, assumption: Assumption) -> Self {
        self.assumes = Some(assumption);
        self
    }

    /// The rule for one kind of request, which its findings name.
    pub(super) fn for_request(self, op: &Op<'_>) -> Self {
        Self {
            request: op.request.kind(),
            ..self
        }
    }

    /// The rule for one case, whose violations are a finding of their own.
    pub(super) fn in_case(self, case: &'static str) -> Self {
        Self { case, ..self }
    }

    /// The rule for a watch that skipped an event of this kind, or none.
    pub(super) fn for_skipped(self, skipped: Option<EventKind>) -> Self {
        Self { skipped, ..self }
    }

    /// Whether an excuse can cover one member's violations of the rule, and not another's.
    fn is_excused_by_member(self) -> bool {
        use FindingKind::{EndedEarly, Outlived, RenewedWhenGone, ShownWhenGone};
        self.assumes.is_some()
            || matches!(
                self.kind,
                EndedEarly | Outlived | RenewedWhenGone | ShownWhenGone
            )
    }

    fn classify(self, mut finding: Finding) -> Finding {
        finding.kind = Some(Kind {
            request: self.request.to_owned(),
            field: self.field.to_owned(),
            ..Kind::new(self.kind)
        });
        finding.facts.assumes = self.assumes;
        match (self.text, finding.facts.rule) {
            ("", _) => finding,
            (text, None) => finding.by_rule(text),
            (text, Some(_)) => finding.because(text),
        }
    }
}

/// Defines rules. A row is a statement and, for each rule that has it, a name, a kind, a field, an assumption, and
/// `as observed` if it is [not documented](Rule::observed).
macro_rules! rules {
    ($($text:literal $($(#[$doc:meta])* $name:ident $kind:ident $($field:literal)? $(if $assumed:ident)? $(as $origin:ident)?),+;)+) => {$($(
        $(#[$doc])*
        pub(super) const $name: $crate::checks::findings::Rule =
            $crate::checks::findings::Rule::new($crate::verdict::FindingKind::$kind, concat!($($field)?), $text)
                $(.assuming($crate::verdict::Assumption::$assumed))?
                $(.$origin())?;
    )+)+};
}
pub(super) use rules;

impl From<FindingKind> for Rule {
    fn from(kind: FindingKind) -> Self {
        Self::new(kind, "", "")
    }
}

/// Orders the violations of one rule, of which the least is reported: whether it is a poor example, and its time.
pub(super) type Rank = (bool, u64);

struct Violation {
    rule: Rule,
    /// `None` if no other violation counts as its repetition.
    rank: Option<Rank>,
    /// If set, only violations by this member count as its repetitions.
    member: Option<String>,
    finding: Finding,
}

#[derive(Default)]
pub(super) struct Findings {
    judged_earlier: Judged,
    is_newer_build: bool,
    violations: Vec<Violation>,
    inconclusive: Vec<Finding>,
    remarks: Vec<Finding>,
    coverage: Coverage,
    /// The summary if the guarantee holds.
    holds: String,
    figures: Vec<(String, u64)>,
    /// Why the check does not apply to the run.
    not_run: Option<&'static str>,
}

impl Findings {
    pub(super) fn new(run: &Run<'_>) -> Self {
        Self {
            judged_earlier: run.earlier.judged.clone(),
            is_newer_build: run.is_newer_build(),
            ..Self::default()
        }
    }

    /// Lets the collector of a part of the run treat observed rules as `whole` does.
    pub(super) fn inherit_build(&mut self, whole: &Self) {
        self.is_newer_build = whole.is_newer_build;
    }

    /// The rule as it applies to the run's build. An observed rule binds the known releases like any other.
    fn for_build(&self, mut rule: Rule) -> Rule {
        if !self.is_newer_build {
            rule.observed = None;
        }
        rule
    }

    /// Adds a violation as a finding of its own.
    pub(super) fn add_violation(&mut self, rule: impl Into<Rule>, finding: Finding) {
        let rule = self.for_build(rule.into());
        self.violations.push(Violation {
            rule,
            rank: None,
            member: None,
            finding: rule.classify(finding),
        });
    }

    /// Adds a violation that has its kind already.
    pub(super) fn add_classified(&mut self, finding: Finding) {
        let rule = finding
            .finding_kind()
            .unwrap_or(FindingKind::WrongRecovery)
            .into();
        self.violations.push(Violation {
            rule,
            rank: None,
            member: None,
            finding,
        });
    }

    /// Adds a wrong response, unless an earlier segment has judged it. The first for each rule is reported.
    pub(super) fn add_response(
        &mut self,
        rule: impl Into<Rule>,
        op: &Op<'_>,
        describe: impl FnOnce() -> Finding,
    ) {
        // A watch can get messages after its end.
        if !self.judged_earlier.contains(op) || matches!(op.request, Request::Watch(_)) {
            self.add_ranked_by(
                Some(op.member),
                rule.into(),
                (false, op.ret.unwrap_or(u64::MAX)),
                describe,
            );
        }
    }

    /// Adds a violation. Of each rule, the one with the lowest rank is reported, and the others are counted.
    pub(super) fn add_ranked(
        &mut self,
        rule: Rule,
        rank: Rank,
        describe: impl FnOnce() -> Finding,
    ) {
        self.add_ranked_by(None, rule, rank, describe);
    }

    /// Like [`Self::add_ranked`]. If the rule can be excused, each member gets its own finding, so that the excuse for
    /// one member cannot hide the violation of another.
    pub(super) fn add_ranked_by(
        &mut self,
        member: Option<&str>,
        rule: Rule,
        rank: Rank,
        describe: impl FnOnce() -> Finding,
    ) {
        let rule = self.for_build(rule);
        let member = if rule.is_excused_by_member() {
            member
        } else {
            None
        };
        let mut ranked = self
            .violations
            .iter_mut()
            .filter(|other| other.rank.is_some());
        let Some(best) =
            ranked.find(|other| other.rule == rule && other.member.as_deref() == member)
        else {
            let finding = rule.classify(describe());
            return self.violations.push(Violation {
                rule,
                rank: Some(rank),
                member: member.map(str::to_owned),
                finding,
            });
        };
        let (more, mut times) = (
            best.finding.more + 1,
            [best.finding.since, best.finding.at, None],
        );
        if Some(rank) < best.rank {
            let replaced = std::mem::replace(&mut best.finding, rule.classify(describe()));
            best.finding.add_repeats(replaced.arrivals());
            best.rank = Some(rank);
        } else {
            times[2] = Some(rank.1);
            best.finding.add_repeats([rank.1]);
        }
        best.finding.more = more;
        best.finding.since = times
            .into_iter()
            .flatten()
            .min()
            .filter(|since| Some(*since) < best.finding.at);
    }

    /// Adds the violations of one part of the run in the order of their rules, each as a finding of its own.
    pub(super) fn add_all(
        &mut self,
        mut part: Self,
        complete: impl Fn(FindingKind, Finding) -> Finding,
    ) {
        part.violations
            .sort_by_key(|violation| (violation.rule.kind, violation.rule.field, violation.rank));
        self.violations.extend(part.violations.into_iter().map(
            |Violation { rule, finding, .. }| Violation {
                rule,
                rank: None,
                member: None,
                finding: complete(rule.kind, finding),
            },
        ));
    }

    pub(super) fn sort_by_time(&mut self) {
        self.violations
            .sort_by_key(|violation| violation.finding.at);
    }

    pub(super) fn violations(&self) -> impl Iterator<Item = (Rule, &Finding)> {
        self.violations
            .iter()
            .map(|violation| (violation.rule, &violation.finding))
    }

    pub(super) fn violations_mut(&mut self) -> impl Iterator<Item = (Rule, &mut Finding)> {
        self.violations
            .iter_mut()
            .map(|violation| (violation.rule, &mut violation.finding))
    }

    /// Whether there is a violation that is more than changed behaviour.
    pub(super) fn has_violation(&self) -> bool {
        self.violations().any(|(rule, _)| rule.observed.is_none())
    }

    /// Adds a reason why the guarantee, or a part of it, could not be judged.
    pub(super) fn inconclusive(&mut self, finding: Finding) {
        self.inconclusive.push(finding);
    }

    pub(super) fn remark(&mut self, finding: Finding) {
        self.remarks.push(finding);
    }

    /// Adds `count` to the number of cases that the check judged. A check that judged none cannot report that its
    /// guarantee holds. `what` names a case, as a singular noun.
    pub(super) fn judged(&mut self, count: usize, what: &str) {
        self.coverage.add_judged(count, what);
    }

    /// Counts cases that the check did not judge. Unless the gap is [tolerated](Gap::TOLERATED), they make it inconclusive.
    pub(super) fn not_judged(&mut self, gap: Gap, count: usize, what: &str, why: &str) {
        self.coverage.add_gap(gap, count, what, why);
    }

    /// Counts a case that was not judged because the harness's request for it failed.
    pub(super) fn request_failed(&mut self, run: &Run<'_>, asked: &Asked, what: &str) {
        let op = run.op(OperationId::Observation(asked.id));
        let is_rejected = op.is_some_and(|op| {
            is_unimplemented(op) || op.server_error().is_some() && op.class != Class::Unknown
        });
        let gap = if is_rejected {
            Gap::NotExposed
        } else if run.boundary().is_some() {
            Gap::OtherSegment
        } else {
            Gap::Missing
        };
        self.not_judged(gap, 1, what, "the request failed");
    }

    /// States why the check does not apply to the run. A violation still counts.
    pub(super) fn not_run(&mut self, why: &'static str) {
        self.not_run = Some(why);
    }

    /// Sets the summary for the case that the guarantee holds, and the check's statistics.
    pub(super) fn finish(&mut self, holds: String, figures: &[(&str, u64)]) {
        self.holds = holds;
        self.figures = figures
            .iter()
            .map(|(name, figure)| ((*name).to_owned(), *figure))
            .collect();
    }

    pub(super) fn report(mut self, guarantee: Guarantee, engine: &str) -> CheckReport {
        let not_run = self.not_run.filter(|_| self.violations.is_empty());
        if not_run.is_some() {
            self = Self::default();
        }
        // Changed behaviour does not make a check apply.
        if self.not_run.is_some() && !self.has_violation() {
            self.coverage = Coverage::default();
            self.inconclusive.clear();
        }
        let mut findings = Vec::new();
        for Violation {
            rule, mut finding, ..
        } in std::mem::take(&mut self.violations)
        {
            finding.facts.observed_rule = rule.observed.map(str::to_owned);
            findings.push(finding);
        }
        sort_by_harm(&mut findings, false);
        // A report is truncated at its end, which must not cost it a violation of a documented rule.
        findings.sort_by_key(|finding| finding.facts.observed_rule.is_some());
        self.inconclusive.extend(self.coverage.open_gaps());
        let rest = if self.inconclusive.is_empty() {
            Verdict::Holds
        } else {
            Verdict::Inconclusive
        };
        let (verdict, summary) = match (not_run, &findings[..], &self.inconclusive[..]) {
            (Some(why), ..) => (Verdict::NotRun, why.to_owned()),
            (_, [], []) => self.coverage.verdict(self.holds),
            (_, [], reasons) => (Verdict::Inconclusive, Finding::summarize(reasons)),
            (_, violations, _) => (Verdict::Violated, Finding::summarize(violations)),
        };
        findings.extend((verdict == Verdict::NotRun).then(|| Finding::new(&summary, vec![])));
        findings.extend(self.inconclusive.into_iter().chain(self.remarks));
        CheckReport {
            guarantee,
            verdict,
            engine: engine.to_owned(),
            summary,
            rest: (verdict == Verdict::Violated).then_some(rest),
            findings,
            findings_omitted: 0,
            coverage: self.coverage,
            figures: self.figures,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::verdict::FINDINGS_MAX;

    #[test]
    fn check_holds_only_with_coverage_and_reports_what_it_skipped() {
        let report = |judged| {
            let mut findings = Findings::default();
            findings.judged(judged, "read");
            findings.not_judged(Gap::Ambiguous, 1, "read", "no response");
            findings.not_judged(Gap::Ambiguous, 2, "read", "no response");
            findings.not_judged(Gap::Missing, 0, "write", "no response");
            findings.finish("reads are correct".to_owned(), &[]);
            findings.report(Guarantee::Serializable, "test")
        };
        let holds = report(4);
        assert_eq!(holds.verdict, Verdict::Holds);
        let summary = "reads are correct; not judged: 3 reads (no response)";
        assert_eq!(holds.summary, summary);
        assert_eq!(holds.coverage.judged[0].count, 4);
        let empty = report(0);
        assert_eq!(empty.verdict, Verdict::NotRun);
        assert!(!empty.summary.contains("correct"), "{}", empty.summary);
        assert_eq!(empty.coverage.not_judged[0].count, 3);
    }

    #[test]
    fn a_gap_that_is_not_tolerated_makes_the_check_inconclusive() {
        let mut findings = Findings::default();
        findings.judged(1_000, "read");
        findings.not_judged(Gap::Missing, 1, "read", "no response");
        let report = findings.report(Guarantee::Serializable, "test");
        assert_eq!(report.verdict, Verdict::Inconclusive);
        assert_eq!(report.summary, "not judged: 1 read (no response)");
    }

    #[test]
    fn a_finding_lists_the_arrivals_of_its_repeats() {
        let mut findings = Findings::default();
        for at in [20, 30, 10] {
            let rule = FindingKind::WrongLogin.into();
            findings.add_ranked(rule, (false, at), || Finding::default().seen(at));
        }
        findings.add_violation(FindingKind::WrongLogin, Finding::default().seen(40));
        let mut report = findings.report(Guarantee::Permitted, "test");
        report.truncate(1);
        assert_eq!(report.findings[0].at, Some(10));
        assert_eq!(report.findings[0].facts.repeats, [30, 20, 40]);
    }

    #[test]
    fn violations_that_can_be_excused_are_counted_for_each_member() {
        let plain = Rule::from(FindingKind::WrongLogin);
        for (rule, expected) in [
            (plain, vec![2]),
            (FindingKind::EndedEarly.into(), vec![1, 0]),
            (plain.assuming(Assumption::IntactAccounts), vec![1, 0]),
        ] {
            let mut findings = Findings::default();
            for (member, at) in ["m1", "m2", "m1"].into_iter().zip(0..) {
                findings.add_ranked_by(Some(member), rule, (false, at), Finding::default);
            }
            let repetitions: Vec<_> = findings
                .violations()
                .map(|(_, finding)| finding.more)
                .collect();
            assert_eq!(repetitions, expected);
        }
    }

    #[test]
    fn excess_remarks_are_counted_and_never_displace_a_violation() {
        let mut findings = Findings::default();
        for _ in 0..FINDINGS_MAX + 7 {
            findings.remark(Finding::new("remark", vec![]));
        }
        findings.add_violation(FindingKind::Late, Finding::new("proof", vec![]));
        let mut report = findings.report(Guarantee::Live, "test");
        report.truncate(FINDINGS_MAX);
        assert_eq!(report.verdict, Verdict::Violated);
        assert_eq!(report.findings[0].title, "proof");
        assert_eq!(report.findings.len(), FINDINGS_MAX);
        assert_eq!(report.findings_omitted, 8);
    }
}
