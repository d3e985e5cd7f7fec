//! Identifies the local user behind a connection, and decides which files that user could read.

use std::net::SocketAddr;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use nix::unistd::geteuid;

const READ: u32 = 0o4;
const SEARCH: u32 = 0o1;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Visitor {
    /// The server's own user, or root.
    Owner,
    /// Another user, whose ID is `None` if the connection has already been closed.
    Other(Option<u32>),
}

impl Visitor {
    /// The user who owns the client's end of a connection on loopback.
    pub(super) fn of(client: SocketAddr, server: SocketAddr) -> Self {
        let is_at = |address: SocketAddr, other: SocketAddr| {
            address.ip().to_canonical() == other.ip() && address.port() == other.port()
        };
        let tables = [procfs::net::tcp(), procfs::net::tcp6()];
        let mut sockets = tables.into_iter().flatten().flatten();
        // A socket that its process has closed has no inode, and is listed as root's.
        let socket = sockets.find(|socket| {
            socket.inode != 0
                && is_at(socket.local_address, client)
                && is_at(socket.remote_address, server)
        });
        match socket.map(|socket| socket.uid) {
            Some(uid) if uid == 0 || uid == geteuid().as_raw() => Self::Owner,
            uid => Self::Other(uid),
        }
    }

    /// Whether the visitor could read the file or directory at this absolute path, which has no symlinks.
    pub(super) fn can_read(self, path: &Path) -> bool {
        let Self::Other(uid) = self else {
            return true;
        };
        let has = |path: &Path, permission: u32| {
            path.metadata().is_ok_and(|about| {
                // The visitor's groups are unknown, so the permission must not depend on them.
                let bits = if Some(about.uid()) == uid {
                    permission << 6
                } else {
                    permission << 3 | permission
                };
                about.mode() & bits == bits
            })
        };
        has(path, READ) && path.ancestors().skip(1).all(|dir| has(dir, SEARCH))
    }
}

#[cfg(test)]
mod tests {
    use std::fs::{self, Permissions};
    use std::net::{TcpListener, TcpStream};
    use std::os::unix::fs::PermissionsExt as _;

    use super::*;

    #[test]
    fn only_an_open_connection_identifies_its_user() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let server = listener.local_addr().unwrap();
        let stream = TcpStream::connect(server).unwrap();
        let client = stream.local_addr().unwrap();
        assert_eq!(Visitor::of(client, server), Visitor::Owner);
        assert_eq!(Visitor::of(server, server), Visitor::Other(None));
    }

    #[test]
    fn another_user_needs_the_permissions_of_the_file_and_its_directories() {
        let dir = tempfile::tempdir_in("/tmp").unwrap();
        let file = dir.path().join("log");
        fs::write(&file, "").unwrap();
        for (of_dir, of_file, expected) in [
            (0o755, 0o644, true),
            (0o700, 0o644, false),
            (0o755, 0o640, false),
        ] {
            fs::set_permissions(dir.path(), Permissions::from_mode(of_dir)).unwrap();
            fs::set_permissions(&file, Permissions::from_mode(of_file)).unwrap();
            assert_eq!(Visitor::Other(None).can_read(&file), expected);
            assert!(Visitor::Owner.can_read(&file));
        }
    }
}
