//! The section on what was different about the faulty members.

use checker::history::words::count;
use maud::{Markup, html};

use super::describe;
use crate::{
    Context, ContextEvent, LogEntry, LogLevel, Relevance, StackGroup, Story, clip, clip_lines,
    clock,
};

pub(super) fn section(story: &Story) -> Markup {
    html! {
        @if let Some(context) = &story.context {
            section.context aria-labelledby="context-head" {
                h2 #context-head { (describe(story, &context.heading)) }
                div.context-notes {
                    (notes(story, "In the members' files at the end of the run", &[&story.files[..], &context.stored_state].concat()))
                    (notes(story, &format!("Status nearest to {}", clock::moment(context.at)), &context.states))
                }
                (events(story, context))
                @for panic in &context.panics {
                    h3 { (clip(&panic.member)) "'s stack trace at " (clock::moment(panic.at)) }
                    (trace(panic))
                }
                @for groups in context.stacks.chunk_by(|a, b| a.member == b.member) { (stacks(groups)) }
            }
        } @else {
            (notes(story, "In their files", &story.files))
        }
    }
}

/// The evidence of a violation that no request shows: the main events before it, and the start of a crash's trace.
pub(super) fn preceding_events(story: &Story) -> Markup {
    const EVENTS_MAX: usize = 4;
    let Some(context) = &story.context else {
        return html! {};
    };
    // The events are ordered by relevance.
    let mut events: Vec<_> = context
        .events
        .iter()
        .filter(|event| {
            // A log entry counts if it marks a large change of state, such as an installed snapshot.
            let is_telling = match event.level {
                None => event.relevance < Relevance::Routine,
                Some(level) => level == LogLevel::Info && event.relevance <= Relevance::Distinctive,
            };
            event.at < context.at && is_telling
        })
        .take(EVENTS_MAX)
        .collect();
    events.sort_by_key(|event| event.at);
    let frames = story.top_frames();
    html! {
        div.context {
            ol {
                @for event in events { (row(story, context, event)) }
                (symptom(context))
            }
            @if !frames.is_empty() {
                pre tabindex="0" { @for frame in frames { (clip(&frame.function)) "  " (clip(&frame.location)) "\n" } }
            } @else if let Some(panic) = context.panics.first() { (trace(panic)) }
        }
    }
}

fn symptom(context: &Context) -> Markup {
    html! { li.symptom { span { (clock::moment(context.at)) } span {} span {} div { (clip(&context.symptom)) } } }
}

fn trace(panic: &LogEntry) -> Markup {
    html! { pre tabindex="0" { (clip(&panic.message)) "\n" (clip_lines(panic.split_fields().1)) } }
}

fn notes(story: &Story, heading: &str, sentences: &[String]) -> Markup {
    let sentences = Vec::from_iter(sentences.iter().filter(|text| **text != story.sentence));
    html! {
        @if !sentences.is_empty() {
            div { h3 { (heading) } @for sentence in sentences { p { (describe(story, sentence)) } } }
        }
    }
}

fn events(story: &Story, context: &Context) -> Markup {
    let [prominent, rest] = context.split_events();
    let (before, after) =
        prominent.split_at(prominent.partition_point(|event| event.at <= context.at));
    let rows =
        |events: &[&ContextEvent]| html! { @for event in events { (row(story, context, event)) } };
    html! {
        ol {
            (rows(before))
            (symptom(context))
            (rows(after))
        }
        @if !rest.is_empty() {
            details { summary { (count(rest.len(), "more event")) } ol { (rows(&rest)) } }
        }
        @if context.omitted_log_lines > 0 {
            p.small { (count(context.omitted_log_lines, "log line")) " far from the findings are not counted here." }
        }
    }
}

fn row(story: &Story, context: &Context, event: &ContextEvent) -> Markup {
    html! {
        li {
            span { (clock::moment(event.at)) }
            span.quiet { (clock::relative(event.at, context.at)) }
            span { (describe(story, &event.members.join(", "))) }
            div {
                @if let Some(level) = event.level { span.level.distinctive[level >= LogLevel::Error] { (level.label()) } " " }
                span.distinctive[event.relevance <= Relevance::Distinctive] { (clip(&event.text)) } " "
                @if event.level.is_some() {
                    @if let Some(caller) = &event.caller { code { (clip(caller)) } " " }
                    span.small { "logged by " (clip(&event.logged_by)) }
                    @if !event.detail.is_empty() { code.logged { (clip(&event.detail)) } }
                } @else {
                    span.small { (clip(&event.detail)) }
                }
            }
        }
    }
}

/// Renders one member's goroutines. Those blocked on a lock are listed without a click.
fn stacks(groups: &[StackGroup]) -> Markup {
    let member = clip(&groups[0].member);
    let (blocked, others): (Vec<_>, Vec<_>) =
        groups.iter().partition(|group| group.is_blocked_on_lock);
    let total = |groups: &[&StackGroup]| groups.iter().map(|group| group.count).sum();
    html! {
        h3 { (member) " had " (count(total(&blocked), "goroutine")) " blocked on a lock" }
        @for group in &blocked { (stack(group)) }
        details {
            summary { (count(total(&others), "other goroutine")) }
            @for group in &others { (stack(group)) }
            p.small { "The whole dump is in " code { "members/" (member) "/stacks" } "." }
        }
    }
}

fn stack(group: &StackGroup) -> Markup {
    html! {
        details {
            summary { span { (group.count) " × " (clip(&group.state)) " in " code { (clip(&group.callers())) } } }
            pre tabindex="0" {
                @for frame in &group.frames { (clip(&frame.function)) "\n\t" (clip(&frame.location)) "\n" }
            }
        }
    }
}
