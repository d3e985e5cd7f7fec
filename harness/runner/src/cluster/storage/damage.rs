//! Tracks what steps have done to members' files, and when that is over. Damage explains an exit only while it lasts.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use checker::history::{FaultAction, FileChange, FileEvent, How, ObservationRecord};
use client::recorder::Recorder;

use crate::cluster::ends::{InjectedDiskFault, InjectedFaults};

/// The bbolt file, relative to the data directory.
pub(in crate::cluster) const DATABASE: &str = "member/snap/db";

/// What etcd logs once it runs on a database from the leader (`applySnapshot`): with zap, and with 3.4's default logger.
/// The embedded store logs the first line too.
const SNAPSHOT_LINES: [&str; 2] = ["restored mvcc store", "finished restoring mvcc store"];

const DEFRAGMENTED_LINE: &str = "finished defragment";

#[derive(Clone)]
pub(in crate::cluster) enum Damage {
    /// An action has changed files that the member checks completely before it serves.
    Altered(FaultAction),
    /// `damage_files` has changed a file that the member reads only in part.
    File { path: PathBuf, extent: Extent },
    /// `corrupt_value` has changed the value of this key.
    Value(String),
    /// A corrupt value was repaired, but the member may have decided a write by it.
    RepairedValue,
    /// `flip_bit` has changed the WAL, which had this last term and index before.
    FlippedWal(Option<(u64, u64)>),
    /// The member serves although its WAL had a flipped bit, so it may have discarded entries.
    CutWal,
    /// A disk fault flips bits in reads. The member may write them back.
    FlippedReads(Arc<InjectedDiskFault>),
}

/// How much of a file's content may be wrong.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in crate::cluster) enum Extent {
    /// The store verifies all of the file when it opens it.
    Checksummed,
    /// The database still has the same keys and values, which is all that a defragmentation copies.
    Structure,
    Content,
}

/// An event that can end damage.
#[derive(Clone, Copy, Debug)]
pub(in crate::cluster) enum Recovery<'a> {
    /// The member has served a linearizable read.
    Served,
    Defragmented,
    /// The member has installed a snapshot from the leader.
    Snapshot,
    /// The whole data directory was written from a backup.
    Restored,
    /// A step has removed the file at this path.
    Removed(&'a Path),
    ValueRepaired(&'a str),
    /// The bits of the WAL were flipped back, and it now has this last term and index.
    WalFlippedBack(Option<(u64, u64)>),
}

/// Whether etcd verifies the checksums of all records in these files when it starts, and does not read them later.
pub(in crate::cluster) fn is_read_at_start(path: &Path) -> bool {
    path.extension()
        .is_some_and(|extension| extension == "wal" || extension == "snap")
}

impl Damage {
    /// How the damage explains an exit, and the action to name. A disk fault is a cause only once it has flipped a bit.
    fn cause(&self) -> Option<(How, &'static str)> {
        match self {
            Self::Altered(by @ (FaultAction::RollBack | FaultAction::RestoreBackup)) => {
                Some((How::RolledBack, by.name()))
            }
            Self::Altered(by) => Some((How::FilesDamaged, by.name())),
            Self::File { .. } => Some((How::FilesDamaged, FaultAction::DamageFiles.name())),
            Self::Value(_) => Some((How::Damaged, "corrupt_value")),
            Self::FlippedWal(_) => Some((How::Damaged, "flip_bit")),
            Self::RepairedValue | Self::CutWal | Self::FlippedReads(_) => None,
        }
    }

    /// Whether a snapshot or a backup of the member may have the damage too.
    fn is_in_database(&self) -> bool {
        match self {
            Self::File { path, extent } => {
                path == Path::new(DATABASE) && *extent != Extent::Checksummed
            }
            Self::Value(_) | Self::RepairedValue => true,
            Self::FlippedReads(fault) => !fault.is_of_files_read_at_start,
            Self::Altered(_) | Self::FlippedWal(_) | Self::CutWal => false,
        }
    }

    /// Whether the damage no longer explains an exit once the member serves.
    pub(in crate::cluster) fn ends_by_serving(&self) -> bool {
        let left = self.clone().after(Recovery::Served);
        matches!(self, Self::FlippedWal(_)) || left.is_none()
    }

    /// What is left of the damage after an event.
    fn after(self, recovery: Recovery<'_>) -> Option<Self> {
        use Recovery::{
            Defragmented, Removed, Restored, Served, Snapshot, ValueRepaired, WalFlippedBack,
        };
        let is_over = match (&self, recovery) {
            (Self::FlippedWal(_), Served) => return Some(Self::CutWal),
            (Self::Value(key), ValueRepaired(repaired)) if key == repaired => {
                return Some(Self::RepairedValue);
            }
            (Self::FlippedReads(fault), _) if !fault.is_cleared() => false,
            (Self::FlippedReads(fault), Served) => fault.is_of_files_read_at_start,
            // Another store's files may have nothing to do with its snapshots.
            (Self::File { path, .. }, Snapshot) => path == Path::new(DATABASE),
            (_, Snapshot | Restored) | (Self::Altered(_), Served) => true,
            (Self::File { extent, .. }, Served) => *extent == Extent::Checksummed,
            (Self::File { extent, .. }, Defragmented) => *extent == Extent::Structure,
            (Self::File { path, .. }, Removed(removed)) => path == removed,
            (Self::Value(_) | Self::RepairedValue, Removed(removed)) => {
                removed == Path::new(DATABASE)
            }
            (Self::FlippedWal(before), WalFlippedBack(now)) => before.is_some() && *before == now,
            _ => false,
        };
        (!is_over).then_some(self)
    }
}

#[derive(Default)]
struct Table {
    members: BTreeMap<String, Vec<Damage>>,
    /// Whether a backup was taken from a member with a damaged database.
    has_damaged_backup: bool,
}

impl Table {
    fn of(&mut self, member: &str) -> &mut Vec<Damage> {
        self.members.entry(member.to_owned()).or_default()
    }

    /// Applies an event. Returns whether it ended the last of the member's damage that can outlast its start.
    fn recover(&mut self, member: &str, recovery: Recovery<'_>) -> bool {
        let may_be_damaged_copy = match recovery {
            Recovery::Snapshot => self
                .members
                .iter()
                .any(|(other, list)| other != member && list.iter().any(Damage::is_in_database)),
            Recovery::Restored => self.has_damaged_backup,
            _ => false,
        };
        let list = self.of(member);
        let was_damaged = has_lasting(list);
        for damage in std::mem::take(list) {
            if may_be_damaged_copy && damage.is_in_database() {
                list.push(damage);
            } else {
                list.extend(damage.after(recovery));
            }
        }
        was_damaged && !has_lasting(list)
    }
}

fn has_lasting(list: &[Damage]) -> bool {
    list.iter()
        .any(|damage| !matches!(damage, Damage::Altered(_)))
}

/// The damage of all members. It has its own lock, because an exit is recorded while others wait for it with the
/// members locked.
#[derive(Clone)]
pub(in crate::cluster) struct Damages {
    table: Arc<Mutex<Table>>,
    recorder: Recorder,
}

impl Damages {
    pub(in crate::cluster) fn new(recorder: Recorder) -> Self {
        Self {
            table: Arc::default(),
            recorder,
        }
    }

    fn table(&self) -> MutexGuard<'_, Table> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(in crate::cluster) fn of(&self, member: &str) -> Vec<Damage> {
        self.table().of(member).clone()
    }

    pub(in crate::cluster) fn has(
        &self,
        member: &str,
        is_wanted: impl Fn(&Damage) -> bool,
    ) -> bool {
        self.table().of(member).iter().any(is_wanted)
    }

    pub(in crate::cluster) fn add(&self, member: &str, damage: Damage) {
        self.table().of(member).push(damage);
    }

    /// Sets the action after which the member may refuse to start.
    pub(in crate::cluster) fn set_altered(&self, member: &str, by: Option<FaultAction>) {
        let mut table = self.table();
        let list = table.of(member);
        list.retain(|damage| !matches!(damage, Damage::Altered(_)));
        list.extend(by.map(Damage::Altered));
    }

    /// Forgets the disk faults that were cleared before they flipped a bit.
    pub(in crate::cluster) fn forget_idle_faults(&self, member: &str) {
        self.table().of(member).retain(|damage| {
            !matches!(damage, Damage::FlippedReads(fault) if fault.final_hits.get() == Some(&None))
        });
    }

    pub(in crate::cluster) fn note_backup(&self, member: &str) {
        let is_damaged = self.has(member, Damage::is_in_database);
        self.table().has_damaged_backup |= is_damaged;
    }

    /// Notes that a stopped member has got back an earlier copy of its files, which had this damage.
    pub(in crate::cluster) async fn return_to(
        &self,
        member: &str,
        earlier: Vec<Damage>,
    ) -> anyhow::Result<()> {
        let is_damaged = has_lasting(&earlier);
        let has_damaged_database = earlier.iter().any(Damage::is_in_database);
        let later = std::mem::replace(self.table().of(member), earlier);
        let now = self.recorder.clock().now();
        if has_lasting(&later) && !is_damaged {
            self.record(now, member, FileChange::Repaired).await?;
        } else if has_damaged_database && !has_lasting(&later) {
            self.record(now, member, FileChange::DamagedDatabase)
                .await?;
        }
        Ok(())
    }

    /// Gives a new process the causes that it inherits.
    pub(in crate::cluster) fn begin(&self, member: &str, process: &InjectedFaults) {
        let mut causes = Vec::new();
        for damage in self.of(member) {
            if let Damage::FlippedReads(fault) = &damage {
                process.disk(fault.clone());
            }
            causes.extend(damage.cause().filter(|cause| !causes.contains(cause)));
        }
        for (how, by) in causes {
            process.record(how, by);
        }
    }

    /// Ends the damage that an event has undone. It then no longer explains an exit of `process`.
    pub(in crate::cluster) async fn recover(
        &self,
        member: &str,
        recovery: Recovery<'_>,
        process: Option<&InjectedFaults>,
    ) -> anyhow::Result<()> {
        let is_repaired = self.table().recover(member, recovery);
        let first_read = match process {
            Some(process) => process.keep_damage(&self.of(member)).await,
            None => None,
        };
        if let Some(at) = first_read {
            self.record(at, member, FileChange::ReadFlippedBits).await?;
        }
        if is_repaired {
            let now = self.recorder.clock().now();
            self.record(now, member, FileChange::Repaired).await?;
        }
        Ok(())
    }

    async fn record(&self, at: u64, member: &str, change: FileChange) -> anyhow::Result<()> {
        let event = FileEvent::new(at, member, change);
        Ok(self
            .recorder
            .observe(ObservationRecord::Files(event))
            .await?)
    }
}

/// The event that a line of a member's log reports, if any.
pub(in crate::cluster) fn recovery_in(line: &str) -> Option<Recovery<'static>> {
    if SNAPSHOT_LINES.iter().any(|text| line.contains(text)) {
        return Some(Recovery::Snapshot);
    }
    line.contains(DEFRAGMENTED_LINE)
        .then_some(Recovery::Defragmented)
}

/// Whether any of this damage is the cause that `how` and `by` describe.
pub(in crate::cluster) fn has_cause(list: &[Damage], how: How, by: &str) -> bool {
    list.iter().any(|damage| damage.cause() == Some((how, by)))
}

#[cfg(test)]
mod tests {
    use super::*;

    const LAST: Option<(u64, u64)> = Some((2, 9));

    fn file(path: &str, extent: Extent) -> Damage {
        let path = path.into();
        Damage::File { path, extent }
    }

    #[test]
    fn each_damage_ends_with_exactly_the_events_that_undo_it() {
        let events = [
            ("served", Recovery::Served),
            ("defragmented", Recovery::Defragmented),
            ("snapshot", Recovery::Snapshot),
            ("restored", Recovery::Restored),
            ("db-removed", Recovery::Removed(Path::new(DATABASE))),
            ("wal-removed", Recovery::Removed(Path::new("0.wal"))),
            ("repaired", Recovery::ValueRepaired("k")),
            ("other-repaired", Recovery::ValueRepaired("other")),
            ("flipped-back", Recovery::WalFlippedBack(LAST)),
            ("flipped-back-cut", Recovery::WalFlippedBack(Some((2, 3)))),
        ];
        for (damage, expected) in [
            (
                Damage::Altered(FaultAction::RollBack),
                "served snapshot restored",
            ),
            (
                file(DATABASE, Extent::Checksummed),
                "served snapshot restored db-removed",
            ),
            (
                file(DATABASE, Extent::Structure),
                "defragmented snapshot restored db-removed",
            ),
            (
                file(DATABASE, Extent::Content),
                "snapshot restored db-removed",
            ),
            (file("state.db", Extent::Content), "restored"),
            (
                Damage::Value("k".into()),
                "snapshot restored db-removed repaired",
            ),
            (
                Damage::FlippedWal(LAST),
                "served snapshot restored flipped-back",
            ),
        ] {
            let ending: Vec<_> = events
                .iter()
                .filter(|(_, event)| {
                    let left = damage.clone().after(*event);
                    left.is_none_or(|left| left.cause().is_none())
                })
                .map(|(name, _)| *name)
                .collect();
            assert_eq!(ending.join(" "), expected);
        }
    }

    #[test]
    fn a_member_that_may_have_acted_on_its_damage_is_not_repaired() {
        for (damage, event) in [
            (Damage::FlippedWal(LAST), Recovery::Served),
            (Damage::Value("k".into()), Recovery::ValueRepaired("k")),
        ] {
            let mut table = Table::default();
            table.of("m1").push(damage);
            assert!(!table.recover("m1", event));
            assert!(table.recover("m1", Recovery::Snapshot));
        }
    }

    #[test]
    fn a_copy_of_a_damaged_database_repairs_nothing() {
        let mut table = Table::default();
        for member in ["m1", "m2"] {
            table.of(member).push(file(DATABASE, Extent::Content));
        }
        table.has_damaged_backup = true;
        assert!(!table.recover("m1", Recovery::Snapshot));
        assert!(!table.recover("m1", Recovery::Restored));
        assert!(table.recover("m2", Recovery::Removed(Path::new(DATABASE))));
        assert!(table.recover("m1", Recovery::Snapshot));
    }
}
