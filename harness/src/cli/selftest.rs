//! `gauntlet selftest`: verifies that gauntlet detects planted bugs, and reports no violation without them.

use std::path::PathBuf;

use checker::verdict::{Exit, Guarantee, Verdict};
use indicatif::ProgressStyle;
use runner::campaign::selftest::{Selection, Test, ThresholdStatus, Thresholds, tests};
use runner::campaign::{Cell, Jobs, create_output_dir, median, run};
use runner::run::Interrupted;
use runner::run::Outcome;
use runner::run::progress::spinner;
use runner::subject;
use runner::subject::EMBEDDED;
use runner::system::console::outln;
use runner::system::output;
use runner::system::output::OutputKind;
use runner::system::usage::usage;
use serde::Serialize;
use store::bugs::Bug;

use crate::cli::conclusion::{Conclusion, Coverage};

pub(super) const EXAMPLES: &str = "\
Examples:
  gauntlet selftest --quick
  gauntlet selftest --bug 14685 --bug prev-kv
  gauntlet selftest --healthy-only --runs 100
  gauntlet selftest --scenario steady --jobs 2

Each bug of the embedded store is switched on in each scenario that the known-bug list names for it. 19 of 20 \
runs (failing that, 54 of 60) must violate one of the bug's guarantees. Then every scenario must hold in all \
of 50 runs without any bug.

Exit codes: 0 all tests passed, 1 a bug was missed or a run without a bug violated a guarantee. Any other code \
is that of a run that reached no verdict.";

/// The default number of runs per scenario: with each bug, and without bugs.
const SEEDS: (u64, u64) = (20, 50);

#[derive(Debug, clap::Args)]
pub(super) struct Args {
    /// Run one scenario per bug, once or twice, and each scenario once without bugs.
    #[arg(long, conflicts_with = "seeds")]
    quick: bool,
    /// Number of runs of each bug in each scenario, and of each scenario without bugs [default: 20 and 50].
    #[arg(long = "runs", alias = "seeds", value_name = "RUNS", value_parser = clap::value_parser!(u64).range(1..=100_000))]
    seeds: Option<u64>,
    /// Seed of the first run.
    #[arg(long, default_value_t = 1)]
    seed: u64,
    /// Test only these bugs, and skip the runs without a bug.
    #[arg(long, value_name = "ID", num_args = 1.., conflicts_with = "healthy_only")]
    bug: Vec<Bug>,
    /// Test only these scenarios.
    #[arg(long, value_name = "NAME", num_args = 1..)]
    scenario: Vec<String>,
    /// Skip the runs with a bug.
    #[arg(long)]
    healthy_only: bool,
    /// Number of parallel runs, or auto for as many as the CPUs can sustain.
    #[arg(long, default_value = "auto")]
    jobs: Jobs,
    /// Directory for selftest.json, and for runs with an unexpected result.
    #[arg(long, default_value = "runs")]
    out: PathBuf,
    /// Print only JSON on standard output, one object per row.
    #[arg(long)]
    json: bool,
}

/// The outcomes of a test's runs: a row of the table.
#[derive(Clone, Debug, Default, Serialize)]
struct Row {
    /// The planted bug's name, or `sound` for runs without a bug.
    bug: &'static str,
    scenario: &'static str,
    runs: u64,
    as_expected: u64,
    /// The row's result: `ok`, `missed`, `skipped` or `open`.
    result: &'static str,
    /// Each violated guarantee, with the number of runs that violated it.
    broken: Vec<(Guarantee, u64)>,
    /// The number of unexpected runs that were neither a pass nor a violation, by exit code.
    undecided: Vec<(u8, u64)>,
    median_ms: u64,
    dirs: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    why: Option<String>,
    /// This row's contribution to the exit code.
    exit: u8,
    #[serde(skip)]
    times: Vec<u64>,
    /// The most severe exit code among the unexpected runs.
    #[serde(skip)]
    worst: Option<Exit>,
}

pub(super) fn main(args: &Args) -> anyhow::Result<Conclusion> {
    let library = scenarios::library();
    for name in &args.scenario {
        if !library.iter().any(|scenario| scenario.name == *name) {
            let known: Vec<_> = library.iter().map(|s| s.name.as_str()).collect();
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
    reject_untested(&selection)?;
    create_output_dir(&args.out)?;
    let path = args.out.join("selftest.json");
    output::check(&path, OutputKind::Results)?;
    let out = create_output_dir(&args.out.join("selftest"))?;
    if !args.json {
        outln!("bug            scenario                  as expected       median  broken");
    }

    let mut rows: Vec<_> = tests.iter().map(Row::new).collect();
    let all = rows.len();
    let template = format!("{{spinner}} {{elapsed}} {{pos}} runs · {{msg}} of {all} rows");
    let bar = spinner(ProgressStyle::with_template(&template)).with_message("0");
    let make = |(index, seed): &mut (usize, u64)| {
        let test = &tests[*index];
        let out =
            create_output_dir(&out.join(format!("{}-{}", test.subject(), test.scenario.name)))?;
        let cell = Cell::new(test.scenario, &subject, *seed, &out);
        let bug = test.bug.map(Bug::id);
        Cell { bug, ..cell }.run()
    };
    let first = (0..tests.len()).map(|index| (index, args.seed));
    let mut over = 0;
    let end = run(args.jobs, &out, first, make, |(index, seed), outcome| {
        let row = &mut rows[index];
        row.add(&tests[index], &args.goal(&tests[index]), outcome)?;
        bar.inc(u64::from(row.result != "skipped"));
        if row.result == "open" {
            return Ok(Some((index, seed.wrapping_add(1))));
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
        "build": runner::BUILD,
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

/// Fails if a bug or scenario that the user named would not be tested with any of the named scenarios or bugs.
fn reject_untested(selection: &Selection<'_>) -> anyhow::Result<()> {
    if selection.bugs.is_empty() || selection.scenarios.is_empty() {
        return Ok(());
    }
    let possible = tests(&Selection {
        scenarios: &[],
        quick: false,
        ..selection.clone()
    });
    for bug in selection.bugs {
        let of_bug = possible.iter().filter(|test| test.bug == Some(*bug));
        let names = Vec::from_iter(of_bug.map(|test| test.scenario.name.clone()));
        if !names.iter().any(|name| selection.scenarios.contains(name)) {
            let (bug, names) = (bug.id(), names.join(", "));
            return Err(usage(format!(
                "--bug {bug} is not tested by any --scenario that was passed: omit the bug, or add one of: {names}"
            )));
        }
    }
    for name in selection.scenarios {
        if !possible.iter().any(|test| test.scenario.name == *name) {
            return Err(usage(format!(
                "--scenario {name} does not test any --bug that was passed: omit it"
            )));
        }
    }
    Ok(())
}

impl Args {
    fn goal(&self, test: &Test) -> Thresholds {
        match (test.bug, self.quick) {
            (Some(_), true) => Thresholds::quick(),
            (Some(_), false) => Thresholds::of(self.seeds.unwrap_or(SEEDS.0)),
            (None, true) => Thresholds::all(1),
            (None, false) => Thresholds::all(self.seeds.unwrap_or(SEEDS.1)),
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

    /// Counts a run, and deletes its directory if it ended as expected.
    fn add(&mut self, test: &Test, goal: &Thresholds, mut outcome: Outcome) -> std::io::Result<()> {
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
            Some(_) => test.breaks.iter().any(|g| outcome.broken.contains(g)),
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
        let (result, exit) = match (goal.standing(self.runs, self.as_expected), test.bug) {
            (ThresholdStatus::Open, _) => return Ok(()),
            (ThresholdStatus::Met, _) => ("ok", Exit::Holds),
            (ThresholdStatus::Missed, Some(_)) => ("missed", Exit::Violated),
            // An inconclusive run without a bug is not a violation, so report the run's own exit code.
            (ThresholdStatus::Missed, None) => ("missed", self.worst.unwrap_or(Exit::Violated)),
        };
        (self.result, self.exit) = (result, exit.code());
        Ok(())
    }

    fn show(&self, json: bool) -> anyhow::Result<()> {
        if json {
            outln!("{}", serde_json::to_string(self)?);
            return Ok(());
        }
        let counts = self.broken.iter().map(|(name, n)| format!("{name} {n}"));
        let broken = Vec::from_iter(counts).join(", ");
        let (bug, scenario, result) = (self.bug, self.scenario, self.result);
        let count = format!("{}/{}", self.as_expected, self.runs);
        let seconds = self.median_ms as f64 / 1000.0;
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
