//! Compares what `inspect` predicts with what etcd does.

use std::collections::HashSet;
use std::fs::{self, File};
use std::io::Read as _;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use api::pb::mvccpb::KeyValue;
use datadir::SalvageReport;
use reports::inspection::{Answer, Answers, FindingKind, Inspection, Verdict};

use super::etcd::{Testbed, wait_for};
use super::states::State;
use crate::replay::digest;
use crate::{Files, Options, inspect, salvage_member};

pub(super) const EXACT_SALVAGE: &str =
    "salvages that exit with 0, and restore to exactly the acknowledged data";

/// A put in a purged WAL may have failed. It counts as proven successful if the WAL also has this many older values
/// that are still current.
const OLDER_VALUES: usize = 10;

/// What etcd did with a member's files.
#[derive(Debug)]
pub(super) enum Behaviour {
    Exits(String),
    /// etcd started and read the member's files. Writes were not tried, or did not succeed in time.
    Runs,
    RejectsWrites,
    Serves(Vec<KeyValue>),
}

/// Checks that `inspect` finds no fault in healthy members, whether they are passed together, in either order, or
/// alone.
pub(super) fn check_healthy(paths: &[PathBuf]) -> Result<(), String> {
    let reversed: Vec<_> = paths.iter().rev().cloned().collect();
    let alone = paths.chunks(1).filter(|_| paths.len() > 1);
    for inputs in [paths, &reversed]
        .into_iter()
        .take(paths.len())
        .chain(alone)
    {
        let found = inspect(inputs, &Options::default()).map_err(|error| error.to_string())?;
        if found.verdict != Verdict::Same || !found.advice.is_empty() {
            return Err(format!(
                "a healthy state does not pass: {}",
                summarize(&found)
            ));
        }
    }
    Ok(())
}

pub(super) fn summarize(found: &Inspection) -> String {
    let members = found.members.iter().map(|member| {
        let findings: Vec<_> = member
            .findings
            .iter()
            .map(|finding| &finding.text)
            .collect();
        format!(
            "\n    {}: {:?} {findings:?} {:?}",
            member.name, member.answers, member.notes
        )
    });
    format!(
        "{:?} {:?}{}",
        found.verdict,
        found.missing,
        members.collect::<String>()
    )
}

/// Starts etcd on a damaged member, and checks every prediction that the inspection `found` makes about it. Returns
/// what etcd did.
pub(super) fn check_damaged(
    testbed: &Testbed,
    state: &State,
    member: usize,
    found: &Inspection,
) -> Result<Behaviour, String> {
    let has_peers = found.members.len() > 1;
    let position = if has_peers { member } else { 0 };
    let report = &found.members[position];
    let is_pass = found.verdict == Verdict::Same;
    let mut others = found
        .members
        .iter()
        .enumerate()
        .filter(|(other, _)| *other != position);
    let is_collective = |kind| {
        matches!(
            kind,
            FindingKind::NoSpaceAlarm | FindingKind::CorruptAlarm | FindingKind::Removed
        )
    };
    if others.any(|(_, other)| {
        !other
            .findings
            .iter()
            .all(|finding| is_collective(finding.kind))
    }) {
        return Err("a member that was not damaged is accused".into());
    }
    let mut expected = report.answers;
    if is_pass
        && !report
            .notes
            .iter()
            .any(|note| note.contains("copy of a running member"))
    {
        expected.takes_writes = Answer::Yes;
    }
    let wal = read_wal(state, member);
    let has_alarm = !report.alarms.is_empty();
    let behaviour = observe(testbed, state, member, expected, has_alarm);
    let is_own_cluster = report
        .findings
        .iter()
        .any(|finding| finding.kind == FindingKind::OtherCluster);
    let error = match (&behaviour, expected.starts, expected.takes_writes) {
        (Behaviour::Exits(line), starts, _) if is_pass || starts == Answer::Yes => {
            format!("etcd exits: {line}")
        }
        (Behaviour::Exits(_), ..) => return Ok(behaviour),
        (_, Answer::No, _) => "etcd starts".into(),
        (Behaviour::Runs | Behaviour::RejectsWrites, _, Answer::Yes) => {
            "etcd takes no writes".into()
        }
        (Behaviour::Serves(_), ..) if has_alarm => "etcd takes writes".into(),
        (Behaviour::Serves(data), ..)
            if !is_own_cluster && (is_pass || expected.right_data == Answer::Yes) =>
        {
            match find_lost_write(state, data, (!has_peers).then_some(&wal)) {
                Some(kv) => format!(
                    "the write of revision {} is lost, and the files prove it",
                    kv.mod_revision
                ),
                None if has_peers && *data != state.acknowledged => {
                    "its keys differ from its peers'".into()
                }
                None => return Ok(behaviour),
            }
        }
        _ => return Ok(behaviour),
    };
    Err(error)
}

/// Finds an acknowledged value that is missing from `data`. If `wal` is passed, considers only values that this WAL
/// proves to have been written.
fn find_lost_write<'s>(
    state: &'s State,
    data: &[KeyValue],
    wal: Option<&Vec<u8>>,
) -> Option<&'s KeyValue> {
    let has_value = |kv: &KeyValue| {
        data.iter()
            .any(|served| (&served.key, &served.value) == (&kv.key, &kv.value))
    };
    // Values are unique, apart from a short one.
    let is_in = |wal: &Vec<u8>, value: &[u8]| {
        value.len() >= 16 && wal.windows(value.len()).any(|bytes| bytes == value)
    };
    // A request in a purged WAL may have failed. That the WAL also has older current values shows that it did not.
    let is_proven = |wal: &Vec<u8>, kv: &KeyValue| {
        let older = state
            .acknowledged
            .iter()
            .filter(|other| other.mod_revision < kv.mod_revision);
        let is_whole = (0..state.size).all(|member| !state.is_purged(member));
        is_in(wal, &kv.value)
            && (is_whole
                || older
                    .filter(|other| is_in(wal, &other.value))
                    .nth(OLDER_VALUES - 1)
                    .is_some())
    };
    let mut acknowledged = state.acknowledged.iter();
    acknowledged.find(|kv| !has_value(kv) && wal.is_none_or(|wal| is_proven(wal, kv)))
}

/// Reads the first 4 MiB of the member's newest WAL file, which hold all entries written since the WAL was padded.
fn read_wal(state: &State, member: usize) -> Vec<u8> {
    let mut bytes = Vec::new();
    if let Some(file) = state.wal_files(member).last() {
        File::open(file)
            .unwrap()
            .take(4 << 20)
            .read_to_end(&mut bytes)
            .unwrap();
    }
    bytes
}

/// Runs the member until it confirms or contradicts the predictions. Its peers are started only if needed.
fn observe(
    testbed: &Testbed,
    state: &State,
    member: usize,
    expected: Answers,
    has_alarm: bool,
) -> Behaviour {
    let start = |member| testbed.start(state.path(), member, state.size, &[]);
    let others = || (0..state.size).filter(|other| *other != member);
    let mut peers = Vec::new();
    // Without a WAL, a member asks its peers whether it has been bootstrapped.
    if state.wal_files(member).is_empty() {
        peers.extend(others().map(start));
        others().for_each(|other| drop(testbed.client(other)));
    }
    let mut process = start(member);
    wait_for(|| (process.has_exited() || testbed.serves_peers(member)).then_some(()));
    let needs_proof =
        expected.starts == Answer::No || expected.takes_writes == Answer::Yes || has_alarm;
    if needs_proof && peers.is_empty() && !process.has_exited() {
        peers.extend(others().map(start));
    }
    let behaviour = wait_for(|| {
        if process.has_exited() {
            return Some(Behaviour::Exits(process.fatal_line()));
        }
        // A removed member may serve for a moment before it is told to exit.
        if expected.starts == Answer::No {
            return None;
        }
        match needs_proof.then(|| testbed.probe(member)) {
            None => Some(Behaviour::Runs),
            Some(Ok(data)) => Some(Behaviour::Serves(data)),
            Some(Err(status)) => {
                let is_alarm = ["space exceeded", "corrupt cluster"]
                    .iter()
                    .any(|text| status.message().contains(text));
                is_alarm.then_some(Behaviour::RejectsWrites)
            }
        }
    });
    behaviour.unwrap_or(Behaviour::Runs)
}

/// Salvages the first of `paths`. If the salvage claims to be complete, restores the resulting snapshot and requires
/// exactly the `acknowledged` data. Returns a description of the result. `verified` has the digests of the snapshots
/// that were restored already.
pub(super) fn check_salvage(
    testbed: &Testbed,
    paths: &[PathBuf],
    acknowledged: &[KeyValue],
    verified: &mut HashSet<u64>,
) -> Result<&'static str, String> {
    let dir = tempfile::tempdir().unwrap();
    let snapshot = dir.path().join("salvaged.db");
    match salvage(paths, &snapshot) {
        Ok(report) if report.is_complete() => {}
        Ok(report) if report.problems.is_empty() => return Ok("salvages that exit with 2"),
        Ok(_) => return Ok("salvages that exit with 1"),
        Err(_) => return Ok("salvages that find no data"),
    }
    let revisions = acknowledged
        .iter()
        .flat_map(|kv| kv.mod_revision.to_be_bytes());
    let identity = digest(&fs::read(&snapshot).unwrap()) ^ digest(&Vec::from_iter(revisions));
    if verified.contains(&identity) {
        return Ok(EXACT_SALVAGE);
    }
    let mut restore = Command::new(&testbed.etcdctl);
    restore
        .args(["snapshot", "restore", "salvaged.db"])
        .args(testbed.identity(0, &[0]));
    let output = restore.current_dir(dir.path()).output().unwrap();
    if !output.status.success() {
        return Err(format!(
            "the salvage cannot be restored: {}",
            String::from_utf8_lossy(&output.stderr)
        ));
    }
    let mut process = testbed.start(dir.path(), 0, 1, &[]);
    let data = wait_for(|| {
        if process.has_exited() {
            Some(None)
        } else {
            let client = testbed.connect(0, "root", Duration::from_secs(1));
            client.and_then(|client| client.data()).ok().map(Some)
        }
    });
    match data.flatten() {
        Some(data) if data == acknowledged => {
            verified.insert(identity);
            Ok(EXACT_SALVAGE)
        }
        Some(_) => {
            Err("the salvage reports no loss, but differs from the acknowledged data".into())
        }
        None => Err(format!(
            "etcd does not serve the salvage: {}",
            process.fatal_line()
        )),
    }
}

/// Does what `gauntlet inspect PATHS --salvage TO` does.
pub(super) fn salvage(paths: &[PathBuf], to: &Path) -> Result<SalvageReport, datadir::Error> {
    let file = File::create_new(to).unwrap();
    salvage_member(&Files::find(paths)?, &Options::default(), file)
}
