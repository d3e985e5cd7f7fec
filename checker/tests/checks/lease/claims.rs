//! Responses and errors of a store that conforms to etcd, compared with the states that a lease may have had.

use super::*;
use crate::checks::strict_violations;

#[track_caller]
fn finds(mut sim: Sim, expected: &[&str]) {
    sync(&mut sim);
    assert_eq!(strict_violations(&sim.finish(), Lease), expected);
}

/// Proves that every member has applied the earlier requests.
fn sync(sim: &mut Sim) {
    for member in ALL {
        sim.put(member, "sync", "v");
    }
}

/// Sends the requests through m1, under a leader that all members know.
fn after(requests: &[(Request, End)]) -> Sim {
    let mut sim = Sim::new();
    sync(&mut sim);
    for (request, end) in requests {
        sim.client("m1", None, request.clone(), ALL, *end);
    }
    sim
}

fn granted() -> Sim {
    let mut sim = after(&[(GRANT, End::Ok)]);
    sync(&mut sim);
    sim
}

fn list(sim: &mut Sim, ids: &[&str]) {
    let (header, leases) = (
        sim.header("m2"),
        ids.iter().map(|id| (*id).into()).collect(),
    );
    respond(sim, Request::LeaseList, Response::Leases { header, leases });
}

#[test]
fn a_list_has_the_leases_that_the_member_has_applied() {
    for (ids, is_synced, expected) in [
        (&["7"][..], true, &[][..]),
        (&[], false, &[]),
        (&[], true, &["lease-missing"]),
        (&["7", "8"], false, &["phantom-lease"]),
        (&["7", "7"], true, &["lease-response leases"]),
    ] {
        let mut sim = if is_synced {
            granted()
        } else {
            after(&[(GRANT, End::Ok)])
        };
        list(&mut sim, ids);
        finds(sim, expected);
    }
}

#[test]
fn a_timed_out_grant_may_take_effect_late_and_under_any_id() {
    for id in [7, 0] {
        let mut sim = after(&[(Request::LeaseGrant { id, ttl: 60 }, End::Timeout)]);
        for ids in [&[][..], &["7"]] {
            sync(&mut sim);
            list(&mut sim, ids);
        }
        finds(sim, &[]);
    }
}

#[test]
fn an_expired_lease_does_not_return() {
    for (ids, expected) in [(&[][..], &[][..]), (&["7"], &["phantom-lease"])] {
        let mut sim = granted();
        sim.now += 61 * SECOND;
        list(&mut sim, &[]);
        sync(&mut sim);
        list(&mut sim, ids);
        finds(sim, expected);
    }
}

#[test]
fn only_a_deposed_leader_may_not_know_a_new_lease() {
    for (elections, expected) in [(0, &["lease-missing"][..]), (1, &[])] {
        let mut sim = after(&[]);
        let header = sim.header("m2");
        sim.term += elections;
        sim.client("m1", None, GRANT, ALL, End::Ok);
        let gone = Response::LeaseTimeToLive {
            header,
            id: 7,
            ttl: -1,
            granted_ttl: 0,
            keys: Vec::new(),
        };
        respond(
            &mut sim,
            Request::LeaseTimeToLive {
                id: 7,
                omit_keys: false,
            },
            gone,
        );
        finds(sim, expected);
    }
}

#[test]
fn the_remaining_ttl_counts_down_under_one_leader() {
    let wrong = &["lease-response ttl"][..];
    for (ttl, elections, expected) in [(38, 0, wrong), (39, 0, &[]), (41, 0, wrong), (60, 1, &[])] {
        let mut sim = granted();
        sim.now += 20 * SECOND;
        sim.term += elections;
        left(&mut sim, ttl, &[]);
        finds(sim, expected);
    }
}

#[test]
fn a_lease_has_the_keys_that_are_attached_to_it() {
    let wrong = &["lease-response keys"][..];
    for (detached, keys, expected) in [
        (End::Ok, &["a"][..], &[][..]),
        (End::Ok, &[], wrong),
        (End::Ok, &["a", "b"], wrong),
        (End::Timeout, &["a", "b"], &[]),
        (End::Timeout, &["a"], &[]),
    ] {
        let mut sim = granted();
        for (key, lease, end) in [("a", 7, End::Ok), ("b", 7, End::Ok), ("b", 0, detached)] {
            sim.client("m1", None, put_lease(key, "v", lease), ALL, end);
        }
        left(&mut sim, 59, keys);
        finds(sim, expected);
    }
}

#[test]
fn a_renewal_returns_the_id_and_full_ttl_of_an_unexpired_lease() {
    for (age, id, ttl, expected) in [
        (59, 7, 60, &[][..]),
        (0, 8, 60, &["lease-response id"]),
        (0, 7, 59, &["lease-response ttl"]),
        (61, 7, 60, &["lease-response ttl"]),
    ] {
        let mut sim = granted();
        sim.now += age * SECOND;
        let header = sim.header("m2");
        respond(
            &mut sim,
            RENEW,
            Response::LeaseKeepAlive { header, id, ttl },
        );
        finds(sim, expected);
    }
}

#[test]
fn a_grant_changes_the_ttl_only_to_the_minimum() {
    let wrong = &["lease-response ttl"][..];
    for (wanted, ttl, expected) in [(1, 2, &[][..]), (90, 89, wrong), (90, 91, wrong)] {
        let mut sim = granted();
        let response = Response::LeaseGrant {
            header: sim.header("m2"),
            id: 8,
            ttl,
        };
        respond(
            &mut sim,
            Request::LeaseGrant { id: 8, ttl: wanted },
            response,
        );
        finds(sim, expected);
    }
}

#[test]
fn an_error_needs_a_cause_and_a_success_needs_none() {
    let exists = End::Error((9, "etcdserver: lease already exists"));
    let too_large = End::Error((11, "etcdserver: too large lease TTL"));
    let other = Request::LeaseGrant { id: 8, ttl: 60 };
    for (request, end, expected) in [
        (GRANT, exists, &[][..]),
        (GRANT, End::Ok, &["lease-missing"]),
        (other.clone(), exists, &["phantom-lease"]),
        (other, too_large, &["lease-response error"]),
        (put_lease("k", "v", 8), End::Error(NO_LEASE), &[]),
        (put_lease("k", "v", 8), End::Ok, &["phantom-lease"]),
        (
            put_lease("k", "v", 7),
            End::Error(NO_LEASE),
            &["lease-missing"],
        ),
        (
            put_lease("k", "v", 0),
            End::Error(NO_LEASE),
            &["lease-response error"],
        ),
    ] {
        finds(after(&[(GRANT, End::Ok), (request, end)]), expected);
    }
}
