//! Reads members' logs: fatal lines, and the last lines before an exit.

use std::collections::{HashSet, VecDeque};
use std::fs::File;
use std::io::{BufRead as _, BufReader, Read, Seek as _};
use std::path::Path;

use checker::checks::starts_stack;
use checker::history::crash_report::{starts_interrupted_report, starts_report, untangle};
use checker::history::data_race::{ends_race, join_races, race_message, starts_race};
use checker::history::{DefectSymptom, Effect, EffectKind, LogLine, is_panic_line};
use install::failure_cause::{UsageText, failure_cause};

use crate::log_lines::{Line, is_fatal, open_log, time as log_time, zone_of};

const LINE_BYTES_MAX: usize = 64 << 10;

/// Go prints at most 100 frames of a goroutine, in two lines each, after the message and the runtime's own stack.
const STACK_LINES_MAX: usize = 300;

/// Only this much of a killed process's log is searched for a crash, so that its restart is not delayed.
const REPORT_BYTES_MAX: u64 = 64 << 10;

/// A process reports a rejected flag within this many lines of its log.
const FLAG_ERROR_LINES: usize = 20;

/// Maximum number of fatal lines kept per process, and per member.
const FATAL_LINES_MAX: usize = 20;
const ALL_FATAL_LINES_MAX: usize = 200;

pub struct LogTail {
    file: File,
    partial: Vec<u8>,
}

impl LogTail {
    pub fn open(path: &Path, from: u64) -> std::io::Result<Self> {
        Ok(Self {
            file: open_log(path, from)?,
            partial: Vec::new(),
        })
    }

    /// Calls `look` for each line that was completed since the last call.
    pub(crate) fn each_line(&mut self, mut look: impl FnMut(&str)) -> anyhow::Result<()> {
        let mut chunk = [0; 16 << 10];
        loop {
            let read = self.file.read(&mut chunk)?;
            if read == 0 {
                return Ok(());
            }
            for part in chunk[..read].split_inclusive(|byte| *byte == b'\n') {
                let room = LINE_BYTES_MAX.saturating_sub(self.partial.len());
                self.partial
                    .extend_from_slice(&part[..part.len().min(room)]);
                if part.ends_with(b"\n") {
                    look(&String::from_utf8_lossy(&self.partial));
                    self.partial.clear();
                }
            }
        }
    }

    /// The offset at which a later tail can continue.
    pub(crate) fn offset(&mut self) -> std::io::Result<u64> {
        Ok(self.file.stream_position()? - self.partial.len() as u64)
    }

    pub fn finds(&mut self, text: &str) -> anyhow::Result<bool> {
        let mut found = false;
        self.each_line(|line| found |= line.contains(text))?;
        Ok(found)
    }
}

/// A byte offset in a log, and a time before which no later line was logged.
#[derive(Clone, Copy, Default)]
pub(super) struct LogPosition {
    pub(super) offset: u64,
    pub(super) at: u64,
    /// The offset that the member's wall clock had there.
    pub(super) clock_offset_ms: i64,
}

/// The part of a log that one process wrote.
pub(super) struct LogSegment {
    /// The byte offset in the member's log at which this process's output starts.
    pub(super) from: u64,
    pub(super) pid: u32,
    pub(super) started: u64,
    pub(super) ended: u64,
}

/// Returns the fatal lines in these parts of a member's log, given the run's start time, and the offset at which to
/// continue. If a line has no timestamp, the timestamps before and after it bound its time. Adds the effects that other
/// lines report to `effects`.
pub(super) fn fatal_lines(
    path: &Path,
    member: &str,
    started_unix_ns: u64,
    segments: &[LogSegment],
    (is_growing, clock_offset_ms): (bool, i64),
    effects: &mut Vec<Effect>,
) -> std::io::Result<(Vec<LogLine>, u64)> {
    let mut found: Vec<LogLine> = Vec::new();
    let Some(first) = segments.first() else {
        return Ok((found, 0));
    };
    let mut clock = log_time::MemberClock::with_offset(clock_offset_ms);
    let mut log = open_log(path, first.from)?;
    let (mut at, length) = (log.stream_position()?, log.metadata()?.len());
    let mut races = HashSet::new();
    let mut output = BufReader::new(log.take(length.saturating_sub(at))).split(b'\n');
    for (index, segment) in segments.iter().enumerate() {
        let next_from = segments.get(index + 1).map(|next| next.from);
        let mut error = None;
        let lines = std::iter::from_fn(|| {
            if next_from.is_some_and(|from| from <= at) {
                return None;
            }
            let bytes = output.next()?.map_err(|cause| error = Some(cause)).ok()?;
            let is_unterminated = at + bytes.len() as u64 == length;
            let line = to_text(&bytes);
            // The rest of such a line is read with it, once the process has exited.
            let may_be_incomplete =
                is_unterminated || next_from.is_none() && starts_interrupted_report(&line);
            let is_open_race = || next_from.is_none() && is_open_race(&line, path, at, length);
            if is_growing && (may_be_incomplete || is_open_race()) {
                return None;
            }
            at += bytes.len() as u64 + u64::from(!is_unterminated);
            Some(line)
        });
        let segment_start = found.len();
        let mut untimed = found.len();
        let mut before = segment.started;
        let mut zone = None;
        // When the process last loaded its state into memory; `None` once a defect of that state is recorded.
        let mut loaded_at = Some(segment.started);
        for line in untangle(join_races(lines)) {
            let then = log_time::of(&line).map(|stamp| {
                let stamp = clock.correct(&line, stamp);
                let start = started_unix_ns + segment.started;
                let zone = if stamp.local {
                    *zone.get_or_insert_with(|| zone_of(stamp.unix_ns, start))
                } else {
                    0
                };
                let then = stamp
                    .unix_ns
                    .saturating_add_signed(-zone)
                    .saturating_sub(started_unix_ns);
                then.clamp(segment.started, segment.ended.max(segment.started))
            });
            if let Some(then) = then {
                let later = found[untimed..].iter_mut();
                later
                    .filter(|fatal| fatal.since.is_some())
                    .for_each(|fatal| fatal.at = then);
                (before, untimed) = (then, found.len());
            }
            if let Some(kind) = effect_in(&line) {
                let since = match kind {
                    EffectKind::Defect { .. } => loaded_at.take(),
                    EffectKind::ReceivedSnapshot => Some(*loaded_at.insert(before)),
                    _ => Some(before),
                };
                effects.extend(since.map(|since| Effect::new(since, member, kind)));
            }
            // Every process reports a data race again, once for each pair of stacks.
            let is_repeated = starts_race(&line) && !races.insert(race_message(&line));
            if is_fatal(&line)
                && !is_repeated
                && found.len() < ALL_FATAL_LINES_MAX.min(segment_start + FATAL_LINES_MAX)
            {
                found.push(LogLine {
                    at: then.unwrap_or(segment.ended),
                    since: then.is_none().then_some(before),
                    pid: Some(segment.pid),
                    member: member.to_owned(),
                    line,
                });
            }
        }
        if let Some(error) = error {
            return Err(error);
        }
    }
    Ok((found, at))
}

/// Whether this line, at the offset `at`, starts a report of a data race whose accesses do not end before `length`.
fn is_open_race(line: &str, path: &Path, at: u64, length: u64) -> bool {
    let is_open = |log: File| {
        let mut lines = read_lines(log.take(length.saturating_sub(at)));
        !lines.any(|line| ends_race(&line))
    };
    starts_race(line) && open_log(path, at).is_ok_and(is_open)
}

fn to_text(line: &[u8]) -> String {
    String::from_utf8_lossy(&line[..line.len().min(LINE_BYTES_MAX)]).into_owned()
}

/// The lines of a log, up to the first read error.
fn read_lines(log: impl Read) -> impl Iterator<Item = String> {
    let lines = BufReader::new(log).split(b'\n').map_while(Result::ok);
    lines.map(|line| to_text(&line))
}

/// etcd's log messages, and the effects that they report.
const EFFECTS: [(&str, EffectKind); 10] = [
    ("starting an etcd server", EffectKind::LogsSnapshots),
    ("receiving database snapshot", EffectKind::ReceivedSnapshot),
    (
        "received and saved database snapshot",
        EffectKind::SavedReceivedSnapshot,
    ),
    ("applied snapshot", EffectKind::AppliedSnapshot),
    ("sending database snapshot", EffectKind::SendingSnapshot),
    ("sent database snapshot", EffectKind::StoppedSendingSnapshot),
    (
        "failed to send database snapshot",
        EffectKind::StoppedSendingSnapshot,
    ),
    (
        "waiting for ReadIndex response took too long, retrying",
        EffectKind::RetriedReadIndex,
    ),
    ("purged", EffectKind::PurgedWal),
    // `isRangeOpPermitted` logs this after the user was found in the database, but not in the cache.
    (
        "user doesn't exist",
        EffectKind::Defect {
            symptom: DefectSymptom::MissingPermissions,
            entry: None,
        },
    ),
];

pub(super) fn effect_messages() -> impl Iterator<Item = &'static str> {
    EFFECTS.into_iter().map(|(message, _)| message)
}

fn effect_in(line: &str) -> Option<EffectKind> {
    let (_, kind) = EFFECTS
        .into_iter()
        .find(|(message, _)| parse_with_message(line, message).is_some())?;
    // etcd purges snapshots with the same message.
    (kind != EffectKind::PurgedWal || line.contains(r#".wal""#)).then_some(kind)
}

/// Parses a JSON line if it has this message. A wrapper may have added a prefix.
fn parse_with_message(line: &str, message: &str) -> Option<Line> {
    // Parsing every line would be slow.
    if !line.contains(message) {
        return None;
    }
    Line::parse(&line[line.find('{')?..]).filter(|parsed| parsed.message == message)
}

/// At most `max` lines from the end of a process's log, which starts at `from`. They include no usage text. If there is a
/// fatal line, they start at the last one, and go on to the end of its first stack trace.
pub(super) fn final_lines(path: &Path, from: u64, max: usize) -> Vec<String> {
    let read = || -> std::io::Result<Vec<String>> {
        let log = open_log(path, from)?;
        let (mut fatal, mut last) = (Vec::new(), VecDeque::new());
        let mut in_fatal_block = false;
        let mut in_report = false;
        let mut usage = UsageText::default();
        for line in untangle(read_lines(log)) {
            // Another goroutine's fatal line does not replace the runtime's report.
            let is_last = starts_report(&line)
                || !in_report && (is_panic_line(&line) || is_fatal(&line) && !starts_race(&line));
            in_report |= starts_report(&line);
            if is_last && !in_fatal_block {
                fatal.clear();
            }
            in_fatal_block = is_last;
            if (is_last || !fatal.is_empty()) && fatal.len() < max.max(STACK_LINES_MAX) {
                fatal.push(line.clone());
            }
            if !usage.contains(&line) {
                last.push_back(line);
            }
            if last.len() > max {
                last.pop_front();
            }
        }
        let stack_end = fatal
            .iter()
            .position(|line| starts_stack(line))
            .map_or(0, |start| {
                start
                    + fatal[start..]
                        .iter()
                        .take_while(|line| !line.is_empty())
                        .count()
            });
        fatal.truncate(max.max(stack_end));
        Ok(if fatal.is_empty() { last.into() } else { fatal })
    };
    read().unwrap_or_default()
}

/// The report of a crash that a killed process had begun to print, if any. Its log starts at `from`.
pub(super) fn interrupted_report(path: &Path, from: u64, max: usize) -> Vec<String> {
    let length = path.metadata().map_or(0, |metadata| metadata.len());
    let tail = from.max(length.saturating_sub(REPORT_BYTES_MAX));
    let lines = final_lines(path, tail, max);
    if lines.iter().any(|line| starts_report(line)) {
        lines
    } else {
        Vec::new()
    }
}

/// The lines that say why a process exited. Its log starts at `from`.
pub(super) fn exit_cause(path: &Path, from: u64) -> Vec<String> {
    let cause = open_log(path, from).map(|log| failure_cause(read_lines(log)));
    cause.unwrap_or_default()
}

/// Returns the error message if the process whose log starts at `from` exited because of one of `flags`. etcd prints
/// that message either at the start of its output or, through its logger, at the end.
pub(super) fn rejected_flag(path: &Path, from: u64, flags: &[String]) -> Option<String> {
    let log = open_log(path, from).ok()?;
    let lines = BufReader::new(log).split(b'\n').map_while(Result::ok);
    let rejected = lines.take(FLAG_ERROR_LINES).find_map(|line| {
        let line = String::from_utf8_lossy(&line).into_owned();
        if line.starts_with("flag provided but") || line.starts_with("invalid value ") {
            return Some(line);
        }
        let parsed = parse_with_message(&line, "failed to verify flags")?;
        parsed.error().map(str::to_owned)
    })?;
    let mut names = flags
        .iter()
        .filter_map(|flag| flag.split('=').next())
        .map(|name| name.trim_start_matches('-'));
    names
        .any(|name| rejected.contains(name))
        .then_some(rejected)
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;

    #[test]
    fn a_tail_shows_each_line_once_and_only_when_it_is_whole() {
        let mut log = tempfile::NamedTempFile::new().unwrap();
        log.write_all(b"old\n").unwrap();
        let mut tail = LogTail::open(log.path(), 4).unwrap();
        assert!(!tail.finds("old").unwrap());
        log.write_all(b"a new li").unwrap();
        assert!(!tail.finds("new").unwrap());
        log.write_all(b"ne\n").unwrap();
        assert!(tail.finds("new line").unwrap());
        assert!(!tail.finds("new line").unwrap());
    }

    #[test]
    fn fatal_lines_of_each_logger_are_distinguished_from_mentions() {
        assert!(is_fatal(
            r#"{"level":"fatal","ts":"…","msg":"discovery failed"}"#
        ));
        assert!(is_fatal(
            r#"{"level":"panic","msg":"tocommit(8) is out of range"}"#
        ));
        assert!(is_fatal("panic: runtime error: index out of range"));
        assert!(is_fatal("WARNING: DATA RACE"));
        assert!(is_fatal(
            "2026-11-22 13:00:00.000000 C | raft: tocommit is out of range"
        ));
        assert!(!is_fatal(
            r#"{"level":"warn","msg":"health check failed: panic"}"#
        ));
        assert!(!is_fatal("2026-11-22 13:00:00.000000 W | etcdserver: slow"));
    }

    #[test]
    fn rejected_flag_is_a_usage_error_only_if_the_user_passed_it() {
        let mut log = tempfile::NamedTempFile::new().unwrap();
        log.write_all(b"of before\nflag provided but not defined: -foo\nUsage:\n")
            .unwrap();
        let rejected = |from, flags: &[&str]| {
            let flags: Vec<_> = flags.iter().map(|flag| (*flag).to_owned()).collect();
            rejected_flag(log.path(), from, &flags)
        };
        let refusal = "flag provided but not defined: -foo";
        assert_eq!(
            rejected(10, &["--bar", "--foo=1"]).as_deref(),
            Some(refusal)
        );
        assert_eq!(rejected(10, &["--bar"]), None);
        assert_eq!(rejected(46, &["--foo=1"]), None);
        log.write_all(
            br#"{"level":"warn","msg":"failed to verify flags","error":"unknown mode \"x\" of foo"}"#,
        )
        .unwrap();
        let refused = rejected_flag(log.path(), 46, &["--foo=x".into()]);
        assert_eq!(refused.as_deref(), Some(r#"unknown mode "x" of foo"#));
    }

    #[test]
    fn effects_are_read_from_messages_and_not_from_keys() {
        let log = tempfile::NamedTempFile::new().unwrap();
        let lines = [
            r#"{"level":"warn","ts":1.0,"msg":"slow","key":"\"msg\":\"receiving database snapshot\""}"#,
            r#"{"level":"info","ts":2.0,"msg":"purged","path":"member/snap/01-02.snap"}"#,
            r#"{"level":"info","ts":3.0,"msg":"receiving database snapshot"}"#,
            r#"{"level":"info","ts":4.0,"msg":"purged","path":"member/wal/01-02.wal"}"#,
            r#"{"level":"error","ts":5.0,"msg":"user doesn't exist","user-name":"alice"}"#,
            r#"{"level":"error","ts":6.0,"msg":"user doesn't exist","user-name":"bob"}"#,
        ];
        std::fs::write(&log, lines.join("\n")).unwrap();
        let segment = LogSegment {
            from: 0,
            pid: 1,
            started: 0,
            ended: u64::MAX,
        };
        let mut effects = Vec::new();
        fatal_lines(log.path(), "m1", 0, &[segment], (false, 0), &mut effects).unwrap();
        let defect = EffectKind::Defect {
            symptom: DefectSymptom::MissingPermissions,
            entry: None,
        };
        let expected = [
            (3, EffectKind::ReceivedSnapshot),
            (4, EffectKind::PurgedWal),
            (3, defect),
        ];
        let expected = expected.map(|(at, kind)| Effect::new(at * 1_000_000_000, "m1", kind));
        assert_eq!(effects, expected);
    }

    #[test]
    fn a_growing_log_yields_each_fatal_line_once() {
        let log = tempfile::NamedTempFile::new().unwrap();
        let mut from = 0;
        let mut search = |text: &str, is_growing| {
            std::fs::write(&log, text).unwrap();
            let segments = [LogSegment {
                from,
                pid: 1,
                started: 0,
                ended: 1,
            }];
            let (found, end) = fatal_lines(
                log.path(),
                "m1",
                0,
                &segments,
                (is_growing, 0),
                &mut Vec::new(),
            )
            .unwrap();
            from = end;
            Vec::from_iter(found.into_iter().map(|fatal| fatal.line))
        };
        assert_eq!(search("panic: a\npan", true), ["panic: a"]);
        assert_eq!(search("panic: a\npanic: b", false), ["panic: b"]);
        assert!(search("panic: a\npanic: b", false).is_empty());

        let race = "WARNING: DATA RACE\nRead at 0x1 by goroutine 2:\n  main.f()\n      f.go:3";
        let mut text = format!("panic: a\npanic: b{race}\n");
        assert!(search(&text, true).is_empty());
        text += &format!("==================\n{race}\n==================\n");
        assert_eq!(search(&text, true), [race]);
    }

    #[test]
    fn fatal_line_gets_its_own_timestamp_or_the_known_bounds() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("log");
        let first = "1970-01-01 02:00:11.000000 I | one\n\
                     1970-01-01 02:00:12.000000 C | two\n\
                     panic: three\n";
        let second = "{\"level\":\"info\",\"ts\":\"1970-01-01T00:00:21.000Z\"}\n\
                      panic: four\n\
                      {\"level\":\"fatal\",\"ts\":\"1970-01-01T00:00:23.000Z\"}\n";
        std::fs::write(&path, [first, second].concat()).unwrap();
        let segment = |from: &str, pid, started: u64, ended: u64| LogSegment {
            from: from.len() as u64,
            pid,
            started: started * 1_000_000_000,
            ended: ended * 1_000_000_000,
        };
        // The run began 10 s after the epoch, and the log's local time is UTC+2.
        let segments = [segment("", 1, 0, 5), segment(first, 2, 10, 15)];
        let (found, _) = fatal_lines(
            &path,
            "m1",
            10_000_000_000,
            &segments,
            (false, 0),
            &mut Vec::new(),
        )
        .unwrap();
        let seconds = |ns| ns / 1_000_000_000;
        let found: Vec<_> = found
            .iter()
            .map(|line| (line.pid.unwrap(), line.since.map(seconds), seconds(line.at)))
            .collect();
        assert_eq!(
            found,
            [
                (1, None, 2),
                (1, Some(2), 5),
                (2, Some(11), 13),
                (2, None, 13)
            ]
        );
    }

    #[test]
    fn every_reader_of_a_log_sees_an_interrupted_panic_whole() {
        let log = tempfile::NamedTempFile::new().unwrap();
        let other = r#"{"level":"fatal","msg":"listener failed"}"#;
        let start = format!("fine\npanic: {other}\n");
        let segments = [LogSegment {
            from: 0,
            pid: 1,
            started: 0,
            ended: 1,
        }];
        let search = |is_growing| {
            let (found, end) = fatal_lines(
                log.path(),
                "m1",
                0,
                &segments,
                (is_growing, 0),
                &mut Vec::new(),
            )
            .unwrap();
            (
                found
                    .into_iter()
                    .map(|fatal| fatal.line)
                    .collect::<Vec<_>>(),
                end,
            )
        };
        std::fs::write(&log, &start).unwrap();
        assert_eq!(search(true), (Vec::new(), 5));

        let rest = format!("no luck\n\ngoroutine 1{other}\n [running]:\nmain.f()\n");
        std::fs::write(&log, start + &rest).unwrap();
        assert_eq!(search(false).0, ["panic: no luck", other, other]);
        assert_eq!(exit_cause(log.path(), 0), ["panic: no luck"]);
        let expected = ["panic: no luck", "", "goroutine 1 [running]:", "main.f()"];
        assert_eq!(final_lines(log.path(), 0, 1)[..4], expected);
    }

    #[test]
    fn the_last_lines_of_an_exit_leave_out_a_usage_text() {
        let mut log = tempfile::NamedTempFile::new().unwrap();
        log.write_all(b"no licence file\nUsage:\n  etcd\n\n  etcd gateway\n")
            .unwrap();
        assert_eq!(final_lines(log.path(), 0, 2), ["no licence file"]);
    }

    #[test]
    fn the_last_lines_start_with_the_cause_and_have_its_whole_stack() {
        let mut log = tempfile::NamedTempFile::new().unwrap();
        let panic = "panic: runtime error: index out of range\n\ngoroutine 1 [running]:\n";
        let text =
            format!("panic: of before\nfine\n{{\"level\":\"panic\"}}\n{panic}a\nb\n\nc\nd\n");
        log.write_all(text.as_bytes()).unwrap();
        let words = final_lines(log.path(), 17, 4);
        assert_eq!(words[0], r#"{"level":"panic"}"#);
        assert_eq!(words[1], "panic: runtime error: index out of range");
        assert_eq!(words[3..], ["goroutine 1 [running]:", "a", "b"]);
        assert_eq!(final_lines(log.path(), text.len() as u64 - 4, 1), ["d"]);
    }
}
