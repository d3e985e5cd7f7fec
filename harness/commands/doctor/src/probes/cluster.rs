//! Probes of the Cluster, Maintenance and Auth services. None changes the cluster's membership.

use checker::history::Request;
use client::calls::Call;
use client::rpc::Credentials;
use serde_json::json;

use crate::prober::{ProbeResult, Prober};

/// An ID that no member has.
const UNKNOWN_MEMBER: u64 = 7;
const MEMBER_NOT_FOUND: [&str; 2] = ["etcdserver: member not found", "ID not found"];

pub(super) async fn status(prober: &Prober) -> ProbeResult {
    let response = prober.call(Call::Status, json!({})).await?;
    let version = &response.body["version"];
    let text = version.as_str().unwrap_or_default().trim_start_matches('v');
    let is_version = semver::Version::parse(text).is_ok();
    response.ensure(
        is_version,
        format!("version is {version}; etcd: a semantic version"),
    )
}

pub(super) async fn members(prober: &Prober) -> ProbeResult {
    let status = prober.call(Call::Status, json!({})).await?;
    let id = &status.body["header"]["memberId"];
    let list = prober.call(Call::MemberList, json!({})).await?;
    let mut members = list.body["members"].as_array().into_iter().flatten();
    let is_listed = !id.is_null() && members.any(|member| member["ID"] == *id);
    list.ensure(is_listed, "no member has the ID that Status reports")?;
    let remove = json!({"ID": UNKNOWN_MEMBER});
    prober
        .expect_error(Call::MemberRemove, remove, &MEMBER_NOT_FOUND)
        .await
}

pub(super) async fn learner(prober: &Prober) -> ProbeResult {
    let promote = json!({"ID": UNKNOWN_MEMBER});
    prober
        .expect_error(Call::MemberPromote, promote, &MEMBER_NOT_FOUND)
        .await
}

pub(super) async fn move_leader(prober: &Prober) -> ProbeResult {
    let errors = [
        "etcdserver: bad leader transferee",
        "etcdserver: not leader",
    ];
    prober
        .expect_error(
            Call::MoveLeader,
            json!({"targetID": UNKNOWN_MEMBER}),
            &errors,
        )
        .await
}

pub(super) async fn hash(prober: &Prober) -> ProbeResult {
    let mut hashes = Vec::new();
    for name in ["a", "b"] {
        let revision = prober.create(&prober.key(name), "1").await?;
        hashes.push(
            prober
                .call(Call::HashKV, json!({"revision": revision}))
                .await?,
        );
    }
    let has_changed = hashes[0].body["hash"] != hashes[1].body["hash"];
    hashes[1].ensure(has_changed, "the hash is the same as before a write")
}

pub(super) async fn alarm(prober: &Prober) -> ProbeResult {
    let status = prober.call(Call::Status, json!({})).await?;
    let member = status.body["header"]["memberId"].as_u64().unwrap_or(0);
    let change = |action: &str| json!({"action": action, "memberID": member, "alarm": "NOSPACE"});
    prober.call(Call::Alarm, change("ACTIVATE")).await?;
    let listed = prober.call(Call::Alarm, json!({})).await;
    prober.call(Call::Alarm, change("DEACTIVATE")).await?;
    listed?
        .expect(json!({"alarms": [{"alarm": "NOSPACE"}]}))
        .map(drop)
}

pub(super) async fn defragment(prober: &Prober) -> ProbeResult {
    prober.call(Call::Defragment, json!({})).await.map(drop)
}

pub(super) async fn snapshot(prober: &Prober) -> ProbeResult {
    let response = prober.call(Call::Snapshot, json!({})).await?;
    response.ensure(!response.body["blob"].is_null(), "the snapshot is empty")
}

pub(super) async fn auth(prober: &Prober) -> ProbeResult {
    let root = Credentials::of("root");
    prober.call(Call::RoleAdd, json!({"name": "root"})).await?;
    prober
        .call(
            Call::UserAdd,
            json!({"name": "root", "password": root.password()}),
        )
        .await?;
    prober
        .call(Call::UserGrantRole, json!({"user": "root", "role": "root"}))
        .await?;
    prober.call(Call::AuthEnable, json!({})).await?;
    let read = json!({"key": prober.key("a")});
    prober
        .expect_error(Call::Range, read, &["etcdserver: user name is empty"])
        .await?;
    let mut session = prober.sessions[0].clone();
    let login = Request::Authenticate {
        user: root.user.clone(),
        password: root.password_name(),
    };
    let credentials = json!({"name": "root", "password": root.password()});
    prober.call(Call::Authenticate, credentials).await?;
    // This second login gives the session its token.
    session.call(&login, 4 * prober.limit).await;
    prober
        .call_on(&session, Call::AuthDisable, json!({}))
        .await
        .map(drop)
}
