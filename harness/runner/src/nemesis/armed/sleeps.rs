//! Follows the threads that sleep at failpoints. Clearing a failpoint does not wake them, so the fault lasts until they do.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use failpoints::process::Handle;
use tokio::time::timeout_at;

use crate::nemesis::Nemesis;

/// A sleep that has more time left is not waited for.
const WAIT_MAX: Duration = Duration::from_secs(120);

#[derive(Clone)]
struct Sleep {
    /// `None` for a `gofail` step.
    fault: Option<String>,
    member: String,
    process: Handle,
    end: Instant,
}

#[derive(Clone, Default)]
pub(in crate::nemesis) struct Sleeps(Arc<Mutex<Vec<Sleep>>>);

impl Sleeps {
    /// The sleeps that have not ended.
    fn current(&self) -> MutexGuard<'_, Vec<Sleep>> {
        let mut sleeps = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        sleeps.retain(|sleep| sleep.end > Instant::now() && sleep.process.is_running());
        sleeps
    }

    /// Notes a sleep that has just begun.
    pub(in crate::nemesis) fn add(
        &self,
        fault: Option<&str>,
        member: &str,
        process: &Handle,
        length: Duration,
    ) {
        self.current().push(Sleep {
            fault: fault.map(str::to_owned),
            member: member.to_owned(),
            process: process.clone(),
            end: Instant::now() + length,
        });
    }

    pub(super) fn is_any_left(&self) -> bool {
        !self.current().is_empty()
    }

    /// Waits for the sleeps of a fault, or else for all. Returns the members whose sleeps are too long for that.
    pub(super) async fn wait(&self, fault: Option<&str>) -> Vec<String> {
        let mut sleeps = self.current().clone();
        sleeps.retain(|sleep| fault.is_none() || sleep.fault.as_deref() == fault);
        let limit = Instant::now() + WAIT_MAX;
        let mut sleeping = Vec::new();
        for sleep in sleeps {
            if sleep.end <= limit {
                let _ = timeout_at(sleep.end.into(), sleep.process.exit()).await;
            } else if !sleeping.contains(&sleep.member) {
                sleeping.push(sleep.member);
            }
        }
        sleeping
    }
}

impl Nemesis {
    /// Ends every sleep, if need be by killing its member, which healing then restarts.
    pub(super) async fn end_sleeps(&self) -> anyhow::Result<()> {
        let cluster = self.admin.cluster();
        for member in self.faults.sleeps.wait(None).await {
            if cluster.is_running(&member).await {
                let note = format!("{member} was killed to end its sleep at a failpoint");
                self.admin.recorder().note(note).await?;
                cluster.kill(&member).await?;
            }
        }
        Ok(())
    }
}
