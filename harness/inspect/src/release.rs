//! Checks whether a release can start on a member's files.
//!
//! 3.6 rejects v2 keys, and v2 requests after the last Raft snapshot, even quorum reads. It also takes the member list
//! from the database. That list may still mark promoted members as learners (etcd #19557), or have members that are not
//! in Raft's configuration (etcd #20967).

use checker::known::DiskSymptom;
use datadir::{Error, Membership, RowKind, SnapFile};
use reports::inspection::{Answer, FindingKind};
use scenarios::bugs::{Bug, Range};
use semver::Version;

use crate::member::{Branch, InspectedMember, parse_branch};
use crate::startup_bugs::bugs_with;

/// What is known about the release that runs on the files.
#[derive(Clone, Copy)]
pub(crate) enum Target<'v> {
    Release(&'v Version),
    Branch(Branch),
    Unknown,
}

impl<'v> Target<'v> {
    /// The release that the user named, or else the branch that wrote the files.
    pub(crate) fn new(release: Option<&'v Version>, written_by: Option<Branch>) -> Self {
        match (release, written_by) {
            (Some(release), _) => Self::Release(release),
            // A new cluster has version 3.0 until all its members have started.
            (None, None | Some((3, 0))) => Self::Unknown,
            (None, Some(branch)) => Self::Branch(branch),
        }
    }

    pub(crate) fn branch(self) -> Option<Branch> {
        match self {
            Self::Release(release) => Some((release.major, release.minor)),
            Self::Branch(branch) => Some(branch),
            Self::Unknown => None,
        }
    }

    /// A range of releases that have the bug, and that the target may be in.
    pub(crate) fn range_of(self, bug: &Bug) -> Option<&Range> {
        let mut ranges = bug.releases.ranges().iter();
        match self {
            Self::Release(release) => bug.releases.range_of(release),
            Self::Branch((major, minor)) => ranges.find(|range| {
                let first = Version::new(major, minor, 0);
                (range.from.major, range.from.minor) <= (major, minor)
                    && range.to.as_ref().is_none_or(|to| *to > first)
            }),
            Self::Unknown => ranges.next(),
        }
    }

    /// Whether the target counts as being in a range that [`Self::range_of`] returned. A branch does if it never got
    /// the fix.
    pub(crate) fn is_within(self, range: &Range) -> bool {
        match self {
            Self::Release(_) => true,
            Self::Branch(branch) => {
                let fixed = range.to.as_ref();
                fixed.is_none_or(|fixed| (fixed.major, fixed.minor) > branch)
            }
            Self::Unknown => false,
        }
    }

    /// Whether bbolt checks page IDs and the order of keys, as it does from 1.3.7 on. A branch counts as its newest
    /// release. Later releases of 3.4 have that bbolt too, but were not tested.
    pub(crate) fn checks_pages(self) -> bool {
        match self {
            Self::Release(release) => *release >= Version::new(3, 5, 8),
            Self::Branch(branch) => branch >= (3, 5),
            Self::Unknown => false,
        }
    }

    /// What etcd reports if it cannot decode such a row at startup, which may be no fixed text. `None` unless the target
    /// is known to decode it then. A branch counts as its newest release.
    pub(crate) fn decoding_error(self, kind: RowKind) -> Option<&'static str> {
        let branch = self.branch();
        let loads_accounts = match self {
            Self::Release(release) if branch == Some((3, 4)) => release.patch >= 21,
            Self::Release(release) => *release >= Version::new(3, 5, 5),
            Self::Branch(branch) => branch >= (3, 4),
            Self::Unknown => false,
        };
        // 3.4 has other messages, unless it runs with `--logger=zap`.
        let by_logger = |of_3_4, later| match branch {
            None => "",
            Some((3, 4)) => of_3_4,
            Some(_) => later,
        };
        match kind {
            RowKind::KeyValue => Some(by_logger(
                "cannot unmarshal event",
                "failed to unmarshal mvccpb.KeyValue",
            )),
            RowKind::Lease => Some("lease proto item"),
            RowKind::Alarm => Some(""),
            RowKind::Account if loads_accounts => Some("failed to unmarshal"),
            RowKind::Membership if branch >= Some((3, 6)) => Some(""),
            RowKind::Downgrade if branch >= Some((3, 5)) => {
                Some("failed to unmarshal downgrade information")
            }
            _ => None,
        }
    }
}

/// The names of the known bugs that have this symptom.
fn bug_names(symptom: DiskSymptom) -> String {
    let names: Vec<_> = bugs_with(symptom).map(Bug::name).collect();
    names.join(", ")
}

pub(crate) fn check_version(member: &mut InspectedMember, release: Option<&Version>) {
    let written_by = member
        .branch
        .max(parse_branch(&member.meta.storage_version));
    let (Some(release), Some((major, minor))) = (release, written_by) else {
        return;
    };
    let branch = (release.major, release.minor);
    // A new cluster has version 3.0 until all its members have started.
    let is_agreed = (major, minor) != (3, 0);
    if branch < (major, minor) {
        let text =
            format!("its files are of etcd {major}.{minor}, and {release} does not start on them");
        // Since 3.6, etcd checks the storage version before the cluster's.
        let etcd_error = match parse_branch(&member.meta.storage_version) {
            Some((major, minor)) if (3, 6) <= branch && branch < (major, minor) => {
                format!("version \"{major}.{minor}.0\" is not supported")
            }
            _ => "invalid downgrade".to_owned(),
        };
        member.find(FindingKind::WrongRelease, text, &etcd_error);
        let written_by = Some(Version::new(major, minor, 0));
        member.needed_release = member.needed_release.take().max(written_by);
        // A restore discards the cluster version.
        member.starts(if member.is_data_dir() {
            Answer::No
        } else {
            Answer::Unknown
        });
    } else if is_agreed && member.is_data_dir() && branch > (major, minor.saturating_add(1)) {
        member.doubt(format_args!(
            "its files are of etcd {major}.{minor}, and etcd supports upgrades of only one minor release at a time"
        ));
        member.starts(Answer::Unknown);
    }
}

/// Checks for v2 data and stale members, which matter from 3.6 on. `stored` is the database's member list.
pub(crate) fn check_upgrade(
    member: &mut InspectedMember,
    release: Option<&Version>,
    snap: Option<&SnapFile>,
    stored: &Membership,
) -> Result<(), Error> {
    let Some(wal) = &member.wal else {
        return Ok(());
    };
    let branch = release
        .map(|release| (release.major, release.minor))
        .or(member.branch);
    let has_v2_data = snap.is_some_and(|snap| snap.has_v2_data);
    let mut has_v2_request = false;
    if member.branch < Some((3, 6)) {
        let after_snapshot = snap.map_or(0, |snap| snap.record.index).saturating_add(1);
        for entry in wal.entries(after_snapshot..=wal.last()) {
            has_v2_request |= entry?.is_v2_client_request();
        }
    }
    let mut eventual = member.membership.clone();
    for change in &wal.changes {
        eventual.apply(change);
    }
    let is_known = |id: &u64| eventual.peers.contains_key(id) || eventual.removed.contains(id);
    let stale = stored.peers.keys().filter(|id| !is_known(id));
    let stale: Vec<_> = stale.map(|id| format!("{id:x}")).collect();
    let is_complete = member.meta.consistent_index <= wal.last() && !member.is_faulty();
    let is_stale_learner = |id: &u64| stored.peers.get(id).is_some_and(|peer| peer.is_learner);
    let has_applied_changes = wal
        .changes
        .iter()
        .all(|change| change.index <= member.meta.consistent_index);
    let voters = member.membership.voters();
    let stale_learners: Vec<_> = voters
        .map(|peer| peer.id)
        .filter(is_stale_learner)
        .collect();

    if has_applied_changes {
        check_stale_learners(member, branch, snap, stored, &stale_learners);
    }
    check_v2_data(member, branch, has_v2_data, has_v2_request);
    if !stale.is_empty() && is_complete {
        let text = format!(
            "its database lists members that are not in the cluster ({}), and etcd 3.6 and later count them ({})",
            stale.join(", "),
            bug_names(DiskSymptom::StaleMember)
        );
        if branch >= Some((3, 6)) {
            member.has_stale_members = true;
            member
                .find(FindingKind::StaleMembers, text, "")
                .takes_writes(Answer::Unknown);
        } else {
            member.note(text);
        }
    }
    Ok(())
}

/// Checks the voters that the database still marks as learners. From 3.6 on, etcd does not start with more learners in
/// its database than `--max-learners`, which is 1 by default. Source: `Finalize` in `etcdserver/bootstrap.go`.
fn check_stale_learners(
    member: &mut InspectedMember,
    branch: Option<Branch>,
    snap: Option<&SnapFile>,
    stored: &Membership,
    stale: &[u64],
) {
    if stale.is_empty() {
        return;
    }
    let text = format!(
        "its database still marks {} of the voters as learners ({})",
        stale.len(),
        bug_names(DiskSymptom::StaleLearner)
    );
    // 3.6 first corrects the members that its snapshot file has as voters.
    let snap_voters = snap.iter().flat_map(|snap| snap.membership.voters());
    let corrected = snap_voters.filter(|peer| branch == Some((3, 6)) && stale.contains(&peer.id));
    let corrected = corrected.count();
    let learners = stored.peers.len() - stored.voters().count() - corrected;
    if branch >= Some((3, 6)) && learners > 1 && stale.len() > corrected {
        let text = format!("{text}, and etcd 3.6 and later allow one learner by default");
        member.has_stale_members = true;
        member
            .find(FindingKind::StaleMembers, text, "too many learner members")
            .starts(Answer::No);
    } else {
        member.note(format!("{text}; upgrade to 3.5.32 or later before 3.6"));
    }
}

/// `has_data` is about the last Raft snapshot, and `has_request` about the entries after it, which etcd replays.
fn check_v2_data(
    member: &mut InspectedMember,
    branch: Option<Branch>,
    has_data: bool,
    has_request: bool,
) {
    let (cause, etcd_error) = if has_data {
        (
            "it has v2 data",
            "detected disallowed custom content in v2store",
        )
    } else if has_request {
        (
            "it has v2 data or v2 requests in its WAL",
            "detected disallowed v2 WAL",
        )
    } else {
        return;
    };
    if branch < Some((3, 6)) {
        member.note(format!(
            "{cause}, which must be gone before an upgrade to 3.6"
        ));
        return;
    }
    // 3.7 does not read snapshot files.
    let starts = if has_request || branch == Some((3, 6)) {
        Answer::No
    } else {
        Answer::Unknown
    };
    let text = format!("{cause}, on which etcd 3.6 and later do not start");
    member
        .find(FindingKind::V2Data, text, etcd_error)
        .starts(starts);
}
