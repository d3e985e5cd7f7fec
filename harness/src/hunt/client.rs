//! Sends the requests of one client, and records them where records have a form for them.

use std::collections::{BTreeMap, HashMap};
use std::sync::atomic::{AtomicBool, AtomicU32, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use api::errors::{ErrorClass, RequestKind, classify};
use api::pb::etcdserverpb as pb;
use checker::history::{ErrorOrigin, FaultPhase, Meanwhile, Outcome, Request, Response};
use failpoints::ports::PortLease;
use prost::Message as _;
use serde_json::Value;
use tokio::sync::{mpsc, oneshot, watch};
use tokio::task::JoinSet;
use tokio_stream::wrappers::ReceiverStream;
use tokio_stream::{Stream, StreamExt as _};
use tonic::{Code, Status};

use super::calls::{self, Call};
use super::sequence::{Fault, Line, Names};
use super::twin::{Answer, Answers};
use crate::admin::Admin;
use crate::recorder::Recorder;
use crate::rpc::{Credentials, Session, Until, error_outcome, recorded, watch_response};

/// How long a request may take, and one that goes through the whole database.
const LIMIT: Duration = Duration::from_secs(3);
const WHOLE_LIMIT: Duration = Duration::from_secs(20);
/// How long a lock is waited for, and further answers of a call that goes on.
const WAIT: Duration = Duration::from_millis(100);
pub(super) const QUIET: Duration = Duration::from_millis(30);
/// How long it may take where a member is away, or is being killed.
const ELECTION_LIMIT: Duration = Duration::from_millis(500);
/// How long a process may take to end after its connections did.
const END_LIMIT: Duration = Duration::from_millis(500);
/// Messages that a stream of watches takes before they are read.
const FURTHER_MAX: usize = 16;
pub(super) const POLL: Duration = Duration::from_millis(3);

/// How often a call was accepted, refused, and neither; and how long that took, in microseconds.
pub(crate) type Tally = BTreeMap<String, [u64; 4]>;

/// Whether records have all that changes keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Records {
    Whole,
    /// A request is under way that they have no form for. It may be refused, and has changed nothing then.
    Unsure,
    Over,
}

/// What all clients know.
pub(super) struct Shared {
    pub(super) recorder: Recorder,
    pub(super) clients: u32,
    /// Empty fields are sent with length 0.
    pub(super) empty_fields: bool,
    /// How many have been in the cluster.
    pub(super) members: AtomicU32,
    pub(super) names: Mutex<Names>,
    pub(super) tally: Mutex<Tally>,
    /// Calls that were not answered in time.
    pub(super) unanswered: Mutex<Vec<Line>>,
    pub(super) auth_is_on: AtomicBool,
    /// A request was given up: it may take effect at any later time.
    pub(super) late: AtomicBool,
    pub(super) complete: watch::Sender<Records>,
    /// The address of a member was changed, and it has not moved.
    pub(super) misled: AtomicBool,
    /// Somebody has ended: the rest is not sent.
    pub(super) over: AtomicBool,
    /// Without another voter there would be no majority.
    pub(super) strained: AtomicBool,
    /// A member is about to be killed: what it answers meanwhile proves nothing.
    pub(super) crashing: AtomicBool,
    /// The member that is killed, paused or cut off for now.
    pub(super) away: Mutex<Option<(u32, Fault)>>,
    /// The lines of the sequence that were sent, in this order.
    pub(super) sent: Mutex<Vec<usize>>,
    /// Their answers, where a twin is compared.
    pub(super) answers: Option<Mutex<Answers>>,
    /// Whose first password each user has by now.
    pub(super) passwords: Mutex<HashMap<String, Credentials>>,
    /// Ends watches.
    pub(super) stop: watch::Sender<bool>,
    pub(super) watches: Mutex<JoinSet<()>>,
    /// Nobody listens there.
    pub(super) _ports: Vec<PortLease>,
}

impl Shared {
    /// Records what is done to a member as a step of a plan is: known bugs are recognised by that.
    pub(super) async fn step(&self, member: u32, action: &str) -> anyhow::Result<()> {
        let member = [format!("m{member}")];
        for phase in [FaultPhase::Begin, FaultPhase::End] {
            self.recorder.fault(0, action, &member, phase, "").await?;
        }
        Ok(())
    }
}

pub(super) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

pub(super) struct Client {
    pub(super) number: u32,
    pub(super) admin: Admin,
    pub(super) shared: Arc<Shared>,
    pub(super) sessions: HashMap<(String, String), Session>,
    /// Its streams of watches, each with the member that it is to.
    pub(super) watches: Vec<(u32, mpsc::Sender<Vec<u8>>)>,
}

/// Whether the connection broke before there was an answer.
fn is_broken<T>(answer: &Result<T, Status>) -> bool {
    let Err(status) = answer else { return false };
    let Outcome::Error { origin, .. } = error_outcome(status) else {
        return false;
    };
    let broken = origin != ErrorOrigin::Server || status.code() == Code::Unavailable;
    broken && !status.message().starts_with("etcdserver: ")
}

/// Whether a change of the membership may take effect in spite of this error.
fn is_unknown(status: &Status) -> bool {
    let verdict = classify(RequestKind::Cluster, status.code() as i32, status.message());
    verdict.class == ErrorClass::Unknown
}

/// The answer as twins compare it; none where a slower machine could have given another.
fn definite(line: &Line, answer: Result<Vec<Vec<u8>>, Status>) -> Option<Answer> {
    let status = match answer {
        Ok(messages) => {
            return Some(Answer::Accepted(
                calls::find(&line.call)?.decode(messages.first()?),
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
        .then(|| Answer::Refused(status.message().into()))
}

pub(super) fn is_auth(status: &Status) -> bool {
    let (code, message) = (status.code() as i32, status.message());
    api::errors::is_permission_denied(code, message)
        || api::errors::is_invalid_auth_token(code, message)
        || api::errors::is_user_empty(code, message)
}

/// How many voters may be away, where an answer lists the members: some that were added are never started. Less than
/// none: no majority is left, and nothing is answered then, by design.
fn spare(call: &Call, messages: &[Vec<u8>]) -> Option<i64> {
    let answer = call.decode(messages.first()?);
    let members = answer["members"].as_array()?.iter();
    let voters = members.filter(|one| one["isLearner"] != true);
    let (started, all) = voters.fold((0, 0), |(started, all), one| {
        (started + i64::from(one["name"].is_string()), all + 1)
    });
    Some(started - (all / 2 + 1))
}

impl Client {
    /// Sends these until somebody has ended, or is not answered.
    pub(super) async fn ask_each<'l>(
        &mut self,
        lines: &mut impl Iterator<Item = &'l (usize, &'l Line)>,
    ) -> anyhow::Result<()> {
        let goes_on = |shared: &Shared| {
            !shared.over.load(Ordering::Relaxed) && lock(&shared.unanswered).is_empty()
        };
        while goes_on(&self.shared)
            && let Some((number, line)) = lines.next()
        {
            lock(&self.shared.sent).push(*number);
            let answer = self.send(line).await?;
            if let (Some(answers), Some(answer)) = (&self.shared.answers, answer) {
                // Tokens end with their member, by design: twins have to log in at the same points.
                if answer.is_ok() && line.call.starts_with("Auth/") {
                    self.sessions.values_mut().for_each(Session::forget_token);
                }
                lock(answers).extend(definite(line, answer).map(|answer| (*number, answer)));
            }
        }
        Ok(())
    }

    /// Whether a request has timed out, and its cause has not been examined yet.
    pub(super) fn has_timed_out(&self) -> bool {
        !lock(&self.shared.unanswered).is_empty()
    }

    /// The answer to a request that changes nothing, as JSON.
    pub(super) async fn read(&mut self, line: &Line) -> anyhow::Result<Option<Value>> {
        let call = calls::find(&line.call).context("no such call")?;
        let answer = self.ask(line).await?;
        Ok(answer.and_then(|messages| Some(call.decode(messages.first()?))))
    }

    /// The messages of the answer to a request, if it is accepted.
    pub(super) async fn ask(&mut self, line: &Line) -> anyhow::Result<Option<Vec<Vec<u8>>>> {
        Ok(self.send(line).await?.and_then(Result::ok))
    }

    /// Sends a request, and records it where records have a form for it. There is no answer to one that is left out,
    /// or to a watch.
    async fn send(&mut self, line: &Line) -> anyhow::Result<Option<Result<Vec<Vec<u8>>, Status>>> {
        let call = calls::find(&line.call).context("no such call")?;
        let away = *lock(&self.shared.away);
        let is_asked = away.is_some_and(|(away, _)| away == line.member);
        let is_there = line.member <= self.shared.members.load(Ordering::Relaxed);
        // What a lone client writes there may take effect later, and the members could not be compared.
        let is_vain = |fault| fault != Fault::Cut || call.writes() && self.shared.clients == 1;
        if !is_there || is_asked && away.is_some_and(|(_, fault)| is_vain(fault)) {
            return Ok(None);
        }
        let member = format!("m{}", line.member);
        let filled = lock(&self.shared.names).fill(&line.request);
        let message = match self.shared.empty_fields {
            true => call.encode_with_empty_fields(&filled),
            false => call.encode(&filled),
        };
        let message = message.map_err(anyhow::Error::msg)?;
        let auth = self.shared.auth_is_on.load(Ordering::Relaxed);
        let user = match &line.user {
            _ if !auth => "",
            Some(user) => user,
            None => "root",
        };
        if self.goes_on_stream(line, &message) {
            return Ok(None);
        }
        let session = self.session(&member, user).await?;
        let user = session.has_token().then_some(user);
        let request = recorded::request(&call.name, &message);
        let was_complete = *self.shared.complete.borrow() == Records::Whole;
        let is_opaque = request.is_none() && call.writes();
        if is_opaque && self.shared.clients > 1 {
            // Others would see what records cannot say.
            return Ok(None);
        }
        if is_opaque {
            self.shared.complete.send_replace(Records::Unsure);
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
        if call.name == "Watch/Watch" {
            let (further, messages) = mpsc::channel(FURTHER_MAX);
            self.watches.push((line.member, further));
            let messages = tokio_stream::iter([message]).chain(ReceiverStream::new(messages));
            let (begun, begins) = oneshot::channel();
            let shared = self.shared.clone();
            let watch = follow(session, call, messages, recorder, id, begun, shared);
            lock(&self.shared.watches).spawn(watch);
            // What comes next comes after it.
            let _ = tokio::time::timeout(QUIET, begins).await;
            return Ok(None);
        }
        let limit = match call.name.as_str() {
            // It has no majority, or the others may have to elect a leader.
            _ if is_asked => QUIET,
            _ if away.is_some() || self.shared.crashing.load(Ordering::Relaxed) => ELECTION_LIMIT,
            "Maintenance/Defragment" | "Maintenance/Snapshot" => WHOLE_LIMIT,
            // It is answered when all is removed, with a pause after each batch.
            "KV/Compact" if filled["physical"] == true => WHOLE_LIMIT,
            _ if call.waits() || call.goes_on() && !call.takes_many => WAIT,
            // One that follows too closely on another is dropped, by design.
            "Cluster/MemberUpdate" if line.unsettles() => ELECTION_LIMIT,
            _ => LIMIT,
        };
        if call.name == "Maintenance/Defragment" {
            self.shared.step(line.member, "defragment").await?;
        }
        let leaving = self.expect_removal(call, &filled).await?;
        let began = Instant::now();
        let until = match (call.takes_many, call.goes_on()) {
            // One request has one answer on a stream that stays open.
            (true, _) => Until::First,
            (false, true) => Until::Quiet(QUIET),
            (false, false) => Until::End,
        };
        let exchange = session.exchange(&call.path, message, until);
        let answer = match tokio::time::timeout(limit, exchange).await {
            Ok(answer) => answer,
            Err(_) => Err(Status::deadline_exceeded("gauntlet: no answer in time")),
        };
        let late =
            matches!(&answer, Err(status) if status.message() == "gauntlet: no answer in time");
        let broken = is_broken(&answer);
        // Of a lone member that was killed nothing is left that could take effect.
        if call.writes() && (late || broken && lock(&self.shared.names).0.contains_key("member2")) {
            self.shared.late.store(true, Ordering::Relaxed);
        }
        if late && away.is_none() && !call.waits() && !call.goes_on() {
            lock(&self.shared.unanswered).push(line.clone());
        }
        self.count(call, &answer, began.elapsed());
        if is_opaque {
            // What was refused has changed nothing.
            self.shared.complete.send_replace(
                match was_complete && answer.is_err() && !late && !broken {
                    true => Records::Whole,
                    false => Records::Over,
                },
            );
        }
        let outcome = match &answer {
            Ok(messages) => {
                recorded::response(&call.name, messages).map(|response| Outcome::Ok { response })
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
        // It may be removed although the answer is lost: a member that removes itself can end before it answers.
        if let Some(leaving) = leaving.filter(|_| answer.as_ref().err().is_none_or(is_unknown)) {
            cluster.removed(&leaving).await?;
            self.shared.over.store(true, Ordering::Relaxed);
        }
        if call.name == "Cluster/MemberPromote"
            && answer.is_ok()
            && let Some(promoted) = self.named_in(&filled).await
        {
            cluster.promoted(&promoted).await?;
        }
        match &answer {
            Ok(messages) => self.learn(call, &filled, messages),
            Err(status) => self.refused(status, &member).await,
        }
        if let Some((user, password)) = line.sets_password().filter(|_| answer.is_ok()) {
            let owner = Credentials::with_password(password);
            lock(&self.shared.passwords).extend(owner.map(|owner| (user.to_owned(), owner)));
        }
        Ok(Some(answer))
    }

    /// Whether a message belongs on the newest stream of watches to this member, and was sent there.
    fn goes_on_stream(&mut self, line: &Line, message: &[u8]) -> bool {
        let creates = line.request.get("createRequest").is_some();
        if line.call != "Watch/Watch" || creates {
            return false;
        }
        let mut newest = self.watches.iter().rev();
        let stream = newest.find(|(member, _)| *member == line.member);
        stream.is_some_and(|(_, stream)| stream.try_send(message.to_vec()).is_ok())
    }

    /// Asks each stream of watches how far it is: by the answer it has delivered all until then.
    pub(super) fn ask_for_progress(&mut self) -> anyhow::Result<()> {
        let call = calls::find("Watch/Watch").context("Watch/Watch")?;
        let message = call.encode(&serde_json::json!({"progressRequest": {}}));
        let message = message.map_err(anyhow::Error::msg)?;
        for (_, stream) in self.watches.drain(..) {
            let _ = stream.try_send(message.clone());
        }
        Ok(())
    }

    fn count(&self, call: &Call, answer: &Result<Vec<Vec<u8>>, Status>, took: Duration) {
        let which = match answer {
            Ok(_) => 0,
            Err(status) if status.message().starts_with("gauntlet: ") => 2,
            Err(_) => 1,
        };
        let mut tally = lock(&self.shared.tally);
        let counts = tally.entry(call.name.clone()).or_default();
        counts[which] += 1;
        counts[3] += u64::try_from(took.as_micros()).unwrap_or(0);
    }

    /// Notes what later requests refer to.
    fn learn(&self, call: &Call, request: &Value, messages: &[Vec<u8>]) {
        // Every answer has its header first.
        let header = messages.first().and_then(|message| {
            let answer = pb::CompactionResponse::decode(message.as_slice()).ok()?;
            answer.header
        });
        let mut names = lock(&self.shared.names);
        if let Some(header) = header.filter(|_| call.name.starts_with("KV/")) {
            names.0.insert("revision".into(), header.revision.into());
        }
        match call.name.as_str() {
            "KV/Compact" => {
                let revision = request["revision"]
                    .as_str()
                    .and_then(|text| text.parse().ok());
                names.0.insert("compacted".into(), revision.unwrap_or(0));
            }
            name if name.starts_with("Cluster/") => {
                let spare = spare(call, messages).unwrap_or(1);
                self.shared.over.fetch_or(spare < 0, Ordering::Relaxed);
                self.shared.strained.store(spare == 0, Ordering::Relaxed);
                let id = |of: &Value| of["ID"].as_str()?.parse::<i128>().ok();
                let runs = id(request) != names.0.get("added").copied();
                let moved = name == "Cluster/MemberUpdate" && runs;
                self.shared.misled.fetch_or(moved, Ordering::Relaxed);
                let answer = messages.first().map(|message| call.decode(message));
                if let Some(added) = answer.and_then(|answer| id(&answer["member"])) {
                    names.0.insert("added".into(), added);
                }
            }
            "Auth/AuthEnable" => self.shared.auth_is_on.store(true, Ordering::Relaxed),
            "Auth/AuthDisable" => self.shared.auth_is_on.store(false, Ordering::Relaxed),
            _ => {}
        }
    }

    /// The member whose ID a request has.
    async fn named_in(&self, request: &Value) -> Option<String> {
        let id = request["ID"].as_str()?.parse().ok()?;
        self.admin.cluster().name_of(id).await
    }

    /// The member that this request removes, which is expected to end by itself from now on. The last voter is not: its
    /// removal has to be refused.
    async fn expect_removal(&self, call: &Call, request: &Value) -> anyhow::Result<Option<String>> {
        if call.name != "Cluster/MemberRemove" {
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

    /// A token that is not taken any more is forgotten; a member that does not answer may have ended.
    async fn refused(&mut self, status: &Status, member: &str) {
        let (code, message) = (status.code() as i32, status.message());
        if api::errors::is_invalid_auth_token(code, message)
            || api::errors::is_auth_old_revision(code, message)
        {
            self.sessions.retain(|(of, _), _| of != member);
        }
        let crashing = self.shared.crashing.load(Ordering::Relaxed);
        if !is_broken::<()>(&Err(status.clone())) || crashing {
            return;
        }
        let cluster = self.admin.cluster();
        let began = Instant::now();
        while began.elapsed() < END_LIMIT {
            if !cluster.is_running(member).await {
                self.shared.over.store(true, Ordering::Relaxed);
                return;
            }
            tokio::time::sleep(POLL).await;
        }
    }

    /// A session as this user, who logs in if need be, and as nobody if that fails.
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
            // It would be judged by records that lack later changes of the password.
            let is_over = *self.shared.complete.borrow() == Records::Over;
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
    call: &'static Call,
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
        let mut stream = session.stream(&call.path, messages).await?;
        while let Some(message) = stream.message().await? {
            let Ok(message) = pb::WatchResponse::decode(message.as_slice()) else {
                break;
            };
            let canceled = message.canceled;
            count += 1;
            if let Some(begun) = begun.take() {
                let _ = begun.send(());
            }
            let known = complete.wait_for(|records| *records != Records::Unsure);
            let is_whole = known.await.is_ok_and(|records| *records == Records::Whole);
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
