//! Delays of threads inside functions, which widen races between goroutines.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use super::armed::alternatives;
use super::{Action, Target};
use crate::draw::{MS, SECOND};
use crate::fields::Fields;
use crate::plan::{Act, Plan, Step};

/// A held thread keeps its processor (P), and a garbage collection stops all others until it is released.
const ENVIRONMENT: [(&str, &str); 2] = [("GOMAXPROCS=", "16"), ("GOGC=", "800")];

/// A long hold would freeze the member for as long, so garbage is collected only when the heap reaches a limit.
const LONG_HOLD_ENVIRONMENT: [(&str, &str); 3] = [
    ("GOMAXPROCS=", "8"),
    ("GOGC=", "off"),
    ("GOMEMLIMIT=", "2GiB"),
];

const ALL_CODE: &str = "*";

const THREADS_MAX: u64 = 12;
const HOLD_MS_MAX: u64 = SECOND / MS;

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct DelayThreads {
    pub target: Target,
    /// The name by which other steps refer to the delays.
    pub fault: String,
    /// Name patterns. Every function that matches one is delayed. `*` alone stands for the places in all of etcd's own
    /// code at which goroutines synchronise.
    pub functions: Vec<String>,
    /// If any are listed, only these lines of the functions are delayed. A file's name alone stands for all of its lines.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub lines: Vec<String>,
    /// The longest hold.
    pub up_to_ms: u64,
    /// How many threads of a process may be held at once.
    pub threads: u32,
    /// The sum of a process's holds, in percent of the elapsed time.
    pub budget: u32,
    /// The same for the holds of one goroutine.
    #[serde(default = "whole_time", skip_serializing_if = "is_whole_time")]
    pub goroutine_budget: u32,
    /// The seed of the holds, as a decimal string.
    pub seed: String,
    /// Whether the run can pass even if a function is missing, or no thread is held.
    #[serde(default)]
    pub optional: bool,
}

fn whole_time() -> u32 {
    100
}

fn is_whole_time(percent: &u32) -> bool {
    *percent == whole_time()
}

fn file_of(line: &str) -> &str {
    line.split_once(':').map_or(line, |(file, _)| file)
}

impl DelayThreads {
    /// Whether an entry of [`lines`](Self::lines) selects a source line, such as `kvstore.go:210`.
    pub fn selects(entry: &str, line: &str) -> bool {
        entry == line || entry == file_of(line)
    }

    /// The [`fault`](Self::fault) of the step that a comparison or a combination adds to a scenario. It lasts as long as the traffic.
    pub const OF_COMPARISON: &str = "aimed delays";

    /// Whether the step names no function, and so delays all of etcd's own code.
    pub fn covers_all_code(&self) -> bool {
        self.functions == [ALL_CODE]
    }

    pub(super) fn read(f: &mut Fields<'_, '_>) -> Self {
        Self {
            target: f.target(),
            fault: f.optional("fault").unwrap_or_else(|| "delays".into()),
            functions: f
                .take("functions")
                .map_or_else(|| vec![ALL_CODE.into()], |field| alternatives(&field)),
            lines: f
                .take("lines")
                .map(|field| alternatives(&field))
                .unwrap_or_default(),
            up_to_ms: f.millis("up_to", MS..=HOLD_MS_MAX * MS, 50 * MS),
            threads: f.count("threads", 1..=THREADS_MAX, 3) as u32,
            budget: f.count("budget", 1..=100 * THREADS_MAX, 50) as u32,
            goroutine_budget: f.count("goroutine_budget", 1..=100, 100) as u32,
            seed: f.draft.sub_seed().to_string(),
            optional: f.boolean("optional", false),
        }
    }

    /// Checks the values of a plan file.
    pub(crate) fn validate(&self) -> Result<(), String> {
        if self.up_to_ms > HOLD_MS_MAX || u64::from(self.threads) > THREADS_MAX {
            return Err(format!(
                "at most {THREADS_MAX} threads can be held, for up to {HOLD_MS_MAX} ms"
            ));
        }
        match self.seed.parse::<u64>() {
            Ok(_) => Ok(()),
            Err(_) => Err(format!("seed {:?} is not a number", self.seed)),
        }
    }
}

impl Plan {
    pub fn has_delays(&self) -> bool {
        self.steps
            .iter()
            .any(|step| matches!(step.action, Action::DelayThreads(_)))
    }

    /// Replaces the lines to which delays in all code were narrowed by their files, since another build has other line numbers.
    pub fn widen_delays_to_files(&mut self) {
        for step in &mut self.steps {
            if let Action::DelayThreads(delays) = &mut step.action
                && delays.covers_all_code()
            {
                let files = delays.lines.iter().map(|line| file_of(line).to_owned());
                delays.lines = files.collect::<BTreeSet<_>>().into_iter().collect();
            }
        }
    }

    /// Makes the `delay_threads` steps hold nothing. The steps remain, so that the others keep their numbers.
    pub fn omit_delays(&mut self, why: &str) {
        for step in &mut self.steps {
            if let Action::DelayThreads(delays) = &mut step.action {
                delays.functions.clear();
                delays.lines.clear();
                delays.optional = true;
            }
        }
        if self.has_delays() {
            self.note_left_out(format!("delayed threads ({why})"));
        }
    }

    /// Sets the variables with which other threads run while one is held, unless the plan has its own values.
    pub fn add_delay_environment(&mut self) {
        let is_hold = |step: &Step| matches!(&step.action, Action::Arm(arm) if matches!(arm.act, Act::Hold { .. }));
        if self.steps.iter().any(is_hold) {
            self.add_long_hold_environment();
        } else if self.has_delays() {
            self.add_variables(&ENVIRONMENT);
        }
    }

    fn add_long_hold_environment(&mut self) {
        // Garbage would count towards a limit on memory.
        let mut measures = self
            .limits
            .iter()
            .filter_map(|limit| limit.measure.as_deref());
        if measures.any(|measure| measure == "memory") {
            self.add_variables(&LONG_HOLD_ENVIRONMENT[..1]);
        } else {
            self.add_variables(&LONG_HOLD_ENVIRONMENT);
        }
        let has = |variable: &str| self.cluster.env.iter().any(|own| own == variable);
        if !has("GOGC=off") || has("GOMAXPROCS=1") {
            let part = "a hold of only one thread (it can stop the whole member, without GOGC=off or with GOMAXPROCS=1)";
            self.note_left_out(part.into());
        }
    }

    fn add_variables(&mut self, variables: &[(&str, &str)]) {
        let env = &mut self.cluster.env;
        for (prefix, value) in variables {
            if !env.iter().any(|variable| variable.starts_with(prefix)) {
                env.push(format!("{prefix}{value}"));
            }
        }
    }
}
