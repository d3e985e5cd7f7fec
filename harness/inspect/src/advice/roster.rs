//! Matches data directories with the entries of the cluster's member list.

use datadir::Peer;

use crate::cluster::{Cluster, is_unstarted, shares_url};
use crate::member::InspectedMember;

/// A data directory, with the name and URLs under which its member runs after a repair.
pub(super) struct Node<'m> {
    pub(super) member: &'m InspectedMember,
    pub(super) peer: Peer,
    /// The member list's entry for this node. It has another ID than the files if the member was added again.
    pub(super) listed: Option<&'m Peer>,
}

impl<'m> Node<'m> {
    fn new(
        member: &'m InspectedMember,
        members: &'m [InspectedMember],
        cluster: &'m Cluster,
    ) -> Self {
        let peers = &cluster.membership.peers;
        let lists = members
            .iter()
            .flat_map(|other| other.membership.peers.values());
        let records = lists.chain(members.iter().flat_map(|other| &other.former_peer));
        let own = member
            .own_peer()
            .or_else(|| records.clone().find(|peer| Some(peer.id) == member.id));
        let by_url = || {
            peers
                .values()
                .find(|peer| own.is_some_and(|own| shares_url(own, peer)))
        };
        let listed = member.id.and_then(|id| peers.get(&id)).or_else(by_url);
        let mut peer = listed.or(own).cloned().unwrap_or_else(|| Peer {
            name: "NAME".into(),
            peer_urls: vec!["PEER_URL".into()],
            ..Peer::default()
        });
        // A member publishes its name and client URLs only once it has joined.
        let earlier = Vec::from_iter(
            own.into_iter()
                .chain(records)
                .filter(|known| shares_url(known, &peer)),
        );
        for known in earlier {
            if peer.name.is_empty() {
                peer.name.clone_from(&known.name);
            }
            if peer.client_urls.is_empty() {
                peer.client_urls.clone_from(&known.client_urls);
            }
        }
        if peer.name.is_empty() {
            peer.name = name_from_path(member.name());
        }
        Self {
            member,
            peer,
            listed,
        }
    }

    pub(super) fn is_listed_as(&self, peer: &Peer) -> bool {
        self.listed.is_some_and(|listed| listed.id == peer.id)
    }

    /// Whether the cluster is waiting for this node to start with an empty data directory.
    pub(super) fn is_awaited(&self) -> bool {
        let own_id = self.member.wal.as_ref().map(|wal| wal.member_id);
        self.listed
            .is_some_and(|peer| is_unstarted(peer) && own_id != Some(peer.id))
    }

    /// Whether both are copies of one node's data directory.
    pub(super) fn is_same(&self, other: &Self) -> bool {
        std::ptr::eq(self, other) || self.peer.id != 0 && shares_url(&self.peer, &other.peer)
    }
}

/// A name for a member that has never had one, without the separators of `--initial-cluster`.
fn name_from_path(path: &str) -> String {
    let words = path.split(|letter: char| !letter.is_alphanumeric());
    Vec::from_iter(words.filter(|word| !word.is_empty())).join("-")
}

/// The data directories that a repair concerns, with voters before learners. Those of an unrelated cluster are left
/// out, and so is an empty directory that belongs to no member.
pub(super) fn nodes<'m>(members: &'m [InspectedMember], cluster: &'m Cluster) -> Vec<Node<'m>> {
    let has_main_cluster = members.iter().any(|member| member.is_in_cluster);
    let is_one_cluster = members.iter().all(|member| {
        member.wal.is_none() || members.iter().any(|other| member.is_estranged_from(other))
    });
    let is_concerned = |member: &&InspectedMember| {
        let is_related = if has_main_cluster {
            member.is_in_cluster
                || members
                    .iter()
                    .any(|other| other.is_in_cluster && member.is_estranged_from(other))
        } else {
            is_one_cluster
        };
        member.is_data_dir() && is_related && (member.layout.is_some() || member.is_faulty())
    };
    let concerned = members.iter().filter(is_concerned);
    let mut nodes = Vec::from_iter(concerned.map(|member| Node::new(member, members, cluster)));
    nodes.sort_by_key(|node| (node.peer.is_learner, node.member.name()));
    nodes
}
