//! Checks what responses and errors claim about a lease against the states that it may have had.
//!
//! Grants, revocations and puts are decided in the order of the Raft log (`lessor.Grant` and `Revoke` in etcd's
//! `lease/lessor.go`, `checkLease` in `etcdserver/txn`). A list is the member's local state (`EtcdServer.LeaseLeases`).
//! For renewals and TimeToLive requests, see [`leader`](super::leader).

use std::borrow::Cow;
use std::collections::BTreeMap;

use api::errors::is_lease_exists;
use hashbrown::{HashMap, HashSet};

use super::expiry::Deadlines;
use super::leader::LeaderWindows;
use super::{WrongResponse, renews, response_time};
use crate::history::{Bytes, Outcome, Request, Response};
use crate::run::{Class, Op, OptionalRule, Run, Write};
use crate::state::lease_keys::attachments;
use crate::state::leases::{
    CertainLife, KeptLeases, Lease, Leases, PossibleLife, SECOND, Sighting, granted_seconds,
    grants, is_not_found, listed,
};
use crate::state::{Change, Register, Window};
use crate::verdict::FindingKind;

/// Returns the wrong responses and the number of claims about states that earlier segments did not pass on, or the
/// reason why no response can be judged.
pub(super) fn judge<'a>(
    run: &'a Run<'a>,
    leases: &'a Leases<'a>,
    deadlines: &'a Deadlines,
) -> Result<(Vec<WrongResponse<'a>>, usize), Cow<'static, str>> {
    if let Some(why) = run.why_off(OptionalRule::LeaseStates) {
        return Err(why);
    }
    let mut claims = Claims::of(run, leases, deadlines);
    let ops = || {
        run.ops
            .iter()
            .filter(|op| !run.left_out.contains(op.id) && !run.was_judged(op))
    };
    claims.judge_omissions();
    ops().for_each(|op| claims.judge_absence(op));
    claims.apply_absences();
    ops().for_each(|op| claims.judge_presence(op));
    Ok((claims.wrong, claims.too_old))
}

struct Life<'a> {
    lease: &'a Lease<'a>,
    certain: CertainLife<'a>,
    /// The last proof of existence other than a renewal, which can succeed after a revocation, and a list, which is judged here.
    last_sighting: Option<&'a Sighting<'a>>,
    /// The windows of the correct responses that did not find the lease.
    absences: Vec<Window>,
    /// For each renewal in order: when it was sent, and the two latest times at which it and earlier ones took effect.
    renewals: Vec<(u64, [u64; 2])>,
}

impl<'a> Life<'a> {
    fn of(lease: &'a Lease<'a>) -> Self {
        let sightings = lease
            .sightings
            .iter()
            .filter(|sighting| !renews(sighting.op) && *sighting.op.request != Request::LeaseList);
        let doubtful = lease.doubtful(|_| true).map(|op| (op.call, u64::MAX));
        let mut renewals = Vec::from_iter(
            lease
                .renewed
                .iter()
                .map(|op| (op.call, op.latest()))
                .chain(doubtful),
        );
        renewals.sort_unstable();
        let renewals = renewals.into_iter().scan([0, 0], |top, (call, latest)| {
            *top = [latest.max(top[0]), latest.min(top[0]).max(top[1])];
            Some((call, *top))
        });
        Self {
            lease,
            certain: lease.certain(),
            last_sighting: sightings.max_by_key(|sighting| sighting.at),
            absences: Vec::from_iter(lease.unlisted),
            renewals: renewals.collect(),
        }
    }

    /// A request that proves that the lease existed throughout the window.
    fn proof(&self, window: Window) -> Option<&'a Op<'a>> {
        let is_granted = self
            .lease
            .only_grant()
            .is_some_and(|grant| grant.latest() < window.from);
        let later = self
            .last_sighting
            .filter(|sighting| is_granted && window.until < sighting.at);
        let refresh = self.certain.proof(window).map(|deadline| deadline.refresh);
        refresh.or(later.map(|sighting| sighting.op))
    }

    /// The latest time at which another request can have renewed the lease before `op` returned.
    fn last_renewal(&self, op: &Op<'_>) -> u64 {
        let sent = self
            .renewals
            .partition_point(|(call, _)| *call <= op.latest());
        let [last, previous] = self.renewals[..sent].last().map_or([0, 0], |(_, top)| *top);
        if renews(op) && last == op.latest() {
            previous
        } else {
            last
        }
    }
}

struct Claims<'a> {
    run: &'a Run<'a>,
    leader: LeaderWindows<'a>,
    lives: HashMap<i64, Life<'a>>,
    possible: HashMap<i64, PossibleLife<'a>>,
    attachments: BTreeMap<&'a Bytes, Register<i64>>,
    /// The puts with `ignore_lease`, by key. Like any put, they may detach the key for a moment.
    keeping_puts: HashMap<&'a Bytes, Vec<&'a Op<'a>>>,
    /// From this time on, there may be leases whose IDs the history does not have.
    unknown_ids_since: u64,
    too_old: usize,
    wrong: Vec<WrongResponse<'a>>,
}

impl<'a> Claims<'a> {
    fn of(run: &'a Run<'a>, leases: &'a Leases<'a>, deadlines: &'a Deadlines) -> Self {
        let queried = leases.values().filter(|lease| !lease.asked.is_empty());
        let unnamed = leases
            .get(&0)
            .into_iter()
            .flat_map(|lease| lease.granted.iter().copied().chain(lease.doubtful(grants)));
        let initial = run.about.differences.initial_data.then_some(0);
        let mut keeping_puts: HashMap<_, Vec<_>> = HashMap::new();
        for op in run.ops.iter().filter(|op| op.class != Class::Definite) {
            for put in op.request.puts().filter(|put| put.ignore_lease) {
                keeping_puts.entry(&put.key).or_default().push(op);
            }
        }
        Self {
            run,
            keeping_puts,
            leader: LeaderWindows::of(run, deadlines),
            lives: leases
                .iter()
                .map(|(id, lease)| (*id, Life::of(lease)))
                .collect(),
            possible: HashMap::new(),
            attachments: attachments(run, queried.flat_map(|lease| lease.keys.iter().copied())),
            unknown_ids_since: unnamed
                .map(|op| op.call)
                .chain(initial)
                .min()
                .unwrap_or(u64::MAX),
            wrong: Vec::new(),
            too_old: 0,
        }
    }

    /// Judges the first list that lacks each granted lease.
    fn judge_omissions(&mut self) {
        let run = self.run;
        let lists = run
            .ops
            .iter()
            .filter(|op| matches!(op.response(), Some(Response::Leases { .. })));
        let mut lists = Vec::from_iter(lists.map(|op| (run.local_windows().window(op), op)));
        lists.sort_by_key(|(window, _)| window.until);
        let granted = self
            .lives
            .iter()
            .flat_map(|(id, life)| life.lease.granted.iter().map(|grant| (*id, *grant)));
        let mut granted = Vec::from_iter(granted.filter(|(_, grant)| grant.class == Class::Ok));
        granted.sort_by_key(|(_, grant)| grant.call);
        let (mut later, mut expected) = (granted.into_iter().peekable(), Vec::new());
        for (window, op) in lists {
            expected.extend(std::iter::from_fn(|| {
                later.next_if(|(_, grant)| grant.call <= window.from)
            }));
            let listed: HashSet<_> = listed(op).collect();
            expected.retain(|(id, grant)| {
                let is_applied = grant.latest() < window.from || window.applied == Some(grant.id);
                let is_omitted = is_applied && !listed.contains(id);
                if is_omitted {
                    self.absent(op, *id, window, "did not list");
                }
                !is_omitted
            });
        }
    }

    /// Judges a response that says that a lease does not exist.
    fn judge_absence(&mut self, op: &'a Op<'a>) {
        let window = Window::linearizable(op);
        match (op.request, op.response()) {
            (
                Request::LeaseTimeToLive { id, .. },
                Some(Response::LeaseTimeToLive { granted_ttl: 0, .. }),
            ) => {
                self.absent(op, *id, self.leader.of_time_to_live(op), "did not find");
            }
            (_, Some(Response::LeaseGrant { id, .. })) => {
                _ = self.is_live(op, *id, window, "granted")
            }
            (Request::Put(_) | Request::Txn(_), None) if op.outcome.is_some_and(is_not_found) => {
                let ids = || op.request.puts().map(|put| put.lease).filter(|id| *id != 0);
                match ids().next() {
                    None => self.reject(
                        op,
                        0,
                        "error",
                        "returned \"lease not found\" for a write without a lease".into(),
                    ),
                    Some(id)
                        if ids().all(|other| other == id)
                            || ids().all(|id| self.proof(id, window).is_some()) =>
                    {
                        self.absent(op, id, window, "did not find");
                    }
                    Some(_) => {}
                }
            }
            _ => {}
        }
    }

    fn proof(&self, id: i64, window: Window) -> Option<&'a Op<'a>> {
        self.lives.get(&id)?.proof(window)
    }

    /// Reports `op` if the lease existed throughout the window, and returns whether it did.
    fn is_live(&mut self, op: &'a Op<'a>, id: i64, window: Window, verb: &str) -> bool {
        let proof = self.proof(id, window);
        self.wrong.extend(proof.map(|proof| {
            let what = format!(
                "{verb} lease {id:x}, which was alive according to the {}",
                proof.name()
            );
            WrongResponse {
                kind: FindingKind::LeaseMissing,
                witness: Some(proof.id),
                ..WrongResponse::in_field(op, id, "", what)
            }
        }));
        proof.is_some()
    }

    fn absent(&mut self, op: &'a Op<'a>, id: i64, window: Window, verb: &str) {
        if !self.is_live(op, id, window, verb)
            && let Some(life) = self.lives.get_mut(&id)
        {
            life.absences.push(window);
        }
    }

    /// Derives when each lease may exist, now that the responses that did not find it are known.
    fn apply_absences(&mut self) {
        let lives = self.lives.iter();
        self.possible = lives
            .map(|(id, life)| (*id, life.lease.possible(&life.absences)))
            .collect();
    }

    /// Judges a response that says that a lease exists.
    fn judge_presence(&mut self, op: &'a Op<'a>) {
        let window = Window::linearizable(op);
        match (op.request, op.response()) {
            (_, Some(Response::Leases { .. })) => {
                let window = self.run.local_windows().window(op);
                listed(op).for_each(|id| _ = self.present(op, id, window, "listed"));
            }
            (Request::LeaseRevoke { id }, Some(_)) => _ = self.present(op, *id, window, "revoked"),
            (Request::Put(_) | Request::Txn(_), Some(_)) => op.visit_writes(&mut |write, _| {
                if let Write::Put(put) = write
                    && put.lease != 0
                {
                    self.present(op, put.lease, window, "attached a key to");
                }
            }),
            (Request::LeaseGrant { id, .. }, None) if op.outcome.is_some_and(is_duplicate) => {
                self.present(op, *id, window, "returned \"lease already exists\" for");
            }
            (
                Request::LeaseKeepAlive { id },
                Some(Response::LeaseKeepAlive { ttl: ttl @ 1.., .. }),
            ) => {
                let window = self.leader.of_any_member(op);
                if self.present(op, *id, window, "renewed")
                    && self.judge_granted_ttl(op, *id, window, ("ttl", *ttl))
                    && self.has_less_left(op, *id, 0)
                {
                    self.reject(
                        op,
                        *id,
                        "ttl",
                        format!("renewed lease {id:x} after its TTL had passed"),
                    );
                }
            }
            (
                // Exhaustive, because `judge_keys` applies only if the keys were requested.
                Request::LeaseTimeToLive { id, omit_keys },
                Some(Response::LeaseTimeToLive {
                    ttl,
                    granted_ttl,
                    keys,
                    ..
                }),
            ) if *granted_ttl != 0 => {
                let window = self.leader.of_time_to_live(op);
                if self.present(op, *id, window, "reported the TTL of")
                    && self.judge_granted_ttl(op, *id, window, ("granted_ttl", *granted_ttl))
                {
                    self.judge_remaining_ttl(op, *id, *ttl);
                    if !omit_keys {
                        self.judge_keys(op, *id, window, keys);
                    }
                }
            }
            _ => {}
        }
    }

    /// Reports `op` if the lease cannot have existed in the window. Returns whether a recorded grant explains it.
    fn present(&mut self, op: &'a Op<'a>, id: i64, window: Window, verb: &str) -> bool {
        if self
            .possible
            .get(&id)
            .is_some_and(|life| life.may_exist(window))
        {
            return true;
        }
        let kept = KeptLeases::before(self.run);
        if window.from < kept.forgotten_until
            && (kept.is_complete() || !self.lives.contains_key(&id))
        {
            self.too_old += 1;
            return false;
        }
        let granted = self
            .lives
            .get(&id)
            .map_or(&[][..], |life| &life.lease.granted);
        let grant = granted.iter().rfind(|grant| grant.call <= window.until);
        let why = match grant {
            Some(_) => "an earlier response had shown to be gone",
            None if self.unknown_ids_since <= window.until => return false,
            None if kept.forgotten_until > 0 => {
                "had not been granted, or was gone in an earlier segment"
            }
            None => "had not been granted",
        };
        let what = format!("{verb} lease {id:x}, which {why}");
        self.wrong.push(WrongResponse {
            kind: FindingKind::PhantomLease,
            witness: grant.map(|grant| grant.id),
            ..WrongResponse::in_field(op, id, "", what)
        });
        false
    }

    fn reject(&mut self, op: &'a Op<'a>, id: i64, field: &'static str, what: String) {
        self.wrong
            .push(WrongResponse::in_field(op, id, field, what));
    }

    /// Checks a field that repeats the granted TTL (`lessor.Renew`, `Lease.TTL`). Returns whether it is correct.
    fn judge_granted_ttl(
        &mut self,
        op: &'a Op<'a>,
        id: i64,
        window: Window,
        (field, ttl): (&'static str, i64),
    ) -> bool {
        let granted = || self.possible[&id].grants(window).map(granted_seconds);
        let is_correct =
            granted().any(|granted| granted.is_none_or(|granted| granted as i64 == ttl));
        let expected = granted().flatten().next().filter(|_| !is_correct);
        if let Some(expected) = expected {
            self.reject(op, id, field, format!("reported a full TTL of {ttl} s for lease {id:x}, which was granted for {expected} s"));
        }
        is_correct
    }

    /// The lease's grant, if the leader that served `op` has kept its deadline ever since.
    fn stable_grant(&self, op: &Op<'_>, id: i64) -> Option<&'a Op<'a>> {
        self.lives[&id]
            .lease
            .only_grant()
            .filter(|grant| self.leader.is_stable(op, grant.call.min(op.call)))
    }

    /// Whether the lease certainly had less than `seconds` left when `op` was served.
    fn has_less_left(&self, op: &Op<'_>, id: i64, seconds: i64) -> bool {
        let life = &self.lives[&id];
        let Some((grant, ttl)) = life
            .lease
            .only_grant()
            .and_then(|grant| Some((grant, granted_seconds(grant)?)))
        else {
            return false;
        };
        let age = ttl.saturating_add_signed(seconds.saturating_neg());
        let start = op.call.saturating_sub(age.saturating_mul(SECOND));
        // The TTL starts when the leader applies the grant, which can be after a follower has acknowledged it.
        let was_applied =
            || grant.latest() < self.leader.of_any_member(&Op { call: start, ..*op }).from;
        (age == 0 || life.last_renewal(op) < start && was_applied())
            && self.stable_grant(op, id).is_some()
    }

    /// Checks the remaining TTL, which is rounded towards zero (`Lease.Remaining`).
    fn judge_remaining_ttl(&mut self, op: &'a Op<'a>, id: i64, ttl: i64) {
        let deadline = self.lives[&id].certain.deadline(Window::linearizable(op));
        let least = deadline.map(|deadline| ((deadline.at - response_time(op)) / SECOND) as i64);
        let why = match least {
            Some(least) if ttl < least && self.stable_grant(op, id).is_some() => {
                format!("at least {least} s")
            }
            _ if self.has_less_left(op, id, ttl.saturating_sub(i64::from(ttl <= 0))) => {
                "less".to_owned()
            }
            _ => return,
        };
        self.reject(
            op,
            id,
            "ttl",
            format!("reported {ttl} s left of lease {id:x}, which had {why} left"),
        );
    }

    fn judge_keys(&mut self, op: &'a Op<'a>, id: i64, window: Window, keys: &[Bytes]) {
        if self
            .run
            .earlier
            .end
            .is_some_and(|end| window.from <= end.at)
        {
            self.too_old += 1;
            return;
        }
        let grants = || self.possible[&id].grants(window);
        let first_grant = grants().map(|grant| grant.call).min().unwrap_or(0);
        let last_grant = grants().map(Op::latest).max().unwrap_or(u64::MAX);
        let changes = |key: &Bytes| {
            self.attachments
                .get(key)
                .into_iter()
                .flat_map(|register| register.visible(window))
        };
        let may_attach = |change: &Change<i64>| change.value == id && change.latest >= first_grant;
        // A put in progress may detach its key for a moment, and a revocation deletes the keys before the lease.
        let has_attached = |change: &Change<i64>| {
            change.value == id && last_grant < change.earliest && change.latest < window.from
        };
        let is_complete = self.proof(id, window).is_some();
        let is_rewritten = |key: &Bytes| {
            let mut puts = self.keeping_puts.get(key).into_iter().flatten();
            puts.any(|put| put.call <= window.until && window.from <= put.latest())
        };
        let listed: HashSet<_> = keys.iter().collect();
        let unlisted = self.lives[&id]
            .lease
            .keys
            .iter()
            .filter(|key| is_complete && !listed.contains(**key) && !is_rewritten(key));
        let what = if let Some(key) = keys.iter().find(|key| !changes(key).any(may_attach)) {
            format!("listed the key {key} for lease {id:x}, to which it was not attached")
        } else if let Some(key) = unlisted.filter(|key| changes(key).all(has_attached)).min() {
            format!("did not list the key {key}, which was attached to lease {id:x}")
        } else {
            return;
        };
        self.reject(op, id, "keys", what);
    }
}

fn is_duplicate(outcome: &Outcome) -> bool {
    matches!(outcome, Outcome::Error { code, message, .. } if is_lease_exists(*code, message))
}
