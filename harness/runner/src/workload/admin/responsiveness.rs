//! Shortens the timeouts of requests to voters that did not recover, so that reading the final state takes seconds.

use std::collections::BTreeMap;
use std::time::Duration;

use checker::history::{MaintenanceRequest, Request};

use super::Admin;

/// The timeout of a request that will almost certainly get no response.
const HOPELESS_LIMIT: Duration = Duration::from_millis(200);

/// The timeout of a request that a member can respond to without a quorum, unless it is deadlocked.
const LOCAL_LIMIT: Duration = Duration::from_secs(2);

/// How a voting member that failed the liveness probes responds to requests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Responsiveness {
    /// The member rejects requests promptly.
    Rejects,
    /// The member responds to Status, but requests that need a quorum time out.
    LocalOnly,
    /// Even Status times out.
    Silent,
}

impl Admin {
    pub(crate) fn set_failed_liveness(&self, voters: BTreeMap<String, Responsiveness>) {
        self.failed_liveness.get_or_init(|| voters);
    }

    /// Whether a running voter failed the liveness probes. Retrying a request is then pointless.
    pub(crate) fn has_failed_liveness(&self) -> bool {
        self.failed_liveness.get().is_some()
    }

    /// Whether the member's liveness probes timed out.
    pub(crate) fn is_stuck(&self, member: &str) -> bool {
        let responsiveness = self.responsiveness(member);
        responsiveness.is_some_and(|responsiveness| responsiveness != Responsiveness::Rejects)
    }

    fn responsiveness(&self, member: &str) -> Option<Responsiveness> {
        self.failed_liveness.get()?.get(member).copied()
    }

    /// The timeout of a request to a stuck member; `None` for other members.
    pub(super) fn shortened_limit(&self, member: &str, request: &Request) -> Option<Duration> {
        let is_local = match request {
            Request::Range(range) => range.serializable,
            Request::Maintenance(
                MaintenanceRequest::Status | MaintenanceRequest::HashKv { .. },
            ) => true,
            _ => false,
        };
        match self.responsiveness(member)? {
            Responsiveness::Rejects => None,
            Responsiveness::LocalOnly if is_local => Some(LOCAL_LIMIT),
            Responsiveness::LocalOnly | Responsiveness::Silent => Some(HOPELESS_LIMIT),
        }
    }
}
