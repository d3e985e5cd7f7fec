//! Finds the WAL entries behind a run's lost leases and unexplained revisions, with their proposers and leaders.
//!
//! The top 16 bits of a request's ID are the low 16 bits of its proposer's member ID (`idutil.NewGenerator`). The leader of a
//! term is the member that a majority voted for, and each member saves its vote in its WAL.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use checker::run::WalEntry;
use datadir::{Database, Entry, Member, Wal};

use crate::member::parse_branch;
use crate::replay::{self, ReplaySource};
use crate::values::describe_entry;

/// The most entries that are listed, apart from those that findings are about.
const ENTRIES_MAX: usize = 2_000;
/// A larger database is not replayed.
const DATABASE_BYTES_MAX: u64 = 32 << 20;

struct MemberWal {
    name: String,
    data: PathBuf,
    wal: Wal,
}

/// The committed entries that revoked one of `leases` or made one of `revisions`, and the revocations by former leaders of
/// leases that are not among the `requested` ones.
/// `members` has the name and the data directory of each member, which may be running.
pub fn witness_entries(
    members: &[(String, PathBuf)],
    leases: &BTreeSet<i64>,
    requested: &BTreeSet<i64>,
    revisions: &BTreeSet<i64>,
) -> Vec<WalEntry> {
    let open = |(name, data): &(String, PathBuf)| {
        let wal = Wal::open(&data.join("member/wal")).ok()?;
        // Another store's WAL can have etcd's file names, but then no record is read from it.
        (wal.member_id != 0).then(|| MemberWal {
            name: name.clone(),
            data: data.clone(),
            wal,
        })
    };
    let members: Vec<_> = members.iter().filter_map(open).collect();
    let leaders = leaders(&members);
    let mut found = BTreeMap::new();
    for member in &members {
        let wal = &member.wal;
        let made = revisions_by_index(&member.data, wal, revisions).unwrap_or_default();
        for entry in wal.committed_entries().map_while(Result::ok) {
            let Some(mut described) = describe(&entry, &members, &leaders) else {
                continue;
            };
            described.revision = made.get(&entry.index).copied();
            let is_wanted = described.revoked_lease.is_some_and(|lease| {
                leases.contains(&lease)
                    || described.is_of_deposed_leader()
                        && !requested.contains(&lease)
                        && found.len() < ENTRIES_MAX
            });
            if described.revision.is_some() || is_wanted {
                described.request = describe_entry(&entry).unwrap_or_default();
                let listed: &mut WalEntry = found.entry(entry.index).or_insert(described.clone());
                listed.revision = listed.revision.or(described.revision);
            }
        }
    }
    found.into_values().collect()
}

/// For each term in which one member got more votes than any other, that member and its votes.
fn leaders(members: &[MemberWal]) -> BTreeMap<u64, (&str, usize)> {
    let mut votes: BTreeMap<u64, BTreeMap<u64, usize>> = BTreeMap::new();
    for (term, candidate) in members.iter().flat_map(|member| &member.wal.votes) {
        *votes
            .entry(*term)
            .or_default()
            .entry(*candidate)
            .or_default() += 1;
    }

    let winner = |(term, counts): (u64, BTreeMap<u64, usize>)| {
        let most = counts.values().max()?;
        let id = only(counts.iter().filter(|(_, count)| *count == most))?.0;
        let leader = members.iter().find(|member| member.wal.member_id == *id)?;
        Some((term, (leader.name.as_str(), *most)))
    };
    votes.into_iter().filter_map(winner).collect()
}

/// `None` unless the entry is a v3 request.
fn describe(
    entry: &Entry,
    members: &[MemberWal],
    leaders: &BTreeMap<u64, (&str, usize)>,
) -> Option<WalEntry> {
    let request = entry.request()?;
    let prefix = request.header?.id >> 48;
    let proposer = only(
        members
            .iter()
            .filter(|member| member.wal.member_id & 0xffff == prefix),
    );
    let described = WalEntry {
        index: entry.index,
        term: entry.term,
        revoked_lease: request.lease_revoke.map(|revoke| revoke.id),
        proposer: proposer.map(|member| member.name.clone()),
        leader: leaders.get(&entry.term).map(|(name, _)| name.to_string()),
        // A candidate that has only its own vote has not led.
        has_proposer_led: proposer.is_some_and(|member| {
            leaders
                .range(..entry.term)
                .any(|(_, (leader, votes))| *leader == member.name && *votes > 1)
        }),
        ..WalEntry::default()
    };
    Some(described)
}

/// The entries that made these revisions, if a replay of the WAL matches the member's database.
fn revisions_by_index(
    data: &Path,
    wal: &Wal,
    revisions: &BTreeSet<i64>,
) -> Option<BTreeMap<u64, i64>> {
    if revisions.is_empty() {
        return None;
    }
    let database = Database::find(data).ok()?;
    if database.size() > DATABASE_BYTES_MAX {
        return None;
    }
    let member = Member::from_database(database).ok()?;
    let source = ReplaySource {
        wal,
        committed: wal.commit,
        is_3_7: parse_branch(&member.meta.cluster_version) >= Some((3, 7)),
        has_one_voter: member.voters().ok()? <= 1,
    };
    let verification = replay::verify(&member, &source).ok()?;
    if verification.has_mismatch() {
        return None;
    }
    let replay = verification.replay?;
    Some(
        revisions
            .iter()
            .filter_map(|revision| Some((replay.entry_of(*revision)?, *revision)))
            .collect(),
    )
}

fn only<T>(mut items: impl Iterator<Item = T>) -> Option<T> {
    let first = items.next()?;
    items.next().is_none().then_some(first)
}

#[cfg(test)]
mod tests {
    use api::pb::etcdserverpb::LeaseRevokeRequest;
    use api::pb::storagepb::{HardState, InternalRequest, RequestHeader};
    use datadir::WalWriter;
    use prost::Message as _;

    use super::*;

    const IDS: [u64; 3] = [0xa_0001, 0xb_0002, 0xc_0003];
    const STATE_RECORD: i64 = 3;

    /// m1 leads term 2 and m2 term 4. m3 stands in term 3, in vain. Entry N revokes lease N, and the last is not committed.
    fn write_wal(dir: &Path, id: u64) {
        let mut wal = WalWriter::create(&dir.join("member/wal"), id, 1, 0).unwrap();
        for (term, candidate) in [(2, 0), (3, 2), (4, 1)] {
            if term != 3 || id == IDS[2] {
                let state = HardState {
                    term,
                    vote: IDS[candidate],
                    commit: 0,
                };
                wal.record(STATE_RECORD, state.encode_to_vec()).unwrap();
            }
        }
        for (index, (term, proposer)) in (1..).zip([(2, 0), (4, 0), (4, 1), (4, 2), (4, 0)]) {
            let request = InternalRequest {
                header: Some(RequestHeader {
                    id: IDS[proposer] << 48 | index,
                    ..RequestHeader::default()
                }),
                lease_revoke: Some(LeaseRevokeRequest { id: index as i64 }),
                ..InternalRequest::default()
            };
            wal.request(term, index, request).unwrap();
        }
        wal.commit(4, 4).unwrap();
        wal.finish().unwrap();
    }

    #[test]
    fn proposers_and_leaders_come_from_request_ids_and_votes() {
        let dir = tempfile::tempdir().unwrap();
        let members = ["m1", "m2", "m3"].map(|name| (name.to_owned(), dir.path().join(name)));
        for ((_, data), id) in members.iter().zip(IDS) {
            write_wal(data, id);
        }
        let entries = witness_entries(
            &members,
            &BTreeSet::from([3, 4]),
            &BTreeSet::new(),
            &BTreeSet::new(),
        );
        let requested = BTreeSet::from([2, 3]);
        let cited = witness_entries(&members, &BTreeSet::from([3]), &requested, &BTreeSet::new());
        assert_eq!(
            cited.iter().map(|entry| entry.index).collect::<Vec<_>>(),
            [3]
        );
        let found: Vec<_> = entries
            .iter()
            .map(|entry| (entry.describe(), entry.is_of_deposed_leader()))
            .collect();
        let expected = [
            (
                "WAL entry 2 revoked lease 2. m1 proposed it while m2 led term 4.",
                true,
            ),
            (
                "WAL entry 3 revoked lease 3. m2 proposed it as the leader of term 4.",
                false,
            ),
            (
                "WAL entry 4 revoked lease 4. m3 proposed it while m2 led term 4.",
                false,
            ),
        ];
        assert_eq!(
            found,
            expected.map(|(text, is_deposed)| (text.to_owned(), is_deposed))
        );
    }
}
