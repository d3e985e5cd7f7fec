//! Steps on members and their processes.
//!
//! etcd exits with "member count is unequal" if the peer that a new member asks has not applied its addition (etcd
//! #14174). If a peer lagged or a fault overlapped the addition, the member is started again, and the summary quotes
//! the first exit. Otherwise the exit violates `process-stays-up`.
//!
//! After `member_remove`, the run continues while the member exits, and so do its clients. It is not polled, since that
//! could trigger etcd's PR 22188. A member that logs its removal and keeps running is a `no-exit` violation (under
//! `slow_fsync`, etcd #14338). It is killed without a violation if it does not log its removal within 3 s, is starved,
//! has a fault that is still armed, is held by `delay_threads` for a quarter of the time, cannot reach a peer, or waits
//! for the machine's disk. The summary then says why. No time limit runs while it is paused or cut off.

use std::time::Duration;

use anyhow::bail;
use api::errors::is_member_not_found;
use checker::history::{ClusterRequest, Purpose, Request, Response};
use futures_util::future::{join_all, try_join_all};
use scenarios::plan::{DelayThreads, Plan, SurveyScope};
use scenarios::stores::{Feature, lacks};

use super::{Nemesis, RESTART_LIMIT, STEP_LIMIT};
use crate::workload::admin::ready_read;
use crate::workload::content::reads_around_preload;
use crate::workload::wind_down;

/// How long to wait for each member to apply a MemberAdd before the new member is started.
const PROPAGATION_LIMIT: Duration = Duration::from_secs(3);

/// The pause between reads of a removed member that was started again.
const REMOVED_POLL: Duration = Duration::from_millis(50);

/// Formats the pid for the record of a step that stopped a member. Empty for a remote member, whose pid is unknown.
fn describe_pid(member: &str, pid: i32) -> String {
    match pid {
        0 => String::new(),
        pid => format!("{member} had pid {pid}"),
    }
}

impl Nemesis {
    pub async fn kill(&self, member: &str) -> anyhow::Result<String> {
        let pid = self.admin.cluster().kill(member).await?;
        self.verify_down(member, "after SIGKILL").await?;
        Ok(describe_pid(member, pid))
    }

    pub(super) async fn terminate(&self, member: &str) -> anyhow::Result<String> {
        let pid = self.admin.cluster().terminate(member).await?;
        self.verify_down(member, "after SIGTERM").await?;
        Ok(describe_pid(member, pid))
    }

    pub(super) async fn survey(
        &self,
        member: &str,
        state: &str,
        scope: SurveyScope,
    ) -> anyhow::Result<String> {
        let description = crate::survey::run(&self.admin, member, state, scope).await?;
        if scope == SurveyScope::Shutdown {
            self.restart(member, None, true).await?;
        }
        Ok(description)
    }

    pub async fn pause(&self, member: &str) -> anyhow::Result<String> {
        self.admin.cluster().pause(member).await?;
        self.verify_paused(member).await?;
        Ok(String::new())
    }

    pub(super) async fn resume(&self, member: &str) -> anyhow::Result<String> {
        self.admin.cluster().resume(member).await?;
        self.verify_shift(member).await?;
        Ok(String::new())
    }

    /// Starts a member that is down. Fails if another process already listens on the member's port.
    async fn start(&self, member: &str, flag: Option<&str>) -> anyhow::Result<()> {
        self.verify_down(member, "before it is started").await?;
        let cluster = self.admin.cluster();
        let started = cluster.ensure_started(member, flag).await;
        self.unless_removed(member, started).await
    }

    /// Ignores an error in starting a member that a background step is removing.
    async fn unless_removed(&self, member: &str, result: anyhow::Result<()>) -> anyhow::Result<()> {
        if self.admin.cluster().may_have_left(member).await {
            Ok(())
        } else {
            result
        }
    }

    pub async fn restart(
        &self,
        member: &str,
        flag: Option<&str>,
        wait_ready: bool,
    ) -> anyhow::Result<String> {
        if self.admin.cluster().was_removed(member).await {
            return self.start_removed(member).await;
        }
        let is_armed = self.admin.cluster().has_fault_at_start(member).await;
        // A member need not exit after a disk fault or an armed fault. Those faults are verified on their own.
        let mut runs = self.admin.cluster().runs_on(member).await?;
        // Such a fault may be about to stop a member that has only just started.
        if runs && wait_ready && self.admin.cluster().is_starting_with_fault(member).await {
            runs = self
                .admin
                .wait_ready_or_exit(member, RESTART_LIMIT)
                .await?
                .is_none();
        }
        if !runs {
            self.start(member, flag).await?;
        }
        let waited = if wait_ready && is_armed {
            self.admin
                .wait_ready_or_exit(member, RESTART_LIMIT)
                .await?
                .unwrap_or_default()
        } else if wait_ready {
            self.serves_again(member).await?
        } else {
            String::new()
        };
        Ok(if runs {
            format!("{member} was still running, so it was not restarted")
        } else {
            waited
        })
    }

    /// Waits until a restarted member serves, unless it is partitioned.
    async fn serves_again(&self, member: &str) -> anyhow::Result<String> {
        // A service is ready once it has been started.
        if self.admin.cluster().is_service(member) {
            return Ok(String::new());
        }
        if self.admin.cluster().is_cut_off(member).await {
            return Ok(format!("{member} is cut off, and was not waited for"));
        }
        let cluster = self.admin.cluster();
        let (restored, is_majority) = cluster.restored().await;
        let is_restored = restored.iter().any(|name| name == member);
        // A restored minority with the old cluster ID joins the old cluster.
        let joins_majority = !is_majority && cluster.keeps_cluster_id().await;
        if is_restored != is_majority && !joins_majority {
            return Ok(format!(
                "{member} is in a cluster without a majority, and was not waited for"
            ));
        }
        if cluster.altered().await.iter().any(|name| name == member) {
            let exit = self
                .admin
                .wait_ready_or_exit(member, wind_down::ALTERED_LIMIT)
                .await;
            return Ok(exit.map_or_else(|error| format!("{error:#}"), Option::unwrap_or_default));
        }
        let ready = self.admin.wait_ready(member, RESTART_LIMIT).await;
        self.unless_removed(member, ready).await?;
        self.verify_shift(member).await?;
        if is_restored {
            self.admin.via(member).learn_members(STEP_LIMIT).await?;
        }
        Ok(String::new())
    }

    /// Starts a removed member, and sends it reads until it exits. It is killed if it keeps running.
    async fn start_removed(&self, member: &str) -> anyhow::Result<String> {
        let cluster = self.admin.cluster();
        let exit = cluster.start_removed(member).await?;
        let reads = async {
            while cluster.is_running(member).await {
                self.admin
                    .ask(Purpose::Nemesis, 0, member, ready_read())
                    .await?;
                tokio::time::sleep(REMOVED_POLL).await;
            }
            Ok(())
        };
        let (outcome, ()) = tokio::try_join!(exit, reads)?;
        Ok(outcome)
    }

    /// Undoes every fault, and waits until all members serve and have caught up.
    pub async fn heal(&self) -> anyhow::Result<String> {
        self.undo_faults().await?;
        self.chosen.lock().await.clear();
        self.clients.resume().await;
        let names = self.admin.cluster().established().await;
        let whole = names.iter().map(async |member| {
            let recovered = async {
                self.admin.wait_ready(member, RESTART_LIMIT).await?;
                self.wait_caught_up(member, RESTART_LIMIT).await.map(drop)
            };
            self.unless_removed(member, recovered.await).await
        });
        try_join_all(whole).await?;
        self.read_through_voters().await?;
        Ok(String::new())
    }

    /// Shows what each voter has in memory, which a later restart would erase.
    async fn read_through_voters(&self) -> anyhow::Result<()> {
        if self.clients.is_external() {
            return Ok(());
        }
        let voters = self.admin.cluster().voters().await;
        let reads = voters.iter().map(async |voter| {
            for read in self.reads_after_heal.iter() {
                self.admin
                    .ask(Purpose::Nemesis, 0, voter, read.clone())
                    .await?;
            }
            anyhow::Ok(())
        });
        try_join_all(reads).await.map(drop)
    }

    pub(crate) async fn undo_faults(&self) -> anyhow::Result<()> {
        self.client_faults.interrupt().await;
        self.end_shifts().await?;
        // The delays of a comparison or a combination are not among the scenario's faults, and last as long as its traffic.
        self.clear_faults_except(Some(DelayThreads::OF_COMPARISON))
            .await?;
        self.finish_restore().await?;
        wind_down::heal(&self.admin).await
    }

    pub(super) async fn wait_caught_up(
        &self,
        member: &str,
        limit: Duration,
    ) -> anyhow::Result<String> {
        if self.admin.cluster().is_paused(member).await {
            bail!("{member} is paused and cannot catch up: resume it first");
        }
        let limit = limit + self.admin.cluster().time_allowance();
        let caught_up = self.admin.wait_caught_up(Purpose::Nemesis, member, limit);
        if !caught_up.await? {
            self.admin.cluster().ensure_alive(member).await?;
            bail!("{member} had not caught up after {} ms", limit.as_millis());
        }
        Ok(String::new())
    }

    pub(super) async fn member_add(&self, name: &str, learner: bool) -> anyhow::Result<String> {
        let cluster = self.admin.cluster();
        let url = cluster.prepare(name, learner).await?;
        let members = match self.admin.add_member(&url, learner, STEP_LIMIT).await {
            Ok(members) => members,
            Err(error) => {
                cluster.forget(name).await;
                let why = self.explain_failed_addition(&format!("{error:#}")).await?;
                bail!("the cluster did not add {name}: {why}");
            }
        };
        let unknown_to_some = !self.wait_for_member_add(name).await?;
        let is_cut_off = cluster.is_cut_off(name).await;
        cluster.join(name, &url, &members, unknown_to_some).await?;
        self.admin.left().note_started(&url);
        if is_cut_off {
            return Ok(format!("{name} is cut off, and was not waited for"));
        }
        // If the plan stops the new member, its next start completes the addition.
        let exit = self.admin.wait_ready_or_exit(name, RESTART_LIMIT).await?;
        self.verify_shift(name).await?;
        let role = if learner { "learner" } else { "voter" };
        Ok(exit.unwrap_or_else(|| format!("{name} joined as a {role}")))
    }

    /// Waits for the running peers of a new member to apply its MemberAdd, and returns whether all its peers did. The
    /// new member fetches the member list from any peer, and exits if it is not in that list.
    async fn wait_for_member_add(&self, added: &str) -> anyhow::Result<bool> {
        let cluster = self.admin.cluster();
        let mut peers = cluster.names().await;
        peers.retain(|peer| peer != added);
        let caught_up = peers.iter().map(async |peer| {
            if !cluster.is_running(peer).await {
                return Ok(false);
            }
            if peers.len() == 1 {
                return Ok(true);
            }
            self.admin
                .wait_caught_up(Purpose::Nemesis, peer, PROPAGATION_LIMIT)
                .await
        });
        let caught_up = try_join_all(caught_up).await?;
        Ok(caught_up.into_iter().all(|done| done))
    }

    /// Adds a second peer URL for the member, with another host name for the same port.
    pub(super) async fn member_update(&self, name: &str) -> anyhow::Result<String> {
        let id = self.admin.cluster().id(name).await;
        let list = Request::Cluster(ClusterRequest::List { linearizable: true });
        let response = self.admin.insist(Purpose::Nemesis, list, STEP_LIMIT);
        let Response::Cluster { members, .. } = response.await? else {
            bail!("unexpected response to MemberList");
        };
        let Some(member) = members.into_iter().find(|member| member.id == id) else {
            bail!("{name} is not in the member list");
        };
        let mut peer_urls = member.peer_urls;
        let second = peer_urls
            .first()
            .map(|url| url.replace("127.0.0.1", "localhost"));
        peer_urls.extend(second.filter(|url| !peer_urls.contains(url)));
        let urls = peer_urls.join(", ");
        let update = Request::Cluster(ClusterRequest::Update { id, peer_urls });
        self.admin
            .insist(Purpose::Nemesis, update, STEP_LIMIT)
            .await?;
        Ok(format!("{name} is at {urls}"))
    }

    pub(super) async fn member_remove(&self, target: &str) -> anyhow::Result<String> {
        let cluster = self.admin.cluster();
        let id = cluster.id(target).await;
        if id == 0 {
            bail!("the id of {target} is not known");
        }
        cluster.set_leaving(target, true).await?;
        cluster.expect_end(target).await?;
        let request = Request::Cluster(ClusterRequest::Remove { id });
        let removed = self
            .admin
            .insist_or_find_done(
                Purpose::Nemesis,
                request,
                STEP_LIMIT,
                Some(target),
                is_member_not_found,
            )
            .await;
        if let Err(error) = removed {
            cluster.set_leaving(target, false).await?;
            return Err(error);
        }
        cluster.follow_removal(target).await?;
        Ok(String::new())
    }

    pub(super) async fn kill_all(&self) -> anyhow::Result<Vec<String>> {
        let cluster = self.admin.cluster();
        let mut running = Vec::new();
        for member in cluster.names().await {
            if cluster.is_running(&member).await {
                running.push(member);
            }
        }
        let killed = join_all(running.iter().map(|member| self.kill(member))).await;
        killed.into_iter().collect::<anyhow::Result<Vec<_>>>()?;
        Ok(running)
    }

    pub(super) async fn power_cycle(&self, down: Duration) -> anyhow::Result<String> {
        let cluster = self.admin.cluster();
        self.kill_all().await?;
        tokio::time::sleep(down).await;
        // This includes members that were already down.
        let members = cluster.established().await;
        for member in &members {
            self.start(member, None).await?;
        }
        // The others may need a member whose join must be retried.
        try_join_all(members.iter().map(|member| self.serves_again(member))).await?;
        Ok(format!(
            "{} were down for {} ms",
            members.join(", "),
            down.as_millis()
        ))
    }

    /// Stops each member in turn with SIGTERM and restarts it.
    pub(super) async fn rolling_restart(&self, members: &[String]) -> anyhow::Result<String> {
        for member in members {
            self.terminate(member).await?;
            self.start(member, None).await?;
            self.serves_again(member).await?;
        }
        Ok(format!("restarted {}", members.join(", ")))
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
