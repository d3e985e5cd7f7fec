//! The keys that a process read by itself, in place of the events that its watch did not deliver.

use std::collections::BTreeMap;

use crate::history::Bytes;

use crate::harm::clients::ClientRequest;
use crate::harm::keys::{KeyRange, reads};

/// The highest revision at which each key and each range was read.
#[derive(Default)]
pub(super) struct KeyReads<'a> {
    keys: BTreeMap<&'a Bytes, i64>,
    ranges: BTreeMap<(&'a Bytes, &'a Bytes), i64>,
}

impl<'a> KeyReads<'a> {
    /// Collects the successful reads of `requests` that overlap `watched` without covering it.
    pub(super) fn of<'r>(
        requests: impl IntoIterator<Item = &'r ClientRequest<'a>>,
        watched: KeyRange<'_>,
    ) -> Self
    where
        'a: 'r,
    {
        let mut found = Self::default();
        for request in requests {
            let Some(current) = request.revision() else {
                continue;
            };
            for read in reads(request.op.request) {
                let range = KeyRange::new(&read.key, &read.range_end);
                if read.count_only || !range.overlaps(watched) || range.covers(watched) {
                    continue;
                }
                let highest = if range.end.is_empty() {
                    found.keys.entry(range.key).or_default()
                } else {
                    found.ranges.entry((range.key, range.end)).or_default()
                };
                let revision = if read.revision > 0 {
                    read.revision
                } else {
                    current
                };
                *highest = revision.max(*highest);
            }
        }
        found
    }

    /// The highest revision at which a key was read.
    pub(super) fn revision_of(&self, key: &Bytes) -> Option<i64> {
        let ranges = self.ranges.iter();
        let containing = ranges.filter(|((start, end), _)| KeyRange::new(start, end).contains(key));
        let revisions = containing.map(|(_, revision)| revision);
        revisions.chain(self.keys.get(key)).max().copied()
    }
}
