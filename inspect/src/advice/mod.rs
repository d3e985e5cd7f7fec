//! Chooses a recovery procedure by quorum and alarms, and writes its commands.

mod steps;

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::path::Path;

use api::pb::etcdserverpb::AlarmType;
use checker::history::words::and;
use datadir::Peer;
use reports::inspection::{Advice, AdviceKind, AdviceStep, Answer, FindingKind, InputKind};

use self::steps::{
    add_member, advice, command, etcdctl, identity_flags, quoted_path, set_aside, step,
};
pub(crate) use self::steps::{compact_command, peer_name};
use crate::cluster::Cluster;
use crate::member::InspectedMember;

const KUBEADM_STOP: &str = "stop etcd by moving /etc/kubernetes/manifests/etcd.yaml out of its directory, and start it by moving the file back";
const KUBEADM_ETCDCTL: &str = "etcdctl needs --cacert /etc/kubernetes/pki/etcd/ca.crt --cert /etc/kubernetes/pki/etcd/server.crt --key /etc/kubernetes/pki/etcd/server.key";
const K3S_ETCDCTL: &str = "etcdctl is not included. It needs --cacert server-ca.crt --cert client.crt --key client.key from /var/lib/rancher/k3s/server/tls/etcd";

/// The kinds of finding that another etcd release, a restart or a command resolves, so that the member's data need not
/// be discarded.
const REPAIRABLE: [FindingKind; 7] = [
    FindingKind::ProxyDir,
    FindingKind::WrongRelease,
    FindingKind::V2Data,
    FindingKind::StaleMembers,
    FindingKind::DatabaseRebuilt,
    FindingKind::NoSpaceAlarm,
    FindingKind::CorruptAlarm,
];

/// Chooses the recovery procedures. `is_undecided` means that members differ, and the files do not show which is right.
pub(crate) fn advise(
    members: &[InspectedMember],
    cluster: &Cluster,
    is_undecided: bool,
) -> Vec<Advice> {
    let mut sorted: Vec<_> = members.iter().collect();
    sorted.sort_by_key(|member| (Reverse(member.progress()), member.name()));
    let (dirs, backups): (Vec<_>, Vec<_>) =
        sorted.into_iter().partition(|member| member.is_data_dir());
    if is_undecided {
        return vec![keep_all(dirs.first().or(backups.first()).copied())];
    }
    let is_related = |member: &&InspectedMember| member.is_in_cluster || member.id.is_some();
    let (mut broken, sound): (Vec<_>, Vec<_>) = dirs
        .iter()
        .copied()
        .filter(is_related)
        .partition(|member| needs_new_data(member));
    // Several copies of one member need one replacement.
    let mut ids = BTreeSet::new();
    broken.retain(|member| member.id.is_none_or(|id| ids.insert(id)));
    let advisor = Advisor {
        cluster,
        broken,
        sound,
    };
    let mut advice = Vec::from_iter(change_release(members));
    advice.extend(
        advisor
            .sound
            .iter()
            .filter(|member| member.has(FindingKind::DatabaseRebuilt))
            .map(|member| start_member(member)),
    );
    let with_proxy = advisor
        .sound
        .iter()
        .filter(|member| member.has(FindingKind::ProxyDir));
    advice.extend(with_proxy.map(|member| move_proxy_dir(member)));
    advice.extend(advisor.recover(&backups));
    advice.extend(
        advisor
            .clear_alarms()
            .or_else(|| disarm_after_restore(&backups)),
    );
    advice.extend(use_other_backup(&backups));
    advice
}

fn needs_new_data(member: &InspectedMember) -> bool {
    member
        .report
        .findings
        .iter()
        .any(|finding| !REPAIRABLE.contains(&finding.kind))
}

struct Advisor<'m> {
    cluster: &'m Cluster,
    /// The members whose data must be replaced (`broken`) and the others (`sound`), each with the most up-to-date
    /// first.
    broken: Vec<&'m InspectedMember>,
    sound: Vec<&'m InspectedMember>,
}

impl Advisor<'_> {
    /// The member's record in the cluster's member list or, if it was removed, in its own copy of the list.
    fn peer(&self, member: &InspectedMember) -> Peer {
        let lists = [&self.cluster.membership, &member.membership].into_iter();
        let mut lists = lists.chain(
            self.broken
                .iter()
                .chain(&self.sound)
                .map(|other| &other.membership),
        );
        let known = member
            .id
            .and_then(|id| lists.find_map(|list| list.peers.get(&id)));
        known
            .or(member.former_peer.as_ref())
            .cloned()
            .unwrap_or_else(|| Peer {
                id: member.id.unwrap_or(0),
                name: "NAME".into(),
                peer_urls: vec!["PEER_URL".into()],
                ..Peer::default()
            })
    }

    fn is_broken(&self, peer: &Peer) -> bool {
        let is_peer = |member: &&InspectedMember| member.id == Some(peer.id);
        self.broken.iter().any(is_peer) && !self.sound.iter().any(is_peer)
    }

    /// The voters that are presumed to work: their data need not be replaced, or their files were not inspected.
    fn working_voters(&self) -> Vec<Peer> {
        self.cluster
            .membership
            .voters()
            .filter(|peer| !self.is_broken(peer))
            .cloned()
            .collect()
    }

    fn recover(&self, backups: &[&InspectedMember]) -> Vec<Advice> {
        let Some(newest_broken) = self.broken.first() else {
            return Vec::new();
        };
        let unidentified = self
            .broken
            .iter()
            .filter(|member| member.id.is_none())
            .count();
        let absent = self
            .working_voters()
            .iter()
            .filter(|peer| self.sound.iter().all(|member| member.id != Some(peer.id)))
            .count();
        if self.working_voters().len() - unidentified.min(absent) >= self.cluster.quorum() {
            return self.replace_members();
        }
        let can_lead = |member: &&&InspectedMember| {
            member.is_in_cluster
                && member.store.is_some()
                && member.committed() >= member.meta.consistent_index
        };
        let mut advice = Vec::new();
        let survivor = if let Some(survivor) = self.sound.iter().find(can_lead) {
            advice.push(self.force_new_cluster(survivor));
            survivor
        } else {
            let has_data =
                |member: &&&InspectedMember| member.is_in_cluster && member.layout.is_some();
            let candidates = self.sound.iter().chain(&self.broken).filter(has_data);
            let source =
                candidates.min_by_key(|member| member.report.answers.right_data == Answer::No);
            let backup = backups
                .iter()
                .find(|backup| backup.is_in_cluster && !backup.is_faulty());
            let target = source.unwrap_or(newest_broken);
            advice.push(self.restore(target, source.is_some(), backup.copied()));
            target
        };
        let mut peers = vec![self.peer(survivor)];
        for member in self.broken.iter().chain(&self.sound) {
            let peer = self.peer(member);
            if peers.iter().all(|added| added.id != peer.id) {
                let running = peers.clone();
                let mut steps = set_aside(member);
                steps.extend(add_member(member, &peer, &running, &mut peers));
                advice.push(replacement(
                    member,
                    format!("Add {} to the new cluster", member.name()),
                    steps,
                ));
            }
        }
        advice
    }

    /// Removes all broken members before adding any, because etcd rejects an addition while a member is down.
    fn replace_members(&self) -> Vec<Advice> {
        let running = self.working_voters();
        let listed = self.cluster.membership.peers.values();
        let mut peers: Vec<Peer> = listed
            .filter(|peer| !self.is_broken(peer))
            .cloned()
            .collect();
        let names = and(BTreeSet::from_iter(running.iter().map(peer_name)));
        let mut steps = vec![step(format!(
            "Start {names}, if needed: the cluster has a quorum."
        ))];
        let is_needed = |member: &&&InspectedMember| {
            member.id.is_none() || self.sound.iter().all(|other| other.id != member.id)
        };
        let broken: Vec<_> = self.broken.iter().filter(is_needed).collect();
        let Some(first) = broken.first() else {
            return Vec::new();
        };
        for member in &broken {
            let id = match member.id {
                Some(id) if !self.cluster.membership.peers.contains_key(&id) => None,
                Some(id) => Some(format!("{id:x}")),
                None => Some("MEMBER_ID".into()),
            };
            let remove = |id| {
                command(
                    format!(
                        "Remove the member named {} from the cluster:",
                        peer_name(&self.peer(member))
                    ),
                    format!("{} member remove {id}", etcdctl(&running)),
                )
            };
            steps.extend(id.map(remove));
            steps.extend(set_aside(member));
        }
        for member in &broken {
            steps.extend(add_member(member, &self.peer(member), &running, &mut peers));
        }
        let title = format!("Replace {}", and(broken.iter().map(|member| member.name())));
        vec![replacement(first, title, steps)]
    }

    fn force_new_cluster(&self, survivor: &InspectedMember) -> Advice {
        let name = survivor.name();
        let mut steps = vec![step(
            "Stop all members, and keep a copy of every data directory.",
        )];
        let newest = self
            .broken
            .iter()
            .filter(|member| member.is_in_cluster)
            .map(|member| member.progress().1)
            .max();
        let newest = newest.unwrap_or(0).max(survivor.progress().1);
        if newest > survivor.committed() {
            steps.push(step(format!(
                "This drops entries {} to {newest}, which may have been acknowledged.",
                survivor.committed() + 1
            )));
        }
        let peer = self.peer(survivor);
        let mut flags = identity_flags(&peer, std::slice::from_ref(&peer), survivor.data_dir());
        if let Some(dir) = survivor
            .wal_dir
            .as_ref()
            .filter(|_| survivor.has_own_wal_dir)
        {
            flags += &format!(" --wal-dir {}", quoted_path(dir));
        }
        steps.push(command(
            format!("Start {name} with its usual flags and these. Omit --force-new-cluster at its next start:"),
            format!("etcd {flags} --force-new-cluster"),
        ));
        Advice {
            kubeadm: Some("Add --force-new-cluster to /etc/kubernetes/manifests/etcd.yaml, and remove it once etcd is healthy.".into()),
            k3s: Some(format!("Stop k3s on all servers, run `k3s server --cluster-reset` on {name}, and start k3s there.")),
            ..advice(AdviceKind::ForceNewCluster, format!("There is no quorum, so start a new cluster from {name}"), steps)
        }
    }

    /// The command that salvages `target`, and verifies the result against the other members and the backup.
    fn salvage_command(
        &self,
        target: &InspectedMember,
        backup: Option<&InspectedMember>,
    ) -> String {
        let others = self.sound.iter().chain(&self.broken).copied();
        let others = others.filter(|other| {
            other.is_in_cluster && other.wal.is_some() && !std::ptr::eq(*other, target)
        });
        // `--wal-dir` is assigned by position, so a target that has lost its WAL would get another member's.
        let others = others.filter(|other| target.wal_dir.is_some() || !other.has_own_wal_dir);
        let mut command = "gauntlet inspect".to_owned();
        for member in std::iter::once(target).chain(others).chain(backup) {
            command += &format!(" {}", quoted_path(&member.shown));
            if let Some(dir) = member.wal_dir.as_ref().filter(|_| member.has_own_wal_dir) {
                command += &format!(" --wal-dir {}", quoted_path(dir));
            }
        }
        command + " --salvage salvaged.db"
    }

    /// Builds the procedure that restores `target` from its salvaged data, or from a backup if nothing can be salvaged.
    fn restore(
        &self,
        target: &InspectedMember,
        can_salvage: bool,
        backup: Option<&InspectedMember>,
    ) -> Advice {
        let mut steps = vec![step(
            "Stop all members, and keep a copy of every data directory.",
        )];
        let can_salvage = can_salvage && (target.report.size > 0 || backup.is_none());
        let (kind, title, file) = if can_salvage {
            let otherwise = match backup {
                Some(backup) => format!("{} (revision {})", backup.name(), backup.report.revision),
                None => "a backup".into(),
            };
            steps.push(command(
                format!("Write what can be read to a snapshot. If it reports a loss, consider restoring {otherwise} instead:"),
                self.salvage_command(target, backup),
            ));
            (
                AdviceKind::Salvage,
                format!(
                    "No member can be used as it is, so salvage {}",
                    target.name()
                ),
                "salvaged.db".into(),
            )
        } else {
            let name = backup.map_or("a backup", InspectedMember::name);
            let file = match backup {
                Some(backup) if backup.is_unpacked => {
                    steps.push(step(format!("Unpack {name} into a file, BACKUP.")));
                    "BACKUP".into()
                }
                Some(backup) => quoted_path(&backup.shown),
                None => "BACKUP".into(),
            };
            let skip = backup.is_some_and(|backup| backup.report.input != InputKind::Snapshot);
            let file = if skip {
                file + " --skip-hash-check"
            } else {
                file
            };
            (
                AdviceKind::RestoreBackup,
                format!("No member has usable data, so restore {name}"),
                file,
            )
        };
        steps.extend(set_aside(target));
        let peer = self.peer(target);
        let peers = std::slice::from_ref(&peer);
        let tool = if target.branch == Some((3, 4)) {
            "etcdctl"
        } else {
            "etcdutl"
        };
        // The data directory may be a mount point, and the restore needs a new one.
        let flags = identity_flags(&peer, peers, Path::new("restored"));
        steps.push(command(
            "Restore the snapshot:",
            format!("{tool} snapshot restore {file} {flags}"),
        ));
        steps.push(command(
            "Move the result into the data directory:",
            format!(
                "mv restored/member {}",
                quoted_path(&target.data_dir().join("member"))
            ),
        ));
        if let Some(dir) = target.wal_dir.as_ref().filter(|_| target.has_own_wal_dir) {
            steps.push(command(
                "Move its WAL into place:",
                format!(
                    "mv {} {}",
                    quoted_path(&target.data_dir().join("member/wal")),
                    quoted_path(dir)
                ),
            ));
        }
        steps.push(command(
            format!("Start {} with its usual flags and these:", target.name()),
            format!("etcd {}", identity_flags(&peer, peers, target.data_dir())),
        ));
        Advice {
            kubeadm: Some(format!(
                "If writes were lost, restore with --bump-revision 1000000000 --mark-compacted, so that controllers drop their caches. For the restore, {KUBEADM_STOP}."
            )),
            k3s: Some("Stop k3s on all servers, and run `k3s server --cluster-reset --cluster-reset-restore-path=FILE` in place of the last steps.".into()),
            ..advice(kind, title, steps)
        }
    }

    fn clear_alarms(&self) -> Option<Advice> {
        let has = |kind| self.cluster.alarms.iter().any(|(alarm, _)| *alarm == kind);
        let voters: Vec<_> = self.cluster.membership.voters().cloned().collect();
        let etcdctl = etcdctl(&voters);
        let disarm = command(
            "Disarm the alarm. It outlasts its cause, and even its member:",
            format!("{etcdctl} alarm disarm"),
        );
        let mut advice = if has(AlarmType::Nospace) {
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
            steps.push(disarm);
            advice(
                AdviceKind::FreeSpace,
                "Free space, and disarm the NOSPACE alarm".into(),
                steps,
            )
        } else if has(AlarmType::Corrupt) {
            let mut steps = Vec::new();
            if self.broken.is_empty() {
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
        advice.kubeadm = Some(format!("{KUBEADM_ETCDCTL}."));
        advice.k3s = Some(format!("{K3S_ETCDCTL}."));
        Some(advice)
    }
}

fn replacement(member: &InspectedMember, title: String, steps: Vec<AdviceStep>) -> Advice {
    let node = member.report.etcd_name.as_deref().unwrap_or("NODE");
    Advice {
        kubeadm: Some(format!(
            "Put the flags into etcd's manifest; {KUBEADM_STOP}. {KUBEADM_ETCDCTL}."
        )),
        k3s: Some(format!(
            "In place of these steps, stop k3s on the server of {node}, delete its Node with kubectl, move /var/lib/rancher/k3s/server/db aside, and start k3s with --server pointing to a working server."
        )),
        ..advice(AdviceKind::ReplaceMember, title, steps)
    }
}

fn start_member(member: &InspectedMember) -> Advice {
    let text = format!(
        "Keep a copy of its WAL, and start {} with its usual flags:",
        member.name()
    );
    let steps = vec![command(
        text,
        format!("etcd --data-dir {}", quoted_path(member.data_dir())),
    )];
    advice(
        AdviceKind::StartMember,
        format!("Let {} rebuild its database", member.name()),
        steps,
    )
}

fn move_proxy_dir(member: &InspectedMember) -> Advice {
    let dir = quoted_path(&member.data_dir().join("proxy"));
    let steps = vec![command(
        "Move the v2 proxy's directory aside, and start etcd as usual:",
        format!("mv {dir} {dir}.unused"),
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
    if let Some(member) = having(FindingKind::WrongRelease) {
        let (major, minor) = member.branch.unwrap_or_default().max((3, 5));
        steps.push(step(format!(
            "Start the members with the newest patch release of etcd {major}.{minor}."
        )));
    }
    if having(FindingKind::V2Data).is_some() {
        steps.push(step(
            "Start the members with etcd 3.5 and --enable-v2, and delete the v2 keys with `ETCDCTL_API=2 etcdctl rm --recursive KEY`. Upgrade when `etcdutl check v2store --data-dir DIR` passes on every member.",
        ));
    }
    if having(FindingKind::StaleMembers).is_some() {
        steps.push(step(
            "Start the members with etcd 3.5.26 or later, which removes stale members from the database. Then upgrade.",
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

fn keep_all(newest: Option<&InspectedMember>) -> Advice {
    let mut steps = vec![step(
        "Stop the clients, and keep a copy of every member's files. Do not replace a member yet.",
    )];
    let newest = newest.map(|member| format!(" {} has the newest entries.", member.name()));
    steps.push(step(format!(
        "List the differences with --keys, and decide which member to keep.{} Then inspect that member together with an empty directory for each of the others, to get the commands.",
        newest.unwrap_or_default()
    )));
    advice(
        AdviceKind::KeepAll,
        "Decide which data is right".into(),
        steps,
    )
}

fn use_other_backup(backups: &[&InspectedMember]) -> Option<Advice> {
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
    if intact.is_empty() {
        let salvage = format!(
            "gauntlet inspect {} --salvage salvaged.db",
            quoted_path(&first.shown)
        );
        steps.push(command(
            "If there is none, write what can be read to a new snapshot:",
            salvage,
        ));
    }
    let title = format!(
        "Do not restore {}",
        and(damaged.iter().map(|backup| backup.name()))
    );
    Some(advice(AdviceKind::UseOtherBackup, title, steps))
}
