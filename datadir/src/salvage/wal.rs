//! Finds writes that are, or may be, in a member's WAL but not in its database.

use api::pb::etcdserverpb::alarm_request::AlarmAction;
use api::pb::storagepb::InternalRequest;

use super::effects::count_saved;
use crate::member::log_beside;
use crate::{Database, Entry, Log, Meta};

/// The reasons, one sentence each, why acknowledged writes may be missing from `database`, according to the WAL next
/// to it. Empty only if the WAL is intact and the database has the effect of all its writes, or if the database is a
/// snapshot, which has no WAL.
pub fn left_in_wal(database: &Database) -> Vec<String> {
    if database.checksum.is_some() {
        return Vec::new();
    }
    let unknown = "Writes that were acknowledged but not yet saved in the database are left out";
    let path = std::fs::canonicalize(database.path()).ok();
    let dir = log_beside(database.path()).or_else(|| log_beside(&path?));
    let Some(dir) = dir else {
        return vec![format!(
            "There is no WAL (member/wal) next to the database, and no snapshot checksum at its end. {unknown}, if there are any."
        )];
    };
    let (log, suspicious_end) = match Log::read(&dir, true) {
        Ok(read) => read,
        Err(error) => {
            return vec![format!(
                "The WAL cannot be read ({error}). {unknown}, if there are any."
            )];
        }
    };
    let mut reasons = match Meta::read(database) {
        Ok(meta) => unapplied(&log, database, &meta),
        Err(_) => vec![format!(
            "The database's consistent index cannot be read, so it is unknown which of the WAL entries up to {} are left out.",
            log.last()
        )],
    };
    if let Some(error) = log.damage.as_ref().or(suspicious_end.as_ref()) {
        reasons.push(format!(
            "The WAL cannot be read after entry {} ({error}). Later entries are left out, if there are any.",
            log.last()
        ));
    }
    reasons
}

fn unapplied(log: &Log, database: &Database, meta: &Meta) -> Vec<String> {
    let applied = meta.consistent_index;
    let mut reasons = Vec::new();
    let after = || log.entries.values().filter(|entry| entry.index > applied);
    let (indexes, requests): (Vec<_>, Vec<_>) = after()
        .filter_map(|entry| Some((entry.index, write_request(entry)?)))
        .unzip();
    let writes = indexes
        .into_iter()
        .skip(count_saved(database, meta, &requests));
    // The commit index is saved lazily, so it is only a lower bound.
    let (committed, uncertain): (Vec<_>, Vec<_>) = writes.partition(|index| *index <= log.commit);
    for (indexes, state) in [
        (committed, "committed"),
        (uncertain, "may have been committed and acknowledged"),
    ] {
        let which = match indexes[..] {
            [] => continue,
            [only] => format!("1 write in WAL entry {only} is"),
            [first, .., last] => {
                format!(
                    "{} writes in WAL entries {first} to {last} are",
                    indexes.len()
                )
            }
        };
        reasons.push(format!(
            "{which} left out ({state}): the database's consistent index is {applied}."
        ));
    }
    let end = log.last().max(log.snapshot).max(log.commit);
    if end < applied {
        reasons.push(format!(
            "The WAL ends at entry {end}, before the database's consistent index {applied}: its end is lost, with any later writes."
        ));
    } else if let absent @ 1.. = end - applied - after().count() as u64 {
        reasons.push(format!(
            "{absent} of the entries {} to {end} are in neither the database nor the WAL, and are left out.",
            applied + 1
        ));
    }
    reasons
}

/// An entry's request, if it can change keys, leases, alarms, users or roles. A restore discards the membership.
fn write_request(entry: &Entry) -> Option<InternalRequest> {
    let request = entry.request()?;
    let body = InternalRequest {
        id: 0,
        header: None,
        alarm: request
            .alarm
            .filter(|alarm| alarm.action() != AlarmAction::Get),
        ..request
    };
    (body != InternalRequest::default()).then_some(body)
}
