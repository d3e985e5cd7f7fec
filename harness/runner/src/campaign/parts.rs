//! Fits a generated scenario to a store and a machine, by leaving out the parts that they rule out.

use scenarios::Scenario;
use scenarios::plan::{Omission, StoreKind};
use scenarios::recovery::{Part, Recovery};
use scenarios::storms::{self, Storm};

use super::{Cell, PreparedRun};
use crate::subject::SHRINK_LEFT_OUT;

/// Prepares a run with as many of the `wanted` parts as possible, which are tried in order. The plan notes each omitted part,
/// and what the machine has denied.
pub(super) fn prepare_fitting<T: Clone>(
    wanted: &[T],
    prepare: impl Fn(&[T]) -> anyhow::Result<PreparedRun>,
    describe: impl Fn(&T) -> String,
) -> anyhow::Result<PreparedRun> {
    let whole = match prepare(wanted) {
        Ok(whole) if whole.missing.is_empty() => return Ok(whole),
        whole => whole.ok(),
    };
    let mut parts = Vec::new();
    let mut ready = prepare(&parts)?;
    if !ready.missing.is_empty() {
        // The remedy must suffice for the whole scenario.
        let denied_whole = whole.filter(|whole| !whole.denials().is_empty());
        return Ok(denied_whole.unwrap_or(ready));
    }
    let mut left_out = Vec::new();
    let mut denials = Vec::new();
    for part in wanted {
        parts.push(part.clone());
        let why = match prepare(&parts) {
            Ok(extended) if extended.missing.is_empty() => {
                ready = extended;
                continue;
            }
            Ok(extended) => {
                denials.extend(extended.denials());
                extended.missing.join("; ")
            }
            Err(_) => "the other settings rule it out".into(),
        };
        parts.pop();
        left_out.push(format!("{} ({why})", describe(part)));
    }
    for part in left_out {
        ready.plan.note_left_out(part);
    }
    for denial in denials {
        ready.plan.note_denied(denial);
    }
    Ok(ready)
}

impl Cell<'_> {
    pub(super) fn prepare_recovery(&self, recovery: &Recovery) -> anyhow::Result<PreparedRun> {
        let prepare = |parts: &[Part]| {
            let mut ready = self.prepare_instead(&recovery.scenario_with(parts)?)?;
            let unmet = parts
                .iter()
                .filter_map(|part| why_unmet(*part, parts, &ready));
            let unmet: Vec<_> = unmet.collect();
            ready.missing.extend(unmet);
            Ok(ready)
        };
        prepare_fitting(&recovery.parts(), prepare, Part::to_string)
    }

    pub(super) fn prepare_storm(&self, storm: &Storm) -> anyhow::Result<PreparedRun> {
        let prepare = |parts: &[storms::Part]| {
            let mut ready = self.prepare_instead(&storm.scenario_with(parts)?)?;
            if parts.contains(&storms::Part::ShortQueues) {
                ready.missing.extend(why_not_shrunk(&ready));
            }
            Ok(ready)
        };
        prepare_fitting(&storm.parts(), prepare, storms::Part::to_string)
    }

    fn prepare_instead(&self, scenario: &Scenario) -> anyhow::Result<PreparedRun> {
        let cell = Cell {
            scenario,
            ..self.clone()
        };
        cell.prepare_scenario()
    }
}

/// Why a part would have no effect, although the plan can run.
fn why_unmet(part: Part, parts: &[Part], ready: &PreparedRun) -> Option<String> {
    if let Some(needed) = part.needs().filter(|needed| !parts.contains(needed)) {
        return Some(format!("this needs {needed}"));
    }
    if part == Part::SmallerSizes {
        return why_not_shrunk(ready);
    }
    None
}

fn why_not_shrunk(ready: &PreparedRun) -> Option<String> {
    let plan = &ready.plan;
    let can_shrink = plan.store.kind == StoreKind::Etcd
        && !plan.omissions(Omission::Part).contains(&SHRINK_LEFT_OUT);
    (!can_shrink).then(|| "only etcd's own executable can be shrunk".into())
}
