//! Tests that a comparison tests what a change adds, and says so if it has not.

use runner::cluster::{HitPhase, Reached};

use super::*;

const LOST: &str = "violation:durable:lost";

fn untimed(known: &str) -> Simulation {
    Simulation {
        time: None,
        ..Simulation::new(known)
    }
}

/// The comparison, its exit code and its problems' messages.
fn outcome(
    simulation: &Simulation,
    run: impl FnMut(&Job) -> Observation,
) -> (Comparison, u8, String) {
    let (comparison, unresolved) = simulation.simulate(run);
    let problems =
        crate::compare::conclusion::problems(&comparison, &unresolved, &simulation.options());
    let exit = if comparison.differences.iter().any(Difference::is_regression) {
        Exit::Violated.code()
    } else {
        problems.first().map_or(0, |problem| problem.exit)
    };
    let messages = problems.into_iter().map(|problem| problem.message);
    (comparison, exit, messages.collect())
}

/// Only the new build can run the second scenario. Its runs are these, and then passes.
fn with_new_only_runs(simulation: &Simulation, runs: &[Observation]) -> (Comparison, u8, String) {
    let mut runs = runs.iter().cloned();
    outcome(simulation, |job| {
        if job.trial.name() != "scenario-2" {
            return Observation::default();
        }
        job.trial.base_lacks.get_or_init(|| "no function".into());
        match job.build {
            NEW => runs.next().unwrap_or_default(),
            _ => Observation::skipped(String::new()),
        }
    })
}

#[test]
fn a_scenario_that_the_base_cannot_run_is_judged_alone() {
    let timeout = || inconclusive(Observation::default());
    let unexplained = Observation {
        status: RunStatus::Inconclusive,
        ..Observation::default()
    };
    let accept = |id: &str| format!("[[accept]]\ndifference = '{id}'\nreason = 'intended'");
    for (case, known, runs, expected) in [
        ("holds", String::new(), vec![], 0),
        ("violated once", String::new(), vec![lost(None)], 1),
        ("known bug", String::new(), vec![lost(Some("listed"))], 0),
        ("accepted", accept(LOST), vec![lost(None)], 0),
        ("one timeout", String::new(), vec![timeout()], 0),
        ("two timeouts", String::new(), vec![timeout(); 2], 2),
        (
            "accepted timeouts",
            accept("failure:*"),
            vec![timeout(); 2],
            0,
        ),
        (
            "violated in a recheck",
            String::new(),
            vec![timeout(), lost(None)],
            1,
        ),
        ("inconclusive", String::new(), vec![unexplained; 2], 2),
    ] {
        for seed in 0..6 {
            let simulation = Simulation {
                seed,
                jobs: 1 + seed as usize % 3,
                ..untimed(&known)
            };
            let (comparison, exit, message) = with_new_only_runs(&simulation, &runs);
            assert_eq!(exit, expected, "{case}: {message}");
            assert!(!message.contains("--for"), "{case}: {message}");
            let coverage = comparison.coverage;
            assert_eq!(
                coverage.new_only,
                [("scenario-2".into(), "no function".into())]
            );
            assert_eq!(coverage.skipped, []);
            assert_eq!(coverage.runs, comparison.runs.len() as u64);
        }
    }
}

#[test]
fn a_violation_behind_a_new_gate_is_a_regression() {
    let never_served = Observation {
        never_served: true,
        ..lost(None)
    };
    for (flipped, expected) in [
        (Observation::default(), 0),
        (lost(None), 1),
        (never_served, 2),
    ] {
        let simulation = Simulation {
            scenarios: vec![scenarios::find("steady").unwrap()],
            new_gate: Some("--feature-gates=Fast=true"),
            ..untimed("")
        };
        let (comparison, exit, _) = outcome(&simulation, |job| {
            if job.trial.gates.is_empty() {
                Observation::default()
            } else {
                flipped.clone()
            }
        });
        assert_eq!(exit, expected);
        assert_eq!(comparison.coverage.new_gates, ["--feature-gates=Fast=true"]);
        assert_eq!(comparison.coverage.runs, 3);
        for difference in comparison.differences {
            assert_eq!(
                difference.base,
                "cannot run it: it lacks --feature-gates=Fast=true"
            );
        }
    }
}

const INIT: u64 = 10;
const HELPER: u64 = 20;
const FEATURE: u64 = 30;

fn hitting(hits: &[(u64, HitPhase)]) -> Observation {
    let mut reached = Reached::default();
    for &(address, phase) in hits {
        reached.add_hit(address, phase);
    }
    Observation {
        reached: Some(Ok(reached)),
        ..Observation::default()
    }
}

#[test]
fn start_up_code_tests_only_a_change_that_has_nothing_else() {
    use HitPhase::{LaterProcess, Serving, Startup};
    let all = [
        ("a.init", INIT),
        ("a.helper", HELPER),
        ("a.feature", FEATURE),
    ];
    let accepted = "[[accept]]\ndifference = 'unreached:a.*'\nreason = 'unreachable'";
    for (case, edits, known, hits, expected) in [
        ("nothing", 3, "", &[][..], 2),
        ("start-up", 3, "", &[(INIT, Startup)], 2),
        (
            "every start",
            3,
            "",
            &[(INIT, Startup), (INIT, LaterProcess)],
            2,
        ),
        ("accepted", 3, accepted, &[(INIT, Startup)], 0),
        (
            "also when serving",
            3,
            "",
            &[(HELPER, Startup), (HELPER, Serving)],
            0,
        ),
        ("recovery", 3, "", &[(HELPER, LaterProcess)], 0),
        ("all is start-up", 1, "", &[(INIT, Startup)], 0),
        ("no edit", 0, "", &[], 0),
    ] {
        let simulation = Simulation {
            edits: all[..edits].to_vec(),
            ..untimed(known)
        };
        let (_, exit, message) = outcome(&simulation, |_| hitting(hits));
        assert_eq!(exit, expected, "{case}");
        assert_eq!(message.contains("unreached:a.feature"), exit == 2, "{case}");
    }
}

#[test]
fn a_shard_borrows_scenarios_until_one_reaches_the_change() {
    for (reaching, scenarios_run, expected) in
        [("scenario-1", 1, 0), ("scenario-3", 3, 0), ("none", 4, 2)]
    {
        let mut simulation = Simulation {
            edits: vec![("a.feature", FEATURE)],
            jobs: 3,
            ..untimed("")
        };
        simulation.optional = simulation.scenarios.split_off(1);
        let (comparison, exit, _) = outcome(&simulation, |job| {
            let hit = (job.trial.name() == reaching).then_some((FEATURE, HitPhase::Serving));
            hitting(hit.as_slice())
        });
        let tested = comparison.coverage.tested_scenarios().len();
        assert_eq!((tested, exit), (scenarios_run, expected), "{reaching}");
    }
}

#[test]
fn a_fault_that_the_new_build_always_misses_accuses_nothing_and_asks_for_no_time() {
    let missed = Observation {
        status: RunStatus::Inconclusive,
        signals: [(
            DifferenceId::MissedStep("arm".into()),
            Signal::timeout("The fault copy was never hit"),
        )]
        .into(),
        ..Observation::default()
    };
    for simulation in [untimed(""), Simulation::new("")] {
        let (comparison, exit, message) = outcome(&simulation, |job| {
            if (job.trial.name(), job.build) == ("scenario-2", NEW) {
                missed.clone()
            } else {
                Observation::default()
            }
        });
        assert_eq!(
            results(&comparison),
            [("failure:missed:arm", Effect::Worse, Status::Unconfirmed)]
        );
        assert_eq!(exit, 2);
        assert!(
            message.contains("copy was never hit") && !message.contains("--for"),
            "{message}"
        );
    }
}
