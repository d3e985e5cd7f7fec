//! Tracks which of the search's earlier choices (guesses of the write behind a revision) a contradiction depends on.

use super::super::facts::Facts;
use super::super::footprint::{Footprints, KEY_BITS};
use super::super::leases::lease_of;
use super::{Mismatch, Reason, Search};
use crate::history::{KeyValue, RangeRequest, Request};
use crate::linearizable::operation::Op;
use crate::model::{Difference, DifferenceKind, Side};

/// The search's earlier choices that a contradiction depends on, as indexes into the stack of choices.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Conflict {
    words: Vec<u64>,
}

impl Conflict {
    pub(super) fn add(&mut self, frame: usize) {
        let word = frame / 64;
        if self.words.len() <= word {
            self.words.resize(word + 1, 0);
        }
        self.words[word] |= 1 << (frame % 64);
    }

    pub(super) fn merge(&mut self, other: &Self) {
        if self.words.len() < other.words.len() {
            self.words.resize(other.words.len(), 0);
        }
        for (own, other) in self.words.iter_mut().zip(&other.words) {
            *own |= other;
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.words.iter().all(|word| *word == 0)
    }

    pub(super) fn take(&mut self, frame: usize) -> bool {
        let Some(word) = self.words.get_mut(frame / 64) else {
            return false;
        };
        let bit = 1 << (frame % 64);
        let was_in = *word & bit != 0;
        *word &= !bit;
        was_in
    }
}

/// The keys and leases relevant to a contradiction, each with the first revision at which its changes matter.
struct RelevantKeys<'a, 's> {
    facts: &'s Facts<'a>,
    footprints: &'s Footprints<'a>,
    mask: u128,
    since: [i64; 128],
}

impl RelevantKeys<'_, '_> {
    /// Marks changes to these keys and leases as possible causes of the contradiction, from revision `floor` up to just
    /// before `before`. Skips revisions at which a response has already determined the key's state.
    fn add(&mut self, mask: u128, before: i64, floor: i64) {
        let mut bits = mask;
        while bits != 0 {
            let bit = bits.trailing_zeros() as usize;
            bits &= bits - 1;
            let key = self.footprints.key_of(bit).filter(|_| bit < KEY_BITS);
            let settled = key.map_or(0, |key| self.facts.settled(key, before));
            let since = floor.max(settled + 1);
            let known = self.mask >> bit & 1 == 1;
            self.since[bit] = if known {
                self.since[bit].min(since)
            } else {
                since
            };
        }
        self.mask |= mask;
    }

    /// The keys and leases in `mask` whose change at `revision` could have caused the contradiction.
    fn at(&self, revision: i64, mask: u128) -> u128 {
        let mut bits = mask & self.mask;
        let mut left = bits;
        while left != 0 {
            let bit = left.trailing_zeros();
            left &= left - 1;
            if self.since[bit as usize] > revision {
                bits &= !(1 << bit);
            }
        }
        bits
    }
}

impl<'a, 's> Search<'a, 's> {
    fn relevant(&self) -> RelevantKeys<'a, 's> {
        let (facts, footprints) = (self.facts, self.footprints);
        RelevantKeys {
            facts,
            footprints,
            mask: 0,
            since: [0; 128],
        }
    }

    /// The earlier choices at which any candidate writes a key involved in the contradiction. If the chosen candidate
    /// is a transaction, the keys in its comparisons are involved too.
    fn blame(&self, mut relevant: RelevantKeys) -> Conflict {
        let mut conflict = Conflict::default();
        for fill in self.fills.iter().rev() {
            if relevant.at(fill.revision, fill.any_writes) == 0 {
                continue;
            }
            if let Some(frame) = fill.frame {
                conflict.add(frame);
            }
            if relevant.at(fill.revision, fill.writes) != 0 {
                relevant.add(fill.decided_by, fill.revision, 0);
            }
        }
        conflict
    }

    /// The search's earlier choices that determine the state of the keys and leases in `mask` before revision `before`.
    pub(super) fn culprits(&self, mask: u128, before: i64) -> Conflict {
        let mut relevant = self.relevant();
        relevant.add(mask, before, 0);
        self.blame(relevant)
    }

    pub(super) fn all_frames(&self) -> Conflict {
        let mut conflict = Conflict::default();
        (0..self.frames.len()).for_each(|frame| conflict.add(frame));
        conflict
    }

    /// The search's earlier choices that may have caused a response to differ from the model's.
    pub(super) fn conflict(&self, mismatch: &Mismatch<'a>) -> Conflict {
        let Some(op) = mismatch.op else {
            return self.all_frames();
        };
        let operation = &self.operations.all[op];
        let touched = self.footprints.touches(self.operations, op);
        // Indeterminate grants are applied on demand, so their dependencies are not tracked.
        let grants = &self.leases.maybe_grants;
        let by_grants =
            matches!(mismatch.why, Reason::Refused(_) | Reason::Effect) && !grants.is_empty();
        if by_grants || lease_of(operation).is_some_and(|lease| grants.contains_key(&lease)) {
            return self.all_frames();
        }
        if let (Reason::Overwrites(_), Request::Put(_)) = (&mismatch.why, operation.request) {
            // A put changes its key in any state.
            return Conflict::default();
        }
        let mut relevant = self.relevant();
        let (mut keys, mut floor) = (touched, 0);
        // Without a limit, each key's presence in the response is independent of the other keys.
        let each_alone = match operation.request {
            Request::Range(RangeRequest { limit: 0, .. }) | Request::Put(_) => true,
            Request::Delete(delete) => delete.range_end.is_empty(),
            _ => false,
        };
        if let (Reason::Answer(difference, ..), true) = (&mismatch.why, each_alone)
            && let Some(key) = &difference.key
            && difference.kind != DifferenceKind::Order
        {
            keys = self.footprints.key(key);
            floor = matters_since(difference);
        }
        relevant.add(keys, mismatch.revision, floor);
        let mut conflict = self.blame(relevant);
        if let Reason::OneTooMany { key, before } = mismatch.why {
            let mut relevant = self.relevant();
            relevant.add(
                self.footprints.decides(self.operations, op),
                mismatch.revision,
                0,
            );
            let suppliers = &self.supplied[&(key, before)];
            for fill in suppliers {
                relevant.add(fill.decided_by, fill.revision, 0);
            }
            conflict = self.blame(relevant);
            suppliers
                .iter()
                .filter_map(|fill| fill.frame)
                .for_each(|frame| conflict.add(frame));
        }
        conflict
    }

    /// The earlier choices that determine the effect of a candidate write.
    pub(super) fn behind(&self, op: Op, revision: i64) -> Conflict {
        self.culprits(self.footprints.decides(self.operations, op), revision)
    }
}

/// The first revision at which a different write to the key could have made the state match the response.
fn matters_since(difference: &Difference) -> i64 {
    let (Side::KeyValue(own), Side::KeyValue(answered)) =
        (&difference.expected, &difference.answered)
    else {
        return 0;
    };
    match (own, answered) {
        // The key exists on only one side, so only writes from its mod revision on matter.
        (Some(kv), None) | (None, Some(kv)) => kv.mod_revision,
        (Some(own), Some(answered)) => differs_since(own, answered),
        (None, None) => 0,
    }
}

fn differs_since(own: &KeyValue, answered: &KeyValue) -> i64 {
    if own.mod_revision != answered.mod_revision {
        // One version was overwritten at the other's mod revision.
        own.mod_revision.max(answered.mod_revision)
    } else if own.create_revision != answered.create_revision {
        own.create_revision.min(answered.create_revision)
    } else if own.version != answered.version {
        own.create_revision
    } else {
        0
    }
}
