//! The peer transport: gRPC, with TLS for https URLs.
//!
//! Each member keeps one stream open to each peer, trying the peer's URLs in turn. A broken or silent
//! stream is redialled. Messages that cannot be sent immediately are dropped, which raft tolerates.
//!
//! A member that is behind may not know its leader: it crashed while joining, or missed the leader's addition. It can
//! only catch up by responding, so a stream carries its sender's URLs, like etcd's `X-PeerURLs`.

mod link;
mod serve;
mod snapshot;

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::mpsc::SyncSender;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use raft::eraftpb;
use tokio::runtime::Handle;
use tonic::transport::{Certificate, Channel, ClientTlsConfig, Endpoint, Identity};
use tonic::{Request, Status};

use super::command::Command;
use super::wire::{CLUSTER_HEADER, FROM_HEADER, PeerClient, Question};
use super::{Peer, PeerTls};
use link::Link;
pub(super) use serve::{Service, listen};

const DIAL_TIMEOUT: Duration = Duration::from_millis(500);
/// The interval of keep-alive pings between peers. It is short so that a link recovers soon after a partition heals: a
/// dead connection is detected after `KEEP_ALIVE + KEEP_ALIVE_TIMEOUT`.
const KEEP_ALIVE: Duration = Duration::from_secs(1);
const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(2);
const BACK_OFF: Duration = Duration::from_millis(100);
const ASK_TIMEOUT: Duration = Duration::from_secs(5);
/// The delay before closing the link to a removed member, which may not know of its removal yet.
const REMOVED_AFTER: Duration = Duration::from_secs(1);
const URL_HEADER: &str = "x-peer-url";
const WINDOW: u32 = 4 * 1024 * 1024;

#[derive(Clone)]
pub(super) struct Links(Arc<Inner>);

struct Inner {
    own: u64,
    cluster_id: u64,
    tls: Option<PeerTls>,
    commands: SyncSender<Command>,
    runtime: Handle,
    peers: Mutex<Peers>,
}

#[derive(Default)]
struct Peers {
    links: BTreeMap<u64, Link>,
    /// The peers that are known only from their own streams, and not yet from the membership.
    introduced: BTreeSet<u64>,
    own_urls: Vec<String>,
    removed: BTreeSet<u64>,
    closed: bool,
}

impl Links {
    /// Creates the peer transport. Must be called inside a tokio runtime.
    pub(super) fn new(
        own: u64,
        cluster_id: u64,
        tls: Option<PeerTls>,
        commands: SyncSender<Command>,
    ) -> Self {
        Self(Arc::new(Inner {
            own,
            cluster_id,
            tls,
            commands,
            runtime: Handle::current(),
            peers: Mutex::default(),
        }))
    }

    fn peers(&self) -> MutexGuard<'_, Peers> {
        self.0.peers.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds a link to a peer. A known peer keeps its URLs unless `replace` is set.
    pub(super) fn add(&self, peer: Peer, replace: bool) {
        let mut peers = self.peers();
        if peer.id == self.0.own {
            if replace || peers.own_urls.is_empty() {
                peers.own_urls = peer.urls;
            }
            return;
        }
        peers.removed.remove(&peer.id);
        peers.introduced.remove(&peer.id);
        let known = peers
            .links
            .get(&peer.id)
            .map(|link| link.urls() == peer.urls);
        if known == Some(true) || known == Some(false) && !replace {
            return;
        }
        self.connect(&mut peers, peer);
    }

    /// Adds a link to the sender of a request, if it is unknown.
    fn introduce<T>(&self, id: u64, request: &Request<T>) {
        let headers = request.metadata().get_all(URL_HEADER);
        let urls = headers.iter().filter_map(|url| url.to_str().ok());
        let urls: Vec<_> = urls.map(str::to_owned).collect();
        let mut peers = self.peers();
        let is_known = peers.links.contains_key(&id) || peers.removed.contains(&id);
        if !is_known && id != self.0.own && !urls.is_empty() {
            peers.introduced.insert(id);
            self.connect(
                &mut peers,
                Peer {
                    id,
                    urls,
                    learner: false,
                },
            );
        }
    }

    fn connect(&self, peers: &mut Peers, peer: Peer) {
        if peers.closed {
            return;
        }
        let id = peer.id;
        crate::info!("added remote peer", "remote-peer-id": format!("{id:x}"), "remote-peer-urls": peer.urls);
        let link = Link::new(self, peer);
        peers.links.insert(id, link);
    }

    pub(super) fn replace(&self, all: Vec<Peer>) {
        let gone: Vec<_> = {
            let peers = self.peers();
            let ids = peers.links.keys().copied();
            // An introduced peer may have been added after the snapshot that `all` comes from.
            ids.filter(|id| !peers.introduced.contains(id))
                .filter(|id| all.iter().all(|peer| peer.id != *id))
                .collect()
        };
        for id in gone {
            self.remove(id);
        }
        for peer in all {
            self.add(peer, true);
        }
    }

    /// Stops all traffic to and from a removed member, after a delay.
    pub(super) fn remove(&self, id: u64) {
        let mut peers = self.peers();
        peers.removed.insert(id);
        if !peers.links.contains_key(&id) {
            return;
        }
        crate::info!("stopping remote peer", "remote-peer-id": format!("{id:x}"));
        let links = Arc::downgrade(&self.0);
        self.0.runtime.spawn(async move {
            tokio::time::sleep(REMOVED_AFTER).await;
            if let Some(inner) = links.upgrade() {
                let links = Self(inner);
                let mut peers = links.peers();
                if peers.removed.contains(&id) {
                    peers.links.remove(&id);
                }
            }
        });
    }

    pub(super) fn close(&self) {
        let mut peers = self.peers();
        peers.closed = true;
        peers.links.clear();
    }

    pub(super) fn send(&self, message: eraftpb::Message) -> bool {
        let to = message.to;
        self.peers()
            .links
            .get(&to)
            .is_some_and(|link| link.send(message))
    }

    pub(super) fn active_since(&self, id: u64) -> Option<Instant> {
        self.peers().links.get(&id).and_then(Link::active_since)
    }

    fn urls(&self, id: u64) -> Vec<String> {
        self.peers()
            .links
            .get(&id)
            .map(|link| link.urls().to_vec())
            .unwrap_or_default()
    }

    /// Sends the database at `path` with its raft message, then deletes the file.
    pub(super) fn send_snapshot(&self, message: eraftpb::Message, path: PathBuf) {
        snapshot::send(self, message, path);
    }

    pub(super) async fn ask(&self, id: u64, kind: &str, body: Vec<u8>) -> Result<Vec<u8>, Status> {
        let open = self.peers().links.get(&id).and_then(Link::channel);
        let question = |body| {
            let kind = kind.to_owned();
            self.request(Question { kind, body })
        };
        if let Some(channel) = open {
            return ask_over(channel, question(body)).await;
        }
        let mut failed = Status::unavailable(format!("member {id:x} is not reachable"));
        for url in self.urls(id) {
            match dial(&url, self.0.tls.as_ref()).await {
                Ok(channel) => return ask_over(channel, question(body)).await,
                Err(error) => failed = Status::unavailable(error.to_string()),
            }
        }
        Err(failed)
    }

    /// Builds a request with the cluster ID and the sender's ID and URLs in its metadata.
    fn request<T>(&self, body: T) -> Request<T> {
        let mut request = Request::new(body);
        let metadata = request.metadata_mut();
        for (name, id) in [
            (CLUSTER_HEADER, self.0.cluster_id),
            (FROM_HEADER, self.0.own),
        ] {
            metadata.insert(
                name,
                format!("{id:x}")
                    .parse()
                    .expect("hexadecimal digits are ASCII"),
            );
        }
        for url in self.peers().own_urls.iter().flat_map(|url| url.parse()) {
            metadata.append(URL_HEADER, url);
        }
        request
    }

    /// Checks that the sender belongs to this cluster and has not been removed. Returns its ID.
    fn admit<T>(&self, request: &Request<T>) -> Result<u64, Status> {
        let id = |name| {
            let text = request.metadata().get(name)?.to_str().ok()?;
            u64::from_str_radix(text, 16).ok()
        };
        if id(CLUSTER_HEADER) != Some(self.0.cluster_id) {
            crate::warning!("request cluster ID mismatch",
                "local-member-cluster-id": format!("{:x}", self.0.cluster_id));
            return Err(Status::failed_precondition("cluster ID mismatch"));
        }
        let from = id(FROM_HEADER).unwrap_or_default();
        if self.peers().removed.contains(&from) && !self.peers().links.contains_key(&from) {
            return Err(Status::failed_precondition(
                "the member has been permanently removed from the cluster",
            ));
        }
        Ok(from)
    }
}

async fn dial(url: &str, tls: Option<&PeerTls>) -> Result<Channel, tonic::transport::Error> {
    let mut endpoint = Endpoint::from_shared(url.to_owned())?
        .connect_timeout(DIAL_TIMEOUT)
        .tcp_nodelay(true)
        .initial_stream_window_size(WINDOW)
        .initial_connection_window_size(WINDOW)
        .http2_keep_alive_interval(KEEP_ALIVE)
        .keep_alive_timeout(KEEP_ALIVE_TIMEOUT)
        .keep_alive_while_idle(true);
    if let Some(tls) = tls.filter(|_| url.starts_with("https:")) {
        endpoint = endpoint.tls_config(
            ClientTlsConfig::new()
                .ca_certificate(Certificate::from_pem(&tls.ca))
                .identity(Identity::from_pem(&tls.cert, &tls.key)),
        )?;
    }
    endpoint.connect().await
}

fn client(channel: Channel) -> PeerClient<Channel> {
    PeerClient::new(channel)
        .max_decoding_message_size(usize::MAX)
        .max_encoding_message_size(usize::MAX)
}

async fn ask_over(channel: Channel, request: Request<Question>) -> Result<Vec<u8>, Status> {
    let mut client = client(channel);
    let response = tokio::time::timeout(ASK_TIMEOUT, client.ask(request));
    match response.await {
        Ok(response) => Ok(response?.into_inner().body),
        Err(_) => Err(Status::deadline_exceeded(
            "the peer did not respond in time",
        )),
    }
}

/// Sends a request to a peer's URL, for use before this member has a raft node.
/// Fails if the peer does not respond in time.
pub async fn ask(
    url: &str,
    tls: Option<&PeerTls>,
    kind: &str,
    body: Vec<u8>,
) -> Result<Vec<u8>, Status> {
    let channel = tokio::time::timeout(ASK_TIMEOUT, dial(url, tls))
        .await
        .map_err(|_| Status::deadline_exceeded("the peer did not respond in time"))?
        .map_err(|error| Status::unavailable(error.to_string()))?;
    let kind = kind.to_owned();
    ask_over(channel, Request::new(Question { kind, body })).await
}
