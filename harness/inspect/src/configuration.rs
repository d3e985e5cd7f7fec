//! Computes who votes, as etcd does at startup: it checks each change in the WAL against its member list, and passes
//! the accepted ones to Raft. Rejected changes stay in the WAL.
//!
//! Sources: `ValidateConfigurationChange` in etcd's `membership/cluster.go`, and `applyConfChange` in `server.go`.

use std::collections::{BTreeMap, BTreeSet};

use datadir::{ConfState, Entry, Error, MemberChange, Membership, Peer, SnapFile, Wal};
use reports::inspection::Answer;

use crate::member::InspectedMember;
use crate::release::Target;
use crate::startup_bugs::updated_learner_bug;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Role {
    Voter,
    Learner,
}

impl Role {
    fn of(peer: &Peer) -> Self {
        if peer.is_learner {
            Self::Learner
        } else {
            Self::Voter
        }
    }
}

/// A member whose role in the member list differs from its role in Raft. `None` means that it is absent.
pub(crate) struct Disagreement {
    pub(crate) id: u64,
    pub(crate) listed: Option<Role>,
    pub(crate) in_raft: Option<Role>,
}

impl Disagreement {
    /// Whether the member is a learner that etcd will not promote, because it is listed as a voter.
    pub(crate) fn is_stuck_learner(&self) -> bool {
        self.listed == Some(Role::Voter) && self.in_raft == Some(Role::Learner)
    }
}

/// etcd's member list, and Raft's voters and learners.
#[derive(Clone, Default)]
pub(crate) struct Configuration {
    list: Membership,
    roles: BTreeMap<u64, Role>,
    /// Whether the release has the [`updated_learner_bug`].
    update_marks_voter: bool,
    /// The members that an update marks as voters even without that bug. 3.6 takes the role for a replayed update from
    /// the database, which may already have the later promotion, and then rejects that promotion.
    voters_at_update: BTreeSet<u64>,
    /// The members that the files show to have been added. etcd allows one learner, unless a flag of 3.6 and later raises
    /// that limit, so only these can have been added beside another learner.
    admitted: BTreeSet<u64>,
}

impl Configuration {
    /// Without a `conf_state`, Raft is taken to agree with the list.
    pub(crate) fn new(list: Membership, conf_state: Option<&ConfState>) -> Self {
        let roles = match conf_state.filter(|state| !state.voters.is_empty()) {
            Some(state) => roles_in(state).collect(),
            None => {
                let peers = list.peers.values();
                peers.map(|peer| (peer.id, Role::of(peer))).collect()
            }
        };
        Self {
            list,
            roles,
            ..Self::default()
        }
    }

    /// Applies a membership change, unless etcd rejects it.
    pub(crate) fn apply(&mut self, entry: &Entry) {
        let Some((change, id)) = entry.member_change() else {
            return;
        };
        let exceeds_limit = change == MemberChange::AddLearner
            && self.list.peers.values().any(|peer| peer.is_learner)
            && !self.admitted.contains(&id);
        if exceeds_limit || !self.list.apply(entry) {
            return;
        }
        match change {
            MemberChange::AddVoter | MemberChange::Promote => {
                _ = self.roles.insert(id, Role::Voter)
            }
            MemberChange::AddLearner => _ = self.roles.insert(id, Role::Learner),
            MemberChange::Remove => _ = self.roles.remove(&id),
            MemberChange::Update
                if self.update_marks_voter || self.voters_at_update.contains(&id) =>
            {
                let peer = self.list.peers.entry(id);
                peer.and_modify(|peer| peer.is_learner = false);
            }
            _ => {}
        }
    }

    /// Raft's members with their roles in Raft, and their names and URLs from the list.
    pub(crate) fn membership(&self) -> Membership {
        let peer = |(&id, &role): (&u64, &Role)| {
            let peer = Peer {
                id,
                is_learner: role == Role::Learner,
                ..self.list.peers.get(&id).cloned().unwrap_or_default()
            };
            (id, peer)
        };
        Membership {
            peers: self.roles.iter().map(peer).collect(),
            removed: self.list.removed.clone(),
        }
    }

    pub(crate) fn list(&self) -> &Membership {
        &self.list
    }

    /// Takes the vote from each member that `other` has as a stuck learner. Members replay from different snapshots, so
    /// only some of them may count that vote.
    pub(crate) fn adopt_stuck_learners(&mut self, other: &Self) {
        for disagreement in other.disagreements() {
            if disagreement.is_stuck_learner() {
                let role = self.roles.entry(disagreement.id);
                role.and_modify(|role| *role = Role::Learner);
            }
        }
    }

    pub(crate) fn disagreements(&self) -> Vec<Disagreement> {
        let ids: BTreeSet<_> = self.list.peers.keys().chain(self.roles.keys()).collect();
        let members = ids.into_iter().map(|&id| Disagreement {
            id,
            listed: self.list.peers.get(&id).map(Role::of),
            in_raft: self.roles.get(&id).copied(),
        });
        members
            .filter(|member| member.listed != member.in_raft)
            .collect()
    }

    /// Whether a database that has applied the same changes contradicts this configuration. Its learners prove nothing,
    /// because some releases do not save a promotion.
    fn contradicts(&self, stored: &Membership, conf_state: Option<&ConfState>) -> bool {
        let is_learner = |id| self.list.peers.get(&id).is_some_and(|peer| peer.is_learner);
        let mut roles = conf_state.into_iter().flat_map(roles_in);
        stored.voters().any(|peer| is_learner(peer.id))
            || roles.any(|(id, role)| self.roles.get(&id).is_some_and(|own| *own != role))
    }

    /// Takes names and client URLs from the database, or else from the entries that published them.
    fn add_attributes(&mut self, stored: &Membership, wal: &Wal) {
        let mut entries = wal.entries(0..=wal.last()).map_while(Result::ok);
        let peers = &mut self.list.peers;
        for peer in peers.values_mut() {
            let known = stored.peers.get(&peer.id);
            if let Some(known) = known.filter(|known| !known.client_urls.is_empty()) {
                peer.name.clone_from(&known.name);
                peer.client_urls.clone_from(&known.client_urls);
            }
        }
        while peers.values().any(|peer| peer.client_urls.is_empty())
            && let Some(published) = entries.find_map(|entry| entry.published_attributes())
        {
            if let Some(peer) = peers.get_mut(&published.id) {
                (peer.name, peer.client_urls) = (published.name, published.client_urls);
            }
        }
    }
}

fn roles_in(state: &ConfState) -> impl Iterator<Item = (u64, Role)> {
    let voters = state.voters.iter().map(|id| (*id, Role::Voter));
    voters.chain(state.learners.iter().map(|id| (*id, Role::Learner)))
}

/// Replaces the database's member list in `member` with the configuration after its committed entries. Before 3.7 that
/// comes from the snapshot file or the WAL, because the database's may be out of date (etcd #19557 and #20967).
pub(crate) fn resolve(
    member: &mut InspectedMember,
    wal: &Wal,
    snap: Option<&SnapFile>,
    target: Target,
) -> Result<(), Error> {
    let stored = member.membership.clone();
    let applied = member.meta.consistent_index;
    let committed = member.committed_in(wal);
    let starts_from_database =
        target.branch() >= Some((3, 7)) && member.branch >= Some((3, 6)) && member.store.is_some();
    let (mut start, start_index) = match snap {
        _ if starts_from_database => (member.configuration.clone(), applied),
        Some(snap) if !snap.membership.peers.is_empty() => (
            Configuration::new(snap.membership.clone(), snap.conf_state()?.as_ref()),
            snap.record.index,
        ),
        _ if wal.first() == 1 && wal.last() > 0 => (Configuration::default(), 0),
        _ => (member.configuration.clone(), applied),
    };
    if target.branch() == Some((3, 6)) {
        start.voters_at_update = stored.voters().map(|peer| peer.id).collect();
    }
    start.admitted = admitted_members(&stored, wal);
    let replay = |update_marks_voter, last: u64| {
        let mut configuration = Configuration {
            update_marks_voter,
            ..start.clone()
        };
        for change in &wal.changes {
            if start_index < change.index && change.index <= last {
                configuration.apply(change);
            }
        }
        configuration
    };

    let bug = updated_learner_bug();
    let has_bug = match target.range_of(bug) {
        None => false,
        Some(range) if target.is_within(range) => true,
        // The database may show whether the release that wrote it has the bug.
        Some(range) => {
            let store = member.store.as_ref();
            let conf_state = store.and_then(|store| ConfState::read(&store.database));
            let [is_fixed, is_affected] = [true, false]
                .map(|has_bug| replay(has_bug, applied).contradicts(&stored, conf_state.as_ref()));
            let [affected, fixed] = [true, false].map(|has_bug| replay(has_bug, wal.last()));
            let bug_matters = affected.list != fixed.list || affected.roles != fixed.roles;
            if bug_matters && is_fixed == is_affected {
                member.doubt(format_args!(
                    "its WAL updates a learner, which etcd {range} then lists as a voter and cannot promote ({}). Pass --release VERSION",
                    bug.name()
                ));
                member.takes_writes(Answer::Unknown);
            }
            is_affected && !is_fixed
        }
    };

    let mut configuration = replay(has_bug, committed);
    configuration.add_attributes(&stored, wal);
    member.former_peer = former_peer(&stored, snap, wal, committed);
    if !configuration.roles.is_empty() {
        member.membership = configuration.membership();
        member.configuration = configuration;
    }
    Ok(())
}

/// The members whose addition etcd has accepted. It proposes a promotion only for a member that Raft has.
fn admitted_members(stored: &Membership, wal: &Wal) -> BTreeSet<u64> {
    let changes = wal.changes.iter().filter_map(Entry::member_change);
    let promotions = changes.filter(|(change, _)| *change == MemberChange::Promote);
    let listed = stored.peers.keys().chain(&stored.removed).copied();
    let promoted = promotions.map(|(_, id)| id);
    listed.chain(promoted).chain([wal.member_id]).collect()
}

/// The last known record of the WAL's owner, even if it has been removed since.
fn former_peer(
    stored: &Membership,
    snap: Option<&SnapFile>,
    wal: &Wal,
    committed: u64,
) -> Option<Peer> {
    let own = |membership: &Membership| membership.peers.get(&wal.member_id).cloned();
    let mut former_peer = own(stored).or(snap.and_then(|snap| own(&snap.membership)));
    let mut history = Membership::default();
    let changes = wal.changes.iter();
    for change in changes.filter(|change| change.index <= committed) {
        history.apply(change);
        former_peer = former_peer.or(own(&history));
        if let Some(peer) = &mut former_peer
            && change.member_change() == Some((MemberChange::Promote, wal.member_id))
        {
            peer.is_learner = false;
        }
    }
    former_peer
}
