//! Delays threads at many addresses, within a budget.
//!
//! Each *site* is a one-shot breakpoint. A hit removes it and holds that thread, so other threads can overtake, and
//! nothing is single-stepped. The site is set again after a rest that grows with the number of reached sites. A rare site
//! is thus held at most hits, and a hot one seldom.
//!
//! Every site is rare at first, and becomes so again when traffic slows down. So a hold also needs unspent budget.
//! Each goroutine has a smaller budget of its own. Loops on which all requests wait then keep up, while the handlers of requests are held more often.
//!
//! A held thread may have a lock that all others need, and on a busy machine even a hit without a hold waits long for the
//! tracer. So holds come in rounds, and each round with a hit is followed by a pause in which the reached sites have no
//! breakpoints. Rounds follow the machine's clock, so all members of a cluster run at full speed at the same time.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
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

/// For how long a round begins new holds.
const ROUND: Duration = Duration::from_millis(600);

/// For how long the process is undisturbed after the last hold of a round.
const UNDISTURBED: Duration = Duration::from_millis(200);

/// A request's handler is held this many times as long as other goroutines, if the two can be told apart. It delays only its
/// own request, and often races with a whole write. A loop delays all requests, and mostly races with a quick read.
const HANDLER_FACTOR: u32 = 4;

/// The goroutine that has reached a site.
#[derive(Clone, Copy)]
pub(super) enum Holder {
    RequestHandler,
    /// Any other goroutine, by its address.
    Goroutine(u64),
}

pub(super) struct DelaySchedule {
    settings: Delays,
    rng: SplitMix64,
    /// The sites without a breakpoint, by the time at which they get one.
    resting: BTreeSet<(Instant, u64)>,
    set_since: BTreeMap<u64, Instant>,
    reached: BTreeSet<u64>,
    held_threads: u32,
    /// The time by which the budget covers all holds so far.
    paid_at: Instant,
    /// The same for each goroutine whose holds are not yet covered.
    goroutines_paid_at: BTreeMap<u64, Instant>,
    /// A time at which the rounds of all processes begin.
    epoch: Instant,
    /// When the next pause begins. `None` if this round has had no hit.
    pause_due: Option<Instant>,
    paused_until: Instant,
    /// The code at all sites, including the resting ones.
    pub(super) original_bytes: OriginalBytes,
}

impl DelaySchedule {
    /// `uptime` is the machine's clock at `now`.
    pub(super) fn new(settings: Delays, sites: &[u64], now: Instant, uptime: Duration) -> Self {
        let mut schedule = Self {
            settings,
            rng: SplitMix64::new(settings.seed),
            resting: BTreeSet::new(),
            set_since: BTreeMap::new(),
            reached: BTreeSet::new(),
            held_threads: 0,
            paid_at: now,
            goroutines_paid_at: BTreeMap::new(),
            epoch: now - remainder(uptime, period(&settings)),
            pause_due: None,
            paused_until: now,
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
        // About half of the sites are in handlers.
        let longest = (self.settings.longest + self.longest_in_loop()) / 2;
        let mean_hold = longest.mul_f64((1.0 - 1.0 / SPREAD) / SPREAD.ln());
        price(mean_hold, self.settings.budget_percent).mul_f64(sites as f64)
    }

    fn longest_in_loop(&self) -> Duration {
        match self.settings.request_handler {
            Some(_) => self.settings.longest / HANDLER_FACTOR,
            None => self.settings.longest,
        }
    }

    /// The code of the function that calls the handlers of requests.
    pub(super) fn request_handler(&self) -> Option<Range<u64>> {
        self.settings.request_handler.map(|(start, end)| start..end)
    }

    pub(super) fn next_due(&self) -> Option<Instant> {
        let site = self.resting.first().map(|(due, _)| *due);
        site.into_iter().chain(self.pause_due).min()
    }

    /// Returns the sites whose breakpoints are to be removed now, because a pause begins.
    pub(super) fn pop_paused(&mut self, now: Instant) -> Vec<u64> {
        let Some(start) = self.pause_due.take_if(|due| *due <= now) else {
            return Vec::new();
        };
        self.paused_until = start + pause(&self.settings);
        let set = self.set_since.keys().copied();
        let sites: Vec<_> = set.filter(|site| self.reached.contains(site)).collect();
        let due = self.paused_until;
        self.resting.extend(sites.iter().map(|site| (due, *site)));
        sites
    }

    /// Returns a site whose breakpoint is to be set now.
    pub(super) fn pop_due(&mut self, now: Instant) -> Option<u64> {
        while self.resting.first()?.0 <= now {
            let (_, site) = self.resting.pop_first()?;
            if now >= self.paused_until {
                self.set_since.entry(site).or_insert(now);
                return Some(site);
            }
            self.postpone(site, now);
        }
        None
    }

    /// Lets a site keep its turn for the next round.
    fn postpone(&mut self, site: u64, now: Instant) {
        self.resting.insert((now + pause(&self.settings), site));
    }

    /// Lets a site rest. Returns how long to hold the thread that hit it, if the limits allow a hold.
    pub(super) fn hit(&mut self, site: u64, holder: Holder, now: Instant) -> Option<Duration> {
        let since = self.set_since.remove(&site)?;
        self.reached.insert(site);
        if now < self.paused_until {
            self.postpone(site, now);
            return None;
        }
        let round_end = self.round_start(now) + ROUND;
        if now < round_end {
            self.pause_due = Some(round_end);
        }
        let longest = match holder {
            Holder::RequestHandler => self.settings.longest,
            Holder::Goroutine(_) => self.longest_in_loop(),
        };
        let hold = longest.div_f64(SPREAD.powf(self.rng.fraction()));
        let rest = self
            .mean_rest(self.reached.len())
            .mul_f64(2.0 * self.rng.fraction());
        self.resting
            .insert(((since + rest).max(now + hold + REST_MIN), site));
        if self.held_threads >= self.settings.threads || self.paid_at > now + SAVINGS_MAX {
            return None;
        }
        if let Holder::Goroutine(goroutine) = holder {
            self.goroutines_paid_at.retain(|_, paid_at| *paid_at > now);
            let paid_at = self.goroutines_paid_at.entry(goroutine).or_insert(now);
            if *paid_at > now + SAVINGS_MAX {
                return None;
            }
            *paid_at += price(hold, self.settings.goroutine_budget_percent);
        }
        self.paid_at = self.paid_at.max(now) + price(hold, self.settings.budget_percent);
        self.held_threads += 1;
        Some(hold)
    }

    /// Notes the real end of a hold.
    pub(super) fn release(&mut self) {
        self.held_threads = self.held_threads.saturating_sub(1);
    }

    fn round_start(&self, now: Instant) -> Instant {
        now - remainder(now - self.epoch, period(&self.settings))
    }
}

/// The time from the start of one round to that of the next.
fn period(settings: &Delays) -> Duration {
    ROUND + pause(settings)
}

/// The time between two rounds, in which the last holds end.
fn pause(settings: &Delays) -> Duration {
    settings.longest + UNDISTURBED
}

fn remainder(time: Duration, period: Duration) -> Duration {
    Duration::from_nanos((time.as_nanos() % period.as_nanos()) as u64)
}

/// The time in which a budget covers a hold.
fn price(hold: Duration, budget_percent: u32) -> Duration {
    hold * 100 / budget_percent.max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECONDS: u64 = 100;

    const SETTINGS: Delays = Delays {
        seed: 1,
        longest: Duration::from_millis(50),
        threads: 6,
        budget_percent: 50,
        goroutine_budget_percent: 50,
        request_handler: None,
    };

    /// A process that passes all of its set sites at an interval. One goroutine passes the even sites, and handlers the odd ones.
    struct Process {
        settings: Delays,
        sites: u64,
        interval_ms: usize,
    }

    const BUSY: Process = Process {
        settings: SETTINGS,
        sites: 30,
        interval_ms: 1,
    };

    struct Hold {
        site: u64,
        time: Range<Instant>,
    }

    impl Process {
        fn holds(&self) -> Vec<Hold> {
            let start = Instant::now();
            let sites: Vec<_> = (0..self.sites).collect();
            let mut schedule = DelaySchedule::new(self.settings, &sites, start, Duration::ZERO);
            let mut holds = Vec::new();
            let mut ends: Vec<Instant> = Vec::new();
            for millis in (1_000..=SECONDS * 1_000).step_by(self.interval_ms) {
                let now = start + Duration::from_millis(millis);
                for _ in ends.extract_if(.., |end| *end <= now) {
                    schedule.release();
                }
                schedule.pop_paused(now);
                while let Some(site) = schedule.pop_due(now) {
                    let holder = [Holder::Goroutine(1), Holder::RequestHandler][site as usize % 2];
                    if let Some(hold) = schedule.hit(site, holder, now) {
                        let time = now..now + hold;
                        ends.push(time.end);
                        holds.push(Hold { site, time });
                    }
                }
            }
            holds
        }
    }

    fn lengths(holds: &[Hold], parity: u64) -> impl Iterator<Item = Duration> {
        let own = holds.iter().filter(move |hold| hold.site % 2 == parity);
        own.map(|hold| hold.time.end - hold.time.start)
    }

    fn seconds_held(holds: &[Hold]) -> [u64; 2] {
        [0, 1].map(|parity| lengths(holds, parity).sum::<Duration>().as_secs())
    }

    #[test]
    fn hot_sites_share_the_budget_however_many_they_are() {
        for sites in [3, 30, 1_900] {
            let held: u64 = seconds_held(&Process { sites, ..BUSY }.holds())
                .iter()
                .sum();
            assert!((28..=50).contains(&held), "{sites}: {held} s");
        }
    }

    #[test]
    fn a_long_lived_goroutine_is_held_only_within_its_own_budget() {
        let mut process = BUSY;
        process.settings.goroutine_budget_percent = 10;
        let seconds = seconds_held(&process.holds());
        assert!(matches!(seconds, [8..=10, 18..=50]), "{seconds:?}");
    }

    #[test]
    fn only_handlers_get_the_longest_holds() {
        let mut process = BUSY;
        process.settings.request_handler = Some((0, 1));
        let holds = process.holds();
        let longest = [0, 1].map(|parity| lengths(&holds, parity).max().unwrap().as_millis());
        assert!(matches!(longest, [10..=12, 45..=50]), "{longest:?}");
    }

    #[test]
    fn a_process_is_undisturbed_for_part_of_the_time_whatever_its_budget() {
        let mut process = BUSY;
        process.settings.budget_percent = 600;
        let holds = process.holds();
        let mut disturbed_until = holds[0].time.start;
        let mut undisturbed = Duration::ZERO;
        for Hold { time, .. } in holds {
            undisturbed += time.start.saturating_duration_since(disturbed_until);
            disturbed_until = disturbed_until.max(time.end);
        }
        assert!(
            (23..=30).contains(&undisturbed.as_secs()),
            "{undisturbed:?}"
        );
    }

    #[test]
    fn processes_pause_at_the_same_time_without_breakpoints_at_reached_sites() {
        let boot = Instant::now();
        let at = |millis| boot + Duration::from_millis(millis);
        for start_ms in [0, 333] {
            let uptime = Duration::from_millis(start_ms);
            let mut schedule = DelaySchedule::new(SETTINGS, &[1, 2], at(start_ms), uptime);
            // The third round lasts from 1,700 to 2,300 ms, and the fourth begins at 2,550 ms.
            while schedule.pop_due(at(1_700)).is_some() {}
            assert!(schedule.hit(1, Holder::RequestHandler, at(1_700)).is_some());
            assert_eq!(schedule.pop_due(at(2_000)), Some(1));
            assert!(schedule.pop_paused(at(2_299)).is_empty());
            assert_eq!(schedule.pop_paused(at(2_300)), [1]);
            assert_eq!(schedule.hit(2, Holder::RequestHandler, at(2_400)), None);
            assert_eq!(schedule.pop_due(at(2_549)), None);
            assert_eq!(schedule.pop_due(at(2_550)), Some(1));
        }
    }

    #[test]
    fn a_rare_site_is_held_at_every_hit() {
        let process = Process {
            sites: 3,
            interval_ms: 1_000,
            ..BUSY
        };
        assert_eq!(process.holds().len() as u64, 3 * SECONDS);
    }

    #[test]
    fn no_more_threads_are_held_than_allowed() {
        let mut process = BUSY;
        process.settings.threads = 1;
        let holds = process.holds();
        assert!(holds.len() > 100);
        assert!(holds.is_sorted_by(|hold, next| hold.time.end <= next.time.start));
    }
}
