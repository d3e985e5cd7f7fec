//! Runs `apt-get` with a private state directory, cache and configuration.

use std::collections::BTreeSet;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

use crate::command::CommandError;
use crate::error::{IoContext, SourceError};
use crate::{InstallError, command};

const QUERY_TIMEOUT: Duration = Duration::from_secs(30);
const UPDATE_TIMEOUT: Duration = Duration::from_secs(180);
const DOWNLOAD_TIMEOUT: Duration = Duration::from_secs(300);

/// The keyring for all Debian releases, present if the package debian-archive-keyring is installed.
const DEBIAN_KEYRING: &str = "/usr/share/keyrings/debian-archive-keyring.gpg";

/// Suite names that an apt source may use in place of a codename.
const ALIASES: [&str; 4] = ["stable", "oldstable", "oldoldstable", "testing"];

pub(super) struct Apt {
    config: PathBuf,
}

/// Returns apt source entries for `suite` on this machine's mirrors of Debian `codename`. Empty if it has no such
/// mirror.
pub(super) fn sources(codename: &str, suite: &str) -> Result<String, CommandError> {
    let mut query = Command::new("apt-get");
    query
        .env("LC_ALL", "C")
        .args(["indextargets", "--no-release-info"])
        .args(["--format", "$(REPO_URI) $(RELEASE) $(SOURCESENTRY)"])
        .args(["Created-By: Packages", "Component: main"]);
    let listed = command::run_ok(&mut query, QUERY_TIMEOUT)?.stdout;
    Ok(entries_for_suite(&listed, codename, suite))
}

fn entries_for_suite(listed: &str, codename: &str, suite: &str) -> String {
    let entries = listed.lines().filter_map(|line| {
        let (mirror, rest) = line.split_once(' ')?;
        let (release, entry) = rest.split_once(' ').unwrap_or((rest, ""));
        let suite = target_suite(release, codename, suite)?;
        let usual = || {
            Path::new(DEBIAN_KEYRING)
                .is_file()
                .then(|| DEBIAN_KEYRING.to_owned())
        };
        let keys = entry_keyring(entry).or_else(usual);
        let keys = keys.map_or_else(String::new, |keys| format!("Signed-By: {keys}\n"));
        Some(format!(
            "Types: deb\nURIs: {mirror}\nSuites: {suite}\nComponents: main\n{keys}\n"
        ))
    });
    // apt lists each entry once per architecture, so remove duplicates.
    BTreeSet::from_iter(entries).into_iter().collect()
}

/// Returns the `Signed-By` keyring of the source entry at `file:number`. A mirror may use its own keys.
fn entry_keyring(entry: &str) -> Option<String> {
    let (file, number) = entry.rsplit_once(':')?;
    let text = fs::read_to_string(file).ok()?;
    // The number counts lines in a `.list` file, and paragraphs in other files.
    let only = number
        .parse::<usize>()
        .ok()
        .filter(|_| file.ends_with(".list"));
    let mut lines = text
        .lines()
        .zip(1..)
        .filter(|(_, at)| only.is_none_or(|only| only == *at))
        .filter(|(line, _)| !line.trim_start().starts_with('#'));
    lines.find_map(|(line, _)| {
        let at = line.to_ascii_lowercase().find("signed-by")? + "signed-by".len();
        let value = line[at..].trim_start_matches([':', '=', ' ']);
        let path = value.split([' ', ']', ',']).next()?;
        path.starts_with('/').then(|| path.to_owned())
    })
}

fn target_suite(listed: &str, codename: &str, suite: &str) -> Option<String> {
    let (release, pocket) = listed.split_once('-').unwrap_or((listed, ""));
    if release != codename && !ALIASES.contains(&release) {
        return None;
    }
    match pocket {
        "" => Some(suite.to_owned()),
        "updates" | "security" => Some(format!("{suite}-{pocket}")),
        _ => None,
    }
}

impl Apt {
    /// Sets up a private apt in `dir` with `entries` as its sources.
    ///
    /// Only the `Acquire` options (such as proxies and certificates) are copied from the system configuration,
    /// because its hooks run commands on the system's caches.
    pub(super) fn prepare(dir: &Path, entries: &str) -> Result<Self, SourceError> {
        let make = |name: &str| -> Result<PathBuf, InstallError> {
            let path = dir.join(name);
            fs::create_dir_all(&path).io_context("create", &path)?;
            Ok(path)
        };
        let lists = make("state/lists/partial")?;
        let state = lists.ancestors().nth(2).unwrap_or(dir);
        make("cache/archives/partial")?;
        let write = |name: &str, text: &str| -> Result<PathBuf, InstallError> {
            let path = dir.join(name);
            fs::write(&path, text).io_context("write", &path)?;
            Ok(path)
        };
        let status = write("state/status", "")?;
        let sources = write("private.sources", entries)?;
        let mut config = String::new();
        for (name, value) in [
            ("Dir::State", state),
            ("Dir::State::status", &status),
            ("Dir::Cache", &dir.join("cache")),
            ("Dir::Etc::sourcelist", &sources),
            ("Dir::Etc::sourceparts", Path::new("/dev/null")),
            ("Dir::Etc::preferencesparts", Path::new("/dev/null")),
            ("Dir::Etc::Main", Path::new("/dev/null")),
            ("Dir::Etc::Parts", Path::new("/dev/null")),
            ("APT::Sandbox::User", Path::new("root")),
            ("Acquire::Languages", Path::new("none")),
            ("Acquire::http::Timeout", Path::new("15")),
            ("Acquire::https::Timeout", Path::new("15")),
            ("Acquire::Retries", Path::new("1")),
        ] {
            config += &format!("{name} \"{}\";\n", value.display());
        }
        config += &acquire_options()?;
        Ok(Self {
            config: write("apt.conf", &config)?,
        })
    }

    pub(super) fn update(&self) -> Result<(), CommandError> {
        let mut update = self.command("apt-get");
        update.args(["-q", "update"]);
        command::run_ok(&mut update, UPDATE_TIMEOUT).map(drop)
    }

    pub(super) fn versions(&self, package: &str) -> Result<Vec<String>, CommandError> {
        let mut madison = self.command("apt-cache");
        madison.args(["madison", package]);
        let output = command::run_ok(&mut madison, QUERY_TIMEOUT)?.stdout;
        let mut versions: Vec<String> = output
            .lines()
            .filter_map(|line| Some(line.split('|').nth(1)?.trim().to_owned()))
            .collect();
        versions.dedup();
        Ok(versions)
    }

    /// Downloads one package into `into` and returns its path.
    pub(super) fn download(
        &self,
        package: &str,
        version: &str,
        into: &Path,
    ) -> Result<PathBuf, SourceError> {
        let mut download = self.command("apt-get");
        download
            .args(["-q", "download"])
            .arg(format!("{package}={version}"))
            .current_dir(into);
        command::run_ok(&mut download, DOWNLOAD_TIMEOUT)?;
        for entry in fs::read_dir(into).io_context("read", into)? {
            let path = entry.io_context("read", into)?.path();
            if path.extension().is_some_and(|extension| extension == "deb") {
                return Ok(path);
            }
        }
        Err(SourceError::Next(format!(
            "apt-get did not download {package} {version}"
        )))
    }

    fn command(&self, program: &str) -> Command {
        let mut command = Command::new(program);
        command.env("APT_CONFIG", &self.config).env("LC_ALL", "C");
        command
    }
}

/// Returns the system's `Acquire` options as configuration lines, except for extra index targets, which are not
/// needed here.
fn acquire_options() -> Result<String, CommandError> {
    let mut dump = Command::new("apt-config");
    dump.arg("dump").env("LC_ALL", "C");
    let dumped = command::run_ok(&mut dump, QUERY_TIMEOUT)?.stdout;
    Ok(dumped
        .lines()
        .filter(|line| {
            let name = line.to_ascii_lowercase();
            name.starts_with("acquire::")
                && !name.starts_with("acquire::indextargets")
                && !line.ends_with(" \"\";")
        })
        .flat_map(|line| [line, "\n"])
        .collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mirrors_move_to_the_next_release() {
        let listed = "\
http://mirror.example/debian/ bookworm
http://mirror.example/debian/ bookworm-backports
http://mirror.example/security/ stable-security
http://other.example/product/ nodistro
";
        let entries_for_suite = entries_for_suite(listed, "bookworm", "trixie");
        let has = |mirror: &str, suite: &str| {
            let entry = format!("URIs: http://mirror.example/{mirror}/\nSuites: {suite}\n");
            entries_for_suite.contains(&entry)
        };
        assert!(
            has("debian", "trixie") && has("security", "trixie-security"),
            "{entries_for_suite}"
        );
        assert_eq!(
            entries_for_suite.matches("URIs").count(),
            2,
            "{entries_for_suite}"
        );

        let dir = tempfile::tempdir().unwrap();
        let list = dir.path().join("own.list");
        let line =
            "deb [arch=amd64 signed-by=/keys/own.gpg] http://mirror.example/debian bookworm main";
        fs::write(&list, format!("# signed-by=/keys/old.gpg\n{line}\n")).unwrap();
        let listed = format!(
            "http://mirror.example/debian/ bookworm {}:2",
            list.display()
        );
        let own = super::entries_for_suite(&listed, "bookworm", "trixie");
        assert!(own.contains("Signed-By: /keys/own.gpg\n"), "{own}");
        assert_eq!(super::entries_for_suite("", "bookworm", "trixie"), "");
    }
}
