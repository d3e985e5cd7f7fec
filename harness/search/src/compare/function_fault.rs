//! Derives scenarios that have an added fault in a changed function.

use checker::history::words::count;
use scenarios::Scenario;
use scenarios::plan::{Action, Plan, StepPhase};
use toml::{Table, Value};

const DELAYS: &str = scenarios::plan::DelayThreads::OF_COMPARISON;

/// Derives a scenario in which a member is killed at the `entry` or `return` of a function. `None` if the scenario's other
/// steps do not allow that.
pub(crate) fn add_kill(scenario: &Scenario, function: &str, edge: &str) -> Option<Scenario> {
    let step = toml::toml! {
        "do" = "arm"
        fault = "changed function"
        target = "random"
        symbol = function
        edge = edge
        act = "kill"
        hit = [1, 1, 2, 5, 20]
        optional = true
    };
    add_step(
        scenario,
        "kill",
        &format!("a kill at the {edge} of {function}"),
        step,
    )
}

/// Derives a scenario that delays threads in these functions, if there are any. The seed varies the length and the number
/// of holds, because some races need one long hold and others many short ones.
pub(crate) fn add_delays(scenario: &Scenario, functions: &[String]) -> Option<Scenario> {
    if functions.is_empty() {
        return None;
    }
    let step = toml::toml! {
        "do" = "delay_threads"
        fault = DELAYS
        target = "all"
        functions = (functions.to_vec())
        up_to = ["20 ms", "50 ms", "100 ms"]
        threads = [2, 4]
        optional = true
    };
    add_step(
        scenario,
        "hold",
        &format!("delays in {}", count(functions.len(), "function")),
        step,
    )
}

/// Like [`add_delays`] for a plan. Replaces the delays that a comparison has added before.
pub(crate) fn with_delays(plan: &Plan, functions: &[String], seed: u64) -> Option<Plan> {
    let only_delays = add_delays(&scenarios::find("steady").ok()?, functions)?;
    let step = scenarios::plan(&only_delays, seed, &Default::default())
        .ok()?
        .steps
        .pop()?;
    let mut plan = plan.clone();
    plan.steps.retain(
        |step| !matches!(&step.action, Action::DelayThreads(delays) if delays.fault == DELAYS),
    );
    let first = plan
        .steps
        .partition_point(|step| step.phase != StepPhase::Traffic);
    plan.steps.insert(first, step);
    plan.limits.clear();
    plan.add_delay_environment();
    Some(plan)
}

/// Derives a scenario that starts with `step`. `act` is appended to its name, and `fault` to its title.
pub(crate) fn add_step(
    scenario: &Scenario,
    act: &str,
    fault: &str,
    step: Table,
) -> Option<Scenario> {
    let mut file: Table = scenario.text.parse().ok()?;
    // The original's expectations do not apply with another fault.
    file.retain(|key, _| !["limit", "expect", "tests", "issue"].contains(&key));
    file.insert("name".into(), format!("{}-{act}", scenario.name).into());
    let title = format!("{}, with {fault}", scenario.title);
    file.insert("title".into(), title.into());
    let steps = file.entry("step").or_insert(Value::Array(Vec::new()));
    let steps = steps.as_array_mut()?;
    let is_setup = |step: &&Value| step.get("phase").and_then(Value::as_str) == Some("setup");
    let first = steps.iter().take_while(is_setup).count();
    steps.insert(first, Value::Table(step));
    Scenario::parse("scenario.toml", &toml::to_string(&file).ok()?).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_fault_in_a_function_is_armed_before_a_scenarios_own_steps() {
        let scenario = scenarios::find("defrag-crash").unwrap();
        let functions = ["example.org/a.(*T).run".to_owned()];
        let plan = |derived: Option<Scenario>| {
            scenarios::plan(&derived.unwrap(), 1, &Default::default()).unwrap()
        };
        let delayed = plan(add_delays(&scenario, &functions));
        for (plan, added) in [
            (plan(add_kill(&scenario, &functions[0], "entry")), "arm"),
            (
                with_delays(&delayed, &functions, 1).unwrap(),
                "delay_threads",
            ),
            (delayed, "delay_threads"),
        ] {
            assert_eq!(
                [0, 1, 2].map(|step| plan.steps[step].action.name()),
                [added, "arm", "defragment"]
            );
        }
    }
}
