//! Finds the steps that a crash cut short, although they are recorded as done.
//!
//! A step that starts a process waits until that serves or exits, since the plan may be aiming a crash at the start.

use checker::history::{FaultAction, How, ProcessEvent, ProcessEventKind, StepOutcome};
use checker::run::{Class, Run};

use super::FaultSpan;

pub(crate) fn mark_interrupted(spans: &mut [FaultSpan<'_>], run: &Run<'_>) {
    for span in spans {
        let starts_process = matches!(
            span.kind(),
            Some(FaultAction::MemberAdd | FaultAction::Restart | FaultAction::ForceNewCluster)
        );
        let mut targets = span.targets.iter();
        if starts_process
            && span.outcome == StepOutcome::Done
            && targets.any(|member| has_crashed_in_start(span, member, run))
        {
            span.outcome = StepOutcome::Interrupted;
        }
    }
}

/// Whether the process that a step started has crashed, and no later one has served before the step ended.
fn has_crashed_in_start(step: &FaultSpan<'_>, member: &str, run: &Run<'_>) -> bool {
    let ended = step.ended.unwrap_or(step.from);
    let crash = run
        .processes()
        .filter(|event| event.member == member && (step.from..=ended).contains(&event.at))
        .skip_while(|event| event.event != ProcessEventKind::Started)
        .filter(|event| is_planned_crash(event))
        .last();
    crash.is_some_and(|crash| {
        !run.ops.iter().any(|op| {
            op.member == member
                && op.class == Class::Ok
                && op.call >= crash.at
                && op.latest() <= ended
        })
    })
}

fn is_planned_crash(event: &ProcessEvent) -> bool {
    match event.excuse() {
        Some(cause) => matches!(cause.how, How::Killed | How::Stopped | How::Panicked),
        // Old records have no causes.
        None => event.is_planned() && matches!(event.event, ProcessEventKind::Signalled { .. }),
    }
}
