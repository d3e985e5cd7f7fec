//! Helper functions for planted bugs.

use raft::eraftpb::{Entry, EntryType};
use raft::{Raft, StateRole, Storage};

/// Returns the entries before the first configuration change. Used by the planted bug #14370, which applies entries
/// before they are committed.
pub(super) fn before_conf_change(entries: &[Entry]) -> &[Entry] {
    let end = entries.iter().position(|entry| {
        entry.get_entry_type() != EntryType::EntryNormal || !entry.context.is_empty()
    });
    &entries[..end.unwrap_or(entries.len())]
}

/// Implements the planted bug `learner-votes`: when advancing the commit index, the leader counts a learner's
/// acknowledgement as that of the slowest voter. The correct code counts only voters.
pub(super) fn count_learner<T: Storage>(raft: &mut Raft<T>, from: u64) {
    let conf = raft.prs().conf();
    if raft.state != StateRole::Leader || !conf.learners().contains(&from) {
        return;
    }
    let (own, progress) = (raft.id, raft.prs());
    let Some(learner) = progress.get(from).map(|progress| progress.matched) else {
        return;
    };
    let others = progress
        .iter()
        .filter(|(id, _)| **id != own && progress.conf().voters().contains(**id));
    let Some((voter, matched)) = others
        .map(|(id, progress)| (*id, progress.matched))
        .min_by_key(|(_, matched)| *matched)
    else {
        return;
    };
    let set = |raft: &mut Raft<T>, matched| {
        if let Some(progress) = raft.mut_prs().get_mut(voter) {
            progress.matched = matched;
        }
    };
    if learner > matched {
        set(raft, learner);
        let more = raft.maybe_commit();
        set(raft, matched);
        if more {
            raft.bcast_append();
        }
    }
}
