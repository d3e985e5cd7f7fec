//! The store that is probed, and the TOML file that describes it (its store file).
//!
//! If the target is itself a store file, its `without` and `[errors]` are kept, as are the user's comments, and its
//! `conforms` is tested again. `--write` overwrites only a file that still starts with the generated header.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use checker::verdict::Exit;
use failpoints::process::Temporary;
use install::{InstallError, output_of};
use runner::campaign::exit_code::store_error;
use runner::campaign::resolve;
use runner::subject::{self, EMBEDDED, Subject, SubjectError};
use runner::system::usage::usage;
use scenarios::plan::StoreKind;
use scenarios::stores::Feature;
use toml_edit::{Array, DocumentMut, Item, Value};

use crate::doctor::discover::{discover_arguments, module_version, stated_version};
use crate::doctor::table::{Conformance, Row, Table};

/// The first line of a generated `cmd-file:` store file. [`runner::system::output`] recognises the file by it.
const HEADER: &str =
    "# Written by `gauntlet doctor`. Remove this line to keep it from replacing the file.";

/// Starts each further comment that `doctor` writes, and replaces when it runs again.
const NOTE: &str = "#>";

const COMMAND_ADVICE: &str = "pass the command that starts one member, with placeholders for its address and directory, for example\n  \
    --store 'cmd:PROGRAM --listen {client_host}:{client_port} --data {data_dir}'\n\
    docs/stores.md lists the placeholders, and describes store files for environment variables and databases";

/// Features that scenarios enable through etcd's flags. No request can probe them.
const NEED_ETCD_FLAGS: [Feature; 6] = [
    Feature::Jwt,
    Feature::LeaseCheckpoints,
    Feature::CertificateUsers,
    Feature::CorruptionChecks,
    Feature::CompactionChecks,
    Feature::AutoCompaction,
];

/// A store file with these keys replaced, and without the notes of an earlier `doctor`. The user's comments stay.
fn with_declarations(file: &str, declared: &toml::Table) -> anyhow::Result<String> {
    let is_own = |line: &&str| line.trim_end() == HEADER || line.starts_with(NOTE);
    let kept: String = file
        .split_inclusive('\n')
        .filter(|line| !is_own(line))
        .collect();
    let old: toml::Table = kept.parse()?;
    let mut document: DocumentMut = kept.parse()?;
    let new: DocumentMut = toml::to_string_pretty(declared)?.parse()?;
    for (key, item) in new
        .iter()
        .filter(|(key, _)| old.get(*key) != declared.get(*key))
    {
        if let Some(own) = document.get_mut(key).and_then(Item::as_array_mut)
            && let Some(names) = item.as_array()
        {
            set_names(own, names);
            continue;
        }
        match (
            document.get_mut(key).and_then(Item::as_table_like_mut),
            item.as_table(),
        ) {
            (Some(own), Some(entries)) => {
                for (name, value) in entries
                    .iter()
                    .filter(|(name, _)| old[key].get(name) != declared[key].get(name))
                {
                    *own.entry(name).or_insert(Item::None) = value.clone();
                }
            }
            _ => document[key] = item.clone(),
        }
    }
    Ok(document.to_string())
}

/// Gives an array these names, and leaves those that it has where they are, with their comments.
fn set_names(own: &mut Array, names: &Array) {
    let has = |array: &Array, name: &Value| array.iter().any(|own| own.as_str() == name.as_str());
    own.retain(|name| has(names, name));
    for name in names.iter().filter_map(Value::as_str) {
        if !has(own, &name.into()) {
            own.push(name);
        }
    }
}

/// A store, with the TOML settings that describe how to start it.
pub(crate) struct Target {
    subject: Subject,
    settings: toml::Table,
    /// The TOML file that `settings` were read from.
    source: Option<PathBuf>,
    /// Whether the command was derived from the program's help.
    is_derived: bool,
}

impl Target {
    /// Resolves a `--store` value. Unlike in other commands, it may name a program that is not etcd.
    pub(crate) fn resolve(spec: &str) -> anyhow::Result<Self> {
        let is_program = spec != EMBEDDED
            && !["etcd@", "cmd:", "cmd-file:"]
                .iter()
                .any(|prefix| spec.starts_with(prefix));
        let Some(binary) = deploy::find_program(spec, Path::new(""))
            .ok()
            .filter(|_| is_program)
        else {
            return Self::of_subject(spec, resolve(spec, &[])?);
        };
        let path = binary.to_str().context("the program's path is not UTF-8")?;
        // A name in PATH keeps the generated TOML file portable.
        let program = if spec.contains('/') { path } else { spec };
        match subject::resolve(path, &[], &mut |_| {}) {
            Ok(subject) => Self::of_subject(spec, subject),
            Err(SubjectError::Install(InstallError::NotEtcd { .. }) | SubjectError::Named(_)) => {
                Self::of_program(program, &binary)
            }
            Err(error) if error.is_crash() => Self::of_program(program, &binary)
                .map_err(|_| store_error(Exit::Violated, error.to_string())),
            Err(error) => Err(usage(format!("--store: {error}"))),
        }
    }

    fn of_subject(spec: &str, subject: Subject) -> anyhow::Result<Self> {
        let source = spec.strip_prefix("cmd-file:").map(PathBuf::from);
        let binary = &subject.program.binary;
        let mut settings = toml::Table::new();
        let mut set = |key: &str, value: String| settings.insert(key.to_owned(), value.into());
        if let Some(path) = &source {
            settings = checker::history::limits::TOML.read_text(path)?.parse()?;
        } else if let Some(command) = spec.strip_prefix("cmd:") {
            set("command", command.to_owned());
            if let Some(version) = module_version(binary) {
                set("version", version.to_string());
            }
        } else {
            let program = shlex::try_quote(&binary.to_string_lossy())?.into_owned();
            if subject.pin.kind == StoreKind::Embedded {
                set("command", format!("{program} store {{etcd_flags}}"));
            } else {
                set("command", format!("{program} {{etcd_flags}}"));
                set("name", "etcd".to_owned());
                set("version", subject.pin.version.clone());
            }
        }
        Ok(Self {
            subject,
            settings,
            source,
            is_derived: false,
        })
    }

    /// Derives the store's start command from the help of `binary`. `program` is its name in the generated TOML file.
    fn of_program(program: &str, binary: &Path) -> anyhow::Result<Self> {
        let run_error = RefCell::new(None);
        let help = |subcommand: &[&str]| {
            let output = output_of(binary, &[subcommand, &["--help"]].concat());
            output.map_err(|error| run_error.replace(Some(error))).ok()
        };
        let arguments = discover_arguments(help).ok_or_else(|| {
            let problem = run_error
                .take()
                .map_or("shows no flag for a listen address".to_owned(), |error| {
                    format!("failed: {error}")
                });
            usage(format!(
                "--store: {program} is not etcd, and its --help {problem}; {COMMAND_ADVICE}"
            ))
        })?;
        let command = format!("{} {}", shlex::try_quote(program)?, arguments.join(" "));
        let mut settings = toml::Table::new();
        if !command.contains("{data_dir}") {
            // The members of a deployment run in their data directories if they have no flag for it.
            let name = binary.file_name().unwrap_or_default().to_string_lossy();
            settings.insert("name".to_owned(), name.into_owned().into());
        }
        settings.insert("command".to_owned(), command.into());
        let stated = output_of(binary, &["--version"]).ok();
        if let Some(version) = stated
            .and_then(|output| stated_version(&output))
            .or_else(|| module_version(binary))
        {
            settings.insert("version".to_owned(), version.to_string().into());
        }
        let file = Temporary::create(tempfile::NamedTempFile::new)?;
        std::fs::write(file.path(), settings.to_string())?;
        Ok(Self {
            subject: resolve(&format!("cmd-file:{}", file.path().display()), &[])?,
            settings,
            source: None,
            is_derived: true,
        })
    }

    pub(crate) fn subject(&self) -> &Subject {
        &self.subject
    }

    fn setting(&self, key: &str) -> Option<&str> {
        self.settings.get(key)?.as_str()
    }

    pub(crate) fn display_name(&self) -> String {
        let pin = &self.subject.pin;
        let name = match pin.kind {
            StoreKind::Embedded => return pin.describe(),
            StoreKind::Etcd => "etcd".to_owned(),
            StoreKind::Command => pin.program().unwrap_or_default(),
        };
        let version = self.setting("version").unwrap_or_default();
        format!("{name} {version}").trim_end().to_owned()
    }

    pub(crate) fn derived_command(&self) -> Option<&str> {
        self.setting("command").filter(|_| self.is_derived)
    }

    /// The features that are missing whatever the probes show. Those that a `cmd-file:` store file declares are kept,
    /// because a probe cannot refute a difference that appears only after a fault.
    pub(crate) fn known_missing(&self) -> BTreeSet<Feature> {
        let declared = self.settings.get("without").and_then(toml::Value::as_array);
        let names = declared
            .into_iter()
            .flatten()
            .filter_map(toml::Value::as_str);
        let mut missing = BTreeSet::from_iter(names.filter_map(|name| name.trim().parse().ok()));
        match self.subject.pin.kind {
            StoreKind::Etcd => {}
            StoreKind::Embedded => {
                missing.extend(
                    Feature::ALL
                        .iter()
                        .filter(|feature| self.subject.without.lacks(**feature)),
                );
            }
            StoreKind::Command => {
                missing.insert(Feature::Downgrade);
                if !self.subject.program.arguments.takes_etcd_flags() {
                    missing.extend(NEED_ETCD_FLAGS);
                }
            }
        }
        missing
    }

    /// The error for a store that did not start.
    pub(crate) fn start_error(&self, cause: &str) -> anyhow::Error {
        match self.derived_command() {
            Some(command) => usage(format!(
                "--store: the store did not start with the command that was derived from its help:\n  {command}\n\
                 {cause}\nInstead, {COMMAND_ADVICE}"
            )),
            None if self.subject.pin.kind == StoreKind::Command => usage(format!(
                "--store: the store did not start: {cause}\nIts command must stay in the foreground, and serve etcd's gRPC API \
                 without TLS on {{client_host}}:{{client_port}}; see docs/stores.md"
            )),
            None => store_error(
                Exit::Inconclusive,
                format!("the store did not start: {cause}"),
            ),
        }
    }

    /// Fails if the settings would not work in a TOML file at `path`, because they refer to the directory of the file
    /// that they were read from.
    pub(crate) fn check_destination(&self, path: &Path) -> anyhow::Result<()> {
        let Some(source) = &self.source else {
            return Ok(());
        };
        let dir_of = |file: &Path| {
            std::path::absolute(file)
                .ok()?
                .parent()?
                .canonicalize()
                .ok()
        };
        let has_hooks = ["setup", "teardown", "service", "remote"]
            .iter()
            .any(|key| self.settings.contains_key(*key));
        let words = self
            .setting("command")
            .and_then(shlex::split)
            .unwrap_or_default();
        let has_relative_program = words
            .first()
            .is_some_and(|program| program.contains('/') && !program.starts_with('/'));
        let uses_dir =
            has_hooks || has_relative_program || self.settings.to_string().contains("{store_dir}");
        if uses_dir && dir_of(source) != dir_of(path) {
            return Err(usage(format!(
                "--write {}: the commands in {} depend on the directory that contains it; write the new file to that directory",
                path.display(),
                source.display()
            )));
        }
        Ok(())
    }

    /// The TOML text of a store file that starts this store and has the table's declarations.
    pub(crate) fn store_file(&self, table: &Table) -> anyhow::Result<String> {
        let mut text = format!("{HEADER}\n");
        for line in table.summary() {
            writeln!(text, "{NOTE} {line}")?;
        }
        let is_noted = |row: &&Row| {
            !matches!(row.result, Conformance::Same | Conformance::Rejected)
                || row.needed_by_kubernetes && row.result != Conformance::Same
        };
        for row in table.rows.iter().filter(is_noted) {
            writeln!(text, "{NOTE}   {}: {}", row.name, row.detail)?;
        }
        let (conforming, others): (Vec<_>, Vec<_>) =
            table.areas.iter().partition(|row| row.conforms);
        for row in others {
            writeln!(
                text,
                "{NOTE} Details of {} are {}",
                row.name(),
                row.describe()
            )?;
        }
        let mut declared = toml::Table::new();
        let areas = Vec::from_iter(conforming.iter().map(|row| row.name()));
        declared.insert("conforms".to_owned(), areas.into());
        if !table.errors.is_empty() {
            declared.insert("errors".to_owned(), table.errors.clone().into());
        }
        let names = Vec::from_iter(table.without.iter().map(|feature| feature.name()));
        declared.insert("without".to_owned(), names.into());
        let old = match &self.source {
            Some(path) => checker::history::limits::TOML.read_text(path)?,
            None => toml::to_string_pretty(&self.settings)?,
        };
        Ok(text + &with_declarations(&old, &declared)?)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_store_file_keeps_the_users_comments() {
        let old = format!(
            "{HEADER}\n{NOTE} outdated\n# my store\ncommand = 'x' # why\n# tried in May\nwithout = [\n'a', # inside\n] # after\n[errors]\n# seen once\nboom = 'unknown'\n"
        );
        let declared =
            "without = ['a', 'b']\nconforms = []\nerrors = { boom = 'unknown', new = 'unknown' }";
        let declared: toml::Table = declared.parse().unwrap();
        let new = with_declarations(&old, &declared).unwrap();
        for comment in [
            "# my store",
            "# why",
            "# tried in May",
            "# inside",
            "# after",
            "# seen once",
        ] {
            assert!(new.contains(comment), "{new}");
        }
        assert!(!new.contains("outdated") && !new.contains(HEADER), "{new}");
        let mut expected = declared;
        expected.insert("command".into(), "x".into());
        assert_eq!(new.parse::<toml::Table>().unwrap(), expected);
    }
}
