//! Applies the command line's overrides to a plan.

use toml::Value;

use crate::bounds::{self, FieldBounds};
use crate::draw::Unit;
use crate::error::Error;
use crate::names::suggest;
use crate::plan::{Note, Plan};
use crate::scenario::Overrides;
use crate::stores::flags;
use crate::{cluster, traffic};

/// Fields that identify the plan and cannot be overridden.
const FIXED: [&str; 16] = [
    "major",
    "minor",
    "build",
    "scenario",
    "title",
    "seed",
    "seed_scheme",
    "origin",
    "shrunk",
    "external_clients",
    "store",
    "under_test",
    "drawn",
    "typed",
    "issue",
    "more_rounds",
];

/// Checks the flags that stand for a field of the scenario against that field's bounds.
pub(crate) fn check_flags(overrides: &Overrides) -> Result<(), Error> {
    let reject = |flag: &str, message| Error::Plan(vec![format!("{flag}: {message}")]);
    if let Some(members) = overrides.members {
        bounds::check(members.into(), Unit::Count, &cluster::MEMBERS)
            .map_err(|message| reject("--members", message))?;
    }
    if let Some(members) = overrides.store_members {
        cluster::members(members).map_err(|message| reject("the store", message))?;
    }
    if let Some(time_ms) = overrides.time_ms {
        bounds::check(Unit::Millis.unscaled(time_ms), Unit::Millis, &traffic::TIME)
            .map_err(|message| reject("--for", message))?;
    }
    Ok(())
}

/// `edits` are the `--set` flags that have already been applied to the scenario. They are only noted.
pub(crate) fn apply(
    mut plan: Plan,
    overrides: &Overrides,
    edits: &[(String, String)],
    bounds: &[FieldBounds],
) -> Result<Plan, Error> {
    let mut given = edits.to_vec();
    given.extend(
        overrides
            .time_ms
            .map(|ms| ("traffic.time_ms".to_string(), ms.to_string())),
    );
    given.extend(
        overrides
            .member_count()
            .map(|n| ("cluster.members".to_string(), n.to_string())),
    );
    if let Some(tls) = overrides.tls {
        plan.cluster.tls = tls;
        given.push(("cluster.tls".into(), tls.to_string()));
    }
    for flag in &overrides.etcd_args {
        flags::given(flag)
            .map_err(|message| Error::Plan(vec![format!("--etcd-arg: {message}")]))?;
        plan.cluster.flags.push(flag.clone());
        given.push(("cluster.flags".into(), flag.clone()));
    }
    for (path, text) in overrides.set.iter().filter(|set| !edits.contains(set)) {
        let changed = set(&plan, path, text).map_err(|message| Error::Set {
            path: path.clone(),
            value: text.clone(),
            message,
        })?;
        check_bounds(&plan, &changed, bounds)
            .map_err(|message| Error::Plan(vec![format!("--set {path}={text}: {message}")]))?;
        plan = changed;
        given.push((path.clone(), text.clone()));
    }
    for (path, value) in given {
        plan.notes
            .retain(|note| note.name() != path || path == "cluster.flags");
        plan.notes.push(Note::given(path, value));
    }
    Ok(plan)
}

fn check_bounds(before: &Plan, after: &Plan, bounds: &[FieldBounds]) -> Result<(), String> {
    let to_value = |plan: &Plan| Value::try_from(plan).map_err(|error| error.to_string());
    let before = to_value(before)?;
    let after = to_value(after)?;
    bounds
        .iter()
        .try_for_each(|field| field.check_change(&before, &after))
}

pub(crate) fn set(plan: &Plan, path: &str, text: &str) -> Result<Plan, String> {
    let parts: Vec<_> = path.split('.').collect();
    if FIXED.contains(&parts[0]) {
        return Err(format!(
            "{:?} identifies the plan and cannot be set",
            parts[0]
        ));
    }
    let mut root = Value::try_from(plan).map_err(|error| error.to_string())?;
    put(&mut root, &parts, text, "")?;
    Plan::of_value(&root).map_err(|error| error.message().trim().to_string())
}

/// Fields that a plan omits when they are empty.
const OPTIONAL: [&str; 1] = ["user"];

fn put(value: &mut Value, parts: &[&str], text: &str, before: &str) -> Result<(), String> {
    let Some((part, rest)) = parts.split_first() else {
        *value = read(value, text)?;
        return Ok(());
    };
    let here = if before.is_empty() {
        part.to_string()
    } else {
        format!("{before}.{part}")
    };
    match value {
        Value::Table(table) => match table.get_mut(*part) {
            Some(value) => put(value, rest, text, &here),
            None if rest.is_empty() && OPTIONAL.contains(part) => {
                table.insert(part.to_string(), read(&Value::String(String::new()), text)?);
                Ok(())
            }
            None => {
                let keys = table.keys().map(String::as_str);
                let hint = suggest(
                    part,
                    keys.filter(|key| !before.is_empty() || !FIXED.contains(key)),
                );
                Err(format!("unknown field {part:?}{hint}"))
            }
        },
        Value::Array(array) if *part == "*" => array
            .iter_mut()
            .try_for_each(|element| put(element, rest, text, &here)),
        Value::Array(array) => {
            let length = array.len();
            let index = part.parse::<usize>().ok().and_then(|n| n.checked_sub(1));
            match index.and_then(|index| array.get_mut(index)) {
                Some(element) => put(element, rest, text, &here),
                None => Err(format!(
                    "{part:?} is not in {before}; allowed: 1 to {length}, or *"
                )),
            }
        }
        _ => Err(format!(
            "{before} is a plain value and has no field {part:?}"
        )),
    }
}

/// Parses `text` as a value of the same type as `old`.
fn read(old: &Value, text: &str) -> Result<Value, String> {
    if old.is_str() {
        return Ok(Value::String(text.into()));
    }
    let wrong = || {
        format!(
            "expected a value of type {}; the current value is {old}",
            old.type_str()
        )
    };
    let parsed = toml::from_str::<toml::Table>(&format!("value = {text}")).ok();
    let new = parsed
        .and_then(|mut table| table.remove("value"))
        .ok_or_else(wrong)?;
    if new.same_type(old) {
        Ok(new)
    } else {
        Err(wrong())
    }
}
