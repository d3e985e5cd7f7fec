//! Probes of reads, plain writes and compactions.

use client::calls::Call;
use serde_json::{Value, json};

use crate::doctor::prober::{Failure, ProbeResult, Prober};

const COMPACTED: &str = "etcdserver: mvcc: required revision has been compacted";
const FUTURE: &str = "etcdserver: mvcc: required revision is a future revision";

/// The number to add to the current revision to get a future revision that the store does not reach during a probe.
const FAR: i64 = 100_000;

// etcd's default limits.
const TXN_OPS_MAX: usize = 128;
const REQUEST_BYTES_MAX: usize = 1536 << 10;

fn with_keys(keys: &[&str]) -> Value {
    json!({"kvs": Vec::from_iter(keys.iter().map(|key| json!({"key": key})))})
}

pub(super) async fn empty_start(prober: &Prober) -> ProbeResult {
    let response = prober.get(&prober.key("a")).await?;
    response.expect(json!({"header": {"revision": 1}}))?;
    let all = json!({"key": "\0", "rangeEnd": "\0"});
    if let Some(response) = prober.try_call(Call::Range, all).await? {
        response.expect(json!({"kvs": []}))?;
    }
    Ok(())
}

pub(super) async fn get(prober: &Prober) -> ProbeResult {
    let key = prober.key("a");
    prober.create(&key, "1").await?;
    let newest = prober.create(&prober.key("ab"), "2").await?;
    let found = prober.get(&key).await?;
    let found = found.expect(json!({"kvs": [{"key": key, "value": "1"}]}))?;
    found.expect_revision_from(newest)?;
    // Kubernetes learns the current revision from a key that does not exist.
    let missing = prober.get(prober.prefix.trim_end_matches('/')).await?;
    missing
        .expect(json!({"kvs": []}))?
        .expect_revision_from(newest)
}

pub(super) async fn large_value(prober: &Prober) -> ProbeResult {
    let (key, value) = (prober.key("a"), "x".repeat(1 << 20));
    let revision = prober.create(&key, &value).await?;
    prober
        .get(&key)
        .await?
        .expect(json!({"kvs": [{"value": value}]}))?;
    prober.delete(&key, revision).await.map(drop)
}

pub(super) async fn list(prober: &Prober) -> ProbeResult {
    let [(a, _), (b, _), (c, _)] = prober.create_three().await?;
    let newest = prober.create(&prober.outside_key(), "1").await?;
    let response = prober
        .list(json!({}))
        .await?
        .expect(with_keys(&[&a, &b, &c]))?;
    response
        .expect(json!({"count": 3, "more": false}))?
        .expect_revision_from(newest)
}

pub(super) async fn pagination(prober: &Prober) -> ProbeResult {
    let [(a, _), (b, _), (c, created)] = prober.create_three().await?;
    let first = prober
        .list(json!({"limit": 2}))
        .await?
        .expect(with_keys(&[&a, &b]))?;
    let revision = first.expect(json!({"count": 3, "more": true}))?.revision();
    prober.update(&c, "new", created).await?;
    prober.create(&prober.key("d"), "1").await?;
    let mut rest = prober.in_prefix(json!({"limit": 2, "revision": revision}));
    rest["key"] = format!("{b}\0").into();
    let expected = json!({"kvs": [{"key": c, "modRevision": created}], "count": 1, "more": false});
    prober.call(Call::Range, rest).await?.expect(expected)?;
    Ok(())
}

pub(super) async fn count(prober: &Prober) -> ProbeResult {
    let [(a, _), (b, _), (c, _)] = prober.create_three().await?;
    prober
        .list(json!({"countOnly": true}))
        .await?
        .expect(json!({"count": 3}))?;
    prober
        .list(json!({"keysOnly": true}))
        .await?
        .expect(with_keys(&[&a, &b, &c]))?;
    Ok(())
}

pub(super) async fn past_revision(prober: &Prober) -> ProbeResult {
    let [(a, revision), (b, created), (c, _)] = prober.create_three().await?;
    prober.update(&a, "new", revision).await?;
    prober.delete(&b, created).await?;
    let kvs = json!([{"key": a, "modRevision": revision}, {"key": b}, {"key": c}]);
    prober
        .list(json!({"revision": revision}))
        .await?
        .expect(json!({"kvs": kvs}))?;
    Ok(())
}

pub(super) async fn future_revision(prober: &Prober) -> ProbeResult {
    let revision = prober.create(&prober.key("a"), "1").await?;
    let request = prober.in_prefix(json!({"revision": revision + FAR}));
    // Kubernetes recognises this error by its text.
    let result = prober.call(Call::Range, request).await;
    prober.expect_rejection(result, &[FUTURE], |error| error.message.ends_with(FUTURE))
}

/// Writes the values 1, 2 and 3 to the key `a`, and compacts at the last. Returns the revisions of the writes.
pub(super) async fn write_and_compact(prober: &Prober) -> ProbeResult<[i64; 3]> {
    let key = prober.key("a");
    let first = prober.create(&key, "1").await?;
    let second = prober.update(&key, "2", first).await?;
    let third = prober.update(&key, "3", second).await?;
    prober
        .call(Call::Compact, json!({"revision": third}))
        .await?;
    Ok([first, second, third])
}

pub(super) async fn compact(prober: &Prober) -> ProbeResult {
    let [first, _, last] = write_and_compact(prober).await?;
    prober
        .list(json!({"revision": last}))
        .await?
        .expect(json!({"kvs": [{"value": "3"}]}))?;
    match prober.list(json!({"revision": first})).await {
        Ok(response) => response.expect(json!({"kvs": [{"value": "1"}]})).map(drop),
        failed => prober.expect_rejection(failed, &[COMPACTED], |error| {
            error.message.ends_with(COMPACTED)
        }),
    }
}

pub(super) async fn compact_at_once(prober: &Prober) -> ProbeResult {
    let [_, second, _] = write_and_compact(prober).await?;
    let request = prober.in_prefix(json!({"revision": second}));
    prober
        .expect_error(Call::Range, request, &[COMPACTED])
        .await
}

pub(super) async fn invalid_compactions(prober: &Prober) -> ProbeResult {
    let [.., last] = write_and_compact(prober).await?;
    prober
        .expect_error(Call::Compact, json!({"revision": last}), &[COMPACTED])
        .await?;
    prober
        .expect_error(Call::Compact, json!({"revision": last + FAR}), &[FUTURE])
        .await
}

pub(super) async fn invalid_writes(prober: &Prober) -> ProbeResult {
    let empty = ["etcdserver: key is not provided"];
    prober
        .expect_error(Call::Put, json!({"value": "1"}), &empty)
        .await?;
    prober.expect_error(Call::Range, json!({}), &empty).await?;
    let put = json!({"requestPut": {"key": prober.key("a"), "value": "1"}});
    let duplicate = ["etcdserver: duplicate key given in txn request"];
    prober
        .expect_error(Call::Txn, json!({"success": [put, put]}), &duplicate)
        .await
}

pub(super) async fn request_limits(prober: &Prober) -> ProbeResult {
    let key = prober.key("a");
    prober.create(&key, "1").await?;
    let reads = |count| json!({"success": vec![json!({"requestRange": {"key": key}}); count]});
    prober.call(Call::Txn, reads(TXN_OPS_MAX)).await?;
    #[rustfmt::skip]
    let invalid = [
        (Call::Put, json!({"key": key, "value": "2", "ignoreValue": true}), "etcdserver: value is provided"),
        (Call::Put, json!({"key": key, "lease": 7, "ignoreLease": true}), "etcdserver: lease is provided"),
        (Call::Txn, reads(TXN_OPS_MAX + 1), "etcdserver: too many operations in txn request"),
        (Call::Put, json!({"key": key, "value": "x".repeat(REQUEST_BYTES_MAX)}), "etcdserver: request is too large"),
    ];
    prober.expect_errors(invalid).await
}

pub(super) async fn put(prober: &Prober) -> ProbeResult {
    let key = prober.key("a");
    let first = prober
        .call(Call::Put, json!({"key": key, "value": "1"}))
        .await?;
    let second = prober
        .call(Call::Put, json!({"key": key, "value": "2", "prevKv": true}))
        .await?;
    let second =
        second.expect(json!({"prevKv": {"value": "1", "modRevision": first.revision()}}))?;
    let kv = json!({"value": "2", "modRevision": second.revision()});
    prober.get(&key).await?.expect(json!({"kvs": [kv]}))?;
    Ok(())
}

pub(super) async fn put_options(prober: &Prober) -> ProbeResult {
    let key = prober.key("a");
    prober.create(&key, "1").await?;
    let keep = json!({"key": key, "ignoreValue": true, "ignoreLease": true});
    let revision = prober.call(Call::Put, keep).await?.revision();
    prober
        .get(&key)
        .await?
        .expect(json!({"kvs": [{"value": "1", "modRevision": revision}]}))?;
    let missing = json!({"key": prober.key("b"), "ignoreLease": true});
    prober
        .expect_error(Call::Put, missing, &["etcdserver: key not found"])
        .await
}

pub(super) async fn delete_range(prober: &Prober) -> ProbeResult {
    let [(a, newest), ..] = prober.create_three().await?;
    let single = prober
        .call(Call::DeleteRange, json!({"key": a, "prevKv": true}))
        .await?;
    let single = single.expect(json!({"deleted": 1, "prevKvs": [{"modRevision": newest}]}))?;
    let rest = prober
        .call(Call::DeleteRange, prober.in_prefix(json!({})))
        .await?;
    rest.expect(json!({"deleted": 2}))?
        .expect_revision_from(single.revision() + 1)?;
    prober.list(json!({})).await?.expect(json!({"kvs": []}))?;
    Ok(())
}

pub(super) async fn versions(prober: &Prober) -> ProbeResult {
    let key = prober.key("a");
    let created = prober.create(&key, "1").await?;
    prober.update(&key, "2", created).await?;
    let response = prober.get(&key).await?;
    let is_absent = response.body["kvs"][0]["version"].is_null();
    let result = response.expect(json!({"kvs": [{"version": 2}]})).map(drop);
    result.map_err(|failure| {
        if is_absent {
            failure.into_incomplete()
        } else {
            failure
        }
    })
}

pub(super) async fn any_range(prober: &Prober) -> ProbeResult {
    // These keys sort after those of all other probes.
    let [a, b, c] = ["~a/1", "~b/1", "~c"];
    for key in [a, b, c] {
        prober.create(key, "1").await?;
    }
    let bounded = prober
        .call(Call::Range, json!({"key": a, "rangeEnd": c}))
        .await?;
    bounded.expect(with_keys(&[a, b]))?;
    let open = prober
        .call(Call::Range, json!({"key": b, "rangeEnd": "\0"}))
        .await?;
    open.expect(with_keys(&[b, c]))?;
    let all = prober
        .call(Call::Range, json!({"key": "\0", "rangeEnd": "\0"}))
        .await?;
    let last = all.body["kvs"].as_array().and_then(|kvs| kvs.last());
    all.ensure(
        last.is_some_and(|kv| kv["key"] == c),
        format!("the last key is not {c}"),
    )
}

pub(super) async fn serializable(prober: &Prober) -> ProbeResult {
    let key = prober.key("a");
    let read = json!({"key": key, "serializable": true});
    prober.create(&key, "1").await?;
    prober
        .call(Call::Range, read.clone())
        .await?
        .expect(json!({"kvs": [{"value": "1"}]}))?;
    // A cache would repeat its first response.
    let newest = prober.create(&prober.key("b"), "1").await?;
    let again = prober.call(Call::Range, read).await?;
    again
        .expect_revision_from(newest)
        .map_err(Failure::into_incomplete)
}

pub(super) async fn sort(prober: &Prober) -> ProbeResult {
    let [(a, _), (b, _), (c, _)] = prober.create_three().await?;
    for (target, order, keys) in [
        ("KEY", "DESCEND", [&*c, &*b]),
        ("MOD", "ASCEND", [&*b, &*c]),
        ("CREATE", "DESCEND", [&*a, &*c]),
        ("VALUE", "ASCEND", [&*c, &*a]),
    ] {
        let options = json!({"sortTarget": target, "sortOrder": order, "limit": 2});
        prober.list(options).await?.expect(with_keys(&keys))?;
    }
    Ok(())
}

pub(super) async fn revision_filters(prober: &Prober) -> ProbeResult {
    let [_, _, (c, middle)] = prober.create_three().await?;
    for options in [
        json!({"minModRevision": middle, "maxCreateRevision": middle}),
        json!({"minCreateRevision": middle, "maxModRevision": middle}),
    ] {
        prober.list(options).await?.expect(with_keys(&[&c]))?;
    }
    Ok(())
}

pub(super) async fn single_key_options(prober: &Prober) -> ProbeResult {
    let key = prober.key("a");
    prober.create(&key, "1").await?;
    let counted = prober
        .call(Call::Range, json!({"key": key, "countOnly": true}))
        .await?;
    counted.expect(json!({"count": 1, "kvs": []}))?;
    let limited = prober
        .call(Call::Range, json!({"key": key, "limit": 2}))
        .await?;
    limited.expect(with_keys(&[&key])).map(drop)
}

pub(super) async fn range_stream(prober: &Prober) -> ProbeResult {
    let [(a, _), (b, _), (c, _)] = prober.create_three().await?;
    let response = prober
        .call(Call::RangeStream, prober.in_prefix(json!({})))
        .await?;
    response
        .expect(json!({"rangeResponse": with_keys(&[&a, &b, &c])}))
        .map(drop)
}
