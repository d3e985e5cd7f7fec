//! Derives from a response one part of a member's state, and the entries that it can reflect.
//!
//! No response has both a state and its index, not even Status, which reads each field separately. So a response is
//! bounded by the neighbouring Status responses of the same process:
//!
//! * A member raises its applied index after an entry's effects, and not at all for a snapshot (`EtcdServer.apply`).
//!   So its state includes every entry up to the *applied* index of the *previous* Status.
//! * It raises its commit index before it applies entries or a snapshot (`updateCommittedIndex` in `raft.go`). So its
//!   state includes no entry after the *commit* index of the *next* Status.
//! * The exception is a restarted member, whose database is ahead of both indexes until it has replayed its WAL. That
//!   database has only entries that were committed before the start. A member that has served a linearizable request
//!   since then has committed all of them, so its commit index is a bound.
//!
//! At rest, the bounds are equal. Indexes are comparable only within one Raft log, which a restore or a forced new
//! cluster replaces.

use std::collections::{BTreeMap, BTreeSet};

use crate::history::{
    AccountsRequest, Asked, ClusterRequest, HashKvResponse, MaintenanceRequest, Member,
    OperationId, Purpose, Request, Response, StatusResponse,
};
use crate::run::Run;
use crate::state::alarms::Alarm;

/// A part of the state that the Raft log determines.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Part {
    Revision,
    CompactRevision,
    Hash,
    Auth,
    Alarms,
    Leases,
    Members,
}

impl Part {
    /// The part for which a comparison sends this request.
    pub(super) fn requested_by(request: &Request) -> Option<Self> {
        Some(match request {
            Request::Maintenance(MaintenanceRequest::Status) => Self::Alarms,
            Request::Maintenance(MaintenanceRequest::HashKv { .. }) => Self::Hash,
            Request::Accounts(AccountsRequest::Status) => Self::Auth,
            Request::LeaseList => Self::Leases,
            Request::Cluster(ClusterRequest::List { .. }) => Self::Members,
            _ => return None,
        })
    }

    /// Whether no entry lowers the part's value.
    pub(super) fn only_grows(self) -> bool {
        matches!(self, Self::Revision | Self::CompactRevision | Self::Auth)
    }
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Value<'a> {
    Revision(i64),
    /// 0 before the first compaction.
    CompactRevision(i64),
    Hash(HashedRange, u32),
    /// Disabling auth raises the revision, and enabling it does not. So the pair only grows.
    Auth {
        revision: u64,
        is_enabled: bool,
    },
    Set(BTreeSet<Element<'a>>),
}

/// The revisions that a hash covers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct HashedRange {
    pub(super) compacted: i64,
    pub(super) revision: i64,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Element<'a> {
    Alarm(Alarm),
    Lease(&'a str),
    Member {
        id: u64,
        is_learner: bool,
        peer_urls: BTreeSet<&'a str>,
    },
}

/// One part of a member's state, as a response shows it.
pub(super) struct Sample<'a> {
    pub(super) asked: &'a Asked,
    pub(super) part: Part,
    pub(super) value: Value<'a>,
    /// The earliest and the latest position in the log that the value can be from. Positions are indexes, except for
    /// AuthStatus: it is an entry itself, so the times of the request and the response order it.
    pub(super) earliest: u64,
    pub(super) latest: u64,
}

/// Samples of one part with the same key must have the same value.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Key {
    Index(u64),
    Hashed(HashedRange),
}

impl<'a> Sample<'a> {
    pub(super) fn member(&self) -> &'a str {
        &self.asked.member
    }

    /// `None` if the sample can be from several positions in the log.
    pub(super) fn key(&self) -> Option<Key> {
        match self.value {
            Value::Hash(range, _) => Some(Key::Hashed(range)),
            Value::Auth { .. } => None,
            _ => (self.earliest == self.latest).then_some(Key::Index(self.latest)),
        }
    }
}

/// The samples of each Raft log, in order of arrival.
pub(super) fn by_log<'a>(run: &Run<'a>) -> Vec<Vec<Sample<'a>>> {
    let replacements = run.replacements();
    let removed = run.roster().removed;
    let mut logs: BTreeMap<(usize, u64), Vec<&Asked>> = BTreeMap::new();
    for asked in run.asked() {
        let Some(header) = asked.outcome.response().and_then(Response::header) else {
            continue;
        };
        // The members that a forced new cluster has left behind still have the old log.
        let has_left = removed
            .get(asked.member.as_str())
            .is_some_and(|at| *at < asked.until);
        if (asked.purpose == Purpose::Comparison || status(asked).is_some())
            && !has_left
            && let Some(period) = period(&replacements, asked)
            && period.is_multiple_of(2)
        {
            let log = (period, header.cluster_id);
            logs.entry(log).or_default().push(asked);
        }
    }
    logs.into_values()
        .map(|responses| of_log(run, &responses))
        .collect()
}

/// How many of the sorted `times` precede a request; `None` if one is concurrent with it.
fn period(times: &[u64], asked: &Asked) -> Option<usize> {
    let before = times.partition_point(|at| *at < asked.at);
    let is_concurrent = times.get(before).is_some_and(|at| *at <= asked.until);
    (!is_concurrent).then_some(before)
}

/// A Status response with indexes. Some stores report none.
fn status(asked: &Asked) -> Option<&StatusResponse> {
    match asked.outcome.response()? {
        Response::Status(status) if status.raft_index > 0 => Some(status),
        _ => None,
    }
}

fn commit_index(status: &StatusResponse) -> u64 {
    // The applied index is read later, so it can be the higher one.
    status.raft_index.max(status.raft_applied_index)
}

fn of_log<'a>(run: &Run<'a>, responses: &[&'a Asked]) -> Vec<Sample<'a>> {
    let commits = commit_bounds(run, responses);
    let compactions = requested_compactions(run);
    let mut samples = Vec::new();
    for (started, responses) in by_process(run, responses) {
        let since_start = commits.iter().filter(|(at, _)| *at > started);
        let loaded = since_start.map(|(_, index)| *index).min();
        let bounds = IndexBounds::of(&responses, loaded.unwrap_or(u64::MAX));
        for asked in responses {
            for (part, value) in read(asked, &compactions) {
                let (earliest, latest) = match part {
                    Part::Auth => (asked.at, asked.until.saturating_add(1)),
                    _ => bounds.around(asked),
                };
                samples.push(Sample {
                    asked,
                    part,
                    value,
                    earliest,
                    latest,
                });
            }
        }
    }
    remove_doubtful_hashes(run, responses, &mut samples);
    samples.sort_by_key(|sample| sample.asked.until);
    samples
}

/// Pairs of a time and an index that no entry exceeds which was committed by then.
fn commit_bounds(run: &Run<'_>, responses: &[&Asked]) -> Vec<(u64, u64)> {
    let bound = |asked: &&Asked| {
        let index = commit_index(status(asked)?);
        let op = run.op(OperationId::Observation(asked.id))?;
        Some((run.local_windows().window(op).from, index))
    };
    responses.iter().filter_map(bound).collect()
}

/// The start of each process, with the responses that certainly come from it.
fn by_process<'a>(run: &Run<'a>, responses: &[&'a Asked]) -> Vec<(u64, Vec<&'a Asked>)> {
    let mut restarts: BTreeMap<&str, Vec<u64>> = BTreeMap::new();
    for event in run.all_processes() {
        restarts.entry(&event.member).or_default().push(event.at);
    }
    for times in restarts.values_mut() {
        times.sort_unstable();
    }
    let mut processes: BTreeMap<(&str, u64), Vec<&Asked>> = BTreeMap::new();
    for asked in responses {
        let member = asked.member.as_str();
        let times = restarts.get(member).map_or(&[][..], Vec::as_slice);
        if let Some(period) = period(times, asked) {
            let started = times[..period].last().copied().unwrap_or(0);
            processes.entry((member, started)).or_default().push(asked);
        }
    }
    processes
        .into_iter()
        .map(|((_, started), responses)| (started, responses))
        .collect()
}

/// The indexes that one process has reported.
struct IndexBounds {
    /// The arrival and the applied index of each Status response, in order.
    applied: Vec<(u64, u64)>,
    /// The send time and the commit index of each Status request, in order.
    committed: Vec<(u64, u64)>,
    /// The database with which the process started has no later entry.
    loaded: u64,
}

impl IndexBounds {
    fn of(responses: &[&Asked], loaded: u64) -> Self {
        let mut applied = Vec::new();
        let mut committed = Vec::new();
        for asked in responses {
            if let Some(status) = status(asked) {
                applied.push((asked.until, status.raft_applied_index));
                committed.push((asked.at, commit_index(status)));
            }
        }
        applied.sort_unstable();
        committed.sort_unstable();
        Self {
            applied,
            committed,
            loaded,
        }
    }

    /// The lowest and the highest index of the process's state during a request.
    fn around(&self, asked: &Asked) -> (u64, u64) {
        let earlier = self.applied.partition_point(|(at, _)| *at < asked.at);
        let later = self.committed.partition_point(|(at, _)| *at <= asked.until);
        let previous = self.applied[..earlier].last();
        let next = self.committed.get(later);
        (
            previous.map_or(0, |(_, index)| *index),
            next.map_or(u64::MAX, |(_, index)| self.loaded.max(*index)),
        )
    }
}

fn requested_compactions(run: &Run<'_>) -> BTreeSet<i64> {
    let revisions = run.all_ops().filter_map(|op| match op.request {
        Request::Compact { revision, .. } => Some(*revision),
        _ => None,
    });
    revisions.collect()
}

/// The parts of the state that a response shows.
fn read<'a>(asked: &'a Asked, compactions: &BTreeSet<i64>) -> Vec<(Part, Value<'a>)> {
    let Some(response) = asked.outcome.response() else {
        return Vec::new();
    };
    match (&asked.request, response) {
        // The final comparison judges these.
        _ if asked.purpose == Purpose::ConvergenceStatus => Vec::new(),
        (_, Response::Status(status)) => {
            let errors = status.errors.iter();
            let alarms = errors.filter_map(|text| Alarm::from_status(text));
            vec![
                (Part::Revision, Value::Revision(status.header.revision)),
                (
                    Part::Alarms,
                    Value::Set(alarms.map(Element::Alarm).collect()),
                ),
            ]
        }
        (Request::Maintenance(MaintenanceRequest::HashKv { revision }), Response::HashKv(hash)) => {
            // For the revision of a compaction, a member may return a cached hash and the previous compact revision.
            if compactions.contains(revision) {
                return Vec::new();
            }
            read_hash(*revision, hash)
        }
        (
            _,
            Response::Accounts {
                listed,
                auth_revision: Some(revision),
                ..
            },
        ) => {
            let value = Value::Auth {
                revision: *revision,
                is_enabled: listed == &["on"],
            };
            vec![(Part::Auth, value)]
        }
        (_, Response::Leases { leases, .. }) => {
            let leases = leases.iter().map(|id| Element::Lease(id));
            vec![(Part::Leases, Value::Set(leases.collect()))]
        }
        (_, Response::Cluster { members, .. }) => {
            let element = |member: &'a Member| Element::Member {
                id: member.id,
                is_learner: member.learner,
                peer_urls: member.peer_urls.iter().map(String::as_str).collect(),
            };
            let members = members.iter().map(element);
            vec![(Part::Members, Value::Set(members.collect()))]
        }
        _ => Vec::new(),
    }
}

fn read_hash<'a>(requested: i64, response: &HashKvResponse) -> Vec<(Part, Value<'a>)> {
    let compacted = response.compact_revision.max(0);
    let is_current = requested == 0;
    let revision = if is_current {
        response.header.revision
    } else {
        requested
    };
    let range = HashedRange {
        compacted,
        revision,
    };
    let mut parts = vec![(Part::Hash, Value::Hash(range, response.hash))];
    // An automatic compaction has no record, so only a hash of the current revision is certainly not cached.
    if is_current {
        parts.push((Part::CompactRevision, Value::CompactRevision(compacted)));
    }
    parts
}

/// Removes the hashes that may differ on a sound store.
///
/// A hash skips the revisions that a compaction has yet to delete, unless no key exists at the hashed revision
/// (`kvHasher.WriteKeyValue` in `mvcc/hash.go`). So if compacted members differ, the harness counts their keys.
fn remove_doubtful_hashes(run: &Run<'_>, responses: &[&Asked], samples: &mut Vec<Sample<'_>>) {
    let mut with_keys = BTreeSet::new();
    for asked in responses {
        if let (Request::Range(range), Some(Response::Range(response))) =
            (&asked.request, asked.outcome.response())
            && response.count > 0
        {
            with_keys.insert(range.revision);
        }
    }
    let mut hashes: BTreeMap<HashedRange, BTreeSet<u32>> = BTreeMap::new();
    for sample in &*samples {
        if let Value::Hash(range, hash) = sample.value {
            hashes.entry(range).or_default().insert(hash);
        }
    }
    samples.retain(|sample| match sample.value {
        Value::Hash(..) if !run.about.flips.is_empty() => false,
        Value::Hash(range, _) => {
            range.compacted == 0 || hashes[&range].len() == 1 || with_keys.contains(&range.revision)
        }
        _ => true,
    });
}
