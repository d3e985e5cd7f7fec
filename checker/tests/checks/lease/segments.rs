//! Leases that live across the segments of a long run.

use checker::history::{ClusterRequest, Record, Request, Response};
use checker::run::{About, Conformance};
use checker::verdict::Guarantee::Lease;
use checker::verdict::Verdict;
use testkit::cluster::{ALL, End, NO_LEASE, Sim, get, put, put_lease};
use testkit::{Extent, sweep};

use super::{GRANT, RENEW, REVOKE, SECOND, asked, left, respond};
use crate::checks::segmented::{agree, boundary, counted, problems, reports, reports_on};

/// Serves for some seconds, in segments of two seconds at whose end these leases exist.
fn serve(sim: &mut Sim, seconds: u64, leases: &[i64]) {
    for second in 1..=seconds {
        for member in ALL {
            sim.put(member, "k", "v");
        }
        sim.now += SECOND - 60_000_000;
        if second % 2 == 0 {
            let keys = sim.stores["m1"].keys.values().cloned().collect();
            let records = boundary(sim.tick(), sim.header("m1"), keys, leases);
            sim.observations.extend(records);
        }
    }
}

fn aged(seconds: u64) -> Sim {
    let mut sim = asked(&[(GRANT, End::Ok)]);
    serve(&mut sim, seconds, &[7]);
    sim
}

#[test]
fn an_old_lease_must_not_expire_early() {
    let mut rejected = aged(40);
    rejected.client("m2", None, REVOKE, ALL, End::Error(NO_LEASE));
    agree(&rejected.records(), Lease, &["ended-early"]);

    for (revokes, problems) in [(false, &["lease-missing"][..]), (true, &[])] {
        let mut sim = aged(4);
        if revokes {
            sim.client("m2", None, REVOKE, &[], End::Timeout);
        }
        serve(&mut sim, 10, &[7]);
        serve(&mut sim, 2, &[]);
        agree(&sim.records(), Lease, problems);
    }
}

#[test]
fn a_renewed_lease_lives_on_and_its_expiry_counts_once() {
    let mut sim = aged(2);
    for _ in 0..3 {
        serve(&mut sim, 40, &[7]);
        let header = sim.header("m2");
        respond(
            &mut sim,
            RENEW,
            Response::LeaseKeepAlive {
                header,
                id: 7,
                ttl: 60,
            },
        );
    }
    serve(&mut sim, 60, &[7]);
    serve(&mut sim, 6, &[]);
    let reports = agree(&sim.records(), Lease, &[]);
    assert_eq!(counted(&reports, "lease expiration"), [1, 0]);
}

#[test]
fn an_old_lease_must_expire_unless_a_renewal_timed_out() {
    for (renews, problems) in [(false, &["outlived"][..]), (true, &[])] {
        let mut sim = aged(2);
        if renews {
            sim.client("m2", None, RENEW, &[], End::Timeout);
        }
        serve(&mut sim, 70, &[7]);
        sim.client("m2", None, REVOKE, ALL, End::Ok);
        agree(&sim.records(), Lease, problems);
    }
}

#[test]
fn postponed_expiry_is_inconclusive_only_if_a_leader_outlasted_the_ttl() {
    for (term, expected) in [(62, &["inconclusive"][..]), (40, &[])] {
        let mut sim = aged(term);
        sim.term += 1;
        serve(&mut sim, term, &[7]);
        sim.client("m2", None, REVOKE, ALL, End::Ok);
        let reports = reports(&sim.records(), &About::default(), Lease);
        assert_eq!(problems(&reports), expected);
        assert_eq!(counted(&reports, "lease expiration"), [0, 1]);
    }
}

#[test]
fn a_revoked_lease_must_not_come_back_even_if_it_was_forgotten() {
    for (others, words) in [(0, "shown to be gone"), (1_100, "earlier segment")] {
        let mut sim = asked(&[(GRANT, End::Ok), (REVOKE, End::Ok)]);
        for id in 100..100 + others {
            sim.client(
                "m1",
                None,
                Request::LeaseGrant { id, ttl: 60 },
                ALL,
                End::Ok,
            );
            sim.client("m1", None, Request::LeaseRevoke { id }, ALL, End::Ok);
        }
        serve(&mut sim, 4, &[]);
        serve(&mut sim, 2, &[7]);
        let reports = agree(&sim.records(), Lease, &["phantom-lease"]);
        crate::checks::says(&reports[2], &[words]);
    }
    let mut late = asked(&[(GRANT, End::Timeout)]);
    serve(&mut late, 4, &[]);
    serve(&mut late, 2, &[7]);
    agree(&late.records(), Lease, &[]);
}

#[test]
fn keys_stay_attached_across_boundaries() {
    for (keys, problems) in [(&["a"][..], &[][..]), (&[], &["lease-response"])] {
        let mut sim = asked(&[(GRANT, End::Ok), (put_lease("a", "v", 7), End::Ok)]);
        serve(&mut sim, 5, &[7]);
        left(&mut sim, 54, keys);
        agree(&sim.records(), Lease, problems);
    }
}

#[test]
fn a_key_with_its_own_ttl_must_expire_in_a_later_segment() {
    let mut about = About::default();
    about.differences.expiry_by_key = true;
    for (seconds, expected) in [(60, &[][..]), (70, &["outlived"])] {
        let mut sim = asked(&[(GRANT, End::Ok), (put_lease("a", "v", 7), End::Ok)]);
        serve(&mut sim, seconds, &[7]);
        sim.client("m1", None, get("a"), ALL, End::Ok);
        assert_eq!(problems(&reports(&sim.records(), &about, Lease)), expected);
    }
}

fn a_checkpoint_of_an_earlier_segment_binds_a_new_leader_unless_a_request_timed_out(
    extent: Extent,
) {
    let mut store = Conformance::full();
    store.release = "3.6.17".into();
    store.flags = vec!["--experimental-enable-lease-checkpoint".into()];
    // The checkpoint is due after 300 s, and is certain several segments later.
    let cases = [
        (None, 999, &["lease-response"][..]),
        (None, 690, &[]),
        (Some((320, RENEW, &[][..])), 999, &[]),
        (Some((300, put("k", "slow"), ALL)), 999, &[]),
    ];
    for (event, ttl, expected) in extent.cases(cases, 4) {
        let mut sim = asked(&[(Request::LeaseGrant { id: 7, ttl: 1000 }, End::Ok)]);
        let seconds = event.as_ref().map_or(300, |(at, ..)| *at);
        serve(&mut sim, seconds, &[7]);
        if let Some((_, request, applied_on)) = event {
            sim.client("m2", None, request, applied_on, End::Timeout);
        }
        serve(&mut sim, 324 - seconds, &[7]);
        sim.term += 1;
        serve(&mut sim, 1, &[7]);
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
        let reports = reports_on(&store, &sim.records(), &About::default(), Lease);
        assert_eq!(problems(&reports), expected, "{:?}", reports.last());
    }
}
sweep!(a_checkpoint_of_an_earlier_segment_binds_a_new_leader_unless_a_request_timed_out);

#[test]
fn membership_changes_of_earlier_segments_reset_the_ttl_only_if_two_can_still_arrive() {
    let wrong = &["lease-response"][..];
    for (changes, seconds_before_grant, expected) in
        [(2, 2, &[][..]), (1, 2, wrong), (2, 14, wrong)]
    {
        let mut sim = Sim::new();
        for _ in 0..changes {
            serve(&mut sim, 2, &[]);
            let remove = Request::Cluster(ClusterRequest::Remove { id: 9 });
            sim.client("m1", None, remove, &[], End::Timeout);
        }
        serve(&mut sim, seconds_before_grant, &[]);
        sim.client("m1", None, GRANT, ALL, End::Ok);
        serve(&mut sim, 5, &[7]);
        left(&mut sim, 60, &[]);
        serve(&mut sim, 1, &[7]);
        agree(&sim.records(), Lease, expected);
    }
}

#[test]
fn a_renewal_in_flight_at_a_boundary_protects_the_lease() {
    for (end, problems) in [(End::Ok, true), (End::Timeout, false)] {
        let mut sim = aged(58);
        let renewal = sim.invoke("m1", None, RENEW);
        if let Some(Record::Invoke(invoke)) = sim.history.last_mut() {
            invoke.client = 2;
        }
        serve(&mut sim, 4, &[7]);
        serve(&mut sim, 2, &[]);
        sim.end(renewal, "m1", &RENEW, end);
        let reports = reports(&sim.records(), &About::default(), Lease);
        let mut verdicts = reports.iter().map(|report| report.verdict);
        assert_eq!(
            verdicts.any(|verdict| verdict == Verdict::Violated),
            problems,
            "{reports:#?}"
        );
    }
}
