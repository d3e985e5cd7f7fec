//! The table of stages. It has every failpoint at which etcd's robustness tests panic or sleep.

use failpoints::trace::Edge;

use super::{Site, Stage, StagedOperation};

/// The values of the fields that a row omits.
const DEFAULT: Stage = Stage {
    name: "",
    operation: StagedOperation::Commit,
    phrase: "",
    target: "random",
    site: function(&[]),
    edge: Edge::Entry,
    point: "",
    point_hit: 1,
    logged: None,
};

const COMPACTION: &str = "mvcc.(*store).scheduleCompaction";
/// A member's own snapshots are saved by the same functions, but not from this loop.
const RAFT_LOOP: &str = "(*raftNode).start.func1";
const PAGE_WRITE: &[&str] = &["pwrite64"];
const RENAME: &[&str] = &["renameat", "renameat2", "rename"];
/// The file into which a defragmentation copies the database.
const COPY: &str = "db.tmp*";
/// A defragmentation also renames a file to `db`, and receiving a snapshot also renames one to `*.snap.db`.
const INSTALLED_SNAPSHOT: &str = "*.snap.db > db";

const fn file(call: &'static [&'static str], path: &'static str, hit: u64) -> Site {
    Site::File { call, path, hit }
}

const fn function(symbol: &'static [&'static str]) -> Site {
    Site::Function {
        symbol,
        called_from: None,
    }
}

const fn call(symbol: &'static [&'static str], caller: &'static str) -> Site {
    Site::Function {
        symbol,
        called_from: Some(caller),
    }
}

pub static STAGES: [Stage; 40] = [
    // The first write only initialises the file. Some builds commit their pending writes after it, and all before the second.
    Stage {
        name: "before-copy",
        operation: StagedOperation::Defragment,
        phrase: "before the copy",
        target: "random",
        site: file(PAGE_WRITE, COPY, 2),
        edge: Edge::Entry,
        point: "defragBeforeCopy",
        point_hit: 1,
        logged: Some("defragmenting"),
    },
    Stage {
        name: "during-copy",
        operation: StagedOperation::Defragment,
        phrase: "during the copy",
        target: "random",
        site: file(PAGE_WRITE, COPY, 3),
        edge: Edge::Entry,
        point: "copyBeforePut",
        point_hit: 3,
        logged: Some("defragmenting"),
    },
    Stage {
        name: "before-rename",
        operation: StagedOperation::Defragment,
        phrase: "before the rename",
        target: "random",
        site: file(RENAME, COPY, 1),
        edge: Edge::Entry,
        point: "defragBeforeRename",
        point_hit: 1,
        logged: Some("defragmenting"),
    },
    Stage {
        name: "after-rename",
        operation: StagedOperation::Defragment,
        phrase: "after the rename",
        target: "random",
        site: file(RENAME, COPY, 1),
        edge: Edge::Return,
        point: "defragAfterRename",
        point_hit: 1,
        logged: Some("defragmenting"),
    },
    Stage {
        name: "leader-applies",
        operation: StagedOperation::MemberAdd,
        phrase: "as it applied the addition",
        target: "leader",
        site: function(&["membership.(*RaftCluster).AddMember"]),
        edge: Edge::Entry,
        point: "applyBeforeAddMember",
        point_hit: 1,
        logged: Some("added member"),
    },
    Stage {
        name: "leader-sends",
        operation: StagedOperation::MemberAdd,
        phrase: "as it sent a snapshot",
        target: "leader",
        site: function(&["rafthttp.(*snapshotSender).send"]),
        edge: Edge::Entry,
        point: "beforeSendSnapshot",
        point_hit: 1,
        logged: Some("database snapshot"),
    },
    Stage {
        name: "before-wal",
        operation: StagedOperation::MemberAdd,
        phrase: "before it had a WAL",
        target: "joining",
        site: file(&["mkdirat", "mkdir"], "wal.tmp", 1),
        edge: Edge::Entry,
        point: "beforeCreateWAL",
        point_hit: 1,
        logged: None,
    },
    Stage {
        name: "snapshot-received",
        operation: StagedOperation::MemberAdd,
        phrase: "when it had received the snapshot",
        target: "joining",
        site: file(RENAME, "* > *.snap.db", 1),
        edge: Edge::Return,
        point: "raftBeforeSaveSnap",
        point_hit: 1,
        logged: Some("receiving database snapshot"),
    },
    Stage {
        name: "snapshot-install",
        operation: StagedOperation::MemberAdd,
        phrase: "as it installed the snapshot",
        target: "joining",
        site: file(RENAME, INSTALLED_SNAPSHOT, 1),
        edge: Edge::Entry,
        point: "applyBeforeOpenSnapshot",
        point_hit: 1,
        logged: Some("applying snapshot"),
    },
    Stage {
        name: "auth-recovery",
        operation: StagedOperation::MemberAdd,
        phrase: "as it recovered auth from the snapshot",
        target: "joining",
        site: function(&["auth.(*authStore).Recover"]),
        edge: Edge::Entry,
        point: "applyBeforeRecoverAuth",
        point_hit: 1,
        logged: Some("applying snapshot"),
    },
    Stage {
        name: "before-writeback",
        operation: StagedOperation::Commit,
        phrase: "before making a write visible to reads",
        site: function(&["backend.(*txWriteBuffer).writeback"]),
        point: "beforeWritebackBuf",
        ..DEFAULT
    },
    Stage {
        name: "after-writeback",
        operation: StagedOperation::Commit,
        phrase: "after making a write visible to reads",
        site: function(&["backend.(*txWriteBuffer).writeback"]),
        edge: Edge::Return,
        point: "afterWritebackBuf",
        ..DEFAULT
    },
    Stage {
        name: "before-commit-hook",
        operation: StagedOperation::Commit,
        phrase: "before adding the consistent index to a commit",
        site: function(&[
            "(*BackendHooks).OnPreCommitUnsafe",
            "(*backendHooks).OnPreCommitUnsafe",
        ]),
        point: "commitBeforePreCommitHook",
        ..DEFAULT
    },
    Stage {
        name: "after-commit-hook",
        operation: StagedOperation::Commit,
        phrase: "after adding the consistent index to a commit",
        site: function(&[
            "(*BackendHooks).OnPreCommitUnsafe",
            "(*backendHooks).OnPreCommitUnsafe",
        ]),
        edge: Edge::Return,
        point: "commitAfterPreCommitHook",
        ..DEFAULT
    },
    Stage {
        name: "before-commit",
        operation: StagedOperation::Commit,
        phrase: "before a commit of the database",
        site: call(&["bbolt.(*Tx).Commit"], "backend.(*batchTx).commit"),
        point: "beforeCommit",
        ..DEFAULT
    },
    Stage {
        name: "after-commit",
        operation: StagedOperation::Commit,
        phrase: "after a commit of the database",
        site: call(&["bbolt.(*Tx).Commit"], "backend.(*batchTx).commit"),
        edge: Edge::Return,
        point: "afterCommit",
        ..DEFAULT
    },
    Stage {
        name: "before-begin",
        operation: StagedOperation::Commit,
        phrase: "before beginning a database transaction",
        site: function(&["backend.(*backend).unsafeBegin"]),
        point: "beforeStartDBTxn",
        ..DEFAULT
    },
    Stage {
        name: "after-begin",
        operation: StagedOperation::Commit,
        phrase: "after beginning a database transaction",
        site: function(&["backend.(*backend).unsafeBegin"]),
        edge: Edge::Return,
        point: "afterStartDBTxn",
        ..DEFAULT
    },
    Stage {
        name: "before-save",
        operation: StagedOperation::Wal,
        phrase: "before a write to the WAL",
        site: file(&["write"], "*.wal", 1),
        point: "raftBeforeSave",
        ..DEFAULT
    },
    Stage {
        name: "after-save",
        operation: StagedOperation::Wal,
        phrase: "after a write to the WAL",
        site: file(&["fdatasync", "fsync"], "*.wal", 1),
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
        site: function(&["(*raftNode).processMessages"]),
        point: "raftBeforeLeaderSend",
        ..DEFAULT
    },
    Stage {
        name: "before-follower-send",
        operation: StagedOperation::Send,
        phrase: "before sending its Raft messages",
        target: "follower",
        site: function(&["rafthttp.(*Transport).Send"]),
        point: "raftBeforeFollowerSend",
        ..DEFAULT
    },
    Stage {
        name: "before-write",
        operation: StagedOperation::Apply,
        phrase: "before writing an entry's keys",
        site: function(&["mvcc.(*watchableStore).Write"]),
        point: "applyBeforeData",
        ..DEFAULT
    },
    Stage {
        name: "before-conf-change",
        operation: StagedOperation::MemberUpdate,
        phrase: "before applying a membership change",
        site: function(&["(*EtcdServer).applyConfChange"]),
        point: "beforeApplyOneConfChange",
        ..DEFAULT
    },
    Stage {
        name: "before-schedule",
        operation: StagedOperation::Compact,
        phrase: "before committing a compaction's revision",
        site: call(
            &["backend.(*backend).ForceCommit"],
            "mvcc.(*store).updateCompactRev",
        ),
        point: "compactBeforeCommitScheduledCompact",
        ..DEFAULT
    },
    Stage {
        name: "after-schedule",
        operation: StagedOperation::Compact,
        phrase: "after committing a compaction's revision",
        site: call(
            &["backend.(*backend).ForceCommit"],
            "mvcc.(*store).updateCompactRev",
        ),
        edge: Edge::Return,
        point: "compactAfterCommitScheduledCompact",
        ..DEFAULT
    },
    // Since 3.4.30 and 3.5.12, a batch that deletes keys has been committed before this commit.
    Stage {
        name: "before-batch",
        operation: StagedOperation::Compact,
        phrase: "before the commit that follows a compaction's batch",
        site: call(&["backend.(*backend).ForceCommit"], COMPACTION),
        point: "compactBeforeCommitBatch",
        ..DEFAULT
    },
    Stage {
        name: "after-batch",
        operation: StagedOperation::Compact,
        phrase: "after the commit that follows a compaction's batch",
        site: call(&["backend.(*backend).ForceCommit"], COMPACTION),
        edge: Edge::Return,
        point: "compactAfterCommitBatch",
        ..DEFAULT
    },
    // Before 3.6, no function is called only for the mark, and `scheduleCompaction` may commit it before it returns.
    Stage {
        name: "before-finish",
        operation: StagedOperation::Compact,
        phrase: "before marking a compaction as finished",
        site: function(&["mvcc.UnsafeSetFinishedCompact"]),
        point: "compactBeforeSetFinishedCompact",
        ..DEFAULT
    },
    Stage {
        name: "after-finish",
        operation: StagedOperation::Compact,
        phrase: "after marking a compaction as finished",
        site: function(&[COMPACTION]),
        edge: Edge::Return,
        point: "compactAfterSetFinishedCompact",
        ..DEFAULT
    },
    Stage {
        name: "before-save-snapshot",
        operation: StagedOperation::CatchUp,
        phrase: "before saving the leader's snapshot",
        target: "follower",
        site: call(&["(*storage).SaveSnap"], RAFT_LOOP),
        point: "raftBeforeSaveSnap",
        ..DEFAULT
    },
    Stage {
        name: "after-save-snapshot",
        operation: StagedOperation::CatchUp,
        phrase: "after saving the leader's snapshot",
        target: "follower",
        site: call(&["(*storage).SaveSnap"], RAFT_LOOP),
        edge: Edge::Return,
        point: "raftAfterSaveSnap",
        ..DEFAULT
    },
    Stage {
        name: "before-apply-snapshot",
        operation: StagedOperation::CatchUp,
        phrase: "before Raft applied the leader's snapshot",
        target: "follower",
        site: call(&["(*MemoryStorage).ApplySnapshot"], RAFT_LOOP),
        point: "raftBeforeApplySnap",
        ..DEFAULT
    },
    Stage {
        name: "after-apply-snapshot",
        operation: StagedOperation::CatchUp,
        phrase: "after Raft applied the leader's snapshot",
        target: "follower",
        site: call(&["(*MemoryStorage).ApplySnapshot"], RAFT_LOOP),
        edge: Edge::Return,
        point: "raftAfterApplySnap",
        ..DEFAULT
    },
    Stage {
        name: "after-release-wal",
        operation: StagedOperation::CatchUp,
        phrase: "after releasing the WAL for the leader's snapshot",
        target: "follower",
        site: call(&["(*storage).Release"], RAFT_LOOP),
        edge: Edge::Return,
        point: "raftAfterWALRelease",
        ..DEFAULT
    },
    Stage {
        name: "before-open-snapshot",
        operation: StagedOperation::CatchUp,
        phrase: "before opening the leader's database",
        target: "follower",
        site: file(RENAME, INSTALLED_SNAPSHOT, 1),
        point: "applyBeforeOpenSnapshot",
        ..DEFAULT
    },
    Stage {
        name: "before-send-events",
        operation: StagedOperation::Watch,
        phrase: "before sending a watch response",
        site: call(
            &["grpc.(*serverStream).SendMsg"],
            "v3rpc.(*serverWatchStream).sendLoop",
        ),
        point: "beforeSendWatchResponse",
        ..DEFAULT
    },
    Stage {
        name: "before-sync-watchers",
        operation: StagedOperation::Watch,
        phrase: "before letting watches catch up",
        site: function(&["mvcc.(*watchableStore).syncWatchers"]),
        point: "beforeSyncWatchers",
        ..DEFAULT
    },
    Stage {
        name: "before-progress",
        operation: StagedOperation::Watch,
        phrase: "before a progress notification",
        site: function(&["mvcc.(*watchableStore).progressIfSync"]),
        point: "beforeProgressIfSync",
        ..DEFAULT
    },
    Stage {
        name: "before-move-victims",
        operation: StagedOperation::BlockedWatch,
        phrase: "before retrying blocked watches",
        site: function(&["mvcc.(*watchableStore).moveVictims"]),
        point: "beforeMoveVictims",
        ..DEFAULT
    },
];

/// The function and the caller by which plans before format 1.16 located the stages that are now file operations.
pub(super) const FORMER_FUNCTIONS: [(&str, Site); 10] = [
    ("before-copy", function(&["backend.defragdb"])),
    (
        "during-copy",
        call(&["bbolt.(*Bucket).Put"], "backend.defragdb"),
    ),
    (
        "before-rename",
        call(&["os.rename"], "backend.(*backend).defrag"),
    ),
    (
        "after-rename",
        call(&["os.rename"], "backend.(*backend).defrag"),
    ),
    ("before-wal", function(&["wal.Create"])),
    (
        "snapshot-received",
        function(&["snap.(*Snapshotter).SaveDBFrom"]),
    ),
    ("snapshot-install", function(OPEN_SNAPSHOT)),
    (
        "before-open-snapshot",
        call(OPEN_SNAPSHOT, "(*EtcdServer).applySnapshot"),
    ),
    ("before-save", function(&["wal.(*WAL).Save"])),
    ("after-save", function(&["wal.(*WAL).Save"])),
];

const OPEN_SNAPSHOT: &[&str] = &[
    "storage.OpenSnapshotBackend",
    "etcdserver.openSnapshotBackend",
];
