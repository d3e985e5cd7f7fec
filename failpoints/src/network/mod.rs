//! TCP proxies that inject network faults between members, and between clients and members.
//!
//! Every member advertises its proxy's port to its peers, so all peer traffic passes through here. The proxies forward
//! raw bytes and do not terminate TLS. A link is defined by two members, but a connection reveals only its destination.
//! The dialler is identified by the source port: `/proc/net/tcp` gives the socket's inode, and `/proc/<pid>/fd` shows
//! which member owns it. A connection's bytes wait until then, normally well under a millisecond.
//!
//! A separate proxy sits in front of each member's client port. All clients together count as one link endpoint,
//! called [`CLIENTS`].
//!
//! **Unknown diallers.** An unregistered process (the harness itself, or a member between its start and
//! [`PeerProxies::register`]) is treated as unknown after half a second of retries. Its connections are forwarded, but
//! are reset and refused while any cut *could* apply to them: a wrongly open link would invalidate the test, whereas a
//! wrongly reset connection only makes the member redial. Blackholes apply to them in the same way; slowdowns do not.
//!
//! **Faults are counted.** Two faults on one link need two heals, so that overlapping faults do not heal each other.
//!
//! **A cut** is a reset, not a silent loss: both ends notice it immediately, and new connections are accepted and then
//! reset. A stopped member looks the same to its peers, although without a proxy they would get "connection refused".
//!
//! **A blackhole** ([`How::Blackhole`]) is silent and one-way. No bytes flow from A to B on any connection between
//! them, whichever side dialled (a raft stream is dialled by its receiver), while bytes still flow from B to A. Closes
//! and resets from A to B are held back too. A new connection from A is accepted by the proxy, and reaches B only if A
//! is still waiting at the heal. Unlike with one-way packet loss, TCP acknowledgements still pass; use network
//! namespaces to drop them.
//!
//! **Slow links** ([`Effect::Slow`]) add delay, jitter and a bandwidth limit, and preserve the order of bytes.
//!
//! A member's connection to itself uses the link from that member to itself.

mod dialler;
mod effect;
mod observe;
mod pump;
mod relay;
pub mod shapes;
mod table;
mod wire;

use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fmt;
use std::io;
use std::net::Ipv4Addr;
use std::os::fd::AsRawFd as _;
use std::pin::Pin;
use std::sync::{Arc, Mutex, OnceLock};

use nix::sys::socket::{Shutdown, shutdown};
use tokio::net::{TcpListener, TcpStream};
use tokio::task::JoinHandle;

pub use dialler::probe;
pub use effect::{Effect, How, Slow};
pub use observe::{Conversation, Observer, Side};
use relay::ProxyConfig;
use table::ProxyTable;

use crate::helper::lock;

/// The link endpoint name that stands for all clients.
pub const CLIENTS: &str = "clients";

/// Decides whether a proxy may use a connection that it has just opened to this port.
pub type Admission = fn(u16) -> Pin<Box<dyn Future<Output = bool> + Send>>;

/// A directed link, which carries bytes and connection attempts from one member to another.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Link {
    /// The sender; `None` if unknown.
    pub from: Option<String>,
    /// The receiver; `None` if unknown.
    pub to: Option<String>,
}

impl Link {
    /// The link from one member (or [`CLIENTS`]) to another.
    pub fn new(from: impl Into<String>, to: impl Into<String>) -> Self {
        Self {
            from: Some(from.into()),
            to: Some(to.into()),
        }
    }

    /// The link in the opposite direction.
    pub fn reversed(&self) -> Self {
        Self {
            from: self.to.clone(),
            to: self.from.clone(),
        }
    }

    fn ends(&self) -> [Option<&str>; 2] {
        [self.from.as_deref(), self.to.as_deref()]
    }

    fn touches(&self, name: &str) -> bool {
        self.ends().contains(&Some(name))
    }

    /// Whether the link connects `a` and `b`, in either direction.
    fn joins(&self, a: &str, b: &str) -> bool {
        self.ends() == [Some(a), Some(b)] || self.ends() == [Some(b), Some(a)]
    }

    /// Whether the link connects `member` to a peer.
    fn could_join(&self, member: &str) -> bool {
        self.touches(member) && !self.touches(CLIENTS)
    }
}

impl fmt::Display for Link {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let name = |end: &Option<String>| end.clone().unwrap_or_else(|| "unknown".into());
        write!(f, "{}→{}", name(&self.from), name(&self.to))
    }
}

/// Counters of a directed link. Connections count in the direction in which they were dialled, and bytes in the
/// direction in which they flowed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LinkStats {
    pub accepted: u64,
    /// The number of forwarded connections that were reset because their link was cut.
    pub reset: u64,
    /// Connections refused because of a cut. Connections to an isolated member are refused before the dialler is
    /// identified, so they count on the link with an unknown sender.
    pub refused: u64,
    /// Accepted connections that could not be forwarded because the member was not listening.
    pub unreachable: u64,
    /// Bytes delivered to the receiver's socket.
    pub bytes: u64,
    /// Bytes that were read during a blackhole and held until the heal. The sender's kernel buffers more.
    pub held: u64,
    /// Bytes that a lossy blackhole discarded.
    pub lost: u64,
    /// Bytes delayed by a slow link.
    pub slowed: u64,
}

/// An error from setting up or changing a proxy.
#[derive(Debug, thiserror::Error)]
pub enum NetworkError {
    /// The member's proxy could not listen.
    #[error("the proxy of {member} cannot listen on port {port}: {source}")]
    Listen {
        member: String,
        port: u16,
        source: io::Error,
    },
    /// No proxy was added for this member.
    #[error("there is no proxy for a member called {0}")]
    UnknownMember(String),
    /// The set of links is empty, or a link has an unknown endpoint.
    #[error(
        "cannot inject a network fault into {0}: it needs a link with a known source and destination"
    )]
    NoLink(String),
    /// The member already has a proxy.
    #[error("there is already a proxy in front of {0}")]
    Duplicate(String),
}

struct Listener {
    task: JoinHandle<()>,
    socket: Arc<TcpListener>,
}

impl Drop for Listener {
    fn drop(&mut self) {
        self.task.abort();
        // The socket stays open until the task is dropped, and in a forked child until its exec.
        let _ = shutdown(self.socket.as_raw_fd(), Shutdown::Both);
    }
}

/// The proxies in front of all members of one cluster.
///
/// Dropping it closes every port and every connection.
pub struct PeerProxies {
    table: Arc<ProxyTable>,
    /// The proxies' listeners, keyed by member name and by whether the listener is for clients rather than peers.
    listeners: Mutex<HashMap<(String, bool), Listener>>,
    observer: Arc<OnceLock<Arc<dyn Observer>>>,
    admission: Option<Admission>,
}

/// A handle to an active link fault. Pass it to [`PeerProxies::lift`] to remove the fault.
#[derive(Debug, PartialEq, Eq)]
#[must_use = "the effect lasts until it is lifted"]
pub struct Imposed(u64);

impl fmt::Debug for PeerProxies {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PeerProxies")
            .field("stats", &self.stats())
            .finish_non_exhaustive()
    }
}

impl Default for PeerProxies {
    fn default() -> Self {
        Self::new()
    }
}

impl PeerProxies {
    /// Creates an empty set of proxies.
    pub fn new() -> Self {
        Self {
            table: Arc::new(ProxyTable::default()),
            listeners: Mutex::default(),
            observer: Arc::default(),
            admission: None,
        }
    }

    /// Like [`new`](Self::new), but a member counts as unreachable if `admission` rejects the connection to it.
    pub fn with_admission(admission: Admission) -> Self {
        let mut proxies = Self::new();
        proxies.admission = Some(admission);
        proxies
    }

    /// Starts a member's peer proxy, from the advertised `listen_port` to the member's `target_port`, both on
    /// 127.0.0.1. Can be called at any time.
    pub async fn add(
        &self,
        member: &str,
        listen_port: u16,
        target_port: u16,
    ) -> Result<(), NetworkError> {
        let listener = listen(member, listen_port).await?;
        if !self.table.add(member) {
            return Err(NetworkError::Duplicate(member.into()));
        }
        self.serve(member, None, target_port, listener);
        Ok(())
    }

    /// Starts the proxy between clients and a member's client port, both on 127.0.0.1. Can be called at any time, with
    /// or without [`add`](Self::add).
    pub async fn add_clients(
        &self,
        member: &str,
        listen_port: u16,
        target_port: u16,
    ) -> Result<(), NetworkError> {
        let listener = listen(member, listen_port).await?;
        if !self.table.serve(member) {
            return Err(NetworkError::Duplicate(format!("{member}'s clients")));
        }
        self.serve(member, Some(CLIENTS), target_port, listener);
        Ok(())
    }

    /// Hands the proxies' ports of `from` over to `to`, whose own ports are closed. The faults on links stay with their members.
    pub fn hand_over(&self, from: &str, to: &str, peer_port: u16, client_port: u16) {
        let mut listeners = self.listeners();
        for (clients, port) in [(None, peer_port), (Some(CLIENTS), client_port)] {
            let Some(mut listener) = listeners.remove(&(from.into(), clients.is_some())) else {
                continue;
            };
            listener.task.abort();
            let proxy = self.config(to, clients, port);
            listener.task = tokio::spawn(relay::serve(proxy, listener.socket.clone()));
            listeners.insert((to.into(), clients.is_some()), listener);
        }
    }

    /// Sets the observer of new client connections. Only the first call has an effect.
    pub fn observe_clients(&self, observer: Arc<dyn Observer>) {
        let _ = self.observer.set(observer);
    }

    /// Relays a client connection that was accepted elsewhere, as if the member's client proxy had accepted it.
    pub async fn relay_client(&self, member: &str, target_port: u16, client: TcpStream) {
        relay::forward(self.config(member, Some(CLIENTS), target_port), client).await;
    }

    fn config(&self, member: &str, from: Option<&'static str>, port: u16) -> ProxyConfig {
        ProxyConfig {
            table: Arc::clone(&self.table),
            to: member.into(),
            from,
            port,
            observer: Arc::clone(&self.observer),
            admission: self.admission,
        }
    }

    fn serve(&self, member: &str, from: Option<&'static str>, port: u16, listener: TcpListener) {
        let proxy = self.config(member, from, port);
        let socket = Arc::new(listener);
        let task = tokio::spawn(relay::serve(proxy, socket.clone()));
        self.listeners()
            .insert((member.into(), from.is_some()), Listener { task, socket });
    }

    /// Stops a member's proxies and closes the connections to it. Removes the faults on its links but keeps their
    /// statistics.
    pub fn remove(&self, member: &str) {
        self.listeners().retain(|(name, _), _| name != member);
        self.table.remove(member);
    }

    /// Records a member's current pid. Call it right after every start; until then, connections from the member have an
    /// unknown dialler.
    pub fn register(&self, member: &str, pid: i32) -> Result<(), NetworkError> {
        if self.table.register(member, pid) {
            Ok(())
        } else {
            Err(NetworkError::UnknownMember(member.into()))
        }
    }

    /// Isolates a member from all its peers. Once this resolves, all its peer connections have been reset, and no bytes
    /// pass until the matching [`heal`](Self::heal). The cut takes effect at the first poll.
    /// Fails with [`NetworkError::UnknownMember`], in which case nothing is cut.
    pub async fn cut(&self, member: &str) -> Result<(), NetworkError> {
        self.check_member(member)?;
        table::wait_closed(self.table.cut_member(member)).await;
        Ok(())
    }

    /// Undoes one [`cut`](Self::cut), if there is any.
    pub fn heal(&self, member: &str) {
        self.table.heal_member(member);
    }

    /// Applies an effect to these links. Once this resolves, the connections that it resets are closed, and all bytes
    /// follow the new rules. It takes effect at the first poll; if the future is then dropped, only
    /// [`heal_all`](Self::heal_all) removes the effect.
    /// Fails with [`NetworkError::UnknownMember`] or [`NetworkError::NoLink`], in which case nothing is changed.
    pub async fn impose(
        &self,
        effect: Effect,
        links: BTreeSet<Link>,
    ) -> Result<Imposed, NetworkError> {
        self.check_links(&links)?;
        let (id, severed) = self.table.impose(effect, links);
        table::wait_closed(severed).await;
        Ok(Imposed(id))
    }

    /// Like [`impose`](Self::impose), but does not wait for the connections that the effect resets. A blackhole
    /// resets none, so it is fully in effect when this returns.
    pub fn impose_now(
        &self,
        effect: Effect,
        links: BTreeSet<Link>,
    ) -> Result<Imposed, NetworkError> {
        self.check_links(&links)?;
        Ok(Imposed(self.table.impose(effect, links).0))
    }

    /// Removes one link fault. Other faults on the same links stay active.
    pub fn lift(&self, imposed: Imposed) {
        self.table.lift(imposed.0);
    }

    /// Resets the current connections of these links, in both directions. New connections are not affected.
    pub async fn drop_connections(&self, links: &BTreeSet<Link>) -> Result<(), NetworkError> {
        self.check_links(links)?;
        table::wait_closed(self.table.drop_connections(links)).await;
        Ok(())
    }

    /// Heals the network: removes all member isolations and link faults.
    pub fn heal_all(&self) {
        self.table.heal_all();
    }

    /// The counters of each directed link.
    pub fn stats(&self) -> BTreeMap<Link, LinkStats> {
        self.table.stats()
    }

    fn check_links(&self, links: &BTreeSet<Link>) -> Result<(), NetworkError> {
        if links.is_empty() {
            return Err(NetworkError::NoLink("an empty set of links".into()));
        }
        for link in links {
            let (Some(from), Some(to)) = (&link.from, &link.to) else {
                return Err(NetworkError::NoLink(link.to_string()));
            };
            self.check_member(from)?;
            self.check_member(to)?;
        }
        Ok(())
    }

    fn check_member(&self, member: &str) -> Result<(), NetworkError> {
        if self.table.knows(member) {
            Ok(())
        } else {
            Err(NetworkError::UnknownMember(member.into()))
        }
    }

    fn listeners(&self) -> std::sync::MutexGuard<'_, HashMap<(String, bool), Listener>> {
        lock(&self.listeners)
    }
}

async fn listen(member: &str, port: u16) -> Result<TcpListener, NetworkError> {
    TcpListener::bind((Ipv4Addr::LOCALHOST, port))
        .await
        .map_err(|source| NetworkError::Listen {
            member: member.into(),
            port,
            source,
        })
}
