//! Removes the leases and lists that clients have abandoned, so that the store does not grow in a long run.

use std::collections::HashSet;
use std::sync::{MutexGuard, PoisonError};

use checker::history::{DeleteRequest, Outcome, Purpose, Request, Response};
use scenarios::plan::Plan;
use scenarios::stores::{Feature, lacks};

use super::Shared;
use crate::workload::admin::Admin;

/// How many of the clients' leases may live on from earlier segments. Each election restarts all TTLs, so leases may
/// otherwise never expire.
const OLD_LEASES_MAX: usize = 200;

pub(crate) struct Cleanup {
    clients: Shared,
    /// The number of tracked leases that were requested before the previous cleanup.
    old_leases: usize,
}

impl Cleanup {
    pub(crate) fn new(clients: Shared) -> Self {
        Self {
            clients,
            old_leases: 0,
        }
    }

    /// Runs after a boundary, while clients send requests.
    pub(crate) async fn run(&mut self, admin: &Admin, plan: &Plan) -> anyhow::Result<()> {
        if let Some(member) = admin.cluster().roster().serving().await.first() {
            self.revoke_leases(admin, plan, member).await?;
            self.delete_lists(admin, member).await?;
        }
        Ok(())
    }

    /// Forgets the old leases that are gone. Of the others, keeps the oldest and revokes the rest.
    async fn revoke_leases(
        &mut self,
        admin: &Admin,
        plan: &Plan,
        member: &str,
    ) -> anyhow::Result<()> {
        let mut old = self.leases()[..self.old_leases].to_vec();
        let can_revoke = !lacks(plan, Feature::AtomicExpiry);
        if old.len() > OLD_LEASES_MAX && can_revoke && !lacks(plan, Feature::LeaseList) {
            let listed = admin
                .ask(Purpose::WindDown, 0, member, Request::LeaseList)
                .await?;
            let Some(Response::Leases { leases, .. }) = listed.response() else {
                return Ok(());
            };
            let alive: HashSet<_> = leases.iter().collect();
            old.retain(|id| alive.contains(&format!("{id:x}")));
        }
        let excess = old.split_off(old.len().min(OLD_LEASES_MAX));
        if can_revoke {
            old.extend(revoke(admin, member, &excess).await?);
        }
        self.old_leases = {
            let mut leases = self.leases();
            leases.splice(..self.old_leases, old);
            leases.len()
        };
        Ok(())
    }

    async fn delete_lists(&self, admin: &Admin, member: &str) -> anyhow::Result<()> {
        for key in self.clients.lists.take_abandoned() {
            let delete = Request::Delete(DeleteRequest {
                key,
                ..DeleteRequest::default()
            });
            let outcome = admin.ask(Purpose::WindDown, 0, member, delete).await?;
            if outcome.response().is_none() {
                break;
            }
        }
        Ok(())
    }

    fn leases(&self) -> MutexGuard<'_, Vec<i64>> {
        self.clients
            .leases
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}

/// Revokes leases until a request fails, and returns the leases that may remain.
async fn revoke<'a>(admin: &Admin, member: &str, leases: &'a [i64]) -> anyhow::Result<&'a [i64]> {
    for (index, &id) in leases.iter().enumerate() {
        let outcome = admin
            .ask(Purpose::WindDown, 0, member, Request::LeaseRevoke { id })
            .await?;
        if let Outcome::Error { code, message, .. } = outcome
            && !api::errors::is_lease_not_found(code, &message)
        {
            return Ok(&leases[index..]);
        }
    }
    Ok(&[])
}
