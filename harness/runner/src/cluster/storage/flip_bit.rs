//! Injects bit flips and torn writes into a member's WAL.

use std::fs;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, ensure};
use scenarios::plan::RecordPart;

use super::Storage;
use super::damage::{Damage, Recovery};
use crate::cluster::find_mut;

/// Size of the length field that precedes each WAL record. Its highest byte encodes the amount of padding after the
/// record.
const FRAME: usize = 8;

impl Storage {
    /// Flips one bit of a WAL record of a member that is down. A second call normally flips the same bit back, but not
    /// if the member has started successfully in between.
    pub async fn flip_bit(&self, name: &str, part: RecordPart) -> anyhow::Result<String> {
        let runs = self.host.runs_on(name).await?;
        let log = {
            let member = &mut *self.roster.member(name).await?;
            if runs {
                ensure!(
                    member.storage.damaged,
                    "{name} is running, so no bit of its WAL can be flipped"
                );
                return Ok(format!("{name} is running, so its WAL is left unchanged"));
            }
            newest_wal(&member.data_dir().join("member/wal"))?
        };
        let last_entry = self.last_entry(name).await;
        let file = log.clone();
        let flipped = tokio::task::spawn_blocking(move || flip(&file, part));
        let (record, records, at) = flipped.await??;
        let is_flipped_back = {
            let mut members = self.roster.lock().await;
            let bits = &mut find_mut(&mut members, name)?.storage.flipped;
            if !bits.remove(&(log.clone(), at)) {
                bits.insert((log, at));
            }
            bits.is_empty()
        };
        let damages = &self.damages;
        if is_flipped_back {
            let recovery = Recovery::WalFlippedBack(self.last_entry(name).await);
            damages.recover(name, recovery, None).await?;
        } else {
            damages.add(name, Damage::FlippedWal(last_entry));
        }
        Ok(format!("record {record} of {records} in the WAL of {name}"))
    }
}

const SECTOR: usize = 512;

/// The first bytes of a WAL's first record, which is a CRC record.
const CRC_RECORD_PREFIX: [u8; 2] = [8, 4];

/// Zeroes the partly written last sector of a torn write. Real disks write whole sectors, and etcd relies on that to
/// tell a torn record from a corrupt one (`isTornEntry` in its decoder).
pub(in crate::cluster) fn tear_at_sector(data: &Path) -> anyhow::Result<()> {
    let Ok(log) = newest_wal(&data.join("member/wal")) else {
        return Ok(());
    };
    if let Some(part) = within_sector(&fs::read(&log)?) {
        let file = fs::OpenOptions::new().write(true).open(log)?;
        file.write_all_at(&vec![0; part.len()], part.start as u64)?;
    }
    Ok(())
}

/// If the last record is cut off in the middle of its final sector, returns the bytes written to that sector.
fn within_sector(log: &[u8]) -> Option<Range<usize>> {
    if log.get(FRAME..FRAME + CRC_RECORD_PREFIX.len()) != Some(&CRC_RECORD_PREFIX) {
        return None;
    }
    let (start, length) = *records(log).last()?;
    let end = (start + FRAME + length).min(log.len());
    let written = log[start..end].iter().rposition(|byte| *byte != 0)? + start + 1;
    let sector = (written - 1) / SECTOR * SECTOR;
    let torn = written < end && end <= sector + SECTOR;
    torn.then_some(sector.max(start)..written)
}

fn newest_wal(dir: &Path) -> anyhow::Result<PathBuf> {
    let files = fs::read_dir(dir)
        .with_context(|| format!("cannot read {}", dir.display()))?
        .filter_map(|file| Some(file.ok()?.path()));
    let logs = files.filter(|file| file.extension().is_some_and(|end| end == "wal"));
    logs.max()
        .with_context(|| format!("there is no WAL file in {}", dir.display()))
}

/// Flips a bit in the record one third of the way into the WAL. Returns the record's index, the number of records and
/// the bit's byte offset.
fn flip(log: &Path, part: RecordPart) -> anyhow::Result<(usize, usize, usize)> {
    let mut bytes = fs::read(log)?;
    let records = records(&bytes);
    let record = records.len() / 3;
    let (start, length) = *records.get(record).context("the WAL is empty")?;
    let at = match part {
        RecordPart::Data => start + FRAME + length / 2,
        // Adds 4 GiB to the length.
        RecordPart::Length => start + 4,
    };
    bytes[at] ^= 1;
    fs::write(log, bytes)?;
    Ok((record, records.len(), at))
}

/// Returns the offset and length of each record, up to the zeros at the end of the file. A corrupted length is taken
/// at face value.
fn records(bytes: &[u8]) -> Vec<(usize, usize)> {
    let mut records = Vec::new();
    let mut at = 0;
    while let Some(frame) = bytes.get(at..at + FRAME) {
        let padding = match frame[FRAME - 1] {
            0x80.. => usize::from(frame[FRAME - 1] & 7),
            _ => 0,
        };
        let length = u32::from_le_bytes([frame[0], frame[1], frame[2], frame[3]]) as usize;
        if length == 0 {
            break;
        }
        records.push((at, length));
        at += FRAME + length + padding;
    }
    records
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flipping_a_bit_twice_restores_the_file() {
        let dir = tempfile::tempdir().unwrap();
        let log = dir.path().join("0-0.wal");
        // Three records of 5 bytes with 3 bytes of padding, then preallocated zeros.
        let record = [5, 0, 0, 0, 0, 0, 0, 0x83, 1, 2, 3, 4, 5, 0, 0, 0];
        let whole = [record.repeat(3), vec![0; 100]].concat();
        fs::write(&log, &whole).unwrap();
        for (part, at) in [(RecordPart::Data, 26), (RecordPart::Length, 20)] {
            assert_eq!(
                flip(&newest_wal(dir.path()).unwrap(), part).unwrap(),
                (1, 3, at)
            );
            let mut other = whole.clone();
            other[at] ^= 1;
            assert_eq!(fs::read(&log).unwrap(), other);
            flip(&log, part).unwrap();
            assert_eq!(fs::read(&log).unwrap(), whole);
        }
    }

    #[test]
    fn partially_written_final_sector_is_located() {
        // A CRC record, a 600-byte record at offset 16, and zeros.
        let head = [8, 0, 0, 0, 0, 0, 0, 0, 8, 4, 16, 1, 1, 1, 1, 1];
        let frame = [88, 2, 0, 0, 0, 0, 0, 0];
        let log =
            |data: usize, rest: usize| [&head[..], &frame, &vec![7; data], &vec![0; rest]].concat();
        assert_eq!(within_sector(&log(600, 400)), None, "whole");
        // The first sector contains 488 bytes of the record.
        assert_eq!(within_sector(&log(500, 500)), Some(512..524));
        assert_eq!(within_sector(&log(488, 512)), None, "a sector of zeros");
        assert_eq!(within_sector(&log(9, 991)), None, "and again");
        let short = [&head[..], &[9, 0, 0, 0, 0, 0, 0, 0, 7], &[0; 99]].concat();
        assert_eq!(within_sector(&short), Some(16..25));
        assert_eq!(within_sector(&short[16..]), None, "not an etcd WAL");
    }
}
