//! Derives the control plans, which show whether the failure needs each kind of fault.
//!
//! A fault that an expectation or a limit may depend on gets no control plan.

use std::collections::BTreeSet;

use crate::hunter::issue::name_action;
use scenarios::plan::Plan;

use super::judge::REPRODUCTIONS;
use super::premises::{is_expectation, keeps_premises};
use super::tester::Trial;

/// The index of a control that has failed repeatedly, and so is a smaller plan than `plan` for the same failure.
pub(super) fn find_adoptable(plan: &Plan, trials: &[Trial]) -> Option<usize> {
    trials.iter().position(|trial| {
        trial.seen.shown >= REPRODUCTIONS
            && trial.plan.steps.len() < plan.steps.len()
            // Without its upgrade, a plan would test the older release.
            && trial.plan.tested_store() == plan.tested_store()
    })
}

/// Each control plan with its label. It lacks all steps of one action, since a second one could cause the failure too.
pub(super) fn control_plans(plan: &Plan) -> Vec<(String, Plan)> {
    let mut seen = BTreeSet::new();
    let mut controls = Vec::new();
    for (index, step) in plan.steps.iter().enumerate() {
        let traits = step.action.traits();
        let name = name_action(&step.action);
        // Without a step that undoes a fault, such as a restart, the end of the run does the same.
        let may_be_cause = !traits.is_quiet() && !traits.ends_fault() && !is_expectation(step);
        if !may_be_cause || !seen.insert(name) {
            continue;
        }
        let gone = steps_named(plan, name);
        let Some(control) = plan.without_steps(&gone) else {
            continue;
        };
        // Such a plan may fail on any store, which would suggest that the fault is not needed.
        if !keeps_premises(plan, &control) {
            continue;
        }
        let mut label = if gone.len() == 1 {
            format!("without the {name} (step {})", index + 1)
        } else {
            format!("without any {name}")
        };
        if control.steps.len() + gone.len() < plan.steps.len() {
            label += " and what depends on it";
        }
        controls.push((label, control));
    }
    controls
}

fn steps_named(plan: &Plan, name: &str) -> BTreeSet<usize> {
    (0..plan.steps.len())
        .filter(|&index| name_action(&plan.steps[index].action) == name)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::super::search::tests::{built_in, two_crashes};
    use super::*;

    #[test]
    fn a_control_lacks_every_step_of_its_fault() {
        let controls = control_plans(&two_crashes());
        let labels: Vec<_> = controls.iter().map(|(label, _)| label).collect();
        assert_eq!(
            labels,
            [
                "without any defragmentation",
                "without any kill and what depends on it"
            ]
        );
        assert!(steps_named(&controls[0].1, "defragmentation").is_empty());
    }

    #[test]
    fn a_control_is_adopted_once_it_has_failed_twice() {
        let plan = two_crashes();
        let controls = control_plans(&plan).into_iter().map(|(_, control)| control);
        let mut trials: Vec<_> = controls.chain([plan.clone()]).map(Trial::of).collect();
        trials[2].seen.shown = 5;
        trials[1].seen.shown = 1;
        assert_eq!(find_adoptable(&plan, &trials), None);
        trials[1].seen.shown = 2;
        assert_eq!(find_adoptable(&plan, &trials), Some(1));
    }

    #[test]
    fn no_control_keeps_a_kill_at_a_stage() {
        let controls = control_plans(&built_in("defrag-crash"));
        assert_eq!(controls.len(), 2);
        assert!(controls.iter().all(|(_, plan)| plan.stages().is_empty()));
    }

    #[test]
    fn no_control_removes_the_premise_of_an_expectation() {
        let controls = control_plans(&built_in("corrupt-compacted"));
        assert!(
            controls
                .iter()
                .all(|(label, _)| !label.contains("compact") && !label.contains("corrupt"))
        );
    }
}
