//! Runs scenarios on a cluster that is already running, and that holds other people's data.
//!
//! The harness never talks to such a cluster directly. Each member gets a local gRPC [gateway](forward), which adds
//! TLS and the login, moves keys and lease IDs into a [namespace], and rejects every call that is not known to be
//! confined to it. A [guard] keeps the run within the cluster's quota.

mod alarm;
mod budget;
mod forward;
mod guard;
mod namespace;
mod revisions;
mod status;

use std::borrow::Cow;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow, bail, ensure};
use api::errors::{is_invalid_auth_token, is_lease_not_found, is_permission_denied, is_user_empty};
use checker::history::{
    Bytes, Compare, CompareResult, CompareTarget, DeleteRequest, OwnRevisions, PutRequest,
    RangeRequest, Request, Response, TxnOp, TxnRequest,
};
use client::connect::{
    ConnectOptions, MemberConnection, RESPONSE_TIMEOUT, explain, query_failure, within,
};
use client::recorder::Recorder;
use client::rpc::Session;
use futures_util::future::join_all;
use scenarios::stores::Feature;
use tokio::net::TcpListener;
use tokio::task::JoinSet;
use tonic::Status;

pub use self::alarm::Alarm;
use self::budget::Budget;
use self::guard::Guard;
use self::namespace::Namespace;
use self::revisions::RevisionWatch;

/// The features that affect the whole cluster, and that the user can allow.
pub const CLUSTER_WIDE: [Feature; 5] = [
    Feature::Compact,
    Feature::Defragment,
    Feature::Alarm,
    Feature::MoveLeader,
    Feature::Snapshot,
];

/// How long the gateway's own requests are retried.
const RETRY_LIMIT: Duration = Duration::from_secs(30);
const ATTEMPT_LIMIT: Duration = Duration::from_secs(5);
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// The number of leases or keys that are removed concurrently.
const REMOVED_AT_ONCE: usize = 64;

/// A cluster that gauntlet did not start.
#[derive(Debug)]
pub struct RunningCluster {
    options: ConnectOptions,
    /// Each run creates its own prefix under this one.
    key_prefix: String,
    allowed: Vec<Feature>,
    guard: Guard,
    permits_status: bool,
    /// One member for each endpoint.
    pub members: Vec<RunningMember>,
}

#[derive(Debug)]
pub struct RunningMember {
    pub url: String,
    pub id: u64,
    pub version: String,
}

impl RunningCluster {
    /// Reads the Status of each endpoint, and writes nothing. `allowed` lists the [`CLUSTER_WIDE`]
    /// operations that the user permits. `write_budget` is the user's limit on the bytes that all runs together may write.
    pub async fn connect(
        options: ConnectOptions,
        key_prefix: String,
        allowed: Vec<Feature>,
        write_budget: Option<u64>,
    ) -> anyhow::Result<Self> {
        let (mut statuses, mut permits_status) = (Vec::new(), true);
        let (mut members, mut first_cluster) = (Vec::new(), None);
        for mut connection in options.connect()? {
            let url = connection.url().to_owned();
            let status = status::read(&mut connection, &key_prefix).await;
            let (status, is_permitted) = status
                .map_err(|status| anyhow!(query_failure(&connection.address, &explain(&status))))?;
            permits_status &= is_permitted;
            let header = status.header.unwrap_or_default();
            ensure!(
                !status.is_learner,
                "{url} is a learner; pass only voting members"
            );
            ensure!(
                *first_cluster.get_or_insert(header.cluster_id) == header.cluster_id,
                "{url} belongs to a different cluster than the first endpoint"
            );
            ensure!(
                status.db_size_quota > 0 || write_budget.is_some(),
                "{url} reports no quota, in its Status or in /metrics, and a full quota would block all writes: pass \
                 --write-budget with at most a third of its free space"
            );
            members.push(RunningMember {
                url,
                id: header.member_id,
                version: status.version.clone(),
            });
            statuses.push(status);
        }
        let budget = Budget::new(&statuses, write_budget);
        let has_room = budget.remaining() > 0;
        let cluster = Self {
            options,
            key_prefix,
            allowed,
            guard: Guard::new(budget),
            permits_status,
            members,
        };
        for status in &statuses {
            cluster.guard.observe_status(status);
        }
        if let Some(repair) = cluster.repair() {
            bail!(repair);
        }
        ensure!(
            has_room,
            "there is no room for a run: the write budget is {}",
            cluster.describe_budget()
        );
        Ok(cluster)
    }

    /// The size of the write budget, and how it was chosen.
    pub fn describe_budget(&self) -> String {
        self.guard.describe_budget()
    }

    /// The bytes that may still be written.
    pub fn remaining_budget(&self) -> u64 {
        self.guard.remaining_budget()
    }

    /// Whether the user may request the Status of every member.
    pub fn permits_status(&self) -> bool {
        self.permits_status
    }

    /// Why there is no room for more traffic, if there is none.
    pub fn shortage(&self) -> Option<String> {
        self.guard.shortage.get()
    }

    /// Waits until there is no room for more traffic, and returns the reason.
    pub async fn wait_for_shortage(&self) -> String {
        self.guard.shortage.wait().await
    }

    /// Waits for an alarm that no scenario raised. From then on, gateways forward no requests.
    pub async fn wait_for_alarm(&self) -> Alarm {
        self.guard.alarm.wait().await
    }

    /// How to repair the cluster, if it has raised an alarm.
    pub fn repair(&self) -> Option<String> {
        let urls = Vec::from_iter(self.members.iter().map(|member| member.url.as_str()));
        Some(self.guard.alarm.get()?.repair(&urls))
    }

    /// The features that a run must not use.
    pub fn forbidden_features(&self) -> Vec<Feature> {
        let never = [
            Feature::Auth,
            Feature::Membership,
            Feature::Learner,
            Feature::Downgrade,
            // The names of locks are not mapped into the run's prefix.
            Feature::Locks,
            // The gateway forwards only gRPC.
            Feature::Monitoring,
            // A hash reads all keys.
            Feature::HashKv,
            // These are the scenario's own certificates.
            Feature::Tls,
        ];
        let mut features = CLUSTER_WIDE.to_vec();
        features.retain(|feature| !self.allowed.contains(feature));
        features.extend(never);
        features
    }
}

/// One run's access to a running cluster. Call [`Gateway::close`] however the run ends.
pub struct Gateway {
    upstream: Arc<Upstream>,
    tasks: Mutex<JoinSet<()>>,
    revisions: Mutex<Option<RevisionWatch>>,
}

/// The state that the gateway's tasks share.
struct Upstream {
    cluster: Arc<RunningCluster>,
    namespace: Namespace,
    is_probing: AtomicBool,
    /// The connections that hold each member's auth token.
    logins: Vec<tokio::sync::Mutex<MemberConnection>>,
}

impl Gateway {
    /// Chooses the run's key prefix. Sends nothing yet. Must be called in a Tokio runtime.
    pub fn new(cluster: Arc<RunningCluster>) -> anyhow::Result<Self> {
        let connections = cluster.options.connect()?.into_iter();
        let upstream = Upstream {
            namespace: Namespace::new(&cluster.key_prefix, crate::random_id()),
            is_probing: AtomicBool::new(false),
            logins: connections.map(tokio::sync::Mutex::new).collect(),
            cluster,
        };
        Ok(Self {
            upstream: Arc::new(upstream),
            tasks: Mutex::default(),
            revisions: Mutex::default(),
        })
    }

    pub fn cluster(&self) -> &RunningCluster {
        &self.upstream.cluster
    }

    /// Writes the first key under the run's prefix, and starts recording the revisions at which keys under that prefix
    /// change.
    pub async fn open(&self, recorder: Recorder) -> anyhow::Result<()> {
        for login in &self.upstream.logins {
            // If this fails, the first request to the member tries again.
            let _ = login.lock().await.log_in().await;
        }
        if self.cluster().permits_status {
            for member in 0..self.upstream.logins.len() {
                self.tasks()
                    .spawn(guard::poll_status(self.upstream.clone(), member));
            }
        }
        let root = self.upstream.namespace.root();
        let note = format!(
            "the run's keys are under {root}; findings count only the revisions that changed them, starting from 2"
        );
        recorder.note(note).await?;
        let watch = RevisionWatch::start(self.upstream.clone(), recorder).await?;
        *self
            .revisions
            .lock()
            .unwrap_or_else(PoisonError::into_inner) = Some(watch);
        Ok(())
    }

    /// Forwards the connections of `listener` to the member with this index.
    pub fn serve(&self, member: usize, listener: TcpListener) {
        self.tasks()
            .spawn(forward::serve(self.upstream.clone(), member, listener));
    }

    fn tasks(&self) -> MutexGuard<'_, JoinSet<()>> {
        self.tasks.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// While `is_probing`, admits the few writes of the run's probes even if the budget is spent. Their rejection would be
    /// blamed on the store.
    pub fn set_probing(&self, is_probing: bool) {
        self.upstream.is_probing.store(is_probing, Ordering::SeqCst);
    }

    /// The revisions that changed the run's keys since the last call.
    pub async fn take_revisions(&self) -> Option<OwnRevisions> {
        let segment = self.revisions.lock().ok()?.as_ref()?.segment.clone();
        let upstream = &self.upstream;
        upstream
            .cluster
            .guard
            .charge_put(&upstream.namespace.marker_key());
        Some(segment.take(upstream).await)
    }

    /// Finishes recording the revisions at which the run's keys changed, and removes the run's alarms, keys and leases.
    /// Returns the failures.
    pub async fn close(&self) -> Vec<anyhow::Error> {
        let upstream = &self.upstream;
        let had_written = upstream.namespace.close();
        self.tasks().abort_all();
        let guard = &upstream.cluster.guard;
        let alarms = upstream.send_all(guard.disarm_requests()).await;
        let alarms =
            alarms.context("an alarm that the run raised may remain; see `etcdctl alarm list`");
        let watch = self
            .revisions
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .take();
        if let Some(watch) = watch {
            watch.finish(upstream).await;
        }
        if !had_written {
            return Vec::new();
        }
        let prefix = quote(upstream.namespace.root());
        let (keys, leases) = tokio::join!(upstream.remove_keys(), upstream.revoke_leases());
        let keys = keys.with_context(|| {
            format!("the run's keys remain; remove them with `etcdctl del --prefix {prefix}`")
        });
        let leases = leases.context("some of the run's leases remain until they expire");
        guard.forget_own_alarms();
        [alarms, keys, leases]
            .into_iter()
            .filter_map(Result::err)
            .collect()
    }
}

/// Quotes an argument of a command that the user may paste into a shell.
fn quote(argument: &str) -> Cow<'_, str> {
    shlex::try_quote(argument).unwrap_or_else(|_| format!("{argument:?}").into())
}

/// Whether a request was rejected, before it had any effect, for lack of a valid token.
fn needs_login(status: &Status) -> bool {
    let (code, message) = (status.code() as i32, status.message());
    is_invalid_auth_token(code, message) || is_user_empty(code, message)
}

impl Upstream {
    /// A session with the member's current token.
    async fn session(&self, member: usize) -> Session {
        self.logins[member].lock().await.session.clone()
    }

    /// Gets a new token from a member, for example after its restart.
    async fn log_in(&self, member: usize) -> Result<(), Status> {
        let mut connection = self.logins[member].lock().await.clone();
        within(RESPONSE_TIMEOUT, connection.log_in()).await?;
        *self.logins[member].lock().await = connection;
        Ok(())
    }

    /// Sends a request, whose keys already have the prefix, to each member in turn until one responds.
    async fn send(&self, request: Request) -> Result<Response, Status> {
        let (start, mut member) = (Instant::now(), 0);
        loop {
            let session = self.session(member).await;
            let status = match within(ATTEMPT_LIMIT, session.send(&request)).await {
                Ok(response) => return Ok(response),
                Err(status) => status,
            };
            let (code, message) = (status.code() as i32, status.message());
            self.cluster.guard.observe_error(&status);
            let is_final = is_permission_denied(code, message)
                || Alarm::of_error(&status).is_some() && self.cluster.guard.alarm.get().is_some()
                || is_lease_not_found(code, message)
                || is_user_empty(code, message) && self.cluster.options.login.is_none()
                || status.code() == tonic::Code::Unimplemented;
            if is_final || start.elapsed() > RETRY_LIMIT {
                return Err(status);
            }
            if needs_login(&status) || api::errors::is_auth_old_revision(code, message) {
                let _ = self.log_in(member).await;
            }
            member = (member + 1) % self.logins.len();
            tokio::time::sleep(RETRY_DELAY).await;
        }
    }

    /// Writes a key under the run's prefix that the run's own requests cannot see. Returns the revision.
    async fn put_marker(&self) -> Result<i64, Status> {
        let put = Request::Put(PutRequest {
            key: Bytes::from(self.namespace.marker_key()),
            value: Bytes::from("gauntlet"),
            ..PutRequest::default()
        });
        let response = self.send(put).await?;
        Ok(response.header().map_or(0, |header| header.revision))
    }

    async fn remove_keys(&self) -> anyhow::Result<()> {
        let key = Bytes::from(self.namespace.root());
        let range_end = key.prefix_end();
        let delete = Request::Delete(DeleteRequest {
            key: key.clone(),
            range_end: range_end.clone(),
            prev_kv: false,
        });
        if self.send(delete).await.is_ok() {
            return Ok(());
        }
        // A store that implements only Kubernetes' requests deletes one key at a time.
        let list = Request::Range(RangeRequest {
            key,
            range_end,
            ..RangeRequest::default()
        });
        let listed = self
            .send(list)
            .await
            .map_err(|status| anyhow!(explain(&status)))?;
        let Response::Range(listed) = listed else {
            return Err(anyhow!("unexpected response to a range request"));
        };
        // Some stores return keys beyond the requested range.
        let deletes = listed
            .kvs
            .iter()
            .filter(|kv| {
                kv.key
                    .as_slice()
                    .starts_with(self.namespace.root().as_bytes())
            })
            .map(|kv| guarded_delete(&kv.key, kv.mod_revision));
        self.send_all(deletes.collect()).await
    }

    async fn revoke_leases(&self) -> anyhow::Result<()> {
        let leases = self.namespace.leases().into_iter();
        self.send_all(leases.map(|id| Request::LeaseRevoke { id }).collect())
            .await
    }

    async fn send_all(&self, requests: Vec<Request>) -> anyhow::Result<()> {
        for batch in requests.chunks(REMOVED_AT_ONCE) {
            let mut sent = Vec::new();
            for request in batch {
                sent.push(self.send(request.clone()));
            }
            for status in join_all(sent).await.into_iter().filter_map(Result::err) {
                ensure!(
                    is_lease_not_found(status.code() as i32, status.message()),
                    explain(&status)
                );
            }
        }
        Ok(())
    }
}

/// Deletes a key as the Kubernetes API server does.
fn guarded_delete(key: &Bytes, mod_revision: i64) -> Request {
    Request::Txn(TxnRequest {
        compare: vec![Compare {
            key: key.clone(),
            range_end: Bytes::EMPTY,
            result: CompareResult::Equal,
            target: CompareTarget::Mod(mod_revision),
        }],
        success: vec![TxnOp::Delete(DeleteRequest {
            key: key.clone(),
            ..DeleteRequest::default()
        })],
        failure: vec![TxnOp::Range(RangeRequest {
            key: key.clone(),
            ..RangeRequest::default()
        })],
        ..TxnRequest::default()
    })
}
