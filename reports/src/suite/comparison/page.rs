//! Renders a comparison's `index.html`: the differences, then the changed code and the coverage.

use checker::history::words::count;
use maud::{Markup, html};

use super::outline::Outline;
use super::record::{LineCount, TimeUse};
use super::{ACCEPT_HINT, ChangedLines, Difference, Results};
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
    let outline = Outline::new(&comparison.differences);
    let gaps = results.not_covered();
    let lines = |reached| {
        Vec::from_iter(
            comparison
                .lines_by_reach(reached)
                .map(ChangedLines::describe),
        )
    };
    let document = Document {
        title: &format!("{headline} · gauntlet"),
        build: &suite.build,
        style: STYLE,
        script: SCRIPT,
        served: false,
    };
    document.around(&html! {
        main {
            p.small { "gauntlet compared " (results.store_name(0)) " with " (results.store_name(1)) ", " (suite.began) }
            h1 { span.odd[suite.exit != 0] { (headline) } }
            @for remark in results.remarks() { p.note { (remark) } }
            dl.facts.note {
                dt { "Covered" } dd { (results.covered()) }
                @if !gaps.is_empty() { dt { "Not covered" } dd { (gaps.join("; ")) } }
                @if let Some(never_ran) = comparison.functions.describe_never_ran() { dt { "Never ran" } dd { (never_ran) } }
            }
            @for finding in &outline.findings {
                section.surprise {
                    h2 { span.odd { (finding.main.label()) ": " } (finding.main.title()) }
                    (evidence(results, finding.main))
                    (folded_list(results, "Related differences", &finding.related, false))
                }
            }
            @if !outline.harmless.is_empty() {
                section.surprise {
                    (folded_list(results, "Differences that are not regressions", &outline.harmless, true))
                }
            }
            section.surprise {
                h2 { "Changed code" }
                p { (comparison.reach_summary()) }
                (list("Edited functions that never ran, the largest first", &comparison.functions.list_never_ran()))
                (list("Lines not reached", &lines(false)))
                (list("Lines reached", &lines(true)))
                (list("How often each line ran, at least", &line_counts(&comparison.line_counts)))
                @for (label, functions) in comparison.functions.lists() {
                    (list(&format!("Functions {}", label.to_lowercase()), functions))
                }
            }
            section.surprise {
                h2 { "Coverage" }
                @for sentence in results.coverage_details() { p { (sentence) } }
                (list("Where the time went", &time_uses(&comparison.time_uses)))
                (list("Scenarios", &coverage.scenarios))
                (list("Run on the new build alone, since the base cannot", &coverage.describe_new_only()))
                (list("Variations", &coverage.variations))
                (list("Reached no changed function", &coverage.probed))
                (list("Had no violation, so the base build did not run", &coverage.searched))
                (list("Not checked", &coverage.omissions()))
                (folded_list(results, "Unconfirmed differences", &outline.unconfirmed, false))
            }
        }
    })
}

/// The least tested lines come first.
fn line_counts(lines: &[LineCount]) -> Vec<String> {
    let mut lines: Vec<_> = lines.iter().collect();
    lines.sort_by_key(|line| line.count);
    let describe = |line: &LineCount| {
        format!(
            "{}:{}: {}",
            line.file,
            line.line,
            count(line.count as usize, "time")
        )
    };
    lines.into_iter().map(describe).collect()
}

fn time_uses(uses: &[TimeUse]) -> Vec<String> {
    let total: f64 = uses.iter().map(|part| part.processor_seconds).sum();
    let describe = |part: &TimeUse| {
        let percent = 100.0 * part.processor_seconds / total.max(f64::EPSILON);
        format!(
            "{}: {percent:.0} % in {}",
            part.activity,
            count(part.runs as usize, "run")
        )
    };
    uses.iter().map(describe).collect()
}

/// A difference's values, reports, commands and `[[accept]]` entry.
fn evidence(results: &Results, difference: &Difference) -> Markup {
    let runs = [("new", &difference.new_dir), ("base", &difference.base_dir)];
    html! {
        dl.facts {
            @for (name, value) in difference.facts() {
                dt { (name) }
                @match &difference.story {
                    Some(story) if name == "Bug" => dd { (crate::page::describe(story, &value)) },
                    _ => dd { (value) },
                }
            }
            @if runs.iter().any(|(_, dir)| dir.is_some()) {
                dt { "Reports" }
                dd.links {
                    @for (build, dir) in runs {
                        @if let Some(dir) = dir { a href=(report(dir)) { "a run of " (build) } " " }
                    }
                }
            }
        }
        @for (label, command) in results.commands(difference) { p.small { (label.trim()) } (document::command(&command)) }
        @if let Some(entry) = difference.accept_entry() {
            p.small { (ACCEPT_HINT) }
            div.again.accept { code { (entry) } button.copy type="button" hidden { "Copy" } }
        }
    }
}

/// A line for each difference, which expands to its evidence.
fn folded_list(
    results: &Results,
    label: &str,
    differences: &[&Difference],
    may_expand: bool,
) -> Markup {
    html! {
        @if !differences.is_empty() {
            details.names open[may_expand && differences.len() <= EXPANDED_MAX] {
                summary { (label) " (" (differences.len()) ")" }
                @for difference in differences.iter().take(NAMES_MAX) {
                    details {
                        summary { (difference.label()) ": " (difference.title()) }
                        (evidence(results, difference))
                    }
                }
                @if differences.len() > NAMES_MAX { p { "results.json lists the others." } }
            }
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
