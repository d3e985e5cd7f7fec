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

/// A race that shows at once needs a hold that ended at most this long before the wrong response or the crash.
const JUST_BEFORE_NS: u64 = 100_000_000;

/// A source line at which the smallest plan holds threads.
#[derive(Debug, Serialize)]
pub(super) struct HeldLine {
    pub(super) line: String,
    pub(super) function: String,
}

pub(super) fn has_few_lines(plan: &Plan) -> bool {
    (1..=NAMED_LINES_MAX).contains(&count_lines(plan))
}

/// The lines that the run in `dir` held.
pub(super) fn name_lines(dir: &Path) -> anyhow::Result<Vec<HeldLine>> {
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

/// The lines that the run in `dir` held just before a time.
pub(super) fn lines_before(dir: &Path, at_ms: u64) -> anyhow::Result<BTreeSet<String>> {
    let recorded = Recorded::read(dir)?;
    let run = Run::of(&recorded, About::default());
    let at = (at_ms + 1) * 1_000_000;
    let holds = run.holds_before(at).into_iter();
    let recent = holds.filter(|held| held.until + JUST_BEFORE_NS >= at);
    Ok(recent.map(|held| held.line.clone()).collect())
}

/// The different lines of all `delay_threads` steps.
fn lines_of(plan: &Plan) -> BTreeSet<&String> {
    let lists = plan.steps.iter().filter_map(|step| match &step.action {
        Action::DelayThreads(delays) => Some(&delays.lines),
        _ => None,
    });
    lists.flatten().collect()
}

pub(super) fn count_lines(plan: &Plan) -> usize {
    lines_of(plan).len()
}

/// Divides the lines among smaller plans. Neighbouring lines stay together, since they often are one window.
///
/// The first attempt has quarters. A race may need lines in two of them, so later attempts have halves, each cut elsewhere.
pub(super) fn split_lines(plan: &Plan, attempt: usize) -> Vec<Plan> {
    let lines = lines_of(plan);
    let count = lines.len();
    let parts = count.min(if attempt == 0 { 4 } else { 2 });
    let shift = attempt.saturating_sub(1) * count.div_ceil(6);
    let mut kept = vec![BTreeSet::new(); parts];
    for (index, line) in lines.into_iter().enumerate() {
        kept[(index + shift) % count * parts / count].insert(line.clone());
    }
    kept.iter()
        .filter_map(|own| with_lines(plan, own))
        .collect()
}

/// Removes all other lines, and the steps that have none of these.
pub(super) fn with_lines(plan: &Plan, kept: &BTreeSet<String>) -> Option<Plan> {
    let mut plan = plan.clone();
    let mut emptied = BTreeSet::new();
    for (index, step) in plan.steps.iter_mut().enumerate() {
        if let Action::DelayThreads(delays) = &mut step.action
            && !delays.lines.is_empty()
        {
            delays.lines.retain(|line| kept.contains(line));
            if delays.lines.is_empty() {
                emptied.insert(index);
            }
        }
    }
    plan.without_steps(&emptied)
}

#[cfg(test)]
mod tests {
    use super::super::search::tests::smallest_with_suspects;
    use super::*;

    /// The lines that remain of a thousand in two steps, if the failure needs these.
    fn remaining(needed: &[&str], suspects: &[&str]) -> Vec<String> {
        let lines: Vec<_> = (0..1_000).map(|number| format!("a:{number:03}")).collect();
        let step =
            |target| format!("{{ do = 'delay_threads', target = '{target}', lines = {lines:?} }}");
        let text = format!(
            "name = 'a'\ntitle = 'A'\nstep = [{}, {}]",
            step("m1"),
            step("m2")
        );
        let scenario = scenarios::Scenario::parse("a.toml", &text).unwrap();
        let plan = scenarios::plan(&scenario, 1, &Default::default()).unwrap();
        let fails = |plan: &Plan| {
            let lines = lines_of(plan);
            needed
                .iter()
                .all(|line| lines.iter().any(|own| own == line))
        };
        let suspects = suspects.iter().map(ToString::to_string).collect();
        let smallest = smallest_with_suspects(&plan, &suspects, fails);
        lines_of(&smallest).into_iter().cloned().collect()
    }

    #[test]
    fn suspects_find_two_distant_lines_and_do_not_hide_another() {
        let distant = ["a:100", "a:600"];
        assert_eq!(remaining(&distant, &["a:100", "a:600"]), distant);
        assert_eq!(remaining(&["a:617"], &distant), ["a:617"]);
    }

    #[test]
    fn shrinking_keeps_only_the_line_that_the_failure_needs() {
        assert_eq!(remaining(&["a:617"], &[]), ["a:617"]);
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
        assert_eq!(remaining(&["a:499", "a:500"], &[]), ["a:499", "a:500"]);
    }
}
