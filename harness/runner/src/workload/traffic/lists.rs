//! Generates list-append transactions. Values use the format of `checker::transactions::parse`.
//!
//! A client reads a few lists in one transaction. If that succeeds, a second transaction appends to one or two of
//! them, guarded by the mod revisions of either those lists or all that were read. If a guard fails, the transaction
//! reads instead. Each element is unique in the run, because it combines the client ID and a counter. A long list is
//! replaced by a new one, so that request sizes do not grow during the run.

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

pub(super) struct Lists {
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
    pub(super) fn new(seed: u64, client: u32, count: u32) -> Self {
        Self {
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
        let reads = self.reading.iter().map(|slot| self.get(*slot));
        TxnRequest {
            success: reads.collect(),
            ..Default::default()
        }
    }

    fn key(&self, slot: usize) -> Bytes {
        Bytes::from(format!("lists/{slot}-{}", self.generations[slot]))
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
    fn append_is_guarded_by_the_revisions_that_were_read() {
        let mut lists = Lists::new(1, 3, 10);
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
        let mut lists = Lists::new(1, 3, 1);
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
