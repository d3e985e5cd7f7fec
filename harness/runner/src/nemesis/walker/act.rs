//! Dispatches an action to the function that performs it.

use std::time::Duration;

use checker::history::MaintenanceRequest;
use checker::history::action_traits::Touches;
use futures_util::future::join_all;
use scenarios::plan::Action;

use super::Nemesis;
use super::overlap::prefer_running;
use crate::nemesis::context::StepContext;
use crate::nemesis::expectations::check_expectation;
use crate::nemesis::expectations::probes::Prober;
use crate::nemesis::expectations::tokens::token_lifetime;
use crate::nemesis::faults::clients::nothing_to_act_on;
use crate::nemesis::faults::data::{corrupt_value, repair_value};
use crate::nemesis::faults::disk::{disk_sync, power_loss};
use crate::nemesis::faults::files::alter_files;
use crate::nemesis::faults::force::force_new_cluster;
use crate::nemesis::faults::membership::{member_add, member_remove, member_update};
use crate::nemesis::faults::processes::{
    kill, pause, power_cycle, restart, resume, rolling_restart, survey, terminate,
};
use crate::nemesis::progress::wait_caught_up;
use crate::nemesis::requests::accounts::accounts;
use crate::nemesis::requests::inspect::inspect;
use crate::nemesis::requests::leader::move_leader;
use crate::nemesis::requests::promotion::member_promote;
use crate::nemesis::requests::releases::{cancel_downgrade, downgrade, wait_cluster_version};
use crate::nemesis::requests::unhelpful::unhelpful_clients;
use crate::nemesis::requests::{
    ask_once, compact, fill_log, grant_or_revoke, lease_churn, puts, send_sorted_reads, set_auth,
};
use crate::workload::comparison;

impl Nemesis {
    /// Performs a step's action, and returns a description for the step's record. Fails if the action had no effect.
    pub(super) async fn act(
        &self,
        context: &StepContext<'_>,
        action: &Action,
        targets: &[String],
    ) -> anyhow::Result<String> {
        use MaintenanceRequest::{Defragment, Snapshot};
        let admin = context.admin;
        let cluster = admin.cluster();
        let faults = &self.faults;
        if action.is_client_fault() && self.is_stopped() {
            return Err(nothing_to_act_on("the clients had exited"));
        }
        if action.disturbs_files() {
            cluster.storage().end_recording(format!(
                "step {} ({}) changes what the files must hold",
                context.step + 1,
                action.name()
            ));
        }
        if action.traits().touches(Touches::Cluster) {
            // A removed member would go on serving the data of the old cluster.
            cluster.wait_for_removals().await?;
        }
        let running = match action {
            Action::Kill { .. } | Action::Terminate { .. } => prefer_running(admin, targets).await,
            _ => targets.to_vec(),
        };
        let on = EachTarget(&running);
        match action {
            Action::Defragment { .. } => {
                on.each(|member| ask_once(context, member, Defragment))
                    .await
            }
            Action::Kill { .. } => on.each(|member| kill(admin, member)).await,
            Action::Terminate { .. } => on.each(|member| terminate(admin, member)).await,
            Action::Pause { .. } => on.each(|member| pause(admin, member)).await,
            Action::Resume { .. } => {
                on.each(|member| resume(admin, &faults.shifts, member))
                    .await
            }
            Action::Restart { wait_ready, .. } => {
                on.each(|member| {
                    let step = restart(admin, &faults.shifts, member, None, *wait_ready);
                    faults.armed.unless_held(member, step)
                })
                .await
            }
            Action::Clock(clock) => {
                on.each(|member| {
                    faults
                        .shifts
                        .shift_clock(admin, context.step, clock, member)
                })
                .await
            }
            Action::Cut(cut) => faults.links.cut(context, cut, targets).await,
            Action::SlowLink(slow) => faults.links.slow_link(context, slow, targets).await,
            Action::DropConnections(drop) => {
                faults.links.drop_connections(context, drop, targets).await
            }
            Action::HealNetwork { .. } => {
                on.each(|member| cluster.network().heal_network(member))
                    .await
            }
            Action::FlapConnections { count } => {
                faults.clients.flap_connections(context, *count).await
            }
            Action::LoseResponse { count, within_ms } => {
                let within = Duration::from_millis(*within_ms);
                faults.clients.lose_response(context, *count, within).await
            }
            Action::CompactPastWatches => faults.clients.compact_past_watches(context).await,
            Action::BlackholeMember { for_ms, clients } => {
                let time = Duration::from_millis(*for_ms);
                faults
                    .clients
                    .blackhole_member(context, &faults.deferred, time, *clients)
                    .await
            }
            Action::ExpireLeases { how, max_ttl_ms } => {
                let max_ttl = Duration::from_millis(*max_ttl_ms);
                faults.clients.expire_leases(context, *how, max_ttl).await
            }
            Action::ExpireTokens => faults.clients.expire_tokens(context).await,
            Action::MemberAdd { name, learner } => {
                let step = member_add(admin, faults, name, *learner);
                faults.armed.unless_held(name, step).await
            }
            Action::ReuseAddress { by, .. } => {
                on.each(|member| cluster.reuse_address(member, by)).await
            }
            Action::MemberPromote { .. } => on.each(|member| member_promote(context, member)).await,
            Action::MemberRemove { .. } => on.each(|member| member_remove(admin, member)).await,
            Action::MemberUpdate { .. } => on.each(|member| member_update(admin, member)).await,
            Action::Accounts { count } => accounts(admin, *count).await,
            Action::GrantPermission { user, prefix } => {
                grant_or_revoke(admin, user, prefix, true).await
            }
            Action::RevokePermission { user, prefix } => {
                grant_or_revoke(admin, user, prefix, false).await
            }
            Action::Puts { count, prefix } => puts(admin, *count, prefix).await,
            Action::FillLog { megabytes } => fill_log(admin, *megabytes).await,
            Action::Compact { behind, physical } => compact(admin, *behind, *physical).await,
            Action::WaitCaughtUp { timeout_ms, .. } => {
                let limit = Duration::from_millis(*timeout_ms);
                on.each(|member| wait_caught_up(admin, member, limit)).await
            }
            Action::Arm(arm) => faults.armed.arm(context, arm, targets).await,
            Action::DelayThreads(delays) => {
                faults.armed.delay_threads(context, delays, targets).await
            }
            Action::Disarm { fault } if faults.disks.has_disk_fault(fault).await => {
                faults
                    .disks
                    .clear_disk_fault(cluster.storage(), fault)
                    .await
            }
            Action::Disarm { fault } => faults.armed.disarm(fault).await,
            Action::Release { fault } => faults.armed.release(fault).await,
            Action::Snapshot { .. } => on.each(|member| ask_once(context, member, Snapshot)).await,
            Action::Inspect { .. } => on.each(|member| inspect(admin, self.store, member)).await,
            Action::MoveLeader { .. } => on.each(|member| move_leader(context, member)).await,
            Action::AlarmRaise { .. } => {
                on.each(|member| faults.alarms.alarm(admin, member, true, false))
                    .await
            }
            Action::AlarmClear { .. } => {
                on.each(|member| faults.backups.clear_alarm(admin, &faults.alarms, member))
                    .await
            }
            Action::CorruptAlarm { for_ms, .. } => {
                let time = Duration::from_millis(*for_ms);
                on.each(|member| faults.alarms.corrupt_alarm(admin, member, time))
                    .await
            }
            Action::AuthDisable => set_auth(admin, false).await,
            Action::AuthEnable => set_auth(admin, true).await,
            Action::LeaseChurn { count, prefix } => lease_churn(admin, *count, prefix).await,
            Action::SortedReads { count, .. } => {
                on.each(|member| send_sorted_reads(admin, member, *count))
                    .await
            }
            Action::UnhelpfulClients(clients) => {
                on.each(|member| {
                    unhelpful_clients(
                        admin,
                        &self.lock_clients,
                        self.stopped.subscribe(),
                        clients,
                        member,
                    )
                })
                .await
            }
            Action::PowerCycle { down_ms } => {
                power_cycle(admin, &faults.shifts, Duration::from_millis(*down_ms)).await
            }
            Action::ForceNewCluster { .. } => {
                on.each(|member| force_new_cluster(admin, &faults.shifts, member))
                    .await
            }
            Action::RollingRestart { .. } => rolling_restart(admin, &faults.shifts, targets).await,
            Action::Swap { store, .. } => {
                on.each(|member| cluster.roster().swap(member, store)).await
            }
            Action::Downgrade { store } => downgrade(admin, store).await,
            Action::DowngradeCancel => cancel_downgrade(admin).await,
            Action::WaitClusterVersion => wait_cluster_version(admin).await,
            Action::Gofail {
                failpoint, terms, ..
            } => {
                on.each(|member| {
                    faults
                        .deferred
                        .gofail(context, &faults.armed, member, failpoint, terms)
                })
                .await
            }
            Action::PowerLoss(loss) => power_loss(context, &faults.deferred, loss, targets).await,
            Action::FlipBit { part, .. } => {
                on.each(|member| cluster.storage().flip_bit(member, *part))
                    .await
            }
            Action::CorruptValue { key, .. } => {
                on.each(|member| corrupt_value(context, member, key)).await
            }
            Action::RepairValue { key, .. } => {
                on.each(|member| repair_value(admin, member, key)).await
            }
            Action::Restore { .. } => {
                on.each(|member| faults.backups.restore(context, member))
                    .await
            }
            Action::DamageFiles(damage) => {
                alter_files(
                    admin,
                    targets,
                    on.each(|member| cluster.storage().damage_files(member, damage)),
                )
                .await
            }
            Action::CopyFiles { .. } => {
                on.each(|member| silent(cluster.storage().copy_files(member)))
                    .await
            }
            Action::RollBack { .. } => {
                alter_files(
                    admin,
                    targets,
                    on.each(|member| silent(cluster.storage().roll_back(member))),
                )
                .await
            }
            Action::Backup { .. } => {
                on.each(|member| faults.backups.backup(context, member))
                    .await
            }
            Action::RestoreOptions { keep_ids, tool } => Ok(faults
                .backups
                .set_restore_options(*keep_ids, tool.clone())
                .await),
            Action::RestoreBackup { .. } => faults.backups.restore_backup(context, targets).await,
            Action::Request(request) => {
                let prober = Prober {
                    context,
                    faults,
                    spare_ports: &self.spare_ports,
                    lock_clients: &self.lock_clients,
                };
                on.each(|member| prober.request(request, member)).await
            }
            Action::Expect(expect) => {
                on.each(|member| check_expectation(context, expect, member))
                    .await
            }
            Action::TokenLifetime { .. } => on.each(|member| token_lifetime(context, member)).await,
            Action::DiskFault(fault) => {
                faults
                    .disks
                    .disk_fault(context, &faults.deferred, fault, targets)
                    .await
            }
            Action::DiskHeal { .. } => faults.disks.disk_heal(cluster.storage(), targets).await,
            Action::DiskSync { .. } => {
                on.each(|member| disk_sync(context, &faults.deferred, member))
                    .await
            }
            Action::Heal => self.heal(admin).await,
            Action::ClientsPause => silent(self.clients.pause()).await,
            Action::ClientsResume => {
                self.clients.resume().await;
                Ok(String::new())
            }
            Action::Survey { state, scope, .. } => {
                on.each(|member| survey(admin, &faults.shifts, member, state, *scope))
                    .await
            }
            Action::CompareMembers { timeout_ms, .. } => {
                let limit = Duration::from_millis(*timeout_ms);
                Box::pin(comparison::at_step(admin, targets, limit)).await
            }
            Action::Sleep => Ok(String::new()),
        }
    }
}

struct EachTarget<'a>(&'a [String]);

impl<'a> EachTarget<'a> {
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
