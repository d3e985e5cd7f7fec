//! Names the guarantees of a watch as etcd does, and reports their violations.

use super::known_events::Fact;
use crate::checks::findings::{Findings, Rule, rules};
use crate::history::words::quote;
use crate::history::{Event, EventKind};
use crate::run::{OperationId, Watch};
use crate::verdict::{Finding, FindingKind as K, Kind};

rules! {
    "A watch delivers only events of the keys, kinds and revisions that were asked for." FILTERED Filtered;
    "Events of a watch are ordered by revision." ORDERED Ordered;
    "No event appears twice on a watch." UNIQUE Unique;
    "The events of one revision come in one message." ATOMIC Atomic;
    "A progress notification for a revision guarantees that every event up to it was delivered."
        BOOKMARKABLE Bookmarkable;
    "The revisions of a watch's messages never decrease." LATE_PROGRESS LateProgress;
    "A watch response's header holds the store's revision when the response was created."
        HEADER WatchHeader, CREATED_HEADER WatchHeader "created";
    "A watch that starts in the past delivers every event from its start revision on, unless that is compacted."
        RESUMABLE Resumable;
    "Every event is a write or delete that happened; between the first and the last event of a watch none is missing."
        RELIABLE Reliable;
    "The previous key-value is the one just before the event; it is omitted only if it is compacted." PREV_KV PrevKv;
    "An event's version is 1 if and only if it created the key, and then its create revision is its own."
        IS_CREATE IsCreate;
    "A member delivers applied events and responds to watch requests within 5 seconds in which it serves other clients."
        /// This is gauntlet's own guarantee: etcd's documentation sets no limit.
        PROMPT Prompt,
        /// A member ignores progress requests on a stream that may also be stalled.
        PROMPT_PROGRESS Prompt "progress";
    "A member responds to a progress request if the stream's watches are synced." PROGRESS ProgressIgnored;
    "A cancellation is the last message of a watch."
        CANCELED_TWICE CanceledTwice, COMPACTED_TWICE CanceledTwice "compact_revision", AFTER_CANCEL AfterCancel;
    "A stream delivers messages only for the watches that were created on it." UNKNOWN_WATCH UnknownWatch;
    "The first message of a watch confirms its creation." NOT_CREATED NotCreated;
    "A valid watch stays open until its client cancels it or its next revision is compacted."
        CANCELED_WITHOUT_CAUSE CanceledWithoutCause;
    "A message is a creation response, a cancellation, a progress notification or a list of events, in the form that the watch requested."
        MESSAGE WatchMessage;
}

/// The case of a skipped delete at a compaction's revision. Known bugs cause it, so it must stand for no other violation.
pub(super) const COMPACTED_DELETE: &str = "compacted delete";

/// Each watch has a collector of its own, in which a title is a phrase that follows the watch's name.
impl Findings {
    /// Skipped puts, skipped deletes and other violations are separate findings, since known bugs cause only some. One
    /// that cites another operation is the better example.
    pub(super) fn add(&mut self, rule: Rule, found: Finding) {
        let rank = (found.cited().next().is_none(), found.at.unwrap_or(0));
        self.add_ranked(rule.for_skipped(found.facts.missing), rank, || found);
    }

    /// Whether the watch skipped, repeated or misplaced events. Its batches and their order are then wrong as a consequence.
    pub(super) fn has_wrong_events(&self) -> bool {
        self.violations().any(|(rule, found)| match rule.kind {
            K::PrevKv | K::IsCreate | K::WatchHeader | K::LateProgress => false,
            K::Bookmarkable if found.facts.missing.is_none() => false,
            _ => rule != rule.in_case(COMPACTED_DELETE),
        })
    }

    pub(super) fn add_watch(&mut self, watch: &Watch<'_>, of_watch: Self) {
        let member = Some(watch.op.member).filter(|member| !member.is_empty());
        self.add_all(of_watch, |kind, mut found| {
            let cited = std::mem::take(&mut found.operations).into_iter();
            found.facts.watch = std::mem::take(&mut found.title);
            found.title = format!("{kind}: {} {}", watch.name(), found.facts.watch);
            if let Some(general) = kind.harmful_form() {
                found.facts.general_kind = Some(Kind::new(general));
            }
            if found.more > 0 {
                let more = found.more;
                found = found.because(format!(
                    "{more} more violations of this kind on this watch."
                ));
            }
            let found = found
                .citing([watch.op.id])
                .citing(cited.map(OperationId::History));
            found.about(member.as_slice())
        });
    }
}

/// Describes an event: `a put of k/1 at revision 7 (version 2, created at 5)`.
pub(super) fn describe_event(event: &Event) -> String {
    let kv = &event.kv;
    match event.kind {
        EventKind::Put if kv.version > 0 => format!(
            "a put of {} at revision {} (version {}, created at {})",
            kv.key, kv.mod_revision, kv.version, kv.create_revision
        ),
        EventKind::Put => format!("a put of {} at revision {}", kv.key, kv.mod_revision),
        EventKind::Delete => format!("a delete of {} at revision {}", kv.key, kv.mod_revision),
    }
}

/// Describes a known event's content: `a put of "v" (version 2, created at 5, lease 7)`.
pub(super) fn content(fact: &Fact<'_>) -> String {
    if fact.kind == EventKind::Delete {
        return "a delete".to_owned();
    }
    let value = fact.value.map_or_else(String::new, |value| {
        format!(" of {}", quote(&value.to_string()))
    });
    let fields = [
        ("version", fact.version),
        ("created at", fact.create),
        ("lease", fact.lease.filter(|lease| *lease != 0)),
    ];
    let known: Vec<_> = fields
        .into_iter()
        .filter_map(|(name, field)| Some(format!("{name} {}", field?)))
        .collect();
    if known.is_empty() {
        format!("a put{value}")
    } else {
        format!("a put{value} ({})", known.join(", "))
    }
}
