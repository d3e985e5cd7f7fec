//! Lists a run's violations with their symptoms.

use std::path::Path;

use checker::known::{Failure, Symptom};
use checker::run::Recorded;
use checker::verdict::{Finding, Guarantee, Judgement, Verdict};

/// Whether the run's cluster got as far as serving clients.
pub fn has_served(recorded: &Recorded) -> bool {
    checker::known::has_served(recorded)
}

/// A run's violations, as commands compare them between runs.
#[non_exhaustive]
pub struct Symptoms<'a> {
    pub violations: Vec<(Symptom, Failure, &'a Finding)>,
    pub has_served: bool,
}

impl<'a> Symptoms<'a> {
    /// Takes the violations from `judgement`, with their phase and exit, and reads in `dir` whether the cluster served.
    pub fn read(dir: &Path, judgement: &'a Judgement) -> anyhow::Result<Self> {
        let mut symptoms = Self::of(judgement);
        let may_have_failed = judgement.checks.iter().any(|check| {
            matches!(
                (check.guarantee, check.verdict),
                (
                    Guarantee::ProcessStaysUp,
                    Verdict::Violated | Verdict::Inconclusive
                ) | (Guarantee::Live, Verdict::Violated)
            )
        });
        if may_have_failed {
            symptoms.has_served = has_served(&Recorded::read(dir)?);
        }
        for (symptom, failure, _) in &mut symptoms.violations {
            *symptom = failure.detailed_symptom();
        }
        Ok(symptoms)
    }

    /// The violations as the verdict alone describes them.
    pub fn of(judgement: &'a Judgement) -> Self {
        let each = Failure::each(judgement);
        Self {
            violations: Vec::from_iter(
                each.map(|(failure, finding)| (failure.symptom(), failure, finding)),
            ),
            has_served: true,
        }
    }
}
