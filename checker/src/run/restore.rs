//! Splits the records of a run whose cluster was replaced from an older backup.
//!
//! Such a run has two histories, which share the time up to the backup. The *abandoned* one continues on each member until
//! that member is restored. The final one continues on each member from its restore on. A member is stopped while it is
//! restored and clients are paused during the backup, so every response belongs to exactly one of them.

use std::collections::{BTreeMap, HashMap};

use super::{OperationId, Recorded};
use crate::history::{FaultAction, FileChange, FileEvent, ObservationRecord, Record};

/// The times of a request or a watch.
#[derive(Clone, Copy)]
struct Span<'a> {
    member: &'a str,
    call: u64,
    /// When the last response or watch message arrived, or the request failed. `u64::MAX` if it is still open.
    end: u64,
    /// Whether the request got an error or nothing.
    has_failed: bool,
}

struct Restore {
    backup: u64,
    /// When each member was restored.
    members: BTreeMap<String, u64>,
    /// The members at the time of the first restore.
    roster: Vec<String>,
}

impl Restore {
    /// `None` unless a majority was restored. A minority never serves, so it has no history of its own.
    fn of(recorded: &Recorded) -> Option<Self> {
        let (mut backup, mut members) = (None, BTreeMap::new());
        for step in recorded.steps() {
            match (step.kind(), step.completed()) {
                (Some(FaultAction::Backup), Some(at)) => backup = Some(at),
                (Some(FaultAction::RestoreBackup), Some(at)) => {
                    members.extend(step.targets.iter().map(|member| (member.clone(), at)))
                }
                _ => {}
            }
        }
        let first = *members.values().min()?;
        let roster = recorded
            .observations
            .list
            .iter()
            .rev()
            .find_map(|record| match record {
                ObservationRecord::Membership { at, members } if *at <= first => Some(
                    Vec::from_iter(members.iter().map(|member| member.name.clone())),
                ),
                _ => None,
            })?;
        (2 * members.len() > roster.len()).then_some(Self {
            backup: backup?,
            members,
            roster,
        })
    }

    /// When a member left the abandoned cluster. One that was added after the restore never belonged to it.
    fn left_at(&self, member: &str) -> u64 {
        let is_old = self.roster.iter().any(|old| old == member);
        let first = || self.members.values().copied().min().unwrap_or_default();
        self.members
            .get(member)
            .copied()
            .unwrap_or_else(|| if is_old { u64::MAX } else { first() })
    }

    /// Whether a request belongs to the final history. One that failed during the restore belongs to both.
    fn is_final(&self, span: Span<'_>) -> bool {
        span.end <= self.backup
            || span.has_failed && span.call <= self.backup
            || span.end >= self.left_at(span.member)
    }

    fn is_abandoned(&self, span: Span<'_>) -> bool {
        let known_at = if span.has_failed { span.call } else { span.end };
        known_at < self.left_at(span.member)
    }
}

impl Recorded {
    /// Keeps only the requests of the final history, and returns the histories that steps have discarded, oldest first.
    pub fn split_discarded(&mut self) -> Vec<Self> {
        let mut discarded = self.split_at_forced_starts();
        discarded.extend(self.split_at_restore());
        discarded
    }

    /// If the cluster was replaced from a backup, keeps only the requests of the final history, and returns the records of
    /// the abandoned one.
    fn split_at_restore(&mut self) -> Option<Self> {
        let restore = Restore::of(self)?;
        let mut abandoned = self.with_requests(|span| restore.is_abandoned(span));
        let is_later_bump = |event: &FileEvent| {
            event.at > restore.backup && matches!(event.change, FileChange::BumpedRevision { .. })
        };
        abandoned.observations.list.retain(
            |record| !matches!(record, ObservationRecord::Files(event) if is_later_bump(event)),
        );
        *self = self.with_requests(|span| restore.is_final(span));
        Some(abandoned)
    }

    fn with_requests(&self, is_kept: impl Fn(Span<'_>) -> bool) -> Self {
        let mut spans = HashMap::new();
        for record in &self.history.list {
            let (id, at, has_failed) = match record {
                Record::Invoke(invoke) => {
                    spans.insert(
                        invoke.id,
                        Span {
                            member: &invoke.member,
                            call: invoke.at,
                            end: u64::MAX,
                            has_failed: true,
                        },
                    );
                    continue;
                }
                Record::Return(end) => (end.id, end.at, end.outcome.response().is_none()),
                Record::Watch(delivery) => (delivery.id, delivery.at, false),
                Record::Header(_) | Record::Footer(_) => continue,
            };
            // A watch ends with its last message, since its failure may be noticed only after the restore.
            if let Some(span) = spans
                .get_mut(&id)
                .filter(|span| span.has_failed || !has_failed)
            {
                (span.end, span.has_failed) = (at, has_failed);
            }
        }
        let mut spans: HashMap<_, _> = spans
            .into_iter()
            .map(|(id, span)| (OperationId::History(id), span))
            .collect();
        for record in &self.observations.list {
            if let ObservationRecord::Asked(asked) = record {
                let span = Span {
                    member: &asked.member,
                    call: asked.at,
                    end: asked.until,
                    has_failed: asked.outcome.response().is_none(),
                };
                spans.insert(OperationId::Observation(asked.id), span);
            }
        }
        let mut kept = self.clone();
        kept.retain_requests(|id| spans.get(&id).is_none_or(|span| is_kept(*span)));
        kept
    }

    pub(super) fn retain_requests(&mut self, is_kept: impl Fn(OperationId) -> bool) {
        self.history.list.retain(|record| {
            let id = match record {
                Record::Invoke(invoke) => invoke.id,
                Record::Return(end) => end.id,
                Record::Watch(delivery) => delivery.id,
                Record::Header(_) | Record::Footer(_) => return true,
            };
            is_kept(OperationId::History(id))
        });
        self.observations.list.retain(|record| match record {
            ObservationRecord::Asked(asked) => is_kept(OperationId::Observation(asked.id)),
            _ => true,
        });
    }
}

#[cfg(test)]
mod tests {
    use serde_json::{from_value, json};

    use super::*;
    use crate::history::{Invoke, Outcome, Return};

    /// A run with a backup at 10, and these members restored at 20, 30, …
    fn recorded(restored: &[&str], requests: &[(&str, u64, u64)]) -> Recorded {
        let mut recorded = Recorded::default();
        let step = |action: &str, target: &str, at: u64| {
            from_value(json!({"type": "fault", "step": 0, "at": at, "action": action, "targets": [target], "phase": "end"})).unwrap()
        };
        recorded.faults.list.push(step("backup", "m1", 10));
        let restores = restored
            .iter()
            .zip(2..)
            .map(|(member, time)| step("restore_backup", member, 10 * time));
        recorded.faults.list.extend(restores);
        let members = ["m1", "m2", "m3"]
            .map(|name| json!({"name": name, "id": "1", "learner": false, "version": ""}));
        recorded
            .observations
            .list
            .push(from_value(json!({"type": "membership", "at": 0, "members": members})).unwrap());
        for (id, (member, call, end)) in (0..).zip(requests) {
            let (request, response) = (
                crate::history::Request::LeaseList,
                crate::history::Response::Leases {
                    header: Default::default(),
                    leases: Vec::new(),
                },
            );
            let invoke = Invoke {
                id,
                at: *call,
                client: 1,
                member: (*member).into(),
                user: None,
                request,
            };
            let outcome = Outcome::Ok { response };
            recorded.history.list.extend([
                Record::Invoke(invoke),
                Record::Return(Return {
                    id,
                    at: *end,
                    outcome,
                }),
            ]);
        }
        recorded
    }

    fn calls(recorded: &Recorded) -> Vec<u64> {
        let invoked = |record: &Record| match record {
            Record::Invoke(invoke) => Some(invoke.at),
            _ => None,
        };
        recorded.history.list.iter().filter_map(invoked).collect()
    }

    #[test]
    fn each_response_belongs_to_the_cluster_that_its_member_was_in() {
        let requests = [
            ("m1", 1, 2),
            ("m1", 11, 12),
            ("m2", 21, 22),
            ("m1", 31, 32),
            ("m3", 33, 34),
        ];
        let mut rolling = recorded(&["m1", "m2"], &requests);
        let abandoned = rolling.split_at_restore().unwrap();
        assert_eq!(
            (calls(&rolling), calls(&abandoned)),
            (vec![1, 31], vec![1, 11, 21, 33])
        );
        assert_eq!(recorded(&["m1"], &requests).split_at_restore(), None);
    }
}
