//! Compares the members whenever one has installed a snapshot, since its next snapshot would repair any damage.

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::time::{Duration, Instant};

use tokio::time::sleep;

use super::{Comparison, HASHED_BYTES_MAX, Occasion, POLL, ROUNDS_MAX};
use crate::cluster::LogTail;
use crate::workload::admin::Admin;

/// How often the logs are read. It is also the shortest pause between two comparisons.
const LOG_POLL: Duration = Duration::from_millis(50);

/// How long a member is left alone after it began to install a snapshot. It may have been killed meanwhile.
const INSTALLATION_LIMIT: Duration = Duration::from_secs(5);

/// Follows the members' logs until the future is dropped. It runs one comparison at a time.
pub(crate) async fn watch(admin: &Admin) -> Infallible {
    let admin = admin.apart();
    let mut logs: BTreeMap<String, MemberLog> = BTreeMap::new();
    loop {
        sleep(LOG_POLL).await;
        let cluster = admin.cluster();
        let mut members = cluster.roster().names().await;
        logs.retain(|member, _| members.contains(member));
        let mut receivers = Vec::new();
        for (member, path) in cluster.host().log_files().await {
            if !members.contains(&member) {
                continue;
            }
            let log = logs.entry(member.clone()).or_default();
            if log.has_installed_snapshot(&path) {
                receivers.push(member);
            }
        }
        // With auth, a request can crash a member that is installing a snapshot (`auth-reads-closed-backend`).
        members.retain(|member| logs.get(member).is_none_or(|log| !log.is_installing()));
        receivers.retain(|receiver| members.contains(receiver));
        if !receivers.is_empty() && cluster.storage().data_bytes() <= HASHED_BYTES_MAX {
            Box::pin(compare(&admin, &members, receivers)).await;
        }
    }
}

/// Reads the members until each receiver's hash can be compared. Until it has caught up, it may lack a compaction.
async fn compare(admin: &Admin, members: &[String], mut receivers: Vec<String>) {
    let comparison = Comparison::begin(admin, members, Occasion::Snapshot).await;
    // Learners reject HashKV. The polls of Status show their revisions and alarms.
    let voters = admin.cluster().roster().voters().await;
    receivers.retain(|receiver| {
        voters.contains(receiver) && comparison.members.contains(&receiver.as_str())
    });
    if receivers.is_empty() {
        return;
    }
    for attempt in 1..=ROUNDS_MAX {
        let round = comparison.read_round().await;
        receivers.retain(|receiver| !round.hashed.contains(receiver.as_str()));
        if receivers.is_empty() {
            break;
        }
        sleep(POLL * attempt).await;
    }
    comparison.read_auth().await;
}

#[derive(Default)]
struct MemberLog {
    offset: u64,
    /// When the start of an unfinished installation was noticed.
    installing_since: Option<Instant>,
}

impl MemberLog {
    /// Reads the new lines, and returns whether one says that an installation is complete.
    fn has_installed_snapshot(&mut self, path: &std::path::Path) -> bool {
        // A member that has not started has no log.
        let Ok(mut tail) = LogTail::open(path, self.offset) else {
            return false;
        };
        let mut has_installed = false;
        let read = tail.each_line(|line| {
            if line.contains(r#""applying snapshot""#) {
                self.installing_since = Some(Instant::now());
            } else if line.contains(r#""applied snapshot""#) {
                self.installing_since = None;
                has_installed = true;
            }
        });
        self.offset = tail.offset().unwrap_or(self.offset);
        read.is_ok() && has_installed
    }

    fn is_installing(&self) -> bool {
        self.installing_since
            .is_some_and(|since| since.elapsed() < INSTALLATION_LIMIT)
    }
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use super::*;

    #[test]
    fn a_snapshot_is_noticed_once_and_only_after_its_installation() {
        let mut file = tempfile::NamedTempFile::new().unwrap();
        let mut log = MemberLog::default();
        writeln!(file, r#"{{"msg":"applying snapshot"}}"#).unwrap();
        assert!(!log.has_installed_snapshot(file.path()) && log.is_installing());
        writeln!(file, r#"{{"msg":"applied snapshot"}}"#).unwrap();
        assert!(log.has_installed_snapshot(file.path()) && !log.is_installing());
        assert!(!log.has_installed_snapshot(file.path()));
    }
}
