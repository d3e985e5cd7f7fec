//! Applying the WAL. The fixture's database has revisions 2 to 11 of `key2` to `key11`, and consistent index 20.

use api::pb::authpb::{Permission, User};
use api::pb::etcdserverpb::compare::{CompareTarget, TargetUnion};
use api::pb::etcdserverpb::request_op::Request;
use api::pb::etcdserverpb::{self as pb, PutRequest};
use api::pb::storagepb::{InternalRequest, RequestHeader};

use super::*;
use crate::wal::{ENTRY, STATE};

/// A WAL file with these requests from index `first` on.
fn wal_file(first: u64, requests: &[InternalRequest], commit: u64) -> Vec<u8> {
    let entries = (first..).zip(requests).map(|(index, request)| {
        let mut request = request.clone();
        request.header.get_or_insert_default();
        let entry = storagepb::Entry {
            index,
            term: 1,
            data: request.encode_to_vec(),
            r#type: 0,
        };
        (ENTRY, entry.encode_to_vec())
    });
    let state = storagepb::HardState {
        term: 1,
        commit,
        vote: 0,
    };
    let (mut bytes, mut crc) = (Vec::new(), 0);
    for (r#type, data) in entries.chain([(STATE, state.encode_to_vec())]) {
        crc = crc32c::crc32c_append(crc, &data);
        let record = storagepb::Record { r#type, crc, data }.encode_to_vec();
        bytes.extend((record.len() as u64).to_le_bytes());
        bytes.extend(record);
    }
    [bytes, vec![0; 4096]].concat()
}

impl Fixture {
    /// The report, the new database, and its rows after revision 11 as `REVISION KEY=VALUE` or `REVISION -KEY`.
    fn salvage_with(&self, database: &[u8], wal: &[u8]) -> (SalvageReport, Database, String) {
        let (path, dir) = (self.path("member/snap/db"), self.path("member/wal"));
        fs::create_dir_all(&dir).unwrap();
        fs::write(dir.join("0000000000000000-0000000000000000.wal"), wal).unwrap();
        fs::write(&path, database).unwrap();
        let out = tempfile::NamedTempFile::new().unwrap();
        let report = salvage_files(
            &path,
            Some(&dir),
            &Evidence::default(),
            out.reopen().unwrap(),
        )
        .unwrap();
        let new = Database::open(out.path()).unwrap();
        let rows = new.rows("key").unwrap().filter_map(|row| {
            let row = row.unwrap();
            let (revision, is_tombstone) = rows::parse_revision(row.key()).unwrap();
            let kv = KeyValue::decode(row.value()).unwrap();
            let (main, key, value) = (
                revision.main,
                kv.key.escape_ascii(),
                kv.value.escape_ascii(),
            );
            (main > 11).then(|| {
                if is_tombstone {
                    format!("{main} -{key}")
                } else {
                    format!("{main} {key}={value}")
                }
            })
        });
        let rows = Vec::from_iter(rows).join(", ");
        (report, new, rows)
    }

    fn with_tail(requests: &[InternalRequest]) -> (SalvageReport, Database, String) {
        let fixture = Self::with_revisions(10);
        let commit = CONSISTENT_INDEX + requests.len() as u64;
        fixture.salvage_with(
            &fixture.bytes,
            &wal_file(CONSISTENT_INDEX + 1, requests, commit),
        )
    }
}

macro_rules! request {
    ($field:ident: $type:ident { $($name:ident: $value:expr),* }) => {{
        let mut message = pb::$type::default();
        $(message.$name = $value.into();)*
        InternalRequest { $field: Some(message), ..InternalRequest::default() }
    }};
}

fn put_key(key: &str, value: &str) -> InternalRequest {
    request!(put: PutRequest { key: key, value: value })
}

fn put_if_modified_at(key: &str, revision: i64, value: &str) -> InternalRequest {
    let compare = pb::Compare {
        key: key.into(),
        target: CompareTarget::Mod.into(),
        target_union: Some(TargetUnion::ModRevision(revision)),
        ..pb::Compare::default()
    };
    let put = PutRequest {
        key: key.into(),
        value: value.into(),
        ..PutRequest::default()
    };
    let put = pb::RequestOp {
        request: Some(Request::RequestPut(put)),
    };
    request!(txn: TxnRequest { compare: [compare], success: [put] })
}

#[test]
fn the_tail_is_applied_as_etcd_applies_it() {
    let (report, new, rows) = Fixture::with_tail(&[
        put_if_modified_at("key9", 8, "stale"),
        put_if_modified_at("key9", 9, "a"),
        request!(put: PutRequest { key: "x", lease: 5 }),
        request!(put: PutRequest { key: "key9", ignore_value: true, lease: STORED_LEASE }),
        request!(delete_range: DeleteRangeRequest { key: "key2", range_end: "key4" }),
        request!(lease_revoke: LeaseRevokeRequest { id: STORED_LEASE }),
        request!(lease_grant: LeaseGrantRequest { id: 6, ttl: 30 }),
        request!(alarm: AlarmRequest { action: 1, alarm: 1 }),
        put_key("full", "b"),
        request!(compaction: CompactionRequest { revision: 12 }),
    ]);
    assert_eq!(rows, "12 key9=a, 13 key9=a, 14 -key2, 14 -key3, 15 -key9");
    assert!(report.problems.is_empty() && report.has_alarm, "{report:?}");
    // The compaction removes revision 9.
    assert_eq!((report.keys, report.revisions), (7, 14));
    let leases = new
        .rows("lease")
        .unwrap()
        .map(|row| row.unwrap().key().to_vec());
    assert_eq!(Vec::from_iter(leases), [6_i64.to_be_bytes()]);
    assert_eq!(crate::Meta::read(&new).unwrap().consistent_index, 30);
}

#[test]
fn an_entry_that_is_not_modelled_is_left_out_and_named() {
    let mut twice = put_if_modified_at("key9", 9, "a");
    let txn = twice.txn.as_mut().unwrap();
    txn.failure = txn.success.clone();
    let in_each_branch = twice.clone();
    twice.txn.as_mut().unwrap().success.extend_from_within(..);
    let (report, _, rows) = Fixture::with_tail(&[twice, in_each_branch]);
    assert_eq!((rows.as_str(), report.problems.len()), ("12 key9=a", 1));
    assert!(report.problems[0].starts_with("WAL entry 21 is a request"));
}

#[test]
fn users_and_roles_are_applied_and_decide_which_writes_count() {
    let by = |username: &str, auth_revision, request| InternalRequest {
        header: Some(RequestHeader {
            id: 0,
            username: username.into(),
            auth_revision,
        }),
        ..request
    };
    let permission = Permission {
        perm_type: 2,
        key: "app/".into(),
        range_end: "app0".into(),
    };
    let (report, new, rows) = Fixture::with_tail(&[
        request!(auth_user_add: AuthUserAddRequest { name: "root", hashed_password: "aGFzaA==" }),
        request!(auth_user_grant_role: AuthUserGrantRoleRequest { user: "root", role: "root" }),
        request!(auth_user_add: AuthUserAddRequest { name: "ann" }),
        request!(auth_role_add: AuthRoleAddRequest { name: "app" }),
        request!(auth_role_grant_permission: AuthRoleGrantPermissionRequest { name: "app", perm: permission }),
        request!(auth_user_grant_role: AuthUserGrantRoleRequest { user: "ann", role: "app" }),
        InternalRequest {
            auth_enable: Some(pb::AuthEnableRequest {}),
            ..InternalRequest::default()
        },
        put_key("app/1", "anonymous"),
        by("ann", 7, put_key("app/1", "allowed")),
        by("ann", 7, put_key("other", "denied")),
        by("ann", 6, put_key("app/1", "old token")),
        by(
            "ann",
            7,
            request!(auth_user_delete: AuthUserDeleteRequest { name: "ann" }),
        ),
        by(
            "root",
            7,
            request!(auth_role_delete: AuthRoleDeleteRequest { role: "app" }),
        ),
        by("ann", 8, put_key("app/1", "revoked")),
    ]);
    assert_eq!(rows, "12 app/1=allowed");
    assert!(report.problems.is_empty() && crate::Meta::read(&new).unwrap().auth);
    let users = new.rows("authUsers").unwrap();
    let users = Vec::from_iter(users.map(|row| User::decode(row.unwrap().value()).unwrap()));
    assert!(users[0].name == b"ann" && users[0].roles.is_empty());
    assert_eq!(users[1].password, b"hash");
}

#[test]
fn missing_and_uncertain_entries_are_named() {
    let fixture = Fixture::with_revisions(10);
    let puts = |count| vec![put_key("k", "v"); count];
    let mut flipped = wal_file(21, &puts(5), 25);
    flipped[80] ^= 1;
    for (wal, expected) in [
        (
            wal_file(21, &puts(3), 21),
            "2 writes in WAL entries 22 to 23 are included",
        ),
        (wal_file(5, &puts(8), 12), "ends at entry 12, before"),
        (
            wal_file(24, &puts(2), 25),
            "Entries 21 to 23 are in neither",
        ),
        (wal_file(21, &puts(1), 26), "entries 22 to 26 are lost"),
        (flipped, "cannot be read after entry"),
    ] {
        let problems = fixture
            .salvage_with(&fixture.bytes, &wal)
            .0
            .problems
            .join("\n");
        assert!(problems.contains(expected), "{expected}: {problems}");
    }
}

#[test]
fn a_whole_wal_replaces_a_lost_or_wrong_database_and_verifies_a_sound_one() {
    let fixture = Fixture::with_revisions(0);
    let requests = Vec::from_iter((0..12).map(|n| put_key(&format!("k{n}"), &format!("value{n}"))));
    let wal = wal_file(1, &requests, 12);
    let (report, rebuilt, rows) = fixture.salvage_with(&[], &wal);
    assert_eq!(
        (report.keys, rows.as_str()),
        (12, "12 k10=value10, 13 k11=value11")
    );

    let mut bytes = vec![0; rebuilt.size() as usize];
    std::os::unix::fs::FileExt::read_exact_at(rebuilt.file(), &mut bytes, 0).unwrap();
    let (report, ..) = fixture.salvage_with(&bytes, &wal);
    assert!(report.is_complete() && report.verification == Verification::WalReplay);

    let value = bytes
        .windows(7)
        .position(|part| part == b"value10")
        .unwrap();
    bytes[value] ^= 2;
    let (report, _, repaired) = fixture.salvage_with(&bytes, &wal);
    assert!(report.problems[0].contains("does not match the WAL in revision 12"));
    assert_eq!(repaired, rows);
}
