//! Looks up the known bugs that can be planted (deliberately reintroduced) in a store.

use scenarios::bugs::{self, Planting};
use scenarios::plan::{Plan, PlantedBy, StoreKind};
use store::bugs::Bug;

use crate::system::usage::usage;

pub fn plant(plan: &mut Plan, id: &str) -> anyhow::Result<Planting> {
    match plan.store.kind {
        StoreKind::Etcd => Ok(bugs::plant(plan, id)?),
        StoreKind::Embedded => {
            let bug: Bug = id
                .parse()
                .map_err(|error| usage(format!("--bug {id}: {error}")))?;
            let flag = format!("--bug={bug}");
            bugs::note(plan, row(bug), PlantedBy::Flag { flag });
            Ok(Planting::Planted)
        }
        StoreKind::Command => Err(usage(format!(
            "--bug {id}: bugs cannot be planted in a cmd: store; use the embedded store or an etcd release"
        ))),
    }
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
    fn every_plantable_bug_has_an_entry_with_a_scenario() {
        for bug in Bug::ALL {
            let row = bugs::find(bug.id()).unwrap_or_else(|| panic!("{bug} has no row"));
            assert!(!row.switched_on().is_empty(), "{bug}");
        }
    }
}
