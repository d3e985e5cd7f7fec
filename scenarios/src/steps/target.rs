//! The targets of steps, and the names that steps give them.

use std::collections::BTreeMap;
use std::fmt;

use serde::{Deserialize, Serialize};

/// Members an action is aimed at.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Target {
    /// This member, drawn from the seed.
    Member(String),
    /// Every member but this one.
    AllBut(String),
    All,
    /// The leader at that moment; the name binds it for later steps as `Bound`.
    Leader(String),
    /// A voter that does not lead at that moment: the first after the leader in name order.
    Follower(String),
    /// Whom an earlier `Leader` or `Follower` of this name found.
    Bound(String),
    /// Every member but whom an earlier `Leader` or `Follower` of this name found.
    AllButBound(String),
}

impl fmt::Display for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Member(name) | Self::Bound(name) => f.write_str(name),
            Self::AllBut(name) | Self::AllButBound(name) => write!(f, "all but {name}"),
            Self::All => f.write_str("all"),
            Self::Leader(_) => f.write_str("leader"),
            Self::Follower(_) => f.write_str("follower"),
        }
    }
}

impl Target {
    /// Whether it may mean more than one member.
    pub(crate) fn is_several(&self) -> bool {
        matches!(self, Self::All | Self::AllBut(_) | Self::AllButBound(_))
    }
}

#[derive(Clone, Default)]
pub(crate) struct Cast {
    /// Members that are there from the start.
    pub(crate) members: u32,
    /// Those that steps have added by then.
    pub(crate) added: u32,
    /// Names that earlier steps have bound.
    pub(super) bound: BTreeMap<String, Target>,
    /// The name that the step at hand binds.
    pub(super) binding: Option<(String, Target)>,
}

impl Cast {
    /// The names that a step binds are for the steps after it.
    pub(super) fn settle(&mut self) {
        self.bound.extend(self.binding.take());
    }

    pub(super) fn members(&self) -> impl Iterator<Item = String> {
        (1..=self.members + self.added).map(|number| format!("m{number}"))
    }

    pub(super) fn named(&self, name: &str) -> Option<Target> {
        let member = || self.members().find(|member| member == name);
        let bound = self.bound.get(name).cloned();
        bound.or_else(|| member().map(Target::Member))
    }
}
