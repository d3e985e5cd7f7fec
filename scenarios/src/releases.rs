//! Runs in which members go from one release of etcd to another.

use semver::Version;

use crate::bugs;
use crate::plan::{Action, Plan, Target};
use crate::stores::pin::{StoreKind, StorePin};

/// The first minor release that supports downgrading.
const FIRST_WITH_DOWNGRADE: (u64, u64) = (3, 6);

/// The placeholder for the store under test, in a scenario's `releases` and steps. A plan that uses it starts its
/// members on [`PREVIOUS`].
pub(crate) const UNDER_TEST: &str = "store";

/// The placeholder, in a scenario's `releases` and steps, for the minor release before the store under test.
pub(crate) const PREVIOUS: &str = "previous";

/// The patch release that upgrade and downgrade scenarios use for each minor release.
static BASELINES: [Version; 4] = [
    Version::new(3, 4, 23),
    Version::new(3, 5, 37),
    Version::new(3, 6, 17),
    Version::new(3, 7, 4),
];

impl Plan {
    /// Resolves the placeholders `store` and `previous` in the steps to actual stores, and returns the spec of the
    /// store that members start on. The error is the reason to skip the scenario.
    ///
    /// An upgrade normally goes from the previous minor release to the store under test. It goes from that store to the
    /// next minor release instead if the store has no previous release, cannot be downgraded as the plan requires, or
    /// has a known bug that this scenario reproduces.
    ///
    /// A generated plan starts on the newest patch of the previous minor release if that `is_available`. Its faults would
    /// find the bugs that older patches still have.
    pub fn bind_releases(
        &mut self,
        tested: &StorePin,
        is_available: &dyn Fn(&str) -> bool,
    ) -> Result<String, String> {
        let mut uses = |name: &str| self.step_stores().any(|store| store == name);
        let upgrades = uses(UNDER_TEST);
        if !upgrades && !uses(PREVIOUS) {
            return Ok(tested.spec.clone());
        }
        let Some(release) = tested.release() else {
            return Err("upgrades and downgrades need a release or build of etcd".into());
        };
        let patch_in = |patches: &[Version], minor: Option<u64>| {
            let mut patches = patches.iter();
            let found = patches.find(|it| (it.major, Some(it.minor)) == (release.major, minor));
            found.map(|patch| format!("etcd@{patch}"))
        };
        let mut steps = self.steps.iter();
        let downgrades = steps.any(|step| matches!(step.action, Action::Downgrade { .. }));
        let too_old = downgrades && (release.major, release.minor) < FIRST_WITH_DOWNGRADE;
        let mut known = bugs::of_release(&release).into_iter();
        let has_bug = known.any(|(bug, _)| bug.lists_scenario(self));
        let starts_on_store = upgrades && (too_old || has_bug);
        let previous_minor = release.minor.checked_sub(1);
        let previous = patch_in(&bugs::NEWEST, previous_minor)
            .filter(|newest| self.is_composed() && is_available(newest))
            .or_else(|| patch_in(&BASELINES, previous_minor));
        let next = patch_in(&BASELINES, release.minor.checked_add(1));
        let (older, newer) = match (previous, next) {
            (_, Some(next)) if starts_on_store => (tested.spec.clone(), next),
            (Some(previous), _) => (previous, tested.spec.clone()),
            (None, Some(next)) if upgrades => (tested.spec.clone(), next),
            _ => {
                return Err(format!(
                    "no minor release before {release} is known; pass the older release as --store and the newer one as --releases"
                ));
            }
        };
        self.replace_step_store(UNDER_TEST, &newer);
        self.replace_step_store(PREVIOUS, &older);
        if !upgrades || older == tested.spec {
            return Ok(tested.spec.clone());
        }
        self.under_test = Some(newer);
        Ok(older)
    }

    /// The store under test: the target of the upgrade in an upgrade scenario, and otherwise the initial store.
    pub fn tested_store(&self) -> &StorePin {
        let swapped = self.steps.iter().find_map(|step| match &step.action {
            Action::Swap { store, .. } if self.under_test.as_ref() == Some(store) => {
                self.swaps.iter().find(|pin| pin.spec == *store)
            }
            _ => None,
        });
        swapped.unwrap_or(&self.store)
    }

    /// Replaces the plan's store under test. The caller must then record the new store's version and hash in the plan.
    pub fn replace_tested_store(&mut self, spec: &str) {
        match self.under_test.take() {
            Some(old) => {
                self.replace_step_store(&old, spec);
                self.under_test = Some(spec.to_owned());
            }
            None => spec.clone_into(&mut self.store.spec),
        }
    }

    fn replace_step_store(&mut self, old: &str, new: &str) {
        for store in self.step_stores().filter(|store| *store == old) {
            new.clone_into(store);
        }
    }

    fn step_stores(&mut self) -> impl Iterator<Item = &mut String> {
        let steps = self.steps.iter_mut();
        steps.filter_map(|step| match &mut step.action {
            Action::Swap { store, .. } | Action::Downgrade { store } => Some(store),
            _ => None,
        })
    }

    /// The etcd releases that members run, in order. Other stores are omitted.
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

    /// Returns an error message if etcd does not support one of the plan's upgrades or downgrades.
    pub fn leap(&self) -> Option<String> {
        let minor = |release: &Version| (release.major, release.minor);
        // The cluster's version rises only once all members run a newer release. Until then, they can be rolled back.
        let mut cluster = self.store.release()?;
        let mut previous = cluster.clone();
        let mut upgraded = Vec::new();
        let mut is_downgrading = false;
        for step in &self.steps {
            is_downgrading |= matches!(step.action, Action::Downgrade { .. });
            let Action::Swap { store, target, .. } = &step.action else {
                continue;
            };
            let pin = self.swaps.iter().find(|pin| pin.spec == *store);
            let Some(to) = pin.and_then(StorePin::release) else {
                continue;
            };
            let from = std::mem::replace(&mut previous, to.clone());
            let why = if from.major != to.major || from.minor.abs_diff(to.minor) > 1 {
                "a cluster can change by only one minor release at a time; name the releases in between, in the scenario or with --releases"
            } else if minor(&to) >= minor(&cluster) {
                upgraded.retain(|other| *other != target);
                if minor(&to) > minor(&cluster) {
                    upgraded.push(target);
                }
                if self.count_members(&upgraded) >= self.cluster.members {
                    cluster = to;
                    upgraded.clear();
                }
                continue;
            } else if minor(&cluster) < FIRST_WITH_DOWNGRADE {
                "this release does not support downgrades"
            } else if !is_downgrading {
                "once all members have run a release, an older minor release needs a downgrade step first, as in the scenario downgrade"
            } else {
                cluster = to;
                continue;
            };
            return Some(format!("cannot go from {from} to {to}: {why}"));
        }
        None
    }

    /// The most members that these targets can name.
    fn count_members(&self, targets: &[&Target]) -> u32 {
        let count = |target: &&Target| match target {
            Target::All => self.cluster.members,
            Target::AllBut(_) | Target::AllButBound(_) => self.cluster.members.saturating_sub(1),
            _ => 1,
        };
        targets.iter().map(count).sum()
    }
}

impl StorePin {
    /// The etcd version, if the store is etcd.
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

    /// The specs of the stores that members run, in order, when a built-in scenario tests `./etcd`.
    fn path(scenario: &str, version: &str, kind: StoreKind) -> Result<String, String> {
        let tested = StorePin {
            spec: "./etcd".into(),
            version: version.into(),
            kind,
            ..StorePin::default()
        };
        let mut plan = plan(&find(scenario).unwrap(), 1, &Overrides::default()).unwrap();
        let mut path = vec![plan.bind_releases(&tested, &|_| false)?];
        assert_eq!(plan.under_test.is_some(), path[0] != tested.spec);
        path.extend(plan.step_stores().map(|store| store.clone()));
        path.dedup();
        Ok(path.join(" "))
    }

    #[test]
    fn upgrades_lead_from_the_previous_minor_release_to_the_store_under_test() {
        let etcd = |scenario, version| path(scenario, version, StoreKind::Etcd);
        for scenario in ["upgrade", "upgrade-log", "upgrade-replace"] {
            assert_eq!(
                etcd(scenario, "3.8.0-alpha.0").unwrap(),
                "etcd@3.7.4 ./etcd"
            );
            assert_eq!(etcd(scenario, "3.6.9").unwrap(), "etcd@3.5.37 ./etcd");
            assert_eq!(etcd(scenario, "3.4.30").unwrap(), "./etcd etcd@3.5.37");
        }
        // 3.5.16 saves promotions where 3.6 does not read them.
        assert_eq!(etcd("upgrade", "3.5.16").unwrap(), "./etcd etcd@3.6.17");
        assert_eq!(etcd("upgrade", "3.5.37").unwrap(), "etcd@3.4.23 ./etcd");
        let downgrade = |version| etcd("downgrade", version).unwrap();
        assert_eq!(downgrade("3.7.1"), "etcd@3.6.17 ./etcd etcd@3.6.17");
        assert_eq!(downgrade("3.5.16"), "./etcd etcd@3.6.17 ./etcd");
        assert_eq!(etcd("steady", "3.7.1").unwrap(), "./etcd");
        assert!(etcd("upgrade", "4.2.0").unwrap_err().contains("--releases"));
        assert!(path("upgrade", "3.5.16", StoreKind::Embedded).is_err());
    }

    #[test]
    fn the_store_under_test_is_stored_and_can_be_replaced() {
        let mut plan = through("upgrade", "3.6.17", &["3.7.4"]);
        assert_eq!(plan.tested_store().version, "3.6.17");
        plan.under_test = Some("etcd@3.7.4".into());
        let mut plan = Plan::from_toml("plan.toml", &plan.to_toml()).unwrap();
        assert_eq!(plan.tested_store().version, "3.7.4");
        plan.replace_tested_store("./etcd");
        assert_eq!(plan.store.spec, "etcd@3.6.17");
        assert_eq!(plan.needs_consent(), ["./etcd"]);
    }

    #[test]
    fn members_go_one_minor_release_at_a_time() {
        let leap = |from, to: &[&str]| through("downgrade", from, to).leap().unwrap_or_default();
        assert_eq!(leap("3.5.36", &["3.6.17", "3.7.4", "3.6.17", "3.5.36"]), "");
        assert_eq!(leap("3.4.23", &["3.5.0", "3.5.1"]), "");
        assert!(leap("3.5.36", &["3.7.4"]).contains("cannot go from 3.5.36 to 3.7.4"));
        assert!(leap("3.5.36", &["3.4.23"]).contains("does not support downgrades"));
        let unasked = through("upgrade", "3.7.4", &["3.6.17"]).leap();
        assert!(unasked.unwrap().contains("needs a downgrade step"));
    }

    #[test]
    fn a_member_can_be_rolled_back_until_all_are_upgraded() {
        let leap = |upgraded: &[&str], last: &str| {
            let swap = |target, version| {
                format!(
                    "{{ do = 'swap', target = '{target}', store = 'etcd@{version}' }}, {{ do = 'rolling_restart', target = '{target}' }},"
                )
            };
            let steps: String = upgraded
                .iter()
                .map(|target| swap(target, "3.7.4"))
                .collect();
            let text = format!(
                "name = 's'\ntitle = 's'\nstep = [{steps}{}{last}]",
                swap(&"m1", "3.6.17")
            );
            let scenario = crate::Scenario::parse("s.toml", &text).unwrap();
            let pinned = through("downgrade", "3.6.17", &["3.7.4", "3.6.17"]);
            let steps = plan(&scenario, 1, &Overrides::default()).unwrap().steps;
            Plan { steps, ..pinned }.leap()
        };
        assert_eq!(leap(&["m1", "m2"], ""), None);
        for upgraded in [&["m1", "m2", "m3"][..], &["all"]] {
            for last in ["", "{ do = 'downgrade', store = 'etcd@3.6.17' }"] {
                assert!(
                    leap(upgraded, last)
                        .unwrap()
                        .contains("needs a downgrade step first")
                );
            }
        }
    }

    #[test]
    fn command_store_is_named_after_its_program() {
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
