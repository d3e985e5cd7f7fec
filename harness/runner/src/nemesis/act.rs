//! Dispatches an action to the function that performs it.

use std::time::Duration;

use checker::history::MaintenanceRequest;
use checker::history::action_traits::Touches;
use futures_util::future::join_all;
use scenarios::plan::Action;

use super::Nemesis;
use super::clients::nothing_to_act_on;
use crate::workload::comparison;

impl Nemesis {
    /// Performs a step's action, and returns a description for the step's record. Fails if the action had no effect.
    pub(super) async fn act(
        &self,
        step: usize,
        action: &Action,
        targets: &[String],
    ) -> anyhow::Result<String> {
        use MaintenanceRequest::{Defragment, Snapshot};
        let cluster = self.admin.cluster();
        if action.is_client_fault() && self.is_stopped() {
            return Err(nothing_to_act_on("the clients had exited"));
        }
        if action.disturbs_files() {
            cluster.end_recording(format!(
                "step {} ({}) changes what the files must hold",
                step + 1,
                action.name()
            ));
        }
        if action.traits().touches(Touches::Cluster) {
            // A removed member would go on serving the data of the old cluster.
            cluster.wait_for_removals().await?;
        }
        let running = match action {
            Action::Kill { .. } | Action::Terminate { .. } => self.running(targets).await,
            _ => targets.to_vec(),
        };
        let on = Targets(&running);
        match action {
            Action::Defragment { .. } => on.each(|member| self.ask_once(member, Defragment)).await,
            Action::Kill { .. } => on.each(|member| self.kill(member)).await,
            Action::Terminate { .. } => on.each(|member| self.terminate(member)).await,
            Action::Pause { .. } => on.each(|member| self.pause(member)).await,
            Action::Resume { .. } => on.each(|member| self.resume(member)).await,
            Action::Restart { wait_ready, .. } => {
                on.each(|member| self.restart(member, None, *wait_ready))
                    .await
            }
            Action::Clock(clock) => {
                on.each(|member| self.shift_clock(step, clock, member))
                    .await
            }
            Action::Cut(cut) => self.cut(step, cut, targets).await,
            Action::SlowLink(slow) => self.slow_link(step, slow, targets).await,
            Action::DropConnections(drop) => self.drop_connections(step, drop, targets).await,
            Action::HealNetwork { .. } => on.each(|member| cluster.heal_network(member)).await,
            Action::FlapConnections { count } => self.flap_connections(step, *count).await,
            Action::LoseResponse { count, within_ms } => {
                let within = Duration::from_millis(*within_ms);
                self.lose_response(step, *count, within).await
            }
            Action::CompactPastWatches => self.compact_past_watches(step).await,
            Action::BlackholeMember { for_ms, clients } => {
                let time = Duration::from_millis(*for_ms);
                self.blackhole_member(step, time, *clients).await
            }
            Action::ExpireLeases { how, max_ttl_ms } => {
                let max_ttl = Duration::from_millis(*max_ttl_ms);
                self.expire_leases(step, *how, max_ttl).await
            }
            Action::ExpireTokens => self.expire_tokens(step).await,
            Action::MemberAdd { name, learner } => self.member_add(name, *learner).await,
            Action::ReuseAddress { by, .. } => {
                on.each(|member| cluster.reuse_address(member, by)).await
            }
            Action::MemberPromote { .. } => {
                on.each(|member| self.member_promote(step, member)).await
            }
            Action::MemberRemove { .. } => on.each(|member| self.member_remove(member)).await,
            Action::MemberUpdate { .. } => on.each(|member| self.member_update(member)).await,
            Action::Accounts { count } => self.accounts(*count).await,
            Action::GrantPermission { user, prefix } => {
                self.grant_or_revoke(user, prefix, true).await
            }
            Action::RevokePermission { user, prefix } => {
                self.grant_or_revoke(user, prefix, false).await
            }
            Action::Puts { count, prefix } => self.puts(*count, prefix).await,
            Action::FillLog { megabytes } => self.fill_log(*megabytes).await,
            Action::Compact { behind, physical } => self.compact(*behind, *physical).await,
            Action::WaitCaughtUp { timeout_ms, .. } => {
                let limit = Duration::from_millis(*timeout_ms);
                on.each(|member| self.wait_caught_up(member, limit)).await
            }
            Action::Arm(arm) => self.arm(step, arm, targets).await,
            Action::DelayThreads(delays) => self.delay_threads(step, delays, targets).await,
            Action::Disarm { fault } if self.has_disk_fault(fault).await => {
                self.clear_disk_fault(fault).await
            }
            Action::Disarm { fault } => self.disarm(fault).await,
            Action::Release { fault } => self.release(fault).await,
            Action::Snapshot { .. } => on.each(|member| self.ask_once(member, Snapshot)).await,
            Action::Inspect { .. } => on.each(|member| self.inspect(member)).await,
            Action::MoveLeader { .. } => on.each(|member| self.move_leader(member)).await,
            Action::AlarmRaise { .. } => on.each(|member| self.alarm(member, true, false)).await,
            Action::AlarmClear { .. } => on.each(|member| self.clear_alarm(member)).await,
            Action::CorruptAlarm { for_ms, .. } => {
                let time = Duration::from_millis(*for_ms);
                on.each(|member| self.corrupt_alarm(member, time)).await
            }
            Action::AuthDisable => self.auth(false).await,
            Action::AuthEnable => self.auth(true).await,
            Action::LeaseChurn { count, prefix } => self.lease_churn(*count, prefix).await,
            Action::SortedReads { count, .. } => {
                on.each(|member| self.sorted_reads(member, *count)).await
            }
            Action::UnhelpfulClients(clients) => {
                on.each(|member| self.unhelpful_clients(clients, member))
                    .await
            }
            Action::PowerCycle { down_ms } => {
                self.power_cycle(Duration::from_millis(*down_ms)).await
            }
            Action::ForceNewCluster { .. } => {
                on.each(|member| self.force_new_cluster(member)).await
            }
            Action::RollingRestart { .. } => self.rolling_restart(targets).await,
            Action::Swap { store, .. } => on.each(|member| cluster.swap(member, store)).await,
            Action::Downgrade { store } => self.downgrade(store).await,
            Action::DowngradeCancel => self.cancel_downgrade().await,
            Action::WaitClusterVersion => self.wait_cluster_version().await,
            Action::Gofail {
                failpoint, terms, ..
            } => {
                on.each(|member| self.gofail(step, member, failpoint, terms))
                    .await
            }
            Action::PowerLoss(loss) => self.power_loss(step, loss, targets).await,
            Action::FlipBit { part, .. } => on.each(|member| cluster.flip_bit(member, *part)).await,
            Action::CorruptValue { key, .. } => {
                on.each(|member| self.corrupt_value(member, key)).await
            }
            Action::RepairValue { key, .. } => {
                on.each(|member| self.repair_value(member, key)).await
            }
            Action::Restore { .. } => on.each(|member| self.restore(step, member)).await,
            Action::DamageFiles(damage) => {
                self.alter_files(
                    targets,
                    on.each(|member| cluster.damage_files(member, damage)),
                )
                .await
            }
            Action::CopyFiles { .. } => on.each(|member| silent(cluster.copy_files(member))).await,
            Action::RollBack { .. } => {
                self.alter_files(targets, on.each(|member| silent(cluster.roll_back(member))))
                    .await
            }
            Action::Backup { .. } => on.each(|member| self.backup(step, member)).await,
            Action::RestoreOptions { keep_ids, tool } => {
                Ok(self.set_restore_options(*keep_ids, tool.clone()).await)
            }
            Action::RestoreBackup { .. } => self.restore_backup(step, targets).await,
            Action::Request(request) => on.each(|member| self.request(step, request, member)).await,
            Action::Expect(expect) => on.each(|member| self.expect(step, expect, member)).await,
            Action::TokenLifetime { .. } => {
                on.each(|member| self.token_lifetime(step, member)).await
            }
            Action::DiskFault(fault) => self.disk_fault(step, fault, targets).await,
            Action::DiskHeal { .. } => self.disk_heal(targets).await,
            Action::DiskSync { .. } => on.each(|member| self.disk_sync(step, member)).await,
            Action::Heal => self.heal().await,
            Action::ClientsPause => silent(self.clients.pause()).await,
            Action::ClientsResume => {
                self.clients.resume().await;
                Ok(String::new())
            }
            Action::Survey { state, scope, .. } => {
                on.each(|member| self.survey(member, state, *scope)).await
            }
            Action::CompareMembers { timeout_ms, .. } => {
                let limit = Duration::from_millis(*timeout_ms);
                Box::pin(comparison::at_step(&self.admin, targets, limit)).await
            }
            Action::Sleep => Ok(String::new()),
        }
    }
}

impl Nemesis {
    /// Filters the targets of a kill to those that are running. Returns all targets if none is running.
    pub(super) async fn running(&self, targets: &[String]) -> Vec<String> {
        let mut running = Vec::new();
        for target in targets {
            if self.admin.cluster().is_running(target).await {
                running.push(target.clone());
            }
        }
        if running.is_empty() {
            targets.to_vec()
        } else {
            running
        }
    }
}

struct Targets<'a>(&'a [String]);

impl<'a> Targets<'a> {
    /// Runs `act` on all targets concurrently, and joins the descriptions that it returns.
    async fn each<F>(&self, act: impl Fn(&'a str) -> F) -> anyhow::Result<String>
    where
        F: Future<Output = anyhow::Result<String>>,
    {
        let all = self.0.iter().map(|member| act(member));
        let done: anyhow::Result<Vec<_>> = join_all(all).await.into_iter().collect();
        let mut details = done?;
        details.retain(|detail| !detail.is_empty());
        details.sort();
        Ok(details.join("; "))
    }
}

/// Wraps an action that returns no description, so that its step is recorded with an empty one.
async fn silent(done: impl Future<Output = anyhow::Result<()>>) -> anyhow::Result<String> {
    done.await.map(|()| String::new())
}
