//! Sends one client's requests, and records those that the history format can represent.

mod status;
mod watches;

use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use api::errors::{ErrorClass, RequestKind, classify, messages};
use api::pb::etcdserverpb as pb;
use checker::history::{ErrorOrigin, FaultPhase, Outcome};
use client::caller::{Caller, Retry, is_token_outdated};
use client::calls::{Call, GrpcService};
use client::recorder::Recorder;
use client::rpc::{Credentials, Session, Until, error_outcome, recorded};
use failpoints::ports::PortLease;
use prost::Message as _;
use runner::workload::admin::Admin;
use scenarios::stores::Feature;
use serde_json::Value;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;
use tonic::{Code, Status};

pub(crate) use self::status::SessionStatus;
use crate::hunter::sequence::{Line, Placeholders};
use crate::hunter::support::Support;
use crate::hunter::twin::{Responses, TwinResponse};

/// How long a stream must be silent to count as drained.
pub(crate) const QUIET: Duration = Duration::from_millis(30);
/// How long a process may take to exit after its connections close.
const END_LIMIT: Duration = Duration::from_millis(500);
pub(crate) const POLL: Duration = Duration::from_millis(3);

/// Statistics by gRPC method: the numbers of accepted, rejected and timed-out requests, and their total time in
/// microseconds.
pub(crate) type Tally = BTreeMap<String, [u64; 4]>;

/// The messages of a response, or the error.
type RawResponse = Result<Vec<Vec<u8>>, Status>;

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
    /// Whether requests encode empty fields explicitly, with length 0, instead of omitting them.
    pub(crate) empty_fields: bool,
    pub(crate) status: Mutex<SessionStatus>,
    pub(crate) names: Mutex<Placeholders>,
    pub(crate) tally: Mutex<Tally>,
    pub(crate) timed_out: Mutex<Vec<Line>>,
    pub(crate) complete: watch::Sender<HistoryState>,
    /// The number of faults recorded so far.
    pub(crate) steps: AtomicUsize,
    /// The indexes of the sequence's lines that were sent, in sending order.
    pub(crate) sent: Mutex<Vec<usize>>,
    /// The responses, if they are to be compared with those of a second run of the sequence.
    pub(crate) responses: Option<Mutex<Responses>>,
    /// Each user's current password. Passwords come from a fixed set of credentials, so the entry names one of those.
    pub(crate) passwords: Mutex<HashMap<String, Credentials>>,
    pub(crate) stop: watch::Sender<bool>,
    pub(crate) watches: Mutex<JoinSet<()>>,
    /// Reserved ports that nothing listens on.
    pub(crate) _ports: Vec<PortLease>,
}

impl SessionState {
    pub(crate) fn status(&self) -> SessionStatus {
        *lock(&self.status)
    }

    /// Records the start of a fault as if it were a scenario's step, so that known-bug signatures can match it.
    pub(crate) async fn begin_step(
        &self,
        member: &str,
        action: &'static str,
    ) -> anyhow::Result<OpenStep> {
        let step = OpenStep {
            number: self.steps.fetch_add(1, Ordering::Relaxed),
            action,
            targets: [member.to_owned()],
        };
        self.recorder
            .fault(step.number, action, &step.targets, FaultPhase::Begin, "")
            .await?;
        Ok(step)
    }

    /// Records the end of a fault, or its failure.
    pub(crate) async fn end_step(
        &self,
        step: OpenStep,
        error: Option<&anyhow::Error>,
    ) -> anyhow::Result<()> {
        let (phase, detail) = match error {
            Some(error) => (FaultPhase::Failed, format!("{error:#}")),
            None => (FaultPhase::End, String::new()),
        };
        Ok(self
            .recorder
            .fault(step.number, step.action, &step.targets, phase, detail)
            .await?)
    }
}

/// A fault whose end is not recorded yet.
#[must_use]
pub(crate) struct OpenStep {
    pub(crate) number: usize,
    action: &'static str,
    targets: [String; 1],
}

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

pub(crate) struct Client {
    pub(crate) number: u32,
    pub(crate) admin: Admin,
    pub(crate) shared: Arc<SessionState>,
    /// The callers by member and user.
    pub(crate) sessions: HashMap<(String, String), Caller>,
    /// The client's watch streams, each with the number of its member.
    pub(crate) watches: Vec<(u32, mpsc::Sender<Vec<u8>>)>,
}

/// Whether the connection failed before a response arrived.
fn is_broken<T>(response: &Result<T, Status>) -> bool {
    let Err(status) = response else { return false };
    let Outcome::Error { origin, .. } = error_outcome(status) else {
        return false;
    };
    let broken = origin != ErrorOrigin::Server || status.code() == Code::Unavailable;
    broken && !messages::is_from_etcd(status.message())
}

/// Whether a membership change may take effect despite this error.
fn is_unknown(status: &Status) -> bool {
    let verdict = classify(RequestKind::Cluster, status.code() as i32, status.message());
    verdict.class == ErrorClass::Unknown
}

/// Converts a response for comparison with a second run of the sequence. Returns `None` if it could depend on timing.
fn definite(line: &Line, response: RawResponse) -> Option<TwinResponse> {
    let status = match response {
        Ok(messages) => {
            return Some(TwinResponse::Accepted(
                line.call()?.decode(messages.first()?),
            ));
        }
        Err(status) => status,
    };
    let by_server = matches!(
        error_outcome(&status),
        Outcome::Error {
            origin: ErrorOrigin::Server,
            ..
        }
    );
    let by_chance = [
        Code::DeadlineExceeded,
        Code::Unavailable,
        Code::Cancelled,
        Code::Unauthenticated,
        Code::Unimplemented,
    ];
    (by_server && !by_chance.contains(&status.code()))
        .then(|| TwinResponse::Rejected(status.message().into()))
}

pub(crate) fn is_auth(status: &Status) -> bool {
    let (code, message) = (status.code() as i32, status.message());
    api::errors::is_permission_denied(code, message)
        || api::errors::is_invalid_auth_token(code, message)
        || api::errors::is_user_empty(code, message)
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

struct Reply {
    response: RawResponse,
    /// The client's timeout expired, as opposed to a deadline in the store.
    timed_out: bool,
}

impl Reply {
    /// Whether a write may or may not have taken effect.
    fn is_indefinite(&self) -> bool {
        self.timed_out || is_broken(&self.response)
    }

    fn outcome(&self, call: Call) -> Outcome {
        match &self.response {
            Ok(messages) => match recorded::response(call, messages) {
                Some(response) => Outcome::Ok { response },
                None => Outcome::Error {
                    code: Code::Unknown as i32,
                    message: "gauntlet: no answer".into(),
                    origin: ErrorOrigin::Client,
                },
            },
            Err(status) => match error_outcome(status) {
                Outcome::Error { code, message, .. } if self.timed_out => Outcome::Error {
                    code,
                    message,
                    origin: ErrorOrigin::Deadline,
                },
                outcome => outcome,
            },
        }
    }
}

impl Client {
    /// Sends these requests until the session is aborted or a request times out.
    pub(crate) async fn ask_each<'l>(
        &mut self,
        lines: &mut impl Iterator<Item = &'l (usize, &'l Line)>,
    ) -> anyhow::Result<()> {
        let keep_sending = |shared: &SessionState| {
            !shared.status().is_aborted() && lock(&shared.timed_out).is_empty()
        };
        while keep_sending(&self.shared)
            && let Some((number, line)) = lines.next()
        {
            lock(&self.shared.sent).push(*number);
            if self.is_unchecked(line) {
                // Both runs of a twin skip it, so that their later responses are still compared.
                if let Some(responses) = &self.shared.responses {
                    lock(responses).insert(*number, TwinResponse::Rejected("invalid".into()));
                }
                continue;
            }
            let response = self.send(line).await?;
            if let (Some(responses), Some(response)) = (&self.shared.responses, response) {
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

    /// Sends a request, and records it if the history can represent it. Returns `None` for a skipped request or a watch.
    async fn send(&mut self, line: &Line) -> anyhow::Result<Option<RawResponse>> {
        let call = line
            .call()
            .context("internal error: a fault step was passed to the client as a request")?;
        let Some(line) = &self.shared.support.fit(line) else {
            return Ok(None);
        };
        let status = self.shared.status();
        if status.skips(call, line.member, self.shared.clients) {
            return Ok(None);
        }
        let member = format!("m{}", line.member);
        let filled = lock(&self.shared.names).fill(&line.request);
        let message = if self.shared.empty_fields {
            call.encode_with_empty_fields(&filled)
        } else {
            call.encode(&filled)
        };
        let message = message.map_err(anyhow::Error::msg)?;
        if self.send_on_watch_stream(line, &message) {
            return Ok(None);
        }
        let caller = self.caller(&member, status.user(line)).await?;
        let request = recorded::request(call, &message);
        let was_complete = *self.shared.complete.borrow() == HistoryState::Complete;
        let is_opaque = request.is_none() && (call.writes() || call == Call::RoleGrantPermission);
        if is_opaque && self.shared.clients > 1 {
            // Other clients would observe a write that the history cannot represent.
            return Ok(None);
        }
        if is_opaque {
            self.shared.complete.send_replace(HistoryState::Unsure);
        }
        let id = match request.filter(|_| was_complete) {
            Some(request) => Some(caller.invoke(self.number, request).await?),
            None => None,
        };
        if call == Call::Watch {
            self.open_watch(caller.session, line.member, message, id)
                .await;
            return Ok(None);
        }
        let leaving = self.expect_removal(call, &filled).await?;
        let reply = self.exchange(&caller.session, call, line, message).await?;
        if is_opaque {
            // A rejected request has changed nothing, but a Lock or Election call may have granted a lease first.
            let is_complete = was_complete
                && !call.is_lock_or_election()
                && reply.response.is_err()
                && !reply.is_indefinite();
            self.shared.complete.send_replace(if is_complete {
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
            Err(status) => self.handle_error(status, &member).await,
        }
        Ok(Some(response))
    }

    /// Sends an encoded request and waits for its response. Counts it, and notes an unknown write or an unexpected timeout.
    async fn exchange(
        &self,
        session: &Session,
        call: Call,
        line: &Line,
        message: Vec<u8>,
    ) -> anyhow::Result<Reply> {
        let status = self.shared.status();
        let step = if call == Call::Defragment {
            let member = format!("m{}", line.member);
            Some(self.shared.begin_step(&member, "defragment").await?)
        } else {
            None
        };
        let until = match call {
            // The stream stays open, but one request has one response.
            _ if call.is_client_streaming() => Until::First,
            _ if call.is_open_ended() => Until::Quiet(QUIET),
            _ => Until::End,
        };
        let (limit, began) = (status.request_timeout(call, line), Instant::now());
        let result =
            tokio::time::timeout(limit, session.exchange(&call.path(), message, until)).await;
        let reply = Reply {
            timed_out: result.is_err(),
            response: result
                .unwrap_or_else(|_| Err(Status::deadline_exceeded("gauntlet: no answer in time"))),
        };
        if let Some(step) = step {
            self.shared.end_step(step, None).await?;
        }
        // A write to a single member that was killed cannot take effect later.
        let has_peers = || lock(&self.shared.names).0.contains_key("member2");
        if call.writes() && (reply.timed_out || is_broken(&reply.response) && has_peers()) {
            lock(&self.shared.status).write_outcome_unknown();
        }
        if reply.timed_out && !status.expects_timeout(call) {
            lock(&self.shared.timed_out).push(line.clone());
        }
        self.count(call, &reply, began.elapsed());
        Ok(reply)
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

    fn count(&self, call: Call, reply: &Reply, took: Duration) {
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
            Call::AuthEnable => lock(&self.shared.status).set_auth_enabled(true),
            Call::AuthDisable => lock(&self.shared.status).set_auth_enabled(false),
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
    async fn handle_error(&mut self, status: &Status, member: &str) {
        if is_token_outdated(status.code() as i32, status.message()) {
            self.sessions.retain(|(of, _), _| of != member);
        }
        if !is_broken::<()>(&Err(status.clone())) || self.shared.status().expects_exit() {
            return;
        }
        let cluster = self.admin.cluster();
        let began = Instant::now();
        while began.elapsed() < END_LIMIT {
            if !cluster.roster().is_running(member).await {
                lock(&self.shared.status).abort();
                return;
            }
            tokio::time::sleep(POLL).await;
        }
    }

    /// Returns this user's caller, logging in if needed. If the login fails, its requests are anonymous.
    async fn caller(&mut self, member: &str, user: &str) -> anyhow::Result<Caller> {
        let key = (member.to_owned(), user.to_owned());
        let mut caller = match self.sessions.get(&key) {
            Some(caller) => caller.clone(),
            None => {
                let endpoint = self
                    .admin
                    .cluster()
                    .roster()
                    .client_endpoint(member)
                    .await?;
                let recorder = self.shared.recorder.clone();
                Caller::new(Session::new(&endpoint)?, recorder, member, Some(user))
            }
        };
        if !user.is_empty() && !caller.session.has_token() {
            let owner = lock(&self.shared.passwords).get(user).cloned();
            let login = owner
                .unwrap_or_else(|| Credentials::of(user))
                .login_as(user);
            let limit = self.shared.status().login_timeout();
            // Do not record the login: it would be checked against a history that lacks later password changes.
            let is_over = *self.shared.complete.borrow() == HistoryState::Incomplete;
            if is_over {
                caller.session.call(&login, limit).await;
            } else {
                caller
                    .call(self.number, &login, limit, Retry::Never)
                    .await?;
            }
        }
        self.sessions.insert(key, caller.clone());
        Ok(caller)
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

    #[test]
    fn only_the_clients_own_timeout_is_recorded_as_its_deadline() {
        for timed_out in [true, false] {
            let response = Err(Status::deadline_exceeded("etcdserver: too slow"));
            let reply = Reply {
                response,
                timed_out,
            };
            let is_deadline = matches!(
                reply.outcome(Call::Put),
                Outcome::Error {
                    origin: ErrorOrigin::Deadline,
                    ..
                }
            );
            assert_eq!((is_deadline, reply.is_indefinite()), (timed_out, timed_out));
        }
    }
}
