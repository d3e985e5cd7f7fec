//! Finds the member that dialled a connection.

use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::time::{Duration, Instant};

use super::table::ProxyTable;
use crate::process::group_holding;
use crate::sockets;

/// How long to wait for the process that owns the dialling socket to be registered as a member.
const REGISTRATION_TIMEOUT: Duration = Duration::from_millis(500);

/// How long to retry if the socket is missing from the kernel's table. An open socket is always there, but a listing
/// may skip it while other sockets are opened and closed.
const MISSING_SOCKET_TIMEOUT: Duration = Duration::from_millis(50);

enum SocketOwner {
    Member(String),
    /// The harness itself opened the connection, so there is no member to wait for.
    Ourselves,
    Unregistered,
    /// The dialling socket is not in the kernel's table: it has been closed, or is on another machine.
    Missing,
}

/// Finds the member that dialled a connection from the socket's two addresses; `None` if unknown.
pub(super) async fn identify(
    table: &ProxyTable,
    source: SocketAddr,
    listener: SocketAddr,
) -> Option<String> {
    let started = Instant::now();
    let mut pause = Duration::from_millis(2);
    loop {
        let pids = table.pids();
        // Use a blocking thread: listing thousands of sockets takes milliseconds.
        let owner = tokio::task::spawn_blocking(move || find_owner(&pids, source, listener));
        let limit = match owner.await.ok()? {
            SocketOwner::Member(name) => return Some(name),
            SocketOwner::Ourselves => return None,
            SocketOwner::Unregistered => REGISTRATION_TIMEOUT,
            SocketOwner::Missing => MISSING_SOCKET_TIMEOUT,
        };
        if started.elapsed() + pause > limit {
            return None;
        }
        tokio::time::sleep(pause).await;
        pause *= 2;
    }
}

fn find_owner(pids: &[(String, i32)], source: SocketAddr, listener: SocketAddr) -> SocketOwner {
    let Some(inode) = sockets::connected_inode(source, listener) else {
        return SocketOwner::Missing;
    };
    if let Some((name, _)) = pids.iter().find(|(_, pid)| sockets::holds(*pid, inode)) {
        return SocketOwner::Member(name.clone());
    }
    if i32::try_from(std::process::id()).is_ok_and(|own| sockets::holds(own, inode)) {
        return SocketOwner::Ourselves;
    }
    // A wrapper script may run the store as its child.
    let groups: Vec<_> = pids.iter().map(|(_, pid)| *pid).collect();
    let group = group_holding(&groups, inode);
    match pids.iter().find(|(_, pid)| Some(*pid) == group) {
        Some((name, _)) => SocketOwner::Member(name.clone()),
        None => SocketOwner::Unregistered,
    }
}

/// Checks that proxies can identify the process that dialled a connection, which network faults require.
pub fn probe() -> Result<(), String> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0))
        .map_err(|error| format!("cannot listen on 127.0.0.1: {error}"))?;
    let ends = || -> io::Result<_> {
        let dialled = TcpStream::connect(listener.local_addr()?)?;
        Ok((dialled.local_addr()?, dialled.peer_addr()?, dialled))
    };
    let (local, remote, dialled) =
        ends().map_err(|error| format!("cannot dial 127.0.0.1: {error}"))?;
    let inode = sockets::connected_inode(local, remote)
        .ok_or("neither sock_diag(7) nor /proc/net/tcp lists this process's own connection")?;
    let own = i32::try_from(std::process::id()).map_err(|error| error.to_string())?;
    let held = sockets::holds(own, inode);
    drop(dialled);
    held.then_some(())
        .ok_or_else(|| "/proc/<pid>/fd does not show which process owns a socket".into())
}
