//! Lets the steps go on after a stale anchor.
//!
//! A run that tolerates stale anchors records them, and can pass. Any other run records a skipped step, which makes it
//! inconclusive with the anchor as the reason. Either way, every check runs.
//!
//! The steps after a missed fault or event still run, since they also heal and restart. But they may have no effect, their
//! events may not occur, and their expectations may not be met. None of that is a failure.

use std::sync::Arc;

use checker::history::FaultPhase;
use client::recorder::RecorderGone;
use tokio::sync::Mutex;

use crate::cluster::StaleAnchor;
use crate::workload::admin::Admin;

/// The stale anchors of faults and events. Later steps may rely on those, and so may not find what they expect.
#[derive(Clone, Default)]
pub(in crate::nemesis) struct MissedAnchors(Arc<Mutex<Vec<StaleAnchor>>>);

impl MissedAnchors {
    /// Returns the anchor of a fault's location if it was missed earlier, or else if `find_absent` finds it. Notes it as missed.
    pub(in crate::nemesis) async fn note_if_stale(
        &self,
        location: Option<&String>,
        find_absent: impl FnOnce() -> Option<StaleAnchor>,
    ) -> Option<StaleAnchor> {
        let mut missed = self.0.lock().await;
        let earlier = missed.iter().find(|stale| Some(&stale.anchor) == location);
        let stale = earlier.cloned().or_else(find_absent)?;
        if !missed.contains(&stale) {
            missed.push(stale.clone());
        }
        Some(stale)
    }

    /// Whether a fault or an event has been missed because its anchor is stale.
    pub(in crate::nemesis) async fn has_any(&self) -> bool {
        !self.0.lock().await.is_empty()
    }

    /// Records the stale anchor of a step that is not running. Returns whether the run tolerates it.
    pub(in crate::nemesis) async fn record(
        &self,
        admin: &Admin,
        step: usize,
        action: &str,
        stale: StaleAnchor,
    ) -> Result<bool, RecorderGone> {
        if !tolerates_stale_anchors(admin) {
            let recorder = admin.recorder();
            recorder
                .fault(step, action, &[], FaultPhase::Skipped, stale.to_string())
                .await?;
            return Ok(false);
        }
        admin.cluster().instruments().record_stale(&stale).await?;
        self.0.lock().await.push(stale);
        Ok(true)
    }
}

pub(in crate::nemesis) fn tolerates_stale_anchors(admin: &Admin) -> bool {
    admin.cluster().instruments().tolerates_stale_anchors()
}

/// The anchor of a text that a member has not logged, unless the store is to blame. A user's text may be assembled at run
/// time or be the point of the scenario, so it is stale only if the binary lacks it.
pub(in crate::nemesis) async fn stale_message(
    admin: &Admin,
    member: &str,
    text: &str,
) -> Option<StaleAnchor> {
    if admin.cluster().instruments().lacks_text(member, text).await {
        return Some(StaleAnchor::absent_message(text));
    }
    tolerates_stale_anchors(admin).then(|| StaleAnchor::unlogged_message(text))
}
