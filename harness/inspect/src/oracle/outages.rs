//! Causes outages with real etcd, as operators and disks do, and records which data their files can still recover.

use std::fs;
use std::path::{Path, PathBuf};

use api::pb::etcdserverpb as pb;
use datadir::{Database, Member, Wal};
use prost::Message as _;
use rand::RngExt as _;
use rand::seq::IndexedRandom as _;
use rand_chacha::ChaCha8Rng;

use super::damage::{Damage, replace_all};
use super::etcd::{Process, Testbed, wait_for};
use super::membership::{
    LENIENT, add_member, fail_to_promote, join_as_learner, log_rejected_changes, promote, remove,
    update,
};
use super::states::{SNAPSHOT_OFTEN, State};
use super::workload::{compact, pad_wal, write};
use crate::startup_bugs::updated_learner_bug;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    /// One member was restored from a backup, and the others started empty.
    PartialRestore,
    /// Each member was restored from a backup of another age.
    MixedRestore,
    /// One member was restored from an older backup, as a cluster of its own.
    SeparateRestore,
    UnstartedVoter,
    OnlyLearnerLeft,
    /// A member was removed and added again, and has its old files or none.
    Readded,
    /// Two volumes were emptied, and their members may have formed a new cluster with the old IDs.
    TwoVolumesEmptied,
    /// Only a backup from before the last writes is left.
    AllVolumesEmptied,
    /// An emptied member started a cluster of its own, and took writes.
    WritesOnBothSides,
    /// A lagging member was started with `--force-new-cluster`.
    ForcedLaggard,
    /// A member was killed after a write, and started with `--force-new-cluster`, which cuts that write from its WAL.
    ForcedAfterKill,
    /// The only member with a database lags, and the others have the WAL.
    LaggingSurvivor,
    /// The only member has lost its database, and a backup is within its WAL.
    BackupAndWal,
    /// The same, but the backup is the one from which the member was restored.
    RestoredAndLost,
    /// The databases of a voter and a learner are over the quota.
    LearnerOverQuota,
    /// The same, and the members are inspected while they run.
    RunningLearnerOverQuota,
    DamagedLearner,
    /// One of two voters is lost, and their last Raft snapshot has a learner.
    VoterLostBesideLearner,
    /// A member that joined as a learner was promoted, and then removed.
    PromotedAndRemoved,
    /// The WAL has each kind of rejected membership change, and a learner is damaged.
    RejectedChanges,
    /// A learner's peer URL was updated before its promotion, which some releases then reject.
    UpdatedLearner {
        /// Whether one of the two other voters is lost. It always is if the promotion lasts.
        loses_voter: bool,
        /// Whether a Raft snapshot follows the promotion.
        has_snapshot: bool,
    },
    /// A member lacks a lease, so its revocation deletes nothing there.
    LostLease(Compaction),
    /// Random damage to this many of three members.
    RandomDamage(usize),
    /// This damage to one member of a cluster of this size.
    Damaged(usize, &'static [Damage]),
}

/// Which members compact the revision at which they diverged.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Compaction {
    Never,
    /// The diverged member rejects the compaction, because it has not reached that revision.
    OnOthers,
    OnAll,
}

use Cause::*;

const QUOTA_FLAG: &str = "--quota-backend-bytes=2000000";
/// The database size that a repair must bring every member below: half of that quota.
pub(super) const SHRUNK_BYTES: i64 = 1_000_000;

/// The files of a broken cluster. `state.acknowledged` is the most that they can recover.
pub(super) struct Outage {
    pub(super) state: State,
    pub(super) backups: Vec<PathBuf>,
    /// The member to keep, if the advice may leave that choice to the user.
    pub(super) choice: Option<usize>,
    /// Whether every repair loses an acknowledged write.
    pub(super) has_loss: bool,
    /// Whether the files may recover less than `state.acknowledged`.
    pub(super) may_have_loss: bool,
    pub(super) cause: Option<Cause>,
    /// The flags that the members usually run with.
    pub(super) flags: Vec<&'static str>,
    /// The member that must still be a learner after the repair. The others must be voters.
    pub(super) learner: Option<usize>,
    /// The index of the entry at which the members diverged, if it is known.
    pub(super) diverged_at: Option<u64>,
}

impl Outage {
    pub(super) fn new(state: State) -> Self {
        Self {
            state,
            backups: Vec::new(),
            choice: None,
            has_loss: false,
            may_have_loss: false,
            cause: None,
            flags: Vec::new(),
            learner: None,
            diverged_at: None,
        }
    }
}

impl Cause {
    pub(super) const MISTAKES: [Self; 11] = [
        PartialRestore,
        MixedRestore,
        SeparateRestore,
        UnstartedVoter,
        OnlyLearnerLeft,
        Readded,
        TwoVolumesEmptied,
        AllVolumesEmptied,
        WritesOnBothSides,
        ForcedLaggard,
        ForcedAfterKill,
    ];
    pub(super) const FAULTS: [Self; 15] = [
        LaggingSurvivor,
        RandomDamage(1),
        Damaged(3, &[Damage::CorruptAlarm, Damage::ValueChanged]),
        BackupAndWal,
        RandomDamage(2),
        Damaged(1, &[Damage::NoSpaceAlarm]),
        RestoredAndLost,
        RandomDamage(3),
        Damaged(1, &[Damage::NewestWalEmpty]),
        Damaged(1, &[Damage::DatabaseEmpty]),
        Damaged(3, &[Damage::NoSpaceAlarm, Damage::DatabaseEmpty]),
        Damaged(3, &[Damage::Removed]),
        Damaged(3, &[Damage::ForcedOut]),
        Damaged(3, &[Damage::OwnCluster]),
        Damaged(3, &[Damage::DataDirEmptied]),
    ];
    pub(super) const LEARNERS_AND_COMPACTIONS: [Self; 8] = [
        LearnerOverQuota,
        LostLease(Compaction::OnOthers),
        VoterLostBesideLearner,
        LostLease(Compaction::OnAll),
        RunningLearnerOverQuota,
        PromotedAndRemoved,
        LostLease(Compaction::Never),
        DamagedLearner,
    ];
    pub(super) const REJECTED_CHANGES: [Self; 4] = [
        RejectedChanges,
        UpdatedLearner {
            loses_voter: true,
            has_snapshot: false,
        },
        UpdatedLearner {
            loses_voter: true,
            has_snapshot: true,
        },
        UpdatedLearner {
            loses_voter: false,
            has_snapshot: false,
        },
    ];

    /// Whether the outage can start from this healthy cluster.
    pub(super) fn fits(self, base: &State) -> bool {
        let size = match self {
            UnstartedVoter | OnlyLearnerLeft | BackupAndWal | RestoredAndLost => 1,
            LearnerOverQuota | RunningLearnerOverQuota | DamagedLearner => 1,
            VoterLostBesideLearner | PromotedAndRemoved => 1,
            RejectedChanges | UpdatedLearner { .. } => 1,
            Damaged(size, _) => size,
            _ => 3,
        };
        let has_right_age = match self {
            Damaged(1, [Damage::DatabaseEmpty]) => !base.is_purged(0),
            Damaged(..) | BackupAndWal | LaggingSurvivor | RandomDamage(_) => base.is_purged(0),
            _ => true,
        };
        base.size == size && has_right_age && !base.has_auth && base.wal_files(0).len() == 1
    }

    pub(super) fn generate(self, testbed: &Testbed, base: &State, rng: &mut ChaCha8Rng) -> Outage {
        let member = rng.random_range(0..base.size);
        let mut outage = Outage::new(base.fork(&format!("{self:?} around m{}", member + 1)));
        outage.cause = Some(self);
        outage.flags = match self {
            // The advice waits for a line of the learner's log.
            LearnerOverQuota | RunningLearnerOverQuota => vec![QUOTA_FLAG, "--log-level=info"],
            VoterLostBesideLearner
            | UpdatedLearner {
                has_snapshot: true, ..
            } => vec![SNAPSHOT_OFTEN],
            _ => Vec::new(),
        };
        let mut operator = Operator {
            testbed,
            rng,
            outage,
            processes: [None, None, None],
        };
        operator.cause(self, [0, 1, 2].map(|offset| (member + offset) % 3));
        operator.stop(&[0, 1, 2]);
        operator.outage
    }
}

struct Operator<'o> {
    testbed: &'o Testbed,
    rng: &'o mut ChaCha8Rng,
    outage: Outage,
    processes: [Option<Process>; 3],
}

impl Operator<'_> {
    fn cause(&mut self, cause: Cause, all @ [first, second, third]: [usize; 3]) {
        let others = &all[1..];
        if !matches!(cause, Damaged(..) | RandomDamage(_)) {
            self.start(&all[..self.outage.state.size], &[]);
        }
        match cause {
            PartialRestore => {
                let backup = self.save_backup(first);
                self.empty(&all);
                self.restore(first, &backup, &all);
                self.start(others, &[]);
                self.start(&[first], &[]);
                self.put_new_keys(first);
            }
            MixedRestore => {
                let backups = all.map(|_| {
                    self.put_new_keys(first);
                    self.save_backup(first)
                });
                self.empty(&all);
                for (member, backup) in all.iter().zip(&backups) {
                    self.restore(*member, backup, &all);
                }
                self.start(&all, &[]);
                self.put_new_keys(third);
            }
            SeparateRestore => {
                let backup = self.save_backup(first);
                self.put_new_keys(second);
                self.stop(&all);
                self.empty(&[first]);
                self.restore(first, &backup, &[first]);
            }
            UnstartedVoter => {
                self.write(0);
                add_member(self.testbed, 1, 0, false);
                if self.rng.random() {
                    self.outage.state.size = 2;
                    self.empty(&[1]);
                }
            }
            OnlyLearnerLeft => {
                self.join_as_learner(1);
                self.write(0);
                self.testbed.wait_for_learner(1);
                self.empty(&[0]);
            }
            LearnerOverQuota | RunningLearnerOverQuota => {
                self.join_as_learner(1);
                self.exceed_quota();
                self.testbed.wait_for_learner(1);
                self.outage.learner = Some(1);
            }
            DamagedLearner => {
                self.join_as_learner(1);
                self.write(0);
                self.shut_down();
                self.damage(1, Damage::NewestWalEmpty);
                self.outage.learner = Some(1);
            }
            RejectedChanges => {
                self.add_voter_and_learner();
                log_rejected_changes(self.testbed);
                self.write(0);
                self.shut_down();
                self.damage(2, Damage::NewestWalEmpty);
                self.outage.learner = Some(2);
            }
            UpdatedLearner {
                loses_voter,
                has_snapshot,
            } => {
                self.add_voter_and_learner();
                let id = self.testbed.status(2).header.unwrap().member_id;
                update(self.testbed, id, 2);
                let bug = updated_learner_bug();
                let is_rejected = bug.releases.affects(&self.testbed.release);
                if is_rejected {
                    fail_to_promote(self.testbed, id);
                } else {
                    promote(self.testbed, 2);
                }
                // 3.6 rejects the promotion when it replays it.
                let is_stuck = is_rejected || (self.testbed.release.minor == 6 && !has_snapshot);
                self.outage.learner = is_stuck.then_some(2);
                if has_snapshot {
                    pad_wal(self.testbed, 0, 45, 1);
                }
                self.write(0);
                self.shut_down();
                if loses_voter || !is_stuck {
                    self.empty(&[1]);
                }
            }
            VoterLostBesideLearner => {
                self.add_voter_and_learner();
                pad_wal(self.testbed, 0, 45, 1);
                self.write(0);
                self.shut_down();
                self.empty(&[1]);
                self.outage.learner = Some(2);
            }
            PromotedAndRemoved => {
                self.join_as_learner(1);
                remove(self.testbed, promote(self.testbed, 1));
                self.write(0);
            }
            LostLease(compaction) => self.lose_lease(first, second, compaction),
            Readded => {
                self.write(first);
                self.stop(&all);
                self.damage(first, Damage::Removed);
                self.start(others, &[]);
                add_member(self.testbed, first, second, false);
                if self.rng.random() {
                    self.empty(&[first]);
                }
            }
            TwoVolumesEmptied => {
                self.put_new_keys(first);
                self.empty(others);
                if self.rng.random() {
                    self.stop(&[first]);
                    self.start(others, &[]);
                }
            }
            AllVolumesEmptied => {
                self.outage.backups = vec![self.save_backup(first)];
                self.lose_new_keys(first);
                self.empty(&all);
            }
            WritesOnBothSides => {
                self.stop(&all);
                self.damage(first, Damage::OwnCluster);
                self.start(&[first], &[]);
                self.lose_new_keys(first);
                self.outage.choice = Some(second);
            }
            ForcedAfterKill => {
                self.put_new_keys(first);
                let state = &self.outage.state;
                let revision = state.acknowledged.iter().map(|kv| kv.mod_revision).max();
                let saved =
                    || Member::from_database(Database::open(&state.database(first))?)?.revision();
                wait_for(|| (saved().ok() >= revision).then_some(())).unwrap();
                self.processes = [None, None, None];
                self.start(&[first], &["--force-new-cluster"]);
                self.put_new_keys(first);
                self.outage.choice = Some(first);
            }
            ForcedLaggard | LaggingSurvivor => {
                self.stop(&[first]);
                self.put_new_keys(second);
                self.stop(others);
                if cause == ForcedLaggard {
                    self.start(&[first], &["--force-new-cluster"]);
                } else {
                    others
                        .iter()
                        .for_each(|other| self.damage(*other, Damage::DatabaseDeleted));
                }
            }
            BackupAndWal | RestoredAndLost => {
                let backup = self.save_backup(0);
                if cause == RestoredAndLost {
                    self.empty(&[0]);
                    self.restore(0, &backup, &[0]);
                    self.start(&[0], &[]);
                }
                self.write(0);
                self.stop(&[0]);
                self.damage(0, Damage::DatabaseEmpty);
                self.outage.backups = vec![backup];
            }
            RandomDamage(members) => {
                use Damage::*;
                let kinds = [
                    DatabaseTruncated,
                    DatabaseEmpty,
                    WritesLost,
                    ValueChanged,
                    WalBit,
                    WalSector,
                    WalTruncated,
                    WalDirDeleted,
                ];
                // The first damage is one that always needs a repair, and leaves a database.
                self.damage(first, NewestWalEmpty);
                for member in &all[1..members] {
                    let damage = *kinds.choose(self.rng).unwrap();
                    self.outage.state.history += &format!(", {damage:?}");
                    self.damage(*member, damage);
                }
                self.outage.choice = Some(if members == 3 { first } else { third });
                self.outage.may_have_loss = members == 3;
            }
            Damaged(size, damages) => {
                damages
                    .iter()
                    .for_each(|damage| self.damage(first, *damage));
                self.outage.choice = damages.contains(&Damage::ValueChanged).then_some(second);
                self.outage.may_have_loss = size == 1 && damages == [Damage::NewestWalEmpty];
            }
        }
    }

    fn start(&mut self, members: &[usize], flags: &[&str]) {
        let state = &self.outage.state;
        let flags = [flags, &self.outage.flags, &[LENIENT]].concat();
        for member in members {
            self.processes[*member] =
                Some(
                    self.testbed
                        .start(state.path(), *member, state.size, &flags),
                );
        }
        members
            .iter()
            .for_each(|member| drop(self.testbed.client(*member)));
    }

    /// Kills the members, or shuts them down.
    fn stop(&mut self, members: &[usize]) {
        let processes = Vec::from_iter(
            members
                .iter()
                .filter_map(|member| self.processes[*member].take()),
        );
        if self.rng.random() {
            Process::stop_all(processes);
        }
    }

    fn empty(&mut self, members: &[usize]) {
        for member in members {
            self.processes[*member] = None;
            let dir = self.outage.state.member(*member);
            let _ = fs::remove_dir_all(&dir);
            fs::create_dir(dir).unwrap();
        }
    }

    fn damage(&mut self, member: usize, damage: Damage) {
        damage.apply(self.testbed, &self.outage.state, member, self.rng);
    }

    fn write(&mut self, member: usize) {
        write(self.testbed, member, 30, self.rng);
        self.put_new_keys(member);
    }

    /// Puts a few keys through a member, and records its data as acknowledged.
    fn put_new_keys(&mut self, member: usize) {
        let client = self.testbed.client(member);
        for _ in 0..self.rng.random_range(2..9) {
            let key = format!("new/{:x}", self.rng.random::<u64>()).into_bytes();
            let put = pb::PutRequest {
                value: key.clone(),
                key,
                ..Default::default()
            };
            wait_for(|| client.put(put.clone()).ok()).unwrap();
        }
        self.outage.state.acknowledged = wait_for(|| client.data().ok()).unwrap();
    }

    /// Puts keys that the repair is not going to keep.
    fn lose_new_keys(&mut self, member: usize) {
        let kept = self.outage.state.acknowledged.clone();
        self.put_new_keys(member);
        (self.outage.state.acknowledged, self.outage.has_loss) = (kept, true);
    }

    fn join_as_learner(&mut self, member: usize) {
        let Outage { state, flags, .. } = &mut self.outage;
        let voters: Vec<_> = (0..member).collect();
        let process = join_as_learner(self.testbed, state.path(), member, &voters, flags);
        self.processes[member] = Some(process);
        state.size = member + 1;
    }

    fn add_voter_and_learner(&mut self) {
        self.join_as_learner(1);
        promote(self.testbed, 1);
        self.join_as_learner(2);
    }

    /// Overwrites one key through m1 until a NOSPACE alarm is active.
    fn exceed_quota(&mut self) {
        let client = self.testbed.client(0);
        let put = pb::PutRequest {
            key: b"blob".into(),
            value: vec![b'x'; 100_000],
            ..Default::default()
        };
        let has_alarm = || {
            let _ = client.put(put.clone());
            let errors = self.testbed.status(0).errors;
            errors.iter().any(|error| error.contains("NOSPACE"))
        };
        wait_for(|| has_alarm().then_some(())).unwrap();
        self.outage.state.acknowledged = wait_for(|| client.data().ok()).unwrap();
    }

    fn lose_lease(&mut self, member: usize, through: usize, compaction: Compaction) {
        const LEASE: i64 = 0x1122_3344_5566_7701;
        let client = self.testbed.client(through);
        let grant = pb::LeaseGrantRequest {
            id: LEASE,
            ttl: 1_000_000,
        };
        let held = pb::PutRequest {
            key: b"held".into(),
            lease: LEASE,
            ..Default::default()
        };
        wait_for(|| {
            let _ = client.send(client.leases().lease_grant(grant));
            client.put(held.clone()).ok()
        })
        .unwrap();
        self.put_new_keys(member);
        self.processes[member].take().unwrap().stop();
        // A lease's row has its ID as the key, and its value starts like a request to revoke it.
        let [old, new] = [LEASE, LEASE + 1].map(|id| pb::LeaseRevokeRequest { id }.encode_to_vec());
        let path = self.outage.state.database(member);
        let mut bytes = fs::read(&path).unwrap();
        replace_all(&mut bytes, &old, &new);
        replace_all(&mut bytes, &LEASE.to_be_bytes(), &(LEASE + 1).to_be_bytes());
        fs::write(path, bytes).unwrap();
        self.start(&[member], &[]);

        let revocation = pb::LeaseRevokeRequest { id: LEASE };
        wait_for(|| {
            let _ = client.send(client.leases().lease_revoke(revocation));
            client
                .range(b"held", b"")
                .ok()
                .filter(|held| held.kvs.is_empty())
        })
        .unwrap();
        (0..4).for_each(|_| self.put_new_keys(through));
        match compaction {
            Compaction::Never => {}
            Compaction::OnOthers => _ = compact(&client, 0),
            Compaction::OnAll => _ = compact(&client, 3),
        }
        self.put_new_keys(through);
        (0..3).for_each(|member| drop(self.testbed.client(member)));
        self.shut_down();

        let wal = Wal::open(&self.outage.state.member(through).join("member/wal")).unwrap();
        let mut entries = wal.entries(0..=wal.last()).map(Result::unwrap);
        let entry = entries.find(|entry| {
            entry
                .request()
                .is_some_and(|request| request.lease_revoke == Some(revocation))
        });
        self.outage.diverged_at = Some(entry.unwrap().index);
        self.outage.choice = Some(through);
    }

    /// Stops all members gracefully, so that their databases have every write.
    fn shut_down(&mut self) {
        Process::stop_all(self.processes.iter_mut().filter_map(Option::take).collect());
    }

    fn save_backup(&mut self, member: usize) -> PathBuf {
        let file = self
            .outage
            .state
            .path()
            .join(format!("{:x}.db", self.rng.random::<u32>()));
        self.testbed.save_backup(member, &file);
        file
    }

    fn restore(&self, member: usize, backup: &Path, peers: &[usize]) {
        fs::remove_dir(self.outage.state.member(member)).unwrap();
        self.testbed
            .restore(self.outage.state.path(), member, backup, peers, &[]);
    }
}
