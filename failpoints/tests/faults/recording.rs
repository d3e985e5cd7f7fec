//! The recording of real system calls, which a shell script makes.

use std::fs;
use std::path::Path;

use failpoints::process::{ExitStatus, SpawnSpec, Spawner};
use failpoints::recording::{self, Call, Operation, Options};
use failpoints::trace::Tracer;

use crate::traced::TRACED;

/// The writes, syncs and unseen calls of a script that runs in the recorded directory.
async fn record(script: &str) -> Vec<String> {
    let dir = tempfile::tempdir().unwrap();
    let data = dir.path().join("data");
    let output = dir.path().join("operations");
    fs::create_dir(&data).unwrap();
    let mut spec = SpawnSpec::new(TRACED, "/bin/sh", dir.path().join("log"));
    spec.args = vec!["-ec".into(), script.into()];
    spec.cwd = Some(data.clone());
    let process = Spawner::new().unwrap().spawn_recorded(spec).await.unwrap();
    let tracer = Tracer::start(Path::new(TRACED), process.pid())
        .await
        .unwrap();
    tracer
        .record(Options::new(data, output.clone(), 1 << 20))
        .await
        .unwrap();
    process.resume().unwrap();
    assert_eq!(process.exit().await, ExitStatus::Code(0));
    let describe = |operation: Operation| {
        let text = match operation.call {
            Call::Write { at, .. } => format!("write at {at}"),
            Call::Sync { .. } => "sync".into(),
            Call::SyncLastWrite { .. } => "sync that write".into(),
            Call::SyncAll => "sync all".into(),
            Call::Unseen { .. } => return Some("unseen".into()),
            _ => return None,
        };
        assert!(operation.entered_ns < operation.monotonic_ns);
        Some(text)
    };
    recording::read(&output)
        .unwrap()
        .map(Result::unwrap)
        .filter_map(describe)
        .collect()
}

#[tokio::test]
#[ignore = "needs ptrace on x86-64"]
async fn calls_are_recorded_with_the_effect_that_they_have_in_linux() {
    for (script, expected) in [
        (
            "echo a > f; echo b >> f; echo log",
            &["write at 0", "write at 2"][..],
        ),
        ("echo a | dd of=f conv=fsync", &["write at 0", "sync"]),
        (
            "echo a | dd of=f oflag=dsync",
            &["write at 0", "sync that write"],
        ),
        ("sync -f /proc", &[]),
        ("sync -f ..", &["sync all"]),
    ] {
        assert_eq!(record(script).await, expected, "{script}");
    }
}

#[tokio::test]
#[ignore = "needs ptrace on x86-64"]
async fn data_outside_the_recorded_directory_is_noticed() {
    for (arguments, expected) in [
        ("of=../wal conv=fsync", &["unseen"][..]),
        ("of=../wal oflag=dsync", &["unseen"]),
        ("of=../wal", &[]),
        ("conv=fsync", &[]),
    ] {
        let script = format!("for _ in 1 2 3 4; do echo a | dd {arguments}; done");
        assert_eq!(record(&script).await, expected, "{script}");
    }
}
