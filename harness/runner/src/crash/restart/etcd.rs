//! Reads a restarted etcd member through a stand-in leader, and compares it with a *reference*: the same binary, started
//! with an empty WAL, which gets the cluster's log and never crashes.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::DirEntry;
use std::path::Path;

use anyhow::bail;
use checker::history::{CrashProblem, MaintenanceRequest, Request, Uncompared};
use checker::verdict::FindingKind;
use client::rpc::Session;
use datadir::{Database, Meta, WalWriter, wal_files};
use failpoints::process::Stopwatch;

use super::{LIMIT, POLL, Restarted, Restarter, StateResult, problem};
use crate::cluster::LoneMember;
use crate::crash::leader::{Leader, OtherCluster, Position, wait_for_peer_port};
use crate::crash::log::{ClusterLog, Ids};
use crate::crash::promises::Promised;
use crate::crash::served::{Served, ask, log_in};

/// A member that continues gets the cluster's next entries, up to a multiple of this number. That shows what it has
/// recovered wrongly but does not serve, such as the keys of a lease.
const CONTINUATION: u64 = 64;

/// What a data directory held before the member started on it.
#[derive(Default)]
pub(super) struct FoundFiles {
    has_wal: bool,
    consistent_index: u64,
    /// Whether the crash has left a temporary file beside the database.
    has_leftover: bool,
    /// The consistent index of each database that was received but not installed, by the index of its snapshot.
    pub(super) received: BTreeMap<u64, u64>,
}

impl FoundFiles {
    pub(super) fn read(data: &Path) -> Self {
        let meta = Database::find(data).and_then(|database| Meta::read(&database));
        let is_temporary = |entry: &DirEntry| {
            let name = entry.file_name();
            name != "db" && !name.to_string_lossy().ends_with(".snap")
        };
        let entries = std::fs::read_dir(data.join("member/snap"));
        let entries: Vec<_> = entries.into_iter().flatten().flatten().collect();
        Self {
            has_leftover: entries.iter().any(is_temporary),
            received: entries.iter().filter_map(read_received).collect(),
            has_wal: wal_files(&data.join("member/wal")).is_ok_and(|files| !files.is_empty()),
            consistent_index: meta.map_or(0, |meta| meta.consistent_index),
        }
    }

    /// The index up to which a member whose log ends at `last` may skip entries. It installs a received database when it starts.
    /// That database is ahead of its snapshot if the sender was still replaying its own WAL.
    pub(super) fn skips_until(&self, last: u64) -> u64 {
        let installable = self.received.range(..=last).map(|(_, index)| *index);
        installable.fold(self.consistent_index, u64::max)
    }
}

/// The snapshot's index and the consistent index, if the file is a received database.
fn read_received(entry: &DirEntry) -> Option<(u64, u64)> {
    let path = entry.path();
    let snapshot = crate::crash::shapes::index_in(&path, ".snap.db")?;
    let meta = Meta::read(&Database::open(&path).ok()?).ok()?;
    Some((snapshot, meta.consistent_index))
}

#[derive(Default)]
pub(super) struct Reference {
    pub served: BTreeMap<u64, Served>,
    /// Why it did not reach all indexes.
    pub failure: Option<StateResult>,
}

/// An etcd member with its stand-in leader.
struct Follower<'a> {
    member: &'a LoneMember,
    id: u64,
    leader: Leader<'a>,
    session: Session,
    /// Whether the leader has promoted the member only to read it.
    was_learner: bool,
    lists_queries: bool,
}

impl Follower<'_> {
    async fn read_at(&mut self, index: u64) -> anyhow::Result<Served> {
        self.advance_to(index).await?;
        self.read().await
    }

    /// Like [`read_at`](Self::read_at), but the member first defragments, which must not change what it serves.
    async fn defragment_and_read_at(&mut self, index: u64) -> anyhow::Result<Served> {
        self.advance_to(index).await?;
        // The read waits until the member has applied and compacted everything.
        self.read().await?;
        let request = Request::Maintenance(MaintenanceRequest::Defragment);
        if let Err(message) = self.leader.serve(ask(&self.session, request)).await?? {
            bail!("a defragmentation failed: {message}");
        }
        self.read().await
    }

    async fn advance_to(&mut self, index: u64) -> anyhow::Result<()> {
        self.leader.send_until(index).await?;
        while self
            .leader
            .serve(log_in(&mut self.session, 2 * LIMIT))
            .await?
            .is_some_and(|error| error.contains("learner"))
        {
            if !std::mem::replace(&mut self.was_learner, true) {
                self.leader.promote().await?;
            }
            tokio::time::sleep(POLL).await;
        }
        Ok(())
    }

    async fn read(&mut self) -> anyhow::Result<Served> {
        self.leader
            .serve(Served::read(
                &self.session,
                &self.member.data_dir(),
                (self.id, self.was_learner),
                self.lists_queries,
            ))
            .await?
    }

    /// Whether the cluster's entries up to an index have the same effect as without the promotion.
    fn can_reach(&self, log: &ClusterLog, index: u64) -> bool {
        !self.was_learner || !log.has_change(self.leader.sent, index)
    }
}

impl Restarter<'_> {
    async fn follow<'m>(
        &'m self,
        member: &'m LoneMember,
        ids: Ids,
    ) -> anyhow::Result<Follower<'m>> {
        Ok(Follower {
            member,
            id: ids.member,
            leader: Leader::new(&self.log, ids, member.peer_port()).await?,
            session: Session::new(&member.endpoint())?,
            was_learner: false,
            lists_queries: self.is_demonstration,
        })
    }

    pub(super) async fn read_etcd(
        &self,
        member: &LoneMember,
        found: FoundFiles,
        promised: Promised,
        continues: bool,
        restarted: &mut Restarted,
    ) -> anyhow::Result<Option<StateResult>> {
        let uncompared = |reason| Ok(Some(StateResult::Uncompared(reason)));
        let is_new = !promised.has_data() && (!found.has_wal || self.log.last() == 0);
        let ids = match self.log.ids.get(&member.name) {
            Some(ids) if !is_new && self.log.last() >= found.consistent_index.max(1) => *ids,
            _ => {
                wait_for_peer_port(member.peer_port()).await;
                return uncompared(if is_new {
                    Uncompared::NoData
                } else {
                    Uncompared::NoLog
                });
            }
        };
        let serving = self.log.serving(ids.member);
        if serving.is_empty() || found.consistent_index >= serving.end {
            return uncompared(Uncompared::Removed);
        }
        let mut follower = self.follow(member, ids).await?;
        let voted_in = promised.has_voted.then_some(promised.term);
        let position = match follower.leader.take_over(voted_in).await {
            Err(error) if error.is::<OtherCluster>() => {
                return Ok(Some(StateResult::started_afresh(promised)));
            }
            position => position?,
        };
        if self.has_run_too_long(member) {
            return uncompared(Uncompared::ReadTooLate);
        }
        let index = position.matched.max(found.consistent_index);
        if let Some(problem) = find_broken_promise(promised, &position, index, &self.log) {
            return Ok(Some(StateResult::Bad(problem)));
        }
        let index = index
            .max(serving.start)
            .max(found.skips_until(position.matched));
        if index > self.log.last() {
            return uncompared(Uncompared::NoLog);
        }
        if index >= serving.end {
            return uncompared(Uncompared::Removed);
        }
        restarted.heading_for = Some(index);
        let served = follower.read_at(index).await?;
        restarted.served.push((index, served));
        // A leftover does harm only once its rows are outdated, and the member writes such a file again.
        let later = if found.has_leftover {
            serving.end - 1
        } else if continues {
            (index + CONTINUATION / 4)
                .next_multiple_of(CONTINUATION)
                .min(serving.end - 1)
        } else {
            index
        };
        if later > index && follower.can_reach(&self.log, later) {
            restarted.heading_for = Some(later);
            let served = if found.has_leftover {
                restarted.defragmented_at = Some(later);
                follower.defragment_and_read_at(later).await?
            } else {
                follower.read_at(later).await?
            };
            restarted.served.push((later, served));
        }
        Ok(None)
    }

    /// What a member that never crashed serves at these indexes. Ends at the first that it does not reach.
    pub(super) async fn read_reference(
        &self,
        name: &str,
        indexes: &BTreeSet<u64>,
    ) -> anyhow::Result<Reference> {
        let stopwatch = Stopwatch::start();
        let reference = self.read_reference_once(name, indexes).await?;
        // A whole batch of states depends on it, which is too many for their own second attempts.
        if reference.failure.is_some() && stopwatch.was_suspended() {
            return self.read_reference_once(name, indexes).await;
        }
        Ok(reference)
    }

    async fn read_reference_once(
        &self,
        name: &str,
        indexes: &BTreeSet<u64>,
    ) -> anyhow::Result<Reference> {
        let mut reference = Reference::default();
        let Some(&ids) = self.log.ids.get(name) else {
            reference.failure = Some(StateResult::Uncompared(Uncompared::NoReference));
            return Ok(reference);
        };
        let mut indexes = indexes.iter().copied().peekable();
        while indexes.peek().is_some() && reference.failure.is_none() {
            let dir = self.recordings.scratch()?;
            let mut wal = WalWriter::create(
                &dir.path().join("data/member/wal"),
                ids.member,
                ids.cluster,
                0,
            )?;
            wal.snapshot(0, 0)?;
            wal.finish()?;
            let member = self
                .cluster
                .start_alone(self.setup(name, dir.path()))
                .await?;
            let mut follower = self.follow(&member, ids).await?;
            let visit = async {
                self.supervise(&member, follower.leader.take_over(None))
                    .await?;
                while let Some(index) =
                    indexes.next_if(|index| follower.can_reach(&self.log, *index))
                {
                    let served = self.supervise(&member, follower.read_at(index)).await?;
                    reference.served.insert(index, served);
                }
                Ok(())
            };
            reference.failure = visit.await.err();
            tracing::debug!(name, failure = ?reference.failure, "read a reference");
            drop(follower);
            self.cluster.end_alone(member).await;
        }
        Ok(reference)
    }
}

/// `index` is the last index that the member has in its WAL or its database.
pub(super) fn find_broken_promise(
    promised: Promised,
    position: &Position,
    index: u64,
    log: &ClusterLog,
) -> Option<CrashProblem> {
    let term = promised.term;
    let lacks_entries = position.term == term
        && position.matched < promised.index
        && log.term(promised.index) == term;
    if promised.has_voted && (position.term < term || position.has_voted_again) {
        let text = format!(
            "The member had voted in term {term}, but after the restart it can vote in that term again."
        );
        return Some(problem(FindingKind::LostVote, "", text));
    }
    if position.term < term || lacks_entries {
        let text = format!(
            "The member had acknowledged index {} in term {term}, but after the restart its log ends at index {} and its term is {}.",
            promised.index, position.matched, position.term
        );
        return Some(problem(FindingKind::LostEntries, "", text));
    }
    (index < promised.write).then(|| {
        let text = format!("A change at index {} had been acknowledged, but after the restart the log ends at index {index}.", promised.write);
        // A late sync does not explain the loss of an entry that was synced.
        let field = if index < promised.synced { "synced" } else { "" };
        problem(FindingKind::EarlyResponse, field, text)
    })
}

pub(super) fn compare(restarted: Restarted, reference: &BTreeMap<u64, Served>) -> StateResult {
    for (index, served) in &restarted.served {
        let Some(expected) = reference.get(index) else {
            return StateResult::Uncompared(Uncompared::NoReference);
        };
        let mut at = format!("At index {index}");
        if restarted.defragmented_at == Some(*index) {
            at += ", after a defragmentation";
        }
        if let Some(mut problem) = served.compare(expected, &at) {
            problem.index = Some(*index);
            return StateResult::Bad(problem);
        }
    }
    // If the reference fails at the same entries, they are to blame, and not the crash.
    if restarted
        .heading_for
        .is_some_and(|index| !reference.contains_key(&index))
    {
        return StateResult::Uncompared(Uncompared::NoReference);
    }
    debug_assert!(restarted.result.is_some() || !restarted.served.is_empty());
    restarted.result.unwrap_or(StateResult::Good)
}
