//! The indexes, versions and sizes in Status responses, and the length of snapshots.
//!
//! Source: `maintenanceServer.Status` in `api/v3rpc/maintenance.go`. It reads each field separately, so the applied
//! index may exceed the same response's commit index, and the size in use may exceed its size.

use std::collections::BTreeSet;
use std::fmt::Arguments;

use api::release::Release;

use super::identity::listed_members;
use super::is_etcd;
use super::{Findings, Rule, rules};
use crate::history::words::quote;
use crate::history::{MaintenanceRequest, Request, Response, StatusResponse};
use crate::run::{OptionalRule, Run};
use crate::state::counters::{Process, RaftLog, Reading};

/// Divides every page size of bbolt.
const PAGE_BYTES: i64 = 4096;
const DEFAULT_QUOTA: i64 = 2 << 30;
const SECTOR_BYTES: u64 = 512;
const CHECKSUM_BYTES: u64 = 32;
/// `UnsafeDetectSchemaVersion` in `schema/schema.go` assumes 3.5 until a member has stored its version.
const OLDEST_STORAGE: Release = Release::new(3, 5, 0);

rules! {
    "The commit index of a running member never decreases."
        COMMITTED Status "raft_index";
    "The applied index of a running member never decreases."
        APPLIED Status "raft_applied_index";
    "A member applies only committed entries."
        ONLY_COMMITTED Status "raft_applied_index";
    "Each write that a member acknowledges is a new entry, which it has committed and applied."
        ADVANCES Status "raft_index" as observed;
    "A member reports the version of its binary."
        VERSION Status "version" as observed;
    "The storage version is a minor release from 3.5.0 up to the newest release in the cluster."
        STORAGE Status "storage_version" as observed;
    "A database consists of one or more whole pages."
        SIZE Status "db_size";
    "The size in use is that of the database without its free pages."
        IN_USE Status "db_size_in_use";
    "A member reports the quota with which it was started."
        QUOTA Status "db_size_quota";
    "A snapshot consists of whole sectors of 512 bytes, followed by a checksum of 32 bytes."
        SNAPSHOT Maintenance "bytes" as observed;
}

const WHOLE_PAGES: &str = "The sizes of a database are whole pages, and not 0.";

/// The releases that members ran; empty if the store is not etcd or a release is unknown.
pub(super) fn releases(run: &Run<'_>) -> BTreeSet<Release> {
    let listed = listed_members(run).map(|member| Release::parse(&member.version));
    let all = run.releases().zip(listed.collect::<Option<Vec<_>>>());
    all.into_iter()
        .flat_map(|(run, listed)| [run, listed])
        .flatten()
        .collect()
}

pub(super) fn check(run: &Run<'_>, log: &RaftLog<'_>, findings: &mut Findings) {
    let releases = releases(run);
    let knows_quotas = run.applies(OptionalRule::QuotaSize);
    for reading in &log.readings {
        match reading.op.response() {
            Some(Response::Status(status)) => {
                check_versions(&releases, reading, status, findings);
                let quota = if knows_quotas {
                    run.flags_of(reading.op.member)
                        .number("quota-backend-bytes")
                } else {
                    None
                };
                check_sizes(run, quota, reading, status, findings);
            }
            // Source: `maintenanceServer.Snapshot`. A restore recognises the checksum by this remainder.
            Some(Response::Snapshot { bytes, .. })
                if *bytes < SECTOR_BYTES || bytes % SECTOR_BYTES != CHECKSUM_BYTES =>
            {
                findings.wrong(
                    SNAPSHOT,
                    reading.op,
                    reading.at,
                    format_args!("success for a malformed snapshot of {bytes} bytes"),
                );
            }
            _ => {}
        }
    }
    for process in &log.processes {
        check_process(run, process, findings);
    }
}

fn check_versions(
    releases: &BTreeSet<Release>,
    reading: &Reading<'_>,
    status: &StatusResponse,
    findings: &mut Findings,
) {
    let Some(&newest) = releases.last() else {
        return;
    };
    let Reading { op, at, .. } = *reading;
    let mut wrong = |rule, claim: Arguments<'_>| findings.wrong(rule, op, at, claim);
    if !Release::parse(&status.version).is_some_and(|version| releases.contains(&version)) {
        wrong(
            VERSION,
            format_args!("version {}, which no member runs", quote(&status.version)),
        );
    }
    let storage = &status.storage_version;
    let is_possible = Release::parse(storage)
        .is_some_and(|version| (OLDEST_STORAGE..=newest).contains(&version))
        && storage.splitn(3, '.').nth(2) == Some("0");
    if !storage.is_empty() && !is_possible {
        wrong(
            STORAGE,
            format_args!("the impossible storage version {}", quote(storage)),
        );
    }
}

/// Source: `backend.begin` in `backend/backend.go`. Releases before 3.6 report no quota.
fn check_sizes(
    run: &Run<'_>,
    planned_quota: Option<i64>,
    reading: &Reading<'_>,
    status: &StatusResponse,
    findings: &mut Findings,
) {
    let Reading { op, at, .. } = *reading;
    let mut wrong = |rule, claim: Arguments<'_>| findings.wrong(rule, op, at, claim);
    let is_impossible =
        |size: &i64| *size < 0 || is_etcd(run) && (*size == 0 || size % PAGE_BYTES != 0);
    let for_size = |rule: Rule, size: i64| {
        if size < 0 {
            rule
        } else {
            rule.observed_as(WHOLE_PAGES)
        }
    };
    if is_impossible(&status.db_size) {
        wrong(
            for_size(SIZE, status.db_size),
            format_args!("an impossible database size of {} bytes", status.db_size),
        );
    }
    if let Some(size) = status.db_size_in_use.filter(is_impossible) {
        wrong(
            for_size(IN_USE, size),
            format_args!("an impossible size in use of {size} bytes"),
        );
    }
    if let Some(quota) = status.db_size_quota.filter(|quota| *quota != 0)
        && planned_quota
            .is_some_and(|planned| planned != quota && (planned, quota) != (0, DEFAULT_QUOTA))
    {
        let rule = if planned_quota == Some(0) {
            QUOTA.observed_as("The default quota is 2 GiB.")
        } else {
            QUOTA
        };
        wrong(
            rule,
            format_args!("a quota of {quota} bytes, which no flag sets"),
        );
    }
}

/// Source: `updateCommittedIndex` in `raft.go`, which precedes `EtcdServer.apply`.
fn check_process(run: &Run<'_>, process: &Process<'_>, findings: &mut Findings) {
    let statuses = Vec::from_iter(
        process
            .readings
            .iter()
            .copied()
            .filter(|reading| reading.status().is_some()),
    );
    let committed = ("commit index", |reading: &Reading<'_>| {
        Some(reading.status()?.raft_index)
    });
    let applied = ("applied index", |reading: &Reading<'_>| {
        Some(reading.status()?.raft_applied_index)
    });
    findings.require_order(COMMITTED, &statuses, committed, committed);
    findings.require_order(APPLIED, &statuses, applied, applied);
    findings.require_order(ONLY_COMMITTED, &statuses, applied, committed);
    for (first, second) in statuses.iter().zip(statuses.iter().skip(1)) {
        check_consecutive(run, process, [first, second], findings);
    }
}

fn check_consecutive(
    run: &Run<'_>,
    process: &Process<'_>,
    pair: [&Reading<'_>; 2],
    findings: &mut Findings,
) {
    let ([first, second], [Some(before), Some(after)]) = (pair, pair.map(Reading::status)) else {
        return;
    };
    if before.version != after.version {
        findings.conflict(VERSION, pair, || {
            [before, after].map(|status| format!("version {}", quote(&status.version)))
        });
    }
    if let (Some(old), Some(new)) = (before.db_size_quota, after.db_size_quota)
        && old != new
    {
        findings.conflict(QUOTA, pair, || {
            [old, new].map(|quota| format!("a quota of {quota} bytes"))
        });
    }
    let size = before.db_size;
    if let Some(in_use) = before.db_size_in_use.filter(|in_use| *in_use > size)
        && first.at < second.op.call
        && after.db_size == size
        && !may_have_shrunk(run, first, second)
    {
        findings.wrong(
            IN_USE,
            first.op,
            first.at,
            format_args!("{in_use} bytes in use in a database of {size} bytes"),
        );
    }
    let sent_before = process
        .writes
        .partition_point(|write| write.op.call <= first.at);
    let writes =
        process.writes[sent_before..].partition_point(|write| write.at < second.op.call) as u64;
    let (index, name) = (after.raft_index, "commit").min((after.raft_applied_index, "applied"));
    // The last write's response can precede the update of the index.
    if writes > 1 && index < before.raft_index.saturating_add(writes - 1) {
        findings.conflict(ADVANCES, pair, || {
            [
                format!("commit index {}", before.raft_index),
                format!("{name} index {index} after {writes} more writes"),
            ]
        });
    }
}

/// Whether the member defragmented between the start of one Status and the end of another.
fn may_have_shrunk(run: &Run<'_>, first: &Reading<'_>, second: &Reading<'_>) -> bool {
    run.all_ops().any(|op| {
        matches!(
            op.request,
            Request::Maintenance(MaintenanceRequest::Defragment)
        ) && op.member == first.op.member
            && op.call <= second.at
            && op.latest() >= first.op.call
    })
}
