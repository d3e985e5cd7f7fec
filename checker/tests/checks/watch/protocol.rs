//! The form of watch messages, and the events that no response lists.

use super::*;
use crate::checks::strict_violations;

#[track_caller]
fn finds(script: &Script, expected: &[&str]) {
    assert_eq!(strict_violations(&script.records(), Watch), expected);
}

#[test]
fn a_watch_gets_the_deletes_of_expired_and_revoked_leases() {
    for is_revoked in [false, true] {
        for (revisions, start, expected) in [
            (&[2, 3, 4][..], 2, &[][..]),
            (&[2, 4], 2, &["reliable"]),
            (&[4], 3, &["resumable"]),
            (&[2], 2, &[]),
            (&[4], 4, &[]),
        ] {
            let mut script = Script::new();
            script.put_and_expire("k/1", 7);
            if is_revoked {
                script.answered(
                    Request::LeaseRevoke { id: 7 },
                    Response::LeaseRevoke { header: header(3) },
                );
            }
            script.put("k/2", "b");
            script.put("k/2", "c");
            if !is_revoked {
                script.read("k/1");
            }
            let events = revisions.iter().map(|at| message(&script.events(*at, *at)));
            let messages = [created(5)].into_iter().chain(events).collect();
            script.watch(since(start), messages);
            finds(&script, expected);
        }
    }
}

#[test]
fn an_outdated_header_at_creation_makes_no_earlier_event_due() {
    let mut script = Script::usual();
    let id = script.invoke(Request::Watch(since(0)));
    script.deliver(id, vec![created(0)]);
    script.put("k/1", "later");
    script.deliver(id, vec![message(&script.events(9, 9))]);
    finds(&script, &["watch-header created"]);
}

#[test]
fn each_field_of_a_message_is_judged() {
    type Edit = fn(&mut Vec<WatchResponse>);
    let edits: [(Edit, &[&str]); 14] = [
        (|_| {}, &[]),
        (|all| drop(all.remove(0)), &["not-created"]),
        (|all| all[0].header.revision = 7, &["watch-header created"]),
        (|all| all[1].header.revision = 8, &[]),
        (|all| all[1].header.revision = 7, &[]),
        (|all| all[1].fragment = true, &["watch-message"]),
        (|all| all[1].watch_id = -1, &["watch-message"]),
        (|all| all[1].compact_revision = 3, &["watch-message"]),
        (
            |all| all[1].cancel_reason = "why".into(),
            &["watch-message"],
        ),
        (
            |all| all[1].events[0].prev_kv = Some(Default::default()),
            &["watch-message"],
        ),
        (|all| all[2].events.reverse(), &["watch-message"]),
        (|all| all[3].canceled = false, &["watch-message"]),
        (|all| all[3].header.revision = 7, &["watch-header"]),
        (
            |all| all[3].meanwhile.taken_back = 0,
            &["canceled-without-cause"],
        ),
    ];
    for (edit, expected) in edits {
        let mut script = Script::usual();
        let mut canceled = progress(8);
        (canceled.canceled, canceled.meanwhile.taken_back) = (true, script.now);
        let mut messages = vec![
            created(8),
            message(&script.events(2, 6)),
            message(&script.events(8, 8)),
            canceled,
        ];
        edit(&mut messages);
        script.watch(since(2), messages);
        finds(&script, expected);
        // Imported histories and undeclared stores get no such finding.
        script.holds();
    }
}

#[test]
fn only_an_invalid_watch_is_rejected() {
    for (range_end, reason, expected) in [
        ("a", "mvcc: watcher range is empty", &[][..]),
        (
            "z",
            "mvcc: watcher range is empty",
            &["canceled-without-cause"],
        ),
        (
            "z",
            "etcdserver: permission denied",
            &["canceled-without-cause"],
        ),
    ] {
        let mut script = Script::usual();
        let rejected = WatchResponse {
            canceled: true,
            watch_id: -1,
            cancel_reason: reason.into(),
            ..created(8)
        };
        script.watch(
            WatchRequest {
                range_end: range_end.into(),
                ..since(0)
            },
            vec![rejected],
        );
        finds(&script, expected);
    }
}

#[test]
fn only_etcd_must_fill_a_batch_of_events() {
    let mut script = Script::new();
    script.put("k/1", "a");
    script.put("k/1", "b");
    let [mut first, second] = [2, 3].map(|at| message(&script.events(at, at)));
    first.header.revision = 3;
    script.watch(since(2), vec![created(3), first, second]);
    let records = script.records();
    for (release, violations) in [("", 0), ("3.7.4", 1)] {
        let mut run = checker::run::Run::of(&records, Default::default());
        run.conformance = checker::run::Conformance::full();
        run.conformance.records_watch_protocol = true;
        run.conformance.release = release.into();
        let report = checker::checks::one(&run, Watch).unwrap();
        assert_eq!(report.findings.len(), violations, "{release}");
    }
}
