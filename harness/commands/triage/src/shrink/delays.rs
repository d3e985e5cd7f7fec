//! Reduces the source lines at which a plan delays threads.
//!
//! A storm holds threads at about a thousand lines, and a race needs one or two of them. The lines share one budget, so
//! a part that has the right line fails more often than the whole.

use std::collections::BTreeSet;
use std::path::Path;

use checker::run::{About, Recorded, Run};
use scenarios::plan::{Action, Plan};
use serde::Serialize;

/// More lines than these do not point to a race's window.
const NAMED_LINES_MAX: usize = 8;

/// A source line at which the smallest plan holds threads.
#[derive(Debug, Serialize)]
pub(super) struct HeldLine {
    pub(super) line: String,
    pub(super) function: String,
}

/// The lines that the run in `dir` held, if its plan delays only a few.
pub(super) fn name_lines(plan: &Plan, dir: &Path) -> anyhow::Result<Vec<HeldLine>> {
    if !(1..=NAMED_LINES_MAX).contains(&count_lines(plan)) {
        return Ok(Vec::new());
    }
    let recorded = Recorded::read(dir)?;
    let run = Run::of(&recorded, About::default());
    let held: BTreeSet<_> = run
        .holds()
        .map(|held| (&held.line, &held.function))
        .collect();
    let name = |(line, function): (&String, &String)| HeldLine {
        line: line.clone(),
        function: function.clone(),
    };
    Ok(held.into_iter().map(name).collect())
}

/// Restricts each `delay_threads` step to the lines that it held in the run in `dir`.
pub(super) fn list_held_lines(plan: &mut Plan, dir: &Path) -> anyhow::Result<()> {
    let recorded = Recorded::read(dir)?;
    let run = Run::of(&recorded, About::default());
    for (index, step) in plan.steps.iter_mut().enumerate() {
        if let Action::DelayThreads(delays) = &mut step.action
            && delays.lines.is_empty()
        {
            let lines: BTreeSet<_> = run
                .holds()
                .filter(|held| held.step == index)
                .map(|held| &held.line)
                .collect();
            delays.lines = lines.into_iter().cloned().collect();
        }
    }
    Ok(())
}

pub(super) fn count_lines(plan: &Plan) -> usize {
    let counts = plan.steps.iter().map(|step| match &step.action {
        Action::DelayThreads(delays) => delays.lines.len(),
        _ => 0,
    });
    counts.sum()
}

/// Divides the lines among smaller plans. Neighbouring lines stay together, since they often are one window.
///
/// The first attempt has quarters. A race may need lines in two of them, so later attempts have halves, each cut elsewhere.
pub(super) fn split_lines(plan: &Plan, attempt: usize) -> Vec<Plan> {
    let count = count_lines(plan);
    let parts = count.min(if attempt == 0 { 4 } else { 2 });
    let shift = attempt.saturating_sub(1) * count.div_ceil(6);
    let part_of = |index: usize| (index + shift) % count * parts / count;
    let keep_only = |part| {
        let others = (0..count).filter(|index| part_of(*index) != part);
        without_lines(plan, &others.collect())
    };
    (0..parts).filter_map(keep_only).collect()
}

/// Removes the lines at these indexes, and the steps that have no other line.
fn without_lines(plan: &Plan, gone: &BTreeSet<usize>) -> Option<Plan> {
    let mut plan = plan.clone();
    let mut indexes = 0..;
    let mut emptied = BTreeSet::new();
    for (index, step) in plan.steps.iter_mut().enumerate() {
        if let Action::DelayThreads(delays) = &mut step.action
            && !delays.lines.is_empty()
        {
            delays
                .lines
                .retain(|_| indexes.next().is_some_and(|line| !gone.contains(&line)));
            if delays.lines.is_empty() {
                emptied.insert(index);
            }
        }
    }
    plan.without_steps(&emptied)
}

#[cfg(test)]
mod tests {
    use super::super::search::tests::smallest_where;
    use super::*;

    /// The lines that remain of a thousand, if the failure needs these.
    fn remaining(needed: &[&str]) -> Vec<String> {
        let lines: Vec<_> = (0..1_000).map(|number| format!("a:{number}")).collect();
        let text = format!(
            "name = 'a'\ntitle = 'A'\n\
             step = [{{ do = 'delay_threads', target = 'm1', lines = {lines:?} }}]"
        );
        let scenario = scenarios::Scenario::parse("a.toml", &text).unwrap();
        let plan = scenarios::plan(&scenario, 1, &Default::default()).unwrap();
        let lines_of = |plan: &Plan| match plan.steps.first().map(|step| &step.action) {
            Some(Action::DelayThreads(delays)) => delays.lines.clone(),
            _ => Vec::new(),
        };
        let fails = |plan: &Plan| {
            let lines = lines_of(plan);
            needed
                .iter()
                .all(|line| lines.iter().any(|own| own == line))
        };
        lines_of(&smallest_where(&plan, fails))
    }

    #[test]
    fn shrinking_keeps_only_the_line_that_the_failure_needs() {
        assert_eq!(remaining(&["a:617"]), ["a:617"]);
    }

    #[test]
    fn another_build_gets_the_files_of_the_lines() {
        let text = "name = 'a'\ntitle = 'A'\n\
                    step = [{ do = 'delay_threads', target = 'm1', lines = ['a.go:1', 'a.go:2'] }]";
        let scenario = scenarios::Scenario::parse("a.toml", text).unwrap();
        let mut plan = scenarios::plan(&scenario, 1, &Default::default()).unwrap();
        plan.widen_delays_to_files();
        let Action::DelayThreads(delays) = &plan.steps[0].action else {
            panic!("{plan:?}");
        };
        assert_eq!(delays.lines, ["a.go"]);
        let selects = |line| scenarios::plan::DelayThreads::selects("a.go", line);
        assert!(selects("a.go:9") && !selects("ba.go:9"));
    }

    #[test]
    fn shrinking_keeps_two_lines_on_both_sides_of_a_cut() {
        assert_eq!(remaining(&["a:499", "a:500"]), ["a:499", "a:500"]);
    }
}
