//! Reads Raft snapshot files (`*.snap`). They hold the v2 store, and with it the member list, but no v3 data.
//!
//! Source: etcd's `etcdserver/api/snap`.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use prost::Message;
use serde::Deserialize;

use crate::membership::parse_id;
use crate::{ConfState, Error, Membership, Peer, SnapshotRecord};

/// The maximum size of a snapshot file that is loaded. Without v2 data, such a file has a few kilobytes.
const SIZE_MAX: u64 = 256 << 20;

#[derive(Debug)]
pub struct SnapFile {
    pub path: PathBuf,
    pub record: SnapshotRecord,
    pub membership: Membership,
    /// The cluster version. Empty if the cluster had not agreed on a version yet.
    pub cluster_version: String,
    /// Whether the v2 store has keys, users or roles.
    pub has_v2_data: bool,
}

/// etcd's `snappb.Snapshot`: the checksummed wrapper around a Raft snapshot in a `.snap` file.
#[derive(Message)]
struct Envelope {
    #[prost(uint32, tag = "1")]
    crc: u32,
    #[prost(bytes = "vec", tag = "2")]
    data: Vec<u8>,
}

/// `raftpb.Snapshot`.
#[derive(Message)]
struct RaftSnapshot {
    #[prost(bytes = "vec", tag = "1")]
    data: Vec<u8>,
    #[prost(message, required, tag = "2")]
    metadata: SnapshotMetadata,
}

#[derive(Message)]
struct SnapshotMetadata {
    #[prost(message, optional, tag = "1")]
    conf_state: Option<ConfState>,
    #[prost(uint64, tag = "2")]
    index: u64,
    #[prost(uint64, tag = "3")]
    term: u64,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct V2Store {
    root: V2Node,
}

#[derive(Default, Deserialize)]
#[serde(default, rename_all = "PascalCase")]
struct V2Node {
    value: String,
    children: Option<BTreeMap<String, V2Node>>,
}

impl V2Node {
    fn children(&self) -> impl Iterator<Item = (&String, &Self)> {
        self.children.iter().flatten()
    }

    fn get(&self, path: &str) -> Option<&Self> {
        let mut names = path.split('/');
        names.try_fold(self, |node, name| node.children.as_ref()?.get(name))
    }

    fn has_children(&self) -> bool {
        self.children().next().is_some()
    }
}

/// Lists the snapshot files of a directory, newest first. A missing directory has none.
pub fn snap_files(dir: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten();
    let is_snap = |path: &PathBuf| path.extension().is_some_and(|end| end == "snap");
    let mut paths: Vec<_> = entries.map(|entry| entry.path()).filter(is_snap).collect();
    paths.sort_by(|left, right| right.cmp(left));
    paths
}

impl SnapFile {
    pub fn open(path: &Path) -> Result<Self, Error> {
        let snapshot = read_snapshot(path)?;
        let V2Store { root } = serde_json::from_slice(&snapshot.data).unwrap_or_default();
        let SnapshotMetadata { index, term, .. } = snapshot.metadata;
        let has_v2_data = root.children().any(|(name, node)| match name.as_str() {
            "0" => false,
            // The directories of users and roles remain when they are empty.
            "2" => node.children().any(|(_, child)| child.has_children()),
            _ => node.has_children(),
        });
        let version = root.get("0/version").map(|node| node.value.clone());
        Ok(Self {
            path: path.to_owned(),
            record: SnapshotRecord { index, term },
            membership: read_membership(&root),
            cluster_version: version.unwrap_or_default(),
            has_v2_data,
        })
    }

    /// Reads Raft's voters and learners at the snapshot's index from the file.
    pub fn conf_state(&self) -> Result<Option<ConfState>, Error> {
        Ok(read_snapshot(&self.path)?.metadata.conf_state)
    }
}

fn read_snapshot(path: &Path) -> Result<RaftSnapshot, Error> {
    let damaged = |why: &str| Error::Damaged {
        path: path.to_owned(),
        at: 0,
        why: why.into(),
    };
    match path.metadata().map_err(Error::io(path))?.len() {
        0 => return Err(damaged("the file is empty")),
        SIZE_MAX.. => {
            let why = "the file is larger than 256 MiB";
            return Err(Error::io(path)(std::io::Error::other(why)));
        }
        _ => {}
    }
    let bytes = std::fs::read(path).map_err(Error::io(path))?;
    Envelope::decode(bytes.as_slice())
        .ok()
        .filter(|envelope| envelope.crc != 0 && envelope.crc == crc32c::crc32c(&envelope.data))
        .and_then(|envelope| RaftSnapshot::decode(envelope.data.as_slice()).ok())
        .ok_or_else(|| damaged("the checksum is wrong"))
}

fn read_membership(root: &V2Node) -> Membership {
    let by_id = |path| {
        let nodes = root.get(path).into_iter().flat_map(V2Node::children);
        nodes.filter_map(|(id, node)| Some((parse_id(id.as_bytes())?, node)))
    };
    let read_peer = |(id, node): (u64, &V2Node)| {
        let part = |name| {
            node.get(name)
                .and_then(|part| Peer::parse(part.value.as_bytes()))
        };
        let raft = part("raftAttributes").unwrap_or_default();
        let peer = Peer {
            id,
            peer_urls: raft.peer_urls,
            is_learner: raft.is_learner,
            ..part("attributes").unwrap_or_default()
        };
        (id, peer)
    };
    Membership {
        peers: by_id("0/members").map(read_peer).collect(),
        removed: by_id("0/removed_members").map(|(id, _)| id).collect(),
    }
}
