//! Tests that every kind of failure has the right result, whatever the order of the runs and the time limit.

use reports::suite::comparison::record::RunEnd;

use super::*;
use crate::compare::execution::Aim;

const RELEASE: &str = "3.5.5";
/// The [`failed_runs`] that are only a warning if they occur once.
const WARNINGS: [&str; 3] = ["listed bug", "step", "no verdict"];

fn failed_runs() -> Vec<(&'static str, Observation)> {
    let (listed, _) = scenarios::bugs::of_release(&RELEASE.parse().unwrap())[0];
    let violating = |guarantee: &str| {
        let mut run = Observation::default();
        let failure = failure_of(guarantee, "");
        run.add_violation(&failure, guarantee, None);
        run
    };
    vec![
        ("violation", lost(None)),
        ("listed bug", lost(Some(&listed.id))),
        ("bug of another release", lost(Some("fixed"))),
        ("crash", violating("process-stays-up")),
        (
            "no start",
            Observation {
                never_served: true,
                ..violating("process-stays-up")
            },
        ),
        ("no recovery", violating("live")),
        ("expectation", violating("limits")),
        (
            "window",
            Observation {
                signals: [bad_window("receive", true)].into(),
                ..Observation::default()
            },
        ),
        ("step", inconclusive(Observation::default())),
        ("no verdict", Observation::failed("m1 exited".into())),
        (
            "rejected step",
            Observation {
                signals: [(
                    DifferenceId::StepFailure("puts".into()),
                    Signal::event("too large"),
                )]
                .into(),
                ..Observation::default()
            },
        ),
    ]
}

fn failed_run(name: &str) -> Observation {
    BTreeMap::from_iter(failed_runs()).remove(name).unwrap()
}

fn fail_if(fails: bool, failed: &Observation) -> Observation {
    if fails {
        failed.clone()
    } else {
        Observation::default()
    }
}

/// The first scenario is a search, in which the base build runs only if it must.
fn simulations(limits: &[Option<u64>]) -> impl Iterator<Item = Simulation> {
    let search = "name = 'search'\ntitle = 'A'\ncluster = { members = 1, crash_states = 2 }";
    let search = Scenario::parse("search.toml", search).unwrap();
    (0..24)
        .zip(limits.iter().cycle())
        .map(move |(seed, limit)| {
            let mut simulation = Simulation {
                time: limit.map(Duration::from_secs),
                seed,
                jobs: 1 + seed as usize % 3,
                ..Simulation::of_releases([RELEASE; 2])
            };
            simulation.scenarios[0] = search.clone();
            simulation
        })
}

fn a_plan_that_only_the_new_build_always_fails_rules_out_a_pass(extent: Extent) {
    for (name, failed) in extent.cases(failed_runs(), 8) {
        let mut failing_comparisons = 0;
        for simulation in simulations(&[
            None,
            Some(0),
            Some(6),
            Some(9),
            Some(14),
            Some(25),
            Some(40),
        ]) {
            let mut stream = Stream::new(simulation.seed, name);
            // Both builds may have the same failure on another plan.
            let [own, shared] = [(); 2].map(|()| stream.below(6));
            let mut has_failed = false;
            let mut runs = 0;
            let (comparison, unresolved) = simulation.simulate(|job| {
                runs += 1;
                let plan = job.trial.plan;
                has_failed |= plan == own;
                let fails = if plan == own {
                    job.build == NEW
                } else {
                    plan == shared
                };
                fail_if(fails, &failed)
            });
            assert_eq!(comparison.runs.len(), runs);
            if has_failed {
                failing_comparisons += 1;
                let seed = simulation.seed;
                assert!(
                    !simulation.passes(&comparison, &unresolved),
                    "{name}, seed {seed}"
                );
                assert!(
                    !comparison.differences.is_empty(),
                    "{name} is not shown, seed {seed}"
                );
            }
        }
        assert!(failing_comparisons >= 10, "{name}");
    }
}
sweep!(a_plan_that_only_the_new_build_always_fails_rules_out_a_pass);

fn a_failure_that_always_repeats_is_confirmed_if_there_is_time(extent: Extent) {
    for (name, failed) in failed_runs() {
        for simulation in extent.cases(simulations(&[None, Some(60)]).take(6), 5) {
            let comparison = simulation.compare(|scenario, build| match (scenario, build) {
                ("search", NEW) | ("scenario-2", _) => failed.clone(),
                _ => Observation::default(),
            });
            assert!(
                comparison.differences[0].is_regression(),
                "{name}, seed {}",
                simulation.seed
            );
        }
    }
}
sweep!(a_failure_that_always_repeats_is_confirmed_if_there_is_time);

fn a_definite_failure_of_the_new_build_alone_never_passes_at_any_rate(extent: Extent) {
    let mut failures = failed_runs();
    failures.retain(|(name, _)| !WARNINGS.contains(name));
    for (name, failed) in extent.cases(failures, 4) {
        let limits = [None, Some(10), Some(40)];
        for (simulation, percent) in simulations(&limits).zip([5, 10, 20, 35, 50, 75, 100]) {
            let mut stream = Stream::new(simulation.seed, name);
            let mut has_failed = false;
            let (comparison, unresolved) = simulation.conclude(|_, build| {
                let fails = build == NEW && stream.below(100) < percent;
                has_failed |= fails;
                fail_if(fails, &failed)
            });
            let passes = simulation.passes(&comparison, &unresolved);
            assert_eq!(passes, !has_failed, "{name} at {percent} %");
        }
    }
}
sweep!(a_definite_failure_of_the_new_build_alone_never_passes_at_any_rate);

fn a_failure_that_both_builds_have_equally_often_rarely_prevents_a_pass(extent: Extent) {
    for name in ["listed bug", "violation", "expectation"] {
        let failed = failed_run(name);
        for percent in extent.cases([100, 5, 20, 50], 2) {
            let mut red = 0;
            for simulation in extent.cases(simulations(&[Some(120)]).take(12), 6) {
                let mut stream = Stream::new(simulation.seed, name);
                let (comparison, unresolved) =
                    simulation.conclude(|_, _| fail_if(stream.below(100) < percent, &failed));
                let passes = simulation.passes(&comparison, &unresolved);
                red += u32::from(!passes);
                for found in &comparison.differences {
                    let is_right = !passes && found.status == Status::Unconfirmed;
                    assert!(is_right || found.effect != Effect::Worse, "{found:?}");
                }
            }
            // An unknown failure, or a listed one that recurs, is open until the base build has it too. The time may not
            // suffice for that.
            let red_max = match (name, percent) {
                (_, 100) => 0,
                ("listed bug", _) => 1,
                _ => 3,
            };
            assert!(red <= red_max, "{name} at {percent} %: {red}");
        }
    }
}
sweep!(a_failure_that_both_builds_have_equally_often_rarely_prevents_a_pass);

fn a_failure_has_the_same_result_in_the_first_and_in_the_last_seconds(extent: Extent) {
    for (name, failed) in failed_runs() {
        let seconds = [0, 2, 5, 9, 25, 26, 27, 28];
        for (mut simulation, second) in extent.cases(simulations(&[Some(30)]).zip(seconds), 7) {
            simulation.stops_runs = true;
            for is_shared in [false, true] {
                let mut plan = None;
                let (comparison, unresolved) = simulation.simulate(|job| {
                    let is_due = job.build == NEW && job.start.as_secs() >= second;
                    let is_first = is_due && plan.is_none();
                    plan = plan.or(is_due.then_some(job.trial.plan));
                    fail_if(
                        is_first || is_shared && plan == Some(job.trial.plan),
                        &failed,
                    )
                });
                assert!(plan.is_some(), "{name} at {second} s");
                let passes = simulation.passes(&comparison, &unresolved);
                let is_harmless = is_shared || WARNINGS.contains(&name);
                assert_eq!(passes, is_harmless, "{name} at {second} s, {is_shared}");
            }
        }
    }
}
sweep!(a_failure_has_the_same_result_in_the_first_and_in_the_last_seconds);

#[test]
fn a_known_bug_is_retested_although_no_further_trial_fits() {
    let mut simulation = simulations(&[Some(4)]).next().unwrap();
    simulation.scenarios.truncate(1);
    let mut failed = failed_run("listed bug");
    failed.took = Duration::from_secs(9);
    let comparison = simulation.compare(|_, build| fail_if(build == NEW, &failed));
    assert!(comparison.differences[0].is_regression());
}

#[test]
fn a_resemblance_that_recurs_only_on_the_new_build_rules_out_a_pass() {
    let failed = failed_run("listed bug");
    for simulation in simulations(&[None, Some(10), Some(120)]).take(6) {
        let mut runs = 0;
        let (comparison, unresolved) = simulation.conclude(|scenario, build| {
            let is_exposed = (scenario, build) == ("scenario-2", NEW);
            runs += u32::from(is_exposed);
            fail_if(is_exposed && [1, 3].contains(&runs), &failed)
        });
        assert!(!simulation.passes(&comparison, &unresolved));
    }
}

#[test]
fn a_resemblance_passes_only_after_repeats_without_its_delays() {
    let text = "name = 'storm'\ntitle = 'A'\nstep = [{ do = 'delay_threads', target = 'm1' }]";
    let mut simulation = Simulation::of_releases([RELEASE; 2]);
    simulation.scenarios = vec![Scenario::parse("storm.toml", text).unwrap()];
    simulation.time = None;
    let failed = failed_run("listed bug");
    for fails_without_delays in [false, true] {
        let mut is_first = true;
        let (comparison, unresolved) = simulation.simulate(|job| {
            let fails = job.build == NEW
                && (std::mem::take(&mut is_first)
                    || job.trial.omits_delays && fails_without_delays);
            fail_if(fails, &failed)
        });
        assert!(comparison.runs.iter().any(|run| run.omits_delays));
        assert_eq!(
            simulation.passes(&comparison, &unresolved),
            !fails_without_delays
        );
    }
}

#[test]
fn a_step_that_both_builds_fail_hides_no_expectation() {
    let simulation = Simulation::new("");
    for (kind, skipped, passes) in [
        ("step", 0, true),
        ("step", 1, false),
        ("listed bug", 1, false),
    ] {
        let mut failed = failed_run(kind);
        failed.skipped_expectations = skipped;
        let (comparison, unresolved) =
            simulation.conclude(|name, _| fail_if(name == "scenario-2", &failed));
        assert_eq!(simulation.passes(&comparison, &unresolved), passes);
    }
}

#[test]
fn a_search_that_is_stopped_is_no_failure() {
    let simulation = simulations(&[Some(30)]).next().unwrap();
    let (comparison, unresolved) = simulation.simulate(|job| {
        let stopped = Observation {
            status: RunStatus::OutOfTime,
            took: Duration::from_secs(600),
            ..Observation::default()
        };
        fail_if(job.trial.is_search() && !job.trial.is_required, &stopped)
    });
    assert!(comparison.runs.iter().any(|run| run.end == RunEnd::Stopped));
    assert!(simulation.passes(&comparison, &unresolved));
}

#[test]
fn a_known_bug_of_the_base_hides_no_unexplained_violation_of_its_kind() {
    let comparison = Simulation::new("").compare(|_, build| lost([None, Some("listed")][build]));
    assert!(comparison.differences[0].is_regression());
}

/// A run that a crash in the first step has ended, unless the run goes on after crashes.
fn crashed(job: &Job) -> Observation {
    let mut run = failed_run("crash");
    for signal in run.signals.values_mut() {
        signal.origin.step = Some(0);
    }
    if !job.trial.outlasts_crashes {
        run.has_ended_early = true;
        run.undecided.push(Guarantee::Live);
    }
    run
}

#[test]
fn a_build_that_fixes_a_crash_is_not_worse_for_what_follows_it() {
    for limit in [None, Some(Duration::from_secs(60))] {
        let simulation = Simulation {
            time: limit,
            ..Simulation::new("")
        };
        for base_gets_there in [false, true] {
            let (comparison, unresolved) = simulation.simulate(|job| {
                if job.build == NEW {
                    return unmet_expectation(2);
                }
                let mut run = crashed(job);
                if base_gets_there && job.trial.outlasts_crashes {
                    run.signals.extend(unmet_expectation(2).signals);
                }
                run
            });
            assert!(!comparison.differences.iter().any(Difference::is_regression));
            assert_eq!(simulation.passes(&comparison, &unresolved), base_gets_there);
        }
    }
}

/// A run that fails the expectation of this step, and skips the later ones of three.
fn unmet_expectation(step: usize) -> Observation {
    let mut run = Observation {
        skipped_expectations: 2 - step as u64,
        ..Observation::default()
    };
    let failure = failure_of("limits", &format!("expectation {step}"));
    run.add_violation(&failure, "unmet", None);
    for signal in run.signals.values_mut() {
        signal.origin.step = Some(step);
    }
    run
}

#[test]
fn an_expectation_that_the_base_skipped_is_neither_a_regression_nor_a_pass() {
    let simulation = Simulation::new("");
    for (steps, is_regression) in [([1, 0], false), ([0, 1], true)] {
        let (comparison, unresolved) =
            simulation.conclude(|_, build| unmet_expectation(steps[build]));
        assert_eq!(comparison.differences[0].is_regression(), is_regression);
        assert!(!simulation.passes(&comparison, &unresolved));
    }
}

#[test]
fn accepting_an_expectation_does_not_accept_those_that_it_skips() {
    let entry = |id| format!("[[accept]]\ndifference = '{id}'\nreason = 'intended'\n");
    let first = entry("violation:limits:expectation 0");
    for (known, passes) in [
        (first.clone(), false),
        (first + &entry("unreached:expectations"), true),
    ] {
        let simulation = Simulation::new(&known);
        let (comparison, unresolved) = simulation.conclude(|_, build| match build {
            NEW => unmet_expectation(0),
            _ => Observation::default(),
        });
        assert_eq!(simulation.passes(&comparison, &unresolved), passes);
    }
}

#[test]
fn the_suite_finishes_after_retests_of_a_failure_that_turns_out_to_be_shared() {
    let simulation = Simulation {
        time: Some(Duration::from_secs(12)),
        ..Simulation::new("")
    };
    let mut base_runs = 0;
    let (comparison, unresolved) = simulation.simulate(|job| {
        base_runs += usize::from(job.build == BASE);
        violation_if(
            job.trial.plan == 0 && (job.build == NEW || base_runs >= 5),
            "lost",
        )
    });
    assert_eq!(comparison.coverage.scenarios.len(), 4);
    assert!(simulation.passes(&comparison, &unresolved));
}

#[test]
fn a_crash_of_both_builds_hides_no_later_violation() {
    let (comparison, _) = Simulation::new("").simulate(|job| {
        let mut run = crashed(job);
        let is_lost = job.trial.outlasts_crashes && job.build == NEW;
        run.signals.extend(violation_if(is_lost, "lost").signals);
        run
    });
    assert!(comparison.differences.iter().any(Difference::is_regression));
}

#[test]
fn a_stall_repeats_a_hang_but_does_not_show_that_the_base_build_has_it() {
    let hung = failed_run("no recovery");
    let stalled = Observation {
        has_stalled: true,
        undecided: vec![Guarantee::Live],
        ..Observation::default()
    };
    for base_stalls in [false, true] {
        let mut full_hangs = 0;
        let (comparison, _) = Simulation::new("").simulate(|job| match job.aim {
            Aim::Stall(_) if job.build == NEW || base_stalls => stalled.clone(),
            _ if job.trial.plan == 0 && job.build == NEW => {
                full_hangs += 1;
                hung.clone()
            }
            _ => Observation::default(),
        });
        assert!(comparison.differences[0].is_regression(), "{base_stalls}");
        assert_eq!(full_hangs > 1, base_stalls);
    }
}

#[test]
fn accepting_a_crash_accepts_its_effects_but_not_the_expectations_that_it_skips() {
    let simulation = Simulation::new(
        "[[accept]]\ndifference = 'violation:process-stays-up:*'\nreason = 'known'",
    );
    let crash = failure_of("process-stays-up", "exit");
    let step = DifferenceId::StepFailure("defragment".into());
    for (is_effect, skipped, passes) in [(true, 0, true), (false, 0, false), (true, 1, false)] {
        let (comparison, unresolved) = simulation.conclude(|_, build| {
            let mut run = Observation::default();
            if build == NEW {
                run.add_violation(&crash, "m1 crashed", None);
                run.signals.insert(step.clone(), Signal::event("it fails"));
                run.crash_effects.extend(is_effect.then(|| step.clone()));
                run.skipped_expectations = skipped;
            }
            run
        });
        assert_eq!(
            simulation.passes(&comparison, &unresolved),
            passes,
            "{is_effect} {skipped}"
        );
    }
}

#[test]
fn a_named_scenario_that_the_base_did_not_run_is_listed_as_partly_checked() {
    let text = "name = 'search'\ntitle = 'A'\ncluster = { members = 1, crash_states = 2 }";
    let simulation = Simulation {
        scenarios: vec![Scenario::parse("search.toml", text).unwrap()],
        ..Simulation::new("")
    };
    let gaps = simulation
        .compare(|_, _| Observation::default())
        .coverage
        .not_checked;
    assert!(
        gaps.iter()
            .any(|(_, gap)| gap.starts_with("logs and measurements")),
        "{gaps:?}"
    );
}

#[test]
fn a_warning_is_a_sentence_and_only_its_run_is_kept() {
    let out = tempfile::tempdir().unwrap();
    let simulation = Simulation {
        time: None,
        ..Simulation::new("")
    };
    let mut once = Some(Observation {
        skipped_expectations: 1,
        ..failed_run("step")
    });
    let (comparison, unresolved) = simulation.simulate(|job| {
        let mut run = match (job.trial.name(), job.build) {
            ("scenario-1", NEW) => once.take().unwrap_or_default(),
            ("scenario-2", _) => failed_run("step"),
            _ => Observation::default(),
        };
        let dir = out.path().join(format!("{}-{}", job.pair, job.build));
        std::fs::create_dir_all(dir.join("members")).unwrap();
        run.dir = Some(dir);
        run
    });
    assert!(simulation.passes(&comparison, &unresolved));
    let kept: Vec<_> = out
        .path()
        .read_dir()
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .collect();
    assert_eq!(kept.len(), 1, "{kept:?}");
    let text = failed_run("step").signals.pop_first().unwrap().1.text;
    let expected = format!(
        "The new build failed scenario-1 once, and passed its retests: {text}. Its run is {}",
        kept[0].display()
    );
    assert_eq!(comparison.coverage.warnings.last(), Some(&expected));
}

#[test]
fn a_steady_violation_in_the_suite_is_confirmed_however_late_it_runs() {
    for simulation in simulations(&[Some(1), Some(10)]) {
        let comparison = simulation
            .compare(|name, build| violation_if((name, build) == ("scenario-4", NEW), "lost"));
        assert!(comparison.differences[0].is_regression());
    }
}
