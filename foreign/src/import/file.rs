//! Detects the format of a file and reads its history.

use std::io::{self, BufRead, Read as _};
use std::path::{Path, PathBuf};

use checker::history::{self, ObservationRecord, StreamRecord as _, is_tar, read_all};

use super::compact_jsonl::compact_jsonl;
use super::log::has_event;
use super::{
    Format, History, ImportError, Place, etcd_report, jepsen, own_jsonl, porcupine_kv, unreadable,
    workload, wrong,
};
use crate::Error;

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
            let why = |why| format!("cannot detect the format of {}: {why}", path.display());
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

/// How much of a file [`recognise`] looks at.
pub const PREFIX_BYTES: usize = 64 << 10;

/// Detects the format of a file by its first [`PREFIX_BYTES`].
/// The error: why it is not recognised, and what to do.
pub fn recognise(prefix: &[u8]) -> Result<Format, String> {
    let text = String::from_utf8_lossy(&prefix[..prefix.len().min(PREFIX_BYTES)]);
    let start = text.trim_start();
    let line = start.lines().next().unwrap_or("");
    let not_it = match start {
        "" => "it is empty",
        _ if start.starts_with('<') => {
            "it is a page, not the records: give the directory that it is in"
        }
        _ if is_tar(prefix) => "it is an archive: unpack it first",
        _ if start.starts_with("JEPSEN") => {
            "it is Jepsen's binary form: give the history.edn or history.txt beside it"
        }
        _ if start.starts_with("{:")
            && start.contains(":valid?")
            && !start.contains(":process") =>
        {
            "it is Jepsen's verdict: give the history.edn beside it"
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
        return Err(unrecognised(
            "it is JSON, but none of the kinds that are known",
        ));
    }
    let is_edn = start.starts_with(['{', '[', '(', '#', ';']);
    if is_edn && [":process", ":invoke"].iter().any(|one| text.contains(one)) {
        // Only Porcupine's events name their key beside the value.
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
    if text.lines().any(|line| is_logged(line) || has_event(line)) {
        return Ok(Format::JepsenLog);
    }
    Err(unrecognised("its beginning is of no kind that is known"))
}

fn unrecognised(what: &str) -> String {
    let names = Format::ALL.map(Format::name).join(", ");
    format!("{what}: say which it is with --format, one of {names}")
}

/// Reads a file's history. `open` begins it anew: Jepsen's are read twice, since their first operations
/// tell what they are about.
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
