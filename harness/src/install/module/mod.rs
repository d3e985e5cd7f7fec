//! etcd's own Go module, built here.
//!
//! `go install` refuses it, since its `go.mod` has replace directives. A module of ours that requires
//! it and calls its main function builds the same server, of the dependencies that etcd asks for.

mod coverage;

use std::fs;
use std::io::ErrorKind;
use std::path::Path;
use std::process::Command;
use std::sync::OnceLock;
use std::time::Duration;

use semver::{BuildMetadata, Version};

use super::cache::Staging;
use super::command::{self, CommandError, tail};
use super::error::{Doing, Failure};
use super::{InstallError, Installable, Source, names};

pub use coverage::{Block, coverage_tool, reached};

const MODULE: &str = "go.etcd.io/etcd/server/v3";
/// The first release that is such a module.
const FIRST: Version = Version::new(3, 5, 0);
/// From this one on Go leaves out what nobody needs of the dependencies, and raises the line itself to
/// etcd's own.
const GO_LINE: &str = "go 1.17";
/// The first Go that knows toolchains, and fetches a newer one where it is allowed to.
const OLDEST_GO: (u32, u32) = (1, 21);

const ANSWER_WITHIN: Duration = Duration::from_secs(5);
/// Two cores took 72 s for a first server, and two minutes for one with the race detector.
const BUILD_WITHIN: Duration = Duration::from_secs(20 * 60);

pub(super) fn fetch(
    version: &Version,
    staging: &Staging,
    progress: &mut dyn FnMut(&str),
) -> Result<String, Failure> {
    let dir = staging.scratch();
    let found = toolchain(&dir).map_err(Failure::Next)?;
    progress(&format!(
        "etcd {version}: building {MODULE} with {found}, which takes half a minute or more"
    ));
    let write = |name: &str, text: &str| {
        let path = dir.join(name);
        fs::write(&path, text).doing("write", path)
    };
    let release = format!("v{}", names::plain(version));
    let module = format!("module gauntlet/etcd\n\n{GO_LINE}\n\nrequire {MODULE} {release}\n");
    write("go.mod", &module)?;
    write("main.go", include_str!("main.go"))?;
    if version.build.as_str() == "cover" {
        write("coverage.go", include_str!("coverage.go"))?;
    }
    let temporary = dir.join("tmp");
    fs::create_dir(&temporary).doing("create", &temporary)?;

    let mut build = go(&dir);
    build
        .args(["build", "-mod=mod", "-trimpath", "-buildvcs=false"])
        .arg("-ldflags=-s -w")
        .args(flags(&version.build))
        .arg("-o")
        .arg(staging.tree().join("etcd"))
        .env("GOTMPDIR", &temporary)
        .env("CGO_ENABLED", cgo(&version.build));
    command::run_bound(&build, BUILD_WITHIN).map_err(|error| match error {
        CommandError::Failed { stderr, .. } => failed(version, &stderr),
        error => error.into(),
    })?;
    let path = dir.join("go.sum");
    let sums = fs::read_to_string(&path).doing("read", path)?;
    let sum = listed_sum(&sums, &release).unwrap_or("no checksum");
    // The one that Go chose for this release.
    let used = toolchain(&dir).map_err(Failure::Next)?;
    Ok(format!(
        "Go module {MODULE}@{release} ({sum}), built with {used}"
    ))
}

/// Why it cannot have a version, as far as that is known without asking.
pub(super) fn lacks(version: &Version) -> Option<String> {
    (*version < FIRST).then(|| "etcd is such a module since 3.5.0".to_owned())
}

/// The versions that Go lists, asked once.
pub(super) fn installable() -> Result<Vec<Installable>, String> {
    static LISTED: OnceLock<Result<Vec<Version>, String>> = OnceLock::new();
    let versions = LISTED.get_or_init(listed).clone()?.into_iter();
    let installable = versions.map(|version| Installable {
        version,
        source: Source::Module,
        from: format!("Go module {MODULE}"),
    });
    Ok(installable.collect())
}

/// Asks for Go, and for its list.
pub(super) fn probe() -> Result<String, String> {
    let go = toolchain(Path::new("."))?;
    let listed = installable()?;
    let (first, last) = (listed.first(), listed.last());
    let (Some(first), Some(last)) = (first, last) else {
        return Err(format!("{go} lists no release of {MODULE}"));
    };
    let (count, first, last) = (listed.len(), &first.version, &last.version);
    Ok(format!("{go} lists {count} releases, {first} to {last}"))
}

/// The Go that builds what lies in `dir`, as `go1.26.8`.
pub(super) fn toolchain(dir: &Path) -> Result<String, String> {
    const WANTED: &str = "install Go 1.21 or newer";
    let mut ask = go(dir);
    ask.args(["env", "GOVERSION"]);
    let answer = command::run_ok(&mut ask, ANSWER_WITHIN).map_err(|error| match error {
        CommandError::NotStarted { source, .. } if source.kind() == ErrorKind::NotFound => {
            format!("there is no `go` in PATH: {WANTED}")
        }
        error => error.to_string(),
    })?;
    let stated = answer.stdout.trim();
    match number(stated) {
        Some(number) if number >= OLDEST_GO => Ok(stated.to_owned()),
        Some(_) => Err(format!("{stated} is too old: {WANTED}")),
        None => Err(format!("`go env GOVERSION` says {stated:?}: {WANTED}")),
    }
}

/// `(1, 26)` of `go1.26.8`.
fn number(stated: &str) -> Option<(u32, u32)> {
    let mut parts = stated.strip_prefix("go")?.split('.');
    let major = parts.next()?.parse().ok()?;
    let minor = parts.next()?;
    let digits = minor.find(|char: char| !char.is_ascii_digit());
    Some((major, minor[..digits.unwrap_or(minor.len())].parse().ok()?))
}

fn go(dir: &Path) -> Command {
    alone("go", dir)
}

/// A command whose Go no workspace around `dir` has a say in.
fn alone(program: &str, dir: &Path) -> Command {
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

/// What a failed build says, without the list of downloads before it.
fn failed(version: &Version, stderr: &str) -> Failure {
    let go_lines = stderr
        .lines()
        .filter(|line| !line.starts_with("go: downloading "));
    let reason = tail(&go_lines.collect::<Vec<_>>().join("\n"));
    if stderr.contains("checksum mismatch") {
        return Failure::Fatal(InstallError::ModuleMismatch {
            version: version.clone(),
            reason,
        });
    }
    let next = match stderr.contains("GOTOOLCHAIN=local") {
        true => ". Install that Go, or let this one fetch it: GOTOOLCHAIN=auto",
        false => "",
    };
    Failure::Next(format!("`go build` failed{reason}{next}"))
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
    let nowhere = tempfile::tempdir().map_err(|error| error.to_string())?;
    toolchain(nowhere.path())?;
    let mut list = go(nowhere.path());
    list.args(["list", "-m", "-versions", MODULE]);
    let answer = command::run_ok(&mut list, ANSWER_WITHIN).map_err(|error| error.to_string())?;
    Ok(versions(&answer.stdout))
}

/// The releases of a line `MODULE v3.5.0-alpha.0 v3.5.0 …`.
fn versions(line: &str) -> Vec<Version> {
    let words = line.split_whitespace().skip(1);
    let versions = words.filter_map(|word| Version::parse(word.strip_prefix('v')?).ok());
    versions.filter(|version| version.pre.is_empty()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn numbers_of_go_are_read() {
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
        let reason = |stderr: &str| match failed(&version, stderr) {
            Failure::Fatal(error) => format!("nothing else is tried: {error}"),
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
