//! Replaces members' data with a snapshot, and tracks which members belong to the restored cluster.
//!
//! etcd derives a member's ID from its peer URL and the cluster token, and the cluster ID from the members' IDs. A new
//! token therefore separates the restored cluster from the old one. With the old token nothing does, so it is recorded
//! when members of both run together.

use std::collections::BTreeMap;
use std::fs;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use anyhow::{Context as _, ensure};
use checker::history::{FaultAction, FileChange};
use datadir::{Peer, Wal};
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use semver::Version;
use tempfile::TempDir;
use tokio::task::spawn_blocking;

use super::damage::Recovery;
use super::{Storage, restore_tool};
use crate::cluster::find;
use crate::cluster::member::{Lineage, Member};

/// The fields of a `restore_options` step.
#[derive(Clone, Debug, Default)]
pub(crate) struct RestoreOptions {
    pub(crate) keep_ids: bool,
    pub(crate) tool: Option<String>,
}

/// The cluster that a restore creates.
#[derive(Clone)]
pub(in crate::cluster) struct RestoredCluster {
    pub(in crate::cluster) token: String,
    pub(in crate::cluster) voters: Vec<Peer>,
}

impl RestoredCluster {
    /// Source: `RaftCluster.genID`.
    fn id(&self) -> u64 {
        let mut ids: Vec<_> = self
            .voters
            .iter()
            .map(|voter| voter.id.to_be_bytes())
            .collect();
        ids.sort_unstable();
        hash_to_id(ids.as_flattened())
    }
}

/// Source: `computeMemberID`.
fn member_id(peer_url: &str, token: &str) -> u64 {
    hash_to_id(format!("{peer_url}{token}").as_bytes())
}

fn hash_to_id(bytes: &[u8]) -> u64 {
    let mut id = [0; 8];
    id.copy_from_slice(&digest(&SHA1_FOR_LEGACY_USE_ONLY, bytes).as_ref()[..8]);
    u64::from_be_bytes(id)
}

/// Whether this release's `etcdutl` writes a `.snap` file. It does not since etcd's commit 5d1a827c1.
fn writes_snap_file(version: &str) -> bool {
    !Version::parse(version).is_ok_and(|version| (version.major, version.minor) >= (3, 8))
}

impl Storage {
    /// Replaces the data of all members, which must be stopped. `label` makes a new token unique.
    pub(crate) async fn restore_all(
        &self,
        snapshot: &Path,
        label: &str,
        options: &RestoreOptions,
    ) -> anyhow::Result<()> {
        let cluster = self.restored_cluster(label, options).await?;
        let names = self.roster.names().await;
        let staged = self
            .stage_restore(&names, snapshot, &cluster, options)
            .await?;
        for (name, dir) in names.iter().zip(staged) {
            self.install_restored(name, dir).await?;
        }
        Ok(())
    }

    /// Replaces the data of stopped members, while others may still run the old cluster.
    pub(crate) async fn restore_backup(
        &self,
        names: &[String],
        backup: &Path,
        options: &RestoreOptions,
    ) -> anyhow::Result<()> {
        let cluster = self.restored_cluster("backup", options).await?;
        let keeps_cluster_id = options.keep_ids
            && self
                .old_cluster_id()
                .await?
                .is_none_or(|id| id == cluster.id());
        let staged = self.stage_restore(names, backup, &cluster, options).await?;
        for (name, dir) in names.iter().zip(staged) {
            let is_restored = self.roster.of(name, Member::is_restored).await == Some(true);
            ensure!(
                !is_restored,
                "{name} has been restored already; restore each member once"
            );
            self.alter(name, None).await?;
            self.install_restored(name, dir).await?;
            let member = &mut *self.roster.member(name).await?;
            member.lineage = if keeps_cluster_id {
                Lineage::RestoredWithOldId
            } else {
                Lineage::Restored
            };
        }
        Ok(())
    }

    async fn restored_cluster(
        &self,
        label: &str,
        options: &RestoreOptions,
    ) -> anyhow::Result<RestoredCluster> {
        let token = if options.keep_ids {
            self.host.token().to_owned()
        } else {
            format!("{}-{label}", self.host.token())
        };
        let members = self.roster.lock().await;
        let mut voters = Vec::new();
        let mut keeps_an_id = false;
        for member in members.values().filter(|member| member.is_present()) {
            let peer_url = member.peer_url(self.roster.tls().is_some());
            let id = member_id(&peer_url, &token);
            keeps_an_id |= id == member.id;
            voters.push(Peer {
                id,
                name: member.store_name.clone(),
                peer_urls: vec![peer_url],
                ..Peer::default()
            });
        }
        ensure!(
            keeps_an_id || !options.keep_ids,
            "no member would keep its ID: keep_ids needs an initial member that was started with --initial-cluster-token={{token}}"
        );
        Ok(RestoredCluster { token, voters })
    }

    /// `None` if no unrestored member has a readable WAL.
    async fn old_cluster_id(&self) -> anyhow::Result<Option<u64>> {
        for name in self.unrestored().await {
            let data = self.roster.member(&name).await?.data_dir();
            if let Ok(wal) = spawn_blocking(move || Wal::open(&data.join("member/wal"))).await?
                && wal.cluster_id != 0
            {
                return Ok(Some(wal.cluster_id));
            }
        }
        Ok(None)
    }

    /// Restores each member into `data` in a temporary directory, so that a failure leaves all members as they were.
    async fn stage_restore(
        &self,
        names: &[String],
        snapshot: &Path,
        cluster: &RestoredCluster,
        options: &RestoreOptions,
    ) -> anyhow::Result<Vec<TempDir>> {
        let mut staged = Vec::new();
        for name in names {
            let members = self.roster.lock().await;
            let member = find(&members, name)?;
            let dir = TempDir::with_prefix_in("restore", &member.dir)?;
            let log = member.dir.join("restore.log");
            let has_snap_file = writes_snap_file(&member.program.version);
            let voter = cluster
                .voters
                .iter()
                .find(|voter| voter.name == member.store_name);
            drop(members);

            let voter = voter
                .with_context(|| format!("{name} is not a member"))?
                .clone();
            let data = dir.path().join("data");
            let snapshot = snapshot.to_owned();
            let cluster = cluster.clone();
            let tool = options.tool.clone();
            let limit = restore_tool::TIME_LIMIT + self.time_allowance();
            let written = spawn_blocking(move || match tool {
                Some(tool) => {
                    let command = restore_tool::command(&tool, &snapshot, &cluster, &voter)?;
                    restore_tool::run(command, &data, &log, limit)
                }
                None => write_data_dir(&snapshot, &data, &cluster, &voter, has_snap_file),
            });
            written
                .await?
                .with_context(|| format!("cannot restore {name}"))?;
            staged.push(dir);
        }
        Ok(staged)
    }

    async fn install_restored(&self, name: &str, staged: TempDir) -> anyhow::Result<()> {
        let member_dir = {
            let member = &mut *self.roster.member(name).await?;
            member.learner = false;
            member.data_dir().join("member")
        };
        self.restores.fetch_add(1, Ordering::Relaxed);
        let damages = &self.damages;
        damages.recover(name, Recovery::Restored, None).await?;
        spawn_blocking(move || {
            if member_dir.exists() {
                fs::remove_dir_all(&member_dir)?;
            }
            Ok(fs::rename(staged.path().join("data/member"), member_dir)?)
        })
        .await?
    }

    /// Records if the start of a member lets restored and unrestored members run with one cluster ID. The restored ones
    /// may then refuse to run. The caller keeps the members locked until the start, so concurrent starts see each other.
    pub(in crate::cluster) async fn note_mixed_restore(
        &self,
        members: &mut BTreeMap<String, Member>,
        starting: &str,
    ) -> anyhow::Result<()> {
        let runs = |name: &str, member: &Member| {
            !member.is_service() && (name == starting || member.is_running())
        };
        if !members
            .iter()
            .any(|(name, member)| !member.is_restored() && runs(name, member))
        {
            return Ok(());
        }
        for (name, member) in members {
            if member.lineage == Lineage::RestoredWithOldId && runs(name, member) {
                let damages = &self.damages;
                damages.set_altered(name, Some(FaultAction::RestoreBackup));
                self.record_files(name, FileChange::MixedRestore).await?;
            }
        }
        Ok(())
    }

    /// Whether a member was restored with the old cluster ID, so that unrestored members accept it as a peer.
    pub(crate) async fn keeps_cluster_id(&self) -> bool {
        let keeping = self
            .roster
            .names_where(|member| member.lineage == Lineage::RestoredWithOldId);
        !keeping.await.is_empty()
    }

    /// The members that were restored from a backup, and whether they are a majority of the cluster.
    pub(crate) async fn restored(&self) -> (Vec<String>, bool) {
        let restored = self
            .roster
            .names_where(|member| member.is_present() && member.is_restored())
            .await;
        let is_majority = restored.len() > self.unrestored().await.len();
        (restored, is_majority)
    }

    pub(crate) async fn unrestored(&self) -> Vec<String> {
        self.roster
            .names_where(|member| member.is_present() && !member.is_restored())
            .await
    }

    /// Counts the restores. A restored member makes a request wait until it has reached the Raft index in the request's
    /// token, so clients must log in again.
    pub(crate) fn restores(&self) -> &Arc<AtomicU64> {
        &self.restores
    }
}

fn write_data_dir(
    snapshot: &Path,
    data: &Path,
    cluster: &RestoredCluster,
    voter: &Peer,
    has_snap_file: bool,
) -> anyhow::Result<()> {
    let member_dir = data.join("member");
    datadir::restore(
        snapshot,
        &member_dir,
        (voter.id, cluster.id()),
        &cluster.voters,
    )?;
    if !has_snap_file {
        for file in datadir::snap_files(&member_dir.join("snap")) {
            fs::remove_file(file)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ids_are_those_of_an_etcd_with_default_flags() {
        let token = "etcd-cluster".to_owned();
        let id = member_id("http://localhost:2380", &token);
        assert_eq!(id, 0x8e9e_05c5_2164_694d);
        let voters = vec![Peer {
            id,
            ..Peer::default()
        }];
        assert_eq!(
            RestoredCluster { token, voters }.id(),
            0xcdf8_1819_4e3a_8c32
        );
    }

    #[test]
    fn prereleases_of_3_8_have_no_snap_file() {
        assert_eq!(
            ["", "3.7.4", "3.8.0-alpha.0"].map(writes_snap_file),
            [true, true, false]
        );
    }
}
