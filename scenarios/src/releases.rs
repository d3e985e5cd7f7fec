//! Runs in which members go from one release of etcd to another.

use semver::Version;

use crate::plan::{Action, Plan};
use crate::stores::pin::{StoreKind, StorePin};

/// The first release with a way back to the one before.
const FIRST_WITH_DOWNGRADE: (u64, u64) = (3, 6);

impl Plan {
    /// The releases of etcd that members run, in the order of the run; none of other stores.
    pub fn releases(&self) -> Vec<Version> {
        let swapped = self.steps.iter().filter_map(|step| match &step.action {
            Action::Swap { store, .. } => self.swaps.iter().find(|pin| pin.spec == *store),
            _ => None,
        });
        let mut releases: Vec<_> = std::iter::once(&self.store)
            .chain(swapped)
            .filter_map(StorePin::release)
            .collect();
        releases.dedup();
        releases
    }

    /// Why members cannot go from release to release as the plan says, if they cannot.
    pub fn leap(&self) -> Option<String> {
        let minor = |release: &Version| (release.major, release.minor);
        let mut steps = self.steps.iter();
        let asks = steps.any(|step| matches!(step.action, Action::Downgrade { .. }));
        let releases = self.releases();
        releases.windows(2).find_map(|pair| {
            let (from, to) = (&pair[0], &pair[1]);
            let why = if from.major != to.major || from.minor.abs_diff(to.minor) > 1 {
                "a cluster goes one minor release at a time"
            } else if minor(to) >= minor(from) {
                return None;
            } else if minor(from) < FIRST_WITH_DOWNGRADE {
                "there is no way back"
            } else if !asks {
                "a cluster goes back by a downgrade, as in the scenario downgrade"
            } else {
                return None;
            };
            Some(format!(
                "{why}: not from {from} to {to}; name others by --releases"
            ))
        })
    }
}

impl StorePin {
    /// The release of etcd that it is, if it is one.
    pub fn release(&self) -> Option<Version> {
        let version = self.version.trim_start_matches('v');
        let release = Version::parse(version).ok();
        release.filter(|_| self.kind == StoreKind::Etcd)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Overrides, find, plan};

    fn through(scenario: &str, from: &str, to: &[&str]) -> Plan {
        let pin = |version: &str| StorePin {
            spec: format!("etcd@{version}"),
            version: version.into(),
            ..StorePin::default()
        };
        let overrides = Overrides {
            releases: to.iter().map(|version| format!("etcd@{version}")).collect(),
            ..Overrides::default()
        };
        let mut plan = plan(&find(scenario).unwrap(), 1, &overrides).unwrap();
        plan.store = pin(from);
        plan.swaps = to.iter().map(|version| pin(version)).collect();
        plan
    }

    #[test]
    fn members_go_one_minor_release_at_a_time() {
        let leap = |from, to: &[&str]| through("downgrade", from, to).leap().unwrap_or_default();
        assert_eq!(leap("3.5.36", &["3.6.17", "3.7.4", "3.6.17", "3.5.36"]), "");
        assert_eq!(leap("3.4.23", &["3.5.0", "3.5.1"]), "");
        assert!(leap("3.5.36", &["3.7.4"]).contains("not from 3.5.36 to 3.7.4"));
        assert!(leap("3.5.36", &["3.4.23"]).contains("no way back"));
        let unasked = through("upgrade", "3.7.4", &["3.6.17"]).leap();
        assert!(unasked.unwrap().contains("by a downgrade"));
    }

    #[test]
    fn a_store_of_a_command_is_called_by_the_whole_name_of_its_program() {
        for (spec, name) in [
            ("cmd:kine --endpoint x", "kine 0.17.6"),
            (
                "cmd:'/opt/our stores/kine two' --endpoint x",
                "kine two 0.17.6",
            ),
        ] {
            let pin = StorePin {
                spec: spec.into(),
                version: "0.17.6".into(),
                ..StorePin::default()
            };
            assert_eq!(pin.called(), name);
        }
    }

    #[test]
    fn a_run_has_the_bugs_of_all_its_releases() {
        let known = |to: &[&str]| {
            let bugs = crate::bugs::of(&through("upgrade", "3.5.36", to));
            bugs.iter().any(|(bug, _)| bug.id == "22209")
        };
        assert!(known(&["3.6.17", "3.7.4"]) && !known(&["3.6.17"]));
    }
}
