//! `gauntlet test`.

use std::path::PathBuf;
use std::time::Duration;

use crate::tester::envtest;
use crate::tester::envtest::WrappedCommand;
use crate::tester::{JudgedRun, TestOptions};
use checker::verdict::Exit;
use clap::{Args as ClapArgs, FromArgMatches as _};
use humantime::format_duration;
use reports::test_result::{CommandEnd, TestResult};
use runner::campaign::random_seed;
use runner::subject::EMBEDDED;
use runner::system::console::{errln, out_painted, outln};

use super::run::duration;
use crate::cli::conclusion::{Conclusion, Coverage};

pub(super) const EXAMPLES: &str = "\
Examples:
  gauntlet test clients --store etcd@3.6.17 -- go test -count=1 ./...
  gauntlet test partitions -- ./integration-tests --etcd {endpoints}
  gauntlet test --envtest -- go test -count=1 ./...

Your command runs without faults first, and then with the scenario's faults, each time on a new cluster. It is \
repeated if it is too short to meet them. It finds the cluster through ETCD_ENDPOINTS, ETCDCTL_ENDPOINTS or \
{endpoints}, and can request faults with `gauntlet fault`. Its requests are recorded and checked, but not \
modified.

Exit codes: 0 your command passed under faults, 6 it failed or timed out, 1, 3 or 5 the store is at fault, 2 \
no request met a fault (with --strict: or a check for mistakes was skipped), 4 it sent no requests.";

const DEFAULT_TIME: &str = "30m";
const DEFAULT_OUT: &str = "runs";

#[derive(Debug, ClapArgs)]
pub(super) struct Args {
    /// The scenario that defines the cluster and the faults, such as `clients`. Its own traffic is not sent [default:
    /// random-kills, unless your command requests faults].
    pub(super) scenario: Option<String>,
    /// The store, as for `gauntlet run`.
    #[arg(long, default_value = EMBEDDED)]
    pub(super) store: String,
    /// Seed for the faults [default: random, and printed].
    #[arg(long)]
    seed: Option<u64>,
    /// Time after which no further faults are injected.
    #[arg(long = "for", alias = "time", value_name = "TIME", default_value = DEFAULT_TIME, value_parser = duration)]
    time: Duration,
    /// Minimum delay before the first fault. Faults also wait for your command's first request.
    #[arg(long, value_name = "TIME", default_value = "0s", value_parser = duration)]
    after: Duration,
    /// Stop your command after this time: SIGTERM first, then SIGKILL [default: 1h without faults; with faults, 3m more
    /// than ten times what it took without].
    #[arg(long, value_name = "TIME", value_parser = timeout)]
    timeout: Option<Duration>,
    /// Record actual values instead of hashes.
    #[arg(long)]
    values: bool,
    /// Also fail on client mistakes, such as a write that took effect twice or a watch that missed events. The
    /// test is inconclusive if a check for them was skipped.
    #[arg(long)]
    strict: bool,
    /// Print the result as one JSON object. Your command's output goes to standard error.
    #[arg(long)]
    pub(super) json: bool,
    /// Parent directory for run directories.
    #[arg(long, default_value = DEFAULT_OUT)]
    pub(super) out: PathBuf,
    /// For tests that start etcd themselves: replace `etcd` in PATH and TEST_ASSET_ETCD. Without a command, print the
    /// path of the replacement.
    #[arg(long)]
    envtest: bool,
    /// Act as that replacement. The remaining arguments are etcd's flags.
    #[arg(long, hide = true)]
    as_etcd: bool,
    /// Your command.
    #[arg(last = true, required_unless_present_any = ["envtest", "as_etcd"], value_name = "COMMAND")]
    pub(super) command: Vec<String>,
}

fn timeout(text: &str) -> Result<Duration, String> {
    let limit = duration(text)?;
    if limit.is_zero() {
        return Err("must be greater than zero".into());
    }
    Ok(limit)
}

pub(super) fn main(args: &Args) -> anyhow::Result<Conclusion> {
    if let Some(scenario) = &args.scenario {
        // Prints the warnings about the file.
        super::scenario(scenario)?;
    }
    let options = args.options();
    if args.as_etcd {
        return act_as_etcd(&options, &args.command);
    }
    if args.command.is_empty() {
        outln!(
            "{}",
            envtest::install_program(&options, args.seed.is_some())?.display()
        );
        return Ok(Conclusion::DONE);
    }
    let judged = match args.run()? {
        WrappedCommand::Judged(judged) => judged,
        WrappedCommand::NoCluster(end) => {
            return Ok(conclude_without_cluster(&end).json(args.json));
        }
    };
    if args.json {
        outln!("{}", serde_json::to_string(&judged.result)?);
    } else {
        print_result(&judged);
    }
    Ok(conclude(&judged.result).json(args.json))
}

pub(super) fn print_result(judged: &JudgedRun) {
    outln!();
    out_painted(&reports::terminal_text(
        &judged.story,
        &report_path(judged),
        &judged.result.again,
    ));
}

impl Args {
    /// Parses the command line that a run stores. `None` unless it is a test with a command.
    pub(super) fn parse_stored(line: &str) -> Option<Self> {
        let words = shlex::split(line.strip_prefix("gauntlet test ")?)?;
        let parser = Self::augment_args(clap::Command::new("test").no_binary_name(true));
        let args = Self::from_arg_matches(&parser.try_get_matches_from(words).ok()?).ok()?;
        (!args.as_etcd && !args.command.is_empty()).then_some(args)
    }

    /// Tests the user's command, and prints a line for each run.
    pub(super) fn run(&self) -> anyhow::Result<WrappedCommand> {
        let options = self.options();
        let progress = |line: String| {
            if self.json {
                errln!("{line}")
            } else {
                outln!("{line}")
            }
        };
        progress(format!("{}, seed {}", self.store, options.seed));
        if self.envtest {
            return envtest::wrap_command(&options);
        }
        let judged = crate::tester::run_command(&options, |run, has_faults| {
            let label = if has_faults {
                "with faults"
            } else {
                "first run"
            };
            progress(format!("  {label:<12} {run}"));
        })?;
        Ok(WrappedCommand::Judged(Box::new(judged)))
    }

    fn options(&self) -> TestOptions {
        TestOptions {
            scenario: self.scenario.clone(),
            store: self.store.clone(),
            seed: self.seed.unwrap_or_else(random_seed),
            time: self.time,
            after: self.after,
            timeout: self.timeout,
            values: self.values,
            strict: self.strict,
            out: self.out.clone(),
            reserve_stdout: self.json,
            arguments: self.arguments(),
            command: if self.as_etcd {
                Vec::new()
            } else {
                self.command.clone()
            },
        }
    }

    /// The arguments that repeat this test, without the seed and the command.
    fn arguments(&self) -> Vec<String> {
        let text = |time: Duration| format_duration(time).to_string().replace(' ', "");
        let unless = |value: String, default: &str| Some(value).filter(|value| value != default);
        let values = [
            ("--store", Some(super::exact_or_unchanged(&self.store))),
            ("--for", unless(text(self.time), DEFAULT_TIME)),
            ("--after", unless(text(self.after), "0s")),
            ("--timeout", self.timeout.map(text)),
            ("--out", unless(self.out.display().to_string(), DEFAULT_OUT)),
        ];
        let switches = [
            ("--values", self.values),
            ("--strict", self.strict),
            ("--envtest", self.envtest || self.as_etcd),
        ];
        let values = values
            .into_iter()
            .filter_map(|(flag, value)| Some([flag.to_owned(), value?]));
        let switches = switches
            .into_iter()
            .filter(|(_, is_set)| *is_set)
            .map(|(flag, _)| flag.to_owned());
        self.scenario
            .iter()
            .cloned()
            .chain(values.flatten())
            .chain(switches)
            .collect()
    }
}

/// Stands in for the `etcd` binary that a test fixture starts. Logs to standard error, as etcd does.
fn act_as_etcd(options: &TestOptions, flags: &[String]) -> anyhow::Result<Conclusion> {
    let judged = envtest::serve(options, flags, |addresses| {
        // Fixtures wait for these lines of etcd's log.
        errln!(r#"{{"level":"info","msg":"ready to serve client requests"}}"#);
        for address in addresses {
            let message = "serving client traffic insecurely; this is strongly discouraged!";
            errln!(r#"{{"level":"info","msg":"{message}","address":"{address}"}}"#);
        }
    })?;
    if envtest::is_wrapped() {
        // A fixture may fail its test if etcd's exit code is not 0.
        return Ok(Conclusion::DONE);
    }
    let text = reports::terminal_text(&judged.story, &report_path(&judged), &judged.result.again);
    errln!("gauntlet: {}", text.text(false).trim_end());
    // Standard output is etcd's, which writes nothing there.
    Ok(conclude(&judged.result).json(true))
}

fn report_path(judged: &JudgedRun) -> String {
    runner::system::console::short_path(&judged.dir)
        .join("report.html")
        .display()
        .to_string()
}

fn conclude(result: &TestResult) -> Conclusion {
    let requests: u64 = result.runs().map(|run| run.requests).sum();
    let in_faults: u64 = result.runs().map(|run| run.requests_in_faults).sum();
    let faults: usize = result.runs().map(|run| run.faults.len()).sum();
    // A known bug of the store is reported whether or not a fault was met.
    Conclusion::new(Exit::of(result.exit), Coverage::any(requests, "request(s)"))
        .and(Coverage::any(in_faults, "request(s) during a fault"))
        .and(Coverage::any(faults, "fault(s)"))
}

fn conclude_without_cluster(end: &CommandEnd) -> Conclusion {
    errln!(
        "gauntlet: your command {end}, and started no etcd through PATH or TEST_ASSET_ETCD. envtest ignores both if \
         DownloadBinaryAssets is set."
    );
    Conclusion::failure(match end {
        CommandEnd::Exited { code: 0 } => Exit::NothingRan,
        CommandEnd::Interrupted { .. } => Exit::Inconclusive,
        _ => Exit::CommandFailed,
    })
}
