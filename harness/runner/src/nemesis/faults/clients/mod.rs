//! Client-facing faults. Each picks its members from the clients' traffic, verifies its effect and heals itself.

mod activity;
mod connections;
mod control;
mod expiry;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use anyhow::anyhow;
use checker::history::FaultPhase;
use client::recorder::Recorder;
use tokio::sync::{RwLock, RwLockReadGuard, watch};

pub use self::activity::{ClientActivity, ClientUsage};
pub(crate) use self::control::ClientControl;
pub(in crate::nemesis) use self::control::ClientHold;
use crate::workload::admin::Admin;

/// How long a fault waits for something to act on, such as an open watch.
const PRECONDITION_LIMIT: Duration = Duration::from_secs(3);

const ACTIVITY_POLL_INTERVAL: Duration = Duration::from_millis(2);

/// The error for a fault that had nothing to act on, for example because no client opened a watch.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(in crate::nemesis) struct NothingToActOn(String);

pub(in crate::nemesis) fn nothing_to_act_on(why: impl Into<String>) -> anyhow::Error {
    NothingToActOn(why.into()).into()
}

#[derive(Clone, Default)]
pub(in crate::nemesis) struct ClientFaults {
    activity: Arc<ClientActivity>,
    /// Each running fault holds a read lock.
    running: Arc<RwLock<()>>,
    /// Set while running faults are asked to end.
    interrupted: watch::Sender<bool>,
    /// The target members of each fault that is currently in effect, by step index.
    pub(in crate::nemesis) in_effect: watch::Sender<BTreeMap<usize, Vec<String>>>,
    /// When each step completed without being interrupted, by step index.
    completed: Arc<Mutex<BTreeMap<usize, Instant>>>,
}

/// Marks a fault as running, until it is dropped.
pub(in crate::nemesis) struct RunningFault<'a> {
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
    pub(in crate::nemesis) async fn enter(&self, step: usize) -> RunningFault<'_> {
        RunningFault {
            faults: self,
            step,
            _running: self.running.read().await,
        }
    }

    pub(in crate::nemesis) fn observe(&self, recorder: &Recorder) {
        recorder.set_observer(self.activity.clone());
    }

    /// Ends the running faults early, and waits until they have healed.
    pub(in crate::nemesis) async fn interrupt(&self) {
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

    pub(in crate::nemesis) fn completed(&self) -> MutexGuard<'_, BTreeMap<usize, Instant>> {
        self.completed
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }

    pub(in crate::nemesis) fn activity(&self) -> &ClientActivity {
        &self.activity
    }

    async fn busiest_member(&self, admin: &Admin) -> anyhow::Result<String> {
        let serving = admin.cluster().roster().serving().await;
        let busiest = self.activity.busiest(&serving);
        busiest
            .ok_or_else(|| anyhow!("every member is down, paused or partitioned: heal one first"))
    }
}

async fn record_begin(
    admin: &Admin,
    step: usize,
    action: &str,
    members: &[String],
) -> anyhow::Result<()> {
    let recorder = admin.recorder();
    Ok(recorder
        .fault(step, action, members, FaultPhase::Begin, "")
        .await?)
}
