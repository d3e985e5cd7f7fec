//! Compares the members of one cluster with each other, row by row, and with a replay of the WAL.

use std::collections::BTreeMap;

use checker::history::{Bytes, KeyValue};
use checker::model::Store;
use datadir::{Error, Log, Member};
use reports::inspection::{Inspection, Since, Verdict, Wrong};

use crate::known::branch;
use crate::replay;
use crate::replay::Replay;
use crate::values::{KEYS_MAX, describe_key};

/// Maximum number of a member's rows to load for a comparison by key. Larger databases are only compared row by row.
const ROWS_MAX: usize = 4_000_000;

/// The latest version of each of a member's keys.
#[derive(Clone)]
struct MemberContents {
    revision: i64,
    /// The member's keys now or, after a replay, once it has been started.
    store: Store,
}

impl MemberContents {
    /// Returns `None` if the database is too large to load.
    fn of(member: &Member) -> Result<Option<Self>, Error> {
        let mut live: BTreeMap<Bytes, KeyValue> = BTreeMap::new();
        let mut revision = 1;
        for (count, row) in member.revisions()?.enumerate() {
            let row = row?;
            if count > ROWS_MAX {
                return Ok(None);
            }
            revision = revision.max(row.main);
            let Some(kv) = row.key_value() else { continue };
            let key = Bytes::from(kv.key);
            if row.is_delete {
                live.remove(&key);
                continue;
            }
            let kv = KeyValue {
                key: key.clone(),
                create_revision: kv.create_revision,
                mod_revision: kv.mod_revision,
                version: kv.version,
                value: kv.value.into(),
                lease: kv.lease,
            };
            live.insert(key, kv);
        }
        let keys = live.into_values().collect();
        Ok(Some(Self {
            revision,
            store: Store::holding(revision, keys, member.leases()?),
        }))
    }
}

/// Compares the readable members, and records in `found` what is wrong with each.
pub(crate) fn compare(found: &mut Inspection, members: &[(usize, &Member)]) -> Result<(), Error> {
    let rows = datadir::compare(members.iter().map(|(_, member)| *member))?;
    for ((at, _), revision) in members.iter().zip(&rows.revisions) {
        found.members[*at].revision = *revision;
    }
    let logs = || members.iter().map(|(_, member)| member.log.as_ref());
    let diverged_at = split(members);
    if let Some(index) = diverged_at {
        found.split = true;
        found.missing.push(format!(
            "Their WALs have different committed entries at index {index}: acknowledged writes were overwritten, and some exist on only one side."
        ));
    }
    // etcd #18667
    let branches = members.iter().filter_map(|(_, member)| branch(member));
    let checks_reads = branches.min().is_some_and(|branch| branch >= (3, 7));
    // Replay one WAL for all members or, if their WALs diverge, each member's own.
    let replays: Vec<_> = match diverged_at {
        None => vec![Replay::of(logs().flatten(), checks_reads)],
        Some(_) => {
            let own = logs().map(|log| Replay::of(log.into_iter(), checks_reads));
            own.collect()
        }
    };
    let replay_of = |place: usize| replays.get(place).unwrap_or(&replays[0]).as_ref();
    let mut contents = vec![None; members.len()];
    if replays.iter().any(Result::is_ok) || rows.differ() {
        for (content, (_, member)) in contents.iter_mut().zip(members) {
            *content = MemberContents::of(member)?;
        }
    }
    found.verdict = Verdict::Same;
    let mut wrong = Vec::new();
    for (place, (_, member)) in members.iter().enumerate() {
        if let (Ok(replay), Some(content)) = (replay_of(place), &mut contents[place]) {
            let after = replay.after_start(member, &content.store);
            wrong.push((place, replay.judge(member, content.revision, &after)?));
            content.store = after;
        }
    }
    found.replayed = wrong.len();
    // If all members differ from the replay in the same way, the model is at fault.
    let alike = wrong.iter().all(|(_, wrong)| wrong.is_some()) && !rows.differ();
    if alike && members.len() > 1 {
        return Ok(());
    }
    for (place, wrong) in wrong {
        let member = &mut found.members[members[place].0];
        member.wrong = member.wrong.take().or(wrong);
    }
    if let (Err(why), true) = (replay_of(0), rows.differ()) {
        let majority = match contents.iter().flatten().collect::<Vec<_>>() {
            // Current contents matter more than old revisions.
            all if all.len() == members.len() => majority(&all),
            _ => rows.majority(),
        };
        by_majority(found, members, majority, why);
    }
    if let Some(first) = &rows.first {
        let entry = replay::entry_of(first, logs().flatten());
        found.since = Some(Since {
            revision: first.revision,
            entry: entry.map(|(index, _)| index),
            request: entry.and_then(|(index, log)| replay::describe(log, index)),
        });
    }
    if rows.differ() || found.members.iter().any(|member| member.wrong.is_some()) {
        let truth = match diverged_at {
            None => replay_of(0).ok().map(Replay::truth),
            Some(_) => None,
        };
        let stores = contents
            .iter()
            .map(|content| Some(&content.as_ref()?.store));
        list_keys(found, members, &stores.collect::<Vec<_>>(), truth);
    }
    Ok(())
}

/// Returns the indexes of the members that form a majority with equal contents, if there is one.
fn majority(contents: &[&MemberContents]) -> Option<Vec<usize>> {
    let places = 0..contents.len();
    let like = |candidate: usize| {
        let alike =
            |place: &usize| replay::same(&contents[*place].store, &contents[candidate].store);
        places.clone().filter(alike).collect::<Vec<_>>()
    };
    let mut groups = places.clone().map(like);
    groups.find(|group| 2 * group.len() > contents.len())
}

/// Marks the members outside the majority as faulty. Used when the WAL cannot decide.
fn by_majority(
    found: &mut Inspection,
    members: &[(usize, &Member)],
    majority: Option<Vec<usize>>,
    why: &str,
) {
    let Some(majority) = majority else {
        let why = format!("No two members agree, and the WAL cannot decide: {why}.");
        return found.missing.push(why);
    };
    for (place, (at, _)) in members.iter().enumerate() {
        if !majority.contains(&place) {
            let wrong = &mut found.members[*at].wrong;
            wrong.get_or_insert(Wrong::Otherwise { instead: None });
        }
    }
}

/// Lists the keys that will differ between members after they are started.
fn list_keys(
    found: &mut Inspection,
    members: &[(usize, &Member)],
    stores: &[Option<&Store>],
    truth: Option<&Store>,
) {
    let all = stores.iter().flatten().copied().chain(truth);
    let mut keys: Vec<&Bytes> = all
        .flat_map(|store| store.key_values().map(|kv| &kv.key))
        .collect();
    keys.sort_unstable();
    keys.dedup();
    found.keys_all = truth.map_or(keys.len(), |truth| truth.key_values().len());
    for key in keys {
        let of = |store: &&Store| store.get(key).cloned();
        let held: Vec<_> = stores
            .iter()
            .map(|store| store.as_ref().and_then(of))
            .collect();
        if held.iter().all(|kv| *kv == held[0]) {
            continue;
        }
        found.keys_differ += 1;
        if found.keys.len() == KEYS_MAX {
            continue;
        }
        let mut values = vec![None; found.members.len()];
        for ((at, _), kv) in members.iter().zip(&held) {
            values[*at] = kv.as_deref().cloned();
        }
        found.keys.push(describe_key(key, &values));
    }
    // List differences in value before differences only in revision.
    found.keys.sort_by_key(|key| {
        key.values
            .iter()
            .flatten()
            .any(|value| value.contains("(revision "))
    });
}

/// Returns the index of the first committed entry that differs between two WALs.
fn split(members: &[(usize, &Member)]) -> Option<u64> {
    let logs: Vec<&Log> = members
        .iter()
        .filter_map(|(_, member)| member.log.as_ref())
        .collect();
    let pairs = logs
        .iter()
        .enumerate()
        .flat_map(|(n, log)| logs[n + 1..].iter().map(move |other| (*log, *other)));
    let differ = |(log, other): (&Log, &Log)| {
        let committed = log.commit.min(other.commit);
        let mut common = log.entries.range(..=committed);
        common.find_map(|(index, entry)| {
            let beside = other.entries.get(index)?;
            (beside != entry).then_some(*index)
        })
    };
    pairs.filter_map(differ).min()
}
