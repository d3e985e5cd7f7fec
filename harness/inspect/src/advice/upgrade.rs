//! Finds the known bugs that a repair itself would trigger, and the first release that has none of them.

use checker::history::words::and;
use checker::known::DiskSymptom;
use reports::inspection::{Advice, AdviceKind, AdviceStep};
use scenarios::bugs::Bug;
use semver::Version;

use super::steps::step;
use crate::known::{self, bugs_with};
use crate::member::InspectedMember;
use crate::release::Target;

/// The step that must precede these procedures, if they can trigger a fixed bug of the target.
pub(super) fn upgrade_step(
    procedures: &[Advice],
    members: &[InspectedMember],
    target: Target,
) -> Option<AdviceStep> {
    let symptoms = triggered_symptoms(procedures, members, target);
    let triggered = bugs_with_fix(&symptoms, target);
    let mut release = latest_fix(&triggered)?;
    // The release that fixes one bug can introduce another.
    while let Some(later) = latest_fix(&bugs_with_fix(&symptoms, Target::Release(release))) {
        release = later;
    }
    let names = and(triggered
        .iter()
        .map(|(bug, _)| format!("{} ({})", bug.name(), bug.title)));
    let condition = match target {
        Target::Release(current) => format!(". On {current}"),
        Target::Branch(_) => ", unless they already run it. On earlier releases".into(),
        // Each branch has its own fix.
        Target::Unknown => return None,
    };
    Some(step(format!(
        "Upgrade all members to etcd {release} or later first{condition}, this repair can trigger {names}."
    )))
}

fn triggered_symptoms(
    procedures: &[Advice],
    members: &[InspectedMember],
    target: Target,
) -> Vec<DiskSymptom> {
    let has = |kind| procedures.iter().any(|procedure| procedure.kind == kind);
    let adds_member = has(AdviceKind::ReplaceMember);
    let restores = has(AdviceKind::Salvage) || has(AdviceKind::RestoreBackup);
    let has_auth = members.iter().any(|member| member.meta.auth);
    // A cluster that has diverged with auth on will have it on again.
    let has_users = has_auth || known::has_requests_of_users(members);
    let stores = members.iter().flat_map(|member| &member.store);
    let mut leases = stores.flat_map(|store| store.leases().unwrap_or_default());
    // Without a release, the bugs that need no particular data would be listed in nearly every repair.
    let is_named = matches!(target, Target::Release(_));
    [
        (DiskSymptom::AuthEnabled, has_auth),
        (DiskSymptom::JoinsWithAuth, adds_member && has_users),
        (DiskSymptom::NegativeLease, leases.any(|id| id < 0)),
        (DiskSymptom::Joins, adds_member && is_named),
        (DiskSymptom::Restored, restores && is_named),
    ]
    .into_iter()
    .filter_map(|(symptom, applies)| applies.then_some(symptom))
    .collect()
}

/// A bug, and the first release after the target that lacks it.
type FixedBug = (&'static Bug, &'static Version);

fn bugs_with_fix(symptoms: &[DiskSymptom], target: Target) -> Vec<FixedBug> {
    bugs_with(symptoms, target)
        .into_iter()
        .filter_map(|(bug, range)| Some((bug, range.to.as_ref()?)))
        .collect()
}

fn latest_fix(bugs: &[FixedBug]) -> Option<&'static Version> {
    bugs.iter().map(|(_, fix)| *fix).max()
}
