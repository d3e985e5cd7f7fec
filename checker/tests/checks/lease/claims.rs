//! Responses and errors of a store that conforms to etcd, compared with the states that a lease may have had.

use super::*;
use crate::checks::{step_records, strict_verdict, strict_violations};
use checker::verdict::Verdict;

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
fn a_restored_cluster_has_the_leases_of_its_snapshot() {
    for (action, is_during_step, expected) in [
        ("restore", false, Verdict::Violated),
        ("restore", true, Verdict::Inconclusive),
        ("force_new_cluster", false, Verdict::Inconclusive),
    ] {
        let mut sim = after(&[]);
        let before = sim.tick();
        sim.client("m1", None, GRANT, ALL, End::Ok);
        let began = if is_during_step { before } else { sim.tick() };
        let step = step_records(action, began, sim.tick());
        sync(&mut sim);
        list(&mut sim, &[]);
        let mut records = sim.finish();
        records.faults.list.extend(step);
        let verdict = strict_verdict(&records, Lease);
        assert_eq!(verdict, expected, "{action}, {is_during_step}");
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

#[test]
fn a_put_that_keeps_its_lease_may_detach_the_key_only_while_it_is_applied() {
    for (is_complete, expected) in [(false, &[][..]), (true, &["lease-response keys"])] {
        let mut sim = after(&[(GRANT, End::Ok), (put_lease("k", "v", 7), End::Ok)]);
        let Request::Put(put) = put_lease("k", "w", 0) else {
            unreachable!()
        };
        let keep = Request::Put(checker::history::PutRequest {
            ignore_lease: true,
            ..put
        });
        sim.client(
            "m1",
            None,
            keep,
            ALL,
            if is_complete { End::Ok } else { End::Timeout },
        );
        sync(&mut sim);
        sync(&mut sim);
        left(&mut sim, 59, &[]);
        finds(sim, expected);
    }
}

#[test]
fn only_two_membership_changes_that_timed_out_reset_the_ttl_later() {
    let remove = Request::Cluster(checker::history::ClusterRequest::Remove { id: 9 });
    let wrong = &["lease-response ttl"][..];
    for (changes, seconds_before_grant, expected) in
        [(2, 0, &[][..]), (1, 0, wrong), (2, 11, wrong)]
    {
        let mut sim = after(&vec![(remove.clone(), End::Timeout); changes]);
        sim.now += seconds_before_grant * SECOND;
        sync(&mut sim);
        sim.client("m1", None, GRANT, ALL, End::Ok);
        sync(&mut sim);
        sim.now += 5 * SECOND;
        sync(&mut sim);
        left(&mut sim, 60, &[]);
        finds(sim, expected);
    }
}

#[test]
fn a_new_leader_continues_from_the_last_checkpoint() {
    const ON: &str = "--experimental-enable-lease-checkpoint";
    let wrong_fields =
        |release: &str, flag: &str, seconds, event: Option<(u64, Request, End)>, ttl| {
            let mut sim = after(&[(Request::LeaseGrant { id: 7, ttl: 1000 }, End::Ok)]);
            for second in 0..seconds {
                if let Some((_, request, end)) = event.clone().filter(|(at, ..)| *at == second) {
                    sim.client("m1", None, request, ALL, end);
                }
                sync(&mut sim);
                sim.now = sim.now.next_multiple_of(SECOND);
            }
            sim.term += 1;
            sync(&mut sim);
            let (header, keys) = (sim.header("m2"), Vec::new());
            let response = Response::LeaseTimeToLive {
                header,
                id: 7,
                ttl,
                granted_ttl: 1000,
                keys,
            };
            respond(
                &mut sim,
                Request::LeaseTimeToLive {
                    id: 7,
                    omit_keys: false,
                },
                response,
            );
            let records = sim.records();
            let mut run = Run::of(&records, About::default());
            run.conformance = checker::run::Conformance::full();
            (run.conformance.release, run.conformance.flags) = (release.into(), vec![flag.into()]);
            let findings = checker::checks::one(&run, Lease)
                .unwrap()
                .findings
                .into_iter();
            let fields = findings.filter_map(|finding| Some(finding.kind?.field));
            fields
                .filter(|field| field.ends_with("checkpoint"))
                .collect::<String>()
        };
    assert_eq!(wrong_fields("3.6.17", ON, 320, None, 999), "checkpoint");
    assert_eq!(
        wrong_fields("3.5.16", ON, 320, None, 999),
        "unpersisted_checkpoint"
    );
    assert_eq!(wrong_fields("3.6.17", ON, 320, None, 700), "");
    assert_eq!(wrong_fields("3.6.17", ON, 620, None, 700), "checkpoint");
    assert_eq!(wrong_fields("3.6.17", ON, 303, None, 999), "");
    assert_eq!(
        wrong_fields("3.6.17", &format!("{ON}=false"), 320, None, 999),
        ""
    );
    for event in [
        (310, RENEW, End::Ok),
        (5, RENEW, End::Timeout),
        (300, put_lease("k", "v", 0), End::Timeout),
    ] {
        assert_eq!(wrong_fields("3.6.17", ON, 320, Some(event), 999), "");
    }
}
