//! Preconditions about what a power loss took. A store that lacks other syncs fails with the same messages.

use super::effects::{self, describe};
use super::{Trigger, crash_states, is_faulty};
use crate::history::{CrashWindow, Effect, EffectKind, Loss};
use crate::run::Run;
use crate::verdict::Finding;

pub(super) fn lost_snapshot_name(run: &Run<'_>, finding: &Finding, since: u64) -> Option<Trigger> {
    // The database is received in a temporary file, and then renamed.
    let fits = |path: &str| path.ends_with(".snap.db") || path.contains("snap/tmp");
    let effect = lost_name(run, finding, since, fits)?;
    Some(describe(&effect, "lost the name of that snapshot's file"))
}

/// Whether a finding's crash state lacks the rename with which a received database replaced the old one.
fn lacks_installation(run: &Run<'_>, finding: &Finding) -> bool {
    let lost = crash_states::window(run, finding).and_then(CrashWindow::lost_change);
    lost.is_some_and(|change| change.renamed_from.ends_with(".snap.db"))
}

pub(super) fn lost_installation(run: &Run<'_>, finding: &Finding, since: u64) -> Option<Trigger> {
    if !lacks_installation(run, finding) {
        return None;
    }
    let effect = power_losses(run, finding, since).next()?;
    Some(describe(&effect, "lost the rename of a received database"))
}

pub(super) fn lost_database_name(run: &Run<'_>, finding: &Finding, since: u64) -> Option<Trigger> {
    if lacks_installation(run, finding) {
        return None;
    }
    let fits = |path: &str| path.ends_with("snap/db") || path.contains("snap/db.tmp");
    let effect = lost_name(run, finding, since, fits)?;
    Some(describe(&effect, "lost the rename of its database"))
}

pub(super) fn lost_first_wal_name(run: &Run<'_>, finding: &Finding, since: u64) -> Option<Trigger> {
    let fits = |path: &str| path.ends_with("/0000000000000000-0000000000000000.wal");
    let effect = lost_name(run, finding, since, fits)?;
    Some(describe(&effect, "lost the name of its first WAL file"))
}

pub(super) fn lost_wal_data(run: &Run<'_>, finding: &Finding, since: u64) -> Option<Trigger> {
    let effect = power_losses(run, finding, since).find(|effect| {
        matches!(&effect.effect, EffectKind::LostPower { data, .. }
            if may_include(data.as_deref(), |path| path.ends_with(".wal")))
    })?;
    Some(describe(&effect, "lost power during a write of its WAL"))
}

fn lost_name(
    run: &Run<'_>,
    finding: &Finding,
    since: u64,
    fits: fn(&str) -> bool,
) -> Option<Effect> {
    power_losses(run, finding, since).find(|effect| {
        matches!(&effect.effect, EffectKind::LostPower { names, .. } if may_include(names.as_deref(), fits))
    })
}

fn may_include(paths: Option<&[String]>, fits: fn(&str) -> bool) -> bool {
    paths.is_none_or(|paths| paths.iter().any(|path| fits(path)))
}

/// The power losses of the faulty members. For a finding about crash states, only its own crash counts.
fn power_losses(
    run: &Run<'_>,
    finding: &Finding,
    since: u64,
) -> impl Iterator<Item = Effect> + use<> {
    let losses = match crash_states::window(run, finding) {
        Some(window) => of_window(window).into_iter().collect::<Vec<_>>(),
        None => effects::all(run)
            .iter()
            .filter(|effect| {
                matches!(effect.effect, EffectKind::LostPower { .. })
                    && is_faulty(finding, &effect.member)
            })
            .cloned()
            .collect(),
    };
    losses.into_iter().filter(move |effect| effect.at >= since)
}

fn of_window(window: &CrashWindow) -> Option<Effect> {
    if !crash_states::loses_power(window) {
        return None;
    }
    let (names, data) = match &window.lost {
        Some(Loss::Change(change)) if change.changes_data() => {
            (Some(Vec::new()), Some(vec![change.path.clone()]))
        }
        Some(Loss::Change(change)) => (Some(vec![change.path.clone()]), Some(Vec::new())),
        Some(_) => return None,
        // Older runs have no example, and did not search for the loss.
        None if window.example.is_none() || window.needs_strict_model => (None, None),
        // The loss of each name was tried, and did not suffice.
        None => (Some(Vec::new()), None),
    };
    let effect = EffectKind::LostPower { names, data };
    Some(Effect::new(window.at(), &window.member, effect))
}
