//! Prevents keys-only reads from returning keys with a lease, if the plan avoids the known bug that such reads trigger.

use checker::history::{Bytes, PutRequest, RangeRequest};
use scenarios::plan::Profile;

use super::Draw;

/// How many keys are sampled to find one that is allowed to have a lease.
const ATTEMPTS: usize = 32;

impl Draw {
    /// A read of these keys that returns only their count or only the keys. A keys-only read is narrowed to keys
    /// without a lease if necessary, and becomes a count if there are none.
    pub(super) fn without_values(&self, mut read: RangeRequest, count_only: bool) -> RangeRequest {
        let mut keys_only = !count_only;
        if keys_only && self.profile.lease_free_digits.is_some() {
            if read.range_end.is_empty() {
                keys_only = is_lease_free(&self.profile, &read.key);
            } else {
                let mut ranges = lease_free_ranges(&self.profile);
                match ranges.find(|(start, _)| *start == read.key) {
                    Some((_, end)) => read.range_end = end,
                    None => keys_only = false,
                }
            }
        }
        RangeRequest {
            count_only: !keys_only,
            keys_only,
            ..read
        }
    }

    /// Generates a put that attaches the lease to a key outside the lease-free ranges.
    pub(super) fn put_with_lease(&mut self, lease: i64) -> PutRequest {
        let mut put = self.put(lease);
        for _ in 0..ATTEMPTS {
            if !is_lease_free(&self.profile, &put.key) {
                return put;
            }
            put.key = self.key();
        }
        PutRequest { lease: 0, ..put }
    }
}

/// The start and end of each key range in which no key gets a lease.
fn lease_free_ranges(profile: &Profile) -> impl Iterator<Item = (Bytes, Bytes)> {
    let digits = profile.lease_free_digits.unwrap_or(0);
    // Kubernetes attaches leases to all keys of the last prefix.
    let events = profile
        .prefixes
        .last()
        .filter(|_| profile.weights.kube_event > 0);
    let prefixes = profile.prefixes.iter().filter(move |prefix| {
        let overlaps = |events: &String| events.starts_with(*prefix) || prefix.starts_with(events);
        digits > 0 && !events.is_some_and(overlaps)
    });
    prefixes.map(move |prefix| {
        let start = Bytes::from(prefix.as_str());
        let end = if profile.weights.put_lease > 0 {
            Bytes::from(format!("{prefix}{digits}"))
        } else {
            start.prefix_end()
        };
        (start, end)
    })
}

fn is_lease_free(profile: &Profile, key: &Bytes) -> bool {
    lease_free_ranges(profile).any(|(start, end)| (start..end).contains(key))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use checker::history::Request;
    use scenarios::plan::Operation;

    use super::*;
    use crate::workload::traffic::Shared;

    /// Generates requests, and returns how many are keys-only reads and how many of those cover a key with a lease.
    fn keys_only_reads(profile: &Profile) -> (usize, usize) {
        let mut draw = Draw::new((7, 1), profile, 0, &Shared::for_test());
        draw.held.push(1);
        let (mut leased, mut reads) = (BTreeSet::new(), Vec::new());
        for operation in [Operation::PutLease, Operation::Count].repeat(400) {
            match draw.request(operation) {
                Request::Put(put) if put.lease != 0 => drop(leased.insert(put.key)),
                Request::Range(read) if read.keys_only => reads.push(read),
                _ => {}
            }
        }
        assert!(!leased.is_empty());
        let covers_lease = |read: &&RangeRequest| {
            let mut keys = leased.iter();
            keys.any(|key| *key == read.key || (&read.key..&read.range_end).contains(&key))
        };
        (reads.len(), reads.iter().filter(covers_lease).count())
    }

    #[test]
    fn keys_only_reads_are_still_sent_but_cover_no_key_with_a_lease() {
        assert!(keys_only_reads(&Profile::default()).1 > 100);
        for (keys, digits) in [(2, 1), (10, 5), (300, 5)] {
            let (sent, with_lease) = keys_only_reads(&Profile {
                prefixes: vec!["a/".into(), "a/1".into(), "b/".into()],
                keys,
                lease_free_digits: Some(digits),
                ..Profile::default()
            });
            assert!(sent > 100 && with_lease == 0, "{sent}, {with_lease}");
        }
    }

    #[test]
    fn keys_only_reads_of_kubernetes_leave_out_the_events() {
        let mut profile = scenarios::profile("kubernetes").unwrap();
        profile.lease_free_digits = Some(5);
        let is_free = |key: &str| is_lease_free(&profile, &Bytes::from(key));
        assert!(is_free("/registry/pods/default/9"));
        assert!(!is_free("/registry/events/default/0"));
    }
}
