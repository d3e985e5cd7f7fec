//! The result of one run. `--json` prints it, and the rows of suites and comparisons are derived from it.

use std::path::PathBuf;
use std::time::Duration;

use checker::known::Failure;
use checker::verdict::{Exit, Guarantee, Judgement, Verdict};
use reports::Story;
use scenarios::Comparison;
use scenarios::bugs::{self, Bug};
use scenarios::plan::{Expectation, ExpectedVerdict, Plan};
use serde::{Deserialize, Serialize};

use super::Driven;
use crate::nemesis::Tally;

/// The result of a finished run. Every run counts: a failed run is never retried and replaced.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Outcome {
    pub scenario: String,
    pub store: String,
    pub version: String,
    pub seed: String,
    /// The run's verdict; `None` if the run was skipped or interrupted, or the harness failed.
    pub verdict: Option<Verdict>,
    pub guarantee: Option<Guarantee>,
    pub broken: Vec<Guarantee>,
    pub exit: u8,
    /// Whether the result matches `--expect` or, without that flag, the known-bug list.
    pub as_expected: Option<bool>,
    /// The known bugs that reproduced, for example `etcd #22209`.
    pub known: Vec<String>,
    /// The number of violations that no known bug explains.
    pub new: u64,
    pub sentence: String,
    pub ops: u64,
    /// The number of completed steps, including those that inject no fault.
    pub faults: u64,
    pub faults_failed: u64,
    pub rounds: u64,
    pub time_to_verdict_ms: u64,
    /// The run directory; `None` once it has been removed.
    pub dir: Option<PathBuf>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub why: Option<String>,
    /// Why the machine skipped or reduced the run: see [`PreparedRun::denials`](crate::campaign::PreparedRun::denials).
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub denied: Vec<String>,
    /// The run's failures, used to compare it with other runs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub shown: Vec<Failure>,
    /// What the known-bug list expects of the release, if the run differs from it.
    #[serde(skip)]
    pub expected: Option<Expectation>,
    /// The known bugs that the scenario should have reproduced on this store, but did not.
    #[serde(skip)]
    pub missing_bugs: Vec<&'static Bug>,
    /// The bugs in `known` that the run [only resembles](checker::verdict::Known::only_resembles).
    #[serde(skip)]
    pub resembled: Vec<String>,
    /// The guarantees that were judged over the whole plan. Empty if the run ended early.
    #[serde(skip)]
    pub checked: Vec<Guarantee>,
    /// Whether the judge found the run complete, and explained by known bugs.
    #[serde(skip)]
    pub is_explained: bool,
    #[serde(skip)]
    pub story: Option<Story>,
}

impl Outcome {
    pub fn of(plan: &Plan) -> Self {
        Self {
            scenario: plan.scenario.clone(),
            store: plan.tested_store().spec.clone(),
            version: plan.tested_store().version.clone(),
            seed: plan.seed.to_string(),
            ..Self::default()
        }
    }

    pub fn without(plan: &Plan, exit: Exit, why: String) -> Self {
        Self {
            exit: exit.code(),
            why: Some(why),
            ..Self::of(plan)
        }
    }

    /// Builds a run's outcome from the checker's verdicts. Fields that the verdicts do not determine keep their
    /// defaults.
    pub fn of_judgement(plan: &Plan, judgement: &Judgement) -> Self {
        let known = judgement.known.iter();
        let shown = Failure::with_failed_step(judgement);
        let has_ended_early = checker::judge::early_end(judgement).is_some()
            || shown.iter().any(Failure::is_failed_step);
        let checks = judgement.checks.iter();
        let checked = checks.filter(|check| !has_ended_early && check.has_judged_all());
        Self {
            verdict: Some(judgement.verdict),
            guarantee: judgement.guarantee,
            broken: judgement.broken().collect(),
            exit: judgement.exit,
            known: known.clone().map(|known| known.issue.clone()).collect(),
            resembled: known
                .filter(|known| known.only_resembles)
                .map(|known| known.issue.clone())
                .collect(),
            new: judgement.new,
            shown,
            checked: checked.map(|check| check.guarantee).collect(),
            is_explained: judgement.exit == Exit::Known.code(),
            ..Self::of(plan)
        }
    }

    pub(super) fn judged(
        plan: &Plan,
        driven: Driven<Tally>,
        judgement: &Judgement,
        story: Story,
        time_to_verdict: Duration,
    ) -> Self {
        let missing_bugs = missing_bugs(plan, judgement);
        let as_expected = match plan.compare(judgement) {
            Comparison::AsExpected => Some(missing_bugs.is_empty()),
            Comparison::NotAsExpected => Some(false),
            Comparison::Undecided | Comparison::Unstated => None,
        };
        let expected = plan.expected().filter(|_| as_expected == Some(false));
        let millis = u64::try_from(time_to_verdict.as_millis());
        // A pass also says what the run left out.
        let mut sentence = story.sentence.clone();
        if story.verdict == Verdict::Holds {
            if story.guarantees.operations.is_some() {
                sentence += &format!(" {}", story.guarantees.line());
            }
            if !story.about.is_empty() {
                sentence += &format!(" {}", story.about);
            }
            if !story.stale.is_empty() {
                sentence += &format!(" Stale: {}.", story.stale.join("; "));
            }
            if !story.not_covered.is_empty() {
                sentence += &format!(" Not checked: {}.", story.not_covered.join("; "));
            }
        } else if Exit::of(story.exit) == Exit::Inconclusive && !story.fix.is_empty() {
            // The violation is a known bug, and so is not the reason for the exit code.
            sentence += &format!(" {}", story.fix);
        }
        Self {
            as_expected,
            expected: expected.cloned(),
            missing_bugs,
            sentence,
            ops: driven.operations,
            faults: driven.result.done,
            faults_failed: driven.result.failed,
            rounds: driven.result.rounds,
            time_to_verdict_ms: millis.unwrap_or(u64::MAX),
            dir: Some(driven.dir),
            story: Some(story),
            ..Self::of_judgement(plan, judgement)
        }
    }

    pub fn exit(&self) -> Exit {
        Exit::of(self.exit)
    }

    /// Whether the store or the machine lacks something that the scenario needs, whatever the seed.
    pub fn is_skipped(&self) -> bool {
        self.verdict.is_none() && self.exit() == Exit::NothingRan
    }

    pub fn is_decided(&self) -> bool {
        matches!(self.verdict, Some(Verdict::Holds | Verdict::Violated))
    }

    /// The verdict, or why there is none, in a word or two.
    pub fn verdict_name(&self) -> &'static str {
        match (self.verdict, self.exit()) {
            (Some(verdict), _) => verdict.name(),
            (None, Exit::NothingRan) => "skipped",
            (None, Exit::Inconclusive) => "inconclusive",
            (None, _) => "harness fault",
        }
    }

    /// Drops the outcome's large fields, to save memory in callers that keep many outcomes.
    pub fn in_brief(self) -> Self {
        Self {
            expected: None,
            story: None,
            shown: Vec::new(),
            ..self
        }
    }

    pub fn remove(&mut self) -> std::io::Result<()> {
        self.dir.take().map_or(Ok(()), std::fs::remove_dir_all)
    }
}

/// The bugs that a plan expects and its run did not reproduce. Each is matched by name: another bug that violates the
/// same guarantee does not stand in for it.
fn missing_bugs(plan: &Plan, judgement: &Judgement) -> Vec<&'static Bug> {
    let expectation = plan.expected();
    if expectation.is_none_or(|row| row.verdict != ExpectedVerdict::Violated) {
        return Vec::new();
    }
    let mut expected = match &plan.planted {
        // A planted bug is reported as a new violation.
        Some(_) if judgement.new > 0 => Vec::new(),
        Some(planted) => Vec::from_iter(bugs::find(&planted.issue)),
        // The user's build may have the fix.
        None if plan.tested_store().is_own_build() => Vec::new(),
        None => {
            let of_release = bugs::of(plan).into_iter().map(|(bug, _)| bug);
            Vec::from_iter(of_release.filter(|bug| bug.lists(&bug.scenarios, plan)))
        }
    };
    expected.retain(|bug| {
        judgement
            .known
            .iter()
            .all(|known| known.issue != bug.name())
    });
    expected
}
