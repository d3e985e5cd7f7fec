//! Pairs the requests in the client history and in the harness's observations with their responses.

use std::collections::BTreeMap;

use super::implied::ImpliedRevisions;
use crate::history::{
    Bytes, Effect, EffectKind, Event, ObservationRecord, Outcome, RangeRequest, Record, Request,
    Response, StartState, StoredRevisions, TxnOp, TxnRequest,
};
use crate::model::is_serializable;
use crate::run::OperationId;

/// One request of the key-value or lease API, with its response.
#[derive(Clone, Copy)]
pub(super) struct Call<'a> {
    pub id: OperationId,
    /// The client's ID; `None` for the harness's own requests.
    pub client: Option<u32>,
    pub member: &'a str,
    /// The invocation time, in nanoseconds since the start of the run.
    pub at: u64,
    /// The return time; [`NEVER`] if there was no response.
    pub until: u64,
    pub request: &'a Request,
    pub returned: Option<&'a Outcome>,
    pub start: &'a StartState,
}

#[derive(Clone, Copy)]
struct RecordIndices {
    invoke: u32,
    ret: u32,
}

const NONE: u32 = u32::MAX;

pub(super) const PREFETCH_BATCH: usize = 64;

const NO_RECORDS: RecordIndices = RecordIndices {
    invoke: NONE,
    ret: NONE,
};

pub(super) struct Calls<'a> {
    history: &'a [Record],
    observations: &'a [ObservationRecord],
    pub start: &'a StartState,
    /// The ID of the first entry of `dense`.
    pub first_id: u64,
    /// The record positions of operations, indexed by operation ID, since IDs are usually consecutive.
    dense: Vec<RecordIndices>,
    /// Operations whose IDs are outside `dense`.
    sparse: BTreeMap<u64, RecordIndices>,
    /// The index in `observations` of each of the harness's own requests, by ID.
    asked: BTreeMap<u64, usize>,
    watched: Vec<u32>,
    /// The IDs of the lease requests, the serializable reads, and the requests that read at a past revision.
    aside: Vec<OperationId>,
    pub invoked: usize,
    /// Whether lease requests are left out, because the model has no leases.
    ignores_leases: bool,
    /// A description of the defect if the recording itself is invalid.
    pub damaged: Option<String>,
}

impl<'a> Calls<'a> {
    pub(super) fn of(history: &'a [Record], observations: &'a [ObservationRecord]) -> Self {
        Self::read(history, observations, false, |_| ())
    }

    /// Like [`of`](Self::of), but also passes each call to `each` while its records are in the CPU cache: in order of
    /// return, followed by the calls that never returned, in order of ID.
    pub(super) fn read(
        history: &'a [Record],
        observations: &'a [ObservationRecord],
        ignores_leases: bool,
        mut each: impl FnMut(Call<'a>),
    ) -> Self {
        let start = StartState::of(observations);
        let first_id = history.iter().find_map(|record| match record {
            Record::Invoke(invoke) if invoke.at >= start.at => Some(invoke.id),
            _ => None,
        });
        let mut this = Self {
            start,
            first_id: first_id.filter(|_| start.is_inherited()).unwrap_or(0),
            history,
            observations,
            dense: vec![NO_RECORDS; history.len()],
            sparse: BTreeMap::new(),
            asked: BTreeMap::new(),
            watched: Vec::new(),
            aside: Vec::new(),
            invoked: 0,
            ignores_leases,
            damaged: None,
        };
        for (at, record) in history.iter().enumerate() {
            if at % PREFETCH_BATCH == 0 {
                fetch(history[at..].iter().take(PREFETCH_BATCH));
            }
            let at = u32::try_from(at).expect("a record takes more than a byte");
            match record {
                Record::Invoke(invoke) => {
                    this.invoked += 1;
                    let before = std::mem::replace(&mut this.pair(invoke.id).invoke, at);
                    this.check_unique(before, invoke.id, "is invoked");
                    if is_aside(&invoke.request) || invoke.at < start.at {
                        this.aside.push(OperationId::History(invoke.id));
                    }
                }
                Record::Return(ret) => {
                    let pair = this.pair(ret.id);
                    let before = std::mem::replace(&mut pair.ret, at);
                    let whole = *pair;
                    this.check_unique(before, ret.id, "returns");
                    this.call(whole).into_iter().for_each(&mut each);
                }
                Record::Watch(_) => this.watched.push(at),
                Record::Header(_) | Record::Footer(_) => {}
            }
        }
        for (at, record) in observations.iter().enumerate() {
            if let ObservationRecord::Asked(asked) = record
                && this.includes(&asked.request)
                && !is_local(&asked.request)
            {
                this.asked.insert(asked.id, at);
                if is_aside(&asked.request) || asked.at < start.at {
                    this.aside.push(OperationId::Observation(asked.id));
                }
            }
        }
        let open = |pair: &RecordIndices| pair.ret == NONE || pair.ret < pair.invoke;
        let dense = this.dense.iter().filter(|pair| open(pair));
        let all = dense.chain(this.sparse.values().filter(|pair| open(pair)));
        all.filter_map(|pair| this.call(*pair)).for_each(&mut each);
        this.asked
            .values()
            .filter_map(|at| this.harness_call(*at))
            .for_each(each);
        this
    }

    pub(super) fn implied_revisions(&self) -> ImpliedRevisions {
        ImpliedRevisions::of(self.history, self.observations)
    }

    fn includes(&self, request: &Request) -> bool {
        is_modelled(request) && !(self.ignores_leases && is_lease_request(request))
    }

    fn pair(&mut self, id: u64) -> &mut RecordIndices {
        match dense_index(id, self.first_id) {
            Some(dense) if dense < self.dense.len() => &mut self.dense[dense],
            _ => self.sparse.entry(id).or_insert(NO_RECORDS),
        }
    }

    fn check_unique(&mut self, before: u32, id: u64, what: &str) {
        if before != NONE {
            self.damaged
                .get_or_insert_with(|| format!("operation {id} {what} twice"));
        }
    }

    pub(super) fn get(&self, id: OperationId) -> Option<Call<'a>> {
        match id {
            OperationId::History(number) => {
                let dense = dense_index(number, self.first_id).and_then(|n| self.dense.get(n));
                self.call(*dense.or_else(|| self.sparse.get(&number))?)
            }
            OperationId::Observation(number) => self.harness_call(*self.asked.get(&number)?),
        }
    }

    /// Prefetches the records of these operations into the CPU cache.
    pub(super) fn fetch(&self, ids: impl Iterator<Item = OperationId>) {
        let pairs = ids.filter_map(|id| match id {
            OperationId::History(number) => self.dense.get(dense_index(number, self.first_id)?),
            OperationId::Observation(_) => None,
        });
        let places = pairs.flat_map(|pair| [pair.invoke, pair.ret]);
        fetch(places.filter_map(|at| self.history.get(at as usize)));
    }

    fn call(&self, pair: RecordIndices) -> Option<Call<'a>> {
        let Record::Invoke(invoke) = self.history.get(pair.invoke as usize)? else {
            return None;
        };
        let ret = match self.history.get(pair.ret as usize) {
            Some(Record::Return(ret)) => Some(ret),
            _ => None,
        };
        self.includes(&invoke.request).then(|| Call {
            id: OperationId::History(invoke.id),
            client: Some(invoke.client),
            member: &invoke.member,
            at: invoke.at,
            until: ret.map_or(NEVER, |ret| ret.at),
            request: &invoke.request,
            returned: ret.map(|ret| &ret.outcome),
            start: self.start,
        })
    }

    fn harness_call(&self, at: usize) -> Option<Call<'a>> {
        let ObservationRecord::Asked(asked) = &self.observations[at] else {
            return None;
        };
        Some(Call {
            id: OperationId::Observation(asked.id),
            client: None,
            member: &asked.member,
            at: asked.at,
            until: asked.until,
            request: &asked.request,
            returned: Some(&asked.outcome),
            start: self.start,
        })
    }

    /// The IDs of all requests: the clients' first, then the harness's own non-serializable ones.
    pub(super) fn ids(&self) -> impl Iterator<Item = OperationId> {
        let dense = (self.first_id..=u64::MAX).zip(&self.dense);
        let dense = dense.filter(|(_, pair)| pair.invoke != NONE);
        let clients = dense.map(|(id, _)| id).chain(self.sparse.keys().copied());
        let harness_call = self.asked.keys().copied().map(OperationId::Observation);
        clients.map(OperationId::History).chain(harness_call)
    }

    pub(super) fn all(&self) -> impl Iterator<Item = Call<'a>> {
        self.ids().filter_map(|id| self.get(id))
    }

    /// Lease requests, serializable reads, and requests that read at a past revision or began in an earlier segment.
    pub(super) fn aside(&self) -> impl Iterator<Item = Call<'a>> {
        self.aside.iter().filter_map(|id| self.get(*id))
    }

    pub(super) fn stored_revisions(&self) -> impl Iterator<Item = &'a StoredRevisions> {
        self.observations.iter().filter_map(|record| match record {
            ObservationRecord::Effect(Effect {
                effect: EffectKind::StoredRevisions(list),
                ..
            }) => Some(list),
            _ => None,
        })
    }

    pub(super) fn events(&self) -> impl Iterator<Item = &'a Event> {
        let delivered = self.watched.iter().map(|at| &self.history[*at as usize]);
        delivered.flat_map(|record| match record {
            Record::Watch(delivery) => &delivery.response.events[..],
            _ => &[],
        })
    }
}

/// Prefetches a batch of records and their heap data. They are scattered in memory, so a loop that handled them one at
/// a time would stall on every cache miss.
fn fetch<'a>(records: impl Iterator<Item = &'a Record>) {
    let first = |bytes: &Bytes| i64::from(bytes.as_slice().first().copied().unwrap_or(0));
    let seen = records.map(|record| match record {
        Record::Invoke(invoke) => match &invoke.request {
            Request::Range(range) => first(&range.key),
            Request::Put(put) => first(&put.key) ^ first(&put.value),
            Request::Delete(delete) => first(&delete.key),
            Request::Txn(txn) => {
                let guard = txn.compare.first().map_or(0, |guard| first(&guard.key));
                let op = |branch: &[TxnOp]| match branch.first() {
                    Some(TxnOp::Put(put)) => first(&put.key) ^ first(&put.value),
                    Some(TxnOp::Range(range)) => first(&range.key),
                    _ => 0,
                };
                guard ^ op(&txn.success) ^ op(&txn.failure)
            }
            _ => 0,
        },
        Record::Return(ret) => match ret.outcome.response() {
            Some(Response::Range(answer)) => match &answer.kvs[..] {
                [first, ..] => first.mod_revision,
                [] => answer.header.revision,
            },
            Some(response) => response.header().map_or(0, |header| header.revision),
            None => 0,
        },
        _ => 0,
    });
    std::hint::black_box(seen.fold(0, std::ops::BitXor::bitxor));
}

pub(super) fn dense_index(id: u64, first_id: u64) -> Option<usize> {
    usize::try_from(id.checked_sub(first_id)?).ok()
}

fn is_aside(request: &Request) -> bool {
    is_lease_request(request) || is_local(request) || has_pins(request)
}

pub(super) const NEVER: u64 = u64::MAX;

pub(super) fn is_modelled(request: &Request) -> bool {
    matches!(
        request,
        Request::Range(_)
            | Request::Put(_)
            | Request::Delete(_)
            | Request::Txn(_)
            | Request::Compact { .. }
            | Request::LeaseGrant { .. }
            | Request::LeaseRevoke { .. }
            | Request::LeaseKeepAlive { .. }
    )
}

pub(super) fn is_lease_request(request: &Request) -> bool {
    matches!(
        request,
        Request::LeaseGrant { .. } | Request::LeaseRevoke { .. } | Request::LeaseKeepAlive { .. }
    )
}

/// Whether the request is serializable, and so is served from the member's local state.
pub(super) fn is_local(request: &Request) -> bool {
    match request {
        Request::Range(range) => range.serializable,
        Request::Txn(txn) => is_serializable(txn),
        _ => false,
    }
}

pub(super) fn has_pins(request: &Request) -> bool {
    pins(request).next().is_some()
}

/// The explicit revisions at which a request's ranges read.
pub(super) fn pins(request: &Request) -> impl Iterator<Item = i64> {
    let pins = ranges(request).map(|range| range.revision);
    pins.filter(|pin| *pin > 0)
}

pub(super) fn ranges(request: &Request) -> impl Iterator<Item = &RangeRequest> {
    let (harness_call, txn) = match request {
        Request::Range(range) => (Some(range), None),
        Request::Txn(txn) => (None, Some(txn)),
        _ => (None, None),
    };
    let inner = txn.into_iter().flat_map(TxnRequest::ops);
    let inner = inner.filter_map(|op| match op {
        TxnOp::Range(range) => Some(range),
        _ => None,
    });
    harness_call.into_iter().chain(inner)
}
