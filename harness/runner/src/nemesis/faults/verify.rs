//! Verifies that faults take effect. A signal, a proxy or a simulated disk affects only a store that runs the way the
//! harness assumes; one behind `docker`, `ssh` or a wrapper script may not.
//!
//! A check fails only on positive evidence, such as a response, and never on a timeout. A slow machine therefore
//! cannot fail it.
//!
//! Signals go to the process group of the store's command, which is killed when the command exits. Two cases are not
//! detected: a forwarder in the group whose store is outside it, and members in namespaces that do not use the network.
//!
//! A step must change at least one target, except `heal` and the steps of generated scenarios. Besides the cases in
//! `walker::ineffective`, a step fails for these reasons:
//!
//! * A step that stops a member: its client port still responds after the exit.
//! * `pause`: a process outside the member's group serves the client port.
//! * `kill`: the member has already exited, unless from an injected error or corruption.
//! * `restart`: another process has the member's port, or the member does not become ready.
//! * `cut`, `slow_link`, `drop_connections`: the link does not exist, or a serving member bypassed the proxies.
//! * `power_loss`, `disk_fault`: the member served without writing to its simulated disk.
//! * `arm`, `delay_threads`, `disk_fault`, `gofail`: the fault never triggers and is not `optional`. gofail before 0.2
//!   cannot be verified.
//! * `swap`: no member starts afterwards.
//! * `move_leader`: the target keeps reporting the old leader.
//! * `alarm_raise`, `corrupt_alarm`: the response lists no alarm.
//! * `corrupt_value`: the database lacks the key.
//! * `damage_files`, `roll_back`, `restore_backup`: the member runs, no file matches, there is no differing copy, or
//!   the member was restored before.
//! * `restore`, `backup`: the revision changes during every attempt at a snapshot, or a restored member does not become
//!   ready.
//! * `inspect`: a hash request gets no response, or etcd (not another store) serves none of the pages.
//! * Any other request is not acknowledged. `walker::overlap` has the exception for interrupted operations.
//!
//! A pass prints how many faults took effect, which is `faults` in `story.json`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::bail;
use checker::history::{FaultAction, FaultPhase};
use deploy::{Reachability, accepts_connections, probe};
use failpoints::network::Link;
use tokio::sync::Mutex;
use tokio::task::JoinHandle;
use tokio::time::sleep;

use super::armed::ArmedFaults;
use crate::nemesis::context::StepContext;
use crate::workload::admin::Admin;

/// How long a store may keep responding after it was killed or paused: a wrapper may need time to pass the signal on.
const GRACE: Duration = Duration::from_secs(2);

const PROBE_LIMIT: Duration = Duration::from_secs(2);

const POLL: Duration = Duration::from_millis(50);

const OUTSIDE_THE_GROUP: &str = "the store runs outside the process group of its command, as with docker, ssh or \
     setsid; start it directly, or use [remote] in a store file";

/// A proxy or simulated disk. A fault on it has an effect only if the store uses it.
#[derive(Clone, PartialEq, Eq)]
pub(super) enum Route {
    /// The proxies on these links. For a slow-link fault, a proxy must also know which member opened each connection.
    Links {
        links: BTreeSet<Link>,
        needs_dialler: bool,
    },
    Disk(String),
}

/// Checks of whether faults took effect, postponed until traffic ends.
#[derive(Clone, Default)]
pub(in crate::nemesis) struct Deferred(Arc<Mutex<DeferredChecks>>);

#[derive(Default)]
struct DeferredChecks {
    /// The proxies and simulated disks that faults relied on, with each fault's step and action.
    routes: Vec<(usize, &'static str, Route)>,
    failpoints: Vec<FailpointWatch>,
    /// For each failpoint that is no longer watched, the first step that set it, and whether any process hit it.
    hits: BTreeMap<String, (usize, bool)>,
    /// The process of each member and failpoint that a step has set, and none has cleared.
    set_failpoints: BTreeMap<(String, String), failpoints::process::Handle>,
}

/// A failpoint that a `gofail` step has set in one process.
struct FailpointWatch {
    step: usize,
    failpoint: String,
    /// Watches for the first hit. Returns `false` if the failpoint was certainly not hit.
    task: JoinHandle<bool>,
}

impl Drop for FailpointWatch {
    fn drop(&mut self) {
        self.task.abort();
    }
}

impl Deferred {
    /// Fails if the store bypasses the proxy or disk that a fault acts on. The check is repeated when traffic ends.
    pub(super) async fn verify_route(
        &self,
        admin: &Admin,
        step: usize,
        action: &'static str,
        route: Route,
    ) -> anyhow::Result<()> {
        self.check_route(admin, &route).await?;
        let routes = &mut self.0.lock().await.routes;
        if routes.iter().all(|(.., known)| *known != route) {
            routes.push((step, action, route));
        }
        Ok(())
    }

    async fn check_route(&self, admin: &Admin, route: &Route) -> anyhow::Result<()> {
        let cluster = admin.cluster();
        match route {
            Route::Links {
                links,
                needs_dialler,
            } => {
                cluster
                    .network()
                    .check_links_are_used(links, *needs_dialler)
                    .await
            }
            Route::Disk(member) => cluster.storage().check_disk_is_used(member).await,
        }
    }

    /// Whether a running process has a failpoint that a `gofail` step set.
    pub(in crate::nemesis) async fn has_set_failpoint(&self) -> bool {
        let deferred = self.0.lock().await;
        let mut processes = deferred.set_failpoints.values();
        processes.any(|process| process.is_running())
    }

    /// Records the faults since the last call whose proxies or disks the store has bypassed.
    pub(in crate::nemesis) async fn verify_routes(&self, admin: &Admin) -> anyhow::Result<()> {
        let routes = std::mem::take(&mut self.0.lock().await.routes);
        for (step, action, route) in routes {
            if let Err(error) = self.check_route(admin, &route).await {
                let why = format!("step {} ({action}) had no effect: {error:#}", step + 1);
                admin
                    .recorder()
                    .fault(step, action, &[], FaultPhase::Skipped, why)
                    .await?;
            }
        }
        Ok(())
    }

    /// Records the failpoints that no process has hit.
    pub(in crate::nemesis) async fn verify_failpoints(&self, admin: &Admin) -> anyhow::Result<()> {
        self.stop_watching_failpoints().await?;
        let hits = std::mem::take(&mut self.0.lock().await.hits);
        for (failpoint, (step, was_hit)) in hits {
            if !was_hit {
                let why = format!("the failpoint {failpoint:?} was never hit");
                admin
                    .recorder()
                    .fault(step, "gofail", &[], FaultPhase::Skipped, why)
                    .await?;
            }
        }
        Ok(())
    }

    pub(in crate::nemesis) async fn stop_watching_failpoints(&self) -> anyhow::Result<()> {
        let mut deferred = self.0.lock().await;
        for mut watch in std::mem::take(&mut deferred.failpoints) {
            let was_hit = watch.task.is_finished() && (&mut watch.task).await?;
            let known = deferred.hits.entry(watch.failpoint.clone());
            known.or_insert((watch.step, false)).1 |= was_hit;
        }
        Ok(())
    }

    /// Sets a failpoint, and watches in the background for its first hit.
    pub(in crate::nemesis) async fn gofail(
        &self,
        context: &StepContext<'_>,
        armed: &ArmedFaults,
        member: &str,
        failpoint: &str,
        terms: &str,
    ) -> anyhow::Result<String> {
        let step = context.step;
        let cluster = context.admin.cluster();
        let detail = cluster
            .instruments()
            .gofail(member, failpoint, terms)
            .await?;
        let key = (member.to_owned(), failpoint.to_owned());
        if matches!(terms.trim(), "" | "off") {
            self.0.lock().await.set_failpoints.remove(&key);
            return Ok(detail);
        }
        if let Some(process) = cluster.host().process(member).await {
            let mut deferred = self.0.lock().await;
            deferred.set_failpoints.insert(key, process);
        }
        armed
            .follow_sleeps(context.admin, step, member, failpoint, &terms.parse()?)
            .await;
        let first_hit = cluster
            .instruments()
            .first_failpoint_hit(member, failpoint)
            .await?;
        let recorder = context.admin.recorder().clone();
        let (members, hit) = ([member.to_owned()], format!("{failpoint}: hit"));
        let task = tokio::spawn(async move {
            let was_hit = first_hit.await;
            if was_hit == Some(true) {
                let recorded = recorder.fault(
                    step,
                    FaultAction::Hit.name(),
                    &members,
                    FaultPhase::End,
                    hit,
                );
                // The run fails elsewhere if the recorder is gone.
                let _ = recorded.await;
            }
            was_hit != Some(false)
        });
        self.0.lock().await.failpoints.push(FailpointWatch {
            step,
            failpoint: failpoint.to_owned(),
            task,
        });
        Ok(detail)
    }
}

/// Fails if the client port of a member is served although its process has exited. `when` names the moment.
pub(super) async fn verify_down(admin: &Admin, member: &str, when: &str) -> anyhow::Result<()> {
    // A step in the background may have restarted it.
    let is_down = async || !admin.cluster().roster().is_running(member).await;
    if keeps_responding(admin, member, is_down).await? {
        bail!("{member} still responds {when}: {OUTSIDE_THE_GROUP}");
    }
    Ok(())
}

pub(super) async fn verify_paused(admin: &Admin, member: &str) -> anyhow::Result<()> {
    let cluster = admin.cluster();
    // Nothing can ignore SIGSTOP, and a probe would have to wait for its timeout.
    if cluster.host().owns_client_port(member).await {
        return Ok(());
    }
    let is_paused = async || cluster.roster().is_paused(member).await;
    if keeps_responding(admin, member, is_paused).await? {
        bail!("{member} still responds after SIGSTOP: {OUTSIDE_THE_GROUP}");
    }
    Ok(())
}

/// Whether the member responds to every probe for [`GRACE`], while the fault lasts.
async fn keeps_responding<F: Future<Output = bool>>(
    admin: &Admin,
    member: &str,
    fault_lasts: impl Fn() -> F,
) -> anyhow::Result<bool> {
    // The cluster verifies the commands of remote members itself.
    if admin.cluster().host().is_remote() {
        return Ok(false);
    }
    let start = Instant::now();
    loop {
        let is_last = start.elapsed() > GRACE;
        if !responds(admin, member).await? || !fault_lasts().await {
            return Ok(false);
        }
        if is_last {
            return Ok(true);
        }
        sleep(POLL).await;
    }
}

/// Whether a store responds on the member's client port, on a new connection. The request is not recorded.
async fn responds(admin: &Admin, member: &str) -> anyhow::Result<bool> {
    let cluster = admin.cluster();
    let endpoint = cluster.roster().endpoint(member).await?;
    if cluster.host().is_service(member) {
        return Ok(accepts_connections(&endpoint.address).await);
    }
    Ok(probe(&endpoint, PROBE_LIMIT).await? == Reachability::Responds)
}
