//! The known bugs that are suggested for a member's defect.

use api::pb::etcdserverpb::request_op::Request::{RequestPut, RequestRange};
use api::pb::etcdserverpb::{RangeRequest, RequestOp, TxnRequest};
use api::pb::storagepb::InternalRequest;

use super::{Files, HEALTHY, write_members};
use crate::{Options, inspect};

const LOST: Files = Files {
    lost: Some(20),
    before_gap: 10,
    version: "3.5.0",
    ..HEALTHY
};

/// The bug that is named, and the notes.
fn suggest(members: &[Files], release: &str) -> (Option<String>, String) {
    let dir = tempfile::tempdir().unwrap();
    let paths = write_members(dir.path(), members);
    let found = inspect(&paths, &Options::for_release(release.parse().unwrap())).unwrap();
    (found.bug.map(|bug| bug.name), found.missing.concat())
}

fn send_as(user: &str, request: &mut InternalRequest) {
    request.header.get_or_insert_default().username = user.into();
}

/// Turns a put into a transaction that reads on failure.
fn add_read(request: &mut InternalRequest) {
    let op = |request| RequestOp {
        request: Some(request),
    };
    let read = RangeRequest {
        key: "k".into(),
        ..Default::default()
    };
    request.txn = Some(TxnRequest {
        compare: Vec::new(),
        success: vec![op(RequestPut(request.put.take().unwrap()))],
        failure: vec![op(RequestRange(read))],
    });
}

#[test]
fn a_users_lost_write_fits_every_bug_that_can_skip_it() {
    let put = Files {
        rewrite: |_, request| send_as("alice", request),
        ..LOST
    };
    let txn = Files {
        rewrite: |index, request| {
            if index == 20 {
                send_as("alice", request);
                add_read(request);
            }
        },
        ..LOST
    };
    for (files, release, bugs) in [
        (put, "3.5.1", ["#13766", "#13883"]),
        (txn, "3.5.1", ["#13766", "#18667"]),
        (txn, "3.5.5", ["#14571", "#18667"]),
    ] {
        let (named, notes) = suggest(&[files], release);
        assert_eq!(named, None, "{release}");
        assert!(bugs.iter().all(|bug| notes.contains(bug)), "{notes}");
    }
}

#[test]
fn permissions_do_not_explain_a_lost_write_of_root() {
    let files = Files {
        rewrite: |_, request| send_as("root", request),
        ..LOST
    };
    assert_eq!(suggest(&[files], "3.5.1").0.unwrap(), "etcd #13766");
}

#[test]
fn another_members_defect_gets_its_own_bug() {
    let twice = Files {
        applied: 25,
        lost: None,
        ..LOST
    };
    let (named, notes) = suggest(&[LOST, twice], "3.5.1");
    assert_eq!(named.unwrap(), "etcd #13766");
    assert!(
        notes.contains("m2 has another defect") && notes.contains("#14685"),
        "{notes}"
    );
}
