//! Matches findings with known bugs.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use super::marks::{Borne, Mark};
use crate::history::words::and;
use crate::run::Run;
use crate::verdict::{CheckReport, Finding, Guarantee, Known, Verdict};

/// A known bug that can show in the run.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Bug {
    /// How people call it, as `etcd #22209`.
    pub name: String,
    /// What is wrong, in a line.
    pub title: String,
    /// Since when, and whether it is fixed, as `since 3.7.0, open`.
    pub state: String,
    /// The guarantees that it can break.
    pub breaks: Vec<Guarantee>,
    /// By what it is recognised in every scenario; any of these.
    pub shows: Vec<Mark>,
    /// How often it breaks its guarantees in this scenario.
    pub here: Often,
    /// The findings that distinguish it from other bugs of the scenario, by [`Kind::what`](crate::verdict::Kind);
    /// any, where there are none.
    pub marks: Vec<String>,
}

/// How often a bug shows in the runs of a scenario.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Often {
    Always,
    /// In some, too few to put a violation down to it.
    Sometimes,
    /// It is not known to.
    Unknown,
}

impl Bug {
    /// Whether it can break the guarantee without bearing a mark.
    fn breaks(&self, guarantee: Guarantee) -> bool {
        self.breaks.contains(&guarantee) && !self.shows.iter().any(|mark| mark.is_due(guarantee))
    }

    fn marks(&self, proof: &Proof) -> bool {
        let is_mark = self.marks.is_empty() || self.marks.contains(&proof.what);
        is_mark && self.breaks(proof.guarantee)
    }

    fn known(&self, answers: u64, by: String) -> Known {
        Known {
            issue: self.name.clone(),
            title: self.title.clone(),
            state: self.state.clone(),
            answers,
            by,
            ..Known::default()
        }
    }
}

/// What known bugs explain of a run.
#[derive(Default)]
pub(super) struct Named {
    pub(super) known: Vec<Known>,
    /// Proofs that none explains.
    pub(super) new: u64,
    /// Those that break sometimes what is new here.
    pub(super) possible: Vec<String>,
    /// The guarantees that those recognised by a mark can break besides. What is undecided of them says
    /// nothing new.
    pub(super) spoilt: BTreeSet<Guarantee>,
}

impl Named {
    /// Whether something is broken and known bugs explain all of it.
    pub(super) fn is_all(&self) -> bool {
        self.new == 0 && !self.known.is_empty()
    }
}

/// A proof that bears no mark.
struct Proof {
    guarantee: Guarantee,
    what: String,
}

/// A known bug that was recognised by its mark, and may have left more behind.
struct Seen<'b> {
    bug: &'b Bug,
    since: u64,
    members: BTreeSet<String>,
}

impl Seen<'_> {
    /// Whether the finding can be what the bug has left behind: it shows later, on the same members, or
    /// on any where half of them were hit. No process ends by what is left behind: its words would say so.
    fn explains(&self, guarantee: Guarantee, finding: &Finding, voters: usize) -> bool {
        guarantee != Guarantee::ProcessStaysUp
            && self.bug.breaks(guarantee)
            && finding.at.is_none_or(|at| at >= self.since)
            && (2 * self.members.len() >= voters
                || finding.odd.iter().all(|odd| self.members.contains(odd)))
    }
}

/// Names the bug of each proof that bears its mark or follows from it, and lists the other proofs first.
/// What is then left is put down to the bugs that break just these guarantees in every run of the scenario.
pub(super) fn name(run: &Run<'_>, checks: &mut [CheckReport], bugs: &[Bug]) -> Named {
    let mut named = Named::default();
    let mut seen: Vec<Seen<'_>> = Vec::new();
    for (guarantee, finding) in proofs(checks) {
        // A scenario that was made for a bug shows that one, and not another that leaves the same traces.
        let made_for = |other: &Bug| other.here == Often::Always && other.breaks(guarantee);
        let is_made = bugs.iter().any(made_for);
        let marks = bugs.iter().flat_map(|bug| {
            let due = move |mark: &&Mark| {
                (!mark.what.is_empty() || bug.breaks.contains(&guarantee))
                    && (!is_made || !mark.is_trace())
            };
            bug.shows.iter().filter(due).map(move |mark| (bug, mark))
        });
        let borne =
            marks.filter_map(|(bug, mark)| Some((bug, mark, mark.on(run, guarantee, finding)?)));
        // Of several the one that says most. One that needs only the wrong field comes first, and one that fits
        // whatever follows some deed comes last.
        let Some((bug, mark, Borne { since, by, .. })) = borne.min_by_key(|(_, mark, borne)| {
            (
                mark.is_trace() && mark.what.is_empty(),
                mark.is_trace() || mark.field.is_empty(),
                Reverse(borne.deeds),
            )
        }) else {
            continue;
        };
        let likely = mark.is_trace();
        named.claim(
            finding,
            Known {
                likely,
                ..bug.known(0, by)
            },
        );
        let members = finding.members.iter().cloned();
        match seen.iter_mut().find(|seen| seen.bug == bug) {
            Some(seen) => {
                seen.since = seen.since.min(since);
                seen.members.extend(members);
            }
            None => seen.push(Seen {
                bug,
                since,
                members: members.collect(),
            }),
        }
    }
    let voters = run.roster().voters.len();
    let mut left = Vec::new();
    for (guarantee, finding) in proofs(checks).filter(|(_, finding)| finding.issue.is_none()) {
        match seen
            .iter()
            .find(|seen| seen.explains(guarantee, finding, voters))
        {
            Some(seen) => named.claim(finding, seen.bug.known(0, String::new())),
            None => left.push(Proof {
                guarantee,
                what: finding
                    .kind
                    .as_ref()
                    .map_or_else(String::new, |kind| kind.what.clone()),
            }),
        }
    }
    for check in checks
        .iter_mut()
        .filter(|check| check.verdict == Verdict::Violated)
    {
        check
            .findings
            .sort_by_key(|finding| (finding.kind.is_none(), finding.issue.is_some()));
    }
    let spoilt = |guarantee: &Guarantee| seen.iter().any(|seen| seen.bug.breaks(*guarantee));
    named.spoilt = Guarantee::ALL.into_iter().filter(spoilt).collect();
    explain(&mut named, &left, bugs);
    named
}

/// Every proof that a guarantee is broken.
fn proofs(checks: &mut [CheckReport]) -> impl Iterator<Item = (Guarantee, &mut Finding)> {
    let broken = checks
        .iter_mut()
        .filter(|check| check.verdict == Verdict::Violated);
    broken.flat_map(|check| {
        let guarantee = check.guarantee;
        let proofs = check
            .findings
            .iter_mut()
            .filter(|finding| finding.kind.is_some());
        proofs.map(move |finding| (guarantee, finding))
    })
}

impl Named {
    /// Puts a finding down to a known bug.
    fn claim(&mut self, finding: &mut Finding, bug: Known) {
        finding.issue = Some(bug.issue.clone());
        let answers = 1 + finding.more;
        self.add(Known { answers, ..bug });
    }

    /// Names a bug, once.
    fn add(&mut self, bug: Known) {
        match self.known.iter_mut().find(|one| one.issue == bug.issue) {
            Some(known) => known.answers += bug.answers,
            None => self.known.push(bug),
        }
    }
}

/// Puts what is left down to bugs of the scenario, if these explain all of it.
fn explain(named: &mut Named, left: &[Proof], bugs: &[Bug]) {
    let shown =
        |bug: &&Bug| bug.here != Often::Unknown && left.iter().any(|proof| bug.marks(proof));
    let (always, sometimes): (Vec<&Bug>, Vec<&Bug>) = bugs
        .iter()
        .filter(shown)
        .partition(|bug| bug.here == Often::Always);
    let by = |some: &[&Bug], proof: &Proof| some.iter().any(|bug| bug.breaks(proof.guarantee));
    let all = left
        .iter()
        .all(|proof| by(&always, proof) || by(&sometimes, proof));
    if always.is_empty() || !all {
        named.new = left.len() as u64;
        if all {
            named.possible = sometimes.iter().map(|bug| bug.name.clone()).collect();
        }
        return;
    }
    let needed = |bug: &&Bug| {
        let mut rest = left.iter().filter(|proof| !by(&always, proof));
        rest.any(|proof| bug.breaks(proof.guarantee))
    };
    let mut at_work = always.clone();
    at_work.extend(sometimes.into_iter().filter(needed));
    let shared = |bug: &&&Bug| {
        let others = |proof: &Proof| at_work.iter().any(|one| one != *bug && one.marks(proof));
        left.iter().filter(|proof| bug.marks(proof)).all(others)
    };
    let (ambiguous, certain): (Vec<&Bug>, Vec<&Bug>) = at_work.iter().partition(shared);
    let enough = left.iter().all(|proof| by(&certain, proof));
    let known = |bug: &Bug, ambiguous| {
        let proofs = left.iter().filter(|proof| bug.marks(proof));
        let broken: BTreeSet<_> = proofs.clone().map(|proof| proof.guarantee.name()).collect();
        let often = match bug.here {
            Often::Always => "nearly every run",
            Often::Sometimes | Often::Unknown => "some runs",
        };
        let broken: Vec<_> = broken.into_iter().collect();
        let by = format!(
            "the scenario, in {often} of which it breaks {}",
            and(&broken)
        );
        Known {
            likely: true,
            ambiguous,
            ..bug.known(proofs.count() as u64, by)
        }
    };
    let certain = certain.into_iter().map(|bug| known(bug, false));
    certain.for_each(|bug| named.add(bug));
    if !enough {
        let ambiguous = ambiguous.into_iter().map(|bug| known(bug, true));
        ambiguous.for_each(|bug| named.add(bug));
    }
}

#[cfg(test)]
mod tests {
    use super::super::summary::{exit, first_broken, sentence};
    use super::*;
    use crate::run::{About, Recorded};
    use crate::verdict::{Exit, Judgement, Kind};
    use Guarantee::{Converges, Durable, Linearizable, Watch};
    use Verdict::{Holds, Inconclusive};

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

    fn bug(name: &str, here: Often, breaks: &[Guarantee]) -> Bug {
        Bug {
            name: name.into(),
            title: "no lease".into(),
            state: "open".into(),
            breaks: breaks.to_vec(),
            shows: Vec::new(),
            here,
            marks: Vec::new(),
        }
    }

    fn by_kind() -> Bug {
        Bug {
            shows: vec![Mark {
                what: vec!["content".into()],
                request: "range".into(),
                options: vec!["keys_only".into()],
                field: "lease".into(),
                ..Mark::default()
            }],
            ..bug("etcd #1", Often::Always, &[Linearizable, Durable])
        }
    }

    /// The sentence, the exit code where all is explained, and the checks.
    fn describe(
        mut checks: Vec<CheckReport>,
        bugs: &[Bug],
    ) -> (String, Option<Exit>, Vec<CheckReport>) {
        let recorded = Recorded::default();
        let named = name(&Run::of(&recorded, About::default()), &mut checks, bugs);
        let exit = named
            .is_all()
            .then(|| exit(&checks, &named.spoilt, true, false));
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
            known: named.known,
            new: named.new,
            possible: named.possible,
            guarantee: first_broken(&checks),
            checks,
            operations: Vec::new(),
        };
        (sentence(&judgement, &named.spoilt), exit, judgement.checks)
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
            text.ends_with("(etcd #1, open). Undecided: linearizable."),
            "{text}"
        );
        assert_eq!(exit, Some(Exit::Inconclusive));

        // What is new comes first, and is named.
        let new = check(Durable, Holds, vec![known(), other()]);
        let both = vec![check(Linearizable, Holds, vec![known()]), new];
        let (text, exit, checks) = describe(both, &bugs);
        assert!(text.ends_with("; and by what is new: durable."), "{text}");
        assert_eq!(exit, None);
        assert_eq!(checks[1].findings[0], other());
        assert_eq!(first_broken(&checks), Some(Durable));
    }

    /// The bug that a finding after a kill is put down to: #1 by its kind, or #2 by the kill and one of these kinds.
    fn issue_after_a_kill(what: &[&str], mut finding: Finding) -> Option<String> {
        let trace = Bug {
            shows: vec![Mark {
                what: what.iter().map(ToString::to_string).collect(),
                after: vec!["killed".into()],
                ..Mark::default()
            }],
            ..bug("etcd #2", Often::Unknown, &[Linearizable])
        };
        let exact = Bug {
            here: Often::Unknown,
            ..by_kind()
        };
        finding.facts.after.push("killed".into());
        let checks = vec![check(Linearizable, Holds, vec![finding])];
        let (.., checks) = describe(checks, &[trace, exact]);
        checks[0].findings[0].issue.clone()
    }

    #[test]
    fn a_mark_that_names_the_field_goes_before_one_that_names_what_was_done() {
        let issue = issue_after_a_kill(&["content"], known());
        assert_eq!(issue.as_deref(), Some("etcd #1"));
    }

    #[test]
    fn a_mark_that_fits_any_finding_gives_way_to_one_that_names_it() {
        for (finding, issue) in [(known(), "etcd #1"), (other(), "etcd #2")] {
            assert_eq!(issue_after_a_kill(&[], finding).as_deref(), Some(issue));
        }
    }

    #[test]
    fn a_violation_of_just_what_a_bug_of_the_scenario_breaks_is_as_it_does() {
        let diverged = || {
            vec![
                check(Linearizable, Inconclusive, vec![other()]),
                check(Converges, Holds, vec![other()]),
            ]
        };
        let always = bug("etcd #2", Often::Always, &[Linearizable, Converges]);
        let (text, exit, checks) = describe(diverged(), std::slice::from_ref(&always));
        assert_eq!(
            text,
            "violated, as etcd #2 does: no lease (open). All else holds."
        );
        assert_eq!(exit, Some(Exit::Known));
        assert_eq!(checks[0].findings[0].issue, None, "it is not claimed");

        // One guarantee more, and all of it is new.
        let more = || [diverged(), vec![check(Watch, Holds, vec![other()])]].concat();
        let (text, exit, _) = describe(more(), std::slice::from_ref(&always));
        assert!(text.starts_with("violated (linearizable: "), "{text}");
        assert_eq!(exit, None);
        let rare = bug("etcd #3", Often::Sometimes, &[Watch]);
        let (text, exit, _) = describe(more(), &[always, rare]);
        assert!(
            text.starts_with("violated, as etcd #2 and etcd #3 do: "),
            "{text}"
        );
        assert_eq!(exit, Some(Exit::Known));
    }

    #[test]
    fn bugs_of_one_scenario_are_distinguished_by_their_findings_or_not_at_all() {
        let bug = |name, marks: &[&str]| Bug {
            marks: marks.iter().map(ToString::to_string).collect(),
            ..bug(name, Often::Always, &[Watch])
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
    fn a_bug_that_shows_rarely_is_a_hint_and_no_excuse() {
        let rare = bug("etcd #3", Often::Sometimes, &[Durable]);
        let lost = vec![check(Durable, Holds, vec![other()])];
        let (text, exit, _) = describe(lost, &[rare]);
        assert!(text.ends_with("); etcd #3 can do that"), "{text}");
        assert_eq!(exit, None);
    }

    #[test]
    fn what_a_crash_leaves_behind_is_known_with_it_and_another_crash_is_not() {
        use Guarantee::{Live, ProcessStaysUp};
        let members = ["m1", "m2", "m3"].map(
            |name| serde_json::json!({"name": name, "id": "1", "learner": false, "version": ""}),
        );
        let list = serde_json::json!([{"type": "membership", "at": 0, "members": members}]);
        let recorded = Recorded {
            observations: crate::run::Records::whole(serde_json::from_value(list).unwrap()),
            ..Recorded::default()
        };
        let found = |what: &str, member: &str, says: &str, at| {
            let mut found = proof(what, &[], 0);
            found.members = vec![member.into()];
            found.odd.clone_from(&found.members);
            (found.says, found.at) = (says.into(), Some(at));
            found
        };
        let crashes = Bug {
            shows: vec![Mark {
                what: vec!["exit".into()],
                says: "out of range".into(),
                ..Mark::default()
            }],
            ..bug("etcd #6", Often::Unknown, &[ProcessStaysUp, Live, Durable])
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
        let named = name(&run, &mut checks, &[crashes]);
        assert_eq!(named.new, 3, "{checks:#?}");
        assert_eq!(
            checks[0].findings[0].says, "nil pointer",
            "what is new comes first"
        );
        assert_eq!(checks[1].findings[0].issue.as_deref(), Some("etcd #6"));
        assert_eq!(
            named.known[0].by,
            "a process that ended with \"out of range\""
        );
        assert_eq!(named.known[0].answers, 2);
    }
}
