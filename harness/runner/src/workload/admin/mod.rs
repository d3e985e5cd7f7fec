//! Sends the harness's own requests: for setup, for the nemesis and for the final checks. They are recorded with
//! their responses as observations, not as client traffic.

mod client_auth;
mod connections;
mod joins;
mod large;
mod leftovers;
mod readiness;
mod responsiveness;
mod retries;
mod sending;
mod status;
mod step_requests;
mod tokens;

use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::bail;
use checker::history::{AuthRequest, ClusterRequest, Purpose, Request, Response};
use client::recorder::Recorder;
use tokio::sync::Mutex;

use self::client_auth::ClientAuth;
use self::connections::Callers;
use self::leftovers::Leftovers;
pub(crate) use self::readiness::ready_read;
pub(crate) use self::responsiveness::Responsiveness;
pub(crate) use self::sending::{Delivery, Sender};
pub use self::step_requests::is_unavailable;
pub(crate) use self::step_requests::{StepRequests, failure_of};
use crate::cluster::Cluster;
use crate::workload::preload::Preloaded;
use crate::workload::traffic::cues::Cues;
use crate::workload::traffic::recent_writes::RecentWrites;

pub(crate) const ASK_LIMIT: Duration = Duration::from_secs(5);

/// The timeout of requests that move much data: defragmentation, snapshots, and each batch or page of large data.
const FULL_SCAN_LIMIT: Duration = Duration::from_secs(30);

const POLL: Duration = Duration::from_millis(50);

/// For each user and prefix whose permission a step has changed, whether it is certainly granted.
type Permissions = BTreeMap<(String, String), bool>;

/// Sends the harness's requests to members, as root if auth is enabled. Clones share connections and tokens.
#[derive(Clone)]
pub struct Admin {
    cluster: Cluster,
    recorder: Recorder,
    auth_on: Arc<AtomicBool>,
    client_auth: Arc<ClientAuth>,
    callers: Callers,
    token_issuers: Arc<std::sync::Mutex<tokens::TokenIssuers>>,
    permissions: Arc<Mutex<Permissions>>,
    left: Leftovers,
    recent_writes: Arc<RecentWrites>,
    cues: Arc<Cues>,
    last_leader: Arc<AtomicU64>,
    /// The number of comparisons of members that have begun.
    comparisons: Arc<AtomicU32>,
    /// The running voters that failed the liveness probes, if any did.
    failed_liveness: Arc<OnceLock<BTreeMap<String, Responsiveness>>>,
    preloaded: Arc<OnceLock<Preloaded>>,
    /// The member that receives the requests which any voter could serve.
    via: Option<String>,
    /// The step to which the requests belong.
    step: Option<StepRequests>,
}

/// The harness's view of auth at one time.
pub(crate) struct AuthState {
    is_on: bool,
    permissions: Permissions,
    passwords: HashMap<String, String>,
}

impl Admin {
    pub fn new(cluster: Cluster, recorder: Recorder) -> Self {
        Self {
            cluster,
            recorder,
            auth_on: Arc::default(),
            client_auth: Arc::default(),
            callers: Arc::default(),
            token_issuers: Arc::default(),
            permissions: Arc::default(),
            left: Leftovers::default(),
            recent_writes: Arc::default(),
            cues: Arc::default(),
            last_leader: Arc::default(),
            comparisons: Arc::default(),
            failed_liveness: Arc::default(),
            preloaded: Arc::default(),
            via: None,
            step: None,
        }
    }

    /// Returns a clone with its own connections, so that its requests do not block those of other tasks.
    pub fn apart(&self) -> Self {
        Self {
            callers: Arc::default(),
            token_issuers: Arc::default(),
            ..self.clone()
        }
    }

    /// Returns a clone that sends to this member the requests which any voter could serve.
    pub(crate) fn via(&self, member: &str) -> Self {
        Self {
            via: Some(member.to_owned()),
            ..self.clone()
        }
    }

    /// The members to which a request for any voter is sent.
    pub(crate) async fn receivers(&self) -> Vec<String> {
        match &self.via {
            Some(member) => vec![member.clone()],
            None => self.cluster.roster().serving().await,
        }
    }

    pub(crate) async fn auth_state(&self) -> AuthState {
        AuthState {
            is_on: self.auth_is_on(),
            permissions: self.permissions().await.clone(),
            passwords: self.passwords().clone(),
        }
    }

    pub(crate) async fn set_auth_state(&self, state: &AuthState) {
        self.auth_on.store(state.is_on, Ordering::SeqCst);
        self.permissions().await.clone_from(&state.permissions);
        self.passwords().clone_from(&state.passwords);
    }

    pub fn cluster(&self) -> &Cluster {
        &self.cluster
    }

    pub fn recorder(&self) -> &Recorder {
        &self.recorder
    }

    /// The lasting changes that fault steps may have made to the store.
    pub fn left(&self) -> &Leftovers {
        &self.left
    }

    pub(crate) async fn permissions(&self) -> tokio::sync::MutexGuard<'_, Permissions> {
        self.permissions.lock().await
    }

    pub(crate) fn next_comparison(&self) -> u32 {
        self.comparisons.fetch_add(1, Ordering::Relaxed)
    }

    pub(crate) fn auth_is_on(&self) -> bool {
        self.auth_on.load(Ordering::SeqCst)
    }

    /// The cues that the requests of steps give to clients.
    pub(crate) fn cues(&self) -> Arc<Cues> {
        self.cues.clone()
    }

    /// The list to which the writes of steps are added.
    pub(crate) fn recent_writes(&self) -> Arc<RecentWrites> {
        self.recent_writes.clone()
    }

    /// Learns the member IDs from MemberList. Fails if no voter responds in time.
    pub async fn learn_members(&self, limit: Duration) -> anyhow::Result<()> {
        let request = Request::Cluster(ClusterRequest::List { linearizable: true });
        match self.insist(Purpose::Setup, request, limit).await? {
            Response::Cluster { members, .. } => self.cluster.roster().learn_ids(&members).await,
            other => bail!("MemberList returned {other:?}"),
        }
    }

    pub async fn change_auth(
        &self,
        purpose: Purpose,
        change: AuthRequest,
        limit: Duration,
    ) -> anyhow::Result<()> {
        let on = match &change {
            AuthRequest::Enable => Some(true),
            AuthRequest::Disable => Some(false),
            _ => None,
        };
        let change = Request::Auth(change);
        let done = api::errors::is_auth_changed_already;
        self.insist_or_find_done(purpose, change, limit, None, done)
            .await?;
        if let Some(on) = on {
            self.auth_on.store(on, Ordering::SeqCst);
        }
        Ok(())
    }
}
