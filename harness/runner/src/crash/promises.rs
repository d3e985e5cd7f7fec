//! Compares what members acknowledged with what was durable at that time.
//!
//! * A granted vote, or a request for votes, needs its term and vote in the synced WAL.
//! * An append response that is not a rejection needs its term and its entries there.
//! * A change that a client saw succeed must be durable on a majority of the voters of that moment. The member that
//!   responded need not be one of them.
//!
//! A leader may send entries before it has synced them, so its appends promise nothing.
//!
//! If the voters are unknown, as after a membership change that timed out, one member must have synced a client's
//! change. The files of other stores cannot be decoded, so their voter counts as having a change once it has written
//! and synced any data since the request was sent.
//!
//! Source: `(*raftNode).start` in `etcdserver/raft.go`, which sends after `Save` unless the member leads, and
//! `raft.MustSync`. Both are the same in 3.4 to 3.7.

use checker::history::CrashProblem;
use checker::history::words::moment;
use checker::verdict::FindingKind;
use serde::{Deserialize, Serialize};

use super::log::WalState;
use super::raft::{self, Message};
use super::restart::problem;

/// What a member must still have after a crash.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(default)]
pub(super) struct Promised {
    /// The highest term in which the member has voted or acknowledged entries.
    pub term: u64,
    pub has_voted: bool,
    /// The highest index that it has acknowledged in that term.
    pub index: u64,
    /// If it is the only voter, the highest index of a change that clients saw succeed. For another store than etcd, the
    /// revision.
    pub write: u64,
    /// The last index in its synced WAL.
    pub synced: u64,
    /// Whether it has served the cluster's data to a client.
    pub has_served: bool,
    /// Whether its removal has been requested, after which it may exit at its start.
    pub may_be_removed: bool,
}

impl Promised {
    /// Whether others rely on the member, so that it must not start afresh.
    pub(super) fn has_data(self) -> bool {
        self.term > 0 || self.write > 0 || self.has_served
    }

    /// Adds a message that the member has sent. Returns whether it is a promise.
    pub(super) fn add(&mut self, message: &Message) -> bool {
        let is_vote = matches!(message.kind, raft::VOTE | raft::VOTE_RESPONSE);
        if message.reject || !is_vote && message.kind != raft::APPEND_RESPONSE {
            return false;
        }
        if message.term > self.term {
            *self = Self {
                term: message.term,
                ..Self::default()
            };
        }
        if message.term == self.term {
            self.has_voted |= is_vote;
            self.index = self.index.max(if is_vote { 0 } else { message.index });
        }
        true
    }
}

/// What is wrong with sending a promise while the WAL is durable up to `durable`. `name_of` names a member by its ID.
pub(super) fn check_message(
    member: &str,
    at: u64,
    message: &Message,
    durable: WalState,
    name_of: impl Fn(u64) -> String,
) -> Option<CrashProblem> {
    let Message { term, index, .. } = *message;
    let candidate = if message.kind == raft::VOTE {
        message.from
    } else {
        message.to
    };
    let (kind, sent, had) = match message.kind {
        _ if durable.term > term => return None,
        raft::APPEND_RESPONSE if durable.term == term && durable.last >= index => return None,
        raft::APPEND_RESPONSE => (
            FindingKind::LostEntries,
            format!("acknowledged index {index} in term {term} to its leader"),
            format!("index {} and term {}", durable.last, durable.term),
        ),
        _ if durable.term == term && durable.vote == candidate => return None,
        _ => (
            FindingKind::LostVote,
            format!("voted for {} in term {term}", name_of(candidate)),
            match durable.vote {
                0 => format!("term {} and no vote", durable.term),
                vote => format!("term {} and a vote for {}", durable.term, name_of(vote)),
            },
        ),
    };
    Some(problem(
        kind,
        "",
        format!(
            "At {} {member} {sent}, while its synced WAL ended at {had}.",
            moment(at)
        ),
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_promise_needs_its_term_and_its_vote_or_entries() {
        let message = |kind, term, index| Message {
            kind,
            term,
            index,
            from: 1,
            to: 2,
            ..Message::default()
        };
        let durable = WalState {
            term: 5,
            vote: 2,
            last: 10,
            ..WalState::default()
        };
        for (message, expected) in [
            (message(raft::APPEND_RESPONSE, 5, 10), None),
            (message(raft::APPEND_RESPONSE, 4, 99), None),
            (message(raft::APPEND_RESPONSE, 5, 11), Some("lost-entries")),
            (message(raft::APPEND_RESPONSE, 6, 3), Some("lost-entries")),
            (message(raft::VOTE_RESPONSE, 5, 0), None),
            (message(raft::VOTE_RESPONSE, 6, 0), Some("lost-vote")),
            (message(raft::VOTE, 5, 0), Some("lost-vote")),
        ] {
            assert!(Promised::default().add(&message));
            assert_eq!(
                check_message("m1", 0, &message, durable, |id| format!("m{id}"))
                    .map(|problem| problem.kind)
                    .as_deref(),
                expected
            );
            assert!(!Promised::default().add(&Message {
                reject: true,
                ..message
            }));
        }
        assert!(!Promised::default().add(&message(raft::APPEND, 9, 99)));
    }
}
