//! Ranges of releases.

use std::fmt;

use semver::Version;
use serde::Deserialize;

/// The oldest release that the known-bug list covers.
pub const FIRST: Version = Version::new(3, 4, 0);

/// The newest release of each branch that the known-bug list and the checks' observed rules were verified against.
pub static NEWEST: [Version; 4] = [
    Version::new(3, 4, 45),
    Version::new(3, 5, 37),
    Version::new(3, 6, 18),
    Version::new(3, 7, 5),
];

/// The newest known release of the version's branch, or the newest release overall if that branch is not known.
pub fn newest_known(version: &Version) -> &'static Version {
    let mut branches = NEWEST.iter();
    let own =
        branches.find(|newest| (newest.major, newest.minor) == (version.major, version.minor));
    own.unwrap_or(&NEWEST[NEWEST.len() - 1])
}

/// Whether a version is beyond [`NEWEST`]. A pre-release counts as the release it leads to.
pub fn is_newer_than_known(version: &Version) -> bool {
    Version::new(version.major, version.minor, version.patch) > *newest_known(version)
}

/// A set of etcd releases, as ascending ranges: `["3.4.0..3.4.32", "3.7.0.."]`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(try_from = "Vec<String>")]
pub struct Releases(Vec<Range>);

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Range {
    pub from: Version,
    /// The exclusive end: the release with the fix, or `None` if there is none yet.
    pub to: Option<Version>,
}

impl Releases {
    pub fn ranges(&self) -> &[Range] {
        &self.0
    }

    /// The range that this version is in. A pre-release counts as the release it leads to.
    pub fn range_of(&self, version: &Version) -> Option<&Range> {
        self.0.iter().find(|range| range.contains(version))
    }

    pub fn affects(&self, version: &Version) -> bool {
        self.range_of(version).is_some()
    }

    /// Whether the newest affected branch has a fix.
    pub(crate) fn has_fix(&self) -> bool {
        self.0.last().is_some_and(|range| range.to.is_some())
    }

    /// The latest fix up to this version. `None` if the version is affected, or its branch got the bug only later.
    pub(super) fn fix_in(&self, version: &Version) -> Option<&Version> {
        let release = Version::new(version.major, version.minor, version.patch);
        let mut ranges = self.0.iter();
        let range = ranges.rfind(|range| {
            (range.from.major, range.from.minor) <= (release.major, release.minor)
        })?;
        range.to.as_ref().filter(|fix| **fix <= release)
    }
}

impl Range {
    fn contains(&self, version: &Version) -> bool {
        let release = Version::new(version.major, version.minor, version.patch);
        self.from <= release && self.to.as_ref().is_none_or(|to| release < *to)
    }

    /// The bug's status for releases in this range: `since 3.5.0, fixed in 3.5.6`, or `open`.
    pub fn state(&self) -> String {
        let since = if self.from == FIRST {
            String::new()
        } else {
            format!("since {}, ", self.from)
        };
        match &self.to {
            Some(to) => format!("{since}fixed in {to}"),
            None => format!("{since}open"),
        }
    }

    /// The range as a version requirement: `>=3.5.0, <3.5.6`.
    pub fn requirement(&self) -> String {
        match &self.to {
            Some(to) => format!(">={}, <{to}", self.from),
            None => format!(">={}", self.from),
        }
    }

    fn parse(text: &str) -> Option<Self> {
        let (from, to) = text.split_once("..")?;
        let from = Version::parse(from).ok()?;
        let to = match to {
            "" => None,
            to => Some(Version::parse(to).ok()?),
        };
        to.as_ref()
            .is_none_or(|to| from < *to)
            .then_some(Self { from, to })
    }
}

impl TryFrom<Vec<String>> for Releases {
    type Error = String;

    fn try_from(texts: Vec<String>) -> Result<Self, String> {
        let mut ranges: Vec<Range> = Vec::new();
        for text in texts {
            let range = Range::parse(&text).ok_or_else(|| {
                format!(
                    "{text:?} is not a range of releases; allowed: the first that has the bug and the first that fixes it, as \"3.5.0..3.5.6\", or \"3.7.0..\" if there is no fix"
                )
            })?;
            let last = ranges.last();
            if last.is_some_and(|last| last.to.as_ref().is_none_or(|to| *to >= range.from)) {
                return Err(format!(
                    "{text:?} overlaps or precedes the previous range; list ranges in ascending order"
                ));
            }
            ranges.push(range);
        }
        Ok(Self(ranges))
    }
}

/// Formats the ranges as `3.4.0 to 3.4.31, since 3.7.0`.
impl fmt::Display for Releases {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let ranges: Vec<_> = self.0.iter().map(ToString::to_string).collect();
        f.write_str(&ranges.join(", "))
    }
}

impl fmt::Display for Range {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self { from, to } = self;
        match to {
            None => write!(f, "since {from}"),
            Some(to) if to.patch == 0 => write!(f, "{from} until {to}"),
            Some(to) => {
                let last = Version::new(to.major, to.minor, to.patch - 1);
                if last == *from {
                    write!(f, "{from}")
                } else {
                    write!(f, "{from} to {last}")
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn releases(texts: &[&str]) -> Result<Releases, String> {
        let texts: Vec<_> = texts.iter().map(ToString::to_string).collect();
        texts.try_into()
    }

    #[test]
    fn a_range_ends_before_the_release_that_fixes_it() {
        let bug = releases(&["3.4.20..3.4.22", "3.5.5..3.5.6", "3.6.0..3.7.0", "3.7.2.."]).unwrap();
        for (version, affected) in [
            ("3.4.19", false),
            ("3.4.21", true),
            ("3.4.22", false),
            ("3.5.5", true),
            ("3.6.17", true),
            ("3.7.0-rc.1", false),
            ("3.8.0-alpha.0", true),
        ] {
            let version = version.parse().unwrap();
            assert_eq!(bug.affects(&version), affected, "{version}");
        }
        let states: Vec<_> = bug.ranges().iter().map(Range::state).collect();
        assert_eq!(states[1], "since 3.5.5, fixed in 3.5.6");
        assert_eq!(states[3], "since 3.7.2, open");
        assert_eq!(
            bug.to_string(),
            "3.4.20 to 3.4.21, 3.5.5, 3.6.0 until 3.7.0, since 3.7.2"
        );
    }

    #[test]
    fn malformed_and_overlapping_ranges_are_rejected() {
        for text in ["3.5.0", "3.5..3.5.6", "3.5.6..3.5.0", "..3.5.6"] {
            let error = releases(&[text]).unwrap_err();
            assert!(error.contains("is not a range of releases"), "{error}");
        }
        for second in ["3.5.3..3.5.9", "3.5.6..3.5.9", "3.4.0..3.4.1"] {
            let error = releases(&["3.5.0..3.5.6", second]).unwrap_err();
            assert!(error.contains("ascending order"), "{error}");
        }
        assert!(releases(&["3.5.0..", "3.6.0.."]).is_err());
    }
}
