//! A member acts as a learner exactly while it is one.
//!
//! Source: `newUnaryInterceptor` in api/v3rpc/interceptor.go and `Status` in api/v3rpc/maintenance.go. Both read the
//! member's local state.

use api::errors::is_learner;
use hashbrown::HashMap;

use super::{Mismatch, Model, role};
use crate::history::{MaintenanceRequest, Request, Response};
use crate::run::{Class, Op};
use crate::state::Window;
use crate::state::members::Presence;
use crate::verdict::FindingKind;

pub(super) struct Learners<'a> {
    model: &'a Model<'a>,
    /// Whether any member of the epoch was ever a learner.
    exist: bool,
    /// Each member's last Status response that showed it as a voter.
    voter_statuses: HashMap<&'a str, &'a Op<'a>>,
}

impl<'a> Learners<'a> {
    pub(super) fn of(model: &'a Model<'a>) -> Self {
        let exist = model
            .members
            .by_id
            .values()
            .any(|member| member.may_be_learner(Window::between(0, u64::MAX)));
        Self {
            model,
            exist,
            voter_statuses: HashMap::new(),
        }
    }

    pub(super) fn judge(&mut self, op: &'a Op<'a>) -> Option<Mismatch> {
        let kind = || op.request.kind();
        if op.class != Class::Ok {
            let is_wrong = op.failed_with(is_learner)
                && (is_served_by_learners(op.request) || !self.may_be(op, true)?);
            return is_wrong.then(|| {
                let why = if is_served_by_learners(op.request) {
                    "learners must serve it"
                } else {
                    "it is a voter"
                };
                let predicate = format!(
                    "rejected a {} request as not supported for learners, although {why}",
                    kind()
                );
                Mismatch::new(FindingKind::MembershipError, "learner", predicate)
            });
        }
        if let Request::Maintenance(_) = op.request
            && let Some(Response::Status(status)) = op.response()
        {
            if !self.may_be(op, status.learner)? {
                let predicate = format!(
                    "reports itself as {}, and it is {}",
                    role(status.learner),
                    role(!status.learner)
                );
                return Some(Mismatch::new(FindingKind::Role, "status", predicate));
            }
            if self.exist && !status.learner && self.model.members.receiver(op).is_some() {
                self.voter_statuses.insert(op.member, op);
            }
        }
        (self.exist && needs_voter(op.request) && !self.may_be(op, false)?).then(|| {
            let predicate = format!("served a {} request, although it is a learner", kind());
            Mismatch::new(FindingKind::MembershipSuccess, "learner", predicate)
        })
    }

    /// Whether the member that received a request may have regarded itself as a learner, or as not being one.
    fn may_be(&self, op: &Op<'_>, learner: bool) -> Option<bool> {
        if !learner && !self.exist {
            return Some(true);
        }
        let member = self.model.members.receiver(op)?;
        if learner {
            return Some(
                member.may_be_learner(self.model.local_window(op)?)
                    && !self.has_reported_promotion(op),
            );
        }
        let so_far = Window {
            from: 0,
            ..Window::linearizable(op)
        };
        Some(
            member.may_act_as_voter(so_far)
                || member
                    .presence
                    .may(so_far, |presence| *presence == Presence::Removed),
        )
    }

    /// Whether the same process had already reported itself as a voter. A voter never becomes a learner.
    fn has_reported_promotion(&self, op: &Op<'_>) -> bool {
        self.voter_statuses.get(op.member).is_some_and(|status| {
            status.latest() < op.call
                && self
                    .model
                    .run
                    .local_windows()
                    .is_same_process(status.call, op)
        })
    }
}

/// Source: `isRPCSupportedForLearner` in api/v3rpc/util.go.
fn is_served_by_learners(request: &Request) -> bool {
    match request {
        Request::Range(range) => range.serializable && !range.stream,
        _ => matches!(request, Request::Maintenance(MaintenanceRequest::Status)),
    }
}

/// Whether a request needs consensus. Releases differ in the other requests that a learner serves.
fn needs_voter(request: &Request) -> bool {
    match request {
        Request::Range(range) => !range.serializable,
        Request::Compact { .. }
        | Request::LeaseGrant { .. }
        | Request::LeaseRevoke { .. }
        | Request::Auth(_) => true,
        _ => request.writes(),
    }
}
