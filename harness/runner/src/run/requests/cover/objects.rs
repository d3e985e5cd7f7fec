//! Applies each pair of operations to the same object.
//!
//! The requests that would notice a stale cache follow each operation at once, before another change can refresh it.
//! They are repeated on a restarted member, which has rebuilt its caches from its files.

use client::calls::Call;
use serde_json::json;

use super::CaseKind;
use super::builder::Builder;
use super::fixtures::{
    ALARMS, Fixture, add_role, add_user, alarm, delete, delete_role, delete_user, get, get_role,
    get_user, grant, grant_permission, grant_role, new_peer_url, password, put, put_with, read_all,
    revoke, time_to_live,
};
use crate::sequence::{Line, base64};

/// An object that no other pair uses.
struct Object {
    fixture: Fixture,
    operations: Vec<Line>,
}

type ObjectKind = fn(&mut Builder<'_>) -> Object;

/// An alarm affects the whole cluster, and etcd allows one learner. So each of their pairs needs its own restart.
const EXCLUSIVE: usize = usize::MAX;

pub(super) fn add_without_auth(builder: &mut Builder<'_>) {
    add_pairs(builder, &[key, lease], 1);
    add_pairs(builder, &[member, alarms], EXCLUSIVE);
}

/// Each change of accounts takes time in proportion to their number, so these are spread over several restarts.
pub(super) fn add_accounts(builder: &mut Builder<'_>) {
    add_pairs(builder, &[user, role, key_permission, range_permission], 3);
}

/// Spreads the pairs of each kind over at most this many restarts.
fn add_pairs(builder: &mut Builder<'_>, kinds: &[ObjectKind], restarts_max: usize) {
    let counts: Vec<_> = kinds
        .iter()
        .map(|kind| kind(builder).operations.len())
        .collect();
    let pairs_max = counts.iter().max().map_or(0, |count| count * count);
    let restarts = restarts_max.min(pairs_max);
    for round in 0..restarts {
        let mut fixtures = Vec::new();
        for (kind, count) in kinds.iter().zip(&counts) {
            for pair in (round..count * count).step_by(restarts) {
                let Object {
                    fixture,
                    operations,
                } = kind(builder);
                let both = [pair / count, pair % count]
                    .map(|index| builder.vary(operations[index].clone()));
                let can_send = both.iter().all(|line| builder.can_send(line));
                if can_send {
                    builder.add(&fixture.create);
                }
                if builder.add_case(CaseKind::Operations, &both, &fixture.probes) {
                    fixtures.push(fixture);
                }
            }
        }
        if fixtures.is_empty() {
            continue;
        }
        let restarted = builder.restart();
        for fixture in &fixtures {
            builder.add_for(restarted, &fixture.probes);
        }
        // An alarm is cleared first. Revoking a lease shows which keys the member has attached to it.
        for fixture in fixtures.iter().rev() {
            builder.add(&fixture.remove);
        }
        builder.add_for(restarted, &[read_all()]);
    }
    builder.add(&Fixture::keys(false).remove);
}

fn new_lease(builder: &mut Builder<'_>) -> String {
    (1_000 + builder.next_number()).to_string()
}

fn new_name(builder: &mut Builder<'_>, prefix: &str) -> String {
    format!("{prefix}{:05}", builder.next_number())
}

fn key(builder: &mut Builder<'_>) -> Object {
    let key = &new_name(builder, "key/");
    let own = &new_lease(builder);
    let other = &new_lease(builder);
    let keep_value = json!({"key": base64(key), "ignoreValue": true, "prevKv": true});
    Object {
        fixture: Fixture {
            create: vec![
                grant(own),
                grant(other),
                put_with(key, "lease", own.as_str()),
            ],
            probes: vec![get(key), time_to_live(own), time_to_live(other)],
            remove: vec![revoke(own), revoke(other)],
        },
        operations: vec![
            put_with(key, "prevKv", true),
            put_with(key, "lease", own.as_str()),
            put_with(key, "lease", other.as_str()),
            put_with(key, "ignoreLease", true),
            Line::new(Call::Put, keep_value),
            delete(key),
            revoke(own),
        ],
    }
}

fn lease(builder: &mut Builder<'_>) -> Object {
    let key = &new_name(builder, "leased/");
    let other_key = &format!("{key}/other");
    let lease = &new_lease(builder);
    Object {
        fixture: Fixture {
            create: vec![grant(lease), put_with(key, "lease", lease.as_str())],
            probes: vec![time_to_live(lease), get(key)],
            remove: vec![revoke(lease)],
        },
        operations: vec![
            Line::new(Call::LeaseGrant, json!({"ID": lease, "TTL": "900"})),
            Line::new(Call::LeaseKeepAlive, json!({"ID": lease})),
            revoke(lease),
            put_with(other_key, "lease", lease.as_str()),
            put(key),
            delete(key),
        ],
    }
}

fn alarms(_: &mut Builder<'_>) -> Object {
    let of_action = |action| ALARMS.map(|kind| alarm(action, kind, "$member1"));
    Object {
        fixture: Fixture::alarms(),
        operations: [of_action("ACTIVATE"), of_action("DEACTIVATE")].concat(),
    }
}

fn member(builder: &mut Builder<'_>) -> Object {
    let fixture = Fixture::learner(builder);
    let update = json!({"ID": "$added", "peerURLs": [new_peer_url(builder)]});
    let others = [
        Line::new(Call::MemberUpdate, update),
        Line::new(Call::MemberPromote, json!({"ID": "$added"})),
    ];
    Object {
        operations: [&fixture.create[..], &fixture.remove, &others].concat(),
        fixture,
    }
}

/// A user whose role may read and write from `key` to `end`.
struct Account {
    user: String,
    role: String,
    key: String,
    end: String,
}

impl Account {
    fn new(builder: &mut Builder<'_>) -> Self {
        let key = new_name(builder, "own/");
        Self {
            user: new_name(builder, "user"),
            role: new_name(builder, "role"),
            end: format!("{key}0"),
            key,
        }
    }

    fn grant(&self, access: &str) -> Line {
        grant_permission(&self.role, access, &self.key, &self.end)
    }

    fn revoke(&self) -> Line {
        let request =
            json!({"role": self.role, "key": base64(&self.key), "rangeEnd": base64(&self.end)});
        Line::new(Call::RoleRevokePermission, request)
    }

    fn revoke_role(&self) -> Line {
        Line::new(
            Call::UserRevokeRole,
            json!({"name": self.user, "role": self.role}),
        )
    }

    /// The user writes and reads with the token that it already has. `listing` shows the object itself.
    fn with(&self, listing: Line, operations: Vec<Line>) -> Object {
        let as_user = |line| Line {
            user: Some(self.user.clone()),
            ..line
        };
        Object {
            fixture: Fixture {
                create: vec![
                    add_role(&self.role),
                    self.grant("READWRITE"),
                    add_user(&self.user, &self.user),
                    grant_role(&self.user, &self.role),
                ],
                probes: vec![as_user(put(&self.key)), as_user(get(&self.key)), listing],
                remove: vec![delete_user(&self.user), delete_role(&self.role)],
            },
            operations,
        }
    }
}

fn user(builder: &mut Builder<'_>) -> Object {
    let account = Account::new(builder);
    let user = &account.user;
    let with_password =
        |call, owner| Line::new(call, json!({"name": user, "password": password(owner)}));
    let mut object = account.with(
        get_user(user),
        vec![
            add_user(user, "other"),
            with_password(Call::UserChangePassword, "other"),
            with_password(Call::UserChangePassword, user),
            grant_role(user, &account.role),
            account.revoke_role(),
            delete_user(user),
        ],
    );
    // The last login that succeeds gives the user a token, which the next operation may invalidate.
    let logins = [user, "other"].map(|owner| with_password(Call::Authenticate, owner));
    object.fixture.probes.extend(logins);
    object
}

fn role(builder: &mut Builder<'_>) -> Object {
    let account = Account::new(builder);
    let role = &account.role;
    account.with(
        get_role(role),
        vec![
            add_role(role),
            grant_role(&account.user, role),
            account.revoke_role(),
            account.grant("READWRITE"),
            delete_role(role),
        ],
    )
}

fn permission(account: &Account) -> Object {
    let grants = ["READ", "WRITE", "READWRITE"].map(|access| account.grant(access));
    let operations = grants.into_iter().chain([account.revoke()]).collect();
    account.with(get_role(&account.role), operations)
}

fn range_permission(builder: &mut Builder<'_>) -> Object {
    permission(&Account::new(builder))
}

fn key_permission(builder: &mut Builder<'_>) -> Object {
    permission(&Account {
        end: String::new(),
        ..Account::new(builder)
    })
}
