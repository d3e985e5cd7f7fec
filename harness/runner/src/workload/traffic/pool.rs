//! Starts and ends the tasks of clients and watchers.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use client::recorder::Recorder;
use client::rpc::Endpoint;
use scenarios::plan::{Plan, TrafficPlan};
use scenarios::stores::{Feature, lacks};
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::lister::list_preload;
use super::{Client, Shared, Watcher};
use crate::workload::admin::Admin;

/// How long clients may take to finish after traffic stops: a request timeout plus a margin.
const CLIENTS_END_LIMIT: Duration = Duration::from_secs(30);

/// The running clients. Dropping the pool aborts them.
pub(crate) struct ClientPool {
    admin: Admin,
    shared: Shared,
    has_filters: bool,
    tasks: Mutex<JoinSet<anyhow::Result<()>>>,
}

impl ClientPool {
    pub(crate) fn new(plan: &Plan, admin: &Admin, shared: &Shared) -> Self {
        Self {
            admin: admin.clone(),
            shared: shared.clone(),
            has_filters: !lacks(plan, Feature::WatchOptions),
            tasks: Mutex::default(),
        }
    }

    /// Adds these clients and watchers. Fails if an earlier client has failed.
    pub(crate) fn start(&self, traffic: &TrafficPlan) -> anyhow::Result<()> {
        let (admin, shared, has_filters) = (&self.admin, &self.shared, self.has_filters);
        let (mut tasks, traffic) = (self.tasks(), Arc::new(traffic.clone()));
        while let Some(end) = tasks.try_join_next() {
            end??;
        }
        for watcher in &traffic.watchers {
            let (plan, traffic) = (watcher.clone(), traffic.clone());
            let run = async move |endpoint: Endpoint, recorder, shared| {
                let mut watcher = Watcher::new(&plan, &traffic, &endpoint, recorder, shared)?;
                watcher.uses_filters = has_filters;
                Ok(watcher.run().await?)
            };
            let member = watcher.member.clone();
            tasks.spawn(while_present(admin.clone(), shared.clone(), member, run));
        }
        let mut members_with_writer = BTreeSet::new();
        for client in &traffic.clients {
            if client.own_weights(&traffic.profile).is_none() {
                continue;
            }
            let is_persistent =
                client.only.is_empty() && members_with_writer.insert(&client.member);
            let (plan, traffic) = (client.clone(), traffic.clone());
            let run = async move |endpoint: Endpoint, recorder, shared| {
                let mut client = Client::new(&plan, &traffic, &endpoint, recorder, shared)?;
                client.is_persistent = is_persistent;
                Ok(client.run().await?)
            };
            let member = client.member.clone();
            tasks.spawn(while_present(admin.clone(), shared.clone(), member, run));
        }
        Ok(())
    }

    pub(crate) fn start_listers(&self, count: u32) {
        for turn in 0..count as usize {
            let lister = list_preload(self.admin.apart(), self.shared.clone(), turn);
            self.tasks().spawn(lister);
        }
    }

    /// Waits for the clients, which must have been told to stop.
    pub(crate) async fn join(&self) -> anyhow::Result<()> {
        let mut tasks = std::mem::take(&mut *self.tasks());
        let all = async {
            while let Some(end) = tasks.join_next().await {
                end??;
            }
            anyhow::Ok(())
        };
        if let Ok(end) = tokio::time::timeout(CLIENTS_END_LIMIT, all).await {
            return end;
        }
        let note = "some clients did not finish in time and were aborted";
        Ok(self.admin.recorder().note(note).await?)
    }

    fn tasks(&self) -> MutexGuard<'_, JoinSet<anyhow::Result<()>>> {
        self.tasks.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Runs a client from its member's first start until the member exits after its removal, or traffic ends.
async fn while_present<F>(
    admin: Admin,
    shared: Shared,
    member: String,
    client: impl FnOnce(Endpoint, Recorder, Shared) -> F,
) -> anyhow::Result<()>
where
    F: Future<Output = anyhow::Result<()>>,
{
    let cluster = admin.cluster();
    let mut present = cluster.roster().present();
    tokio::select! {
        found = present.wait_for(|names| names.contains(&member)) => { found?; }
        () = shared.wait_stopped() => return Ok(()),
    }
    let endpoint = cluster.roster().next_client_endpoint(&member).await?;
    let (stop, stopped) = watch::channel(false);
    let own = Shared {
        stop: stopped,
        ..shared.clone()
    };
    let mut run = std::pin::pin!(client(endpoint, admin.recorder().clone(), own));
    tokio::select! {
        end = &mut run => return end,
        gone = present.wait_for(|names| !names.contains(&member)) => { gone?; }
        () = shared.wait_stopped() => {}
    }
    stop.send_replace(true);
    run.await
}
