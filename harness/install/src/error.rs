//! Installation errors.

use std::path::PathBuf;
use std::{fmt, io};

use scenarios::bugs::FIRST;
use semver::Version;
use serde::Serialize;

use crate::{BASE_URL_VARIABLE, Source};

/// Why an etcd could not be installed or used.
///
/// Every message names the thing at fault and says what to do next, so a caller can print it
/// as it is.
#[derive(Debug, thiserror::Error)]
pub enum InstallError {
    #[error(
        "`{spec}` does not name a store: {reason}. Write `embedded`, `etcd@<version>` (such as \
         `etcd@3.5.1`), the path of an etcd binary (such as `./bin/etcd`), or `cmd:` and the command \
         of another store"
    )]
    BadStore { spec: String, reason: String },
    #[error(
        "there is no etcd binary at {path}: check the path, or write `etcd@<version>` to have one \
         installed"
    )]
    Missing { path: PathBuf },
    #[error(
        "{path} is not a file: name the etcd binary itself (such as {}), or write \
         `etcd@<version>` to have one installed",
        .path.join("etcd").display()
    )]
    NotAFile { path: PathBuf },
    #[error(
        "{path} is not executable by this user: run `chmod +x {path}`, or check that its \
         filesystem is not mounted noexec"
    )]
    NotExecutable { path: PathBuf },
    /// The file cannot be run, or its `--version` output is not etcd's.
    #[error(
        "{path} is not an etcd this machine can run: {detail}. Check that `{path} --version` \
         prints `etcd Version: …`, or write `etcd@<version>` to have one installed. For another store, \
         create a store file with `gauntlet doctor --store {path} --write FILE`"
    )]
    NotEtcd { path: PathBuf, detail: String },
    /// An archive does not match its published checksum. No other source is tried after this.
    #[error(
        "CHECKSUM MISMATCH: {url} has sha256 {actual}, but {sums_url} lists {expected}. Nothing \
         was installed and no other source was tried: the archive is damaged or has been tampered \
         with. Try again, and if the error persists, do not trust that server: set {BASE_URL_VARIABLE} \
         to another one"
    )]
    ChecksumMismatch {
        url: String,
        sums_url: String,
        expected: String,
        actual: String,
    },
    /// A Go module does not match the checksum database. No other source is tried after this.
    #[error(
        "CHECKSUM MISMATCH{reason}. etcd {version} was not built and no other source was tried: the \
         module is damaged or has been tampered with. If `go clean -modcache` does not help, do not \
         trust the server that GOPROXY names"
    )]
    ModuleMismatch { version: Version, reason: String },
    /// Every source was tried, and none had this version.
    #[error(
        "etcd {version} could not be installed:{}\n{}Check the version and the network, or set \
         {BASE_URL_VARIABLE} to a mirror of etcd's releases; or pass the path of an etcd binary \
         you have",
        AttemptList(.attempts),
        NearestVersions(.nearest)
    )]
    NoSource {
        version: Version,
        /// The sources that were tried, in order, and why each failed.
        attempts: Vec<Attempt>,
        /// The nearest versions that can be installed on this machine.
        nearest: Vec<Version>,
    },
    /// No source had this version, and it is not a known release.
    #[error(
        "no etcd {version} is known: the nearest releases are {}. No source has it:{}",
        join_versions(.nearest),
        AttemptList(.attempts)
    )]
    NoRelease {
        version: Version,
        attempts: Vec<Attempt>,
        /// The nearest known releases.
        nearest: Vec<Version>,
    },
    #[error("no release of etcd {branch} is known: known branches are {}", .known.join(", "))]
    NoBranch { branch: String, known: Vec<String> },
    /// The version is not in the cache, and installation was not requested.
    #[error("etcd {version} is not installed: run `gauntlet etcd install {version}`")]
    NotInstalled { version: Version },
    #[error("there is nowhere to install etcd: set HOME or XDG_CACHE_HOME to an absolute path")]
    NoCacheDir,
    /// Another process held the lock of this version for too long.
    #[error(
        "another process has been installing etcd {version} for over {waited_s} s (it holds \
         {lock}): wait for it or stop it, then try again"
    )]
    Busy {
        version: Version,
        lock: PathBuf,
        waited_s: u64,
    },
    #[error(
        "could not {action} {path}: {source}. Check its permissions and the free disk space. XDG_CACHE_HOME sets where releases are installed"
    )]
    Io {
        /// The file operation that failed, as a verb for the error message.
        action: &'static str,
        path: PathBuf,
        source: io::Error,
    },
    /// The binary panicked or died of a fatal signal before it stated its version.
    #[error(
        "{path} crashes, so no cluster was started: {detail}. Run `{path} --version` to repeat the crash"
    )]
    Crashed { path: PathBuf, detail: String },
    /// The machine did not let the binary state its version.
    #[error("cannot run {path}: {problem} ({detail})")]
    Machine {
        path: PathBuf,
        /// The problem and its remedy.
        problem: String,
        detail: String,
    },
    /// The release or branch is older than any that gauntlet can judge.
    #[error(
        "etcd {version} is too old: gauntlet supports etcd {}.{} and later",
        FIRST.major,
        FIRST.minor
    )]
    TooOld { version: String },
}

impl InstallError {
    /// Whether this is a usage error, such as an unknown version or path, rather than a failed installation.
    pub fn is_usage(&self) -> bool {
        matches!(
            self,
            Self::BadStore { .. }
                | Self::Missing { .. }
                | Self::NotAFile { .. }
                | Self::NotExecutable { .. }
                | Self::NotEtcd { .. }
                | Self::NoRelease { .. }
                | Self::NoBranch { .. }
                | Self::NotInstalled { .. }
                | Self::TooOld { .. }
        )
    }
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize)]
pub struct Attempt {
    pub source: Source,
    pub reason: String,
}

struct AttemptList<'a>(&'a [Attempt]);

impl fmt::Display for AttemptList<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for Attempt { source, reason } in self.0 {
            write!(f, "\n  - {source}: {reason}")?;
        }
        Ok(())
    }
}

fn join_versions(versions: &[Version]) -> String {
    let versions: Vec<_> = versions.iter().map(ToString::to_string).collect();
    versions.join(" and ")
}

struct NearestVersions<'a>(&'a [Version]);

impl fmt::Display for NearestVersions<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.is_empty() {
            return Ok(());
        }
        writeln!(
            f,
            "The nearest that can be installed here: {}.",
            join_versions(self.0)
        )
    }
}

/// Why a source failed, which determines whether the next source is tried.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SourceError {
    #[error("{0}")]
    Next(String),
    /// The source does not have this version. If the release exists, another source may have it.
    #[error("{0}")]
    Absent(String),
    /// A transient failure: a retry may succeed.
    #[error("{0}")]
    Transient(String),
    #[error("{0}")]
    Fatal(InstallError),
}

impl From<InstallError> for SourceError {
    fn from(error: InstallError) -> Self {
        Self::Fatal(error)
    }
}

impl From<crate::command::CommandError> for SourceError {
    fn from(error: crate::command::CommandError) -> Self {
        Self::Next(error.to_string())
    }
}

/// Adds the path and the attempted operation to an I/O error.
pub(crate) trait IoContext<T> {
    fn io_context(self, action: &'static str, path: impl Into<PathBuf>) -> Result<T, InstallError>;
}

impl<T> IoContext<T> for io::Result<T> {
    fn io_context(self, action: &'static str, path: impl Into<PathBuf>) -> Result<T, InstallError> {
        self.map_err(|source| InstallError::Io {
            action,
            path: path.into(),
            source,
        })
    }
}
