//! Detects harm from retrying a write whose first attempt had an unknown outcome but took effect.
//!
//! Nothing is reported for a write, such as a heartbeat, that the program repeats even after a successful response.

use std::collections::BTreeMap;

use crate::history::words::{Detail, and, request as describe_request};
use crate::history::{Bytes, CompareResult, CompareTarget, EventKind, Request, Response};
use crate::run::Class;

use crate::harm::CLOSE_SKEW;
use crate::harm::clients::{ClientRequest, Process};
use crate::harm::finding::{ClientFinding, Evidence, Findings, HarmKind, Severity};
use crate::harm::keys::{deletes, is_unconditional_write};
use crate::harm::revisions::{Ordering, Revision, Revisions};

const UNLOCK_ADVICE: &str = "Do not repeat an unlock after locking again with the same lease. Delete a lock key in a \
                             transaction that compares its create revision.";

pub(crate) fn check<'a>(process: &Process<'a>, revisions: &Revisions<'a>, findings: &mut Findings) {
    if revisions.ordering != Ordering::Found {
        return;
    }
    let mut writes: BTreeMap<&Bytes, Vec<ClientRequest<'_>>> = BTreeMap::new();
    for request in &process.requests {
        if let Some(key) = first_written_key(request.op.request) {
            writes.entry(key).or_default().push(*request);
        }
    }
    for (key, writes) in &writes {
        let runs = writes.chunk_by(|first, second| first.request == second.request);
        for attempts in runs.filter(|attempts| attempts.len() > 1) {
            if let Some(finding) = applied_twice(process, writes, attempts, revisions) {
                findings.add(process.id, attempts[0].request.kind().to_owned(), finding);
            }
        }
        if let Some(note) = released_while_held(process, key, writes, revisions) {
            findings.add(process.id, "release".to_owned(), (Severity::Note, note));
        }
        if let Some(finding) = released_twice(process, key, writes, revisions) {
            findings.add(
                process.id,
                "release".to_owned(),
                (Severity::Mistake, finding),
            );
        }
    }
}

/// The first key that a request puts or deletes by name.
fn first_written_key(request: &Request) -> Option<&Bytes> {
    let deleted = deletes(request).filter(|range| range.end.is_empty());
    let put = request.puts().map(|put| &put.key);
    put.chain(deleted.map(|range| range.key)).next()
}

/// Checks consecutive identical writes of one key. `writes` are all of the process's writes of that key.
///
/// The finding is only a note, which fails no test, unless the retry undid another write: by itself, repeating a put
/// leaves the same value.
fn applied_twice<'a>(
    process: &Process<'a>,
    writes: &[ClientRequest<'a>],
    attempts: &[ClientRequest<'a>],
    revisions: &Revisions<'a>,
) -> Option<(Severity, ClientFinding)> {
    let write = attempts[0].request;
    if !is_unconditional_write(write)
        || attempts
            .iter()
            .all(|attempt| attempt.class != Class::Unknown)
    {
        return None;
    }
    // A heartbeat repeats a write that succeeded, and parallel workers repeat one that is in flight. Neither retries.
    let identical = Vec::from_iter(writes.iter().filter(|other| other.request == write));
    let is_retry = |pair: &[&ClientRequest<'_>]| {
        pair[0].class != Class::Ok
            && pair[0]
                .ret
                .is_some_and(|ret| ret <= pair[1].call + CLOSE_SKEW)
    };
    if !identical.windows(2).all(is_retry) {
        return None;
    }
    let mut applied = Vec::from_iter(attempts.iter().filter_map(|attempt| {
        let revision = revisions.created_by(attempt)?;
        revisions
            .is_effect_proven(revision)
            .then_some((attempt, revision))
    }));
    applied.sort_by_key(|(_, revision)| revision.number);
    let [(first_attempt, first), .., (last_attempt, last)] = applied[..] else {
        return None;
    };
    let key = first_written_key(write)?;
    let between = revisions.since(first.number + 1).iter();
    let overwritten = between
        .take_while(|revision| revision.number < last.number)
        .find(|revision| {
            revision.is_certain
                && revision
                    .request()
                    .is_some_and(|other| other.request != write)
                && revision.changes.iter().any(|change| change.kv.key == *key)
        });
    // Announcing oneself again under the same lease is how a registration is meant to be retried.
    if overwritten.is_none() && write.puts().any(|put| put.lease != 0) {
        return None;
    }

    let mut evidence = Vec::from_iter(applied.iter().map(|(attempt, revision)| {
        let result = if attempt.class == Class::Ok {
            "succeeded"
        } else {
            "no response, but took effect"
        };
        Evidence::request(
            attempt,
            &format!("{result} at revision {}", revision.number),
        )
    }));
    evidence.extend(overwritten.and_then(|revision| {
        let remark = format!("revision {}, undone by the retry", revision.number);
        Some(Evidence::request(revision.request()?, &remark))
    }));
    let consequence = if overwritten.is_some() {
        "The retry undid a write that another client had made in between."
    } else {
        "Nothing was lost here, but watchers see the change twice, and a write in between would have been undone."
    };
    let finding = ClientFinding {
        kind: HarmKind::DuplicateWrite,
        client: process.describe(last_attempt),
        member: first_attempt.member.to_owned(),
        title: format!("A write of {} took effect twice", Detail::SHORT.key(key)),
        detail: format!(
            "The client got no response to {} and sent it again. It took effect at revisions {}. {consequence}",
            describe_request(write, Detail::SHORT),
            and(applied.iter().map(|(_, revision)| revision.number.to_string()))
        ),
        advice: "A write without a response may have taken effect. Retry it in a transaction that compares the \
                 key's mod revision from before the first attempt. If that comparison fails, the first attempt may \
                 have succeeded. Check whether your client library retries writes by itself."
            .to_owned(),
        from: attempts[0].call,
        until: last.known_at,
        occurrences: 1,
        evidence,
    };
    Some((Severity::mistake_if(overwritten.is_some()), finding))
}

/// Finds a delete of a lock key that was repeated after the client had acquired the lock again. The proof that the
/// second delete was a retry is that the client afterwards relied on the key that it had deleted.
fn released_twice<'a>(
    process: &Process<'a>,
    key: &Bytes,
    writes: &[ClientRequest<'a>],
    revisions: &Revisions<'a>,
) -> Option<ClientFinding> {
    let is_delete = |request: &ClientRequest<'_>| matches!(request.request, Request::Delete(_));
    let deletes = writes
        .iter()
        .enumerate()
        .filter(|(_, request)| is_delete(request));
    let deletes = Vec::from_iter(deletes);
    deletes.windows(2).find_map(|pair| {
        let [(lost_index, lost), (retry_index, retry)] = *pair else {
            return None;
        };
        if lost.class != Class::Unknown || retry.class != Class::Ok {
            return None;
        }
        let mut between = writes[lost_index + 1..retry_index].iter();
        let acquired = between.rfind(|request| request.class == Class::Ok)?;
        let revision = revisions.created_by(retry)?;
        let failed = failed_ownership_test(process, key, revision, retry)?;
        let name = Detail::SHORT.key(key);
        Some(ClientFinding {
            kind: HarmKind::DuplicateWrite,
            client: process.describe(retry),
            member: retry.member.to_owned(),
            title: format!("A repeated delete of {name} removed a newer lock"),
            detail: format!(
                "The client got no response to the delete, acquired the lock again, and then repeated the delete, which \
                 removed the key at revision {}. The client still relied on that key afterwards.",
                revision.number
            ),
            advice: UNLOCK_ADVICE.to_owned(),
            from: lost.call,
            until: failed.latest(),
            occurrences: 1,
            evidence: vec![
                Evidence::request(lost, "no response"),
                Evidence::request(acquired, "the lock is acquired again"),
                Evidence::request(retry, &format!("removes the key at revision {}", revision.number)),
                Evidence::request(failed, "fails, because the key is gone"),
            ],
        })
    })
}

/// Like [`released_twice`], if the first delete never reached a member: the client locks a key that it still holds,
/// deletes it, and then relies on it. This is only a note, since a test of the lock could send the same requests.
fn released_while_held<'a>(
    process: &Process<'a>,
    key: &Bytes,
    writes: &[ClientRequest<'a>],
    revisions: &Revisions<'a>,
) -> Option<ClientFinding> {
    writes.windows(3).find_map(|requests| {
        let [earlier, again, delete] = requests else {
            return None;
        };
        let was_held = matches!(again.response(), Some(Response::Txn(txn)) if !txn.succeeded);
        if !was_held || earlier.request != again.request || !matches!(delete.request, Request::Delete(_)) {
            return None;
        }
        let revision = revisions.created_by(delete)?;
        let failed = failed_ownership_test(process, key, revision, delete)?;
        let name = Detail::SHORT.key(key);
        Some(ClientFinding {
            kind: HarmKind::DuplicateWrite,
            client: process.describe(delete),
            member: delete.member.to_owned(),
            title: format!("A delete of {name} removed a lock that the client still relied on"),
            detail: format!(
                "The client acquired a lock that it already held, and then deleted the key at revision {}. That may \
                 have been a repeated delete, whose first attempt never reached etcd.",
                revision.number
            ),
            advice: UNLOCK_ADVICE.to_owned(),
            from: again.call,
            until: failed.latest(),
            occurrences: 1,
            evidence: vec![
                Evidence::request(again, "the lock is acquired again"),
                Evidence::request(delete, &format!("removes the key at revision {}", revision.number)),
                Evidence::request(failed, "fails, because the key is gone"),
            ],
        })
    })
}

/// Finds the client's next transaction on a leased key that it has deleted, if that transaction expects the key to
/// exist.
fn failed_ownership_test<'p, 'a>(
    process: &'p Process<'a>,
    key: &Bytes,
    deletion: &Revision<'_>,
    delete: &ClientRequest<'_>,
) -> Option<&'p ClientRequest<'a>> {
    let deleted = deletion
        .changes
        .iter()
        .find(|change| change.kind == EventKind::Delete && change.kv.lease != 0)?;
    let (request, compare) = process
        .requests_since(delete.ret?)
        .iter()
        .find_map(|request| {
            let Request::Txn(txn) = request.op.request else {
                return None;
            };
            Some((
                request,
                txn.compare.iter().find(|compare| compare.key == *key)?,
            ))
        })?;
    let expects_key = compare.result == CompareResult::Equal
        && compare.target == CompareTarget::Create(deleted.kv.create_revision);
    let has_failed = matches!(request.response(), Some(Response::Txn(txn)) if !txn.succeeded);
    (expects_key && has_failed).then_some(request)
}
