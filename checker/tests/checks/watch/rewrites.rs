//! Transactions that change a key more than once: each change is an event of one revision.

use checker::history::{Event, EventKind, WatchRequest};

use super::script::{Script, message, since};

/// Clients do this to replace all keys of a range.
#[test]
fn a_transaction_can_delete_a_key_and_put_it_again() {
    let run = |events: fn(Vec<Event>) -> Vec<Event>| {
        let mut script = Script::new();
        script.put("k/1", "a");
        script.rewrite("k/1", "b");
        script.put("k/1", "c");
        let events = events(script.events(2, 4));
        script.watch(since(2), vec![message(&events)]);
        script
    };
    run(|events| events).holds();
    let report = run(|mut events| {
        events.remove(2);
        events
    })
    .broken(&["reliable", "is-create"]);
    assert!(
        report.findings[0]
            .title
            .contains("without the put of k/1 at revision 3"),
        "{report:?}"
    );
}

/// Each delete is an event, and a compaction at the transaction's revision may leave no put between them.
#[test]
fn a_transaction_can_delete_a_key_twice() {
    let run = |revision: i64, kept: &[usize]| {
        let mut script = Script::new();
        script.put("k/1", "a");
        script.put("k/2", "a");
        script.rewrite_and_delete("k/1", "b");
        script.compact(4);
        let all = script.events(revision, revision);
        let events: Vec<_> = kept.iter().map(|at| all[*at].clone()).collect();
        script.watch(since(revision), vec![message(&events)]);
        script
    };
    run(4, &[0, 1, 2]).holds();
    run(4, &[0, 2]).holds();
    run(3, &[0, 0]).broken(&["unique"]);
}

/// A compaction at the transaction's revision keeps only its last change to the key.
#[test]
fn compacted_transaction_needs_only_its_last_event_per_key() {
    let run = |missing: usize| {
        let mut script = Script::new();
        script.put("k/1", "a");
        script.rewrite("k/1", "b");
        script.compact(3);
        let mut events = script.events(3, 3);
        events.remove(missing);
        script.put("k/1", "c");
        events.extend(script.events(4, 4));
        script.watch(since(3), vec![message(&events)]);
        script
    };
    run(0).holds();
    run(1).broken(&["reliable", "is-create"]);
}

#[test]
fn key_created_and_deleted_in_one_transaction_has_no_prev_kv() {
    let with_previous = WatchRequest {
        prev_kv: true,
        filter_put: true,
        ..since(2)
    };
    let mut script = Script::new();
    script.put("k/0", "a");
    script.put_and_delete("k/1", "b");
    let deletes: Vec<_> = script
        .events(3, 3)
        .into_iter()
        .filter(|event| event.kind == EventKind::Delete)
        .collect();
    assert_eq!(deletes.len(), 1);
    script.watch(with_previous.clone(), vec![message(&deletes)]);
    script.holds();

    // A key that is deleted and then put again does have a previous value.
    let mut script = Script::new();
    script.put("k/1", "a");
    script.rewrite("k/1", "b");
    let mut deletes = script.events(3, 3);
    deletes.retain(|event| event.kind == EventKind::Delete);
    script.watch(with_previous, vec![message(&deletes)]);
    script.broken(&["prev-kv"]);
}
