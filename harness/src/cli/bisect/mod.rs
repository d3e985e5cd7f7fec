//! `gauntlet bisect`: the first release that behaves otherwise.

mod search;

use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use checker::verdict::{Exit, Verdict};
use scenarios::Scenario;
use scenarios::bugs::{self, Bug};
use semver::Version;
use serde::Serialize;

use super::campaign::{Cell, Outcome, made};
use super::hunt::replay;
use super::odds::Count;
use super::usage;
use crate::conclusion::{Conclusion, Coverage};
use crate::console::{errln, outln};
use crate::hunt::sequence::Sequence;
use crate::install::{self, InstallError, Options, Wanted};
use crate::subject::{self, Subject, SubjectError};
use search::{FailureDiff, Found, Likely, Look, NO_VERDICT, Search, count, next_end};

pub(super) const EXAMPLES: &str = "\
Examples:
  gauntlet bisect defrag-snapshot --from 3.5.0 --to 3.5.37
  gauntlet bisect auth-txn-read --from 3.6 --to 3.7
  gauntlet bisect hunt/finds/NAME/requests.jsonl --from 3.6.0 --to 3.6

Runs the scenario on both ends. If one of them violates a guarantee that holds on the other, it
installs releases between them and names the first that behaves like the newer end. One violation
is enough; a release that passes is run until the chance of a miss is below 1 %, as far as --runs
allows. A release that cannot be installed is skipped, and named in the result.

Releases are ordered by version. Branches get their fixes separately, so bisect each of them.

Exit code 0: a release is named. 4: both ends behave alike, or the scenario cannot be run.";

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// The scenario by name (see `gauntlet list`), the path of a scenario file, or the requests.jsonl of a hunt's find.
    scenario: String,
    /// The older end, for example 3.5.0, or 3.5 for the newest of a branch.
    #[arg(long, value_name = "VERSION")]
    from: Wanted,
    /// The newer end.
    #[arg(long, value_name = "VERSION")]
    to: Wanted,
    /// Number of runs of each release at most.
    #[arg(long, default_value_t = 20, value_parser = clap::value_parser!(u64).range(1..=100_000))]
    runs: u64,
    /// The first run's seed, on every release.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Directory that run directories go to.
    #[arg(long, default_value = "runs")]
    out: PathBuf,
    /// Print one JSON object on standard output, and nothing else there.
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
            "--from {older} --to {newer}: --from names the older release"
        )));
    }
    let answer = bisect(args, &test, &options, [&older, &newer])?;
    match args.json {
        true => outln!("{}", serde_json::to_string(&answer)?),
        false => outln!("{}", answer.text()),
    }
    let releases = &answer.releases;
    let tested = releases.iter().filter(|look| look.passed_over.is_none());
    let coverage = Coverage::some_of(tested.count(), releases.len(), "release(s) tried");
    Ok(Conclusion::new(Exit::of(answer.exit), coverage).json(args.json))
}

fn bisect(
    args: &Args,
    test: &Test,
    options: &Options,
    ends: [&Version; 2],
) -> anyhow::Result<Answer> {
    let out = made(&args.out)?;
    let run = |look: &mut Look, subject: &Subject| {
        let seed = args.seed.wrapping_add(look.runs.len() as u64);
        let outcome = test.run(subject, seed, &out)?;
        errln!("etcd {}: {}", look.version, in_a_line(&outcome));
        look.add(outcome);
        anyhow::Ok(())
    };
    let say = |look: &Look, sign: Option<&FailureDiff>| {
        if !args.json {
            outln!("{}", row(look, sign));
        }
    };
    let subjects = [store(ends[0])?, store(ends[1])?];
    let mut looks = ends.map(Look::new);
    while let Some(end) = next_end(&looks, args.runs) {
        run(&mut looks[end], &subjects[end])?;
    }
    let sign = FailureDiff::between(&looks);
    for look in &looks {
        say(look, sign.as_ref());
    }
    let is_known = looks.iter().all(|end| end.passed_over.is_none());
    let mut answer = Answer {
        scenario: match test {
            Test::Scenario(scenario) => scenario.name.clone(),
            Test::Requests(_) => args.scenario.clone(),
        },
        found: None,
        releases: looks.into(),
        exit: Exit::NothingRan.code(),
    };
    let Some(sign) = sign.filter(|_| is_known) else {
        return Ok(answer);
    };

    let mut search = search(&answer.scenario, options, ends)?;
    while let Some(at) = search.next() {
        let mut look = Look::new(search.version(at));
        match store(&look.version) {
            Ok(subject) => {
                let seen = count(&answer.releases, &sign);
                while look.is_open(&sign, seen, args.runs) {
                    run(&mut look, &subject)?;
                }
                if look.shown(&sign) + look.held(&sign) == 0 {
                    look.passed_over.get_or_insert(NO_VERDICT.into());
                }
            }
            Err(SubjectError::Install(
                InstallError::NoSource { .. } | InstallError::NoRelease { .. },
            )) => {
                look.passed_over = Some("it could not be installed".to_owned());
            }
            Err(error) => return Err(error.into()),
        }
        say(&look, Some(&sign));
        let found = match &look.passed_over {
            Some(_) => Found::Nothing,
            None if (look.shown(&sign) > 0) == sign.fixed => Found::LikeOlder,
            None => Found::LikeNewer,
        };
        search.learn(at, found);
        answer.releases.push(look);
    }
    let found = Boundary::new(&answer.scenario, &answer.releases, &sign, &search);
    (answer.found, answer.exit) = (Some(found), Exit::Holds.code());
    Ok(answer)
}

/// What is between the ends, and where to look first.
fn search(scenario: &str, options: &Options, ends: [&Version; 2]) -> anyhow::Result<Search> {
    let known = install::releases(options);
    let listing = install::list(options)?;
    let installed = listing.installed.into_iter().map(|one| one.version);
    let listed = listing.installable.into_iter().map(|one| one.version);
    let listed = BTreeSet::from_iter(installed.chain(listed));
    let changes = BTreeSet::from_iter(changes(scenario).map(|(release, ..)| release));
    let next = |version: &Version| known.iter().find(|one| *one > version);
    let likely = |version: &Version| {
        let change =
            changes.contains(version) || next(version).is_some_and(|one| changes.contains(one));
        match change {
            true => Likely::Change,
            false if listed.contains(version) => Likely::Listed,
            false => Likely::Unlisted,
        }
    };
    Ok(Search::new(ends[0], ends[1], &known, likely))
}

fn store(version: &Version) -> Result<Subject, SubjectError> {
    let spec = format!("etcd@{version}");
    subject::resolve(&spec, &[], &mut |line| errln!("{line}"))
}

fn in_a_line(run: &Outcome) -> String {
    let (seed, seconds) = (&run.seed, run.time_to_verdict_ms as f64 / 1000.0);
    match &run.why {
        Some(why) => format!("seed {seed}: {why}"),
        None => format!("seed {seed}: {} after {seconds:.1} s", run.verdict_name()),
    }
}

/// The result of a search.
#[derive(Serialize)]
struct Answer {
    scenario: String,
    /// Nothing where both ends behave alike, or one says nothing.
    found: Option<Boundary>,
    /// Every release that was looked at, in that order; the older end first, then the newer.
    releases: Vec<Look>,
    exit: u8,
}

/// Where releases begin to behave otherwise.
#[derive(Serialize)]
struct Boundary {
    change: Direction,
    /// The first that behaves as the newer end, after those that may do so, too.
    first: Vec<Version>,
    /// The last release that behaves as the older end.
    last_before: Version,
    /// The release next to the change that shows it, and the one that does not.
    shown_by: Version,
    not_shown_by: Version,
    /// The chance that the latter has it all the same.
    chance_of_error: f64,
    /// The known bugs that fit, by their ids.
    known: Vec<&'static str>,
    /// How often releases that have it showed it.
    #[serde(skip)]
    seen: Count,
    /// In how many runs the release that does not show it did not.
    #[serde(skip)]
    held: u64,
    /// A run that shows it.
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

/// Columns that text keeps to.
const WIDTH: usize = 80;

/// The row of a release.
fn row(look: &Look, sign: Option<&FailureDiff>) -> String {
    let text = match &look.passed_over {
        Some(why) => format!("skipped: {why}"),
        None => behaviour(look, sign),
    };
    let lines = reports::wrap(&text, WIDTH - 11).join(&format!("\n{:11}", ""));
    format!("  {:<8} {lines}", look.version.to_string())
}

fn behaviour(look: &Look, sign: Option<&FailureDiff>) -> String {
    let of = |verdict| {
        let runs = look.runs.iter().filter(|run| run.verdict == Some(verdict));
        runs.count() as u64
    };
    let shown = sign.map_or(0, |sign| look.shown(sign));
    let (what, count) = match (sign, of(Verdict::Violated)) {
        (Some(sign), _) if shown > 0 => {
            (format!("violates {}", sign.broken(look).join(", ")), shown)
        }
        (_, 0) => ("holds".to_owned(), of(Verdict::Holds)),
        (_, violated) => ("violates only what both ends violate".to_owned(), violated),
    };
    format!("{what} in {count} of {}", runs(look.runs.len() as u64))
}

impl Boundary {
    fn new(scenario: &str, looks: &[Look], sign: &FailureDiff, search: &Search) -> Self {
        let (last, first) = (search.last(), search.first());
        let newest = first[first.len() - 1];
        let (shown_by, not_shown_by) = match sign.fixed {
            true => (last, newest),
            false => (newest, last),
        };
        let look = |version: &Version| looks.iter().find(|look| look.version == *version);
        let runs = look(shown_by).map_or(&[][..], |look| &look.runs);
        let shows = runs.iter().find(|run| sign.shown_by(run));
        let held = look(not_shown_by).map_or(0, |look| look.held(sign));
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

/// `fixed in 3.5.22 or 3.5.23 (the first could not be tested)`.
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

/// A release that introduced a known bug, or that fixed it.
type Change = (&'static Version, bool, &'static Bug);

/// The releases that introduced or fixed the bugs that a scenario is known to show.
fn changes(scenario: &str) -> impl Iterator<Item = Change> {
    let shown = move |bug: &&Bug| {
        let mut scenarios = bug.scenarios.iter().chain(&bug.sometimes);
        scenarios.any(|one| one == scenario)
    };
    bugs::record().iter().filter(shown).flat_map(|bug| {
        bug.releases.ranges().iter().flat_map(move |range| {
            let fixed = range.to.iter().map(move |to| (to, true, bug));
            std::iter::once((&range.from, false, bug)).chain(fixed)
        })
    })
}

impl Answer {
    fn text(&self) -> String {
        let Some(found) = &self.found else {
            let mut ends = self.releases.iter();
            return match ends.find(|end| end.passed_over.is_some()) {
                Some(end) => format!("nothing to compare: {} reached no verdict", end.version),
                None => "both ends behave alike; what is rare may need more --runs".to_owned(),
            };
        };
        let mut text = format!("{}: {}", self.scenario, named(found.change, &found.first));
        if let Some(dir) = &found.dir {
            let _ = write!(text, "\n  {} shows it in {}", found.shown_by, dir.display());
        }
        let (without, Count { shown, runs: all }) = (&found.not_shown_by, found.seen);
        let (held, all, chance) = (runs(found.held), runs(all), percent(found.chance_of_error));
        let mut more = vec![format!(
            "{without} did not in {held}. Releases that have it showed it in {shown} of {all}, so the chance \
             that {without} has it all the same is {chance}."
        )];
        let known = found.known.iter().filter_map(|id| bugs::find(id));
        more.extend(known.map(|bug| format!("That fits {bug}: {}.", bug.title)));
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
