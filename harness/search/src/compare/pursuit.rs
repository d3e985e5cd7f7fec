//! Makes a violation repeat before it is counted.
//!
//! The test in `evidence` needs five pairs of runs for a violation that always repeats, and about ten appearances of any
//! other. So a pursuit has several *variants* of the trial, each of which may make the violation more likely. *Rehearsals*,
//! which run one build and are not evidence, look for a variant that works. Pairs then use the one that would confirm
//! the violation soonest.
//!
//! A pair's variant depends only on earlier runs and is the same for both builds, so the test keeps its error rate.
//!
//! If the violation came from a crash state, both builds start from that state. Retests of a hang do not wait the full
//! time again. Without a deadlock, they count a *stall*: two timed-out reads on an idle member that has a quorum. If
//! the base build stalls too, both builds get the full time.
//!
//! The retests get all the remaining time, or up to 40 pairs without `--for`. A violation that stays too rare makes the
//! comparison inconclusive: it did happen, but the base build may have the same rare bug.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use checker::history::action_traits::Touches;
use checker::history::{CrashWindow, Loss};
use checker::known::Failure;
use runner::crash::KEPT_STATE;
use scenarios::plan::{Action, Plan, Step};
use scenarios::stores::Feature;

use crate::compare::changes::{Changes, DelayAim};
use crate::compare::execution::Aim;
use crate::compare::function_fault::with_delays;
use crate::compare::origin::Origin;
use crate::compare::suspect::Suspect;
use crate::compare::trial::Trial;

/// The number of steps by which a loop extends a plan.
const LOOPED_STEPS: usize = 8;

/// The number of steps before a window's own that the shortest variant keeps.
const PRECEDING_STEPS: usize = 2;

/// The number of crash states that a variant adds to a plan, unless it aims at a window.
const ADDED_STATES: u32 = 150;

const REHEARSALS_PER_VARIANT: u32 = 2;

/// The estimated rate from which a variant needs no further rehearsal.
const RELIABLE: f64 = 0.6;

pub(crate) struct Variant {
    pub(crate) trial: Arc<Trial>,
    pub(crate) aim: Aim,
    rehearsals: u32,
    runs: u32,
    hits: u32,
    /// The processor time that those runs took together.
    took: Duration,
}

impl Variant {
    fn new(trial: Arc<Trial>, aim: Aim) -> Self {
        Self {
            trial,
            aim,
            rehearsals: 0,
            runs: 0,
            hits: 0,
            took: Duration::ZERO,
        }
    }

    /// A kept state says nothing unless the base build recovers from it, and a second restart would not change that.
    fn is_useless(&self) -> bool {
        self.aim.is_kept_state() && self.rehearsals > 0 && self.hits == 0
    }

    /// Laplace's estimate of the chance that the violation repeats.
    fn rate(&self) -> f64 {
        f64::from(self.hits + 1) / f64::from(self.runs + 2)
    }

    /// Proportional to the time that a confirmation would take. A rarer violation also has to appear more often. `usual` is the
    /// time of a run, if none was measured.
    fn cost(&self, usual: Duration) -> f64 {
        let time = self.took.checked_div(self.runs).unwrap_or(usual);
        time.max(Duration::from_secs(1)).as_secs_f64() / self.rate().powi(2)
    }
}

pub(crate) struct Pursuit {
    /// Of equally good variants, the first is used.
    pub(crate) variants: Vec<Variant>,
    /// The index of the variant that repeats the trial itself.
    pub(crate) plain: usize,
}

impl Pursuit {
    /// `dir` is the directory of the run that had the violation.
    pub(crate) fn new(
        trial: &Arc<Trial>,
        suspect: &Suspect,
        dir: Option<&Path>,
        changes: &Changes,
    ) -> Self {
        let origin = &suspect.signal.origin;
        let mut variants = Vec::new();
        if let Some(dir) = dir
            && suspect.signal.has_kept_state()
        {
            let aim = Aim::KeptState(dir.join(KEPT_STATE), Box::new(suspect.clone()));
            variants.push(Variant::new(trial.clone(), aim));
        }
        let mut short = trial.until(origin).unwrap_or_else(|| trial.clone());
        if suspect.id.violation().is_some_and(Failure::is_wrong_data) {
            short = short.derive(without_watchers).unwrap_or(short);
        }
        let looped = short
            .derive(|plan| plan.with_looped_step(origin.step?, LOOPED_STEPS))
            .unwrap_or_else(|| short.clone());
        let plain = trial.until_window(origin);
        let alone = if suspect.id.is_window() {
            short.derive(|plan| without_early_steps(plan, origin.step?))
        } else {
            None
        };
        // The cheapest variants come first.
        let single = short.derive(with_one_member);
        let bare = if suspect.id.is_window() {
            None
        } else {
            single.as_ref().unwrap_or(&short).derive(with_only_delays)
        };
        // Recordings and delays would themselves break a time limit.
        let can_slow_down = changes.can_trace() && !suspect.id.is_timed();
        let delayed = match &single {
            Some(single) if can_slow_down && !suspect.id.is_window() => {
                let functions = changes.functions_to_delay(DelayAim::Changed, trial.seed);
                single.derive(|plan| with_delays(plan, &functions, trial.seed))
            }
            _ => None,
        };
        // A loop makes a race more likely, but a window usually repeats without one.
        let whole = if suspect.id.is_window() {
            [plain.clone(), looped.clone()]
        } else {
            [looped.clone(), plain.clone()]
        };
        let cheaper = [bare, single, delayed, alone].into_iter().flatten();
        let mut trials: Vec<_> = cheaper.chain(whole).collect();
        trials.dedup_by_key(|trial| Arc::as_ptr(trial));
        variants.extend(
            trials
                .into_iter()
                .map(|trial| Variant::new(trial, Aim::at(origin))),
        );
        let plain = variants
            .iter()
            .rposition(|variant| Arc::ptr_eq(&variant.trial, &plain))
            .expect("the plain trial was added");
        if can_slow_down {
            let crashed = if origin.blocked.is_empty() {
                short.derive(with_crash_states)
            } else {
                None
            };
            // After a power loss, the cause may be a torn write, which no kill produces.
            let aim = if short.has_power_loss() {
                Aim::Everything
            } else {
                kills_near(origin, changes)
            };
            variants.extend(crashed.map(|trial| Variant::new(trial, aim)));
            let mut aims = [
                DelayAim::Functions(&origin.functions),
                DelayAim::Changed,
                DelayAim::Opposing,
            ]
            .map(|aim| changes.functions_to_delay(aim, trial.seed))
            .to_vec();
            aims.dedup();
            for functions in aims {
                let delayed = looped.derive(|plan| with_delays(plan, &functions, trial.seed));
                variants.extend(delayed.map(|trial| Variant::new(trial, Aim::at(origin))));
            }
        }
        Self { variants, plain }
    }

    fn useful(&self) -> impl DoubleEndedIterator<Item = (usize, &Variant)> {
        self.variants
            .iter()
            .enumerate()
            .filter(|(_, variant)| !variant.is_useless())
    }

    /// Returns the index of a variant to rehearse, unless it is time to count.
    pub(crate) fn start_rehearsal(&mut self) -> Option<usize> {
        if self.useful().count() == 1 || self.variants[self.best()].rate() >= RELIABLE {
            return None;
        }
        let (index, _) = self
            .useful()
            .filter(|(_, variant)| variant.rehearsals < REHEARSALS_PER_VARIANT)
            .min_by_key(|(_, variant)| variant.rehearsals)?;
        self.variants[index].rehearsals += 1;
        Some(index)
    }

    pub(crate) fn best(&self) -> usize {
        let runs = self.variants.iter().map(|variant| variant.runs).sum();
        let took: Duration = self.variants.iter().map(|variant| variant.took).sum();
        let usual = took.checked_div(runs).unwrap_or_default();
        let best = self
            .useful()
            .min_by(|(_, left), (_, right)| left.cost(usual).total_cmp(&right.cost(usual)));
        best.map_or(0, |(index, _)| index)
    }

    pub(crate) fn record(&mut self, variant: usize, has_repeated: bool, took: Duration) {
        self.variants[variant].took += took;
        self.variants[variant].runs += 1;
        self.variants[variant].hits += u32::from(has_repeated);
    }
}

/// A single member starts sooner and costs a third, and many violations need no other.
fn with_one_member(plan: &Plan) -> Option<Plan> {
    let needs_peers = |step: &Step| {
        let action = step.action.about();
        action.needs.contains(&Feature::Clusters) || step.action.traits().touches(Touches::Links)
    };
    let steps = plan.steps.iter().enumerate();
    let removed: BTreeSet<_> = steps
        .filter(|(_, step)| needs_peers(step))
        .map(|(index, _)| index)
        .collect();
    // The steps of a written scenario depend on each other.
    if plan.cluster.members == 1 || !(removed.is_empty() || plan.is_composed()) {
        return None;
    }
    plan.without_steps(&removed)?.with_members(1)
}

/// A race between requests needs none of the steps that a generated trial happens to have.
fn with_only_delays(plan: &Plan) -> Option<Plan> {
    if !plan.is_composed() {
        return None;
    }
    let steps = plan.steps.iter().enumerate();
    let others = steps.filter(|(_, step)| !matches!(step.action, Action::DelayThreads(_)));
    plan.without_steps(&others.map(|(index, _)| index).collect())
}

/// Watchers take much of a run's time, and wrong data does not depend on them.
fn without_watchers(plan: &Plan) -> Option<Plan> {
    let mut lighter = plan.clone();
    lighter.traffic.watchers.clear();
    (!plan.traffic.watchers.is_empty()).then_some(lighter)
}

/// Most windows need only their own step and some data, and such a run takes a fraction of the time.
fn without_early_steps(plan: &Plan, index: usize) -> Option<Plan> {
    let puts = plan
        .steps
        .iter()
        .position(|step| matches!(step.action, Action::Puts { .. }));
    let early = (0..index.checked_sub(PRECEDING_STEPS)?).filter(|step| Some(*step) != puts);
    let shorter = plan.without_steps(&early.collect())?;
    let removed = plan.steps.len() - shorter.steps.len();
    (removed > PRECEDING_STEPS).then_some(shorter)
}

/// If a plan's real crash hit a bad moment by luck, its crash states hit that moment every time.
fn with_crash_states(plan: &Plan) -> Option<Plan> {
    let has_crash = plan
        .steps
        .iter()
        .any(|step| step.action.traits().stops_target());
    if !has_crash || plan.cluster.crash_states > 0 {
        return None;
    }
    let mut plan = plan.clone();
    plan.cluster.crash_states = ADDED_STATES;
    plan.check().is_ok().then_some(plan)
}

/// Aims at kills in a violation's step, in its functions, and in the changed functions.
fn kills_near(origin: &Origin, changes: &Changes) -> Aim {
    let mut window = CrashWindow {
        lost: Some(Loss::Nothing),
        steps_before: origin.step.map_or(0, |step| step as u64 + 1),
        ..CrashWindow::default()
    };
    window.first.functions.clone_from(&origin.functions);
    if changes.is_patch() {
        window.last.functions.extend(changes.short_names());
    }
    Aim::Window(Box::new(window))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::compare::trial::Workload;

    #[test]
    fn a_generated_trial_is_cut_down_to_one_member_and_its_traffic() {
        let rows = ["members:3", "step:cut", "step:defragment"];
        let probability = |row: &scenarios::Row| u8::from(rows.contains(&&*row.name)).into();
        let scenario = scenarios::compose_with("s", 1, "", probability).scenario;
        let plan = scenarios::plan(&scenario, 1, &Default::default()).unwrap();
        let single = with_one_member(&plan).unwrap();
        let actions: BTreeSet<_> = single.steps.iter().map(|step| step.action.name()).collect();
        assert_eq!(single.cluster.members, 1);
        assert_eq!(actions, ["defragment", "heal"].into());
        assert_eq!(with_only_delays(&single).unwrap().steps, []);
    }

    #[test]
    fn rehearsals_end_at_the_first_variant_that_repeats_or_after_a_few_each() {
        let trial = Arc::new(Trial::new(
            Workload::Scenario(scenarios::find("steady").unwrap()),
            1,
        ));
        for (repeating, expected) in [(Some(1), vec![0, 1]), (None, vec![0, 1, 2, 0, 1, 2])] {
            let variants = (0..3)
                .map(|_| Variant::new(trial.clone(), Aim::Everything))
                .collect();
            let mut pursuit = Pursuit { variants, plain: 0 };
            let mut rehearsed = Vec::new();
            while let Some(variant) = pursuit.start_rehearsal() {
                pursuit.record(variant, Some(variant) == repeating, Duration::ZERO);
                rehearsed.push(variant);
            }
            assert_eq!(rehearsed, expected);
            assert_eq!(pursuit.best(), repeating.unwrap_or(0));
        }
    }
}
