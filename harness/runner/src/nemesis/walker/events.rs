//! Waits for the event of a step's `when`.

use std::time::Duration;

use anyhow::bail;
use checker::history::{StatusResponse, words};
use scenarios::plan::{Event, StoreKind, Target, When};
use tokio::time::sleep;

use super::Nemesis;
use crate::nemesis::STEP_LIMIT;
use crate::nemesis::progress::{STATUS_POLL_INTERVAL, highest_revision, status_of};
use crate::workload::admin::Admin;

const LOCAL_POLL_INTERVAL: Duration = Duration::from_millis(1);

const FILES_POLL_INTERVAL: Duration = Duration::from_millis(50);

const CRASH_POLL_INTERVAL: Duration = Duration::from_millis(200);

/// The message that etcd logs instead of compacting its Raft log, for 30 s after it has sent a snapshot.
const COMPACTION_POSTPONED: &str = "skip compaction since there is an inflight snapshot";

/// Since 3.6, etcd compacts its Raft log right after this message, and before it applies another entry.
const SNAPSHOT_SAVED: &str = "saved snapshot to disk";

#[derive(Debug, thiserror::Error)]
#[error("the event that the step waits for did not occur within {within_ms} ms: {event}{reason}")]
pub(super) struct EventTimeout {
    within_ms: u64,
    event: String,
    /// Empty, or a clause after a semicolon.
    reason: String,
}

impl Nemesis {
    pub async fn wait(&self, when: &When) -> anyhow::Result<()> {
        let limit = Duration::from_millis(when.within_ms);
        let happens = async {
            tokio::select! {
                biased;
                happened = self.happens(&when.event) => happened,
                Err(crash) = self.wait_for_crash(&when.event) => Err(crash),
            }
        };
        match tokio::time::timeout(limit, Box::pin(happens)).await {
            Ok(happened) => happened,
            Err(_) => {
                let reason = self.explain_timeout(&when.event).await;
                bail!(EventTimeout {
                    within_ms: when.within_ms,
                    event: describe_event(&when.event),
                    reason: reason
                        .map(|reason| format!("; {reason}"))
                        .unwrap_or_default(),
                })
            }
        }
    }

    /// Why an event has not occurred, if the state of the run says so.
    async fn explain_timeout(&self, event: &Event) -> Option<String> {
        let cluster = self.admin.cluster();
        match event {
            Event::Writes { .. } | Event::Revision { .. } | Event::NeedsSnapshot { .. }
                if self.clients.is_paused() =>
            {
                Some("the clients are paused".into())
            }
            Event::Writes { .. } | Event::Revision { .. } | Event::NeedsSnapshot { .. }
                if 2 * cluster.roster().serving().await.len()
                    <= cluster.roster().voters().await.len() =>
            {
                Some("the cluster has no quorum".into())
            }
            Event::NeedsSnapshot { target } => {
                let member = self.targets.resolve_one(&self.admin, target).await.ok()?;
                if cluster.roster().serving().await.contains(&member)
                    && !cluster.network().has_link_fault(&member).await
                {
                    return Some(format!(
                        "{member} is running and connected, so it does not fall behind"
                    ));
                }
                let plan = &cluster.options().plan;
                let remedy = if plan.shrink {
                    "send more writes, or lower `snapshot_count`"
                } else {
                    "set `shrink = true` and a low `snapshot_count` in [cluster]"
                };
                (self.store != StoreKind::Embedded).then(|| {
                    format!(
                        "etcd keeps {} entries for a follower to catch up from, so {remedy}",
                        catch_up_entries(&self.admin, &member)
                    )
                })
            }
            Event::Log { target, .. } | Event::Leads { target } | Event::Follows { target } => {
                let member = self.targets.resolve_one(&self.admin, target).await.ok()?;
                if !cluster.roster().is_running(&member).await {
                    Some(format!("{member} is not running"))
                } else if cluster.roster().is_paused(&member).await {
                    Some(format!("{member} is paused"))
                } else if matches!(event, Event::Log { .. }) {
                    None
                } else {
                    let leader = self.admin.leader(STATUS_POLL_INTERVAL).await.ok()?;
                    Some(format!(
                        "the step waits for {member}, and {leader} is the leader"
                    ))
                }
            }
            _ => None,
        }
    }

    /// Fails with the reason once the members that an event depends on have crashed.
    async fn wait_for_crash(&self, event: &Event) -> anyhow::Result<()> {
        let cluster = self.admin.cluster();
        let member = match event {
            Event::Log { target, .. } | Event::Leads { target } | Event::Follows { target } => {
                Some(self.targets.resolve_one(&self.admin, target).await?)
            }
            Event::Revision { .. }
            | Event::Writes { .. }
            | Event::Alarm { .. }
            | Event::NeedsSnapshot { .. } => None,
            // Other steps cause these, and a member without a quorum can still reach a fault.
            Event::Hit { .. } | Event::InFlight { .. } => return Ok(()),
        };
        loop {
            let alive = match &member {
                Some(member) => cluster.host().ensure_alive(member).await,
                None => cluster.host().ensure_quorum_alive().await,
            };
            // The event may be the member's last log line.
            tokio::time::sleep(CRASH_POLL_INTERVAL).await;
            alive?;
        }
    }

    async fn happens(&self, event: &Event) -> anyhow::Result<()> {
        let cluster = self.admin.cluster();
        match event {
            Event::Hit { fault } if self.faults.disks.has_disk_fault(fault).await => {
                self.faults
                    .disks
                    .wait_disk_hit(self.admin.cluster().storage(), fault)
                    .await?
            }
            Event::Hit { fault } => self.faults.armed.wait_hit(fault).await?,
            Event::Log { target, text } => {
                let mut tail = cluster
                    .host()
                    .log_tail(&self.resolve_started(target).await?)
                    .await?;
                while !tail.finds(text)? {
                    sleep(LOCAL_POLL_INTERVAL).await;
                }
            }
            Event::InFlight { action, target } => {
                let member = self.targets.resolve_one(&self.admin, target).await?;
                while !self.background.has_reached(action, &member) {
                    sleep(LOCAL_POLL_INTERVAL).await;
                }
            }
            Event::Leads { target } | Event::Follows { target } => {
                let (member, leads) = (
                    self.resolve_started(target).await?,
                    matches!(event, Event::Leads { .. }),
                );
                loop {
                    let (own, status) = (
                        cluster.roster().id(&member).await,
                        status_of(&self.admin, &member).await?,
                    );
                    if status
                        .is_some_and(|status| status.leader != 0 && (status.leader == own) == leads)
                    {
                        break;
                    }
                    sleep(STATUS_POLL_INTERVAL).await;
                }
            }
            Event::Revision { at_least } => {
                until_any(&self.admin, |status| status.header.revision >= *at_least).await?
            }
            Event::Writes { count } => {
                let goal = highest_revision(&self.admin).await? + i64::from(*count);
                until_any(&self.admin, |status| status.header.revision >= goal).await?
            }
            Event::Alarm { kind } => {
                until_any(&self.admin, |status| {
                    status.errors.iter().any(|error| error.contains(kind))
                })
                .await?
            }
            Event::NeedsSnapshot { target } => {
                until_behind_log(
                    &self.admin,
                    self.store,
                    &self.resolve_started(target).await?,
                )
                .await?
            }
        }
        Ok(())
    }

    /// Resolves the member that an event observes, and waits until it has had a process.
    async fn resolve_started(&self, target: &Target) -> anyhow::Result<String> {
        let member = self.targets.resolve_one(&self.admin, target).await?;
        let cluster = self.admin.cluster();
        while cluster.roster().awaits_first_process(&member).await {
            sleep(LOCAL_POLL_INTERVAL).await;
        }
        cluster.roster().wait_for_launch(&member).await;
        Ok(member)
    }
}

/// Waits until the Status of a serving member meets a condition.
async fn until_any(
    admin: &Admin,
    condition: impl Fn(&StatusResponse) -> bool,
) -> anyhow::Result<()> {
    loop {
        for member in admin.cluster().roster().serving().await {
            if status_of(admin, &member)
                .await?
                .as_ref()
                .is_some_and(&condition)
            {
                return Ok(());
            }
        }
        sleep(STATUS_POLL_INTERVAL).await;
    }
}

/// Waits until the leader has compacted the entries that a member lacks.
async fn until_behind_log(admin: &Admin, store: StoreKind, member: &str) -> anyhow::Result<()> {
    let cluster = admin.cluster();
    loop {
        let leader = admin.leader(STEP_LIMIT).await?;
        let (mut tail, mut first_index) = (cluster.host().log_tail(&leader).await?, 0);
        let mut postponed_at = 0;
        // The last snapshot on disk, unless the compaction that follows it was postponed.
        let mut saved = None;
        while let Some(status) = status_of(admin, &leader)
            .await?
            .filter(|status| status.leader == status.header.member_id)
        {
            tail.each_line(|line| {
                first_index = first_index.max(first_index_in(line).unwrap_or(0));
                if line.contains(COMPACTION_POSTPONED) {
                    postponed_at = status.raft_applied_index;
                    saved = None;
                } else if line.contains(SNAPSHOT_SAVED) {
                    saved = number_after(line, r#""snapshot-index":"#);
                }
            })?;
            if let Some(saved) = saved.filter(|saved| *saved < status.raft_applied_index) {
                first_index =
                    first_index.max(saved.saturating_sub(catch_up_entries(admin, &leader)));
            }
            // The embedded store's WAL has another format, so it appears to have no entries.
            let last = match cluster.storage().last_entry(member).await {
                Some((_, index @ 1..)) => Some(index),
                _ => status_of(admin, member)
                    .await?
                    .map(|status| status.raft_index),
            };
            if last.is_some_and(|last| {
                last + 1
                    < first_index.max(compacted_by(admin, store, &leader, &status, postponed_at))
            }) {
                return Ok(());
            }
            sleep(FILES_POLL_INTERVAL).await;
        }
        sleep(STATUS_POLL_INTERVAL).await;
    }
}

/// An index up to which a member has certainly compacted its log in memory. Since 3.6, etcd does that every 100
/// entries, and logs it only at debug level (`snapshotIfNeededAndCompactRaftLog`). `postponed_at` is its
/// applied index when it was last seen to postpone that. The embedded store logs every compaction.
fn compacted_by(
    admin: &Admin,
    store: StoreKind,
    member: &str,
    status: &StatusResponse,
    postponed_at: u64,
) -> u64 {
    let plan = &admin.cluster().options().plan;
    let is_frequent = status
        .version
        .parse()
        .is_ok_and(|version: semver::Version| (version.major, version.minor) >= (3, 6));
    let interval = if is_frequent {
        plan.snapshot_count.min(100)
    } else {
        plan.snapshot_count
    };
    if store == StoreKind::Embedded || status.raft_applied_index <= postponed_at + interval {
        return 0;
    }
    status
        .raft_applied_index
        .saturating_sub(interval + 1 + catch_up_entries(admin, member))
}

/// The number of entries that a member keeps in memory after a snapshot.
fn catch_up_entries(admin: &Admin, member: &str) -> u64 {
    let plan = &admin.cluster().options().plan;
    let default = if plan.shrink {
        scenarios::workloads::CATCH_UP_ENTRIES.into()
    } else {
        5_000
    };
    plan.parsed_flags_of(member)
        .number("snapshot-catchup-entries")
        .unwrap_or(default)
}

/// Parses the first index of the leader's in-memory Raft log from a log line. etcd compacts that log after a snapshot
/// (`"compacted Raft logs"`, `compact-index`), and on startup it begins after the last snapshot (raft's `newRaft …
/// applied: N`). Sources: etcd server/etcdserver/server.go `snapshot`, raft/raft.go `newRaft`.
fn first_index_in(line: &str) -> Option<u64> {
    let number = |label| number_after(line, label);
    if line.contains("ompacted Raft logs") || line.contains("ompacted raft log") {
        return number(r#""compact-index":"#).or_else(|| number("raft log at "));
    }
    if line.contains("newRaft ") {
        return number("applied: ").map(|applied| applied + 1);
    }
    None
}

fn number_after(line: &str, label: &str) -> Option<u64> {
    let (_, rest) = line.split_once(label)?;
    let end = rest
        .find(|c: char| !c.is_ascii_digit())
        .unwrap_or(rest.len());
    rest[..end].parse().ok()
}

fn describe_event(event: &Event) -> String {
    match event {
        Event::Hit { fault } => format!("a hit of {fault:?}"),
        Event::Log { text, .. } => format!("{text:?} in the member's log"),
        Event::InFlight { action, .. } => format!("a {action} in flight"),
        Event::Leads { .. } => "the member leads".into(),
        Event::Follows { .. } => "the member follows".into(),
        Event::Revision { at_least } => format!("revision {at_least}"),
        Event::Writes { count } => words::count(*count as usize, "more write"),
        Event::Alarm { kind } => format!("an alarm {kind}"),
        Event::NeedsSnapshot { .. } => "the member needs a snapshot".into(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_index_is_parsed_from_the_leaders_log() {
        let compacted = r#"{"level":"info","msg":"compacted Raft logs","compact-index":5012}"#;
        assert_eq!(first_index_in(compacted), Some(5012));
        let started = "raft2026/11/22 INFO: newRaft 8e9e [peers: [], term: 2, commit: 157, \
                       applied: 140, lastindex: 157, lastterm: 2]";
        assert_eq!(first_index_in(started), Some(141));
        assert_eq!(first_index_in("compaction done"), None);
    }
}
