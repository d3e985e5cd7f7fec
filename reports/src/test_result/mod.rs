//! The result of `gauntlet test`: whether the user's command passed, and whether the store kept its guarantees.
//!
//! A [`TestRecord`] in the run directory holds what the history cannot show. The [`TestResult`] is derived from both,
//! so that `test`, `check` and `report` agree.

mod derive;
mod junit;
pub(crate) mod text;

use std::fmt;

use checker::harm::{Baseline, ClientFinding};
use checker::history::words::count;
use checker::verdict::{Exit, Judgement, Verdict};
use serde::{Deserialize, Serialize};

pub use self::junit::junit;
pub use crate::suite::junit::FILE as JUNIT_FILE;
use crate::{Story, clock};

/// The key in a judgement's `options` that preserves the exit code of the store's checks, after the exit code of
/// `gauntlet test` has replaced it.
const STORE_EXIT: &str = "store_exit";

/// The prefix that distinguishes the title of a note, which does not affect the outcome, from that of a finding.
pub(crate) const NOTE_PREFIX: &str = "Note: ";

/// What `gauntlet test` knows about a run besides its history: `test.json`.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub struct TestRecord {
    /// The command line, with passwords masked. Empty if the clients were not started by gauntlet.
    pub command: String,
    /// The scenario as passed on the command line. Empty if the only faults were those that the user's command
    /// requested.
    pub scenario: String,
    /// The command line that repeats the whole test.
    pub again: String,
    pub end: CommandEnd,
    /// When the command started, in nanoseconds since the start of the run.
    pub started_at: u64,
    /// When the user's command exited or was told to stop, in nanoseconds since the start of the run.
    pub ended_at: u64,
    /// Whether this is the baseline run, which has no faults. If it passes, a run with faults follows.
    pub is_baseline: bool,
    /// Whether the user's tests started the cluster through a fixture that they run in place of etcd.
    pub is_fixture: bool,
    /// Whether findings about the behaviour of the command's clients fail the test (`--strict`).
    pub strict: bool,
    /// The names of the command's processes when it was told to stop.
    pub processes: Vec<String>,
    /// Why faults of the scenario were omitted.
    pub omitted: Vec<String>,
    /// The watches and leased keys that the user's command kept in its run without faults, and so presumably means to
    /// keep. Empty in that run itself.
    pub baseline: Baseline,
    /// The other runs of the same test.
    pub other_runs: Vec<TestRun>,
}

/// How the user's command ended.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(tag = "how", rename_all = "snake_case")]
pub enum CommandEnd {
    Exited {
        code: i32,
    },
    Signalled {
        signal: String,
    },
    /// gauntlet stopped the command at the time limit.
    TimedOut {
        limit_ms: u64,
    },
    /// gauntlet received a signal and stopped the command.
    Interrupted {
        signal: String,
    },
    /// gauntlet did not start a command; it only served clients that were started elsewhere.
    #[default]
    Unknown,
}

impl fmt::Display for CommandEnd {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Exited { code: 0 } => f.write_str("passed"),
            Self::Exited { code } => write!(f, "failed with exit code {code}"),
            Self::Signalled { signal } => write!(f, "was killed by {signal}"),
            Self::TimedOut { limit_ms } => {
                write!(f, "did not finish within {:.1} s", *limit_ms as f64 / 1e3)
            }
            Self::Interrupted { signal } => write!(f, "was interrupted by {signal}"),
            Self::Unknown => f.write_str("ran"),
        }
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum TestOutcome {
    Passed,
    Failed,
    TimedOut,
    /// The command passed, but `--strict` is set and there are findings about its clients.
    ClientFindings,
    NoFaultMet,
    NoRequests,
    Interrupted,
    /// The command passed, but `--strict` is set and a check of its clients was skipped.
    ChecksSkipped,
}

impl TestOutcome {
    /// The exit code for this outcome, provided that the store did not violate a guarantee or fail to recover.
    fn exit(self) -> Exit {
        match self {
            Self::Passed => Exit::Holds,
            Self::Failed | Self::TimedOut | Self::ClientFindings => Exit::CommandFailed,
            Self::NoFaultMet | Self::Interrupted | Self::ChecksSkipped => Exit::Inconclusive,
            Self::NoRequests => Exit::NothingRan,
        }
    }

    pub fn is_failure(self) -> bool {
        self.exit() == Exit::CommandFailed
    }

    pub(crate) fn symbol(self) -> &'static str {
        match self.exit() {
            Exit::Holds => "✓",
            Exit::CommandFailed => "✕",
            _ => "?",
        }
    }
}

/// A fault that may have affected the user's command: a request was in flight during the fault, or the fault began
/// while a command that failed was running.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MetFault {
    pub action: String,
    pub members: Vec<String>,
    /// When the fault started, in nanoseconds since the start of the run.
    pub at: u64,
    /// The number of client requests that were in flight during the fault.
    pub requests: u64,
    /// Whether the user's command requested this fault, rather than the scenario.
    pub requested: bool,
    /// For a fault that targets clients, a description of the effect that it was verified to have. Otherwise empty.
    pub effect: String,
}

impl fmt::Display for MetFault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.action.replace('_', " "))?;
        self.members
            .iter()
            .try_for_each(|member| write!(f, " {member}"))?;
        if self.requested {
            f.write_str(" (requested)")?;
        }
        if !self.effect.is_empty() {
            write!(f, ": {}", self.effect)?;
        }
        match self.requests {
            0 => f.write_str("; no request reached a member meanwhile"),
            requests => write!(f, "; met by {}", count(requests as usize, "request")),
        }
    }
}

/// One execution of the user's command, against a cluster of its own.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct TestRun {
    /// The run directory.
    pub dir: String,
    pub end: CommandEnd,
    pub took_ms: u64,
    pub requests: u64,
    /// The number of client requests that were in flight during a fault.
    pub requests_in_faults: u64,
    pub faults: Vec<MetFault>,
    pub findings: Vec<ClientFinding>,
    /// Observations about the command's clients that a correct program may tolerate. Unlike findings, they do not
    /// affect the outcome.
    #[serde(default)]
    pub notes: Vec<ClientFinding>,
    /// Why checks for client mistakes were skipped in this run.
    #[serde(default)]
    pub skipped_checks: Vec<String>,
    /// An explanation for each fault that failed or had no effect.
    pub ineffective: Vec<String>,
    /// The exit code of the store's verdict alone.
    pub store_exit: u8,
    /// How the store violated a guarantee in this run, and whether that is a known bug.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub violation: Option<String>,
}

impl TestRun {
    /// Describes the store's violation in this run, if it had one.
    pub(crate) fn describe_violation(&self) -> Option<&str> {
        let violation = self.violation.as_deref();
        is_store_fault(self.store_exit).then(|| violation.unwrap_or("A guarantee was violated."))
    }
}

impl fmt::Display for TestRun {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seconds = self.took_ms as f64 / 1e3;
        let requests = count(self.requests as usize, "request");
        if self.end == CommandEnd::Unknown && self.requests == 0 {
            f.write_str(&requests)?;
        } else {
            write!(f, "{}: {seconds:.1} s, {requests}", self.end)?;
        }
        if !self.faults.is_empty() {
            let faults = count(self.faults.len(), "fault");
            write!(f, ", of which {} met {faults}", self.requests_in_faults)?;
        }
        if is_store_fault(self.store_exit) {
            f.write_str("; the store violated a guarantee")?;
        }
        Ok(())
    }
}

/// The result of `gauntlet test`, based on one run and on the test's other runs so far.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct TestResult {
    pub outcome: TestOutcome,
    /// The exit code of the test.
    pub exit: u8,
    pub headline: String,
    /// What the user should do next if the test was inconclusive.
    pub hint: String,
    pub command: String,
    pub scenario: String,
    /// The command line that repeats the test.
    pub again: String,
    /// The run that decided the result.
    pub run: TestRun,
    pub other_runs: Vec<TestRun>,
    /// What the user's command was waiting for, if gauntlet had to stop it.
    pub waiting_for: Vec<String>,
    /// The last requests of a failed command that were rejected or got no response.
    pub failed_requests: Vec<String>,
    /// What was not tested or not checked, and why.
    pub limits: Vec<String>,
    /// The verdict on the store, in a sentence.
    pub store: String,
}

impl TestResult {
    /// All runs of the test, ending with this one.
    pub fn runs(&self) -> impl Iterator<Item = &TestRun> {
        self.other_runs.iter().chain([&self.run])
    }

    /// Whether the store violated a guarantee in this run, or did not recover.
    pub fn is_store_at_fault(&self) -> bool {
        is_store_fault(self.run.store_exit)
    }

    /// A description of each violation in the test's other runs, with the path of its report.
    pub(crate) fn other_violations(&self) -> impl Iterator<Item = (&str, String)> {
        let runs = self.other_runs.iter();
        runs.filter_map(|run| {
            Some((
                run.describe_violation()?,
                format!("{}/report.html", run.dir),
            ))
        })
    }

    /// Replaces the judgement's exit code with the test's. If the test neither passed nor failed, for example because
    /// no fault hit the command, a verdict of "holds" becomes inconclusive.
    pub fn amend(&self, judgement: &mut Judgement) {
        judgement.exit = self.exit;
        if judgement.options.iter().any(|(name, _)| name == STORE_EXIT) {
            return;
        }
        judgement
            .options
            .push((STORE_EXIT.into(), self.run.store_exit.to_string()));
        let has_result = self.outcome.is_failure() || self.outcome == TestOutcome::Passed;
        if judgement.verdict == Verdict::Holds && !has_result {
            judgement.verdict = Verdict::Inconclusive;
            judgement.summary = format!("inconclusive: {}", self.headline);
        } else {
            judgement.summary = format!("{} The store: {}", self.headline, judgement.summary);
        }
    }

    /// One line for each fault that the headline counts: those of this run if the command failed in it, and otherwise
    /// those of all runs. Long lists keep their last entries, which precede a failure.
    pub(crate) fn fault_lines(&self, max: usize) -> Vec<String> {
        let has_failed = matches!(self.outcome, TestOutcome::Failed | TestOutcome::TimedOut);
        let mut lines = Vec::new();
        if !has_failed {
            for (number, run) in (1..).zip(&self.other_runs) {
                lines.extend(
                    run.faults
                        .iter()
                        .map(|fault| format!("run {number}: {fault}")),
                );
            }
        }
        let faults = self.run.faults.iter();
        lines.extend(faults.map(|fault| format!("{}  {fault}", clock::moment(fault.at))));
        if let Some(omitted @ 1..) = lines.len().checked_sub(max) {
            lines.splice(..omitted, [count(omitted, "earlier fault")]);
        }
        lines
    }
}

fn is_store_fault(exit: u8) -> bool {
    matches!(
        Exit::of(exit),
        Exit::Violated | Exit::Known | Exit::Liveness
    )
}

impl Story {
    /// Makes a test's result the headline and exit code of this run summary. The headline about the store moves to
    /// [`TestResult::store`].
    pub fn lead_with(&mut self, mut test: TestResult) {
        let headline = std::mem::replace(&mut self.sentence, test.headline.clone());
        let violation = || {
            let text = format!("{headline} {} {}", self.guarantees.line(), self.fix);
            text.trim_end().to_owned()
        };
        test.run.violation = test.is_store_at_fault().then(violation);
        test.store = match Exit::of(test.run.store_exit) {
            Exit::Holds if test.other_violations().next().is_some() => {
                "A guarantee was violated in another run of this test.".into()
            }
            Exit::Holds if self.store.starts_with("the ") => {
                format!("{} kept its guarantees.", crate::capital(&self.store))
            }
            Exit::Holds => format!("{} kept its guarantees.", self.store),
            _ => headline,
        };
        self.exit = test.exit;
        self.command = Some(test.again.clone()).filter(|again| !again.is_empty());
        self.test = Some(test);
    }

    /// A copy of this summary that has the store's headline, and omits the result of the user's command.
    pub(crate) fn of_store(&self, test: &TestResult) -> Self {
        Self {
            sentence: test.store.clone(),
            test: None,
            ..self.clone()
        }
    }
}
