//! Checks a run directory. This needs no cluster and no runtime.
//!
//! [`StoredRun::read`] loads the records, and [`StoredRun::judge`] checks them. The result, [`Judged`], has the verdict,
//! and derives the summary, the measurements and the result files from it. The functions of this module are shorthands
//! for those steps.
//!
//! ```no_run
//! use std::path::Path;
//!
//! use checker::history::Folder;
//! use runner::judging::{Sealed, StoredRun};
//!
//! let dir = Path::new("runs/latest");
//! let stored = StoredRun::read(dir, Folder::Dir(dir), Sealed::Rechecked)?;
//! let judged = stored.judge()?;
//! println!("{}", judged.judgement.summary);
//! judged.write(false)?;
//! # Ok::<(), anyhow::Error>(())
//! ```

pub(crate) mod command;
mod comparisons;
mod conformance;
pub mod expiry;
mod known_bugs;
mod known_file;
pub mod measurements;
mod member_files;
mod raft_states;
mod results;
pub mod sealed;
pub mod search;
mod segment;
pub mod state;
mod story;
mod target;
mod test_record;
pub mod twin;
mod wal;
mod wrong_writes;

use std::io::ErrorKind;
use std::path::Path;
use std::time::Duration;

use anyhow::Context as _;
use checker::history::{CrashStates, Folder, ObservationRecord, read_text};
use checker::known::fixed;
use checker::linearizable;
use checker::run::{ApiArea, Run};
use checker::verdict::{Finding, FindingKind, Guarantee, Judgement};
use reports::Story;
use scenarios::bugs;
use scenarios::plan::Plan;
use serde::de::DeserializeOwned;
use tracing::debug;

use self::comparisons::Evidence;
pub use self::comparisons::{EVIDENCE, TWIN};
pub use self::known_file::use_known_file;
pub(crate) use self::member_files::{blocked_functions, member_dirs};
pub use self::results::Judged;
use self::search::SearchTimer;
pub use self::segment::Sealed;
use self::segment::Segment;
pub(crate) use self::segment::judge_sealed;
pub use self::target::{TARGET, read_target, write_target};
pub use self::test_record::{TEST_RECORD, read_test_record, write_test_record};
pub use self::wal::WAL_ENTRIES;
use crate::BUILD;
use crate::system::usage::usage;

/// The records of a run directory or archive. Of a long run, these are the records of the segment that decides its
/// verdict.
pub struct StoredRun<'a> {
    dir: &'a Path,
    folder: Folder<'a>,
    segment: Segment,
    areas: Option<&'a [ApiArea]>,
}

impl<'a> StoredRun<'a> {
    /// Reads the files of `folder`, which may be an archive. `dir` is the name to display. Fails if a stream is
    /// malformed or was written by a newer build.
    pub fn read(dir: &'a Path, folder: Folder<'a>, sealed: Sealed) -> anyhow::Result<Self> {
        Self::read_with_timeout(dir, folder, sealed, search::TIMEOUT)
    }

    /// Like [`Self::read`], with another time limit for the search in each segment.
    pub fn read_with_timeout(
        dir: &'a Path,
        folder: Folder<'a>,
        sealed: Sealed,
        timeout: Duration,
    ) -> anyhow::Result<Self> {
        debug!(dir = %dir.display(), "reading a run");
        let segment = Segment::decisive(dir, folder, sealed, timeout)?;
        segment.recorded.judgeable()?;
        Ok(Self {
            dir,
            folder,
            segment,
            areas: None,
        })
    }

    /// Reads a run directory, and trusts the stored verdicts of its sealed segments.
    pub(crate) fn as_stored(dir: &'a Path) -> anyhow::Result<Self> {
        Self::read(dir, Folder::Dir(dir), Sealed::Stored)
    }

    /// Checks the records. Writes nothing.
    pub fn judge(&self) -> anyhow::Result<Judged<'_>> {
        let records = self.segment.recorded.history.list.len();
        debug!(records, "checking the history");
        let mut run = self.segment.pair();
        if let Some(areas) = self.areas {
            run.conformance.areas = areas.to_vec();
        }
        let seen = comparisons::find_violations(&run, self.folder)?;
        let own = judge_segment(&self.segment, &mut run, seen);
        let judgement = checker::segments::conclude(&run, own);
        Judged::new(self, run, judgement)
    }

    /// Takes a stored verdict for these records, and checks nothing.
    fn with_verdict(&self, judgement: &Judgement) -> anyhow::Result<Judged<'_>> {
        Judged::new(self, self.segment.pair(), judgement.clone())
    }
}

/// Checks a run directory, and returns the verdict with its summary.
pub fn judge(dir: &Path) -> anyhow::Result<(Judgement, Story)> {
    let stored = StoredRun::read(dir, Folder::Dir(dir), Sealed::Rechecked)?;
    let judged = stored.judge()?;
    let story = judged.story()?;
    Ok((judged.judgement, story))
}

/// Like [`judge`], and also writes the result files with [`Judged::write`].
pub fn judge_and_write(dir: &Path, typed: bool) -> anyhow::Result<(Judgement, Story)> {
    let stored = StoredRun::read(dir, Folder::Dir(dir), Sealed::Rechecked)?;
    stored.judge()?.write(typed)
}

/// Returns only the verdict of a run directory. Sealed segments of a long run are not checked again.
pub fn judgement(dir: &Path) -> anyhow::Result<Judgement> {
    Ok(StoredRun::as_stored(dir)?.judge()?.judgement)
}

/// Like [`judgement`], as if the store were declared to conform in exactly these areas.
pub fn judgement_assuming(dir: &Path, areas: &[ApiArea]) -> anyhow::Result<Judgement> {
    let mut stored = StoredRun::as_stored(dir)?;
    stored.areas = Some(areas);
    Ok(stored.judge()?.judgement)
}

/// The index of the window to report first, once `states` is added to the records in `dir`. A build may lack a fix, so a
/// window that matches no bug of any release is preferred.
pub(crate) fn leading_window(dir: &Path, states: &CrashStates) -> Option<usize> {
    let mut stored = StoredRun::as_stored(dir).ok()?;
    let observations = &mut stored.segment.recorded.observations.list;
    observations.push(ObservationRecord::CrashStates(Box::new(states.clone())));
    let Judged { judgement, run, .. } = stored.judge().ok()?;
    let mut checks = judgement.checks.iter();
    let check = checks.find(|check| check.guarantee == Guarantee::Recovers)?;
    let fixed_bugs = bugs::fixed_in_store(&stored.segment.plan);
    let is_unexplained = |finding: &&Finding| {
        finding.kind.is_some()
            && finding.issue.is_none()
            && fixed::matching(&run, &judgement, check.guarantee, finding, &fixed_bugs).is_empty()
    };
    let unexplained = check.findings.iter().filter(is_unexplained);
    // A missing sync names the mistake itself, and bad states only its effect.
    let is_effect = |finding: &&Finding| finding.finding_kind() != Some(FindingKind::MissingSync);
    let unexplained = unexplained.min_by_key(is_effect);
    let leading = unexplained
        .or(check.findings.first())?
        .crash_window(states)?;
    states.windows.iter().position(|window| window == leading)
}

/// Writes `story.json`, `witness.txt` and `report.html` for a stored verdict.
pub fn write_report(dir: &Path, judgement: &Judgement) -> anyhow::Result<Story> {
    let stored = StoredRun::as_stored(dir)?;
    let judged = stored.with_verdict(judgement)?;
    judged.write_pages(&judged.measurements(), false)
}

/// Like [`write_report`], but writes nothing.
pub fn summarize(dir: &Path, judgement: &Judgement) -> anyhow::Result<Story> {
    StoredRun::as_stored(dir)?.with_verdict(judgement)?.story()
}

/// Renders the report of a stored verdict from the files in `folder` alone, so without the members' logs. `dir` is the
/// name to display.
pub fn render_report(
    dir: &Path,
    folder: Folder<'_>,
    judgement: &Judgement,
) -> anyhow::Result<String> {
    let stored = StoredRun::read(dir, folder, Sealed::Stored)?;
    stored.with_verdict(judgement)?.html_without_logs()
}

/// The step limit of the linearizability search for a hunt session.
const HUNT_STEPS_MAX: u64 = 300_000;

/// `None` if the run has no file of this name.
fn read_optional_json<T: DeserializeOwned>(
    folder: Folder<'_>,
    name: &'static str,
) -> anyhow::Result<Option<T>> {
    match folder.read_text(name) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(None),
        text => serde_json::from_str(&text.context(name)?)
            .map(Some)
            .map_err(|error| usage(format!("{name} is malformed: {error}; copy the run again"))),
    }
}

/// Judges one segment, without the verdicts of those before it. If the WALs have evidence on its violations, judges it again.
fn judge_segment<'a>(segment: &'a Segment, run: &mut Run<'a>, seen: Evidence) -> Judgement {
    let judgement = judge_records(segment, run, seen.clone());
    // After a cluster was replaced, the WALs are those of another one.
    let (None, [], Some(dir)) = (&segment.wal, &segment.abandoned[..], &segment.dir) else {
        return judgement;
    };
    let entries = wal::read_from_members(dir, run, &judgement);
    if entries.is_empty() {
        return judgement;
    }
    let conformance = run.conformance.clone();
    *run = segment.pair();
    run.conformance = conformance;
    run.wal = entries;
    judge_records(segment, run, seen)
}

fn judge_records(segment: &Segment, run: &mut Run<'_>, seen: Evidence) -> Judgement {
    let plan = &segment.plan;
    run.about.releases = known_bugs::member_releases(plan, run);
    let usual = linearizable::Options::default();
    let steps_max = if plan.is_hunt() {
        // Hunt sequences are short. A longer search means a store so broken that other checks report it too.
        HUNT_STEPS_MAX
    } else if test_record::is_test(run.recorded) {
        checker::harm::search_steps_max(run)
    } else {
        usual.steps_max
    };
    let timer = SearchTimer::start(segment.timeout);
    let linearizable = linearizable::Options {
        steps_max,
        stop: Some(&timer.stop),
        ..usual
    };
    let options = checker::judge::Options {
        linearizable,
        seen,
        limits: measurements::check_limits(plan, run, &segment.earlier_totals()),
        tests: plan
            .tests
            .iter()
            .copied()
            .chain((plan.cluster.crash_states > 0).then_some(Guarantee::Recovers))
            .collect(),
        build: BUILD.to_owned(),
        planted: plan.planted.iter().map(bugs::describe).collect(),
        bugs: known_bugs::of_plan(plan),
        ..Default::default()
    };
    let mut discarded = Vec::new();
    for records in &segment.abandoned {
        let mut history = segment.pair_records(records);
        history.about.releases.clone_from(&run.about.releases);
        discarded.push(history);
    }
    let mut judgement = checker::judge::judge_with_discarded(run, &mut discarded, &options);
    count_digested(run, &mut judgement);
    judgement
}

/// Adds the preloaded keys that the checks of the members' content judged through their representatives.
fn count_digested(run: &Run<'_>, judgement: &mut Judgement) {
    let digested = run.preload().map_or(0, |preload| preload.digested as usize);
    for check in &mut judgement.checks {
        if matches!(check.guarantee, Guarantee::Durable | Guarantee::Converges)
            && !check.coverage.judged.is_empty()
        {
            check.coverage.add_judged(digested, "digested key-value");
        }
    }
}

/// Reads `plan.toml`. Fails if it is missing, malformed or cannot be run.
pub fn read_plan(dir: &Path) -> anyhow::Result<Plan> {
    plan_in(dir, Folder::Dir(dir))
}

fn plan_in(dir: &Path, folder: Folder<'_>) -> anyhow::Result<Plan> {
    let path = dir.join("plan.toml");
    let text = folder
        .read_text("plan.toml")
        .with_context(|| format!("cannot read {}", path.display()))?;
    Ok(Plan::from_toml(&path.display().to_string(), &text)?)
}

pub fn read_verdict(dir: &Path) -> anyhow::Result<Judgement> {
    let path = dir.join("verdict.json");
    let text = read_text(&path).with_context(|| {
        let advice = if path.exists() {
            ""
        } else {
            ": run gauntlet check --write on the run directory first"
        };
        format!("cannot read {}{advice}", path.display())
    })?;
    Judgement::read(text.as_bytes()).with_context(|| format!("{} is malformed", path.display()))
}

/// Whether the member with this number, counted from 1, runs the second of the two stores in a mixed cluster.
pub fn runs_second_store(number: u32) -> bool {
    number.is_multiple_of(2)
}
