//! Sends one client's requests, and records those that the history format can represent.

mod callers;
mod gateway;
mod reply;
mod status;
mod watches;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use crate::workload::admin::Admin;
use anyhow::Context as _;
use api::pb::etcdserverpb as pb;
use checker::history::{FaultAction, FaultPhase};
use client::caller::{Caller, is_token_outdated};
use client::calls::{Call, GrpcService};
use client::connect::HttpClient;
use client::recorder::Recorder;
use client::rpc::{Credentials, Session, Until, recorded};
use failpoints::ports::PortLease;
use prost::Message as _;
use scenarios::plan::Plan;
use scenarios::stores::Feature;
use serde_json::Value;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tonic::Status;

use self::callers::Sender;
use self::gateway::GatewayRequest;
use self::reply::{RawResponse, Reply, definite, is_broken, is_served, is_unknown};
pub(crate) use self::status::SessionStatus;
use crate::judging::twin::{Responses, TwinResponse};
use crate::run::requests::CheckMode;
use crate::run::requests::support::{Support, has_gateway};
use crate::sequence::{Line, Placeholders, Sequence};

/// How long a stream must be silent to count as drained.
pub(crate) const QUIET: Duration = Duration::from_millis(30);
/// How long a process may take to exit after its connections close.
const END_LIMIT: Duration = Duration::from_millis(500);
pub(crate) const POLL: Duration = Duration::from_millis(3);

/// Statistics by gRPC method: the numbers of accepted, rejected and timed-out requests, and their total time in
/// microseconds.
pub type Tally = BTreeMap<String, [u64; 4]>;

/// Whether the history contains every request that modified keys or permissions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HistoryState {
    Complete,
    /// A write that the history cannot represent is in flight. If the store rejects it, the history is still complete.
    Unsure,
    Incomplete,
}

pub(crate) struct SessionState {
    pub(crate) recorder: Recorder,
    pub(crate) clients: u32,
    pub(crate) support: Support,
    has_gateway: bool,
    /// Whether requests encode empty fields explicitly, with length 0, instead of omitting them.
    pub(crate) empty_fields: bool,
    pub(crate) status: Mutex<SessionStatus>,
    pub(crate) names: Mutex<Placeholders>,
    pub(crate) tally: Mutex<Tally>,
    pub(crate) timed_out: Mutex<Vec<Line>>,
    pub(crate) complete: watch::Sender<HistoryState>,
    /// The index under which the next fault is recorded.
    next_step: AtomicUsize,
    /// The indexes of the sequence's lines that were sent, in sending order.
    pub(crate) sent: Mutex<Vec<usize>>,
    /// The number of those that were skipped, because the store or the cluster's state rules them out.
    pub(crate) skipped: AtomicUsize,
    /// The indexes of the requests that the store accepted or rejected.
    pub(crate) served: Mutex<BTreeSet<usize>>,
    /// The responses, if they are to be compared with those of a second run of the sequence.
    pub(crate) responses: Option<Mutex<Responses>>,
    /// Each user's current password. Passwords come from a fixed set of credentials, so the entry names one of those.
    pub(crate) passwords: Mutex<HashMap<String, Credentials>>,
    pub(crate) stop: watch::Sender<bool>,
    pub(crate) watches: Mutex<JoinSet<()>>,
    /// Reserved ports that nothing listens on.
    ports: Vec<PortLease>,
}

impl SessionState {
    pub(crate) fn new(
        plan: &Plan,
        admin: &Admin,
        sequence: &Sequence,
        mode: CheckMode,
        support: Support,
    ) -> anyhow::Result<Self> {
        let setup = &sequence.setup;
        let ports = (0..3).map(|_| failpoints::ports::lease());
        let state = Self {
            recorder: admin.recorder().clone(),
            clients: setup.clients,
            support,
            has_gateway: has_gateway(plan),
            empty_fields: setup.empty_fields,
            status: Mutex::new(SessionStatus::new(setup.members)),
            names: Mutex::default(),
            tally: Mutex::default(),
            timed_out: Mutex::default(),
            complete: watch::Sender::new(HistoryState::Complete),
            next_step: AtomicUsize::new(plan.first_unplanned_step() + 1),
            sent: Mutex::default(),
            skipped: AtomicUsize::new(0),
            served: Mutex::default(),
            responses: (mode == CheckMode::Responses).then(Mutex::default),
            passwords: Mutex::default(),
            stop: watch::Sender::new(false),
            watches: Mutex::default(),
            ports: ports.collect::<Result<_, _>>()?,
        };
        for (number, port) in (1..).zip(&state.ports) {
            state.set(format!("port{number}"), port.port());
        }
        for (name, value) in [
            ("revision", 1),
            ("compacted", 0),
            ("modified", 1),
            ("added", 0),
        ] {
            state.set(name, value);
        }
        Ok(state)
    }

    pub(crate) fn status(&self) -> SessionStatus {
        *lock(&self.status)
    }

    pub(crate) fn next_step(&self) -> usize {
        self.next_step.fetch_add(1, Ordering::Relaxed)
    }

    /// Sets the value of a placeholder.
    pub(crate) fn set(&self, name: impl Into<String>, value: impl Into<i128>) {
        lock(&self.names).0.insert(name.into(), value.into());
    }

    pub(crate) fn set_history(&self, state: HistoryState) {
        if state == HistoryState::Incomplete {
            self.recorder.omit_own_requests();
        }
        self.complete.send_replace(state);
    }
}

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

pub(crate) struct Client {
    pub(crate) number: u32,
    pub(crate) admin: Admin,
    pub(crate) shared: Arc<SessionState>,
    sessions: HashMap<Sender, Caller>,
    /// The connections to the gateway, by member and certificate.
    gateways: HashMap<(String, String), HttpClient>,
    /// The client's watch streams, each with the number of its member.
    pub(crate) watches: Vec<(u32, mpsc::Sender<Vec<u8>>)>,
}

enum Transport<'a> {
    /// The encoded message.
    Grpc(Vec<u8>),
    Gateway(GatewayRequest<'a>),
}

/// The member that is expected to exit if `target` is removed. Removing the last voter must be rejected.
fn leaving_member(target: Option<String>, voters: &[String]) -> Option<String> {
    target.filter(|name| voters.iter().any(|voter| voter != name))
}

/// The mod revision of the key that a conditional write has written, or has read instead.
fn mod_revision(txn_response: &[u8]) -> Option<i64> {
    let response = pb::TxnResponse::decode(txn_response).ok()?;
    if response.succeeded {
        return Some(response.header?.revision);
    }
    match response.responses.first()?.response.as_ref()? {
        pb::response_op::Response::ResponseRange(range) => Some(range.kvs.first()?.mod_revision),
        _ => None,
    }
}

impl Client {
    pub(crate) fn new(number: u32, admin: &Admin, shared: &Arc<SessionState>) -> Self {
        Self {
            number,
            admin: admin.clone(),
            shared: shared.clone(),
            sessions: HashMap::new(),
            gateways: HashMap::new(),
            watches: Vec::new(),
        }
    }

    /// Sends these requests until the session is aborted or a request times out.
    pub(crate) async fn ask_each(&mut self, lines: Vec<(usize, &Line)>) -> anyhow::Result<()> {
        let mut lines = lines.iter();
        let keep_sending = |shared: &SessionState| {
            !shared.status().is_aborted() && lock(&shared.timed_out).is_empty()
        };
        while keep_sending(&self.shared)
            && let Some((number, line)) = lines.next()
        {
            lock(&self.shared.sent).push(*number);
            if self.is_unchecked(line) {
                self.shared.skipped.fetch_add(1, Ordering::Relaxed);
                // Both runs of a twin skip it, so that their later responses are still compared.
                if let Some(responses) = &self.shared.responses {
                    lock(responses).insert(*number, TwinResponse::Rejected("invalid".into()));
                }
                continue;
            }
            let Some(response) = self.send(line).await? else {
                self.shared.skipped.fetch_add(1, Ordering::Relaxed);
                continue;
            };
            if is_served(&response) {
                lock(&self.shared.served).insert(*number);
            }
            if let Some(responses) = &self.shared.responses {
                // A restart invalidates auth tokens by design, so both twins must log in again at the same points.
                if response.is_ok() && line.is_to(GrpcService::Auth) {
                    for caller in self.sessions.values_mut() {
                        caller.session.forget_token();
                    }
                }
                lock(responses)
                    .extend(definite(line, response).map(|response| (*number, response)));
            }
        }
        Ok(())
    }

    /// Whether a request is invalid in the current state, and the store is declared not to validate requests as etcd
    /// does.
    fn is_unchecked(&self, line: &Line) -> bool {
        let support = &self.shared.support;
        support.lacks(Feature::Validation)
            && line.call().is_some_and(|call| {
                let names = lock(&self.shared.names);
                support.is_unchecked(
                    call,
                    &names.fill(&line.request),
                    names.0["compacted"],
                    names.0["revision"],
                )
            })
    }

    /// Whether a request has timed out, and its cause has not been examined yet.
    pub(crate) fn has_timed_out(&self) -> bool {
        !lock(&self.shared.timed_out).is_empty()
    }

    /// Sends a read-only request, and returns its response as JSON.
    pub(crate) async fn read(&mut self, line: &Line) -> anyhow::Result<Option<Value>> {
        let call = line
            .call()
            .context("internal error: a fault step was passed to the client as a request")?;
        let response = self.ask(line).await?;
        Ok(response.and_then(|messages| Some(call.decode(messages.first()?))))
    }

    pub(crate) async fn ask(&mut self, line: &Line) -> anyhow::Result<Option<Vec<Vec<u8>>>> {
        Ok(self.send(line).await?.and_then(Result::ok))
    }

    /// Sends a request, and records it if the history can represent it. Returns `None` for a skipped request, and no
    /// messages for a watch.
    async fn send(&mut self, line: &Line) -> anyhow::Result<Option<RawResponse>> {
        let call = line
            .call()
            .context("internal error: a fault step was passed to the client as a request")?;
        let Some(line) = &self.shared.support.fit(line) else {
            return Ok(None);
        };
        let status = self.shared.status();
        let lacks_gateway = line.gateway.is_some() && !self.shared.has_gateway;
        if lacks_gateway || status.skips(call, line.member, self.shared.clients) {
            return Ok(None);
        }
        if let Some(reply) = self.send_as_login(line).await? {
            return Ok(Some(reply.response));
        }
        let sender = Sender::of(line, status);
        let filled = lock(&self.shared.names).fill(&line.request);
        let message = if self.shared.empty_fields {
            call.encode_with_empty_fields(&filled)
        } else {
            call.encode(&filled)
        };
        let message = message.map_err(anyhow::Error::msg)?;
        if self.send_on_watch_stream(line, &message) {
            return Ok(Some(Ok(Vec::new())));
        }
        let caller = self.caller(&sender).await?;
        let request = recorded::request(call, &message);
        let was_complete = *self.shared.complete.borrow() == HistoryState::Complete;
        let is_opaque = request.is_none() && (call.writes() || call == Call::RoleGrantPermission);
        if is_opaque && self.shared.clients > 1 {
            // Other clients would observe a write that the history cannot represent.
            return Ok(None);
        }
        if is_opaque {
            self.shared.set_history(HistoryState::Unsure);
        }
        let id = match request.filter(|_| was_complete) {
            Some(request) => Some(caller.invoke(self.number, request).await?),
            None => None,
        };
        if call == Call::Watch {
            self.open_watch(caller.session, line.member, message, id)
                .await;
            return Ok(Some(Ok(Vec::new())));
        }
        let leaving = self.expect_removal(call, &filled).await?;
        let transport = match &line.gateway {
            Some(headers) => Transport::Gateway(GatewayRequest {
                http: self.gateway(&sender).await?,
                headers,
                body: &filled,
            }),
            None => Transport::Grpc(message),
        };
        let reply = self
            .exchange(&caller.session, call, line, transport)
            .await?;
        if is_opaque {
            // A rejected request has changed nothing, but a Lock or Election call may have granted a lease first.
            let is_complete = was_complete
                && !call.is_lock_or_election()
                && reply.response.is_err()
                && !reply.is_indefinite();
            self.shared.set_history(if is_complete {
                HistoryState::Complete
            } else {
                HistoryState::Incomplete
            });
        }
        if let Some(id) = id {
            caller.recorder().returned(id, reply.outcome(call)).await?;
        }
        let response = reply.response;
        self.update_cluster(call, &filled, leaving, &response)
            .await?;
        match &response {
            Ok(messages) => self.learn(call, line, &filled, messages),
            Err(status) => self.handle_error(status, &sender).await,
        }
        Ok(Some(response))
    }

    /// Sends a request and waits for its response. Counts it, and notes an unknown write.
    async fn exchange(
        &self,
        session: &Session,
        call: Call,
        line: &Line,
        transport: Transport<'_>,
    ) -> anyhow::Result<Reply> {
        let status = self.shared.status();
        // Known bugs' signatures look for a defragmentation among the steps.
        let step = (call == Call::Defragment).then(|| self.shared.next_step());
        self.record_defragmentation(step, line, FaultPhase::Begin)
            .await?;
        let until = match call {
            // The stream stays open, but one request has one response.
            _ if call.is_client_streaming() => Until::First,
            _ if call.is_open_ended() => Until::Quiet(QUIET),
            _ => Until::End,
        };
        let (limit, began) = (status.request_timeout(call, line), Instant::now());
        let reply = async {
            match transport {
                Transport::Grpc(message) => {
                    Reply::of(session.exchange(&call.path(), message, until).await)
                }
                Transport::Gateway(request) => request.send(call, session.token()).await,
            }
        };
        let reply = tokio::time::timeout(limit, reply).await;
        let reply = reply.unwrap_or_else(|_| Reply::timeout());
        self.record_defragmentation(step, line, FaultPhase::End)
            .await?;
        // A write to a single member that was killed cannot take effect later.
        let has_peers = status.members() > 1;
        if call.writes() && (reply.timed_out || is_broken(&reply.response) && has_peers) {
            lock(&self.shared.status).write_outcome_unknown();
        }
        self.count(call, line, &reply, began.elapsed());
        Ok(reply)
    }

    async fn record_defragmentation(
        &self,
        step: Option<usize>,
        line: &Line,
        phase: FaultPhase,
    ) -> anyhow::Result<()> {
        if let Some(step) = step {
            let action = FaultAction::Defragment.name();
            let targets = [format!("m{}", line.member)];
            let recorder = &self.shared.recorder;
            recorder.fault(step, action, &targets, phase, "").await?;
        }
        Ok(())
    }

    /// Updates the harness's member list after a request has removed or promoted a member.
    async fn update_cluster(
        &self,
        call: Call,
        request: &Value,
        leaving: Option<String>,
        response: &RawResponse,
    ) -> anyhow::Result<()> {
        let cluster = self.admin.cluster();
        // The removal may succeed without a response: a member that removes itself can exit before it responds.
        if let Some(leaving) = leaving.filter(|_| response.as_ref().err().is_none_or(is_unknown)) {
            cluster.removed(&leaving).await?;
            lock(&self.shared.status).abort();
        }
        if call == Call::MemberPromote
            && response.is_ok()
            && let Some(promoted) = self.named_in(request).await
        {
            cluster.roster().promoted(&promoted).await?;
        }
        Ok(())
    }

    /// Adds a request to the statistics, and notes an unexpected timeout.
    fn count(&self, call: Call, line: &Line, reply: &Reply, took: Duration) {
        if reply.timed_out && !self.shared.status().expects_timeout(call) {
            lock(&self.shared.timed_out).push(line.clone());
        }
        let which = match reply.response {
            Ok(_) => 0,
            Err(_) if reply.timed_out => 2,
            Err(_) => 1,
        };
        let mut tally = lock(&self.shared.tally);
        let counts = tally.entry(call.to_string()).or_default();
        counts[which] += 1;
        counts[3] += u64::try_from(took.as_micros()).unwrap_or(0);
    }

    /// Updates the session's state, and the values of placeholders such as `$revision`, from a successful response.
    fn learn(&self, call: Call, line: &Line, request: &Value, messages: &[Vec<u8>]) {
        if let Some((user, password)) = line.sets_password() {
            self.admin.set_password(user, password.to_owned());
            let owner = Credentials::with_password(password);
            lock(&self.shared.passwords).extend(owner.map(|owner| (user.to_owned(), owner)));
        }
        // The header is the first field of every response, so any response type can decode it.
        let header = messages.first().and_then(|message| {
            let response = pb::CompactionResponse::decode(message.as_slice()).ok()?;
            response.header
        });
        let mut names = lock(&self.shared.names);
        if let Some(header) = header.filter(|_| call.service() == GrpcService::KV) {
            names.0.insert("revision".into(), header.revision.into());
        }
        match call {
            Call::Compact => {
                let revision = request["revision"]
                    .as_str()
                    .and_then(|text| text.parse().ok());
                names.0.insert("compacted".into(), revision.unwrap_or(0));
            }
            Call::Txn => {
                if let Some(revision) = messages.first().and_then(|message| mod_revision(message)) {
                    names.0.insert("modified".into(), revision.into());
                }
            }
            _ if call.service() == GrpcService::Cluster => {
                let response = messages
                    .first()
                    .map_or(Value::Null, |message| call.decode(message));
                let id = |of: &Value| of["ID"].as_str()?.parse::<i128>().ok();
                let targets_running = id(request) != names.0.get("added").copied();
                lock(&self.shared.status).membership_reported(call, &response, targets_running);
                if let Some(added) = id(&response["member"]) {
                    names.0.insert("added".into(), added);
                }
            }
            Call::AuthEnable | Call::AuthDisable => {
                lock(&self.shared.status).set_auth_enabled(call == Call::AuthEnable);
                self.admin.set_auth_on(call == Call::AuthEnable);
            }
            _ => {}
        }
    }

    async fn named_in(&self, request: &Value) -> Option<String> {
        let id = request["ID"].as_str()?.parse().ok()?;
        self.admin.cluster().roster().name_of(id).await
    }

    /// Tells the cluster to expect the exit of the member that this request removes, and returns that member.
    async fn expect_removal(&self, call: Call, request: &Value) -> anyhow::Result<Option<String>> {
        if call != Call::MemberRemove {
            return Ok(None);
        }
        let cluster = self.admin.cluster();
        let voters = cluster.roster().voters().await;
        let leaving = leaving_member(self.named_in(request).await, &voters);
        if let Some(name) = &leaving {
            cluster.host().expect_end(name).await?;
        }
        Ok(leaving)
    }

    /// Handles a failed request: drops an invalid auth token, and aborts the session if the member has exited.
    async fn handle_error(&mut self, status: &Status, sender: &Sender) {
        if is_token_outdated(status.code() as i32, status.message())
            && let Some(caller) = self.sessions.get_mut(sender)
        {
            caller.session.forget_token();
        }
        if !is_broken::<()>(&Err(status.clone())) || self.shared.status().expects_exit() {
            return;
        }
        let cluster = self.admin.cluster();
        let began = Instant::now();
        while began.elapsed() < END_LIMIT {
            if !cluster.roster().is_running(&sender.member).await {
                lock(&self.shared.status).abort();
                return;
            }
            tokio::time::sleep(POLL).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_removed_member_may_exit_unless_it_is_the_last_voter() {
        let voters = ["m1".to_owned(), "m2".to_owned()];
        let leaves = |name: &str, voters| leaving_member(Some(name.into()), voters).is_some();
        assert!(leaves("m1", &voters) && leaves("m2", &voters[..1]));
        assert!(!leaves("m1", &voters[..1]));
    }
}
