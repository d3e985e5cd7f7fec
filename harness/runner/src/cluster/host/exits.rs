//! Describes why a member's latest process has exited, so that a wait for the member can end with that reason.

use std::path::PathBuf;

use checker::history::{How, ProcessEvent};
use failpoints::process::Handle;

use super::Host;
use crate::cluster::logs;
use crate::cluster::member::{Life, Member};

#[derive(Debug, thiserror::Error)]
pub enum MemberEnded {
    /// The member rejected a flag from the scenario or the user.
    #[error("{member} rejected a flag: {why}")]
    FlagRefused { member: String, why: String },
    /// A new member exited because it contacted a peer that had not applied its MemberAdd yet.
    #[error(
        "{member} could not join: it exited after contacting a member that does not know about it"
    )]
    Unheard { member: String },
    #[error("{member} exited unexpectedly ({status}):\n    {lines}")]
    ByItself {
        member: String,
        status: String,
        /// The lines of the member's log that name the cause of the exit.
        lines: String,
    },
}

/// A member exited, and an injected error, corruption or failpoint explains that.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub(crate) struct ExitAfterFault(String);

/// The exit of a member's latest process.
pub(crate) struct MemberExit {
    pub(crate) event: ProcessEvent,
    /// Whether this was the member's first process, and it never served.
    pub(crate) is_at_first_start: bool,
    status: String,
    life: Life,
    log: PathBuf,
    log_from: u64,
}

impl MemberExit {
    /// The lines of the member's log that name the cause of the exit.
    pub(crate) fn cause(&self) -> Vec<String> {
        // Paths are shown relative to the member's directory, since they could fill a summary.
        let dir = self.log.with_file_name("").display().to_string();
        let lines = logs::exit_cause(&self.log, self.log_from).into_iter();
        let mut cause = Vec::from_iter(lines.map(|line| line.replace(&dir, "")));
        if cause.is_empty() {
            cause.push(format!("no error message in {}", self.log.display()));
        }
        cause
    }

    /// At most `max` lines of the member's log, from the last fatal line on.
    pub(crate) fn final_lines(&self, max: usize) -> Vec<String> {
        logs::final_lines(&self.log, self.log_from, max)
    }

    /// `None` if the plan explains the exit. `flags` are those from the scenario or the user.
    fn unexpected(&self, flags: &[String]) -> Option<MemberEnded> {
        let member = self.event.member.clone();
        match self.event.excuse().map(|cause| cause.how) {
            Some(How::Unheard) => return Some(MemberEnded::Unheard { member }),
            Some(_) => return None,
            None => {}
        }
        Some(match logs::rejected_flag(&self.log, self.log_from, flags) {
            Some(why) => MemberEnded::FlagRefused { member, why },
            None => MemberEnded::ByItself {
                member,
                status: self.status.clone(),
                lines: self.cause().join("\n    "),
            },
        })
    }

    /// `None` if the plan killed, stopped or removed the member.
    pub(crate) fn to_error(&self, flags: &[String]) -> Option<anyhow::Error> {
        if let Some(ended) = self.unexpected(flags) {
            return Some(ended.into());
        }
        let fault = self.event.excuse()?;
        if matches!(
            fault.how,
            How::Killed | How::Stopped | How::Untraced | How::Removed
        ) {
            return None;
        }
        let (member, status, lines) = (&self.event.member, &self.status, self.cause().join("; "));
        let message = format!(
            "{member} exited ({status}) after the fault {:?}: {lines}",
            fault.by
        );
        Some(ExitAfterFault(message).into())
    }
}

impl Host {
    /// `None` while the member is running. The exit of a remote member is known only once it has been detected.
    async fn latest_exit(&self, name: &str) -> Option<MemberExit> {
        let stopped = |member: &Member| {
            let latest = member.processes.last().filter(|_| !member.is_running())?;
            let process = member.running.as_ref().map(|local| local.process.handle());
            Some((
                latest.clone(),
                process,
                member.log(),
                member.life(),
                member.lifecycle.has_served(),
            ))
        };
        let ((log_from, injected), process, log, life, has_served) =
            self.roster.of(name, stopped).await??;
        let event = match &process {
            Some(process) => injected.end(process).await,
            None => injected.recorded_end(),
        };
        let status = process.as_ref().and_then(Handle::exited);
        Some(MemberExit {
            event: event?,
            is_at_first_start: log_from == 0 && !has_served,
            status: status.map_or("its port refuses connections".into(), |status| {
                status.to_string()
            }),
            life,
            log,
            log_from,
        })
    }

    /// Describes the member's exit if it was unexpected. Returns `None` while it is running.
    pub async fn unexpected_end(&self, name: &str) -> Option<MemberEnded> {
        if self.is_remote() {
            self.detect_remote_exit(name).await.ok()?;
        }
        let exit = self
            .latest_exit(name)
            .await
            .filter(|exit| exit.life == Life::Up)?;
        exit.unexpected(&self.options.plan.flags_of(name))
    }

    /// Describes the member's exit if the plan explains it. Returns `None` while it is running or its join is retried.
    pub(crate) async fn planned_exit(&self, name: &str) -> Option<String> {
        let exit = self.latest_exit(name).await?;
        let cause = exit.event.excuse()?;
        Some(match cause.how {
            How::Unheard => return None,
            How::Killed | How::Stopped | How::Untraced => {
                format!("{name} was stopped by {:?}", cause.by)
            }
            _ => format!(
                "{name} exited ({}): {}",
                exit.status,
                exit.cause().join("; ")
            ),
        })
    }

    /// The exits that the plan does not explain, of members that have not been started since.
    pub(crate) async fn unplanned_exits(&self) -> Vec<MemberExit> {
        let mut exits = Vec::new();
        for name in self.roster.names_where(|member| !member.is_running()).await {
            exits.extend(self.latest_exit(&name).await);
        }
        exits.retain(|exit| !exit.event.is_planned());
        exits
    }

    /// Fails with the reason if waiting for a member is pointless, because it or a majority of the voters has exited. A
    /// member that the plan killed or stopped does not count, since another step may restart it.
    pub(crate) async fn ensure_alive(&self, name: &str) -> anyhow::Result<()> {
        self.fail_with(self.latest_exit(name).await.as_ref())?;
        self.ensure_quorum_alive().await
    }

    /// Fails with the reason if so many voters have crashed that the others are not a majority.
    pub(crate) async fn ensure_quorum_alive(&self) -> anyhow::Result<()> {
        let (voters, mut exits) = (self.roster.voters().await, self.unplanned_exits().await);
        exits.retain(|exit| voters.contains(&exit.event.member));
        self.fail_with(exits.first().filter(|_| 2 * exits.len() >= voters.len()))
    }

    fn fail_with(&self, exit: Option<&MemberExit>) -> anyhow::Result<()> {
        // A member whose join failed is started again.
        let error = exit
            .filter(|exit| !exit.event.is_failed_join())
            .and_then(|exit| exit.to_error(&self.options.plan.flags_of(&exit.event.member)));
        error.map_or(Ok(()), Err)
    }
}
