//! Reads the members' logs and goroutine dumps for a run's report.

mod entry;
mod logs;
mod secrets;
mod stacks;

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{BufRead, BufReader, Read as _};
use std::path::{Path, PathBuf};

use checker::history::limits::{LOG, LOG_START_BYTES};
use checker::history::{Folder, Response};
use checker::run::Run;
use reports::inspection::Inspection;
use reports::{MemberFiles, RaftEntry, Report};
use scenarios::plan::StoreKind;

use self::logs::{LogReader, Selection};
use self::secrets::Values;
use super::test_record;
use crate::log_lines::open_log;

/// The limit on the log entries of all members together.
const LOG_BYTES_MAX: usize = 4_000_000;

/// Reads the logs and goroutine dumps in the run directory `dir`. Files that cannot be read are skipped.
/// Long logs are reduced to the entries around `finding_times`.
pub(super) fn read(dir: &Path, report: &Report<'_>, finding_times: Vec<u64>) -> MemberFiles {
    let mut selection = Selection::new(finding_times, LOG_BYTES_MAX);
    let mut files = MemberFiles::default();
    let values = logged_values(report);
    let last_sealed = crate::judging::sealed::summaries(Folder::Dir(dir)).pop();
    for (member, path) in member_dirs(dir) {
        if let Some(values) = values
            && let Some(mut reader) = LogReader::new(report.run, &member, values)
        {
            if let Some(segment) = &last_sealed {
                reader.align_end(last_lines(&path.join("log")), segment.until);
            }
            reader.read(last_lines(&path.join("log")), |entry| selection.add(entry));
        }
        let dump = first_lines(&path.join("stacks"));
        files.stacks.extend(stacks::group(&member, dump));
    }
    (files.logs, files.omitted_log_lines) = selection.finish();
    files
}

/// The functions in which the goroutines of a dump wait for locks.
pub(crate) fn blocked_functions(dump: &Path) -> BTreeSet<String> {
    stacks::group("", first_lines(dump))
        .into_iter()
        .filter(|group| group.is_blocked_on_lock)
        .filter_map(|group| {
            let mut functions = group.frames.into_iter().map(|frame| frame.function);
            functions.find(|function| !function.starts_with("sync."))
        })
        .collect()
}

/// How to treat values in the logs. `None` if the logs may hold a user's data in a form that cannot be recognised.
fn logged_values(report: &Report<'_>) -> Option<Values> {
    if report.run.shares_cluster() || report.plan.store.endpoints().is_some() {
        None
    } else if test_record::is_test(report.run.recorded) {
        (report.plan.store.kind != StoreKind::Command).then_some(Values::Hidden)
    } else {
        Some(Values::Shown)
    }
}

pub(crate) fn member_dirs(dir: &Path) -> Vec<(String, PathBuf)> {
    let entries = dir.join("members").read_dir().into_iter().flatten();
    let mut dirs: Vec<_> = entries
        .flatten()
        .filter(|entry| entry.file_type().is_ok_and(|kind| kind.is_dir()))
        .filter_map(|entry| Some((entry.file_name().into_string().ok()?, entry.path())))
        .collect();
    dirs.sort();
    dirs
}

/// The length of a regular file. The directory may be untrusted, and reading a pipe or a device might never finish.
fn regular_length(path: &Path) -> Option<u64> {
    let metadata = path.symlink_metadata().ok()?;
    metadata.is_file().then_some(metadata.len())
}

fn first_lines(path: &Path) -> impl Iterator<Item = String> + use<> {
    let file = regular_length(path).and_then(|_| File::open(path).ok());
    let start = file.map(|file| BufReader::new(file.take(LOG_START_BYTES)));
    start.into_iter().flat_map(lines)
}

fn last_lines(path: &Path) -> impl Iterator<Item = String> + use<> {
    let file = regular_length(path).and_then(|length| {
        let from = length.saturating_sub(LOG.bytes);
        Some(open_log(path, from).ok()?.take(length - from))
    });
    file.map(BufReader::new).into_iter().flat_map(lines)
}

/// Splits text into lines, each truncated to the limit of [`LOG`].
fn lines(mut reader: impl BufRead) -> impl Iterator<Item = String> {
    std::iter::from_fn(move || {
        let mut line = Vec::new();
        let mut start = reader.by_ref().take(LOG.line_bytes);
        start.read_until(b'\n', &mut line).ok()?;
        if *line.last()? != b'\n' {
            reader.skip_until(b'\n').ok()?;
        }
        Some(String::from_utf8_lossy(&line).trim_end().to_owned())
    })
}

/// The Raft entries around a divergence, each dated by the first Status response that shows it as applied.
pub(super) fn raft_entries(dir: &Path, run: &Run<'_>, found: &Inspection) -> Vec<RaftEntry> {
    let mut entries = inspect::entries_around_divergence(dir, found);
    for entry in &mut entries {
        let applied = run.asked().filter(|asked| {
            matches!(asked.outcome.response(), Some(Response::Status(status)) if status.raft_applied_index >= entry.index)
        });
        entry.at = applied.map(|asked| asked.until).min();
    }
    entries
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_lines_are_truncated_and_links_are_not_followed() {
        let dir = tempfile::tempdir().unwrap();
        let (log, link) = (dir.path().join("log"), dir.path().join("link"));
        std::fs::write(&log, "x".repeat(100_000) + "\n\nlast").unwrap();
        std::os::unix::fs::symlink(&log, &link).unwrap();
        let lengths = Vec::from_iter(last_lines(&log).map(|line| line.len() as u64));
        assert_eq!(lengths, [LOG.line_bytes, 0, 4]);
        assert_eq!(last_lines(&link).chain(first_lines(&link)).count(), 0);
    }

    #[test]
    fn only_the_start_of_a_dump_and_the_end_of_a_log_are_read() {
        use std::os::unix::fs::FileExt as _;
        let file = tempfile::NamedTempFile::new().unwrap();
        for (at, text) in [
            (0, "first\n"),
            (LOG_START_BYTES, "\nmiddle\n"),
            (3 * LOG.bytes, "last"),
        ] {
            file.as_file().write_all_at(text.as_bytes(), at).unwrap();
        }
        let start = Vec::from_iter(first_lines(file.path()));
        assert_eq!((start.len(), &*start[0]), (2, "first"));
        assert_eq!(Vec::from_iter(last_lines(file.path())), ["last"]);
    }
}
