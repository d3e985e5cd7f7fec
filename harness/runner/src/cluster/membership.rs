//! Adds and removes members.

use anyhow::{anyhow, bail};

use super::host::addresses::Owner;
use super::member::{Lineage, Member};
use super::roster::lifecycle::{Lifecycle, State};
use super::{Cluster, MEMBERS_DIR, find_mut, new_member};

impl Cluster {
    /// Prepares the ports, directory and proxy of a member that is about to join. Returns the peer URL for the
    /// MemberAdd request.
    pub async fn prepare(&self, name: &str, learner: bool) -> anyhow::Result<String> {
        self.await_member(name).await?;
        let url = {
            let mut members = self.roster().lock().await;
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
            member.peer_url(self.inner.roster.tls().is_some())
        };
        self.network().mark_cut().await?;
        Ok(url)
    }

    /// Creates the ports, directory and proxy of a member that will be added later, unless it exists.
    pub(crate) async fn await_member(&self, name: &str) -> anyhow::Result<()> {
        let mut members = self.roster().lock().await;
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
        self.network().add(name, &mut member).await?;
        self.storage().add(name, &member).await?;
        self.host().set_owner(name, &member, &Owner::NeverStarted);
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
        let has_link_fault = self.network().has_link_fault(&name.to_owned()).await;
        self.roster().set_peers(name, listed).await?;
        {
            let member = &mut *self.roster().member(name).await?;
            member
                .lifecycle
                .confirm_addition(unknown_to_some || has_link_fault);
            member.id = listed
                .iter()
                .find(|m| m.peer_urls.iter().any(|peer| peer == url))
                .map_or(0, |m| m.id);
        }
        self.spawn(name, None).await?;
        self.roster().record_membership().await
    }

    /// Records that a member has left the cluster, and kills it without waiting for its own exit.
    pub async fn removed(&self, name: &str) -> anyhow::Result<()> {
        if self.roster().is_running(name).await {
            self.kill(name).await?;
        }
        self.roster().stop_clients(name);
        self.roster().mark_removed(name).await?.make_sparse().await;
        Ok(())
    }

    /// Waits until a removed member has exited and its files are no longer being changed. With `readmit`, it then counts as
    /// a member again.
    pub(crate) async fn prepare_removed(&self, name: &str, readmit: bool) -> anyhow::Result<()> {
        if let Some(successor) = self
            .roster()
            .of(name, |member| member.successor.clone())
            .await
            .flatten()
        {
            bail!("{successor} has taken the name and addresses of {name}");
        }
        self.wait_for_removals().await?;
        if let Some(lock) = self
            .roster()
            .of(name, |member| member.sparse_lock.clone())
            .await
        {
            drop(lock.lock().await);
        }
        if readmit {
            let mut members = self.roster().lock().await;
            let member = find_mut(&mut members, name)?;
            member.lifecycle.readmit();
            // Its removal explains no later exit.
            member.running = None;
            drop(members);
            self.roster().record_membership().await?;
        }
        Ok(())
    }
}
