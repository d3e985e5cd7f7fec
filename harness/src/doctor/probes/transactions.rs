//! Probes of transactions.

use client::calls::Call;
use futures_util::future::try_join_all;
use serde_json::{Value, json};

use super::{create_request, delete_request, guarded, update_request};
use crate::doctor::prober::{ProbeResult, Prober};

/// The number of conflicting updates of one key that are sent at once. `ROUNDS` is how often that is repeated.
const RIVALS: usize = 8;
const ROUNDS: i64 = 5;

const COMPACTION_KEY: &str = "compact_rev_key";

/// The response to a conditional write that failed and read these key-values instead.
fn failed_with(kvs: Value) -> Value {
    json!({"succeeded": false, "responses": [{"responseRange": {"kvs": kvs}}]})
}

pub(super) async fn create(prober: &Prober) -> ProbeResult {
    let key = prober.key("a");
    let revision = prober.create(&key, "1").await?;
    let again = prober.call(Call::Txn, create_request(&key, "2", 0)).await?;
    again.expect(json!({"succeeded": false}))?;
    let kv = json!({"key": key, "value": "1", "createRevision": revision, "modRevision": revision});
    prober.get(&key).await?.expect(json!({"kvs": [kv]}))?;
    Ok(())
}

pub(super) async fn update(prober: &Prober) -> ProbeResult {
    let key = prober.key("a");
    let created = prober.update(&key, "1", 0).await?;
    let response = prober
        .call(Call::Txn, update_request(&key, "2", created))
        .await?;
    let response = response.expect(json!({"succeeded": true}))?;
    response.expect_revision_from(created + 1)?;
    let kv = json!({"value": "2", "createRevision": created, "modRevision": response.revision()});
    for stale in [created, 0] {
        let response = prober
            .call(Call::Txn, update_request(&key, "3", stale))
            .await?;
        response.expect(failed_with(json!([kv])))?;
    }
    Ok(())
}

/// Sends rounds of conflicting updates through all members. Returns the revision of the last update that succeeded.
async fn race(prober: &Prober, key: &str, mut revision: i64) -> ProbeResult<i64> {
    for round in 0..ROUNDS {
        let sessions = prober.sessions.iter().cycle().take(RIVALS).enumerate();
        let updates = sessions.map(|(rival, session)| {
            let request = update_request(key, &format!("{round}.{rival}"), revision);
            prober.call_on(session, Call::Txn, request)
        });
        let responses = try_join_all(updates).await?;
        let winners = responses
            .iter()
            .filter(|response| response.body["succeeded"] == true);
        let revisions = Vec::from_iter(winners.map(|response| response.revision()));
        let detail = format!(
            "{} of {RIVALS} concurrent updates succeeded; etcd: 1",
            revisions.len()
        );
        responses[0].ensure(revisions.len() == 1, detail)?;
        revision = revisions[0];
    }
    Ok(revision)
}

pub(super) async fn conflict(prober: &Prober) -> ProbeResult {
    let key = prober.key("a");
    let created = prober.create(&key, "1").await?;
    let last = race(prober, &key, created).await?;
    prober
        .get(&key)
        .await?
        .expect(json!({"kvs": [{"modRevision": last}]}))?;
    Ok(())
}

pub(super) async fn conflict_revisions(prober: &Prober) -> ProbeResult {
    let key = prober.key("a");
    let created = prober.create(&key, "1").await?;
    race(prober, &key, created).await?;
    let missing = json!({"key": prober.key("missing")});
    prober.try_call(Call::DeleteRange, missing).await?;
    for stale in [
        create_request(&key, "2", 0),
        update_request(&key, "2", created),
        delete_request(&key, created),
    ] {
        prober.call(Call::Txn, stale).await?;
    }
    let next = prober
        .call(Call::Txn, create_request(&prober.key("b"), "1", 0))
        .await?;
    let skipped = next.revision() - (created + ROUNDS + 1);
    next.ensure(
        skipped == 0,
        format!("failed writes before this one took {skipped} revisions"),
    )
}

pub(super) async fn delete(prober: &Prober) -> ProbeResult {
    let key = prober.key("a");
    let created = prober.create(&key, "1").await?;
    let updated = prober.update(&key, "2", created).await?;
    let stale = prober
        .call(Call::Txn, delete_request(&key, created))
        .await?;
    stale.expect(failed_with(json!([{"value": "2", "modRevision": updated}])))?;
    let deleted = prober
        .call(Call::Txn, delete_request(&key, updated))
        .await?;
    deleted
        .expect(json!({"succeeded": true}))?
        .expect_revision_from(updated + 1)?;
    prober.get(&key).await?.expect(json!({"kvs": []}))?;
    for request in [
        delete_request(&key, updated),
        update_request(&key, "3", updated),
    ] {
        prober
            .call(Call::Txn, request)
            .await?
            .expect(failed_with(json!([])))?;
    }
    Ok(())
}

pub(super) async fn delete_unknown(prober: &Prober) -> ProbeResult {
    let revision = prober.create(&prober.key("a"), "1").await?;
    let request = delete_request(&prober.key("b"), revision);
    let response = prober.call(Call::Txn, request).await?;
    response.expect(json!({"succeeded": false}))?;
    Ok(())
}

pub(super) async fn recreate(prober: &Prober) -> ProbeResult {
    let key = prober.key("a");
    let first = prober.create(&key, "1").await?;
    prober.delete(&key, first).await?;
    let second = prober.create(&key, "2").await?;
    let kv = json!({"value": "2", "createRevision": second, "modRevision": second});
    prober.get(&key).await?.expect(json!({"kvs": [kv]}))?;
    Ok(())
}

fn claim_compaction(version: i64) -> Value {
    json!({
        "compare": [{"key": COMPACTION_KEY, "target": "VERSION", "version": version}],
        "success": [{"requestPut": {"key": COMPACTION_KEY, "value": "1"}}],
        "failure": [{"requestRange": {"key": COMPACTION_KEY}}],
    })
}

async fn compaction_version(prober: &Prober) -> ProbeResult<i64> {
    let response = prober.get(COMPACTION_KEY).await?;
    Ok(response.body["kvs"][0]["version"].as_i64().unwrap_or(0))
}

pub(super) async fn compaction_key(prober: &Prober) -> ProbeResult {
    let version = compaction_version(prober).await?;
    prober.commit(claim_compaction(version)).await?;
    prober.commit(claim_compaction(version + 1)).await?;
    let stale = prober.call(Call::Txn, claim_compaction(version)).await?;
    stale.expect(failed_with(json!([{"version": version + 2, "value": "1"}])))?;
    Ok(())
}

pub(super) async fn responses(prober: &Prober) -> ProbeResult {
    let claim = claim_compaction(compaction_version(prober).await?);
    let won = prober.call(Call::Txn, claim.clone()).await?;
    let revision = won
        .expect(json!({"responses": [{"responsePut": {}}]}))?
        .revision();
    let lost = prober.call(Call::Txn, claim).await?;
    lost.expect(failed_with(json!([{"modRevision": revision}])))?;
    Ok(())
}

async fn expect_comparison(prober: &Prober, compare: Value, holds: bool) -> ProbeResult {
    let txn = json!({"compare": [compare], "success": [{"requestRange": {"key": compare["key"]}}]});
    let response = prober.call(Call::Txn, txn).await?;
    response.expect(json!({"succeeded": holds})).map(drop)
}

pub(super) async fn comparisons(prober: &Prober) -> ProbeResult {
    let key = prober.key("a");
    let created = prober.create(&key, "1").await?;
    let updated = prober.update(&key, "5", created).await?;
    for (target, field, operand, result, holds) in [
        ("VALUE", "value", json!("5"), "EQUAL", true),
        ("VALUE", "value", json!("6"), "GREATER", false),
        ("VERSION", "version", json!(1), "GREATER", true),
        (
            "CREATE",
            "createRevision",
            json!(created),
            "NOT_EQUAL",
            false,
        ),
        ("MOD", "modRevision", json!(updated + 1), "LESS", true),
        ("LEASE", "lease", json!(0), "EQUAL", true),
    ] {
        let compare = json!({"key": key, "target": target, field: operand, "result": result});
        expect_comparison(prober, compare, holds).await?;
    }
    Ok(())
}

/// Every comparison with a missing key's value fails. Its other fields count as 0.
pub(super) async fn missing_key_comparisons(prober: &Prober) -> ProbeResult {
    let key = prober.key("missing");
    for (target, field, operand, result, holds) in [
        ("VALUE", "value", json!("1"), "NOT_EQUAL", false),
        ("VALUE", "value", json!("1"), "LESS", false),
        ("VALUE", "value", json!(""), "EQUAL", false),
        ("VERSION", "version", json!(1), "NOT_EQUAL", true),
        ("CREATE", "createRevision", json!(0), "EQUAL", true),
        ("MOD", "modRevision", json!(1), "LESS", true),
        ("LEASE", "lease", json!(0), "GREATER", false),
    ] {
        let compare = json!({"key": key, "target": target, field: operand, "result": result});
        expect_comparison(prober, compare, holds).await?;
    }
    Ok(())
}

pub(super) async fn delete_range(prober: &Prober) -> ProbeResult {
    let outside = prober.outside_key();
    prober.create(&outside, "1").await?;
    prober.create_three().await?;
    let txn = json!({"success": [{"requestDeleteRange": prober.in_prefix(json!({}))}]});
    let response = prober.call(Call::Txn, txn).await?;
    let revision = response
        .expect(json!({"responses": [{"responseDeleteRange": {"deleted": 3}}]}))?
        .revision();
    prober.list(json!({})).await?.expect(json!({"kvs": []}))?;
    prober
        .list(json!({"revision": revision - 1}))
        .await?
        .expect(json!({"kvs": [{}, {}, {}]}))?;
    prober
        .get(&outside)
        .await?
        .expect(json!({"kvs": [{}]}))
        .map(drop)
}

pub(super) async fn operations(prober: &Prober) -> ProbeResult {
    let [a, b, c] = ["a", "b", "c"].map(|name| prober.key(name));
    prober.create(&c, "1").await?;
    let txn = json!({"success": [
        {"requestPut": {"key": a, "value": "1"}},
        {"requestPut": {"key": b, "value": "2"}},
        {"requestDeleteRange": {"key": c}},
        {"requestRange": prober.in_prefix(json!({}))},
    ]});
    let response = prober.call(Call::Txn, txn).await?;
    let revision = response.revision();
    let kvs = json!([{"key": a, "modRevision": revision}, {"key": b, "modRevision": revision}]);
    let deleted = json!({"responseDeleteRange": {"deleted": 1}});
    response.expect(json!({"responses": [{}, {}, deleted, {"responseRange": {"kvs": kvs}}]}))?;
    Ok(())
}

pub(super) async fn prev_kv(prober: &Prober) -> ProbeResult {
    let key = prober.key("a");
    let created = prober.create(&key, "1").await?;
    let put = json!({"requestPut": {"key": key, "value": "2", "prevKv": true}});
    let response = prober.call(Call::Txn, guarded(&key, created, put)).await?;
    let response =
        response.expect_present(json!({"responses": [{"responsePut": {"prevKv": {}}}]}))?;
    let expected = json!({"responses": [{"responsePut": {"prevKv": {"value": "1"}}}]});
    let updated = response.expect(expected)?.revision();
    let delete = json!({"requestDeleteRange": {"key": key, "prevKv": true}});
    let response = prober
        .call(Call::Txn, guarded(&key, updated, delete))
        .await?;
    let response = response
        .expect_present(json!({"responses": [{"responseDeleteRange": {"prevKvs": [{}]}}]}))?;
    response
        .expect(json!({"responses": [{"responseDeleteRange": {"prevKvs": [{"value": "2"}]}}]}))?;
    Ok(())
}

pub(super) async fn nested(prober: &Prober) -> ProbeResult {
    let key = prober.key("a");
    let txn = json!({"success": [{"requestTxn": create_request(&key, "1", 0)}]});
    let response = prober.call(Call::Txn, txn).await?;
    response.expect(json!({"responses": [{"responseTxn": {"succeeded": true}}]}))?;
    prober
        .get(&key)
        .await?
        .expect(json!({"kvs": [{"value": "1"}]}))?;
    Ok(())
}

pub(super) async fn range_comparison(prober: &Prober) -> ProbeResult {
    let [(_, newest), ..] = prober.create_three().await?;
    for (bound, holds) in [(newest, false), (newest + 1, true)] {
        let compare = json!({"target": "MOD", "modRevision": bound, "result": "LESS"});
        let txn = json!({"compare": [prober.in_prefix(compare)]});
        prober
            .call(Call::Txn, txn)
            .await?
            .expect(json!({"succeeded": holds}))?;
    }
    Ok(())
}
