//! Finds the member that dialled a connection.

use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener, TcpStream};
use std::time::{Duration, Instant};

use super::table::Table;
use crate::process::group_holding;
use crate::sockets;

/// How long a process that holds the dialling socket may take to be
/// registered.
const STRANGER_LIMIT: Duration = Duration::from_millis(500);

/// How long a socket may be missing from the kernel's table. A living one is
/// always there, but a listing that races with others opening and closing may
/// skip it.
const MISSING_LIMIT: Duration = Duration::from_millis(50);

enum Sighting {
    Member(String),
    /// We dialled it ourselves; no member will turn out to have.
    Ourselves,
    Stranger,
    /// Closed by now, or not on this machine.
    Missing,
}

/// The member that dialled, by the two ends of its socket; none if unknown.
pub(super) async fn identify(
    table: &Table,
    source: SocketAddr,
    listener: SocketAddr,
) -> Option<String> {
    let started = Instant::now();
    let mut pause = Duration::from_millis(2);
    loop {
        let pids = table.pids();
        // Off the runtime's threads: a listing takes milliseconds where there
        // are thousands of sockets.
        let sighting = tokio::task::spawn_blocking(move || sight(&pids, source, listener));
        let limit = match sighting.await.ok()? {
            Sighting::Member(name) => return Some(name),
            Sighting::Ourselves => return None,
            Sighting::Stranger => STRANGER_LIMIT,
            Sighting::Missing => MISSING_LIMIT,
        };
        if started.elapsed() + pause > limit {
            return None;
        }
        tokio::time::sleep(pause).await;
        pause *= 2;
    }
}

fn sight(pids: &[(String, i32)], source: SocketAddr, listener: SocketAddr) -> Sighting {
    let Some(inode) = sockets::connected_inode(source, listener) else {
        return Sighting::Missing;
    };
    if let Some((name, _)) = pids.iter().find(|(_, pid)| sockets::holds(*pid, inode)) {
        return Sighting::Member(name.clone());
    }
    if i32::try_from(std::process::id()).is_ok_and(|own| sockets::holds(own, inode)) {
        return Sighting::Ourselves;
    }
    // A wrapper script may run the store as its child.
    let groups: Vec<_> = pids.iter().map(|(_, pid)| *pid).collect();
    let group = group_holding(&groups, inode);
    match pids.iter().find(|(_, pid)| Some(*pid) == group) {
        Some((name, _)) => Sighting::Member(name.clone()),
        None => Sighting::Stranger,
    }
}

/// Whether proxies can find out who dials: what this kind of fault needs of a machine.
pub fn probe() -> Result<(), String> {
    let listener = TcpListener::bind((Ipv4Addr::LOCALHOST, 0));
    let listener = listener.map_err(|error| format!("cannot listen on 127.0.0.1: {error}"))?;
    let ends = || -> io::Result<_> {
        let dialled = TcpStream::connect(listener.local_addr()?)?;
        Ok((dialled.local_addr()?, dialled.peer_addr()?, dialled))
    };
    let (local, remote, dialled) =
        ends().map_err(|error| format!("cannot dial 127.0.0.1: {error}"))?;
    let inode = sockets::connected_inode(local, remote)
        .ok_or("neither sock_diag(7) nor /proc/net/tcp lists a connection of our own")?;
    let own = i32::try_from(std::process::id()).map_err(|error| error.to_string())?;
    let held = sockets::holds(own, inode);
    drop(dialled);
    held.then_some(())
        .ok_or_else(|| "/proc/<pid>/fd does not say whose a socket is".into())
}
