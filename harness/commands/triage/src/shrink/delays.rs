//! Reduces the source lines at which a plan delays threads.

use std::collections::BTreeSet;
use std::path::Path;

use checker::run::{About, Recorded, Run};
use scenarios::plan::{Action, Plan};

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

/// Removes the lines at these indexes, and the steps that have no other line.
pub(super) fn without_lines(plan: &Plan, gone: &BTreeSet<usize>) -> Option<Plan> {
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

    #[test]
    fn shrinking_keeps_only_the_line_that_the_failure_needs() {
        let text = "name = 'a'\ntitle = 'A'\n\
                    step = [{ do = 'delay_threads', target = 'm1', functions = 'f', lines = ['a:1', 'a:2', 'a:3', 'a:4'] }]";
        let scenario = scenarios::Scenario::parse("a.toml", text).unwrap();
        let plan = scenarios::plan(&scenario, 1, &Default::default()).unwrap();
        let least = smallest_where(&plan, |plan| plan.to_toml().contains("a:2"));
        assert_eq!(count_lines(&least), 1);
    }
}
