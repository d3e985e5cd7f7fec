//! Short histories, one for each thing that a declaration allows or must still forbid. Times are in milliseconds.

use checker::history::*;
use checker::known::Signature;
use checker::run::Recorded;
use checker::verdict::Guarantee::{self, Durable, Lease, Linearizable, Watch};
use checker::verdict::Verdict;
use testkit::builder::*;

use super::{BY_KEY, GAPS, INITIAL, check, judge, recorded};

const MILLI: u64 = 1_000_000;

/// The kinds of the violations of a guarantee, in order. Panics unless it holds or is violated.
#[track_caller]
fn kinds(recorded: &Recorded, without: &[&str], guarantee: Guarantee) -> Vec<String> {
    let report = check(recorded, without, guarantee);
    assert!(
        matches!(report.verdict, Verdict::Holds | Verdict::Violated),
        "{report:#?}"
    );
    let findings = report.findings.into_iter();
    findings
        .filter_map(|finding| Some(finding.kind?.what))
        .collect()
}

#[track_caller]
fn assert_holds(recorded: &Recorded, without: &[&str], guarantee: Guarantee) {
    let report = check(recorded, without, guarantee);
    assert_eq!(report.verdict, Verdict::Holds, "{report:#?}");
}

/// Adds a watch of `k/` from revision 2 with these messages: time, header revision and event.
fn watch(history: &mut Builder, messages: Vec<(u64, i64, Option<Event>)>) {
    let request = Request::Watch(WatchRequest {
        key: "k/".into(),
        range_end: "k0".into(),
        start_revision: 2,
        ..WatchRequest::default()
    });
    let id = history.op((0, 0), 1, request, Unknown);
    for (at, revision, event) in messages {
        let response = WatchResponse {
            header: header(revision),
            events: Vec::from_iter(event),
            ..WatchResponse::default()
        };
        let at = at * MILLI;
        history
            .records
            .push(Record::Watch(WatchDelivery { id, at, response }));
    }
}

fn event(at: u64, kind: EventKind, kv: KeyValue) -> (u64, i64, Option<Event>) {
    (
        at,
        kv.mod_revision,
        Some(Event {
            kind,
            kv,
            prev_kv: None,
        }),
    )
}

/// Adds a read by the harness.
fn observe(recorded: &mut Recorded, at: u64, purpose: Purpose, request: Request, end: Ends) {
    let Ends::Ok(response) = end else {
        panic!("the harness's read must succeed")
    };
    let observations = &mut recorded.observations.list;
    if observations.is_empty() {
        let members = vec![MemberInfo {
            name: "m1".into(),
            id: 1,
            learner: false,
            version: String::new(),
        }];
        observations.push(ObservationRecord::Membership { at: 0, members });
    }
    observations.push(ObservationRecord::Asked(Asked {
        id: observations.len() as u64,
        at: at * MILLI,
        until: (at + 1) * MILLI,
        purpose,
        round: 0,
        member: "m1".into(),
        user: None,
        request,
        outcome: Outcome::Ok { response },
    }));
}

/// Puts `k/a` at revision 3, `k/b` at 7 and `k/a` again at 40. Returns the three key-values.
fn puts_with_gaps() -> (Builder, [KeyValue; 3]) {
    let mut history = Builder::default();
    history.op((10, 11), 1, put("k/a", "1"), put_at(3));
    history.op((20, 21), 1, put("k/b", "2"), put_at(7));
    history.op((30, 35), 1, put("k/a", "3"), put_at(40));
    let kvs = [
        kv("k/a", "1", 3, 3, 1),
        kv("k/b", "2", 7, 7, 1),
        kv("k/a", "3", 3, 40, 2),
    ];
    (history, kvs)
}

#[test]
fn gaps_and_revisions_of_grants_are_violations_unless_declared() {
    let (mut history, [_, b, a]) = puts_with_gaps();
    history.op((40, 41), 1, grant(9, 60), granted(41, 9, 60));
    history.op((50, 51), 1, list("k/"), got(43, &[a, b]));
    let records = recorded(history.records);
    assert_holds(&records, &[GAPS], Linearizable);
    assert_eq!(kinds(&records, &[], Linearizable)[0], "phantom-revision");
}

#[test]
fn responses_that_follow_from_a_partial_delete_are_neither_blamed_nor_passed() {
    let (mut history, [_, b, _]) = puts_with_gaps();
    let prefix = DeleteRequest {
        key: "k/".into(),
        range_end: "k0".into(),
        ..DeleteRequest::default()
    };
    history.op((40, 41), 1, Request::Delete(prefix), deleted(41, 1));
    history.op((50, 51), 2, list("k/"), got(41, &[b]));
    history.op((60, 61), 3, get("k/a"), got(41, &[]));
    let records = recorded(history.records.clone());
    for without in [&[GAPS][..], &[GAPS, BY_KEY]] {
        assert_eq!(kinds(&records, without, Linearizable), ["deleted"]);
        assert_eq!(
            check(&records, without, Linearizable).rest,
            Some(Verdict::Inconclusive)
        );
    }

    // An unrelated violation is still reported.
    history.op((70, 71), 1, put("x", "4"), put_at(42));
    history.op((80, 81), 2, get("x"), got(41, &[]));
    assert_eq!(
        kinds(&recorded(history.records), &[GAPS], Linearizable),
        ["inversion", "deleted"]
    );
}

#[test]
fn a_write_without_a_response_can_fill_any_gap() {
    let (mut history, [_, _, a]) = puts_with_gaps();
    history.op((22, 23), 2, delete("k/b"), Unknown);
    history.op((50, 51), 1, list("k/"), got(40, &[a]));
    assert_holds(&recorded(history.records), &[GAPS], Linearizable);
}

#[test]
fn a_read_that_lacks_a_write_has_one_signature_whatever_the_write_was() {
    let signature = Signature {
        what: vec!["lost-write".into()],
        ..Signature::default()
    };
    for (request, response) in [(delete("k/a"), deleted(3, 1)), (put("k/a", "2"), put_at(3))] {
        let mut history = Builder::default();
        history.op((0, 10), 1, put("k/a", "1"), put_at(2));
        history.op((20, 40), 1, request, response);
        history.op((21, 30), 3, put("k/b", "1"), put_at(4));
        history.op((31, 39), 2, get("k/a"), got(4, &[kv("k/a", "1", 2, 2, 1)]));
        let findings = check(&recorded(history.records), &[GAPS], Linearizable).findings;
        assert_eq!(findings.len(), 1, "{findings:#?}");
        assert!(signature.describes(&findings[0]), "{findings:#?}");
    }
}

#[test]
fn outdated_responses_have_kinds_by_harm_and_a_stale_list_comes_first() {
    let (mut history, [old, b, _]) = puts_with_gaps();
    history.op(
        (31, 34),
        2,
        swap("k/a", 1, "4"),
        not_swapped(42, std::slice::from_ref(&old)),
    );
    history.op((31, 34), 3, get("k/a"), got(41, std::slice::from_ref(&old)));
    history.op((31, 34), 4, list("k/"), got(40, &[old, b]));
    let records = recorded(history.records);
    assert_eq!(
        kinds(&records, &[GAPS], Linearizable),
        ["stale-list", "lost-write", "stale-txn"]
    );

    let released = Signature {
        what: vec!["lost-write".into()],
        ..Signature::default()
    };
    let findings = check(&records, &[GAPS], Linearizable).findings;
    let matches = |signature: &Signature| {
        Vec::from_iter(findings.iter().map(|finding| signature.describes(finding)))
    };
    assert_eq!(matches(&released), [true, true, true]);
    assert_eq!(matches(&released.for_minor_bug()), [false, false, true]);
}

#[test]
fn a_list_that_lacks_a_new_key_at_a_skipped_revision_is_stale() {
    let (mut history, [_, _, a]) = puts_with_gaps();
    history.op((50, 51), 1, list("k/"), got(44, &[a]));
    assert_eq!(
        kinds(&recorded(history.records), &[GAPS], Linearizable),
        ["stale-list"]
    );
}

#[test]
fn an_outdated_response_does_not_rule_out_a_write_without_a_response() {
    let (history, [_, b, a]) = puts_with_gaps();
    let new_b = kv("k/b", "new", 7, 41, 2);
    for (write, listed) in [
        (delete("k/b"), vec![a.clone()]),
        (put("k/b", "new"), vec![a, new_b]),
    ] {
        let mut history = history.clone();
        history.op((40, 41), 2, write, Unknown);
        history.op((41, 44), 1, put("other", "1"), put_at(42));
        history.op(
            (42, 45),
            3,
            swap("k/b", 1, "5"),
            not_swapped(42, std::slice::from_ref(&b)),
        );
        history.op((46, 47), 1, put("other", "2"), put_at(43));
        history.op((50, 51), 1, list("k/"), got(43, &listed));
        history.op((52, 53), 2, list("k/"), got(43, &listed));
        let records = recorded(history.records);
        assert_eq!(kinds(&records, &[GAPS], Linearizable), ["stale-txn"]);
        assert_eq!(
            check(&records, &[GAPS], Linearizable).rest,
            Some(Verdict::Holds)
        );
    }
}

#[test]
fn watches_are_checked_across_gaps() {
    let (history, [first, b, a]) = puts_with_gaps();
    let [first, b, a] =
        [(12, first), (22, b), (36, a)].map(|(at, kv)| event(at, EventKind::Put, kv));
    let invented = event(25, EventKind::Delete, kv("k/b", "", 0, 9, 0));
    for (messages, expected) in [
        (
            vec![first.clone(), b.clone(), (25, 30, None), a.clone()],
            &[][..],
        ),
        (vec![first.clone(), a.clone()], &["reliable"]),
        (
            vec![first.clone(), b.clone(), invented, a.clone()],
            &["reliable"],
        ),
        (
            vec![first, b, (23, 5, None), (33, 40, None), a],
            &["bookmarkable", "late-progress"],
        ),
    ] {
        let mut history = history.clone();
        watch(&mut history, messages);
        assert_eq!(kinds(&recorded(history.records), &[GAPS], Watch), expected);
    }
}

#[test]
fn a_write_that_returns_a_wrong_revision_is_blamed_and_nothing_else() {
    let (mut history, [first, b, a]) = puts_with_gaps();
    let c = kv("k/c", "4", 45, 45, 1);
    history.op((40, 45), 2, put("k/c", "4"), put_at(41));
    history.op((41, 42), 1, list("k/"), got(43, &[a.clone(), b.clone()]));
    watch(
        &mut history,
        [first, b, a, c]
            .map(|kv| event(50, EventKind::Put, kv))
            .into(),
    );
    let records = recorded(history.records);
    assert_eq!(kinds(&records, &[GAPS], Linearizable), ["write-revision"]);
    assert_eq!(
        check(&records, &[GAPS], Linearizable).rest,
        Some(Verdict::Holds)
    );
    assert_holds(&records, &[GAPS], Watch);
}

#[test]
fn previous_key_values_may_lack_versions_if_others_do() {
    for (value, is_correct) in [("1", true), ("other", false)] {
        let mut history = Builder::default();
        history.op((1, 2), 1, put("k", "1"), put_at(2));
        history.op(
            (3, 4),
            1,
            put_prev("k", "2"),
            put_at_prev(3, kv("k", value, 2, 2, 0)),
        );
        let options = checker::linearizable::Options {
            partial: true,
            ..Default::default()
        };
        let (report, _) = checker::linearizable::report(&history.records, &[], &options);
        assert_eq!(report.verdict == Verdict::Holds, is_correct, "{report:#?}");
    }
}

/// Grants lease 2 twice, as kine does, and puts one key after each grant: at 0 ms and at 1,000 ms.
fn leased_keys() -> (Builder, [KeyValue; 2]) {
    let mut history = Builder::default();
    for (at, key, revision) in [(0, "k/a", 2), (1_000, "k/b", 3)] {
        history.op((at, at + 1), 1, grant(0, 2), granted(0, 2, 2));
        history.op(
            (at + 2, at + 3),
            1,
            put_lease(key, "v", 2),
            put_at(revision),
        );
    }
    (
        history,
        [kv("k/a", "v", 2, 2, 1), kv("k/b", "v", 3, 3, 1)].map(|kv| leased(kv, 2)),
    )
}

#[test]
fn a_key_lasts_for_the_ttl_of_the_last_grant_before_its_put() {
    for (expires_at, is_early) in [(3_100, false), (2_500, true)] {
        let (mut history, [a, b]) = leased_keys();
        history.op(
            (2_200, 2_201),
            1,
            list("k/"),
            got(4, std::slice::from_ref(&b)),
        );
        history.op((expires_at, expires_at + 1), 1, list("k/"), got(5, &[]));
        let messages = vec![
            event(4, EventKind::Put, a),
            event(1_004, EventKind::Put, b),
            event(2_100, EventKind::Delete, kv("k/a", "", 0, 4, 0)),
            event(expires_at, EventKind::Delete, kv("k/b", "", 0, 5, 0)),
        ];
        watch(&mut history, messages);
        let records = recorded(history.records);
        assert_holds(&records, &[BY_KEY], Watch);
        assert_eq!(
            kinds(&records, &[BY_KEY], Lease),
            Vec::from_iter(is_early.then_some("ended-early"))
        );
        assert_eq!(
            kinds(&records, &[BY_KEY], Linearizable).len(),
            usize::from(is_early)
        );
    }
}

#[test]
fn an_expired_key_does_not_come_back() {
    let (mut history, [a, b]) = leased_keys();
    history.op(
        (4_000, 4_001),
        1,
        list("k/"),
        got(4, std::slice::from_ref(&b)),
    );
    history.op((4_010, 4_011), 1, list("k/"), got(5, &[a, b]));
    assert_eq!(
        kinds(&recorded(history.records), &[BY_KEY, GAPS], Linearizable),
        ["stale-list"]
    );
}

#[test]
fn a_key_must_expire_unless_the_store_is_busy_expiring_others() {
    for (step, expected) in [(1, &["outlived"][..]), (2, &[])] {
        let (mut history, [a, _]) = leased_keys();
        for second in 2..15 {
            let (at, revision) = (1_000 * second as u64, 3 + step * (second - 1));
            history.op(
                (at, at + 1),
                1,
                put("other", &format!("{second}")),
                put_at(revision),
            );
            history.op(
                (at + 2, at + 3),
                1,
                get("k/a"),
                got(revision, std::slice::from_ref(&a)),
            );
        }
        assert_eq!(
            kinds(&recorded(history.records), &[BY_KEY], Lease),
            expected
        );
    }
}

#[test]
fn existing_keys_keep_their_past_and_are_checked_from_then_on() {
    for start in [9, 5_000_000_000] {
        let (old, kept) = (kv("k/a", "old", 4, 8, 3), kv("k/b", "kept", 2, 2, 1));
        let new = kv("k/a", "new", 4, start + 1, 4);
        let mut history = Builder::default();
        history.op((10, 11), 1, put("k/a", "new"), put_at(start + 1));
        history.op((12, 13), 1, get_at("k/a", 5), is_compacted());
        history.op(
            (14, 15),
            1,
            get_at("k/a", 7),
            got(start + 1, &[kv("k/a", "older", 4, 6, 2)]),
        );
        history.op(
            (16, 17),
            1,
            get("health"),
            got(start + 1, &[kv("health", "true", 3, 3, 1)]),
        );
        let finish = |keys: &[KeyValue]| {
            let mut records = recorded(history.records.clone());
            observe(
                &mut records,
                0,
                Purpose::Setup,
                list("k/"),
                got(start, &[old.clone(), kept.clone()]),
            );
            observe(
                &mut records,
                20,
                Purpose::ConvergenceContent,
                list("k/"),
                got(start + 1, keys),
            );
            records
        };
        let sound = finish(&[new.clone(), kept.clone()]);
        assert_holds(&sound, &[INITIAL], Linearizable);
        assert_holds(&sound, &[INITIAL], Durable);
        assert_eq!(
            kinds(&finish(&[new]), &[INITIAL], Linearizable),
            ["stale-list"]
        );
        assert_eq!(
            kinds(&finish(&[old.clone(), kept.clone()]), &[INITIAL], Durable),
            ["lost"]
        );
    }
}

#[test]
fn final_reads_of_several_prefixes_are_combined() {
    let mut history = Builder::default();
    history.op((1, 2), 1, put("a/1", "x"), put_at(2));
    history.op((3, 4), 1, put("b/1", "y"), put_at(9));
    let finish = |of_a: &[KeyValue]| {
        let mut records = recorded(history.records.clone());
        let purpose = Purpose::ConvergenceContent;
        observe(&mut records, 10, purpose, list("a/"), got(9, of_a));
        observe(
            &mut records,
            12,
            purpose,
            list("b/"),
            got(9, &[kv("b/1", "y", 9, 9, 1)]),
        );
        records
    };
    let sound = check(&finish(&[kv("a/1", "x", 2, 2, 1)]), &[GAPS], Durable);
    assert_eq!(
        (sound.verdict, sound.coverage.judged[0].count),
        (Verdict::Holds, 2)
    );
    assert_eq!(kinds(&finish(&[]), &[GAPS], Durable), ["lost"]);
}

#[test]
fn a_missing_prev_kv_in_a_transaction_is_never_blamed_on_a_watch() {
    let mut update = swap("k/a", 2, "2");
    if let Request::Txn(txn) = &mut update
        && let TxnOp::Put(put) = &mut txn.success[0]
    {
        put.prev_kv = true;
    }
    let mut history = Builder::default();
    history.op((1, 2), 1, put("k/a", "1"), put_at(2));
    history.op((3, 4), 1, update, swapped(3));
    let versions = [kv("k/a", "1", 2, 2, 1), kv("k/a", "2", 2, 3, 2)];
    watch(
        &mut history,
        versions.map(|kv| event(5, EventKind::Put, kv)).into(),
    );
    let records = recorded(history.records);
    assert_eq!(kinds(&records, &[], Linearizable), ["previous"]);
    assert_holds(&records, &["txn-prev-kv"], Linearizable);
    // The watch check alone has no excluded responses to rely on.
    let run = checker::run::Run::of(&records, Default::default());
    assert_eq!(
        checker::checks::one(&run, Watch).unwrap().verdict,
        Verdict::Holds
    );
}

#[test]
fn requests_that_are_not_implemented_are_counted() {
    let mut history = Builder::default();
    history.op((1, 2), 1, put("k", "v"), put_at(2));
    history.op((3, 4), 1, compact(2), Error(12, "no such method"));
    history.op((5, 6), 1, revoke(1), Error(2, "revoking is not supported"));
    history.op(
        (7, 8),
        1,
        get("k"),
        Error(14, "etcdserver: rpc not supported for learner"),
    );
    let judgement = judge(recorded(history.records), &[]);
    let summary = &judgement.checks[0].summary;
    let expected = "not judged: 1 compact request (not implemented by the store), 1 lease_revoke request (not implemented by the store)";
    assert!(summary.ends_with(expected), "{summary}");
}
