//! Members in network namespaces. Most tests need root and ip(8).

use std::collections::BTreeSet;
use std::io::{BufRead, Write};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use failpoints::netns::{Home, Namespaces, NetnsError, probe};
use failpoints::network::{Link, shapes};
use failpoints::ports::{PortLease, lease};
use failpoints::process::{Process, SpawnSpec, Spawner};
use tempfile::TempDir;
use tokio::io::{AsyncBufReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::time::{Instant, sleep, timeout};

const SUBJECT: &str = env!("CARGO_BIN_EXE_failpoints-subject");
const PATIENCE: Duration = Duration::from_secs(30);

struct Member {
    process: Process,
    home: Home,
    control: BufReader<TcpStream>,
    listen: PortLease,
    _orders: PortLease,
}

impl Member {
    async fn start(namespaces: &Namespaces, spawner: &Spawner, name: &str, dir: &TempDir) -> Self {
        let [listen, orders] = [(); 2].map(|()| lease().unwrap());
        let home = namespaces.add(name, &[orders.port()]).await.unwrap();
        let mut spec = SpawnSpec::new(SUBJECT, SUBJECT, dir.path().join(name));
        let args = [
            "member".into(),
            listen.port().to_string(),
            orders.port().to_string(),
            home.address.to_string(),
        ];
        spec.args = args.map(Into::into).into();
        spec.namespaces = vec![home.namespace.clone()];
        let process = spawner.spawn(spec).await.unwrap();
        let control = timeout(PATIENCE, async {
            loop {
                // The helper accepts connections before the member listens.
                let stream = TcpStream::connect(("127.0.0.1", orders.port())).await;
                let mut control = BufReader::new(stream.unwrap());
                let mut response = String::new();
                let asked = control.get_mut().write_all(b"received\n").await;
                if asked.is_ok() && control.read_line(&mut response).await.is_ok_and(|n| n > 0) {
                    break control;
                }
                sleep(Duration::from_millis(5)).await;
            }
        });
        Self {
            process,
            home,
            control: control.await.unwrap(),
            listen,
            _orders: orders,
        }
    }

    async fn ask(&mut self, command: &str) -> String {
        let line = format!("{command}\n");
        self.control
            .get_mut()
            .write_all(line.as_bytes())
            .await
            .unwrap();
        let mut response = String::new();
        let received = timeout(PATIENCE, self.control.read_line(&mut response)).await;
        received.expect("an answer").unwrap();
        response.trim_end().into()
    }

    fn at(&self) -> String {
        format!("{}:{}", self.home.address, self.listen.port())
    }

    async fn wait_received(&mut self, bytes: &str) {
        let deadline = Instant::now() + PATIENCE;
        while self.ask("received").await != bytes {
            assert!(Instant::now() < deadline, "not {bytes} bytes in time");
            sleep(Duration::from_millis(10)).await;
        }
    }
}

#[tokio::test]
#[ignore = "needs root and ip(8)"]
async fn one_way_cut_drops_packets_until_every_cut_is_healed() {
    let dir = tempfile::tempdir().unwrap();
    let spawner = Spawner::new().unwrap();
    let namespaces = Namespaces::start(Path::new(SUBJECT)).await.unwrap();
    let mut a = Member::start(&namespaces, &spawner, "a", &dir).await;
    let mut b = Member::start(&namespaces, &spawner, "b", &dir).await;
    assert_ne!(a.home.address, b.home.address);
    let own = std::fs::read_link("/proc/self/ns/net").unwrap();
    for member in [&a, &b] {
        let theirs = format!("/proc/{}/ns/net", member.process.pid());
        assert_ne!(std::fs::read_link(theirs).unwrap(), own);
    }
    let to_b = format!("dial_at ab {}", b.at());
    let to_a = format!("dial_at ba {}", a.at());
    assert_eq!(a.ask(&to_b).await, "ok");
    assert_eq!(a.ask("echo ab hello").await, "hello");
    assert_eq!(b.ask(&to_a).await, "ok");
    assert_eq!(b.ask("echo ba hello").await, "hello");

    let links = shapes::one_way(&["a"], &["b"]);
    namespaces.cut(&links).await.unwrap();
    namespaces.cut(&links).await.unwrap();
    assert_eq!(a.ask("send ab ping").await, "ok");
    assert_eq!(b.ask("send ba pong").await, "ok");
    // b→a is open, whichever member dialled.
    a.wait_received("9").await;
    assert_eq!(b.ask("tell news").await, "ok");
    assert_eq!(a.ask("wait ab 15000").await, "news");
    assert_eq!(b.ask("wait ba 300").await, "silence");
    assert_eq!(b.ask("received").await, "5");
    namespaces.heal(&links).await.unwrap();
    // One cut remains, so even a handshake fails.
    assert_eq!(a.ask(&to_b.replace("ab", "new")).await, "error TimedOut");
    assert_eq!(b.ask("received").await, "5");
    namespaces.heal(&links).await.unwrap();
    // TCP retransmits the dropped data.
    b.wait_received("9").await;
    assert_eq!(a.ask("wait ab 15000").await, "ping");
    assert_eq!(b.ask("wait ba 15000").await, "pong");

    let unknown = namespaces.cut(&shapes::one_way(&["a"], &["b", "x"])).await;
    assert!(matches!(unknown, Err(NetnsError::Refused(why)) if why.contains('x')));
    assert_eq!(a.ask("echo ab whole").await, "whole", "half a cut is left");
    let helper = a.home.namespace.clone();
    assert!(helper.exists());
    drop(namespaces);
    assert!(!helper.exists(), "the helper is still there");
}

#[test]
fn namespace_helper_exits_when_its_input_closes() {
    let mut helper = Command::new(SUBJECT)
        .args(["__netns", &std::process::id().to_string()])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .unwrap();
    let mut pipe = helper.stdin.take().unwrap();
    pipe.write_all(b"nonsense\n").unwrap();
    let mut printed = std::io::BufReader::new(helper.stdout.take().unwrap()).lines();
    assert!(printed.next().unwrap().unwrap().contains("Ok"));
    let response = printed.next().unwrap().unwrap();
    assert!(response.contains("malformed request"), "{response}");
    drop(pipe);
    assert!(helper.wait().unwrap().success());
}

#[tokio::test]
#[ignore = "needs root and ip(8)"]
async fn connection_survives_repeated_cuts_and_heals() {
    let dir = tempfile::tempdir().unwrap();
    let spawner = Spawner::new().unwrap();
    let namespaces = Namespaces::start(Path::new(SUBJECT)).await.unwrap();
    let mut a = Member::start(&namespaces, &spawner, "a", &dir).await;
    let b = Member::start(&namespaces, &spawner, "b", &dir).await;
    assert_eq!(a.ask(&format!("dial_at ab {}", b.at())).await, "ok");
    for round in 0..50 {
        let links = match round % 3 {
            0 => shapes::one_way(&["a"], &["b"]),
            1 => shapes::one_way(&["b"], &["a"]),
            _ => shapes::between(&["a"], &["b"]),
        };
        assert_eq!(a.ask("send ab x").await, "ok");
        namespaces.cut(&links).await.unwrap();
        namespaces
            .cut(&BTreeSet::from([Link::new("b", "a")]))
            .await
            .unwrap();
        namespaces.heal_all().await.unwrap();
        assert_eq!(a.ask("wait ab 15000").await, "x", "round {round}");
    }
}

#[tokio::test]
#[ignore = "needs root and ip(8)"]
async fn the_probe_succeeds_as_root() {
    assert_eq!(probe(Path::new(SUBJECT)).await, Ok(()));
}

#[tokio::test]
async fn probe_names_the_missing_prerequisite() {
    let reason = probe(Path::new("/nonexistent")).await.unwrap_err();
    let expected = if nix::unistd::geteuid().is_root() {
        "/nonexistent"
    } else {
        "network namespaces need root"
    };
    assert!(reason.contains(expected), "{reason}");
}
