//! Renders a comparison for a terminal or log.

use super::{Difference, Results, Status, short_name};
use crate::text::Text;

const WIDTH: usize = 80;
const LABEL_WIDTH: usize = 13;
/// The maximum number of differences that the terminal shows in full. Up to `LISTED_MAX` are shown as one line each.
/// The HTML page lists all differences.
const DETAILED_MAX: usize = 6;
const LISTED_MAX: usize = 12;
const NAMES_MAX: usize = 8;

/// Renders the final summary. `place` is the directory of `results.json`.
pub fn text(results: &Results, place: &str) -> String {
    let comparison = &results.comparison;
    let mut text = Text::new(WIDTH).whole();
    text.paragraph("", &format!("{}.", results.headline()));
    for problem in &results.suite.problems {
        text.end();
        text.paragraph("  ", &problem.message);
    }
    let has_regression = results.regressions().next().is_some();
    let is_detailed = |difference: &&Difference| match difference.status {
        Status::Confirmed => true,
        Status::Unconfirmed => !has_regression,
        Status::Accepted => false,
    };
    let (mut detailed, mut listed): (Vec<_>, Vec<_>) =
        comparison.differences.iter().partition(is_detailed);
    listed.splice(..0, detailed.split_off(DETAILED_MAX.min(detailed.len())));
    for difference in detailed {
        add_details(&mut text, difference, place);
    }
    if !listed.is_empty() {
        text.end();
    }
    for difference in listed.iter().take(LISTED_MAX) {
        let Difference { id, new, base, .. } = difference;
        let line = match &difference.reason {
            Some(reason) => format!("{id}: {} Reason: {reason}", difference.summary),
            None => format!("{id}: {new:.80} (base: {base:.80})"),
        };
        text.paragraph(&label(difference.label()), &line);
    }
    if listed.len() > LISTED_MAX {
        text.line(&format!("  And {} more.", listed.len() - LISTED_MAX));
    }
    text.end();
    text.paragraph("  ", &comparison.functions.sentence());
    for (title, functions) in &comparison.functions.lists()[..2] {
        if !functions.is_empty() {
            let names = functions.iter().map(|name| short_name(name));
            text.paragraph(&label(title), &first_names(names.collect()));
        }
    }
    text.end();
    text.paragraph("  ", &results.coverage());
    if !comparison.coverage.skipped.is_empty() {
        let skipped = comparison.coverage.skipped.iter();
        let names = first_names(skipped.map(|(name, _)| name.as_str()).collect());
        text.paragraph(&label("Not compared"), &names);
    }
    if let Some(command) = results.reproduce_command() {
        text.command(&label("Reproduce"), &command);
    }
    text.line(&format!("{}{place}/index.html", label("Summary")));
    text.text(false)
}

fn add_details(text: &mut Text<'_>, difference: &Difference, place: &str) {
    text.end();
    text.paragraph(&label(difference.label()), &difference.summary);
    for (name, value) in difference.facts() {
        text.paragraph(&label(name), &value);
    }
    if let Some(dir) = &difference.new_dir {
        text.line(&format!("{}{place}/{dir}/report.html", label("Run report")));
    }
    text.command(&label("Run again"), &difference.command);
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
