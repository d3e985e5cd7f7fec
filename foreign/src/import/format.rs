//! Formats, and how they are recognised.

use std::fmt;
use std::io::BufRead;
use std::str::FromStr;

use checker::history::is_tar;

use super::compact_jsonl::compact_jsonl;
use super::events::message;
use super::{History, ImportError, etcd_report, jepsen, own_jsonl, porcupine_kv, workload};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Format {
    /// gauntlet's own `history.jsonl`.
    HistoryJsonl,
    /// Jepsen's `history.edn`.
    JepsenEdn,
    /// Jepsen's log, or its `history.txt`.
    JepsenLog,
    JepsenJson,
    PorcupineKv,
    /// Puts and gets, one JSON object an operation.
    CompactJsonl,
    /// A report of etcd's `tests/robustness`: the directory, or one client's `operations.json`.
    EtcdRobustness,
}

impl Format {
    pub const ALL: [Self; 7] = [
        Self::HistoryJsonl,
        Self::JepsenEdn,
        Self::JepsenLog,
        Self::JepsenJson,
        Self::PorcupineKv,
        Self::CompactJsonl,
        Self::EtcdRobustness,
    ];

    /// The name, as in flags.
    pub fn name(self) -> &'static str {
        match self {
            Self::HistoryJsonl => "history-jsonl",
            Self::JepsenEdn => "jepsen-edn",
            Self::JepsenLog => "jepsen-log",
            Self::JepsenJson => "jepsen-json",
            Self::PorcupineKv => "porcupine-kv",
            Self::CompactJsonl => "compact-jsonl",
            Self::EtcdRobustness => "etcd-robustness",
        }
    }
}

impl fmt::Display for Format {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for Format {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        Self::ALL
            .into_iter()
            .find(|format| format.name() == text)
            .ok_or_else(|| {
                let names = Self::ALL.map(Self::name).join(", ");
                format!("no format {text:?}; there are {names}")
            })
    }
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
    if text
        .lines()
        .any(|line| is_logged(line) || message(line).is_some())
    {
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
