//! One fact about the store, and the values that it may have had at any time.

use serde::{Deserialize, Serialize};

use super::Window;
use crate::run::REMEMBERED;
use crate::run::{Op, OperationId};

/// An assignment to a [`Register`], which took effect at some time in `earliest..=latest`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Change<T> {
    pub(crate) value: T,
    pub(crate) earliest: u64,
    pub(crate) latest: u64,
    /// Whether it certainly took effect. Only then does it rule out earlier values.
    pub(crate) is_certain: bool,
    #[serde(skip)]
    pub(crate) by: Option<OperationId>,
}

impl<T> Change<T> {
    /// A value that the register may have had when the run began.
    pub(crate) fn initial(value: T) -> Self {
        Self::possible(value, 0, 0)
    }

    /// A change that may have happened, and that no request of the history is known to have made.
    pub(crate) fn possible(value: T, earliest: u64, latest: u64) -> Self {
        Self {
            value,
            earliest,
            latest,
            is_certain: false,
            by: None,
        }
    }

    /// The same change with another value.
    pub(crate) fn with<U>(&self, value: U) -> Change<U> {
        Change {
            value,
            earliest: self.earliest,
            latest: self.latest,
            is_certain: self.is_certain,
            by: self.by,
        }
    }

    /// The change that a request asked for. Unless it was acknowledged, it may take effect at any later time, or never.
    pub(crate) fn by(op: &Op<'_>, value: T) -> Self {
        Self {
            value,
            earliest: op.call,
            latest: op.latest(),
            is_certain: op.latest() < u64::MAX,
            by: Some(op.id),
        }
    }
}

#[derive(Clone, Debug)]
pub(crate) struct Register<T> {
    /// Changes that have a latest time, by their earliest time.
    bounded: Vec<Entry<T>>,
    /// Changes that may take effect at any later time, in the same order.
    pending: Vec<Change<T>>,
}

#[derive(Clone, Debug)]
struct Entry<T> {
    change: Change<T>,
    /// The time by which another change had certainly replaced this one.
    replaced: u64,
    /// The maximum of `replaced` over this entry and all earlier ones.
    all_replaced: u64,
}

impl<T> FromIterator<Change<T>> for Register<T> {
    fn from_iter<I: IntoIterator<Item = Change<T>>>(changes: I) -> Self {
        let mut changes = Vec::from_iter(changes);
        changes.sort_by_key(|change| change.earliest);
        let (changes, pending): (Vec<_>, _) = changes
            .into_iter()
            .partition(|change| change.latest < u64::MAX);
        // For each index, when the first certain change from that index on had taken effect.
        let mut first_done = vec![u64::MAX; changes.len() + 1];
        for (index, change) in changes.iter().enumerate().rev() {
            let done = if change.is_certain {
                change.latest
            } else {
                u64::MAX
            };
            first_done[index] = first_done[index + 1].min(done);
        }
        let starts = Vec::from_iter(changes.iter().map(|change| change.earliest));
        let mut all_replaced = 0;
        let entries = changes.into_iter().map(|change| {
            let replaced = first_done[starts.partition_point(|start| *start <= change.latest)];
            all_replaced = all_replaced.max(replaced);
            Entry {
                change,
                replaced,
                all_replaced,
            }
        });
        Self {
            bounded: entries.collect(),
            pending,
        }
    }
}

impl<T> Register<T> {
    /// The changes whose value a request may have seen: the recent ones first, and those with an unknown outcome last.
    pub(crate) fn visible(&self, window: Window) -> impl Iterator<Item = &Change<T>> {
        let begun = self
            .bounded
            .partition_point(|entry| entry.change.earliest <= window.until);
        let recent = self.bounded[..begun].iter().rev();
        let recent = recent.take_while(move |entry| entry.all_replaced >= window.from);
        // A member that has acknowledged a change has applied it.
        let is_applied = |change: &&Change<T>| {
            change.is_certain && change.by.is_some() && change.by == window.applied
        };
        let applied = recent.clone().map(|entry| &entry.change).find(is_applied);
        let floor = applied.map_or(0, |change| change.earliest);
        let current = recent
            .filter(move |entry| entry.replaced >= window.from && entry.change.latest >= floor);
        let pending = self
            .pending
            .iter()
            .take_while(move |change| change.earliest <= window.until);
        let changes = current.map(|entry| &entry.change).chain(pending);
        changes.filter(move |change| change.by.is_none() || change.by != window.request)
    }

    /// The requests that made the [visible](Self::visible) changes.
    pub(crate) fn sources(&self, window: Window) -> impl Iterator<Item = OperationId> {
        self.visible(window).filter_map(|change| change.by)
    }

    /// The changes with a latest time that a later segment needs: those visible from `since` on, and the most recent.
    pub(crate) fn completed(&self, since: u64) -> impl Iterator<Item = &Change<T>> {
        let replaced = self
            .bounded
            .partition_point(|entry| entry.all_replaced < since);
        self.bounded[replaced.saturating_sub(REMEMBERED)..]
            .iter()
            .map(|entry| &entry.change)
    }

    /// Whether a request may have seen a value that passes `test`.
    pub(crate) fn may(&self, window: Window, test: impl Fn(&T) -> bool) -> bool {
        self.visible(window).any(|change| test(&change.value))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_certain_later_change_rules_out_a_value() {
        let certain = |value, from, until| Change {
            is_certain: true,
            ..Change::possible(value, from, until)
        };
        let register = Register::from_iter([
            Change::initial('i'),
            certain('a', 10, 20),
            certain('b', 15, 25),
            Change::possible('p', 30, 35),
            Change::possible('u', 40, u64::MAX),
            certain('c', 50, 60),
        ]);
        for (at, expected) in [
            (5, "i"),
            (12, "ai"),
            (28, "ba"),
            (38, "pba"),
            (55, "cpbau"),
            (61, "cu"),
        ] {
            let visible = register.visible(Window::between(at, at));
            assert_eq!(
                String::from_iter(visible.map(|change| change.value)),
                expected,
                "at {at}"
            );
        }
    }
}
