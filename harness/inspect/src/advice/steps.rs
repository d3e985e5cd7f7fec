//! Builds the steps of a procedure, and their shell commands.

use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use datadir::Peer;
use reports::inspection::{Advice, AdviceKind, AdviceStep, bytes};
use reports::quoted;

use super::roster::Node;
use super::tools::Tools;
use crate::member::InspectedMember;

pub(crate) fn step(text: impl Into<String>) -> AdviceStep {
    AdviceStep {
        text: text.into(),
        command: None,
    }
}

pub(crate) fn command(text: impl Into<String>, command: String) -> AdviceStep {
    AdviceStep {
        text: text.into(),
        command: Some(command),
    }
}

pub(crate) fn advice(kind: AdviceKind, title: String, steps: Vec<AdviceStep>) -> Advice {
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

/// The step that shrinks a learner's database. etcd rejects a request to defragment it, and a learner that stays over
/// the quota raises the alarm again with the next write. `size` is that of the database, if it is known.
pub(crate) fn defragment_learner(
    name: &str,
    size: Option<u64>,
    dir: &Path,
    tools: &Tools,
) -> AdviceStep {
    let size = size.map_or_else(String::new, |size| format!(" of {}", bytes(size)));
    command(
        format!(
            "{name} is a learner, which cannot be defragmented while it runs, and its database{size} can raise the alarm again. Once it has logged \"finished scheduled compaction\" for this revision, stop it, and shrink the original files on its machine, as the user that etcd runs as{}:",
            tools.offline_tool_note()
        ),
        format!(
            "{} defrag --data-dir {}",
            tools.offline_tool(),
            quoted_path(dir)
        ),
    )
}

pub(super) fn wal_dir_flag(member: &InspectedMember) -> String {
    let dir = member.own_wal_dir();
    dir.map_or_else(String::new, |dir| {
        format!(" --wal-dir {}", quoted_path(&dir))
    })
}

/// `path` followed by `suffix`, with a number between them if an earlier repair has left a file of that name.
pub(crate) fn unused_path(path: &Path, suffix: &str) -> PathBuf {
    let numbers =
        std::iter::once(String::new()).chain((2..).map(|number: u32| format!("-{number}")));
    let mut paths =
        numbers.map(|number| PathBuf::from(format!("{}{number}{suffix}", path.display())));
    paths
        .find(|path| path.symlink_metadata().is_err())
        .unwrap_or_default()
}

/// The directory `member` of a data directory, unless it is absent.
fn member_dir(member: &InspectedMember) -> Option<PathBuf> {
    let has_files = member
        .layout
        .as_ref()
        .is_some_and(|layout| layout.member_dir.as_ref().is_none_or(|dir| dir.exists()));
    Some(member.data_dir().join("member")).filter(|dir| has_files || dir.exists())
}

/// Steps that move a member's files out of etcd's way, and keep them.
pub(super) fn set_aside(member: &InspectedMember) -> Vec<AdviceStep> {
    let rename = |from: &Path| {
        format!(
            "mv {} {}",
            quoted_path(from),
            quoted_path(&unused_path(from, ".broken"))
        )
    };
    let files = member_dir(member).map(|dir| {
        let text = format!(
            "Stop {}, and keep its files under another name on its machine. If you inspected a copy, use the original's path:",
            member.name()
        );
        command(text, rename(&dir))
    });
    let wal = member
        .own_wal_dir()
        .map(|dir| command("Move its WAL aside too:", rename(&dir)));
    files.into_iter().chain(wal).collect()
}

/// Steps that make the `restored` directory a member's data. A restore's files are private to the user who ran it.
pub(super) fn move_into_place(restored: &Path, member: &InspectedMember) -> Vec<AdviceStep> {
    let (old, target) = (member_dir(member), member.data_dir().join("member"));
    let reference = old.as_ref().map_or(member.data_dir().to_owned(), |dir| {
        unused_path(dir, ".broken")
    });
    let rename = format!(
        "mv {} {}",
        quoted_path(&restored.join("member")),
        quoted_path(&target)
    );
    let chown = format!(
        "chown -R --reference={} {}",
        quoted_path(&reference),
        quoted_path(&target)
    );
    let owner = |path: &Path| path.metadata().ok().map(|metadata| metadata.uid());
    let etcd_user = owner(old.as_deref().unwrap_or(member.data_dir()));
    let mut steps = if etcd_user.is_some_and(|user| Some(user) != owner(Path::new("/proc/self"))) {
        let text = "As root, move the result into the data directory, and give it to the user that etcd runs as:";
        vec![command(text, format!("{rename} && {chown}"))]
    } else {
        // A copy may not show who owns the original.
        vec![
            command("Move the result into the data directory:", rename),
            command(
                "If etcd runs as another user, give the files to that user:",
                chown,
            ),
        ]
    };
    steps.extend(member.own_wal_dir().map(|dir| {
        command(
            "Move its WAL into place:",
            format!(
                "mv {} {}",
                quoted_path(&target.join("wal")),
                quoted_path(&dir)
            ),
        )
    }));
    steps
}

/// The step that starts a node that has been added. `peers` is the member list, which includes it.
pub(super) fn join(text: impl Into<String>, node: &Node, peers: &[Peer]) -> AdviceStep {
    let flags =
        identity_flags(&node.peer, peers, node.member.data_dir()) + &wal_dir_flag(node.member);
    command(
        text,
        format!("etcd {flags} --initial-cluster-state existing"),
    )
}

/// Steps that add a node through the `running` voters. `peers` is the member list, which gains the new member.
pub(super) fn add_member(node: &Node, running: &[Peer], peers: &mut Vec<Peer>) -> [AdviceStep; 2] {
    let peer = &node.peer;
    peers.push(peer.clone());
    let (name, urls) = (quoted(&peer_name(peer)), quoted(&peer.peer_urls.join(",")));
    let (learner, role) = if peer.is_learner {
        (" --learner", ", as a learner")
    } else {
        ("", "")
    };
    // A second voter costs the quorum until it starts, and it cannot start without a cluster version.
    let wait = if running.len() == 1 && !peer.is_learner {
        ", once /version no longer says \"not_decided\""
    } else {
        ""
    };
    [
        command(
            format!(
                "Add {} again{role}{wait}. If etcd responds \"unhealthy cluster\" or \"not enough started members\", retry after five seconds:",
                node.member.name()
            ),
            format!(
                "{} member add {name} --peer-urls {urls}{learner}",
                etcdctl(running)
            ),
        ),
        join("Start it with its usual flags and these:", node, peers),
    ]
}
