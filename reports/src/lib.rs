//! Explains a run for debugging: `report.html`, one page that opens from disk, and
//! `witness.txt`, the same core for terminals and logs.
//!
//! Both are functions of what the run directory holds, so a directory that a crash cut short is
//! reported like any other: what is missing is reported, not guessed. Neither decides anything: the
//! verdict is the checker's ([`checker::verdict::Judgement`]), here it is only laid out, in the
//! order a reader needs it: what broke, the few operations that prove it, how to run it again, then
//! everything around it.
//!
//! What a reader sees first is a [`Story`]: the sentence, the fix, the proof, the command. Everything
//! that is about a run begins with it, and says it in the same words.
//!
//! The page carries its data, style and script, loads nothing, and its Content-Security-Policy
//! lets only that style and that script act, so a value in the store cannot become markup. It carries
//! the whole plan too: [`plan_in`] reads it back, and `gauntlet reproduce` runs it.
#![forbid(unsafe_code)]

pub mod browse;
mod carried;
mod clock;
mod commands;
pub mod coverage;
mod document;
mod faults;
mod figure;
pub mod inspection;
mod members;
mod page;
mod recorded;
mod story;
pub mod suite;
mod text;
mod witness;

pub use carried::{plan_in, shown_in, verdict_in};
pub use clock::{grouped, moment};
pub use commands::{quoted, typed};
pub use faults::FaultExposure;
pub use page::{PAGE_BYTES_MAX, html};
pub use story::{Bug, Part, Proof, Request, Story, store_of};
pub use text::{Text, wrap};
pub use witness::{checks_text, terminal_text, witness_text};

use checker::history::words::printable;
use checker::run::Run;
use checker::verdict::Judgement;
use scenarios::plan::Plan;

/// Everything a report is made of. The streams of the run may be prefixes, or empty.
#[derive(Clone, Copy, Debug)]
pub struct Report<'a> {
    /// What was to be done.
    pub plan: &'a Plan,
    pub run: &'a Run<'a>,
    /// What the checker says of it.
    pub judgement: &'a Judgement,
    /// The run directory, as the reader should type it.
    pub dir: &'a str,
}

/// A text as it can be shown: without control characters, and no longer than a reader would read.
fn clip(text: &str) -> String {
    const CHARS_MAX: usize = 1_000;
    let start = text.chars().take(CHARS_MAX).collect::<String>();
    let more = if start.len() < text.len() { "…" } else { "" };
    printable(&start) + more
}

/// The text with a capital at its start, as a sentence has it. Names such as `m1` and `k/5` stay as they are.
pub fn capital(text: &str) -> String {
    let first = text.split(' ').next().unwrap_or_default();
    if first.contains(|char: char| char.is_ascii_digit()) {
        return text.to_owned();
    }
    let mut chars = text.chars();
    let first = chars.next().map(|first| first.to_uppercase().to_string());
    first.unwrap_or_default() + chars.as_str()
}
