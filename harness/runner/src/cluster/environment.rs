//! The infrastructure around a run's members: the commands in a `cmd-file:` store file, or a gateway to a running
//! cluster.

use std::net::Ipv4Addr;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use client::recorder::Recorder;
use deploy::{Alarm, Deployment, Gateway, RunningCluster, Site};
use futures_util::future::join_all;
use scenarios::plan::Plan;
use tokio::net::TcpListener;

use super::host::remote::RemoteState;
use super::member::{Control, Member};
use super::roster::lifecycle::{Lifecycle, State};
use super::{Cluster, Program};
use crate::system::console::errln;
use crate::system::usage::usage;

/// The file in a run directory that lists the results of the commands in the `cmd-file:` store file.
pub(crate) const COMMANDS_LOG: &str = "commands.log";

pub(super) const POLL: Duration = Duration::from_millis(25);

/// How a store is deployed, if it is not simply one local process per member.
#[derive(Debug)]
pub(crate) enum Topology {
    /// A deployment that a `cmd-file:` store file describes, and the program of each of its services.
    Deployed(Arc<Deployment>, Vec<Program>),
    Running(Arc<RunningCluster>),
}

/// Topologies are compared by identity.
impl PartialEq for Topology {
    fn eq(&self, other: &Self) -> bool {
        std::ptr::eq(self, other)
    }
}

impl Eq for Topology {}

impl Topology {
    pub(crate) fn deployment(&self) -> Option<&Deployment> {
        match self {
            Self::Deployed(deployment, _) => Some(deployment),
            Self::Running(_) => None,
        }
    }

    /// The number of members that the deployment prescribes. `None` if the scenario chooses it.
    pub(crate) fn members(&self) -> Option<u32> {
        match self {
            Self::Deployed(deployment, _) => deployment.members,
            Self::Running(cluster) => u32::try_from(cluster.members.len()).ok(),
        }
    }
}

/// The parts of a run that outlive its cluster, so that they can be cleaned up after a failure or Ctrl-C.
#[derive(Clone, Default)]
pub(crate) struct Environment {
    pub(super) site: Option<Arc<Site>>,
    pub(super) gateway: Option<Arc<Gateway>>,
    /// Whether the run is so long that members must purge their WAL and snapshot files.
    pub(super) purges_files: bool,
}

impl Environment {
    /// Creates the environment of the run in `dir`. Runs and sends nothing yet.
    pub(crate) fn new(plan: &Plan, program: &Program, dir: &Path) -> anyhow::Result<Self> {
        let mut environment = Self {
            purges_files: super::retention::purges_files(plan),
            ..Self::default()
        };
        match program.arguments.topology() {
            Some(Topology::Deployed(deployment, _)) => {
                let site = Site::new(deployment.clone(), &dir.join(COMMANDS_LOG));
                environment.site = Some(Arc::new(site));
            }
            Some(Topology::Running(cluster)) => {
                environment.gateway = Some(Arc::new(Gateway::new(cluster.clone())?));
            }
            None => {}
        }
        Ok(environment)
    }

    pub(super) async fn open(&self, members: u32, recorder: &Recorder) -> anyhow::Result<()> {
        let opened = match (&self.site, &self.gateway) {
            (Some(site), _) => site.open(members as usize).await,
            (None, Some(gateway)) => gateway.open(recorder.clone()).await,
            (None, None) => Ok(()),
        };
        opened.map_err(|error| usage(format!("{error:#}")))
    }

    /// Undoes what the run did outside its directory, and prints a warning for anything that remains.
    pub(crate) async fn close(self, is_interrupted: bool) {
        if is_interrupted && (self.site.is_some() || self.gateway.is_some()) {
            errln!("gauntlet: cleaning up; interrupt again to skip that");
        }
        let failures = match (&self.site, &self.gateway) {
            (Some(site), _) => site.close().await,
            (None, Some(gateway)) => gateway.close().await,
            (None, None) => Vec::new(),
        };
        for failure in failures {
            errln!("gauntlet: warning: cleaning up failed: {failure:#}");
        }
        if let Some(repair) = self.running_cluster().and_then(RunningCluster::repair) {
            errln!("gauntlet: {repair}");
        }
    }

    pub(super) fn running_cluster(&self) -> Option<&RunningCluster> {
        self.gateway.as_deref().map(Gateway::cluster)
    }

    /// Waits until a running cluster raises an alarm. Never returns for other stores.
    pub(crate) async fn wait_for_alarm(&self) -> Alarm {
        match self.running_cluster() {
            Some(cluster) => cluster.wait_for_alarm().await,
            None => std::future::pending().await,
        }
    }

    pub(super) fn remote_site(&self) -> Option<&Site> {
        let site = self.site.as_deref();
        site.filter(|site| site.deployment().remote.is_some())
    }

    pub(super) fn has_local_members(&self) -> bool {
        self.remote_site().is_none() && self.gateway.is_none()
    }

    /// Connects a new member to its remote or already running process. Does nothing for a local member.
    pub(super) async fn adopt(
        &self,
        name: &str,
        index: usize,
        member: &mut Member,
    ) -> anyhow::Result<()> {
        let local_address = (Ipv4Addr::LOCALHOST, member.client.port());
        if let Some(gateway) = &self.gateway {
            let found = gateway.cluster().members.get(index);
            let found =
                found.ok_or_else(|| usage(format!("--endpoints has no address for {name}")))?;
            gateway.serve(index, TcpListener::bind(local_address).await?);
            member.control = Control::External;
            member.lifecycle = Lifecycle::new(State::Serving);
            member.id = found.id;
            member.program.version.clone_from(&found.version);
        }
        if let Some(remote) = self
            .site
            .as_ref()
            .and_then(|site| site.deployment().remote.as_ref())
        {
            let mut state = RemoteState::new(remote.host(name)?);
            if member.client_proxy.is_some() {
                state.forward(TcpListener::bind(local_address).await?);
            }
            member.control = Control::Remote(state);
        }
        Ok(())
    }
}

impl Cluster {
    /// Starts the services, and then these members.
    pub(super) async fn start_all(&self, members: &[String]) -> anyhow::Result<()> {
        if self.host().is_shared() {
            members.iter().for_each(|name| self.roster().announce(name));
            return self.roster().record_membership().await;
        }
        // These commands come from the user's store file.
        let as_usage = |error: anyhow::Error| usage(format!("{error:#}"));
        if self.host().is_remote() {
            let started = join_all(members.iter().map(|name| self.host().start_remote(name)));
            let mut started = started.await.into_iter();
            return started.try_for_each(|started| started.map_err(as_usage));
        }
        for service in self.host().services() {
            self.start_service(&service).await.map_err(as_usage)?;
        }
        let have_peers = self.inner.options.program.arguments.uses("initial_cluster");
        for (index, name) in members.iter().enumerate() {
            self.spawn(name, None).await?;
            // Instances that share a database would race to create its schema.
            if index == 0 && members.len() > 1 && !have_peers {
                self.host().wait_until_listening(name).await?;
            }
        }
        Ok(())
    }
}
