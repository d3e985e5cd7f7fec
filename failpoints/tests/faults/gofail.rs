//! Enables and disables failpoints in a process that implements gofail's protocol.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::time::{Duration, Instant};

use failpoints::gofail::{self, Gofail, GofailError, Terms};
use failpoints::ports::{self, PortLease};
use failpoints::process::{ExitStatus, Process, SpawnSpec, Spawner};
use tokio::io::{AsyncBufReadExt as _, AsyncWriteExt as _, BufReader};
use tokio::net::TcpStream;
use tokio::time::{sleep, timeout};

use crate::traced::{threads, until};

const SUBJECT: &str = env!("CARGO_BIN_EXE_failpoints-gofail-subject");
const LIMIT: Duration = Duration::from_secs(30);
const SAVE: &str = "raftBeforeSave";

struct Subject {
    dir: tempfile::TempDir,
    http: PortLease,
    work: PortLease,
    process: Option<Process>,
}

impl Subject {
    async fn start() -> Self {
        let mut subject = Self {
            dir: tempfile::tempdir().unwrap(),
            http: ports::lease().unwrap(),
            work: ports::lease().unwrap(),
            process: None,
        };
        subject.restart().await;
        subject
    }

    fn address(&self) -> SocketAddr {
        (Ipv4Addr::LOCALHOST, self.http.port()).into()
    }

    fn gofail(&self) -> Gofail {
        Gofail::new(self.address())
    }

    async fn restart(&mut self) {
        let log: &Path = self.dir.path();
        let mut spec = SpawnSpec::new(SUBJECT, SUBJECT, log.join("log"));
        spec.args = vec![self.work.port().to_string().into()];
        spec.envs = vec![gofail::endpoint(self.address())];
        self.process = None;
        self.process = Some(Spawner::new().unwrap().spawn(spec).await.unwrap());
        let ready = async {
            while self.gofail().list().await.is_err() || self.reach("none").await.is_none() {
                sleep(Duration::from_millis(5)).await;
            }
        };
        timeout(LIMIT, ready).await.expect("it serves");
    }

    /// Makes the process reach a failpoint. Returns the value and the time taken, or `None` if the process died.
    async fn reach(&self, point: &str) -> Option<(String, Duration)> {
        let start = Instant::now();
        let exchange = async {
            let work = (Ipv4Addr::LOCALHOST, self.work.port());
            let mut stream = TcpStream::connect(work).await.ok()?;
            stream
                .write_all(format!("{point}\n").as_bytes())
                .await
                .ok()?;
            let mut line = String::new();
            BufReader::new(stream).read_line(&mut line).await.ok()?;
            line.strip_suffix('\n').map(str::to_owned)
        };
        let printed = timeout(LIMIT, exchange)
            .await
            .expect("an answer or an end")?;
        Some((printed, start.elapsed()))
    }

    async fn returned(&self, point: &str) -> String {
        self.reach(point).await.expect("it lives").0
    }
}

fn terms(text: &str) -> Terms {
    text.parse().unwrap()
}

#[tokio::test]
async fn points_are_listed_set_counted_and_cleared() {
    let subject = Subject::start().await;
    let gofail = subject.gofail();
    let listed = gofail.list().await.unwrap();
    assert_eq!(listed.len(), 3);
    assert!(listed.iter().all(|point| point.terms.is_none()));
    for name in listed.iter().map(|point| point.name.as_str()) {
        assert_eq!(gofail.count(name).await.unwrap(), None);
        gofail.set(name, &terms("2*return(7)")).await.unwrap();
        assert_eq!(subject.returned(name).await, "7");
        assert_eq!(gofail.count(name).await.unwrap(), Some(1));
        assert_eq!(subject.returned(name).await, "7");
        assert_eq!(subject.returned(name).await, "-", "twice only");
        let listed = gofail.list().await.unwrap();
        let point = listed.iter().find(|point| point.name == name).unwrap();
        assert_eq!(point.terms.as_deref(), Some("2*return(7)"));
        assert!(gofail.clear(name).await.unwrap());
        assert!(!gofail.clear(name).await.unwrap(), "it was off already");
    }
}

#[tokio::test]
async fn sleep_delays_only_its_own_failpoint() {
    let subject = Subject::start().await;
    let gofail = subject.gofail();
    gofail.set(SAVE, &terms("sleep(300)")).await.unwrap();
    let (_, held) = subject.reach(SAVE).await.unwrap();
    assert!(held >= Duration::from_millis(300), "{held:?}");
    gofail
        .set("walBeforeSync", &terms("return(1)"))
        .await
        .unwrap();
    assert_eq!(subject.returned("walBeforeSync").await, "1");
    assert!(gofail.clear(SAVE).await.unwrap());
    assert_eq!(subject.returned("walBeforeSync").await, "1", "it stays");
}

#[tokio::test]
async fn panic_exits_the_process_and_is_not_set_after_a_restart() {
    let mut subject = Subject::start().await;
    let panic = terms("1*off->panic");
    subject.gofail().set(SAVE, &panic).await.unwrap();
    assert_eq!(
        subject.returned(SAVE).await,
        "-",
        "the first time it is off"
    );
    assert_eq!(subject.reach(SAVE).await, None);
    let process = subject.process.take().unwrap();
    let status = timeout(LIMIT, process.exit()).await.unwrap();
    assert_eq!(status, ExitStatus::Code(2), "as Go ends");
    subject.restart().await;
    assert_eq!(subject.returned(SAVE).await, "-");
}

#[tokio::test]
async fn request_to_a_paused_process_completes_after_it_resumes() {
    let subject = Subject::start().await;
    let gofail = subject.gofail();
    gofail.set(SAVE, &terms("return(1)")).await.unwrap();
    let process = subject.process.as_ref().unwrap().handle();
    process.pause().unwrap();
    until("all threads stop", || {
        threads(process.pid())
            .iter()
            .all(|(state, _)| *state == 'T')
    })
    .await;
    let clearing = tokio::spawn(async move { gofail.clear(SAVE).await });
    sleep(Duration::from_millis(200)).await;
    assert!(!clearing.is_finished());
    process.resume().unwrap();
    assert!(timeout(LIMIT, clearing).await.unwrap().unwrap().unwrap());
    assert_eq!(subject.returned(SAVE).await, "-");
}

#[tokio::test]
async fn errors_say_what_to_do() {
    let mut subject = Subject::start().await;
    let gofail = subject.gofail();
    let error = gofail
        .set("raftBeforeSafe", &terms("panic"))
        .await
        .unwrap_err();
    let GofailError::NoSuchPoint { nearest, .. } = &error else {
        panic!("{error}");
    };
    assert_eq!(nearest[0], SAVE);
    for error in [
        gofail.clear("nix").await.unwrap_err(),
        gofail.count("nix").await.unwrap_err(),
    ] {
        assert!(matches!(error, GofailError::NoSuchPoint { .. }), "{error}");
    }

    for name in ["a b", "a=b", "failpoints", "a\r\nb", "µ"] {
        let error = gofail.set(name, &terms("panic")).await.unwrap_err();
        assert!(matches!(error, GofailError::BadName { .. }), "{error}");
    }

    subject.process = None;
    let error = gofail.list().await.unwrap_err().to_string();
    assert!(
        error.contains("GOFAIL_HTTP=") && error.contains("built with gofail"),
        "{error}"
    );
}

#[tokio::test]
async fn endless_http_response_is_cut_off() {
    let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await.unwrap();
    let gofail = Gofail::new(listener.local_addr().unwrap());
    let server = tokio::spawn(async move {
        let (mut stream, _) = listener.accept().await.unwrap();
        let mut sent = 0_u64;
        while stream.write_all(&[b'x'; 4096]).await.is_ok() {
            sent += 4096;
        }
        sent
    });
    let error = gofail.list().await.unwrap_err();
    assert!(error.to_string().contains("not complete HTTP"), "{error}");
    let sent = timeout(LIMIT, server).await.unwrap().unwrap();
    assert!(sent < 64 << 20, "{sent}");
}
