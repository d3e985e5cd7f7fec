//! For each kind of violation, a history that has it and a similar history that does not.

use checker::history::*;
use checker::linearizable::{Options, Outcome, Rest, report};
use checker::verdict::Verdict;

use testkit::builder::*;

#[test]
fn empty_history_holds() {
    Builder::default().holds();
}

#[test]
fn two_writes_at_one_revision_are_a_violation() {
    let mut ok = Builder::default();
    ok.op((0, 10), 1, put("a", "1"), put_at(2));
    let mut bad = ok.clone();
    ok.op((5, 15), 2, put("b", "2"), put_at(3));
    ok.holds();
    bad.op((5, 15), 2, put("b", "2"), put_at(2));
    let finding = bad.violated();
    assert_eq!(finding.operations, [1, 2]);
    assert_eq!(finding.members, ["m1", "m2"]);
    assert_eq!(finding.revisions, [2]);
    assert_eq!(finding.keys, ["a", "b"]);
    assert!(finding.title.contains("revision 2"), "{finding:?}");
}

#[test]
fn stale_read_is_a_violation() {
    let mut ok = Builder::default();
    ok.op((0, 10), 1, put("a", "1"), put_at(2));
    ok.op((11, 20), 1, put("a", "2"), put_at(3));
    let mut bad = ok.clone();
    ok.op((20, 30), 2, get("a"), got(2, &[kv("a", "1", 2, 2, 1)]));
    ok.holds();
    bad.op((21, 30), 2, get("a"), got(2, &[kv("a", "1", 2, 2, 1)]));
    let finding = bad.violated();
    assert_eq!(finding.operations, [2, 3]);
    assert!(finding.title.starts_with("stale read"), "{finding:?}");
}

#[test]
fn read_of_a_value_never_written_is_a_violation() {
    let mut bad = Builder::default();
    bad.op((0, 10), 1, put("a", "1"), put_at(2));
    bad.op((11, 20), 2, get("a"), got(3, &[kv("a", "x", 2, 3, 2)]));
    let finding = bad.violated();
    assert!(finding.title.contains("no request wrote"), "{finding:?}");
    let mut ok = bad.clone();
    ok.op((11, 0), 1, put("a", "x"), Unknown);
    ok.holds();
}

#[test]
fn lost_write_is_a_violation() {
    let mut bad = Builder::default();
    bad.op((0, 10), 1, put("a", "1"), put_at(2));
    bad.op((11, 20), 2, put("a", "2"), put_at(3));
    let mut ok = bad.clone();
    bad.op((21, 30), 2, get("a"), got(3, &[kv("a", "1", 2, 2, 1)]));
    let finding = bad.violated();
    assert_eq!(finding.operations, [2, 3]);
    assert_eq!(finding.kind.unwrap().what, "lost-write");
    ok.op((21, 30), 2, get("a"), got(3, &[kv("a", "2", 2, 3, 2)]));
    ok.holds();
}

#[test]
fn the_wrong_key_is_the_first_of_a_finding() {
    let mut bad = Builder::default();
    bad.op((0, 10), 1, put("k/a", "1"), put_at(2));
    bad.op(
        (11, 20),
        2,
        list("k/"),
        got(2, &[kv("k/a", "1", 2, 2, 1), kv("k/c", "x", 2, 2, 1)]),
    );
    assert_eq!(bad.violated().keys[0], "k/c");
}

#[test]
fn revision_that_no_write_produced_is_a_violation() {
    let mut bad = Builder::default();
    bad.op((0, 10), 1, put("a", "1"), put_at(2));
    bad.op((11, 20), 2, put("b", "2"), put_at(4));
    let finding = bad.violated();
    assert!(
        finding
            .title
            .contains("no operation can have made revision 3"),
        "{finding:?}"
    );
    let mut late = bad.clone();
    late.op((21, 0), 1, put("c", "3"), Unknown);
    late.violated();
    let mut ok = bad.clone();
    ok.op((20, 0), 1, put("c", "3"), Unknown);
    ok.holds();
}

#[test]
fn unknown_delete_of_a_missing_key_cannot_explain_a_revision() {
    let mut bad = Builder::default();
    bad.op((0, 10), 1, put("a", "1"), put_at(2));
    bad.op((0, 0), 1, delete("b"), Unknown);
    let mut ok = bad.clone();
    bad.op((11, 20), 2, put("a", "2"), put_at(4));
    bad.violated();
    ok.op((11, 20), 2, put("a", "2"), put_at(3));
    ok.holds();
}

#[test]
fn a_wrong_branch_is_explained_by_the_state_before_the_transaction() {
    let mut history = Builder::default();
    history.op((0, 10), 1, put("a", "1"), put_at(2));
    history.op((11, 20), 1, put("b", "2"), put_at(3));
    let explain = |history: &Builder, request, revision| {
        let mut history = history.clone();
        history.op((41, 50), 2, request, swapped(revision));
        history.violated().rule().to_owned()
    };

    // The failure branch would delete the key that decides the comparison.
    let Request::Txn(mut txn) = swap("a", 2, "3") else {
        unreachable!()
    };
    txn.compare[0].range_end = "c".into();
    txn.failure = vec![TxnOp::Delete(DeleteRequest {
        key: "b".into(),
        ..Default::default()
    })];
    let rule = explain(&history, Request::Txn(txn), 4);
    assert!(
        rule.contains(r#"= 2 is false, since b = "2" (mod revision 3"#),
        "{rule}"
    );

    history.op((21, 30), 1, delete("a"), Unknown);
    assert_eq!(
        explain(&history, swap("a", 2, "3"), 5),
        "The transaction had to take the failure branch. At revision 4, mod(a) = 2 is false, since no such key exists."
    );
}

#[test]
fn wrong_transaction_branch_is_a_violation() {
    let mut bad = Builder::default();
    bad.op((0, 10), 1, put("a", "1"), put_at(2));
    let mut ok = bad.clone();
    bad.op((11, 20), 2, swap("a", 7, "2"), swapped(3));
    let finding = bad.violated();
    assert!(finding.title.starts_with("wrong branch"), "{finding:?}");
    assert_eq!(finding.kind.unwrap().options, [""; 0]);
    let mut failed = ok.clone();
    let current = kv("a", "1", 2, 2, 1);
    failed.op((11, 20), 2, swap("a", 2, "2"), not_swapped(2, &[current]));
    assert_eq!(failed.violated().kind.unwrap().options, ["failure_branch"]);
    ok.op((11, 20), 2, swap("a", 2, "2"), swapped(3));
    ok.op(
        (21, 30),
        2,
        swap("a", 2, "3"),
        not_swapped(3, &[kv("a", "2", 2, 3, 2)]),
    );
    ok.holds();
}

#[test]
fn wrong_prev_kv_is_a_violation() {
    let mut bad = Builder::default();
    bad.op((0, 10), 1, put("a", "1"), put_at(2));
    bad.op((0, 10), 1, put("b", "1"), put_at(3));
    let mut ok = bad.clone();
    bad.op(
        (11, 20),
        2,
        put_prev("a", "2"),
        put_at_prev(4, kv("a", "1", 2, 2, 2)),
    );
    let finding = bad.violated();
    assert!(finding.title.starts_with("wrong previous"), "{finding:?}");
    ok.op(
        (11, 20),
        2,
        put_prev("a", "2"),
        put_at_prev(4, kv("a", "1", 2, 2, 1)),
    );
    ok.holds();
}

#[test]
fn wrong_delete_count_is_a_violation() {
    let mut bad = Builder::default();
    bad.op((0, 10), 1, put("a", "1"), put_at(2));
    let mut ok = bad.clone();
    bad.op((11, 20), 2, delete("a"), deleted(3, 2));
    let finding = bad.violated();
    assert!(finding.title.contains("count"), "{finding:?}");
    ok.op((11, 20), 2, delete("a"), deleted(3, 1));
    ok.op((21, 30), 2, delete("a"), deleted(3, 0));
    ok.op((21, 30), 2, list("a"), got(3, &[]));
    ok.holds();
}

/// Revision 0 holds no data, so compacting it again may succeed or fail as already compacted.
#[test]
fn repeated_compaction_at_revision_0_may_succeed_or_fail() {
    for second in [compacted(1), is_compacted()] {
        let mut ok = Builder::default();
        ok.op((1, 10), 1, compact(0), compacted(1));
        ok.op((11, 20), 1, compact(0), second);
        ok.holds();
    }
}

#[test]
fn reads_at_past_revisions_must_respect_compaction() {
    let mut base = Builder::default();
    base.op((0, 10), 1, put("a", "1"), put_at(2));
    base.op((11, 20), 1, put("a", "2"), put_at(3));
    base.op((21, 30), 1, compact(3), compacted(3));
    let old = [kv("a", "1", 2, 2, 1)];
    let mut ok = base.clone();
    ok.op((25, 40), 1, get_at("a", 2), got(3, &old));
    ok.op((31, 40), 1, get_at("a", 2), is_compacted());
    ok.op(
        (31, 40),
        1,
        get_at("a", 3),
        got(3, &[kv("a", "2", 2, 3, 2)]),
    );
    ok.op((31, 40), 1, compact(3), is_compacted());
    ok.op((31, 40), 1, compact(4), is_future());
    ok.op((31, 40), 1, get_at("a", 4), is_future());
    ok.holds();
    let mut bad = base.clone();
    bad.op((31, 40), 1, get_at("a", 2), got(3, &old));
    bad.violated();
    let mut bad = base.clone();
    bad.op((31, 40), 1, get_at("a", 3), is_compacted());
    bad.violated();
    let mut ok = bad.clone();
    ok.op((50, 60), 1, put("a", "3"), put_at(4));
    ok.op((40, 0), 1, compact(4), Unknown);
    ok.violated();
    ok.op((40, 0), 1, put("b", "3"), Unknown);
    let mut bad = base.clone();
    bad.op((31, 40), 1, get_at("a", 3), is_future());
    bad.violated();
    let mut bad = base.clone();
    bad.op((31, 40), 1, compact(2), compacted(3));
    bad.violated();
    let mut bad = base;
    bad.op((31, 40), 1, compact(3), compacted(3));
    bad.violated();
}

#[test]
fn lease_revocation_and_expiry_delete_attached_keys_atomically() {
    let mut base = Builder::default();
    base.op((0, 10), 1, grant(7, 5), granted(1, 7, 5));
    base.op((11, 20), 1, put_lease("a", "1", 7), put_at(2));
    base.op((11, 20), 1, put_lease("b", "1", 7), put_at(3));
    let mut ok = base.clone();
    ok.op((21, 30), 2, revoke(7), revoked(4));
    ok.op((31, 40), 2, list("a"), got(4, &[]));
    ok.holds();
    let mut bad = base.clone();
    bad.op((21, 30), 2, revoke(7), revoked(3));
    bad.violated();
    let mut bad = base.clone();
    bad.op((21, 30), 2, revoke(8), revoked(3));
    bad.violated();
    let mut early = base.clone();
    early.op((21, 4_999), 2, list("a"), got(4, &[]));
    early.violated();
    let mut expired = base.clone();
    expired.op((21, 5_000), 2, list("a"), got(4, &[]));
    expired.holds();
    let mut half = base.clone();
    half.op((21, 5_000), 2, list("a"), got(4, &[]));
    half.op(
        (21, 5_000),
        2,
        list("b"),
        got(4, &[leased(kv("b", "1", 3, 3, 1), 7)]),
    );
    half.violated();
    let mut unknown = base;
    unknown.op((21, 0), 2, revoke(7), Unknown);
    unknown.op((31, 40), 2, list("a"), got(4, &[]));
    unknown.holds();
}

#[test]
fn put_with_a_lease_needs_an_earlier_grant() {
    let mut bad = Builder::default();
    bad.op((11, 20), 1, put_lease("a", "1", 7), put_at(2));
    bad.violated();
    let mut ok = bad.clone();
    ok.op((0, 0), 1, grant(7, 5), Unknown);
    ok.holds();
    let mut late = bad;
    late.op((21, 0), 1, grant(7, 5), Unknown);
    late.violated();
}

#[test]
fn unknown_grant_without_an_id_can_explain_any_one_lease() {
    let granted_at = |calls: &[u64]| {
        let mut history = Builder::default();
        history.op((10, 20), 1, put_lease("a", "1", 8), put_at(2));
        history.op((40, 50), 1, revoke(7), revoked(2));
        for call in calls {
            history.op((*call, 0), 1, grant(0, 60), Unknown);
        }
        history
    };
    granted_at(&[30, 0]).holds();
    granted_at(&[0]).violated();
    granted_at(&[0, 60]).violated();
    granted_at(&[30, 30]).violated();
}

#[test]
fn serializable_reads_may_be_old_but_not_wrong() {
    let mut ok = Builder::default();
    ok.op((0, 10), 1, put("a", "1"), put_at(2));
    ok.op((11, 20), 1, put("a", "2"), put_at(3));
    let mut bad = ok.clone();
    ok.op(
        (21, 30),
        2,
        get_local("a"),
        got(2, &[kv("a", "1", 2, 2, 1)]),
    );
    ok.op((21, 30), 2, get_local("a"), got(1, &[]));
    ok.holds();
    let mut future = ok.clone();
    future.op((0, 5), 2, get_local("a"), got(3, &[kv("a", "2", 2, 3, 2)]));
    future.violated();
    bad.op(
        (21, 30),
        2,
        get_local("a"),
        got(2, &[kv("a", "1", 2, 2, 2)]),
    );
    bad.violated();
}

#[test]
fn rejected_request_that_took_effect_is_a_violation() {
    let mut bad = Builder::default();
    bad.op(
        (0, 10),
        1,
        put("a", "1"),
        Error(7, "etcdserver: permission denied"),
    );
    bad.op((11, 20), 1, get("a"), got(2, &[kv("a", "1", 2, 2, 1)]));
    let finding = bad.violated();
    assert!(finding.title.contains("rejected"), "{finding:?}");
    assert_eq!(finding.operations, [1, 2]);
}

#[test]
fn key_versions_determine_which_unknown_write_filled_a_revision_gap() {
    // Two unknown puts, one gap: the later version of `b` says which one took effect.
    let mut base = Builder::default();
    base.op((0, 10), 1, put("a", "1"), put_at(2));
    base.op((0, 10), 1, put("b", "1"), put_at(3));
    base.op((11, 0), 1, put("a", "2"), Unknown);
    base.op((11, 0), 1, put("b", "2"), Unknown);
    base.op((20, 30), 1, put("a", "3"), put_at(5));
    base.op((20, 30), 1, put("b", "3"), put_at(6));
    base.holds();
    let mut ok = base.clone();
    ok.op((31, 40), 1, get("b"), got(6, &[kv("b", "3", 3, 6, 3)]));
    ok.holds();
    ok.op((31, 40), 1, get("a"), got(6, &[kv("a", "3", 2, 5, 2)]));
    ok.holds();
    let mut bad = base;
    bad.op((31, 40), 1, get("b"), got(6, &[kv("b", "3", 3, 6, 2)]));
    bad.op((31, 40), 1, get("a"), got(6, &[kv("a", "3", 2, 5, 2)]));
    bad.violated();
}

/// The kinds of the findings, and the result of checking the history without the wrong responses.
fn rest(history: &Builder) -> (Vec<String>, Rest) {
    match history.check() {
        Outcome::Violated { witness, rest } => {
            let kinds = witness.into_iter().map(|finding| {
                let kind = finding.kind.expect("a proof has a kind");
                format!("{} {} {}", kind.request, kind.what, kind.field)
            });
            (kinds.collect(), rest)
        }
        other => panic!("not found to be violated: {other:#?}"),
    }
}

/// etcd #22209: since 3.7.0, a keys-only range omits the lease from its response.
#[test]
fn a_missing_lease_hides_nothing_else() {
    let keys_only = |key: &str| {
        Request::Range(RangeRequest {
            key: key.into(),
            keys_only: true,
            ..Default::default()
        })
    };
    let mut history = Builder::default();
    history.op((0, 10), 1, grant(7, 60), granted(1, 7, 60));
    history.op((11, 20), 1, put_lease("a", "1", 7), put_at(2));
    let mut invented = history.clone();
    invented.op(
        (21, 30),
        2,
        keys_only("a"),
        got(2, &[leased(kv("a", "", 2, 2, 1), 8)]),
    );
    assert_eq!(rest(&invented).0, ["range content lease_id"]);

    history.op((21, 30), 2, keys_only("a"), got(2, &[kv("a", "", 2, 2, 1)]));
    let (found, left) = rest(&history);
    assert_eq!(found, ["range content lease"]);
    assert_eq!(left.left_out.answers(), 1);
    assert!(left.order.is_ok(), "{left:?}");

    history.op((31, 40), 1, put("a", "2"), put_at(3));
    history.op(
        (41, 50),
        2,
        get("a"),
        got(2, &[leased(kv("a", "1", 2, 2, 1), 7)]),
    );
    let (found, left) = rest(&history);
    assert_eq!(found, [" inversion ", "range content lease"]);
    assert!(left.order.is_ok(), "{left:?}");

    // The missing lease is not mistaken for a phantom revision when only this response shows which
    // unknown write took effect.
    for leased_first in [true, false] {
        let mut history = Builder::default();
        history.op((0, 10), 1, grant(7, 60), granted(1, 7, 60));
        history.op((11, 20), 1, put("b", "1"), put_at(2));
        let mut unknown = [put_lease("a", "1", 7), delete("b")];
        unknown.rotate_left(usize::from(leased_first));
        for (call, request) in (21..).zip(unknown) {
            history.op((call, 0), 1, request, Unknown);
        }
        history.op((31, 40), 2, keys_only("a"), got(3, &[kv("a", "", 3, 3, 1)]));
        let (found, left) = rest(&history);
        assert_eq!(found, ["range content lease"]);
        assert!(left.order.is_ok(), "{left:?}");
    }
}

#[test]
fn a_wrong_list_at_a_revision_without_a_put_is_not_taken_for_a_phantom_revision() {
    let mut base = Builder::default();
    base.op((0, 10), 1, grant(7, 60), granted(1, 7, 60));
    base.op((11, 20), 1, put_lease("ka", "1", 7), put_at(2));
    base.op((21, 30), 1, put("kb", "1"), put_at(3));
    base.op((31, 40), 1, put("kc", "1"), put_at(4));
    base.op((41, 0), 1, put("kd", "1"), Unknown);
    let a = || leased(kv("ka", "1", 2, 2, 1), 7);
    let (b, c) = (|| kv("kb", "1", 3, 3, 1), || kv("kc", "1", 4, 4, 1));
    for (write, ends, shown) in [
        (revoke(7), revoked(5), vec![c(), b()]),
        (put("ke", "1"), Unknown, vec![a(), b(), c(), b(), c()]),
    ] {
        let mut history = base.clone();
        let until = if matches!(ends, Unknown) { 0 } else { 50 };
        history.op((42, until), 1, write, ends);
        history.op((51, 60), 2, list("k"), got(5, &shown));
        let (found, left) = rest(&history);
        assert_eq!(found.len(), 1, "{found:?}");
        assert!(!found[0].contains("phantom"), "{found:?}");
        assert!(left.order.is_ok(), "{left:?}");
    }
}

#[test]
fn renewal_must_not_report_a_future_revision() {
    let renewed = |revision| {
        Ends::Ok(Response::LeaseKeepAlive {
            header: header(revision),
            id: 7,
            ttl: 60,
        })
    };
    let mut base = Builder::default();
    base.op((0, 10), 1, grant(7, 60), granted(1, 7, 60));
    base.op((11, 20), 1, put("a", "1"), put_at(2));
    let renewal = Request::LeaseKeepAlive { id: 7 };
    let mut ok = base.clone();
    ok.op((12, 19), 2, renewal.clone(), renewed(2));
    ok.holds();
    let mut early = base.clone();
    early.op((1, 9), 2, renewal.clone(), renewed(2));
    early.violated();
    let mut never = base;
    never.op((21, 30), 2, renewal, renewed(9));
    never.violated();
}

#[test]
fn a_transaction_is_applied_at_one_revision() {
    let swapped = |inner| {
        Ends::Ok(Response::Txn(TxnResponse {
            header: header(2),
            succeeded: true,
            responses: vec![TxnOpResponse::Put(PutResponse {
                header: header(inner),
                prev_kv: None,
            })],
        }))
    };
    let mut ok = Builder::default();
    let mut bad = ok.clone();
    ok.op((0, 10), 1, swap("a", 0, "1"), swapped(2));
    ok.holds();
    bad.op((0, 10), 1, swap("a", 0, "1"), swapped(9));
    let (found, left) = rest(&bad);
    assert_eq!(found, [" strange-part "]);
    assert!(left.order.is_ok(), "{left:?}");
}

#[test]
fn a_malformed_response_is_a_violation_and_hides_no_other() {
    let mut history = Builder::default();
    history.op((0, 10), 1, put("a", "1"), deleted(2, 1));
    history.op((11, 20), 1, put("a", "2"), put_at(3));
    let (found, left) = rest(&history);
    assert_eq!(found, ["put shape "]);
    assert!(left.order.is_ok(), "{left:?}");
    history.op((21, 30), 2, get("a"), got(2, &[kv("a", "1", 2, 2, 1)]));
    let (mut found, _) = rest(&history);
    found.sort();
    assert_eq!(found, [" inversion ", "put shape "]);
}

#[test]
fn a_limit_applies_after_sorting_even_without_a_sort_order() {
    let mut ok = Builder::default();
    ok.op((0, 10), 1, put("a", "3"), put_at(2));
    ok.op((11, 20), 1, put("b", "2"), put_at(3));
    ok.op((21, 30), 1, put("c", "1"), put_at(4));
    let least = |sort_order| {
        Request::Range(RangeRequest {
            key: "a".into(),
            range_end: "d".into(),
            limit: 1,
            sort_order,
            sort_target: SortTarget::Value,
            ..Default::default()
        })
    };
    let first = |kv| {
        Ends::Ok(Response::Range(RangeResponse {
            header: header(4),
            kvs: vec![kv],
            more: true,
            count: 3,
        }))
    };
    let (b, c) = (kv("b", "2", 3, 3, 1), kv("c", "1", 4, 4, 1));
    let kind = |sort_order, shown| {
        let mut bad = ok.clone();
        bad.op((31, 40), 2, least(sort_order), first(shown));
        let kind = bad.violated().kind.unwrap();
        let is_default = kind.options.contains(&"default_sort_order".to_owned());
        (kind.what, is_default)
    };
    let limit_first = "limit-before-sort".to_owned();
    assert_eq!(
        kind(SortOrder::None, b.clone()),
        (limit_first.clone(), true)
    );
    assert_eq!(kind(SortOrder::Ascend, b), (limit_first, false));
    let a = kv("a", "3", 2, 2, 1);
    assert_eq!(kind(SortOrder::None, a), ("order".to_owned(), true));
    ok.op((31, 40), 2, least(SortOrder::None), first(c.clone()));
    ok.op((41, 50), 2, least(SortOrder::Ascend), first(c));
    ok.holds();
}

#[test]
fn a_finding_in_a_transaction_has_the_options_of_the_range_that_differs() {
    let kvs = [
        kv("a", "3", 2, 2, 1),
        kv("b", "2", 3, 3, 1),
        kv("c", "1", 4, 4, 1),
    ];
    for (revision, writes, is_nested, is_first) in
        (0..16).map(|bits| (bits & 4, bits & 1 > 0, bits & 2 > 0, bits & 8 > 0))
    {
        let now = 4 + i64::from(writes);
        let range = |limit, sort_target, kvs: &[KeyValue]| {
            let request = RangeRequest {
                key: "a".into(),
                range_end: "d".into(),
                limit,
                sort_target,
                revision,
                ..Default::default()
            };
            let response = RangeResponse {
                header: header(4),
                kvs: kvs.to_vec(),
                more: limit > 0,
                count: 3,
            };
            (TxnOp::Range(request), TxnOpResponse::Range(response))
        };
        let txn = |ops: Vec<_>, revision| {
            let (success, responses) = ops.into_iter().unzip();
            let request = TxnRequest {
                success,
                ..Default::default()
            };
            (
                request,
                TxnResponse {
                    header: header(revision),
                    succeeded: true,
                    responses,
                },
            )
        };
        let mut wrong = range(1, SortTarget::Value, &kvs[1..2]);
        if is_nested {
            let (request, response) = txn(vec![wrong], 4);
            wrong = (TxnOp::Txn(request), TxnOpResponse::Txn(response));
        }
        let mut ops = vec![range(0, SortTarget::Key, &kvs), wrong];
        ops.rotate_left(is_first.into());
        if writes {
            let request = PutRequest {
                key: "z".into(),
                ..Default::default()
            };
            let response = PutResponse {
                header: header(now),
                prev_kv: None,
            };
            ops.push((TxnOp::Put(request), TxnOpResponse::Put(response)));
        }
        let (request, response) = txn(ops, now);
        let mut history = Builder::default();
        history.op((0, 10), 1, put("a", "3"), put_at(2));
        history.op((11, 20), 1, put("b", "2"), put_at(3));
        history.op((21, 30), 1, put("c", "1"), put_at(4));
        history.op(
            (31, 40),
            2,
            Request::Txn(request.clone()),
            Ends::Ok(Response::Txn(response)),
        );
        let kind = history.violated().kind.unwrap();
        let is_default = kind.options.contains(&"default_sort_order".to_owned());
        assert_eq!(
            (&*kind.what, is_default),
            ("limit-before-sort", true),
            "{request:?}"
        );
    }
}

/// Comparing two states visits every key, so the step budget must account for the number of keys.
#[test]
fn many_keys_take_more_of_the_budget() {
    let steps = |keys: u64| {
        let mut history = Builder::default();
        for at in 0..400 {
            let key = format!("k{}", at % keys);
            history.op(
                (at * 10, at * 10 + 5),
                1,
                put(&key, "1"),
                put_at(at as i64 + 2),
            );
        }
        // Either put may have produced revision 402.
        history.op((4000, 0), 1, put("x", "1"), Unknown);
        history.op((4000, 0), 2, put("y", "1"), Unknown);
        history.op((4100, 4110), 3, put("z", "1"), put_at(403));
        let options = Options {
            fast_path: false,
            ..Options::default()
        };
        let (report, _) = report(&history.records, &[], &options);
        assert_eq!(report.verdict, Verdict::Holds);
        let steps = report.figures.iter().find(|(name, _)| name == "steps");
        steps.expect("counted").1
    };
    assert_eq!(steps(400), steps(4) + 99);
}

#[test]
fn an_outdated_previous_value_is_blamed_on_the_put_that_returned_it() {
    let mut history = Builder::default();
    history.op((0, 10), 1, put("a", "1"), put_at(2));
    history.op((11, 20), 1, put("a", "2"), put_at(3));
    history.op(
        (21, 30),
        2,
        put_prev("a", "3"),
        put_at_prev(4, kv("a", "1", 2, 2, 1)),
    );
    assert_eq!(rest(&history).0, ["put previous "]);
    let finding = history.violated();
    assert_eq!(finding.members, ["m2"]);
    assert_eq!(finding.facts.general_kind.unwrap().what, "lost-write");
}

#[test]
fn a_value_of_the_branch_not_taken_is_traced_to_its_transaction() {
    let mut history = Builder::default();
    history.op((0, 10), 1, put("a", "1"), put_at(2));
    let txn = history.op(
        (11, 20),
        1,
        swap("a", 9, "2"),
        not_swapped(2, &[kv("a", "1", 2, 2, 1)]),
    );
    let read = history.op((21, 30), 2, get("a"), got(3, &[kv("a", "2", 2, 3, 2)]));
    let finding = history.violated();
    assert_eq!(finding.operations, [txn, read]);
    assert!(finding.title.contains("not executed"), "{finding:?}");
}
