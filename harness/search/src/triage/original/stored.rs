//! Finds the runs and jobs below a directory.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use checker::history::limits::DIRS_MAX;
use checker::history::read_text;
use checker::history::words::printable;
use checker::verdict::Exit;
use reports::suite::comparison::Comparison;
use reports::suite::{self, Suite};
use runner::run::archive::has_archive_name;
use runner::run::run_dir;
use runner::system::usage::usage;
use serde::Deserialize;
use serde::de::IgnoredAny;
use walkdir::WalkDir;

use super::is_run;

pub(super) const RESULTS: &str = "results.json";

/// Reads the results in a job's directory. `None` if they are another tool's.
pub(super) fn read_results(job: &Path) -> anyhow::Result<Option<(Suite, Option<Comparison>)>> {
    #[derive(Deserialize)]
    struct Parts<C> {
        cells: Option<IgnoredAny>,
        comparison: Option<C>,
    }
    let file = job.join(RESULTS);
    let read = || {
        let text = read_text(&file)?;
        if !text.trim_start().starts_with('{')
            || serde_json::from_str::<Parts<IgnoredAny>>(&text)?
                .cells
                .is_none()
        {
            return Ok(None);
        }
        let suite: Suite = serde_json::from_str(&text)?;
        anyhow::ensure!(suite.major <= suite::MAJOR, "a newer gauntlet wrote it");
        let parts: Parts<Comparison> = serde_json::from_str(&text)?;
        Ok(Some((suite, parts.comparison)))
    };
    read().map_err(|error: anyhow::Error| {
        let file = printable(&file.to_string_lossy());
        usage(format!(
            "cannot read {file}: {error}; pass the directory of one run"
        ))
    })
}

/// The runs below a directory. Each list is in the order of its paths.
pub struct StoredRuns {
    pub jobs: Vec<StoredJob>,
    /// The runs outside the jobs' directories.
    pub others: Vec<PathBuf>,
    /// The archives outside the runs' directories. No job writes one there, and each may be another run.
    pub archives: Vec<PathBuf>,
}

pub struct StoredJob {
    pub dir: PathBuf,
    pub exit: Exit,
    /// The runs that the job's results name. Those of a suite also have each run's exit code.
    pub runs: Vec<(PathBuf, Option<Exit>)>,
    /// The number of runs that the results name, but that are gone.
    pub missing: usize,
    /// The number of runs in `dir` that the results do not name, such as those of an earlier job.
    pub unrelated: usize,
}

/// `None` if `root` is a run itself, or has neither runs nor a job's results.
pub fn runs_below(root: &Path) -> anyhow::Result<Option<StoredRuns>> {
    let Contents {
        mut runs,
        job_dirs,
        mut archives,
    } = Contents::find(root)?;
    runs.sort();
    archives.sort();
    let mut jobs = Vec::new();
    // A job's directory can contain another job's.
    for dir in job_dirs.iter().rev() {
        let Some((suite, comparison)) = read_results(&root.join(dir))? else {
            continue;
        };
        let cell_runs = suite.cells.iter().flat_map(|cell| &cell.runs);
        let differences = comparison.iter().flat_map(|all| &all.differences);
        let listed: BTreeMap<_, _> = differences
            .flat_map(|difference| [(&difference.new_dir, None), (&difference.base_dir, None)])
            .chain(cell_runs.map(|run| (&run.dir, Some(Exit::of(run.exit)))))
            .filter_map(|(run, exit)| Some((dir.join(run.as_ref()?), exit)))
            .collect();
        // A finding whose requests are withheld has no run.
        let is_of_hunt = |run: &PathBuf| {
            let mut findings = suite.find_dirs.iter();
            findings.any(|finding| run.starts_with(dir.join(finding)))
        };
        let (own, unrelated): (Vec<_>, Vec<_>) = runs
            .extract_if(.., |run| run.starts_with(dir))
            .partition(|run| listed.contains_key(run) || is_of_hunt(run));
        jobs.push(StoredJob {
            dir: root.join(dir),
            exit: Exit::of(suite.exit),
            runs: own
                .iter()
                .map(|run| (root.join(run), listed.get(run).copied().flatten()))
                .collect(),
            missing: listed.keys().filter(|run| !own.contains(run)).count(),
            unrelated: unrelated.len(),
        });
    }
    if is_run(root) || (runs.is_empty() && jobs.is_empty()) {
        return Ok(None);
    }
    jobs.reverse();
    let others = runs.iter().map(|run| root.join(run)).collect();
    Ok(Some(StoredRuns {
        jobs,
        others,
        archives,
    }))
}

/// What is below a directory, other than the files of runs.
#[derive(Default)]
pub(super) struct Contents {
    /// Relative to the directory.
    pub(super) runs: Vec<PathBuf>,
    /// The directories with a job's results, also relative.
    pub(super) job_dirs: BTreeSet<PathBuf>,
    archives: Vec<PathBuf>,
}

impl Contents {
    /// Links are not followed.
    pub(super) fn find(root: &Path) -> anyhow::Result<Self> {
        let mut contents = Self::default();
        let mut entries = WalkDir::new(root).into_iter();
        let mut dirs = 0;
        while let Some(entry) = entries.next() {
            let Ok(entry) = entry else { continue };
            if !entry.file_type().is_dir() {
                if has_archive_name(entry.path()) {
                    contents.archives.push(entry.into_path());
                }
                continue;
            }
            if dirs > DIRS_MAX {
                return Err(usage(format!(
                    "{} has more than {DIRS_MAX} directories: pass the --out directory of a job",
                    root.display()
                )));
            }
            dirs += 1;
            let dir = entry.relative_path().to_owned();
            if is_run(entry.path()) {
                entries.skip_current_dir();
                if !run_dir::is_copied_link(entry.path()) {
                    contents.runs.push(dir);
                }
            } else if entry.path().join(RESULTS).is_file() {
                contents.job_dirs.insert(dir);
            }
        }
        Ok(contents)
    }
}
