//! Finds the release that introduced or fixed a failure.

mod result;
mod search;

use std::collections::BTreeSet;
use std::path::Path;

use crate::hunter::session::HuntRunner;
use checker::known::Target;
use checker::verdict::Exit;
use install::{self, InstallError, Options};
use runner::campaign::planting::remove_planted;
use runner::campaign::{Cell, create_output_dir};
use runner::run::Outcome;
use runner::run::progress::Progress;
use runner::sequence::Sequence;
use runner::subject::{self, Subject, SubjectError};
use runner::system::console::errln;
use runner::system::usage::usage;
use scenarios::Scenario;
use semver::Version;

pub use self::result::BisectResult;
use self::result::{Boundary, changes, row};
pub use self::search::ReleaseRuns;
use self::search::{Classification, FailureDiff, NO_VERDICT, Priority, Search, count, next_end};
use crate::triage::original::Original;
use crate::triage::replay;
use crate::triage::rerun::{Rerun, has_failed};

/// The scenario or request sequence that each release is tested with.
pub enum Test {
    Scenario(Scenario),
    Requests(Sequence),
}

impl Test {
    /// Reads a request sequence if `name` has its extension, and otherwise calls `find_scenario`.
    pub fn named(
        name: &str,
        find_scenario: impl FnOnce(&str) -> anyhow::Result<Scenario>,
    ) -> anyhow::Result<Self> {
        if !replay::is_sequence(name) {
            return Ok(Self::Scenario(find_scenario(name)?));
        }
        let sequence = replay::read(Path::new(name))?;
        match sequence.setup.other_store() {
            Some(_) => Err(usage(format!(
                "{name}:1: these requests compare two stores, but bisect tests one release at a time; use gauntlet hunt --replay"
            ))),
            None => Ok(Self::Requests(sequence)),
        }
    }

    fn run(
        &self,
        subject: &Subject,
        seed: u64,
        out: &Path,
        progress: &Progress,
    ) -> anyhow::Result<Outcome> {
        match self {
            Self::Scenario(scenario) => Cell::new(scenario, subject, seed, out)
                .prepare()?
                .run(progress),
            Self::Requests(sequence) => replay::outcome(
                sequence,
                &HuntRunner::new(subject.clone(), out.to_owned()),
                seed,
            ),
        }
    }
}

pub struct Bisection<'a> {
    /// The test's name or path, as the user passed it.
    pub name: &'a str,
    pub test: Test,
    /// The maximum number of runs per release.
    pub runs: u64,
    /// The seed of the first run on each release.
    pub seed: u64,
    /// The parent directory for run directories.
    pub out: &'a Path,
}

impl Bisection<'_> {
    /// Bisects the releases between the two in `ends`. Calls `on_release` with a table row for each tested release.
    pub fn run(
        &self,
        options: &Options,
        ends: [&Version; 2],
        on_release: impl Fn(&str),
    ) -> anyhow::Result<BisectResult> {
        let out = create_output_dir(self.out)?;
        let name = match &self.test {
            Test::Scenario(scenario) => &scenario.name,
            Test::Requests(_) => self.name,
        };
        let run = |subject: &Subject, number, progress: &Progress| {
            self.test
                .run(subject, self.seed.wrapping_add(number), &out, progress)
        };
        bisect(name, None, run, self.runs, options, ends, on_release)
    }
}

/// Like [`Bisection::run`], but repeats a stored run's plan up to `runs` times on each release, and looks
/// only for that run's failure.
pub fn bisect_stored(
    rerun: &Rerun<'_>,
    original: &Original,
    runs: u64,
    options: &Options,
    ends: [&Version; 2],
    on_release: impl Fn(&str),
) -> anyhow::Result<BisectResult> {
    let mut plan = original.plan.for_rerun()?;
    // With the planted bug, the releases that have its fix would fail too.
    if remove_planted(&mut plan).is_some() {
        errln!("Each release runs as it is, without the planted bug.");
    }
    let run = |subject: &Subject, _, progress: &Progress| {
        let rerun = Rerun {
            store: Some(&subject.pin.spec),
            ..*rerun
        };
        let mut outcome = rerun
            .repetition_with(original, plan.clone())?
            .without_kept_state()
            .run(progress)?;
        original.mark(&mut outcome)?;
        Ok(outcome)
    };
    // A bare plan is bisected like a scenario.
    let target = (!original.target.wanted.is_empty()).then_some(&original.target);
    bisect(
        &original.plan.scenario,
        target,
        run,
        runs,
        options,
        ends,
        on_release,
    )
}

/// Bisects with `run_once`, which gets a release and the number of its earlier runs.
fn bisect(
    name: &str,
    stored: Option<&Target>,
    run_once: impl Fn(&Subject, u64, &Progress) -> anyhow::Result<Outcome>,
    runs: u64,
    options: &Options,
    ends: [&Version; 2],
    on_release: impl Fn(&str),
) -> anyhow::Result<BisectResult> {
    let run = |tested: &mut ReleaseRuns, subject: &Subject| {
        let number = tested.runs.len() as u64;
        let label = format!("etcd {}, run {}", tested.version, number + 1);
        let progress = Progress::new(&label, false);
        let outcome = run_once(subject, number, &progress);
        progress.finish();
        let outcome = outcome?;
        if let Some(why) = &outcome.why
            && tested.runs.iter().all(|earlier| earlier.why.is_none())
        {
            errln!("{label}: {why}");
        }
        tested.add(outcome);
        anyhow::Ok(())
    };
    let report = |tested: &ReleaseRuns, diff: Option<&FailureDiff>| on_release(&row(tested, diff));
    let subjects = [store(ends[0])?, store(ends[1])?];
    let mut releases = ends.map(ReleaseRuns::new);
    while let Some(end) = next_end(&releases, stored, runs) {
        run(&mut releases[end], &subjects[end])?;
    }
    let diff = FailureDiff::between(&releases, stored);
    for end in &mut releases {
        let has_result = match &diff {
            Some(diff) => end.shown(diff) + end.held(diff) > 0,
            None => {
                end.runs.is_empty()
                    || end
                        .runs
                        .iter()
                        .any(|run| run.is_decided() || has_failed(run))
            }
        };
        if !has_result {
            end.passed_over.get_or_insert(NO_VERDICT.into());
        }
    }
    for tested in &releases {
        report(tested, diff.as_ref());
    }
    let is_known = releases.iter().all(|end| end.passed_over.is_none());
    let mut result = BisectResult {
        scenario: name.to_owned(),
        found: None,
        both_fail: search::both_fail(&releases, stored),
        releases: releases.into(),
        exit: Exit::NothingRan.code(),
    };
    let Some(diff) = diff.filter(|_| is_known) else {
        return Ok(result);
    };

    let mut search = search(&result.scenario, options, ends)?;
    while let Some(at) = search.next() {
        let mut tested = ReleaseRuns::new(search.version(at));
        match store(&tested.version) {
            Ok(subject) => {
                let seen = count(&result.releases, &diff);
                while tested.is_open(&diff, seen, runs) {
                    run(&mut tested, &subject)?;
                }
                if tested.shown(&diff) + tested.held(&diff) == 0 {
                    tested.passed_over.get_or_insert(NO_VERDICT.into());
                }
            }
            Err(SubjectError::Install(
                InstallError::NoSource { .. } | InstallError::NoRelease { .. },
            )) => {
                tested.passed_over = Some("it could not be installed".to_owned());
            }
            Err(error) => return Err(error.into()),
        }
        report(&tested, Some(&diff));
        let found = match &tested.passed_over {
            Some(_) => Classification::Nothing,
            None if (tested.shown(&diff) > 0) == diff.fixed => Classification::LikeOlder,
            None => Classification::LikeNewer,
        };
        search.learn(at, found);
        result.releases.push(tested);
    }
    let found = Boundary::new(&result.scenario, &result.releases, &diff, &search);
    (result.found, result.exit) = (Some(found), Exit::Holds.code());
    Ok(result)
}

/// Builds the search over the releases between the oldest and the newest of the range, with a priority for each.
fn search(scenario: &str, options: &Options, ends: [&Version; 2]) -> anyhow::Result<Search> {
    let known = install::releases(options);
    let listing = install::list(options)?;
    let installed = listing.installed.into_iter().map(|release| release.version);
    let listed = listing.installable.into_iter().map(|r| r.version);
    let listed = BTreeSet::from_iter(installed.chain(listed));
    let changes = BTreeSet::from_iter(changes(scenario).map(|(release, ..)| release));
    let next = |version: &Version| known.iter().find(|later| *later > version);
    let likely = |version: &Version| {
        let change =
            changes.contains(version) || next(version).is_some_and(|next| changes.contains(next));
        if change {
            Priority::Change
        } else if listed.contains(version) {
            Priority::Listed
        } else {
            Priority::Unlisted
        }
    };
    Ok(Search::new(ends[0], ends[1], &known, likely))
}

fn store(version: &Version) -> Result<Subject, SubjectError> {
    let spec = format!("etcd@{version}");
    subject::resolve(&spec, &[], &mut |line| errln!("{line}"))
}
