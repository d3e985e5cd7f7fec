//! The markup and script of the timeline, and of the explorer below it.

use checker::history::words::{and, verb};
use checker::run::OperationId;
use checker::verdict::Verdict;
use maud::{Markup, html};

use crate::figure::{EventKind, Packed};
use crate::recorded::Recorded;
use crate::{Story, clip, clock};

/// The script's modules, each after those that it imports.
const MODULES: [&str; 25] = [
    include_str!("../../assets/copy.js"),
    include_str!("../../assets/viewer/data.js"),
    include_str!("../../assets/viewer/words.js"),
    include_str!("../../assets/viewer/dom.js"),
    include_str!("../../assets/viewer/filter.js"),
    include_str!("../../assets/viewer/state.js"),
    include_str!("../../assets/viewer/link.js"),
    include_str!("../../assets/viewer/paint.js"),
    include_str!("../../assets/viewer/axes.js"),
    include_str!("../../assets/viewer/tracks.js"),
    include_str!("../../assets/viewer/curves.js"),
    include_str!("../../assets/viewer/lanes.js"),
    include_str!("../../assets/viewer/order.js"),
    include_str!("../../assets/viewer/counterexample.js"),
    include_str!("../../assets/viewer/figure.js"),
    include_str!("../../assets/viewer/details.js"),
    include_str!("../../assets/viewer/input.js"),
    include_str!("../../assets/viewer/overview.js"),
    include_str!("../../assets/viewer/span.js"),
    include_str!("../../assets/viewer/list.js"),
    include_str!("../../assets/viewer/history.js"),
    include_str!("../../assets/viewer/explorer.js"),
    include_str!("../../assets/viewer/window.js"),
    include_str!("../../assets/viewer/keys.js"),
    include_str!("../../assets/viewer/page.js"),
];

/// The name and placeholder of each filter that is typed.
const FILTERS: [(&str, &str); 5] = [
    ("text", "Search"),
    ("key", "Key or prefix*"),
    ("revision", "Revision, >9, 5..9"),
    ("lease", "Lease"),
    ("client", "Client"),
];

/// The keys and gestures that `?` lists.
const KEYS: [(&str, &str); 12] = [
    ("f", "Fill the window, or return to the page"),
    ("p", "Show or hide the panel in the full window"),
    ("↑ ↓", "Previous or next row of the list"),
    ("Page Up, Page Down, Home, End", "Move through the list"),
    (
        "← →",
        "Previous or next row of the timeline, or member in a key's history",
    ),
    ("Shift ← →", "Pan the timeline"),
    ("Enter", "Zoom to the selection"),
    ("+ −", "Zoom in or out"),
    ("Ctrl and wheel", "Zoom at the pointer"),
    ("0", "Zoom out fully"),
    ("Esc", "Close this list, deselect, or leave the full window"),
    ("?", "Show or hide this list"),
];

/// Joins the modules in one block, since a page that opens from disk cannot import files. Each import must be on one
/// line, and a top-level name that two modules declare is a syntax error.
pub(super) fn script() -> String {
    let lines = MODULES.iter().flat_map(|module| module.lines());
    let lines =
        lines.filter(|line| !line.starts_with("import ") && !line.starts_with("/** @import "));
    let lines = Vec::from_iter(lines.map(|line| line.strip_prefix("export ").unwrap_or(line)));
    format!("\"use strict\";\n{{\n{}\n}}\n", lines.join("\n"))
}

pub(super) fn section(recorded: &Recorded<'_>, story: &Story, packed: &Packed) -> Markup {
    html! {
        section #viewer aria-labelledby="figure-head" {
            (overview(packed))
            h2.sr #figure-head { "Timeline" }
            @if let Some(number) = recorded.segment {
                p.small {
                    "This picture, the timeline, the logs and the tables of faults and requests show segment " (number)
                    ", from " (clock::moment(recorded.start)) " to " (clock::moment(recorded.end)) "."
                }
            }
            select #finding aria-label="Finding to draw" hidden {}
            div.read {
                span #note {}
                span.views #views hidden {
                    button type="button" data-view="whole" { @if recorded.segment.is_some() { "Whole segment" } @else { "Whole run" } }
                    button type="button" data-view="traffic" { "Traffic" }
                    button type="button" data-view="near" { "The moment" }
                    button type="button" data-zoom="0.5" aria-label="Zoom in" { "+" }
                    button type="button" data-zoom="2" aria-label="Zoom out" { "−" }
                    button #panel type="button" aria-pressed="false" { "Panel" }
                    button #full type="button" aria-pressed="false" { "Full window" }
                    button #help type="button" aria-label="Keys" aria-expanded="false" aria-controls="keys" { "?" }
                }
            }
            dl #keys hidden { @for (key, action) in KEYS { dt { (key) } dd { (action) } } }
            div #sheet {
                div #axis {}
                div #figure tabindex="0" role="application" aria-labelledby="figure-head" aria-describedby="figure-text" {}
            }
            p.sr #counterexample aria-live="polite" {}
            (explorer())
            (omissions(recorded, packed))
            p.small #figure-text { (legend(recorded, story)) }
            noscript { p.small { "The picture of the run, the timeline and its list need JavaScript. Everything else on this page does not." } }
        }
    }
}

/// A button that shows a request in the timeline and the explorer.
pub(super) fn citation(id: OperationId, text: &str) -> Markup {
    let (request, harness) = match id {
        OperationId::History(number) => (Some(number), None),
        OperationId::Observation(number) => (None, Some(number)),
    };
    html! {
        button type="button" data-request=[request] data-harness=[harness] title="Show it in the timeline" { (text) }
    }
}

/// The captions of the picture of the whole run, and the place for it.
fn overview(packed: &Packed) -> Markup {
    html! {
        div #overview {
            @if !packed.captions.is_empty() {
                ol {
                    @for caption in &packed.captions {
                        @let text = clip(&caption.text) + ".";
                        li.odd[caption.kind != EventKind::Crash] {
                            @match caption.request {
                                Some(id) => (citation(id, &text)),
                                None => (text),
                            }
                        }
                    }
                }
            }
            div #strip tabindex="0" role="slider" aria-label="Part of the run that the timeline shows" aria-valuenow="0" hidden {}
            p.small #symbols {}
        }
    }
}

fn explorer() -> Markup {
    html! {
        div #explorer hidden {
            div #tabs role="group" aria-label="Kinds of rows" {}
            div #filters role="search" {
                @for (name, hint) in FILTERS {
                    input type="search" name=(name) placeholder=(hint) aria-label={ "Filter by " (name) }
                        autocomplete="off" autocapitalize="off" spellcheck="false";
                }
                select name="member" aria-label="Filter by member" { option value="" { "All members" } }
                button #clear type="button" { "Clear" }
            }
            div #listing {
                div #columns {}
                div #rows tabindex="0" role="listbox" aria-label="Records of the run" {}
                div #status role="status" {}
            }
            div #details tabindex="0" role="region" aria-label="Details of the selection" {}
        }
    }
}

/// Says what the size limit excluded.
fn omissions(recorded: &Recorded<'_>, packed: &Packed) -> Markup {
    let omitted = packed.omitted.iter().filter(|(count, _)| *count > 0);
    let omitted = omitted.map(|(count, noun)| {
        format!(
            "{} {noun}{}",
            clock::grouped(*count as u64),
            verb(*count, "", "s")
        )
    });
    let omitted = Vec::from_iter(omitted);
    html! {
        @if !omitted.is_empty() {
            p.small #omitted {
                b { "To limit its size, this report omits " (and(&omitted)) "." }
                " It keeps the time around the findings or, without any, around the faults or the end."
                @if recorded.import.is_none() { " The run directory has everything." }
            }
        }
    }
}

fn legend(recorded: &Recorded<'_>, story: &Story) -> Markup {
    html! {
        @if !recorded.has_times { "The axis counts calls and returns, so it shows their order and not their times. " }
        @if recorded.operations().is_empty() {
            "Curves are the revision of each member, which every write raises. Below them are each client's requests: bars succeeded, thin lines did not, dotted lines are watches with their messages"
        } @else {
            @if recorded.import.is_some_and(|history| history.command.is_some()) { "Operations that cannot affect the verdict are omitted. " }
            "Bars have a result, thin lines failed or have an unknown outcome"
        }
        @if story.verdict != Verdict::Holds { ", and solid ones prove the chosen finding. Orange means wrong. The top lanes repeat those requests, with an arrow wherever one ended before another began" } ". "
        @if recorded.operations().iter().any(|operation| operation.placement.is_some()) {
            "Dots are linearization points: when each operation takes effect in one legal order, joined for each key. "
            @if story.verdict == Verdict::Violated { "They end at the cross, on the operation whose result is wrong. A key has none if no order was found for it. " }
            "Select an operation to see the state before and after it. "
        }
        @if recorded.run.traffic().is_empty() && recorded.operations().is_empty() { "The history has no requests. " }
        span.keys { "Press ? for the keys. The page's address links to the current view." }
    }
}
