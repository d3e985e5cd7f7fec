//! Completes the addition of a member as an operator would.
//!
//! If a MemberAdd has an unknown outcome, the cluster may now need the new member for its quorum, and then responds to no
//! retry. So the members' own lists are consulted too. A new member that has no WAL yet exits if no peer gives it a list
//! that equals its `--initial-cluster` (etcd #14174). If the plan explains that, it is started again.

use std::time::Duration;

use anyhow::bail;
use api::errors::messages;
use checker::history::{ClusterRequest, Member, Outcome, Purpose, Request, Response};
use client::connect::HttpClient;
use serde::Deserialize;

use super::step_requests::RetryTimer;
use super::{Admin, POLL};
use crate::cluster::MemberEnded;

/// The delay before a member whose join failed is started again.
const JOIN_PAUSE: Duration = Duration::from_millis(500);

/// An element of `/members` on etcd's peer port.
#[derive(Deserialize)]
struct PeerEntry {
    id: u64,
    #[serde(default)]
    name: String,
    #[serde(rename = "peerURLs")]
    peer_urls: Vec<String>,
}

impl Admin {
    /// Adds a member with this peer URL, and returns a member list that includes it.
    pub(crate) async fn add_member(
        &self,
        url: &str,
        learner: bool,
        limit: Duration,
    ) -> anyhow::Result<Vec<Member>> {
        let request = Request::Cluster(ClusterRequest::Add {
            peer_urls: vec![url.to_owned()],
            learner,
        });
        // etcd derives the ID from the URL and the time, so a retry within the same second has the same ID.
        let is_taken = |code, message: &str| {
            messages::is_peer_url_taken(message) || api::errors::is_member_exists(code, message)
        };
        let is_listed = || async { Ok(self.find_list_with(url).await?.is_some()) };
        let added = self.retry(Purpose::Nemesis, request, limit, None, is_taken, is_listed);
        match added.await? {
            Some(Response::Cluster { members, .. }) => return Ok(members),
            Some(other) => bail!("unexpected response to a membership request: {other:?}"),
            None => {}
        }
        let mut timer = RetryTimer::start(limit);
        while !self.is_overdue(&mut timer).await? {
            if let Some(members) = self.find_list_with(url).await? {
                return Ok(members);
            }
            tokio::time::sleep(POLL).await;
        }
        bail!("its peer URL is taken, but no member lists it")
    }

    /// Starts a member again if its join has failed, with its peers' current member list.
    pub(crate) async fn retry_failed_join(&self, member: &str) -> anyhow::Result<()> {
        if !self.has_failed_join(member).await {
            return Ok(());
        }
        tokio::time::sleep(JOIN_PAUSE).await;
        let url = self.cluster.roster().peer_url(member).await;
        if let Some(members) = self.find_list_with(&url).await? {
            self.cluster.roster().set_peers(member, &members).await?;
        }
        // Another step may have stopped or started it meanwhile.
        if self.has_failed_join(member).await {
            self.cluster.ensure_started(member, None).await?;
        }
        Ok(())
    }

    async fn has_failed_join(&self, member: &str) -> bool {
        self.cluster
            .roster()
            .joining()
            .await
            .iter()
            .any(|name| name == member)
            && matches!(
                self.cluster.host().unexpected_end(member).await,
                Some(MemberEnded::Unheard { .. })
            )
    }

    /// The list of the first voter that has applied the addition of this peer URL.
    async fn find_list_with(&self, url: &str) -> anyhow::Result<Option<Vec<Member>>> {
        for voter in self.cluster.roster().serving().await {
            let members = self.read_local_list(&voter).await?;
            let listed = members
                .iter()
                .find(|member| member.peer_urls.iter().any(|listed| listed == url));
            // A voter that lags may still list a removed member at this URL.
            if let Some(listed) = listed
                && !self.cluster.roster().is_replaced(listed.id).await
            {
                return Ok(Some(members));
            }
        }
        Ok(None)
    }

    /// A member's own list, which is empty if it does not respond.
    async fn read_local_list(&self, member: &str) -> anyhow::Result<Vec<Member>> {
        // Without a quorum, etcd accepts no login, and after a restart it serves only its peer port.
        if let Some(endpoint) = self.cluster.roster().peer_endpoint(member).await
            && let Some(page) = HttpClient::new(&endpoint)?.get("/members").await
            && let Ok(entries) = serde_json::from_str::<Vec<PeerEntry>>(&page.body)
        {
            let members = entries.into_iter().map(|entry| Member {
                id: entry.id,
                name: entry.name,
                peer_urls: entry.peer_urls,
                ..Member::default()
            });
            return Ok(members.collect());
        }
        let list = Request::Cluster(ClusterRequest::List {
            linearizable: false,
        });
        Ok(match self.ask(Purpose::Watchdog, 0, member, list).await? {
            Outcome::Ok {
                response: Response::Cluster { members, .. },
            } => members,
            _ => Vec::new(),
        })
    }
}
