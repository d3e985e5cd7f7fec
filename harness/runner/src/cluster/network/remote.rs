//! Faults on the links between remote members, which the commands in the store file apply.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use anyhow::bail;
use checker::history::{RangeRequest, Request};
use client::rpc::Session;
use deploy::{LinkFault, LinkFaults};
use failpoints::network::{Effect, How as CutHow, Link};

use super::Network;
use crate::cluster::environment::POLL;

/// An isolated member must stop serving reads within this time. Each read waits for [`READ_LIMIT`].
const ISOLATION_LIMIT: Duration = Duration::from_secs(3);
const READ_LIMIT: Duration = Duration::from_millis(300);

impl Network {
    /// The faults that the plan currently requires on links between remote members. A partition overrides a slow link.
    fn remote_link_faults(&self) -> anyhow::Result<LinkFaults> {
        let mut faults = LinkFaults::new();
        for (link, effect) in self.direct_link_faults()? {
            let Some((from, to)) = link.from.zip(link.to) else {
                continue;
            };
            match effect {
                Effect::Slow(slow) => {
                    faults.entry((from, to)).or_insert(LinkFault::Slow(slow));
                }
                Effect::Cut(how) => {
                    // A reset affects both directions.
                    if how == CutHow::Reset {
                        faults.insert((to.clone(), from.clone()), LinkFault::Partition);
                    }
                    faults.insert((from, to), LinkFault::Partition);
                }
            }
        }
        Ok(faults)
    }

    /// Runs the commands that bring the links between remote members into the state that the plan requires.
    pub(super) async fn update_remote_links(&self) -> anyhow::Result<()> {
        match self.host.site() {
            Ok(site) => site.set_link_faults(|| self.remote_link_faults()).await,
            Err(_) => Ok(()),
        }
    }

    pub(super) async fn reset_remote_connections(
        &self,
        links: &BTreeSet<Link>,
    ) -> anyhow::Result<()> {
        let ends = links
            .iter()
            .filter_map(|link| link.from.clone().zip(link.to.clone()));
        self.host.site()?.reset_connections(&ends.collect()).await
    }

    /// Fails if one of these members keeps serving linearizable reads although it can reach no peer. The `probe`
    /// command alone would accept a firewall rule that spares established connections.
    pub(super) async fn verify_remote_isolation(&self, members: &[String]) -> anyhow::Result<()> {
        let names = self.roster.names().await;
        if !self.host.is_remote() || names.len() < 2 {
            return Ok(());
        }
        let is_isolated = |member: &String| {
            let faults = self.remote_link_faults().unwrap_or_default();
            let mut peers = names.iter().filter(|peer| *peer != member);
            peers.all(|peer| {
                faults.get(&(member.clone(), peer.clone())) == Some(&LinkFault::Partition)
            })
        };
        let read = Request::Range(RangeRequest {
            key: "gauntlet/ready".into(),
            ..RangeRequest::default()
        });
        for member in members {
            let mut session = Session::new(&self.roster.endpoint(member).await?)?;
            let start = Instant::now();
            while is_isolated(member) && session.call(&read, READ_LIMIT).await.response().is_some()
            {
                if start.elapsed() > ISOLATION_LIMIT {
                    bail!(
                        "{member} still serves linearizable reads after it was isolated: the `partition` command must also block established connections"
                    );
                }
                tokio::time::sleep(POLL).await;
            }
        }
        Ok(())
    }
}
