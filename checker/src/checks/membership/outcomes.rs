//! A membership change or MoveLeader fails only with a possible cause, and succeeds only without a certain one.
//!
//! Source: `ValidateConfigurationChange` in api/membership/cluster.go, which runs in the order of the Raft log, and
//! `mayAddMember`, `mayRemoveMember`, `mayPromoteMember` and `MoveLeader` in server.go, which read local state.

use std::ops::RangeInclusive;

use api::errors;

use super::{Mismatch, Model};
use crate::history::ClusterRequest::{Add, Promote, Remove, Update};
use crate::history::MaintenanceRequest::MoveLeader;
use crate::history::Request::{Cluster, Maintenance};
use crate::history::words::{Detail, request};
use crate::run::{Class, Op, OptionalRule, error_text};
use crate::state::Window;
use crate::state::members::{MemberState, PeerUrls, canonical, fits};
use crate::verdict::FindingKind;

const DEFAULT_LEARNERS: &str = "By default, a cluster may have one learner.";
const WITHIN_LEARNER_LIMIT: &str = "it stays within the limit on learners";
const ABOVE_LEARNER_LIMIT: &str = "it exceeds the limit on learners";

impl<'a> Model<'a> {
    pub(super) fn judge_error(&self, op: &Op<'_>) -> Option<Mismatch> {
        if op.class == Class::Ok {
            return None;
        }
        let why = self.refute_error(op)?;
        let predicate = format!(
            "rejected \"{}\" with {}, although {why}",
            request(op.request, Detail::SHORT),
            error_text(op.outcome?)
        );
        Some(Mismatch {
            subject: target(op),
            ..Mismatch::new(FindingKind::MembershipError, "", predicate)
                .observed_if(why == WITHIN_LEARNER_LIMIT, DEFAULT_LEARNERS)
        })
    }

    pub(super) fn judge_success(&self, op: &Op<'_>) -> Option<Mismatch> {
        op.response()?;
        let why = self.refute_success(op)?;
        let predicate = format!(
            "accepted \"{}\", although {why}",
            request(op.request, Detail::SHORT)
        );
        Some(Mismatch {
            subject: target(op),
            ..Mismatch::new(FindingKind::MembershipSuccess, "", predicate)
                .observed_if(why == ABOVE_LEARNER_LIMIT, DEFAULT_LEARNERS)
        })
    }

    /// The reason why a request cannot have failed with its error.
    fn refute_error(&self, op: &Op<'_>) -> Option<&'static str> {
        let window = Window::linearizable(op);
        let member = |id| self.members.by_id.get(id);
        let not_found = op.failed_with(errors::is_member_not_found);
        let (is_possible, why) = match op.request {
            Cluster(Remove { id } | Update { id, .. }) if not_found => {
                (member(id)?.may_be_absent(window), "the member exists")
            }
            Cluster(Promote { id }) if not_found => (
                member(id)?.may_be_absent(self.leader_window(op)?),
                "the member exists",
            ),
            Cluster(Promote { id }) if op.failed_with(errors::is_member_not_learner) => {
                let (member, window) = (member(id)?, self.leader_window(op)?);
                (
                    member.may_act_as_voter(window) || member.may_be_absent(window),
                    "the member is a learner",
                )
            }
            // A member's ID is a hash of its peer URLs and the current second.
            Cluster(Add { peer_urls, .. })
                if not_found || op.failed_with(errors::is_member_exists) =>
            {
                let so_far = Window { from: 0, ..window };
                (
                    self.may_have_urls(op, so_far, |urls| fits(canonical(peer_urls), urls)),
                    "no member ever had these URLs",
                )
            }
            Cluster(Add { peer_urls, .. } | Update { peer_urls, .. })
                if op.failed_with(errors::is_peer_url_exists) =>
            {
                let wanted = canonical(peer_urls)?;
                (
                    self.may_have_urls(op, window, |urls| overlap(urls, wanted)),
                    "no other member has these URLs",
                )
            }
            Cluster(Add { peer_urls, .. } | Update { peer_urls, .. })
                if op.failed_with(errors::is_bad_member_urls) =>
            {
                (canonical(peer_urls).is_none(), "the URLs are valid")
            }
            Cluster(Add { learner, .. }) if op.failed_with(errors::is_too_many_learners) => {
                let is_full = self.count_learners(op).end() >= self.max_learners().start();
                (*learner && is_full, WITHIN_LEARNER_LIMIT)
            }
            Cluster(Add { .. } | Remove { .. })
                if op.failed_with(errors::is_not_enough_started) =>
            {
                (
                    self.may_lack_started_voters(self.local_window(op)?),
                    "all members have started",
                )
            }
            // The arms above cover every call that can return these errors.
            Cluster(_)
                if [
                    errors::is_bad_member_urls,
                    errors::is_peer_url_exists,
                    errors::is_member_exists,
                    errors::is_too_many_learners,
                    errors::is_member_not_learner,
                ]
                .into_iter()
                .any(|is_error| op.failed_with(is_error)) =>
            {
                (false, "that error does not apply to this call")
            }
            Maintenance(MoveLeader { .. }) if op.failed_with(errors::is_not_leader) => {
                (!self.leaders.is_leader(op), "it was the leader")
            }
            Maintenance(MoveLeader { target }) if op.failed_with(errors::is_bad_transferee) => {
                let (member, window) = (member(target)?, self.local_window(op)?);
                (
                    member.may_be_absent(window) || member.may_be_learner(window),
                    "the target is a voter",
                )
            }
            _ => return None,
        };
        (!is_possible).then_some(why)
    }

    /// The reason why a request had to fail.
    fn refute_success(&self, op: &Op<'_>) -> Option<&'static str> {
        let window = match op.request {
            Maintenance(_) => self.local_window(op)?,
            _ => Window::linearizable(op),
        };
        let member = target(op).and_then(|id| self.members.by_id.get(&id));
        let may_exist = match member {
            Some(member) => member.may_be_present(window),
            None => {
                self.members.unidentified(window).next().is_some()
                    || self.members.founders.iter().any(|founder| founder.id == 0)
            }
        };
        match op.request {
            _ if target(op).is_some() && !may_exist => Some("there is no such member"),
            Cluster(Promote { .. }) if !member?.may_be_learner(window) => {
                Some("the member is a voter")
            }
            Cluster(Add { peer_urls, .. }) if peer_urls.is_empty() => Some("it has no URL"),
            Cluster(Add { peer_urls, .. } | Update { peer_urls, .. })
                if self.is_taken(op, peer_urls) =>
            {
                Some("another member has one of these URLs")
            }
            Cluster(Add { learner: true, .. })
                if self.count_learners(op).start() >= self.max_learners().end() =>
            {
                Some(ABOVE_LEARNER_LIMIT)
            }
            Maintenance(MoveLeader { .. }) if !member?.may_act_as_voter(window) => {
                Some("the target is a learner")
            }
            Maintenance(MoveLeader { target }) => {
                let (receiver, leader) = self.leaders.during(op)?;
                if receiver != leader {
                    return Some("it was not the leader");
                }
                (leader != *target).then_some("the leader did not change")
            }
            _ => None,
        }
    }

    /// The states in which the leader may have checked a promotion. A follower forwards the request to a leader whose
    /// state may be of any age, and its retry may see the effect of its first attempt (`PromoteMember` in server.go).
    fn leader_window(&self, op: &Op<'_>) -> Option<Window> {
        if self.leaders.is_leader(op) {
            return self.local_window(op);
        }
        (self.epoch.start() == 0).then_some(Window::between(0, op.ret?))
    }

    /// All members but the one that the request names.
    fn others(&self, op: &Op<'_>) -> impl Iterator<Item = &MemberState<'a>> {
        let target = target(op);
        self.members
            .by_id
            .iter()
            .filter(move |(id, _)| Some(**id) != target)
            .map(|(_, member)| member)
    }

    /// Whether another member may have had peer URLs that pass `test`.
    fn may_have_urls(&self, op: &Op<'_>, window: Window, test: impl Fn(&[String]) -> bool) -> bool {
        let passes = |urls: &PeerUrls<'_>| urls.is_none_or(&test);
        self.others(op)
            .any(|member| member.may_be_present(window) && member.peer_urls.may(window, passes))
            || self
                .members
                .unidentified(window)
                .any(|addition| passes(&addition.peer_urls))
    }

    /// Whether another member certainly had one of these URLs.
    fn is_taken(&self, op: &Op<'_>, wanted: &[String]) -> bool {
        let window = Window::linearizable(op);
        let is_free = |urls: &PeerUrls<'_>| urls.is_none_or(|urls| !overlap(urls, wanted));
        self.others(op)
            .any(|member| !member.may_be_absent(window) && !member.peer_urls.may(window, is_free))
    }

    /// The possible numbers of learners when a request was applied.
    fn count_learners(&self, op: &Op<'_>) -> RangeInclusive<usize> {
        let window = Window::linearizable(op);
        let certain = self
            .others(op)
            .filter(|member| !member.may_be_absent(window) && !member.may_act_as_voter(window));
        let possible = self
            .others(op)
            .filter(|member| member.may_be_present(window) && member.may_be_learner(window));
        let unidentified = self
            .members
            .unidentified(window)
            .filter(|addition| addition.is_learner);
        certain.count()..=possible.count() + unidentified.count()
    }

    /// The possible limits on learners: 1, unless `--max-learners` may have changed it.
    fn max_learners(&self) -> RangeInclusive<usize> {
        let may_differ = !self.run.applies(OptionalRule::LearnerLimit);
        if may_differ { 0..=usize::MAX } else { 1..=1 }
    }

    /// Source: `IsReadyToAddVotingMember` and `IsReadyToRemoveVotingMember` in api/membership/cluster.go. Two voters
    /// suffice for any change if all members have started.
    fn may_lack_started_voters(&self, window: Window) -> bool {
        let members = || self.members.by_id.values();
        let voters = members()
            .filter(|member| !member.may_be_absent(window) && !member.may_be_learner(window));
        voters.count() < 2
            || self.members.unidentified(window).next().is_some()
            || members().any(|member| {
                member.may_be_present(window)
                    && member
                        .has_published
                        .may(window, |has_published| !has_published)
            })
    }
}

/// The member that a request names.
fn target(op: &Op<'_>) -> Option<u64> {
    match op.request {
        Cluster(Remove { id } | Promote { id } | Update { id, .. })
        | Maintenance(MoveLeader { target: id }) => Some(*id),
        _ => None,
    }
}

fn overlap(urls: &[String], others: &[String]) -> bool {
    urls.iter().any(|url| others.contains(url))
}
