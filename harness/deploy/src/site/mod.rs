//! Runs the commands of a deployment during one run.
//!
//! Commands such as `setup` run in the store file's directory, with gauntlet's environment plus `env`. They get a
//! variable of `env` only if every placeholder in its value applies to them. `commands.log` in the run directory has
//! their durations, exit codes and error output.
//!
//! A run cleans up with `heal`, `resume`, `kill` and `teardown` as needed, also after Ctrl-C, SIGTERM or SIGHUP. A
//! second signal, or SIGKILL, skips that.

mod links;
mod members;

use std::collections::BTreeMap;
use std::fs::{File, TryLockError};
use std::path::Path;
use std::process::Command;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use futures_util::future::join_all;

pub use self::links::{LinkFault, LinkFaults};
use self::members::MemberState;
use crate::command::{Executor, Finished, Hook};
use crate::deployment::{Deployment, Service};
use crate::probe::accepts_connections;
use crate::text::{Text, Variables};

/// How long a run waits for other runs on the same remote members.
const LOCK_LIMIT: Duration = Duration::from_secs(24 * 3600);

const POLL: Duration = Duration::from_millis(50);

/// A deployment in use by one run. Call [`Site::close`] however the run ends.
pub struct Site {
    deployment: Arc<Deployment>,
    executor: Executor,
    state: Mutex<State>,
    links: tokio::sync::Mutex<links::LinkState>,
}

#[derive(Default)]
struct State {
    /// The values of the placeholders that every command may use.
    variables: Variables,
    /// The TOML file that describes the store. It is locked while the run uses the remote members that it lists.
    lock: Option<File>,
    needs_teardown: bool,
    /// The remote members that the run has begun to set up.
    members: BTreeMap<String, MemberState>,
}

impl Site {
    /// Creates a site that logs its commands to `log`. Runs nothing yet.
    pub fn new(deployment: Arc<Deployment>, log: &Path) -> Self {
        let variables = [
            ("store_dir".into(), deployment.dir.display().to_string()),
            (
                "run_id".into(),
                format!("gauntlet{:016x}", crate::random_id()),
            ),
        ];
        Self {
            executor: Executor::new(deployment.dir.clone(), deployment.timeout, log.to_owned()),
            deployment,
            state: Mutex::new(State {
                variables: variables.into(),
                ..State::default()
            }),
            links: tokio::sync::Mutex::default(),
        }
    }

    pub fn deployment(&self) -> &Deployment {
        &self.deployment
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Runs the user's setup commands: the one for the whole deployment, and one for each of the first `members` remote
    /// members.
    pub async fn open(&self, members: usize) -> anyhow::Result<()> {
        let remote = self.deployment.remote.iter();
        let all_hosts = Vec::from_iter(remote.flat_map(|remote| &remote.hosts));
        let hosts = &all_hosts[..members.min(all_hosts.len())];
        if !hosts.is_empty() {
            self.lock_file().await?;
        }
        // `setup` and `teardown` may delete data. Those of the whole deployment may do so on any host.
        let is_global = self.deployment.setup.is_some() || self.deployment.teardown.is_some();
        let affected = if is_global { &all_hosts[..] } else { hosts };
        join_all_ok(affected.iter().map(|host| self.check_unused(host))).await?;
        self.state().needs_teardown = true;
        self.run_global("setup", &self.deployment.setup).await?;
        join_all_ok(hosts.iter().map(|host| self.set_up_member(&host.name))).await
    }

    /// Waits until no other run on this machine uses the same `cmd-file:` store file.
    async fn lock_file(&self) -> anyhow::Result<()> {
        let path = self.deployment.file.display();
        let file =
            File::open(&self.deployment.file).with_context(|| format!("cannot open {path}"))?;
        let start = Instant::now();
        loop {
            match file.try_lock() {
                Ok(()) => break,
                Err(TryLockError::WouldBlock) if start.elapsed() < LOCK_LIMIT => {
                    tokio::time::sleep(POLL).await;
                }
                Err(error) => bail!("cannot lock {path}: {error}"),
            }
        }
        self.state().lock = Some(file);
        Ok(())
    }

    /// Heals the faults of remote members, stops them, and runs the teardown commands. Returns the failures, none of
    /// which stops the remaining commands.
    pub async fn close(&self) -> Vec<anyhow::Error> {
        // A command that injects a fault must finish before the fault is healed.
        self.executor.wait_idle().await;
        let members = std::mem::take(&mut self.state().members);
        let closing = members
            .iter()
            .map(|(name, state)| self.close_member(name, state));
        let mut failures = Vec::from_iter(join_all(closing).await.into_iter().flatten());
        if std::mem::take(&mut self.state().needs_teardown) {
            let teardown = self.run_global("teardown", &self.deployment.teardown);
            failures.extend(teardown.await.err());
        }
        self.state().lock = None;
        failures
    }

    /// A member's or service's values for the placeholders in the `cmd-file:` store file.
    pub fn variables(&self, name: &str) -> Variables {
        let mut variables = self.state().variables.clone();
        if let Some(Ok(host)) = self
            .deployment
            .remote
            .as_ref()
            .map(|remote| remote.host(name))
        {
            variables.extend(host.variables.clone());
        }
        variables
    }

    /// The environment variables that the `cmd-file:` store file sets for a member or service, before placeholders are
    /// filled in.
    pub fn env(&self, name: &str) -> &[(String, Text)] {
        let service = self.deployment.service(name);
        service.map_or(&self.deployment.env, |service| &service.env)
    }

    /// Sets the placeholders through which other commands refer to a service.
    pub fn register_service(&self, name: &str, port: u16, data_dir: &Path) {
        self.state().variables.extend([
            (format!("{name}.host"), "127.0.0.1".to_owned()),
            (format!("{name}.port"), port.to_string()),
            (format!("{name}.data_dir"), data_dir.display().to_string()),
        ]);
    }

    /// Runs the `setup` command of a service that will listen on `port`.
    pub async fn set_up_service(&self, service: &Service, port: u16) -> anyhow::Result<()> {
        if let Some(setup) = &service.setup {
            self.run_for_service("setup", setup, service, port)
                .await?
                .check()?;
        }
        Ok(())
    }

    /// Whether a service accepts connections on `port`, and its `ready` command succeeds.
    pub async fn is_service_ready(&self, service: &Service, port: u16) -> anyhow::Result<bool> {
        let Some(ready) = &service.ready else {
            return Ok(accepts_connections(&format!("127.0.0.1:{port}")).await);
        };
        let finished = self.run_for_service("ready", ready, service, port).await?;
        Ok(finished.status.success())
    }

    async fn run_for_service(
        &self,
        key: &str,
        hook: &Hook,
        service: &Service,
        port: u16,
    ) -> anyhow::Result<Finished> {
        let name = &service.name;
        let mut variables = self.variables(name);
        let data_dir = variables.get(&format!("{name}.data_dir")).cloned();
        variables.extend([
            ("name".to_owned(), name.clone()),
            ("data_dir".to_owned(), data_dir.unwrap_or_default()),
            ("client_host".to_owned(), "127.0.0.1".to_owned()),
            ("client_port".to_owned(), port.to_string()),
        ]);
        let mut command = hook.command(&variables);
        self.set_env(&mut command, name, &variables);
        self.executor.run(format!("{key} {name}"), command).await
    }

    async fn run_global(&self, key: &str, hook: &Option<Hook>) -> anyhow::Result<()> {
        if let Some(hook) = hook {
            let command = hook.command(&self.variables(""));
            self.execute(key.to_owned(), "", command).await?.check()?;
        }
        Ok(())
    }

    /// Runs a command with gauntlet's environment, extended by that of the member or service `name`.
    async fn execute(
        &self,
        label: String,
        name: &str,
        mut command: Command,
    ) -> anyhow::Result<Finished> {
        self.set_env(&mut command, name, &self.variables(name));
        self.executor.run(label, command).await
    }

    /// Unsets a variable if one of its placeholders has no value, since `{data_dir}/db` would become `/db`.
    fn set_env(&self, command: &mut Command, name: &str, variables: &Variables) {
        for (key, value) in self.env(name) {
            if value.can_fill_from(variables) {
                command.env(key, value.fill_from(variables));
            } else {
                command.env_remove(key);
            }
        }
    }
}

/// Runs all futures to their end, and returns the first error.
async fn join_all_ok(
    futures: impl IntoIterator<Item = impl Future<Output = anyhow::Result<()>>>,
) -> anyhow::Result<()> {
    join_all(futures).await.into_iter().collect()
}

#[cfg(test)]
mod tests {
    use std::net::TcpListener;

    use super::*;

    /// A site with one remote member, whose commands append their names to the file `calls`.
    fn site(dir: &Path, port: u16, teardown: &str) -> Site {
        let command = |name: &str| format!("sh -c 'echo {name} >> calls'");
        let mut text = format!("teardown = \"{}\"\n[remote]\n", command("last"));
        for key in ["setup", "start", "kill", "pause", "resume"] {
            text += &format!("{key} = \"{}\"\n", command(key));
        }
        text += &format!(
            "teardown = '{teardown}'\nmembers = [{{ host = 'a', client = '127.0.0.1:{port}', peer = '127.0.0.1:{port}' }}]"
        );
        parse_site(dir, &text)
    }

    fn parse_site(dir: &Path, text: &str) -> Site {
        let path = dir.join("store.toml");
        std::fs::write(&path, text).unwrap();
        let deployment =
            Deployment::new(&path, &toml::from_str(text).unwrap(), &["data_dir".into()]).unwrap();
        Site::new(Arc::new(deployment), &dir.join("log"))
    }

    #[tokio::test]
    async fn closing_undoes_an_abandoned_fault_and_survives_a_failure() {
        let dir = tempfile::tempdir().unwrap();
        let port = failpoints::ports::lease().unwrap();
        let site = site(dir.path(), port.port(), "false");
        site.open(1).await.unwrap();
        // The future is dropped after its first poll, as after Ctrl-C.
        let _ = futures_util::FutureExt::now_or_never(site.pause("m1"));
        let failures = site.close().await;
        let calls = std::fs::read_to_string(dir.path().join("calls")).unwrap();
        assert_eq!(calls, "setup\npause\nresume\nlast\n");
        assert!(failures[0].to_string().contains("`teardown m1` failed"));
    }

    /// A `[remote]` table of members with these client and peer ports.
    fn remote_table(ports: &[(u16, u16)]) -> String {
        let members = ports.iter().map(|(client, peer)| {
            format!("{{ host = 'a', client = '127.0.0.1:{client}', peer = '127.0.0.1:{peer}' }},")
        });
        format!(
            "[remote]\nstart = 'true'\nkill = 'true'\nmembers = [{}]\n",
            String::from_iter(members)
        )
    }

    #[tokio::test]
    async fn setup_runs_only_if_every_connection_is_refused() {
        let leases = [(); 2].map(|()| failpoints::ports::lease().unwrap());
        let [free, other] = leases.each_ref().map(|lease| lease.port());
        // This listener closes connections, as one that expects TLS does.
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
        let closing = listener.local_addr().unwrap().port();
        tokio::spawn(async move { while listener.accept().await.is_ok() {} });
        // A full backlog drops packets, as a firewall does.
        let socket = tokio::net::TcpSocket::new_v4().unwrap();
        socket.bind(([127, 0, 0, 1], 0).into()).unwrap();
        let full = socket.listen(0).unwrap();
        let _queued = std::net::TcpStream::connect(full.local_addr().unwrap()).unwrap();
        let dropping = full.local_addr().unwrap().port();
        for (table, expected) in [
            (remote_table(&[(closing, free)]), "client address of m1"),
            (remote_table(&[(free, closing)]), "peer address of m1"),
            (remote_table(&[(free, other), (closing, other)]), "of m2"),
            (remote_table(&[(free, dropping)]), "cannot tell"),
            (
                remote_table(&[(free, dropping)]) + "private_peers = true",
                "opened",
            ),
        ] {
            let dir = tempfile::tempdir().unwrap();
            let site = parse_site(dir.path(), &format!("setup = 'touch ran'\n{table}"));
            let result = site
                .open(1)
                .await
                .map_or_else(|error| error.to_string(), |()| "opened".into());
            assert!(result.contains(expected), "{table}: {result}");
            assert_eq!(dir.path().join("ran").exists(), expected == "opened");
        }
    }

    #[tokio::test]
    async fn a_probe_that_fails_itself_does_not_prove_a_partition() {
        let listeners = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
        let ports = listeners
            .each_ref()
            .map(|listener| listener.local_addr().unwrap().port());
        let table = remote_table(&ports.map(|port| (port, port)));
        let cases = [
            ("test ! -e cut -o {name} = {to.name}", true),
            ("test ! -e cut", false),
            ("test ! -e cut -a {name} != {to.name}", true),
            ("test ! -e cut -a {name} != {to.name} || cat missing", false),
        ];
        join_all(cases.map(async |(probe, is_proof)| {
            let dir = tempfile::tempdir().unwrap();
            let commands =
                format!("partition = 'touch cut'\nheal = 'true'\nprobe = \"sh -c '{probe}'\"");
            let site = parse_site(dir.path(), &format!("{table}{commands}"));
            site.update("m2", |member| member.may_run = true);
            let faults = [(("m1".into(), "m2".into()), LinkFault::Partition)];
            let result = site.set_link_faults(|| Ok(faults.into())).await;
            assert_eq!(result.is_ok(), is_proof, "{probe}: {result:?}");
        }))
        .await;
    }

    #[tokio::test]
    async fn a_command_never_gets_a_path_without_its_directory() {
        let dir = tempfile::tempdir().unwrap();
        let keys = "env = { DB = '{data_dir}/db' }\nsetup = \"sh -c 'echo =$DB >> seen'\"\n";
        let site = parse_site(
            dir.path(),
            &format!("{keys}[[service]]\nname = 's'\ncommand = 'true'\n{keys}"),
        );
        site.open(1).await.unwrap();
        site.register_service("s", 1, Path::new("/data"));
        site.set_up_service(&site.deployment.services[0], 1)
            .await
            .unwrap();
        let seen = std::fs::read_to_string(dir.path().join("seen")).unwrap();
        assert_eq!(seen, "=\n=/data/db\n");
    }

    #[tokio::test]
    async fn no_command_runs_if_a_store_already_listens() {
        let dir = tempfile::tempdir().unwrap();
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let site = site(dir.path(), listener.local_addr().unwrap().port(), "true");
        let error = site.open(1).await.unwrap_err().to_string();
        assert!(error.contains("already listens"), "{error}");
        assert!(site.close().await.is_empty());
        assert!(!dir.path().join("calls").exists());
    }
}
