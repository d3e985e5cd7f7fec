//! Probes of watches. A probe shows that an event is absent by receiving a later one, not by waiting.

use serde_json::{Value, json};

use super::keys::write_and_compact;
use crate::doctor::prober::{ProbeResult, Prober, WatchStream};

/// Opens a watch, and fails unless the store confirms its creation.
pub(super) async fn open(prober: &Prober, create: Value) -> ProbeResult<WatchStream> {
    let (stream, response) = prober.watch(create).await?;
    response.expect(json!({"canceled": false, "created": true}))?;
    Ok(stream)
}

/// Opens a watch of the probe's prefix as Kubernetes does: from the revision after a list.
pub(super) async fn open_after_list(
    prober: &Prober,
    mut options: Value,
) -> ProbeResult<WatchStream> {
    options["startRevision"] = (prober.list(json!({})).await?.revision() + 1).into();
    open(prober, prober.in_prefix(options)).await
}

/// Creates, updates and deletes the key `a`. Returns the revisions, and the events without previous key-values.
async fn change_key(prober: &Prober) -> ProbeResult<([i64; 3], Value)> {
    let key = prober.key("a");
    let created = prober.create(&key, "1").await?;
    prober.create(&prober.outside_key(), "1").await?;
    let updated = prober.update(&key, "2", created).await?;
    let deleted = prober.delete(&key, updated).await?;
    let put = |value: &str, revision: i64| {
        let kv =
            json!({"key": key, "value": value, "createRevision": created, "modRevision": revision});
        json!({"type": null, "kv": kv})
    };
    let delete = json!({"type": "DELETE", "kv": {"key": key, "modRevision": deleted}});
    let events = json!({"events": [put("1", created), put("2", updated), delete]});
    Ok(([created, updated, deleted], events))
}

pub(super) async fn events(prober: &Prober) -> ProbeResult {
    let mut stream = open_after_list(prober, json!({})).await?;
    let (_, events) = change_key(prober).await?;
    stream.events(3).await?.expect(events).map(drop)
}

pub(super) async fn prev_kv(prober: &Prober) -> ProbeResult {
    let mut stream = open_after_list(prober, json!({"prevKv": true})).await?;
    change_key(prober).await?;
    let events = json!([{}, {"prevKv": {"value": "1"}}, {"prevKv": {"value": "2"}}]);
    stream
        .events(3)
        .await?
        .expect(json!({"events": events}))
        .map(drop)
}

pub(super) async fn resume(prober: &Prober) -> ProbeResult {
    prober.create(&prober.key("earlier"), "1").await?;
    let ([first, ..], events) = change_key(prober).await?;
    let mut stream = open(prober, prober.in_prefix(json!({"startRevision": first}))).await?;
    stream.events(3).await?.expect(events).map(drop)
}

pub(super) async fn progress(prober: &Prober) -> ProbeResult {
    let mut stream =
        open_after_list(prober, json!({"prevKv": true, "progressNotify": true})).await?;
    let revision = prober.create(&prober.outside_key(), "1").await?;
    prober
        .send_on(&mut stream, json!({"progressRequest": {}}))
        .await;
    stream
        .await_progress(revision)
        .await?
        .expect(json!({"canceled": false}))
        .map(drop)
}

pub(super) async fn compacted(prober: &Prober) -> ProbeResult {
    let [first, second, last] = write_and_compact(prober).await?;
    let event = |revision: i64| json!({"kv": {"modRevision": revision}});
    let from = |revision: i64| prober.in_prefix(json!({"startRevision": revision}));
    let mut current = open(prober, from(last)).await?;
    current
        .events(1)
        .await?
        .expect(json!({"canceled": false, "events": [event(last)]}))?;
    let (mut stream, mut response) = prober.watch(from(first)).await?;
    if response.body["canceled"] != true {
        response = stream.events(3).await?;
    }
    if response.body["canceled"] == true {
        let has_revision = response.body["compactRevision"].as_i64() > Some(0);
        return response.ensure(
            has_revision,
            "the watch was canceled without compactRevision",
        );
    }
    response
        .expect(json!({"events": [event(first), event(second), event(last)]}))
        .map(drop)
}

pub(super) async fn all_keys(prober: &Prober) -> ProbeResult {
    // With a start revision, no event of an earlier probe can still arrive.
    let start = prober.list(json!({})).await?.revision() + 1;
    let create = json!({"key": "\0", "rangeEnd": "\0", "startRevision": start});
    let mut stream = open(prober, create).await?;
    let key = prober.key("a");
    prober.create(&key, "1").await?;
    stream
        .events(1)
        .await?
        .expect(json!({"events": [{"kv": {"key": key}}]}))
        .map(drop)
}

pub(super) async fn future(prober: &Prober) -> ProbeResult {
    let key = prober.key("a");
    let mut revision = prober.create(&key, "1").await?;
    let start = revision + 3;
    let mut stream = open(prober, prober.in_prefix(json!({"startRevision": start}))).await?;
    for value in ["2", "3", "4"] {
        if revision < start {
            revision = prober.update(&key, value, revision).await?;
        }
    }
    stream
        .events(1)
        .await?
        .expect(json!({"events": [{"kv": {"modRevision": revision}}]}))
        .map(drop)
}

pub(super) async fn cancel(prober: &Prober) -> ProbeResult {
    let [a, b] = ["a", "b"].map(|name| prober.key(name));
    let (mut stream, first) = prober.watch(json!({"key": a})).await?;
    let id = first.body["watchId"].as_i64().unwrap_or(0);
    prober
        .send_on(&mut stream, json!({"createRequest": {"key": b}}))
        .await;
    stream
        .next()
        .await?
        .expect(json!({"created": true, "canceled": false}))?;
    prober
        .send_on(&mut stream, json!({"cancelRequest": {"watchId": id}}))
        .await;
    stream
        .next()
        .await?
        .expect(json!({"watchId": id, "canceled": true}))?;
    prober.create(&a, "1").await?;
    prober.create(&b, "1").await?;
    stream
        .events(1)
        .await?
        .expect(json!({"events": [{"kv": {"key": b}}]}))
        .map(drop)
}

pub(super) async fn filters(prober: &Prober) -> ProbeResult {
    let mut stream = open_after_list(prober, json!({"filters": ["NOPUT"]})).await?;
    change_key(prober).await?;
    let response = stream.events(1).await?;
    response.ensure(
        response.body["events"][0]["type"] == "DELETE",
        "a put was delivered",
    )
}

pub(super) async fn chosen_id(prober: &Prober) -> ProbeResult {
    let (_, response) = prober
        .watch(prober.in_prefix(json!({"watchId": 77})))
        .await?;
    response
        .expect(json!({"canceled": false, "watchId": 77}))
        .map(drop)
}

pub(super) async fn delete_events(prober: &Prober) -> ProbeResult {
    let mut stream = open_after_list(prober, json!({})).await?;
    change_key(prober).await?;
    let delete = json!({"kv": {"value": null, "createRevision": 0, "version": 0}});
    stream
        .events(3)
        .await?
        .expect(json!({"events": [{}, {}, delete]}))
        .map(drop)
}
