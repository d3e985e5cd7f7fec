//! The store under test: its name, the program that its members run, and the etcd features it supports.
//!
//! `embedded` is the store built into this executable. `etcd@3.5.1` is a release, and anything with a `/` is the path
//! of an etcd binary ([`install`]). `cmd:` introduces the command of any other store, with placeholders for
//! values that the harness chooses. `cmd-file:` names a TOML file with such a command or a whole deployment.

mod commands;
mod deployed;
mod etcd_args;
mod fit;
#[cfg(test)]
pub(crate) mod fixture;
mod gates;
mod unknown;
mod variations;

pub use deploy::CLUSTER_WIDE;
use install::{self, FlagSet, InstallError, Spelling, Store};
use scenarios::plan::{Plan, StoreKind, StorePin};
use scenarios::stores::{Feature, Without, flags};
use semver::Version;

pub(crate) use self::deployed::fit_topology;
pub use self::deployed::running_cluster;
pub use self::fit::{SHRINK_LEFT_OUT, enable_assertions, fit_flags};
pub(crate) use self::gates::{gate_flags, gate_name};
pub use self::variations::{new_gates, variations};
use crate::cluster::{Program, Template, TemplateError, read_failpoints};

pub const EMBEDDED: &str = "embedded";

#[derive(Clone, Debug)]
pub struct Subject {
    pub pin: StorePin,
    pub program: Program,
    pub without: Without,
    /// The flags that a job passes to every member of every run.
    pub etcd_args: Vec<String>,
}

impl Subject {
    /// Returns false if the store is a binary of etcd that rejects this flag of a scenario.
    pub fn accepts(&self, flag: &str) -> bool {
        let flags = self.program.arguments.flag_set();
        flags.is_none_or(|flags| !matches!(flags.spell(flag), Spelling::Rejected(_)))
    }
}

#[derive(Debug, thiserror::Error)]
pub enum SubjectError {
    /// The name does not identify a usable store.
    #[error("{0}")]
    Named(String),
    #[error("{0}; see docs/stores.md")]
    Template(#[from] TemplateError),
    /// A release could not be installed, or the executable could not be read.
    #[error(transparent)]
    Install(#[from] InstallError),
}

impl SubjectError {
    /// Whether this is a usage error, such as an unknown store, rather than a failed installation.
    pub fn is_usage(&self) -> bool {
        match self {
            Self::Named(_) | Self::Template(_) => true,
            Self::Install(error) => error.is_usage(),
        }
    }

    /// Whether the machine did not let the store's binary state its version.
    pub(crate) fn is_machine_problem(&self) -> bool {
        matches!(self, Self::Install(InstallError::Machine { .. }))
    }

    /// Whether the store's binary crashed when it was asked for its version.
    pub fn is_crash(&self) -> bool {
        matches!(self, Self::Install(InstallError::Crashed { .. }))
    }
}

/// Resolves and pins a store, installing a release if necessary. `without` names features that the store lacks in
/// addition to those it is known to lack.
pub fn resolve(
    spec: &str,
    without: &[String],
    progress: &mut dyn FnMut(&str),
) -> Result<Subject, SubjectError> {
    let mut lacks = Without::of_names(without).map_err(SubjectError::Named)?;
    let (mut pin, program) = if spec == EMBEDDED {
        lacks.add([
            Feature::Downgrade,
            Feature::EtcdLog,
            Feature::Monitoring,
            Feature::Jwt,
            Feature::Locks,
            Feature::LeaseCheckpoints,
            Feature::CertificateUsers,
            Feature::CorruptionChecks,
            Feature::CompactionChecks,
            Feature::AutoCompaction,
            // Each watch response waits behind all large responses on its connection.
            Feature::FairConnections,
        ]);
        embedded()?
    } else if let Some(command) = spec.strip_prefix("cmd:") {
        commands::resolve(spec, command, &mut lacks)?
    } else if let Some(path) = spec.strip_prefix("cmd-file:") {
        commands::resolve_file(path, &mut lacks)?
    } else if spec.starts_with(StorePin::ENDPOINTS) {
        return Err(SubjectError::Named(
            "a running cluster is tested only by `gauntlet run --endpoints`; pass --store to use another store".into(),
        ));
    } else {
        let (pin, program, release) = etcd(spec, progress)?;
        lacks.merge(&Without::of_release(&release));
        (pin, program)
    };
    pin.without = lacks.names();
    Ok(Subject {
        pin,
        program,
        without: lacks,
        etcd_args: Vec::new(),
    })
}

fn embedded() -> Result<(StorePin, Program), SubjectError> {
    let executable = std::env::current_exe().map_err(|error| {
        SubjectError::Named(format!("cannot find gauntlet's own executable: {error}"))
    })?;
    let pin = StorePin {
        spec: EMBEDDED.into(),
        version: store::ETCD_VERSION.into(),
        sha256: install::own_sha256(&executable)?,
        kind: StoreKind::Embedded,
        points: true,
        ..StorePin::default()
    };
    let (_, arguments) = Template::parse("gauntlet store {etcd_flags}", &embedded_release())?;
    let program = Program {
        binary: executable,
        arguments,
        version: pin.version.clone(),
    };
    Ok((pin, program))
}

/// Returns an error message for each of the plan's flags that the embedded store does not support.
pub(crate) fn unknown_flags(plan: &Plan) -> Vec<String> {
    if plan.store.kind != StoreKind::Embedded {
        return Vec::new();
    }
    let flags = plan.cluster.all_flags();
    let unsupported = flags.filter(|flag| !embedded_takes(flag));
    unsupported
        .map(|flag| format!("the embedded store does not have {flag}"))
        .collect()
}

/// Whether the embedded store can run a plan with this flag: it either supports the flag or runs without it.
pub fn embedded_takes(flag: &str) -> bool {
    let called = flags::called(flag, &embedded_release());
    called.is_empty() || store::config::takes(&called)
}

/// The release of etcd that the embedded store behaves as.
fn embedded_release() -> Version {
    let version = store::ETCD_VERSION.parse();
    version.unwrap_or_else(|error| unreachable!("{}: {error}", store::ETCD_VERSION))
}

fn etcd(
    spec: &str,
    progress: &mut dyn FnMut(&str),
) -> Result<(StorePin, Program, Version), SubjectError> {
    let spec = &install::exact_spec(spec)?;
    let store = Store::parse(spec)?;
    let resolved = store.resolve(&install::Options::from_env()?, progress)?;
    let own_build = matches!(store, Store::Binary(_));
    let points = if own_build {
        install::has_gofail(&resolved.binary)?
    } else {
        resolved.version.build.as_str() == "gofail"
    };
    if let Err(error) = read_failpoints(&resolved.binary, points) {
        progress(&format!(
            "{spec}: cannot list its failpoints, so faults use its functions: {error:#}"
        ));
    }
    let flags = FlagSet::of_binary(&resolved.binary, &resolved.version, own_build);
    let pin = StorePin {
        spec: spec.to_owned(),
        version: resolved.version.to_string(),
        sha256: resolved.sha256,
        kind: StoreKind::Etcd,
        points,
        gates: flags.feature_gates().into_iter().collect(),
        is_wrapper: own_build && install::is_wrapper(&resolved.binary)?,
        ..StorePin::default()
    };
    let mut required = fit::REQUIRED_FLAGS.iter();
    if let Some(flag) = required.find(|flag| flags.missing().contains(flag)) {
        return Err(SubjectError::Named(format!(
            "{spec} does not accept {flag}, which every member needs; start it with 'cmd:COMMAND' (see docs/stores.md)"
        )));
    }
    let (_, arguments) = Template::with_flags("etcd {etcd_flags}", &flags)?;
    let program = Program {
        binary: resolved.binary,
        arguments,
        version: pin.version.clone(),
    };
    Ok((pin, program, resolved.version))
}
