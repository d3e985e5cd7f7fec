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
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, bail};
use api::pb::etcdserverpb::{AlarmMember, AlarmType, SnapshotResponse};
use checker::history::{Bytes, MaintenanceRequest, Purpose, RangeRequest, Request, Response};
use client::calls::Call;
use client::rpc::Session;
use prost::Message as _;
use tempfile::NamedTempFile;
use tokio::sync::Mutex;

use super::alarms::Alarms;
use super::processes::kill_all;
use crate::cluster::{RestoreOptions, has_valid_checksum};
use crate::nemesis::context::StepContext;
use crate::nemesis::context::claims::{Claim, Observed};
use crate::nemesis::progress::wait_for_commit;
use crate::nemesis::requests::ask_once;
use crate::nemesis::{RESTART_LIMIT, STEP_LIMIT};
use crate::workload::admin::{Admin, AuthState};

const SNAPSHOT_LIMIT: Duration = Duration::from_secs(60);

/// The maximum number of attempts to take a snapshot of the current revision. An attempt fails if the revision changes.
const SNAPSHOT_ATTEMPTS: u32 = 5;

/// What backups and restores pass on to later steps.
#[derive(Clone, Default)]
pub(in crate::nemesis) struct Backups {
    latest: Arc<Mutex<Option<Backup>>>,
    restore_options: Arc<Mutex<RestoreOptions>>,
    /// The old member IDs whose NOSPACE alarms a restore has brought back.
    restored_alarms: Arc<Mutex<Vec<u64>>>,
}

struct Backup {
    snapshot: NamedTempFile,
    revision: i64,
    auth: AuthState,
}

impl Backups {
    pub(in crate::nemesis) async fn set_restore_options(
        &self,
        keep_ids: bool,
        tool: Option<String>,
    ) -> String {
        let token = if keep_ids { "the original" } else { "a new" };
        let program = tool.as_deref().unwrap_or("gauntlet");
        let done = format!("{program} will restore with {token} cluster token");
        *self.restore_options.lock().await = RestoreOptions { keep_ids, tool };
        done
    }

    /// Notes the revision of the restored members, and the alarms that the snapshot brings back. Those keep the IDs of the
    /// old cluster's members.
    async fn note_restored_state(
        &self,
        admin: &Admin,
        members: &[String],
        snapshot: &Path,
    ) -> anyhow::Result<()> {
        let member = members.first().context("no member was restored")?;
        admin
            .cluster()
            .storage()
            .note_bumped_revision(member, snapshot)
            .await?;
        let mut restored = self.restored_alarms.lock().await;
        for row in datadir::Database::open(snapshot)?.rows("alarm")? {
            let alarm = AlarmMember::decode(row?.key())?;
            let is_corrupt = alarm.alarm() == AlarmType::Corrupt;
            admin.left().expect_alarm(alarm.member_id, is_corrupt);
            if !is_corrupt {
                restored.push(alarm.member_id);
            }
        }
        Ok(())
    }

    /// Clears a member's NOSPACE alarm, and those that a restore has brought back, which no target can name.
    pub(in crate::nemesis) async fn clear_alarm(
        &self,
        admin: &Admin,
        alarms: &Alarms,
        name: &str,
    ) -> anyhow::Result<String> {
        let restored = std::mem::take(&mut *self.restored_alarms.lock().await);
        let own_id = admin.cluster().roster().id(name).await;
        for member in restored.into_iter().filter(|id| *id != own_id) {
            let clear = Request::Maintenance(MaintenanceRequest::AlarmClear {
                member,
                corrupt: false,
            });
            admin.insist(Purpose::Nemesis, clear, STEP_LIMIT).await?;
        }
        alarms.alarm(admin, name, false, false).await
    }

    pub(in crate::nemesis) async fn backup(
        &self,
        context: &StepContext<'_>,
        source: &str,
    ) -> anyhow::Result<String> {
        let backup = take_backup(context, source)
            .await?
            .map_err(anyhow::Error::msg)?;
        let done = format!("saved revision {} from {source}", backup.revision);
        *self.latest.lock().await = Some(backup);
        Ok(done)
    }

    pub(in crate::nemesis) async fn restore_backup(
        &self,
        context: &StepContext<'_>,
        members: &[String],
    ) -> anyhow::Result<String> {
        let (cluster, backup) = (context.admin.cluster(), self.latest.lock().await);
        let backup = backup.as_ref().context("no backup has been taken")?;
        let had_majority = cluster.storage().restored().await.1;
        let options = self.restore_options.lock().await.clone();
        cluster
            .storage()
            .restore_backup(members, backup.snapshot.path(), &options)
            .await?;
        self.verify_tool(context, members, backup.snapshot.path())
            .await?;
        if !had_majority && cluster.storage().restored().await.1 {
            context.admin.set_auth_state(&backup.auth).await;
            self.note_restored_state(context.admin, members, backup.snapshot.path())
                .await?;
        }
        Ok(format!("restored revision {}", backup.revision))
    }

    /// Verifies that the user's restore tool, if any, kept the state that the checker cannot follow across a restore.
    async fn verify_tool(
        &self,
        context: &StepContext<'_>,
        members: &[String],
        snapshot: &Path,
    ) -> anyhow::Result<()> {
        if self.restore_options.lock().await.tool.is_none() {
            return Ok(());
        }
        for member in members {
            let claim = Claim {
                member,
                subject: "the restore tool's database".into(),
                expected: "the snapshot's leases and accounts".into(),
                is_probe: false,
            };
            let changed = context
                .admin
                .cluster()
                .storage()
                .find_changed_bucket(member, snapshot)
                .await?;
            let observed = changed.map_or("the same".into(), |bucket| {
                format!("a different bucket {bucket:?}")
            });
            context
                .record_claim(claim, Observed::other(observed), changed.is_none())
                .await?;
        }
        Ok(())
    }

    /// Replaces the cluster with a new one that starts from a snapshot of `source`. Clients are paused meanwhile, so
    /// the new cluster must have every acknowledged write.
    pub(in crate::nemesis) async fn restore(
        &self,
        context: &StepContext<'_>,
        source: &str,
    ) -> anyhow::Result<String> {
        let step = context.step;
        let cluster = context.admin.cluster();
        let Backup {
            snapshot, revision, ..
        } = match take_backup(context, source).await? {
            Ok(backup) => backup,
            Err(unmet) => return Ok(unmet),
        };
        kill_all(context.admin).await?;
        let options = self.restore_options.lock().await.clone();
        cluster
            .storage()
            .restore_all(snapshot.path(), &format!("step-{step}"), &options)
            .await?;
        let members = cluster.roster().names().await;
        self.note_restored_state(context.admin, &members, snapshot.path())
            .await?;
        self.verify_tool(context, &members, snapshot.path()).await?;
        for member in &members {
            cluster.restart(member, None).await?;
        }
        for member in &members {
            context.admin.wait_ready(member, RESTART_LIMIT).await?;
        }
        // On etcd 3.4, this makes the member list current.
        wait_for_commit(context.admin).await?;
        context.admin.learn_members(STEP_LIMIT).await?;
        Ok(format!("restored revision {revision} from {source}"))
    }
}

/// Corrupts a key's value in a member's database, as a failing disk would.
pub(in crate::nemesis) async fn corrupt_value(
    context: &StepContext<'_>,
    member: &str,
    key: &str,
) -> anyhow::Result<String> {
    if context.admin.cluster().roster().is_running(member).await {
        // Maintenance.Hash commits pending writes. A later commit could copy the page before it is changed.
        context.admin.wait_ready(member, RESTART_LIMIT).await?;
        ask_once(context, member, MaintenanceRequest::Hash).await?;
    }
    context
        .admin
        .cluster()
        .storage()
        .set_corrupt(member, key, true)
        .await?;
    Ok(format!("{key} is corrupt on {member}"))
}

/// Saves a member's snapshot, and verifies its checksum. Clients must be paused.
async fn take_backup(
    context: &StepContext<'_>,
    source: &str,
) -> anyhow::Result<Result<Backup, String>> {
    let cluster = context.admin.cluster();
    let snapshot = cluster.storage().new_snapshot_file(source).await?;
    let revision = save_current_snapshot(context.admin, source, snapshot.path()).await?;
    let claim = Claim {
        member: source,
        subject: "a snapshot".into(),
        expected: "a database with a valid checksum".into(),
        is_probe: false,
    };
    let path = snapshot.path().to_owned();
    if let Err(defect) = tokio::task::spawn_blocking(move || has_valid_checksum(&path)).await? {
        return Ok(Err(context
            .record_claim(claim, Observed::other(defect), false)
            .await?));
    }
    context
        .record_claim(claim, Observed::other("a valid checksum".into()), true)
        .await?;
    Ok(Ok(Backup {
        snapshot,
        revision,
        auth: context.admin.auth_state().await,
    }))
}

/// Undoes `corrupt_value`, and clears the CORRUPT alarms that it caused.
pub(in crate::nemesis) async fn repair_value(
    admin: &Admin,
    member: &str,
    key: &str,
) -> anyhow::Result<String> {
    let cluster = admin.cluster();
    cluster.storage().set_corrupt(member, key, false).await?;
    // Depending on the release, an alarm names the corrupt member, the leader, or ID 0.
    let mut ids = vec![0];
    for name in cluster.roster().names().await {
        ids.push(cluster.roster().id(&name).await);
    }
    for id in ids {
        // A check that began before the repair may still raise its alarm.
        admin.left().expect_alarm(id, true);
        let clear = Request::Maintenance(MaintenanceRequest::AlarmClear {
            member: id,
            corrupt: true,
        });
        let cleared = admin.insist(Purpose::Nemesis, clear, STEP_LIMIT);
        cleared.await?;
    }
    Ok(format!("{key} is repaired on {member}"))
}

/// Saves a snapshot of the store's current revision, and returns that revision.
async fn save_current_snapshot(admin: &Admin, member: &str, to: &Path) -> anyhow::Result<i64> {
    let session = Session::new(&admin.cluster().roster().endpoint(member).await?)?;
    let session = admin.connect(member, session).await?;
    for _ in 0..SNAPSHOT_ATTEMPTS {
        let revision = current_revision(admin, member).await?;
        let limit = SNAPSHOT_LIMIT + admin.cluster().storage().time_allowance();
        let saved = tokio::time::timeout(limit, download_snapshot(&session, to));
        saved.await.context("the snapshot timed out")??;
        if current_revision(admin, member).await? == revision {
            return Ok(revision);
        }
    }
    bail!("the revision changed during each snapshot, although clients were paused")
}

async fn current_revision(admin: &Admin, member: &str) -> anyhow::Result<i64> {
    // Requests that timed out may still be waiting for their commit.
    wait_for_commit(admin).await?;
    let read = Request::Range(RangeRequest {
        key: Bytes::from("gauntlet/ready"),
        ..Default::default()
    });
    let outcome = admin.ask(Purpose::Nemesis, 0, member, read).await?;
    let header = outcome.response().and_then(Response::header);
    let header = header.with_context(|| format!("{member} did not serve a read"))?;
    Ok(header.revision)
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
