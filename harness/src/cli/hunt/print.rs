//! Prints the progress of a hunt, and its finds.

use std::collections::BTreeSet;
use std::io::IsTerminal as _;
use std::path::Path;
use std::time::{Duration, Instant};

use indicatif::{ProgressBar, ProgressStyle};

use crate::console::{errln, outln};
use crate::hunt::find::Find;
use crate::hunt::finds::Entry;
use crate::hunt::progress::Progress;
use crate::progress::spinner;

/// Between two lines into a pipe.
const EVERY: Duration = Duration::from_secs(30);

/// Finds that are listed at the end, in two lines each.
pub(super) const LISTED_MAX: usize = 18;

/// One line: it stays where it is on a terminal, and comes again now and then elsewhere.
pub(super) struct Log {
    bar: Option<ProgressBar>,
    last: Instant,
}

impl Log {
    pub(super) fn new() -> Self {
        let terminal = std::io::stderr().is_terminal();
        Self {
            bar: terminal.then(|| spinner(ProgressStyle::with_template("{msg}"))),
            last: Instant::now(),
        }
    }

    pub(super) fn now<'a>(
        &mut self,
        progress: &Progress,
        finds: impl Iterator<Item = &'a Entry> + Clone,
    ) {
        let new = finds
            .clone()
            .filter(|entry| entry.find.known.is_none())
            .count();
        let known = BTreeSet::from_iter(finds.filter_map(|entry| entry.find.known.as_ref())).len();
        let line = format!("  {}; finds: {new} new, {known} known", progress.sum_up());
        match &self.bar {
            Some(bar) => bar.set_message(line),
            None if self.last.elapsed() > EVERY => {
                errln!("{line}");
                self.last = Instant::now();
            }
            None => {}
        }
    }

    pub(super) fn end(&self) {
        if let Some(bar) = &self.bar {
            bar.finish_and_clear();
        }
    }
}

/// Prints the first of these finds.
pub(super) fn finds(finds: &[Find], out: &Path, most: usize) {
    for find in finds.iter().take(most) {
        let rate = match find.tried.first() {
            Some(tried) if tried.shown > 0 => format!("in {} of {} tries", tried.shown, tried.runs),
            _ if find.pending && find.known.is_some() => "not shrunk".into(),
            _ if find.pending => "not tried again yet".into(),
            _ => "not reproduced".into(),
        };
        let dir = out.join("finds").join(&find.name);
        outln!(
            "  {}: {}",
            find.known.as_deref().unwrap_or("new"),
            find.title
        );
        outln!("    {}, {rate}: {}", find.cost(), dir.display());
    }
    if finds.len() > most {
        outln!("  and {} more: gauntlet hunt --list", finds.len() - most);
    }
}

/// Names the calls that were sent and not tested.
pub(super) fn refused(progress: &Progress) {
    let refused = progress.calls.iter().filter(|(_, counts)| counts[0] == 0);
    let refused: Vec<_> = refused.map(|(call, _)| call.as_str()).collect();
    if !refused.is_empty() {
        outln!("Never accepted: {}", refused.join(", "));
    }
}
