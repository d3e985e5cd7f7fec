//! Translates the faults of a sequence into actions of the nemesis.

use std::time::Duration;

use checker::history::StallCause;
use client::calls::Call;
use futures_util::future::join;
use scenarios::plan::{Action, Cut, Shape, Target};

use super::client::{POLL, SessionState, lock};
use super::workload::LiveSession;
use crate::nemesis::Nemesis;
use crate::sequence::{Fault, Line, all_keys};

const WAIT: Duration = Duration::from_millis(500);

fn target(member: &str) -> Target {
    Target::Member(member.to_owned())
}

/// Returns whether the action took effect. The nemesis records why it did not.
async fn act(nemesis: &Nemesis, shared: &SessionState, action: Action) -> bool {
    nemesis.inject(shared.next_step(), &action).await.is_ok()
}

impl LiveSession<'_> {
    /// Sends these requests, then injects the fault. A crash is injected while the last requests are still in flight.
    pub(super) async fn with_fault(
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

    /// Counts a step that the rest of the session depends on, and aborts the session if it failed.
    fn count_step(&mut self, took_effect: bool) -> bool {
        if took_effect {
            self.steps.done += 1;
        } else {
            self.steps.failed += 1;
            lock(&self.shared.status).abort();
        }
        took_effect
    }

    async fn require(&mut self, action: Action) -> bool {
        let took_effect = act(self.nemesis, &self.shared, action).await;
        self.count_step(took_effect)
    }

    async fn crash(&mut self, requests: &[(usize, &Line)], line: &Line) -> anyhow::Result<()> {
        let micros = line.request["micros"].as_str();
        let micros = micros.and_then(|text| text.parse().ok()).unwrap_or(0);
        let target = target(&format!("m{}", line.member));
        let nemesis = self.nemesis;
        let shared = self.shared.clone();
        lock(&shared.status).begin_crash();
        let kill = async {
            tokio::time::sleep(Duration::from_micros(micros)).await;
            act(nemesis, &shared, Action::Kill { target }).await
        };
        let (sent, was_killed) = join(self.send(requests), kill).await;
        self.count_step(was_killed);
        lock(&shared.status).end_crash();
        lock(&shared.timed_out).clear();
        sent
    }

    async fn inject(&mut self, line: &Line) -> anyhow::Result<()> {
        let Some(fault) = line.fault() else {
            return Ok(());
        };
        let member = format!("m{}", line.member);
        let target = target(&member);
        let roster = self.admin.cluster().roster();
        let status = self.shared.status();
        let outage = match fault {
            Fault::Wait => {
                tokio::time::sleep(WAIT).await;
                return Ok(());
            }
            Fault::Heal => return self.heal().await,
            Fault::Join => return self.join().await,
            _ if line.member > status.members() || status.is_away(line.member) => return Ok(()),
            Fault::Crash if !roster.is_running(&member).await => return self.start(&member).await,
            Fault::Restart | Fault::Crash => return self.restart(&member).await,
            _ if !status.can_spare_member() => return Ok(()),
            Fault::Kill => Action::Kill { target },
            Fault::Pause => Action::Pause { target },
            Fault::Cut => Action::Cut(Cut {
                target,
                how: Default::default(),
                shape: Shape::Isolate,
                to: None,
                clients: Default::default(),
            }),
        };
        if self.require(outage).await {
            lock(&self.shared.status).begin_outage(line.member, fault);
        }
        Ok(())
    }

    /// Adds a learner and starts it, if the cluster accepts it.
    async fn join(&mut self) -> anyhow::Result<()> {
        let status = self.shared.status();
        if !status.can_admit_member() {
            return Ok(());
        }
        let number = status.members() + 1;
        let name = format!("m{number}");
        let add = Action::MemberAdd {
            name: name.clone(),
            learner: true,
        };
        let roster = self.admin.cluster().roster();
        let has_joined = act(self.nemesis, &self.shared, add).await;
        // The cluster may reject the addition, for example if the sequence has changed root's password.
        if roster.names().await.contains(&name) && self.count_step(has_joined) {
            roster.wait_until_known(&name).await?;
            self.shared
                .set(format!("member{number}"), roster.id(&name).await);
            lock(&self.shared.status).member_joined();
        }
        Ok(())
    }

    pub(super) async fn heal(&mut self) -> anyhow::Result<()> {
        let Some((number, fault)) = lock(&self.shared.status).end_outage() else {
            return Ok(());
        };
        let member = format!("m{number}");
        let target = target(&member);
        match fault {
            Fault::Kill => self.start(&member).await,
            Fault::Pause => self.resume(number, target).await,
            _ if self.require(Action::HealNetwork { target }).await => {
                self.await_recovery(&member).await
            }
            _ => Ok(()),
        }
    }

    /// Resumes a paused member with a read already queued, to check how it responds before it has caught up.
    async fn resume(&mut self, number: u32, target: Target) -> anyhow::Result<()> {
        let read = Line {
            member: number,
            ..Line::new(Call::Range, all_keys())
        };
        let resume = async {
            tokio::time::sleep(POLL).await;
            act(self.nemesis, &self.shared, Action::Resume { target }).await
        };
        let (response, was_resumed) = join(self.clients[0].ask(&read), resume).await;
        self.count_step(was_resumed);
        response.map(drop)
    }

    pub(super) async fn restart(&mut self, member: &str) -> anyhow::Result<()> {
        let target = target(member);
        if self.require(Action::Kill { target }).await {
            self.start(member).await?;
        }
        Ok(())
    }

    async fn start(&mut self, member: &str) -> anyhow::Result<()> {
        let restart = Action::Restart {
            target: target(member),
            wait_ready: false,
        };
        if self.require(restart).await {
            self.await_recovery(member).await?;
        }
        Ok(())
    }

    /// Waits until the other members serve: a write to a member that does not know the new leader may be lost.
    async fn others_serve(&self, member: &str) -> anyhow::Result<()> {
        let status = self.shared.status();
        let cluster = self.admin.cluster();
        for other in cluster.roster().names().await {
            let is_here = other != member && !status.is_away(other[1..].parse()?);
            if is_here && cluster.roster().is_running(&other).await {
                self.serves(&other).await;
            }
        }
        Ok(())
    }

    /// Waits until a member serves again, and records a stall if it does not.
    async fn await_recovery(&mut self, member: &str) -> anyhow::Result<()> {
        for client in &mut self.clients {
            client.disconnect();
        }
        let peer_url_changed = self.shared.status().peer_url_changed();
        let waits = self.admin.cluster().host().waits().await;
        let serves = self.serves(member).await;
        if serves && !peer_url_changed {
            self.others_serve(member).await?;
        }
        // A member with a wrong peer URL is expected to be unreachable.
        let cluster = self.admin.cluster();
        let is_late = !serves && !peer_url_changed && !waits.blames_machine();
        if is_late
            && cluster.roster().is_running(member).await
            && cluster.roster().has_quorum().await
        {
            self.record_stall(StallCause::Recovery(member.to_owned()))
                .await?;
        }
        Ok(())
    }
}
