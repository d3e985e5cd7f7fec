//! The end of a run: heals all faults, probes liveness and auth, waits for the store to settle, and reads every
//! member's state. This module only records; the checker evaluates the records.

mod boundary;
mod leases;
mod liveness;
mod repair;

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use api::errors::{is_auth_failed, is_invalid_auth_token, is_permission_denied, is_user_empty};
use checker::history::{
    AuthRequest, Bytes, ClusterRequest, Compare, CompareResult, CompareTarget, MaintenanceRequest,
    ObservationRecord, Outcome, Phase, Purpose, PutRequest, RangeRequest, Request, Response,
    Service, StatusResponse, TxnOp, TxnRequest,
};
use futures_util::future::try_join_all;
use scenarios::plan::{Action, Plan, Step, StoreKind, UserPlan};
use scenarios::stores::{Feature, lacks};

pub(crate) use self::boundary::read_boundary;
pub use self::liveness::ask_liveness;
pub(crate) use self::repair::ALTERED_LIMIT;
use crate::member_state::Part;
use crate::workload::admin::Admin;
use crate::workload::content::reads_around_preload;
use crate::workload::setup::{account, content_reads};

/// Time after healing within which every voter must serve and every member must catch up, unless the data is large.
pub(crate) const LIVENESS_LIMIT: Duration = Duration::from_secs(30);

/// How long healing looks after a member whose addition was interrupted.
const JOIN_LIMIT: Duration = Duration::from_secs(20);

const CHANGE_LIMIT: Duration = Duration::from_secs(20);

/// How long to wait for the cluster to settle, which it has once two consecutive polls of all members' Status are
/// equal.
const REST_LIMIT: Duration = Duration::from_secs(20);

/// The time limit for the final writes and for settling if a voter has failed the liveness probes. It is shorter than
/// usual.
const FAILED_LIMIT: Duration = Duration::from_millis(500);

const LOCK_LEASE: i64 = 0x6761_756e_746c_6574;

const ROUND: Duration = Duration::from_millis(100);

const HASH_ROUNDS: u32 = 2;

/// The delay before members' HashKV results are read again: long enough to compact a run's few thousand revisions.
const HASH_PAUSE: Duration = Duration::from_millis(1100);

/// Maximum attempts of an auth probe that gets no conclusive response.
const AUTH_ROUNDS_MAX: u32 = 10;

/// Number of leases revoked concurrently. A long run leaves thousands.
const REVOKED_AT_ONCE: usize = 256;

/// Undoes every fault: resumes paused members, heals links and restarts members that are down. A member that cannot
/// be started is recorded as a note. Fails if the recorder has stopped.
pub async fn heal(admin: &Admin) -> anyhow::Result<()> {
    let cluster = admin.cluster();
    cluster.instruments().heal_clocks().await?;
    cluster.storage().heal_disks().await?;
    let (paused, _) = cluster.host().broken().await;
    for member in paused {
        cluster.host().resume(&member).await?;
    }
    cluster.network().heal_all_links().await?;
    let (_, down) = cluster.host().broken().await;
    for member in down {
        if let Err(error) = cluster.ensure_started(&member, None).await {
            admin
                .recorder()
                .note(format!("{member} could not be started: {error:#}"))
                .await?;
        }
    }
    for member in cluster.roster().joining().await {
        // This retries a failed join. The liveness probes judge a member that still does not serve.
        let _ = Box::pin(admin.wait_ready(&member, JOIN_LIMIT)).await;
    }
    Box::pin(repair::repair(admin)).await?;
    Box::pin(admin.follow_unknown_removals()).await
}

/// On every voter, authenticates as each user, tries a permitted and a forbidden request, and lists all users and
/// roles. Does nothing if auth is disabled.
pub(crate) async fn ask_auth(admin: &Admin, plan: &Plan) -> anyhow::Result<()> {
    let Some(auth) = plan.auth.as_ref().filter(|_| admin.auth_is_on()) else {
        return Ok(());
    };
    let mut voters = admin.cluster().roster().voters().await;
    voters.retain(|voter| !admin.is_stuck(voter));
    // A restore discards the accounts that were created after its backup.
    let is_restored = admin.cluster().storage().restored().await.1;
    let backup = plan
        .steps
        .iter()
        .rposition(|step| is_restored && matches!(step.action, Action::Backup { .. }));
    let kept: &[Step] = &plan.steps[..backup.unwrap_or(plan.steps.len())];
    let has_accounts = kept
        .iter()
        .any(|step| matches!(step.action, Action::Accounts { .. }));
    // The probes assume the plan's permissions. Other accounts are compared by their listings.
    let mut users = auth.users.clone();
    users.retain(|user| !plan.alters_account(&user.name));
    for voter in voters {
        let log_in = async |purpose, user: &str, owner: &str| {
            for round in 0..AUTH_ROUNDS_MAX {
                let who = (user, owner);
                if conclusive(&admin.log_in(purpose, round, &voter, who).await?) {
                    break;
                }
                tokio::time::sleep(ROUND).await;
            }
            anyhow::Ok(())
        };
        log_in(Purpose::AuthDenied, "root", "somebody else").await?;
        log_in(Purpose::AuthLogin, "root", "root").await?;
        if has_accounts {
            let (user, owner) = account(0);
            log_in(Purpose::AuthLogin, &user, &owner).await?;
        }
        list_accounts(admin, &voter).await?;
        for user in &users {
            log_in(Purpose::AuthLogin, &user.name, &user.name).await?;
            for prefix in permitted_prefixes(admin, user).await {
                let put = Request::Put(PutRequest {
                    key: Bytes::from(format!("{prefix}gauntlet-allowed")),
                    value: Bytes::from(format!("allowed-{voter}-{}-{prefix}", user.name)),
                    ..Default::default()
                });
                ask_until(admin, Purpose::AuthAllowed, &voter, &user.name, put).await?;
            }
            let get = Request::Range(RangeRequest {
                key: Bytes::from("gauntlet/root-only"),
                ..Default::default()
            });
            ask_until(admin, Purpose::AuthDenied, &voter, &user.name, get).await?;
        }
        // Other stores need not have these services.
        if plan.store.kind == StoreKind::Etcd {
            ask_for_locks(admin, &voter, &users).await?;
        }
    }
    Ok(())
}

/// Sends a voter Lock and Campaign requests for which no user has permission.
async fn ask_for_locks(admin: &Admin, voter: &str, users: &[UserPlan]) -> anyhow::Result<()> {
    let id = LOCK_LEASE;
    let grant = Request::LeaseGrant { id, ttl: 60 };
    admin.ask(Purpose::WindDown, 0, voter, grant).await?;
    for user in users {
        for by in [Service::Lock, Service::Election] {
            let lock = lock("gauntlet/root-only", id, by);
            ask_until(admin, Purpose::AuthDenied, voter, &user.name, lock).await?;
        }
    }
    let revoke = Request::LeaseRevoke { id };
    admin.ask(Purpose::WindDown, 0, voter, revoke).await?;
    Ok(())
}

/// A Lock or Campaign request, represented as the transaction that etcd executes for it.
fn lock(name: &str, lease: i64, by: Service) -> Request {
    let key = Bytes::from(format!("{name}/{lease:x}"));
    Request::Txn(TxnRequest {
        compare: vec![Compare {
            key: key.clone(),
            range_end: Bytes::EMPTY,
            result: CompareResult::Equal,
            target: CompareTarget::Create(0),
        }],
        success: vec![TxnOp::Put(PutRequest {
            key,
            lease,
            ..Default::default()
        })],
        failure: Vec::new(),
        by,
    })
}

/// Lists all users with their roles, and all roles with their permissions, on one voter.
async fn list_accounts(admin: &Admin, voter: &str) -> anyhow::Result<()> {
    let ask = |request| admin.ask(Purpose::Accounts, 0, voter, request);
    for list in [Part::Users, Part::Roles] {
        let listed = ask(list.request()).await?;
        for account in list.details(listed.response()) {
            ask(account.request()).await?;
        }
    }
    Ok(())
}

async fn ask_until(
    admin: &Admin,
    purpose: Purpose,
    voter: &str,
    user: &str,
    request: Request,
) -> anyhow::Result<()> {
    for round in 0..AUTH_ROUNDS_MAX {
        let outcome = admin
            .ask_as(purpose, round, voter, Some(user), request.clone())
            .await?;
        if conclusive(&outcome) {
            break;
        }
        tokio::time::sleep(ROUND).await;
    }
    Ok(())
}

/// Whether the outcome shows an auth decision: success or an auth error.
fn conclusive(outcome: &Outcome) -> bool {
    match outcome {
        Outcome::Ok { .. } => true,
        Outcome::Error { code, message, .. } => {
            is_permission_denied(*code, message)
                || is_invalid_auth_token(*code, message)
                || is_user_empty(*code, message)
                || is_auth_failed(*code, message)
        }
    }
}

/// The prefixes that a user's role may access after the steps so far.
async fn permitted_prefixes(admin: &Admin, user: &UserPlan) -> Vec<String> {
    let mut prefixes = [user.prefixes.as_slice(), &user.write_only].concat();
    for ((whose, prefix), is_granted) in &*admin.permissions().await {
        if *whose == user.name {
            prefixes.retain(|other| other != prefix);
            prefixes.extend(is_granted.then(|| prefix.clone()));
        }
    }
    prefixes.sort();
    prefixes.dedup();
    prefixes
}

/// Lets the store settle and reads every member's state. Lets short leases expire, disables auth, revokes the rest, makes a
/// final put, waits for two equal rounds of Status, and then reads hashes and contents. A step that fails is recorded
/// as a note, and the checks that need it are inconclusive. Fails if the recorder has stopped.
pub(crate) async fn read_final_state(
    admin: &Admin,
    plan: &Plan,
    leases: &[i64],
) -> anyhow::Result<()> {
    // Without a quorum, retrying is pointless.
    let limit = if admin.cluster().roster().has_quorum().await {
        retry_limit(admin, CHANGE_LIMIT)
    } else {
        Duration::ZERO
    };
    // A leader revokes expired leases as root, so disabling auth first would hide a leader that cannot authenticate.
    let has_waited = admin.auth_is_on() && leases::wait_for_expiry(admin, plan, leases).await?;
    if admin.auth_is_on() {
        let off = admin
            .change_auth(Purpose::WindDown, AuthRequest::Disable, limit)
            .await;
        if let Err(error) = off {
            admin
                .recorder()
                .note(format!("auth could not be switched off: {error:#}"))
                .await?;
        }
    }
    if !has_waited {
        leases::wait_for_expiry(admin, plan, leases).await?;
    }
    if !lacks(plan, Feature::AtomicExpiry) {
        revoke(admin, leases).await?;
    }
    put_last(admin, "last", limit).await?;
    let members = admin.cluster().roster().names().await;
    // A cluster with other writers never settles.
    let statuses = if admin.cluster().host().is_shared() {
        Vec::new()
    } else {
        wait_at_rest(admin, &members).await?
    };
    let by_revision = members_by_revision(&members, &statuses);
    if !lacks(plan, Feature::HashKv) {
        read_hashes(admin, &by_revision).await?;
    }
    let voters = admin.cluster().roster().voters().await;
    // A lease without keys shows in neither the hash nor the content.
    if plan.store.kind != StoreKind::Command && !statuses.is_empty() && voters.len() > 1 {
        for voter in voters.iter().filter(|voter| !admin.is_stuck(voter)) {
            admin
                .ask(Purpose::WindDown, 0, voter, Request::LeaseList)
                .await?;
        }
    }
    if !lacks(plan, Feature::Membership) {
        for voter in admin.cluster().roster().voters().await {
            let list = Request::Cluster(ClusterRequest::List { linearizable: true });
            admin.ask(Purpose::MemberLists, 0, &voter, list).await?;
        }
    }
    let applied = |at: usize| Some(statuses.get(at)?.as_ref()?.raft_applied_index);
    let latest = (0..members.len()).filter_map(applied).max();
    let mut has_linearizable_read = false;
    for (at, member) in members.iter().enumerate() {
        // Its content cannot be compared, and reading a half-applied entry crashes etcd before its stacks are taken.
        if admin.is_stuck(member) && applied(at).is_some() && applied(at) < latest {
            continue;
        }
        // A learner does not serve linearizable reads.
        let voter = voters.contains(member);
        let own = !lacks(plan, Feature::Serializable);
        for serializable in [voter.then_some(false), own.then_some(true)] {
            let Some(serializable) = serializable else {
                continue;
            };
            // One linearizable read of a large preload is enough, since the members' own reads are compared.
            let reads = if own && !serializable && has_linearizable_read {
                reads_around_preload(plan)
            } else {
                content_reads(plan)
            };
            for read in reads {
                let read = Request::Range(RangeRequest {
                    serializable,
                    ..read
                });
                let outcome = admin
                    .ask(Purpose::ConvergenceContent, 0, member, read)
                    .await?;
                has_linearizable_read |= !serializable && outcome.response().is_some();
            }
        }
    }
    let has_diverged = by_revision.len() > 1 && (0..members.len()).all(|at| applied(at) == latest);
    if has_diverged && plan.store.kind != StoreKind::Command {
        commit_backends(admin, plan, &members).await?;
    }
    Ok(())
}

/// Makes members that commit rarely write their pending changes, which Hash does as a side effect. Otherwise the kept
/// databases may end before the first wrong write, and the report could not show it.
async fn commit_backends(admin: &Admin, plan: &Plan, members: &[String]) -> anyhow::Result<()> {
    for member in members {
        let flags = plan.cluster.flags_of(member);
        if flags
            .iter()
            .any(|flag| flag.starts_with("--backend-batch-interval"))
        {
            let hash = Request::Maintenance(MaintenanceRequest::Hash);
            admin.ask(Purpose::WindDown, 0, member, hash).await?;
        }
    }
    Ok(())
}

fn retry_limit(admin: &Admin, usual: Duration) -> Duration {
    if admin.has_failed_liveness() {
        FAILED_LIMIT
    } else {
        usual + admin.cluster().storage().time_allowance()
    }
}

/// Each distinct final revision, with the members that may have reached it. The lowest alone would not do: it covers none of
/// the other members' later writes, and they may have compacted it.
fn members_by_revision(
    members: &[String],
    statuses: &[Option<StatusResponse>],
) -> BTreeMap<i64, Vec<String>> {
    let revisions = || {
        statuses
            .iter()
            .map(|status| Some(status.as_ref()?.header.revision))
    };
    let with_members = |revision| {
        let reached = members
            .iter()
            .zip(revisions())
            .filter(|(_, own)| own.is_none_or(|own| own >= revision));
        (
            revision,
            reached.map(|(member, _)| member.clone()).collect(),
        )
    };
    revisions().flatten().map(with_members).collect()
}

/// Reads members' hashes, and reads them again a second later if they differ. A compaction in progress on one member
/// makes them differ briefly.
async fn read_hashes(
    admin: &Admin,
    by_revision: &BTreeMap<i64, Vec<String>>,
) -> anyhow::Result<()> {
    for round in 0..HASH_ROUNDS {
        let mut are_equal = true;
        for (&revision, members) in by_revision {
            let mut hashes = Vec::new();
            for member in members {
                let request = Request::Maintenance(MaintenanceRequest::HashKv { revision });
                let outcome = admin
                    .ask(Purpose::ConvergenceHash, round, member, request)
                    .await?;
                if let Some(Response::HashKv(answer)) = outcome.response() {
                    hashes.push((answer.hash, answer.compact_revision));
                }
            }
            hashes.dedup();
            are_equal &= hashes.len() <= 1;
        }
        if are_equal {
            break;
        }
        if round + 1 < HASH_ROUNDS {
            tokio::time::sleep(HASH_PAUSE + admin.cluster().storage().time_allowance() / 4).await;
        }
    }
    Ok(())
}

/// Revokes the traffic's leases, so that none expires between the reads of two members.
async fn revoke(admin: &Admin, leases: &[i64]) -> anyhow::Result<()> {
    let serving = admin.cluster().roster().serving().await;
    let Some(member) = serving.iter().find(|member| !admin.is_stuck(member)) else {
        return Ok(());
    };
    let revoke = async |id: &i64| {
        let request = Request::LeaseRevoke { id: *id };
        let outcome = admin.ask(Purpose::WindDown, 0, member, request).await?;
        if let Outcome::Error { code, message, .. } = outcome
            && !api::errors::is_lease_not_found(code, &message)
        {
            let note = format!("lease {id} was not revoked: {message}");
            admin.recorder().note(note).await?;
        }
        anyhow::Ok(())
    };
    if !admin.cluster().roster().has_quorum().await {
        let note = "leases were not revoked: a majority of the voters is down";
        return Ok(admin.recorder().note(note).await?);
    }
    for some in leases.chunks(REVOKED_AT_ONCE) {
        try_join_all(some.iter().map(revoke)).await?;
    }
    Ok(())
}

async fn put_last(admin: &Admin, value: &str, limit: Duration) -> anyhow::Result<()> {
    let put = Request::Put(PutRequest {
        key: Bytes::from("gauntlet/last"),
        value: Bytes::from(value),
        ..Default::default()
    });
    if let Err(error) = admin.insist(Purpose::WindDown, put, limit).await {
        let note = format!("the last put failed: {error:#}");
        admin.recorder().note(note).await?;
    }
    Ok(())
}

/// Whether a member has the newest revision, but not the newest applied index. After a snapshot, etcd reports its old index until
/// it applies another entry.
fn has_outdated_index(statuses: &[Option<StatusResponse>]) -> bool {
    let points = || {
        let statuses = statuses.iter().flatten();
        statuses.map(|status| (status.header.revision, status.raft_applied_index))
    };
    let newest = points().max().unwrap_or_default();
    points().any(|(revision, index)| revision == newest.0 && index < newest.1)
}

/// Polls Status on all members until two consecutive rounds report the same revisions and applied indexes, and all
/// running members have the same applied index.
async fn wait_at_rest(
    admin: &Admin,
    members: &[String],
) -> anyhow::Result<Vec<Option<StatusResponse>>> {
    let start = Instant::now();
    let mut before: Vec<Option<StatusResponse>> = Vec::new();
    for round in 0.. {
        let mut now = Vec::new();
        let mut all = true;
        for member in members {
            let status = admin
                .status(Purpose::ConvergenceStatus, round, member)
                .await?;
            all &= status.is_some() || !admin.cluster().roster().is_running(member).await;
            now.push(status);
        }
        let figures = |statuses: &[Option<StatusResponse>]| {
            statuses
                .iter()
                .map(|s| {
                    s.as_ref()
                        .map(|s| (s.header.revision, s.raft_applied_index))
                })
                .collect::<Vec<_>>()
        };
        let mut indexes: Vec<_> = now.iter().flatten().map(|s| s.raft_applied_index).collect();
        indexes.dedup();
        let is_unchanged = all && figures(&before) == figures(&now);
        let at_rest = is_unchanged && indexes.len() <= 1;
        if is_unchanged && has_outdated_index(&now) && start.elapsed() < REST_LIMIT / 2 {
            put_last(admin, &format!("last-{round}"), REST_LIMIT).await?;
        }
        before = now;
        if at_rest || start.elapsed() > retry_limit(admin, REST_LIMIT) {
            break;
        }
        tokio::time::sleep(ROUND).await;
    }
    Ok(before)
}

pub async fn enter(admin: &Admin, phase: Phase) -> anyhow::Result<()> {
    let at = admin.recorder().clock().now();
    let record = ObservationRecord::Phase { at, phase };
    admin.recorder().observe(record).await?;
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn members_are_hashed_at_each_final_revision_that_they_have_reached() {
        let members = ["m1", "m2", "m3"].map(String::from);
        let statuses = [9, 4, 9].map(|revision| {
            let mut status = StatusResponse::default();
            status.header.revision = revision;
            Some(status)
        });
        let expected = [(4, members.to_vec()), (9, vec!["m1".into(), "m3".into()])];
        assert_eq!(members_by_revision(&members, &statuses), expected.into());
    }
}
