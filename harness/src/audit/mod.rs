//! Lists the known bugs of an etcd release, and the upgrades that fix them.
//!
//! [`versions_in`] finds the release in pasted text and [`query_members`] asks a running cluster for it. An [`Audit`]
//! looks it up in the known-bug list, [`prove`] reproduces its bugs, and [`text`] renders the result.

mod pasted;
mod proof;
pub(crate) mod text;
mod upgrade;

use checker::verdict::Exit;
use client::connect::ConnectOptions;
use futures_util::future::join_all;
use scenarios::bugs::{self, Bug, FIRST, NEWEST, Range, newest_known};
use semver::Version;
use serde::Serialize;

pub(crate) use self::pasted::versions_in;
use self::proof::Proof;
pub(crate) use self::proof::prove;
use self::upgrade::Upgrade;

const HOW_TO_FIND: &str = "To find etcd's version, run `etcd --version` or `etcdctl endpoint status`, look at the image of the etcd Pod (`kubectl -n kube-system describe pod -l component=etcd`), or pass --endpoints. k3s and RKE2 list it in their release notes.";

/// The known bugs of one release, with upgrade advice.
#[derive(Debug, Serialize)]
pub(crate) struct Audit {
    version: Version,
    /// The addresses of the running members that have this version.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub members: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    note: Option<String>,
    /// The bugs that affect the release, most severe first.
    pub bugs: Vec<AffectingBug>,
    /// The best upgrade within the release's branch, then the best upgrade to another branch.
    upgrades: Vec<Upgrade>,
}

/// A known bug of the audited release.
#[derive(Debug, Serialize)]
pub(crate) struct AffectingBug {
    #[serde(skip)]
    bug: &'static Bug,
    id: &'static str,
    title: &'static str,
    costs: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    workaround: Option<&'static str>,
    severity: &'static str,
    #[serde(skip_serializing_if = "Option::is_none")]
    url: Option<String>,
    /// The first later release with the fix; `None` while the bug is open.
    #[serde(rename = "mended_in")]
    fixed_in: Option<String>,
    /// The release's branch, if the bug is not fixed in that branch.
    open_in: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    proof: Option<Proof>,
    /// Whether a run of the bug's scenario had a violation that no known bug explains.
    #[serde(skip)]
    has_new_violation: bool,
}

/// The bugs that make an audit fail.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FailOn {
    AnyBug,
    /// Bugs that a patch release of the same branch fixes.
    FixableBug,
}

/// The version that a running member reports.
#[derive(Debug)]
pub(crate) struct MemberVersion {
    pub address: String,
    /// The version, or why it is unknown.
    pub version: Result<Version, String>,
}

/// Asks all members for their versions at once. Fails if the options are invalid.
pub(crate) async fn query_members(options: &ConnectOptions) -> anyhow::Result<Vec<MemberVersion>> {
    let queries = options.connect()?.into_iter().map(|mut member| async move {
        let reported = member.version().await;
        MemberVersion {
            address: member.address,
            version: reported.and_then(|text| Ok(versions_in(&text)?.remove(0))),
        }
    });
    Ok(join_all(queries).await)
}

impl Audit {
    pub(crate) fn of(version: &Version) -> Self {
        let release = release_of(version);
        let mut bugs = bugs::of_release(&release);
        if !is_etcd(version) {
            bugs.clear();
        }
        let affecting = |(bug, range)| AffectingBug::new(bug, range, &release);
        Self {
            version: version.clone(),
            members: Vec::new(),
            note: coverage_note(version),
            upgrades: upgrade::best(&release, &bugs),
            bugs: bugs.into_iter().map(affecting).collect(),
        }
    }

    pub(crate) fn exit(&self, fail_on: FailOn) -> Exit {
        let fails = |bug: &AffectingBug| {
            bug.has_new_violation || fail_on == FailOn::AnyBug || bug.is_fixable()
        };
        if self.bugs.iter().any(fails) {
            Exit::Violated
        } else if self.is_covered() && !bugs::is_newer_than_known(&self.version) {
            Exit::Holds
        } else {
            Exit::Inconclusive
        }
    }

    fn is_covered(&self) -> bool {
        is_etcd(&self.version) && release_of(&self.version) >= FIRST
    }
}

impl AffectingBug {
    fn new(bug: &'static Bug, range: &Range, release: &Version) -> Self {
        let is_fixed_in_branch = range.to.as_ref().is_some_and(|to| same_branch(to, release));
        Self {
            bug,
            id: &bug.id,
            title: &bug.title,
            costs: &bug.costs,
            workaround: bug.workaround.as_deref(),
            severity: bug.severity.name(),
            url: bug.url(),
            fixed_in: range.to.as_ref().map(ToString::to_string),
            open_in: (!is_fixed_in_branch).then(|| branch_of(release)),
            proof: None,
            has_new_violation: false,
        }
    }

    fn is_fixable(&self) -> bool {
        self.open_in.is_none()
    }
}

/// The version without its pre-release and build parts.
fn release_of(version: &Version) -> Version {
    Version::new(version.major, version.minor, version.patch)
}

fn branch_of(version: &Version) -> String {
    format!("{}.{}", version.major, version.minor)
}

fn same_branch(left: &Version, right: &Version) -> bool {
    (left.major, left.minor) == (right.major, right.minor)
}

/// Whether etcd has releases with this major version. It went from 0.4 to 2.0.
fn is_etcd(version: &Version) -> bool {
    matches!(
        (version.major, version.minor),
        (0, ..=4) | (2, ..=3) | (3, _)
    )
}

/// A warning if the known-bug list does not fully cover this version.
fn coverage_note(version: &Version) -> Option<String> {
    let release = release_of(version);
    let latest = &NEWEST[NEWEST.len() - 1];
    if version.major == 1 {
        return Some(format!(
            "{version} looks like a Kubernetes version: there is no such etcd release. {HOW_TO_FIND}"
        ));
    }
    if !is_etcd(version) {
        return Some(format!(
            "There is no etcd {version}: the newest known release is {latest}. It may be the version of OpenShift or of a Helm chart. {HOW_TO_FIND}"
        ));
    }
    if release < FIRST {
        return Some(format!(
            "The known-bug list begins with etcd {FIRST}, so it does not cover {version}. That branch is no longer maintained: upgrade one minor version at a time, to {} and then further.",
            NEWEST[0]
        ));
    }
    let newest = newest_known(&release);
    if release > *newest {
        Some(format!(
            "{version} is newer than the known-bug list, which ends with etcd {newest}: some of these bugs may be fixed, and newer bugs are not listed."
        ))
    } else if version.pre.is_empty() {
        None
    } else {
        Some(format!(
            "{version} is judged as {release}; as a pre-release, it may lack some of that release's fixes."
        ))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    pub(crate) fn audit(version: &str) -> Audit {
        Audit::of(&version.parse().unwrap())
    }

    #[test]
    fn only_a_patch_release_with_fixes_fails_the_fixable_gate() {
        for newest in &NEWEST {
            let audit = Audit::of(newest);
            assert_eq!(audit.exit(FailOn::AnyBug), Exit::Violated);
            assert_eq!(audit.exit(FailOn::FixableBug), Exit::Holds, "{newest}");
        }
        assert_eq!(audit("3.6.2").exit(FailOn::FixableBug), Exit::Violated);
        for unlisted in ["3.6.99", "3.12.0"] {
            assert_eq!(audit(unlisted).exit(FailOn::FixableBug), Exit::Inconclusive);
        }
    }

    #[test]
    fn versions_outside_the_list_are_explained() {
        for (version, exit, expected) in [
            ("3.2.26", Exit::Inconclusive, "no longer maintained"),
            ("1.29.2", Exit::Inconclusive, "Kubernetes version"),
            ("4.16.3", Exit::Inconclusive, "There is no etcd 4.16.3"),
            ("3.5.99", Exit::Violated, "newer than the known-bug list"),
            ("3.8.0-alpha.0", Exit::Violated, "newer than"),
            ("3.6.0-rc.1", Exit::Violated, "is judged as 3.6.0"),
        ] {
            let audit = audit(version);
            assert_eq!(audit.exit(FailOn::AnyBug), exit, "{version}");
            assert!(audit.note.unwrap().contains(expected), "{version}");
        }
    }
}
