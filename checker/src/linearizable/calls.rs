//! Pairs the requests of both streams with their responses.

use std::collections::BTreeMap;

use crate::history::{
    Bytes, Event, ObservationRecord, Outcome, RangeRequest, Record, Request, Response, TxnOp,
    TxnRequest,
};
use crate::model::is_serializable;
use crate::run::OperationId;

/// One request of the key-value or lease API, with its response.
#[derive(Clone, Copy)]
pub(super) struct Call<'a> {
    pub id: OperationId,
    /// None for the harness itself.
    pub client: Option<u32>,
    pub member: &'a str,
    /// Nanoseconds since the run's start.
    pub at: u64,
    /// Likewise; [`NEVER`] where there was no response.
    pub until: u64,
    pub request: &'a Request,
    pub returned: Option<&'a Outcome>,
}

/// Where the invocation and the return of one number stand in the history.
#[derive(Clone, Copy)]
struct Pair {
    invoke: u32,
    back: u32,
}

const NONE: u32 = u32::MAX;

/// How many records are fetched at once.
pub(super) const AHEAD: usize = 64;

const NEITHER: Pair = Pair {
    invoke: NONE,
    back: NONE,
};

pub(super) struct Calls<'a> {
    history: &'a [Record],
    observations: &'a [ObservationRecord],
    /// By number: numbers usually have no gaps.
    close: Vec<Pair>,
    /// Those whose numbers are too high for that.
    far: BTreeMap<u64, Pair>,
    /// Where the harness's own requests stand in the observations, by number.
    asked: BTreeMap<u64, usize>,
    watched: Vec<u32>,
    /// Requests about leases, and those whose answers may show another state than that of their
    /// place in the order.
    aside: Vec<OperationId>,
    /// How many invocations there are, of any API.
    pub invoked: usize,
    /// Why the recording itself is wrong, in words.
    pub damaged: Option<String>,
}

impl<'a> Calls<'a> {
    pub(super) fn of(history: &'a [Record], observations: &'a [ObservationRecord]) -> Self {
        Self::read(history, observations, |_| ())
    }

    /// The same, and shows each call while its records are at hand: when it returns, and last of all those
    /// that never did, by number.
    pub(super) fn read(
        history: &'a [Record],
        observations: &'a [ObservationRecord],
        mut each: impl FnMut(Call<'a>),
    ) -> Self {
        let mut this = Self {
            history,
            observations,
            close: vec![NEITHER; history.len()],
            far: BTreeMap::new(),
            asked: BTreeMap::new(),
            watched: Vec::new(),
            aside: Vec::new(),
            invoked: 0,
            damaged: None,
        };
        for (at, record) in history.iter().enumerate() {
            if at % AHEAD == 0 {
                fetch(history[at..].iter().take(AHEAD));
            }
            let at = u32::try_from(at).expect("a record takes more than a byte");
            match record {
                Record::Invoke(invoke) => {
                    this.invoked += 1;
                    let before = std::mem::replace(&mut this.pair(invoke.id).invoke, at);
                    this.once(before, invoke.id, "is invoked");
                    if is_aside(&invoke.request) {
                        this.aside.push(OperationId::History(invoke.id));
                    }
                }
                Record::Return(back) => {
                    let pair = this.pair(back.id);
                    let before = std::mem::replace(&mut pair.back, at);
                    let whole = *pair;
                    this.once(before, back.id, "returns");
                    this.call(whole).into_iter().for_each(&mut each);
                }
                Record::Watch(_) => this.watched.push(at),
                Record::Header(_) | Record::Footer(_) => {}
            }
        }
        for (at, record) in observations.iter().enumerate() {
            if let ObservationRecord::Asked(asked) = record
                && is_modelled(&asked.request)
                && !is_local(&asked.request)
            {
                this.asked.insert(asked.id, at);
                if is_aside(&asked.request) {
                    this.aside.push(OperationId::Observation(asked.id));
                }
            }
        }
        let open = |pair: &Pair| pair.back == NONE || pair.back < pair.invoke;
        let close = this.close.iter().filter(|pair| open(pair));
        let all = close.chain(this.far.values().filter(|pair| open(pair)));
        all.filter_map(|pair| this.call(*pair)).for_each(&mut each);
        this.asked
            .values()
            .filter_map(|at| this.own(*at))
            .for_each(each);
        this
    }

    fn pair(&mut self, id: u64) -> &mut Pair {
        match usize::try_from(id) {
            Ok(close) if close < self.close.len() => &mut self.close[close],
            _ => self.far.entry(id).or_insert(NEITHER),
        }
    }

    fn once(&mut self, before: u32, id: u64, what: &str) {
        if before != NONE {
            self.damaged
                .get_or_insert_with(|| format!("operation {id} {what} twice"));
        }
    }

    /// The request of a number, if it is one of the key-value or lease API.
    pub(super) fn get(&self, id: OperationId) -> Option<Call<'a>> {
        match id {
            OperationId::History(number) => {
                let close = usize::try_from(number).ok().and_then(|n| self.close.get(n));
                self.call(*close.or_else(|| self.far.get(&number))?)
            }
            OperationId::Observation(number) => self.own(*self.asked.get(&number)?),
        }
    }

    /// Has what is recorded of these requests fetched.
    pub(super) fn fetch(&self, ids: impl Iterator<Item = OperationId>) {
        let pairs = ids.filter_map(|id| match id {
            OperationId::History(number) => self.close.get(usize::try_from(number).ok()?),
            OperationId::Observation(_) => None,
        });
        let places = pairs.flat_map(|pair| [pair.invoke, pair.back]);
        fetch(places.filter_map(|at| self.history.get(at as usize)));
    }

    fn call(&self, pair: Pair) -> Option<Call<'a>> {
        let Record::Invoke(invoke) = self.history.get(pair.invoke as usize)? else {
            return None;
        };
        let back = match self.history.get(pair.back as usize) {
            Some(Record::Return(back)) => Some(back),
            _ => None,
        };
        is_modelled(&invoke.request).then(|| Call {
            id: OperationId::History(invoke.id),
            client: Some(invoke.client),
            member: &invoke.member,
            at: invoke.at,
            until: back.map_or(NEVER, |back| back.at),
            request: &invoke.request,
            returned: back.map(|back| &back.outcome),
        })
    }

    fn own(&self, at: usize) -> Option<Call<'a>> {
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
        })
    }

    /// The numbers of all requests: clients', then the harness's own linearizable ones.
    pub(super) fn ids(&self) -> impl Iterator<Item = OperationId> {
        let close = (0..).zip(&self.close);
        let close = close.filter(|(_, pair)| pair.invoke != NONE);
        let clients = close.map(|(id, _)| id).chain(self.far.keys().copied());
        let own = self.asked.keys().copied().map(OperationId::Observation);
        clients.map(OperationId::History).chain(own)
    }

    /// All requests, by number.
    pub(super) fn all(&self) -> impl Iterator<Item = Call<'a>> {
        self.ids().filter_map(|id| self.get(id))
    }

    /// Those about leases, and those whose answers may show another state than that of their place
    /// in the order.
    pub(super) fn aside(&self) -> impl Iterator<Item = Call<'a>> {
        self.aside.iter().filter_map(|id| self.get(*id))
    }

    pub(super) fn events(&self) -> impl Iterator<Item = &'a Event> {
        let delivered = self.watched.iter().map(|at| &self.history[*at as usize]);
        delivered.flat_map(|record| match record {
            Record::Watch(delivery) => &delivery.response.events[..],
            _ => &[],
        })
    }
}

/// Has records and what they point to fetched, many at once: they lie far apart in memory, and a loop that goes from
/// one to the next waits for each.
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
        Record::Return(back) => match back.outcome.response() {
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

fn is_aside(request: &Request) -> bool {
    is_of_lease(request) || is_local(request) || has_pins(request)
}

/// The time of what never returned.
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

pub(super) fn is_of_lease(request: &Request) -> bool {
    matches!(
        request,
        Request::LeaseGrant { .. } | Request::LeaseRevoke { .. } | Request::LeaseKeepAlive { .. }
    )
}

/// Whether the request is answered from the member's own state.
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

/// Revisions that the ranges of a request are pinned to.
pub(super) fn pins(request: &Request) -> impl Iterator<Item = i64> {
    let pins = ranges(request).map(|range| range.revision);
    pins.filter(|pin| *pin > 0)
}

pub(super) fn ranges(request: &Request) -> impl Iterator<Item = &RangeRequest> {
    let (own, txn) = match request {
        Request::Range(range) => (Some(range), None),
        Request::Txn(txn) => (None, Some(txn)),
        _ => (None, None),
    };
    let inner = txn.into_iter().flat_map(TxnRequest::ops);
    let inner = inner.filter_map(|op| match op {
        TxnOp::Range(range) => Some(range),
        _ => None,
    });
    own.into_iter().chain(inner)
}
