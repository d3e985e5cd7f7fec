//! Adds, promotes and removes members, and tracks their member IDs.

use std::path::PathBuf;

use anyhow::{anyhow, bail};
use checker::history::{How, MemberInfo, ObservationRecord};

use super::member::{Control, Life};
use super::{Cluster, MEMBERS_DIR, add_proxy, assign_namespace, find, find_mut, new_member};
use crate::cluster::sparse::make_sparse;

impl Cluster {
    /// Stores the member IDs from a member list, and records the membership.
    pub async fn learn_ids(&self, listed: &[checker::history::Member]) -> anyhow::Result<()> {
        {
            let mut members = self.inner.members.lock().await;
            for entry in listed {
                // A remote member may have any name.
                let mut candidates = members.iter_mut();
                let found = candidates.find(|(name, member)| match &member.control {
                    Control::Remote(remote) => {
                        entry.peer_urls.contains(&remote.peer_url) || **name == entry.name
                    }
                    _ => **name == entry.name,
                });
                if let Some((_, member)) = found {
                    member.id = entry.id;
                    member.learner = entry.learner;
                }
            }
        }
        self.record_membership().await
    }

    pub(super) async fn record_membership(&self) -> anyhow::Result<()> {
        let members = self.inner.members.lock().await;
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
        let at = self.inner.recorder.clock().now();
        self.inner
            .recorder
            .observe(ObservationRecord::Membership { at, members })
            .await?;
        Ok(())
    }

    /// Prepares the ports, directory and proxy of a member that is about to join. Returns the peer URL for the
    /// MemberAdd request.
    pub async fn prepare(&self, name: &str, learner: bool) -> anyhow::Result<String> {
        let mut members = self.inner.members.lock().await;
        if members.contains_key(name) {
            bail!("the member name {name} has already been used");
        }
        let mut member = {
            let mut ports = self
                .inner
                .ports
                .lock()
                .map_err(|_| anyhow!("ports are poisoned"))?;
            new_member(&self.inner.options, MEMBERS_DIR, name, &mut ports)?
        };
        // It runs the same program as the current members.
        if let Some(other) = members.values().find(|other| other.is_present()) {
            member.program.clone_from(&other.program);
        }
        member.learner = learner;
        member.existing = true;
        member.life = Life::Down;
        if let Some(proxies) = &self.inner.proxies {
            add_proxy(proxies, name, &member).await?;
        }
        if let Some(namespaces) = &self.inner.namespaces {
            assign_namespace(namespaces, name, &mut member).await?;
        }
        if let Some(disks) = &self.inner.disks {
            disks.mount(name, &member.data_dir()).await?;
        }
        let url = member.peer_url(self.inner.tls.is_some());
        members.insert(name.to_owned(), member);
        Ok(url)
    }

    /// Starts a prepared member after the cluster has accepted it. `listed` is the MemberAdd response.
    /// `unknown_to_some` is true if some members may not know about it yet.
    pub async fn join(
        &self,
        name: &str,
        url: &str,
        listed: &[checker::history::Member],
        unknown_to_some: bool,
    ) -> anyhow::Result<()> {
        {
            let mut members = self.inner.members.lock().await;
            let member = find_mut(&mut members, name)?;
            member.unknown_to_some = unknown_to_some;
            let entries = listed.iter().flat_map(|m| {
                let own = m.peer_urls.iter().any(|peer| peer == url);
                let label = if own { name.to_owned() } else { m.name.clone() };
                m.peer_urls
                    .iter()
                    .map(move |peer| format!("{label}={peer}"))
            });
            member.initial_cluster = entries.collect::<Vec<_>>().join(",");
            member.id = listed
                .iter()
                .find(|m| m.peer_urls.iter().any(|peer| peer == url))
                .map_or(0, |m| m.id);
        }
        self.spawn(name, None).await?;
        self.record_membership().await
    }

    /// Notes that a new member has joined. If it exits after this, the exit is no longer attributed to a failed join.
    pub async fn wait_until_known(&self, name: &str) -> anyhow::Result<()> {
        find_mut(&mut *self.inner.members.lock().await, name)?.unknown_to_some = false;
        Ok(())
    }

    pub async fn forget(&self, name: &str) {
        self.inner.members.lock().await.remove(name);
    }

    pub async fn promoted(&self, name: &str) -> anyhow::Result<()> {
        find_mut(&mut *self.inner.members.lock().await, name)?.learner = false;
        self.record_membership().await
    }

    /// Expects the member to exit from now on, because it is about to be removed.
    pub async fn expect_end(&self, name: &str) -> anyhow::Result<()> {
        let members = self.inner.members.lock().await;
        if let Some(running) = &find(&members, name)?.running {
            running.injected.record(How::Removed, "member_remove");
        }
        Ok(())
    }

    /// The running members whose removal has not been requested.
    pub(crate) async fn staying(&self) -> Vec<String> {
        self.names_where(|member| {
            let running = member.running.as_ref();
            let is_leaving = running.is_some_and(|running| running.injected.expects_removal());
            member.is_present() && member.is_running() && !is_leaving
        })
        .await
    }

    /// Records that a member has left the cluster, and kills it without waiting for its own exit.
    pub async fn removed(&self, name: &str) -> anyhow::Result<()> {
        if self.is_running(name).await {
            self.kill(name).await?;
        }
        let data = self.mark_removed(name).await?;
        // Only saves space, so nothing waits for it.
        drop(tokio::task::spawn_blocking(move || make_sparse(&data)));
        Ok(())
    }

    /// Records the membership without this member, which stops its clients. Returns the member's data directory.
    pub(super) async fn mark_removed(&self, name: &str) -> anyhow::Result<PathBuf> {
        let data = {
            let mut members = self.inner.members.lock().await;
            let member = find_mut(&mut members, name)?;
            member.life = Life::Removed;
            member.data_dir()
        };
        self.inner
            .present
            .send_modify(|present| present.retain(|known| known != name));
        self.record_membership().await?;
        Ok(data)
    }
}
