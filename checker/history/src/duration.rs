//! The syntax of durations in flags, scenarios and store files.

use std::time::Duration;

/// 100 years. A longer duration could overflow a deadline.
const DURATION_MAX: Duration = Duration::from_secs(36_525 * 86_400);

/// Parses a duration such as `250ms`, `2.5 s`, `1h` or `1m 30s`.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    let duration = humantime::parse_duration(text).map_err(|error| error.to_string())?;
    if duration > DURATION_MAX {
        return Err("the longest duration is 100 years".into());
    }
    Ok(duration)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_units_sums_and_decimals() {
        for (text, millis) in [
            ("1h", 3_600_000),
            ("1m 30s", 90_000),
            ("1.5 min", 90_000),
            ("0.5 s", 500),
        ] {
            assert_eq!(parse_duration(text), Ok(Duration::from_millis(millis)));
        }
        for wrong in ["", "5", "s", "-1 s", "1e3 ms", "1.2.3 s", "2 MB", "101y"] {
            assert!(parse_duration(wrong).is_err(), "{wrong}");
        }
    }
}
