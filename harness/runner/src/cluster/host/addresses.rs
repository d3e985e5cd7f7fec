//! Keeps requests away from a *stranger*: another store that has taken a member's client address.
//!
//! Each new connection, direct or through a proxy, is checked before anything is sent. The member's own process is always
//! admitted, whatever it responds, so that its wrong cluster ID is still a violation. A listener is suspect only if
//!
//! * the member's process group does not hold its socket, although it has held an earlier one;
//! * it was there before the member's first start; or
//! * the member is down. This is the only evidence for a remote member, or for a store outside its command's group.
//!
//! A suspect gets only Status requests, which are not recorded. If it turns out to be a stranger, that is recorded as a
//! problem of the machine. Its connections count as refused, so none of its responses reaches a check.

use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, Weak};
use std::time::Duration;

use checker::history::{
    ErrorOrigin, Exhaustion, MachineProblem, MaintenanceRequest, ObservationRecord, Outcome,
    Request,
};
use client::connect::guard::{self, AddressGuard};
use client::recorder::Recorder;
use client::rpc::{Endpoint, Session};
use failpoints::process::Handle;
use failpoints::sockets::listener_at;
use futures_util::future::BoxFuture;

use super::Host;
use crate::cluster::member::{Control, Member};

const STATUS_LIMIT: Duration = Duration::from_secs(2);

/// No process has this pid, so the record of a stranger excuses no exit.
const NO_PROCESS: u32 = 0;

/// The guards of a cluster's client addresses.
pub(in crate::cluster) struct Addresses {
    recorder: Recorder,
    guards: Mutex<BTreeMap<String, Arc<Guard>>>,
    /// The IDs that the members have reported. A restore adds one.
    cluster_ids: Mutex<BTreeSet<u64>>,
    /// Describes the first stranger, once it has been recorded.
    stranger: OnceLock<String>,
}

/// What is known about the process that should listen on an address.
#[derive(Clone)]
pub(in crate::cluster) enum Owner {
    NeverStarted,
    /// The process may exist, but has no handle yet.
    Launching,
    /// The latest process, which may have exited.
    Local(Handle),
    /// A remote member, from its `start` command until its exit is noticed.
    RemoteUp,
    RemoteDown,
}

struct Guard {
    addresses: Weak<Addresses>,
    endpoint: Endpoint,
    /// `None` for a remote member, whose sockets cannot be inspected.
    local_address: Option<SocketAddr>,
    state: Mutex<GuardState>,
    /// Held while a suspect is queried, so that a stranger gets one request and one record.
    querying: tokio::sync::Mutex<()>,
}

struct GuardState {
    member: String,
    owner: Owner,
    /// Whether any socket that the member's process group does not hold is suspect.
    is_exclusive: bool,
    /// The latest socket that the group held.
    own_socket: Option<u64>,
    /// The latest socket that it did not hold. This saves a scan of `/proc` for each connection to a store in a container.
    other_socket: Option<u64>,
    stranger: Option<Suspect>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Suspect {
    /// The inode of a listening socket.
    Socket(u64),
    Remote,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Ruling {
    Admit,
    Reject,
    Query(Suspect),
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl Addresses {
    pub(in crate::cluster) fn new(recorder: Recorder) -> Arc<Self> {
        Arc::new(Self {
            recorder,
            guards: Mutex::default(),
            cluster_ids: Mutex::default(),
            stranger: OnceLock::new(),
        })
    }

    fn guard(self: &Arc<Self>, endpoint: Endpoint, is_local: bool) -> Arc<Guard> {
        let mut guards = lock(&self.guards);
        let guard = guards.entry(endpoint.address.clone()).or_insert_with(|| {
            let guard = Arc::new(Guard {
                addresses: Arc::downgrade(self),
                local_address: if is_local {
                    endpoint.address.parse().ok()
                } else {
                    None
                },
                endpoint,
                state: Mutex::new(GuardState {
                    member: String::new(),
                    owner: Owner::NeverStarted,
                    is_exclusive: is_local,
                    own_socket: None,
                    other_socket: None,
                    stranger: None,
                }),
                querying: tokio::sync::Mutex::default(),
            });
            guard::register(&guard.endpoint.address, Arc::<Guard>::downgrade(&guard));
            guard
        });
        guard.clone()
    }
}

impl GuardState {
    fn rule(&mut self, suspect: Suspect) -> Ruling {
        if self.stranger == Some(suspect) {
            return Ruling::Reject;
        }
        if let Suspect::Socket(inode) = suspect
            && self.is_own(inode)
        {
            return Ruling::Admit;
        }
        match &self.owner {
            // The socket may be the new process's, which the next attempt will show.
            Owner::Launching if self.is_exclusive => Ruling::Reject,
            _ if self.is_exclusive => Ruling::Query(suspect),
            Owner::Local(process) if !process.is_running() => Ruling::Query(suspect),
            Owner::RemoteDown => Ruling::Query(suspect),
            Owner::NeverStarted | Owner::Launching | Owner::Local(_) | Owner::RemoteUp => {
                Ruling::Admit
            }
        }
    }

    fn is_own(&mut self, inode: u64) -> bool {
        if self.own_socket == Some(inode) {
            return true;
        }
        let Owner::Local(process) = &self.owner else {
            return false;
        };
        if !self.is_exclusive && self.other_socket == Some(inode) {
            return false;
        }
        let is_own = process.holds_socket(inode);
        if is_own {
            self.own_socket = Some(inode);
            self.is_exclusive = true;
        } else {
            self.other_socket = Some(inode);
        }
        is_own
    }
}

impl Guard {
    fn set_owner(&self, member: &str, owner: Owner) {
        let mut state = lock(&self.state);
        if let (Owner::NeverStarted, Owner::Launching) = (&state.owner, &owner) {
            // It is not known yet whether this store listens in its own process group.
            state.is_exclusive = self.local_address.and_then(listener_at).is_some();
        }
        member.clone_into(&mut state.member);
        state.owner = owner;
    }

    async fn rule(self: &Arc<Self>) -> Ruling {
        let Some(address) = self.local_address else {
            return lock(&self.state).rule(Suspect::Remote);
        };
        let guard = self.clone();
        let ruling = tokio::task::spawn_blocking(move || match listener_at(address) {
            Some(inode) => lock(&guard.state).rule(Suspect::Socket(inode)),
            // The listener has exited since it accepted the connection.
            None => Ruling::Admit,
        });
        ruling.await.unwrap_or(Ruling::Reject)
    }

    /// The cluster ID in the response to a Status request, or 0 if it has none. `None` if there is no response.
    async fn request_cluster_id(&self) -> Option<u64> {
        let mut session = Session::unguarded(&self.endpoint).ok()?;
        let status = Request::Maintenance(MaintenanceRequest::Status);
        match session.call(&status, STATUS_LIMIT).await {
            Outcome::Ok { response } => {
                Some(response.header().map_or(0, |header| header.cluster_id))
            }
            Outcome::Error { origin, .. } => (origin == ErrorOrigin::Server).then_some(0),
        }
    }

    /// Whether a connection to a suspect may be used.
    async fn query(self: &Arc<Self>) -> bool {
        let _querying = self.querying.lock().await;
        let ruling = self.rule().await;
        let Ruling::Query(suspect) = ruling else {
            return ruling == Ruling::Admit;
        };
        // A store that is still starting accepts connections, and would serve them later.
        let Some(id) = self.request_cluster_id().await else {
            return false;
        };
        // The member's next process may have responded.
        if self.rule().await != ruling {
            return false;
        }
        let Some(addresses) = self.addresses.upgrade() else {
            return false;
        };
        let own_ids = lock(&addresses.cluster_ids).clone();
        let is_stranger = if id == 0 || own_ids.is_empty() {
            lock(&self.state).is_exclusive
        } else {
            !own_ids.contains(&id)
        };
        if is_stranger {
            self.record_stranger(&addresses, id).await;
            lock(&self.state).stranger = Some(suspect);
        }
        !is_stranger
    }

    async fn record_stranger(&self, addresses: &Addresses, id: u64) {
        let member = lock(&self.state).member.clone();
        let address = &self.endpoint.address;
        let stranger = match id {
            0 => "another store".to_owned(),
            _ => format!("another cluster, with the ID {id:x},"),
        };
        let description = format!("{stranger} responded at {member}'s address {address}");
        let record = ObservationRecord::Exhausted(Exhaustion {
            at: addresses.recorder.clock().now(),
            member,
            pid: NO_PROCESS,
            problem: MachineProblem::AddressInUse,
            evidence: format!("gauntlet sent no more requests after {description}."),
        });
        // The run fails elsewhere if the recorder is gone.
        let _ = addresses.recorder.observe(record).await;
        let _ = addresses.stranger.set(description);
    }
}

impl AddressGuard for Guard {
    fn admits(self: Arc<Self>) -> BoxFuture<'static, bool> {
        Box::pin(async move {
            match self.rule().await {
                Ruling::Admit => true,
                Ruling::Reject => false,
                Ruling::Query(_) => self.query().await,
            }
        })
    }
}

/// The proxies' check of a connection to a member's port.
pub(in crate::cluster) fn admits_port(port: u16) -> BoxFuture<'static, bool> {
    Box::pin(async move { guard::admit(&format!("127.0.0.1:{port}")).await.is_ok() })
}

impl Host {
    /// Guards a member's client addresses, on which `owner` should listen from now on.
    pub(in crate::cluster) fn set_owner(&self, name: &str, member: &Member, owner: &Owner) {
        let is_local = match member.control {
            Control::Local if member.namespace.is_none() => true,
            Control::Remote(_) => false,
            // gauntlet itself holds the ports that lead into a namespace or to a running cluster.
            Control::Local | Control::External | Control::Service(_) => return,
        };
        let endpoint = self.roster.direct_endpoint(member);
        let extra = member
            .listeners
            .iter()
            .filter_map(|listener| listener.tcp_address());
        for address in extra.chain([endpoint.address.clone()]) {
            let endpoint = Endpoint {
                address,
                ..endpoint.clone()
            };
            let guard = self.addresses.guard(endpoint, is_local);
            guard.set_owner(name, owner.clone());
        }
    }

    /// Notes the cluster ID in a member's response.
    pub(crate) fn note_cluster_id(&self, id: u64) {
        lock(&self.addresses.cluster_ids).insert(id);
    }

    /// Describes the first store that has taken a member's address, if any has.
    pub(crate) fn stranger(&self) -> Option<String> {
        self.addresses.stranger.get().cloned()
    }
}
