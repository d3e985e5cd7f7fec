//! The workload that sends a sequence, and investigates the requests that time out.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use checker::history::{ObservationRecord, Stall, StallCause, StalledRequest};
use client::calls::{Call, GrpcService};
use futures_util::future::{LocalBoxFuture, join_all};
use scenarios::plan::Plan;

use super::client::{Client, HistoryState, POLL, QUIET, SessionState, Tally, lock};
use super::support::Support;
use crate::judging::runs_second_store;
use crate::judging::twin::Responses;
use crate::nemesis::{self, ClientControl, Nemesis};
use crate::run::progress::Progress;
use crate::run::{LiveRun, TrafficEnd, Workload, conduct, unless_store_fails};
use crate::sequence::{Line, REQUESTS, Sequence};
use crate::workload::admin::Admin;
use crate::workload::traffic::Gate;

const READY_LIMIT: Duration = Duration::from_secs(10);
/// How long to watch a crashed member for a second crash after restarting it.
const ENDS_AGAIN_LIMIT: Duration = Duration::from_secs(1);
/// etcd sends past events to a new watch only every 100 ms. A session waits this long if one of its last `RECENT_LINES`
/// is a watch. Otherwise a shrunk sequence, which often ends with its watch, would reproduce only by chance.
const CATCH_UP: Duration = Duration::from_millis(400);
const RECENT_LINES: usize = 5;

/// The records that a run adds to its history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CheckMode {
    /// Nothing.
    Records,
    /// The responses, to compare them with those of a second run of the sequence.
    Responses,
    /// The members' final states, also after a restart, and whether crashed members crash again.
    State,
    /// The wind-down of any other run. The sequence must leave the cluster usable.
    WindDown,
}

#[derive(Default)]
pub struct SessionEnd {
    /// The lines that were sent, in sending order.
    pub sent: Vec<Line>,
    /// The number of those that were skipped, because the store or the cluster's state rules them out.
    pub skipped: usize,
    /// The indexes of the requests that the store accepted or rejected.
    pub(super) served: BTreeSet<usize>,
    pub(super) steps: nemesis::Tally,
    pub tally: Tally,
    pub responses: Responses,
    /// Whether a member crashed, and crashed again when restarted.
    pub ends_again: bool,
    /// Whether the comparison was completed: of the members' final states, or of the responses with those of a second
    /// run.
    pub compared: bool,
    /// Why the run ended early, if the store crashed or never served.
    pub store_failure: Option<String>,
}

/// Takes a run through its phases with this sequence as its workload, and stores the lines that were sent.
pub fn send_sequence<'a>(
    plan: &'a Plan,
    admin: &'a Admin,
    progress: &'a Progress,
    sequence: &'a Sequence,
    mode: CheckMode,
    support: Support,
) -> LocalBoxFuture<'a, anyhow::Result<SessionEnd>> {
    Box::pin(async move {
        let shared = Arc::new(SessionState::new(plan, admin, sequence, mode, support)?);
        let mut workload = SequenceWorkload {
            sequence,
            mode,
            shared: shared.clone(),
            end: SessionEnd::default(),
        };
        let phases = Box::pin(conduct(plan, admin, progress, &mut workload));
        let ended = unless_store_fails(admin, plan, phases).await?;
        let lines = lock(&shared.sent).clone().into_iter();
        let mut sent = Sequence {
            setup: sequence.setup.clone(),
            lines: lines.map(|index| sequence.lines[index].clone()).collect(),
        };
        sent.drop_absent();
        std::fs::write(admin.cluster().options().dir.join(REQUESTS), sent.text())?;
        let responses = shared.responses.iter();
        Ok(SessionEnd {
            sent: sent.lines,
            skipped: shared.skipped.load(Ordering::Relaxed),
            served: std::mem::take(&mut lock(&shared.served)),
            tally: std::mem::take(&mut lock(&shared.tally)),
            responses: responses
                .flat_map(|all| std::mem::take(&mut *lock(all)))
                .collect(),
            store_failure: ended.err(),
            ..workload.end
        })
    })
}

struct SequenceWorkload<'a> {
    sequence: &'a Sequence,
    mode: CheckMode,
    shared: Arc<SessionState>,
    end: SessionEnd,
}

impl Workload for SequenceWorkload<'_> {
    fn control(&self) -> ClientControl {
        ClientControl::Gated(Gate::default())
    }

    async fn run(&mut self, live: &LiveRun<'_>) -> anyhow::Result<TrafficEnd> {
        let sequence = self.sequence;
        live.admin.expect_auth_changes();
        if sequence.setup.empty_fields {
            self.shared.set_history(HistoryState::Incomplete);
        }
        let client = |number| Client::new(number, live.admin, &self.shared);
        let mut session = LiveSession {
            admin: live.admin,
            nemesis: &live.nemesis,
            clients: (1..=sequence.setup.clients).map(client).collect(),
            shared: self.shared.clone(),
            steps: nemesis::Tally::default(),
            has_stalled: false,
        };
        session.prepare(sequence).await?;
        let lines = sequence.lines.iter().enumerate();
        let (last, lines): (Vec<_>, Vec<_>) = lines.partition(|(_, line)| line.is_disruptive());
        session.play(&lines).await?;
        let reads_state = self.mode == CheckMode::State;
        if reads_state && !session.is_over() {
            self.end.compared = session.record_states(&sequence.setup).await?;
        }
        session.share(&last).await?;
        self.end.ends_again = reads_state && session.ends_again().await?;
        self.end.steps = session.steps;
        self.shared.stop.send_replace(true);
        let mut watches = std::mem::take(&mut *lock(&self.shared.watches));
        while watches.join_next().await.is_some() {}
        Ok(if self.mode == CheckMode::WindDown && !session.is_over() {
            TrafficEnd::Complete
        } else {
            TrafficEnd::Final
        })
    }

    async fn drain(&mut self, live: &LiveRun<'_>) -> anyhow::Result<Vec<i64>> {
        live.admin.cluster().host().end_traffic();
        Ok(Vec::new())
    }
}

pub(super) struct LiveSession<'a> {
    pub(super) admin: &'a Admin,
    pub(super) nemesis: &'a Nemesis,
    pub(super) shared: Arc<SessionState>,
    pub(super) clients: Vec<Client>,
    pub(super) steps: nemesis::Tally,
    /// Whether a stall has been recorded.
    pub(super) has_stalled: bool,
}

impl LiveSession<'_> {
    /// Sets the placeholders of the members, and mixes their releases.
    async fn prepare(&mut self, sequence: &Sequence) -> anyhow::Result<()> {
        let roster = self.admin.cluster().roster();
        let members = roster.names().await;
        // The sequence may have been generated for a larger cluster.
        for number in 1..=5 {
            let member = members.get(number - 1).unwrap_or(&members[0]);
            let id = roster.id(member).await;
            self.shared.set(format!("member{number}"), id);
        }
        self.shared.set("peer1", roster.peer_port("m1").await);
        if let Some(store) = &sequence.setup.mixed {
            for number in (1..=sequence.setup.members).filter(|number| runs_second_store(*number)) {
                let member = format!("m{number}");
                roster.swap(&member, store).await?;
                self.restart(&member).await?;
            }
        }
        Ok(())
    }

    /// Sends the requests and injects the faults. Then heals the last fault, and lets the watches catch up.
    async fn play(&mut self, lines: &[(usize, &Line)]) -> anyhow::Result<()> {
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
        if self.clients.iter().any(|client| !client.watches.is_empty()) {
            for client in &mut self.clients {
                client.ask_for_progress()?;
            }
            let mut recent = lines.iter().rev().take(RECENT_LINES);
            let has_new_watch = recent.any(|(_, line)| line.is_call(Call::Watch));
            tokio::time::sleep(if has_new_watch { CATCH_UP } else { QUIET }).await;
        }
        Ok(())
    }

    /// Distributes these requests among the clients, and investigates any that time out.
    pub(super) async fn share(&mut self, requests: &[(usize, &Line)]) -> anyhow::Result<()> {
        let mut rest = requests.to_vec();
        while !rest.is_empty() && !self.is_over() {
            self.send(&rest).await?;
            // A timeout stops all clients.
            if lock(&self.shared.timed_out).is_empty() {
                return Ok(());
            }
            self.investigate_timeout().await?;
            let sent: BTreeSet<_> = lock(&self.shared.sent).iter().copied().collect();
            rest.retain(|(number, _)| !sent.contains(number));
        }
        Ok(())
    }

    /// Has each client send its part of these requests, in order, until a request times out.
    pub(super) async fn send(&mut self, requests: &[(usize, &Line)]) -> anyhow::Result<()> {
        let clients = self.clients.len();
        let each = self.clients.iter_mut().enumerate();
        let ends = each.map(|(number, client)| {
            let share = requests.iter().skip(number).step_by(clients);
            client.ask_each(share.copied().collect())
        });
        let ends: Vec<_> = ends.collect();
        join_all(ends).await.into_iter().collect()
    }

    pub(super) fn is_over(&self) -> bool {
        self.shared.status().is_aborted()
    }

    /// Waits until a member serves. If it exits, quorum is lost or time is up, aborts the session and returns false.
    pub(super) async fn serves(&self, member: &str) -> bool {
        let roster = self.admin.cluster().roster();
        let lost_quorum = async {
            while roster.has_quorum().await {
                tokio::time::sleep(QUIET).await;
            }
        };
        let serves = tokio::select! {
            ready = Box::pin(self.admin.wait_ready(member, READY_LIMIT)) => ready.is_ok(),
            () = lost_quorum => false,
        };
        if !serves {
            lock(&self.shared.status).abort();
        }
        serves
    }

    /// Investigates a timeout. Records a stall unless a repetition succeeds, or something else explains it.
    pub(super) async fn investigate_timeout(&mut self) -> anyhow::Result<()> {
        let timed_out = std::mem::take(&mut *lock(&self.shared.timed_out));
        let Some(line) = timed_out.first() else {
            return Ok(());
        };
        let cluster = self.admin.cluster();
        let members = cluster.roster().names().await;
        // With a wrong peer URL, members cannot reach each other, so the remaining requests would time out too.
        if self.is_over() || self.shared.status().peer_url_changed() || line.is_disruptive() {
            lock(&self.shared.status).abort();
            return Ok(());
        }
        self.heal().await?;
        let waits = cluster.host().waits().await;
        let mut all_serve = true;
        for member in &members {
            all_serve &= self.serves(member).await;
        }
        if all_serve {
            // Retry: a response may just be slow on a busy machine, but a real hang repeats.
            self.clients[0].ask(line).await?;
            if std::mem::take(&mut *lock(&self.shared.timed_out)).is_empty() {
                return Ok(());
            }
        }
        if waits.blames_machine() {
            lock(&self.shared.status).abort();
            return Ok(());
        }
        // A member that has exited is reported as a separate finding.
        for member in &members {
            if !cluster.roster().is_running(member).await {
                return Ok(());
            }
        }
        for member in &members {
            cluster.host().mark_hung(member).await;
        }
        let request = StalledRequest {
            call: line.action.to_string(),
            follows_membership_change: self.has_proposed_membership_change(),
        };
        self.record_stall(if all_serve {
            StallCause::Request(request)
        } else {
            StallCause::AfterRequest(request)
        })
        .await
    }

    fn has_proposed_membership_change(&self) -> bool {
        let is_change =
            |call: Call| call.service() == GrpcService::Cluster && call != Call::MemberList;
        let tally = lock(&self.shared.tally);
        self.shared.status().has_joined_member()
            || tally.iter().any(|(call, [accepted, rejected, ..])| {
                Call::from_name(call).is_some_and(is_change) && accepted + rejected > 0
            })
    }

    pub(super) async fn record_stall(&mut self, cause: StallCause) -> anyhow::Result<()> {
        self.has_stalled = true;
        let recorder = self.admin.recorder();
        let at = recorder.clock().now();
        let stall = ObservationRecord::Stall(Stall { at, cause });
        Ok(recorder.observe(stall).await?)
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
}
