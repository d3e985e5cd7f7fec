//! Generates the files of healthy clusters that could be mistaken for damaged ones.

use std::fs;
use std::path::PathBuf;
use std::process::Command;

use api::pb::etcdserverpb as pb;
use nix::sys::signal::Signal;
use rand::RngExt as _;
use rand_chacha::ChaCha8Rng;

use super::damage::{patch, record_offsets};
use super::etcd::{Process, Testbed, wait_for};
use super::states::{SNAPSHOT_OFTEN, State, copy};
use super::workload::{compact, pad_wal, write};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Variation {
    Stopped,
    Killed,
    Defragmented,
    /// The newest revision is a deletion, and is compacted.
    CompactedTombstone,
    Lagging,
    CopiedWalFirst,
    CopiedDatabaseFirst,
    TornLastRecord,
    StrayFiles,
    WithBackup,
}

impl Variation {
    pub(super) const ALL: [Self; 10] = [
        Self::CopiedWalFirst,
        Self::Killed,
        Self::TornLastRecord,
        Self::CompactedTombstone,
        Self::Lagging,
        Self::StrayFiles,
        Self::CopiedDatabaseFirst,
        Self::WithBackup,
        Self::Defragmented,
        Self::Stopped,
    ];
}

/// Starts etcd on a copy of the cluster `base` and runs it for a while. Returns the resulting files and the paths to
/// inspect.
pub(super) fn generate(
    testbed: &Testbed,
    base: &State,
    variation: Variation,
    rng: &mut ChaCha8Rng,
) -> (State, Vec<PathBuf>) {
    let mut state = base.fork(&format!("{variation:?}"));
    let mut paths = state.members();
    let mut processes = state.start(testbed, &[SNAPSHOT_OFTEN]);
    write(testbed, 0, rng.random_range(5..50), rng);
    (0..state.size).for_each(|member| drop(testbed.client(member)));
    let client = testbed.client(0);
    match variation {
        Variation::Defragmented => {
            let _ = compact(&client, rng.random_range(0..20));
            let _ = client.send(
                client
                    .maintenance()
                    .defragment(client.request(pb::DefragmentRequest {})),
            );
        }
        Variation::Lagging if state.size > 1 => {
            processes.pop();
            write(testbed, 0, 30, rng);
            let _ = compact(&client, rng.random_range(0..20));
        }
        Variation::WithBackup => {
            let mut save = Command::new(&testbed.etcdctl);
            save.args([
                "snapshot",
                "save",
                "backup.db",
                "--endpoints",
                &testbed.client_url(0),
            ]);
            save.args(state.has_auth.then_some("--user=root:secret"))
                .current_dir(state.path());
            wait_for(|| save.output().unwrap().status.success().then_some(())).expect("a backup");
            paths.push(state.path().join("backup.db"));
        }
        Variation::CopiedWalFirst | Variation::CopiedDatabaseFirst => {
            let parts = if variation == Variation::CopiedWalFirst {
                ["wal", "snap"]
            } else {
                ["snap", "wal"]
            };
            paths = copy_running(testbed, &state, &mut processes, parts, rng);
        }
        Variation::CompactedTombstone => {
            let key = b"tombstone".to_vec();
            let _ = client.put(pb::PutRequest {
                key: key.clone(),
                ..Default::default()
            });
            let _ = client.send(
                client
                    .kv()
                    .delete_range(client.request(pb::DeleteRangeRequest {
                        key,
                        ..Default::default()
                    })),
            );
            let _ = compact(&client, 0);
            state.settle(testbed, state.size);
            Process::stop_all(processes);
            return (state, paths);
        }
        _ => {}
    }
    let is_killed = variation != Variation::Stopped
        && (variation == Variation::Killed || rng.random_ratio(2, 3));
    state.finish(testbed, processes, is_killed, rng);
    let member = rng.random_range(0..state.size);
    match variation {
        Variation::TornLastRecord => tear_record(&state, member, rng),
        Variation::StrayFiles => add_stray_files(&state, member),
        _ => {}
    }
    (state, paths)
}

/// Copies the `snap` and `wal` directories of each running member, and sends writes between the two copies.
fn copy_running(
    testbed: &Testbed,
    state: &State,
    processes: &mut [Process],
    parts: [&str; 2],
    rng: &mut ChaCha8Rng,
) -> Vec<PathBuf> {
    let mut paths = Vec::new();
    for (member, process) in processes.iter_mut().enumerate() {
        let path = state.path().join(format!("copy/m{}", member + 1));
        fs::create_dir_all(path.join("member")).unwrap();
        let newest_snapshot = || {
            datadir::snap_files(&state.member(member).join("member/snap"))
                .into_iter()
                .next()
        };
        // If a Raft snapshot falls between the two, etcd may not start on the copy, so it is not healthy.
        loop {
            let before = newest_snapshot();
            for part in parts {
                let to = path.join("member").join(part);
                let _ = fs::remove_dir_all(&to);
                process.signal(Signal::SIGSTOP);
                copy(&state.member(member).join("member").join(part), &to);
                process.signal(Signal::SIGCONT);
                write(testbed, member, 4, rng);
                // A physical compaction commits the database, and so does the passing of time.
                let _ = compact(&testbed.client(member), 30);
                pad_wal(testbed, member, 1, 1);
            }
            if before == newest_snapshot() {
                break;
            }
        }
        paths.push(path);
    }
    paths
}

/// Appends a record whose last sectors did not reach the disk.
fn tear_record(state: &State, member: usize, rng: &mut ChaCha8Rng) {
    let file = state.wal_files(member).pop().unwrap();
    let end = *record_offsets(&file).last().unwrap();
    // An entry record of 4,000 bytes: its type, a checksum, and the length of its data.
    let mut record = [
        &4000_u64.to_le_bytes()[..],
        &[0x08, 2, 0x10, 1, 0x1a, 0x99, 0x1f],
    ]
    .concat();
    record.resize(
        ((end + rng.random_range(600..3000)) / 512 * 512 - end) as usize,
        b'v',
    );
    patch(&file, end, &record);
}

/// Adds the stray files that interrupted operations, editors and macOS's tar leave in a data directory.
fn add_stray_files(state: &State, member: usize) {
    let dir = state.member(member).join("member");
    let wal = state.wal_files(member).pop().unwrap();
    let wal = wal.file_name().unwrap().display();
    let names = [
        format!("wal/._{wal}"),
        format!("wal/{wal}.bak"),
        "wal/notes.wal".into(),
        "snap/db.tmp.123".into(),
        "snap/tmp456".into(),
        "snap/._db".into(),
        "snap/._0000000000000009-0000000000000999.snap".into(),
        "snap/0000000000000099-0000000000099999.snap".into(),
        "snap/0000000000000001.snap.db".into(),
    ];
    names
        .iter()
        .for_each(|name| fs::write(dir.join(name), "stray").unwrap());
}
