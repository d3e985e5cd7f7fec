//! The minimum or maximum of a limit.

use std::fmt;
use std::str::FromStr;

use crate::history::parse_duration;
use serde::{Deserialize, Serialize};

use crate::measure::measurement::Unit;

/// A number with an optional unit, such as `3`, `300 ms` or `2 election timeouts`.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Bound {
    number: f64,
    /// Index into [`SUFFIXES`].
    suffix: usize,
}

#[derive(Clone, Copy, PartialEq)]
enum Scale {
    Plain,
    /// The suffix stands for a fixed multiple of a unit, as `ms` does for 0.001 seconds.
    Of(Unit, f64),
    ElectionTimeouts,
}

const SUFFIXES: [(&str, Scale); 13] = [
    ("", Scale::Plain),
    ("us", Scale::Of(Unit::Seconds, 1e-6)),
    ("ms", Scale::Of(Unit::Seconds, 1e-3)),
    ("s", Scale::Of(Unit::Seconds, 1.0)),
    ("min", Scale::Of(Unit::Seconds, 60.0)),
    ("election timeout", Scale::ElectionTimeouts),
    ("election timeouts", Scale::ElectionTimeouts),
    ("B", Scale::Of(Unit::Bytes, 1.0)),
    ("KiB", Scale::Of(Unit::Bytes, 1024.0)),
    ("MiB", Scale::Of(Unit::Bytes, 1_048_576.0)),
    ("GiB", Scale::Of(Unit::Bytes, 1_073_741_824.0)),
    ("%", Scale::Of(Unit::Ratio, 0.01)),
    ("/s", Scale::Of(Unit::PerSecond, 1.0)),
];

impl Bound {
    /// Converts a duration whose unit is not in [`SUFFIXES`], such as `1h` or `1m 30s`, to seconds.
    fn from_duration(text: &str) -> Option<Self> {
        // `M` would mean months, and so a limit that cannot fail.
        if text.contains('M') {
            return None;
        }
        Some(Self {
            number: parse_duration(text).ok()?.as_secs_f64(),
            suffix: SUFFIXES.iter().position(|(name, _)| *name == "s")?,
        })
    }

    fn scale(self) -> Scale {
        SUFFIXES[self.suffix].1
    }

    /// The value in the unit of the measurement.
    pub(crate) fn value(self, election_ms: u64) -> f64 {
        match self.scale() {
            Scale::Plain => self.number,
            Scale::Of(_, factor) => self.number * factor,
            Scale::ElectionTimeouts => self.number * election_ms as f64 / 1e3,
        }
    }

    /// Like `to_string`, and converts election timeouts: `2 election timeouts (1.00 s)`.
    pub(crate) fn describe(self, election_ms: u64) -> String {
        if self.scale() == Scale::ElectionTimeouts {
            format!("{self} ({})", Unit::Seconds.format(self.value(election_ms)))
        } else {
            self.to_string()
        }
    }

    /// Checks that the bound suits a measurement of this unit. The error says what is allowed.
    pub(crate) fn check_unit(self, unit: Unit) -> Result<(), &'static str> {
        let fits = match self.scale() {
            Scale::Plain => unit != Unit::Seconds,
            Scale::Of(own, _) => own == unit,
            Scale::ElectionTimeouts => unit == Unit::Seconds,
        };
        let is_possible = match unit {
            Unit::Ratio => (0.0..=1.0).contains(&self.value(0)),
            Unit::Seconds => self.number >= 0.0,
            _ => true,
        };
        if fits && is_possible {
            return Ok(());
        }
        Err(match unit {
            Unit::Seconds => r#"a time, such as "2 election timeouts" or "300 ms""#,
            Unit::Bytes => r#"a size, such as "2 MiB""#,
            Unit::Ratio => r#"a number from 0 to 1, or a percentage such as "5 %""#,
            Unit::Count | Unit::Status | Unit::PerSecond => "a number",
        })
    }
}

impl FromStr for Bound {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let is_of_number = |char: char| char.is_ascii_digit() || "-.".contains(char);
        let text = text.trim();
        let (number, suffix) =
            text.split_at(text.find(|char| !is_of_number(char)).unwrap_or(text.len()));
        let number = number
            .parse()
            .ok()
            .filter(|number: &f64| number.is_finite());
        let suffix = SUFFIXES.iter().position(|(name, _)| *name == suffix.trim());
        let bound = number
            .zip(suffix)
            .map(|(number, suffix)| Self { number, suffix });
        bound.or_else(|| Self::from_duration(text)).ok_or_else(|| {
            let units = Vec::from_iter(SUFFIXES[1..].iter().map(|(name, _)| *name)).join(", ");
            format!("{text:?} is not a number with an optional unit; allowed units: h, {units}")
        })
    }
}

impl fmt::Display for Bound {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match SUFFIXES[self.suffix].0 {
            "" => write!(f, "{}", self.number),
            suffix => write!(f, "{} {suffix}", self.number),
        }
    }
}

impl TryFrom<String> for Bound {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

impl From<Bound> for String {
    fn from(bound: Bound) -> Self {
        bound.to_string()
    }
}
