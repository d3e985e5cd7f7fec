//! Limits the checks of a run in which a client sent a request that the history cannot represent, such as a Lock call
//! without a lease.
//!
//! Such a request can explain a later response that would otherwise be a violation. An affected check therefore gets only
//! the records before the request, and does not apply unless they violate it.

use super::Run;
use crate::history::words::moment;
use crate::history::{ClientEventKind, ReadError};
use crate::verdict::{CheckReport, Coverage, Finding, Guarantee, Verdict};

impl Run<'_> {
    /// Runs `check` on the records before the first unmodelled request that affects a guarantee; `None` if there is none.
    pub(crate) fn check_before_unmodelled(
        &self,
        guarantee: Guarantee,
        check: impl FnOnce(&Run<'_>) -> CheckReport,
    ) -> Option<CheckReport> {
        let requests = self
            .client_events()
            .filter_map(|record| match &record.event {
                ClientEventKind::Unmodelled { what, affects }
                    if guarantee.is_limited_by(*affects) =>
                {
                    Some((record.at, what))
                }
                _ => None,
            });
        let (at, what) = requests.min_by_key(|(at, _)| *at)?;
        let mut recorded = self.recorded.until(at);
        let why = "a later request is not in the history";
        recorded.history.trouble = Some(ReadError::Early { why });
        let mut report = check(&self.part(&recorded));
        // Liveness is judged at the end, so its violations are never among these records.
        if report.verdict != Verdict::Violated || guarantee == Guarantee::Live {
            report.summary = format!(
                "not judged: a client used {what} at {}, which gauntlet does not model",
                moment(at)
            );
            report.findings = vec![Finding::new(&report.summary, vec![])];
            (report.verdict, report.rest) = (Verdict::NotRun, None);
            (report.findings_omitted, report.coverage) = (0, Coverage::default());
        }
        Some(report)
    }
}
