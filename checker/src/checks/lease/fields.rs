//! Checks the fields of lease responses that follow from the request alone.
//!
//! Source: `lessor.Grant` in etcd's `lease/lessor.go`, `LeaseServer` in `v3rpc/lease.go`, and `MinLeaseTTL` in
//! `etcdserver.NewServer`.

use std::hash::Hash;

use hashbrown::HashSet;

use super::WrongResponse;
use crate::history::{Request, Response};
use crate::run::{Op, OptionalRule, Run, rule_of};

/// etcd's `MaxLeaseTTL`, in seconds.
const TTL_MAX: i64 = 9_000_000_000;

pub(super) fn judge<'a>(run: &'a Run<'a>) -> Vec<WrongResponse<'a>> {
    if !run.applies(OptionalRule::LeaseFields) {
        return Vec::new();
    }
    let raised_max = highest_minimum_ttl(run);
    let ops = run.ops.iter().filter(|op| !run.left_out.contains(op.id));
    ops.filter_map(|op| {
        wrong_id(op)
            .or_else(|| wrong_grant(op, raised_max))
            .or_else(|| malformed(op))
    })
    .collect()
}

/// An upper bound on the TTL to which the store raises shorter ones: 1.5 election timeouts, and no more than any TTL
/// that it granted.
fn highest_minimum_ttl(run: &Run<'_>) -> i64 {
    let granted = run
        .ops
        .iter()
        .filter_map(|op| match (op.request, op.response()?) {
            (Request::LeaseGrant { ttl: wanted, .. }, Response::LeaseGrant { ttl, .. }) => {
                Some(*ttl.max(wanted))
            }
            _ => None,
        });
    let is_configured = run.applies(OptionalRule::MinimumTtl);
    let configured = is_configured.then(|| (3 * run.about.election_seconds).div_ceil(2) as i64);
    granted.chain(configured).min().unwrap_or(TTL_MAX)
}

fn wrong_id<'a>(op: &'a Op<'a>) -> Option<WrongResponse<'a>> {
    let (wanted, id) = match (op.request, op.response()?) {
        (Request::LeaseGrant { id: 0, .. }, Response::LeaseGrant { id, .. }) => {
            return (*id == 0).then(|| {
                WrongResponse::in_field(op, 0, "id", "granted a lease without an ID".into())
            });
        }
        (Request::LeaseGrant { id: wanted, .. }, Response::LeaseGrant { id, .. })
        | (Request::LeaseKeepAlive { id: wanted }, Response::LeaseKeepAlive { id, .. })
        | (Request::LeaseTimeToLive { id: wanted, .. }, Response::LeaseTimeToLive { id, .. }) => {
            (*wanted, *id)
        }
        _ => return None,
    };
    (wanted != id).then(|| {
        let what = format!("responded with lease {id:x} to a request for lease {wanted:x}");
        WrongResponse::in_field(op, wanted, "id", what)
    })
}

fn wrong_grant<'a>(op: &'a Op<'a>, raised_max: i64) -> Option<WrongResponse<'a>> {
    let Request::LeaseGrant { id, ttl: wanted } = *op.request else {
        return None;
    };
    if let Some(Response::LeaseGrant { id, ttl, .. }) = op.response() {
        let valid = wanted.max(1)..=wanted.max(raised_max).min(TTL_MAX);
        return (!valid.contains(ttl)).then(|| {
            let what = format!("granted lease {id:x} for {ttl} s when {wanted} s were requested");
            WrongResponse::in_field(op, *id, "ttl", what)
        });
    }
    (rule_of(op.request, op.outcome?)?.id == "lease-ttl-too-large" && wanted <= TTL_MAX).then(
        || {
            WrongResponse::in_field(
                op,
                id,
                "error",
                format!("rejected a TTL of {wanted} s as too large"),
            )
        },
    )
}

fn malformed<'a>(op: &'a Op<'a>) -> Option<WrongResponse<'a>> {
    let (id, field, what) = match op.response()? {
        Response::LeaseKeepAlive {
            id, ttl: ttl @ ..0, ..
        } => (*id, "ttl", format!("renewed lease {id:x} for {ttl} s")),
        Response::LeaseTimeToLive {
            id,
            ttl,
            granted_ttl: 0,
            keys,
            ..
        } if *ttl != -1 || !keys.is_empty() => (
            *id,
            "granted_ttl",
            format!("reported keys or a remaining TTL of lease {id:x}, but no granted TTL"),
        ),
        Response::LeaseTimeToLive { id, keys, .. } => (
            *id,
            "keys",
            format!("listed the key {} of lease {id:x} twice", duplicate(keys)?),
        ),
        Response::Leases { leases, .. } => (
            0,
            "leases",
            format!("listed lease {} twice", duplicate(leases)?),
        ),
        _ => return None,
    };
    Some(WrongResponse::in_field(op, id, field, what))
}

fn duplicate<T: Eq + Hash>(list: &[T]) -> Option<&T> {
    let mut seen = HashSet::with_capacity(list.len());
    list.iter().find(|element| !seen.insert(*element))
}
