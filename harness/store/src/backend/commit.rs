use fail::fail_point;
use redb::{Database, WriteTransaction};

use super::BackendState;
use super::pending::Pending;

/// Durably commits the pending writes without blocking readers. The caller holds the write lock.
/// On failure the process exits, as etcd does, because durability cannot be guaranteed.
pub(super) fn commit(shared: &BackendState) {
    let database = shared.database();
    let written = {
        let view = shared.view();
        write(&database, &view.pending)
    };
    fail_point!("beforeCommit");
    let committed = written.and_then(|transaction| Ok(transaction.commit()?));
    fail_point!("afterCommit");
    if let Err(error) = committed {
        crate::fatal!("failed to commit tx", "error": error.to_string());
    }
    fail_point!("beforeStartDBTxn");
    shared.view_mut().pending = Pending::default();
    fail_point!("afterStartDBTxn");
}

fn write(database: &Database, pending: &Pending) -> Result<WriteTransaction, redb::Error> {
    let transaction = begin(database)?;
    for (bucket, writes) in pending.buckets() {
        let mut table = transaction.open_table(bucket.table())?;
        for (key, value) in writes {
            match value {
                Some(value) => table.insert(key.as_slice(), value.as_slice())?,
                None => table.remove(key.as_slice())?,
            };
        }
    }
    Ok(transaction)
}

/// Begins a durable transaction with two-phase commit; see the `backend` module's documentation.
pub(super) fn begin(database: &Database) -> Result<WriteTransaction, redb::Error> {
    let mut transaction = database.begin_write()?;
    transaction.set_two_phase_commit(true);
    Ok(transaction)
}
