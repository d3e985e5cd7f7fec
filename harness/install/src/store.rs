//! Parses `--store`: a release, or a binary of the user's own.

use std::fmt;
use std::path::PathBuf;
use std::str::FromStr;

use semver::Version;
use serde::Serialize;

use crate::{InstallError, Options, check_supported, install, parse_version, probe};

/// A store under test, as named on a command line.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Store {
    /// `etcd@3.5.1`: that release, installed on first use. `etcd@3.7.4+race`: a build variant.
    Release(Version),
    /// `/path/to/etcd`: that binary, used in place.
    Binary(PathBuf),
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Resolved {
    /// The etcd binary, as an absolute path.
    pub binary: PathBuf,
    /// The version that the binary reports, with its build variant.
    pub version: Version,
    /// The binary's SHA-256, in lower-case hexadecimal.
    pub sha256: String,
    pub source: String,
    pub etcdctl: Option<PathBuf>,
}

impl Store {
    /// Reads `etcd@<version>`, or a path (anything with a `/` in it). Pass a branch through
    /// [`exact_spec`](crate::exact_spec) first.
    ///
    /// The path is not accessed until [`resolve`](Self::resolve).
    pub fn parse(spec: &str) -> Result<Self, InstallError> {
        let bad = |reason: String| InstallError::BadStore {
            spec: spec.to_owned(),
            reason,
        };
        if spec.contains('/') {
            return Ok(Self::Binary(PathBuf::from(spec)));
        }
        match spec.split_once('@') {
            Some(("etcd", version)) => parse_version(version).map(Self::Release).map_err(bad),
            Some((other, _)) => Err(bad(format!("`{other}` is not a store that gauntlet knows"))),
            None if spec == "etcd" => Err(bad("it has no version".to_owned())),
            None if parse_version(spec).is_ok() => {
                Err(bad(format!("a release is written `etcd@{spec}`")))
            }
            None => Err(bad(
                "it is neither `etcd@<version>` nor a path with a `/` in it".to_owned(),
            )),
        }
    }

    /// Makes the store ready: installs a release that is not installed yet, or checks that a
    /// binary is an etcd that runs here.
    /// For a release, fails like [`install`]. For a binary, fails with [`InstallError::Missing`],
    /// [`InstallError::NotAFile`], [`InstallError::NotExecutable`], [`InstallError::NotEtcd`] or
    /// [`InstallError::TooOld`], or [`InstallError::Io`] if it cannot be read.
    pub fn resolve(
        &self,
        options: &Options,
        progress: &mut dyn FnMut(&str),
    ) -> Result<Resolved, InstallError> {
        match self {
            Self::Release(version) => {
                let installed = install(version, options, progress)?;
                Ok(Resolved {
                    binary: installed.binary,
                    version: installed.version,
                    sha256: installed.sha256,
                    source: installed.source,
                    etcdctl: installed.etcdctl,
                })
            }
            Self::Binary(path) => {
                let version = probe::version_of(path)?;
                check_supported(&version)?;
                let binary = std::path::absolute(path).map_err(|source| InstallError::Io {
                    action: "find",
                    path: path.clone(),
                    source,
                })?;
                Ok(Resolved {
                    sha256: probe::sha256_of(&binary)?,
                    source: format!("the file {}", binary.display()),
                    etcdctl: probe::etcdctl_beside(&binary),
                    version,
                    binary,
                })
            }
        }
    }
}

impl FromStr for Store {
    type Err = InstallError;

    fn from_str(spec: &str) -> Result<Self, InstallError> {
        Self::parse(spec)
    }
}

impl fmt::Display for Store {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Release(version) => write!(f, "etcd@{version}"),
            Self::Binary(path) => path.display().fmt(f),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_are_distinguished() {
        let release = Store::Release(Version::new(3, 5, 1));
        assert_eq!(Store::parse("etcd@3.5.1").unwrap(), release);
        assert_eq!(Store::parse("etcd@v3.5.1").unwrap(), release);
        assert_eq!(release.to_string(), "etcd@3.5.1");
        for path in ["/opt/etcd", "./etcd", "bin/etcd@3.5.1"] {
            assert_eq!(Store::parse(path).unwrap(), Store::Binary(path.into()));
        }
    }

    #[test]
    fn bad_names_say_what_to_write() {
        for (spec, reason) in [
            ("etcd", "no version"),
            ("etcd@3.5", "three numbers"),
            ("etcd@", "three numbers"),
            ("etcd@3.7.4+fast", "+race, +cover, +gofail"),
            ("consul@1.2.3", "`consul` is not a store"),
            ("3.5.2", "`etcd@3.5.2`"),
            ("kine", "neither"),
            ("", "neither"),
        ] {
            let refusal = Store::parse(spec).unwrap_err().to_string();
            assert!(refusal.contains(reason), "{spec}: {refusal}");
            assert!(refusal.contains("etcd@3.5.1"), "{spec}: {refusal}");
        }
    }
}
