//! Cases in which a fault interrupts a background operation of a sound store, with auth on.
//!
//! `overlap-OPERATION-FAULT` covers each pair of the two. The seed chooses the store, the victim and the moment.

use scenarios::stream::Stream;

use super::case::{Case, Shape, Truth};
use super::machine::Machine;
use super::stores::Store;

struct Operation {
    name: &'static str,
    before: &'static str,
    action: &'static str,
    /// The step's other fields. The operation's own member is `x`.
    fields: &'static str,
    victims: &'static [&'static str],
}

const ANY_VICTIM: &[&str] = &["x", "leader", "follower", "all"];

const fn on_follower(action: &'static str) -> Operation {
    Operation {
        name: action,
        before: "",
        action,
        fields: "target = 'follower', as = 'x'",
        victims: ANY_VICTIM,
    }
}

const OPERATIONS: [Operation; 8] = [
    on_follower("defragment"),
    on_follower("snapshot"),
    on_follower("move_leader"),
    Operation {
        fields: "as = 'x'",
        ..on_follower("member_add")
    },
    Operation {
        name: "learner_add",
        fields: "learner = true, as = 'x'",
        ..on_follower("member_add")
    },
    Operation {
        before: "do = 'member_add', learner = true, as = 'x'\ndo = 'wait_caught_up', target = 'x'",
        fields: "target = 'x'",
        ..on_follower("member_promote")
    },
    Operation {
        before: "do = 'member_add', as = 'x'\ndo = 'wait_caught_up', target = 'x'",
        fields: "target = 'x'",
        victims: &["m1", "all"],
        ..on_follower("member_remove")
    },
    Operation {
        fields: "physical = true",
        victims: &["leader", "follower", "all"],
        ..on_follower("compact")
    },
];

/// Each fault, with the action that undoes it.
const FAULTS: [(&str, &str); 3] = [
    ("kill", "restart"),
    ("pause", "resume"),
    ("cut", "heal_network"),
];

fn pick<T: Copy>(stream: &mut Stream, choices: &[T]) -> T {
    choices[stream.below(choices.len() as u64) as usize]
}

fn case(operation: &Operation, fault: &str, undo: &str, stream: &mut Stream) -> Case {
    let Operation { action, fields, .. } = operation;
    let store = pick(stream, &[Store::Embedded, Store::Release("3.7.4")]);
    let victim = pick(stream, operation.victims);
    let observed = operation.victims[0];
    let in_flight = format!("when = {{ in_flight = '{action}', at = '{observed}' }}");
    let moments = [&in_flight, "after = '0..10 ms'", "after = '10..200 ms'"];
    let moment = pick(stream, &moments);
    let scenario = Shape::Three
        .scenario()
        .set(
            "cluster = { peer_proxies = true, snapshot_count = 50 }
            auth.users.alice = ['a/']
            traffic = { profile = 'auth', prefixes = ['a/'], preload = 120 }",
        )
        .append(operation.before)
        .append(&format!(
            "do = '{action}', {fields}, after = '300 ms', background = true
            do = '{fault}', {moment}, target = '{victim}', as = 'victim'
            do = '{undo}', after = '200..1500 ms', target = 'victim'"
        ));
    Case {
        name: format!("overlap-{}-{fault}", operation.name),
        features: format!("store={store:?} victim={victim} {moment}"),
        scenario,
        seed: stream.bits(),
        store,
        machine: Machine::Plain,
        segment_size: None,
        truth: Truth::Sound,
    }
}

pub(super) fn cases(seed: u64) -> Vec<Case> {
    let mut stream = Stream::new(seed, "overlapping");
    let mut cases = Vec::new();
    for operation in &OPERATIONS {
        for (fault, undo) in FAULTS {
            cases.push(case(operation, fault, undo, &mut stream));
        }
    }
    cases
}
