//! Reads the WAL entries behind violations that no request explains, and stores them with the run.

use std::collections::BTreeSet;
use std::path::Path;

use checker::history::{Folder, Request};
use checker::run::{Run, WalEntry, unexplained_revision};
use checker::verdict::{Guarantee, Judgement};

use super::sealed::run_of;
use super::{member_dirs, read_optional_json};
use crate::system::output;

/// The file of a run or a segment that has the entries, so that a check without the members' files repeats the verdict.
pub const WAL_ENTRIES: &str = "wal.json";

pub(super) fn read_stored(folder: Folder<'_>) -> anyhow::Result<Option<Vec<WalEntry>>> {
    read_optional_json(folder, WAL_ENTRIES)
}

/// Does nothing if there are no entries, or if they are stored already.
pub(super) fn store(dir: &Path, entries: &[WalEntry]) -> anyhow::Result<()> {
    let path = dir.join(WAL_ENTRIES);
    if !entries.is_empty() && !path.exists() {
        output::write_own(&path, &serde_json::to_vec_pretty(entries)?)?;
    }
    Ok(())
}

/// The entries that bear on a verdict, from the members' files of the run or segment in `dir`.
pub(super) fn read_from_members(dir: &Path, run: &Run<'_>, judgement: &Judgement) -> Vec<WalEntry> {
    use Guarantee::{Converges, Durable, Lease, Linearizable, Locks, Watch};
    let may_follow_revocation =
        |broken| matches!(broken, Linearizable | Durable | Lease | Locks | Watch);
    if !judgement.broken().any(may_follow_revocation) {
        return Vec::new();
    }
    let findings = || judgement.checks.iter().flat_map(|check| &check.findings);
    let leases = findings()
        .filter_map(|finding| run.lost_lease(finding))
        .collect();
    // A diverged member's revisions are not those of the WAL.
    let revisions = if judgement.broken().any(|broken| broken == Converges) {
        BTreeSet::new()
    } else {
        findings().filter_map(unexplained_revision).collect()
    };
    let members: Vec<_> = member_dirs(run_of(dir).unwrap_or(dir))
        .into_iter()
        .map(|(name, dir)| (name, dir.join("data")))
        .collect();
    // A request that failed or timed out may have come after the leader's own revocation.
    let requested = run.ops.iter().filter_map(|op| match op.request {
        Request::LeaseRevoke { id } if op.response().is_some() => Some(*id),
        _ => None,
    });
    inspect::witness_entries(&members, &leases, &requested.collect(), &revisions)
}
