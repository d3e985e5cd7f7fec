//! Pauses and resumes members, and tracks which of them the plan has stopped.

use anyhow::bail;
use checker::history::How;
use failpoints::process::Handle;

use super::Host;
use crate::cluster::member::{Life, Member};
use crate::cluster::roster::lifecycle::State;

impl Host {
    /// Whether the member's process has exited because of an injected error, corruption or a disturbed join.
    pub(in crate::cluster) async fn exited_after_fault(&self, name: &str) -> anyhow::Result<bool> {
        let member = self.roster.member(name).await?;
        let Some(running) = &member.running else {
            return Ok(false);
        };
        let end = running.end().await;
        let cause = end.as_ref().and_then(|end| end.excuse());
        Ok(cause.is_some_and(|cause| {
            matches!(cause.how, How::Failed | How::Damaged | How::Unheard)
                || cause.alteration().is_some()
        }))
    }

    /// Records that the plan is about to stop a running member.
    pub(in crate::cluster) async fn plan_end(
        &self,
        name: &str,
        how: How,
        by: &str,
    ) -> anyhow::Result<Handle> {
        self.roster.wait_for_launch(name).await;
        let member = &mut *self.roster.member(name).await?;
        let Some(running) = &member.running else {
            bail!("{name} is not running")
        };
        running.injected.record(how, by);
        let handle = running.process.handle();
        if how == How::Killed {
            member.kill_descendants(&handle);
        }
        member.lifecycle.stop();
        Ok(handle)
    }

    pub async fn pause(&self, name: &str) -> anyhow::Result<()> {
        self.set_paused(name, true).await
    }

    pub async fn resume(&self, name: &str) -> anyhow::Result<()> {
        self.set_paused(name, false).await
    }

    async fn set_paused(&self, name: &str, paused: bool) -> anyhow::Result<()> {
        if self.is_remote() {
            return self.set_remote_paused(name, paused).await;
        }
        let member = &mut *self.roster.member(name).await?;
        let Some(running) = &member.running else {
            bail!("{name} is not running")
        };
        // The process counts pauses, but healing resumes it only once.
        if paused && !member.paused {
            running.process.pause()?;
        } else if !paused {
            running.process.resume()?;
        }
        let pid = running.process.pid();
        member.set_descendants_paused(pid, paused);
        member.paused = paused;
        Ok(())
    }

    /// Treats members that another process has terminated as down, so that healing restarts them.
    pub(crate) async fn mark_terminated_members_down(&self) {
        for member in self.roster.lock().await.values_mut() {
            if let Some(running) = member
                .running
                .as_ref()
                .filter(|_| member.life() == Life::Up)
                && running
                    .end()
                    .await
                    .is_some_and(|end| end.is_termination_request())
            {
                member.lifecycle.stop();
            }
        }
    }

    /// The members that the plan left paused, and those it left down. Services such as a database are listed before
    /// members, which depend on them.
    pub async fn broken(&self) -> (Vec<String>, Vec<String>) {
        let members = self.roster.lock().await;
        let up = |m: &Member| m.life() != Life::Down && m.is_running();
        let paused = members.iter().filter(|(_, m)| m.paused && up(m));
        let mut down = Vec::new();
        for (name, member) in &*members {
            let ended = match (&member.running, member.life()) {
                (_, Life::Down) => member.lifecycle.state() == State::Stopped,
                (Some(running), Life::Up) => {
                    !running.runs_on().await && running.ended_by_plan().await
                }
                _ => false,
            };
            down.extend(ended.then(|| name.clone()));
        }
        down.sort_by_key(|name| !self.is_service(name));
        (paused.map(|(name, _)| name.clone()).collect(), down)
    }

    /// Whether the member's process keeps running. If a fatal fault is pending, first waits for it to take effect.
    pub(crate) async fn runs_on(&self, name: &str) -> anyhow::Result<bool> {
        if self.is_remote() {
            return Ok(self.roster.is_running(name).await);
        }
        let (injected, process) = {
            let member = self.roster.member(name).await?;
            let Some(running) = &member.running else {
                return Ok(false);
            };
            (running.injected.clone(), running.process.handle())
        };
        Ok(injected.runs_on(&process).await)
    }
}
