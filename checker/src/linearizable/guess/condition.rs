//! What a response, or a guessed write, requires of the keys at one revision.

use std::ops::Range;

use super::timeline::{DISTANCE_MAX, KeyState, Timeline};
use crate::history::{Compare, CompareResult, CompareTarget, RangeRequest, SortOrder, SortTarget};

/// The index of a key among all keys in sorted order, so that a key range is a range of indexes. Leases are numbered
/// after the keys, and are treated as keys that exist between their grant and their removal.
pub(super) type Key = usize;

#[derive(Clone, Debug)]
pub(super) enum Condition<'a> {
    /// The writes lead to the state in which the key was observed.
    Observed(Key),
    /// This many of the keys exist.
    Count(Range<Key>, i64),
    /// Of the keys in a range, the filters and the limit leave only those that it returned.
    Omits(Range<Key>, Page<'a>),
    /// The comparisons of a transaction, each with its keys, have this result.
    Compares(Vec<(Range<Key>, &'a Compare)>, bool),
    /// None of the keys is attached to this lease.
    Detached(Vec<Key>, i64),
}

/// The keys that a range returned.
#[derive(Clone, Debug)]
pub(super) struct Page<'a> {
    pub request: &'a RangeRequest,
    /// Sorted.
    pub keys: Vec<Key>,
    /// The last key of the response, if the limit left out more.
    pub last: Option<Key>,
}

impl Condition<'_> {
    pub(super) fn exists(key: Key) -> Self {
        Self::Count(key..key + 1, 1)
    }

    /// The keys on which the condition depends.
    pub(super) fn keys(&self) -> Vec<Key> {
        match self {
            Self::Observed(key) => vec![*key],
            Self::Count(keys, _) | Self::Omits(keys, _) => keys.clone().collect(),
            Self::Compares(compares, _) => {
                compares.iter().flat_map(|(keys, _)| keys.clone()).collect()
            }
            Self::Detached(keys, _) => keys.clone(),
        }
    }

    /// The number of keys that [`Self::cost`] may look up.
    pub(super) fn size(&self) -> usize {
        match self {
            Self::Observed(_) => 1,
            Self::Count(keys, _) | Self::Omits(keys, _) => keys.len(),
            Self::Compares(compares, _) => compares.iter().map(|(keys, _)| keys.len()).sum(),
            Self::Detached(keys, _) => keys.len(),
        }
    }

    pub(super) fn depends_on(&self, key: Key) -> bool {
        match self {
            Self::Observed(own) => *own == key,
            Self::Count(keys, _) | Self::Omits(keys, _) => keys.contains(&key),
            Self::Compares(compares, _) => compares.iter().any(|(keys, _)| keys.contains(&key)),
            Self::Detached(keys, _) => keys.contains(&key),
        }
    }

    /// 0 if the condition is met at `revision`, and otherwise roughly the number of writes that must change.
    pub(super) fn cost(&self, timelines: &[Timeline], revision: i64) -> u64 {
        let existing = |keys: &Range<Key>| {
            let timelines = timelines[keys.clone()].iter();
            timelines.filter_map(|timeline| timeline.state_at(revision))
        };
        match self {
            Self::Observed(key) => timelines[*key].distance(revision),
            Self::Count(keys, count) => {
                let difference = count.abs_diff(existing(keys).count() as i64);
                difference.min(keys.len() as u64 + 1)
            }
            Self::Omits(keys, page) => {
                let state = |key: Key| Some((key, timelines[key].state_at(revision)?));
                let last = page.last.and_then(state);
                let omitted = keys
                    .clone()
                    .filter(|key| page.keys.binary_search(key).is_err());
                let wrongly = omitted
                    .filter_map(state)
                    .filter(|kv| page.includes(*kv, last));
                wrongly.count() as u64
            }
            Self::Compares(compares, expected) => {
                let mut sum = 0;
                for (keys, compare) in compares {
                    // If no key exists, a comparison of the value fails, and the other fields count as 0.
                    let each = existing(keys).map(|state| distance(compare, state));
                    sum += each
                        .max()
                        .unwrap_or_else(|| distance(compare, KeyState::default()));
                }
                if *expected { sum } else { u64::from(sum == 0) }
            }
            Self::Detached(keys, lease) => {
                let states = keys.iter().map(|key| timelines[*key].state_at(revision));
                let attached = states.flatten().filter(|state| state.lease == Some(*lease));
                attached.count() as u64
            }
        }
    }
}

impl Page<'_> {
    /// Whether the response would have to include a key.
    fn includes(&self, (key, state): (Key, KeyState), last: Option<(Key, KeyState)>) -> bool {
        let request = self.request;
        let is_within = |value, min, max| value >= min && (max == 0 || value <= max);
        let precedes = |(last_key, last): (Key, KeyState)| {
            let order = match request.sort_target {
                SortTarget::Key => key.cmp(&last_key),
                SortTarget::Version => state.version.cmp(&last.version),
                SortTarget::Create => state.created.cmp(&last.created),
                SortTarget::Mod => state.modified.cmp(&last.modified),
                SortTarget::Value => state.value.cmp(&last.value),
            };
            match request.sort_order {
                SortOrder::Descend => order.is_gt(),
                _ => order.is_lt(),
            }
        };
        is_within(
            state.modified,
            request.min_mod_revision,
            request.max_mod_revision,
        ) && is_within(
            state.created,
            request.min_create_revision,
            request.max_create_revision,
        ) && last.is_none_or(precedes)
    }
}

/// 0 if a comparison holds, and otherwise roughly the number of writes that must change.
fn distance(compare: &Compare, state: KeyState) -> u64 {
    let order = match (&compare.target, state.value) {
        (CompareTarget::Value(_), None) => return 1,
        (CompareTarget::Value(given), Some(value)) => value.cmp(given),
        (CompareTarget::Version(given), _) if compare.result == CompareResult::Equal => {
            return state.version.abs_diff(*given).min(DISTANCE_MAX);
        }
        (CompareTarget::Version(given), _) => state.version.cmp(given),
        (CompareTarget::Create(given), _) => state.created.cmp(given),
        (CompareTarget::Mod(given), _) => state.modified.cmp(given),
        (CompareTarget::Lease(given), _) => state.lease.unwrap_or(0).cmp(given),
    };
    u64::from(!compare.result.admits(order))
}
