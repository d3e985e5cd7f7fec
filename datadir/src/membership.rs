//! The member list of a cluster, as stored in the database, in a Raft snapshot and in WAL entries.
//!
//! Source: etcd's `etcdserver/api/membership`.

use std::collections::{BTreeMap, BTreeSet};

use prost::Message;
use serde::Deserialize;

use crate::{Database, Entry, Error};

/// One member of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct Peer {
    pub id: u64,
    /// The member's name. Empty until the member has started.
    pub name: String,
    #[serde(rename = "peerURLs")]
    pub peer_urls: Vec<String>,
    #[serde(rename = "clientURLs")]
    pub client_urls: Vec<String>,
    #[serde(rename = "isLearner")]
    pub is_learner: bool,
}

impl Peer {
    pub(crate) fn parse(json: &[u8]) -> Option<Self> {
        serde_json::from_slice(json).ok()
    }
}

pub(crate) fn parse_id(hex: &[u8]) -> Option<u64> {
    u64::from_str_radix(str::from_utf8(hex).ok()?, 16).ok()
}

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Membership {
    pub peers: BTreeMap<u64, Peer>,
    pub removed: BTreeSet<u64>,
}

/// `raftpb.ConfChange`.
#[derive(Message)]
struct ConfChange {
    #[prost(uint64, tag = "1")]
    request_id: u64,
    #[prost(int32, tag = "2")]
    kind: i32,
    #[prost(uint64, tag = "3")]
    node_id: u64,
    #[prost(bytes = "vec", tag = "4")]
    context: Vec<u8>,
}

const ADD_NODE: i32 = 0;
const REMOVE_NODE: i32 = 1;
const UPDATE_NODE: i32 = 2;
const ADD_LEARNER: i32 = 3;

#[derive(Deserialize)]
struct ChangeContext {
    #[serde(flatten)]
    peer: Peer,
    #[serde(default, rename = "isPromote")]
    is_promotion: bool,
}

impl Membership {
    pub fn read(database: &Database) -> Result<Self, Error> {
        let mut membership = Self::default();
        for row in database.rows("members_removed")? {
            membership.removed.extend(parse_id(row?.key()));
        }
        for row in database.rows("members")? {
            let peer = Peer::parse(row?.value());
            let peer = peer.filter(|peer| !membership.removed.contains(&peer.id));
            membership.peers.extend(peer.map(|peer| (peer.id, peer)));
        }
        Ok(membership)
    }

    pub fn voters(&self) -> impl Iterator<Item = &Peer> {
        self.peers.values().filter(|peer| !peer.is_learner)
    }

    /// Applies a membership change, unless etcd would reject it.
    pub fn apply(&mut self, entry: &Entry) {
        let Ok(change) = ConfChange::decode(entry.data.as_slice()) else {
            return;
        };
        let id = change.node_id;
        if change.kind == REMOVE_NODE && self.peers.remove(&id).is_some() {
            self.removed.insert(id);
        }
        let Ok(ChangeContext { peer, is_promotion }) = serde_json::from_slice(&change.context)
        else {
            return;
        };
        let others = self.peers.values().filter(|other| other.id != id);
        let mut urls = others.flat_map(|other| &other.peer_urls);
        if self.removed.contains(&id) || urls.any(|url| peer.peer_urls.contains(url)) {
            return;
        }
        match (change.kind, self.peers.get_mut(&id)) {
            (ADD_NODE | ADD_LEARNER, Some(known)) if is_promotion => known.is_learner = false,
            (ADD_NODE | ADD_LEARNER, None) if !is_promotion => _ = self.peers.insert(id, peer),
            (UPDATE_NODE, Some(known)) => known.peer_urls = peer.peer_urls,
            _ => {}
        }
    }
}

/// A request of etcd's v2 API (`etcdserverpb.Request`).
#[derive(Message)]
struct V2Request {
    #[prost(string, tag = "2")]
    method: String,
    #[prost(string, tag = "3")]
    path: String,
    #[prost(bytes = "vec", tag = "4")]
    value: Vec<u8>,
}

/// The part of `etcdserverpb.InternalRaftRequest` with which a member of etcd 3.6 or later publishes its attributes.
#[derive(Message)]
struct PublishRequest {
    #[prost(message, optional, tag = "1301")]
    member: Option<PublishedMember>,
}

#[derive(Message)]
struct PublishedMember {
    #[prost(uint64, tag = "1")]
    id: u64,
    #[prost(message, required, tag = "2")]
    attributes: Attributes,
}

#[derive(Message)]
struct Attributes {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, repeated, tag = "2")]
    client_urls: Vec<String>,
}

impl Entry {
    /// The ID of the member that this entry removes, if `--force-new-cluster` wrote the entry. Such a removal is
    /// recognised by having no request ID.
    pub fn forced_removal(&self) -> Option<u64> {
        let change = ConfChange::decode(self.data.as_slice()).ok()?;
        (self.is_change && change.kind == REMOVE_NODE && change.request_id == 0)
            .then_some(change.node_id)
    }

    /// The ID, name and client URLs that a member publishes with this entry when it starts.
    pub fn published_attributes(&self) -> Option<Peer> {
        if let Ok(PublishRequest {
            member: Some(member),
        }) = Message::decode(self.data.as_slice())
        {
            let Attributes { name, client_urls } = member.attributes;
            return Some(Peer {
                id: member.id,
                name,
                client_urls,
                ..Peer::default()
            });
        }
        let request = V2Request::decode(self.data.as_slice()).ok()?;
        let member = request.path.strip_prefix("/0/members/")?;
        let id = parse_id(member.strip_suffix("/attributes")?.as_bytes())?;
        let peer = Peer::parse(&request.value)?;
        Some(Peer { id, ..peer })
    }

    /// The cluster version that etcd 3.5 or earlier sets with this entry.
    pub fn cluster_version(&self) -> Option<String> {
        let request = V2Request::decode(self.data.as_slice()).ok()?;
        String::from_utf8(request.value)
            .ok()
            .filter(|_| request.path == "/0/version")
    }

    /// Whether the entry writes a key through the v2 API. etcd keeps its own v2 data under `/0`.
    pub fn writes_v2_key(&self) -> bool {
        V2Request::decode(self.data.as_slice()).is_ok_and(|request| {
            matches!(request.method.as_str(), "PUT" | "POST") && request.path.starts_with("/1/")
        })
    }
}
