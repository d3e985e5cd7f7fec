//! HashKV responses and errors. `converges` compares the members' final hashes.
//!
//! Source: `store.hashByRev` in `mvcc/kvstore.go`. Older releases, such as 3.5.5, also reject the compact revision
//! itself. For the revision of a compaction, `hashStorage.HashByRev` in `mvcc/hash.go` may instead return a cached hash
//! with the previous compact revision.

use std::collections::BTreeMap;
use std::fmt::Arguments;

use api::errors::{is_compacted, is_future_revision};

use super::{Findings, Rule, rules};
use super::{failed_with, follows_recorded_changes};
use crate::history::{HashKvResponse, MaintenanceRequest, Request, Response};
use crate::run::REMEMBERED;
use crate::run::{Class, Op, OptionalRule, Run};
use crate::state::counters::{HighWater, Process, RaftLog, Reading};

/// The compact revision of a store that was never compacted.
const UNCOMPACTED: i64 = -1;

rules! {
    "HashKV hashes the requested revision, by default the current one. That revision must exist and must not be compacted."
        HASHED Maintenance "hash_revision" if IntactData;
    "The compact revision is that of the last compaction that the member has applied."
        COMPACTED Maintenance "compact_revision" if IntactData;
    "Until the first compaction, all hashes of one revision are equal."
        EQUAL Maintenance "hash" if IntactData;
    "HashKV rejects a revision only if the member has compacted it or has not reached it."
        REJECTED Maintenance "error" if IntactData;
}

const BEFORE_COMPACTION: Rule =
    COMPACTED.observed_as("Before the first compaction, the compact revision is -1.");

pub(super) fn check(run: &Run<'_>, logs: &[RaftLog<'_>], findings: &mut Findings) {
    let requests = Vec::from_iter(run.ops.iter().filter_map(|op| Some((op, requested(op)?))));
    let (compactions, is_recorded) = (Compactions::of(run), follows_recorded_changes(run));
    let applies = run.applies(OptionalRule::HashCompactions);
    let known_compactions = |op: &Op<'_>| (applies && is_recorded(op)).then_some(&compactions);
    for &(op, wanted) in &requests {
        let (at, compactions) = (op.ret.unwrap_or(u64::MAX), known_compactions(op));
        if let Some(Response::HashKv(hash)) = op.response() {
            check_response(op, wanted, hash, compactions, findings);
        }
        let mut wrong =
            |why| findings.wrong(REJECTED, op, at, format_args!("revision {wanted} as {why}"));
        if failed_with(op, is_compacted)
            && (wanted <= 0 || compactions.is_some_and(|known| !known.may_reach(wanted, at)))
        {
            wrong("compacted, although no compaction can have removed it");
        } else if failed_with(op, is_future_revision) && wanted <= 1 {
            wrong("a future revision");
        }
    }
    let mut too_early = requests;
    too_early.retain(|(op, wanted)| *wanted > 1 && failed_with(op, is_future_revision));
    for log in logs {
        for process in &log.processes {
            check_future_errors(process, &too_early, findings);
        }
        // Flipped bits change hashes.
        if run.about.flips.is_empty() {
            check_equal(log, findings);
            let is_fresh = |op: &Op<'_>, wanted| {
                known_compactions(op).is_some_and(|known| !known.may_be_at(wanted, op.latest()))
            };
            check_applied_compactions(run, log, is_fresh, findings);
        }
    }
}

fn requested(op: &Op<'_>) -> Option<i64> {
    match op.request {
        Request::Maintenance(MaintenanceRequest::HashKv { revision }) => Some(*revision),
        _ => None,
    }
}

/// The successful HashKV requests, each with its requested revision.
fn hashes<'e, 'a>(
    log: &'e RaftLog<'a>,
) -> impl Iterator<Item = (&'e Reading<'a>, i64, &'a HashKvResponse)> {
    log.readings.iter().filter_map(|reading| {
        match (requested(reading.op)?, reading.op.response()?) {
            (wanted, Response::HashKv(hash)) => Some((reading, wanted, hash)),
            _ => None,
        }
    })
}

struct Compactions {
    /// For each revision at which the store may have been compacted, when that was first requested.
    sent: BTreeMap<i64, u64>,
    /// Compactions of earlier segments below this revision are forgotten.
    known_from: i64,
}

impl Compactions {
    fn of(run: &Run<'_>) -> Self {
        let mut sent = BTreeMap::from([(UNCOMPACTED, 0)]);
        for op in run.all_ops().filter(|op| op.class != Class::Definite) {
            if let Request::Compact { revision, .. } = op.request {
                let first = sent.entry(*revision).or_insert(op.call);
                *first = op.call.min(*first);
            }
        }
        let mut earlier = sent.iter().filter(|(_, at)| **at < run.segment_start());
        let known_from = earlier
            .nth_back(REMEMBERED - 1)
            .map_or(0, |(revision, _)| *revision);
        Self { sent, known_from }
    }

    fn may_be_at(&self, revision: i64, at: u64) -> bool {
        (0..self.known_from).contains(&revision)
            || self.sent.get(&revision).is_some_and(|sent| *sent <= at)
    }

    fn may_reach(&self, revision: i64, at: u64) -> bool {
        self.sent.range(revision..).any(|(_, sent)| *sent <= at)
    }
}

fn check_response(
    op: &Op<'_>,
    wanted: i64,
    hash: &HashKvResponse,
    compactions: Option<&Compactions>,
    findings: &mut Findings,
) {
    let (at, current, compacted) = (op.latest(), hash.header.revision, hash.compact_revision);
    let mut wrong = |rule, claim: Arguments<'_>| findings.wrong(rule, op, at, claim);
    // The header may leave the current revision unset.
    let hashed = match (wanted, current) {
        (0, 0) => hash.hash_revision,
        (0, _) => current,
        _ => wanted,
    };
    // While a snapshot is being installed, a cached hash comes with revision 1.
    let may_be_restoring =
        current == 1 && compactions.is_none_or(|known| known.may_be_at(wanted, at));
    // Releases before 3.6 do not report the hashed revision.
    if ![0, hashed].contains(&hash.hash_revision) {
        wrong(
            HASHED,
            format_args!(
                "a hash of revision {} instead of {hashed}",
                hash.hash_revision
            ),
        );
    } else if current != 0 && hashed > current && !may_be_restoring {
        wrong(
            HASHED,
            format_args!("a hash of revision {hashed} while at revision {current}"),
        );
    } else if (1..compacted).contains(&hashed) {
        wrong(
            HASHED,
            format_args!("a hash of revision {hashed} while compacted up to revision {compacted}"),
        );
    } else if compactions.is_some_and(|known| !known.may_be_at(compacted, at)) {
        wrong(
            if compacted == 0 {
                BEFORE_COMPACTION
            } else {
                COMPACTED
            },
            format_args!("compact revision {compacted}, which no compaction can have set"),
        );
    }
}

/// Judges the "future revision" errors that lie between two responses of this process.
fn check_future_errors(process: &Process<'_>, errors: &[(&Op<'_>, i64)], findings: &mut Findings) {
    let Some(last) = process.readings.last().filter(|_| !errors.is_empty()) else {
        return;
    };
    let reached = HighWater::of(&process.readings, Reading::revision);
    for (op, wanted) in errors.iter().filter(|(op, _)| op.member == last.op.member) {
        if let Some(at) = op.ret.filter(|at| *at <= last.at)
            && let Some((high, _)) = reached.above(wanted - 1, op.call)
        {
            findings.wrong(
                REJECTED,
                op,
                at,
                format_args!(
                    "revision {wanted} as a future revision after it had reached revision {high}"
                ),
            );
        }
    }
}

/// After a compaction, a hash may include revisions that the member has not deleted yet.
fn check_equal(log: &RaftLog<'_>, findings: &mut Findings) {
    let mut known = BTreeMap::new();
    for (reading, wanted, hash) in
        hashes(log).filter(|(.., hash)| hash.compact_revision == UNCOMPACTED)
    {
        let revision = if wanted == 0 {
            hash.hash_revision
        } else {
            wanted
        };
        let (other, first) = *known.entry(revision).or_insert((hash.hash, reading));
        if revision > 0 && other != hash.hash {
            findings.conflict(EQUAL, [first, reading], || {
                [other, hash.hash].map(|hash| format!("hash {hash:08x} of revision {revision}"))
            });
        }
    }
}

/// Requires hashes that cannot come from the cache to reflect the compactions that the member has certainly applied.
fn check_applied_compactions(
    run: &Run<'_>,
    log: &RaftLog<'_>,
    is_fresh: impl Fn(&Op<'_>, i64) -> bool,
    findings: &mut Findings,
) {
    let acknowledged = HighWater::of(&log.readings, |reading| match reading.op.request {
        Request::Compact { revision, .. } if *revision > 0 => Some(*revision),
        _ => None,
    });
    for (reading, _, hash) in
        hashes(log).filter(|(reading, wanted, _)| is_fresh(reading.op, *wanted))
    {
        let (op, compacted) = (reading.op, hash.compact_revision);
        // `converges` reports compactions that a crash has lost.
        if let Some((high, first)) =
            acknowledged.above(compacted, run.local_windows().window(op).from)
            && !run
                .all_processes()
                .any(|event| (first.op.call..reading.at).contains(&event.at))
        {
            findings.conflict(COMPACTED, [&first, reading], || {
                [
                    format!("a compaction at revision {high}"),
                    format!("compact revision {compacted}"),
                ]
            });
        }
    }
}
