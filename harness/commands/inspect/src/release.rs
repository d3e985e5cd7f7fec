//! Checks whether a release can start on a member's files.

use checker::known::DiskSymptom;
use datadir::{Error, Membership, SnapFile};
use reports::inspection::{Answer, FindingKind, bytes};
use scenarios::bugs;
use semver::Version;

use crate::member::{InspectedMember, parse_branch};

/// The size of the smallest WAL record that some releases cannot read.
const RECORD_LIMIT_BYTES: u64 = 10 << 20;

/// The names of the known bugs that have this symptom.
fn bug_names(symptom: DiskSymptom) -> String {
    let bugs = bugs::record().iter();
    let bugs = bugs.filter(|bug| bug.on_disk.contains(&symptom));
    Vec::from_iter(bugs.map(bugs::Bug::name)).join(", ")
}

pub(crate) fn check_version(member: &mut InspectedMember, release: Option<&Version>) {
    check_record_size(member, release);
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
        member.find(FindingKind::WrongRelease, text, "invalid downgrade");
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

fn check_record_size(member: &mut InspectedMember, release: Option<&Version>) {
    let largest = member.wal.as_ref().map_or(0, |wal| wal.largest_record);
    if largest < RECORD_LIMIT_BYTES {
        return;
    }
    let text = format!(
        "its WAL has an entry of {}, which etcd 3.4.10 to 3.5.4 cannot read ({})",
        bytes(largest),
        bug_names(DiskSymptom::LargeRecord)
    );
    let is_affected = release.map(|release| {
        let bugs = bugs::of_release(release);
        bugs.iter()
            .any(|(bug, _)| bug.on_disk.contains(&DiskSymptom::LargeRecord))
    });
    match (is_affected, member.branch) {
        (Some(true), _) | (None, Some((3, 4))) => {
            member.find(
                FindingKind::WrongRelease,
                text,
                "wal: max entry size limit exceeded",
            );
            member.starts(Answer::No);
        }
        (None, None | Some((3, 5))) => {
            member.doubt(format_args!("{text}. Pass --release VERSION"));
            member.starts(Answer::Unknown);
        }
        _ => {}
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
    let mut has_v2_data = snap.is_some_and(|snap| snap.has_v2_data);
    if member.branch < Some((3, 6)) {
        let after_snapshot = snap.map_or(0, |snap| snap.record.index).saturating_add(1);
        for entry in wal.entries(after_snapshot..=wal.last()) {
            has_v2_data |= entry?.writes_v2_key();
        }
    }
    let mut eventual = member.membership.clone();
    wal.changes.iter().for_each(|change| eventual.apply(change));
    let is_known = |id: &u64| eventual.peers.contains_key(id) || eventual.removed.contains(id);
    let stale = stored.peers.keys().filter(|id| !is_known(id));
    let stale: Vec<_> = stale.map(|id| format!("{id:x}")).collect();
    let is_complete = member.meta.consistent_index <= wal.last() && !member.is_faulty();
    let is_stale_learner = |id: &u64| stored.peers.get(id).is_some_and(|peer| peer.is_learner);
    let has_applied_changes = wal
        .changes
        .iter()
        .all(|change| change.index <= member.meta.consistent_index);
    let learners = member
        .membership
        .voters()
        .filter(|peer| is_stale_learner(&peer.id))
        .count();

    if learners > 0 && has_applied_changes {
        member.note(format!(
            "its database still marks {learners} of the voters as learners ({}); upgrade to 3.5.32 or later before 3.6", bug_names(DiskSymptom::StaleLearner)
        ));
    }
    if has_v2_data && branch >= Some((3, 6)) {
        let text = "it has v2 data, which keeps etcd 3.6 and later from starting".into();
        member.find(
            FindingKind::V2Data,
            text,
            "detected disallowed custom content in v2store",
        );
        member.starts(if branch == Some((3, 6)) {
            Answer::No
        } else {
            Answer::Unknown
        });
    } else if has_v2_data {
        member.note("it has v2 data, which must be deleted before an upgrade to 3.6");
    }
    if !stale.is_empty() && is_complete {
        let text = format!(
            "its database lists members that are not in the cluster ({}), and etcd 3.6 and later count them ({})",
            stale.join(", "),
            bug_names(DiskSymptom::StaleMember)
        );
        if branch >= Some((3, 6)) {
            member
                .find(FindingKind::StaleMembers, text, "")
                .takes_writes(Answer::Unknown);
        } else {
            member.note(text);
        }
    }
    Ok(())
}
