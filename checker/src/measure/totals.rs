//! Accumulates measurements over the segments of a long run.

use std::collections::{BTreeMap, BTreeSet};

use crate::history::{LogMatches, ObservationRecord, ResourceSample};
use crate::run::{Recorded, Run};
use serde::{Deserialize, Serialize};

use crate::measure::leadership::Leadership;
use crate::measure::limits;
use crate::measure::limits::Settings;
use crate::measure::machine::MachineDelays;
use crate::measure::readings::Reading;
use crate::measure::windows::Windows;
use crate::measure::{read_all, resources, seconds};

/// If there are more values than this, those of removed members remain only as a part of the cluster's value.
const VALUES_MAX: usize = 1_000;

/// The significant bits that a histogram keeps of a value, which is therefore rounded down by less than 1 %.
const HISTOGRAM_BITS: u32 = 8;

/// What measurements and limits need from the earlier segments of a long run.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Totals {
    /// The members' resources before traffic.
    first_samples: Vec<ResourceSample>,
    logs: Vec<LogMatches>,
    /// The measurements of all traffic so far.
    pub(crate) traffic: Vec<Reading>,
    pub(crate) leadership: Leadership,
    /// The limits whose step has run, by their position among the applicable ones, and whether any value was judged.
    pub(crate) step_limits: BTreeMap<usize, bool>,
    pub(crate) has_failed_step: bool,
    /// The number of scheduler samples in which a member was stalled, and of all samples.
    pub(crate) stalls: (usize, usize),
}

impl Totals {
    /// The totals up to the end of the sealed segment `run`, to which `self` was [prepended](Self::prepend_to).
    pub fn after(&self, run: &Run<'_>, settings: &Settings<'_>) -> Self {
        let (mut windows, delays) = (Windows::of(run), MachineDelays::of(run));
        windows.steps.clear();
        let roster = run.roster();
        let present = BTreeSet::from_iter(roster.members());
        let mut traffic = read_all(run, &windows, &delays, self);
        let (is_crowded, is_exhausted) = (traffic.len() > VALUES_MAX, !run.exhaustion().is_empty());
        traffic.retain_mut(|reading| {
            reading.has_stalled |=
                is_exhausted || delays.may_explain(reading.interval, settings.election_ms);
            let member = reading.measurement.member.as_deref();
            !is_crowded || member.is_none_or(|member| present.contains(member))
        });
        Self {
            first_samples: resources::samples(run).into_iter().cloned().collect(),
            logs: sum_logs(run, &present),
            traffic,
            leadership: self.leadership.after(run),
            step_limits: limits::step_limits_after(run, settings, self),
            has_failed_step: self.has_failed_step || !limits::is_complete(run),
            stalls: delays.count_stalls(self.stalls),
        }
    }

    /// Puts the run's first resource samples and the earlier counts of log lines before a segment's records.
    pub fn prepend_to(&self, recorded: &mut Recorded) {
        let samples = self
            .first_samples
            .iter()
            .cloned()
            .map(ObservationRecord::Resources);
        let logs = self.logs.iter().cloned().map(ObservationRecord::LogMatches);
        recorded.observations.list.splice(0..0, samples.chain(logs));
    }
}

/// The name under which the log lines of removed members are counted if there are too many such members.
pub(crate) const REMOVED_MEMBER: &str = "a removed member";

fn sum_logs(run: &Run<'_>, present: &BTreeSet<&str>) -> Vec<LogMatches> {
    let mut sums: BTreeMap<(&str, &str), LogMatches> = BTreeMap::new();
    for record in &run.recorded.observations.list {
        let ObservationRecord::LogMatches(log) = record else {
            continue;
        };
        let is_named = sums.len() < VALUES_MAX || present.contains(log.member.as_str());
        let member = if is_named {
            &log.member
        } else {
            REMOVED_MEMBER
        };
        let sum = sums
            .entry((member, &log.text))
            .or_insert_with(|| LogMatches {
                member: member.to_owned(),
                count: 0,
                ..log.clone()
            });
        if sum.count == 0 {
            sum.first.clone_from(&log.first);
        }
        sum.count = sum.count.saturating_add(log.count);
    }
    sums.into_values().collect()
}

/// How the values of two periods give the value of both.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Aggregate {
    Sum,
    Max,
    /// A quotient, with its denominator.
    Mean(f64),
    Percentile {
        percent: u64,
        values: Histogram,
        undelayed: Histogram,
    },
}

/// The number of occurrences of each rounded duration.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct Histogram(BTreeMap<u64, u64>);

impl Histogram {
    pub(crate) fn of(durations: &[u64]) -> Self {
        let mut counts = BTreeMap::new();
        for ns in durations {
            let shift = (u64::BITS - ns.leading_zeros()).saturating_sub(HISTOGRAM_BITS);
            *counts.entry(ns >> shift << shift).or_default() += 1;
        }
        Self(counts)
    }

    fn add(&mut self, other: &Self) {
        for (ns, count) in &other.0 {
            let sum = self.0.entry(*ns).or_default();
            *sum = sum.saturating_add(*count);
        }
    }

    /// The nearest-rank percentile, in seconds.
    fn percentile(&self, percent: u64) -> f64 {
        let total = self.0.values().copied().fold(0, u64::saturating_add);
        let mut rank = total.saturating_mul(percent).div_ceil(100);
        let found = self.0.iter().find(|(_, count)| {
            rank = rank.saturating_sub(**count);
            rank == 0
        });
        found.map_or(0.0, |(ns, _)| seconds(*ns))
    }
}

impl Reading {
    /// Extends this reading by the same measurement of an earlier period.
    pub(crate) fn include(&mut self, earlier: &Self) {
        self.ceiling = self.ceiling.max(earlier.ceiling);
        let (value, before) = (&mut self.measurement.value, earlier.measurement.value);
        match (&mut self.aggregate, &earlier.aggregate) {
            (Aggregate::Sum, _) => {
                *value += before;
                self.undelayed += earlier.undelayed;
            }
            (Aggregate::Mean(weight), Aggregate::Mean(earlier_weight)) => {
                *weight += earlier_weight;
                let share = earlier_weight / weight.max(1.0);
                *value += (before - *value) * share;
                self.undelayed += (earlier.undelayed - self.undelayed) * share;
            }
            (
                Aggregate::Percentile {
                    percent,
                    values,
                    undelayed,
                },
                Aggregate::Percentile {
                    values: earlier_values,
                    undelayed: earlier_undelayed,
                    ..
                },
            ) => {
                values.add(earlier_values);
                undelayed.add(earlier_undelayed);
                (*value, self.undelayed) =
                    (values.percentile(*percent), undelayed.percentile(*percent));
            }
            _ => {
                self.undelayed = self.undelayed.max(earlier.undelayed);
                if before > *value {
                    (*value, self.interval, self.has_stalled) =
                        (before, earlier.interval, earlier.has_stalled);
                }
                return;
            }
        }
        self.interval.from = self.interval.from.min(earlier.interval.from);
        self.has_stalled |= earlier.has_stalled;
    }
}
