//! Leased ports are outside the ephemeral range and exclusive.
//!
//! This is a separate executable because one test forks continuously, and each child briefly holds every open socket.

use std::collections::BTreeSet;
use std::fs;
use std::io::{BufRead, BufReader};
use std::net::TcpListener;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};

use failpoints::ports::{self, PortError};

const SUBJECT: &str = env!("CARGO_BIN_EXE_failpoints-subject");

/// Starts another process that holds a port lease until its standard input closes. It shares no directory with this one.
fn other_harness() -> (Child, u16) {
    let private = tempfile::tempdir().unwrap();
    let mut child = Command::new(SUBJECT)
        .arg("lease")
        .env("TMPDIR", private.path())
        .env("XDG_RUNTIME_DIR", private.path())
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut printed = String::new();
    let mut stdout = BufReader::new(child.stdout.take().unwrap());
    stdout.read_line(&mut printed).unwrap();
    (child, printed.trim().parse().unwrap())
}

fn ephemeral() -> (u16, u16) {
    let text = fs::read_to_string("/proc/sys/net/ipv4/ip_local_port_range").unwrap();
    let mut ends = text
        .split_ascii_whitespace()
        .map(|end| end.parse().unwrap());
    (ends.next().unwrap(), ends.next().unwrap())
}

#[test]
fn leased_ports_are_distinct_bindable_and_outside_the_range() {
    let (start, end) = ephemeral();
    let leases: Vec<_> = (0..30).map(|_| ports::lease().unwrap()).collect();
    let distinct: BTreeSet<u16> = leases.iter().map(ports::PortLease::port).collect();
    assert_eq!(distinct.len(), leases.len());
    for port in distinct {
        assert!(port < start || port > end, "{port}");
        drop(TcpListener::bind(("127.0.0.1", port)).unwrap());
    }
}

/// A forked child holds a copy of every open socket until it execs.
#[test]
fn a_port_is_free_to_listen_on_while_processes_are_started() {
    let done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        for _ in 0..2 {
            scope.spawn(|| {
                while !done.load(Ordering::Relaxed) {
                    let mut child = Command::new("true");
                    // `pre_exec` forces a fork instead of a vfork. SAFETY: nothing is done between fork and exec.
                    unsafe { child.pre_exec(|| Ok(())) };
                    child.status().unwrap();
                }
            });
        }
        let free = (0..2_000).all(|_| {
            let lease = ports::lease().unwrap();
            TcpListener::bind(("127.0.0.1", lease.port())).is_ok()
        });
        let port = claim_low_port(9_000).port();
        let can_be_claimed_again = (0..500).all(|_| ports::claim(port).is_ok());
        done.store(true, Ordering::Relaxed);
        assert!(free && can_be_claimed_again);
    });
}

#[test]
fn port_leased_by_another_process_is_unavailable_until_it_exits() {
    let (mut child, port) = other_harness();
    let error = ports::claim(port).unwrap_err();
    assert!(matches!(error, PortError::InUse { .. }), "{error:?}");
    let by = format!("by a harness, pid {} (failpoints-subj", child.id());
    assert!(error.to_string().contains(&by), "{error}");

    child.kill().unwrap();
    child.wait().unwrap();
    let claimed = ports::claim(port).unwrap();
    assert_eq!(claimed.port(), port);
    assert!(ports::claim(port).is_err(), "held within a process as well");
}

/// A port below the leased range that nothing listens on. Tests pass different values of `from`.
fn claim_low_port(from: u16) -> ports::PortLease {
    (from..from + 1_000)
        .find_map(|port| ports::claim(port).ok())
        .unwrap()
}

#[test]
fn a_child_does_not_inherit_a_lease() {
    let lease = claim_low_port(8_000);
    let port = lease.port();
    let (mut child, _) = other_harness();
    drop(lease);
    assert_eq!(ports::claim(port).unwrap().port(), port);
    child.kill().unwrap();
    child.wait().unwrap();
}

#[test]
fn concurrent_processes_never_lease_the_same_port() {
    let mut harnesses: Vec<_> = (0..8).map(|_| other_harness()).collect();
    let ours: Vec<_> = (0..8).map(|_| ports::lease().unwrap()).collect();
    let mut all: BTreeSet<u16> = harnesses.iter().map(|(_, port)| *port).collect();
    all.extend(ours.iter().map(ports::PortLease::port));
    assert_eq!(all.len(), 16);
    for (child, _) in &mut harnesses {
        drop(child.stdin.take());
        child.wait().unwrap();
    }
}

/// Uses a port below the leased range, because concurrent tests lease thousands of ports.
#[test]
fn port_in_use_error_names_the_listening_process() {
    let bound = (2_000..10_000).find_map(|port| TcpListener::bind(("127.0.0.1", port)).ok());
    let port = bound.as_ref().unwrap().local_addr().unwrap().port();
    let error = ports::claim(port).unwrap_err().to_string();
    let by = format!("port {port} is in use (by pid {} (", std::process::id());
    assert!(error.starts_with(&by), "{error}");
}

#[test]
fn ephemeral_port_is_rejected() {
    let (start, _) = ephemeral();
    let error = ports::claim(start).unwrap_err();
    assert!(matches!(error, PortError::Ephemeral { .. }), "{error:?}");
}
