//! The tracing probes that `gauntlet doctor` runs.

use std::path::Path;

use failpoints::trace::{probe_code, probe_syscalls};

const TRACED: &str = env!("CARGO_BIN_EXE_failpoints-traced");

#[tokio::test]
#[ignore = "needs ptrace on x86-64"]
async fn tracing_probes_succeed() {
    assert_eq!(probe_code(Path::new(TRACED)).await, Ok(()));
    assert_eq!(probe_syscalls(Path::new(TRACED)).await, Ok(()));
}

#[tokio::test]
#[cfg_attr(not(target_arch = "x86_64"), ignore = "needs x86-64")]
async fn probe_rejects_a_program_that_is_not_a_tracer() {
    let reason = probe_code(Path::new("/bin/true")).await.unwrap_err();
    assert!(reason.contains("/bin/true did not act"), "{reason}");
}
