//! Selects the records of a sealed segment that later segments need as precedents.

use std::collections::{BTreeMap, BTreeSet};

use hashbrown::HashSet;

use super::{Class, MemberRelease, Op, OperationId, Run};
use crate::history::{FaultPhase, FaultRecord, ProcessEvent, ProcessEventKind};

/// How many former members, member lists, cleared alarms and compactions are remembered. A lagging member may report
/// them.
pub(crate) const REMEMBERED: usize = 32;

/// How many recent events of each kind are kept for each member, besides the first.
pub(crate) const RECENT: usize = 8;

/// The first item and the last `count` items with each key, in their original order.
pub(crate) fn first_and_last<K: Ord, T>(
    items: impl IntoIterator<Item = (K, T)>,
    count: usize,
) -> Vec<T> {
    let mut groups: BTreeMap<K, Vec<(usize, T)>> = BTreeMap::new();
    for (index, (key, item)) in items.into_iter().enumerate() {
        groups.entry(key).or_default().push((index, item));
    }
    for group in groups.values_mut() {
        group.drain(1..group.len().saturating_sub(count).max(1));
    }
    let kept = BTreeMap::from_iter(groups.into_values().flatten());
    kept.into_values().collect()
}

/// Removes all but the last `count` elements, and returns the removed ones.
pub(crate) fn keep_last<T>(list: &mut Vec<T>, count: usize) -> Vec<T> {
    list.drain(..list.len().saturating_sub(count)).collect()
}

/// Collects the records that become precedents.
pub(crate) struct Selection<'a> {
    /// The completed requests of this segment and its precedents, in the order in which they were sent.
    pub(crate) ops: Vec<&'a Op<'a>>,
    /// The start of this segment. Later states must stay known, since members lag and requests are in flight.
    pub(crate) since: u64,
    /// The present and the remembered former members.
    members: BTreeSet<&'a str>,
    requests: HashSet<OperationId>,
}

impl<'a> Selection<'a> {
    pub(crate) fn new(run: &'a Run<'a>, members: BTreeSet<&'a str>) -> Self {
        let is_complete = |op: &&Op<'_>| op.ret.is_some() && !op.is_implied();
        let mut ops = Vec::from_iter(run.all_ops().filter(is_complete));
        ops.sort_by_key(|op| op.call);
        Self {
            ops,
            since: run.segment_start(),
            members,
            requests: HashSet::new(),
        }
    }

    pub(crate) fn remembers(&self, member: &str) -> bool {
        self.members.contains(member)
    }

    pub(crate) fn keep(&mut self, ids: impl IntoIterator<Item = OperationId>) {
        self.requests.extend(ids);
    }

    /// Keeps the last `count` requests that pass `test`.
    pub(crate) fn keep_last(&mut self, count: usize, test: impl Fn(&Op<'_>) -> bool) {
        let ops = self.ops.iter().rev().filter(|op| test(op));
        self.requests.extend(ops.take(count).map(|op| op.id));
    }

    /// Keeps each member's first and last requests that pass `test`. Forgotten members count as one.
    pub(crate) fn keep_examples(&mut self, test: impl Fn(&Op<'_>) -> bool) {
        let ops = self.ops.iter().filter(|op| test(op));
        let by_member = ops.map(|op| (self.members.get(op.member), op.id));
        self.requests.extend(first_and_last(by_member, RECENT));
    }

    /// These requests in order, without repetitions of a request with an unknown outcome: the first may already take
    /// effect at any time.
    pub(crate) fn without_retries(
        &self,
        ids: impl IntoIterator<Item = OperationId>,
    ) -> Vec<&'a Op<'a>> {
        let ids: HashSet<_> = ids.into_iter().collect();
        let mut pending = HashSet::new();
        let ops = self.ops.iter().copied().filter(|op| ids.contains(&op.id));
        ops.filter(|op| {
            op.class == Class::Ok || pending.insert(serde_json::to_vec(op.request).ok())
        })
        .collect()
    }

    pub(crate) fn requests(&self) -> impl Iterator<Item = &'a Op<'a>> {
        self.ops
            .iter()
            .copied()
            .filter(|op| self.requests.contains(&op.id))
    }

    pub(crate) fn faults(&self, run: &Run<'_>) -> Vec<FaultRecord> {
        let mut keyed = Vec::new();
        for record in run.all_faults() {
            if let FaultRecord::Fault {
                action,
                targets,
                phase: FaultPhase::Begin,
                ..
            } = record
            {
                let members = targets.iter().filter(|target| self.remembers(target));
                for member in members.map(Some).chain([None]) {
                    keyed.push(((action, member), record));
                }
            }
        }
        let mut kept = first_and_last(keyed, RECENT);
        kept.dedup();
        kept.into_iter().cloned().collect()
    }

    pub(crate) fn processes(&self, run: &Run<'_>) -> Vec<ProcessEvent> {
        let keyed = run.all_processes().map(|event| {
            let kind = match event.event {
                ProcessEventKind::Started => None,
                ProcessEventKind::Exited { .. } => Some(0),
                ProcessEventKind::Signalled { signal } => Some(signal),
            };
            ((self.members.get(event.member.as_str()), kind), event)
        });
        let kept = first_and_last(keyed, RECENT);
        let is_kept = |event: &&ProcessEvent| kept.contains(event);
        run.all_processes().filter(is_kept).cloned().collect()
    }

    /// Each member's changes of release.
    pub(crate) fn releases(&self, run: &Run<'_>) -> Vec<MemberRelease> {
        let mut current = BTreeMap::new();
        let changes = run.about.releases.iter().filter(|process| {
            self.remembers(&process.member)
                && current.insert(&process.member, &process.release) != Some(&process.release)
        });
        first_and_last(
            changes.map(|process| (&process.member, process.clone())),
            RECENT,
        )
    }
}
