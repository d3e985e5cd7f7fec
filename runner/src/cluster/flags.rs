//! Builds the command line of one member.

use std::net::Ipv4Addr;
use std::path::Path;

use scenarios::plan::ClusterPlan;

use super::tls::MemberFiles;

/// The values that the harness has chosen for one member.
pub struct Flags<'a> {
    pub(super) name: &'a str,
    pub(super) data_dir: &'a Path,
    pub(super) client_port: u16,
    /// The advertised client port: the proxy's, if there is one.
    pub(super) advertised_client_port: u16,
    /// The address that peers dial: loopback, or the member's address in its namespace.
    pub(super) address: Ipv4Addr,
    /// The port on which the member actually listens for peers.
    pub(super) peer_port: u16,
    /// The value of `--initial-cluster`: `name=url` of every member, including this one.
    pub(super) initial_cluster: &'a str,
    /// The advertised peer port: the proxy's, if there is one.
    pub(super) advertised_peer_port: u16,
    pub(super) existing: bool,
    pub(super) token: &'a str,
    pub(super) tls: Option<&'a MemberFiles>,
    pub(super) auth: bool,
    pub(super) plan: &'a ClusterPlan,
    /// Flags in addition to the plan's: for a planted bug, or for this start only.
    pub(super) further: Vec<&'a str>,
}

const CLIENT_HOST: Ipv4Addr = Ipv4Addr::LOCALHOST;

/// Defines the placeholders that a command may use, and the value of each.
macro_rules! places {
    ($flags:ident; $($name:literal: $value:expr,)*) => {
        /// The placeholders that are filled in for each member. See docs/stores.md.
        pub(super) const PLACEHOLDERS: &[&str] = &[$($name),*];

        impl Flags<'_> {
            /// Returns a placeholder's value. Empty if it has none, like the TLS files when TLS is off.
            pub(super) fn place(&$flags, name: &str) -> String {
                match name {
                    $($name => $value.to_string(),)*
                    _ => String::new(),
                }
            }
        }
    };
}

places! { self;
    "name": self.name,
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

impl Flags<'_> {
    fn url(&self, host: Ipv4Addr, port: u16) -> String {
        let scheme = if self.tls.is_some() { "https" } else { "http" };
        format!("{scheme}://{host}:{port}")
    }

    fn file(&self, of: fn(&MemberFiles) -> &std::path::PathBuf) -> String {
        let path = self.tls.map(|files| of(files).display().to_string());
        path.unwrap_or_default()
    }
}
