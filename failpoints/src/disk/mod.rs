//! Disks that lose power, tear writes, fail and flip bits.
//!
//! A [`DiskServer`] is a separate process that serves FUSE file systems in its own mount namespace. Members enter the
//! namespace ([`SpawnSpec::namespaces`](crate::process::SpawnSpec::namespaces)) and keep their data directory on a
//! [`Disk`] there. No mounts are left behind if all processes are killed: the kernel drops them with the namespace.
//!
//! [`Replay`] applies the same model to recorded file operations, and needs neither FUSE nor root.
//!
//! # Durability model
//!
//! The backing directory always holds the data that readers see. The server also tracks which of that data would
//! survive a power loss:
//!
//! * *A file's data and size* are durable once fsync or fdatasync of the file has returned. Both calls cover the
//!   size, because data beyond the durable size could not be read back (fsync(2), fdatasync(2)). The backing file is
//!   really synced. No sync covers a change that was made after the call began.
//! * *A write with O_SYNC or O_DSYNC* makes its own bytes durable, with the file's earlier truncations and allocations,
//!   but no other write (open(2)). On a [`Disk`] it syncs the whole file, because FUSE passes no range.
//! * *Directory operations* (create, link, rename, unlink, mkdir, rmdir): according to fsync(2), syncing a file does
//!   not make its directory entry durable; the directory must be synced too. Real file systems give stronger
//!   guarantees, which vary. The two modes here follow the persistence properties in Pillai et al., "All File Systems
//!   Are Not Created Equal" (OSDI 2014):
//!
//!   [`Metadata::Ordered`], the default, models ext4's journal (`data=ordered`, see the kernel's
//!   `admin-guide/ext4.rst`). Operations become durable in the order in which they were made. Syncing a file commits
//!   them up to the last one that involved the file, or all of them if its size changed, because the size is part of
//!   the same transaction. Syncing a directory commits up to the last operation in it. Before a rename over another
//!   file is committed, the renamed file's data is written (`auto_da_alloc`). Other files' data is not, so a new file
//!   may be durable but empty. Unlike ext4, this mode does not commit when blocks are allocated for other reasons, and
//!   it does not commit every few seconds: anything that was never synced is lost.
//!
//!   [`Metadata::Strict`] gives only the POSIX guarantees. Syncing a file never commits a directory operation. Syncing
//!   a directory commits the operations in that directory and the earlier ones that they depend on. A rename stays
//!   atomic, as on every Linux file system, but makes no data durable. A write can survive without the truncation that
//!   preceded it.
//!
//! * Modes, owners and times are not modelled: they are as durable as the backing directory makes them.
//!
//! LazyFS (Ramos et al., "When Amnesia Strikes", VLDB 2024), which etcd's own robustness tests use, differs: it loses
//! data, but every directory operation is durable immediately.
//!
//! etcd relies on these rules. The WAL is preallocated (fallocate), written, and made durable by fdatasync before
//! entries are acknowledged; a new WAL directory is renamed into place, then its parent is synced; snapshots are
//! synced before the WAL refers to them (`server/storage/wal`, `server/etcdserver/api/snap`). bbolt writes pages with
//! pwrite(2), calls fdatasync before and after writing the meta page, and reads through a shared mapping
//! (`bbolt/db.go`). The page cache must therefore stay enabled. The server invalidates it whenever the underlying data
//! changes: at each power loss, and when bit flips start and stop.
//!
//! # Limits
//!
//! Unsynced data is kept in memory. When it exceeds [`Options::dirty_limit`], the oldest half is made durable, as a
//! kernel writes back dirty pages; [`Stats::writebacks`] counts this. The same happens when more than 4096 directory
//! operations are uncommitted. The kernel may split a write, and always does above 1 MiB; each part counts as a
//! separate write. Device files, pipes, sockets and extended attributes are not supported. sync(2) and syncfs(2) make
//! nothing durable, because the kernel does not forward them to FUSE.

mod attributes;
mod backing;
mod client;
mod content;
mod files;
mod fs;
mod holes;
mod image;
mod journal;
mod loss;
#[cfg(test)]
mod model;
mod names;
mod probe;
mod replay;
mod report;
mod resume;
mod rule;
mod server;
mod shared;
#[cfg(test)]
mod tests;
mod tree;
mod volume;

pub use client::{Disk, DiskServer};
pub use journal::Metadata;
pub use loss::Survival;
pub use probe::probe;
pub use replay::{Crash, Replay, Replayed, copy_dir};
pub use report::{FileLoss, PowerLoss, Stats, Unsynced, UnsyncedFile};
pub use rule::{Effect, Op, Rule, RuleId};
pub use server::server_main;

use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Options {
    pub metadata: Metadata,
    /// The maximum memory used for unsynced data, in bytes.
    pub dirty_limit: u64,
}

impl Default for Options {
    fn default() -> Self {
        Self {
            metadata: Metadata::default(),
            dirty_limit: 256 << 20,
        }
    }
}

#[derive(Debug, thiserror::Error)]
pub enum DiskError {
    #[error("cannot start the FUSE server for simulated disks: {0}")]
    Start(String),
    #[error("disk `{disk}`: {reason}")]
    Refused { disk: String, reason: String },
    /// The server did not respond within 60 s.
    #[error("the FUSE server for simulated disks did not respond in time")]
    Late,
    #[error("the FUSE server for simulated disks has exited")]
    Ended,
}
