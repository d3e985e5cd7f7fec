//! Renders `report.html`.
//!
//! The first screen has the headline, its proof, the command and a picture of the whole run. The timeline follows, and
//! then the circumstances, the checks, the members' final state and the collapsed details.

mod chart;
mod checks;
mod clients;
mod command;
mod context;
mod crash_states;
mod end;
mod first;
mod folded;
pub(crate) mod imported;
mod measurements;
mod plots;
pub(crate) mod proof;
mod viewer;
pub(crate) mod whole_run;

use checker::history::words::printable;
use checker::measure::Measurements;
use checker::verdict::Verdict;
use maud::{Markup, PreEscaped, html};

use crate::document::Document;
use crate::recorded::Recorded;
use crate::story::{Part, Story};
use crate::{MemberFiles, Report, SealedSegments, figure};

/// No report is larger than this, whatever the run.
pub const PAGE_BYTES_MAX: usize = 10_000_000;

/// Renders `report.html` as a self-contained page of at most [`PAGE_BYTES_MAX`] bytes. `measurements` and `sealed` are
/// those of the whole run.
pub fn html(
    report: &Report<'_>,
    story: &Story,
    files: &MemberFiles,
    measurements: &Measurements,
    sealed: &SealedSegments,
) -> String {
    let recorded = Recorded::new(report);
    let packed = figure::pack(&recorded, story, files);
    let whole_run = whole_run::section(&recorded, sealed);
    let body = html! {
        @match &story.test {
            Some(test) => (command::section(&recorded, story, test)),
            None => (first::section(&recorded, story)),
        }
        @if !is_overview_first(story) { (whole_run) }
        (viewer::section(&recorded, story, &packed))
        (crash_states::section(&recorded))
        (context::section(story))
        (checks::section(&recorded, story))
        (plots::section(&recorded))
        @if is_overview_first(story) { (whole_run) }
        (end::section(&recorded, story))
        (folded::section(&recorded, story, measurements))
    };
    around(&recorded, story, &body, &packed.data)
}

/// A violation's segment comes first. Otherwise the last segment is no more important than the others.
fn is_overview_first(story: &Story) -> bool {
    story.verdict == Verdict::Violated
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

const STYLE: &str = concat!(
    include_str!("../../assets/theme.css"),
    include_str!("../../assets/layout.css"),
    include_str!("../../assets/parts.css"),
    include_str!("../../assets/overview.css"),
    include_str!("../../assets/viewer.css"),
    include_str!("../../assets/command.css"),
    include_str!("../../assets/clients.css"),
    include_str!("../../assets/plots.css"),
    include_str!("../../assets/states.css"),
);

fn around(recorded: &Recorded<'_>, story: &Story, body: &Markup, data: &str) -> String {
    let sentence = printable(story.sentence.trim_end_matches('.'));
    let place = printable(
        &recorded
            .import
            .map_or_else(|| story.place(), |history| history.file.clone()),
    );
    let symbol = match &story.test {
        Some(test) if !test.is_store_at_fault() => test.outcome.symbol(),
        _ => mark(story.verdict),
    };
    let document = Document {
        title: &format!("{symbol} {sentence} · {place}"),
        build: &recorded.report.judgement.build,
        style: STYLE,
        script: &viewer::script(),
        served: false,
    };
    document.around(&html! {
        main { (body) }
        script #run-data type="application/gzip" { (PreEscaped(data)) }
    })
}

pub(crate) fn mark(verdict: Verdict) -> &'static str {
    match verdict {
        Verdict::Holds => "✓",
        Verdict::Violated => "✕",
        Verdict::Inconclusive => "?",
        Verdict::NotRun => "–",
    }
}
