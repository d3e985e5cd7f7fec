//! The page of another tool's history: the first screen, the timeline and the checks.

use checker::history::words::verb;
use maud::html;

use super::{around, checks, first, proof, viewer};
use crate::imported::{History, MEMBERS_NOT_CHECKED};
use crate::recorded::Recorded;
use crate::story::imported::explanation;
use crate::{MemberFiles, Story, clip, document, figure, grouped};

const EXPLANATION_LINES_MAX: usize = 60;

pub(crate) fn html(recorded: &Recorded<'_>, history: &History, story: &Story) -> String {
    let packed = figure::pack(recorded, story, &MemberFiles::default());
    let count = history.operations.len() + recorded.run.traffic().len();
    let subject = format!(
        "gauntlet checked {}: {}, {} {}, model {}",
        clip(&history.file),
        history.format,
        grouped(count as u64),
        verb(count, "operation", "operations"),
        history.model
    );
    let explanation = explanation(recorded);
    let body = html! {
        (first::header(&subject, story))
        div.first {
            @if !story.about.is_empty() { p.lede { (story.about) } }
            div.evidence {
                (proof::pictures(recorded, story))
                @if !explanation.is_empty() {
                    div.context {
                        pre.explanation tabindex="0" { @for line in explanation.iter().take(EXPLANATION_LINES_MAX) { (clip(line)) "\n" } }
                    }
                }
            }
            @if let Some(command) = &history.command { (document::command(command)) }
            @if let Some(command) = &history.inspect_command {
                p.small { (MEMBERS_NOT_CHECKED) }
                (document::command(command))
            }
            @if let Some(lines) = &history.lines_read { p.small { (lines.trim()) "." } }
            @if let Some(cut) = &history.cut { p.small { "The file is truncated: " (clip(cut)) "." } }
        }
        (viewer::section(recorded, story, &packed))
        (checks::section(recorded, story))
    };
    around(recorded, story, &body, &packed.data)
}
