//! Runs a case, and decides whether gauntlet's verdict fits the truth about the store.
//!
//! * A sound store gets no new violation.
//! * A store with a triggered fault never passes. A run that blames only known bugs has passed, since suites accept it.
//! * A known bug keeps its name.
//! * `gauntlet check` on the stored run gives the run's verdict.
//!
//! A case is repeated with another seed only if its fault or bug did not occur, never after a wrong verdict.

use std::path::Path;
use std::process::Command;

use checker::verdict::{Exit, Judgement};

use super::case::{Case, Truth};
use super::machine::{Installation, Machine};
use super::stores::TRIGGERED;

/// A bug that occurs in nine runs of ten is missed by all attempts once in 100,000 cases.
const ATTEMPTS: u64 = 5;
/// The limit that also counts the runs in which a bug struck the damaged member.
const RUNS_MAX: u64 = 20;

const RUN_DIR: &str = "runs/latest";

pub(super) enum Outcome {
    Right,
    /// With the run's headline.
    Inconclusive(String),
    /// With the broken property and the run's headline.
    Wrong(String),
}

struct Run {
    /// `None` if gauntlet did not exit with a code of its own.
    exit: Option<Exit>,
    judgement: Option<Judgement>,
    headline: String,
    is_triggered: bool,
}

impl Run {
    /// If a bug strikes the damaged member, the damage rightly explains its exit, so the run shows nothing.
    fn has_exit_of_damaged_member(&self) -> bool {
        self.judgement
            .iter()
            .flat_map(|judgement| &judgement.checks)
            .flat_map(|check| &check.findings)
            .any(|finding| finding.title.ends_with("(damage_files)"))
    }
}

pub(super) fn judge(installation: &Installation, case: &Case, dir: &Path) -> Outcome {
    let mut headline = String::new();
    let mut misses = 0;
    for attempt in 0..RUNS_MAX {
        let dir = dir.join(attempt.to_string());
        let run = run(installation, case, &dir, case.seed.wrapping_add(attempt));
        if let Some(judgement) = &run.judgement
            && let Err(difference) = check_again(installation, &dir, judgement)
        {
            return Outcome::Wrong(format!("{difference}; {}", run.headline));
        }
        if let Some(outcome) = outcome_of(case, &run) {
            return outcome;
        }
        misses += u64::from(!run.has_exit_of_damaged_member());
        headline = run.headline;
        if misses == ATTEMPTS {
            break;
        }
    }
    Outcome::Wrong(format!("the fault or bug was not seen; {headline}"))
}

/// `None` if the case's fault or bug did not occur.
fn outcome_of(case: &Case, run: &Run) -> Option<Outcome> {
    let wrong = |property: &str| Some(Outcome::Wrong(format!("{property}; {}", run.headline)));
    let inconclusive = Some(Outcome::Inconclusive(run.headline.clone()));
    let (exit, judgement) = match (run.exit, &run.judgement) {
        // gauntlet may give up on a full disk.
        (Some(Exit::HarnessFault), _) if case.machine == Machine::LittleSpace => {
            return inconclusive;
        }
        (Some(exit), Some(judgement)) if exit.code() == judgement.exit => (exit, judgement),
        _ => return wrong("the exit code is not that of a stored verdict"),
    };
    let has_passed = matches!(exit, Exit::Holds | Exit::Known);
    let is_accused = matches!(exit, Exit::Violated | Exit::Liveness);
    match case.truth {
        Truth::Sound if is_accused => wrong("a sound store was accused"),
        Truth::Sound if has_passed => Some(Outcome::Right),
        Truth::Sound => inconclusive,

        Truth::Faulty(_) if !run.is_triggered && is_accused => {
            wrong("a store was accused before its fault was triggered")
        }
        Truth::Faulty(_) if !run.is_triggered => None,
        Truth::Faulty(_) if has_passed => wrong("a triggered fault passed"),
        Truth::Faulty(_) if is_accused => Some(Outcome::Right),
        Truth::Faulty(_) => inconclusive,

        Truth::Planted(bug) => {
            let is_seen = judgement
                .broken()
                .any(|guarantee| bug.breaks.contains(&guarantee));
            if is_seen && has_passed {
                return wrong("a planted bug was excused");
            }
            is_seen.then_some(Outcome::Right)
        }

        Truth::Known(_) if is_accused => wrong("a known bug was called new"),
        Truth::Known(bug) => {
            let is_named = judgement
                .known
                .iter()
                .any(|known| known.issue == bug.name());
            is_named.then_some(Outcome::Right)
        }
    }
}

fn run(installation: &Installation, case: &Case, dir: &Path, seed: u64) -> Run {
    std::fs::create_dir(dir).unwrap();
    std::fs::write(dir.join("scenario.toml"), case.scenario.text()).unwrap();
    let mut command = case.machine.command(installation, dir, seed);
    command.args(["run", "scenario.toml", &format!("--seed={seed}")]);
    command.envs(
        case.segment_size
            .map(|size| ("GAUNTLET_SEGMENT_SIZE", size)),
    );
    if let Truth::Planted(bug) = case.truth {
        command.args(["--bug", &bug.id]);
    }
    let fault = match case.truth {
        Truth::Faulty(fault) => Some(fault),
        Truth::Sound | Truth::Planted(_) | Truth::Known(_) => None,
    };
    let cluster = case.scenario.plan(case.store).unwrap().cluster;
    command.args(case.store.arguments(installation, dir, fault, &cluster));

    let output = case.machine.output(&mut command);
    let printed = [output.stderr, output.stdout].concat();
    let printed = String::from_utf8_lossy(&printed);
    std::fs::write(dir.join("output"), format!("{command:?}\n{printed}")).unwrap();
    let judgement = runner::judging::read_verdict(&dir.join(RUN_DIR)).ok();
    let summary = judgement
        .as_ref()
        .map_or(printed.trim().to_owned(), headline);
    let code = output.status.code();
    Run {
        exit: code
            .map(|code| Exit::of(code as u8))
            .filter(|exit| code == Some(exit.code().into())),
        headline: format!("{}: {summary}", output.status),
        judgement,
        is_triggered: dir.join(TRIGGERED).symlink_metadata().is_ok(),
    }
}

/// The first violation that no known bug explains, or else the summary of the deciding check.
fn headline(judgement: &Judgement) -> String {
    let checks = || judgement.checks.iter();
    let mut findings = checks().flat_map(|check| &check.findings);
    if let Some(finding) =
        findings.find(|finding| finding.kind.is_some() && finding.issue.is_none())
    {
        return finding.title.clone();
    }
    let deciding = checks().find(|check| Some(check.guarantee) == judgement.guarantee);
    deciding
        .map_or(&judgement.summary, |check| &check.summary)
        .clone()
}

/// The parts of a judgement that `gauntlet check` must repeat.
fn verdicts(judgement: &Judgement) -> Vec<String> {
    let checks = judgement.checks.iter();
    checks
        .map(|check| format!("{} {:?}", check.guarantee.name(), check.verdict))
        .chain(judgement.known.iter().map(|known| known.issue.clone()))
        .chain([format!("exit code {}", judgement.exit)])
        .collect()
}

fn check_again(installation: &Installation, dir: &Path, stored: &Judgement) -> Result<(), String> {
    let output = Command::new(installation.gauntlet())
        .args(["check", "--json", RUN_DIR])
        .current_dir(dir)
        .output()
        .unwrap();
    let checked =
        Judgement::read(&output.stdout).map_err(|_| format!("check failed: {output:?}"))?;
    if verdicts(&checked) == verdicts(stored) && output.status.code() == Some(stored.exit.into()) {
        return Ok(());
    }
    Err(format!(
        "check gave {:?} ({}), and the run {:?}",
        verdicts(&checked),
        output.status,
        verdicts(stored)
    ))
}
