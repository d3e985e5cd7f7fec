//! Collects measured values, and derives the cluster's value from those of its members.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::measure::catalog;
use crate::measure::catalog::Members;
use crate::measure::machine::MachineDelays;
use crate::measure::measurement::Measurement;
use crate::measure::seconds;
use crate::measure::totals::Aggregate;
use crate::measure::windows::{Interval, Window};

/// A measurement with the evidence that a limit needs.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Reading {
    pub(crate) measurement: Measurement,
    /// The value after discounting all delays that the test machine's load may have caused.
    pub(crate) undelayed: f64,
    /// How high the true value may be, if requests that timed out or were not sent hide it. Otherwise 0.
    #[serde(default)]
    pub(crate) ceiling: f64,
    /// The period in which the value was observed.
    pub(crate) interval: Interval,
    pub(crate) aggregate: Aggregate,
    /// Whether a stall of the machine in an earlier segment may explain the value.
    pub(crate) has_stalled: bool,
}

#[derive(Default)]
pub(crate) struct Readings {
    list: Vec<Reading>,
    /// Whether the values will be aggregated with those of other segments.
    pub(crate) is_of_segment: bool,
}

impl Readings {
    pub(crate) fn new(is_of_segment: bool) -> Self {
        Self {
            list: Vec::new(),
            is_of_segment,
        }
    }

    /// Adds a value. The name must be in the catalog.
    pub(crate) fn add(
        &mut self,
        name: &str,
        window: &Window<'_>,
        member: Option<&str>,
        value: f64,
    ) -> &mut Reading {
        let Some((_, definition)) = catalog::find(name) else {
            unreachable!("{name} is not in the catalog")
        };
        let index = self.list.len();
        self.list.push(Reading {
            measurement: Measurement {
                name: name.to_owned(),
                member: member.map(str::to_owned),
                step: window.step.map(|(step, _)| step),
                action: window.step.map(|(_, action)| action.to_owned()),
                value,
                unit: definition.unit,
                worse: definition.worse,
                tolerance: definition.tolerance,
            },
            undelayed: value,
            ceiling: 0.0,
            interval: window.interval,
            aggregate: Aggregate::Sum,
            has_stalled: false,
        });
        &mut self.list[index]
    }

    /// Adds the quotient of two amounts.
    pub(crate) fn add_ratio(
        &mut self,
        name: &str,
        window: &Window<'_>,
        member: Option<&str>,
        (part, whole): (f64, f64),
    ) {
        self.add(name, window, member, part / whole).aggregate = Aggregate::Mean(whole);
    }

    /// Adds the length of the longest interval, if there is one.
    pub(crate) fn add_longest(
        &mut self,
        name: &str,
        window: &Window<'_>,
        member: Option<&str>,
        intervals: impl Iterator<Item = Interval> + Clone,
        delays: &MachineDelays,
    ) -> Option<&mut Reading> {
        let longest = intervals.clone().max_by_key(|interval| interval.length())?;
        let mut undelayed = delays.undelayed(longest);
        for interval in intervals {
            if interval.length() > undelayed {
                undelayed = undelayed.max(delays.undelayed(interval));
            }
        }
        let reading = self.add(name, window, member, seconds(longest.length()));
        (reading.undelayed, reading.interval) = (seconds(undelayed), longest);
        reading.aggregate = Aggregate::Max;
        Some(reading)
    }

    /// Like [`Self::into_list`], with the values of the traffic extended by those of earlier segments.
    pub(crate) fn into_list_after(self, earlier: &[Reading]) -> Vec<Reading> {
        let mut list = self.into_list();
        if earlier.is_empty() {
            return list;
        }
        for before in earlier {
            let Measurement { name, member, .. } = &before.measurement;
            let same = list.iter_mut().find(
                |Reading {
                     measurement: own, ..
                 }| {
                    own.step.is_none() && own.name == *name && own.member == *member
                },
            );
            match same {
                Some(reading) => reading.include(before),
                None => list.push(before.clone()),
            }
        }
        // The worst member differs between segments, so it is chosen again.
        list.retain(|Reading { measurement, .. }| {
            measurement.member.is_some()
                || catalog::find(&measurement.name)
                    .is_some_and(|(_, row)| row.members != Members::Min)
        });
        Self {
            list,
            is_of_segment: true,
        }
        .into_list()
    }

    /// All readings with the derived values of the cluster, ordered by step, catalog, name and member.
    pub(crate) fn into_list(self) -> Vec<Reading> {
        let mut groups: BTreeMap<_, Vec<Reading>> = BTreeMap::new();
        for reading in self.list {
            let Measurement { name, step, .. } = &reading.measurement;
            let position = catalog::find(name).map(|(position, _)| position);
            let group = groups.entry((*step, position, name.clone()));
            group.or_default().push(reading);
        }
        let mut list = Vec::new();
        for ((_, _, name), mut group) in groups {
            group.sort_by(|a, b| a.measurement.member.cmp(&b.measurement.member));
            let members = catalog::find(&name).map(|(_, definition)| definition.members);
            if group[0].measurement.member.is_some() {
                list.extend(members.and_then(|members| combine(&group, members)));
            }
            list.append(&mut group);
        }
        list
    }
}

fn combine(group: &[Reading], members: Members) -> Option<Reading> {
    let by_value = |a: &&Reading, b: &&Reading| a.measurement.value.total_cmp(&b.measurement.value);
    let mut cluster = match members {
        Members::None | Members::Separate => return None,
        Members::Max | Members::Sum => group.iter().max_by(by_value)?.clone(),
        Members::Min => group.iter().min_by(by_value)?.clone(),
    };
    if members == Members::Sum {
        cluster.measurement.value = group.iter().map(|reading| reading.measurement.value).sum();
        cluster.undelayed = cluster.measurement.value;
    }
    cluster.measurement.member = None;
    Some(cluster)
}
