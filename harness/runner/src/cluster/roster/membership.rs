//! Tracks member IDs and roles, and records the membership.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use checker::history::{MemberInfo, ObservationRecord};

use super::Roster;
use crate::cluster::find_mut;
use crate::cluster::member::{Control, Life, Member};
use crate::cluster::sparse::make_sparse;

/// The data directory of a removed member.
pub(in crate::cluster) struct RemovedData {
    dir: PathBuf,
    lock: Arc<tokio::sync::Mutex<()>>,
}

impl RemovedData {
    /// Makes the files sparse in the background, since that only saves space.
    pub(in crate::cluster) async fn make_sparse(self) {
        let guard = self.lock.lock_owned().await;
        drop(tokio::task::spawn_blocking(move || {
            (make_sparse(&self.dir), drop(guard))
        }));
    }
}

impl Roster {
    /// Stores the member IDs from a member list, and records the membership.
    pub(crate) async fn learn_ids(
        &self,
        listed: &[checker::history::Member],
    ) -> anyhow::Result<()> {
        {
            let mut members = self.members.lock().await;
            for entry in listed {
                // A list may still have a removed member, under the name that its successor has now.
                if members
                    .values()
                    .any(|member| member.was_replaced_as(entry.id))
                {
                    continue;
                }
                // A remote member may have any name.
                let mut candidates = members.iter_mut();
                let found = candidates.find(|(name, member)| match &member.control {
                    Control::Remote(remote) => {
                        entry.peer_urls.contains(&remote.peer_url) || **name == entry.name
                    }
                    // Before 3.6, a restored member has no name until it has started.
                    Control::Local if entry.name.is_empty() => {
                        let peer_url = member.peer_url(self.tls.is_some());
                        member.is_present() && entry.peer_urls.contains(&peer_url)
                    }
                    _ => member.store_name == entry.name && member.successor.is_none(),
                });
                if let Some((_, member)) = found {
                    member.id = entry.id;
                    member.learner = entry.learner;
                }
            }
        }
        self.record_membership().await
    }

    pub(in crate::cluster) async fn record_membership(&self) -> anyhow::Result<()> {
        let members = self.members.lock().await;
        let members = members
            .iter()
            .filter(|(_, m)| m.is_present())
            .map(|(name, m)| MemberInfo {
                name: name.clone(),
                id: m.id,
                learner: m.learner,
                version: m.program.version.clone(),
            })
            .collect();
        let at = self.recorder.clock().now();
        self.recorder
            .observe(ObservationRecord::Membership { at, members })
            .await?;
        Ok(())
    }

    /// Sets the `--initial-cluster` of a joining member, which must equal its peers' member list.
    pub(crate) async fn set_peers(
        &self,
        name: &str,
        listed: &[checker::history::Member],
    ) -> anyhow::Result<()> {
        let mut members = self.members.lock().await;
        let mut entries = Vec::new();
        for peer in listed {
            // The list has no name for a member that has never served.
            let own = members.values().find(|member| {
                let url = member.peer_url(self.tls.is_some());
                peer.peer_urls.contains(&url)
            });
            let label = own.map_or(&peer.name, |member| &member.store_name);
            entries.extend(peer.peer_urls.iter().map(|url| format!("{label}={url}")));
        }
        find_mut(&mut members, name)?.initial_cluster = entries.join(",");
        Ok(())
    }

    /// Notes that a new member has joined. If it exits after this, the exit is no longer attributed to a failed join.
    pub async fn wait_until_known(&self, name: &str) -> anyhow::Result<()> {
        let mut members = self.members.lock().await;
        find_mut(&mut members, name)?.lifecycle.finish_join();
        Ok(())
    }

    pub async fn forget(&self, name: &str) {
        self.members.lock().await.remove(name);
    }

    pub async fn promoted(&self, name: &str) -> anyhow::Result<()> {
        self.member(name).await?.learner = false;
        self.record_membership().await
    }

    /// Sets whether processes of the member that start from now on may find that it has been removed.
    pub(crate) async fn set_leaving(&self, name: &str, is_leaving: bool) -> anyhow::Result<()> {
        let member = &mut *self.member(name).await?;
        member.lifecycle.set_leaving(is_leaving);
        Ok(())
    }

    pub(crate) async fn was_removed(&self, name: &str) -> bool {
        self.of(name, |member| member.life() == Life::Removed).await == Some(true)
    }

    /// The value of `--initial-cluster` that lists the current members.
    pub(in crate::cluster) fn initial_cluster(&self, members: &BTreeMap<String, Member>) -> String {
        let present = members.values().filter(|member| member.is_present());
        let peers = present.map(|member| {
            let url = member.peer_url(self.tls.is_some());
            format!("{}={url}", member.store_name)
        });
        Vec::from_iter(peers).join(",")
    }

    /// Records the membership without this member. Returns the member's data directory.
    pub(in crate::cluster) async fn mark_removed(&self, name: &str) -> anyhow::Result<RemovedData> {
        let data = {
            let member = &mut *self.member(name).await?;
            member.lifecycle.remove();
            RemovedData {
                dir: member.data_dir(),
                lock: member.sparse_lock.clone(),
            }
        };
        self.record_membership().await?;
        Ok(data)
    }

    pub(in crate::cluster) fn stop_clients(&self, name: &str) {
        let present = &self.present;
        present.send_modify(|present| present.retain(|known| known != name));
    }

    /// Whether this is the ID of a removed member whose addresses another member has.
    pub(crate) async fn is_replaced(&self, id: u64) -> bool {
        let members = self.members.lock().await;
        members.values().any(|member| member.was_replaced_as(id))
    }
}
