//! No stopped, traced or orphaned process remains, whatever happens to the traced program, its tracer or the harness.

use std::fs;
use std::future::Future;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

use failpoints::process::{ExitStatus, Process, SpawnSpec, Spawner};
use failpoints::trace::{
    Act, Arm, Edge, Event, Point, ReleasedBy, Returns, TraceError, Tracer, Tracers,
};
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tokio::time::timeout;

use crate::traced::{
    PATIENCE, Subject, TRACED, addresses, next, next_hit, threads, tracer_of, until,
};

const LONG: Act = Act::Hold { for_ms: 1_000_000 };

fn send(pid: i32, signal: Signal) {
    kill(Pid::from_raw(pid), signal).unwrap();
}

fn is_gone(pid: i32) -> bool {
    fs::read_to_string(format!("/proc/{pid}/stat"))
        .map_or(true, |stat| stat.contains(") Z ") || stat.contains(") X "))
}

#[tokio::test]
#[ignore = "needs ptrace on x86-64"]
async fn signals_arrive_during_holds_and_hits() {
    let dir = tempfile::tempdir().unwrap();
    let mut subject = Subject::start();
    subject.ask("listen");
    let tracer = subject.tracer().await;
    let mut events = tracer.events();
    let held = tracer.arm(subject.arm("point", LONG)).await.unwrap();
    subject.ask(&format!("once {}", dir.path().display()));
    next_hit(&mut events).await;
    subject.ask("busy 3");
    let hits = tracer.arm(subject.arm("busy", Act::Report)).await.unwrap();
    for sent in 1..=50 {
        send(subject.pid(), Signal::SIGUSR1);
        until("the signal arrives", || subject.number("signals") == sent).await;
    }
    tracer.disarm(hits).await.unwrap();
    assert_eq!(subject.number("passed"), 0, "still held");
    tracer.disarm(held).await.unwrap();
    subject.assert_untouched();
    until("it goes on", || subject.number("passed") == 1).await;
    assert_eq!(
        (subject.number("signals"), subject.number("wrong")),
        (50, 0)
    );
}

#[tokio::test]
#[ignore = "needs ptrace on x86-64"]
async fn a_group_stop_is_respected() {
    let mut subject = Subject::start();
    subject.ask("tick 3");
    let tracer = subject.tracer().await;
    let pid = subject.pid();
    let all_stopped = || threads(pid).iter().all(|(state, _)| "tT".contains(*state));
    let arm = tracer.arm(subject.arm("point", LONG)).await.unwrap();
    send(pid, Signal::SIGSTOP);
    until("it stops", all_stopped).await;
    // The process stays stopped while faults are armed and disarmed.
    let other = tracer.arm(subject.arm("value", LONG)).await.unwrap();
    tracer.disarm(other).await.unwrap();
    tokio::time::sleep(Duration::from_millis(50)).await;
    assert!(all_stopped());
    send(pid, Signal::SIGCONT);
    let ticks = subject.number("ticks");
    until("it goes on", || subject.number("ticks") > ticks + 20).await;

    send(pid, Signal::SIGSTOP);
    until("it stops again", all_stopped).await;
    tracer.disarm(arm).await.unwrap();
    assert_eq!(tracer_of(pid), 0);
    until("it is stopped still", all_stopped).await;
    tokio::time::sleep(Duration::from_millis(50)).await;
    assert!(all_stopped(), "{:?}", threads(pid));
    let arm = tracer.arm(subject.arm("point", LONG)).await.unwrap();
    assert!(all_stopped(), "{:?}", threads(pid));
    send(pid, Signal::SIGCONT);
    let ticks = subject.number("ticks");
    until("it goes on again", || subject.number("ticks") > ticks + 20).await;
    tracer.disarm(arm).await.unwrap();
    subject.assert_untouched();
}

#[tokio::test]
#[ignore = "needs ptrace on x86-64"]
async fn killing_the_tracer_releases_all_threads() {
    let dir = tempfile::tempdir().unwrap();
    let mut subject = Subject::start();
    subject.ask("tick 3");
    let tracer = subject.tracer().await;
    let mut events = tracer.events();
    let arm = tracer.arm(subject.arm("value", LONG)).await.unwrap();
    // Hold at a system call: a thread held at a breakpoint would hit it again immediately.
    let after = Point::Syscall {
        calls: vec!["openat".into()],
        path: Some("after".into()),
        at: Edge::Entry,
    };
    tracer.arm(Arm::new("after", after, LONG)).await.unwrap();
    subject.ask(&format!("once {}", dir.path().display()));
    next_hit(&mut events).await;
    send(tracer_of(subject.pid()), Signal::SIGKILL);
    while next(&mut events).await != Event::TracerEnded {}
    subject.until_untouched().await;
    until("it goes on", || subject.number("passed") == 1).await;
    // A leftover breakpoint would crash the process.
    assert_eq!(subject.number("value"), 7);
    for error in [
        tracer.disarm(arm).await.unwrap_err(),
        tracer.arm(subject.arm("point", LONG)).await.unwrap_err(),
    ] {
        assert!(matches!(error, TraceError::TracerEnded { .. }), "{error:?}");
    }
    assert!(!tracer.is_running().await);

    let tracer = subject.tracer().await;
    let arm = subject.arm(
        "value",
        Act::Skip {
            returns: Returns::One,
        },
    );
    let arm = tracer.arm(arm).await.unwrap();
    assert_eq!(subject.number("value"), 1);
    tracer.disarm(arm).await.unwrap();
    assert_eq!((subject.number("value"), subject.number("call 2")), (7, 3));
    subject.assert_untouched();
}

#[tokio::test]
#[ignore = "needs ptrace on x86-64"]
async fn killing_the_harness_leaves_no_tracer_or_breakpoint() {
    let dir = tempfile::tempdir().unwrap();
    let mut subject = Subject::start();
    subject.ask("tick 2");
    let mut harness = Command::new(TRACED)
        .args(["harness", &subject.pid().to_string()])
        .arg(subject.address("point").to_string())
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut printed = String::new();
    let stdout = harness.stdout.take().unwrap();
    BufReader::new(stdout).read_line(&mut printed).unwrap();
    assert_eq!(printed, "armed\n");
    let tracer = tracer_of(subject.pid());
    assert_ne!(tracer, 0);
    subject.ask(&format!("once {}", dir.path().display()));
    until("it is held", || {
        threads(subject.pid())
            .iter()
            .any(|(state, _)| *state == 't')
    })
    .await;
    harness.kill().unwrap();
    harness.wait().unwrap();
    until("the tracer is gone", || is_gone(tracer)).await;
    subject.until_untouched().await;
    until("it goes on", || subject.number("passed") == 1).await;
    assert_eq!(subject.number("call 3"), 9, "no breakpoint is left");
}

#[tokio::test]
#[ignore = "needs ptrace on x86-64"]
async fn cancelled_arm_request_leaves_nothing_armed() {
    let mut subject = Subject::start();
    let tracer = subject.tracer().await;
    let arming = tracer.arm(subject.arm(
        "value",
        Act::Skip {
            returns: Returns::One,
        },
    ));
    let mut arming = Box::pin(arming);
    let polled =
        std::future::poll_fn(|context| std::task::Poll::Ready(arming.as_mut().poll(context)));
    assert!(polled.await.is_pending());
    drop(arming);
    // The tracer handles requests in order.
    let other = tracer.arm(subject.arm("spare", Act::Report)).await.unwrap();
    assert_eq!(subject.number("value"), 7);
    tracer.disarm(other).await.unwrap();
    subject.assert_untouched();
}

/// A member that calls the traceable functions continuously.
struct LoopingMember {
    process: Process,
    dir: tempfile::TempDir,
}

impl LoopingMember {
    async fn start() -> Self {
        let dir = tempfile::tempdir().unwrap();
        let mut spec = SpawnSpec::new(TRACED, TRACED, dir.path().join("log"));
        spec.args = vec!["run".into(), dir.path().join("stop").into()];
        let process = Spawner::new().unwrap().spawn(spec).await.unwrap();
        Self { process, dir }
    }

    fn stop_file(&self) -> std::path::PathBuf {
        self.dir.path().join("stop")
    }

    async fn entry(&self, name: &str) -> Point {
        let log = self.dir.path().join("log");
        let mut line = String::new();
        until("it says where", || {
            line = fs::read_to_string(&log).unwrap();
            line.ends_with('\n')
        })
        .await;
        let last = line.lines().last().unwrap();
        Point::Code {
            addresses: vec![addresses(last)[name]],
            entry: true,
        }
    }

    async fn tracer(&self) -> Tracer {
        let pid = self.process.pid();
        Tracer::start(Path::new(TRACED), pid).await.unwrap()
    }
}

#[tokio::test]
#[ignore = "needs ptrace on x86-64"]
async fn process_that_exits_while_held_is_reaped_by_its_parent() {
    for expected in [
        ExitStatus::Code(7),
        ExitStatus::Signal(9),
        ExitStatus::Signal(15),
    ] {
        let member = LoopingMember::start().await;
        let point = member.entry("point").await;
        let pid = member.process.pid();
        let tracer = Tracer::start(Path::new(TRACED), pid).await.unwrap();
        let mut events = tracer.events();
        tracer.arm(Arm::new("point", point, LONG)).await.unwrap();
        next_hit(&mut events).await;
        match expected {
            ExitStatus::Code(_) => fs::write(member.stop_file(), "").unwrap(),
            ExitStatus::Signal(9) => member.process.kill().unwrap(),
            ExitStatus::Signal(_) => member.process.terminate().unwrap(),
        }
        let process = &member.process;
        let status = timeout(PATIENCE, process.exit()).await.expect("its end");
        assert_eq!(status, expected);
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
        let ended = next(&mut events).await;
        let (code, signal) = match expected {
            ExitStatus::Code(code) => (Some(code), None),
            ExitStatus::Signal(signal) => (None, Some(signal)),
        };
        assert_eq!(ended, Event::Ended { code, signal });
    }
}

#[tokio::test]
#[ignore = "needs ptrace on x86-64"]
async fn dropping_a_held_member_does_not_wait_for_its_tracer() {
    let member = LoopingMember::start().await;
    let tracer = member.tracer().await;
    let mut events = tracer.events();
    let point = member.entry("point").await;
    tracer.arm(Arm::new("point", point, LONG)).await.unwrap();
    next_hit(&mut events).await;
    let handle = member.process.handle();
    drop(member);
    // The drop returned because the process was reaped, not because it timed out.
    assert_eq!(handle.exited(), Some(ExitStatus::Signal(9)));
}

#[tokio::test]
#[ignore = "needs ptrace on x86-64"]
async fn all_faults_of_a_process_share_one_tracer() {
    let member = LoopingMember::start().await;
    let pid = member.process.pid();
    let tracers = Tracers::new(TRACED);
    let [first, second] = [
        tracers.of(&member.process).await.unwrap(),
        tracers.of(&member.process).await.unwrap(),
    ];
    assert!(Arc::ptr_eq(&first, &second));
    let hold = async |tracer: &Tracer, name: &str| {
        let point = member.entry(name).await;
        tracer.arm(Arm::new(name, point, LONG)).await.unwrap()
    };
    let at_point = hold(&first, "point").await;
    let at_busy = hold(&second, "busy").await;
    let held = || {
        let threads = threads(pid);
        threads.iter().filter(|(state, _)| *state == 't').count()
    };
    until("both are held", || held() == 2).await;
    first.disarm(at_point).await.unwrap();
    assert_eq!(held(), 1);
    second.disarm(at_busy).await.unwrap();
    assert_eq!((held(), tracer_of(pid)), (0, 0));

    drop((first, second));
    let busy = member.entry("busy").await;
    let again = tracers.of(&member.process).await.unwrap();
    again.arm(Arm::new("kill", busy, Act::Kill)).await.unwrap();
    let ended = timeout(PATIENCE, member.process.exit()).await;
    assert_eq!(ended.unwrap(), ExitStatus::Signal(9));
}

#[tokio::test]
#[ignore = "needs ptrace on x86-64"]
async fn a_process_whose_tracer_was_killed_is_distinguished_from_others() {
    for killed in [true, false] {
        let member = LoopingMember::start().await;
        let tracers = Tracers::new(TRACED);
        let tracer = tracers.of(&member.process).await.unwrap();
        let arm = Arm::new("point", member.entry("point").await, Act::Report);
        tracer.arm(arm).await.unwrap();
        if killed {
            send(tracer_of(member.process.pid()), Signal::SIGKILL);
        }
        member.process.kill().unwrap();
        timeout(PATIENCE, member.process.exit()).await.unwrap();
        assert_eq!(tracers.forget(&member.process).await, killed);
    }
}
