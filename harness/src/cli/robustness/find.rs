//! Finds the reports in the results of etcd's robustness tests.
//!
//! A job writes each report to `TEST/TIME`, with a directory `client-N` for each client and `server-NAME` for each
//! member. Prow publishes them as `results.zip`. Only the clients' files are extracted from an archive. A path may
//! continue inside an archive, as in `results.zip/data/results/TEST`.
//!
//! Jepsen's `store` also has a directory `TEST/TIME` for each run. If a directory has no reports, those runs take their place.

use std::collections::BTreeSet;
use std::fs::File;
use std::io::{self, Read as _};
use std::path::{Component, Path, PathBuf};

use checker::history::archive::{Entry, EntryKind};
use checker::history::limits::DIRS_MAX;
use failpoints::process::Temporary;
use foreign::import::etcd_report::is_report;
use foreign::import::{OF_JEPSEN, of_jepsen};
use reports::quoted;
use runner::run::archive::{extract_chosen, has_archive_name};
use runner::system::usage::usage;
use tempfile::TempDir;

/// Files that mark a Jepsen run even if it has no history.
const JEPSEN_RESULTS: [&str; 3] = ["test.jepsen", "test.fressian", "results.edn"];

const ONLY_DIRECTORIES: &str = "has only empty directories, so there is nothing to check. etcd's robustness tests \
                                delete the reports of tests that pass: pass the results of a failed job, or a run directory";

pub(in crate::cli) struct Results {
    /// The archive or directory, as the user passed it.
    pub(super) source: PathBuf,
    extracted: Option<Temporary<TempDir>>,
    /// The reports' directories and `others`, relative to `source`. Never empty.
    pub(super) reports: BTreeSet<PathBuf>,
    /// The runs, histories and archives beside the reports. They are not checked, and so rule out a pass.
    pub(super) others: BTreeSet<PathBuf>,
    /// The reports that have members' files.
    with_members: BTreeSet<PathBuf>,
    jepsen_runs: BTreeSet<PathBuf>,
    /// Whether `reports` has Jepsen's runs.
    pub(super) is_jepsen: bool,
    /// The links to directories, below which nothing is searched.
    links: BTreeSet<PathBuf>,
    has_files: bool,
    has_dirs: bool,
}

impl Results {
    /// `None` if neither the directory nor one below it is a report or a Jepsen run.
    pub(in crate::cli) fn in_dir(dir: &Path) -> anyhow::Result<Option<Self>> {
        Self::new(dir).search()
    }

    /// The reports below the directory `inside` of an archive. `None` if the file is not an archive, or there are none.
    pub(in crate::cli) fn in_archive(path: &Path, inside: &Path) -> anyhow::Result<Option<Self>> {
        let mut results = Self::new(path);
        results.extracted = extract_chosen(path, |entry| {
            let parts = entry.name.components();
            let name: PathBuf = parts
                .filter(|part| matches!(part, Component::Normal(_)))
                .collect();
            // macOS adds a copy of the tree, with the files' attributes.
            if !name.starts_with(inside) || name.starts_with("__MACOSX") {
                return Ok(false);
            }
            results.has_dirs |= entry.kind == EntryKind::Directory;
            results.has_files |= entry.kind != EntryKind::Directory;
            match report_of_member_file(&name) {
                Some(report) if report.starts_with(inside) => {
                    _ = results.with_members.insert(report)
                }
                Some(_) => {}
                None => results.others.extend(other_input(&name)),
            }
            is_client_file(entry)
        })?;
        if results.extracted.is_none() {
            return Ok(None);
        }
        results.search()
    }

    fn new(source: &Path) -> Self {
        Self {
            source: source.to_owned(),
            extracted: None,
            reports: BTreeSet::new(),
            others: BTreeSet::new(),
            with_members: BTreeSet::new(),
            jepsen_runs: BTreeSet::new(),
            is_jepsen: false,
            links: BTreeSet::new(),
            has_files: false,
            has_dirs: false,
        }
    }

    fn search(mut self) -> anyhow::Result<Option<Self>> {
        let mut pending = vec![PathBuf::new()];
        for _ in 0..DIRS_MAX {
            let Some(relative) = pending.pop() else {
                break;
            };
            pending.extend(self.visit(relative)?);
        }
        if !pending.is_empty() {
            return Err(usage(format!(
                "{} has more than {DIRS_MAX} directories: pass a run directory, or the results of one job",
                self.source.display()
            )));
        }
        // A test that failed before its clients started has only members' files, and must not go unnoticed.
        self.reports.extend(self.with_members.iter().cloned());
        if self.reports.is_empty() && !self.jepsen_runs.is_empty() {
            self.list_jepsen_runs()?;
        }
        if self.reports.is_empty() {
            if self.has_files || !self.has_dirs || !self.links.is_empty() {
                return Ok(None);
            }
            // The callers name an archive.
            anyhow::ensure!(self.extracted.is_none(), "it {ONLY_DIRECTORIES}");
            return Err(usage(format!(
                "{} {ONLY_DIRECTORIES}",
                self.source.display()
            )));
        }
        self.others
            .retain(|other| !other.ancestors().any(|dir| self.reports.contains(dir)));
        self.reports.extend(self.others.iter().cloned());
        Ok(Some(self))
    }

    /// Lists each run once, although the links `latest` and `current` also lead to it.
    fn list_jepsen_runs(&mut self) -> io::Result<()> {
        self.is_jepsen = true;
        let mut targets = vec![self.source.canonicalize()?];
        for link in &self.links {
            let target = self.dir(link).canonicalize()?;
            if targets.iter().any(|listed| target.starts_with(listed)) {
                self.jepsen_runs.remove(link);
                self.others.retain(|other| !other.starts_with(link));
            } else if self.jepsen_runs.contains(link) {
                targets.push(target);
            } else {
                self.others.insert(link.clone());
            }
        }
        self.reports = std::mem::take(&mut self.jepsen_runs);
        Ok(())
    }

    /// Records a directory if it is a report. Otherwise returns its subdirectories, unless it is a link or a run.
    fn visit(&mut self, relative: PathBuf) -> anyhow::Result<Vec<PathBuf>> {
        let dir = self.dir(&relative);
        let entries = std::fs::read_dir(&dir)
            .map_err(|error| usage(format!("cannot read {}: {error}", dir.display())))?;
        let mut subdirs = Vec::new();
        for entry in entries {
            let entry = entry?;
            if entry.path().is_dir() {
                self.has_dirs = true;
                subdirs.push(relative.join(entry.file_name()));
            } else {
                // An archive's temporary directory has a lock file of its own.
                self.has_files |= self.extracted.is_none();
                self.others
                    .extend(other_input(&relative.join(entry.file_name())));
            }
        }
        let is_member = |subdir: &PathBuf| {
            let data = subdir.join("member");
            report_of_member_file(&data).is_some() && self.dir(&data).is_dir()
        };
        let has_members = subdirs.iter().any(is_member);
        let has_clients = is_report(&dir);
        let is_link = dir.is_symlink() && !relative.as_os_str().is_empty();
        if is_link {
            self.links.insert(relative.clone());
        }
        if of_jepsen(&dir).is_some() || JEPSEN_RESULTS.iter().any(|name| dir.join(name).is_file()) {
            self.jepsen_runs.insert(relative.clone());
            // Each key's history is a part of the run's.
            subdirs.retain(|subdir| !subdir.ends_with("independent"));
        }
        if has_members {
            self.with_members.insert(relative.clone());
        }
        if has_clients {
            self.reports.insert(relative);
        }
        if has_members || has_clients || is_link || dir.join("plan.toml").exists() {
            subdirs.clear();
        }
        Ok(subdirs)
    }

    /// What messages call each of `reports`.
    pub(super) fn noun(&self) -> &'static str {
        if self.is_jepsen {
            "Jepsen run"
        } else {
            "report"
        }
    }

    /// A report's directory on this machine.
    pub(super) fn dir(&self, report: &Path) -> PathBuf {
        let root = self
            .extracted
            .as_ref()
            .map_or(self.source.as_path(), |dir| dir.path());
        join(root, report)
    }

    /// The path by which messages and commands name a report.
    pub(super) fn name(&self, report: &Path) -> PathBuf {
        join(&self.source, report)
    }

    /// The command that compares a report's members. `None` if it does not have their files.
    pub(super) fn inspect_command(&self, report: &Path) -> Option<String> {
        if !self.with_members.contains(report) {
            return None;
        }
        let inspect = |dir: &Path| format!("gauntlet inspect {}/server-*", quote_path(dir));
        if self.extracted.is_none() {
            return Some(inspect(&self.name(report)));
        }
        let mut magic = [0; 2];
        File::open(&self.source).ok()?.read_exact(&mut magic).ok()?;
        let unpack = if magic == *b"PK" {
            "unzip -qn"
        } else {
            "tar --skip-old-files -xf"
        };
        Some(format!(
            "{unpack} {} && {}",
            quote_path(&self.source),
            inspect(report)
        ))
    }
}

/// Unlike [`Path::join`], adds no trailing slash for an empty path.
fn join(root: &Path, relative: &Path) -> PathBuf {
    if relative.as_os_str().is_empty() {
        root.to_owned()
    } else {
        root.join(relative)
    }
}

/// Quotes a path so that it is neither empty nor taken for a flag.
fn quote_path(path: &Path) -> String {
    match path.to_string_lossy().as_ref() {
        "" => ".".to_owned(),
        flag if flag.starts_with('-') => quoted(&format!("./{flag}")),
        path => quoted(path),
    }
}

/// The report that has a path `REPORT/server-NAME/member/…`.
fn report_of_member_file(path: &Path) -> Option<PathBuf> {
    let names: Vec<_> = path.iter().collect();
    let is_member = |pair: &[&std::ffi::OsStr]| {
        pair[0].as_encoded_bytes().starts_with(b"server-") && pair[1] == "member"
    };
    let depth = names.windows(2).position(is_member)?;
    Some(names[..depth].iter().collect())
}

/// The run, history or archive that a file stands for, if `gauntlet check` takes it.
fn other_input(file: &Path) -> Option<PathBuf> {
    let name = file.file_name()?.to_str()?;
    if name == "plan.toml" {
        return file.parent().map(Path::to_owned);
    }
    let plain = [".gz", ".xz", ".zst"]
        .iter()
        .find_map(|suffix| name.strip_suffix(suffix))
        .unwrap_or(name);
    (has_archive_name(Path::new(plain)) || OF_JEPSEN.contains(&plain)).then(|| file.to_owned())
}

/// Also chooses misnamed files, such as `watch.json.gz`, so that the reader rejects the report instead of missing them.
fn is_client_file(entry: &Entry<'_>) -> io::Result<bool> {
    let lowercase_name = |path: &Path| {
        path.file_name()
            .unwrap_or_default()
            .to_string_lossy()
            .to_lowercase()
    };
    let name = lowercase_name(&entry.name);
    let is_record = (name.starts_with("operations.json") || name.starts_with("watch.json"))
        && entry
            .name
            .parent()
            .is_some_and(|dir| lowercase_name(dir).starts_with("client"));
    if entry.kind == EntryKind::Link && (is_record || name.starts_with("client-")) {
        return Err(io::Error::other(format!(
            "{} is a link: unpack it and pass the directory",
            entry.name.display()
        )));
    }
    Ok(is_record && entry.kind == EntryKind::File)
}
