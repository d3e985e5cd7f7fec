//! Sends the harness's own requests: for setup, for the nemesis and for the final checks. They are recorded with
//! their responses as observations, not as client traffic.

mod client_auth;
mod joins;
mod large;
mod leftovers;
mod responsiveness;
mod step_requests;
mod tokens;

use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

use anyhow::{anyhow, bail};
use checker::history::{
    AuthRequest, Bytes, ClusterRequest, MaintenanceRequest, Outcome, Purpose, RangeRequest,
    Request, Response, StatusResponse,
};
use checker::run::{Class, class_of, error_text, is_last_word};
use client::calls::Call;
use client::recorder::Recorder;
use client::rpc::{Credentials, Session};
use tokio::sync::Mutex;

use self::client_auth::ClientAuth;
use self::leftovers::Leftovers;
pub(crate) use self::responsiveness::Responsiveness;
use self::step_requests::RetryTimer;
#[doc(hidden)]
pub use self::step_requests::is_unavailable;
pub(crate) use self::step_requests::{StepRequests, failure_of};
use crate::cluster::{Cluster, MemberEnded};
use crate::workload::preload::Preloaded;
use crate::workload::traffic::cues::Cues;
use crate::workload::traffic::recent_writes::RecentWrites;

pub const ASK_LIMIT: Duration = Duration::from_secs(5);

/// The timeout of requests that move much data: defragmentation, snapshots, and each batch or page of large data.
const FULL_SCAN_LIMIT: Duration = Duration::from_secs(30);

const POLL: Duration = Duration::from_millis(50);

/// The sessions by member, user and number of restores before they began.
type Sessions = Arc<Mutex<HashMap<(String, String, u64), Arc<Mutex<Session>>>>>;

/// For each user and prefix whose permission a step has changed, whether it is certainly granted.
type Permissions = BTreeMap<(String, String), bool>;

/// Sends the harness's requests to members, as root if auth is enabled. Clones share sessions.
#[derive(Clone)]
pub struct Admin {
    cluster: Cluster,
    recorder: Recorder,
    auth_on: Arc<AtomicBool>,
    client_auth: Arc<ClientAuth>,
    sessions: Sessions,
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

/// The circumstances with which a request is recorded.
#[derive(Clone, Copy)]
pub(crate) struct Sender<'a> {
    pub(crate) purpose: Purpose,
    pub(crate) round: u32,
    pub(crate) member: &'a str,
    pub(crate) user: Option<&'a str>,
}

/// How one request is sent, and the details of its result that the records omit.
#[derive(Default)]
pub(crate) struct Delivery {
    /// Replaces the usual timeout.
    pub(crate) limit: Option<Duration>,
    /// The exact message to send, instead of one built from the recorded request.
    pub(crate) encoded: Option<(Call, Vec<u8>)>,
    /// Records the request in the history under this client ID, instead of as an observation.
    pub(crate) client: Option<u32>,
    /// Part of an error that is the result, even if it is about the token. Any other such error leads to a new login and a retry.
    pub(crate) expected_error: Option<String>,
    /// The response to `encoded`.
    pub(crate) responses: Vec<Vec<u8>>,
    /// Whether the outcome is that of a failed login, and not of the request.
    pub(crate) has_failed_login: bool,
}

pub(crate) fn ready_read() -> Request {
    Request::Range(RangeRequest {
        key: Bytes::from("gauntlet/ready"),
        ..Default::default()
    })
}

impl Admin {
    pub fn new(cluster: Cluster, recorder: Recorder) -> Self {
        Self {
            cluster,
            recorder,
            auth_on: Arc::default(),
            client_auth: Arc::default(),
            sessions: Arc::default(),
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
            sessions: Arc::default(),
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
            None => self.cluster.serving().await,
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

    pub fn auth_is_on(&self) -> bool {
        self.auth_on.load(Ordering::SeqCst)
    }

    /// The member's ID, or 0 if it is unknown. On a store that lists no members, it is taken from Status.
    pub(crate) async fn member_id(&self, member: &str) -> anyhow::Result<u64> {
        let listed = self.cluster.id(member).await;
        if listed != 0 {
            return Ok(listed);
        }
        let status = self.status(Purpose::Watchdog, 0, member).await?;
        Ok(status.map_or(0, |status| status.header.member_id))
    }

    async fn session(&self, member: &str, user: &str) -> anyhow::Result<Arc<Mutex<Session>>> {
        let mut sessions = self.sessions.lock().await;
        let key = (
            member.to_owned(),
            user.to_owned(),
            self.cluster.restores().load(Ordering::Relaxed),
        );
        if let Some(session) = sessions.get(&key) {
            return Ok(session.clone());
        }
        let session = Arc::new(Mutex::new(Session::new(
            &self.cluster.endpoint(member).await?,
        )?));
        let known = self.cluster.names_with_removed().await;
        sessions.retain(|(member, _, restores), _| known.contains(member) && *restores == key.2);
        sessions.insert(key, session.clone());
        Ok(session)
    }

    /// Sends a request to a member, as root if auth is enabled. Fails if the recorder has stopped or the member does
    /// not exist. An error response is returned as an [`Outcome`].
    pub async fn ask(
        &self,
        purpose: Purpose,
        round: u32,
        member: &str,
        request: Request,
    ) -> anyhow::Result<Outcome> {
        let user = || self.auth_is_on().then_some("root");
        if self.clients_may_change_auth() {
            let outcome = self
                .ask_as(purpose, round, member, user(), request.clone())
                .await?;
            if !self.learn_auth_state(&outcome) {
                return Ok(outcome);
            }
        }
        self.ask_as(purpose, round, member, user(), request).await
    }

    /// Sends a request as `user`, authenticating first if there is no cached token. If the member rejects the token
    /// as invalid, it is renewed once, since members lose tokens on restart. Both attempts are recorded.
    pub async fn ask_as(
        &self,
        purpose: Purpose,
        round: u32,
        member: &str,
        user: Option<&str>,
        request: Request,
    ) -> anyhow::Result<Outcome> {
        let sender = Sender {
            purpose,
            round,
            member,
            user,
        };
        self.deliver(sender, request, &mut Delivery::default())
            .await
    }

    /// Like [`Admin::ask_as`], with control over how the request is sent.
    pub(crate) async fn deliver(
        &self,
        sender: Sender<'_>,
        request: Request,
        delivery: &mut Delivery,
    ) -> anyhow::Result<Outcome> {
        let Sender {
            round,
            member,
            user,
            ..
        } = sender;
        let session = self.session(member, user.unwrap_or_default()).await?;
        let Some(user) = user else {
            // Without a token there is no session state to update, so the lock need not be held during the request.
            let mut own = session.lock().await.clone();
            return self.deliver_on(&mut own, sender, request, delivery).await;
        };
        for renewed in [false, true] {
            // The lock is not held during the request either, since steps that overlap it use the same session.
            let mut own = {
                let mut session = session.lock().await;
                if renewed {
                    session.forget_token();
                }
                if !session.has_token() {
                    let outcome = self.authenticate(&mut session, round, member, user).await?;
                    if outcome.response().is_none() {
                        delivery.has_failed_login = true;
                        return Ok(outcome);
                    }
                }
                session.clone()
            };
            let outcome = self
                .deliver_on(&mut own, sender, request.clone(), delivery)
                .await?;
            match &outcome {
                Outcome::Error { code, message, .. }
                    if !renewed
                        && delivery
                            .expected_error
                            .as_ref()
                            .is_none_or(|text| !message.contains(text))
                        && (api::errors::is_invalid_auth_token(*code, message)
                            || api::errors::is_auth_old_revision(*code, message)) => {}
                _ => return Ok(outcome),
            }
        }
        unreachable!("the second attempt returns")
    }

    /// Authenticates as `user` with the password that the harness assigns to `owner`, and caches the token.
    pub async fn log_in(
        &self,
        purpose: Purpose,
        round: u32,
        member: &str,
        (user, owner): (&str, &str),
    ) -> anyhow::Result<Outcome> {
        let session = self.session(member, user).await?;
        let mut session = session.lock().await;
        session.forget_token();
        let password = Credentials::of(owner).password_name();
        let request = Request::Authenticate {
            user: user.to_owned(),
            password,
        };
        self.send(&mut session, purpose, round, member, None, request)
            .await
    }

    /// Sends a request with `user`'s cached token, however old it is. Does nothing if there is no token.
    pub async fn ask_with_old_token(
        &self,
        member: &str,
        user: &str,
        request: Request,
    ) -> anyhow::Result<()> {
        let session = self.session(member, user).await?;
        let mut session = session.lock().await;
        if session.has_token() {
            let purpose = Purpose::AuthOutdated;
            self.send(&mut session, purpose, 0, member, Some(user), request)
                .await?;
        }
        Ok(())
    }

    /// Sends a request with `user`'s cached token, and does not log in again if the member rejects it.
    pub(crate) async fn ask_with_cached_token(
        &self,
        purpose: Purpose,
        member: &str,
        user: &str,
        request: Request,
    ) -> anyhow::Result<Outcome> {
        let session = self.session(member, user).await?;
        let mut session = session.lock().await;
        self.send(&mut session, purpose, 0, member, Some(user), request)
            .await
    }

    /// Opens a separate connection with a small flow-control window, as root if auth is enabled. Fails if the member does
    /// not respond on it.
    pub(crate) async fn open_slow_session(&self, member: &str) -> anyhow::Result<Session> {
        self.connect(
            member,
            Session::with_small_window(&self.cluster.endpoint(member).await?)?,
        )
        .await
    }

    /// Connects a new session to a member, as root if auth is enabled.
    pub(crate) async fn connect(
        &self,
        member: &str,
        mut session: Session,
    ) -> anyhow::Result<Session> {
        let request = if self.auth_is_on() {
            Request::Authenticate {
                user: "root".into(),
                password: Credentials::of("root").password_name(),
            }
        } else {
            Request::Maintenance(MaintenanceRequest::Status)
        };
        let outcome = self
            .send(&mut session, Purpose::Watchdog, 0, member, None, request)
            .await?;
        anyhow::ensure!(
            outcome.response().is_some(),
            "cannot connect to {member}: {}",
            checker::run::error_text(&outcome)
        );
        Ok(session)
    }

    /// Sends a request with a token that no member issued.
    pub async fn ask_with_forged_token(
        &self,
        member: &str,
        token: &'static str,
        request: Request,
    ) -> anyhow::Result<()> {
        let mut session = Session::new(&self.cluster.endpoint(member).await?)?;
        session.take_token(token);
        let purpose = Purpose::AuthOutdated;
        self.send(&mut session, purpose, 0, member, Some("root"), request)
            .await?;
        Ok(())
    }

    async fn send(
        &self,
        session: &mut Session,
        purpose: Purpose,
        round: u32,
        member: &str,
        user: Option<&str>,
        request: Request,
    ) -> anyhow::Result<Outcome> {
        let sender = Sender {
            purpose,
            round,
            member,
            user,
        };
        self.deliver_on(session, sender, request, &mut Delivery::default())
            .await
    }

    async fn deliver_on(
        &self,
        session: &mut Session,
        sender: Sender<'_>,
        mut request: Request,
        delivery: &mut Delivery,
    ) -> anyhow::Result<Outcome> {
        let Sender {
            purpose,
            round,
            member,
            user,
        } = sender;
        if delivery.encoded.is_none() {
            self.use_changed_password(session, &mut request);
        }
        let id = self.recorder.reserve_id();
        let scan = self.scan_for(id, purpose, &request);
        let limit = if scan.is_some() && purpose != Purpose::List {
            FULL_SCAN_LIMIT
        } else {
            self.time_limit(&request)
        };
        let limit = delivery
            .limit
            .or(self.shortened_limit(member, &request))
            .unwrap_or(limit);
        let changed = (purpose == Purpose::Nemesis).then(|| request.clone());
        if let Some(changed) = &changed {
            self.cues.note_sent(changed);
        }
        if let Some(step) = &self.step {
            step.note_request(purpose, member, &request);
        }
        let client = delivery.client;
        let send = async |request: &Request| match (scan, delivery.encoded.clone()) {
            (Some(scan), _) => Box::pin(scan.run(session, &self.recorder, limit)).await,
            (None, Some((call, message))) => {
                Box::pin(session.call_encoded(call, message, limit, &mut delivery.responses)).await
            }
            (None, None) => session.call(request, limit).await,
        };
        let outcome = match client {
            Some(client) => {
                self.recorder
                    .operation(client, member, user, request, send)
                    .await?
            }
            None => {
                self.recorder
                    .ask_with_id(id, (purpose, round), member, user, request, send)
                    .await?
            }
        };
        if let Some(Response::Status(status)) = outcome.response() {
            self.cluster
                .note_data_bytes(status.db_size.try_into().unwrap_or(0));
        }
        if let Some(step) = &self.step {
            step.note_failure(sender.purpose, &outcome);
        }
        if let Some(changed) = changed {
            self.left.note(&changed, &outcome);
            if let Some(step) = &self.step {
                step.note_outcome(&changed, &outcome);
            }
            if let Some(response) = outcome.response() {
                self.recent_writes.add(&changed, response);
            }
        }
        Ok(outcome)
    }

    /// The cues that the requests of steps give to clients.
    pub(crate) fn cues(&self) -> Arc<Cues> {
        self.cues.clone()
    }

    /// The list to which the writes of steps are added.
    pub(crate) fn recent_writes(&self) -> Arc<RecentWrites> {
        self.recent_writes.clone()
    }

    pub(crate) fn time_limit(&self, request: &Request) -> Duration {
        use MaintenanceRequest::{Defragment, Hash, HashKv, Snapshot};
        let allowance = self.cluster.time_allowance();
        match request {
            Request::Maintenance(Defragment | Snapshot) => FULL_SCAN_LIMIT + allowance,
            Request::Maintenance(Hash | HashKv { .. })
            | Request::Compact { physical: true, .. } => ASK_LIMIT + allowance,
            _ => ASK_LIMIT,
        }
    }

    /// Retries a request on each serving voter in turn until it succeeds. Fails after `limit`, or immediately on an
    /// error that a retry would not change.
    pub async fn insist(
        &self,
        purpose: Purpose,
        request: Request,
        limit: Duration,
    ) -> anyhow::Result<Response> {
        let response = self
            .insist_or_find_done(purpose, request, limit, None, |_, _| false)
            .await?;
        response.ok_or_else(|| {
            anyhow!("the first attempt of a request was rejected as if it had already been applied")
        })
    }

    /// Like [`Admin::insist`], for requests that are not idempotent. `done` recognises the error that means "already
    /// applied". If that error follows an attempt with an unknown outcome, the earlier attempt took effect, and the
    /// result is `None`. No request is sent to the member `avoid`, unless a step has chosen it.
    pub async fn insist_or_find_done(
        &self,
        purpose: Purpose,
        request: Request,
        limit: Duration,
        avoid: Option<&str>,
        done: fn(i32, &str) -> bool,
    ) -> anyhow::Result<Option<Response>> {
        let has_taken_effect = || std::future::ready(Ok(false));
        self.retry(purpose, request, limit, avoid, done, has_taken_effect)
            .await
    }

    /// Like [`Admin::insist_or_find_done`]. Once an attempt has had an unknown outcome, also ends if `has_taken_effect`.
    async fn retry<F: Future<Output = anyhow::Result<bool>>>(
        &self,
        purpose: Purpose,
        request: Request,
        limit: Duration,
        avoid: Option<&str>,
        done: fn(i32, &str) -> bool,
        has_taken_effect: impl Fn() -> F,
    ) -> anyhow::Result<Option<Response>> {
        let mut timer = RetryTimer::start(limit);
        let mut last = String::from("every voter is down, paused or partitioned: heal one first");
        let mut unknown = false;
        for round in 0.. {
            // A member that was asked to remove itself may exit without a response.
            let is_chosen = self.via.is_some() && !(unknown && self.via.as_deref() == avoid);
            let members = if is_chosen {
                self.receivers().await
            } else {
                self.cluster.serving().await
            };
            for member in members {
                if !is_chosen && avoid == Some(member.as_str()) {
                    continue;
                }
                if unknown && has_taken_effect().await? {
                    return Ok(None);
                }
                match self.ask(purpose, round, &member, request.clone()).await? {
                    Outcome::Ok { response } => return Ok(Some(response)),
                    Outcome::Error { code, message, .. } if unknown && done(code, &message) => {
                        return Ok(None);
                    }
                    rejected if is_last_word(&request, &rejected) => {
                        bail!("{member} rejected the request: {}", error_text(&rejected));
                    }
                    failed => {
                        unknown |= class_of(&request, &failed) == Class::Unknown;
                        last = format!("{member}: {}", error_text(&failed));
                    }
                }
            }
            self.cluster.ensure_quorum_alive().await?;
            if self.is_overdue(&mut timer).await? {
                break;
            }
            tokio::time::sleep(POLL).await;
        }
        bail!("failed for {} s; last error: {last}", limit.as_secs())
    }

    /// Waits up to `limit` until a member serves requests. A voter must respond to a linearizable read, or reject it
    /// with an auth error, which happens after the read index is confirmed. A learner must respond to Status. The limit
    /// grows with the data. Fails at once, with the reason, if the member crashes. A failed join is retried.
    pub async fn wait_ready(&self, member: &str, limit: Duration) -> anyhow::Result<()> {
        let limit = limit + self.cluster.time_allowance();
        self.poll_until_ready(member, limit).await?;
        self.cluster.mark_served(member).await
    }

    /// Sends one linearizable read to a member with changed files, to notice that it serves if no step waits for that.
    pub(crate) async fn probe_recovery(&self, member: &str) -> anyhow::Result<()> {
        if self.cluster.may_recover_by_serving(member).await {
            let outcome = self.ask(Purpose::Ready, 0, member, ready_read()).await?;
            if outcome.response().is_some() {
                self.cluster.mark_served(member).await?;
            }
        }
        Ok(())
    }

    /// Like [`Admin::wait_ready`], for a member that the plan may keep from starting. If it has exited for that reason,
    /// returns a description.
    pub(crate) async fn wait_ready_or_exit(
        &self,
        member: &str,
        limit: Duration,
    ) -> anyhow::Result<Option<String>> {
        let exit = async {
            loop {
                tokio::time::sleep(POLL).await;
                if let Some(exit) = self.cluster.planned_exit(member).await {
                    return exit;
                }
            }
        };
        tokio::select! {
            ready = self.wait_ready(member, limit) => match ready {
                Ok(()) => Ok(None),
                Err(error) => self.cluster.planned_exit(member).await.map(Some).ok_or(error),
            },
            exit = exit => Ok(Some(exit)),
        }
    }

    async fn poll_until_ready(&self, member: &str, limit: Duration) -> anyhow::Result<()> {
        let mut timer = RetryTimer::start(limit);
        let voter = self
            .cluster
            .voters()
            .await
            .iter()
            .any(|name| name == member);
        let request = if voter {
            ready_read()
        } else {
            Request::Maintenance(MaintenanceRequest::Status)
        };
        for round in 0.. {
            let last = match self
                .ask(Purpose::Ready, round, member, request.clone())
                .await?
            {
                Outcome::Ok { .. } => return Ok(()),
                Outcome::Error { code, message, .. } => {
                    if api::errors::is_invalid_auth_token(code, &message)
                        || api::errors::is_permission_denied(code, &message)
                        || self.is_locked_out(code, &message)
                        // With auth, Status needs a login. A learner rejects it, and no voter may be serving.
                        || !voter && message.contains("not supported for learner")
                    {
                        return Ok(());
                    }
                    format!("code {code}: {message}")
                }
            };
            match self.cluster.unexpected_end(member).await {
                Some(MemberEnded::Unheard { .. }) => {
                    Box::pin(self.retry_failed_join(member)).await?
                }
                Some(end) => return Err(end.into()),
                None => {}
            }
            self.cluster.ensure_alive(member).await?;
            if self.cluster.was_removed(member).await {
                bail!("{member} has been removed from the cluster");
            }
            if self.is_overdue(&mut timer).await? {
                self.cluster.mark_hung(member).await;
                bail!(
                    "{member} did not serve within {} s; last error: {last}",
                    limit.as_secs()
                );
            }
            tokio::time::sleep(POLL).await;
        }
        unreachable!("the loop ends by return")
    }

    pub async fn status(
        &self,
        purpose: Purpose,
        round: u32,
        member: &str,
    ) -> anyhow::Result<Option<StatusResponse>> {
        if !self.cluster.permits_status() {
            return Ok(None);
        }
        let request = Request::Maintenance(MaintenanceRequest::Status);
        Ok(match self.ask(purpose, round, member, request).await? {
            Outcome::Ok {
                response: Response::Status(status),
            } => {
                self.cluster.note_cluster_id(status.header.cluster_id);
                if status.leader != 0 {
                    self.last_leader.store(status.leader, Ordering::Relaxed);
                }
                Some(*status)
            }
            _ => None,
        })
    }

    /// Returns the leader's name according to the first voter that knows a leader. Fails like [`Admin::ask`], or if
    /// no voter knows a leader within `limit`.
    pub async fn leader(&self, limit: Duration) -> anyhow::Result<String> {
        let start = Instant::now();
        for round in 0.. {
            for member in self.cluster.serving().await {
                if let Some(status) = self.status(Purpose::Watchdog, round, &member).await?
                    && let Some(name) = self.cluster.name_of(status.leader).await
                {
                    return Ok(name);
                }
            }
            self.cluster.ensure_quorum_alive().await?;
            if start.elapsed() > limit {
                break;
            }
            tokio::time::sleep(POLL).await;
        }
        bail!("no leader within {} s", limit.as_secs())
    }

    /// Resolves a step's `leader` target. If faults leave no quorum to elect a leader, returns the last known leader.
    pub async fn leader_or_last(&self, limit: Duration) -> anyhow::Result<String> {
        let (serving, voters) = (self.cluster.serving().await, self.cluster.voters().await);
        if 2 * serving.len() <= voters.len() {
            let last_leader = self.last_leader.load(Ordering::Relaxed);
            if let Some(name) = self.cluster.name_of(last_leader).await {
                return Ok(name);
            }
        }
        self.leader(limit).await
    }

    /// Like [`Admin::leader_or_last`], but waits for the successor of a leader that is down, if one can be elected.
    pub(crate) async fn running_leader_or_last(&self, limit: Duration) -> anyhow::Result<String> {
        let start = Instant::now();
        loop {
            let leader = self.leader_or_last(limit).await?;
            if self.cluster.is_running(&leader).await || !self.cluster.has_quorum().await {
                return Ok(leader);
            }
            if start.elapsed() > limit {
                bail!(
                    "{leader} is down, and has no successor after {} s",
                    limit.as_secs()
                );
            }
            tokio::time::sleep(POLL).await;
        }
    }

    /// Waits until a member's applied index reaches the highest that another voter had when the wait began, or
    /// it crashes.
    pub async fn wait_caught_up(
        &self,
        purpose: Purpose,
        member: &str,
        limit: Duration,
    ) -> anyhow::Result<bool> {
        let start = Instant::now();
        let mut goal = None;
        for round in 0.. {
            if goal.is_none() {
                for voter in self.cluster.serving().await {
                    if voter != member
                        && let Some(status) = self.status(purpose, round, &voter).await?
                    {
                        goal = goal.max(Some(status.raft_applied_index));
                    }
                }
            }
            let own = self.status(purpose, round, member).await?;
            let alone = self.cluster.voters().await.len() <= 1;
            match (goal, own) {
                (Some(goal), Some(own)) if own.raft_applied_index >= goal => return Ok(true),
                (None, Some(_)) if alone => return Ok(true),
                _ => {}
            }
            if start.elapsed() > limit || self.cluster.ensure_alive(member).await.is_err() {
                return Ok(false);
            }
            tokio::time::sleep(POLL).await;
        }
        unreachable!("the loop ends by return")
    }

    /// Learns the member IDs from MemberList. Fails if no voter responds in time.
    pub async fn learn_members(&self, limit: Duration) -> anyhow::Result<()> {
        let request = Request::Cluster(ClusterRequest::List { linearizable: true });
        match self.insist(Purpose::Setup, request, limit).await? {
            Response::Cluster { members, .. } => self.cluster.learn_ids(&members).await,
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
