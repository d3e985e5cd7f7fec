//! What `gauntlet test` adds to scenarios: faults for the user's clients, and single actions that a test requests.

use std::sync::LazyLock;

use crate::draft::Draft;
use crate::error::Error;
use crate::fields::Fields;
use crate::names::suggest;
use crate::plan::{Action, Target};
use crate::scenario::Scenario;
use crate::steps::ACTIONS;

macro_rules! files {
    ($($name:literal),* $(,)?) => {
        &[$((
            concat!("scenarios/clients/", $name, ".toml"),
            include_str!(concat!("../clients/", $name, ".toml")),
        )),*]
    };
}

pub(crate) const FILES: &[(&str, &str)] = files![
    "clients",
    "client-flapping",
    "client-lost-response",
    "client-compaction",
    "client-blackhole",
    "client-outage",
    "client-token-expiry",
];

/// The built-in scenarios that test clients. They are not in the [`library`](crate::library), whose scenarios test the
/// store, and so are in no suite.
pub fn client_scenarios() -> &'static [Scenario] {
    static SCENARIOS: LazyLock<Vec<Scenario>> = LazyLock::new(|| {
        let parse = |(file, text): &(&str, &str)| match Scenario::built_in(file, text) {
            Ok(scenario) => scenario,
            Err(error) => panic!("a built-in scenario is invalid:\n{error}"),
        };
        FILES.iter().map(parse).collect()
    });
    &SCENARIOS
}

/// Parses one action from its name and fields, for a cluster whose members so far are `m1` to `m<members>`. Hyphens in
/// names stand for underscores. `seed` resolves random values. The error lists every problem.
pub fn parse_action(
    name: &str,
    fields: &[(String, String)],
    members: u32,
    seed: u64,
) -> Result<Action, String> {
    let name = name.replace('-', "_");
    let mut table = toml::Table::new();
    for (field, text) in fields {
        let field = field.replace('-', "_");
        if table.insert(field.clone(), value_of(text)).is_some() {
            return Err(format!("{name}: field {field:?} is set twice"));
        }
    }
    let mut draft = Draft::new(seed);
    draft.cast.members = members;
    let parsed = crate::planner::read(&name, &table.to_string(), |root| {
        let mut fields = Fields::new(root.clone(), "", &mut draft);
        let action = Action::read(&name, &mut fields)?;
        fields.finish();
        Some(action)
    });
    if let (Ok(_), Some(flaw)) = (&parsed, draft.flaws.first()) {
        return Err(format!("{name}: {}", flaw.message));
    }
    match parsed {
        Ok(Some(action))
            if action.about().one && action.target().is_some_and(Target::is_several) =>
        {
            Err(format!("{name}: the target must be one member"))
        }
        Ok(Some(action)) => Ok(action),
        Ok(None) => {
            let hint = suggest(&name, ACTIONS.iter().map(|action| action.name));
            Err(format!("unknown action {name:?}{hint}"))
        }
        Err(Error::File { problems, .. }) => {
            let messages = problems.iter().map(|problem| problem.message.as_str());
            Err(format!("{name}: {}", Vec::from_iter(messages).join("; ")))
        }
        Err(error) => Err(error.to_string()),
    }
}

/// Parses a field's text as a number or a Boolean if possible, and otherwise as a string.
fn value_of(text: &str) -> toml::Value {
    let number = text.parse::<i64>().map(toml::Value::from).ok();
    let boolean = || text.parse::<bool>().map(toml::Value::from).ok();
    number.or_else(boolean).unwrap_or_else(|| text.into())
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::{Overrides, plan};

    fn parse(name: &str, fields: &[(&str, &str)]) -> Result<Action, String> {
        let fields = fields
            .iter()
            .map(|&(name, value)| (name.into(), value.into()));
        parse_action(name, &Vec::from_iter(fields), 3, 1)
    }

    #[test]
    fn an_action_is_parsed_without_earlier_steps() {
        let restart = Action::Restart {
            target: Target::Member("m2".into()),
            wait_ready: false,
        };
        let fields = [("target", "m2"), ("wait-ready", "false")];
        assert_eq!(parse("restart", &fields), Ok(restart));
        let lose = Action::LoseResponse {
            count: 2,
            within_ms: 3_000,
        };
        let fields = [("count", "2"), ("within", "3s")];
        assert_eq!(parse("lose-response", &fields), Ok(lose));
    }

    #[test]
    fn an_invalid_action_is_explained() {
        for (name, fields, expected) in [
            ("kil", &[("target", "m1")][..], "did you mean \"kill\""),
            ("kill", &[], "\"target\" is missing"),
            ("kill", &[("target", "m7")], "m7"),
            ("heal", &[("x\"\n[y]", "1")], "unknown field"),
            ("move_leader", &[("target", "all")], "one member"),
            ("kill", &[("target", "m1"), ("target", "m2")], "set twice"),
        ] {
            let error = parse(name, fields).unwrap_err();
            assert!(error.contains(expected), "{error}");
        }
    }

    #[test]
    fn the_scenario_clients_has_every_fault_of_the_others() {
        let actions = |scenario: &Scenario| {
            Scenario::parse(&scenario.file, &scenario.text).unwrap();
            let steps = plan(scenario, 1, &Overrides::default()).unwrap().steps;
            Vec::from_iter(steps.iter().map(|step| format!("{:?}", step.action)))
        };
        let (all, others) = client_scenarios().split_first().unwrap();
        let others: BTreeSet<_> = others.iter().flat_map(actions).collect();
        assert_eq!(BTreeSet::from_iter(actions(all)), others);
    }
}
