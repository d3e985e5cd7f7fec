//! The cluster's members during one [`Epoch`], as the recorded changes imply them.

mod carry;

use std::collections::BTreeMap;

use api::errors::{is_learner_not_ready, is_member_not_found, is_member_not_learner};
use serde::{Deserialize, Serialize};

pub(crate) use self::carry::CarriedMembers;
use super::epochs::Epoch;
use super::leaders::Leaders;
use super::{Change, Register, Window};
use crate::history::{ClusterRequest, Member, MemberInfo, Request, Response};
use crate::run::{Class, Op, OptionalRule, Run};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Presence {
    NotAdded,
    Present,
    Removed,
}

/// A member's peer URLs; `None` if they are unknown.
pub(crate) type PeerUrls<'a> = Option<&'a [String]>;

pub(crate) struct MemberState<'a> {
    pub(crate) presence: Register<Presence>,
    pub(crate) is_learner: Register<bool>,
    pub(crate) peer_urls: Register<PeerUrls<'a>>,
    /// Whether the member has published its name and client URLs, which it does before it serves clients.
    pub(crate) has_published: Register<bool>,
    /// The name and the client URLs with which it was first listed.
    pub(crate) name: Option<&'a str>,
    pub(crate) client_urls: Option<&'a [String]>,
    /// The MemberUpdate requests for this member, including rejected ones, with their URLs.
    pub(crate) updates: Vec<(&'a Op<'a>, &'a [String])>,
}

impl MemberState<'_> {
    pub(crate) fn may_be_present(&self, window: Window) -> bool {
        self.presence
            .may(window, |presence| *presence == Presence::Present)
    }

    pub(crate) fn may_be_absent(&self, window: Window) -> bool {
        self.presence
            .may(window, |presence| *presence != Presence::Present)
    }

    pub(crate) fn may_be_learner(&self, window: Window) -> bool {
        self.is_learner.may(window, |is_learner| *is_learner)
    }

    /// Whether the member may be a voter, or be taken for one: in some releases, MemberUpdate clears the learner flag.
    pub(crate) fn may_act_as_voter(&self, window: Window) -> bool {
        self.is_learner.may(window, |is_learner| !is_learner) || self.was_updated(window)
    }

    pub(crate) fn was_updated(&self, window: Window) -> bool {
        self.updates
            .iter()
            .any(|(op, _)| op.call <= window.until && may_apply(op))
    }
}

/// A MemberAdd request that may have taken effect.
#[derive(Clone, Copy)]
pub(crate) struct Addition<'a> {
    pub(crate) op: &'a Op<'a>,
    pub(crate) peer_urls: PeerUrls<'a>,
    pub(crate) is_learner: bool,
}

pub(crate) struct Members<'a> {
    pub(crate) by_id: BTreeMap<u64, MemberState<'a>>,
    /// The members with which the epoch began. An ID is 0 if the first member list lacked the member's name.
    pub(crate) founders: &'a [MemberInfo],
    /// Additions whose response did not name the new member, usually because of a timeout.
    unidentified: Vec<Addition<'a>>,
    /// The harness's records of the members' names and IDs, in order of time.
    rosters: Vec<(u64, &'a [MemberInfo])>,
}

impl<'a> Members<'a> {
    /// Returns `None` if the harness never learned an ID, as with a proxy that lists itself instead of the cluster.
    pub(crate) fn of(run: &'a Run<'a>, epoch: &Epoch, leaders: &Leaders<'_>) -> Option<Self> {
        let has_ids =
            |(_, members): &(u64, &[MemberInfo])| members.iter().any(|member| member.id != 0);
        let rosters = Vec::from_iter(run.rosters().filter(has_ids));
        let begun = rosters.partition_point(|(at, _)| *at <= epoch.start());
        let (_, mut founders) = *rosters.get(begun.saturating_sub(1))?;
        // A request of an earlier epoch may still be in a member's WAL.
        let is_relevant = |op: &&Op<'_>| {
            matches!(op.request, Request::Cluster(_))
                && op.call <= epoch.0.end
                && op.latest() >= epoch.start()
        };
        let mut ops = Vec::from_iter(run.all_ops().filter(is_relevant));
        ops.sort_by_key(|op| op.ret);
        let mut builder = Builder::default();
        if let Some(carried) = CarriedMembers::of(run, epoch) {
            founders = &carried.founders;
            builder.drafts.extend(carried.drafts());
        } else {
            builder.add_founders(run, founders, &ops);
        }
        ops.iter().for_each(|op| builder.add(op));
        let new = ops.iter().filter(|op| !run.was_judged(op));
        new.for_each(|op| builder.observe(op));
        ops.iter().for_each(|op| builder.change(op, leaders));
        builder.note_first_responses(run, epoch);
        Some(Self {
            by_id: builder
                .drafts
                .into_iter()
                .map(|(id, draft)| (id, draft.finish()))
                .collect(),
            founders,
            unidentified: builder.unidentified,
            rosters,
        })
    }

    /// Additions that may have created a member that is not in [`Self::by_id`].
    pub(crate) fn unidentified(&self, window: Window) -> impl Iterator<Item = &Addition<'a>> {
        self.unidentified.iter().filter(move |addition| {
            addition.op.call <= window.until && Some(addition.op.id) != window.request
        })
    }

    /// The member that received a request.
    pub(crate) fn receiver(&self, op: &Op<'_>) -> Option<&MemberState<'a>> {
        let begun = self.rosters.partition_point(|(at, _)| *at <= op.call);
        let (_, roster) = self.rosters[begun.saturating_sub(1)];
        let id = roster.iter().find(|member| member.name == op.member)?.id;
        let header = op.response().and_then(Response::header);
        self.by_id
            .get(&id)
            .filter(|_| header.is_none_or(|header| header.member_id == id))
    }

    /// The harness's name for a member, or else its ID.
    pub(crate) fn label(&self, id: u64) -> String {
        let mut known = self.rosters.iter().flat_map(|(_, roster)| *roster);
        known
            .find(|member| member.id == id)
            .map_or_else(|| format!("member {id:x}"), |member| member.name.clone())
    }
}

/// The member list in a response.
pub(crate) fn listed<'a>(op: &Op<'a>) -> Option<&'a [Member]> {
    match op.response()? {
        Response::Cluster { members, .. } => Some(members),
        _ => None,
    }
}

/// The URLs, if etcd certainly accepts them and stores them as they are (`NewURLs` in client/pkg/types/urls.go).
pub(crate) fn canonical(urls: &[String]) -> PeerUrls<'_> {
    let is_canonical = |url: &String| {
        let address = url
            .strip_prefix("http://")
            .or_else(|| url.strip_prefix("https://"));
        address
            .and_then(|address| address.split_once(':'))
            .is_some_and(|(host, port)| {
                !host.is_empty()
                    && host
                        .bytes()
                        .all(|byte| byte.is_ascii_alphanumeric() || b".-".contains(&byte))
                    && !port.is_empty()
                    && port.bytes().all(|byte| byte.is_ascii_digit())
            })
    };
    (!urls.is_empty() && urls.iter().all(is_canonical)).then_some(urls)
}

/// Whether `urls` may be the expected URLs, in any order.
pub(crate) fn fits(expected: PeerUrls<'_>, urls: &[String]) -> bool {
    expected.is_none_or(|expected| {
        expected.len() == urls.len()
            && expected.iter().all(|url| urls.contains(url))
            && urls.iter().all(|url| expected.contains(url))
    })
}

/// Cluster calls are authorized before they are proposed, so a rejected one had no effect on any member.
fn may_apply(op: &Op<'_>) -> bool {
    matches!(op.class, Class::Ok | Class::Unknown)
}

/// A change by `op` that had certainly taken effect when `proof` completed.
fn proven<T>(op: &Op<'_>, proof: &Op<'_>, value: T) -> Change<T> {
    Change {
        latest: proof.ret.unwrap_or(u64::MAX),
        is_certain: true,
        ..Change::by(op, value)
    }
}

/// The changes from which a [`MemberState`] is built.
#[derive(Default)]
struct Draft<'a> {
    presence: Vec<Change<Presence>>,
    is_learner: Vec<Change<bool>>,
    peer_urls: Vec<Change<PeerUrls<'a>>>,
    first_listed: Option<(u64, &'a Member)>,
    published_by: Option<u64>,
    name: Option<&'a str>,
    client_urls: Option<&'a [String]>,
    added_by: Option<&'a Op<'a>>,
    /// Whether the member's earlier changes come from another segment.
    is_carried: bool,
    updates: Vec<(&'a Op<'a>, &'a [String])>,
}

impl<'a> Draft<'a> {
    fn founder(is_learner: bool) -> Self {
        Self {
            presence: vec![Change::initial(Presence::Present)],
            is_learner: vec![Change::initial(is_learner)],
            ..Self::default()
        }
    }

    /// A member that `proof` lists, and that one of the `candidates` added.
    fn added(candidates: &[Addition<'a>], proof: &Op<'_>) -> Option<Self> {
        let first = candidates
            .iter()
            .map(|addition| addition.op)
            .min_by_key(|op| op.call)?;
        Some(Self {
            presence: vec![
                Change::initial(Presence::NotAdded),
                proven(first, proof, Presence::Present),
            ],
            is_learner: candidates
                .iter()
                .map(|addition| Change::initial(addition.is_learner))
                .collect(),
            peer_urls: candidates
                .iter()
                .map(|addition| Change::initial(addition.peer_urls))
                .collect(),
            added_by: Some(first),
            ..Self::default()
        })
    }

    fn finish(mut self) -> MemberState<'a> {
        if self.added_by.is_none() && !self.is_carried {
            let first = self
                .first_listed
                .filter(|(at, _)| self.peer_urls.iter().all(|update| update.earliest > *at));
            self.peer_urls.push(Change::initial(
                first.map(|(_, member)| member.peer_urls.as_slice()),
            ));
        }
        let earliest = self.added_by.map_or(1, |op| op.call);
        let published = Change {
            is_certain: self.published_by.is_some(),
            ..Change::possible(
                true,
                earliest,
                self.published_by.unwrap_or(u64::MAX).max(earliest),
            )
        };
        MemberState {
            presence: Register::from_iter(self.presence),
            is_learner: Register::from_iter(self.is_learner),
            peer_urls: Register::from_iter(self.peer_urls),
            has_published: Register::from_iter([Change::initial(false), published]),
            name: self.name,
            client_urls: self.client_urls,
            updates: self.updates,
        }
    }
}

#[derive(Default)]
struct Builder<'a> {
    drafts: BTreeMap<u64, Draft<'a>>,
    unidentified: Vec<Addition<'a>>,
}

impl<'a> Builder<'a> {
    fn add_founders(&mut self, run: &Run<'_>, founders: &[MemberInfo], ops: &[&Op<'_>]) {
        for founder in founders.iter().filter(|founder| founder.id != 0) {
            self.drafts
                .insert(founder.id, Draft::founder(founder.learner));
        }
        if !run.applies(OptionalRule::MemberDetails) {
            // Such a store may have members that the harness did not start.
            for member in ops.iter().find_map(|op| listed(op)).unwrap_or_default() {
                self.drafts
                    .entry(member.id)
                    .or_insert_with(|| Draft::founder(member.learner));
            }
        }
    }

    /// Creates the member that a MemberAdd response names. Older records identify it only by its URLs.
    fn add(&mut self, op: &'a Op<'a>) {
        let Request::Cluster(ClusterRequest::Add { peer_urls, learner }) = op.request else {
            return;
        };
        let addition = Addition {
            op,
            peer_urls: canonical(peer_urls),
            is_learner: *learner,
        };
        let is_new = |member: &&Member| !self.drafts.contains_key(&member.id);
        let member = match op.response() {
            Some(Response::Cluster {
                added: Some(added), ..
            }) => Some(&**added).filter(is_new),
            Some(Response::Cluster { members, .. }) => members
                .iter()
                .filter(is_new)
                .find(|member| fits(Some(peer_urls), &member.peer_urls)),
            _ => None,
        };
        match member {
            Some(member) => self
                .drafts
                .extend(Draft::added(&[addition], op).map(|draft| (member.id, draft))),
            None if may_apply(op) => self.unidentified.push(addition),
            None => {}
        }
    }

    /// Learns from a member list what no request states: names, client URLs, and the IDs of unidentified additions.
    fn observe(&mut self, op: &'a Op<'a>) {
        for member in listed(op).unwrap_or_default() {
            if !self.drafts.contains_key(&member.id) {
                let is_update = matches!(op.request, Request::Cluster(ClusterRequest::Update { id, .. }) if *id == member.id);
                let candidates =
                    Vec::from_iter(self.unidentified.iter().copied().filter(|addition| {
                        addition.op.call <= op.latest()
                            && (is_update || fits(addition.peer_urls, &member.peer_urls))
                    }));
                self.drafts
                    .extend(Draft::added(&candidates, op).map(|draft| (member.id, draft)));
            }
            if let Some(draft) = self.drafts.get_mut(&member.id) {
                draft.first_listed.get_or_insert((op.latest(), member));
                draft.name = draft
                    .name
                    .or(Some(member.name.as_str()).filter(|name| !name.is_empty()));
                draft.client_urls = draft.client_urls.or(member
                    .client_urls
                    .as_deref()
                    .filter(|urls| !urls.is_empty()));
            }
        }
    }

    /// Applies a removal, promotion or update. A rejected retry proves that an earlier attempt took effect.
    fn change(&mut self, op: &'a Op<'a>, leaders: &Leaders<'_>) {
        use ClusterRequest::{Promote, Remove, Update};
        let Request::Cluster(request @ (Remove { id } | Promote { id } | Update { id, .. })) =
            op.request
        else {
            return;
        };
        let Some(draft) = self.drafts.get_mut(id) else {
            return;
        };
        match request {
            Update { peer_urls, .. } => {
                draft.updates.push((op, peer_urls));
                let change = Change::by(op, canonical(peer_urls));
                let mut known = draft.peer_urls.iter();
                let is_carried = known.any(|known| {
                    known.earliest == op.call && known.value == change.value && known.by.is_none()
                });
                draft
                    .peer_urls
                    .extend((may_apply(op) && !is_carried).then_some(change));
            }
            Remove { .. } if may_apply(op) => {
                draft.presence.push(Change::by(op, Presence::Removed))
            }
            Remove { .. } if op.failed_with(is_member_not_found) => {
                let is_retry = draft
                    .presence
                    .iter()
                    .any(|change| change.value == Presence::Removed);
                draft
                    .presence
                    .extend(is_retry.then(|| proven(op, op, Presence::Removed)));
            }
            Promote { .. } if may_apply(op) => {
                // A follower retries a promotion that it forwards, so only the leader's rejection is definite.
                let errors = [
                    is_member_not_found,
                    is_member_not_learner,
                    is_learner_not_ready,
                ];
                if !(errors.into_iter().any(|error| op.failed_with(error)) && leaders.is_leader(op))
                {
                    draft.is_learner.push(Change::by(op, false));
                }
            }
            _ => {}
        }
    }

    /// A member that responds has published its attributes (`serve` in server/embed/serve.go waits for `ReadyNotify`).
    fn note_first_responses(&mut self, run: &Run<'_>, epoch: &Epoch) {
        for op in run.ops[run.traffic().len()..]
            .iter()
            .filter(|op| epoch.contains(op))
        {
            let header = op.response().and_then(Response::header);
            if let Some(draft) = header.and_then(|header| self.drafts.get_mut(&header.member_id)) {
                draft.published_by.get_or_insert(op.latest());
            }
        }
    }
}
