//! Steps that inject disk faults.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::sync::Arc;
use std::time::Duration;

use anyhow::anyhow;
use checker::history::FaultPhase;
use client::recorder::Recorder;
use failpoints::disk::{FileLoss, PowerLoss, RuleId};
use scenarios::plan::{self, DiskFault};
use tokio::sync::Mutex;

use super::verify::{Deferred, Route, verify_down};
use crate::cluster::Storage;
use crate::nemesis::RESTART_LIMIT;
use crate::nemesis::context::StepContext;

const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// Maximum number of files, and of directory changes, listed for a power loss. The rest are only counted.
const LISTED_MAX: usize = 12;

const RANGES_MAX: usize = 4;

#[derive(Clone, Default)]
pub(in crate::nemesis) struct DiskFaults(Arc<Mutex<BTreeMap<String, ArmedDiskFault>>>);

#[derive(Default)]
struct ArmedDiskFault {
    step: usize,
    needed: bool,
    /// The active rules, each with the member whose disk it is on.
    rules: Vec<(String, RuleId)>,
    /// The number of I/O operations that this fault affected through rules that have since been cleared.
    acted: u64,
}

impl DiskFaults {
    async fn add(&self, step: usize, fault: &DiskFault, rules: Vec<(String, RuleId)>) {
        let mut table = self.0.lock().await;
        let armed = table.entry(fault.fault.clone()).or_default();
        armed.step = step;
        armed.needed |= !fault.optional;
        armed.rules = rules;
    }

    pub(in crate::nemesis) async fn disk_heal(
        &self,
        storage: &Storage,
        targets: &[String],
    ) -> anyhow::Result<String> {
        let names: Vec<_> = self.0.lock().await.keys().cloned().collect();
        let mut text = Vec::new();
        for name in names {
            let acted = self
                .clear(storage, &name, |member, _| targets.contains(member))
                .await?;
            text.extend(acted.map(|acted| format!("{name} acted on {acted} operations")));
        }
        Ok(text.join("; "))
    }

    pub(in crate::nemesis) async fn has_disk_fault(&self, name: &str) -> bool {
        self.0.lock().await.contains_key(name)
    }

    pub(in crate::nemesis) async fn is_on_a_disk(&self, fault: &str) -> bool {
        let table = self.0.lock().await;
        table
            .get(fault)
            .is_some_and(|armed| !armed.rules.is_empty())
    }

    pub(in crate::nemesis) async fn has_faulty_disk(&self, member: &str) -> bool {
        let table = self.0.lock().await;
        table
            .values()
            .flat_map(|armed| &armed.rules)
            .any(|(name, _)| name == member)
    }

    pub(in crate::nemesis) async fn has_disk_faults(&self) -> bool {
        !self.0.lock().await.is_empty()
    }

    pub(in crate::nemesis) async fn clear_disk_fault(
        &self,
        storage: &Storage,
        name: &str,
    ) -> anyhow::Result<String> {
        let acted = self.clear(storage, name, |_, _| true).await?;
        Ok(format!(
            "the fault affected {} operations",
            acted.unwrap_or(0)
        ))
    }

    /// Clears a fault on the matching members' disks. Returns `None` if it was on none of them.
    async fn clear(
        &self,
        storage: &Storage,
        name: &str,
        is_selected: impl Fn(&String, RuleId) -> bool,
    ) -> anyhow::Result<Option<u64>> {
        let mut table = self.0.lock().await;
        let armed = table
            .get_mut(name)
            .ok_or_else(|| anyhow!("{name:?} is not the name of an active disk fault"))?;
        let (off, on) = std::mem::take(&mut armed.rules)
            .into_iter()
            .partition::<Vec<_>, _>(|(member, rule)| is_selected(member, *rule));
        armed.rules = on;
        let mut acted = None;
        for (member, rule) in off {
            let hits = storage.clear_disk(&member, rule).await?;
            *acted.get_or_insert(0) += hits.unwrap_or(0);
        }
        armed.acted += acted.unwrap_or(0);
        Ok(acted)
    }

    /// Waits until a fault has been triggered on any disk.
    pub(in crate::nemesis) async fn wait_disk_hit(
        &self,
        storage: &Storage,
        name: &str,
    ) -> anyhow::Result<()> {
        loop {
            let rules = {
                let table = self.0.lock().await;
                let armed = table
                    .get(name)
                    .ok_or_else(|| anyhow!("{name:?} is not the name of an active disk fault"))?;
                armed.rules.clone()
            };
            for (member, rule) in &rules {
                if storage.disk_hits(member, *rule).await? > 0 {
                    return Ok(());
                }
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    pub(super) async fn heal_all_disks(&self, storage: &Storage) -> anyhow::Result<()> {
        let names: Vec<_> = self.0.lock().await.keys().cloned().collect();
        for name in &names {
            self.clear(storage, name, |_, _| true).await?;
        }
        Ok(())
    }

    /// Ends the `slow_fsync` faults. A removed member keeps its own, since it must exit despite it.
    pub(in crate::nemesis) async fn heal_slow_disks(
        &self,
        storage: &Storage,
    ) -> anyhow::Result<()> {
        let slow = storage.slow_fsyncs().await;
        let names: Vec<_> = self.0.lock().await.keys().cloned().collect();
        for name in &names {
            self.clear(storage, name, |member, rule| {
                slow.contains(&(member.clone(), rule))
            })
            .await?;
        }
        Ok(())
    }

    /// Records the faults that the plan requires but that were never triggered.
    pub(in crate::nemesis) async fn report_idle_disk_faults(
        &self,
        recorder: &Recorder,
    ) -> anyhow::Result<()> {
        let table = self.0.lock().await;
        for (name, armed) in &*table {
            if armed.needed && armed.acted == 0 {
                let why =
                    format!("the disk fault {name:?} never fired, so the run did not test it");
                recorder
                    .fault(armed.step, "disk_fault", &[], FaultPhase::Skipped, why)
                    .await?;
            }
        }
        Ok(())
    }

    pub(in crate::nemesis) async fn disk_fault(
        &self,
        context: &StepContext<'_>,
        deferred: &Deferred,
        fault: &DiskFault,
        targets: &[String],
    ) -> anyhow::Result<String> {
        let step = context.step;
        if self.has_disk_fault(&fault.fault).await {
            self.clear_disk_fault(context.admin.cluster().storage(), &fault.fault)
                .await?;
        }
        for target in targets {
            let disk = Route::Disk(target.clone());
            deferred
                .verify_route(context.admin, step, "disk_fault", disk)
                .await?;
        }
        let mut rules = Vec::new();
        for target in targets {
            let rule = context
                .admin
                .cluster()
                .storage()
                .arm_disk(target, fault)
                .await?;
            rules.push((target.clone(), rule));
        }
        self.add(step, fault, rules).await;
        Ok(format!(
            "{} on {}",
            fault.rule.kind.name(),
            fault.rule.paths
        ))
    }
}

pub(in crate::nemesis) async fn power_loss(
    context: &StepContext<'_>,
    deferred: &Deferred,
    loss: &plan::PowerLoss,
    targets: &[String],
) -> anyhow::Result<String> {
    let cluster = context.admin.cluster();
    let lost = cluster
        .storage()
        .power_loss(targets, loss.survival, loss.seed)
        .await?;
    for target in targets {
        verify_down(context.admin, target, "after the power loss").await?;
        let disk = Route::Disk(target.clone());
        deferred
            .verify_route(context.admin, context.step, "power_loss", disk)
            .await?;
    }
    let text: Vec<_> = lost
        .iter()
        .map(|(member, lost)| describe(member, lost))
        .collect();
    Ok(text.join("; "))
}

pub(in crate::nemesis) async fn disk_sync(
    context: &StepContext<'_>,
    deferred: &Deferred,
    member: &str,
) -> anyhow::Result<String> {
    // A member that is starting has yet to create its files.
    context.admin.wait_ready(member, RESTART_LIMIT).await?;
    let disk = Route::Disk(member.to_owned());
    deferred
        .verify_route(context.admin, context.step, "disk_sync", disk)
        .await?;
    context.admin.cluster().storage().sync_disk(member).await?;
    Ok(String::new())
}

/// Describes a member's power loss: the unsynced data, and which parts of it survived.
fn describe(member: &str, lost: &PowerLoss) -> String {
    let mut text = format!("{member}: ");
    if lost.unsynced.is_empty() {
        text.push_str("everything was synced");
        return text;
    }
    let counts = [
        (lost.writes_lost, "writes lost"),
        (lost.writes_torn, "torn"),
        (lost.writes_kept, "survived"),
        (lost.changes_lost, "directory changes lost"),
        (lost.changes_kept, "survived"),
    ];
    let words: Vec<_> = counts
        .iter()
        .map(|(count, what)| format!("{count} {what}"))
        .collect();
    text.push_str(&words.join(", "));
    for file in lost.files.iter().take(LISTED_MAX) {
        let _ = write!(text, "; {}", of_file(file));
    }
    for change in lost.unsynced.changes.iter().take(LISTED_MAX) {
        let survived = lost.survived.contains(change);
        let what = if survived { "survived" } else { "lost" };
        let _ = write!(text, "; {change} ({what})");
    }
    let more = lost.files.len().saturating_sub(LISTED_MAX)
        + lost.unsynced.changes.len().saturating_sub(LISTED_MAX)
        + usize::try_from(lost.unsynced.omitted).unwrap_or(usize::MAX);
    if more > 0 {
        let _ = write!(text, "; and {more} more");
    }
    text
}

fn of_file(file: &FileLoss) -> String {
    let mut text = file.path.clone();
    for (what, ranges) in [("lost", &file.lost), ("survived", &file.survived)] {
        if ranges.is_empty() {
            continue;
        }
        let some: Vec<_> = ranges
            .iter()
            .take(RANGES_MAX)
            .map(|(start, end)| format!("{start}..{end}"))
            .collect();
        let more = if ranges.len() > RANGES_MAX {
            ", …"
        } else {
            ""
        };
        let _ = write!(text, " {what} {}{more}", some.join(", "));
    }
    if file.lost.is_empty() && file.survived.is_empty() {
        text.push_str(" (its size)");
    }
    if file.found.is_none() {
        text.push_str(" (gone)");
    }
    text
}

#[cfg(test)]
mod tests {
    use failpoints::disk::{Unsynced, UnsyncedFile};

    use super::*;

    #[test]
    fn a_loss_is_reported_file_by_file_and_bounded() {
        let lost = PowerLoss {
            unsynced: Unsynced {
                files: vec![UnsyncedFile::default()],
                changes: (0..20).map(|n| format!("create f{n}")).collect(),
                omitted: 3,
                bytes: 8,
            },
            files: vec![FileLoss {
                path: "member/wal/0.wal".into(),
                found: None,
                size: 0,
                lost: vec![(0, 8)],
                survived: vec![],
            }],
            survived: vec!["create f0".into()],
            writes_lost: 1,
            ..PowerLoss::default()
        };
        let text = describe("m1", &lost);
        assert!(text.starts_with("m1: 1 writes lost, 0 torn"), "{text}");
        assert!(
            text.contains("; member/wal/0.wal lost 0..8 (gone)"),
            "{text}"
        );
        assert!(
            text.contains("create f0 (survived); create f1 (lost)"),
            "{text}"
        );
        assert!(text.ends_with("; and 11 more"), "{text}");
        assert_eq!(
            describe("m2", &PowerLoss::default()),
            "m2: everything was synced"
        );
    }
}
