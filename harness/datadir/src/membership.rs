//! The member list of a cluster, as stored in the database, in a Raft snapshot and in WAL entries.
//!
//! Source: etcd's `etcdserver/api/membership`.

use std::collections::{BTreeMap, BTreeSet};

use prost::Message;
use serde::{Deserialize, Deserializer};

use crate::{Database, Entry, Error};

/// One member of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default)]
pub struct Peer {
    pub id: u64,
    /// The member's name. Empty until the member has started.
    pub name: String,
    #[serde(rename = "peerURLs", deserialize_with = "list_or_null")]
    pub peer_urls: Vec<String>,
    #[serde(rename = "clientURLs")]
    pub client_urls: Vec<String>,
    #[serde(rename = "isLearner")]
    pub is_learner: bool,
}

/// Go writes an empty list as `null`, as in the record of a promotion, which has only the member's ID.
fn list_or_null<'de, D: Deserializer<'de>>(deserializer: D) -> Result<Vec<String>, D::Error> {
    Ok(Option::deserialize(deserializer)?.unwrap_or_default())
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

/// What a membership change does to its member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MemberChange {
    AddVoter,
    AddLearner,
    Promote,
    Update,
    Remove,
}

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

    /// Applies a membership change, unless etcd would reject it. Returns whether it was accepted.
    pub fn apply(&mut self, entry: &Entry) -> bool {
        let Ok(change) = ConfChange::decode(entry.data.as_slice()) else {
            return false;
        };
        let id = change.node_id;
        if change.kind == REMOVE_NODE {
            let is_listed = self.peers.remove(&id).is_some();
            self.removed.extend(is_listed.then_some(id));
            return is_listed;
        }
        let Ok(ChangeContext { peer, is_promotion }) = serde_json::from_slice(&change.context)
        else {
            return false;
        };
        let others = self.peers.values().filter(|other| other.id != id);
        let mut urls = others.flat_map(|other| &other.peer_urls);
        if self.removed.contains(&id) || urls.any(|url| peer.peer_urls.contains(url)) {
            return false;
        }
        match (change.kind, self.peers.get_mut(&id)) {
            (ADD_NODE | ADD_LEARNER, Some(known)) if is_promotion && known.is_learner => {
                known.is_learner = false;
            }
            (ADD_NODE | ADD_LEARNER, None) if !is_promotion => _ = self.peers.insert(id, peer),
            (UPDATE_NODE, Some(known)) => known.peer_urls = peer.peer_urls,
            _ => return false,
        }
        true
    }
}

/// Raft's own record of who votes (`raftpb.ConfState`). etcd keeps its member list separately, so the two can disagree.
#[derive(Message, Deserialize)]
#[serde(default)]
pub struct ConfState {
    #[prost(uint64, repeated, packed = "false", tag = "1")]
    pub voters: Vec<u64>,
    #[prost(uint64, repeated, packed = "false", tag = "2")]
    pub learners: Vec<u64>,
}

impl ConfState {
    /// The state after the last change that the database has applied. `None` if it is unreadable, or if the release
    /// does not save it. After a restore, it is the old cluster's until the first change.
    pub fn read(database: &Database) -> Option<Self> {
        let mut rows = database.rows("meta").ok()?.map_while(Result::ok);
        let row = rows.find(|row| row.key() == b"confState")?;
        serde_json::from_slice(row.value()).ok()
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
    /// The membership change that this entry requests, and the ID of its member.
    pub fn member_change(&self) -> Option<(MemberChange, u64)> {
        if !self.is_change {
            return None;
        }
        let change = ConfChange::decode(self.data.as_slice()).ok()?;
        let context = serde_json::from_slice::<ChangeContext>(&change.context);
        let is_promotion = context.is_ok_and(|context| context.is_promotion);
        let kind = match change.kind {
            ADD_NODE | ADD_LEARNER if is_promotion => MemberChange::Promote,
            ADD_NODE => MemberChange::AddVoter,
            ADD_LEARNER => MemberChange::AddLearner,
            UPDATE_NODE => MemberChange::Update,
            REMOVE_NODE => MemberChange::Remove,
            _ => return None,
        };
        Some((kind, change.node_id))
    }

    /// Whether the entry is a membership change of a known type, with the member's record if that type needs one.
    pub(crate) fn is_well_formed_change(&self) -> bool {
        let Ok(change) = ConfChange::decode(self.data.as_slice()) else {
            return false;
        };
        match change.kind {
            REMOVE_NODE => true,
            ADD_NODE | ADD_LEARNER | UPDATE_NODE => {
                Peer::parse(&change.context).is_some_and(|peer| peer.id == change.node_id)
            }
            _ => false,
        }
    }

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

    /// Whether the entry is a request of the v2 API, with which etcd 3.5 and earlier also store their own data.
    pub fn is_v2_request(&self) -> bool {
        V2Request::decode(self.data.as_slice()).is_ok_and(|request| {
            ["PUT", "POST", "DELETE", "QGET", "SYNC"].contains(&request.method.as_str())
        })
    }

    /// Whether the entry is a request of the v2 API that concerns clients' data, if only to read it.
    pub fn is_v2_client_request(&self) -> bool {
        let request = V2Request::decode(self.data.as_slice());
        request.is_ok_and(|request| !request.path.starts_with("/0/")) && self.is_v2_request()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn change(kind: i32, context: &str) -> Entry {
        let change = ConfChange {
            request_id: 1,
            kind,
            node_id: 7,
            context: context.into(),
        };
        Entry {
            term: 1,
            index: 1,
            is_change: true,
            data: change.encode_to_vec(),
        }
    }

    #[test]
    fn a_promotion_as_etcd_logs_it_makes_a_voter() {
        let addition = r#"{"id":7,"peerURLs":["http://h:2380"],"isLearner":true}"#;
        let promotion = change(ADD_NODE, r#"{"id":7,"peerURLs":null,"isPromote":true}"#);
        let mut membership = Membership::default();
        membership.apply(&change(ADD_LEARNER, addition));
        assert_eq!(membership.voters().count(), 0);
        membership.apply(&promotion);
        assert_eq!(membership.voters().count(), 1);
        assert_eq!(promotion.member_change(), Some((MemberChange::Promote, 7)));
    }
}
