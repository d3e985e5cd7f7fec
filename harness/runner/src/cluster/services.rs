//! Services: processes that a store depends on, such as its SQL database. A `cmd-file:` store file declares them. They
//! run like members, but are not part of the cluster.
//!
//! Services start in the file's order, before the members. Each logs to `services/NAME/log`, and has a row in the
//! report's timeline. `kill`, `pause` and `resume` signal the service and all of its descendants. `restart` always
//! waits until the service is ready. A `cut` that isolates a member from all its peers also cuts it off from the
//! services.

use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use checker::history::How;
use failpoints::network::PeerProxies;
use failpoints::ports::PortLease;
use failpoints::process::Descendants;
use failpoints::process::Handle;

use super::environment::{Environment, POLL, Topology};
use super::launch::make_private;
use super::member::{Control, Member};
use super::{Cluster, Options, Ports, SERVICES_DIR, new_member};
use crate::system::usage::usage;

/// How long a service may take to shut down at the end of a run, before it is killed.
const SHUTDOWN_LIMIT: Duration = Duration::from_secs(3);

pub(super) struct ServiceState {
    /// The port of the proxy through which members reach the service, if the plan cuts links.
    _proxy: Option<PortLease>,
    descendants: Descendants,
}

/// Creates the ports, directory and proxy of each service, and runs its `setup` command.
pub(super) async fn prepare(
    environment: &Environment,
    options: &Options,
    ports: &mut Ports,
    proxies: Option<&PeerProxies>,
) -> anyhow::Result<Vec<(String, Member)>> {
    let mut prepared = Vec::new();
    let (Some(site), Some(Topology::Deployed(deployment, programs))) =
        (&environment.site, options.program.arguments.topology())
    else {
        return Ok(prepared);
    };
    for (service, program) in deployment.services.iter().zip(programs) {
        let name = &service.name;
        let mut member = new_member(options, SERVICES_DIR, name, ports)?;
        let proxy = member.proxy.take();
        if let (Some(proxies), Some(proxy)) = (proxies, &proxy) {
            let added = proxies.add(name, proxy.port(), member.client.port()).await;
            added.with_context(|| format!("cannot start the proxy of {name}"))?;
        }
        let port = proxy.as_ref().unwrap_or(&member.client).port();
        site.register_service(name, port, &member.data_dir());
        (member.client_proxy, member.gofail) = (None, None);
        member.program = program.clone();
        member.initial_cluster = format!("{name}={}", member.peer_url(false));
        member.control = Control::Service(ServiceState {
            _proxy: proxy,
            descendants: Descendants::default(),
        });
        prepared.push((name.clone(), member));
    }
    for (service, (_, member)) in deployment.services.iter().zip(&prepared) {
        make_private(&member.data_dir())?;
        let set_up = site.set_up_service(service, member.client.port()).await;
        set_up.map_err(|error| usage(format!("{error:#}")))?;
    }
    Ok(prepared)
}

impl Member {
    pub(super) fn set_descendants_paused(&mut self, pid: i32, paused: bool) {
        if let Control::Service(service) = &mut self.control {
            if paused {
                service.descendants.pause(pid);
            } else {
                service.descendants.resume();
            }
        }
    }

    /// Kills the processes that a service has started. All are paused first, so that none reacts to another's exit.
    pub(super) fn kill_descendants(&mut self, process: &Handle) {
        if let Control::Service(service) = &mut self.control
            && process.pause().is_ok()
        {
            service.descendants.pause(process.pid());
            service.descendants.kill();
        }
    }
}

impl Cluster {
    /// Starts a service, and waits until it is ready.
    pub(super) async fn start_service(&self, name: &str) -> anyhow::Result<()> {
        let site = self
            .host()
            .environment()
            .site
            .as_ref()
            .context("the store has no services")?;
        let service = site.deployment().service(name);
        let service = service.with_context(|| format!("there is no service {name}"))?;
        self.reap_descendants(name).await?;
        self.spawn(name, None).await?;
        let port = self.roster().member(name).await?.client.port();
        let (start, limit) = (Instant::now(), site.deployment().timeout);
        while !site.is_service_ready(service, port).await? {
            if let Some(exit) = self.host().unexpected_end(name).await {
                return Err(exit.into());
            }
            if start.elapsed() > limit {
                let seconds = limit.as_secs();
                bail!("{name} was not ready within {seconds} s; see {SERVICES_DIR}/{name}/log");
            }
            tokio::time::sleep(POLL).await;
        }
        self.storage().mark_served(name).await
    }

    /// Waits until the descendants of a service's previous process have exited.
    async fn reap_descendants(&self, name: &str) -> anyhow::Result<()> {
        let descendants = match &mut self.roster().member(name).await?.control {
            Control::Service(service) => std::mem::take(&mut service.descendants),
            _ => Descendants::default(),
        };
        descendants.kill_and_wait().await;
        Ok(())
    }

    /// Stops the services in reverse order. They get SIGTERM, so that they can release resources such as shared memory.
    pub(super) async fn stop_services(&self) -> anyhow::Result<()> {
        const CAUSE: &str = "the end of the run";
        for name in self.host().services().iter().rev() {
            if self.roster().is_running(name).await {
                let process = self.host().plan_end(name, How::Stopped, CAUSE).await?;
                // Pausing lists the descendants. They could not be found after the service has exited.
                if let Some(service) = self.roster().lock().await.get_mut(name) {
                    service.set_descendants_paused(process.pid(), true);
                    service.set_descendants_paused(process.pid(), false);
                }
                // It may exit at any time.
                let _ = process.terminate();
                if tokio::time::timeout(SHUTDOWN_LIMIT, process.exit())
                    .await
                    .is_err()
                {
                    let _ = self.host().plan_end(name, How::Killed, CAUSE).await?.kill();
                    process.exit().await;
                }
            }
            self.reap_descendants(name).await?;
        }
        Ok(())
    }
}
