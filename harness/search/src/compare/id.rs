//! The IDs of differences. Their text is stable: `results.json` and `[[accept]]` entries contain it.

use std::fmt;

use checker::known::{Failure, Likeness};
use checker::measure::Measurement;
use checker::verdict::Guarantee;
use reports::suite::comparison::DifferenceKind;
use reports::suite::comparison::record::RecordedFailure;

/// The start of the ID of a missed step.
pub(crate) const MISSED_STEP: &str = "failure:missed:";

/// A value on which two builds can differ.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum DifferenceId {
    /// The text has only a part of the failure.
    Violation(Box<Failure>),
    Response {
        call: String,
        field: String,
    },
    /// The status and body of an HTTP response, or one of its headers.
    Endpoint {
        path: String,
        header: Option<String>,
    },
    /// Whether a metric is exported, or its value in a survey. `labels` is empty or has braces.
    Metric {
        name: String,
        labels: String,
    },
    FileMode(String),
    ProcessExit,
    RunFailure,
    StepFailure(String),
    /// A step with this action missed its anchor, or its fault was never hit.
    MissedStep(String),
    CheckFailure(Guarantee),
    /// A measurement of the whole run, or of the steps with an action.
    Measurement {
        name: String,
        action: Option<String>,
    },
    /// A metric's value after traffic.
    MetricValue(String),
    Log(String),
    /// An observed rule that a newer build does not follow.
    Behaviour(String),
}

impl DifferenceId {
    pub(crate) fn of_violation(failure: &Failure) -> Self {
        Self::Violation(Box::new(Failure {
            known: Vec::new(),
            role: String::new(),
            ..failure.clone()
        }))
    }

    pub(crate) fn violation(&self) -> Option<&Failure> {
        match self {
            Self::Violation(failure) => Some(failure),
            _ => None,
        }
    }

    pub(crate) fn is_window(&self) -> bool {
        self.violation()
            .is_some_and(|failure| failure.circumstances.window.is_some())
    }

    /// Whether a run that has the `other` difference has this one.
    pub(crate) fn is_repeated_by(&self, other: &Self) -> bool {
        match (self, other) {
            (Self::Violation(own), Self::Violation(other)) => own.is_shared_with(other),
            _ => self == other,
        }
    }

    /// Whether one bug may cause both differences. Windows must also have the same loss.
    pub(crate) fn is_related_to(&self, other: &Self) -> bool {
        let required = if self.is_window() {
            Likeness::Variant
        } else {
            Likeness::Related
        };
        match (self, other) {
            (Self::Violation(own), Self::Violation(other)) => own.likeness(other) >= required,
            _ => self == other,
        }
    }

    pub(crate) fn is_id_of(&self, failure: &RecordedFailure) -> bool {
        match &failure.violation {
            Some(violation) => *self == Self::of_violation(violation),
            None => self.kind() == DifferenceKind::Failure && self.to_string() == failure.id,
        }
    }

    pub(crate) fn of_measurement(Measurement { name, action, .. }: &Measurement) -> Self {
        match name.split_once(':') {
            Some(("metric_family", family)) => Self::of_series(family),
            Some(("metric", family)) => Self::MetricValue(family.into()),
            Some(("http_status", path)) => Self::Endpoint {
                path: path.into(),
                header: None,
            },
            _ => Self::Measurement {
                name: name.clone(),
                action: action.clone(),
            },
        }
    }

    /// Parses an ID of `survey.jsonl`.
    pub(crate) fn of_surveyed(text: &str) -> Option<Self> {
        let (kind, rest) = text.split_once(':')?;
        Some(match (kind, rest.split_once(':')) {
            ("response", Some((call, field))) => Self::Response {
                call: call.into(),
                field: field.into(),
            },
            ("endpoint", Some(("/metrics", series))) => Self::of_series(series),
            ("endpoint", parts) => Self::Endpoint {
                path: parts.map_or(rest, |(path, _)| path).into(),
                header: parts.map(|(_, header)| header.into()),
            },
            ("file", _) => Self::FileMode(rest.strip_suffix(":mode")?.into()),
            ("process", _) if rest == "exit" => Self::ProcessExit,
            _ => return None,
        })
    }

    fn of_series(series: &str) -> Self {
        let (name, labels) = series.split_at(series.find('{').unwrap_or(series.len()));
        Self::Metric {
            name: name.into(),
            labels: labels.into(),
        }
    }

    pub(crate) fn kind(&self) -> DifferenceKind {
        match self {
            Self::Violation(_) => DifferenceKind::Violation,
            Self::Response { .. } => DifferenceKind::Response,
            Self::Endpoint { .. } | Self::Metric { .. } | Self::FileMode(_) | Self::ProcessExit => {
                DifferenceKind::Endpoint
            }
            Self::RunFailure
            | Self::StepFailure(_)
            | Self::MissedStep(_)
            | Self::CheckFailure(_) => DifferenceKind::Failure,
            Self::Measurement { .. } | Self::MetricValue(_) => DifferenceKind::Measurement,
            Self::Log(_) => DifferenceKind::Log,
            Self::Behaviour(_) => DifferenceKind::Behaviour,
        }
    }

    /// The texts by which an `[[accept]]` entry can name this ID. That of a crash also matches without its details, and
    /// without a function that is deep in its stack.
    pub(crate) fn accepted_names(&self) -> Vec<String> {
        let mut names = vec![self.to_string()];
        if let Self::Violation(failure) = self
            && failure.circumstances.is_site_deep
        {
            let mut without_site = failure.clone();
            without_site.site.clear();
            names.push(Self::Violation(without_site).to_string());
        }
        if self.is_crash() {
            let short = names.last().and_then(|name| name.split_once(" ("));
            names.extend(short.map(|(short, _)| short.to_owned()));
        }
        names
    }

    pub(crate) fn is_missed_step(&self) -> bool {
        matches!(self, Self::MissedStep(_))
    }

    pub(crate) fn is_crash(&self) -> bool {
        self.is_violation_of(Guarantee::ProcessStaysUp)
    }

    pub(crate) fn is_violation_of(&self, wanted: Guarantee) -> bool {
        self.violation()
            .is_some_and(|failure| failure.guarantee == Some(wanted))
    }

    /// Whether this is a failure that can depend on a time limit, so that delays added to its plan could cause it.
    pub(crate) fn is_timed(&self) -> bool {
        let is_deadlock = self
            .violation()
            .is_some_and(|failure| !failure.circumstances.blocked.is_empty());
        self.kind() == DifferenceKind::Failure
            || self.is_violation_of(Guarantee::Live) && !is_deadlock
            || self.is_violation_of(Guarantee::Limits)
    }

    /// For the growth of a resource in the whole run, the ID of that resource.
    pub(crate) fn grown_resource(&self) -> Option<Self> {
        let Self::Measurement { name, action: None } = self else {
            return None;
        };
        let name = name.strip_suffix(checker::measure::GROWTH)?.to_owned();
        Some(Self::Measurement { name, action: None })
    }

    /// Names a surveyed value at the start of a sentence.
    pub(crate) fn subject(&self) -> String {
        match self {
            Self::Response { call, field } => format!("The response to {call} ({field})"),
            Self::Endpoint { path, header } => {
                let header = String::from_iter(header.iter().map(|name| format!(" ({name})")));
                format!("The endpoint {path}{header}")
            }
            Self::Metric { name, labels } => format!("The metric {name}{labels}"),
            Self::FileMode(path) => format!("The file {path} (mode)"),
            Self::ProcessExit => "The process exit".into(),
            _ => self.to_string(),
        }
    }
}

/// Whether a violation has nothing but its kind, such as a lost write, to identify it. It then differs from a violation
/// that has the evidence of another known bug.
pub(crate) fn needs_same_cause(violation: &Failure) -> bool {
    !matches!(
        violation.guarantee,
        Some(Guarantee::ProcessStaysUp | Guarantee::Recovers | Guarantee::Limits)
    )
}

impl fmt::Display for DifferenceId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let optional =
            |part: Option<&String>| part.map_or(String::new(), |part| format!(":{part}"));
        match self {
            Self::Violation(failure) => {
                let guarantee = failure.guarantee.map_or("", Guarantee::name);
                let kind = failure.detailed_kind();
                let function = failure.site.split(" < ").next().unwrap_or_default();
                let mut parts = vec!["violation", guarantee, &failure.kind[1], &kind, function];
                parts.retain(|part| !part.is_empty());
                f.write_str(&parts.join(":"))
            }
            Self::Response { call, field } => write!(f, "response:{call}:{field}"),
            Self::Endpoint { path, header } => {
                write!(f, "endpoint:{path}{}", optional(header.as_ref()))
            }
            Self::Metric { name, labels } => write!(f, "endpoint:/metrics:{name}{labels}"),
            Self::FileMode(path) => write!(f, "file:{path}:mode"),
            Self::ProcessExit => f.write_str("process:exit"),
            Self::RunFailure => f.write_str("failure:run"),
            Self::StepFailure(action) => write!(f, "failure:step:{action}"),
            Self::MissedStep(action) => write!(f, "{MISSED_STEP}{action}"),
            Self::CheckFailure(guarantee) => write!(f, "failure:check:{guarantee}"),
            Self::Measurement { name, action } => {
                write!(f, "measurement:{name}{}", optional(action.as_ref()))
            }
            Self::MetricValue(name) => write!(f, "measurement:metric:{name}"),
            Self::Log(message) => write!(f, "log:{message}"),
            Self::Behaviour(rule) => write!(f, "behaviour:{rule}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn failure(guarantee: Guarantee, kind: &str, site: &str) -> Failure {
        Failure {
            guarantee: Some(guarantee),
            kind: [kind, "", ""].map(str::to_owned),
            site: site.into(),
            ..Failure::default()
        }
    }

    #[test]
    fn a_crash_can_be_accepted_without_its_details() {
        let crash =
            DifferenceId::of_violation(&failure(Guarantee::ProcessStaysUp, "exit (signal 6)", ""));
        let short = "violation:process-stays-up:exit";
        assert_eq!(
            crash.accepted_names(),
            [&format!("{short} (signal 6)"), short]
        );
    }

    #[test]
    fn a_crash_deep_in_a_library_keeps_its_released_ids() {
        let mut crash = failure(Guarantee::ProcessStaysUp, "exit", "v3rpc.Txn");
        crash.says = "fatal error: sync".into();
        crash.circumstances.phase = Some(checker::verdict::FailurePhase::Serving);
        crash.circumstances.exit = "status 2".into();
        let names = [
            "violation:process-stays-up:exit:v3rpc.Txn",
            "violation:process-stays-up:exit (status 2, fatal error: sync)",
            "violation:process-stays-up:exit",
        ];
        assert_eq!(
            DifferenceId::of_violation(&crash).accepted_names(),
            names[..1]
        );
        crash.circumstances.is_site_deep = true;
        assert_eq!(DifferenceId::of_violation(&crash).accepted_names(), names);
    }

    #[test]
    fn ids_keep_their_released_text() {
        for text in [
            "response:KV/Put:header.revision",
            "response:KV/Put:",
            "endpoint:/debug/pprof/",
            "endpoint:/version:content-type",
            "endpoint:/metrics",
            "endpoint:/metrics:peers{To=\"a:b\"}",
            "file:member/a:b/*.wal:mode",
            "process:exit",
        ] {
            assert_eq!(DifferenceId::of_surveyed(text).unwrap().to_string(), text);
        }
        let crash = DifferenceId::of_violation(&failure(Guarantee::Live, "hang", "inner < outer"));
        for (id, text) in [
            (crash, "violation:live:hang:inner"),
            (
                DifferenceId::StepFailure("kill".into()),
                "failure:step:kill",
            ),
            (
                DifferenceId::CheckFailure(Guarantee::Live),
                "failure:check:live",
            ),
            (
                DifferenceId::MetricValue("up".into()),
                "measurement:metric:up",
            ),
            (DifferenceId::Log("a: b".into()), "log:a: b"),
        ] {
            assert_eq!(id.to_string(), text);
        }
    }
}
