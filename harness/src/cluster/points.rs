//! Failpoints that a member serves, set by gofail's terms or by an armed fault: a thread sleeps there
//! while it is held, and how often it got there is asked for.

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

use super::ends::Doings;
use super::member::Member;
use super::{Cluster, Happening, find};

/// How often a point's count is asked for. A request on loopback takes less.
const POLL: Duration = Duration::from_millis(2);

/// How long a member that has just been started may take to serve its points.
const SERVES_WITHIN: Duration = Duration::from_secs(5);

/// How long a thread sleeps that is about to be killed: for good.
const UNTIL_KILLED: Duration = Duration::from_secs(60);

/// How long a process may take to be gone after its connections are.
const ENDS_WITHIN: Duration = Duration::from_millis(500);

/// Hits that may wait to be written down.
const QUEUE: usize = 64;

/// A point that is set in one process.
pub(super) struct Point {
    over: Mutex<Option<Followed>>,
}

impl Point {
    /// Sets a point as the fault says, and follows its count until it is cleared.
    pub(super) async fn set(
        gofail: Gofail,
        name: &str,
        arm: &Arm,
        process: &Handle,
        doings: Arc<Doings>,
    ) -> anyhow::Result<(Self, mpsc::Receiver<Happening>)> {
        let terms = terms(arm)?;
        let start = Instant::now();
        loop {
            match gofail.set(name, &terms).await {
                Ok(()) => break,
                Err(GofailError::Unreachable { .. })
                    if start.elapsed() < SERVES_WITHIN && process.is_running() =>
                {
                    tokio::time::sleep(POLL).await;
                }
                Err(error) => return Err(error.into()),
            }
        }
        let (sender, receiver) = mpsc::channel(QUEUE);
        let (over, is_over) = oneshot::channel();
        let follower = Follower {
            gofail,
            name: name.to_owned(),
            fault: arm.fault.clone(),
            kills: arm.act.kills(),
            doings,
            before: arm.hit - 1,
            seen: 0,
            process: process.clone(),
            sender,
        };
        let follower = tokio::spawn(follower.follow(is_over));
        let over = Mutex::new(Some((over, follower)));
        Ok((Self { over }, receiver))
    }

    /// Clears it, when every hit so far has been reported.
    pub(super) async fn clear(&self) -> anyhow::Result<()> {
        match self.over.lock().await.take() {
            Some((over, follower)) => {
                drop(over);
                follower.await?
            }
            None => Ok(()),
        }
    }
}

/// A fault in gofail's terms: nothing happens before its first hit, then it acts so many times.
fn terms(arm: &Arm) -> anyhow::Result<Terms> {
    let action = match &arm.act {
        Act::Kill => format!("sleep({})", UNTIL_KILLED.as_millis()),
        Act::Hold { for_ms } => format!("sleep({for_ms})"),
        Act::Report => "off".into(),
        Act::Skip { .. } | Act::Fail { .. } | Act::Short { .. } => {
            bail!("{:?}: a failpoint can kill, hold and report", arm.fault)
        }
    };
    let before = match arm.hit - 1 {
        0 => String::new(),
        some => format!("{some}*off->"),
    };
    let times = match arm.times {
        0 => String::new(),
        some => format!("{some}*"),
    };
    Ok(format!("{before}{times}{action}").parse()?)
}

/// What ends a follower, and the follower.
type Followed = (oneshot::Sender<()>, JoinHandle<anyhow::Result<()>>);

struct Follower {
    gofail: Gofail,
    name: String,
    fault: String,
    kills: bool,
    doings: Arc<Doings>,
    /// Hits that it does not act on.
    before: u64,
    /// Those that it acted on, as far as they were reported.
    seen: u64,
    process: Handle,
    sender: mpsc::Sender<Happening>,
}

impl Follower {
    /// Until it is over, the process has ended, or nobody listens.
    async fn follow(mut self, mut is_over: oneshot::Receiver<()>) -> anyhow::Result<()> {
        loop {
            let last = tokio::select! {
                _ = &mut is_over => true,
                () = tokio::time::sleep(POLL) => false,
            };
            if !self.look().await? {
                return Ok(());
            }
            if last {
                let cleared = self.gofail.clear(&self.name).await;
                return match cleared {
                    Err(_) if self.has_ended().await => Ok(()),
                    cleared => cleared.map(drop).with_context(|| self.doing()),
                };
            }
        }
    }

    /// Asks for the count once; false where the process has ended.
    async fn look(&mut self) -> anyhow::Result<bool> {
        if !self.process.is_running() {
            return Ok(false);
        }
        let count = match self.gofail.count(&self.name).await {
            Ok(count) => count.unwrap_or(0),
            Err(_) if self.has_ended().await => return Ok(false),
            // One that is paused, or has just been resumed, may not answer; the next look asks again.
            Err(GofailError::Unreachable { .. }) => return Ok(true),
            Err(error) => return Err(error).with_context(|| self.doing()),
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
            self.doings.done(How::Killed, &self.fault);
            self.process.kill()?;
        }
        Ok(self.sender.send(hit).await.is_ok() && !self.kills)
    }

    /// Whether the process has ended, or does so now: a connection is gone before its process is.
    async fn has_ended(&self) -> bool {
        let ended = tokio::time::timeout(ENDS_WITHIN, self.process.exit()).await;
        ended.is_ok()
    }

    fn doing(&self) -> String {
        format!("following the failpoint {}", self.name)
    }
}

fn address(member: &Member) -> Option<SocketAddr> {
    let port = member.gofail.as_ref()?.port();
    // Out of a namespace it is reached as clients are.
    Some((Ipv4Addr::LOCALHOST, port).into())
}

/// Where a member's failpoints are set.
pub(super) fn endpoint_of(member: &Member) -> Option<Gofail> {
    address(member).map(Gofail::new)
}

/// What makes a member serve its failpoints, if the plan wants that.
pub(super) fn environment(member: &Member) -> Option<(OsString, OsString)> {
    address(member).map(endpoint)
}

impl Cluster {
    /// Sets a failpoint of a member, or clears it where there are no terms.
    pub async fn gofail(&self, name: &str, failpoint: &str, terms: &str) -> anyhow::Result<String> {
        let (address, doings) = {
            let members = self.inner.members.lock().await;
            let member = find(&members, name)?;
            let address = address(member);
            let address = address.context("the plan's members do not serve failpoints")?;
            let running = member.running.as_ref();
            (address, running.map(|running| running.doings.clone()))
        };
        let points = Gofail::new(address);
        if terms.is_empty() {
            let was = points.clear(failpoint).await;
            let was = was.with_context(|| not_built(name))?;
            return Ok(format!(
                "{failpoint} was {}",
                if was { "on" } else { "off" }
            ));
        }
        let terms: Terms = terms.parse()?;
        doings.iter().for_each(|doings| doings.note_armed_fault());
        let mut actions = terms.terms().iter().map(|term| &term.action);
        if let (Some(doings), true) = (doings, actions.any(|one| matches!(one, Action::Panic(_)))) {
            doings.done(How::Panicked, failpoint);
        }
        let set = points.set(failpoint, &terms).await;
        set.with_context(|| not_built(name))?;
        Ok(format!("{failpoint} is {terms}"))
    }

    /// A future that resolves to `Some(true)` when the member's current process first hits the failpoint, to
    /// `Some(false)` if it is killed before, and to `None` if that cannot be known.
    pub(crate) async fn first_failpoint_hit(
        &self,
        name: &str,
        failpoint: &str,
    ) -> anyhow::Result<impl Future<Output = Option<bool>> + use<>> {
        let points = self.of(name, endpoint_of).await.flatten();
        let (Some(points), Some(process)) = (points, self.process(name).await) else {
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
    format!("no answer from the failpoints of {name}: was it built with gofail?")
}

#[cfg(test)]
mod tests {
    use super::*;
    use scenarios::plan::Target;

    fn arm(act: Act, hit: u64, times: u64) -> Arm {
        Arm {
            fault: "f".into(),
            target: Target::All,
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
        assert!(refusal.contains("kill, hold and report"), "{refusal}");
    }
}
