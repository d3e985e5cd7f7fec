//! Checks a database against a WAL, by replaying the WAL in the checker's model.
//!
//! A WAL that starts at the first entry is replayed on an empty store. Most WALs have been purged, so their replay
//! starts from an *anchor*: a put that occurs once in the WAL and once in the database, and so ties an index to a
//! revision. The database provides the keys at that revision. Keys older than the anchor are checked one by one.
//! If the first WAL file remains but the WAL has a gap, the entries before the gap are also replayed on an empty store.

mod admission;
mod contents;
mod dropped;
mod explain;
mod old_keys;
mod overwritten;
mod requests;
mod run;

use std::collections::{BTreeSet, HashMap, HashSet};

use checker::model::Store;
use datadir::{Error, Member, Wal};
use reports::inspection::Wrong;

use self::admission::{StoredAdmission, TrackedAdmission};
pub(crate) use self::contents::{abbreviate, digest, key_digest, load_store};
use self::contents::{put_digest, stored_revisions};
pub(crate) use self::dropped::verify_with_dropped;
pub(crate) use self::explain::Divergence;
pub(crate) use self::overwritten::overwritten_keys;
use self::requests::abbreviated_request;
pub(crate) use self::requests::{
    Operations, changes_alarms, changes_auth, may_change_data, may_change_state,
    recorded_form_with_reads,
};
pub(crate) use self::run::Replay;
use self::run::{ReplayStart, run};
use crate::rights::Applied;

/// The maximum number of entries before the consistent index that are replayed from a purged WAL.
const WINDOW_ENTRIES: u64 = 1_000_000;
/// How many puts to try as the replay's starting point. A put that etcd rejected can match a database row by accident.
const ANCHORS_MAX: usize = 3;
/// How many revisions of a replay must match the database before its starting point is trusted.
const ANCHOR_MATCHES: usize = 3;

/// A WAL to replay, with the facts about its cluster that the replay needs.
pub(crate) struct ReplaySource<'w> {
    pub(crate) wal: &'w Wal,
    /// Entries up to this index are committed.
    pub(crate) committed: u64,
    /// Whether the cluster runs etcd 3.7 or later, in which every member executes a transaction's reads. In earlier
    /// releases, only the member that serves the client does (etcd #18667).
    pub(crate) is_3_7: bool,
    pub(crate) has_one_voter: bool,
}

impl ReplaySource<'_> {
    /// Whether every member rejects a transaction that reads at a compacted or future revision.
    fn checks_reads(&self) -> bool {
        self.is_3_7 || self.has_one_voter
    }
}

#[derive(Default)]
pub(crate) struct Verification {
    pub(crate) replay: Option<Replay>,
    pub(crate) divergence: Option<Divergence>,
}

impl Verification {
    /// Whether the first difference is the write of a request that the replay rejects. The member then gets ahead of the
    /// replay without repeating an entry.
    pub(crate) fn has_rejected_write(&self) -> bool {
        let Some((divergence, replay)) = self.divergence.as_ref().zip(self.replay.as_ref()) else {
            return false;
        };
        matches!(divergence.wrong, Wrong::Again { from, revision, .. }
            if replay.rejected.contains(&from) && replay.revision_after(from) + 1 == revision)
    }

    /// Whether the database differs from the WAL, even if the difference disappears when the member starts.
    pub(crate) fn has_mismatch(&self) -> bool {
        self.divergence.is_some() || self.replay.iter().any(|replay| replay.mismatch.is_some())
    }
}

pub(crate) fn verify(member: &Member, source: &ReplaySource<'_>) -> Result<Verification, Error> {
    let wal = source.wal;
    if let Some(replay) = replay_from_start(member, source)? {
        let divergence = explain::explain(member, wal, &replay)?;
        let replay = Some(replay);
        return Ok(Verification { replay, divergence });
    }
    let applied = member.meta.consistent_index;
    let from = wal.first().max(applied.saturating_sub(WINDOW_ENTRIES));
    let admission = StoredAdmission::read(member, wal, from)?;
    let puts = PutIndex::read(wal, from)?;
    let mut verification = Verification::default();
    for (revision, index) in find_anchors(member, &puts, source.committed.min(applied))? {
        let Some(store) = load_store(member, revision - 1)? else {
            break;
        };
        let start = ReplayStart {
            index: index - 1,
            store,
            doubtful_leases: admission.doubtful_leases.clone(),
            checks_reads: source.checks_reads(),
        };
        let mut admit = |index, request: &_, _: &_| admission.admit(index, request);
        let Some(replay) = run(member, wal, source.committed, start, &mut admit)? else {
            break;
        };
        // An unconditional put cannot have failed, so it is a certain anchor.
        let request = wal.entry(index)?.and_then(|entry| entry.request());
        let is_certain = request.is_some_and(|request| {
            request.put.as_ref().is_some_and(|put| put.lease == 0)
                && admission.admit(index, &request) == Applied::Yes
        });
        if replay.mismatch.is_none() || replay.matched >= ANCHOR_MATCHES || is_certain {
            verification.divergence = explain::explain(member, wal, &replay)?;
            verification.replay = Some(replay);
            break;
        }
    }
    if verification.replay.is_none() {
        verification.divergence = old_keys::find_unindexed_write(member, wal, &puts)?;
    }
    if verification.divergence.is_none() && source.committed >= applied {
        verification.divergence = old_keys::check(member, wal, from, &admission, &puts)?;
    }
    if verification.divergence.is_none() {
        verification.divergence = check_before_gap(member, source)?;
    }
    Ok(verification)
}

/// Replays a WAL on an empty store. Returns `None` unless the WAL starts at the cluster's first entry.
fn replay_from_start(member: &Member, source: &ReplaySource<'_>) -> Result<Option<Replay>, Error> {
    let wal = source.wal;
    if wal.first() != 1 || wal.last() == 0 || wal.is_restored() {
        return Ok(None);
    }
    let mut admission = TrackedAdmission::new(source.is_3_7);
    let start = ReplayStart {
        index: 0,
        store: Store::new(),
        doubtful_leases: HashSet::new(),
        checks_reads: source.checks_reads(),
    };
    let mut admit = |_, request: &_, store: &_| admission.admit(request, store);
    run(member, wal, source.committed, start, &mut admit)
}

/// Replays the WAL of `later` on the database of `earlier`, whose own WAL ends at index `logged`, and compares the
/// result with `later`. Returns `None` if the entries in between are purged, or cannot be replayed.
pub(crate) fn replay_between(
    earlier: &Member,
    logged: u64,
    later: &Member,
    source: &ReplaySource<'_>,
) -> Result<Option<Replay>, Error> {
    let wal = source.wal;
    let index = earlier.meta.consistent_index;
    let last = source.committed.min(later.meta.consistent_index);
    if last <= index || last - index > WINDOW_ENTRIES || !wal.covers(index, last) {
        return Ok(None);
    }
    let Some(store) = load_store(earlier, earlier.revision()?)? else {
        return Ok(None);
    };
    // etcd 3.4, which stores no term, saves a lease without advancing the consistent index.
    let mut doubtful_leases = HashSet::new();
    if earlier.meta.term == 0 {
        for entry in wal.entries(index + 1..=logged) {
            let grant = entry?.request().and_then(|request| request.lease_grant);
            doubtful_leases.extend(grant.map(|grant| grant.id));
        }
    }
    let start = ReplayStart {
        index,
        store,
        doubtful_leases,
        checks_reads: source.checks_reads(),
    };
    let admission = StoredAdmission::read(later, wal, index + 1)?;
    let mut admit = |index, request: &_, _: &_| admission.admit(index, request);
    run(later, wal, source.committed, start, &mut admit)
}

/// Checks a database against the entries that the WAL had before its member first received a snapshot from the leader.
fn check_before_gap(
    member: &Member,
    source: &ReplaySource<'_>,
) -> Result<Option<Divergence>, Error> {
    let Some(wal) = source.wal.before_first_gap()? else {
        return Ok(None);
    };
    let earlier = ReplaySource {
        wal: &wal,
        committed: wal.commit,
        ..*source
    };
    let mismatch = replay_from_start(member, &earlier)?.and_then(|replay| replay.mismatch);
    Ok(mismatch.map(|entry| Divergence {
        entry,
        first_revision: None,
        wrong: Wrong::Otherwise { instead: None },
        text: format!("its database differs from what WAL entries 1 to {entry} wrote"),
    }))
}

/// Applies the entries after a database's consistent index, up to index `to`, as the member will when it starts.
pub(crate) fn catch_up(
    store: &mut Store,
    member: &Member,
    wal: &Wal,
    to: u64,
    replay: Option<&Replay>,
) -> Result<(), Error> {
    let none = BTreeSet::new();
    let rejected = replay.map_or(&none, |replay| &replay.rejected);
    for entry in wal.entries(member.meta.consistent_index.saturating_add(1)..=to) {
        let entry = entry?;
        if let Some(request) =
            abbreviated_request(&entry).filter(|_| !rejected.contains(&entry.index))
        {
            requests::apply(store, request);
            store.forget_changes();
        }
    }
    Ok(())
}

/// The digest of every put in a WAL with its entry's index, sorted. It includes puts that were not executed.
struct PutIndex(Vec<(u64, u64)>);

impl PutIndex {
    fn read(wal: &Wal, from: u64) -> Result<Self, Error> {
        let mut puts = Vec::new();
        for entry in wal.entries(from..=wal.last()) {
            let entry = entry?;
            if let Some(request) = abbreviated_request(&entry) {
                let digests = Operations::of(&request)
                    .puts
                    .into_iter()
                    .map(|put| put_digest(&put.key, &put.value));
                puts.extend(digests.map(|digest| (digest, entry.index)));
            }
        }
        puts.sort_unstable();
        puts.dedup();
        Ok(Self(puts))
    }

    /// The indexes of the WAL entries that contain the put with this digest.
    fn entries_with(&self, put: u64) -> impl ExactSizeIterator<Item = u64> + '_ {
        let start = self.0.partition_point(|(digest, _)| *digest < put);
        let end = self.0.partition_point(|(digest, _)| *digest <= put);
        self.0[start..end].iter().map(|(_, index)| *index)
    }

    fn has(&self, index: u64, put: u64) -> bool {
        self.0.binary_search(&(put, index)).is_ok()
    }
}

/// Finds starting points for a replay, as (revision, index): the oldest puts up to index `last` that occur exactly once
/// in both the WAL and the database.
fn find_anchors(member: &Member, puts: &PutIndex, last: u64) -> Result<Vec<(i64, u64)>, Error> {
    // `None` marks a put that the database has more than once.
    let mut anchors: HashMap<u64, Option<(i64, u64)>> = HashMap::new();
    for stored in stored_revisions(member)? {
        let stored = stored?;
        for put in stored.put_digests() {
            let mut entries = puts.entries_with(put);
            if let (1, Some(index)) = (entries.len(), entries.next()) {
                let anchor = anchors.entry(put).and_modify(|anchor| *anchor = None);
                anchor.or_insert(Some((stored.revision, index)));
            }
        }
    }
    let is_usable =
        |(revision, index): &(i64, u64)| *revision > member.meta.compacted() && *index <= last;
    let mut anchors: Vec<_> = anchors.into_values().flatten().filter(is_usable).collect();
    // A failed repetition of an old request has a low revision, but rarely a low index.
    anchors.sort_unstable_by_key(|(revision, index)| (*index, *revision));
    anchors.dedup();
    anchors.truncate(ANCHORS_MAX);
    Ok(anchors)
}
