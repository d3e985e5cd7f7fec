//! Records the traffic of external clients without changing it.
//!
//! The client proxies forward bytes unchanged, and this module parses a copy into HTTP/2 frames ([`http2`]) and gRPC
//! calls ([`conversation`]). An invocation is recorded before its bytes are forwarded, so these histories are as
//! sound as those of gauntlet's own clients. [`Secrets`] redacts values and passwords.
//!
//! Requests through the JSON gateway or to the Lock and Election services modify keys in ways that cannot be
//! recorded. Recording stops at the first such request, since later responses could not be explained. The history up
//! to that point is checked as a prefix.

mod conduct;
mod conversation;
pub mod drive;
mod http2;

use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use checker::history::{Outcome, Request, Response, WatchResponse};
use client::recorder::Recorder;
use client::secrets::Secrets;
use failpoints::network::{Conversation, Observer};

pub(crate) use self::conduct::Conduct;
use self::conversation::Connection;

pub(crate) struct Tap {
    recorder: Recorder,
    secrets: Arc<Secrets>,
    state: Mutex<TapState>,
    /// Why recording stopped, if it did.
    ended: OnceLock<&'static str>,
}

#[derive(Default)]
struct TapState {
    /// Idle client IDs, and the highest ID allocated. Each request in flight gets its own ID, because a client in a
    /// history has only one request in flight at a time.
    free: BTreeSet<u32>,
    clients: u32,
    /// User names by token.
    users: HashMap<String, String>,
    conduct: Conduct,
    /// Granted leases, which are revoked at the end of the run.
    leases: Vec<i64>,
}

/// A request in flight.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Operation {
    id: u64,
    client: u32,
}

/// The observer that the client proxies call.
struct TapObserver(Arc<Tap>);

impl Observer for TapObserver {
    fn connected(&self, member: &str) -> Arc<dyn Conversation> {
        Arc::new(Connection::new(self.0.clone(), member))
    }
}

impl Tap {
    /// Creates a tap that redacts values unless `values` is true. From now on the harness's own requests are redacted
    /// in the same way, so that the members' final state can be compared with the history.
    pub(crate) fn new(recorder: Recorder, values: bool) -> Arc<Self> {
        let secrets = Arc::new(Secrets::new(values));
        recorder.hide(secrets.clone());
        Arc::new(Self {
            recorder,
            secrets,
            state: Mutex::default(),
            ended: OnceLock::new(),
        })
    }

    pub(crate) fn observer(self: &Arc<Self>) -> Arc<dyn Observer> {
        Arc::new(TapObserver(self.clone()))
    }

    /// Why recording stopped early, if it did.
    pub(crate) fn ended(&self) -> Option<&'static str> {
        self.ended.get().copied()
    }

    pub(crate) fn conduct(&self) -> Conduct {
        self.state().conduct.clone()
    }

    pub(crate) fn leases(&self) -> Vec<i64> {
        self.state().leases.clone()
    }

    fn state(&self) -> MutexGuard<'_, TapState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Stops recording.
    fn end(&self, why: &'static str) {
        let _ = self.ended.set(why);
    }

    fn user_of(&self, token: &str) -> Option<String> {
        self.state().users.get(token).cloned()
    }

    /// Remembers which user owns a token, and returns the token's number.
    fn token(&self, token: String, user: String) -> u64 {
        let mut state = self.state();
        state.users.insert(token, user);
        state.users.len() as u64
    }

    fn take_client(&self) -> u32 {
        let mut state = self.state();
        state.free.pop_first().unwrap_or_else(|| {
            state.clients += 1;
            state.clients
        })
    }

    /// Records a request before it is forwarded. Returns `None` if recording has stopped.
    async fn on_request(
        &self,
        client: Option<u32>,
        member: &str,
        user: Option<&str>,
        mut request: Request,
    ) -> Option<Operation> {
        if self.ended().is_some() {
            return None;
        }
        if self.secrets.hide(&mut request).is_err() {
            self.end("a request depends on the order of values, which are recorded as hashes; --values records them");
            return None;
        }
        let client = client.unwrap_or_else(|| self.take_client());
        let invoked = self.recorder.invoke(client, member, user, request.clone());
        let id = invoked.await.ok()?;
        self.state().conduct.on_request(id, request);
        Some(Operation { id, client })
    }

    async fn on_outcome(&self, operation: Operation, mut outcome: Outcome) {
        if self.ended().is_some() {
            return;
        }
        if let Outcome::Ok { response } = &mut outcome {
            self.secrets.hide_response(response);
        }
        self.note(operation, &outcome);
        // If the recorder has failed, the run aborts and reports the reason.
        let _ = self.recorder.returned(operation.id, outcome).await;
    }

    fn note(&self, operation: Operation, outcome: &Outcome) {
        let mut state = self.state();
        if let Outcome::Ok {
            response: Response::LeaseGrant { id, .. },
        } = outcome
        {
            state.leases.push(*id);
        }
        state.conduct.on_outcome(operation.id, outcome);
        state.free.insert(operation.client);
    }

    async fn on_watch_response(&self, watch: u64, mut message: WatchResponse) {
        if self.ended().is_none() {
            self.secrets.hide_events(&mut message);
            self.state().conduct.on_watch_response(watch, &message);
            let _ = self.recorder.delivered(watch, message).await;
        }
    }
}
