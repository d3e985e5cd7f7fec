//! Recognizes mismatches that may follow from an earlier write with a wrong effect.
//!
//! After such a write, the store's keys differ from the model's. A response that shows the store's true state then
//! differs from the model's too, but is not at fault.

use std::ops::RangeBounds as _;

use super::facts::Facts;
use super::operation::{Operations, Role};
use super::search::{Mismatch, Reason, is_data_only};
use crate::history::{Bytes, Request};
use crate::model::bounds;
use crate::run::deletes;
use crate::verdict::Kind;

/// An acknowledged write whose response reports a different effect from the model's.
pub(super) struct WrongWrite {
    revision: i64,
    request: Request,
    /// The kind of the finding that reports the write.
    pub kind: Option<Kind>,
}

impl WrongWrite {
    /// `None` unless the mismatch is in the effect of a write.
    pub(super) fn of(
        mismatch: &Mismatch,
        operations: &Operations,
        kind: Option<&Kind>,
    ) -> Option<Self> {
        let op = &operations.all[mismatch.op?];
        let is_effect = match &mismatch.why {
            Reason::Answer(difference, ..) => !is_data_only(difference.kind),
            Reason::Refused(_) | Reason::NoEffect => true,
            _ => false,
        };
        (is_effect && matches!(op.role, Role::Write(_))).then(|| Self {
            revision: mismatch.revision,
            request: op.request.clone(),
            kind: kind.cloned(),
        })
    }

    /// Whether the mismatch comes after this write, and may concern one of its keys that no response has shown to
    /// agree with the model since.
    pub(super) fn may_explain(&self, mismatch: &Mismatch, facts: &Facts) -> bool {
        let key = match &mismatch.why {
            Reason::Answer(difference, ..) => difference.key.as_ref(),
            Reason::Overwrites(shown) => Some(&shown.kv.key),
            _ => None,
        };
        let is_uncertain = |key: &Bytes| {
            self.may_change(key) && facts.settled(key, mismatch.revision) < self.revision
        };
        mismatch.revision >= self.revision
            && match key {
                Some(key) => is_uncertain(key),
                None => {
                    mismatch.revision == self.revision
                        || facts.keys.keys().any(|key| is_uncertain(key))
                }
            }
    }

    fn may_change(&self, key: &Bytes) -> bool {
        let mut spans =
            deletes(&self.request).filter_map(|delete| bounds(&delete.key, &delete.range_end));
        self.request.puts().any(|put| put.key == *key) || spans.any(|span| span.contains(key))
    }
}
