//! Writes the commands of a repair.

use std::path::Path;

use checker::history::words::and;
use datadir::Peer;
use reports::inspection::{Advice, AdviceKind, AdviceStep, FindingKind};

use super::decision::{Method, Outage, Repair};
use super::roster::Node;
use super::sources::Source;
use super::steps::{
    add_member, advice, command, etcdctl, identity_flags, join, move_into_place, peer_name,
    quoted_path, set_aside, step, unused_path, wal_dir_flag,
};
use super::tools::{Task, with_platforms};
use crate::cluster::is_unstarted;
use crate::salvage::Inputs;

pub(super) struct Procedures {
    pub(super) advice: Vec<Advice>,
    /// The cluster's member list once the advice has been followed.
    pub(super) peers: Vec<Peer>,
}

impl<'m> Outage<'m> {
    /// `None` if no member needs new data.
    pub(super) fn procedures(&self, repair: Repair) -> Option<Procedures> {
        if repair.method == Method::Rejoin {
            self.rejoin(repair)
        } else {
            self.rebuild(repair)
        }
    }

    /// The nodes other than `kept`. Several copies of one node count once.
    fn other_nodes(&self, kept: &[&Node]) -> Vec<&Node<'m>> {
        let mut others: Vec<&Node> = Vec::new();
        for node in &self.nodes {
            if !kept.iter().any(|known| node.is_same(known))
                && !others.iter().any(|known| node.is_same(known))
            {
                others.push(node);
            }
        }
        others
    }

    /// Gives new data to the nodes that need it. Every listed member is started or removed before one is added,
    /// because etcd rejects an addition while a voter is down.
    fn rejoin(&self, repair: Repair) -> Option<Procedures> {
        let kept = self.kept_nodes(repair.source);
        let replaced = self.other_nodes(&kept);
        if replaced.is_empty() {
            return None;
        }
        let node_of = |peer: &Peer| self.nodes.iter().find(|node| node.is_listed_as(peer));
        let listed = self.cluster.membership.peers.values();
        let mut peers = Vec::from_iter(
            listed.map(|peer| node_of(peer).map_or(peer, |node| &node.peer).clone()),
        );
        peers.sort_by_key(peer_name);
        let staying = peers.iter().filter(|peer| {
            !peer.is_learner && replaced.iter().all(|node| !node.is_listed_as(peer))
        });
        let (unstarted, running): (Vec<_>, Vec<_>) = staying.cloned().partition(is_unstarted);
        let (awaited, readded): (Vec<&Node>, Vec<_>) =
            replaced.iter().partition(|node| node.is_awaited());

        let mut steps = self.state_losses(repair);
        steps.extend(replaced.iter().flat_map(|node| set_aside(node.member)));
        steps.push(step(format!(
            "Start {}, if needed.{}",
            and(running.iter().map(peer_name)),
            self.credentials_hint()
        )));
        for node in awaited {
            let text = format!(
                "{} is already added. Start it with its usual flags and these. If it exits because the others have only just started, start it again:",
                node.member.name()
            );
            steps.push(join(text, node, &peers));
        }
        let remove = |name: &str, id: &str| {
            command(
                format!("Remove {name} from the cluster:"),
                format!("{} member remove {id}", etcdctl(&running)),
            )
        };
        for peer in unstarted.iter().filter(|_| !readded.is_empty()) {
            let name = format!(
                "the member that never started at {}",
                peer.peer_urls.join(",")
            );
            steps.push(remove(&name, &format!("{:x}", peer.id)));
            peers.retain(|listed| listed.id != peer.id);
        }
        for node in &readded {
            let name = format!("the member named {}", peer_name(&node.peer));
            match node.listed {
                Some(peer)
                    if node.member.has(FindingKind::Removed) && node.member.id == Some(peer.id) => {
                }
                Some(peer) => steps.push(remove(&name, &format!("{:x}", peer.id))),
                None if node.peer.id == 0 => steps.push(remove(&name, "MEMBER_ID")),
                None => {}
            }
            peers.retain(|peer| !node.is_listed_as(peer));
        }
        for node in readded {
            steps.extend(add_member(node, &running, &mut peers));
        }
        let title = format!(
            "Replace {}",
            and(replaced.iter().map(|node| node.member.name()))
        );
        let advice = vec![with_platforms(
            advice(AdviceKind::ReplaceMember, title, steps),
            Task::Replace(&replaced),
        )];
        Some(Procedures { advice, peers })
    }

    /// Starts a cluster of one member with the source's data, and adds the other nodes.
    fn rebuild(&self, repair: Repair) -> Option<Procedures> {
        let owners = repair
            .source
            .iter()
            .flat_map(|source| std::iter::once(source.member).chain(source.continued_with));
        let mut own_nodes = owners.flat_map(|owner| {
            self.nodes
                .iter()
                .find(|node| node.member.position == owner.position)
        });
        let first = own_nodes.next().or(self.nodes.first())?;
        let mut steps = self.state_losses(repair);
        steps.extend(self.stop_all());
        let mut procedures = vec![if repair.method == Method::ForceNewCluster {
            force_new_cluster(first, steps)
        } else {
            self.restore(first, repair, steps)
        }];
        let mut peers = vec![Peer {
            is_learner: false,
            ..first.peer.clone()
        }];
        for node in self.other_nodes(&[first]) {
            let running = Vec::from_iter(peers.iter().filter(|peer| !peer.is_learner).cloned());
            let mut steps = set_aside(node.member);
            steps.extend(add_member(node, &running, &mut peers));
            let title = format!("Add {} to the new cluster", node.member.name());
            procedures.push(with_platforms(
                advice(AdviceKind::ReplaceMember, title, steps),
                Task::Replace(&[node]),
            ));
        }
        Some(Procedures {
            advice: procedures,
            peers,
        })
    }

    /// The steps before a new cluster is started, also for the members whose files were not passed.
    fn stop_all(&self) -> Vec<AdviceStep> {
        let listed = self.cluster.membership.peers.values();
        let unread = listed.filter(|peer| self.nodes.iter().all(|node| !node.is_listed_as(peer)));
        let (unstarted, unread): (Vec<_>, Vec<_>) = unread.partition(|peer| is_unstarted(peer));
        let mut steps = Vec::from_iter(unstarted.iter().map(|peer| {
            step(format!(
                "The new cluster leaves out the member that never started at {}. To start that member instead, also pass an empty directory for it.",
                peer.peer_urls.join(",")
            ))
        }));
        let mut text =
            "Stop all members. If one has run since its files were read, inspect them again."
                .to_owned();
        if !unread.is_empty() {
            let names = and(unread.into_iter().map(peer_name));
            text += &format!(
                " The new cluster leaves out {names}, whose files must not be started again."
            );
        }
        steps.push(step(text + self.credentials_hint()));
        steps
    }

    fn credentials_hint(&self) -> &'static str {
        let has_auth = self.members.iter().any(|member| member.meta.auth);
        let mut urls = self.nodes.iter().flat_map(|node| &node.peer.client_urls);
        match (has_auth, urls.any(|url| url.starts_with("https:"))) {
            (true, true) => " Pass --user root and your TLS flags to etcdctl.",
            (true, false) => " Auth is enabled, so pass --user root to etcdctl.",
            (false, true) => " Pass your TLS flags to etcdctl.",
            (false, false) => "",
        }
    }

    fn restore(&self, node: &Node, repair: Repair, mut steps: Vec<AdviceStep>) -> Advice {
        let (kind, action, file) = match repair.source {
            None => (
                AdviceKind::RestoreBackup,
                "restore a backup".into(),
                "BACKUP".into(),
            ),
            Some(Source { member, .. }) if repair.method == Method::RestoreBackup => (
                AdviceKind::RestoreBackup,
                format!("restore {}", member.name()),
                member.shown.clone(),
            ),
            Some(source) => {
                let file = unused_path(Path::new("salvaged"), ".db");
                steps.push(command(
                    "Write the data to a snapshot. It is written even if the exit code is 1 or 2, so read the output:",
                    self.salvage_command(source, &file),
                ));
                let name = source.member.name();
                if source.member.is_data_dir() {
                    (AdviceKind::Salvage, format!("salvage {name}"), file)
                } else {
                    (AdviceKind::RestoreBackup, format!("restore {name}"), file)
                }
            }
        };
        let (member, peers) = (node.member, std::slice::from_ref(&node.peer));
        // The data directory may be a mount point, and the restore needs a new one.
        let restored = unused_path(Path::new("restored"), "");
        steps.push(command(
            format!(
                "Restore the snapshot on the machine of {}{}:",
                member.name(),
                self.tools.restore_tool_note()
            ),
            format!(
                "{} {}",
                self.tools.restore_command(&file),
                identity_flags(&node.peer, peers, &restored)
            ),
        ));
        steps.extend(set_aside(member));
        steps.extend(move_into_place(&restored, member));
        let role = if node.peer.is_learner {
            ", now as a voter,"
        } else {
            ""
        };
        steps.push(command(
            format!(
                "Start {}{role} with its usual flags and these:",
                member.name()
            ),
            format!(
                "etcd {}{}",
                identity_flags(&node.peer, peers, member.data_dir()),
                wal_dir_flag(member)
            ),
        ));
        let title = format!("There is no quorum with the data to keep, so {action}");
        with_platforms(advice(kind, title, steps), Task::Restore(node, &restored))
    }

    /// The command that salvages `source`, with the inputs that continue or verify it.
    fn salvage_command(&self, source: &Source, file: &Path) -> String {
        let owner = source.continued_with.unwrap_or(source.member);
        let mut others = Vec::from_iter(Inputs::new(source.member, self.members).wal_owners());
        others.sort_by_key(|other| other.name());
        let mut backups = self.sources.iter().map(|source| source.member);
        others.extend(backups.find(|backup| !backup.is_data_dir()));
        others.retain(|other| {
            other.position != source.member.position && other.shares_log_with(owner)
        });
        let arguments = std::iter::once(source.member).chain(others);
        let arguments =
            arguments.map(|input| format!(" {}{}", quoted_path(&input.shown), wal_dir_flag(input)));
        format!(
            "gauntlet inspect{} --salvage {}",
            String::from_iter(arguments),
            quoted_path(file)
        )
    }
}

fn force_new_cluster(node: &Node, mut steps: Vec<AdviceStep>) -> Advice {
    let (member, name) = (node.member, node.member.name());
    let dirs = std::iter::once(member.data_dir().join("member")).chain(member.own_wal_dir());
    steps.extend(dirs.map(|dir| {
        command(
            format!("Keep a copy of the files of {name}. If you inspected a copy, use the original's path:"),
            format!("cp -a {} {}", quoted_path(&dir), quoted_path(&unused_path(&dir, ".copy"))),
        )
    }));
    let flags = identity_flags(
        &node.peer,
        std::slice::from_ref(&node.peer),
        member.data_dir(),
    );
    steps.push(command(
        format!("Start {name} with its usual flags and these. Omit --force-new-cluster at its next start:"),
        format!("etcd {flags}{} --force-new-cluster", wal_dir_flag(member)),
    ));
    let title =
        format!("There is no quorum with the data to keep, so start a new cluster from {name}");
    with_platforms(
        advice(AdviceKind::ForceNewCluster, title, steps),
        Task::ForceNewCluster(node),
    )
}
