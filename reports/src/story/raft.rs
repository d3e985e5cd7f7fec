//! The members' Raft state at the end of a run that did not recover.

use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RaftStates {
    pub members: Vec<RaftState>,
    /// Says which quorum is missing, or that none is.
    pub quorum: String,
}

/// One member's state according to its files.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RaftState {
    pub member: String,
    pub is_running: bool,
    pub term: u64,
    /// The member that it voted for in that term.
    pub vote: Option<String>,
    pub last_index: u64,
    pub commit_index: u64,
    pub voters: Vec<String>,
    pub learners: Vec<String>,
}

impl RaftStates {
    pub(crate) const HEADINGS: [&str; 6] = [
        "member",
        "term",
        "vote",
        "last",
        "commit",
        "members in its view",
    ];

    /// A row for each member, with the columns of [`Self::HEADINGS`].
    pub(crate) fn rows(&self) -> impl Iterator<Item = [String; 6]> {
        self.members.iter().map(|state| {
            let learners = state
                .learners
                .iter()
                .map(|name| format!("{name} (learner)"));
            let view = Vec::from_iter(state.voters.iter().cloned().chain(learners));
            [
                format!(
                    "{}{}",
                    state.member,
                    if state.is_running { "" } else { " (down)" }
                ),
                state.term.to_string(),
                state.vote.clone().unwrap_or_else(|| "none".into()),
                state.last_index.to_string(),
                state.commit_index.to_string(),
                if view.is_empty() {
                    "none".into()
                } else {
                    view.join(", ")
                },
            ]
        })
    }
}
