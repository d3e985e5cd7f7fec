//! Headers: response headers and the Maintenance service report the true state of the member and the cluster.
//!
//! Evidence: every response and watch message, process starts and exits, and the harness's member lists. Most fields are
//! counters, which earlier responses bound from below and later responses from above. Paths in this module's comments
//! are relative to etcd's `server/etcdserver`.
//!
//! * No term, revision or index decreases while a member runs.
//! * The cluster ID is the same everywhere, and the member ID is the receiver's. Defragment, MoveLeader, Snapshot and
//!   Alarm may omit the header.
//! * After three consecutive writes, an etcd member reports every term that was seen before them.
//! * Each term has one leader, which is a member, in Status and in `leader_id`. Since etcd may pair a new leader with an old term, later requests
//!   must show that the term had not ended.
//! * Only a key-value call must have a revision. A call through Raft sees every revision that was reported before it. The revisions inside a transaction increase
//!   with its first change.
//! * The commit index and the applied index increase with writes, and only committed entries are applied.
//! * The version is one of the run's releases. The storage version lies between 3.5.0 and the newest of them.
//! * etcd's sizes are whole pages, the size in use is at most the size, and the quota matches its flag.
//! * HashKV's revisions and errors fit the member's revision and the compactions. Until the first compaction, hashes of
//!   one revision are equal.
//! * A snapshot is a multiple of 512 bytes, plus a checksum. `gauntlet test` does not record snapshots.
//! * A downgrade targets an older release, is in progress only once it was enabled, and excludes another downgrade.
//!
//! Rules that are marked `observed` go beyond etcd's documentation. The rules start anew after `restore` and `force_new_cluster`.

mod contradictions;
mod downgrades;
mod hashes;
mod identity;
mod revisions;
mod status;
mod terms;

use super::findings::{Findings, Rule, rules};
use crate::history::words::count;
use crate::history::{ClientEventKind, Phase, UnmodelledEffect};
use crate::run::{Op, OptionalRule, Run};
use crate::state::counters::RaftLog;
use crate::verdict::Gap;

pub(super) fn check(run: &Run<'_>, (): &(), findings: &mut Findings) {
    let has_headers = run.applies(OptionalRule::HeaderFields);
    let has_status = run.applies(OptionalRule::StatusFields);
    if !has_headers && !has_status {
        return findings.not_run(if run.shares_cluster() {
            "members of a running cluster may restart unobserved"
        } else {
            "the store is not declared to fill in headers and Status as etcd does"
        });
    }
    let (logs, skipped) = RaftLog::all(run);
    findings.not_judged(
        Gap::Ambiguous,
        skipped,
        "header",
        "the cluster was being replaced",
    );
    let readings = || {
        logs.iter()
            .flat_map(|log| &log.readings)
            .filter(|reading| reading.is_new(run))
    };
    let headers = readings().count();
    let statuses = readings()
        .filter(|reading| reading.status().is_some())
        .count();
    let mut judged = Vec::new();
    for (is_covered, number, what) in [
        (has_headers, headers, "header"),
        (has_status, statuses, "Status response"),
    ] {
        if is_covered {
            findings.judged(number, what);
            judged.push(count(number, what));
        } else {
            findings.not_judged(
                Gap::NotExposed,
                number,
                what,
                "not declared to be as in etcd",
            );
        }
    }
    let has_revisions = run.applies(OptionalRule::HeaderRevisions);
    for log in &logs {
        if has_headers {
            identity::check(run, log, findings);
            terms::check(run, log, findings);
        }
        if has_revisions {
            revisions::check(run, log, findings);
        }
        if has_status {
            status::check(run, log, findings);
        }
        if has_status && has_headers {
            terms::check_leaders(run, log, findings);
        }
    }
    if has_status && has_revisions {
        hashes::check(run, &logs, findings);
        downgrades::check(run, findings);
    }
    let holds = format!("no contradiction in {}", judged.join(" and "));
    findings.finish(holds, &[("headers", headers as u64)])
}

/// Whether the store is etcd itself, whose counters and file sizes have a more exact meaning than the API documents.
fn is_etcd(run: &Run<'_>) -> bool {
    run.applies(OptionalRule::EtcdCounters)
}

/// Returns a test of whether every change before a request is in the history. A hunt, which has no healing phase,
/// may stop recording its clients while the harness's requests are still recorded.
fn follows_recorded_changes(run: &Run<'_>) -> impl Fn(&Op<'_>) -> bool + use<> {
    let is_open = run.about.differences.initial_data
        || run.client_events().any(|record| {
            matches!(record.event, ClientEventKind::Unmodelled { affects, .. } if affects >= UnmodelledEffect::Keys)
        });
    let records_throughout = run.phase_at(Phase::Heal).is_some() || run.is_segment();
    move |op| !is_open && (records_throughout || op.client.is_some())
}

/// Whether the member rejected a request with the error that `is_error` recognises.
fn failed_with(op: &Op<'_>, is_error: fn(i32, &str) -> bool) -> bool {
    op.server_error()
        .is_some_and(|(code, message)| is_error(code, message))
}
