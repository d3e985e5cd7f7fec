//! Tests the store's failpoints through the harness's gofail client.

use std::process::Command;
use std::time::{Duration, Instant};

use failpoints::gofail::{Gofail, GofailError, Terms};
use failpoints::ports;
use store::failpoint::{self, FailpointError, NAMES};

fn terms(text: &str) -> Terms {
    text.parse().unwrap()
}

fn endpoint() -> Gofail {
    Gofail::new(failpoint::serve("127.0.0.1:0").unwrap())
}

#[tokio::test]
async fn points_are_listed_set_counted_and_cleared_over_http() {
    let gofail = endpoint();
    let listed: Vec<_> = gofail.list().await.unwrap();
    let mut names: Vec<_> = listed.iter().map(|item| item.name.as_str()).collect();
    let mut all = NAMES.to_vec();
    names.sort_unstable();
    all.sort_unstable();
    assert_eq!(names, all);

    let name = "afterWritebackBuf";
    assert_eq!(gofail.get(name).await.unwrap(), None);
    assert_eq!(gofail.count(name).await.unwrap(), None);
    assert!(!gofail.clear(name).await.unwrap());

    gofail.set(name, &terms("2*print->1*off")).await.unwrap();
    for _ in 0..7 {
        fail::fail_point!(name);
    }
    assert_eq!(gofail.count(name).await.unwrap(), Some(3));
    let text = gofail.get(name).await.unwrap();
    assert_eq!(text.as_deref(), Some("2*print->1*off"));
    let listed = gofail.list().await.unwrap();
    let listed = listed.into_iter().find(|item| item.name == name).unwrap();
    assert_eq!(listed.terms, text);

    gofail.set(name, &terms("1*print")).await.unwrap();
    assert_eq!(gofail.count(name).await.unwrap(), Some(0));
    assert!(gofail.clear(name).await.unwrap());
    fail::fail_point!(name);
    assert_eq!(gofail.count(name).await.unwrap(), None);
}

#[tokio::test]
async fn unknown_failpoints_and_invalid_terms_are_rejected() {
    let gofail = endpoint();
    let unknown = gofail.set("befroeCommit", &terms("off")).await.unwrap_err();
    match unknown {
        GofailError::NoSuchPoint { nearest, .. } => assert_eq!(nearest[0], "beforeCommit"),
        other => panic!("{other}"),
    }
    let name = "beforeMoveVictims";
    for bad in ["", "bend", "3*", "sleep(\"now\")", "break", "off->"] {
        assert_eq!(failpoint::set(name, bad), Err(FailpointError::BadTerms));
    }
    assert_eq!(failpoint::status(name), Err(FailpointError::Off));
}

#[tokio::test]
async fn sleep_delays_only_the_thread_that_hits_it() {
    let gofail = endpoint();
    let name = "defragBeforeCopy";
    gofail.set(name, &terms("1*sleep(50)")).await.unwrap();
    let start = Instant::now();
    fail::fail_point!(name);
    assert!(start.elapsed() >= Duration::from_millis(50));

    // This thread sleeps until the test process exits.
    gofail.set(name, &terms("1*sleep(3600000)")).await.unwrap();
    let held = std::thread::spawn(move || fail::fail_point!(name));
    while gofail.count(name).await.unwrap() != Some(1) {
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    fail::fail_point!(name);
    assert!(gofail.clear(name).await.unwrap());
    assert!(!held.is_finished());
}

#[test]
fn percentage_term_triggers_at_about_that_rate() {
    let name = "defragBeforeRename";
    failpoint::set(name, "25.0%off").unwrap();
    for _ in 0..4000 {
        fail::fail_point!(name);
    }
    let (_, hits) = failpoint::status(name).unwrap();
    assert!((800..1200).contains(&hits), "{hits} of 4000");
}

/// The child process of the tests below.
#[test]
#[ignore = "needs its parent test, which runs it as a child process"]
fn child() {
    failpoint::panic_hook();
    failpoint::start().unwrap();
    println!("started");
    for _ in 0..12_000 {
        std::thread::spawn(|| fail::fail_point!("beforeCommit"));
        std::thread::sleep(Duration::from_millis(5));
    }
}

fn spawn(points: &str, port: u16) -> std::process::Child {
    Command::new(std::env::current_exe().unwrap())
        .args(["--exact", "child", "--ignored", "--nocapture"])
        .env("GOFAIL_FAILPOINTS", points)
        .env("GOFAIL_HTTP", format!("127.0.0.1:{port}"))
        .stdout(std::process::Stdio::piped())
        .stderr(std::process::Stdio::piped())
        .spawn()
        .unwrap()
}

#[test]
fn panic_in_any_thread_exits_with_code_2_as_in_go() {
    let points = "nowhere=panic;beforeCommit=3*off->panic";
    let port = ports::lease().unwrap();
    let ended = spawn(points, port.port()).wait_with_output().unwrap();
    let log = String::from_utf8(ended.stderr).unwrap();
    assert_eq!(ended.status.code(), Some(2), "{log}");
    let line = "panic: failpoint panic: beforeCommit";
    assert!(log.lines().any(|item| item == line), "{log}");
}

#[tokio::test]
async fn request_that_sets_a_panic_gets_a_response_before_the_exit() {
    for _ in 0..5 {
        let port = ports::lease().unwrap();
        let mut child = spawn("beforeCommit=sleep(1)", port.port());
        let gofail = Gofail::new(([127, 0, 0, 1], port.port()).into());
        let until = Instant::now() + Duration::from_secs(120);
        while gofail.list().await.is_err() {
            assert!(Instant::now() < until, "it does not serve");
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
        gofail.set("beforeCommit", &terms("panic")).await.unwrap();
        assert_eq!(child.wait().unwrap().code(), Some(2));
    }
}

#[test]
fn malformed_failpoint_list_fails_at_startup() {
    let port = ports::lease().unwrap();
    let ended = spawn("beforeCommit", port.port())
        .wait_with_output()
        .unwrap();
    let log = String::from_utf8(ended.stderr).unwrap();
    assert!(log.contains("BadList(\"beforeCommit\")"), "{log}");
}
