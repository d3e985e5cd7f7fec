//! Follows the advice for an outage by running its commands, and judges it by the data that remains.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::process::Command;

use reports::inspection::{AdviceKind, Inspection, Verdict};
use semver::Version;

use super::etcd::{Process, Testbed, install, wait_for};
use super::judge::{salvage, summarize};
use super::outages::{Cause, Compaction, Outage, SHRUNK_BYTES};
use super::releases::recent_of;
use super::states::State;
use crate::advice::LOSS;
use crate::{Files, Options, inspect, inspect_files};

/// Returns a description of the result.
pub(super) fn follow(testbed: &Testbed, outage: &Outage) -> Result<&'static str, String> {
    let files = Files::find(&[outage.state.members(), outage.backups.clone()].concat()).unwrap();
    let options = Options {
        release: Some(testbed.release.clone()),
        ..Options::default()
    };
    let advise = |keep| inspect_files(&files, &options, keep).unwrap();
    let first_kind = |found: &Inspection| found.advice.first().map(|advice| advice.kind);
    let choice = outage.choice.map(|member| format!("m{}", member + 1));
    let mut found = if outage.cause == Some(Cause::RunningLearnerOverQuota) {
        let _processes = outage.state.start(testbed, &outage.flags);
        drop(testbed.client(0));
        testbed.wait_for_learner(1);
        testbed.inspect_running(outage.state.size)
    } else {
        advise(None)
    };
    if first_kind(&found) == Some(AdviceKind::KeepAll) {
        found = advise(choice.as_deref());
    }
    let result = match first_kind(&found) {
        None | Some(AdviceKind::KeepAll) => Err("there is no repair".into()),
        Some(_) => check_first_difference(outage, &found)
            .and_then(|()| check_repair(testbed, outage, &found)),
    };
    result.map_err(|error| format!("{error}\n{}", found.text(Default::default())))
}

/// Checks that the entry at which members diverged is named, and no other. Only a compaction on all of them excuses
/// naming none.
fn check_first_difference(outage: &Outage, found: &Inspection) -> Result<(), String> {
    let named = found.since.as_ref().and_then(|since| since.entry);
    let is_hidden = outage.cause == Some(Cause::LostLease(Compaction::OnAll));
    match outage.diverged_at {
        Some(entry) if named != Some(entry) && !(is_hidden && named.is_none()) => Err(format!(
            "the members diverged at entry {entry}, not at {named:?}"
        )),
        _ => Ok(()),
    }
}

/// The release to repair with: a recent one of the branch that the advice names, or else the one under test.
fn advised_release(testbed: &Testbed, found: &Inspection) -> Version {
    let mut advice = found.advice.iter();
    let Some(change) = advice.find(|advice| advice.kind == AdviceKind::ChangeRelease) else {
        return testbed.release.clone();
    };
    let mut words = change.steps[0].text.split(' ');
    let named = words.find_map(|word| word.parse().ok()).unwrap();
    recent_of(&named).parse().unwrap()
}

fn check_repair(
    testbed: &Testbed,
    outage: &Outage,
    found: &Inspection,
) -> Result<&'static str, String> {
    let state = &outage.state;
    let release = advised_release(testbed, found);
    let processes = run_commands(testbed, &release, outage, found)?;
    let mut has_loss = outage.has_loss;
    for member in 0..state.size {
        let is_learner = outage.learner == Some(member);
        let data = if is_learner {
            wait_for(|| testbed.read_learner(member).ok())
        } else {
            wait_for(|| testbed.probe(member).ok())
        };
        match data {
            Some(data) if data == state.acknowledged => {}
            Some(_) if outage.may_have_loss => has_loss = true,
            Some(_) => return Err(format!("m{} lacks data that the files had", member + 1)),
            None => return Err(format!("m{} takes no writes", member + 1)),
        }
        if is_learner && !testbed.status(member).is_learner {
            return Err(format!("m{} is no longer a learner", member + 1));
        }
        let was_full = matches!(
            outage.cause,
            Some(Cause::LearnerOverQuota | Cause::RunningLearnerOverQuota)
        );
        if was_full && testbed.status(member).db_size > SHRUNK_BYTES {
            return Err(format!("the database of m{} is not shrunk", member + 1));
        }
    }
    Process::stop_all(processes);
    let after = inspect(&state.members(), &Options::for_release(release.clone())).unwrap();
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
    release: &Version,
    outage: &Outage,
    found: &Inspection,
) -> Result<Vec<Process>, String> {
    let state = &outage.state;
    let binary = install(&release.to_string()).binary;
    let start_member = |member, flags: &[&str]| {
        let flags = [&outage.flags, flags].concat();
        testbed.start_binary(&binary, state.path(), member, state.size, &flags)
    };
    let mut processes = BTreeMap::new();
    let steps = found.advice.iter().flat_map(|advice| &advice.steps);
    let lines = Vec::from_iter(steps.clone().filter_map(|step| step.command.as_ref()));
    let is_started_by_advice = |member: &usize| {
        let flag = format!("--data-dir {}", state.member(*member).display());
        let mut mentions = lines.iter().filter(|line| line.contains(&flag));
        // A member that is defragmented offline runs until then.
        let first = mentions.find(|line| line.starts_with("etcd ") || line.contains(" defrag "));
        first.is_some_and(|line| line.starts_with("etcd "))
    };
    for member in (0..state.size).filter(|member| !is_started_by_advice(member)) {
        processes.insert(member, start_member(member, &[]));
        wait_for(|| testbed.serves_peers(member).then_some(()))
            .ok_or("a kept member does not start")?;
    }
    for step in steps {
        let Some(line) = &step.command else {
            continue;
        };
        if step.text.contains("not_decided") {
            wait_for(|| (!testbed.lacks_cluster_version()).then_some(()))
                .ok_or("the cluster gets no version")?;
        }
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
                    let mut process = start_member(member, flags);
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
                processes.insert(member, process.ok_or(format!("{line}: etcd exits"))?);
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
            [_, "defrag", "--data-dir", dir] => {
                let member = outage
                    .learner
                    .ok_or(format!("{line}: there is no learner"))?;
                let process = processes.remove(&member).unwrap();
                wait_for(|| {
                    process
                        .has_logged("finished scheduled compaction")
                        .then_some(())
                })
                .ok_or("the learner does not log its compaction")?;
                process.stop();
                // The advice for running members knows no paths, so it has no command that starts the learner either.
                let filled = line.replace("DATA_DIR", &state.member(member).display().to_string());
                run_etcdctl(testbed, state, &filled).map_err(|error| format!("{line}: {error}"))?;
                if *dir == "DATA_DIR" {
                    processes.insert(member, start_member(member, &[]));
                }
            }
            ["etcdctl" | "etcdutl", ..] => {
                run_etcdctl(testbed, state, line).map_err(|error| format!("{line}: {error}"))?
            }
            _ => return Err(format!("unknown command: {line}")),
        }
    }
    Ok(processes.into_values().collect())
}

/// Runs an `etcdctl` or `etcdutl` command from the recovery advice. Retries while the cluster is not ready, as the
/// advice tells the user to.
fn run_etcdctl(testbed: &Testbed, state: &State, line: &str) -> Result<(), String> {
    let script = format!(r#"etcdctl() {{ "$TOOL" "$@"; }}; etcdutl() {{ etcdctl "$@"; }}; {line}"#);
    let added_peer = line
        .split(' ')
        .skip_while(|word| *word != "--peer-urls")
        .nth(1);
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
