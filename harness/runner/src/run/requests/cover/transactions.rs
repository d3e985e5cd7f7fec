//! Sends every comparison, and transactions in every small shape.

use client::calls::Call;
use prost_reflect::{FieldDescriptor, MessageDescriptor};
use serde_json::{Value, json};

use super::CaseKind;
use super::builder::Builder;
use super::fixtures::{
    FIRST_KEY, Fixture, KEYS_END, LEASE, MISSING_KEY, MISSING_LEASE, delete, put, put_with,
    read_all,
};
use crate::sequence::{Line, base64};

/// A key that keeps its value while the transactions are sent.
const CONSTANT_KEY: &str = "o/constant";
const CONSTANT_VALUE: &str = "m";

/// An operation of a transaction.
#[derive(Clone)]
enum Shape {
    Put,
    Delete,
    Read,
    /// A put that is rejected if its branch is taken.
    InvalidPut,
    /// A read that is rejected if its branch is taken.
    InvalidRead,
    Txn {
        succeeds: bool,
        taken: Vec<Shape>,
        other: Vec<Shape>,
    },
}

const LEAVES: [Shape; 5] = [
    Shape::Put,
    Shape::Delete,
    Shape::Read,
    Shape::InvalidPut,
    Shape::InvalidRead,
];

impl Shape {
    /// The transactions that take this branch, as either of the two.
    fn taking(taken: &[Self], other: &[Self]) -> [Self; 2] {
        [true, false].map(|succeeds| Self::Txn {
            succeeds,
            taken: taken.to_vec(),
            other: other.to_vec(),
        })
    }

    /// The `RequestOp`, whose writes all go to `key`.
    fn operation(&self, key: &str) -> Value {
        let mut read = read_all().request;
        match self {
            Self::Put => json!({"requestPut": put_with(key, "prevKv", true).request}),
            Self::Delete => json!({"requestDeleteRange": delete(key).request}),
            Self::Read => json!({"requestRange": read}),
            Self::InvalidPut => {
                json!({"requestPut": put_with(key, "lease", MISSING_LEASE).request})
            }
            Self::InvalidRead => {
                read["revision"] = "$revision+100".into();
                json!({"requestRange": read})
            }
            Self::Txn {
                succeeds,
                taken,
                other,
            } => json!({"requestTxn": txn(*succeeds, taken, other, &[key])}),
        }
    }
}

/// The operations of each branch write to `keys`, in order.
fn txn(succeeds: bool, taken: &[Shape], other: &[Shape], keys: &[&str]) -> Value {
    let [taken, other] = [taken, other].map(|shapes| {
        let with_keys = shapes.iter().zip(keys);
        with_keys
            .map(|(shape, key)| shape.operation(key))
            .collect::<Value>()
    });
    let (result, success, failure) = if succeeds {
        ("GREATER", taken, other)
    } else {
        ("EQUAL", other, taken)
    };
    json!({
        "compare": [{"key": base64(CONSTANT_KEY), "result": result, "version": "0"}],
        "success": success,
        "failure": failure,
    })
}

/// The leaves, and the transactions that nest one of them once or twice.
fn operations() -> Vec<Shape> {
    let mut operations = LEAVES.to_vec();
    for leaf in [Shape::Put, Shape::Read, Shape::InvalidPut] {
        for other in [&[][..], &[Shape::InvalidPut]] {
            operations.extend(Shape::taking(std::slice::from_ref(&leaf), other));
        }
    }
    for inner in Shape::taking(&[Shape::Put], &[Shape::InvalidPut]) {
        operations.extend(Shape::taking(&[inner], &[Shape::Delete]));
    }
    operations
}

/// Each branch of up to two operations is taken, as either branch. Leaves also write to the same key.
fn shapes() -> Vec<Value> {
    let operations = operations();
    let mut branches = vec![(Vec::new(), [FIRST_KEY; 2])];
    for (index, first) in operations.iter().enumerate() {
        branches.push((vec![first.clone()], [FIRST_KEY; 2]));
        for (other_index, second) in operations.iter().enumerate() {
            let both = vec![first.clone(), second.clone()];
            if index.min(other_index) < LEAVES.len() {
                branches.push((both.clone(), [FIRST_KEY; 2]));
            }
            branches.push((both, [FIRST_KEY, MISSING_KEY]));
        }
    }
    let of_branch = |(branch, keys): &(Vec<Shape>, [&str; 2])| {
        [true, false].map(|succeeds| txn(succeeds, branch, &[Shape::InvalidPut], keys))
    };
    branches.iter().flat_map(of_branch).collect()
}

fn compare_message() -> Option<MessageDescriptor> {
    let field = Call::Txn.input().get_field_by_name("compare")?;
    field.kind().as_message().cloned()
}

fn enum_names(message: &MessageDescriptor, field: &str) -> Vec<String> {
    let kind = message.get_field_by_name(field).map(|field| field.kind());
    let values = kind.iter().filter_map(|kind| kind.as_enum());
    values
        .flat_map(|kind| kind.values())
        .map(|value| value.name().to_owned())
        .collect()
}

/// Operands below, at and above those of [`CONSTANT_KEY`], which is the last key written, and those of a missing key.
fn operands(field: &FieldDescriptor) -> [Value; 4] {
    match field.name() {
        "value" => ["a", CONSTANT_VALUE, "z", ""].map(base64),
        "lease" => ["100", LEASE, MISSING_LEASE, "0"].map(Value::from),
        "version" => ["1", "2", "3", "0"].map(Value::from),
        _ => ["$revision-1", "$revision", "$revision+1", "0"].map(Value::from),
    }
}

/// Each target, result and operand, on a key, a missing key and a range. The branches only read.
fn comparisons() -> Vec<Value> {
    let Some(message) = compare_message() else {
        return Vec::new();
    };
    let oneofs: Vec<_> = message.oneofs().collect();
    let fields = oneofs.iter().flat_map(|oneof| oneof.fields());
    let read = json!([{"requestRange": {"key": base64(CONSTANT_KEY)}}]);
    let mut requests = Vec::new();
    // The operand's fields are in the order of the targets.
    for (target, field) in enum_names(&message, "target").into_iter().zip(fields) {
        for result in enum_names(&message, "result") {
            for operand in operands(&field) {
                for (key, end) in [(CONSTANT_KEY, ""), (MISSING_KEY, ""), (FIRST_KEY, KEYS_END)] {
                    let compare = json!({
                        "key": base64(key),
                        "rangeEnd": base64(end),
                        "target": target,
                        "result": result,
                        field.json_name(): operand,
                    });
                    requests.push(json!({"compare": [compare], "success": read}));
                }
            }
        }
    }
    requests
}

pub(super) fn add(builder: &mut Builder<'_>) {
    let fixture = Fixture::keys(true);
    let mut constant = put_with(CONSTANT_KEY, "lease", LEASE);
    constant.request["value"] = base64(CONSTANT_VALUE);
    builder.add(&fixture.create);
    builder.add(&[put(CONSTANT_KEY), constant]);
    for request in builder.sample(CaseKind::Transaction, [comparisons(), shapes()].concat()) {
        let line = builder.vary(Line::new(Call::Txn, request));
        builder.add_case(CaseKind::Transaction, &[line], &[]);
    }
    builder.add(&fixture.probes);
    builder.add(&fixture.remove);
}
