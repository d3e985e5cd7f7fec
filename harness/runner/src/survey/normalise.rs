//! Replaces the parts of a response that differ between two runs of one build.

use std::collections::HashMap;

use base64::prelude::{BASE64_STANDARD, Engine as _};
use client::calls::Call;
use serde_json::Value;

use super::facts::Values;
use super::requests::is_bytes;

/// Fields of which only the presence is stable, in gRPC's and the gateway's spelling.
const VARIABLE_FIELDS: &[&str] = &[
    "blob",
    "clusterId",
    "cluster_id",
    "dbSize",
    "dbSizeInUse",
    "hash",
    "raftAppliedIndex",
    "raftIndex",
    "raftTerm",
    "raft_term",
    "remainingBytes",
    "token",
    "compactRevision",
    "compact_revision",
];
/// Fields of which not even the presence is stable: a member omits the leader while it knows none.
const IGNORED_FIELDS: &[&str] = &["leaderId", "leader_id"];
const REVISION_FIELDS: &[&str] = &[
    "revision",
    "rev",
    "createRevision",
    "create_revision",
    "modRevision",
    "mod_revision",
    "hashRevision",
    "hash_revision",
];
/// Lists in random order, or in the order of random IDs.
const UNORDERED_FIELDS: &[&str] = &["alarms", "keys", "leases", "members", "clientURLs"];

/// Stable names for IDs, ports and versions.
#[derive(Default)]
pub(super) struct StableNames(HashMap<String, String>);

impl StableNames {
    pub(super) fn add(&mut self, word: impl ToString, name: impl Into<String>) {
        self.0.insert(word.to_string(), name.into());
    }

    /// Replaces whole words. Dots and hyphens are part of a word, as in `3.7.0-alpha.0`.
    pub(super) fn replace(&self, text: &str) -> String {
        let is_separator = |c: char| !c.is_ascii_alphanumeric() && c != '.' && c != '-';
        let pieces = text.split_inclusive(is_separator).flat_map(|piece| {
            let word = piece.trim_end_matches(is_separator);
            [
                self.0.get(word).map_or(word, String::as_str),
                &piece[word.len()..],
            ]
        });
        // Go's protobuf library varies its spaces by binary.
        Vec::from_iter(pieces.collect::<String>().split_whitespace()).join(" ")
    }
}

pub(super) struct Normaliser<'a> {
    pub(super) names: &'a StableNames,
    /// `None` for the body of an HTTP response.
    pub(super) call: Option<Call>,
    /// The revision before the request. Revisions are relative to it, so that an extra write shifts few values.
    pub(super) revision: i64,
}

impl Normaliser<'_> {
    pub(super) fn apply(&self, field: &str, json: &mut Value) {
        match json {
            Value::Object(fields) => {
                fields.retain(|name, _| !IGNORED_FIELDS.contains(&name.as_str()));
                fields
                    .iter_mut()
                    .for_each(|(name, value)| self.apply(name, value));
                fields.sort_keys();
            }
            Value::Array(items) => {
                items.iter_mut().for_each(|item| self.apply(field, item));
                if UNORDERED_FIELDS.contains(&field) {
                    items.sort_by_cached_key(Value::to_string);
                }
            }
            Value::String(text) => *text = self.scalar(field, text),
            Value::Number(number) => *json = self.scalar(field, &number.to_string()).into(),
            Value::Bool(_) | Value::Null => {}
        }
    }

    fn scalar(&self, field: &str, text: &str) -> String {
        let positive = text.parse::<i64>().ok().filter(|number| *number > 0);
        let is_remaining_ttl = self.call == Some(Call::LeaseTimeToLive) && field == "TTL";
        if VARIABLE_FIELDS.contains(&field) {
            "present".into()
        } else if is_remaining_ttl && positive.is_some() {
            "positive".into()
        } else if let Some(revision) = positive.filter(|_| REVISION_FIELDS.contains(&field)) {
            format!("current{:+}", revision - self.revision)
        } else if self.call.is_some_and(|call| is_bytes(call, field)) {
            BASE64_STANDARD
                .decode(text)
                .unwrap_or_default()
                .escape_ascii()
                .to_string()
        } else {
            self.names.replace(text)
        }
    }
}

/// Adds a value for each field, named by `prefix` and its path. The values of a list's elements are joined.
pub(super) fn flatten(prefix: &str, json: &Value, values: &mut Values) {
    match json {
        Value::Object(fields) => {
            let dot = if prefix.ends_with(':') { "" } else { "." };
            for (name, value) in fields {
                flatten(&format!("{prefix}{dot}{name}"), value, values);
            }
        }
        Value::Array(items) => items.iter().for_each(|item| flatten(prefix, item, values)),
        scalar => {
            let text = scalar
                .as_str()
                .map_or_else(|| scalar.to_string(), str::to_owned);
            values
                .entry(prefix.to_owned())
                .and_modify(|list| *list += &format!(", {text}"))
                .or_insert(text);
        }
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn ids_terms_order_and_absolute_revisions_are_replaced() {
        let mut names = StableNames::default();
        names.add(77, "m2");
        names.add(88, "m1");
        let mut json = json!({
            "header": {"revision": "41", "raftTerm": "3", "leaderId": "77", "leader_id": "88"},
            "members": [{"ID": "77"}, {"ID": "88"}],
            "key": "YQA=",
            "errors": ["memberID:77 \u{a0}size:770"],
        });
        Normaliser {
            names: &names,
            call: Some(Call::Status),
            revision: 40,
        }
        .apply("", &mut json);
        let mut values = Values::new();
        flatten("r:", &json, &mut values);
        let expected = json!({
            "r:errors": "memberID:m2 size:770",
            "r:header.raftTerm": "present",
            "r:header.revision": "current+1",
            "r:key": "a\\x00",
            "r:members.ID": "m1, m2",
        });
        assert_eq!(json!(values), expected);
    }
}
