//! Prepares a bad state of etcd, so that a few shell commands show its problem without gauntlet.
//!
//! A member serves only once it has a leader. `--force-new-cluster` would make it one, but discards the entries after the
//! WAL's commit index, and so changes the result. The data directory therefore stays as it is, and the user posts one Raft
//! message to the member. That message commits the cluster's entries up to the reported index, and removes the other
//! voters. The member then elects itself.
//!
//! The commands start etcd with its defaults. A query is offered only if the problem also occurs with those.
//!
//! No query shows a wrong member list or a new cluster, because the message itself changes the membership. Nor does one
//! show a lost vote whose term survived, or a lease's wrong TTL, which is read from the database file.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use api::pb::storagepb::Entry;
use checker::checks::crash_message;
use checker::history::{CrashProblem, CrashQuery, CrashWindow};
use checker::known::Failure;
use checker::verdict::FindingKind;
use client::rpc::Credentials;
use datadir::Wal;
use prost::Message as _;

use super::{Restarted, Restarter, StateResult};
use crate::crash::history::Expectations;
use crate::crash::log::{ClusterLog, request_of};
use crate::crash::promises::Promised;
use crate::crash::raft::{self, Change, Message};

/// More terms than a member can start before the message arrives.
const TERM_MARGIN: u64 = 100;

impl Restarter<'_> {
    /// Returns a query that shows the window's problem, and adds `raft-message` to the directory `state`. A member is
    /// started on `copy`, which has the same files.
    pub(in crate::crash) async fn demonstrate(
        &self,
        window: &CrashWindow,
        promised: Promised,
        state: &Path,
        copy: &Path,
    ) -> anyhow::Result<Option<CrashQuery>> {
        let Some(ids) = self.log.ids.get(&window.member).filter(|_| self.is_etcd) else {
            return Ok(None);
        };
        let with_defaults = Self {
            is_demonstration: true,
            ..Self::new(
                self.cluster,
                self.recordings,
                Arc::clone(&self.log),
                Expectations::default(),
            )
        };
        let restarted = with_defaults
            .restart(&window.member, copy, promised, true)
            .await?;
        let wal = Wal::open(&state.join("data/member/wal")).unwrap_or_default();
        let query = match (window.problem.index, &restarted.result) {
            (Some(index), _) => {
                with_defaults
                    .query_difference(window, &restarted, index)
                    .await?
            }
            (None, Some(StateResult::Bad(problem)))
                if Failure::of_crash_state(problem) == Failure::of_crash_state(&window.problem) =>
            {
                query_failure(problem, promised, &wal)
            }
            _ => None,
        };
        let Some(mut query) = query else {
            return Ok(None);
        };
        let index = window
            .problem
            .index
            .or(restarted.heading_for)
            .unwrap_or(wal.last());
        let message = message(&self.log, ids.member, wal.commit, index);
        std::fs::write(state.join("raft-message"), message.encode_to_vec())?;
        query.cluster_id = format!("{:x}", ids.cluster);
        let mut requests = self
            .log
            .entries
            .iter()
            .take(index as usize)
            .filter_map(request_of);
        if !query.etcdctl.is_empty() && requests.any(|request| request.auth_enable.is_some()) {
            let user = format!("--user=root:{}", Credentials::of("root").password());
            query.etcdctl.insert(0, user);
        }
        Ok(Some(query))
    }

    async fn query_difference(
        &self,
        window: &CrashWindow,
        restarted: &Restarted,
        index: u64,
    ) -> anyhow::Result<Option<CrashQuery>> {
        let reference = self.read_reference(&window.member, &[index].into()).await?;
        let own = restarted.served.iter().find(|(at, _)| *at == index);
        let (Some((_, served)), Some(expected)) = (own, reference.served.get(&index)) else {
            return Ok(None);
        };
        let problem = served.compare(expected, &format!("At index {index}"));
        let is_as_reported = problem.is_some_and(|problem| problem.text == window.problem.text);
        Ok(if is_as_reported {
            served.find_query(expected)
        } else {
            None
        })
    }
}

/// The query for a member that does not serve, or lacks what it acknowledged. Raft logs its term and last index when it
/// starts, but not its vote.
fn query_failure(problem: &CrashProblem, promised: Promised, wal: &Wal) -> Option<CrashQuery> {
    let mut query = CrashQuery::default();
    let acknowledged = promised.index.max(promised.write);
    match FindingKind::from_name(&problem.kind)? {
        FindingKind::CannotRecover => {
            // Numbers and paths differ between starts.
            let message = crash_message(problem);
            let phrases =
                message.split(|letter: char| !letter.is_ascii_alphabetic() && letter != ' ');
            let phrase = phrases
                .flat_map(|phrase| phrase.split("DATA"))
                .max_by_key(|phrase| phrase.len())?;
            query.pattern = phrase.trim().into();
            query.wrong = phrase.trim().into();
        }
        FindingKind::RecoveryHang => {
            query.etcdctl = ["get", "key", "-w", "fields"].map(String::from).into();
            query.pattern = "ClusterID".into();
            query.right = "ClusterID".into();
        }
        FindingKind::LostVote | FindingKind::LostEntries if wal.term < promised.term => {
            query.pattern = "became follower at term [0-9]*".into();
            query.wrong = format!("became follower at term {}", wal.term);
            query.right = format!("became follower at term {} (or higher)", promised.term);
        }
        FindingKind::LostEntries | FindingKind::EarlyResponse if wal.last() < acknowledged => {
            query.pattern = "lastindex: [0-9]*".into();
            query.wrong = format!("lastindex: {}", wal.last());
            query.right = format!("lastindex: {acknowledged} (or higher)");
        }
        _ => {}
    }
    (query.wrong != query.right).then_some(query)
}

/// The message that takes a member from its commit index to `index`, and makes it the only voter. etcd ignores the
/// promotion of a voter, and the removal of a member that it does not have.
fn message(log: &ClusterLog, member: u64, commit: u64, index: u64) -> Message {
    let term = log.term(log.last()) + TERM_MARGIN;
    let known = &log.entries[..index.max(commit).min(log.last()) as usize];
    let others: BTreeSet<_> = known
        .iter()
        .filter_map(Change::of)
        .filter(|change| change.kind == raft::ADD_VOTER && change.member != member)
        .map(|change| change.member)
        .collect();
    let removals = others.into_iter().map(|member| Change {
        kind: raft::REMOVE,
        member,
        ..Change::default()
    });
    let mut entries: Vec<_> = known.iter().skip(commit as usize).cloned().collect();
    for change in std::iter::once(Change::promotion(member)).chain(removals) {
        let index = commit + entries.len() as u64 + 1;
        entries.push(Entry {
            index,
            term,
            ..change.to_entry()
        });
    }
    // It has no sender. The member would forward its first proposal to one, and serve only after that has timed out.
    Message {
        kind: raft::APPEND,
        to: member,
        term,
        index: commit,
        log_term: log.term(commit),
        commit: commit + entries.len() as u64,
        entries,
        ..Message::default()
    }
}
