//! `report.html`: one page, in the order of a reader's questions.
//!
//! What is wrong, whether it is known, how to see it again and why to believe it stand on the first
//! screen; then the run as a figure, what the members hold, one line a check, and the rest folded.

mod checks;
mod end;
mod first;
mod folded;

use checker::history::words::printable;
use checker::verdict::Verdict;
use maud::{Markup, PreEscaped, html};

use crate::document::Document;
use crate::figure::Figure;
use crate::recorded::Recorded;
use crate::story::{Part, Story};
use crate::{Report, clock, figure as drawn, members};

/// No report is larger than this, whatever the run.
pub const PAGE_BYTES_MAX: usize = 10_000_000;

/// The page: self-contained, at most [`PAGE_BYTES_MAX`] bytes.
pub fn html(report: &Report<'_>, story: &Story) -> String {
    let recorded = Recorded::new(report);
    let findings = report.judgement.checks.iter().flat_map(|one| &one.findings);
    let named = findings.flat_map(|finding| finding.operations.iter().copied());
    let proved = story.proof.iter().flat_map(|proof| &proof.requests);
    let named: Vec<u64> = named
        .chain(proved.filter_map(|request| request.operation))
        .collect();
    let run = drawn::of(&recorded, story, &named);
    let body = html! {
        (first::section(&recorded, story))
        (frame(&recorded, story, &run))
        div.last {
            (end::section(&recorded, story))
            (checks::section(&recorded))
        }
        (folded::section(&recorded, story))
    };
    around(&recorded, story, &body, &run.packed())
}

/// A text of the story: members that differ are coloured, bugs lead to their page.
pub(crate) fn describe(story: &Story, text: &str) -> Markup {
    html! {
        @for part in story.parts(text) {
            @match part {
                Part::Plain(text) => (printable(text)),
                Part::Odd(name) => span.odd { (printable(name)) },
                Part::Bug(name, url) => a href=(url) { (printable(name)) },
            }
        }
    }
}

/// The name of a member, coloured where it differs.
fn member(story: &Story, name: &str) -> Markup {
    html! { span.odd[story.odd.iter().any(|odd| odd == name)] { (printable(name)) } }
}

/// The frame that the script draws the run into.
fn frame(recorded: &Recorded<'_>, story: &Story, figure: &Figure) -> Markup {
    html! {
        section.figure aria-labelledby="figure-head" {
            h2 #figure-head { (describe(story, &heading(recorded, story))) }
            div.read {
                span #note aria-live="polite" {}
                span.views hidden {
                    button type="button" data-view="whole" { "Whole run" }
                    @if figure.has_near() { button type="button" data-view="near" { "The moment" } }
                    button type="button" data-zoom="0.5" aria-label="Zoom in" { "+" }
                    button type="button" data-zoom="2" aria-label="Zoom out" { "−" }
                }
            }
            div #figure tabindex="0" role="application" aria-labelledby="figure-head" aria-describedby="figure-text" {}
            input #place type="range" min="0" max="1000" aria-label="Which part of the run is seen" hidden;
            p.small #figure-text { (legend(recorded, story, figure)) }
            noscript { p.small { "The figure needs JavaScript. Everything else on this page does not." } }
        }
    }
}

/// What the figure is about. A member differs if it still does at the end.
fn heading(recorded: &Recorded<'_>, story: &Story) -> String {
    let differs = |name: &String| {
        let rows = members::rows(recorded);
        rows.iter().any(|row| row.name == name && row.is_odd())
    };
    match (story.odd.as_slice(), story.since) {
        ([odd], Some(at)) if differs(odd) => {
            format!("{odd} differs from {} on", clock::moment(at))
        }
        (_, Some(at)) => format!("What happened at {}", clock::moment(at)),
        _ => "The run".into(),
    }
}

fn legend(recorded: &Recorded<'_>, story: &Story, figure: &Figure) -> Markup {
    html! {
        "Curves are the revision of each member, which every write raises. Below them are each client's requests: bars were answered, thin lines were not"
        @if story.verdict != Verdict::Holds { ", and a check names the marked ones" } ". "
        @if figure.whole < figure.requests {
            "Of " (clock::grouped(figure.requests as u64)) " requests, the " (clock::grouped(figure.whole as u64))
            " nearest to what is reported here are there one by one, the others drawn together; all are in "
            code { "history.jsonl.gz" } ". "
        }
        @if recorded.run.traffic().is_empty() { "The history holds no request. " }
        span.keys { "Keys: ← → from request to request, + − zoom, 0 the whole run, Esc lets go." }
    }
}

const STYLE: &str = concat!(
    include_str!("../../assets/theme.css"),
    include_str!("../../assets/layout.css"),
    include_str!("../../assets/parts.css"),
);

/// One script, closed to the outside; the files are read in this order.
const SCRIPT: &str = concat!(
    "(() => {\n\"use strict\";\n",
    include_str!("../../assets/copy.js"),
    include_str!("../../assets/data.js"),
    include_str!("../../assets/words.js"),
    include_str!("../../assets/axes.js"),
    include_str!("../../assets/curves.js"),
    include_str!("../../assets/lanes.js"),
    include_str!("../../assets/figure.js"),
    include_str!("../../assets/input.js"),
    include_str!("../../assets/page.js"),
    "})();\n",
);

fn around(recorded: &Recorded<'_>, story: &Story, body: &Markup, data: &str) -> String {
    let sentence = printable(story.sentence.trim_end_matches('.'));
    let place = printable(&story.place());
    let document = Document {
        title: &format!("{} {sentence} · {place}", mark(story.verdict)),
        build: &recorded.report.judgement.build,
        style: STYLE,
        script: SCRIPT,
        served: false,
    };
    document.around(&html! {
        main { (body) }
        script #run-data type="application/gzip" { (PreEscaped(data)) }
    })
}

/// A verdict as a sign, which needs no colour.
pub(super) fn mark(verdict: Verdict) -> &'static str {
    match verdict {
        Verdict::Holds => "✓",
        Verdict::Violated => "✕",
        Verdict::Inconclusive => "?",
        Verdict::NotRun => "–",
    }
}
