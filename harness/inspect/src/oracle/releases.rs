//! Chooses the releases to test, from the known-bug list.

use std::collections::BTreeSet;

use scenarios::bugs::{self, Bug, Range};
use semver::Version;

use super::Tally;
use super::etcd::try_install;
use crate::startup_bugs::Trigger;

/// One release of each branch.
pub(super) const RECENT: [&str; 4] = ["3.4.23", "3.5.37", "3.6.17", "3.7.4"];
/// The other releases that a run without variables may use, because CI installs them anyway.
const OLD: [&str; 3] = ["3.5.1", "3.5.5", "3.5.16"];
/// The value of `ORACLE_RELEASES` that stands for the last release before each fix of a bug at startup.
const BEFORE_FIXES: &str = "before-fixes";

fn requested() -> Option<String> {
    std::env::var("ORACLE_RELEASES").ok()
}

/// The releases on which to generate random damage and outages.
pub(super) fn for_random_states(tally: &Tally) -> Vec<String> {
    match requested().as_deref() {
        None => RECENT.map(String::from).into(),
        Some(BEFORE_FIXES) => {
            let triggered = Trigger::ALL.into_iter().flat_map(Trigger::bugs);
            let bugs = startup_bugs().chain(triggered);
            let ranges = bugs.flat_map(|bug| bug.releases.ranges());
            installable(ranges.filter_map(last_affected), tally)
        }
        Some(list) => list.split(',').map(String::from).collect(),
    }
}

/// The releases on which to start files with this trigger: by default an affected one, if CI has it.
pub(super) fn for_trigger(trigger: Trigger, tally: &Tally) -> Vec<String> {
    let bugs = trigger.bugs();
    let ranges = bugs.iter().flat_map(|bug| bug.releases.ranges());
    if requested().as_deref() == Some(BEFORE_FIXES) {
        let pairs = ranges.flat_map(|range| [last_affected(range), range.to.clone()]);
        return installable(pairs.flatten(), tally);
    }
    let is_affected = |release: &&str| {
        let release = release.parse().unwrap();
        bugs.iter().any(|bug| bug.releases.affects(&release))
    };
    let affected = OLD.into_iter().chain(RECENT).find(is_affected);
    affected.into_iter().map(String::from).collect()
}

/// The release of [`RECENT`] that is of the same branch.
pub(super) fn recent_of(release: &Version) -> &'static str {
    let branch = format!("{}.{}.", release.major, release.minor);
    let mut recent = RECENT.into_iter();
    recent.find(|recent| recent.starts_with(&branch)).unwrap()
}

/// The fixed bugs that keep a member from starting.
fn startup_bugs() -> impl Iterator<Item = &'static Bug> {
    bugs::record().iter().filter(|bug| {
        let text = format!("{} {}", bug.title, bug.costs);
        let phrases = [" to start", " to restart", " from starting"];
        phrases.iter().any(|phrase| text.contains(phrase))
            && bug.releases.ranges().iter().any(|range| range.to.is_some())
    })
}

/// The patch release before a range's fix.
fn last_affected(range: &Range) -> Option<Version> {
    let fix = range.to.as_ref()?;
    Some(Version::new(
        fix.major,
        fix.minor,
        fix.patch.checked_sub(1)?,
    ))
}

/// Leaves out, and counts by name, the releases that no source has.
fn installable(releases: impl Iterator<Item = Version>, tally: &Tally) -> Vec<String> {
    let mut installed = Vec::new();
    for release in releases.collect::<BTreeSet<_>>() {
        match try_install(&release) {
            Ok(_) => installed.push(release.to_string()),
            Err(_) => tally.count(format!("NOT TESTED: {release} cannot be installed")),
        }
    }
    installed
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_fixed_startup_bug_has_a_trigger_or_leaves_files_that_no_release_starts_on() {
        // These lose a database or a WAL file, or leave the consistent index before the last snapshot.
        let damage_files = [
            "22340",
            "defrag-not-durable",
            "PR 11308",
            "PR 13946",
            "PR 14429",
            "PR 22655",
            "21636",
        ];
        let mut triggered = Vec::new();
        for trigger in Trigger::ALL {
            assert!(!trigger.bugs().is_empty(), "{trigger:?} has no bug");
            triggered.extend(trigger.bugs());
        }
        let others = startup_bugs().filter(|bug| !triggered.contains(bug));
        let others: BTreeSet<_> = others.map(|bug| bug.id.as_str()).collect();
        assert_eq!(others, damage_files.into());
    }
}
