//! Keeps one bad state in the run directory, and restarts it again.
//!
//! The archive has the data directory `data`, and all else that is needed to judge it: `log`, with the cluster's entries,
//! and `state.json`. For etcd, `raft-message` lets the member serve without gauntlet.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::path::Path;

use anyhow::{Context as _, ensure};
use api::pb::storagepb::Entry;
use checker::history::archive::{Codec, EntryKind, FREE_BYTES, read_tar};
use checker::history::{CrashStates, CrashWindow, limits};
use checker::known::Failure;
use flate2::Compression;
use flate2::read::MultiGzDecoder;
use flate2::write::GzEncoder;
use prost::Message as _;
use serde::{Deserialize, Serialize};

use super::history::Expectations;
use super::log::{ClusterLog, Ids};
use super::promises::Promised;
use super::raft::Message;
use super::restart::{Restarter, StateResult};
use super::{FULL_DISK_ADVICE, is_disk_full};
use crate::cluster::Cluster;
use crate::system::usage::usage;

/// The archive's name in a run directory.
pub const KEPT_STATE: &str = "crash-state.tar.gz";

/// The limits of an archive: the number of its files, and their size with holes.
const FILES_MAX: usize = 10_000;
const BYTES_MAX: u64 = limits::UNPACKED_MAX;

/// More entries than a recording can hold.
const ENTRIES_MAX: usize = 4_000_000;

/// The byte before each entry of an encoded [`Message`].
const ENTRY_KEY: u8 = 0x3a;

/// `state.json` has these fields, and those of [`Expectations`].
#[derive(Serialize, Deserialize)]
struct Description {
    window: CrashWindow,
    promised: Promised,
    ids: BTreeMap<String, Ids>,
    /// It is read separately, because serde cannot read the numeric keys of a flattened field.
    #[serde(flatten, skip_deserializing)]
    expectations: Expectations,
}

/// Archives the state in `state`. If that fails or exceeds the limits, no archive is left.
pub(super) fn save(
    restarter: &Restarter<'_>,
    state: &Path,
    window: &CrashWindow,
    promised: Promised,
    dir: &Path,
) -> anyhow::Result<()> {
    let description = Description {
        window: window.clone(),
        promised,
        ids: restarter.log.ids.clone(),
        expectations: restarter.expectations.clone(),
    };
    std::fs::write(state.join("state.json"), serde_json::to_vec(&description)?)?;
    let log = Message {
        entries: restarter.log.entries.clone(),
        ..Message::default()
    };
    std::fs::write(state.join("log"), log.encode_to_vec())?;
    let path = dir.join(KEPT_STATE);
    let write = || {
        let mut archive =
            tar::Builder::new(GzEncoder::new(File::create(&path)?, Compression::fast()));
        archive.append_dir_all(".", state)?;
        archive.into_inner()?.finish()?;
        verify(&path)
    };
    Ok(write().inspect_err(|_| drop(std::fs::remove_file(&path)))?)
}

/// Checks an archive's checksum and limits.
fn verify(path: &Path) -> io::Result<()> {
    let mut files = 0;
    let mut bytes = 0_u64;
    read_tar(
        &mut Codec::Gzip.decode(File::open(path)?, FREE_BYTES),
        &mut |entry| {
            files += 1;
            bytes = bytes.saturating_add(entry.size);
            if entry.kind == EntryKind::Link {
                return Err(io::Error::other("it has a link or a special file"));
            }
            if files > FILES_MAX || bytes > BYTES_MAX {
                let size = limits::size(BYTES_MAX);
                return Err(io::Error::other(format!(
                    "it has more than {FILES_MAX} files or {size}"
                )));
            }
            Ok(())
        },
    )
}

fn decode_log(mut bytes: &[u8]) -> anyhow::Result<Vec<Entry>> {
    let mut entries = Vec::new();
    while let [key, rest @ ..] = bytes {
        bytes = rest;
        let entry = Entry::decode_length_delimited(&mut bytes)?;
        ensure!(
            *key == ENTRY_KEY && entry.index == entries.len() as u64 + 1,
            "its log has a gap"
        );
        ensure!(
            entries.len() < ENTRIES_MAX,
            "its log has more than {ENTRIES_MAX} entries"
        );
        entries.push(entry);
    }
    Ok(entries)
}

fn unpack(archive: &Path, into: &Path) -> anyhow::Result<(Description, ClusterLog)> {
    verify(archive)?;
    tar::Archive::new(MultiGzDecoder::new(File::open(archive)?)).unpack(into)?;
    ensure!(into.join("data").is_dir(), "it has no data directory");
    let json = checker::history::read_text(&into.join("state.json")).context("state.json")?;
    let description = Description {
        expectations: serde_json::from_str(&json)?,
        ..serde_json::from_str(&json)?
    };
    let entries = decode_log(&std::fs::read(into.join("log")).context("log")?)?;
    std::fs::remove_file(into.join("log"))?;
    let log = ClusterLog::new(entries, description.ids.clone());
    Ok((description, log))
}

/// The result of restarting a member on a kept state.
pub enum KeptResult {
    Recovers,
    FailsAsBefore(Box<CrashStates>),
    /// It fails differently, or could not be judged.
    Other,
}

/// Restarts a member from the state in `archive`.
pub(crate) async fn restart_kept(cluster: &Cluster, archive: &Path) -> anyhow::Result<KeptResult> {
    let recordings = cluster
        .storage()
        .recordings()
        .context("the plan has no crash states")?;
    let scratch = recordings.scratch()?;
    let (description, log) = tokio::task::block_in_place(|| unpack(archive, scratch.path()))
        .map_err(|error| {
            let advice = if is_disk_full(&error) {
                FULL_DISK_ADVICE
            } else {
                "delete it to derive new crash states"
            };
            usage(format!(
                "cannot use the run's {KEPT_STATE}: {error:#}; {advice}"
            ))
        })?;
    cluster.network().close_proxies().await;
    let restarter = Restarter::new(cluster, recordings, log, description.expectations);
    let mut window = description.window;
    let restarted = restarter
        .restart(&window.member, scratch.path(), description.promised, true)
        .await?;
    match restarter
        .compare(vec![(&window.member, restarted)])
        .await?
        .pop()
    {
        // The original run had its control. Another symptom may be due to this machine, or to an edited archive.
        Some(StateResult::Bad(problem))
            if Failure::of_crash_state(&problem) == Failure::of_crash_state(&window.problem) =>
        {
            window.problem = problem
        }
        Some(StateResult::Good) => return Ok(KeptResult::Recovers),
        _ => return Ok(KeptResult::Other),
    }
    window.is_kept = true;
    let mut record = CrashStates {
        states: 1,
        restarted: 1,
        ended_early:
            "only the kept state of an earlier run was restarted; all other records are that run's"
                .into(),
        ..CrashStates::default()
    };
    record.windows.push(window);
    Ok(KeptResult::FailsAsBefore(Box::new(record)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_log_is_rejected_at_its_first_wrong_entry() {
        let entries = [1, 2]
            .map(|index| Entry {
                index,
                data: vec![7; 200],
                ..Entry::default()
            })
            .to_vec();
        let bytes = Message {
            entries: entries.clone(),
            ..Message::default()
        }
        .encode_to_vec();
        assert_eq!(decode_log(&bytes).unwrap(), entries);
        assert!(decode_log(&bytes[..bytes.len() - 1]).is_err());
        assert!(decode_log(&[ENTRY_KEY, 0].repeat(1_000)).is_err());
    }

    #[test]
    fn an_archive_with_a_wrong_or_missing_checksum_is_rejected() {
        let mut archive = tar::Builder::new(GzEncoder::new(Vec::new(), Compression::fast()));
        archive.append_dir("data", ".").unwrap();
        let mut bytes = archive.into_inner().unwrap().finish().unwrap();
        let is_valid = |bytes: &[u8]| {
            let file = tempfile::NamedTempFile::new().unwrap();
            std::fs::write(&file, bytes).unwrap();
            verify(file.path()).is_ok()
        };
        assert!(is_valid(&bytes));
        let checksum = bytes.len() - 8;
        assert!(!is_valid(&bytes[..checksum]));
        bytes[checksum] ^= 1;
        assert!(!is_valid(&bytes));
    }
}
