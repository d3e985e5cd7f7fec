//! Runs a sequence on a started cluster, and collects violations that the history cannot show: hangs and state differences.

use std::collections::HashMap;
use std::sync::atomic::AtomicUsize;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use checker::history::Phase;
use checker::known::AFTER_MEMBERSHIP_CHANGE;
use checker::verdict::{Finding, FindingKind, Guarantee, Kind};
use client::calls::{Call, GrpcService};
use client::rpc::{Session, Until, recorded};
use futures_util::future::join_all;
use runner::judging::{Evidence, runs_second_store};
use runner::nemesis::Nemesis;
use runner::workload::admin::Admin;
use runner::workload::member_state::{Difference, MemberState, Part, StateReader};
use runner::workload::setup::{set_up, wait_for_members};
use runner::workload::traffic::Gate;
use runner::workload::wind_down::enter;
use scenarios::plan::Plan;
use scenarios::stores::{Feature, lacks};
use tokio::sync::watch;

use crate::hunter::client::{
    Client, HistoryState, POLL, QUIET, SessionState, SessionStatus, Tally, is_auth, lock,
};
use crate::hunter::expiry::NO_EXPIRY_WITHIN;
use crate::hunter::sequence::{Line, Placeholders, Sequence};
use crate::hunter::support::Support;
use crate::hunter::twin::Responses;
use crate::hunter::{expiry, state};

const READY_LIMIT: Duration = Duration::from_secs(10);
/// The timeout of the first readiness probe: a read sent before a leader is elected may block for seconds. Later probes get
/// as long as all earlier ones took, since every read is slower on a busy machine.
const READY_TRY: Duration = Duration::from_millis(250);
/// How long to watch a crashed member for a second crash after restarting it.
const ENDS_AGAIN_LIMIT: Duration = Duration::from_secs(1);
/// etcd sends past events to a new watch only every 100 ms. A session waits this long if one of its last `RECENT_LINES`
/// is a watch. Otherwise a shrunk sequence, which often ends with its watch, would reproduce only by chance.
const CATCH_UP: Duration = Duration::from_millis(400);
const RECENT_LINES: usize = 5;
const STATE_TRIES: u32 = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum CheckMode {
    /// Check only the recorded history.
    Records,
    /// Also collect the responses, to compare them with those of a second run of the sequence.
    Responses,
    /// Compare the members' final states, also after a restart, and check whether crashed members crash again.
    State,
}

#[derive(Default)]
pub(crate) struct SessionEnd {
    pub(crate) evidence: Evidence,
    pub(crate) tally: Tally,
    pub(crate) responses: Responses,
    /// Whether a member crashed, and crashed again when restarted.
    pub(crate) ends_again: bool,
    /// Whether the comparison was completed: of the members' final states, or of the responses with those of a second
    /// run.
    pub(crate) compared: bool,
}

pub(crate) struct LiveSession<'a> {
    pub(crate) admin: &'a Admin,
    pub(crate) nemesis: Nemesis,
    pub(crate) shared: Arc<SessionState>,
    pub(crate) clients: Vec<Client>,
    evidence: Evidence,
    mode: CheckMode,
    is_mixed: bool,
    /// Whether members compact on a timer, which changes their hashes.
    compacts_by_itself: bool,
}

impl<'a> LiveSession<'a> {
    pub(crate) fn new(
        admin: &'a Admin,
        plan: &Plan,
        sequence: &Sequence,
        mode: CheckMode,
        support: Support,
    ) -> anyhow::Result<Self> {
        let ports = (0..3).map(|_| failpoints::ports::lease());
        let ports = ports.collect::<Result<Vec<_>, _>>()?;
        let mut names = Placeholders::default();
        for (number, port) in ports.iter().enumerate() {
            names
                .0
                .insert(format!("port{}", number + 1), port.port().into());
        }
        names.0.insert("revision".into(), 1);
        names.0.insert("compacted".into(), 0);
        names.0.insert("modified".into(), 1);
        names.0.insert("added".into(), 0);
        let shared = Arc::new(SessionState {
            recorder: admin.recorder().clone(),
            clients: sequence.setup.clients,
            support,
            status: Mutex::new(SessionStatus::new(sequence.setup.members)),
            steps: AtomicUsize::new(0),
            sent: Mutex::default(),
            responses: (mode == CheckMode::Responses).then(Mutex::default),
            passwords: Mutex::default(),
            names: Mutex::new(names),
            tally: Mutex::default(),
            timed_out: Mutex::default(),
            empty_fields: sequence.setup.empty_fields,
            complete: watch::Sender::new(if sequence.setup.empty_fields {
                HistoryState::Incomplete
            } else {
                HistoryState::Complete
            }),
            stop: watch::Sender::new(false),
            watches: Mutex::default(),
            _ports: ports,
        });
        let client = |number| Client {
            number,
            admin: admin.clone(),
            shared: shared.clone(),
            sessions: HashMap::new(),
            watches: Vec::new(),
        };
        Ok(Self {
            admin,
            nemesis: Nemesis::new(plan, admin.clone(), Gate::default()),
            clients: (1..=sequence.setup.clients).map(client).collect(),
            shared,
            evidence: Vec::new(),
            mode,
            is_mixed: sequence.setup.mixed.is_some(),
            compacts_by_itself: api::flags::Flags::parse(&sequence.setup.flags)
                .compacts_automatically(),
        })
    }

    pub(crate) async fn play(
        mut self,
        plan: &Plan,
        sequence: &Sequence,
    ) -> anyhow::Result<SessionEnd> {
        let whole = self.mode == CheckMode::State;
        enter(self.admin, Phase::Setup).await?;
        let members = self.admin.cluster().roster().names().await;
        for member in &members {
            if !self.serves(member).await? {
                // Fails with the crash or hang.
                wait_for_members(self.admin).await?;
                anyhow::bail!("{member} was too slow to start");
            }
        }
        if lacks(plan, Feature::EmptyStart) {
            // The checker needs the store's initial state. The sequence creates its own users.
            let plan = Plan {
                auth: None,
                ..plan.clone()
            };
            set_up(self.admin, &plan).await?;
        } else if !lacks(plan, Feature::Membership) {
            self.admin.learn_members(READY_LIMIT).await?;
        }
        for (number, member) in members.iter().enumerate() {
            let id = self.admin.cluster().roster().id(member).await;
            let name = format!("member{}", number + 1);
            lock(&self.shared.names).0.insert(name, id.into());
        }
        let port = self.admin.cluster().roster().peer_port("m1").await;
        lock(&self.shared.names)
            .0
            .insert("peer1".into(), port.into());
        // The sequence may have been generated for a larger cluster.
        let first = self.admin.cluster().roster().id("m1").await;
        for number in members.len() + 1..=5 {
            let name = format!("member{number}");
            lock(&self.shared.names).0.insert(name, first.into());
        }
        if let Some(store) = &sequence.setup.mixed {
            for (_, member) in (1..)
                .zip(&members)
                .filter(|(number, _)| runs_second_store(*number))
            {
                self.admin.cluster().roster().swap(member, store).await?;
                self.restart(member).await?;
            }
        }
        enter(self.admin, Phase::Traffic).await?;
        let lines = sequence.lines.iter().enumerate();
        let (last, lines): (Vec<_>, Vec<_>) = lines.partition(|(_, line)| line.is_disruptive());
        for part in lines.chunk_by(|(_, line), _| line.fault().is_none()) {
            match part.split_last() {
                Some((last, requests)) if last.1.fault().is_some() => {
                    self.with_fault(requests, *last).await?;
                }
                _ => self.share(part).await?,
            }
            if self.is_over() {
                break;
            }
        }
        if !self.is_over() {
            self.heal().await?;
        }
        let mut compared = false;
        if self.clients.iter().any(|client| !client.watches.is_empty()) {
            for client in &mut self.clients {
                client.ask_for_progress()?;
            }
            let mut recent = sequence.lines.iter().rev().take(RECENT_LINES);
            let has_new_watch = recent.any(|line| line.is_call(Call::Watch));
            tokio::time::sleep(if has_new_watch { CATCH_UP } else { QUIET }).await;
        }
        if whole && !self.is_over() {
            compared = self.compare().await?;
        }
        if !self.is_over() {
            self.share(&last).await?;
        }
        let ends_again = whole && self.ends_again().await?;
        self.shared.stop.send_replace(true);
        let mut watches = std::mem::take(&mut *lock(&self.shared.watches));
        while watches.join_next().await.is_some() {}
        enter(self.admin, Phase::Stop).await?;
        let tally = lock(&self.shared.tally).clone();
        Ok(SessionEnd {
            evidence: self.evidence,
            tally,
            responses: self
                .shared
                .responses
                .iter()
                .flat_map(|all| std::mem::take(&mut *lock(all)))
                .collect(),
            ends_again,
            compared,
        })
    }

    /// Distributes these requests among the clients, and investigates any that time out.
    pub(crate) async fn share(&mut self, requests: &[(usize, &Line)]) -> anyhow::Result<()> {
        let mut rest = requests.to_vec();
        while !rest.is_empty() && !self.is_over() {
            self.send(&rest).await?;
            // A timeout stops all clients.
            if lock(&self.shared.timed_out).is_empty() {
                return Ok(());
            }
            self.investigate_timeout().await?;
            let sent = lock(&self.shared.sent);
            rest.retain(|(number, _)| !sent.contains(number));
        }
        Ok(())
    }

    /// Has each client send its part of these requests, in order, until a request times out.
    pub(crate) async fn send(&mut self, requests: &[(usize, &Line)]) -> anyhow::Result<()> {
        let clients = self.clients.len();
        let each = self.clients.iter_mut().enumerate();
        let ends = each.map(|(number, client)| {
            let mut share = requests.iter().skip(number).step_by(clients);
            async move { client.ask_each(&mut share).await }
        });
        join_all(ends).await.into_iter().collect()
    }

    pub(crate) fn is_over(&self) -> bool {
        self.shared.status().is_aborted()
    }

    /// Waits until a member serves. If it exits, quorum is lost or time is up, aborts the session and returns false.
    pub(crate) async fn serves(&mut self, member: &str) -> anyhow::Result<bool> {
        let began = Instant::now();
        let is_learner = !self
            .admin
            .cluster()
            .roster()
            .voters()
            .await
            .contains(&member.to_owned());
        let request = serde_json::json!({"key": "cmVhZHk=", "serializable": is_learner});
        let request = Call::Range.encode(&request).map_err(anyhow::Error::msg)?;
        let session = Session::new(
            &self
                .admin
                .cluster()
                .roster()
                .client_endpoint(member)
                .await?,
        )?;
        let path = Call::Range.path();
        while began.elapsed() < READY_LIMIT {
            let asked = session.exchange(&path, request.clone(), Until::End);
            match tokio::time::timeout(READY_TRY.max(began.elapsed()), asked).await {
                Ok(Ok(_)) => return Ok(true),
                // With auth enabled, the read is rejected only after it has reached quorum.
                Ok(Err(status)) if is_auth(&status) => return Ok(true),
                // A request of the sequence may have raised the alarm.
                Ok(Err(status))
                    if api::errors::is_corrupt(status.code() as i32, status.message()) =>
                {
                    return Ok(true);
                }
                _ => {}
            }
            let cluster = self.admin.cluster();
            if !cluster.roster().is_running(member).await || !cluster.roster().has_quorum().await {
                lock(&self.shared.status).abort();
                return Ok(false);
            }
            tokio::time::sleep(POLL).await;
        }
        lock(&self.shared.status).abort();
        Ok(false)
    }

    /// Investigates a timeout. Reports a hanging call if the members still serve, and an unavailable cluster otherwise.
    async fn investigate_timeout(&mut self) -> anyhow::Result<()> {
        let timed_out = std::mem::take(&mut *lock(&self.shared.timed_out));
        let Some(line) = timed_out.first() else {
            return Ok(());
        };
        let call = line.action;
        let members = self.admin.cluster().roster().names().await;
        // With a wrong peer URL, members cannot reach each other, so the remaining requests would time out too.
        if self.is_over() || self.shared.status().peer_url_changed() || line.is_disruptive() {
            lock(&self.shared.status).abort();
            return Ok(());
        }
        self.heal().await?;
        let waits = self.admin.cluster().host().waits().await;
        let mut serve = true;
        for member in &members {
            serve &= self.serves(member).await?;
        }
        if serve {
            // Retry: a response may just be slow on a busy machine, but a real hang repeats.
            self.clients[0].ask(line).await?;
            if std::mem::take(&mut *lock(&self.shared.timed_out)).is_empty() {
                return Ok(());
            }
        }
        if !waits.starved().is_empty() {
            lock(&self.shared.status).abort();
            return Ok(());
        }
        let (kind, title) = if serve {
            (
                FindingKind::Hangs,
                format!("{call} gets no response, although the members serve other requests"),
            )
        } else {
            (
                FindingKind::Unserved,
                format!("the cluster stops responding after {call}"),
            )
        };
        // A member that has exited is reported as a separate finding.
        let mut running = true;
        for member in &members {
            running &= self.admin.cluster().roster().is_running(member).await;
        }
        if running {
            let follows_change =
                lock(&self.shared.tally)
                    .iter()
                    .any(|(call, [accepted, rejected, ..])| {
                        Call::from_name(call).is_some_and(|call| {
                            call.service() == GrpcService::Cluster && call != Call::MemberList
                        }) && accepted + rejected > 0
                    });
            let kind = Kind {
                request: call.to_string(),
                options: Vec::from_iter(follows_change.then(|| AFTER_MEMBERSHIP_CHANGE.to_owned())),
                ..Kind::new(kind)
            };
            for member in &members {
                self.admin.cluster().host().mark_hung(member).await;
            }
            self.add_violation(Guarantee::Live, kind, title, Vec::new());
        }
        Ok(())
    }

    pub(crate) fn add_violation(
        &mut self,
        guarantee: Guarantee,
        kind: Kind,
        title: String,
        explanation: Vec<String>,
    ) {
        let mut finding = Finding::new(title, explanation);
        finding.kind = Some(kind);
        finding.at = Some(self.shared.recorder.clock().now());
        self.evidence.push((guarantee, finding));
    }

    /// Restarts the members that crashed, and returns whether any of them crashes again.
    async fn ends_again(&mut self) -> anyhow::Result<bool> {
        let cluster = self.admin.cluster();
        let mut started = Vec::new();
        for member in cluster.roster().names().await {
            if !cluster.roster().is_running(&member).await {
                cluster.restart(&member, None).await?;
                started.push(member);
            }
        }
        let began = Instant::now();
        while !started.is_empty() && began.elapsed() < ENDS_AGAIN_LIMIT {
            for member in &started {
                if !cluster.roster().is_running(member).await {
                    return Ok(true);
                }
            }
            tokio::time::sleep(POLL).await;
        }
        Ok(false)
    }

    /// Compares the members' states with each other, and the first member's with its state after a restart. Returns
    /// whether everything could be compared.
    async fn compare(&mut self) -> anyhow::Result<bool> {
        let began = Instant::now();
        let has_no_short_lease = expiry::revoke_short_leases(&mut self.clients[0]).await?;
        let shared = self.shared.clone();
        // A request that timed out can take effect, and a lease can expire, between two reads.
        let keys_are_stable = || {
            has_no_short_lease
                && began.elapsed() < NO_EXPIRY_WITHIN
                && !shared.status().has_unknown_write()
        };
        // Learners reject most of these queries.
        let members = self.admin.cluster().roster().voters().await;
        let mut before = Vec::new();
        for member in &members {
            let number = member[1..].parse()?;
            let Some(state) = self.state(number).await? else {
                return Ok(false);
            };
            before.push(state);
        }
        let mut named = Vec::new();
        for (state, member) in before.iter().zip(&members).skip(1) {
            let whom = [members[0].as_str(), member];
            let found = state::differences(&before[0], state, keys_are_stable());
            self.report(Guarantee::Converges, found, whom, &mut named);
        }
        let first = &members[0];
        self.restart(first).await?;
        if self.is_over() {
            return Ok(false);
        }
        let Some(after) = self.state(1).await? else {
            return Ok(false);
        };
        let when = ["before", "after the restart"];
        let found = state::differences(&before[0], &after, keys_are_stable());
        self.report(Guarantee::Durable, found, when, &mut named);
        Ok(keys_are_stable())
    }

    /// Reports state differences as violations, at most one per gRPC method, since one bug causes many differences.
    fn report(
        &mut self,
        broken: Guarantee,
        differences: Vec<Difference>,
        whose: [&str; 2],
        named: &mut Vec<Call>,
    ) {
        for found in differences {
            let call = found.part.call();
            if named.contains(&call) {
                continue;
            }
            named.push(call);
            let field = &found.field;
            let title = match broken {
                Guarantee::Durable => {
                    format!("{call} responses differ after a restart: {field}")
                }
                _ => format!("members' responses to {call} differ: {field}"),
            };
            let values = [&found.one, &found.other].into_iter().zip(whose);
            let lines = values.map(|(value, who)| {
                let text: String = value.to_string().chars().take(300).collect();
                format!("{who}: {text}")
            });
            let kind = match call {
                Call::Range => FindingKind::Revision,
                Call::HashKV => FindingKind::Hash,
                _ => FindingKind::State,
            };
            let kind = Kind {
                request: call.to_string(),
                field: field.clone(),
                ..Kind::new(kind)
            };
            self.add_violation(broken, kind, title, lines.collect());
        }
    }

    /// Reads a member's state, with retries for a busy machine. Returns `None` if requests keep timing out; a hang is
    /// reported as a finding.
    async fn state(&mut self, member: u32) -> anyhow::Result<Option<MemberState>> {
        let found = self.evidence.len();
        for _ in 0..STATE_TRIES {
            let state = self.query_state(member).await?;
            if lock(&self.shared.timed_out).is_empty() {
                return Ok(Some(state));
            }
            self.investigate_timeout().await?;
            if self.is_over() || self.evidence.len() > found {
                break;
            }
        }
        Ok(None)
    }

    async fn query_state(&mut self, member: u32) -> anyhow::Result<MemberState> {
        let mut reader = StateReader::default();
        while let Some(part) = reader.next() {
            let call = part.call();
            if !self.shared.support.has_call(call) || matches!(part, Part::KeysAt(_)) {
                continue;
            }
            if part == Part::Hash {
                if self.compacts_by_itself {
                    continue;
                }
                self.await_compaction(member).await?;
            }
            let line = Line {
                member,
                ..Line::new(call, state::request_for(&part))
            };
            let client = &mut self.clients[0];
            let mut messages = client.ask(&line).await?.unwrap_or_default();
            if messages.is_empty() && !client.has_timed_out() {
                // The auth token may have expired.
                messages = client.ask(&line).await?.unwrap_or_default();
            }
            let compared = match messages.first() {
                None if client.has_timed_out() => break,
                None => state::REFUSED.into(),
                Some(message) => {
                    let mut response = state::without_volatile_fields(call, call.decode(message));
                    if self.is_mixed {
                        state::across_releases(&line, &mut response);
                    }
                    response
                }
            };
            reader.add(part, recorded::response(call, &messages).as_ref(), compared);
        }
        Ok(reader.finish())
    }

    /// Waits until a member has physically completed the last compaction.
    async fn await_compaction(&mut self, member: u32) -> anyhow::Result<()> {
        let last = lock(&self.shared.names).0.get("compacted").copied();
        let Some(last) = last.filter(|last| *last > 0) else {
            return Ok(());
        };
        let again = serde_json::json!({"revision": last.to_string(), "physical": true});
        let line = Line {
            member,
            ..Line::new(Call::Compact, again)
        };
        self.clients[0].ask(&line).await.map(|_| ())
    }
}
