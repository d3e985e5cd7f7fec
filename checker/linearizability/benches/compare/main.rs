//! Measures the checker beside `porcupine-rs` and stateright's tester, and then its growth with a history's length.
//!
//! `cargo bench -p gauntlet-linearizability --features bench-porcupine -- [FILTER]`
//!
//! A filter is a part of a row's name, such as `compare`, `own`, `growth` or `queue/5`. `BENCH_SEED` selects the histories (1),
//! `BENCH_SECONDS` limits each compared check's processor time (2), and `BENCH_ALONE=true` omits the other checkers.

mod cases;
mod child;
mod generate;
mod measure;
mod objects;
mod own;
mod peers;

use std::env;
use std::str::FromStr;

use cases::{Anomaly, Case};
use measure::{Measurement, Outcome, in_child};

const GROWTH_SECONDS_MAX: f64 = 20.0;

#[derive(Clone, Copy, PartialEq)]
enum Checker {
    Gauntlet,
    Porcupine,
    Stateright,
}

impl Checker {
    fn name(self) -> &'static str {
        match self {
            Self::Gauntlet => "gauntlet",
            Self::Porcupine => "porcupine-rs",
            Self::Stateright => "stateright",
        }
    }
}

fn setting<T: FromStr + std::fmt::Display>(name: &str, default: T) -> T {
    let Ok(text) = env::var(name) else {
        return default;
    };
    text.parse()
        .unwrap_or_else(|_| panic!("{name} is {text:?}: set it to a value such as {default}"))
}

fn main() {
    let seed = setting("BENCH_SEED", 1);
    let mut checkers = vec![Checker::Gauntlet, Checker::Stateright];
    if setting("BENCH_ALONE", false) {
        checkers.truncate(1);
    } else if cfg!(feature = "bench-porcupine") {
        checkers.insert(1, Checker::Porcupine);
    }
    let args: Vec<String> = env::args().skip(1).collect();
    if let [flag, checker_name, case_name, seconds_max] = &args[..]
        && flag == "--child"
    {
        let mut cases = cases::COMPARED
            .iter()
            .copied()
            .chain(cases::own())
            .chain(cases::growth().concat());
        let job = child::Job {
            checker: checkers
                .into_iter()
                .find(|checker| checker.name() == checker_name)
                .expect("a checker"),
            case: cases
                .find(|case| case.name() == *case_name)
                .expect("a case"),
            seed,
            seconds_max: seconds_max.parse().expect("a time limit"),
        };
        return job.run();
    }
    // `cargo test --all-targets` does not pass this flag.
    if !args.iter().any(|arg| arg == "--bench") {
        return;
    }
    if !cfg!(feature = "bench-porcupine") {
        println!("Pass `--features bench-porcupine` to measure porcupine-rs too.");
    }
    let filter = args
        .iter()
        .find(|arg| !arg.starts_with('-'))
        .map_or("", String::as_str);
    let mut compared = cases::COMPARED.to_vec();
    compared.retain(|case| format!("compare/{}", case.name()).contains(filter));
    let mut own = cases::own();
    own.retain(|case| case.name().contains(filter));
    let mut pairs = cases::growth().to_vec();
    pairs.retain(|[small, _]| format!("growth/{}", small.name()).contains(filter));
    assert!(
        compared.len() + own.len() + pairs.len() > 0,
        "no row's name contains {filter:?}"
    );

    println!("Seed {seed}. A name gives workload, clients, operations, timeouts and anomaly.");
    if !compared.is_empty() {
        compare(&checkers, &compared);
    }
    if !own.is_empty() {
        checkers.retain(|checker| *checker != Checker::Stateright);
        compare(&checkers, &own);
    }
    pairs.into_iter().for_each(measure_growth);
}

/// gauntlet is the first of the checkers.
fn compare(checkers: &[Checker], cases: &[Case]) {
    let seconds_max = setting("BENCH_SECONDS", 2.0);
    print!("\n{:44}", "");
    for checker in checkers {
        print!("{:>24}", checker.name());
    }
    println!("  results in the counterexample");
    let mut rows = Vec::new();
    for case in cases {
        let name = case.name();
        let row: Vec<_> = checkers
            .iter()
            .map(|checker| in_child(checker.name(), &name, seconds_max))
            .collect();
        let cells: String = row.iter().map(Measurement::to_string).collect();
        match row[0].outcome {
            Outcome::Violated => println!("compare/{name:36}{cells}  {}", row[0].results),
            _ => println!("compare/{name:36}{cells}"),
        }
        if row.iter().any(|cell| cell.outcome == Outcome::Violated) {
            assert!(
                row.iter().all(|cell| cell.outcome != Outcome::Holds),
                "the verdicts on {name} disagree"
            );
            assert!(case.anomaly != Anomaly::None, "{name} is linearizable");
        }
        rows.push(row);
    }
    summarize(checkers, &rows);
}

fn summarize(checkers: &[Checker], rows: &[Vec<Measurement>]) {
    println!();
    for (column, checker) in checkers.iter().enumerate() {
        let decided = rows.iter().filter(|row| row[column].is_decided()).count();
        println!("decided by {}: {decided} of {}", checker.name(), rows.len());
    }
    if checkers.len() > 1 {
        let missed = rows
            .iter()
            .filter(|row| !row[0].is_decided() && row.iter().any(Measurement::is_decided));
        println!("decided by another but not by gauntlet: {}", missed.count());
    }
    let Some(porcupine) = checkers
        .iter()
        .position(|&checker| checker == Checker::Porcupine)
    else {
        return;
    };
    let both = rows
        .iter()
        .filter(|row| row[0].is_decided() && row[porcupine].is_decided());
    print_speedups(
        both.map(|row| row[porcupine].seconds / row[0].seconds)
            .collect(),
    );
}

fn print_speedups(mut ratios: Vec<f64>) {
    ratios.sort_by(f64::total_cmp);
    let count = ratios.len();
    if let Some(minimum) = ratios.first() {
        let median = ratios[(count - 1) / 2].midpoint(ratios[count / 2]);
        println!(
            "speedup on all that both decide: median {median:.1}, minimum {minimum:.1}, of {count}"
        );
    }
}

fn measure_growth(pair: [Case; 2]) {
    println!();
    let [small, large] = pair.map(|case| {
        let name = case.name();
        let cell = in_child(Checker::Gauntlet.name(), &name, GROWTH_SECONDS_MAX);
        println!("growth/{name:31}{cell} {:6.0} MiB", cell.peak_mib);
        assert!(cell.outcome != Outcome::Violated, "{name} is linearizable");
        cell
    });
    if small.is_decided() && large.is_decided() {
        println!(
            "{:.1} times the time, {:.1} times the memory",
            large.seconds / small.seconds,
            large.peak_mib / small.peak_mib
        );
    }
}
