//! Follows a restore that raised the revision, as `etcdutl snapshot restore --bump-revision --mark-compacted` does.
//!
//! The tool writes a row for the empty key at the new revision, and compacts there. No range contains that key. The
//! checker needs memory for every revision, so a bump becomes two such writes: the first stands for all skipped revisions,
//! and the second for the new one. Later revisions are lowered to follow them, and every other gap stays a violation.

use checker::history::{
    Asked, ErrorOrigin, FaultAction, FileChange, FileEvent, ObservationRecord, Outcome, Purpose,
    PutRequest, Request,
};
use checker::run::Recorded;
use checker::run::RecordedStep;
use serde::{Deserialize, Serialize};

use crate::dialect::revisions::visit;

/// The first ID of the added requests. No run has as many of its own.
const FIRST_ID: u64 = 1 << 40;

/// The requests that stand for one bump.
const REQUESTS: u64 = 3;

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Bump {
    from: i64,
    to: i64,
}

/// Renumbers the records of a segment, and adds its own bumps to the earlier ones.
pub(crate) fn follow(recorded: &mut Recorded, bumps: &mut Vec<Bump>) {
    let mut added = Vec::new();
    for record in &recorded.observations.list {
        if let ObservationRecord::Files(event) = record
            && let FileChange::BumpedRevision { from, to } = event.change
        {
            let first_id = FIRST_ID + REQUESTS * bumps.len() as u64;
            added.extend(requests(first_id, start(recorded, event), event, to));
            bumps.push(Bump { from, to });
        }
    }
    if bumps.is_empty() {
        return;
    }
    // A segment's boundary must stay its last record.
    let observations = &mut recorded.observations.list;
    for asked in added {
        let is_later = |record: &ObservationRecord| match record {
            ObservationRecord::Asked(other) => other.at > asked.at,
            record => matches!(record, ObservationRecord::Boundary(_)),
        };
        let index = observations.iter().position(is_later);
        let index = index.unwrap_or(observations.len());
        observations.insert(index, ObservationRecord::Asked(asked));
    }
    visit(recorded, &mut |revision, _| {
        *revision = renumber(*revision, bumps);
    });
}

fn renumber(revision: i64, bumps: &[Bump]) -> i64 {
    let mut removed = 0;
    for bump in bumps.iter().take_while(|bump| revision > bump.from) {
        if revision < bump.to {
            return bump.from + 1 - removed;
        }
        removed += bump.to - bump.from - 2;
    }
    revision.saturating_sub(removed)
}

/// The earliest time at which a member can have had the new revision. Members that are restored one at a time get it
/// before the bump is recorded, but not before the backup.
fn start(recorded: &Recorded, event: &FileEvent) -> u64 {
    let snapshot = recorded
        .steps()
        .iter()
        .filter(|step| {
            matches!(
                step.kind(),
                Some(FaultAction::Backup | FaultAction::Restore)
            )
        })
        .flat_map(RecordedStep::times)
        .filter(|at| *at <= event.at)
        .max();
    snapshot.unwrap_or(event.at)
}

/// The requests have an unknown outcome, since no member responded to them.
fn requests(first_id: u64, at: u64, event: &FileEvent, revision: i64) -> Vec<Asked> {
    let requests: [Request; REQUESTS as usize] = [
        Request::Put(PutRequest::default()),
        Request::Put(PutRequest::default()),
        Request::Compact {
            revision,
            physical: false,
        },
    ];
    let observe = |(request, id)| Asked {
        id,
        at,
        until: event.at,
        purpose: Purpose::Nemesis,
        round: 0,
        member: event.member.clone(),
        user: None,
        request,
        outcome: Outcome::Error {
            code: 2,
            message: format!("stands for the restore's bump to revision {revision}"),
            origin: ErrorOrigin::Client,
        },
    };
    requests.into_iter().zip(first_id..).map(observe).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_bump_takes_two_revisions() {
        let bumps = [(10, 1010), (1020, 1021)].map(|(from, to)| Bump { from, to });
        let revisions = [-1, 0, 10, 11, 1009, 1010, 1011, 1020, 1021, 1022];
        assert_eq!(
            revisions.map(|revision| renumber(revision, &bumps)),
            [-1, 0, 10, 11, 11, 12, 13, 22, 24, 25]
        );
    }
}
