//! Renders a comparison for a terminal or log: the first regression in full, and a line for each of the next.

use checker::verdict::Exit;

use super::outline::Outline;
use super::{ChangedFunctions, Difference, Results};
use crate::suite::log::{self, Log};

/// Renders the final summary. `place` is the directory of `results.json`.
pub fn text(results: &Results, place: &str) -> String {
    let outline = Outline::new(&results.comparison.differences);
    let others: Vec<_> = other_differences(results, &outline)
        .into_iter()
        .map(list_item)
        .collect();
    let functions = &results.comparison.functions;
    let is_same_code =
        *functions == ChangedFunctions::default() && results.comparison.lines.is_empty();
    log::fit(&results.suite, |log| {
        log.text.paragraph("", &format!("{}.", results.headline()));
        log.remarks(results.remarks());
        if results.suite.exit == 0 && is_same_code {
            // The job may have built one commit twice.
            log.text.paragraph("  ", &functions.sentence());
        }
        if let Some(first) = outline.findings.first() {
            log.text.end();
            add_difference(log, results, first.main, place);
            log.text.end();
        }
        log.list(&others);
        if outline.findings.is_empty() {
            add_first_warning(log, &results.comparison.coverage.warnings);
            log.headline_row(
                "Never ran",
                &functions.describe_never_ran().unwrap_or_default(),
            );
        }
        log.text
            .list_row("Stale", &results.comparison.coverage.stale_anchors());
        log.finish(&results.covered(), &results.not_covered(), place);
    })
}

/// The differences that get a line each, the most serious first.
fn other_differences<'a>(results: &Results, outline: &Outline<'a>) -> Vec<&'a Difference> {
    let mut others: Vec<_> = outline
        .findings
        .iter()
        .skip(1)
        .map(|finding| finding.main)
        .collect();
    let related = outline.findings.iter().flat_map(|finding| &finding.related);
    others.extend(related.filter(|difference| difference.is_regression()));
    others.sort_by_key(|difference| difference.status);
    if outline.findings.is_empty() && Exit::of(results.suite.exit) == Exit::Inconclusive {
        // An unfinished retest may be the reason for the exit code.
        others.extend(&outline.unconfirmed);
    }
    others.extend(&outline.harmless);
    others
}

fn list_item(difference: &Difference) -> (&'static str, String) {
    let label = if difference.is_regression() {
        "Also worse"
    } else {
        difference.label()
    };
    (label, difference.title().to_owned())
}

fn add_difference(log: &mut Log, results: &Results, difference: &Difference, place: &str) {
    log.headline_row(difference.label(), difference.title());
    if let Some(story) = &difference.story {
        log.guarantees_row(&story.guarantees.line(), &story.guarantees.violated);
        log.row("", &story.fix);
        log.row("Details", &story.about);
        log.headline_row("Stack", &story.stack_line());
    }
    for (label, value) in difference.evidence() {
        log.row(label, &value);
    }
    // The report of one run cannot show any other kind of difference.
    if let Some(dir) = difference.failed_run() {
        log.text
            .path_row("Report", &format!("{place}/{dir}/report.html"));
    }
    log.text
        .command_row("Reproduce", &results.reproduce(difference));
    // A violation is rarely intended, so only the other reports have its entry.
    if !difference.is_new_violation()
        && let Some(entry) = difference.accept_entry()
    {
        log.text.row("If intended", "add this to the --known file:");
        for line in entry.lines() {
            log.text.path_row("", line);
        }
    }
}

fn add_first_warning(log: &mut Log, warnings: &[String]) {
    match warnings {
        [] => {}
        [only] => log.row("Warning", only),
        [first, ..] => log.row(&format!("Warning 1/{}", warnings.len()), first),
    }
}
