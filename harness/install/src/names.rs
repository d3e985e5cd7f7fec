//! Parses release names: `3.7.4`, `v3.7.4`, `3.7.4+race`, `etcd@3.7.4`, and `3.7` for the newest patch of a branch.

use std::collections::BTreeMap;
use std::str::FromStr;
use std::sync::{Mutex, PoisonError};

use scenarios::bugs::{FIRST, NEWEST};
use semver::{BuildMetadata, Version};

use crate::{InstallError, Options, installable};

/// A requested release: an exact version, or the newest patch of a branch.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Wanted {
    Release(Version),
    /// The newest patch of `major.minor`.
    Newest {
        major: u64,
        minor: u64,
        build: BuildMetadata,
    },
}

impl FromStr for Wanted {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let text = text.strip_prefix("etcd@").unwrap_or(text);
        let (numbers, build) = text.split_once('+').unwrap_or((text, ""));
        let branch = numbers.strip_prefix('v').unwrap_or(numbers);
        if let Some((major, minor)) = branch.split_once('.')
            && let (Ok(major), Ok(minor)) = (major.parse(), minor.parse())
        {
            let build = parse_build(build)?;
            return Ok(Self::Newest {
                major,
                minor,
                build,
            });
        }
        parse_version(text).map(Self::Release)
    }
}

impl Wanted {
    pub fn release(&self, options: &Options) -> Result<Version, InstallError> {
        let (major, minor, build) = match self {
            Self::Release(version) => return Ok(version.clone()),
            Self::Newest {
                major,
                minor,
                build,
            } => (*major, *minor, build),
        };
        check_branch(major, minor, format!("{major}.{minor}"))?;
        let newest = newest(options);
        match newest.get(&(major, minor)) {
            Some(patch) => Ok(Version {
                build: build.clone(),
                ..Version::new(major, minor, *patch)
            }),
            None => Err(InstallError::NoBranch {
                branch: format!("{major}.{minor}"),
                known: newest
                    .keys()
                    .map(|(major, minor)| format!("{major}.{minor}"))
                    .collect(),
            }),
        }
    }
}

/// Rejects etcd before 3.4. Its responses lack fields that the checks rely on, so it would get false violations.
pub fn check_supported(version: &Version) -> Result<(), InstallError> {
    check_branch(version.major, version.minor, version.to_string())
}

fn check_branch(major: u64, minor: u64, version: String) -> Result<(), InstallError> {
    if (major, minor) < (FIRST.major, FIRST.minor) {
        return Err(InstallError::TooOld { version });
    }
    Ok(())
}

/// Replaces a branch, such as `etcd@3.5`, with its newest release. Returns any other store unchanged.
///
/// A branch is looked up once per process, so that all runs of a command use the same release.
pub fn exact_spec(spec: &str) -> Result<String, InstallError> {
    static RESOLVED: Mutex<BTreeMap<String, String>> = Mutex::new(BTreeMap::new());
    let branch = match spec.parse() {
        Ok(branch @ Wanted::Newest { .. }) if spec.starts_with("etcd@") => branch,
        _ => return Ok(spec.to_owned()),
    };
    let mut resolved = RESOLVED.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some(exact) = resolved.get(spec) {
        return Ok(exact.clone());
    }
    let exact = format!("etcd@{}", branch.release(&Options::from_env()?)?);
    resolved.insert(spec.to_owned(), exact.clone());
    Ok(exact)
}

/// Lists every etcd release since 3.4.0, oldest first: all patch numbers up to each branch's newest known patch,
/// whether or not a source has them.
pub fn releases(options: &Options) -> Vec<Version> {
    let branches = newest(options).into_iter();
    let all = branches.flat_map(|((major, minor), newest)| {
        (0..=newest).map(move |patch| Version::new(major, minor, patch))
    });
    all.collect()
}

/// The newest patch of each branch, according to the known-bug list or, if newer, the versions of etcd's Go module.
fn newest(options: &Options) -> BTreeMap<(u64, u64), u64> {
    let listed = installable(options)
        .0
        .into_iter()
        .map(|entry| entry.version);
    let mut newest = BTreeMap::new();
    for version in NEWEST.iter().cloned().chain(listed) {
        let patch = newest.entry((version.major, version.minor)).or_default();
        *patch = version.patch.max(*patch);
    }
    newest
}

/// Parses a full version, with an optional `v` prefix.
pub fn parse_version(text: &str) -> Result<Version, String> {
    let version = Version::parse(text.strip_prefix('v').unwrap_or(text)).map_err(|error| {
        format!("`{text}` is not a full version of three numbers like 3.5.1 ({error})")
    })?;
    parse_build(&version.build)?;
    Ok(version)
}

fn parse_build(build: &str) -> Result<BuildMetadata, String> {
    let known = build.is_empty() || BUILDS.contains(&build);
    let read = BuildMetadata::new(build).ok().filter(|_| known);
    read.ok_or_else(|| {
        format!(
            "`+{build}` is not a build variant of etcd: the variants are +{}",
            BUILDS.join(", +")
        )
    })
}

/// Strips the build variant from a version.
pub(crate) fn plain(version: &Version) -> Version {
    Version {
        build: BuildMetadata::EMPTY,
        ..version.clone()
    }
}

/// The build variants, written as semver build metadata: `3.7.4+race`.
pub(crate) const BUILDS: [&str; 3] = ["race", "cover", "gofail"];

#[cfg(test)]
mod tests {
    use super::*;

    fn wanted(text: &str) -> Result<Version, String> {
        let options = Options {
            base_url: String::new(),
            cache: std::path::PathBuf::new(),
            sources: Vec::new(),
        };
        let wanted = text.parse::<Wanted>()?;
        wanted.release(&options).map_err(|error| error.to_string())
    }

    #[test]
    fn version_aliases_resolve_to_releases() {
        for (name, release) in [
            ("3.7.4", "3.7.4"),
            ("v3.7.4", "3.7.4"),
            ("3.6.0-rc.1", "3.6.0-rc.1"),
            ("v3.7.4+race", "3.7.4+race"),
            ("3.6", "3.6.18"),
            ("etcd@3.6", "3.6.18"),
            ("etcd@3.5.1", "3.5.1"),
            ("v3.6+cover", "3.6.18+cover"),
        ] {
            assert_eq!(wanted(name).unwrap().to_string(), release, "{name}");
        }
    }

    #[test]
    fn stores_other_than_branches_are_already_exact() {
        for spec in [
            "embedded",
            "3.5",
            "etcd@3.5.1",
            "etcd@3",
            "./etcd@3.5",
            "cmd:etcd@3.5",
        ] {
            assert_eq!(exact_spec(spec).unwrap(), spec);
        }
    }

    #[test]
    fn invalid_versions_are_rejected_with_the_allowed_forms() {
        for (name, refusal) in [
            ("3", "three numbers"),
            ("newest", "three numbers"),
            ("3.7.4+debug", "+race, +cover, +gofail"),
            ("3.7+debug", "+race, +cover, +gofail"),
            ("3.99", "3.4, 3.5, 3.6, 3.7"),
            ("3.3", "etcd 3.3 is too old"),
        ] {
            let error = wanted(name).unwrap_err();
            assert!(error.contains(refusal), "{name}: {error}");
        }
    }
}
