//! Describes a violation by its own finding, although its run may have other violations that rank higher.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use checker::known::{Failure, Target};
use checker::verdict::Judgement;
use reports::suite::comparison::Status;
use reports::{Story, focus};
use runner::judging;

use crate::compare::harm::Severity;
use crate::compare::id::DifferenceId;
use crate::compare::suspect::Suspect;

const RARER_IN_BASE: &str = "the base build has it less often, or never";

/// Orders violations as summaries do, the most prominent first.
#[derive(PartialEq, PartialOrd)]
struct Rank {
    is_accepted: bool,
    status: Status,
    severity: Reverse<Severity>,
    is_timed: bool,
}

/// A run has one report, but can show several differences. The report opens on the most prominent.
#[derive(Default)]
pub(crate) struct Stories {
    /// For each run directory, the failure on which its report opens.
    headlines: BTreeMap<PathBuf, (DifferenceId, Rank)>,
}

impl Stories {
    /// Summarizes a failure of the judged run in `dir`, and stores it as the run's target if it is the most prominent.
    /// `None` if the verdict has no such failure.
    pub(crate) fn describe(
        &mut self,
        dir: &Path,
        suspect: &Suspect,
        status: Status,
        background: Vec<Failure>,
    ) -> anyhow::Result<Option<Story>> {
        let judgement = judging::read_verdict(dir)?;
        let Some(target) = target_of(suspect, &judgement, background) else {
            return Ok(None);
        };
        let mut focused = focus::on_target(&judgement, &target).into_owned();
        if status == Status::Confirmed {
            focused = focus::as_regression(&focused, RARER_IN_BASE);
        }
        let rank = Rank {
            is_accepted: status == Status::Accepted,
            status,
            severity: Reverse(suspect.severity()),
            is_timed: suspect.id.is_timed(),
        };
        if self
            .headlines
            .get(dir)
            .is_some_and(|(id, headline)| *id != suspect.id && *headline <= rank)
        {
            return judging::summarize(dir, &focused).map(Some);
        }
        self.headlines
            .insert(dir.to_owned(), (suspect.id.clone(), rank));
        judging::write_target(dir, &target)?;
        judging::write_report(dir, &focused).map(Some)
    }
}

/// The failure from which a suspect was derived, followed by the others in the verdict that repeat it.
fn target_of(
    suspect: &Suspect,
    judgement: &Judgement,
    mut background: Vec<Failure>,
) -> Option<Target> {
    let mut wanted = Failure::with_failed_step(judgement);
    match &suspect.id {
        DifferenceId::StepFailure(_) | DifferenceId::CheckFailure(_) => {
            wanted.retain(Failure::is_failed_step)
        }
        DifferenceId::Violation(violation) => {
            wanted.retain(|failure| suspect.is_retested_by(&DifferenceId::of_violation(failure)));
            wanted.sort_by_key(|failure| {
                let has_bug = failure.known.first() == suspect.signal.known_bug.as_ref();
                Reverse((violation.likeness(failure), has_bug))
            });
        }
        _ => return None,
    }
    let first = wanted.first()?.clone();
    // The base build may have the same failure, but less often.
    background.retain(|other| !first.is_shared_with(other));
    wanted.retain(|failure| {
        failure.known == first.known
            && !background.iter().any(|other| failure.is_shared_with(other))
    });
    Some(Target {
        wanted,
        background,
        window: suspect.signal.origin.window.clone(),
    })
}
