//! Reserves loopback TCP ports.
//!
//! A member's port must stay free while the member is down. If it were in the kernel's ephemeral range, an outgoing
//! connection could take it before the restart, or a proxy could connect to itself. So ports are chosen outside
//! `ip_local_port_range`, and each is reserved for the life of its [`PortLease`], which keeps concurrent harnesses from
//! colliding.
//!
//! The reservation is an abstract Unix socket, `@gauntlet-port-PORT`. Like the port, its name belongs to the network
//! namespace, whatever the user, the environment and the mounts. The kernel releases it when the process exits.
//!
//! Sources: ip(7) `ip_local_port_range`, unix(7).

use std::fs;
use std::io;
use std::net::Ipv4Addr;
use std::ops::RangeInclusive;
use std::os::fd::{AsRawFd as _, OwnedFd};
use std::path::PathBuf;
use std::sync::OnceLock;
use std::time::{Duration, Instant};

use nix::errno::Errno;
use nix::sys::socket::{
    AddressFamily, Backlog, Shutdown, SockFlag, SockType, UnixAddr, bind, connect, getsockopt,
    listen, shutdown, socket, sockopt::PeerCredentials,
};
use tokio::net::TcpSocket;

use crate::sockets;

const EPHEMERAL: &str = "/proc/sys/net/ipv4/ip_local_port_range";

/// The lowest port normally used; most registered service ports are below it.
const LOWEST: u16 = 10240;

/// The fallback lower bound if the ephemeral range covers every port from [`LOWEST`] up.
const UNPRIVILEGED: u16 = 1024;

/// Enough ports for a few parallel runs.
const CANDIDATES_MIN: usize = 256;

/// How long [`claim`] waits for a forked child to close the socket of a lease that was dropped.
const RELEASE_LIMIT: Duration = Duration::from_secs(10);

#[derive(Debug, thiserror::Error)]
pub enum PortError {
    /// The port is bound or leased.
    #[error("port {port} is in use (by {by})")]
    InUse {
        port: u16,
        /// A description of the port's owner, as far as it is known.
        by: String,
    },
    /// The port is in the ephemeral range, so the kernel may assign it to an outgoing connection.
    #[error("port {port} is in the range for outgoing connections ({start}-{end}, {EPHEMERAL})")]
    Ephemeral { port: u16, start: u16, end: u16 },
    #[error("all {tried} ports outside {EPHEMERAL} are in use")]
    Exhausted { tried: usize },
    #[error("{path}: {source}")]
    File { path: PathBuf, source: io::Error },
}

/// A port that is reserved until this is dropped.
///
/// The lease does not bind the port; the process it was leased for does.
#[derive(Debug)]
#[must_use = "dropping the lease releases the port"]
pub struct PortLease {
    port: u16,
    /// Listens, so that others can ask the kernel for its owner. Nothing accepts their connections.
    socket: OwnedFd,
}

impl Drop for PortLease {
    /// A forked child keeps the socket's name until its exec. Refusing connections shows that the lease is over.
    fn drop(&mut self) {
        let _ = shutdown(self.socket.as_raw_fd(), Shutdown::Both);
    }
}

impl PortLease {
    pub fn port(&self) -> u16 {
        self.port
    }

    /// The port's non-TLS URL, in the form that etcd's flags take: `http://127.0.0.1:PORT`.
    pub fn url(&self) -> String {
        format!("http://{}:{}", Ipv4Addr::LOCALHOST, self.port)
    }
}

/// Leases a free port. Never fails with `InUse` or `Ephemeral`.
pub fn lease() -> Result<PortLease, PortError> {
    let range = ephemeral()?;
    // Cached, because a hunt leases dozens of ports per second.
    static CANDIDATES: OnceLock<Vec<u16>> = OnceLock::new();
    let candidates = CANDIDATES.get_or_init(|| candidates(&range));
    let start = spread(std::process::id(), candidates.len());
    let (head, tail) = candidates.split_at(start);
    for &port in tail.iter().chain(head) {
        if let Some(lease) = reserve(port)?
            && probe(port).is_ok()
        {
            return Ok(lease);
        }
    }
    Err(PortError::Exhausted {
        tried: candidates.len(),
    })
}

/// Leases a specific port.
/// Fails with [`PortError::InUse`], which names the owner if known, [`PortError::Ephemeral`] or [`PortError::File`].
pub fn claim(port: u16) -> Result<PortLease, PortError> {
    let range = ephemeral()?;
    if range.contains(&port) {
        return Err(PortError::Ephemeral {
            port,
            start: *range.start(),
            end: *range.end(),
        });
    }
    let start = Instant::now();
    let lease = loop {
        if let Some(lease) = reserve(port)? {
            break lease;
        }
        let by = match find_owner(port) {
            Err(Errno::ECONNREFUSED) if start.elapsed() < RELEASE_LIMIT => {
                std::thread::sleep(Duration::from_millis(1));
                continue;
            }
            // The pid is 0 if the owner is in another pid namespace.
            Ok(pid @ 1..) => format!("a harness, {}", sockets::describe(pid)),
            _ => "another harness".into(),
        };
        return Err(PortError::InUse { port, by });
    };
    if let Err(error) = probe(port) {
        let by = match sockets::listening_inode(port).and_then(sockets::holder) {
            Some(pid) => sockets::describe(pid),
            None => error.to_string(),
        };
        return Err(PortError::InUse { port, by });
    }
    Ok(lease)
}

/// Hashes a pid to the index at which the search for a free port starts, so that harnesses with adjacent pids rarely
/// try the same ports.
fn spread(pid: u32, len: usize) -> usize {
    let step = u64::from(pid).wrapping_mul(0x9E37_79B9_7F4A_7C15);
    ((u128::from(step) * len as u128) >> 64) as usize
}

fn candidates(ephemeral: &RangeInclusive<u16>) -> Vec<u16> {
    let outside = |ports: RangeInclusive<u16>| -> Vec<u16> {
        ports.filter(|port| !ephemeral.contains(port)).collect()
    };
    let usual = outside(LOWEST..=u16::MAX);
    if usual.len() >= CANDIDATES_MIN {
        return usual;
    }
    let low = outside(UNPRIVILEGED..=LOWEST - 1);
    if low.len() >= CANDIDATES_MIN {
        return low;
    }
    // Outgoing connections get ports with the parity of the range's start, until all of those are in use.
    (LOWEST..=u16::MAX)
        .filter(|port| port % 2 != ephemeral.start() % 2)
        .collect()
}

fn ephemeral() -> Result<RangeInclusive<u16>, PortError> {
    let failed = |source| PortError::File {
        path: EPHEMERAL.into(),
        source,
    };
    let text = fs::read_to_string(EPHEMERAL).map_err(failed)?;
    let mut ends = text.split_ascii_whitespace().map(str::parse);
    match (ends.next(), ends.next()) {
        (Some(Ok(start)), Some(Ok(end))) => Ok(start..=end),
        _ => Err(failed(io::ErrorKind::InvalidData.into())),
    }
}

fn socket_name(port: u16) -> String {
    format!("gauntlet-port-{port}")
}

/// An unbound socket, and the address that reserves `port`.
fn open_socket(port: u16) -> nix::Result<(OwnedFd, UnixAddr)> {
    let flags = SockFlag::SOCK_CLOEXEC | SockFlag::SOCK_NONBLOCK;
    let socket = socket(AddressFamily::Unix, SockType::Stream, flags, None)?;
    Ok((
        socket,
        UnixAddr::new_abstract(socket_name(port).as_bytes())?,
    ))
}

/// Returns `None` if the port is already reserved.
fn reserve(port: u16) -> Result<Option<PortLease>, PortError> {
    let reserved = open_socket(port).and_then(|(socket, address)| {
        bind(socket.as_raw_fd(), &address)?;
        listen(&socket, Backlog::MAXCONN)?;
        Ok(socket)
    });
    match reserved {
        Ok(socket) => Ok(Some(PortLease { port, socket })),
        Err(Errno::EADDRINUSE) => Ok(None),
        Err(errno) => Err(PortError::File {
            path: format!("@{}", socket_name(port)).into(),
            source: errno.into(),
        }),
    }
}

/// The pid of the process that has reserved a port.
fn find_owner(port: u16) -> nix::Result<i32> {
    let (socket, address) = open_socket(port)?;
    connect(socket.as_raw_fd(), &address)?;
    Ok(getsockopt(&socket, PeerCredentials)?.pid())
}

/// Checks that a port is free. Binds without listening: a process forked at this moment keeps the socket until its
/// exec, and a listening socket would block the next listener.
fn probe(port: u16) -> io::Result<()> {
    let socket = TcpSocket::new_v4()?;
    socket.set_reuseaddr(true)?;
    socket.bind((Ipv4Addr::LOCALHOST, port).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn candidate_ports_exclude_the_ephemeral_range() {
        let usual = candidates(&(32768..=60999));
        assert_eq!(usual.len(), (32768 - 10240) + (65535 - 60999));
        assert!(usual.contains(&32767) && !usual.contains(&32768));
        assert!(usual.contains(&61000) && !usual.contains(&60999));
        assert_eq!(candidates(&(9000..=65535)).first(), Some(&1024));
        assert_eq!(candidates(&(9000..=65535)).last(), Some(&8999));
        assert_eq!(candidates(&(1024..=65535))[..2], [10241, 10243]);
        assert_eq!(candidates(&(1025..=65534))[..2], [10240, 10242]);
    }

    #[test]
    fn a_dropped_lease_has_no_owner_while_a_forked_child_has_its_socket() {
        let lease = lease().unwrap();
        let port = lease.port();
        assert_eq!(find_owner(port), Ok(std::process::id().cast_signed()));
        let _inherited = lease.socket.try_clone().unwrap();
        drop(lease);
        assert_eq!(find_owner(port), Err(Errno::ECONNREFUSED));
    }

    #[test]
    fn neighbouring_pids_start_far_apart() {
        for pid in [1, 500, 32_000, 4_194_303] {
            let (first, second) = (spread(pid, 20_000), spread(pid + 1, 20_000));
            assert!(first < 20_000 && first.abs_diff(second) > 1_000, "{pid}");
        }
    }
}
