//! Detects the format of a file and reads its history.

use std::io::{self, BufRead, BufReader, Read as _};
use std::path::{Path, PathBuf};

use checker::history::{self, ObservationRecord, StreamRecord as _, is_tar, read_all};

use super::compact_jsonl::compact_jsonl;
use super::log::has_event;
use super::{
    Format, History, ImportError, Position, etcd_report, jepsen, own_jsonl, porcupine_kv,
    unreadable, workload, wrong,
};
use crate::Error;

/// The history files in a Jepsen run directory, in order of preference.
pub const OF_JEPSEN: [&str; 3] = ["history.edn", "history.txt", "jepsen.log"];

/// Finds the history file, if `dir` is a Jepsen run directory.
pub fn of_jepsen(dir: &Path) -> Option<PathBuf> {
    let mut files = OF_JEPSEN
        .into_iter()
        .map(|name| history::in_either_form(dir, name));
    files.find(|path| path.is_file())
}

/// Reads a file or report directory, detecting the format unless one is passed. An `observations.jsonl`
/// next to a `history.jsonl` is also read.
pub fn read_path(path: &Path, format: Option<Format>) -> Result<(Format, History), Error> {
    let recorded = of_jepsen(path);
    let path = recorded.as_deref().unwrap_or(path);
    if path.is_dir() {
        let report = etcd_report::read_dir(path)?;
        return Ok((Format::EtcdRobustness, History::Etcd(report)));
    }
    let (format, mut history) = read_from(path, || history::open_lines(path), format)?;
    if let Some(cut) = file_compression_cut(path)? {
        history.mark_cut(cut);
    }
    if let (Format::HistoryJsonl, History::Etcd(history)) = (format, &mut history) {
        let dir = path.parent().unwrap_or(Path::new(""));
        let beside = history::in_either_form(dir, ObservationRecord::NAME);
        if let Ok(file) = history::open_lines(&beside) {
            let read = read_all(file).map_err(|error| wrong(&beside, error));
            let (observations, is_complete) = read?;
            history.recorded.observations.list = observations;
            let mut records = history.recorded.observations.list.iter();
            if records.any(|record| matches!(record, ObservationRecord::Continued { .. })) {
                return Err(wrong(path, own_jsonl::LATER_SEGMENT));
            }
            history.is_whole |= is_complete;
        }
        history.recorded.add_implied_requests();
        history.recorded.expand_large_data(None);
    }
    Ok((format, history))
}

/// Returns the position at which a compressed input is truncated, if it is. The parsers cannot detect this themselves,
/// because the decompressed text may happen to end with a complete event.
pub fn compression_cut(input: impl BufRead) -> io::Result<Option<ImportError>> {
    let line = history::truncated_at(input)?;
    Ok(line.map(|line| Position { line, column: 1 }.cut("the compressed data is truncated")))
}

pub fn file_compression_cut(path: &Path) -> Result<Option<ImportError>, Error> {
    history::open(path)
        .and_then(|file| compression_cut(BufReader::new(file)))
        .map_err(|error| unreadable(path, &error))
}

/// Reads a history from `open`, which must return the input from its start on each call. `path` is for messages.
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
            let why = |why| format!("cannot detect the format of {}: {why}", path.display());
            recognise(&prefix).map_err(|error| Error::Unfit(why(error)))?
        }
    };
    let again = || {
        let start = Position { line: 1, column: 1 };
        open().map_err(|error| start.error(error.to_string()))
    };
    let history = read(again, format).map_err(|error| wrong(path, error))?;
    Ok((format, history))
}

/// Reads a history from memory, for callers such as fuzzers.
pub fn read_bytes(bytes: &[u8], format: Format) -> Result<History, ImportError> {
    read(|| Ok(bytes), format)
}

pub const PREFIX_BYTES: usize = 64 << 10;

/// Detects the format of a file by its first [`PREFIX_BYTES`].
/// The error says why it is not recognised, and what to do.
pub fn recognise(prefix: &[u8]) -> Result<Format, String> {
    let text = String::from_utf8_lossy(&prefix[..prefix.len().min(PREFIX_BYTES)]);
    let start = text.trim_start();
    let line = start.lines().next().unwrap_or("");
    let not_it = match start {
        "" => "it is empty",
        _ if start.starts_with('<') => {
            "it is an HTML page, not a history: pass the directory that contains it"
        }
        _ if is_tar(prefix) => "it is an archive: unpack it first",
        _ if start.starts_with("JEPSEN") => {
            "it is Jepsen's binary format: pass the history.edn or history.txt next to it"
        }
        _ if start.starts_with("{:")
            && start.contains(":valid?")
            && !start.contains(":process") =>
        {
            "it is Jepsen's verdict: pass the history.edn next to it"
        }
        _ => "",
    };
    if !not_it.is_empty() {
        return Err(not_it.to_owned());
    }
    let object = start.strip_prefix('[').unwrap_or(start).trim_start();
    let json = object
        .strip_prefix('{')
        .is_some_and(|rest| rest.trim_start().starts_with('"'));
    if json {
        let has = |name: &str| start.contains(&format!("\"{name}\""));
        if has("stream") && line.contains("\"header\"") {
            return Ok(Format::HistoryJsonl);
        }
        if has("Input") && has("Call") {
            return Ok(Format::EtcdRobustness);
        }
        if has("call") && has("op") && has("k") {
            return Ok(Format::CompactJsonl);
        }
        if has("process") && has("type") {
            return Ok(Format::JepsenJson);
        }
        return Err(unrecognised("it is JSON, but not in a known format"));
    }
    let is_edn = start.starts_with(['{', '[', '(', '#', ';']);
    if is_edn
        && [":process", ":invoke"]
            .iter()
            .any(|keyword| text.contains(keyword))
    {
        // Only Porcupine's events have a separate `:key`.
        let first = start.find('}').map_or(start, |end| &start[..end]);
        return Ok(
            if first.contains(":key ") && !first.contains(":type :invoke, :f :txn") {
                Format::PorcupineKv
            } else {
                Format::JepsenEdn
            },
        );
    }
    let is_logged = |line: &str| line.contains("INFO") && line.contains("jepsen");
    let mut lines = text.split(['\n', '\r']);
    if lines.any(|line| is_logged(line) || has_event(line)) {
        return Ok(Format::JepsenLog);
    }
    Err(unrecognised("it does not start like any known format"))
}

fn unrecognised(what: &str) -> String {
    let names = Format::ALL.map(Format::name).join(", ");
    format!("{what}: pass --format with one of {names}")
}

/// Reads a history. `open` restarts the input: a Jepsen history is read twice, first to detect its workload.
pub(super) fn read<R: BufRead>(
    open: impl Fn() -> Result<R, ImportError>,
    format: Format,
) -> Result<History, ImportError> {
    Ok(match format {
        Format::HistoryJsonl => History::Etcd(own_jsonl(open()?)?),
        Format::JepsenEdn | Format::JepsenLog | Format::JepsenJson => {
            let workload = workload(open()?, format)?;
            jepsen(open()?, format, workload)?
        }
        Format::PorcupineKv => History::KeyValue(porcupine_kv(open()?)?),
        Format::CompactJsonl => compact_jsonl(open()?)?,
        Format::EtcdRobustness => History::Etcd(etcd_report::read_operations(open()?)?),
    })
}
