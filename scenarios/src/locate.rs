//! Locates mistakes in the fields of steps. The runner finds these, since it has the protobuf descriptors.

use std::collections::HashMap;
use std::fmt;

use toml::Spanned;
use toml::de::{DeTable, DeValue};

use crate::error::{At, Error, Flaw, Problem};
use crate::field::Table;
use crate::plan::Plan;
use crate::planner::{self, GeneratedPlan};
use crate::{Overrides, Scenario, check};

/// A mistake in a field of a step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Mistake {
    /// The keys and list indexes from the step to the field, such as `request`, `success`, `0`.
    pub path: Vec<String>,
    pub message: String,
}

impl Mistake {
    pub fn new(field: &str, message: impl Into<String>) -> Self {
        Self {
            path: vec![field.to_owned()],
            message: message.into(),
        }
    }
}

impl fmt::Display for Mistake {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (depth, key) in self.path.iter().enumerate() {
            let name = key.escape_debug();
            if key.parse::<usize>().is_ok() {
                write!(f, "[{name}]")?;
            } else if depth > 0 {
                write!(f, ".{name}")?;
            } else {
                write!(f, "{name}")?;
            }
        }
        write!(f, ": {}", self.message)
    }
}

impl Scenario {
    /// Builds the error for mistakes in a plan of this scenario. Each comes with the index of its step.
    pub fn reject(&self, plan: &Plan, mistakes: &[(usize, Mistake)]) -> Error {
        let seed = plan.seed;
        let problems = self.locate(seed, |_| mistakes.to_vec());
        if problems.is_empty() {
            let flaws: Vec<_> = mistakes
                .iter()
                .map(|(step, mistake)| Flaw {
                    at: At::Step(*step),
                    message: mistake.to_string(),
                })
                .collect();
            return check::refuse(plan, &flaws);
        }
        Error::File {
            file: self.file.clone(),
            problems,
        }
    }

    /// The positions of the mistakes that `find` returns for the first round of this seed's plan.
    pub fn locate(
        &self,
        seed: u64,
        find: impl FnOnce(&Plan) -> Vec<(usize, Mistake)>,
    ) -> Vec<Problem> {
        let locate = |root: &Table<'_>| {
            let GeneratedPlan { plan, draft, .. } =
                GeneratedPlan::new(root, seed, &Overrides::default());
            let mut tables = HashMap::new();
            if let Some(root) = root.content {
                collect_steps(root, "step", &mut tables);
            }
            let origins: HashMap<_, _> = draft
                .origins
                .iter()
                .filter_map(|(at, place, label)| match at {
                    At::Step(index) => Some((*index, (place.start, label))),
                    _ => None,
                })
                .collect();
            let locate = |(step, mistake): (usize, Mistake)| {
                let (action, label) = origins.get(&step)?;
                let offset = offset_of(tables.get(action)?, &mistake.path);
                Some((offset, format!("{label}: {mistake}")))
            };
            find(&plan).into_iter().filter_map(locate).collect()
        };
        let messages = planner::read(&self.file, &self.text, locate);
        Problem::all_at(&self.text, messages.unwrap_or_default())
    }
}

/// Adds the steps of the list `name` and their nested steps, each by the offset of its `do` value.
fn collect_steps<'t>(
    parent: &'t DeTable<'t>,
    name: &str,
    steps: &mut HashMap<usize, &'t Spanned<DeValue<'t>>>,
) {
    let list = parent.get(name).and_then(|list| list.get_ref().as_array());
    for step in list.into_iter().flatten() {
        let Some(table) = step.get_ref().as_table() else {
            continue;
        };
        steps.extend(table.get("do").map(|action| (action.span().start, step)));
        collect_steps(table, "steps", steps);
    }
}

/// The offset of the value at `path`, or of its nearest parent that the file has.
fn offset_of(mut value: &Spanned<DeValue<'_>>, path: &[String]) -> usize {
    for key in path {
        let child = match value.get_ref() {
            DeValue::Table(table) => table.get(key.as_str()),
            DeValue::Array(list) => key.parse().ok().and_then(|index: usize| list.get(index)),
            _ => None,
        };
        let Some(child) = child else { break };
        value = child;
    }
    value.span().start
}
