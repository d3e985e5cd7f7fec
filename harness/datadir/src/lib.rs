//! Reads the data files of etcd 3.4 and later, without modifying them. The readable part of a damaged database can be
//! [copied to a new file](salvage), which a [`Writer`] creates, and a snapshot can be [restored](restore()).
//!
//! [`Layout`] locates the parts of a data directory. A [`Database`] is a bbolt file: [`Database::rows`] iterates over a
//! bucket one page at a time, and [`Database::check`] verifies all of it. [`Wal`] streams the WAL, and [`SnapFile`] reads
//! a Raft snapshot. [`compare`] compares several members in one pass. Memory does not grow with the size of the values.
//!
//! Files may be untrusted, damaged, or copied while a member was writing to them. Every length is checked against the
//! file's size, and damage is reported as an [`Error`] with the path and byte offset.
//!
//! Sources: bbolt's `page.go`, `node.go` and `db.go`; etcd's `server/storage/wal` and `server/storage/schema`.
#![forbid(unsafe_code)]

mod applied;
mod bolt;
mod compare;
mod decoding;
mod entry_kind;
#[cfg(test)]
mod fuzz;
mod layout;
mod log;
mod member;
mod membership;
mod restore;
mod salvage;
mod schema;
mod snap;
mod tree;
mod wal;
mod writer;

use std::path::{Path, PathBuf};

pub use applied::{AppliedState, BucketDigests, RowDifference};
pub use bolt::{Database, Row, Rows};
pub use compare::{Compared, Difference, compare};
pub use decoding::{RowKind, UndecodableRow};
pub use entry_kind::EntryKind;
pub use layout::{Layout, is_member};
pub use log::Entry;
pub use member::{Member, Meta, Revision};
pub use membership::{ConfState, MemberChange, Membership, Peer};
pub use restore::restore;
pub use salvage::{
    Evidence, ExclusiveData, Inventory, MemberWal, Recovered, Reference, SalvageInput,
    SalvageReport, Salvaged, Verification, salvage, salvage_files,
};
pub use schema::BUCKETS;
pub use snap::{SnapFile, snap_files};
pub use tree::{Defect, DefectKind};
pub use wal::{
    SnapshotRecord, WAL_FILE_BYTES, Wal, WalCursor, WalEnd, WalFile, WalRecord, WalWriter,
    wal_files,
};
pub use writer::Writer;

/// Why files cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("{}: {source}", path.display())]
    Io {
        path: PathBuf,
        source: std::io::Error,
    },
    /// The path is not an etcd database or data directory.
    #[error("{}: {why}", path.display())]
    NotEtcd { path: PathBuf, why: String },
    #[error("{}: damaged at byte {at}: {why}", path.display())]
    Damaged { path: PathBuf, at: u64, why: String },
}

/// Opens a file for reading. Rejects a FIFO or a device, which could block forever.
fn open_regular(path: &Path) -> std::io::Result<std::fs::File> {
    if !path.metadata()?.is_file() {
        return Err(std::io::Error::other("it is not a regular file"));
    }
    std::fs::File::open(path)
}

impl Error {
    fn io(path: &Path) -> impl FnOnce(std::io::Error) -> Self + use<'_> {
        |source| Self::Io {
            path: path.to_owned(),
            source,
        }
    }
}
