//! Chooses among the generated workloads, which search the new build for violations.
//!
//! A workload's weight starts from the reach that was measured in advance. Once it has run, it depends on how many lines
//! of the changed functions it executed. Workloads that differ from those that have run are preferred.

use std::time::Duration;

use scenarios::Scenario;

use crate::changes::{Changes, DelayAim};
use crate::function_fault::add_delays;
use crate::trial::{Trial, Workload};

/// The weight of a workload without any known relevance. The most relevant one has 1 more.
pub(super) const BASE_WEIGHT: f64 = 0.3;

/// The factor for a workload that reaches no changed function.
const UNRELATED: f64 = 0.05;

#[derive(Clone, Copy)]
enum Mode {
    Plain,
    Strict,
    Delayed(DelayAim<'static>),
}

pub(super) struct SearchKind {
    pub(super) has: fn(&Scenario) -> bool,
    /// Its share of the time, if all kinds of trial are equally relevant.
    share: f64,
    /// The modes that take turns, each with the seconds for which a trial of three members occupies two processors.
    modes: &'static [(Mode, f64)],
}

pub(super) const KINDS: [SearchKind; 2] = [
    SearchKind {
        has: scenarios::overlaps::is_overlap,
        share: 0.38,
        // Delays can hide a race, so some runs have none.
        modes: &[
            (Mode::Delayed(DelayAim::Changed), 5.5),
            (Mode::Plain, 5.5),
            (Mode::Plain, 5.5),
            (Mode::Delayed(DelayAim::Changed), 5.5),
            (Mode::Delayed(DelayAim::Neighbours), 5.5),
        ],
    },
    SearchKind {
        has: |scenario| {
            scenarios::workloads::is_workload(scenario)
                && !scenarios::workloads::SMOKE.contains(&scenario.name.as_str())
        },
        share: 0.42,
        modes: &[
            (Mode::Strict, 9.0),
            (Mode::Plain, 14.0),
            (Mode::Plain, 14.0),
        ],
    },
];

struct Candidate<'a> {
    scenario: &'a Scenario,
    relevance: f64,
    uses: usize,
}

pub(super) struct Search<'a> {
    kind: &'static SearchKind,
    candidates: Vec<Candidate<'a>>,
    turns: usize,
    spent: f64,
}

impl<'a> Search<'a> {
    pub(super) fn new(kind: &'static SearchKind, ranked: &[(&'a Scenario, f64)]) -> Self {
        let candidates = ranked
            .iter()
            .filter(|(scenario, _)| (kind.has)(scenario))
            .map(|&(scenario, relevance)| Candidate {
                scenario,
                relevance,
                uses: 0,
            })
            .collect();
        Self {
            kind,
            candidates,
            turns: 0,
            spent: 0.0,
        }
    }

    pub(super) fn exclude(&mut self, name: &str) {
        self.candidates
            .retain(|candidate| candidate.scenario.name != name);
    }

    fn weights(&self, changes: &Changes) -> Vec<f64> {
        let depths: Vec<_> = self
            .candidates
            .iter()
            .map(|candidate| changes.depth(&candidate.scenario.name))
            .collect();
        let factor = |depth: &f64| depth.powi(3).max(UNRELATED);
        // A workload that has not run is expected to be a little better than those that have.
        let measured: Vec<_> = depths.iter().flatten().map(factor).collect();
        let expected = (1.0 + measured.iter().sum::<f64>()) / (1 + measured.len()) as f64;
        self.candidates
            .iter()
            .zip(&depths)
            .map(|(candidate, depth)| {
                (BASE_WEIGHT + candidate.relevance) * depth.as_ref().map_or(expected, factor)
            })
            .collect()
    }

    /// The time that this search has had, relative to its share.
    pub(super) fn usage(&self, changes: &Changes) -> f64 {
        let weight = self
            .weights(changes)
            .into_iter()
            .fold(f64::MIN_POSITIVE, f64::max);
        self.spent / (self.kind.share * weight)
    }

    /// How much of a workload has run already, also as part of others. Each word of a name stands for one choice in its table.
    fn familiarity(&self, candidate: &Candidate<'_>) -> f64 {
        let shared_uses = self.candidates.iter().map(|other| {
            let words = candidate
                .scenario
                .name
                .split('-')
                .zip(other.scenario.name.split('-'));
            other.uses * words.skip(1).filter(|(own, others)| own == others).count()
        });
        candidate.uses as f64 + 0.25 * shared_uses.sum::<usize>() as f64
    }

    pub(super) fn next(
        &mut self,
        changes: &Changes,
        seed: u64,
        time_left: Duration,
    ) -> Option<Trial> {
        let weights = self.weights(changes);
        let score =
            |index: &usize| weights[*index] / (1.0 + self.familiarity(&self.candidates[*index]));
        let index = (0..weights.len())
            .rev()
            .max_by(|left, right| score(left).total_cmp(&score(right)))?;
        let scenario = self.candidates[index].scenario;
        let seed = seed.wrapping_add(self.turns as u64);
        let (mode, cost) = self.kind.modes[self.turns % self.kind.modes.len()];
        let mut trial = Trial::new(Workload::Scenario(scenario.clone()), seed);
        match mode {
            Mode::Plain => {}
            Mode::Strict => trial.is_strict = true,
            Mode::Delayed(aim) => {
                if let Some(delayed) = add_delays(scenario, &changes.functions_to_delay(aim, seed))
                {
                    trial.workload = Workload::FunctionFault(delayed);
                }
            }
        }
        if trial.planned_time() > time_left {
            return None;
        }
        self.candidates[index].uses += 1;
        self.turns += 1;
        self.spent += cost * trial.load();
        Some(trial)
    }
}
