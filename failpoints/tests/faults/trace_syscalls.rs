//! System calls of a real program, selected by name and path: delays, errors, short writes and kills.

use std::fs;
use std::net::TcpListener;
use std::path::Path;
use std::time::{Duration, Instant};

use failpoints::trace::{Act, Arm, Edge, Event, Point, ReleasedBy, Returns};

use crate::traced::{Subject, next, next_hit, until};

use Edge::{Entry, Return};

fn on(calls: &[&str], path: &str, at: Edge, act: Act) -> Arm {
    let point = Point::Syscall {
        calls: calls.iter().map(|&call| call.into()).collect(),
        path: Some(path.into()),
        at,
    };
    Arm::new(calls.join("+"), point, act)
}

fn length(path: &Path) -> u64 {
    fs::metadata(path).map_or(0, |file| file.len())
}

#[tokio::test]
#[ignore = "needs ptrace on x86-64"]
async fn calls_fail_by_name_and_path() {
    let dir = tempfile::tempdir().unwrap();
    let at = |name: &str| dir.path().join(name);
    let mut subject = Subject::start();
    let write = |name: &str| format!("write {} 10", at(name).display());
    let tracer = subject.tracer().await;
    let mut events = tracer.events();

    let arm = on(
        &["write"],
        "*.wal",
        Entry,
        Act::Fail {
            errno: "ENOSPC".into(),
        },
    );
    let arm = tracer.arm(arm).await.unwrap();
    assert_eq!(subject.ask(&write("a.wal")), "errno 28");
    assert_eq!(length(&at("a.wal")), 0, "it was not made");
    assert_eq!(subject.ask(&write("b")), "10");
    match next(&mut events).await {
        Event::Hit {
            number: 1,
            acted: true,
            path: Some(path),
            ..
        } => {
            assert_eq!(Path::new(&path), at("a.wal"));
        }
        other => panic!("{other:?}"),
    }
    tracer.disarm(arm).await.unwrap();
    subject.assert_untouched();
    assert_eq!(subject.ask(&write("a.wal")), "10");

    // At return, the call has already taken effect.
    let arm = on(
        &["write"],
        "*.wal",
        Return,
        Act::Fail {
            errno: "EIO".into(),
        },
    );
    let arm = tracer.arm(arm).await.unwrap();
    assert_eq!(subject.ask(&write("a.wal")), "errno 5");
    assert_eq!(length(&at("a.wal")), 20);
    tracer.disarm(arm).await.unwrap();

    // Only the second hit, on other system calls, with a full path.
    let whole = at("a.wal");
    let pattern = whole.to_str().unwrap();
    let mut arm = on(
        &["fsync", "fdatasync"],
        pattern,
        Entry,
        Act::Fail {
            errno: "EIO".into(),
        },
    );
    (arm.hit, arm.times) = (2, 1);
    let arm = tracer.arm(arm).await.unwrap();
    let sync = format!("sync {}", whole.display());
    let results = [(); 3].map(|()| subject.ask(&sync));
    assert_eq!(results, ["()", "errno 5", "()"]);
    tracer.disarm(arm).await.unwrap();
    subject.assert_untouched();
}

#[tokio::test]
#[ignore = "needs ptrace on x86-64"]
async fn skipped_system_call_reports_success_without_taking_effect() {
    let dir = tempfile::tempdir().unwrap();
    let (from, to) = (dir.path().join("from"), dir.path().join("to"));
    fs::write(&from, "x").unwrap();
    let mut subject = Subject::start();
    let tracer = subject.tracer().await;
    let arm = on(
        &["rename", "renameat", "renameat2"],
        "to",
        Entry,
        Act::Skip {
            returns: Returns::Nothing,
        },
    );
    let arm = tracer.arm(arm).await.unwrap();
    let rename = format!("rename {} {}", from.display(), to.display());
    assert_eq!(subject.ask(&rename), "()");
    assert!(from.exists() && !to.exists());
    tracer.disarm(arm).await.unwrap();
    assert_eq!(subject.ask(&rename), "()");
    assert!(!from.exists() && to.exists());
}

#[tokio::test]
#[ignore = "needs ptrace on x86-64"]
async fn short_write_is_followed_by_the_chosen_error_or_a_kill() {
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("a.wal");
    let order = format!("writeall {} 100", path.display());
    let short = |errno: &str| Act::Short {
        bytes: 30,
        errno: errno.into(),
    };
    let mut subject = Subject::start();
    let tracer = subject.tracer().await;
    let mut arm = on(&["write"], "*.wal", Entry, short("ENOSPC"));
    arm.times = 1;
    let arm = tracer.arm(arm).await.unwrap();
    assert_eq!(subject.ask(&order), "errno 28");
    assert_eq!(length(&path), 30);
    assert_eq!(subject.ask(&order), "()", "once only");
    assert_eq!(length(&path), 130);
    tracer.disarm(arm).await.unwrap();
    subject.assert_untouched();
    fs::remove_file(&path).unwrap();
    let mut subject = Subject::start();
    let tracer = subject.tracer().await;
    tracer
        .arm(on(&["write"], "*.wal", Entry, short("KILL")))
        .await
        .unwrap();
    subject.say(&order);
    subject.child.wait().unwrap();
    assert_eq!(length(&path), 30, "torn");
}

#[tokio::test]
#[ignore = "needs ptrace on x86-64"]
async fn delayed_write_blocks_only_its_own_thread() {
    for at in [Entry, Return] {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("a.wal");
        let mut subject = Subject::start();
        subject.ask("tick 3");
        let tracer = subject.tracer().await;
        let mut events = tracer.events();
        let hold = |for_ms| on(&["write"], "*.wal", at, Act::Hold { for_ms });
        let arm = tracer.arm(hold(1_000_000)).await.unwrap();
        subject.ask(&format!("writer {}", path.display()));
        assert_eq!(next_hit(&mut events).await, (1, true));
        let ticks = subject.number("ticks");
        until("ticks go on", || subject.number("ticks") > ticks + 20).await;
        let observed = (length(&path), subject.number("passed"));
        assert_eq!(observed, (if at == Entry { 0 } else { 7 }, 0));
        tracer.release(arm).await.unwrap();
        match next(&mut events).await {
            Event::Released { advanced, .. } => assert!(advanced),
            other => panic!("{other:?}"),
        }
        until("it is written", || subject.number("passed") == 1).await;
        assert_eq!(fs::read(&path).unwrap(), b"written");
        tracer.disarm(arm).await.unwrap();

        let arm = tracer.arm(hold(100)).await.unwrap();
        let start = Instant::now();
        subject.ask(&format!("writer {}", path.display()));
        assert_eq!(next_hit(&mut events).await, (1, true));
        match next(&mut events).await {
            Event::Released { why, held_ns, .. } => {
                assert_eq!(why, ReleasedBy::Limit);
                assert!(held_ns >= 100_000_000);
            }
            other => panic!("{other:?}"),
        }
        until("it is written again", || subject.number("passed") == 2).await;
        assert!(start.elapsed() >= Duration::from_millis(100));
        tracer.disarm(arm).await.unwrap();
        subject.assert_untouched();
    }
}

#[tokio::test]
#[ignore = "needs ptrace on x86-64"]
async fn kill_at_rename_entry_precedes_it_and_at_return_follows_it() {
    for _ in 0..10 {
        for (at, renamed) in [(Entry, false), (Return, true)] {
            let dir = tempfile::tempdir().unwrap();
            let (from, to) = (dir.path().join("db.tmp"), dir.path().join("db"));
            fs::write(&from, "new").unwrap();
            fs::write(&to, "old").unwrap();
            let mut subject = Subject::start();
            subject.ask("tick 2");
            let tracer = subject.tracer().await;
            let arm = on(&["rename", "renameat", "renameat2"], "db", at, Act::Kill);
            tracer.arm(arm).await.unwrap();
            subject.say(&format!("rename {} {}", from.display(), to.display()));
            subject.child.wait().unwrap();
            assert_eq!(from.exists(), !renamed);
            assert_eq!(
                fs::read(&to).unwrap(),
                if renamed { b"new" } else { b"old" }
            );
        }
    }
}

#[tokio::test]
#[ignore = "needs ptrace on x86-64"]
async fn connections_are_chosen_by_address() {
    let [blocked, other] = [(); 2].map(|()| TcpListener::bind("127.0.0.1:0").unwrap());
    let [blocked, other] = [&blocked, &other].map(|l| l.local_addr().unwrap().to_string());
    let mut subject = Subject::start();
    let tracer = subject.tracer().await;
    let arm = tracer
        .arm(on(
            &["connect"],
            &blocked,
            Entry,
            Act::Fail {
                errno: "ECONNREFUSED".into(),
            },
        ))
        .await
        .unwrap();
    assert_eq!(subject.ask(&format!("connect {blocked}")), "errno 111");
    assert_eq!(subject.ask(&format!("connect {other}")), "()");
    tracer.disarm(arm).await.unwrap();
    assert_eq!(subject.ask(&format!("connect {blocked}")), "()");
}

#[tokio::test]
#[ignore = "needs ptrace on x86-64"]
async fn code_and_system_calls_are_armed_together() {
    let dir = tempfile::tempdir().unwrap();
    let write = format!("write {} 10", dir.path().join("a.wal").display());
    let mut subject = Subject::start();
    subject.ask("busy 2");
    let tracer = subject.tracer().await;
    let value = tracer
        .arm(subject.arm(
            "value",
            Act::Skip {
                returns: Returns::One,
            },
        ))
        .await
        .unwrap();
    let failing = on(
        &["write"],
        "*.wal",
        Entry,
        Act::Fail {
            errno: "EIO".into(),
        },
    );
    for _ in 0..20 {
        let failing = tracer.arm(failing.clone()).await.unwrap();
        assert_eq!(
            (subject.number("value"), subject.ask(&write)),
            (1, "errno 5".into())
        );
        tracer.disarm(failing).await.unwrap();
        assert_eq!(
            (subject.number("value"), subject.ask(&write)),
            (1, "10".into())
        );
    }
    tracer.disarm(value).await.unwrap();
    subject.assert_untouched();
    assert_eq!((subject.number("value"), subject.number("wrong")), (7, 0));
    let calls = subject.number("calls");
    until("it goes on", || subject.number("calls") > calls + 100).await;
}

#[tokio::test]
#[cfg_attr(not(target_arch = "x86_64"), ignore = "needs x86-64")]
async fn invalid_system_call_faults_are_rejected() {
    let subject = Subject::start();
    let tracer = subject.tracer().await;
    let short = Act::Short {
        bytes: 1,
        errno: "EIO".into(),
    };
    for (arm, reason) in [
        (
            on(&["wriet"], "*", Entry, Act::Kill),
            "unknown system call `wriet`",
        ),
        (on(&[], "*", Entry, Act::Kill), "no system calls"),
        (on(&["write"], "a[", Entry, Act::Kill), "path"),
        (on(&["fsync"], "*", Entry, short.clone()), "short write"),
        (on(&["write"], "*", Return, short), "short write"),
        (
            on(
                &["write"],
                "*",
                Return,
                Act::Skip {
                    returns: Returns::Nothing,
                },
            ),
            "entry",
        ),
        (
            on(&["write"], "*", Return, Act::Fail { errno: "E".into() }),
            "unknown errno",
        ),
    ] {
        let error = tracer.arm(arm).await.unwrap_err().to_string();
        assert!(error.contains(reason), "{error}");
    }
    subject.assert_untouched();
}
