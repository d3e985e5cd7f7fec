//! A step of a plan, and its form in files.

use serde::{Deserialize, Serialize};

use super::{Action, Target, When, vocabulary};
use crate::draw::{Dist, HOUR, Unit};
use crate::error::At;
use crate::field::{Field, Table};
use crate::fields::{Fields, IfMissing};

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Step {
    #[serde(default, skip_serializing_if = "StepPhase::is_traffic")]
    pub phase: StepPhase,
    /// An event to wait for first. On timeout, the step is not executed and is recorded as failed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub when: Option<When>,
    /// The delay before the step, in microseconds. It starts once the previous step has ended (or started, if that step
    /// runs in the background) and the `when` event has occurred.
    pub after_us: u64,
    /// Do not wait for the action: the next step's delay starts immediately.
    #[serde(default)]
    pub background: bool,
    /// The member that receives the action's requests. By default, any voter that serves.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub via: Option<Target>,
    pub action: Action,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum StepPhase {
    /// The step runs during setup, while the harness waits for members, preloads keys and creates users.
    Setup,
    #[default]
    Traffic,
    /// The step runs before any member is started.
    Start,
}

impl StepPhase {
    /// The phases in the order in which they run.
    pub(crate) const ALL: [(&str, Self); 3] = [
        ("start", Self::Start),
        ("setup", Self::Setup),
        ("traffic", Self::Traffic),
    ];

    fn is_traffic(&self) -> bool {
        *self == Self::Traffic
    }
}

/// The maximum number of steps in a round, after expanding repeats.
const STEPS_MAX: usize = 100_000;

/// Adds the steps of a file to `out`: one round.
pub(crate) fn read<'t>(f: &mut Fields<'t, '_>, field: &Field<'t>, out: &mut Vec<Step>) {
    f.draft.room = STEPS_MAX;
    f.draft.round_bytes = 0;
    expand(f, field, "step ", out);
}

fn expand<'t>(f: &mut Fields<'t, '_>, field: &Field<'t>, label: &str, out: &mut Vec<Step>) {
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
            None => {
                f.count_bytes();
                step(&mut f, out);
            }
        }
    }
}

impl<'t> Fields<'t, '_> {
    /// Counts one more step or repetition, and returns false once the round exceeds [`STEPS_MAX`]. The error is
    /// reported only once.
    fn has_room(&mut self, table: &Table<'t>) -> bool {
        let room = &mut self.draft.room;
        if *room == 1 {
            let wrong = format!("after expanding repeats there are more than {STEPS_MAX} steps");
            let message = format!("{}: {wrong}; allowed: {STEPS_MAX}", table.label);
            table.source.problem(table.place.clone(), message);
        }
        *room = room.saturating_sub(1);
        *room > 0
    }

    /// Adds this step's size to that of the round, and ends the round if it no longer fits into a plan.
    fn count_bytes(&mut self) {
        use checker::history::limits::{PLAN, size};
        let table = &self.table;
        self.draft.round_bytes += table.bytes();
        if self.draft.round_bytes > PLAN.bytes {
            let message = format!(
                "after expanding repeats the steps exceed {}; lower repeat, or use smaller values",
                size(PLAN.bytes)
            );
            table
                .source
                .problem(table.place.clone(), table.prefixed(&message));
            self.draft.room = 0;
        }
    }
}

/// Expands a `repeat` block a sampled number of times.
fn repeat(f: &mut Fields<'_, '_>, rounds: &Field<'_>, out: &mut Vec<Step>) {
    let rounds = rounds
        .draw(Unit::Count, 0..=1_000)
        .unwrap_or(Dist::Fixed(0));
    let path = format!("rounds from step {}", out.len() + 1);
    let rounds = f.draft.draw(path, &rounds, Unit::Count);
    let steps = f.require("steps", "");
    f.finish();
    let Some(steps) = steps else { return };
    // With zero repetitions, the steps are still parsed once, to report their problems.
    let without = (rounds == 0).then(|| (f.draft.clone(), out.len()));
    let label = format!("{}.", f.table.label);
    let table = f.table.clone();
    for _ in 0..rounds.max(1) {
        if !f.has_room(&table) {
            return;
        }
        expand(f, &steps, &label, out);
    }
    if let Some((draft, steps)) = without {
        *f.draft = draft;
        out.truncate(steps);
    }
}

/// Repeats a block of steps once for each release in the scenario's `releases`.
fn through_releases(f: &mut Fields<'_, '_>, rounds: &Field<'_>, out: &mut Vec<Step>) {
    let steps = f.require("steps", "");
    f.finish();
    let Some(steps) = steps else { return };
    if f.draft.releases.is_empty() {
        let why = "the scenario lists no releases; add them at the top of the file: releases = [\"etcd@3.6.17\"]";
        return rounds.problem(why);
    }
    let label = format!("{}.", f.table.label);
    for release in f.draft.releases.clone() {
        f.draft.next = Some(release);
        expand(f, &steps, &label, out);
    }
    f.draft.next = None;
}

pub(crate) fn step(f: &mut Fields<'_, '_>, out: &mut Vec<Step>) {
    let mut reuse = read_reuse(f, out.len());
    let index = out.len() + usize::from(reuse.is_some());
    let problems = f.table.source.count_problems();
    let step = read_step(f, index);
    if let (Some(reuse), Some(addition)) = (&mut reuse, &step) {
        reuse.phase = addition.phase;
    }
    out.extend(reuse);
    if step.is_none() || f.table.source.count_problems() > problems {
        f.draft.incomplete.push((index, step.is_some()));
    }
    if step.is_some() {
        f.finish();
    }
    out.extend(step);
}

/// Reads the `reuse` of a `member_add` as a step of its own, which `shrink` can then try to omit.
fn read_reuse(f: &mut Fields<'_, '_>, index: usize) -> Option<Step> {
    if f.take("do")?.text()? != "member_add" {
        return None;
    }
    let field = f.take("reuse")?;
    f.draft.step = index;
    f.path = format!("steps.{}.action.", index + 1);
    for at in [At::Step(index), At::Target(index)] {
        f.draft.origin(at, field.place(), &f.table.label);
    }
    let action = Action::ReuseAddress {
        target: f.others("reuse")?,
        by: f.next_member(),
    };
    Some(Step {
        phase: StepPhase::Traffic,
        when: None,
        after_us: 0,
        background: false,
        via: None,
        action,
    })
}

fn read_step(f: &mut Fields<'_, '_>, index: usize) -> Option<Step> {
    let field = f.require("do", "")?;
    let name = field.string()?;
    if super::about(&name).is_none() {
        let (label, hint) = (&f.table.label, vocabulary::suggest_action(&name));
        let message = format!("{label}: unknown action {name:?}{hint}");
        f.table.source.problem(field.place(), message);
        // Later steps may refer to the member that this one names.
        if let Some(alias) = f.optional("as") {
            f.draft
                .cast
                .bound
                .insert(alias, Target::Member("m1".into()));
        }
        return None;
    }
    f.draft.step = index;
    f.path = format!("steps.{}.", index + 1);
    let or = match name.as_str() {
        "sleep" if f.take("when").is_none() => IfMissing::Missing("how long to sleep"),
        _ => 0.into(),
    };
    let after_us = f.micros("after", 0..=HOUR, or);
    let background = f.boolean("background", false);
    let phase = f.word("phase", "phase", &StepPhase::ALL);
    let when = f.take("when");
    f.path.push_str("action.");
    let action = Action::read(&name, f)?;
    for at in [At::Step(index), At::Target(index)] {
        f.draft.origin(at, field.place(), &f.table.label);
    }
    f.draft.cast.settle();
    let via = action
        .takes_via()
        .then(|| f.optional_target("via"))
        .flatten();
    if action == Action::Sleep && background && when.is_none() {
        f.warn_ignored(
            "background",
            "this is ignored, since the next step still waits for \"after\"",
        );
    }
    let when =
        when.map(|field| When::read(f.of(field.table(), format!("steps.{}.when.", index + 1))));
    Some(Step {
        phase: phase.unwrap_or_default(),
        when,
        after_us,
        background,
        via,
        action,
    })
}
