//! Describes the failures that are not differences, and keeps a run for each.
//!
//! Whether a failure ends as a warning is known only after later runs. So a run that has failures is not deleted when the
//! scheduler is done with it, but once no sentence needs it.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use reports::suite::comparison::record::{Build, RecordedFailure, Resolution, RunRecord};
use runner::judging;
use runner::run::remove_data;

use crate::compare::Options;
use crate::compare::ledger::Ledger;
use crate::compare::observation::Observation;

struct FailedRun {
    plan: u64,
    scenario: String,
    /// Each with its description. Empty for the base build.
    failures: Vec<(RecordedFailure, String)>,
    dir: Option<PathBuf>,
    /// Whether the scheduler is done with the directory.
    is_released: Arc<AtomicBool>,
    is_cited: bool,
}

/// A failure to describe, with the first run that had it.
struct Example<'a> {
    run: &'a FailedRun,
    failure: &'a RecordedFailure,
    text: &'a str,
}

pub(crate) struct FailedRuns<'a> {
    options: &'a Options<'a>,
    runs: Vec<FailedRun>,
}

fn known_bug(failure: &RecordedFailure) -> Option<&String> {
    if failure.has_listed_cause {
        failure.violation.as_ref()?.known.first()
    } else {
        None
    }
}

impl<'a> FailedRuns<'a> {
    pub(crate) fn new(options: &'a Options<'a>) -> Self {
        Self {
            options,
            runs: Vec::new(),
        }
    }

    /// Takes over the deletion of a run, if it has failures.
    pub(crate) fn add(&mut self, record: &RunRecord, run: &mut Observation) {
        if record.failures.is_empty() {
            return;
        }
        let describe = |failure: &RecordedFailure| {
            let (_, signal) = run.signals.iter().find(|(id, _)| id.is_id_of(failure))?;
            Some((
                failure.clone(),
                signal.text.trim_end_matches('.').to_owned(),
            ))
        };
        let is_released = Arc::new(AtomicBool::new(run.dir.is_none()));
        self.runs.push(FailedRun {
            plan: record.plan,
            scenario: record.scenario.clone(),
            failures: match record.build {
                Build::New => record.failures.iter().filter_map(describe).collect(),
                Build::Base => Vec::new(),
            },
            dir: run.dir.clone(),
            is_released: is_released.clone(),
            is_cited: false,
        });
        run.is_released = Some(is_released);
    }

    /// Keeps the run in `dir`, and returns a sentence that names it, after a space.
    pub(crate) fn cite(&mut self, dir: Option<&Path>) -> String {
        let Some(dir) = dir.filter(|dir| dir.exists()) else {
            return String::new();
        };
        for run in &mut self.runs {
            run.is_cited |= run.dir.as_deref() == Some(dir);
        }
        let within = dir.strip_prefix(self.options.out).unwrap_or(dir);
        format!(
            " Its run is {}",
            self.options.shown_out.join(within).display()
        )
    }

    /// One for each scenario and known bug or other failure. A run's further failures are likely consequences of its first.
    fn examples(&self, ledger: &Ledger, resolution: Resolution) -> Vec<Example<'_>> {
        let mut seen = BTreeSet::new();
        let mut examples = Vec::new();
        for run in &self.runs {
            let entries = ledger.entries_of(run.plan);
            let mut causes = BTreeSet::new();
            for (failure, text) in &run.failures {
                let bug = known_bug(failure);
                if entries
                    .iter()
                    .any(|entry| entry.resolution == resolution && entry.failure == *failure)
                    && seen.insert((&run.scenario, bug.unwrap_or(&failure.id)))
                    && causes.insert(bug)
                {
                    examples.push(Example { run, failure, text });
                }
            }
        }
        examples
    }

    /// Deletes the released runs that no sentence needs. An open failure may still become a warning.
    pub(crate) fn prune(&mut self, ledger: &Ledger) -> std::io::Result<()> {
        let mut seen = BTreeSet::new();
        let is_unneeded = |run: &mut FailedRun| {
            let mut is_needed = run.is_cited || !run.is_released.load(Ordering::Relaxed);
            for entry in ledger.entries_of(run.plan) {
                let plan = match entry.resolution {
                    Resolution::Open => Some(entry.plan),
                    Resolution::Cleared => None,
                    Resolution::Shared | Resolution::Accepted => continue,
                };
                let name = known_bug(&entry.failure).unwrap_or(&entry.failure.id);
                is_needed |= run.failures.iter().any(|(own, _)| *own == entry.failure)
                    && seen.insert((plan, &entry.scenario, name));
            }
            !is_needed
        };
        let unneeded = self.runs.extract_if(.., is_unneeded);
        unneeded
            .filter_map(|run| run.dir)
            .try_for_each(std::fs::remove_dir_all)
    }

    /// The scenario and a sentence for each failure that rules out a pass so far.
    pub(crate) fn describe_open(&self, ledger: &Ledger) -> Vec<(&str, String)> {
        let examples = self.examples(ledger, Resolution::Open).into_iter();
        examples
            .map(|Example { run, text, .. }| {
                (
                    run.scenario.as_str(),
                    format!("The new build failed {}: {text}.", run.scenario),
                )
            })
            .collect()
    }

    /// Returns a warning for each failure that only the new build had, and that does not rule out a pass. Completes the
    /// cited runs, and deletes the others.
    pub(crate) fn finish(mut self, ledger: &Ledger) -> anyhow::Result<Vec<String>> {
        let mut cleared = Vec::new();
        for Example { run, failure, text } in self.examples(ledger, Resolution::Cleared) {
            let scenario = &run.scenario;
            let sentence = match known_bug(failure) {
                Some(bug) if failure.only_resembles => format!(
                    "The new build failed {scenario} once in a way that resembles {bug}, and passed its retests."
                ),
                Some(bug) => {
                    format!("The new build had {bug} in {scenario}, a known bug of base's release.")
                }
                None => {
                    format!("The new build failed {scenario} once, and passed its retests: {text}.")
                }
            };
            cleared.push((sentence, run.dir.clone()));
        }
        let warnings = cleared
            .into_iter()
            .map(|(sentence, dir)| sentence + &self.cite(dir.as_deref()))
            .collect();
        for run in self.runs {
            // A run that is not released belongs to a difference.
            let (Some(dir), true) = (run.dir, run.is_released.load(Ordering::Relaxed)) else {
                continue;
            };
            if run.is_cited {
                if let Err(error) = judging::judge_and_write(&dir, false) {
                    tracing::debug!("a warning's run has no report: {error:#}");
                }
                // Preallocated WALs would add hundreds of megabytes to the artifact of a job that passes.
                remove_data(&dir)?;
            } else {
                std::fs::remove_dir_all(dir)?;
            }
        }
        Ok(warnings)
    }
}
