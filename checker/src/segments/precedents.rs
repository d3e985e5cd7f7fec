//! The records of earlier segments that still determine the state of accounts, members, alarms and counters.
//!
//! Each model selects the few requests that it cannot do without, and reads them before the next segment's own. Unlike
//! prepended records, precedents are only evidence: no check judges or counts them, and no report shows them.

use std::collections::{BTreeMap, BTreeSet};

use hashbrown::HashSet;
use serde::{Deserialize, Serialize};

use super::{Carryover, KeptOp};
use crate::history::{
    FaultPhase, FaultRecord, MemberInfo, ObservationRecord, Outcome, ProcessEvent,
    ProcessEventKind, Record, Response,
};
use crate::run::{Class, MemberRelease, Op, OperationId, Run};
use crate::state::accounts::CarriedAccounts;
use crate::state::alarms::Alarms;
use crate::state::epochs::Epoch;
use crate::state::members::CarriedMembers;
use crate::state::{LocalWindows, counters};
use crate::verdict::Judgement;
use crate::{checks, known};

/// How many former members, member lists, cleared alarms and compactions are remembered. A lagging member may report
/// them.
pub(crate) const REMEMBERED: usize = 32;

/// How many recent events of each kind are kept for each member, besides the first.
pub(crate) const RECENT: usize = 8;

#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub(crate) struct Precedents {
    requests: Vec<KeptOp>,
    faults: Vec<FaultRecord>,
    processes: Vec<ProcessEvent>,
    rosters: Vec<(u64, Vec<MemberInfo>)>,
    releases: Vec<MemberRelease>,
    /// The start of the current [`Epoch`]; `None` if the records no longer account for all changes.
    pub(crate) epoch_start: Option<u64>,
    /// The start and, unless it failed, the end of the last step that replaced the cluster.
    pub(crate) replacement: Vec<u64>,
    pub(crate) accounts: CarriedAccounts,
    pub(crate) members: Option<CarriedMembers>,
}

impl Precedents {
    pub(super) fn after(run: &Run<'_>, judgement: &Judgement) -> Self {
        let rosters = first_and_last(run.rosters().map(|roster| ((), roster)), REMEMBERED);
        let listed = rosters.iter().flat_map(|(_, members)| *members);
        let mut names = BTreeSet::from_iter(listed.map(|member| member.name.as_str()));
        names.extend(run.roster().members());

        let mut selection = Selection::new(run, names);
        let epoch = Epoch::all(run).pop().filter(Epoch::is_open);
        let accounts = CarriedAccounts::after(run, judgement, &mut selection);
        let mut members = None;
        if let Some(epoch) = &epoch {
            members = CarriedMembers::after(run, epoch, &mut selection);
            Alarms::of(run, epoch).select_precedents(&mut selection);
        }
        LocalWindows::select_precedents(run, &mut selection);
        checks::select_counters(run, &mut selection);
        known::select_preconditions(run, &mut selection);

        let replacements = counters::replacements(run);
        let ops = selection.ops.iter();
        let ops = ops.filter(|op| selection.requests.contains(&op.id));
        let rosters = rosters.iter().map(|(at, members)| (*at, members.to_vec()));
        Self {
            requests: ops.map(|op| without_keys(op)).collect(),
            faults: selection.faults(run),
            processes: selection.processes(run),
            rosters: rosters.collect(),
            releases: selection.releases(run),
            epoch_start: epoch.as_ref().map(Epoch::start),
            replacement: replacements.chunks(2).last().unwrap_or_default().to_vec(),
            accounts,
            members,
        }
    }
}

/// The records that are still open: the current members, their last process events, and fatal lines without an exit.
pub(super) fn open_observations(run: &Run<'_>) -> Vec<ObservationRecord> {
    let members = run.roster().members();
    let last = |member: &&str| {
        run.processes()
            .filter(|event| event.member == *member)
            .last()
    };
    let mut events = Vec::from_iter(members.iter().filter_map(last).cloned());
    events.sort_by_key(|event| event.at);
    let mut records = Vec::from_iter(events.into_iter().map(ObservationRecord::Process));
    if let Some((at, members)) = run.rosters().last() {
        let members = members.to_vec();
        records.push(ObservationRecord::Membership { at, members });
    }
    let lines = run.fatal_lines().filter(|line| run.awaits_exit(line));
    records.extend(lines.cloned().map(ObservationRecord::FatalLog));
    records
}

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

/// Collects the records that become precedents.
pub(crate) struct Selection<'a> {
    /// The completed requests of this segment and its precedents, in the order in which they were sent.
    pub(crate) ops: Vec<&'a Op<'a>>,
    /// The start of this segment. Later states must stay known, since members lag and requests are in flight.
    pub(crate) since: u64,
    /// The present and the remembered former members.
    members: BTreeSet<&'a str>,
    requests: HashSet<OperationId>,
    exits: Vec<&'a ProcessEvent>,
}

impl<'a> Selection<'a> {
    fn new(run: &'a Run<'a>, members: BTreeSet<&'a str>) -> Self {
        let is_complete = |op: &&Op<'_>| op.ret.is_some() && !op.is_implied();
        let mut ops = Vec::from_iter(run.all_ops().filter(is_complete));
        ops.sort_by_key(|op| op.call);
        Self {
            ops,
            since: run.segment_start(),
            members,
            requests: HashSet::new(),
            exits: Vec::new(),
        }
    }

    pub(crate) fn remembers(&self, member: &str) -> bool {
        self.members.contains(member)
    }

    pub(crate) fn keep(&mut self, ids: impl IntoIterator<Item = OperationId>) {
        self.requests.extend(ids);
    }

    pub(crate) fn keep_exit(&mut self, exit: &'a ProcessEvent) {
        self.exits.push(exit);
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

    fn faults(&self, run: &Run<'_>) -> Vec<FaultRecord> {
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

    fn processes(&self, run: &Run<'_>) -> Vec<ProcessEvent> {
        let keyed = run.all_processes().map(|event| {
            let kind = match event.event {
                ProcessEventKind::Started => None,
                ProcessEventKind::Exited { .. } => Some(0),
                ProcessEventKind::Signalled { signal } => Some(signal),
            };
            ((self.members.get(event.member.as_str()), kind), event)
        });
        let kept = first_and_last(keyed, RECENT);
        let is_kept = |event: &&ProcessEvent| kept.contains(event) || self.exits.contains(event);
        run.all_processes().filter(is_kept).cloned().collect()
    }

    /// Each member's changes of release.
    fn releases(&self, run: &Run<'_>) -> Vec<MemberRelease> {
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

/// Omits the keys that a range returned, which may be all of the store's.
fn without_keys(op: &Op<'_>) -> KeptOp {
    let mut kept = KeptOp::of(op);
    if let Some(Outcome::Ok {
        response: Response::Range(range),
    }) = &mut kept.outcome
    {
        range.kvs = Vec::new();
    }
    kept
}

/// A segment's view of its precedents, without those that are also prepended to its records.
#[derive(Clone, Debug, Default)]
pub(crate) struct Earlier<'a> {
    pub(crate) ops: Vec<Op<'a>>,
    /// The precedents and prepended requests whose outcome an earlier segment has judged.
    pub(crate) judged: HashSet<OperationId>,
    faults: Vec<&'a FaultRecord>,
    /// Also has the prepended events, to keep them in order.
    processes: &'a [ProcessEvent],
}

impl<'a> Earlier<'a> {
    pub(crate) fn of(run: &Run<'_>, carryover: &'a Carryover) -> Self {
        let precedents = &carryover.precedents;
        let ops = precedents.requests.iter().map(KeptOp::op);
        let ops = Vec::from_iter(ops.filter(|op| run.op(op.id).is_none()));
        let returned = carryover.history.iter().filter_map(|record| match record {
            Record::Return(end) => Some(OperationId::History(end.id)),
            _ => None,
        });
        let asked = carryover
            .observations
            .iter()
            .filter_map(|record| match record {
                ObservationRecord::Asked(asked) => Some(OperationId::Observation(asked.id)),
                _ => None,
            });
        let faults = precedents.faults.iter();
        Self {
            judged: ops
                .iter()
                .map(|op| op.id)
                .chain(returned)
                .chain(carryover.watches.closed_ids())
                .chain(asked)
                .collect(),
            ops,
            faults: faults
                .filter(|record| !carryover.faults.contains(record))
                .collect(),
            processes: &precedents.processes,
        }
    }
}

impl<'a> Run<'a> {
    pub(crate) fn precedents(&self) -> Option<&'a Precedents> {
        Some(&self.carryover()?.precedents)
    }

    /// When the previous segment ended; 0 if there is none.
    pub(crate) fn segment_start(&self) -> u64 {
        self.carryover().map_or(0, |carryover| carryover.start.at)
    }

    pub(crate) fn is_segment(&self) -> bool {
        self.carryover().is_some() || self.boundary().is_some()
    }

    /// Whether this segment was sealed while faults were active, and so without probes of liveness and auth.
    pub(crate) fn ends_unhealed(&self) -> bool {
        self.boundary().is_some_and(|boundary| !boundary.healed)
    }

    /// The precedents, followed by [`Self::ops`].
    pub(crate) fn all_ops(&self) -> impl DoubleEndedIterator<Item = &Op<'a>> {
        self.earlier.ops.iter().chain(&self.ops)
    }

    /// The requests whose outcome no earlier segment has judged.
    pub(crate) fn unjudged_ops(&self) -> impl Iterator<Item = &Op<'a>> {
        self.ops.iter().filter(|op| !self.was_judged(op))
    }

    pub(crate) fn was_judged(&self, op: &Op<'_>) -> bool {
        self.earlier.judged.contains(&op.id)
    }

    pub(crate) fn op_or_precedent(&self, id: OperationId) -> Option<&Op<'a>> {
        self.op(id)
            .or_else(|| self.earlier.ops.iter().find(|op| op.id == id))
    }

    /// The fault records that are remembered from earlier segments, followed by this segment's. The step numbers of the
    /// former refer to earlier plans.
    pub(crate) fn all_faults(&self) -> impl DoubleEndedIterator<Item = &'a FaultRecord> {
        self.earlier
            .faults
            .iter()
            .copied()
            .chain(&self.recorded.faults.list)
    }

    /// The process events that are not from earlier segments.
    pub fn new_processes(&self) -> impl Iterator<Item = &'a ProcessEvent> + use<'a> {
        let earlier = self.earlier.processes;
        self.processes()
            .filter(move |event| !earlier.contains(event))
    }

    pub(crate) fn all_processes(&self) -> impl Iterator<Item = &'a ProcessEvent> + use<'a> {
        self.earlier.processes.iter().chain(self.new_processes())
    }

    /// The releases that members ran in earlier segments.
    pub fn earlier_releases(&self) -> &'a [MemberRelease] {
        self.precedents()
            .map_or(&[], |precedents| &precedents.releases)
    }

    /// The harness's member lists with their times, including those remembered from earlier segments.
    pub(crate) fn rosters(&self) -> impl Iterator<Item = (u64, &'a [MemberInfo])> + use<'a> {
        // The last one is prepended.
        let earlier = self
            .precedents()
            .and_then(|precedents| precedents.rosters.split_last());
        let earlier = earlier.into_iter().flat_map(|(_, rosters)| rosters);
        let own = self
            .recorded
            .observations
            .list
            .iter()
            .filter_map(|record| match record {
                ObservationRecord::Membership { at, members } => Some((*at, members.as_slice())),
                _ => None,
            });
        earlier
            .map(|(at, members)| (*at, members.as_slice()))
            .chain(own)
    }
}
