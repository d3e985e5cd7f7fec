//! The `unhelpful_clients` action: stalls connections, cancels and abandons calls, and samples what a member holds for
//! them.
//!
//! Stalled connections go to each client listener and, unless members have network namespaces, to the peer port. They
//! send nothing, part of the TLS handshake (without TLS, of the HTTP/2 preface), or part of an HTTP request. Of each
//! kind of stream, `count` are never read, and as many are canceled together.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use anyhow::ensure;
use api::pb::etcdserverpb::watch_request::RequestUnion;
use api::pb::{etcdserverpb as pb, v3electionpb};
use checker::history::{Bytes, LockRequest, Outcome, Request};
use checker::run::error_text;
use client::caller::{Caller, Retry};
use client::calls::Call;
use client::connect::{StallPoint, StalledConnection};
use futures_util::future::{join_all, try_join_all};
use prost::Message as _;
use scenarios::plan::{UnhelpfulClients, UnhelpfulKind};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{sleep, timeout};

use crate::workload::admin::{ASK_LIMIT, Admin};
use crate::workload::sampler::record_held_resources;

/// The name of the observed election, and the prefix of the locks' names.
const NAME: &str = "gauntlet/unhelpful";

/// The ID of a lease that is never granted. The leases of lock calls have higher IDs.
const UNKNOWN_LEASE: i64 = 0x756e << 48;

/// The TTL of the leases of lock calls, in seconds. Longer than a run.
const LEASE_TTL_S: i64 = 86_400;

const WATCHES_PER_STREAM: i64 = 8;

/// Each canceled lock call makes two writes at unknown times, whose order the checker must search for.
const LOCK_WAITERS_MAX: u32 = 6;

/// A client ID above those of a plan's clients.
const FIRST_LOCK_CLIENT: u32 = 1_000_000;

/// How long a call runs before it is canceled.
const CANCEL_AFTER: Duration = Duration::from_millis(200);

/// Counts the clients that steps have added to the history for Lock and Election calls.
#[derive(Clone, Default)]
pub(in crate::nemesis) struct LockClients(Arc<AtomicU32>);

impl LockClients {
    pub(in crate::nemesis) fn new_id(&self) -> u32 {
        FIRST_LOCK_CLIENT + self.0.fetch_add(1, Ordering::Relaxed)
    }
}

/// The clients of one member. They leave when this is dropped.
#[derive(Default)]
struct OpenClients {
    connections: Vec<StalledConnection>,
    abandoned: JoinSet<()>,
    to_cancel: JoinSet<()>,
}

pub(in crate::nemesis) async fn unhelpful_clients(
    admin: &Admin,
    lock_clients: &LockClients,
    mut stopped: watch::Receiver<bool>,
    step: &UnhelpfulClients,
    member: &str,
) -> anyhow::Result<String> {
    let cluster = admin.cluster();
    let pid = cluster.host().pid(member).await;
    record_held_resources(admin, member).await?;
    let mut canceled = 0;
    if step.kinds.contains(&UnhelpfulKind::Lock) {
        canceled = cancel_lock_calls(admin, lock_clients, member, step.count).await?;
    }
    let mut clients = open_clients(admin, step, member).await?;
    canceled += clients.to_cancel.len();

    let time = Duration::from_millis(step.for_ms);
    let until_cancel = CANCEL_AFTER.min(time / 2);
    sleep(until_cancel).await;
    clients.to_cancel.shutdown().await;
    let _ = timeout(time - until_cancel, stopped.wait_for(|stopped| *stopped)).await;
    if cluster.host().pid(member).await == pid {
        record_held_resources(admin, member).await?;
    }
    Ok(format!(
        "{member}: {} connections stalled, {} calls abandoned, {canceled} canceled",
        clients.connections.len(),
        clients.abandoned.len()
    ))
}

/// Acquires a lock, and cancels calls that wait for it. Returns their number.
async fn cancel_lock_calls(
    admin: &Admin,
    lock_clients: &LockClients,
    member: &str,
    count: u32,
) -> anyhow::Result<usize> {
    let session = admin.open_slow_session(member).await?;
    let caller = Caller::new(session, admin.recorder().clone(), member, Some("root"));
    let new_client = || LockClient {
        id: lock_clients.new_id(),
        caller: &caller,
    };
    let holder = new_client();
    let waiters = Vec::from_iter((0..count.min(LOCK_WAITERS_MAX)).map(|_| new_client()));
    let leases = Vec::from_iter(waiters.iter().chain([&holder]).map(LockClient::lease));
    let lock = |lease| {
        let name = Bytes::from(format!("{NAME}/{}", holder.id));
        Request::Lock(LockRequest::Lock { name, lease })
    };
    for &id in &leases {
        holder
            .require_success(Request::LeaseGrant {
                id,
                ttl: LEASE_TTL_S,
            })
            .await?;
    }
    holder.require_success(lock(holder.lease())).await?;
    let calls = waiters
        .iter()
        .map(|waiter| waiter.send(lock(waiter.lease()), CANCEL_AFTER));
    try_join_all(calls).await?;
    for id in leases {
        holder.require_success(Request::LeaseRevoke { id }).await?;
    }
    Ok(waiters.len())
}

async fn open_clients(
    admin: &Admin,
    step: &UnhelpfulClients,
    member: &str,
) -> anyhow::Result<OpenClients> {
    let mut clients = OpenClients::default();
    for point in step.kinds.iter().filter_map(stall_point) {
        clients
            .connections
            .extend(stall_connections(admin, member, point, step.count).await?);
    }
    for (call, messages) in step.kinds.iter().filter_map(stream_request) {
        let session = admin.open_slow_session(member).await?;
        for _ in 0..step.count {
            for calls in [&mut clients.abandoned, &mut clients.to_cancel] {
                calls.spawn(session.clone().abandon(call, messages.clone()));
            }
        }
    }
    Ok(clients)
}

/// Opens `count` connections to each port. Some may be rejected, since not every store listens on its peer port.
async fn stall_connections(
    admin: &Admin,
    member: &str,
    point: StallPoint,
    count: u32,
) -> anyhow::Result<Vec<StalledConnection>> {
    let cluster = admin.cluster();
    let listeners = cluster.roster().listeners(member).await?.into_iter();
    let mut endpoints = Vec::from_iter(listeners.map(|listener| listener.endpoint));
    endpoints.extend(cluster.roster().peer_endpoint(member).await);
    let mut connections = Vec::new();
    for endpoint in &endpoints {
        let attempts =
            (0..count).map(|_| timeout(ASK_LIMIT, StalledConnection::open(endpoint, point)));
        connections.extend(join_all(attempts).await.into_iter().flatten().flatten());
    }
    ensure!(!connections.is_empty(), "{member} accepted no connection");
    Ok(connections)
}

/// A client whose calls are in the history, from which the checker derives the writes of lock calls.
struct LockClient<'a> {
    id: u32,
    caller: &'a Caller,
}

impl LockClient<'_> {
    fn lease(&self) -> i64 {
        UNKNOWN_LEASE + i64::from(self.id)
    }

    async fn send(&self, request: Request, limit: Duration) -> anyhow::Result<Outcome> {
        let mut caller = self.caller.clone();
        Ok(caller.call(self.id, &request, limit, Retry::Never).await?)
    }

    async fn require_success(&self, request: Request) -> anyhow::Result<()> {
        let kind = request.kind();
        let member = self.caller.member();
        let outcome = self.send(request, ASK_LIMIT).await?;
        ensure!(
            outcome.response().is_some(),
            "{kind} through {member} failed: {}",
            error_text(&outcome)
        );
        Ok(())
    }
}

fn stall_point(kind: &UnhelpfulKind) -> Option<StallPoint> {
    match kind {
        UnhelpfulKind::Silent => Some(StallPoint::BeforeFirstByte),
        UnhelpfulKind::HalfHandshake => Some(StallPoint::InHandshake),
        UnhelpfulKind::HalfRequest => Some(StallPoint::InRequest),
        _ => None,
    }
}

/// The call and the messages of a stream. They do not change the store, so they need not be recorded.
fn stream_request(kind: &UnhelpfulKind) -> Option<(Call, Vec<Vec<u8>>)> {
    let (call, message) = match kind {
        UnhelpfulKind::Watch => return Some((Call::Watch, watch_messages())),
        UnhelpfulKind::KeepAlive => (
            Call::LeaseKeepAlive,
            pb::LeaseKeepAliveRequest { id: UNKNOWN_LEASE }.encode_to_vec(),
        ),
        UnhelpfulKind::Snapshot => (Call::Snapshot, Vec::new()),
        UnhelpfulKind::Observe => (
            Call::Observe,
            v3electionpb::LeaderRequest { name: NAME.into() }.encode_to_vec(),
        ),
        _ => return None,
    };
    Some((call, vec![message]))
}

/// Creates watches of all keys, from the current and the first revision in turn, and cancels half of them.
fn watch_messages() -> Vec<Vec<u8>> {
    let creations = (1..=WATCHES_PER_STREAM).map(|watch_id| {
        RequestUnion::CreateRequest(pb::WatchCreateRequest {
            key: vec![0],
            range_end: vec![0],
            start_revision: watch_id % 2,
            watch_id,
            ..Default::default()
        })
    });
    let cancellations = (1..=WATCHES_PER_STREAM / 2)
        .map(|watch_id| RequestUnion::CancelRequest(pb::WatchCancelRequest { watch_id }));
    let requests = creations.chain(cancellations).map(Some);
    requests
        .map(|request_union| pb::WatchRequest { request_union }.encode_to_vec())
        .collect()
}
