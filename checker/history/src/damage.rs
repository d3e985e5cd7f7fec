//! What the harness did to the files of a member, and when that was over.

use serde::{Deserialize, Serialize};

/// Recorded after the files were changed, and before the member starts on them.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FileEvent {
    pub at: u64,
    pub member: String,
    pub change: FileChange,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FileChange {
    /// The content of the bbolt file was changed.
    DamagedDatabase,
    /// The member may lack entries that it acknowledged, and members that lack them can form a majority.
    Unprotected,
    /// The member got back the files that it had at this time, and has acknowledged nothing since.
    PutBack { copied_at: u64 },
    /// The member was restored from a backup with the old cluster ID, and now runs beside a member that was not.
    MixedRestore,
    /// The member's files no longer have any damage or flipped bits, for example because a snapshot has replaced its
    /// database. It may have served from them before.
    Repaired,
    /// A process first read flipped bits, which its exit does not list because they no longer explain one.
    ReadFlippedBits,
    /// The restore tool raised the revision of the snapshot. Recorded once, when the restored members are a majority.
    BumpedRevision { from: i64, to: i64 },
    /// The member becomes a cluster of its own, although it may lack committed entries.
    ForcedBehind,
}

impl FileEvent {
    pub fn new(at: u64, member: &str, change: FileChange) -> Self {
        let member = member.to_owned();
        Self { at, member, change }
    }
}
