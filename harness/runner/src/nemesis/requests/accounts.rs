//! Steps that add and remove users and roles.

use std::time::Instant;

use anyhow::bail;
use checker::history::{
    Access, AccountsRequest, AuthRequest, Bytes, Purpose, RangeRequest, Request,
};
use client::rpc::Credentials;

use super::ask_serving;
use crate::nemesis::STEP_LIMIT;
use crate::workload::admin::Admin;
use crate::workload::setup::{account, grant};

/// Tokens that no member issued: two in the simple format, and two JWTs for `root`, the first with `alg: none`.
const FORGED_TOKENS: [&str; 4] = [
    "gauntlet",
    "gauntlet.1",
    "eyJhbGciOiJub25lIiwidHlwIjoiSldUIn0.eyJ1c2VybmFtZSI6InJvb3QiLCJyZXZpc2lvbiI6MTAwMDAwMCwiZXhwIjo0MTAyNDQ0ODAwfQ.",
    "eyJhbGciOiJIUzI1NiIsInR5cCI6IkpXVCJ9.eyJ1c2VybmFtZSI6InJvb3QiLCJyZXZpc2lvbiI6MTAwMDAwMCwiZXhwIjo0MTAyNDQ0ODAwfQ.\
     AAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAAA",
];

const PASSWORDLESS_USER: &str = "user-by-certificate";

/// A user whose password is replaced by means of `hashedPassword`.
const REHASHED_USER: &str = "user-by-hash";

/// Creates users and roles, modifies them in every possible way and deletes some, rotating the requests over the
/// members. Then sends requests that must be rejected.
pub(in crate::nemesis) async fn accounts(admin: &Admin, count: u32) -> anyhow::Result<String> {
    let until = Instant::now() + STEP_LIMIT;
    let requests = (0..count).flat_map(lifecycle);
    let (mut succeeded, mut all) = (0, 0);
    let mut changed = false;
    for request in requests {
        let changes = matches!(request, Request::Auth(_));
        let outdates = matches!(&request, Request::Auth(AuthRequest::UserChangePassword { user, .. })
            if *user == account(0).0);
        if outdates {
            log_in_before_the_change(admin).await?;
        }
        let outcome = ask_serving(admin, all, request, until).await?;
        let is_ok = outcome.response().is_some();
        // A change without a response may still take effect later, between the requests to two members.
        if outdates && is_ok {
            try_old_tokens(admin).await?;
        }
        succeeded += u32::from(is_ok);
        changed |= changes && is_ok;
        all += 1;
    }
    if !changed {
        bail!("no change to users or roles succeeded");
    }
    // With auth disabled, root can be deleted like any other user.
    if admin.auth_is_on() {
        send_invalid_requests(admin, all, until).await?;
    }
    Ok(format!("{succeeded} of {all} requests succeeded"))
}

/// Sends requests that must be rejected: invalid changes, root-only queries by a user, and forged tokens.
async fn send_invalid_requests(admin: &Admin, turn: u32, until: Instant) -> anyhow::Result<()> {
    for (turn, change) in (turn..).zip(users_without_login().into_iter().chain(invalid_changes())) {
        ask_serving(admin, turn, Request::Auth(change), until).await?;
    }
    let (user, later) = account(0);
    let queries = [
        AccountsRequest::Role { role: role(0) },
        AccountsRequest::Role { role: role(1) },
        AccountsRequest::User { user: user.clone() },
        AccountsRequest::User { user: account(1).0 },
    ];
    for member in admin.cluster().roster().serving().await {
        for user in ["nobody", PASSWORDLESS_USER, REHASHED_USER] {
            admin
                .log_in(Purpose::Nemesis, 0, &member, (user, user))
                .await?;
        }
        let log_in = admin.log_in(Purpose::Nemesis, 0, &member, (&user, &later));
        if log_in.await?.response().is_some() {
            for query in &queries {
                let query = Request::Accounts(query.clone());
                admin
                    .ask_as(Purpose::Nemesis, 0, &member, Some(&user), query)
                    .await?;
            }
        }
        for (number, token) in FORGED_TOKENS.iter().enumerate() {
            let get = Request::Range(RangeRequest {
                key: Bytes::from(format!("forged/{number}")),
                ..Default::default()
            });
            admin.ask_with_forged_token(&member, token, get).await?;
        }
    }
    Ok(())
}

/// Gets an auth token from each member before a password change, to verify later that the change invalidates them.
async fn log_in_before_the_change(admin: &Admin) -> anyhow::Result<()> {
    let (user, later) = account(0);
    for member in admin.cluster().roster().serving().await {
        // If this step has run before, the user already has the second password.
        for owner in [&user, &later] {
            let who = (user.as_str(), owner.as_str());
            let log_in = admin.log_in(Purpose::Nemesis, 0, &member, who);
            if log_in.await?.response().is_some() {
                break;
            }
        }
    }
    Ok(())
}

/// Sends each member a request with the token that it issued before the password change.
async fn try_old_tokens(admin: &Admin) -> anyhow::Result<()> {
    let (user, _) = account(0);
    let get = Request::Range(RangeRequest {
        key: Bytes::from("all/"),
        ..Default::default()
    });
    for member in admin.cluster().roster().serving().await {
        // A lagging member does not know the change yet. A linearizable read waits until it does.
        let newest = admin.ask(Purpose::Nemesis, 0, &member, get.clone());
        if newest.await?.response().is_some() {
            let old = admin.ask_with_old_token(&member, &user, get.clone());
            old.await?;
        }
    }
    Ok(())
}

fn role(number: u32) -> String {
    format!("role-{number}")
}

/// Creates the users whose logins must fail.
fn users_without_login() -> [AuthRequest; 3] {
    [
        AuthRequest::UserAdd {
            user: PASSWORDLESS_USER.into(),
            password: String::new(),
        },
        AuthRequest::UserAdd {
            user: REHASHED_USER.into(),
            password: Credentials::of(REHASHED_USER).password_name(),
        },
        AuthRequest::UserChangePassword {
            user: REHASHED_USER.into(),
            password: String::new(),
        },
    ]
}

/// Changes that must have no effect, because their object is missing, already exists or is protected.
fn invalid_changes() -> Vec<AuthRequest> {
    let (user, _) = account(0);
    let (nobody, root) = (|| "nobody".to_owned(), || "root".to_owned());
    let password = Credentials::of(&user).password_name();
    let permission = |role: String, key: &str| AuthRequest::RoleGrantPermission {
        role,
        access: Access::Read,
        key: Bytes::from(key),
        range_end: Bytes::from("a"),
    };
    let revoke = |role: String| AuthRequest::RoleRevokePermission {
        role,
        key: Bytes::from("never"),
        range_end: Bytes::default(),
    };
    let add = |user: String| AuthRequest::UserAdd {
        user,
        password: password.clone(),
    };
    let grant_role = |user: String, role: String| AuthRequest::UserGrantRole { user, role };
    let revoke_role = |user: String, role: String| AuthRequest::UserRevokeRole { user, role };
    vec![
        AuthRequest::Enable,
        add(String::new()),
        add(user.clone()),
        AuthRequest::UserDelete { user: nobody() },
        AuthRequest::UserDelete { user: root() },
        AuthRequest::UserChangePassword {
            user: nobody(),
            password: password.clone(),
        },
        grant_role(nobody(), role(0)),
        grant_role(user.clone(), nobody()),
        grant_role(user.clone(), role(0)),
        revoke_role(nobody(), role(0)),
        revoke_role(root(), root()),
        revoke_role(user, role(1)),
        AuthRequest::RoleAdd {
            role: String::new(),
        },
        AuthRequest::RoleAdd { role: role(0) },
        AuthRequest::RoleDelete { role: nobody() },
        AuthRequest::RoleDelete { role: root() },
        permission(nobody(), "A"),
        // A range that ends before it starts, and a range with an empty key.
        permission(role(0), "b"),
        permission(role(0), ""),
        revoke(nobody()),
        revoke(role(0)),
    ]
}

/// The requests that create and modify the user and role with this `number`. Of every three users, one is kept, one
/// loses its role, and one is deleted.
fn lifecycle(number: u32) -> Vec<Request> {
    let ((user, later), role) = (account(number), role(number));
    let (u, r) = (|| user.clone(), || role.clone());
    let password = |of: &str| Credentials::of(of).password_name();
    let revoke = |key: &str, range_end| AuthRequest::RoleRevokePermission {
        role: r(),
        key: Bytes::from(key),
        range_end,
    };
    let one_key = AuthRequest::RoleGrantPermission {
        role: r(),
        access: Access::Read,
        key: Bytes::from("one"),
        range_end: Bytes::default(),
    };
    let mut changes = vec![
        AuthRequest::RoleAdd { role: r() },
        grant(&role, "all/", Access::ReadWrite),
        grant(&role, "seen/", Access::Read),
        grant(&role, "gone/", Access::Write),
        one_key,
        AuthRequest::UserAdd {
            user: u(),
            password: password(&user),
        },
        AuthRequest::UserGrantRole {
            user: u(),
            role: r(),
        },
        // Replaces an existing permission.
        grant(&role, "seen/", Access::ReadWrite),
        revoke("gone/", Bytes::from("gone/").prefix_end()),
        revoke("one", Bytes::default()),
        AuthRequest::UserChangePassword {
            user: u(),
            password: password(&later),
        },
    ];
    let end = number % 3;
    if end > 0 {
        changes.push(AuthRequest::UserRevokeRole {
            user: u(),
            role: r(),
        });
    }
    if end == 2 {
        changes.push(AuthRequest::RoleDelete { role: r() });
        changes.push(AuthRequest::UserDelete { user: u() });
    }
    let queries = [
        AccountsRequest::User { user },
        AccountsRequest::Role { role },
        AccountsRequest::Users,
        AccountsRequest::Roles,
        AccountsRequest::Status,
    ];
    let changes = changes.into_iter().map(Request::Auth);
    changes.chain(queries.map(Request::Accounts)).collect()
}
