//! The syntax of durations in flags, scenarios and store files.

use std::time::Duration;

/// 100 years. A longer duration could overflow a deadline.
const DURATION_MAX: Duration = Duration::from_secs(36_525 * 86_400);

/// Parses a duration such as `250ms`, `2.5 s`, `1h` or `1m 30s`.
pub fn parse_duration(text: &str) -> Result<Duration, String> {
    let duration = humantime::parse_duration(text)
        .or_else(|error| parse_decimal(text).ok_or_else(|| error.to_string()))?;
    if duration > DURATION_MAX {
        return Err("the longest duration is 100 years".into());
    }
    Ok(duration)
}

/// Parses the decimals that `humantime` rejects: `.5 s`, `1. s`, and fractions that need rounding.
fn parse_decimal(text: &str) -> Option<Duration> {
    let text = text.trim();
    let (number, unit) = text.split_at(text.trim_end_matches(char::is_alphabetic).len());
    let number = number.trim_end();
    if !number
        .bytes()
        .all(|byte| byte.is_ascii_digit() || byte == b'.')
    {
        return None;
    }
    let unit = humantime::parse_duration(&format!("1{unit}")).ok()?;
    Duration::try_from_secs_f64(number.parse::<f64>().ok()? * unit.as_secs_f64()).ok()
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
            (".5 s", 500),
            ("2. s", 2_000),
        ] {
            assert_eq!(parse_duration(text), Ok(Duration::from_millis(millis)));
        }
        for wrong in ["", "5", "s", "-1 s", "1e3 ms", "1.2.3 s", "2 MB", "101y"] {
            assert!(parse_duration(wrong).is_err(), "{wrong}");
        }
    }
}
