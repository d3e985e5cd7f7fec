//! The part of a run that the action of a step can use.

pub(super) mod claims;
pub(super) mod course;
pub(super) mod stale;
pub(super) mod targets;

use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard, PoisonError};

use checker::history::{self, StepOutcome};
use failpoints::network::Link;
use scenarios::plan::Target;

use self::course::Course;
use self::stale::{MissedAnchors, tolerates_stale_anchors};
use self::targets::Targets;
use crate::cluster::StaleAnchor;
use crate::workload::admin::Admin;

/// Lets an action send requests, resolve targets, record claims and note its outcome.
pub(super) struct StepContext<'a> {
    /// Sends the step's requests.
    pub(super) admin: &'a Admin,
    /// The index under which the step is recorded.
    pub(super) step: usize,
    pub(super) missed_anchors: &'a MissedAnchors,
    targets: &'a Targets,
    course: &'a Course,
    /// The part of the step's result that only its action knows.
    result: Mutex<history::StepResult>,
}

impl<'a> StepContext<'a> {
    pub(super) fn new(
        admin: &'a Admin,
        step: usize,
        missed_anchors: &'a MissedAnchors,
        targets: &'a Targets,
        course: &'a Course,
    ) -> Self {
        Self {
            admin,
            step,
            missed_anchors,
            targets,
            course,
            result: Mutex::default(),
        }
    }

    pub(super) async fn resolve(&self, target: &Target) -> anyhow::Result<Vec<String>> {
        self.targets.resolve(self.admin, target).await
    }

    pub(super) async fn resolve_one(&self, target: &Target) -> anyhow::Result<String> {
        self.targets.resolve_one(self.admin, target).await
    }

    pub(super) fn result(&self) -> MutexGuard<'_, history::StepResult> {
        self.result.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn note_interruption(&self) {
        self.result().outcome = StepOutcome::Interrupted;
    }

    /// The cluster was already as the step wants it, so the step is not a fault.
    pub(super) fn note_no_effect(&self) {
        self.result().outcome = StepOutcome::NoEffect;
    }

    /// The step could not do its work, so the run is inconclusive.
    fn note_skipped(&self) {
        self.result().outcome = StepOutcome::Skipped;
    }

    pub(super) fn note_links(&self, links: &BTreeSet<Link>) {
        let ends = |link: &Link| link.from.clone().zip(link.to.clone());
        self.result().links = links.iter().filter_map(ends).collect();
    }

    /// Ends the current step, whose own anchor is stale, and returns its description.
    pub(super) async fn end_as_stale(&self, stale: &StaleAnchor) -> anyhow::Result<String> {
        if tolerates_stale_anchors(self.admin) {
            self.admin
                .cluster()
                .instruments()
                .record_stale(stale)
                .await?;
            self.note_no_effect();
        } else {
            self.note_skipped();
        }
        Ok(stale.to_string())
    }
}
