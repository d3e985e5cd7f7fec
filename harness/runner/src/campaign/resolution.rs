//! Decides whether a job may pass with a failure. Suites, comparisons and a job's hunt all ask [`Evidence::resolve`].
//!
//! One run cannot tell a known bug from a regression that looks like it. So if a failure of the user's own build only resembles
//! a bug, further runs decide: it must not recur, or a reference must fail alike and about as often. They compare the failures
//! themselves and not their names, so no list can make a repeatable regression pass.

use anyhow::Context as _;
use checker::history::words::count;
use scenarios::bugs::{self, ACCEPTED_BUG};

use crate::campaign::odds::HitCount;
use crate::subject::{self, Subject};
use crate::system::console::errln;

/// The repeats in which a resemblance must not recur. A regression that fails half of its runs escapes 6 % of the time.
pub(crate) const REPEATS: u64 = 4;
/// The further repeats of a plan with delays, without them. Delays provoke etcd's own races, but most regressions need none.
pub(crate) const REPEATS_WITHOUT_DELAYS: u64 = 2;
/// The repeats in which a failure that may be chance must not recur.
pub const RECHECKS: u64 = 2;
/// The most runs of a build or its reference for one failure. So many show a race of one run in 20 with a probability of 95 %.
pub const RUNS_MAX: u64 = 60;

/// Why a repeat leaves out the delays of its plan.
pub const WITHOUT_DELAYS: &str = "the run tests whether a failure needs them";

/// A build is worse if it fails more than this many times as often as its reference. Less can be due to another timing.
const RATIO_MAX: u64 = 3;
/// Up to this probability that such a lead is chance, more runs are needed.
const SUSPICIOUS_CHANCE: f64 = 0.2;
/// Up to this probability, the build is worse. Six failures against six passes reach it.
const SIGNIFICANT_CHANCE: f64 = 0.002;

/// The classification of a failure after its first run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Suspicion {
    /// It is a known bug, and not [only a resemblance](checker::verdict::Known::only_resembles).
    KnownBug,
    Resemblance,
    /// It is a timeout, or the reference had it on another plan.
    Chance,
    Unexplained,
}

/// The conclusive runs of a failure's plan, all with or all without delays.
#[derive(Clone, Copy, Debug, Default)]
pub struct Rates {
    /// Of the build. The run that first had the failure is not among them.
    pub repeats: HitCount,
    pub reference: HitCount,
}

impl Rates {
    fn leads(self, chance_max: f64) -> bool {
        let Self { repeats, reference } = self;
        repeats.shown * reference.runs > RATIO_MAX * reference.shown * repeats.runs
            && repeats.chance_of_lead_over(reference) <= chance_max
    }

    /// Whether a lead of the build would have shown.
    fn are_enough(self) -> bool {
        self.reference.shown >= 2 || self.repeats.runs.min(self.reference.runs) >= REPEATS
    }
}

#[derive(Clone, Copy, Debug)]
pub struct Evidence {
    pub suspicion: Suspicion,
    pub as_planned: Rates,
    /// `None` if the plan has no delays.
    pub without_delays: Option<Rates>,
    /// Whether a run of the reference had the failure, or another symptom of the same bug.
    pub fails_alike: bool,
    /// Whether the reference had a resemblance on another plan. That counts once this plan has had enough runs to show a lead.
    pub fails_elsewhere: bool,
}

/// The variants before [`Self::Open`] pass.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Resolution {
    KnownBug,
    DidNotRecur,
    /// The reference fails alike, and the build is not worse.
    Shared,
    /// The runs so far neither excuse the failure nor prove a regression.
    Open,
    /// The build fails far more often than the reference.
    Worse,
}

/// A further run of a failure's plan.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Rerun {
    pub is_of_reference: bool,
    pub omits_delays: bool,
}

impl Evidence {
    /// The evidence for a resemblance that has not been repeated yet.
    pub fn of_resemblance(has_delays: bool) -> Self {
        Self {
            suspicion: Suspicion::Resemblance,
            as_planned: Rates::default(),
            without_delays: has_delays.then(Rates::default),
            fails_alike: false,
            fails_elsewhere: false,
        }
    }

    /// Counts a conclusive run.
    pub fn add(&mut self, run: Rerun, has_failed: bool) {
        let rates = match &mut self.without_delays {
            Some(rates) if run.omits_delays => rates,
            _ => &mut self.as_planned,
        };
        if run.is_of_reference {
            rates.reference.add(has_failed);
            self.fails_alike |= has_failed;
        } else {
            rates.repeats.add(has_failed);
        }
    }

    pub fn resolve(&self) -> Resolution {
        let leads = |chance_max| self.sides().any(|(_, rates, _)| rates.leads(chance_max));
        let is_gone = match self.suspicion {
            Suspicion::Resemblance => self
                .sides()
                .all(|(_, rates, min)| rates.repeats.runs >= min),
            Suspicion::Chance => self.as_planned.repeats.runs >= RECHECKS,
            Suspicion::KnownBug | Suspicion::Unexplained => false,
        };
        let is_known_race =
            self.fails_elsewhere && self.has_recurred() && self.as_planned.are_enough();
        if (self.fails_alike || is_known_race) && !leads(SUSPICIOUS_CHANCE) {
            Resolution::Shared
        } else if self.suspicion == Suspicion::KnownBug {
            Resolution::KnownBug
        } else if is_gone && !self.has_recurred() {
            Resolution::DidNotRecur
        } else if leads(SIGNIFICANT_CHANCE) {
            Resolution::Worse
        } else {
            Resolution::Open
        }
    }

    pub fn has_recurred(&self) -> bool {
        self.sides().any(|(_, rates, _)| rates.repeats.shown > 0)
    }

    /// Whether runs omit delays, their rates, and the fewest repeats of that kind.
    fn sides(&self) -> impl Iterator<Item = (bool, Rates, u64)> {
        let without = self.without_delays;
        let without = without.map(|rates| (true, rates, REPEATS_WITHOUT_DELAYS));
        std::iter::once((false, self.as_planned, REPEATS)).chain(without)
    }

    /// The runs to make next for a resemblance, all at once. Empty if [`Self::resolve`] is final.
    pub fn next_runs(&self) -> Vec<Rerun> {
        const BATCH: u64 = 2;
        let mut runs = Vec::new();
        if self.resolve() == Resolution::Worse {
            return runs;
        }
        for (omits_delays, rates, min) in self.sides() {
            let Rates { repeats, reference } = rates;
            let (own, others) = if repeats.shown == 0 {
                (min.saturating_sub(repeats.runs).min(BATCH), 0)
            } else if rates.leads(SUSPICIOUS_CHANCE) || !rates.are_enough() {
                (
                    if repeats.runs <= reference.runs {
                        BATCH
                    } else {
                        0
                    },
                    BATCH,
                )
            } else {
                (0, 0)
            };
            for (is_of_reference, number) in [(false, own), (true, others)] {
                let run = Rerun {
                    is_of_reference,
                    omits_delays,
                };
                runs.extend(std::iter::repeat_n(run, number as usize));
            }
        }
        if runs.is_empty() && self.resolve() == Resolution::Open {
            // A rare race has recurred. The reference is likeliest to show it with the delays.
            let run = Rerun {
                is_of_reference: true,
                omits_delays: false,
            };
            runs.extend([run; BATCH as usize]);
        }
        runs
    }

    /// A clause that gives the rates, such as `it recurred in 6 of 6 repeats, and etcd 3.7.5 had it in 0 of 6 runs`.
    pub fn describe(&self, reference: &str) -> String {
        let worse = self
            .sides()
            .find(|(_, rates, _)| rates.leads(SUSPICIOUS_CHANCE));
        let mut own = HitCount::default();
        let mut other = HitCount::default();
        for (omits_delays, rates, _) in self.sides() {
            if worse.is_none_or(|(worse, ..)| worse == omits_delays) {
                own.shown += rates.repeats.shown;
                own.runs += rates.repeats.runs;
                other.shown += rates.reference.shown;
                other.runs += rates.reference.runs;
            }
        }
        let repeats = count(own.runs as usize, "repeat");
        let mut text = match own.shown {
            0 if self.resolve() == Resolution::Open => {
                return "too few of its repeats were conclusive".into();
            }
            0 => return format!("it did not recur in {repeats}"),
            shown => format!("it recurred in {shown} of {repeats}"),
        };
        if worse.is_some_and(|(omits_delays, ..)| omits_delays) {
            text += " without delays";
        }
        if self.fails_alike && other.shown == 0 && worse.is_none() {
            text += &format!(", and {reference} had other symptoms of that bug");
        } else if other.runs > 0 {
            let runs = count(other.runs as usize, "run");
            text += &format!(", and {reference} had it in {} of {runs}", other.shown);
        }
        text
    }
}

/// The name by which messages call the reference of a build.
pub fn name_reference(build: &Subject) -> String {
    bugs::nearest_release(&build.pin)
        .map_or("a reference".into(), |version| format!("etcd {version}"))
}

/// Finds or installs the release that is nearest to a build, with those of the build's flags that it accepts.
pub fn find_reference(build: &Subject) -> anyhow::Result<Subject> {
    let version = bugs::nearest_release(&build.pin).context("the store is not a build of etcd")?;
    let suffix = if build.pin.points { "+gofail" } else { "" };
    let spec = format!("etcd@{version}{suffix}");
    let release = subject::resolve(&spec, &build.pin.without, &mut |line| errln!("{line}"))
        .with_context(|| format!("{spec} cannot be installed"))?;
    Ok(release.with_accepted_etcd_args(&build.etcd_args).0)
}

/// Says that the runs could not decide whether a failure is the bug with this name, and what to pass. `reference_problem` is why
/// no reference could run it, if none could.
pub fn describe_open(
    failure: &str,
    bug: &str,
    reason: &str,
    reference_problem: Option<&str>,
) -> String {
    let id = bugs::find_by_name(bug).map_or(bug, |bug| &bug.id);
    let why = match reference_problem {
        Some(why) => format!("No reference can run it: {}", why.trim_end_matches('.')),
        None => "The runs do not decide whether it is a regression".to_owned(),
    };
    // A summary shortens the message at its end, and the cause can be long.
    format!(
        "{failure} resembles {bug}, but {reason}. Pass --against with a build that lacks your changes, or a --known file \
         that accepts \"{ACCEPTED_BUG}{id}\". {why}"
    )
}

#[cfg(test)]
mod tests {
    use scenarios::stream::Stream;

    use super::*;

    /// Makes the runs that a resemblance needs. The rates are percentages, with and without delays.
    fn decide(build: [u64; 2], reference: [u64; 2], stream: &mut Stream) -> (Resolution, u64) {
        let mut evidence = Evidence::of_resemblance(true);
        let mut runs = [0, 0];
        while runs.iter().all(|runs| *runs < RUNS_MAX) && !evidence.next_runs().is_empty() {
            for run in evidence.next_runs() {
                let rates = if run.is_of_reference {
                    reference
                } else {
                    build
                };
                evidence.add(
                    run,
                    stream.below(100) < rates[usize::from(run.omits_delays)],
                );
                runs[usize::from(run.is_of_reference)] += 1;
            }
        }
        (evidence.resolve(), runs.iter().sum())
    }

    /// In how many of 1,000 jobs the failure passes, is a regression, and stays open.
    fn tally(build: [u64; 2], reference: [u64; 2]) -> [usize; 3] {
        let mut stream = Stream::new(1, "resolution");
        let mut counts = [0; 3];
        for _ in 0..1_000 {
            counts[match decide(build, reference, &mut stream).0 {
                Resolution::Shared | Resolution::DidNotRecur | Resolution::KnownBug => 0,
                Resolution::Worse => 1,
                Resolution::Open => 2,
            }] += 1;
        }
        counts
    }

    #[test]
    fn a_repeatable_regression_fails_even_if_it_needs_delays() {
        assert_eq!(tally([100, 100], [0, 0]), [0, 1_000, 0]);
        assert_eq!(tally([100, 0], [0, 0]), [0, 1_000, 0]);
    }

    #[test]
    fn a_regression_without_delays_fails_beside_a_race_that_delays_provoke() {
        assert_eq!(tally([100, 100], [60, 0]), [0, 1_000, 0]);
    }

    #[test]
    fn a_regression_in_half_of_the_runs_rarely_passes() {
        let [passed, ..] = tally([50, 50], [0, 0]);
        assert!(passed < 30, "{passed}");
    }

    #[test]
    fn a_bug_that_the_reference_has_too_is_no_regression_at_any_rate() {
        for percent in [1, 5, 15, 40, 70, 100] {
            for rates in [[percent, percent], [percent, 0]] {
                let [_, worse, open] = tally(rates, rates);
                // The first run had the failure with this probability.
                let of_all_jobs = open as u64 * percent / 100;
                assert!(worse <= 3 && of_all_jobs <= 2, "{rates:?}: {worse}, {open}");
            }
        }
    }

    #[test]
    fn clear_cases_take_few_runs() {
        let mut stream = Stream::new(1, "resolution");
        assert_eq!(
            decide([0, 0], [0, 0], &mut stream),
            (Resolution::DidNotRecur, 6)
        );
        assert_eq!(
            decide([100, 0], [100, 0], &mut stream),
            (Resolution::Shared, 6)
        );
    }
}
