//! Decides whether a variation is compatible with a scenario file, and merges it into the file.

use std::collections::BTreeSet;

use checker::history::FaultAction;
use checker::history::action_traits::{Role, Touches};
use toml::{Table, Value};

use super::{VARIATIONS, Variation, idle};
use crate::stores::flags;

/// Whether a field or action of this name makes a scenario depend on exact timing, responses or file contents.
fn needs_exact_behaviour(name: &str) -> bool {
    let Some(action) = FaultAction::from_name(name) else {
        return name == "limit" || name == "when";
    };
    let traits = action.traits();
    matches!(traits.role, Role::ArmedFault | Role::Expectation)
        || traits.touches_any(&[Touches::Files, Touches::Disk])
        || action == FaultAction::Survey
}

impl Variation {
    /// Returns the patched file, or `None` if the variation conflicts with the file or changes nothing.
    pub(super) fn patch(&self, original: &Table) -> Option<Table> {
        if !self.is_compatible(original) {
            return None;
        }
        let mut file = original.clone();
        if self.configures_members() {
            self.patch_cluster(
                file.entry("cluster")
                    .or_insert(Table::new().into())
                    .as_table_mut()?,
            )?;
        }
        if let Some(Value::Array(steps)) = file.get_mut("step") {
            idle::insert(steps, &self.idle_before, idle::Side::Before);
            idle::insert(steps, &self.idle_after, idle::Side::After);
        }
        if !self.steps.is_empty() {
            array(&mut file, "step")?.splice(..0, self.steps.iter().cloned().map(Value::Table));
        }
        if file == *original {
            return None;
        }
        if let Some(Value::Array(flags)) = file
            .get_mut("cluster")
            .and_then(|cluster| cluster.get_mut("flags"))
        {
            flags.retain(|flag| {
                self.omits
                    .iter()
                    .all(|omitted| flag.as_str() != Some(omitted))
            });
        }
        array(&mut file, VARIATIONS)?.push(self.name.as_str().into());
        Some(file)
    }

    fn is_compatible(&self, file: &Table) -> bool {
        let mut used = BTreeSet::new();
        collect_names(file, &mut used);
        let uses = |name: &String| used.contains(name.as_str());
        let conflicts = self.unless.iter().any(uses)
            || strings(file.get(VARIATIONS)).contains(&self.name.as_str())
            || (self.changes_behaviour && used.iter().any(|name| needs_exact_behaviour(name)))
            // The other releases of an upgrade may lack the setting.
            || (self.configures_members() && used.contains("swap"));
        !conflicts && self.needs.iter().all(uses)
    }

    fn patch_cluster(&self, cluster: &mut Table) -> Option<()> {
        for (field, value) in &self.cluster {
            if let Value::Array(elements) = value {
                extend(array(cluster, field)?, elements)?;
            } else if cluster.entry(field).or_insert(value.clone()) != value {
                return None;
            }
        }
        Some(())
    }
}

/// Adds the elements that `list` lacks. `None` if it may give one of these settings another value.
fn extend(list: &mut Vec<Value>, elements: &[Value]) -> Option<()> {
    for element in elements {
        if list.contains(element) {
            continue;
        }
        let name = setting(element.as_str()?);
        if list
            .iter()
            .flat_map(|other| strings(Some(other)))
            .any(|other| setting(other) == name)
        {
            return None;
        }
        list.push(element.clone());
    }
    Some(())
}

/// The name of the setting or feature gate that a flag sets.
fn setting(flag: &str) -> &str {
    let mut prefixes = ["--feature-gates=", "--experimental-", "--"].into_iter();
    flags::name(
        prefixes
            .find_map(|prefix| flag.strip_prefix(prefix))
            .unwrap_or(flag),
    )
}

/// Collects the names of the fields, actions and flags of a file, its `[cluster]` and its steps. Flags are also
/// listed with their values.
fn collect_names<'t>(table: &'t Table, names: &mut BTreeSet<&'t str>) {
    for (field, value) in table {
        names.insert(field);
        match (field.as_str(), value) {
            ("do" | "flags", _) => names.extend(
                strings(Some(value))
                    .into_iter()
                    .flat_map(|text| [text, flags::name(text)]),
            ),
            ("cluster", Value::Table(cluster)) => collect_names(cluster, names),
            (_, Value::Array(elements)) => {
                for element in elements.iter().filter_map(Value::as_table) {
                    collect_names(element, names);
                }
            }
            _ => {}
        }
    }
}

/// The strings in a value, including those in nested arrays.
pub(super) fn strings(value: Option<&Value>) -> Vec<&str> {
    match value {
        Some(Value::String(text)) => vec![text],
        Some(Value::Array(elements)) => elements.iter().map(Some).flat_map(strings).collect(),
        _ => Vec::new(),
    }
}

/// The array in this field, which is created if it is missing.
fn array<'t>(table: &'t mut Table, field: &str) -> Option<&'t mut Vec<Value>> {
    table
        .entry(field)
        .or_insert(Value::Array(Vec::new()))
        .as_array_mut()
}
