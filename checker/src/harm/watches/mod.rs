//! Harm to watchers: events that were skipped, watches that were never restored, and watches that fell behind.

mod abandoned;
mod lists;
mod missed;
mod reads;
mod rejected;
mod stalled;

use std::collections::{BTreeMap, HashMap};

use crate::history::words::{Detail, count, quote, range};
use crate::history::{ErrorOrigin, EventKind, Outcome, WatchResponse};
use crate::run::{Run, Watch};
use api::errors::messages::is_stale_token;

use self::lists::{Lists, is_at_exit, list_delay};
use self::reads::KeyReads;
use self::rejected::RejectionLoop;
use crate::harm::baseline::{Baseline, KeyUsage};
use crate::harm::clients::{ClientRequest, Process};
use crate::harm::finding::{ClientFinding, Evidence, Findings, Severity};
use crate::harm::keys::KeyRange;
use crate::harm::revisions::{Cause, Change, Revision, Revisions};
use crate::harm::{CLOSE_SKEW, EXIT_TIME, MS};

/// gRPC status codes.
const CANCELED: i32 = 1;
const DEADLINE_EXCEEDED: i32 = 4;

/// A response that the proxy saw this shortly before a connection broke may not have reached the client.
const DELIVERY_TIME: u64 = 250 * MS;

const COMPACTION_ADVICE: &str =
    "After a compaction error, read the keys again and watch from that response's revision plus 1.";

/// One watch of a client process.
struct ClientWatch<'a> {
    request: ClientRequest<'a>,
    watch: &'a Watch<'a>,
    /// The time at which the store confirmed the watch, and the first revision that it covers.
    created: Option<(u64, i64)>,
    /// The first revision that the watch has not delivered.
    next_revision: i64,
    end: WatchEnd,
    /// When the watch was closed or broke; `u64::MAX` if it was still open at the end of the run.
    ended_at: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum WatchEnd {
    /// The client canceled the watch or exited, or the watch is still open.
    Voluntary,
    Compacted {
        revision: i64,
    },
    /// The connection broke or the store canceled the watch, for this reason.
    Broken(String),
}

/// A change that a watch should deliver.
struct WatchEvent<'r, 'a> {
    revision: &'r Revision<'a>,
    change: &'r Change,
}

pub(crate) fn check<'a>(
    run: &'a Run<'a>,
    process: &Process<'a>,
    revisions: &Revisions<'a>,
    baseline: &Baseline,
    findings: &mut Findings,
) {
    let groups = group_watches(run, process);
    let watched = Vec::from_iter(groups.iter().map(|group| group[0].range()));
    for group in &groups {
        for watch in group {
            if let Some(note) = stalled::check(run, process, watch, revisions) {
                findings.add(process.id, watch.keys(), (Severity::Note, note));
            }
        }
        if group.iter().all(|watch| watch.end == WatchEnd::Voluntary) {
            continue;
        }
        let usage = baseline.watches.usage(process, group[0].range(), &watched);
        let mut usage = usage.unwrap_or_default();
        usage.skips_events |= skips_on_purpose(group);
        usage.list_delay = usage.list_delay.max(list_delay(process, group));
        for lost in find_lost_events(run, process, &groups, group, revisions, usage) {
            findings.add(process.id, group[0].keys(), lost);
        }
    }
}

/// Finds the events that one of a process's `groups` of watches lost.
fn find_lost_events<'a>(
    run: &Run<'_>,
    process: &Process<'a>,
    groups: &[Vec<ClientWatch<'a>>],
    group: &[ClientWatch<'a>],
    revisions: &Revisions<'a>,
    usage: KeyUsage,
) -> Vec<(Severity, ClientFinding)> {
    let rejections =
        RejectionLoop::of(run, group).filter(|found| !found.last().is_replaced(groups));
    let rejected = rejections
        .as_ref()
        .and_then(|found| found.check(process, revisions, usage));
    if usage.skips_events {
        return Vec::from_iter(rejected);
    }
    let before_loop = rejections.map_or(group, |found| found.earlier);
    let interrupted = before_loop.iter().filter(|watch| watch.was_interrupted());
    let mut lost = Vec::from_iter(
        interrupted.filter_map(|watch| missed::check(run, process, group, watch, revisions, usage)),
    );
    let interrupted = group.iter().filter(|watch| watch.was_interrupted());
    let abandoned = interrupted
        .filter_map(|watch| abandoned::check(process, groups, group, watch, revisions, usage));
    // A client that gives up after some rejections matches both rules. Only the stronger result is reported.
    match rejected {
        Some(mistake @ (Severity::Mistake, _)) => lost.push(mistake),
        Some(note) => lost.extend(
            [note]
                .into_iter()
                .chain(abandoned)
                .min_by_key(|(severity, _)| *severity),
        ),
        None => lost.extend(abandoned),
    }
    lost
}

/// How a process used its watches of each key range.
pub(crate) fn usages<'a>(run: &'a Run<'a>, process: &Process<'a>) -> Vec<(KeyRange<'a>, KeyUsage)> {
    let kept_for = |watch: &ClientWatch<'_>| {
        if watch.end == WatchEnd::Voluntary && watch.lasted_until_exit(process) {
            (watch.ended_at.min(process.alive_until)).saturating_sub(watch.request.call)
        } else {
            0
        }
    };
    let groups = group_watches(run, process);
    Vec::from_iter(groups.iter().map(|group| {
        let lists = Lists::since(process, group[0].range(), group[0].request.call);
        let usage = KeyUsage {
            kept_for: group.iter().map(kept_for).min().unwrap_or(0),
            skips_events: skips_on_purpose(group),
            list_delay: list_delay(process, group),
            lists_at_exit: lists.successful().any(|list| is_at_exit(process, list)),
        };
        (group[0].range(), usage)
    }))
}

/// Groups a process's watches by their keys and filters. A watch can resume only another of its group.
fn group_watches<'a>(run: &'a Run<'a>, process: &Process<'a>) -> Vec<Vec<ClientWatch<'a>>> {
    let requests = process.requests.iter();
    let is_watch = |request: &&ClientRequest<'_>| request.request.kind() == "watch";
    let requests: HashMap<_, _> = requests
        .filter(is_watch)
        .map(|request| (request.id, *request))
        .collect();
    if requests.is_empty() {
        return Vec::new();
    }
    let mut groups: BTreeMap<_, Vec<ClientWatch<'_>>> = BTreeMap::new();
    for watch in &run.watches {
        if let Some(request) = requests.get(&watch.op.id) {
            let asked = watch.request;
            let filters = (asked.filter_put, asked.filter_delete);
            let group = groups.entry((&asked.key, &asked.range_end, filters));
            group.or_default().push(ClientWatch::new(*request, watch));
        }
    }
    groups.into_values().collect()
}

/// The revision up to which a message shows that the watch is complete.
fn delivered_revision(message: &WatchResponse) -> Option<i64> {
    match message.events.last() {
        Some(event) => Some(event.kv.mod_revision),
        None if message.created || message.canceled => None,
        None => Some(message.header.revision),
    }
}

impl<'a> ClientWatch<'a> {
    fn new(request: ClientRequest<'a>, watch: &'a Watch<'a>) -> Self {
        let first = watch.messages.first();
        let created = first.filter(|first| first.response.created && !first.response.canceled);
        let created = created.map(|created| match watch.request.start_revision {
            ..=0 => (created.at, created.response.header.revision + 1),
            start => (created.at, start),
        });
        let messages = watch.messages.iter();
        let delivered = messages.filter_map(|message| delivered_revision(&message.response));
        let first_revision = created.map_or(0, |(_, revision)| revision);
        let canceled = watch
            .messages
            .iter()
            .find(|message| message.response.canceled);
        Self {
            request,
            watch,
            created,
            next_revision: delivered.fold(first_revision, |next, last| next.max(last + 1)),
            end: WatchEnd::of(canceled.map(|message| &message.response), request.outcome),
            ended_at: (canceled.map(|message| message.at).or(request.ret)).unwrap_or(u64::MAX),
        }
    }

    fn range(&self) -> KeyRange<'a> {
        KeyRange::new(&self.watch.request.key, &self.watch.request.range_end)
    }

    fn keys(&self) -> String {
        range(self.range().key, self.range().end, Detail::SHORT)
    }

    fn start_revision(&self) -> i64 {
        self.watch.request.start_revision
    }

    fn has_events(&self) -> bool {
        let mut messages = self.watch.messages.iter();
        messages.any(|message| !message.response.events.is_empty())
    }

    /// Whether the client knew that the watch was established, and then lost it without having canceled it.
    fn was_interrupted(&self) -> bool {
        let is_known = |(created_at, _): (u64, i64)| {
            self.start_revision() > 0
                || self.has_events()
                || self.ended_at.saturating_sub(created_at) >= DELIVERY_TIME
        };
        self.end != WatchEnd::Voluntary && self.created.is_some_and(is_known)
    }

    /// The reason with which etcd canceled the watch, or else the error of its stream. Empty if there is neither.
    fn error(&self) -> &str {
        let last = self.watch.messages.last().map(|message| &message.response);
        match (last, self.request.outcome) {
            (Some(message), _) if message.canceled => &message.cancel_reason,
            (_, Some(Outcome::Error { message, .. })) => message,
            _ => "",
        }
    }

    /// Whether etcd rejected the watch, and would reject the same request again.
    fn is_rejected(&self) -> bool {
        !self.has_events()
            && (matches!(self.end, WatchEnd::Compacted { .. }) || is_stale_token(self.error()))
    }

    /// Whether the process went on to watch some of these keys with another range or filter.
    fn is_replaced(&self, groups: &[Vec<Self>]) -> bool {
        let overlapping = groups.iter().filter(|group| {
            group[0].range().overlaps(self.range())
                && group
                    .iter()
                    .all(|watch| watch.request.id != self.request.id)
        });
        overlapping
            .flatten()
            .any(|other| other.follows(self) && !other.is_rejected())
    }

    fn lasted_until_exit(&self, process: &Process<'_>) -> bool {
        self.ended_at.saturating_add(EXIT_TIME) >= process.alive_until
    }

    /// Whether the watch was requested after `earlier` had ended.
    fn follows(&self, earlier: &Self) -> bool {
        self.request.call > earlier.request.call
            && self.request.call.saturating_add(CLOSE_SKEW) >= earlier.ended_at
    }

    /// The events that the watch should deliver for these revisions. Revisions whose content is uncertain are skipped.
    fn events<'r>(
        &self,
        revisions: &'r [Revision<'a>],
    ) -> impl Iterator<Item = WatchEvent<'r, 'a>> + use<'r, 'a> {
        let (range, request) = (self.range(), self.watch.request);
        let certain = revisions.iter().filter(|revision| revision.is_certain);
        let events = certain.flat_map(|revision| {
            let changes = revision.changes.iter();
            changes.map(move |change| WatchEvent { revision, change })
        });
        events.filter(move |event| {
            let is_filtered = match event.change.kind {
                EventKind::Put => request.filter_put,
                EventKind::Delete => request.filter_delete,
            };
            !is_filtered && range.contains(&event.change.kv.key)
        })
    }

    /// The events from revision `first` until the process exited, except those of keys that it read individually after
    /// the watch had ended.
    fn unread_events<'r>(
        &self,
        process: &Process<'a>,
        revisions: &'r Revisions<'a>,
        first: i64,
    ) -> Vec<WatchEvent<'r, 'a>> {
        let later = revisions.since(first);
        let while_alive =
            &later[..later.partition_point(|revision| revision.known_at <= process.alive_until)];
        let polled = KeyReads::of(process.requests_since(self.ended_at), self.range());
        let events = self.events(while_alive);
        Vec::from_iter(events.filter(|event| polled.revision_of(&event.change.kv.key).is_none()))
    }

    /// Evidence for an interrupted watch: its create request, and when and why it ended.
    fn interruption(&self) -> [Evidence; 2] {
        let position = format!("complete up to revision {}", self.next_revision - 1);
        let end = format!("the watch ends: {}", self.end.describe());
        [
            Evidence::request(&self.request, &position),
            Evidence::about(&self.request, self.ended_at, end),
        ]
    }
}

/// Whether the process cancels watches of these keys and later starts new ones from the current revision. Such a
/// client does not expect to see every event.
fn skips_on_purpose(group: &[ClientWatch<'_>]) -> bool {
    let is_canceled =
        |watch: &&ClientWatch<'_>| watch.end == WatchEnd::Voluntary && watch.created.is_some();
    let canceled = group.iter().filter(is_canceled);
    canceled
        .min_by_key(|watch| watch.ended_at)
        .is_some_and(|first| {
            let mut later = group.iter().filter(|watch| watch.follows(first));
            later.any(|watch| watch.start_revision() <= 0)
        })
}

impl WatchEnd {
    fn of(canceled: Option<&WatchResponse>, outcome: Option<&Outcome>) -> Self {
        match (canceled, outcome) {
            (Some(message), _) if message.compact_revision > 0 => Self::Compacted {
                revision: message.compact_revision,
            },
            (Some(message), _) if !message.cancel_reason.is_empty() => Self::Broken(format!(
                "etcd canceled it with {}",
                quote(&message.cancel_reason)
            )),
            (
                None,
                Some(Outcome::Error {
                    code,
                    message,
                    origin,
                }),
            ) => match (*code, origin) {
                (CANCELED, ErrorOrigin::Client) | (DEADLINE_EXCEEDED, _) => Self::Voluntary,
                (CANCELED, _) if message == "context canceled" => Self::Voluntary,
                (_, ErrorOrigin::Server) => {
                    Self::Broken(format!("etcd returned {}", quote(message)))
                }
                _ => Self::Broken("the connection broke".to_owned()),
            },
            _ => Self::Voluntary,
        }
    }

    fn describe(&self) -> String {
        match self {
            Self::Voluntary => "the client canceled it".to_owned(),
            Self::Compacted { revision } => {
                format!("the store was compacted at revision {revision}")
            }
            Self::Broken(reason) => reason.clone(),
        }
    }
}

impl WatchEvent<'_, '_> {
    /// Creates evidence that cites the request or lease expiry that caused the event.
    fn evidence(&self, remark: &str) -> Evidence {
        let Revision {
            number, known_at, ..
        } = *self.revision;
        let key = Detail::SHORT.key(&self.change.kv.key);
        let remark = format!("revision {number}, {remark}");
        match self.revision.cause {
            Cause::Request(op) => Evidence {
                at: known_at,
                ..Evidence::request(op, &remark)
            },
            Cause::Expiry { lease } => Evidence::event(
                known_at,
                format!("{key} expires with lease {lease:x}: {remark}"),
            ),
            Cause::Unknown => Evidence::event(known_at, format!("{key} changes: {remark}")),
        }
    }
}

/// Describes events that were never delivered, and cites the first and the last. Returns `None` if there are none.
fn describe_lost(events: &[WatchEvent<'_, '_>]) -> Option<(String, Vec<Evidence>)> {
    let (first, last) = (events.first()?, events.last()?);
    let mut evidence = vec![first.evidence("never delivered")];
    let revisions = if first.revision.number == last.revision.number {
        format!("revision {}", first.revision.number)
    } else {
        evidence.push(last.evidence("never delivered"));
        format!(
            "revisions {} to {}",
            first.revision.number, last.revision.number
        )
    };
    let keys = crate::harm::finding::key_list(events.iter().map(|event| &event.change.kv.key));
    let text = format!("{} of {revisions} ({keys})", count(events.len(), "event"));
    Some((text, evidence))
}
