//! Reruns a finding that matches a known bug on the user's own build, before a hunt may pass with it.

use runner::campaign::resolution::{self, Evidence, RUNS_MAX, Resolution};
use runner::system::console::causes;
use runner::system::signals;

use crate::finds::StoredFinding;
use crate::session::HuntRunner;
use crate::worker::run_session;

/// The resolution of a finding, and a clause that gives the reason.
pub(crate) fn resolve(
    runner: &HuntRunner,
    entry: &StoredFinding,
) -> anyhow::Result<(Resolution, String)> {
    let StoredFinding { finding, repro } = entry;
    let name = resolution::name_reference(&runner.subject);
    let reference = std::cell::LazyCell::new(|| {
        resolution::find_reference(&runner.subject).map(|subject| runner.on(subject))
    });
    let mut evidence = Evidence::of_resemblance(false);
    let mut sessions = 0;
    while sessions < 2 * RUNS_MAX && signals::received().is_none() {
        let reruns = evidence.next_runs();
        if reruns.is_empty() {
            return Ok((evidence.resolve(), evidence.describe(&name)));
        }
        for rerun in reruns {
            let session = if rerun.is_of_reference {
                let reference = reference.as_ref().map_err(causes);
                let run = |reference| run_session(reference, repro, finding.seed);
                match reference.and_then(|reference| run(reference).map_err(|error| causes(&error)))
                {
                    Ok(session) => session,
                    Err(why) => {
                        let reason = evidence.describe(&name);
                        let reason = format!("{reason}, and no reference can run it: {why}");
                        return Ok((Resolution::Open, reason));
                    }
                }
            } else {
                run_session(runner, repro, finding.seed)?
            };
            let has_failed = session.seen.iter().any(|seen| finding.shows(&seen.sign));
            if has_failed || session.judged {
                evidence.add(rerun, has_failed);
            }
            session.remove()?;
            sessions += 1;
        }
    }
    Ok((Resolution::Open, evidence.describe(&name)))
}
