//! Decides which failures of the new build rule out a pass.
//!
//! Every run is recorded before the scheduler sees it. Whatever went wrong on the new build is an *entry*, which is open
//! unless it is accepted, or its [evidence](PlanRuns::evidence) passes the rule that suites use too.
//! [`entries`] is a pure function of the runs, and ignores their order. So the scheduler can waste time or run out of
//! it, but it cannot lose a failure.
//!
//! Retests can still confirm that the new build has a shared or cleared failure more often. That is a regression.
//!
//! A *failure* is a violation, a failed step or an inconclusive check. The last two are *timeouts*, which a busy
//! machine can cause, unless the store rejected the step's request. A known bug of the base build does not hide an
//! unexplained violation of the same kind, such as another lost write. A failure is shared even if the new build has it
//! at an earlier step, or exceeds the same limit by more.
//!
//! In `results.json`, `comparison.runs` lists every run with its `build`, `plan`, `purpose`, `start_ms`, `duration_ms`
//! and `failures`. `comparison.failures` has the `resolution` of each entry: `open`, `shared`, `accepted`, or `cleared`
//! for a warning.

use std::collections::{BTreeMap, BTreeSet};

use checker::known::{Failure, Likeness};
use checker::verdict::Guarantee;
use reports::suite::comparison::record::{
    Build, LedgerEntry, RecordedFailure, Resolution, RunEnd, RunPurpose, RunRecord,
};

use runner::campaign::resolution::{self, Evidence, Rates, Rerun, Suspicion};

use crate::compare::id::needs_same_cause;

#[derive(Debug, Default)]
pub(crate) struct Ledger {
    /// By plan.
    runs: BTreeMap<u64, Vec<RunRecord>>,
    /// The [`entries`] of each plan.
    entries: BTreeMap<u64, Vec<LedgerEntry>>,
    /// The failures of the base build on all plans.
    of_base: BTreeSet<RecordedFailure>,
}

impl Ledger {
    pub(crate) fn record(&mut self, run: RunRecord) {
        let plan = run.plan;
        let runs = self.runs.entry(plan).or_default();
        runs.push(run);
        let known = self.of_base.len();
        self.of_base
            .extend(PlanRuns(runs).failures(Build::Base).cloned());
        let affected = if self.of_base.len() > known {
            0..=u64::MAX
        } else {
            plan..=plan
        };
        for (plan, runs) in self.runs.range(affected) {
            self.entries.insert(*plan, entries(runs, &self.of_base));
        }
    }

    pub(crate) fn entries_of(&self, plan: u64) -> &[LedgerEntry] {
        self.entries.get(&plan).map_or(&[], Vec::as_slice)
    }

    /// The number of the new build's runs of a plan.
    pub(crate) fn count_runs(&self, plan: u64) -> usize {
        self.runs_of(plan).of(Build::New).count()
    }

    fn runs_of(&self, plan: u64) -> PlanRuns<'_> {
        PlanRuns(self.runs.get(&plan).map_or(&[], Vec::as_slice))
    }

    /// The evidence for each open failure of a plan that only resembles a known bug.
    pub(crate) fn open_resemblances(&self, plan: u64) -> Vec<Evidence> {
        let runs = self.runs_of(plan);
        let own = runs.own_failures();
        self.entries_of(plan)
            .iter()
            .filter(|entry| entry.resolution == Resolution::Open)
            .map(|entry| runs.evidence(&entry.failure, &own, &self.of_base))
            .filter(|evidence| evidence.suspicion == Suspicion::Resemblance)
            .collect()
    }

    /// Whether all that keeps a resemblance open is that its plan has not run without delays.
    pub(crate) fn awaits_run_without_delays(&self, plan: u64) -> bool {
        self.open_resemblances(plan).iter().any(|evidence| {
            let mut wanted = evidence.next_runs().into_iter();
            !evidence.has_recurred() && wanted.all(|run| run.omits_delays)
        })
    }

    /// The violations on a plan that a rerun should ignore: those of the base build, and the accepted ones.
    pub(crate) fn background(&self, plan: u64) -> Vec<Failure> {
        let runs = self.runs_of(plan);
        let accepted = runs
            .failures(Build::New)
            .filter(|failure| failure.is_accepted);
        let ignored = runs.failures(Build::Base).chain(accepted);
        let violations: BTreeSet<_> = ignored
            .filter_map(|failure| failure.violation.clone())
            .collect();
        violations.into_iter().collect()
    }

    pub(crate) fn all_entries(&self) -> Vec<LedgerEntry> {
        self.entries.values().flatten().cloned().collect()
    }

    /// All runs in the order of their starts, and all entries.
    pub(crate) fn into_parts(self) -> (Vec<RunRecord>, Vec<LedgerEntry>) {
        let mut runs: Vec<_> = self.runs.into_values().flatten().collect();
        runs.sort_by_key(|run| run.start_ms);
        (runs, self.entries.into_values().flatten().collect())
    }
}

/// Resolves each failure of the new build in the runs of one plan.
fn entries(runs: &[RunRecord], of_base: &BTreeSet<RecordedFailure>) -> Vec<LedgerEntry> {
    let plan = PlanRuns(runs);
    let failures: BTreeSet<_> = plan.failures(Build::New).collect();
    let own = plan.own_failures();
    let entries = failures.into_iter().map(|failure| LedgerEntry {
        plan: runs[0].plan,
        scenario: runs[0].scenario.clone(),
        failure: failure.clone(),
        resolution: if failure.is_accepted {
            Resolution::Accepted
        } else {
            use resolution::Resolution::{DidNotRecur, KnownBug, Open, Shared, Worse};
            match plan.evidence(failure, &own, of_base).resolve() {
                Shared => Resolution::Shared,
                KnownBug | DidNotRecur => Resolution::Cleared,
                // Only the retests' sequential test bounds the false alarms of a whole comparison.
                Open | Worse => Resolution::Open,
            }
        },
    });
    entries.collect()
}

#[derive(Clone, Copy)]
struct PlanRuns<'a>(&'a [RunRecord]);

impl<'a> PlanRuns<'a> {
    fn of(self, build: Build) -> impl Iterator<Item = &'a RunRecord> {
        self.0
            .iter()
            .filter(move |run| run.build == build && run.purpose != RunPurpose::KeptState)
    }

    fn failures(self, build: Build) -> impl Iterator<Item = &'a RecordedFailure> {
        self.of(build).flat_map(|run| &run.failures)
    }

    /// A build's runs that bear on a failure. Runs of variants say nothing about a failure of the plan itself.
    fn relevant(
        self,
        build: Build,
        failure: &RecordedFailure,
    ) -> impl Iterator<Item = &'a RunRecord> {
        let is_of_plan = self
            .of(Build::New)
            .any(|run| !run.is_variant && has(run, failure));
        self.of(build)
            .filter(move |run| !(is_of_plan && run.is_variant))
    }

    fn is_shared(self, failure: &RecordedFailure) -> bool {
        // Two builds that do not start were not compared, which the coverage says.
        if self.0.iter().all(|run| run.end == RunEnd::NotStarted) {
            return self.of(Build::Base).next().is_some();
        }
        // A window is identified by its cause, and variants only sample it more often.
        if as_window(failure).is_some() {
            return self.of(Build::Base).any(|run| has(run, failure));
        }
        self.relevant(Build::Base, failure)
            .any(|run| has(run, failure))
    }

    /// The failures that only the new build had, and that are not accepted.
    fn own_failures(self) -> BTreeSet<&'a RecordedFailure> {
        let mut own: BTreeSet<_> = self.failures(Build::New).collect();
        own.retain(|failure| !failure.is_accepted && !self.is_shared(failure));
        own
    }

    /// The evidence about a failure in the plan's runs. A run with an unlisted one of the [`own`](Self::own_failures) failures is not a
    /// pass, so that two failures that take turns do not clear each other.
    fn evidence(
        self,
        failure: &RecordedFailure,
        own: &BTreeSet<&RecordedFailure>,
        of_base: &BTreeSet<RecordedFailure>,
    ) -> Evidence {
        let is_of_base = of_base.iter().any(|other| is_same(failure, other));
        let suspicion = if failure.has_listed_cause && failure.only_resembles {
            Suspicion::Resemblance
        } else if failure.has_listed_cause {
            Suspicion::KnownBug
        } else if failure.is_timed || is_of_base {
            Suspicion::Chance
        } else {
            Suspicion::Unexplained
        };
        let first = self
            .relevant(Build::New, failure)
            .position(|run| has(run, failure));
        // Crash states are the same with and without delays.
        let has_delays = as_window(failure).is_none()
            && self
                .of(Build::New)
                .any(|run| run.has_delays && !run.is_variant);
        let mut evidence = Evidence {
            suspicion,
            as_planned: Rates::default(),
            without_delays: has_delays.then(Rates::default),
            fails_alike: self.is_shared(failure),
            fails_elsewhere: is_of_base && suspicion == Suspicion::Resemblance,
        };
        for build in [Build::New, Build::Base] {
            for (index, run) in self.relevant(build, failure).enumerate() {
                let is_of_reference = build == Build::Base;
                let mut failures = run.failures.iter();
                let has_passed = could_have(run, failure)
                    && (is_of_reference
                        || failures.all(|other| other.has_listed_cause || !own.contains(other)));
                // Each run samples other crash states, so their rates say nothing.
                let is_ignored = if is_of_reference {
                    as_window(failure).is_some()
                } else {
                    Some(index) == first
                };
                if !is_ignored && (has_passed || has(run, failure)) {
                    let rerun = Rerun {
                        is_of_reference,
                        omits_delays: run.omits_delays,
                    };
                    evidence.add(rerun, has(run, failure));
                }
            }
        }
        evidence
    }
}

fn as_window(failure: &RecordedFailure) -> Option<&Failure> {
    let violation = failure.violation.as_ref()?;
    (violation.guarantee == Some(Guarantee::Recovers)).then_some(violation)
}

fn has(run: &RunRecord, failure: &RecordedFailure) -> bool {
    run.failures.iter().any(|other| is_same(failure, other))
}

fn is_same(failure: &RecordedFailure, other: &RecordedFailure) -> bool {
    let (Some(ours), Some(theirs)) = (&failure.violation, &other.violation) else {
        return failure.id == other.id;
    };
    let has_other_listed_cause =
        other.has_listed_cause && ours.known.first() != theirs.known.first();
    ours.is_shared_with(theirs) && !(has_other_listed_cause && needs_same_cause(ours))
}

/// Whether a run was checked for a failure.
fn could_have(run: &RunRecord, failure: &RecordedFailure) -> bool {
    let is_in_aim = match (as_window(failure), &run.aimed_at) {
        (Some(window), Some(aim)) => aim.likeness(window) >= Likeness::Variant,
        (None, None) => true,
        (Some(_), None) | (None, Some(_)) => false,
    };
    let guarantee = failure
        .violation
        .as_ref()
        .and_then(|violation| violation.guarantee);
    run.end == RunEnd::Judged
        && is_in_aim
        && guarantee.is_none_or(|guarantee| !run.unchecked.contains(&guarantee))
}

#[cfg(test)]
mod tests {
    use Resolution::{Cleared, Open, Shared};

    use super::*;

    /// Parses a run. Its letters are the build (`n`, `b`), its failures (`V` a violation, `L` a known bug, `R` a resemblance, `S`
    /// and `T` timeouts), `d` for delays and `w` for a run without them, and `v` for a variant, `o` for another plan, `k` for a kept state, `u` for unchecked and `x` for stopped.
    fn run(letters: &str) -> RunRecord {
        let failure = |letter: char| RecordedFailure {
            id: letter.into(),
            violation: "VLR".contains(letter).then(|| Failure {
                guarantee: Some(Guarantee::Durable),
                known: "LR"
                    .contains(letter)
                    .then(|| "listed".into())
                    .into_iter()
                    .collect(),
                ..Failure::default()
            }),
            is_timed: "ST".contains(letter),
            has_listed_cause: "LR".contains(letter),
            only_resembles: letter == 'R',
            is_accepted: false,
        };
        RunRecord {
            build: if letters.contains('n') {
                Build::New
            } else {
                Build::Base
            },
            scenario: String::new(),
            seed: String::new(),
            plan: letters.contains('o').into(),
            is_variant: letters.contains('v'),
            has_delays: letters.contains(['d', 'w']),
            omits_delays: letters.contains('w'),
            aimed_at: None,
            pair: 0,
            purpose: if letters.contains('k') {
                RunPurpose::KeptState
            } else {
                RunPurpose::Retest
            },
            start_ms: 0,
            duration_ms: 0,
            end: if letters.contains('x') {
                RunEnd::Stopped
            } else {
                RunEnd::Judged
            },
            unchecked: letters.matches('u').map(|_| Guarantee::Durable).collect(),
            failures: letters
                .chars()
                .filter(char::is_ascii_uppercase)
                .map(failure)
                .collect(),
        }
    }

    #[test]
    fn only_evidence_closes_an_entry_in_any_order() {
        for (runs, expected) in [
            ("nV b n n n n", Open),
            ("nV b bV", Shared),
            ("nV bkV", Open),
            ("nV bvV", Open),
            ("nV bvV n n", Cleared),
            ("nV boV n n", Cleared),
            ("nV nV boV n n", Open),
            ("nV boL n n", Open),
            ("nvV bvV", Shared),
            ("nV bvV nv nv nu nu nx nx", Open),
            ("nV bL", Open),
            ("nV nL bL", Open),
            ("nL bL", Shared),
            ("nL", Cleared),
            ("nL nL b b", Cleared),
            ("nR", Open),
            ("nR bR", Shared),
            ("nR n n n", Open),
            ("nR n n n n", Cleared),
            ("nR nR n n n n b b", Open),
            ("nR nR n n n b b b b boR", Shared),
            ("nR nR boR", Open),
            ("nR nR nR nR nR b b b b boR", Open),
            ("nRd nd nd nd nd", Open),
            ("nRd nd nd nd nd nw nw", Cleared),
            ("nRd nd nd nd nd nw nRw", Open),
            ("nR nR nR nR nR bR b b b b", Open),
            ("nS n", Open),
            ("nS n n", Cleared),
            ("nS nS n n n n n n", Open),
            ("nS nT nT", Open),
            ("nST nT nT bT", Cleared),
        ] {
            let mut records: Vec<_> = runs.split(' ').map(run).collect();
            for _ in 0..records.len() {
                records.rotate_left(1);
                let mut ledger = Ledger::default();
                for run in &records {
                    ledger.record(run.clone());
                }
                let mut entries = ledger.entries_of(0).iter();
                let first = entries.find(|entry| {
                    runs.matches(char::is_uppercase).next() == Some(&entry.failure.id)
                });
                assert_eq!(first.unwrap().resolution, expected, "{runs}");
            }
        }
    }
}
