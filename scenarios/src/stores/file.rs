//! The format of a store file (`--store cmd-file:FILE`). See docs/stores.md.

use std::collections::BTreeMap;

use checker::run::ApiArea;
use serde::Deserialize;

use crate::{Error, Problem};

/// Describes how to run a store: its members, the services that they need, and the etcd features that it lacks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct StoreFile {
    /// The store's name in reports and known-bug files. The default is the name of the command's program.
    pub name: Option<String>,
    pub version: String,
    /// The command that runs a member on this machine.
    pub command: Option<String>,
    pub without: Vec<String>,
    /// The areas of the API in which the store responds exactly as etcd does.
    pub conforms: Vec<ApiArea>,
    /// Maps the store's own error messages to etcd's. In the store's message, the word `*` stands for any word.
    pub errors: BTreeMap<String, String>,
    /// Whether the store has only one member.
    pub single: bool,
    /// The number of members, instead of the scenario's.
    pub members: Option<u32>,
    pub env: BTreeMap<String, String>,
    /// A command that runs before any service or member is started.
    pub setup: Option<String>,
    /// A command that runs after all services and members have been stopped.
    pub teardown: Option<String>,
    /// The time limit, such as `30s`, of commands that are expected to exit, as `setup` is.
    pub timeout: Option<String>,
    #[serde(rename = "service")]
    pub services: Vec<ServiceTable>,
    pub remote: Option<RemoteTable>,
}

/// A process on this machine that members depend on, such as a database.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct ServiceTable {
    pub name: String,
    pub command: String,
    /// A command that runs before the service's first start.
    pub setup: Option<String>,
    /// A command that succeeds once the service is ready. If omitted, the service is ready when it accepts connections.
    pub ready: Option<String>,
    #[serde(default)]
    pub env: BTreeMap<String, String>,
}

/// Members that are controlled through the user's commands.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RemoteTable {
    pub members: Vec<RemoteMember>,
    /// Whether only members can reach the peer addresses, so that gauntlet cannot check that they are unused.
    #[serde(default)]
    pub private_peers: bool,
    /// The data directory on a member's machine.
    pub data_dir: Option<String>,
    pub setup: Option<String>,
    pub teardown: Option<String>,
    pub start: String,
    pub stop: Option<String>,
    pub kill: Option<String>,
    pub pause: Option<String>,
    pub resume: Option<String>,
    pub log: Option<String>,
    pub partition: Option<String>,
    pub slow: Option<String>,
    pub reset: Option<String>,
    pub heal: Option<String>,
    pub probe: Option<String>,
    pub clock: Option<String>,
}

#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct RemoteMember {
    /// How the commands refer to the member's machine, container or pod.
    pub host: String,
    /// `HOST:PORT` for clients. The default is port 2379 of `host`.
    pub client: Option<String>,
    /// `HOST:PORT` for peers. The default is port 2380 of the client address's host.
    pub peer: Option<String>,
}

impl StoreFile {
    /// Parses the text of a store file. `file` is its name in error messages.
    pub fn parse(file: &str, text: &str) -> Result<Self, Error> {
        toml::from_str(text).map_err(|error| Error::File {
            file: file.to_owned(),
            problems: vec![Problem::from_toml(text, &error)],
        })
    }

    /// Whether the file uses settings that `--store cmd:…` cannot express, such as services, setup commands or remote
    /// members.
    pub fn is_deployment(&self) -> bool {
        self.name.is_some()
            || self.members.is_some()
            || !self.env.is_empty()
            || self.setup.is_some()
            || self.teardown.is_some()
            || self.timeout.is_some()
            || !self.services.is_empty()
            || self.remote.is_some()
    }
}
