//! Maps errors to exit codes.

use std::io::ErrorKind;

use checker::history::{MachineProblem, ReadError, limits};
use checker::verdict::Exit;
use failpoints::ports::PortError;
use install::InstallError;

use crate::cluster::MemberEnded;
use crate::run::{Interrupted, StoreFailed};
use crate::subject::SubjectError;
use crate::system::output::BadDestination;
use crate::system::usage::Usage;

/// The store failed where no run directory records that.
#[derive(Debug, thiserror::Error)]
#[error("{message}")]
struct UnrecordedFailure {
    exit: Exit,
    message: String,
}

/// An error for a failure of the store that has no report. The message must quote the store.
pub fn store_error(exit: Exit, message: String) -> anyhow::Error {
    UnrecordedFailure { exit, message }.into()
}

/// Returns 64 for an error that the user can fix, 2 for an interruption or a limit of the machine, the verdict's code if
/// the store failed, and 70 for anything else.
pub fn exit_of(error: &anyhow::Error) -> Exit {
    if let Some(StoreFailed { exit, .. }) = error.downcast_ref() {
        return *exit;
    }
    if let Some(UnrecordedFailure { exit, .. }) = error.downcast_ref() {
        return *exit;
    }
    if error.chain().any(is_machine_problem) {
        return Exit::Inconclusive;
    }
    let user = error.chain().any(|cause| {
        cause.is::<Usage>()
            || limits::is_exceeded(cause)
            || cause.is::<BadDestination>()
            || cause.is::<scenarios::Error>()
            || cause.is::<failpoints::symbol::SymbolError>()
            || matches!(cause.downcast_ref(), Some(MemberEnded::FlagRefused { .. }))
            || cause
                .downcast_ref::<InstallError>()
                .is_some_and(InstallError::is_usage)
            || matches!(
                cause.downcast_ref(),
                Some(PortError::InUse { .. } | PortError::Ephemeral { .. })
            )
            || match cause.downcast_ref::<ReadError>() {
                Some(ReadError::Io { kind, .. }) => {
                    matches!(kind, ErrorKind::InvalidInput | ErrorKind::InvalidData)
                }
                other => other.is_some(),
            }
    });
    if user {
        Exit::Usage
    } else if error.chain().any(|cause| cause.is::<Interrupted>()) {
        Exit::Inconclusive
    } else {
        Exit::HarnessFault
    }
}

fn is_machine_problem(cause: &(dyn std::error::Error + 'static)) -> bool {
    cause
        .downcast_ref()
        .is_some_and(SubjectError::is_machine_problem)
        || matches!(cause.downcast_ref(), Some(InstallError::Machine { .. }))
        || MachineProblem::in_own_error(&cause.to_string()).is_some()
}
