//! Delays threads at many addresses, within a budget.
//!
//! Each *site* is a one-shot breakpoint. A hit removes it and holds that thread, so other threads can overtake, and
//! nothing is single-stepped. The site is set again after a rest that grows with the number of reached sites. A rare site
//! is thus held at most hits, and a hot one seldom.
//!
//! Every site is rare at first, and becomes so again when traffic slows down. So a hold also needs unspent budget.
//! Each goroutine has a smaller budget of its own. Loops on which all requests wait then keep up, while the handlers of requests are held more often.
//!
//! A held thread may have a lock that all others need. So the time in which any thread is held has a budget too, and a
//! process runs at full speed for the rest. That budget counts what holds really took, which is more on a busy machine.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use crate::rng::SplitMix64;
use crate::trace::Delays;
use crate::trace::wire::OriginalBytes;

/// The ratio of the longest hold to the shortest. Holds are log-uniform between them.
const SPREAD: f64 = 50.0;

/// Sites are first set at different times, or one request would be held at every site on its path.
const STAGGER_MAX: Duration = Duration::from_secs(1);

/// The time that a released thread gets to leave its site.
const REST_MIN: Duration = Duration::from_millis(2);

/// For how long unspent budget accumulates.
const SAVINGS_MAX: Duration = Duration::from_millis(250);

/// The share of the time in which some thread may be held.
const DISTURBED_PERCENT: u32 = 80;

pub(super) struct DelaySchedule {
    settings: Delays,
    rng: SplitMix64,
    /// The sites without a breakpoint, by the time at which they get one.
    resting: BTreeSet<(Instant, u64)>,
    set_since: BTreeMap<u64, Instant>,
    reached: BTreeSet<u64>,
    /// When the current holds end.
    hold_ends: Vec<Instant>,
    /// The time by which the budget covers all holds so far.
    paid_at: Instant,
    /// The same for each goroutine whose holds are not yet covered.
    goroutines_paid_at: BTreeMap<u64, Instant>,
    /// The end of the latest hold, and the time by which [`DISTURBED_PERCENT`] covers the disturbance up to then.
    disturbed_until: Instant,
    disturbance_paid_at: Instant,
    /// The code at all sites, including the resting ones.
    pub(super) original_bytes: OriginalBytes,
}

impl DelaySchedule {
    pub(super) fn new(settings: Delays, sites: &[u64], now: Instant) -> Self {
        let mut schedule = Self {
            settings,
            rng: SplitMix64::new(settings.seed),
            resting: BTreeSet::new(),
            set_since: BTreeMap::new(),
            reached: BTreeSet::new(),
            hold_ends: Vec::new(),
            paid_at: now,
            goroutines_paid_at: BTreeMap::new(),
            disturbed_until: now,
            disturbance_paid_at: now,
            original_bytes: Vec::new(),
        };
        let stagger = schedule.mean_rest(sites.len()).min(STAGGER_MAX);
        for &site in sites {
            let due = now + stagger.mul_f64(schedule.rng.fraction());
            schedule.resting.insert((due, site));
        }
        schedule
    }

    /// The rest with which this many hot sites use up the budget.
    fn mean_rest(&self, sites: usize) -> Duration {
        let mean_hold = self
            .settings
            .longest
            .mul_f64((1.0 - 1.0 / SPREAD) / SPREAD.ln());
        price(mean_hold, self.settings.budget_percent).mul_f64(sites as f64)
    }

    pub(super) fn next_due(&self) -> Option<Instant> {
        self.resting.first().map(|(due, _)| *due)
    }

    /// Returns a site whose breakpoint is to be set now.
    pub(super) fn pop_due(&mut self, now: Instant) -> Option<u64> {
        if self.next_due()? > now {
            return None;
        }
        let (_, site) = self.resting.pop_first()?;
        self.set_since.insert(site, now);
        Some(site)
    }

    /// Lets a site rest. Returns how long to hold the thread that hit it, if the limits allow a hold.
    pub(super) fn hit(&mut self, site: u64, goroutine: u64, now: Instant) -> Option<Duration> {
        let since = self.set_since.remove(&site)?;
        self.reached.insert(site);
        let hold = self
            .settings
            .longest
            .div_f64(SPREAD.powf(self.rng.fraction()));
        let rest = self
            .mean_rest(self.reached.len())
            .mul_f64(2.0 * self.rng.fraction());
        self.resting
            .insert(((since + rest).max(now + hold + REST_MIN), site));
        self.hold_ends.retain(|end| *end > now);
        self.goroutines_paid_at.retain(|_, paid_at| *paid_at > now);
        let goroutine_paid_at = self.goroutines_paid_at.entry(goroutine).or_insert(now);
        let prolongs_disturbance = now + hold > self.disturbed_until;
        if self.hold_ends.len() >= self.settings.threads as usize
            || prolongs_disturbance && self.disturbance_paid_at > now + SAVINGS_MAX
            || self.paid_at.max(*goroutine_paid_at) > now + SAVINGS_MAX
        {
            return None;
        }
        *goroutine_paid_at += price(hold, self.settings.goroutine_budget_percent);
        self.paid_at = self.paid_at.max(now) + price(hold, self.settings.budget_percent);
        self.hold_ends.push(now + hold);
        self.charge_disturbance(now, now + hold);
        Some(hold)
    }

    /// Pays for the part of a hold that no other hold covers. It is called again with the real end.
    pub(super) fn charge_disturbance(&mut self, start: Instant, end: Instant) {
        let added = end.saturating_duration_since(start.max(self.disturbed_until));
        self.disturbed_until = self.disturbed_until.max(end);
        self.disturbance_paid_at =
            self.disturbance_paid_at.max(start) + price(added, DISTURBED_PERCENT);
    }
}

/// The time in which a budget covers a hold.
fn price(hold: Duration, budget_percent: u32) -> Duration {
    hold * 100 / budget_percent.max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECONDS: u64 = 100;

    /// The holds in a process that passes all of its set sites at this interval.
    fn holds(sites: u64, threads: u32, interval_ms: usize) -> Vec<(Instant, Duration)> {
        holds_by_site(sites, threads, interval_ms, 50).concat()
    }

    /// The holds at the even and at the odd sites. Only one goroutine passes the even sites, and a new one each odd site.
    fn holds_by_site(
        sites: u64,
        threads: u32,
        interval_ms: usize,
        goroutine_budget_percent: u32,
    ) -> [Vec<(Instant, Duration)>; 2] {
        let start = Instant::now();
        let settings = Delays {
            seed: 1,
            longest: Duration::from_millis(50),
            threads,
            budget_percent: 50,
            goroutine_budget_percent,
        };
        let mut schedule = DelaySchedule::new(settings, &(0..sites).collect::<Vec<_>>(), start);
        let mut holds = [Vec::new(), Vec::new()];
        for millis in (1_000..=SECONDS * 1_000).step_by(interval_ms) {
            let now = start + Duration::from_millis(millis);
            while let Some(site) = schedule.pop_due(now) {
                let goroutine = (site % 2) * millis;
                let hold = schedule.hit(site, goroutine, now);
                holds[site as usize % 2].extend(hold.map(|hold| (now, hold)));
            }
        }
        holds
    }

    #[test]
    fn hot_sites_share_the_budget_however_many_they_are() {
        for sites in [3, 30, 1_900] {
            let held: Duration = holds(sites, 6, 1).iter().map(|(_, hold)| *hold).sum();
            assert!((40..=50).contains(&held.as_secs()), "{sites}: {held:?}");
        }
    }

    #[test]
    fn a_long_lived_goroutine_is_held_only_within_its_own_budget() {
        let seconds = holds_by_site(30, 6, 1, 10).map(|holds| {
            let held: Duration = holds.iter().map(|(_, hold)| *hold).sum();
            held.as_secs()
        });
        assert!(matches!(seconds, [9..=10, 20..=50]), "{seconds:?}");
    }

    #[test]
    fn a_process_is_undisturbed_for_part_of_the_time_even_if_holds_end_late() {
        for lateness in [Duration::ZERO, Duration::from_millis(40)] {
            let start = Instant::now();
            let settings = Delays {
                seed: 1,
                longest: Duration::from_millis(50),
                threads: 6,
                budget_percent: 600,
                goroutine_budget_percent: 100,
            };
            let sites: Vec<_> = (0..300).collect();
            let mut schedule = DelaySchedule::new(settings, &sites, start);
            let mut held: Vec<(Instant, Instant)> = Vec::new();
            let mut undisturbed_ms = 0;
            for millis in 0..SECONDS * 1_000 {
                let now = start + Duration::from_millis(millis);
                for (since, end) in held.extract_if(.., |(_, end)| *end <= now) {
                    schedule.charge_disturbance(since, end);
                }
                while let Some(site) = schedule.pop_due(now) {
                    let hold = schedule.hit(site, site, now);
                    held.extend(hold.map(|hold| (now, now + hold + lateness)));
                }
                undisturbed_ms += u64::from(held.is_empty());
            }
            let percent = undisturbed_ms / (SECONDS * 10);
            assert!((15..=25).contains(&percent), "{lateness:?}: {percent}");
        }
    }

    #[test]
    fn a_rare_site_is_held_at_every_hit() {
        assert_eq!(holds(3, 6, 1_000).len() as u64, 3 * SECONDS);
    }

    #[test]
    fn no_more_threads_are_held_than_allowed() {
        let mut holds = holds(30, 1, 1);
        holds.sort();
        assert!(holds.len() > 100);
        assert!(holds.is_sorted_by(|(start, hold), (next, _)| *start + *hold <= *next));
    }
}
