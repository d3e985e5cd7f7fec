//! Fits a generated scenario to a store and a machine, by leaving out the parts that they rule out.

use scenarios::plan::StoreKind;
use scenarios::recovery::{Part, Recovery};

use super::{Cell, PreparedRun};
use crate::subject::SHRINK_LEFT_OUT;

/// Prepares a run with as many of the `wanted` parts as possible, which are tried in order. The plan notes each omitted part.
pub(super) fn prepare_fitting<T: Clone>(
    wanted: &[T],
    prepare: impl Fn(&[T]) -> anyhow::Result<PreparedRun>,
    describe: impl Fn(&T) -> String,
) -> anyhow::Result<PreparedRun> {
    if let Ok(ready) = prepare(wanted)
        && ready.missing.is_empty()
    {
        return Ok(ready);
    }
    let mut parts = Vec::new();
    let mut ready = prepare(&parts)?;
    if !ready.missing.is_empty() {
        return Ok(ready);
    }
    let mut left_out = Vec::new();
    for part in wanted {
        parts.push(part.clone());
        let why = match prepare(&parts) {
            Ok(extended) if extended.missing.is_empty() => {
                ready = extended;
                continue;
            }
            Ok(extended) => extended.missing.join("; "),
            Err(_) => "the other settings rule it out".into(),
        };
        parts.pop();
        left_out.push(format!("{} ({why})", describe(part)));
    }
    for part in left_out {
        ready.plan.note_left_out(part);
    }
    Ok(ready)
}

impl Cell<'_> {
    pub(super) fn prepare_recovery(&self, recovery: &Recovery) -> anyhow::Result<PreparedRun> {
        let prepare = |parts: &[Part]| {
            let scenario = recovery.scenario_with(parts)?;
            let cell = Cell {
                scenario: &scenario,
                ..self.clone()
            };
            let mut ready = cell.prepare_scenario()?;
            let unmet = parts
                .iter()
                .filter_map(|part| why_unmet(*part, parts, &ready));
            let unmet: Vec<_> = unmet.collect();
            ready.missing.extend(unmet);
            Ok(ready)
        };
        prepare_fitting(&recovery.parts(), prepare, Part::to_string)
    }
}

/// Why a part would have no effect, although the plan can run.
fn why_unmet(part: Part, parts: &[Part], ready: &PreparedRun) -> Option<String> {
    let plan = &ready.plan;
    if let Some(needed) = part.needs().filter(|needed| !parts.contains(needed)) {
        return Some(format!("this needs {needed}"));
    }
    let can_shrink =
        plan.store.kind == StoreKind::Etcd && !plan.left_out().contains(&SHRINK_LEFT_OUT);
    (part == Part::SmallerSizes && !can_shrink)
        .then(|| "only etcd's own executable can be shrunk".into())
}
