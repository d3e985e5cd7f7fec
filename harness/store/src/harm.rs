//! Records when a planted bug does harm that a client can see, so that a test can require a harness to report it.
//!
//! A bug that is planted need not occur, and one that occurs need not change any response. If [`DIR_VARIABLE`] names a
//! directory, each wrong result is therefore added to its file [`FILE`]. The record errs on the side of silence.
//!
//! Some results are wrong only beside another process's. Members share the directory, and leave *notes* there: symbolic
//! links, which are created atomically and survive a kill. The notes assume one Raft log, so do not restore the cluster.

use std::fmt::Display;
use std::io::Write as _;
use std::path::PathBuf;
use std::sync::LazyLock;
use std::time::{Duration, SystemTime};

pub const DIR_VARIABLE: &str = "GAUNTLET_STORE_HARM";

/// The file with one line for each wrong result.
pub const FILE: &str = "harm";

/// The time in which a response reaches its client, and the client's next request reaches a member.
const ROUND_TRIP: Duration = Duration::from_millis(20);

static DIR: LazyLock<Option<PathBuf>> =
    LazyLock::new(|| std::env::var_os(DIR_VARIABLE).map(PathBuf::from));

pub(crate) fn is_recorded() -> bool {
    DIR.is_some()
}

pub(crate) fn record(harm: impl Display) {
    let Some(dir) = &*DIR else {
        return;
    };
    let file = std::fs::File::options()
        .create(true)
        .append(true)
        .open(dir.join(FILE));
    // A member has nowhere to report that it cannot write.
    let _ = file.and_then(|mut file| file.write_all(format!("{harm}\n").as_bytes()));
}

/// Takes the result of a permission check that a planted bug ignores.
pub(crate) fn record_skipped_check(result: Result<(), crate::Error>) {
    if let Err(error) = result {
        record(format_args!("a request is served despite: {error}"));
    }
}

/// Notes a value, unless the subject has one already.
pub(crate) fn note(subject: impl Display, value: impl Display) {
    if let Some(dir) = &*DIR {
        let _ = std::os::unix::fs::symlink(value.to_string(), dir.join(subject.to_string()));
    }
}

pub(crate) fn noted<T: std::str::FromStr>(subject: impl Display) -> Option<T> {
    let link = DIR.as_ref()?.join(subject.to_string()).read_link().ok()?;
    link.to_str()?.parse().ok()
}

/// Notes a value that every process must find the same, and records if it does not.
pub(crate) fn compare(subject: impl Display, value: impl Display) {
    note(&subject, &value);
    if let Some(first) = noted::<String>(&subject)
        && first != value.to_string()
    {
        record(format_args!("{subject} is {value}, but was {first}"));
    }
}

/// Compares the number of a revision's events, when they happen and when they are read from history.
pub(crate) fn compare_event_count(revision: i64, count: usize) {
    compare(format_args!("the event count of {revision}"), count);
}

/// Notes that a client is about to learn of this revision.
pub(crate) fn acknowledge(revision: i64) {
    note(
        format_args!("acknowledged {revision}"),
        micros(SystemTime::now()),
    );
}

/// Records if a linearizable read lacks a write that was acknowledged before the read was sent.
pub(crate) fn check_read(revision: i64, arrived: SystemTime) {
    let next = revision + 1;
    let acknowledged = noted::<u128>(format_args!("acknowledged {next}"));
    if acknowledged.is_some_and(|at| at < micros(arrived - ROUND_TRIP)) {
        record(format_args!(
            "a read lacks the acknowledged revision {next}"
        ));
    }
}

fn micros(time: SystemTime) -> u128 {
    let since = time.duration_since(SystemTime::UNIX_EPOCH);
    since.unwrap_or_default().as_micros()
}
