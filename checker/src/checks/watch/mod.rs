//! Watch: watches deliver what was written, whole, in order and once.
//!
//! The guarantees are those of etcd's documentation (`learning/api_guarantees`, "Watch APIs") and of
//! its robustness test (`tests/robustness/validate/watch.go`), under their names: filtered, ordered,
//! unique, atomic, bookmarkable, resumable, reliable, prev-kv, is-create.
//!
//! Evidence: every watch in the history, with its messages. The events of a revision are known from acknowledged
//! writes, from key-values in responses, and from other watches. A write with an unknown outcome counts once one of
//! these shows it. An event is reported as missing only if it is known and the watch has passed its revision.
//! [`unseen_deletes`] adds the deletes that no response lists, such as those of expired leases.
//!
//! gauntlet adds one guarantee, prompt, with a time limit, because a silent watch satisfies all the others.
//!
//! Revisions about which writes contradict each other are left to the linearizability check. A diverged member's
//! responses are not evidence.
//!
//! Time and memory are linear in messages, events and responses. Each is visited once, and a key's known events once
//! more for each watch of that key.

mod addressed;
mod carried;
mod delivered;
mod headers;
mod known_events;
mod messages;
mod progress;
mod prompt;
mod properties;
mod unseen_deletes;

use std::collections::{BTreeMap, HashSet};

pub(crate) use self::carried::CarriedWatches;
use self::carried::WatchState;
use self::delivered::Deliveries;
use self::known_events::{EventIndex, MemberRevisions};
use self::messages::MessageRules;
use self::prompt::{WatchActivity, next_due, prompt};
use self::properties::{COMPACTED_DELETE, content};
use self::unseen_deletes::VanishedKeys;
use super::converges::diverged_members;
use super::findings::Findings;
use crate::history::words::{count, timestamp};
use crate::history::{Bytes, EventKind, Request, Response};
use crate::run::{Class, OptionalRule, Run, Watch};
use crate::verdict::{Finding, Gap};

const NO_WATCH: &str = "no client watched anything in this run";

/// How long a client waits on a silent watch at the end of a run.
const LAST_WAIT_NS: u64 = 7_000_000_000;

/// Shorter holds in that wait do not explain why the time limit was not reached.
const HELD_MIN_NS: u64 = 1_000_000_000;

pub(super) fn check(
    run: &Run<'_>,
    carried: &CarriedWatches,
    findings: &mut Findings,
) -> CarriedWatches {
    let boundary = run.boundary();
    if run.watches.is_empty() && boundary.is_none() && !carried.progress.has_requests() {
        findings.not_run(NO_WATCH);
        return CarriedWatches::default();
    }
    let (watches, strays): (Vec<_>, Vec<_>) = run
        .watches
        .iter()
        .map(|watch| addressed::separate(watch, carried.state(watch)))
        .unzip();
    let diverged = diverged_members(run);
    let mut known_events = EventIndex::of(run, carried, &diverged);
    let reached = MemberRevisions::of(run, carried);
    let serving = WatchActivity::of(run, carried, &watches);
    let (mut events, mut bookmarks, mut active) = (0, 0, 0);
    let mut silent = 0;
    let rules = MessageRules::of(run, carried, &diverged);
    let is_consistent = known_events.disputed.is_empty();
    let is_exact = is_consistent && run.applies(OptionalRule::WatchHeaders);
    let fills_batches = run.applies(OptionalRule::WatchBatches);
    // Diverged members come last, so that their events are not evidence against other members.
    let groups: (Vec<_>, Vec<_>) = watches
        .iter()
        .zip(run.watches.iter().zip(strays))
        .partition(|(watch, _)| !diverged.contains(watch.op.member));
    let (mut states, mut vanished) = (BTreeMap::new(), None);
    for group in [groups.0, groups.1] {
        let delivered: Vec<_> = group
            .iter()
            .map(|(watch, _)| {
                Deliveries::of(
                    watch,
                    carried.state(watch),
                    &mut known_events,
                    &reached,
                    &run.about,
                )
            })
            .collect();
        if is_consistent && !group.is_empty() {
            vanished = Some(VanishedKeys::of(run, carried, &known_events));
        }
        for ((watch, (recorded, strays)), mut delivered) in group.into_iter().zip(delivered) {
            let earlier = carried.state(watch);
            events += count_messages(&delivered, earlier, &known_events, findings);
            bookmarks += delivered.bookmarks;
            if !(is_exact && headers::has_outdated_start(watch, &reached)) {
                missing(watch, &mut delivered, &known_events);
                if let Some(vanished) = &vanished {
                    vanished.judge(watch, &mut delivered, &known_events);
                }
            }
            let has_right_events = !delivered.breaches.has_wrong_events();
            delivered.breaches.inherit_build(findings);
            rules.judge(watch, earlier, &mut delivered.breaches);
            if is_exact && has_right_events {
                rules.judge_order(watch, &known_events, &mut delivered.breaches);
            }
            if is_exact {
                let batches = fills_batches && has_right_events;
                headers::judge(
                    watch,
                    earlier,
                    &mut delivered,
                    &known_events,
                    &reached,
                    batches,
                );
            }
            if watch.op.ret.is_some() || boundary.is_some() {
                prompt(
                    watch,
                    earlier,
                    &mut delivered,
                    (&known_events, &reached),
                    &serving,
                );
            }
            active += usize::from(!delivered.events.is_empty() || delivered.bookmarks > 0);
            if earlier.ends_in(run, watch) {
                if is_rightly_silent(watch, earlier, &delivered, &known_events) {
                    silent += 1;
                } else {
                    count_watch(watch, &delivered, &serving, findings);
                }
                if !delivered.breaches.has_violation() {
                    report_unfinished(run, watch, earlier, &serving, findings);
                }
            }
            if boundary.is_some() {
                states.insert(
                    watch.op.id.number(),
                    WatchState::after(watch, recorded, &delivered, earlier),
                );
            }
            findings.add_watch(watch, delivered.breaches);
            findings.add_watch(watch, strays);
        }
    }
    let progress = progress::count_requests(
        run,
        carried,
        &watches,
        (&known_events, &reached),
        &serving,
        findings,
    );
    let mut next = CarriedWatches::default();
    if let Some(boundary) = boundary {
        let due = due_events(&watches, &states, &known_events);
        let events = known_events.window(boundary.revision.unwrap_or(i64::MAX), &due);
        next = CarriedWatches {
            states,
            closed: Vec::new(),
            unseen_deletes: vanished.map_or_else(Vec::new, |keys| keys.since(events.floor)),
            events,
            reached: reached.recent(boundary.at),
            activity: serving.carry(&watches),
            progress,
            may_have_auth: rules.may_have_auth,
        };
        next.keep_live_watches(run, carried, boundary.at);
        if watches.is_empty() {
            findings.not_run(NO_WATCH);
        }
    } else {
        progress::judge(&progress, findings);
    }
    report_missing_evidence(run, carried, &known_events, findings);
    let mut holds = Vec::new();
    if events > 0 {
        let events = count(events, "event");
        holds.push(format!(
            "{events} arrived in order and once, with none skipped"
        ));
    }
    if bookmarks > 0 {
        let notifications = count(bookmarks as usize, "progress notification");
        holds.push(format!("{notifications} matched the events"));
    }
    let mut parts = Vec::new();
    if !holds.is_empty() {
        let streams = count(active, "watch stream");
        parts.push(format!("on {streams}, {}", holds.join(", and ")));
    }
    findings.judged(silent, "silent watch stream");
    if silent > 0 {
        let streams = count(silent, "watch stream");
        parts.push(format!("{streams} rightly received no event"));
    }
    let holds = parts.join("; ");
    let new = watches
        .iter()
        .filter(|watch| !carried.states.contains_key(&watch.op.id.number()));
    let figures = [
        ("watches", new.count() as u64),
        ("events", events as u64),
        ("progress", bookmarks),
        ("acknowledged_revisions", known_events.acknowledged() as u64),
    ];
    findings.finish(holds, &figures);
    next
}

/// The revision and key of the next known event of each open watch.
fn due_events<'a>(
    watches: &[Watch<'_>],
    states: &BTreeMap<u64, WatchState>,
    known_events: &EventIndex<'a>,
) -> HashSet<(i64, &'a Bytes)> {
    let open = watches.iter().filter(|watch| watch.op.ret.is_none());
    let due = open.filter_map(|watch| {
        let reported = states.get(&watch.op.id.number())?.position.reported()?;
        next_due(watch, known_events, reported)
    });
    due.map(|(revision, key, _)| (revision, key)).collect()
}

/// Makes the check inconclusive if messages were not recorded, or if responses contradict each other.
fn report_missing_evidence(
    run: &Run<'_>,
    carried: &CarriedWatches,
    known_events: &EventIndex<'_>,
    findings: &mut Findings,
) {
    let lost: Vec<_> = run
        .watches
        .iter()
        .filter(|watch| lacks_messages(watch, carried.state(watch)))
        .map(Watch::name)
        .collect();
    if let Some(first) = lost.first() {
        findings.inconclusive(Finding::new(
            format!(
                "messages of {} are missing from the history; the first such watch is {first}",
                count(lost.len(), "watch stream")
            ),
            vec![
                "The client's count of watch messages differs from the number recorded.".to_owned(),
            ],
        ));
    }
    if let (Some(first), Some(last)) = (known_events.disputed.first(), known_events.disputed.last())
    {
        let mut torn = Finding::new(
            format!(
                "the watch events of {} were not checked: the store's responses contradict each other about those events",
                count(known_events.disputed.len(), "revision")
            ),
            vec![format!("They are between {first} and {last}.")],
        );
        torn.revisions = vec![*first, *last];
        findings.inconclusive(torn);
    }
}

/// Whether a watch received nothing although its keys changed while it was open, because its start revision or its
/// filters exclude every such event. A watch whose keys never changed has tested nothing.
fn is_rightly_silent(
    watch: &Watch<'_>,
    earlier: &WatchState,
    delivered: &Deliveries<'_>,
    known_events: &EventIndex<'_>,
) -> bool {
    let position = &delivered.position;
    let first = earlier.last.as_ref().or(watch.messages.first().copied());
    let Some(created) = first.map(|first| &first.response) else {
        return false;
    };
    let is_silent = position.highest.is_none() && position.progress.is_none();
    if !is_silent || !created.created || created.canceled {
        return false;
    }
    let request = watch.request;
    let start = match request.start_revision {
        ..=0 => created.header.revision.saturating_add(1),
        start => start,
    };
    let first_key = request.first_key();
    let from = start.min(created.header.revision.saturating_add(1));
    let mut has_excluded_event = false;
    for (revision, _, fact) in known_events.within(&first_key, &request.range_end, (from, i64::MAX))
    {
        let was_open = known_events
            .sent_at(revision)
            .is_some_and(|sent| watch.op.ret.is_none_or(|end| sent < end));
        if revision < start || !wants(watch, fact.kind) {
            has_excluded_event |= was_open && revision > created.header.revision;
        } else if was_open || known_events.sent_at(revision).is_none() {
            return false;
        }
    }
    has_excluded_event
}

/// Counts what was not judged of a watch as a whole.
fn count_watch(
    watch: &Watch<'_>,
    delivered: &Deliveries<'_>,
    serving: &WatchActivity<'_>,
    findings: &mut Findings,
) {
    if delivered.position.highest.is_none() && delivered.position.progress.is_none() {
        findings.not_judged(
            Gap::NothingToJudge,
            1,
            "watch stream",
            "no event or progress notification",
        );
    } else if !serving.can_be_late(watch) {
        findings.not_judged(
            Gap::NothingToJudge,
            1,
            "delivery deadline",
            "the member served requests for less than 5 s while the watch was open",
        );
    }
}

/// Counts what was judged of a watch's messages. Returns the number of judged events.
fn count_messages(
    delivered: &Deliveries<'_>,
    earlier: &WatchState,
    known_events: &EventIndex<'_>,
    findings: &mut Findings,
) -> usize {
    let all = delivered
        .events
        .len()
        .saturating_sub(earlier.fragment.len());
    let too_old = delivered
        .events
        .iter()
        .filter(|(revision, ..)| (1..known_events.sealed.floor).contains(revision));
    let events = all.saturating_sub(too_old.count());
    findings.judged(events, "event");
    findings.judged(delivered.bookmarks as usize, "progress notification");
    let why = "written too long before the segment, so only the order was checked";
    findings.not_judged(Gap::OtherSegment, all - events, "event", why);
    let why = "the history does not record every compaction";
    findings.not_judged(
        Gap::NotExposed,
        delivered.compactions_not_judged,
        "cancellation",
        why,
    );
    let why = "possibly compacted, or sent after a cancel request";
    findings.not_judged(
        Gap::Ambiguous,
        delivered.previous_excused,
        "missing previous value",
        why,
    );
    events
}

/// Reports a watch that had not received all events when its client gave up waiting, although it exceeded no time
/// limit. Unless an injected fault explains the delay, the watch check is then inconclusive.
fn report_unfinished(
    run: &Run<'_>,
    watch: &Watch<'_>,
    earlier: &WatchState,
    serving: &WatchActivity<'_>,
    findings: &mut Findings,
) {
    let gave_up = match watch.op.response() {
        Some(Response::WatchEnd { meanwhile, .. }) if meanwhile.gave_up > 0 => meanwhile.gave_up,
        _ => return,
    };
    let member = watch.op.member;
    let sealed = earlier.last.as_ref();
    let silent_since = watch
        .messages
        .last()
        .copied()
        .or(sealed)
        .map_or(watch.op.call, |last| last.at);
    // The client's reads during the wait show whether the member was reachable.
    let mut reads = run.traffic().iter().filter(|op| {
        op.client == watch.op.client
            && matches!(op.request, Request::Range(_))
            && (silent_since..gave_up).contains(&op.call)
    });
    let waited_since = silent_since.max(gave_up.saturating_sub(LAST_WAIT_NS));
    let was_held = serving.held_between(watch, waited_since, gave_up) >= HELD_MIN_NS;
    if reads.any(|read| read.class == Class::Ok) && !was_held {
        let title = format!("{} was still behind at the end of the run", watch.name());
        let why = format!(
            "It received nothing from {} to {}. That is within the time limit: {member} was not serving for long enough, or the next message was large.",
            timestamp(silent_since),
            timestamp(gave_up)
        );
        findings.inconclusive(Finding::new(title, vec![why]).about(&[member]));
    } else {
        let why = "it was still catching up, or its member was unavailable or blocked by a fault";
        findings.not_judged(Gap::Ambiguous, 1, "watch ending", why);
    }
}

/// Whether the number of messages that the client counted for a watch differs from the number in the history. The
/// client does not count messages that arrive after the watch is closed.
fn lacks_messages(watch: &Watch<'_>, earlier: &WatchState) -> bool {
    let messages = watch.messages.iter();
    let before_end = messages.filter(|message| Some(message.at) <= watch.op.ret);
    let recorded = [before_end.count() as u64, watch.messages.len() as u64];
    let recorded = recorded.map(|own| own + earlier.messages);
    !earlier.is_closed && watch.counted().is_some_and(|n| !recorded.contains(&n))
}

/// The first of the ascending pairs of a revision and a time that reaches `revision`.
fn first_past(steps: &[(i64, u64)], revision: i64) -> (i64, u64) {
    let first = steps.partition_point(|(reached, _)| *reached < revision);
    steps.get(first).copied().unwrap_or_default()
}

/// Whether events of this kind pass the watch's filters.
fn wants(watch: &Watch<'_>, kind: EventKind) -> bool {
    match kind {
        EventKind::Put => !watch.request.filter_put,
        EventKind::Delete => !watch.request.filter_delete,
    }
}

/// Finds the known events that a watch skipped.
fn missing<'a>(watch: &Watch<'a>, delivered: &mut Deliveries<'a>, known_events: &EventIndex<'a>) {
    let request = watch.request;
    let first = delivered.position.first.map(|(revision, _)| revision);
    let last_event = delivered
        .position
        .complete()
        .map_or(0, |(revision, _)| revision);
    let judged_earlier = delivered.resumed.passed().map_or(0, |(_, high)| high);
    let Some((low, high)) = delivered.judged_revisions(known_events) else {
        return;
    };
    for (revision, key, fact) in
        known_events.within(&request.first_key(), &request.range_end, (low, high))
    {
        if !wants(watch, fact.kind)
            || revision <= judged_earlier && fact.origin.is_sealed()
            || delivered.events.contains(&(revision, key, fact.kind))
            || known_events.may_be_compacted(revision, key, fact.kind)
        {
            continue;
        }
        let (property, past, at) = if revision > last_event {
            let (progress, at) = first_past(&delivered.progress_steps, revision);
            let past = format!("received progress to revision {progress}");
            (properties::BOOKMARKABLE, past, at)
        } else {
            let (next, at) = first_past(&delivered.event_steps, revision);
            let past = format!("went on to revision {next}");
            if request.start_revision > 0 && first.is_none_or(|first| revision < first) {
                (
                    properties::RESUMABLE,
                    format!("from revision {low} on {past}"),
                    at,
                )
            } else {
                (properties::RELIABLE, past, at)
            }
        };
        let kind = match fact.kind {
            EventKind::Put => "put",
            EventKind::Delete => "delete",
        };
        let title = format!("{past} without the {kind} of {key} at revision {revision}");
        let mut found = Finding::new(title, Vec::new())
            .because(format!(
                "According to {}, revision {revision} is {} of {key}.",
                fact.origin.words(),
                content(fact)
            ))
            .because(format!(
                "The event matches the watch, which had passed it at {}.",
                timestamp(at)
            ))
            .seen(at)
            .citing(fact.origin.source())
            .of_revisions(&[revision, high])
            .of_key(key);
        found.facts.missing = Some(fact.kind);
        let is_compacted =
            known_events.compaction_at(revision).is_some() && fact.kind == EventKind::Delete;
        let case = if is_compacted { COMPACTED_DELETE } else { "" };
        delivered.breaches.add(property.in_case(case), found);
    }
}
