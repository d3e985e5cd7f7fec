//! The links between members, and between members and clients: proxies, network namespaces and their faults.

pub(super) mod client_links;
mod links;
mod remote;

use std::sync::Arc;

use anyhow::Context as _;
use failpoints::netns::Namespaces;
use failpoints::network::{Observer, PeerProxies};
use failpoints::ports::PortLease;

use self::links::LinkFault;
use super::host::Host;
use super::member::Member;
use super::roster::Roster;

pub struct Network {
    proxies: Option<Arc<PeerProxies>>,
    namespaces: Option<Namespaces>,
    broken_links: std::sync::Mutex<Vec<LinkFault>>,
    has_peer_proxies: bool,
    host: Arc<Host>,
    roster: Arc<Roster>,
}

/// How link faults affect one member.
#[derive(Default)]
pub(super) struct MemberLinks {
    cut: bool,
    /// Whether link faults other than `cut` separate the member from the majority.
    severed: bool,
}

impl MemberLinks {
    pub(super) fn is_cut_off(&self) -> bool {
        self.cut || self.severed
    }
}

impl Network {
    pub(super) fn new(
        proxies: Option<PeerProxies>,
        namespaces: Option<Namespaces>,
        has_peer_proxies: bool,
        host: Arc<Host>,
        roster: Arc<Roster>,
    ) -> Self {
        Self {
            proxies: proxies.map(Arc::new),
            namespaces,
            broken_links: std::sync::Mutex::default(),
            has_peer_proxies,
            host,
            roster,
        }
    }

    /// Creates the proxies and the namespace of a member that will be added.
    pub(super) async fn add(&self, name: &str, member: &mut Member) -> anyhow::Result<()> {
        if let Some(proxies) = &self.proxies {
            add_proxy(proxies, name, member).await?;
        }
        if let Some(namespaces) = &self.namespaces {
            assign_namespace(namespaces, name, member).await?;
        }
        Ok(())
    }

    /// Lets the peer proxies recognise the connections that a member's new process opens.
    pub(super) fn register(&self, name: &str, pid: i32) -> anyhow::Result<()> {
        if let (Some(proxies), true) = (&self.proxies, self.has_peer_proxies) {
            proxies.register(name, pid)?;
        }
        Ok(())
    }

    /// Gives the proxies of the removed member `old` to the member `new`, which has taken its addresses.
    pub(super) fn hand_over(&self, old: &str, new: &str, joining: &Member) {
        if let Some(proxies) = &self.proxies {
            proxies.hand_over(old, new, joining.peer.port(), joining.client.port());
        }
    }

    pub(super) fn remove(&self, name: &str) {
        if let Some(proxies) = &self.proxies {
            proxies.remove(name);
        }
    }

    /// Closes the proxies of the stopped members, which members that run alone would keep dialling.
    pub(crate) async fn close_proxies(&self) {
        for name in self.roster.lock().await.keys() {
            self.remove(name);
        }
    }

    /// Shows the traffic of the client proxies to `observer` before it is forwarded.
    pub(crate) fn observe_clients(&self, observer: Arc<dyn Observer>) {
        if let Some(proxies) = &self.proxies {
            proxies.observe_clients(observer);
        }
    }

    /// Whether the plan has left a member down or paused, or a link faulty.
    pub(crate) async fn has_outage(&self) -> anyhow::Result<bool> {
        let (_, down) = self.host.broken().await;
        for member in down {
            // A member whose join failed is down only until its next attempt.
            if self.host.unexpected_end(&member).await.is_none() {
                return Ok(true);
            }
        }
        self.has_unreachable_member().await
    }
}

/// Creates a member's network namespace.
pub(super) async fn assign_namespace(
    namespaces: &Namespaces,
    name: &str,
    member: &mut Member,
) -> anyhow::Result<()> {
    let points = member.gofail.as_ref().map(PortLease::port);
    let ports: Vec<_> = [member.client.port()].into_iter().chain(points).collect();
    let home = namespaces
        .add(name, &ports)
        .await
        .with_context(|| format!("cannot create a network namespace for {name}"))?;
    member.address = home.address;
    member.namespace = Some(home.namespace);
    Ok(())
}

pub(super) async fn add_proxy(
    proxies: &PeerProxies,
    name: &str,
    member: &Member,
) -> anyhow::Result<()> {
    if let Some(proxy) = &member.proxy {
        proxies
            .add(name, proxy.port(), member.peer.port())
            .await
            .with_context(|| format!("cannot start the peer proxy of {name}"))?;
    }
    if let Some(client_proxy) = &member.client_proxy {
        proxies
            .add_clients(name, client_proxy.port(), member.client.port())
            .await
            .with_context(|| format!("cannot start the client proxy of {name}"))?;
    }
    Ok(())
}
