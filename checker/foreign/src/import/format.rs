//! The supported history formats and their names.

use std::fmt;
use std::str::FromStr;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Format {
    HistoryJsonl,
    JepsenEdn,
    /// Jepsen's log, or its `history.txt`.
    JepsenLog,
    JepsenJson,
    PorcupineKv,
    /// Puts and gets, one JSON object per operation.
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
                format!("unknown format {text:?}; expected one of {names}")
            })
    }
}
