//! Lets the steps go on after a stale anchor.
//!
//! A run that tolerates stale anchors records them, and can pass. Any other run records a skipped step, which makes it
//! inconclusive with the anchor as the reason. Either way, every check runs.
//!
//! The steps after a missed fault or event still run, since they also heal and restart. But they may have no effect, their
//! events may not occur, and their expectations may not be met. None of that is a failure.

use checker::history::FaultPhase;
use client::recorder::RecorderGone;
use scenarios::plan::Event;

use super::Nemesis;
use super::overlap::RunningStep;
use crate::cluster::StaleAnchor;

impl Nemesis {
    pub(super) fn tolerates_stale_anchors(&self) -> bool {
        self.admin.cluster().tolerates_stale_anchors()
    }

    /// Whether a fault or an event has been missed because its anchor is stale.
    pub(super) async fn has_missed_anchor(&self) -> bool {
        !self.missed_anchors.lock().await.is_empty()
    }

    /// Ends the current step, whose own anchor is stale, and returns its description.
    pub(super) async fn end_as_stale(&self, stale: &StaleAnchor) -> anyhow::Result<String> {
        if self.tolerates_stale_anchors() {
            self.admin.cluster().record_stale(stale).await?;
            self.step_notes.note_no_effect();
        } else {
            self.step_notes.note_skipped();
        }
        Ok(stale.to_string())
    }

    /// Records the stale anchor of a step that is not running. Returns whether the run tolerates it.
    pub(super) async fn record_missed(
        &self,
        step: usize,
        action: &str,
        stale: StaleAnchor,
    ) -> Result<bool, RecorderGone> {
        if !self.tolerates_stale_anchors() {
            let recorder = self.admin.recorder();
            recorder
                .fault(step, action, &[], FaultPhase::Skipped, stale.to_string())
                .await?;
            return Ok(false);
        }
        self.admin.cluster().record_stale(&stale).await?;
        self.missed_anchors.lock().await.push(stale);
        Ok(true)
    }

    /// Whether a step runs although its event did not occur in time, because of a stale anchor.
    pub(super) async fn goes_on_without(
        &self,
        event: &Event,
        step: &RunningStep,
    ) -> Result<bool, RecorderGone> {
        // A run that needs every fault may still hit this one in a later round.
        let may_be_stale =
            !self.is_off_course() && (self.one_round || self.tolerates_stale_anchors());
        let is_tolerated = match event {
            Event::Hit { fault } if may_be_stale => self.record_if_passed_by(fault, step).await?,
            Event::Log { target, text } if may_be_stale => {
                let cluster = self.admin.cluster();
                let stale = match self.resolve_one(target).await {
                    Ok(member) if cluster.is_running(&member).await => {
                        self.stale_message(&member, text).await
                    }
                    _ => None,
                };
                match stale {
                    Some(stale) => {
                        self.record_missed(step.index, step.action.name(), stale)
                            .await?
                    }
                    None => false,
                }
            }
            _ => false,
        };
        Ok(is_tolerated || self.has_missed_anchor().await)
    }

    /// The anchor of a text that a member has not logged, unless the store is to blame. A user's text may be assembled at run
    /// time or be the point of the scenario, so it is stale only if the binary lacks it.
    pub(super) async fn stale_message(&self, member: &str, text: &str) -> Option<StaleAnchor> {
        if self.admin.cluster().lacks_text(member, text).await {
            return Some(StaleAnchor::absent_message(text));
        }
        self.tolerates_stale_anchors()
            .then(|| StaleAnchor::unlogged_message(text))
    }
}
