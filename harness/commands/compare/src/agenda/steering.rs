//! Learns which rows of a generator make the changed code run, and run often.
//!
//! This is directed swarm testing (Alipour et al., ISSTA 2016). Each trial aims at one place that earlier trials have
//! reached, and prefers those that ran rarely. A row's odds are multiplied by how much more often that place ran with the row
//! than without it. So the rows that the place needs stay, those that suppress it or only cost time go, and the others keep
//! varying.

use std::collections::{BTreeMap, VecDeque};

use scenarios::stream::Stream;

use crate::changes::Exposure;

/// The number of recent trials that are remembered.
const TRIALS_MAX: usize = 256;
/// The share of the trials that have no aim, so that unreached code still gets its chance.
const UNAIMED_SHARE: f64 = 0.2;
/// The most by which a row's odds change.
const FACTOR_MAX: f64 = 30.0;

#[derive(Debug)]
struct PastTrial {
    rows: Vec<String>,
    /// How often each place ran, per processor second.
    rates: BTreeMap<u64, f64>,
}

#[derive(Debug, Default)]
pub(super) struct Steering {
    trials: VecDeque<PastTrial>,
    /// The exposure of each place in all trials.
    totals: BTreeMap<u64, Exposure>,
}

impl Steering {
    pub(super) fn record(&mut self, rows: &[String], exposures: &[Exposure], seconds: f64) {
        let mut rates = BTreeMap::new();
        for exposure in exposures.iter().filter(|exposure| exposure.is_in_change()) {
            let rate = exposure.count as f64 / seconds.max(f64::EPSILON);
            rates.insert(exposure.place, rate);
            self.totals
                .entry(exposure.place)
                .and_modify(|total| total.count += exposure.count)
                .or_insert(*exposure);
        }
        if self.trials.len() == TRIALS_MAX {
            self.trials.pop_front();
        }
        let rows = rows.to_vec();
        self.trials.push_back(PastTrial { rows, rates });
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

    /// The probability of a row in a trial with this aim, if it is `usual` otherwise.
    pub(super) fn probability(&self, aim: Option<u64>, row: &str, usual: f64) -> f64 {
        let rate = |trial: &PastTrial| {
            let rate = aim.and_then(|place| trial.rates.get(&place));
            rate.copied().unwrap_or(0.0)
        };
        let total: f64 = self.trials.iter().map(rate).sum();
        if total == 0.0 {
            return usual;
        }
        // Each side has one more trial with the overall mean, so that few trials change little.
        let mean_if = |has_row: bool| {
            let trials = self.trials.iter();
            let own = trials.filter(|trial| trial.rows.iter().any(|own| own == row) == has_row);
            let rates: Vec<_> = own.map(rate).collect();
            (rates.iter().sum::<f64>() + total / self.trials.len() as f64)
                / (rates.len() + 1) as f64
        };
        let factor = (mean_if(true) / mean_if(false)).clamp(FACTOR_MAX.recip(), FACTOR_MAX);
        usual * factor / (usual * factor + 1.0 - usual)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
            steering.record(&rows, exposures.as_slice(), if has[3] { 4.0 } else { 1.0 });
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
