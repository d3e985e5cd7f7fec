//! Renders the failed runs, with which the list opens.

use std::collections::BTreeSet;

use maud::{Markup, html};

use super::Entry;
use crate::suite::Outcome;

/// With these lines, the first screen still has room for failed jobs.
const LINES_MAX: usize = 10;
/// The most serious first.
const FAILURES: [Outcome; 5] = [
    Outcome::New,
    Outcome::Failed,
    Outcome::Absent,
    Outcome::Undecided,
    Outcome::Known,
];

/// One line for the newest run of each scenario, store and kind of failure. `runs` are sorted newest first.
pub(super) fn section(runs: &[&Entry]) -> Markup {
    let mut failed: Vec<&Entry> = Vec::new();
    for outcome in FAILURES {
        let mut seen = BTreeSet::new();
        let own = runs.iter().filter(|run| run.outcome == Some(outcome));
        failed.extend(own.filter(|run| seen.insert((&run.scenario, &run.store))));
    }
    html! {
        section #failures data-live hidden[failed.is_empty()] aria-labelledby="failures-head" {
            h2 #failures-head { "Latest failures" }
            @for run in failed.iter().take(LINES_MAX) {
                p { (run.sign()) " " b { (run.place()) } " " (run.result()) }
            }
            @if failed.len() > LINES_MAX { p.small { a href="#runs" { "And " (failed.len() - LINES_MAX) " more" } } }
        }
    }
}
