//! What a hunt compares of a [`MemberState`], and which differences it reports.
//!
//! A write that timed out can take effect later, and a lease can expire. Keys, leases and hashes are therefore not
//! compared if a write timed out, or if the short leases could not be revoked.

use client::calls::Call;
use serde_json::{Value, json};

use crate::judging::expiry::depends_on_keys;
use crate::member_state::{Difference, MemberState, Part};
use crate::sequence::{Line, all_keys};

/// The placeholder that is compared instead of a response if a member rejects a state query.
pub(crate) const REFUSED: &str = "refused";

/// A finding quotes no more of a value than this.
const TEXT_BYTES_MAX: usize = 300;

/// The request for a part, in the JSON of a sequence.
pub(crate) fn request_for(part: &Part) -> Value {
    match part {
        Part::Keys => all_keys(),
        Part::Lease(id) => json!({"ID": id.to_string(), "keys": true}),
        Part::User(name) => json!({"name": name}),
        Part::Role(role) => json!({"role": role}),
        _ => Value::Null,
    }
}

/// The initial queries for a member's state.
pub fn queries() -> [(Call, Value); 8] {
    Part::INITIAL.map(|part| (part.call(), request_for(&part)))
}

/// The requests to `call` that read back the state that these lines created.
pub fn queries_of(call: Call, lines: &[Line]) -> Vec<Line> {
    let read_back = |line: &Line| match (line.call()?, call) {
        (Call::LeaseGrant, Call::LeaseTimeToLive) => {
            Some(json!({"ID": line.request["ID"], "keys": true}))
        }
        (Call::UserAdd, Call::UserGet) => Some(json!({"name": line.request["name"]})),
        (Call::RoleAdd, Call::RoleGet) => Some(json!({"role": line.request["name"]})),
        _ => None,
    };
    let initial = queries().into_iter().filter(|(of, _)| *of == call);
    initial
        .map(|(_, request)| request)
        .chain(lines.iter().filter_map(read_back))
        .map(|request| Line::new(call, request))
        .collect()
}

/// Removes the volatile parts of a response: its header, a lease's remaining TTL, and the order of unordered lists.
pub(crate) fn without_volatile_fields(call: Call, mut response: Value) -> Value {
    if let Some(fields) = response.as_object_mut() {
        fields.remove("header");
        if call == Call::LeaseTimeToLive {
            fields.remove("TTL");
        }
    }
    if call != Call::Range {
        sort(&mut response);
    }
    response
}

/// Replaces the end of each long string with a hash, so that large values do not fill the records.
pub(crate) fn shorten(value: &mut Value) {
    match value {
        Value::String(text) if text.len() > TEXT_BYTES_MAX => {
            let hash = failpoints::fnv1a(text.as_bytes());
            *text = format!("{text:.TEXT_BYTES_MAX$}… {hash:x}");
        }
        Value::Array(list) => list.iter_mut().for_each(shorten),
        Value::Object(fields) => fields.values_mut().for_each(shorten),
        _ => {}
    }
}

/// Removes intended differences between releases. Only since 3.6 does HashKV return its revision, and does RoleGet list the
/// root role's implicit permission.
pub(crate) fn across_releases(line: &Line, response: &mut Value) {
    let field = match line.call() {
        Some(Call::HashKV) => "hashRevision",
        Some(Call::RoleGet) if line.request["role"] == "root" => "perm",
        _ => return,
    };
    response[field] = Value::Null;
}

fn sort(value: &mut Value) {
    match value {
        Value::Array(list) => {
            list.iter_mut().for_each(sort);
            list.sort_by_cached_key(ToString::to_string);
        }
        Value::Object(fields) => fields.values_mut().for_each(sort),
        _ => {}
    }
}

/// The first difference in each method's responses. Details of list elements are compared only if the lists agree,
/// and keys, leases and hashes only if `keys_are_stable`.
pub(crate) fn differences(
    one: &MemberState,
    other: &MemberState,
    keys_are_stable: bool,
) -> Vec<Difference> {
    let is_rejected = |part: &Part| {
        [one, other]
            .iter()
            .any(|state| state.get(part).is_some_and(|response| response == REFUSED))
    };
    let mut found: Vec<Difference> = Vec::new();
    for mut difference in one.diff(other) {
        let part = &difference.part;
        let Some(response) = one.get(part) else {
            continue;
        };
        let differs = |part: &Part| found.iter().any(|known| known.part.call() == part.call());
        let is_list_unequal = |list| differs(&list) || is_rejected(&list);
        if differs(part) || part.list().is_some_and(is_list_unequal) {
            continue;
        }
        // One member may accept a token from before a password change while another rejects it.
        if is_rejected(part) || !keys_are_stable && depends_on_keys(part.call()) {
            continue;
        }
        // Hashes of different revisions are not comparable, so the revisions are the difference.
        let ours = &response["hashRevision"];
        let theirs = &other.get(part).unwrap_or(&Value::Null)["hashRevision"];
        if ours != theirs {
            let field = if ours.is_null() || theirs.is_null() {
                "hashRevision"
            } else if is_rejected(&Part::Keys) {
                // Without a linearizable read before them, a member's local responses may be stale.
                continue;
            } else {
                "revision"
            };
            difference.field = field.to_owned();
            difference.one = ours.clone();
            difference.other = theirs.clone();
        }
        found.push(difference);
    }
    found
}

#[cfg(test)]
mod tests {
    use crate::member_state::differing_fields;

    use super::*;

    #[test]
    fn releases_may_show_the_role_root_differently_and_no_other() {
        for (role, differs) in [("root", false), ("reader", true)] {
            let line = Line::new(Call::RoleGet, json!({"role": role}));
            let mut responses = [json!({}), json!({"perm": [{"permType": "READWRITE"}]})];
            responses
                .iter_mut()
                .for_each(|response| across_releases(&line, response));
            let first = differing_fields(&responses[0], &responses[1]).next();
            assert_eq!(first.is_some(), differs);
        }
    }

    #[test]
    fn differing_list_is_not_also_reported_for_its_items() {
        let state = |leases: &[&str]| {
            let mut state = MemberState::default();
            let list: Vec<_> = leases.iter().map(|id| json!({"ID": id})).collect();
            state.insert(Part::Leases, json!({"leases": list}));
            for id in leases {
                let part = Part::Lease(id.parse().unwrap());
                state.insert(part, json!({"ID": id, "keys": []}));
            }
            state.insert(Part::Roles, json!({"roles": ["root"]}));
            state
        };
        let found = differences(&state(&["1", "2"]), &state(&["2"]), true);
        let calls: Vec<_> = found.iter().map(|found| found.part.call()).collect();
        assert_eq!(calls, [Call::LeaseLeases]);
        assert_eq!(differences(&state(&["1"]), &state(&["1"]), true), []);
        assert_eq!(differences(&state(&["1", "2"]), &state(&["2"]), false), []);
        let mut rejected = state(&[]);
        rejected.insert(Part::Leases, REFUSED.into());
        assert_eq!(differences(&state(&["1"]), &rejected, true), []);
    }

    #[test]
    fn different_revisions_are_distinguished_from_a_missing_hash_revision() {
        let field = |range: Value, revision: Value| {
            let state = |revision| {
                let mut state = MemberState::default();
                state.insert(Part::Keys, range.clone());
                state.insert(Part::Hash, json!({"hashRevision": revision}));
                state
            };
            differences(&state(json!("9")), &state(revision), true)
                .pop()
                .map(|found| found.field)
        };
        assert_eq!(field(json!({}), json!("8")).as_deref(), Some("revision"));
        assert_eq!(
            field(json!({}), Value::Null).as_deref(),
            Some("hashRevision")
        );
        assert_eq!(field(REFUSED.into(), json!("8")), None);
    }

    #[test]
    fn volatile_fields_are_ignored() {
        let response =
            json!({"header": {"revision": 3}, "TTL": 5, "grantedTTL": 9, "keys": ["b", "a"]});
        let stable = without_volatile_fields(Call::LeaseTimeToLive, response);
        assert_eq!(stable, json!({"grantedTTL": 9, "keys": ["a", "b"]}));
    }
}
