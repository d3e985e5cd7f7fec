//! Finds the samples of different members that cannot come from one log, and the member that is outvoted.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use super::samples::{Key, Part, Sample};

/// A sample, and the samples of other members that contradict it.
pub(super) struct Conflict<'s, 'a> {
    pub(super) sample: &'s Sample<'a>,
    /// One for each contradicting member. Never empty.
    pub(super) witnesses: Vec<&'s Sample<'a>>,
    /// Whether more members contradict this member than any of the witnesses' members.
    pub(super) is_outvoted: bool,
}

impl Conflict<'_, '_> {
    pub(super) fn is_behind(&self) -> bool {
        self.sample.value < self.witnesses[0].value
    }
}

/// Returns the first conflict of the member that most others contradict, and repeats that without this member.
pub(super) fn find<'s, 'a>(samples: &'s [Sample<'a>], part: Part) -> Vec<Conflict<'s, 'a>> {
    let mut samples: Vec<_> = samples
        .iter()
        .filter(|sample| sample.part == part)
        .collect();
    let mut conflicts = Vec::new();
    while let Some(conflict) = find_worst(&samples) {
        samples.retain(|sample| sample.member() != conflict.sample.member());
        conflicts.push(conflict);
    }
    conflicts
}

fn find_worst<'s, 'a>(samples: &[&'s Sample<'a>]) -> Option<Conflict<'s, 'a>> {
    let mut by_member: BTreeMap<&str, Vec<&Sample<'_>>> = BTreeMap::new();
    for sample in samples {
        by_member.entry(sample.member()).or_default().push(sample);
    }
    let members: Vec<_> = by_member
        .into_iter()
        .map(|(member, samples)| (member, MemberSamples::of(samples)))
        .collect();
    // For each member, its first sample with the most witnesses.
    let mut worst: BTreeMap<&str, (&Sample<'_>, Vec<&Sample<'_>>)> = BTreeMap::new();
    for sample in samples {
        let witnesses: Vec<_> = members
            .iter()
            .filter(|(member, _)| *member != sample.member())
            .filter_map(|(_, others)| others.find_witness(sample))
            .collect();
        let most = worst.get(sample.member());
        if witnesses.len() > most.map_or(0, |(_, witnesses)| witnesses.len()) {
            worst.insert(sample.member(), (sample, witnesses));
        }
    }
    let (sample, witnesses) = worst
        .values()
        .min_by_key(|(sample, witnesses)| (Reverse(witnesses.len()), sample.asked.until))?;
    let has_fewer_opponents = |witness: &&Sample<'_>| {
        let opponents = worst.get(witness.member());
        opponents.map_or(1, |(_, opponents)| opponents.len()) < witnesses.len()
    };
    Some(Conflict {
        sample,
        witnesses: witnesses.clone(),
        is_outvoted: witnesses.iter().all(has_fewer_opponents),
    })
}

/// One member's samples of one part.
struct MemberSamples<'s, 'a> {
    /// The distinct values at each key.
    by_key: BTreeMap<Key, Vec<&'s Sample<'a>>>,
    /// If the part only grows: the samples that exceed all earlier ones, by ascending `latest`.
    highest: Vec<&'s Sample<'a>>,
    /// If the part only grows: the samples that are below all later ones, by descending `earliest`.
    lowest: Vec<&'s Sample<'a>>,
}

impl<'s, 'a> MemberSamples<'s, 'a> {
    fn of(mut samples: Vec<&'s Sample<'a>>) -> Self {
        let mut by_key: BTreeMap<Key, Vec<&Sample<'_>>> = BTreeMap::new();
        for sample in &samples {
            if let Some(key) = sample.key() {
                let known = by_key.entry(key).or_default();
                if known.iter().all(|other| other.value != sample.value) {
                    known.push(sample);
                }
            }
        }
        samples.retain(|sample| sample.part.only_grows());
        let mut highest = samples.clone();
        highest.sort_by_key(|sample| sample.latest);
        highest.dedup_by(|sample, kept| sample.value <= kept.value);
        let mut lowest = samples;
        lowest.sort_by_key(|sample| Reverse(sample.earliest));
        lowest.dedup_by(|sample, kept| sample.value >= kept.value);
        Self {
            by_key,
            highest,
            lowest,
        }
    }

    /// A sample with another value at the same position, a higher one at an earlier position, or a lower one at a later.
    fn find_witness(&self, sample: &Sample<'a>) -> Option<&'s Sample<'a>> {
        let same = sample.key().and_then(|key| self.by_key.get(&key));
        let different = same
            .into_iter()
            .flatten()
            .find(|other| other.value != sample.value);
        let earlier = self
            .highest
            .partition_point(|other| other.latest <= sample.earliest);
        let higher = self.highest[..earlier]
            .last()
            .filter(|other| other.value > sample.value);
        let later = self
            .lowest
            .partition_point(|other| other.earliest >= sample.latest);
        let lower = self.lowest[..later]
            .last()
            .filter(|other| other.value < sample.value);
        different.or(higher).or(lower).copied()
    }
}

/// The samples for which another member has one with the same key. All responses to AuthStatus are comparable.
pub(super) fn with_counterpart<'s, 'a>(samples: &'s [Sample<'a>]) -> Vec<&'s Sample<'a>> {
    let group = |sample: &Sample<'_>| {
        let is_comparable = sample.key().is_some() || sample.part == Part::Auth;
        is_comparable.then_some((sample.part, sample.key()))
    };
    let mut members: BTreeMap<_, BTreeSet<&str>> = BTreeMap::new();
    for sample in samples {
        if let Some(group) = group(sample) {
            members.entry(group).or_default().insert(sample.member());
        }
    }
    samples
        .iter()
        .filter(|sample| group(sample).is_some_and(|group| members[&group].len() > 1))
        .collect()
}
