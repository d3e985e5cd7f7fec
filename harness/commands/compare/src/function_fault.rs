//! Derives scenarios that have an added fault in a changed function.

use scenarios::Scenario;
use toml::{Table, Value};

/// The environment setting for members that keeps one paused thread from stopping their other threads.
const HOLD_ENVIRONMENT: [&str; 2] = ["GOMAXPROCS=8", "GOGC=off"];

/// A fault in a changed function.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum FunctionFault {
    HoldAtEntry,
    KillAtReturn,
    HoldAtReturn,
    KillAtEntry,
}

impl FunctionFault {
    pub(crate) const ALL: [Self; 4] = [
        Self::HoldAtEntry,
        Self::KillAtReturn,
        Self::HoldAtReturn,
        Self::KillAtEntry,
    ];

    /// Derives a scenario that first arms this fault. `None` if the scenario's other steps do not allow it.
    pub(crate) fn add_to(self, scenario: &Scenario, function: &str) -> Option<Scenario> {
        let (act, edge) = match self {
            Self::HoldAtEntry => ("hold", "entry"),
            Self::KillAtReturn => ("kill", "return"),
            Self::HoldAtReturn => ("hold", "return"),
            Self::KillAtEntry => ("kill", "entry"),
        };
        let settings = if act == "hold" {
            "target = \"all\"\nfor = \"50..300 ms\"\ntimes = 3"
        } else {
            "target = \"random\"\nhit = [1, 1, 2, 5, 20]"
        };
        let step = format!(
            "do = \"arm\"\nfault = \"changed function\"\nsymbol = {}\nedge = \"{edge}\"\nact = \"{act}\"\n\
             optional = true\n{settings}",
            Value::from(function)
        );
        let title = format!("a {act} at the {edge} of {function}");
        add_step(scenario, act, &title, step.parse().ok()?)
    }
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
    let cluster = file.entry("cluster").or_insert(Value::Table(Table::new()));
    if act == "hold" {
        let environment = Value::from(HOLD_ENVIRONMENT.to_vec());
        cluster.as_table_mut()?.entry("env").or_insert(environment);
    }
    Scenario::parse("scenario.toml", &toml::to_string(&file).ok()?).ok()
}

#[cfg(test)]
mod tests {
    use scenarios::plan::Action;

    use super::*;

    #[test]
    fn a_fault_in_a_function_is_armed_before_a_scenarios_own_steps() {
        let scenario = scenarios::find("defrag-crash").unwrap();
        for fault in FunctionFault::ALL {
            let derived = fault.add_to(&scenario, "example.org/a.(*T).run").unwrap();
            let plan = scenarios::plan(&derived, 1, &Default::default()).unwrap();
            assert!(matches!(&plan.steps[0].action, Action::Arm(arm) if arm.optional));
            assert_eq!(plan.steps[1].action.name(), "defragment");
        }
    }
}
