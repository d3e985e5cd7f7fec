//! Renders `report.html`.
//!
//! The top shows the violation, whether it is known, how to reproduce it, and the proof. The timeline, the members'
//! final state, the checks and the collapsed details follow.

mod checks;
mod clients;
mod command;
mod end;
mod first;
mod folded;
mod measurements;
mod plots;

use checker::history::words::printable;
use checker::verdict::Verdict;
use maud::{Markup, PreEscaped, html};

use crate::document::Document;
use crate::figure::Figure;
use crate::recorded::Recorded;
use crate::story::{Part, Story};
use crate::{MemberFiles, Report, clock, figure as drawn, members};

/// No report is larger than this, whatever the run.
pub const PAGE_BYTES_MAX: usize = 10_000_000;

/// Renders `report.html` as a self-contained page of at most [`PAGE_BYTES_MAX`] bytes.
pub fn html(report: &Report<'_>, story: &Story) -> String {
    html_with(report, story, &MemberFiles::default())
}

/// Like [`html()`], with the members' logs and Raft entries.
pub fn html_with(report: &Report<'_>, story: &Story, _files: &MemberFiles) -> String {
    let recorded = Recorded::new(report);
    let findings = report
        .judgement
        .checks
        .iter()
        .flat_map(|check| &check.findings);
    let named = findings.flat_map(|finding| finding.operations.iter().copied());
    let proved = story.proof.iter().flat_map(|proof| &proof.requests);
    let harms = story
        .test
        .iter()
        .flat_map(|test| test.run.findings.iter().chain(&test.run.notes));
    let cited = harms.flat_map(|finding| &finding.evidence);
    let named: Vec<u64> = named
        .chain(cited.filter_map(|evidence| evidence.operation))
        .chain(proved.filter_map(|request| request.operation))
        .collect();
    let run = drawn::of(&recorded, story, &named);
    let body = html! {
        @match &story.test {
            Some(test) => (command::section(&recorded, story, test)),
            None => (first::section(&recorded, story)),
        }
        (frame(&recorded, story, &run))
        (plots::section(&recorded))
        div.last {
            (end::section(&recorded, story))
            (checks::section(&recorded))
        }
        (folded::section(&recorded, story))
    };
    around(&recorded, story, &body, &run.packed())
}

/// Renders a text of the run's summary, with diverged members highlighted and bugs linked.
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

fn member(story: &Story, name: &str) -> Markup {
    html! { span.odd[story.odd.iter().any(|odd| odd == name)] { (printable(name)) } }
}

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
            input #place type="range" min="0" max="1000" aria-label="Visible part of the run" hidden;
            p.small #figure-text { (legend(recorded, story, figure)) }
            noscript { p.small { "The figure needs JavaScript. Everything else on this page does not." } }
        }
    }
}

/// The timeline's heading. It names a member only if that member is still diverged at the end of the run.
fn heading(recorded: &Recorded<'_>, story: &Story) -> String {
    let differs = |name: &String| {
        let rows = members::rows(recorded);
        rows.iter().any(|row| row.name == name && row.is_odd())
    };
    match (story.odd.as_slice(), story.since) {
        ([odd], Some(at)) if differs(odd) => {
            format!("{odd} diverged at {}", clock::moment(at))
        }
        (_, Some(at)) => format!("What happened at {}", clock::moment(at)),
        _ => "The run".into(),
    }
}

fn legend(recorded: &Recorded<'_>, story: &Story, figure: &Figure) -> Markup {
    html! {
        "Curves are the revision of each member, which every write raises. Below them are each client's requests: bars succeeded, thin lines did not"
        @if story.verdict != Verdict::Holds { ", and highlighted ones are cited by a check" } ". "
        @if figure.whole < figure.requests {
            "Of " (clock::grouped(figure.requests as u64)) " requests, the " (clock::grouped(figure.whole as u64))
            " nearest to the reported events are shown individually, and the others are merged; all are in "
            code { "history.jsonl.gz" } ". "
        }
        @if recorded.run.traffic().is_empty() { "The history has no requests. " }
        span.keys { "Keys: ← → from request to request, + − zoom, 0 the whole run, Esc deselects." }
    }
}

const STYLE: &str = concat!(
    include_str!("../../assets/theme.css"),
    include_str!("../../assets/layout.css"),
    include_str!("../../assets/parts.css"),
    include_str!("../../assets/command.css"),
    include_str!("../../assets/clients.css"),
    include_str!("../../assets/plots.css"),
);

/// The page's script: these files in order, in one private scope.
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
    let symbol = match &story.test {
        Some(test) if !test.is_store_at_fault() => test.outcome.symbol(),
        _ => mark(story.verdict),
    };
    let document = Document {
        title: &format!("{symbol} {sentence} · {place}"),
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

pub(super) fn mark(verdict: Verdict) -> &'static str {
    match verdict {
        Verdict::Holds => "✓",
        Verdict::Violated => "✕",
        Verdict::Inconclusive => "?",
        Verdict::NotRun => "–",
    }
}
