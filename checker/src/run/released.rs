//! Reads older run directories.

use crate::history::{Cause, FaultAction, How, ProcessEvent};

/// Gives an exit the causes that only their names told apart before format 1.11.
pub(crate) fn upgrade_causes(event: &mut ProcessEvent) {
    for cause in &mut event.causes {
        cause.how = match (cause.how, FaultAction::from_name(&cause.by)) {
            (How::Stopped, _) if cause.by == Cause::TRACER_EXIT => How::Untraced,
            (How::Damaged, Some(FaultAction::DamageFiles)) => How::FilesDamaged,
            (How::Damaged, Some(FaultAction::RollBack)) => How::RolledBack,
            (How::Damaged, Some(FaultAction::MemberRemove)) => How::StartedAfterRemoval,
            (how, _) => how,
        };
    }
}
