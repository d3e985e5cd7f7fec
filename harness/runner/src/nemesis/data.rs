//! Actions that change members' databases: corrupting a value, repairing it, and saving and restoring snapshots.
//!
//! A restore tool runs once for each member. If it fails, the step changes no data and the run is inconclusive. Keys,
//! leases or accounts that differ from the snapshot's are a violation. If the tool bumps the revision, the verdict and
//! the report renumber the revisions so that the bump takes two, and the stored records keep the real ones. Any other
//! gap in the revisions stays a violation.
//!
//! `keep_ids` keeps the initial members' IDs, and the cluster ID if the cluster has exactly those members. If restored
//! and unrestored members then run together, they may panic with `tocommit(…) is out of range`, or apply entries twice
//! and diverge. etcd does not support that (etcd #9096), so only earlier violations count.
//!
//! A backup brings back its accounts, auth status, leases and alarms. A restored majority leaves two histories. The
//! final one, which the report shows, omits each member's requests between backup and restore. The discarded one is
//! checked only for `linearizable`, `watch`, `lease`, `locks`, `serializable`, `permitted`, `refused-has-no-effect` and
//! `errors`.

use std::io::Write as _;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, bail};
use api::pb::etcdserverpb::{AlarmMember, AlarmType, SnapshotResponse};
use checker::history::{Bytes, MaintenanceRequest, Purpose, RangeRequest, Request, Response};
use client::calls::Call;
use client::rpc::Session;
use prost::Message as _;
use scenarios::plan::{Action, Target};
use tempfile::NamedTempFile;

use super::expectations::{Claim, Observed};
use super::overlap::RunningStep;
use super::{Nemesis, RESTART_LIMIT, STEP_LIMIT};
use crate::cluster::{RestoreOptions, has_valid_checksum};
use crate::workload::admin::AuthState;

const SNAPSHOT_LIMIT: Duration = Duration::from_secs(60);

/// The maximum number of attempts to take a snapshot of the current revision. An attempt fails if the revision changes.
const SNAPSHOT_ATTEMPTS: u32 = 5;

pub(super) struct Backup {
    snapshot: NamedTempFile,
    revision: i64,
    auth: AuthState,
}

impl Nemesis {
    /// Corrupts a key's value in a member's database, as a failing disk would.
    pub(super) async fn corrupt_value(&self, member: &str, key: &str) -> anyhow::Result<String> {
        if self.admin.cluster().is_running(member).await {
            // Maintenance.Hash commits pending writes. A later commit could copy the page before it is changed.
            self.admin.wait_ready(member, RESTART_LIMIT).await?;
            self.ask_once(member, MaintenanceRequest::Hash).await?;
        }
        self.admin.cluster().set_corrupt(member, key, true).await?;
        Ok(format!("{key} is corrupt on {member}"))
    }

    /// Undoes [`Nemesis::corrupt_value`], and clears the CORRUPT alarms that it caused.
    pub(super) async fn repair_value(&self, member: &str, key: &str) -> anyhow::Result<String> {
        let cluster = self.admin.cluster();
        cluster.set_corrupt(member, key, false).await?;
        // Depending on the release, an alarm names the corrupt member, the leader, or ID 0.
        let mut ids = vec![0];
        for name in cluster.names().await {
            ids.push(cluster.id(&name).await);
        }
        for id in ids {
            // A check that began before the repair may still raise its alarm.
            self.admin.left().expect_alarm(id, true);
            let clear = Request::Maintenance(MaintenanceRequest::AlarmClear {
                member: id,
                corrupt: true,
            });
            let cleared = self.admin.insist(Purpose::Nemesis, clear, STEP_LIMIT);
            cleared.await?;
        }
        Ok(format!("{key} is repaired on {member}"))
    }

    /// Saves a member's snapshot, and verifies its checksum. Clients must be paused.
    async fn take_backup(
        &self,
        step: usize,
        source: &str,
    ) -> anyhow::Result<Result<Backup, String>> {
        let cluster = self.admin.cluster();
        let snapshot = cluster.new_snapshot_file(source).await?;
        let revision = self.save_current_snapshot(source, snapshot.path()).await?;
        let claim = Claim {
            step,
            member: source,
            subject: "a snapshot".into(),
            expected: "a database with a valid checksum".into(),
            is_probe: false,
        };
        let path = snapshot.path().to_owned();
        if let Err(defect) = tokio::task::spawn_blocking(move || has_valid_checksum(&path)).await? {
            return Ok(Err(self
                .record_claim(claim, Observed::other(defect), false)
                .await?));
        }
        self.record_claim(claim, Observed::other("a valid checksum".into()), true)
            .await?;
        Ok(Ok(Backup {
            snapshot,
            revision,
            auth: self.admin.auth_state().await,
        }))
    }

    pub(super) async fn backup(&self, step: usize, source: &str) -> anyhow::Result<String> {
        let backup = self
            .take_backup(step, source)
            .await?
            .map_err(anyhow::Error::msg)?;
        let done = format!("saved revision {} from {source}", backup.revision);
        *self.backup.lock().await = Some(backup);
        Ok(done)
    }

    pub(super) async fn set_restore_options(&self, keep_ids: bool, tool: Option<String>) -> String {
        let token = if keep_ids { "the original" } else { "a new" };
        let program = tool.as_deref().unwrap_or("gauntlet");
        let done = format!("{program} will restore with {token} cluster token");
        *self.restore_options.lock().await = RestoreOptions { keep_ids, tool };
        done
    }

    pub(super) async fn restore_backup(
        &self,
        step: usize,
        members: &[String],
    ) -> anyhow::Result<String> {
        let (cluster, backup) = (self.admin.cluster(), self.backup.lock().await);
        let backup = backup.as_ref().context("no backup has been taken")?;
        let had_majority = cluster.restored().await.1;
        let options = self.restore_options.lock().await.clone();
        cluster
            .restore_backup(members, backup.snapshot.path(), &options)
            .await?;
        self.verify_tool(step, members, backup.snapshot.path())
            .await?;
        if !had_majority && cluster.restored().await.1 {
            self.admin.set_auth_state(&backup.auth).await;
            self.note_restored_state(members, backup.snapshot.path())
                .await?;
        }
        Ok(format!("restored revision {}", backup.revision))
    }

    /// Verifies that the user's restore tool, if any, kept the state that the checker cannot follow across a restore.
    async fn verify_tool(
        &self,
        step: usize,
        members: &[String],
        snapshot: &Path,
    ) -> anyhow::Result<()> {
        if self.restore_options.lock().await.tool.is_none() {
            return Ok(());
        }
        for member in members {
            let claim = Claim {
                step,
                member,
                subject: "the restore tool's database".into(),
                expected: "the snapshot's leases and accounts".into(),
                is_probe: false,
            };
            let changed = self
                .admin
                .cluster()
                .find_changed_bucket(member, snapshot)
                .await?;
            let observed = changed.map_or("the same".into(), |bucket| {
                format!("a different bucket {bucket:?}")
            });
            self.record_claim(claim, Observed::other(observed), changed.is_none())
                .await?;
        }
        Ok(())
    }

    /// Notes the revision of the restored members, and the alarms that the snapshot brings back. Those keep the IDs of the
    /// old cluster's members.
    async fn note_restored_state(&self, members: &[String], snapshot: &Path) -> anyhow::Result<()> {
        let member = members.first().context("no member was restored")?;
        self.admin
            .cluster()
            .note_bumped_revision(member, snapshot)
            .await?;
        let mut restored = self.restored_alarms.lock().await;
        for row in datadir::Database::open(snapshot)?.rows("alarm")? {
            let alarm = AlarmMember::decode(row?.key())?;
            let is_corrupt = alarm.alarm() == AlarmType::Corrupt;
            self.admin.left().expect_alarm(alarm.member_id, is_corrupt);
            if !is_corrupt {
                restored.push(alarm.member_id);
            }
        }
        Ok(())
    }

    /// Clears a member's NOSPACE alarm, and those that a restore has brought back, which no target can name.
    pub(super) async fn clear_alarm(&self, name: &str) -> anyhow::Result<String> {
        let restored = std::mem::take(&mut *self.restored_alarms.lock().await);
        let own_id = self.admin.cluster().id(name).await;
        for member in restored.into_iter().filter(|id| *id != own_id) {
            let clear = Request::Maintenance(MaintenanceRequest::AlarmClear {
                member,
                corrupt: false,
            });
            self.admin
                .insist(Purpose::Nemesis, clear, STEP_LIMIT)
                .await?;
        }
        self.alarm(name, false, false).await
    }

    /// If a majority has been restored from a backup, stops and restores the remaining members of the old cluster.
    pub(crate) async fn finish_restore(&self) -> anyhow::Result<()> {
        let cluster = self.admin.cluster();
        if !cluster.restored().await.1 {
            return Ok(());
        }
        for member in cluster.unrestored().await {
            if cluster.is_running(&member).await {
                self.kill(&member).await?;
            }
            let action = Action::RestoreBackup {
                target: Target::Member(member),
            };
            let step = RunningStep::unplanned(self.unplanned_step, action);
            // A failure has been recorded, and makes the run inconclusive.
            let _ = self.execute(&step).await?;
        }
        Ok(())
    }

    /// Replaces the cluster with a new one that starts from a snapshot of `source`. Clients are paused meanwhile, so
    /// the new cluster must have every acknowledged write.
    pub(super) async fn restore(&self, step: usize, source: &str) -> anyhow::Result<String> {
        let cluster = self.admin.cluster();
        let Backup {
            snapshot, revision, ..
        } = match self.take_backup(step, source).await? {
            Ok(backup) => backup,
            Err(unmet) => return Ok(unmet),
        };
        self.kill_all().await?;
        let options = self.restore_options.lock().await.clone();
        cluster
            .restore_all(snapshot.path(), &format!("step-{step}"), &options)
            .await?;
        let members = cluster.names().await;
        self.note_restored_state(&members, snapshot.path()).await?;
        self.verify_tool(step, &members, snapshot.path()).await?;
        for member in &members {
            cluster.restart(member, None).await?;
        }
        for member in &members {
            self.admin.wait_ready(member, RESTART_LIMIT).await?;
        }
        // On etcd 3.4, this makes the member list current.
        self.wait_for_commit().await?;
        self.admin.learn_members(STEP_LIMIT).await?;
        Ok(format!("restored revision {revision} from {source}"))
    }

    /// Saves a snapshot of the store's current revision, and returns that revision.
    async fn save_current_snapshot(&self, member: &str, to: &Path) -> anyhow::Result<i64> {
        let session = Session::new(&self.admin.cluster().endpoint(member).await?)?;
        let session = self.admin.connect(member, session).await?;
        for _ in 0..SNAPSHOT_ATTEMPTS {
            let revision = self.current_revision(member).await?;
            let limit = SNAPSHOT_LIMIT + self.admin.cluster().time_allowance();
            let saved = tokio::time::timeout(limit, download_snapshot(&session, to));
            saved.await.context("the snapshot timed out")??;
            if self.current_revision(member).await? == revision {
                return Ok(revision);
            }
        }
        bail!("the revision changed during each snapshot, although clients were paused")
    }

    async fn current_revision(&self, member: &str) -> anyhow::Result<i64> {
        // Requests that timed out may still be waiting for their commit.
        self.wait_for_commit().await?;
        let read = Request::Range(RangeRequest {
            key: Bytes::from("gauntlet/ready"),
            ..Default::default()
        });
        let outcome = self.admin.ask(Purpose::Nemesis, 0, member, read).await?;
        let header = outcome.response().and_then(Response::header);
        let header = header.with_context(|| format!("{member} did not serve a read"))?;
        Ok(header.revision)
    }
}

async fn download_snapshot(session: &Session, to: &Path) -> anyhow::Result<()> {
    let mut file = std::fs::File::create(to)?;
    let (path, request) = (Call::Snapshot.path(), tokio_stream::once(Vec::new()));
    let mut parts = session.stream(&path, request).await?;
    while let Some(part) = parts.message().await? {
        file.write_all(&SnapshotResponse::decode(part.as_slice())?.blob)?;
    }
    Ok(())
}
