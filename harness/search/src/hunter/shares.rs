//! Divides a hunt's time among its search strategies: half evenly, and half in proportion to their findings.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::hunter::schedule::By;

/// The number of findings, by strategy name.
type Counts = BTreeMap<String, u64>;

impl By {
    pub fn name(self) -> &'static str {
        match self {
            Self::Requests => "requests",
            Self::Places => "places",
            Self::Plans => "plans",
            Self::States => "states",
        }
    }

    fn seconds(self) -> f64 {
        match self {
            Self::Requests => 1.0,
            Self::Places => 4.0,
            Self::Plans => 8.0,
            Self::States => 20.0,
        }
    }
}

/// The time charged to each search strategy. Each session's duration is divided by the share of time that its strategy
/// had at that moment, so a new finding, which changes the shares, affects only future scheduling.
pub(crate) struct Shares(BTreeMap<By, f64>);

impl Shares {
    /// Starts the time accounts of the search strategies. The faster ones get a head start, which benefits short hunts.
    pub(crate) fn of(strategies: &[By]) -> Self {
        let head_start = 6.0 * strategies.len() as f64;
        Self(BTreeMap::from_iter(
            strategies.iter().map(|by| (*by, head_start * by.seconds())),
        ))
    }

    /// Picks the available search strategy that is furthest below its share of time. It is charged in advance, so that
    /// parallel sessions use all strategies.
    pub(crate) fn next(&mut self, is_open: impl Fn(By) -> bool, finds: &Counts) -> Option<By> {
        let open = self.0.iter().filter(|(by, _)| is_open(**by));
        let by = *open.min_by(|(_, one), (_, other)| one.total_cmp(other))?.0;
        self.charge(by, by.seconds(), finds);
        Some(by)
    }

    /// Replaces the time charged in advance to a strategy with the session's actual duration.
    pub(crate) fn took(&mut self, by: By, took: Duration, finds: &Counts) {
        self.charge(by, took.as_secs_f64() - by.seconds(), finds);
    }

    fn charge(&mut self, by: By, seconds: f64, finds: &Counts) {
        let own = finds.get(by.name()).copied().unwrap_or(0);
        let all: u64 = finds.values().sum();
        let share = 1.0 / self.0.len() as f64 + own as f64 / all.max(1) as f64;
        *self.0.entry(by).or_default() += seconds / share;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_late_finding_leaves_other_strategies_their_even_half() {
        let mut shares = Shares::of(&[By::Requests, By::Places, By::Plans]);
        let mut hunt = |sessions: usize, finds: &Counts| {
            let mut seconds = BTreeMap::<By, f64>::new();
            for _ in 0..sessions {
                let by = shares.next(|_| true, finds).unwrap();
                shares.took(by, Duration::from_secs(2), finds);
                *seconds.entry(by).or_default() += 2.0;
            }
            seconds
        };
        hunt(3_000, &Counts::new());
        let seconds = hunt(300, &Counts::from([("places".into(), 1)]));
        for (by, expected) in [
            (By::Requests, 100.0),
            (By::Places, 400.0),
            (By::Plans, 100.0),
        ] {
            assert!((seconds[&by] - expected).abs() < 10.0, "{seconds:?}");
        }
    }
}
