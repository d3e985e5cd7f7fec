//! Detects a lock holder or election candidate that wrote keys protected by the lock after its lease had expired.
//!
//! A key counts as protected by a lock if its other writers held the lock when they wrote it.

use std::collections::{BTreeMap, HashMap};

use crate::history::words::{Detail, count};
use crate::history::{Bytes, EventKind, KeyValue};
use crate::run::{Class, Op};

use super::{Expiry, OwnerId, Owners, creation_of, lock_name};
use crate::harm::clients::ClientRequest;
use crate::harm::finding::{
    ClientFinding, Evidence, Findings, HarmKind, Severity, key_list, seconds,
};
use crate::harm::keys::is_unconditional_write;
use crate::harm::revisions::{Cause, Revisions};

/// A key counts as protected by a lock only if it has at least this many writes under the lock for each write without
/// it.
const PROTECTED_RATIO: usize = 10;

/// The unconditional writes that a client made after its lock key had expired, and before it next released or acquired
/// the lock.
struct StaleWrites<'e, 'c, 'a> {
    expiry: &'e Expiry<'c, 'a>,
    lock: Bytes,
    acquisition: &'a Op<'a>,
    writes: Vec<ClientRequest<'a>>,
}

/// The holders of each lock and the writers of each key, by revision.
#[derive(Default)]
struct LockHistory<'a> {
    holders: HashMap<Bytes, Vec<(i64, Option<OwnerId>)>>,
    /// For each lock and owner, a list by revision of whether the owner's lock key is missing because its lease
    /// expired.
    lapses: HashMap<(Bytes, OwnerId), Vec<(i64, bool)>>,
    puts: HashMap<Bytes, Vec<(i64, &'a Op<'a>)>>,
}

pub(super) fn check<'a>(
    expiries: &[Expiry<'_, 'a>],
    owners: &Owners<'_, 'a>,
    revisions: &Revisions<'a>,
    findings: &mut Findings,
) {
    let candidates = Vec::from_iter(expiries.iter().flat_map(|expiry| {
        expiry
            .keys()
            .filter_map(move |kv| StaleWrites::of(expiry, kv, owners, revisions))
    }));
    if candidates.is_empty() {
        return;
    }
    let history = LockHistory::of(owners, revisions);
    for mut candidate in candidates {
        let (lock, owner) = (&candidate.lock, candidate.expiry.owner);
        let mut protected = HashMap::new();
        candidate.writes.retain(|write| {
            write.op.request.puts().any(|put| {
                *protected
                    .entry(&put.key)
                    .or_insert_with(|| history.protects(lock, &put.key, owner, owners))
            })
        });
        if let Some(finding) = candidate.describe(&history, owners) {
            findings.add(
                owner.process,
                candidate.lock.to_string(),
                (Severity::Mistake, finding),
            );
        }
    }
}

impl<'e, 'c, 'a> StaleWrites<'e, 'c, 'a> {
    fn of(
        expiry: &'e Expiry<'c, 'a>,
        kv: &KeyValue,
        owners: &Owners<'_, 'a>,
        revisions: &Revisions<'a>,
    ) -> Option<Self> {
        let lock = lock_name(kv, revisions)?;
        let acquisition = creation_of(kv, revisions)?;
        let released_at = expiry.released_at(&kv.key, acquisition.call);
        let acquires_again = |request: &ClientRequest<'_>| {
            let mut puts = request.request.puts();
            puts.any(|put| {
                ![0, expiry.lease].contains(&put.lease)
                    && put.key.as_slice().starts_with(lock.as_slice())
            })
        };
        let is_after_expiry = |request: &ClientRequest<'_>| {
            request.call > expiry.gone_at
                || expiry.revision.is_certain && request.revision() > Some(expiry.revision.number)
        };
        let writes = Vec::from_iter(
            (expiry.process.requests_since(acquisition.call).iter())
                .take_while(|request| request.call < released_at)
                .filter(|request| owners.of_request(request) == Some(expiry.owner))
                .take_while(|request| !acquires_again(request))
                .filter(|request| {
                    request.class == Class::Ok && is_unconditional_write(request.request)
                })
                .filter(|request| is_after_expiry(request))
                .copied(),
        );
        (!writes.is_empty()).then_some(Self {
            expiry,
            lock,
            acquisition,
            writes,
        })
    }

    fn describe(
        &self,
        history: &LockHistory<'a>,
        owners: &Owners<'_, 'a>,
    ) -> Option<ClientFinding> {
        let (first, last) = (self.writes.first()?, self.writes.last()?);
        let Self { expiry, lock, .. } = self;
        let name = Detail::SHORT.key(lock);
        let written = key_list(
            self.writes
                .iter()
                .flat_map(|write| write.op.request.puts())
                .map(|put| &put.key),
        );
        let was_holder = history.holder(lock, expiry.revision.number - 1) == Some(expiry.owner);
        let role = if was_holder { "held" } else { "waited for" };

        let mut evidence = expiry.evidence();
        evidence.push(Evidence::request(self.acquisition, "creates the lock key"));
        let remark = "succeeds without the lock";
        evidence.push(Evidence::request(first, remark));
        evidence.extend((last.id != first.id).then(|| Evidence::request(last, remark)));
        let mut puts = first
            .op
            .request
            .puts()
            .filter_map(|put| history.puts.get(&put.key))
            .flatten();
        let rival = puts.find(|(revision, op)| {
            (expiry.revision.number..last.revision().unwrap_or(0)).contains(revision)
                && owners.of_request(op).is_some_and(|owner| {
                    owner != expiry.owner && history.holder(lock, *revision) == Some(owner)
                })
        });
        evidence.extend(
            rival.map(|(_, op)| Evidence::request(op, "another client writes as the holder")),
        );
        Some(ClientFinding {
            kind: HarmKind::ExpiredLease,
            client: expiry.process.describe(first),
            member: first.member.to_owned(),
            title: format!("A client wrote {written} after its lease on the lock {name} had expired"),
            detail: format!(
                "Lease {:x} had expired by {}, while the client {role} the lock, which deleted {}. The client then made \
                 {} to {written}, which other clients write only while they hold the lock.",
                expiry.lease,
                seconds(expiry.gone_at),
                key_list(expiry.keys().map(|kv| &kv.key)),
                count(self.writes.len(), "unconditional write")
            ),
            advice: "A lock or a won election does not prove that its lease is still alive. Write in a transaction that \
                     compares the lock key's create revision (Mutex.IsOwner in Go)."
                .to_owned(),
            from: expiry.gone_at.min(first.call),
            until: last.latest(),
            occurrences: 1,
            evidence,
        })
    }
}

impl<'a> LockHistory<'a> {
    fn of(owners: &Owners<'_, 'a>, revisions: &Revisions<'a>) -> Self {
        let mut history = Self::default();
        // The owners of each lock's keys, by create revision. The first holds the lock.
        let mut queues: HashMap<Bytes, BTreeMap<i64, Option<OwnerId>>> = HashMap::new();
        for revision in revisions.since(0) {
            for change in &revision.changes {
                let kv = &change.kv;
                if let Some(op) = revision.request().filter(|op| op.class == Class::Ok)
                    && change.kind == EventKind::Put
                {
                    history
                        .puts
                        .entry(kv.key.clone())
                        .or_default()
                        .push((revision.number, op));
                }
                let Some(lock) = lock_name(kv, revisions) else {
                    continue;
                };
                let queue = queues.entry(lock.clone()).or_default();
                let owner = match change.kind {
                    EventKind::Put => {
                        let owner = revision.request().and_then(|op| owners.of_request(op));
                        *queue.entry(kv.create_revision).or_insert(owner)
                    }
                    EventKind::Delete => queue.remove(&kv.create_revision).flatten(),
                };
                // The expiry of a key that its owner has replaced does not affect the owner.
                if let Some(owner) = owner {
                    let has_lapsed = matches!(revision.cause, Cause::Expiry { .. })
                        && !queue.values().any(|other| *other == Some(owner));
                    history
                        .lapses
                        .entry((lock.clone(), owner))
                        .or_default()
                        .push((revision.number, has_lapsed));
                }
                let holder = queue.values().next().copied().flatten();
                history
                    .holders
                    .entry(lock)
                    .or_default()
                    .push((revision.number, holder));
            }
        }
        history
    }

    fn holder(&self, lock: &Bytes, revision: i64) -> Option<OwnerId> {
        value_at(self.holders.get(lock)?, revision)?
    }

    fn has_lapsed(&self, lock: &Bytes, owner: OwnerId, revision: i64) -> bool {
        let lapses = self.lapses.get(&(lock.clone(), owner));
        lapses.and_then(|lapses| value_at(lapses, revision)) == Some(true)
    }

    /// Whether the lock evidently guards the key: clients other than `suspect` write it while holding the lock, and
    /// almost never otherwise.
    fn protects(
        &self,
        lock: &Bytes,
        key: &Bytes,
        suspect: OwnerId,
        owners: &Owners<'_, 'a>,
    ) -> bool {
        let (Some(puts), Some([(first_held, _), ..])) = (
            self.puts.get(key),
            self.holders.get(lock).map(Vec::as_slice),
        ) else {
            return false;
        };
        let (mut held, mut held_by_others, mut outside) = (0, 0, 0);
        for (revision, op) in puts {
            let writer = owners.of_request(op);
            // Writes before the lock's first use initialize the key. Those of other victims of an expiry say nothing.
            if revision < first_held
                || writer.is_some_and(|writer| self.has_lapsed(lock, writer, *revision))
            {
                continue;
            }
            if writer.is_some() && writer == self.holder(lock, *revision) {
                held += 1;
                held_by_others += usize::from(writer != Some(suspect));
            } else {
                outside += 1;
            }
        }
        held_by_others > 0 && outside * PROTECTED_RATIO <= held
    }
}

/// The value at a revision, from a list of changes in ascending order.
fn value_at<T: Copy>(changes: &[(i64, T)], revision: i64) -> Option<T> {
    let later = changes.partition_point(|(since, _)| *since <= revision);
    changes[..later].last().map(|(_, value)| *value)
}
