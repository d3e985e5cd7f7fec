//! Lists the fields that are ignored, and those that are translated before comparison.
//!
//! `harness/store/CONFORMANCE.md` has the same list, and a test keeps the two in sync.

/// Fields that are not compared: message, field, and why.
pub(crate) const IGNORED: &[(&str, &str, &str)] = &[
    (
        "ResponseHeader",
        "cluster_id",
        "a hash of the members' URLs, which differ",
    ),
    (
        "ResponseHeader",
        "raft_term",
        "the number of elections differs",
    ),
    (
        "StatusResponse",
        "raft_term",
        "the number of elections differs",
    ),
    (
        "StatusResponse",
        "raft_index",
        "the number of raft entries differs",
    ),
    (
        "StatusResponse",
        "raft_applied_index",
        "the number of raft entries differs",
    ),
    ("StatusResponse", "db_size", "the file formats differ"),
    (
        "StatusResponse",
        "db_size_in_use",
        "the file formats differ",
    ),
    (
        "HashResponse",
        "hash",
        "a hash of the whole file, whose format differs",
    ),
    ("AuthenticateResponse", "token", "random"),
];

/// Fields of which only the sign is compared: message, field, and why.
pub(crate) const SIGN_ONLY: &[(&str, &str, &str)] = &[(
    "LeaseTimeToLiveResponse",
    "ttl",
    "the remaining time; -1 means that the lease does not exist",
)];

/// Lists whose order is not compared: message, field, and why.
pub(crate) const UNORDERED: &[(&str, &str, &str)] = &[
    ("MemberListResponse", "members", MEMBERS),
    ("MemberAddResponse", "members", MEMBERS),
    ("MemberRemoveResponse", "members", MEMBERS),
    ("MemberUpdateResponse", "members", MEMBERS),
    ("MemberPromoteResponse", "members", MEMBERS),
    ("LeaseTimeToLiveResponse", "keys", MAP),
    ("StatusResponse", "errors", MAP),
    ("AlarmResponse", "alarms", MAP),
];
const MAP: &str = "in the order of a Go map, which is random";
const MEMBERS: &str = "in the order of their ids, which depend on URLs and time";

/// Other aspects that are not compared.
pub(crate) const OTHERWISE: &[(&str, &str)] = &[
    (
        "watch batching",
        "each watch's events are compared in order; their grouping into messages, those messages' headers and `fragment` are not",
    ),
    (
        "progress",
        "requested until it arrives, unless a watch starts at a future revision: etcd 3.5.16 then sends it, but the store and later releases do not",
    ),
    (
        "snapshot",
        "it must complete and end with the SHA-256 of its content; the bytes depend on the file format",
    ),
];

/// How a field is translated between a sequence and one of the two members.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// Counted from the revision at the sequence's start.
    Revision,
    /// Under the sequence's prefix.
    Key,
    /// A lease ID. One that the member generated is identified by its sequence number.
    Lease,
    /// A member's id.
    Member,
    /// Text that may contain the member's ID or one of its URLs.
    Text,
}

const TRANSLATED: &[(&str, &[&str], Kind)] = &[
    ("ResponseHeader", &["revision"], Kind::Revision),
    ("ResponseHeader", &["member_id"], Kind::Member),
    (
        "KeyValue",
        &["create_revision", "mod_revision"],
        Kind::Revision,
    ),
    ("KeyValue", &["key"], Kind::Key),
    ("KeyValue", &["lease"], Kind::Lease),
    (
        "RangeRequest",
        &[
            "revision",
            "min_mod_revision",
            "max_mod_revision",
            "min_create_revision",
            "max_create_revision",
        ],
        Kind::Revision,
    ),
    ("RangeRequest", &["key", "range_end"], Kind::Key),
    ("PutRequest", &["key"], Kind::Key),
    ("DeleteRangeRequest", &["key", "range_end"], Kind::Key),
    (
        "Compare",
        &["create_revision", "mod_revision"],
        Kind::Revision,
    ),
    ("Compare", &["key", "range_end"], Kind::Key),
    ("CompactionRequest", &["revision"], Kind::Revision),
    ("WatchCreateRequest", &["start_revision"], Kind::Revision),
    ("WatchCreateRequest", &["key", "range_end"], Kind::Key),
    ("WatchResponse", &["compact_revision"], Kind::Revision),
    ("HashKVRequest", &["revision"], Kind::Revision),
    (
        "HashKVResponse",
        &["compact_revision", "hash_revision"],
        Kind::Revision,
    ),
    ("LeaseGrantResponse", &["id"], Kind::Lease),
    ("LeaseStatus", &["id"], Kind::Lease),
    ("LeaseTimeToLiveResponse", &["keys"], Kind::Key),
    ("Permission", &["key", "range_end"], Kind::Key),
    (
        "AuthRoleRevokePermissionRequest",
        &["key", "range_end"],
        Kind::Key,
    ),
    ("Member", &["id"], Kind::Member),
    ("Member", &["peer_urls", "client_urls"], Kind::Text),
    ("MemberAddRequest", &["peer_urls"], Kind::Text),
    ("MemberUpdateRequest", &["id"], Kind::Member),
    ("MemberUpdateRequest", &["peer_urls"], Kind::Text),
    ("MemberRemoveRequest", &["id"], Kind::Member),
    ("MemberPromoteRequest", &["id"], Kind::Member),
    ("AlarmRequest", &["member_id"], Kind::Member),
    ("AlarmMember", &["member_id"], Kind::Member),
    ("StatusResponse", &["leader"], Kind::Member),
    ("StatusResponse", &["errors"], Kind::Text),
    ("WatchResponse", &["cancel_reason"], Kind::Text),
    ("MoveLeaderRequest", &["target_id"], Kind::Member),
];

/// Whether this list's order is not compared.
pub(crate) fn unordered(message: &str, field: &str) -> bool {
    listed(UNORDERED, message, field)
}

/// How this field is translated, if it is.
pub(crate) fn kind(message: &str, field: &str) -> Option<Kind> {
    TRANSLATED
        .iter()
        .find(|(known, fields, _)| *known == message && fields.contains(&field))
        .map(|(_, _, kind)| *kind)
}

fn listed(list: &[(&str, &str, &str)], message: &str, field: &str) -> bool {
    list.iter()
        .any(|(known, listed, _)| (*known, *listed) == (message, field))
}

/// Whether this field is not compared.
pub(crate) fn ignored(message: &str, field: &str) -> bool {
    listed(IGNORED, message, field)
}

/// Whether only this field's sign is compared.
pub(crate) fn sign_only(message: &str, field: &str) -> bool {
    listed(SIGN_ONLY, message, field)
}

#[test]
fn listed_fields_exist() {
    let names = IGNORED
        .iter()
        .chain(SIGN_ONLY)
        .chain(UNORDERED)
        .map(|(message, field, _)| (*message, *field))
        .chain(
            TRANSLATED
                .iter()
                .flat_map(|(message, fields, _)| fields.iter().map(|field| (*message, *field))),
        );
    for (message, field) in names {
        let known = ["etcdserverpb", "mvccpb", "authpb"]
            .iter()
            .filter_map(|package| api_pool().get_message_by_name(&format!("{package}.{message}")))
            .any(|descriptor| descriptor.get_field_by_name(field).is_some());
        assert!(known, "{message}.{field}");
    }
}

#[cfg(test)]
fn api_pool() -> prost_reflect::DescriptorPool {
    prost_reflect::DescriptorPool::decode(api::pb::DESCRIPTORS).unwrap()
}

#[test]
fn the_documented_table_is_this_list() {
    let document = include_str!("../../CONFORMANCE.md");
    for (message, field, why) in IGNORED.iter().chain(SIGN_ONLY).chain(UNORDERED) {
        let row = format!("| `{message}.{field}` | {why} |");
        assert!(document.contains(&row), "missing: {row}");
    }
    for (what, how) in OTHERWISE {
        let row = format!("| {what} | {how} |");
        assert!(document.contains(&row), "missing: {row}");
    }
    let (_, section) = document.split_once("## What is not compared").unwrap();
    let rows = section
        .lines()
        .filter(|line| line.starts_with("| "))
        .count();
    // Each of the four tables has a heading and a rule.
    let listed = IGNORED.len() + SIGN_ONLY.len() + UNORDERED.len() + OTHERWISE.len();
    assert_eq!(rows, listed + 2 * 4);
}
