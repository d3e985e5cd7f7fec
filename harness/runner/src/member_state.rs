//! The state that a member serves: its parts, the requests that read them, and the differences between two states.
//!
//! Crash states and hunts compare a [`MemberState`]. Each sends the requests in its own way, and keeps only the fields
//! that it may compare. Other runs only record the responses, and the checker compares them.

use std::collections::{BTreeMap, BTreeSet};

use checker::history::{
    AccountsRequest, Bytes, ClusterRequest, MaintenanceRequest, RangeRequest, Request, Response,
};
use client::calls::Call;
use serde::{Deserialize, Serialize};
use serde_json::Value;

/// What one request reads. A list precedes the details of its elements.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Part {
    Keys,
    Leases,
    Lease(i64),
    AuthStatus,
    Users,
    User(String),
    Roles,
    Role(String),
    Members,
    Alarms,
    Hash,
    /// The keys at a past revision.
    KeysAt(i64),
}

impl Part {
    /// The parts that are read first. Their responses name the [others](Self::details).
    pub const INITIAL: [Self; 8] = [
        Self::Keys,
        Self::Leases,
        Self::AuthStatus,
        Self::Users,
        Self::Roles,
        Self::Members,
        Self::Alarms,
        Self::Hash,
    ];

    pub fn call(&self) -> Call {
        match self {
            Self::Keys | Self::KeysAt(_) => Call::Range,
            Self::Leases => Call::LeaseLeases,
            Self::Lease(_) => Call::LeaseTimeToLive,
            Self::AuthStatus => Call::AuthStatus,
            Self::Users => Call::UserList,
            Self::User(_) => Call::UserGet,
            Self::Roles => Call::RoleList,
            Self::Role(_) => Call::RoleGet,
            Self::Members => Call::MemberList,
            Self::Alarms => Call::Alarm,
            Self::Hash => Call::HashKV,
        }
    }

    pub(crate) fn request(&self) -> Request {
        match self.clone() {
            Self::Keys => all_keys(0, 0, false),
            Self::Leases => Request::LeaseList,
            Self::Lease(id) => Request::LeaseTimeToLive {
                id,
                omit_keys: false,
            },
            Self::AuthStatus => Request::Accounts(AccountsRequest::Status),
            Self::Users => Request::Accounts(AccountsRequest::Users),
            Self::User(user) => Request::Accounts(AccountsRequest::User { user }),
            Self::Roles => Request::Accounts(AccountsRequest::Roles),
            Self::Role(role) => Request::Accounts(AccountsRequest::Role { role }),
            Self::Members => Request::Cluster(ClusterRequest::List {
                linearizable: false,
            }),
            Self::Alarms => Request::Maintenance(MaintenanceRequest::AlarmList),
            Self::Hash => Request::Maintenance(MaintenanceRequest::HashKv { revision: 0 }),
            Self::KeysAt(revision) => all_keys(revision, 0, false),
        }
    }

    /// The parts that this part's response names: each lease, user or role of a list, or two revisions that a hash
    /// covers.
    pub(crate) fn details(&self, response: Option<&Response>) -> Vec<Self> {
        match (self, response) {
            (Self::Leases, Some(Response::Leases { leases, .. })) => leases
                .iter()
                .filter_map(|id| u64::from_str_radix(id, 16).ok())
                .map(|id| Self::Lease(id.cast_signed()))
                .collect(),
            (Self::Users, Some(Response::Accounts { listed, .. })) => {
                listed.iter().cloned().map(Self::User).collect()
            }
            (Self::Roles, Some(Response::Accounts { listed, .. })) => {
                listed.iter().cloned().map(Self::Role).collect()
            }
            (Self::Hash, Some(Response::HashKv(hash))) => {
                let oldest = hash.compact_revision.max(1);
                let middle = oldest.midpoint(hash.header.revision);
                vec![Self::KeysAt(oldest), Self::KeysAt(middle)]
            }
            _ => Vec::new(),
        }
    }

    /// The list that has this part as an element.
    pub fn list(&self) -> Option<Self> {
        match self {
            Self::Lease(_) => Some(Self::Leases),
            Self::User(_) => Some(Self::Users),
            Self::Role(_) => Some(Self::Roles),
            _ => None,
        }
    }
}

pub(crate) fn all_keys(revision: i64, limit: usize, serializable: bool) -> Request {
    Request::Range(RangeRequest {
        key: Bytes::from([0]),
        range_end: Bytes::from([0]),
        revision,
        limit: limit as i64,
        serializable,
        ..RangeRequest::default()
    })
}

/// Yields the parts to read, and collects the results. The details of a part come next once it has been added. A caller
/// skips the parts that it does not compare.
pub struct StateReader {
    state: MemberState,
    /// The next part is the last one.
    unread: Vec<Part>,
}

impl Default for StateReader {
    fn default() -> Self {
        Self {
            state: MemberState::default(),
            unread: Part::INITIAL.into_iter().rev().collect(),
        }
    }
}

impl Iterator for StateReader {
    type Item = Part;

    fn next(&mut self) -> Option<Part> {
        self.unread.pop()
    }
}

impl StateReader {
    /// `response` is `None` if the member rejected the request. `compared` is what is compared of either result.
    pub fn add(&mut self, part: Part, response: Option<&Response>, compared: Value) {
        self.unread.extend(part.details(response).into_iter().rev());
        self.state.insert(part, compared);
    }

    pub fn finish(self) -> MemberState {
        self.state
    }
}

/// What is compared of each part. A state can be stored as JSON only if it has no details, since they are not strings.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(transparent)]
pub struct MemberState(BTreeMap<Part, Value>);

#[derive(Clone, Debug, PartialEq)]
pub struct Difference {
    pub part: Part,
    /// As in [`differing_fields`].
    pub field: String,
    pub one: Value,
    pub other: Value,
}

impl MemberState {
    pub fn insert(&mut self, part: Part, compared: Value) {
        self.0.insert(part, compared);
    }

    /// The parts as a JSON list of pairs.
    pub(crate) fn to_pairs(&self) -> Value {
        self.0.iter().map(|pair| serde_json::json!(pair)).collect()
    }

    pub(crate) fn from_pairs(pairs: &Value) -> serde_json::Result<Self> {
        let pairs = Vec::<(Part, Value)>::deserialize(pairs)?;
        Ok(Self(pairs.into_iter().collect()))
    }

    pub fn get(&self, part: &Part) -> Option<&Value> {
        self.0.get(part)
    }

    /// All differences, in the order of the parts. A part that a state lacks counts as null.
    pub fn diff(&self, other: &Self) -> Vec<Difference> {
        let parts: BTreeSet<_> = self.0.keys().chain(other.0.keys()).collect();
        let mut differences = Vec::new();
        for part in parts {
            let [one, other] = [self, other].map(|state| state.get(part).unwrap_or(&Value::Null));
            let fields = differing_fields(one, other);
            differences.extend(fields.map(|(field, one, other)| Difference {
                part: part.clone(),
                field,
                one,
                other,
            }));
        }
        differences
    }
}

/// Each field that differs, with its value in both. A field is a path without indexes, such as `kvs.lease`, or empty
/// for the whole value. Lists of different lengths differ as a whole.
pub fn differing_fields<'a>(
    one: &'a Value,
    other: &'a Value,
) -> Box<dyn Iterator<Item = (String, Value, Value)> + 'a> {
    match (one, other) {
        (Value::Object(fields), Value::Object(others)) => {
            let added = others.keys().filter(|name| !fields.contains_key(*name));
            Box::new(fields.keys().chain(added).flat_map(move |name| {
                differing_fields(&one[name], &other[name]).map(move |(field, one, other)| {
                    if field.is_empty() {
                        (name.clone(), one, other)
                    } else {
                        (format!("{name}.{field}"), one, other)
                    }
                })
            }))
        }
        (Value::Array(list), Value::Array(others)) if list.len() == others.len() => {
            let pairs = list.iter().zip(others);
            Box::new(pairs.flat_map(|(one, other)| differing_fields(one, other)))
        }
        _ if one == other => Box::new(std::iter::empty()),
        _ => Box::new(std::iter::once((String::new(), one.clone(), other.clone()))),
    }
}

#[cfg(test)]
mod tests {
    use checker::history::ResponseHeader;
    use serde_json::json;

    use super::*;

    #[test]
    fn a_differing_field_is_named_without_indexes() {
        let one = json!({"kvs": [{"key": "a"}, {"key": "b", "lease": "1"}], "count": 2});
        let fields = |other: &Value| differing_fields(&one, other).collect::<Vec<_>>();
        let mut other = one.clone();
        assert_eq!(fields(&other), []);
        other["kvs"][1]["lease"] = Value::Null;
        let lease = ("kvs.lease".to_owned(), json!("1"), Value::Null);
        assert_eq!(fields(&other), [lease]);
        other["kvs"] = json!([]);
        assert_eq!(fields(&other)[0].0, "kvs");
    }

    #[test]
    fn what_only_one_state_has_is_a_difference() {
        let one = MemberState([(Part::Keys, json!({"a": 1, "b": 1}))].into());
        let mut other = MemberState([(Part::Keys, json!({"b": 1, "c": 1}))].into());
        other.insert(Part::Alarms, json!({}));
        let differences = one.diff(&other).into_iter();
        let fields: Vec<_> = differences.map(|found| (found.part, found.field)).collect();
        let expected = [(Part::Keys, "a"), (Part::Keys, "c"), (Part::Alarms, "")];
        assert_eq!(fields, expected.map(|(part, field)| (part, field.into())));
    }

    #[test]
    fn details_are_read_directly_after_their_list() {
        let leases = Response::Leases {
            header: ResponseHeader::default(),
            leases: vec!["1f".into(), format!("{:x}", -2_i64)],
        };
        let mut reader = StateReader::default();
        assert_eq!(reader.nth(1), Some(Part::Leases));
        reader.add(Part::Leases, Some(&leases), json!("read"));
        let next: Vec<_> = reader.by_ref().take(3).collect();
        assert_eq!(next, [Part::Lease(31), Part::Lease(-2), Part::AuthStatus]);
        assert_eq!(reader.finish().get(&Part::Leases), Some(&json!("read")));
    }
}
