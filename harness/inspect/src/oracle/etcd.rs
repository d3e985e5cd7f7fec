//! Starts real etcd members on loopback, and sends them requests.

use std::fs::File;
use std::io::{Read as _, Write as _};
use std::net::TcpStream;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use api::pb::etcdserverpb as pb;
use api::pb::mvccpb::KeyValue;
use client::connect::ConnectOptions;
use failpoints::fixture::{MemberConfig, MemberProcess};
use nix::sys::signal::{Signal, kill};
use nix::sys::wait::{Id, WaitPidFlag, waitid};
use nix::unistd::Pid;
use reports::inspection::Inspection;
use semver::Version;
use tokio::runtime::Runtime;
use tonic::Status;
use tonic::transport::{Channel, Endpoint};

/// The timeout for waiting on etcd. Only a failing test reaches it.
const WAIT_LIMIT: Duration = Duration::from_secs(150);
const LONG_WAIT: Duration = Duration::from_secs(4);
/// The key that tests whether a member takes writes. It is not part of the data.
pub(super) const PROBE_KEY: &[u8] = b"~probe";
pub(super) const PASSWORD: &str = "secret";

/// Polls until `attempt` returns a value, or gives up after [`WAIT_LIMIT`]. Logs long waits.
#[track_caller]
pub(super) fn wait_for<T>(mut attempt: impl FnMut() -> Option<T>) -> Option<T> {
    let start = Instant::now();
    loop {
        let (result, waited) = (attempt(), start.elapsed());
        if result.is_some() || waited > WAIT_LIMIT {
            if waited > LONG_WAIT {
                eprintln!("waited {waited:.1?} at {}", std::panic::Location::caller());
            }
            return result;
        }
        std::thread::sleep(Duration::from_millis(20));
    }
}

pub(super) fn try_install(release: &Version) -> Result<install::Installed, install::InstallError> {
    install::install(release, &install::Options::from_env()?, &mut |_| {})
}

pub(super) fn install(release: &str) -> install::Installed {
    try_install(&release.parse().unwrap()).unwrap()
}

pub(super) fn member_dir(dir: &Path, member: usize) -> PathBuf {
    dir.join(format!("m{}", member + 1))
}

/// An etcd release to test against, and the addresses of three members. Data directories store these addresses, so only
/// one cluster can run at a time.
pub(super) struct Testbed {
    pub(super) release: Version,
    pub(super) binary: PathBuf,
    /// An etcdctl that can also restore snapshots.
    pub(super) etcdctl: PathBuf,
    members: [MemberConfig; 3],
    runtime: Runtime,
}

impl Testbed {
    pub(super) fn new(release: &str) -> Self {
        let tools = install(if release.starts_with("3.4.") {
            release
        } else {
            "3.5.16"
        });
        Self {
            release: release.parse().unwrap(),
            binary: install(release).binary,
            etcdctl: tools
                .etcdctl
                .expect("etcdctl is installed with this release"),
            members: ["m1", "m2", "m3"].map(MemberConfig::new),
            // A member that shuts down waits for its clients' connections, which only a running worker closes.
            runtime: tokio::runtime::Builder::new_multi_thread()
                .worker_threads(1)
                .enable_all()
                .build()
                .unwrap(),
        }
    }

    /// Starts members with another release from now on. The addresses and etcdctl stay.
    pub(super) fn switch_to(&mut self, release: &str) {
        self.release = release.parse().unwrap();
        self.binary = install(release).binary;
    }

    pub(super) fn client_url(&self, member: usize) -> String {
        self.members[member].client.url()
    }

    pub(super) fn peer_url(&self, member: usize) -> String {
        self.members[member].peer.url()
    }

    /// A learner responds too.
    pub(super) fn status(&self, member: usize) -> pb::StatusResponse {
        let client = self.anonymous_client(member, Duration::from_secs(1));
        let status = wait_for(|| {
            client
                .send(client.maintenance().status(pb::StatusRequest {}))
                .ok()
        });
        status.unwrap()
    }

    /// Waits until a learner has applied what m1 has.
    pub(super) fn wait_for_learner(&self, member: usize) {
        let applied = self.status(0).raft_applied_index;
        wait_for(|| (self.status(member).raft_applied_index >= applied).then_some(())).unwrap();
    }

    /// Reads all keys from a learner, once it has caught up with m1.
    pub(super) fn read_learner(&self, member: usize) -> Result<Vec<KeyValue>, Status> {
        self.wait_for_learner(member);
        let client = self.anonymous_client(member, Duration::from_secs(1));
        let range = pb::RangeRequest {
            key: b"\0".into(),
            range_end: PROBE_KEY.into(),
            serializable: true,
            ..Default::default()
        };
        Ok(client.send(client.kv().range(range))?.kvs)
    }

    /// Sends a quorum read through the v2 API, which adds an entry to the WAL.
    pub(super) fn read_v2(&self, member: usize) {
        let read = || -> std::io::Result<String> {
            let mut stream = TcpStream::connect(("127.0.0.1", self.members[member].client.port()))?;
            stream.write_all(b"GET /v2/keys/?quorum=true HTTP/1.0\r\n\r\n")?;
            std::io::read_to_string(stream)
        };
        wait_for(|| read().ok().filter(|response| response.contains(" 200 "))).unwrap();
    }

    /// Does what `gauntlet inspect --endpoints` does with the first `size` members.
    pub(super) fn inspect_running(&self, size: usize) -> Inspection {
        let options = ConnectOptions {
            endpoints: (0..size).map(|member| self.client_url(member)).collect(),
            ..ConnectOptions::default()
        };
        self.runtime
            .block_on(crate::inspect_running(&options))
            .unwrap()
    }

    /// The flags that name a member and the `peers` of its cluster.
    pub(super) fn identity(&self, member: usize, peers: &[usize]) -> Vec<String> {
        let config = &self.members[member];
        let peers = peers.iter().map(|peer| &self.members[*peer]);
        config.identity_flags(Path::new(&config.name), peers)
    }

    pub(super) fn save_backup(&self, member: usize, file: &Path) {
        let mut command = Command::new(&self.etcdctl);
        command
            .args(["--endpoints", &self.client_url(member), "snapshot", "save"])
            .arg(file);
        wait_for(|| command.output().unwrap().status.success().then_some(())).unwrap();
    }

    /// Restores a member's data directory in `dir`, for a cluster of `peers`.
    pub(super) fn restore(
        &self,
        dir: &Path,
        member: usize,
        backup: &Path,
        peers: &[usize],
        flags: &[&str],
    ) {
        let output = Command::new(&self.etcdctl)
            .current_dir(dir)
            .args(["snapshot", "restore"])
            .arg(backup)
            .args(self.identity(member, peers))
            .args(flags)
            .output()
            .unwrap();
        assert!(output.status.success(), "{output:?}");
    }

    /// Starts a member of a cluster of `size` members. Later flags override earlier ones.
    pub(super) fn start(&self, dir: &Path, member: usize, size: usize, flags: &[&str]) -> Process {
        self.start_binary(&self.binary, dir, member, size, flags)
    }

    pub(super) fn start_binary(
        &self,
        binary: &Path,
        dir: &Path,
        member: usize,
        size: usize,
        flags: &[&str],
    ) -> Process {
        let log = member_dir(dir, member).with_extension("log");
        // Discard the log of an earlier start, so that `fatal_line` describes this process.
        File::create(&log).unwrap();
        let config = &self.members[member];
        let mut command = Command::new(binary);
        command
            .current_dir(dir)
            .env("GOMAXPROCS", "2")
            .args(config.cluster_flags(Path::new(&config.name), &self.members[..size]))
            .args([
                "--heartbeat-interval=30",
                "--election-timeout=300",
                "--bcrypt-cost=4",
            ])
            .args(["--logger=zap", "--log-level=warn"])
            .args((self.release >= Version::new(3, 4, 10)).then_some("--unsafe-no-fsync"))
            .args(flags);
        Process(MemberProcess::spawn(&mut command, log))
    }

    pub(super) fn start_all(&self, dir: &Path, size: usize, flags: &[&str]) -> Vec<Process> {
        (0..size)
            .map(|member| self.start(dir, member, size, flags))
            .collect()
    }

    /// Whether the member has read its files and serves its peers. It does so without a quorum.
    pub(super) fn serves_peers(&self, member: usize) -> bool {
        let request = || {
            let mut stream = TcpStream::connect(("127.0.0.1", self.members[member].peer.port()))?;
            stream.set_read_timeout(Some(Duration::from_millis(200)))?;
            stream.write_all(b"GET /version HTTP/1.0\r\n\r\n")?;
            stream.read_exact(&mut [0])
        };
        request().is_ok()
    }

    /// Whether a running member says that its cluster has no version yet.
    pub(super) fn lacks_cluster_version(&self) -> bool {
        self.ask_peers("/version")
            .any(|text| text.contains("not_decided"))
    }

    /// Whether a running member has this peer URL in its member list. It responds without a quorum.
    pub(super) fn lists_peer(&self, url: &str) -> bool {
        self.ask_peers("/members")
            .any(|list| list.contains(&format!("\"{url}\"")))
    }

    /// The responses of the running members to a request at their peer URLs.
    fn ask_peers(&self, path: &str) -> impl Iterator<Item = String> {
        let ask = move |config: &MemberConfig| -> std::io::Result<String> {
            let mut stream = TcpStream::connect(("127.0.0.1", config.peer.port()))?;
            stream.set_read_timeout(Some(Duration::from_secs(5)))?;
            stream.write_all(format!("GET {path} HTTP/1.0\r\n\r\n").as_bytes())?;
            std::io::read_to_string(stream)
        };
        self.members.iter().flat_map(ask)
    }

    pub(super) fn anonymous_client(&self, member: usize, timeout: Duration) -> Client<'_> {
        let _context = self.runtime.enter();
        let channel = Endpoint::from_shared(self.client_url(member))
            .unwrap()
            .connect_lazy();
        Client {
            runtime: &self.runtime,
            channel,
            token: None,
            timeout,
        }
    }

    /// Connects to a member, and logs in if auth is enabled.
    pub(super) fn connect(
        &self,
        member: usize,
        user: &str,
        timeout: Duration,
    ) -> Result<Client<'_>, Status> {
        let mut client = self.anonymous_client(member, timeout);
        let login = pb::AuthenticateRequest {
            name: user.into(),
            password: PASSWORD.into(),
        };
        match client.send(client.auth().authenticate(client.request(login))) {
            Ok(response) => client.token = Some(response.token),
            Err(status) if status.message().contains("authentication is not enabled") => {}
            Err(status) => return Err(status),
        }
        Ok(client)
    }

    /// Waits until a member has a leader and has caught up with it.
    pub(super) fn client(&self, member: usize) -> Client<'_> {
        let mut last_error = None;
        let client = wait_for(|| {
            let client = self.connect(member, "root", Duration::from_secs(1));
            let client = client.and_then(|client| client.range(PROBE_KEY, b"").map(|_| client));
            client.map_err(|status| last_error = Some(status)).ok()
        });
        let client = client.unwrap_or_else(|| {
            panic!(
                "m{} of {} does not serve: {last_error:?}",
                member + 1,
                self.release
            )
        });
        Client {
            timeout: Duration::from_secs(10),
            ..client
        }
    }

    /// Writes through a member, and then reads all keys from it.
    pub(super) fn probe(&self, member: usize) -> Result<Vec<KeyValue>, Status> {
        let client = self.connect(member, "root", Duration::from_secs(1))?;
        client.put(pb::PutRequest {
            key: PROBE_KEY.into(),
            ..Default::default()
        })?;
        client.data()
    }
}

pub(super) struct Process(MemberProcess);

impl Process {
    pub(super) fn has_exited(&mut self) -> bool {
        self.0.exit_status().is_some()
    }

    /// Sends a signal. After SIGSTOP, waits until all threads have stopped.
    pub(super) fn signal(&mut self, signal: Signal) {
        if !self.has_exited() {
            let pid = Pid::from_raw(self.0.pid());
            kill(pid, signal).unwrap();
            if signal == Signal::SIGSTOP {
                let events = WaitPidFlag::WSTOPPED | WaitPidFlag::WEXITED | WaitPidFlag::WNOWAIT;
                waitid(Id::Pid(pid), events).unwrap();
            }
        }
    }

    /// Shuts the member down. A leader first tries to transfer its leadership.
    pub(super) fn stop(mut self) {
        self.signal(Signal::SIGTERM);
        wait_for(|| self.has_exited().then_some(()));
    }

    /// Shuts the members down one by one, with a pause in between. The pause saves time: a leader that has not yet
    /// noticed a peer's exit tries for seconds to transfer its leadership to that peer.
    pub(super) fn stop_all(processes: Vec<Self>) {
        for (position, process) in processes.into_iter().enumerate() {
            if position > 0 {
                std::thread::sleep(Duration::from_millis(250));
            }
            process.stop();
        }
    }

    pub(super) fn has_logged(&self, text: &str) -> bool {
        self.0.log().contains(text)
    }

    /// The log line that explains an exit.
    pub(super) fn fatal_line(&self) -> String {
        let log = self.0.log();
        let is_fatal = |line: &&str| {
            ["panic", "fatal", "permanently removed"]
                .iter()
                .any(|word| line.contains(word))
        };
        let line = log.lines().find(is_fatal).or(log.lines().last());
        line.unwrap_or_default().chars().take(400).collect()
    }
}

pub(super) struct Client<'t> {
    runtime: &'t Runtime,
    channel: Channel,
    token: Option<String>,
    timeout: Duration,
}

impl Client<'_> {
    pub(super) fn request<T>(&self, message: T) -> tonic::Request<T> {
        let mut request = tonic::Request::new(message);
        if let Some(token) = &self.token {
            request
                .metadata_mut()
                .insert("token", token.parse().unwrap());
        }
        request
    }

    pub(super) fn send<T>(
        &self,
        call: impl Future<Output = Result<tonic::Response<T>, Status>>,
    ) -> Result<T, Status> {
        let response = self
            .runtime
            .block_on(async { tokio::time::timeout(self.timeout, call).await });
        let response = response.map_err(|_| Status::deadline_exceeded("no response"))?;
        response.map(tonic::Response::into_inner)
    }

    pub(super) fn kv(&self) -> pb::kv_client::KvClient<Channel> {
        pb::kv_client::KvClient::new(self.channel.clone())
    }

    pub(super) fn auth(&self) -> pb::auth_client::AuthClient<Channel> {
        pb::auth_client::AuthClient::new(self.channel.clone())
    }

    pub(super) fn leases(&self) -> pb::lease_client::LeaseClient<Channel> {
        pb::lease_client::LeaseClient::new(self.channel.clone())
    }

    pub(super) fn cluster(&self) -> pb::cluster_client::ClusterClient<Channel> {
        pb::cluster_client::ClusterClient::new(self.channel.clone())
    }

    pub(super) fn maintenance(&self) -> pb::maintenance_client::MaintenanceClient<Channel> {
        pb::maintenance_client::MaintenanceClient::new(self.channel.clone())
    }

    pub(super) fn put(&self, put: pb::PutRequest) -> Result<pb::PutResponse, Status> {
        self.send(self.kv().put(self.request(put)))
    }

    pub(super) fn txn(&self, txn: pb::TxnRequest) -> Result<pb::TxnResponse, Status> {
        self.send(self.kv().txn(self.request(txn)))
    }

    pub(super) fn range(&self, key: &[u8], range_end: &[u8]) -> Result<pb::RangeResponse, Status> {
        let range = pb::RangeRequest {
            key: key.into(),
            range_end: range_end.into(),
            ..Default::default()
        };
        self.send(self.kv().range(self.request(range)))
    }

    pub(super) fn data(&self) -> Result<Vec<KeyValue>, Status> {
        Ok(self.range(b"\0", PROBE_KEY)?.kvs)
    }

    pub(super) fn member_id(&self) -> u64 {
        wait_for(|| self.range(PROBE_KEY, b"").ok()?.header)
            .unwrap()
            .member_id
    }
}
