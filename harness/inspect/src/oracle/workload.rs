//! Sends a seeded mix of the requests that Kubernetes and other clients send.

use std::time::Duration;

use api::pb::authpb::{Permission, permission};
use api::pb::etcdserverpb as pb;
use api::pb::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use api::pb::etcdserverpb::request_op::Request as Op;
use api::pb::mvccpb::KeyValue;
use rand::RngExt as _;
use rand_chacha::ChaCha8Rng;
use tonic::Status;

use super::etcd::{Client, PASSWORD, Testbed, wait_for};

const KEYS: u32 = 120;
const LEASES: i64 = 6;

/// Sends `count` requests through a member. Some fail by design, and the data is read back afterwards.
pub(super) fn write(testbed: &Testbed, member: usize, count: usize, rng: &mut ChaCha8Rng) {
    let root = testbed.client(member);
    let limited = testbed.connect(member, "app", Duration::from_secs(10)).ok();
    for _ in 0..count {
        let client = limited.as_ref().filter(|_| rng.random_ratio(1, 3));
        let _ = send_random(client.unwrap_or(&root), rng);
    }
}

pub(super) fn compact(client: &Client<'_>, keep: i64) -> Result<(), Status> {
    let revision = client
        .range(b"none", b"")?
        .header
        .unwrap_or_default()
        .revision
        - keep;
    let compaction = pb::CompactionRequest {
        revision: revision.max(1),
        physical: true,
    };
    client
        .send(client.kv().compact(client.request(compaction)))
        .map(drop)
}

fn key(rng: &mut ChaCha8Rng) -> Vec<u8> {
    format!("/registry/pods/{:03}", rng.random_range(0..KEYS)).into_bytes()
}

/// A put of a value that occurs nowhere else. A few values need overflow pages.
fn put(key: Vec<u8>, rng: &mut ChaCha8Rng) -> pb::PutRequest {
    let repeats = if rng.random_ratio(1, 25) {
        400
    } else {
        rng.random_range(1..20)
    };
    let value = format!("{:016x}", rng.random::<u64>())
        .repeat(repeats)
        .into_bytes();
    pb::PutRequest {
        key,
        value,
        ..Default::default()
    }
}

fn if_modified_at(key: &[u8], revision: i64, ops: Vec<Op>) -> pb::TxnRequest {
    let compare = pb::Compare {
        key: key.into(),
        target: CompareTarget::Mod.into(),
        target_union: Some(TargetUnion::ModRevision(revision)),
        ..Default::default()
    };
    pb::TxnRequest {
        compare: vec![compare],
        success: to_branch(ops),
        failure: Vec::new(),
    }
}

fn send_random(client: &Client<'_>, rng: &mut ChaCha8Rng) -> Result<(), Status> {
    let (key, lease) = (key(rng), rng.random_range(1..=LEASES));
    let delete = pb::DeleteRangeRequest {
        key: key.clone(),
        ..Default::default()
    };
    match rng.random_range(0..125) {
        0..25 => client.put(put(key, rng)).map(drop),
        25..65 => {
            let current = client
                .range(&key, b"")?
                .kvs
                .first()
                .map_or(0, |kv| kv.mod_revision);
            let expected = current + i64::from(rng.random_ratio(1, 6));
            let op = if rng.random_ratio(1, 6) {
                Op::RequestDeleteRange(delete)
            } else {
                Op::RequestPut(put(key.clone(), rng))
            };
            client
                .txn(if_modified_at(&key, expected, vec![op]))
                .map(drop)
        }
        65..70 => {
            let other = [&key[..], b"/status"].concat();
            let ops = [put(key, rng), put(other, rng)].map(Op::RequestPut);
            client
                .txn(if_modified_at(b"/registry/pods/0", 0, ops.into()))
                .map(drop)
        }
        70..74 => client
            .put(pb::PutRequest {
                key: b"heartbeat".into(),
                value: b"alive".into(),
                ..Default::default()
            })
            .map(drop),
        74..84 => client
            .put(pb::PutRequest {
                lease,
                ..put(key, rng)
            })
            .map(drop),
        84..90 => {
            let grant = pb::LeaseGrantRequest {
                id: lease,
                ttl: 1_000_000,
            };
            client
                .send(client.leases().lease_grant(client.request(grant)))
                .map(drop)
        }
        90..93 => client
            .send(
                client
                    .leases()
                    .lease_revoke(client.request(pb::LeaseRevokeRequest { id: lease })),
            )
            .map(drop),
        93..98 => {
            let range_end = [&key[..], b"0"].concat();
            client
                .send(
                    client
                        .kv()
                        .delete_range(client.request(pb::DeleteRangeRequest {
                            range_end,
                            ..delete
                        })),
                )
                .map(drop)
        }
        98..100 => compact(client, rng.random_range(0..40)),
        _ => send_with_options(client, rng),
    }
}

/// Writes to an existing key with the less common options of gauntlet's traffic, directly or in nested transactions.
fn send_with_options(client: &Client<'_>, rng: &mut ChaCha8Rng) -> Result<(), Status> {
    let key = key(rng);
    let prefix = key[..key.len() - 1].to_vec();
    let prefix_end = [&prefix[..], b"~"].concat();
    let existing = client.range(&prefix, &prefix_end)?.kvs.pop();
    let current = existing.unwrap_or(KeyValue {
        key,
        ..Default::default()
    });
    let put = pb::PutRequest {
        prev_kv: rng.random(),
        ..put(current.key.clone(), rng)
    };
    let mut op = match rng.random_range(0..8) {
        0..4 => Op::RequestPut(pb::PutRequest {
            value: Vec::new(),
            ignore_value: true,
            ..put
        }),
        4..6 => Op::RequestPut(pb::PutRequest {
            ignore_lease: true,
            ..put
        }),
        6 => Op::RequestPut(put),
        _ => Op::RequestDeleteRange(pb::DeleteRangeRequest {
            key: prefix,
            range_end: prefix_end.clone(),
            prev_kv: rng.random(),
        }),
    };
    for _ in 0..rng.random_range(0..3) {
        let read = Op::RequestRange(pb::RangeRequest {
            key: current.key.clone(),
            ..Default::default()
        });
        let mut branches = [vec![op, read.clone()], vec![read]];
        if rng.random_ratio(1, 4) {
            branches.reverse();
        }
        let [success, failure] = branches.map(to_branch);
        let compare = vec![random_compare(&current, &prefix_end, rng)];
        op = Op::RequestTxn(pb::TxnRequest {
            compare,
            success,
            failure,
        });
    }
    match op {
        Op::RequestPut(put) => client.put(put).map(drop),
        Op::RequestTxn(txn) => client.txn(txn).map(drop),
        Op::RequestDeleteRange(delete) => client
            .send(client.kv().delete_range(client.request(delete)))
            .map(drop),
        Op::RequestRange(_) => unreachable!("only writes are generated"),
    }
}

/// Compares any field of a key, or of the keys from it to `range_end`. Most comparisons succeed.
fn random_compare(current: &KeyValue, range_end: &[u8], rng: &mut ChaCha8Rng) -> pb::Compare {
    let (target, operand) = match rng.random_range(0..5) {
        0 => (
            CompareTarget::Value,
            TargetUnion::Value(current.value.clone()),
        ),
        1 => (
            CompareTarget::Version,
            TargetUnion::Version(current.version),
        ),
        2 => (
            CompareTarget::Create,
            TargetUnion::CreateRevision(current.create_revision),
        ),
        3 => (CompareTarget::Lease, TargetUnion::Lease(current.lease)),
        _ => (
            CompareTarget::Mod,
            TargetUnion::ModRevision(current.mod_revision),
        ),
    };
    let result = match rng.random_range(0..10) {
        0 => CompareResult::Less,
        1 => CompareResult::Greater,
        2 => CompareResult::NotEqual,
        _ => CompareResult::Equal,
    };
    pb::Compare {
        key: current.key.clone(),
        range_end: if rng.random_ratio(1, 4) {
            range_end.into()
        } else {
            Vec::new()
        },
        result: result.into(),
        target: target.into(),
        target_union: Some(operand),
    }
}

fn to_branch(ops: Vec<Op>) -> Vec<pb::RequestOp> {
    ops.into_iter()
        .map(|op| pb::RequestOp { request: Some(op) })
        .collect()
}

/// Sends transactions that fail, and so add entries to the WAL but nothing to the database.
pub(super) fn pad_wal(testbed: &Testbed, member: usize, count: usize, bytes: usize) {
    let put = pb::PutRequest {
        key: b"padding".into(),
        value: vec![b'x'; bytes],
        ..Default::default()
    };
    let txn = if_modified_at(b"padding", 1, vec![Op::RequestPut(put)]);
    let client = testbed.client(member);
    for _ in 0..count {
        wait_for(|| client.txn(txn.clone()).ok()).expect("the cluster takes writes");
    }
}

/// Adds the users `root` and `app`, and enables auth. `app` may write only some of the keys.
pub(super) fn enable_auth(client: &Client<'_>) {
    // A request that timed out may have been applied, so only the result of the last one counts.
    let attempt = || {
        for name in ["root", "app"] {
            let user = pb::AuthUserAddRequest {
                name: name.into(),
                password: PASSWORD.into(),
                ..Default::default()
            };
            let _ = client.send(client.auth().user_add(user));
            let _ = client.send(
                client
                    .auth()
                    .role_add(pb::AuthRoleAddRequest { name: name.into() }),
            );
            let grant = pb::AuthUserGrantRoleRequest {
                user: name.into(),
                role: name.into(),
            };
            let _ = client.send(client.auth().user_grant_role(grant));
        }
        let perm = Some(Permission {
            perm_type: permission::Type::Readwrite.into(),
            key: b"/registry/pods/0".into(),
            range_end: b"/registry/pods/08".into(),
        });
        let _ = client.send(client.auth().role_grant_permission(
            pb::AuthRoleGrantPermissionRequest {
                name: "app".into(),
                perm,
            },
        ));
        match client.send(client.auth().auth_enable(pb::AuthEnableRequest {})) {
            Err(status) if !status.message().contains("user name is empty") => None,
            _ => Some(()),
        }
    };
    wait_for(attempt).expect("auth can be enabled");
}
