//! `gauntlet run`.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use checker::verdict::{Exit, Guarantee, Verdict};
use clap::Args as ClapArgs;
use runner::campaign::{
    Cell, Jobs, PreparedRun, create_output_dir, median, random_seed, resolve, run, typed_etcd_args,
    typed_time,
};
use runner::judging;
use runner::judging::measurements;
use runner::run::progress::Progress;
use runner::run::run_dir::{SUMMARY, summarize};
use runner::run::{Interrupted, Outcome};
use runner::subject::{CLUSTER_WIDE, EMBEDDED, Subject, running_cluster};
use runner::system::console::{errln, out, out_painted, outln};
use runner::system::output::OutputKind;
use runner::system::{output, signals};
use scenarios::plan::{ClusterPlan, ExpectedVerdict};
use scenarios::stores::Feature;
use scenarios::{Overrides, Scenario};
use serde_json::Value;
use tokio::sync::watch;

use super::KnownBugs;
use super::combination::CombinationArgs;
use super::connection::ConnectionArgs;
use crate::cli::conclusion::{Conclusion, Coverage};

pub(super) const EXAMPLES: &str = "\
Examples:
  gauntlet run steady
  gauntlet run partitions --store etcd@3.5 --for 1m
  gauntlet run --nemesis pause,defrag --workload leases --store etcd@3.7.5
  gauntlet run defrag-crash --bug 14685
  gauntlet run defrag-crash --store etcd@3.5.1
  gauntlet run defrag-crash auth-member-add --store etcd@3.5.16 --runs 20 --expect holds
  gauntlet run defrag-crash --store etcd@3.5.1 --expect violated:linearizable
  gauntlet run defrag-crash --store etcd@3.5.16 --bug 14685
  gauntlet run random-kills --store etcd@3.5.1 --crash-states
  gauntlet run upgrade --store etcd@3.5.37 --releases etcd@3.6.17,etcd@3.7.5
  gauntlet run ./my-scenario.toml --store /usr/bin/etcd --seed 7 --json
  gauntlet run ./my-scenario.toml --set traffic.clients=1 --dry-run
  gauntlet run partitions --store cmd-file:examples/ssh/store.toml
  gauntlet run steady --endpoints https://10.0.0.1:2379,https://10.0.0.2:2379 --cacert ca.crt

The seed determines the plan: the same requests and faults at the same planned times. Real processes are not \
deterministic, so the interleaving may differ between runs of the same plan.";

#[derive(Debug, ClapArgs)]
#[command(mut_arg("workload", |arg| arg.requires("nemesis")), mut_arg("endpoints", |arg| arg
    .help("Test a cluster that is already running, through these client URLs (docs/remote-clusters.md)")
    .conflicts_with_all(["store", "members", "etcd_args", "releases", "tls", "bug", "keep_data", "jobs", "dry_run"])))]
pub(super) struct Args {
    /// Scenarios by name (see `gauntlet list`), or paths of scenario files.
    #[arg(required_unless_present_any = ["nemesis", "workload"], conflicts_with_all = ["nemesis", "workload"])]
    scenarios: Vec<String>,
    #[command(flatten)]
    combination: CombinationArgs,
    /// The store: embedded, etcd@VERSION (installed on first use; etcd@3.5 is the newest patch of that branch), a
    /// binary's path, 'cmd:COMMAND' or cmd-file:FILE (docs/stores.md).
    #[arg(long, default_value = EMBEDDED)]
    store: String,
    /// etcd features that the store lacks, such as lease,auth. Traffic omits them; scenarios that need them are skipped.
    #[arg(long, value_name = "FEATURES", value_delimiter = ',')]
    without: Vec<String>,
    /// Seed of the first run; later runs count up from it [default: random, and printed].
    #[arg(long)]
    seed: Option<u64>,
    /// Number of runs per scenario.
    #[arg(long, default_value_t = 1, value_parser = clap::value_parser!(u64).range(1..=1_000_000))]
    runs: u64,
    /// Number of parallel runs, or auto for as many as the CPUs can sustain.
    #[arg(long, default_value = "1", conflicts_with = "first_port")]
    jobs: Jobs,
    /// Check that each scenario is valid and fits the store, and print its first plan instead of running it.
    #[arg(long)]
    dry_run: bool,
    /// Minimum duration of the traffic, for example 5s or 8h. A long run is checked as it goes, and stops at its first violation.
    #[arg(long = "for", alias = "time", value_name = "TIME", value_parser = duration)]
    time: Option<Duration>,
    /// The expected verdict: holds, violated, or violated:GUARANTEE.
    #[arg(long, value_parser = expectation)]
    expect: Option<Expected>,
    /// Parent directory for run directories.
    #[arg(long, default_value = "runs")]
    out: PathBuf,
    /// Print only JSON on standard output, one object per run.
    #[arg(long)]
    json: bool,
    /// Number of members, instead of the scenario's.
    #[arg(long)]
    members: Option<u32>,
    #[command(flatten)]
    etcd: EtcdArgs,
    /// Change a field of the scenario or of its plan, for example --set traffic.clients=1.
    #[arg(long = "set", value_name = "PATH=VALUE", value_parser = assignment)]
    set: Vec<(String, String)>,
    /// Releases that members switch to, in order, instead of the scenario's own, for example etcd@3.6.17,etcd@3.7.5.
    #[arg(long, value_name = "STORES", value_delimiter = ',')]
    releases: Vec<String>,
    /// Use TLS for client and peer connections.
    #[arg(long)]
    tls: bool,
    /// Assign members' ports from this port upwards, instead of choosing free ports.
    #[arg(long, value_name = "PORT")]
    first_port: Option<u16>,
    /// Plant a known bug by its ID, for example 14685. The embedded store switches the bug on; in an etcd release that has
    /// the fix, it is reintroduced. See `gauntlet list --bugs`.
    #[arg(long, value_name = "ID")]
    bug: Option<String>,
    /// Record the members' file operations, and restart members from this many of the states that a crash could have
    /// left, and from more around rare renames and bad states:
    /// --crash-states or --crash-states=N (docs/crash-states.md) [default: 300].
    #[arg(long, value_name = "N", num_args = 0..=1, require_equals = true, default_missing_value = "300", conflicts_with = "endpoints",
        value_parser = clap::value_parser!(u32).range(1..=i64::from(ClusterPlan::CRASH_STATES_MAX)))]
    crash_states: Option<u32>,
    /// Keep members' data directories whatever the verdict.
    #[arg(long)]
    keep_data: bool,
    #[command(flatten)]
    known: KnownBugs,
    #[command(flatten)]
    connection: ConnectionArgs,
    /// With --endpoints: each run writes under a new random prefix below this one [default: /gauntlet/].
    #[arg(long, value_name = "PREFIX", requires = "endpoints")]
    key_prefix: Option<String>,
    /// With --endpoints: allow requests that affect the whole cluster: compact, defragment, alarm, move-leader, snapshot.
    #[arg(long, value_name = "FEATURES", value_delimiter = ',', requires = "endpoints", value_parser = cluster_wide)]
    allow_cluster_wide: Vec<Feature>,
    /// With --endpoints: the most that all runs together may write. It never exceeds a third of the room below a
    /// reported quota [default: that third; required if no quota is reported].
    #[arg(long, value_name = "SIZE", requires = "endpoints", value_parser = runner::system::size::parse_size)]
    write_budget: Option<u64>,
}

#[derive(Debug, ClapArgs)]
pub(super) struct EtcdArgs {
    /// An extra flag for every member, for example --etcd-arg=--quota-backend-bytes=1000000.
    #[arg(long = "etcd-arg", allow_hyphen_values = true)]
    pub(super) etcd_args: Vec<String>,
}

impl Args {
    /// The command-line arguments that repeat this scenario, except the store, bug and seed, which the plan records.
    fn typed(&self, scenario: &str) -> Vec<String> {
        let list = |flag: &str, list: &[String]| {
            let list = list.join(",");
            (!list.is_empty()).then(|| format!("--{flag}={list}"))
        };
        let mut words = vec![scenario.to_owned()];
        words.extend(list("without", &self.without));
        words.extend(self.time.map(typed_time));
        words.extend(self.members.map(|members| format!("--members={members}")));
        words.extend(self.tls.then(|| "--tls".to_owned()));
        words.extend(
            self.crash_states
                .map(|states| format!("--crash-states={states}")),
        );
        words.extend(list("releases", &self.exact_releases()));
        words.extend(self.connection.typed());
        words.extend(
            self.key_prefix
                .iter()
                .map(|prefix| format!("--key-prefix={prefix}")),
        );
        let allowed = Vec::from_iter(self.allow_cluster_wide.iter().map(Feature::to_string));
        words.extend(list("allow-cluster-wide", &allowed));
        words.extend(
            self.write_budget
                .map(|bytes| format!("--write-budget={bytes}B")),
        );
        words.extend(typed_etcd_args(&self.etcd.etcd_args));
        let set = self.set.iter();
        words.extend(set.map(|(path, value)| format!("--set={path}={value}")));
        words.extend(
            self.known
                .known
                .iter()
                .map(|file| format!("--known={file}")),
        );
        words
    }
}

/// The verdict that `--expect` requires, and the guarantee that must be violated.
type Expected = (Verdict, Option<Guarantee>);

fn expectation(text: &str) -> Result<Expected, String> {
    match text.split_once(':') {
        None if text == "holds" => Ok((Verdict::Holds, None)),
        None if text == "violated" => Ok((Verdict::Violated, None)),
        Some(("violated", guarantee)) => Ok((Verdict::Violated, Some(guarantee.parse()?))),
        _ => Err("expected holds, violated, or violated:GUARANTEE".into()),
    }
}

fn cluster_wide(text: &str) -> Result<Feature, String> {
    let found = CLUSTER_WIDE
        .into_iter()
        .find(|feature| feature.name() == text);
    found.ok_or_else(|| format!("allowed: {}", CLUSTER_WIDE.map(Feature::name).join(", ")))
}

fn assignment(text: &str) -> Result<(String, String), String> {
    let (path, value) = text.split_once('=').ok_or("expected PATH=VALUE")?;
    Ok((path.to_owned(), value.to_owned()))
}

pub(super) fn duration(text: &str) -> Result<Duration, String> {
    checker::history::parse_duration(text)
        .map_err(|error| format!("{error}; expected a time such as 5s or 1500ms"))
}

/// The next run: the index of its scenario, and its number within that scenario.
struct Next {
    scenario: usize,
    number: u64,
    /// Defers signals from the scenario's first run on, so that it stops gracefully. Before that, for example while a
    /// release is being installed, a signal exits immediately.
    held: Option<watch::Receiver<&'static str>>,
}

pub(super) fn main(args: &Args) -> anyhow::Result<Conclusion> {
    let began = SystemTime::now();
    args.known.read()?;
    let names = args.scenario_names();
    let scenarios = super::scenarios(&names)?;
    let first = args.seed.unwrap_or_else(random_seed);
    let overrides = args.overrides();
    for scenario in &scenarios {
        let plan = scenarios::plan(scenario, first, &overrides)?;
        let mut printed = scenario.passed_over.iter();
        if let Some(warning) = plan.access_warning()
            && !printed.any(|problem| problem.message.ends_with(&warning))
        {
            errln!("gauntlet: {}: {warning}", scenario.name);
        }
    }
    let subject = args.subject()?;
    if args.dry_run {
        return dry_run(args, &scenarios, &subject, first);
    }
    let out_dir = create_output_dir(&args.out)?;
    output::check(&args.out.join(SUMMARY), OutputKind::Summary)?;

    // The number of unfinished runs of each scenario. A skipped scenario has none.
    let unfinished = &RefCell::new(vec![args.runs; scenarios.len()]);
    let runs = (0..scenarios.len()).flat_map(|scenario| {
        let numbers = (0..args.runs).take_while(move |_| unfinished.borrow()[scenario] > 0);
        numbers.map(move |number| Next {
            scenario,
            number,
            held: None,
        })
    });
    let make = |next: &mut Next| {
        let (scenario, seed) = (&scenarios[next.scenario], first.wrapping_add(next.number));
        let cell = Cell::new(scenario, &subject, seed, &out_dir);
        let ready = args.prepare(cell, &names[next.scenario])?;
        next.held = Some(signals::held());
        let label = match args.all_runs() {
            1 => String::new(),
            _ => format!("{} {}/{}", ready.plan.scenario, next.number + 1, args.runs),
        };
        let is_quiet = args.json || args.jobs != Jobs::These(1);
        ready.run(&Progress::new(&label, is_quiet))
    };
    let mut outcomes = Vec::new();
    let mut printed = BTreeSet::new();
    let mut summed_up = 0;
    let mut held = BTreeMap::new();
    let done = |next: Next, outcome: Outcome| {
        let left = &mut unfinished.borrow_mut()[next.scenario];
        if *left == 0 && outcome.is_skipped() {
            return Ok(None);
        }
        *left = if outcome.is_skipped() {
            0
        } else {
            left.saturating_sub(1)
        };
        held.insert(next.scenario, next.held);
        let outcome = args.compared(outcome);
        args.print(&outcome, &mut printed);
        outcomes.push(outcome.in_brief());
        if *left == 0 {
            summarize(&out_dir, began, &lines(&outcomes[summed_up..]))?;
            summed_up = outcomes.len();
            held.remove(&next.scenario);
        }
        Ok(None)
    };
    let end = run(args.jobs, &out_dir, runs, make, done);
    // Include an interrupted run in the summary.
    if let Err(error) = &end
        && let Some(Interrupted { dir, .. }) = error.downcast_ref()
        && let Ok(plan) = judging::read_plan(dir)
    {
        let outcome = Outcome {
            dir: Some(dir.clone()),
            ..Outcome::without(&plan, Exit::Inconclusive, error.to_string())
        };
        if args.json {
            outln!("{}", line(&outcome));
        }
        outcomes.push(outcome);
    }
    if summed_up < outcomes.len() {
        summarize(&out_dir, began, &lines(&outcomes[summed_up..]))?;
    }
    if !args.json {
        outcomes.sort_by_key(|run| {
            scenarios
                .iter()
                .position(|scenario| scenario.name == run.scenario)
        });
        out(format_args!("{}", tally(&outcomes)));
    }
    end?;
    Ok(conclude(&outcomes, args.all_runs()).json(args.json))
}

/// Prints the plan of each scenario, or why it would be skipped. Starts no member, and writes no run directory.
fn dry_run(
    args: &Args,
    scenarios: &[Scenario],
    subject: &Subject,
    seed: u64,
) -> anyhow::Result<Conclusion> {
    let mut planned = 0;
    for (scenario, argument) in scenarios.iter().zip(&args.scenario_names()) {
        let ready = args.prepare(Cell::new(scenario, subject, seed, Path::new(".")), argument)?;
        if !ready.missing.is_empty() {
            errln!(
                "gauntlet: {} would be skipped: {}",
                scenario.name,
                ready.missing.join("; ")
            );
            continue;
        }
        planned += 1;
        if args.json {
            outln!("{}", serde_json::to_string(&ready.plan)?);
        } else {
            outln!("{}", ready.plan.to_toml());
        }
    }
    if planned == scenarios.len() {
        return Ok(Conclusion::DONE);
    }
    let plans = Coverage::all_of(planned, scenarios.len(), "plan(s)");
    Ok(Conclusion::new(Exit::NothingRan, plans).json(args.json))
}

fn conclude(outcomes: &[Outcome], requested_runs: u64) -> Conclusion {
    let exits = outcomes.iter().map(Outcome::exit);
    let exit = exits.fold(Exit::Holds, Exit::merge);
    // A cluster that does not recover leaves the other checks inconclusive.
    let is_judged = |outcome: &&Outcome| {
        outcome.is_decided() || outcome.exit() == Exit::Known || !outcome.broken.is_empty()
    };
    let judged = outcomes.iter().filter(is_judged);
    let runs = Coverage::all_of(judged.count() as u64, requested_runs, "run(s)");
    let requests: u64 = outcomes.iter().map(|outcome| outcome.ops).sum();
    let steps: u64 = outcomes.iter().map(|outcome| outcome.faults).sum();
    let mut conclusion = Conclusion::new(exit, runs);
    // A pass has already stated the length of its history, which includes the harness's own requests.
    if outcomes
        .iter()
        .all(|outcome| outcome.verdict != Some(Verdict::Holds))
    {
        conclusion = conclusion.and(Coverage::any(requests, "request(s)"));
    }
    conclusion.and(Coverage::any(steps, "completed step(s)"))
}

impl Args {
    /// Resolves the store to test. `ETCDCTL_ENDPOINTS` alone does not select a cluster, because a run would write to
    /// it.
    fn subject(&self) -> anyhow::Result<Subject> {
        let Some(options) = self.connection.options_if_named()? else {
            return resolve(&self.store, &self.without);
        };
        let key_prefix = self.key_prefix.as_deref().unwrap_or("/gauntlet/");
        running_cluster(
            options,
            key_prefix,
            &self.allow_cluster_wide,
            &self.without,
            self.write_budget,
        )
    }

    /// Generates the plan of a run with these flags. `argument` is its scenario as the user named it.
    fn prepare<'a>(&'a self, mut cell: Cell<'a>, argument: &str) -> anyhow::Result<PreparedRun> {
        cell.bug = self.bug.as_deref();
        cell.overrides = self.overrides();
        let mut ready = cell.prepare()?;
        if let (true, Some(bug)) = (ready.already_present, &self.bug) {
            let version = &ready.plan.store.version;
            errln!(
                "gauntlet: {version} already has #{bug}, so --bug does not need to reintroduce it"
            );
        }
        ready.options.keep_data = self.keep_data;
        ready.options.first_port = self.first_port;
        ready.plan.typed = self.typed(argument);
        Ok(ready)
    }

    fn exact_releases(&self) -> Vec<String> {
        Vec::from_iter(
            self.releases
                .iter()
                .map(|spec| super::exact_or_unchanged(spec)),
        )
    }

    fn scenario_names(&self) -> Vec<String> {
        [self.scenarios.clone(), self.combination.overlapping()].concat()
    }

    fn all_runs(&self) -> u64 {
        self.runs * self.scenario_names().len() as u64
    }

    fn overrides(&self) -> Overrides {
        let millis = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        Overrides {
            time_ms: self.time.map(millis),
            members: self.members,
            store_members: None,
            etcd_args: self.etcd.etcd_args.clone(),
            set: self
                .crash_states
                .iter()
                .map(|states| ("cluster.crash_states".into(), states.to_string()))
                .chain(self.set.clone())
                .collect(),
            releases: self.exact_releases(),
            tls: self.tls.then_some(true),
        }
    }

    /// Applies `--expect` to an outcome, if the flag was passed.
    fn compared(&self, outcome: Outcome) -> Outcome {
        let (Some(verdict), Some((expected, guarantee))) = (outcome.verdict, self.expect) else {
            return outcome;
        };
        let broken = |guarantee| outcome.broken.contains(&guarantee);
        let meets = guarantee.map_or(verdict == expected, broken);
        let exit = if meets {
            Exit::Holds
        } else if outcome.is_decided() {
            Exit::Violated
        } else {
            outcome.exit()
        };
        Outcome {
            exit: exit.code(),
            as_expected: Some(meets),
            ..outcome
        }
    }

    /// Prints a run's result, and the expected result if the known-bug list predicts a different one.
    ///
    /// `printed` has the kinds of result that earlier runs have printed in full. A repetition names only its report,
    /// its crashes and a failed step.
    fn print(&self, outcome: &Outcome, printed: &mut BTreeSet<String>) {
        if let Some(why) = &outcome.why {
            if outcome.is_skipped() {
                errln!("gauntlet: {} is skipped: {why}", outcome.scenario);
            } else {
                errln!("gauntlet: {why}");
            }
        }
        if self.json {
            let mut line = line(outcome);
            let judged_dir = outcome.dir.as_ref().filter(|_| outcome.verdict.is_some());
            if let Some(Ok(measured)) = judged_dir.map(|dir| measurements::read(dir)) {
                line["measurements"] = measurements::to_json(&measured);
            }
            if let Some(story) = &outcome.story
                && !story.guarantees.crashes.is_empty()
            {
                line["crashes"] = serde_json::json!(story.guarantees.crashes);
            }
            outln!("{line}");
            return;
        }
        let (Some(story), Some(dir)) = (&outcome.story, &outcome.dir) else {
            return;
        };
        let out = std::fs::canonicalize(&self.out).unwrap_or_default();
        let dir = match (self.all_runs(), dir.strip_prefix(out)) {
            (1, _) => self.out.join("latest"),
            (_, Ok(inner)) => self.out.join(inner),
            (_, Err(_)) => dir.clone(),
        };
        let report = dir.join("report.html").display().to_string();
        if !printed.insert(kind_of_result(outcome, story)) {
            match story.verdict {
                Verdict::Holds => outln!("✓ Passed again: {report}"),
                Verdict::Violated => outln!("✕ Failed again: {report}"),
                _ => outln!("? Inconclusive again: {report}"),
            }
            return out_painted(&reports::steps_text(story));
        }
        let again = story.command.as_deref().unwrap_or_default();
        out_painted(&reports::terminal_text(story, &report, again));
        if outcome.rounds > 1 && story.verdict == Verdict::Holds {
            outln!("  The steps ran in {} rounds.", outcome.rounds);
        }
        if let (Some((verdict, guarantee)), Some(false)) = (self.expect, outcome.as_expected) {
            let guarantee = guarantee.map_or_else(String::new, |name| format!(":{name}"));
            outln!(
                "  This run does not meet --expect {}{guarantee}.",
                verdict.name()
            );
        }
        // A violation has already said whether it is known.
        if let Some(stated) = &outcome.expected
            && stated.verdict == ExpectedVerdict::Violated
            && story.verdict == Verdict::Holds
        {
            let note = format!("A violation was expected, because {}.", stated.because);
            outln!("  {}", reports::wrap_words(&note, 78).join("\n  "));
        }
    }
}

/// A key that is equal for runs whose results differ only in numbers, such as times and members.
fn kind_of_result(outcome: &Outcome, story: &reports::Story) -> String {
    let details = if story.verdict == Verdict::Holds {
        let changed: String = story.changed.iter().map(|change| &*change.rule).collect();
        story.not_covered.join("") + &changed
    } else {
        story.sentence.clone()
    };
    let details = details.replace(|char: char| char.is_ascii_digit(), "");
    format!(
        "{} {} {} {details}",
        outcome.scenario, outcome.exit, story.fix
    )
}

/// A run's JSON object for `--json` and `summary.json`. Its `verdict` and `dir` are never null, unlike in gauntlet's
/// other files.
fn line(outcome: &Outcome) -> Value {
    let mut line = serde_json::json!(outcome);
    line["verdict"] = outcome.verdict_name().into();
    if outcome.dir.is_none() {
        line["dir"] = "".into();
    }
    if let Some(fields) = line.as_object_mut() {
        fields.remove("shown");
        let why = fields.remove("why");
        fields.extend(why.map(|why| ("error".to_owned(), why)));
    }
    line
}

fn lines(outcomes: &[Outcome]) -> Vec<Value> {
    outcomes.iter().map(line).collect()
}

/// Counts the runs by verdict. Returns an empty string for a single run.
fn tally(outcomes: &[Outcome]) -> String {
    use std::fmt::Write as _;
    if outcomes.len() < 2 {
        return String::new();
    }
    let mut text = String::from("\n");
    for runs in outcomes.chunk_by(|run, next| run.scenario == next.scenario) {
        let (mut verdicts, mut broken) = (BTreeMap::new(), BTreeMap::new());
        for run in runs {
            *verdicts.entry(run.verdict_name()).or_insert(0) += 1;
            for guarantee in &run.broken {
                *broken.entry(guarantee.name()).or_insert(0) += 1;
            }
        }
        let verdicts = verdicts
            .iter()
            .map(|(name, count)| format!("{name} {count}"));
        let _ = writeln!(
            text,
            "{}: {} of {} runs; median time to verdict {:.1} s",
            runs[0].scenario,
            verdicts.collect::<Vec<_>>().join(", "),
            runs.len(),
            median(runs.iter().map(|run| run.time_to_verdict_ms)) as f64 / 1000.0
        );
        let broken: Vec<_> = broken
            .iter()
            .map(|(guarantee, count)| format!("{guarantee} in {count}"))
            .collect();
        if !broken.is_empty() {
            let _ = writeln!(text, "  Violated: {}", broken.join(", "));
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_need_a_unit() {
        assert_eq!(duration("1500ms"), Ok(Duration::from_millis(1500)));
        assert_eq!(duration("2m"), Ok(Duration::from_secs(120)));
        assert!(duration("5").is_err());
        assert!(duration("s").is_err());
    }

    #[test]
    fn expectations_name_a_guarantee_that_exists() {
        assert_eq!(expectation("holds"), Ok((Verdict::Holds, None)));
        assert_eq!(
            expectation("violated:linearizable"),
            Ok((Verdict::Violated, Some(Guarantee::Linearizable)))
        );
        assert!(
            expectation("violated:nonsense")
                .unwrap_err()
                .contains("converges")
        );
        assert!(expectation("broken").is_err());
    }
}
