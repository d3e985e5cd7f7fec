//! Reruns a finding that matches a known bug on the user's own build, before a hunt may pass with it.

use runner::campaign::resolution::{self, Evidence, RUNS_MAX, Resolution};
use runner::system::console::causes;
use runner::system::signals;

use crate::hunter::finds::StoredFinding;
use crate::hunter::session::HuntRunner;
use crate::hunter::worker::run_session;

/// The result of a finding's reruns.
pub(crate) struct Resolved {
    pub(crate) resolution: Resolution,
    /// A clause that gives the rates.
    pub(crate) reason: String,
    /// Why no reference could run the finding, if none could.
    pub(crate) reference_problem: Option<String>,
}

pub(crate) fn resolve(runner: &HuntRunner, entry: &StoredFinding) -> anyhow::Result<Resolved> {
    let StoredFinding { finding, repro } = entry;
    let name = resolution::name_reference(&runner.subject);
    let reference = std::cell::LazyCell::new(|| {
        resolution::find_reference(&runner.subject).map(|subject| runner.on(subject))
    });
    let mut evidence = Evidence::of_resemblance(false);
    let conclude = |resolution, evidence: &Evidence, reference_problem| Resolved {
        resolution,
        reason: evidence.describe(&name),
        reference_problem,
    };
    let mut sessions = 0;
    while sessions < 2 * RUNS_MAX && signals::received().is_none() {
        let reruns = evidence.next_runs();
        if reruns.is_empty() {
            return Ok(conclude(evidence.resolve(), &evidence, None));
        }
        for rerun in reruns {
            let session = if rerun.is_of_reference {
                let reference = reference.as_ref().map_err(causes);
                let run = |reference| run_session(reference, repro, finding.seed);
                match reference.and_then(|reference| run(reference).map_err(|error| causes(&error)))
                {
                    Ok(session) => session,
                    Err(why) => return Ok(conclude(Resolution::Open, &evidence, Some(why))),
                }
            } else {
                run_session(runner, repro, finding.seed)?
            };
            let has_failed = session.findings().any(|seen| finding.shows(&seen.failure));
            // Another crash ends a session before all its requests are sent.
            let has_ended_early = session.findings().any(|seen| seen.failure.is_crash());
            if has_failed || session.has_tested() && !has_ended_early {
                evidence.add(rerun, has_failed);
            }
            session.remove()?;
            sessions += 1;
        }
    }
    Ok(conclude(Resolution::Open, &evidence, None))
}
