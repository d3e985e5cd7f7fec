//! The checks of a store's guarantees: one module per guarantee, each a pure function of the run.
//!
//! Every check has one shape, `fn check(&Run, earlier: &State, &mut Findings) -> State`. It adds to one collector, and returns the state with which it
//! continues in the next [segment](crate::segments). It reports every violation of its rules, whatever the other checks
//! find; [`judge`](crate::judge) then sets aside those that may be only consequences. An inconclusive check states the
//! reason; a check that does not apply reports [`NotRun`](crate::verdict::Verdict).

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
mod recovers;
mod refused_has_no_effect;
mod serializable;
mod watch;

pub(crate) mod allowed;
mod at_rest;
mod findings;
mod request_kinds;
mod served;

pub use self::converges::why_removed_members_are_uncompared;
use self::findings::Findings;
pub use self::lease::LEASE_EXPIRATION;
pub(crate) use self::lease::{CarriedLeases, find_early_expiry, has_lost_lease};
pub(crate) use self::locks::CarriedLocks;
pub(crate) use self::permitted::may_forbid_only_reads;
pub(crate) use self::process_stays_up::describe_status;
pub use self::process_stays_up::{crash_frames, fatal_message, site as crash_site};
pub use self::recovers::crash_message;
pub use self::refused_has_no_effect::writes_applied_despite_alarm;
pub(crate) use self::request_kinds::find_untested_requests;
pub(crate) use self::watch::CarriedWatches;
pub use crate::history::go_trace::starts_stack;
use crate::run::{Requests, Run, State};
pub use crate::verdict::Guarantee;
use crate::verdict::{CheckReport, FINDINGS_MAX, Verdict};

/// Defines [`CHECKS`]. A row is a guarantee, the name of its algorithm, its module and, if it has any, its carried state.
macro_rules! checks {
    ($($guarantee:ident $engine:literal $module:ident $(-> $state:ident)?;)+) => {
        /// In the order of [`Guarantee::ALL`]. [`crate::judge`] checks linearizability, which needs several engines.
        const CHECKS: &[Check] = &[$(Check {
            guarantee: Guarantee::$guarantee,
            engine: $engine,
            run: |run, findings, _next| $(_next.$state =)? resume(run, findings, $module::check),
        }),+];
    };
}

checks! {
    Durable "last-writer-by-value 1" durable;
    Converges "equal-at-rest 1" converges;
    Watch "events-by-revision 1" watch -> watches;
    Serializable "revisions-by-process 1" serializable;
    Lease "leases-in-real-time 1" lease -> leases;
    Permitted "needs-by-role 2" permitted;
    RefusedHasNoEffect "traced-by-value 1" refused_has_no_effect -> rejected;
    AuthConsistent "auth-probes 1" auth_consistent;
    Membership "members-in-real-time 1" membership;
    Quota "alarms-by-log 2" quota;
    ProcessStaysUp "process-exits 1" process_stays_up;
    Live "serves-within-30s 1" live;
    Errors "causes-by-request 1" errors;
    Headers "counters-by-process 1" headers;
    Locks "holders-by-name 1" locks -> locks;
    Recovers "crash-states 1" recovers;
}

/// The states that the checks of a sealed segment return.
#[derive(Clone, Debug, Default)]
pub(crate) struct Carried {
    pub(crate) watches: CarriedWatches,
    pub(crate) leases: CarriedLeases,
    pub(crate) rejected: Requests,
    pub(crate) locks: CarriedLocks,
}

/// Runs a check with the state that it returned for the previous segment.
fn resume<C: State + Default>(
    run: &Run<'_>,
    findings: &mut Findings,
    check: fn(&Run<'_>, &C, &mut Findings) -> C,
) -> C {
    check(run, run.carried().unwrap_or(&C::default()), findings)
}

struct Check {
    guarantee: Guarantee,
    /// The name of the algorithm, as reports show it.
    engine: &'static str,
    run: fn(&Run<'_>, &mut Findings, &mut Carried),
}

impl Check {
    fn report(&self, run: &Run<'_>, next: &mut Carried) -> CheckReport {
        let report = |run: &Run<'_>, next: &mut Carried| {
            let mut findings = Findings::new(run);
            (self.run)(run, &mut findings, next);
            findings.report(self.guarantee, self.engine)
        };
        let whole = report(run, next);
        // If the cluster served in the end, no request has prevented that.
        if whole.verdict == Verdict::NotRun
            || (self.guarantee, whole.verdict) == (Guarantee::Live, Verdict::Holds)
        {
            return whole;
        }
        let before = |prefix: &Run<'_>| report(prefix, &mut Carried::default());
        run.check_before_unmodelled(self.guarantee, before)
            .unwrap_or(whole)
    }

    /// Whether a request missing from a truncated stream could cause a false violation. For example, a lease whose
    /// revocation was not recorded seems to expire early. The other checks use the final state of the run and detect
    /// missing data themselves.
    fn needs_both_streams(&self) -> bool {
        !self.guarantee.is_of_state() || self.guarantee == Guarantee::Membership
    }
}

/// The reports of all checks with all of their findings, and the checks' states.
pub(crate) fn run_all(run: &Run<'_>) -> (Vec<CheckReport>, Carried) {
    let recorded = run.recorded.whole_part();
    let whole_part = recorded.as_ref().map(|recorded| run.part(recorded));
    let mut next = Carried::default();
    let report = |check: &Check| match &whole_part {
        Some(part) if check.needs_both_streams() => check.report(part, &mut next),
        _ => check.report(run, &mut next),
    };
    (CHECKS.iter().map(report).collect(), next)
}

/// Runs all checks except those of linearizability and limits, in the order of [`Guarantee::ALL`].
pub fn all(run: &Run<'_>) -> Vec<CheckReport> {
    let (mut reports, _) = run_all(run);
    reports
        .iter_mut()
        .for_each(|report| report.truncate(FINDINGS_MAX));
    reports
}

/// Runs the check of one guarantee. Returns `None` for [`Guarantee::Linearizable`] and [`Guarantee::Limits`].
pub fn one(run: &Run<'_>, guarantee: Guarantee) -> Option<CheckReport> {
    let check = CHECKS.iter().find(|check| check.guarantee == guarantee)?;
    let mut report = check.report(run, &mut Carried::default());
    report.truncate(FINDINGS_MAX);
    Some(report)
}
