//! Waits for the exit of a member's current process, wherever it runs.

use std::time::Duration;

use failpoints::process::Handle;
use tokio::sync::watch;
use tokio::time::timeout;

use super::Host;
use crate::cluster::member::{Control, Member};

/// How long a local process may take to exit after its connections have closed.
const LOCAL_LIMIT: Duration = Duration::from_secs(2);

/// The exit of a remote member is known only once the command that stops it has returned.
const REMOTE_LIMIT: Duration = Duration::from_secs(10);

#[derive(Clone)]
pub(crate) enum ExitWatch {
    Local(Handle),
    Remote(watch::Receiver<()>),
    /// The member belongs to a cluster that was already running, so its exit is never known.
    External,
}

impl ExitWatch {
    /// Whether the process has exited, or exits soon.
    pub(crate) async fn has_exited(self) -> bool {
        match self {
            Self::Local(process) => timeout(LOCAL_LIMIT, process.exit()).await.is_ok(),
            Self::Remote(mut exits) => timeout(REMOTE_LIMIT, exits.changed()).await.is_ok(),
            Self::External => false,
        }
    }
}

impl Host {
    pub(crate) async fn watch_exit(&self, name: &str) -> Option<ExitWatch> {
        let watch = |member: &Member| match &member.control {
            _ if !member.is_running() => None,
            Control::Remote(remote) => Some(ExitWatch::Remote(remote.exits.subscribe())),
            Control::External => Some(ExitWatch::External),
            Control::Local | Control::Service(_) => {
                Some(ExitWatch::Local(member.running.as_ref()?.process.handle()))
            }
        };
        self.roster.of(name, watch).await?
    }
}
