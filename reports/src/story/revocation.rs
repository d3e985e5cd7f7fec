//! Tells a lost lease from the WAL: which member revoked it, and who led at that time.
//!
//! Any member may be the first to report that the lease is gone, and it tells the truth. The faulty member is the one that
//! proposed the revocation.

use checker::history::DefectSymptom;
use checker::run::WalEntry;
use checker::verdict::{Finding, FindingKind};

use super::proof::{Proof, Request};
use super::violation::defect_of;
use crate::recorded::Recorded;

/// A revocation that no request asked for.
pub(super) struct Revocation<'a> {
    entry: &'a WalEntry,
    pub(super) proposer: &'a str,
    /// When it was first seen to be applied.
    pub(super) at: u64,
}

impl<'a> Revocation<'a> {
    /// The revocation that explains a finding or, for another consequence of such a bug, the first one.
    pub(super) fn behind(recorded: &Recorded<'a>, finding: &Finding) -> Option<Self> {
        let run = recorded.run;
        let entry = match run.wal_entry_of(finding) {
            Some(entry) if run.is_unrequested_revocation(entry) => entry,
            _ if defect_of(recorded, finding) == Some(DefectSymptom::RevokedWhenDeposed) => {
                run.deposed_revocations().next()?
            }
            _ => return None,
        };
        let at = run.applied_at(entry).into_iter().chain(finding.at).min()?;
        Some(Self {
            entry,
            proposer: entry.proposer.as_deref()?,
            at,
        })
    }

    /// `None` if the leader made the revocation, which the finding's own headline then describes.
    pub(super) fn headline(&self) -> Option<String> {
        let proposer = self.proposer;
        self.entry
            .is_of_deposed_leader()
            .then(|| format!("{proposer}, a deposed leader, revoked a lease that was still alive."))
    }

    /// Adds the WAL entry to the requests of a finding, as the only thing that is wrong.
    pub(super) fn prove(&self, finding: &Finding, cited: Option<Proof>) -> Proof {
        let is_about_lease = finding.finding_kind() == Some(FindingKind::EndedEarly);
        let mut requests = cited.map(|proof| proof.requests).unwrap_or_default();
        requests.truncate(super::proof::REQUESTS_MAX - 1);
        for request in &mut requests {
            request.odd = false;
        }
        let entry = self.entry;
        let text = format!(
            "revokes lease {:x} {} (WAL entry {})",
            entry.revoked_lease.unwrap_or_default(),
            entry.describe_leader(),
            entry.index
        );
        // It must not seem to follow a request whose response it caused.
        let affected = requests
            .iter()
            .filter(|request| request.until >= Some(self.at));
        let from = affected.map(|request| request.from).fold(self.at, u64::min);
        requests.push(Request {
            member: self.proposer.to_owned(),
            from,
            until: Some(self.at),
            text,
            odd: true,
            operation: None,
        });
        // The revocation precedes a response that arrived at the same time.
        requests.sort_by_key(|request| (request.until.unwrap_or(request.from), !request.odd));
        let lead = if is_about_lease {
            "The lease had time left, and no client asked to revoke it."
        } else {
            "No client asked for this revocation, and the responses fit no order without it."
        };
        Proof::new(lead.to_owned(), requests)
    }
}
