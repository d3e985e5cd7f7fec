//! Lets short leases expire at the end of a run, so that the `lease` check can judge their expiry.

use std::collections::HashSet;
use std::time::{Duration, Instant};

use checker::history::{Bytes, Purpose, PutRequest, Request, Response};
use checker::verdict::Guarantee;
use scenarios::plan::Plan;
use scenarios::stores::{Feature, lacks};

use crate::workload::admin::Admin;
use crate::workload::content::reads_around_preload;

/// At its end, every run waits for leases with a TTL of up to this many seconds to expire.
const TTL_MAX: u64 = 5;

/// A scenario that tests leases waits for leases with a TTL of up to this many seconds to expire.
const TESTED_TTL_MAX: u64 = 30;

/// How many seconds to keep waiting after a lease's deadline: the `lease` check's limit of 5 whole seconds, a partial
/// second at each end, and one to spare.
const OVERDUE: u64 = 8;

const POLL: Duration = Duration::from_millis(200);

/// Waits until the clients' leases have expired, or until the remaining ones are provably late. Writes meanwhile,
/// because the check counts only seconds in which a write was acknowledged. Returns `false` if a failed write ended the wait.
pub(super) async fn wait_for_expiry(
    admin: &Admin,
    plan: &Plan,
    leases: &[i64],
) -> anyhow::Result<bool> {
    let ttl = plan.traffic.profile.lease_ttl_s.unsigned_abs();
    let is_tested = plan.tests.contains(&Guarantee::Lease);
    if leases.is_empty() || ttl > if is_tested { TESTED_TTL_MAX } else { TTL_MAX } {
        return Ok(true);
    }
    let Some(member) = admin.cluster().roster().serving().await.into_iter().next() else {
        return Ok(true);
    };
    // etcd raises a TTL to 1.5 election timeouts. A new leader adds another, and lets 750 leases expire per second.
    let election = plan.cluster.election_ms.div_ceil(1000);
    let needed = ttl.max(2 * election) + election + leases.len() as u64 / 750 + OVERDUE;
    let ids: HashSet<_> = leases.iter().map(|id| format!("{id:x}")).collect();
    let is_by_key = lacks(plan, Feature::AtomicExpiry);
    let start = Instant::now();
    let (mut term, mut revision, mut served_seconds) = (0, 0, HashSet::new());
    for round in 0.. {
        let put = Request::Put(PutRequest {
            key: Bytes::from("gauntlet/last"),
            value: Bytes::from(format!("waiting-{round}")),
            ..Default::default()
        });
        let written = admin.ask(Purpose::WindDown, round, &member, put).await?;
        // Whether the cluster serves is judged as liveness.
        let Some(header) = written.response().and_then(Response::header) else {
            return Ok(false);
        };
        if std::mem::replace(&mut term, header.raft_term) != header.raft_term {
            served_seconds.clear();
        }
        served_seconds.insert(start.elapsed().as_secs());
        // A revision that no request made is an expiry. The linearizability check would otherwise have to search for
        // the leases that caused it.
        let is_after_gap = std::mem::replace(&mut revision, header.revision) + 1 != header.revision;
        let mut has_leased_keys = false;
        for read in reads_around_preload(plan)
            .into_iter()
            .filter(|_| is_after_gap || is_by_key)
        {
            let read = admin.ask(Purpose::WindDown, round, &member, Request::Range(read));
            // A response that was read in pages has only a count.
            has_leased_keys |= !matches!(read.await?.response(), Some(Response::Range(range))
                if range.count <= range.kvs.len() as i64 && range.kvs.iter().all(|kv| kv.lease == 0));
        }
        let have_expired = if is_by_key {
            // The limit starts again with each key that expires.
            if is_after_gap {
                served_seconds.clear();
            }
            !has_leased_keys
        } else {
            let listed = admin.ask(Purpose::WindDown, round, &member, Request::LeaseList);
            matches!(listed.await?.response(), Some(Response::Leases { leases, .. })
                if !leases.iter().any(|id| ids.contains(id)))
        };
        let is_over =
            served_seconds.len() as u64 > needed || start.elapsed().as_secs() > 2 * needed;
        if have_expired || is_over {
            break;
        }
        tokio::time::sleep(POLL).await;
    }
    Ok(true)
}
