//! Reads histories from files.

use std::fmt::Display;
use std::io::{self, BufRead, Read as _};
use std::path::{Path, PathBuf};

use super::etcd_report;
use super::format::read;
use super::{Format, History, ImportError, PREFIX_BYTES, Place, recognise};
use crate::Error;
use checker::history::{self, ObservationRecord, StreamRecord as _, read_all};

/// What is wrong with a file.
pub(super) fn wrong(path: &Path, why: impl Display) -> Error {
    Error::Unfit(format!("{}: {why}", path.display()))
}

/// Why a file cannot be opened or read.
pub(super) fn unreadable(path: &Path, error: &io::Error) -> Error {
    Error::Unfit(format!("cannot read {}: {error}", path.display()))
}

/// The histories in a run directory of Jepsen, the best first.
pub const OF_JEPSEN: [&str; 3] = ["history.edn", "history.txt", "jepsen.log"];

/// The history in a run directory of Jepsen, if it is one.
pub fn of_jepsen(dir: &Path) -> Option<PathBuf> {
    let mut files = OF_JEPSEN
        .into_iter()
        .map(|name| history::in_either_form(dir, name));
    files.find(|path| path.is_file())
}

/// Reads a file, or the directory of a report, in the format given or recognised by content. Beside a
/// `history.jsonl`, an `observations.jsonl` is read too.
pub fn read_path(path: &Path, format: Option<Format>) -> Result<(Format, History), Error> {
    let recorded = of_jepsen(path);
    let path = recorded.as_deref().unwrap_or(path);
    if path.is_dir() {
        let report = etcd_report::read_dir(path)?;
        return Ok((Format::EtcdRobustness, History::Etcd(report)));
    }
    let (format, mut history) = read_from(path, || history::open_lines(path), format)?;
    if let (Format::HistoryJsonl, History::Etcd(history)) = (format, &mut history) {
        let dir = path.parent().unwrap_or(Path::new(""));
        let beside = history::in_either_form(dir, ObservationRecord::NAME);
        if let Ok(file) = history::open_lines(&beside) {
            let read = read_all(file).map_err(|error| wrong(&beside, error));
            let (observations, is_complete) = read?;
            history.recorded.observations.list = observations;
            history.is_whole |= is_complete;
        }
    }
    Ok((format, history))
}

/// Reads the text that `open` begins anew each time. `path` is what it is called.
pub fn read_from<R: BufRead>(
    path: &Path,
    open: impl Fn() -> io::Result<R>,
    format: Option<Format>,
) -> Result<(Format, History), Error> {
    let io = |error| unreadable(path, &error);
    let format = match format {
        Some(format) => format,
        None => {
            let mut prefix = Vec::new();
            let mut file = open().map_err(io)?.take(PREFIX_BYTES as u64);
            file.read_to_end(&mut prefix).map_err(io)?;
            let why = |why| format!("cannot tell the format of {}: {why}", path.display());
            recognise(&prefix).map_err(|error| Error::Unfit(why(error)))?
        }
    };
    let again = || {
        let start = Place { line: 1, column: 1 };
        open().map_err(|error| start.error(error.to_string()))
    };
    let history = read(again, format).map_err(|error| wrong(path, error))?;
    Ok((format, history))
}

/// Reads bytes in any format; for those who have no file, such as fuzzers.
pub fn read_bytes(bytes: &[u8], format: Format) -> Result<History, ImportError> {
    read(|| Ok(bytes), format)
}
