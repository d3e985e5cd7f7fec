use fail::fail_point;
use redb::{Database, WriteTransaction};

use super::Shared;
use super::pending::Pending;

/// Writes what is pending to the file, durably. Readers go on meanwhile; the caller holds the
/// writers' lock. The process ends if that fails, as etcd does: durability cannot be guaranteed.
pub(super) fn commit(shared: &Shared) {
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
    shared.change_view().pending = Pending::default();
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

/// A durable transaction in two phases: see the module's head.
pub(super) fn begin(database: &Database) -> Result<WriteTransaction, redb::Error> {
    let mut transaction = database.begin_write()?;
    transaction.set_two_phase_commit(true);
    Ok(transaction)
}
