//! Follows the threads that sleep at failpoints. Clearing a failpoint does not wake them, so the fault lasts until they do.
//!
//! gofail sleeps under the failpoint's lock. Goroutines that wait for that lock still use the cleared terms, and are no longer
//! counted. So if a failpoint is cleared during a sleep, its remaining sleeps count as taking place.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use failpoints::gofail::{Action, GofailError, Modifier, Terms};
use failpoints::process::Handle;
use tokio::time::{timeout, timeout_at};

use super::ArmedFaults;
use super::held_time::HeldTime;
use crate::cluster::WAITING_GOROUTINES;
use crate::workload::admin::Admin;

/// A sleep that has more time left is not waited for.
const WAIT_MAX: Duration = Duration::from_secs(120);

const POLL: Duration = Duration::from_millis(50);

#[derive(Clone)]
struct Sleep {
    /// `None` for a `gofail` step.
    fault: Option<String>,
    member: String,
    process: Handle,
    end: Instant,
}

#[derive(Clone, Default)]
pub(super) struct Sleeps(Arc<Mutex<Vec<Sleep>>>);

impl Sleeps {
    /// The sleeps that have not ended.
    fn current(&self) -> MutexGuard<'_, Vec<Sleep>> {
        let mut sleeps = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        sleeps.retain(|sleep| sleep.end > Instant::now() && sleep.process.is_running());
        sleeps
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

/// One failpoint of one process, at which hits sleep.
pub(super) struct SleepingPoint {
    pub(super) sleeps: Sleeps,
    /// `None` for a `gofail` step.
    pub(super) fault: Option<String>,
    pub(super) member: String,
    pub(super) process: Handle,
    pub(super) length: Duration,
    /// How often the failpoint can sleep; 0 if that is unlimited.
    pub(super) times: u64,
}

impl SleepingPoint {
    /// Notes a sleep that has just begun.
    pub(super) fn begin_sleep(&self, held: &mut HeldTime) {
        held.add_sleep(self.length);
        self.sleep_for(self.length);
    }

    /// Notes the sleeps that may still follow, once the failpoint has been cleared after this many.
    pub(super) fn add_remaining(&self, held: &mut HeldTime, hits: u64) {
        let remaining = remaining_sleeps(self.times, hits);
        if let Some(left) = held.add_queued_sleeps(self.length.saturating_mul(remaining)) {
            self.sleep_for(left);
        }
    }

    fn sleep_for(&self, length: Duration) {
        self.sleeps.current().push(Sleep {
            fault: self.fault.clone(),
            member: self.member.clone(),
            process: self.process.clone(),
            end: Instant::now() + length,
        });
    }
}

/// The sleeps that can follow after `hits` of them, if [`SleepingPoint::times`] has this value.
fn remaining_sleeps(times: u64, hits: u64) -> u32 {
    let unused = if times == 0 {
        u64::MAX
    } else {
        times.saturating_sub(hits)
    };
    unused.min(WAITING_GOROUTINES) as u32
}

/// The longest sleep among these terms, and the value of [`SleepingPoint::times`]. `None` if no term sleeps.
fn sleeps_in(terms: &Terms) -> Option<(Duration, u64)> {
    let mut longest = None;
    let mut times = Some(0);
    for term in terms.terms() {
        if let Action::Sleep(length) = term.action {
            longest = longest.max(Some(length));
            let limit = term.modifiers.iter().find_map(|modifier| match modifier {
                Modifier::Times(limit) => Some(u64::from(*limit)),
                Modifier::Percent(_) => None,
            });
            times = times.zip(limit).map(|(sum, limit)| sum + limit);
        }
    }
    Some((longest?, times.unwrap_or(0)))
}

impl ArmedFaults {
    /// Follows the sleeps of a `gofail` step in the background, until its failpoint is cleared or its process exits.
    pub(in crate::nemesis) async fn follow_sleeps(
        &self,
        admin: &Admin,
        step: usize,
        member: &str,
        failpoint: &str,
        terms: &Terms,
    ) {
        let cluster = admin.cluster();
        let (Some((length, times)), Some(endpoint), Some(process)) = (
            sleeps_in(terms),
            cluster.instruments().failpoint_endpoint(member).await,
            cluster.host().process(member).await,
        ) else {
            return;
        };
        let point = SleepingPoint {
            sleeps: self.sleeps.clone(),
            fault: None,
            member: member.to_owned(),
            process,
            length,
            times,
        };
        let mut held = HeldTime::new(admin.recorder().clone(), step, member);
        let failpoint = failpoint.to_owned();
        tokio::spawn(async move {
            let mut hits = 0;
            while point.process.is_running() {
                match endpoint.count(&failpoint).await {
                    Ok(Some(count)) if count > hits => {
                        hits = count;
                        point.begin_sleep(&mut held);
                    }
                    Ok(Some(count)) if count == hits => {}
                    Err(GofailError::Unreachable { .. }) => {}
                    // The failpoint was cleared or set again, or this gofail does not count hits.
                    _ => break,
                }
                if timeout(POLL, held.wait_until_due()).await.is_ok() {
                    held.record().await;
                }
            }
            point.add_remaining(&mut held, hits);
            held.finish(point.process.is_running()).await;
        });
    }

    /// Ends every sleep, if need be by killing its member, which healing then restarts.
    pub(in crate::nemesis) async fn end_sleeps(&self, admin: &Admin) -> anyhow::Result<()> {
        let cluster = admin.cluster();
        for member in self.sleeps.wait(None).await {
            if cluster.roster().is_running(&member).await {
                let note = format!("{member} was killed to end its sleep at a failpoint");
                admin.recorder().note(note).await?;
                cluster.kill(&member).await?;
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unlimited_sleep_is_allowed_for_like_a_frequent_one() {
        let remaining =
            [(0, 50), (100, 1), (3, 1), (3, 3)].map(|(times, hits)| remaining_sleeps(times, hits));
        assert_eq!(remaining, [10, 10, 2, 0]);
    }

    #[test]
    fn sleeps_are_limited_only_if_every_sleeping_term_is() {
        for (terms, expected) in [
            ("1*panic", None),
            ("2*sleep(100)->1*off->3*sleep(300)", Some((300, 5))),
            ("2*sleep(300)->50.0%sleep(100)", Some((300, 0))),
        ] {
            let expected = expected.map(|(millis, times)| (Duration::from_millis(millis), times));
            assert_eq!(sleeps_in(&terms.parse().unwrap()), expected, "{terms}");
        }
    }
}
