//! Learns which rows of a generator make the changed code run, and run often.
//!
//! This is directed swarm testing (Alipour et al., ISSTA 2016). Each trial aims at one place that earlier trials have
//! reached, and prefers those that ran rarely. A row's odds are multiplied by how much more often that place ran with the row
//! than without it. So the rows that the place needs stay, those that suppress it or only cost time go, and the others keep
//! varying.
//!
//! Odds change too slowly for a rare row. So a row also gains by how much more common it is in the trials that reached the place
//! than in the others. Those include written scenarios, one of which may be the first to show the way.

use std::collections::{BTreeMap, VecDeque};

use scenarios::stream::Stream;

use crate::compare::changes::Exposure;

/// The number of recent trials that are remembered.
const TRIALS_MAX: usize = 256;
/// The share of the trials that have no aim, so that unreached code still gets its chance.
const UNAIMED_SHARE: f64 = 0.2;
/// The most by which a row's odds change.
const FACTOR_MAX: f64 = 30.0;

/// The shares of clusters among the trials: if one member has reached their aim, if only clusters have, and if nothing was
/// reached. A cluster costs about four times as much.
const CLUSTERS_IF_REACHED_ALONE: f64 = 0.15;
const CLUSTERS_IF_NEEDED: f64 = 0.8;
const CLUSTERS_IF_UNREACHED: f64 = 0.4;

/// The prefix of the rows that set the number of members.
pub(super) const MEMBERS: &str = "members:";

#[derive(Debug)]
struct PastTrial {
    rows: Vec<String>,
    /// How often each place ran.
    counts: BTreeMap<u64, u64>,
    /// The processor time. `None` if its counts and its cost are not comparable with those of the others.
    seconds: Option<f64>,
}

impl PastTrial {
    fn has_row(&self, row: &str) -> bool {
        self.rows.iter().any(|own| own == row)
    }

    fn is_alone(&self) -> bool {
        let mut sizes = self.rows.iter().filter_map(|row| row.strip_prefix(MEMBERS));
        sizes.all(|members| members == "1")
    }

    fn rate(&self, place: u64) -> Option<f64> {
        let count = self.counts.get(&place).copied().unwrap_or(0);
        Some(count as f64 / self.seconds?.max(f64::EPSILON))
    }
}

#[derive(Debug, Default)]
pub(super) struct Steering {
    trials: VecDeque<PastTrial>,
    /// The exposure of each place in all trials.
    totals: BTreeMap<u64, Exposure>,
}

impl Steering {
    pub(super) fn record(&mut self, rows: &[String], exposures: &[Exposure], seconds: Option<f64>) {
        let mut counts = BTreeMap::new();
        for exposure in exposures.iter().filter(|exposure| exposure.is_in_change()) {
            counts.insert(exposure.place, exposure.count);
            self.totals
                .entry(exposure.place)
                .and_modify(|total| total.count += exposure.count)
                .or_insert(*exposure);
        }
        if self.trials.len() == TRIALS_MAX {
            self.trials.pop_front();
        }
        let rows = rows.to_vec();
        self.trials.push_back(PastTrial {
            rows,
            counts,
            seconds,
        });
    }

    /// Samples the place at which the next trial aims.
    pub(super) fn sample_aim(&self, stream: &mut Stream) -> Option<u64> {
        if stream.chance(UNAIMED_SHARE) {
            return None;
        }
        let appeal = |total: &Exposure| total.weight / (1.0 + total.count as f64).ln();
        let mut rest = stream.fraction() * self.totals.values().map(appeal).sum::<f64>();
        let aim = self.totals.values().find(|total| {
            rest -= appeal(total);
            rest < 0.0
        });
        aim.map(|total| total.place)
    }

    /// The probability that a trial with this aim has several members. One member is tried first.
    pub(super) fn cluster_probability(&self, aim: Option<u64>) -> f64 {
        let mut alone = self
            .trials
            .iter()
            .filter(|trial| trial.is_alone())
            .peekable();
        if alone.peek().is_none() {
            return 0.0;
        }
        let reaches_aim = |trial: &PastTrial| {
            trial
                .counts
                .keys()
                .any(|place| aim.is_none_or(|aim| aim == *place))
        };
        if alone.any(reaches_aim) {
            CLUSTERS_IF_REACHED_ALONE
        } else if self.totals.is_empty() {
            CLUSTERS_IF_UNREACHED
        } else {
            CLUSTERS_IF_NEEDED
        }
    }

    /// The probability of a row in a trial with this aim, if it is `usual` otherwise.
    pub(super) fn probability(&self, aim: Option<u64>, row: &str, usual: f64) -> f64 {
        let Some(place) = aim else {
            return usual;
        };
        let odds = usual * self.rate_factor(place, row);
        let by_rate = odds / (odds + 1.0 - usual);
        by_rate + (1.0 - by_rate) * self.necessity(place, row)
    }

    /// How much more often a place ran with a row than without it, per processor second.
    fn rate_factor(&self, place: u64, row: &str) -> f64 {
        let [with, without] = [true, false].map(|has_row| {
            let trials = self.trials.iter();
            let own = trials.filter(|trial| trial.has_row(row) == has_row);
            own.filter_map(|trial| trial.rate(place))
                .collect::<Vec<_>>()
        });
        let total: f64 = with.iter().chain(&without).sum();
        if total == 0.0 {
            return 1.0;
        }
        // Each side has one more trial with the overall mean, so that few trials change little.
        let overall = total / (with.len() + without.len()) as f64;
        let mean = |rates: &[f64]| (rates.iter().sum::<f64>() + overall) / (rates.len() + 1) as f64;
        (mean(&with) / mean(&without)).clamp(FACTOR_MAX.recip(), FACTOR_MAX)
    }

    /// Approaches 1 if all trials that reached a place had a row, and no other trial had it.
    fn necessity(&self, place: u64, row: &str) -> f64 {
        let trials = self.trials.iter();
        let (reaching, others): (Vec<_>, _) =
            trials.partition(|trial| trial.counts.contains_key(&place));
        let with_row =
            |trials: &[&PastTrial]| trials.iter().filter(|trial| trial.has_row(row)).count() as f64;
        // One more trial had the row and missed the place, so that few trials change little.
        let among_others = (with_row(&others) + 1.0) / (others.len() + 1) as f64;
        (with_row(&reaching) / reaching.len().max(1) as f64 - among_others).max(0.0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clusters_are_common_only_while_one_member_misses_the_aim() {
        let mut steering = Steering::default();
        let exposure = Exposure {
            place: 7,
            weight: 1.0,
            count: 1,
        };
        for (row, reaches, expected) in [
            ("members:3", false, 0.0),
            ("members:1", false, CLUSTERS_IF_UNREACHED),
            ("members:3", true, CLUSTERS_IF_NEEDED),
            ("step:kill", true, CLUSTERS_IF_REACHED_ALONE),
        ] {
            steering.record(
                &[row.to_owned()],
                reaches.then_some(exposure).as_slice(),
                None,
            );
            assert_eq!(steering.cluster_probability(Some(7)), expected, "{row}");
        }
    }

    #[test]
    fn one_written_scenario_that_reaches_a_place_makes_its_rare_row_common() {
        let mut steering = Steering::default();
        let exposure = Exposure {
            place: 7,
            weight: 1.0,
            count: 1,
        };
        let rows = ["common", "rare"].map(str::to_owned);
        steering.record(&rows, &[exposure], None);
        for _ in 0..3 {
            steering.record(&rows[..1], &[], Some(1.0));
        }
        assert!(steering.probability(Some(7), "rare", 0.01) > 0.75);
        for row in ["common", "absent"] {
            assert_eq!(steering.probability(Some(7), row, 0.5), 0.5, "{row}");
        }
    }

    #[test]
    fn needed_rows_stay_suppressing_and_costly_rows_go_and_the_others_vary() {
        const ROWS: [&str; 5] = ["needed", "also needed", "suppresses", "costly", "neutral"];
        let mut steering = Steering::default();
        let mut stream = Stream::new(1, "steering");
        let mut uses = [0; ROWS.len()];
        for _ in 0..200 {
            let aim = steering.sample_aim(&mut stream);
            let has = ROWS.map(|row| stream.chance(steering.probability(aim, row, 0.3)));
            let rows = ROWS.iter().zip(has).filter(|(_, has)| *has);
            let rows: Vec<_> = rows.map(|(row, _)| (*row).to_owned()).collect();
            let exposure = Exposure {
                place: 7,
                weight: 1.0,
                count: 20,
            };
            let exposures = (has[0] && has[1] && !has[2]).then_some(exposure);
            steering.record(
                &rows,
                exposures.as_slice(),
                Some(if has[3] { 4.0 } else { 1.0 }),
            );
            for (uses, has) in uses.iter_mut().zip(has) {
                *uses += u32::from(has);
            }
        }
        let [needed, also_needed, suppresses, costly, neutral] = uses;
        assert!(needed.min(also_needed) > 130, "{uses:?}");
        assert!(suppresses.max(costly) < 40, "{uses:?}");
        assert!((45..90).contains(&neutral), "{uses:?}");
    }
}
