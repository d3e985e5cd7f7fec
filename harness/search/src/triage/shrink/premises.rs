//! Decides whether a smaller plan still has everything that its expectations may depend on.
//!
//! A guarantee holds under any plan. An expectation or a limit is only true of the plan that it was written for: without
//! the put, a sound store fails "the read returns the key". Plans do not state these premises, so everything that
//! happens before an expectation is checked counts as one.
//!
//! A `request`, `expect` or `token_lifetime` step, or the step that failed, therefore keeps all earlier steps with
//! their delays, all clients and all members. Such a step in the background, or a limit, keeps everything.

use std::collections::BTreeSet;

use checker::history::action_traits::Role;
use checker::known::{Failure, Target};
use checker::verdict::{FindingKind, Guarantee};
use scenarios::plan::{Action, Plan, Step};

pub(super) fn is_expectation(step: &Step) -> bool {
    step.action.traits().role == Role::Expectation
}

/// Whether a store that meets the expectations and limits of `plan` must also meet those that are left in `smaller`.
pub(super) fn keeps_premises(plan: &Plan, smaller: &Plan) -> bool {
    let plan = &without_random_holds(plan);
    let smaller = &without_random_holds(smaller);
    let has_same_setup = has_same_setup(plan, smaller);
    let outlasts_its_step = |step: &Step| step.background && is_expectation(step);
    if !smaller.limits.is_empty() || smaller.steps.iter().any(outlasts_its_step) {
        return has_same_setup && smaller.steps == plan.steps && smaller.traffic == plan.traffic;
    }
    match smaller.steps.iter().rposition(is_expectation) {
        Some(last) => has_same_setup && plan.steps.starts_with(&smaller.steps[..=last]),
        None => true,
    }
}

/// No expectation can rely on delays in all of etcd's code, which may hold any thread or none.
fn without_random_holds(plan: &Plan) -> Plan {
    let is_random = |index: &usize| matches!(&plan.steps[*index].action, Action::DelayThreads(delays) if delays.covers_all_code());
    let random: BTreeSet<_> = (0..plan.steps.len()).filter(is_random).collect();
    if random.is_empty() {
        return plan.clone();
    }
    plan.without_steps(&random).unwrap_or_else(|| plan.clone())
}

/// Whether a store that completes the steps of `plan` must also complete those of `smaller`, if the target is a failed step.
pub(super) fn keeps_failed_step(target: &Target, plan: &Plan, smaller: &Plan) -> bool {
    !target.wanted.iter().any(Failure::is_failed_step)
        || has_same_setup(plan, smaller) && plan.steps.starts_with(&smaller.steps)
}

fn has_same_setup(plan: &Plan, smaller: &Plan) -> bool {
    let own = &smaller.traffic;
    let other = &plan.traffic;
    smaller.cluster == plan.cluster
        && smaller.store == plan.store
        && own.clients == other.clients
        && own.watchers == other.watchers
        && own.profile == other.profile
}

/// Removes the limits and targeted guarantees that have no part in these failures. A smaller plan need not meet them.
pub(super) fn drop_unrelated_claims(plan: &mut Plan, failures: &[Failure]) {
    let is_of_limit = |failure: &Failure| {
        failure.guarantee == Some(Guarantee::Limits)
            && failure.kind[0] != FindingKind::Expectation.name()
    };
    if !failures.iter().any(is_of_limit) {
        plan.limits.clear();
    }
    plan.tests.retain(|tested| {
        failures
            .iter()
            .any(|failure| failure.guarantee == Some(*tested))
    });
}

#[cfg(test)]
mod tests {
    use scenarios::plan::Limit;

    use super::super::search::tests::{built_in, smallest_where};
    use super::super::search::without_delays;
    use super::*;

    #[test]
    fn only_what_follows_an_expectation_can_go() {
        let plan = built_in("corrupt-compacted");
        let least = smallest_where(&plan, |smaller| {
            let has_request = smaller
                .steps
                .iter()
                .any(|step| step.action.name() == "request");
            has_request && keeps_premises(&plan, smaller)
        });
        assert_eq!(least.steps[..6], plan.steps[..6]);
        assert!(least.steps.len() < plan.steps.len());
        assert_eq!(least.cluster, plan.cluster);
        assert_eq!(least.traffic.clients, plan.traffic.clients);
    }

    #[test]
    fn the_delays_of_a_storm_are_not_a_premise() {
        let plan = built_in("storm-auth");
        assert!(plan.steps.iter().any(is_expectation));
        assert!(keeps_premises(&plan, &without_delays(&plan).unwrap()));
        assert!(!keeps_premises(
            &plan,
            &plan.without_steps(&[1].into()).unwrap()
        ));
    }

    #[test]
    fn a_background_expectation_depends_on_later_steps() {
        let mut plan = built_in("corrupt-compacted");
        plan.steps[5].background = true;
        assert!(!keeps_premises(
            &plan,
            &plan.without_steps(&[8].into()).unwrap()
        ));
    }

    #[test]
    fn a_limit_depends_on_the_whole_plan_unless_it_is_unrelated() {
        let mut plan = built_in("defrag-crash");
        plan.limits.push(Limit::default());
        assert!(!keeps_premises(&plan, &plan.in_half_the_time()));
        drop_unrelated_claims(&mut plan, &[]);
        assert!(keeps_premises(&plan, &plan.in_half_the_time()));
    }
}
