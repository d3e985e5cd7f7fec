//! Sets failpoints in members, either from gofail terms or to implement an `arm` step. A thread is blocked by making it
//! sleep at the failpoint, and hits are detected by polling the failpoint's count.

use std::ffi::OsString;
use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use checker::history::How;
use failpoints::gofail::{Action, Gofail, GofailError, Terms, endpoint};
use failpoints::process::{ExitStatus, Handle};
use nix::sys::signal::Signal;
use scenarios::plan::{Act, Arm};
use tokio::sync::{Mutex, mpsc, oneshot};
use tokio::task::JoinHandle;

use super::Instruments;
use crate::cluster::Happening;
use crate::cluster::ends::InjectedFaults;
use crate::cluster::member::Member;

/// Interval for polling a failpoint's hit count. A loopback request takes less time than this.
const POLL: Duration = Duration::from_millis(2);

/// How long a newly started member may take to serve its failpoints.
const STARTUP_LIMIT: Duration = Duration::from_secs(5);

/// The sleep that blocks a thread at a failpoint until its process is killed. In effect, forever.
const UNTIL_KILLED: Duration = Duration::from_secs(60);

/// How long a process may take to exit after its connections have closed.
const EXIT_LIMIT: Duration = Duration::from_millis(500);

const QUEUE: usize = 64;

pub(in crate::cluster) struct Point {
    stop: Mutex<Option<PollerHandle>>,
}

impl Point {
    /// Sets the failpoint for a fault, and polls its hit count until it is cleared.
    pub(in crate::cluster) async fn set(
        gofail: Gofail,
        name: &str,
        arm: &Arm,
        process: &Handle,
        injected: Arc<InjectedFaults>,
    ) -> anyhow::Result<(Self, mpsc::Receiver<Happening>)> {
        let terms = terms(arm)?;
        let start = Instant::now();
        loop {
            match ensure_set(&gofail, name, &terms).await {
                Ok(()) => break,
                Err(GofailError::Unreachable { .. })
                    if start.elapsed() < STARTUP_LIMIT && process.is_running() =>
                {
                    tokio::time::sleep(POLL).await;
                }
                Err(error) => return Err(error.into()),
            }
        }
        let (sender, receiver) = mpsc::channel(QUEUE);
        let (stop, stopped) = oneshot::channel();
        let poller = HitPoller {
            gofail,
            name: name.to_owned(),
            fault: arm.fault.clone(),
            kills: arm.act.kills(),
            injected,
            before: arm.point_hit() - 1,
            seen: 0,
            process: process.clone(),
            sender,
        };
        let poller = tokio::spawn(poller.run(stopped));
        let stop = Mutex::new(Some((stop, poller)));
        Ok((Self { stop }, receiver))
    }

    /// Clears the failpoint after reporting all hits so far.
    pub(in crate::cluster) async fn clear(&self) -> anyhow::Result<()> {
        match self.stop.lock().await.take() {
            Some((stop, poller)) => {
                drop(stop);
                poller.await?
            }
            None => Ok(()),
        }
    }
}

/// Sets a failpoint, unless [`preset`] has done so. Setting it again would discard its hits.
async fn ensure_set(gofail: &Gofail, name: &str, terms: &Terms) -> Result<(), GofailError> {
    if gofail.get(name).await? == Some(terms.to_string()) {
        return Ok(());
    }
    gofail.set(name, terms).await
}

/// Adds a fault's failpoint to the environment of a process, which may reach it before a request could set it.
pub(in crate::cluster) fn preset(
    name: &str,
    arm: &Arm,
    envs: &mut Vec<(OsString, OsString)>,
) -> anyhow::Result<()> {
    const VARIABLE: &str = "GOFAIL_FAILPOINTS";
    let setting = format!("{name}={}", terms(arm)?);
    match envs.iter_mut().rfind(|(variable, _)| variable == VARIABLE) {
        Some((_, list)) => list.push(format!(";{setting}")),
        None => envs.push((VARIABLE.into(), setting.into())),
    }
    Ok(())
}

/// Translates a fault into gofail terms: off until hit number `hit`, then active for `times` hits.
fn terms(arm: &Arm) -> anyhow::Result<Terms> {
    let action = match &arm.act {
        Act::Kill => format!("sleep({})", UNTIL_KILLED.as_millis()),
        Act::Hold { for_ms } => format!("sleep({for_ms})"),
        Act::Report => "off".into(),
        Act::Skip { .. } | Act::Fail { .. } | Act::Short { .. } => {
            bail!(
                "fault {:?}: for a failpoint, `act` must be kill, hold or report",
                arm.fault
            )
        }
    };
    let before = match arm.point_hit() - 1 {
        0 => String::new(),
        some => format!("{some}*off->"),
    };
    let times = match arm.times {
        0 => String::new(),
        some => format!("{some}*"),
    };
    Ok(format!("{before}{times}{action}").parse()?)
}

type PollerHandle = (oneshot::Sender<()>, JoinHandle<anyhow::Result<()>>);

struct HitPoller {
    gofail: Gofail,
    name: String,
    fault: String,
    kills: bool,
    injected: Arc<InjectedFaults>,
    /// The number of initial hits that do not trigger the fault.
    before: u64,
    /// The number of triggering hits reported so far.
    seen: u64,
    process: Handle,
    sender: mpsc::Sender<Happening>,
}

impl HitPoller {
    /// Polls the failpoint's hit count until polling is stopped, the process exits or the receiver is dropped.
    async fn run(mut self, mut stopped: oneshot::Receiver<()>) -> anyhow::Result<()> {
        loop {
            let last = tokio::select! {
                _ = &mut stopped => true,
                () = tokio::time::sleep(POLL) => false,
            };
            if !self.poll_once().await? {
                return Ok(());
            }
            if last {
                let cleared = self.gofail.clear(&self.name).await;
                return match cleared {
                    Err(_) if self.has_ended().await => Ok(()),
                    cleared => cleared.map(drop).with_context(|| self.error_context()),
                };
            }
        }
    }

    /// Polls the count once. Returns false if the process has exited.
    async fn poll_once(&mut self) -> anyhow::Result<bool> {
        if !self.process.is_running() {
            return Ok(false);
        }
        let count = match self.gofail.count(&self.name).await {
            Ok(count) => count.unwrap_or(0),
            Err(_) if self.has_ended().await => return Ok(false),
            // A member that is paused or was just resumed may not respond. The next poll retries.
            Err(GofailError::Unreachable { .. }) => return Ok(true),
            Err(error) => return Err(error).with_context(|| self.error_context()),
        };
        let acted = count.saturating_sub(self.before);
        if acted <= self.seen {
            return Ok(true);
        }
        let hit = Happening::Hit {
            number: count,
            times: acted - self.seen,
            at: None,
        };
        self.seen = acted;
        if self.kills {
            self.injected.record(How::Killed, &self.fault);
            self.process.kill()?;
        }
        Ok(self.sender.send(hit).await.is_ok() && !self.kills)
    }

    /// Whether the process has exited or is exiting. Its connections close before it exits.
    async fn has_ended(&self) -> bool {
        let ended = tokio::time::timeout(EXIT_LIMIT, self.process.exit()).await;
        ended.is_ok()
    }

    fn error_context(&self) -> String {
        format!("polling the failpoint {}", self.name)
    }
}

fn address(member: &Member) -> Option<SocketAddr> {
    let port = member.gofail.as_ref()?.port();
    // A namespace's gofail port is reachable on loopback, like its client port.
    Some((Ipv4Addr::LOCALHOST, port).into())
}

pub(in crate::cluster) fn endpoint_of(member: &Member) -> Option<Gofail> {
    address(member).map(Gofail::new)
}

/// The environment variable that enables a member's gofail endpoint, if the plan uses failpoints.
pub(in crate::cluster) fn environment(member: &Member) -> Option<(OsString, OsString)> {
    address(member).map(endpoint)
}

impl Instruments {
    /// Sets a member's failpoint, or clears it if `terms` is empty.
    pub async fn gofail(&self, name: &str, failpoint: &str, terms: &str) -> anyhow::Result<String> {
        let (address, injected) = {
            let member = &*self.roster.member(name).await?;
            let address =
                address(member).context("the members were started without a failpoint endpoint")?;
            let running = member.running.as_ref();
            (address, running.map(|running| running.injected.clone()))
        };
        let points = Gofail::new(address);
        if terms.is_empty() {
            let was = points
                .clear(failpoint)
                .await
                .with_context(|| not_built(name))?;
            return Ok(format!(
                "{failpoint} was {}",
                if was { "on" } else { "off" }
            ));
        }
        let terms: Terms = terms.parse()?;
        injected
            .iter()
            .for_each(|injected| injected.delays.add_permanent());
        let mut actions = terms.terms().iter().map(|term| &term.action);
        if let (Some(injected), true) = (
            injected,
            actions.any(|action| matches!(action, Action::Panic(_))),
        ) {
            injected.record(How::Panicked, failpoint);
        }
        let set = points.set(failpoint, &terms).await;
        set.with_context(|| not_built(name))?;
        Ok(format!("{failpoint} is {terms}"))
    }

    pub(crate) async fn failpoint_endpoint(&self, name: &str) -> Option<Gofail> {
        self.roster.of(name, endpoint_of).await.flatten()
    }

    /// A future that resolves to `Some(true)` when the member's current process first hits the failpoint, to
    /// `Some(false)` if it is killed before, and to `None` if that cannot be known.
    pub(crate) async fn first_failpoint_hit(
        &self,
        name: &str,
        failpoint: &str,
    ) -> anyhow::Result<impl Future<Output = Option<bool>> + use<>> {
        let points = self.failpoint_endpoint(name).await;
        let (Some(points), Some(process)) = (points, self.host.process(name).await) else {
            bail!("{name} does not serve failpoints");
        };
        let failpoint = failpoint.to_owned();
        Ok(async move {
            while process.is_running() {
                match points.count(&failpoint).await {
                    Ok(Some(1..)) => return Some(true),
                    Ok(_) | Err(GofailError::Unreachable { .. }) => tokio::time::sleep(POLL).await,
                    // gofail before 0.2 does not count hits.
                    Err(_) => return None,
                }
            }
            // The failpoint may have made it panic, or have been hit during its shutdown.
            let was_killed = process.exit().await == ExitStatus::Signal(Signal::SIGKILL as i32);
            was_killed.then_some(false)
        })
    }
}

fn not_built(name: &str) -> String {
    format!("no response from the failpoints of {name}: was it built with gofail?")
}

#[cfg(test)]
mod tests {
    use scenarios::plan::Target;

    use super::*;

    fn arm(act: Act, hit: u64, times: u64) -> Arm {
        Arm {
            fault: "f".into(),
            target: Target::All,
            stage: None,
            at: None,
            point: Some("raftBeforeSave".into()),
            hit,
            times,
            called_from: None,
            act,
            optional: false,
        }
    }

    #[test]
    fn faults_are_written_in_gofails_terms() {
        let written = |act, hit, times| terms(&arm(act, hit, times)).unwrap().to_string();
        assert_eq!(written(Act::Hold { for_ms: 300 }, 1, 1), "1*sleep(300)");
        assert_eq!(written(Act::Hold { for_ms: 5 }, 4, 0), "3*off->sleep(5)");
        assert_eq!(written(Act::Kill, 2, 1), "1*off->1*sleep(60000)");
        assert_eq!(written(Act::Report, 1, 0), "off");
        let skip = Act::Skip {
            returns: scenarios::plan::Returns::Nothing,
        };
        let refusal = terms(&arm(skip, 1, 0)).unwrap_err().to_string();
        assert!(refusal.contains("kill, hold or report"), "{refusal}");
    }
}
