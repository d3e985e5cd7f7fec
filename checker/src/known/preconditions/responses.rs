//! Preconditions about the wrong response itself, and about what the cluster was doing while it was produced.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, HashMap, HashSet};

use super::effects::of_kind;
use super::{SECOND_NS, Trigger, cited, is_concerned};
use crate::history::words::{clock_offset, moment};
use crate::history::{
    EffectKind, Meanwhile, OperationId, Phase, ProcessEventKind, Request, Response,
};
use crate::known::members;
use crate::run::{Op, Run, Watch};
use crate::verdict::Finding;

/// Go's longest duration, in seconds. It is the remaining time of a lease on a member that does not expire leases.
const ENDLESS_TTL: i64 = i64::MAX / 1_000_000_000;

/// How long before a finding an event still counts as current.
const RECENT_NS: u64 = 10 * SECOND_NS;

/// etcd synchronizes this many watchers at a time.
const WATCHERS_PER_SYNC: usize = 512;

fn now(since: u64, text: impl Into<String>) -> Trigger {
    let text = text.into();
    Trigger { at: since, text }
}

pub(super) fn in_transaction(run: &Run<'_>, finding: &Finding, since: u64) -> Option<Trigger> {
    let op = cited(run, finding)
        .find(|op| matches!(op.request, Request::Txn(_)) && op.request.puts().next().is_none())?;
    Some(now(
        since,
        format!("a transaction without a put ({})", op.id),
    ))
}

pub(super) fn endless_ttl(run: &Run<'_>, finding: &Finding, since: u64) -> Option<Trigger> {
    let op = cited(run, finding).find(|op| {
        matches!(op.response(), Some(Response::LeaseTimeToLive { ttl, .. }) if *ttl == ENDLESS_TTL)
    })?;
    Some(now(since, format!("a TTL of {ENDLESS_TTL} s ({})", op.id)))
}

/// A member can respond as it takes or loses the leadership, and so before any response shows the change.
pub(super) fn leader_changed(run: &Run<'_>, finding: &Finding, since: u64) -> Option<Trigger> {
    let at = finding.at?;
    let start = match since {
        0 => run.start_of_proof(finding).saturating_sub(RECENT_NS),
        cause => cause,
    };
    // The cluster's first election is not a change.
    let start = start.max(run.phase_at(Phase::Traffic).unwrap_or(0));
    let term = |op: &Op<'_>| op.term().filter(|term| *term > 0);
    let earlier = run.all_ops().filter(|op| op.latest() < start);
    let nearby = || {
        let period = start..=at.saturating_add(SECOND_NS);
        run.all_ops()
            .filter(move |op| period.contains(&op.latest()))
    };
    let old_term = nearby()
        .filter_map(term)
        .chain(earlier.filter_map(term).max())
        .min();
    let changes = nearby().filter(|op| term(op) > old_term || has_no_leader(op));
    // The election of a successor can take longer, and the restarted leader responds meanwhile.
    let exits = run.all_processes().filter(|event| {
        event.event != ProcessEventKind::Started
            && (start..=at).contains(&event.at)
            && run.leader_at(event.at) == Some(&event.member)
    });
    let signs = changes.map(Op::latest).chain(exits.map(|exit| exit.at));
    let at = signs.min()?.min(at);
    let text = format!("a change of leader at {}", moment(at));
    Some(Trigger { at, text })
}

pub(super) fn shifted_leader_clock(
    run: &Run<'_>,
    finding: &Finding,
    since: u64,
) -> Option<Trigger> {
    let leaders: members::Names = run
        .leaders()
        .map(|status| status.member.to_owned())
        .collect();
    let (change, offset_ms) = run.clock_changes().find(|(change, offset_ms)| {
        *offset_ms != 0
            && leaders.contains(&change.member)
            && finding.at.is_none_or(|at| change.at <= at)
    })?;
    Some(now(
        since,
        format!(
            "{}'s clock was shifted by {} at {}",
            change.member,
            clock_offset(offset_ms),
            moment(change.at)
        ),
    ))
}

/// Only a deposed leader can release a read in its own term after a response from a later term.
pub(super) fn repeated_read_index(run: &Run<'_>, finding: &Finding, since: u64) -> Option<Trigger> {
    let read = cited(run, finding).max_by_key(|op| op.call)?;
    if read.request.writes() {
        return None;
    }
    let old_term = read.term()?;
    cited(run, finding).find(|op| op.latest() <= read.call && op.term() > Some(old_term))?;
    let mut retries = of_kind(
        run,
        EffectKind::RetriedReadIndex,
        read.call.saturating_sub(RECENT_NS),
    );
    let retry = retries.rfind(|retry| retry.at <= read.latest())?;
    let text = format!(
        "{} retried a ReadIndex request at {}, and the read was served in term {old_term}, which had ended",
        retry.member,
        moment(retry.at)
    );
    Some(now(since, text))
}

fn has_no_leader(op: &Op<'_>) -> bool {
    matches!(op.response(), Some(Response::Status(status)) if status.leader == 0)
}

/// The finding's first operation shows that a member had applied an entry.
pub(super) fn lagging_leader(run: &Run<'_>, finding: &Finding, since: u64) -> Option<Trigger> {
    let first = cited(run, finding).min_by_key(|op| op.call)?;
    let last = cited(run, finding).max_by_key(|op| op.call)?;
    // A deposed leader that is paused or stalled reports nothing.
    let period = first.call.saturating_sub(RECENT_NS)..=last.latest().saturating_add(SECOND_NS);
    let mut leaders: members::Names = run
        .leaders()
        .filter(|status| period.contains(&status.call))
        .map(|status| status.member.to_owned())
        .collect();
    if leaders.is_empty() {
        leaders = members::every_member(run);
    }
    let has_applied = |leader: &str| {
        let mut own = run
            .all_ops()
            .filter(|op| op.member == leader && op.latest() <= last.call);
        leader == first.member
            || first
                .revision()
                .is_some_and(|revision| own.any(|op| op.revision() > Some(revision)))
    };
    let leader = leaders.iter().find(|leader| !has_applied(leader))?;
    let text = format!("the leader {leader} may not have applied {} yet", first.id);
    Some(now(since, text))
}

pub(super) fn requested_progress(run: &Run<'_>, finding: &Finding, since: u64) -> Option<Trigger> {
    let stream_of = |watch: &Watch<'_>| watch.request.stream.unwrap_or(watch.op.id.number());
    let has_asked = |watch: &Watch<'_>| {
        let mut messages = watch.messages.iter();
        messages.any(|message| {
            let Meanwhile { asked_first, .. } = message.response.meanwhile;
            asked_first > 0 && finding.at.is_none_or(|at| asked_first <= at)
        })
    };
    let is_cited = |watch: &&Watch<'_>| {
        let mut ids = finding.operations.iter();
        ids.any(|id| watch.op.id == OperationId::History(*id))
    };
    let watch = run.watches.iter().filter(is_cited).find(|watch| {
        // A watch without periodic notifications gets only requested ones.
        !watch.request.progress_notify
            || !records_progress_requests(watch)
            || run
                .watches
                .iter()
                .any(|other| stream_of(other) == stream_of(watch) && has_asked(other))
    })?;
    let text = format!("a progress request on the stream of {}", watch.op.id);
    Some(now(since, text))
}

/// Only the harness's own watchers record what they do between messages, and only from format 1.5 on.
fn records_progress_requests(watch: &Watch<'_>) -> bool {
    let mut messages = watch.messages.iter();
    messages.any(|message| message.response.meanwhile != Meanwhile::default())
}

/// For each member, the first watch with which it has as many open watches as it synchronizes at a time.
pub(super) fn many_watches_opened<'r, 'a>(run: &'r Run<'a>) -> impl Iterator<Item = &'r Op<'a>> {
    let mut ends_by_member: HashMap<_, BinaryHeap<_>> = HashMap::new();
    let mut found = HashSet::new();
    let watches = run.watches.iter().map(|watch| &watch.op);
    watches.filter(move |op| {
        let ends = ends_by_member.entry(op.member).or_default();
        while ends.peek().is_some_and(|Reverse(end)| *end < op.call) {
            ends.pop();
        }
        ends.push(Reverse(op.ret.unwrap_or(u64::MAX)));
        ends.len() >= WATCHERS_PER_SYNC && found.insert(op.member)
    })
}

pub(super) fn many_watches(run: &Run<'_>, finding: &Finding, since: u64) -> Option<Trigger> {
    let is_met = of_kind(run, EffectKind::OpenedManyWatches, 0).any(|effect| {
        is_concerned(finding, &effect.member) && finding.at.is_none_or(|at| effect.at <= at)
    });
    is_met.then(|| now(since, format!("{WATCHERS_PER_SYNC} or more watches")))
}

pub(super) fn large_responses(run: &Run<'_>, finding: &Finding, since: u64) -> Option<Trigger> {
    const LARGE_BYTES: usize = 100_000;
    let at = finding.at.unwrap_or(u64::MAX);
    let start = run.start_of_proof(finding).saturating_sub(RECENT_NS);
    let is_large = |op: &Op<'_>| match (op.request, op.response()) {
        (Request::Range(range), _) if range.values_dropped => true,
        (_, Some(Response::Range(range))) => {
            let sizes = range.kvs.iter().map(|kv| kv.value.len_max());
            sizes.fold(0, usize::saturating_add) >= LARGE_BYTES
        }
        _ => false,
    };
    let op = run.all_ops().find(|op| {
        op.call <= at && op.latest() >= start && is_concerned(finding, op.member) && is_large(op)
    })?;
    Some(now(since, format!("large responses ({})", op.id)))
}
