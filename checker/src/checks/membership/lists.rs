//! Compares the member list in a response with the model.

use super::{Mismatch, Model, role};
use crate::history::words::printable;
use crate::history::{ClusterRequest, Member, Purpose, Request, Response};
use crate::run::{Class, Op, OptionalRule};
use crate::state::Window;
use crate::state::members::{MemberState, Presence, canonical, fits};
use crate::verdict::FindingKind;

impl Model<'_> {
    /// The states that a response may list; `None` if there is no bound.
    ///
    /// A change returns the list as of its own entry (`apply` in server.go). MemberList reads local state, after a
    /// barrier if it is `linearizable`; 3.4 ignores that option (`MemberList` in api/v3rpc/member.go).
    pub(super) fn list_window(&self, op: &Op<'_>) -> Option<Window> {
        let window = Window::linearizable(op);
        match op.request {
            // The harness reads the final lists after a barrier of its own.
            _ if op.purpose == Some(Purpose::MemberLists) => Some(window),
            _ if !self.is_exact() => None,
            Request::Cluster(ClusterRequest::List { linearizable: true })
                if self.run.applies(OptionalRule::LinearizableLists) =>
            {
                Some(window)
            }
            // Without a barrier, the member may still be replaying its WAL.
            Request::Cluster(ClusterRequest::List { .. }) => {
                self.local_window(op).filter(|window| window.from > 0)
            }
            _ => Some(Window {
                request: None,
                applied: Some(op.id),
                ..window
            }),
        }
    }

    pub(super) fn judge_list(&self, op: &Op<'_>, list: &[Member], window: Window) -> Vec<Mismatch> {
        let wrong = list
            .iter()
            .filter_map(|member| Some(self.judge_member(member, window)?.concerning(member.id)));
        let mut mismatches = Vec::from_iter(wrong.chain(self.find_missing(list, window)));
        if mismatches.is_empty() && self.is_exact() {
            mismatches.extend(
                self.judge_order(list)
                    .or_else(|| self.judge_added(op, list)),
            );
        }
        mismatches
    }

    fn find_missing(&self, list: &[Member], window: Window) -> Option<Mismatch> {
        let missing = |name: &str| {
            Mismatch::new(
                FindingKind::Missing,
                "",
                format!("does not list {name}, which is a member"),
            )
        };
        let mut without_id = self
            .members
            .founders
            .iter()
            .filter(|founder| founder.id == 0);
        if let Some(founder) =
            without_id.find(|founder| list.iter().all(|member| member.name != founder.name))
        {
            return Some(missing(&founder.name));
        }
        let mut unlisted = self
            .members
            .by_id
            .iter()
            .filter(|(id, _)| list.iter().all(|member| member.id != **id));
        let (id, _) = unlisted.find(|(_, state)| !state.may_be_absent(window))?;
        Some(missing(&self.members.label(*id)).concerning(*id))
    }

    fn judge_member(&self, member: &Member, window: Window) -> Option<Mismatch> {
        let label = || self.members.label(member.id);
        let state = self.members.by_id.get(&member.id);
        let Some(state) = state.filter(|state| {
            state
                .presence
                .may(window, |presence| *presence != Presence::NotAdded)
        }) else {
            let mut founders = self.members.founders.iter();
            if founders.any(|founder| founder.id == 0 && founder.name == member.name)
                || !self.is_exact()
            {
                return None;
            }
            return Some(Mismatch::new(
                FindingKind::NeverAdded,
                "",
                format!("lists {}, which does not belong to the cluster", label()),
            ));
        };
        if !state.may_be_present(window) {
            return Some(Mismatch::new(
                FindingKind::Removed,
                "",
                format!("lists {}, which was removed", label()),
            ));
        }
        if !state
            .is_learner
            .may(window, |is_learner| *is_learner == member.learner)
        {
            let field = if !member.learner && state.was_updated(window) {
                "updated_learner"
            } else {
                ""
            };
            let predicate = format!(
                "lists {} as {}, and it is {}",
                label(),
                role(member.learner),
                role(!member.learner)
            );
            return Some(Mismatch::new(FindingKind::Role, field, predicate));
        }
        let (field, how) = self
            .find_wrong_attribute(member, state, window)
            .filter(|_| self.is_exact())?;
        Some(Mismatch::new(
            FindingKind::MemberAttribute,
            field,
            format!("lists {} {}", label(), printable(&how)),
        ))
    }

    /// Peer URLs change only with MemberUpdate. A member sets its name and client URLs when it starts (`publishV3` in
    /// server.go; `publish` before 3.6); the initial members have their names from the beginning.
    fn find_wrong_attribute(
        &self,
        member: &Member,
        state: &MemberState<'_>,
        window: Window,
    ) -> Option<(&'static str, String)> {
        let urls = &member.peer_urls;
        if !state
            .peer_urls
            .may(window, |expected| fits(*expected, urls))
        {
            let mut rejected = state
                .updates
                .iter()
                .filter(|(op, _)| op.class == Class::Definite && op.call <= window.until);
            return Some(
                if rejected.any(|(_, rejected)| fits(Some(rejected), urls)) {
                    (
                        "rejected_peer_urls",
                        format!("with the peer URLs of a rejected update, {urls:?}"),
                    )
                } else {
                    (
                        "peer_urls",
                        format!("with the peer URLs {urls:?}, contrary to earlier responses"),
                    )
                },
            );
        }
        let may_be_blank = state
            .has_published
            .may(window, |has_published| !has_published);
        match (member.name.as_str(), state.name) {
            ("", _) if !may_be_blank => {
                return Some(("name", "without a name, although it has started".into()));
            }
            (name, Some(first)) if !name.is_empty() && name != first => {
                return Some((
                    "name",
                    format!("with the name {name:?}, and it was listed as {first:?} before"),
                ));
            }
            _ => {}
        }
        let may_move = || !self.run.applies(OptionalRule::ClientUrls);
        match member.client_urls.as_deref()? {
            [] => (!may_be_blank).then(|| {
                (
                    "client_urls",
                    "without client URLs, although it has started".into(),
                )
            }),
            urls => (!fits(state.client_urls, urls) && !may_move()).then(|| {
                (
                    "client_urls",
                    format!("with the client URLs {urls:?}, contrary to earlier responses"),
                )
            }),
        }
    }

    /// Source: `Members` in api/membership/cluster.go.
    fn judge_order(&self, list: &[Member]) -> Option<Mismatch> {
        let misplaced = &list.windows(2).find(|pair| pair[0].id >= pair[1].id)?[1];
        let occurs_twice =
            |member: &&Member| list.iter().filter(|other| other.id == member.id).count() > 1;
        let repeated = list.iter().find(occurs_twice);
        let id = repeated.unwrap_or(misplaced).id;
        let is_repeated = repeated.is_some();
        let how = if is_repeated {
            "twice"
        } else {
            "after a member with a higher ID"
        };
        let predicate = format!("lists {} {how}", self.members.label(id));
        let mismatch = Mismatch::new(FindingKind::MemberOrder, "", predicate);
        Some(mismatch.observed_if(!is_repeated, "A member list is sorted by ID."))
    }

    /// MemberAdd returns the new member as requested and not yet started, both by itself and in the list (`MemberAdd`
    /// in api/v3rpc/member.go).
    fn judge_added(&self, op: &Op<'_>, list: &[Member]) -> Option<Mismatch> {
        let (
            Request::Cluster(ClusterRequest::Add { peer_urls, .. }),
            Response::Cluster { added, .. },
        ) = (op.request, op.response()?)
        else {
            return None;
        };
        let is_new = |member: &Member| {
            fits(canonical(peer_urls), &member.peer_urls)
                && member.name.is_empty()
                && member.client_urls.as_ref().is_none_or(Vec::is_empty)
                && added.as_deref().is_none_or(|added| added == member)
        };
        let predicate =
            "acknowledged a MemberAdd, but did not return the new member as it was requested";
        (!list.iter().any(is_new))
            .then(|| Mismatch::new(FindingKind::MemberAttribute, "added", predicate.into()))
    }
}
