//! Renders the crash states: a strip of each process's file operations, and the windows of bad states.

use checker::history::words::count;
use checker::history::{CrashStrip, CrashWindow, FileOperation};
use checker::verdict::Guarantee;
use maud::{Markup, html};

use crate::recorded::Recorded;
use crate::{Story, clip, clock, crash_states};

const STRIPS_MAX: usize = 40;
const CELLS_MAX: usize = 400;
const WINDOWS_MAX: usize = 6;
const OPERATIONS_MAX: usize = 20;

/// The window of the first finding about crash states.
fn leading<'a>(recorded: &'a Recorded<'_>) -> Option<&'a CrashWindow> {
    let mut checks = recorded.report.judgement.checks.iter();
    let check = checks.find(|check| check.guarantee == Guarantee::Recovers)?;
    check
        .findings
        .first()?
        .crash_window(recorded.run.crash_states()?)
}

/// The faulty member's strip with its window, if the headline is about a bad crash state.
pub(super) fn picture(recorded: &Recorded<'_>, story: &Story) -> Option<Markup> {
    let window = leading(recorded).filter(|window| story.since == Some(window.crashed_at()))?;
    let at = window.crashed_at();
    let mut strips = recorded.run.crash_states()?.strips.iter();
    let strip = strips.rfind(|strip| strip.member == window.member && strip.from <= at)?;
    let cells = strip.verbs.len().clamp(1, CELLS_MAX);
    let capacity = strip.operations.div_ceil(cells as u64).max(1) as f64 * cells as f64;
    let percent = |operation: &FileOperation| {
        (100.0 * (operation.number as f64 - 0.5) / capacity).clamp(0.0, 100.0)
    };
    let end = crash_states::end(window);
    // A recovery has no strip, so its window is drawn at the first crash.
    let (crash, [example, first, last]) = match &window.first_crash {
        Some((crash, before)) => (crash, [before; 3]),
        None => (
            window.crashes.first()?,
            [
                window.crashed_after(),
                &window.first,
                end.unwrap_or(&window.last),
            ],
        ),
    };
    let x = format!("{:.1}%", percent(first));
    let width = format!("{:.1}%", (percent(last) - percent(first)).max(0.0));
    Some(html! {
        figure.window {
            (label(percent(example), &html! { b.odd { (clip(crash)) " of " (clip(&window.member)) " at " (clock::moment(at)) } }))
            div.track { svg.band aria-hidden="true" { rect x=(x) width=(width) height="100%" {} } (bars(strip, cells)) }
            @if window.first_crash.is_some() {
                (label(percent(first), &html! { "after " (clip(&crash_states::event(first))) }))
            } @else if first.number == last.number {
                (label(percent(first), &html! { (clip(&crash_states::span(window))) }))
            } @else {
                (label(percent(first), &html! { "from " (clip(&crash_states::event(first))) }))
                (label(percent(last), &html! { @if end.is_none() { "at least " } "until " (clip(&crash_states::event(last))) }))
            }
            figcaption.small {
                (clip(&window.member)) "'s " (count(strip.operations as usize, "file operation")) ", in order. A crash after "
                span.odd { "a coloured one" } " does harm, and after a solid one it does not. Faint ones were not tried."
            }
        }
    })
}

/// A text that points at a position in the strip, from the side that has more room.
fn label(percent: f64, text: &Markup) -> Markup {
    let (side, margin) = if percent < 50.0 {
        ("left", percent)
    } else {
        ("right", 100.0 - percent)
    };
    // The page's security policy forbids style attributes, so an empty image is the margin.
    html! {
        div class=(side) { svg width=(format!("{margin:.1}%")) height="1" aria-hidden="true" {} p { (text) } }
    }
}

pub(super) fn section(recorded: &Recorded<'_>) -> Markup {
    let Some(record) = recorded.run.crash_states() else {
        return html! {};
    };
    let leading = leading(recorded);
    let others = record
        .windows
        .iter()
        .filter(|window| Some(*window) != leading);
    let windows = leading.into_iter().chain(others);
    html! {
        section.states aria-labelledby="states-head" {
            h2 #states-head { "Crash states" }
            p { (crash_states::summary(record)) }
            @for strip in record.strips.iter().take(STRIPS_MAX) { (figure(strip)) }
            p.small {
                "Each row has the file operations of one process, in order. Short bars are writes, medium bars syncs, and "
                "tall bars directory operations. Dark: restarted and good. " span.odd { "Coloured" } ": a bad state. Pale: not restarted."
                @if !record.shrunk.is_empty() { " Shrunk in the members' memory: " (clip(&record.shrunk.join(", "))) "." }
            }
            @for (index, window) in windows.take(WINDOWS_MAX).enumerate() { (details(recorded, window, index == 0)) }
            @if record.windows.len() > WINDOWS_MAX {
                p.small { (count(record.windows.len() - WINDOWS_MAX, "more window")) ": see " code { "verdict.json" } "." }
            }
        }
    }
}

/// Draws a strip in a box that has room for `width` cells.
fn bars(strip: &CrashStrip, width: usize) -> Markup {
    let cells = Vec::from_iter(
        strip
            .verbs
            .chars()
            .zip(strip.results.chars())
            .take(CELLS_MAX),
    );
    let path = |wanted: char| {
        let marked = cells
            .iter()
            .enumerate()
            .filter(|(_, (_, result))| *result == wanted);
        String::from_iter(marked.map(|(x, (verb, _))| {
            let height = match verb {
                _ if wanted == 'x' => 24,
                'w' => 6,
                's' => 12,
                _ => 18,
            };
            format!("M{x}.5 24v-{height}")
        }))
    };
    let result = if strip.results.contains('x') {
        "with bad states"
    } else {
        "no bad state"
    };
    html! {
        svg viewBox=(format!("0 0 {width} 24")) preserveAspectRatio="none" role="img" aria-label=(result) {
            path.untried d=(path('.')) {}
            path.good d=(path('o')) {}
            path.bad d=(path('x')) {}
        }
    }
}

fn figure(strip: &CrashStrip) -> Markup {
    let operations = count(strip.operations as usize, "operation");
    let label = format!(
        "{} to {}, {operations}",
        clock::moment(strip.from),
        clock::moment(strip.until)
    );
    html! {
        figure {
            figcaption { b.odd[strip.results.contains('x')] { (clip(&strip.member)) } " " span.small { (label) } }
            (bars(strip, CELLS_MAX))
        }
    }
}

fn details(recorded: &Recorded<'_>, window: &CrashWindow, is_open: bool) -> Markup {
    let commands = crash_states::kept_state_commands(recorded.report.plan, window);
    let example = window.crashed_after();
    let mut operations = vec![example];
    operations.extend(window.around.iter().take(OPERATIONS_MAX));
    operations.sort_by_key(|operation| operation.number);
    operations.dedup_by_key(|operation| operation.number);
    html! {
        details open[is_open] {
            summary { span.odd { (clip(&window.member)) } ": " @if !window.is_exact { "at least " } (clip(&crash_states::span(window))) " " }
            p { (clip(&window.problem.text)) @if let Some(loss) = window.describe_loss() { " " (clip(&loss)) } }
            div.scroll tabindex="0" role="group" aria-label="File operations" {
                table.small {
                    thead { tr { @for name in ["#", "time", "crash after it", "operation", "called from"] { th scope="col" { (name) } } } }
                    tbody { @for operation in operations { (row(operation, operation.number == example.number)) } }
                }
            }
            @if let Some((commands, expected)) = commands {
                p.small { "The highlighted state was kept. To see it without gauntlet, run this in the run directory. " (expected) }
                pre.scroll #kept-state tabindex="0" { (commands) }
            }
        }
    }
}

fn row(operation: &FileOperation, is_example: bool) -> Markup {
    html! {
        tr.odd[operation.is_bad == Some(true)].example[is_example] {
            td { (operation.number) }
            td { (clock::moment_to(operation.at, 1_000_000)) }
            td { (operation.is_bad.map_or("not tried", |is_bad| if is_bad { "bad" } else { "good" })) }
            td { code { (clip(&operation.verb)) " " (clip(&operation.path)) } }
            td { code { (clip(&operation.functions.join(" < "))) } }
        }
    }
}
