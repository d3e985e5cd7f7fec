//! Which leases exist at any time.
//!
//! A lease may exist from its grant until a response shows that it is gone. It must exist until it is revoked, or its TTL
//! has passed since the last grant or renewal was sent.

mod kept;

use std::collections::BTreeMap;

use api::errors::is_lease_not_found;
use hashbrown::HashSet;

pub(crate) use self::kept::KeptLeases;
use super::{Change, Register, Window};
use crate::history::{Bytes, Outcome, Purpose, Request, Response};
use crate::run::{Class, Op, Run};

pub(crate) const SECOND: u64 = 1_000_000_000;

/// How many of a lease's next renewals are searched for one that was in flight.
const IN_FLIGHT_MAX: usize = 64;

/// How long etcd waits for a proposal (`ReqTimeout`). It retries a failed revocation after the same time.
pub(crate) fn request_timeout_ns(election_seconds: u64) -> u64 {
    let seconds = election_seconds.saturating_mul(2).saturating_add(5);
    seconds.saturating_mul(SECOND)
}

pub(crate) type Leases<'a> = BTreeMap<i64, Lease<'a>>;

/// The history of one lease ID, which can be granted again after a revocation or expiry.
#[derive(Default)]
pub(crate) struct Lease<'a> {
    /// Grants that can have taken effect.
    pub(crate) granted: Vec<&'a Op<'a>>,
    /// Grants, renewals and revocations that the linearizability check excluded. They prove nothing, but may have taken
    /// effect.
    left_out: Vec<&'a Op<'a>>,
    pub(crate) renewed: Vec<&'a Op<'a>>,
    pub(crate) revoked: Vec<&'a Op<'a>>,
    /// Keep-alives and revocations that did not find the lease.
    pub(crate) gone: Vec<&'a Op<'a>>,
    /// Such requests at a time when the lease had to exist, with the proof. They are not in `gone`, because a wrong
    /// response is not evidence against later ones.
    pub(crate) missed: Vec<(Deadline<'a>, &'a Op<'a>)>,
    /// TimeToLive requests that got a response.
    pub(crate) asked: Vec<&'a Op<'a>>,
    /// Responses that prove that the lease still existed at some time.
    pub(crate) sightings: Vec<Sighting<'a>>,
    /// Keys that may have been attached to the lease.
    pub(crate) keys: HashSet<&'a Bytes>,
    /// The window of the list at the end of a segment that showed the lease to be gone.
    pub(crate) unlisted: Option<Window>,
}

/// Evidence that a lease still existed at some time.
#[derive(Clone, Copy)]
pub(crate) struct Sighting<'a> {
    pub(crate) op: &'a Op<'a>,
    /// The lease existed at this time or later.
    pub(crate) at: u64,
}

impl<'a> Lease<'a> {
    /// The lease requests of one kind whose responses the linearizability check found invalid, and which are therefore
    /// not evidence.
    pub(crate) fn doubtful(
        &self,
        is_of_kind: fn(&Request) -> bool,
    ) -> impl Iterator<Item = &'a Op<'a>> {
        let all = self.left_out.iter().copied();
        all.filter(move |op| is_of_kind(op.request))
    }

    /// The lease's grant, if it was acknowledged and no other can have taken effect.
    pub(crate) fn only_grant(&self) -> Option<&'a Op<'a>> {
        match self.granted[..] {
            [grant] if grant.class == Class::Ok && self.doubtful(grants).count() == 0 => {
                Some(grant)
            }
            _ => None,
        }
    }

    /// The changes that grants and revocations made to the grant in force.
    fn requested_changes(&self) -> impl Iterator<Item = Change<Option<&'a Op<'a>>>> {
        let value = |op: &'a Op<'a>| grants(op.request).then_some(op);
        let trusted = self.granted.iter().chain(&self.revoked);
        let doubtful = self.doubtful(|request| grants(request) || revokes(request));
        let doubtful = doubtful.map(move |op| Change::possible(value(op), op.call, u64::MAX));
        trusted
            .map(move |op| Change::by(op, value(op)))
            .chain(doubtful)
            .chain([Change::initial(None)])
    }

    /// When the lease may exist. `absences` are the windows of further responses that did not find it.
    pub(crate) fn possible(&self, absences: &[Window]) -> PossibleLife<'a> {
        let gone = self.gone.iter().map(|op| Window::linearizable(op));
        let observed = gone.chain(absences.iter().copied()).map(|window| Change {
            is_certain: true,
            ..Change::possible(None, window.from, window.until)
        });
        PossibleLife(self.requested_changes().chain(observed).collect())
    }

    pub(crate) fn is_gone_at(&self, at: u64) -> bool {
        !self
            .possible(self.unlisted.as_slice())
            .may_exist(Window::between(at, u64::MAX))
    }

    /// When the lease must exist.
    pub(crate) fn certain(&self) -> CertainLife<'a> {
        let refreshes = self.granted.iter().chain(&self.renewed);
        let shortest = self
            .granted
            .iter()
            .filter_map(|op| granted_seconds(op))
            .min();
        let mut deadlines = Vec::from_iter(refreshes.filter_map(|op| {
            // A renewal can race with a new grant of the same ID.
            let limit = shortest.filter(|_| !grants(op.request)).unwrap_or(u64::MAX);
            let ttl = granted_seconds(op)?.min(limit).saturating_mul(SECOND);
            Some(Deadline {
                refresh: op,
                at: op.call.saturating_add(ttl),
            })
        }));
        deadlines.sort_by_key(|deadline| deadline.refresh.latest());
        let revocations = self.revoked.iter().copied().chain(self.doubtful(revokes));
        CertainLife {
            grant: self.requested_changes().collect(),
            granted_by: self.only_grant().map(Op::latest),
            first_revocation: revocations.map(|op| op.call).min().unwrap_or(u64::MAX),
            deadlines,
        }
    }
}

/// The grant in force, as requests changed it and responses showed it.
pub(crate) struct PossibleLife<'a>(Register<Option<&'a Op<'a>>>);

impl<'a> PossibleLife<'a> {
    /// The grants that may have been in force in the window.
    pub(crate) fn grants(&self, window: Window) -> impl Iterator<Item = &'a Op<'a>> {
        self.0.visible(window).filter_map(|change| change.value)
    }

    pub(crate) fn may_exist(&self, window: Window) -> bool {
        self.0.may(window, Option::is_some)
    }
}

/// The earliest time at which a lease may expire after a grant or renewal.
#[derive(Clone, Copy)]
pub(crate) struct Deadline<'a> {
    pub(crate) refresh: &'a Op<'a>,
    pub(crate) at: u64,
}

pub(crate) struct CertainLife<'a> {
    /// The grant in force, if leases never expired.
    grant: Register<Option<&'a Op<'a>>>,
    /// When the grant was acknowledged, if there is only one.
    granted_by: Option<u64>,
    first_revocation: u64,
    /// In the order of the responses.
    deadlines: Vec<Deadline<'a>>,
}

impl<'a> CertainLife<'a> {
    /// The deadline that proves that the lease existed throughout the window, if any.
    pub(crate) fn deadline(&self, window: Window) -> Option<Deadline<'a>> {
        let done = self
            .deadlines
            .partition_point(|deadline| deadline.refresh.latest() < window.from);
        let is_applied = |deadline: &&Deadline<'_>| Some(deadline.refresh.id) == window.applied;
        let last = self
            .deadlines
            .get(done)
            .filter(is_applied)
            .or(self.deadlines[..done].last())?;
        let may_be_revoked =
            self.first_revocation <= window.until && self.grant.may(window, Option::is_none);
        (window.until < last.at && !may_be_revoked).then_some(*last)
    }

    /// Like [`Self::deadline`], but a renewal also counts if it was still in flight. It could not have succeeded after an
    /// expiry.
    pub(crate) fn proof(&self, window: Window) -> Option<Deadline<'a>> {
        self.deadline(window)
            .or_else(|| self.late_deadline(window, window.until))
    }

    /// The deadline of a renewal that was sent by `sent_by`, returned after the window began, and protects all of it.
    pub(crate) fn late_deadline(&self, window: Window, sent_by: u64) -> Option<Deadline<'a>> {
        if self.granted_by? >= window.from || self.first_revocation <= window.until {
            return None;
        }
        let done = self
            .deadlines
            .partition_point(|deadline| deadline.refresh.latest() < window.from);
        let mut later = self.deadlines[done..].iter().take(IN_FLIGHT_MAX);
        later
            .find(|deadline| deadline.refresh.call <= sent_by && window.until < deadline.at)
            .copied()
    }
}

/// The leases that existed at the end of a segment.
struct BoundaryList<'a> {
    op: &'a Op<'a>,
    window: Window,
    ids: HashSet<i64>,
}

impl<'a> BoundaryList<'a> {
    fn of(run: &'a Run<'a>) -> Option<Self> {
        let since = run.boundary()?.since;
        let mut reads = run.ops.iter().filter(|op| {
            op.purpose == Some(Purpose::Boundary) && op.call >= since && op.class == Class::Ok
        });
        let (op, keys) = (reads.next_back()?, reads.next_back()?);
        // A member lists leases from its local state, which is as new as the keys that it has just returned.
        let is_current =
            keys.member == op.member && matches!(op.response(), Some(Response::Leases { .. }));
        is_current.then(|| Self {
            op,
            window: Window::between(keys.call, op.latest()),
            ids: listed(op).collect(),
        })
    }
}

/// Groups the requests of a run by lease, after the `earlier` ones that [`KeptLeases`] has.
pub(crate) fn leases<'a>(run: &'a Run<'a>, earlier: &'a [Op<'a>]) -> Leases<'a> {
    let mut leases = Leases::new();
    for op in earlier.iter().chain(&run.ops) {
        let may_have = op.class != Class::Definite;
        if may_have {
            for put in op.request.puts().filter(|put| put.lease != 0) {
                leases.entry(put.lease).or_default().keys.insert(&put.key);
            }
        }
        // An operation that fits no order may still have taken effect.
        if run.left_out.contains(op.id) {
            if let Request::LeaseGrant { id, .. }
            | Request::LeaseKeepAlive { id }
            | Request::LeaseRevoke { id } = op.request
                && may_have
            {
                leases.entry(*id).or_default().left_out.push(op);
            }
            continue;
        }
        match (op.request, op.response()) {
            // If the store chose the ID, only the response has it.
            (Request::LeaseGrant { id: 0, .. }, Some(Response::LeaseGrant { id, .. })) => {
                leases.entry(*id).or_default().granted.push(op);
            }
            (Request::LeaseGrant { id, .. }, _) if may_have => {
                leases.entry(*id).or_default().granted.push(op);
            }
            (Request::LeaseRevoke { id }, _) if may_have => {
                leases.entry(*id).or_default().revoked.push(op);
            }
            (Request::LeaseRevoke { id }, _) if op.outcome.is_some_and(is_not_found) => {
                leases.entry(*id).or_default().gone.push(op);
            }
            (Request::LeaseKeepAlive { id }, Some(Response::LeaseKeepAlive { ttl: ..=0, .. })) => {
                leases.entry(*id).or_default().gone.push(op);
            }
            (Request::LeaseKeepAlive { id }, _) if may_have => {
                leases.entry(*id).or_default().renewed.push(op);
            }
            (Request::LeaseTimeToLive { id, .. }, Some(_)) => {
                leases.entry(*id).or_default().asked.push(op);
            }
            _ => {}
        }
    }
    add_boundaries(run, &mut leases);
    add_sightings(run, &mut leases);
    for lease in leases.values_mut().filter(|lease| !lease.gone.is_empty()) {
        let life = lease.certain();
        lease.gone.retain(|op| {
            let deadline = life
                .proof(Window::linearizable(op))
                .filter(|_| !run.was_judged(op));
            lease
                .missed
                .extend(deadline.map(|deadline| (deadline, *op)));
            deadline.is_none()
        });
    }
    leases
}

/// Adds what is known about the leases at the start and the end of a segment.
fn add_boundaries<'a>(run: &'a Run<'a>, leases: &mut Leases<'a>) {
    let kept = KeptLeases::before(run);
    if !kept.is_complete() {
        leases.retain(|_, lease| !lease.granted.is_empty() || lease.doubtful(grants).count() > 0);
    }
    for kv in run.earlier.end.into_iter().flat_map(|end| &end.keys) {
        if let Some(lease) = leases.get_mut(&kv.lease).filter(|_| kv.lease != 0) {
            lease.keys.insert(&kv.key);
        }
    }
    let list = BoundaryList::of(run);
    for (id, lease) in leases {
        lease.unlisted = kept.unlisted(*id);
        let Some(BoundaryList { op, window, ids }) = &list else {
            continue;
        };
        if ids.contains(id) {
            lease.sightings.push(Sighting {
                op,
                at: window.from,
            });
        } else if !lease.is_gone_at(window.from) && lease.certain().proof(*window).is_none() {
            lease.unlisted = Some(*window);
        }
    }
}

/// Collects the responses that prove that a lease still existed. A remaining TTL in a TimeToLive response is not proof,
/// because a deposed leader may report it.
fn add_sightings<'a>(run: &'a Run<'a>, leases: &mut Leases<'a>) {
    for op in run.ops.iter().filter(|op| !run.left_out.contains(op.id)) {
        let mut add = |id: i64, at: u64| {
            if let Some(lease) = leases.get_mut(&id) {
                lease.sightings.push(Sighting { op, at });
            }
        };
        match (op.request, op.response()) {
            (Request::LeaseRevoke { id }, Some(_))
            | (Request::LeaseKeepAlive { id }, Some(Response::LeaseKeepAlive { ttl: 1.., .. })) => {
                add(*id, op.call);
            }
            (Request::Put(put), Some(_)) if put.lease != 0 => add(put.lease, op.call),
            (Request::Range(range), Some(Response::Range(response)))
                if !range.serializable && range.revision <= 0 =>
            {
                let leased = response.kvs.iter().filter(|kv| kv.lease != 0);
                leased.for_each(|kv| add(kv.lease, op.call));
            }
            // A member lists leases from its local state, which is as new as its last linearizable response.
            (Request::LeaseList, Some(_)) => {
                let window = run.local_windows().window(op);
                if window.applied.is_some() {
                    listed(op).for_each(|id| add(id, window.from));
                }
            }
            _ => {}
        }
    }
}

pub(crate) fn is_not_found(outcome: &Outcome) -> bool {
    match outcome {
        Outcome::Ok { .. } => false,
        Outcome::Error { code, message, .. } => is_lease_not_found(*code, message),
    }
}

/// The TTL in seconds that a grant or keep-alive returned. It counts from when the request was sent.
pub(crate) fn granted_seconds(op: &Op<'_>) -> Option<u64> {
    match op.response()? {
        Response::LeaseGrant { ttl, .. } | Response::LeaseKeepAlive { ttl, .. } => {
            u64::try_from(*ttl).ok()
        }
        _ => None,
    }
}

pub(crate) fn grants(request: &Request) -> bool {
    matches!(request, Request::LeaseGrant { .. })
}

pub(crate) fn revokes(request: &Request) -> bool {
    matches!(request, Request::LeaseRevoke { .. })
}

/// The IDs in a lease list. An ID that is not hexadecimal becomes 0, which no lease has.
pub(crate) fn listed<'a>(op: &Op<'a>) -> impl Iterator<Item = i64> + 'a {
    let ids = match op.response() {
        Some(Response::Leases { leases, .. }) => &leases[..],
        _ => &[],
    };
    ids.iter()
        .map(|id| u64::from_str_radix(id, 16).unwrap_or(0) as i64)
}
