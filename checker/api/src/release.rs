//! Release numbers of etcd.

use std::fmt;

/// A release of etcd. A prerelease, such as a build of the main branch, counts as the release that it leads to.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Release {
    pub major: u64,
    pub minor: u64,
    pub patch: u64,
}

impl Release {
    pub const fn new(major: u64, minor: u64, patch: u64) -> Self {
        Self {
            major,
            minor,
            patch,
        }
    }

    /// Parses a version as etcd reports it: `3.5.16`, `3.8.0-alpha.0`, or a cluster version such as `3.5`.
    pub fn parse(version: &str) -> Option<Self> {
        let numbers = version.split(['-', '+', ' ']).next()?;
        let mut numbers = numbers.split('.').map(|number| number.parse().ok());
        let (major, minor) = (numbers.next()??, numbers.next()??);
        Some(Self::new(major, minor, numbers.next().unwrap_or(Some(0))?))
    }

    /// The first release of this minor version.
    pub fn branch(self) -> Self {
        Self { patch: 0, ..self }
    }

    /// Whether this release has a change. `firsts` lists the first release with the change on each branch, oldest first.
    /// All later branches have it.
    pub fn is_since(self, firsts: &[Self]) -> bool {
        let is_backported = |first: &Self| first.branch() == self.branch() && *first <= self;
        firsts.last().is_some_and(|last| *last <= self) || firsts.iter().any(is_backported)
    }
}

impl fmt::Display for Release {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}.{}", self.major, self.minor, self.patch)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backports_prereleases_and_future_releases_have_a_change() {
        let firsts = [Release::new(3, 5, 28), Release::new(3, 6, 9)];
        let has = |version| Release::parse(version).map(|release| release.is_since(&firsts));
        for version in ["3.5.28", "3.6.9-rc.1", "3.8.0-alpha.0", "3.7", "4.0.0+x"] {
            assert_eq!(has(version), Some(true), "{version}");
        }
        for version in ["3.4.99", "3.5.27", "3.6.8"] {
            assert_eq!(has(version), Some(false), "{version}");
        }
        for version in ["", "3", "3.x.1", "3.5.x"] {
            assert_eq!(has(version), None, "{version}");
        }
    }
}
