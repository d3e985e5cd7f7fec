//! The settings of a test, and the plan and command line that follow from them.

use std::path::PathBuf;
use std::time::Duration;

use reports::quoted;
use reports::test_result::TestRecord;
use runner::campaign::{Cell, PreparedRun, create_output_dir, resolve};
use runner::system::usage::usage;
use scenarios::plan::{Network, StoreKind};
use scenarios::swarm::CHOICES;

use crate::tester::passwords;

pub(crate) const DEFAULT_SCENARIO: &str = "random-kills";

#[derive(Clone, Debug)]
pub(crate) struct TestOptions {
    /// The scenario to run. `None` selects [`DEFAULT_SCENARIO`], unless the test command requests faults itself.
    pub scenario: Option<String>,
    pub store: String,
    pub seed: u64,
    /// The time after which no round of faults starts.
    pub time: Duration,
    /// The minimum time from the start of the user's test command to the scenario's first step.
    pub after: Duration,
    /// The time limit of each execution of the user's test command. `None` selects a default.
    pub timeout: Option<Duration>,
    /// Record values instead of their hashes.
    pub values: bool,
    /// Whether findings about the behaviour of the user's clients fail the test.
    pub strict: bool,
    pub out: PathBuf,
    /// Send the test command's standard output to standard error.
    pub reserve_stdout: bool,
    /// The arguments of `gauntlet test` that reproduce these options, except for the seed.
    pub arguments: Vec<String>,
    pub command: Vec<String>,
}

/// The scenario name in the plans of `gauntlet test`, and so the directory of its runs.
pub(super) const TEST_SCENARIO: &str = "test";

/// Up to this time a plan lists all rounds, so that the faults that a test requests are numbered right after them.
const LISTED_TIME_MAX: Duration = Duration::from_secs(30 * 60);

impl TestOptions {
    pub(crate) fn scenario_name(&self) -> &str {
        self.scenario.as_deref().unwrap_or(DEFAULT_SCENARIO)
    }

    /// Generates the scenario's plan without gauntlet's own clients, since the user's test command sends the traffic.
    pub(crate) fn prepare(&self) -> anyhow::Result<PreparedRun> {
        let name = self.scenario_name();
        let scenario = scenarios::find(name)?;
        let subject = resolve(&self.store, &[])?;
        let out = create_output_dir(&self.out)?;
        let mut cell = Cell::new(&scenario, &subject, self.seed, &out);
        cell.overrides.time_ms = Some(u64::try_from(self.time.as_millis())?);
        // The user has asked for the nemesis alone.
        if scenario.combination().is_some() {
            cell.overrides.set.push((CHOICES.into(), String::new()));
        }
        let mut prepared = cell.prepare()?;
        if !prepared.missing.is_empty() {
            let missing = prepared.missing.join("; ");
            return Err(usage(format!("{name} cannot run: {missing}")));
        }
        prepared.options.private = true;
        let plan = &mut prepared.plan;
        if plan.cluster.tls {
            return Err(usage(format!(
                "{name} uses TLS, and the test command's requests cannot be recorded over TLS: choose a scenario without it"
            )));
        }
        if self.time <= LISTED_TIME_MAX {
            plan.list_all_rounds()?;
        }
        plan.external_clients = true;
        TEST_SCENARIO.clone_into(&mut plan.scenario);
        // The plan is written before the test command has revealed its passwords, so it omits the command line.
        plan.title = format!("External clients, with the faults of {}", scenario.name);
        // One client stands for the test command, so that a run without any response is inconclusive.
        plan.traffic.clients.truncate(1);
        plan.traffic.watchers.clear();
        plan.traffic.preload_keys = 0;
        plan.traffic.preload_leases = 0;
        plan.tests.clear();
        plan.expect.clear();
        // The test command may request network faults. A `cmd:` or `cmd-file:` store may not support peer proxies.
        plan.cluster.client_proxies = true;
        plan.cluster.peer_proxies |=
            plan.cluster.network == Network::Proxies && plan.store.kind != StoreKind::Command;
        Ok(prepared)
    }

    /// Starts the record of a run. `known_passwords` are masked, and so is whatever looks like a password.
    pub(crate) fn record(&self, known_passwords: &[String]) -> TestRecord {
        let command = join(&passwords::mask(&self.command, known_passwords));
        let mut again = format!("gauntlet test {}", join(&self.arguments));
        again = format!("{} --seed {}", again.trim_end(), self.seed);
        if !command.is_empty() {
            again = format!("{again} -- {command}");
        }
        TestRecord {
            command,
            scenario: self.scenario_name().to_owned(),
            again,
            strict: self.strict,
            ..TestRecord::default()
        }
    }
}

/// Joins words into a shell command.
pub(crate) fn join(words: &[String]) -> String {
    Vec::from_iter(words.iter().map(|word| quoted(word))).join(" ")
}
