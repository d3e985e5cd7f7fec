//! The rules by revision: responses agree with the history of the keys under a name.

use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Unbounded};

use super::{Findings, messages, prefix, report, short};
use crate::history::{Bytes, LockRequest};
use crate::run::Op;
use crate::state::locks::{LockKey, Locks, Presence};
use crate::verdict::FindingKind;

pub(super) fn check(
    locks: &Locks<'_>,
    by_name: &BTreeMap<&Bytes, Vec<&Op<'_>>>,
    findings: &mut Findings,
) {
    for (name, key) in &locks.keys {
        check_key(locks, name, key, findings);
    }
    for (name, ops) in by_name {
        let queue = Queue::of(locks, name);
        for op in ops {
            check_lock(locks, &queue, op, findings);
            for message in messages(op) {
                if let Some(kv) = &message.kv {
                    queue.check_oldest(
                        op,
                        &kv.key,
                        kv.create_revision,
                        message.header.revision,
                        findings,
                    );
                }
            }
        }
    }
}

/// Unlock is a delete. Proclaim and Resign are a put and a delete that compare the create revision. Leader and Observe
/// return the results of reads and watches.
fn check_key(locks: &Locks<'_>, name: &Bytes, key: &LockKey<'_>, findings: &mut Findings) {
    let mut wrong = |ops: &[&Op<'_>], claim: String| {
        let rule = "Lock and Election calls read and write ordinary keys.";
        report(
            findings,
            FindingKind::LockState,
            ops,
            format!("the lock key {} {claim}", short(name)),
            rule,
        );
    };
    let puts: BTreeMap<_, _> = key
        .presences
        .iter()
        .filter_map(|presence| Some((presence.modified?, presence)))
        .collect();
    let creations: BTreeMap<_, _> = key
        .presences
        .iter()
        .map(|presence| (presence.created, presence.op))
        .collect();
    for presence in &key.presences {
        let Presence {
            op, created, at, ..
        } = *presence;
        if let Some(absence) = key.absence(created, at) {
            wrong(
                &[op, absence.op],
                format!(
                    "was reported as gone at revision {}, and as existing from revision {created} to {at}",
                    absence.at
                ),
            );
        } else if let Some(first) = key.only_creation().filter(|first| first.created != created) {
            wrong(
                &[first.op, op],
                format!(
                    "was reported with the create revisions {} and {created}",
                    first.created
                ),
            );
        } else if let Some((again, other)) = creations.range((Excluded(created), Unbounded)).next()
            && (*again < at || *again == at && !is_observe(op))
        {
            wrong(
                &[op, other],
                format!(
                    "was reported with the create revisions {created} and {again} at revision {again}"
                ),
            );
        }
        let Some(kv) = presence.kv else { continue };
        let same = puts[&kv.mod_revision];
        let next = puts.range((Excluded(kv.mod_revision), Unbounded)).next();
        if let Some((modified, put)) = next.filter(|(modified, _)| **modified <= at) {
            wrong(
                &[put.op, op],
                format!("was returned at revision {at} without its update at revision {modified}"),
            );
        } else if [same.kv, key.initial]
            .into_iter()
            .flatten()
            .any(|other| other.mod_revision == kv.mod_revision && other != kv)
        {
            wrong(
                &[same.op, op],
                format!(
                    "was returned with two contents for mod revision {}",
                    kv.mod_revision
                ),
            );
        } else if !key.has_other_writers && kv.lease != key.lease
            || (locks.knows_all_writes || !key.has_other_writers)
                && !key.values.contains(kv.value.as_slice())
        {
            wrong(
                &[op],
                "was returned with a value or lease that no call put".to_owned(),
            );
        }
    }
}

/// Observe passes on events, which may show a key as it was in the middle of a transaction.
fn is_observe(op: &Op<'_>) -> bool {
    matches!(op.lock_request(), Some(LockRequest::Observe { .. }))
}

/// `Mutex.Lock` returns the header of a request that found its key, once that key was the oldest. In 3.4.23 it does not
/// read its key again after waiting.
fn check_lock(locks: &Locks<'_>, queue: &Queue<'_>, op: &Op<'_>, findings: &mut Findings) {
    if let (Some(call @ LockRequest::Lock { .. }), Some(at)) = (op.lock_request(), op.revision())
        && let Some((name, key)) = call.key().and_then(|name| locks.keys.get_key_value(&name))
        && let Some(&Presence { created, .. }) = key.only_creation()
    {
        match key.absence(created, at) {
            Some(absence) => {
                let title = format!(
                    "a lock was granted at revision {at} although its key {} was gone at revision {}",
                    short(name),
                    absence.at
                );
                let rule = "A Lock call fails if its key is deleted while it waits.";
                report(
                    findings,
                    FindingKind::LockWithoutKey,
                    &[absence.op, op],
                    title,
                    rule,
                );
            }
            None => queue.check_oldest(op, name, created, at, findings),
        }
    }
}

/// The create revisions under a name in ascending order, each with the key that lasted longest among those created
/// until then.
struct Queue<'a>(Vec<(i64, &'a Bytes, &'a Presence<'a>)>);

impl<'a> Queue<'a> {
    fn of(locks: &'a Locks<'a>, name: &Bytes) -> Self {
        let prefix = prefix(name);
        let end = prefix.prefix_end();
        let mut entries = Vec::from_iter(locks.keys.range(prefix..end).flat_map(|(name, key)| {
            key.presences
                .iter()
                .map(move |presence| (presence.created, name, presence))
        }));
        entries.sort_by_key(|(created, ..)| *created);
        for index in 1..entries.len() {
            let (_, name, longest) = entries[index - 1];
            if longest.at > entries[index].2.at {
                entries[index] = (entries[index].0, name, longest);
            }
        }
        Self(entries)
    }

    /// Checks that no key from before revision `created` existed at revision `at`.
    fn check_oldest(
        &self,
        op: &Op<'_>,
        key: &Bytes,
        created: i64,
        at: i64,
        findings: &mut Findings,
    ) {
        let older = &self.0[..self.0.partition_point(|(other, ..)| *other < created)];
        if let Some((_, other, presence)) = older.last()
            && (presence.created..=presence.at).contains(&at)
            && *other != key
        {
            let title = format!(
                "{} was named as the holder at revision {at}, while the older key {} existed",
                short(key),
                short(other)
            );
            let rule = "The oldest key under a name holds the lock or leads the election.";
            report(
                findings,
                FindingKind::WrongHolder,
                &[presence.op, op],
                title,
                rule,
            );
        }
    }
}
