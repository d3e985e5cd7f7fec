//! Faults that make the leases and auth tokens of clients expire.

use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use checker::history::words::count;
use checker::history::{Purpose, Request, Response};
use failpoints::network::How;

use super::{ClientFaults, PRECONDITION_LIMIT, nothing_to_act_on, record_begin};
use crate::nemesis::STEP_LIMIT;
use crate::nemesis::context::StepContext;
use crate::nemesis::requests::set_auth;
use crate::workload::admin::Admin;

/// The maximum number of leases whose expiry is verified.
const LEASES_MAX: usize = 256;

const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// After clients are blocked, how long to wait for the requests that were already forwarded.
const DRAIN_TIME: Duration = Duration::from_millis(100);

impl ClientFaults {
    pub(in crate::nemesis) async fn expire_leases(
        &self,
        context: &StepContext<'_>,
        how: How,
        max_ttl: Duration,
    ) -> anyhow::Result<String> {
        let cluster = context.admin.cluster();
        let leases = self.wait_for_leases(context.admin, max_ttl).await?;
        let longest = leases.iter().map(|(_, ttl)| *ttl).max().unwrap_or_default();
        let members = cluster.roster().names().await;
        record_begin(context.admin, context.step, "expire_leases", &members).await?;
        let _outage = cluster.network().cut_clients(&members, how)?;
        let start = Instant::now();
        let describe = |result: &str| {
            let (seconds, ttl) = (start.elapsed().as_secs_f64(), longest.as_secs());
            let leases = count(leases.len(), "lease");
            format!(
                "clients were cut off for {seconds:.1} s, and {leases} with a TTL of up to {ttl} s {result}"
            )
        };
        for (id, _) in &leases {
            while granted_ttl(context.admin, *id).await?.is_some() {
                // A new leader extends every lease by its TTL.
                if start.elapsed() > 2 * longest + STEP_LIMIT {
                    bail!(describe("did not expire"));
                }
                if !self.sleep(POLL_INTERVAL).await {
                    return Ok(describe("had not expired when the outage was ended early"));
                }
            }
        }
        Ok(describe("expired"))
    }

    /// Waits until there are leases with at most this TTL, and returns their IDs and TTLs.
    async fn wait_for_leases(
        &self,
        admin: &Admin,
        max_ttl: Duration,
    ) -> anyhow::Result<Vec<(i64, Duration)>> {
        let start = Instant::now();
        loop {
            let listed = admin.insist(Purpose::Nemesis, Request::LeaseList, STEP_LIMIT);
            let Response::Leases { leases: ids, .. } = listed.await? else {
                bail!("unexpected response to LeaseLeases");
            };
            let mut leases = Vec::new();
            for id in ids.iter().take(LEASES_MAX) {
                let id = u64::from_str_radix(id, 16).context("invalid lease ID")?;
                let id = id.cast_signed();
                let ttl = granted_ttl(admin, id).await?.filter(|ttl| *ttl <= max_ttl);
                leases.extend(ttl.map(|ttl| (id, ttl)));
            }
            if !leases.is_empty() {
                return Ok(leases);
            }
            if start.elapsed() > PRECONDITION_LIMIT || !self.sleep(POLL_INTERVAL).await {
                let seconds = max_ttl.as_secs();
                let why = format!("no client held a lease with a TTL of at most {seconds} s");
                return Err(nothing_to_act_on(why));
            }
        }
    }

    /// Invalidates all tokens by disabling and re-enabling auth. Clients are blocked meanwhile.
    pub(in crate::nemesis) async fn expire_tokens(
        &self,
        context: &StepContext<'_>,
    ) -> anyhow::Result<String> {
        let cluster = context.admin.cluster();
        let is_on = || context.admin.auth_is_on();
        if !self.wait_for(PRECONDITION_LIMIT, is_on).await {
            let why = "auth was off, or gauntlet had not seen root's password";
            return Err(nothing_to_act_on(why));
        }
        let (probe, serving) = (context.admin.apart(), cluster.roster().serving().await);
        for member in &serving {
            if !probe.obtain_token(member).await? {
                bail!("cannot authenticate as root through {member}");
            }
        }
        let members = cluster.roster().names().await;
        record_begin(context.admin, context.step, "expire_tokens", &members).await?;
        let _held = cluster.network().cut_clients(&members, How::Blackhole)?;
        tokio::time::sleep(DRAIN_TIME).await;
        set_auth(context.admin, false).await?;
        set_auth(context.admin, true).await?;
        let start = Instant::now();
        for member in &serving {
            while !probe.rejects_token(member).await? {
                if start.elapsed() > STEP_LIMIT {
                    bail!(
                        "{member} still accepts a token that was issued before auth was disabled"
                    );
                }
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        }
        Ok("members reject the tokens that they had issued".into())
    }
}

/// The TTL with which a lease was granted. `None` once etcd has revoked it.
async fn granted_ttl(admin: &Admin, id: i64) -> anyhow::Result<Option<Duration>> {
    let request = Request::LeaseTimeToLive {
        id,
        omit_keys: false,
    };
    match admin.insist(Purpose::Nemesis, request, STEP_LIMIT).await? {
        Response::LeaseTimeToLive { granted_ttl, .. } => {
            Ok((granted_ttl > 0).then(|| Duration::from_secs(granted_ttl.unsigned_abs())))
        }
        other => bail!("unexpected response to LeaseTimeToLive: {other:?}"),
    }
}
