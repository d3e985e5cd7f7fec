//! Formats times for reports.

use std::time::{Duration, UNIX_EPOCH};

pub(crate) use checker::history::words::moment;
pub(crate) use checker::history::words::moment_to;

const MINUTE: u64 = 60_000_000_000;
const HOUR: u64 = 60 * MINUTE;

/// Formats the length of a run: `4.2 s`, `8 h 0 min`.
pub(crate) fn run_length(ns: u64) -> String {
    if ns < 2 * MINUTE {
        format!("{:.1} s", ns as f64 / 1e9)
    } else {
        span(ns)
    }
}

pub(crate) fn span(ns: u64) -> String {
    #[expect(clippy::cast_precision_loss, reason = "shown with two decimals")]
    let at = |unit: u64| ns as f64 / unit as f64;
    match ns {
        0..1_000_000 => format!("{} µs", ns / 1_000),
        1_000_000..1_000_000_000 => format!("{:.1} ms", at(1_000_000)),
        1_000_000_000..120_000_000_000 => format!("{:.2} s", at(1_000_000_000)),
        HOUR.. => format!("{} h {} min", ns / HOUR, ns % HOUR / MINUTE),
        _ => format!("{} min {} s", ns / 60_000_000_000, ns / 1_000_000_000 % 60),
    }
}

/// Formats a time relative to `reference`: `60.0 ms before`.
pub(crate) fn relative(ns: u64, reference: u64) -> String {
    if ns.abs_diff(reference) < 1_000 {
        return "at that time".into();
    }
    let side = if ns <= reference { "before" } else { "after" };
    format!("{} {side}", span(ns.abs_diff(reference)))
}

/// Formats a duration, rounded up: `5 s`, `2 min 4 s`, `12 min`.
pub(crate) fn about(ns: u64) -> String {
    let seconds = ns.div_ceil(1_000_000_000);
    match seconds {
        ..120 => format!("{seconds} s"),
        120..600 => span(seconds * 1_000_000_000),
        7_200.. => span(ns.saturating_add(MINUTE - 1)),
        _ => format!("{} min", seconds.div_ceil(60)),
    }
}

/// A whole number with commas between thousands.
pub fn grouped(number: u64) -> String {
    let digits = number.to_string();
    let mut text = String::with_capacity(digits.len() + digits.len() / 3);
    for (index, digit) in digits.chars().enumerate() {
        if index > 0 && (digits.len() - index).is_multiple_of(3) {
            text.push(',');
        }
        text.push(digit);
    }
    text
}

/// Formats a time as `2026-11-22 10:11:12 UTC`.
pub(crate) fn utc(unix_ns: u64) -> String {
    let time = UNIX_EPOCH + Duration::from_secs(unix_ns / 1_000_000_000);
    let text = humantime::format_rfc3339_seconds(time).to_string();
    format!("{} UTC", text.trim_end_matches('Z').replace('T', " "))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dates_are_right_around_leap_days() {
        assert_eq!(utc(0), "1970-01-01 00:00:00 UTC");
        assert_eq!(utc(951_782_399_000_000_000), "2000-02-28 23:59:59 UTC");
        assert_eq!(utc(951_782_400_000_000_000), "2000-02-29 00:00:00 UTC");
        assert_eq!(utc(1_767_225_600_000_000_000), "2026-01-01 00:00:00 UTC");
    }

    #[test]
    fn durations_use_a_suitable_unit() {
        assert_eq!(span(999_999), "999 µs");
        assert_eq!(span(1_250_000), "1.2 ms");
        assert_eq!(span(14_200_000_000), "14.20 s");
        assert_eq!(span(121_000_000_000), "2 min 1 s");
        assert_eq!(about(124_000_000_000), "2 min 4 s");
        assert_eq!(relative(5, 5), "at that time");
        assert_eq!(about(7 * HOUR + 1), "7 h 1 min");
        assert_eq!(moment(8 * HOUR - 1), "8:00:00 h");
        assert_eq!(moment_to(HOUR + 3_250_000_000, 1_000_000), "1:00:03.250 h");
    }

    #[test]
    fn thousands_are_grouped() {
        assert_eq!(grouped(1_234_567), "1,234,567");
        assert_eq!(grouped(999), "999");
    }
}
