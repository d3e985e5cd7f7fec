//! Sets aside the violations that may be due to a suspension of gauntlet, as by Ctrl-Z.
//!
//! While gauntlet does not run, its proxies forward nothing and its clients read nothing, but its deadlines pass. No
//! suspension permits a wrong response, so only rules about time are affected.

use super::excuses::Cause;
use crate::history::{EffectKind, ObservationRecord, Phase};
use crate::known::{Excuse, Members, Part};
use crate::run::Run;
use crate::verdict::{Finding, FindingKind};

/// The deadlines after all faults are healed. An earlier suspension is one more fault from which the store must recover.
const AFTER_HEALING: &[FindingKind] = &[
    FindingKind::Unserved,
    FindingKind::Late,
    FindingKind::Behind,
];

/// The other deadlines. Their findings may be dated to the start of the wait, before the suspension.
const DEADLINES: &[FindingKind] = &[
    FindingKind::StartupHang,
    FindingKind::ShutdownHang,
    FindingKind::NoExit,
    FindingKind::Hangs,
    FindingKind::NeverSucceeds,
    FindingKind::Prompt,
    FindingKind::ProgressIgnored,
    FindingKind::Outlived,
];

/// The kinds of finding that assume only the scenario's own faults, or that no token has expired meanwhile.
const FROM_THEN_ON: &[FindingKind] = &[
    FindingKind::Limit,
    FindingKind::LogLine,
    FindingKind::Expectation,
    FindingKind::TokenRejected,
];

/// The rules that take the run's clock for an upper bound of the time that has passed for the store.
const EARLY_EXPIRY: &[FindingKind] = &[
    FindingKind::EndedEarly,
    FindingKind::UntrueTimeLeft,
    FindingKind::LeaseMissing,
    FindingKind::AuthRejected,
];

struct Suspension {
    since: u64,
    until: u64,
    length_ms: u64,
}

impl Suspension {
    fn has_stopped_clock(&self) -> bool {
        self.length_ms > self.until.saturating_sub(self.since) / 1_000_000
    }

    fn reason(&self) -> Finding {
        let title = format!(
            "gauntlet was suspended for {:.1} s, so time limits could not be judged; run it again",
            self.length_ms as f64 / 1e3
        );
        Finding::new(title, Vec::new()).seen(self.since)
    }
}

/// The suspensions while members were running.
fn suspensions(run: &Run<'_>) -> Vec<Suspension> {
    let stop = run.phase_at(Phase::Stop).unwrap_or(u64::MAX);
    let mut suspensions = Vec::new();
    for record in &run.recorded.observations.list {
        if let ObservationRecord::Effect(effect) = record
            && let EffectKind::Suspended { since, length_ms } = effect.effect
            && since < stop
        {
            suspensions.push(Suspension {
                since,
                until: effect.at,
                length_ms,
            });
        }
    }
    suspensions
}

/// The likely reason for steps that failed, if the run was suspended.
pub(super) fn reason(run: &Run<'_>) -> Option<Finding> {
    suspensions(run).first().map(Suspension::reason)
}

pub(super) fn excuses(run: &Run<'_>) -> Vec<Excuse<Cause>> {
    // A segment of a long run probes liveness without that phase.
    let healed = run.phase_at(Phase::Heal).unwrap_or(0);
    let mut excuses = Vec::new();
    for suspension in suspensions(run) {
        let mut excuse = |kinds: &[FindingKind], since| {
            excuses.push(Excuse {
                cause: Cause::Machine(Box::new(suspension.reason())),
                members: Members::All,
                since,
                until: None,
                part: Part::Kinds(kinds.to_vec()),
            });
        };
        excuse(DEADLINES, 0);
        excuse(FROM_THEN_ON, suspension.since);
        if suspension.until >= healed {
            excuse(AFTER_HEALING, 0);
        }
        if suspension.has_stopped_clock() {
            excuse(EARLY_EXPIRY, suspension.since);
        }
    }
    excuses
}
