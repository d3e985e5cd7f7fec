//! Describes a violation by its own finding, although its run may have other violations that rank higher.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use checker::verdict::Finding;
use reports::suite::comparison::Status;
use reports::{Story, focus};
use runner::judging::{self, Symptoms};

use crate::harm::Severity;
use crate::id::DifferenceId;
use crate::observation::Signal;
use crate::suspect::Suspect;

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
    /// For each run directory, the rank of the violation on which its report opens.
    headlines: BTreeMap<PathBuf, Rank>,
}

impl Stories {
    /// Summarizes a violation of the judged run in `dir`. `None` if the verdict has no such finding.
    pub(crate) fn describe(
        &mut self,
        dir: &Path,
        suspect: &Suspect,
        status: Status,
    ) -> anyhow::Result<Option<Story>> {
        let judgement = judging::read_verdict(dir)?;
        let Some(finding) = find_violation(&Symptoms::read(dir, &judgement)?, suspect) else {
            return Ok(None);
        };
        let focused = focus::on(&judgement, finding);
        let rank = Rank {
            is_accepted: status == Status::Accepted,
            status,
            severity: Reverse(suspect.severity()),
            is_timed: suspect.id.is_timed(),
        };
        if self
            .headlines
            .get(dir)
            .is_some_and(|headline| *headline <= rank)
        {
            return judging::summarize(dir, &focused).map(Some);
        }
        self.headlines.insert(dir.to_owned(), rank);
        judging::write_report(dir, &focused).map(Some)
    }
}

/// The finding from which a suspect was derived. Unrelated windows of crash states can have one symptom, so only the
/// title identifies a window.
fn find_violation<'a>(symptoms: &Symptoms<'a>, suspect: &Suspect) -> Option<&'a Finding> {
    let candidates = symptoms
        .violations
        .iter()
        .filter_map(|(symptom, failure, finding)| {
            let has_id = DifferenceId::of_symptom(symptom) == suspect.id;
            let has_title = Signal::event(&finding.title).text == suspect.signal.text;
            let has_bug = failure.known.first() == suspect.signal.known_bug.as_ref();
            (has_id || has_title).then_some(([has_id, has_title, has_bug], *finding))
        });
    candidates
        .min_by_key(|(matches, _)| Reverse(*matches))
        .map(|(_, finding)| finding)
}
