//! Prints a hunt's progress and findings.

use std::collections::BTreeSet;
use std::io::IsTerminal as _;
use std::path::Path;
use std::time::{Duration, Instant};

use hunter::find::HuntFinding;
use hunter::finds::StoredFinding;
use hunter::progress::Progress;
use indicatif::{ProgressBar, ProgressStyle};
use runner::run::progress::spinner;
use runner::system::console::{errln, outln};

const LOG_INTERVAL: Duration = Duration::from_secs(30);

/// The maximum number of findings in the final summary. Each takes two lines.
pub(super) const LISTED_MAX: usize = 18;

/// The progress line. It is redrawn in place on a terminal, and printed periodically otherwise.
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
        finds: impl Iterator<Item = &'a StoredFinding> + Clone,
    ) {
        let new = finds
            .clone()
            .filter(|entry| entry.finding.known.is_none())
            .count();
        let known =
            BTreeSet::from_iter(finds.filter_map(|entry| entry.finding.known.as_ref())).len();
        let summary = progress.summary();
        let line = format!("  {summary}; findings: {new} new, {known} known");
        match &self.bar {
            Some(bar) => bar.set_message(line),
            None if self.last.elapsed() > LOG_INTERVAL => {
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

/// Lists at most `most` findings. If the hunt had several `stores`, each finding names its own.
pub(super) fn finds(finds: &[HuntFinding], out: &Path, most: usize, stores: usize) {
    for finding in finds.iter().take(most) {
        let rate = match finding.tried.first() {
            Some(tried) if tried.shown > 0 => format!("in {} of {} tries", tried.shown, tried.runs),
            _ if finding.pending && finding.known.is_some() => "not shrunk".into(),
            _ if finding.pending => "not tried again yet".into(),
            _ => "not reproduced".into(),
        };
        let dir = out.join("finds").join(&finding.name);
        outln!(
            "  {}: {}",
            finding.known.as_deref().unwrap_or("new"),
            finding.title
        );
        let store = if stores > 1 {
            format!(" on {}", finding.culprit())
        } else {
            String::new()
        };
        outln!("    {}{store}, {rate}: {}", finding.cost(), dir.display());
    }
    if finds.len() > most {
        outln!("  and {} more: gauntlet hunt --list", finds.len() - most);
    }
}

/// Lists the calls that were sent but never accepted, and so were not tested.
pub(super) fn refused(progress: &Progress) {
    let untested = progress.calls.iter().filter(|(_, counts)| counts[0] == 0);
    let refused = Vec::from_iter(untested.map(|(call, _)| call.as_str()));
    if !refused.is_empty() {
        outln!("Never accepted: {}", refused.join(", "));
    }
}
