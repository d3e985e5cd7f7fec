//! Lists the options of a call from its descriptor. A field's name and type determine its values, which refer to the
//! [fixtures](super::fixtures).

use client::calls::Call;
use prost_reflect::{FieldDescriptor, Kind, MessageDescriptor};
use serde_json::{Value, json};

use super::builder::NEW_VALUE;
use super::fixtures::{
    FIRST_KEY, KEYS_END, LEASE, LOCK, MISSING_KEY, MISSING_LEASE, MISSING_NAME, ROLE, THIRD_KEY,
    USER, lock_key, password,
};
use crate::sequence::base64;

/// The longest TTL that etcd grants, in seconds.
const TTL_MAX: i64 = 9_000_000_000;

/// A field that is not a message.
pub(super) struct Field {
    /// The JSON names from the request down to the field.
    path: Vec<String>,
    /// Its value in an ordinary request, if it has one there.
    usual: Option<Value>,
    pub(super) boundaries: Vec<Value>,
}

impl Field {
    pub(super) fn set(&self, request: &mut Value, value: &Value) {
        let place = self
            .path
            .iter()
            .fold(request, |place, name| &mut place[name]);
        *place = value.clone();
    }
}

/// The fields of a call. Of a `oneof`, only the first alternative counts. Lists of messages are left to
/// [`transactions`](super::transactions).
pub(super) fn fields_of(call: Call) -> Vec<Field> {
    let mut fields = Vec::new();
    collect(&call.input(), &[], &mut fields);
    fields
}

/// A request that succeeds on the fixtures, if the call can.
pub(super) fn usual_request(call: Call) -> Value {
    let mut request = json!({});
    for field in fields_of(call) {
        if let Some(value) = &field.usual {
            field.set(&mut request, value);
        }
    }
    request
}

fn collect(message: &MessageDescriptor, parent: &[String], fields: &mut Vec<Field>) {
    for field in message.fields() {
        let oneof = field.containing_oneof();
        if oneof.is_some_and(|oneof| oneof.fields().next().as_ref() != Some(&field)) {
            continue;
        }
        let path = [parent, &[field.json_name().to_owned()]].concat();
        match field.kind() {
            Kind::Message(_) if field.is_list() => {}
            Kind::Message(inner) => collect(&inner, &path, fields),
            _ => {
                let (usual, boundaries) = values_of(&field);
                fields.push(Field {
                    path,
                    usual,
                    boundaries,
                });
            }
        }
    }
}

/// A field's usual value, and its boundary values.
type Values = (Option<Value>, Vec<Value>);

fn values_of(field: &FieldDescriptor) -> Values {
    let message = field.parent_message();
    let (usual, mut boundaries) = match field.kind() {
        Kind::Bool => (
            (field.name() == "is_learner").then_some(true.into()),
            vec![true.into()],
        ),
        Kind::Enum(kind) => {
            let mut names = kind.values().map(|value| value.name().into());
            // An omitted field has the first value, and an alarm needs a type.
            let is_list = field.is_list();
            let default = if is_list { None } else { names.next() };
            let names: Vec<_> = names.collect();
            let usual = if field.name() == "alarm" {
                names.first().cloned()
            } else {
                default
            };
            (usual, names)
        }
        Kind::Bytes => bytes(field.name(), message),
        Kind::String => text(field.name(), message.name()),
        _ => number(field.name(), message),
    };
    boundaries.retain(|value| Some(value) != usual.as_ref());
    if !field.is_list() {
        return (usual, boundaries);
    }
    let mut lists: Vec<_> = boundaries.iter().map(|value| json!([value])).collect();
    lists.push(usual.iter().cloned().chain(boundaries).collect());
    (usual.map(|value| json!([value])), lists)
}

fn is_of_locks(message: &MessageDescriptor) -> bool {
    message.package_name().starts_with("v3")
}

fn bytes(name: &str, message: &MessageDescriptor) -> Values {
    let lock_key = lock_key();
    let (usual, boundaries): (Option<&str>, &[&str]) = match name {
        "value" => return (Some(NEW_VALUE.into()), vec!["".into()]),
        "name" => (Some(LOCK), &[MISSING_NAME]),
        "key" if is_of_locks(message) => (Some(&lock_key), &[MISSING_KEY]),
        "key" => (Some(FIRST_KEY), &[THIRD_KEY, MISSING_KEY, "\0", ""]),
        // One key, all later keys, some of them, and an end before the start.
        "range_end" => (Some(KEYS_END), &["", "\0", THIRD_KEY, "a"]),
        _ => (None, &[FIRST_KEY]),
    };
    (usual.map(base64), boundaries.iter().map(base64).collect())
}

fn text(name: &str, message: &str) -> Values {
    let own_password = password(USER);
    let existing = if name == "role" || message.starts_with("AuthRole") {
        ROLE
    } else {
        USER
    };
    let (usual, boundaries): (Option<&str>, &[&str]) = match name {
        "name" if message.ends_with("AddRequest") => (Some(MISSING_NAME), &[existing, ""]),
        "name" | "user" | "role" => (Some(existing), &[MISSING_NAME, ""]),
        "password" => (Some(&own_password), &[""]),
        "peer_urls" => (
            Some("http://127.0.0.1:$port2"),
            &["http://localhost:$port3"],
        ),
        // No cluster can be downgraded to it.
        "version" => (Some("3.0.0"), &["x", ""]),
        _ => (None, &["x"]),
    };
    (
        usual.map(Value::from),
        boundaries.iter().copied().map(Value::from).collect(),
    )
}

fn number(name: &str, message: &MessageDescriptor) -> Values {
    const REVISIONS: [&str; 5] = [
        "$compacted-1",
        "$compacted",
        "$revision-2",
        "$revision",
        "$revision+1",
    ];
    let ttl_max = TTL_MAX.to_string();
    let ttl_too_long = (TTL_MAX + 1).to_string();
    let (usual, boundaries): (Option<&str>, &[&str]) = match (name, message.name()) {
        ("revision", "CompactionRequest") => (Some("$revision-1"), &REVISIONS),
        ("revision" | "start_revision", _) => (None, &REVISIONS),
        _ if name.ends_with("_revision") => (None, &REVISIONS[1..4]),
        ("rev", _) => (Some("$revision"), &["$revision+1"]),
        ("limit", _) => (None, &["1", "2", "100"]),
        ("ttl", _) => (Some("600"), &["0", &ttl_max, &ttl_too_long]),
        ("id", "LeaseGrantRequest") => (Some(MISSING_LEASE), &[LEASE]),
        ("id", message) if message.starts_with("Member") => (Some("$added"), &["1"]),
        ("id", _) => (Some(LEASE), &[MISSING_LEASE, "0"]),
        ("lease", _) => (
            is_of_locks(message).then_some(LEASE),
            &[LEASE, MISSING_LEASE],
        ),
        ("member_id", _) => (Some("$member1"), &["$member2"]),
        ("target_id", _) => (Some("$member1"), &["$member2", "1"]),
        _ => (None, &["1"]),
    };
    (
        usual.map(Value::from),
        boundaries.iter().copied().map(Value::from).collect(),
    )
}
