//! Looks up the known bugs that can be planted (deliberately reintroduced) in a store.

use checker::history::words::printable;
use install::Spelling;
use scenarios::bugs::{self, Planting};
use scenarios::plan::{Plan, PlantedBy, StoreKind};
use store::bugs::Bug;

use crate::cluster::{Program, flag_of};
use crate::system::usage::usage;

pub fn plant(plan: &mut Plan, id: &str) -> anyhow::Result<Planting> {
    match plan.store.kind {
        StoreKind::Etcd => Ok(bugs::plant(plan, id)?),
        StoreKind::Embedded => {
            let bug: Bug = id.parse().map_err(|_| {
                let hint = scenarios::suggest(id, Bug::ALL.iter().map(|bug| bug.id()));
                usage(format!(
                    "--bug {id}: no such bug can be planted in the embedded store{hint}"
                ))
            })?;
            let flag = format!("--bug={bug}");
            bugs::note(plan, row(bug), PlantedBy::Flag { flag });
            Ok(Planting::Planted)
        }
        StoreKind::Command => Err(usage(format!(
            "--bug {id}: bugs cannot be planted in a cmd: store; use the embedded store or an etcd release"
        ))),
    }
}

/// Removes a plan's planted bug, and the expectation that came with it. Returns the bug's ID.
pub fn remove_planted(plan: &mut Plan) -> Option<String> {
    let planted = plan.planted.take()?;
    plan.expect.clear();
    Some(planted.issue)
}

/// Whether a binary accepts the flag that planted the plan's bug, as a wrapper of the embedded store does.
pub fn accepts_planting_flag(plan: &Plan, program: &Program) -> bool {
    let Some(flag) = plan.planted.as_ref().and_then(flag_of) else {
        return false;
    };
    program.arguments.flag_set().is_some_and(|flags| {
        flags.is_own_build() && matches!(flags.spell(flag), Spelling::Accepted(_))
    })
}

/// Plants a stored plan's bug again after its store was replaced, since each kind of store has its own way. A release
/// that has the bug runs as it is. The error says which stores to use instead.
pub fn replant(plan: &mut Plan) -> Result<(), String> {
    let Some(id) = remove_planted(plan) else {
        return Ok(());
    };
    let has_bug = plan.store.kind == StoreKind::Etcd
        && bugs::of_store(&plan.store)
            .iter()
            .any(|(bug, _)| bug.id == id);
    if has_bug || plant(plan, &id).is_ok() {
        return Ok(());
    }
    let releases = match bugs::find(&id).and_then(|bug| bug.put_back.as_ref()) {
        Some(put_back) => format!(", or pass a release from {}", put_back.into),
        None => String::new(),
    };
    Err(printable(&format!(
        "its bug {id} cannot be planted in {}. Omit --store{releases}. To test this store as it is, use gauntlet run without --bug",
        plan.store.spec
    )))
}

/// The known-bug list's entry for a bug that can be enabled in the embedded store.
pub(crate) fn row(bug: Bug) -> &'static bugs::Bug {
    match bugs::find(bug.id()) {
        Some(row) => row,
        None => unreachable!("a test checks that every switch is listed: {bug}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_planted_bug_follows_the_plan_to_another_store() {
        for (name, id) in [("defrag-crash", "14685"), ("auth-member-add", "14571")] {
            let scenario = scenarios::find(name).unwrap();
            let mut embedded =
                scenarios::plan(&scenario, 1, &scenarios::Overrides::default()).unwrap();
            embedded.store.kind = StoreKind::Embedded;
            plant(&mut embedded, id).unwrap();
            let move_to = |plan: &Plan, kind: StoreKind, version: &str| {
                let mut plan = plan.clone();
                plan.store.kind = kind;
                plan.store.version = version.into();
                replant(&mut plan).map(|()| plan)
            };
            let etcd = move_to(&embedded, StoreKind::Etcd, "3.5.16").unwrap();
            assert!(matches!(
                etcd.planted.as_ref().unwrap().by,
                PlantedBy::Skip { .. }
            ));
            let back = move_to(&etcd, StoreKind::Embedded, &embedded.store.version).unwrap();
            assert_eq!(back.to_toml(), embedded.to_toml());
            for plan in [&embedded, &etcd] {
                assert!(
                    move_to(plan, StoreKind::Etcd, "3.5.5")
                        .unwrap()
                        .planted
                        .is_none()
                );
                for (kind, version) in [(StoreKind::Etcd, "3.3.0"), (StoreKind::Command, "3.5.5")] {
                    let error = move_to(plan, kind, version).unwrap_err();
                    assert!(error.contains("Omit --store, or pass a release"), "{error}");
                }
            }
        }
    }

    #[test]
    fn every_plantable_bug_has_an_entry_with_a_scenario() {
        for bug in Bug::ALL {
            let row = bugs::find(bug.id()).unwrap_or_else(|| panic!("{bug} has no row"));
            assert!(!row.switched_on().is_empty(), "{bug}");
        }
    }
}
