//! Keeps problems of the test machine from being reported as violations.

use crate::history::Exhaustion;
use crate::verdict::{CheckReport, Finding, Guarantee, Judgement, Verdict};

/// The key in [`Judgement::options`] under which a problem of the test machine is recorded.
pub(super) const OPTION: &str = "machine_problem";

/// The problem of the test machine, such as a full disk, that made a member of the judged run fail.
pub fn machine_problem(judgement: &Judgement) -> Option<&str> {
    let mut options = judgement.options.iter();
    options.find_map(|(name, value)| (name == OPTION).then_some(value.as_str()))
}

/// Makes the liveness check inconclusive after the test machine ran out of a resource, since one failed member affects
/// all others. Safety violations stand, since no lack of resources permits a wrong response.
pub(super) fn excuse_liveness(checks: &mut [CheckReport], exhaustion: &Exhaustion) {
    for check in checks {
        if check.guarantee != Guarantee::Live || check.verdict != Verdict::Violated {
            continue;
        }
        for finding in &mut check.findings {
            finding.kind = None;
        }
        let reason = Finding::of_exhaustion(exhaustion);
        check.verdict = Verdict::Inconclusive;
        check.rest = None;
        check.summary.clone_from(&reason.title);
        check.findings.insert(0, reason);
    }
}
