//! The table of stages. It has every failpoint at which etcd's robustness tests panic or sleep.

use failpoints::trace::Edge;

use super::{Stage, StagedOperation};

/// The values of the fields that a row omits.
const DEFAULT: Stage = Stage {
    name: "",
    operation: StagedOperation::Commit,
    phrase: "",
    target: "random",
    symbol: &[],
    edge: Edge::Entry,
    called_from: None,
    point: "",
    hit: 1,
    logged: None,
};

const COMPACTION: &str = "mvcc.(*store).scheduleCompaction";
/// A member's own snapshots are saved by the same functions, but not from this loop.
const RAFT_LOOP: &str = "(*raftNode).start.func1";

pub static STAGES: [Stage; 40] = [
    Stage {
        name: "before-copy",
        operation: StagedOperation::Defragment,
        phrase: "before the copy",
        target: "random",
        symbol: &["backend.defragdb"],
        edge: Edge::Entry,
        called_from: None,
        point: "defragBeforeCopy",
        hit: 1,
        logged: Some("defragmenting"),
    },
    Stage {
        name: "during-copy",
        operation: StagedOperation::Defragment,
        phrase: "during the copy",
        target: "random",
        symbol: &["bbolt.(*Bucket).Put"],
        edge: Edge::Entry,
        called_from: Some("backend.defragdb"),
        point: "copyBeforePut",
        hit: 3,
        logged: Some("defragmenting"),
    },
    Stage {
        name: "before-rename",
        operation: StagedOperation::Defragment,
        phrase: "before the rename",
        target: "random",
        symbol: &["os.rename"],
        edge: Edge::Entry,
        called_from: Some("backend.(*backend).defrag"),
        point: "defragBeforeRename",
        hit: 1,
        logged: Some("defragmenting"),
    },
    Stage {
        name: "after-rename",
        operation: StagedOperation::Defragment,
        phrase: "after the rename",
        target: "random",
        symbol: &["os.rename"],
        edge: Edge::Return,
        called_from: Some("backend.(*backend).defrag"),
        point: "defragAfterRename",
        hit: 1,
        logged: Some("defragmenting"),
    },
    Stage {
        name: "leader-applies",
        operation: StagedOperation::MemberAdd,
        phrase: "as it applied the addition",
        target: "leader",
        symbol: &["membership.(*RaftCluster).AddMember"],
        edge: Edge::Entry,
        called_from: None,
        point: "applyBeforeAddMember",
        hit: 1,
        logged: Some("added member"),
    },
    Stage {
        name: "leader-sends",
        operation: StagedOperation::MemberAdd,
        phrase: "as it sent a snapshot",
        target: "leader",
        symbol: &["rafthttp.(*snapshotSender).send"],
        edge: Edge::Entry,
        called_from: None,
        point: "beforeSendSnapshot",
        hit: 1,
        logged: Some("database snapshot"),
    },
    Stage {
        name: "before-wal",
        operation: StagedOperation::MemberAdd,
        phrase: "before it had a WAL",
        target: "joining",
        symbol: &["wal.Create"],
        edge: Edge::Entry,
        called_from: None,
        point: "beforeCreateWAL",
        hit: 1,
        logged: None,
    },
    Stage {
        name: "snapshot-received",
        operation: StagedOperation::MemberAdd,
        phrase: "when it had received the snapshot",
        target: "joining",
        symbol: &["snap.(*Snapshotter).SaveDBFrom"],
        edge: Edge::Return,
        called_from: None,
        point: "raftBeforeSaveSnap",
        hit: 1,
        logged: Some("receiving database snapshot"),
    },
    Stage {
        name: "snapshot-install",
        operation: StagedOperation::MemberAdd,
        phrase: "as it installed the snapshot",
        target: "joining",
        symbol: &[
            "storage.OpenSnapshotBackend",
            "etcdserver.openSnapshotBackend",
        ],
        edge: Edge::Entry,
        called_from: None,
        point: "applyBeforeOpenSnapshot",
        hit: 1,
        logged: Some("applying snapshot"),
    },
    Stage {
        name: "auth-recovery",
        operation: StagedOperation::MemberAdd,
        phrase: "as it recovered auth from the snapshot",
        target: "joining",
        symbol: &["auth.(*authStore).Recover"],
        edge: Edge::Entry,
        called_from: None,
        point: "applyBeforeRecoverAuth",
        hit: 1,
        logged: Some("applying snapshot"),
    },
    Stage {
        name: "before-writeback",
        operation: StagedOperation::Commit,
        phrase: "before making a write visible to reads",
        symbol: &["backend.(*txWriteBuffer).writeback"],
        point: "beforeWritebackBuf",
        ..DEFAULT
    },
    Stage {
        name: "after-writeback",
        operation: StagedOperation::Commit,
        phrase: "after making a write visible to reads",
        symbol: &["backend.(*txWriteBuffer).writeback"],
        edge: Edge::Return,
        point: "afterWritebackBuf",
        ..DEFAULT
    },
    Stage {
        name: "before-commit-hook",
        operation: StagedOperation::Commit,
        phrase: "before adding the consistent index to a commit",
        symbol: &[
            "(*BackendHooks).OnPreCommitUnsafe",
            "(*backendHooks).OnPreCommitUnsafe",
        ],
        point: "commitBeforePreCommitHook",
        ..DEFAULT
    },
    Stage {
        name: "after-commit-hook",
        operation: StagedOperation::Commit,
        phrase: "after adding the consistent index to a commit",
        symbol: &[
            "(*BackendHooks).OnPreCommitUnsafe",
            "(*backendHooks).OnPreCommitUnsafe",
        ],
        edge: Edge::Return,
        point: "commitAfterPreCommitHook",
        ..DEFAULT
    },
    Stage {
        name: "before-commit",
        operation: StagedOperation::Commit,
        phrase: "before a commit of the database",
        symbol: &["bbolt.(*Tx).Commit"],
        called_from: Some("backend.(*batchTx).commit"),
        point: "beforeCommit",
        ..DEFAULT
    },
    Stage {
        name: "after-commit",
        operation: StagedOperation::Commit,
        phrase: "after a commit of the database",
        symbol: &["bbolt.(*Tx).Commit"],
        edge: Edge::Return,
        called_from: Some("backend.(*batchTx).commit"),
        point: "afterCommit",
        ..DEFAULT
    },
    Stage {
        name: "before-begin",
        operation: StagedOperation::Commit,
        phrase: "before beginning a database transaction",
        symbol: &["backend.(*backend).unsafeBegin"],
        point: "beforeStartDBTxn",
        ..DEFAULT
    },
    Stage {
        name: "after-begin",
        operation: StagedOperation::Commit,
        phrase: "after beginning a database transaction",
        symbol: &["backend.(*backend).unsafeBegin"],
        edge: Edge::Return,
        point: "afterStartDBTxn",
        ..DEFAULT
    },
    Stage {
        name: "before-save",
        operation: StagedOperation::Wal,
        phrase: "before a write to the WAL",
        symbol: &["wal.(*WAL).Save"],
        point: "raftBeforeSave",
        ..DEFAULT
    },
    Stage {
        name: "after-save",
        operation: StagedOperation::Wal,
        phrase: "after a write to the WAL",
        symbol: &["wal.(*WAL).Save"],
        edge: Edge::Return,
        point: "raftAfterSave",
        ..DEFAULT
    },
    // Leaders and followers call the same functions to send, so the phrases claim no role.
    Stage {
        name: "before-leader-send",
        operation: StagedOperation::Send,
        phrase: "before preparing its Raft messages",
        target: "leader",
        symbol: &["(*raftNode).processMessages"],
        point: "raftBeforeLeaderSend",
        ..DEFAULT
    },
    Stage {
        name: "before-follower-send",
        operation: StagedOperation::Send,
        phrase: "before sending its Raft messages",
        target: "follower",
        symbol: &["rafthttp.(*Transport).Send"],
        point: "raftBeforeFollowerSend",
        ..DEFAULT
    },
    Stage {
        name: "before-write",
        operation: StagedOperation::Apply,
        phrase: "before writing an entry's keys",
        symbol: &["mvcc.(*watchableStore).Write"],
        point: "applyBeforeData",
        ..DEFAULT
    },
    Stage {
        name: "before-conf-change",
        operation: StagedOperation::MemberUpdate,
        phrase: "before applying a membership change",
        symbol: &["(*EtcdServer).applyConfChange"],
        point: "beforeApplyOneConfChange",
        ..DEFAULT
    },
    Stage {
        name: "before-schedule",
        operation: StagedOperation::Compact,
        phrase: "before committing a compaction's revision",
        symbol: &["backend.(*backend).ForceCommit"],
        called_from: Some("mvcc.(*store).updateCompactRev"),
        point: "compactBeforeCommitScheduledCompact",
        ..DEFAULT
    },
    Stage {
        name: "after-schedule",
        operation: StagedOperation::Compact,
        phrase: "after committing a compaction's revision",
        symbol: &["backend.(*backend).ForceCommit"],
        edge: Edge::Return,
        called_from: Some("mvcc.(*store).updateCompactRev"),
        point: "compactAfterCommitScheduledCompact",
        ..DEFAULT
    },
    // Since 3.4.30 and 3.5.12, a batch that deletes keys has been committed before this commit.
    Stage {
        name: "before-batch",
        operation: StagedOperation::Compact,
        phrase: "before the commit that follows a compaction's batch",
        symbol: &["backend.(*backend).ForceCommit"],
        called_from: Some(COMPACTION),
        point: "compactBeforeCommitBatch",
        ..DEFAULT
    },
    Stage {
        name: "after-batch",
        operation: StagedOperation::Compact,
        phrase: "after the commit that follows a compaction's batch",
        symbol: &["backend.(*backend).ForceCommit"],
        edge: Edge::Return,
        called_from: Some(COMPACTION),
        point: "compactAfterCommitBatch",
        ..DEFAULT
    },
    // Before 3.6, no function is called only for the mark, and `scheduleCompaction` may commit it before it returns.
    Stage {
        name: "before-finish",
        operation: StagedOperation::Compact,
        phrase: "before marking a compaction as finished",
        symbol: &["mvcc.UnsafeSetFinishedCompact"],
        point: "compactBeforeSetFinishedCompact",
        ..DEFAULT
    },
    Stage {
        name: "after-finish",
        operation: StagedOperation::Compact,
        phrase: "after marking a compaction as finished",
        symbol: &[COMPACTION],
        edge: Edge::Return,
        point: "compactAfterSetFinishedCompact",
        ..DEFAULT
    },
    Stage {
        name: "before-save-snapshot",
        operation: StagedOperation::CatchUp,
        phrase: "before saving the leader's snapshot",
        target: "follower",
        symbol: &["(*storage).SaveSnap"],
        called_from: Some(RAFT_LOOP),
        point: "raftBeforeSaveSnap",
        ..DEFAULT
    },
    Stage {
        name: "after-save-snapshot",
        operation: StagedOperation::CatchUp,
        phrase: "after saving the leader's snapshot",
        target: "follower",
        symbol: &["(*storage).SaveSnap"],
        edge: Edge::Return,
        called_from: Some(RAFT_LOOP),
        point: "raftAfterSaveSnap",
        ..DEFAULT
    },
    Stage {
        name: "before-apply-snapshot",
        operation: StagedOperation::CatchUp,
        phrase: "before Raft applied the leader's snapshot",
        target: "follower",
        symbol: &["(*MemoryStorage).ApplySnapshot"],
        called_from: Some(RAFT_LOOP),
        point: "raftBeforeApplySnap",
        ..DEFAULT
    },
    Stage {
        name: "after-apply-snapshot",
        operation: StagedOperation::CatchUp,
        phrase: "after Raft applied the leader's snapshot",
        target: "follower",
        symbol: &["(*MemoryStorage).ApplySnapshot"],
        edge: Edge::Return,
        called_from: Some(RAFT_LOOP),
        point: "raftAfterApplySnap",
        ..DEFAULT
    },
    Stage {
        name: "after-release-wal",
        operation: StagedOperation::CatchUp,
        phrase: "after releasing the WAL for the leader's snapshot",
        target: "follower",
        symbol: &["(*storage).Release"],
        edge: Edge::Return,
        called_from: Some(RAFT_LOOP),
        point: "raftAfterWALRelease",
        ..DEFAULT
    },
    Stage {
        name: "before-open-snapshot",
        operation: StagedOperation::CatchUp,
        phrase: "before opening the leader's database",
        target: "follower",
        symbol: &[
            "storage.OpenSnapshotBackend",
            "etcdserver.openSnapshotBackend",
        ],
        called_from: Some("(*EtcdServer).applySnapshot"),
        point: "applyBeforeOpenSnapshot",
        ..DEFAULT
    },
    Stage {
        name: "before-send-events",
        operation: StagedOperation::Watch,
        phrase: "before sending a watch response",
        symbol: &["grpc.(*serverStream).SendMsg"],
        called_from: Some("v3rpc.(*serverWatchStream).sendLoop"),
        point: "beforeSendWatchResponse",
        ..DEFAULT
    },
    Stage {
        name: "before-sync-watchers",
        operation: StagedOperation::Watch,
        phrase: "before letting watches catch up",
        symbol: &["mvcc.(*watchableStore).syncWatchers"],
        point: "beforeSyncWatchers",
        ..DEFAULT
    },
    Stage {
        name: "before-progress",
        operation: StagedOperation::Watch,
        phrase: "before a progress notification",
        symbol: &["mvcc.(*watchableStore).progressIfSync"],
        point: "beforeProgressIfSync",
        ..DEFAULT
    },
    Stage {
        name: "before-move-victims",
        operation: StagedOperation::BlockedWatch,
        phrase: "before retrying blocked watches",
        symbol: &["mvcc.(*watchableStore).moveVictims"],
        point: "beforeMoveVictims",
        ..DEFAULT
    },
];
