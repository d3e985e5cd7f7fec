//! Measures how far back a run's loss of data reaches, for bugs that lose only the last writes before a crash.
//!
//! The depth of a loss is the length of the longest sequence of lost writes in which each was sent after the previous
//! one was acknowledged. Concurrent writes count once, so it depends neither on the number of clients nor on speed.

use crate::history::{ProcessEventKind, Request};
use crate::model::is_serializable;
use crate::run::{Class, Op, OperationId, Run};
use crate::verdict::{Finding, FindingKind};

/// The longest sequence of consecutive acknowledged writes that the run lost, according to its revisions and these
/// findings.
pub(super) fn depth<'f>(run: &Run<'_>, findings: impl Iterator<Item = &'f Finding>) -> usize {
    let mut exits: Vec<_> = run
        .processes()
        .filter(|event| event.event != ProcessEventKind::Started)
        .map(|event| event.at)
        .collect();
    exits.sort_unstable();
    let mut writes: Vec<_> = run
        .ops
        .iter()
        .filter(|op| is_acknowledged_write(op))
        .collect();
    writes.sort_by_key(|write| write.call);
    let is_loss = |finding: &&Finding| {
        matches!(
            finding.finding_kind(),
            Some(FindingKind::Lost | FindingKind::Undeleted)
        )
    };
    findings
        .filter(is_loss)
        .flat_map(Finding::cited)
        .filter_map(|id: OperationId| run.op(id))
        .filter(|op| is_acknowledged_write(op))
        .map(|lost| depth_of_write(lost, &writes, &exits))
        .fold(depth_of_rollbacks(run, &writes, &exits), usize::max)
}

fn is_acknowledged_write(op: &Op<'_>) -> bool {
    let is_key_value = matches!(
        op.request,
        Request::Put(_) | Request::Delete(_) | Request::Txn(_)
    );
    op.class == Class::Ok && is_key_value && op.request.writes()
}

/// The number of consecutive writes between a lost write and the next exit of a member. If no member exited afterwards,
/// no crash can explain the loss.
fn depth_of_write(lost: &Op<'_>, writes: &[&Op<'_>], exits: &[u64]) -> usize {
    let Some(exit) = exits.iter().find(|exit| **exit >= lost.call) else {
        return usize::MAX;
    };
    let is_between = |write: &&Op<'_>| write.call > lost.latest() && write.call <= *exit;
    1 + longest_sequence(writes.iter().copied().filter(is_between).collect())
}

/// The longest sequence of consecutive writes whose revisions the store no longer had after a member's exit.
fn depth_of_rollbacks(run: &Run<'_>, writes: &[&Op<'_>], exits: &[u64]) -> usize {
    // For each exit, the lowest revision returned to a request that was sent before the next exit.
    let mut lowest = vec![i64::MAX; exits.len()];
    for op in run.ops.iter().filter(|op| is_linearizable(op.request)) {
        let last_exit = exits.partition_point(|exit| *exit < op.call).checked_sub(1);
        if let Some((index, revision)) = last_exit.zip(op.revision()) {
            lowest[index] = lowest[index].min(revision);
        }
    }
    let mut writes = writes.iter().copied().peekable();
    let mut surviving: Vec<&Op<'_>> = Vec::new();
    let mut deepest = 0;
    for (exit, lowest) in exits.iter().zip(lowest) {
        surviving.extend(std::iter::from_fn(|| {
            writes.next_if(|write| write.call <= *exit)
        }));
        let lost = surviving.extract_if(.., |write| write.revision() > Some(lowest));
        deepest = deepest.max(longest_sequence(lost.collect()));
    }
    deepest
}

fn is_linearizable(request: &Request) -> bool {
    match request {
        Request::Range(range) => !range.serializable,
        Request::Txn(txn) => !is_serializable(txn),
        other => matches!(other, Request::Put(_) | Request::Delete(_)),
    }
}

/// The largest number of these writes of which no two are concurrent.
fn longest_sequence(mut writes: Vec<&Op<'_>>) -> usize {
    writes.sort_by_key(|write| write.latest());
    let (mut length, mut end) = (0, None);
    for write in writes {
        if Some(write.call) > end {
            length += 1;
            end = Some(write.latest());
        }
    }
    length
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;
    use crate::run::{About, Recorded, Records};
    use crate::verdict::Kind;

    /// Measures the loss for puts that take 10 ns each, specified by call time and revision. The member is killed at
    /// 1,000 and 2,000 ns.
    fn depth_of(puts: &[(u64, i64)], lost: &[u64]) -> usize {
        let mut history = Vec::new();
        for (id, (at, revision)) in (0..).zip(puts) {
            let header = json!({"cluster_id": "1", "member_id": "1", "revision": revision, "raft_term": "2"});
            history.push(
                json!({"type": "invoke", "id": id, "at": at, "client": id, "member": "m1",
                "request": {"op": "put", "key": "k", "value": "v"}}),
            );
            history.push(json!({"type": "return", "id": id, "at": at + 10,
                "outcome": {"status": "ok", "response": {"op": "put", "header": header}}}));
        }
        let kill = |at| {
            json!({"type": "process", "at": at, "member": "m1", "pid": 1,
                "event": {"kind": "signalled", "signal": 9}, "planned": true})
        };
        let recorded = Recorded {
            history: Records::whole(from_value(history.into()).unwrap()),
            observations: Records::whole(from_value(json!([kill(1_000), kill(2_000)])).unwrap()),
            ..Recorded::default()
        };
        let mut finding = Finding::new("lost", Vec::new());
        finding.kind = Some(Kind::new(FindingKind::Lost));
        finding.operations = lost.to_vec();
        depth(
            &Run::of(&recorded, About::default()),
            [&finding].into_iter(),
        )
    }

    #[test]
    fn concurrent_writes_count_once_and_restarts_do_not_add_up() {
        assert_eq!(depth_of(&[(100, 5), (200, 6), (1_100, 7)], &[]), 0);
        assert_eq!(
            depth_of(&[(100, 5), (200, 6), (300, 7), (1_100, 4)], &[]),
            3
        );
        assert_eq!(
            depth_of(&[(100, 5), (101, 6), (102, 7), (1_100, 4)], &[]),
            1
        );
        assert_eq!(
            depth_of(&[(100, 6), (1_100, 5), (1_200, 6), (2_100, 5)], &[]),
            1
        );
    }

    #[test]
    fn a_loss_without_a_rollback_is_measured_from_the_next_exit() {
        let puts = [(100, 5), (200, 6), (300, 7), (1_100, 8), (2_100, 9)];
        let depths = [2, 0, 4].map(|lost| depth_of(&puts, &[lost]));
        assert_eq!(depths, [1, 3, usize::MAX]);
    }
}
