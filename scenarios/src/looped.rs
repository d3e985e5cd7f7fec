//! Derives a plan that repeats one of its steps, so that a rare failure in that step has more chances.

use checker::history::FaultAction;
use checker::history::action_traits::Role;

use crate::check;
use crate::plan::{Action, Plan, Step, StepPhase};

/// The most steps that are repeated together.
const LOOP_MAX: usize = 12;

/// Whether the steps undo each fault that they inject, and no other.
fn is_balanced(steps: &[Step]) -> bool {
    let mut awaited: Vec<&[FaultAction]> = Vec::new();
    for step in steps {
        let traits = step.action.traits();
        // An expectation need not hold a second time.
        if traits.role == Role::Expectation || step.phase != StepPhase::Traffic {
            return false;
        }
        let kind = step.action.kind();
        if let Some(position) = awaited.iter().position(|ends| ends.contains(&kind)) {
            awaited.remove(position);
        } else if kind == FaultAction::Heal {
            awaited.clear();
        } else if traits.ends_fault() {
            return false;
        } else if !traits.ended_by().is_empty() {
            awaited.push(traits.ended_by());
        }
    }
    awaited.is_empty()
}

impl Plan {
    /// Repeats the last step up to `index` that does more than wait, with the fewest neighbours that it needs. Adds at
    /// most `added_max` steps. `None` if the step cannot be repeated.
    pub fn with_looped_step(&self, index: usize, added_max: usize) -> Option<Self> {
        let is_wait = |step: &Step| {
            step.action.kind().is_wait() || matches!(step.action, Action::DelayThreads(_))
        };
        let index = self
            .steps
            .iter()
            .take(index + 1)
            .rposition(|step| !is_wait(step))?;
        for length in 1..=LOOP_MAX.min(added_max) {
            for start in (index + 1).saturating_sub(length)..=index {
                let mut end = start + length;
                if !self.steps.get(start..end).is_some_and(is_balanced) {
                    continue;
                }
                end += usize::from(self.steps.get(end).is_some_and(is_wait));
                let repeated =
                    std::iter::repeat_n(&self.steps[start..end], added_max / (end - start));
                let mut plan = self.clone();
                plan.steps.splice(end..end, repeated.flatten().cloned());
                if check::flaws(&plan).is_empty() {
                    return Some(plan);
                }
            }
        }
        None
    }
}

#[cfg(test)]
mod tests {
    #[test]
    fn a_step_is_repeated_with_the_step_that_undoes_it() {
        let text = "name = 'a'\ntitle = 'A'\nstep = [{ do = 'compact' }, { do = 'kill', target = 'm1' }, \
                    { do = 'restart', target = 'm1' }, { do = 'member_add' }]";
        let scenario = crate::Scenario::parse("a.toml", text).unwrap();
        let plan = crate::plan(&scenario, 1, &Default::default()).unwrap();
        let looped = |index| {
            let steps = plan.with_looped_step(index, 2)?.steps;
            Some(
                steps
                    .iter()
                    .map(|step| step.action.name())
                    .collect::<Vec<_>>()
                    .join(" "),
            )
        };
        assert_eq!(
            looped(0).unwrap(),
            "compact compact compact kill restart member_add"
        );
        assert_eq!(
            looped(1).unwrap(),
            "compact kill restart kill restart member_add"
        );
        assert_eq!(looped(2), looped(1));
        assert_eq!(looped(3), None);
    }
}
