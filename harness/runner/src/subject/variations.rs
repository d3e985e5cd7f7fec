//! Selects the variations that the stores under test and this machine support.

use install::{FlagSet, Spelling};
use scenarios::plan::{ListenerKind, StoreKind};
use scenarios::variation::{self, Variation};

use super::Subject;
use super::fit::listener_flag;
use crate::cluster::has_ipv6_loopback;

/// The variations that all these stores and this machine support, including one that flips each feature gate.
pub fn variations(subjects: &[&Subject]) -> Vec<Variation> {
    let mut all = variation::table().to_vec();
    let flag_sets = || subjects.iter().copied().filter_map(etcd_flags);
    for flipped in flag_sets().take(1).flat_map(flipped_gates) {
        if all.iter().all(|other| other.name != flipped.name) {
            all.push(flipped);
        }
    }
    if !has_ipv6_loopback() {
        all.retain(|variation| !variation.listeners().contains(&ListenerKind::Ipv6));
    }
    let flags = Vec::from_iter(all.iter().flat_map(needed_flags));
    flag_sets().for_each(|set| set.probe_together(&flags));
    all.retain(|variation| subjects.iter().all(|subject| supports(subject, variation)));
    all
}

/// The flags that flip the feature gates which `new` has and `base` lacks. Empty unless both are binaries of etcd.
pub fn new_gates(new: &Subject, base: &Subject) -> Vec<String> {
    let (Some(flags), Some(_)) = (etcd_flags(new), etcd_flags(base)) else {
        return Vec::new();
    };
    let mut gates = flipped_gates(flags);
    gates.retain(|gate| !supports(base, gate) && supports(new, gate));
    gates.iter().flat_map(needed_flags).collect()
}

/// A variation for each feature gate of a binary. If the table has a row for a gate, that row has the gates that it needs.
fn flipped_gates(flags: &FlagSet) -> Vec<Variation> {
    let flip = |(gate, default): (String, bool)| {
        let flipped = Variation::of_gate(&gate, !default);
        let mut rows = variation::table().iter();
        let row = rows.find(|row| row.name == flipped.name);
        row.cloned().unwrap_or(flipped)
    };
    flags.feature_gates().into_iter().map(flip).collect()
}

fn etcd_flags(subject: &Subject) -> Option<&FlagSet> {
    let flags = subject.program.arguments.flag_set();
    flags.filter(|_| subject.pin.kind == StoreKind::Etcd)
}

fn needed_flags(variation: &Variation) -> impl Iterator<Item = String> {
    let of_listeners = variation.listeners().into_iter().map(listener_flag);
    variation
        .flags()
        .into_iter()
        .map(String::from)
        .chain(of_listeners)
}

fn supports(subject: &Subject, variation: &Variation) -> bool {
    if variation
        .features()
        .any(|feature| subject.without.lacks(feature))
    {
        return false;
    }
    let (Some(flags), Ok(release)) = (etcd_flags(subject), subject.pin.version.parse()) else {
        return !variation.configures_members();
    };
    variation.fits_release(&release)
        && needed_flags(variation).all(|flag| matches!(flags.spell(&flag), Spelling::Accepted(_)))
}
