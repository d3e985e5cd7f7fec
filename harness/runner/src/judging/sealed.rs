//! The files of a long run's segments.
//!
//! The open segment is at the top of the run directory, and each sealed one in `segments/<number>`, which is itself a
//! run directory.

use std::fs;
use std::io::{BufRead as _, BufWriter, ErrorKind, Write as _};
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use checker::history::{Folder, in_either_form};
use checker::measure::SegmentSummary;
use checker::segments::Carryover;
use checker::verdict::Verdict;
use client::recorder::RECORD_FILES;
use flate2::Compression;
use flate2::write::GzEncoder;
use serde::{Deserialize, Serialize};

use crate::system::output::{if_readable, write_own};
use crate::system::usage::usage;

pub const SEGMENTS_DIR: &str = "segments";
pub const SUMMARIES: &str = "segments.jsonl";

/// The name of the file with a [`SegmentStart`], which is stored compressed.
pub const START: &str = "start.json";
pub(crate) const START_COMPRESSED: &str = "start.json.gz";

/// What a segment inherits from the earlier ones.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct SegmentStart {
    pub checker: Carryover,
    #[serde(default)]
    pub numbering: crate::dialect::Numbering,
    #[serde(default)]
    pub measured: checker::measure::Totals,
}

impl SegmentStart {
    /// `None` for the first segment, and for one whose predecessor was not checked.
    pub(crate) fn read(folder: Folder<'_>) -> anyhow::Result<Option<Self>> {
        let json = match folder.read_text(START) {
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(None),
            json => {
                json.map_err(|error| usage(format!("cannot read {START_COMPRESSED}: {error}")))?
            }
        };
        serde_json::from_str(&json).map_err(|error| {
            usage(format!(
                "cannot read {START_COMPRESSED}: {error}; check an undamaged copy"
            ))
        })
    }

    pub(crate) fn write(&self, dir: &Path) -> anyhow::Result<()> {
        let mut encoder = BufWriter::new(GzEncoder::new(Vec::new(), Compression::fast()));
        serde_json::to_writer(&mut encoder, self)?;
        write_own(
            &dir.join(START_COMPRESSED),
            &encoder.into_inner()?.finish()?,
        )
    }
}

pub(crate) fn path(run: &Path, number: u32) -> PathBuf {
    run.join(SEGMENTS_DIR).join(format!("{number:06}"))
}

/// The long run that `dir` is a sealed segment of, if its path has that form.
pub fn run_of(dir: &Path) -> Option<&Path> {
    let number = dir.file_name()?.to_str()?;
    let is_numbered = number.len() >= 6 && number.parse::<u32>().is_ok();
    dir.parent()
        .filter(|parent| is_numbered && parent.ends_with(SEGMENTS_DIR))?
        .parent()
}

/// The sealed segments that still have their records, oldest first.
pub fn kept(run: &Path) -> Vec<(u32, PathBuf)> {
    let entries = fs::read_dir(run.join(SEGMENTS_DIR)).into_iter().flatten();
    let mut kept = Vec::from_iter(entries.flatten().filter_map(|entry| {
        let number = entry.file_name().to_str()?.parse().ok()?;
        let has_records = in_either_form(&entry.path(), "history.jsonl").exists();
        has_records.then(|| (number, entry.path()))
    }));
    kept.sort();
    kept
}

/// The summaries of all sealed segments that were checked. A line that a crash truncated is ignored.
/// Fails if the file exceeds its size limit.
pub(crate) fn read_summaries(folder: Folder<'_>) -> anyhow::Result<Vec<SegmentSummary>> {
    let mut all = Vec::new();
    let read = folder.open(SUMMARIES).and_then(|file| {
        let mut lines = file.lines();
        for line in lines.by_ref() {
            let Ok(summary) = serde_json::from_str(&line?) else {
                break;
            };
            all.push(summary);
        }
        // The error for a long line follows that line.
        lines.next().transpose()
    });
    if_readable(read.with_context(|| format!("cannot read {SUMMARIES}")))?;
    Ok(all)
}

/// The summaries of all sealed segments that were checked, or none if their file exceeds its size limit.
pub fn summaries(folder: Folder<'_>) -> Vec<SegmentSummary> {
    read_summaries(folder).unwrap_or_default()
}

/// A clause on the verdicts of an interrupted run's sealed segments. Empty if it has none.
pub(crate) fn describe_sealed(run: &Path) -> String {
    let all = summaries(Folder::Dir(run));
    if all.is_empty() {
        return String::new();
    }
    let held = all
        .iter()
        .filter(|summary| summary.verdict == Verdict::Holds);
    format!(
        "; the guarantees hold in {} of {} sealed segments",
        held.count(),
        all.len()
    )
}

pub(crate) fn append_summary(run: &Path, summary: &SegmentSummary) -> anyhow::Result<()> {
    let (path, line) = (run.join(SUMMARIES), serde_json::to_string(summary)? + "\n");
    let file = fs::File::options().create(true).append(true).open(&path);
    file.and_then(|mut file| file.write_all(line.as_bytes()))
        .with_context(|| format!("cannot write {}", path.display()))
}

/// Deletes the oldest segments until the rest fits into `budget`. The newest always stays, and so does `pinned`.
pub(crate) fn prune(run: &Path, budget: u64, pinned: Option<u32>) -> anyhow::Result<()> {
    let mut total = 0;
    for (newer, (number, dir)) in kept(run).iter().rev().enumerate() {
        for entry in fs::read_dir(dir)? {
            total += entry?.metadata()?.len();
        }
        if newer > 0 && total > budget && pinned != Some(*number) {
            remove(dir)?;
        }
    }
    Ok(())
}

/// Deletes a segment. Its history goes first, so that a half-deleted segment does not count as [`kept`].
fn remove(segment: &Path) -> anyhow::Result<()> {
    remove_if_present(&segment.join(RECORD_FILES[0]))
        .and_then(|()| fs::remove_dir_all(segment))
        .with_context(|| format!("cannot delete {}", segment.display()))
}

pub(crate) fn remove_if_present(file: &Path) -> std::io::Result<()> {
    match fs::remove_file(file) {
        Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
        removed => removed,
    }
}

/// Gives a file a second name in `to`, if it exists in `from`. A hard link also works on a full disk.
pub(crate) fn share(name: &str, from: &Path, to: &Path) -> anyhow::Result<()> {
    let (from, to) = (from.join(name), to.join(name));
    if !from.exists() {
        return Ok(());
    }
    remove_if_present(&to)
        .and_then(|()| fs::hard_link(&from, &to).or_else(|_| fs::copy(&from, &to).map(drop)))
        .with_context(|| format!("cannot write {}", to.display()))
}

/// If a sealed segment ended the run, moves it to the top of the run directory. It replaces the few records that were
/// written while it was checked.
pub(crate) fn promote_failed(run: &Path) -> anyhow::Result<()> {
    let Some((_, last)) = kept(run).pop() else {
        return Ok(());
    };
    if run.join(START_COMPRESSED).exists() {
        return Ok(());
    }
    for name in RECORD_FILES
        .into_iter()
        .chain(["plan.toml", START_COMPRESSED])
    {
        share(name, &last, run)?;
    }
    remove(&last)
}
