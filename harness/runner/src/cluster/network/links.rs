//! Injects and heals faults on peer and client links.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use anyhow::{anyhow, bail};
use failpoints::network::{CLIENTS, Effect, How, Imposed, Link, LinkStats, PeerProxies, shapes};

use super::Network;
use crate::cluster::member::Member;

/// An active fault that a step has put on some links.
pub(super) struct LinkFault {
    /// The step's target members. Healing any of them removes the fault.
    subjects: Vec<String>,
    links: BTreeSet<Link>,
    effect: Effect,
    imposed: Option<Imposed>,
    /// The affected links that have no proxy: those between network namespaces or between remote members.
    dropped: BTreeSet<Link>,
    /// The links' traffic counters at the time the fault began.
    before: BTreeMap<Link, LinkStats>,
}

impl Network {
    pub async fn cut(&self, name: &str) -> anyhow::Result<()> {
        if self.host.is_remote() {
            let subjects = [name.to_owned()];
            let links = shapes::between(&subjects, &self.roster.names().await);
            return self
                .break_links(&subjects, links, Effect::Cut(How::Reset))
                .await;
        }
        self.proxies()?.cut(name).await?;
        self.roster.member(name).await?.links.cut = true;
        Ok(())
    }

    pub async fn drop_connections(&self, links: &BTreeSet<Link>) -> anyhow::Result<()> {
        let (direct, proxied): (BTreeSet<_>, BTreeSet<_>) = links
            .iter()
            .cloned()
            .partition(|link| self.host.is_remote() && is_peer_link(link));
        if !direct.is_empty() {
            self.reset_remote_connections(&direct).await?;
        }
        if direct.is_empty() || !proxied.is_empty() {
            self.proxies()?.drop_connections(&proxied).await?;
        }
        Ok(())
    }

    /// Applies a fault to links until one of `subjects` is healed.
    pub(crate) async fn break_links(
        &self,
        subjects: &[String],
        links: BTreeSet<Link>,
        effect: Effect,
    ) -> anyhow::Result<()> {
        let has_direct_links = self.namespaces.is_some() || self.host.is_remote();
        let mut dropped = links.clone();
        dropped.retain(|link| has_direct_links && is_peer_link(link));
        let proxied: BTreeSet<Link> = links.difference(&dropped).cloned().collect();
        let before = match &self.proxies {
            Some(proxies) => proxies.stats(),
            None => BTreeMap::new(),
        };
        if let (Some(namespaces), false) = (&self.namespaces, dropped.is_empty()) {
            namespaces.cut(&dropped).await?;
        }
        let imposed = if proxied.is_empty() {
            None
        } else {
            Some(self.proxies()?.impose(effect, proxied).await?)
        };
        self.broken_links()?.push(LinkFault {
            subjects: subjects.to_vec(),
            links,
            effect,
            imposed,
            dropped,
            before,
        });
        self.mark_cut().await?;
        self.update_remote_links().await?;
        self.verify_remote_isolation(subjects).await
    }

    /// Undoes [`Self::cut`] and [`Self::break_links`] for a member, and describes the effect that they had.
    pub async fn heal_network(&self, name: &str) -> anyhow::Result<String> {
        if let Some(proxies) = &self.proxies {
            proxies.heal(name);
        }
        self.roster.member(name).await?.links.cut = false;
        self.heal_links(|broken| broken.subjects.iter().any(|subject| subject == name))
            .await
    }

    /// Ends the faults that only slow links down. Remote members are left to the healing, which reports its failures.
    pub(crate) async fn heal_slow_links(&self) -> anyhow::Result<()> {
        if !self.host.is_remote() {
            self.heal_links(|broken| matches!(broken.effect, Effect::Slow(_)))
                .await?;
        }
        Ok(())
    }

    async fn heal_links(&self, is_selected: impl Fn(&LinkFault) -> bool) -> anyhow::Result<String> {
        let stats = || match &self.proxies {
            Some(proxies) => proxies.stats(),
            None => BTreeMap::new(),
        };
        let healed: Vec<_> = self
            .broken_links()?
            .extract_if(.., |broken| is_selected(broken))
            .collect();
        let mut details = Vec::new();
        for broken in healed {
            let now = stats();
            for link in &broken.links {
                let of = |stats: &BTreeMap<Link, LinkStats>| stats.get(link).copied();
                let before = of(&broken.before).unwrap_or_default();
                details.extend(of(&now).and_then(|now| outcome_of(link, before, now)));
            }
            if let (Some(proxies), Some(imposed)) = (&self.proxies, broken.imposed) {
                proxies.lift(imposed);
            }
            if let (Some(namespaces), false) = (&self.namespaces, broken.dropped.is_empty()) {
                namespaces.heal(&broken.dropped).await?;
            }
        }
        self.update_remote_links().await?;
        self.mark_cut().await?;
        Ok(details.join("; "))
    }

    /// Fails if two members have served requests while bypassing the proxy on the link between them. With
    /// `needs_dialler`, a connection counts only if the proxy knows which member opened it.
    pub(crate) async fn check_links_are_used(
        &self,
        links: &BTreeSet<Link>,
        needs_dialler: bool,
    ) -> anyhow::Result<()> {
        // Members in namespaces have no other route.
        if !self.has_peer_proxies {
            return Ok(());
        }
        let mut used = self.proxies()?.stats();
        used.retain(|link, stats| is_peer_link(link) && stats.bytes > 0);
        // Followers need not talk to each other, so any traffic of a member shows that it uses the proxies.
        let has_traffic = |member: &String, is_identified: bool| {
            used.keys().any(|link| {
                let ends = [link.from.as_ref(), link.to.as_ref()];
                ends.contains(&Some(member)) && ends.iter().all(Option::is_some) == is_identified
            })
        };
        let served = self
            .roster
            .names_where(|member| member.lifecycle.has_served())
            .await;
        for link in links {
            let ends = || link.from.iter().chain(&link.to);
            if !ends().all(|end| served.contains(end)) {
                continue;
            }
            let Some(member) = ends().find(|end| !has_traffic(end, true)) else {
                continue;
            };
            if !ends().any(|end| has_traffic(end, false)) {
                bail!(
                    "no peer traffic of {member} has passed through the proxies; configure the store to reach its peers at \
                     the URLs in {{initial_cluster}} and {{advertised_peer_url}}"
                );
            }
            if needs_dialler {
                bail!(
                    "the connections of {member} cannot be distinguished from other members', since the store runs outside the \
                     process group of its command; start it directly"
                );
            }
        }
        Ok(())
    }

    /// Whether [`Self::heal_network`] has anything to undo for a member.
    pub(crate) async fn has_link_fault(&self, name: &String) -> bool {
        self.roster.of(name, |member| member.links.cut).await == Some(true)
            || self
                .broken_links()
                .is_ok_and(|broken| broken.iter().any(|fault| fault.subjects.contains(name)))
    }

    /// Whether a link between this member and a peer is cut, in either direction.
    pub(in crate::cluster) async fn has_cut_peer_link(&self, name: &str) -> anyhow::Result<bool> {
        if self.roster.of(name, |member| member.links.cut).await == Some(true) {
            return Ok(true);
        }
        let broken = self.broken_links()?;
        let cuts = broken
            .iter()
            .filter(|fault| matches!(fault.effect, Effect::Cut(_)));
        let mut links = cuts.flat_map(|fault| &fault.links);
        Ok(links.any(|link| {
            is_peer_link(link) && link.from.iter().chain(&link.to).any(|end| end == name)
        }))
    }

    /// Whether a link has a fault, or a member is paused.
    pub(crate) async fn has_unreachable_member(&self) -> anyhow::Result<bool> {
        let is_unreachable =
            |member: &Member| member.is_present() && (member.links.cut || member.paused);
        Ok(!self.roster.names_where(is_unreachable).await.is_empty()
            || !self.broken_links()?.is_empty())
    }

    pub(super) fn proxies(&self) -> anyhow::Result<&Arc<PeerProxies>> {
        self.proxies.as_ref().ok_or_else(|| {
            anyhow!("network faults need proxies: set peer_proxies = true or client_proxies = true in [cluster]")
        })
    }

    fn broken_links(&self) -> anyhow::Result<std::sync::MutexGuard<'_, Vec<LinkFault>>> {
        let broken = self.broken_links.lock();
        broken.map_err(|_| {
            anyhow!("internal error: a thread panicked while it updated the network faults")
        })
    }

    /// The active faults on links that have no proxy, oldest first.
    pub(super) fn direct_link_faults(&self) -> anyhow::Result<Vec<(Link, Effect)>> {
        let broken = self.broken_links()?;
        let faults = broken.iter().flat_map(|fault| {
            fault
                .dropped
                .iter()
                .map(|link| (link.clone(), fault.effect))
        });
        Ok(faults.collect())
    }

    /// Marks the members that can no longer exchange messages with a majority in both directions.
    pub(in crate::cluster) async fn mark_cut(&self) -> anyhow::Result<()> {
        let severed: BTreeSet<Link> = {
            let broken = self.broken_links()?;
            let severed = broken
                .iter()
                .filter(|broken| matches!(broken.effect, Effect::Cut(_)));
            severed.flat_map(|broken| broken.links.clone()).collect()
        };
        let names = self.roster.voters().await;
        let received_from = shapes::receivers(&names, &severed);
        let reversed = severed.iter().map(Link::reversed).collect();
        let received_by = shapes::receivers(&names, &reversed);
        let mut members = self.roster.lock().await;
        for (name, member) in members.iter_mut() {
            let reached = match (received_from.get(name), received_by.get(name)) {
                (Some(received_from), Some(by)) => received_from.intersection(by).count(),
                _ => continue,
            };
            member.links.severed = 2 * reached <= names.len();
        }
        Ok(())
    }

    pub(crate) async fn heal_all_links(&self) -> anyhow::Result<()> {
        if let Some(proxies) = &self.proxies {
            proxies.heal_all();
        }
        if let Some(namespaces) = &self.namespaces {
            namespaces.heal_all().await?;
        }
        self.broken_links()?.clear();
        self.update_remote_links().await?;
        for member in self.roster.lock().await.values_mut() {
            member.links.cut = false;
            member.links.severed = false;
        }
        Ok(())
    }
}

fn is_peer_link(link: &Link) -> bool {
    [&link.from, &link.to]
        .iter()
        .all(|end| end.as_deref() != Some(CLIENTS))
}

/// Describes a fault's effect on a link. Returns `None` if it had none.
fn outcome_of(link: &Link, before: LinkStats, now: LinkStats) -> Option<String> {
    let counts = [
        ("bytes passed", now.bytes - before.bytes),
        ("bytes held", now.held - before.held),
        ("bytes lost", now.lost - before.lost),
        ("bytes slowed", now.slowed - before.slowed),
        ("connections reset", now.reset - before.reset),
        ("dials refused", now.refused - before.refused),
    ];
    let counts: Vec<_> = counts
        .iter()
        .filter(|(_, count)| *count > 0)
        .map(|(what, count)| format!("{count} {what}"))
        .collect();
    (!counts.is_empty()).then(|| format!("{link}: {}", counts.join(", ")))
}
