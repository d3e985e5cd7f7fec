//! Shares a hunt's time among its ways to find bugs: half evenly, and half by what each has found.

use std::collections::BTreeMap;
use std::time::Duration;

use super::By;

/// The number of finds, by the name of a way.
type Finds = BTreeMap<String, u64>;

impl By {
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Requests => "requests",
            Self::Places => "places",
            Self::Plans => "plans",
        }
    }

    /// What a session is expected to take, in seconds.
    fn seconds(self) -> f64 {
        match self {
            Self::Requests => 1.0,
            Self::Places => 4.0,
            Self::Plans => 8.0,
        }
    }
}

/// The seconds that each way has had, divided by its share at the time. So a find changes only the time to come.
pub(super) struct Shares(BTreeMap<By, f64>);

impl Shares {
    /// Short hunts begin with what shows most for its time.
    pub(super) fn of(ways: &[By]) -> Self {
        let head_start = 6.0 * ways.len() as f64;
        Self(BTreeMap::from_iter(
            ways.iter().map(|by| (*by, head_start * by.seconds())),
        ))
    }

    /// The open way whose turn it is. Its session counts from now on, so that sessions side by side are of all ways.
    pub(super) fn next(&mut self, is_open: impl Fn(By) -> bool, finds: &Finds) -> Option<By> {
        let open = self.0.iter().filter(|(by, _)| is_open(**by));
        let by = *open.min_by(|(_, one), (_, other)| one.total_cmp(other))?.0;
        self.charge(by, by.seconds(), finds);
        Some(by)
    }

    /// Counts what a session took, in place of what it was expected to.
    pub(super) fn took(&mut self, by: By, took: Duration, finds: &Finds) {
        self.charge(by, took.as_secs_f64() - by.seconds(), finds);
    }

    fn charge(&mut self, by: By, seconds: f64, finds: &Finds) {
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
    fn a_late_find_leaves_the_other_ways_their_even_half() {
        let mut shares = Shares::of(&[By::Requests, By::Places, By::Plans]);
        let mut hunt = |sessions: usize, finds: &Finds| {
            let mut seconds = BTreeMap::<By, f64>::new();
            for _ in 0..sessions {
                let by = shares.next(|_| true, finds).unwrap();
                shares.took(by, Duration::from_secs(2), finds);
                *seconds.entry(by).or_default() += 2.0;
            }
            seconds
        };
        hunt(3_000, &Finds::new());
        let seconds = hunt(300, &Finds::from([("places".into(), 1)]));
        for (by, expected) in [
            (By::Requests, 100.0),
            (By::Places, 400.0),
            (By::Plans, 100.0),
        ] {
            assert!((seconds[&by] - expected).abs() < 10.0, "{seconds:?}");
        }
    }
}
