//! The counters that members report, such as terms and revisions, grouped by the periods in which they cannot decrease.

mod carry;

use api::revisions::ResponseKind;
use hashbrown::HashMap;

pub(crate) use self::carry::select_counters;
use crate::history::{
    LockRequest, MaintenanceRequest, Request, Response, ResponseHeader, Service, StatusResponse,
    WatchDelivery,
};
use crate::model::is_serializable;
use crate::run::{Op, Run};

/// The header of a response or watch message. The member filled it in between `op.call` and `at`.
#[derive(Clone, Copy)]
pub(crate) struct Reading<'a> {
    pub(crate) op: &'a Op<'a>,
    pub(crate) at: u64,
    pub(crate) header: &'a ResponseHeader,
}

impl<'a> Reading<'a> {
    pub(crate) fn status(&self) -> Option<&'a StatusResponse> {
        match self.op.response()? {
            Response::Status(status) => Some(status),
            _ => None,
        }
    }

    /// Whether a response has no header, and needs none. In `etcdserver/api/v3rpc/maintenance.go`, Defragment, MoveLeader and Snapshot
    /// set none, nor does Alarm in 3.4. The Lock and Election services only pass on the headers of their own requests.
    pub(crate) fn omits_header(&self) -> bool {
        use Response::{Alarms, Defragment, MoveLeader, Snapshot};
        *self.header == ResponseHeader::default()
            && (matches!(self.op.request, Request::Txn(txn) if txn.by != Service::Kv)
                || matches!(
                    self.op.response(),
                    Some(Defragment { .. } | MoveLeader { .. } | Snapshot { .. } | Alarms { .. })
                ))
    }

    /// The row of [`api::revisions`] for a call of the KV service, or another call that goes through Raft.
    pub(crate) fn kind(&self) -> Option<ResponseKind> {
        use MaintenanceRequest as M;
        Some(match self.op.request {
            Request::Range(range) => ResponseKind::range(range.serializable),
            Request::Txn(txn) if is_serializable(txn) => ResponseKind::TxnReadSerializable,
            Request::Txn(txn) => ResponseKind::txn(txn.ops().any(|op| op.writes()), true),
            Request::Put(_) => ResponseKind::Put,
            Request::Delete(_) => ResponseKind::DeleteRange,
            Request::Compact { .. } => ResponseKind::Compact,
            Request::LeaseGrant { .. } => ResponseKind::LeaseGrant,
            Request::LeaseRevoke { .. } => ResponseKind::LeaseRevoke,
            Request::Authenticate { .. } => ResponseKind::Authenticate,
            Request::Auth(_) => ResponseKind::AuthChange,
            Request::Accounts(_) => ResponseKind::AuthRead,
            Request::Maintenance(M::AlarmList | M::AlarmRaise { .. } | M::AlarmClear { .. }) => {
                ResponseKind::Alarm
            }
            Request::Maintenance(M::DowngradeValidate { .. } | M::DowngradeEnable { .. }) => {
                ResponseKind::Downgrade
            }
            _ => return None,
        })
    }

    pub(crate) fn is_key_value(&self) -> bool {
        self.kind().is_some_and(ResponseKind::is_key_value)
    }

    /// The member's revision during the request, if the header has it. Outside the key-value calls, 0 means unset.
    pub(crate) fn revision(&self) -> Option<i64> {
        let revision = self.header.revision;
        let has_revision = match self.op.request {
            Request::Watch(_) | Request::Lock(LockRequest::Observe { .. }) => false,
            Request::Txn(txn) => txn.by == Service::Kv,
            _ => revision != 0 || self.is_key_value(),
        };
        has_revision.then_some(revision)
    }

    pub(crate) fn is_of_keys(&self) -> bool {
        matches!(
            self.op.request,
            Request::Range(_) | Request::Put(_) | Request::Delete(_) | Request::Txn(_)
        )
    }

    pub(crate) fn term(&self) -> Option<u64> {
        (!self.omits_header()).then_some(self.header.raft_term)
    }

    /// Status reads the term again after it has filled in the header.
    pub(crate) fn last_term(&self) -> Option<u64> {
        self.term()
            .max(self.status().and_then(|status| status.raft_term))
    }

    /// Whether no earlier segment has judged this reading.
    pub(crate) fn is_new(&self, run: &Run<'_>) -> bool {
        match self.op.request {
            Request::Watch(_) => self.at >= run.segment_start(),
            _ => !run.was_judged(self.op),
        }
    }

    /// Whether the member applied a Raft entry for this request before it responded.
    fn is_logged(&self) -> bool {
        match self.op.request {
            Request::Put(_) | Request::Delete(_) | Request::LeaseGrant { .. } => true,
            Request::Txn(txn) => txn.by == Service::Kv && txn.success.iter().any(|op| op.writes()),
            _ => false,
        }
    }
}

/// The readings of one Raft log. A restore or a forced new cluster starts another log.
#[derive(Default)]
pub(crate) struct RaftLog<'a> {
    /// In order of arrival, as are all lists of readings.
    pub(crate) readings: Vec<Reading<'a>>,
    pub(crate) processes: Vec<Process<'a>>,
}

/// The readings that certainly come from one process of a member.
#[derive(Clone, Default)]
pub(crate) struct Process<'a> {
    pub(crate) readings: Vec<Reading<'a>>,
    /// Requests with Raft entries, each sent after the previous one had returned.
    pub(crate) writes: Vec<Reading<'a>>,
}

impl<'a> RaftLog<'a> {
    /// Also returns the number of readings that belong to no epoch, because the cluster was being replaced.
    pub(crate) fn all(run: &'a Run<'a>) -> (Vec<Self>, usize) {
        let bounds = run.replacements();
        let mut epochs = Vec::from_iter((0..=bounds.len() / 2).map(|_| Self::default()));
        let mut skipped = 0;
        for reading in readings(run) {
            match period(&bounds, &reading) {
                Some(period) if period.is_multiple_of(2) => {
                    epochs[period / 2].readings.push(reading)
                }
                _ => skipped += usize::from(reading.is_new(run)),
            }
        }
        let mut restarts: HashMap<&str, Vec<u64>> = HashMap::new();
        for event in run.all_processes() {
            restarts.entry(&event.member).or_default().push(event.at);
        }
        restarts
            .values_mut()
            .for_each(|times| times.sort_unstable());
        for epoch in &mut epochs {
            epoch.readings.sort_by_key(|reading| reading.at);
            epoch.processes = by_process(&epoch.readings, &restarts);
        }
        (epochs, skipped)
    }
}

/// Omits watch messages that repeat the IDs and the term of the previous message, since they prove nothing new.
fn readings<'a>(run: &'a Run<'a>) -> impl Iterator<Item = Reading<'a>> {
    let responses = run.all_ops().filter_map(|op| {
        let (at, header) = (op.ret?, op.response()?.header()?);
        Some(Reading { op, at, header })
    });
    let identity = |message: &WatchDelivery| {
        let header = &message.response.header;
        (
            header.cluster_id,
            header.member_id,
            header.raft_term,
            header.leader_id,
        )
    };
    let messages = run.watches.iter().flat_map(move |watch| {
        let repeats = watch
            .messages
            .chunk_by(move |first, second| identity(first) == identity(second));
        repeats.map(|messages| messages[0]).map(|message| Reading {
            op: &watch.op,
            at: message.at,
            header: &message.response.header,
        })
    });
    let observed = run.ops.iter().filter_map(|op| match op.response()? {
        Response::Observe { messages } => Some(messages.iter().map(move |message| Reading {
            op,
            at: op.latest(),
            header: &message.header,
        })),
        _ => None,
    });
    responses.chain(messages).chain(observed.flatten())
}

fn by_process<'a>(
    readings: &[Reading<'a>],
    restarts: &HashMap<&str, Vec<u64>>,
) -> Vec<Process<'a>> {
    // A cluster has few members, so a linear search is the fastest.
    let mut members: Vec<(&str, &[u64], Vec<Process<'a>>)> = Vec::new();
    for reading in readings {
        let member = reading.op.member;
        let index = members
            .iter()
            .position(|(name, ..)| *name == member)
            .unwrap_or(members.len());
        if index == members.len() {
            let restarts = restarts.get(member).map_or(&[][..], Vec::as_slice);
            members.push((
                member,
                restarts,
                vec![Process::default(); restarts.len() + 1],
            ));
        }
        let (_, restarts, processes) = &mut members[index];
        let Some(number) = period(restarts, reading) else {
            continue;
        };
        let process = &mut processes[number];
        process.readings.push(*reading);
        let last = process.writes.last();
        if last.is_none_or(|last| last.at < reading.op.call) && reading.is_logged() {
            process.writes.push(*reading);
        }
    }
    members
        .into_iter()
        .flat_map(|(.., processes)| processes)
        .collect()
}

/// How many of the sorted `bounds` precede a reading; `None` if one is concurrent with it.
pub(crate) fn period(bounds: &[u64], reading: &Reading<'_>) -> Option<usize> {
    let before = bounds.partition_point(|at| *at < reading.op.call);
    bounds
        .get(before)
        .is_none_or(|at| *at > reading.at)
        .then_some(before)
}

/// The highest value of a counter that had been reported by any given time.
pub(crate) struct HighWater<'a, T>(Vec<(T, Reading<'a>)>);

impl<'a, T: Copy + Ord> HighWater<'a, T> {
    pub(crate) fn new() -> Self {
        Self(Vec::new())
    }

    pub(crate) fn of(readings: &[Reading<'a>], value: impl Fn(&Reading<'a>) -> Option<T>) -> Self {
        let mut highest = Self::new();
        for reading in readings {
            if let Some(value) = value(reading) {
                highest.add(value, reading);
            }
        }
        highest
    }

    /// Adds the value of the next reading to arrive.
    pub(crate) fn add(&mut self, value: T, reading: &Reading<'a>) {
        if self.0.last().is_none_or(|(highest, _)| value > *highest) {
            self.0.push((value, *reading));
        }
    }

    /// The highest value that arrived before `at`, with its reading, if it exceeds `value`.
    pub(crate) fn above(&self, value: T, at: u64) -> Option<(T, Reading<'a>)> {
        if self.0.last()?.0 <= value {
            return None;
        }
        let arrived = self.0.partition_point(|(_, reading)| reading.at < at);
        self.0[..arrived]
            .last()
            .copied()
            .filter(|(highest, _)| *highest > value)
    }
}
