//! Damages the files of one member of a healthy cluster, as disks, bugs and operators do.

use std::fs::{self, File};
use std::os::unix::fs::FileExt as _;
use std::path::Path;

use api::pb::etcdserverpb as pb;
use datadir::{Database, Meta, snap_files};
use rand::RngExt as _;
use rand_chacha::ChaCha8Rng;

use super::etcd::{Process, Testbed, wait_for};
use super::states::State;

const PAGE: usize = 4096;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Damage {
    DatabaseBit,
    /// Flips a bit in the header or the element table of a bbolt page.
    PageHeaderBit,
    DatabaseSector,
    /// A page holds another page's content, as after a lost write to a reused page.
    MisplacedPage,
    DatabaseTruncated,
    DatabaseEmpty,
    DatabaseDeleted,
    /// The database is replaced with an earlier copy.
    DatabaseRolledBack,
    /// The last writes are lost, but the consistent index is kept (etcd #13766).
    WritesLost,
    /// The consistent index is older than the data (etcd #14685).
    IndexRolledBack,
    ValueChanged,
    WalBit,
    WalSector,
    WalRecordZeroed,
    WalTruncated,
    NewestWalEmpty,
    NewestWalDeleted,
    OldestWalDeleted,
    WalDirDeleted,
    SnapFilesDeleted,
    NewestSnapFileDamaged,
    DataDirEmptied,
    NoSpaceAlarm,
    CorruptAlarm,
    Removed,
    /// Another member was started with `--force-new-cluster`.
    ForcedOut,
    /// The member was emptied and started as a cluster of its own.
    OwnCluster,
}

use Damage::*;

impl Damage {
    /// The kinds of damage that the tests cycle through. A kind that can hit many positions in a file is listed more
    /// than once.
    pub(super) const ALL: [Self; 33] = [
        WritesLost,
        MisplacedPage,
        WalSector,
        SnapFilesDeleted,
        DatabaseBit,
        Removed,
        WalTruncated,
        ValueChanged,
        DatabaseEmpty,
        PageHeaderBit,
        WalBit,
        NoSpaceAlarm,
        DatabaseRolledBack,
        OldestWalDeleted,
        DatabaseSector,
        ForcedOut,
        WalRecordZeroed,
        IndexRolledBack,
        DatabaseTruncated,
        NewestWalEmpty,
        DatabaseDeleted,
        CorruptAlarm,
        NewestWalDeleted,
        WalDirDeleted,
        NewestSnapFileDamaged,
        DataDirEmptied,
        OwnCluster,
        DatabaseBit,
        PageHeaderBit,
        WalBit,
        DatabaseSector,
        ValueChanged,
        WritesLost,
    ];

    pub(super) fn needs_peers(self) -> bool {
        matches!(self, Removed | ForcedOut | OwnCluster | DataDirEmptied)
    }

    pub(super) fn apply(
        self,
        testbed: &Testbed,
        state: &State,
        member: usize,
        rng: &mut ChaCha8Rng,
    ) {
        let database = state.database(member);
        let wals = state.wal_files(member);
        let snaps = snap_files(database.parent().unwrap());
        let (oldest_wal, newest_wal) = (&wals[0], &wals[wals.len() - 1]);
        match self {
            DatabaseBit | PageHeaderBit | DatabaseSector | MisplacedPage | DatabaseTruncated
            | DatabaseEmpty | DatabaseRolledBack | WritesLost | IndexRolledBack | ValueChanged => {
                let bytes = self.damage_database(state, member, rng);
                keeping_time(&database, |file| {
                    file.set_len(0).unwrap();
                    file.write_all_at(&bytes, 0).unwrap();
                });
            }
            WalBit | WalSector | WalRecordZeroed | WalTruncated => {
                self.damage_wal(&wals[rng.random_range(0..wals.len())], rng);
            }
            DatabaseDeleted => fs::remove_file(database).unwrap(),
            NewestWalEmpty => fs::write(newest_wal, "").unwrap(),
            NewestWalDeleted => fs::remove_file(newest_wal).unwrap(),
            OldestWalDeleted => fs::remove_file(oldest_wal).unwrap(),
            WalDirDeleted => fs::remove_dir_all(newest_wal.parent().unwrap()).unwrap(),
            SnapFilesDeleted => snaps.iter().for_each(|file| fs::remove_file(file).unwrap()),
            NewestSnapFileDamaged => snaps
                .iter()
                .take(rng.random_range(1..4))
                .for_each(|file| patch(file, 40, b"?")),
            DataDirEmptied => fs::remove_dir_all(state.member(member).join("member")).unwrap(),
            NoSpaceAlarm => raise_alarm(testbed, state, member, pb::AlarmType::Nospace),
            CorruptAlarm => raise_alarm(testbed, state, member, pb::AlarmType::Corrupt),
            Removed => remove(testbed, state, member),
            ForcedOut => {
                let other = (member + 1) % state.size;
                let process =
                    testbed.start(state.path(), other, state.size, &["--force-new-cluster"]);
                drop(testbed.client(other));
                process.stop();
            }
            OwnCluster => {
                fs::remove_dir_all(state.member(member)).unwrap();
                let alone = testbed.identity(member, &[member]);
                let process = testbed.start(state.path(), member, state.size, &[&alone[3]]);
                drop(testbed.client(member));
                process.stop();
            }
        }
    }

    fn damage_database(self, state: &State, member: usize, rng: &mut ChaCha8Rng) -> Vec<u8> {
        let (path, earlier) = (state.database(member), state.earlier_database(member));
        let mut bytes = fs::read(&path).unwrap();
        let pages = Database::open(&path).unwrap().page_count() as usize;
        let page = rng.random_range(0..pages) * PAGE;
        let index_of = |path: &Path| {
            Meta::read(&Database::open(path).unwrap())
                .unwrap()
                .consistent_index
        };
        match self {
            DatabaseBit => {
                let used = bytes[page..page + PAGE]
                    .iter()
                    .rposition(|byte| *byte != 0)
                    .unwrap_or(0);
                bytes[page + rng.random_range(0..=used)] ^= 1 << rng.random_range(0..8);
            }
            PageHeaderBit => bytes[page + rng.random_range(0..80)] ^= 1 << rng.random_range(0..8),
            DatabaseSector => {
                let length = [512, PAGE][rng.random_range(0..2)];
                let start = page + rng.random_range(0..PAGE / length) * length;
                bytes[start..start + length].fill(0);
            }
            MisplacedPage => {
                let from = rng.random_range(2..pages) * PAGE;
                bytes.copy_within(from + 8..from + PAGE, page + 8);
            }
            DatabaseTruncated => bytes.truncate(page + rng.random_range(0..2) * 1000),
            DatabaseRolledBack => bytes = fs::read(earlier).unwrap(),
            WritesLost => {
                bytes = fs::read(&earlier).unwrap();
                set_index(&mut bytes, index_of(&earlier), index_of(&path));
            }
            IndexRolledBack => set_index(
                &mut bytes,
                index_of(&path),
                index_of(&path).saturating_sub(rng.random_range(3..12)),
            ),
            ValueChanged => {
                let value =
                    &state.acknowledged[rng.random_range(0..state.acknowledged.len())].value;
                replace_all(&mut bytes, value, &[b"?", &value[1..]].concat());
            }
            _ => bytes.clear(),
        }
        bytes
    }

    fn damage_wal(self, file: &Path, rng: &mut ChaCha8Rng) {
        let offsets = record_offsets(file);
        // Both ends of a file matter more than their share of it.
        let count = offsets.len() - 1;
        let record = match rng.random_range(0..6) {
            0 => rng.random_range(0..count.min(4)),
            1 | 2 => rng.random_range(count.saturating_sub(30)..count),
            _ => rng.random_range(0..count),
        };
        let (start, end) = (offsets[record], offsets[record + 1]);
        let is_in_header = rng.random_ratio(1, 3);
        let offset = rng.random_range(start..if is_in_header { start + 16 } else { end });
        match self {
            WalBit => {
                let mut byte = [0];
                File::open(file)
                    .unwrap()
                    .read_exact_at(&mut byte, offset)
                    .unwrap();
                patch(file, offset, &[byte[0] ^ 1 << rng.random_range(0..8)]);
            }
            WalSector => patch(file, offset / 512 * 512, &[0; 512]),
            WalRecordZeroed => patch(file, start, &[0; 512]),
            _ => keeping_time(file, |file| {
                file.set_len(if is_in_header { start } else { offset })
                    .unwrap()
            }),
        }
    }
}

/// Changes a file but preserves its modification time, as a failing disk would.
fn keeping_time(path: &Path, change: impl FnOnce(&File)) {
    let file = File::options().write(true).open(path).unwrap();
    let modified = file.metadata().unwrap().modified().unwrap();
    change(&file);
    file.set_modified(modified).unwrap();
}

pub(super) fn patch(path: &Path, offset: u64, bytes: &[u8]) {
    keeping_time(path, |file| file.write_all_at(bytes, offset).unwrap());
}

/// The offset of each record in a WAL file, followed by the offset at which the last record ends.
pub(super) fn record_offsets(path: &Path) -> Vec<u64> {
    let file = File::open(path).unwrap();
    let next = |offset: &u64| {
        let mut header = [0; 8];
        file.read_exact_at(&mut header, *offset).ok()?;
        let length = u64::from_le_bytes(header) << 8 >> 8;
        (length > 0).then(|| offset + 8 + length.next_multiple_of(8))
    };
    std::iter::successors(Some(0), next).collect()
}

pub(super) fn replace_all(bytes: &mut [u8], old: &[u8], new: &[u8]) {
    for start in 0..bytes.len().saturating_sub(old.len()) {
        if bytes[start] == old[0] && bytes[start..].starts_with(old) {
            bytes[start..start + new.len()].copy_from_slice(new);
        }
    }
}

fn set_index(bytes: &mut [u8], old: u64, new: u64) {
    let [old, new] =
        [old, new].map(|index| [b"consistent_index", &index.to_be_bytes()[..]].concat());
    replace_all(bytes, &old, &new);
}

fn raise_alarm(testbed: &Testbed, state: &State, member: usize, alarm: pb::AlarmType) {
    let processes = state.start(testbed, &[]);
    let clients: Vec<_> = (0..state.size)
        .map(|member| testbed.client(member))
        .collect();
    let request = pb::AlarmRequest {
        action: pb::alarm_request::AlarmAction::Activate.into(),
        member_id: clients[member].member_id(),
        alarm: alarm.into(),
    };
    for client in &clients {
        wait_for(|| {
            client
                .send(client.maintenance().alarm(client.request(request)))
                .ok()
        })
        .unwrap();
    }
    Process::stop_all(processes);
}

fn remove(testbed: &Testbed, state: &State, member: usize) {
    let mut processes = state.start(testbed, &["--strict-reconfig-check=false"]);
    let request = pb::MemberRemoveRequest {
        id: testbed.client(member).member_id(),
    };
    let client = testbed.client((member + 1) % state.size);
    wait_for(
        || match client.send(client.cluster().member_remove(client.request(request))) {
            Err(status) if !status.message().contains("not found") => None,
            _ => Some(()),
        },
    )
    .unwrap();
    drop(testbed.client((member + 2) % state.size));
    wait_for(|| processes[member].has_exited().then_some(()));
    Process::stop_all(processes);
}
