//! The periods in which members had files that a step had changed.

use super::{Run, released};
use crate::history::{FileChange, FileEvent, ObservationRecord};

pub(crate) struct Damage {
    pub(crate) member: String,
    pub(crate) since: u64,
    /// When the member got its earlier files back, if it did.
    pub(crate) until: Option<u64>,
}

impl Run<'_> {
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
