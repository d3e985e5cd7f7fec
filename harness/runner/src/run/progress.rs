//! Prints progress during a run: a transient status line on a terminal, and periodic lines otherwise.

use std::io::IsTerminal as _;
use std::sync::atomic::Ordering;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::thread;
use std::time::{Duration, Instant};

use checker::linearizable::Position;
use indicatif::style::TemplateError;
use indicatif::{ProgressBar, ProgressState, ProgressStyle};

use crate::sealer::LongRun;
use crate::system::console::errln;
use crate::workload::traffic::Counters;

/// After this time, the status also has the figures of a long run.
const LONG: Duration = Duration::from_secs(10);

/// The time from a progress line at `elapsed` to the next, if the output is not a terminal. It doubles, so that a log
/// stays short. It stops at five minutes, since some CI systems end a job that is silent for ten.
pub fn log_interval(elapsed: Duration) -> Duration {
    elapsed.clamp(Duration::from_secs(60), Duration::from_secs(300))
}

pub struct Progress {
    bar: Option<ProgressBar>,
    live: Arc<ProgressStatus>,
    /// Dropping this stops the thread that prints periodic lines.
    _lines: Option<Sender<()>>,
}

struct ProgressStatus {
    label: String,
    start: Instant,
    counters: Arc<Counters>,
    now: Mutex<String>,
    long_run: Arc<LongRun>,
    search: Arc<Position>,
}

impl ProgressStatus {
    /// Formats the status, for example `2.76 s  kill   863 requests`.
    fn line(&self) -> String {
        let now = self.now.lock().unwrap_or_else(PoisonError::into_inner);
        let succeeded = self.counters.ok.load(Ordering::Relaxed);
        let errors = self.counters.errors.load(Ordering::Relaxed);
        let at = self.start.elapsed().as_secs_f64();
        let Self { label, .. } = self;
        let more = if self.start.elapsed() >= LONG {
            self.long_run.text()
        } else {
            String::new()
        };
        let search = describe_search(&self.search);
        format!(
            "  {at:.2} s  {label}{now}{search}   {} requests{more}",
            succeeded + errors
        )
    }
}

impl Progress {
    /// Starts showing progress with this label, which may be empty. Shows nothing if `quiet`.
    pub fn new(label: &str, quiet: bool) -> Self {
        let between = if label.is_empty() { "" } else { ": " };
        let live = Arc::new(ProgressStatus {
            label: format!("{label}{between}"),
            start: Instant::now(),
            counters: Arc::default(),
            now: Mutex::default(),
            long_run: Arc::default(),
            search: Arc::default(),
        });
        let terminal = std::io::stderr().is_terminal();
        let lines = (!terminal && !quiet).then(|| {
            let (ends, ended) = channel();
            let live = live.clone();
            thread::spawn(move || lines(&live, &ended));
            ends
        });
        Self {
            bar: (terminal && !quiet).then(|| bar(live.clone())),
            live,
            _lines: lines,
        }
    }

    pub fn counters(&self) -> Arc<Counters> {
        self.live.counters.clone()
    }

    pub(crate) fn long_run(&self) -> Arc<LongRun> {
        self.live.long_run.clone()
    }

    /// The position of the checker's search, which the status includes.
    pub(crate) fn search(&self) -> Arc<Position> {
        self.live.search.clone()
    }

    /// Sets the current activity: a phase or a nemesis step.
    pub fn now(&self, what: &str) {
        let mut now = self.live.now.lock().unwrap_or_else(PoisonError::into_inner);
        what.clone_into(&mut now);
    }

    pub fn finish(&self) {
        if let Some(bar) = &self.bar {
            bar.finish_and_clear();
        }
    }
}

/// The end of a status line; empty before the first search.
pub(super) fn describe_search(position: &Position) -> String {
    position.get().map_or_else(String::new, |(revision, last)| {
        format!(", at revision {revision} of {last}")
    })
}

fn lines(live: &ProgressStatus, ended: &Receiver<()>) {
    loop {
        match ended.recv_timeout(log_interval(live.start.elapsed())) {
            Err(RecvTimeoutError::Timeout) => errln!("{}", live.line()),
            Ok(()) | Err(RecvTimeoutError::Disconnected) => return,
        }
    }
}

fn bar(live: Arc<ProgressStatus>) -> ProgressBar {
    let line = move |_: &ProgressState, out: &mut dyn std::fmt::Write| {
        let _ = out.write_str(&live.line());
    };
    let style = ProgressStyle::with_template("{live}");
    spinner(style.map(|style| style.with_key("live", line)))
}

/// Creates a status line that is shown if standard error is a terminal.
pub fn spinner(style: Result<ProgressStyle, TemplateError>) -> ProgressBar {
    let bar = ProgressBar::new_spinner();
    if let Ok(style) = style {
        bar.set_style(style);
    }
    bar.enable_steady_tick(Duration::from_millis(100));
    bar
}
