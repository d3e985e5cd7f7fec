//! The periods in which members had files that a step had changed.

use super::{Op, Run, released};
use crate::history::{FileChange, FileEvent, ObservationRecord, Request};
use crate::verdict::Finding;

pub(crate) struct Damage {
    pub(crate) member: String,
    pub(crate) since: u64,
    /// When the member got its earlier files back, if it did.
    pub(crate) until: Option<u64>,
}

impl Damage {
    /// Whether the member's database was replaced before any evidence of a finding arose.
    pub(crate) fn was_repaired_before(&self, run: &Run<'_>, finding: &Finding) -> bool {
        run.repaired_at(&self.member, self.since)
            .is_some_and(|repaired| {
                let is_damaged_response = |op: &Op<'_>| {
                    op.member == self.member && (self.since..repaired).contains(&op.call)
                };
                finding.at.is_none_or(|at| at >= repaired)
                    && !run.responses_from_data(finding).any(is_damaged_response)
            })
    }
}

impl<'a> Run<'a> {
    /// The first time after `since` at which a member's files had no damage left.
    pub(crate) fn repaired_at(&self, member: &str, since: u64) -> Option<u64> {
        let mut events = self.file_events().into_iter();
        let repair = events.find(|event| {
            event.change == FileChange::Repaired && event.member == member && event.at >= since
        });
        Some(repair?.at)
    }

    /// The requests of a finding whose responses depend on their member's data. The acknowledgement of a plain put does
    /// not, and a watch's messages have the finding's own time.
    pub(crate) fn responses_from_data(&self, finding: &Finding) -> impl Iterator<Item = &Op<'a>> {
        let cited = finding.cited().filter_map(|id| self.op(id));
        cited
            .filter(|op| !matches!(op.request, Request::Put(_) | Request::Watch(_)))
            .filter(|op| op.response().is_some())
    }

    /// The changes of members' files in this segment and the earlier ones.
    pub(crate) fn file_events(&self) -> Vec<FileEvent> {
        let observations = self.recorded.observations.list.iter();
        let events: Vec<_> = observations
            .filter_map(|record| match record {
                ObservationRecord::Files(event) => Some(event.clone()),
                _ => None,
            })
            .collect();
        if events.is_empty() {
            return released::file_events(&self.recorded.faults.list);
        }
        events
    }

    pub(crate) fn damage(&self, change: FileChange) -> Vec<Damage> {
        let events = self.file_events();
        let period = |event: &FileEvent| {
            let undoes = |later: &&FileEvent| {
                later.member == event.member
                    && matches!(later.change, FileChange::PutBack { copied_at } if (copied_at..later.at).contains(&event.at))
            };
            Damage {
                member: event.member.clone(),
                since: event.at,
                until: events.iter().find(undoes).map(|later| later.at),
            }
        };
        events
            .iter()
            .filter(|event| event.change == change)
            .map(period)
            .collect()
    }
}
