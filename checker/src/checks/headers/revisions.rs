//! Header revisions of calls other than reads and writes of keys, and of the operations inside transactions.
//!
//! [`api::revisions`] has the source for each call. Other checks compare reads and writes with each other, and judge
//! the revisions of watch messages.

use api::revisions::ResponseKind;

use super::{Findings, Rule, rules};
use crate::history::{
    LockRequest, ProcessEventKind, Request, Response, TxnOpResponse, TxnResponse,
};
use crate::run::Run;
use crate::state::counters::{HighWater, RaftLog, Reading, period};

rules! {
    "Revisions start at 1."
        POSITIVE HeaderRevision "revision";
    "The revision of a running member never decreases, and a write increases it."
        LOCAL HeaderRevision "revision" if IntactData;
    "A linearizable request sees every revision that any member has reported before, and a write creates a higher one."
        GLOBAL HeaderRevision "revision" if IntactData;
    "Operations report the transaction's revision from its first change on, and the previous revision before that."
        NESTED HeaderRevision "responses" as observed;
}

pub(super) fn check(run: &Run<'_>, log: &RaftLog<'_>, findings: &mut Findings) {
    for reading in &log.readings {
        check_alone(reading, findings);
    }
    for process in &log.processes {
        check_order(
            |_| LOCAL,
            &process.readings,
            |reading| !may_be_restoring(reading),
            findings,
        );
    }
    // Revisions that a crash loses are the subject of `durable` and `linearizable`.
    let exits = run
        .all_processes()
        .filter(|event| event.event != ProcessEventKind::Started);
    let mut exits = Vec::from_iter(exits.map(|event| event.at));
    exits.sort_unstable();
    let mut periods = vec![Vec::new(); exits.len() + 1];
    for reading in &log.readings {
        if let Some(period) = period(&exits, reading) {
            periods[period].push(*reading);
        }
    }
    for readings in &periods {
        check_order(global_rule, readings, is_linearizable, findings);
    }
}

/// etcd does not document which calls outside the KV service go through Raft.
fn global_rule(reading: &Reading<'_>) -> Rule {
    if reading.is_key_value() {
        GLOBAL
    } else {
        GLOBAL.observed_as(
            "Calls outside the KV service that go through Raft see every earlier revision.",
        )
    }
}

fn check_alone(reading: &Reading<'_>, findings: &mut Findings) {
    let (Some(revision), Reading { op, at, .. }) = (reading.revision(), *reading) else {
        return;
    };
    if revision < 1 {
        findings.wrong(POSITIVE, op, at, format_args!("revision {revision}"));
    } else if let Some(Response::Txn(txn)) = op.response()
        && let Some((found, expected)) = wrong_nested(
            txn,
            revision,
            &mut (revision - i64::from(changed_keys(txn))),
        )
    {
        findings.wrong(
            NESTED,
            op,
            at,
            format_args!(
                "revision {found} instead of {expected} for an operation of a transaction"
            ),
        );
    }
}

/// Requires that each reading for which `sees_earlier` holds saw the revisions that preceded its request.
fn check_order(
    rule_for: fn(&Reading<'_>) -> Rule,
    readings: &[Reading<'_>],
    sees_earlier: impl Fn(&Reading<'_>) -> bool,
    findings: &mut Findings,
) {
    let (mut of_all, mut of_other_calls) = (HighWater::new(), HighWater::new());
    for reading in readings {
        // An Observe message may be old. It may also announce a write just before reads can see it.
        if let Request::Lock(LockRequest::Observe { .. }) = reading.op.request {
            let reached = reading.header.revision.saturating_sub(1);
            of_all.add(reached, reading);
            of_other_calls.add(reached, reading);
        }
        let Some(revision @ 1..) = reading.revision() else {
            continue;
        };
        let (is_of_keys, is_write) = (reading.is_of_keys(), created_revision(reading));
        let earlier = if is_of_keys { &of_other_calls } else { &of_all };
        let higher = earlier.above(revision - i64::from(is_write), reading.op.call);
        of_all.add(revision, reading);
        if !is_of_keys {
            of_other_calls.add(revision, reading);
        }
        if let Some((high, first)) = higher
            && sees_earlier(reading)
        {
            let suffix = if is_write { " for a new write" } else { "" };
            findings.conflict(rule_for(reading), [&first, reading], || {
                [
                    format!("revision {high}"),
                    format!("revision {revision}{suffix}"),
                ]
            });
        }
    }
}

/// Whether a hash may have been taken while the member installed a snapshot. `store.Restore` in `mvcc/kvstore.go`
/// resets the revision to 1, under a lock that `store.hash` and the cache in `hashStorage.HashByRev` do not wait for.
fn may_be_restoring(reading: &Reading<'_>) -> bool {
    matches!(reading.op.response(), Some(Response::HashKv(hash)) if hash.header.revision == 1)
}

fn is_linearizable(reading: &Reading<'_>) -> bool {
    // The Lock and Election services return the header of a linearizable request that they sent.
    matches!(reading.op.request, Request::Lock(_))
        || reading.kind().is_some_and(ResponseKind::place_at_most)
}

fn created_revision(reading: &Reading<'_>) -> bool {
    match reading.op.response() {
        Some(Response::Put(_)) => true,
        Some(Response::Delete(delete)) => delete.deleted > 0,
        Some(Response::Txn(txn)) => changed_keys(txn),
        _ => false,
    }
}

fn changed_keys(txn: &TxnResponse) -> bool {
    txn.responses.iter().any(is_change)
}

fn is_change(response: &TxnOpResponse) -> bool {
    match response {
        TxnOpResponse::Range(_) => false,
        TxnOpResponse::Put(_) => true,
        TxnOpResponse::Delete(delete) => delete.deleted > 0,
        TxnOpResponse::Txn(txn) => changed_keys(txn),
    }
}

/// The first wrong revision inside a transaction that ended at revision `last`, and the correct one.
///
/// Source: `storeTxnWrite` in `mvcc/kvstore_txn.go`. `newTxnResp` leaves the header of a nested transaction empty.
fn wrong_nested(txn: &TxnResponse, last: i64, current: &mut i64) -> Option<(i64, i64)> {
    txn.responses.iter().find_map(|response| {
        let header = match response {
            TxnOpResponse::Range(range) => &range.header,
            TxnOpResponse::Put(put) => &put.header,
            TxnOpResponse::Delete(delete) => &delete.header,
            TxnOpResponse::Txn(inner) => match wrong_nested(inner, last, current) {
                None if inner.header.revision != 0 => &inner.header,
                wrong => return wrong,
            },
        };
        if is_change(response) {
            *current = last;
        }
        (header.revision != *current).then_some((header.revision, *current))
    })
}
