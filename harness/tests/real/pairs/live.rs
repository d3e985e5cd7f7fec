//! The oracle for the other end-to-end tests, whose runs also have random traffic.
//!
//! Such a run may meet a known bug of its release, or miss the bug that it aims at, so its test must not require an exact
//! exit code. These methods require a conclusive verdict without a [`Mistake`](super::oracle::Mistake), and return the run's
//! `--json` line for further assertions.

use std::path::Path;

use serde_json::Value;

use super::case::Truth;
use super::machine::Machine;
use super::oracle::{self, Outcome};
use super::run::{RUN_DIR, Run, harm_variable, printed_by, recorded_harm};
use crate::support::{Gauntlet, dir_of};

const GAUNTLET: &str = env!("CARGO_BIN_EXE_gauntlet");

/// Like [`Gauntlet::run_sound`], for a run that has already printed its `--json` line.
#[track_caller]
pub(crate) fn assert_sound(line: &Value) {
    let code = line["exit"].as_i64().map(|code| code as i32);
    let (outcome, run) = oracle::judge(Truth::Sound, Machine::Plain, |_| {
        Run::read(Path::new(GAUNTLET), &dir_of(line), code, "")
    });
    assert_eq!(outcome, Outcome::Right, "{}\n{line}", run.headline);
}

impl Gauntlet {
    /// Runs one scenario once, on a store that has at most the known bugs of its release.
    #[track_caller]
    pub(crate) fn run_sound(&self, args: &[&str]) -> Value {
        self.run_judged(Truth::Sound, |_| to_strings(args))
    }

    /// Like [`Self::run_sound`], on a release that must not have this bug.
    #[track_caller]
    pub(crate) fn run_without(&self, id: &str, args: &[&str]) {
        let name = scenarios::bugs::find(id).expect(id).name();
        let line = self.run_sound(args);
        let judgement = runner::judging::read_verdict(&dir_of(&line)).unwrap();
        assert!(
            judgement.known.iter().all(|known| known.issue != name),
            "{line}"
        );
    }

    /// Runs one scenario on a release with this known bug, with one seed after another until the bug occurs.
    #[track_caller]
    pub(crate) fn run_until_known(&self, id: &str, args: &[&str]) -> Value {
        let bug = scenarios::bugs::find(id).expect(id);
        self.run_judged(Truth::Known(bug), |attempt| with_seed(args, attempt))
    }

    /// Like [`Self::run_until_known`], for a bug that is planted in the embedded store.
    #[track_caller]
    pub(crate) fn run_until_planted(&self, id: &str, args: &[&str]) -> Value {
        let bug = scenarios::bugs::find(id).expect(id);
        let planted = format!("--bug={id}");
        let harm = format!("--set=cluster.env=['{}']", harm_variable(self.out.path()));
        let args = [args, &[&planted, &harm]].concat();
        self.run_judged(Truth::Planted(bug), |attempt| with_seed(&args, attempt))
    }

    #[track_caller]
    fn run_judged(&self, truth: Truth, args_of_attempt: impl Fn(u64) -> Vec<String>) -> Value {
        let dir = self.out.path();
        let mut printed = Vec::new();
        let (outcome, run) = oracle::judge(truth, Machine::Plain, |attempt| {
            let mut command = self.command(&["run", "--json"]);
            let output = command.args(args_of_attempt(attempt)).output().unwrap();
            printed.clone_from(&output.stdout);
            let mut run = Run::read(
                Path::new(GAUNTLET),
                &dir.join(RUN_DIR),
                output.status.code(),
                &printed_by(&output),
            );
            run.harm = recorded_harm(dir);
            run
        });
        let printed = String::from_utf8_lossy(&printed);
        assert_eq!(outcome, Outcome::Right, "{}\n{printed}", run.headline);
        serde_json::from_str(&printed).expect("the JSON object of one run")
    }
}

fn to_strings(args: &[&str]) -> Vec<String> {
    args.iter().map(|arg| (*arg).to_owned()).collect()
}

fn with_seed(args: &[&str], attempt: u64) -> Vec<String> {
    let mut args = to_strings(args);
    args.push(format!("--seed={}", attempt + 1));
    args
}
