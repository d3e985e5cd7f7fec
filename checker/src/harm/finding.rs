//! Findings about clients, and the requests that prove them.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::fmt;

use crate::history::words::{Detail, request};
use crate::run::{Op, OperationId};
use serde::{Deserialize, Serialize};

/// The maximum number of findings in a report. The earliest are kept.
const FINDINGS_MAX: usize = 50;

/// The findings about a run's clients.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientReport {
    /// The harm that is certainly a mistake of a client program, in order of time.
    pub findings: Vec<ClientFinding>,
    /// Harm that a correct program may accept, in order of time. Notes never fail a test.
    pub notes: Vec<ClientFinding>,
    /// One sentence for each reason that a check was limited.
    pub limits: Vec<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum HarmKind {
    /// A watch was reopened at a later revision, and its client never received the events in between.
    MissedEvents,
    /// A watch broke and was never reopened, or etcd rejected every attempt to reopen it.
    AbandonedWatch,
    /// A watch stayed open on a member that was cut off, and fell far behind. Always a note.
    StalledWatch,
    /// A lease expired, and its owner continued as if it had not.
    ExpiredLease,
    /// A write was retried after it had taken effect.
    DuplicateWrite,
}

/// Harm to one client. Times are nanoseconds since the start of the run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientFinding {
    pub kind: HarmKind,
    /// The process and connection, such as `worker (pid 123), connection 2`.
    pub client: String,
    pub member: String,
    /// A one-line summary of the harm, without a full stop.
    pub title: String,
    pub detail: String,
    /// What the program should do instead.
    pub advice: String,
    pub from: u64,
    pub until: u64,
    /// How often the process suffered this harm on the same keys. The other fields describe the first time.
    pub occurrences: usize,
    /// The requests and events that prove the harm, in order of time.
    pub evidence: Vec<Evidence>,
}

/// A request or event that is part of a finding's proof.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Evidence {
    /// The ID of the invocation in the history, if there is one.
    pub operation: Option<u64>,
    pub at: u64,
    pub text: String,
}

impl fmt::Display for ClientFinding {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}. {}", self.title, self.detail)
    }
}

impl Evidence {
    pub(crate) fn event(at: u64, text: impl Into<String>) -> Self {
        Self {
            operation: None,
            at,
            text: text.into(),
        }
    }

    /// Creates evidence that describes what happened to an operation at time `at`.
    pub(crate) fn about(op: &Op<'_>, at: u64, text: impl Into<String>) -> Self {
        let operation = match op.id {
            OperationId::History(id) => Some(id),
            OperationId::Observation(_) => None,
        };
        Self {
            operation,
            ..Self::event(at, text)
        }
    }

    /// Creates evidence that describes a request, followed by a remark on its result.
    pub(crate) fn request(op: &Op<'_>, remark: &str) -> Self {
        let request = request(op.request, Detail::SHORT);
        Self::about(op, op.call, format!("{request} on {}: {remark}", op.member))
    }
}

/// Whether harm is certainly a mistake of the program.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Severity {
    Mistake,
    /// A correct program could have sent the same requests.
    Note,
}

impl Severity {
    pub(crate) fn mistake_if(is_proven: bool) -> Self {
        if is_proven { Self::Mistake } else { Self::Note }
    }
}

/// Collects findings and notes, and merges those of one kind, process and subject.
#[derive(Default)]
pub(crate) struct Findings(BTreeMap<(Severity, HarmKind, u32, String), ClientFinding>);

impl Findings {
    pub(crate) fn add(
        &mut self,
        process: u32,
        subject: String,
        (severity, mut finding): (Severity, ClientFinding),
    ) {
        finding.evidence.sort_by_key(|evidence| evidence.at);
        match self.0.entry((severity, finding.kind, process, subject)) {
            Entry::Vacant(entry) => drop(entry.insert(finding)),
            Entry::Occupied(entry) => {
                let first = entry.into_mut();
                let occurrences = first.occurrences + finding.occurrences;
                if finding.from < first.from {
                    *first = finding;
                }
                first.occurrences = occurrences;
            }
        }
    }

    pub(crate) fn sorted(&self, severity: Severity) -> Vec<ClientFinding> {
        let selected = self.0.iter().filter(|((own, ..), _)| *own == severity);
        let mut findings = Vec::from_iter(selected.map(|(_, finding)| finding.clone()));
        findings.sort_by_key(|finding| finding.from);
        findings.truncate(FINDINGS_MAX);
        findings
    }
}

/// Formats a time or a duration: `2.36 s`.
pub(crate) fn seconds(ns: u64) -> String {
    let hundredths = (ns + 5_000_000) / 10_000_000;
    format!("{}.{:02} s", hundredths / 100, hundredths % 100)
}

/// Lists the first few distinct keys: `a, b, c and 4 more`.
pub(crate) fn key_list<'a>(keys: impl IntoIterator<Item = &'a crate::history::Bytes>) -> String {
    let mut seen = std::collections::HashSet::new();
    let keys = Vec::from_iter(keys.into_iter().filter(|key| seen.insert(*key)));
    let shown = keys.iter().take(Detail::SHORT.items);
    let mut names = Vec::from_iter(shown.map(|key| Detail::SHORT.key(key)));
    if keys.len() > names.len() {
        names.push(format!("{} more", keys.len() - names.len()));
    }
    crate::history::words::and(names)
}
