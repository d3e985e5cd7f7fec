//! Recognises the runs of `gauntlet test`, and compares their results.
//!
//! The user's command sent the traffic of such a run, so its plan alone repeats nothing. The command is in `test.json`.
//!
//! Each attempt repeats the whole test with its stored flags and seed, one attempt at a time. It reproduces the failure
//! if the command ends as it did before: with the same exit code or signal, or by a timeout. `reproduce` does not
//! measure the failure rate of a test. `shrink` and `bisect` reject such a run.

use checker::history::words::printable;
use checker::verdict::Exit;
use reports::test_result::{CommandEnd, TestRecord};
use runner::run::Outcome;
use runner::system::usage::usage;

use crate::triage::original::Original;
use crate::triage::proof::Evidence;

/// Fails if the plan would run without the command that it was made for.
pub(crate) fn reject(original: &Original) -> anyhow::Result<()> {
    if !original.plan.external_clients {
        return Ok(());
    }
    let advice = match &original.test {
        Some(test) => format!(
            "Pass it to gauntlet reproduce, or check and run its stored command:\n  {}",
            printable(&test.again)
        ),
        None => {
            "Pass its run directory to gauntlet reproduce, or run the command in its report.".into()
        }
    };
    Err(usage(format!(
        "{} is a run of gauntlet test, and its plan shows nothing without the tested command.\n{advice}",
        original.name
    )))
}

/// The run that decided a test.
#[derive(Clone, Copy)]
pub struct TestEnd<'a> {
    pub outcome: &'a Outcome,
    pub record: &'a TestRecord,
}

impl TestEnd<'_> {
    /// A violation of the store takes precedence in the exit code, so that alone does not tell.
    fn has_command_failed(self) -> bool {
        match self.record.end {
            CommandEnd::Exited { code: 0 } | CommandEnd::Unknown => {
                self.outcome.exit() == Exit::CommandFailed
            }
            CommandEnd::Interrupted { .. } => false,
            CommandEnd::Exited { .. }
            | CommandEnd::Signalled { .. }
            | CommandEnd::TimedOut { .. } => true,
        }
    }

    /// Classifies a repetition of this test. `of_store` is what the store's verdicts alone show.
    pub fn classify(self, now: Self, of_store: Evidence) -> Evidence {
        let is_about_command = self.has_command_failed()
            && !matches!(self.outcome.exit(), Exit::Violated | Exit::Liveness);
        if !is_about_command {
            let is_same_violation =
                of_store == Evidence::Reproduced && !self.outcome.broken.is_empty();
            if now.has_command_failed() && !is_same_violation {
                return Evidence::OtherFailure;
            }
            return of_store;
        }
        match now.outcome.exit() {
            _ if now.has_command_failed() && self.ends_like(now) => Evidence::Reproduced,
            _ if now.has_command_failed() => Evidence::OtherFailure,
            Exit::Holds => Evidence::Passed,
            Exit::Violated | Exit::Liveness => Evidence::OtherFailure,
            // The exit code of a known bug does not say whether the command met a fault.
            _ => Evidence::Inconclusive,
        }
    }

    /// A command that now fails even without faults, perhaps for a missing file, does not show the original failure.
    fn ends_like(self, now: Self) -> bool {
        let is_same_end = match (&self.record.end, &now.record.end) {
            // The default limit depends on how long the run without faults took.
            (CommandEnd::TimedOut { .. }, CommandEnd::TimedOut { .. }) => true,
            (before, now) => before == now,
        };
        is_same_end && self.record.is_baseline == now.record.is_baseline
    }
}
