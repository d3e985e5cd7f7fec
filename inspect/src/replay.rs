//! Replays a WAL in the checker's model to compute what each member should contain, and what it will contain.

use std::collections::BTreeSet;

use api::pb::etcdserverpb as pb;
use api::pb::storagepb::InternalRequest;
use checker::history::{Request, TxnOp, TxnRequest};
use checker::model::Store;
use client::rpc::recorded;
use datadir::{Difference, Error, Log, Member};
use reports::inspection::Wrong;

use crate::rights::{Applied, Rights};

pub(crate) struct Replay<'l> {
    log: &'l Log,
    /// The revision after each entry, from the first on.
    revisions: Vec<i64>,
    /// Entries that were rejected for lack of permission.
    rejected: BTreeSet<u64>,
    /// The store after the last entry.
    truth: Store,
}

impl<'l> Replay<'l> {
    /// Replays the longest of these WALs. Fails with a reason if a replay would prove nothing: the WAL does not start
    /// at the first entry, or the outcome depends on alarms or on behaviour that differs between releases.
    pub(crate) fn of(
        logs: impl Iterator<Item = &'l Log>,
        checks_reads: bool,
    ) -> Result<Self, &'static str> {
        let whole = logs.filter(|log| log.damage.is_none());
        let longest =
            whole.max_by_key(|log| (log.entries.values().next_back().map(|e| e.term), log.last()));
        let log = longest.ok_or("there is none")?;
        if log.first() != 1 {
            return Err("it does not go back to the first entry");
        }
        if log.restored {
            return Err("it begins with a snapshot that was restored");
        }
        let mut truth = Store::new();
        let mut revisions = Vec::with_capacity(log.entries.len());
        let mut rights = None;
        let mut rejected = BTreeSet::new();
        for entry in log.entries.values() {
            if let Some(request) = entry.request() {
                // Other auth requests have no effect until a user or a role exists.
                if rights.is_none()
                    && (request.auth_user_add.is_some() || request.auth_role_add.is_some())
                {
                    let new = Rights::new(checks_reads);
                    rights = Some(
                        new.ok_or("a temporary store for users and roles could not be created")?,
                    );
                }
                if request
                    .alarm
                    .as_ref()
                    .is_some_and(|alarm| alarm.action != 0)
                {
                    return Err("an alarm affected which entries were applied");
                }
                let applied = rights.as_ref().map(|rights| {
                    rights.change(&request);
                    rights.applied(&request, &truth)
                });
                match applied.unwrap_or(Applied::Yes) {
                    Applied::Yes => apply(&mut truth, request),
                    Applied::No => drop(rejected.insert(entry.index)),
                    Applied::Unsure => {
                        return Err("releases differ in whether they permit one of its requests");
                    }
                }
            }
            revisions.push(truth.revision());
        }
        truth.forget_changes();
        Ok(Self {
            log,
            revisions,
            rejected,
            truth,
        })
    }

    pub(crate) fn truth(&self) -> &Store {
        &self.truth
    }

    fn revision_after(&self, index: u64) -> i64 {
        match index {
            0 => 1,
            index => self
                .revisions
                .get(index as usize - 1)
                .copied()
                .unwrap_or(i64::MAX),
        }
    }

    /// Predicts a member's contents after it starts and catches up: its current contents plus the entries after its
    /// consistent index.
    pub(crate) fn after_start(&self, member: &Member, has: &Store) -> Store {
        let mut store = has.clone();
        for (index, entry) in self.log.entries.range(member.meta.consistent_index + 1..) {
            if let Some(request) = entry.request().filter(|_| !self.rejected.contains(index)) {
                apply(&mut store, request);
            }
        }
        store
    }

    /// Diagnoses a member that is at revision `has` and will contain `after` once it has caught up.
    pub(crate) fn judge(
        &self,
        member: &Member,
        has: i64,
        after: &Store,
    ) -> Result<Option<Wrong>, Error> {
        if same(after, &self.truth) {
            return Ok(None);
        }
        let consistent_index = member.meta.consistent_index;
        let expected_revision = self.revision_after(consistent_index);
        let holds = self.revisions.partition_point(|revision| *revision < has);
        if has > expected_revision && self.revisions.get(holds) == Some(&has) {
            return Ok(Some(Wrong::Twice {
                from: consistent_index + 1,
                to: holds as u64 + 1,
                becomes: after.revision(),
                instead: self.truth.revision(),
            }));
        }
        let instead = Some(self.truth.revision());
        let wrong = self.find_skip_or_repeat(member, has)?;
        Ok(Some(wrong.unwrap_or(Wrong::Otherwise { instead })))
    }
}

/// Whether two stores hold the same keys, each at the same revision.
pub(crate) fn same(store: &Store, other: &Store) -> bool {
    store.revision() == other.revision()
        && store.key_values().len() == other.key_values().len()
        && store.key_values().eq(other.key_values())
}

/// A revision with the keys and values that it wrote.
type Written = (i64, Vec<(Vec<u8>, Vec<u8>)>);

/// Number of revisions that must match before a member is reported to have reapplied or skipped entries.
const MIN_MATCHES: usize = 5;
/// Maximum number of consecutive entries that may have written nothing or may be missing.
const MAX_GAP: usize = 50;

impl Replay<'_> {
    /// Determines whether a member skipped an entry or reapplied earlier entries. Returns `None` if it did neither,
    /// or if the point of divergence has been compacted.
    fn find_skip_or_repeat(&self, member: &Member, has: i64) -> Result<Option<Wrong>, Error> {
        let meta = &member.meta;
        let compacted = meta.scheduled_compaction.max(meta.finished_compaction);
        let place_of = |revision: i64| self.revisions.partition_point(|after| *after < revision);
        let (mut fits, mut diverged) = (compacted == 0, Vec::<Written>::new());
        let mut rows = member.revisions()?.peekable();
        while let Some(row) = rows.next() {
            let row = row?;
            if row.main <= compacted || row.is_delete {
                continue;
            }
            let mut written: Vec<_> = row
                .key_value()
                .map(|kv| (kv.key, kv.value))
                .into_iter()
                .collect();
            while let Some(Ok(more)) =
                rows.next_if(|next| next.as_ref().is_ok_and(|next| next.main == row.main))
            {
                let put = more.key_value().filter(|_| !more.is_delete);
                written.extend(put.map(|kv| (kv.key, kv.value)));
            }
            if diverged.is_empty() && self.wrote(place_of(row.main), &written) {
                fits = true;
                continue;
            }
            diverged.push((row.main, written));
            if diverged.len() == MIN_MATCHES {
                break;
            }
        }
        let lost = |revision: i64| Wrong::Lost {
            entry: place_of(revision) as u64 + 1,
        };
        let Some((revision, _)) = diverged.first() else {
            // All its revisions are correct, so the missing entry is the last one.
            return Ok((fits && has < self.truth.revision()).then(|| lost(has + 1)));
        };
        let at = place_of(*revision);
        let follows = |from: &usize| {
            let mut next = *from;
            diverged.iter().enumerate().all(|(number, (_, written))| {
                let gap = if number == 0 { 1 } else { MAX_GAP };
                let place = (next..next + gap).find(|place| self.wrote(*place, written));
                next = place.map_or(next, |place| place + 1);
                place.is_some()
            })
        };
        // The WAL may extend beyond the replayed entries.
        let end = (at + 1 + MAX_GAP).min(self.revisions.len());
        if let Some(place) = (at + 1..end).find(follows) {
            return Ok(Some(if fits {
                lost(*revision)
            } else {
                Wrong::Behind {
                    by: self.revisions[place] - revision,
                    compacted,
                }
            }));
        }
        if diverged.len() < MIN_MATCHES || !fits {
            return Ok(None);
        }
        Ok((0..at).find(follows).map(|from| Wrong::Again {
            from: from as u64 + 1,
            revision: *revision,
            instead: self.truth.revision(),
        }))
    }

    /// Whether the entry at position `place` (counted from 0) put all of these keys and values.
    fn wrote(&self, place: usize, written: &[(Vec<u8>, Vec<u8>)]) -> bool {
        let entry = self.log.entries.get(&(place as u64 + 1));
        let request = entry.and_then(datadir::Entry::request);
        request.is_some_and(|request| has_put(&request, written))
    }
}

/// Whether a request puts all of these.
fn has_put(request: &InternalRequest, written: &[(Vec<u8>, Vec<u8>)]) -> bool {
    let puts = puts(request);
    let mut written = written.iter();
    written.all(|(key, value)| {
        puts.iter()
            .any(|put| put.key == *key && put.value == *value)
    })
}

/// Converts a request that can modify keys. Reads are removed, because only the member that serves the client
/// executes them.
fn recorded_form(request: InternalRequest) -> Option<Request> {
    if let Some(put) = request.put {
        return Some(Request::Put(recorded::put(put)));
    }
    if let Some(delete) = request.delete_range {
        return Some(Request::Delete(recorded::delete(delete)));
    }
    if let Some(txn) = request.txn {
        return Some(Request::Txn(without_reads(recorded::txn(txn)?)));
    }
    if let Some(grant) = request.lease_grant {
        return Some(Request::LeaseGrant {
            id: grant.id,
            ttl: grant.ttl,
        });
    }
    let revoke = request.lease_revoke?;
    Some(Request::LeaseRevoke { id: revoke.id })
}

fn apply(store: &mut Store, request: InternalRequest) {
    if let Some(request) = recorded_form(request) {
        // A rejected request changes nothing.
        let _ = store.apply(&request);
    }
}

fn without_reads(txn: TxnRequest) -> TxnRequest {
    let writes = |ops: Vec<TxnOp>| {
        let ops = ops.into_iter().filter_map(|op| match op {
            TxnOp::Range(_) => None,
            TxnOp::Txn(inner) => Some(TxnOp::Txn(without_reads(inner))),
            other => Some(other),
        });
        ops.collect()
    };
    TxnRequest {
        success: writes(txn.success),
        failure: writes(txn.failure),
        ..txn
    }
}

/// Finds the entry that produced a revision, by matching keys and values.
pub(crate) fn entry_of<'l>(
    made: &Difference,
    mut logs: impl Iterator<Item = &'l Log>,
) -> Option<(u64, &'l Log)> {
    let has_made = |request: InternalRequest| {
        let mut written = made.written.iter().filter(|written| !written.is_empty());
        written.any(|written| has_put(&request, written))
    };
    logs.find_map(|log| {
        let mut entries = log.entries.iter();
        let (index, _) = entries.find(|(_, entry)| entry.request().is_some_and(has_made))?;
        Some((*index, log))
    })
}

/// All puts of a request, including those in nested transactions.
pub(crate) fn puts(request: &InternalRequest) -> Vec<&pb::PutRequest> {
    fn of_txn<'r>(txn: &'r pb::TxnRequest, puts: &mut Vec<&'r pb::PutRequest>) {
        use pb::request_op::Request as Op;
        for op in txn.success.iter().chain(&txn.failure) {
            match &op.request {
                Some(Op::RequestPut(put)) => puts.push(put),
                Some(Op::RequestTxn(inner)) => of_txn(inner, puts),
                _ => {}
            }
        }
    }
    let mut puts: Vec<_> = request.put.iter().collect();
    if let Some(txn) = &request.txn {
        of_txn(txn, &mut puts);
    }
    puts
}

/// Describes an entry's request and the user who sent it.
pub(crate) fn describe(log: &Log, index: u64) -> Option<String> {
    crate::values::describe_entry(log.entries.get(&index)?)
}

pub(crate) fn recorded_form_with_reads(request: InternalRequest) -> Option<Request> {
    match request.txn {
        Some(txn) => Some(Request::Txn(recorded::txn(txn)?)),
        None => recorded_form(request),
    }
}
