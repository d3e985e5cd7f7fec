//! Checks that a lease that is not renewed expires.
//!
//! A new leader resets every lease to its full TTL plus one election timeout (`lessor.Promote` in etcd). The check
//! therefore looks for a period with a stable leader in which a lease outlived that extended TTL. Lateness is counted
//! only in seconds in which the store acknowledged a write, because etcd cannot revoke a lease without a quorum.
//! It is not counted while the store works through a backlog of revocations, whose pace depends on the machine.
//!
//! The deadline restarts with each term, member start and membership change. On a store without terms, it restarts with
//! every fault.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::{Lease, SECOND, granted_seconds, grants, id, response_time, revokes, spread};
use crate::checks::served::{HeldTime, ServedSeconds};
use crate::history::words::{count, timestamp};
use crate::history::{
    ClusterRequest, PENDING_REVOCATIONS_MAX, ProcessEventKind, Request, Response,
};
use crate::run::RecordedStep;
use crate::run::keep_last;
use crate::run::{Class, Op, OptionalRule, Run};
use crate::state::leases::{Sighting, request_timeout_ns};
use crate::verdict::{Finding, FindingKind, Gap};

/// How many seconds a lease may outlive its TTL, counting only seconds in which the store acknowledged a write. etcd
/// looks for expired leases twice a second.
const LATE_MAX: u64 = 5;

/// Twice etcd's `ConnReadTimeout`.
const PEER_TIMEOUT_NS: u64 = 10 * SECOND;

/// How many Raft terms, and how many restarts, are passed on to the next segment.
const KEPT_PERIODS: usize = 16;

const POSTPONED: &str = "elections or outages kept postponing the deadline";

const SILENT_LEADER: &str = "the leader responded too late to show when it had reset the TTLs";

pub(super) enum Expiry {
    /// The lease was found gone, and no request can have revoked it.
    Expired,
    /// The lease outlived its deadline, which is a violation.
    Late(Box<Finding>),
    /// The lease outlived its deadline by the wall clock, but elections or outages may explain that.
    Excused,
    NotJudged(Gap, &'static str),
}

/// A time span with one leader and no event that restarts TTLs.
pub(super) struct StablePeriod {
    pub(super) start: u64,
    pub(super) end: u64,
}

/// The events that restart or pause the expiry of leases.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct ExpiryClock {
    terms: BTreeMap<u64, Term>,
    /// See [`ExpiryClock::add_restarts`].
    restarts: Vec<(u64, u64)>,
    /// The membership changes with an unknown outcome that may still reach the leader: their member and start.
    #[serde(default)]
    late_changes: Vec<(String, u64)>,
    served: ServedSeconds,
    /// The highest number of leases in a segment.
    leases: usize,
    longest_period: u64,
}

pub(super) struct Deadlines {
    periods: Vec<StablePeriod>,
    clock: ExpiryClock,
    /// The start of this segment; `None` if the run has only one.
    segment_start: Option<u64>,
    /// The seconds that a new leader adds to each lease's TTL.
    extension: u64,
    /// How many seconds a lease may outlive its TTL: [`LATE_MAX`], plus the time that the store needs to revoke many
    /// leases.
    late_max: u64,
}

/// The longest election timeout that members can have. If their flags are not known, the granted TTLs bound it: etcd grants
/// none below 1.5 election timeouts.
fn election_seconds_max(run: &Run<'_>) -> u64 {
    /// etcd's `maxElectionMs`.
    const LONGEST: u64 = 50;
    let planned = run.about.election_seconds;
    if run.applies(OptionalRule::LeaseExtension) {
        return planned;
    }
    let bounds = run.all_ops().filter_map(|op| match op.response()? {
        Response::LeaseGrant { ttl, .. } => Some(ttl.unsigned_abs().saturating_mul(2) / 3),
        _ => None,
    });
    bounds.fold(LONGEST, u64::min).max(planned)
}

/// The short time spans in which a member's list of leases shrank so much that revocations were queued.
fn backlogs(run: &Run<'_>) -> Vec<(u64, u64)> {
    let mut previous = BTreeMap::new();
    let mut spans = Vec::new();
    for op in &run.ops {
        if let Some(Response::Leases { leases, .. }) = op.response()
            && let Some((listed_at, count)) = previous.insert(op.member, (op.call, leases.len()))
            && count >= leases.len() + PENDING_REVOCATIONS_MAX
            && op.call <= listed_at + 2 * LATE_MAX * SECOND
        {
            spans.push((listed_at, op.latest()));
        }
    }
    spans
}

/// The times at which a CORRUPT alarm may have made a revocation fail.
fn corrupt_alarms(run: &Run<'_>) -> impl Iterator<Item = u64> {
    let rejected = run
        .ops
        .iter()
        .filter(|op| op.failed_with(api::errors::is_corrupt));
    let raised = run
        .steps()
        .iter()
        .filter(|step| step.action == "corrupt_alarm")
        .flat_map(RecordedStep::times);
    rejected.filter_map(|op| op.ret).chain(raised)
}

impl Deadlines {
    pub(super) fn of(run: &Run<'_>, earlier: &ExpiryClock, leases: usize) -> Self {
        let mut clock = earlier.clone();
        clock.add_terms(run);
        let open = clock.add_restarts(run);
        let leaders = clock.leaders();
        let held = HeldTime::of(run, |hold| {
            let delays_expiry = |leader: &&str| hold.is_for(leader, FindingKind::Outlived);
            leaders
                .as_ref()
                .is_none_or(|leaders| leaders.iter().any(delays_expiry))
        });
        let writes = run.ops.iter().filter(|op| op.request.writes());
        clock.served = clock.served.with(&held, writes);
        for (from, until) in backlogs(run) {
            clock.served.remove(from, until);
        }
        let extension = election_seconds_max(run);
        let retry = request_timeout_ns(extension);
        for at in corrupt_alarms(run) {
            clock.served.remove(at, at.saturating_add(retry));
        }
        clock.leases = clock.leases.max(leases);
        let periods = clock.stable_periods(open);
        clock.longest_period = periods
            .iter()
            .map(|period| period.end - period.start)
            .fold(clock.longest_period, u64::max);

        Self {
            periods,
            segment_start: run.is_segment().then(|| run.segment_start()),
            extension,
            late_max: LATE_MAX + spread(clock.leases),
            clock,
        }
    }

    /// The most seconds that a new leader may add to a lease's TTL.
    pub(super) fn extension_max(&self) -> u64 {
        self.extension + spread(self.clock.leases)
    }

    /// The clock with which the next segment starts.
    pub(super) fn into_recent(self) -> ExpiryClock {
        let mut clock = self.clock;
        while clock.terms.len() > KEPT_PERIODS {
            clock.terms.pop_first();
        }
        let forgotten = keep_last(&mut clock.restarts, KEPT_PERIODS).into_iter();
        clock
            .restarts
            .extend(forgotten.map(|(_, until)| (0, until)).max());
        clock.served = clock.served.recent();
        clock
    }

    /// Why a lease that outlived its deadline by the wall clock is [excused](Expiry::Excused).
    pub(super) fn why_excused(&self) -> &'static str {
        let has_late_start = |term: &Term| {
            let first = term.first_seen().saturating_add(LATE_MAX * SECOND);
            term.start()
                .is_some_and(|start| first < start.min(term.last_write))
        };
        if self.clock.terms.values().any(has_late_start) {
            SILENT_LEADER
        } else {
            POSTPONED
        }
    }

    pub(super) fn periods(&self) -> &[StablePeriod] {
        &self.periods
    }

    /// A time before `end` by which the store had applied what its leader was due to propose at `due`.
    pub(super) fn committed_by(&self, due: u64, end: u64) -> Option<u64> {
        self.clock
            .served
            .after(due, LATE_MAX)
            .filter(|at| *at <= end)
    }

    /// Whether one leader kept its deadlines from `from` to `until`.
    pub(super) fn are_stable(&self, from: u64, until: u64) -> bool {
        let index = self.periods.partition_point(|period| period.end < until);
        self.periods
            .get(index)
            .is_some_and(|period| period.start < from)
    }

    pub(super) fn judge(&self, lease: &Lease<'_>) -> Expiry {
        let ttls = lease.granted.iter().filter_map(|op| granted_seconds(op));
        let Some(ttl) = ttls.max() else {
            return Expiry::NotJudged(Gap::Ambiguous, "its grant got no usable response");
        };
        let ttl = ttl.saturating_mul(SECOND);
        // Grants and renewals, each with the latest time at which it can have restarted the TTL.
        let certain = lease.granted.iter().chain(&lease.renewed);
        let doubtful = lease.doubtful(|request| !revokes(request));
        let mut refreshes: Vec<_> = certain
            .map(|op| (*op, op.latest()))
            .chain(doubtful.map(|op| (op, u64::MAX)))
            .collect();
        refreshes.sort_by_key(|(op, _)| op.call);

        let mut is_excused = false;
        let mut last = refreshes[0];
        for (index, refresh) in refreshes.iter().enumerate() {
            if refresh.1 >= last.1 {
                last = *refresh;
            }
            let later = &refreshes[index + 1..];
            let next_refresh = later.first().map_or(u64::MAX, |(op, _)| op.call);
            let due = last.1.saturating_add(ttl);
            let overdue = due.saturating_add(self.late_max * SECOND);
            // Of the renewals in earlier segments, only the last is known.
            if overdue >= next_refresh || Some(next_refresh) < self.segment_start {
                continue;
            }
            // A sighting after another grant may be of a new lease with the same ID.
            let next_grant = later
                .iter()
                .find(|(op, _)| grants(op.request))
                .map_or(u64::MAX, |(op, _)| op.call);
            let sightings = lease.sightings.iter();
            let sighting = sightings
                .filter(|sighting| sighting.at > overdue && response_time(sighting.op) < next_grant)
                .max_by_key(|sighting| sighting.at);
            let Some(sighting) = sighting else { continue };
            match self.lateness(due, ttl, sighting.at.min(next_refresh)) {
                Some(lateness) => {
                    return Expiry::Late(Box::new(self.describe(last.0, sighting, &lateness)));
                }
                None => is_excused = true,
            }
        }
        if lease.has_expired() {
            Expiry::Expired
        } else if is_excused
            && self.segment_start.is_some()
            && self.clock.longest_period < ttl.saturating_add(self.extension_max() * SECOND)
        {
            // A long run with frequent elections outlasts any TTL, although no leader can expire the lease.
            Expiry::NotJudged(Gap::Ambiguous, POSTPONED)
        } else if is_excused {
            Expiry::Excused
        } else if last.1 == u64::MAX {
            Expiry::NotJudged(Gap::Ambiguous, "a grant or renewal got no usable response")
        } else if lease.revoked.is_empty() {
            Expiry::NotJudged(Gap::NothingToJudge, "not observed after the deadline")
        } else {
            Expiry::NotJudged(Gap::NothingToJudge, "revoked before the deadline")
        }
    }

    /// Finds a period with a stable leader in which a lease outlived its TTL by too long. `due` is when the lease would
    /// expire without leader changes, and `alive_until` the last time at which it is known to have existed.
    pub(super) fn lateness(&self, due: u64, ttl: u64, alive_until: u64) -> Option<Lateness> {
        let first = self.periods.partition_point(|period| period.end <= due);
        let mut periods = self.periods[first..]
            .iter()
            .take_while(|period| period.start < alive_until);
        periods.find_map(|period| {
            let restarted = (period.start + self.extension * SECOND).saturating_add(ttl);
            let deadline = due.max(restarted);
            let seconds = self
                .clock
                .served
                .between(deadline, period.end.min(alive_until));
            (seconds >= self.late_max).then_some(Lateness {
                deadline,
                restarted_at: (restarted > due).then_some(period.start),
                seconds,
            })
        })
    }

    fn describe(&self, refresh: &Op<'_>, sighting: &Sighting<'_>, late: &Lateness) -> Finding {
        let seconds = count(late.seconds as usize, "second");
        let title = format!(
            "lease {} still existed {seconds} after it should have expired",
            id(refresh)
        );
        let (name, at) = (refresh.name(), timestamp(response_time(refresh)));
        let mut explanation = vec![format!(
            "The {name} started its TTL, at {at} at the latest."
        )];
        explanation.extend(late.restarted_at.map(|at| {
            let at = timestamp(at);
            format!("An election or a restart may have reset the TTL, at {at} at the latest.")
        }));
        let op = sighting.op;
        let evidence = match op.request {
            Request::LeaseRevoke { .. } => "revoked the lease",
            Request::LeaseKeepAlive { .. } => "renewed the lease",
            Request::LeaseList => "listed the lease",
            Request::Put(_) => "attached a key to the lease",
            _ => "returned a key of the lease",
        };
        explanation.push(format!(
            "The lease should have expired at {}, but the {}, sent to {} at {}, {evidence}.",
            timestamp(late.deadline),
            op.name(),
            op.member,
            timestamp(op.call),
        ));
        super::finding(title, explanation, &[refresh, op])
            .by_rule(format!(
                "After the deadline, the store acknowledged writes in {} different seconds under one leader. \
                 The limit is {}.",
                late.seconds, self.late_max,
            ))
            .because("The keys of a dead client remain, so its locks are never released.")
    }
}

pub(super) struct Lateness {
    deadline: u64,
    /// The time of the leader change that restarted the lease's TTL, if that moved its deadline.
    restarted_at: Option<u64>,
    /// The number of seconds after the lease's deadline in which the store acknowledged a write.
    pub(super) seconds: u64,
}

/// The leader and the times of one Raft term, as responses show them.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
struct Term {
    /// The time of each member's first response in the term.
    first_response: BTreeMap<String, u64>,
    leader: Option<String>,
    /// The send time of the last write that was acknowledged in this Raft term.
    last_write: u64,
}

impl Term {
    fn first_seen(&self) -> u64 {
        let times = self.first_response.values().copied();
        times.min().unwrap_or(u64::MAX)
    }

    /// A time by which this term's leader had reset all lease TTLs: its first response in the term. If the leader is
    /// unknown, the time by which every responding member had responded in the term.
    fn start(&self) -> Option<u64> {
        match &self.leader {
            Some(leader) => self.first_response.get(leader).copied(),
            None => self.first_response.values().copied().max(),
        }
    }
}

impl ExpiryClock {
    fn add_terms(&mut self, run: &Run<'_>) {
        let replacements = run.replacements();
        let mut writes = Vec::new();
        for op in &run.ops {
            let Some(header) = op.response().and_then(Response::header) else {
                continue;
            };
            // Terms start anew in a restored cluster, so later ones are numbered from the time of the restore.
            let replaced_at = replacements.iter().step_by(2).rfind(|at| **at < op.call);
            let number = match header.raft_term {
                0 => 0,
                term => term.saturating_add(replaced_at.copied().unwrap_or(0)),
            };
            let term = self.terms.entry(number).or_default();
            match term.first_response.get_mut(op.member) {
                Some(first) => *first = response_time(op).min(*first),
                None => {
                    _ = term
                        .first_response
                        .insert(op.member.to_owned(), response_time(op))
                }
            }
            if op.request.writes() {
                writes.push((number, op));
            }
            if let Some(Response::Status(status)) = op.response()
                && status.leader != 0
                && status.leader == header.member_id
            {
                term.leader = Some(op.member.to_owned());
            }
        }
        if self.has_terms() {
            // A member that has just started reports term 0.
            self.terms.remove(&0);
        }
        self.add_writes(writes);
    }

    /// Extends each term to its last write. A member that has just installed a snapshot still reports its old term, so a
    /// write that returned after a later term had begun proves nothing.
    fn add_writes(&mut self, mut writes: Vec<(u64, &Op<'_>)>) {
        writes.sort_by_key(|(number, _)| *number);
        let mut replaced_at = u64::MAX;
        for (number, term) in self.terms.iter_mut().rev() {
            let first = writes.partition_point(|(other, _)| other < number);
            let own = writes.drain(first..).map(|(_, write)| write);
            let timely = own.filter(|write| response_time(write) <= replaced_at);
            term.last_write = timely
                .map(|write| write.call)
                .fold(term.last_write, u64::max);
            replaced_at = replaced_at.min(term.first_seen());
        }
    }

    /// The members that may have had to expire a lease. `None` if one of them is not known.
    fn leaders(&self) -> Option<BTreeSet<&str>> {
        if !self.has_terms() {
            return None;
        }
        let terms = self.terms.values().filter(|term| term.last_write > 0);
        terms.map(|term| term.leader.as_deref()).collect()
    }

    fn has_terms(&self) -> bool {
        self.terms.keys().any(|term| *term > 0)
    }

    /// The periods before `open` in which nothing can have restarted leases' TTLs, in order and without overlap.
    fn stable_periods(&self, open: u64) -> Vec<StablePeriod> {
        let mut periods: Vec<StablePeriod> = Vec::new();
        for term in self.terms.values() {
            let Some(start) = term.start() else { continue };
            let mut start = start.max(periods.last().map_or(0, |period| period.end));
            for (from, until) in &self.restarts {
                if (start..term.last_write).contains(from) {
                    periods.push(StablePeriod { start, end: *from });
                }
                if *from < term.last_write {
                    start = start.max(*until);
                }
            }
            if start < term.last_write {
                let end = term.last_write;
                periods.push(StablePeriod { start, end });
            }
        }
        periods.retain_mut(|period| {
            period.end = period.end.min(open);
            period.start < period.end
        });
        periods
    }

    /// Adds the time spans in which something other than a new Raft term can have reset the leases' TTLs, in order.
    /// Returns the start of a span that has not ended, or `u64::MAX`.
    fn add_restarts(&mut self, run: &Run<'_>) -> u64 {
        let has_terms = self.has_terms();
        let mut spans = self.restarts.clone();
        // In another store, any process may keep the deadlines in memory. They restart by the time the store responds.
        let mut responses: Vec<_> = run
            .ops
            .iter()
            .filter(|op| op.class == Class::Ok)
            .map(Op::latest)
            .collect();
        responses.sort_unstable();
        let is_known = |at: u64| {
            self.restarts
                .iter()
                .any(|(from, until)| (*from..=*until).contains(&at))
        };
        let starts = run.processes().filter(|event| !is_known(event.at));
        for start in starts.filter(|event| event.event == ProcessEventKind::Started) {
            let first = responses.get(responses.partition_point(|at| *at < start.at));
            spans.push((start.at, first.copied().unwrap_or(start.at)));
        }
        // Raft replaces a membership change that it drops with an empty entry, which etcd treats like a new leader's.
        for op in run.ops.iter().filter(|op| op.class != Class::Definite) {
            if let Request::Cluster(request) = op.request
                && !matches!(request, ClusterRequest::List { .. })
            {
                spans.push((op.call, op.ret.unwrap_or(op.call)));
                if op.class == Class::Unknown && op.call >= run.segment_start() {
                    self.late_changes.push((op.member.to_owned(), op.call));
                }
            }
        }
        let open = self.add_late_changes(run, &mut spans);
        // Without terms, elections are invisible, and every fault may cause one.
        if !has_terms {
            let times = run.steps().iter().flat_map(RecordedStep::times);
            spans.extend(times.map(|at| (at, at + 2 * run.about.election_seconds * SECOND)));
        }
        spans.sort_unstable();
        spans.dedup();
        self.restarts = spans;
        open
    }

    /// Raft drops a membership change only while another is pending, so it takes two changes that timed out to reset
    /// the TTLs at an unknown time. A member forwards proposals in order, and gives up a connection after
    /// [`PEER_TIMEOUT_NS`]. A write that it acknowledges after that shows that its change can no longer arrive.
    fn add_late_changes(&mut self, run: &Run<'_>, spans: &mut Vec<(u64, u64)>) -> u64 {
        self.late_changes.sort_by_key(|(_, call)| *call);
        let (mut open, mut pending_until) = (u64::MAX, 0);
        self.late_changes.retain(|(member, call)| {
            let later = run.ops.iter().filter(|op| {
                op.call > call.saturating_add(PEER_TIMEOUT_NS)
                    && op.member == member
                    && op.request.writes()
            });
            let until = later.map(Op::latest).min().unwrap_or(u64::MAX);
            match until.min(pending_until) {
                u64::MAX => open = open.min(*call),
                both_until => spans.extend((*call < both_until).then_some((*call, both_until))),
            }
            pending_until = pending_until.max(until);
            until == u64::MAX
        });
        keep_last(&mut self.late_changes, KEPT_PERIODS);
        open
    }
}
