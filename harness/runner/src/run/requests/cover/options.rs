//! Sends every call with each of its options, and each pair of them, at their boundary values.

use client::calls::{Call, GrpcService};
use serde_json::{Value, json};

use super::CaseKind;
use super::builder::Builder;
use super::fields::{fields_of, usual_request};
use super::fixtures::{FIRST_KEY, Fixture, MISSING_KEY, THIRD_KEY, delete, put};
use crate::sequence::Line;

/// The share of the reads and writes of keys that are sent in a transaction.
const TRANSACTION_SHARE: f64 = 0.25;

/// The usual request, and each variant with one or two other values.
fn variants(call: Call) -> Vec<Value> {
    let fields = fields_of(call);
    let usual = usual_request(call);
    let mut requests = vec![usual.clone()];
    for (index, field) in fields.iter().enumerate() {
        for value in &field.boundaries {
            let mut single = usual.clone();
            field.set(&mut single, value);
            for other in &fields[..index] {
                for other_value in &other.boundaries {
                    let mut pair = single.clone();
                    other.set(&mut pair, other_value);
                    requests.push(pair);
                }
            }
            requests.push(single);
        }
    }
    requests
}

/// Adds the cases of all calls but Watch. Each case that can change the fixture gets a new one.
pub(super) fn add_calls(builder: &mut Builder<'_>) {
    for &call in Call::ALL.iter().filter(|call| **call != Call::Watch) {
        let requests = builder.sample(CaseKind::Options, variants(call));
        let is_read = call.service() == GrpcService::KV && !call.writes();
        for group in requests.chunks(if is_read { usize::MAX } else { 1 }) {
            let fixture = Fixture::of(call, builder);
            builder.add(&fixture.create);
            for request in group {
                let line = Line::new(call, request.clone());
                let in_txn = line.clone().in_txn();
                let is_wrapped =
                    builder.stream.chance(TRANSACTION_SHARE) && builder.can_send(&in_txn);
                let line = builder.vary(if is_wrapped { in_txn } else { line });
                builder.add_case(CaseKind::Options, &[line], &[]);
            }
            builder.add(&fixture.probes);
            builder.add(&fixture.remove);
        }
    }
}

/// Opens all watches, and then writes one event of each kind. The run ends by asking each watch for its progress.
pub(super) fn add_watches(builder: &mut Builder<'_>) {
    let fixture = Fixture::of(Call::Watch, builder);
    builder.add(&fixture.create);
    // A watch on a member that lags would get the fixture's last writes as live events.
    for member in 1..=builder.setup.members {
        builder.add_for(member, &fixture.probes);
    }
    for request in builder.sample(CaseKind::Options, variants(Call::Watch)) {
        builder.add_case(CaseKind::Options, &[Line::new(Call::Watch, request)], &[]);
    }
    let both = json!({"success": [
        {"requestPut": put(MISSING_KEY).request},
        {"requestDeleteRange": delete(THIRD_KEY).request},
    ]});
    builder.add(&[
        put(FIRST_KEY),
        Line::new(Call::Txn, both),
        delete(FIRST_KEY),
        put(THIRD_KEY),
    ]);
    builder.add(&fixture.remove);
    for request in [
        json!({"cancelRequest": {"watchId": "0"}}),
        json!({"progressRequest": {}}),
    ] {
        builder.add_case(CaseKind::Options, &[Line::new(Call::Watch, request)], &[]);
    }
}
