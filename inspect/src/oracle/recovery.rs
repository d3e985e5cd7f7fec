//! Follows each kind of advice by running its commands, until the cluster takes writes.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use rand_chacha::ChaCha8Rng;
use reports::inspection::{AdviceKind, Inspection, Verdict};

use super::damage::Damage;
use super::etcd::{Process, Testbed, wait_for};
use super::judge::{salvage, summarize};
use super::states::State;
use crate::inspect;

pub(super) struct Outage {
    pub(super) size: usize,
    /// Whether this test needs a cluster whose WAL has not been purged, and so starts at the first entry.
    pub(super) is_young: bool,
    damage: &'static [(usize, Damage)],
    has_backup: bool,
    advice: &'static [AdviceKind],
}

const fn outage(
    size: usize,
    damage: &'static [(usize, Damage)],
    advice: &'static [AdviceKind],
) -> Outage {
    Outage {
        size,
        is_young: false,
        damage,
        has_backup: false,
        advice,
    }
}

pub(super) const OUTAGES: [Outage; 12] = {
    use AdviceKind::*;
    use Damage::*;
    [
        outage(
            3,
            &[(2, CorruptAlarm), (2, ValueChanged)],
            &[ReplaceMember, DisarmAlarm],
        ),
        outage(
            3,
            &[(1, DatabaseEmpty), (2, WalDirDeleted)],
            &[ForceNewCluster, ReplaceMember, ReplaceMember],
        ),
        outage(1, &[(0, NewestWalEmpty)], &[Salvage]),
        outage(1, &[(0, NoSpaceAlarm)], &[FreeSpace]),
        Outage {
            has_backup: true,
            ..outage(1, &[(0, DatabaseDeleted)], &[RestoreBackup])
        },
        Outage {
            is_young: true,
            ..outage(1, &[(0, DatabaseEmpty)], &[StartMember])
        },
        outage(3, &[(0, Removed)], &[ReplaceMember]),
        outage(3, &[(1, DataDirEmptied)], &[ReplaceMember]),
        outage(3, &[(1, ForcedOut)], &[ReplaceMember]),
        outage(3, &[(2, OwnCluster)], &[ReplaceMember]),
        outage(
            3,
            &[(0, NoSpaceAlarm), (0, DatabaseEmpty)],
            &[ReplaceMember, FreeSpace],
        ),
        outage(
            3,
            &[
                (0, NewestWalEmpty),
                (1, NewestWalEmpty),
                (2, NewestWalEmpty),
            ],
            &[Salvage, ReplaceMember, ReplaceMember],
        ),
    ]
};

pub(super) fn follow(
    testbed: &Testbed,
    base: &State,
    outage: &Outage,
    rng: &mut ChaCha8Rng,
) -> Result<(), String> {
    let state = base.fork("recovered");
    let mut paths = state.members();
    if outage.has_backup {
        let backup = state.path().join("backup.db");
        salvage(&paths, &backup).unwrap();
        paths.push(backup);
    }
    for (member, damage) in outage.damage {
        damage.apply(testbed, &state, *member, rng);
    }
    let found = inspect(&paths, None, false).unwrap();
    let context = |error: String| {
        format!(
            "{:?}: {error}\n  {}\n  {:#?}",
            outage.damage,
            summarize(&found),
            found.advice
        )
    };
    if !found
        .advice
        .iter()
        .map(|advice| &advice.kind)
        .eq(outage.advice)
    {
        return Err(context(format!("expected the advice {:?}", outage.advice)));
    }
    let processes = run_commands(testbed, &state, &found).map_err(context)?;
    for member in 0..state.size {
        match wait_for(|| testbed.probe(member).ok()) {
            Some(data) if data == state.acknowledged => {}
            Some(_) => return Err(context(format!("m{} has the wrong data", member + 1))),
            None => return Err(context(format!("m{} takes no writes", member + 1))),
        }
    }
    Process::stop_all(processes);
    let after = inspect(&state.members(), None, false).unwrap();
    if after.verdict != Verdict::Same {
        return Err(context(format!(
            "the recovered cluster does not pass: {}",
            summarize(&after)
        )));
    }
    Ok(())
}

fn run_commands(
    testbed: &Testbed,
    state: &State,
    found: &Inspection,
) -> Result<Vec<Process>, String> {
    let mut processes = Vec::new();
    if matches!(
        found.advice[0].kind,
        AdviceKind::ReplaceMember | AdviceKind::FreeSpace | AdviceKind::DisarmAlarm
    ) {
        let sound = (0..state.size).filter(|member| found.members[*member].wrong.is_none());
        processes.extend(sound.map(|member| testbed.start(state.path(), member, state.size, &[])));
    }
    let steps = found.advice.iter().flat_map(|advice| &advice.steps);
    for line in steps.filter_map(|step| step.command.as_ref()) {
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
                processes.push(testbed.start(state.path(), member, state.size, flags));
            }
            ["gauntlet", "inspect", paths @ .., "--salvage", to] => {
                let paths = Vec::from_iter(paths.iter().map(PathBuf::from));
                salvage(&paths, &state.path().join(to))
                    .map_err(|error| format!("{line}: {error}"))?;
            }
            ["mv", from, to] => fs::rename(state.path().join(from), state.path().join(to))
                .map_err(|error| format!("{line}: {error}"))?,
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
