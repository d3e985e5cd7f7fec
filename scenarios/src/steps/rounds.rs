//! Repeats a scenario's steps when the traffic lasts longer than one round.

use super::{Action, Step, StepPhase, Target};
use crate::draw::SECOND;
use crate::field::Field;
use crate::fields::Fields;

/// The minimum duration of a round, including healing.
pub(crate) const ROUND_MIN: u64 = SECOND;

/// A plan whose traffic lasts longer than this lists only [`FIRST_ROUNDS`] rounds.
pub(crate) const LISTED_MS_MAX: u64 = 600_000;
pub(crate) const FIRST_ROUNDS: usize = 32;

/// Generates rounds until their delays add up to `time_ms`, and returns the index at which each starts. Each round
/// first undoes the effects of the previous one. Of a long plan, generates only the first rounds.
pub(crate) fn read<'t>(
    f: &mut Fields<'t, '_>,
    steps: &Field<'t>,
    time_ms: u64,
    out: &mut Vec<Step>,
) -> Vec<usize> {
    let time = time_ms.saturating_mul(1_000);
    let mut rounds = Vec::new();
    let mut last = 0;
    let mut planned = total_delay(out);
    while planned < time && !out.is_empty() && f.table.source.is_valid() {
        match reset_steps(&out[last..]) {
            Ok(_) if time_ms > LISTED_MS_MAX && rounds.len() + 1 == FIRST_ROUNDS => {
                f.draft.has_more_rounds = true;
                f.draft
                    .note_first("rounds", "as many as there is time for".into());
                return rounds;
            }
            Ok(steps) => {
                rounds.push(out.len());
                out.extend(steps);
                last = out.len();
            }
            Err(why) => {
                f.draft
                    .note_first("rounds", format!("1, and no faults after it: {why}"));
                return rounds;
            }
        }
        super::read(f, steps, out);
        planned += total_delay(&out[last..]).max(ROUND_MIN);
    }
    if !rounds.is_empty() {
        let most = rounds.len() + 1;
        f.draft.note_first(
            "rounds",
            format!("as many as there is time for, at most {most}"),
        );
    }
    rounds
}

/// The total delay of these steps, in microseconds.
pub(crate) fn total_delay(steps: &[Step]) -> u64 {
    steps
        .iter()
        .map(|step| step.after_us)
        .fold(0, u64::saturating_add)
}

/// The steps that restore the cluster to its state before this round, or the reason why that is impossible.
pub(crate) fn reset_steps(round: &[Step]) -> Result<Vec<Step>, &'static str> {
    let mut added = Vec::new();
    let mut others_removed = 0;
    let mut permissions: Vec<(&str, &str, bool)> = Vec::new();
    let mut auth = true;
    let mut names_members = false;
    for step in round {
        if step.phase != StepPhase::Traffic {
            return Err("its faults come while the cluster is set up");
        }
        if let Some(Target::Member(name) | Target::AllBut(name)) = step.action.target() {
            names_members |= !added.contains(&name.as_str());
        }
        match &step.action {
            Action::MemberAdd { name, .. } => added.push(name),
            Action::MemberRemove { target } => {
                let before = added.len();
                if let Target::Member(name) = target {
                    added.retain(|added_name| added_name != name);
                }
                others_removed += usize::from(before == added.len());
            }
            Action::ForceNewCluster { .. } => return Err("it leaves one member alone"),
            Action::CorruptValue { .. } => return Err("it corrupts a member's data"),
            Action::Restore { .. } | Action::RestoreBackup { .. } => {
                return Err("it replaces the cluster");
            }
            Action::DamageFiles(_) | Action::RollBack { .. } => {
                return Err("it damages a member's files");
            }
            Action::Request(request)
                if request.rejected.is_none()
                    && request.call.as_ref().is_some_and(|call| !call.only_reads()) =>
            {
                return Err("its own requests cannot be undone");
            }
            Action::Swap { .. } => return Err("its members go on as another release"),
            Action::GrantPermission { user, prefix } => {
                permission(&mut permissions, user, prefix, true)
            }
            Action::RevokePermission { user, prefix } => {
                permission(&mut permissions, user, prefix, false)
            }
            Action::AuthDisable => auth = false,
            Action::AuthEnable => auth = true,
            _ => {}
        }
    }
    let mut steps = vec![Action::Heal];
    if others_removed == 0 {
        let target = |name: &str| Target::Member(name.to_owned());
        steps.extend(added.iter().map(|name| Action::MemberRemove {
            target: target(name),
        }));
    } else if others_removed != added.len() || names_members {
        return Err("it removes members that it does not replace by others");
    }
    if !auth {
        steps.push(Action::AuthEnable);
    }
    steps.extend(
        permissions
            .into_iter()
            .rev()
            .map(|(user, prefix, granted)| {
                let (user, prefix) = (user.to_owned(), prefix.to_owned());
                if granted {
                    Action::RevokePermission { user, prefix }
                } else {
                    Action::GrantPermission { user, prefix }
                }
            }),
    );
    let step = |action| Step {
        phase: StepPhase::Traffic,
        when: None,
        after_us: 0,
        background: false,
        via: None,
        action,
    };
    Ok(steps.into_iter().map(step).collect())
}

/// Adds a permission grant or revocation to `changes`. If it undoes an earlier change, removes that one instead.
fn permission<'s>(
    changes: &mut Vec<(&'s str, &'s str, bool)>,
    user: &'s str,
    prefix: &'s str,
    granted: bool,
) {
    let back = (user, prefix, !granted);
    match changes.iter().position(|change| *change == back) {
        Some(place) => drop(changes.remove(place)),
        None => changes.push((user, prefix, granted)),
    }
}
