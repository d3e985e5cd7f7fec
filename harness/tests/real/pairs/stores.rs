//! The ways to pass a store to gauntlet, and the faults that a wrapper script can give it.

use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;
use std::sync::LazyLock;

use runner::subject::{self, EMBEDDED};
use scenarios::plan::ClusterPlan;
use scenarios::stores::{Feature, Without};

use super::machine::Installation;

/// The file that a fault creates beside its wrapper when it is triggered.
pub(super) const TRIGGERED: &str = "triggered";

/// A key prefix that is written only after every member has acknowledged other writes. A data directory that contains
/// it has something to lose.
pub(super) const MARKER: &str = "after-acknowledged-writes/";

/// The flags of a store that does not use `{etcd_flags}`.
const OWN_FLAGS: &str = "--name={name} --data-dir={data_dir} --listen-client-urls={client_url} \
    --advertise-client-urls={advertised_client_url} --listen-peer-urls={peer_url} \
    --initial-advertise-peer-urls={advertised_peer_url} --initial-cluster={initial_cluster} \
    --initial-cluster-state={initial_cluster_state} --initial-cluster-token={token} \
    --heartbeat-interval={heartbeat_ms} --election-timeout={election_ms} --bcrypt-cost=4";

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

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Fault {
    RecoveryExits,
    RecoveryLosesData,
    SkippedSync,
    /// Each sync of the WAL happens only before the next write.
    LateSync,
}

impl Fault {
    pub(super) const ALL: [Self; 4] = [
        Self::RecoveryExits,
        Self::RecoveryLosesData,
        Self::SkippedSync,
        Self::LateSync,
    ];

    /// The shell commands that precede the store's start.
    fn script(self, store: Store, installation: &Installation) -> String {
        let preload = format!(
            "export LD_PRELOAD='{}'",
            installation.sync_library().display()
        );
        match self {
            Self::RecoveryExits => "if is_bad_state; then exit 1; fi".into(),
            Self::RecoveryLosesData => r#"if is_bad_state; then rm -r "${data:?}"/*; fi"#.into(),
            Self::SkippedSync if store.release().is_some() => {
                r#"if [ -n "$data" ]; then touch "$TRIGGERED"; set -- "$@" --unsafe-no-fsync; fi"#
                    .into()
            }
            Self::SkippedSync => preload,
            Self::LateSync => format!("{preload} SYNC_LATE=1"),
        }
    }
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

    /// The arguments of `gauntlet run` that select the store. If it has a wrapper, that is written to `dir`.
    pub(super) fn arguments(
        self,
        installation: &Installation,
        dir: &Path,
        fault: Option<Fault>,
        cluster: &ClusterPlan,
    ) -> Vec<String> {
        let wrapper = || self.write_wrapper(installation, dir, fault);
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
        fault: Option<Fault>,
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
        let mut script = String::from("#!/bin/sh\n");
        if let Some(fault) = fault {
            script += &format!(
                "export TRIGGERED='{}' MARKER='{MARKER}'\n",
                dir.join(TRIGGERED).display()
            );
            script += include_str!("recovery.sh");
            script += &fault.script(self, installation);
        }
        script += &format!("\nexec {program} \"$@\"\n");
        let path = dir.join(name);
        std::fs::write(&path, script).unwrap();
        std::fs::set_permissions(&path, std::fs::Permissions::from_mode(0o755)).unwrap();
        path.display().to_string()
    }
}
