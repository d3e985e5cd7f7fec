use std::fs::{self, File};
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use redb::backends::InMemoryBackend;
use redb::{
    Builder, Database, ReadTransaction, ReadableDatabase as _, ReadableTable as _,
    ReadableTableMetadata as _, StorageBackend as _, TableError,
};

use super::commit::begin;
use super::{BackendError, Bucket};

/// The number of pairs copied per transaction (etcd's defragLimit).
const CHUNK: usize = 10_000;

const CACHE_BYTES: usize = 128 << 20;

/// Opens or creates a database with all its buckets, and verifies its integrity.
pub(super) fn open_database(path: &Path) -> Result<Database, BackendError> {
    let failed = |error: redb::Error| BackendError::new("opening the database", path, error);
    let database = Builder::new()
        .set_cache_size(CACHE_BYTES)
        .set_check_integrity_on_open(true)
        .create(path)
        .map_err(|error| failed(error.into()))?;
    create_buckets(&database).map_err(failed)?;
    sync_directory(path)?;
    Ok(database)
}

/// Reads a bucket's values from the content of a database file, in the order of their keys. Opening a database repairs
/// it, so this works on a copy in memory.
pub fn read_values(file: &[u8], bucket: Bucket) -> Result<Vec<Vec<u8>>, redb::Error> {
    let memory = InMemoryBackend::new();
    memory.set_len(file.len() as u64)?;
    memory.write(0, file)?;
    let database = Builder::new()
        .set_check_integrity_on_open(true)
        .create_with_backend(memory)?;
    let table = database.begin_read()?.open_table(bucket.table())?;
    table
        .iter()?
        .map(|pair| Ok(pair?.1.value().to_vec()))
        .collect()
}

/// Creates a database under another name first, since redb cannot open a file whose creation was interrupted.
pub(super) fn create_database(path: &Path) -> Result<(), BackendError> {
    let temporary = path.with_extension("new");
    // This fails unless an earlier creation was interrupted.
    let _ = fs::remove_file(&temporary);
    drop(open_database(&temporary)?);
    fs::rename(&temporary, path)
        .map_err(|error| BackendError::new("creating the database", path, error))
}

fn create_buckets(database: &Database) -> Result<(), redb::Error> {
    let present = database.begin_read()?;
    let mut missing = Vec::new();
    for bucket in Bucket::ALL {
        match present.open_table(bucket.table()) {
            Ok(_) => {}
            Err(TableError::TableDoesNotExist(_)) => missing.push(bucket),
            Err(error) => return Err(error.into()),
        }
    }
    if missing.is_empty() {
        return Ok(());
    }
    let transaction = begin(database)?;
    for bucket in missing {
        transaction.open_table(bucket.table())?;
    }
    Ok(transaction.commit()?)
}

/// Syncs the parent directory, so that a newly created or renamed file survives a crash.
pub(super) fn sync_directory(path: &Path) -> Result<(), BackendError> {
    let directory = match path.parent() {
        Some(parent) if parent != Path::new("") => parent,
        _ => Path::new("."),
    };
    File::open(directory)
        .and_then(|directory| directory.sync_all())
        .map_err(|error| BackendError::new("syncing", directory, error))
}

/// A read-only view of the database as of its last commit.
pub(super) struct Source {
    transaction: ReadTransaction,
    path: PathBuf,
}

impl Source {
    pub(super) fn begin(database: &Database, path: &Path) -> Result<Self, BackendError> {
        let transaction = database
            .begin_read()
            .map_err(|error| BackendError::new("reading", path, error))?;
        Ok(Self {
            transaction,
            path: path.to_owned(),
        })
    }

    /// Copies all pairs to a new file, and syncs the file and its directory.
    pub(super) fn copy_to(&self, path: &Path) -> Result<(), BackendError> {
        match fs::remove_file(path) {
            Err(error) if error.kind() != ErrorKind::NotFound => {
                return Err(BackendError::new("removing", path, error));
            }
            _ => {}
        }
        let copy = open_database(path)?;
        self.fill(&copy)
            .map_err(|error| BackendError::new("copying the database to", path, error))?;
        copy.close()
            .map_err(|error| BackendError::new("closing", path, error))
    }

    fn fill(&self, copy: &Database) -> Result<(), redb::Error> {
        for bucket in Bucket::ALL {
            let from = self.transaction.open_table(bucket.table())?;
            let mut pairs = from.iter()?.peekable();
            while pairs.peek().is_some() {
                let transaction = begin(copy)?;
                let mut to = transaction.open_table(bucket.table())?;
                for pair in pairs.by_ref().take(CHUNK) {
                    let (key, value) = pair?;
                    fail::fail_point!("copyBeforePut");
                    to.insert(key.value(), value.value())?;
                }
                drop(to);
                transaction.commit()?;
            }
        }
        Ok(())
    }

    pub(super) fn hash(&self) -> Result<u32, BackendError> {
        self.hash_buckets()
            .map_err(|error| BackendError::new("reading", &self.path, error))
    }

    fn hash_buckets(&self) -> Result<u32, redb::Error> {
        let mut hash = 0;
        for bucket in Bucket::ALL {
            hash = crc32c::crc32c_append(hash, bucket.name().as_bytes());
            for pair in self.transaction.open_table(bucket.table())?.iter()? {
                let (key, value) = pair?;
                let key = key.value();
                if bucket == Bucket::Meta && (key == b"consistent_index" || key == b"term") {
                    continue;
                }
                hash = crc32c::crc32c_append(hash, key);
                hash = crc32c::crc32c_append(hash, value.value());
            }
        }
        Ok(hash)
    }

    pub(super) fn size(&self) -> Result<i64, BackendError> {
        let mut bytes = 0;
        for bucket in Bucket::ALL {
            bytes += self
                .transaction
                .open_table(bucket.table())
                .map_err(redb::Error::from)
                .and_then(|table| Ok(table.stats()?))
                .map(|stats| {
                    stats.stored_bytes() + stats.metadata_bytes() + stats.fragmented_bytes()
                })
                .map_err(|error| BackendError::new("reading", &self.path, error))?;
        }
        Ok(i64::try_from(bytes).unwrap_or(i64::MAX))
    }
}
