//! Renders a run for debugging: `report.html`, a page that opens from disk, and `witness.txt`, a text version for
//! terminals and logs.
//!
//! Both depend only on the run directory, so a run that crashed is reported like any other, and missing data is
//! reported as missing. The verdict comes from the checker ([`checker::verdict::Judgement`]). Reports present the
//! violation first, then the operations that prove it, the command that reproduces it, and the context.
//!
//! Start reading at [`Story::of`], which derives the summary that opens every report of a run. [`html`] and
//! [`witness_text`] render it with the evidence from a [`Report`]. [`suite`] renders the results of many runs.
//! [`write_history_page`] draws a history of your own model.
//!
//! ```no_run
//! use checker::run::{About, Recorded, Run};
//! use checker::verdict::Judgement;
//! use reports::{Report, Story};
//! use scenarios::plan::Plan;
//!
//! let dir = "runs/latest";
//! let read = |name| std::fs::read_to_string(format!("{dir}/{name}"));
//! let plan = Plan::from_toml("plan.toml", &read("plan.toml")?)?;
//! let judgement = Judgement::read(read("verdict.json")?.as_bytes())?;
//! let recorded = Recorded::read(dir.as_ref())?;
//! let run = Run::of(&recorded, About::default());
//!
//! let report = Report { plan: &plan, run: &run, judgement: &judgement, dir };
//! let (files, sealed) = Default::default();
//! let measurements = checker::measure::measure(report.run, &checker::measure::Totals::default());
//! let page = reports::html(&report, &Story::of(&report), &files, &measurements, &sealed);
//! std::fs::write("report.html", page)?;
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```
//!
//! The page is self-contained. Its Content-Security-Policy allows only its own style and script, so a value in the
//! store cannot inject markup. It also embeds the plan: [`plan_in`] extracts it, and `gauntlet reproduce` runs it.
#![forbid(unsafe_code)]

pub mod artifact;
pub mod browse;
mod carried;
mod clock;
mod commands;
pub mod coverage;
mod crash_states;
mod document;
mod explorer;
mod faults;
mod figure;
pub mod imported;
pub mod inspection;
mod long_run;
mod member_files;
mod members;
mod not_checked;
mod page;
mod recorded;
pub mod rows;
mod story;
pub mod suite;
mod terminal;
pub mod test_result;
mod text;
mod witness;

pub use carried::{embed_target, plan_in, shown_in, target_in, verdict_in};
pub use clock::grouped;
pub use commands::{
    KNOWN_FILE, allow_flags, quoted, reproduce_elsewhere, reproduce_from, reproduce_trusted,
    rerun_flags, restarts_kept_state, typed,
};
pub use crash_states::kept_state_commands;
pub use faults::NO_EFFECT;
pub use imported::own_model::{write_annotated_history_page, write_history_page};
pub use long_run::{SealedSegments, summarize_segment};
pub use member_files::{
    LogEntry, LogEvent, LogLevel, MemberFiles, RaftEntry, StackFrame, StackGroup,
};
pub use not_checked::{not_checked, stale_anchors};
pub use page::{PAGE_BYTES_MAX, html};
pub use story::focus;
pub use story::{
    Bug, Context, ContextEvent, Crash, CrashKind, FailedStep, Guarantees, Landing, Operation, Part,
    Proof, RaftState, RaftStates, Relevance, Request, Role, Story, Transfer, Trigger, store_of,
};
pub use story::{DatabaseEvidence, WrongWrite};
pub use terminal::{
    detailed_text, steps_text, terminal_text, terminal_text_before, violation_text,
};
pub use text::{Text, fit_list, wrap_words};
pub use witness::{checks_text, witness_text};

use checker::history::words::printable;
use checker::run::Run;
use checker::verdict::Judgement;
use scenarios::plan::Plan;

/// The inputs of a report. The run's files may be truncated or empty.
#[derive(Clone, Copy, Debug)]
pub struct Report<'a> {
    pub plan: &'a Plan,
    pub run: &'a Run<'a>,
    pub judgement: &'a Judgement,
    /// The run directory, as shown in commands.
    pub dir: &'a str,
}

/// Escapes control characters and truncates long text.
fn clip(text: &str) -> String {
    const CHARS_MAX: usize = 1_000;
    printable(&shorten(text, CHARS_MAX))
}

/// Replaces the text after `chars_max` characters by an ellipsis.
fn shorten(text: &str, chars_max: usize) -> String {
    match text.char_indices().nth(chars_max) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}

/// Like [`clip`] for each line, but keeps line breaks and tabs.
fn clip_lines(text: &str) -> String {
    let lines = text
        .lines()
        .map(|line| Vec::from_iter(line.splitn(8, '\t').map(clip)).join("\t"));
    Vec::from_iter(lines).join("\n")
}

/// Capitalizes the first word, unless it is a name such as `m1` or `k/5`.
pub fn capital(text: &str) -> String {
    let first = text.split(' ').next().unwrap_or_default();
    if first.contains(|char: char| char.is_ascii_digit()) {
        return text.to_owned();
    }
    let mut chars = text.chars();
    let first = chars.next().map(|first| first.to_uppercase().to_string());
    first.unwrap_or_default() + chars.as_str()
}
