//! Behaviour in which a newer build of etcd differs from the known releases, within what etcd documents.

use std::fmt;

use serde::{Deserialize, Serialize};

/// A rule that the known releases of etcd follow, that etcd does not document, and that a newer build does not follow.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Change {
    /// The rule, as a sentence. It identifies the change in every run.
    pub rule: String,
    /// What the build did instead, in one case.
    pub example: String,
}

impl Change {
    /// Adds the change to a list that has each rule once.
    pub fn add_to(self, list: &mut Vec<Self>) {
        if list.iter().all(|other| other.rule != self.rule) {
            list.push(self);
        }
    }
}

impl fmt::Display for Change {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}. In known releases: {}", self.example, self.rule)
    }
}
