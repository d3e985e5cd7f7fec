//! Demonstrates known bugs by running the affected release.

use std::collections::BTreeMap;
use std::fmt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use checker::verdict::Known;
use runner::campaign::{Cell, Jobs, create_output_dir, run};
use runner::judging;
use runner::run::progress::Progress;
use runner::run::{Interrupted, Outcome};
use runner::subject::Subject;
use runner::system::console::{causes, errln};
use scenarios::Scenario;
use scenarios::bugs::Bug;
use serde::Serialize;

use crate::audit::AffectingBug;

/// The total time limit for reproducing all bugs.
const LIMIT: Duration = Duration::from_secs(120);
/// The assumed duration of a scenario that has not run yet.
const DEFAULT_DURATION: Duration = Duration::from_secs(15);
const RUNS_MAX: u64 = 3;

#[derive(Clone, Debug, PartialEq, Serialize)]
#[serde(tag = "result", rename_all = "snake_case")]
pub(crate) enum Proof {
    /// A run had a violation that matches this bug and no other known bug.
    Proven {
        scenario: String,
        time_to_verdict_ms: u64,
        dir: PathBuf,
    },
    /// The bug did not reproduce in `runs` runs of its scenario.
    NotShown {
        scenario: String,
        runs: u64,
    },
    NotProvable {
        why: String,
    },
}

impl Proof {
    pub(crate) fn is_proven(&self) -> bool {
        matches!(self, Self::Proven { .. })
    }
}

impl fmt::Display for Proof {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Proven {
                scenario,
                time_to_verdict_ms,
                ..
            } => {
                let seconds = *time_to_verdict_ms as f64 / 1000.0;
                write!(f, "proven by {scenario} in {seconds:.1} s")
            }
            Self::NotShown { scenario, runs: 1 } => {
                write!(f, "not reproduced in 1 run of {scenario}")
            }
            Self::NotShown { scenario, runs } => {
                write!(f, "not reproduced in {runs} runs of {scenario}")
            }
            Self::NotProvable { why } => write!(f, "not provable here: {why}"),
        }
    }
}

struct Task {
    scenario: Scenario,
    runs: u64,
    /// The expected duration of one run.
    takes: Duration,
}

/// Runs the bugs' scenarios in parallel until each bug reproduces or a limit is reached, and records the result in each
/// element of `rows`.
pub(crate) fn prove(
    subject: &Subject,
    rows: &mut [AffectingBug],
    out: &Path,
    quiet: bool,
) -> anyhow::Result<()> {
    let mut tasks = BTreeMap::new();
    for row in &mut *rows {
        match scenario_of(row.bug) {
            Ok(name) => {
                let scenario = scenarios::find(name)?;
                let (runs, takes) = (0, DEFAULT_DURATION);
                tasks.insert(
                    name,
                    Task {
                        scenario,
                        runs,
                        takes,
                    },
                );
            }
            Err(why) => row.proof = Some(Proof::NotProvable { why }),
        }
    }
    if !quiet {
        let (count, version) = (tasks.len(), &subject.pin.version);
        errln!("gauntlet: running {count} scenarios on etcd {version}");
    }
    let (out, began) = (create_output_dir(out)?, Instant::now());
    let make = |task: &mut Task| {
        let start = Instant::now();
        if task.runs == RUNS_MAX || began.elapsed() + task.takes >= LIMIT {
            return Ok(None);
        }
        task.runs += 1;
        let outcome = match Cell::new(&task.scenario, subject, task.runs, &out).prepare() {
            // A scenario may need another release that cannot be installed. The other proofs still stand.
            Err(error) if !error.is::<Interrupted>() => Outcome {
                why: Some(causes(&error)),
                ..Outcome::default()
            },
            prepared => prepared?.run(&Progress::new("", true))?,
        };
        task.takes = start.elapsed();
        Ok(Some(outcome))
    };
    let done = |task: Task, outcome: Option<Outcome>| {
        let dir = outcome.as_ref().and_then(|run| run.dir.as_deref());
        let known = dir.map_or(Ok(Vec::new()), |dir| {
            judging::read_verdict(dir).map(|judged| judged.known)
        })?;
        let scenario = &task.scenario.name;
        let violation = outcome.as_ref().and_then(describe_new_violation);
        if let Some(violation) = &violation {
            errln!("gauntlet: {violation}");
        }
        let (mut is_proven, mut is_open) = (false, false);
        for row in rows.iter_mut().filter(|row| row.proof.is_none()) {
            if row.bug.shown_by() != Some(scenario) {
                continue;
            }
            let is_match = |known: &Known| known.issue == row.bug.name() && !known.ambiguous;
            let proof = task.proof(outcome.as_ref(), known.iter().any(is_match));
            is_proven |= proof.as_ref().is_some_and(Proof::is_proven);
            is_open |= proof.is_none();
            if let (Some(proof), false) = (&proof, quiet) {
                errln!("gauntlet: {}: {proof}", row.bug);
            }
            row.proof = proof;
            row.has_new_violation = violation.is_some();
        }
        match outcome {
            Some(mut run) if !is_proven && run.broken.is_empty() => run.remove()?,
            _ => {}
        }
        Ok(is_open.then_some(task))
    };
    run(Jobs::AsFit, &out, tasks.into_values(), make, done)
}

impl Task {
    /// Decides a bug's result after `run`, or after its last run if `run` is `None`. Returns `None` if another run is
    /// needed.
    fn proof(&self, run: Option<&Outcome>, is_reproduced: bool) -> Option<Proof> {
        let (scenario, runs) = (self.scenario.name.clone(), self.runs);
        let seconds = LIMIT.as_secs();
        Some(match run {
            None if runs == 0 => Proof::NotProvable {
                why: format!("the limit of {seconds} s expired before {scenario} could run"),
            },
            None => Proof::NotShown { scenario, runs },
            Some(run) => match (&run.why, &run.dir) {
                (Some(why), _) => Proof::NotProvable {
                    why: format!("{scenario}: {why}"),
                },
                (None, Some(dir)) if is_reproduced => Proof::Proven {
                    scenario,
                    time_to_verdict_ms: run.time_to_verdict_ms,
                    dir: dir.clone(),
                },
                _ => Proof::NotProvable {
                    why: describe_new_violation(run)?,
                },
            },
        })
    }
}

/// Describes a run's crash, hang or other violation that no known bug explains, if it has one.
fn describe_new_violation(run: &Outcome) -> Option<String> {
    let report = run.dir.as_ref()?.join("report.html");
    let (scenario, sentence) = (&run.scenario, &run.sentence);
    (run.new > 0).then(|| {
        format!(
            "{scenario} had a violation that matches no known bug: {sentence} See {}",
            report.display()
        )
    })
}

/// The scenario that reliably reproduces a bug, or why there is none.
fn scenario_of(bug: &'static Bug) -> Result<&'static str, String> {
    bug.shown_by().ok_or_else(|| match bug.sometimes.first() {
        Some(name) => format!("it reproduces too rarely in {name}"),
        None => "no scenario reproduces it yet".into(),
    })
}
