//! Follows the advice for an outage by running its commands, and judges it by the data that remains.

use std::path::PathBuf;
use std::process::Command;

use reports::inspection::{AdviceKind, Inspection, Verdict};

use super::etcd::{Process, Testbed, wait_for};
use super::judge::{salvage, summarize};
use super::outages::Outage;
use super::states::State;
use crate::advice::LOSS;
use crate::{Files, Options, inspect, inspect_for_repair};

/// Returns a description of the result.
pub(super) fn follow(testbed: &Testbed, outage: &Outage) -> Result<&'static str, String> {
    let files = Files::find(&[outage.state.members(), outage.backups.clone()].concat()).unwrap();
    let advise = |keep| inspect_for_repair(&files, &Options::default(), keep).unwrap();
    let first_kind = |found: &Inspection| found.advice.first().map(|advice| advice.kind);
    let choice = outage.choice.map(|member| format!("m{}", member + 1));
    let mut found = advise(None);
    if first_kind(&found) == Some(AdviceKind::KeepAll) {
        found = advise(choice.as_deref());
    }
    let result = match first_kind(&found) {
        None | Some(AdviceKind::KeepAll) => Err("there is no repair".into()),
        Some(_) => check_repair(testbed, outage, &found),
    };
    result.map_err(|error| format!("{error}\n{}", found.text(false)))
}

fn check_repair(
    testbed: &Testbed,
    outage: &Outage,
    found: &Inspection,
) -> Result<&'static str, String> {
    let state = &outage.state;
    let processes = run_commands(testbed, state, found)?;
    let mut has_loss = outage.has_loss;
    for member in 0..state.size {
        match wait_for(|| testbed.probe(member).ok()) {
            Some(data) if data == state.acknowledged => {}
            Some(_) if outage.may_have_loss => has_loss = true,
            Some(_) => return Err(format!("m{} lacks data that the files had", member + 1)),
            None => return Err(format!("m{} takes no writes", member + 1)),
        }
    }
    Process::stop_all(processes);
    let after = inspect(&state.members(), None, false).unwrap();
    if after.verdict != Verdict::Same {
        return Err(format!(
            "the recovered cluster does not pass: {}",
            summarize(&after)
        ));
    }
    let steps = found.advice.iter().flat_map(|advice| &advice.steps);
    let mut before_commands = steps.take_while(|step| step.command.is_none());
    if !has_loss {
        Ok("outages repaired with every acknowledged write")
    } else if before_commands.any(|step| step.text.starts_with(LOSS)) {
        Ok("outages repaired with a loss that the advice stated")
    } else {
        Err("writes are lost, and the advice did not say so".into())
    }
}

fn run_commands(
    testbed: &Testbed,
    state: &State,
    found: &Inspection,
) -> Result<Vec<Process>, String> {
    let mut processes = Vec::new();
    let steps = found.advice.iter().flat_map(|advice| &advice.steps);
    let lines = Vec::from_iter(steps.filter_map(|step| step.command.as_ref()));
    let is_started_by_advice = |member: &usize| {
        let flag = format!("--data-dir {}", state.member(*member).display());
        lines
            .iter()
            .any(|line| line.starts_with("etcd ") && line.contains(&flag))
    };
    for member in (0..state.size).filter(|member| !is_started_by_advice(member)) {
        processes.push(testbed.start(state.path(), member, state.size, &[]));
        wait_for(|| testbed.serves_peers(member).then_some(()))
            .ok_or("a kept member does not start")?;
    }
    for line in lines {
        let words = shlex::split(line).unwrap();
        let words: Vec<&str> = words.iter().map(String::as_str).collect();
        match words.as_slice() {
            ["etcd", flags @ ..] => {
                let has_dir = |member: &usize| {
                    flags
                        .iter()
                        .any(|flag| state.member(*member) == std::path::Path::new(flag))
                };
                let member = (0..state.size)
                    .find(has_dir)
                    .ok_or(format!("no data directory in {line}"))?;
                let start = || {
                    let mut process = testbed.start(state.path(), member, state.size, flags);
                    wait_for(|| {
                        (process.has_exited() || testbed.serves_peers(member)).then_some(())
                    });
                    (!process.has_exited()).then_some(process)
                };
                // A joining member exits until its peers have applied its addition.
                let process = if flags.contains(&"existing") {
                    wait_for(start)
                } else {
                    start()
                };
                processes.push(process.ok_or(format!("{line}: etcd exits"))?);
            }
            ["gauntlet", "inspect", paths @ .., "--salvage", to] => {
                let paths = Vec::from_iter(paths.iter().map(PathBuf::from));
                salvage(&paths, &state.path().join(to))
                    .map_err(|error| format!("{line}: {error}"))?;
            }
            [program @ ("mv" | "cp" | "chown"), arguments @ ..] => {
                let output = Command::new(program)
                    .args(arguments)
                    .current_dir(state.path())
                    .output()
                    .unwrap();
                if !output.status.success() {
                    return Err(format!("{line}: {output:?}"));
                }
            }
            ["etcdutl", ..] if testbed.release.minor == 4 => {
                return Err(format!("3.4 has no {line}"));
            }
            ["etcdctl" | "etcdutl", ..] => {
                run_etcdctl(testbed, state, line).map_err(|error| format!("{line}: {error}"))?
            }
            _ => return Err(format!("unknown command: {line}")),
        }
    }
    Ok(processes)
}

/// Runs an `etcdctl` or `etcdutl` command from the recovery advice. Retries while the cluster is not ready, as the
/// advice tells the user to.
fn run_etcdctl(testbed: &Testbed, state: &State, line: &str) -> Result<(), String> {
    let script = format!(r#"etcdctl() {{ "$TOOL" "$@"; }}; etcdutl() {{ etcdctl "$@"; }}; {line}"#);
    let added_peer = line.split_once(" --peer-urls ").map(|(_, url)| url);
    let (mut errors, mut has_timed_out) = (String::new(), false);
    let result = wait_for(|| {
        let output = Command::new("sh")
            .args(["-c", &script])
            .env("TOOL", &testbed.etcdctl)
            .current_dir(state.path())
            .output()
            .unwrap();
        errors = String::from_utf8_lossy(&output.stderr).into_owned();
        let mentions = |texts: &[&str]| texts.iter().any(|text| errors.contains(text));
        // An attempt that timed out may have taken effect.
        if output.status.success()
            || mentions(&["has been compacted"])
            || has_timed_out && mentions(&["not found", "already exists"])
            || has_timed_out && added_peer.is_some_and(|url| testbed.lists_peer(url))
        {
            return Some(());
        }
        has_timed_out |= mentions(&["deadline exceeded", "timed out"]);
        std::thread::sleep(std::time::Duration::from_millis(500));
        None
    });
    result.ok_or(errors)
}
