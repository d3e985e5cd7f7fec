//! Records the traffic of external clients without changing it.
//!
//! The client proxies forward bytes unchanged, and this module parses a copy. A [`connection`] carries gRPC ([`grpc`])
//! or the JSON gateway ([`gateway`]), and both are reduced to the same [`calls`]. An invocation is recorded before its
//! bytes are forwarded, so these histories are as sound as those of gauntlet's own clients. [`Secrets`] redacts values
//! and passwords.
//!
//! A request that the history cannot represent is recorded as [`ClientEventKind::Unmodelled`], which limits the checks
//! that it can affect.
//!
//! These requests limit the checks:
//!
//! * Lock or Campaign with a lease: clients' expired leases are not looked for, in the whole run.
//! * A Lock or Election call without a lease, or a `WebSocket` that writes: the checks of keys, watches, leases and
//!   locks, and of clients' expired leases and repeated writes.
//! * A `WebSocket` that renews leases: the checks of leases.
//! * Adding, updating or promoting a member, changing an alarm, or a downgrade: `live`, if the cluster does not
//!   recover.
//! * A member that the user's command starts, a `WebSocket` that changes auth, membership or alarms, or malformed HTTP:
//!   all but `converges`, `serializable` and `process-stays-up`.
//! * A `WebSocket` that reads or watches, or a response over 256 MiB (8 MiB with `--values`): only that request.

mod calls;
mod cluster_changes;
mod connection;
pub mod drive;
pub(crate) mod gateway;
mod grpc;
mod hpack;
mod http2;
mod processes;
#[cfg(test)]
mod tests;
mod value_order;
mod watches;

use std::collections::{BTreeSet, HashMap};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use checker::history::{ClientEvent, ClientEventKind, ObservationRecord, UnmodelledEffect};
use client::recorder::Recorder;
use client::secrets::Secrets;
use failpoints::network::{Conversation, Observer};
use tokio::task::JoinHandle;

use self::connection::Connection;
use self::processes::ClientProcesses;
use crate::workload::admin::Admin;

/// The interval at which client processes are checked for having exited.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The largest message that is decoded, in bytes. etcd limits the size of requests, but not of responses.
const MESSAGE_BYTES_MAX: usize = 256 << 20;

/// The largest message that is decoded if values are recorded, since it must then fit into one line of the history.
const RECORDED_BYTES_MAX: usize = 8 << 20;

const PASSWORDS_MAX: usize = 1_000;

pub struct Tap {
    recorder: Recorder,
    secrets: Arc<Secrets>,
    records_values: bool,
    processes: ClientProcesses,
    state: Mutex<TapState>,
}

#[derive(Default)]
struct TapState {
    /// The harness's client for the cluster. It is set only while recording is attached: the cluster's proxies hold
    /// this recorder, so a permanent reference would be a cycle.
    admin: Option<Admin>,
    connections: u32,
    /// The highest client number so far, and the numbers that no connection is using.
    clients: u32,
    unused_clients: BTreeSet<u32>,
    /// User names by token.
    users: HashMap<String, String>,
    passwords: BTreeSet<String>,
    /// Granted leases, which are revoked at the end of the run.
    leases: Vec<i64>,
    /// The kinds of event that are recorded only once per run, and already have been.
    recorded_once: Vec<ClientEventKind>,
    /// When a client first made a membership change whose result the harness must look up.
    members_changed_at: Option<u64>,
}

/// Keeps a tap attached to a cluster until it is dropped.
pub struct Attachment {
    tap: Arc<Tap>,
    poller: JoinHandle<()>,
}

impl Drop for Attachment {
    fn drop(&mut self) {
        self.poller.abort();
        self.tap.state().admin = None;
    }
}

struct TapObserver(Arc<Tap>);

impl Observer for TapObserver {
    fn connected(&self, member: &str) -> Arc<dyn Conversation> {
        Arc::new(Connection::new(self.0.clone(), member))
    }
}

impl Tap {
    /// Creates a tap that redacts values unless `records_values` is set. From now on the harness's own requests are
    /// redacted in the same way, so that the members' final state can be compared with the history.
    pub fn new(recorder: Recorder, records_values: bool) -> Arc<Self> {
        let secrets = Arc::new(Secrets::new(records_values));
        recorder.hide(secrets.clone());
        Arc::new(Self {
            recorder,
            secrets,
            records_values,
            processes: ClientProcesses::default(),
            state: Mutex::default(),
        })
    }

    /// Starts recording at the cluster's client proxies. Until the returned guard is dropped, the harness also tracks
    /// the changes that clients make to auth and membership.
    pub async fn attach(self: &Arc<Self>, admin: &Admin) -> Attachment {
        self.state().admin = Some(admin.clone());
        self.record(self.now(), ClientEventKind::RecordingStarted)
            .await;
        admin
            .cluster()
            .network()
            .observe_clients(Arc::new(TapObserver(self.clone())));
        let tap = self.clone();
        let poller = tokio::spawn(async move {
            loop {
                tokio::time::sleep(POLL_INTERVAL).await;
                tap.record_exits().await;
            }
        });
        Attachment {
            tap: self.clone(),
            poller,
        }
    }

    /// Records that the user's command has exited or is being stopped, and looks up any membership changes that it
    /// made.
    pub(crate) async fn command_exited(&self) {
        self.record_exits().await;
        self.forget_processes().await;
        if let Some(admin) = self.admin() {
            admin.cluster().host().mark_terminated_members_down().await;
            self.reconcile_members(&admin).await;
        }
    }

    pub fn leases(&self) -> Vec<i64> {
        self.state().leases.clone()
    }

    /// The passwords that clients have sent. They are kept only in memory.
    pub fn passwords(&self) -> Vec<String> {
        self.state().passwords.iter().cloned().collect()
    }

    fn state(&self) -> MutexGuard<'_, TapState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn admin(&self) -> Option<Admin> {
        self.state().admin.clone()
    }

    fn now(&self) -> u64 {
        self.recorder.clock().now()
    }

    fn message_bytes_max(&self) -> usize {
        if self.records_values {
            RECORDED_BYTES_MAX
        } else {
            MESSAGE_BYTES_MAX
        }
    }

    async fn record(&self, at: u64, event: ClientEventKind) {
        let record = ObservationRecord::Client(ClientEvent { at, event });
        // If the recorder has failed, the run aborts and reports the reason.
        let _ = self.recorder.observe(record).await;
    }

    async fn record_once(&self, at: u64, event: ClientEventKind) {
        {
            let recorded = &mut self.state().recorded_once;
            if recorded.contains(&event) {
                return;
            }
            recorded.push(event.clone());
        }
        self.record(at, event).await;
    }

    /// Records that a client sent a request at `at` that is not in the history.
    async fn record_unmodelled(&self, at: u64, what: &str, affects: UnmodelledEffect) {
        let what = what.to_owned();
        self.record_once(at, ClientEventKind::Unmodelled { what, affects })
            .await;
    }

    fn user_of(&self, token: &str) -> Option<String> {
        let token = token.strip_prefix("Bearer ").unwrap_or(token);
        self.state().users.get(token).cloned()
    }

    /// Remembers which user owns an auth token, and returns the number that stands for the token in the history.
    fn remember_token(&self, token: String, user: String) -> u64 {
        let mut state = self.state();
        state.users.insert(token, user);
        state.users.len() as u64
    }

    fn remember_password(&self, password: &str) {
        let passwords = &mut self.state().passwords;
        if !password.is_empty() && passwords.len() < PASSWORDS_MAX {
            passwords.insert(password.to_owned());
        }
    }
}
