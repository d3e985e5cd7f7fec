//! Generates scenarios and request sequences, steered towards the changed code.

use runner::subject::Subject;
use scenarios::stream::Stream;
use scenarios::variation::{self, Variation};

use super::steering::{MEMBERS, Steering};
use crate::compare::changes::{Changes, DelayAim, Exposure};
use crate::compare::function_fault::add_delays;
use crate::compare::sources::Treatment;
use crate::compare::trial::{GENERATED, Trial, Workload};

/// The shares of the generated scenarios that have a variation, and of the sequences that may have a call, if unsteered.
const VARIATION_PROBABILITY: f64 = 0.02;
const CALL_PROBABILITY: f64 = 0.8;
/// One in this many clusters has two members, and one has five.
const OTHER_SIZE_ONE_IN: u64 = 30;

pub(super) struct Generator<'a> {
    subjects: &'a [Subject; 2],
    variations: Vec<Variation>,
    scenarios: Steering,
    sequences: Steering,
    stream: Stream,
    /// Counts up, since the kind of a sequence alternates with its seed.
    sequence_seed: u64,
}

impl<'a> Generator<'a> {
    pub(super) fn new(subjects: &'a [Subject; 2], variations: Vec<Variation>, seed: u64) -> Self {
        Self {
            subjects,
            variations,
            scenarios: Steering::default(),
            sequences: Steering::default(),
            stream: Stream::new(seed, "compare/generated"),
            sequence_seed: seed,
        }
    }

    /// Samples the place at which a scenario aims, and whether it has several members.
    pub(super) fn sample_aim(&mut self) -> (Option<u64>, bool) {
        let aim = self.scenarios.sample_aim(&mut self.stream);
        (
            aim,
            self.stream.chance(self.scenarios.cluster_probability(aim)),
        )
    }

    /// `None` if the treatment has nothing to act on.
    pub(super) fn scenario(&mut self, treatment: Treatment, changes: &Changes) -> Option<Trial> {
        // One source suffices to look for the change, and its delays act as soon as it finds it.
        if treatment != Treatment::DelayChanged && changes.is_missed_by(GENERATED) {
            return None;
        }
        let seed = self.stream.bits();
        let delayed = treatment
            .delay_aim()
            .map(|aim| changes.functions_to_delay(aim, seed));
        if delayed.as_ref().is_some_and(Vec::is_empty) {
            return None;
        }
        let fields = if treatment.has_crash_states() {
            scenarios::CRASH_STATES
        } else {
            ""
        };
        let (aim, has_cluster) = self.sample_aim();
        let members = match (has_cluster, self.stream.below(OTHER_SIZE_ONE_IN)) {
            (false, _) => "1",
            (true, 0) => "2",
            (true, 1) => "5",
            (true, _) => "3",
        };
        let probability = |row: &str, usual| self.scenarios.probability(aim, row, usual);
        let composed = scenarios::compose_with(GENERATED, seed, fields, |row| {
            match row.name.strip_prefix(MEMBERS) {
                Some(size) => u8::from(size == members).into(),
                None => probability(&row.name, row.probability),
            }
        });
        let wanted: Vec<_> = self
            .variations
            .iter()
            .filter(|row| {
                self.stream
                    .chance(probability(&row.name, VARIATION_PROBABILITY))
            })
            .collect();
        let (mut scenario, variations) = variation::apply(&composed.scenario, &wanted)
            .unwrap_or((composed.scenario, Vec::new()));
        if let Some(functions) = delayed {
            scenario = add_delays(&scenario, &functions)?;
        }
        let mut trial = Trial::new(Workload::Generated(scenario), seed);
        trial.label = GENERATED.to_owned();
        trial.rows = composed.rows.into_iter().map(str::to_owned).collect();
        trial.rows.extend_from_slice(&variations);
        trial.variations = variations;
        Some(trial)
    }

    /// A required sequence may have any call.
    pub(super) fn sequence(&mut self, is_required: bool) -> Trial {
        let seed = self.sequence_seed;
        self.sequence_seed = seed.wrapping_add(1);
        let aim = self.sequences.sample_aim(&mut self.stream);
        let (allowed, omitted): (Vec<_>, Vec<_>) =
            client::calls::names().into_iter().partition(|call| {
                is_required
                    || self
                        .stream
                        .chance(self.sequences.probability(aim, call, CALL_PROBABILITY))
            });
        let sequence =
            crate::hunter::transcript::generate(seed, self.subjects.each_ref(), &omitted);
        let mut trial = Trial::new(Workload::Requests(sequence), seed);
        trial.rows = allowed.into_iter().map(str::to_owned).collect();
        trial.is_required = is_required;
        trial
    }

    /// Learns from a run of the new build that took this many processor seconds.
    pub(super) fn record(&mut self, trial: &Trial, exposures: &[Exposure], seconds: f64) {
        // A run without a verdict says nothing about its rows.
        if exposures.is_empty() {
            return;
        }
        match trial.workload {
            Workload::Requests(_) => self.sequences.record(&trial.rows, exposures, Some(seconds)),
            Workload::Generated(_) if !trial.has_crash_states() => {
                self.scenarios.record(&trial.rows, exposures, Some(seconds));
            }
            Workload::Generated(_) => self.scenarios.record(&trial.rows, exposures, None),
            _ => self.scenarios.record(&trial.features(), exposures, None),
        }
    }
}

impl Treatment {
    pub(super) fn delay_aim(self) -> Option<DelayAim<'static>> {
        match self {
            Self::DelayChanged => Some(DelayAim::Changed),
            Self::DelayOpposing => Some(DelayAim::Opposing),
            _ => None,
        }
    }

    pub(super) fn has_crash_states(self) -> bool {
        matches!(self, Self::CrashStates | Self::MissingSyncs)
    }
}
