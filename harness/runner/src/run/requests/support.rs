//! Adapts requests to the features that a store has, so that a hunt does not report features that are declared as
//! missing.
//!
//! This also applies to `--replay`. A response field that the store file declares as different is not compared.
//!
//! - Without `txn`, only the transactions that Kubernetes uses are sent.
//! - Without `all-keys` or `empty-start`, all keys are under `/registry/pods/default/`.
//! - Without `consecutive-revisions` or `empty-start`, a twin's revisions are not compared.
//! - Without `validation`, no unusual values are generated.
//! - Without `lease` or `atomic-expiry`, no leases are used.

use crate::judging::expiry::SHORT_TTL;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use client::calls::{Call, GrpcService};
use scenarios::plan::{Plan, StoreKind};
use scenarios::stores::{Feature, Without};
use serde_json::{Value, json};

use crate::sequence::{Line, OPERATIONS, Sequence, Twin};

/// The prefix of all generated keys if the store cannot read its whole keyspace, or has keys of its own. It is the
/// prefix of a Kubernetes resource.
pub const PREFIX: &str = "/registry/pods/default/";
const PREFIX_END: &str = "/registry/pods/default0";

const RANGE_OPTIONS: [&str; 6] = [
    "sortOrder",
    "sortTarget",
    "minModRevision",
    "maxModRevision",
    "minCreateRevision",
    "maxCreateRevision",
];

/// The features that a call needs, whatever its request.
fn required_features(call: Call) -> &'static [Feature] {
    use Feature::*;
    match (call.service(), call) {
        (GrpcService::Auth, _) => &[Auth],
        (_, Call::MemberPromote) => &[Membership, Learner],
        (GrpcService::Cluster, _) => &[Membership],
        (_, Call::LeaseLeases) => &[Lease, AtomicExpiry, LeaseList],
        (GrpcService::Lease, _) => &[Lease, AtomicExpiry],
        (GrpcService::Lock | GrpcService::Election, _) => &[Locks, Lease, AtomicExpiry, LeaseList],
        (GrpcService::Watch, _) => &[Watch],
        (_, Call::Compact) => &[Compact],
        (_, Call::DeleteRange) => &[DeleteRange],
        (_, Call::RangeStream) => &[RangeStream],
        (_, Call::Alarm) => &[Alarm],
        (_, Call::Defragment) => &[Defragment],
        (_, Call::Downgrade) => &[Downgrade],
        (_, Call::Hash | Call::HashKV) => &[HashKv],
        (_, Call::MoveLeader) => &[MoveLeader],
        (_, Call::Snapshot) => &[Snapshot],
        _ => &[],
    }
}

/// A transaction as Kubernetes sends it: `operation` if the key's mod revision is `revision`, and otherwise a read.
pub fn guarded(key: &Value, revision: &str, operation: Value) -> Value {
    json!({
        "compare": [{"key": key, "target": "MOD", "modRevision": revision}],
        "success": [operation],
        "failure": [{"requestRange": {"key": key}}],
    })
}

/// Whether a transaction is a create, update or delete in the form that Kubernetes sends.
pub fn is_kubernetes_txn(txn: &Value) -> bool {
    let key = &txn["compare"][0]["key"];
    let Some(revision) = txn["compare"][0]["modRevision"].as_str() else {
        return false;
    };
    let value = &txn["success"][0]["requestPut"]["value"];
    let put = json!({"requestPut": {"key": key, "value": value}});
    let mut create = guarded(key, "0", put.clone());
    remove(&mut create, &["failure"]);
    let delete = json!({"requestDeleteRange": {"key": key}});
    *txn == create
        || *txn == guarded(key, revision, put)
        || revision != "0" && *txn == guarded(key, revision, delete)
}

fn remove(request: &mut Value, fields: &[&str]) {
    if let Some(request) = request.as_object_mut() {
        request.retain(|name, _| !fields.contains(&name.as_str()));
    }
}

fn remove_recursively(value: &mut Value, fields: &[&str]) {
    remove(value, fields);
    match value {
        Value::Object(inner) => inner
            .values_mut()
            .for_each(|value| remove_recursively(value, fields)),
        Value::Array(items) => items
            .iter_mut()
            .for_each(|item| remove_recursively(item, fields)),
        _ => {}
    }
}

fn is_set(request: &Value, field: &str) -> bool {
    request[field].as_str().is_some_and(|text| !text.is_empty())
}

fn items_mut<'a>(
    request: &'a mut Value,
    field: &str,
) -> impl Iterator<Item = &'a mut Value> + use<'a> {
    request
        .get_mut(field)
        .and_then(Value::as_array_mut)
        .into_iter()
        .flatten()
}

/// The puts and deletes of a transaction's branch, with those of nested transactions.
fn writes(branch: &Value) -> Vec<&Value> {
    let operations = branch.as_array().into_iter().flatten();
    let of_operation = |operation| {
        let nested = &Value::get(operation, "requestTxn");
        let own = ["requestPut", "requestDeleteRange"]
            .into_iter()
            .filter_map(|name| Value::get(operation, name));
        let of_nested = nested
            .iter()
            .flat_map(|txn| [writes(&txn["success"]), writes(&txn["failure"])]);
        Vec::from_iter(own.chain(of_nested.flatten()))
    };
    operations.flat_map(of_operation).collect()
}

fn may_write_a_key_twice(branch: &Value) -> bool {
    let writes = writes(branch);
    let overlap = |a: &Value, b: &Value| {
        a["key"] == b["key"] || is_set(a, "rangeEnd") || is_set(b, "rangeEnd")
    };
    (0..writes.len()).any(|at| {
        writes[..at]
            .iter()
            .any(|earlier| overlap(earlier, writes[at]))
    })
}

fn has_negative_number(value: &Value) -> bool {
    match value {
        Value::String(text) => text.parse::<i64>().is_ok_and(|number| number < 0),
        Value::Array(items) => items.iter().any(has_negative_number),
        Value::Object(fields) => fields.values().any(has_negative_number),
        _ => false,
    }
}

/// Whether the plan's members serve the JSON gateway. Other stores do not declare one.
pub(crate) fn has_gateway(plan: &Plan) -> bool {
    let flags = plan.cluster.parsed_flags();
    let is_disabled = flags.has("enable-grpc-gateway") && !flags.is_on("enable-grpc-gateway");
    plan.store.kind == StoreKind::Etcd && !is_disabled
}

/// The part of etcd's API that all stores of a session support.
#[derive(Clone, Debug, Default)]
pub struct Support(Without);

impl Support {
    pub fn of<'a>(stores: impl IntoIterator<Item = &'a Without>) -> Self {
        let mut without = Without::default();
        stores
            .into_iter()
            .for_each(|lacking| without.merge(lacking));
        Self(without)
    }

    pub fn lacks(&self, feature: Feature) -> bool {
        self.0.lacks(feature)
    }

    pub fn has_call(&self, call: Call) -> bool {
        !required_features(call)
            .iter()
            .any(|feature| self.lacks(*feature))
    }

    /// Whether all keys and ranges are within [`PREFIX`].
    pub fn is_confined(&self) -> bool {
        self.lacks(Feature::AllKeys) || self.lacks(Feature::EmptyStart)
    }

    /// Whether two runs of a sequence give each write the same revision.
    fn has_repeatable_revisions(&self) -> bool {
        !self.lacks(Feature::ConsecutiveRevisions) && !self.lacks(Feature::EmptyStart)
    }

    pub fn has_twin(&self, twin: &Twin) -> bool {
        match twin {
            Twin::InTxn => !self.lacks(Feature::Txn),
            Twin::InNestedTxn => !self.lacks(Feature::Txn) && !self.lacks(Feature::TxnOptions),
            _ => true,
        }
    }

    /// Whether a request means the same in two runs of a sequence, so that the responses can be compared. A request
    /// that names a revision does not if the runs may assign revisions differently.
    pub fn is_comparable(&self, line: &Line) -> bool {
        let is_revision = |text: &str| text.contains("$revision") || text.contains("$compacted");
        let names_revision = || {
            line.is_call(Call::Compact)
                || line.has_value(|value| value.as_str().is_some_and(is_revision))
        };
        self.has_repeatable_revisions() || !names_revision()
    }

    /// Removes the response fields that may differ between two runs of a sequence because of features that a store
    /// lacks.
    pub fn remove_declared_differences(&self, call: Call, response: &mut Value) {
        if !self.has_repeatable_revisions() {
            remove_recursively(response, &["revision", "modRevision", "createRevision"]);
        }
        if self.lacks(Feature::Details) && call.service() == GrpcService::KV {
            remove_recursively(response, &["version"]);
        }
        if self.lacks(Feature::TxnPrevKv) {
            remove_recursively(response, &["prevKv", "prevKvs"]);
        }
    }

    /// Whether a request, with its placeholders filled in, is invalid, and the store is declared not to validate
    /// requests as etcd does.
    pub fn is_unchecked(
        &self,
        call: Call,
        request: &Value,
        compacted: i128,
        revision: i128,
    ) -> bool {
        let is_possible = || {
            let target = request["revision"]
                .as_str()
                .and_then(|text| text.parse().ok());
            target.is_some_and(|target| compacted < target && target <= revision)
        };
        self.lacks(Feature::Validation)
            && (has_negative_number(request) || call == Call::Compact && !is_possible())
    }

    pub fn fit_sequence(&self, sequence: &mut Sequence) {
        sequence.lines = sequence
            .lines
            .iter()
            .filter_map(|line| self.fit(line))
            .collect();
    }

    /// Removes the options that the store lacks from a request. `None` if the request cannot be sent at all. Applying
    /// this twice changes nothing more.
    pub fn fit(&self, line: &Line) -> Option<Line> {
        let mut fitted = line.clone();
        let is_supported =
            |call| self.has_call(call) && self.fit_request(call, &mut fitted.request);
        line.call().is_none_or(is_supported).then_some(fitted)
    }

    fn fit_request(&self, call: Call, request: &mut Value) -> bool {
        let mut omit = |feature, fields: &[&str]| {
            if self.lacks(feature) {
                remove(request, fields);
            }
        };
        match call {
            Call::Range | Call::RangeStream => {
                omit(Feature::Serializable, &["serializable"]);
                omit(Feature::RangeOptions, &RANGE_OPTIONS);
                if self.lacks(Feature::RangeOptions) && !is_set(request, "rangeEnd") {
                    remove(request, &["limit", "countOnly"]);
                }
                self.fit_keys(request)
            }
            Call::Put => {
                omit(Feature::PutOptions, &["ignoreValue", "ignoreLease"]);
                omit(Feature::Lease, &["lease"]);
                omit(Feature::AtomicExpiry, &["lease"]);
                self.fit_keys(request)
            }
            Call::DeleteRange => self.fit_keys(request),
            Call::Txn => self.fit_txn(request),
            Call::Watch => request.get_mut("createRequest").is_none_or(|create| {
                if self.lacks(Feature::WatchOptions) {
                    remove(create, &["filters", "watchId"]);
                }
                self.fit_keys(create)
            }),
            Call::RoleGrantPermission => request
                .get_mut("perm")
                .is_none_or(|permission| self.fit_keys(permission)),
            Call::RoleRevokePermission => self.fit_keys(request),
            // Short leases must be found and revoked before states are compared.
            Call::LeaseGrant if self.lacks(Feature::LeaseList) => {
                request["TTL"].as_str().and_then(|ttl| ttl.parse().ok()) >= Some(SHORT_TTL)
            }
            _ => true,
        }
    }

    fn fit_txn(&self, txn: &mut Value) -> bool {
        if self.lacks(Feature::Txn) && !is_kubernetes_txn(txn) {
            return false;
        }
        let compares_fit = items_mut(txn, "compare").all(|compare| {
            if self.lacks(Feature::TxnOptions) {
                remove(compare, &["rangeEnd"]);
            }
            let is_of_version = compare["target"].is_null() || compare["target"] == "VERSION";
            !(is_of_version && self.lacks(Feature::Details)) && self.fit_keys(compare)
        });
        compares_fit
            && ["success", "failure"].into_iter().all(|branch| {
                items_mut(txn, branch).all(|operation| self.fit_operation(operation))
                    && !(self.lacks(Feature::Validation) && may_write_a_key_twice(&txn[branch]))
            })
    }

    fn fit_operation(&self, operation: &mut Value) -> bool {
        OPERATIONS.into_iter().all(|(call, name)| {
            operation.get_mut(name).is_none_or(|request| {
                !(call == Call::Txn && self.lacks(Feature::TxnOptions))
                    && self.fit_request(call, request)
            })
        })
    }

    /// Moves a request's key into [`PREFIX`] if necessary. A range becomes the whole prefix.
    fn fit_keys(&self, request: &mut Value) -> bool {
        if !self.is_confined() {
            return is_set(request, "key") || !self.lacks(Feature::Validation);
        }
        if is_set(request, "rangeEnd") {
            request["key"] = STANDARD.encode(PREFIX).into();
            request["rangeEnd"] = STANDARD.encode(PREFIX_END).into();
            return true;
        }
        let key = STANDARD
            .decode(request["key"].as_str().unwrap_or_default())
            .unwrap_or_default();
        if !key.is_empty() && !key.starts_with(PREFIX.as_bytes()) {
            request["key"] = STANDARD.encode([PREFIX.as_bytes(), &key].concat()).into();
        }
        !key.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sequence::all_keys;

    fn support(names: &str) -> Support {
        let names = Vec::from_iter(names.split_whitespace().map(str::to_owned));
        Support(Without::of_names(&names).unwrap())
    }

    fn fit(names: &str, call: Call, request: Value) -> Option<Value> {
        Some(support(names).fit(&Line::new(call, request))?.request)
    }

    #[test]
    fn options_are_removed_also_inside_transactions() {
        let read = json!({"key": "YQ==", "limit": "2", "sortOrder": "ASCEND", "keysOnly": true});
        let txn = |read: &Value| json!({"failure": [{"requestRange": read}]});
        assert_eq!(fit("", Call::Txn, txn(&read)), Some(txn(&read)));
        let plain = json!({"key": "YQ==", "keysOnly": true});
        assert_eq!(
            fit("range-options", Call::Txn, txn(&read)),
            Some(txn(&plain))
        );
        let nested = json!({"success": [{"requestTxn": txn(&plain)}]});
        assert_eq!(fit("txn-options", Call::Txn, nested), None);
        assert_eq!(fit("txn", Call::Txn, txn(&plain)), None);
    }

    #[test]
    fn a_store_with_keys_of_its_own_is_read_only_within_a_prefix() {
        let fitted = fit("empty-start", Call::Range, all_keys()).unwrap();
        assert_eq!(
            fitted,
            json!({"key": STANDARD.encode(PREFIX), "rangeEnd": STANDARD.encode(PREFIX_END)})
        );
    }

    #[test]
    fn invalid_requests_are_not_sent_to_a_store_without_validation() {
        let put = |key: &str| json!({"requestPut": {"key": key}});
        let twice = json!({"success": [put("YQ=="), {"requestTxn": {"failure": [put("YQ==")]}}]});
        assert_eq!(fit("validation", Call::Txn, twice), None);
        assert!(
            fit(
                "validation",
                Call::Txn,
                json!({"success": [put("YQ=="), put("Yg==")]})
            )
            .is_some()
        );
        assert_eq!(fit("validation", Call::Put, json!({"value": "YQ=="})), None);
        let is_unchecked = |names, revision: &str| {
            support(names).is_unchecked(Call::Compact, &json!({"revision": revision}), 4, 9)
        };
        assert_eq!(
            ["4", "5", "9", "10"].map(|at| is_unchecked("validation", at)),
            [true, false, false, true]
        );
        assert!(!is_unchecked("", "10"));
    }
}
