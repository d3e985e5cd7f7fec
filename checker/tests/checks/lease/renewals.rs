//! Renewals that are in flight when a lease's old deadline passes.

use checker::history::{
    Event, EventKind, Record, Request, Response, WatchDelivery, WatchRequest, WatchResponse,
};
use checker::judge::{Options, judge};
use checker::run::{About, Recorded, Records, Run};
use checker::verdict::Guarantee::{Lease, Linearizable};
use checker::verdict::{FindingKind, Judgement, Verdict};
use testkit::builder::{
    Builder, Ends, delete, get, got, grant, granted, header, kv, put, put_at, put_lease, revoke,
    revoked,
};

use crate::checks::excuses::bug_after;

const MILLI: u64 = 1_000_000;

/// Lease 7 has a key and a TTL of 4 s. A renewal is in flight from 3 s to 5.5 s, and returns `ttl`.
fn renewed(ttl: i64) -> Builder {
    let mut history = Builder::default();
    history.op((0, 10), 1, grant(7, 4), granted(1, 7, 4));
    history.op((11, 20), 1, put_lease("a", "1", 7), put_at(2));
    renew(&mut history, (3_000, 5_500), ttl);
    history
}

fn renew(history: &mut Builder, time: (u64, u64), ttl: i64) {
    let header = header(2);
    let response = Response::LeaseKeepAlive { header, id: 7, ttl };
    history.op(
        time,
        1,
        Request::LeaseKeepAlive { id: 7 },
        Ends::Ok(response),
    );
}

/// Judges a history after a last read that lacks the key.
fn judged(mut history: Builder, last_revision: i64, options: &Options<'_>) -> Judgement {
    history.op((20_000, 20_010), 1, get("a"), got(last_revision, &[]));
    let recorded = Recorded {
        history: Records::whole(history.records),
        faults: Records::whole(Vec::new()),
        observations: Records::whole(Vec::new()),
        started_unix_ns: None,
    };
    judge(&mut Run::of(&recorded, About::default()), options)
}

/// The kinds of the lease check's violations.
fn violations(history: Builder, last_revision: i64) -> Vec<String> {
    let judgement = judged(history, last_revision, &Options::default());
    let check = |guarantee| {
        let mut checks = judgement.checks.iter();
        checks.find(|check| check.guarantee == guarantee).unwrap()
    };
    assert_eq!(check(Linearizable).verdict, Verdict::Holds);
    assert_ne!(check(Lease).verdict, Verdict::Inconclusive);
    let findings = check(Lease).findings.iter();
    findings
        .filter_map(|finding| Some(finding.kind.clone()?.what))
        .collect()
}

fn deliver_delete(history: &mut Builder, at: u64) {
    let request = WatchRequest {
        key: "a".into(),
        start_revision: 3,
        ..WatchRequest::default()
    };
    let id = history.op((30, 0), 1, Request::Watch(request), Ends::Unknown);
    let event = Event {
        kind: EventKind::Delete,
        kv: kv("a", "", 0, 3, 0),
        prev_kv: None,
    };
    let response = WatchResponse {
        header: header(3),
        events: vec![event],
        ..WatchResponse::default()
    };
    let at = at * MILLI;
    let delivery = WatchDelivery { id, at, response };
    history.records.push(Record::Watch(delivery));
}

#[test]
fn any_message_before_the_new_deadline_proves_an_early_expiry() {
    type AddMessage = fn(&mut Builder, u64);
    let evidence: [(AddMessage, i64); 3] = [
        (
            |history, at| _ = history.op((at - 5, at), 2, get("a"), got(3, &[])),
            3,
        ),
        (
            |history, at| _ = history.op((at - 5, at), 2, put("b", "1"), put_at(4)),
            4,
        ),
        (deliver_delete, 3),
    ];
    for (add, last_revision) in evidence {
        for (ttl, at, expected) in [
            (4, 4_500, &["ended-early"][..]),
            (4, 6_999, &["ended-early"]),
            (4, 7_000, &[]),
            (0, 4_500, &[]),
        ] {
            let mut history = renewed(ttl);
            add(&mut history, at);
            assert_eq!(
                violations(history, last_revision),
                expected,
                "{ttl} at {at}"
            );
        }
    }
}

#[test]
fn a_request_that_may_have_deleted_the_key_explains_its_loss() {
    for (request, sent, is_explained) in [
        (delete("a"), 4_000, true),
        (revoke(7), 4_000, true),
        (delete("b"), 4_000, false),
        (delete("a"), 6_500, false),
    ] {
        let mut history = renewed(4);
        history.op((sent, 0), 2, request, Ends::Unknown);
        history.op((6_000, 6_010), 2, get("a"), got(3, &[]));
        assert_eq!(violations(history, 3).is_empty(), is_explained);
    }
}

#[test]
fn a_renewal_does_not_protect_a_later_lease_with_its_id() {
    let mut history = Builder::default();
    history.op((0, 10), 1, grant(7, 60), granted(1, 7, 60));
    history.op((11, 20), 1, put_lease("a", "1", 7), put_at(2));
    renew(&mut history, (30, 40), 60);
    history.op((50, 60), 1, revoke(7), revoked(3));
    history.op((70, 80), 1, grant(7, 2), granted(3, 7, 2));
    history.op((90, 100), 1, put_lease("a", "2", 7), put_at(4));
    history.op((2_500, 2_510), 1, get("a"), got(5, &[]));
    assert_eq!(violations(history, 5), [""; 0]);
}

#[test]
fn a_lease_without_keys_is_protected_too() {
    for (ttl, expected) in [(4, &["ended-early"][..]), (0, &[])] {
        let mut history = Builder::default();
        history.op((0, 10), 1, grant(7, 4), granted(1, 7, 4));
        history.op((11, 20), 1, put("b", "1"), put_at(2));
        renew(&mut history, (3_000, 5_500), ttl);
        renew(&mut history, (4_500, 4_600), 0);
        assert_eq!(violations(history, 2), expected);
    }
}

#[test]
fn only_a_renewal_that_spans_the_deadline_is_the_known_race() {
    let bug = bug_after("renewed-at-deadline", FindingKind::EndedEarly, &[Lease]);
    let options = Options {
        bugs: vec![bug],
        ..Options::default()
    };
    let cases: [(&[(u64, u64)], _); 4] = [
        (&[(3_000, 5_500)], 0),
        (&[(4_500, 5_500)], 1),
        // The first renewal revived the lease, or was in time.
        (&[(3_000, 4_500), (5_000, 5_500)], 0),
        (&[(3_000, 3_500), (5_000, 5_500)], 1),
    ];
    for (renewals, new) in cases {
        let mut history = Builder::default();
        history.op((0, 10), 1, grant(7, 4), granted(1, 7, 4));
        history.op((11, 20), 1, put_lease("a", "1", 7), put_at(2));
        for renewal in renewals {
            renew(&mut history, *renewal, 4);
        }
        history.op((6_000, 6_010), 2, get("a"), got(3, &[]));
        let judgement = judged(history, 3, &options);
        assert_eq!(
            (judgement.new, judgement.known.len()),
            (new, 1 - new as usize)
        );
    }
}

#[test]
fn a_renewal_that_timed_out_long_before_the_deadline_is_not_the_known_race() {
    let bug = bug_after("renewed-at-deadline", FindingKind::EndedEarly, &[Lease]);
    let options = Options {
        bugs: vec![bug],
        ..Options::default()
    };
    for (timeout_at, new) in [(500, 1), (4_200, 0)] {
        let mut history = Builder::default();
        history.op((0, 10), 1, grant(7, 4), granted(1, 7, 4));
        history.op((11, 20), 1, put("b", "1"), put_at(2));
        let renewal = Request::LeaseKeepAlive { id: 7 };
        history.op(
            (100, timeout_at),
            3,
            renewal,
            Ends::Error(14, "etcdserver: request timed out"),
        );
        renew(&mut history, (3_000, 3_100), 4);
        renew(&mut history, (6_000, 6_010), 0);
        assert_eq!(judged(history, 2, &options).new, new, "{timeout_at}");
    }
}
