//! Validates a store file (the TOML file of `--store cmd-file:FILE`) that describes a deployment.
//!
//! In a deployment, a program with a relative path is looked up in the store file's directory first. A `command`
//! without `{data_dir}` runs in the member's data directory. If a command has no `{initial_cluster}`, the first member
//! starts before the others. The plan holds none of the file's commands or passwords, so reproducing a run needs the
//! unchanged file.

use std::net::IpAddr;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use scenarios::plan::ClusterPlan;
use scenarios::stores::file::{RemoteMember, RemoteTable, ServiceTable, StoreFile};

use crate::command::Hook;
use crate::text::{Text, Variables};

const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);
const TIMEOUT_MAX: Duration = Duration::from_secs(3600);

/// The placeholders that may appear in any command of a store's TOML file.
const GLOBAL: [&str; 2] = ["store_dir", "run_id"];

/// The placeholders that a service's `setup` and `ready` commands may use.
const OF_SERVICE: [&str; 4] = ["name", "data_dir", "client_host", "client_port"];

/// The placeholders of the `slow` command, which slows a link down.
const OF_SLOW_LINK: [&str; 3] = ["delay_us", "jitter_us", "bytes_per_second"];

/// The validated content of the TOML file that describes how to deploy a store.
#[derive(Debug)]
pub struct Deployment {
    pub(crate) file: PathBuf,
    /// The absolute path of the directory that contains the `cmd-file:` store file.
    pub dir: PathBuf,
    /// The number of members, if the `cmd-file:` store file overrides the scenario's.
    pub members: Option<u32>,
    pub timeout: Duration,
    pub services: Vec<Service>,
    pub remote: Option<Remote>,
    /// The placeholders that a member's or service's command may use in addition to its own.
    pub placeholders: Vec<String>,
    pub(crate) env: Vec<(String, Text)>,
    pub(crate) setup: Option<Hook>,
    pub(crate) teardown: Option<Hook>,
}

/// A local process that members depend on.
#[derive(Debug)]
pub struct Service {
    pub name: String,
    pub(crate) env: Vec<(String, Text)>,
    pub(crate) setup: Option<Hook>,
    pub(crate) ready: Option<Hook>,
}

/// Members that are controlled through the user's commands.
#[derive(Debug)]
pub struct Remote {
    pub hosts: Vec<Host>,
    pub(crate) private_peers: bool,
    pub(crate) setup: Option<Hook>,
    pub(crate) teardown: Option<Hook>,
    pub(crate) stop: Option<Hook>,
    pub(crate) kill: Option<Hook>,
    pub(crate) pause: Option<Hook>,
    pub(crate) resume: Option<Hook>,
    pub(crate) log: Option<Hook>,
    pub(crate) partition: Option<Hook>,
    pub(crate) slow: Option<Hook>,
    pub(crate) reset: Option<Hook>,
    pub(crate) heal: Option<Hook>,
    pub(crate) probe: Option<Hook>,
    pub(crate) clock: Option<Hook>,
}

/// Where a remote member runs.
#[derive(Debug)]
pub struct Host {
    /// The member's name: `m1`, `m2`, and so on.
    pub name: String,
    /// `HOST:PORT` for clients.
    pub client: String,
    pub peer_url: String,
    pub(crate) variables: Variables,
}

impl Deployment {
    /// Validates the TOML content of the store file at `path`. `of_member` lists the placeholders that a member's
    /// command may use; the file's `env` values may use them too. Each error names the TOML key that is invalid.
    pub fn new(path: &Path, file: &StoreFile, of_member: &[String]) -> anyhow::Result<Self> {
        crate::secrets::note_environment();
        let path = std::path::absolute(path)?;
        let dir = path.parent().unwrap_or(&path).to_owned();
        let global = Vec::from_iter(GLOBAL.map(String::from));
        let mut placeholders = global.clone();
        for service in &file.services {
            let fields = ["host", "port", "data_dir"];
            placeholders.extend(fields.map(|field| format!("{}.{field}", service.name)));
        }
        let mut services: Vec<Service> = Vec::new();
        for table in &file.services {
            let name = &table.name;
            let is_repeated = services.iter().any(|service| service.name == *name);
            ensure!(!is_repeated, "the service {name:?} is defined twice");
            let service = Service::new(table, &placeholders, of_member, &dir);
            services.push(service.with_context(|| format!("service {name:?}"))?);
        }
        let remote = file.remote.as_ref().map(|table| Remote::new(table, &dir));
        let remote = remote.transpose().context("[remote]")?;
        let env = parse_env(&file.env, &[of_member, &placeholders].concat())?;
        let mut members = file.members;
        if let Some(remote) = &remote {
            ensure!(
                file.command.is_none() && members.is_none() && services.is_empty(),
                "[remote] cannot be combined with `command`, `members` or [[service]]"
            );
            members = Some(remote.hosts.len() as u32);
            placeholders.push("host".into());
        }
        let most = ClusterPlan::MEMBERS_MAX;
        let is_allowed = members.is_none_or(|count| (1..=most).contains(&count));
        ensure!(is_allowed, "members: allowed: 1 to {most}");
        ensure!(
            !file.single || members.is_none_or(|count| count == 1),
            "`single = true` contradicts the number of members"
        );
        Ok(Self {
            members,
            timeout: parse_timeout(file.timeout.as_deref())?,
            services,
            remote,
            placeholders,
            env,
            setup: parse_hook("setup", &file.setup, &global, &dir)?,
            teardown: parse_hook("teardown", &file.teardown, &global, &dir)?,
            file: path,
            dir,
        })
    }

    pub fn service(&self, name: &str) -> Option<&Service> {
        self.services.iter().find(|service| service.name == name)
    }

    /// Whether the value of an environment variable of the members uses this placeholder.
    pub fn env_uses(&self, placeholder: &str) -> bool {
        self.env.iter().any(|(_, value)| value.uses(placeholder))
    }
}

impl Service {
    fn new(
        table: &ServiceTable,
        shared: &[String],
        of_member: &[String],
        dir: &Path,
    ) -> anyhow::Result<Self> {
        let name = &table.name;
        let is_word = name.starts_with(|c: char| c.is_ascii_lowercase())
            && name
                .chars()
                .all(|c| c.is_ascii_alphanumeric() || "-_".contains(c));
        let number = name.strip_prefix('m').map(str::parse::<u32>);
        ensure!(
            is_word
                && !matches!(number, Some(Ok(_)))
                && !["env", "clients"].contains(&name.as_str()),
            "name: allowed: a lowercase letter followed by letters, digits, \"-\" and \"_\", but not a member's name, \
             \"env\" or \"clients\""
        );
        let placeholders = [&OF_SERVICE.map(String::from), shared].concat();
        Ok(Self {
            name: name.clone(),
            env: parse_env(&table.env, &[of_member, shared].concat())?,
            setup: parse_hook("setup", &table.setup, &placeholders, dir)?,
            ready: parse_hook("ready", &table.ready, &placeholders, dir)?,
        })
    }
}

impl Remote {
    fn new(table: &RemoteTable, dir: &Path) -> anyhow::Result<Self> {
        ensure!(
            table
                .data_dir
                .as_ref()
                .is_none_or(|dir| !dir.trim().is_empty()),
            "data_dir: must not be empty"
        );
        let data_dir = table.data_dir.as_deref().unwrap_or_default();
        let data_dir = Text::parse(data_dir, &["name".into()]).context("data_dir")?;
        let mut hosts: Vec<Host> = Vec::new();
        for (member, number) in table.members.iter().zip(1..) {
            let name = format!("m{number}");
            let host = Host::new(name, member, &data_dir);
            let host = host.with_context(|| format!("member {number}"))?;
            let is_repeated = hosts.iter().any(|other| other.client == host.client);
            ensure!(!is_repeated, "two members have the address {}", host.client);
            hosts.push(host);
        }
        let first = hosts.first().context("members: name at least one")?;
        let mut own = Vec::from_iter(first.variables.keys().cloned());
        // A command such as `rm -r {data_dir}/member` must not run with an empty value.
        own.retain(|name| name != "data_dir" || table.data_dir.is_some());
        let of_destination = Vec::from_iter(own.iter().map(|name| format!("to.{name}")));
        own.extend(GLOBAL.map(String::from));
        let of_link = [own.as_slice(), &of_destination].concat();
        let of_clock = [own.as_slice(), &["offset_ms".to_owned()]].concat();
        let of_slow_link = [of_link.as_slice(), &OF_SLOW_LINK.map(String::from)].concat();

        let requirements = [
            ("pause", &table.pause, "resume", &table.resume),
            ("partition", &table.partition, "heal", &table.heal),
            ("partition", &table.partition, "probe", &table.probe),
            ("slow", &table.slow, "heal", &table.heal),
        ];
        for (key, command, required_key, required) in requirements {
            let is_met = command.is_none() || required.is_some();
            ensure!(is_met, "`{key}` also needs `{required_key}`");
        }
        ensure!(
            table.kill.is_some() || table.stop.is_some(),
            "set `kill` or `stop`: members are stopped at the end of each run"
        );
        Ok(Self {
            hosts,
            private_peers: table.private_peers,
            setup: parse_hook("setup", &table.setup, &own, dir)?,
            teardown: parse_hook("teardown", &table.teardown, &own, dir)?,
            stop: parse_hook("stop", &table.stop, &own, dir)?,
            kill: parse_hook("kill", &table.kill, &own, dir)?,
            pause: parse_hook("pause", &table.pause, &own, dir)?,
            resume: parse_hook("resume", &table.resume, &own, dir)?,
            log: parse_hook("log", &table.log, &own, dir)?,
            partition: parse_hook("partition", &table.partition, &of_link, dir)?,
            slow: parse_hook("slow", &table.slow, &of_slow_link, dir)?,
            reset: parse_hook("reset", &table.reset, &of_link, dir)?,
            heal: parse_hook("heal", &table.heal, &own, dir)?,
            clock: parse_hook("clock", &table.clock, &of_clock, dir)?,
            probe: parse_hook("probe", &table.probe, &of_link, dir)?,
        })
    }

    pub fn host(&self, name: &str) -> anyhow::Result<&Host> {
        let host = self.hosts.iter().find(|host| host.name == name);
        host.with_context(|| format!("the `cmd-file:` store file has no address for {name}"))
    }
}

impl Host {
    fn new(name: String, member: &RemoteMember, data_dir: &Text) -> anyhow::Result<Self> {
        let client = member.client.clone().unwrap_or_else(|| {
            let without_user = member.host.rsplit('@').next().unwrap_or_default();
            format!("{without_user}:2379")
        });
        let (client_host, client_port) = split_address(&client).context("client")?;
        let peer = member.peer.clone();
        let peer = peer.unwrap_or_else(|| format!("{client_host}:2380"));
        let (peer_host, peer_port) = split_address(&peer).context("peer")?;
        let peer_url = format!("http://{peer}");
        let variables = [
            ("name", name.clone()),
            ("host", member.host.clone()),
            ("data_dir", data_dir.fill(|_| name.clone())),
            ("client_host", client_host.to_owned()),
            ("client_port", client_port.to_string()),
            ("client_url", listen_url(client_host, client_port)),
            ("advertised_client_url", format!("http://{client}")),
            ("peer_host", peer_host.to_owned()),
            ("peer_port", peer_port.to_string()),
            ("peer_url", listen_url(peer_host, peer_port)),
            ("advertised_peer_url", peer_url.clone()),
        ];
        Ok(Self {
            variables: variables.map(|(key, value)| (key.to_owned(), value)).into(),
            name,
            client,
            peer_url,
        })
    }
}

fn split_address(address: &str) -> anyhow::Result<(&str, u16)> {
    let is_host = |host: &str| {
        let is_allowed = |c: char| c.is_ascii_alphanumeric() || "-_.:[]".contains(c);
        !host.is_empty() && host.chars().all(is_allowed)
    };
    match address
        .rsplit_once(':')
        .map(|(host, port)| (host, port.parse()))
    {
        Some((host, Ok(port @ 1..))) if is_host(host) => Ok((host, port)),
        _ => bail!("{address:?} is not of the form HOST:PORT"),
    }
}

/// The URL on which a member listens. etcd does not listen on a domain name.
fn listen_url(host: &str, port: u16) -> String {
    if host.trim_matches(['[', ']']).parse::<IpAddr>().is_ok() {
        format!("http://{host}:{port}")
    } else {
        format!("http://0.0.0.0:{port}")
    }
}

fn parse_hook(
    key: &str,
    command: &Option<String>,
    placeholders: &[String],
    dir: &Path,
) -> anyhow::Result<Option<Hook>> {
    let hook = command
        .as_ref()
        .map(|command| Hook::parse(command, placeholders, dir));
    hook.transpose().context(key.to_owned())
}

fn parse_env(env: &Variables, placeholders: &[String]) -> anyhow::Result<Vec<(String, Text)>> {
    let entries = env.iter().map(|(name, value)| {
        let is_valid = !name.is_empty() && !name.contains(['=', '\0']);
        ensure!(is_valid, "env: {name:?} is not the name of a variable");
        let value = Text::parse(value, placeholders).with_context(|| format!("env.{name}"))?;
        if value.can_fill_from(&Variables::new()) {
            crate::secrets::note_literal(name, &value.fill_from(&Variables::new()));
        }
        Ok((name.clone(), value))
    });
    entries.collect()
}

fn parse_timeout(text: Option<&str>) -> anyhow::Result<Duration> {
    let timeout = text
        .map_or(Ok(DEFAULT_TIMEOUT), checker::history::parse_duration)
        .ok();
    let timeout = timeout.filter(|timeout| !timeout.is_zero() && *timeout <= TIMEOUT_MAX);
    timeout.context("timeout must be a time such as \"30s\", up to \"1h\"")
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    pub(crate) const REMOTE: &str = "[remote]\nstart = 'true'\nkill = 'true'\n\
        members = [{ host = 'ops@a.test' }, { host = 'b', client = '[::1]:7', peer = '10.0.0.2:8' }]\n";

    pub(crate) fn parse(text: &str) -> anyhow::Result<Deployment> {
        Deployment::new(Path::new("store.toml"), &toml::from_str(text)?, &[])
    }

    #[test]
    fn addresses_default_to_etcds_ports() {
        let remote = parse(REMOTE).unwrap().remote.unwrap();
        let urls = |host: &Host| {
            ["client_url", "advertised_client_url", "peer_url"]
                .map(|key| host.variables[key].clone())
        };
        assert_eq!(
            urls(&remote.hosts[0]),
            [
                "http://0.0.0.0:2379",
                "http://a.test:2379",
                "http://0.0.0.0:2380"
            ]
        );
        assert_eq!(
            urls(&remote.hosts[1]),
            ["http://[::1]:7", "http://[::1]:7", "http://10.0.0.2:8"]
        );
    }

    #[test]
    fn a_mistake_is_reported_with_its_key() {
        let service = |name: &str| format!("[[service]]\nname = '{name}'\ncommand = 'true'\n");
        for (text, expected) in [
            ("members = 0".to_owned(), "members: allowed: 1 to 64"),
            ("members = 2\nsingle = true".into(), "contradicts"),
            ("timeout = '5'".into(), "timeout must be"),
            (
                "setup = 'no-such-program'".into(),
                "setup: there is no program",
            ),
            (
                "env = { A = '{db.port}' }".into(),
                "env.A: unknown placeholder",
            ),
            (service("m2"), "name: allowed"),
            (service("../x"), "name: allowed"),
            (service("db").repeat(2), "defined twice"),
            (format!("command = 'true'\n{REMOTE}"), "cannot be combined"),
            (
                format!("{REMOTE}pause = 'true'"),
                "`pause` also needs `resume`",
            ),
            (
                format!("{REMOTE}partition = 'true'\nheal = 'true'"),
                "needs `probe`",
            ),
            (
                format!("{REMOTE}log = 'cat {{to.host}}'"),
                "log: unknown placeholder",
            ),
            (
                format!("{REMOTE}setup = 'ls {{data_dir}}'"),
                "placeholder {data_dir}",
            ),
            (format!("{REMOTE}data_dir = ''"), "must not be empty"),
            (REMOTE.replace("kill", "log"), "set `kill` or `stop`"),
            (REMOTE.replace("[::1]:7", "http://b:7"), "member 2: client"),
            (REMOTE.replace("[::1]:7", "a.test:2379"), "two members"),
        ] {
            let message = format!("{:#}", parse(&text).unwrap_err());
            assert!(message.contains(expected), "{text}: {message}");
        }
    }
}
