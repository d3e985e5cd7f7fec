//! Starts a member's program on another data directory, with new ports and without its peers.

use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use checker::history::MachineProblem;
use client::rpc::Endpoint;
use failpoints::ports::{PortLease, lease};
use failpoints::process::{ExitStatus, Process, SpawnSpec};
use scenarios::plan::ClusterPlan;

use super::host::flags::Flags;
use super::host::{exhaustion, starved};
use super::launch::flag_of;
use super::{Cluster, RecordedProcess, find, free_bytes, logs};
use crate::system::capacity::MEMBER_BYTES;

/// Parts of the names of flags that need the run's certificates. Every lone member is started without them.
const CERTIFICATE_FLAGS: [&str; 5] = ["-file", "cert", "tls", "cipher", "auth-token"];

/// Parts of the names of flags and feature gates that make etcd change its state by itself, or only slow it down.
const ETCD_BACKGROUND_FLAGS: [&str; 4] = ["compact", "corrupt", "quota", "batch-limit"];

/// Heartbeat interval and election timeout in milliseconds. etcd must wait for a leader, and other stores must not.
pub(crate) const ETCD_TIMING: (u64, u64) = (5_000, 50_000);
const OTHER_TIMING: (u64, u64) = (20, 100);

#[derive(Clone, Copy)]
pub(crate) struct LoneSetup<'a> {
    pub(crate) name: &'a str,
    /// The parent of the data directory `data`.
    pub(crate) dir: &'a Path,
    /// Whether it is etcd, and waits for a stand-in leader, which has no TLS.
    pub(crate) has_stand_in: bool,
    /// Whether it gets the breakpoints of the run's [`ReachProbe`](super::ReachProbe), which take time.
    pub(crate) is_probed: bool,
    /// Whether it runs without the plan's flags, variables and shrunk constants, as it would without gauntlet.
    pub(crate) has_defaults: bool,
}

pub(crate) struct LoneMember {
    pub(crate) name: String,
    pub(crate) process: Process,
    pub(crate) started: Instant,
    endpoint: Endpoint,
    _client: PortLease,
    peer: PortLease,
    dir: PathBuf,
}

impl LoneMember {
    pub(crate) fn endpoint(&self) -> Endpoint {
        self.endpoint.clone()
    }

    pub(crate) async fn wait_until_listening(&self) {
        while !deploy::accepts_connections(&self.endpoint.address).await {
            tokio::time::sleep(Duration::from_millis(2)).await;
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

    /// The problem of the machine that may have made the member fail.
    pub(crate) fn machine_problem(&self) -> Option<MachineProblem> {
        if self.process.exited() == Some(ExitStatus::Signal(9)) {
            return Some(MachineProblem::Killed);
        }
        let log = self.dir.join("log");
        // A full disk cuts the log off at the end of a block, and other members may have freed their space since.
        let is_cut_off = log
            .metadata()
            .is_ok_and(|log| log.len().is_multiple_of(1024));
        let needed = if is_cut_off {
            10 * MEMBER_BYTES
        } else {
            MEMBER_BYTES
        };
        if free_bytes(&log).is_ok_and(|free| free < needed) {
            return Some(MachineProblem::DiskFull);
        }
        exhaustion::find_problem(&log, 0).map(|(problem, _)| problem)
    }

    pub(crate) fn processor_time(&self) -> Duration {
        starved::processor_time(&self.process)
    }

    pub(crate) async fn is_idle(&self) -> bool {
        starved::is_idle(&self.process).await
    }
}

/// The flag as a lone member gets it, if at all.
fn lone_flag(flag: &str, has_stand_in: bool) -> Option<String> {
    let background: &[&str] = if has_stand_in {
        &ETCD_BACKGROUND_FLAGS
    } else {
        &[]
    };
    let is_kept = |setting: &&str| {
        let name = setting.split('=').next().unwrap_or_default().to_lowercase();
        !CERTIFICATE_FLAGS
            .iter()
            .chain(background)
            .any(|part| name.contains(part))
    };
    let Some(gates) = flag.strip_prefix("--feature-gates=") else {
        return is_kept(&flag).then(|| flag.to_owned());
    };
    let kept: Vec<_> = gates.split(',').filter(is_kept).collect();
    (!kept.is_empty()).then(|| format!("--feature-gates={}", kept.join(",")))
}

fn lone_plan(plan: &ClusterPlan, name: &str, has_stand_in: bool) -> ClusterPlan {
    let mut plan = plan.clone();
    (plan.heartbeat_ms, plan.election_ms) = if has_stand_in {
        ETCD_TIMING
    } else {
        OTHER_TIMING
    };
    plan.flags = plan
        .flags_of(name)
        .iter()
        .filter_map(|flag| lone_flag(flag, has_stand_in))
        .collect();
    plan.env = plan.env_of(name).cloned().collect();
    plan.member_settings.clear();
    // etcd's assertions would double the time, and a release runs without them.
    let is_replaced = |variable: &String| {
        ["GOMAXPROCS=", "GOGC=", "ETCD_VERIFY="]
            .iter()
            .any(|name| variable.starts_with(name))
    };
    plan.env.retain(|variable| !is_replaced(variable));
    plan.env
        .extend(["GOMAXPROCS=2", "GOGC=400", "GAUNTLET_STORE_SERVE_ALONE=1"].map(String::from));
    plan
}

async fn lone_spec(
    cluster: &Cluster,
    setup: LoneSetup<'_>,
    client: &PortLease,
    peer: &PortLease,
) -> anyhow::Result<SpawnSpec> {
    let LoneSetup {
        name,
        dir,
        has_stand_in,
        ..
    } = setup;
    let options = cluster.options();
    let mut plan = lone_plan(&options.plan, name, has_stand_in);
    if setup.has_defaults {
        plan.flags.clear();
        plan.env.clear();
    }
    let tls = if has_stand_in {
        None
    } else {
        cluster.roster().tls()
    };
    let scheme = if tls.is_some() { "https" } else { "http" };
    let members = cluster.roster().lock().await;
    // A kept state may be that of a member which this cluster never had.
    let member = find(&members, name).or_else(|_| find(&members, "m1"))?;
    let initial_cluster = format!("{name}={scheme}://127.0.0.1:{}", peer.port());
    let flags = Flags {
        store_name: name,
        data_dir: dir.join("data"),
        client_port: client.port(),
        advertised_client_port: client.port(),
        address: Ipv4Addr::LOCALHOST,
        peer_port: peer.port(),
        advertised_peer_port: peer.port(),
        initial_cluster: &initial_cluster,
        existing: false,
        tls,
        plan: &plan,
        ..cluster.host().flags(
            name,
            member,
            options.planted.iter().filter_map(flag_of).collect(),
        )
    };
    let arguments = &options.program.arguments;
    let mut spec = SpawnSpec::new(&options.launcher, &options.program.binary, dir.join("log"));
    spec.log_filter = cluster.host().log_filter();
    spec.args
        .extend(arguments.fill(&flags).into_iter().map(Into::into));
    spec.envs = cluster.host().env(&flags);
    spec.cwd = Some(if arguments.uses("data_dir") {
        dir.to_owned()
    } else {
        dir.join("data")
    });
    Ok(spec)
}

impl Cluster {
    /// Starts a member, which must be [ended](Self::end_alone).
    pub(crate) async fn start_alone(&self, setup: LoneSetup<'_>) -> anyhow::Result<LoneMember> {
        Ok(self.launch_alone(setup, None).await?.0)
    }

    /// Like [`start_alone`](Self::start_alone), and records the process.
    pub(crate) async fn record_alone(
        &self,
        setup: LoneSetup<'_>,
    ) -> anyhow::Result<(LoneMember, Option<RecordedProcess>)> {
        let recordings = self.storage().recordings().context("nothing is recorded")?;
        let binary = &self.inner.options.program.binary;
        let recording = recordings
            .prepare(setup.name, binary, &setup.dir.join("data"))
            .await?;
        self.launch_alone(
            LoneSetup {
                is_probed: true,
                ..setup
            },
            Some(recording),
        )
        .await
    }

    async fn launch_alone(
        &self,
        setup: LoneSetup<'_>,
        mut recording: Option<RecordedProcess>,
    ) -> anyhow::Result<(LoneMember, Option<RecordedProcess>)> {
        let inner = &self.inner;
        let binary = &inner.options.program.binary;
        let client = lease()?;
        let peer = lease()?;
        let spec = lone_spec(self, setup, &client, &peer).await?;
        let started = Instant::now();
        let process = match recording {
            Some(_) => inner.spawner.spawn_recorded(spec).await?,
            None => inner.spawner.spawn_unsynced_paused(spec).await?,
        };
        if !setup.has_defaults {
            self.instruments().shrink(binary, &process).await;
        }
        if let Some(prepared) = recording {
            recording = Some(
                self.storage()
                    .record(
                        prepared,
                        &setup.dir.join("data"),
                        &process,
                        self.instruments().tracers(),
                        None,
                    )
                    .await?,
            );
        }
        if setup.is_probed {
            self.instruments().let_start(&process, binary).await;
        } else {
            // This fails only if the process has exited.
            let _ = process.resume();
        }
        let mut endpoint = self.roster().endpoint_at(&client);
        if setup.has_stand_in {
            endpoint.tls = None;
        }
        let member = LoneMember {
            name: setup.name.to_owned(),
            process,
            started,
            endpoint,
            _client: client,
            peer,
            dir: setup.dir.to_owned(),
        };
        Ok((member, recording))
    }

    pub(crate) async fn end_alone(&self, member: LoneMember) {
        // This fails only if the process has exited.
        let _ = member.process.kill();
        member.process.exit().await;
        self.instruments().tracers().forget(&member.process).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn flags_and_gates_are_omitted_by_their_names_only() {
        for (flag, expected) in [
            ("--client-cert-auth=true", None),
            (
                "--cors=https://tls.example",
                Some("--cors=https://tls.example"),
            ),
            ("--feature-gates=CompactHashCheck=true", None),
            (
                "--feature-gates=InitialCorruptCheck=true,LeaseCheckpoint=true",
                Some("--feature-gates=LeaseCheckpoint=true"),
            ),
        ] {
            assert_eq!(lone_flag(flag, true).as_deref(), expected);
        }
    }
}
