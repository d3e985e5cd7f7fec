//! Tests that no field of a step is silently ignored. The parser's own messages list each action's fields and words, so
//! a new row, field or word joins these tests.

use std::collections::{BTreeMap, BTreeSet};

use testkit::{Extent, sweep};

use super::ACTIONS;
use crate::draft::Draft;
use crate::error::Error;
use crate::fields::Fields;
use crate::planner;

/// A field or word that no parser knows.
const UNKNOWN: &str = "qqqqqqqq";

/// Values of every type that a field can have.
const SAMPLES: [&str; 22] = [
    "true",
    "false",
    "2",
    "3",
    "200",
    "201",
    "'200 ms'",
    "'300 ms'",
    "'2 s'",
    "'3 s'",
    "'m1'",
    "'m2'",
    "'KV/Put'",
    "'Auth/Authenticate'",
    "['get']",
    "['put']",
    "['member_remove']",
    "['silent']",
    "['watch']",
    "{ writes = 1 }",
    "{ writes = 2 }",
    "{ log = 'a', of = 'm1' }",
];

/// The fields whose word selects what a step does.
const SELECTORS: [&str; 4] = ["act", "how", "kind", "shape"];

/// The fields that do not depend on the action.
const COMMON: [&str; 5] = ["after", "as", "background", "phase", "when"];

/// The fields of a step, with their values in TOML.
type StepText = BTreeMap<String, String>;

enum Parsed {
    Errors(Vec<String>),
    Valid {
        /// The step in the plan, and the aliases that it defines.
        meaning: String,
        warnings: Vec<String>,
    },
}

fn parse(step: &StepText) -> Parsed {
    let lines = step
        .iter()
        .map(|(name, value)| format!("{name} = {value}\n"));
    let parsed = planner::read("s.toml", &lines.collect::<String>(), |root| {
        let mut draft = Draft::new(1);
        draft.cast.members = 3;
        let mut steps = Vec::new();
        super::step::step(&mut Fields::new(root.clone(), "", &mut draft), &mut steps);
        if !draft.flaws.is_empty() {
            return Parsed::Errors(vec!["unknown target".into()]);
        }
        Parsed::Valid {
            meaning: format!("{steps:?} {:?}", draft.cast.bound),
            warnings: draft.warnings.into_iter().map(|(_, text)| text).collect(),
        }
    });
    match parsed {
        Ok(parsed) => parsed,
        Err(Error::File { problems, .. }) => {
            Parsed::Errors(problems.into_iter().map(|it| it.message).collect())
        }
        Err(other) => panic!("{other}"),
    }
}

fn errors(step: &StepText) -> Vec<String> {
    match parse(step) {
        Parsed::Errors(errors) => errors,
        Parsed::Valid { .. } => Vec::new(),
    }
}

fn with(step: &StepText, field: &str, value: &str) -> StepText {
    let mut step = step.clone();
    step.insert(field.to_owned(), value.to_owned());
    step
}

/// The names that the error about an unknown field or word allows.
fn allowed(step: &StepText) -> Option<Vec<String>> {
    let is_about_unknown = |error: &String| error.contains("unknown ") && error.contains(UNKNOWN);
    let error = errors(step).into_iter().find(is_about_unknown)?;
    let (_, names) = error.split_once("; allowed: ")?;
    Some(names.split(", ").map(str::to_owned).collect())
}

/// The fields that a step can have beside its present ones, each with valid values.
fn fields_of(step: &StepText) -> BTreeMap<String, Vec<String>> {
    let mut names = allowed(&with(step, UNKNOWN, "0")).unwrap();
    names.retain(|name| name != "do");
    let values_of = |name: &String| {
        if let Some(words) = allowed(&with(step, name, &format!("'{UNKNOWN}'"))) {
            return words.iter().map(|word| format!("'{word}'")).collect();
        }
        let own = format!("{name}: ");
        let is_valid = |value: &&str| {
            let errors = errors(&with(step, name, value));
            !errors
                .iter()
                .any(|error| error.starts_with(&own) || error == "unknown target")
        };
        let is_member = ["target", "to", "of", "via"].contains(&name.as_str());
        let is_free_text = ["as", "fault", "paths", "symbol"].contains(&name.as_str());
        let samples: &[&str] = if is_member {
            &["'m1'", "'m2'"]
        } else if is_free_text {
            &["'a'", "'b'"]
        } else {
            &SAMPLES
        };
        let mut values: Vec<_> = samples.iter().copied().filter(is_valid).collect();
        values.drain(..values.len().saturating_sub(4));
        assert!(values.len() >= 2, "add samples for {name} of {step:?}");
        values.into_iter().map(str::to_owned).collect()
    };
    names
        .iter()
        .map(|name| (name.clone(), values_of(name)))
        .collect()
}

/// Adds the fields that a step needs to be valid.
fn complete(step: StepText, fields: &BTreeMap<String, Vec<String>>) -> Option<StepText> {
    let error_count = errors(&step).len();
    if error_count == 0 {
        return Some(step);
    }
    let missing = fields.iter().filter(|(name, _)| !step.contains_key(*name));
    let mut extended = missing.flat_map(|(name, values)| {
        let step = &step;
        values.iter().map(move |value| with(step, name, value))
    });
    let better = extended.find(|step| errors(step).len() < error_count)?;
    complete(better, fields)
}

/// Whether a field changes the plan of a valid step. Panics if it does not, and neither an error nor a warning says so.
fn has_effect(step: &StepText, field: &str, values: &[String]) -> bool {
    let mut meanings = Vec::new();
    for value in values {
        if let Parsed::Valid { meaning, warnings } = parse(&with(step, field, value))
            && !warnings.iter().any(|text| text.starts_with(field))
        {
            meanings.push(meaning);
        }
    }
    let distinct: BTreeSet<_> = meanings.iter().collect();
    assert!(
        meanings.len() < 2 || distinct.len() > 1,
        "{field} is silently ignored in {step:?}"
    );
    distinct.len() > 1
}

/// The plan cannot show whether the runner follows a field. So this lists, for each word that selects a mechanism, the
/// fields that reach the plan. Before adding one, check that the mechanism uses it, or that the
/// plan's validation rejects it.
const FIELDS_BY_WORD: &str = "\
cut how = 'reset': clients target to
cut how = 'blackhole': clients target to
cut how = 'lossy': clients target to
cut shape = 'isolate': clients target to
cut shape = 'halves': clients target to
cut shape = 'bridge': clients target to
cut shape = 'ring': clients target to
cut shape = 'one_way': clients target to
cut shape = 'leader_away': clients to
expire_leases how = 'blackhole': max_ttl
expire_leases how = 'reset': max_ttl
arm act = 'kill': call called_from edge fault hit optional path point target
arm act = 'hold': call called_from edge fault for hit optional path point target times
arm act = 'skip': call called_from edge fault hit optional path returns target times
arm act = 'report': call called_from edge fault hit path point target times
arm act = 'fail': call called_from edge errno fault hit optional path target times
arm act = 'short': bytes call called_from edge errno fault hit optional path target times
disk_fault kind = 'eio': fault hit op optional paths target times
disk_fault kind = 'enospc': bytes fault hit optional paths target times
disk_fault kind = 'slow_fsync': fault for hit optional paths target times
disk_fault kind = 'bit_flip': every fault optional paths target
damage_files how = 'remove': files paths target
damage_files how = 'truncate': at files paths target
damage_files how = 'flip': at files paths target
damage_files how = 'zero': at files paths target
";

fn every_field_changes_the_plan_or_is_reported(extent: Extent) {
    let mut table = String::new();
    for action in extent.cases(&ACTIONS[..], 8) {
        let bare = with(&StepText::new(), "do", &format!("'{}'", action.name));
        let fields = fields_of(&bare);
        let mut untested: BTreeSet<_> = fields.keys().collect();
        for (name, values) in &fields {
            let is_selector = SELECTORS.contains(&name.as_str());
            let mut effective_by_word = Vec::new();
            for value in &values[..if is_selector { values.len() } else { 1 }] {
                let step = with(&bare, name, value);
                // One field can allow others, and decide which values they take.
                let further = fields_of(&step);
                let Some(step) = complete(step, &further) else {
                    continue;
                };
                let mut effective = fields_of(&step);
                effective.retain(|field, values| has_effect(&step, field, values));
                untested.retain(|field| !effective.contains_key(*field));
                effective.retain(|field, _| !SELECTORS.contains(&field.as_str()));
                effective_by_word.push((value, effective));
            }
            if !is_selector {
                continue;
            }
            for (word, effective) in &effective_by_word {
                let mut own: Vec<_> = effective.keys().map(String::as_str).collect();
                own.retain(|field| !COMMON.contains(field));
                table += &format!("{} {name} = {word}: {}\n", action.name, own.join(" "));
            }
        }
        assert!(untested.is_empty(), "{}: {untested:?}", action.name);
    }
    if extent.is_full() {
        assert_eq!(table, FIELDS_BY_WORD, "\n{table}");
    }
}
sweep!(every_field_changes_the_plan_or_is_reported);
