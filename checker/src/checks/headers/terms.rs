//! Raft terms and leaders.
//!
//! etcd reports the term of the last entry that the member applied: `EtcdServer.apply` in `server.go` sets it after it
//! has released the entry's response, and `applySnapshot` does not set it. The leader is set earlier, by
//! `raftNode.start` in `raft.go`. A Status response or a header can therefore pair a new leader with an old term.

use std::collections::{BTreeMap, BTreeSet};

use super::identity::listed_members;
use super::is_etcd;
use super::{Findings, Rule, rules};
use crate::history::Request;
use crate::run::Run;
use crate::state::counters::{HighWater, RaftLog, Reading};

rules! {
    "The term of a running member never decreases."
        MONOTONIC Term "raft_term";
    "A member that has applied several writes has reached the term in which the first was sent. Terms start at 1."
        CURRENT Term "raft_term" as observed;
    "A term has at most one leader, and later requests show that this term had not ended."
        UNIQUE Leader "leader";
    "The leader is a member of the cluster."
        MEMBER Leader "leader", MEMBER_IN_HEADER Leader "leader_id";
    "The headers of a term name at most one leader, if later requests show that this term had not ended."
        UNIQUE_IN_HEADERS Leader "leader_id" as observed;
}

const READ_LAST: Rule =
    MONOTONIC.observed_as("The term of a Status response is at least that of its header.");

pub(super) fn check(run: &Run<'_>, log: &RaftLog<'_>, findings: &mut Findings) {
    for process in &log.processes {
        findings.require_order(
            MONOTONIC,
            &process.readings,
            ("term", Reading::last_term),
            ("term", Reading::term),
        );
    }
    // Another store may report the term of a candidate, which the other members need not reach.
    let highest = is_etcd(run).then(|| HighWater::of(&log.readings, Reading::last_term));
    for (since, write) in current_terms(log) {
        let term = write.header.raft_term;
        if term == 0 {
            findings.wrong(CURRENT, write.op, write.at, "term 0 for a committed write");
        } else if let Some((high, first)) = highest
            .as_ref()
            .and_then(|highest| highest.above(term, since))
        {
            findings.conflict(CURRENT, [&first, write], || {
                [
                    format!("term {high}"),
                    format!("term {term} for a new write"),
                ]
            });
        }
    }
}

/// Responses whose term is at least that of every leader elected before the accompanying time.
///
/// That takes three consecutive writes. A deposed leader may append the first, which is then committed in a later term.
/// The second has that later term, which the member reports by the time it applies the third.
fn current_terms<'e, 'a>(log: &'e RaftLog<'a>) -> impl Iterator<Item = (u64, &'e Reading<'a>)> {
    let triples = log
        .processes
        .iter()
        .flat_map(|process| process.writes.windows(3));
    triples.map(|writes| (writes[0].op.call, &writes[2]))
}

/// For each term, a time before which no later term had a leader.
fn confirmed_terms(run: &Run<'_>, log: &RaftLog<'_>) -> BTreeMap<u64, u64> {
    let by_writes = current_terms(log).map(|(since, write)| (write.header.raft_term, since));
    // If all voters serve a linearizable read, one of them is the leader, and reports its own term.
    let last_read = |voter: &str| {
        let mut ops = log.readings.iter().rev().map(|reading| reading.op);
        let read = ops.find(|op| {
            op.member == voter && matches!(op.request, Request::Range(range) if !range.serializable)
        });
        read.map_or(0, |op| op.call)
    };
    let all_read = run.roster().voters.into_iter().map(last_read).min();
    let by_reads = log
        .readings
        .iter()
        .filter_map(Reading::term)
        .max()
        .zip(all_read);
    let mut confirmed = BTreeMap::new();
    for (term, at) in by_writes.chain(by_reads) {
        let until = confirmed.entry(term).or_insert(at);
        *until = at.max(*until);
    }
    confirmed
}

pub(super) fn check_leaders(run: &Run<'_>, log: &RaftLog<'_>, findings: &mut Findings) {
    let members = BTreeSet::from_iter(listed_members(run).map(|member| member.id));
    let knows_members = !members.is_empty() && !members.contains(&0);
    let confirmed = confirmed_terms(run, log);
    let mut leaders = BTreeMap::new();
    for reading in &log.readings {
        let term = reading.header.raft_term;
        let status = reading.status();
        if let Some(second) = status.and_then(|status| status.raft_term)
            && second < term
        {
            let claim = format!("term {second} in a Status response whose header has term {term}");
            findings.wrong(READ_LAST, reading.op, reading.at, claim);
        }
        // The two fields are read at different times, so they are not compared with each other.
        let fields = [
            (status.map_or(0, |status| status.leader), MEMBER, UNIQUE),
            (
                reading.header.leader_id,
                MEMBER_IN_HEADER,
                UNIQUE_IN_HEADERS,
            ),
        ];
        for (field, (leader, member_rule, unique_rule)) in fields.into_iter().enumerate() {
            if leader == 0 {
                continue;
            }
            if knows_members && !members.contains(&leader) {
                let claim = format!("leader {leader:x}, which was never a member");
                findings.wrong(member_rule, reading.op, reading.at, claim);
            } else if confirmed
                .get(&term)
                .is_some_and(|until| reading.at < *until)
            {
                let (other, first) = *leaders.entry((field, term)).or_insert((leader, reading));
                if other != leader {
                    findings.conflict(unique_rule, [first, reading], || {
                        [other, leader].map(|id| format!("leader {id:x} in term {term}"))
                    });
                }
            }
        }
    }
}
