//! Fits a combination of nemeses and a workload to a store, and varies it in a suite.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use install::Spelling;
use scenarios::Scenario;
use scenarios::combination::{CATCH_UP_FLAG, Combination, Support, workloads};
use scenarios::plan::{Note, Stage, StoreKind};
use scenarios::stores::Feature;
use scenarios::stream::Stream;
use scenarios::swarm::{CHOICES, Choice, Swarm};

use super::parts::prepare_fitting;
use super::{Cell, PreparedRun};
use crate::cluster::{absent_location, can_arm_stage, failpoints_of, stage_denial};
use crate::subject;
use crate::system::capability::Capability;
use crate::system::console::errln;
use crate::system::usage::usage;

/// One in this many runs of a varied combination has members of two releases.
const MIXED_ONE_IN: u64 = 8;

/// The distance between the seeds of two varied combinations is a multiple of this, so that their runs count up separately.
const SEED_SPACING: u64 = 1_000_000;

impl Cell<'_> {
    /// Generates the plan of a combination, without the stages and settings that a member's binary or the machine lacks.
    pub(super) fn prepare_combination(
        &self,
        combination: &Combination,
    ) -> anyhow::Result<PreparedRun> {
        let mut whole = self.prepare_scenario()?;
        let options = &whole.options;
        let store = &whole.plan.store;
        let programs = || std::iter::once(&options.program).chain(options.swaps.values());
        let has_stage = |stage: &Stage| {
            let kill = stage.kill();
            // A stale stage stays in the plan, so that the run reports it.
            programs().all(|program| {
                can_arm_stage(&kill, store, &program.binary, &options.launcher)
                    || absent_location(&kill, store, &program.binary).is_some()
            })
        };
        let mut failpoints = failpoints_of(store, &options.program.binary);
        for program in options.swaps.values() {
            let own = failpoints_of(store, &program.binary);
            failpoints.retain(|name| own.contains(name));
        }
        let support = Support {
            has_stage: &has_stage,
            failpoints: &failpoints,
            has_tls: !self.subject.without.lacks(Feature::Tls),
            can_shrink: store.kind == StoreKind::Etcd
                && Capability::Syscalls.probe_once(&options.launcher).is_ok(),
            has_catch_up_flag: programs()
                .filter_map(|program| program.arguments.flag_set())
                .all(|flags| !matches!(flags.spell(CATCH_UP_FLAG), Spelling::TooNew)),
        };
        let members = whole.plan.cluster.members;
        let denial_of = |stage: &Stage| {
            programs().find_map(|program| {
                stage_denial(&stage.kill(), store, &program.binary, &options.launcher)
            })
        };
        let with_ptrace = Support {
            has_stage: &|stage| has_stage(stage) || denial_of(stage).is_some(),
            can_shrink: store.kind == StoreKind::Etcd,
            ..support
        };
        let mut denials = Vec::new();
        if combination.why_unfit(&with_ptrace, members).is_none() {
            denials.extend(combination.stages().find_map(denial_of));
            if with_ptrace.can_shrink && !support.can_shrink {
                let plain = Swarm::new(self.seed, members, Vec::new());
                denials.extend(
                    self.prepare_with_choices(combination, &with_ptrace, &plain)?
                        .denials(),
                );
            }
        }
        if let Some(why) = combination.why_unfit(&support, members) {
            whole.missing = if denials.is_empty() {
                vec![why]
            } else {
                denials.clone()
            };
            whole.denied = denials;
            return Ok(whole);
        }
        let upgrades_from_3_4 = !options.swaps.is_empty() && store.version.starts_with("3.4.");
        let prepare = |choices: &[Choice]| {
            let swarm = Swarm::new(self.seed, members, choices.to_vec());
            let mut ready = self.prepare_with_choices(combination, &support, &swarm)?;
            if self.given_choices().is_none() {
                let unsuited = |choice| self.why_unsuited(choice, upgrades_from_3_4);
                ready.missing.extend(choices.iter().filter_map(unsuited));
            }
            Ok(ready)
        };
        let describe = |choice: &Choice| match choice.check() {
            Some(check) => check.to_owned(),
            None => format!("the choice {}", choice.name),
        };
        let mut ready = prepare_fitting(&self.choices(combination)?, prepare, describe)?;
        for stage in combination.stages().filter(|stage| !has_stage(stage)) {
            ready.plan.note_left_out(format!(
                "the stage {} (neither its failpoint nor its function can be armed)",
                stage.name
            ));
        }
        for denial in denials {
            ready.plan.note_denied(denial);
        }
        Ok(ready)
    }

    fn given_choices(&self) -> Option<&str> {
        let mut set = self.overrides.set.iter();
        let (_, list) = set.rfind(|(path, _)| path == CHOICES)?;
        Some(list)
    }

    fn choices(&self, combination: &Combination) -> anyhow::Result<Vec<Choice>> {
        match self.given_choices() {
            Some(list) => combination
                .parse_choices(list)
                .map_err(|why| usage(format!("--set {CHOICES}: {why}"))),
            None => Ok(combination.sample_choices(self.seed)),
        }
    }

    /// Why a run does without a choice of its seed, although the plan would be valid.
    fn why_unsuited(&self, choice: &Choice, upgrades_from_3_4: bool) -> Option<String> {
        let without = &self.subject.without;
        let why = if choice
            .operation()
            .is_some_and(|operation| !without.allows(operation))
        {
            "the store lacks this request"
        } else if self.overrides.time_ms.is_some() && !choice.suits_long_run() {
            "its cost would grow with --for"
        } else if upgrades_from_3_4 && !choice.suits_upgrade_from_3_4() {
            "3.4 and 3.5 differ in some changes of accounts"
        } else {
            return None;
        };
        Some(why.to_owned())
    }

    fn prepare_with_choices(
        &self,
        combination: &Combination,
        support: &Support<'_>,
        swarm: &Swarm,
    ) -> anyhow::Result<PreparedRun> {
        let scenario = combination.scenario_with(support, Some(swarm))?;
        let mut cell = Cell {
            scenario: &scenario,
            ..self.clone()
        };
        cell.overrides.set.retain(|(path, _)| path != CHOICES);
        let mut ready = cell.prepare_scenario()?;
        ready.plan.notes.push(if self.given_choices().is_some() {
            Note::given(CHOICES, swarm.names())
        } else {
            Note::chosen(CHOICES, swarm.names())
        });
        ready.composed = Some(scenario.text.clone());
        Ok(ready)
    }

    /// Whether the store can share a cluster with its previous minor release, which this installs.
    pub(super) fn can_mix_releases(&self) -> bool {
        let upgrade = Combination::new(&[], &workloads()[0]).with_upgrade();
        upgrade.scenario().is_ok_and(|scenario| {
            let cell = Cell {
                scenario: &scenario,
                ..self.clone()
            };
            cell.prepare().is_ok_and(|ready| ready.missing.is_empty())
        })
    }
}

/// Whether a release is installed, or can be. A failed installation is not repeated.
pub(super) fn can_install(spec: &str) -> bool {
    static RESULTS: Mutex<BTreeMap<String, bool>> = Mutex::new(BTreeMap::new());
    let mut results = RESULTS.lock().unwrap_or_else(PoisonError::into_inner);
    let install = || subject::resolve(spec, &[], &mut |line| errln!("{line}")).is_ok();
    *results.entry(spec.to_owned()).or_insert_with(install)
}

/// The seed offset and the mixed-version form of one combination in a suite. With equal seeds, all would have the same cluster.
#[derive(Default)]
pub(super) struct Variation {
    seed_offset: u64,
    /// The same faults during an upgrade.
    pub(super) mixed: Option<Scenario>,
}

impl Variation {
    pub(super) fn of(combination: &Combination, can_mix: bool) -> Result<Self, scenarios::Error> {
        let name = combination.to_string();
        let mixed = if can_mix && combination.allows_upgrade() {
            Some(combination.with_upgrade().scenario()?)
        } else {
            None
        };
        Ok(Self {
            seed_offset: failpoints::fnv1a(name.as_bytes()) % SEED_SPACING * SEED_SPACING,
            mixed,
        })
    }

    pub(super) fn shift(&self, seed: u64) -> u64 {
        seed.wrapping_add(self.seed_offset)
    }

    pub(super) fn apply<'a>(&'a self, mut cell: Cell<'a>) -> Cell<'a> {
        // A bug is planted only in the store under test.
        if let Some(mixed) = &self.mixed
            && cell.bug.is_none()
            && Stream::new(cell.seed, "mixed releases").below(MIXED_ONE_IN) == 0
        {
            cell.scenario = mixed;
        }
        cell
    }
}
