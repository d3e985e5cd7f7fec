//! `gauntlet bisect`: finds the release that introduced or fixed a failure.

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use checker::verdict::{Exit, Verdict};
use hunter::sequence::Sequence;
use install::{self, InstallError, Options, Wanted};
use runner::campaign::bisect::{
    Classification, FailureDiff, NO_VERDICT, Priority, ReleaseRuns, Search, count, next_end,
};
use runner::campaign::odds::HitCount;
use runner::campaign::{Cell, Outcome, create_output_dir};
use runner::subject;
use runner::subject::{Subject, SubjectError};
use runner::system::console::{errln, outln};
use runner::system::usage::usage;
use scenarios::Scenario;
use scenarios::bugs::{self, Bug};
use semver::Version;
use serde::Serialize;

use super::hunt::replay;
use crate::cli::conclusion::{Conclusion, Coverage};

pub(super) const EXAMPLES: &str = "\
Examples:
  gauntlet bisect defrag-snapshot --from 3.5.0 --to 3.5.37
  gauntlet bisect auth-txn-read --from 3.6 --to 3.7
  gauntlet bisect hunt/finds/NAME/requests.jsonl --from 3.6.0 --to 3.6

Runs the scenario on the --from and --to releases. If only one of them violates a guarantee, bisect
installs releases in between and reports the first that behaves like --to. One violation marks a
release as affected. A release that passes is rerun, up to --runs times, until the chance of a missed
violation is below 1 %. A release that cannot be installed is skipped and listed in the result.

Releases are ordered by version. Branches get their fixes separately, so bisect each of them.

Exit codes: 0 a release was found, 4 both ends behave alike or the scenario cannot run.";

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// A scenario name (see `gauntlet list`), a scenario file, or the requests.jsonl of a hunt's finding.
    scenario: String,
    /// The older release, for example 3.5.0, or 3.5 for the newest patch of that branch.
    #[arg(long, value_name = "VERSION")]
    from: Wanted,
    /// The newer release.
    #[arg(long, value_name = "VERSION")]
    to: Wanted,
    /// Maximum number of runs per release.
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u64).range(1..=100_000))]
    runs: u64,
    /// Seed of the first run on each release.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Parent directory for run directories.
    #[arg(long, default_value = "runs")]
    out: PathBuf,
    /// Print only JSON on standard output, as one object.
    #[arg(long)]
    json: bool,
}

/// What each release is tested with.
enum Test {
    Scenario(Scenario),
    Requests(Sequence),
}

impl Test {
    fn named(name: &str) -> anyhow::Result<Self> {
        if !replay::is_sequence(name) {
            return Ok(Self::Scenario(super::scenario(name)?));
        }
        let sequence = replay::read(Path::new(name))?;
        match sequence.setup.other_store() {
            Some(_) => Err(usage(format!(
                "{name}:1: it needs two stores, and bisect tests one release at a time; use gauntlet hunt --replay"
            ))),
            None => Ok(Self::Requests(sequence)),
        }
    }

    fn run(&self, subject: &Subject, seed: u64, out: &Path) -> anyhow::Result<Outcome> {
        match self {
            Self::Scenario(scenario) => Cell::new(scenario, subject, seed, out).run(),
            Self::Requests(sequence) => replay::outcome(sequence, subject, seed, out),
        }
    }
}

pub(super) fn main(args: &Args) -> anyhow::Result<Conclusion> {
    let test = Test::named(&args.scenario)?;
    let options = Options::from_env()?;
    let older = args.from.release(&options)?;
    let newer = args.to.release(&options)?;
    if older >= newer {
        return Err(usage(format!(
            "--from {older} --to {newer}: --from must be the older release"
        )));
    }
    let result = bisect(args, &test, &options, [&older, &newer])?;
    if args.json {
        outln!("{}", serde_json::to_string(&result)?);
    } else {
        outln!("{}", result.text());
    }
    let releases = &result.releases;
    let tested = releases.iter().filter(|t| t.passed_over.is_none());
    let coverage = Coverage::some_of(tested.count(), releases.len(), "release(s) tried");
    Ok(Conclusion::new(Exit::of(result.exit), coverage).json(args.json))
}

fn bisect(
    args: &Args,
    test: &Test,
    options: &Options,
    ends: [&Version; 2],
) -> anyhow::Result<BisectResult> {
    let out = create_output_dir(&args.out)?;
    let run = |tested: &mut ReleaseRuns, subject: &Subject| {
        let seed = args.seed.wrapping_add(tested.runs.len() as u64);
        let outcome = test.run(subject, seed, &out)?;
        errln!("etcd {}: {}", tested.version, summary_line(&outcome));
        tested.add(outcome);
        anyhow::Ok(())
    };
    let say = |tested: &ReleaseRuns, sign: Option<&FailureDiff>| {
        if !args.json {
            outln!("{}", row(tested, sign));
        }
    };
    let subjects = [store(ends[0])?, store(ends[1])?];
    let mut looks = ends.map(ReleaseRuns::new);
    while let Some(end) = next_end(&looks, args.runs) {
        run(&mut looks[end], &subjects[end])?;
    }
    let sign = FailureDiff::between(&looks);
    for tested in &looks {
        say(tested, sign.as_ref());
    }
    let is_known = looks.iter().all(|end| end.passed_over.is_none());
    let mut result = BisectResult {
        scenario: match test {
            Test::Scenario(scenario) => scenario.name.clone(),
            Test::Requests(_) => args.scenario.clone(),
        },
        found: None,
        releases: looks.into(),
        exit: Exit::NothingRan.code(),
    };
    let Some(sign) = sign.filter(|_| is_known) else {
        return Ok(result);
    };

    let mut search = search(&result.scenario, options, ends)?;
    while let Some(at) = search.next() {
        let mut tested = ReleaseRuns::new(search.version(at));
        match store(&tested.version) {
            Ok(subject) => {
                let seen = count(&result.releases, &sign);
                while tested.is_open(&sign, seen, args.runs) {
                    run(&mut tested, &subject)?;
                }
                if tested.shown(&sign) + tested.held(&sign) == 0 {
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
        say(&tested, Some(&sign));
        let found = match &tested.passed_over {
            Some(_) => Classification::Nothing,
            None if (tested.shown(&sign) > 0) == sign.fixed => Classification::LikeOlder,
            None => Classification::LikeNewer,
        };
        search.learn(at, found);
        result.releases.push(tested);
    }
    let found = Boundary::new(&result.scenario, &result.releases, &sign, &search);
    (result.found, result.exit) = (Some(found), Exit::Holds.code());
    Ok(result)
}

/// Builds the search over the releases between the two ends, with a priority for each.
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

fn summary_line(run: &Outcome) -> String {
    let (seed, seconds) = (&run.seed, run.time_to_verdict_ms as f64 / 1000.0);
    match &run.why {
        Some(why) => format!("seed {seed}: {why}"),
        None => format!("seed {seed}: {} after {seconds:.1} s", run.verdict_name()),
    }
}

#[derive(Serialize)]
struct BisectResult {
    scenario: String,
    /// `None` if both ends behave alike, or one of them reached no verdict.
    found: Option<Boundary>,
    /// Every release that was tried, in order, starting with the older end and the newer end.
    releases: Vec<ReleaseRuns>,
    exit: u8,
}

/// The point in the release history at which the behaviour changes.
#[derive(Serialize)]
struct Boundary {
    change: Direction,
    /// Candidates for the first release that behaves like the newer end. All but the last could not be tested.
    first: Vec<Version>,
    /// The last release that behaves like the older end.
    last_before: Version,
    /// The tested releases on either side of the change: with the failure, and without it.
    shown_by: Version,
    not_shown_by: Version,
    /// The probability that `not_shown_by` has the bug although it did not reproduce.
    chance_of_error: f64,
    known: Vec<&'static str>,
    /// How often the failure reproduced on affected releases.
    #[serde(skip)]
    seen: HitCount,
    /// The number of runs of `not_shown_by` that did not reproduce the failure.
    #[serde(skip)]
    held: u64,
    /// The directory of a run that reproduced the failure.
    #[serde(skip)]
    dir: Option<PathBuf>,
}

#[derive(Clone, Copy, Serialize)]
enum Direction {
    #[serde(rename = "mended")]
    Fixed,
    #[serde(rename = "broken")]
    Introduced,
}

const WIDTH: usize = 80;

fn row(tested: &ReleaseRuns, sign: Option<&FailureDiff>) -> String {
    let text = match &tested.passed_over {
        Some(why) => format!("skipped: {why}"),
        None => behaviour(tested, sign),
    };
    let lines = reports::wrap(&text, WIDTH - 11).join(&format!("\n{:11}", ""));
    format!("  {:<8} {lines}", tested.version.to_string())
}

fn behaviour(tested: &ReleaseRuns, sign: Option<&FailureDiff>) -> String {
    let of = |verdict| {
        let runs = tested.runs.iter();
        runs.filter(|run| run.verdict == Some(verdict)).count() as u64
    };
    let shown = sign.map_or(0, |sign| tested.shown(sign));
    let (what, count) = match (sign, of(Verdict::Violated)) {
        (Some(sign), _) if shown > 0 => (
            format!("violates {}", sign.broken(tested).join(", ")),
            shown,
        ),
        (_, 0) => ("holds".to_owned(), of(Verdict::Holds)),
        (_, violated) => ("violates only what both ends violate".to_owned(), violated),
    };
    format!("{what} in {count} of {}", runs(tested.runs.len() as u64))
}

impl Boundary {
    fn new(scenario: &str, looks: &[ReleaseRuns], sign: &FailureDiff, search: &Search) -> Self {
        let (last, first) = (search.last(), search.first());
        let newest = first[first.len() - 1];
        let (shown_by, not_shown_by) = if sign.fixed {
            (last, newest)
        } else {
            (newest, last)
        };
        let tested = |version: &Version| looks.iter().find(|tested| tested.version == *version);
        let runs = tested(shown_by).map_or(&[][..], |tested| &tested.runs);
        let shows = runs.iter().find(|run| sign.shown_by(run));
        let held = tested(not_shown_by).map_or(0, |tested| tested.held(sign));
        let seen = count(looks, sign);
        let fits = |&(release, fixed, _): &Change| fixed == sign.fixed && first.contains(&release);
        let known = changes(scenario).filter(fits);
        Self {
            change: if sign.fixed {
                Direction::Fixed
            } else {
                Direction::Introduced
            },
            last_before: last.clone(),
            shown_by: shown_by.clone(),
            not_shown_by: not_shown_by.clone(),
            chance_of_error: seen.missed(held),
            known: known.map(|(.., bug)| bug.id.as_str()).collect(),
            seen,
            held,
            dir: shows.and_then(|run| run.dir.clone()),
            first: first.into_iter().cloned().collect(),
        }
    }
}

/// Describes a change, for example `fixed in 3.5.22 or 3.5.23 (the first could not be tested)`.
fn named(change: Direction, first: &[Version]) -> String {
    let change = match change {
        Direction::Fixed => "fixed",
        Direction::Introduced => "introduced",
    };
    let missing = "could not be tested";
    match first {
        [only] => format!("{change} in {only}"),
        [one, last] => format!("{change} in {one} or {last} (the first {missing})"),
        [one, two, last] => format!("{change} in {one}, {two} or {last} (the first two {missing})"),
        all => {
            let (one, last) = (&all[0], &all[all.len() - 1]);
            format!("{change} in one of {one} to {last} (all but the last {missing})")
        }
    }
}

/// A release, whether it fixed (`true`) or introduced a known bug, and that bug.
type Change = (&'static Version, bool, &'static Bug);

/// The releases that introduced or fixed the known bugs that a scenario reproduces.
fn changes(scenario: &str) -> impl Iterator<Item = Change> {
    let shown = move |bug: &&Bug| {
        let mut scenarios = bug.scenarios.iter().chain(&bug.sometimes);
        scenarios.any(|name| name == scenario)
    };
    bugs::record().iter().filter(shown).flat_map(|bug| {
        bug.releases.ranges().iter().flat_map(move |range| {
            let fixed = range.to.iter().map(move |to| (to, true, bug));
            std::iter::once((&range.from, false, bug)).chain(fixed)
        })
    })
}

impl BisectResult {
    fn text(&self) -> String {
        let Some(found) = &self.found else {
            let mut ends = self.releases.iter();
            return match ends.find(|end| end.passed_over.is_some()) {
                Some(end) => format!("nothing to compare: {} reached no verdict", end.version),
                None => "both ends behave alike; a rare failure may need more --runs".to_owned(),
            };
        };
        let mut text = format!("{}: {}", self.scenario, named(found.change, &found.first));
        if let Some(dir) = &found.dir {
            let (release, dir) = (&found.shown_by, dir.display());
            let _ = write!(text, "\n  {release} reproduced it in {dir}");
        }
        let (without, HitCount { shown, runs: all }) = (&found.not_shown_by, found.seen);
        let (held, all, chance) = (runs(found.held), runs(all), percent(found.chance_of_error));
        let mut more = vec![format!(
            "{without} did not in {held}. Affected releases reproduced it in {shown} of {all}, so the chance \
             that {without} is affected anyway is {chance}."
        )];
        let known = found.known.iter().filter_map(|id| bugs::find(id));
        more.extend(known.map(|bug| format!("This matches {bug}: {}.", bug.title)));
        let branch = |end: usize| {
            let version = &self.releases[end].version;
            (version.major, version.minor)
        };
        if branch(0) != branch(1) {
            more.push(
                "Releases were ordered by version. Branches get their fixes separately, so bisect \
                 each of them."
                    .to_owned(),
            );
        }
        for line in more.iter().flat_map(|part| reports::wrap(part, WIDTH - 2)) {
            let _ = write!(text, "\n  {line}");
        }
        text
    }
}

fn runs(count: u64) -> String {
    match count {
        1 => "1 run".to_owned(),
        count => format!("{count} runs"),
    }
}

fn percent(chance: f64) -> String {
    match chance * 100.0 {
        small if small < 0.1 => "below 0.1 %".to_owned(),
        other => format!("{other:.1} %"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_names_every_release_that_it_may_have_come_with() {
        let named = |patches: &[u64]| {
            let first = patches.iter().map(|patch| Version::new(3, 5, *patch));
            named(Direction::Introduced, &first.collect::<Vec<_>>())
        };
        assert_eq!(named(&[21]), "introduced in 3.5.21");
        assert_eq!(
            named(&[21, 22]),
            "introduced in 3.5.21 or 3.5.22 (the first could not be tested)"
        );
        assert_eq!(
            named(&[21, 22, 23]),
            "introduced in 3.5.21, 3.5.22 or 3.5.23 (the first two could not be tested)"
        );
        assert_eq!(
            named(&[21, 22, 23, 24]),
            "introduced in one of 3.5.21 to 3.5.24 (all but the last could not be tested)"
        );
    }
}
