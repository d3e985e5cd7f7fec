//! Finds the keys of a backup that a restored member would have changed anyway, had it been restored from that backup.

use std::collections::BTreeSet;

use checker::history::Bytes;
use checker::model::bounds;
use datadir::{Error, Member, Wal};

use super::admission::StoredAdmission;
use super::catch_up;
use super::contents::load_store;
use super::requests::{Operations, abbreviated_request, apply};

/// The keys that `wal`, up to index `last`, changes if it is applied to `backup`, and whose state in `restored` one of
/// its requests accounts for. Empty if a database has too many keys for the model.
///
/// Both conditions are needed: a transaction can take one branch on the backup and the other on the member. Comparing
/// the final states instead would fail after `--bump-revision`, which changes the outcome of later comparisons.
pub(crate) fn overwritten_keys(
    backup: &Member,
    restored: &Member,
    wal: &Wal,
    last: u64,
) -> Result<BTreeSet<Vec<u8>>, Error> {
    let load = |member: &Member| load_store(member, member.revision()?);
    let (Some(mut replayed), Some(mut current)) = (load(backup)?, load(restored)?) else {
        return Ok(BTreeSet::new());
    };
    catch_up(&mut current, restored, wal, last, None)?;
    let admission = StoredAdmission::read(restored, wal, wal.first())?;
    let keys = replayed.key_values().map(|kv| kv.key.clone());
    let mut missing = BTreeSet::from_iter(keys.filter(|key| current.get(key).is_none()));
    let (mut changed, mut explained) = (BTreeSet::new(), BTreeSet::new());
    for entry in wal.entries(wal.first()..=last) {
        let entry = entry?;
        let Some(request) = abbreviated_request(&entry) else {
            continue;
        };
        let Operations { puts, deletes, .. } = Operations::of(&request);
        if !deletes.is_empty() && admission.lacks_permission(entry.index, &request) {
            continue;
        }
        for put in puts {
            let key = Bytes::from(put.key.as_slice());
            let stored = current.get(&key);
            if stored.is_some_and(|kv| put.ignore_value || kv.value.as_slice() == put.value) {
                explained.insert(key);
            }
        }
        for delete in deletes {
            let [key, end] = [&delete.key, &delete.range_end].map(|key| Bytes::from(&key[..]));
            if let Some(range) = bounds(&key, &end) {
                for key in Vec::from_iter(missing.range::<Bytes, _>(range).cloned()) {
                    explained.extend(missing.take(&key));
                }
            }
        }
        let (before, is_revocation) = (replayed.checkpoint(), request.lease_revoke.is_some());
        apply(&mut replayed, request);
        for key in replayed.changed_since(before) {
            changed.insert(key.clone());
            if is_revocation {
                explained.extend(missing.take(key));
            }
        }
        replayed.forget_changes();
    }
    Ok(changed
        .intersection(&explained)
        .map(Bytes::to_vec)
        .collect())
}
