//! Adds, promotes and removes members, and tracks their member IDs.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{anyhow, bail};
use checker::history::{How, MemberInfo, ObservationRecord};
use tokio::sync::OwnedRwLockReadGuard;
use tokio::time::timeout;

use super::addresses::Owner;
use super::lifecycle::{Lifecycle, State};
use super::member::{Control, Life, Lineage, Member};
use super::{Cluster, MEMBERS_DIR, add_proxy, assign_namespace, find, find_mut, new_member};
use crate::cluster::sparse::make_sparse;

/// How long a removal waits for the polls in flight. A member that is paused or cut off does not respond to them.
const POLL_DRAIN_LIMIT: Duration = Duration::from_millis(300);

/// The data directory of a removed member.
pub(super) struct RemovedData {
    dir: PathBuf,
    lock: Arc<tokio::sync::Mutex<()>>,
}

impl RemovedData {
    /// Makes the files sparse in the background, since that only saves space.
    pub(super) async fn make_sparse(self) {
        let guard = self.lock.lock_owned().await;
        drop(tokio::task::spawn_blocking(move || {
            (make_sparse(&self.dir), drop(guard))
        }));
    }
}

impl Cluster {
    /// Stores the member IDs from a member list, and records the membership.
    pub async fn learn_ids(&self, listed: &[checker::history::Member]) -> anyhow::Result<()> {
        {
            let mut members = self.inner.members.lock().await;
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
                        let peer_url = member.peer_url(self.inner.tls.is_some());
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
        self.await_member(name).await?;
        let url = {
            let mut members = self.inner.members.lock().await;
            // It runs the same program as the current members.
            let program = members
                .values()
                .find(|other| other.is_present())
                .map(|other| other.program.clone());
            // It joins the restored cluster, if there is one.
            let is_restored = members
                .values()
                .filter(|other| other.is_present())
                .all(Member::is_restored);
            let member = find_mut(&mut members, name)?;
            let now = self.inner.recorder.clock().now();
            member.lifecycle.request_addition(name, now)?;
            if is_restored {
                member.lineage = Lineage::Restored;
            }
            if let Some(program) = program
                && !member.is_swapped
            {
                member.program = program;
            }
            member.learner = learner;
            member.peer_url(self.inner.tls.is_some())
        };
        self.mark_cut().await?;
        Ok(url)
    }

    /// Creates the ports, directory and proxy of a member that will be added later, unless it exists.
    pub(crate) async fn await_member(&self, name: &str) -> anyhow::Result<()> {
        let mut members = self.inner.members.lock().await;
        if members.contains_key(name) {
            return Ok(());
        }
        let mut member = {
            let mut ports = self
                .inner
                .ports
                .lock()
                .map_err(|_| anyhow!("ports are poisoned"))?;
            new_member(&self.inner.options, MEMBERS_DIR, name, &mut ports)?
        };
        member.existing = true;
        member.lifecycle = Lifecycle::new(State::Planned);
        if let Some(proxies) = &self.inner.proxies {
            add_proxy(proxies, name, &member).await?;
        }
        if let Some(namespaces) = &self.inner.namespaces {
            assign_namespace(namespaces, name, &mut member).await?;
        }
        if let Some(disks) = &self.inner.disks {
            disks.mount(name, &member.data_dir()).await?;
        }
        self.set_owner(name, &member, &Owner::NeverStarted);
        members.insert(name.to_owned(), member);
        Ok(())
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
        let has_link_fault = self.has_link_fault(&name.to_owned()).await;
        self.set_peers(name, listed).await?;
        {
            let mut members = self.inner.members.lock().await;
            let member = find_mut(&mut members, name)?;
            member
                .lifecycle
                .confirm_addition(unknown_to_some || has_link_fault);
            member.id = listed
                .iter()
                .find(|m| m.peer_urls.iter().any(|peer| peer == url))
                .map_or(0, |m| m.id);
        }
        self.spawn(name, None).await?;
        self.record_membership().await
    }

    /// Sets the `--initial-cluster` of a joining member, which must equal its peers' member list.
    pub(crate) async fn set_peers(
        &self,
        name: &str,
        listed: &[checker::history::Member],
    ) -> anyhow::Result<()> {
        let mut members = self.inner.members.lock().await;
        let mut entries = Vec::new();
        for peer in listed {
            // The list has no name for a member that has never served.
            let own = members.values().find(|member| {
                let url = member.peer_url(self.inner.tls.is_some());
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
        let mut members = self.inner.members.lock().await;
        find_mut(&mut members, name)?.lifecycle.finish_join();
        Ok(())
    }

    pub async fn forget(&self, name: &str) {
        self.inner.members.lock().await.remove(name);
    }

    pub async fn promoted(&self, name: &str) -> anyhow::Result<()> {
        find_mut(&mut *self.inner.members.lock().await, name)?.learner = false;
        self.record_membership().await
    }

    /// Expects the member to exit from now on, because it is about to be removed. Stops the harness's polls of the member,
    /// and waits briefly for those in flight.
    pub async fn expect_end(&self, name: &str) -> anyhow::Result<()> {
        let members = self.inner.members.lock().await;
        let Some(running) = &find(&members, name)?.running else {
            return Ok(());
        };
        running.injected.record(How::Removed, "member_remove");
        let polls = running.polls.clone();
        drop(members);
        let _ = timeout(POLL_DRAIN_LIMIT, polls.write()).await;
        Ok(())
    }

    /// Returns a guard to hold while polling the member's Status or health. `None` if the member is not running, or its
    /// removal has been requested: such a request can crash an etcd member that has applied its own removal (PR 22188).
    pub(crate) async fn begin_poll(&self, name: &str) -> Option<OwnedRwLockReadGuard<()>> {
        let members = self.inner.members.lock().await;
        let member = members.get(name)?;
        let running = member.running.as_ref()?;
        if !member.is_present() || !member.is_running() || running.injected.expects_removal() {
            return None;
        }
        running.polls.clone().try_read_owned().ok()
    }

    /// Sets whether processes of the member that start from now on may find that it has been removed.
    pub(crate) async fn set_leaving(&self, name: &str, is_leaving: bool) -> anyhow::Result<()> {
        let mut members = self.inner.members.lock().await;
        let member = find_mut(&mut members, name)?;
        member.lifecycle.set_leaving(is_leaving);
        Ok(())
    }

    /// Undoes [`Self::set_leaving`] and [`Self::expect_end`], after the cluster has rejected the removal.
    pub(crate) async fn cancel_removal(&self, name: &str) -> anyhow::Result<()> {
        let mut members = self.inner.members.lock().await;
        let member = find_mut(&mut members, name)?;
        member.lifecycle.set_leaving(false);
        if let Some(running) = &member.running {
            running.injected.forget(How::Removed);
        }
        Ok(())
    }

    /// Records that a member has left the cluster, and kills it without waiting for its own exit.
    pub async fn removed(&self, name: &str) -> anyhow::Result<()> {
        if self.is_running(name).await {
            self.kill(name).await?;
        }
        self.stop_clients(name);
        self.mark_removed(name).await?.make_sparse().await;
        Ok(())
    }

    pub(crate) async fn was_removed(&self, name: &str) -> bool {
        self.of(name, |member| member.life() == Life::Removed).await == Some(true)
    }

    /// Waits until a removed member has exited and its files are no longer being changed. With `readmit`, it then counts as
    /// a member again.
    pub(crate) async fn prepare_removed(&self, name: &str, readmit: bool) -> anyhow::Result<()> {
        if let Some(successor) = self
            .of(name, |member| member.successor.clone())
            .await
            .flatten()
        {
            bail!("{successor} has taken the name and addresses of {name}");
        }
        self.wait_for_removals().await?;
        if let Some(lock) = self.of(name, |member| member.sparse_lock.clone()).await {
            drop(lock.lock().await);
        }
        if readmit {
            let mut members = self.inner.members.lock().await;
            let member = find_mut(&mut members, name)?;
            member.lifecycle.readmit();
            // Its removal explains no later exit.
            member.running = None;
            drop(members);
            self.record_membership().await?;
        }
        Ok(())
    }

    /// The value of `--initial-cluster` that lists the current members.
    pub(super) fn initial_cluster(&self, members: &BTreeMap<String, Member>) -> String {
        let present = members.values().filter(|member| member.is_present());
        let peers = present.map(|member| {
            let url = member.peer_url(self.inner.tls.is_some());
            format!("{}={url}", member.store_name)
        });
        Vec::from_iter(peers).join(",")
    }

    /// Records the membership without this member. Returns the member's data directory.
    pub(super) async fn mark_removed(&self, name: &str) -> anyhow::Result<RemovedData> {
        let data = {
            let mut members = self.inner.members.lock().await;
            let member = find_mut(&mut members, name)?;
            member.lifecycle.remove();
            RemovedData {
                dir: member.data_dir(),
                lock: member.sparse_lock.clone(),
            }
        };
        self.record_membership().await?;
        Ok(data)
    }

    pub(super) fn stop_clients(&self, name: &str) {
        let present = &self.inner.present;
        present.send_modify(|present| present.retain(|known| known != name));
    }
}
