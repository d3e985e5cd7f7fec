//! Tracks the clients' requests and watches, so that faults can pick the right member and moment.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Instant;

use checker::history::{
    ErrorOrigin, Invoke, Outcome, Record, Request, Response, Return, TxnOpResponse, TxnResponse,
    WatchDelivery,
};
use client::recorder::HistoryObserver;
use scenarios::plan::Action;

/// The parts of etcd's API that clients have used.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ClientUsage {
    pub first_request: Option<Instant>,
    pub writes: bool,
    pub watches: bool,
    pub leases: bool,
    pub tokens: bool,
}

impl ClientUsage {
    /// If clients use only these parts of the API and the action therefore cannot affect them, returns the reason.
    pub fn rules_out(&self, action: &Action) -> Option<&'static str> {
        match action {
            Action::LoseResponse { .. } if !self.writes => Some("no client wrote a key"),
            Action::CompactPastWatches if !self.watches => Some("no client opened a watch"),
            Action::ExpireLeases { .. } if !self.leases => Some("no client used a lease"),
            Action::ExpireTokens if !self.tokens => Some("no client authenticated"),
            _ => None,
        }
    }
}

/// A callback that receives the member and the kind of an applied write, before the response is forwarded. Returns
/// whether it has withheld the response from the client.
pub(super) type WriteInterceptor = Box<dyn FnMut(&str, &'static str) -> bool + Send>;

/// The live state of a run's clients, taken from the history as it is recorded.
#[derive(Default)]
pub struct ClientActivity(Mutex<ActivityState>);

#[derive(Default)]
struct ActivityState {
    usage: ClientUsage,
    /// The time of each member's latest request.
    last_request: BTreeMap<String, u64>,
    /// The member of each watch that has not ended, and whether etcd has confirmed its creation.
    watches: HashMap<u64, (String, bool)>,
    watches_created: u64,
    responses: u64,
    interceptor: Option<WriteInterceptor>,
    /// The member of each write in flight. Tracked only while there is an interceptor.
    writes: HashMap<u64, String>,
}

/// Intercepts writes until it is dropped.
pub(super) struct Interception<'a>(&'a ClientActivity);

impl Drop for Interception<'_> {
    fn drop(&mut self) {
        let mut state = self.0.state();
        state.interceptor = None;
        state.writes.clear();
    }
}

impl ClientActivity {
    fn state(&self) -> MutexGuard<'_, ActivityState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub fn usage(&self) -> ClientUsage {
        self.state().usage
    }

    /// Of these members, the one with the most open watches, or else with the latest request.
    pub(super) fn busiest(&self, members: &[String]) -> Option<String> {
        let state = self.state();
        let load = |member: &&String| {
            let watches = state.open_watches(member);
            (watches, state.last_request.get(*member).copied())
        };
        members.iter().rev().max_by_key(load).cloned()
    }

    pub(super) fn open_watches(&self, member: &str) -> usize {
        self.state().open_watches(member)
    }

    pub(super) fn watches_created(&self) -> u64 {
        self.state().watches_created
    }

    pub(super) fn responses(&self) -> u64 {
        self.state().responses
    }

    /// Passes applied writes to a callback until the returned guard is dropped. `None` if a callback is already set.
    pub(super) fn intercept_writes(
        &self,
        interceptor: WriteInterceptor,
    ) -> Option<Interception<'_>> {
        let mut state = self.state();
        if state.interceptor.is_some() {
            return None;
        }
        state.interceptor = Some(interceptor);
        Some(Interception(self))
    }
}

impl HistoryObserver for ClientActivity {
    fn observe(&self, record: &mut Record) {
        let mut state = self.state();
        match record {
            Record::Invoke(invoke) => state.on_request(invoke),
            Record::Return(returned) => state.on_return(returned),
            Record::Watch(delivery) => state.on_watch_response(delivery),
            _ => {}
        }
    }
}

impl ActivityState {
    fn open_watches(&self, member: &str) -> usize {
        let watches = self.watches.values();
        watches
            .filter(|(name, is_created)| *is_created && name == member)
            .count()
    }

    fn on_request(&mut self, invoke: &Invoke) {
        self.usage.first_request.get_or_insert_with(Instant::now);
        match self.last_request.get_mut(&invoke.member) {
            Some(at) => *at = invoke.at,
            None => drop(self.last_request.insert(invoke.member.clone(), invoke.at)),
        }
        match invoke.request {
            Request::Watch(_) => {
                self.usage.watches = true;
                self.watches
                    .insert(invoke.id, (invoke.member.clone(), false));
            }
            Request::Put(_) | Request::Delete(_) | Request::Txn(_)
                if self.interceptor.is_some() =>
            {
                self.writes.insert(invoke.id, invoke.member.clone());
            }
            Request::LeaseGrant { .. } => self.usage.leases = true,
            Request::Authenticate { .. } => self.usage.tokens = true,
            _ => {}
        }
    }

    fn on_watch_response(&mut self, delivery: &WatchDelivery) {
        if delivery.response.created
            && let Some((_, is_created)) = self.watches.get_mut(&delivery.id)
        {
            *is_created = true;
            self.watches_created += 1;
        }
    }

    fn on_return(&mut self, returned: &mut Return) {
        self.watches.remove(&returned.id);
        let member = self.writes.remove(&returned.id);
        let Some(response) = returned.outcome.response() else {
            return;
        };
        self.responses += 1;
        let Some(kind) = applied_write(response) else {
            return;
        };
        self.usage.writes = true;
        if let (Some(member), Some(interceptor)) = (member, &mut self.interceptor)
            && interceptor(&member, kind)
        {
            returned.outcome = Outcome::Error {
                code: tonic::Code::Unavailable.into(),
                message: "the connection broke".into(),
                origin: ErrorOrigin::Client,
            };
        }
    }
}

/// The kind of write that a response acknowledges, if it changed a key.
fn applied_write(response: &Response) -> Option<&'static str> {
    match response {
        Response::Put(_) => Some("put"),
        Response::Delete(delete) if delete.deleted > 0 => Some("delete"),
        Response::Txn(txn) if has_changed_keys(txn) => Some("transaction"),
        _ => None,
    }
}

fn has_changed_keys(txn: &TxnResponse) -> bool {
    txn.responses.iter().any(|response| match response {
        TxnOpResponse::Range(_) => false,
        TxnOpResponse::Put(_) => true,
        TxnOpResponse::Delete(delete) => delete.deleted > 0,
        TxnOpResponse::Txn(txn) => has_changed_keys(txn),
    })
}
