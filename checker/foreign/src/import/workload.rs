//! Recognises the workload of a Jepsen history.

use std::io::BufRead;

use super::edn::Form;
use super::events::{Event, Kind, events, is_transaction};
use super::{Format, ImportError};

/// The workload of a Jepsen test, identified by its operations (`:f`).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Workload {
    /// A register, with the operations `:read`, `:write` and `:cas`.
    Register,
    /// Like `Register`, with values of the form `[version value]`.
    VersionedRegister,
    /// A set, with the operations `:add` and `:read` of the whole set.
    Set,
    /// A queue, with the operations `:enqueue`, `:dequeue` and `:drain`.
    Queue,
    /// A mutex, with the operations `:acquire` and `:release`.
    Mutex,
    /// Transactions on lists: `:txn` of `[:append k v]` and `[:r k vs]`.
    ListAppend,
    /// `:txn` of `[:write k v]` and `[:read k v]`, as in Knossos. Elle's `[:w k v]` is rejected, because such
    /// stores often guarantee less than linearizability.
    MultiRegister,
}

pub(super) const KNOWN: &str = "supported are :read, :write and :cas of a register, :add and :read of a set, \
                     :enqueue, :dequeue and :drain of a queue, :acquire and :release of a mutex, \
                     and :txn of appends to lists, or of :read and :write";

/// Detects the workload from the first operation that only one workload uses. Fails if an earlier event is malformed or
/// unsupported.
pub fn workload(input: impl BufRead, format: Format) -> Result<Workload, ImportError> {
    let mut found = None;
    events(input, format, |event| {
        found = match event.f.as_str() {
            _ if is_of_registers(&event.value) => Some(Workload::MultiRegister),
            _ if is_transaction(&event.value) => Some(Workload::ListAppend),
            "txn" => Some(Workload::ListAppend),
            "read" | "write" | "cas" if is_versioned(&event) => Some(Workload::VersionedRegister),
            "write" | "cas" => Some(Workload::Register),
            "add" => Some(Workload::Set),
            "enqueue" | "dequeue" | "drain" => Some(Workload::Queue),
            "acquire" | "release" => Some(Workload::Mutex),
            "read" => match untupled(&event.value) {
                Form::Set(_) => Some(Workload::Set),
                Form::Map(_) => {
                    return Err(event.place.error(format!(
                        "this :read returned a map, such as a bank's accounts, which cannot be \
                         checked; {KNOWN}"
                    )));
                }
                _ => None,
            },
            other => {
                let of = if other == "transfer" {
                    " (of a bank)"
                } else {
                    ""
                };
                return Err(event.place.error(format!(
                    "unsupported workload: unknown operation :{other}{of}; {KNOWN}"
                )));
            }
        };
        Ok(found.is_none())
    })?;
    Ok(found.unwrap_or(Workload::Register))
}

fn is_of_registers(value: &Form) -> bool {
    matches!(value, Form::Vector(ops) if ops.first().and_then(access).is_some())
}

/// Parses `[:write k v]` or `[:read k v]` into (is write, key, value).
pub(super) fn access(op: &Form) -> Option<(bool, &Form, &Form)> {
    let Form::Vector(parts) = op else { return None };
    let [name, key, value] = parts.as_slice() else {
        return None;
    };
    let name = name.word()?;
    ["read", "write"]
        .contains(&name)
        .then_some((name == "write", key, value))
}

/// Whether a register operation has a version with its value, as in Jepsen's etcd test.
fn is_versioned(event: &Event) -> bool {
    let pair = tuple(keyed(&event.value).1);
    match event.f.as_str() {
        "read" => event.kind == Kind::Invoke && pair == Some((&Form::Nil, &Form::Nil)),
        "write" => pair.is_some(),
        _ => pair.is_some_and(|(_, change)| tuple(change).is_some()),
    }
}

/// Splits off the key, if there is one. A leading `nil` is an unknown version, not a key.
pub(super) fn keyed(value: &Form) -> (Option<&Form>, &Form) {
    match tuple(value) {
        Some((key, rest)) if *key != Form::Nil => (Some(key), rest),
        _ => (None, value),
    }
}

/// Strips the key from a value of the form `[k v]`, which Jepsen uses for independent objects. Returns other values
/// unchanged.
pub(super) fn untupled(value: &Form) -> &Form {
    tuple(value).map_or(value, |(_, value)| value)
}

/// Splits a value into key and value, if it is `[k v]` (as Jepsen prints `independent/tuple`) or a map with both.
pub(super) fn tuple(value: &Form) -> Option<(&Form, &Form)> {
    match value {
        Form::Vector(pair) => match pair.as_slice() {
            [key, value] => Some((key, value)),
            _ => None,
        },
        Form::Map(_) => value.get("key").zip(value.get("value")),
        _ => None,
    }
}
