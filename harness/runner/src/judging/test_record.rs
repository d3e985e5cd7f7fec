//! Adds the result of the user's command to the judgement of a `gauntlet test` run.

use std::path::Path;

use checker::history::StepOutcome;
use checker::history::{Folder, ObservationRecord};
use checker::run::{About, Recorded, Run, released};
use checker::verdict::{Exit, Judgement};
use reports::Report;
use reports::test_result::{TestOutcome, TestRecord, TestResult};
use scenarios::plan::{Plan, about};

use crate::system::output;

pub const TEST_RECORD: &str = "test.json";
/// The first minor version of the run directory in which every test has that file.
const TEST_RECORD_SINCE_MINOR: u32 = 8;

pub fn write_test_record(dir: &Path, record: &TestRecord) -> anyhow::Result<()> {
    output::write_own(&dir.join(TEST_RECORD), &serde_json::to_vec_pretty(record)?)
}

pub fn read_test_record(folder: Folder<'_>) -> anyhow::Result<Option<TestRecord>> {
    super::read_optional_json(folder, TEST_RECORD)
}

pub(super) fn is_test(recorded: &Recorded) -> bool {
    let marks_test = |record| {
        matches!(record, &ObservationRecord::ExternalClients { .. })
            || released::is_note_of_test(record)
    };
    recorded.observations.list.iter().any(marks_test)
}

/// Adjusts the plan's summary to the faults that were actually injected. They can differ from the plan, because steps
/// stop when the user's command exits, and the command may request further faults.
pub(super) fn fit_to_command(mut planned: About, plan: &Plan, recorded: &Recorded) -> About {
    if !is_test(recorded) {
        return planned;
    }
    let mut steps = 0;
    for step in recorded.steps() {
        if step.index < plan.steps.len() && step.ended.is_some() {
            steps = steps.max(step.index + 1);
        }
        let has_acted = step.outcome != StepOutcome::NoEffect || step.began.is_some();
        planned.undisturbed &= !has_acted || about(step.action).is_none_or(|action| action.quiet);
    }
    planned.steps = steps;
    planned.rounds.retain(|start| *start < steps);
    planned
}

/// For a run of `gauntlet test`, derives the test's result and adds it to the judgement. Returns `None` for other runs.
pub(super) fn conclude(
    (dir, folder): (&Path, Folder<'_>),
    plan: &Plan,
    run: &Run<'_>,
    judgement: &mut Judgement,
) -> anyhow::Result<Option<TestResult>> {
    if !is_test(run.recorded) {
        return Ok(None);
    }
    let report = Report {
        plan,
        run,
        judgement,
        dir: &dir.display().to_string(),
    };
    let result = match read_test_record(folder)? {
        Some(record) => Some(TestResult::of(&record, &report)),
        None if run.conformance.format_minor >= Some(TEST_RECORD_SINCE_MINOR) => {
            without_record(&report)
        }
        // Earlier releases wrote no record. Their verdicts stand, unless no request met the plan's faults.
        None if plan.steps.is_empty() || !judgement.complete => None,
        None => Some(TestResult::of(&TestRecord::default(), &report))
            .filter(|result| result.outcome == TestOutcome::NoFaultMet),
    };
    if let Some(result) = &result {
        result.amend(judgement);
    }
    Ok(result)
}

/// The result of a test whose record is lost. `None` if the store's own verdict already says why the run cannot pass.
fn without_record(report: &Report<'_>) -> Option<TestResult> {
    let mut result = TestResult::of(&TestRecord::default(), report);
    if Exit::of(result.run.store_exit) != Exit::Holds {
        return None;
    }
    result.outcome = TestOutcome::Interrupted;
    result.exit = Exit::Inconclusive.code();
    result.headline =
        format!("The result of your command is unknown, because {TEST_RECORD} is missing.");
    result.hint = "Copy the whole run directory, or run the test again.".into();
    Some(result)
}
