//! Runs a case once, and collects what gauntlet said and what the store recorded.

use std::path::Path;
use std::process::{Command, Output};

use checker::history::{FaultAction, FaultPhase, FaultRecord, ObservationRecord, ProcessEventKind};
use checker::run::Recorded;
use checker::verdict::{Exit, Judgement};
use runner::judging::sealed;

use super::case::{Case, Truth};
use super::faults::SKIP;
use super::machine::{Installation, Machine};

pub(super) const RUN_DIR: &str = "runs/latest";

#[derive(Clone)]
pub(super) struct Run {
    /// `None` if gauntlet did not exit with a code of its own.
    pub(super) exit: Option<Exit>,
    pub(super) judgement: Option<Judgement>,
    /// The judgement of `gauntlet check`, if its exit code agrees with it.
    pub(super) checked: Option<Judgement>,
    pub(super) headline: String,
    /// The first record of harm that a client can see.
    pub(super) harm: Option<String>,
    /// Whether no step failed or was skipped, and no member exited by itself.
    pub(super) is_complete: bool,
    /// The members that the summary calls faulty, or whose responses it marks as wrong.
    pub(super) blamed: Vec<String>,
    pub(super) story_flaw: Option<String>,
    /// The same case under `gauntlet ci`.
    pub(super) job: Option<Job>,
}

/// A job of one scenario. Its runs have other traffic than the case's run, so it is compared with their verdicts.
#[derive(Clone)]
pub(super) struct Job {
    pub(super) code: Option<i32>,
    /// The exit code that `run` would have returned for the job's last run.
    pub(super) last_run: Exit,
}

impl Job {
    /// Runs `ci` with the arguments of this `run` command.
    fn of(installation: &Installation, run: &Command, dir: &Path) -> Self {
        let arguments = run.get_args().skip_while(|argument| *argument != "run");
        let output = Machine::Plain
            .command(installation, dir, 0)
            .args(["ci", "--runs=1", "--out=job"])
            .args(arguments.skip(1))
            .output()
            .unwrap();
        std::fs::write(dir.join("job-output"), printed_by(&output)).unwrap();
        let results = std::fs::read(dir.join("job/results.json")).unwrap();
        let results: serde_json::Value = serde_json::from_slice(&results).unwrap();
        let runs = results["cells"][0]["runs"].as_array().unwrap();
        Self {
            code: output.status.code(),
            last_run: Exit::of(runs.last().unwrap()["exit"].as_u64().unwrap() as u8),
        }
    }
}

impl Run {
    /// Runs the case in a new directory below `parent`.
    pub(super) fn of(
        installation: &Installation,
        case: &Case,
        parent: &Path,
        attempt: u64,
    ) -> Self {
        let dir = parent.join(attempt.to_string());
        let seed = case.seed.wrapping_add(attempt);
        let notes = dir.join("notes");
        let harm_file = notes.join(store::harm::FILE);
        std::fs::create_dir_all(&notes).unwrap();

        let mut command = case.machine.command(installation, &dir, seed);
        let source = case.scenario.built_in().unwrap_or("scenario.toml");
        command.args(["run", source, &format!("--seed={seed}")]);
        command.envs(
            case.segment_size
                .map(|size| ("GAUNTLET_SEGMENT_SIZE", size)),
        );
        let mut scenario = case.scenario.clone();
        let mut wrapper_script = String::new();
        match case.truth {
            Truth::Planted(bug) => {
                command.args(["--bug", &bug.id]);
                scenario = scenario.set(&format!("cluster.env = ['{}']", harm_variable(&notes)));
            }
            Truth::Faulty(fault) => {
                wrapper_script = fault.script(case.store, installation, &harm_file)
            }
            Truth::Sound | Truth::Known(_) | Truth::Damaging { .. } => {}
        }
        std::fs::write(dir.join("scenario.toml"), scenario.text()).unwrap();
        let cluster = scenario.plan(case.store).unwrap().cluster;
        command.args(
            case.store
                .arguments(installation, &dir, &wrapper_script, &cluster),
        );

        let output = case.machine.output(&mut command);
        let printed = printed_by(&output);
        std::fs::write(dir.join("output"), format!("{command:?}\n{printed}")).unwrap();
        let mut run = Self::read(
            &installation.gauntlet(),
            &dir.join(RUN_DIR),
            output.status.code(),
            &printed,
        );
        run.story_flaw = super::story::find_flaw(&dir.join(RUN_DIR), &printed);
        run.harm = recorded_harm(&notes).or_else(|| first_skip(&dir.join(RUN_DIR)));
        if matches!(case.truth, Truth::Damaging { .. }) && run.exit != Some(Exit::Holds) {
            run.job = Some(Job::of(installation, &command, &dir));
        }
        run
    }

    /// Reads the run in `dir`, for which gauntlet returned `code` and printed `printed`. It has no record of harm.
    pub(super) fn read(gauntlet: &Path, dir: &Path, code: Option<i32>, printed: &str) -> Self {
        let judgement = runner::judging::read_verdict(dir).ok();
        let summary = judgement
            .as_ref()
            .map_or(printed.trim().to_owned(), headline);
        Self {
            exit: code
                .map(|code| Exit::of(code as u8))
                .filter(|exit| code == Some(exit.code().into())),
            headline: format!("exit code {code:?}: {summary}"),
            judgement,
            checked: check_again(gauntlet, dir),
            harm: None,
            is_complete: Recorded::read(dir).is_ok_and(|recorded| is_complete(&recorded)),
            blamed: blamed_members(dir),
            story_flaw: None,
            job: None,
        }
    }
}

fn is_complete(recorded: &Recorded) -> bool {
    let is_unfinished_step = |record: &FaultRecord| {
        matches!(
            record,
            FaultRecord::Fault {
                phase: FaultPhase::Failed | FaultPhase::Skipped,
                ..
            }
        )
    };
    let is_crash = |record: &ObservationRecord| matches!(record, ObservationRecord::Process(exit) if exit.event != ProcessEventKind::Started && !exit.is_planned());
    !recorded.faults.list.iter().any(is_unfinished_step)
        && !recorded.observations.list.iter().any(is_crash)
}

fn blamed_members(dir: &Path) -> Vec<String> {
    // A run on a full disk may have no summary.
    let text = std::fs::read(dir.join("story.json")).unwrap_or_default();
    if text.is_empty() {
        return Vec::new();
    }
    let story: reports::Story = serde_json::from_slice(&text).unwrap();
    let proofs = story
        .proof
        .into_iter()
        .chain(story.guarantees.counterexample);
    proofs
        .flat_map(|proof| proof.requests)
        .filter(|request| request.odd)
        .map(|request| request.member)
        .chain(story.odd)
        .collect()
}

/// The entry of `cluster.env` that makes the embedded store record its harm in `notes`.
pub(super) fn harm_variable(notes: &Path) -> String {
    format!("{}={}", store::harm::DIR_VARIABLE, notes.display())
}

pub(super) fn printed_by(output: &Output) -> String {
    String::from_utf8_lossy(&[&output.stderr[..], &output.stdout].concat()).into_owned()
}

/// The first harm that a store or its wrapper has recorded in `notes`.
pub(super) fn recorded_harm(notes: &Path) -> Option<String> {
    let text = std::fs::read_to_string(notes.join(store::harm::FILE)).ok()?;
    text.lines().next().map(str::to_owned)
}

/// The first hit of the step that skips a function.
fn first_skip(run: &Path) -> Option<String> {
    let segments = sealed::kept(run).into_iter().map(|(_, dir)| dir);
    let recorded = segments
        .chain([run.to_owned()])
        .filter_map(|dir| Recorded::read(&dir).ok());
    let mut records = recorded.flat_map(|recorded| recorded.faults.list);
    records.find_map(|record| match record {
        FaultRecord::Fault { action, detail, .. }
            if action == FaultAction::Hit.name() && detail.starts_with(SKIP) =>
        {
            Some(detail)
        }
        _ => None,
    })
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

fn check_again(gauntlet: &Path, dir: &Path) -> Option<Judgement> {
    let output = Command::new(gauntlet)
        .args(["check", "--json"])
        .arg(dir)
        .output()
        .unwrap();
    let checked = Judgement::read(&output.stdout).ok()?;
    (output.status.code() == Some(checked.exit.into())).then_some(checked)
}
