//! The WAL as a witness of changes that no request explains.
//!
//! A lease can be lost, and a revision can appear, without any request of the run. The WAL still has the entry that did
//! it. The harness reads those entries once a run has such a violation, and stores them with the run.

use serde::{Deserialize, Serialize};

use super::{Op, Run};
use crate::history::{Request, Response};
use crate::verdict::{Finding, FindingKind};

/// Status is polled, so it can show an entry this much later than the response that the entry caused.
const STATUS_LAG_NS: u64 = 1_000_000_000;

/// A committed entry of the members' WALs.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct WalEntry {
    pub index: u64,
    pub term: u64,
    /// The entry's request, in words and without values.
    pub request: String,
    pub revoked_lease: Option<i64>,
    /// The revision that the entry made, if a finding is about it.
    pub revision: Option<i64>,
    /// The member whose ID the request's ID starts with.
    pub proposer: Option<String>,
    /// The member that got the most votes in the entry's term.
    pub leader: Option<String>,
    /// Whether the proposer was the leader of an earlier term.
    pub has_proposer_led: bool,
}

impl WalEntry {
    /// Whether a former leader proposed the entry under its successor.
    pub fn is_of_deposed_leader(&self) -> bool {
        self.has_proposer_led && self.leader.is_some() && self.proposer != self.leader
    }

    /// Completes "m1 proposed it …".
    pub fn describe_leader(&self) -> String {
        let term = self.term;
        match &self.leader {
            None => format!("in term {term}"),
            Some(_) if self.proposer == self.leader => format!("as the leader of term {term}"),
            Some(leader) => format!("while {leader} led term {term}"),
        }
    }

    /// Two sentences for a finding's explanation.
    pub fn describe(&self) -> String {
        let change = match (self.revoked_lease, self.revision) {
            (Some(lease), None) => format!("revoked lease {lease:x}"),
            (Some(lease), Some(revision)) => {
                format!("revoked lease {lease:x}, and so made revision {revision}")
            }
            (None, Some(revision)) => format!("made revision {revision}: {}", self.request),
            (None, None) => format!("is {}", self.request),
        };
        let proposer = self.proposer.as_deref().unwrap_or("An unknown member");
        format!(
            "WAL entry {} {change}. {proposer} proposed it {}.",
            self.index,
            self.describe_leader()
        )
    }
}

/// The revision of a finding that no request explains.
pub fn unexplained_revision(finding: &Finding) -> Option<i64> {
    if finding.finding_kind()? == FindingKind::PhantomRevision {
        finding.revisions.iter().copied().min()
    } else {
        None
    }
}

impl Run<'_> {
    /// The lease of a finding that is about its loss.
    pub fn lost_lease(&self, finding: &Finding) -> Option<i64> {
        if !matches!(
            finding.finding_kind()?,
            FindingKind::EndedEarly | FindingKind::LeaseMissing
        ) {
            return None;
        }
        let mut cited = finding.cited().filter_map(|id| self.op(id));
        cited.find_map(|op| match (op.request, op.response()) {
            (_, Some(Response::LeaseGrant { id, .. }))
            | (Request::LeaseKeepAlive { id } | Request::LeaseTimeToLive { id, .. }, _) => {
                Some(*id)
            }
            _ => None,
        })
    }

    /// The entry that made a finding's unexplained revision, or revoked its lost lease.
    pub fn wal_entry_of(&self, finding: &Finding) -> Option<&WalEntry> {
        if let Some(revision) = unexplained_revision(finding) {
            return self
                .wal
                .iter()
                .find(|entry| entry.revision == Some(revision));
        }
        let lease = self.lost_lease(finding)?;
        let latest = finding.at?.saturating_add(STATUS_LAG_NS);
        self.wal.iter().find(|entry| {
            entry.revoked_lease == Some(lease)
                && self.is_unrequested_revocation(entry)
                && self.applied_at(entry).is_some_and(|at| at <= latest)
        })
    }

    /// Whether an entry revokes a lease that no request had tried to revoke by then.
    pub fn is_unrequested_revocation(&self, entry: &WalEntry) -> bool {
        let applied = self.applied_at(entry).unwrap_or(u64::MAX);
        entry.revoked_lease.is_some_and(|lease| {
            !self
                .all_ops()
                .filter(|op| op.call <= applied)
                .any(|op| matches!(op.request, Request::LeaseRevoke { id } if *id == lease))
        })
    }

    /// The revocations that a former leader proposed by itself, in the order of the WAL.
    pub fn deposed_revocations(&self) -> impl Iterator<Item = &WalEntry> {
        self.wal
            .iter()
            .filter(|entry| entry.is_of_deposed_leader() && self.is_unrequested_revocation(entry))
    }

    /// When a Status response first showed that a member had applied an entry.
    pub fn applied_at(&self, entry: &WalEntry) -> Option<u64> {
        let has_applied = |op: &&Op<'_>| matches!(op.response(), Some(Response::Status(status)) if status.raft_applied_index >= entry.index);
        self.ops.iter().filter(has_applied).map(Op::latest).min()
    }

    /// A time shortly before an entry's term began.
    pub(crate) fn before_term_of(&self, entry: &WalEntry) -> u64 {
        let in_term = self.ops.iter().filter(|op| op.term() >= Some(entry.term));
        let first = in_term.map(Op::latest).min().unwrap_or(u64::MAX);
        // A deposed leader goes on to report its old term.
        let earlier = self.ops.iter().filter(|op| {
            op.latest() < first
                && op.term().is_some()
                && Some(op.member) != entry.proposer.as_deref()
        });
        earlier
            .map(|op| op.call)
            .fold(self.segment_start(), u64::max)
    }
}
