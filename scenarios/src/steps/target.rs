//! The targets of steps, and the names that steps give them.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Target {
    /// A named member, possibly sampled from the seed.
    Member(String),
    AllBut(String),
    All,
    /// The member that leads when the step runs. Later steps can refer to it by this alias.
    Leader(String),
    /// A voter that does not lead at that moment: the first after the leader in name order.
    Follower(String),
    /// The member to which an earlier `Leader` or `Follower` target gave this alias.
    Bound(String),
    /// Every member except the one with this alias.
    AllButBound(String),
    /// A process that the store depends on, such as its SQL database, declared in the `cmd-file:` store file.
    Service(String),
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Member(name) | Self::Bound(name) => f.write_str(name),
            Self::AllBut(name) | Self::AllButBound(name) => write!(f, "all but {name}"),
            Self::Service(name) => write!(f, "service {name}"),
            Self::All => f.write_str("all"),
            Self::Leader(_) => f.write_str("leader"),
            Self::Follower(_) => f.write_str("follower"),
        }
    }
}

impl Target {
    /// Whether this is a single member or service to which other steps can refer.
    pub fn is_named(&self) -> bool {
        match self {
            // A role without `as` is bound to "@STEP".
            Self::Leader(name) | Self::Follower(name) => !name.starts_with('@'),
            _ => !self.is_several(),
        }
    }

    pub(crate) fn is_several(&self) -> bool {
        matches!(self, Self::All | Self::AllBut(_) | Self::AllButBound(_))
    }
}

#[derive(Clone, Default)]
pub(crate) struct TargetScope {
    pub(crate) members: u32,
    pub(crate) added: u32,
    pub(super) bound: BTreeMap<String, Target>,
    pub(super) binding: Option<(String, Target)>,
}

impl TargetScope {
    /// Makes the current step's alias visible to later steps.
    pub(super) fn settle(&mut self) {
        self.bound.extend(self.binding.take());
    }

    pub(super) fn members(&self) -> impl Iterator<Item = String> {
        (1..=self.members + self.added).map(|number| format!("m{number}"))
    }

    pub(super) fn next_member(&self) -> String {
        format!("m{}", self.members + self.added + 1)
    }

    /// Also knows the member that the next `member_add` adds, by its name and as `joining`.
    pub(super) fn named(&self, name: &str) -> Option<Target> {
        let next = self.next_member();
        let is_next = name == "joining" || name == next;
        let member = || {
            self.members()
                .find(|member| member == name)
                .or(is_next.then_some(next))
        };
        let bound = self.bound.get(name).cloned();
        bound.or_else(|| member().map(Target::Member))
    }
}
