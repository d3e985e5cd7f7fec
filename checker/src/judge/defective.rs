//! Stores in the judgement which members had a recorded defect, so that reports need not decide that again.

use serde::{Deserialize, Serialize};

use crate::known::defects::{Occurrence, is_loss};
use crate::verdict::Judgement;

/// Starts the keys in [`Judgement::options`]. Each member and time has a key, since the parts of a run are merged by key.
const KEY_PREFIX: &str = "defect.";

/// A member that had the defect of a known bug, or a copy of it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DefectiveMember {
    /// The bug's name, as in [`Finding::issue`](crate::verdict::Finding::issue).
    pub bug: String,
    pub member: String,
    pub since: u64,
    /// When the member's state was right again, if ever.
    pub until: Option<u64>,
}

impl DefectiveMember {
    /// All that a judgement has, in order of time.
    pub fn all_of(judgement: &Judgement) -> Vec<Self> {
        let mut all: Vec<Self> = judgement
            .options
            .iter()
            .filter(|(key, _)| key.starts_with(KEY_PREFIX))
            .filter_map(|(_, value)| serde_json::from_str(value).ok())
            .collect();
        all.sort_by_key(|defective| defective.since);
        all
    }

    pub fn is_damaged_at(&self, at: u64) -> bool {
        self.since <= at && self.until.is_none_or(|until| at < until)
    }
}

/// The entries of [`Judgement::options`] for an occurrence. A loss of the whole cluster sets no member apart.
pub(super) fn to_options(occurrence: &Occurrence<'_>) -> Vec<(String, String)> {
    let bug = occurrence.cause.bug;
    if occurrence.defect.is_none() || bug.defect().is_some_and(|(symptom, _)| is_loss(symptom)) {
        return Vec::new();
    }
    let entries = occurrence.damage.iter().map(|damage| {
        let defective = DefectiveMember {
            bug: bug.name.clone(),
            member: damage.member.clone(),
            since: damage.since,
            until: damage.until,
        };
        let key = format!("{KEY_PREFIX}{}.{}", damage.member, damage.since);
        (key, serde_json::json!(defective).to_string())
    });
    entries.collect()
}
