//! Interprets the requests and responses of clients and of the harness as operations with a role in the revision order.

use api::errors::{is_compacted, is_future_revision};
use hashbrown::HashMap;

use super::calls::{Call, Calls, NEVER, has_pins, is_lease_request, is_local, pins, ranges};
use super::implied::ImpliedRevisions;
use super::start::role_in_segment;
use crate::history::{
    Bytes, ErrorOrigin, Event, Outcome, PutRequest, RangeRequest, RangeResponse, Request, Response,
    ResponseHeader, StartState, StoredRevisions, TxnOp, TxnOpResponse, TxnRequest, TxnResponse,
};
use crate::model::is_serializable;
pub use crate::run::OperationId;
use crate::run::{Class, class_of};

/// A request, with everything that is known about its effect.
#[derive(Clone, Debug)]
pub(super) struct Operation<'a> {
    pub id: OperationId,
    /// The client's ID; `None` for the harness's own requests.
    pub client: Option<u32>,
    pub member: &'a str,
    /// The invocation time, in nanoseconds since the start of the run.
    pub call: u64,
    /// The return time; [`NEVER`] if the operation may still take effect.
    pub ret: u64,
    /// When the client got a response or gave up; [`NEVER`] if it did neither.
    pub until: u64,
    pub request: &'a Request,
    pub seen: CallResult<'a>,
    pub role: Role,
}

#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) enum CallResult<'a> {
    Answer(&'a Response),
    /// An error that proves, or claims, that there was no effect.
    NoEffect {
        /// The request was rejected by the auth layer or another check on which the members may disagree.
        refused: bool,
        why: NoEffect,
    },
    Unknown,
}

/// What an error response reveals about the store's state.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NoEffect {
    Compacted,
    FutureRevision,
    Other,
}

/// The role of an operation in the revision order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Role {
    /// The operation changed the store and produced this revision.
    Write(i64),
    /// The operation saw this revision and changed no key.
    Read(i64),
    /// A lease revocation acknowledged at this revision. It produced the revision if the lease had keys.
    Revoke(i64),
    /// A serializable read, served from the member's local state at this revision.
    LocalRead(i64),
    /// A compaction, acknowledged by a member that was at this revision.
    Compaction(i64),
    /// A compaction to this revision, whose response's header revision was not recorded.
    BareCompaction(i64),
    /// An error that proves that the store was compacted to at least this revision.
    SawCompacted(i64),
    /// An error saying that this revision did not exist yet.
    SawFuture(i64),
    /// An acknowledged renewal of this lease.
    Renewal(i64),
    /// An indeterminate write: it may take effect once, at any time after its invocation, or never.
    MaybeWrite,
    /// An indeterminate compaction to this revision: it may take effect at any time after its invocation, or never.
    MaybeCompaction(i64),
    Nothing,
}

/// All operations of the client history and of the harness's observations.
pub(super) struct Operations<'a> {
    pub start: &'a StartState,
    pub all: Vec<Operation<'a>>,
    pub of_leases: Vec<Op>,
    /// The indices of serializable reads and of requests that read at an explicit revision.
    pub aside: Vec<Op>,
    /// Watch events by revision, used only as hints.
    pub events: HashMap<i64, Vec<&'a Event>>,
    /// The members' own lists of their revisions, also used only as hints.
    pub stored: Vec<&'a StoredRevisions>,
    /// Responses that etcd could never send, with the reason. They are treated as missing.
    pub malformed: Vec<(usize, &'static str)>,
    /// A description of the defect if the recording itself is invalid, in which case it cannot be checked.
    pub damaged: Option<String>,
    /// Whether key-values in responses may lack versions and revisions, which are then 0.
    pub partial: bool,
    /// How many revisions the store may have created in addition to those of requests and lease expiries. 0 for etcd.
    pub spare_revisions: i64,
    pub implied: ImpliedRevisions,
}

impl<'a> Operations<'a> {
    pub(super) fn events_at(&self, revision: i64) -> &[&'a Event] {
        self.events.get(&revision).map_or(&[], Vec::as_slice)
    }

    pub(super) fn read(calls: &Calls<'a>) -> Self {
        let mut this = Self::of(calls.start, calls.all());
        this.implied = calls.implied_revisions();
        this.stored = calls.stored_revisions().collect();
        if let Some(damaged) = &calls.damaged {
            this.damaged = Some(damaged.clone());
        }
        for event in calls.events() {
            this.events
                .entry(event.kv.mod_revision)
                .or_default()
                .push(event);
        }
        this
    }

    /// Interprets a set of calls, without watch events.
    pub(super) fn of(start: &'a StartState, calls: impl Iterator<Item = Call<'a>>) -> Self {
        let mut this = Self {
            start,
            all: Vec::new(),
            of_leases: Vec::new(),
            aside: Vec::new(),
            events: HashMap::new(),
            stored: Vec::new(),
            malformed: Vec::new(),
            damaged: None,
            partial: false,
            spare_revisions: 0,
            implied: ImpliedRevisions::default(),
        };
        for call in calls {
            let index = this.all.len();
            let (operation, malformed) = Operation::of(&call);
            this.malformed.extend(malformed.map(|why| (index, why)));
            if call.until < call.at {
                this.damaged
                    .get_or_insert_with(|| format!("{:?} returned before it was invoked", call.id));
            }
            if is_lease_request(call.request) {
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

pub(super) fn interpret<'a>(request: &Request, returned: &'a Outcome) -> CallResult<'a> {
    let (code, message, origin) = match returned {
        Outcome::Ok { response } => return CallResult::Answer(response),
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
        Class::Definite => CallResult::NoEffect {
            refused: false,
            why,
        },
        Class::Refused => CallResult::NoEffect { refused: true, why },
        Class::Ok | Class::Unknown => CallResult::Unknown,
    }
}

pub(super) fn role(request: &Request, seen: CallResult<'_>) -> Result<Role, &'static str> {
    const OTHER_KIND: &str = "is for a different kind of request";
    let response = match seen {
        CallResult::Answer(response) => response,
        CallResult::NoEffect { why, .. } => return Ok(role_of_error(request, why)),
        CallResult::Unknown => return Ok(role_of_unknown(request)),
    };
    if let (Request::Compact { revision, .. }, Response::Compact { header }) = (request, response)
        && header.revision == ResponseHeader::UNRECORDED
    {
        return Ok(Role::BareCompaction((*revision).max(1)));
    }
    let revision = response.header().map_or(0, |header| header.revision);
    // A grant may leave its revision unset, and then has no known position.
    if revision == 0
        && matches!(
            (request, response),
            (Request::LeaseGrant { .. }, Response::LeaseGrant { .. })
        )
    {
        return Ok(Role::MaybeWrite);
    }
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
                return Err("does not have one result for each operation of the reported branch");
            }
            match (took_effect(answer), is_serializable(txn)) {
                (true, _) => Role::Write(revision),
                (false, true) => Role::LocalRead(revision),
                (false, false) => Role::Read(revision),
            }
        }
        // A compaction to revision 0 does nothing, and may be acknowledged repeatedly.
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
        Request::Put(_) | Request::Delete(_) | Request::LeaseRevoke { .. } => Role::MaybeWrite,
        // A grant without an ID gets one from `unnamed` if its lease was used.
        Request::LeaseGrant { id, .. } if *id != 0 => Role::MaybeWrite,
        Request::Txn(txn) if txn.ops().any(TxnOp::writes) => Role::MaybeWrite,
        Request::Compact { revision, .. } if *revision > 0 => Role::MaybeCompaction(*revision),
        _ => Role::Nothing,
    }
}

/// Calls `f` with each operation of the executed branch and its response, including nested ones.
pub(super) fn each_executed<'a>(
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
            each_executed(inner, answer, f);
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

/// Finds an inner response whose header revision is inconsistent with the transaction's. A range may report the
/// revision before the transaction's own write.
pub(super) fn stray_revision(txn: &TxnResponse, revision: i64) -> Option<i64> {
    txn.responses.iter().find_map(|response| {
        let (header, inner) = match response {
            TxnOpResponse::Range(range) => (&range.header, None),
            TxnOpResponse::Put(put) => (&put.header, None),
            TxnOpResponse::Delete(delete) => (&delete.header, None),
            TxnOpResponse::Txn(txn) => (&txn.header, Some(txn)),
        };
        let fits = [0, revision - 1, revision].contains(&header.revision);
        let inconsistent = (!fits).then_some(header.revision);
        inconsistent.or_else(|| stray_revision(inner?, revision))
    })
}

impl<'a> Operation<'a> {
    /// Interprets a call. If its response is malformed, also returns the reason, and ignores the response.
    pub(super) fn of(call: &Call<'a>) -> (Self, Option<&'static str>) {
        let request = call.request;
        let seen = call
            .returned
            .map_or(CallResult::Unknown, |returned| interpret(request, returned));
        let (role, malformed) = match role(request, seen) {
            Ok(role) => (role_in_segment(call, role), None),
            Err(why) => (Role::Nothing, Some(why)),
        };
        let ret = match role {
            Role::MaybeWrite | Role::MaybeCompaction(_) => NEVER,
            _ => call.until,
        };
        let operation = Self {
            id: call.id,
            client: call.client,
            member: call.member,
            call: call.at,
            ret,
            until: call.until,
            request,
            seen,
            role,
        };
        (operation, malformed)
    }

    pub(super) fn response(&self) -> Option<&'a Response> {
        match self.seen {
            CallResult::Answer(response) => Some(response),
            _ => None,
        }
    }

    /// The revision that gives the operation an exact position in the order of writes, if any.
    pub(super) fn order_revision(&self) -> Option<i64> {
        match self.role {
            Role::Write(r) | Role::Read(r) | Role::Revoke(r) => Some(r),
            _ => None,
        }
    }

    /// The highest revision that must have existed when the response arrived. A compacted revision must have existed,
    /// and a renewal's header has the member's revision.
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

    /// The header revision of a response inside a transaction, if it is inconsistent with the transaction's revision.
    pub(super) fn stray_revision(&self) -> Option<i64> {
        match self.response() {
            Some(Response::Txn(txn)) => stray_revision(txn, txn.header.revision),
            _ => None,
        }
    }

    /// Calls `f` with each put that the operation executed or, if its result is unknown, could execute in any branch.
    pub(super) fn each_put(&self, mut f: impl FnMut(&'a PutRequest)) {
        match (self.request, self.response()) {
            (Request::Txn(txn), Some(Response::Txn(answer))) => {
                each_executed(txn, answer, &mut |op, _| {
                    if let TxnOp::Put(put) = op {
                        f(put);
                    }
                });
            }
            (request, _) => request.puts().for_each(f),
        }
    }

    /// Calls `f` with each key that an acknowledged write removed with a single-key delete.
    pub(super) fn each_deleted(&self, mut f: impl FnMut(&'a Bytes)) {
        match (self.request, self.response()) {
            (Request::Delete(delete), _) if delete.range_end.is_empty() => f(&delete.key),
            (Request::Txn(txn), Some(Response::Txn(answer))) => {
                each_executed(txn, answer, &mut |op, response| {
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

    /// Calls `f` with each executed range that reads at an explicit revision, and its response.
    pub(super) fn each_pinned(&self, mut f: impl FnMut(&'a RangeRequest, &'a RangeResponse)) {
        match (self.request, self.response()) {
            (Request::Range(range), Some(Response::Range(answer))) if range.revision > 0 => {
                f(range, answer);
            }
            (Request::Txn(txn), Some(Response::Txn(answer))) => {
                each_executed(txn, answer, &mut |op, response| {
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

pub(super) type Op = usize;
