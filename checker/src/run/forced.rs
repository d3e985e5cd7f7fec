//! Splits the records of a run whose cluster was forced from a member that lacked committed entries.
//!
//! The plan discards those entries, so the final history has only what the member had. That is at least the highest
//! revision that it reported before its forced start, and at most the lowest one that it reported afterwards. The writes
//! in between get an unknown outcome. The discarded history has every request of the old cluster, unchanged.

use std::collections::{HashMap, HashSet};

use super::{Class, OperationId, Recorded, class_of};
use crate::history::{
    ErrorOrigin, FileChange, FileEvent, MaintenanceRequest, ObservationRecord, Outcome, Record,
    Request,
};

/// A request of a client or of the harness.
struct Call<'a> {
    id: OperationId,
    member: &'a str,
    request: &'a Request,
    start: u64,
    /// `u64::MAX` if the request is still open.
    end: u64,
    outcome: Option<&'a Outcome>,
}

impl Call<'_> {
    fn revision(&self) -> Option<i64> {
        let header = self.outcome?.response()?.header()?;
        Some(header.revision).filter(|revision| *revision > 0)
    }

    fn class(&self) -> Class {
        self.outcome
            .map_or(Class::Unknown, |outcome| class_of(self.request, outcome))
    }

    /// Whether the revision of the response is the request's position in the Raft log.
    fn is_ordered(&self) -> bool {
        match self.request {
            Request::Range(range) => !range.serializable,
            Request::Txn(_) | Request::Put(_) | Request::Delete(_) => self.request.writes(),
            _ => false,
        }
    }

    /// Whether the request changes a state that the harness tracks, and relies on when it probes the final cluster.
    fn changes_tracked_state(&self) -> bool {
        use MaintenanceRequest::{AlarmClear, AlarmRaise};
        let is_change = matches!(
            self.request,
            Request::Auth(_) | Request::Maintenance(AlarmRaise { .. } | AlarmClear { .. })
        );
        is_change && self.class() == Class::Ok
    }
}

/// The place of an old cluster's request in the final history.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fate {
    Kept,
    /// The new cluster may or may not have its effect.
    Unknown,
    Discarded,
}

struct ForcedStart<'a> {
    event: &'a FileEvent,
    /// The member had this revision.
    revision_min: i64,
    /// The member lacked every revision above this one.
    revision_max: i64,
    /// The member had the effect of every request that completed by this time.
    complete_until: u64,
}

impl<'a> ForcedStart<'a> {
    fn new(event: &'a FileEvent, calls: &[Call<'_>]) -> Self {
        let own = || calls.iter().filter(|call| call.member == event.member);
        // A member forwards these to the leader, and may return the leader's header.
        let is_local = |call: &&Call<'_>| {
            !matches!(
                call.request,
                Request::LeaseKeepAlive { .. } | Request::LeaseTimeToLive { .. }
            )
        };
        let before = own().filter(|call| call.end < event.at).filter(is_local);
        let revision_min = before.filter_map(Call::revision).max().unwrap_or(0);
        let after = own().filter(|call| call.start >= event.at && call.is_ordered());
        let revision_max = after.filter_map(Call::revision).min().unwrap_or(0);
        let precedes_last_write = |call: &&Call<'_>| {
            call.revision().is_some_and(|revision| {
                revision < revision_min
                    || revision == revision_min && matches!(call.request, Request::Put(_))
            })
        };
        let complete_until = calls
            .iter()
            .filter(|call| call.end < event.at && call.is_ordered())
            .filter(precedes_last_write)
            .map(|call| call.start)
            .max();
        Self {
            event,
            revision_min,
            revision_max: revision_max.max(revision_min),
            complete_until: complete_until.unwrap_or(0),
        }
    }

    /// Whether the old cluster received the request. The member's new process may serve one that was sent before its start.
    fn is_old(&self, call: &Call<'_>) -> bool {
        let is_served_later = call.member == self.event.member
            && call.end >= self.event.at
            && call.revision().is_some();
        call.start < self.event.at && !is_served_later
    }

    fn fate(&self, call: &Call<'_>) -> Fate {
        // Memberships are judged separately for each cluster, and a defragmentation changes only its member's files.
        let is_unaffected = match call.request {
            Request::Cluster(_) => true,
            Request::Maintenance(MaintenanceRequest::Defragment) => {
                call.member == self.event.member
            }
            _ => false,
        };
        if call.end <= self.complete_until || is_unaffected {
            return Fate::Kept;
        }
        let is_write = call.request.writes()
            || matches!(
                call.request,
                Request::LeaseGrant { .. } | Request::LeaseRevoke { .. }
            );
        // The response to these can have a later revision than their effect.
        let has_earlier_effect = matches!(call.request, Request::Compact { .. } | Request::Lock(_));
        let Some(revision) = call.revision() else {
            // A rejection may depend on the discarded state.
            let may_have_acted = call.class() == Class::Unknown && (is_write || has_earlier_effect);
            return if may_have_acted {
                Fate::Kept
            } else {
                Fate::Discarded
            };
        };
        let is_about_keys = matches!(
            call.request,
            Request::Range(_) | Request::Put(_) | Request::Delete(_) | Request::Txn(_)
        );
        if is_about_keys && revision <= self.revision_min
            || is_write && revision < self.revision_min
        {
            Fate::Kept
        } else if has_earlier_effect || is_write && revision <= self.revision_max {
            Fate::Unknown
        } else {
            Fate::Discarded
        }
    }
}

impl Recorded {
    /// Keeps only the requests of the final history. Returns the history that each forced start has discarded.
    pub(super) fn split_at_forced_starts(&mut self) -> Vec<Self> {
        let mut events = Vec::new();
        let mut is_segment = false;
        for record in &self.observations.list {
            match record {
                ObservationRecord::Files(event) if event.change == FileChange::ForcedBehind => {
                    events.push(event.clone());
                }
                ObservationRecord::Boundary(_) | ObservationRecord::Continued { .. } => {
                    is_segment = true;
                }
                _ => {}
            }
        }
        let mut discarded = Vec::new();
        for event in &events {
            if is_segment {
                // The discarded writes may be in earlier segments, which have been judged.
                self.mark_unprotected(event);
            } else {
                discarded.push(self.split_at_forced_start(event));
            }
        }
        discarded
    }

    fn split_at_forced_start(&mut self, event: &FileEvent) -> Self {
        let calls = self.calls();
        let forced = ForcedStart::new(event, &calls);
        let old: Vec<_> = calls.iter().filter(|call| forced.is_old(call)).collect();
        let fates: HashMap<_, _> = old
            .iter()
            .map(|call| (call.id, forced.fate(call)))
            .collect();
        let may_lack_tracked_state = old
            .iter()
            .any(|call| call.changes_tracked_state() && fates[&call.id] != Fate::Kept);

        let mut discarded = self.clone();
        discarded.retain_requests(|id| fates.contains_key(&id));
        self.retain_requests(|id| fates.get(&id) != Some(&Fate::Discarded));
        let unknown = fates.iter().filter(|(_, fate)| **fate == Fate::Unknown);
        self.forget_outcomes(&unknown.map(|(id, _)| *id).collect());
        if may_lack_tracked_state {
            self.mark_unprotected(event);
        }
        discarded
    }

    fn calls(&self) -> Vec<Call<'_>> {
        let mut calls = HashMap::new();
        for record in &self.history.list {
            match record {
                Record::Invoke(invoke) => {
                    let call = Call {
                        id: OperationId::History(invoke.id),
                        member: &invoke.member,
                        request: &invoke.request,
                        start: invoke.at,
                        end: u64::MAX,
                        outcome: None,
                    };
                    calls.insert(invoke.id, call);
                }
                Record::Return(end) => {
                    if let Some(call) = calls.get_mut(&end.id) {
                        call.end = end.at;
                        call.outcome = Some(&end.outcome);
                    }
                }
                Record::Watch(_) | Record::Header(_) | Record::Footer(_) => {}
            }
        }
        let mut calls: Vec<_> = calls.into_values().collect();
        for record in &self.observations.list {
            if let ObservationRecord::Asked(asked) = record {
                calls.push(Call {
                    id: OperationId::Observation(asked.id),
                    member: &asked.member,
                    request: &asked.request,
                    start: asked.at,
                    end: asked.until,
                    outcome: Some(&asked.outcome),
                });
            }
        }
        calls
    }

    fn forget_outcomes(&mut self, ids: &HashSet<OperationId>) {
        let unknown = || Outcome::Error {
            code: 2,
            message: "gauntlet: a forced start may have discarded this request".into(),
            origin: ErrorOrigin::Client,
        };
        for record in &mut self.history.list {
            if let Record::Return(end) = record
                && ids.contains(&OperationId::History(end.id))
            {
                end.outcome = unknown();
            }
        }
        for record in &mut self.observations.list {
            if let ObservationRecord::Asked(asked) = record
                && ids.contains(&OperationId::Observation(asked.id))
            {
                asked.outcome = unknown();
            }
        }
    }

    /// Has later violations set aside, since the forced start may explain them.
    fn mark_unprotected(&mut self, forced: &FileEvent) {
        for record in &mut self.observations.list {
            if let ObservationRecord::Files(event) = record
                && event == forced
            {
                event.change = FileChange::Unprotected;
            }
        }
    }
}
