//! The live output of a job.

use std::time::Instant;

use checker::history::words::printable;
use indicatif::{ProgressBar, ProgressState, ProgressStyle};
use reports::suite;

use super::{is_final_surprise, store};
use crate::campaign::running;
use crate::run::progress::{log_interval, spinner};
use crate::subject::Subject;
use crate::system::console::errln;

/// Live output: a progress line, and notices that should not wait for the summary.
pub struct ProgressDisplay {
    pub(super) bar: ProgressBar,
    pub(super) all: u64,
    pub(super) finished: u64,
    start: Instant,
    last: Instant,
}

impl Default for ProgressDisplay {
    fn default() -> Self {
        let running = |_: &ProgressState, out: &mut dyn std::fmt::Write| {
            let _ = out.write_str(&running::describe());
        };
        let style = ProgressStyle::with_template("{spinner} {elapsed}  {msg}\n  {running}");
        Self {
            bar: spinner(style.map(|style| style.with_key("running", running))),
            all: 0,
            finished: 0,
            start: Instant::now(),
            last: Instant::now(),
        }
    }
}

impl ProgressDisplay {
    pub(super) fn show(&mut self, cells: &[suite::Cell], subject: &Subject, index: usize) {
        self.finished += 1;
        self.all = self.all.max(self.finished);
        let surprises = cells.iter().filter(|cell| is_final_surprise(cell.outcome));
        let surprises = match surprises.count() {
            0 => String::new(),
            failed => format!("   {failed} failed"),
        };
        let Self { finished, all, .. } = self;
        let scenario = &cells[index].scenario;
        let store = store(subject).name;
        let line = format!("{finished} of {all} done; latest: {scenario} on {store}{surprises}");
        self.update(line);
    }

    /// Replaces the progress line on a terminal. A log gets it only at intervals.
    pub fn update(&mut self, line: String) {
        if !self.bar.is_hidden() {
            self.bar.set_message(line);
        } else if self.last.elapsed() >= log_interval(self.last - self.start) {
            self.last = Instant::now();
            errln!("{}", format!("{line}   {}", running::describe()).trim_end());
        }
    }

    pub fn notice(&self, line: &str) {
        self.bar.suspend(|| errln!("{}", printable(line)));
    }
}
