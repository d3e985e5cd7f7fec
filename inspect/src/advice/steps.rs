//! Builds the steps of a procedure, and their shell commands.

use std::path::{Path, PathBuf};

use datadir::Peer;
use reports::inspection::{Advice, AdviceKind, AdviceStep};
use reports::quoted;

use crate::member::InspectedMember;

pub(super) fn step(text: impl Into<String>) -> AdviceStep {
    AdviceStep {
        text: text.into(),
        command: None,
    }
}

pub(super) fn command(text: impl Into<String>, command: String) -> AdviceStep {
    AdviceStep {
        text: text.into(),
        command: Some(command),
    }
}

pub(super) fn advice(kind: AdviceKind, title: String, steps: Vec<AdviceStep>) -> Advice {
    Advice {
        kind,
        title,
        steps,
        kubeadm: None,
        k3s: None,
    }
}

/// Quotes a path for the shell, in a form that a program cannot mistake for a flag.
pub(super) fn quoted_path(path: &Path) -> String {
    let text = path.display().to_string();
    quoted(&if text.starts_with('-') {
        format!("./{text}")
    } else {
        text
    })
}

pub(crate) fn peer_name(peer: &Peer) -> String {
    if peer.name.is_empty() {
        format!("{:x}", peer.id)
    } else {
        peer.name.clone()
    }
}

/// The flags that tell `etcd` or `etcdutl snapshot restore` who the member and its peers are.
pub(super) fn identity_flags(peer: &Peer, peers: &[Peer], dir: &Path) -> String {
    let urls = |peer: &Peer| {
        peer.peer_urls
            .iter()
            .map(|url| format!("{}={url}", peer_name(peer)))
            .collect::<Vec<_>>()
    };
    format!(
        "--name {} --data-dir {} --initial-advertise-peer-urls {} --initial-cluster {}",
        quoted(&peer_name(peer)),
        quoted_path(dir),
        quoted(&peer.peer_urls.join(",")),
        quoted(&peers.iter().flat_map(urls).collect::<Vec<_>>().join(","))
    )
}

pub(super) fn etcdctl(peers: &[Peer]) -> String {
    let urls: Vec<_> = peers
        .iter()
        .filter_map(|peer| peer.client_urls.first().cloned())
        .collect();
    if urls.is_empty() {
        "etcdctl".into()
    } else {
        format!("etcdctl --endpoints {}", quoted(&urls.join(",")))
    }
}

/// The command that compacts to the current revision. It looks the revision up when it runs, so it also covers keys
/// deleted after the inspection.
pub(crate) fn compact_command(etcdctl: &str) -> String {
    let revision = r#"awk '/"Revision"/ { print $3 }'"#;
    format!("{etcdctl} compact --physical $({etcdctl} get none --write-out fields | {revision})")
}

/// Steps that move a member's files out of etcd's way, and keep them.
pub(super) fn set_aside(member: &InspectedMember) -> Vec<AdviceStep> {
    let rename = |from: &Path| format!("mv {0} {0}.broken", quoted_path(from));
    let mut steps = Vec::new();
    if member.layout.is_some() {
        let text = format!(
            "Stop {}, and move its files aside on its machine. If you inspected a copy, use the original's path:",
            member.name()
        );
        steps.push(command(text, rename(&member.data_dir().join("member"))));
    }
    if let Some(dir) = member.wal_dir.as_ref().filter(|_| member.has_own_wal_dir) {
        steps.push(command(
            "Move its WAL aside too:",
            rename(&dir.components().collect::<PathBuf>()),
        ));
    }
    steps
}

/// Steps that add a member through the `running` members. `peers` is the member list, which gains the new member.
pub(super) fn add_member(
    member: &InspectedMember,
    peer: &Peer,
    running: &[Peer],
    peers: &mut Vec<Peer>,
) -> [AdviceStep; 2] {
    peers.push(peer.clone());
    let (name, urls) = (quoted(&peer_name(peer)), quoted(&peer.peer_urls.join(",")));
    let learner = if peer.is_learner { " --learner" } else { "" };
    [
        command(
            format!(
                "Add {} again. If etcd responds \"unhealthy cluster\" or \"not enough started members\", retry after five seconds:",
                member.name()
            ),
            format!(
                "{} member add {name} --peer-urls {urls}{learner}",
                etcdctl(running)
            ),
        ),
        command(
            "Start it with its usual flags and these:",
            format!(
                "etcd {} --initial-cluster-state existing",
                identity_flags(peer, peers, member.data_dir())
            ),
        ),
    ]
}
