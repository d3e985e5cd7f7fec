use crate::history::{FaultPhase, Request};

use super::NOTHING;
use super::script::{Connection, INVALID_TOKEN, NO_LEADER, Script, if_created_at, leased_put, put};

fn lock(script: &mut Script, client: Connection, lease: i64) -> i64 {
    let key = format!("mutex/{lease:x}");
    script.grant(client, lease);
    script.send(client, if_created_at(&key, 0, leased_put(&key, lease)))
}

/// Two clients of one process contend for a lock. The holder's lease expires, and the other takes over and writes.
/// Returns the former holder and the create revision of its key.
fn takeover(writes_while_waiting: bool) -> (Script, Connection, i64) {
    let mut script = Script::default();
    let (holder, rival) = (script.connect(1, "m1"), script.connect(1, "m2"));
    let locked_at = lock(&mut script, holder, 0xa1);
    script.send(holder, put("balance", "1"));
    lock(&mut script, rival, 0xb2);
    if writes_while_waiting {
        script.send(rival, put("balance", "0"));
    }
    script.wait(1_500);
    script.send(rival, Request::LeaseKeepAlive { id: 0xb2 });
    script.wait(1_000);
    script.expire(0xa1);
    script.send(rival, put("balance", "2"));
    (script, holder, locked_at)
}

#[test]
fn a_former_lock_holder_must_not_write_protected_keys() {
    let (mut script, holder, _) = takeover(false);
    script.disconnect(holder, false);
    let holder = script.connect(1, "m1");
    script.send(holder, put("balance", "3"));
    let report = script.report();
    let [finding] = &report.findings[..] else {
        panic!("{report:?}")
    };
    assert_eq!(
        finding.title,
        "A client wrote balance after its lease on the lock mutex/ had expired"
    );
    assert!(
        finding
            .detail
            .contains("held the lock, which deleted mutex/a1"),
        "{finding}"
    );
}

#[test]
fn another_former_holder_does_not_make_a_key_look_unprotected() {
    let (mut script, holder, _) = takeover(false);
    let rival = (2, "m2");
    script.send(holder, put("balance", "3"));
    // This write may explain the next revision too, so the rival's expiry is not proven.
    script.lose_request(rival, put("other", "1"));
    script.wait(2_500);
    script.expire(0xb2);
    script.send(rival, put("balance", "4"));
    assert_eq!(script.titles().len(), 1);
}

#[test]
fn fenced_and_unrelated_writes_after_an_expiry_are_correct() {
    let (mut script, holder, locked_at) = takeover(false);
    script.send(
        holder,
        if_created_at("mutex/a1", locked_at, put("balance", "3")),
    );
    script.send(holder, put("metrics", "1"));
    script.wait(10_000);
    assert_eq!(script.titles(), NOTHING);

    // Clients write this key whether or not they hold the lock.
    let (mut script, holder, _) = takeover(true);
    script.send(holder, put("balance", "3"));
    assert_eq!(script.titles(), NOTHING);
}

/// A service announces itself and renews its lease twice.
fn registered() -> (Script, Connection) {
    let mut script = Script::default();
    let service = script.connect(1, "m1");
    script.grant(service, 5);
    script.send(service, leased_put("nodes/east", 5));
    for _ in 0..2 {
        script.wait(600);
        script.send(service, Request::LeaseKeepAlive { id: 5 });
    }
    (script, service)
}

const UNREGISTERED: [&str; 1] = ["A lease expired, and its owner never put nodes/east again"];

/// A run without faults in which the service renews its lease for a while, and exits `idle_ms` after the last renewal.
fn service_baseline(idle_ms: u64) -> crate::harm::Baseline {
    let (mut script, service) = registered();
    for _ in 0..10 {
        script.wait(600);
        script.send(service, Request::LeaseKeepAlive { id: 5 });
    }
    script.wait(idle_ms);
    script.into_baseline()
}

#[test]
fn a_key_must_be_restored_only_if_the_program_keeps_it_without_faults() {
    let note = format!("Note: {}", UNREGISTERED[0]);
    for (baseline, expected) in [
        (service_baseline(0), UNREGISTERED[0]),
        (service_baseline(5_000), &note),
        (crate::harm::Baseline::default(), &note),
    ] {
        for grants_again in [false, true] {
            let (mut script, service) = registered();
            script.baseline = baseline.clone();
            script.lose_request(service, Request::LeaseKeepAlive { id: 5 });
            script.wait(2_500);
            script.expire(5);
            script.send(service, put("result", "done"));
            script.send(service, put("log", "done"));
            if grants_again {
                script.grant(service, 6);
            }
            script.wait(5_000);
            assert_eq!(script.titles(), [expected], "{grants_again}");
        }
    }
}

#[test]
fn a_service_that_learns_of_an_expiry_must_register_again() {
    let titles = |registers_again, run_ms| {
        let (mut script, service) = registered();
        script.lose_request(service, Request::LeaseKeepAlive { id: 5 });
        script.wait(2_500);
        script.expire(5);
        script.send(service, Request::LeaseKeepAlive { id: 5 });
        if registers_again {
            script.grant(service, 6);
            script.send(service, leased_put("nodes/east", 6));
        }
        script.wait(run_ms);
        script.titles()
    };
    assert_eq!(titles(false, 3_000), UNREGISTERED);
    assert_eq!(titles(false, 500), NOTHING);
    assert_eq!(titles(true, 3_000), NOTHING);
}

#[test]
fn an_expiry_just_before_the_exit_is_a_note() {
    let (mut script, service) = registered();
    script.baseline = service_baseline(0);
    script.lose_request(service, Request::LeaseKeepAlive { id: 5 });
    script.wait(2_500);
    script.expire(5);
    script.send(service, put("result", "done"));
    script.wait(100);
    assert_eq!(script.titles(), [format!("Note: {}", UNREGISTERED[0])]);
}

#[test]
fn a_note_suggests_a_longer_run_only_if_the_client_was_still_renewing() {
    for was_renewing in [true, false] {
        let (mut script, service) = registered();
        script.baseline = service_baseline(0);
        if was_renewing {
            script.lose_request(service, Request::LeaseKeepAlive { id: 5 });
        }
        script.wait(2_500);
        script.expire(5);
        script.send(service, put("result", "done"));
        script.wait(100);
        let detail = &script.report().notes[0].detail;
        assert_eq!(detail.contains("run longer"), was_renewing, "{detail}");
        assert_eq!(detail.contains("on purpose"), !was_renewing, "{detail}");
    }
}

#[test]
fn a_lease_may_expire_on_purpose_but_not_because_its_connection_broke() {
    let note = format!("Note: {}", UNREGISTERED[0]);
    for (breaks, idle_ms, expected) in [
        (true, 0, UNREGISTERED.to_vec()),
        (false, 0, vec![&note]),
        (false, 5_000, vec![]),
    ] {
        let (mut script, service) = registered();
        script.baseline = service_baseline(idle_ms);
        if breaks {
            script.disconnect(service, false);
        }
        script.wait(2_500);
        script.expire(5);
        let other = script.connect(2, "m2");
        script.send(other, put("other", "1"));
        script.wait(5_000);
        assert_eq!(script.titles(), expected);
    }
}

/// Cuts clients off silently until a lease has expired.
fn outage(script: &mut Script, lease: i64) {
    script.fault("expire_leases", "m1", FaultPhase::Begin);
    script.wait(2_500);
    script.expire(lease);
    script.fault("expire_leases", "m1", FaultPhase::End);
}

#[test]
fn the_number_of_renewals_before_an_outage_does_not_decide_the_finding() {
    for renewals in 0..4 {
        let mut script = Script::default();
        script.baseline = service_baseline(0);
        let service = script.connect(1, "m1");
        script.grant(service, 5);
        script.send(service, leased_put("nodes/east", 5));
        for _ in 0..renewals {
            script.wait(600);
            script.send(service, Request::LeaseKeepAlive { id: 5 });
        }
        outage(&mut script, 5);
        script.send(service, put("log", "1"));
        script.wait(5_000);
        assert_eq!(script.titles(), UNREGISTERED, "{renewals}");
    }
}

/// A service that usually stays registered has just learned that its lease expired.
fn unregistered() -> (Script, Connection) {
    let (mut script, service) = registered();
    script.baseline = service_baseline(0);
    outage(&mut script, 5);
    script.send(service, Request::LeaseKeepAlive { id: 5 });
    (script, service)
}

#[test]
fn a_service_gets_the_time_that_it_needed_before_and_that_of_a_further_outage() {
    let note = [format!("Note: {}", UNREGISTERED[0])];
    let (mut script, service) = unregistered();
    script.wait(4_000);
    script.grant(service, 6);
    script.send(service, leased_put("nodes/east", 6));
    outage(&mut script, 6);
    script.send(service, Request::LeaseKeepAlive { id: 6 });
    script.wait(3_000);
    assert_eq!(script.titles(), note);

    let (mut script, _) = unregistered();
    let other = script.connect(2, "m2");
    script.grant(other, 9);
    outage(&mut script, 9);
    script.wait(1_000);
    assert_eq!(script.titles(), note);
}

#[test]
fn a_failed_grant_is_not_a_recovery() {
    let titles = |error, attempts, run_ms| {
        let (mut script, service) = unregistered();
        for _ in 0..attempts {
            script.reject(service, Request::LeaseGrant { id: 0, ttl: 2 }, error);
            script.wait(1_000);
        }
        script.wait(run_ms);
        script.titles()
    };
    assert_eq!(titles(NO_LEADER, 1, 6_000), UNREGISTERED);
    assert_eq!(titles(INVALID_TOKEN, 7, 0), UNREGISTERED);
    assert_eq!(titles(NO_LEADER, 7, 0), NOTHING);
}

#[test]
fn a_client_must_not_keep_putting_with_a_dead_lease() {
    const REUSED: [&str; 1] = ["A client kept putting leader with a lease that no longer existed"];
    let titles = |puts, switches| {
        let mut script = Script::default();
        let candidate = script.connect(1, "m1");
        let campaign = |lease| if_created_at("leader", 0, leased_put("leader", lease));
        script.grant(candidate, 5);
        outage(&mut script, 5);
        script.grant(candidate, 6);
        for _ in 0..puts {
            script.reject(
                candidate,
                campaign(5),
                (5, "etcdserver: requested lease not found"),
            );
            script.wait(800);
        }
        if switches {
            script.send(candidate, campaign(6));
        }
        script.wait(5_000);
        script.titles()
    };
    assert_eq!(titles(5, false), REUSED);
    assert_eq!(titles(5, true), NOTHING);
    assert_eq!(titles(2, false), NOTHING);
}

#[test]
fn a_test_may_renew_once_before_an_outage_and_once_after_it() {
    let mut script = Script::default();
    let client = script.connect(1, "m1");
    script.grant(client, 5);
    script.send(client, leased_put("nodes/east", 5));
    script.send(client, Request::LeaseKeepAlive { id: 5 });
    script.disconnect(client, false);
    outage(&mut script, 5);
    let client = script.connect(1, "m1");
    script.send(client, put("log", "1"));
    script.send(client, Request::LeaseKeepAlive { id: 5 });
    script.wait(9_000);
    assert_eq!(script.titles(), NOTHING);
}
