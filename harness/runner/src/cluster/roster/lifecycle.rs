//! The state of a member, and all transitions between states.
//!
//! ```text
//! Planned ─▶ Adding ─▶ Added ─▶ Launching ─▶ Starting ─▶ Serving
//!                                   ▲            │           │
//!                                   └─ Stopped ◀─┴───────────┘        any state ─▶ Removed
//! ```
//!
//! The initial members begin as `Added`. The state says what the plan has made of the member, so a process that exits by
//! itself or at an armed fault does not change it. Faults, such as a pause or a partition, are not states.
//!
//! A process is created only by the holder of a [`Launch`], of which a member has at most one.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use anyhow::{bail, ensure};
use tokio::sync::watch;

use super::Roster;
use crate::cluster::member::Life;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::cluster) enum State {
    /// The member has only ports and a directory, so that faults can be set up before it is added.
    Planned,
    /// Its MemberAdd has been requested, and may have taken effect.
    Adding,
    /// It belongs to the cluster, and has never had a process.
    Added,
    /// Its process is being created and armed.
    Launching,
    /// Its latest process has not been seen to serve.
    Starting,
    Serving,
    /// A step has stopped it, or its process could not be created.
    Stopped,
    /// It has left the cluster. It may still have a process, and a step may start another.
    Removed,
}

/// The time of the latest planned event that can interrupt a request or a join: a kill, pause, partition or membership change.
#[derive(Clone, Default)]
pub(crate) struct Disruptions(Arc<AtomicU64>);

impl Disruptions {
    pub(crate) fn note(&self, at: u64) {
        self.0.fetch_max(at, Ordering::SeqCst);
    }

    pub(crate) fn has_any_after(&self, at: u64) -> bool {
        self.0.load(Ordering::SeqCst) > at
    }
}

/// The circumstances of an addition, from its request until the new member first serves.
#[derive(Clone, Copy)]
pub(in crate::cluster) struct Join {
    requested_at: u64,
    /// Whether a peer was unreachable or had not applied the MemberAdd when the member was first started.
    had_lagging_peer: bool,
}

impl Join {
    /// Whether the plan may have kept the member from getting a current member list from its peers.
    pub(in crate::cluster) fn is_disturbed(self, disruptions: &Disruptions) -> bool {
        self.had_lagging_peer || disruptions.has_any_after(self.requested_at)
    }
}

/// The member already has a process, or another step is creating one.
#[derive(Debug, thiserror::Error)]
#[error("{0} is running")]
pub(in crate::cluster) struct AlreadyRunning(pub(in crate::cluster) String);

pub(in crate::cluster) struct Lifecycle {
    state: watch::Sender<State>,
    /// Whether any of the member's processes has reached [`State::Serving`].
    has_served: bool,
    join: Option<Join>,
    /// Whether a step has requested the member's removal, which the cluster may apply at any time.
    is_leaving: bool,
}

/// The exclusive right to create a member's process. Dropping it leaves the member stopped.
pub(in crate::cluster) struct Launch {
    state: watch::Sender<State>,
    result: State,
}

impl Launch {
    pub(in crate::cluster) fn succeed(mut self) {
        self.result = State::Starting;
    }
}

impl Drop for Launch {
    fn drop(&mut self) {
        advance(&self.state, &[State::Launching], self.result);
    }
}

/// Changes the state if it is among `from`, and returns whether it was.
fn advance(state: &watch::Sender<State>, from: &[State], to: State) -> bool {
    state.send_if_modified(|state| {
        let is_allowed = from.contains(state);
        if is_allowed {
            *state = to;
        }
        is_allowed
    })
}

impl Lifecycle {
    pub(in crate::cluster) fn new(state: State) -> Self {
        Self {
            state: watch::Sender::new(state),
            has_served: false,
            join: None,
            is_leaving: false,
        }
    }

    pub(in crate::cluster) fn state(&self) -> State {
        *self.state.borrow()
    }

    pub(in crate::cluster) fn life(&self) -> Life {
        match self.state() {
            State::Planned | State::Adding | State::Added | State::Stopped => Life::Down,
            State::Launching | State::Starting | State::Serving => Life::Up,
            State::Removed => Life::Removed,
        }
    }

    pub(in crate::cluster) fn has_served(&self) -> bool {
        self.has_served
    }

    pub(in crate::cluster) fn join(&self) -> Option<Join> {
        self.join
    }

    pub(in crate::cluster) fn is_leaving(&self) -> bool {
        self.is_leaving
    }

    /// Whether an addition has yet to create the member's first process. No other step may do that.
    pub(in crate::cluster) fn is_being_added(&self) -> bool {
        self.join.is_some() && matches!(self.state(), State::Adding | State::Added)
    }

    pub(in crate::cluster) fn request_addition(
        &mut self,
        name: &str,
        at: u64,
    ) -> anyhow::Result<()> {
        let is_new = advance(&self.state, &[State::Planned], State::Adding);
        ensure!(is_new, "the member name {name} has already been used");
        self.join = Some(Join {
            requested_at: at,
            had_lagging_peer: false,
        });
        Ok(())
    }

    pub(in crate::cluster) fn confirm_addition(&mut self, has_lagging_peer: bool) {
        advance(&self.state, &[State::Adding], State::Added);
        if let Some(join) = &mut self.join {
            join.had_lagging_peer = has_lagging_peer;
        }
    }

    pub(in crate::cluster) fn finish_join(&mut self) {
        self.join = None;
    }

    /// Claims the right to create the member's next process. `is_running` is about its latest one.
    pub(in crate::cluster) fn launch(
        &mut self,
        name: &str,
        is_running: bool,
    ) -> anyhow::Result<Launch> {
        if is_running || self.state() == State::Launching {
            return Err(AlreadyRunning(name.to_owned()).into());
        }
        match self.state() {
            State::Planned | State::Adding => bail!("{name} has not been added to the cluster"),
            State::Removed => {}
            _ => drop(self.state.send_replace(State::Launching)),
        }
        Ok(Launch {
            state: self.state.clone(),
            result: State::Stopped,
        })
    }

    pub(in crate::cluster) fn serve(&mut self) {
        advance(&self.state, &[State::Starting], State::Serving);
        self.has_served = true;
        self.finish_join();
    }

    pub(in crate::cluster) fn stop(&mut self) {
        let up = [State::Launching, State::Starting, State::Serving];
        advance(&self.state, &up, State::Stopped);
    }

    /// Undoes [`Self::stop`], if the command that was to stop the process had no effect.
    pub(in crate::cluster) fn cancel_stop(&mut self) {
        advance(&self.state, &[State::Stopped], State::Starting);
    }

    pub(in crate::cluster) fn set_leaving(&mut self, is_leaving: bool) {
        self.is_leaving = is_leaving;
    }

    pub(in crate::cluster) fn remove(&mut self) {
        self.state.send_replace(State::Removed);
        self.is_leaving = false;
        self.finish_join();
    }

    /// Makes a removed member part of the cluster again, as `--force-new-cluster` does.
    pub(in crate::cluster) fn readmit(&mut self) {
        advance(&self.state, &[State::Removed], State::Stopped);
    }
}

impl Roster {
    pub(crate) fn disruptions(&self) -> &Disruptions {
        &self.disruptions
    }

    /// The members whose addition has yet to create their first process.
    pub(crate) async fn being_added(&self) -> Vec<String> {
        self.names_where(|member| member.lifecycle.is_being_added())
            .await
    }

    /// The members of the cluster, without those that are [being added](Self::being_added).
    pub(crate) async fn established(&self) -> Vec<String> {
        self.names_where(|member| member.is_present() && !member.lifecycle.is_being_added())
            .await
    }

    /// The added members that have been started, but have not been seen to serve.
    pub(crate) async fn joining(&self) -> Vec<String> {
        self.names_where(|member| member.lifecycle.join.is_some() && member.running.is_some())
            .await
    }

    /// Whether a member has been removed, or may be at any moment.
    pub(crate) async fn may_have_left(&self, name: &str) -> bool {
        let may_have_left = self.of(name, |member| {
            member.lifecycle.is_leaving || member.life() == Life::Removed
        });
        may_have_left.await == Some(true)
    }

    pub(crate) async fn awaits_first_process(&self, name: &str) -> bool {
        let state = self.of(name, |member| member.lifecycle.state()).await;
        matches!(
            state,
            None | Some(State::Planned | State::Adding | State::Added)
        )
    }

    /// Waits until no step is creating a process of the member.
    pub(crate) async fn wait_for_launch(&self, name: &str) {
        let state = self.of(name, |member| member.lifecycle.state.subscribe());
        if let Some(mut state) = state.await {
            // This fails only if the member has been discarded.
            let _ = state.wait_for(|state| *state != State::Launching).await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_member_passes_through_every_state() {
        let mut member = Lifecycle::new(State::Planned);
        member.request_addition("m4", 0).unwrap();
        assert!(member.request_addition("m4", 0).is_err());
        assert!(member.launch("m4", false).is_err());
        member.confirm_addition(false);
        assert!(member.is_being_added());
        member.launch("m4", false).unwrap().succeed();
        assert_eq!(member.state(), State::Starting);
        member.stop();
        assert!(member.join().is_some() && !member.is_being_added());
        member.launch("m4", false).unwrap().succeed();
        member.serve();
        assert_eq!(member.state(), State::Serving);
        assert!(member.join().is_none());
        member.remove();
        member.stop();
        member.launch("m4", false).unwrap().succeed();
        assert_eq!(member.life(), Life::Removed);
    }

    #[test]
    fn two_steps_cannot_start_the_same_member() {
        let is_taken = |result: anyhow::Result<Launch>| {
            result.is_err_and(|error| error.is::<AlreadyRunning>())
        };
        let mut member = Lifecycle::new(State::Added);
        let first = member.launch("m1", false).unwrap();
        assert!(is_taken(member.launch("m1", false)));
        drop(first);
        assert_eq!(member.state(), State::Stopped);
        member.launch("m1", false).unwrap().succeed();
        assert!(is_taken(member.launch("m1", true)));
    }

    #[test]
    fn only_a_fault_after_the_request_disturbs_a_join() {
        let disruptions = Disruptions::default();
        let mut member = Lifecycle::new(State::Planned);
        disruptions.note(5);
        member.request_addition("m4", 10).unwrap();
        member.confirm_addition(false);
        assert!(!member.join().unwrap().is_disturbed(&disruptions));
        disruptions.note(11);
        assert!(member.join().unwrap().is_disturbed(&disruptions));
    }
}
