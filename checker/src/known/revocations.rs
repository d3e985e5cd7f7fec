//! Recognises the bugs in which a deposed leader revokes leases.
//!
//! Such a bug damages no member: all apply the revocations alike, as if a client had asked for them. So the run is judged
//! again with those requests added, and the violations that are then gone belong to the bug.

use super::attribution::{BugCause, KnownBug};
use super::defects::Occurrence;
use super::releases::Scope;
use crate::history::{Asked, DefectSymptom, ErrorOrigin, Outcome, Purpose, Request};
use crate::run::{Run, WalEntry};
use crate::verdict::{Finding, Known};

/// The bug that explains the run's [deposed revocations](Run::deposed_revocations), and a request for each of them.
pub(crate) fn of_deposed_leaders<'b>(
    run: &Run<'_>,
    bugs: &'b [KnownBug],
) -> Option<(Occurrence<'b>, Vec<Asked>)> {
    let with_bug: Vec<_> = run
        .deposed_revocations()
        .filter_map(|entry| Some((entry, bug_of(run, entry, bugs)?)))
        .collect();
    let (first, cause) = with_bug.first()?;
    let defect = first.describe().trim_end_matches('.').to_owned();
    let known = Known {
        by: format!("its defect: {defect}"),
        ..cause.known.clone()
    };
    let occurrence = Occurrence {
        cause: BugCause {
            bug: cause.bug,
            known,
        },
        damage: Vec::new(),
        defect: Some(defect),
    };
    let first_id = run.asked().map(|asked| asked.id + 1).max().unwrap_or(0);
    let requests = with_bug
        .iter()
        .zip(first_id..)
        .filter_map(|((entry, _), id)| as_request(run, entry, id));
    Some((occurrence, requests.collect()))
}

/// The bug of the release that the entry's proposer ran, if the proposer met its preconditions.
fn bug_of<'b>(run: &Run<'_>, entry: &WalEntry, bugs: &'b [KnownBug]) -> Option<BugCause<'b>> {
    let blame = Finding::default()
        .accusing(&[entry.proposer.as_ref()?])
        .seen(run.applied_at(entry)?);
    bugs.iter().find_map(|bug| {
        let (DefectSymptom::RevokedWhenDeposed, signature) = bug.defect()? else {
            return None;
        };
        signature.triggers(run, &blame)?;
        let known = bug.in_release(run, &blame, Scope::Producers)?;
        Some(BugCause { bug, known })
    })
}

/// A request without a response, which may take effect at any time from the entry's term on.
fn as_request(run: &Run<'_>, entry: &WalEntry, id: u64) -> Option<Asked> {
    let at = run.before_term_of(entry);
    Some(Asked {
        id,
        at,
        until: at,
        purpose: Purpose::Nemesis,
        round: 0,
        member: entry.proposer.clone()?,
        user: run.auth_was_on().then(|| "root".to_owned()),
        request: Request::LeaseRevoke {
            id: entry.revoked_lease?,
        },
        outcome: Outcome::Error {
            code: api::errors::code::UNAVAILABLE,
            message: "the request stands for a WAL entry".to_owned(),
            origin: ErrorOrigin::Client,
        },
    })
}
