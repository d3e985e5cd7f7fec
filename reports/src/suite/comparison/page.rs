//! Renders a comparison's `index.html`: the differences, then the changed functions and the coverage.

use maud::{Markup, html};

use super::{Difference, Results};
use crate::document::{self, Document, report};
use crate::suite::page::{SCRIPT, STYLE};

/// The maximum number of names in a list. `results.json` has all of them.
const NAMES_MAX: usize = 2_000;
/// Lists up to this length are expanded.
const EXPANDED_MAX: usize = 20;

/// Renders the page. It links to the run directories next to it.
pub fn html(results: &Results) -> String {
    let (suite, comparison) = (&results.suite, &results.comparison);
    let (headline, coverage) = (results.headline(), &comparison.coverage);
    let skipped = coverage.skipped.iter();
    let skipped = Vec::from_iter(skipped.map(|(name, why)| format!("{name}: {why}")));
    let document = Document {
        title: &format!("{headline} · gauntlet"),
        build: &suite.build,
        style: STYLE,
        script: SCRIPT,
        served: false,
    };
    document.around(&html! {
        main {
            p.small { "gauntlet compared two builds, " (suite.began) }
            h1 { span.odd[suite.exit != 0] { (headline) } }
            p.note { (results.coverage()) }
            @for problem in &suite.problems { p.note { (problem.message) } }
            @if let Some(command) = results.reproduce_command() { (document::command(&command)) }
            @for difference in &comparison.differences { (section(difference)) }
            section.surprise {
                h2 { (comparison.functions.sentence()) }
                @for (label, functions) in comparison.functions.lists() { (list(label, functions)) }
            }
            section.surprise {
                h2 { "Scenarios" }
                (list("Compared", &coverage.scenarios))
                (list("Reached no changed function", &coverage.probed))
                (list("Not compared", &skipped))
            }
        }
    })
}

fn section(difference: &Difference) -> Markup {
    let runs = [("new", &difference.new_dir), ("base", &difference.base_dir)];
    html! {
        section.surprise {
            h2 { span.odd[difference.is_regression()] { (difference.label()) ": " } (difference.summary) }
            dl.facts {
                @for (name, value) in difference.facts() { dt { (name) } dd { (value) } }
                @for (build, dir) in runs {
                    @if let Some(dir) = dir {
                        dt { "Report" } dd { a href=(report(dir)) { "a run of the " (build) " build" } }
                    }
                }
            }
            (document::command(&difference.command))
        }
    }
}

fn list(label: &str, names: &[String]) -> Markup {
    html! {
        @if !names.is_empty() {
            details.names open[names.len() <= EXPANDED_MAX] {
                summary { (label) " (" (names.len()) ")" }
                ul {
                    @for name in names.iter().take(NAMES_MAX) { li { (name) } }
                    @if names.len() > NAMES_MAX { li { "results.json lists the others." } }
                }
            }
        }
    }
}
