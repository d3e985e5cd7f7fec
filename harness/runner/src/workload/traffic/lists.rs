//! Generates list-append transactions. Values use the format of `checker::transactions::parse`.
//!
//! A client reads a few lists in one transaction. If that succeeds, a second transaction appends to one or two of
//! them, guarded by the mod revisions of either those lists or all that were read. If a guard fails, the transaction
//! reads instead. Each element is unique in the run, because it combines the client ID and a counter. A long list is
//! replaced by a new one, so that request sizes do not grow during the run.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use checker::history::{
    Bytes, Compare, CompareResult, CompareTarget, Outcome, PutRequest, RangeRequest, Response,
    TxnOp, TxnOpResponse, TxnRequest,
};
use checker::transactions::{format, parse};
use rand::RngExt as _;
use rand_chacha::ChaCha20Rng;
use scenarios::stream::Stream;

const LENGTH_MAX: usize = 64;
/// The maximum number of appends per client. Each client numbers its elements within its own range of this size.
const APPENDS_MAX: u64 = 1_000_000_000;

/// The lists of each slot that clients have abandoned, by generation.
#[derive(Debug, Default)]
pub(super) struct Generations(Mutex<BTreeMap<usize, Slot>>);

#[derive(Debug, Default)]
struct Slot {
    /// The oldest list that no client has found full.
    newest: u32,
    /// The oldest list that clients may use.
    usable: u32,
    /// The oldest list that has not been deleted.
    stored: u32,
}

impl Generations {
    fn slots(&self) -> MutexGuard<'_, BTreeMap<usize, Slot>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Makes all clients abandon the full lists, and returns the keys of the lists that the previous call did that for.
    pub(super) fn take_abandoned(&self) -> Vec<Bytes> {
        let mut keys = Vec::new();
        for (number, slot) in &mut *self.slots() {
            keys.extend((slot.stored..slot.usable).map(|generation| list_key(*number, generation)));
            (slot.stored, slot.usable) = (slot.usable, slot.newest);
        }
        keys
    }

    /// Notes the list that a client would use, and returns the list that it must use.
    fn catch_up(&self, slot: usize, generation: u32) -> u32 {
        let mut slots = self.slots();
        let slot = slots.entry(slot).or_default();
        slot.newest = slot.newest.max(generation);
        slot.usable.max(generation)
    }
}

fn list_key(slot: usize, generation: u32) -> Bytes {
    Bytes::from(format!("lists/{slot}-{generation}"))
}

pub(super) struct Lists {
    shared: Arc<Generations>,
    rng: ChaCha20Rng,
    client: u32,
    appends: u64,
    /// For each list slot, how many full lists this client has abandoned.
    generations: Vec<u32>,
    /// The indexes of the lists that the request in flight reads.
    reading: Vec<usize>,
    next: Option<TxnRequest>,
}

impl Lists {
    pub(super) fn new(seed: u64, client: u32, count: u32, shared: Arc<Generations>) -> Self {
        Self {
            shared,
            rng: Stream::new(seed, "lists").into_rng(),
            client,
            appends: 0,
            generations: vec![0; count.max(1) as usize],
            reading: Vec::new(),
            next: None,
        }
    }

    pub(super) fn take(&mut self) -> Option<TxnRequest> {
        self.next.take()
    }

    pub(super) fn read(&mut self) -> TxnRequest {
        let first = self.rng.random_range(0..self.generations.len());
        let count = self.rng.random_range(1..=3.min(self.generations.len()));
        self.reading = (first..first + count)
            .map(|slot| slot % self.generations.len())
            .collect();
        for &slot in &self.reading {
            self.generations[slot] = self.shared.catch_up(slot, self.generations[slot]);
        }
        let reads = self.reading.iter().map(|slot| self.get(*slot));
        TxnRequest {
            success: reads.collect(),
            ..Default::default()
        }
    }

    fn key(&self, slot: usize) -> Bytes {
        list_key(slot, self.generations[slot])
    }

    fn get(&self, slot: usize) -> TxnOp {
        TxnOp::Range(RangeRequest {
            key: self.key(slot),
            ..Default::default()
        })
    }

    pub(super) fn learn(&mut self, outcome: &Outcome) {
        let reading = std::mem::take(&mut self.reading);
        let Some(Response::Txn(reply)) = outcome.response() else {
            return;
        };
        let mut shown = Vec::new();
        for (slot, reply) in reading.into_iter().zip(&reply.responses) {
            let TxnOpResponse::Range(reply) = reply else {
                continue;
            };
            let (revision, list) = match reply.kvs.first() {
                None => (0, Vec::new()),
                Some(kv) => match parse(&kv.value) {
                    Some(list) => (kv.mod_revision, list),
                    None => continue,
                },
            };
            if list.len() < LENGTH_MAX {
                shown.push((slot, revision, list));
            } else {
                self.generations[slot] += 1;
            }
        }
        if !shown.is_empty() && self.appends < APPENDS_MAX {
            self.next = Some(self.append(shown));
        }
    }

    fn append(&mut self, mut shown: Vec<(usize, i64, Vec<u64>)>) -> TxnRequest {
        let appended = self.rng.random_range(1..=2.min(shown.len()));
        let start = self.rng.random_range(0..shown.len());
        shown.rotate_left(start);
        if self.rng.random_bool(0.5) {
            shown.truncate(appended);
        }
        let mut txn = TxnRequest::default();
        for (nth, (slot, revision, mut list)) in shown.into_iter().enumerate() {
            txn.compare.push(Compare {
                key: self.key(slot),
                range_end: Bytes::default(),
                result: CompareResult::Equal,
                target: CompareTarget::Mod(revision),
            });
            txn.failure.push(self.get(slot));
            if nth < appended {
                self.appends += 1;
                list.push(u64::from(self.client) * APPENDS_MAX + self.appends);
                txn.success.push(TxnOp::Put(PutRequest {
                    key: self.key(slot),
                    value: format(&list),
                    ..Default::default()
                }));
            }
        }
        txn
    }
}

#[cfg(test)]
mod tests {
    use checker::history::{KeyValue, RangeResponse, TxnResponse};

    use super::*;

    fn reply(txn: &TxnRequest, list: &[u64]) -> Outcome {
        let kv = |op: &TxnOp| match op {
            TxnOp::Range(range) => KeyValue {
                key: range.key.clone(),
                mod_revision: 7,
                value: format(list),
                ..Default::default()
            },
            other => panic!("{other:?}"),
        };
        let range = |op| {
            TxnOpResponse::Range(RangeResponse {
                kvs: vec![kv(op)],
                ..Default::default()
            })
        };
        Outcome::Ok {
            response: Response::Txn(TxnResponse {
                responses: txn.success.iter().map(range).collect(),
                succeeded: true,
                ..Default::default()
            }),
        }
    }

    #[test]
    fn full_lists_are_deleted_once_no_client_uses_them() {
        let shared = Arc::<Generations>::default();
        shared.catch_up(0, 2);
        assert!(shared.take_abandoned().is_empty());
        let mut late = Lists::new(1, 3, 1, shared.clone());
        late.read();
        assert_eq!(late.key(0), list_key(0, 2));
        assert_eq!(shared.take_abandoned(), [list_key(0, 0), list_key(0, 1)]);
        assert!(shared.take_abandoned().is_empty());
    }

    #[test]
    fn append_is_guarded_by_the_revisions_that_were_read() {
        let mut lists = Lists::new(1, 3, 10, Arc::default());
        let mut sizes = [0; 4];
        for n in 1..200 {
            assert_eq!(lists.take(), None);
            let read = lists.read();
            assert!((1..=3).contains(&read.success.len()));
            lists.learn(&reply(&read, &[5, 6]));
            let append = lists.take().expect("an append follows");
            let (guards, puts) = (append.compare.len(), append.success.len());
            assert!((1..=2).contains(&puts) && puts <= guards && guards <= read.success.len());
            assert_eq!(append.failure.len(), guards);
            sizes[puts] += 1;
            for (guard, op) in append.compare.iter().zip(&append.success) {
                assert_eq!(guard.target, CompareTarget::Mod(7));
                let TxnOp::Put(put) = op else {
                    panic!("{op:?}")
                };
                let list = parse(&put.value).expect("a list");
                assert_eq!((&put.key, &list[..2]), (&guard.key, &[5, 6][..]));
                assert!(list[2] > 3 * APPENDS_MAX && list[2] <= 3 * APPENDS_MAX + 2 * n);
            }
            // An append has no follow-up.
            lists.learn(&reply(&read, &[5, 6]));
        }
        assert!(sizes[1] > 20 && sizes[2] > 20, "{sizes:?}");
    }

    #[test]
    fn no_append_follows_a_failed_read_or_a_full_list() {
        let mut lists = Lists::new(1, 3, 1, Arc::default());
        let read = lists.read();
        lists.learn(&Outcome::Error {
            code: 14,
            message: String::new(),
            origin: checker::history::ErrorOrigin::Client,
        });
        assert_eq!(lists.take(), None);
        assert_eq!(lists.read(), read);
        lists.learn(&reply(&read, &[1; LENGTH_MAX]));
        assert_eq!(lists.take(), None);
        assert_ne!(lists.read(), read);
    }
}
