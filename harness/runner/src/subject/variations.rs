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
    for (gate, default) in flag_sets().take(1).flat_map(FlagSet::feature_gates) {
        let flipped = Variation::of_gate(&gate, !default);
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
