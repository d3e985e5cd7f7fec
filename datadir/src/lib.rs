//! Reads the files of etcd's members, of every release since 3.4, and never writes to them. What can be read of a
//! damaged database can be [written to another file](salvage), by a [`Writer`] of such files.
//!
//! A [`Member`] is what somebody has: a data directory, a bare database, or a snapshot. Its [`Database`] is a file of
//! bbolt: [`Database::rows`] walks a bucket's keys in order, a page at a time, so that a large store takes little
//! memory. Its [`Log`] is the entries that members agreed on.
//! [`compare`] goes through several members at once.
//!
//! Files may come from strangers, be damaged, or be copied while a member wrote to them: every length is held to the
//! file's, and what is wrong is an [`Error`] with file and byte.
//!
//! Sources: bbolt's `page.go`, `node.go` and `db.go`; etcd's `server/storage/wal` and `server/storage/schema`.
#![forbid(unsafe_code)]

mod bolt;
mod compare;
mod log;
mod member;
mod salvage;
mod writer;

use std::path::{Path, PathBuf};

pub use bolt::{Database, Row, Rows};
pub use compare::{Compared, Difference, compare};
pub use log::{Entry, Log};
pub use member::{Member, Meta, Revision, is_member};
pub use salvage::{Salvaged, left_in_wal, salvage, salvage_into};
pub use writer::Writer;

/// Why files cannot be read.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    #[error("{}: {source}", path.display())]
    Io {
        path: PathBuf,
        source: std::io::Error,
    },
    /// It is no file or directory of etcd's.
    #[error("{}: {why}", path.display())]
    NotEtcd { path: PathBuf, why: String },
    #[error("{}: damaged at byte {at}: {why}", path.display())]
    Damaged { path: PathBuf, at: u64, why: String },
}

impl Error {
    fn io(path: &Path) -> impl FnOnce(std::io::Error) -> Self + use<'_> {
        |source| Self::Io {
            path: path.to_owned(),
            source,
        }
    }
}
