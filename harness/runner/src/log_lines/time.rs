//! Parses the timestamp of a line in a member's log.

use std::time::{SystemTime, UNIX_EPOCH};

/// A log line's timestamp, in nanoseconds since the Unix epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Stamp {
    pub(crate) unix_ns: u64,
    /// The timestamp has no time zone, so it was parsed as UTC.
    pub(crate) local: bool,
}

/// The end of the line that gauntlet adds to a member's log when it shifts its clock, up to the offset.
const OFFSET_MESSAGE: &str = r#""msg":"gauntlet shifted this member's wall clock","offset-ms":"#;

/// For this long after such a line, a member may still write timestamps of its previous offset.
const CHANGE_NS: u64 = 100_000_000;

/// The line that says which offset a member's clock has from now on. Its own timestamp is the true time.
pub(crate) fn offset_line(offset_ms: i64) -> String {
    let now = humantime::format_rfc3339_micros(SystemTime::now());
    format!("{{\"level\":\"info\",\"ts\":\"{now}\",{OFFSET_MESSAGE}{offset_ms}}}\n")
}

/// Follows the offset of a member's wall clock through its log.
#[derive(Default)]
pub(crate) struct MemberClock {
    offset_ms: i64,
    /// The offset before the last change, until a line no longer fits it.
    previous_ms: i64,
    changed_unix_ns: u64,
}

impl MemberClock {
    pub(crate) fn with_offset(offset_ms: i64) -> Self {
        Self {
            offset_ms,
            ..Self::default()
        }
    }

    /// The true time of the log's next line.
    pub(crate) fn correct(&mut self, line: &str, stamp: Stamp) -> Stamp {
        let announced = line.split_once(OFFSET_MESSAGE);
        if let Some(offset_ms) =
            announced.and_then(|(_, rest)| rest.strip_suffix('}')?.parse().ok())
        {
            self.previous_ms = std::mem::replace(&mut self.offset_ms, offset_ms);
            self.changed_unix_ns = stamp.unix_ns;
            return stamp;
        }
        let without = |offset_ms: i64| {
            stamp
                .unix_ns
                .saturating_add_signed(offset_ms.saturating_mul(-1_000_000))
        };
        if without(self.previous_ms).abs_diff(self.changed_unix_ns) > CHANGE_NS {
            self.previous_ms = self.offset_ms;
        }
        let unix_ns = without(self.previous_ms);
        Stamp { unix_ns, ..stamp }
    }
}

/// Reads `"ts":"2026-12-17T07:42:01.123Z"`, also with `+0100`, the embedded store's `"ts":1797493321.123456`, and
/// etcd 3.4's `2026-12-17 07:42:01.123456 I | …`.
pub(crate) fn of(line: &str) -> Option<Stamp> {
    if let Some(unix_ns) = number(line) {
        return Some(Stamp {
            unix_ns,
            local: false,
        });
    }
    let (text, local) = match line.split_once(r#""ts":""#) {
        Some((_, rest)) => (rest.split('"').next()?, false),
        None => (line.get(..26)?, true),
    };
    parse(text, local)
}

/// Parses a date and a time of day, followed by a time zone unless `local`.
pub(crate) fn parse(text: &str, local: bool) -> Option<Stamp> {
    let zone = |at: usize| {
        let (sign, digits) = (text.get(at..=at)?, text.get(at + 1..)?.replace(':', ""));
        let sign = match sign {
            "+" => 1,
            "-" => -1,
            _ => return None,
        };
        let (hours, minutes) = digits.split_at_checked(2)?;
        let minutes = hours.parse::<i64>().ok()? * 60 + minutes.parse::<i64>().ok()?;
        Some((&text[..at], sign * minutes))
    };
    let zoned = [5, 6].into_iter().find_map(|length| {
        let at = text.len().checked_sub(length)?;
        // A minus sign before the time of day is part of the date.
        (at > 15).then(|| zone(at)).flatten()
    });
    let (text, minutes) = zoned.filter(|_| !local).unwrap_or((text, 0));
    let time = humantime::parse_rfc3339_weak(text).ok()?;
    let since = time.duration_since(UNIX_EPOCH).ok()?;
    let unix_ns = i64::try_from(since.as_nanos()).ok()? - minutes * 60_000_000_000;
    Some(Stamp {
        unix_ns: u64::try_from(unix_ns).ok()?,
        local,
    })
}

/// Parses a `ts` field of fractional seconds since the Unix epoch into nanoseconds.
fn number(line: &str) -> Option<u64> {
    let (_, rest) = line.split_once(r#""ts":"#)?;
    let end = rest.find(|c: char| !c.is_ascii_digit() && c != '.')?;
    let (seconds, fraction) = rest[..end].split_once('.').unwrap_or((&rest[..end], "0"));
    let fraction: u64 = format!("{fraction:0<9}").get(..9)?.parse().ok()?;
    let seconds: u64 = seconds.parse().ok()?;
    seconds.checked_mul(1_000_000_000)?.checked_add(fraction)
}

#[cfg(test)]
mod tests {
    #[test]
    fn shifted_timestamps_get_their_true_time() {
        const SECOND: i64 = 1_000_000_000;
        let announcement = super::offset_line(-3_600_000);
        let start = super::of(&announcement).unwrap();
        let mut clock = super::MemberClock::default();
        assert_eq!(clock.correct(announcement.trim_end(), start), start);
        // The first line was stamped just before the change.
        for (stamped, expected) in [
            (-1_000, -1_000),
            (-3_599 * SECOND, SECOND),
            (0, 3_600 * SECOND),
        ] {
            let at = |ns| super::Stamp {
                unix_ns: start.unix_ns.saturating_add_signed(ns),
                ..start
            };
            assert_eq!(clock.correct("", at(stamped)), at(expected));
        }
    }

    use super::*;

    #[test]
    fn every_timestamp_format_is_parsed() {
        let of = |line: &str| of(line).map(|stamp| (stamp.unix_ns / 1_000_000, stamp.local));
        let json = |time| format!(r#"{{"level":"info","ts":"1970-01-01T{time}","msg":"x"}}"#);
        for (time, ms) in [
            ("00:00:01.500Z", 1_500),
            ("01:00:01.500+0100", 1_500),
            ("02:30:00.000+02:30", 0),
            ("00:00:01.500000-0030", 1_801_500),
        ] {
            assert_eq!(of(&json(time)), Some((ms, false)), "{time}");
        }
        let old = "1970-01-01 00:00:09.250000 C | raft: tocommit is out of range";
        assert_eq!(of(old), Some((9_250, true)));
        let own = r#"{"level":"fatal","msg":"x","ts":1.5}"#;
        assert_eq!(of(own), Some((1_500, false)));
        assert_eq!(of("panic: runtime error: index out of range [3]"), None);
        assert_eq!(of(r#"{"ts":"+0"}"#), None);
    }
}
