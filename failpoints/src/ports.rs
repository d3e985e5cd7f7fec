//! Reserves loopback TCP ports.
//!
//! A member's port must stay free while the member is down. If it were in the kernel's ephemeral range, an outgoing
//! connection could take it before the restart, or a proxy could connect to itself. So ports are chosen outside
//! `ip_local_port_range`, and each is reserved by a file lock for the life of its [`PortLease`], which keeps
//! concurrent harnesses from colliding.
//!
//! The lock files are in `gauntlet-ports` under `$XDG_RUNTIME_DIR`, or under the temporary directory if that is not
//! writable. They are never deleted, because deleting one would let two harnesses lock different files with the same name.
//! A harness that uses another lock directory is detected only while its port is bound.
//!
//! Sources: ip(7) `ip_local_port_range`, flock(2).

use std::fs::{self, File, Permissions};
use std::io::{self, Read, Write};
use std::net::Ipv4Addr;
use std::ops::RangeInclusive;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::OnceLock;

use nix::errno::Errno;
use nix::fcntl::{Flock, FlockArg};
use nix::unistd::{AccessFlags, access};
use tokio::net::TcpSocket;

use crate::sockets;

const EPHEMERAL: &str = "/proc/sys/net/ipv4/ip_local_port_range";

/// The lowest port normally used; most registered service ports are below it.
const LOWEST: u16 = 10240;

/// The fallback lower bound if the ephemeral range covers every port from [`LOWEST`] up.
const UNPRIVILEGED: u16 = 1024;

/// Enough ports for a few parallel runs.
const CANDIDATES_MIN: usize = 256;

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
    /// Not returned: if the ephemeral range covers all usable ports, some of them are leased anyway.
    #[error("{EPHEMERAL} is {start}-{end}, which leaves no port for members; narrow it")]
    NoneLeft { start: u16, end: u16 },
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
    _lock: Flock<File>,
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
    let directory = lock_directory()?;
    let start = spread(std::process::id(), candidates.len());
    let (head, tail) = candidates.split_at(start);
    for &port in tail.iter().chain(head) {
        match take(&directory, port) {
            Err(PortError::InUse { .. }) => {}
            taken => return taken,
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
    take(&lock_directory()?, port)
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

fn lock_directory() -> Result<PathBuf, PortError> {
    let base = std::env::var_os("XDG_RUNTIME_DIR")
        .map(PathBuf::from)
        .filter(|base| base.is_dir() && access(base, AccessFlags::W_OK | AccessFlags::X_OK).is_ok())
        .unwrap_or_else(std::env::temp_dir);
    let path = base.join("gauntlet-ports");
    match fs::create_dir(&path) {
        // World-writable and sticky like /tmp, because other users lease ports too.
        Ok(()) => fs::set_permissions(&path, Permissions::from_mode(0o1777)),
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        Err(error) => Err(error),
    }
    .map_err(|source| PortError::File {
        path: path.clone(),
        source,
    })?;
    Ok(path)
}

fn take(directory: &Path, port: u16) -> Result<PortLease, PortError> {
    let path = directory.join(port.to_string());
    let failed = |source| PortError::File {
        path: path.clone(),
        source,
    };
    let file = match open(&path) {
        // Its creator denied others access.
        Err(error) if error.kind() == io::ErrorKind::PermissionDenied => {
            let by = format!("another user: {} cannot be read", path.display());
            return Err(PortError::InUse { port, by });
        }
        file => file.map_err(failed)?,
    };
    let mut lock = match Flock::lock(file, FlockArg::LockExclusiveNonblock) {
        Ok(lock) => lock,
        Err((mut file, Errno::EWOULDBLOCK)) => {
            let mut owner = String::new();
            let _ = file.read_to_string(&mut owner);
            let by = match owner.trim().parse() {
                Ok(pid) => format!("a harness, {}", sockets::describe(pid)),
                Err(_) => "another harness".into(),
            };
            return Err(PortError::InUse { port, by });
        }
        Err((_, errno)) => return Err(failed(errno.into())),
    };
    if let Err(error) = probe(port) {
        let by = match sockets::listening_inode(port).and_then(sockets::holder) {
            Some(pid) => sockets::describe(pid),
            None => error.to_string(),
        };
        return Err(PortError::InUse { port, by });
    }
    // The pid is used only in the message above. Errors are ignored: another user's file may not be writable.
    let _ = lock.set_len(0);
    let _ = lock.write_all(std::process::id().to_string().as_bytes());
    Ok(PortLease { port, _lock: lock })
}

/// Checks that a port is free. Binds without listening: a process forked at this moment keeps the socket until its
/// exec, and a listening socket would block the next listener.
fn probe(port: u16) -> io::Result<()> {
    let socket = TcpSocket::new_v4()?;
    socket.set_reuseaddr(true)?;
    socket.bind((Ipv4Addr::LOCALHOST, port).into())
}

/// Opens or creates a lock file. Tries without `O_CREAT` first, which `fs.protected_regular` forbids for another
/// user's file. Locking does not need write access.
fn open(path: &Path) -> io::Result<File> {
    let existing = || {
        let mut options = File::options();
        let for_both = options.read(true).write(true).open(path);
        for_both.or_else(|_| File::open(path))
    };
    existing().or_else(|_| {
        let mut options = File::options();
        match options.read(true).write(true).create_new(true).open(path) {
            Err(error) if error.kind() == io::ErrorKind::AlreadyExists => existing(),
            // Other users lease ports too, so override the creator's umask.
            Ok(created) => created
                .set_permissions(Permissions::from_mode(0o666))
                .map(|()| created),
            failed => failed,
        }
    })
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
    fn lock_files_are_for_every_user_whatever_the_umask() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("10240");
        drop(open(&path).unwrap());
        let mode = fs::metadata(&path).unwrap().permissions().mode();
        assert_eq!(mode & 0o777, 0o666);
    }

    #[test]
    fn neighbouring_pids_start_far_apart() {
        for pid in [1, 500, 32_000, 4_194_303] {
            let (first, second) = (spread(pid, 20_000), spread(pid + 1, 20_000));
            assert!(first < 20_000 && first.abs_diff(second) > 1_000, "{pid}");
        }
    }
}
