//! The processes and sockets of a member's process group.

use std::fs::File;
use std::io::{BufRead as _, BufReader};

use super::Handle;
use crate::sockets;

/// The state of a listening socket in `/proc/net/tcp`.
const LISTEN: &str = "0A";

impl Handle {
    /// Whether a process in the member's process group listens on this TCP port.
    pub fn listens_on(&self, port: u16) -> bool {
        let pid = self.pid();
        let mut inodes = ["tcp", "tcp6"]
            .into_iter()
            .filter_map(|table| listening_inode(&format!("/proc/{pid}/net/{table}"), port));
        inodes.any(|inode| self.holds_socket(inode))
    }

    /// Whether a process in the member's process group has the socket `inode` open.
    pub fn holds_socket(&self, inode: u64) -> bool {
        sockets::holds(self.pid(), inode) || group_holding(&[self.pid()], inode).is_some()
    }

    /// Whether a thread of the process is in uninterruptible sleep, which usually means that it waits for a disk.
    pub fn waits_for_io(&self) -> bool {
        let threads = procfs::process::Process::new(self.pid()).and_then(|process| process.tasks());
        let mut threads = threads.into_iter().flatten().flatten();
        threads.any(|thread| thread.stat().is_ok_and(|stat| stat.state == 'D'))
    }
}

/// Returns the process group in `groups` that has a process with the socket `inode` open. Scans all of `/proc`.
pub(crate) fn group_holding(groups: &[i32], inode: u64) -> Option<i32> {
    let processes = procfs::process::all_processes().ok()?.flatten();
    processes
        .filter_map(|process| process.stat().ok())
        .find(|stat| groups.contains(&stat.pgrp) && sockets::holds(stat.pid, inode))
        .map(|stat| stat.pgrp)
}

/// Finds the inode of the socket that listens on `port`, in a table such as `/proc/net/tcp`. The kernel lists listening
/// sockets first, so the search stops at the first other socket.
fn listening_inode(table: &str, port: u16) -> Option<u64> {
    let suffix = format!(":{port:04X}");
    for line in BufReader::new(File::open(table).ok()?).lines().skip(1) {
        let line = line.ok()?;
        let columns: Vec<_> = line.split_whitespace().collect();
        if *columns.get(3)? != LISTEN {
            return None;
        }
        if columns[1].ends_with(&suffix) {
            return columns.get(9)?.parse().ok();
        }
    }
    None
}
