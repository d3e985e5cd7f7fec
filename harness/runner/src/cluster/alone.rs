//! Starts a member's program on another data directory, with new ports and without its peers.

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};

use anyhow::Context as _;
use checker::history::MachineProblem;
use client::rpc::Endpoint;
use failpoints::ports::{PortLease, lease};
use failpoints::process::{Process, SpawnSpec};
use scenarios::plan::{ClusterPlan, StoreKind};

use super::flags::Flags;
use super::processes::flag_of;
use super::{Cluster, RecordedProcess, exhaustion, find, logs, starved};

/// Parts of the flags that need the run's certificates, and that every lone member is started without.
const CERTIFICATE_FLAGS: [&str; 5] = ["-file", "cert", "tls", "cipher", "auth-token"];

/// Parts of the flags that make etcd change its state by itself, or only slow it down.
const ETCD_BACKGROUND_FLAGS: [&str; 4] = ["compact", "corrupt", "quota", "batch-limit"];

/// Heartbeat interval and election timeout in milliseconds. etcd must wait for a leader, and other stores must not.
pub(crate) const ETCD_TIMING: (u64, u64) = (5_000, 50_000);
const OTHER_TIMING: (u64, u64) = (20, 100);

pub(crate) struct LoneMember {
    pub(crate) process: Process,
    client: PortLease,
    peer: PortLease,
    dir: PathBuf,
}

impl LoneMember {
    pub(crate) fn endpoint(&self) -> Endpoint {
        Endpoint {
            address: format!("127.0.0.1:{}", self.client.port()),
            tls: None,
        }
    }

    pub(crate) fn peer_port(&self) -> u16 {
        self.peer.port()
    }

    pub(crate) fn data_dir(&self) -> PathBuf {
        self.dir.join("data")
    }

    /// The end of the log, in which the data directory is called `DATA`.
    pub(crate) fn last_lines(&self) -> Vec<String> {
        let data = self.data_dir().display().to_string();
        let lines = logs::final_lines(&self.dir.join("log"), 0, 24);
        lines
            .iter()
            .map(|line| line.replace(&data, "DATA"))
            .collect()
    }

    pub(crate) fn machine_problem(&self) -> Option<(MachineProblem, String)> {
        exhaustion::find_problem(&self.dir.join("log"), 0)
    }

    pub(crate) async fn is_idle(&self) -> bool {
        starved::is_idle(&self.process).await
    }
}

impl Cluster {
    fn lone_plan(&self) -> ClusterPlan {
        let options = &self.inner.options;
        let mut plan = options.plan.clone();
        let is_etcd = options.store.kind == StoreKind::Etcd;
        (plan.heartbeat_ms, plan.election_ms) = if is_etcd { ETCD_TIMING } else { OTHER_TIMING };
        let omitted = || {
            let background = ETCD_BACKGROUND_FLAGS.iter().filter(|_| is_etcd);
            CERTIFICATE_FLAGS.iter().chain(background)
        };
        plan.flags
            .retain(|flag| !omitted().any(|part| flag.to_lowercase().contains(part)));
        // etcd's assertions would double the time, and a release runs without them.
        let is_replaced = |variable: &String| {
            ["GOMAXPROCS=", "GOGC=", "ETCD_VERIFY="]
                .iter()
                .any(|name| variable.starts_with(name))
        };
        plan.env.retain(|variable| !is_replaced(variable));
        plan.env.extend(["GOMAXPROCS=2".into(), "GOGC=400".into()]);
        plan
    }

    async fn lone_spec(
        &self,
        name: &str,
        dir: &Path,
    ) -> anyhow::Result<(SpawnSpec, PortLease, PortLease)> {
        let (options, plan, client, peer) =
            (&self.inner.options, self.lone_plan(), lease()?, lease()?);
        let members = self.inner.members.lock().await;
        // A kept state may be that of a member which this cluster never had.
        let member = find(&members, name).or_else(|_| find(&members, "m1"))?;
        let initial_cluster = format!("{name}=http://127.0.0.1:{}", peer.port());
        let flags = Flags {
            data_dir: dir.join("data"),
            client_port: client.port(),
            advertised_client_port: client.port(),
            address: Ipv4Addr::LOCALHOST,
            peer_port: peer.port(),
            advertised_peer_port: peer.port(),
            initial_cluster: &initial_cluster,
            existing: false,
            tls: None,
            plan: &plan,
            ..self.flags(
                name,
                member,
                options.planted.iter().filter_map(flag_of).collect(),
            )
        };
        let arguments = &options.program.arguments;
        let mut spec = SpawnSpec::new(&options.launcher, &options.program.binary, dir.join("log"));
        spec.args
            .extend(arguments.fill(&flags).into_iter().map(Into::into));
        spec.envs = self.env(&flags);
        spec.cwd = Some(if arguments.uses("data_dir") {
            dir.to_owned()
        } else {
            dir.join("data")
        });
        Ok((spec, client, peer))
    }

    /// Starts the member `name` on the directory `data` in `dir`. It must be [ended](Self::end_alone). If `is_probed`, it
    /// gets the breakpoints of the run's [`ReachProbe`](super::ReachProbe), which take time.
    pub(crate) async fn start_alone(
        &self,
        name: &str,
        dir: &Path,
        is_probed: bool,
    ) -> anyhow::Result<LoneMember> {
        let (spec, client, peer) = self.lone_spec(name, dir).await?;
        let (inner, binary) = (&self.inner, spec.binary.clone());
        let process = if is_probed && inner.tracing.reach.is_some() {
            let process = inner.spawner.spawn_paused(spec).await?;
            inner.tracing.let_start(&process, &binary).await;
            process
        } else {
            inner.spawner.spawn_unsynced(spec).await?
        };
        Ok(LoneMember {
            process,
            client,
            peer,
            dir: dir.to_owned(),
        })
    }

    /// Like [`start_alone`](Self::start_alone), and records the process.
    pub(crate) async fn record_alone(
        &self,
        name: &str,
        dir: &Path,
    ) -> anyhow::Result<(LoneMember, RecordedProcess)> {
        let (spec, client, peer) = self.lone_spec(name, dir).await?;
        let (binary, data) = (spec.binary.clone(), dir.join("data"));
        let recording = self
            .recordings()
            .context("nothing is recorded")?
            .prepare(name, &binary, &data)
            .await?;
        let process = self.inner.spawner.spawn_recorded(spec).await?;
        let recording = self.record(recording, &data, &process, None).await?;
        self.inner.tracing.let_start(&process, &binary).await;
        Ok((
            LoneMember {
                process,
                client,
                peer,
                dir: dir.to_owned(),
            },
            recording,
        ))
    }

    pub(crate) async fn end_alone(&self, member: LoneMember) {
        // This fails only if the process has exited.
        let _ = member.process.kill();
        member.process.exit().await;
        self.inner.tracing.tracers.forget(&member.process).await;
    }

    /// Closes the proxies of the stopped members, which members that run alone would keep dialling.
    pub(crate) async fn close_proxies(&self) {
        for name in self.inner.members.lock().await.keys() {
            self.inner
                .proxies
                .iter()
                .for_each(|proxies| proxies.remove(name));
        }
    }

    /// The data directory of a member of the cluster.
    pub(crate) async fn data_dir(&self, name: &str) -> Option<PathBuf> {
        self.of(name, super::Member::data_dir).await
    }
}
