//! A process's file operations, in the order in which they returned.
//!
//! The launcher installs a seccomp filter that stops the process at every system call that can change a file, and at no
//! other. The process's [`Tracer`](crate::trace::Tracer) writes those in one directory to a recording, together with
//! what the process sends to its Raft peers. A thread stays stopped until its call is recorded, so whatever depends on
//! a call is recorded after it. [`Replay`](crate::disk::Replay) derives crash states from a recording.
//!
//! The file has one line of JSON for each operation, followed by the operation's data.

pub(crate) mod filter;

use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Read as _};
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};

/// What a tracer records.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Options {
    /// The directory whose files are recorded.
    pub dir: PathBuf,
    pub output: PathBuf,
    /// The size of `output` at which the recording ends with [`Call::Full`].
    pub bytes_max: u64,
    /// If set, the seed that chooses the calls before which a thread is held briefly.
    pub holds: Option<u64>,
}

impl Options {
    pub fn new(dir: PathBuf, output: PathBuf, bytes_max: u64) -> Self {
        Self {
            dir,
            output,
            bytes_max,
            holds: None,
        }
    }
}

/// A successful system call. A `file` is an inode number, which the latest [`Call::Open`] with that number defines.
/// Paths are relative to the recorded directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Call {
    /// Opens a regular file, and creates it if it does not exist.
    Open {
        file: u64,
        path: PathBuf,
    },
    Write {
        file: u64,
        at: u64,
    },
    Resize {
        file: u64,
        to: u64,
    },
    Allocate {
        file: u64,
        mode: i32,
        at: u64,
        len: u64,
    },
    Sync {
        file: u64,
    },
    SyncDirectory {
        path: PathBuf,
    },
    SyncAll,
    Mkdir {
        path: PathBuf,
    },
    /// Removes a file or an empty directory.
    Remove {
        path: PathBuf,
    },
    Rename {
        from: PathBuf,
        to: PathBuf,
    },
    Link {
        from: PathBuf,
        to: PathBuf,
    },
    /// Writes to a connection of etcd's peer protocol.
    Send {
        socket: u64,
    },
    /// The process can now change files in a way that is not recorded.
    Unseen {
        how: String,
    },
    Full,
    /// The process has exited. If a call was `unfinished`, that call may have taken effect.
    End {
        unfinished: bool,
    },
    /// Follows a [`Call::Write`] with `O_SYNC`, `O_DSYNC` or their `RWF_` forms, which sync no other write.
    SyncLastWrite {
        file: u64,
    },
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Operation {
    /// The CLOCK_MONOTONIC time at which the call returned.
    pub monotonic_ns: u64,
    /// The time at which the call began. A sync covers only the operations that had returned by then.
    pub entered_ns: u64,
    pub call: Call,
    /// The return addresses on the caller's stack, innermost first.
    pub stack: Vec<u64>,
    pub data: Vec<u8>,
}

impl Operation {
    /// An operation that begins and returns now.
    pub fn new(call: Call, data: Vec<u8>) -> Self {
        let now = monotonic_ns();
        Self {
            monotonic_ns: now,
            entered_ns: now,
            call,
            stack: Vec::new(),
            data,
        }
    }

    /// Appends the operation with a single write, and returns its size.
    #[cfg(target_arch = "x86_64")]
    pub(crate) fn write_to(&self, mut output: &File) -> io::Result<u64> {
        use std::io::Write as _;
        let head = (
            self.monotonic_ns,
            self.entered_ns,
            &self.call,
            &self.stack,
            self.data.len(),
        );
        let mut bytes = serde_json::to_vec(&head)?;
        bytes.push(b'\n');
        bytes.extend_from_slice(&self.data);
        output.write_all(&bytes)?;
        Ok(bytes.len() as u64)
    }
}

/// The current CLOCK_MONOTONIC time.
pub fn monotonic_ns() -> u64 {
    let now = nix::time::clock_gettime(nix::time::ClockId::CLOCK_MONOTONIC);
    now.map_or(0, |now| std::time::Duration::from(now).as_nanos() as u64)
}

/// Reads the recording of a process that has exited. Waits until its tracer has finished the file.
pub fn read(path: &Path) -> io::Result<impl Iterator<Item = io::Result<Operation>> + use<>> {
    let file = File::open(path)?;
    file.lock_shared()?;
    let mut input = BufReader::new(file);
    let mut next = move || {
        let mut line = String::new();
        if input.read_line(&mut line)? == 0 {
            return Ok(None);
        }
        let (monotonic_ns, entered_ns, call, stack, len): (u64, u64, Call, Vec<u64>, usize) =
            serde_json::from_str(&line)?;
        let mut data = vec![0; len];
        input.read_exact(&mut data)?;
        Ok(Some(Operation {
            monotonic_ns,
            entered_ns,
            call,
            stack,
            data,
        }))
    };
    Ok(std::iter::from_fn(move || next().transpose()))
}
