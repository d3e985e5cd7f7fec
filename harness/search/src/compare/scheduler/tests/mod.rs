//! Tests whole comparisons on simulated runs.

mod failures;
mod new_code;

use std::path::Path;
use std::time::Duration;

use checker::history::{CrashWindow, Loss};
use checker::known::Failure;
use checker::measure::{Measurement, Tolerance, Unit, Worse};
use checker::verdict::{Guarantee, WindowIdentity};
use runner::campaign::Jobs;
use runner::subject::Subject;
use scenarios::Scenario;
use testkit::{Extent, sweep};

use super::*;
use crate::compare::AcceptedDifferences;
use crate::compare::observation::{RunStatus, Signal};

/// Simulates comparisons in which each run takes one second.
struct Simulation {
    scenarios: Vec<Scenario>,
    /// The scenarios of other shards.
    optional: Vec<Scenario>,
    /// The edited functions, each with its entry.
    edits: Vec<(&'static str, u64)>,
    /// The flag of a feature gate that only the new build has.
    new_gate: Option<&'static str>,
    subjects: [Subject; 2],
    strict: bool,
    accepted: AcceptedDifferences,
    time: Option<Duration>,
    seed: u64,
    /// The number of runs at once. They finish in random order.
    jobs: usize,
    /// Whether a run that ends after its deadline has no result.
    stops_runs: bool,
}

impl Simulation {
    fn new(known: &str) -> Self {
        let subject = Subject {
            pin: Default::default(),
            etcd_args: Vec::new(),
            program: runner::cluster::Program {
                binary: "store".into(),
                arguments: runner::cluster::Template::parse(
                    "store {data_dir} {client_url}",
                    &"3.7.0".parse().unwrap(),
                )
                .unwrap()
                .1,
                version: String::new(),
            },
            without: Default::default(),
        };
        let scenario = |name| Scenario {
            name: format!("scenario-{name}"),
            title: String::new(),
            issue: String::new(),
            about: String::new(),
            releases: Vec::new(),
            passed_over: Vec::new(),
            generates_requests: false,
            file: String::new(),
            text: String::new(),
            origin: scenarios::ScenarioOrigin::File,
        };
        Self {
            scenarios: Vec::from_iter((1..=4).map(scenario)),
            optional: Vec::new(),
            edits: Vec::new(),
            new_gate: None,
            subjects: [subject.clone(), subject],
            strict: false,
            accepted: AcceptedDifferences::parse("known.toml", known).unwrap(),
            time: Some(Duration::from_secs(120)),
            seed: 1,
            jobs: 1,
            stops_runs: false,
        }
    }

    fn of_releases(versions: [&str; 2]) -> Self {
        let mut simulation = Self::new("");
        for (subject, version) in simulation.subjects.iter_mut().zip(versions) {
            subject.pin.kind = scenarios::plan::StoreKind::Etcd;
            subject.pin.version = version.into();
        }
        simulation
    }

    fn compare(&self, run: impl FnMut(&str, usize) -> Observation) -> Comparison {
        self.conclude(run).0
    }

    fn conclude(
        &self,
        mut run: impl FnMut(&str, usize) -> Observation,
    ) -> (Comparison, BTreeSet<String>) {
        self.simulate(|job| run(job.trial.name(), job.build))
    }

    /// Whether the exit code is 0.
    fn passes(&self, comparison: &Comparison, unresolved: &BTreeSet<String>) -> bool {
        !comparison.differences.iter().any(Difference::is_regression)
            && crate::compare::conclusion::problems(comparison, unresolved, &self.options())
                .is_empty()
    }

    fn options(&self) -> Options<'_> {
        Options {
            required: &self.scenarios,
            runs: 1,
            optional: &self.optional,
            sequences: &[],
            generates_requests: false,
            start: Instant::now(),
            time: self.time,
            seed: self.seed,
            jobs: Jobs::These(self.jobs),
            shard: None,
            strict: self.strict,
            bug: None,
            accepted: &self.accepted,
            out: Path::new("runs"),
            shown_out: Path::new("runs"),
            private: None,
        }
    }

    fn simulate(&self, mut run: impl FnMut(&Job) -> Observation) -> (Comparison, BTreeSet<String>) {
        let options = self.options();
        let builds = Builds {
            subjects: self.subjects.clone(),
            new_alone: self.subjects[NEW].clone(),
            bug: None,
            out: options.out,
            private: None,
            changed_functions: None,
        };
        let mut scheduler = Scheduler::new(&options, &builds, Changes::of_edits(&self.edits));
        if let Some(gate) = self.new_gate {
            scheduler.agenda.require_gate(gate);
        }
        let mut now = options.start;
        let mut order = Stream::new(self.seed, "finishes");
        let mut running = Vec::new();
        loop {
            let room = self.jobs - running.len();
            running.extend(std::iter::from_fn(|| scheduler.next(now)).take(room));
            if running.is_empty() {
                break;
            }
            let job = running.swap_remove(order.below(running.len() as u64) as usize);
            let mut observation = run(&job);
            now += Duration::from_secs(1);
            if self.stops_runs && job.deadline.get().is_some_and(|deadline| deadline < now) {
                observation = Observation {
                    status: RunStatus::OutOfTime,
                    ..Observation::default()
                };
            }
            scheduler.record(job, observation).unwrap();
        }
        scheduler.finish().unwrap()
    }
}

fn write_pause(seconds: f64) -> Observation {
    let mut observation = Observation::default();
    observation.add_measurement(Measurement {
        name: "write_pause".into(),
        member: None,
        step: Some(2),
        action: Some("terminate".into()),
        value: seconds,
        unit: Unit::Seconds,
        worse: Worse::Higher,
        tolerance: Tolerance {
            absolute: 0.2,
            relative: 1.0,
        },
    });
    observation
}

fn violation_if(is_violated: bool, what: &str) -> Observation {
    let mut observation = Observation::default();
    let failure = failure_of("durable", what);
    if is_violated {
        observation.add_violation(&failure, "a write was lost", None);
    }
    observation
}

fn lost(bug: Option<&str>) -> Observation {
    let mut run = violation_if(true, "lost");
    for signal in run.signals.values_mut() {
        signal.known_bug = bug.map(str::to_owned);
        signal.only_resembles = bug.is_some();
    }
    run
}

/// A window at one rename with this caller, which is lost or not.
fn bad_window(caller: &str, is_lost: bool) -> (DifferenceId, Signal) {
    let mut window = CrashWindow::default();
    window.first.verb = "rename".into();
    window.first.functions = vec![caller.into()];
    window.last = window.first.clone();
    window.is_exact = true;
    window.lost = Some(if is_lost {
        Loss::Change(window.first.clone())
    } else {
        Loss::Nothing
    });
    let mut failure = Failure {
        guarantee: Some(Guarantee::Recovers),
        kind: ["panic", "", ""].map(str::to_owned),
        ..Failure::default()
    };
    failure.circumstances.window = Some(Box::new(WindowIdentity::of(&window)));
    let mut signal = Signal::event("a member cannot start");
    signal.origin.window = Some(Box::new(window));
    (DifferenceId::of_violation(&failure), signal)
}

fn results(comparison: &Comparison) -> Vec<(&str, Effect, Status)> {
    let differences = comparison.differences.iter();
    differences
        .map(|found| (found.id.as_str(), found.effect, found.status))
        .collect()
}

fn open(comparison: &Comparison) -> BTreeSet<&str> {
    let entries = comparison.failures.iter();
    entries
        .filter(|entry| entry.resolution == Resolution::Open)
        .map(|entry| entry.failure.id.as_str())
        .collect()
}

const PAUSE: &str = "measurement:write_pause:terminate";

fn failure_of(guarantee: &str, kind: &str) -> Failure {
    Failure {
        guarantee: guarantee.parse().ok(),
        kind: [kind, "", ""].map(str::to_owned),
        ..Failure::default()
    }
}

#[test]
fn a_longer_pause_ends_the_comparison_with_both_values() {
    let comparison = Simulation::new("").compare(|scenario, build| {
        write_pause(if (scenario, build) == ("scenario-3", NEW) {
            2.0
        } else {
            0.1
        })
    });
    assert_eq!(
        results(&comparison),
        [(PAUSE, Effect::Worse, Status::Confirmed)]
    );
    let difference = &comparison.differences[0];
    assert!(difference.new.starts_with(&Unit::Seconds.format(2.0)));
    assert!(difference.base.starts_with(&Unit::Seconds.format(0.1)));
    assert!(
        difference
            .command
            .starts_with("gauntlet ci scenario-3 --store ")
    );
    assert!(comparison.coverage.runs < 45);
}

#[test]
fn a_large_difference_that_the_suite_shows_after_the_time_is_up_is_confirmed() {
    let simulation = Simulation {
        time: Some(Duration::ZERO),
        ..Simulation::new("")
    };
    let comparison = simulation.compare(|_, build| write_pause([3.0, 0.1][build]));
    assert_eq!(
        results(&comparison),
        [(PAUSE, Effect::Worse, Status::Confirmed)]
    );
}

#[test]
fn a_metric_is_gone_only_if_no_run_exports_it() {
    let mut new_runs = 0;
    let comparison = Simulation::new("").compare(|_, build| {
        new_runs += usize::from(build == NEW);
        let mut run = Observation::default();
        for (family, is_exported) in [
            ("always", true),
            ("lazy", build == BASE || new_runs == 1),
            ("removed", build == BASE && new_runs > 4),
        ] {
            let id = DifferenceId::of_surveyed(&format!("endpoint:/metrics:{family}"));
            let entry = (id.unwrap(), Signal::event(family));
            run.signals.extend(is_exported.then_some(entry));
        }
        run
    });
    let id = "endpoint:/metrics:removed";
    assert_eq!(
        results(&comparison),
        [(id, Effect::Worse, Status::Confirmed)]
    );
}

#[test]
fn an_expectation_that_both_builds_fail_is_listed_with_what_it_hides() {
    let known = "[[accept]]\ndifference = \"log:absent\"\nreason = \"stale\"";
    let comparison = Simulation::new(known).compare(|scenario, build| {
        let mut run = Observation::default();
        if scenario == "scenario-2" {
            let failure = failure_of("limits", "expectation GET /typo:status 404");
            run.add_violation(&failure, "GET /typo failed", None);
            run.skipped_expectations = 2;
            // A counter that differs because of the failure.
            let pause = write_pause([9.0, 1.0][build])
                .signals
                .pop_first()
                .unwrap()
                .1;
            run.add_measurement(Measurement {
                name: "metric:reads".into(),
                ..pause.measurement.unwrap()
            });
        }
        run
    });
    assert_eq!(results(&comparison), []);
    let coverage = comparison.coverage;
    assert_eq!(
        coverage.incomplete,
        [("scenario-2".to_owned(), "GET /typo failed".to_owned())]
    );
    let expected = [
        "The base build fails scenario-2: GET /typo failed.",
        "After a failed step, a run of scenario-2 did not check 2 later steps.",
        "These accepted differences did not occur: log:absent.",
    ];
    assert_eq!(coverage.warnings, expected);
}

#[test]
fn a_resource_and_its_growth_are_one_difference() {
    let comparison = Simulation::new("").compare(|_, build| {
        let mut run = Observation::default();
        for (name, before) in [("open_files", 20.0), ("open_files_growth", 0.0)] {
            let pause = write_pause(0.0).signals.pop_first().unwrap().1;
            run.add_measurement(Measurement {
                name: name.into(),
                action: None,
                value: before + [90.0, 1.0][build],
                ..pause.measurement.unwrap()
            });
        }
        run
    });
    assert_eq!(
        results(&comparison),
        [("measurement:open_files", Effect::Worse, Status::Confirmed)]
    );
}

#[test]
fn an_improvement_is_listed_and_the_comparison_continues() {
    let comparison = Simulation::new("").compare(|_, build| write_pause([0.1, 2.0][build]));
    assert_eq!(
        results(&comparison),
        [(PAUSE, Effect::Better, Status::Confirmed)]
    );
    assert!(comparison.coverage.runs >= 120);
}

#[test]
fn a_steady_difference_below_the_minimum_effect_is_ignored() {
    let comparison = Simulation::new("").compare(|_, build| write_pause([1.5, 1.0][build]));
    assert_eq!(results(&comparison), []);
    assert_eq!(comparison.coverage.scenarios.len(), 4);
}

#[test]
fn an_accepted_difference_does_not_hide_another() {
    let known = "[[accept]]\ndifference = \"violation:durable:lost\"\nreason = \"intended\"";
    let comparison = Simulation::new(known).compare(|scenario, build| {
        let what = if scenario == "scenario-2" {
            "phantom"
        } else {
            "lost"
        };
        let mut run = violation_if(build == NEW, "lost");
        run.signals.extend(violation_if(build == NEW, what).signals);
        run
    });
    let expected = [
        (
            "violation:durable:phantom",
            Effect::Worse,
            Status::Confirmed,
        ),
        ("violation:durable:lost", Effect::Worse, Status::Accepted),
    ];
    assert_eq!(results(&comparison), expected);
}

#[test]
fn a_bug_that_looks_different_in_each_run_is_confirmed() {
    let mut runs = 0_usize;
    let comparison = Simulation::new("").compare(|_, build| {
        runs += usize::from(build == NEW);
        violation_if(
            build == NEW && !runs.is_multiple_of(4),
            &format!("kind-{runs}"),
        )
    });
    assert!(comparison.differences[0].is_regression());
}

fn noise_and_a_flaky_bug_of_both_builds_are_rarely_a_regression(extent: Extent) {
    let (simulation, mut stream) = (Simulation::new(""), Stream::new(1, "noise"));
    let comparisons = extent.count(200, 20);
    let mut dismissed = 0;
    let has_false_alarm = |_: &u64| {
        let comparison = simulation.compare(|_, _| {
            let mut run = write_pause(0.1 * 1.5_f64.powi(stream.below(10) as i32));
            run.signals
                .extend(violation_if(stream.below(2) == 0, "lost").signals);
            run
        });
        dismissed += comparison.coverage.dismissed;
        comparison.differences.iter().any(Difference::is_regression)
    };
    assert!((0..comparisons).filter(has_false_alarm).count() <= 2);
    assert!(dismissed > comparisons / 2);
}
sweep!(noise_and_a_flaky_bug_of_both_builds_are_rarely_a_regression);

#[test]
fn a_build_that_does_not_start_is_a_regression() {
    let comparison = Simulation::new("").compare(|_, build| match build {
        NEW => Observation::failed("m1 exited".into()),
        _ => violation_if(true, "lost"),
    });
    assert_eq!(
        results(&comparison),
        [("failure:run", Effect::Worse, Status::Confirmed)]
    );
}

fn a_single_violation_in_any_run_gets_the_remaining_time_and_rules_out_a_pass(extent: Extent) {
    let simulation = Simulation::new("");
    for failing_run in extent.cases(1..50, 6) {
        let (mut new_runs, mut stream) = (0, Stream::new(failing_run, "noise"));
        let comparison = simulation.compare(|_, build| {
            new_runs += u64::from(build == NEW);
            // The noise makes some of the failing runs retests of another difference.
            let mut run = write_pause(0.1 * 2_f64.powi(stream.below(8) as i32));
            run.signals
                .extend(violation_if(build == NEW && new_runs == failing_run, "lost").signals);
            run
        });
        assert!(
            open(&comparison).contains("violation:durable:lost"),
            "{failing_run}"
        );
        assert!(comparison.coverage.retests >= 118 - 2 * failing_run);
    }
}
sweep!(a_single_violation_in_any_run_gets_the_remaining_time_and_rules_out_a_pass);

#[test]
fn only_a_known_bug_of_the_base_build_excuses_a_violation() {
    for (bug, is_excused) in [
        (Some("shared"), true),
        (Some("fixed"), false),
        (None, false),
    ] {
        let mut once = Some(lost(bug));
        // A new violation gets all the time, so the base build must show its bug before that.
        let mut first = None;
        let comparison = Simulation::new("").compare(|scenario, build| {
            if first.get_or_insert_with(|| scenario.to_owned()) == scenario {
                lost(Some("shared"))
            } else {
                once.take_if(|_| build == NEW).unwrap_or_default()
            }
        });
        assert_eq!(open(&comparison).is_empty(), is_excused, "{bug:?}");
    }
}

#[test]
fn another_violation_of_the_same_guarantee_is_no_excuse() {
    let mut once = Some(violation_if(true, "lost"));
    let comparison = Simulation::new("").compare(|scenario, build| {
        let mut run = violation_if(scenario == "scenario-1", "undeleted");
        if (scenario, build) == ("scenario-1", NEW) {
            run.signals.extend(once.take().unwrap_or_default().signals);
        }
        run
    });
    assert!(open(&comparison).contains("violation:durable:lost"));
}

fn survey(facts: &[(&str, &str, u64)]) -> Observation {
    let mut run = Observation::default();
    for (context, id, value) in facts {
        run.facts
            .entry(context.to_string())
            .or_default()
            .insert(DifferenceId::of_surveyed(id).unwrap(), value.to_string());
    }
    run
}

#[test]
fn a_surveyed_value_is_compared_exactly_in_the_contexts_in_which_it_is_stable() {
    let (id, mut stream) = (
        "response:Maintenance/Status:dbSize",
        Stream::new(1, "noise"),
    );
    let comparison = Simulation::new("").compare(|_, build| {
        survey(&[("m1", id, stream.bits()), ("m2", id, [1_001, 1_000][build])])
    });
    assert_eq!(
        results(&comparison),
        [(id, Effect::Worse, Status::Confirmed)]
    );
    let Difference { summary, new, .. } = &comparison.differences[0];
    assert_eq!(
        summary,
        "The response to Maintenance/Status (dbSize) differs on m2."
    );
    assert_eq!(new, "1001");
}

#[test]
fn a_different_metric_does_not_end_the_search() {
    for (name, effect) in [
        ("etcd_debugging_keys", Effect::Changed),
        ("etcd_server_is_leader", Effect::Worse),
    ] {
        let (id, mut runs) = (format!("endpoint:/metrics:{name}"), 0);
        let comparison = Simulation::new("").compare(|_, build| {
            runs += 1;
            let mut run = survey(&[("m1", &id, build as u64)]);
            run.signals = violation_if(build == NEW && runs > 80, "lost").signals;
            run
        });
        let expected = [
            ("violation:durable:lost", Effect::Worse, Status::Confirmed),
            (&id, effect, Status::Confirmed),
        ];
        assert_eq!(results(&comparison), expected);
    }
}

#[test]
fn noise_gets_at_most_a_fifth_of_the_runs_and_no_extra_time() {
    for seed in 0..20 {
        let mut stream = Stream::new(seed, "noise");
        let comparison = Simulation::new("")
            .compare(|_, _| write_pause(0.1 * 1.5_f64.powi(stream.below(10) as i32)));
        let Coverage { runs, retests, .. } = comparison.coverage;
        assert!(
            retests > 0 && 5 * retests <= runs && runs <= 138,
            "{retests} of {runs}"
        );
    }
}

const DOWNGRADE: &str = "response:Maintenance/Downgrade:error";

/// A run whose response, file mode and pause depend on the build.
fn run_that_differs(build: usize) -> Observation {
    let value = build as u64;
    Observation {
        signals: write_pause([3.0, 0.1][build]).signals,
        ..survey(&[("m1", DOWNGRADE, value), ("m1", "file:db:mode", value)])
    }
}

#[test]
fn only_another_minor_release_may_differ_by_design() {
    let mut simulation = Simulation::of_releases(["3.8.0-alpha.0", "3.7.4"]);
    let comparison = simulation.compare(|_, build| run_that_differs(build));
    let expected = [
        (PAUSE, Effect::Changed, Status::Confirmed),
        (DOWNGRADE, Effect::Changed, Status::Accepted),
        ("file:db:mode", Effect::Changed, Status::Accepted),
    ];
    assert_eq!(results(&comparison), expected);
    assert!(comparison.differences[1].by_design);
    assert!(comparison.allowance.unwrap().starts_with("3.8 and 3.7 are"));

    simulation.strict = true;
    let comparison = simulation.compare(|_, build| run_that_differs(build));
    assert!(results(&comparison).contains(&(DOWNGRADE, Effect::Changed, Status::Confirmed)));

    let comparison = Simulation::of_releases(["3.7.5-rc.0", "3.7.4"])
        .compare(|_, build| run_that_differs(build));
    assert!(results(&comparison).contains(&(DOWNGRADE, Effect::Worse, Status::Confirmed)));
    assert_eq!(comparison.allowance, None);
}

#[test]
fn a_violation_or_failure_of_another_minor_release_is_a_regression() {
    for (fault, id) in [
        (violation_if(true, "lost"), "violation:durable:lost"),
        (Observation::failed("m1 exited".into()), "failure:run"),
    ] {
        let comparison =
            Simulation::of_releases(["3.6.17", "3.5.37"]).compare(|scenario, build| {
                match (scenario, build) {
                    ("scenario-4", NEW) => fault.clone(),
                    _ => run_that_differs(build),
                }
            });
        assert_eq!(
            results(&comparison)[0],
            (id, Effect::Worse, Status::Confirmed)
        );
    }
}

fn inconclusive(mut run: Observation) -> Observation {
    run.status = RunStatus::Inconclusive;
    let id = DifferenceId::StepFailure("restart".into());
    run.signals
        .insert(id, Signal::timeout("The step restart fails"));
    run
}

#[test]
fn a_violation_is_fixed_only_if_the_new_build_was_checked_for_it() {
    let unchecked = Observation {
        undecided: vec![Guarantee::Durable],
        ..Observation::default()
    };
    for (case, new, is_better) in [
        ("holds", Observation::default(), true),
        ("not checked", unchecked, false),
        ("stops earlier", inconclusive(Observation::default()), false),
        ("fails differently", violation_if(true, "phantom"), false),
    ] {
        let comparison = Simulation::new("").compare(|_, build| match build {
            NEW => new.clone(),
            _ => violation_if(true, "lost"),
        });
        let mut effects = comparison.differences.iter().map(|found| found.effect);
        assert_eq!(
            effects.any(|effect| effect == Effect::Better),
            is_better,
            "{case}"
        );
    }
}

#[test]
fn surveyed_values_that_were_not_compared_are_reported() {
    let whole = || survey(&[("m1", DOWNGRADE, 1), ("m2", DOWNGRADE, 1)]);
    let discarded = |run: Observation| Observation {
        incomplete_surveys: vec![("m2".into(), "an election".into())],
        ..run
    };
    let Coverage {
        scenarios,
        skipped,
        not_checked,
        ..
    } = Simulation::new("")
        .compare(|scenario, build| match (scenario, build) {
            ("scenario-1", BASE) => inconclusive(whole()),
            ("scenario-2", _) => discarded(survey(&[])),
            ("scenario-3", NEW) => discarded(survey(&[("m1", DOWNGRADE, 1)])),
            ("scenario-4", BASE) => Observation {
                signals: violation_if(true, "lost").signals,
                ..whole()
            },
            _ => whole(),
        })
        .coverage;
    assert_eq!(scenarios, ["scenario-3", "scenario-4"]);
    let lines = |list: Vec<(String, String)>| {
        let lines = BTreeSet::from_iter(list.iter().map(|(name, why)| format!("{name}: {why}")));
        Vec::from_iter(lines)
    };
    let expected = [
        "scenario-1: the base build's run was inconclusive. The step restart fails",
        "scenario-2: no case was surveyed on both builds. Missing: values of m2 (an election on the new build); values of m2 (an election on the base build)",
    ];
    assert_eq!(lines(skipped), expected);
    let expected = [
        "scenario-3: 1 surveyed case that only one build has (such as m2)",
        "scenario-3: values of m2 (an election on the new build)",
        "scenario-4: surveyed values (only the base build violated a guarantee)",
    ];
    assert_eq!(lines(not_checked), expected);
}

#[test]
fn a_gap_is_not_reported_if_another_pair_of_runs_is_complete() {
    let mut is_first = true;
    let comparison = Simulation::new("").compare(|_, _| {
        let contexts = [("m1", DOWNGRADE, 1), ("m2", DOWNGRADE, 1)];
        survey(&contexts[usize::from(std::mem::take(&mut is_first))..])
    });
    assert_eq!(comparison.coverage.not_checked, []);
}

#[test]
fn a_rare_violation_ends_the_comparison_in_time_even_if_the_suite_does_not_fit() {
    let simulation = Simulation {
        time: Some(Duration::from_secs(5)),
        ..Simulation::new("")
    };
    let (comparison, unresolved) =
        simulation.simulate(|job| violation_if(job.build == NEW && job.pair < 2, "lost"));
    assert_eq!(comparison.coverage.runs, 6);
    assert_eq!(open(&comparison).len(), 1);
    // The scenarios that never started are not a second reason.
    let problems =
        crate::compare::conclusion::problems(&comparison, &unresolved, &simulation.options());
    let titles: Vec<_> = problems.iter().map(|problem| &problem.title).collect();
    assert_eq!(titles, ["rare violation"]);
}

#[test]
fn a_run_that_is_stopped_is_not_a_pass_and_excuses_nothing() {
    let comparison = Simulation::new("").compare(|scenario, build| match (scenario, build) {
        ("scenario-2", NEW) => violation_if(true, "lost"),
        ("scenario-2", _) => Observation {
            status: RunStatus::OutOfTime,
            ..Observation::default()
        },
        _ => Observation::default(),
    });
    assert!(
        !comparison
            .coverage
            .scenarios
            .contains(&"scenario-2".to_owned())
    );
    assert!(open(&comparison).contains("violation:durable:lost"));
}

#[test]
fn a_window_of_the_base_is_no_warning_and_hides_no_other_with_its_symptom() {
    for has_regression in [false, true] {
        let mut stream = Stream::new(1, "samples");
        let comparison = Simulation::new("").compare(|scenario, build| {
            let mut run = Observation::default();
            run.signals
                .extend((stream.below(3) > 0).then(|| bad_window("receive", true)));
            if has_regression && (scenario, build) == ("scenario-4", NEW) {
                run.signals.extend([bad_window("snapshot", false)]);
            }
            run
        });
        let expected = has_regression.then_some((
            "violation:recovers:panic",
            Effect::Worse,
            Status::Confirmed,
        ));
        assert_eq!(results(&comparison), expected.as_slice());
        assert_eq!(open(&comparison).len(), usize::from(has_regression));
        assert!(comparison.coverage.warnings.is_empty());
    }
}
