//! Renders the list of hunts for unknown bugs, with their findings.

use maud::{Markup, html};

use crate::document::report;

#[derive(Clone, Debug, PartialEq)]
pub struct Hunt {
    /// The hunt directory, relative to the served directory.
    pub dir: String,
    /// The stores, as passed on the command line.
    pub stores: String,
    /// A one-line summary of the hunt's progress.
    pub done: String,
    pub finished: bool,
    pub finds: Vec<Find>,
}

#[derive(Clone, Debug, PartialEq)]
pub struct Find {
    pub title: String,
    /// The known bug that this finding matches, if any.
    pub known: Option<String>,
    /// The number of the hunt's test sessions that reproduced the finding.
    pub times: u64,
    /// The directory of a run that reproduces the finding, relative to the served directory.
    pub run: Option<String>,
}

pub(super) fn section(hunts: &[Hunt]) -> Markup {
    html! {
        section #hunts data-live hidden[hunts.is_empty()] aria-labelledby="hunts-head" {
            h2 #hunts-head { "Hunts for unknown bugs" }
            @for hunt in hunts {
                p {
                    code { (hunt.dir) } " on " (hunt.stores) ". " (hunt.done) "."
                    @if !hunt.finished { " In progress." }
                    @if hunt.finds.is_empty() { " Nothing was found." }
                }
                @if !hunt.finds.is_empty() { table.runs { tbody { @for find in &hunt.finds { (row(find)) } } } }
            }
        }
    }
}

fn row(find: &Find) -> Markup {
    html! {
        tr {
            td.of {
                @match &find.known {
                    Some(known) => (known),
                    None => span.odd { "new" },
                }
            }
            td.trend {
                @match &find.run {
                    Some(run) => a href=(report(run)) { (find.title) },
                    None => (find.title),
                }
            }
            td.took title="Sessions that reproduced it" { (find.times) "×" }
        }
    }
}
