//! `gauntlet test`.

mod drive;
mod envtest;

use std::path::PathBuf;
use std::time::Duration;

use checker::verdict::Exit;
use clap::Args as ClapArgs;
use failpoints::process::ExitStatus;
use reports::{FaultExposure, Story};
use scenarios::plan::Plan;

use self::drive::{ClientOutcome, Driver, drive};
use super::campaign::{Cell, Ready, drawn_seed, made};
use super::run::duration;
use super::{resolve, usage};
use crate::conclusion::{Conclusion, Coverage};
use crate::console::{errln, out_painted, outln};
use crate::progress::Progress;
use crate::run::{RunOptions, put_away, runtime};
use crate::subject::EMBEDDED;
use crate::{judging, signals};

pub(super) const EXAMPLES: &str = "\
Examples:
  gauntlet test --store etcd@3.6.17 -- go test -count=1 ./...
  gauntlet test partitions -- ./integration-tests --etcd {endpoints}
  TEST_ASSET_ETCD=\"$(gauntlet test --envtest)\" go test -count=1 ./...

First your command runs on an undisturbed cluster, then on one with the scenario's faults, for as long as it takes.
It finds the cluster by ETCD_ENDPOINTS, ETCDCTL_ENDPOINTS or {endpoints}. Its requests are recorded and judged; they
are not changed. Values are recorded as hashes.

Exit codes: 0 it passed and every guarantee holds, 6 it failed though they hold, 1 and 5 the store violated
one, 2 inconclusive (for example, no request met a fault), 4 it sent no requests.";

/// Requests and observations that are shown.
const SHOWN: usize = 5;

#[derive(Debug, ClapArgs)]
pub(super) struct Args {
    /// The scenario that cluster and faults are of; its own traffic is left out.
    #[arg(default_value = "random-kills")]
    scenario: String,
    /// The store, as `gauntlet run` takes it.
    #[arg(long, default_value = EMBEDDED)]
    store: String,
    /// The seed of the faults. Drawn and printed when not given.
    #[arg(long)]
    seed: Option<u64>,
    /// Time after which no further faults are injected.
    #[arg(long, default_value = "30m", value_parser = duration)]
    time: Duration,
    /// Time before the first fault, for commands that take long to begin.
    #[arg(long, value_name = "TIME", default_value = "0s", value_parser = duration)]
    after: Duration,
    /// Record values as they are.
    #[arg(long)]
    values: bool,
    /// Fail for what your clients do wrong, too: a write that is sent twice, a watch that misses events.
    #[arg(long)]
    strict: bool,
    /// Directory that run directories go to.
    #[arg(long, default_value = "runs")]
    out: PathBuf,
    /// Print the path of a program that controller-runtime's tests can start as etcd, by TEST_ASSET_ETCD.
    #[arg(long, conflicts_with = "command")]
    envtest: bool,
    /// Be that program: the rest are etcd's flags.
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
    let seed = args.seed.unwrap_or_else(drawn_seed);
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
    let calm = Tested::of(&calm, options, &driver)?;
    outln!("  undisturbed  {}", calm.words());
    if calm.client.status != ExitStatus::Code(0) {
        outln!("  It fails on a cluster that nothing happens to: no fault was injected.");
        calm.report(args, seed);
        return Ok(Conclusion::failure(calm.exit(args.strict)));
    }
    let tested = Tested::of(plan, options, &driver)?;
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
    fn ready(&self, seed: u64) -> anyhow::Result<Ready> {
        let scenario = super::scenario(&self.scenario)?;
        let subject = resolve(&self.store, &[])?;
        let out = made(&self.out)?;
        let mut cell = Cell::new(&scenario, &subject, seed, &out);
        cell.overrides.time_ms = Some(u64::try_from(self.time.as_millis())?);
        let mut ready = cell.draw()?;
        if !ready.missing.is_empty() {
            let missing = ready.missing.join("; ");
            return Err(usage(format!("{} cannot run: {missing}", self.scenario)));
        }
        ready.options.private = true;
        let plan = &mut ready.plan;
        if plan.cluster.tls || plan.auth.is_some() {
            return Err(usage(format!(
                "{} has TLS or users, which your command knows nothing of: choose another scenario",
                self.scenario
            )));
        }
        "test".clone_into(&mut plan.scenario);
        plan.title = match self.as_etcd {
            true => "A test's etcd".into(),
            false => self.command.join(" "),
        };
        // One stands for yours: a run in which nobody was answered says nothing.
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

/// A run whose clients were somebody else's.
struct Tested {
    client: ClientOutcome,
    dir: PathBuf,
    judged: Exit,
    story: Story,
    /// Whether the plan has steps, which the undisturbed run does not.
    has_steps: bool,
    exposure: FaultExposure,
}

impl Tested {
    fn of(plan: &Plan, options: &RunOptions, driver: &Driver) -> anyhow::Result<Self> {
        let progress = Progress::new("", true);
        // What only carries and records others' requests is done sooner by one worker than by two that wake each other.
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

    /// Two facts: how the command ended, and whether the store met its guarantees.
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
            outln!("  Your command asked this cluster nothing. Does it use ETCD_ENDPOINTS?");
        }
        let list = |what: &str, (count, first): &(u64, Vec<String>)| {
            if *count > 0 {
                outln!("  {count} {what}:");
                first.iter().take(SHOWN).for_each(|one| outln!("    {one}"));
            }
        };
        if self.client.status != ExitStatus::Code(0) {
            list("requests without an answer", &conduct.unanswered);
            list("requests refused", &conduct.refused);
        }
        let observations = conduct.observations();
        list(
            "things that your clients should not do",
            &(observations.len() as u64, observations),
        );
        if let Some(why) = self.client.unrecorded {
            outln!("  Not all was recorded: {why}.");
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

    /// For those who read logs alone.
    fn log(&self) {
        let report = self.dir.join("report.html");
        errln!("gauntlet: {} ({})", self.story.sentence, report.display());
    }
}
