//! The members with which the next segment of a long run starts.

use std::cmp::Reverse;

use serde::{Deserialize, Serialize};

use super::{Draft, MemberState, Members, Presence, may_apply};
use crate::history::{MemberInfo, Request};
use crate::run::{Class, Run};
use crate::run::{REMEMBERED, Selection};
use crate::state::epochs::Epoch;
use crate::state::leaders::Leaders;
use crate::state::{Change, Window};

/// How many distinct membership changes with an unknown outcome are kept.
const PENDING_MAX: usize = 1000;

/// The completed changes of present and recently removed members. Unresolved requests are kept as precedents.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct CarriedMembers {
    pub(super) founders: Vec<MemberInfo>,
    members: Vec<CarriedMember>,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct CarriedMember {
    id: u64,
    presence: Vec<Change<Presence>>,
    is_learner: Vec<Change<bool>>,
    peer_urls: Vec<Change<Option<Vec<String>>>>,
    published_by: Option<u64>,
    name: Option<String>,
    client_urls: Option<Vec<String>>,
}

impl CarriedMembers {
    /// The members from earlier segments, if `epoch` began in one of them.
    pub(super) fn of<'a>(run: &Run<'a>, epoch: &Epoch) -> Option<&'a Self> {
        run.carried::<Option<Self>>()?
            .as_ref()
            .filter(|_| run.earlier.epoch_start == Some(epoch.start()))
    }

    /// Whether the changes with an unknown outcome are few enough to be kept. If not, later lists are not judged.
    pub(crate) fn can_keep(selection: &Selection<'_>) -> bool {
        let changes = selection
            .ops
            .iter()
            .filter(|op| op.class == Class::Unknown && matches!(op.request, Request::Cluster(_)));
        selection.without_retries(changes.map(|op| op.id)).len() <= PENDING_MAX
    }

    pub(crate) fn after(
        run: &Run<'_>,
        epoch: &Epoch,
        selection: &mut Selection<'_>,
    ) -> Option<Self> {
        let model = Members::of(run, epoch, &Leaders::of(run))?;
        let window = Window::between(selection.since, u64::MAX);
        let (mut kept, mut removed): (Vec<_>, Vec<_>) = model
            .by_id
            .iter()
            .partition(|(_, member)| member.may_be_present(window));
        removed.sort_by_key(|(_, member)| {
            Reverse(
                member
                    .presence
                    .visible(window)
                    .map(|change| change.earliest)
                    .max(),
            )
        });
        kept.extend(removed.into_iter().take(REMEMBERED));

        let mut sources = Vec::from_iter(model.unidentified.iter().map(|addition| addition.op.id));
        for (_, member) in &kept {
            sources.extend(member.presence.sources(window));
            sources.extend(member.is_learner.sources(window));
            sources.extend(member.peer_urls.sources(window));
            for applies in [false, true] {
                let update = member
                    .updates
                    .iter()
                    .rfind(|(op, _)| may_apply(op) == applies);
                selection.keep(update.map(|(op, _)| op.id));
            }
        }
        let sources = selection.without_retries(sources).into_iter();
        let pending = sources.filter(|op| op.class == Class::Unknown);
        selection.keep(pending.map(|op| op.id));
        let members = kept
            .into_iter()
            .map(|(id, member)| CarriedMember::of(*id, member, window.from));
        Some(Self {
            founders: model.founders.to_vec(),
            members: members.collect(),
        })
    }

    pub(super) fn drafts(&self) -> impl Iterator<Item = (u64, Draft<'_>)> {
        self.members
            .iter()
            .map(|member| (member.id, member.draft()))
    }
}

impl CarriedMember {
    fn of(id: u64, member: &MemberState<'_>, since: u64) -> Self {
        let peer_urls = member.peer_urls.completed(since);
        let published = member
            .has_published
            .completed(since)
            .find(|change| change.value);
        Self {
            id,
            presence: member.presence.completed(since).cloned().collect(),
            is_learner: member.is_learner.completed(since).cloned().collect(),
            peer_urls: peer_urls
                .map(|change| change.with(change.value.map(<[_]>::to_vec)))
                .collect(),
            published_by: published.map(|change| change.latest),
            name: member.name.map(str::to_owned),
            client_urls: member.client_urls.map(<[_]>::to_vec),
        }
    }

    fn draft(&self) -> Draft<'_> {
        let peer_urls = self.peer_urls.iter();
        Draft {
            presence: self.presence.clone(),
            is_learner: self.is_learner.clone(),
            peer_urls: peer_urls
                .map(|change| change.with(change.value.as_deref()))
                .collect(),
            published_by: self.published_by,
            name: self.name.as_deref(),
            client_urls: self.client_urls.as_deref(),
            is_carried: true,
            ..Draft::default()
        }
    }
}
