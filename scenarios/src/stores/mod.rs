//! Differences between stores: flags by release, and missing etcd features.

mod features;
pub mod file;
pub mod flags;
pub(crate) mod pin;
mod without;

use semver::{Version, VersionReq};

pub use features::Feature;
pub use without::{Without, lacks};

/// Whether a release matches a version requirement. A pre-release also matches as its final release.
pub(crate) fn is_in(releases: &str, release: &Version) -> bool {
    let leads_to = Version::new(release.major, release.minor, release.patch);
    VersionReq::parse(releases)
        .is_ok_and(|releases| releases.matches(release) || releases.matches(&leads_to))
}
