//! Parses the timestamp of a line in a member's log.

use std::time::UNIX_EPOCH;

/// A log line's timestamp, in nanoseconds since the Unix epoch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Stamp {
    pub(crate) unix_ns: u64,
    /// The timestamp has no time zone, so it was parsed as UTC.
    pub(crate) local: bool,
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
