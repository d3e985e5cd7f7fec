//! A finding about crash states reports a crash that never happened in the cluster. It counts as the kill or the power
//! loss that a signature asks for.

use super::Trigger;
use crate::history::words::moment;
use crate::history::{CrashWindow, FileOperation};
use crate::run::Run;
use crate::verdict::Finding;

pub(super) fn window<'a>(run: &Run<'a>, finding: &Finding) -> Option<&'a CrashWindow> {
    finding.crash_window(run.crash_states()?)
}

/// Whether the window's reported crash, or the one before it, is more than a kill.
pub(crate) fn loses_power(window: &CrashWindow) -> bool {
    let earlier = window.first_crash.iter().map(|(crash, _)| crash);
    let mut crashes = window.crashes.first().into_iter().chain(earlier);
    crashes.any(|crash| crash != "kill")
}

/// The finding's crash, if it falls between the commits of one entry with the checkpoints of several leases.
pub(super) fn split_checkpoint(run: &Run<'_>, finding: &Finding, _: u64) -> Option<Trigger> {
    let window = window(run, finding)?;
    let saves_checkpoint = |operation: &FileOperation| {
        let mut callers = operation.functions.iter();
        callers.any(|name| name.ends_with("(*lessor).Checkpoint"))
    };
    let mut operations = window.around.iter().chain([&window.first, &window.last]);
    operations.any(saves_checkpoint).then(|| Trigger {
        at: window.at(),
        text: format!("{} saved a part of its leases' checkpoints", window.member),
    })
}

pub(super) fn describe(window: &CrashWindow) -> Option<Trigger> {
    let crash = window.crashes.first()?;
    Some(Trigger {
        at: window.at(),
        text: format!(
            "a {crash} of {} at {}",
            window.member,
            moment(window.crashed_at())
        ),
    })
}
