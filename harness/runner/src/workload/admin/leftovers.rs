//! Undoes changes that the harness itself may have left in the store. This includes requests that timed out, since
//! those may take effect at any later time.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use checker::history::MaintenanceRequest::{
    AlarmClear, AlarmRaise, DowngradeCancel, DowngradeEnable,
};
use checker::history::{AuthRequest, ClusterRequest, Outcome, Purpose, Request, Response};
use checker::run::{Class, class_of};

use super::Admin;

const CLEANUP_TIMEOUT: Duration = Duration::from_secs(5);

/// Long enough for restarted members to elect a leader.
const LIST_TIMEOUT: Duration = Duration::from_secs(20);

const RETRY_DELAY: Duration = Duration::from_millis(50);

/// Lasting changes that the nemesis made to the store.
#[derive(Clone, Default)]
pub struct Leftovers(Arc<Mutex<LeftoverState>>);

#[derive(Default)]
struct LeftoverState {
    /// Alarms by member ID and kind, each with whether a request with an unknown outcome may still raise it.
    alarms: BTreeMap<(u64, bool), bool>,
    /// The target version of an enabled downgrade.
    downgrade: Option<String>,
    /// Whether a request to enable or disable auth has an unknown outcome.
    auth: bool,
    /// The first peer URL of each voter that may have been added and that no step has started, with whether it certainly was.
    unstarted_voters: BTreeMap<String, bool>,
    /// The IDs of members whose removal has an unknown outcome.
    unknown_removals: BTreeSet<u64>,
}

impl Leftovers {
    /// Records the lasting effect of a nemesis request.
    pub(crate) fn note(&self, request: &Request, outcome: &Outcome) {
        let class = class_of(request, outcome);
        if class == Class::Definite {
            return;
        }
        let (done, unknown) = (class == Class::Ok, class != Class::Ok);
        let mut state = self.lock();
        match request {
            Request::Maintenance(AlarmRaise { member, corrupt }) => {
                *state.alarms.entry((*member, *corrupt)).or_default() |= unknown;
            }
            Request::Maintenance(AlarmClear { member, corrupt }) if done => {
                let alarm = (*member, *corrupt);
                if state.alarms.get(&alarm) == Some(&false) {
                    state.alarms.remove(&alarm);
                }
            }
            Request::Maintenance(DowngradeEnable { version }) => {
                state.downgrade = Some(version.clone());
            }
            Request::Maintenance(DowngradeCancel) if done => state.downgrade = None,
            Request::Auth(AuthRequest::Enable | AuthRequest::Disable) => state.auth |= unknown,
            Request::Cluster(ClusterRequest::Add {
                peer_urls,
                learner: false,
            }) => {
                if let Some(url) = peer_urls.first() {
                    *state.unstarted_voters.entry(url.clone()).or_default() |= done;
                }
            }
            Request::Cluster(ClusterRequest::Remove { id }) if unknown => {
                state.unknown_removals.insert(*id);
            }
            _ => {}
        }
    }

    /// Records that a step may have caused this alarm without a request, by corruption or by a restore.
    pub(crate) fn expect_alarm(&self, member: u64, is_corrupt: bool) {
        self.lock().alarms.insert((member, is_corrupt), true);
    }

    pub(crate) fn has_alarms(&self) -> bool {
        !self.lock().alarms.is_empty()
    }

    pub(crate) fn note_started(&self, peer_url: &str) {
        self.lock().unstarted_voters.remove(peer_url);
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, LeftoverState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Admin {
    /// Whether a quorum may need a voter that was never started. Nothing can undo that.
    pub(crate) async fn may_lack_voter(&self) -> bool {
        let started = self.cluster().roster().voters().await.len();
        let unstarted = &self.left().lock().unstarted_voters;
        let added = unstarted.values().filter(|was_added| **was_added).count();
        !unstarted.is_empty() && added.max(1) >= started
    }

    /// Finds the removals that took effect although their requests failed, so that those members are not expected to serve.
    pub(crate) async fn follow_unknown_removals(&self) -> anyhow::Result<()> {
        let ids = self.left().lock().unknown_removals.clone();
        for id in ids {
            let Some(name) = self.cluster().roster().name_of(id).await else {
                continue;
            };
            let list = Request::Cluster(ClusterRequest::List { linearizable: true });
            // If the cluster does not serve, the liveness probes report that.
            if let Ok(Response::Cluster { members, .. }) =
                self.insist(Purpose::WindDown, list, LIST_TIMEOUT).await
                && members.iter().all(|member| member.id != id)
            {
                self.cluster().follow_removal(&name).await?;
            }
        }
        Ok(())
    }

    /// Clears every alarm that the nemesis raised or may have raised. An alarm that cannot be cleared is retried on
    /// the next call. Fails if the recorder has stopped.
    pub(crate) async fn take_back_alarms(&self) -> anyhow::Result<()> {
        let alarms: Vec<_> = self.left().lock().alarms.keys().copied().collect();
        for (member, corrupt) in &alarms {
            let clear = Request::Maintenance(AlarmClear {
                member: *member,
                corrupt: *corrupt,
            });
            self.try_for(CLEANUP_TIMEOUT, clear).await?;
        }
        Ok(())
    }

    /// Undoes the nemesis's lasting changes other than alarms: sets auth to match the last acknowledged change, and
    /// cancels a downgrade that the members have not carried out.
    pub(crate) async fn take_back_rest(&self) -> anyhow::Result<()> {
        let (auth, downgrade) = {
            let state = self.left().lock();
            (state.auth, state.downgrade.clone())
        };
        if auth {
            self.settle_auth(CLEANUP_TIMEOUT).await?;
        }
        if let Some(to) = downgrade
            && let Ok(release) = self.cluster().roster().release().await
            && to != format!("{}.{}", release.major, release.minor)
        {
            self.try_for(CLEANUP_TIMEOUT, Request::Maintenance(DowngradeCancel))
                .await?;
        }
        Ok(())
    }

    /// Enables or disables auth to match the last acknowledged change, since a change with an unknown outcome may
    /// have been applied later. Tries as root first, then without a user, which is required when auth is off.
    async fn settle_auth(&self, limit: Duration) -> anyhow::Result<()> {
        let start = Instant::now();
        let change = if self.auth_is_on() {
            AuthRequest::Enable
        } else {
            AuthRequest::Disable
        };
        for round in 0.. {
            for member in self.cluster().roster().serving().await {
                for user in [Some("root"), None] {
                    let change = Request::Auth(change.clone());
                    let asked = self.ask_as(Purpose::WindDown, round, &member, user, change);
                    if asked.await?.response().is_some() {
                        return Ok(());
                    }
                }
            }
            if start.elapsed() > limit {
                break;
            }
            tokio::time::sleep(RETRY_DELAY).await;
        }
        Ok(())
    }

    /// Retries a request for up to `limit`, and records a note if it never succeeds.
    async fn try_for(&self, limit: Duration, request: Request) -> anyhow::Result<()> {
        if let Err(error) = self.insist(Purpose::WindDown, request, limit).await {
            let note = format!("cleanup failed: {error:#}");
            self.recorder().note(note).await?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use checker::history::{ErrorOrigin, Response};

    use super::*;

    fn raise() -> Request {
        Request::Maintenance(AlarmRaise {
            member: 7,
            corrupt: true,
        })
    }

    fn clear() -> Request {
        Request::Maintenance(AlarmClear {
            member: 7,
            corrupt: true,
        })
    }

    fn error(origin: ErrorOrigin) -> Outcome {
        Outcome::Error {
            code: 14,
            message: "gone".into(),
            origin,
        }
    }

    fn answered() -> Outcome {
        let header = checker::history::ResponseHeader::default();
        Outcome::Ok {
            response: Response::Alarms {
                header,
                alarms: Vec::new(),
            },
        }
    }

    fn left(asked: &[(Request, Outcome)]) -> usize {
        let left = Leftovers::default();
        for (request, outcome) in asked {
            left.note(request, outcome);
        }
        left.lock().alarms.len()
    }

    #[test]
    fn unacknowledged_alarm_may_be_raised_after_it_was_cleared() {
        let lost = || error(ErrorOrigin::Deadline);
        assert_eq!(left(&[(raise(), lost())]), 1);
        assert_eq!(left(&[(raise(), answered()), (clear(), answered())]), 0);
        assert_eq!(left(&[(raise(), answered()), (clear(), lost())]), 1);
        let late = [
            (raise(), lost()),
            (raise(), answered()),
            (clear(), answered()),
        ];
        assert_eq!(left(&late), 1);
        assert_eq!(left(&[(raise(), error(ErrorOrigin::NotSent))]), 0);
    }
}
