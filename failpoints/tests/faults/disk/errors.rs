//! Errors, quotas and delays of individual file operations.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;
use std::time::{Duration, Instant};

use failpoints::disk::{Effect, Op, Rule, probe};
use nix::fcntl::{FallocateFlags, fallocate};

use super::bench::{Bench, SUBJECT};

fn errno<T: std::fmt::Debug>(done: io::Result<T>) -> Option<i32> {
    done.unwrap_err().raw_os_error()
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root and FUSE"]
async fn the_nth_fsync_fails_and_leaves_the_data_unsynced() {
    let bench = Bench::start().await;
    let mut rule = Rule::new("*.wal", Effect::Eio { op: Op::Fsync });
    (rule.hit, rule.times) = (3, 1);
    let rule = bench.disk.arm(rule).await.unwrap();
    let file = File::create(bench.at("0.wal")).unwrap();
    let other = File::create(bench.at("db")).unwrap();
    for count in 1..=4_u64 {
        file.write_all_at(&[count as u8], count).unwrap();
        other.sync_all().unwrap();
        let synced = file.sync_data();
        assert_eq!(synced.is_err(), count == 3, "{synced:?}");
        if count == 3 {
            assert_eq!(errno(synced), Some(libc::EIO));
            assert_eq!(bench.disk.unsynced().await.unwrap().bytes, 1);
        }
    }
    assert_eq!(bench.disk.hits(rule).await.unwrap(), Some(1));
    assert_eq!(bench.disk.clear(rule).await.unwrap(), Some(1));
    assert_eq!(bench.disk.clear(rule).await.unwrap(), None);
    bench.lose().await;
    assert_eq!(fs::read(bench.at("0.wal")).unwrap(), [0, 1, 2, 3, 4]);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root and FUSE"]
async fn errors_last_until_they_are_cleared() {
    let bench = Bench::start().await;
    let file = File::create(bench.at("f")).unwrap();
    file.write_all_at(b"bytes", 0).unwrap();
    for op in [Op::Read, Op::Write, Op::Name] {
        let rule = Rule::new("f", Effect::Eio { op });
        let rule = bench.disk.arm(rule).await.unwrap();
        let act = || match op {
            Op::Read => fs::read(bench.at("f")).map(|_| ()),
            Op::Write => file.write_all_at(b"bytes", 0),
            _ => fs::rename(bench.at("f"), bench.at("g")),
        };
        assert_eq!(errno(act()), Some(libc::EIO), "{op:?}");
        bench.disk.clear(rule).await.unwrap();
        act().unwrap();
    }
    assert_eq!(fs::read(bench.at("g")).unwrap(), b"bytes");
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root and FUSE"]
async fn writes_fail_with_enospc_until_the_quota_is_lifted() {
    let bench = Bench::start().await;
    let mib = 1 << 20;
    let wal = File::create(bench.at("wal")).unwrap();
    fallocate(&wal, FallocateFlags::empty(), 0, 2 * mib).unwrap();
    let quota = Effect::Enospc { bytes: 3 << 20 };
    let rule = Rule::new("**", quota);
    let rule = bench.disk.arm(rule).await.unwrap();
    let db = File::create(bench.at("db")).unwrap();
    db.write_all_at(&vec![1; 1 << 20], 0).unwrap();
    let more = [1; 4096];
    assert_eq!(errno(db.write_all_at(&more, 1 << 20)), Some(libc::ENOSPC));
    let grown = fallocate(&wal, FallocateFlags::empty(), 0, 3 * mib);
    assert_eq!(grown, Err(nix::errno::Errno::ENOSPC));
    // Writes to allocated space still succeed.
    wal.write_all_at(&vec![2; 2 << 20], 0).unwrap();
    db.write_all_at(&more, 0).unwrap();
    db.sync_all().unwrap();
    let free = nix::sys::statvfs::statvfs(&bench.at).unwrap();
    assert_eq!(
        (free.blocks_available(), db.metadata().unwrap().len()),
        (0, 1 << 20)
    );
    // Truncating a file frees space.
    wal.set_len(1 << 20).unwrap();
    db.write_all_at(&more, 1 << 20).unwrap();
    assert_eq!(bench.disk.clear(rule).await.unwrap(), Some(2));
    db.write_all_at(&vec![1; 4 << 20], 0).unwrap();
    assert_eq!(fs::read(bench.at("db")).unwrap().len(), 4 << 20);
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root and FUSE"]
async fn slow_fsync_delays_only_matching_files() {
    let bench = Bench::start().await;
    let file = File::create(bench.at("0.wal")).unwrap();
    let slow = |for_ms| Rule::new("*.wal", Effect::SlowFsync { for_ms });
    let rule = bench.disk.arm(slow(300)).await.unwrap();
    let start = Instant::now();
    file.sync_data().unwrap();
    let taken = start.elapsed();
    assert!(taken >= Duration::from_millis(300), "{taken:?}");
    bench.disk.clear(rule).await.unwrap();
    // Twenty syncs are delayed for a minute each. Other syncs proceed, and clearing the rule releases the twenty.
    let rule = bench.disk.arm(slow(60_000)).await.unwrap();
    let start = Instant::now();
    let syncs: Vec<_> = (0..20)
        .map(|index| {
            let path = bench.at(&format!("{index}.wal"));
            let sync = move || File::create(path)?.sync_data();
            tokio::task::spawn_blocking(sync)
        })
        .collect();
    while bench.disk.hits(rule).await.unwrap() != Some(20) {
        assert!(start.elapsed() < Duration::from_secs(30));
        tokio::time::sleep(Duration::from_millis(5)).await;
    }
    File::create(bench.at("db")).unwrap().sync_data().unwrap();
    assert_eq!(bench.disk.clear(rule).await.unwrap(), Some(20));
    for sync in syncs {
        sync.await.unwrap().unwrap();
    }
    assert!(start.elapsed() < Duration::from_secs(50));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root and FUSE"]
async fn probe_succeeds_with_the_disk_server_and_rejects_other_programs() {
    probe(SUBJECT.as_ref()).await.unwrap();
    let reason = probe("/bin/true".as_ref()).await.unwrap_err();
    assert!(reason.contains("server_main"), "{reason}");
}

#[tokio::test(flavor = "multi_thread")]
async fn the_probe_succeeds_as_root_or_names_the_missing_prerequisite() {
    match probe(SUBJECT.as_ref()).await {
        Ok(()) => assert!(nix::unistd::geteuid().is_root()),
        Err(reason) => assert!(
            reason.contains("root") || reason.contains("/dev/fuse"),
            "{reason}"
        ),
    }
}
