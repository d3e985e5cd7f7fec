//! One member: a process on loopback with its data in a directory of its own.

use std::process::Command;
use std::time::Duration;

use api::pb::etcdserverpb::{MemberListRequest, RangeRequest};
use api::pb::etcdserverpb::{cluster_client::ClusterClient, kv_client::KvClient};
use failpoints::fixture::{MemberConfig, MemberProcess, etcd};
use tonic::transport::{Channel, Endpoint};

/// The number of log lines to show: from the panic if there is one, otherwise the last.
const TAIL: usize = 12;

/// The program to start, with the arguments that come before etcd's flags.
#[derive(Clone, Debug)]
pub(crate) struct Program(Vec<String>);

impl Program {
    /// The etcd binary that `ETCD` names.
    pub(crate) fn reference() -> Self {
        Self(vec![etcd().display().to_string()])
    }

    /// The command line in `CONFORMANCE_SUBJECT`, or by default this crate's store.
    pub(crate) fn subject() -> Self {
        Self(match std::env::var("CONFORMANCE_SUBJECT") {
            Ok(line) => line.split_whitespace().map(String::from).collect(),
            // Enable the bugs that 3.5.16 has.
            Err(_) => [env!("CARGO_BIN_EXE_store-member")]
                .into_iter()
                .chain(
                    [
                        "CVE-2026-33343",
                        "CVE-2026-44283",
                        "CVE-2026-33413",
                        "PR 22139",
                    ]
                    .map(|bug| ["--bug", bug])
                    .into_iter()
                    .flatten(),
                )
                .map(String::from)
                .collect(),
        })
    }

    pub(crate) fn command(&self) -> Command {
        let mut command = Command::new(&self.0[0]);
        command.args(&self.0[1..]);
        command
    }
}

/// A running member, which is killed on drop.
pub(crate) struct Member {
    process: MemberProcess,
    _dir: tempfile::TempDir,
    _config: MemberConfig,
    pub(crate) client_url: String,
    pub(crate) peer_url: String,
    pub(crate) id: u64,
    pub(crate) channel: Channel,
}

impl Member {
    /// Starts a member and waits until it responds.
    ///
    /// # Panics
    /// If it does not within 20 s.
    pub(crate) async fn start(program: &Program) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let config = MemberConfig::new("m1");
        let (client_url, peer_url) = (config.client.url(), config.peer.url());
        let mut command = program.command();
        command
            .args(config.flags(&dir.path().join("data")))
            .args(["--bcrypt-cost=4", "--log-level=info"]);
        let mut process = MemberProcess::spawn(&mut command, dir.path().join("log"));

        let endpoint = Endpoint::from_shared(client_url.clone()).unwrap();
        for _ in 0..800 {
            if let Some(status) = process.exit_status() {
                panic!("{program:?} ended ({status}):\n{}", tail(&process.log()));
            }
            if let Some((id, channel)) = serves(&endpoint).await {
                return Self {
                    process,
                    _dir: dir,
                    _config: config,
                    client_url,
                    peer_url,
                    id,
                    channel,
                };
            }
            tokio::time::sleep(Duration::from_millis(25)).await;
        }
        panic!("{program:?} does not serve:\n{}", tail(&process.log()));
    }

    /// The tail of the member's log, if it has exited.
    pub(crate) fn death(&mut self) -> Option<String> {
        let status = self.process.exit_status()?;
        Some(format!("{status}\n{}", tail(&self.process.log())))
    }
}

/// The member's ID, if it serves a linearizable read.
async fn serves(endpoint: &Endpoint) -> Option<(u64, Channel)> {
    let ask = async {
        let channel = endpoint.connect().await.ok()?;
        let read = RangeRequest {
            key: b"k".to_vec(),
            ..RangeRequest::default()
        };
        KvClient::new(channel.clone()).range(read).await.ok()?;
        let list = ClusterClient::new(channel.clone())
            .member_list(MemberListRequest::default())
            .await
            .ok()?;
        Some((list.into_inner().header?.member_id, channel))
    };
    tokio::time::timeout(Duration::from_secs(2), ask)
        .await
        .ok()?
}

fn tail(log: &str) -> String {
    let lines: Vec<_> = log.lines().collect();
    let panic = lines.iter().position(|line| line.contains("panic"));
    let from = panic.unwrap_or(lines.len().saturating_sub(TAIL));
    let shown = lines.iter().skip(from).take(TAIL);
    shown.map(|line| format!("     | {line}\n")).collect()
}
