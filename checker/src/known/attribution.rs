//! Attributes a run's violations to known bugs. A violation may match a bug's signature, be a consequence of one that
//! does, or occur in a scenario that is known to reproduce the bug.

use std::cell::LazyCell;
use std::cmp::Reverse;
use std::collections::BTreeSet;

use super::loss;
use super::releases::{self, Scope};
use super::signature::Signature;
use crate::history::Purpose;
use crate::history::words::and;
use crate::run::Run;
use crate::verdict::{CheckReport, Finding, FindingKind, Guarantee, Kind, Known, Verdict};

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
    /// Whether a violation of this guarantee can be attributed to the bug even if it matches no signature.
    fn can_break(&self, guarantee: Guarantee) -> bool {
        self.breaks.contains(&guarantee)
            && !self
                .shows
                .iter()
                .any(|signature| signature.is_required_for(guarantee))
    }

    /// Describes this bug for the verdict, with the release in which it occurred. `None` if no process in `scope` ran
    /// an affected release.
    fn in_release(&self, run: &Run<'_>, finding: &Finding, scope: Scope) -> Option<Known> {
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

    /// Whether a finding may follow from accounts that the bug made diverge. After healing, probes would show the
    /// divergence, and `permitted` would withdraw the finding.
    fn explains_unprobed(&self, run: &Run<'_>, finding: &Finding) -> bool {
        use FindingKind::{AuthAccepted, AuthListing, AuthRejected};
        matches!(
            finding.finding_kind(),
            Some(AuthAccepted | AuthListing | AuthRejected)
        ) && self.breaks.contains(&Guarantee::AuthConsistent)
            && run.ends_unhealed()
    }

    /// Whether the run has a finding that is typical of the bug. Diverged members violate most guarantees, so without
    /// this test, a bug that causes divergence would explain any violation in its scenario.
    fn has_typical_finding(&self, kinds: &BTreeSet<FindingKind>) -> bool {
        let is_listed = |kind: &FindingKind| {
            matches!(kind, FindingKind::Revision | FindingKind::Content)
                || self.shows.iter().any(|signature| signature.admits(*kind))
        };
        !self.breaks.contains(&Guarantee::Converges)
            || !self.shows.iter().any(Signature::is_circumstantial)
            || kinds.iter().any(is_listed)
    }
}

#[derive(Default)]
pub(crate) struct Attribution {
    pub(crate) known: Vec<Known>,
    /// The number of violations that no known bug explains.
    pub(crate) new: u64,
    /// Bugs that occasionally cause the new violations in this scenario.
    pub(crate) possible: Vec<String>,
    /// The guarantees that the known bugs found in this run can also violate. Their checks are expected to be
    /// inconclusive.
    pub(crate) tainted: BTreeSet<Guarantee>,
}

impl Attribution {
    /// Whether there are violations and known bugs explain all of them.
    pub(crate) fn explains_all(&self) -> bool {
        self.new == 0 && !self.known.is_empty()
    }

    fn assign(&mut self, finding: &mut Finding, bug: Known) {
        finding.issue = Some(bug.issue.clone());
        let answers = 1 + finding.more;
        self.add(Known { answers, ..bug });
    }

    fn add(&mut self, bug: Known) {
        match self.known.iter_mut().find(|known| known.issue == bug.issue) {
            Some(known) => known.answers += bug.answers,
            None => self.known.push(bug),
        }
    }
}

/// A known bug whose signature matched a finding, with the members that it may have damaged and since when.
struct MatchedBug<'b> {
    bug: &'b KnownBug,
    known: Known,
    since: u64,
    members: BTreeSet<String>,
}

impl MatchedBug<'_> {
    /// Whether the finding can be a consequence of the matched bug. It must occur after the bug took effect, and on
    /// members that the bug damaged, or on any member if at least half of the voters were damaged. A crash is never
    /// counted as a consequence; it must match a signature itself.
    fn explains(&self, guarantee: Guarantee, finding: &Finding, voters: usize) -> bool {
        guarantee != Guarantee::ProcessStaysUp
            && self.bug.can_break(guarantee)
            && finding.at.is_none_or(|at| at >= self.since)
            && (2 * self.members.len() >= voters
                || finding.odd.iter().all(|odd| self.members.contains(odd)))
    }
}

/// Attributes each violation to a known bug if possible, sets [`Finding::issue`], and sorts new violations first.
pub(crate) fn attribute(
    run: &Run<'_>,
    checks: &mut [CheckReport],
    bugs: &[KnownBug],
) -> Attribution {
    let bugs = &within_loss_limits(run, checks, bugs);
    let mut attribution = Attribution::default();
    let mut matched = matched_earlier(run, bugs);
    let mut kinds = BTreeSet::new();
    for (guarantee, finding) in violations(checks) {
        kinds.extend(finding.kinds().filter_map(Kind::finding_kind));
        let producers = releases::processes(run, finding, Scope::Producers).unwrap_or_default();
        let releases: BTreeSet<_> = producers
            .iter()
            .map(|process| process.release.clone())
            .collect();
        finding.facts.releases = releases.into_iter().collect();
        let Some(found) = best_match(run, guarantee, finding, bugs) else {
            continue;
        };
        attribution.assign(finding, found.known.clone());
        match matched.iter_mut().find(|earlier| earlier.bug == found.bug) {
            Some(earlier) => {
                earlier.since = earlier.since.min(found.since);
                earlier.members.extend(found.members);
            }
            None => matched.push(found),
        }
    }
    let voters = run.roster().voters.len();
    let mut unmatched = Vec::new();
    for (guarantee, finding) in violations(checks).filter(|(_, finding)| finding.issue.is_none()) {
        match matched
            .iter()
            .find(|cause| cause.explains(guarantee, finding, voters))
        {
            Some(cause) => attribution.assign(finding, cause.known.clone()),
            None => unmatched.push(Unmatched {
                run,
                guarantee,
                finding,
            }),
        }
    }
    let candidates = bugs.iter().filter(|bug| {
        bug.here != Frequency::Unknown
            && (bug.has_typical_finding(&kinds) || bug.may_be_unobserved(run))
    });
    attribute_by_scenario(&mut attribution, &unmatched, candidates);
    for check in checks
        .iter_mut()
        .filter(|check| check.verdict == Verdict::Violated)
    {
        check
            .findings
            .sort_by_key(|finding| (finding.kind.is_none(), finding.issue.is_some()));
    }
    attribution.tainted = Guarantee::ALL
        .into_iter()
        .filter(|guarantee| matched.iter().any(|cause| cause.bug.can_break(*guarantee)))
        .collect();
    attribution
}

/// The bugs that occurred in earlier segments of a long run.
fn matched_earlier<'b>(run: &Run<'_>, bugs: &'b [KnownBug]) -> Vec<MatchedBug<'b>> {
    let matched = |bug: &'b KnownBug| {
        let totals = run.totals()?;
        let known = totals.known.iter().find(|known| known.issue == bug.name)?;
        let findings = totals.checks.iter().flat_map(|check| &check.findings);
        let own = findings.filter(|finding| finding.issue.as_ref() == Some(&bug.name));
        Some(MatchedBug {
            bug,
            known: known.clone(),
            since: 0,
            members: own.flat_map(|finding| finding.members.clone()).collect(),
        })
    };
    bugs.iter().filter_map(matched).collect()
}

/// Filters the known bugs, keeping those that can lose as many consecutive writes as this run lost.
fn within_loss_limits(run: &Run<'_>, checks: &[CheckReport], bugs: &[KnownBug]) -> Vec<KnownBug> {
    let violated = || {
        checks
            .iter()
            .filter(|check| check.verdict == Verdict::Violated)
    };
    if violated().next().is_none() {
        return Vec::new();
    }
    let depth = LazyCell::new(|| loss::depth(run, violated().flat_map(|check| &check.findings)));
    let is_within = |bug: &&KnownBug| bug.loses_max.is_none_or(|limit| *depth <= limit);
    bugs.iter().filter(is_within).cloned().collect()
}

fn violations(checks: &mut [CheckReport]) -> impl Iterator<Item = (Guarantee, &mut Finding)> {
    checks
        .iter_mut()
        .filter(|check| check.verdict == Verdict::Violated)
        .flat_map(|check| {
            let guarantee = check.guarantee;
            check
                .findings
                .iter_mut()
                .filter(|finding| finding.kind.is_some())
                .map(move |finding| (guarantee, finding))
        })
}

/// The bug with the most specific signature that matches the finding.
fn best_match<'b>(
    run: &Run<'_>,
    guarantee: Guarantee,
    finding: &Finding,
    bugs: &'b [KnownBug],
) -> Option<MatchedBug<'b>> {
    // A scenario written for a bug reproduces that bug, and not another with the same circumstantial signature.
    let scenario_decides = bugs.iter().any(|bug| {
        bug.here == Frequency::Always
            && bug.can_break(guarantee)
            && bug
                .in_release(run, finding, Scope::ProducersSince(0))
                .is_some()
    });
    let (_, best) = bugs
        .iter()
        .flat_map(|bug| bug.shows.iter().map(move |signature| (bug, signature)))
        .filter(|(bug, signature)| {
            (!signature.what.is_empty() || bug.breaks.contains(&guarantee))
                && !(scenario_decides && signature.is_circumstantial())
        })
        .filter_map(|(bug, signature)| {
            let found = signature.match_finding(run, guarantee, finding)?;
            let known = Known {
                likely: signature.is_circumstantial(),
                by: found.evidence,
                ..bug.in_release(run, finding, found.scope)?
            };
            let matched = MatchedBug {
                bug,
                known,
                since: found.since,
                members: finding.members.iter().cloned().collect(),
            };
            Some((signature, matched))
        })
        // First a signature that needs only the wrong field; last one that matches anything after its preconditions.
        .min_by_key(|(signature, _)| {
            (
                signature.is_circumstantial() && signature.what.is_empty(),
                signature.is_circumstantial() || signature.field.is_empty(),
                Reverse(signature.after.len()),
            )
        })?;
    Some(best)
}

/// A violation that no signature explains.
struct Unmatched<'f> {
    run: &'f Run<'f>,
    guarantee: Guarantee,
    finding: &'f Finding,
}

impl Unmatched<'_> {
    /// Describes `bug` for the verdict, as the cause of this violation. `None` if the bug cannot have caused it.
    fn as_bug(&self, bug: &KnownBug) -> Option<Known> {
        bug.in_release(self.run, self.finding, Scope::ProducersSince(0))
            .filter(|_| {
                bug.can_break(self.guarantee) || bug.explains_unprobed(self.run, self.finding)
            })
    }

    fn is_explained_by(&self, bugs: &[&KnownBug]) -> bool {
        bugs.iter().any(|bug| self.as_bug(bug).is_some())
    }

    /// Whether this violation is evidence for the bug: the bug can have caused it, and its kind is among the bug's
    /// `marks`.
    fn indicates(&self, bug: &KnownBug) -> bool {
        let has_mark = |kind: &Kind| bug.marks.contains(&kind.what);
        (bug.marks.is_empty()
            || self.finding.kinds().any(has_mark)
            || bug.may_be_unobserved(self.run))
            && self.is_explained_by(&[bug])
    }
}

/// Attributes violations that matched no signature to the bugs that the scenario is known to reproduce, but only if
/// those bugs explain every such violation.
fn attribute_by_scenario<'b>(
    attribution: &mut Attribution,
    unmatched: &[Unmatched<'_>],
    candidates: impl Iterator<Item = &'b KnownBug>,
) {
    let explain_all = |bugs: &[&KnownBug]| {
        unmatched
            .iter()
            .all(|violation| violation.is_explained_by(bugs))
    };
    let indicated: Vec<_> = candidates
        .filter(|bug| unmatched.iter().any(|violation| violation.indicates(bug)))
        .collect();
    let (always, sometimes): (Vec<&KnownBug>, Vec<&KnownBug>) = indicated
        .iter()
        .partition(|bug| bug.here == Frequency::Always);
    if always.is_empty() || !explain_all(&indicated) {
        attribution.new = unmatched.len() as u64;
        if explain_all(&indicated) {
            attribution.possible = sometimes.iter().map(|bug| bug.name.clone()).collect();
        }
        return;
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
            .filter(|violation| violation.indicates(bug))
            .all(|violation| {
                active
                    .iter()
                    .any(|other| other != *bug && violation.indicates(other))
            })
    });
    let needs_ambiguous = !explain_all(&certain);
    let certain = certain.into_iter().map(|bug| (bug, false));
    let ambiguous = ambiguous
        .into_iter()
        .filter(|_| needs_ambiguous)
        .map(|bug| (bug, true));
    for (bug, ambiguous) in certain.chain(ambiguous) {
        let evidence: Vec<_> = unmatched
            .iter()
            .filter(|violation| violation.indicates(bug))
            .collect();
        let Some(known) = evidence.iter().find_map(|violation| violation.as_bug(bug)) else {
            continue;
        };
        let broken: BTreeSet<_> = evidence
            .iter()
            .map(|violation| violation.guarantee.name())
            .collect();
        let runs = match bug.here {
            Frequency::Always => "nearly every run",
            Frequency::Sometimes | Frequency::Unknown => "some runs",
        };
        attribution.add(Known {
            likely: true,
            ambiguous,
            answers: evidence.len() as u64,
            by: format!("the scenario, in {runs} of which it breaks {}", and(broken)),
            ..known
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::judge::summary::{exit, first_broken, sentence};
    use crate::known::MemberRelease;
    use crate::run::{About, Recorded, Records};
    use crate::verdict::{Exit, Judgement};
    use Guarantee::{Converges, Durable, Linearizable, Watch};
    use Verdict::{Holds, Inconclusive};
    use serde_json::json;

    fn proof(what: &str, options: &[&str], more: u64) -> Finding {
        let mut finding = Finding::new(what, Vec::new());
        finding.more = more;
        finding.kind = Some(Kind {
            what: what.into(),
            request: "range".into(),
            options: options.iter().map(ToString::to_string).collect(),
            field: "lease".into(),
        });
        finding
    }

    fn known() -> Finding {
        proof("content", &["limit", "keys_only"], 11)
    }

    fn other() -> Finding {
        proof("content", &["limit"], 0)
    }

    fn check(guarantee: Guarantee, rest: Verdict, findings: Vec<Finding>) -> CheckReport {
        CheckReport {
            guarantee,
            verdict: Verdict::Violated,
            engine: String::new(),
            summary: String::new(),
            rest: Some(rest),
            findings,
            findings_omitted: 0,
            coverage: Default::default(),
            figures: Vec::new(),
        }
    }

    fn bug(name: &str, here: Frequency, breaks: &[Guarantee]) -> KnownBug {
        KnownBug {
            name: name.into(),
            title: "no lease".into(),
            state: "open".into(),
            breaks: breaks.to_vec(),
            shows: Vec::new(),
            here,
            marks: Vec::new(),
            loses_max: None,
        }
    }

    fn by_kind() -> KnownBug {
        KnownBug {
            shows: vec![Signature {
                what: vec!["content".into()],
                request: "range".into(),
                options: vec!["keys_only".into()],
                field: "lease".into(),
                ..Signature::default()
            }],
            ..bug("etcd #1", Frequency::Always, &[Linearizable, Durable])
        }
    }

    /// Returns the summary, the exit code if known bugs explain everything, and the checks.
    fn describe(
        mut checks: Vec<CheckReport>,
        bugs: &[KnownBug],
    ) -> (String, Option<Exit>, Vec<CheckReport>) {
        let recorded = Recorded::default();
        let attribution = attribute(&Run::of(&recorded, About::default()), &mut checks, bugs);
        let exit = attribution
            .explains_all()
            .then(|| exit(&checks, &attribution.tainted, true, false));
        let judgement = Judgement {
            major: 1,
            minor: 0,
            build: String::new(),
            options: Vec::new(),
            planted: Vec::new(),
            complete: true,
            verdict: Verdict::Violated,
            exit: 1,
            summary: String::new(),
            known: attribution.known,
            new: attribution.new,
            possible: attribution.possible,
            guarantee: first_broken(&checks),
            checks,
            operations: Vec::new(),
        };
        (
            sentence(&judgement, &attribution.tainted),
            exit,
            judgement.checks,
        )
    }

    #[test]
    fn a_known_bug_is_named_and_hides_nothing() {
        let bugs = [by_kind()];
        let (text, exit, _) = describe(vec![check(Linearizable, Holds, vec![known()])], &bugs);
        assert_eq!(
            text,
            "violated by 1 known bug: no lease (etcd #1, open). All else holds."
        );
        assert_eq!(exit, Some(Exit::Known));
        let (text, exit, _) = describe(
            vec![check(Linearizable, Inconclusive, vec![known()])],
            &bugs,
        );
        assert!(
            text.ends_with("(etcd #1, open). Inconclusive: linearizable."),
            "{text}"
        );
        assert_eq!(exit, Some(Exit::Inconclusive));

        // A new violation is listed first and named.
        let new = check(Durable, Holds, vec![known(), other()]);
        let both = vec![check(Linearizable, Holds, vec![known()]), new];
        let (text, exit, checks) = describe(both, &bugs);
        assert!(text.ends_with("; new violations of: durable."), "{text}");
        assert_eq!(exit, None);
        assert_eq!(checks[1].findings[0], other());
        assert_eq!(first_broken(&checks), Some(Durable));
    }

    fn kill_of_m1(at: u64) -> Recorded {
        let step = json!([{"type": "fault", "step": 0, "at": at, "action": "kill", "targets": ["m1"], "phase": "begin"}]);
        Recorded {
            faults: Records::whole(serde_json::from_value(step).unwrap()),
            ..Recorded::default()
        }
    }

    /// The test bug to which a finding that follows a kill is attributed. Bug #1 matches by the finding's kind; bug #2
    /// matches by the kill and one of the kinds in `what`.
    fn issue_after_a_kill(what: &[&str], finding: Finding) -> Option<String> {
        let trace = KnownBug {
            shows: vec![Signature {
                what: what.iter().map(ToString::to_string).collect(),
                after: vec!["kill".into()],
                ..Signature::default()
            }],
            ..bug("etcd #2", Frequency::Unknown, &[Linearizable])
        };
        let exact = KnownBug {
            here: Frequency::Unknown,
            ..by_kind()
        };
        let mut checks = vec![check(Linearizable, Holds, vec![finding])];
        attribute(
            &Run::of(&kill_of_m1(5), About::default()),
            &mut checks,
            &[trace, exact],
        );
        checks[0].findings[0].issue.clone()
    }

    #[test]
    fn a_signature_with_a_field_beats_one_with_a_precondition() {
        let issue = issue_after_a_kill(&["content"], known());
        assert_eq!(issue.as_deref(), Some("etcd #1"));
    }

    #[test]
    fn a_signature_for_any_kind_ranks_last() {
        for (finding, issue) in [(known(), "etcd #1"), (other(), "etcd #2")] {
            assert_eq!(issue_after_a_kill(&[], finding).as_deref(), Some(issue));
        }
    }

    #[test]
    fn known_bug_of_the_scenario_explains_only_the_guarantees_that_it_violates() {
        let diverged = || {
            vec![
                check(Linearizable, Inconclusive, vec![other()]),
                check(Converges, Holds, vec![other()]),
            ]
        };
        let always = bug("etcd #2", Frequency::Always, &[Linearizable, Converges]);
        let (text, exit, checks) = describe(diverged(), std::slice::from_ref(&always));
        assert_eq!(
            text,
            "violated, as etcd #2 does: no lease (open). All else holds."
        );
        assert_eq!(exit, Some(Exit::Known));
        assert_eq!(checks[0].findings[0].issue, None, "it is not claimed");

        // If one more guarantee is violated, all violations are new.
        let more = || [diverged(), vec![check(Watch, Holds, vec![other()])]].concat();
        let (text, exit, _) = describe(more(), std::slice::from_ref(&always));
        assert!(text.starts_with("violated (linearizable: "), "{text}");
        assert_eq!(exit, None);
        let rare = bug("etcd #3", Frequency::Sometimes, &[Watch]);
        let (text, exit, _) = describe(more(), &[always, rare]);
        assert!(
            text.starts_with("violated, as etcd #2 and etcd #3 do: "),
            "{text}"
        );
        assert_eq!(exit, Some(Exit::Known));
    }

    #[test]
    fn bugs_of_one_scenario_are_told_apart_by_signature_or_listed_as_alternatives() {
        let bug = |name, marks: &[&str]| KnownBug {
            marks: marks.iter().map(ToString::to_string).collect(),
            ..bug(name, Frequency::Always, &[Watch])
        };
        let watch = || vec![check(Watch, Holds, vec![proof("filtered", &[], 0)])];
        let marked = [bug("etcd #4", &["filtered"]), bug("etcd #5", &["ordered"])];
        let (text, ..) = describe(watch(), &marked);
        assert!(text.starts_with("violated, as etcd #4 does: "), "{text}");
        let alike = [bug("etcd #4", &[]), bug("etcd #5", &[])];
        let (text, ..) = describe(watch(), &alike);
        assert!(
            text.starts_with("violated, as etcd #4 or etcd #5 does: "),
            "{text}"
        );
        let (text, ..) = describe(watch(), &marked[1..]);
        assert!(text.starts_with("violated (watch: "), "{text}");
    }

    #[test]
    fn rarely_reproducing_bug_is_a_hint_and_does_not_make_a_violation_known() {
        let rare = bug("etcd #3", Frequency::Sometimes, &[Durable]);
        let lost = vec![check(Durable, Holds, vec![other()])];
        let (text, exit, _) = describe(lost, &[rare]);
        assert!(text.ends_with("); etcd #3 can cause this"), "{text}");
        assert_eq!(exit, None);
    }

    #[test]
    fn consequences_of_a_known_crash_are_known_but_another_crash_is_new() {
        use Guarantee::{Live, ProcessStaysUp};
        let members = ["m1", "m2", "m3"]
            .map(|name| json!({"name": name, "id": "1", "learner": false, "version": ""}));
        let list = json!([{"type": "membership", "at": 0, "members": members}]);
        let recorded = Recorded {
            observations: Records::whole(serde_json::from_value(list).unwrap()),
            ..Recorded::default()
        };
        let found = |what: &str, member: &str, says: &str, at| {
            let mut found = proof(what, &[], 0);
            found.members = vec![member.into()];
            found.odd.clone_from(&found.members);
            (found.says, found.at) = (says.into(), Some(at));
            found
        };
        let crashes = KnownBug {
            shows: vec![Signature {
                what: vec!["exit".into()],
                says: "out of range".into(),
                ..Signature::default()
            }],
            ..bug(
                "etcd #6",
                Frequency::Unknown,
                &[ProcessStaysUp, Live, Durable],
            )
        };
        let ended = found("exit", "m1", "9 is out of range", 50);
        let later = found("exit", "m1", "nil pointer", 70);
        let mut checks = vec![
            check(ProcessStaysUp, Holds, vec![ended, later]),
            check(Live, Holds, vec![found("unserved", "m1", "", 90)]),
            check(
                Durable,
                Holds,
                vec![found("lost", "m2", "", 90), found("lost", "m1", "", 20)],
            ),
        ];
        let run = Run::of(&recorded, About::default());
        let attribution = attribute(&run, &mut checks, &[crashes]);
        assert_eq!(attribution.new, 3, "{checks:#?}");
        assert_eq!(
            checks[0].findings[0].says, "nil pointer",
            "what is new comes first"
        );
        assert_eq!(checks[1].findings[0].issue.as_deref(), Some("etcd #6"));
        assert_eq!(attribution.known[0].by, "a crash with \"out of range\"");
        assert_eq!(attribution.known[0].answers, 2);
    }

    /// Describes a run whose processes are given as (member, start time, release). Only release "old" has the bugs.
    fn upgrade(processes: &[(&str, u64, &str)]) -> About {
        let process = |(member, since, release): &(&str, u64, &str)| MemberRelease {
            member: (*member).into(),
            since: *since,
            release: (*release).into(),
            bugs: ["etcd #1", "etcd #2"]
                .into_iter()
                .filter(|_| *release == "old")
                .map(|name| (name.into(), "fixed in new".into()))
                .collect(),
        };
        About {
            releases: processes.iter().map(process).collect(),
            ..About::default()
        }
    }

    fn on_member(member: &str, at: u64, finding: Finding) -> Vec<CheckReport> {
        vec![check(
            Linearizable,
            Holds,
            vec![finding.accusing(&[member]).seen(at)],
        )]
    }

    #[test]
    fn a_wrong_response_is_matched_against_the_release_of_its_member_at_that_time() {
        let recorded = Recorded::default();
        let about = upgrade(&[
            ("m1", 0, "old"),
            ("m2", 0, "new"),
            ("m1", 100, "new"),
            ("m2", 200, "old"),
        ]);
        let run = Run::of(&recorded, about);
        for (member, at, release) in [
            ("m1", 50, "old"),
            ("m1", 150, "new"),
            ("m2", 50, "new"),
            ("m2", 250, "old"),
        ] {
            let mut checks = on_member(member, at, known());
            let attribution = attribute(&run, &mut checks, &[by_kind()]);
            assert_eq!(checks[0].findings[0].facts.releases, [release]);
            assert_eq!(
                attribution.explains_all(),
                release == "old",
                "{member} at {at}"
            );
            for known in attribution.known {
                assert_eq!((&*known.release, &*known.state), ("old", "fixed in new"));
            }
        }
    }

    #[test]
    fn a_wrong_read_is_not_matched_against_the_release_that_served_the_write() {
        let invoke = |id: u64, member, request| json!({"type": "invoke", "id": id, "at": 10 + id, "client": id, "member": member, "request": request});
        for (writer, reader, is_known) in [("m1", "m2", false), ("m2", "m1", true)] {
            let history = json!([
                invoke(0, writer, json!({"op": "put", "key": "a", "value": "v"})),
                invoke(
                    1,
                    reader,
                    json!({"op": "range", "key": "a", "keys_only": true})
                ),
            ]);
            let recorded = Recorded {
                history: Records::whole(serde_json::from_value(history).unwrap()),
                ..Recorded::default()
            };
            let run = Run::of(&recorded, upgrade(&[("m1", 0, "old"), ("m2", 0, "new")]));
            let mut finding = known().about(&["m1", "m2"]).seen(20);
            finding.operations = vec![0, 1];
            let mut checks = vec![check(Linearizable, Holds, vec![finding])];
            assert_eq!(
                attribute(&run, &mut checks, &[by_kind()]).explains_all(),
                is_known
            );
        }
    }

    fn diverges_after_kill(here: Frequency) -> KnownBug {
        KnownBug {
            shows: vec![Signature {
                what: vec!["inversion".into()],
                after: vec!["kill".into()],
                ..Signature::default()
            }],
            ..bug("etcd #2", here, &[Linearizable, Converges])
        }
    }

    #[test]
    fn damage_survives_an_upgrade_but_a_later_trigger_is_new() {
        for (killed_at, is_known) in [(90, true), (110, false)] {
            let recorded = kill_of_m1(killed_at);
            let run = Run::of(
                &recorded,
                upgrade(&[("m1", 0, "old"), ("m2", 0, "old"), ("m1", 100, "new")]),
            );
            let mut checks = on_member("m1", 150, proof("inversion", &[], 0));
            let attribution = attribute(
                &run,
                &mut checks,
                &[diverges_after_kill(Frequency::Unknown)],
            );
            assert_eq!(
                attribution.explains_all(),
                is_known,
                "killed at {killed_at}"
            );
        }
    }

    #[test]
    fn attribution_by_scenario_needs_a_typical_finding_on_an_affected_release() {
        let recorded = Recorded::default();
        let run = Run::of(&recorded, upgrade(&[("m1", 0, "old"), ("m2", 0, "new")]));
        for (member, what, is_known) in [
            ("m1", "inversion", true),
            ("m1", "order", false),
            ("m2", "inversion", false),
        ] {
            let mut checks = on_member(member, 50, proof(what, &[], 0));
            let attribution =
                attribute(&run, &mut checks, &[diverges_after_kill(Frequency::Always)]);
            assert_eq!(attribution.explains_all(), is_known, "{what} on {member}");
        }
    }
}
