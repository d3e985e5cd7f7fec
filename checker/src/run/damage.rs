//! The periods in which members had wrong state, such as files that a step had changed.

use super::{Op, Run, released};
use crate::history::{FileChange, FileEvent, ObservationRecord, Request};
use crate::verdict::Finding;

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Damage {
    pub(crate) member: String,
    pub(crate) since: u64,
    /// When the member's state was right again, if ever.
    pub(crate) until: Option<u64>,
}

impl Damage {
    pub(crate) fn from_time(member: &str, since: u64) -> Self {
        Self {
            member: member.to_owned(),
            since,
            until: None,
        }
    }

    pub(crate) fn lasts_at(&self, at: u64) -> bool {
        self.overlaps(at, at)
    }

    pub(crate) fn overlaps(&self, start: u64, end: u64) -> bool {
        end >= self.since && self.until.is_none_or(|until| start < until)
    }

    pub(crate) fn contains(&self, other: &Self) -> bool {
        self.member == other.member
            && self.since <= other.since
            && self.until.unwrap_or(u64::MAX) >= other.until.unwrap_or(u64::MAX)
    }

    /// Whether any evidence of a finding arose while the damage lasted.
    pub(crate) fn has_part_in(&self, run: &Run<'_>, finding: &Finding) -> bool {
        let is_damaged_response = |op: &Op<'_>| op.member == self.member && self.lasts_at(op.call);
        self.lasts_at(finding.at.unwrap_or(u64::MAX))
            || run.responses_from_data(finding).any(is_damaged_response)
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

    /// The periods in which members had databases whose content a step had changed.
    pub(crate) fn damaged_databases(&self) -> Vec<Damage> {
        let mut periods = self.damage(FileChange::DamagedDatabase);
        for damage in &mut periods {
            let repaired = self.repaired_at(&damage.member, damage.since);
            damage.until = damage.until.into_iter().chain(repaired).min();
        }
        periods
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
