//! The sockets on which a member serves clients, and the certificates that a client can present to them.

use std::fs::File;
use std::net::{Ipv6Addr, TcpListener};
use std::os::fd::AsRawFd as _;
use std::path::Path;
use std::sync::Arc;

use anyhow::Context as _;
use client::rpc::Endpoint;
use failpoints::ports::PortLease;
use scenarios::plan::ListenerKind;

use super::Roster;

/// A socket on which a member serves clients.
#[derive(Clone, Debug)]
pub struct Listener {
    /// The same in every run: `client` for the advertised port, or the name in `cluster.listeners`.
    pub label: &'static str,
    /// Bypasses all proxies.
    pub endpoint: Endpoint,
    pub serves_grpc: bool,
    /// Whether it serves all HTTP paths and the gateway. The metrics port has only `/metrics` and the health checks.
    pub serves_http: bool,
}

/// The certificate that a client presents.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TlsIdentity {
    /// A certificate for root.
    Valid,
    /// Another certificate for root, which the file `crl` revokes.
    Revoked,
    None,
}

/// A member's listener from `cluster.listeners`.
pub(in crate::cluster) struct ExtraListener {
    kind: ListenerKind,
    /// Also names a Unix socket, because older releases require the form `HOST:PORT`.
    port: PortLease,
    /// The directory of a Unix socket. Clients connect through this descriptor, because a run directory's path can be
    /// too long for a socket address.
    socket_dir: Option<File>,
}

impl ExtraListener {
    pub(in crate::cluster) fn new(
        kind: ListenerKind,
        port: PortLease,
        dir: &Path,
    ) -> anyhow::Result<Self> {
        let opened = (kind == ListenerKind::Unix)
            .then(|| File::open(dir))
            .transpose();
        let socket_dir = opened.with_context(|| format!("cannot open {}", dir.display()))?;
        Ok(Self {
            kind,
            port,
            socket_dir,
        })
    }

    pub(in crate::cluster) fn swap_ports(&mut self, other: &mut Self) {
        std::mem::swap(&mut self.port, &mut other.port);
    }

    fn address(&self) -> String {
        let host = match self.kind {
            ListenerKind::Unix => "localhost",
            ListenerKind::Ipv6 => "[::1]",
            ListenerKind::Second | ListenerKind::Http | ListenerKind::Metrics => "127.0.0.1",
        };
        format!("{host}:{}", self.port.port())
    }

    pub(in crate::cluster) fn tcp_address(&self) -> Option<String> {
        (self.kind != ListenerKind::Unix).then(|| self.address())
    }

    fn socket_path(&self) -> Option<String> {
        let dir = self.socket_dir.as_ref()?.as_raw_fd();
        Some(format!("/proc/self/fd/{dir}/{}", self.address()))
    }

    /// Adds the listener's URL to a member's arguments.
    pub(in crate::cluster) fn add_to(&self, arguments: &mut Vec<String>, tls: bool) {
        let scheme = if self.kind == ListenerKind::Unix {
            "unix"
        } else {
            "http"
        };
        let url = format!(
            "{scheme}{}://{}",
            if tls { "s" } else { "" },
            self.address()
        );
        let prefix = format!("{}=", self.kind.flag());
        match arguments.iter_mut().rfind(|flag| flag.starts_with(&prefix)) {
            Some(flag) => *flag = format!("{flag},{url}"),
            None => arguments.push(prefix + &url),
        }
    }
}

impl Drop for ExtraListener {
    /// A member that is killed does not remove its socket.
    fn drop(&mut self) {
        if let Some(path) = self.socket_path() {
            let _ = std::fs::remove_file(path);
        }
    }
}

pub(crate) fn has_ipv6_loopback() -> bool {
    TcpListener::bind((Ipv6Addr::LOCALHOST, 0)).is_ok()
}

impl Roster {
    /// Every client listener of a member, starting with its advertised port.
    pub async fn listeners(&self, name: &str) -> anyhow::Result<Vec<Listener>> {
        let member = &*self.member(name).await?;
        let has_http_port = self.options.plan.listeners.contains(&ListenerKind::Http);
        let mut listeners = vec![Listener {
            label: "client",
            endpoint: self.direct_endpoint(member),
            serves_grpc: true,
            serves_http: !has_http_port,
        }];
        for extra in &member.listeners {
            let (serves_grpc, serves_http) = match extra.kind {
                ListenerKind::Http => (false, true),
                ListenerKind::Metrics => (false, false),
                ListenerKind::Second | ListenerKind::Unix | ListenerKind::Ipv6 => {
                    (true, !has_http_port)
                }
            };
            listeners.push(Listener {
                label: extra.kind.name(),
                endpoint: Endpoint {
                    address: extra.socket_path().unwrap_or_else(|| extra.address()),
                    ..self.direct_endpoint(member)
                },
                serves_grpc,
                serves_http,
            });
        }
        Ok(listeners)
    }

    /// The endpoint for a member's HTTP paths. It differs from [`Self::endpoint`] if HTTP has its own port.
    pub(crate) async fn http_endpoint(&self, name: &str) -> anyhow::Result<Endpoint> {
        let mut listeners = self.listeners(name).await?.into_iter();
        let listener = listeners.find(|listener| listener.serves_http);
        Ok(listener
            .with_context(|| format!("{name} does not serve HTTP"))?
            .endpoint)
    }

    /// The endpoint for a member's next client: its client proxy, or else each of its gRPC listeners in turn.
    pub(crate) async fn next_client_endpoint(&self, name: &str) -> anyhow::Result<Endpoint> {
        if self.options.plan.client_proxies {
            return self.client_endpoint(name).await;
        }
        let mut listeners = self.listeners(name).await?;
        listeners.retain(|listener| listener.serves_grpc);
        let member = &mut *self.member(name).await?;
        member.clients += 1;
        Ok(listeners
            .swap_remove(member.clients % listeners.len())
            .endpoint)
    }

    /// A copy of `endpoint` for each identity, with which `Session::new` and `HttpClient::new` present that identity.
    /// Without TLS there is only [`TlsIdentity::None`].
    pub(crate) fn tls_identities(&self, endpoint: &Endpoint) -> Vec<(TlsIdentity, Endpoint)> {
        let certificates = self.tls.iter().flat_map(|files| &files.root_certificates);
        let certificates = certificates.map(|(identity, pair)| (*identity, Some(pair)));
        let all = certificates.chain([(TlsIdentity::None, None)]);
        all.map(|(identity, pair)| {
            let mut endpoint = endpoint.clone();
            if let Some(tls) = &mut endpoint.tls {
                let users = ["", "root"].into_iter();
                let by_user = users.filter_map(|user| Some((user.to_owned(), pair?.clone())));
                tls.identities = Arc::new(by_user.collect());
            }
            (identity, endpoint)
        })
        .collect()
    }
}
