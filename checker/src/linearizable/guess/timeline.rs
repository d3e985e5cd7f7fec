//! The states of one key over all revisions, given the writes that are currently assigned to the gaps.
//!
//! A state that a response has shown replaces the computed one. So a wrong guess disturbs a key only until the key is
//! next observed, and changing the guess recomputes only that interval.

use crate::history::{Bytes, KeyValue, PutRequest};

/// Limits a difference of versions, which a corrupt record can make large enough to overflow a sum of costs.
pub(super) const DISTANCE_MAX: u64 = 1 << 12;

/// The fields of an existing key.
#[derive(Clone, Copy, Debug, Default, PartialEq)]
pub(super) struct KeyState<'a> {
    pub created: i64,
    pub modified: i64,
    pub version: i64,
    /// `None` in an observation that does not include this field.
    pub value: Option<&'a Bytes>,
    pub lease: Option<i64>,
}

impl<'a> KeyState<'a> {
    pub(super) fn of(kv: &'a KeyValue, with_value: bool) -> Self {
        Self {
            created: kv.create_revision,
            modified: kv.mod_revision,
            version: kv.version,
            value: with_value.then_some(&kv.value),
            lease: Some(kv.lease),
        }
    }

    /// Takes the unknown fields from `other`.
    fn or(self, other: Self) -> Self {
        Self {
            value: self.value.or(other.value),
            lease: self.lease.or(other.lease),
            ..self
        }
    }
}

/// The state of a key; `None` if it is absent.
pub(super) type State<'a> = Option<KeyState<'a>>;

/// What a write does to one key.
#[derive(Clone, Copy, Debug)]
pub(super) enum Change<'a> {
    Put(&'a PutRequest),
    Delete,
    /// Deletes the key if it is attached to this lease.
    Revoke(i64),
    /// Removes a lease, unless an acknowledged revocation still needs it.
    EndLease,
}

impl<'a> Change<'a> {
    pub(super) fn apply(self, before: State<'a>, revision: i64) -> State<'a> {
        let put = match self {
            Self::Put(put) => put,
            Self::Delete | Self::EndLease => return None,
            Self::Revoke(lease) => return before.filter(|state| state.lease != Some(lease)),
        };
        let old = before.unwrap_or(KeyState {
            created: revision,
            ..KeyState::default()
        });
        Some(KeyState {
            created: old.created,
            modified: revision,
            version: old.version.saturating_add(1),
            value: if put.ignore_value {
                old.value
            } else {
                Some(&put.value)
            },
            lease: if put.ignore_lease {
                old.lease
            } else {
                Some(put.lease)
            },
        })
    }
}

/// A revision at which the key is written, observed, or both.
#[derive(Clone, Copy, Default)]
struct Entry<'a> {
    revision: i64,
    change: Option<Change<'a>>,
    observed: Option<State<'a>>,
    /// The state that follows from the previous entry and `change`.
    computed: State<'a>,
    /// The state from this revision on: `observed` if there is one, and otherwise `computed`.
    state: State<'a>,
}

#[derive(Clone, Default)]
pub(super) struct Timeline<'a> {
    pub initial: State<'a>,
    /// Sorted by revision.
    entries: Vec<Entry<'a>>,
    /// The observations among `entries`, for binary search.
    observations: Vec<(i64, State<'a>)>,
}

impl<'a> Timeline<'a> {
    /// Adds a write or an observation from the history. Call [`Self::finish`] after the last.
    pub(super) fn add(
        &mut self,
        revision: i64,
        change: Option<Change<'a>>,
        observed: Option<State<'a>>,
    ) {
        self.entries.push(Entry {
            revision,
            change,
            observed,
            ..Entry::default()
        });
    }

    /// Merges the entries of each revision, and computes all states.
    pub(super) fn finish(&mut self) {
        self.entries.sort_by_key(|entry| entry.revision);
        self.entries.dedup_by(|later, kept| {
            if later.revision != kept.revision {
                return false;
            }
            kept.change = later.change.or(kept.change);
            kept.observed = match (kept.observed, later.observed) {
                (Some(Some(first)), Some(Some(second))) => Some(Some(first.or(second))),
                (first, second) => second.or(first),
            };
            true
        });
        for index in 0..self.entries.len() {
            self.compute(index);
        }
        let observation = |entry: &Entry<'a>| Some((entry.revision, entry.observed?));
        self.observations = self.entries.iter().filter_map(observation).collect();
    }

    /// Recomputes an entry from its predecessor.
    fn compute(&mut self, index: usize) {
        let before = self.state_before(index);
        let entry = &mut self.entries[index];
        entry.computed = match entry.change {
            Some(change) => change.apply(before, entry.revision),
            None => before,
        };
        entry.state = match (entry.observed, entry.computed) {
            (Some(Some(observed)), Some(computed)) => Some(observed.or(computed)),
            (Some(observed), _) => observed,
            (None, computed) => computed,
        };
    }

    fn state_before(&self, index: usize) -> State<'a> {
        match index {
            0 => self.initial,
            _ => self.entries[index - 1].state,
        }
    }

    /// The index of the first entry at or after `revision`.
    fn index_of(&self, revision: i64) -> usize {
        self.entries
            .partition_point(|entry| entry.revision < revision)
    }

    pub(super) fn state_at(&self, revision: i64) -> State<'a> {
        self.state_before(self.index_of(revision + 1))
    }

    /// Sets or removes the write at a gap. Returns the last revision at which this may make a difference.
    pub(super) fn set(&mut self, revision: i64, change: Option<Change<'a>>) -> i64 {
        let mut index = self.index_of(revision);
        let entry = self.entries.get_mut(index);
        match entry.filter(|entry| entry.revision == revision) {
            Some(entry) if change.is_none() && entry.observed.is_none() => {
                self.entries.remove(index);
            }
            Some(entry) => entry.change = change,
            None => {
                let entry = Entry {
                    revision,
                    change,
                    state: self.state_before(index),
                    ..Entry::default()
                };
                self.entries.insert(index, entry);
            }
        }
        while index < self.entries.len() {
            let old = self.entries[index].state;
            self.compute(index);
            if self.entries[index].state == old {
                return self.entries[index].revision;
            }
            index += 1;
        }
        i64::MAX
    }

    pub(super) fn observations(&self) -> &[(i64, State<'a>)] {
        &self.observations
    }

    /// Whether the key's next observation leaves room for this change at `revision`, whatever else is written.
    pub(super) fn admits(&self, change: Change<'_>, revision: i64) -> bool {
        let next = self.observations.partition_point(|(at, _)| *at < revision);
        match (change, self.observations.get(next)) {
            (Change::Put(put), Some((_, Some(next)))) if next.modified == revision => {
                put.ignore_value || next.value.is_none_or(|value| *value == put.value)
            }
            (Change::Put(_), Some((_, Some(next)))) => next.modified > revision,
            (Change::Put(_), Some((at, None))) => *at > revision,
            (Change::Delete, Some((_, Some(next)))) => next.created > revision,
            (Change::EndLease, Some((_, next))) => next.is_some(),
            (Change::Delete | Change::Revoke(_), _) | (_, None) => true,
        }
    }

    /// The revision of the last observation before `revision`; 0 if there is none.
    pub(super) fn observed_before(&self, revision: i64) -> i64 {
        let earlier = self.observations.partition_point(|(at, _)| *at < revision);
        self.observations[..earlier].last().map_or(0, |(at, _)| *at)
    }

    /// Roughly how many writes must change so that they lead to the state that was observed at `revision`.
    pub(super) fn distance(&self, revision: i64) -> u64 {
        let entry = &self.entries[self.index_of(revision)];
        match (entry.computed, entry.state) {
            (Some(computed), Some(observed)) => {
                let versions = if computed.created == observed.created {
                    computed.version.abs_diff(observed.version)
                } else {
                    1
                };
                let is_same_put = (computed.modified, computed.value, computed.lease)
                    == (observed.modified, observed.value, observed.lease);
                versions.min(DISTANCE_MAX) + u64::from(!is_same_put)
            }
            (None, None) => 0,
            (None, Some(_)) | (Some(_), None) => 1,
        }
    }
}
