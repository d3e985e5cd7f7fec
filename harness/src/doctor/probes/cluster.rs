//! Probes of the Cluster and Maintenance services. None changes the cluster's membership.

use client::calls::Call;
use serde_json::{Value, json};

use super::create_request;
use crate::doctor::prober::{ProbeResult, Prober, Response};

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
        .expect_specific_error(Call::MemberRemove, remove, &MEMBER_NOT_FOUND)
        .await
}

pub(super) async fn learner(prober: &Prober) -> ProbeResult {
    let promote = json!({"ID": UNKNOWN_MEMBER});
    prober
        .expect_specific_error(Call::MemberPromote, promote, &MEMBER_NOT_FOUND)
        .await
}

pub(super) async fn move_leader(prober: &Prober) -> ProbeResult {
    let errors = [
        "etcdserver: bad leader transferee",
        "etcdserver: not leader",
    ];
    prober
        .expect_specific_error(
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

/// Sends a request while a NOSPACE alarm is raised.
async fn call_during_alarm(
    prober: &Prober,
    call: Call,
    body: Value,
) -> ProbeResult<ProbeResult<Response>> {
    let status = prober.call(Call::Status, json!({})).await?;
    let member = status.body["header"]["memberId"].as_u64().unwrap_or(0);
    let change = |action: &str| json!({"action": action, "memberID": member, "alarm": "NOSPACE"});
    prober.call(Call::Alarm, change("ACTIVATE")).await?;
    let result = prober.call(call, body).await;
    prober.call(Call::Alarm, change("DEACTIVATE")).await?;
    Ok(result)
}

pub(super) async fn alarm(prober: &Prober) -> ProbeResult {
    let listed = call_during_alarm(prober, Call::Alarm, json!({})).await??;
    listed
        .expect(json!({"alarms": [{"alarm": "NOSPACE"}]}))
        .map(drop)
}

pub(super) async fn no_space(prober: &Prober) -> ProbeResult {
    let put = create_request(&prober.key("a"), "1", 0);
    let result = call_during_alarm(prober, Call::Txn, put).await?;
    prober.expect_rejection(
        result,
        &["etcdserver: mvcc: database space exceeded"],
        |_| true,
    )
}

pub(super) async fn defragment(prober: &Prober) -> ProbeResult {
    prober.call(Call::Defragment, json!({})).await.map(drop)
}

pub(super) async fn snapshot(prober: &Prober) -> ProbeResult {
    let response = prober.call(Call::Snapshot, json!({})).await?;
    response.ensure(!response.body["blob"].is_null(), "the snapshot is empty")
}
