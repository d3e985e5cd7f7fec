//! Finds proven harm to the clients of `gauntlet test`: lost watch events, abandoned watches, expired leases, and writes
//! that took effect twice.
//!
//! The checker orders the history, and replaying that order gives the keys that each revision changed and the request
//! or lease expiry that caused it. Each rule compares those revisions with what one client process requested and
//! received. If a correct program could have produced the same requests, a rule reports nothing, or only a note.

mod baseline;
mod clients;
mod duplicates;
mod finding;
mod keys;
mod leases;
mod limits;
mod retries;
mod revisions;
#[cfg(test)]
mod tests;
mod watches;

use crate::run::Run;

pub use self::baseline::Baseline;
use self::clients::Clients;
pub use self::finding::{ClientFinding, ClientReport, Evidence, HarmKind};
use self::finding::{Findings, Severity};
pub use self::revisions::search_steps_max;
use self::revisions::{Ordering, Revisions};

/// Nanoseconds per millisecond, the unit of the run's clock.
const MS: u64 = 1_000_000;

/// How long a client may take to react to a broken watch or an expired lease once it can reach the cluster.
const REACTION_TIME: u64 = 2_000 * MS;

/// How much earlier a client may notice a closed connection than the recording proxy does.
const CLOSE_SKEW: u64 = 100 * MS;

/// A watch that is closed, or a lease that is given up, within this time before its process exits counts as part of
/// that exit.
const EXIT_TIME: u64 = 500 * MS;

/// The result of checking a run's clients.
#[derive(Clone, Debug, Default)]
pub struct ClientCheck {
    pub report: ClientReport,
    /// Those of the report's limits that can have hidden a mistake.
    pub skipped: Vec<String>,
}

/// Finds the harm that external clients suffered in a run, and says which checks were skipped.
/// The report of a run without external clients is empty.
pub fn check(run: &Run<'_>, baseline: &Baseline) -> ClientCheck {
    if !run.has_external_clients() {
        return ClientCheck::default();
    }
    let clients = Clients::of(run);
    let revisions = Revisions::of(run);
    let mut findings = Findings::default();
    // If the store contradicted itself, its revisions prove nothing about a client.
    if revisions.ordering != Ordering::Violated {
        for process in clients.processes() {
            watches::check(run, process, &revisions, baseline, &mut findings);
            duplicates::check(process, &revisions, &mut findings);
        }
        leases::check(run, &clients, &revisions, baseline, &mut findings);
    }
    let limits = limits::describe(run, &clients, revisions.ordering);
    ClientCheck {
        report: ClientReport {
            findings: findings.sorted(Severity::Mistake),
            notes: findings.sorted(Severity::Note),
            limits: limits.all,
        },
        skipped: limits.skipped,
    }
}
