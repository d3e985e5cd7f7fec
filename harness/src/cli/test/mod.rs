//! `gauntlet test`.

mod envtest;

use std::path::PathBuf;
use std::time::Duration;

use checker::verdict::Exit;
use clap::Args as ClapArgs;
use failpoints::process::ExitStatus;
use reports::{FaultExposure, Story};
use runner::campaign::{Cell, PreparedRun, create_output_dir, random_seed, resolve};
use runner::run::progress::Progress;
use runner::run::{RunOptions, judging, put_away, runtime};
use runner::subject::EMBEDDED;
use runner::system::console::{errln, out_painted, outln};
use runner::system::signals;
use runner::system::usage::usage;
use runner::tap::drive::{ClientOutcome, Driver, drive};
use scenarios::plan::Plan;

use super::run::duration;
use crate::cli::conclusion::{Conclusion, Coverage};

pub(super) const EXAMPLES: &str = "\
Examples:
  gauntlet test --store etcd@3.6.17 -- go test -count=1 ./...
  gauntlet test partitions -- ./integration-tests --etcd {endpoints}
  TEST_ASSET_ETCD=\"$(gauntlet test --envtest)\" go test -count=1 ./...

Your command runs twice, to completion: first against an undisturbed cluster, then with the scenario's faults.
It finds the cluster through ETCD_ENDPOINTS, ETCDCTL_ENDPOINTS or {endpoints}. Its requests are recorded and checked,
but not modified. Values are recorded as hashes.

Exit codes: 0 your command passed and every guarantee holds, 6 it failed although every guarantee holds, 1 or 5 the
store violated a guarantee, 2 inconclusive (for example, no request overlapped a fault), 4 it sent no requests.";

/// The maximum number of requests or observations printed per list.
const SHOWN: usize = 5;

#[derive(Debug, ClapArgs)]
pub(super) struct Args {
    /// The scenario that defines the cluster and the faults. Its own traffic is not sent.
    #[arg(default_value = "random-kills")]
    scenario: String,
    /// The store, as for `gauntlet run`.
    #[arg(long, default_value = EMBEDDED)]
    store: String,
    /// Seed for the faults [default: random, and printed].
    #[arg(long)]
    seed: Option<u64>,
    /// Time after which no further faults are injected.
    #[arg(long, default_value = "30m", value_parser = duration)]
    time: Duration,
    /// Delay before the first fault, for commands that are slow to start.
    #[arg(long, value_name = "TIME", default_value = "0s", value_parser = duration)]
    after: Duration,
    /// Record actual values instead of hashes.
    #[arg(long)]
    values: bool,
    /// Also fail on client mistakes, such as a write that is sent twice or a watch that misses events.
    #[arg(long)]
    strict: bool,
    /// Parent directory for run directories.
    #[arg(long, default_value = "runs")]
    out: PathBuf,
    /// Print the path of a program that controller-runtime's envtest can start in place of etcd, through TEST_ASSET_ETCD.
    #[arg(long, conflicts_with = "command")]
    envtest: bool,
    /// Act as that program. The remaining arguments are etcd's flags.
    #[arg(long, hide = true)]
    as_etcd: bool,
    /// Your command.
    #[arg(
        last = true,
        required_unless_present = "envtest",
        value_name = "COMMAND"
    )]
    command: Vec<String>,
}

pub(super) fn main(args: &Args) -> anyhow::Result<Conclusion> {
    if args.envtest {
        return envtest::write(args);
    }
    if args.as_etcd {
        return envtest::serve(args);
    }
    signals::install_handlers();
    let seed = args.seed.unwrap_or_else(random_seed);
    let ready = args.ready(seed)?;
    let (plan, options) = (&ready.plan, &ready.options);
    let members = plan.cluster.members;
    outln!(
        "{}, {members} members, seed {seed}. Your command runs undisturbed first, then with the faults of {}.",
        args.store,
        args.scenario
    );
    let driver = Driver::Command {
        words: args.command.clone(),
        values: args.values,
        calm: args.after,
    };
    let calm = Plan {
        steps: Vec::new(),
        rounds: Vec::new(),
        ..plan.clone()
    };
    let calm = ClientRun::of(&calm, options, &driver)?;
    outln!("  undisturbed  {}", calm.words());
    if calm.client.status != ExitStatus::Code(0) {
        outln!("  It fails on an undisturbed cluster: no fault was injected.");
        calm.report(args, seed);
        return Ok(Conclusion::failure(calm.exit(args.strict)));
    }
    let tested = ClientRun::of(plan, options, &driver)?;
    let met_fault = tested.exposure.requests;
    outln!("  disturbed    {}; {met_fault} met a fault", tested.words());
    // The store may have violated a guarantee in the first run only.
    if matches!(calm.judged, Exit::Violated | Exit::Known) {
        calm.report(args, seed);
    }
    tested.report(args, seed);
    Ok(tested.conclude(calm.exit(false).merge(tested.exit(args.strict))))
}

impl Args {
    /// The scenario's plan without its own clients.
    fn ready(&self, seed: u64) -> anyhow::Result<PreparedRun> {
        let scenario = super::scenario(&self.scenario)?;
        let subject = resolve(&self.store, &[])?;
        let out = create_output_dir(&self.out)?;
        let mut cell = Cell::new(&scenario, &subject, seed, &out);
        cell.overrides.time_ms = Some(u64::try_from(self.time.as_millis())?);
        let mut ready = cell.prepare()?;
        if !ready.missing.is_empty() {
            let missing = ready.missing.join("; ");
            return Err(usage(format!("{} cannot run: {missing}", self.scenario)));
        }
        ready.options.private = true;
        let plan = &mut ready.plan;
        if plan.cluster.tls || plan.auth.is_some() {
            return Err(usage(format!(
                "{} has TLS or users, for which your command has no credentials: choose another scenario",
                self.scenario
            )));
        }
        "test".clone_into(&mut plan.scenario);
        plan.title = if self.as_etcd {
            "A test's etcd".into()
        } else {
            self.command.join(" ")
        };
        // Keep one client in the plan to represent the command, so that a run without any response is inconclusive.
        plan.traffic.clients.truncate(1);
        plan.traffic.watchers.clear();
        plan.traffic.preload_keys = 0;
        plan.cluster.client_proxies = true;
        plan.tests.clear();
        plan.expect.clear();
        Ok(ready)
    }

    fn again(&self, seed: u64) -> String {
        let words = ["test", &self.scenario, "--store", &self.store];
        let words = shlex::try_join(words).unwrap_or_default();
        let command = self.command.iter().map(String::as_str);
        let command = shlex::try_join(command).unwrap_or_default();
        format!("gauntlet {words} --seed {seed} -- {command}")
    }
}

/// A finished run whose traffic came from external clients.
struct ClientRun {
    client: ClientOutcome,
    dir: PathBuf,
    judged: Exit,
    story: Story,
    /// Whether the plan has steps, which the undisturbed run does not.
    has_steps: bool,
    exposure: FaultExposure,
}

impl ClientRun {
    fn of(plan: &Plan, options: &RunOptions, driver: &Driver) -> anyhow::Result<Self> {
        let progress = Progress::new("", true);
        // Proxying and recording are faster on one worker thread than on two that keep waking each other.
        let driven = runtime(1)?.block_on(drive(plan, options, driver, &progress))?;
        let (judgement, story) = judging::judge_and_write(&driven.dir, true)?;
        put_away(&driven.dir, options, judgement.verdict)?;
        Ok(Self {
            has_steps: !plan.steps.is_empty(),
            exposure: judging::fault_exposure(&driven.dir)?,
            client: driven.result,
            dir: driven.dir,
            judged: Exit::of(judgement.exit),
            story,
        })
    }

    fn asked(&self) -> u64 {
        let conduct = &self.client.conduct;
        conduct.answered + conduct.unanswered.0 + conduct.refused.0
    }

    fn words(&self) -> String {
        let took = self.client.took.as_secs_f64();
        let requests = self.asked();
        match self.client.status {
            ExitStatus::Code(0) => format!("passed in {took:.1} s, {requests} requests"),
            status => format!("failed in {took:.1} s ({status}), {requests} requests"),
        }
    }

    /// Combines the command's exit status with the verdict on the store.
    fn exit(&self, strict: bool) -> Exit {
        let failed = self.client.status != ExitStatus::Code(0)
            || strict && !self.client.conduct.observations().is_empty();
        let asked_nothing = self.asked() == 0 && self.client.unrecorded.is_none();
        match self.judged {
            Exit::Violated | Exit::Known => self.judged,
            _ if asked_nothing => Exit::NothingRan,
            Exit::Holds if failed => Exit::CommandFailed,
            judged => judged,
        }
    }

    /// A pass needs requests that met a fault.
    fn conclude(&self, exit: Exit) -> Conclusion {
        let FaultExposure { faults, requests } = self.exposure;
        Conclusion::new(exit, Coverage::some(self.asked(), "request(s)"))
            .and(Coverage::some(requests, "request(s) during a fault"))
            .and(Coverage::any(faults, "fault(s) with a request in flight"))
    }

    fn report(&self, args: &Args, seed: u64) {
        let conduct = &self.client.conduct;
        if self.asked() == 0 {
            outln!("  Your command sent no requests to this cluster. Does it use ETCD_ENDPOINTS?");
        }
        let list = |what: &str, (count, first): &(u64, Vec<String>)| {
            if *count > 0 {
                outln!("  {count} {what}:");
                first.iter().take(SHOWN).for_each(|l| outln!("    {l}"));
            }
        };
        if self.client.status != ExitStatus::Code(0) {
            list("requests without a response", &conduct.unanswered);
            list("requests rejected", &conduct.refused);
        }
        let observations = conduct.observations();
        list(
            "things that your clients should not do",
            &(observations.len() as u64, observations),
        );
        if let Some(why) = self.client.unrecorded {
            outln!("  The recording is incomplete: {why}.");
        }
        let report = self.dir.join("report.html").display().to_string();
        if self.has_steps && self.exposure.requests == 0 && self.judged == Exit::Holds {
            outln!(
                "? No request met a fault. Keep your command sending requests for longer, or lower --after."
            );
            return outln!("\n  Report     {report}");
        }
        out_painted(&reports::terminal_text(
            &self.story,
            &report,
            &args.again(seed),
        ));
    }

    /// Prints the result to standard error, since envtest users see only the log.
    fn log(&self) {
        let report = self.dir.join("report.html");
        errln!("gauntlet: {} ({})", self.story.sentence, report.display());
    }
}
