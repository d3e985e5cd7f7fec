//! Probes of leases, and of the services that are built on them.

use std::time::{Duration, Instant};

use client::calls::Call;
use serde_json::{Value, json};

use super::create_request;
use super::watches::open_after_list;
use crate::doctor::prober::{FailureKind, ProbeResult, Prober, Response};

/// The TTL of a lease that does not expire during the probes, in seconds.
const LONG_TTL: i64 = 600;

/// The TTL of a lease that is to expire, for each attempt. On a busy machine it may expire before its keys are written.
const SHORT_TTLS: [u64; 3] = [1, 4, 10];

/// The longest TTL whose expiry a probe waits for, in seconds. A store may grant a longer TTL than was requested.
const AWAITED_TTL_MAX: u64 = 30;

/// An ID that no lease has.
const UNKNOWN_LEASE: i64 = 7_000_001;
const NOT_FOUND: &str = "etcdserver: requested lease not found";

async fn grant_long(prober: &Prober) -> ProbeResult<i64> {
    let response = prober
        .call(Call::LeaseGrant, json!({"TTL": LONG_TTL}))
        .await?;
    let id = response.body["ID"].as_i64().unwrap_or(0);
    response.ensure(id != 0, "ID is 0")?;
    Ok(id)
}

/// Grants a lease and attaches the key `a` to it.
async fn lease_with_key(prober: &Prober) -> ProbeResult<(i64, String)> {
    let (id, key) = (grant_long(prober).await?, prober.key("a"));
    prober.commit(create_request(&key, "1", id)).await?;
    Ok((id, key))
}

pub(super) async fn grant(prober: &Prober) -> ProbeResult {
    let (id, key) = lease_with_key(prober).await?;
    prober
        .get(&key)
        .await?
        .expect(json!({"kvs": [{"lease": id}]}))
        .map(drop)
}

pub(super) async fn put(prober: &Prober) -> ProbeResult {
    let (id, key) = (grant_long(prober).await?, prober.key("a"));
    for lease in [id, 0] {
        prober
            .call(Call::Put, json!({"key": key, "value": "1", "lease": lease}))
            .await?;
        prober
            .get(&key)
            .await?
            .expect(json!({"kvs": [{"lease": lease}]}))?;
    }
    Ok(())
}

pub(super) async fn other_revisions(prober: &Prober) -> ProbeResult {
    let mut revision = prober.create(&prober.key("a"), "1").await?;
    let mut id = Value::from(0);
    for call in [
        Call::LeaseGrant,
        Call::LeaseKeepAlive,
        Call::LeaseRevoke,
        Call::Compact,
    ] {
        let request = match call {
            Call::LeaseGrant => json!({"TTL": LONG_TTL}),
            Call::Compact => json!({"revision": revision}),
            _ => json!({"ID": id}),
        };
        let Some(response) = prober.try_call(call, request).await? else {
            continue;
        };
        if call == Call::LeaseGrant {
            id = response.body["ID"].as_i64().unwrap_or(0).into();
        }
        let next = prober
            .create(&prober.key(&revision.to_string()), "1")
            .await?;
        let detail =
            format!("the writes before and after it have the revisions {revision} and {next}");
        response.ensure(next == revision + 1, detail)?;
        revision = next;
    }
    Ok(())
}

pub(super) async fn revoke(prober: &Prober) -> ProbeResult {
    let (id, key) = lease_with_key(prober).await?;
    prober.call(Call::LeaseRevoke, json!({"ID": id})).await?;
    prober.get(&key).await?.expect(json!({"kvs": []})).map(drop)
}

pub(super) async fn keep_alive(prober: &Prober) -> ProbeResult {
    let id = grant_long(prober).await?;
    let response = prober.call(Call::LeaseKeepAlive, json!({"ID": id})).await?;
    response
        .expect(json!({"ID": id, "TTL": LONG_TTL}))
        .map(drop)
}

pub(super) async fn time_to_live(prober: &Prober) -> ProbeResult {
    let (id, key) = lease_with_key(prober).await?;
    let response = prober
        .call(Call::LeaseTimeToLive, json!({"ID": id, "keys": true}))
        .await?;
    response
        .expect(json!({"grantedTTL": LONG_TTL, "keys": [key]}))
        .map(drop)
}

pub(super) async fn list(prober: &Prober) -> ProbeResult {
    let id = grant_long(prober).await?;
    let response = prober.call(Call::LeaseLeases, json!({})).await?;
    let mut leases = response.body["leases"].as_array().into_iter().flatten();
    response.ensure(
        leases.any(|lease| lease["ID"] == id),
        format!("the lease {id} is missing"),
    )
}

pub(super) async fn ids(prober: &Prober) -> ProbeResult {
    let first = grant_long(prober).await?;
    let second = prober
        .call(Call::LeaseGrant, json!({"TTL": LONG_TTL}))
        .await?;
    second.ensure(
        second.body["ID"] != first,
        format!("two leases have the ID {first}"),
    )?;
    let chosen = 7_000_000;
    let put = create_request(&prober.key("a"), "1", chosen);
    prober.expect_error(Call::Txn, put, &[NOT_FOUND]).await?;
    let response = prober
        .call(Call::LeaseGrant, json!({"TTL": LONG_TTL, "ID": chosen}))
        .await?;
    response.expect(json!({"ID": chosen})).map(drop)
}

pub(super) async fn unknown(prober: &Prober) -> ProbeResult {
    for (call, ttl) in [(Call::LeaseTimeToLive, -1), (Call::LeaseKeepAlive, 0)] {
        let response = prober.call(call, json!({"ID": UNKNOWN_LEASE})).await?;
        response.expect(json!({"ID": UNKNOWN_LEASE, "TTL": ttl}))?;
    }
    Ok(())
}

pub(super) async fn errors(prober: &Prober) -> ProbeResult {
    let id = grant_long(prober).await?;
    #[rustfmt::skip]
    let invalid = [
        (Call::LeaseRevoke, json!({"ID": UNKNOWN_LEASE}), NOT_FOUND),
        (Call::LeaseGrant, json!({"ID": id, "TTL": LONG_TTL}), "etcdserver: lease already exists"),
        (Call::LeaseGrant, json!({"TTL": 9_000_000_001_i64}), "etcdserver: too large lease TTL"),
    ];
    prober.expect_errors(invalid).await
}

pub(super) async fn keys_only(prober: &Prober) -> ProbeResult {
    let (id, _) = lease_with_key(prober).await?;
    let response = prober.list(json!({"keysOnly": true})).await?;
    let expected = json!({"kvs": [{"lease": id}]});
    if response.body["kvs"][0]["lease"].is_null() {
        response.expect_present(expected).map(drop)
    } else {
        response.expect(expected).map(drop)
    }
}

pub(super) async fn locks(prober: &Prober) -> ProbeResult {
    let lease = grant_long(prober).await?;
    let locked = prober
        .call(
            Call::Lock,
            json!({"name": prober.key("lock"), "lease": lease}),
        )
        .await?;
    let key = format!("{}/{lease:x}", prober.key("lock"));
    locked.expect(json!({"key": key}))?;
    prober.call(Call::Unlock, json!({"key": key})).await?;
    let campaign = json!({"name": prober.key("seat"), "lease": lease, "value": "1"});
    prober
        .call(Call::Campaign, campaign)
        .await?
        .expect(json!({"leader": {"lease": lease}}))
        .map(drop)
}

/// Attaches keys to a short lease, and returns the events of their creation and expiry.
async fn await_expiry(prober: &Prober, names: &[&str]) -> ProbeResult<Response> {
    let mut stream = open_after_list(prober, json!({})).await?;
    let (start, ttl) = (Instant::now(), SHORT_TTLS[prober.attempt]);
    let lease = prober.call(Call::LeaseGrant, json!({"TTL": ttl})).await?;
    let id = lease.body["ID"].as_i64().unwrap_or(0);
    for name in names {
        let created = prober
            .commit(create_request(&prober.key(name), "1", id))
            .await;
        created.map_err(|mut failure| {
            if start.elapsed().as_secs() >= ttl {
                failure.kind = FailureKind::Transient;
            }
            failure
        })?;
    }
    // A store may raise the TTL to its minimum.
    let granted = lease.body["TTL"].as_u64().unwrap_or(0).max(ttl);
    let limit = Duration::from_secs(granted.min(AWAITED_TTL_MAX)) + 2 * prober.limit;
    let events = stream.events_within(2 * names.len(), limit).await;
    events.map_err(|mut failure| {
        if granted > AWAITED_TTL_MAX {
            failure.kind = FailureKind::Transient;
            failure.detail = format!("the shortest TTL, {granted} s, is too long to wait for");
        }
        failure
    })
}

pub(super) async fn expiry(prober: &Prober) -> ProbeResult {
    let events = await_expiry(prober, &["a"]).await?;
    events.expect(json!({"events": [{"type": null}, {"type": "DELETE"}]}))?;
    prober
        .get(&prober.key("a"))
        .await?
        .expect(json!({"kvs": []}))
        .map(drop)
}

pub(super) async fn atomic_expiry(prober: &Prober) -> ProbeResult {
    let response = await_expiry(prober, &["a", "b"]).await?;
    let [first, second] = [2, 3].map(|index| &response.body["events"][index]["kv"]["modRevision"]);
    let detail = format!("two keys of one lease expired at the revisions {first} and {second}");
    response.ensure(first == second, detail)
}
