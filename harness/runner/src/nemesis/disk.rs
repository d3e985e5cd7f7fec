//! Steps that inject disk faults.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::sync::Arc;
use std::time::Duration;

use anyhow::anyhow;
use checker::history::FaultPhase;
use failpoints::disk::{FileLoss, PowerLoss, RuleId};
use scenarios::plan::{self, DiskFault};
use tokio::sync::Mutex;

use super::Nemesis;
use super::verify::Route;

const POLL_INTERVAL: Duration = Duration::from_millis(2);

/// Maximum number of files, and of directory changes, listed for a power loss. The rest are only counted.
const LISTED_MAX: usize = 12;

const RANGES_MAX: usize = 4;

#[derive(Clone, Default)]
pub(super) struct DiskFaults(Arc<Mutex<BTreeMap<String, ArmedDiskFault>>>);

#[derive(Default)]
struct ArmedDiskFault {
    step: usize,
    needed: bool,
    /// The active rules, each with the member whose disk it is on.
    rules: Vec<(String, RuleId)>,
    /// The number of I/O operations that this fault affected through rules that have since been cleared.
    acted: u64,
}

impl Nemesis {
    pub(super) async fn power_loss(
        &self,
        step: usize,
        loss: &plan::PowerLoss,
        targets: &[String],
    ) -> anyhow::Result<String> {
        let cluster = self.admin.cluster();
        let lost = cluster
            .power_loss(targets, loss.survival, loss.seed)
            .await?;
        for target in targets {
            self.verify_down(target, "after the power loss").await?;
            let disk = Route::Disk(target.clone());
            self.verify_route(step, "power_loss", disk).await?;
        }
        let text: Vec<_> = lost
            .iter()
            .map(|(member, lost)| describe(member, lost))
            .collect();
        Ok(text.join("; "))
    }

    pub(super) async fn disk_sync(&self, step: usize, member: &str) -> anyhow::Result<String> {
        // A member that is starting has yet to create its files.
        self.admin.wait_ready(member, super::RESTART_LIMIT).await?;
        let disk = Route::Disk(member.to_owned());
        self.verify_route(step, "disk_sync", disk).await?;
        self.admin.cluster().sync_disk(member).await?;
        Ok(String::new())
    }

    pub(super) async fn disk_fault(
        &self,
        step: usize,
        fault: &DiskFault,
        targets: &[String],
    ) -> anyhow::Result<String> {
        if self.has_disk_fault(&fault.fault).await {
            self.clear_disk_fault(&fault.fault).await?;
        }
        for target in targets {
            let disk = Route::Disk(target.clone());
            self.verify_route(step, "disk_fault", disk).await?;
        }
        let mut rules = Vec::new();
        for target in targets {
            let rule = self.admin.cluster().arm_disk(target, fault).await?;
            rules.push((target.clone(), rule));
        }
        let mut table = self.disk_faults.0.lock().await;
        let armed = table.entry(fault.fault.clone()).or_default();
        armed.step = step;
        armed.needed |= !fault.optional;
        armed.rules = rules;
        Ok(format!(
            "{} on {}",
            fault.rule.kind.name(),
            fault.rule.paths
        ))
    }

    pub(super) async fn disk_heal(&self, targets: &[String]) -> anyhow::Result<String> {
        let names: Vec<_> = self.disk_faults.0.lock().await.keys().cloned().collect();
        let mut text = Vec::new();
        for name in names {
            let acted = self
                .clear(&name, |member, _| targets.contains(member))
                .await?;
            text.extend(acted.map(|acted| format!("{name} acted on {acted} operations")));
        }
        Ok(text.join("; "))
    }

    pub(super) async fn has_disk_fault(&self, name: &str) -> bool {
        self.disk_faults.0.lock().await.contains_key(name)
    }

    pub(super) async fn is_on_a_disk(&self, fault: &str) -> bool {
        let table = self.disk_faults.0.lock().await;
        table
            .get(fault)
            .is_some_and(|armed| !armed.rules.is_empty())
    }

    pub(super) async fn has_faulty_disk(&self, member: &str) -> bool {
        let table = self.disk_faults.0.lock().await;
        table
            .values()
            .flat_map(|armed| &armed.rules)
            .any(|(name, _)| name == member)
    }

    pub(super) async fn has_disk_faults(&self) -> bool {
        !self.disk_faults.0.lock().await.is_empty()
    }

    pub(super) async fn clear_disk_fault(&self, name: &str) -> anyhow::Result<String> {
        let acted = self.clear(name, |_, _| true).await?;
        Ok(format!(
            "the fault affected {} operations",
            acted.unwrap_or(0)
        ))
    }

    /// Clears a fault on the matching members' disks. Returns `None` if it was on none of them.
    async fn clear(
        &self,
        name: &str,
        is_selected: impl Fn(&String, RuleId) -> bool,
    ) -> anyhow::Result<Option<u64>> {
        let mut table = self.disk_faults.0.lock().await;
        let armed = table
            .get_mut(name)
            .ok_or_else(|| anyhow!("{name:?} is not the name of an active disk fault"))?;
        let (off, on) = std::mem::take(&mut armed.rules)
            .into_iter()
            .partition::<Vec<_>, _>(|(member, rule)| is_selected(member, *rule));
        armed.rules = on;
        let mut acted = None;
        for (member, rule) in off {
            let hits = self.admin.cluster().clear_disk(&member, rule).await?;
            *acted.get_or_insert(0) += hits.unwrap_or(0);
        }
        armed.acted += acted.unwrap_or(0);
        Ok(acted)
    }

    /// Waits until a fault has been triggered on any disk.
    pub(super) async fn wait_disk_hit(&self, name: &str) -> anyhow::Result<()> {
        loop {
            let rules = {
                let table = self.disk_faults.0.lock().await;
                let armed = table
                    .get(name)
                    .ok_or_else(|| anyhow!("{name:?} is not the name of an active disk fault"))?;
                armed.rules.clone()
            };
            for (member, rule) in &rules {
                if self.admin.cluster().disk_hits(member, *rule).await? > 0 {
                    return Ok(());
                }
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    pub(super) async fn heal_all_disks(&self) -> anyhow::Result<()> {
        let names: Vec<_> = self.disk_faults.0.lock().await.keys().cloned().collect();
        for name in &names {
            self.clear(name, |_, _| true).await?;
        }
        Ok(())
    }

    /// Ends the `slow_fsync` faults. A removed member keeps its own, since it must exit despite it.
    pub(super) async fn heal_slow_disks(&self) -> anyhow::Result<()> {
        let slow = self.admin.cluster().slow_fsyncs().await;
        let names: Vec<_> = self.disk_faults.0.lock().await.keys().cloned().collect();
        for name in &names {
            self.clear(name, |member, rule| slow.contains(&(member.clone(), rule)))
                .await?;
        }
        Ok(())
    }

    /// Records the faults that the plan requires but that were never triggered.
    pub(super) async fn report_idle_disk_faults(&self) -> anyhow::Result<()> {
        let table = self.disk_faults.0.lock().await;
        for (name, armed) in &*table {
            if armed.needed && armed.acted == 0 {
                let why =
                    format!("the disk fault {name:?} never fired, so the run did not test it");
                self.admin
                    .recorder()
                    .fault(armed.step, "disk_fault", &[], FaultPhase::Skipped, why)
                    .await?;
            }
        }
        Ok(())
    }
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
