//! Entries that a member has yet to apply.

use api::pb::authpb::UserAddOptions;
use api::pb::etcdserverpb::{
    AuthUserChangePasswordRequest, AuthUserDeleteRequest, Compare, TxnRequest,
};
use api::pb::storagepb::RequestHeader;
use prost::encoding::bytes::encode as encode_field;

use super::membership::add;
use super::*;

fn sent_by(user: &str, request: InternalRequest) -> Vec<u8> {
    let header = Some(RequestHeader {
        id: 1,
        username: user.into(),
        auth_revision: 0,
    });
    InternalRequest { header, ..request }.encode_to_vec()
}

/// A request whose operation has this field number and content.
fn raw_request(number: u32, content: &[u8]) -> Vec<u8> {
    let mut bytes = sent_by("", InternalRequest::default());
    encode_field(number, &content.to_vec(), &mut bytes);
    bytes
}

/// A member of a cluster of three that has yet to apply these requests.
fn pending(requests: &[Vec<u8>]) -> RawFiles {
    let members = (1..=3).map(|id| add(id, id, false));
    let requests = requests.iter().map(|data| (false, data.clone()));
    RawFiles {
        version: "3.4.0",
        entries: members.chain(requests).collect(),
        applied: 3,
        ..RawFiles::default()
    }
}

#[test]
fn a_member_starts_only_if_every_unapplied_entry_is_understood() {
    let compare = |target| {
        let txn = TxnRequest {
            compare: vec![Compare {
                key: "k".into(),
                target,
                ..Default::default()
            }],
            ..Default::default()
        };
        raw_request(6, &txn.encode_to_vec())
    };
    let put = put(1).encode_to_vec();
    let publish = |id| raw_request(1301, &[0x08, id, 0x12, 0]);
    for (name, entry, starts) in [
        ("a new leader's entry", Vec::new(), Answer::Yes),
        ("a put", raw_request(4, &put), Answer::Yes),
        (
            "a put with an unknown field",
            raw_request(4, &[&put[..], &[0x78, 1]].concat()),
            Answer::Unknown,
        ),
        ("a comparison", compare(1), Answer::Yes),
        (
            "a comparison of an unknown kind",
            compare(9),
            Answer::Unknown,
        ),
        ("a list of users", raw_request(1106, &[]), Answer::Yes),
        (
            "an unknown request",
            raw_request(1999, &[]),
            Answer::Unknown,
        ),
        (
            "a downgrade",
            raw_request(1302, &[0x08, 1]),
            Answer::Unknown,
        ),
        (
            "no request",
            sent_by("", InternalRequest::default()),
            Answer::Unknown,
        ),
        (
            "bytes that are not a request",
            vec![0xff; 9],
            Answer::Unknown,
        ),
        (
            "this release's version",
            raw_request(1300, b"\x0a\x053.5.0"),
            Answer::Yes,
        ),
        (
            "a later version",
            raw_request(1300, b"\x0a\x053.6.0"),
            Answer::Unknown,
        ),
        ("a member's name", publish(2), Answer::Yes),
        ("an unknown member's name", publish(9), Answer::Unknown),
    ] {
        let mut files = pending(&[entry]);
        let found = files.inspect(&[1], Some("3.5.16"));
        assert_eq!(found.members[0].answers.starts, starts, "{name}: {found:?}");
        if starts == Answer::Unknown {
            assert_eq!(found.verdict, Verdict::Unknown, "{name}");
            files.applied = 4;
            let found = files.inspect(&[1], Some("3.5.16"));
            assert_eq!(
                found.members[0].answers.starts,
                Answer::Yes,
                "{name}: {found:?}"
            );
        }
    }
}

#[test]
fn a_new_password_of_a_user_without_options_stops_the_releases_before_3_5_8() {
    let change = |sender, name: &str| {
        let request = InternalRequest {
            auth_user_change_password: Some(AuthUserChangePasswordRequest {
                name: name.into(),
                ..Default::default()
            }),
            ..Default::default()
        };
        sent_by(sender, request)
    };
    let deletion = InternalRequest {
        auth_user_delete: Some(AuthUserDeleteRequest { name: "old".into() }),
        ..Default::default()
    };
    let user = |name: &str, options| -> RawRow {
        let user = User {
            name: name.into(),
            roles: vec![name.into()],
            options,
            ..Default::default()
        };
        ("authUsers", name.into(), user.encode_to_vec())
    };
    let crash = || vec![change("root", "old")];
    for (requests, uncommitted, release, starts) in [
        (crash(), 0, "3.5.7", Answer::No),
        (crash(), 0, "3.5.8", Answer::Yes),
        (crash(), 0, "3.4.23", Answer::Yes),
        (crash(), 1, "3.5.7", Answer::Unknown),
        (vec![change("root", "root")], 0, "3.5.7", Answer::Yes),
        (vec![change("old", "old")], 0, "3.5.7", Answer::Yes),
        (
            vec![sent_by("root", deletion), change("root", "old")],
            0,
            "3.5.7",
            Answer::Unknown,
        ),
    ] {
        let files = RawFiles {
            rows: vec![
                ("auth", "authEnabled".into(), vec![1]),
                user("old", None),
                user("root", Some(UserAddOptions::default())),
            ],
            uncommitted,
            ..pending(&requests)
        };
        let found = files.inspect(&[1], Some(release));
        assert_eq!(found.members[0].answers.starts, starts, "{found:?}");
        let advice = found.advice.first().map(|advice| &advice.steps[0].text);
        let names_fix = advice.is_some_and(|text| text.contains("etcd 3.5.8 or later"));
        assert_eq!(names_fix, starts != Answer::Yes, "{found:?}");
    }
}
