//! A member that was restored from an old backup, beside a newer backup.

use api::pb::etcdserverpb::compare::{CompareTarget, TargetUnion};
use api::pb::etcdserverpb::request_op::Request as Op;
use api::pb::etcdserverpb::{
    Compare, DeleteRangeRequest, LeaseGrantRequest, LeaseRevokeRequest, RequestOp, TxnRequest,
};
use api::pb::storagepb::Entry;

use super::*;

/// The WAL's record type for entries.
pub(super) const ENTRY: i64 = 2;

/// `base`, and `k1` to `k5` of the newer backup. Only `k5` has a lease, with ID 7.
fn row(number: i64) -> KeyValue {
    KeyValue {
        key: if number == 0 {
            "base".into()
        } else {
            format!("k{number}").into()
        },
        value: "old".into(),
        create_revision: number + 2,
        mod_revision: number + 2,
        version: 1,
        lease: if number == 5 { 7 } else { 0 },
    }
}

/// What `inspect` says that the restored member lacks. None of `requests` may write to that member.
fn lost_writes(requests: Vec<InternalRequest>, user: &'static str) -> Option<String> {
    let dir = tempfile::tempdir().unwrap();
    let [member, saved, backup] = ["m1", "saved", "new.db"].map(|name| dir.path().join(name));
    let newer = Files { user, ..HEALTHY };
    newer
        .write_database(&saved, (0..=5).map(row), true)
        .unwrap();
    datadir::salvage(&datadir::Database::find(&saved).unwrap(), &backup).unwrap();

    // A restore writes one membership change for each member, and a snapshot after them.
    let mut wal = WalWriter::create(&member.join("member/wal"), 0xa1, 0xc1, 0).unwrap();
    for index in 1..=3 {
        let change = Entry {
            r#type: 1,
            term: 1,
            index,
            data: Vec::new(),
        };
        wal.record(ENTRY, change.encode_to_vec()).unwrap();
    }
    wal.snapshot(1, 3).unwrap();
    let applied = 3 + requests.len() as u64;
    for (index, request) in (4..).zip(requests) {
        wal.request(2, index, request).unwrap();
    }
    wal.commit(2, applied).unwrap();
    wal.finish().unwrap();
    let restored = Files { applied, ..HEALTHY };
    restored
        .write_database(&member, [row(0)].into_iter(), false)
        .unwrap();

    let found = inspect(&[member, backup], &Options::default()).unwrap();
    let lost = found.missing.iter().find_map(|text| {
        let (_, lost) = text.split_once("it has ")?;
        Some(lost.split_once(", which")?.0.to_owned())
    });
    let expected = if lost.is_some() {
        Verdict::Unknown
    } else {
        Verdict::Same
    };
    assert_eq!(found.verdict, expected, "{found:?}");
    lost
}

fn range(key: &str, end: &str) -> DeleteRangeRequest {
    DeleteRangeRequest {
        key: key.into(),
        range_end: end.into(),
        prev_kv: false,
    }
}

fn delete(key: &str, end: &str) -> InternalRequest {
    InternalRequest {
        delete_range: Some(range(key, end)),
        ..Default::default()
    }
}

fn revoke(id: i64) -> InternalRequest {
    InternalRequest {
        lease_revoke: Some(LeaseRevokeRequest { id }),
        ..Default::default()
    }
}

/// A transaction that executes `operation` if `key` has this version.
fn if_version(key: &str, version: i64, operation: Op) -> InternalRequest {
    let compare = Compare {
        key: key.into(),
        target: CompareTarget::Version.into(),
        target_union: Some(TargetUnion::Version(version)),
        ..Compare::default()
    };
    let txn = TxnRequest {
        compare: vec![compare],
        success: vec![RequestOp {
            request: Some(operation),
        }],
        failure: Vec::new(),
    };
    InternalRequest {
        txn: Some(txn),
        ..Default::default()
    }
}

#[test]
fn a_missing_key_is_excused_only_by_a_change_that_covers_it() {
    let all = Some("writes to 5 keys (k1, k2, k3, …)");
    let grant = InternalRequest {
        lease_grant: Some(LeaseGrantRequest { id: 8, ttl: 60 }),
        ..Default::default()
    };
    let delete_all = || Op::RequestDeleteRange(range("k", "l"));
    for (case, requests, expected) in [
        ("no request", vec![], all),
        ("another lease", vec![grant, revoke(8)], all),
        ("a range that ends earlier", vec![delete("c", "k1")], all),
        ("an inverted range", vec![delete("k", "a")], all),
        (
            "a branch that is not taken",
            vec![if_version("base", 9, delete_all())],
            all,
        ),
        (
            "a put that needs the lost key",
            vec![if_version("k1", 1, Op::RequestPut(put(1)))],
            all,
        ),
        (
            "the first keys",
            vec![delete("k1", "k4")],
            Some("writes to 2 keys (k4, k5)"),
        ),
        (
            "the key's lease",
            vec![delete("k1", "k4"), revoke(7)],
            Some("writes to 1 key (k4)"),
        ),
        (
            "every key",
            vec![delete("k1", ""), delete("k2", "\0")],
            None,
        ),
        (
            "a branch that is taken",
            vec![if_version("base", 1, delete_all())],
            None,
        ),
    ] {
        assert_eq!(
            lost_writes(requests, HEALTHY.user).as_deref(),
            expected,
            "{case}"
        );
    }
}

#[test]
fn a_deletion_of_keys_does_not_excuse_a_missing_user() {
    let lost = lost_writes(vec![delete("k", "l")], "bob");
    assert_eq!(lost.as_deref(), Some("changes to users, roles or leases"));
}
