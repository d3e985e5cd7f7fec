//! The tracing probes that `gauntlet doctor` runs.

use std::path::Path;

use failpoints::trace::{probe_code, probe_syscalls};

const TRACED: &str = env!("CARGO_BIN_EXE_failpoints-traced");

#[tokio::test]
async fn tracing_works_here() {
    assert_eq!(probe_code(Path::new(TRACED)).await, Ok(()));
    assert_eq!(probe_syscalls(Path::new(TRACED)).await, Ok(()));
}

#[tokio::test]
async fn what_is_no_tracer_is_named() {
    let reason = probe_code(Path::new("/bin/true")).await.unwrap_err();
    assert!(reason.contains("/bin/true did not act"), "{reason}");
}
