//! The bisection algorithm: finds the failure that distinguishes two releases, and chooses the next release to run.

use std::collections::BTreeSet;

use checker::known::{Failure, Likeness, Target};
use checker::verdict::Guarantee;
use semver::Version;
use serde::Serialize;

use runner::campaign::odds::HitCount;
use runner::run::Outcome;

use crate::triage::evidence::{Evidence, is_absent};
use crate::triage::rerun::has_failed;

/// A release is skipped after this many runs if none of them reached a verdict.
const INCONCLUSIVE_MAX: usize = 3;

pub(super) const NO_VERDICT: &str = "no run reached a verdict";

/// The acceptable probability of classifying an affected release as unaffected, at the estimated failure rate. The
/// result states a higher chance, which also allows for the error of that estimate.
const ERROR_MAX: f64 = 0.01;

#[derive(Clone, Debug, Serialize)]
pub struct ReleaseRuns {
    pub version: Version,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub passed_over: Option<String>,
    pub runs: Vec<Outcome>,
}

/// A failure that occurs on only one of the two releases that bound the bisected range.
#[derive(Clone, Debug, Default, PartialEq)]
pub(super) struct FailureDiff {
    /// True if the oldest release fails (the bug was fixed), false if the newest does (it was introduced).
    pub fixed: bool,
    target: Target,
}

impl FailureDiff {
    /// Compares the oldest release of the range with the newest: in a stored run's failure, or else in any violation.
    /// Returns `None` if they behave alike.
    pub(super) fn between(ends: &[ReleaseRuns; 2], stored: Option<&Target>) -> Option<Self> {
        [(true, &ends[0], &ends[1]), (false, &ends[1], &ends[0])]
            .into_iter()
            .find_map(|(fixed, with, without)| {
                let target = match stored {
                    Some(target) => target.clone(),
                    None => Target::new(&with.violations(), without.violations()),
                };
                let diff = Self { fixed, target };
                let differs = !diff.target.wanted.is_empty()
                    && with.shown(&diff) > 0
                    && without.shown(&diff) == 0;
                differs.then_some(diff)
            })
    }

    pub(super) fn shown_by(&self, run: &Outcome) -> bool {
        reproduces(&self.target, run)
    }

    /// Whether the failure is this known bug on any release.
    pub(super) fn is_bug(&self, name: &String, releases: &[ReleaseRuns]) -> bool {
        releases
            .iter()
            .flat_map(|tested| self.wanted_in(tested))
            .any(|failure| failure.known.contains(name))
    }

    fn wanted_in(&self, tested: &ReleaseRuns) -> Vec<Failure> {
        tested
            .runs
            .iter()
            .flat_map(|run| self.target.select(&run.shown))
            .collect()
    }

    /// The guarantees that the failure being bisected violated in a release's runs.
    pub(super) fn broken(&self, tested: &ReleaseRuns) -> Vec<&'static str> {
        let broken: BTreeSet<_> = self
            .wanted_in(tested)
            .iter()
            .filter_map(|failure| failure.guarantee)
            .collect();
        broken.into_iter().map(Guarantee::name).collect()
    }
}

impl ReleaseRuns {
    pub(super) fn new(version: &Version) -> Self {
        Self {
            version: version.clone(),
            passed_over: None,
            runs: Vec::new(),
        }
    }

    pub(super) fn add(&mut self, run: Outcome) {
        self.runs.push(run);
        let last = &self.runs[self.runs.len() - 1];
        let gives_up = self.runs.len() >= INCONCLUSIVE_MAX
            && !self
                .runs
                .iter()
                .any(|run| run.is_decided() || has_failed(run));
        if last.is_skipped() || gives_up {
            self.passed_over = Some(last.why.clone().unwrap_or(NO_VERDICT.into()));
        }
    }

    /// Whether another run is needed: the failure has not reproduced, and too few runs have passed to rule it out.
    pub(super) fn is_open(&self, diff: &FailureDiff, seen: HitCount, most: u64) -> bool {
        let is_undecided = self.shown(diff) == 0 && seen.missed(self.held(diff)) >= ERROR_MAX;
        is_undecided && self.passed_over.is_none() && (self.runs.len() as u64) < most
    }

    /// The number of runs that reproduced the failure.
    pub(super) fn shown(&self, diff: &FailureDiff) -> u64 {
        self.runs.iter().filter(|run| diff.shown_by(run)).count() as u64
    }

    /// The number of runs that were checked for the failure and do not have it. They may have other bugs.
    pub(super) fn held(&self, diff: &FailureDiff) -> u64 {
        let runs = self.runs.iter();
        let held = runs.filter(|run| is_absent(&diff.target, &Outcome::default(), run));
        held.count() as u64
    }

    fn violations(&self) -> Vec<Failure> {
        let shown = self.runs.iter().flat_map(|run| &run.shown);
        shown
            .filter(|failure| !failure.is_failed_step())
            .cloned()
            .collect()
    }
}

/// How often the failure reproduced on affected releases.
pub(super) fn count(releases: &[ReleaseRuns], diff: &FailureDiff) -> HitCount {
    let mut count = HitCount::default();
    for tested in releases {
        let shown = tested.shown(diff);
        if shown > 0 {
            count.shown += shown;
            count.runs += shown + tested.held(diff);
        }
    }
    count
}

/// Whether both ends of the range have the stored run's failure or, without a stored run, any violation.
pub(super) fn both_fail(ends: &[ReleaseRuns; 2], stored: Option<&Target>) -> bool {
    ends.iter().all(|end| match stored {
        Some(target) => end.runs.iter().any(|run| reproduces(target, run)),
        None => !end.violations().is_empty(),
    })
}

fn reproduces(target: &Target, run: &Outcome) -> bool {
    Evidence::of(target, &Outcome::default(), run, Likeness::Variant) == Evidence::Reproduced
}

/// Chooses whether to run the oldest or the newest release of the range next. They alternate until one has a failure
/// that the other lacks; then only the other runs, to confirm that. Returns `None` once the difference is certain, both
/// have the stored failure, one of them cannot be tested, or the chosen one has had `most` runs.
pub(super) fn next_end(
    ends: &[ReleaseRuns; 2],
    stored: Option<&Target>,
    most: u64,
) -> Option<usize> {
    let next = match FailureDiff::between(ends, stored) {
        None if stored.is_some() && both_fail(ends, stored) => return None,
        None => usize::from(ends[0].runs.len() > ends[1].runs.len()),
        Some(diff) => {
            let without = usize::from(diff.fixed);
            if count(ends, &diff).missed(ends[without].held(&diff)) < ERROR_MAX {
                return None;
            }
            without
        }
    };
    let can = ends.iter().all(|end| end.passed_over.is_none());
    (can && (ends[next].runs.len() as u64) < most).then_some(next)
}

/// The order in which releases are tried, most informative first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Priority {
    /// A known bug was introduced or fixed in this release or the next.
    Change,
    /// The release is installed, or an installation source lists it.
    Listed,
    /// No source lists the release, so it may not be installable.
    Unlisted,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Classification {
    LikeOlder,
    LikeNewer,
    /// The release could not be installed or run.
    Nothing,
}

/// A binary search between the last release known to have the old behaviour and the first known to have the new.
#[derive(Clone, Debug)]
pub(super) struct Search {
    /// Each release with its priority, which is `None` once it has been skipped.
    releases: Vec<(Version, Option<Priority>)>,
    last: usize,
    first: usize,
}

impl Search {
    /// Starts a search over the `known` releases that lie between two releases that were already tested.
    pub(super) fn new(
        older: &Version,
        newer: &Version,
        known: &[Version],
        likely: impl Fn(&Version) -> Priority,
    ) -> Self {
        let between = known.iter().filter(|v| *v > older && *v < newer);
        let all = [older].into_iter().chain(between).chain([newer]);
        let releases: Vec<_> = all.map(|v| (v.clone(), Some(likely(v)))).collect();
        Self {
            last: 0,
            first: releases.len() - 1,
            releases,
        }
    }

    /// The next release to test: among those of the highest priority, the nearest to the middle.
    pub(super) fn next(&self) -> Option<usize> {
        let middle = usize::midpoint(self.last, self.first);
        let open = self.last + 1..self.first;
        open.filter(|at| self.releases[*at].1.is_some())
            .min_by_key(|at| (self.releases[*at].1, at.abs_diff(middle)))
    }

    pub(super) fn version(&self, at: usize) -> &Version {
        &self.releases[at].0
    }

    pub(super) fn learn(&mut self, at: usize, found: Classification) {
        match found {
            Classification::LikeOlder => self.last = at,
            Classification::LikeNewer => self.first = at,
            Classification::Nothing => self.releases[at].1 = None,
        }
    }

    /// The last release that is known to have the old behaviour.
    pub(super) fn last(&self) -> &Version {
        &self.releases[self.last].0
    }

    /// The releases that may have changed the behaviour, oldest first. The last is known to have the new behaviour; any
    /// others could not be tested.
    pub(super) fn first(&self) -> Vec<&Version> {
        let between = &self.releases[self.last + 1..=self.first];
        between.iter().map(|(version, _)| version).collect()
    }
}

#[cfg(test)]
mod tests {
    use checker::verdict::{Exit, Verdict};

    use super::*;

    /// A run that violates linearizability with these kinds of finding.
    fn run(broken: &[&str]) -> Outcome {
        let shown = broken.iter().map(|what| Failure {
            guarantee: Some(Guarantee::Linearizable),
            kind: [(*what).to_owned(), String::new(), String::new()],
            ..Failure::default()
        });
        Outcome {
            verdict: Some(match broken {
                [] => Verdict::Holds,
                _ => Verdict::Violated,
            }),
            shown: shown.collect(),
            ..Outcome::default()
        }
    }

    fn inconclusive() -> Outcome {
        Outcome {
            exit: Exit::HarnessFault.code(),
            why: Some("no port is free".into()),
            ..Outcome::default()
        }
    }

    fn ends(
        older: &[Outcome],
        newer: &[Outcome],
    ) -> (ReleaseRuns, ReleaseRuns, Option<FailureDiff>) {
        let mut ends = [(); 2].map(|()| ReleaseRuns::new(&Version::new(3, 5, 0)));
        while let Some(end) = next_end(&ends, None, 20) {
            let run = [older, newer][end][ends[end].runs.len()].clone();
            ends[end].add(run);
        }
        let diff = FailureDiff::between(&ends, None);
        let [old, new] = ends;
        (old, new, diff)
    }

    fn often(broken: &[&str]) -> Vec<Outcome> {
        vec![run(broken); 20]
    }

    #[test]
    fn endpoints_are_distinguished_by_a_failure_that_only_one_has() {
        let (old, new, diff) = ends(&often(&["lost", "lease"]), &often(&["lease"]));
        let diff = diff.unwrap();
        assert!(diff.fixed);
        assert_eq!((old.shown(&diff), new.shown(&diff)), (1, 0));
        assert_eq!(new.held(&diff), 5, "enough to be sure, and no more");
        let (.., diff) = ends(&often(&[]), &often(&["lease"]));
        assert!(!diff.unwrap().fixed);
        let (old, new, diff) = ends(&often(&["lease"]), &often(&["lease"]));
        assert_eq!(diff, None);
        assert_eq!((old.runs.len(), new.runs.len()), (20, 20));
    }

    #[test]
    fn a_stored_failure_is_followed_although_the_older_release_has_another() {
        let mut other = run(&["unique"]);
        other.shown[0].guarantee = Some(Guarantee::Watch);
        let target = Target::new(&run(&["lost"]).shown, Vec::new());
        let ends = |runs: [Outcome; 2]| {
            runs.map(|run| ReleaseRuns {
                runs: vec![run],
                ..ReleaseRuns::new(&Version::new(3, 5, 0))
            })
        };
        let introduced = ends([other.clone(), run(&["lost"])]);
        let diff = FailureDiff::between(&introduced, Some(&target)).unwrap();
        assert!(!diff.fixed);
        assert_eq!(introduced[0].held(&diff), 1);
        assert_eq!(
            FailureDiff::between(&ends([other, run(&[])]), Some(&target)),
            None
        );
    }

    #[test]
    fn the_search_stops_once_both_ends_have_the_stored_failure() {
        let target = Target::new(&run(&["lost"]).shown, Vec::new());
        let mut other = run(&["unique"]);
        other.shown[0].guarantee = Some(Guarantee::Watch);
        let mut ends = [other, run(&["lost"])].map(|run| ReleaseRuns {
            runs: vec![run],
            ..ReleaseRuns::new(&Version::new(3, 5, 0))
        });
        assert!(!both_fail(&ends, Some(&target)));
        assert_eq!(next_end(&ends, Some(&target), 20), Some(0));
        ends[0].add(run(&["lost"]));
        assert!(both_fail(&ends, Some(&target)));
        assert_eq!(next_end(&ends, Some(&target), 20), None);
    }

    #[test]
    fn rare_bug_needs_more_runs_of_the_unaffected_endpoint() {
        let mut older = often(&[]);
        older[5] = run(&["lost"]);
        let (old, new, diff) = ends(&older, &often(&[]));
        assert_eq!(old.shown(&diff.unwrap()), 1);
        assert_eq!((old.runs.len(), new.runs.len()), (6, 17));
    }

    #[test]
    fn a_release_without_a_verdict_is_skipped() {
        let (old, _, diff) = ends(&vec![inconclusive(); 20], &often(&[]));
        assert_eq!(old.passed_over.as_deref(), Some("no port is free"));
        assert_eq!((old.runs.len(), diff), (3, None));
        let (.., diff) = ends(&often(&["lost"]), &often(&[]));
        let mut tested = ReleaseRuns::new(&Version::new(3, 5, 1));
        let mut runs = vec![inconclusive(), run(&["lost"]), run(&[])].into_iter();
        while tested.is_open(diff.as_ref().unwrap(), HitCount::default(), 20) {
            tested.add(runs.next().unwrap());
        }
        assert_eq!((tested.runs.len(), tested.passed_over), (2, None));
    }

    /// Searches for the patch `fixed` when only the `served` patches can be installed. Returns the last affected patch, the
    /// candidates for the fix, and the number of releases tested.
    fn find(fixed: u64, served: &[u64], listed: &[u64], guess: u64) -> (u64, Vec<u64>, usize) {
        let release = |patch| Version::new(3, 5, patch);
        let known = Vec::from_iter((0..=36).map(release));
        let likely = |version: &Version| match version.patch {
            patch if patch == guess || patch + 1 == guess => Priority::Change,
            patch if listed.contains(&patch) => Priority::Listed,
            _ => Priority::Unlisted,
        };
        let mut search = Search::new(&release(0), &release(36), &known, likely);
        let mut looked = 0;
        while let Some(at) = search.next() {
            let patch = search.version(at).patch;
            looked += usize::from(served.contains(&patch));
            let found = if !served.contains(&patch) {
                Classification::Nothing
            } else if patch < fixed {
                Classification::LikeOlder
            } else {
                Classification::LikeNewer
            };
            search.learn(at, found);
        }
        let first = search.first().into_iter().map(|version| version.patch);
        (search.last().patch, first.collect(), looked)
    }

    #[test]
    fn fix_is_located_exactly_if_every_release_is_installable() {
        let all = Vec::from_iter(0..=36);
        for fixed in 1..=36 {
            for listed in [&all[..], &[1, 16]] {
                let (last, first, looked) = find(fixed, &all, listed, 99);
                assert_eq!((last, first), (fixed - 1, vec![fixed]));
                assert!(looked <= 8, "{looked}");
            }
        }
    }

    #[test]
    fn uninstallable_releases_remain_candidates() {
        let served = [0, 5, 7, 8, 9, 10, 11, 12, 15, 16, 21, 24, 30, 36];
        let (last, first, looked) = find(22, &served, &served, 99);
        assert_eq!((last, first), (21, vec![22, 23, 24]));
        assert!(looked <= 5, "{looked}");
    }

    #[test]
    fn installable_release_is_found_even_if_it_is_not_listed() {
        let (last, first, _) = find(22, &[0, 10, 21, 22, 23, 36], &[0, 10, 21, 23, 36], 99);
        assert_eq!((last, first), (21, vec![22]));
    }

    #[test]
    fn known_bugs_affect_only_the_search_order() {
        let all = Vec::from_iter(0..=36);
        assert_eq!(find(23, &all, &all, 23), (22, vec![23], 2));
        assert_eq!(find(7, &all, &all, 23).0, 6);
    }
}
