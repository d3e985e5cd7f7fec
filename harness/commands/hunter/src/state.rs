//! Compares members' complete visible state: keys, leases, users, roles, membership, alarms and hashes.
//!
//! A write that timed out can take effect later, and a lease can expire. Keys, leases and hashes are therefore not
//! compared if a write timed out, or if the short leases could not be revoked.

use std::collections::BTreeMap;

use client::calls::Call;
use serde_json::{Value, json};

use crate::sequence::{Line, all_keys};
use runner::run::judging::expiry::depends_on_keys;

/// The placeholder that is compared instead of a response if a member rejects a state query.
pub(crate) const REFUSED: &str = "refused";

/// Each call that was queried, with its response as JSON.
pub(crate) type State = Vec<(Call, Value)>;

#[derive(Clone, Debug, PartialEq)]
pub(crate) struct Difference {
    pub(crate) call: Call,
    pub(crate) field: String,
    pub(crate) one: Value,
    pub(crate) other: Value,
}

/// The initial queries for a member's state. [`further`] derives the rest from their responses.
pub(crate) fn queries() -> [(Call, Value); 8] {
    [
        (Call::Range, all_keys()),
        (Call::LeaseLeases, Value::Null),
        (Call::AuthStatus, Value::Null),
        (Call::UserList, Value::Null),
        (Call::RoleList, Value::Null),
        (Call::MemberList, Value::Null),
        (Call::Alarm, Value::Null),
        (Call::HashKV, Value::Null),
    ]
}

/// Each call that returns a list, with the call that returns the details of an element.
const LISTS: [(Call, Call); 3] = [
    (Call::LeaseLeases, Call::LeaseTimeToLive),
    (Call::UserList, Call::UserGet),
    (Call::RoleList, Call::RoleGet),
];

/// The follow-up queries for a list response: each lease's keys, each user's roles, or each role's permissions.
pub(crate) fn further(call: Call, response: &Value) -> Vec<(Call, Value)> {
    let each = |list: &str| response[list].as_array().cloned().unwrap_or_default();
    let lease = |lease: Value| {
        let request = json!({"ID": lease["ID"], "keys": true});
        (Call::LeaseTimeToLive, request)
    };
    match call {
        Call::LeaseLeases => each("leases").into_iter().map(lease).collect(),
        Call::UserList => each("users")
            .into_iter()
            .map(|name| (Call::UserGet, json!({"name": name})))
            .collect(),
        Call::RoleList => each("roles")
            .into_iter()
            .map(|role| (Call::RoleGet, json!({"role": role})))
            .collect(),
        _ => Vec::new(),
    }
}

/// The requests to `call` that read back the state that these lines created.
pub(crate) fn queries_of(call: Call, lines: &[Line]) -> Vec<Line> {
    let requests_to = |by: Call| {
        lines
            .iter()
            .filter(move |line| line.is_call(by))
            .map(|line| &line.request)
    };
    let names = |by| {
        requests_to(by)
            .map(|request| request["name"].clone())
            .collect::<Value>()
    };
    let leases: Vec<_> = requests_to(Call::LeaseGrant).collect();
    let lists =
        json!({"leases": leases, "users": names(Call::UserAdd), "roles": names(Call::RoleAdd)});
    let further = LISTS.iter().flat_map(|(list, _)| further(*list, &lists));
    let all = queries().into_iter().chain(further);
    all.filter(|(of, _)| *of == call)
        .map(|(call, request)| Line::new(call, request))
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
pub(crate) fn differences(one: &State, other: &State, keys_are_stable: bool) -> Vec<Difference> {
    // Without a linearizable read before them, a member's local responses may be stale.
    let is_current = |state: &State| !state.contains(&(Call::Range, REFUSED.into()));
    let mut found: Vec<Difference> = Vec::new();
    let mut seen: BTreeMap<Call, usize> = BTreeMap::new();
    for &(call, ref response) in one
        .iter()
        .filter(|(call, _)| keys_are_stable || !depends_on_keys(*call))
    {
        let number = seen.entry(call).or_default();
        let same = other.iter().filter(|(of, _)| *of == call);
        let beside = same.map(|(_, response)| response).nth(*number);
        *number += 1;
        let list = LISTS.iter().find(|(_, of)| *of == call);
        let differs = |call: Call| found.iter().any(|known| known.call == call);
        if differs(call) || list.is_some_and(|(list, _)| differs(*list)) {
            continue;
        }
        let nothing = Value::Null;
        let beside = beside.unwrap_or(&nothing);
        // One member may accept a token from before a password change while another rejects it.
        if [response, beside].contains(&&Value::from(REFUSED)) {
            continue;
        }
        // Hashes of different revisions are not comparable, so the revisions are the difference.
        let revisions = (&response["hashRevision"], &beside["hashRevision"]);
        let first = match revisions {
            (ours, theirs) if ours == theirs => None,
            (Value::Null, _) | (_, Value::Null) => Some("hashRevision"),
            _ if is_current(one) && is_current(other) => Some("revision"),
            _ => continue,
        };
        let first = first.map(|field| (field.to_owned(), revisions.0.clone(), revisions.1.clone()));
        if let Some((field, one, other)) = first.or_else(|| difference(response, beside)) {
            found.push(Difference {
                call,
                field,
                one,
                other,
            });
        }
    }
    found
}

pub(crate) fn difference(one: &Value, other: &Value) -> Option<(String, Value, Value)> {
    match (one, other) {
        (Value::Object(fields), Value::Object(others)) => {
            let names = fields.keys().chain(others.keys());
            names.into_iter().find_map(|name| {
                let (field, one, other) = difference(&one[name], &other[name])?;
                let path = match field.as_str() {
                    "" => name.clone(),
                    field => format!("{name}.{field}"),
                };
                Some((path, one, other))
            })
        }
        (Value::Array(list), Value::Array(others)) if list.len() == others.len() => {
            let mut pairs = list.iter().zip(others);
            pairs.find_map(|(one, other)| difference(one, other))
        }
        _ => (one != other).then(|| (String::new(), one.clone(), other.clone())),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn releases_may_show_the_role_root_differently_and_no_other() {
        for (role, differs) in [("root", false), ("reader", true)] {
            let line = Line::new(Call::RoleGet, json!({"role": role}));
            let mut responses = [json!({}), json!({"perm": [{"permType": "READWRITE"}]})];
            responses
                .iter_mut()
                .for_each(|response| across_releases(&line, response));
            assert_eq!(difference(&responses[0], &responses[1]).is_some(), differs);
        }
    }

    #[test]
    fn the_first_differing_field_is_named_without_indexes() {
        let one = json!({"kvs": [{"key": "a"}, {"key": "b", "lease": "1"}], "count": 2});
        let mut other = one.clone();
        assert_eq!(difference(&one, &other), None);
        other["kvs"][1]["lease"] = Value::Null;
        let (field, one_has, other_has) = difference(&one, &other).unwrap();
        assert_eq!(
            (field.as_str(), one_has, other_has),
            ("kvs.lease", json!("1"), Value::Null)
        );
        other["kvs"] = json!([]);
        assert_eq!(difference(&one, &other).unwrap().0, "kvs");
    }

    #[test]
    fn differing_list_is_not_also_reported_for_its_items() {
        let state = |leases: &[&str]| -> State {
            let list = leases.iter().map(|id| json!({"ID": id}));
            let each = leases.iter().map(|id| json!({"ID": id, "keys": []}));
            let list = [(
                Call::LeaseLeases,
                json!({"leases": list.collect::<Vec<_>>()}),
            )];
            let each = each.map(|response| (Call::LeaseTimeToLive, response));
            let roles = [(Call::RoleList, json!({"roles": ["root"]}))];
            list.into_iter().chain(each).chain(roles).collect()
        };
        let found = differences(&state(&["1", "2"]), &state(&["2"]), true);
        let calls: Vec<_> = found.iter().map(|difference| difference.call).collect();
        assert_eq!(calls, [Call::LeaseLeases]);
        assert_eq!(differences(&state(&["1"]), &state(&["1"]), true), []);
        assert_eq!(differences(&state(&["1", "2"]), &state(&["2"]), false), []);
    }

    #[test]
    fn different_revisions_are_distinguished_from_a_missing_hash_revision() {
        let field = |range: Value, revision: Value| {
            let state = |revision| {
                vec![
                    (Call::Range, range.clone()),
                    (Call::HashKV, json!({"hashRevision": revision})),
                ]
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
