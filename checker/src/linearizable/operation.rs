//! Operations: requests and their answers, from both streams, each with its place in time.

use api::errors::{is_compacted, is_future_revision};
use hashbrown::HashMap;

use super::calls::{Call, Calls, NEVER, has_pins, is_local, is_of_lease, pins, ranges};
use crate::history::{
    Bytes, ErrorOrigin, Event, Outcome, PutRequest, RangeRequest, RangeResponse, Request, Response,
    ResponseHeader, TxnOp, TxnOpResponse, TxnRequest, TxnResponse,
};
use crate::model::is_serializable;
pub use crate::run::OperationId;
use crate::run::{Class, class_of};

/// One request with what is known of its effect.
#[derive(Clone, Debug)]
pub(super) struct Operation<'a> {
    pub id: OperationId,
    /// None for the harness itself.
    pub client: Option<u32>,
    pub member: &'a str,
    /// Nanoseconds since the run's start.
    pub call: u64,
    /// Likewise; [`NEVER`] where the effect may still come.
    pub ret: u64,
    pub request: &'a Request,
    pub seen: Seen<'a>,
    pub role: Role,
}

/// The response, as far as it matters.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum Seen<'a> {
    Answer(&'a Response),
    /// An error that proves, or claims, that there was no effect.
    NoEffect {
        /// The claim is that of the auth layer or another that not all members vouch for.
        refused: bool,
        why: NoEffect,
    },
    Unknown,
}

/// What an error proves about the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NoEffect {
    Compacted,
    FutureRevision,
    Other,
}

/// The part an operation plays in the order of revisions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    /// Changed the store and made this revision.
    Write(i64),
    /// Saw this revision and changed no key.
    Read(i64),
    /// A revocation that was acknowledged at this revision: made it if keys were attached.
    Revoke(i64),
    /// Answered from the member's own state at this revision.
    LocalRead(i64),
    /// A compaction, acknowledged by a member that stood at this revision.
    Compaction(i64),
    /// A compaction to this revision, acknowledged at one that was not recorded.
    BareCompaction(i64),
    /// An error that says that this revision was compacted (`Compact`: already, for itself).
    SawCompacted(i64),
    /// An error that says that this revision did not exist yet.
    SawFuture(i64),
    /// A renewal of a lease that was acknowledged.
    Renewal(i64),
    /// May have taken effect at any time since its call, once, or never.
    Maybe,
    /// May have compacted at any time since its call, or never.
    MaybeCompaction(i64),
    Nothing,
}

/// Everything read from the two streams.
pub(super) struct Operations<'a> {
    pub all: Vec<Operation<'a>>,
    /// Which of them are about leases.
    pub of_leases: Vec<Op>,
    /// Which of them may show another state than that of their place in the order.
    pub aside: Vec<Op>,
    /// Watch events by revision: hints only.
    pub events: HashMap<i64, Vec<&'a Event>>,
    /// Answers that are none of etcd's making, and why: they count as not given.
    pub malformed: Vec<(usize, &'static str)>,
    /// Why the recording itself is wrong, in words: the history cannot be judged.
    pub damaged: Option<String>,
    /// Key-values in answers may lack versions and revisions, which are 0 then.
    pub partial: bool,
}

impl<'a> Operations<'a> {
    pub(super) fn read(calls: &Calls<'a>) -> Self {
        let mut this = Self::of(calls.all());
        if let Some(damaged) = &calls.damaged {
            this.damaged = Some(damaged.clone());
        }
        for event in calls.events() {
            let of_one = this.events.entry(event.kv.mod_revision);
            of_one.or_default().push(event);
        }
        this
    }

    /// Some operations, by themselves.
    pub(super) fn of(calls: impl Iterator<Item = Call<'a>>) -> Self {
        let mut this = Self {
            all: Vec::new(),
            of_leases: Vec::new(),
            aside: Vec::new(),
            events: HashMap::new(),
            malformed: Vec::new(),
            damaged: None,
            partial: false,
        };
        for call in calls {
            let index = this.all.len();
            let (operation, malformed) = Operation::of(&call);
            this.malformed.extend(malformed.map(|why| (index, why)));
            if call.until < call.at {
                this.damaged
                    .get_or_insert_with(|| format!("{:?} returned before it was invoked", call.id));
            }
            if is_of_lease(call.request) {
                this.of_leases.push(index);
            }
            if matches!(operation.role, Role::LocalRead(_)) || has_pins(call.request) {
                this.aside.push(index);
            }
            this.all.push(operation);
        }
        this
    }
}

pub(super) fn interpret<'a>(request: &Request, returned: &'a Outcome) -> Seen<'a> {
    let (code, message, origin) = match returned {
        Outcome::Ok { response } => return Seen::Answer(response),
        Outcome::Error {
            code,
            message,
            origin,
        } => (*code, message, *origin),
    };
    let why = if origin != ErrorOrigin::Server {
        NoEffect::Other
    } else if is_compacted(code, message) {
        NoEffect::Compacted
    } else if is_future_revision(code, message) {
        NoEffect::FutureRevision
    } else {
        NoEffect::Other
    };
    match class_of(request, returned) {
        Class::Definite => Seen::NoEffect {
            refused: false,
            why,
        },
        Class::Refused => Seen::NoEffect { refused: true, why },
        Class::Ok | Class::Unknown => Seen::Unknown,
    }
}

pub(super) fn role(request: &Request, seen: Seen<'_>) -> Result<Role, &'static str> {
    const OTHER_KIND: &str = "is one to another kind of request";
    let response = match seen {
        Seen::Answer(response) => response,
        Seen::NoEffect { why, .. } => return Ok(role_of_error(request, why)),
        Seen::Unknown => return Ok(role_of_unknown(request)),
    };
    if let (Request::Compact { revision, .. }, Response::Compact { header }) = (request, response)
        && header.revision == ResponseHeader::UNRECORDED
    {
        return Ok(Role::BareCompaction((*revision).max(1)));
    }
    let revision = response.header().map_or(0, |header| header.revision);
    if revision < 1 && !matches!(request, Request::LeaseKeepAlive { .. }) {
        return Err("has a revision below 1");
    }
    Ok(match (request, response) {
        (Request::Range(range), Response::Range(_)) if range.serializable => {
            Role::LocalRead(revision)
        }
        (Request::Range(_), Response::Range(_)) => Role::Read(revision),
        (Request::Put(_), Response::Put(_)) => Role::Write(revision),
        (Request::Delete(_), Response::Delete(delete)) if delete.deleted > 0 => {
            Role::Write(revision)
        }
        (Request::Delete(_), Response::Delete(_)) => Role::Read(revision),
        (Request::Txn(txn), Response::Txn(answer)) => {
            if !same_shape(txn, answer) {
                return Err(OTHER_KIND);
            }
            match (took_effect(answer), is_serializable(txn)) {
                (true, _) => Role::Write(revision),
                (false, true) => Role::LocalRead(revision),
                (false, false) => Role::Read(revision),
            }
        }
        // There is nothing to compact: it may be acknowledged again, or count as done.
        (Request::Compact { revision: 0, .. }, Response::Compact { .. }) => Role::Read(revision),
        (Request::Compact { .. }, Response::Compact { .. }) => Role::Compaction(revision),
        (Request::LeaseGrant { .. }, Response::LeaseGrant { .. }) => Role::Read(revision),
        (Request::LeaseRevoke { .. }, Response::LeaseRevoke { .. }) => Role::Revoke(revision),
        (Request::LeaseKeepAlive { id }, Response::LeaseKeepAlive { ttl, .. }) => {
            if *ttl > 0 {
                Role::Renewal(*id)
            } else {
                Role::Nothing
            }
        }
        _ => return Err(OTHER_KIND),
    })
}

fn role_of_error(request: &Request, why: NoEffect) -> Role {
    let (lowest, highest) = (pins(request).min(), pins(request).max());
    match (why, request) {
        (NoEffect::Compacted, Request::Compact { revision, .. }) if *revision <= 0 => Role::Nothing,
        (NoEffect::Compacted, Request::Compact { revision, .. }) => Role::SawCompacted(*revision),
        // In a transaction, a revision below the first counts as compacted.
        (NoEffect::Compacted, _) if ranges(request).any(|range| range.revision < 0) => {
            Role::Nothing
        }
        (NoEffect::Compacted, _) => lowest.map_or(Role::Nothing, |p| Role::SawCompacted(p + 1)),
        (NoEffect::FutureRevision, _) if is_local(request) => Role::Nothing,
        (NoEffect::FutureRevision, Request::Compact { revision, .. }) => Role::SawFuture(*revision),
        (NoEffect::FutureRevision, _) => highest.map_or(Role::Nothing, Role::SawFuture),
        (NoEffect::Other, _) => Role::Nothing,
    }
}

fn role_of_unknown(request: &Request) -> Role {
    match request {
        Request::Put(_) | Request::Delete(_) | Request::LeaseRevoke { .. } => Role::Maybe,
        // One without an id gets it from `unnamed`, if its lease was used.
        Request::LeaseGrant { id, .. } if *id != 0 => Role::Maybe,
        Request::Txn(txn) if txn.ops().any(TxnOp::writes) => Role::Maybe,
        Request::Compact { revision, .. } if *revision > 0 => Role::MaybeCompaction(*revision),
        _ => Role::Nothing,
    }
}

/// Calls for each operation of the branch taken, with its answer, nested ones included.
pub(super) fn each_answered<'a>(
    txn: &'a TxnRequest,
    answer: &'a TxnResponse,
    f: &mut impl FnMut(&'a TxnOp, &'a TxnOpResponse),
) {
    let branch = if answer.succeeded {
        &txn.success
    } else {
        &txn.failure
    };
    for (op, response) in branch.iter().zip(&answer.responses) {
        f(op, response);
        if let (TxnOp::Txn(inner), TxnOpResponse::Txn(answer)) = (op, response) {
            each_answered(inner, answer, f);
        }
    }
}

fn same_shape(txn: &TxnRequest, answer: &TxnResponse) -> bool {
    let branch = if answer.succeeded {
        &txn.success
    } else {
        &txn.failure
    };
    branch.len() == answer.responses.len()
        && branch.iter().zip(&answer.responses).all(|pair| match pair {
            (TxnOp::Range(_), TxnOpResponse::Range(_))
            | (TxnOp::Put(_), TxnOpResponse::Put(_))
            | (TxnOp::Delete(_), TxnOpResponse::Delete(_)) => true,
            (TxnOp::Txn(inner), TxnOpResponse::Txn(answer)) => same_shape(inner, answer),
            _ => false,
        })
}

fn took_effect(answer: &TxnResponse) -> bool {
    answer.responses.iter().any(|response| match response {
        TxnOpResponse::Range(_) => false,
        TxnOpResponse::Put(_) => true,
        TxnOpResponse::Delete(delete) => delete.deleted > 0,
        TxnOpResponse::Txn(inner) => took_effect(inner),
    })
}

/// As [`Operation::strange_part`]. A range may name the revision before the transaction's own write.
pub(super) fn strange_part(txn: &TxnResponse, revision: i64) -> Option<i64> {
    txn.responses.iter().find_map(|response| {
        let (header, inner) = match response {
            TxnOpResponse::Range(range) => (&range.header, None),
            TxnOpResponse::Put(put) => (&put.header, None),
            TxnOpResponse::Delete(delete) => (&delete.header, None),
            TxnOpResponse::Txn(txn) => (&txn.header, Some(txn)),
        };
        let fits = [0, revision - 1, revision].contains(&header.revision);
        let strange = (!fits).then_some(header.revision);
        strange.or_else(|| strange_part(inner?, revision))
    })
}

impl<'a> Operation<'a> {
    /// What a call comes to; and if its answer is none of etcd's making, why: it counts as not given.
    pub(super) fn of(call: &Call<'a>) -> (Self, Option<&'static str>) {
        let request = call.request;
        let seen = call
            .returned
            .map_or(Seen::Unknown, |returned| interpret(request, returned));
        let (role, malformed) = match role(request, seen) {
            Ok(role) => (role, None),
            Err(why) => (Role::Nothing, Some(why)),
        };
        let ret = match role {
            Role::Maybe | Role::MaybeCompaction(_) => NEVER,
            _ => call.until,
        };
        let operation = Self {
            id: call.id,
            client: call.client,
            member: call.member,
            call: call.at,
            ret,
            request,
            seen,
            role,
        };
        (operation, malformed)
    }

    pub(super) fn response(&self) -> Option<&'a Response> {
        match self.seen {
            Seen::Answer(response) => Some(response),
            _ => None,
        }
    }

    /// The revision that places the operation exactly in the order of writes, if it has one.
    pub(super) fn order_revision(&self) -> Option<i64> {
        match self.role {
            Role::Write(r) | Role::Read(r) | Role::Revoke(r) => Some(r),
            _ => None,
        }
    }

    /// The highest revision that the answer proves to have existed when it arrived. A revision that
    /// has been compacted had existed, and a renewal names the member's own.
    pub(super) fn proves_revision(&self) -> Option<i64> {
        match self.role {
            Role::Write(r)
            | Role::Read(r)
            | Role::Revoke(r)
            | Role::LocalRead(r)
            | Role::Compaction(r)
            | Role::BareCompaction(r)
            | Role::SawCompacted(r) => Some(r),
            Role::Renewal(_) => {
                let header = self.response()?.header()?;
                Some(header.revision).filter(|revision| *revision > 0)
            }
            _ => None,
        }
    }

    /// The revision that an answer in a transaction's branch names, where the transaction was not
    /// applied at it.
    pub(super) fn strange_part(&self) -> Option<i64> {
        match self.response() {
            Some(Response::Txn(txn)) => strange_part(txn, txn.header.revision),
            _ => None,
        }
    }

    /// Puts that the operation made, or (where its result is unknown) would make in some branch.
    pub(super) fn each_put(&self, mut f: impl FnMut(&'a PutRequest)) {
        match (self.request, self.response()) {
            (Request::Txn(txn), Some(Response::Txn(answer))) => {
                each_answered(txn, answer, &mut |op, _| {
                    if let TxnOp::Put(put) = op {
                        f(put);
                    }
                });
            }
            (request, _) => request.puts().for_each(f),
        }
    }

    /// Single keys that an acknowledged write deleted.
    pub(super) fn each_deleted(&self, mut f: impl FnMut(&'a Bytes)) {
        match (self.request, self.response()) {
            (Request::Delete(delete), _) if delete.range_end.is_empty() => f(&delete.key),
            (Request::Txn(txn), Some(Response::Txn(answer))) => {
                each_answered(txn, answer, &mut |op, response| {
                    if let (TxnOp::Delete(delete), TxnOpResponse::Delete(answer)) = (op, response)
                        && delete.range_end.is_empty()
                        && answer.deleted > 0
                    {
                        f(&delete.key);
                    }
                });
            }
            _ => {}
        }
    }

    /// Ranges inside the branch taken that are pinned to a revision, with their answers.
    pub(super) fn each_pinned(&self, mut f: impl FnMut(&'a RangeRequest, &'a RangeResponse)) {
        match (self.request, self.response()) {
            (Request::Range(range), Some(Response::Range(answer))) if range.revision > 0 => {
                f(range, answer);
            }
            (Request::Txn(txn), Some(Response::Txn(answer))) => {
                each_answered(txn, answer, &mut |op, response| {
                    if let (TxnOp::Range(range), TxnOpResponse::Range(answer)) = (op, response)
                        && range.revision > 0
                    {
                        f(range, answer);
                    }
                });
            }
            _ => {}
        }
    }
}

/// An index into [`Operations::all`].
pub(super) type Op = usize;
