//! The bounds of a scenario's numbers, which hold for the command line as they do for a file.
//!
//! Each bound is stated once, where the file's field is read. Reading also notes it under the field's path in the plan, so
//! that it can be applied to what `--set` puts there.

use std::ops::RangeInclusive;

use toml::Value;

use crate::draw::Unit;

/// Fails with a message if a value, in the unit of scenario files, is out of bounds.
pub(crate) fn check(value: u64, unit: Unit, bounds: &RangeInclusive<u64>) -> Result<(), String> {
    if bounds.contains(&value) {
        return Ok(());
    }
    Err(describe(&unit.show(value), unit, bounds))
}

fn describe(value: &str, unit: Unit, bounds: &RangeInclusive<u64>) -> String {
    let low = unit.show(*bounds.start());
    let high = unit.show(*bounds.end());
    format!("{value} is out of bounds; allowed: {low} to {high}")
}

#[derive(Clone)]
pub(crate) struct FieldBounds {
    /// The path in the plan, in which `*` stands for all elements of a list.
    pub(crate) path: String,
    pub(crate) unit: Unit,
    pub(crate) bounds: RangeInclusive<u64>,
    /// The value that a file gets by omitting the field, such as 0 for "never". It may be out of bounds.
    pub(crate) default: Option<u64>,
}

impl FieldBounds {
    /// Checks the values that the field has in the plan `after`, and did not have `before`.
    pub(crate) fn check_change(&self, before: &Value, after: &Value) -> Result<(), String> {
        let unchanged = self.values_in(before);
        for value in self.values_in(after) {
            if unchanged.contains(&value) {
                continue;
            }
            let value = u64::try_from(value)
                .map_err(|_| describe(&value.to_string(), self.unit, &self.bounds))?;
            let value = self.unit.unscaled(value);
            if self.default != Some(value) {
                check(value, self.unit, &self.bounds)?;
            }
        }
        Ok(())
    }

    fn values_in(&self, plan: &Value) -> Vec<i64> {
        let mut values = vec![plan];
        for part in self.path.split('.') {
            let children = values.into_iter().flat_map(|value| select(value, part));
            values = children.collect();
        }
        values.into_iter().filter_map(Value::as_integer).collect()
    }
}

/// The children that one part of a path selects. Lists count from 1.
fn select<'v>(value: &'v Value, part: &str) -> Vec<&'v Value> {
    match (value, part.parse::<usize>()) {
        (Value::Array(elements), Ok(number)) => {
            elements.get(number.wrapping_sub(1)).into_iter().collect()
        }
        (Value::Array(elements), Err(_)) => elements.iter().collect(),
        _ => value.get(part).into_iter().collect(),
    }
}
