//! Sends one client's requests, and records those that the history format can represent.

use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU32};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use api::errors::{ErrorClass, RequestKind, classify};
use api::pb::etcdserverpb as pb;
use checker::history::{ErrorOrigin, FaultPhase, Meanwhile, Outcome, Request, Response};
use client::calls::{Call, GrpcService};
use client::recorder::Recorder;
use client::rpc::{Credentials, Session, Until, error_outcome, recorded, watch_response};
use failpoints::ports::PortLease;
use prost::Message as _;
use runner::workload::admin::Admin;
use serde_json::Value;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinSet;
use tokio_stream::wrappers::ReceiverStream;
use tokio_stream::{Stream, StreamExt as _};
use tonic::{Code, Status};

use crate::sequence::{Fault, Line, Placeholders};
use crate::twin::{Responses, TwinResponse};

/// Request timeouts: the default, and for requests that process the whole database.
const LIMIT: Duration = Duration::from_secs(3);
const WHOLE_LIMIT: Duration = Duration::from_secs(20);
/// How long to wait for a lock, and for the next response on an open stream.
const WAIT: Duration = Duration::from_millis(100);
pub(crate) const QUIET: Duration = Duration::from_millis(30);
/// The request timeout while a member is unavailable or being killed.
const ELECTION_LIMIT: Duration = Duration::from_millis(500);
/// How long a process may take to exit after its connections close.
const END_LIMIT: Duration = Duration::from_millis(500);
/// The capacity of a watch stream's queue of outgoing messages.
const FURTHER_MAX: usize = 16;
pub(crate) const POLL: Duration = Duration::from_millis(3);

/// For each call: the number of accepted, rejected and timed-out requests, and their total time in microseconds.
pub(crate) type Tally = BTreeMap<String, [u64; 4]>;

/// Whether the history contains every request that modified keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum HistoryState {
    Complete,
    /// A write that cannot be recorded is in flight. If it is rejected, the history is still complete.
    Unsure,
    Incomplete,
}

pub(crate) struct Shared {
    pub(crate) recorder: Recorder,
    pub(crate) clients: u32,
    /// Empty fields are sent with length 0.
    pub(crate) empty_fields: bool,
    /// The number of members that have ever been in the cluster.
    pub(crate) members: AtomicU32,
    pub(crate) names: Mutex<Placeholders>,
    pub(crate) tally: Mutex<Tally>,
    pub(crate) timed_out: Mutex<Vec<Line>>,
    pub(crate) auth_is_on: AtomicBool,
    /// Set when a write's outcome is unknown: it may take effect at any later time.
    pub(crate) late: AtomicBool,
    pub(crate) complete: watch::Sender<HistoryState>,
    /// Set when a running member's peer URL was changed to an address that it does not listen on.
    pub(crate) peer_url_changed: AtomicBool,
    /// Set when a member exits or quorum is lost; stops the sequence.
    pub(crate) aborted: AtomicBool,
    /// Set when losing one more voter would lose quorum.
    pub(crate) quorum_at_risk: AtomicBool,
    /// Set while a member is being killed, when failed requests are expected.
    pub(crate) crashing: AtomicBool,
    /// The member that is currently killed, paused or partitioned.
    pub(crate) away: Mutex<Option<(u32, Fault)>>,
    /// The indexes of the lines that were sent, in sending order.
    pub(crate) sent: Mutex<Vec<usize>>,
    /// The responses, if they are to be compared with a twin's.
    pub(crate) responses: Option<Mutex<Responses>>,
    /// Each user's current password, identified by the user who had it initially.
    pub(crate) passwords: Mutex<HashMap<String, Credentials>>,
    pub(crate) stop: watch::Sender<bool>,
    pub(crate) watches: Mutex<JoinSet<()>>,
    /// Reserved ports that nothing listens on.
    pub(crate) _ports: Vec<PortLease>,
}

impl Shared {
    /// Records a fault in the same form as a plan's step, which known-bug signatures rely on.
    pub(crate) async fn step(&self, member: u32, action: &str) -> anyhow::Result<()> {
        let member = [format!("m{member}")];
        for phase in [FaultPhase::Begin, FaultPhase::End] {
            self.recorder.fault(0, action, &member, phase, "").await?;
        }
        Ok(())
    }
}

pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

pub(crate) struct Client {
    pub(crate) number: u32,
    pub(crate) admin: Admin,
    pub(crate) shared: Arc<Shared>,
    pub(crate) sessions: HashMap<(String, String), Session>,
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
    broken && !status.message().starts_with("etcdserver: ")
}

/// Whether a membership change may take effect despite this error.
fn is_unknown(status: &Status) -> bool {
    let verdict = classify(RequestKind::Cluster, status.code() as i32, status.message());
    verdict.class == ErrorClass::Unknown
}

/// Converts a response for comparison with a twin's. Returns `None` if it could depend on timing.
fn definite(line: &Line, response: Result<Vec<Vec<u8>>, Status>) -> Option<TwinResponse> {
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

/// How many more voters can fail before quorum is lost, if the response lists the members. Voters that were added but never
/// started count as failed. A negative result means no quorum, so requests are expected to hang.
fn spare_voters(call: Call, messages: &[Vec<u8>]) -> Option<i64> {
    let response = call.decode(messages.first()?);
    let members = response["members"].as_array()?.iter();
    let voters = members.filter(|member| member["isLearner"] != true);
    let (started, all) = voters.fold((0, 0), |(started, all), member| {
        (started + i64::from(member["name"].is_string()), all + 1)
    });
    Some(started - (all / 2 + 1))
}

impl Client {
    /// Sends these requests until the session is aborted or a request times out.
    pub(crate) async fn ask_each<'l>(
        &mut self,
        lines: &mut impl Iterator<Item = &'l (usize, &'l Line)>,
    ) -> anyhow::Result<()> {
        let keep_sending =
            |shared: &Shared| !shared.aborted.load(Relaxed) && lock(&shared.timed_out).is_empty();
        while keep_sending(&self.shared)
            && let Some((number, line)) = lines.next()
        {
            lock(&self.shared.sent).push(*number);
            let response = self.send(line).await?;
            if let (Some(responses), Some(response)) = (&self.shared.responses, response) {
                // A restart invalidates auth tokens by design, so both twins must log in again at the same points.
                if response.is_ok() && line.is_to(GrpcService::Auth) {
                    self.sessions.values_mut().for_each(Session::forget_token);
                }
                lock(responses)
                    .extend(definite(line, response).map(|response| (*number, response)));
            }
        }
        Ok(())
    }

    /// Whether a request has timed out, and its cause has not been examined yet.
    pub(crate) fn has_timed_out(&self) -> bool {
        !lock(&self.shared.timed_out).is_empty()
    }

    /// Sends a read-only request, and returns its response as JSON.
    pub(crate) async fn read(&mut self, line: &Line) -> anyhow::Result<Option<Value>> {
        let call = line.call().context("a fault cannot be sent as a request")?;
        let response = self.ask(line).await?;
        Ok(response.and_then(|messages| Some(call.decode(messages.first()?))))
    }

    /// Sends a request, and returns the response messages if it is accepted.
    pub(crate) async fn ask(&mut self, line: &Line) -> anyhow::Result<Option<Vec<Vec<u8>>>> {
        Ok(self.send(line).await?.and_then(Result::ok))
    }

    /// Sends a request, and records it if the history can represent it. Returns `None` for a skipped request or a watch.
    async fn send(&mut self, line: &Line) -> anyhow::Result<Option<Result<Vec<Vec<u8>>, Status>>> {
        let call = line.call().context("a fault cannot be sent as a request")?;
        let away = *lock(&self.shared.away);
        let is_asked = away.is_some_and(|(away, _)| away == line.member);
        let is_there = line.member <= self.shared.members.load(Relaxed);
        // Skip a single client's writes to a partitioned member: they could apply later and prevent the state comparison.
        let is_skipped = |fault| fault != Fault::Cut || call.writes() && self.shared.clients == 1;
        if !is_there || is_asked && away.is_some_and(|(_, fault)| is_skipped(fault)) {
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
        let auth = self.shared.auth_is_on.load(Relaxed);
        let user = match &line.user {
            _ if !auth => "",
            Some(user) => user,
            None => "root",
        };
        if self.send_on_watch_stream(line, &message) {
            return Ok(None);
        }
        let session = self.session(&member, user).await?;
        let user = session.has_token().then_some(user);
        let request = recorded::request(call, &message);
        let was_complete = *self.shared.complete.borrow() == HistoryState::Complete;
        let is_opaque = request.is_none() && call.writes();
        if is_opaque && self.shared.clients > 1 {
            // Other clients would observe a write that the history cannot represent.
            return Ok(None);
        }
        if is_opaque {
            self.shared.complete.send_replace(HistoryState::Unsure);
        }
        let request = request.filter(|_| was_complete);
        let recorder = self.shared.recorder.clone();
        let id = match request {
            Some(request) => {
                let invoked = recorder.invoke(self.number, &member, user, request);
                Some(invoked.await?)
            }
            None => None,
        };
        if call == Call::Watch {
            let (further, messages) = mpsc::channel(FURTHER_MAX);
            self.watches.push((line.member, further));
            let messages = tokio_stream::iter([message]).chain(ReceiverStream::new(messages));
            let (begun, begins) = oneshot::channel();
            let shared = self.shared.clone();
            let watch = follow(session, call, messages, recorder, id, begun, shared);
            lock(&self.shared.watches).spawn(watch);
            // Wait for the watch to be created before the next request is sent.
            let _ = tokio::time::timeout(QUIET, begins).await;
            return Ok(None);
        }
        let limit = match call {
            // The target has no quorum, or the other members may have to elect a leader.
            _ if is_asked => QUIET,
            _ if away.is_some() || self.shared.crashing.load(Relaxed) => ELECTION_LIMIT,
            Call::Defragment | Call::Snapshot => WHOLE_LIMIT,
            // A physical compaction responds only after deleting everything, and it pauses after each batch.
            Call::Compact if filled["physical"] == true => WHOLE_LIMIT,
            _ if call.waits() || call.is_open_ended() && !call.is_client_streaming() => WAIT,
            // Raft drops a configuration change that follows another too closely, by design.
            Call::MemberUpdate if line.is_disruptive() => ELECTION_LIMIT,
            _ => LIMIT,
        };
        if call == Call::Defragment {
            self.shared.step(line.member, "defragment").await?;
        }
        let leaving = self.expect_removal(call, &filled).await?;
        let began = Instant::now();
        let until = match (call.is_client_streaming(), call.is_open_ended()) {
            // The stream stays open, but one request has one response.
            (true, _) => Until::First,
            (false, true) => Until::Quiet(QUIET),
            (false, false) => Until::End,
        };
        let result =
            tokio::time::timeout(limit, session.exchange(&call.path(), message, until)).await;
        let late = result.is_err();
        let response = result
            .unwrap_or_else(|_| Err(Status::deadline_exceeded("gauntlet: no answer in time")));
        let broken = is_broken(&response);
        // A write to a single member that was killed cannot take effect later.
        if call.writes() && (late || broken && lock(&self.shared.names).0.contains_key("member2")) {
            self.shared.late.store(true, Relaxed);
        }
        if late && away.is_none() && !call.waits() && !call.is_open_ended() {
            lock(&self.shared.timed_out).push(line.clone());
        }
        self.count(call, &response, late, began.elapsed());
        if is_opaque {
            // A rejected request has changed nothing.
            self.shared.complete.send_replace(
                if was_complete && response.is_err() && !late && !broken {
                    HistoryState::Complete
                } else {
                    HistoryState::Incomplete
                },
            );
        }
        let outcome = match &response {
            Ok(messages) => {
                recorded::response(call, messages).map(|response| Outcome::Ok { response })
            }
            Err(status) => Some(error_outcome(status)),
        };
        if let Some(id) = id {
            let outcome = outcome.unwrap_or_else(|| Outcome::Error {
                code: Code::Unknown as i32,
                message: "gauntlet: no answer".into(),
                origin: ErrorOrigin::Client,
            });
            let outcome = match outcome {
                Outcome::Error { code, message, .. } if late => Outcome::Error {
                    code,
                    message,
                    origin: ErrorOrigin::Deadline,
                },
                other => other,
            };
            self.shared.recorder.returned(id, outcome).await?;
        }
        let cluster = self.admin.cluster();
        // The removal may succeed without a response: a member that removes itself can exit before it responds.
        if let Some(leaving) = leaving.filter(|_| response.as_ref().err().is_none_or(is_unknown)) {
            cluster.removed(&leaving).await?;
            self.shared.aborted.store(true, Relaxed);
        }
        if call == Call::MemberPromote
            && response.is_ok()
            && let Some(promoted) = self.named_in(&filled).await
        {
            cluster.promoted(&promoted).await?;
        }
        match &response {
            Ok(messages) => self.learn(call, &filled, messages),
            Err(status) => self.handle_error(status, &member).await,
        }
        if let Some((user, password)) = line.sets_password().filter(|_| response.is_ok()) {
            let owner = Credentials::with_password(password);
            lock(&self.shared.passwords).extend(owner.map(|owner| (user.to_owned(), owner)));
        }
        Ok(Some(response))
    }

    /// Sends a watch message other than a create request on the member's newest watch stream. Returns whether it was sent.
    fn send_on_watch_stream(&mut self, line: &Line, message: &[u8]) -> bool {
        let creates = line.request.get("createRequest").is_some();
        if !line.is_call(Call::Watch) || creates {
            return false;
        }
        let mut newest = self.watches.iter().rev();
        let stream = newest.find(|(member, _)| *member == line.member);
        stream.is_some_and(|(_, stream)| stream.try_send(message.to_vec()).is_ok())
    }

    /// Requests progress on each watch stream. The response proves that all earlier events were delivered.
    pub(crate) fn ask_for_progress(&mut self) -> anyhow::Result<()> {
        let call = Call::Watch;
        let message = call
            .encode(&serde_json::json!({"progressRequest": {}}))
            .map_err(anyhow::Error::msg)?;
        for (_, stream) in self.watches.drain(..) {
            let _ = stream.try_send(message.clone());
        }
        Ok(())
    }

    fn count(
        &self,
        call: Call,
        response: &Result<Vec<Vec<u8>>, Status>,
        timed_out: bool,
        took: Duration,
    ) {
        let which = match response {
            Ok(_) => 0,
            Err(_) if timed_out => 2,
            Err(_) => 1,
        };
        let mut tally = lock(&self.shared.tally);
        let counts = tally.entry(call.to_string()).or_default();
        counts[which] += 1;
        counts[3] += u64::try_from(took.as_micros()).unwrap_or(0);
    }

    /// Updates the placeholders and the session's state from a successful response.
    fn learn(&self, call: Call, request: &Value, messages: &[Vec<u8>]) {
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
            _ if call.service() == GrpcService::Cluster => {
                let spare = spare_voters(call, messages).unwrap_or(1);
                self.shared.aborted.fetch_or(spare < 0, Relaxed);
                self.shared.quorum_at_risk.store(spare == 0, Relaxed);
                let id = |of: &Value| of["ID"].as_str()?.parse::<i128>().ok();
                let runs = id(request) != names.0.get("added").copied();
                let moved = call == Call::MemberUpdate && runs;
                self.shared.peer_url_changed.fetch_or(moved, Relaxed);
                let response = messages.first().map(|message| call.decode(message));
                if let Some(added) = response.and_then(|response| id(&response["member"])) {
                    names.0.insert("added".into(), added);
                }
            }
            Call::AuthEnable => self.shared.auth_is_on.store(true, Relaxed),
            Call::AuthDisable => self.shared.auth_is_on.store(false, Relaxed),
            _ => {}
        }
    }

    async fn named_in(&self, request: &Value) -> Option<String> {
        let id = request["ID"].as_str()?.parse().ok()?;
        self.admin.cluster().name_of(id).await
    }

    /// The member that this request removes, which is now expected to exit. Returns `None` for the last voter, whose
    /// removal must be rejected.
    async fn expect_removal(&self, call: Call, request: &Value) -> anyhow::Result<Option<String>> {
        if call != Call::MemberRemove {
            return Ok(None);
        }
        let cluster = self.admin.cluster();
        let voters = cluster.voters().await;
        let named = self.named_in(request).await;
        let leaving = named.filter(|name| voters.iter().any(|voter| voter != name));
        if let Some(name) = &leaving {
            cluster.expect_end(name).await?;
        }
        Ok(leaving)
    }

    /// Handles a failed request: drops an invalid auth token, and aborts the session if the member has exited.
    async fn handle_error(&mut self, status: &Status, member: &str) {
        let (code, message) = (status.code() as i32, status.message());
        if api::errors::is_invalid_auth_token(code, message)
            || api::errors::is_auth_old_revision(code, message)
        {
            self.sessions.retain(|(of, _), _| of != member);
        }
        let crashing = self.shared.crashing.load(Relaxed);
        if !is_broken::<()>(&Err(status.clone())) || crashing {
            return;
        }
        let cluster = self.admin.cluster();
        let began = Instant::now();
        while began.elapsed() < END_LIMIT {
            if !cluster.is_running(member).await {
                self.shared.aborted.store(true, Relaxed);
                return;
            }
            tokio::time::sleep(POLL).await;
        }
    }

    /// Returns a session for this user, logging in if needed. If the login fails, the session is unauthenticated.
    async fn session(&mut self, member: &str, user: &str) -> anyhow::Result<Session> {
        let key = (member.to_owned(), user.to_owned());
        let mut session = match self.sessions.get(&key) {
            Some(session) => session.clone(),
            None => Session::new(&self.admin.cluster().client_endpoint(member).await?)?,
        };
        if !user.is_empty() && !session.has_token() {
            let owner = lock(&self.shared.passwords).get(user).cloned();
            let password = owner
                .unwrap_or_else(|| Credentials::of(user))
                .password_name();
            let is_away = lock(&self.shared.away).is_some();
            let limit = if is_away { WAIT } else { LIMIT };
            let user = user.to_owned();
            let request = Request::Authenticate { user, password };
            let recorder = self.shared.recorder.clone();
            let mut call = async |request: &Request| session.call(request, limit).await;
            // Do not record the login: it would be checked against a history that lacks later password changes.
            let is_over = *self.shared.complete.borrow() == HistoryState::Incomplete;
            if is_over {
                call(&request).await;
            } else {
                let logged_in = recorder.operation(self.number, member, None, request, call);
                logged_in.await?;
            }
        }
        self.sessions.insert(key, session.clone());
        Ok(session)
    }
}

/// Opens a watch and records what arrives until the sequence is over, even after a cancellation.
async fn follow(
    session: Session,
    call: Call,
    messages: impl Stream<Item = Vec<u8>> + Send + 'static,
    recorder: Recorder,
    id: Option<u64>,
    begun: oneshot::Sender<()>,
    shared: Arc<Shared>,
) {
    let mut stop = shared.stop.subscribe();
    let mut complete = shared.complete.subscribe();
    let mut count = 0;
    let mut begun = Some(begun);
    let mut is_canceled = false;
    let reading = async {
        let mut stream = session.stream(&call.path(), messages).await?;
        while let Some(message) = stream.message().await? {
            let Ok(message) = pb::WatchResponse::decode(message.as_slice()) else {
                break;
            };
            let canceled = message.canceled;
            count += 1;
            if let Some(begun) = begun.take() {
                let _ = begun.send(());
            }
            let known = complete.wait_for(|records| *records != HistoryState::Unsure);
            let is_whole = known
                .await
                .is_ok_and(|records| *records == HistoryState::Complete);
            if let Some(id) = id.filter(|_| is_whole) {
                let _ = recorder.delivered(id, watch_response(message)).await;
            }
            if canceled
                && !std::mem::replace(&mut is_canceled, true)
                && let Some(id) = id
            {
                let _ = recorder.returned(id, watch_end(count)).await;
            }
        }
        Ok::<_, Status>(())
    };
    let end = tokio::select! {
        end = reading => end,
        _ = stop.wait_for(|stop| *stop) => Ok(()),
    };
    let Some(id) = id.filter(|_| !is_canceled) else {
        return;
    };
    let outcome = match end {
        Ok(()) => watch_end(count),
        Err(status) => error_outcome(&status),
    };
    let _ = recorder.returned(id, outcome).await;
}

fn watch_end(messages: u64) -> Outcome {
    let response = Response::WatchEnd {
        messages,
        meanwhile: Meanwhile::default(),
    };
    Outcome::Ok { response }
}
