//! Finds the process that owns a socket, given the connection's two addresses.

mod diag;

use std::fs;
use std::net::SocketAddr;

use procfs::net::{TcpNetEntry, TcpState, tcp, tcp6};

/// The inode of the connected socket with these local and remote addresses.
pub(crate) fn connected_inode(local: SocketAddr, remote: SocketAddr) -> Option<u64> {
    let exactly = match (local, remote) {
        (SocketAddr::V4(local), SocketAddr::V4(remote)) => diag::inode(local, remote).ok(),
        _ => None,
    };
    let ends = |row: &TcpNetEntry| (canonical(row.local_address), canonical(row.remote_address));
    exactly.unwrap_or_else(|| find(|row| ends(row) == (local, remote)))
}

/// The inode of the socket that listens on this port, on a loopback or wildcard address.
pub(crate) fn listening_inode(port: u16) -> Option<u64> {
    find(|row| {
        let local = canonical(row.local_address);
        row.state == TcpState::Listen
            && local.port() == port
            && (local.ip().is_unspecified() || local.ip().is_loopback())
    })
}

/// The inode of the socket that accepts the connections to a loopback address.
pub fn listener_at(address: SocketAddr) -> Option<u64> {
    let exactly = match address {
        SocketAddr::V4(address) => diag::listener(address),
        SocketAddr::V6(_) => None,
    };
    exactly.or_else(|| {
        find(|row| {
            let local = canonical(row.local_address);
            row.state == TcpState::Listen
                && local.port() == address.port()
                && (local.ip().is_unspecified() || local.ip() == address.ip())
        })
    })
}

fn canonical(address: SocketAddr) -> SocketAddr {
    SocketAddr::new(address.ip().to_canonical(), address.port())
}

fn find(wanted: impl Fn(&TcpNetEntry) -> bool) -> Option<u64> {
    let rows = [tcp(), tcp6()].into_iter().flatten().flatten();
    // A socket without an owner (closed, not yet accepted) has inode 0.
    let mut found = rows.filter(|row| row.inode != 0 && wanted(row));
    found.next().map(|row| row.inode)
}

pub(crate) fn holds(pid: i32, inode: u64) -> bool {
    let wanted = format!("socket:[{inode}]");
    fs::read_dir(format!("/proc/{pid}/fd")).is_ok_and(|descriptors| {
        descriptors
            .flatten()
            .any(|fd| fs::read_link(fd.path()).is_ok_and(|to| to.as_os_str() == wanted.as_str()))
    })
}

/// Finds the process that holds the socket, among the processes that this user may inspect.
pub(crate) fn holder(inode: u64) -> Option<i32> {
    fs::read_dir("/proc")
        .ok()?
        .flatten()
        .filter_map(|entry| entry.file_name().to_str()?.parse().ok())
        .find(|&pid| holds(pid, inode))
}

/// Finds the process that holds the socket with these local and remote addresses. The `likely` processes are tried
/// first, then all others, newest first.
pub fn connection_owner(local: SocketAddr, remote: SocketAddr, likely: &[i32]) -> Option<i32> {
    let inode = connected_inode(local, remote)?;
    let is_owner = |pid: &i32| holds(*pid, inode);
    likely.iter().copied().find(is_owner).or_else(|| {
        let entries = fs::read_dir("/proc").ok()?.flatten();
        let pids = entries.filter_map(|entry| entry.file_name().to_str()?.parse().ok());
        Vec::from_iter(pids).into_iter().rev().find(is_owner)
    })
}

/// A process that has not exited.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RunningProcess {
    pub program: String,
    /// The process's start time, in clock ticks since boot. It distinguishes processes that reuse a pid.
    pub started: u64,
}

/// Looks up a process. Returns `None` if it has exited, even if its parent has not yet waited for it.
pub fn running_process(pid: i32) -> Option<RunningProcess> {
    let stat = procfs::process::Process::new(pid).ok()?.stat().ok()?;
    (!matches!(stat.state, 'Z' | 'X')).then_some(RunningProcess {
        program: stat.comm,
        started: stat.starttime,
    })
}

/// Describes a process for messages: `pid 12 (etcd)`.
pub(crate) fn describe(pid: i32) -> String {
    match fs::read_to_string(format!("/proc/{pid}/comm")) {
        Ok(name) => format!("pid {pid} ({})", name.trim_end()),
        Err(_) => format!("pid {pid}"),
    }
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};

    use super::*;

    #[test]
    fn ipv4_sockets_are_found() {
        assert_sockets_are_found("127.0.0.1:0");
    }

    #[test]
    #[ignore = "needs IPv6 loopback"]
    fn sockets_of_both_families_are_found() {
        assert_sockets_are_found("127.0.0.1:0");
        assert_sockets_are_found("[::1]:0");
    }

    #[test]
    #[ignore = "needs IPv6"]
    fn the_owner_of_a_dual_stack_connection_is_found() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let address = listener.local_addr().unwrap();
        let _dialled = TcpStream::connect(("::ffff:127.0.0.1", address.port())).unwrap();
        let (_accepted, client) = listener.accept().unwrap();
        let own = std::process::id() as i32;
        assert_eq!(connection_owner(client, address, &[]), Some(own));
    }

    fn assert_sockets_are_found(host: &str) {
        let listener = TcpListener::bind(host).unwrap();
        let address = listener.local_addr().unwrap();
        let listening = listening_inode(address.port()).unwrap();
        let dialled = TcpStream::connect(address).unwrap();
        let connected = connected_inode(dialled.local_addr().unwrap(), address).unwrap();
        assert_ne!(listening, connected);
        assert_eq!(listener_at(address), Some(listening));
        let own = std::process::id() as i32;
        assert!(holds(own, listening) && holds(own, connected), "{host}");
    }
}
