//! Decides which violations `--unsafe-no-fsync` explains: those that can follow from a power loss of a member with that flag.
//!
//! They stay violations, since data was lost. But they are no evidence of a bug, known or new.

use crate::history::{Effect, EffectKind, ObservationRecord};
use crate::known::{Excuse, Members, Names, Part, Rejudged, Violation, loses_power};
use crate::run::{Run, released};
use crate::verdict::{Assumption, Finding, FindingKind, Guarantee};

/// The findings that are wrong whichever writes the store has kept.
const UNRELATED: &[FindingKind] = &[
    FindingKind::NobodyWrote,
    FindingKind::FromNowhere,
    FindingKind::UnwrittenRead,
    FindingKind::Internal,
    FindingKind::StrangePart,
    FindingKind::Shape,
    FindingKind::Order,
    FindingKind::LimitBeforeSort,
    FindingKind::NotCreated,
    FindingKind::UnknownWatch,
    FindingKind::CanceledTwice,
    FindingKind::AfterCancel,
    FindingKind::MemberOrder,
    FindingKind::Identity,
    FindingKind::NoExit,
];

/// The members of a run that did not sync, and their power losses.
pub struct NoFsync<'r> {
    run: &'r Run<'r>,
    effects: Vec<Effect>,
}

impl<'r> NoFsync<'r> {
    pub fn of(run: &'r Run<'r>) -> Self {
        let observations = run.recorded.observations.list.iter();
        let recorded = observations.filter_map(|record| match record {
            ObservationRecord::Effect(effect) => Some(effect),
            _ => None,
        });
        let is_needed = |effect: &&Effect| {
            matches!(
                effect.effect,
                EffectKind::LostPower { .. } | EffectKind::SkipsFsync
            )
        };
        let all = run.earlier.effects.iter().chain(recorded);
        let mut effects: Vec<_> = all.filter(is_needed).cloned().collect();
        effects.extend(released::effects(run, &effects));
        Self { run, effects }
    }

    fn skips_fsync(&self, member: &str) -> bool {
        let mut effects = self.effects.iter();
        self.run.has_no_fsync_flag(member)
            || effects
                .any(|effect| effect.member == member && effect.effect == EffectKind::SkipsFsync)
    }

    /// The members whose unsynced writes explain a violation. Empty if the flag does not explain it.
    pub fn blamed_members(&self, guarantee: Guarantee, finding: &Finding) -> Names {
        let kind = finding.finding_kind();
        if kind.is_some_and(|kind| UNRELATED.contains(&kind)) || finding.facts.data_race {
            return Names::new();
        }
        // A crash state has a power loss of its own.
        if guarantee == Guarantee::Recovers {
            let states = self.run.crash_states();
            let window = states.and_then(|states| finding.crash_window(states));
            let window =
                window.filter(|window| loses_power(window) && self.skips_fsync(&window.member));
            return window.iter().map(|window| window.member.clone()).collect();
        }
        let mut losses = self
            .effects
            .iter()
            .filter(|effect| matches!(effect.effect, EffectKind::LostPower { .. }))
            .filter(|loss| self.skips_fsync(&loss.member))
            .peekable();
        if losses.peek().is_none() {
            return Names::new();
        }
        let violation = Violation::new(self.run, guarantee, finding, Rejudged::Impossible);
        let explains = |loss: &&Effect| {
            // Entries that one member loses can be lost to all, but only its own files can make a member crash.
            let (members, part) = if guarantee == Guarantee::ProcessStaysUp {
                (
                    Members::one(&loss.member),
                    Part::Guarantees(vec![guarantee]),
                )
            } else {
                (Members::All, Part::Assumed(Assumption::IntactFiles))
            };
            let excuse = Excuse {
                cause: (),
                members,
                since: loss.at,
                until: None,
                part,
            };
            excuse.covers(&violation)
        };
        losses
            .filter(explains)
            .map(|loss| loss.member.clone())
            .collect()
    }

    pub fn explains(&self, guarantee: Guarantee, finding: &Finding) -> bool {
        !self.blamed_members(guarantee, finding).is_empty()
    }
}
