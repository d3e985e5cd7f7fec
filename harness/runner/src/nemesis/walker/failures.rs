//! Keeps steps from acting on the assumption that a failed step succeeded.
//!
//! A step relies on the earlier steps on its members. One that replaces data or binaries, which healing cannot undo,
//! relies on all earlier steps. A sound store survives any other step, whatever preceded it.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use anyhow::bail;
use checker::history::action_traits::{Role, Touches};
use scenarios::plan::Action;

use super::overlap::RunningStep;

struct FailedStep {
    index: usize,
    action: &'static str,
    members: Vec<String>,
}

/// The failed steps of the current round.
#[derive(Clone, Default)]
pub(super) struct Failures(Arc<Mutex<Vec<FailedStep>>>);

impl Failures {
    fn list(&self) -> MutexGuard<'_, Vec<FailedStep>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn add(&self, step: &RunningStep) {
        self.list().push(FailedStep {
            index: step.index,
            action: step.action.name(),
            members: step.targets().to_vec(),
        });
    }

    pub(super) fn clear(&self) {
        self.list().clear();
    }

    /// Fails, and names the failed step, if an action on these targets relies on one.
    pub(super) fn ensure_independent(
        &self,
        action: &Action,
        targets: &[String],
    ) -> anyhow::Result<()> {
        let traits = action.traits();
        let ends_own_effect =
            traits.ended_by() == [action.kind()] && traits.touches(Touches::Files);
        let relies_on = |failed: &&FailedStep| match traits.role {
            // These undo whatever part of a failed step took effect, as a second `flip_bit` does. A restart would use it.
            _ if ends_own_effect || traits.ends_fault() && !traits.may_start_process() => false,
            // Expectations are skipped after any failure, and are listed as not checked.
            Role::Expectation => false,
            _ if action.alters_stopped_member()
                || traits.touches_any(&[Touches::Cluster, Touches::Release]) =>
            {
                true
            }
            _ => !targets.is_empty() && targets.iter().all(|name| failed.members.contains(name)),
        };
        match self.list().iter().find(relies_on) {
            Some(FailedStep { index, action, .. }) => {
                bail!("not run, since step {} ({action}) failed", index + 1)
            }
            None => Ok(()),
        }
    }
}
