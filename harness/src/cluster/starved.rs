//! Finds the members that the machine gives too little processor time: their slowness proves nothing.

use std::time::{Duration, Instant};

use failpoints::process::Handle;

use super::Cluster;

/// The share of the time that the threads of a starved member wait for a processor, in sum. At ten runnable threads
/// for each core, an idle etcd waits for 0.35 to 0.6 of it, and one that has work for more than 0.9.
const STARVED: f64 = 0.75;

/// How long each member had waited for a processor at one moment.
pub(crate) struct Waits {
    at: Instant,
    members: Vec<(String, Handle, Duration)>,
}

impl Cluster {
    pub(crate) async fn waits(&self) -> Waits {
        let mut members = Vec::new();
        for name in self.names().await {
            if let Some(process) = self.process(&name).await {
                let waited = process.waited_for_processor();
                members.push((name, process, waited));
            }
        }
        Waits {
            at: Instant::now(),
            members,
        }
    }
}

impl Waits {
    /// The members that have been starved since.
    pub(crate) fn starved(&self) -> Vec<String> {
        let most = self.at.elapsed().mul_f64(STARVED);
        let starved = self.members.iter().filter(|(_, process, before)| {
            process.waited_for_processor().saturating_sub(*before) > most
        });
        starved.map(|(name, ..)| name.clone()).collect()
    }
}
