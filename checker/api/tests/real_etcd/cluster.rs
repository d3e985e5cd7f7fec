//! A cluster of the release under test.

use std::process::Command;
use std::time::Duration;

use api::pb::etcdserverpb::kv_client::KvClient;
use failpoints::fixture::{MemberConfig, MemberProcess, etcd};
use tonic::transport::{Channel, Endpoint};

use super::{TIMEOUT, range};

pub(super) struct Cluster {
    processes: Vec<MemberProcess>,
    members: Vec<MemberConfig>,
    flags: Vec<&'static str>,
    dir: tempfile::TempDir,
}

impl Cluster {
    /// Starts three members.
    pub(super) fn start() -> Self {
        // Disk latency does not affect the results, so skip fsync if the release supports it (3.5 and later).
        let help = Command::new(etcd()).arg("--help").output().unwrap();
        let help = [help.stdout, help.stderr].concat();
        let no_fsync =
            Some("--unsafe-no-fsync").filter(|flag| String::from_utf8_lossy(&help).contains(flag));
        Self::new(3, Vec::from_iter(no_fsync))
    }

    pub(super) fn single_member() -> Self {
        Self::new(1, Vec::new())
    }

    fn new(size: usize, flags: Vec<&'static str>) -> Self {
        let members = (0..size).map(|at| MemberConfig::new(&format!("m{at}")));
        let mut cluster = Self {
            processes: Vec::new(),
            members: members.collect(),
            flags,
            dir: tempfile::tempdir().unwrap(),
        };
        cluster.restart();
        cluster
    }

    /// Kills the running members, and starts all members.
    pub(super) fn restart(&mut self) {
        self.processes.clear();
        for member in &self.members {
            let data_dir = self.dir.path().join(&member.name);
            let mut command = Command::new(etcd());
            command
                .args(member.cluster_flags(&data_dir, &self.members))
                .args(["--bcrypt-cost=4", "--log-level=error"])
                .args(&self.flags);
            let process = MemberProcess::spawn(&mut command, data_dir.with_extension("log"));
            self.processes.push(process);
        }
    }

    pub(super) async fn connect(&self) -> Vec<Channel> {
        let mut channels = Vec::new();
        for at in 0..self.members.len() {
            channels.push(self.connect_to(at).await);
        }
        channels
    }

    /// Waits until a member serves a linearizable read.
    pub(super) async fn connect_to(&self, at: usize) -> Channel {
        let endpoint = Endpoint::from_shared(self.members[at].client.url())
            .unwrap()
            .timeout(TIMEOUT);
        for _ in 0..400 {
            if let Ok(channel) = endpoint.connect().await
                && KvClient::new(channel.clone())
                    .range(range("k", 0))
                    .await
                    .is_ok()
            {
                return channel;
            }
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        panic!("the member does not serve: {}", self.processes[at].log());
    }

    /// The data directory of the first member.
    pub(super) fn data_dir(&self) -> std::path::PathBuf {
        self.dir.path().join("m0")
    }
}
