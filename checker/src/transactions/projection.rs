//! Interprets a recorded history as transactions on lists.
//!
//! etcd has no lists, so a list is encoded as `a:` followed by one or more comma-separated decimal numbers below 2^64,
//! in any order: `a:1,2,3`. A client appends as in Jepsen's etcd tests: it reads the key, then puts the longer value in
//! a transaction guarded by the mod revision that it read. For an absent key, that is 0 and the empty list.
//!
//! | recorded | becomes |
//! | --- | --- |
//! | such a transaction whose guards held | a read of the guarded list for each guarded key, and the appends |
//! | such a transaction with unknown result | the same operations, with unknown status |
//! | such a transaction whose guards failed | the appends, aborted; and the other branch's reads, committed |
//! | such a transaction that definitely failed | the appends, aborted |
//! | linearizable range at the latest revision, also in a transaction | a read of each value returned |
//! | such a range of one key without filters that finds nothing | a read of the empty list |
//!
//! The guarded list is the value that the same client last read from the key or wrote to it; revisions are used only to
//! match it with the guard. A key is *spoiled*, and skipped, if a value other than a list was read from it, or if it
//! may have been written in another way (a delete, or a put of a non-list, without that guard, or with a lease).
//! Serializable reads, reads at a past revision, and keys-only and count-only reads are ignored.

use std::collections::{BTreeMap, BTreeSet, HashMap};

use super::{Operation, Status, Transaction};
use crate::history::{
    Bytes, Compare, CompareResult, CompareTarget, KeyValue, ObservationRecord, PutRequest,
    RangeRequest, RangeResponse, Record, Request, Response, TxnOp, TxnOpResponse, TxnRequest,
};
use crate::model::{bounds, is_serializable};
use crate::run::{Class, Op, OperationId, Paired};

/// The process number of the harness's own requests.
const HARNESS: u32 = u32::MAX;

/// The list-append transactions that a recorded history implies.
#[derive(Clone, Debug, Default)]
pub struct Projection<'a> {
    /// The transactions. Their keys are indices into `keys`.
    pub transactions: Vec<Transaction>,
    pub origins: Vec<OperationId>,
    pub keys: Vec<&'a Bytes>,
    /// The number of keys that are not checked because they hold lists but were also written in other ways.
    pub spoiled: u64,
}

pub fn parse(value: &Bytes) -> Option<Vec<u64>> {
    let text = std::str::from_utf8(value.as_slice()).ok()?;
    let numbers = text.strip_prefix("a:")?.split(',');
    numbers
        .map(|n| {
            n.bytes()
                .all(|b| b.is_ascii_digit())
                .then(|| n.parse().ok())?
        })
        .collect()
}

pub fn format(elements: &[u64]) -> Bytes {
    let numbers: Vec<_> = elements.iter().map(u64::to_string).collect();
    Bytes::from(format!("a:{}", numbers.join(",")))
}

/// Projects the client history and the harness's own reads onto list transactions.
pub fn project<'a>(history: &'a [Record], observations: &'a [ObservationRecord]) -> Projection<'a> {
    let asked = Paired::of(history, observations).ops;
    let mut projector = Projector::default();
    projector.find_lists(&asked);
    if !projector.numbers.is_empty() {
        for op in &asked {
            projector.project(op);
        }
    }
    projector.finish()
}

fn process(op: &Op<'_>) -> u32 {
    op.client.unwrap_or(HARNESS)
}

static EMPTY: Bytes = Bytes::EMPTY;

#[derive(Default)]
struct Projector<'a> {
    projection: Projection<'a>,
    /// The number assigned to each key to which a list was put.
    numbers: BTreeMap<&'a Bytes, u32>,
    spoiled: BTreeSet<u32>,
    /// The mod revision and list that each process last saw, by (process, key).
    last_seen: HashMap<(u32, u32), (i64, Vec<u64>)>,
}

impl<'a> Projector<'a> {
    fn find_lists(&mut self, asked: &[Op<'a>]) {
        for op in asked {
            op.request.puts().for_each(|put| {
                if put.value.as_slice().starts_with(b"a:") {
                    let next = self.numbers.len() as u32;
                    self.numbers.entry(&put.key).or_insert(next);
                }
            });
        }
        self.projection.keys = vec![&EMPTY; self.numbers.len()];
        for (key, number) in &self.numbers {
            self.projection.keys[*number as usize] = key;
        }
    }

    fn finish(self) -> Projection<'a> {
        let Self {
            mut projection,
            spoiled,
            ..
        } = self;
        projection.spoiled = spoiled.len() as u64;
        let spoiled = |operation: &Operation| match operation {
            Operation::Append { key, .. } | Operation::Read { key, .. } => spoiled.contains(key),
        };
        let mut kept = Vec::with_capacity(projection.transactions.len());
        let mut origins = Vec::with_capacity(kept.capacity());
        for (mut transaction, origin) in projection.transactions.into_iter().zip(projection.origins)
        {
            transaction.operations.retain(|op| !spoiled(op));
            if !transaction.operations.is_empty() {
                kept.push(transaction);
                origins.push(origin);
            }
        }
        projection.transactions = kept;
        projection.origins = origins;
        projection
    }

    fn add(&mut self, asked: &Op<'a>, status: Status, operations: Vec<Operation>) {
        if operations.is_empty() {
            return;
        }
        self.projection.transactions.push(Transaction {
            process: process(asked),
            call: asked.call,
            ret: asked.ret.filter(|_| status != Status::Unknown),
            status,
            operations,
        });
        self.projection.origins.push(asked.id);
    }

    fn project(&mut self, asked: &Op<'a>) {
        match asked.request {
            Request::Range(range) => {
                if let Some(Response::Range(answer)) = asked.response() {
                    let reads = self.range(process(asked), range, answer);
                    self.add(asked, Status::Committed, reads);
                }
            }
            Request::Txn(txn) => self.txn(asked, txn),
            _ if asked.class == Class::Definite => {}
            Request::Put(put) => self.spoil(&put.key),
            Request::Delete(delete) => self.spoil_range(&delete.key, &delete.range_end),
            _ => {}
        }
    }

    fn spoil(&mut self, key: &Bytes) {
        self.spoiled.extend(self.numbers.get(key));
    }

    fn spoil_range(&mut self, key: &Bytes, range_end: &Bytes) {
        if let Some(range) = bounds(key, range_end) {
            let keys = self.numbers.range::<Bytes, _>(range);
            self.spoiled.extend(keys.map(|(_, number)| *number));
        }
    }

    fn txn(&mut self, asked: &Op<'a>, txn: &'a TxnRequest) {
        if is_serializable(txn) {
            return;
        }
        let (process, class) = (process(asked), asked.class);
        let before: BTreeMap<u32, Vec<u64>> = txn
            .compare
            .iter()
            .filter_map(|guard| self.guarded(process, guard))
            .collect();
        let (answers, succeeded) = match asked.response() {
            Some(Response::Txn(answer)) => (answer.responses.as_slice(), Some(answer.succeeded)),
            _ => (&[][..], None),
        };
        if succeeded != Some(true) && class != Class::Definite {
            // Appends are valid only in the success branch.
            self.spoil_writes(&txn.failure);
        }
        let mut appends = Vec::new();
        for (place, op) in txn.success.iter().enumerate() {
            match op {
                TxnOp::Put(put) => match self.appended(put, &before) {
                    Some(more) => appends.extend(more),
                    None if class == Class::Definite || succeeded == Some(false) => {}
                    None => self.spoil(&put.key),
                },
                TxnOp::Range(range) if succeeded == Some(true) => {
                    if let Some(TxnOpResponse::Range(answer)) = answers.get(place) {
                        appends.extend(self.range(process, range, answer));
                    }
                }
                TxnOp::Range(_) => {}
                TxnOp::Delete(_) | TxnOp::Txn(_) => {
                    if class != Class::Definite && succeeded != Some(false) {
                        self.spoil_writes(std::slice::from_ref(op));
                    }
                }
            }
        }
        let guards = before.iter().map(|(key, elements)| Operation::Read {
            key: *key,
            elements: elements.clone(),
        });
        let guarded = || guards.clone().chain(appends.iter().cloned()).collect();
        let aborted = || {
            let append = |op: &&Operation| matches!(op, Operation::Append { .. });
            appends.iter().filter(append).cloned().collect()
        };
        match (class, succeeded) {
            (_, Some(true)) => {
                let revision = asked
                    .response()
                    .and_then(Response::header)
                    .map_or(0, |header| header.revision);
                asked.request.puts().for_each(|put| {
                    if let (Some(key), Some(list)) = (self.numbers.get(&put.key), parse(&put.value))
                    {
                        self.last_seen.insert((process, *key), (revision, list));
                    }
                });
                self.add(asked, Status::Committed, guarded());
            }
            (_, Some(false)) => {
                self.add(asked, Status::Aborted, aborted());
                let mut reads = Vec::new();
                for (op, answer) in txn.failure.iter().zip(answers) {
                    if let (TxnOp::Range(range), TxnOpResponse::Range(answer)) = (op, answer) {
                        reads.extend(self.range(process, range, answer));
                    }
                }
                self.add(asked, Status::Committed, reads);
            }
            (Class::Definite, None) => self.add(asked, Status::Aborted, aborted()),
            (_, None) => self.add(asked, Status::Unknown, guarded()),
        }
    }

    /// The key number and the list that a mod revision guard refers to.
    fn guarded(&self, process: u32, guard: &Compare) -> Option<(u32, Vec<u64>)> {
        let number = *self.numbers.get(&guard.key)?;
        if !guard.range_end.is_empty() {
            return None;
        }
        match (&guard.target, guard.result) {
            (CompareTarget::Mod(0), CompareResult::Equal) => Some((number, Vec::new())),
            (CompareTarget::Mod(revision), CompareResult::Equal) => {
                let (last_seen, list) = self.last_seen.get(&(process, number))?;
                (last_seen == revision).then(|| (number, list.clone()))
            }
            _ => None,
        }
    }

    /// The elements that a put appends to the list that its transaction compared by mod revision; `None` if the put is
    /// not a valid append.
    fn appended(
        &self,
        put: &PutRequest,
        before: &BTreeMap<u32, Vec<u64>>,
    ) -> Option<Vec<Operation>> {
        let Some(key) = self.numbers.get(&put.key).copied() else {
            return Some(Vec::new());
        };
        if put.lease != 0 || put.ignore_value || put.ignore_lease {
            return None;
        }
        let list = parse(&put.value)?;
        let more = list.strip_prefix(before.get(&key)?.as_slice())?;
        let append = |element: &u64| Operation::Append {
            key,
            element: *element,
        };
        (!more.is_empty()).then(|| more.iter().map(append).collect())
    }

    fn spoil_writes(&mut self, ops: &[TxnOp]) {
        for op in ops {
            match op {
                TxnOp::Put(put) => self.spoil(&put.key),
                TxnOp::Delete(delete) => self.spoil_range(&delete.key, &delete.range_end),
                TxnOp::Txn(inner) => {
                    self.spoil_writes(&inner.success);
                    self.spoil_writes(&inner.failure);
                }
                TxnOp::Range(_) => {}
            }
        }
    }

    /// The list reads in a range response.
    fn range(
        &mut self,
        process: u32,
        range: &RangeRequest,
        answer: &RangeResponse,
    ) -> Vec<Operation> {
        if range.keys_only || range.count_only {
            return Vec::new();
        }
        let now = range.revision <= 0 && !range.serializable;
        let mut reads = Vec::new();
        for KeyValue {
            key,
            value,
            mod_revision,
            ..
        } in &answer.kvs
        {
            let Some(number) = self.numbers.get(key).copied() else {
                continue;
            };
            let Some(elements) = parse(value) else {
                self.spoiled.insert(number);
                continue;
            };
            self.last_seen
                .insert((process, number), (*mod_revision, elements.clone()));
            if now {
                reads.push(Operation::Read {
                    key: number,
                    elements,
                });
            }
        }
        let absent = answer.kvs.is_empty() && range.range_end.is_empty() && !range.is_filtered();
        if now
            && absent
            && let Some(number) = self.numbers.get(&range.key)
        {
            reads.push(Operation::Read {
                key: *number,
                elements: Vec::new(),
            });
        }
        reads
    }
}
