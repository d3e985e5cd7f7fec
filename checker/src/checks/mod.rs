//! The checks of a store's guarantees: one module per guarantee, each a pure function of the run.
//!
//! Every check reports all of its findings, independently of the others. An inconclusive check states the reason; a
//! check that does not apply reports [`NotRun`](crate::verdict::Verdict).

mod auth_consistent;
mod converges;
mod durable;
mod errors;
mod headers;
mod lease;
mod live;
mod locks;
mod membership;
mod permitted;
mod process_stays_up;
mod quota;
mod refused_has_no_effect;
mod serializable;
mod watch;

mod at_rest;
mod findings;
mod served;
mod single_history;

pub(crate) use self::at_rest::in_range;
use self::findings::CheckResult;
pub(crate) use self::headers::{discount_wrong_data, select_counters};
pub(crate) use self::lease::CarriedLeases;
pub(crate) use self::locks::CarriedLocks;
pub(crate) use self::permitted::{discount_diverged_accounts, may_forbid_only_reads};
pub(crate) use self::refused_has_no_effect::unseen_rejected_writes;
pub(crate) use self::watch::CarriedWatches;
use crate::run::Run;
use crate::verdict::CheckReport;
pub use crate::verdict::Guarantee;

/// The checks, in the order of [`Guarantee::ALL`]. [`crate::judge`] checks linearizability, which needs several engines.
#[rustfmt::skip]
const CHECKS: &[Check] = &[
    Check { guarantee: Guarantee::Durable, engine: "last-writer-by-value 1", judge: durable::judge },
    Check { guarantee: Guarantee::Converges, engine: "equal-at-rest 1", judge: converges::judge },
    Check { guarantee: Guarantee::Watch, engine: "events-by-revision 1", judge: watch::judge },
    Check { guarantee: Guarantee::Serializable, engine: "revisions-by-process 1", judge: serializable::judge },
    Check { guarantee: Guarantee::Lease, engine: "leases-in-real-time 1", judge: lease::judge },
    Check { guarantee: Guarantee::Permitted, engine: "needs-by-role 2", judge: permitted::judge },
    Check { guarantee: Guarantee::RefusedHasNoEffect, engine: "traced-by-value 1", judge: refused_has_no_effect::judge },
    Check { guarantee: Guarantee::AuthConsistent, engine: "auth-probes 1", judge: auth_consistent::judge },
    Check { guarantee: Guarantee::Membership, engine: "members-in-real-time 1", judge: membership::judge },
    Check { guarantee: Guarantee::Quota, engine: "alarms-by-log 2", judge: quota::judge },
    Check { guarantee: Guarantee::ProcessStaysUp, engine: "process-exits 1", judge: process_stays_up::judge },
    Check { guarantee: Guarantee::Live, engine: "serves-within-30s 1", judge: live::judge },
    Check { guarantee: Guarantee::Errors, engine: "causes-by-request 1", judge: errors::judge },
    Check { guarantee: Guarantee::Headers, engine: "counters-by-process 1", judge: headers::judge },
    Check { guarantee: Guarantee::Locks, engine: "holders-by-name 1", judge: locks::judge },
];

struct Check {
    guarantee: Guarantee,
    /// The name of the algorithm, as reports show it.
    engine: &'static str,
    judge: fn(&Run<'_>) -> CheckResult,
}

impl Check {
    fn report(&self, run: &Run<'_>) -> CheckReport {
        (self.judge)(run).report(self.guarantee, self.engine)
    }

    /// Whether a request missing from a truncated stream could cause a false violation. For example, a lease whose
    /// revocation was not recorded seems to expire early. The other checks use the final state of the run and detect
    /// missing data themselves.
    fn needs_both_streams(&self) -> bool {
        use Guarantee as G;
        matches!(
            self.guarantee,
            G::Watch
                | G::Serializable
                | G::Lease
                | G::Locks
                | G::Permitted
                | G::Membership
                | G::Quota
                | G::Errors
                | G::Headers
        )
    }
}

/// Runs all checks except those of linearizability and limits, in the order of [`Guarantee::ALL`].
pub fn all(run: &Run<'_>) -> Vec<CheckReport> {
    let recorded = run.recorded.whole_part();
    let whole_part = recorded.as_ref().map(|recorded| run.part(recorded));
    let report = |check: &Check| match &whole_part {
        Some(part) if check.needs_both_streams() => check.report(part),
        _ => check.report(run),
    };
    CHECKS.iter().map(report).collect()
}

/// Runs the check of one guarantee. Returns `None` for [`Guarantee::Linearizable`] and [`Guarantee::Limits`].
pub fn one(run: &Run<'_>, guarantee: Guarantee) -> Option<CheckReport> {
    let check = CHECKS.iter().find(|check| check.guarantee == guarantee)?;
    Some(check.report(run))
}
