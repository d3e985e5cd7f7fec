//! Tests gauntlet's verdicts on generated combinations of its features.
//!
//! A feature that is right alone can excuse or accuse wrongly beside another. So these cases are generated from
//! gauntlet's tables, and their right verdict follows from the store alone:
//!
//! * [`sound`]: a store without a fault, in every pair of features;
//! * [`overlapping`]: such a store, with a fault during each background operation;
//! * [`faulty`]: a store with one of the [`faults`], beside each feature that excuses or pauses a check;
//! * [`bugs`]: each planted and each known bug, in its own scenario with unrelated additions;
//! * [`further`]: each bug with a defect, one step beyond its scenario.
//!
//! [`oracle`] has the properties, and `docs/testing.md` the variables that select the cases.
//!
//! On a healthy machine, 95 % of the runs on sound stores must be conclusive, and 90 % of those with a fault or a
//! planted bug. A damaged member may fail a later step, so `further` needs 80 %.
//! The default sample of every fifth case needs 60 %.

mod array;
mod bugs;
mod case;
mod episodes;
mod faults;
mod faulty;
mod further;
mod live;
mod machine;
mod oracle;
mod overlapping;
mod run;
mod sound;
mod stores;
mod story;

use std::sync::Mutex;
use std::time::Instant;

pub(crate) use case::ScenarioFile;
use case::{Case, Truth};
pub(crate) use live::assert_sound;
pub(crate) use machine::Installation;
use machine::Machine;
use oracle::Outcome;
use run::Run;

use crate::support::KEPT_IN;

const SEED_VARIABLE: &str = "GAUNTLET_PAIRS_SEED";
const CASE_VARIABLE: &str = "GAUNTLET_PAIRS_CASE";
const BINARY_VARIABLE: &str = "GAUNTLET_PAIRS_BINARY";

/// The sample has one in this many cases.
const SAMPLE_INTERVAL: usize = 5;

const CONCURRENT_CASES: usize = 4;

/// A name for some cases, the test for them, and the percentage of them that must be conclusive.
type Group = (&'static str, fn(&Case) -> bool, usize);

const GROUPS: [Group; 4] = [
    (
        "bugs taken one step further",
        |case| matches!(case.truth, Truth::Damaging { .. }),
        80,
    ),
    (
        "sound stores on a healthy machine",
        |case| matches!(case.truth, Truth::Sound) && case.machine.is_healthy(),
        95,
    ),
    (
        "faulty stores",
        |case| matches!(case.truth, Truth::Faulty(_)),
        90,
    ),
    (
        "planted bugs",
        |case| matches!(case.truth, Truth::Planted(_)),
        90,
    ),
];

enum Selection {
    All,
    Sample,
    /// Names, separated by commas. A final `*` in a name matches any text.
    Named(String),
}

impl Selection {
    fn from_environment() -> Self {
        match std::env::var(CASE_VARIABLE) {
            Ok(names) => Self::Named(names),
            Err(_) if testkit::is_thorough() => Self::All,
            Err(_) => Self::Sample,
        }
    }

    fn cases(&self, seed: u64) -> Vec<Case> {
        let all = sound::cases(seed)
            .into_iter()
            .chain(faulty::cases(seed))
            .chain(bugs::planted_cases(seed))
            .chain(bugs::known_cases(seed))
            .chain(sound::workload_cases(seed))
            .chain(bugs::built_in_cases(seed))
            .chain(overlapping::cases(seed))
            .chain(further::cases(seed));
        let is_named = |case: &Case, name: &str| match name.strip_suffix('*') {
            Some(prefix) => case.name.starts_with(prefix),
            None => case.name == name,
        };
        match self {
            Self::All => all.collect(),
            Self::Sample => all.step_by(SAMPLE_INTERVAL).collect(),
            Self::Named(names) => all
                .filter(|case| names.split(',').any(|name| is_named(case, name)))
                .collect(),
        }
    }

    /// The share of a group's cases that must be conclusive, if `of_all` is the share for the whole group.
    fn conclusive_percent_min(&self, of_all: usize) -> usize {
        match self {
            Self::All | Self::Named(_) => of_all,
            // Ten runs at a true rate of 95 % would miss that rate two times in five.
            Self::Sample => 60,
        }
    }
}

/// Tests a case, and prints its outcome. Its files are kept unless the verdict was right and conclusive.
fn test_case(installation: &Installation, case: &Case, seed: u64) -> Outcome {
    let start = Instant::now();
    let dir = machine::public_dir(&case.name);
    let (outcome, run) = oracle::judge(case.truth, case.machine, |attempt| {
        Run::of(installation, case, dir.path(), attempt)
    });
    let seconds = start.elapsed().as_secs();
    let runs = dir.path().read_dir().unwrap().count();
    let title = format!(
        "{} ({runs} run(s), {seconds} s): {}",
        case.name, case.features
    );
    if outcome == Outcome::Right {
        println!("ok {title}");
        return outcome;
    }
    let binary = std::env::var(BINARY_VARIABLE)
        .map(|path| format!("{BINARY_VARIABLE}={path} "))
        .unwrap_or_default();
    println!(
        "{outcome:?} {title}\n  {}\n  harm: {}\n  {KEPT_IN} {}\n  repeat: {binary}{SEED_VARIABLE}={seed} {CASE_VARIABLE}={} \
         cargo test --test real -- --ignored --nocapture pairs::\n    {}",
        run.story_flaw.as_ref().unwrap_or(&run.headline),
        run.harm.as_deref().unwrap_or("none"),
        dir.keep().display(),
        case.name,
        case.scenario.text().replace('\n', "\n    "),
    );
    outcome
}

fn test_cases(installation: &Installation, cases: Vec<Case>, seed: u64) -> Vec<(Case, Outcome)> {
    let queue = Mutex::new(cases.into_iter());
    let next_case = || queue.lock().unwrap().next();
    let outcomes = Mutex::new(Vec::new());
    std::thread::scope(|scope| {
        for _ in 0..CONCURRENT_CASES {
            scope.spawn(|| {
                while let Some(case) = next_case() {
                    let outcome = test_case(installation, &case, seed);
                    outcomes.lock().unwrap().push((case, outcome));
                }
            });
        }
    });
    outcomes.into_inner().unwrap()
}

#[test]
#[ignore = "needs etcd releases, root and an idle machine"]
fn verdicts_are_right_in_generated_combinations() {
    let seed = std::env::var(SEED_VARIABLE).map_or(1, |seed| seed.parse().expect(SEED_VARIABLE));
    let selection = Selection::from_environment();
    let cases = selection.cases(seed);
    assert!(!cases.is_empty(), "{CASE_VARIABLE} matches no case");
    let releases = cases.iter().filter_map(|case| case.store.release());
    let installation = Installation::new(&releases.collect());

    // No machine is healthy while another case keeps the processors busy.
    let (busy, others) = cases
        .into_iter()
        .partition(|case| case.machine == Machine::Busy);
    let mut outcomes = test_cases(&installation, others, seed);
    outcomes.extend(test_cases(&installation, busy, seed));

    let wrong = names(&outcomes, |outcome| matches!(outcome, Outcome::Wrong(_)));
    println!("wrong, of {} cases: {wrong:?}", outcomes.len());
    let mut are_conclusive = true;
    for (label, is_in_group, percent) in GROUPS {
        let group: Vec<_> = outcomes
            .extract_if(.., |(case, _)| is_in_group(case))
            .collect();
        let inconclusive = names(&group, |outcome| outcome == Outcome::Inconclusive);
        println!("inconclusive, of {} {label}: {inconclusive:?}", group.len());
        let group: Vec<_> = group.into_iter().map(|(_, outcome)| outcome).collect();
        are_conclusive &= oracle::are_conclusive(&group, selection.conclusive_percent_min(percent));
    }
    assert!(wrong.is_empty(), "wrong verdicts: {wrong:?}");
    assert!(are_conclusive, "too many cases are inconclusive");
}

fn names(outcomes: &[(Case, Outcome)], is_listed: fn(Outcome) -> bool) -> Vec<String> {
    let listed = outcomes.iter().filter(|(_, outcome)| is_listed(*outcome));
    listed.map(|(case, _)| case.name.clone()).collect()
}
