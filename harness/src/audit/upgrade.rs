//! Chooses the upgrades to recommend.

use std::cmp::Reverse;

use scenarios::bugs::{self, Bug, NEWEST, Range, Severity, Source};
use semver::Version;
use serde::Serialize;

use crate::audit::same_branch;

/// An upgrade to another branch counts as a clear gain only if it fixes this many bugs for each bug that it introduces.
const FIXES_PER_NEW_BUG: usize = 2;

#[derive(Debug, PartialEq, Eq, Serialize)]
pub(crate) struct Upgrade {
    pub(crate) to: Version,
    /// Intermediate releases: etcd is upgraded one minor version at a time.
    pub(crate) by_way_of: Vec<String>,
    #[serde(rename = "mends")]
    pub(crate) fixes: usize,
    /// Bugs of the current release that the target also has.
    pub(crate) leaves: Vec<String>,
    /// Bugs that the target has and the current release does not.
    pub(crate) brings: Vec<String>,
    /// Whether to recommend this upgrade: it is a patch release, or is clearly better than the newest patch release.
    pub(crate) recommended: bool,
    /// The number of bugs in `brings` that lose data.
    #[serde(skip)]
    pub(crate) brings_data_loss: usize,
    /// The number of data-loss bugs that the upgrade fixes, minus the number that it introduces.
    #[serde(skip)]
    data_loss_gain: isize,
}

/// The newest release of the same branch and the best release of a later branch, each only if it fixes a bug.
pub(crate) fn best(from: &Version, has: &[(&'static Bug, &'static Range)]) -> Vec<Upgrade> {
    let later = NEWEST.iter().filter(|newest| *newest > from);
    let useful = later.map(|to| Upgrade::new(from, to, has));
    let (mut upgrades, mut others): (Vec<_>, Vec<_>) = useful
        .filter(|upgrade| upgrade.fixes > 0)
        .partition(|upgrade| same_branch(&upgrade.to, from));
    let patch = upgrades.first();
    others.retain(|other| patch.is_none_or(|patch| other.fixes > patch.fixes));
    for other in &mut others {
        other.recommended = other.is_clear_gain_over(patch);
    }
    // On a tie, `min_by_key` keeps the first, which is the nearest release.
    upgrades.extend(others.into_iter().min_by_key(|other| {
        let net_gain = other.fixes.cast_signed() - other.brings.len().cast_signed();
        Reverse((other.recommended, net_gain))
    }));
    upgrades
}

impl Upgrade {
    fn new(from: &Version, to: &Version, has: &[(&'static Bug, &'static Range)]) -> Self {
        let is_current = |bug: &&Bug| has.iter().any(|(other, _)| other.id == bug.id);
        let of_target = bugs::of_release(to).into_iter().map(|(bug, _)| bug);
        let (leaves, mut brings): (Vec<&Bug>, Vec<&Bug>) = of_target.partition(is_current);
        // A bug that is only known from a report has no known first release.
        brings.retain(|bug| bug.source != Source::Report);
        let between = NEWEST.iter().filter(|step| *step > from && *step < to);
        let is_data_loss = |bug: &Bug| bug.severity == Severity::Data;
        let count_data_loss = |bugs: &[&Bug]| bugs.iter().filter(|bug| is_data_loss(bug)).count();
        let before = has.iter().filter(|(bug, _)| is_data_loss(bug)).count();
        let after = count_data_loss(&leaves) + count_data_loss(&brings);
        Self {
            to: to.clone(),
            by_way_of: between.map(ToString::to_string).collect(),
            fixes: has.len() - leaves.len(),
            leaves: leaves.iter().map(|bug| bug.name()).collect(),
            brings: brings.iter().map(|bug| bug.name()).collect(),
            recommended: true,
            brings_data_loss: count_data_loss(&brings),
            data_loss_gain: before.cast_signed() - after.cast_signed(),
        }
    }

    /// Whether this upgrade is clearly better than the `patch` upgrade or, if there is none, than not upgrading.
    fn is_clear_gain_over(&self, patch: Option<&Self>) -> bool {
        let (fixes, brings, data_loss_gain) = patch.map_or((0, 0, 0), |patch| {
            (patch.fixes, patch.brings.len(), patch.data_loss_gain)
        });
        let new_bugs = self.brings.len().saturating_sub(brings);
        self.data_loss_gain >= data_loss_gain && self.fixes - fixes >= FIXES_PER_NEW_BUG * new_bugs
    }
}

#[cfg(test)]
mod tests {
    use crate::audit::tests::audit;

    #[test]
    fn the_patch_release_comes_first_with_the_bugs_that_it_introduces() {
        let upgrades = audit("3.5.5").upgrades;
        let [patch, minor] = &upgrades[..] else {
            panic!("{upgrades:?}")
        };
        assert_eq!(patch.to.to_string(), "3.5.37");
        assert!(patch.recommended && patch.fixes > 20);
        assert!(patch.brings.contains(&"etcd #22376".to_owned()));
        assert!(minor.fixes > patch.fixes && minor.by_way_of[0] == "3.5.37");
    }

    #[test]
    fn another_branch_is_recommended_only_for_a_clear_gain() {
        let upgrades = audit("3.5.37").upgrades;
        assert!(upgrades.len() == 1 && !upgrades[0].recommended);
        assert_eq!(audit("3.7.5").upgrades, []);

        let mut better = audit("3.5.37").upgrades.remove(0);
        (better.fixes, better.data_loss_gain) = (2 * better.brings.len(), 0);
        assert!(better.is_clear_gain_over(None));
        better.data_loss_gain = -1;
        assert!(!better.is_clear_gain_over(None));
    }
}
