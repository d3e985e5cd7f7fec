//! Looks up one connection in the kernel's socket table.
//!
//! Reading `/proc/net/tcp` scans the whole table, which takes milliseconds, and a partitioned member redials many
//! times a second. `NETLINK_SOCK_DIAG` without `NLM_F_DUMP` looks up a single socket in microseconds.
//!
//! Sources: sock_diag(7), `linux/inet_diag.h` for the layouts, and
//! `inet_diag_find_one_icsk` in `net/ipv4/inet_diag.c` for what is looked up.

use std::io;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::os::fd::AsRawFd;

use nix::sys::socket::{
    AddressFamily, MsgFlags, SockFlag, SockProtocol, SockType, recv, send, setsockopt, socket,
    sockopt::ReceiveTimeout,
};
use nix::sys::time::{TimeVal, TimeValLike};

const SOCK_DIAG_BY_FAMILY: u16 = 20;
const NLMSG_ERROR: u16 = 2;
const NLM_F_REQUEST: u16 = 1;
const AF_INET: u8 = 2;
const IPPROTO_TCP: u8 = 6;
const ENOENT: i32 = 2;

/// The size of a request: an `nlmsghdr` followed by an `inet_diag_req_v2`.
const REQUEST: usize = 16 + 56;
/// The offsets of the socket's ports, addresses and inode in an `inet_diag_msg` response.
const PORTS: std::ops::Range<usize> = 20..24;
const FAMILY: usize = 16;
const SOURCE: std::ops::Range<usize> = 24..28;
const DESTINATION: std::ops::Range<usize> = 40..44;
const INODE: std::ops::Range<usize> = 84..88;

/// The inode of the socket with these addresses; `None` if there is no such socket.
/// Fails if the kernel does not respond, for example without the `tcp_diag` module; use `/proc/net/tcp` then.
pub(super) fn inode(local: SocketAddrV4, remote: SocketAddrV4) -> io::Result<Option<u64>> {
    read(&query(local, remote)?, local, remote)
}

/// The inode of the socket that accepts the connections to this address, if the kernel reports one.
pub(super) fn listener(local: SocketAddrV4) -> Option<u64> {
    // No connection has this remote address, so the lookup falls back to the listener.
    let response = query(local, SocketAddrV4::new(Ipv4Addr::UNSPECIFIED, 0)).ok()?;
    if *response.get(4..6)? != SOCK_DIAG_BY_FAMILY.to_ne_bytes() {
        return None;
    }
    let inode = u32::from_ne_bytes(response.get(INODE)?.try_into().ok()?);
    (inode != 0).then_some(inode.into())
}

fn query(local: SocketAddrV4, remote: SocketAddrV4) -> io::Result<Vec<u8>> {
    let netlink = socket(
        AddressFamily::Netlink,
        SockType::Datagram,
        SockFlag::SOCK_CLOEXEC,
        SockProtocol::NetlinkSockDiag,
    )?;
    setsockopt(&netlink, ReceiveTimeout, &TimeVal::seconds(1))?;
    send(
        netlink.as_raw_fd(),
        &request(local, remote),
        MsgFlags::empty(),
    )?;
    let mut response = [0; 512];
    let length = recv(netlink.as_raw_fd(), &mut response, MsgFlags::empty())?;
    Ok(response[..length].to_vec())
}

/// The socket ID as encoded in requests and responses: ports and addresses in network byte order, each address in the
/// first of four words.
fn socket_id(local: SocketAddrV4, remote: SocketAddrV4) -> [u8; 36] {
    let mut id = [0; 36];
    id[0..2].copy_from_slice(&local.port().to_be_bytes());
    id[2..4].copy_from_slice(&remote.port().to_be_bytes());
    id[4..8].copy_from_slice(&local.ip().octets());
    id[20..24].copy_from_slice(&remote.ip().octets());
    id
}

fn request(local: SocketAddrV4, remote: SocketAddrV4) -> [u8; REQUEST] {
    let mut message = [0; REQUEST];
    message[0..4].copy_from_slice(&(REQUEST as u32).to_ne_bytes());
    message[4..6].copy_from_slice(&SOCK_DIAG_BY_FAMILY.to_ne_bytes());
    message[6..8].copy_from_slice(&NLM_F_REQUEST.to_ne_bytes());
    message[16] = AF_INET;
    message[17] = IPPROTO_TCP;
    // Sockets of every state.
    message[20..24].fill(0xFF);
    message[24..60].copy_from_slice(&socket_id(local, remote));
    // INET_DIAG_NOCOOKIE: match by addresses only.
    message[64..72].fill(0xFF);
    message
}

fn read(response: &[u8], local: SocketAddrV4, remote: SocketAddrV4) -> io::Result<Option<u64>> {
    let word = |at: std::ops::Range<usize>| {
        let bytes: [u8; 4] = response.get(at)?.try_into().ok()?;
        Some(u32::from_ne_bytes(bytes))
    };
    let malformed = || io::Error::from(io::ErrorKind::InvalidData);
    let kind = word(4..8).ok_or_else(malformed)?.to_ne_bytes();
    match u16::from_ne_bytes([kind[0], kind[1]]) {
        NLMSG_ERROR => match word(16..20).ok_or_else(malformed)?.cast_signed() {
            error if error == -ENOENT => Ok(None),
            error => Err(io::Error::from_raw_os_error(-error)),
        },
        SOCK_DIAG_BY_FAMILY => {
            let inode = word(INODE).ok_or_else(malformed)?;
            // The lookup falls back to a listener on the local port.
            let wanted = socket_id(local, remote);
            // A dual-stack socket, as gRPC's C core and Java use, has the IPv4 address in the last of four words.
            let offset = if response[FAMILY] == AF_INET { 0 } else { 12 };
            let address =
                |at: std::ops::Range<usize>| &response[at.start + offset..at.end + offset];
            let same = response[PORTS] == wanted[0..4]
                && *address(SOURCE) == wanted[4..8]
                && *address(DESTINATION) == wanted[20..24];
            Ok((same && inode != 0).then_some(inode.into()))
        }
        _ => Err(malformed()),
    }
}

#[cfg(test)]
mod tests {
    use std::net::{SocketAddr, TcpListener, TcpStream};

    use super::*;

    fn v4(address: io::Result<SocketAddr>) -> SocketAddrV4 {
        match address.unwrap() {
            SocketAddr::V4(address) => address,
            SocketAddr::V6(address) => panic!("{address}"),
        }
    }

    #[test]
    fn inode_lookup_finds_only_the_dialing_socket() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let stream = TcpStream::connect(listener.local_addr().unwrap()).unwrap();
        let (local, remote) = (v4(stream.local_addr()), v4(stream.peer_addr()));
        let found = inode(local, remote).unwrap().unwrap();
        let link = std::fs::read_link(format!("/proc/self/fd/{}", stream.as_raw_fd()));
        let link = link.unwrap();
        assert_eq!(link.to_str().unwrap(), format!("socket:[{found}]"));
        let (accepted, _) = listener.accept().unwrap();
        assert_ne!(inode(remote, local).unwrap(), Some(found));
        // No socket is connected to itself, and the kernel's fallback to the listener must be ignored.
        assert_eq!(inode(remote, remote).unwrap(), None);
        drop(stream);
        // A child of another test keeps the socket open between its fork and its exec.
        let is_closed = (0..60_000).any(|_| {
            std::thread::sleep(std::time::Duration::from_millis(1));
            inode(local, remote).unwrap().is_none()
        });
        assert!(is_closed, "a closed socket has no owner");
        drop(accepted);
    }
}
