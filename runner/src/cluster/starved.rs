//! Detects members that are starved of CPU time, whose slowness therefore proves nothing.

use std::time::{Duration, Instant};

use failpoints::process::Handle;

use super::Cluster;

/// A member is starved if its threads, in total, wait for a CPU for more than this fraction of the time. With ten
/// runnable threads per core, the fraction is 0.35 to 0.6 for an idle etcd and above 0.9 for a busy one.
const STARVED: f64 = 0.75;

/// A snapshot of each member's total time spent waiting for a CPU.
pub struct Waits {
    at: Instant,
    members: Vec<(String, Handle, Duration)>,
}

impl Cluster {
    pub async fn waits(&self) -> Waits {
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
    /// The members that have been starved since this snapshot.
    pub fn starved(&self) -> Vec<String> {
        let most = self.at.elapsed().mul_f64(STARVED);
        let starved = self.members.iter().filter(|(_, process, before)| {
            process.waited_for_processor().saturating_sub(*before) > most
        });
        starved.map(|(name, ..)| name.clone()).collect()
    }
}
