//! Lists the keys that differ between members. Only one member's keys are in memory at a time.

use std::collections::{BTreeMap, HashMap, HashSet};

use checker::history::{Bytes, KeyValue};
use checker::model::Store;
use datadir::{Error, Wal};
use reports::inspection::Inspection;

use crate::compare::Participant;
use crate::replay::{Operations, abbreviate, catch_up, digest, key_digest, load_store};
use crate::values::{KEYS_MAX, describe_key};

/// Maximum total size of the values that are loaded for the report. Further keys are only counted.
const VALUE_BYTES_MAX: usize = 64 << 20;

/// The point in the history at which members are compared, so that lag does not show as a difference.
#[derive(Clone, Copy)]
enum CommonPoint<'w> {
    /// Compare the members as they would be after applying this WAL up to this index.
    Index(&'w Wal, u64),
    Revision(i64),
}

pub(crate) fn list(
    found: &mut Inspection,
    participants: &[Participant<'_>],
    columns: usize,
) -> Result<(), Error> {
    let replays = participants
        .iter()
        .filter_map(|participant| participant.verification.replay.as_ref());
    found.keys_all = replays.map(|replay| replay.final_keys).max().unwrap_or(0);
    if participants.len() < 2 {
        return Ok(());
    }
    let point = common_point(participants, found.split);
    let has_lag = participants
        .iter()
        .any(|participant| participant.applied() != participants[0].applied());
    if matches!(point, CommonPoint::Revision(i64::MAX)) && has_lag && !found.split {
        found.missing.push(
            "A compaction has left no revision that all of them have, so the keys that differ include those that one only lags in.".into(),
        );
    }
    // For the digest of each key: the digest of its first state, and the number of members that have that state.
    let mut states: HashMap<u64, (u64, usize)> = HashMap::new();
    for participant in participants {
        let Some(store) = load(participant, point)? else {
            found.coverage.unchecked.push(
                "The keys that differ are not listed, because there are too many keys.".into(),
            );
            return Ok(());
        };
        for kv in store.key_values() {
            let state = key_digest(kv.key.as_slice(), Some(kv));
            let (first, count) = states
                .entry(digest(kv.key.as_slice()))
                .or_insert((state, 0));
            *count += usize::from(*first == state);
        }
    }
    if found.keys_all == 0 {
        found.keys_all = states.len();
    }
    let differing = states
        .into_iter()
        .filter(|(_, (_, count))| *count < participants.len());
    let differing: HashSet<u64> = differing.map(|(key, _)| key).collect();
    found.keys_differ = differing.len();

    let mut held: BTreeMap<Bytes, Vec<Option<KeyValue>>> = BTreeMap::new();
    for participant in participants {
        let store = load(participant, point)?.unwrap_or_default();
        for kv in store
            .key_values()
            .filter(|kv| differing.contains(&digest(kv.key.as_slice())))
        {
            let row = held
                .entry(kv.key.clone())
                .or_insert_with(|| vec![None; columns]);
            row[participant.position] = Some(KeyValue::clone(kv));
            if held.len() > KEYS_MAX {
                held.pop_last();
            }
        }
    }
    let values = read_values(participants, point, &held)?;
    let mut held = Vec::from_iter(held);
    // Differences in value are listed before differences only in revision.
    held.sort_by_key(|(_, row)| {
        let value =
            |participant: &Participant<'_>| row[participant.position].as_ref().map(|kv| &kv.value);
        participants
            .iter()
            .all(|participant| value(participant) == value(&participants[0]))
    });
    for (key, mut row) in held {
        let restore = |kv: &mut KeyValue| {
            values
                .get(kv.value.as_slice())
                .map(|value| kv.value = value.clone())
                .is_some()
        };
        if row.iter_mut().flatten().all(restore) {
            found.keys.push(describe_key(&key, &row));
        }
    }
    Ok(())
}

fn common_point<'w>(participants: &[Participant<'w>], is_split: bool) -> CommonPoint<'w> {
    let indexes = || participants.iter().map(Participant::applied);
    let (from, to) = (indexes().min().unwrap_or(0), indexes().max().unwrap_or(0));
    let are_members = participants
        .iter()
        .all(|participant| participant.member.is_data_dir());
    let wals = participants
        .iter()
        .filter_map(|participant| participant.member.wal.as_ref());
    let wal = wals
        .filter(|wal| are_members && !is_split && wal.covers(from, to))
        .max_by_key(|wal| wal.last());
    if let Some(wal) = wal {
        let will_reapply = participants.iter().any(Participant::will_reapply);
        return CommonPoint::Index(wal, if will_reapply { wal.last() } else { to });
    }
    let revision = participants
        .iter()
        .map(Participant::revision)
        .min()
        .unwrap_or(0);
    let is_readable = participants
        .iter()
        .all(|participant| participant.store.meta.compacted() <= revision);
    CommonPoint::Revision(if is_readable && from < to && !is_split {
        revision
    } else {
        i64::MAX
    })
}

fn load(participant: &Participant<'_>, point: CommonPoint<'_>) -> Result<Option<Store>, Error> {
    match point {
        CommonPoint::Revision(revision) => {
            load_store(participant.store, revision.min(participant.revision()))
        }
        CommonPoint::Index(wal, index) => {
            let mut store = load_store(participant.store, participant.revision())?;
            if let Some(store) = &mut store {
                catch_up(
                    store,
                    participant.store,
                    wal,
                    index,
                    participant.verification.replay.as_ref(),
                )?;
            }
            Ok(store)
        }
    }
}

/// Loads the full values of the differing keys in `held`, which has only shortened values. Returns a map from shortened
/// to full value.
fn read_values(
    participants: &[Participant<'_>],
    point: CommonPoint<'_>,
    held: &BTreeMap<Bytes, Vec<Option<KeyValue>>>,
) -> Result<HashMap<Vec<u8>, Bytes>, Error> {
    let wanted: HashSet<&[u8]> = held
        .values()
        .flatten()
        .flatten()
        .map(|kv| kv.value.as_slice())
        .collect();
    let (mut values, mut size) = (HashMap::new(), 0);
    let mut offer = |value: &[u8]| {
        let short = abbreviate(value);
        if size < VALUE_BYTES_MAX && wanted.contains(short.as_slice()) {
            values.entry(short).or_insert_with(|| {
                size += value.len();
                Bytes::from(value)
            });
        }
    };
    for participant in participants {
        for row in participant.store.revisions()? {
            row?.key_value().iter().for_each(|kv| offer(&kv.value));
        }
    }
    if let CommonPoint::Index(wal, to) = point {
        let from = participants
            .iter()
            .map(Participant::applied)
            .min()
            .unwrap_or(0);
        for entry in wal.entries(from..=to) {
            let request = entry?.request().unwrap_or_default();
            Operations::of(&request)
                .puts
                .iter()
                .for_each(|put| offer(&put.value));
        }
    }
    Ok(values)
}
