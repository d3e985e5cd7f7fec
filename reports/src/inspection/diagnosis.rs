//! The diagnosis of each member, the advice that follows from it, and what it is based on.

use serde::Serialize;

/// The kind of files that were passed for a member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum InputKind {
    DataDir,
    /// A database file without its data directory.
    Database,
    /// A backup written by `etcdctl snapshot save`.
    Snapshot,
    /// A running member; no files were read.
    #[default]
    Endpoint,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Answer {
    Yes,
    No,
    #[default]
    Unknown,
}

/// Predicts whether a member starts, accepts writes and has the right data. For a backup, the predictions are for a
/// member restored from it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Answers {
    pub starts: Answer,
    pub takes_writes: Answer,
    pub right_data: Answer,
}

/// A problem of one member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Finding {
    pub kind: FindingKind,
    /// Describes the problem as a clause to print after the member's name and a colon, without a final period. It never
    /// contains the value of a key.
    pub text: String,
    /// The error that etcd logs or returns because of this problem.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub etcd_error: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum FindingKind {
    EmptyDataDir,
    /// The database is missing or empty, and etcd cannot rebuild it.
    DatabaseMissing,
    /// The database is missing or empty, and etcd rebuilds it from the WAL.
    DatabaseRebuilt,
    DatabaseDamaged,
    /// The database is older than the Raft snapshot that etcd starts from.
    DatabaseStale,
    /// A backup is truncated, or its checksum is wrong or missing.
    BackupDamaged,
    WalMissing,
    WalDamaged,
    /// The WAL has lost entries at its end.
    WalTruncated,
    /// No Raft snapshot is recent enough for the WAL to continue from it.
    SnapshotMissing,
    Removed,
    OtherCluster,
    /// The database lists members that are not in the Raft configuration.
    StaleMembers,
    NoSpaceAlarm,
    CorruptAlarm,
    V2Data,
    /// The chosen etcd release cannot read the member's files.
    WrongRelease,
    /// Keys or revisions differ from the WAL or from other members.
    DataDiffers,
    /// Leases, users, roles or alarms differ from other members.
    BucketDiffers,
    /// The data directory also has the directory of a v2 proxy.
    ProxyDir,
    /// A running member has no leader, or a quorum needs a voter that has never started.
    NoLeader,
}

/// One recovery procedure. If an inspection recommends several, they must be followed in order.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Advice {
    pub kind: AdviceKind,
    pub title: String,
    pub steps: Vec<AdviceStep>,
    /// What to do differently on a kubeadm cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kubeadm: Option<String>,
    /// What to do differently on k3s or RKE2.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub k3s: Option<String>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum AdviceKind {
    ReplaceMember,
    ForceNewCluster,
    Salvage,
    RestoreBackup,
    FreeSpace,
    DisarmAlarm,
    ChangeRelease,
    StartMember,
    /// Keep every member's files, since they do not show which member has the right data.
    KeepAll,
    UseOtherBackup,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct AdviceStep {
    /// The instruction for this step, in one or more sentences.
    pub text: String,
    /// The step's shell command, with quoted arguments. Renderers must not break it across lines.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub command: Option<String>,
}

/// What an inspection covered. The files that were read are listed with each member.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize)]
pub struct Coverage {
    /// The number of voters in the cluster, or 0 if it is unknown or only backups were read.
    pub voters: usize,
    /// The number of distinct voters whose files were passed.
    pub voters_read: usize,
    /// The names and IDs of the voters whose files were not passed.
    pub absent: Vec<String>,
    /// What could not be checked, one sentence each.
    pub unchecked: Vec<String>,
}
