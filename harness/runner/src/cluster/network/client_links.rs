//! Faults on the links between clients and members. Each is healed when its guard is dropped.

use std::collections::BTreeSet;
use std::sync::{Arc, Weak};

use failpoints::network::{CLIENTS, Effect, How, Imposed, Link, LinkStats, PeerProxies, shapes};
use tokio::net::TcpStream;

use super::Network;

/// A fault on client links, which lasts until this is dropped.
pub(crate) struct ClientLinkFault {
    proxies: Weak<PeerProxies>,
    imposed: Option<Imposed>,
}

impl Drop for ClientLinkFault {
    fn drop(&mut self) {
        if let (Some(proxies), Some(imposed)) = (self.proxies.upgrade(), self.imposed.take()) {
            proxies.lift(imposed);
        }
    }
}

impl Network {
    /// Cuts the links between these members and their clients, in both directions.
    pub(crate) fn cut_clients(
        &self,
        members: &[String],
        how: How,
    ) -> anyhow::Result<ClientLinkFault> {
        self.cut_client_links(shapes::between(members, &[CLIENTS]), how)
    }

    /// Discards everything that a member sends to its clients. Their requests still reach it.
    pub(crate) fn discard_responses(&self, member: &str) -> anyhow::Result<ClientLinkFault> {
        self.cut_client_links([Link::new(member, CLIENTS)].into(), How::Lossy)
    }

    fn cut_client_links(&self, links: BTreeSet<Link>, how: How) -> anyhow::Result<ClientLinkFault> {
        let proxies = self.proxies()?;
        Ok(ClientLinkFault {
            imposed: Some(proxies.impose_now(Effect::Cut(how), links)?),
            proxies: Arc::downgrade(proxies),
        })
    }

    /// Resets a member's client connections, and returns their number.
    pub(crate) async fn reset_clients(&self, member: &str) -> anyhow::Result<u64> {
        let link = Link::new(CLIENTS, member);
        let resets = || self.sum_link_stats(|other| *other == link, |stats| stats.reset);
        let before = resets();
        self.drop_connections(&[link.clone()].into()).await?;
        Ok(resets() - before)
    }

    fn sum_link_stats(
        &self,
        selects: impl Fn(&Link) -> bool,
        counter: impl Fn(&LinkStats) -> u64,
    ) -> u64 {
        let stats = self.proxies().map(|proxies| proxies.stats());
        let stats = stats.unwrap_or_default();
        let selected = stats.iter().filter(|(link, _)| selects(link));
        selected.map(|(_, stats)| counter(stats)).sum()
    }

    /// Relays a client connection to a member as its client proxy does, until the connection closes.
    pub async fn relay_client(&self, member: &str, client: TcpStream) -> anyhow::Result<()> {
        let port = self.roster.member(member).await?.client.port();
        self.proxies()?.relay_client(member, port, client).await;
        Ok(())
    }
}
