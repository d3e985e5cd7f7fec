//! Probes of the Auth service.

use client::calls::Call;
use client::rpc::{Credentials, Session};
use serde_json::{Value, json};

use crate::doctor::prober::{FailureKind, ProbeResult, Prober};

// These names have a digit, so that they become wildcards if an error message quotes them.
const ACCOUNT: &str = "account1";
const GUEST: &str = "guest1";
const UNKNOWN: &str = "unknown1";

fn credentials(user: &str) -> Value {
    json!({"name": user, "password": Credentials::of(user).password()})
}

async fn log_in(prober: &Prober, user: &str) -> ProbeResult<Session> {
    prober.call(Call::Authenticate, credentials(user)).await?;
    // This second login gives the session its token.
    let mut session = prober.sessions[0].clone();
    let login = Credentials::of(user).login();
    session.call(&login, 4 * prober.limit).await;
    Ok(session)
}

pub(super) async fn errors(prober: &Prober) -> ProbeResult {
    prober.call(Call::RoleAdd, json!({"name": ACCOUNT})).await?;
    prober.call(Call::UserAdd, credentials(ACCOUNT)).await?;
    #[rustfmt::skip]
    let invalid = [
        (Call::UserAdd, credentials(ACCOUNT), "etcdserver: user name already exists"),
        (Call::RoleAdd, json!({"name": ACCOUNT}), "etcdserver: role name already exists"),
        (Call::UserGet, json!({"name": UNKNOWN}), "etcdserver: user name not found"),
        (Call::RoleGet, json!({"role": UNKNOWN}), "etcdserver: role name not found"),
        (Call::RoleAdd, json!({}), "etcdserver: role name is empty"),
        (Call::UserRevokeRole, json!({"name": ACCOUNT, "role": ACCOUNT}), "etcdserver: role is not granted to the user"),
        (Call::RoleRevokePermission, json!({"role": ACCOUNT, "key": prober.key("a")}), "etcdserver: permission is not granted to the role"),
        (Call::Authenticate, credentials(ACCOUNT), "etcdserver: authentication is not enabled"),
    ];
    prober.expect_errors(invalid).await
}

pub(super) async fn auth(prober: &Prober) -> ProbeResult {
    prober.call(Call::RoleAdd, json!({"name": "root"})).await?;
    for user in ["root", GUEST] {
        prober.call(Call::UserAdd, credentials(user)).await?;
    }
    prober
        .call(Call::UserGrantRole, json!({"user": "root", "role": "root"}))
        .await?;
    prober.call(Call::AuthEnable, json!({})).await?;
    let (root, guest) = (log_in(prober, "root").await?, log_in(prober, GUEST).await?);
    let anonymous = &prober.sessions[0];
    let mut expired = anonymous.clone();
    expired.take_token("expired.1");
    let read = || json!({"key": prober.key("a")});
    #[rustfmt::skip]
    let denied = [
        (anonymous, Call::Range, read(), "etcdserver: user name is empty"),
        (&guest, Call::Range, read(), "etcdserver: permission denied"),
        (&expired, Call::Range, read(), "etcdserver: invalid auth token"),
        (anonymous, Call::Authenticate, credentials(UNKNOWN), "etcdserver: authentication failed, invalid user ID or password"),
        (&root, Call::UserDelete, json!({"name": "root"}), "etcdserver: invalid auth management"),
    ];
    for (session, call, body, message) in denied {
        let result = prober.call_on(session, call, body).await;
        match prober.expect_rejection(result, &[message], |_| true) {
            // A store can have auth without implementing all of its calls.
            Err(failure) if failure.kind == FailureKind::Rejected => {}
            result => result?,
        }
    }
    prober
        .call_on(&root, Call::AuthDisable, json!({}))
        .await
        .map(drop)
}
