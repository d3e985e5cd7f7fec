//! Stores that are started by a user-supplied command.
//!
//! A command implies missing features by the placeholders that it does not use:
//!
//! * `{initial_cluster}`: `clusters` (unless the store file has `members`), `membership`, `learner`, `move-leader` and
//!   `peer-proxies`
//! * `{advertised_peer_url}`: `peer-proxies`
//! * `{cert_file}`: `tls`
//! * `{etcd_flags}`: `force-new-cluster`, `etcd-log` and `monitoring`
//!
//! `{etcd_flags}` expands to the flags of the `etcd` binary that the command names, or else to those of 3.5.16.
//!
//! A scenario is skipped if a missing feature is needed by its steps, its watches, a guarantee in its `tests`, requests
//! that it adds to its profile, or most of its traffic. Otherwise the plan lists the omitted requests as
//! `traffic.left_out`.

use std::path::{Path, PathBuf};

use crate::dialect::wording;
use crate::dialect::wording::Wordings;
use deploy::secrets;
use install::{FlagSet, InstallError};
use scenarios::plan::{StoreKind, StorePin};
use scenarios::stores::file::StoreFile;
use scenarios::stores::{Feature, Without};
use semver::Version;

use super::{SubjectError, deployed, embedded_release};
use crate::cluster::{ETCD_FLAGS, Program, Template};

pub(super) fn resolve(
    spec: &str,
    command: &str,
    lacks: &mut Without,
) -> Result<(StorePin, Program), SubjectError> {
    let wrapped = wrapped_etcd([command], Path::new(""))?;
    let flags = match &wrapped {
        Some(etcd) => etcd.flags_for(command),
        None => FlagSet::of_release(&embedded_release()),
    };
    let (name, arguments) = Template::with_flags(command, &flags)?;
    lacks.add(lacks_by_command(&arguments));
    let binary = deploy::find_program(&name, Path::new(""));
    let binary = binary.map_err(|error| SubjectError::Named(error.to_string()))?;
    let pin = StorePin {
        spec: spec.to_owned(),
        version: String::new(),
        sha256: install::sha256_of(&binary)?,
        kind: StoreKind::Command,
        wrapped_etcd: wrapped
            .iter()
            .map(|etcd| etcd.release.to_string())
            .collect(),
        ..StorePin::default()
    };
    let program = Program {
        binary,
        arguments,
        version: String::new(),
    };
    Ok((pin, program))
}

pub(super) struct WrappedEtcd {
    binary: PathBuf,
    pub(super) release: Version,
}

impl WrappedEtcd {
    /// The binary is probed only if the command passes it etcd's flags.
    pub(super) fn flags_for(&self, command: &str) -> FlagSet {
        if !command.contains(ETCD_FLAGS) {
            return FlagSet::of_release(&self.release);
        }
        FlagSet::of_binary(&self.binary, &self.release, false)
    }
}

/// The etcd binary that the store's commands run, or name by its path. Fails if it is too old.
pub(super) fn wrapped_etcd<'a>(
    commands: impl IntoIterator<Item = &'a str>,
    dir: &Path,
) -> Result<Option<WrappedEtcd>, InstallError> {
    let commands = commands.into_iter().filter_map(shlex::split);
    let words = commands.flat_map(|words| words.into_iter().enumerate());
    let names = words.filter(|(index, word)| *index == 0 || word.contains('/'));
    let mut files = names.filter_map(|(_, name)| deploy::find_program(&name, dir).ok());
    let etcd = files.find_map(|binary| {
        let release = install::release_among([binary.clone()])?;
        Some(WrappedEtcd { binary, release })
    });
    if let Some(etcd) = &etcd {
        install::check_supported(&etcd.release)?;
    }
    Ok(etcd)
}

pub(super) fn resolve_file(
    path: &str,
    lacks: &mut Without,
) -> Result<(StorePin, Program), SubjectError> {
    let wrong = |what: String| SubjectError::Named(format!("{path}: {what}"));
    let text = checker::history::limits::TOML
        .read_text(Path::new(path))
        .map_err(|error| wrong(error.to_string()))?;
    let file =
        StoreFile::parse(path, &text).map_err(|error| SubjectError::Named(error.to_string()))?;
    check_wordings(&file.errors).map_err(wrong)?;
    let named = Without::of_names(&file.without).map_err(wrong)?;
    lacks.merge(&named);
    if file.single {
        lacks.add(CLUSTER_FEATURES);
    }
    secrets::note_literal_passwords(&text);
    // A deployment's plan has no commands.
    let has_password = file
        .command
        .as_deref()
        .is_some_and(secrets::has_literal_password);
    if file.is_deployment() || has_password {
        return deployed::resolve(path, &file, lacks).map_err(|error| wrong(format!("{error:#}")));
    }
    let command = file.command.as_deref();
    let command = command.ok_or_else(|| wrong(deployed::NO_COMMAND.into()))?;
    // The plan stores the command itself, since the file may change before the plan is run again.
    let (mut pin, mut program) = resolve(&format!("cmd:{command}"), command, lacks)?;
    pin.version.clone_from(&file.version);
    (pin.file, pin.conforms, pin.errors) = (path.to_owned(), file.conforms, file.errors);
    program.version = file.version;
    Ok((pin, program))
}

fn check_wordings(wordings: &Wordings) -> Result<(), String> {
    for (pattern, message) in wordings {
        if !wording::is_specific(pattern) {
            return Err(format!(
                "[errors]: {pattern:?} identifies no error; write the store's message"
            ));
        }
        if wording::etcd_codes(message).is_empty() {
            return Err(format!(
                "[errors]: {message:?} is not a known error of etcd; write its whole message after the `=`, such as \
                 \"etcdserver: key not found\""
            ));
        }
    }
    Ok(())
}

/// The features that a single-member store lacks.
const CLUSTER_FEATURES: [Feature; 5] = [
    Feature::Clusters,
    Feature::Membership,
    Feature::Learner,
    Feature::MoveLeader,
    Feature::PeerProxies,
];

/// The features that a store cannot have because its command omits their placeholders.
pub(super) fn lacks_by_command(template: &Template) -> Vec<Feature> {
    let mut lacks = Vec::new();
    if !template.uses("initial_cluster") {
        lacks.extend(CLUSTER_FEATURES);
    }
    if !template.uses("advertised_peer_url") {
        lacks.push(Feature::PeerProxies);
    }
    if !template.takes_etcd_flags() {
        lacks.push(Feature::ForceNewCluster);
        lacks.push(Feature::EtcdLog);
        lacks.push(Feature::Monitoring);
    }
    if !template.uses("cert_file") {
        lacks.push(Feature::Tls);
    }
    lacks
}

#[cfg(test)]
mod tests {
    use super::*;

    fn lacks(command: &str) -> Without {
        let mut lacks = Without::default();
        resolve("cmd:x", command, &mut lacks).unwrap();
        lacks
    }

    #[test]
    fn missing_placeholders_imply_missing_features() {
        let alone = lacks("/bin/sh {data_dir} {client_port}");
        assert!(alone.lacks(Feature::Clusters) && alone.lacks(Feature::Tls));
        assert!(alone.lacks(Feature::ForceNewCluster));
        let several = lacks("sh {data_dir} {client_url} {peer_url} {initial_cluster} {cert_file}");
        assert!(several.lacks(Feature::PeerProxies) && !several.lacks(Feature::Clusters));
        assert_eq!(lacks("sh -c etcd {etcd_flags}"), Without::default());
    }

    #[test]
    fn a_wrapped_etcd_is_not_passed_flags_that_it_lacks() {
        use std::os::unix::fs::PermissionsExt as _;
        let dir = tempfile::tempdir().unwrap();
        let etcd = dir.path().join("etcd");
        let script = include_str!("../../../install/testdata/fake-etcd.sh")
            .replace("VERSION", "3.7.4")
            .replace("REJECTED", "--*max-snapshots=*");
        std::fs::write(&etcd, script).unwrap();
        std::fs::set_permissions(&etcd, std::fs::Permissions::from_mode(0o755)).unwrap();
        let file = dir.path().join("store.toml");
        for (wrapper, deployment) in [("", ""), ("nice", ""), ("", "env = { A = 'b' }")] {
            let command = format!("{wrapper} {} {{etcd_flags}}", etcd.display());
            std::fs::write(&file, format!("command = '{command}'\n{deployment}")).unwrap();
            let (_, program) =
                resolve_file(file.to_str().unwrap(), &mut Without::default()).unwrap();
            assert_eq!(
                program.arguments.flag_set().unwrap().missing(),
                ["--max-snapshots"]
            );
        }
    }

    #[test]
    fn store_file_sets_command_version_and_missing_features() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("food.toml");
        let file = |text: &str| {
            std::fs::write(&path, text).unwrap();
            let mut lacks = Without::default();
            resolve_file(path.to_str().unwrap(), &mut lacks).map(|(pin, _)| (pin, lacks))
        };
        let (pin, lacks) = file(
            "command = \"sh {etcd_flags}\"\nversion = \"1.2\"\nwithout = [\"auth\"]\nsingle = true\n",
        )
        .unwrap();
        assert_eq!(
            (pin.version.as_str(), pin.kind),
            ("1.2", StoreKind::Command)
        );
        assert_eq!(
            (pin.spec.as_str(), pin.sha256.len()),
            ("cmd:sh {etcd_flags}", 64)
        );
        assert!(lacks.lacks(Feature::Auth) && lacks.lacks(Feature::Clusters));
        assert!(!lacks.lacks(Feature::Lease));
        for (text, refusal) in [
            (
                "command = \"sh {etcd_flags}\"\nwithout = [\"all\"]\n",
                "unknown feature \"all\"",
            ),
            ("command = \"sh {etcd_flags}\"\nsingel = true\n", "singel"),
            (
                "command = \"nowhere {etcd_flags}\"\n",
                "no program \"nowhere\"",
            ),
            ("single = true\nversion =\u{a0}'1'", "a no-break space"),
            ("conforms = ['header']", "`headers`"),
            ("errors = { gone = 'not found' }", "not a known error"),
            (
                "errors = { '* *' = 'etcdserver: key not found' }",
                "identifies no error",
            ),
            ("command = \"sh {data}\"\n", "{data}"),
        ] {
            let error = file(text).unwrap_err();
            assert!(
                error.is_usage() && error.to_string().contains(refusal),
                "{error}"
            );
        }
    }
}
