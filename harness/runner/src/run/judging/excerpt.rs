//! Extracts the lines of a member's log around a point in time.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{BufRead as _, BufReader, Read as _};
use std::path::Path;
use std::time::Duration;

use checker::history::LogLine;

use crate::cluster::log_time;

const BEFORE: usize = 24;
const AFTER: usize = 8;
/// Log lines that are further than this from the time of interest are omitted.
const WITHIN: Duration = Duration::from_secs(2);
const LINE_BYTES_MAX: usize = 2_000;

/// Returns the lines of the member's log around `at`, given the run's start time. Empty if the log is missing or has
/// no timestamps.
pub(crate) fn around(dir: &Path, member: &str, started_unix_ns: u64, at: u64) -> Vec<LogLine> {
    let path = dir.join("members").join(member).join("log");
    // The directory may be untrusted, and reading a pipe or a device might never finish.
    if !path.symlink_metadata().is_ok_and(|file| file.is_file()) {
        return Vec::new();
    }
    let Ok(file) = File::open(&path) else {
        return Vec::new();
    };
    let within = u64::try_from(WITHIN.as_nanos()).unwrap_or(u64::MAX);
    let mut found = VecDeque::new();
    let mut after = 0;
    let mut reader = BufReader::new(file);
    let mut line = Vec::new();
    loop {
        line.clear();
        let read = reader
            .by_ref()
            .take(LINE_BYTES_MAX as u64)
            .read_until(b'\n', &mut line);
        if !read.is_ok_and(|read| read > 0) {
            return found.into();
        }
        if !line.ends_with(b"\n") && reader.skip_until(b'\n').is_err() {
            return found.into();
        }
        let text = String::from_utf8_lossy(&line).trim_end().to_owned();
        let Some(then) =
            log_time::of(&text).and_then(|time| time.unix_ns.checked_sub(started_unix_ns))
        else {
            continue;
        };
        if then + within < at {
            continue;
        }
        if then > at {
            after += 1;
        }
        if after > AFTER || then > at + within {
            return found.into();
        }
        if found.len() == BEFORE + after {
            found.pop_front();
        }
        found.push_back(LogLine {
            at: then,
            since: None,
            pid: None,
            member: member.to_owned(),
            line: text,
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_excerpt_reads_json_and_plain_timestamps() {
        let dir = tempfile::tempdir().unwrap();
        let member = dir.path().join("members/m1");
        std::fs::create_dir_all(&member).unwrap();
        let log = "{\"level\":\"info\",\"ts\":\"1970-01-01T00:00:01.500Z\",\"msg\":\"long before\"}\n\
                   no time\n\
                   1970-01-01 00:00:09.250000 I | etcdserver: before\n\
                   {\"level\":\"info\",\"ts\":\"1970-01-01T00:00:10.750Z\",\"msg\":\"after\"}\n\
                   {\"level\":\"info\",\"ts\":\"1970-01-01T00:00:19.000Z\",\"msg\":\"long after\"}\n";
        std::fs::write(member.join("log"), log).unwrap();
        let found = around(dir.path(), "m1", 1_000_000_000, 9_000_000_000);
        let times: Vec<_> = found.iter().map(|line| line.at).collect();
        assert_eq!(times, [8_250_000_000, 9_750_000_000]);
        assert!(found[0].line.ends_with("etcdserver: before"));
        assert!(around(dir.path(), "m2", 0, 0).is_empty());
    }
}
