//! Peculiarities of stores: their flags, by release, and the parts of etcd they lack.

mod features;
pub mod flags;
pub(crate) mod pin;
mod without;

use semver::{Version, VersionReq};

pub use features::Feature;
pub use without::{Without, lacks};

/// Whether a release is among these. A pre-release counts as the release that it leads to, but where it is named
/// itself.
fn is_in(releases: &str, release: &Version) -> bool {
    let leads_to = Version::new(release.major, release.minor, release.patch);
    VersionReq::parse(releases)
        .is_ok_and(|releases| releases.matches(release) || releases.matches(&leads_to))
}
