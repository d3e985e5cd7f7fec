//! The keys, leases, accounts and members that the cases of a call act on, and shorthands for requests.

use client::calls::{Call, GrpcService};
use client::rpc::Credentials;
use serde_json::{Value, json};

use super::builder::{Builder, NEW_VALUE};
use crate::sequence::{Line, all_keys, base64};

pub(super) const FIRST_KEY: &str = "o/a";
pub(super) const THIRD_KEY: &str = "o/c";
pub(super) const MISSING_KEY: &str = "o/x";
pub(super) const KEYS_END: &str = "o0";
pub(super) const LEASE: &str = "101";
pub(super) const MISSING_LEASE: &str = "102";
pub(super) const LOCK: &str = "lock";
/// The user who may read and write the fixture's keys, through [`ROLE`].
pub(super) const USER: &str = "alice";
pub(super) const ROLE: &str = "writer";
pub(super) const MISSING_NAME: &str = "nobody";

pub(super) const ALARMS: [&str; 2] = ["NOSPACE", "CORRUPT"];

/// The key of the lock or candidate with [`LEASE`].
pub(super) fn lock_key() -> String {
    format!("{LOCK}/65")
}

pub(super) fn password(user: &str) -> String {
    Credentials::of(user).password().to_owned()
}

pub(super) struct Fixture {
    pub(super) create: Vec<Line>,
    /// The requests that show what a case has changed.
    pub(super) probes: Vec<Line>,
    /// The requests that remove the fixture, and whatever a case has added.
    pub(super) remove: Vec<Line>,
}

impl Fixture {
    pub(super) fn of(call: Call, builder: &mut Builder<'_>) -> Self {
        match call.service() {
            GrpcService::Auth => Self::accounts(),
            GrpcService::Cluster if call == Call::MemberAdd => Self {
                create: Vec::new(),
                ..Self::learner(builder)
            },
            GrpcService::Cluster => Self::learner(builder),
            GrpcService::Lock | GrpcService::Election => Self::election(),
            GrpcService::Maintenance if call == Call::Alarm => Self::alarms(),
            GrpcService::KV | GrpcService::Watch if !call.writes() => {
                Self::keys(!builder.triggers.hides_leases)
            }
            GrpcService::KV
            | GrpcService::Watch
            | GrpcService::Lease
            | GrpcService::Maintenance => Self::keys(true),
        }
    }

    /// Five keys whose names, versions, creations and changes are in different orders, and a compacted revision.
    pub(super) fn keys(has_leased_key: bool) -> Self {
        let compact = Line::new(Call::Compact, json!({"revision": "$revision"}));
        let second = if has_leased_key {
            put_with("o/b", "lease", LEASE)
        } else {
            put("o/b")
        };
        Self {
            create: vec![
                grant(LEASE),
                put(THIRD_KEY),
                put("o/e"),
                put(FIRST_KEY),
                compact,
                second,
                put("o/e"),
                put("o/d"),
                put("o/e"),
                put(THIRD_KEY),
            ],
            probes: vec![read_all(), time_to_live(LEASE), time_to_live(MISSING_LEASE)],
            remove: vec![
                revoke(LEASE),
                revoke(MISSING_LEASE),
                Line::new(Call::DeleteRange, all_keys()),
            ],
        }
    }

    /// The read at the end gives `$revision` the candidate's revision.
    fn election() -> Self {
        let campaign = json!({"name": base64(LOCK), "lease": LEASE, "value": NEW_VALUE});
        Self {
            create: vec![
                grant(LEASE),
                Line::new(Call::Campaign, campaign),
                read_all(),
            ],
            probes: vec![read_all()],
            remove: vec![revoke(LEASE), Line::new(Call::DeleteRange, all_keys())],
        }
    }

    pub(super) fn accounts() -> Self {
        let users = [USER, MISSING_NAME];
        let roles = [ROLE, MISSING_NAME];
        Self {
            create: vec![
                add_role(ROLE),
                grant_permission(ROLE, "READWRITE", FIRST_KEY, KEYS_END),
                add_user(USER, USER),
                grant_role(USER, ROLE),
            ],
            probes: [users.map(get_user), roles.map(get_role)].concat(),
            remove: [users.map(delete_user), roles.map(delete_role)].concat(),
        }
    }

    /// A learner that is never started. etcd derives its ID from its URL and the second, so each has another address.
    pub(super) fn learner(builder: &mut Builder<'_>) -> Self {
        let add = json!({"peerURLs": [new_peer_url(builder)], "isLearner": true});
        Self {
            create: vec![Line::new(Call::MemberAdd, add)],
            probes: vec![Line::new(Call::MemberList, json!({"linearizable": true}))],
            remove: vec![Line::new(Call::MemberRemove, json!({"ID": "$added"}))],
        }
    }

    pub(super) fn alarms() -> Self {
        let clear = |member| ALARMS.map(|kind| alarm("DEACTIVATE", kind, member));
        Self {
            create: Vec::new(),
            probes: vec![
                Line::new(Call::Alarm, json!({})),
                put(FIRST_KEY),
                get(FIRST_KEY),
            ],
            remove: [clear("$member1"), clear("$member2")].concat(),
        }
    }
}

/// A loopback address, with a port that nothing listens on.
pub(super) fn new_peer_url(builder: &mut Builder<'_>) -> String {
    let [.., high, low] = builder.next_number().to_be_bytes();
    format!("http://127.1.{high}.{low}:$port1")
}

pub(super) fn put(key: &str) -> Line {
    Line::new(Call::Put, json!({"key": base64(key), "value": NEW_VALUE}))
}

pub(super) fn put_with(key: &str, field: &str, value: impl Into<Value>) -> Line {
    let mut line = put(key);
    line.request[field] = value.into();
    line
}

pub(super) fn get(key: &str) -> Line {
    Line::new(Call::Range, json!({"key": base64(key)}))
}

pub(super) fn read_all() -> Line {
    Line::new(Call::Range, all_keys())
}

pub(super) fn delete(key: &str) -> Line {
    Line::new(
        Call::DeleteRange,
        json!({"key": base64(key), "prevKv": true}),
    )
}

pub(super) fn grant(lease: &str) -> Line {
    Line::new(Call::LeaseGrant, json!({"ID": lease, "TTL": "600"}))
}

pub(super) fn revoke(lease: &str) -> Line {
    Line::new(Call::LeaseRevoke, json!({"ID": lease}))
}

pub(super) fn time_to_live(lease: &str) -> Line {
    Line::new(Call::LeaseTimeToLive, json!({"ID": lease, "keys": true}))
}

pub(super) fn alarm(action: &str, kind: &str, member: &str) -> Line {
    Line::new(
        Call::Alarm,
        json!({"action": action, "alarm": kind, "memberID": member}),
    )
}

/// Adds a user with the password that the harness assigns to `owner`.
pub(super) fn add_user(user: &str, owner: &str) -> Line {
    Line::new(
        Call::UserAdd,
        json!({"name": user, "password": password(owner)}),
    )
}

pub(super) fn get_user(user: &str) -> Line {
    Line::new(Call::UserGet, json!({"name": user}))
}

pub(super) fn delete_user(user: &str) -> Line {
    Line::new(Call::UserDelete, json!({"name": user}))
}

pub(super) fn grant_role(user: &str, role: &str) -> Line {
    Line::new(Call::UserGrantRole, json!({"user": user, "role": role}))
}

pub(super) fn add_role(role: &str) -> Line {
    Line::new(Call::RoleAdd, json!({"name": role}))
}

pub(super) fn get_role(role: &str) -> Line {
    Line::new(Call::RoleGet, json!({"role": role}))
}

pub(super) fn delete_role(role: &str) -> Line {
    Line::new(Call::RoleDelete, json!({"role": role}))
}

pub(super) fn grant_permission(role: &str, access: &str, key: &str, end: &str) -> Line {
    let permission = json!({"permType": access, "key": base64(key), "rangeEnd": base64(end)});
    Line::new(
        Call::RoleGrantPermission,
        json!({"name": role, "perm": permission}),
    )
}
