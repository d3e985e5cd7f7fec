//! Injects the faults of a sequence.

use std::time::{Duration, Instant};

use checker::history::Response;
use checker::verdict::{FindingKind, Guarantee, Kind};
use client::calls::Call;
use client::rpc::recorded;
use futures_util::future::join;
use runner::nemesis;
use scenarios::plan::{Cut, Shape, Target};
use serde_json::json;

use crate::hunter::client::{POLL, lock};
use crate::hunter::playing::LiveSession;
use crate::hunter::sequence::{Fault, Line, all_keys};

const WAIT: Duration = Duration::from_millis(500);
const JOIN_LIMIT: Duration = Duration::from_secs(5);

impl LiveSession<'_> {
    /// Sends these requests, then injects the fault. A crash is injected while the last requests are still in flight.
    pub(crate) async fn with_fault(
        &mut self,
        requests: &[(usize, &Line)],
        (number, line): (usize, &Line),
    ) -> anyhow::Result<()> {
        let is_away = self.shared.status().is_away(line.member);
        let crashes = line.fault() == Some(Fault::Crash) && !is_away;
        let under_way = if crashes { self.clients.len() } else { 0 };
        let (before, under_way) = requests.split_at(requests.len().saturating_sub(under_way));
        self.share(before).await?;
        if self.is_over() {
            return Ok(());
        }
        if !under_way.is_empty() {
            self.crash(under_way, line).await?;
            if self.is_over() {
                return Ok(());
            }
        }
        lock(&self.shared.sent).push(number);
        self.inject(line).await
    }

    async fn crash(&mut self, requests: &[(usize, &Line)], line: &Line) -> anyhow::Result<()> {
        let micros = line.request["micros"].as_str();
        let micros = micros.and_then(|text| text.parse().ok()).unwrap_or(0);
        let member = format!("m{}", line.member);
        let admin = self.admin;
        let step = self.shared.begin_step(&member, "kill").await?;
        lock(&self.shared.status).begin_crash();
        let kill = async {
            tokio::time::sleep(Duration::from_micros(micros)).await;
            nemesis::kill(admin, &member).await
        };
        let (sent, killed) = join(self.send(requests), kill).await;
        self.shared.end_step(step, killed.as_ref().err()).await?;
        lock(&self.shared.status).end_crash(killed.is_ok());
        lock(&self.shared.timed_out).clear();
        sent
    }

    async fn inject(&mut self, line: &Line) -> anyhow::Result<()> {
        let Some(fault) = line.fault() else {
            return Ok(());
        };
        let member = format!("m{}", line.member);
        let cluster = self.admin.cluster();
        let status = self.shared.status();
        match fault {
            Fault::Wait => tokio::time::sleep(WAIT).await,
            Fault::Heal => self.heal().await?,
            Fault::Join => self.join().await?,
            _ if line.member > status.members() || status.is_away(line.member) => {}
            Fault::Crash if !cluster.roster().is_running(&member).await => {
                cluster.restart(&member, None).await?;
                self.await_recovery(&member).await?;
            }
            Fault::Restart | Fault::Crash => {
                let step = self.shared.begin_step(&member, "kill").await?;
                let killed = nemesis::kill(self.admin, &member).await;
                self.shared.end_step(step, killed.as_ref().err()).await?;
                self.restart_after(killed, &member).await?;
            }
            _ if !status.can_spare_member() => {}
            Fault::Kill | Fault::Pause | Fault::Cut => {
                let step = self.shared.begin_step(&member, fault.name()).await?;
                let done = match fault {
                    Fault::Kill => nemesis::kill(self.admin, &member).await,
                    Fault::Pause => nemesis::pause(self.admin, &member).await,
                    _ => self.isolate(step.number, &member).await,
                };
                self.shared.end_step(step, done.as_ref().err()).await?;
                if done.is_err() {
                    lock(&self.shared.status).abort();
                    return Ok(());
                }
                lock(&self.shared.status).begin_outage(line.member, fault);
            }
        }
        Ok(())
    }

    async fn isolate(&self, step: usize, member: &str) -> anyhow::Result<String> {
        let cut = Cut {
            target: Target::Member(member.to_owned()),
            how: Default::default(),
            shape: Shape::Isolate,
            to: None,
            clients: Default::default(),
        };
        self.nemesis.cut(step, &cut, &[member.to_owned()]).await
    }

    /// Adds a learner and starts it, if the cluster accepts it.
    async fn join(&mut self) -> anyhow::Result<()> {
        let cluster = self.admin.cluster();
        let number = self.shared.status().members() + 1;
        let member = format!("m{number}");
        let url = cluster.prepare(&member, true).await?;
        let request = json!({"peerURLs": [url], "isLearner": true});
        let add = Line::new(Call::MemberAdd, request);
        // `$added` must never name a running member: changing its URL or removing it would then look like a bug.
        let added = lock(&self.shared.names).0["added"];
        let response = self.clients[0].ask(&add).await?;
        lock(&self.shared.names).0.insert("added".into(), added);
        let listed = response.and_then(|response| recorded::response(Call::MemberAdd, &response));
        let members = match listed {
            Some(Response::Cluster { members, .. }) => members,
            _ => Vec::new(),
        };
        // The new member needs the names of all others, and a member that was added but never started has no name.
        if members.iter().filter(|m| m.name.is_empty()).count() != 1 {
            cluster.roster().forget(&member).await;
            return Ok(());
        }
        cluster.join(&member, &url, &members, true).await?;
        let began = Instant::now();
        while !self.serves(&member).await? && began.elapsed() < JOIN_LIMIT {
            // Another member has crashed, which the run's records show.
            if cluster.roster().is_running(&member).await {
                return Ok(());
            }
            // The new member exited because it contacted a member that did not know about it yet.
            lock(&self.shared.status).retry_join();
            cluster.restart(&member, None).await?;
        }
        cluster.roster().wait_until_known(&member).await?;
        let id = cluster.roster().id(&member).await;
        lock(&self.shared.names)
            .0
            .insert(format!("member{number}"), id.into());
        lock(&self.shared.status).member_joined();
        Ok(())
    }

    pub(crate) async fn heal(&mut self) -> anyhow::Result<()> {
        let Some((number, fault)) = lock(&self.shared.status).end_outage() else {
            return Ok(());
        };
        let member = format!("m{number}");
        let cluster = self.admin.cluster();
        let ends = match fault {
            Fault::Kill => "restart",
            Fault::Pause => "resume",
            _ => "heal_network",
        };
        let step = self.shared.begin_step(&member, ends).await?;
        let healed = match fault {
            Fault::Kill => cluster.restart(&member, None).await,
            Fault::Pause => self.resume(number).await,
            _ => cluster.network().heal_network(&member).await.map(|_| ()),
        };
        self.shared.end_step(step, healed.as_ref().err()).await?;
        if healed.is_err() || fault == Fault::Pause {
            return healed;
        }
        self.await_recovery(&member).await
    }

    /// Resumes a paused member with a read already queued, to check how it responds before it has caught up.
    async fn resume(&mut self, number: u32) -> anyhow::Result<()> {
        let read = Line {
            member: number,
            ..Line::new(Call::Range, all_keys())
        };
        let admin = self.admin;
        let resume = async {
            tokio::time::sleep(POLL).await;
            admin.cluster().host().resume(&format!("m{number}")).await
        };
        let (response, resumed) = join(self.clients[0].ask(&read), resume).await;
        response.and(resumed)
    }

    pub(crate) async fn restart(&mut self, member: &str) -> anyhow::Result<()> {
        let killed = nemesis::kill(self.admin, member).await;
        self.restart_after(killed, member).await
    }

    async fn restart_after(
        &mut self,
        killed: anyhow::Result<String>,
        member: &str,
    ) -> anyhow::Result<()> {
        let cluster = self.admin.cluster();
        if killed.is_err() {
            // The member had already exited, or the signal had no effect.
            lock(&self.shared.status).abort();
            return Ok(());
        }
        cluster.restart(member, None).await?;
        self.await_recovery(member).await
    }

    /// Waits until the other members serve: a write to a member that does not know the new leader may be lost.
    async fn others_serve(&mut self, member: &str) -> anyhow::Result<()> {
        let status = self.shared.status();
        let cluster = self.admin.cluster();
        for other in cluster.roster().names().await {
            let is_here = other != member && !status.is_away(other[1..].parse()?);
            if is_here && cluster.roster().is_running(&other).await {
                self.serves(&other).await?;
            }
        }
        Ok(())
    }

    /// Waits until a member serves again, and reports a violation if it does not.
    async fn await_recovery(&mut self, member: &str) -> anyhow::Result<()> {
        for client in &mut self.clients {
            client.sessions.clear();
        }
        let peer_url_changed = self.shared.status().peer_url_changed();
        let waits = self.admin.cluster().host().waits().await;
        let serves = self.serves(member).await?;
        if serves && !peer_url_changed {
            self.others_serve(member).await?;
        }
        // A member with a wrong peer URL is expected to be unreachable.
        let cluster = self.admin.cluster();
        let is_late = !serves && !peer_url_changed && waits.starved().is_empty();
        if is_late
            && cluster.roster().is_running(member).await
            && cluster.roster().has_quorum().await
        {
            cluster.host().mark_hung(member).await;
            let title = format!("{member} does not serve after a restart");
            let kind = Kind::new(FindingKind::Unserved);
            self.add_violation(Guarantee::Live, kind, title, Vec::new());
        }
        Ok(())
    }
}
