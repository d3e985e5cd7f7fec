//! The member fixture of this workspace's tests. It is not part of the public API, and it panics on errors.
//!
//! It works with any program that takes etcd's flags. Tests wait for readiness with their own clients.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};

use crate::ports::{PortLease, lease};

/// The etcd binary that the environment variable `ETCD` names.
pub fn etcd() -> PathBuf {
    let path = std::env::var_os("ETCD");
    path.expect("set ETCD=/path/to/etcd").into()
}

/// A member's name and loopback ports, which stay the same across restarts.
pub struct MemberConfig {
    pub name: String,
    pub client: PortLease,
    pub peer: PortLease,
}

impl MemberConfig {
    /// Reserves the ports of a member.
    pub fn new(name: &str) -> Self {
        Self {
            name: name.to_owned(),
            client: lease().expect("a free port"),
            peer: lease().expect("a free port"),
        }
    }

    /// The flags of the only member of a cluster.
    pub fn flags(&self, data_dir: &Path) -> Vec<String> {
        self.cluster_flags(data_dir, [self])
    }

    /// The flags of one member of `cluster`. With etcd, a flag that is passed after them overrides them.
    pub fn cluster_flags<'a>(
        &self,
        data_dir: &Path,
        cluster: impl IntoIterator<Item = &'a Self>,
    ) -> Vec<String> {
        let mut flags = self.identity_flags(data_dir, cluster);
        flags.extend([
            format!("--listen-peer-urls={}", self.peer.url()),
            format!("--listen-client-urls={}", self.client.url()),
            format!("--advertise-client-urls={}", self.client.url()),
        ]);
        flags
    }

    /// The flags that `etcdctl snapshot restore` also takes.
    pub fn identity_flags<'a>(
        &self,
        data_dir: &Path,
        cluster: impl IntoIterator<Item = &'a Self>,
    ) -> Vec<String> {
        let peers: Vec<_> = cluster
            .into_iter()
            .map(|member| format!("{}={}", member.name, member.peer.url()))
            .collect();
        vec![
            format!("--name={}", self.name),
            format!("--data-dir={}", data_dir.display()),
            format!("--initial-advertise-peer-urls={}", self.peer.url()),
            format!("--initial-cluster={}", peers.join(",")),
        ]
    }
}

/// A member's process, which is killed on drop.
pub struct MemberProcess {
    child: Child,
    log: PathBuf,
}

impl MemberProcess {
    /// Starts `command`, and appends its output to the file `log`.
    pub fn spawn(command: &mut Command, log: PathBuf) -> Self {
        let output = File::options().create(true).append(true).open(&log);
        let output = output.unwrap_or_else(|error| panic!("{}: {error}", log.display()));
        let child = command
            .stdin(Stdio::null())
            .stdout(output.try_clone().expect("a free file descriptor"))
            .stderr(output)
            .spawn()
            .unwrap_or_else(|error| panic!("{command:?}: {error}"));
        Self { child, log }
    }

    pub fn pid(&self) -> i32 {
        self.child.id().cast_signed()
    }

    /// The exit status, or `None` while the process runs.
    pub fn exit_status(&mut self) -> Option<ExitStatus> {
        self.child.try_wait().expect("the process is a child")
    }

    /// The contents of the log file.
    pub fn log(&self) -> String {
        let bytes = std::fs::read(&self.log).expect("the log is readable");
        String::from_utf8_lossy(&bytes).into_owned()
    }

    /// Kills the process if it still runs, and waits for its exit.
    pub fn kill(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}

impl Drop for MemberProcess {
    fn drop(&mut self) {
        self.kill();
    }
}
