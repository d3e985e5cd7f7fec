//! Supports stores that are not simply one local process per member: those with services or remote members, and
//! clusters that are already running. See docs/stores.md and docs/remote-clusters.md.
//!
//! * A [`Deployment`] is a validated `cmd-file:` store file. A [`Site`] runs its commands during one run, and undoes
//!   their effects afterwards, however the run ends.
//! * A [`RunningCluster`] belongs to someone else. A [`Gateway`] confines one run to a key prefix in it.
#![forbid(unsafe_code)]

mod command;
mod deployment;
mod fit;
mod probe;
mod running;
pub mod secrets;
mod site;
mod text;

pub use command::{Hook, find_program};
pub use deployment::{Deployment, Host, Remote, Service};
pub use probe::{Reachability, accepts_connections, probe};
pub use running::{Alarm, CLUSTER_WIDE, Gateway, RunningCluster, RunningMember};
pub use site::{LinkFault, LinkFaults, Site};
pub use text::{Text, TextError, Variables};

/// A number that differs between calls and between processes.
fn random_id() -> u64 {
    use std::hash::{BuildHasher as _, RandomState};
    RandomState::new().hash_one(std::time::SystemTime::now())
}
