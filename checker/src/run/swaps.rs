//! Tracks members whose binary was swapped, and whether they have restarted with it.

use std::collections::BTreeMap;

use super::Run;
use crate::history::{FaultAction, ProcessEventKind};

impl Run<'_> {
    /// For each `swap` step that changed members' binary, whether the new binary ever ran: on one of those members, or
    /// on a member that joined later.
    pub fn swaps(&self) -> BTreeMap<usize, bool> {
        let swaps: Vec<_> = self
            .steps()
            .iter()
            .filter(|step| step.kind() == Some(FaultAction::Swap))
            .filter_map(|step| Some((step.index, step.completed()?, step.targets)))
            .collect();
        let mut first: BTreeMap<&str, u64> = BTreeMap::new();
        let mut starts = Vec::new();
        for event in self.all_processes() {
            if event.event == ProcessEventKind::Started {
                first.entry(&event.member).or_insert(event.at);
                starts.push((&event.member, event.at));
            }
        }
        let ran = |(index, (_, at, targets)): (usize, &(usize, u64, &[String]))| {
            starts.iter().any(|(member, start)| {
                let later = &swaps[index + 1..];
                let again = |(_, at, targets): &(usize, u64, &[String])| {
                    at < start && targets.contains(member)
                };
                let meant = targets.contains(member) || first[member.as_str()] > *at;
                meant && start > at && !later.iter().any(again)
            })
        };
        let steps = swaps.iter().map(|(step, ..)| *step);
        steps.zip(swaps.iter().enumerate().map(ran)).collect()
    }
}
