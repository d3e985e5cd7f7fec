//! Code points in a real multi-threaded program: holds, kills, skips, hit counts and clean detaching.

use std::path::Path;
use std::time::{Duration, Instant};

use failpoints::trace::{Act, Arm, Event, Point, ReleasedBy, Returns, TraceError, Tracer};
use tokio::sync::broadcast::error::TryRecvError;

use crate::traced::{PATIENCE, Subject, next, next_hit, tracer_of, until};

const LONG: Act = Act::Hold { for_ms: 1_000_000 };

#[tokio::test]
#[ignore = "needs ptrace on x86-64"]
async fn held_thread_stops_while_other_threads_run() {
    let dir = tempfile::tempdir().unwrap();
    let mut subject = Subject::start();
    subject.ask("tick 3");
    let tracer = subject.tracer().await;
    assert_eq!(tracer_of(subject.pid()), 0, "nothing is armed yet");
    let mut events = tracer.events();
    let arm = tracer.arm(subject.arm("point", LONG)).await.unwrap();
    assert_ne!(tracer_of(subject.pid()), 0);

    subject.ask(&format!("once {}", dir.path().display()));
    assert_eq!(next_hit(&mut events).await, (1, true));
    let before = subject.number("ticks");
    until("ticks go on", || subject.number("ticks") > before + 100).await;
    assert!(dir.path().join("before").exists());
    assert!(!dir.path().join("after").exists());

    tracer.disarm(arm).await.unwrap();
    subject.assert_untouched();
    match next(&mut events).await {
        Event::Released {
            why,
            advanced,
            others_cpu_ns,
            ..
        } => {
            assert_eq!(why, ReleasedBy::Disarm);
            assert!(advanced && others_cpu_ns > 0);
        }
        other => panic!("{other:?}"),
    }
    until("it goes on", || subject.number("passed") == 1).await;
    assert!(dir.path().join("after").exists());
}

#[tokio::test]
#[ignore = "needs ptrace on x86-64"]
async fn hits_are_counted_and_acted_on_from_the_nth_on() {
    let mut subject = Subject::start();
    let tracer = subject.tracer().await;
    let mut events = tracer.events();
    let mut arm = subject.arm(
        "value",
        Act::Skip {
            returns: Returns::One,
        },
    );
    (arm.hit, arm.times) = (3, 2);
    let arm = tracer.arm(arm).await.unwrap();
    let results = [(); 6].map(|()| subject.number("value"));
    assert_eq!(results, [7, 7, 1, 1, 7, 7]);
    for (n, acted) in [false, false, true, true, false, false]
        .into_iter()
        .enumerate()
    {
        assert_eq!(next_hit(&mut events).await, (n as u64 + 1, acted));
    }
    tracer.disarm(arm).await.unwrap();
    assert_eq!(subject.number("value"), 7);
    subject.assert_untouched();
}

#[tokio::test]
#[ignore = "needs ptrace on x86-64"]
async fn breakpoint_is_removed_after_its_last_hold() {
    let mut subject = Subject::start();
    let tracer = subject.tracer().await;
    let mut events = tracer.events();
    let mut arm = subject.arm("value", Act::Hold { for_ms: 1 });
    arm.times = 1;
    tracer.arm(arm).await.unwrap();
    assert_eq!([(); 3].map(|()| subject.number("value")), [7; 3]);
    assert_eq!(next_hit(&mut events).await, (1, true));
    assert!(matches!(next(&mut events).await, Event::Released { .. }));
    // The next hit belongs to another fault.
    tracer.arm(subject.arm("value", Act::Report)).await.unwrap();
    assert_eq!(subject.number("value"), 7);
    assert_eq!(next_hit(&mut events).await, (1, true));
}

#[tokio::test]
#[ignore = "needs ptrace on x86-64"]
async fn one_shot_breakpoint_reports_each_address_once() {
    let mut subject = Subject::start();
    let tracer = subject.tracer().await;
    let mut events = tracer.events();
    let (value, middle) = (subject.address("value"), subject.address("middle"));
    let point = Point::Code {
        addresses: vec![value, middle],
        entry: true,
    };
    let arm = Arm {
        once: true,
        ..Arm::new("reached", point, Act::Report)
    };
    let arm = tracer.arm(arm).await.unwrap();
    assert_eq!([(); 3].map(|()| subject.number("value")), [7, 7, 7]);
    assert_eq!(subject.number("middle 1"), 11);
    for address in [value, middle] {
        assert_eq!(next(&mut events).await, Event::Reached { arm, address });
    }
    assert!(matches!(events.try_recv(), Err(TryRecvError::Empty)));
    tracer.disarm(arm).await.unwrap();
    subject.assert_untouched();
}

#[tokio::test]
#[ignore = "needs ptrace on x86-64"]
async fn hits_count_only_from_the_selected_callers() {
    let mut subject = Subject::start();
    let tracer = subject.tracer().await;
    let mut events = tracer.events();
    let mut arm = subject.arm(
        "point",
        Act::Skip {
            returns: Returns::One,
        },
    );
    arm.called_from = vec![0..1, subject.code("middle")];
    let arm = tracer.arm(arm).await.unwrap();
    assert_eq!(subject.number("call 2"), 3, "called by something else");
    assert_eq!(subject.number("middle 1"), 3);
    assert_eq!(
        next_hit(&mut events).await,
        (1, true),
        "others do not count"
    );
    tracer.disarm(arm).await.unwrap();
    assert_eq!(subject.number("middle 1"), 11);
}

#[tokio::test]
#[ignore = "needs ptrace on x86-64"]
async fn kill_happens_exactly_at_the_breakpoint() {
    for _ in 0..10 {
        let dir = tempfile::tempdir().unwrap();
        let mut subject = Subject::start();
        subject.ask("tick 3");
        let tracer = subject.tracer().await;
        let mut events = tracer.events();
        let arm = tracer.arm(subject.arm("point", Act::Kill)).await.unwrap();
        // Several threads race to the point.
        for _ in 0..3 {
            subject.try_say(&format!("once {}", dir.path().display()));
        }
        let status = subject.child.wait().unwrap();
        assert_eq!(
            std::os::unix::process::ExitStatusExt::signal(&status),
            Some(9)
        );
        assert!(dir.path().join("before").exists());
        assert!(!dir.path().join("after").exists());
        assert_eq!(next_hit(&mut events).await, (1, true));
        let ended = loop {
            match next(&mut events).await {
                Event::Hit { .. } => {}
                other => break other,
            }
        };
        assert!(
            matches!(
                ended,
                Event::Ended {
                    signal: Some(9),
                    ..
                }
            ),
            "{ended:?}"
        );
        tracer.disarm(arm).await.unwrap();
        let error = tracer
            .arm(subject.arm("point", Act::Kill))
            .await
            .unwrap_err();
        assert!(matches!(error, TraceError::Ended { .. }), "{error:?}");
    }
}

#[tokio::test]
#[ignore = "needs ptrace on x86-64"]
async fn no_thread_misses_a_breakpoint_or_computes_a_wrong_result() {
    let mut subject = Subject::start();
    let tracer = subject.tracer().await;
    subject.ask("busy 4");
    subject.ask("churn");
    until("it runs", || subject.number("calls") > 100).await;
    let mut events = tracer.events();
    let arm = tracer.arm(subject.arm("busy", LONG)).await.unwrap();
    let held = async {
        let mut tids = std::collections::BTreeSet::new();
        while tids.len() < 5 {
            if let Event::Hit { tid, .. } = next(&mut events).await {
                assert!(tids.insert(tid), "a held thread hit again");
            }
        }
    };
    tokio::time::timeout(PATIENCE, held)
        .await
        .expect("all five are held");
    let calls = subject.number("calls");
    tokio::time::sleep(Duration::from_millis(50)).await;
    assert_eq!(subject.number("calls"), calls);
    tracer.disarm(arm).await.unwrap();
    until("they go on", || subject.number("calls") > calls + 100).await;

    let arm = tracer.arm(subject.arm("busy", Act::Report)).await.unwrap();
    let calls = subject.number("calls");
    until("they go on, counted", || {
        subject.number("calls") > calls + 3000
    })
    .await;
    let counted = subject.number("calls") - calls;
    tracer.disarm(arm).await.unwrap();
    let mut hits = 0;
    loop {
        match events.try_recv() {
            Ok(Event::Hit { number, .. }) => hits = number,
            Ok(_) | Err(TryRecvError::Lagged(_)) => {}
            Err(_) => break,
        }
    }
    // Each of the four threads may have been past the point when it was armed.
    assert!(hits + 4 >= counted, "{hits} hits of {counted} calls");
    assert_eq!(subject.number("wrong"), 0);
    subject.assert_untouched();
}

#[tokio::test]
#[ignore = "needs ptrace on x86-64"]
async fn hold_ends_on_timeout_on_release_and_when_the_tracer_is_dropped() {
    let mut subject = Subject::start();
    let dir = tempfile::tempdir().unwrap();
    let once = format!("once {}", dir.path().display());
    let tracer = subject.tracer().await;
    let mut events = tracer.events();
    let arm = tracer
        .arm(subject.arm("point", Act::Hold { for_ms: 150 }))
        .await
        .unwrap();
    subject.ask(&once);
    assert_eq!(next_hit(&mut events).await, (1, true));
    match next(&mut events).await {
        Event::Released { held_ns, why, .. } => {
            assert_eq!(why, ReleasedBy::Limit);
            assert!(held_ns >= 150_000_000, "{held_ns}");
        }
        other => panic!("{other:?}"),
    }
    until("it goes on", || subject.number("passed") == 1).await;
    tracer.disarm(arm).await.unwrap();

    let arm = tracer.arm(subject.arm("point", LONG)).await.unwrap();
    subject.ask(&once);
    subject.ask(&once);
    next_hit(&mut events).await;
    next_hit(&mut events).await;
    tracer.release(arm).await.unwrap();
    until("both go on", || subject.number("passed") == 3).await;
    subject.ask(&once);
    next_hit(&mut events).await;

    drop(tracer);
    until("the third goes on", || subject.number("passed") == 4).await;
    subject.until_untouched().await;
}

#[tokio::test]
#[ignore = "needs ptrace on x86-64"]
async fn faults_can_be_armed_and_disarmed_while_threads_are_held() {
    let mut subject = Subject::start();
    let dir = tempfile::tempdir().unwrap();
    let once = format!("once {}", dir.path().display());
    let tracer = subject.tracer().await;
    let mut events = tracer.events();
    let first = tracer.arm(subject.arm("point", LONG)).await.unwrap();
    subject.ask(&once);
    next_hit(&mut events).await;
    let skip = Act::Skip {
        returns: Returns::One,
    };
    let names = ["value", "spare", "more", "outer", "middle"];
    let mut arms = Vec::new();
    for name in names {
        arms.push(tracer.arm(subject.arm(name, skip.clone())).await.unwrap());
    }
    let results = ["value", "spare 1", "more 1", "outer 1", "middle 1"].map(|o| subject.number(o));
    assert_eq!(results, [1; 5]);
    for arm in arms {
        tracer.disarm(arm).await.unwrap();
    }
    assert_eq!(subject.number("value"), 7);
    assert_eq!(subject.number("spare 1"), 5);
    assert_eq!(subject.number("passed"), 0);
    let second = tracer.arm(subject.arm("point", LONG)).await.unwrap();
    tracer.disarm(first).await.unwrap();
    until("the first goes on", || subject.number("passed") == 1).await;
    assert_ne!(tracer_of(subject.pid()), 0, "the second is armed");
    tracer.disarm(second).await.unwrap();
    subject.assert_untouched();
}

#[tokio::test]
#[ignore = "needs ptrace on x86-64"]
async fn new_threads_are_armed_too() {
    let mut subject = Subject::start();
    let tracer = subject.tracer().await;
    let arm = subject.arm(
        "point",
        Act::Skip {
            returns: Returns::One,
        },
    );
    let arm = tracer.arm(arm).await.unwrap();
    assert_eq!(subject.number("threads 20"), 20);
    tracer.disarm(arm).await.unwrap();
    assert_eq!(subject.number("threads 3"), 9);
}

/// An untraced thread would die of the breakpoint, and the process with it.
#[tokio::test]
#[ignore = "needs ptrace on x86-64"]
async fn a_thread_that_is_created_while_the_tracer_attaches_is_traced() {
    let mut subject = Subject::start();
    for _ in 0..4 {
        subject.ask("churn");
    }
    let tracer = subject.tracer().await;
    for _ in 0..300 {
        let arm = tracer.arm(subject.arm("busy", Act::Report)).await.unwrap();
        assert_eq!(subject.number("call 2"), 3);
        tracer.disarm(arm).await.unwrap();
    }
}

#[tokio::test]
#[ignore = "needs ptrace on x86-64"]
async fn exec_clears_all_armed_faults() {
    let mut subject = Subject::start();
    let tracer = subject.tracer().await;
    let mut events = tracer.events();
    subject.ask("tick 2");
    let dir = tempfile::tempdir().unwrap();
    let arm = tracer.arm(subject.arm("point", LONG)).await.unwrap();
    subject.ask(&format!("once {}", dir.path().display()));
    next_hit(&mut events).await;
    subject.say("exec");
    subject.learn_addresses();
    let released = next(&mut events).await;
    assert!(
        matches!(
            released,
            Event::Released {
                why: ReleasedBy::Death,
                ..
            }
        ),
        "{released:?}"
    );
    assert_eq!(next(&mut events).await, Event::Exec);
    subject.until_untouched().await;
    assert_eq!(subject.number("call 3"), 9);
    tracer.disarm(arm).await.unwrap();

    let arm = subject.arm(
        "value",
        Act::Skip {
            returns: Returns::One,
        },
    );
    tracer.arm(arm).await.unwrap();
    assert_eq!(subject.number("value"), 1);
}

#[tokio::test]
#[ignore = "needs ptrace on x86-64"]
async fn repeated_arming_and_disarming_leaves_the_process_intact() {
    let mut subject = Subject::start();
    let tracer = subject.tracer().await;
    let mut events = tracer.events();
    subject.ask("busy 3");
    let mut worst = Duration::ZERO;
    for round in 0..200 {
        let act = match round % 3 {
            0 => Act::Report,
            1 => Act::Hold { for_ms: 1 },
            _ => LONG,
        };
        let start = Instant::now();
        let arm = tracer.arm(subject.arm("busy", act)).await.unwrap();
        worst = worst.max(start.elapsed());
        next_hit(&mut events).await;
        tracer.disarm(arm).await.unwrap();
        subject.assert_untouched();
        events = tracer.events();
    }
    println!("arming took at most {worst:?}");
    let calls = subject.number("calls");
    until("it goes on", || subject.number("calls") > calls + 100).await;
    assert_eq!(subject.number("wrong"), 0);
}

#[tokio::test]
#[ignore = "needs ptrace on x86-64"]
async fn invalid_code_faults_are_rejected() {
    let subject = Subject::start();
    let tracer = subject.tracer().await;
    let entry = |addresses, entry| Point::Code { addresses, entry };
    let skip = Act::Skip {
        returns: Returns::Nothing,
    };
    let mut zeroth = subject.arm("point", Act::Kill);
    zeroth.hit = 0;
    for (arm, reason) in [
        (zeroth, "count from 1"),
        (
            Arm::new("unmapped", entry(vec![8], true), LONG),
            "nothing is mapped at 0x8",
        ),
        (
            Arm::new("nowhere", entry(vec![], true), LONG),
            "no addresses",
        ),
        (
            Arm::new("inside", entry(vec![subject.address("point")], false), skip),
            "entry",
        ),
        (
            subject.arm(
                "point",
                Act::Fail {
                    errno: "EIO".into(),
                },
            ),
            "system calls",
        ),
    ] {
        let name = arm.name.clone();
        let error = tracer.arm(arm).await.unwrap_err();
        assert!(matches!(error, TraceError::BadArm { .. }), "{error:?}");
        let text = error.to_string();
        assert!(text.contains(&name) && text.contains(reason), "{text}");
    }
    subject.assert_untouched();

    let error = Tracer::start(Path::new("/bin/cat"), subject.pid())
        .await
        .unwrap_err();
    assert!(matches!(error, TraceError::NotATracer { .. }), "{error:?}");
    let error = Tracer::start(Path::new("/no/such"), subject.pid())
        .await
        .unwrap_err();
    assert!(matches!(error, TraceError::Start { .. }), "{error:?}");
    let other = subject.tracer().await;
    let _arm = tracer.arm(subject.arm("point", LONG)).await.unwrap();
    let error = other.arm(subject.arm("point", LONG)).await.unwrap_err();
    assert!(error.to_string().contains("traces it already"), "{error}");
}
