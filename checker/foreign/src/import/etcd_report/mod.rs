//! Reports of etcd's `tests/robustness`: a directory with `client-N/operations.json` and
//! `client-N/watch.json`, as `report.persistClientReports` writes it (read at etcd's commit
//! c34dc7ee0 of 2026-08-20).
//!
//! The report does not record:
//!
//! * the create revision and lease of a key-value, or values of 20 bytes and more, which are replaced by
//!   their hash. Responses are checked on all other fields;
//! * the revision in a compaction's response, so a compaction is ordered by its times alone;
//! * a lease's TTL, which is taken to be the 7200 s that the test's traffic requests;
//! * status codes, so a failed request has an unknown result. The exception is a compaction's
//!   `ClientError`, which is definite.
//!
//! Defragmentations are skipped. A request marked `Persisted` has an unknown result but must be part of
//! the order. The test starts with an empty store, so a report whose revisions start later is missing
//! requests. It can then still be shown to hold, but a contradiction may be inconclusive.

mod convert;
mod shapes;

use std::io::BufRead;
use std::path::Path;

use checker::history::{Record, open_lines};
use checker::run::Recorded;

use super::json::Objects;
use super::{ImportError, Position, file_compression_cut, unreadable, wrong};
use crate::Error;
use convert::Converter;

/// The maximum size of one watch with all its responses, in bytes.
const WATCH_BYTES_MAX: usize = 64 << 20;

const CLIENT_FILES: [&str; 2] = ["operations.json", "watch.json"];

#[derive(Clone, Debug, PartialEq)]
pub struct EtcdHistory {
    /// The clients' requests and responses, and the harness's own observations.
    pub recorded: Box<Recorded>,
    /// The source location of each operation, sorted by ID.
    pub lines: Vec<Lines>,
    pub files: Vec<String>,
    /// Whether key-values lack their create revision, lease and possibly version, and compaction responses
    /// lack their revision.
    pub is_partial: bool,
    /// Whether the history has every request since the store was empty.
    pub is_whole: bool,
    /// Operations that are known to have taken effect, although they got no response.
    pub persisted: Vec<u64>,
    /// The number of requests that are not checked.
    pub left_out: u64,
    /// Set if a file is truncated, which makes this a prefix of a history.
    pub cut: Option<ImportError>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Lines {
    pub id: u64,
    /// An index into [`EtcdHistory::files`].
    pub file: usize,
    pub client: u64,
    /// The line on which the operation starts, counted from 1.
    pub call: u64,
    /// The line of the operation's return, if the file has it on a different line from the invocation.
    pub ret: Option<u64>,
}

impl EtcdHistory {
    pub(super) fn new(file: String) -> Self {
        Self {
            recorded: Box::default(),
            lines: Vec::new(),
            files: vec![file],
            is_partial: false,
            is_whole: false,
            persisted: Vec::new(),
            left_out: 0,
            cut: None,
        }
    }

    pub fn records(&self) -> &[Record] {
        &self.recorded.history.list
    }

    pub(super) fn record(&mut self, record: Record) {
        self.recorded.history.list.push(record);
    }

    /// Sorts the records by time. At equal times, calls come first.
    pub(super) fn sort(&mut self) {
        self.recorded.history.list.sort_by_key(time);
    }

    /// The number of the directory `client-N` that has an operation. Its recorded client ID is another number, which
    /// changes after each failed request.
    pub fn client_dir(&self, id: u64) -> Option<u32> {
        let index = self
            .lines
            .binary_search_by_key(&id, |lines| lines.id)
            .ok()?;
        let file = self.files.get(self.lines[index].file)?;
        file.strip_prefix("client-")?
            .split('/')
            .next()?
            .parse()
            .ok()
    }

    /// Describes an operation's source location.
    pub fn place(&self, id: u64) -> Option<String> {
        let found = self.lines.binary_search_by_key(&id, |lines| lines.id);
        let lines = self.lines[found.ok()?];
        let place = match lines.ret {
            Some(ret) => format!("lines {} and {ret}", lines.call),
            None => format!("line {}", lines.call),
        };
        Some(match self.files.get(lines.file).map(String::as_str) {
            None | Some("") => place,
            Some(file) => format!("{file} {place}"),
        })
    }
}

/// A record's sort key: its time, and whether it is a response.
pub(crate) fn time(record: &Record) -> (u64, bool) {
    match record {
        Record::Invoke(invoke) => (invoke.at, false),
        Record::Return(end) => (end.at, true),
        Record::Watch(delivery) => (delivery.at, true),
        Record::Header(_) | Record::Footer(_) => (0, false),
    }
}

/// Reads one client's `operations.json`.
pub(crate) fn read_operations(input: impl BufRead) -> Result<EtcdHistory, ImportError> {
    let mut converter = Converter::new();
    let mut cut = None;
    operations(input, "", &mut converter, &mut cut)?;
    let mut history = converter.finish();
    history.cut = cut;
    // The other clients' requests are missing.
    history.is_whole = false;
    Ok(history)
}

/// Reads one client's `watch.json`. Its events guide the search for an order, and are checked if one is found.
pub fn read_watches(input: impl BufRead) -> Result<EtcdHistory, ImportError> {
    let mut converter = Converter::new();
    let mut cut = None;
    watches(input, "", 0, &mut converter, &mut cut)?;
    let mut history = converter.finish();
    history.cut = cut;
    Ok(history)
}

pub fn is_report(dir: &Path) -> bool {
    clients(dir).is_ok_and(|clients| !clients.is_empty())
}

fn clients(dir: &Path) -> std::io::Result<Vec<u32>> {
    let mut numbers = Vec::new();
    for entry in std::fs::read_dir(dir)? {
        let entry = entry?;
        let name = entry.file_name();
        let number = name.to_str().and_then(|name| name.strip_prefix("client-"));
        if let Some(number) = number.and_then(|number| number.parse().ok())
            && entry.path().is_dir()
        {
            numbers.push(number);
        }
    }
    numbers.sort_unstable();
    Ok(numbers)
}

/// Fails if a client's records are present under a name that is not read, such as `client-02/operations.json` or, in
/// place of the original, `client-2/operations.json.gz`. The history would silently lack them.
fn reject_unread_files(dir: &Path, clients: &[u32]) -> Result<(), Error> {
    let names = |dir: &Path| {
        let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
        entries.map(|entry| entry.file_name().to_string_lossy().into_owned())
    };
    for client in names(dir).filter(|name| name.to_lowercase().starts_with("client")) {
        let is_read = clients
            .iter()
            .any(|number| client == format!("client-{number}"));
        let client = dir.join(client);
        for name in names(&client) {
            let expected = CLIENT_FILES
                .iter()
                .find(|file| name.to_lowercase().starts_with(**file));
            if let Some(expected) = expected
                && !(is_read && client.join(expected).exists())
            {
                let why = format!("only client-N/{expected} is read: rename or remove this file");
                return Err(wrong(&client.join(name), why));
            }
        }
    }
    Ok(())
}

pub fn read_dir(dir: &Path) -> Result<EtcdHistory, Error> {
    let clients = clients(dir).map_err(|error| unreadable(dir, &error))?;
    reject_unread_files(dir, &clients)?;
    let mut converter = Converter::new();
    let mut cut = None;
    let mut has_operations = false;
    for client in clients {
        for name in CLIENT_FILES {
            let file = format!("client-{client}/{name}");
            let path = dir.join(&file);
            let mut input = match open_lines(&path) {
                Ok(input) => input,
                Err(error) if error.kind() == std::io::ErrorKind::NotFound => continue,
                Err(error) => return Err(unreadable(&path, &error)),
            };
            let is_empty = input.fill_buf().is_ok_and(|start| start.is_empty());
            if is_empty {
                // The test writes a file only if it has records for it.
                cut.get_or_insert(Position { line: 1, column: 1 }.cut("the file is empty"));
            }
            let read = if name == "watch.json" {
                watches(input, &file, client, &mut converter, &mut cut)
            } else {
                has_operations = true;
                operations(input, &file, &mut converter, &mut cut)
            };
            read.map_err(|error| wrong(&path, error))?;
            cut = cut.or(file_compression_cut(&path)?);
            if let Some(error) = &mut cut
                && !error.what.contains("client-")
            {
                error.what = format!("{} ({file})", error.what);
            }
        }
    }
    if !has_operations {
        return Err(Error::Unfit(format!(
            "{} is not a report of etcd's robustness test: it has no client-N/operations.json. Pass \
             the directory that contains client-1, client-2 and so on",
            dir.display()
        )));
    }
    let mut history = converter.finish();
    // Each client has its own files, so the others may have seen the writes that a truncated copy lacks.
    history.is_whole &= cut.is_none();
    history.cut = cut;
    Ok(history)
}

fn operations(
    input: impl BufRead,
    file: &str,
    converter: &mut Converter,
    cut: &mut Option<ImportError>,
) -> Result<(), ImportError> {
    let mut objects = Objects::new(input);
    let file = converter.file(file);
    while let Some((place, operation)) = objects.next_until_cut(cut)? {
        converter.operation(operation, file, place)?;
    }
    Ok(())
}

fn watches(
    input: impl BufRead,
    file: &str,
    client: u32,
    converter: &mut Converter,
    cut: &mut Option<ImportError>,
) -> Result<(), ImportError> {
    let mut objects = Objects::with_limit(input, WATCH_BYTES_MAX);
    let file = converter.file(file);
    while let Some((place, watch)) = objects.next_until_cut(cut)? {
        converter.watch(watch, client, file, place)?;
    }
    Ok(())
}

fn nanoseconds(nanos: i64, what: &str, place: Position) -> Result<u64, ImportError> {
    u64::try_from(nanos).map_err(|_| {
        place.error(format!(
            "{what} is {nanos}: expected a time since the test's start"
        ))
    })
}
