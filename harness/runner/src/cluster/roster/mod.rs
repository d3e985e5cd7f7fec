//! The members of a cluster: their identities, roles, lifecycles and addresses.

pub(super) mod lifecycle;
pub(super) mod listeners;
mod membership;
mod releases;
pub(super) mod table;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use checker::history::How;
use client::recorder::Recorder;
use client::rpc::{Endpoint, Tls};
use failpoints::ports::PortLease;
use tokio::sync::{MappedMutexGuard, MutexGuard, watch};

use self::lifecycle::Disruptions;
use self::table::{Table, Taken};
use super::member::{Control, Life, Member};
use super::tls::MemberFiles;
use super::{Options, no_member};

pub struct Roster {
    options: Arc<Options>,
    recorder: Recorder,
    tls: Option<MemberFiles>,
    disruptions: Disruptions,
    members: Table<Member>,
    /// Names of the members that have been started, and have not exited after their removal.
    present: watch::Sender<Vec<String>>,
}

impl Roster {
    pub(super) fn new(
        options: Arc<Options>,
        recorder: Recorder,
        tls: Option<MemberFiles>,
        members: BTreeMap<String, Member>,
    ) -> Self {
        Self {
            options,
            recorder,
            tls,
            disruptions: Disruptions::default(),
            members: Table::new(members),
            present: watch::Sender::new(Vec::new()),
        }
    }

    /// Locks all members, once none is [taken out](Self::take) for a launch.
    pub(super) async fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Member>> {
        self.members.lock().await
    }

    /// Like [`Self::lock`], but gives access to one member, and waits only for a launch of that member.
    pub(super) async fn member(&self, name: &str) -> anyhow::Result<MappedMutexGuard<'_, Member>> {
        let member = self.members.member(name).await;
        member.ok_or_else(|| no_member(name))
    }

    /// Exchanges the lock of all members for the ownership of one, while its process is created.
    pub(super) fn take(
        &self,
        members: MutexGuard<'_, BTreeMap<String, Member>>,
        name: &str,
    ) -> anyhow::Result<Taken<'_, Member>> {
        let member = self.members.take(members, name);
        member.ok_or_else(|| no_member(name))
    }

    pub(super) fn tls(&self) -> Option<&MemberFiles> {
        self.tls.as_ref()
    }

    /// Records that the members are about to be killed, so that this is not mistaken for a crash.
    pub(super) fn record_end_of_run(&self) {
        // Every guard borrows the cluster, so none is left when the cluster is dropped.
        let mut members = self.members.try_lock().expect("the members are unlocked");
        for member in members.values_mut() {
            if let Some(running) = &member.running {
                running.injected.record(How::Killed, "the end of the run");
                let process = running.process.handle();
                member.kill_descendants(&process);
            }
        }
    }

    /// The data directory of a member of the cluster.
    pub(crate) async fn data_dir(&self, name: &str) -> Option<PathBuf> {
        self.of(name, crate::cluster::Member::data_dir).await
    }

    /// The number of members that the cluster has had, including those that were removed.
    pub async fn member_count(&self) -> usize {
        self.names_where(|member| !member.is_service()).await.len()
    }

    /// Subscribes to the names of the members that have been started, and have not exited after their removal.
    pub fn present(&self) -> watch::Receiver<Vec<String>> {
        self.present.subscribe()
    }

    /// A member's direct endpoint, which the harness uses to bypass all proxies.
    pub async fn endpoint(&self, name: &str) -> anyhow::Result<Endpoint> {
        Ok(self.direct_endpoint(&*self.member(name).await?))
    }

    /// The endpoint for clients: the member's client proxy, if the plan has one.
    pub async fn client_endpoint(&self, name: &str) -> anyhow::Result<Endpoint> {
        let member = &*self.member(name).await?;
        Ok(match &member.client_proxy {
            Some(proxy) => self.endpoint_at(proxy),
            None => self.direct_endpoint(member),
        })
    }

    pub(super) fn direct_endpoint(&self, member: &Member) -> Endpoint {
        match &member.control {
            Control::Remote(remote) => Endpoint {
                address: remote.client_address.clone(),
                tls: None,
            },
            _ => self.endpoint_at(&member.client),
        }
    }

    pub(super) fn endpoint_at(&self, port: &PortLease) -> Endpoint {
        Endpoint {
            address: format!("127.0.0.1:{}", port.port()),
            tls: self.tls.as_ref().map(|tls| Tls {
                ca_pem: tls.ca_pem.clone(),
                identities: Arc::clone(&tls.identities),
            }),
        }
    }

    pub(super) async fn names_where(&self, which: impl Fn(&Member) -> bool) -> Vec<String> {
        let members = self.members.lock().await;
        let found = members.iter().filter(|(_, member)| which(member));
        found.map(|(name, _)| name.clone()).collect()
    }

    pub(super) async fn of<T>(&self, name: &str, what: impl Fn(&Member) -> T) -> Option<T> {
        self.members.member(name).await.as_deref().map(what)
    }

    /// The members that have not been removed, in name order.
    pub async fn names(&self) -> Vec<String> {
        self.names_where(Member::is_present).await
    }

    pub(crate) async fn names_with_removed(&self) -> Vec<String> {
        self.names_where(|member| !member.is_service()).await
    }

    /// The removed members that are still running.
    pub(crate) async fn leaving(&self) -> Vec<String> {
        self.names_where(|member| member.life() == Life::Removed && member.is_running())
            .await
    }

    pub async fn voters(&self) -> Vec<String> {
        self.names_where(Member::is_voter).await
    }

    pub async fn has_quorum(&self) -> bool {
        let running = self.names_where(|m| m.is_voter() && m.is_running()).await;
        2 * running.len() > self.voters().await.len()
    }

    /// The voters that the plan has left able to serve: running, not paused and not partitioned.
    pub async fn serving(&self) -> Vec<String> {
        let serves = |m: &Member| {
            let up = m.is_running() && m.life() == Life::Up && !m.paused;
            up && m.is_voter() && !m.is_cut_off()
        };
        self.names_where(serves).await
    }

    pub async fn is_running(&self, name: &str) -> bool {
        self.of(name, Member::is_running).await == Some(true)
    }

    /// Whether a step has stopped the member, and none has started it since.
    pub(crate) async fn was_stopped(&self, name: &str) -> bool {
        self.of(name, |member| {
            member.life() == Life::Down && !member.is_running()
        })
        .await
            == Some(true)
    }

    pub async fn is_paused(&self, name: &str) -> bool {
        self.of(name, |member| member.paused).await == Some(true)
    }

    /// Whether link faults separate the member from the majority.
    pub async fn is_cut_off(&self, name: &str) -> bool {
        self.of(name, Member::is_cut_off).await == Some(true)
    }

    /// The member's ID, or 0 if it is not known yet.
    pub async fn id(&self, name: &str) -> u64 {
        self.of(name, |member| member.id).await.unwrap_or(0)
    }

    /// The member's advertised peer URL. Empty if there is no such member.
    pub(crate) async fn peer_url(&self, name: &str) -> String {
        let url = self.of(name, |member| member.peer_url(self.tls.is_some()));
        url.await.unwrap_or_default()
    }

    /// A member's peer listener, bypassing its proxy. `None` unless it is on this machine's loopback interface.
    pub(crate) async fn peer_endpoint(&self, name: &str) -> Option<Endpoint> {
        let endpoint = |member: &Member| {
            let is_local = matches!(member.control, Control::Local) && member.namespace.is_none();
            is_local.then(|| self.endpoint_at(&member.peer))
        };
        self.of(name, endpoint).await.flatten()
    }

    /// The member's advertised peer port, or 0 if there is no such member.
    pub async fn peer_port(&self, name: &str) -> u16 {
        let port = self.of(name, |member| member.advertised_peer_port()).await;
        port.unwrap_or(0)
    }

    /// The name of the member with this id, unless it has been removed.
    pub async fn name_of(&self, id: u64) -> Option<String> {
        let named = self
            .names_where(|m| m.id == id && id != 0 && m.is_present())
            .await;
        named.into_iter().next()
    }

    /// Adds a member to the list of started members, which lets its clients start.
    pub(super) fn announce(&self, name: &str) {
        self.present.send_if_modified(|present| {
            let is_new = !present.iter().any(|known| known == name);
            if is_new {
                present.push(name.to_owned());
            }
            is_new
        });
    }
}
