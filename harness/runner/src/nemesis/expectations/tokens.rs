//! The `token_lifetime` action: a simple token stays valid while it is in use, and expires when it is idle.
//!
//! Each use restarts a token's TTL, so an idle token can be tested only once. The step therefore keeps several idle
//! tokens, and tests them at growing intervals until one has expired. The token in use is older than all of them, so
//! it would have expired by then if its TTL were not restarted.

use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use api::errors::{is_invalid_auth_token, is_permission_denied};
use checker::history::{Bytes, Outcome, Purpose, RangeRequest, Request};
use checker::run::error_text;
use scenarios::plan::FirstReleases;

use crate::nemesis::context::StepContext;
use crate::nemesis::context::claims::{Claim, Observed};
use crate::workload::admin::Admin;

/// How long after its TTL each idle token is tested, in milliseconds. etcd deletes expired tokens once a second.
const IDLE_DELAYS_MS: [u64; 6] = [300, 700, 1_200, 2_500, 5_000, 10_000];

const USE_INTERVAL: Duration = Duration::from_millis(100);

const USER: &str = "root";

pub(in crate::nemesis) async fn token_lifetime(
    context: &StepContext<'_>,
    member: &str,
) -> anyhow::Result<String> {
    if let Some(reason) = context
        .skip_if_inapplicable(member, &FirstReleases::default())
        .await?
    {
        return Ok(reason);
    }
    let flags = context
        .admin
        .cluster()
        .options()
        .plan
        .parsed_flags_of(member);
    let has_jwt = flags
        .get("auth-token")
        .is_some_and(|tokens| tokens.starts_with("jwt"));
    ensure!(
        !has_jwt,
        "this needs simple tokens; remove --auth-token from {member}"
    );
    let seconds = flags
        .number::<u32>("auth-token-ttl")
        .filter(|seconds| *seconds > 0);
    let ttl = Duration::from_secs(seconds.context("--auth-token-ttl is not set")?.into());
    let claim = |subject: &str, expected: String| Claim {
        member,
        subject: subject.to_owned(),
        expected,
        is_probe: false,
    };
    let active_claim = || claim("a token in use", "it to stay valid".into());
    let idle_claim = || claim("an idle token", format!("it to expire after {ttl:?}"));

    let waits = context.admin.cluster().host().waits().await;
    let mut last_use = Instant::now();
    let active = new_login(context.admin, member).await?;
    let mut idle = Vec::new();
    for delay in IDLE_DELAYS_MS {
        let login = new_login(context.admin, member).await?;
        idle.push((login, Instant::now() + ttl + Duration::from_millis(delay)));
    }
    let start = Instant::now();
    let mut idle = idle.iter().peekable();
    let mut has_expired = false;
    while !has_expired && idle.peek().is_some() {
        tokio::time::sleep(USE_INTERVAL).await;
        if let Some((login, _)) = idle.next_if(|(_, due)| Instant::now() >= *due) {
            has_expired = !has_valid_token(login, member).await?;
        }
        let sent = Instant::now();
        if !has_valid_token(&active, member).await? {
            let pause = last_use.elapsed();
            ensure!(
                pause < ttl,
                "the token in use expired, but a stall had left it idle for up to {pause:.1?}"
            );
            let observed = format!("its expiry within {pause:.1?} of its last use");
            return context
                .record_claim(active_claim(), Observed::other(observed), false)
                .await;
        }
        last_use = sent;
    }
    let age = start.elapsed();
    let observed = if has_expired {
        format!("its expiry within {age:.1?}")
    } else {
        ensure!(
            !waits.is_starved(member),
            "an idle token did not expire, but the machine starved {member} of CPU"
        );
        format!("a valid token after {age:.1?}")
    };
    let still_valid = format!("a valid token after {age:.1?}");
    let active = context
        .record_claim(active_claim(), Observed::other(still_valid), true)
        .await?;
    let idle = context.record_claim(idle_claim(), Observed::other(observed), has_expired);
    Ok(format!("{active}; {}", idle.await?))
}

async fn new_login(admin: &Admin, member: &str) -> anyhow::Result<Admin> {
    let admin = admin.apart();
    let login = admin.log_in(Purpose::Watchdog, 0, member, (USER, USER));
    let outcome = login.await?;
    ensure!(
        outcome.response().is_some(),
        "cannot log in to {member}: {}",
        error_text(&outcome)
    );
    Ok(admin)
}

/// Uses the token of a login, and returns whether the member accepted it.
async fn has_valid_token(login: &Admin, member: &str) -> anyhow::Result<bool> {
    let read = Request::Range(RangeRequest {
        key: Bytes::from("gauntlet/token"),
        ..Default::default()
    });
    let sent = login.ask_with_cached_token(Purpose::Watchdog, member, USER, read);
    match sent.await? {
        Outcome::Ok { .. } => Ok(true),
        Outcome::Error { code, message, .. } if is_invalid_auth_token(code, &message) => Ok(false),
        // The member recognised the token before it checked permissions.
        Outcome::Error { code, message, .. } if is_permission_denied(code, &message) => Ok(true),
        failed => bail!("a read through {member} failed: {}", error_text(&failed)),
    }
}
