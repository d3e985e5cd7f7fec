//! The limits that a scenario states, and the check of the guarantee `limits`.

mod bound;
mod cases;
mod check;

use semver::{Version, VersionReq};
use serde::{Deserialize, Serialize};

pub use self::bound::Bound;
pub use self::check::{
    AFTER_FAILURE, NOT_CHECKED, STALE, Settings, are_met_at_rest, check, reason_not_checked,
};
pub(crate) use self::check::{is_complete, step_limits_after};
use crate::measure::catalog;
use crate::measure::catalog::{Members, Period};
use crate::measure::measurement::Unit;

/// The error for a text with `.*` that must not be logged. It would never match, so it would always pass.
pub const NOT_A_REGEX: &str = "this is matched as plain text, not as a regular expression; quote the part before or after \".*\"";

/// A `[[limit]]` of a scenario: bounds on a measurement or on the number of log lines with some text.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct Limit {
    /// The name of the measurement. Exactly one of `measure` and `log` is set.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub measure: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub log: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub min: Option<Bound>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max: Option<Bound>,
    /// The name of an action. If set, the limit applies to the measured period of each step with this action.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub during: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub member: Option<MemberSelector>,
    /// The etcd releases that the limit applies to. If set, it does not apply to stores other than etcd.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub releases: Option<VersionReq>,
    /// The reason for the limit, which findings show.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub why: Option<String>,
}

/// The members that a limit applies to. Each member is checked against the limit individually.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum MemberSelector {
    Each,
    /// The targets of the step.
    Target,
    /// All but the targets of the step.
    Others,
    #[serde(untagged)]
    Named(String),
}

impl Limit {
    /// Whether the limit applies to a cluster that runs these etcd releases. An empty list means a store other than
    /// etcd.
    pub fn applies_to(&self, versions: &[Version]) -> bool {
        self.releases.as_ref().is_none_or(|releases| {
            // A development build counts as the release that it leads to.
            let matches =
                |own: &Version| releases.matches(&Version::new(own.major, own.minor, own.patch));
            !versions.is_empty() && versions.iter().all(matches)
        })
    }

    /// Describes what is wrong with the limit itself. Each problem comes with the field that it concerns.
    pub fn problems(&self) -> Vec<(&'static str, String)> {
        let (subject, unit, period, members) = match (&self.measure, &self.log) {
            (Some(name), None) => match catalog::find(name) {
                Some((_, row)) => (name.as_str(), row.unit, row.period, row.members),
                None => return vec![("measure", format!("unknown measurement {name:?}"))],
            },
            (None, Some(text)) if text.is_empty() || text.contains('\n') => {
                return vec![(
                    "log",
                    "this is empty or has a line break; quote part of one line".into(),
                )];
            }
            (None, Some(text)) if text.contains(".*") => return vec![("log", NOT_A_REGEX.into())],
            (None, Some(_)) => (
                "a count of log lines",
                Unit::Count,
                Period::Rest,
                Members::Sum,
            ),
            _ => return vec![("log", r#"set exactly one of "measure" and "log""#.into())],
        };
        let mut problems = Vec::new();
        let is_path =
            |path: &str| path.starts_with('/') && path.chars().all(|char| char.is_ascii_graphic());
        if subject
            .strip_prefix("http_status:")
            .is_some_and(|path| !is_path(path))
        {
            problems.push((
                "measure",
                r#"write a path, as in "http_status:/readyz""#.into(),
            ));
        }
        if let Some((_, kind)) = subject
            .strip_prefix("call_")
            .and_then(|name| name.split_once(':'))
            && !crate::measure::calls::KINDS.contains(&kind)
        {
            let allowed = crate::measure::calls::KINDS.join(", ");
            problems.push((
                "measure",
                format!("unknown kind of call {kind:?}; allowed: {allowed}"),
            ));
        }
        if subject.starts_with("metric") && subject.contains('{') {
            let message = "labels are not supported; a metric is summed over its labels";
            problems.push(("measure", message.into()));
        }
        for (field, bound) in [("min", self.min), ("max", self.max)] {
            if let Some(Err(allowed)) = bound.map(|bound| bound.check_unit(unit)) {
                problems.push((field, format!("{subject} needs {allowed}")));
            }
        }
        if self.min.is_none() && self.max.is_none() {
            problems.push(("max", r#"set "max", "min" or both"#.into()));
        }
        match (period, &self.during) {
            (Period::Steps, None) => {
                let message =
                    format!(r#"{subject} is measured per step; name an action in "during""#);
                problems.push(("measure", message));
            }
            (Period::Steps | Period::TrafficAndSteps, _) | (_, None) => {}
            (_, Some(_)) => {
                problems.push(("during", format!("{subject} is not measured per step")))
            }
        }
        match &self.member {
            Some(_) if members == Members::None => {
                problems.push(("member", format!("{subject} is not measured per member")));
            }
            Some(MemberSelector::Target | MemberSelector::Others) if self.during.is_none() => {
                let message = r#"this refers to a step's target; name its action in "during""#;
                problems.push(("member", message.into()));
            }
            _ => {}
        }
        problems
    }

    /// Whether no value can satisfy both bounds.
    pub fn is_contradictory(&self, election_ms: u64) -> bool {
        let bounds = self.min.zip(self.max);
        bounds.is_some_and(|(min, max)| min.value(election_ms) > max.value(election_ms))
    }

    /// Whether the limited value cannot fall if it is measured for longer.
    fn is_monotonic(&self) -> bool {
        self.measure
            .as_deref()
            .is_none_or(|name| catalog::MONOTONIC.contains(&name))
    }

    fn is_at_rest(&self) -> bool {
        let definition = self.measure.as_deref().and_then(catalog::find);
        definition.is_none_or(|(_, definition)| definition.period.is_at_rest())
    }
}
