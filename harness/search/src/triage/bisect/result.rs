//! The result of a bisection, as JSON and as text.

use std::path::PathBuf;

use checker::verdict::Verdict;
use reports::rows;
use runner::campaign::odds::HitCount;
use runner::system::console::short_path;
use scenarios::bugs::{self, Bug};
use semver::Version;
use serde::Serialize;

use super::search::{FailureDiff, ReleaseRuns, Search, count};

#[derive(Serialize)]
pub struct BisectResult {
    pub(super) scenario: String,
    /// Where the behaviour changes. `None` if the oldest and the newest release behave alike, or one of them reached no
    /// verdict.
    pub(super) found: Option<Boundary>,
    /// Whether the oldest and the newest release both fail.
    #[serde(skip)]
    pub(super) both_fail: bool,
    /// Every release that was tried, in the order of testing. The first two are the oldest and the newest of the range.
    pub releases: Vec<ReleaseRuns>,
    pub exit: u8,
}

/// The point in the release history at which the behaviour changes.
#[derive(Serialize)]
pub(super) struct Boundary {
    change: Direction,
    /// The releases that may have changed the behaviour. The last has the new behaviour; any others could not be
    /// tested.
    first: Vec<Version>,
    /// The last release that behaves like the oldest release of the range.
    last_before: Version,
    /// Of the two tested releases on either side of the change, the one with the failure. `not_shown_by` is the other.
    shown_by: Version,
    not_shown_by: Version,
    /// The probability that the release `not_shown_by` has the bug, although no run reproduced the bug on that release.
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

pub(super) fn row(tested: &ReleaseRuns, diff: Option<&FailureDiff>) -> String {
    let text = match &tested.passed_over {
        Some(why) => format!("skipped: {why}"),
        None => behaviour(tested, diff),
    };
    rows::labelled(&tested.version.to_string(), &text)
}

fn behaviour(tested: &ReleaseRuns, diff: Option<&FailureDiff>) -> String {
    let of = |verdict| {
        let runs = tested.runs.iter();
        runs.filter(|run| run.verdict == Some(verdict)).count() as u64
    };
    let shown = diff.map_or(0, |diff| tested.shown(diff));
    let (what, count) = match (diff, of(Verdict::Violated)) {
        (Some(diff), _) if shown > 0 && diff.broken(tested).is_empty() => {
            ("fails the step".to_owned(), shown)
        }
        (Some(diff), _) if shown > 0 => (
            format!("violates {}", diff.broken(tested).join(", ")),
            shown,
        ),
        (_, 0) => ("holds".to_owned(), of(Verdict::Holds)),
        (None, violated) => ("has violations".to_owned(), violated),
        (Some(_), violated) => ("has only other violations".to_owned(), violated),
    };
    format!("{what} in {count} of {}", runs(tested.runs.len() as u64))
}

impl Boundary {
    pub(super) fn new(
        scenario: &str,
        releases: &[ReleaseRuns],
        diff: &FailureDiff,
        search: &Search,
    ) -> Self {
        let (last, first) = (search.last(), search.first());
        let newest = first[first.len() - 1];
        let (shown_by, not_shown_by) = if diff.fixed {
            (last, newest)
        } else {
            (newest, last)
        };
        let tested = |version: &Version| releases.iter().find(|tested| tested.version == *version);
        let runs = tested(shown_by).map_or(&[][..], |tested| &tested.runs);
        let shows = runs.iter().find(|run| diff.shown_by(run));
        let held = tested(not_shown_by).map_or(0, |tested| tested.held(diff));
        let seen = count(releases, diff);
        let fits = |&(release, fixed, _): &Change| fixed == diff.fixed && first.contains(&release);
        let known = changes(scenario)
            .filter(fits)
            .filter(|(.., bug)| diff.is_bug(&bug.name(), releases));
        Self {
            change: if diff.fixed {
                Direction::Fixed
            } else {
                Direction::Introduced
            },
            last_before: last.clone(),
            shown_by: shown_by.clone(),
            not_shown_by: not_shown_by.clone(),
            chance_of_error: crate::triage::proof::FailureRate::Measured(seen).miss_chance(held),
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

/// A release, `true` if it fixed a known bug or `false` if it introduced it, and that bug.
type Change = (&'static Version, bool, &'static Bug);

/// The releases that introduced or fixed the known bugs that a scenario reproduces.
pub(super) fn changes(scenario: &str) -> impl Iterator<Item = Change> {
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
    pub fn text(&self) -> String {
        let Some(found) = &self.found else {
            let mut ends = self.releases.iter();
            return match ends.find(|end| end.passed_over.is_some()) {
                Some(end) => format!(
                    "? There is nothing to compare: {} reached no verdict.",
                    end.version
                ),
                None if self.both_fail => {
                    "? Both releases fail. Pass an older --from, or a newer --to.".to_owned()
                }
                None => {
                    "? Both releases behave alike. A rare failure may need more --runs.".to_owned()
                }
            };
        };
        let headline = format!(
            "The failure of {} was {}.",
            self.scenario,
            named(found.change, &found.first)
        );
        let (without, HitCount { shown, runs: all }) = (&found.not_shown_by, found.seen);
        let (held, all, chance) = (runs(found.held), runs(all), percent(found.chance_of_error));
        let mut more = vec![format!(
            "The chance that {without} has it too is {chance}: it passed {held}, and affected releases failed {shown} of {all}."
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
        let mut lines = vec![rows::headline('✓', &headline)];
        lines.extend(more.iter().map(|sentence| rows::note(sentence)));
        if let Some(dir) = &found.dir {
            lines.push(rows::path("Report", &short_path(dir).join("report.html")));
        }
        lines.join("\n")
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
