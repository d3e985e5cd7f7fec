//! Decides which suspects are worth a retest.
//!
//! Suspects are ranked by harm, and by size against the base build's own spread. With a time limit, probable noise gets
//! a small share of the runs. Once a search reaches the changed lines, a doubtful or harmless difference gets none.

use reports::suite::comparison::record::{Resolution, TimeUse};
use reports::suite::comparison::{DifferenceKind, Effect, Status};

use super::{RETESTS, SUITE_LAG_MAX, Scheduler};
use crate::compare::builds::BASE;
use crate::compare::evidence::RECHECKS;
use crate::compare::harm::Severity;
use crate::compare::investigation::{Investigation, Standing};
use crate::compare::suspect::Suspect;

/// At most one run in this many retests a difference that is probably noise.
const BACKGROUND_SHARE: u64 = 7;
/// Their share of the processor time, once a search reaches the changed lines.
const BACKGROUND_TIME_SHARE: f64 = 0.07;
/// The strength from which a difference that has repeated once is probably real.
const LARGE_STRENGTH: f64 = 4.0;
/// Suspects with a lower priority are retested only along with others.
const PRIORITY_MIN: f64 = 0.5;

impl Scheduler<'_> {
    /// The investigation that should get the next pair of runs, if any comes before the search for new differences.
    pub(super) fn next_retest(&self) -> Option<u64> {
        let clock = &self.clock;
        let pursued = self.strongest(|investigation, suspect| {
            self.is_pursued(investigation, suspect)
                && clock.has_limit()
                && clock.allows_overtime()
                && !self.is_ending()
        });
        let urgent = || {
            self.strongest(|investigation, suspect| {
                // The search goes on after a different metric or a doubtful difference, so their retests must leave time for the suite.
                let may_end_search = match suspect.severity() {
                    Severity::Violation => true,
                    Severity::Telemetry => false,
                    _ => suspect.matches > 0 || suspect.is_exact(),
                };
                let must_wait = !may_end_search && self.suite_lag() > SUITE_LAG_MAX;
                !must_wait
                    && !self.yields_to_search(investigation, suspect)
                    && self.is_urgent(investigation, suspect)
                    && investigation.has_room()
                    && clock.allows_retest(investigation.run_time())
            })
        };
        let has_share = (self.coverage.retests + 2) * BACKGROUND_SHARE <= self.coverage.runs
            && !clock.needs_all_time(self.agenda.required_time());
        pursued
            .or_else(|| self.next_recheck())
            .or_else(urgent)
            .or_else(|| self.next_background_retest().filter(|_| has_share))
    }

    /// The most promising of the investigations that are probably about noise.
    pub(super) fn next_background_retest(&self) -> Option<u64> {
        let clock = &self.clock;
        self.strongest(|investigation, suspect| {
            // A confirmation needs the time for several retests in sequence.
            let has_time = clock.has_time() && clock.allows_retest(2 * investigation.run_time());
            !self.is_ending()
                && investigation.has_room()
                && !suspect.is_dismissed()
                && (!clock.has_limit()
                    || has_time
                        && self.is_affordable(investigation)
                        && !self.yields_to_search(investigation, suspect)
                        && self.priority(investigation, suspect) >= PRIORITY_MIN)
        })
    }

    /// Whether further trials are more likely to change the result than retests of this suspect.
    fn yields_to_search(&self, investigation: &Investigation, suspect: &Suspect) -> bool {
        let is_harmless =
            suspect.effect != Effect::Worse && !suspect.is_exact() && !self.options.strict;
        let is_doubtful = suspect.matches == 0 && !self.is_large(investigation, suspect);
        self.search_reaches_change
            && self.clock.has_limit()
            && suspect.severity() <= Severity::Measured
            && (is_harmless || is_doubtful)
    }

    /// Whether retests stay within their share of the processor time, with one more pair of this investigation.
    fn is_affordable(&self, investigation: &Investigation) -> bool {
        let seconds = |time_use: &TimeUse| time_use.processor_seconds;
        let total: f64 = self.time_uses.values().map(seconds).sum();
        let spent = self.time_uses.get(RETESTS).map_or(0.0, seconds);
        let runs = investigation.first_pair.iter();
        let of_pair: f64 = runs.map(|run| run.processor_time.as_secs_f64()).sum();
        !self.search_reaches_change || spent + of_pair <= BACKGROUND_TIME_SHARE * total
    }

    /// An investigation whose plan must be repeated before the comparison can pass.
    fn next_recheck(&self) -> Option<u64> {
        self.strongest(|investigation, suspect| {
            self.standing(investigation, suspect) == Standing::Rechecked
                && suspect.has_retests_left()
                && (investigation.started < RECHECKS || investigation.has_room())
                && self.clock.allows_retest(investigation.run_time())
                && !self.is_ending()
        })
    }

    /// Once no trial is left, an investigation that must go on because the result would otherwise depend on when it began.
    pub(super) fn next_overtime_retest(&self) -> Option<u64> {
        if !self.clock.allows_overtime()
            || self.worst_regression().is_some()
            || self.is_pass_ruled_out()
        {
            return None;
        }
        self.strongest(|investigation, suspect| {
            let has_always_repeated = suspect.matches == suspect.retests;
            let is_undecided = self.rules_out_pass(investigation, suspect)
                || suspect.is_probable_regression()
                || has_always_repeated && self.is_violation_of_new_alone(investigation, suspect);
            is_undecided && investigation.has_room()
        })
    }

    fn has_entry(
        &self,
        investigation: &Investigation,
        suspect: &Suspect,
        resolution: Resolution,
    ) -> bool {
        let mut entries = self.ledger.entries_of(investigation.trial.plan).iter();
        entries.any(|entry| entry.resolution == resolution && suspect.covers(&entry.failure))
    }

    pub(super) fn rules_out_pass(&self, investigation: &Investigation, suspect: &Suspect) -> bool {
        self.has_entry(investigation, suspect, Resolution::Open)
    }

    pub(super) fn standing(&self, investigation: &Investigation, suspect: &Suspect) -> Standing {
        if !self.rules_out_pass(investigation, suspect) {
            return Standing::Optional;
        }
        let repeats_on_new_alone =
            suspect.matches >= RECHECKS && suspect.runs_with_event(BASE) == 0;
        if suspect.id.is_timed()
            || self.base_violations.is_likely(&suspect.id, &suspect.signal) && !repeats_on_new_alone
        {
            Standing::Rechecked
        } else {
            Standing::Pursued
        }
    }

    pub(super) fn is_pursued(&self, investigation: &Investigation, suspect: &Suspect) -> bool {
        self.standing(investigation, suspect) == Standing::Pursued
    }

    /// Whether the suspect is a violation that is not accepted, and that the base build has not had on its plan.
    pub(super) fn is_violation_of_new_alone(
        &self,
        investigation: &Investigation,
        suspect: &Suspect,
    ) -> bool {
        suspect.kind() == DifferenceKind::Violation
            && (self.rules_out_pass(investigation, suspect)
                || self.has_entry(investigation, suspect, Resolution::Cleared))
    }

    /// Whether a violation is confirmed, or a failure is still open after its first retests. The time limit then applies to
    /// every run. Most of the suite starts late, so its violations get overtime while they repeat in every retest.
    pub(super) fn is_pass_ruled_out(&self) -> bool {
        self.worst_regression() == Some(Severity::Violation)
            || self.investigations.values().any(|investigation| {
                investigation.suspects.iter().any(|suspect| {
                    let is_being_confirmed = investigation.trial.is_required
                        && suspect.matches == suspect.retests
                        && self.is_pursued(investigation, suspect)
                        && self.clock.allows_overtime();
                    // A bug of both builds takes more retests to pass.
                    let may_be_known = suspect.signal.only_resembles
                        && self.standing(investigation, suspect) == Standing::Rechecked
                        && suspect.has_retests_left()
                        && self.clock.allows_overtime();
                    suspect.retests >= RECHECKS
                        && !may_be_known
                        && self.rules_out_pass(investigation, suspect)
                        && !is_being_confirmed
                })
            })
    }

    fn is_large(&self, investigation: &Investigation, suspect: &Suspect) -> bool {
        let credibility = self.noise.credibility(&suspect.id, suspect.new_is_higher);
        suspect.strength(investigation.was_starved()) * credibility >= LARGE_STRENGTH
    }

    /// Whether the suspect is probably real, and would add to the result.
    fn is_urgent(&self, investigation: &Investigation, suspect: &Suspect) -> bool {
        if !self.clock.has_limit() && !self.is_ending() && self.is_pursued(investigation, suspect) {
            return suspect.has_retests_left();
        }
        let is_large = self.is_large(investigation, suspect);
        let is_probable = match suspect.matches {
            matches if self.is_violation_of_new_alone(investigation, suspect) => {
                suspect.retests < RECHECKS * (matches + 1)
            }
            0 => {
                is_large
                    && suspect.retests == 0
                    && (suspect.is_exact() && suspect.severity() > Severity::Telemetry
                        || self.clock.has_overrun())
            }
            1 => is_large && suspect.retests == 1,
            matches => 4 * matches >= 3 * suspect.retests,
        };
        is_probable && !suspect.is_dismissed() && self.adds_to_result(investigation, suspect)
    }

    fn adds_to_result(&self, investigation: &Investigation, suspect: &Suspect) -> bool {
        let mut confirmed = self
            .reported()
            .filter(|found| (found.status, found.effect) == (Status::Confirmed, suspect.effect));
        match (suspect.effect, suspect.severity()) {
            (Effect::Better, _) => false,
            (Effect::Changed, _) => self.worst_regression().is_none() && confirmed.next().is_none(),
            // Two releases may differ by several bugs.
            (Effect::Worse, Severity::Violation) if !self.changes.is_patch() => {
                !confirmed.any(|found| {
                    found.kind == suspect.kind() && found.scenario == investigation.trial.name()
                })
            }
            (Effect::Worse, severity) if self.is_ending() => {
                severity == Severity::Violation && self.worst_regression() < Some(severity)
            }
            (Effect::Worse, severity) => self.worst_regression() < Some(severity),
        }
    }

    /// Whether another investigation is further ahead with the same difference.
    fn is_tested_elsewhere(&self, own: &Investigation, suspect: &Suspect) -> bool {
        let mut ahead = self
            .investigations
            .values()
            .filter(|other| other.started > own.started);
        let standing = self.standing(own, suspect);
        // An open failure must not wait for retests that may never come.
        standing != Standing::Pursued
            && ahead.any(|investigation| {
                investigation.suspects.iter().any(|other| {
                    other.is_same(suspect)
                        && other.matches == other.retests
                        && (standing == Standing::Optional
                            || self.rules_out_pass(investigation, other))
                })
            })
    }

    /// Whether running retests will probably end the search, so that further trials would only slow them down.
    pub(super) fn is_about_to_end(&self) -> bool {
        let running = self
            .investigations
            .values()
            .filter(|found| !found.has_room());
        running.flat_map(|found| &found.suspects).any(|suspect| {
            suspect.effect == Effect::Worse
                && suspect.severity() > Severity::Telemetry
                && suspect.matches >= 3
                && suspect.matches == suspect.retests
        })
    }

    /// The investigation that has the eligible suspect with the highest priority.
    fn strongest(&self, is_eligible: impl Fn(&Investigation, &Suspect) -> bool) -> Option<u64> {
        let all = self.investigations.iter();
        let suspects = all.flat_map(|(id, found)| {
            found
                .suspects
                .iter()
                .map(move |suspect| (*id, found, suspect))
        });
        let eligible = suspects.filter(|(_, found, suspect)| {
            is_eligible(found, suspect) && !self.is_tested_elsewhere(found, suspect)
        });
        let ranked = eligible.map(|(id, found, suspect)| (id, self.priority(found, suspect)));
        ranked
            .max_by(|left, right| left.1.total_cmp(&right.1))
            .map(|(id, _)| id)
    }

    /// The first of the suspects with the highest priority.
    pub(super) fn leading<'i>(&self, investigation: &'i Investigation) -> Option<&'i Suspect> {
        let priority = |suspect| self.priority(investigation, suspect);
        investigation
            .suspects
            .iter()
            .rev()
            .max_by(|left, right| priority(left).total_cmp(&priority(right)))
    }

    pub(super) fn highest_priority(&self, investigation: &Investigation) -> f64 {
        self.leading(investigation)
            .map_or(0.0, |suspect| self.priority(investigation, suspect))
    }

    /// Ranks a suspect by its harm, its size against the noise, and how regularly it has repeated.
    pub(super) fn priority(&self, investigation: &Investigation, suspect: &Suspect) -> f64 {
        let regularity =
            f64::from(1 + 2 * suspect.matches).powi(2) / f64::from(1 + suspect.retests);
        match self.standing(investigation, suspect) {
            Standing::Pursued if self.clock.has_limit() || suspect.has_retests_left() => {
                return 1e12 / suspect.pairs_needed();
            }
            // A step often fails because of a violation.
            Standing::Rechecked if suspect.has_retests_left() => {
                let urgency = if suspect.kind() == DifferenceKind::Violation {
                    1e9
                } else {
                    1e7
                };
                return urgency / suspect.pairs_needed();
            }
            // Each open failure gets its retests in turn.
            Standing::Pursued | Standing::Rechecked => return -1.0,
            Standing::Optional => {}
        }
        let harm = match (suspect.effect, suspect.severity()) {
            (Effect::Worse, severity) if Some(severity) <= self.worst_regression() => 0.0,
            // The base build has the same bug, so this is probably a matter of timing.
            (Effect::Worse, Severity::Violation) => 0.3,
            (Effect::Worse, Severity::Behaviour) => 2.0,
            (Effect::Worse, _) => 1.0,
            (Effect::Changed, _) | (Effect::Better, Severity::Violation) => 0.2,
            (Effect::Better, _) => 0.05,
        };
        let credibility = self.noise.credibility(&suspect.id, suspect.new_is_higher);
        harm * regularity * suspect.strength(investigation.was_starved()) * credibility
    }
}
