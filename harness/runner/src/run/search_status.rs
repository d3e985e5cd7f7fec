//! Shows the progress of the checker's search in commands that have no other status line.

use std::io::IsTerminal as _;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread::{self, JoinHandle};
use std::time::{Duration, Instant};

use checker::linearizable::{Observed, Position};
use indicatif::ProgressStyle;

use super::progress::{describe_search, spinner};

/// The time until the status line appears, and between its updates.
const STATUS_INTERVAL: Duration = Duration::from_secs(1);

/// A status line for the searches on the current thread, if standard error is a terminal. Dropping it clears the line.
pub struct SearchStatus {
    display: Option<(Sender<()>, JoinHandle<()>)>,
    _observed: Observed,
}

impl SearchStatus {
    pub fn show() -> Self {
        let position = Arc::new(Position::default());
        let observed = position.observe();
        let display = std::io::stderr().is_terminal().then(|| {
            let (end, ended) = channel();
            (end, thread::spawn(move || display(&position, &ended)))
        });
        Self {
            display,
            _observed: observed,
        }
    }
}

impl Drop for SearchStatus {
    fn drop(&mut self) {
        if let Some((end, thread)) = self.display.take() {
            drop(end);
            // The line must be gone before the result is printed.
            let _ = thread.join();
        }
    }
}

fn display(position: &Position, ended: &Receiver<()>) {
    let start = Instant::now();
    let mut bar = None;
    while ended.recv_timeout(STATUS_INTERVAL) == Err(RecvTimeoutError::Timeout) {
        let bar = bar.get_or_insert_with(|| spinner(ProgressStyle::with_template("{msg}")));
        let seconds = start.elapsed().as_secs();
        bar.set_message(format!(
            "  {seconds} s  checking{}",
            describe_search(position)
        ));
    }
    if let Some(bar) = bar {
        bar.finish_and_clear();
    }
}
