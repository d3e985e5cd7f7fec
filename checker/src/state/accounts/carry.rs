//! Selects the changes of accounts that the next segment of a long run needs.

use serde::{Deserialize, Serialize};

use super::build::may_take_effect;
use super::{Accounts, Fact, Role};
use crate::history::{AuthRequest, Request};
use crate::run::Selection;
use crate::run::{Class, Op, OperationId, Run};
use crate::state::Window;
use crate::verdict::{FindingKind, Judgement};

/// With more distinct changes of unknown outcome than this, the accounts count as unknown.
const PENDING_MAX: usize = 10_000;

/// What the selected changes do not imply about the earlier segments.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub(crate) struct CarriedAccounts {
    /// States before this time are unknown, because changes were dropped.
    pub(super) known_from: u64,
    /// How often the auth revision was certainly incremented, and how often possibly.
    pub(super) certain_increments: u64,
    pub(super) possible_increments: u64,
}

impl CarriedAccounts {
    pub(super) fn of(run: &Run<'_>) -> Self {
        run.carried::<Self>().copied().unwrap_or_default()
    }

    pub(crate) fn after(
        run: &Run<'_>,
        judgement: &Judgement,
        selection: &mut Selection<'_>,
    ) -> Self {
        let accounts = Accounts::of(run);
        let mut next = accounts.carried;
        next.certain_increments += accounts.certain_increments.len() as u64;
        next.possible_increments += accounts.possible_increments.len() as u64;

        let is_change =
            |op: &&&Op<'_>| matches!(op.request, Request::Auth(_)) && may_take_effect(op);
        let changes =
            selection.without_retries(selection.ops.iter().filter(is_change).map(|op| op.id));
        let pending = changes.iter().filter(|op| op.class != Class::Ok);
        let mut needed = Vec::from_iter(pending.map(|op| op.id));
        if needed.len() > PENDING_MAX || has_invalid_change(run, judgement) {
            next.known_from = u64::MAX;
        }
        if next.known_from < u64::MAX {
            needed.extend(accounts.current_changes(&changes, selection.since));
            let needed = selection.without_retries(needed);
            if needed.len() < changes.len() {
                next.known_from = selection.since.max(1);
            }
            selection.keep(needed.iter().map(|op| op.id));
        }
        // These show whether auth was ever enabled, and whether it still is.
        for switch in [AuthRequest::Enable, AuthRequest::Disable].map(Request::Auth) {
            selection.keep_last(1, |op| *op.request == switch && op.class == Class::Ok);
        }
        next
    }
}

/// Whether a change succeeded although it had to fail. Its effect is undefined.
fn has_invalid_change(run: &Run<'_>, judgement: &Judgement) -> bool {
    let findings = judgement.checks.iter().flat_map(|check| &check.findings);
    findings
        .filter(|finding| finding.finding_kind() == Some(FindingKind::AuthAccepted))
        .flat_map(|finding| finding.cited().filter_map(|id| run.op(id)))
        .any(|op| matches!(op.request, Request::Auth(_)))
}

impl Accounts<'_> {
    /// The requests that determine the states from `since` on. A fact that is false throughout needs none.
    fn current_changes(&self, changes: &[&Op<'_>], since: u64) -> Vec<OperationId> {
        let window = Window::between(since, u64::MAX);
        let is_live = |fact: &Fact| fact.may(window, |truth| truth.is_possible());
        let mut ids = Vec::from_iter(self.enabled.sources(window));
        let mut facts = Vec::new();
        for user in self.users.values() {
            facts.extend(user.roles.values().chain([&user.exists]));
            if is_live(&user.exists) {
                ids.extend(user.password.sources(window));
                ids.extend(user.is_passwordless.sources(window));
            }
        }
        for (
            name,
            Role {
                exists,
                permissions,
            },
        ) in &self.roles
        {
            facts.extend(
                permissions
                    .iter()
                    .map(|held| &held.is_granted)
                    .chain([exists]),
            );
            // A permission may stay repeated after the other range with its key is revoked.
            for held in permissions
                .iter()
                .filter(|held| held.may_repeat && is_live(&held.is_granted))
            {
                let revocation = changes.iter().rfind(|op| {
                    matches!(op.request, Request::Auth(AuthRequest::RoleRevokePermission { role, key, range_end })
                        if role == name && key == held.key && range_end != held.range_end)
                });
                ids.extend(revocation.map(|op| op.id));
            }
        }
        let live = facts.into_iter().filter(|fact| is_live(fact));
        ids.extend(live.flat_map(|fact| fact.sources(window)));
        ids
    }
}
