//! Steps that send requests to the store.

pub(super) mod accounts;
pub(super) mod inspect;
pub(super) mod leader;
pub(super) mod promotion;
pub(super) mod releases;
pub(super) mod unhelpful;

use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use api::errors::is_compacted;
use checker::history::{
    Access, AuthRequest, Bytes, ErrorOrigin, MaintenanceRequest, Outcome, Purpose, PutRequest,
    Request, Response, StepOutcome, TxnOp, TxnRequest,
};
use checker::run::{Class, class_of, error_text, is_last_word};

use super::STEP_LIMIT;
use super::context::StepContext;
use crate::workload::admin::{Admin, failure_of};
use crate::workload::traffic::sorted_reads;

const RETRY_DELAY: Duration = Duration::from_millis(100);

/// TTL of the harness's own leases, in seconds. Longer than a run.
const LEASE_TTL_S: i64 = 600;

/// Sends one request to a member. The step counts as effective if the member responded, or exited while it handled
/// the request: many plans aim for a crash at that moment.
pub(super) async fn ask_once(
    context: &StepContext<'_>,
    member: &str,
    request: MaintenanceRequest,
) -> anyhow::Result<String> {
    let request = Request::Maintenance(request);
    let Some(process) = context.admin.cluster().host().watch_exit(member).await else {
        bail!("{member} is not running");
    };
    let asked = context
        .admin
        .ask(Purpose::Nemesis, 0, member, request.clone());
    let outcome = asked.await?;
    if let Outcome::Ok { response } = &outcome {
        return Ok(match response {
            Response::Snapshot { bytes, .. } => format!("{member} sent {bytes} bytes"),
            _ => format!("{member} responded"),
        });
    }
    let error = error_text(&outcome);
    if context
        .admin
        .cluster()
        .instruments()
        .is_injected_error(member, &error)
        .await
    {
        return Ok(format!("{member} returned the injected error: {error}"));
    }
    if class_of(&request, &outcome) == Class::Unknown && process.has_exited().await {
        context.note_interruption();
        return Ok(format!("{member} exited before it responded"));
    }
    let did = if failure_of(&outcome) == Some(StepOutcome::Rejected) {
        "rejected the request"
    } else {
        "did not respond"
    };
    bail!("{member} {did}: {error}")
}

pub(super) async fn set_auth(admin: &Admin, on: bool) -> anyhow::Result<String> {
    let change = if on {
        AuthRequest::Enable
    } else {
        AuthRequest::Disable
    };
    admin
        .change_auth(Purpose::Nemesis, change, STEP_LIMIT)
        .await?;
    Ok(format!("auth is {}", if on { "on" } else { "off" }))
}

/// Repeats `once` until it has succeeded `count` times. Fails on an error that a retry would not change, or after
/// [`STEP_LIMIT`] without a success.
async fn repeat_until_done<F>(
    count: u32,
    what: &str,
    once: impl Fn(u32, Instant) -> F,
) -> anyhow::Result<String>
where
    F: Future<Output = anyhow::Result<(Request, Outcome)>>,
{
    let mut succeeded = 0;
    let mut until = Instant::now() + STEP_LIMIT;
    for number in 0.. {
        if succeeded == count {
            break;
        }
        let asked = once(number, until).await;
        let (request, outcome) = asked.with_context(|| format!("{succeeded} of {count} {what}"))?;
        if outcome.response().is_some() {
            succeeded += 1;
            until = Instant::now() + STEP_LIMIT;
        } else if is_last_word(&request, &outcome) || Instant::now() > until {
            let why = error_text(&outcome);
            bail!("{succeeded} of {count} {what}: {why}");
        } else {
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }
    Ok(format!("{succeeded} of {count} {what}"))
}

/// Repeatedly grants a lease, puts a key with it and revokes it.
pub(super) async fn lease_churn(admin: &Admin, count: u32, prefix: &str) -> anyhow::Result<String> {
    let once = |number, until| one_lease(admin, prefix, number, until);
    let what = "leases granted and revoked";
    repeat_until_done(count, what, once).await
}

/// Grants a lease, puts a key with it and revokes it. Returns the last request that was sent, with its outcome.
async fn one_lease(
    admin: &Admin,
    prefix: &str,
    number: u32,
    until: Instant,
) -> anyhow::Result<(Request, Outcome)> {
    let ttl = LEASE_TTL_S;
    let grant = send_keeping_request(admin, Request::LeaseGrant { ttl, id: 0 }, number, until);
    let granted = grant.await?;
    let Some(&Response::LeaseGrant { id, .. }) = granted.1.response() else {
        return Ok(granted);
    };
    let key = Bytes::from(format!("{prefix}{}", number % 10));
    let put = Request::Put(PutRequest {
        key: key.clone(),
        value: Bytes::from(format!("l{id:x}")),
        lease: id,
        ..Default::default()
    });
    let put = send_keeping_request(admin, put, number, until).await?;
    let revoked = send_keeping_request(admin, Request::LeaseRevoke { id }, number, until).await?;
    if put.1.response().is_none() {
        return Ok(put);
    }
    Ok(revoked)
}

pub(super) async fn puts(admin: &Admin, count: u32, prefix: &str) -> anyhow::Result<String> {
    let clock = admin.recorder().clock();
    let once = |number, until| {
        let put = Request::Put(PutRequest {
            key: Bytes::from(format!("{prefix}{}", number % 10)),
            value: Bytes::from(format!("n{}.{number}", clock.now())),
            ..Default::default()
        });
        send_keeping_request(admin, put, number, until)
    };
    repeat_until_done(count, "puts answered", once).await
}

pub(super) async fn fill_log(admin: &Admin, megabytes: u32) -> anyhow::Result<String> {
    let once = |number, until| {
        let put = Request::Put(PutRequest {
            key: Bytes::from("large"),
            value: Bytes::from(format!("{number}{}", "x".repeat(1 << 20))),
            ..Default::default()
        });
        send_keeping_request(admin, put, number, until)
    };
    repeat_until_done(megabytes, "MB written", once).await
}

async fn send_keeping_request(
    admin: &Admin,
    request: Request,
    turn: u32,
    until: Instant,
) -> anyhow::Result<(Request, Outcome)> {
    let outcome = ask_serving(admin, turn, request.clone(), until).await?;
    Ok((request, outcome))
}

/// Sends a request to one of the serving members, chosen round-robin by the counter `turn`. Skips members that
/// refuse the connection. A request that was sent is never resent, since it may still take effect.
async fn ask_serving(
    admin: &Admin,
    turn: u32,
    request: Request,
    until: Instant,
) -> anyhow::Result<Outcome> {
    for turn in turn as usize.. {
        let serving = admin.receivers().await;
        if let Some(member) = serving.get(turn % serving.len().max(1)) {
            let asked = admin.ask(Purpose::Nemesis, 0, member, request.clone());
            let outcome = asked.await?;
            if !matches!(&outcome, Outcome::Error { origin, .. } if *origin == ErrorOrigin::NotSent)
            {
                return Ok(outcome);
            }
        }
        if Instant::now() > until {
            break;
        }
        admin.cluster().host().ensure_quorum_alive().await?;
        tokio::time::sleep(RETRY_DELAY).await;
    }
    bail!("no member accepted a connection")
}

/// Loads the member with expensive reads. Timeouts count as success, since the goal is only to keep it busy.
pub(super) async fn send_sorted_reads(
    admin: &Admin,
    member: &str,
    count: u32,
) -> anyhow::Result<String> {
    let clock = admin.recorder().clock();
    let (mut succeeded, mut taken) = (0, 0);
    let mut why = String::new();
    for _ in 0..count {
        let mut txn = TxnRequest::default();
        txn.success.push(TxnOp::Put(PutRequest {
            key: Bytes::from("sorted"),
            value: Bytes::from(format!("s{}", clock.now())),
            ..Default::default()
        }));
        txn.success.extend(sorted_reads());
        let txn = Request::Txn(txn);
        let asked = admin.ask(Purpose::Nemesis, 0, member, txn.clone());
        let outcome = asked.await?;
        succeeded += u32::from(outcome.response().is_some());
        match outcome {
            Outcome::Ok { .. } => taken += 1,
            Outcome::Error {
                origin: ErrorOrigin::Deadline,
                ..
            } => taken += 1,
            failed => why = error_text(&failed),
        }
    }
    if taken == 0 {
        bail!("{member} accepted none of {count} transactions: {why}");
    }
    Ok(format!("{succeeded} of {count} transactions succeeded"))
}

/// Compacts the store. Also succeeds if the revision has already been compacted.
pub(super) async fn compact(admin: &Admin, behind: i64, physical: bool) -> anyhow::Result<String> {
    let mut revision = 0;
    let receivers = admin.receivers().await;
    let serving = admin.cluster().storage().prefer_sound(receivers);
    for member in &serving {
        if let Some(status) = admin.status(Purpose::Nemesis, 0, member).await? {
            revision = revision.max(status.header.revision);
        }
    }
    if serving.is_empty() {
        bail!("no member is available for the compaction");
    }
    let revision = revision - behind;
    if revision < 1 {
        bail!("there is nothing to compact yet");
    }
    let request = Request::Compact { revision, physical };
    let until = Instant::now() + STEP_LIMIT;
    for turn in 0.. {
        let outcome = ask_serving(admin, turn, request.clone(), until).await?;
        match &outcome {
            Outcome::Ok { .. } => return Ok(format!("compacted at {revision}")),
            Outcome::Error { code, message, .. } if is_compacted(*code, message) => {
                return Ok(format!("{revision} was compacted already"));
            }
            failed if is_last_word(&request, failed) || Instant::now() > until => {
                bail!(
                    "the compaction at {revision} failed: {}",
                    error_text(failed)
                );
            }
            Outcome::Error { .. } => tokio::time::sleep(RETRY_DELAY).await,
        }
    }
    unreachable!("the loop ends by return")
}

pub(super) async fn grant_or_revoke(
    admin: &Admin,
    user: &str,
    prefix: &str,
    grant: bool,
) -> anyhow::Result<String> {
    let change = if grant {
        crate::workload::setup::grant(user, prefix, Access::ReadWrite)
    } else {
        let key = Bytes::from(prefix);
        let range_end = key.prefix_end();
        AuthRequest::RoleRevokePermission {
            role: user.to_owned(),
            key,
            range_end,
        }
    };
    let changed = admin
        .change_auth(Purpose::Nemesis, change, STEP_LIMIT)
        .await;
    let permission = (user.to_owned(), prefix.to_owned());
    admin
        .permissions()
        .await
        .insert(permission, grant && changed.is_ok());
    changed?;
    let may = if grant { "may now" } else { "may no longer" };
    Ok(format!("{user} {may} use {prefix}"))
}
