//! Decides which findings stay out of a job's output, which may be published, and describes them without their requests.

use std::path::{Path, PathBuf};

use checker::history::words::printable;
use runner::campaign::withheld::{explain, has_lost_member};
use runner::judging;

use crate::hunter::find::{HuntFinding, Reproducer};
use crate::hunter::finds::StoredFinding;

/// The directory for the withheld findings of one hunt.
pub(crate) struct WithheldFindings {
    pub(crate) dir: PathBuf,
    pub(crate) first_seed: u64,
}

impl WithheldFindings {
    /// The page that stands in for a finding.
    pub(crate) fn page(&self, finding: &HuntFinding) -> String {
        format!(
            "# A finding whose requests are withheld\n\n    {}\n\nEffect: {}.\n\n{} To search for them on your own machine:\n\n\
             ```sh\ngauntlet hunt --store BUILD --seed {} --allow-known\n```\n",
            printable(&finding.title),
            finding.cost(),
            explain(&self.dir.join(&finding.name)),
            self.first_seed
        )
    }
}

/// Whether a finding is of a known bug, some of which are undisclosed, or has requests that crash or hang a member.
pub(crate) fn must_withhold(entry: &StoredFinding, run: &Path) -> bool {
    let finding = &entry.finding;
    if finding.known.is_some() {
        return true;
    }
    if matches!(entry.repro, Reproducer::Scenario(_)) {
        return false;
    }
    let mut failures = finding.also.iter().chain([&finding.failure]);
    if failures.any(|failure| failure.is_crash() || failure.is_hang()) {
        return true;
    }
    // The session of a wrong response can have gone on to a crash.
    run.exists()
        && judging::judgement(run).map_or(true, |judgement| has_lost_member(judgement.broken()))
}
