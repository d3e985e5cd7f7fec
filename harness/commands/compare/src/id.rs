//! The IDs of differences. Their text is stable: `results.json` and `[[accept]]` entries contain it.

use std::fmt;

use checker::known::Symptom;
use checker::verdict::Guarantee;
use measure::Measurement;
use reports::suite::comparison::DifferenceKind;

use crate::window::WindowId;

/// A value on which two builds can differ.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum DifferenceId {
    /// An empty `detail` stands for any violation of the guarantee.
    Violation {
        guarantee: String,
        detail: String,
        /// Tells windows of crash states apart. It is not part of the text.
        window: Option<WindowId>,
    },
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
    CheckFailure(Guarantee),
    /// A measurement of the whole run, or of the steps with an action.
    Measurement {
        name: String,
        action: Option<String>,
    },
    /// A metric's value after traffic.
    MetricValue(String),
    Log(String),
}

impl DifferenceId {
    pub(crate) fn of_symptom(symptom: &Symptom) -> Self {
        let function = symptom.site.split(" < ").next().unwrap_or_default();
        let parts = [&symptom.call, &symptom.what, function].into_iter();
        Self::Violation {
            guarantee: symptom.by.clone(),
            detail: Vec::from_iter(parts.filter(|part| !part.is_empty())).join(":"),
            window: None,
        }
    }

    pub(crate) fn with_window(mut self, id: Option<WindowId>) -> Self {
        if let Self::Violation { window, .. } = &mut self {
            *window = id;
        }
        self
    }

    pub(crate) fn is_window(&self) -> bool {
        matches!(
            self,
            Self::Violation {
                window: Some(_),
                ..
            }
        )
    }

    /// Whether a run that has the `other` difference has this one.
    pub(crate) fn is_repeated_by(&self, other: &Self) -> bool {
        match (self, other) {
            (
                Self::Violation {
                    detail,
                    window: Some(window),
                    ..
                },
                Self::Violation {
                    detail: other_detail,
                    window: Some(other_window),
                    ..
                },
            ) => window.is_repeated_by(other_window, detail.is_empty() || detail == other_detail),
            _ => self == other || *self == other.family(),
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
            Self::Violation { .. } => DifferenceKind::Violation,
            Self::Response { .. } => DifferenceKind::Response,
            Self::Endpoint { .. } | Self::Metric { .. } | Self::FileMode(_) | Self::ProcessExit => {
                DifferenceKind::Endpoint
            }
            Self::RunFailure | Self::StepFailure(_) | Self::CheckFailure(_) => {
                DifferenceKind::Failure
            }
            Self::Measurement { .. } | Self::MetricValue(_) => DifferenceKind::Measurement,
            Self::Log(_) => DifferenceKind::Log,
        }
    }

    /// The ID that covers this one and its siblings: any violation of the guarantee, any window with the same loss, or the
    /// metric without labels.
    pub(crate) fn family(&self) -> Self {
        let mut family = self.clone();
        match &mut family {
            Self::Violation {
                detail,
                window: Some(window),
                ..
            } => {
                window.keep_only_loss();
                if window.has_known_loss() {
                    detail.clear();
                }
            }
            Self::Violation { detail: rest, .. } | Self::Metric { labels: rest, .. } => {
                rest.clear()
            }
            _ => {}
        }
        // Which of these checks notices a diverged member depends on what clients happened to ask it.
        if let Self::Violation { guarantee, .. } = &mut family
            && (self.is_violation_of(Guarantee::Durable)
                || self.is_violation_of(Guarantee::Converges))
        {
            *guarantee = Guarantee::Linearizable.name().into();
        }
        family
    }

    /// The texts by which an `[[accept]]` entry can name this ID. That of a crash also matches without its details.
    pub(crate) fn accepted_names(&self) -> impl Iterator<Item = String> + use<> {
        let text = self.to_string();
        let short = text
            .split_once(" (")
            .filter(|_| self.is_violation_of(Guarantee::ProcessStaysUp));
        let short = short.map(|(short, _)| short.to_owned());
        std::iter::once(text).chain(short)
    }

    pub(crate) fn is_violation_of(&self, wanted: Guarantee) -> bool {
        matches!(self, Self::Violation { guarantee, .. } if guarantee == wanted.name())
    }

    /// Whether this is a violation that depends on a time limit, so that a single one may be due to load.
    pub(crate) fn is_timed(&self) -> bool {
        self.is_violation_of(Guarantee::Live) || self.is_violation_of(Guarantee::Limits)
    }

    /// For the growth of a resource in the whole run, the ID of that resource.
    pub(crate) fn grown_resource(&self) -> Option<Self> {
        let Self::Measurement { name, action: None } = self else {
            return None;
        };
        let name = name.strip_suffix(measure::GROWTH)?.to_owned();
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

impl fmt::Display for DifferenceId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let optional =
            |part: Option<&String>| part.map_or(String::new(), |part| format!(":{part}"));
        match self {
            Self::Violation {
                guarantee, detail, ..
            } => {
                let detail = optional(Some(detail).filter(|detail| !detail.is_empty()));
                write!(f, "violation:{guarantee}{detail}")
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
            Self::CheckFailure(guarantee) => write!(f, "failure:check:{guarantee}"),
            Self::Measurement { name, action } => {
                write!(f, "measurement:{name}{}", optional(action.as_ref()))
            }
            Self::MetricValue(name) => write!(f, "measurement:metric:{name}"),
            Self::Log(message) => write!(f, "log:{message}"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_crash_can_be_accepted_without_its_details() {
        let crash = DifferenceId::of_symptom(&Symptom {
            by: "process-stays-up".into(),
            what: "exit (signal 6)".into(),
            ..Symptom::default()
        });
        let short = "violation:process-stays-up:exit";
        assert_eq!(
            Vec::from_iter(crash.accepted_names()),
            [&format!("{short} (signal 6)"), short]
        );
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
        let crash = DifferenceId::of_symptom(&Symptom {
            by: "live".into(),
            what: "hang".into(),
            site: "inner < outer".into(),
            ..Symptom::default()
        });
        for (id, text) in [
            (crash.family(), "violation:live"),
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
