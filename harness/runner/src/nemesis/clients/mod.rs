//! Client-facing faults. Each picks its members from the clients' traffic, verifies its effect and heals itself.

mod activity;
mod connections;
mod expiry;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use anyhow::anyhow;
use checker::history::{FaultAction, FaultPhase};
use client::recorder::{Recorder, RecorderGone};
use scenarios::plan::Action;
use tokio::sync::{RwLock, watch};

pub use self::activity::{ClientActivity, ClientUsage};
use super::Nemesis;

/// How long a fault waits for something to act on, such as an open watch.
const PRECONDITION_LIMIT: Duration = Duration::from_secs(3);

const ACTIVITY_POLL_INTERVAL: Duration = Duration::from_millis(2);

/// The error for a fault that had nothing to act on, for example because no client opened a watch.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct NothingToActOn(String);

fn nothing_to_act_on(why: impl Into<String>) -> anyhow::Error {
    NothingToActOn(why.into()).into()
}

#[derive(Clone, Default)]
pub(super) struct ClientFaults {
    activity: Arc<ClientActivity>,
    /// Whether the clients are the user's. A fault that finds nothing to act on then does not invalidate the run.
    has_external_clients: Arc<AtomicBool>,
    /// Each running fault holds a read lock.
    running: Arc<RwLock<()>>,
    /// Set while running faults are asked to end.
    interrupted: watch::Sender<bool>,
    /// The target members of each fault that is currently in effect, by step index.
    pub(super) in_effect: watch::Sender<BTreeMap<usize, Vec<String>>>,
    /// When each step completed without being interrupted, by step index.
    completed: Arc<Mutex<BTreeMap<usize, Instant>>>,
}

impl ClientFaults {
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
    /// Prepares the nemesis for the user's clients, which may request any fault.
    pub(crate) fn expect_external_clients(&self) {
        let faults = &self.client_faults;
        faults.has_external_clients.store(true, Ordering::Relaxed);
        faults.observe(self.admin.recorder());
    }

    pub fn client_activity(&self) -> &ClientActivity {
        &self.client_faults.activity
    }

    /// The end time of each client-facing fault that ran to completion, by step index.
    pub fn completed_client_faults(&self) -> BTreeMap<usize, Instant> {
        self.client_faults.completed().clone()
    }

    /// Runs a client-facing fault, and records its outcome. The fault records its own start, once it has chosen
    /// members.
    pub(super) async fn client_step(
        &self,
        step: usize,
        action: &Action,
    ) -> Result<anyhow::Result<String>, RecorderGone> {
        let faults = &self.client_faults;
        let _running = faults.running.read().await;
        let result = if *self.stopped.borrow() {
            Err(nothing_to_act_on("the clients had exited"))
        } else {
            self.act(step, action, &[]).await
        };
        faults
            .in_effect
            .send_modify(|steps| drop(steps.remove(&step)));
        if !faults.is_interrupted() {
            faults.completed().insert(step, Instant::now());
        }
        let name = action.name();
        let (name, phase, detail) = match &result {
            Ok(detail) => (name, FaultPhase::End, detail.clone()),
            Err(why) if why.is::<NothingToActOn>() => {
                let detail = FaultAction::no_effect_detail(name, &why.to_string());
                // Auth is optional in every scenario that does not enable it.
                let is_optional = faults.has_external_clients.load(Ordering::Relaxed)
                    || matches!(action, Action::ExpireTokens) && !self.admin.auth_is_on();
                if is_optional {
                    (reports::NO_EFFECT, FaultPhase::End, detail)
                } else {
                    (name, FaultPhase::Skipped, detail)
                }
            }
            Err(error) => (name, FaultPhase::Failed, format!("{error:#}")),
        };
        let recorder = self.admin.recorder();
        recorder.fault(step, name, &[], phase, detail).await?;
        Ok(result)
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
