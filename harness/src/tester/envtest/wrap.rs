//! Runs a test command that starts etcd itself, and combines its result with those of the clusters that it started.

use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use checker::history::{Folder, Phase};
use checker::run::{About, Recorded, Run};
use checker::verdict::Exit;
use failpoints::process::Temporary;
use reports::quoted;
use reports::test_result::{CommandEnd, TestOutcome, TestRecord};
use runner::judging::read_test_record;
use runner::run::{RunOptions, run_dir};
use runner::system::runtime;
use runner::system::signals;

use crate::tester::FIRST_TIMEOUT;
use crate::tester::command::RunningCommand;
use crate::tester::execution::{JudgedRun, judge};
use crate::tester::options::{TEST_SCENARIO, TestOptions};

/// How long processes may take to exit after SIGTERM. A cluster that was left running reads its final state first.
const TERMINATE_GRACE: Duration = Duration::from_secs(90);

/// Set for the `etcd` program that the user's test command starts.
const WRAPPED_VARIABLE: &str = "GAUNTLET_WRAPPED";

/// Whether this process acts as etcd for [`wrap_command`], which reports its result.
pub(crate) fn is_wrapped() -> bool {
    std::env::var_os(WRAPPED_VARIABLE).is_some()
}

pub(crate) enum WrappedCommand {
    /// The run that best explains the result. It lists the others.
    Judged(Box<JudgedRun>),
    /// The user's test command started no cluster through gauntlet.
    NoCluster(CommandEnd),
}

/// Runs the user's test command once, with the `etcd` program first in `PATH` and in `TEST_ASSET_ETCD`.
pub(crate) fn wrap_command(options: &TestOptions) -> anyhow::Result<WrappedCommand> {
    signals::intercept();
    let _held = signals::held();
    let run_options = options.prepare()?.options;
    let dir = Temporary::create(tempfile::tempdir)?;
    // The name of a run directory ends in the pid that the script passes on to gauntlet.
    let pid_file = dir.path().join("pids");
    let pid_path = quoted(&pid_file.display().to_string());
    let prelude = format!("echo $$ >> {pid_path}\nexport {WRAPPED_VARIABLE}=1\n");
    let program = super::write_program(dir.path(), &super::script(options, true, &prelude)?)?;
    let path = std::env::var_os("PATH").unwrap_or_default();
    let path = std::env::join_paths(
        [dir.path().to_owned()]
            .into_iter()
            .chain(std::env::split_paths(&path)),
    )?;
    let env = vec![("PATH", path), ("TEST_ASSET_ETCD", program.into())];

    let started = SystemTime::now();
    let (end, processes) = runtime(1)?.block_on(async {
        let mut command = RunningCommand::start(&options.command, env, options.reserve_stdout)?;
        let end = command
            .wait(options.timeout.unwrap_or(FIRST_TIMEOUT))
            .await?;
        let processes = command.process_names();
        command.stop(TERMINATE_GRACE).await;
        anyhow::Ok((end, processes))
    })?;

    let pids = fs::read_to_string(pid_file).unwrap_or_default();
    let dirs = find_runs(&run_options.out, &pids, started);
    if dirs.is_empty() {
        return Ok(WrappedCommand::NoCluster(end));
    }
    let command = TestRecord {
        end,
        processes,
        is_fixture: true,
        ..options.record(&[])
    };
    Ok(WrappedCommand::Judged(Box::new(combine(
        &dirs,
        &command,
        &run_options,
    )?)))
}

/// The runs that the processes with these pids have started since `started`, oldest first.
fn find_runs(out: &Path, pids: &str, started: SystemTime) -> Vec<PathBuf> {
    let is_ours = |name: &str| {
        let pid = name.rsplit('-').next();
        run_dir::named(name).is_some_and(|(time, _)| time >= started)
            && pids.lines().any(|ours| Some(ours) == pid)
    };
    let entries = fs::read_dir(out.join(TEST_SCENARIO))
        .into_iter()
        .flatten()
        .flatten();
    let ours = entries.filter(|entry| entry.file_name().to_str().is_some_and(is_ours));
    let mut dirs: Vec<_> = ours
        .map(|entry| entry.path())
        .filter(|dir| has_begun(dir))
        .collect();
    dirs.sort();
    dirs
}

/// Whether a cluster got as far as starting its members.
fn has_begun(dir: &Path) -> bool {
    let recorded = Recorded::read(dir);
    recorded.is_ok_and(|recorded| {
        let run = Run::of(&recorded, About::default());
        run.phase_at(Phase::Setup).is_some()
    })
}

/// Checks the run of each cluster that the test command started, and returns the one to report. It prefers runs with a
/// store violation, then a cluster that did not start if the command failed, then runs with findings or notes
/// about clients, then with faults.
fn combine(
    dirs: &[PathBuf],
    command: &TestRecord,
    options: &RunOptions,
) -> anyhow::Result<JudgedRun> {
    let mut runs = Vec::new();
    for dir in dirs {
        // A cluster that the fixture stopped with SIGKILL has no record, and is judged as far as it was recorded.
        let served = read_test_record(Folder::Dir(dir))?.unwrap_or_default();
        let record = TestRecord {
            started_at: served.started_at,
            ended_at: served.ended_at,
            ..command.clone()
        };
        runs.push((judge(dir, &record, options)?.result, record));
    }
    let weight = |index: &usize| {
        let result = &runs[*index].0;
        let is_new_violation = Exit::of(result.run.store_exit) == Exit::Violated;
        let run = &result.run;
        (
            is_new_violation,
            result.is_store_at_fault(),
            // The outcome of a failed command, if this cluster did not start.
            command.end != CommandEnd::Exited { code: 0 }
                && result.outcome == TestOutcome::NoRequests,
            !run.findings.is_empty(),
            !run.notes.is_empty(),
            !run.faults.is_empty(),
            run.requests > 0,
        )
    };
    let chosen = (0..runs.len()).max_by_key(weight).unwrap_or_default();
    let (_, mut record) = runs.remove(chosen);
    record.other_runs = runs.into_iter().map(|(result, _)| result.run).collect();
    run_dir::point(&options.out, "latest", &dirs[chosen]);
    judge(&dirs[chosen], &record, options)
}
