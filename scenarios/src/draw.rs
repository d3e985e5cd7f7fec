//! Distributions of the numbers in a plan, and their syntax in scenario files.

use std::fmt;

use checker::history::parse_duration;

use crate::stream::Stream;

/// One millisecond in microseconds, the unit of all times in scenario files.
pub(crate) const MS: u64 = 1_000;
pub(crate) const SECOND: u64 = 1_000 * MS;
/// One hour in microseconds: the longest time that most fields accept.
pub(crate) const HOUR: u64 = 3_600 * SECOND;
/// Fifty years in microseconds. A clock that is set back this far is still after 1970.
pub(crate) const LONGEST_TIME: u64 = 50 * 8_766 * HOUR;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Dist {
    Fixed(u64),
    /// A uniformly distributed number in this inclusive range.
    Range(u64, u64),
    /// One of these distributions, chosen uniformly.
    AnyOf(Vec<Dist>),
}

impl Dist {
    pub(crate) fn draw(&self, stream: &mut Stream) -> u64 {
        match self {
            Self::Fixed(value) => *value,
            Self::Range(low, high) => stream.between(*low, *high),
            Self::AnyOf(choices) => {
                let index = stream.below(choices.len() as u64) as usize;
                choices[index].draw(stream)
            }
        }
    }

    pub(crate) fn any_of(mut choices: Vec<Self>) -> Self {
        match choices.len() {
            1 => choices.remove(0),
            _ => Self::AnyOf(choices),
        }
    }

    pub(crate) fn is_fixed(&self) -> bool {
        matches!(self, Self::Fixed(_))
    }

    pub(crate) fn bounds(&self) -> (u64, u64) {
        match self {
            Self::Fixed(value) => (*value, *value),
            Self::Range(low, high) => (*low, *high),
            Self::AnyOf(choices) => choices
                .iter()
                .map(Dist::bounds)
                .reduce(|(a, b), (c, d)| (a.min(c), b.max(d)))
                .unwrap_or((0, 0)),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Unit {
    Count,
    /// Time in microseconds. All times are sampled in microseconds, whatever unit the plan stores.
    Micros,
    /// Time that the plan states in milliseconds.
    Millis,
    /// Time that the plan states in seconds.
    Seconds,
}

impl Unit {
    /// Converts a sampled value to the unit that the plan stores.
    pub(crate) fn scaled(self, value: u64) -> u64 {
        match self {
            Self::Count | Self::Micros => value,
            Self::Millis => value / 1_000,
            Self::Seconds => value / 1_000_000,
        }
    }

    /// The inverse of [`Self::scaled`].
    pub(crate) fn unscaled(self, value: u64) -> u64 {
        match self {
            Self::Count | Self::Micros => value,
            Self::Millis => value.saturating_mul(MS),
            Self::Seconds => value.saturating_mul(SECOND),
        }
    }

    /// The suffix that a field's name has in the plan, but not in the file.
    pub(crate) fn suffix(self) -> &'static str {
        match self {
            Self::Count => "",
            Self::Micros => "_us",
            Self::Millis => "_ms",
            Self::Seconds => "_s",
        }
    }

    pub(crate) fn examples(self) -> &'static str {
        match self {
            Self::Count => r#"3, "2..4" or [50, 100]"#,
            _ => r#""250 ms", "0..20 ms" or ["1 s", "2 s"]"#,
        }
    }

    /// Formats a value in this unit, in the syntax of scenario files.
    pub(crate) fn show(self, value: u64) -> String {
        match self {
            Self::Count => value.to_string(),
            _ => Micros(value).to_string(),
        }
    }

    /// Reads `3`, `2..4`, `250 ms`, `0..20 ms`, `500 ms..2 s`.
    pub(crate) fn parse(self, text: &str) -> Result<Dist, String> {
        let wrong = || {
            let ends = text.split("..").map(|end| parse_duration(end.trim()));
            if ends
                .flatten()
                .any(|end| end.as_micros() > LONGEST_TIME.into())
            {
                return format!("{text:?} is too long; allowed: at most 50 years");
            }
            format!("{text:?} is not understood; allowed: {}", self.examples())
        };
        let Some((low, high)) = text.split_once("..") else {
            return self.number(text, None).map(Dist::Fixed).ok_or_else(wrong);
        };
        let unit = match self {
            Self::Count => None,
            _ => Some(unit_of(high)),
        };
        let low = self.number(low, unit).ok_or_else(wrong)?;
        let high = self.number(high, None).ok_or_else(wrong)?;
        if low > high {
            return Err(format!(
                "the range {text:?} is inverted; write the smaller end first"
            ));
        }
        Ok(Dist::Range(low, high))
    }

    fn number(self, text: &str, default_unit: Option<&str>) -> Option<u64> {
        let text = text.trim();
        match self {
            Self::Count => text.parse().ok(),
            _ => {
                let suffix = if unit_of(text).is_empty() {
                    default_unit?
                } else {
                    ""
                };
                let nanos = parse_duration(&format!("{text}{suffix}")).ok()?.as_nanos();
                let micros = (nanos + 500) / 1_000;
                (micros <= LONGEST_TIME.into()).then_some(micros as u64)
            }
        }
    }
}

/// The first unit in a duration. Empty if there is none.
fn unit_of(text: &str) -> &str {
    let mut words = text.split(|c: char| !c.is_alphabetic());
    words.find(|word| !word.is_empty()).unwrap_or_default()
}

/// Microseconds, shown in the largest unit that needs at most three decimals.
struct Micros(u64);

impl fmt::Display for Micros {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (whole, scale, unit) = match self.0 {
            n if n >= 1_000_000 && n % 1_000 == 0 => (n / 1_000, 1_000, "s"),
            n if n >= 1_000 => (n, 1_000, "ms"),
            n => return write!(f, "{n} us"),
        };
        let decimals = format!("{:03}", whole % scale);
        match decimals.trim_end_matches('0') {
            "" => write!(f, "{} {unit}", whole / scale),
            decimals => write!(f, "{}.{decimals} {unit}", whole / scale),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reads_counts() {
        assert_eq!(Unit::Count.parse("3"), Ok(Dist::Fixed(3)));
        assert_eq!(Unit::Count.parse("2..4"), Ok(Dist::Range(2, 4)));
        assert_eq!(Unit::Count.parse("2 .. 4"), Ok(Dist::Range(2, 4)));
        for wrong in ["", "x", "-1", "1..", "..2", "1.5", "1..2..3"] {
            assert!(Unit::Count.parse(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn reads_times_to_the_microsecond() {
        assert_eq!(Unit::Micros.parse("250 ms"), Ok(Dist::Fixed(250_000)));
        let too_long = Unit::Micros.parse("1 s..51 years").unwrap_err();
        assert!(too_long.ends_with("at most 50 years"), "{too_long}");
        assert_eq!(Unit::Micros.parse("1h"), Ok(Dist::Fixed(HOUR)));
        assert_eq!(
            Unit::Micros.parse("0.5..1 h"),
            Ok(Dist::Range(HOUR / 2, HOUR))
        );
        assert_eq!(Unit::Micros.parse("250ms"), Ok(Dist::Fixed(250_000)));
        assert_eq!(Unit::Micros.parse("2.5 s"), Ok(Dist::Fixed(2_500_000)));
        assert_eq!(Unit::Micros.parse("0..20 ms"), Ok(Dist::Range(0, 20_000)));
        assert_eq!(
            Unit::Micros.parse("500 us..2 s"),
            Ok(Dist::Range(500, 2_000_000))
        );
        for wrong in [
            "", "250", "0..20", "ms", "1 mile", "-1 ms", "1e3 ms", "1.2.3 s",
        ] {
            assert!(Unit::Micros.parse(wrong).is_err(), "{wrong}");
        }
    }

    #[test]
    fn shows_times_as_files_write_them() {
        for (micros, text) in [
            (0, "0 us"),
            (999, "999 us"),
            (13_250, "13.25 ms"),
            (250_000, "250 ms"),
            (1_000_000, "1 s"),
            (2_345_000, "2.345 s"),
            (2_345_678, "2345.678 ms"),
        ] {
            assert_eq!(Unit::Micros.show(micros), text);
            assert_eq!(Unit::Micros.parse(text), Ok(Dist::Fixed(micros)));
        }
    }

    #[test]
    fn inverted_range_is_rejected() {
        assert_eq!(
            Unit::Micros.parse("20..5 ms"),
            Err(r#"the range "20..5 ms" is inverted; write the smaller end first"#.into())
        );
    }
}
