use failpoints::fnv1a;

use super::*;
use crate::crash::acknowledged::tests::acknowledged;

/// A cluster of `voters` members, in which m1 makes these operations at the times 10, 20 and so on.
pub(in crate::crash) fn timeline(voters: u32, verbs: &[&'static str]) -> Timeline {
    let operation = |(&verb, number): (&&'static str, u64)| Operation {
        at: 10 * number,
        verb,
        path: PathBuf::new(),
        renamed_from: String::new(),
        functions: Arc::default(),
        kind: fnv1a(verb.as_bytes()),
        crashes: vec![if verb == "sync" {
            Crash::PowerLoss
        } else {
            Crash::Kill
        }],
        shapes: vec![Shape(fnv1a(verb.as_bytes()))],
        is_sync: verb == "sync",
        call: 0,
        unsynced: Vec::new(),
    };
    let mut recorded = RecordedProcess::default();
    recorded.member = "m1".into();
    let mut timeline = Timeline::new(History::new(voters), Metadata::Ordered);
    timeline.processes.push(Process {
        recorded,
        operations: verbs.iter().zip(1..).map(operation).collect(),
        first_crash: None,
        replay: 0,
        end: 10 * (verbs.len() as u64 + 1),
    });
    timeline
}

pub(in crate::crash) fn state(operation: usize, crash: Crash) -> State {
    State {
        process: 0,
        operation,
        crash,
    }
}

#[test]
fn a_state_must_keep_the_promises_of_the_last_moment_that_can_leave_it() {
    let mut timeline = timeline(1, &["sync", "write", "write", "sync"]);
    for (at, revision) in [(25, 2), (35, 3), (45, 4), (55, 5)] {
        timeline.add_write(&acknowledged("m1", 0, at), revision);
    }
    let write = |operation, crash| timeline.promised(state(operation, crash)).write;
    assert_eq!(write(0, Crash::PowerLoss), 3, "until the next sync");
    assert_eq!(write(1, Crash::Kill), 2, "until the next operation");
    assert_eq!(write(1, Crash::Torn(1)), 3);
    assert_eq!(write(3, Crash::PowerLoss), 4, "until the process ends");
}

#[test]
fn only_an_only_voter_must_have_every_write() {
    for (voters, member, expected) in [(1, "m1", 2), (1, "learner", 0), (3, "m1", 0)] {
        let mut timeline = timeline(voters, &["sync"]);
        timeline.processes[0].recorded.member = member.into();
        timeline.add_write(&acknowledged("m1", 0, 5), 2);
        assert_eq!(
            timeline.promised(state(0, Crash::PowerLoss)).write,
            expected
        );
    }
}

#[test]
fn a_change_needs_a_majority_of_voters_that_synced_it_before_its_response() {
    // Each member has synced at one time what it wrote at another. m4 is a learner.
    let is_broken = |syncs: [(u64, u64); 4]| {
        let mut timeline = timeline(3, &["write"]);
        for (number, (written, synced)) in (1..).zip(syncs) {
            let member = timeline.members.entry(format!("m{number}")).or_default();
            member.durable_change.set(synced, written);
        }
        timeline
            .check_majority(&acknowledged("m1", 20, 30))
            .is_some()
    };
    let in_time = (22, 28);
    let too_late = (22, 31);
    let older_write = (19, 28);
    assert!(!is_broken([too_late, in_time, in_time, too_late]));
    assert!(is_broken([too_late, in_time, too_late, in_time]));
    assert!(is_broken([older_write, in_time, older_write, too_late]));
}

#[test]
fn the_depth_of_a_loss_counts_only_changes_that_were_unsynced_together() {
    let changes = [20, 30, 40].map(|sent| acknowledged("m1", sent, sent + 5));
    for (delay, depth) in [(7, 1), (17, 2), (99, 3)] {
        let mut timeline = timeline(1, &["write"]);
        let member = timeline.members.entry("m1".into()).or_default();
        for change in &changes {
            member.durable_change.set(change.sent + delay, change.sent);
        }
        timeline.check_changes(&changes);
        assert_eq!(timeline.broken[0].loss_depth, depth);
    }
}
