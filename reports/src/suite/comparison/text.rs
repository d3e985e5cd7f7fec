//! Renders a comparison for a terminal or log.

use checker::history::words::count;
use checker::verdict::Exit;

use super::outline::{Finding, Outline};
use super::{ACCEPT_HINT, Difference, Results};
use crate::suite::text::add_omissions;
use crate::text::Text;

const WIDTH: usize = 80;
const LABEL_WIDTH: usize = 13;
/// The maximum number of differences that the terminal shows in full. Up to `LISTED_MAX` are shown as one line each.
/// The HTML page lists all differences.
const DETAILED_MAX: usize = 3;
const LISTED_MAX: usize = 12;
const RELATED_MAX: usize = 3;
const NAMES_MAX: usize = 8;

/// Renders the final summary. `place` is the directory of `results.json`.
pub fn text(results: &Results, place: &str) -> String {
    let comparison = &results.comparison;
    let mut text = Text::new(WIDTH).whole();
    text.paragraph("", &format!("{}.", results.headline()));
    for remark in results.remarks() {
        text.end();
        text.paragraph("  ", remark);
    }
    let mut outline = Outline::new(&comparison.differences);
    for finding in outline.findings.iter().take(DETAILED_MAX) {
        add_finding(&mut text, results, finding, place);
    }
    let others = outline.findings.iter().skip(DETAILED_MAX);
    let mut listed = Vec::from_iter(others.map(|finding| finding.main).chain(outline.harmless));
    if outline.findings.is_empty() && Exit::of(results.suite.exit) == Exit::Inconclusive {
        // An unfinished retest may be the reason for the exit code.
        listed.append(&mut outline.unconfirmed);
    }
    if !listed.is_empty() {
        text.end();
        add_list(&mut text, &listed, LISTED_MAX, Difference::label);
    }
    text.end();
    text.paragraph("  ", &comparison.reach_summary());
    for (title, names) in comparison.reach_lists() {
        text.paragraph(
            &label(title),
            &first_names(names.iter().map(String::as_str).collect()),
        );
    }
    text.end();
    text.paragraph("  ", &results.coverage());
    if !outline.unconfirmed.is_empty() {
        let number = count(outline.unconfirmed.len(), "unconfirmed difference");
        text.paragraph("  ", &format!("The summary page also lists {number}."));
    }
    add_omissions(&mut text, &comparison.coverage.omissions());
    text.line(&format!("{}{place}/index.html", label("Summary")));
    text.text(false)
}

fn add_finding(text: &mut Text<'_>, results: &Results, finding: &Finding<'_>, place: &str) {
    let difference = finding.main;
    text.end();
    text.paragraph(&label(difference.label()), difference.title());
    for (name, value) in difference.facts() {
        text.paragraph(&label(name), &value);
    }
    add_list(text, &finding.related, RELATED_MAX, |_| "Related");
    if let Some(dir) = &difference.new_dir {
        text.line(&format!("{}{place}/{dir}/report.html", label("Run report")));
    }
    for (name, command) in results.commands(difference) {
        text.command(&label(name), &command);
    }
    if let Some(entry) = difference.accept_entries(&finding.related) {
        text.paragraph(&label("Accept"), ACCEPT_HINT);
        for line in entry.lines() {
            text.line(&(label("") + line));
        }
    }
}

fn add_list(
    text: &mut Text<'_>,
    differences: &[&Difference],
    limit: usize,
    name: fn(&Difference) -> &'static str,
) {
    for difference in differences.iter().take(limit) {
        text.paragraph(&label(name(difference)), &difference.brief());
    }
    if differences.len() > limit {
        text.line(&format!(
            "{}And {} more.",
            label(""),
            differences.len() - limit
        ));
    }
}

fn label(name: &str) -> String {
    format!("  {name:LABEL_WIDTH$}")
}

fn first_names(names: Vec<&str>) -> String {
    if names.len() <= NAMES_MAX {
        return names.join(", ");
    }
    let more = names.len() - NAMES_MAX;
    format!("{} and {more} more", names[..NAMES_MAX].join(", "))
}
