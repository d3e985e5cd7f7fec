//! `gauntlet selftest`: does gauntlet catch what is known to be there, and nothing else?

mod matrix;

use std::path::PathBuf;

use checker::verdict::{Exit, Guarantee, Verdict};
use indicatif::ProgressStyle;
use serde::Serialize;
use store::bugs::Bug;

use super::campaign::{Cell, Jobs, Outcome, made, median, run};
use super::usage;
use crate::conclusion::{Conclusion, Coverage};
use crate::console::outln;
use crate::output::{self, OutputKind};
use crate::progress::spinner;
use crate::run::Interrupted;
use crate::subject::{self, EMBEDDED};
use matrix::{Marks, Selection, Standing, Test, tests};

pub(super) const EXAMPLES: &str = "\
Examples:
  gauntlet selftest --quick
  gauntlet selftest --bug 14685 --bug prev-kv
  gauntlet selftest --healthy-only --seeds 100
  gauntlet selftest --scenario steady --jobs 2

Each bug of the embedded store is switched on in each scenario that the record of bugs names: 19
of 20 runs must break one of the guarantees that it names, or, where that is missed, 54 of 60.
Then every scenario must hold on the store without any bug, in each of 50 runs.

Exit code 0: all of that is so. 1: a bug was not caught, or a sound run violated a guarantee. Else what
kept it from being decided.";

/// Runs of each bug in each scenario, and of each scenario on the sound store.
const SEEDS: (u64, u64) = (20, 50);

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// One scenario for each bug, one or two runs of it, and one run of each scenario without bugs.
    #[arg(long, conflicts_with = "seeds")]
    quick: bool,
    /// Number of runs of each bug in each scenario, and of each scenario without bugs
    /// [default: 20 and 50].
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=100_000))]
    seeds: Option<u64>,
    /// The first run's seed.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Only these bugs, and no runs without one.
    #[arg(long, value_name = "ID", num_args = 1.., conflicts_with = "healthy_only")]
    bug: Vec<Bug>,
    /// Only these scenarios.
    #[arg(long, value_name = "NAME", num_args = 1..)]
    scenario: Vec<String>,
    /// Only runs without a bug.
    #[arg(long)]
    healthy_only: bool,
    /// Number of runs at the same time; auto: as many as the processors have time for.
    #[arg(long, default_value = "auto")]
    jobs: Jobs,
    /// Directory for selftest.json, and for the runs that did not come out as expected.
    #[arg(long, default_value = "runs")]
    out: PathBuf,
    /// Print one JSON object per row on standard output, and nothing else there.
    #[arg(long)]
    json: bool,
}

/// The outcomes of a test's runs: a row of the table.
#[derive(Clone, Debug, Default, Serialize)]
struct Row {
    /// The bug, or `sound`.
    bug: &'static str,
    scenario: &'static str,
    runs: u64,
    /// Those that ended as expected.
    as_expected: u64,
    /// `ok`, `missed`, `skipped` or `open`.
    result: &'static str,
    /// In how many runs.
    broken: Vec<(Guarantee, u64)>,
    /// Runs that were neither as expected nor the opposite, by their exit codes.
    undecided: Vec<(u8, u64)>,
    median_ms: u64,
    /// Directories of runs that did not come out as expected.
    dirs: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    why: Option<String>,
    /// Its part of the exit code.
    exit: u8,
    #[serde(skip)]
    times: Vec<u64>,
    /// The strongest exit code of a run that was not as expected.
    #[serde(skip)]
    worst: Option<Exit>,
}

pub(super) fn main(args: &Args) -> anyhow::Result<Conclusion> {
    let library = scenarios::library();
    for name in &args.scenario {
        if !library.iter().any(|one| one.name == *name) {
            let known: Vec<_> = library.iter().map(|one| one.name.as_str()).collect();
            let known = known.join(", ");
            return Err(usage(format!("--scenario {name}: allowed: {known}")));
        }
    }
    let subject = subject::resolve(EMBEDDED, &[], &mut |_| {})?;
    let selection = Selection {
        bugs: &args.bug,
        scenarios: &args.scenario,
        sound_only: args.healthy_only,
        quick: args.quick,
        without: subject.without.clone(),
    };
    let tests = tests(&selection);
    made(&args.out)?;
    let path = args.out.join("selftest.json");
    output::check(&path, OutputKind::Results)?;
    let out = made(&args.out.join("selftest"))?;
    if !args.json {
        outln!("bug            scenario                  as expected       median  broken");
    }

    let mut rows: Vec<_> = tests.iter().map(Row::new).collect();
    let all = rows.len();
    let template = format!("{{spinner}} {{elapsed}} {{pos}} runs · {{msg}} of {all} rows");
    let bar = spinner(ProgressStyle::with_template(&template)).with_message("0");
    let make = |(place, seed): &mut (usize, u64)| {
        let test = &tests[*place];
        let out = made(&out.join(format!("{}-{}", test.subject(), test.scenario.name)))?;
        let cell = Cell::new(test.scenario, &subject, *seed, &out);
        let bug = test.bug.map(Bug::id);
        Cell { bug, ..cell }.run()
    };
    let first = (0..tests.len()).map(|place| (place, args.seed));
    let mut over = 0;
    let end = run(args.jobs, &out, first, make, |(place, seed), outcome| {
        let row = &mut rows[place];
        row.add(&tests[place], &args.marks(&tests[place]), outcome)?;
        bar.inc(u64::from(row.result != "skipped"));
        if row.result == "open" {
            return Ok(Some((place, seed.wrapping_add(1))));
        }
        over += 1;
        bar.set_message(over.to_string());
        bar.suspend(|| row.show(args.json))?;
        Ok(None)
    });
    bar.finish_and_clear();
    match end {
        Err(error) if !error.is::<Interrupted>() => return Err(error),
        _ => {}
    }
    for row in rows.iter_mut().filter(|row| row.result == "open") {
        row.why = Some("ended from outside".into());
        row.show(args.json)?;
    }

    let exits = rows.iter().map(|row| Exit::of(row.exit));
    let exit = exits.fold(Exit::Holds, Exit::merge);
    let decided = rows
        .iter()
        .filter(|row| ["ok", "missed"].contains(&row.result));
    let runs: u64 = rows.iter().map(|row| row.runs).sum();
    let conclusion = Conclusion::new(exit, Coverage::all_of(decided.count(), all, "row(s)"))
        .and(Coverage::some(runs, "run(s)"))
        .json(args.json);
    let results = serde_json::json!({
        "build": crate::BUILD,
        "quick": args.quick,
        "first_seed": args.seed.to_string(),
        "rows": rows,
        "exit": conclusion.exit().code(),
    });
    output::write(
        &path,
        OutputKind::Results,
        &serde_json::to_vec_pretty(&results)?,
    )?;
    if !args.json {
        let left_out = selection.left_out();
        if !left_out.is_empty() {
            let names = left_out.join(", ");
            outln!("left out, since the embedded store lacks what they need: {names}");
        }
        let right = rows.iter().filter(|row| row.result == "ok").count();
        outln!("{right} of {all} as expected; {}", path.display());
    }
    Ok(conclusion)
}

impl Args {
    fn marks(&self, test: &Test) -> Marks {
        match (test.bug, self.quick) {
            (Some(_), true) => Marks::quick(),
            (Some(_), false) => Marks::of(self.seeds.unwrap_or(SEEDS.0)),
            (None, true) => Marks::all(1),
            (None, false) => Marks::all(self.seeds.unwrap_or(SEEDS.1)),
        }
    }
}

impl Row {
    fn new(test: &Test) -> Self {
        Self {
            bug: test.subject(),
            scenario: &test.scenario.name,
            result: "open",
            exit: Exit::Inconclusive.code(),
            ..Self::default()
        }
    }

    /// Counts a run, and removes what it left if it ended as expected.
    fn add(&mut self, test: &Test, marks: &Marks, mut outcome: Outcome) -> std::io::Result<()> {
        if outcome.is_skipped() {
            (self.result, self.exit, self.why) = ("skipped", outcome.exit, outcome.why);
            return Ok(());
        }
        self.runs += 1;
        for guarantee in &outcome.broken {
            add(&mut self.broken, *guarantee);
        }
        if outcome.verdict.is_some() {
            self.times.push(outcome.time_to_verdict_ms);
            self.median_ms = median(self.times.clone());
        }
        let as_expected = match test.bug {
            Some(_) => test.breaks.iter().any(|one| outcome.broken.contains(one)),
            None => outcome.verdict == Some(Verdict::Holds),
        };
        if as_expected {
            self.as_expected += 1;
            outcome.remove()?;
        } else {
            let exit = outcome.exit();
            if !matches!(exit, Exit::Holds | Exit::Violated) {
                add(&mut self.undecided, exit.code());
            }
            self.worst = Some(self.worst.map_or(exit, |worst| worst.merge(exit)));
            let dir = outcome.dir.map(|dir| dir.display().to_string());
            self.dirs.extend(dir);
            if let Some(why) = outcome.why {
                self.why = Some(format!("seed {}: {why}", outcome.seed));
            }
        }
        let (result, exit) = match (marks.standing(self.runs, self.as_expected), test.bug) {
            (Standing::Open, _) => return Ok(()),
            (Standing::Met, _) => ("ok", Exit::Holds),
            (Standing::Missed, Some(_)) => ("missed", Exit::Violated),
            // A sound store that was not shown to hold was not shown to break anything either.
            (Standing::Missed, None) => ("missed", self.worst.unwrap_or(Exit::Violated)),
        };
        (self.result, self.exit) = (result, exit.code());
        Ok(())
    }

    fn show(&self, json: bool) -> anyhow::Result<()> {
        if json {
            outln!("{}", serde_json::to_string(self)?);
            return Ok(());
        }
        let broken = self.broken.iter();
        let broken: Vec<_> = broken.map(|(name, n)| format!("{name} {n}")).collect();
        let (bug, scenario, result) = (self.bug, self.scenario, self.result);
        let count = format!("{}/{}", self.as_expected, self.runs);
        let seconds = self.median_ms as f64 / 1000.0;
        let broken = broken.join(", ");
        outln!("{bug:<14} {scenario:<24} {count:>8}  {result:<7} {seconds:>5.1} s  {broken}");
        for (code, count) in &self.undecided {
            outln!("    {count} with exit code {code}");
        }
        for line in self.why.iter().chain(&self.dirs) {
            outln!("    {line}");
        }
        Ok(())
    }
}

fn add<T: PartialEq>(counts: &mut Vec<(T, u64)>, what: T) {
    match counts.iter_mut().find(|(known, _)| *known == what) {
        Some((_, count)) => *count += 1,
        None => counts.push((what, 1)),
    }
}
