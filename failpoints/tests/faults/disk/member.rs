//! Processes on a disk: started in its namespace, hit by power losses, and killed.

use std::fs;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use failpoints::disk::Survival;
use failpoints::process::{SpawnSpec, Spawner};

use super::bench::{Bench, SUBJECT};

fn wait_until(what: &str, mut done: impl FnMut() -> bool) {
    let start = Instant::now();
    while !done() {
        assert!(start.elapsed() < Duration::from_secs(30), "{what}");
        std::thread::sleep(Duration::from_millis(2));
    }
}

fn mounts() -> String {
    fs::read_to_string("/proc/self/mountinfo").unwrap()
}

/// The member's output lists the acknowledged writes, and each must be on the disk.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root and FUSE"]
async fn acknowledged_writes_survive_repeated_power_losses() {
    let bench = Bench::start().await;
    let spawner = Spawner::new().unwrap();
    for round in 0..5 {
        let log = bench.dir.path().join(format!("log{round}"));
        let mut spec = SpawnSpec::new(SUBJECT, SUBJECT, &log);
        spec.args = vec!["journal".into(), bench.plain("journal").into()];
        spec.namespaces = vec![bench.server.namespace()];
        let process = spawner.spawn(spec).await.unwrap();
        let acknowledged = || -> Vec<u64> {
            let log = fs::read_to_string(&log).unwrap();
            let whole = log.rsplit_once('\n').map_or("", |(whole, _)| whole);
            whole.lines().map(|line| line.parse().unwrap()).collect()
        };
        wait_until("30 acknowledged", || acknowledged().len() > 30);
        bench.disk.freeze().await.unwrap();
        process.kill().unwrap();
        let lost = bench
            .disk
            .power_loss(Survival::SyncedOnly, 0)
            .await
            .unwrap();
        process.exit().await;
        let last = *acknowledged().last().unwrap();
        let kept = fs::metadata(bench.plain("journal")).unwrap().len() / 8;
        assert!(
            kept >= last && kept <= last + 1,
            "{last} acknowledged, {kept} kept"
        );
        assert!(lost.writes_lost <= 2, "{lost:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root and FUSE"]
async fn the_mount_is_in_its_own_namespace_only() {
    let before = mounts();
    let bench = Bench::start().await;
    let path = bench.dir.path().join("data");
    let path = path.to_str().unwrap();
    assert!(!mounts().contains(path), "{before}");
    let inside = fs::read_to_string(format!("/proc/{}/mountinfo", bench.server.pid())).unwrap();
    assert!(inside.contains(path));
    let pid = bench.server.pid();
    drop(bench.disk);
    drop(bench.server);
    assert!(!Path::new(&format!("/proc/{pid}")).exists());
}

/// Killing the harness with SIGKILL also kills the disk server and the member on its mount.
#[test]
#[ignore = "needs root and FUSE"]
fn a_killed_harness_leaves_neither_process_nor_mount() {
    let dir = tempfile::tempdir().unwrap();
    let mut harness = Command::new(SUBJECT)
        .arg("disk-parent")
        .arg(dir.path())
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut printed = String::new();
    let mut out = BufReader::new(harness.stdout.take().unwrap());
    out.read_line(&mut printed).unwrap();
    let pids: Vec<String> = printed.split_whitespace().map(str::to_owned).collect();
    assert_eq!(pids.len(), 2, "{printed}");
    let alive = |pid: &String| Path::new(&format!("/proc/{pid}/exe")).read_link().is_ok();
    assert!(pids.iter().all(alive));
    harness.kill().unwrap();
    harness.wait().unwrap();
    wait_until("server and member end", || !pids.iter().any(alive));
    assert!(!mounts().contains(dir.path().to_str().unwrap()));
}

/// If the server dies, operations on the mount fail instead of hanging.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs root and FUSE"]
async fn operations_fail_after_the_disk_server_is_killed() {
    let bench = Bench::start().await;
    let file = fs::File::create(bench.at("f")).unwrap();
    let pid = nix::unistd::Pid::from_raw(bench.server.pid() as i32);
    nix::sys::signal::kill(pid, nix::sys::signal::Signal::SIGKILL).unwrap();
    wait_until("errors", || {
        std::os::unix::fs::FileExt::write_all_at(&file, b"x", 0).is_err()
    });
    let error = bench.disk.stats().await.unwrap_err();
    assert!(error.to_string().contains("exited"), "{error}");
    drop(file);
    assert!(!mounts().contains(bench.dir.path().to_str().unwrap()));
}
