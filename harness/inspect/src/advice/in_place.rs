//! Repairs that discard no member's data: another release, a restart, or disarming an alarm.
//!
//! etcd does not defragment a running learner, and a learner that is over the quota raises `NOSPACE` again. So the
//! repair stops it after the compaction, and defragments it offline.
//!
//! Before 3.5.31 and 3.6.12, an update of a learner's peer URLs lists it as a voter. Later releases of 3.6 do the same
//! to a promoted member, if they replay its update and promotion. Such a member does not vote and cannot be promoted,
//! so the repair adds it again as a learner.

use std::path::Path;

use api::pb::etcdserverpb::AlarmType;
use checker::history::words::and;
use datadir::Peer;
use reports::inspection::{Advice, AdviceKind, AdviceStep, FindingKind};
use semver::Version;

use super::steps::{
    advice, command, compact_command, defragment_learner, etcdctl, peer_name, quoted_path, step,
    unused_path, wal_dir_flag,
};
use super::tools::{Task, Tools, with_platforms};
use super::{needs_new_data, roster};
use crate::cluster::{Cluster, is_unstarted, shares_url};
use crate::member::InspectedMember;

/// The cluster once its members run again.
pub(super) struct RepairedCluster<'c> {
    /// The cluster as it was inspected.
    pub(super) cluster: &'c Cluster,
    pub(super) peers: Vec<Peer>,
    pub(super) release: Option<&'c Version>,
    /// Whether a member has just received new data.
    pub(super) has_new_data: bool,
}

/// The procedures that let members start. `keeps_cluster` means that no new cluster replaces their files.
pub(super) fn before_recovery(members: &[InspectedMember], keeps_cluster: bool) -> Vec<Advice> {
    let mut sorted = Vec::from_iter(members);
    sorted.sort_by_key(|member| member.name());
    let having = |kind| {
        sorted
            .iter()
            .copied()
            .filter(move |member| member.has(kind))
    };
    let rebuilt = having(FindingKind::DatabaseRebuilt)
        .filter(|member| keeps_cluster && !needs_new_data(member));
    let mut procedures = Vec::from_iter(change_release(members));
    procedures.extend(sorted.iter().copied().filter_map(grant_access));
    procedures.extend(having(FindingKind::ProxyDir).map(move_proxy_dir));
    procedures.extend(rebuilt.map(start_member));
    procedures
}

/// The procedures for alarms, learners that are listed as voters, and damaged backups.
pub(super) fn after_recovery(
    members: &[InspectedMember],
    repaired: &RepairedCluster,
) -> Vec<Advice> {
    let mut backups = Vec::from_iter(members.iter().filter(|member| !member.is_data_dir()));
    backups.sort_by_key(|backup| (std::cmp::Reverse(backup.progress()), backup.name()));
    let alarms = clear_alarms(members, repaired).or_else(|| disarm_after_restore(&backups));
    let (extended, others): (Vec<_>, Vec<_>) = backups
        .into_iter()
        .partition(|backup| backup.extra_bytes > 0 && backup.store.is_some());
    alarms
        .into_iter()
        .chain(remove_unread_learners(members, repaired))
        .chain(extended.into_iter().map(drop_extra_bytes))
        .chain(use_other_backup(&others, repaired.has_new_data))
        .collect()
}

/// Removes the learners that are listed as voters, if their files were not passed. The others are replaced.
fn remove_unread_learners(members: &[InspectedMember], repaired: &RepairedCluster) -> Vec<Advice> {
    let is_stuck = |peer: &&Peer| {
        let mut disagreements = repaired.cluster.disagreements.iter();
        disagreements.any(|found| found.id == peer.id && found.is_stuck_learner())
            && members.iter().all(|member| member.id != Some(peer.id))
    };
    let voters = repaired.peers.iter().filter(|peer| !peer.is_learner);
    let etcdctl = etcdctl(&voters.cloned().collect::<Vec<_>>());
    let remove = |peer: &Peer| {
        let name = peer_name(peer);
        let steps = vec![
            command(
                format!("With the voters running, remove {name} from the cluster:"),
                format!("{etcdctl} member remove {:x}", peer.id),
            ),
            step("Add it again as a learner, and start it with an empty data directory."),
        ];
        let advice = advice(AdviceKind::ReplaceMember, format!("Replace {name}"), steps);
        with_platforms(advice, Task::RunEtcdctl)
    };
    repaired.peers.iter().filter(is_stuck).map(remove).collect()
}

fn drop_extra_bytes(backup: &InspectedMember) -> Advice {
    let steps = vec![command(
        "Write its data to a new snapshot, and restore that one:",
        salvage_command(backup),
    )];
    let title = format!("Use {} without its extra bytes", backup.name());
    advice(AdviceKind::UseOtherBackup, title, steps)
}

fn salvage_command(backup: &InspectedMember) -> String {
    let path = quoted_path(&backup.shown);
    format!("gauntlet inspect {path} --salvage salvaged.db")
}

fn clear_alarms(members: &[InspectedMember], repaired: &RepairedCluster) -> Option<Advice> {
    let has = |kind| {
        repaired
            .cluster
            .alarms
            .iter()
            .any(|(alarm, _)| *alarm == kind)
    };
    let peers = repaired.peers.iter().cloned();
    let (learners, voters): (Vec<_>, Vec<_>) = peers.partition(|peer| peer.is_learner);
    let etcdctl = etcdctl(&voters);
    let disarm = command(
        "Disarm the alarm. It outlasts its cause, and even its member:",
        format!("{etcdctl} alarm disarm"),
    );
    let advice = if has(AlarmType::Nospace) {
        let mut steps = vec![
            step(
                "With the members running, delete keys that are not needed, or raise --quota-backend-bytes on each member.",
            ),
            command(
                "Discard old revisions, unless etcd responds that they are compacted:",
                compact_command(&etcdctl),
            ),
        ];
        steps.push(command(
            "Shrink the databases. Each member pauses in turn:",
            format!("{etcdctl} defrag --command-timeout 5m"),
        ));
        for learner in learners.iter().filter(|peer| !is_unstarted(peer)) {
            steps.extend(shrink_learner(learner, members, repaired));
        }
        steps.push(disarm);
        advice(
            AdviceKind::FreeSpace,
            "Free space, and disarm the NOSPACE alarm".into(),
            steps,
        )
    } else if has(AlarmType::Corrupt) {
        let mut steps = Vec::new();
        if !repaired.has_new_data {
            steps.push(step("No member that was read differs. Inspect all of them first, unless the faulty one was already replaced."));
        }
        steps.push(disarm);
        advice(
            AdviceKind::DisarmAlarm,
            "Disarm the CORRUPT alarm".into(),
            steps,
        )
    } else {
        return None;
    };
    Some(with_platforms(advice, Task::RunEtcdctl))
}

fn shrink_learner(
    learner: &Peer,
    members: &[InspectedMember],
    repaired: &RepairedCluster,
) -> [AdviceStep; 2] {
    let nodes = roster::nodes(members, repaired.cluster);
    let node = nodes.iter().find(|node| shares_url(&node.peer, learner));
    let member = node.map(|node| node.member);
    let name = member.map_or_else(|| peer_name(learner), |member| member.name().to_owned());
    let dir = member.map_or(Path::new("DATA_DIR"), InspectedMember::data_dir);
    let kept = if repaired.has_new_data { None } else { member };
    let size = kept.map(|member| member.report.size);
    let wal_dir = member.map(wal_dir_flag).unwrap_or_default();
    [
        defragment_learner(&name, size, dir, &Tools::of(members, repaired.release)),
        command(
            format!("Start {name} again with its usual flags:"),
            format!("etcd --data-dir {}{wal_dir}", quoted_path(dir)),
        ),
    ]
}

fn start_member(member: &InspectedMember) -> Advice {
    let text = format!(
        "Keep a copy of its WAL, and start {} with its usual flags:",
        member.name()
    );
    let steps = vec![command(
        text,
        format!(
            "etcd --data-dir {}{}",
            quoted_path(member.data_dir()),
            wal_dir_flag(member)
        ),
    )];
    advice(
        AdviceKind::StartMember,
        format!("Let {} rebuild its database", member.name()),
        steps,
    )
}

fn grant_access(member: &InspectedMember) -> Option<Advice> {
    let user = member.locked_out_user?;
    let dirs = std::iter::once(member.data_dir().join("member")).chain(member.own_wal_dir());
    let dirs = dirs
        .map(|dir| quoted_path(&dir))
        .collect::<Vec<_>>()
        .join(" ");
    let steps = vec![command(
        "As root, give the files to the user that etcd runs as. If you inspected a copy, use the original's path:",
        format!("chown -R {user} {dirs} && chmod -R u+rwX {dirs}"),
    )];
    let title = format!("Let {} open its files", member.name());
    Some(advice(AdviceKind::StartMember, title, steps))
}

fn move_proxy_dir(member: &InspectedMember) -> Advice {
    let dir = member.data_dir().join("proxy");
    let steps = vec![command(
        "Move the v2 proxy's directory aside, and start etcd as usual:",
        format!(
            "mv {} {}",
            quoted_path(&dir),
            quoted_path(&unused_path(&dir, ".unused"))
        ),
    )];
    let title = format!("Let {} start as a member", member.name());
    advice(AdviceKind::StartMember, title, steps)
}

fn disarm_after_restore(backups: &[&InspectedMember]) -> Option<Advice> {
    let mut usable = backups.iter().filter(|backup| !needs_new_data(backup));
    let backup = usable.find(|backup| !backup.report.alarms.is_empty())?;
    let remedy = if backup.has(FindingKind::CorruptAlarm) {
        "It may have been saved from the member whose data was wrong, so prefer an earlier backup."
    } else {
        "After the restore, free space or raise --quota-backend-bytes."
    };
    let disarm = command(
        "Disarm the alarm in the restored cluster:",
        "etcdctl alarm disarm".into(),
    );
    let title = format!(
        "A cluster that is restored from {} inherits its alarm",
        backup.name()
    );
    Some(advice(
        AdviceKind::DisarmAlarm,
        title,
        vec![step(remedy), disarm],
    ))
}

fn change_release(members: &[InspectedMember]) -> Option<Advice> {
    let having = |kind| members.iter().find(|member| member.has(kind));
    let mut steps = Vec::new();
    let needed = members
        .iter()
        .filter_map(|member| member.needed_release.as_ref());
    if let Some(release) = needed.max() {
        steps.push(step(format!(
            "Start the members with etcd {release} or later, preferably the newest patch release of {}.{}.",
            release.major, release.minor
        )));
    }
    if let Some(member) = having(FindingKind::V2Data) {
        steps.extend(delete_v2_data(member));
    }
    if members.iter().any(|member| member.has_stale_members) {
        steps.push(step(
            "Start the members with etcd 3.5.32 or later, which corrects the member list in the database. Then upgrade.",
        ));
    }
    (!steps.is_empty()).then(|| {
        advice(
            AdviceKind::ChangeRelease,
            "Use another release".into(),
            steps,
        )
    })
}

/// etcd 3.6 reads the v2 store from the last Raft snapshot, so a deletion counts only once a new snapshot has it.
fn delete_v2_data(member: &InspectedMember) -> [AdviceStep; 3] {
    let dir = quoted_path(member.data_dir()) + &wal_dir_flag(member);
    [
        step(
            "Start the members with etcd 3.5.32 or later and --enable-v2. Copy the v2 keys that you need, and delete the remaining ones with `ETCDCTL_API=2 etcdctl rm --recursive KEY`, as well as any v2 users and roles.",
        ),
        command(
            "Deleted v2 data stays in the last Raft snapshot. Restart each member once on 3.5, with its usual flags and these, and wait until it logs \"saved snapshot\":",
            format!("etcd --data-dir {dir} --snapshot-count 1"),
        ),
        step(
            "Stop each member, and upgrade it once this inspection no longer finds v2 data in it.",
        ),
    ]
}

fn use_other_backup(backups: &[&InspectedMember], replaces_data: bool) -> Option<Advice> {
    let (damaged, intact): (Vec<&InspectedMember>, Vec<_>) =
        backups.iter().partition(|backup| needs_new_data(backup));
    let first = damaged.first()?;
    let mut steps = vec![step(
        match intact.iter().max_by_key(|backup| backup.report.revision) {
            Some(backup) => format!(
                "The newest intact backup is {}, at revision {}.",
                backup.name(),
                backup.report.revision
            ),
            None => "Copy the file again from its source, or use another backup.".into(),
        },
    )];
    if intact.is_empty() && !replaces_data {
        steps.push(command(
            "If there is none, write what can be read to a new snapshot:",
            salvage_command(first),
        ));
    }
    let title = format!(
        "Do not restore {}",
        and(damaged.iter().map(|backup| backup.name()))
    );
    Some(advice(AdviceKind::UseOtherBackup, title, steps))
}
