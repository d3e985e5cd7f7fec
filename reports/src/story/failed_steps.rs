//! Names the steps that failed, whatever the verdict: the run then did not do what its scenario says.

use checker::history::words::count;
use checker::run::RecordedStep;
use serde::{Deserialize, Serialize};

use super::Story;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailedStep {
    /// The step's position in the plan, from 1.
    pub number: usize,
    pub action: String,
    pub reason: String,
}

pub(super) fn of(steps: &[RecordedStep<'_>]) -> Vec<FailedStep> {
    let mut failed: Vec<_> = steps
        .iter()
        .filter(|step| step.outcome.is_failure())
        .collect();
    failed.sort_by_key(|step| step.ended);
    let describe = |step: &RecordedStep<'_>| FailedStep {
        number: step.index.saturating_add(1),
        action: step.action.to_owned(),
        reason: checker::judge::failure_reason(step.detail).to_owned(),
    };
    failed.into_iter().map(describe).collect()
}

impl Story {
    /// Describes the first failed step, and counts the others. `None` if that would only repeat the headline.
    pub(crate) fn failed_step_line(&self) -> Option<String> {
        let (first, later) = self.guarantees.failed_steps.split_first()?;
        let step = format!("step {} ({})", first.number, first.action);
        if self.sentence.contains(&step) {
            return None;
        }
        let mut line = format!("{step} failed: {}", first.reason);
        if !later.is_empty() {
            line += &format!(
                "; {} failed or did not run",
                count(later.len(), "later step")
            );
        }
        Some(line)
    }
}
