//! Rebuilds the cluster's Raft log from the records that members wrote to their WALs.
//!
//! An index and a term identify an entry, and with it all entries before it. The last entry of the highest term is in
//! the log of the last leader, which has every committed entry.

use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::io;
use std::mem::{Discriminant, discriminant};
use std::path::Path;

use api::pb::storagepb::{Entry, InternalRequest};
use datadir::{WalCursor, WalRecord};
use failpoints::disk::{Replay, Replayed};
use prost::Message as _;
use serde::{Deserialize, Serialize};

use super::conf_states::ConfState;
use super::raft::{self, Change};

/// What a WAL says about Raft.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct WalState {
    pub term: u64,
    pub vote: u64,
    pub last: u64,
    pub progress: WalProgress,
}

/// What else a recovery reads from a WAL. An index is 0 if there is no such record.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct WalProgress {
    pub commit: u64,
    pub snapshot: u64,
    pub membership_change: u64,
    /// The index of the last entry that replaced another.
    pub overwritten: u64,
    /// The kind of the last record.
    pub tail: Option<Discriminant<WalRecord>>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(super) struct Ids {
    pub member: u64,
    pub cluster: u64,
}

struct WrittenEntry {
    entry: Entry,
    /// The term of the entry before it.
    previous: Option<u64>,
    /// When a member first wrote it.
    at: u64,
}

/// The entries of all members.
#[derive(Default)]
pub(super) struct Logs {
    /// By term and index.
    entries: BTreeMap<(u64, u64), WrittenEntry>,
    pub ids: BTreeMap<String, Ids>,
}

/// Follows the WAL of one process.
#[derive(Default)]
pub(super) struct MemberWal {
    member: String,
    cursors: HashMap<u64, WalCursor>,
    terms: BTreeMap<u64, u64>,
    pub written: WalState,
    /// The writes that are not durable yet, each with its number in the replay and the state after it.
    unsynced: VecDeque<(u64, WalState)>,
    pub durable: WalState,
    /// The index and the members of each snapshot that was written since the reader last took them.
    pub snapshots: Vec<(u64, ConfState)>,
}

fn is_wal(path: &Path) -> bool {
    let is_in_wal = path.starts_with("member/wal") || path.starts_with("member/wal.tmp");
    is_in_wal
        && path
            .extension()
            .is_some_and(|extension| extension == "wal" || extension == "tmp")
}

impl MemberWal {
    /// Reads the WAL with which a process starts, and which counts as durable.
    pub(super) fn start(
        replay: &Replay,
        member: &str,
        at: u64,
        logs: &mut Logs,
    ) -> io::Result<Self> {
        let mut wal = Self {
            member: member.to_owned(),
            ..Self::default()
        };
        for (path, file) in replay.files() {
            if path.starts_with("member/wal")
                && path.extension().is_some_and(|extension| extension == "wal")
            {
                wal.read(replay, file, at, logs)?;
            }
        }
        wal.durable = wal.written;
        wal.snapshots.clear();
        Ok(wal)
    }

    pub(super) fn follow(
        &mut self,
        replay: &Replay,
        replayed: &Replayed,
        at: u64,
        logs: &mut Logs,
    ) -> io::Result<()> {
        if let ("write", Some(file)) = (replayed.verb, replayed.file)
            && is_wal(&replayed.path)
        {
            self.read(replay, file, at, logs)?;
            self.unsynced
                .push_back((replay.last_change(), self.written));
        }
        Ok(())
    }

    /// Makes the WAL durable up to the first of its writes that is among `unsynced`.
    pub(super) fn sync(&mut self, unsynced: &BTreeSet<u64>) {
        while let Some(&(change, state)) = self.unsynced.front()
            && !unsynced.contains(&change)
        {
            self.durable = state;
            self.unsynced.pop_front();
        }
    }

    fn read(&mut self, replay: &Replay, file: u64, at: u64, logs: &mut Logs) -> io::Result<()> {
        for record in self
            .cursors
            .entry(file)
            .or_default()
            .read(&replay.location(file))?
        {
            let state = &mut self.written;
            state.progress.tail = Some(discriminant(&record));
            match record {
                WalRecord::Metadata(ids) => {
                    logs.ids.insert(
                        self.member.clone(),
                        Ids {
                            member: ids.node_id,
                            cluster: ids.cluster_id,
                        },
                    );
                }
                WalRecord::State(hard) => {
                    state.term = hard.term;
                    state.vote = hard.vote;
                    state.last = state.last.max(hard.commit);
                    state.progress.commit = hard.commit;
                }
                WalRecord::Snapshot(mark) => {
                    if mark.index > state.last
                        || self
                            .terms
                            .get(&mark.index)
                            .is_some_and(|term| *term != mark.term)
                    {
                        self.terms = BTreeMap::from([(mark.index, mark.term)]);
                    }
                    state.last = state.last.max(mark.index);
                    state.progress.snapshot = mark.index;
                }
                WalRecord::SnapshotMembers {
                    index: index @ 1..,
                    voters,
                    learners,
                } => {
                    let members = ConfState {
                        voters: voters.into_iter().collect(),
                        learners: learners.into_iter().collect(),
                    };
                    self.snapshots.push((index, members));
                }
                WalRecord::Entry(entry) => {
                    if entry.index <= state.last {
                        state.progress.overwritten = entry.index;
                    }
                    if entry.r#type != 0 {
                        state.progress.membership_change = entry.index;
                    }
                    state.last = entry.index;
                    self.terms.split_off(&entry.index);
                    let previous = self.terms.get(&entry.index.saturating_sub(1)).copied();
                    self.terms.insert(entry.index, entry.term);
                    let known =
                        logs.entries
                            .entry((entry.term, entry.index))
                            .or_insert(WrittenEntry {
                                entry,
                                previous,
                                at,
                            });
                    known.previous = known.previous.or(previous);
                    known.at = known.at.min(at);
                }
                _ => {}
            }
        }
        Ok(())
    }
}

impl Logs {
    /// The log of the last leader. Empty if one of its entries is in no recorded WAL.
    pub(super) fn finish(mut self) -> ClusterLog {
        let mut entries = Vec::new();
        let mut times = Vec::new();
        let mut next = self.entries.keys().next_back().copied();
        while let Some(WrittenEntry {
            entry,
            previous,
            at,
        }) = next.and_then(|key| self.entries.remove(&key))
        {
            next = previous.map(|term| (term, entry.index - 1));
            entries.push(entry);
            times.push(at);
        }
        entries.reverse();
        if entries.first().is_some_and(|entry| entry.index != 1) {
            entries.clear();
        }
        let written = times.into_iter().rev().scan(0, |latest, at| {
            *latest = at.max(*latest);
            Some(*latest)
        });
        ClusterLog {
            written: written.collect(),
            ..ClusterLog::new(entries, self.ids)
        }
    }
}

#[derive(Default)]
pub(super) struct ClusterLog {
    /// From index 1 on.
    pub entries: Vec<Entry>,
    /// For each entry, the time by which it and all before it had been written. Empty for a kept state.
    pub written: Vec<u64>,
    pub ids: BTreeMap<String, Ids>,
    changes: Vec<(u64, Change)>,
    /// The index of the first request of a client, by which the cluster has agreed on its version.
    first_request: u64,
}

impl ClusterLog {
    pub(super) fn new(entries: Vec<Entry>, ids: BTreeMap<String, Ids>) -> Self {
        let changes = entries
            .iter()
            .filter_map(|entry| Some((entry.index, Change::of(entry)?)))
            .collect();
        let is_request = |entry: &&Entry| {
            let request = request_of(entry).map(|request| InternalRequest {
                id: 0,
                header: None,
                ..request
            });
            request.is_some_and(|request| request != InternalRequest::default())
        };
        let first_request = entries
            .iter()
            .find(is_request)
            .map_or(entries.len() as u64, |entry| entry.index);
        Self {
            entries,
            written: Vec::new(),
            ids,
            changes,
            first_request,
        }
    }

    pub(super) fn last(&self) -> u64 {
        self.entries.len() as u64
    }

    /// The term of an entry; 0 if there is none at this index.
    pub(super) fn term(&self, index: u64) -> u64 {
        let entry = index
            .checked_sub(1)
            .and_then(|index| self.entries.get(index as usize));
        entry.map_or(0, |entry| entry.term)
    }

    /// The indexes at which a member can serve: it has been added, and not removed.
    pub(super) fn serving(&self, member: u64) -> std::ops::Range<u64> {
        let first = |kinds: &[i32]| {
            let mut changes = self.changes.iter();
            changes
                .find(|(_, change)| change.member == member && kinds.contains(&change.kind))
                .map_or(self.last() + 1, |(index, _)| *index)
        };
        first(&[raft::ADD_VOTER, raft::ADD_LEARNER]).max(self.first_request)..first(&[raft::REMOVE])
    }

    pub(super) fn name_of(&self, member: u64) -> String {
        name_of(&self.ids, member)
    }

    /// The number of membership changes up to an index.
    pub(super) fn count_changes(&self, until: u64) -> usize {
        self.changes.partition_point(|(index, _)| *index <= until)
    }

    /// Whether the membership changes after one index, up to another.
    pub(super) fn has_change(&self, after: u64, until: u64) -> bool {
        self.count_changes(until) > self.count_changes(after)
    }
}

/// The name of a member, or its ID if it has no recorded WAL.
pub(super) fn name_of(ids: &BTreeMap<String, Ids>, member: u64) -> String {
    let known = ids.iter().find(|(_, ids)| ids.member == member);
    known.map_or_else(|| format!("{member:x}"), |(name, _)| name.clone())
}

pub(super) fn request_of(entry: &Entry) -> Option<InternalRequest> {
    let request = InternalRequest::decode(entry.data.as_slice()).ok()?;
    (entry.r#type == 0 && request.header.is_some()).then_some(request)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_log_follows_the_last_leader_and_not_the_highest_terms() {
        let mut logs = Logs::default();
        // Term 3 wrote at index 2, but the leader of term 4 had kept the entry of term 2.
        for (term, index, previous) in [
            (1, 1, None),
            (2, 2, Some(1)),
            (3, 2, Some(1)),
            (2, 3, Some(2)),
            (2, 4, Some(2)),
            (4, 3, Some(2)),
        ] {
            logs.entries.insert(
                (term, index),
                WrittenEntry {
                    entry: Entry {
                        term,
                        index,
                        ..Entry::default()
                    },
                    previous,
                    at: 0,
                },
            );
        }
        assert_eq!(
            Vec::from_iter(logs.finish().entries.iter().map(|entry| entry.term)),
            [1, 2, 4]
        );
    }
}
