//! Applies a log in the checker's model: what every member should hold, and what each will.

use std::collections::BTreeSet;

use api::pb::etcdserverpb as pb;
use api::pb::storagepb::InternalRequest;
use checker::history::words::{Detail, request as request_in_words};
use checker::history::{Request, TxnOp, TxnRequest};
use checker::model::Store;
use datadir::{Difference, Error, Log, Member};
use reports::inspection::Wrong;

use super::rights::{Applied, Rights};
use crate::rpc::recorded;

pub(super) struct Replay<'l> {
    log: &'l Log,
    /// The revision after each entry, from the first on.
    revisions: Vec<i64>,
    /// Entries that users' rights did not let through.
    refused: BTreeSet<u64>,
    /// The store after the last.
    truth: Store,
}

impl<'l> Replay<'l> {
    /// Replays the longest of these logs.
    /// Fails, and says why, where that proves nothing: it does not begin with the first entry, or alarms or what
    /// releases do differently decided what was applied.
    pub(super) fn of(
        logs: impl Iterator<Item = &'l Log>,
        minds_reads: bool,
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
        let mut refused = BTreeSet::new();
        for entry in log.entries.values() {
            if let Some(request) = entry.request() {
                // Nothing else has an effect before there is a user or a role.
                if rights.is_none()
                    && (request.auth_user_add.is_some() || request.auth_role_add.is_some())
                {
                    let new = Rights::new(minds_reads);
                    rights = Some(new.ok_or("there is no room for users and roles")?);
                }
                if request
                    .alarm
                    .as_ref()
                    .is_some_and(|alarm| alarm.action != 0)
                {
                    return Err("an alarm decided what was applied");
                }
                let applied = rights.as_ref().map(|rights| {
                    rights.change(&request);
                    rights.applied(&request, &truth)
                });
                match applied.unwrap_or(Applied::Yes) {
                    Applied::Yes => apply(&mut truth, request),
                    Applied::No => drop(refused.insert(entry.index)),
                    Applied::Unsure => {
                        return Err("releases differ in what they let users do in it");
                    }
                }
            }
            revisions.push(truth.revision());
        }
        truth.forget_changes();
        Ok(Self {
            log,
            revisions,
            refused,
            truth,
        })
    }

    pub(super) fn truth(&self) -> &Store {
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

    /// What a member will hold once it was started and has caught up: what it has, and the entries after the one that it
    /// notes.
    pub(super) fn after_start(&self, member: &Member, has: &Store) -> Store {
        let mut store = has.clone();
        for (index, entry) in self.log.entries.range(member.meta.consistent_index + 1..) {
            if let Some(request) = entry.request().filter(|_| !self.refused.contains(index)) {
                apply(&mut store, request);
            }
        }
        store
    }

    /// What is wrong with a member that has this revision, and will have `after`.
    pub(super) fn judge(
        &self,
        member: &Member,
        has: i64,
        after: &Store,
    ) -> Result<Option<Wrong>, Error> {
        if same(after, &self.truth) {
            return Ok(None);
        }
        let noted = member.meta.consistent_index;
        let noted_revision = self.revision_after(noted);
        let holds = self.revisions.partition_point(|revision| *revision < has);
        if has > noted_revision && self.revisions.get(holds) == Some(&has) {
            return Ok(Some(Wrong::Twice {
                from: noted + 1,
                to: holds as u64 + 1,
                becomes: after.revision(),
                instead: self.truth.revision(),
            }));
        }
        let instead = Some(self.truth.revision());
        let wrong = self.otherwise(member, has)?;
        Ok(Some(wrong.unwrap_or(Wrong::Otherwise { instead })))
    }
}

/// Whether two stores hold the same keys, each at the same revision.
pub(super) fn same(one: &Store, other: &Store) -> bool {
    one.revision() == other.revision()
        && one.key_values().len() == other.key_values().len()
        && one.key_values().eq(other.key_values())
}

/// What one revision wrote: keys with their values.
type Written = (i64, Vec<(Vec<u8>, Vec<u8>)>);

/// Revisions that have to fit before a member is reported to have applied entries again, or to lack one.
const FIT: usize = 5;
/// Entries in a row that may have written nothing, or may be missing.
const GAP: usize = 50;

impl Replay<'_> {
    /// What a member did instead of applying the log as it stands: it lacks an entry, or applied earlier ones again.
    /// Nothing where it is neither, or where a compaction has taken the place away.
    fn otherwise(&self, member: &Member, has: i64) -> Result<Option<Wrong>, Error> {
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
            if diverged.len() == FIT {
                break;
            }
        }
        let lost = |revision: i64| Wrong::Lost {
            entry: place_of(revision) as u64 + 1,
        };
        let Some((revision, _)) = diverged.first() else {
            // It has nothing that is wrong, so what is missing was the last.
            return Ok((fits && has < self.truth.revision()).then(|| lost(has + 1)));
        };
        let at = place_of(*revision);
        let follows = |from: &usize| {
            let mut next = *from;
            diverged.iter().enumerate().all(|(number, (_, written))| {
                let gap = if number == 0 { 1 } else { GAP };
                let place = (next..next + gap).find(|place| self.wrote(*place, written));
                next = place.map_or(next, |place| place + 1);
                place.is_some()
            })
        };
        // The log may go on after what could be replayed.
        let end = (at + 1 + GAP).min(self.revisions.len());
        if let Some(place) = (at + 1..end).find(follows) {
            return Ok(Some(match fits {
                true => lost(*revision),
                false => Wrong::Behind {
                    by: self.revisions[place] - revision,
                    compacted,
                },
            }));
        }
        if diverged.len() < FIT || !fits {
            return Ok(None);
        }
        Ok((0..at).find(follows).map(|from| Wrong::Again {
            from: from as u64 + 1,
            revision: *revision,
            instead: self.truth.revision(),
        }))
    }

    /// Whether the entry at a place put all of these.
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

/// The request that keys can change by, as members apply it: without reads, which those leave out that nobody waits at.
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
        // What is refused changes nothing.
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

/// The entry that made a revision, by its keys and values.
pub(super) fn entry_of<'l>(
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

/// Every put of a request, those of transactions within it too.
pub(super) fn puts(request: &InternalRequest) -> Vec<&pb::PutRequest> {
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

/// An entry in words: the request, and whose it was.
pub(super) fn describe(log: &Log, index: u64) -> Option<String> {
    let entry = log.entries.get(&index)?;
    if entry.is_change {
        return Some("a change of members".into());
    }
    let request = entry.request()?;
    let user = request
        .header
        .as_ref()
        .map(|header| header.username.clone());
    let by = user
        .filter(|user| !user.is_empty())
        .map(|user| format!(", asked for by {user}"));
    let text = match recorded_form_with_reads(request) {
        Some(request) => request_in_words(&request, Detail::SHORT),
        None => "no change of keys".into(),
    };
    Some(text + &by.unwrap_or_default())
}

pub(super) fn recorded_form_with_reads(request: InternalRequest) -> Option<Request> {
    match request.txn {
        Some(txn) => Some(Request::Txn(recorded::txn(txn)?)),
        None => recorded_form(request),
    }
}
