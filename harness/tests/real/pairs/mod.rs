//! Tests gauntlet's verdicts on generated combinations of its features.
//!
//! A feature that is right alone can excuse or accuse wrongly beside another. So these cases are generated from
//! gauntlet's tables, and their right verdict follows from the store alone:
//!
//! * [`sound`]: a store without a fault, in every pair of features;
//! * [`faulty`]: a store whose wrapper breaks recovery or syncing, and records when it did;
//! * [`bugs`]: each planted and each known bug, in its own scenario with unrelated additions.
//!
//! [`oracle`] has the properties, and `docs/testing.md` the variables that select the cases.

mod array;
mod bugs;
mod case;
mod episodes;
mod faulty;
mod machine;
mod oracle;
mod sound;
mod stores;

use std::sync::Mutex;
use std::time::Instant;

pub(crate) use case::ScenarioFile;
use case::{Case, Truth};
pub(crate) use machine::Installation;
use machine::Machine;
use oracle::Outcome;

const SEED_VARIABLE: &str = "GAUNTLET_PAIRS_SEED";
const CASE_VARIABLE: &str = "GAUNTLET_PAIRS_CASE";
const BINARY_VARIABLE: &str = "GAUNTLET_PAIRS_BINARY";

/// The sample has one in this many cases.
const SAMPLE_INTERVAL: usize = 5;

const CONCURRENT_CASES: usize = 4;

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
            .chain(sound::workload_cases(seed));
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

    /// The share of a sound store's runs on a healthy machine that must be conclusive.
    fn conclusive_percent_min(&self) -> usize {
        match self {
            Self::All | Self::Named(_) => 95,
            // Ten runs at a true rate of 95 % would miss that rate two times in five.
            Self::Sample => 60,
        }
    }
}

/// Tests a case, and prints its outcome. Its files are kept unless the verdict was right and conclusive.
fn test_case(installation: &Installation, case: &Case, seed: u64) -> Outcome {
    let start = Instant::now();
    let dir = machine::public_dir(&case.name);
    let outcome = oracle::judge(installation, case, dir.path());
    let seconds = start.elapsed().as_secs();
    let runs = dir.path().read_dir().unwrap().count();
    let title = format!(
        "{} ({runs} run(s), {seconds} s): {}",
        case.name, case.features
    );
    let (label, headline) = match &outcome {
        Outcome::Right => {
            println!("ok {title}");
            return outcome;
        }
        Outcome::Inconclusive(headline) => ("inconclusive", headline),
        Outcome::Wrong(headline) => ("WRONG", headline),
    };
    let binary = std::env::var(BINARY_VARIABLE)
        .map(|path| format!("{BINARY_VARIABLE}={path} "))
        .unwrap_or_default();
    println!(
        "{label} {title}\n  {headline}\n  files: {}\n  repeat: {binary}{SEED_VARIABLE}={seed} {CASE_VARIABLE}={} \
         cargo test --test real -- --ignored --nocapture pairs::\n    {}",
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

    let mut wrong = Vec::new();
    let mut healthy = 0;
    let mut inconclusive = Vec::new();
    for (case, outcome) in &outcomes {
        let is_healthy = matches!(case.truth, Truth::Sound) && case.machine.is_healthy();
        healthy += usize::from(is_healthy);
        match outcome {
            Outcome::Wrong(_) => wrong.push(&case.name),
            Outcome::Inconclusive(_) if is_healthy => inconclusive.push(&case.name),
            Outcome::Inconclusive(_) | Outcome::Right => {}
        }
    }
    let summary = format!(
        "wrong, of {} cases: {wrong:?}\ninconclusive, of {healthy} sound stores on a healthy machine: {inconclusive:?}",
        outcomes.len()
    );
    let conclusive = healthy - inconclusive.len();
    assert!(
        wrong.is_empty() && 100 * conclusive >= selection.conclusive_percent_min() * healthy,
        "{summary}"
    );
    println!("{summary}");
}
