//! Gives a removed member's name and addresses to a new member, as an operator does who replaces a member on its machine.
//!
//! Only the store sees the old name. In the records the new member has its own name, directory and log, so that nothing
//! that one of them did is attributed to the other.

use std::mem::swap;
use std::time::Duration;

use anyhow::ensure;

use super::member::Member;
use super::roster::lifecycle::State;
use super::{Cluster, find_mut, no_member};

/// etcd derives a new member's ID from its peer URLs and the time in seconds, and rejects the ID of a removed member.
const ID_RESOLUTION: Duration = Duration::from_secs(1);

impl Cluster {
    /// Waits for the removed member `old` to exit, and prepares `new` to join in its place.
    pub(crate) async fn reuse_address(&self, old: &str, new: &str) -> anyhow::Result<String> {
        ensure!(
            self.roster().was_removed(old).await,
            "{old} is still a member: remove it first"
        );
        self.prepare_removed(old, false).await?;
        if self.roster().of(old, |member| member.existing).await == Some(true) {
            tokio::time::sleep(ID_RESOLUTION).await;
        }
        self.await_member(new).await?;

        let mut members = self.roster().lock().await;
        ensure!(
            find_mut(&mut members, new)?.lifecycle.state() == State::Planned,
            "{new} has been added already"
        );
        let mut removed = members.remove(old).ok_or_else(|| no_member(old))?;
        let joining = find_mut(&mut members, new)?;
        swap_addresses(&mut removed, joining);
        joining.store_name.clone_from(&removed.store_name);
        removed.successor = Some(new.to_owned());
        self.network().hand_over(old, new, joining);
        members.insert(old.to_owned(), removed);
        Ok(format!("{new} gets the name and addresses of {old}"))
    }
}

impl Member {
    pub(super) fn was_replaced_as(&self, id: u64) -> bool {
        self.successor.is_some() && self.id == id
    }
}

/// The removed member gets ports on which nothing listens, so that no request for it reaches the new member.
fn swap_addresses(removed: &mut Member, joining: &mut Member) {
    swap(&mut removed.client, &mut joining.client);
    swap(&mut removed.peer, &mut joining.peer);
    swap(&mut removed.proxy, &mut joining.proxy);
    swap(&mut removed.client_proxy, &mut joining.client_proxy);
    for (old, new) in removed.listeners.iter_mut().zip(&mut joining.listeners) {
        old.swap_ports(new);
    }
}
