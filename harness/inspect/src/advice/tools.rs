//! What a repair must do differently on each release of etcd, and on kubeadm, k3s and RKE2.

use std::path::Path;

use checker::history::words::and;
use checker::known::DiskSymptom;
use reports::inspection::Advice;
use semver::Version;

use super::roster::Node;
use super::steps::{quoted_path, unused_path};
use crate::member::{Branch, InspectedMember, parse_branch};
use crate::release::Target;
use crate::startup_bugs::bugs_with;

const KUBEADM_STOP: &str = "stop etcd by moving /etc/kubernetes/manifests/etcd.yaml out of its directory, and start it by moving the file back";
const KUBEADM_ETCDCTL: &str = "etcdctl needs --cacert /etc/kubernetes/pki/etcd/ca.crt --cert /etc/kubernetes/pki/etcd/server.crt --key /etc/kubernetes/pki/etcd/server.key";
const STOP_SERVERS: &str =
    "Stop k3s on all servers (RKE2: stop rke2-server, and run rke2-killall.sh to stop etcd too).";

/// A cluster's release, and the command-line tools that come with it.
pub(crate) struct Tools {
    branch: Option<Branch>,
    release: Option<Version>,
}

impl Tools {
    pub(crate) fn of(members: &[InspectedMember], release: Option<&Version>) -> Self {
        // A new cluster has version 3.0 until all its members have started.
        let is_agreed = |branch: &Branch| *branch > (3, 0);
        let stored = || {
            members
                .iter()
                .filter_map(|member| member.branch)
                .filter(is_agreed)
                .max()
        };
        let logged = || {
            let wals = members.iter().flat_map(|member| &member.wal);
            let entries = wals.flat_map(|wal| wal.entries(0..=wal.last()).map_while(Result::ok));
            entries
                .filter_map(|entry| parse_branch(&entry.cluster_version()?))
                .filter(is_agreed)
                .max()
        };
        Self {
            branch: release
                .map(|release| (release.major, release.minor))
                .or_else(stored)
                .or_else(logged),
            release: release.cloned(),
        }
    }

    /// The tools of a running member, which states its version.
    pub(crate) fn of_version(version: &str) -> Self {
        Self {
            branch: parse_branch(version),
            release: Version::parse(version).ok(),
        }
    }

    pub(super) fn target(&self) -> Target<'_> {
        Target::new(self.release.as_ref(), self.branch)
    }

    /// Whether the cluster's release may have a known bug with this symptom.
    pub(super) fn may_have_bug(&self, symptom: DiskSymptom) -> bool {
        bugs_with(symptom).any(|bug| self.target().range_of(bug).is_some())
    }

    /// The tool that works on the files of a stopped member.
    pub(super) fn offline_tool(&self) -> &'static str {
        if self.branch.is_some_and(|branch| branch < (3, 5)) {
            "etcdctl"
        } else {
            "etcdutl"
        }
    }

    /// A snapshot can lack acknowledged writes. If their revisions were used again, a resumed watch would miss writes.
    pub(crate) fn restore_command(&self, file: &Path) -> String {
        format!(
            "{} snapshot restore {} --bump-revision 1000000000 --mark-compacted",
            self.offline_tool(),
            quoted_path(file)
        )
    }

    pub(super) fn offline_tool_note(&self) -> &'static str {
        if self.branch.is_some() {
            ""
        } else {
            " (on etcd 3.4, with etcdctl)"
        }
    }

    /// Names the tool for [`Self::restore_command`], if the release's own may lack its flags.
    pub(crate) fn restore_tool_note(&self) -> &'static str {
        let patch = self.release.as_ref().map(|release| release.patch);
        match (self.branch, patch) {
            (Some((3, 6..)), _) | (Some((3, 5)), Some(10..)) | (Some((3, 4)), Some(27..)) => "",
            (Some((3, 5)), _) => " (with the etcdutl of 3.5.10 or later)",
            (Some(_), _) => " (with the etcdctl of 3.4.27 or later)",
            (None, _) => {
                " (with the etcdutl of 3.5.10 or later; on etcd 3.4, with the etcdctl of 3.4.27 or later)"
            }
        }
    }
}

/// A procedure that the Kubernetes distributions have their own way for.
pub(super) enum Task<'t> {
    RunEtcdctl,
    Replace(&'t [&'t Node<'t>]),
    ForceNewCluster(&'t Node<'t>),
    /// The path is the directory that the restore creates.
    Restore(&'t Node<'t>, &'t Path),
}

/// Adds the lines for kubeadm, and for k3s and RKE2.
pub(super) fn with_platforms(advice: Advice, task: Task) -> Advice {
    let reset = |node: &Node, flags: &str| {
        format!(
            "{STOP_SERVERS} On the server of {}, remove the option `server` from the configuration, and run `k3s server --cluster-reset{flags}` (RKE2: `rke2 server --cluster-reset{flags}`). Then start the service there.",
            node.peer.name
        )
    };
    let (kubeadm, k3s) = match task {
        Task::RunEtcdctl => (
            format!("{KUBEADM_ETCDCTL}."),
            "etcdctl is not included. It needs --cacert server-ca.crt --cert client.crt --key client.key from /var/lib/rancher/k3s/server/tls/etcd (RKE2: /var/lib/rancher/rke2/server/tls/etcd).".into(),
        ),
        Task::Replace(nodes) => (
            format!("Put the flags into etcd's manifest; {KUBEADM_STOP}. {KUBEADM_ETCDCTL}."),
            format!(
                "In place of these commands, stop k3s on the server of {}, delete its Node with kubectl, move /var/lib/rancher/k3s/server/db aside, and start k3s with the options `server` and `token` of a working server. RKE2: the same with rke2-server, rke2-killall.sh and /var/lib/rancher/rke2/server/db.",
                and(nodes.iter().map(|node| &node.peer.name))
            ),
        ),
        Task::ForceNewCluster(node) => (
            "Add --force-new-cluster to /etc/kubernetes/manifests/etcd.yaml, and remove it once etcd is healthy.".into(),
            reset(node, ""),
        ),
        Task::Restore(node, restored) => {
            // k3s cannot raise the revision, so it gets a snapshot of the restored member.
            let file = unused_path(Path::new("raised"), ".db");
            let file = quoted_path(&file);
            // With S3 backups configured, a relative path names a file in the bucket.
            let flags = format!(" --etcd-s3=false --cluster-reset-restore-path=\"$PWD\"/{file}");
            (
                format!("For the restore, {KUBEADM_STOP}."),
                format!(
                    "After the restore, run `gauntlet inspect {} --salvage {file}`. {} This replaces the steps after the restore. On a new host, also pass --token with the content of the old `server/token` file.",
                    quoted_path(restored),
                    reset(node, &flags)
                ),
            )
        }
    };
    Advice {
        kubeadm: Some(kubeadm),
        k3s: Some(k3s),
        ..advice
    }
}
