//! Prints a hunt's progress and findings.

use std::collections::BTreeSet;
use std::io::IsTerminal as _;
use std::path::Path;
use std::time::{Duration, Instant};

use checker::history::words::count;
use checker::verdict::Exit;
use indicatif::{ProgressBar, ProgressStyle};
use reports::{quoted, rows};
use runner::judging;
use runner::run::progress::{log_interval, spinner};
use runner::system::console::{errln, outln};
use search::hunter::find::HuntFinding;
use search::hunter::finds::{StoredFinding, reproduce_command};
use search::hunter::progress::Progress;

use super::KnownFindings;

/// The most new findings that a hunt describes at its end. `--list` has all findings.
const DESCRIBED_MAX: usize = 2;

/// The progress line. It is redrawn in place on a terminal, and printed periodically otherwise.
pub(super) struct Log {
    bar: Option<ProgressBar>,
    start: Instant,
    /// The time after `start` at which the next line is printed.
    due: Duration,
}

impl Log {
    pub(super) fn new() -> Self {
        let terminal = std::io::stderr().is_terminal();
        Self {
            bar: terminal.then(|| spinner(ProgressStyle::with_template("{msg}"))),
            start: Instant::now(),
            due: log_interval(Duration::ZERO),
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
            None if self.start.elapsed() > self.due => {
                errln!("{line}");
                self.due = self.start.elapsed() + log_interval(self.due);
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

/// Prints the result of a hunt: its most severe new findings, and one line for the known bugs.
pub(super) fn result(
    finds: &[HuntFinding],
    exit: Exit,
    out: &Path,
    stores: usize,
    policy: KnownFindings,
) {
    let (new, known): (Vec<_>, Vec<_>) = finds.iter().partition(|finding| finding.known.is_none());
    match exit {
        _ if !new.is_empty() => outln!("✕ The hunt has {}.\n", count(new.len(), "new finding")),
        Exit::Holds if known.is_empty() => outln!("✓ Nothing was found."),
        Exit::Holds => outln!("✓ Nothing new was found."),
        Exit::Known => outln!("✕ Only known bugs were found."),
        _ => outln!("? The hunt is incomplete, and has no new finding so far."),
    }
    for finding in new.iter().take(DESCRIBED_MAX) {
        describe(finding, out, stores);
        let dir = out.join("finds").join(&finding.name);
        if let Ok(plan) = judging::read_plan(&dir.join("run")) {
            outln!(
                "{}",
                rows::command("Reproduce", &reproduce_command(&dir, &plan))
            );
        } else if !dir.join("find.json").exists() {
            let text =
                "withheld, since they may crash other clusters; the page says how to get them";
            outln!("{}", rows::labelled("Requests", text));
        }
        outln!();
    }
    if !known.is_empty() {
        let names: Vec<_> = known
            .iter()
            .filter_map(|finding| finding.known.clone())
            .collect();
        outln!("{}", rows::list("Known bugs", &names));
    }
    let has_kept_known = !known.is_empty() && policy != KnownFindings::Discard;
    if has_kept_known || new.len() > DESCRIBED_MAX {
        let list = format!(
            "gauntlet hunt --list --out {}",
            quoted(&out.to_string_lossy())
        );
        outln!("{}", rows::command("List all", &list));
    }
}

/// Prints one finding. If the hunt had several `stores`, it names the finding's own.
pub(super) fn describe(finding: &HuntFinding, out: &Path, stores: usize) {
    let rate = match finding.tried.first() {
        Some(tried) if tried.shown > 0 => format!(
            "reproduced in {} of {}",
            tried.shown,
            count(tried.runs as usize, "run")
        ),
        _ if finding.pending && finding.known.is_some() => "not shrunk".into(),
        _ if finding.pending => "not tried again yet".into(),
        _ => "not reproduced".into(),
    };
    let store = if stores > 1 {
        format!(" on {}", finding.culprit())
    } else {
        String::new()
    };
    let title = match (&finding.known, &finding.resemblance) {
        (Some(bug), _) => rows::labelled("Known bug", &format!("{bug}: {}", finding.title)),
        (None, Some(resemblance)) => {
            rows::labelled("New", &format!("{} ({resemblance})", finding.title))
        }
        (None, None) => rows::labelled("New", &finding.title),
    };
    let effect = rows::labelled("Effect", &format!("{}{store}; {rate}", finding.cost()));
    let page = out.join("finds").join(&finding.name).join("README.md");
    outln!("{title}\n{effect}\n{}", rows::path("Issue page", &page));
}

/// Prints what the hunt covered, and the calls that were sent but never accepted. `hunt.json` has their counts.
pub(super) fn coverage(progress: &Progress) {
    let untested = progress.calls.iter().filter(|(_, counts)| counts[0] == 0);
    let calls: Vec<_> = untested
        .map(|(call, _)| format!("{call} (never accepted)"))
        .collect();
    if !calls.is_empty() {
        outln!("{}", rows::list("Not covered", &calls));
    }
    outln!("Covered in {}.", progress.summary());
}
