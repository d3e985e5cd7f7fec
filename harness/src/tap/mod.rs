//! Records the traffic of external clients without changing it.
//!
//! The client proxies carry bytes as they come. A copy is read here: frames of HTTP/2 ([`http2`]), the calls in them
//! ([`conversation`]). An invocation is recorded before its bytes go on, so histories are as sound as those of our own
//! clients. [`Secrets`] keep values and passwords out of them.
//!
//! Some requests change keys and show nothing of it: those of the JSON gateway and of the Lock and Election services.
//! From the first of them on nothing is recorded, since later answers could not be explained: what is there is judged
//! as the beginning of a run.

mod conduct;
mod conversation;
mod http2;

use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use checker::history::{Outcome, Request, Response, WatchResponse};
use failpoints::network::{Conversation, Observer};

pub(crate) use self::conduct::Conduct;
use self::conversation::Connection;
use crate::recorder::Recorder;
use crate::secrets::Secrets;

pub(crate) struct Tap {
    recorder: Recorder,
    secrets: Arc<Secrets>,
    known: Mutex<Known>,
    /// Why nothing is recorded any more.
    ended: OnceLock<&'static str>,
}

#[derive(Default)]
struct Known {
    /// Numbers of clients that have no request under way, and the highest there is. Each request under way has one of
    /// its own: a recorded client waits for its answer.
    free: BTreeSet<u32>,
    clients: u32,
    /// By token.
    users: HashMap<String, String>,
    conduct: Conduct,
    /// Leases that were granted: they are revoked in the end.
    leases: Vec<i64>,
}

/// A request under way.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Operation {
    id: u64,
    client: u32,
}

/// What clients use for observing.
struct Tapped(Arc<Tap>);

impl Observer for Tapped {
    fn connected(&self, member: &str) -> Arc<dyn Conversation> {
        Arc::new(Connection::new(self.0.clone(), member))
    }
}

impl Tap {
    /// With `values` these are recorded as they are. The harness's own requests are recorded in the same way from now
    /// on, so that what members hold in the end can be compared.
    pub(crate) fn new(recorder: Recorder, values: bool) -> Arc<Self> {
        let secrets = Arc::new(Secrets::new(values));
        recorder.hide(secrets.clone());
        Arc::new(Self {
            recorder,
            secrets,
            known: Mutex::default(),
            ended: OnceLock::new(),
        })
    }

    pub(crate) fn observer(self: &Arc<Self>) -> Arc<dyn Observer> {
        Arc::new(Tapped(self.clone()))
    }

    /// Why the history has only a beginning, if it has.
    pub(crate) fn ended(&self) -> Option<&'static str> {
        self.ended.get().copied()
    }

    pub(crate) fn conduct(&self) -> Conduct {
        self.known().conduct.clone()
    }

    pub(crate) fn leases(&self) -> Vec<i64> {
        self.known().leases.clone()
    }

    fn known(&self) -> MutexGuard<'_, Known> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records nothing any more.
    fn end(&self, why: &'static str) {
        let _ = self.ended.set(why);
    }

    fn user_of(&self, token: &str) -> Option<String> {
        self.known().users.get(token).cloned()
    }

    /// Notes whose a token is, and gives its number.
    fn token(&self, token: String, user: String) -> u64 {
        let mut known = self.known();
        known.users.insert(token, user);
        known.users.len() as u64
    }

    fn take_client(&self) -> u32 {
        let mut known = self.known();
        known.free.pop_first().unwrap_or_else(|| {
            known.clients += 1;
            known.clients
        })
    }

    /// Records a request before it goes on; not where nothing is recorded any more.
    async fn asks(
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
        self.known().conduct.asks(id, request);
        Some(Operation { id, client })
    }

    async fn gets(&self, operation: Operation, mut outcome: Outcome) {
        if self.ended().is_some() {
            return;
        }
        if let Outcome::Ok { response } = &mut outcome {
            self.secrets.hide_answer(response);
        }
        self.note(operation, &outcome);
        // Where the recorder is gone the run ends, and says why.
        let _ = self.recorder.returned(operation.id, outcome).await;
    }

    fn note(&self, operation: Operation, outcome: &Outcome) {
        let mut known = self.known();
        if let Outcome::Ok {
            response: Response::LeaseGrant { id, .. },
        } = outcome
        {
            known.leases.push(*id);
        }
        known.conduct.gets(operation.id, outcome);
        known.free.insert(operation.client);
    }

    async fn delivers(&self, watch: u64, mut message: WatchResponse) {
        if self.ended().is_none() {
            self.secrets.hide_events(&mut message);
            self.known().conduct.delivers(watch, &message);
            let _ = self.recorder.delivered(watch, message).await;
        }
    }
}
