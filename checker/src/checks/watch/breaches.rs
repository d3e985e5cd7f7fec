//! Names the guarantees of a watch as etcd does, and reports their violations.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use super::known_events::Fact;
use crate::checks::findings::Findings;
use crate::history::words::quote;
use crate::history::{Event, EventKind};
use crate::run::{OperationId, Watch};
use crate::verdict::{Finding, FindingKind, Kind};

/// A guarantee of a watch, by the name that etcd's documentation or robustness test gives it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Property {
    Filtered,
    Ordered,
    Unique,
    Atomic,
    Bookmarkable,
    /// A progress notification has a lower revision than an earlier message of the watch, but no event was missed.
    LateProgress,
    Header,
    /// The response that confirms the watch's creation has a revision that the member had not reached.
    CreatedHeader,
    Resumable,
    Reliable,
    PrevKv,
    IsCreate,
    /// Events arrive within a time limit. This is gauntlet's own guarantee: etcd's documentation sets no limit.
    Prompt,
    /// A member ignores progress requests on a stream that is otherwise known to work.
    Progress,
    /// A member ignores progress requests on a stream that may also be stalled.
    PromptProgress,
    CanceledTwice,
    /// The watch was canceled twice, both times because of a compaction.
    CompactedTwice,
    AfterCancel,
    UnknownWatch,
    NotCreated,
    CanceledWithoutCause,
    Message,
}

impl Property {
    pub(super) fn kind(self) -> FindingKind {
        match self {
            Self::Filtered => FindingKind::Filtered,
            Self::Ordered => FindingKind::Ordered,
            Self::Unique => FindingKind::Unique,
            Self::Atomic => FindingKind::Atomic,
            Self::Bookmarkable => FindingKind::Bookmarkable,
            Self::LateProgress => FindingKind::LateProgress,
            Self::Header | Self::CreatedHeader => FindingKind::WatchHeader,
            Self::Resumable => FindingKind::Resumable,
            Self::Reliable => FindingKind::Reliable,
            Self::PrevKv => FindingKind::PrevKv,
            Self::IsCreate => FindingKind::IsCreate,
            Self::Prompt | Self::PromptProgress => FindingKind::Prompt,
            Self::Progress => FindingKind::ProgressIgnored,
            Self::CanceledTwice | Self::CompactedTwice => FindingKind::CanceledTwice,
            Self::AfterCancel => FindingKind::AfterCancel,
            Self::UnknownWatch => FindingKind::UnknownWatch,
            Self::NotCreated => FindingKind::NotCreated,
            Self::CanceledWithoutCause => FindingKind::CanceledWithoutCause,
            Self::Message => FindingKind::WatchMessage,
        }
    }

    fn statement(self) -> &'static str {
        match self {
            Self::Filtered => {
                "A watch delivers only events of the keys, kinds and revisions that were asked for."
            }
            Self::Ordered => "Events of a watch are ordered by revision.",
            Self::Unique => "No event appears twice on a watch.",
            Self::Atomic => "The events of one revision come in one message.",
            Self::Bookmarkable => {
                "A progress notification for a revision guarantees that every event up to it was delivered."
            }
            Self::LateProgress => "The revisions of a watch's messages never decrease.",
            Self::Header | Self::CreatedHeader => {
                "A watch response's header holds the store's revision when the response was created."
            }
            Self::Resumable => {
                "A watch that starts in the past delivers every event from its start revision on, \
                 unless that is compacted."
            }
            Self::Reliable => {
                "Every event is a write or delete that happened; between the first and the last event \
                 of a watch none is missing."
            }
            Self::PrevKv => {
                "The previous key-value is the one just before the event; it is omitted only if \
                 it is compacted."
            }
            Self::IsCreate => {
                "An event's version is 1 if and only if it created the key, and then its create \
                 revision is its own."
            }
            Self::Prompt | Self::PromptProgress => {
                "A member delivers applied events and responds to watch requests within 5 \
                 seconds in which it serves other clients."
            }
            Self::Progress => {
                "A member responds to a progress request if the stream's watches are synced."
            }
            Self::CanceledTwice | Self::CompactedTwice | Self::AfterCancel => {
                "A cancellation is the last message of a watch."
            }
            Self::NotCreated => "The first message of a watch confirms its creation.",
            Self::CanceledWithoutCause => {
                "A valid watch stays open until its client cancels it or its next revision is compacted."
            }
            Self::Message => {
                "A message is a creation response, a cancellation, a progress notification or a list of events, in the form that the watch requested."
            }
            Self::UnknownWatch => {
                "A stream delivers messages only for the watches that were created on it."
            }
        }
    }
}

/// The violations of one watch. For each property, the first is reported (preferably one that cites another operation)
/// and the rest are counted. Each title is a phrase that follows the watch's name.
#[derive(Default)]
pub(super) struct Violations(BTreeMap<Property, (Finding, usize)>);

impl Violations {
    pub(super) fn add(&mut self, property: Property, found: Finding) {
        let cites = |found: &Finding| found.operations.len() + found.observations.len() > 0;
        match self.0.entry(property) {
            Entry::Vacant(place) => _ = place.insert((found, 0)),
            Entry::Occupied(mut place) => {
                let (first, more) = place.get_mut();
                *more += 1;
                let since = [first.since, first.at, found.at]
                    .into_iter()
                    .flatten()
                    .min();
                if (!cites(&found), found.at) < (!cites(first), first.at) {
                    *first = found;
                }
                first.since = since.filter(|_| since < first.at);
            }
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(super) fn report(self, watch: &Watch<'_>, findings: &mut Findings) {
        for (property, mut finding) in self.findings(watch) {
            if let Some(general) = property.kind().harmful_form() {
                finding.facts.general_kind = Some(Kind::new(general));
            }
            let field = match property {
                Property::CompactedTwice => "compact_revision",
                Property::CreatedHeader => "created",
                Property::PromptProgress => "progress",
                _ => "",
            };
            findings.add_field_violation(property.kind(), field, finding);
        }
    }

    fn findings(self, watch: &Watch<'_>) -> impl Iterator<Item = (Property, Finding)> {
        let name = watch.name();
        let member = Some(watch.op.member).filter(|member| !member.is_empty());
        let id = watch.op.id;
        self.0
            .into_iter()
            .map(move |(property, (mut found, more))| {
                let cited = std::mem::take(&mut found.operations);
                found.facts.watch = std::mem::take(&mut found.title);
                found.title = format!("{}: {name} {}", property.kind(), found.facts.watch);
                let mut found = match found.facts.rule {
                    None => found.by_rule(property.statement()),
                    Some(_) => found.because(property.statement()),
                };
                if more > 0 {
                    found = found.because(format!(
                        "{more} more violations of this kind on this watch."
                    ));
                }
                let cited = cited.into_iter().map(OperationId::History);
                let found = found.citing([id]).citing(cited);
                (property, found.about(member.as_slice()))
            })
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
