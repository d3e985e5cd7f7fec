//! The ways to pass a store to gauntlet.

use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::sync::LazyLock;

use runner::subject::{self, EMBEDDED};
use scenarios::plan::ClusterPlan;
use scenarios::stores::{Feature, Without};

use super::machine::Installation;

/// The flags of a store that does not use `{etcd_flags}`.
const OWN_FLAGS: &str = "--name={name} --data-dir={data_dir} --listen-client-urls={client_url} \
    --advertise-client-urls={advertised_client_url} --listen-peer-urls={peer_url} \
    --initial-advertise-peer-urls={advertised_peer_url} --initial-cluster={initial_cluster} \
    --initial-cluster-state={initial_cluster_state} --initial-cluster-token={token} \
    --heartbeat-interval={heartbeat_ms} --election-timeout={election_ms} --bcrypt-cost=4 \
    --snapshot-count={snapshot_count}";

const OWN_TLS_FLAGS: &str = "--cert-file={cert_file} --key-file={key_file} --peer-cert-file={cert_file} \
    --peer-key-file={key_file} --peer-trusted-ca-file={ca_file}";

/// A kind of store, with its etcd release.
#[derive(Clone, Copy, Debug)]
pub(super) enum Store {
    Release(&'static str),
    Path(&'static str),
    /// The path of a script that executes etcd.
    Wrapper(&'static str),
    /// `cmd:` with `{etcd_flags}`.
    Command(&'static str),
    Embedded,
    /// `cmd:` with a placeholder for each flag. gauntlet does not know the program.
    EmbeddedCommand,
}

impl Store {
    pub(super) fn release(self) -> Option<&'static str> {
        match self {
            Self::Release(release)
            | Self::Path(release)
            | Self::Wrapper(release)
            | Self::Command(release) => Some(release),
            Self::Embedded | Self::EmbeddedCommand => None,
        }
    }

    /// Whether gauntlet takes the store for a binary of etcd.
    pub(super) fn is_etcd_binary(self) -> bool {
        matches!(self, Self::Release(_) | Self::Path(_) | Self::Wrapper(_))
    }

    pub(super) fn without(self) -> Without {
        static OF_EMBEDDED: LazyLock<Without> = LazyLock::new(|| {
            subject::resolve(EMBEDDED, &[], &mut |_| {})
                .unwrap()
                .without
        });
        let mut without = match self.release() {
            Some(release) => Without::of_release(&release.parse().unwrap()),
            None => OF_EMBEDDED.clone(),
        };
        if let Self::EmbeddedCommand = self {
            // It has no placeholder.
            without.add([Feature::ForceNewCluster]);
        }
        without
    }

    /// The arguments of `gauntlet run` that select the store. If it has a wrapper, that is written to `dir`, and begins
    /// with `wrapper_script`.
    pub(super) fn arguments(
        self,
        installation: &Installation,
        dir: &Path,
        wrapper_script: &str,
        cluster: &ClusterPlan,
    ) -> Vec<String> {
        let wrapper = || self.write_wrapper(installation, dir, wrapper_script);
        match self {
            Self::Release(release) => vec![format!("--store=etcd@{release}")],
            Self::Path(release) => {
                vec![format!("--store={}", installation.etcd(release).display())]
            }
            Self::Wrapper(_) => vec![format!("--store={}", wrapper())],
            Self::Command(_) => vec![format!("--store=cmd:{} {{etcd_flags}}", wrapper())],
            Self::Embedded => Vec::new(),
            Self::EmbeddedCommand => {
                let tls_flags = if cluster.tls { OWN_TLS_FLAGS } else { "" };
                let plan_flags = cluster.flags.join(" ");
                vec![
                    format!(
                        "--store=cmd:{} {OWN_FLAGS} {tls_flags} {plan_flags}",
                        wrapper()
                    ),
                    format!("--without={}", self.without().names().join(",")),
                ]
            }
        }
    }

    fn write_wrapper(
        self,
        installation: &Installation,
        dir: &Path,
        wrapper_script: &str,
    ) -> String {
        let (name, program) = match self.release() {
            Some(release) => (
                "etcd",
                format!("'{}'", installation.etcd(release).display()),
            ),
            None => (
                "store",
                format!("'{}' store", installation.gauntlet().display()),
            ),
        };
        let script = format!("#!/bin/sh\n{wrapper_script}\nexec {program} \"$@\"\n");
        let path = dir.join(name);
        std::fs::write(&path, script).unwrap();
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o755)).unwrap();
        path.display().to_string()
    }
}
