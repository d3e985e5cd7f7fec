//! A step of a plan, and its form in files.

use serde::{Deserialize, Serialize};

use super::{ACTIONS, Action, When};
use crate::draw::{Draw, HOUR, Unit};
use crate::error::At;
use crate::field::{Field, Table};
use crate::fields::{Fields, Or};
use crate::names::suggest;

/// One step of the nemesis.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Step {
    /// Part of the run that the step belongs to.
    #[serde(default, skip_serializing_if = "StepPhase::is_traffic")]
    pub phase: StepPhase,
    /// Wait for this first. Where it does not come in time the step is not done, and recorded as
    /// failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub when: Option<When>,
    /// Wait this long after the step before has been started (or, unless that is in the
    /// background, has ended), and after `when`, in microseconds.
    pub after_us: u64,
    /// The action is not waited for: the next step's wait begins at once.
    #[serde(default)]
    pub background: bool,
    pub action: Action,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StepPhase {
    /// While members are waited for, keys preloaded and users made.
    Setup,
    #[default]
    Traffic,
}

impl StepPhase {
    /// By the name in files.
    const ALL: [(&str, Self); 2] = [("setup", Self::Setup), ("traffic", Self::Traffic)];

    fn is_traffic(&self) -> bool {
        *self == Self::Traffic
    }
}

/// Steps that one round may have, with all that is repeated.
const STEPS_MAX: usize = 100_000;

/// Adds the steps of a file to `out`: one round.
pub(crate) fn read<'t>(f: &mut Fields<'t, '_>, field: &Field<'t>, out: &mut Vec<Step>) {
    f.draft.room = STEPS_MAX;
    lay_out(f, field, "step ", out);
}

fn lay_out<'t>(f: &mut Fields<'t, '_>, field: &Field<'t>, label: &str, out: &mut Vec<Step>) {
    for table in field.tables("step", label) {
        if !f.has_room(&table) {
            return;
        }
        let mut f = f.of(table, "");
        match f.take("repeat") {
            Some(rounds) if rounds.text() == Some("releases") => {
                through_releases(&mut f, &rounds, out)
            }
            Some(rounds) => repeat(&mut f, &rounds, out),
            None => step(&mut f, out),
        }
    }
}

impl<'t> Fields<'t, '_> {
    /// Whether one more step fits into this round, or one more turn of what is repeated: repeated steps may
    /// repeat others, and so on. The first that does not is reported.
    fn has_room(&mut self, table: &Table<'t>) -> bool {
        let room = &mut self.draft.room;
        if *room == 1 {
            let wrong = format!("with all that is repeated there are more than {STEPS_MAX} steps");
            let message = format!("{}: {wrong}; allowed: {STEPS_MAX}", table.label);
            table.source.problem(table.place.clone(), message);
        }
        *room = room.saturating_sub(1);
        *room > 0
    }
}

/// Lays out steps as often as is drawn.
fn repeat(f: &mut Fields<'_, '_>, rounds: &Field<'_>, out: &mut Vec<Step>) {
    let rounds = rounds.draw(Unit::Count, 0..=1_000);
    let rounds = rounds.unwrap_or(Draw::Fixed(0));
    let path = format!("rounds from step {}", out.len() + 1);
    let rounds = f.draft.draw(path, &rounds, Unit::Count);
    let steps = f.require("steps", "");
    f.finish();
    let Some(steps) = steps else { return };
    // Without a round they are read all the same, for their problems.
    let without = (rounds == 0).then(|| (f.draft.clone(), out.len()));
    let label = format!("{}.", f.table.label);
    let table = f.table.clone();
    for _ in 0..rounds.max(1) {
        if !f.has_room(&table) {
            return;
        }
        lay_out(f, &steps, &label, out);
    }
    if let Some((draft, steps)) = without {
        *f.draft = draft;
        out.truncate(steps);
    }
}

/// Lays out steps once for each release that members go through.
fn through_releases(f: &mut Fields<'_, '_>, rounds: &Field<'_>, out: &mut Vec<Step>) {
    let steps = f.require("steps", "");
    f.finish();
    let Some(steps) = steps else { return };
    if f.draft.releases.is_empty() {
        let why = "there are none; name them at the top of the file: releases = [\"etcd@3.6.17\"]";
        return rounds.problem(why);
    }
    let label = format!("{}.", f.table.label);
    for release in f.draft.releases.clone() {
        f.draft.next = Some(release);
        lay_out(f, &steps, &label, out);
    }
    f.draft.next = None;
}

fn step(f: &mut Fields<'_, '_>, out: &mut Vec<Step>) {
    let Some(field) = f.require("do", "") else {
        return;
    };
    let Some(name) = field.string() else { return };
    if super::about(&name).is_none() {
        let hint = suggest(&name, ACTIONS.iter().map(|action| action.name));
        let label = &f.table.label;
        let message = format!("{label}: unknown action {name:?}{hint}");
        return f.table.source.problem(field.place(), message);
    }
    let index = out.len();
    f.draft.step = index;
    f.path = format!("steps.{}.", index + 1);
    let or = match name.as_str() {
        "sleep" => Or::Missing("how long to sleep"),
        _ => 0.into(),
    };
    let after_us = f.micros("after", 0..=HOUR, or);
    let background = f.boolean("background", false);
    let phase = f.take("phase");
    let phase = phase.and_then(|field| field.word("phase", &StepPhase::ALL));
    let when = f.take("when");
    f.path.push_str("action.");
    let action = Action::read(&name, f);
    f.finish();
    for at in [At::Step(index), At::Target(index)] {
        f.draft.origin(at, field.place(), &f.table.label);
    }
    f.draft.cast.settle();
    let when =
        when.map(|field| When::read(f.of(field.table(), format!("steps.{}.when.", index + 1))));
    let step = action.map(|action| Step {
        phase: phase.unwrap_or_default(),
        when,
        after_us,
        background,
        action,
    });
    out.extend(step);
}
