//! Resolves two kinds of store under test: a deployment that a TOML file describes, and an already running cluster.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context as _, ensure};
use client::connect::ConnectOptions;
use deploy::{Deployment, RunningCluster, find_program};
use install::{FlagSet, InstallError, sha256_of};
use scenarios::plan::{Action, Clients, Network, Plan, Shape, StoreKind, StorePin};
use scenarios::stores::file::StoreFile;
use scenarios::stores::{Feature, Without};
use semver::Version;

use super::commands::{lacks_by_command, wrapped_etcd};
use super::{Subject, embedded_release};
use crate::cluster::environment::Topology;
use crate::cluster::{Program, Template, member_placeholders};
use crate::system::console::errln;
use crate::system::usage::usage;

pub(super) const NO_COMMAND: &str = "set `command`, or describe the members under [remote]";

/// Resolves a `cmd-file:` store file that describes a deployment. The plan names the file and pins its content, but
/// holds none of its commands.
pub(super) fn resolve(
    path: &str,
    file: &StoreFile,
    lacks: &mut Without,
) -> anyhow::Result<(StorePin, Program)> {
    let deployment = Arc::new(Deployment::new(
        Path::new(path),
        file,
        &member_placeholders(),
    )?);
    let release = etcd_release(file)?;
    let of_services = file.services.iter().map(|service| &service.command);
    let local_commands = file.command.iter().chain(of_services).map(String::as_str);
    let wrapped = wrapped_etcd(local_commands, &deployment.dir)?.map(|etcd| etcd.release);
    let flags = match wrapped_etcd(file.command.as_deref(), &deployment.dir)? {
        Some(etcd) => etcd.flags_for(file.command.as_deref().unwrap_or_default()),
        None => FlagSet::of_release(
            release
                .as_ref()
                .or(wrapped.as_ref())
                .unwrap_or(&embedded_release()),
        ),
    };
    let placeholders = [member_placeholders(), deployment.placeholders.clone()].concat();
    let parse = |command: &str| {
        let (name, arguments) = Template::split(command, &flags, &placeholders)?;
        anyhow::Ok(Program {
            binary: find_program(&name, &deployment.dir)?,
            arguments,
            version: file.version.clone(),
        })
    };
    let mut program = match &file.remote {
        Some(remote) => parse(&remote.start).context("[remote]: start")?,
        None => parse(file.command.as_deref().context(NO_COMMAND)?).context("command")?,
    };
    let services = file.services.iter().map(|service| {
        parse(&service.command).with_context(|| format!("service {:?}: command", service.name))
    });
    let topology = Topology::Deployed(deployment.clone(), services.collect::<Result<_, _>>()?);
    program.arguments = program.arguments.with_topology(topology);
    let command = &program.arguments;
    match &file.remote {
        Some(remote) => ensure!(
            remote.data_dir.is_some() || !command.uses("data_dir"),
            "[remote]: `start` needs a data directory; set `data_dir`"
        ),
        None => ensure!(
            command.uses("client_url") || command.uses("client_port"),
            "command: use {{client_url}} or {{client_port}}, because each member has its own"
        ),
    }
    lacks.add(missing_features(&deployment, command));
    if let Some(release) = &release {
        lacks.merge(&Without::of_release(release));
    }
    let program_name = program
        .binary
        .file_name()
        .unwrap_or_default()
        .to_string_lossy();
    let pin = StorePin {
        spec: format!("cmd-file:{path}"),
        wrapped_etcd: wrapped.iter().map(Version::to_string).collect(),
        conforms: file.conforms.clone(),
        errors: file.errors.clone(),
        version: file.version.clone(),
        sha256: combined_hash(Path::new(path), &program.binary)?,
        kind: release.map_or(StoreKind::Command, |_| StoreKind::Etcd),
        name: file
            .name
            .clone()
            .unwrap_or_else(|| program_name.into_owned()),
        ..StorePin::default()
    };
    Ok((pin, program))
}

/// The release, if the file says that the store is etcd.
fn etcd_release(file: &StoreFile) -> anyhow::Result<Option<Version>> {
    if file.name.as_deref() != Some("etcd") {
        return Ok(None);
    }
    let release = file.version.trim_start_matches('v').parse().ok();
    let release =
        release.context("version: must be an etcd release, such as \"3.7.4\", because the file sets name = \"etcd\"")?;
    install::check_supported(&release)?;
    Ok(Some(release))
}

/// A hash that identifies a deployment: half of its TOML file's SHA-256, followed by half of its program's.
fn combined_hash(file: &Path, program: &Path) -> anyhow::Result<String> {
    let (of_file, of_program) = (sha256_of(file)?, sha256_of(program)?);
    Ok(format!("{of_file:.32}{of_program:.32}"))
}

fn missing_features(deployment: &Deployment, command: &Template) -> Vec<Feature> {
    let has_several = deployment.members.is_some_and(|members| members > 1);
    if deployment.remote.is_some() {
        let mut features = vec![Feature::Tls, Feature::EtcdLog];
        features.extend((!has_several).then_some(Feature::Clusters));
        return features;
    }
    let mut features = lacks_by_command(command);
    // A program that takes none of etcd's flags does not have its metrics either.
    features.extend((!command.takes_etcd_flags()).then_some(Feature::Monitoring));
    features.retain(|feature| match feature {
        Feature::Clusters => !has_several,
        // The links to services have proxies.
        Feature::PeerProxies => !connects_to_service(deployment, command),
        _ => true,
    });
    features
}

fn connects_to_service(deployment: &Deployment, command: &Template) -> bool {
    let mut services = deployment.services.iter();
    services.any(|service| command.uses(&format!("{}.port", service.name)))
}

/// Describes a cluster that is already running. Each run uses a new prefix under `key_prefix`. Features that affect the
/// whole cluster are used only if they are in `allowed`. `write_budget` is the user's limit on the bytes that all runs
/// together may write. Fails if an endpoint does not respond.
pub fn running_cluster(
    options: ConnectOptions,
    key_prefix: &str,
    allowed: &[Feature],
    without: &[String],
    write_budget: Option<u64>,
) -> anyhow::Result<Subject> {
    let mut lacks =
        Without::of_names(without).map_err(|error| usage(format!("--without: {error}")))?;
    let connecting = RunningCluster::connect(
        options,
        key_prefix.to_owned(),
        allowed.to_vec(),
        write_budget,
    );
    let cluster = crate::system::runtime(1)?.block_on(connecting);
    let cluster = cluster.map_err(|error| usage(format!("{error:#}")))?;
    for member in &cluster.members {
        check_reported_version(&member.version)
            .map_err(|error| usage(format!("{}: {error}", member.url)))?;
    }
    errln!(
        "gauntlet: the write budget is {}",
        cluster.describe_budget()
    );
    lacks.add(cluster.forbidden_features());
    let releases = cluster
        .members
        .iter()
        .map(|member| Version::parse(&member.version).ok());
    let oldest = releases.min().flatten();
    match &oldest {
        Some(release) => lacks.merge(&Without::of_release(release)),
        None => lacks.add([Feature::RangeStream]),
    }
    let urls = Vec::from_iter(cluster.members.iter().map(|member| member.url.as_str()));
    let pin = StorePin {
        spec: format!("{}{}", StorePin::ENDPOINTS, urls.join(",")),
        version: oldest
            .map(|release| release.to_string())
            .unwrap_or_default(),
        without: lacks.names(),
        ..StorePin::default()
    };
    let program = Program {
        binary: PathBuf::new(),
        arguments: Template::empty().with_topology(Topology::Running(Arc::new(cluster))),
        version: pin.version.clone(),
    };
    Ok(Subject {
        pin,
        program,
        without: lacks,
        etcd_args: Vec::new(),
    })
}

/// Rejects a running member of an old etcd. Only etcd 3 serves this API, so any other version is another store's own.
fn check_reported_version(version: &str) -> Result<(), InstallError> {
    match Version::parse(version) {
        Ok(release) if release.major == 3 => install::check_supported(&release),
        _ => Ok(()),
    }
}

/// Adapts a plan to how its store is deployed. Returns the reasons why it cannot be run there.
pub(crate) fn fit_topology(plan: &mut Plan, program: &Program) -> Vec<String> {
    let topology = program.arguments.topology();
    let deployment = topology.and_then(Topology::deployment);
    let mut reasons = BTreeSet::new();
    for name in plan.steps.iter().flat_map(|step| step.action.services()) {
        if deployment.is_none_or(|deployment| deployment.service(name).is_none()) {
            reasons.insert(format!(
                "the scenario needs a store file with a service {name:?}"
            ));
        }
    }
    match topology {
        Some(Topology::Running(cluster)) => reasons.extend(cluster.fit(plan)),
        Some(Topology::Deployed(deployment, services)) => {
            let mut programs = services.iter().chain([program]);
            if !programs.any(|program| program.arguments.takes_etcd_flags()) {
                let flags: Vec<_> = plan.cluster.all_flags().cloned().collect();
                for flag in flags {
                    plan.note_left_out(flag);
                }
            }
            match &deployment.remote {
                Some(remote) => reasons.extend(remote.fit(plan)),
                None => reasons.extend(fit_local(plan, deployment, &program.arguments)),
            }
        }
        None => {}
    }
    reasons.into_iter().collect()
}

fn fit_local(plan: &Plan, deployment: &Deployment, command: &Template) -> Vec<String> {
    let mut reasons = Vec::new();
    if plan.cluster.network == Network::Namespaces && !deployment.services.is_empty() {
        reasons.push("members in network namespaces cannot reach services".to_owned());
    }
    for action in plan.steps.iter().map(|step| &step.action) {
        let name = action.name();
        if matches!(action, Action::Swap { .. }) {
            reasons.push("the step swap cannot replace the members of a deployment".to_owned());
        }
        let has_shape = matches!(action, Action::Cut(cut)
            if cut.clients != Clients::Only && !matches!(cut.shape, Shape::Isolate | Shape::OneWay));
        let has_two_members =
            action.link_destination().is_some() && action.services().next().is_none();
        if (has_shape || has_two_members) && !command.uses("advertised_peer_url") {
            reasons.push(format!(
                "the step {name} needs links between members, which the store lacks"
            ));
        }
    }
    reasons
}

#[cfg(test)]
mod tests {
    use scenarios::{Overrides, Scenario};

    use super::*;

    const SHARED_DATABASE: &str = "command = 'sh {db.port}'\nmembers = 2\nenv = { LISTEN = '{client_url}' }\n\
        [[service]]\nname = 'db'\ncommand = 'sh {client_port}'\n";

    fn subject(text: &str) -> Result<Subject, String> {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("store.toml");
        std::fs::write(&path, text).unwrap();
        let spec = format!("cmd-file:{}", path.display());
        crate::subject::resolve(&spec, &[], &mut |_| {}).map_err(|error| error.to_string())
    }

    fn plan(step: &str) -> Plan {
        let text =
            format!("name = 's'\ntitle = 'S'\n[cluster]\npeer_proxies = true\n[[step]]\n{step}");
        scenarios::plan(
            &Scenario::parse("s.toml", &text).unwrap(),
            1,
            &Overrides::default(),
        )
        .unwrap()
    }

    #[test]
    fn a_stored_plan_needs_consent_and_holds_no_command() {
        let first = subject(SHARED_DATABASE).unwrap();
        let mut plan = plan("do = 'heal'");
        plan.store = first.pin.clone();
        assert_eq!(plan.needs_consent(), [first.pin.spec.as_str()]);
        assert!(!plan.to_toml().contains("db.port"));
        let changed = subject(&format!("teardown = 'true'\n{SHARED_DATABASE}")).unwrap();
        assert_ne!(changed.pin.sha256, first.pin.sha256);
    }

    #[test]
    fn instances_without_peers_have_links_only_to_services() {
        let subject = subject(SHARED_DATABASE).unwrap();
        assert!(
            !subject.without.lacks(Feature::Clusters) && subject.without.lacks(Feature::Membership)
        );
        for (step, reason) in [
            ("do = 'cut'\ntarget = 'm1'", None),
            ("do = 'cut'\ntarget = 'm1'\nto = 'service db'", None),
            ("do = 'pause'\ntarget = 'service db'", None),
            (
                "do = 'cut'\ntarget = 'm1'\nto = 'm2'",
                Some("links between members"),
            ),
            (
                "do = 'cut'\ntarget = 'm1'\nshape = 'ring'",
                Some("links between members"),
            ),
            (
                "do = 'kill'\ntarget = 'service cache'",
                Some("a service \"cache\""),
            ),
        ] {
            let reasons = fit_topology(&mut plan(step), &subject.program).join("; ");
            let is_expected = reason.map_or(reasons.is_empty(), |reason| reasons.contains(reason));
            assert!(is_expected, "{step}: {reasons}");
        }
    }

    #[test]
    fn etcd_before_3_4_is_rejected_however_it_is_named() {
        use std::os::unix::fs::PermissionsExt as _;

        let dir = tempfile::tempdir().unwrap();
        let binary = dir.path().join("etcd");
        std::fs::write(&binary, "#!/bin/sh\necho etcd Version: 3.3.15\n").unwrap();
        std::fs::set_permissions(&binary, std::fs::Permissions::from_mode(0o755)).unwrap();
        let binary = binary.to_str().unwrap();
        let command = format!("env {binary} {{etcd_flags}}");
        let mut errors = Vec::new();
        for spec in ["etcd@3.3.15", "etcd@3.3", binary, &format!("cmd:{command}")] {
            let error = crate::subject::resolve(spec, &[], &mut |_| {}).unwrap_err();
            assert!(error.is_usage(), "{error}");
            errors.push(error.to_string());
        }
        for file in [
            format!("command = '{command}'"),
            format!("members = 3\ncommand = '{command}'"),
            "name = 'etcd'\nversion = '3.3.15'\ncommand = 'sh {etcd_flags}'".to_owned(),
        ] {
            errors.push(subject(&file).unwrap_err());
        }
        errors.push(check_reported_version("3.3.15").unwrap_err().to_string());
        for error in errors {
            assert!(
                error.contains("etcd 3.3") && error.contains("supports etcd 3.4 and later"),
                "{error}"
            );
        }
        for version in ["3.4.0-rc.1", "0.7.0", ""] {
            check_reported_version(version).unwrap();
        }
    }

    #[test]
    fn a_mistake_is_reported_with_the_file_and_key() {
        let remote =
            "[remote]\nkill = 'true'\nmembers = [{ host = 'a' }]\nstart = 'true {etcd_flags}'";
        for (text, expected) in [
            ("members = 3", "set `command`"),
            ("members = 3\ncommand = 'sh'", "command: use {client_url}"),
            (
                "members = 3\ncommand = 'sh {db.port}'",
                "command: unknown placeholder {db.port}",
            ),
            ("name = 'etcd'\ncommand = 'sh {etcd_flags}'", "version: "),
            (remote, "set `data_dir`"),
        ] {
            let error = subject(text).unwrap_err();
            assert!(
                error.contains("store.toml: ") && error.contains(expected),
                "{error}"
            );
        }
    }
}
