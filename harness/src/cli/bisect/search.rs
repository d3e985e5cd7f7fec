//! Decides what is run next: what distinguishes two releases, when that is clear, and which release is halfway.

use checker::known::Failure;
use checker::verdict::Guarantee;
use semver::Version;
use serde::Serialize;

use crate::cli::campaign::Outcome;
use crate::cli::odds::Count;

/// Runs that reached no verdict, before a release is given up.
const UNDECIDED: usize = 3;

pub(super) const NO_VERDICT: &str = "no run reached a verdict";

/// The chance to be wrong about a release that is low enough.
const LOW: f64 = 0.01;

/// What was seen of a release.
#[derive(Clone, Debug, Serialize)]
pub(super) struct Look {
    pub(super) version: Version,
    /// Why it says nothing, if it does not.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) passed_over: Option<String>,
    pub(super) runs: Vec<Outcome>,
}

/// The failures that one end of the range has and the other lacks.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct FailureDiff {
    /// Whether the older end shows it: then it was fixed, else introduced.
    pub(super) fixed: bool,
    /// What the end without it breaks all the same.
    other: Vec<Failure>,
}

impl FailureDiff {
    /// Of the older end and the newer.
    pub(super) fn between(ends: &[Look; 2]) -> Option<Self> {
        let [old, new] = [ends[0].all(), ends[1].all()];
        let (fixed, other) = match (are_among(&old, &new), are_among(&new, &old)) {
            (false, _) => (true, new),
            (true, false) => (false, old),
            (true, true) => return None,
        };
        Some(Self { fixed, other })
    }

    pub(super) fn shown_by(&self, run: &Outcome) -> bool {
        !are_among(&run.shown, &self.other)
    }

    /// The guarantees that it breaks, in the runs of a release.
    pub(super) fn broken(&self, look: &Look) -> Vec<&'static str> {
        let shown = look.all().into_iter();
        let own = shown.filter(|one| !are_among(std::slice::from_ref(one), &self.other));
        let mut broken: Vec<_> = own.filter_map(|one| one.guarantee).collect();
        broken.sort_unstable();
        broken.dedup();
        broken.into_iter().map(Guarantee::name).collect()
    }
}

fn are_among(some: &[Failure], all: &[Failure]) -> bool {
    some.iter()
        .all(|failure| all.iter().any(|other| failure.is_across_releases(other)))
}

impl Look {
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
        let gives_up = self.runs.len() >= UNDECIDED && !self.runs.iter().any(Outcome::is_decided);
        if last.is_skipped() || gives_up {
            self.passed_over = Some(last.why.clone().unwrap_or(NO_VERDICT.into()));
        }
    }

    /// Whether it needs a further run: it neither shows the sign, nor has it not often enough.
    pub(super) fn is_open(&self, sign: &FailureDiff, seen: Count, most: u64) -> bool {
        let is_undecided = self.shown(sign) == 0 && seen.missed(self.held(sign)) >= LOW;
        is_undecided && self.passed_over.is_none() && (self.runs.len() as u64) < most
    }

    /// Number of runs that show it.
    pub(super) fn shown(&self, sign: &FailureDiff) -> u64 {
        self.runs.iter().filter(|run| sign.shown_by(run)).count() as u64
    }

    /// Number of runs that reached a verdict without showing it.
    pub(super) fn held(&self, sign: &FailureDiff) -> u64 {
        let runs = self.runs.iter();
        let held = runs.filter(|run| run.is_decided() && !sign.shown_by(run));
        held.count() as u64
    }

    /// Everything that its runs showed.
    fn all(&self) -> Vec<Failure> {
        let shown = self.runs.iter().flat_map(|run| &run.shown);
        shown.cloned().collect()
    }
}

/// How often releases that show it did so.
pub(super) fn count(looks: &[Look], sign: &FailureDiff) -> Count {
    let mut count = Count::default();
    for look in looks {
        let shown = look.shown(sign);
        if shown > 0 {
            count.shown += shown;
            count.runs += shown + look.held(sign);
        }
    }
    count
}

/// The end to run next: by turns until something distinguishes them, then the one without it. `None` when that is
/// clear, an end says nothing, or its runs are used up.
pub(super) fn next_end(ends: &[Look; 2], most: u64) -> Option<usize> {
    let next = match FailureDiff::between(ends) {
        None => usize::from(ends[0].runs.len() > ends[1].runs.len()),
        Some(sign) => {
            let without = usize::from(sign.fixed);
            if count(ends, &sign).missed(ends[without].held(&sign)) < LOW {
                return None;
            }
            without
        }
    };
    let can = ends.iter().all(|end| end.passed_over.is_none());
    (can && (ends[next].runs.len() as u64) < most).then_some(next)
}

/// How informative a release is likely to be; the most first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Likely {
    /// A known bug was introduced or fixed there.
    Change,
    /// A source is known to have it.
    Listed,
    /// It may not be there.
    Unlisted,
}

/// What a release turned out to be.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Found {
    LikeOlder,
    LikeNewer,
    /// It could not be installed or run.
    Nothing,
}

/// Halves the releases between the last one that behaves as the older end and the first that behaves
/// as the newer.
#[derive(Clone, Debug)]
pub(super) struct Search {
    /// Those that were passed over are no longer likely at all.
    releases: Vec<(Version, Option<Likely>)>,
    last: usize,
    first: usize,
}

impl Search {
    /// Between the two ends, both of them known.
    pub(super) fn new(
        older: &Version,
        newer: &Version,
        known: &[Version],
        likely: impl Fn(&Version) -> Likely,
    ) -> Self {
        let between = known.iter().filter(|one| *one > older && *one < newer);
        let all = [older].into_iter().chain(between).chain([newer]);
        let releases = all.map(|version| (version.clone(), Some(likely(version))));
        let releases: Vec<_> = releases.collect();
        Self {
            last: 0,
            first: releases.len() - 1,
            releases,
        }
    }

    /// The next to look at: of the likeliest, the one in the middle.
    pub(super) fn next(&self) -> Option<usize> {
        let middle = usize::midpoint(self.last, self.first);
        let open = self.last + 1..self.first;
        open.filter(|at| self.releases[*at].1.is_some())
            .min_by_key(|at| (self.releases[*at].1, at.abs_diff(middle)))
    }

    pub(super) fn version(&self, at: usize) -> &Version {
        &self.releases[at].0
    }

    pub(super) fn learn(&mut self, at: usize, found: Found) {
        match found {
            Found::LikeOlder => self.last = at,
            Found::LikeNewer => self.first = at,
            Found::Nothing => self.releases[at].1 = None,
        }
    }

    /// The last release that behaves as the older end.
    pub(super) fn last(&self) -> &Version {
        &self.releases[self.last].0
    }

    /// The first that behaves as the newer end, after those that may do so, too.
    pub(super) fn first(&self) -> Vec<&Version> {
        let between = &self.releases[self.last + 1..=self.first];
        between.iter().map(|(version, _)| version).collect()
    }
}

#[cfg(test)]
mod tests {
    use checker::verdict::{Exit, Verdict};

    use super::*;

    /// A run that breaks linearizability in these ways.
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

    fn undecided() -> Outcome {
        Outcome {
            exit: Exit::HarnessFault.code(),
            why: Some("no port is free".into()),
            ..Outcome::default()
        }
    }

    fn ends(older: &[Outcome], newer: &[Outcome]) -> (Look, Look, Option<FailureDiff>) {
        let mut ends = [(); 2].map(|()| Look::new(&Version::new(3, 5, 0)));
        while let Some(end) = next_end(&ends, 20) {
            let run = [older, newer][end][ends[end].runs.len()].clone();
            ends[end].add(run);
        }
        let sign = FailureDiff::between(&ends);
        let [old, new] = ends;
        (old, new, sign)
    }

    fn often(broken: &[&str]) -> Vec<Outcome> {
        vec![run(broken); 20]
    }

    #[test]
    fn ends_are_distinguished_by_what_only_one_breaks() {
        let (old, new, sign) = ends(&often(&["lost", "lease"]), &often(&["lease"]));
        let sign = sign.unwrap();
        assert!(sign.fixed);
        assert_eq!((old.shown(&sign), new.shown(&sign)), (1, 0));
        assert_eq!(new.held(&sign), 5, "enough to be sure, and no more");
        let (.., sign) = ends(&often(&[]), &often(&["lease"]));
        assert!(!sign.unwrap().fixed);
        let (old, new, sign) = ends(&often(&["lease"]), &often(&["lease"]));
        assert_eq!(sign, None);
        assert_eq!((old.runs.len(), new.runs.len()), (20, 20));
    }

    #[test]
    fn a_rare_bug_takes_more_runs_of_the_end_without_it() {
        let mut older = often(&[]);
        older[5] = run(&["lost"]);
        let (old, new, sign) = ends(&older, &often(&[]));
        assert_eq!(old.shown(&sign.unwrap()), 1);
        assert_eq!((old.runs.len(), new.runs.len()), (6, 17));
    }

    #[test]
    fn what_comes_to_no_verdict_is_passed_over() {
        let (old, _, sign) = ends(&vec![undecided(); 20], &often(&[]));
        assert_eq!(old.passed_over.as_deref(), Some("no port is free"));
        assert_eq!((old.runs.len(), sign), (3, None));
        let (.., sign) = ends(&often(&["lost"]), &often(&[]));
        let mut look = Look::new(&Version::new(3, 5, 1));
        let mut runs = vec![undecided(), run(&["lost"]), run(&[])].into_iter();
        while look.is_open(sign.as_ref().unwrap(), Count::default(), 20) {
            look.add(runs.next().unwrap());
        }
        assert_eq!((look.runs.len(), look.passed_over), (2, None));
    }

    /// Looks for the release that fixes something, where only some can be installed. Gives the last that
    /// has it, those that may be the first to fix it, and how many were looked at.
    fn find(fixed: u64, served: &[u64], listed: &[u64], guess: u64) -> (u64, Vec<u64>, usize) {
        let release = |patch| Version::new(3, 5, patch);
        let known = Vec::from_iter((0..=36).map(release));
        let likely = |version: &Version| match version.patch {
            patch if patch == guess || patch + 1 == guess => Likely::Change,
            patch if listed.contains(&patch) => Likely::Listed,
            _ => Likely::Unlisted,
        };
        let mut search = Search::new(&release(0), &release(36), &known, likely);
        let mut looked = 0;
        while let Some(at) = search.next() {
            let patch = search.version(at).patch;
            looked += usize::from(served.contains(&patch));
            let found = match served.contains(&patch) {
                false => Found::Nothing,
                true if patch < fixed => Found::LikeOlder,
                true => Found::LikeNewer,
            };
            search.learn(at, found);
        }
        let first = search.first().into_iter().map(|one| one.patch);
        (search.last().patch, first.collect(), looked)
    }

    #[test]
    fn every_release_is_found_where_all_are_served() {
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
    fn what_no_source_has_is_part_of_the_answer() {
        let served = [0, 5, 7, 8, 9, 10, 11, 12, 15, 16, 21, 24, 30, 36];
        let (last, first, looked) = find(22, &served, &served, 99);
        assert_eq!((last, first), (21, vec![22, 23, 24]));
        assert!(looked <= 5, "{looked}");
    }

    #[test]
    fn a_release_that_is_served_though_no_list_has_it_is_found() {
        let (last, first, _) = find(22, &[0, 10, 21, 22, 23, 36], &[0, 10, 21, 23, 36], 99);
        assert_eq!((last, first), (21, vec![22]));
    }

    #[test]
    fn what_is_known_saves_time_and_decides_nothing() {
        let all = Vec::from_iter(0..=36);
        assert_eq!(find(23, &all, &all, 23), (22, vec![23], 2));
        assert_eq!(find(7, &all, &all, 23).0, 6);
    }
}
