//! Causes outages with real etcd, as operators and disks do, and records which data their files can still recover.

use std::fs;
use std::path::{Path, PathBuf};

use api::pb::etcdserverpb as pb;
use datadir::{Database, Member};
use rand::RngExt as _;
use rand::seq::IndexedRandom as _;
use rand_chacha::ChaCha8Rng;

use super::damage::Damage;
use super::etcd::{Process, Testbed, wait_for};
use super::states::State;
use super::workload::write;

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
    /// Random damage to this many of three members.
    RandomDamage(usize),
    /// This damage to one member of a cluster of this size.
    Damaged(usize, &'static [Damage]),
}

use Cause::*;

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

    /// Whether the outage can start from this healthy cluster.
    pub(super) fn fits(self, base: &State) -> bool {
        let size = match self {
            UnstartedVoter | OnlyLearnerLeft | BackupAndWal | RestoredAndLost => 1,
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
        let outage = Outage {
            state: base.fork(&format!("{self:?} around m{}", member + 1)),
            backups: Vec::new(),
            choice: None,
            has_loss: false,
            may_have_loss: false,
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
                self.add_member(1, 0, false);
                if self.rng.random() {
                    self.outage.state.size = 2;
                    self.empty(&[1]);
                }
            }
            OnlyLearnerLeft => {
                self.add_member(1, 0, true);
                let state = &mut self.outage.state;
                state.size = 2;
                self.processes[1] = Some(self.testbed.start(
                    state.path(),
                    1,
                    2,
                    &["--initial-cluster-state=existing"],
                ));
                self.write(0);
                let applied = self.testbed.applied_index(0);
                wait_for(|| (self.testbed.applied_index(1) >= applied).then_some(())).unwrap();
                self.empty(&[0]);
            }
            Readded => {
                self.write(first);
                self.stop(&all);
                self.damage(first, Damage::Removed);
                self.start(others, &[]);
                self.add_member(first, second, false);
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
        let flags = [flags, &["--strict-reconfig-check=false"]].concat();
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

    fn add_member(&self, member: usize, through: usize, is_learner: bool) {
        let (client, url) = (self.testbed.client(through), self.testbed.peer_url(member));
        let request = pb::MemberAddRequest {
            peer_urls: vec![url.clone()],
            is_learner,
        };
        let add = || {
            client
                .send(client.cluster().member_add(request.clone()))
                .is_ok()
                || self.testbed.lists_peer(&url)
        };
        wait_for(|| add().then_some(())).unwrap();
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
