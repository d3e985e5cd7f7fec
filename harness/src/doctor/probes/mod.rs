//! The table of probes, and the requests that they share.
//!
//! A probe prepares its keys only with the transactions that Kubernetes sends, so that it fails only if the store lacks
//! the capability that it tests.

mod accounts;
mod cluster;
mod keys;
mod leases;
mod transactions;
mod watches;

use checker::run::ApiArea;
use client::calls::Call;
use futures_util::future::LocalBoxFuture;
use scenarios::stores::Feature::{self, *};
use serde_json::{Value, json};

use self::Declaration::*;
use crate::doctor::prober::{ProbeResult, Prober, Response};

/// What the generated `cmd-file:` store file declares about the store if a probe fails.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Declaration {
    /// Nothing is declared, so runs report the difference from etcd as a violation if they encounter it.
    Nothing,
    /// The store lacks the feature.
    Lacks(Feature),
    /// The feature is declared as missing, unless the store's response was wrong. A wrong response is a bug that runs
    /// should report.
    LacksUnlessWrong(Feature),
    /// These features must not be declared as missing, because the `kubernetes` scenario would then skip the requests
    /// that failed the probe.
    Withholds(&'static [Feature]),
    /// The store is not declared to conform in this area, whose rules assume what the probe tests.
    Deviates(ApiArea),
}

pub(crate) struct Probe {
    pub(crate) name: &'static str,
    pub(crate) about: &'static str,
    pub(crate) needed_by_kubernetes: bool,
    pub(crate) declaration: Declaration,
    pub(crate) run: fn(&Prober) -> LocalBoxFuture<'_, ProbeResult>,
}

const KUBERNETES: bool = true;
const OPTIONAL: bool = false;

macro_rules! probes {
    ($($name:literal $needed:ident $run:path, $declaration:expr, $about:literal;)*) => {
        /// The probes, in the order in which they run.
        pub(crate) const PROBES: &[Probe] = &[$(Probe {
            name: $name,
            about: $about,
            needed_by_kubernetes: $needed,
            declaration: $declaration,
            run: |prober| Box::pin($run(prober)),
        },)*];
    };
}

// `empty-start` must run first, the probes that count revisions before any lease can expire, and `auth` last.
probes! {
    "empty-start" OPTIONAL keys::empty_start, Lacks(EmptyStart), "a new store is empty and at revision 1";
    "create" KUBERNETES transactions::create, Nothing, "a put on condition that the key does not exist";
    "update" KUBERNETES transactions::update, Nothing, "a put on condition of a mod revision, or else a read";
    "conflict" KUBERNETES transactions::conflict, Nothing, "one of several concurrent updates succeeds";
    "delete" KUBERNETES transactions::delete, Nothing, "a delete on condition of a mod revision, or else a read";
    "recreate" KUBERNETES transactions::recreate, Nothing, "a deleted key gets a new create revision";
    "get" KUBERNETES keys::get, Nothing, "a read of a key, with the current revision";
    "large-value" KUBERNETES keys::large_value, Nothing, "a value of 1 MiB";
    "list" KUBERNETES keys::list, Nothing, "a prefix, in key order";
    "pagination" KUBERNETES keys::pagination, Nothing, "limit, more and count; later pages at the first page's revision";
    "count" KUBERNETES keys::count, Nothing, "count_only and keys_only on a prefix";
    "past-revision" KUBERNETES keys::past_revision, Nothing, "a list at an earlier revision";
    "future-revision" KUBERNETES keys::future_revision, Nothing, "a list at a future revision fails with etcd's error";
    "watch" KUBERNETES watches::events, LacksUnlessWrong(Watch), "a watch of a prefix delivers each change in order";
    "watch-prev-kv" KUBERNETES watches::prev_kv, Nothing, "events have the previous key-value";
    "watch-resume" KUBERNETES watches::resume, Nothing, "a watch from an earlier revision";
    "watch-progress" KUBERNETES watches::progress, Nothing, "a progress request gets a response, also on a quiet watch";
    "compaction-key" KUBERNETES transactions::compaction_key, Nothing, "the version of compact_rev_key counts its updates";
    "compact" KUBERNETES keys::compact, Withholds(&[Compact]), "a compaction; older reads are correct or fail with etcd's error";
    "watch-compacted" KUBERNETES watches::compacted, Withholds(&[Compact]), "a watch from a compacted revision is complete or canceled";
    "status" KUBERNETES cluster::status, Nothing, "Status reports a version";
    "lease-grant" KUBERNETES leases::grant, Withholds(&[Lease]), "LeaseGrant, and a key with the lease";
    "compact-at-once" OPTIONAL keys::compact_at_once, Lacks(Compact), "a compacted revision cannot be read";
    "conflict-revisions" OPTIONAL transactions::conflict_revisions, Lacks(ConsecutiveRevisions), "a failed write takes no revision";
    "other-revisions" OPTIONAL leases::other_revisions, Lacks(ConsecutiveRevisions), "lease requests and compactions take no revision";
    "put" OPTIONAL keys::put, Nothing, "Put, with prev_kv";
    "put-lease" OPTIONAL leases::put, Nothing, "Put attaches a key to a lease, and detaches it";
    "put-options" OPTIONAL keys::put_options, LacksUnlessWrong(PutOptions), "ignore_value and ignore_lease";
    "delete-range" OPTIONAL keys::delete_range, LacksUnlessWrong(DeleteRange), "DeleteRange of a key and of a prefix";
    "delete-unknown" OPTIONAL transactions::delete_unknown, Nothing, "a conditional delete of a key that never existed fails";
    "versions" OPTIONAL keys::versions, LacksUnlessWrong(Details), "a key's version counts its updates";
    "any-range" OPTIONAL keys::any_range, Lacks(AllKeys), "ranges that are open-ended or span prefixes";
    "serializable" OPTIONAL keys::serializable, LacksUnlessWrong(Serializable), "a serializable read shows the member's own writes";
    "sort" OPTIONAL keys::sort, LacksUnlessWrong(RangeOptions), "sorted ranges";
    "revision-filters" OPTIONAL keys::revision_filters, LacksUnlessWrong(RangeOptions), "bounds on mod and create revisions";
    "single-key-options" OPTIONAL keys::single_key_options, Lacks(RangeOptions), "limit and count_only on a single key";
    "range-stream" OPTIONAL keys::range_stream, LacksUnlessWrong(RangeStream), "RangeStream, since etcd 3.7";
    "txn-compare" OPTIONAL transactions::comparisons, LacksUnlessWrong(Txn), "every target and operator of a comparison";
    "txn-operations" OPTIONAL transactions::operations, LacksUnlessWrong(Txn), "several operations at one revision";
    "txn-compare-missing" OPTIONAL transactions::missing_key_comparisons, LacksUnlessWrong(Txn), "comparisons with a key that does not exist";
    "txn-delete-range" OPTIONAL transactions::delete_range, LacksUnlessWrong(Txn), "a transaction deletes a prefix at one revision";
    "txn-responses" OPTIONAL transactions::responses, Lacks(Details), "each operation of a transaction has a full response";
    "txn-prev-kv" OPTIONAL transactions::prev_kv, LacksUnlessWrong(TxnPrevKv), "prev_kv in a transaction";
    "txn-nested" OPTIONAL transactions::nested, LacksUnlessWrong(TxnOptions), "a nested transaction";
    "txn-range-compare" OPTIONAL transactions::range_comparison, LacksUnlessWrong(TxnOptions), "a comparison of a key range";
    "invalid-writes" OPTIONAL keys::invalid_writes, Lacks(Validation), "an empty key and a key written twice are rejected";
    "invalid-compactions" OPTIONAL keys::invalid_compactions, Lacks(Validation), "future and repeated compactions are rejected";
    "request-limits" OPTIONAL keys::request_limits, Deviates(ApiArea::Errors), "contradictory options and oversized requests are rejected";
    "watch-all" OPTIONAL watches::all_keys, Lacks(AllKeys), "a watch of all keys";
    "watch-future" OPTIONAL watches::future, Deviates(ApiArea::Watches), "a watch from a future revision";
    "watch-cancel" OPTIONAL watches::cancel, Deviates(ApiArea::Watches), "one of two watches on a stream is canceled";
    "watch-filters" OPTIONAL watches::filters, Lacks(WatchOptions), "a watch without puts";
    "watch-id" OPTIONAL watches::chosen_id, Lacks(WatchOptions), "a watch ID that the client chooses";
    "delete-events" OPTIONAL watches::delete_events, Lacks(Details), "a delete event has only a key and a revision";
    "lease-revoke" OPTIONAL leases::revoke, LacksUnlessWrong(Lease), "LeaseRevoke deletes the lease's keys";
    "lease-keep-alive" OPTIONAL leases::keep_alive, LacksUnlessWrong(Lease), "LeaseKeepAlive";
    "lease-ttl" OPTIONAL leases::time_to_live, LacksUnlessWrong(Lease), "LeaseTimeToLive, with keys";
    "lease-list" OPTIONAL leases::list, LacksUnlessWrong(LeaseList), "LeaseLeases";
    "lease-ids" OPTIONAL leases::ids, Lacks(AtomicExpiry), "lease IDs are unique, and an unknown lease is rejected";
    "lease-unknown" OPTIONAL leases::unknown, Deviates(ApiArea::Leases), "an unknown lease has a time to live of -1, and is not renewed";
    "lease-errors" OPTIONAL leases::errors, Deviates(ApiArea::Leases), "invalid grants and revocations are rejected";
    "keys-only-lease" OPTIONAL leases::keys_only, LacksUnlessWrong(KeysOnlyLease), "a keys_only read reports leases, as before etcd 3.7";
    "locks" OPTIONAL leases::locks, LacksUnlessWrong(Locks), "Lock, Unlock and Campaign";
    "lease-expiry" KUBERNETES leases::expiry, Withholds(&[Lease]), "a key is deleted when its lease expires";
    "atomic-expiry" OPTIONAL leases::atomic_expiry, Lacks(AtomicExpiry), "a lease's keys expire at one revision";
    "members" OPTIONAL cluster::members, Lacks(Membership), "MemberList and MemberRemove";
    "learner" OPTIONAL cluster::learner, Lacks(Learner), "MemberPromote";
    "move-leader" OPTIONAL cluster::move_leader, Lacks(MoveLeader), "MoveLeader";
    "hashkv" OPTIONAL cluster::hash, Lacks(HashKv), "HashKV changes with the keys";
    "alarm" OPTIONAL cluster::alarm, Lacks(Alarm), "an alarm can be raised, listed and cleared";
    "no-space" OPTIONAL cluster::no_space, Deviates(ApiArea::Alarms), "a write is rejected during a NOSPACE alarm";
    "defragment" OPTIONAL cluster::defragment, Lacks(Defragment), "Defragment";
    "snapshot" OPTIONAL cluster::snapshot, Lacks(Snapshot), "Snapshot";
    "auth-errors" OPTIONAL accounts::errors, Deviates(ApiArea::Accounts), "invalid requests for users and roles are rejected";
    "auth" OPTIONAL accounts::auth, LacksUnlessWrong(Auth), "users, roles and logins";
}

/// A transaction that applies `operation` if the key's mod revision is `revision`, and otherwise reads the key.
fn guarded(key: &str, revision: i64, operation: Value) -> Value {
    json!({
        "compare": [{"key": key, "target": "MOD", "modRevision": revision}],
        "success": [operation],
        "failure": [{"requestRange": {"key": key}}],
    })
}

fn update_request(key: &str, value: &str, revision: i64) -> Value {
    guarded(
        key,
        revision,
        json!({"requestPut": {"key": key, "value": value}}),
    )
}

fn delete_request(key: &str, revision: i64) -> Value {
    guarded(key, revision, json!({"requestDeleteRange": {"key": key}}))
}

fn create_request(key: &str, value: &str, lease: i64) -> Value {
    let mut put = json!({"key": key, "value": value});
    if lease != 0 {
        put["lease"] = lease.into();
    }
    json!({
        "compare": [{"key": key, "target": "MOD", "modRevision": 0}],
        "success": [{"requestPut": put}],
    })
}

impl Prober {
    fn key(&self, name: &str) -> String {
        format!("{}{name}", self.prefix)
    }

    /// A key next to the probe's prefix, but outside it.
    fn outside_key(&self) -> String {
        format!("{}x/a", self.prefix.trim_end_matches('/'))
    }

    /// Adds the range of the probe's prefix to the fields of a request.
    fn in_prefix(&self, mut request: Value) -> Value {
        request["key"] = self.prefix.as_str().into();
        request["rangeEnd"] = format!("{}0", self.prefix.trim_end_matches('/')).into();
        request
    }

    /// Sends requests that must be rejected. Each comes with etcd's error message.
    async fn expect_errors(
        &self,
        requests: impl IntoIterator<Item = (Call, Value, &'static str)>,
    ) -> ProbeResult {
        for (call, body, message) in requests {
            self.expect_error(call, body, &[message]).await?;
        }
        Ok(())
    }

    /// Sends a transaction that must succeed, and returns its revision.
    async fn commit(&self, txn: Value) -> ProbeResult<i64> {
        let response = self.call(Call::Txn, txn).await?;
        Ok(response.expect(json!({"succeeded": true}))?.revision())
    }

    async fn create(&self, key: &str, value: &str) -> ProbeResult<i64> {
        self.commit(create_request(key, value, 0)).await
    }

    async fn update(&self, key: &str, value: &str, revision: i64) -> ProbeResult<i64> {
        self.commit(update_request(key, value, revision)).await
    }

    async fn delete(&self, key: &str, revision: i64) -> ProbeResult<i64> {
        self.commit(delete_request(key, revision)).await
    }

    /// Creates the keys `a`, `b` and `c` in the order b, c, a. Returns each key with its revision, in key order.
    async fn create_three(&self) -> ProbeResult<[(String, i64); 3]> {
        let mut keys = ["a", "b", "c"].map(|name| (self.key(name), 0));
        for (index, value) in [(1, "3"), (2, "1"), (0, "2")] {
            keys[index].1 = self.create(&keys[index].0, value).await?;
        }
        Ok(keys)
    }

    async fn get(&self, key: &str) -> ProbeResult<Response> {
        self.call(Call::Range, json!({"key": key, "limit": 1}))
            .await
    }

    async fn list(&self, options: Value) -> ProbeResult<Response> {
        self.call(Call::Range, self.in_prefix(options)).await
    }
}
