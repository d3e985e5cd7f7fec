//! Probes whether a store is listening at an address. These probes are not recorded in the run.

use std::io::{self, ErrorKind};
use std::net::{Ipv6Addr, SocketAddr};
use std::time::Duration;

use checker::history::{ErrorOrigin, MaintenanceRequest, Outcome, Request};
use client::rpc::{Endpoint, Session};
use futures_util::future::join_all;
use tokio::net::{TcpStream, lookup_host};
use tokio::time::timeout;
use tonic::Code;

const CONNECT_LIMIT: Duration = Duration::from_secs(2);
const LOOKUP_LIMIT: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Reachability {
    Responds,
    /// The connection was accepted, but there was no response in time. The store is paused, starting or slow.
    Silent,
    /// The machine is reachable, and nothing listens on the port.
    Refused,
    /// The connection failed in another way, or a proxy could not reach the store.
    Unreachable,
}

impl Reachability {
    /// Whether a process is listening at the address.
    pub(crate) fn is_listening(self) -> bool {
        matches!(self, Self::Responds | Self::Silent)
    }
}

/// Opens a TCP connection. A success is reported as [`Reachability::Silent`], since no request is sent.
pub(crate) async fn connect(address: &str) -> Reachability {
    match timeout(CONNECT_LIMIT, TcpStream::connect(address)).await {
        Ok(Ok(_)) => Reachability::Silent,
        Ok(Err(error)) if error.kind() == ErrorKind::ConnectionRefused => Reachability::Refused,
        _ => Reachability::Unreachable,
    }
}

/// Whether a process listens at `address`, whatever its protocol. The result is false only if every IP address of the
/// host refuses the connection. Any other failure is an error, since it proves nothing.
pub(crate) async fn is_in_use(address: &str) -> io::Result<bool> {
    let mut targets = Vec::from_iter(timeout(LOOKUP_LIMIT, lookup_host(address)).await??);
    // `localhost` may resolve to ::1 even if IPv6 is disabled.
    if targets.len() > 1 && std::net::UdpSocket::bind((Ipv6Addr::LOCALHOST, 0)).is_err() {
        targets.retain(|target| target.ip() != Ipv6Addr::LOCALHOST);
    }
    let results = join_all(targets.into_iter().map(accepts)).await;
    let strongest = results
        .into_iter()
        .max_by_key(|result| (matches!(result, Ok(true)), result.is_err()));
    strongest.unwrap_or_else(|| Err(ErrorKind::AddrNotAvailable.into()))
}

async fn accepts(target: SocketAddr) -> io::Result<bool> {
    match timeout(CONNECT_LIMIT, TcpStream::connect(target)).await? {
        Err(error) if error.kind() == ErrorKind::ConnectionRefused => Ok(false),
        connected => connected.map(|_| true),
    }
}

pub async fn accepts_connections(address: &str) -> bool {
    connect(address).await.is_listening()
}

/// Requests Status on a new connection, and waits up to `limit` for the response.
pub async fn probe(endpoint: &Endpoint, limit: Duration) -> anyhow::Result<Reachability> {
    let connected = connect(&endpoint.address).await;
    if !connected.is_listening() {
        return Ok(connected);
    }
    request_status(endpoint, limit).await
}

/// The part of [`probe`] that follows a successful TCP connection.
pub(crate) async fn request_status(
    endpoint: &Endpoint,
    limit: Duration,
) -> anyhow::Result<Reachability> {
    let status = Request::Maintenance(MaintenanceRequest::Status);
    // A proxy in front of a dead store may return any of these.
    let from_proxy = [
        Code::Unavailable,
        Code::Cancelled,
        Code::Unknown,
        Code::Internal,
    ];
    Ok(match Session::new(endpoint)?.call(&status, limit).await {
        Outcome::Ok { .. } => Reachability::Responds,
        Outcome::Error { code, origin, .. } => match origin {
            ErrorOrigin::Server if !from_proxy.contains(&Code::from(code)) => {
                Reachability::Responds
            }
            ErrorOrigin::Deadline => Reachability::Silent,
            _ => Reachability::Unreachable,
        },
    })
}
