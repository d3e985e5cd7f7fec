//! Restricts the checks of a run in which a client sent a request that the history cannot represent, such as a Lock
//! call without a lease.
//!
//! Such a request can explain a later response that would otherwise be a violation. An affected check therefore
//! reports only violations that occurred before the request, and otherwise does not apply.

use crate::checks;
use crate::history::words::moment;
use crate::history::{ClientEventKind, ReadError, UnmodelledEffect};
use crate::run::Run;
use crate::verdict::{CheckReport, Coverage, Finding, Guarantee, Verdict};

impl Guarantee {
    /// Whether a request with this effect can make the guarantee's check report a false violation.
    pub fn is_limited_by(self, effect: UnmodelledEffect) -> bool {
        use Guarantee as G;
        match effect {
            UnmodelledEffect::Nothing => false,
            UnmodelledEffect::Renewals => self == G::Lease,
            UnmodelledEffect::Keys => {
                matches!(
                    self,
                    G::Linearizable | G::Durable | G::Watch | G::Lease | G::Locks | G::Errors
                )
            }
            UnmodelledEffect::Availability => self == G::Live,
            UnmodelledEffect::Anything => {
                !matches!(self, G::Converges | G::Serializable | G::ProcessStaysUp)
            }
        }
    }
}

/// The first client request that the history cannot represent and that affects a guarantee. The guarantee can be
/// checked only up to this request.
pub(super) struct Limit<'a> {
    at: u64,
    what: &'a str,
}

impl<'a> Limit<'a> {
    pub(super) fn of(run: &Run<'a>, guarantee: Guarantee) -> Option<Self> {
        let limits = run
            .client_events()
            .filter_map(|record| match &record.event {
                ClientEventKind::Unmodelled { what, affects }
                    if guarantee.is_limited_by(*affects) =>
                {
                    let at = record.at;
                    Some(Self { at, what })
                }
                _ => None,
            });
        limits.min_by_key(|limit| limit.at)
    }

    /// Runs `check` on the part of the run that precedes the unmodelled request.
    pub(super) fn check_before<T>(&self, run: &Run<'_>, check: impl FnOnce(&Run<'_>) -> T) -> T {
        let mut recorded = run.recorded.until(self.at);
        let why = "a later request is not in the history";
        recorded.history.trouble = Some(ReadError::Early { why });
        check(&run.part(&recorded))
    }

    /// Marks a check as not run, and names the unmodelled request as the reason.
    fn mark_not_judged(&self, report: &mut CheckReport) {
        report.verdict = Verdict::NotRun;
        report.rest = None;
        report.summary = format!(
            "not judged: a client used {} at {}, which gauntlet does not model",
            self.what,
            moment(self.at)
        );
        report.findings = vec![Finding::new(&report.summary, vec![])];
        report.findings_omitted = 0;
        report.coverage = Coverage::default();
    }
}

/// Revises the reports of checks that an unmodelled request affects: violations from before the request are kept, and
/// most other results become "not run". The linearizability report must already cover only the time before the request.
pub(super) fn limit_reports(run: &Run<'_>, reports: &mut [CheckReport]) {
    for report in reports {
        let guarantee = report.guarantee;
        let Some(limit) = Limit::of(run, guarantee) else {
            continue;
        };
        let stands = match guarantee {
            Guarantee::Linearizable => report.verdict == Verdict::Violated,
            Guarantee::Watch
            | Guarantee::Lease
            | Guarantee::Locks
            | Guarantee::Errors
            | Guarantee::Permitted => {
                let before = limit.check_before(run, |prefix| checks::one(prefix, guarantee));
                if let Some(before) = before {
                    *report = before;
                }
                report.verdict == Verdict::Violated
            }
            // If the cluster served in the end, no request has prevented that.
            Guarantee::Live => report.verdict == Verdict::Holds,
            _ => report.verdict == Verdict::NotRun,
        };
        if !stands {
            limit.mark_not_judged(report);
        }
    }
}
