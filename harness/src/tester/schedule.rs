//! Decides whether the user's test command runs again, and with which faults.
//!
//! If the test command finished before any fault affected it, it runs again with the first fault timed to hit its first
//! request. If it exited before all client-facing faults were injected, it runs again with the remaining ones.
//!
//! A command that exits before the `--after` delay is not repeated.

use std::collections::BTreeSet;
use std::time::Duration;

use runner::nemesis::ClientUsage;
use scenarios::plan::{Plan, Step};

/// The maximum number of runs that try to make the same fault hit the test command's first request.
const AIMED_RUNS_MAX: u32 = 2;

/// Which faults one execution of the user's test command has tested.
pub(crate) struct Progress {
    pub(crate) has_met_fault: bool,
    /// The client-facing faults that were tested in full, by their index in [`Schedule::plan`].
    pub(crate) tested_steps: Vec<usize>,
    pub(crate) first_request_after: Duration,
}

pub(crate) struct Schedule {
    /// The scenario's plan, without the faults that have been tested or cannot affect the user's test command.
    remaining: Plan,
    omitted: Vec<String>,
    /// The scenario's delay before its first step.
    first_delay_us: u64,
    /// The expected delay from the start of the user's test command to its first etcd request. Set if the command
    /// finished before any fault affected it, so that the next run can time its first fault to hit that request.
    first_request_after: Option<Duration>,
    /// The number of runs in which the next fault was timed to hit the first request, but missed it.
    misses: u32,
}

impl Schedule {
    /// Schedules the plan's faults, except those that cannot affect the API features that a fault-free run used
    /// (`usage`).
    pub(crate) fn new(plan: &Plan, usage: &ClientUsage) -> Self {
        let mut omitted = Vec::new();
        let remaining = retain_steps(plan, |_, step| {
            let Some(why) = usage.rules_out(&step.action) else {
                return true;
            };
            let note = format!("Omitted {}: {why}", step.action.name());
            if !omitted.contains(&note) {
                omitted.push(note);
            }
            false
        });
        Self {
            remaining,
            omitted,
            first_delay_us: plan.steps.first().map_or(0, |step| step.after_us),
            first_request_after: None,
            misses: 0,
        }
    }

    pub(crate) fn has_faults(&self) -> bool {
        self.remaining
            .steps
            .iter()
            .any(|step| step.action.traits().is_fault())
    }

    /// Why faults were omitted.
    pub(crate) fn omitted(&self) -> &[String] {
        &self.omitted
    }

    /// The expected delay from the start of the user's test command to its first etcd request. `None` unless the next
    /// run should time its first fault to hit that request.
    pub(crate) fn first_request_after(&self) -> Option<Duration> {
        self.first_request_after
    }

    /// The plan of the next run.
    pub(crate) fn plan(&self) -> Plan {
        let mut plan = self.remaining.clone();
        for step in &mut plan.steps {
            if self.first_request_after.is_some() {
                step.after_us = 0;
            } else if step.action.is_client_fault() {
                step.after_us = step.after_us.min(self.first_delay_us);
            }
            if step.action.traits().is_fault() {
                break;
            }
        }
        plan
    }

    /// Updates the schedule with the faults that a run has tested. Returns whether another run is needed.
    pub(crate) fn advance(&mut self, progress: &Progress) -> bool {
        let untested = self.untested_steps();
        let is_aimed = self.first_request_after.is_some();
        if !progress.has_met_fault && progress.tested_steps.is_empty() {
            // If the estimate has missed, the fault starts before the test command does.
            self.first_request_after = Some(if is_aimed {
                Duration::ZERO
            } else {
                progress.first_request_after
            });
            self.misses += u32::from(is_aimed);
            if self.misses < AIMED_RUNS_MAX {
                return true;
            }
        }
        self.misses = 0;
        // No later run would give the first fault more time than this one did.
        let mut tested: BTreeSet<_> = untested.first().copied().into_iter().collect();
        tested.extend(
            untested
                .iter()
                .filter(|step| progress.tested_steps.contains(step)),
        );
        self.remaining = retain_steps(&self.remaining, |index, _| !tested.contains(&index));
        tested.len() < untested.len()
    }

    /// The step indexes of the client-facing faults that remain in the plan's first round.
    fn untested_steps(&self) -> Vec<usize> {
        let steps = &self.remaining.steps;
        let end = self
            .remaining
            .rounds
            .first()
            .copied()
            .unwrap_or(steps.len());
        (0..end)
            .filter(|index| steps[*index].action.is_client_fault())
            .collect()
    }
}

pub(crate) fn without_faults(plan: &Plan) -> Plan {
    retain_steps(plan, |_, _| false)
}

fn retain_steps(plan: &Plan, mut keep: impl FnMut(usize, &Step) -> bool) -> Plan {
    let kept: Vec<_> = (0..plan.steps.len())
        .filter(|index| keep(*index, &plan.steps[*index]))
        .collect();
    let starts = plan
        .rounds
        .iter()
        .map(|start| kept.partition_point(|index| index < start));
    let starts: BTreeSet<_> = starts
        .filter(|start| (1..kept.len()).contains(start))
        .collect();
    Plan {
        steps: kept
            .iter()
            .map(|index| plan.steps[*index].clone())
            .collect(),
        rounds: starts.into_iter().collect(),
        ..plan.clone()
    }
}

#[cfg(test)]
mod tests {
    use scenarios::Overrides;

    use super::*;

    fn schedule(name: &str, usage: &ClientUsage) -> Schedule {
        let overrides = Overrides {
            time_ms: Some(120_000),
            ..Overrides::default()
        };
        let plan = scenarios::plan(&scenarios::find(name).unwrap(), 4, &overrides).unwrap();
        Schedule::new(&plan, usage)
    }

    fn progress(has_met_fault: bool, tested_steps: &[usize]) -> Progress {
        Progress {
            has_met_fault,
            tested_steps: tested_steps.to_vec(),
            first_request_after: Duration::from_millis(40),
        }
    }

    #[test]
    fn a_missed_fault_is_aimed_at_the_first_request_a_few_times() {
        let mut schedule = schedule("random-kills", &ClientUsage::default());
        assert!(schedule.plan().steps[0].after_us > 0);
        assert!(schedule.advance(&progress(false, &[])));
        assert_eq!(schedule.plan().steps[0].after_us, 0);
        assert_eq!(
            schedule.first_request_after(),
            Some(Duration::from_millis(40))
        );
        assert!(schedule.advance(&progress(false, &[])));
        assert!(!schedule.advance(&progress(false, &[])));
    }

    #[test]
    fn one_fault_is_enough_in_a_scenario_for_stores() {
        assert!(!schedule("partitions", &ClientUsage::default()).advance(&progress(true, &[])));
    }

    #[test]
    fn a_short_command_goes_through_every_fault_that_applies_to_it() {
        let usage = ClientUsage {
            writes: true,
            watches: true,
            ..ClientUsage::default()
        };
        let mut schedule = schedule("clients", &usage);
        assert_eq!(schedule.omitted().len(), 2);
        let mut first_faults = Vec::new();
        for (tested, is_last) in [
            (&[0, 1][..], false),
            (&[], false),
            (&[0], false),
            (&[], true),
        ] {
            let plan = schedule.plan();
            plan.check().unwrap();
            assert!(plan.steps[0].after_us <= 1_000_000);
            first_faults.push(plan.steps[0].action.name());
            assert_eq!(schedule.advance(&progress(true, tested)), !is_last);
        }
        let expected = "flap_connections compact_past_watches blackhole_member blackhole_member";
        assert_eq!(first_faults.join(" "), expected);
    }

    #[test]
    fn a_scenario_that_cannot_affect_the_command_has_no_faults() {
        let schedule = schedule("client-outage", &ClientUsage::default());
        assert!(!schedule.has_faults());
        assert_eq!(
            schedule.omitted(),
            ["Omitted expire_leases: no client used a lease"]
        );
    }
}
