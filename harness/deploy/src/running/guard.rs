//! Stops a run before it fills a running cluster, and when the cluster raises an alarm.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use api::pb::etcdserverpb as pb;
use checker::history::{MaintenanceRequest, Request};
use client::calls::Call;
use prost::Message as _;
use tokio::sync::watch;
use tonic::Status;

use super::alarm::Alarm;
use super::budget::Budget;
use super::{Upstream, needs_login};

const STATUS_INTERVAL: Duration = Duration::from_millis(200);

/// Admits or rejects the requests of all runs of one command.
#[derive(Debug)]
pub(super) struct Guard {
    state: Mutex<State>,
    /// Why there is no room for more traffic.
    pub(super) shortage: Latch<String>,
    /// The first alarm that no scenario raised.
    pub(super) alarm: Latch<Alarm>,
}

#[derive(Debug)]
struct State {
    budget: Budget,
    /// The alarms that the current run may have raised, each with its member's ID.
    own_alarms: BTreeSet<(u64, Alarm)>,
}

impl Guard {
    pub(super) fn new(budget: Budget) -> Self {
        let own_alarms = BTreeSet::new();
        Self {
            state: Mutex::new(State { budget, own_alarms }),
            shortage: Latch(watch::Sender::new(None)),
            alarm: Latch(watch::Sender::new(None)),
        }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn describe_budget(&self) -> String {
        self.state().budget.to_string()
    }

    pub(super) fn remaining_budget(&self) -> u64 {
        self.state().budget.remaining()
    }

    /// Charges one of the gateway's own puts to the budget.
    pub(super) fn charge_put(&self, key: &str) {
        let put = pb::PutRequest {
            key: key.into(),
            ..Default::default()
        };
        let _ = self.admit(Call::Put, &put.encode_to_vec(), true);
    }

    /// Charges a request to the budget, or fails if it must not be sent.
    pub(super) fn admit(
        &self,
        call: Call,
        request: &[u8],
        may_use_reserve: bool,
    ) -> Result<(), Status> {
        if self.alarm.get().is_some() {
            return Err(Status::unavailable("gauntlet: the cluster has an alarm"));
        }
        let State { budget, own_alarms } = &mut *self.state();
        let cost = budget.cost(call, request);
        if cost > 0 && !may_use_reserve {
            if cost > budget.remaining() {
                self.shortage.set(format!(
                    "more writes would exceed the write budget of {budget}"
                ));
            }
            if self.shortage.get().is_some() {
                return Err(Status::unavailable("gauntlet: the write budget is spent"));
            }
        }
        budget.spend(cost);
        if call == Call::Alarm {
            own_alarms.extend(raised_alarm(request));
        }
        Ok(())
    }

    pub(super) fn observe_error(&self, error: &Status) {
        if let Some(alarm) = Alarm::of_error(error)
            && !self.state().own_alarms.iter().any(|(_, own)| *own == alarm)
        {
            self.alarm.set(alarm);
        }
    }

    pub(super) fn observe_status(&self, status: &pb::StatusResponse) {
        let state = self.state();
        let foreign = Alarm::in_status(status).filter(|alarm| !state.own_alarms.contains(alarm));
        // CORRUPT takes precedence, since the repair of NOSPACE would disarm it too.
        if let Some(alarm) = foreign.map(|(_, alarm)| alarm).max() {
            self.alarm.set(alarm);
        }
        if state.budget.is_room_low(status) {
            self.shortage.set(
                "half of the room below the cluster's quota has been used since the start".into(),
            );
        }
    }

    /// The requests that clear the alarms which the current run may have raised.
    pub(super) fn disarm_requests(&self) -> Vec<Request> {
        let clear = |&(member, alarm): &(u64, Alarm)| {
            let corrupt = alarm == Alarm::Corrupt;
            Request::Maintenance(MaintenanceRequest::AlarmClear { member, corrupt })
        };
        self.state().own_alarms.iter().map(clear).collect()
    }

    pub(super) fn forget_own_alarms(&self) {
        self.state().own_alarms.clear();
    }
}

fn raised_alarm(request: &[u8]) -> Option<(u64, Alarm)> {
    let request = pb::AlarmRequest::decode(request).ok()?;
    let alarm = match request.alarm() {
        pb::AlarmType::Nospace => Alarm::NoSpace,
        pb::AlarmType::Corrupt => Alarm::Corrupt,
        pb::AlarmType::None => return None,
    };
    let is_raised = request.action() == pb::alarm_request::AlarmAction::Activate;
    is_raised.then_some((request.member_id, alarm))
}

/// Passes a member's Status to the guard until the task is aborted. The budget applies even if no Status arrives.
pub(super) async fn poll_status(upstream: Arc<Upstream>, member: usize) {
    loop {
        tokio::time::sleep(STATUS_INTERVAL).await;
        let connection = upstream.logins[member].lock().await.clone();
        match connection.status().await {
            Ok(status) => upstream.cluster.guard.observe_status(&status),
            Err(error) if needs_login(&error) => drop(upstream.log_in(member).await),
            Err(_) => {}
        }
    }
}

/// Keeps the first value that it is set to.
#[derive(Debug)]
pub(super) struct Latch<T>(watch::Sender<Option<T>>);

impl<T: Clone> Latch<T> {
    fn set(&self, value: T) {
        self.0.send_modify(|first| {
            first.get_or_insert(value);
        });
    }

    pub(super) fn get(&self) -> Option<T> {
        self.0.borrow().clone()
    }

    pub(super) async fn wait(&self) -> T {
        let mut changes = self.0.subscribe();
        loop {
            if let Some(value) = self.get() {
                return value;
            }
            // This cannot fail while `self` holds the sender.
            let _ = changes.changed().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_spent_budget_admits_only_reads_deletes_and_final_probes() {
        let guard = Guard::new(Budget::new(&[], Some(200)));
        let calls = [
            Call::Put,
            Call::Put,
            Call::LeaseGrant,
            Call::Range,
            Call::DeleteRange,
        ];
        let admitted = calls.map(|call| guard.admit(call, &[], false).is_ok());
        assert_eq!(admitted, [true, false, false, true, true]);
        assert!(guard.admit(Call::Put, &[], true).is_ok());
    }

    #[test]
    fn only_an_alarm_that_the_run_did_not_raise_stops_it() {
        let guard = Guard::new(Budget::new(&[], Some(1 << 20)));
        let raise = pb::AlarmRequest {
            action: pb::alarm_request::AlarmAction::Activate.into(),
            member_id: 7,
            alarm: pb::AlarmType::Nospace.into(),
        };
        guard
            .admit(Call::Alarm, &raise.encode_to_vec(), false)
            .unwrap();
        for (error, expected) in [
            ("etcdserver: no leader", None),
            ("memberID:7 alarm:NOSPACE ", None),
            ("memberID:8  alarm:NOSPACE", Some(Alarm::NoSpace)),
        ] {
            let errors = vec![error.into()];
            guard.observe_status(&pb::StatusResponse {
                errors,
                ..Default::default()
            });
            assert_eq!(guard.alarm.get(), expected);
        }
        assert!(guard.admit(Call::Compact, &[], true).is_err());
        assert_eq!(guard.disarm_requests().len(), 1);
    }
}
