//! Installs etcd from the packages of this machine's Debian release or the next release.

mod apt;

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use failpoints::process::Temporary;
use semver::Version;

use self::apt::Apt;
use crate::cache::Staging;
use crate::error::{IoContext, SourceError};
use crate::{Installable, Source, command};

const UNPACK_TIMEOUT: Duration = Duration::from_secs(60);

/// Debian releases, oldest first, with the etcd version that each is known to ship.
static RELEASES: [(&str, Option<Version>); 5] = [
    ("bullseye", Some(Version::new(3, 3, 25))),
    ("bookworm", Some(Version::new(3, 4, 23))),
    ("trixie", Some(Version::new(3, 5, 16))),
    ("forky", None),
    ("duke", None),
];

pub(crate) fn fetch(
    version: &Version,
    staging: &Staging,
    progress: &mut dyn FnMut(&str),
) -> Result<String, SourceError> {
    let codename = codename().map_err(SourceError::Next)?;
    let mut reasons = Vec::new();
    for suite in likeliest_first(suites(&codename), version) {
        progress(&format!(
            "etcd {version}: reading the package lists of Debian {suite}"
        ));
        match fetch_from(&suite, &codename, version, staging, progress) {
            Err(SourceError::Fatal(error)) => return Err(error.into()),
            Err(failure) => reasons.push(format!("{suite}: {failure}")),
            outcome => return outcome,
        }
    }
    Err(SourceError::Next(reasons.join("; ")))
}

/// The etcd versions known to ship with this Debian release and the next.
pub(crate) fn installable() -> Vec<Installable> {
    let Ok(codename) = codename() else {
        return Vec::new();
    };
    suites(&codename)
        .into_iter()
        .filter_map(|suite| {
            Some(Installable {
                version: known_version(&suite)?,
                source: Source::Debian,
                from: format!("Debian {suite}'s package etcd-server"),
            })
        })
        .collect()
}

/// Returns the reason if Debian is known not to provide `version`. Does not use the network.
pub(crate) fn unavailable_reason(version: &Version) -> Option<String> {
    let suites = match codename() {
        Ok(codename) => suites(&codename),
        Err(reason) => return Some(reason),
    };
    let known: Vec<_> = suites
        .iter()
        .map(|suite| known_version(suite).zip(Some(suite)))
        .collect::<Option<_>>()?;
    let known_names = known
        .iter()
        .map(|(version, suite)| format!("{version} ({suite})"));
    let has = known.iter().any(|(known, _)| known == version);
    (!has).then(|| {
        format!(
            "it has etcd-server {}",
            known_names.collect::<Vec<_>>().join(" and ")
        )
    })
}

/// Queries apt for the etcd package of this machine's Debian release.
pub(crate) fn probe() -> Result<String, String> {
    let codename = codename()?;
    let dir = Temporary::create(tempfile::tempdir).map_err(|error| error.to_string())?;
    let apt = prepare(dir.path(), &codename, &codename).map_err(|failure| failure.to_string())?;
    let lists = apt.update();
    let offered = apt
        .versions("etcd-server")
        .map_err(|error| error.to_string())?;
    match lists {
        Err(error) if offered.is_empty() => Err(error.to_string()),
        _ if offered.is_empty() => Err(format!("{codename} has no etcd-server")),
        _ => Ok(format!("{codename} has etcd-server {}", offered.join(", "))),
    }
}

fn prepare(dir: &Path, codename: &str, suite: &str) -> Result<Apt, SourceError> {
    let entries = apt::sources(codename, suite)?;
    if entries.is_empty() {
        return Err(SourceError::Next(format!(
            "this machine's apt sources name no mirror that has Debian {codename}"
        )));
    }
    Apt::prepare(dir, &entries)
}

fn fetch_from(
    suite: &str,
    codename: &str,
    version: &Version,
    staging: &Staging,
    progress: &mut dyn FnMut(&str),
) -> Result<String, SourceError> {
    let scratch = staging.scratch().join(suite);
    fs::create_dir_all(&scratch).io_context("create", &scratch)?;
    let apt = prepare(&scratch, codename, suite)?;
    let lists = apt.update();
    let offered = apt.versions("etcd-server")?;
    let Some(server) = offered
        .iter()
        .find(|package| upstream(package) == version.to_string())
    else {
        return Err(match lists {
            Err(error) if offered.is_empty() => error.into(),
            _ if offered.is_empty() => SourceError::Next("it has no etcd-server".to_owned()),
            _ => SourceError::Next(format!("it has etcd-server {}", offered.join(", "))),
        });
    };
    let tree = staging.tree();
    progress(&format!(
        "etcd {version}: downloading etcd-server {server} of Debian {suite}"
    ));
    extract_program(&apt, &scratch, "etcd-server", server, "etcd", &tree)?;
    let client = apt.versions("etcd-client")?;
    match client
        .iter()
        .find(|package| upstream(package) == version.to_string())
    {
        Some(client) => extract_program(&apt, &scratch, "etcd-client", client, "etcdctl", &tree)?,
        None => progress(&format!(
            "etcd {version}: Debian {suite} has no matching etcdctl"
        )),
    }
    Ok(format!("Debian {suite}'s package etcd-server {server}"))
}

/// Downloads a package and extracts one program from it.
fn extract_program(
    apt: &Apt,
    scratch: &Path,
    package: &str,
    version: &str,
    program: &str,
    tree: &Path,
) -> Result<(), SourceError> {
    let into = scratch.join(package);
    fs::create_dir_all(&into).io_context("create", &into)?;
    let deb = apt.download(package, version, &into)?;
    let unpacked = into.join("unpacked");
    command::run_ok(
        Command::new("dpkg-deb").arg("-x").arg(deb).arg(&unpacked),
        UNPACK_TIMEOUT,
    )?;
    let binary = unpacked.join("usr/bin").join(program);
    if !binary.is_file() {
        return Err(SourceError::Next(format!(
            "{package} {version} has no /usr/bin/{program}"
        )));
    }
    fs::rename(&binary, tree.join(program)).io_context("move", binary)?;
    Ok(())
}

fn codename() -> Result<String, String> {
    let text = fs::read_to_string("/etc/os-release")
        .map_err(|error| format!("this is not a Debian machine (/etc/os-release: {error})"))?;
    codename_in(&text)
}

fn codename_in(os_release: &str) -> Result<String, String> {
    let field = |name: &str| {
        let value = os_release
            .lines()
            .find_map(|line| line.strip_prefix(name)?.strip_prefix('='));
        value.map_or("", |value| value.trim().trim_matches('"'))
    };
    match (field("ID"), field("VERSION_CODENAME")) {
        ("debian", "") => Err("/etc/os-release does not state the Debian codename".to_owned()),
        ("debian", codename) => Ok(codename.to_owned()),
        ("", _) => Err("this is not a Debian machine".to_owned()),
        (other, _) => Err(format!("this is not a Debian machine but `{other}`")),
    }
}

/// The codenames of the given Debian release and, if known, of the next release.
fn suites(codename: &str) -> Vec<String> {
    let at = RELEASES.iter().position(|(name, _)| *name == codename);
    let next = at.and_then(|at| RELEASES.get(at + 1));
    std::iter::once(codename.to_owned())
        .chain(next.map(|(name, _)| (*name).to_owned()))
        .collect()
}

fn likeliest_first(mut suites: Vec<String>, version: &Version) -> Vec<String> {
    suites.sort_by_key(|suite| known_version(suite).as_ref() != Some(version));
    suites
}

fn known_version(suite: &str) -> Option<Version> {
    let (_, version) = RELEASES.iter().find(|(name, _)| *name == suite)?;
    version.clone()
}

/// The upstream part of a package's version: `3.5.16` of `1:3.5.16+ds-4+b1`.
fn upstream(package_version: &str) -> &str {
    let no_epoch = package_version
        .split_once(':')
        .map_or(package_version, |(_, rest)| rest);
    let no_revision = no_epoch.rsplit_once('-').map_or(no_epoch, |(rest, _)| rest);
    no_revision.split(['+', '~']).next().unwrap_or(no_revision)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn upstream_versions_are_cut_out_of_package_versions() {
        for (package, expected) in [
            ("3.4.23-4+b4", "3.4.23"),
            ("3.5.16-4", "3.5.16"),
            ("1:3.5.16+ds1-4", "3.5.16"),
            ("3.6.0~rc.1-1", "3.6.0"),
            ("3.5.1", "3.5.1"),
        ] {
            assert_eq!(upstream(package), expected);
        }
    }

    #[test]
    fn suite_most_likely_to_have_the_version_is_tried_first() {
        assert_eq!(suites("bookworm"), ["bookworm", "trixie"]);
        assert_eq!(suites("trixie"), ["trixie", "forky"]);
        assert_eq!(suites("unheard-of"), ["unheard-of"]);
        let order = likeliest_first(suites("bookworm"), &Version::new(3, 5, 16));
        assert_eq!(order, ["trixie", "bookworm"]);
    }

    #[test]
    fn non_debian_systems_are_rejected_by_name() {
        let debian = "PRETTY_NAME=\"Debian\"\nVERSION_CODENAME=bookworm\nID=debian\n";
        assert_eq!(codename_in(debian), Ok("bookworm".to_owned()));
        let other = codename_in("ID=\"fedora\"\nVERSION_ID=42\n").unwrap_err();
        assert!(other.contains("fedora"), "{other}");
    }
}
