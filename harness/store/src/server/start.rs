//! Starts and stops a member (server/etcdserver/server.go, NewServer).

use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail, ensure};
use api::pb::etcdserverpb as pb;
use prost::Message as _;
use tokio::sync::{mpsc, watch};
use tokio::task::JoinSet;

use super::apply::Applier;
use super::leader::Leadership;
use super::members::{self, Member, Members};
use super::peers::{self, PeerHandler};
use super::reply::Outcome;
use super::{Alarms, Compactions, ConsistentIndex, Ending, Server, Waiters};
use crate::auth::AuthStore;
use crate::backend::{self, Backend};
use crate::config::{ClusterState, Config, Url};
use crate::lease::Lessor;
use crate::mvcc::{self, Store};
use crate::replication::{self, Node, PeerTls};
use crate::request::{Body, Publish};
use crate::watch::Hub;

const PUBLISH_AGAIN_AFTER: Duration = Duration::from_secs(1);
const JOIN_TIMEOUT: Duration = Duration::from_secs(10);
/// The maximum number of over-quota requests that wait for the NOSPACE alarm to be raised.
const MAX_OVER_QUOTA: usize = 64;

struct Bootstrap {
    id: u64,
    cluster_id: u64,
    members: Vec<Member>,
    join: bool,
}

impl Server {
    /// Opens the data directory and bootstraps, joins or rejoins the cluster.
    /// Fails if the flags contradict the stored data, the data cannot be read, no peer responds to a joining
    /// member, or a peer URL cannot be bound.
    pub async fn start(config: Config) -> anyhow::Result<Arc<Self>> {
        let snap = config.data_dir.join("member").join("snap");
        std::fs::create_dir_all(&snap)
            .with_context(|| format!("cannot create {}", snap.display()))?;
        let tls = peer_tls(&config)?;
        let bootstrap = bootstrap(&config, tls.as_ref()).await?;
        let (batch_interval, batch_limit) = config.batch();
        let options = backend::Options {
            batch_interval,
            batch_limit,
            bugs: config.bugs,
        };
        let backend = Backend::open(&snap.join("db"), options)?;
        let (over_quota, over) = mpsc::channel(MAX_OVER_QUOTA);
        let server = Arc::new(Self::assemble(config, &bootstrap, backend, over_quota));
        if server.members.all().is_empty() {
            server.members.assume(bootstrap.members);
        }
        let options = replication::Options {
            id: bootstrap.id,
            cluster_id: bootstrap.cluster_id,
            data_dir: server.config.data_dir.clone(),
            peers: server.members.peers(),
            join: bootstrap.join,
            force_new_cluster: server.config.force_new_cluster,
            listen: listen(&server.config.listen_peer_urls)?,
            tls,
            heartbeat: server.config.heartbeat(),
            election: server.config.election_timeout(),
            snapshot_count: server.config.snapshot_count,
            catchup_entries: server.config.experimental_snapshot_catchup_entries,
            pre_vote: server.config.pre_vote,
            bugs: server.config.bugs,
        };
        crate::info!("starting etcd server",
            "local-member-id": format!("{:x}", bootstrap.id),
            "cluster-id": format!("{:x}", bootstrap.cluster_id),
            "consistent-index": server.position.index());
        let machine = Box::new(Applier::new(Arc::clone(&server)));
        let handler = Arc::new(PeerHandler(Arc::downgrade(&server)));
        let node = Node::start(options, machine, handler).await?;
        if server.node.set(node).is_err() {
            bail!("started twice");
        }
        server.spawn_tasks(over);
        Ok(server)
    }

    fn assemble(
        config: Config,
        bootstrap: &Bootstrap,
        backend: Backend,
        over_quota: mpsc::Sender<(u64, Outcome)>,
    ) -> Self {
        let position = Arc::new(ConsistentIndex::read(&backend));
        let saved = Arc::clone(&position);
        backend.set_pre_commit(Box::new(move |batch| saved.save(batch)));
        // A shorter lease could expire before the loss of the leader is detected (NewServer).
        let min_ttl = (config.election_timeout() * 3 / 2).as_secs_f64().ceil();
        let lessor = Arc::new(Lessor::open(&backend, min_ttl as i64, config.bugs));
        let options = mvcc::Options {
            compaction_batch_limit: config.experimental_compaction_batch_limit,
            compaction_sleep: config.experimental_compaction_sleep_interval,
            bugs: config.bugs,
        };
        let store = Store::open(backend.clone(), Arc::clone(&lessor), options);
        let progress = config.experimental_watch_progress_notify_interval;
        let hub = Hub::new(Arc::clone(&store), progress, config.bugs);
        let auth = AuthStore::open(&backend, config.bcrypt_cost, config.bugs);
        auth.set_token_ttl(Duration::from_secs(config.auth_token_ttl));
        Self {
            id: bootstrap.id,
            cluster_id: bootstrap.cluster_id,
            members: Members::read(&backend),
            alarms: Alarms::read(&backend),
            lessor,
            store,
            hub,
            auth: Arc::new(auth),
            position,
            waiters: Waiters::new(bootstrap.id),
            changes: Waiters::new(bootstrap.id),
            leadership: Leadership::new(),
            last_read: 0.into(),
            node: OnceLock::new(),
            over_quota,
            compactions: Compactions::default(),
            serves_alone: false.into(),
            ending: watch::Sender::new(None),
            tasks: Mutex::new(JoinSet::new()),
            backend,
            config,
        }
    }

    fn spawn_tasks(self: &Arc<Self>, over: mpsc::Receiver<(u64, Outcome)>) {
        let mut tasks = self.tasks.lock().expect("lock poisoned");
        let server = Arc::clone(self);
        tasks.spawn(async move { server.follow_leader().await });
        let server = Arc::clone(self);
        tasks.spawn(async move { server.detect_leader_loss().await });
        tasks.spawn(Arc::clone(self).revoke_expired());
        tasks.spawn(Arc::clone(self).raise_alarms(over));
    }

    async fn raise_alarms(self: Arc<Self>, mut over: mpsc::Receiver<(u64, Outcome)>) {
        while let Some((id, outcome)) = over.recv().await {
            let alarm = Body::Alarm(self.no_space());
            let raised = self
                .request_as::<pb::AlarmResponse>(self.root(), alarm)
                .await;
            if let Err(error) = raised {
                crate::warning!("failed to raise alarm", "error": error.to_string());
            }
            self.waiters.wake(id, outcome);
        }
    }

    /// Publishes this member's name and client URLs to the cluster, retrying until it succeeds. The member
    /// is then ready for clients.
    pub async fn publish(&self) {
        while let Err(error) = self.try_publish().await {
            crate::warning!("failed to publish local member to cluster through raft",
                "local-member-id": format!("{:x}", self.id), "error": error.to_string());
            tokio::time::sleep(super::leader::RETRY).await;
        }
        crate::info!("published local member to cluster through raft",
            "local-member-id": format!("{:x}", self.id),
            "cluster-id": format!("{:x}", self.cluster_id));
    }

    /// A restarted member can hear from the leader before its own link to the leader is connected, and then loses its
    /// proposal. So it makes a second one soon, instead of waiting for the request timeout.
    async fn try_publish(&self) -> Result<(), crate::Error> {
        let propose = || {
            let published = Publish {
                member_id: self.id,
                name: self.config.name.clone(),
                client_urls: self.config.advertise_client_urls.clone(),
            };
            self.request_as::<()>(None, Body::Publish(published))
        };
        let propose_again = async {
            let deadline = tokio::time::Instant::now() + self.request_limit();
            self.wait_leader(deadline).await?;
            tokio::time::sleep(PUBLISH_AGAIN_AFTER).await;
            propose().await
        };
        tokio::select! {
            biased;
            result = propose() => result,
            result = propose_again => result,
        }
    }

    /// Applies the entries that the WAL marks as committed. The member is then ready for local reads, which need no token,
    /// because a login needs a quorum.
    pub(crate) async fn recover_alone(&self) {
        self.serves_alone.store(true, Ordering::Relaxed);
        self.node().wait_applied(self.status().committed).await;
    }

    /// Shuts down gracefully: transfers leadership, stops the raft node and commits.
    pub async fn stop(&self) {
        self.end(Ending::Asked);
        if self.leads()
            && let Some(to) = self.longest_connected()
        {
            let limit = 2 * self.config.election_timeout();
            match tokio::time::timeout(limit, self.move_leader(to)).await {
                Ok(Ok(())) => {}
                Ok(Err(error)) => {
                    crate::warning!("leadership transfer failed", "error": error.to_string());
                }
                Err(_) => crate::warning!("leadership transfer failed", "error": "timed out"),
            }
        }
        let mut tasks = std::mem::take(&mut *self.tasks.lock().expect("lock poisoned"));
        tasks.shutdown().await;
        self.node().stop().await;
        self.waiters.clear();
        self.changes.clear();
        self.backend.close();
    }
}

async fn bootstrap(config: &Config, tls: Option<&PeerTls>) -> anyhow::Result<Bootstrap> {
    if let Some(identity) = replication::identity(&config.data_dir)? {
        return Ok(Bootstrap {
            id: identity.id,
            cluster_id: identity.cluster_id,
            members: Vec::new(),
            join: config.initial_cluster_state == ClusterState::Existing,
        });
    }
    let own = config.initial_cluster.get(&config.name).with_context(|| {
        format!(
            "couldn't find local name \"{}\" in the initial cluster configuration",
            config.name
        )
    })?;
    ensure!(
        same_urls(own, &config.initial_advertise_peer_urls),
        "--initial-cluster has {} for {}, but --initial-advertise-peer-urls is {}",
        own.join(","),
        config.name,
        config.initial_advertise_peer_urls.join(",")
    );
    match config.initial_cluster_state {
        ClusterState::New => {
            let token = &config.initial_cluster_token;
            let member = |urls: &Vec<String>| Member {
                id: members::member_id(urls, token),
                peer_urls: urls.clone(),
                ..Member::default()
            };
            let all: Vec<_> = config.initial_cluster.values().map(member).collect();
            Ok(Bootstrap {
                id: members::member_id(own, token),
                cluster_id: members::cluster_id(all.iter().map(|member| member.id)),
                members: all,
                join: false,
            })
        }
        ClusterState::Existing => join(config, own, tls).await,
    }
}

/// Fetches the member list from a peer, and finds this member in it by its peer URLs.
async fn join(config: &Config, own: &[String], tls: Option<&PeerTls>) -> anyhow::Result<Bootstrap> {
    let others = config
        .initial_cluster
        .iter()
        .filter(|(name, _)| **name != config.name);
    let urls: Vec<_> = others.flat_map(|(_, urls)| urls).collect();
    let start = Instant::now();
    let mut last = String::from("--initial-cluster lists no other member");
    while start.elapsed() < JOIN_TIMEOUT {
        for url in &urls {
            let list = match replication::ask(url, tls, peers::MEMBERS, Vec::new()).await {
                Ok(bytes) => pb::MemberListResponse::decode(bytes.as_slice())?,
                Err(status) => {
                    last = format!("{url}: {status}");
                    continue;
                }
            };
            let Some(me) = list
                .members
                .iter()
                .find(|member| same_urls(&member.peer_urls, own))
            else {
                last = format!("{url}: the cluster has no member at {}", own.join(","));
                continue;
            };
            return Ok(Bootstrap {
                id: me.id,
                cluster_id: list.header.unwrap_or_default().cluster_id,
                members: list.members.into_iter().map(Member::from).collect(),
                join: true,
            });
        }
        tokio::time::sleep(super::leader::RETRY).await;
    }
    bail!("cannot fetch cluster info from peer urls: {last}")
}

fn same_urls(a: &[String], b: &[String]) -> bool {
    a.len() == b.len() && a.iter().all(|url| b.contains(url))
}

fn peer_tls(config: &Config) -> anyhow::Result<Option<PeerTls>> {
    let Some(tls) = &config.peer_tls else {
        return Ok(None);
    };
    Ok(Some(PeerTls {
        cert: tls.cert.clone(),
        key: tls.key.clone(),
        ca: tls
            .ca
            .clone()
            .context("TLS between peers needs --peer-trusted-ca-file")?,
    }))
}

/// Resolves each URL to one address, preferring IPv4 as Go's net.Listen does.
pub(crate) fn listen(urls: &[Url]) -> anyhow::Result<Vec<std::net::SocketAddr>> {
    let resolve = |url: &Url| {
        let addresses = url
            .addresses()
            .with_context(|| format!("{} has no address", url.authority))?;
        let ipv4 = addresses.iter().find(|address| address.is_ipv4());
        let any = ipv4.or(addresses.first()).copied();
        any.with_context(|| format!("{} has no address", url.authority))
    };
    urls.iter().map(resolve).collect()
}
