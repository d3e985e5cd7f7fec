//! Chooses the healthy and damaged clusters that the test against real etcd generates, and divides them among threads.

use super::damage::Damage;
use super::healthy::Variation;
use super::outages::{Cause, Compaction};

/// The healthy and damaged clusters that one thread generates with one etcd release.
pub(super) struct Job {
    pub(super) release: String,
    /// The cluster sizes.
    pub(super) sizes: Vec<usize>,
    /// Whether to also start from the cluster that has a full WAL file, which is slow to read.
    pub(super) uses_large_wal: bool,
    pub(super) variations: Vec<Variation>,
    pub(super) damages: Vec<Damage>,
    pub(super) outages: Vec<Cause>,
}

/// Jobs for `states` damaged clusters, 30 % as many healthy ones, and `outages` repairs, shared among the releases.
pub(super) fn full(releases: &[String], states: usize, outages: usize) -> Vec<Job> {
    let count = releases.len();
    let job = |(position, release): (usize, &String)| {
        let share = |total: usize| position * total / count..(position + 1) * total / count;
        let variation = |number: usize| Variation::ALL[number % Variation::ALL.len()];
        let damage = |number: usize| Damage::ALL[number % Damage::ALL.len()];
        let cause = |number: usize| {
            let causes = [
                &Cause::MISTAKES[..],
                &Cause::FAULTS,
                &Cause::LEARNERS_AND_COMPACTIONS,
                &Cause::REJECTED_CHANGES,
            ][number % 4];
            causes[number / 4 % causes.len()]
        };
        Job {
            release: release.into(),
            sizes: vec![1, 3],
            uses_large_wal: true,
            variations: share((states * 3).div_ceil(10)).map(variation).collect(),
            damages: share(states).map(damage).collect(),
            outages: share(outages).map(cause).collect(),
        }
    };
    releases.iter().enumerate().map(job).collect()
}

/// The outages with rejected membership changes, on one release.
pub(super) fn rejected_changes(release: &str) -> Job {
    Job {
        release: release.into(),
        sizes: vec![1],
        uses_large_wal: false,
        variations: Vec::new(),
        damages: Vec::new(),
        outages: Cause::REJECTED_CHANGES.into(),
    }
}

/// A small set of jobs for CI, on one release that starts from snapshot files and one that does not.
///
/// etcd's timing changes the layout of its files, so damage at a random offset would hit something else in every run.
/// This set has only damage that does not depend on the layout.
pub(super) fn quick() -> Vec<Job> {
    use Cause::*;
    use Damage::*;
    use Variation::*;
    let job = |release: &str, size, variations: &[_], damages: &[_], outages: &[_]| Job {
        release: release.into(),
        sizes: vec![size],
        uses_large_wal: false,
        variations: variations.to_vec(),
        damages: damages.to_vec(),
        outages: outages.to_vec(),
    };
    vec![
        job(
            "3.7.4",
            3,
            &[Lagging],
            &[WritesLost, DatabaseEmpty],
            &[Damaged(3, &[CorruptAlarm, ValueChanged]), Readded],
        ),
        job(
            "3.5.37",
            3,
            &[],
            &[ValueChanged, WalDirDeleted],
            &[
                PartialRestore,
                LaggingSurvivor,
                LostLease(Compaction::OnOthers),
            ],
        ),
        job(
            "3.5.37",
            1,
            &[TornLastRecord, WithBackup],
            &[
                SnapFilesDeleted,
                DatabaseRolledBack,
                NoSpaceAlarm,
                ValueChanged,
            ],
            &[Damaged(1, &[NewestWalEmpty]), BackupAndWal, UnstartedVoter],
        ),
        job(
            "3.7.4",
            1,
            &[CompactedTombstone, StrayFiles],
            &[
                SnapFilesDeleted,
                NewestWalEmpty,
                DatabaseDeleted,
                WritesLost,
            ],
            &[
                LearnerOverQuota,
                Damaged(1, &[DatabaseEmpty]),
                OnlyLearnerLeft,
            ],
        ),
    ]
}
