//! Builds the command line of one member.

use std::ffi::OsString;
use std::net::Ipv4Addr;
use std::path::PathBuf;

use scenarios::plan::ClusterPlan;

use super::Host;
use crate::cluster::member::Member;
use crate::cluster::tls::MemberFiles;

/// The values that the harness has chosen for one member.
pub struct Flags<'a> {
    pub(in crate::cluster) name: &'a str,
    /// The value of `--name`, which is a removed member's if this member reuses it.
    pub(in crate::cluster) store_name: &'a str,
    pub(in crate::cluster) data_dir: PathBuf,
    pub(in crate::cluster) client_port: u16,
    /// The advertised client port: the proxy's, if there is one.
    pub(in crate::cluster) advertised_client_port: u16,
    /// The address that peers dial: loopback, or the member's address in its namespace.
    pub(in crate::cluster) address: Ipv4Addr,
    pub(in crate::cluster) peer_port: u16,
    pub(in crate::cluster) initial_cluster: &'a str,
    /// The advertised peer port: the proxy's, if there is one.
    pub(in crate::cluster) advertised_peer_port: u16,
    pub(in crate::cluster) existing: bool,
    pub(in crate::cluster) token: &'a str,
    pub(in crate::cluster) tls: Option<&'a MemberFiles>,
    pub(in crate::cluster) auth: bool,
    pub(in crate::cluster) plan: &'a ClusterPlan,
    /// Flags in addition to the plan's: those that enable a planted bug, or that apply to this start only.
    pub(in crate::cluster) further: Vec<&'a str>,
    /// The values of the placeholders in the `cmd-file:` store file. They override the harness's values, since a remote
    /// member has its own addresses.
    pub(in crate::cluster) variables: deploy::Variables,
}

const CLIENT_HOST: Ipv4Addr = Ipv4Addr::LOCALHOST;

/// Defines the placeholders that a command may use, and the value of each.
macro_rules! places {
    ($flags:ident; $($name:literal: $value:expr,)*) => {
        /// The placeholders that are filled in for each member. See docs/stores.md.
        pub(in crate::cluster) const PLACEHOLDERS: &[&str] = &[$($name),*];

        /// The variable without which etcd 3.4 exits on this architecture.
fn architecture_variable(architecture: &str) -> Option<(OsString, OsString)> {
    (architecture == "aarch64").then(|| ("ETCD_UNSUPPORTED_ARCH".into(), "arm64".into()))
}

impl Flags<'_> {
            /// Returns a placeholder's value. Empty if it has none, like the TLS files when TLS is off.
            fn place(&$flags, name: &str) -> String {
                match name {
                    $($name => $value.to_string(),)*
                    _ => String::new(),
                }
            }
        }
    };
}

places! { self;
    "name": self.store_name,
    "data_dir": self.data_dir.display(),
    "client_host": CLIENT_HOST,
    "client_port": self.client_port,
    "client_url": self.url(CLIENT_HOST, self.client_port),
    "advertised_client_url": self.url(CLIENT_HOST, self.advertised_client_port),
    "peer_host": self.address,
    "peer_port": self.peer_port,
    "peer_url": self.url(self.address, self.peer_port),
    "advertised_peer_url": self.url(self.address, self.advertised_peer_port),
    "initial_cluster": self.initial_cluster,
    "initial_cluster_state": if self.existing { "existing" } else { "new" },
    "token": self.token,
    "heartbeat_ms": self.plan.heartbeat_ms,
    "election_ms": self.plan.election_ms,
    "snapshot_count": self.plan.snapshot_count,
    "bcrypt_cost": if self.auth { "4" } else { "" },
    "tls": if self.tls.is_some() { "true" } else { "" },
    "cert_file": self.file(|files| &files.cert),
    "key_file": self.file(|files| &files.key),
    "ca_file": self.file(|files| &files.ca),
}

impl Host {
    /// The placeholder values for the next start of a member or service. `further` are flags for this start only.
    pub(in crate::cluster) fn flags<'a>(
        &'a self,
        name: &'a str,
        member: &'a Member,
        further: Vec<&'a str>,
    ) -> Flags<'a> {
        let advertised = member.client_proxy.as_ref().unwrap_or(&member.client);
        let site = self.environment.site.as_ref();
        Flags {
            name,
            store_name: &member.store_name,
            data_dir: member.data_dir(),
            client_port: member.client.port(),
            advertised_client_port: advertised.port(),
            address: member.address,
            peer_port: member.peer.port(),
            initial_cluster: &member.initial_cluster,
            advertised_peer_port: member.advertised_peer_port(),
            existing: member.existing,
            token: &self.token,
            tls: self.roster.tls().filter(|_| !member.is_service()),
            auth: self.options.auth,
            plan: &self.options.plan,
            further,
            variables: site.map(|site| site.variables(name)).unwrap_or_default(),
        }
    }

    /// The environment of a member or service: the variables in the `cmd-file:` store file, then the plan's.
    pub(in crate::cluster) fn env(&self, flags: &Flags<'_>) -> Vec<(OsString, OsString)> {
        let sites = self.environment.site.iter();
        let of_file = sites.flat_map(|site| site.env(flags.name));
        let of_file =
            of_file.map(|(name, value)| (name.into(), value.fill(|name| flags.value(name)).into()));
        let of_plan = flags
            .plan
            .env_of(flags.name)
            .filter_map(|variable| variable.split_once('='));
        architecture_variable(std::env::consts::ARCH)
            .into_iter()
            .chain(of_file)
            .chain(of_plan.map(|(name, value)| (name.into(), value.into())))
            .collect()
    }
}

impl Flags<'_> {
    pub(in crate::cluster) fn value(&self, placeholder: &str) -> String {
        let of_file = self.variables.get(placeholder).cloned();
        of_file.unwrap_or_else(|| self.place(placeholder))
    }

    fn url(&self, host: Ipv4Addr, port: u16) -> String {
        let scheme = if self.tls.is_some() { "https" } else { "http" };
        format!("{scheme}://{host}:{port}")
    }

    fn file(&self, of: fn(&MemberFiles) -> &PathBuf) -> String {
        let path = self.tls.map(|files| of(files).display().to_string());
        path.unwrap_or_default()
    }
}
