//! Ends the faults: for a `heal` step, between rounds, and after the traffic.

use checker::history::{ClusterRequest, Purpose, Request};
use futures_util::future::try_join_all;
use scenarios::plan::{Action, DelayThreads, Plan, Target};
use scenarios::stores::{Feature, lacks};

use super::Nemesis;
use super::overlap::RunningStep;
use crate::nemesis::RESTART_LIMIT;
use crate::nemesis::faults::armed::Progress;
use crate::nemesis::faults::processes::{kill, unless_removed};
use crate::nemesis::progress::wait_caught_up;
use crate::workload::admin::Admin;
use crate::workload::content::reads_around_preload;
use crate::workload::wind_down;

impl Nemesis {
    /// Undoes every fault, and waits until all members serve and have caught up.
    pub(super) async fn heal(&self, admin: &Admin) -> anyhow::Result<String> {
        self.undo_faults(admin).await?;
        self.targets.forget_chosen().await;
        self.clients.resume().await;
        let names = admin.cluster().roster().established().await;
        let whole = names.iter().map(async |member| {
            let recovered = async {
                admin.wait_ready(member, RESTART_LIMIT).await?;
                wait_caught_up(admin, member, RESTART_LIMIT).await.map(drop)
            };
            unless_removed(admin, member, recovered.await).await
        });
        try_join_all(whole).await?;
        self.read_through_voters(admin).await?;
        Ok(String::new())
    }

    /// Shows what each voter has in memory, which a later restart would erase.
    async fn read_through_voters(&self, admin: &Admin) -> anyhow::Result<()> {
        if self.clients.is_external() {
            return Ok(());
        }
        let voters = admin.cluster().roster().voters().await;
        let reads = voters.iter().map(async |voter| {
            for read in self.reads_after_heal.iter() {
                admin.ask(Purpose::Nemesis, 0, voter, read.clone()).await?;
            }
            anyhow::Ok(())
        });
        try_join_all(reads).await.map(drop)
    }

    pub(crate) async fn undo_faults(&self, admin: &Admin) -> anyhow::Result<()> {
        self.faults.clients.interrupt().await;
        self.faults.shifts.end_shifts(admin).await?;
        // The delays of a comparison or a combination are not among the scenario's faults, and last as long as its traffic.
        self.faults
            .clear_except(admin, Some(DelayThreads::OF_COMPARISON))
            .await?;
        self.finish_restore().await?;
        wind_down::heal(admin).await
    }

    /// If a majority has been restored from a backup, stops and restores the remaining members of the old cluster.
    pub(crate) async fn finish_restore(&self) -> anyhow::Result<()> {
        let cluster = self.admin.cluster();
        if !cluster.storage().restored().await.1 {
            return Ok(());
        }
        for member in cluster.storage().unrestored().await {
            if cluster.roster().is_running(&member).await {
                kill(&self.admin, &member).await?;
            }
            let action = Action::RestoreBackup {
                target: Target::Member(member),
            };
            let step = RunningStep::unplanned(self.unplanned_step, action);
            // A failure has been recorded, and makes the run inconclusive.
            let _ = self.execute(&step).await?;
        }
        Ok(())
    }

    /// Ends the faults that only delay members, so that no delay excuses a watch that stays silent after the traffic.
    pub(crate) async fn end_delays(&self) -> anyhow::Result<()> {
        let cluster = self.admin.cluster();
        self.faults.armed.end_holds().await?;
        self.faults.disks.heal_slow_disks(cluster.storage()).await?;
        cluster.network().heal_slow_links().await
    }

    /// Disarms every fault, and records the planned faults that had no effect. `is_complete` tells whether the traffic and
    /// the steps ran to their end.
    pub(crate) async fn disarm_all(&self, is_complete: bool) -> anyhow::Result<()> {
        // Healing its disk would let a removed member exit that is stuck on it.
        if self.faults.disks.has_disk_faults().await {
            self.admin.cluster().wait_for_removals().await?;
        }
        self.faults.clear_except(&self.admin, None).await?;
        self.faults.deferred.verify_routes(&self.admin).await?;
        self.faults.shifts.end_shifts(&self.admin).await?;
        self.faults.deferred.verify_failpoints(&self.admin).await?;
        let progress = if self.has_given_up() {
            Progress::GivenUp
        } else if is_complete && !self.course.is_off_course() {
            Progress::Complete
        } else {
            Progress::Incomplete
        };
        self.faults
            .armed
            .record_unused(&self.admin, &self.missed_anchors, progress)
            .await?;
        self.faults
            .disks
            .report_idle_disk_faults(self.admin.recorder())
            .await
    }
}

/// Linearizable reads of a member's keys, leases and peers. Only generated plans send them, since a written scenario says what it needs.
pub(super) fn reads_after_heal(plan: &Plan) -> Vec<Request> {
    if !plan.is_composed() {
        return Vec::new();
    }
    let mut reads: Vec<_> = reads_around_preload(plan)
        .into_iter()
        .map(Request::Range)
        .collect();
    if !lacks(plan, Feature::Lease) && !lacks(plan, Feature::LeaseList) {
        reads.push(Request::LeaseList);
    }
    if !lacks(plan, Feature::Membership) {
        reads.push(Request::Cluster(ClusterRequest::List {
            linearizable: true,
        }));
    }
    reads
}
