//! Handles proposals, apply, membership and alarms
//! (etcd's server/etcdserver).
//!
//! The gRPC services call a [`Server`]. Writes go through [`Server::request`], and linearizable reads
//! first wait for [`Server::barrier`].

mod accounts;
mod alarms;
mod apply;
mod authorize;
mod cluster;
mod compact;
mod kv;
mod leader;
mod leases;
mod members;
mod peers;
mod position;
mod proposals;
mod quota;
mod range;
mod reply;
mod start;
mod txn;
mod waiters;

use std::sync::atomic::Ordering;

use std::sync::atomic::{AtomicBool, AtomicI64};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use api::pb::etcdserverpb as pb;

use crate::Error;
use crate::auth::{AuthInfo, AuthStore, token_index};
use crate::backend::Backend;
use crate::bugs::{Bug, Bugs};
use crate::config::Config;
use crate::harm;
use crate::lease::Lessor;
use crate::mvcc::Store;
use crate::replication::{Node, Status};
use crate::watch::Hub;

use self::alarms::Alarms;
use self::compact::Compactions;
use self::leader::Leadership;
use self::members::Members;
use self::position::ConsistentIndex;
use self::reply::Outcome;
use self::waiters::Waiters;

pub use self::quota::Cost;
pub use self::reply::{Reply, WrongReply};
pub(crate) use self::start::listen;
pub use self::txn::strip_reads;

pub struct Server {
    id: u64,
    cluster_id: u64,
    config: Config,
    backend: Backend,
    lessor: Arc<Lessor>,
    store: Arc<Store>,
    hub: Arc<Hub>,
    auth: Arc<AuthStore>,
    members: Members,
    alarms: Alarms,
    position: Arc<ConsistentIndex>,
    waiters: Waiters<Outcome>,
    changes: Waiters<Result<(), Error>>,
    leadership: Leadership,
    /// The highest revision that a range has returned.
    last_read: AtomicI64,
    /// Set when the raft node has started, before any request is served.
    node: OnceLock<Node>,
    /// Requests that exceeded the quota, each as its ID and outcome. Their responses wait in this queue until the
    /// NOSPACE alarm is raised.
    over_quota: tokio::sync::mpsc::Sender<(u64, Outcome)>,
    compactions: Compactions,
    /// Whether the member serves local reads without a quorum or a token.
    serves_alone: AtomicBool,
    /// The reason for the shutdown, once one has been requested.
    ending: tokio::sync::watch::Sender<Option<Ending>>,
    tasks: std::sync::Mutex<tokio::task::JoinSet<()>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Ending {
    Asked,
    Removed,
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Caller {
    pub token: Option<String>,
}

impl Server {
    pub fn id(&self) -> u64 {
        self.id
    }

    pub fn cluster_id(&self) -> u64 {
        self.cluster_id
    }

    pub fn config(&self) -> &Config {
        &self.config
    }

    pub fn bugs(&self) -> Bugs {
        self.config.bugs
    }

    pub fn backend(&self) -> &Backend {
        &self.backend
    }

    pub fn store(&self) -> &Arc<Store> {
        &self.store
    }

    pub fn lessor(&self) -> &Arc<Lessor> {
        &self.lessor
    }

    pub fn hub(&self) -> &Arc<Hub> {
        &self.hub
    }

    pub fn auth(&self) -> &Arc<AuthStore> {
        &self.auth
    }

    pub fn status(&self) -> Status {
        self.node.get().map(Node::status).unwrap_or_default()
    }

    /// Whether this member believes that it is the leader.
    pub fn leads(&self) -> bool {
        self.status().leader == self.id
    }

    pub fn is_learner(&self) -> bool {
        self.members.is_learner(self.id)
    }

    pub fn members(&self) -> Vec<pb::Member> {
        self.members.all().into_iter().map(Into::into).collect()
    }

    pub fn alarms(&self) -> Vec<pb::AlarmMember> {
        self.alarms.of(pb::AlarmType::None)
    }

    pub fn header(&self) -> pb::ResponseHeader {
        pb::ResponseHeader {
            revision: self.store.rev(),
            ..self.header_without_revision()
        }
    }

    /// A header without a revision, as in the Cluster service's responses.
    pub(crate) fn header_without_revision(&self) -> pb::ResponseHeader {
        pb::ResponseHeader {
            cluster_id: self.cluster_id,
            member_id: self.id,
            revision: 0,
            raft_term: self.status().term,
            leader_id: 0,
        }
    }

    /// Fills in a response header, keeping its revision if one is set.
    pub fn fill(&self, header: &mut Option<pb::ResponseHeader>) {
        let revision = header.as_ref().map_or(0, |header| header.revision);
        let mut filled = self.header_without_revision();
        filled.revision = if revision == 0 {
            self.store.rev()
        } else {
            revision
        };
        *header = Some(filled);
    }

    /// Resolves the caller's token to a user. Returns `None` if auth is disabled or there is no token.
    ///
    /// A token issued by another member is only known after its entry is applied locally, so this waits for
    /// that entry, up to the request timeout (isValidSimpleToken in auth/simple_token.go).
    /// Fails with [`Error::InvalidAuthToken`].
    pub async fn who(&self, caller: &Caller) -> Result<Option<AuthInfo>, Error> {
        let Some(token) = caller.token.as_deref() else {
            let is_trusted = self.serves_alone.load(Ordering::Relaxed);
            return Ok(if is_trusted { self.root() } else { None });
        };
        if !self.auth.is_enabled() {
            return Ok(None);
        }
        let index = token_index(token).ok_or(Error::InvalidAuthToken)?;
        let applied = self.node().wait_applied(index);
        let applied = tokio::time::timeout(self.request_limit(), applied).await;
        applied.map_err(|_| Error::InvalidAuthToken)?;
        let info = self.auth.info_of(token);
        info.map(Some).ok_or(Error::InvalidAuthToken)
    }

    /// Checks that the caller is authenticated. Always passes while auth is disabled.
    /// Fails with [`Error::InvalidAuthToken`], [`Error::UserEmpty`].
    pub async fn logged_in(&self, caller: &Caller) -> Result<(), Error> {
        // Planted CVE-2026-33413: the correct code authenticates the caller.
        if self.bugs().has(Bug::NoLogIn) {
            if caller.token.is_none() && self.auth.is_enabled() {
                harm::record("a request is served without a login");
            }
            return Ok(());
        }
        let anonymous = self.who(caller).await?.is_none();
        if anonymous && self.auth.is_enabled() {
            return Err(Error::UserEmpty);
        }
        Ok(())
    }

    /// Checks that the caller has the root role. Always passes while auth is disabled.
    /// Fails with [`Error::InvalidAuthToken`], [`Error::UserEmpty`], [`Error::PermissionDenied`],
    /// [`Error::AuthOldRevision`].
    pub async fn admin(&self, caller: &Caller) -> Result<(), Error> {
        let who = self.who(caller).await?.unwrap_or_default();
        self.auth.is_admin(&who)
    }

    pub(crate) fn request_limit(&self) -> Duration {
        Duration::from_secs(5) + 2 * self.config.election_timeout()
    }

    /// Waits until all entries committed before this call are applied locally.
    /// Fails with [`Error::LeaderChanged`], [`Error::Timeout`], [`Error::Stopped`], [`Error::TooManyRequests`].
    pub async fn barrier(&self) -> Result<(), Error> {
        let applied = async {
            // The raft thread batches all waiting reads into one request, like etcd's linearizableReadLoop.
            let index = self.node().read_index().await?;
            self.node().wait_applied(index).await;
            Ok(())
        };
        let limit = self.request_limit();
        let applied = tokio::time::timeout(limit, applied).await;
        applied.unwrap_or(Err(Error::Timeout))
    }

    pub fn next_id(&self) -> u64 {
        self.waiters.next_id()
    }

    /// Waits until this member has had no leader for three election timeouts. Streams that require a leader
    /// are then closed.
    pub async fn leader_lost(&self) {
        self.leadership.lost().await;
    }

    /// Waits until a shutdown is requested, and returns the reason.
    pub async fn ending(&self) -> Ending {
        let mut ending = self.ending.subscribe();
        let why = ending.wait_for(Option::is_some).await;
        // The sender lives as long as the server.
        why.ok().and_then(|why| *why).unwrap_or(Ending::Asked)
    }

    /// Requests a shutdown. Only the first reason is kept.
    pub fn end(&self, why: Ending) {
        self.ending.send_if_modified(|ending| {
            let first = ending.is_none();
            ending.get_or_insert(why);
            first
        });
    }

    fn node(&self) -> &Node {
        self.node.get().expect("the raft node has started")
    }
}
