//! Finds the values that a limit applies to.

use std::collections::{BTreeMap, BTreeSet};

use crate::history::{LogMatches, ResourceSample};

use super::{Limit, MemberSelector};
use crate::measure::catalog;
use crate::measure::catalog::{GROWTH, Members};
use crate::measure::measurement::label;
use crate::measure::readings::Reading;
use crate::measure::resources::at_start;
use crate::measure::totals::REMOVED_MEMBER;
use crate::measure::windows::{Interval, Window};

/// Everything that limits are checked against.
pub(super) struct Evidence<'a> {
    /// The measured values, by measurement name and step index.
    readings: BTreeMap<(&'a str, Option<usize>), Vec<&'a Reading>>,
    steps: &'a [Window<'a>],
    samples: &'a [&'a ResourceSample],
    logs: &'a [&'a LogMatches],
}

/// One value that a limit applies to.
pub(super) struct Case<'a> {
    pub(super) label: String,
    pub(super) member: Option<&'a str>,
    /// The length of the period for which the step was measured, in nanoseconds.
    pub(super) window: Option<u64>,
    /// Whether the end of a segment cut that period short.
    pub(super) is_cut: bool,
    /// The measured value; `None` if it was not measured.
    pub(super) observed: Option<Observed<'a>>,
}

pub(super) struct Observed<'a> {
    pub(super) value: f64,
    pub(super) undelayed: f64,
    pub(super) ceiling: f64,
    /// Whether a stall of the machine in an earlier segment may explain the value.
    pub(super) has_stalled: bool,
    pub(super) interval: Interval,
    /// The first matching log line.
    pub(super) line: Option<&'a LogMatches>,
}

impl<'a> Evidence<'a> {
    pub(super) fn new(
        list: &'a [Reading],
        steps: &'a [Window<'a>],
        samples: &'a [&'a ResourceSample],
        logs: &'a [&'a LogMatches],
    ) -> Self {
        let mut readings: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for reading in list {
            let key = (reading.measurement.name.as_str(), reading.measurement.step);
            readings.entry(key).or_default().push(reading);
        }
        Self {
            readings,
            steps,
            samples,
            logs,
        }
    }

    /// The values that a limit applies to, one for each selected member and step. There is always at least one.
    pub(super) fn cases(&self, limit: &'a Limit) -> Vec<Case<'a>> {
        let Some(name) = &limit.measure else {
            return self.log_cases(limit);
        };
        let Some(action) = &limit.during else {
            return self.measured_cases(limit, name, None);
        };
        let has_action = |window: &&Window<'_>| window.step.is_some_and(|(_, own)| own == action);
        let windows = self.steps.iter().filter(has_action);
        let cases = windows.flat_map(|window| self.measured_cases(limit, name, Some(window)));
        let mut cases: Vec<_> = cases.collect();
        if cases.is_empty() {
            cases.push(Case {
                label: format!("{name} during {action}"),
                member: None,
                window: None,
                is_cut: false,
                observed: None,
            });
        }
        cases
    }

    fn measured_cases(
        &self,
        limit: &'a Limit,
        name: &'a str,
        window: Option<&'a Window<'a>>,
    ) -> Vec<Case<'a>> {
        let step = window.and_then(|window| window.step);
        let readings = self.readings.get(&(name, step.map(|(index, _)| index)));
        let readings = readings.map_or(&[][..], Vec::as_slice);
        let mut known: BTreeSet<&'a str> = readings
            .iter()
            .filter_map(|reading| reading.measurement.member.as_deref())
            .collect();
        if limit.is_at_rest() {
            // A member that joined later has no growth.
            let is_expected = |sample: &&&ResourceSample| {
                sample.at_rest
                    && (!name.ends_with(GROWTH) || at_start(self.samples, &sample.member).is_some())
            };
            let samples = self.samples.iter().filter(is_expected);
            known.extend(samples.map(|sample| sample.member.as_str()));
        }
        // If the cluster's value is that of its worst member, a limit is meant for each member.
        let is_of_each = catalog::find(name).is_some_and(|(_, definition)| {
            matches!(definition.members, Members::Max | Members::Min)
        });
        let ends_with_step = name == "step_time" || name.starts_with("held_");
        let each = is_of_each.then_some(&MemberSelector::Each);
        let targets = window.map_or(&[][..], |window| window.targets);
        let members = select(limit.member.as_ref().or(each), known, targets);
        let case = |member: Selected<'a>| {
            let mut readings = readings.iter();
            let reading = readings.find(|reading| member.is(reading.measurement.member.as_deref()));
            Case {
                label: label(name, member.name(), step),
                member: member.name(),
                window: window.map(|window| window.interval.length()),
                is_cut: !ends_with_step && window.is_some_and(|window| window.is_cut),
                observed: reading.map(|reading| Observed {
                    value: reading.measurement.value,
                    undelayed: reading.undelayed,
                    ceiling: reading.ceiling,
                    has_stalled: reading.has_stalled,
                    interval: reading.interval,
                    line: None,
                }),
            }
        };
        members.into_iter().map(case).collect()
    }

    fn log_cases(&self, limit: &'a Limit) -> Vec<Case<'a>> {
        let text = limit.log.as_deref().unwrap_or_default();
        let logs = self.logs.iter().copied().filter(|log| log.text == text);
        let mut known = BTreeSet::from_iter(logs.clone().map(|log| log.member.as_str()));
        known.remove(REMOVED_MEMBER);
        let case = |member: Selected<'a>| {
            let is_selected =
                |log: &&LogMatches| member.is(None) || member.is(Some(log.member.as_str()));
            let mut selected = logs.clone().filter(is_selected);
            let count: f64 = selected.clone().map(|log| log.count as f64).sum();
            let end = selected.clone().map(|log| log.at).max();
            let whose = member
                .name()
                .map_or("the logs".into(), |name| format!("{name}'s log"));
            Case {
                label: format!("the number of lines with {text:?} in {whose}"),
                member: member.name(),
                window: None,
                is_cut: false,
                observed: end.map(|end| Observed {
                    value: count,
                    undelayed: count,
                    ceiling: count,
                    has_stalled: false,
                    interval: Interval::new(0, end),
                    line: selected.find(|log| log.count > 0),
                }),
            }
        };
        let members = select(limit.member.as_ref(), known, &[]);
        members.into_iter().map(case).collect()
    }
}

/// Whether a measured value belongs to the cluster or to one member.
#[derive(Clone, Copy)]
enum Selected<'a> {
    Cluster,
    Member(&'a str),
    /// The selector matches no member, so the value is missing.
    Nobody,
}

impl<'a> Selected<'a> {
    fn name(self) -> Option<&'a str> {
        match self {
            Self::Member(name) => Some(name),
            Self::Cluster | Self::Nobody => None,
        }
    }

    /// Whether this selects the named member or, if `member` is `None`, the cluster.
    fn is(self, member: Option<&str>) -> bool {
        !matches!(self, Self::Nobody) && self.name() == member
    }
}

fn select<'a>(
    selector: Option<&'a MemberSelector>,
    mut known: BTreeSet<&'a str>,
    targets: &'a [String],
) -> Vec<Selected<'a>> {
    match selector {
        None => return vec![Selected::Cluster],
        Some(MemberSelector::Named(name)) => return vec![Selected::Member(name)],
        Some(MemberSelector::Each) => {}
        Some(MemberSelector::Target) => known = targets.iter().map(String::as_str).collect(),
        Some(MemberSelector::Others) => {
            known.retain(|member| !targets.iter().any(|target| target == member));
        }
    }
    if known.is_empty() {
        return vec![Selected::Nobody];
    }
    known.into_iter().map(Selected::Member).collect()
}
