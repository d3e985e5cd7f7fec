//! Client-facing faults. Each picks its members from the clients' traffic, verifies its effect and heals itself.

mod activity;
mod connections;
mod control;
mod expiry;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use anyhow::anyhow;
use checker::history::{FaultAction, FaultPhase};
use client::recorder::{Recorder, RecorderGone};
use scenarios::plan::Action;
use tokio::sync::{RwLock, RwLockReadGuard, watch};

pub use self::activity::{ClientActivity, ClientUsage};
pub(crate) use self::control::ClientControl;
pub(super) use self::control::ClientHold;
use super::Nemesis;
use super::overlap::RunningStep;

/// How long a fault waits for something to act on, such as an open watch.
const PRECONDITION_LIMIT: Duration = Duration::from_secs(3);

const ACTIVITY_POLL_INTERVAL: Duration = Duration::from_millis(2);

/// The error for a fault that had nothing to act on, for example because no client opened a watch.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(super) struct NothingToActOn(String);

pub(super) fn nothing_to_act_on(why: impl Into<String>) -> anyhow::Error {
    NothingToActOn(why.into()).into()
}

#[derive(Clone, Default)]
pub(super) struct ClientFaults {
    activity: Arc<ClientActivity>,
    /// Each running fault holds a read lock.
    running: Arc<RwLock<()>>,
    /// Set while running faults are asked to end.
    interrupted: watch::Sender<bool>,
    /// The target members of each fault that is currently in effect, by step index.
    pub(super) in_effect: watch::Sender<BTreeMap<usize, Vec<String>>>,
    /// When each step completed without being interrupted, by step index.
    completed: Arc<Mutex<BTreeMap<usize, Instant>>>,
}

/// Marks a fault as running, until it is dropped.
pub(super) struct RunningFault<'a> {
    faults: &'a ClientFaults,
    step: usize,
    _running: RwLockReadGuard<'a, ()>,
}

impl Drop for RunningFault<'_> {
    fn drop(&mut self) {
        let faults = self.faults;
        faults
            .in_effect
            .send_modify(|steps| drop(steps.remove(&self.step)));
        if !faults.is_interrupted() {
            faults.completed().insert(self.step, Instant::now());
        }
    }
}

impl ClientFaults {
    pub(super) async fn enter(&self, step: usize) -> RunningFault<'_> {
        RunningFault {
            faults: self,
            step,
            _running: self.running.read().await,
        }
    }

    pub(super) fn observe(&self, recorder: &Recorder) {
        recorder.set_observer(self.activity.clone());
    }

    /// Ends the running faults early, and waits until they have healed.
    pub(super) async fn interrupt(&self) {
        self.interrupted.send_replace(true);
        let _idle = self.running.write().await;
        self.interrupted.send_replace(false);
    }

    fn is_interrupted(&self) -> bool {
        *self.interrupted.borrow()
    }

    /// Sleeps, unless interrupted. Returns whether the time has passed.
    async fn sleep(&self, time: Duration) -> bool {
        let mut interrupted = self.interrupted.subscribe();
        let interrupted = interrupted.wait_for(|interrupted| *interrupted);
        tokio::time::timeout(time, interrupted).await.is_err()
    }

    /// Waits up to `limit` for a condition, unless interrupted. Returns whether it holds.
    async fn wait_for(&self, limit: Duration, condition: impl Fn() -> bool) -> bool {
        let start = Instant::now();
        while !condition() {
            if start.elapsed() > limit || !self.sleep(ACTIVITY_POLL_INTERVAL).await {
                return false;
            }
        }
        true
    }

    fn announce_effect(&self, step: usize, members: Vec<String>) {
        self.in_effect
            .send_modify(|steps| drop(steps.insert(step, members)));
    }

    fn completed(&self) -> MutexGuard<'_, BTreeMap<usize, Instant>> {
        self.completed
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}

impl Nemesis {
    pub fn client_activity(&self) -> &ClientActivity {
        &self.client_faults.activity
    }

    /// The end time of each client-facing fault that ran to completion, by step index.
    pub fn completed_client_faults(&self) -> BTreeMap<usize, Instant> {
        self.client_faults.completed().clone()
    }

    /// Records that a fault had nothing to act on. That invalidates the run, unless the clients are the user's.
    pub(super) async fn record_no_effect(
        &self,
        step: &RunningStep,
        why: &anyhow::Error,
    ) -> Result<(), RecorderGone> {
        let name = step.action.name();
        let detail = FaultAction::no_effect_detail(name, &why.to_string());
        // Auth is optional in every scenario that does not enable it.
        let is_optional = self.clients.is_external()
            || step.action == Action::ExpireTokens && !self.admin.auth_is_on();
        let (name, phase) = if is_optional {
            (reports::NO_EFFECT, FaultPhase::End)
        } else {
            (name, FaultPhase::Skipped)
        };
        let recorder = self.admin.recorder();
        recorder.fault(step.index, name, &[], phase, detail).await
    }

    async fn record_begin(
        &self,
        step: usize,
        action: &str,
        members: &[String],
    ) -> anyhow::Result<()> {
        let recorder = self.admin.recorder();
        Ok(recorder
            .fault(step, action, members, FaultPhase::Begin, "")
            .await?)
    }

    async fn busiest_member(&self) -> anyhow::Result<String> {
        let serving = self.admin.cluster().serving().await;
        let busiest = self.client_activity().busiest(&serving);
        busiest
            .ok_or_else(|| anyhow!("every member is down, paused or partitioned: heal one first"))
    }
}
