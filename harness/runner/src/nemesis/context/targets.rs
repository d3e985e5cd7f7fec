//! Resolves the target of a step to members.

use std::collections::{HashMap, HashSet};
use std::sync::Arc;

use anyhow::{anyhow, bail};
use checker::history::action_traits::{Selects, TargetState, Touches};
use scenarios::plan::{Action, Target};
use tokio::sync::Mutex;

use crate::nemesis::STEP_LIMIT;
use crate::workload::admin::Admin;

#[derive(Clone, Default)]
pub(in crate::nemesis) struct Targets {
    /// The members that steps have named with `as`.
    bound: Arc<Mutex<HashMap<String, String>>>,
    /// The members that steps have chosen by role since the last `heal`.
    chosen: Arc<Mutex<HashSet<String>>>,
}

impl Targets {
    pub(in crate::nemesis) async fn forget_chosen(&self) {
        self.chosen.lock().await.clear();
    }

    pub(in crate::nemesis) async fn resolve(
        &self,
        admin: &Admin,
        target: &Target,
    ) -> anyhow::Result<Vec<String>> {
        let all_but = async |excluded: &str| {
            let names = admin.cluster().roster().established().await;
            names
                .into_iter()
                .filter(|name| name != excluded)
                .collect::<Vec<_>>()
        };
        let bound = async |name: &str| {
            let bound = self.bound.lock().await;
            bound.get(name).cloned().ok_or_else(|| {
                anyhow!(
                    "unknown target {name:?}: no earlier step named a member with `as = {name:?}`"
                )
            })
        };
        Ok(match target {
            Target::Member(name) | Target::Service(name) => vec![name.clone()],
            Target::AllBut(name) => all_but(name).await,
            Target::All => admin.cluster().roster().established().await,
            Target::Bound(name) => vec![bound(name).await?],
            Target::AllButBound(name) => all_but(&bound(name).await?).await,
            Target::Leader(name) => {
                let leader = admin.running_leader_or_last(STEP_LIMIT).await?;
                self.bound.lock().await.insert(name.clone(), leader.clone());
                self.chosen.lock().await.insert(leader.clone());
                vec![leader]
            }
            Target::Follower(name) => {
                let leader = admin.leader_or_last(STEP_LIMIT).await?;
                let established = admin.cluster().roster().established().await;
                let mut voters = admin.cluster().roster().voters().await;
                voters.retain(|voter| established.contains(voter));
                let at = voters.iter().position(|voter| *voter == leader);
                let after = at.map_or(0, |at| at + 1);
                let others: Vec<_> = voters
                    .iter()
                    .cycle()
                    .skip(after)
                    .take(voters.len())
                    .filter(|voter| **voter != leader)
                    .collect();
                let (_, down) = admin.cluster().host().broken().await;
                let mut bound = self.bound.lock().await;
                let mut chosen = self.chosen.lock().await;
                // Prefer a running follower that no earlier step has chosen, since it may have a fault or be needed undisturbed.
                let follower = others.iter().min_by_key(|voter| {
                    let is_named = bound.values().any(|named| named == **voter);
                    (down.contains(**voter), chosen.contains(**voter), is_named)
                });
                let follower = (*follower.unwrap_or(&&leader)).clone();
                chosen.insert(follower.clone());
                bound.insert(name.clone(), follower.clone());
                vec![follower]
            }
        })
    }

    /// Resolves a target to a single member: the first in name order if it selects several.
    pub(in crate::nemesis) async fn resolve_one(
        &self,
        admin: &Admin,
        target: &Target,
    ) -> anyhow::Result<String> {
        let found = self.resolve(admin, target).await?;
        found
            .into_iter()
            .next()
            .ok_or_else(|| anyhow!("the step's `target` matches no member"))
    }
}

/// Fails if a step's target selects no member on which it can act.
pub(in crate::nemesis) async fn check_targets(
    admin: &Admin,
    action: &Action,
    targets: &[String],
) -> anyhow::Result<()> {
    if action.target().is_none() {
        return Ok(());
    }
    let undoes_a_fault = matches!(action, Action::HealNetwork { .. } | Action::DiskHeal { .. });
    let mut members = admin.cluster().roster().names().await;
    members.extend(admin.cluster().host().services());
    for target in targets {
        let cluster = admin.cluster();
        let is_allowed = if cluster.roster().was_removed(target).await {
            let traits = action.traits();
            let needs_process = traits.touches(Touches::Links) && !undoes_a_fault
                || matches!(traits.target, TargetState::Running | TargetState::Serving);
            if needs_process && !cluster.roster().is_running(target).await {
                bail!("{target} is not a member of the cluster at this step, and has exited");
            }
            action.applies_to_removed()
        } else if action.traits().selects(Selects::Joining) && !members.contains(target) {
            cluster.await_member(target).await?;
            true
        } else {
            false
        };
        members.extend(is_allowed.then(|| target.clone()));
    }
    if !undoes_a_fault && !targets.iter().any(|name| members.contains(name)) {
        match targets.first() {
            Some(name) => bail!("{name} is not a member of the cluster at this step"),
            None => bail!("the step's `target` matches no member"),
        }
    }
    Ok(())
}
