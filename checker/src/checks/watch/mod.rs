//! Watch: watches deliver what was written, whole, in order and once.
//!
//! The guarantees are those of etcd's documentation (`learning/api_guarantees`, "Watch APIs") and of
//! its robustness test (`tests/robustness/validate/watch.go`), under their names: filtered, ordered,
//! unique, atomic, bookmarkable, resumable, reliable, prev-kv, is-create.
//!
//! Evidence: every watch of the history with its messages. The events of a revision are known from
//! acknowledged writes, from key-values in answers, and from other watches; a write of unknown result
//! counts once one of these shows it. So nothing is guessed: an event is missing only if it is known,
//! and the watch has gone past it.
//!
//! One guarantee is ours: prompt, with its bound, since a watch that stays silent satisfies all others.
//!
//! Revisions that two acknowledged writes both claim are left to the linearizability check.
//!
//! Time and memory grow with messages, events and answers. Each is looked at once, and the known
//! events of a key once more per watch of it.

mod breaches;
mod delivered;
mod prompt;
mod truth;

use self::breaches::{Property, content};
use self::delivered::Delivered;
use self::prompt::{Serving, prompt};
use self::truth::{Reached, Truth};
use super::findings::{Findings, Found};
use crate::history::EventKind;
use crate::history::words::{count, ms};
use crate::run::{Run, Watch};
use crate::verdict::Finding;

pub(super) fn judge(run: &Run<'_>) -> Found {
    let watches = &run.watches;
    if watches.is_empty() {
        return Found::NotRun("no client watched anything in this run");
    }
    let mut truth = Truth::of(run);
    let reached = Reached::of(run);
    let delivered: Vec<_> = watches
        .iter()
        .map(|watch| Delivered::of(watch, &mut truth, &reached, &run.about))
        .collect();
    let events: usize = delivered.iter().map(|watch| watch.events.len()).sum();
    let bookmarks: u64 = delivered.iter().map(|watch| watch.bookmarks).sum();
    let serving = Serving::of(run);
    if events == 0 && bookmarks == 0 && serving.is_empty() {
        let why = "no watch of this run delivered an event or reported progress";
        return Found::NotRun(why);
    }
    let mut findings = Findings::default();
    let mut lost = Vec::new();
    for (watch, mut delivered) in watches.iter().zip(delivered) {
        if watch
            .counted()
            .is_some_and(|n| n != watch.messages.len() as u64)
        {
            lost.push(watch.name());
        }
        missing(watch, &mut delivered, &truth);
        prompt(watch, &mut delivered, (&truth, &reached), &serving);
        for (property, found) in delivered.breaches.findings(watch) {
            findings.broken(property.kind(), found);
        }
    }
    if let Some(first) = lost.first() {
        findings.undecided(Finding::new(
            format!(
                "messages of {} are missing from the history, first of {first}",
                count(lost.len(), "watch stream")
            ),
            vec!["The client counted more or fewer than were recorded.".to_owned()],
        ));
    }
    if let (Some(first), Some(last)) = (truth.disputed.first(), truth.disputed.last()) {
        let mut torn = Finding::new(
            format!(
                "events of {} were not judged: answers contradict each other about them",
                count(truth.disputed.len(), "revision")
            ),
            vec![format!("They are between {first} and {last}.")],
        );
        torn.revisions = vec![*first, *last];
        findings.undecided(torn);
    }
    let holds = format!(
        "{} of {} arrived in order, whole and once, with none missing; {} of progress correct",
        count(events, "event"),
        count(watches.len(), "watch stream"),
        count(usize::try_from(bookmarks).unwrap_or(usize::MAX), "message"),
    );
    let figures = [
        ("watches", watches.len() as u64),
        ("events", events as u64),
        ("progress", bookmarks),
        ("acknowledged_revisions", truth.acknowledged() as u64),
    ];
    findings.found(holds, &figures)
}

/// Finds the events that a watch has gone past without delivering them.
fn missing<'a>(watch: &Watch<'a>, delivered: &mut Delivered<'a>, truth: &Truth<'a>) {
    let request = watch.request;
    let first = delivered.first.map(|(revision, _)| revision);
    let low = match (&delivered.start, first) {
        (Some(start), Some(first)) => first.clamp(*start.start(), *start.end()),
        (Some(start), None) => *start.end(),
        (None, Some(first)) => first,
        (None, None) => return,
    };
    let complete = delivered.complete();
    let last_event = complete.map_or(0, |(revision, _)| revision);
    let Some((high, _)) = complete.max(delivered.progress) else {
        return;
    };
    for (revision, key, fact) in truth.within(&request.first_key(), &request.range_end, (low, high))
    {
        let wanted = match fact.kind {
            EventKind::Put => !request.filter_put,
            EventKind::Delete => !request.filter_delete,
        };
        if !wanted
            || delivered.events.contains(&(revision, key, fact.kind))
            || truth.may_be_compacted(revision, key, fact.kind)
        {
            continue;
        }
        let (property, past, at) = if revision > last_event {
            let (progress, at) = delivered.progress.unwrap_or_default();
            let past = format!("received progress to revision {progress}");
            (Property::Bookmarkable, past, at)
        } else {
            let (_, at) = complete.unwrap_or_default();
            let past = format!("went on to revision {last_event}");
            match request.start_revision > 0 && first.is_none_or(|first| revision < first) {
                true => (
                    Property::Resumable,
                    format!("from revision {low} on {past}"),
                    at,
                ),
                false => (Property::Reliable, past, at),
            }
        };
        let kind = match fact.kind {
            EventKind::Put => "put",
            EventKind::Delete => "delete",
        };
        let title = format!("{past} without the {kind} of {key} at revision {revision}");
        let mut found = Finding::new(title, Vec::new())
            .because(format!(
                "By {} revision {revision} is {} of {key}.",
                fact.origin.words(),
                content(fact)
            ))
            .because(format!(
                "The watch asks for it, and was past it at {}.",
                ms(at)
            ))
            .seen(at)
            .citing([fact.origin.source()])
            .of_revisions(&[revision, high])
            .of_key(key);
        found.facts.missing = Some(fact.kind);
        delivered.breaches.add(property, found);
    }
}
