//! Applies `--set` to the fields of a parsed scenario file.

use toml::Spanned;
use toml::de::{DeTable, DeValue};

/// The parts of a scenario file that can be changed. The others identify it.
const SECTIONS: [&str; 5] = ["cluster", "auth", "traffic", "step", "limit"];

pub(crate) fn is_editable(path: &str) -> bool {
    path.split_once('.')
        .is_some_and(|(section, _)| SECTIONS.contains(&section))
}

/// Sets the field at a dotted path, and creates missing tables. `text` is a TOML value, or else a string.
pub(crate) fn set<'t>(table: &mut DeTable<'t>, path: &'t str, text: &'t str) -> Result<(), String> {
    let (key, rest) = split(path);
    let entry = table.entry(Spanned::new(0..0, key.into()));
    let value = entry.or_insert(Spanned::new(0..0, DeValue::Table(DeTable::new())));
    set_within(value.get_mut(), rest, text)
}

fn set_within<'t>(
    value: &mut DeValue<'t>,
    path: Option<&'t str>,
    text: &'t str,
) -> Result<(), String> {
    let Some(path) = path else {
        *value = match (text.parse::<toml::Value>(), DeValue::parse(text)) {
            (Ok(_), Ok(parsed)) => parsed.into_inner(),
            _ => DeValue::String(text.into()),
        };
        return Ok(());
    };
    let (key, rest) = split(path);
    match value {
        DeValue::Table(table) => set(table, path, text),
        DeValue::Array(array) => {
            let length = array.len();
            let selected = match key.parse::<usize>() {
                Ok(number) if (1..=length).contains(&number) => number - 1..number,
                _ if key == "*" => 0..length,
                _ => {
                    return Err(format!(
                        "{key:?} is not in the list; allowed: 1 to {length}, or *"
                    ));
                }
            };
            let mut elements = array.iter_mut().take(selected.end).skip(selected.start);
            elements.try_for_each(|element| set_within(element.get_mut(), rest, text))
        }
        _ => Err(format!("a plain value has no field {key:?}")),
    }
}

fn split(path: &str) -> (&str, Option<&str>) {
    path.split_once('.')
        .map_or((path, None), |(key, rest)| (key, Some(rest)))
}

#[cfg(test)]
mod tests {
    use crate::plan::Plan;
    use crate::{Overrides, find, plan};

    fn with(set: &[(&str, &str)]) -> Result<Plan, String> {
        let overrides = Overrides {
            set: Vec::from_iter(set.iter().map(|&(path, value)| (path.into(), value.into()))),
            ..Overrides::default()
        };
        plan(&find("defrag-crash").unwrap(), 7, &overrides).map_err(|error| error.to_string())
    }

    #[test]
    fn fields_that_are_valid_only_together_can_be_set_in_any_order() {
        let scenario = crate::Scenario::parse("s.toml", "name = 's'\ntitle = 'S'").unwrap();
        let set = [
            ("cluster.heartbeat", "70 ms"),
            ("traffic.request_timeout_ms", "123"),
            ("cluster.election", "2 s"),
        ];
        let mut overrides = Overrides {
            set: set.map(|(path, value)| (path.into(), value.into())).into(),
            ..Overrides::default()
        };
        for _ in set {
            overrides.set.rotate_left(1);
            let plan = plan(&scenario, 1, &overrides).unwrap();
            assert_eq!(plan.cluster.heartbeat_ms, 70);
            assert_eq!(plan.cluster.election_ms, 2_000);
            assert_eq!(plan.traffic.request_timeout_ms, 123);
        }
    }

    #[test]
    fn fields_of_the_scenario_and_of_the_plan_can_be_mixed() {
        let original = with(&[]).unwrap();
        let changed = with(&[
            ("traffic.clients", "1"),
            ("traffic.request_timeout_ms", "123"),
            ("traffic.time", "1m"),
            ("traffic.weights.delete", "77"),
            ("step.2.after", "7 ms"),
        ]);
        let Plan {
            traffic,
            steps,
            expect,
            ..
        } = changed.unwrap();
        assert_eq!(traffic.clients.len(), 3);
        assert_eq!((traffic.request_timeout_ms, traffic.time_ms), (123, 60_000));
        assert_eq!(traffic.profile.weights.delete, 77);
        assert_eq!(steps[1].after_us, 7_000);
        assert_eq!(expect, original.expect);
    }

    #[test]
    fn errors_name_the_flag() {
        for (path, value, why) in [
            ("traffic.rat", "1", "did you mean \"rate\""),
            ("step.99.after", "1s", "\"99\" is not in the list"),
            ("step.1.do.x", "1", "a plain value has no field"),
        ] {
            let error = with(&[("traffic.clients", "1"), (path, value)]).unwrap_err();
            assert!(
                error.starts_with(&format!("--set {path}={value}: ")),
                "{error}"
            );
            assert!(error.contains(why), "{error}");
        }
    }
}
