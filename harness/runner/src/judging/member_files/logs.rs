//! Puts log lines on the run's clock, and selects the entries that fit into a report.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::RangeInclusive;

use checker::history::LogLine;
use checker::history::crash_report::untangle;
use checker::run::Run;
use reports::{LogEntry, LogLevel};

use super::entry;
use super::secrets::{Values, redact};
use crate::log_lines::time::{self as log_time, Stamp};
use crate::log_lines::{is_fatal, zone_of};

/// Further lines without a timestamp start a new entry.
const ENTRY_BYTES_MAX: usize = 64 << 10;
const SECOND: u64 = 1_000_000_000;

/// Converts one member's log to entries.
pub(super) struct LogReader<'a> {
    member: &'a str,
    values: Values,
    started_unix_ns: u64,
    /// The fatal lines that were dated during the run.
    fatal_lines: Vec<&'a LogLine>,
    /// The time of the previous line or, before the first line, of the member's start.
    at: u64,
    /// The offset of timestamps without a time zone.
    zone: Option<i64>,
    clock: log_time::MemberClock,
    /// The time of the reported segment. Other entries are skipped.
    period: RangeInclusive<u64>,
}

impl<'a> LogReader<'a> {
    /// Returns `None` if the run's wall time was not recorded.
    pub(super) fn new(run: &Run<'a>, member: &'a str, values: Values) -> Option<Self> {
        let start = run.processes().find(|event| event.member == member);
        let period = checker::measure::segment_start(run)
            ..=run.boundary().map_or(u64::MAX, |boundary| boundary.at);
        Some(Self {
            member,
            values,
            started_unix_ns: run.recorded.started_unix_ns?,
            fatal_lines: Vec::from_iter(run.fatal_lines().filter(|line| line.member == member)),
            at: start.map_or(0, |start| start.at),
            zone: None,
            clock: log_time::MemberClock::default(),
            period,
        })
    }

    /// Infers the time zone from the last of `lines`, which was logged around `end`. The first line of a long run's log
    /// can have any age.
    pub(super) fn align_end(&mut self, lines: impl Iterator<Item = String>, end: u64) {
        let stamps = lines.filter_map(|line| log_time::of(&line));
        let last = stamps.take_while(|stamp| stamp.local).last();
        self.zone =
            last.map(|stamp| zone_of(stamp.unix_ns, self.started_unix_ns.saturating_add(end)));
    }

    /// Passes each entry to `emit`, without secrets.
    pub(super) fn read(
        mut self,
        lines: impl Iterator<Item = String>,
        mut emit: impl FnMut(LogEntry),
    ) {
        let mut previous: Option<LogEntry> = None;
        for line in untangle(lines) {
            let entry = match (self.parse(&line), &mut previous) {
                (Some((stamp, entry)), _) => LogEntry {
                    at: self.advance(stamp),
                    ..entry
                },
                (None, Some(entry)) if !is_fatal(&line) && entry.fields.len() < ENTRY_BYTES_MAX => {
                    entry.fields.extend(["\n", &line]);
                    continue;
                }
                (None, _) => self.start_untimed(line),
            };
            self.finish(previous.replace(entry), &mut emit);
        }
        self.finish(previous, &mut emit);
    }

    /// Parses a line, or only the timestamp of a JSON line outside the period.
    fn parse(&mut self, line: &str) -> Option<(Stamp, LogEntry)> {
        let is_json_of_long_run = self.period != (0..=u64::MAX) && line.starts_with('{');
        let Some(stamp) = is_json_of_long_run.then(|| log_time::of(line)).flatten() else {
            let (stamp, entry) = entry::parse(line)?;
            return Some((self.clock.correct(line, stamp), entry));
        };
        let stamp = self.clock.correct(line, stamp);
        let at = stamp.unix_ns.saturating_sub(self.started_unix_ns);
        if !stamp.local
            && (at.saturating_add(SECOND) < *self.period.start() || at > *self.period.end())
        {
            return Some((stamp, LogEntry::default()));
        }
        Some((stamp, entry::parse(line)?.1))
    }

    fn advance(&mut self, stamp: Stamp) -> u64 {
        let now = self.started_unix_ns.saturating_add(self.at);
        let zone = stamp
            .local
            .then(|| *self.zone.get_or_insert_with(|| zone_of(stamp.unix_ns, now)));
        let unix_ns = stamp.unix_ns.saturating_add_signed(-zone.unwrap_or(0));
        let at = unix_ns.saturating_sub(self.started_unix_ns);
        // Some loggers round down to whole seconds.
        if at > self.at || self.at - at >= SECOND {
            self.at = at;
        }
        self.at
    }

    fn start_untimed(&self, line: String) -> LogEntry {
        let mut dated = self.fatal_lines.iter();
        let dated = dated.find(|fatal| fatal.at >= self.at && fatal.line == line);
        LogEntry {
            at: dated.map_or(self.at, |fatal| fatal.at),
            level: if is_fatal(&line) {
                LogLevel::Fatal
            } else {
                LogLevel::Info
            },
            message: line,
            ..LogEntry::default()
        }
    }

    fn finish(&self, entry: Option<LogEntry>, emit: &mut impl FnMut(LogEntry)) {
        // Debug output can have values in any form.
        let is_public =
            |entry: &LogEntry| self.values == Values::Shown || entry.level > LogLevel::Debug;
        if let Some(entry) =
            entry.filter(|entry| is_public(entry) && self.period.contains(&entry.at))
        {
            emit(LogEntry {
                member: self.member.to_owned(),
                message: redact(&entry.message, self.values),
                fields: redact(entry.fields.trim_end(), self.values),
                ..entry
            });
        }
    }
}

/// The number of distinct warnings and events whose first entry is kept, whatever its time.
const KINDS_MAX: usize = 1_000;
/// Events are kept over a period this many times as long as that of other entries.
const EVENT_REACH: u64 = 100;

/// Keeps the entries nearest to the findings, up to a size limit.
pub(super) struct Selection {
    findings: Vec<u64>,
    bytes_max: usize,
    bytes: usize,
    added: usize,
    /// The entries by their distance from a finding, and the order of their arrival.
    kept: BTreeMap<(u64, usize), LogEntry>,
    kinds: BTreeSet<(String, String)>,
}

impl Selection {
    /// `findings` are the findings' times. Without any, the start of the run is kept.
    pub(super) fn new(findings: Vec<u64>, bytes_max: usize) -> Self {
        Self {
            findings,
            bytes_max,
            bytes: 0,
            added: 0,
            kept: BTreeMap::new(),
            kinds: BTreeSet::new(),
        }
    }

    pub(super) fn add(&mut self, entry: LogEntry) {
        let key = (self.distance(&entry), self.added);
        self.added += 1;
        self.bytes += size(&entry);
        self.kept.insert(key, entry);
        while self.bytes > self.bytes_max
            && let Some((_, furthest)) = self.kept.pop_last()
        {
            self.bytes -= size(&furthest);
        }
    }

    fn distance(&mut self, entry: &LogEntry) -> u64 {
        // Without these entries, a report could wrongly say that only one member logged a message.
        if (entry.level >= LogLevel::Warn || entry.event.is_some())
            && self.kinds.len() < KINDS_MAX
            && self.kinds.insert((entry.member.clone(), entry.kind()))
        {
            return 0;
        }
        let distances = self.findings.iter().map(|at| at.abs_diff(entry.at));
        distances.min().unwrap_or(entry.at) / entry.event.map_or(1, |_| EVENT_REACH)
    }

    /// Returns the entries in the order of time, and the number of omitted entries.
    pub(super) fn finish(self) -> (Vec<LogEntry>, usize) {
        let omitted = self.added - self.kept.len();
        let mut kept = Vec::from_iter(self.kept);
        kept.sort_by_key(|((_, order), entry)| (entry.at, *order));
        (kept.into_iter().map(|(_, entry)| entry).collect(), omitted)
    }
}

fn size(entry: &LogEntry) -> usize {
    let caller = entry.caller.as_ref().map_or(0, String::len);
    size_of::<LogEntry>() + caller + entry.message.len() + entry.fields.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn read(log: &str) -> Vec<LogEntry> {
        let reader = LogReader {
            member: "m1",
            values: Values::Hidden,
            started_unix_ns: 10 * SECOND,
            fatal_lines: Vec::new(),
            at: 0,
            zone: None,
            clock: log_time::MemberClock::default(),
            period: SECOND / 2..=9 * SECOND,
        };
        let mut entries = Vec::new();
        reader.read(log.lines().map(String::from), |entry| entries.push(entry));
        entries
    }

    #[test]
    fn local_rounded_and_missing_times_follow_the_runs_clock() {
        let entries = read(
            "1970-01-01 02:00:11.500000 I | one\n\
             raft1970/01/01 02:00:11 INFO: two\n\
             panic: three\n\nmain.f()\n\tf.go:1\n\
             1970-01-01 02:00:13.000000 I | four",
        );
        let times = Vec::from_iter(entries.iter().map(|entry| entry.at / 1_000_000));
        assert_eq!(times, [1_500, 1_500, 1_500, 3_000]);
        assert_eq!(entries[2].level, LogLevel::Fatal);
        assert_eq!(entries[2].fields, "\n\nmain.f()\n\tf.go:1");
    }

    #[test]
    fn entries_of_other_segments_are_skipped_with_their_further_lines() {
        let log =
            [10, 12, 20].map(|ts| format!("{{\"ts\":{ts}.0,\"msg\":\"at {ts}\"}}\ntrace {ts}\n"));
        let entries = read(&log.concat()).into_iter();
        assert_eq!(
            Vec::from_iter(entries.map(|entry| entry.message + &entry.fields)),
            ["at 12\ntrace 12"]
        );
    }

    #[test]
    fn private_text_is_removed_from_every_part_of_an_entry() {
        let entries = read(
            r#"{"level":"warn","ts":11,"msg":"token: hush","token":"a hush","request":"value:\"a hush\""}
password=hush
{"level":"debug","ts":12,"msg":"hush"}
{"level":"warn","ts":13,"msg":"hush"#,
        );
        assert_eq!(entries.len(), 2);
        assert!(!format!("{entries:?}").contains("hush"), "{entries:?}");
    }

    #[test]
    fn a_full_selection_keeps_the_time_around_findings_and_each_first_warning() {
        let entry = |at| LogEntry {
            at,
            level: LogLevel::Warn,
            ..LogEntry::default()
        };
        let mut selection = Selection::new(vec![300, 700], 7 * size(&entry(0)));
        (0..1_000).for_each(|at| selection.add(entry(at)));
        let (entries, omitted) = selection.finish();
        let times = Vec::from_iter(entries.iter().map(|entry| entry.at));
        assert_eq!(
            (times, omitted),
            (vec![0, 299, 300, 301, 699, 700, 701], 993)
        );
    }
}
