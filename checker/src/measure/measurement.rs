//! A measured value, with what is needed to compare it between runs.

use serde::{Deserialize, Serialize};

/// The measurements of a run: `measurements.json`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Measurements {
    /// Whether the members waited for a CPU or a disk during most of the traffic, so that times say little.
    pub starved: bool,
    /// The measured values. A value that could not be measured has no entry.
    #[serde(rename = "measurements")]
    pub list: Vec<Measurement>,
}

impl Measurements {
    /// The measurements without the hundreds that only repeat the store's `/metrics`.
    pub fn without_metrics(&self) -> impl Iterator<Item = &Measurement> {
        let all = self.list.iter();
        all.filter(|measurement| !measurement.name.starts_with("metric"))
    }
}

/// One measured value. Its name, member and step identify it within a run.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Measurement {
    pub name: String,
    /// The member that was measured; `None` for the whole cluster.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub member: Option<String>,
    /// Index of the step in the plan; `None` for the whole run.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub step: Option<usize>,
    /// The action of the step that was measured, if any.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub action: Option<String>,
    pub value: f64,
    pub unit: Unit,
    pub worse: Worse,
    pub tolerance: Tolerance,
}

impl Measurement {
    /// A label such as `write_pause of m2 during step 3 (terminate)`. Steps are numbered from 1, as in scenario errors.
    pub fn label(&self) -> String {
        let step = self.step.zip(self.action.as_deref());
        label(&self.name, self.member.as_deref(), step)
    }
}

pub(crate) fn label(name: &str, member: Option<&str>, step: Option<(usize, &str)>) -> String {
    let member = member.map(|member| format!(" of {member}"));
    let step = step.map(|(step, action)| format!(" during step {} ({action})", step + 1));
    [Some(name.to_owned()), member, step]
        .into_iter()
        .flatten()
        .collect()
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Unit {
    Seconds,
    Count,
    Bytes,
    PerSecond,
    /// A fraction from 0 to 1.
    Ratio,
    /// An HTTP status code.
    Status,
}

impl Unit {
    /// Formats a value of this unit: `1.25 s`, `3.0 MiB`, `40 %`.
    pub fn format(self, value: f64) -> String {
        let size = value.abs();
        match self {
            Self::Seconds if size >= 1.0 || size == 0.0 => format!("{value:.2} s"),
            Self::Seconds if size >= 0.001 => format!("{:.1} ms", value * 1e3),
            Self::Seconds => format!("{:.0} µs", value * 1e6),
            Self::Bytes if value < 0.0 => format!("-{}", self.format(size)),
            Self::Bytes => bytesize::ByteSize(size.round() as u64).to_string(),
            Self::PerSecond if size < 10.0 => format!("{value:.1}/s"),
            Self::PerSecond => format!("{value:.0}/s"),
            Self::Ratio if size < 0.1 && size > 0.0 => format!("{:.2} %", value * 100.0),
            Self::Ratio => format!("{:.0} %", value * 100.0),
            Self::Count | Self::Status if value.fract() == 0.0 => format!("{value:.0}"),
            Self::Count | Self::Status => format!("{value:.2}"),
        }
    }
}

/// The direction in which a change is a regression.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Worse {
    Higher,
    Lower,
    /// A change in either direction.
    Different,
}

/// The size up to which a difference between two runs does not matter.
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
pub struct Tolerance {
    /// The absolute tolerance, in the measurement's unit.
    pub absolute: f64,
    /// The relative tolerance, as a multiple of the smaller value.
    pub relative: f64,
}

impl Tolerance {
    /// Whether two values differ by more than both the absolute and the relative tolerance.
    pub fn is_exceeded(self, a: f64, b: f64) -> bool {
        let difference = (a - b).abs();
        difference > self.absolute && difference > self.relative * a.abs().min(b.abs())
    }
}
