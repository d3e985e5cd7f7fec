//! Reads from the sentences of older run directories what newer ones record as typed observations.
//!
//! No other code may decide anything by gauntlet's own wording. The texts here are those of released builds, so they never
//! change.

use std::collections::BTreeMap;
use std::mem::discriminant;

use super::Run;
use crate::history::crash_report::{starts_interrupted_report, untangle};
use crate::history::{
    Cause, CrashStates, Effect, EffectKind, ExpectationOutcome, FaultAction, FaultPhase,
    FaultRecord, FileChange, FileEvent, How, ObservationRecord, ProcessEvent, Uncompared,
};
use crate::history::{HitKind, StepOutcome, StepResult};

/// The changes of files that the steps' details describe, before format 1.11.
pub(super) fn file_events(faults: &[FaultRecord]) -> Vec<FileEvent> {
    let mut events = Vec::new();
    let mut began = BTreeMap::new();
    for record in faults {
        let FaultRecord::Fault {
            step,
            at,
            targets,
            phase,
            detail,
            ..
        } = record
        else {
            continue;
        };
        let since = *began.entry(*step).or_insert(*at);
        // The detail of a removal names no byte.
        let damages_database = *phase == FaultPhase::End
            && record.action() == Some(FaultAction::DamageFiles)
            && detail.contains("snap/db at byte");
        for member in targets {
            if damages_database {
                events.push(FileEvent::new(*at, member, FileChange::DamagedDatabase));
            }
            if detail.ends_with("too few members are known to have all committed entries") {
                events.push(FileEvent::new(since, member, FileChange::Unprotected));
            }
        }
    }
    events
}

/// The result of a fault record that has none as data: one before format 1.15, or one whose phase says everything.
pub(super) fn step_result(action: &str, phase: FaultPhase, detail: &str) -> StepResult {
    let kind = FaultAction::from_name(action);
    let is_interrupted = detail.starts_with("a fault interrupted it")
        || detail.ends_with("exited before it responded");
    let mut result = StepResult::new(match phase {
        FaultPhase::Begin => StepOutcome::Open,
        FaultPhase::End if kind == Some(FaultAction::NoEffect) => StepOutcome::NoEffect,
        FaultPhase::End if is_interrupted => StepOutcome::Interrupted,
        FaultPhase::End => StepOutcome::Done,
        FaultPhase::Skipped => StepOutcome::Skipped,
        FaultPhase::Failed => StepOutcome::Failed,
    });
    match kind {
        Some(FaultAction::Cut) => result.links = detail.split(", ").flat_map(directions).collect(),
        Some(FaultAction::Hit) => {
            let number = detail.rsplit_once(": hit ").map(|(_, number)| number);
            result.hit = Some(if detail.contains(": held for ") {
                HitKind::Release
            } else if number.is_some_and(|number| number.parse::<u64>().is_ok()) {
                HitKind::Failpoint
            } else {
                HitKind::Thread
            });
            result.file = detail.split_once(", /").map(|(_, path)| format!("/{path}"));
        }
        _ => {}
    }
    result
}

/// The sender and the receiver of each direction of `m1→m2` or `m1↔m2`.
fn directions(link: &str) -> Vec<(String, String)> {
    let pairs = match link.split_once('↔') {
        Some((first, second)) => vec![(first, second), (second, first)],
        None => link.split_once('→').into_iter().collect(),
    };
    pairs
        .into_iter()
        .map(|(from, to)| (from.to_owned(), to.to_owned()))
        .collect()
}

/// A record's action. The format stores that of a fault without effect in its detail.
pub(super) fn planned_action<'a>(action: &'a str, detail: &'a str) -> &'a str {
    if action == FaultAction::NoEffect.name() {
        FaultAction::name_in_no_effect_detail(detail).unwrap_or(action)
    } else {
        action
    }
}

/// The repair in a note that a member did not serve on its altered files, before format 1.15.
pub fn repair_of_altered_files(note: &str) -> Option<(&str, &str)> {
    note.split_once(" did not serve on its altered files, and ")
}

/// Whether the run's format has records of effects.
pub(crate) fn has_effects(run: &Run<'_>) -> bool {
    run.format_minor() >= Some(12)
}

/// Whether the run's format has records of defects.
pub(crate) fn has_defects(run: &Run<'_>) -> bool {
    run.format_minor() >= Some(13)
}

/// Whether the run's format has records of the snapshots that members deleted, or saved out of order.
pub(crate) fn has_snapshot_files(run: &Run<'_>) -> bool {
    run.format_minor() >= Some(16)
}

/// Whether the harness compared the members after each received snapshot.
pub(crate) fn compares_after_snapshots(run: &Run<'_>) -> bool {
    run.format_minor() >= Some(17)
}

/// The effects that only the steps show before format 1.12. `recorded` are the run's records of effects.
pub(crate) fn effects(run: &Run<'_>, recorded: &[Effect]) -> Vec<Effect> {
    let mut effects = Vec::new();
    if has_effects(run) {
        return effects;
    }
    for step in run.all_steps() {
        let (Some(at), targets) = (&step.began, step.targets) else {
            continue;
        };
        let kind = match step.action {
            "power_loss" => EffectKind::LostPower {
                names: None,
                data: None,
            },
            "flip_bit" => EffectKind::StartedWithFlippedBit,
            "corrupt_value" => EffectKind::CorruptedValue,
            "force_new_cluster" => EffectKind::ForcedNewCluster,
            _ => continue,
        };
        for member in targets {
            let is_recorded = recorded.iter().any(|effect| {
                effect.member == *member
                    && effect.at >= *at
                    && discriminant(&effect.effect) == discriminant(&kind)
            });
            if !is_recorded {
                effects.push(Effect::new(*at, member, kind.clone()));
            }
        }
    }
    effects
}

/// The steps from `since` on whose details say that their expectations were skipped.
pub(super) fn unchecked_steps(faults: &[FaultRecord], since: u64) -> BTreeMap<usize, &str> {
    let steps = faults.iter().filter_map(|record| match record {
        FaultRecord::Fault { step, at, .. } if *at >= since => {
            Some((*step, reason_not_checked(record)?))
        }
        _ => None,
    });
    steps.collect()
}

/// Why a step's expectation was skipped, before format 1.11.
pub fn reason_not_checked(record: &FaultRecord) -> Option<&str> {
    let FaultRecord::Fault { detail, .. } = record else {
        return None;
    };
    // The detail has one part for each target.
    detail.strip_prefix("not checked: ")?.split("; ").next()
}

/// A failed step's reason without the words with which early releases introduced a member's log.
pub(crate) fn without_log_introduction(reason: &str) -> &str {
    reason.trim_end_matches("; its last log lines")
}

/// Whether this is the first note of a run of `gauntlet test`, before format 1.11.
pub fn is_note_of_test(record: &ObservationRecord) -> bool {
    matches!(record, ObservationRecord::Note { text, .. } if text.starts_with("Values are recorded as"))
}

/// The outcome of an expectation, from its description before format 1.9.
pub(crate) fn expectation_outcome(observed: &str) -> Option<ExpectationOutcome> {
    if observed == "success" {
        return Some(ExpectationOutcome::Success);
    }
    if let Some(rest) = observed.strip_prefix("status ") {
        let status = rest.split(' ').next()?;
        return status.parse().ok().map(ExpectationOutcome::Status);
    }
    let code = observed.rsplit_once(" (code ")?.1.trim_end_matches(')');
    code.parse().ok().map(ExpectationOutcome::Code)
}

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

/// Separates crash reports from the log lines that interrupted them, which were recorded together before format 1.17.
pub(super) fn untangle_crashes(observations: &mut [ObservationRecord]) {
    let untangle_in_place =
        |lines: &mut Vec<String>| *lines = untangle(std::mem::take(lines)).collect();
    // A fatal line was recorded without its continuation, but its process's exit has both.
    let mut whole_lines = BTreeMap::new();
    for record in observations.iter_mut() {
        match record {
            ObservationRecord::Process(event) => {
                for (index, line) in event.last_lines.iter().enumerate() {
                    if starts_interrupted_report(line)
                        && let Some(whole) = untangle(event.last_lines[index..].to_vec()).next()
                    {
                        whole_lines.insert((event.member.clone(), line.clone()), whole);
                    }
                }
                untangle_in_place(&mut event.last_lines);
            }
            ObservationRecord::CrashStates(states) => {
                for window in &mut states.windows {
                    untangle_in_place(&mut window.problem.lines);
                }
            }
            _ => {}
        }
    }
    for record in observations {
        if let ObservationRecord::FatalLog(fatal) = record
            && let Some(whole) = whole_lines.get(&(fatal.member.clone(), fatal.line.clone()))
        {
            fatal.line.clone_from(whole);
        }
    }
}

/// Why crash states were not compared, from the texts of format 1.10.
pub(crate) fn uncompared_states(record: &CrashStates) -> Vec<(Uncompared, u64)> {
    let reason = |text: &str| match text {
        "it had no WAL yet" => Uncompared::NoData,
        "the member was not part of the cluster" => Uncompared::Removed,
        "it does not serve without its peers" => Uncompared::DoesNotServeAlone,
        "the history does not determine its keys" => Uncompared::KeysNotRecorded,
        other => Uncompared::Unreadable {
            error: other.to_owned(),
        },
    };
    let counts = record.not_judged.iter().chain(&record.not_compared);
    counts.map(|(text, count)| (reason(text), *count)).collect()
}
