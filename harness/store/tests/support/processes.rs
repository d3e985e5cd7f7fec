//! Clusters of real processes on loopback, for tests.
#![allow(dead_code, clippy::unwrap_used)]

use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::{Command, ExitStatus};
use std::time::{Duration, Instant};

use api::pb::etcdserverpb as pb;
use api::pb::etcdserverpb::auth_client::AuthClient;
use api::pb::etcdserverpb::cluster_client::ClusterClient;
use api::pb::etcdserverpb::kv_client::KvClient;
use api::pb::etcdserverpb::lease_client::LeaseClient;
use api::pb::etcdserverpb::maintenance_client::MaintenanceClient;
use failpoints::fixture::{MemberConfig, MemberProcess};
use failpoints::ports::{self, PortLease};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tonic::transport::{Channel, Endpoint};
use tonic::{Request, Status};

/// Flags with which a member that misses a few entries gets a snapshot.
pub(crate) const FEW_ENTRIES: [&str; 2] = [
    "--snapshot-count=10",
    "--experimental-snapshot-catchup-entries=5",
];

/// The time limit for anything that must happen.
pub(crate) const PATIENCE: Duration = Duration::from_secs(120);

pub(crate) struct Cluster {
    dir: tempfile::TempDir,
    pub(crate) members: Vec<Member>,
    flags: Vec<String>,
}

pub(crate) struct Member {
    child: Option<MemberProcess>,
    config: MemberConfig,
    gofail: PortLease,
}

impl Cluster {
    fn new(size: usize, flags: &[&str]) -> Self {
        let mut cluster = Self {
            dir: tempfile::tempdir().unwrap(),
            members: Vec::new(),
            flags: flags.iter().map(|&flag| flag.to_owned()).collect(),
        };
        for _ in 0..size {
            cluster.enlist();
        }
        cluster
    }

    /// Starts a cluster that the first member leads. Its election timeout is so long that a busy machine causes no
    /// election; `flags` may set another.
    pub(crate) async fn with_stable_leader(size: usize, flags: &[&str]) -> Self {
        let flags = [&["--election-timeout=30000"], flags].concat();
        if size == 1 {
            return Self::start(1, &flags).await;
        }
        let mut cluster = Self::new(size, &flags);
        // The last member holds the first election early, hands over, and is restarted with the long timeout.
        let last = size - 1;
        for at in 0..last {
            cluster.run(at, "new", &[]);
        }
        cluster.run(last, "new", &["--election-timeout=250"]);
        for at in 0..size {
            cluster.ready(at).await;
        }
        let target_id = cluster.status(0).await.header.unwrap().member_id;
        let start = Instant::now();
        while let leader @ 1.. = cluster.leader().await {
            let mut client = cluster.members[leader].maintenance();
            let moved = client
                .move_leader(pb::MoveLeaderRequest { target_id })
                .await;
            assert!(start.elapsed() < PATIENCE, "{moved:?}");
        }
        cluster.kill(last);
        cluster.run(last, "new", &[]);
        for at in 0..size {
            cluster.ready(at).await;
        }
        cluster
    }

    /// Starts `size` members and waits until each serves. A busy machine may cause an election at any time.
    pub(crate) async fn start(size: usize, flags: &[&str]) -> Self {
        let mut cluster = Self::new(size, flags);
        for at in 0..size {
            cluster.run(at, "new", &[]);
        }
        for at in 0..size {
            cluster.ready(at).await;
        }
        cluster
    }

    /// Adds a member without starting it.
    pub(crate) fn enlist(&mut self) -> usize {
        self.members.push(Member {
            config: MemberConfig::new(&format!("m{}", self.members.len() + 1)),
            gofail: ports::lease().unwrap(),
            child: None,
        });
        self.members.len() - 1
    }

    pub(crate) fn run(&mut self, at: usize, state: &str, more: &[&str]) {
        self.run_with_failpoints(at, state, more, "");
    }

    pub(crate) fn run_with_failpoints(
        &mut self,
        at: usize,
        state: &str,
        more: &[&str],
        failpoints: &str,
    ) {
        let peers = self.members.iter().map(|member| &member.config);
        let member = &self.members[at];
        let data_dir = self.dir.path().join(&member.config.name);
        let mut command = Command::new(env!("CARGO_BIN_EXE_store-member"));
        command
            .args(member.config.cluster_flags(&data_dir, peers))
            .arg(format!("--initial-cluster-state={state}"))
            .args([
                "--heartbeat-interval=50",
                "--election-timeout=500",
                "--bcrypt-cost=4",
            ])
            .args(&self.flags)
            .args(more)
            .env("GOFAIL_FAILPOINTS", failpoints)
            .env("GOFAIL_HTTP", format!("127.0.0.1:{}", member.gofail.port()));
        self.members[at].child = Some(MemberProcess::spawn(&mut command, self.log_path(at)));
    }

    /// Stops passing this flag to members that start from now on.
    pub(crate) fn remove_flag(&mut self, flag: &str) {
        self.flags.retain(|passed| passed != flag);
    }

    pub(crate) async fn restart(&mut self, at: usize) {
        self.run(at, "new", &[]);
        self.ready(at).await;
    }

    /// Waits until a member serves a linearizable read.
    pub(crate) async fn ready(&mut self, at: usize) {
        let start = Instant::now();
        loop {
            if let Some(status) = self.members[at].exited() {
                panic!("m{} ended with {status}: {}", at + 1, self.log(at));
            }
            if self.get(at, "").await.is_ok() {
                return;
            }
            assert!(start.elapsed() < PATIENCE, "{}", self.log(at));
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    fn log_path(&self, at: usize) -> PathBuf {
        self.dir
            .path()
            .join(format!("{}.log", self.members[at].config.name))
    }

    pub(crate) fn log(&self, at: usize) -> String {
        std::fs::read_to_string(self.log_path(at)).unwrap()
    }

    pub(crate) fn wal_contains(&self, at: usize, text: &str) -> bool {
        let data_dir = self.dir.path().join(&self.members[at].config.name);
        let files = std::fs::read_dir(data_dir.join("member/wal")).unwrap();
        let mut contents = files.map(|file| std::fs::read(file.unwrap().path()).unwrap());
        contents.any(|bytes| String::from_utf8_lossy(&bytes).contains(text))
    }

    pub(crate) fn kill(&mut self, at: usize) {
        self.members[at].child.take().unwrap().kill();
    }

    pub(crate) async fn put(&self, at: usize, key: &str, value: &str) -> Result<i64, Status> {
        let put = pb::PutRequest {
            key: key.into(),
            value: value.into(),
            ..Default::default()
        };
        let answer = self.members[at].kv().put(put).await?.into_inner();
        Ok(answer.header.unwrap().revision)
    }

    /// Retries a put until it is acknowledged, since an election may be in progress.
    pub(crate) async fn keep_putting(&self, at: usize, key: &str, value: &str) {
        let start = Instant::now();
        while let Err(status) = self.put(at, key, value).await {
            assert!(start.elapsed() < PATIENCE, "{status}");
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    /// The values of a key, or of all keys if `key` is empty.
    pub(crate) async fn get(&self, at: usize, key: &str) -> Result<Vec<String>, Status> {
        let mut range = pb::RangeRequest {
            key: key.into(),
            ..Default::default()
        };
        if key.is_empty() {
            (range.key, range.range_end) = (vec![0], vec![0]);
        }
        let answer = self.members[at].kv().range(range).await?.into_inner();
        let values = answer
            .kvs
            .into_iter()
            .map(|kv| String::from_utf8(kv.value).unwrap());
        Ok(values.collect())
    }

    pub(crate) async fn status(&self, at: usize) -> pb::StatusResponse {
        let mut client = self.members[at].maintenance();
        client
            .status(pb::StatusRequest {})
            .await
            .unwrap()
            .into_inner()
    }

    /// The index of the leader.
    pub(crate) async fn leader(&self) -> usize {
        let start = Instant::now();
        while start.elapsed() < PATIENCE {
            for at in 0..self.members.len() {
                if self.members[at].child.is_none() {
                    continue;
                }
                let status = self.status(at).await;
                if status.leader != 0 && status.leader == status.header.unwrap().member_id {
                    return at;
                }
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        panic!("nobody leads");
    }

    /// Waits until these members have the same revision, and returns whether their hashes agree.
    pub(crate) async fn agree(&self, members: &[usize]) -> bool {
        let start = Instant::now();
        let mut previous = Vec::new();
        let mut repeats = 0;
        loop {
            let mut seen = Vec::new();
            let mut is_applying = false;
            for &at in members {
                let status = self.status(at).await;
                is_applying |= status.raft_applied_index < status.raft_index;
                let mut client = self.members[at].maintenance();
                let hash = client.hash_kv(pb::HashKvRequest::default()).await;
                let hash = hash.unwrap().into_inner();
                seen.push((
                    status.raft_applied_index,
                    hash.header.unwrap().revision,
                    hash.hash,
                ));
            }
            let applied = seen.windows(2).all(|two| two[0].0 == two[1].0);
            let agreed = seen.windows(2).all(|two| two[0] == two[1]);
            // An index and a hash are read separately, so only a difference that persists counts.
            let is_settled = applied && !is_applying && seen == previous;
            repeats = if is_settled { repeats + 1 } else { 0 };
            if agreed || repeats == 10 {
                return agreed;
            }
            assert!(start.elapsed() < PATIENCE, "{seen:?}");
            previous = seen;
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
    }

    /// Adds users, each with the password "secret" and a role of its name.
    pub(crate) async fn add_users(&self, names: &[&str]) {
        let mut auth = self.members[0].auth();
        for &name in names {
            let user = pb::AuthUserAddRequest {
                name: name.into(),
                password: "secret".into(),
                ..Default::default()
            };
            auth.user_add(user).await.unwrap();
            let role = pb::AuthRoleAddRequest { name: name.into() };
            auth.role_add(role).await.unwrap();
            let grant = pb::AuthUserGrantRoleRequest {
                user: name.into(),
                role: name.into(),
            };
            auth.user_grant_role(grant).await.unwrap();
        }
    }
}

impl Member {
    pub(crate) fn client_url(&self) -> String {
        self.config.client.url()
    }

    pub(crate) fn peer_url(&self) -> String {
        self.config.peer.url()
    }

    fn channel(&self) -> Channel {
        Endpoint::from_shared(self.client_url())
            .unwrap()
            .connect_timeout(PATIENCE)
            .timeout(PATIENCE)
            .connect_lazy()
    }

    pub(crate) fn kv(&self) -> KvClient<Channel> {
        KvClient::new(self.channel())
    }

    pub(crate) fn lease(&self) -> LeaseClient<Channel> {
        LeaseClient::new(self.channel())
    }

    pub(crate) fn auth(&self) -> AuthClient<Channel> {
        AuthClient::new(self.channel())
    }

    pub(crate) fn cluster(&self) -> ClusterClient<Channel> {
        ClusterClient::new(self.channel())
    }

    pub(crate) fn maintenance(&self) -> MaintenanceClient<Channel> {
        MaintenanceClient::new(self.channel())
    }

    pub(crate) fn exited(&mut self) -> Option<ExitStatus> {
        self.child.as_mut()?.exit_status()
    }

    pub(crate) fn signal(&self, signal: Signal) {
        let pid = self.child.as_ref().unwrap().pid();
        kill(Pid::from_raw(pid), signal).unwrap();
    }

    /// Waits until the member exits.
    pub(crate) async fn end(&mut self) -> ExitStatus {
        let start = Instant::now();
        loop {
            if let Some(status) = self.exited() {
                self.child = None;
                return status;
            }
            assert!(start.elapsed() < PATIENCE, "still there");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    /// Sets a failpoint, as gofail's endpoint does.
    pub(crate) fn failpoint(&self, name: &str, terms: &str) {
        self.call_gofail(&format!("PUT /{name}"), terms);
    }

    /// Whether a failpoint has been hit since it was set.
    pub(crate) fn has_hit(&self, name: &str) -> bool {
        self.call_gofail(&format!("GET /{name}/count"), "").trim() != "0"
    }

    /// Returns the body of the response.
    fn call_gofail(&self, request: &str, body: &str) -> String {
        let mut stream = TcpStream::connect(("127.0.0.1", self.gofail.port())).unwrap();
        let length = body.len();
        write!(
            stream,
            "{request} HTTP/1.1\r\nHost: gofail\r\nContent-Length: {length}\r\nConnection: close\r\n\r\n{body}"
        )
        .unwrap();
        let mut answer = String::new();
        stream.read_to_string(&mut answer).unwrap();
        assert!(
            answer.contains(" 204 ") || answer.contains(" 200 "),
            "{answer}"
        );
        answer.split_once("\r\n\r\n").unwrap().1.to_owned()
    }
}

/// A request with a token.
pub(crate) fn with_token<T>(token: &str, message: T) -> Request<T> {
    let mut request = Request::new(message);
    request
        .metadata_mut()
        .insert("token", token.parse().unwrap());
    request
}
