//! Builds etcd locally from its Go module.
//!
//! `go install` rejects the module because its `go.mod` has replace directives. A wrapper module that requires it and
//! calls its main function builds the same server, with the dependency versions that etcd specifies.

mod coverage;
mod gofail;

use std::fs;
use std::io::ErrorKind;
use std::path::Path;
use std::process::Command;
use std::sync::OnceLock;
use std::time::Duration;

use failpoints::process::Temporary;
use semver::{BuildMetadata, Version};

pub use self::coverage::{Block, coverage_tool, reached};
use crate::cache::Staging;
use crate::command::{CommandError, tail};
use crate::error::{IoContext, SourceError};
use crate::{InstallError, Installable, Source, command, names};

const MODULE: &str = "go.etcd.io/etcd/server/v3";
/// The first etcd release that can be built from the Go module.
const FIRST: Version = Version::new(3, 5, 0);
/// The `go` directive in the wrapper module's `go.mod`. From 1.17 on, Go prunes unneeded dependencies from the module
/// graph. Go raises the version by itself to the one that etcd requires.
const GO_LINE: &str = "go 1.17";
/// The oldest supported Go version: the first that can download a newer toolchain when etcd requires one.
const OLDEST_GO: (u32, u32) = (1, 21);

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);
/// The time limit for building etcd. On two cores, a first build took 72 s, or two minutes with the race detector.
const BUILD_TIMEOUT: Duration = Duration::from_secs(20 * 60);

pub(crate) fn fetch(
    version: &Version,
    staging: &Staging,
    progress: &mut dyn FnMut(&str),
) -> Result<String, SourceError> {
    let dir = staging.scratch();
    let found = toolchain(&dir).map_err(SourceError::Next)?;
    progress(&format!(
        "etcd {version}: building {MODULE} with {found}, which takes half a minute or more"
    ));
    let write = |name: &str, text: &str| {
        let path = dir.join(name);
        fs::write(&path, text).io_context("write", path)
    };
    let release = format!("v{}", names::plain(version));
    let mut module = format!("module gauntlet/etcd\n\n{GO_LINE}\n\nrequire {MODULE} {release}\n");
    let has_gofail = version.build.as_str() == "gofail";
    if has_gofail {
        module += gofail::REQUIREMENT;
    }
    write("go.mod", &module)?;
    write("main.go", include_str!("main.go"))?;
    if version.build.as_str() == "cover" {
        write("coverage.go", include_str!("coverage.go"))?;
    }
    if has_gofail {
        gofail::enable(version, &dir)?;
    }
    let temporary = dir.join("tmp");
    fs::create_dir(&temporary).io_context("create", &temporary)?;

    let mut build = go(&dir);
    build
        .args(["build", "-mod=mod", "-trimpath", "-buildvcs=false"])
        .arg("-ldflags=-s -w")
        .args(flags(&version.build))
        .arg("-o")
        .arg(staging.tree().join("etcd"))
        .env("GOTMPDIR", &temporary)
        .env("CGO_ENABLED", cgo(&version.build));
    command::run_tied_to_parent(&build, BUILD_TIMEOUT).map_err(|error| match error {
        CommandError::Failed { stderr, .. } => build_failure(version, &stderr),
        error => error.into(),
    })?;
    let path = dir.join("go.sum");
    let sums = fs::read_to_string(&path).io_context("read", path)?;
    let sum = listed_sum(&sums, &release).unwrap_or("no checksum");
    // The toolchain that Go selected for this release.
    let used = toolchain(&dir).map_err(SourceError::Next)?;
    Ok(format!(
        "Go module {MODULE}@{release} ({sum}), built with {used}"
    ))
}

/// Returns the reason if the module is known not to provide `version`. Does not use the network.
pub(crate) fn unavailable_reason(version: &Version) -> Option<String> {
    (*version < FIRST).then(|| "the module exists only since etcd 3.5.0".to_owned())
}

/// The module versions that `go list` reports. The result is cached.
pub(crate) fn installable() -> Result<Vec<Installable>, String> {
    static LISTED: OnceLock<Result<Vec<Version>, String>> = OnceLock::new();
    let versions = LISTED.get_or_init(listed).clone()?.into_iter();
    let installable = versions.map(|version| Installable {
        version,
        source: Source::Module,
        from: format!("Go module {MODULE}"),
    });
    Ok(installable.collect())
}

/// Checks that Go is installed and can list the module's versions.
pub(crate) fn probe() -> Result<String, String> {
    let go = toolchain(Path::new("."))?;
    let listed = installable()?;
    let (first, last) = (listed.first(), listed.last());
    let (Some(first), Some(last)) = (first, last) else {
        return Err(format!("{go} lists no release of {MODULE}"));
    };
    let (count, first, last) = (listed.len(), &first.version, &last.version);
    Ok(format!("{go} lists {count} releases, {first} to {last}"))
}

/// Returns the Go toolchain version used in `dir`, such as `go1.26.8`.
pub(crate) fn toolchain(dir: &Path) -> Result<String, String> {
    const ADVICE: &str = "install Go 1.21 or newer";
    let mut query = go(dir);
    query.args(["env", "GOVERSION"]);
    let output = command::run_ok(&mut query, RESPONSE_TIMEOUT).map_err(|error| match error {
        CommandError::NotStarted { source, .. } if source.kind() == ErrorKind::NotFound => {
            format!("there is no `go` in PATH: {ADVICE}")
        }
        error => error.to_string(),
    })?;
    let stated = output.stdout.trim();
    match number(stated) {
        Some(number) if number >= OLDEST_GO => Ok(stated.to_owned()),
        Some(_) => Err(format!("{stated} is too old: {ADVICE}")),
        None => Err(format!("`go env GOVERSION` printed {stated:?}: {ADVICE}")),
    }
}

/// Parses `go1.26.8` into `(1, 26)`.
fn number(stated: &str) -> Option<(u32, u32)> {
    let mut parts = stated.strip_prefix("go")?.split('.');
    let major = parts.next()?.parse().ok()?;
    let minor = parts.next()?;
    let digits = minor.find(|char: char| !char.is_ascii_digit());
    Some((major, minor[..digits.unwrap_or(minor.len())].parse().ok()?))
}

fn go(dir: &Path) -> Command {
    outside_workspace("go", dir)
}

/// Creates a command that ignores any Go workspace enclosing `dir`.
fn outside_workspace(program: &str, dir: &Path) -> Command {
    let mut command = Command::new(program);
    command
        .current_dir(dir)
        .env("GOWORK", "off")
        .env("GO111MODULE", "on");
    command
}

fn cgo(build: &BuildMetadata) -> &'static str {
    match build.as_str() {
        "race" => "1",
        _ => "0",
    }
}

fn flags(build: &BuildMetadata) -> &'static [&'static str] {
    match build.as_str() {
        "race" => &["-race"],
        // Nothing is recorded if the main package is left out.
        "cover" => &[
            "-cover",
            "-covermode=atomic",
            "-coverpkg=./...,go.etcd.io/etcd/server/v3/...,go.etcd.io/etcd/raft/v3/...,go.etcd.io/raft/v3/...",
        ],
        _ => &[],
    }
}

/// Describes a failed build, omitting Go's download progress lines.
fn build_failure(version: &Version, stderr: &str) -> SourceError {
    let go_lines = stderr
        .lines()
        .filter(|line| !line.starts_with("go: downloading "));
    let reason = tail(&go_lines.collect::<Vec<_>>().join("\n"));
    if stderr.contains("checksum mismatch") {
        return SourceError::Fatal(InstallError::ModuleMismatch {
            version: version.clone(),
            reason,
        });
    }
    let next = if stderr.contains("GOTOOLCHAIN=local") {
        ". Install that Go, or let this one fetch it: GOTOOLCHAIN=auto"
    } else {
        ""
    };
    SourceError::Next(format!("`go build` failed{reason}{next}"))
}

fn listed_sum<'a>(sums: &'a str, release: &str) -> Option<&'a str> {
    let mut lines = sums.lines();
    lines.find_map(|line| {
        line.strip_prefix(MODULE)?
            .trim_start()
            .strip_prefix(release)?
            .strip_prefix(' ')
    })
}

fn listed() -> Result<Vec<Version>, String> {
    let empty_dir = Temporary::create(tempfile::tempdir).map_err(|error| error.to_string())?;
    toolchain(empty_dir.path())?;
    let mut list = go(empty_dir.path());
    list.args(["list", "-m", "-versions", MODULE]);
    let output = command::run_ok(&mut list, RESPONSE_TIMEOUT).map_err(|error| error.to_string())?;
    Ok(versions(&output.stdout))
}

/// Parses the releases from a line such as `MODULE v3.5.0-alpha.0 v3.5.0 …`.
fn versions(line: &str) -> Vec<Version> {
    let words = line.split_whitespace().skip(1);
    let versions = words.filter_map(|word| Version::parse(word.strip_prefix('v')?).ok());
    versions.filter(|version| version.pre.is_empty()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn go_versions_are_parsed() {
        assert_eq!(number("go1.26.8"), Some((1, 26)));
        assert_eq!(number("go1.27rc1"), Some((1, 27)));
        assert_eq!(number("go1.26.8-X:nodwarf5"), Some((1, 26)));
        assert_eq!(number("devel"), None);
        assert_eq!(number(""), None);
    }

    #[test]
    fn releases_and_checksums_are_read_from_what_go_writes() {
        let line = format!("{MODULE} v3.5.0-alpha.0 v3.5.0 v3.5.10\n");
        assert_eq!(
            versions(&line),
            [Version::new(3, 5, 0), Version::new(3, 5, 10)]
        );
        let sums = format!("{MODULE} v3.7.4/go.mod h1:no=\n{MODULE} v3.7.4 h1:yes=\n");
        assert_eq!(listed_sum(&sums, "v3.7.4"), Some("h1:yes="));
        assert_eq!(listed_sum(&sums, "v3.7"), None);
    }

    #[test]
    fn a_failed_build_says_why_and_what_to_do() {
        let version = Version::new(3, 7, 4);
        let reason = |stderr: &str| match build_failure(&version, stderr) {
            SourceError::Fatal(error) => format!("nothing else is tried: {error}"),
            failure => failure.to_string(),
        };
        let compiler = reason("go: downloading a v1\n# a\nx.go:7:2: undefined: y\n");
        assert_eq!(compiler, "`go build` failed: # a / x.go:7:2: undefined: y");
        let old = reason("go: go.mod requires go >= 1.30 (running go 1.26.8; GOTOOLCHAIN=local)");
        assert!(old.contains("GOTOOLCHAIN=auto"), "{old}");
        let other = reason("verifying x@v1: checksum mismatch\n\tdownloaded: h1:a\n\tgo.sum: h1:b");
        assert!(
            other.starts_with("nothing else is tried: CHECKSUM MISMATCH"),
            "{other}"
        );
        assert!(other.contains("h1:a"), "{other}");
    }
}
