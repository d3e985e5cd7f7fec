//! One etcd member with its data directory on a FUSE disk.

use std::fs;
use std::io::{self, Read, Write};
use std::net::{Ipv4Addr, TcpStream};
use std::os::unix::fs::MetadataExt;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use failpoints::disk::{Disk, DiskServer, Options, Survival};
use failpoints::fixture::{MemberConfig, etcd};
use failpoints::process::{Process, SpawnSpec, Spawner};
use tempfile::TempDir;

const SUBJECT: &str = env!("CARGO_BIN_EXE_failpoints-subject");

/// How long etcd may take to serve again.
const PATIENCE: Duration = Duration::from_secs(60);

fn base64(text: &str) -> String {
    const DIGITS: &[u8] = b"ABCDEFGHIJKLMNOPQRSTUVWXYZabcdefghijklmnopqrstuvwxyz0123456789+/";
    let digits = |chunk: &[u8]| -> String {
        let mut bytes = [0; 3];
        bytes[..chunk.len()].copy_from_slice(chunk);
        let bits = u32::from_be_bytes([0, bytes[0], bytes[1], bytes[2]]);
        let digit = |at: u32| DIGITS[(bits >> (18 - 6 * at) & 63) as usize] as char;
        (0..4)
            .map(|at| {
                if at as usize <= chunk.len() {
                    digit(at)
                } else {
                    '='
                }
            })
            .collect()
    };
    text.as_bytes().chunks(3).map(digits).collect()
}

/// Sends one request through etcd's JSON gateway.
fn post(port: u16, path: &str, body: &str) -> io::Result<String> {
    let mut stream = TcpStream::connect((Ipv4Addr::LOCALHOST, port))?;
    stream.set_read_timeout(Some(Duration::from_secs(10)))?;
    let head = format!(
        "POST {path} HTTP/1.1\r\nHost: etcd\r\nConnection: close\r\nContent-Length: {}\r\n\r\n",
        body.len()
    );
    stream.write_all(format!("{head}{body}").as_bytes())?;
    let mut response = String::new();
    stream.read_to_string(&mut response)?;
    if response.starts_with("HTTP/1.1 200") {
        Ok(response)
    } else {
        Err(io::Error::other(response))
    }
}

fn put(port: u16, key: &str, value: &str) -> io::Result<()> {
    let (key, value) = (base64(key), base64(value));
    let body = format!(r#"{{"key":"{key}","value":"{value}"}}"#);
    post(port, "/v3/kv/put", &body).map(|_| ())
}

fn holds(port: u16, key: &str, value: &str) -> io::Result<bool> {
    let body = format!(r#"{{"key":"{}"}}"#, base64(key));
    let response = post(port, "/v3/kv/range", &body)?;
    Ok(response.contains(&format!(r#""value":"{}""#, base64(value))))
}

struct Bench {
    dir: TempDir,
    server: DiskServer,
    disk: Disk,
    spawner: Spawner,
    member: MemberConfig,
}

impl Bench {
    async fn start(options: Options) -> Self {
        assert_eq!(fs::metadata("/proc/self").unwrap().uid(), 0, "needs root");
        let dir = tempfile::tempdir().unwrap();
        let data = dir.path().join("data");
        fs::create_dir(&data).unwrap();
        let server = DiskServer::start(Path::new(SUBJECT)).await.unwrap();
        let disk = server.mount("m1", &data, &data, options).await.unwrap();
        Self {
            dir,
            server,
            disk,
            spawner: Spawner::new().unwrap(),
            member: MemberConfig::new("m1"),
        }
    }

    /// Starts etcd, on the disk or on an ordinary directory, and waits until it serves.
    async fn etcd(&self, data: &Path, on_disk: bool) -> Process {
        self.etcd_with(data, on_disk, &[]).await
    }

    /// Leaves a snapshot in `data`. Without one, a restart can crash (docs/findings/restart-compacts-early.md).
    async fn save_snapshot(&self, data: &Path) {
        let process = self.etcd_with(data, true, &["--snapshot-count=1"]).await;
        // The member saves a snapshot before it applies the next entry.
        for _ in 0..3 {
            put(self.member.client.port(), "ready", "yes").unwrap();
        }
        process.terminate().unwrap();
        process.exit().await;
        self.disk.heal().await.unwrap();
    }

    async fn etcd_with(&self, data: &Path, on_disk: bool, more_flags: &[&str]) -> Process {
        let log = self.dir.path().join("log");
        let mut spec = SpawnSpec::new(SUBJECT, etcd(), &log);
        let mut flags = self.member.flags(data);
        flags.extend(["--heartbeat-interval=20", "--election-timeout=200"].map(String::from));
        flags.extend(more_flags.iter().map(|flag| (*flag).to_owned()));
        spec.args = flags.into_iter().map(Into::into).collect();
        if on_disk {
            spec.namespaces = vec![self.server.namespace()];
        }
        let process = self.spawner.spawn(spec).await.unwrap();
        let start = Instant::now();
        while put(self.member.client.port(), "ready", "yes").is_err() {
            let log = || fs::read_to_string(&log).unwrap();
            assert!(process.is_running(), "etcd ended: {}", log());
            assert!(start.elapsed() < PATIENCE, "etcd does not serve: {}", log());
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        process
    }
}

/// Starts writers that put keys until told to stop or until a put fails. Each returns its number of acknowledged puts.
fn write(port: u16, round: usize, stop: &Arc<AtomicBool>) -> Vec<thread::JoinHandle<usize>> {
    (0..4)
        .map(|writer| {
            let stop = Arc::clone(stop);
            thread::spawn(move || {
                let mut count = 0;
                while !stop.load(Ordering::Relaxed) {
                    let value = format!("value {round} {writer} {count}");
                    if put(port, &format!("{round}/{writer}/{count}"), &value).is_err() {
                        break;
                    }
                    count += 1;
                }
                count
            })
        })
        .collect()
}

/// Waits until each writer has six acknowledged puts, which is the case once its seventh is visible.
async fn wait_for_writers(port: u16, round: usize) {
    let start = Instant::now();
    for writer in 0..4 {
        let key = format!("{round}/{writer}/6");
        while !holds(port, &key, &format!("value {round} {writer} 6")).unwrap_or(false) {
            assert!(start.elapsed() < PATIENCE, "{key} was not written");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }
}

/// Whether a single member of this etcd release acknowledges a write before it is in the WAL, so that each writer's
/// last write may be lost: before 3.4.21, and 3.5.0 to 3.5.4 (<https://github.com/etcd-io/etcd/issues/14370>).
fn acknowledges_too_early() -> bool {
    let printed = std::process::Command::new(etcd()).arg("--version").output();
    let printed = String::from_utf8(printed.unwrap().stdout).unwrap();
    let version = printed
        .split_whitespace()
        .nth(2)
        .expect("etcd Version: 3.5.1");
    let numbers: Vec<u32> = version
        .split('.')
        .map(|part| part.parse().unwrap())
        .collect();
    match numbers[..] {
        [3, 4, patch] => patch < 21,
        [3, 5, patch] => patch < 5,
        _ => false,
    }
}

async fn lose_five_times(options: Options, survival: impl Fn(u64) -> Survival) {
    let bench = Bench::start(options).await;
    let data = bench.disk.backing().to_owned();
    let port = bench.member.client.port();
    let mut acknowledged: Vec<Vec<usize>> = Vec::new();
    let at_risk = usize::from(acknowledges_too_early());
    bench.save_snapshot(&data).await;
    for round in 0..5 {
        let process = bench.etcd(&data, true).await;
        for (round, writers) in acknowledged.iter().enumerate() {
            for (writer, &count) in writers.iter().enumerate() {
                // Only the most recent writes are at risk.
                for index in count.saturating_sub(20)..count.saturating_sub(at_risk) {
                    let (key, value) = (
                        format!("{round}/{writer}/{index}"),
                        format!("value {round} {writer} {index}"),
                    );
                    assert!(holds(port, &key, &value).unwrap(), "{key} is lost");
                }
            }
        }
        let stop = Arc::new(AtomicBool::new(false));
        let writers = write(port, round, &stop);
        tokio::time::sleep(Duration::from_millis(400)).await;
        wait_for_writers(port, round).await;
        bench.disk.freeze().await.unwrap();
        process.kill().unwrap();
        let seed = round as u64;
        let lost = bench.disk.power_loss(survival(seed), seed).await.unwrap();
        process.exit().await;
        stop.store(true, Ordering::Relaxed);
        let counts: Vec<usize> = writers.into_iter().map(|it| it.join().unwrap()).collect();
        assert!(counts.iter().sum::<usize>() > 20, "{counts:?}");
        println!(
            "round {round}: {counts:?} acknowledged; writes: {} lost, {} torn, {} kept",
            lost.writes_lost, lost.writes_torn, lost.writes_kept
        );
        acknowledged.push(counts);
    }
    bench.etcd(&data, true).await;
    bench.disk.heal().await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs ETCD, root and FUSE"]
async fn acknowledged_writes_survive_power_losses() {
    lose_five_times(Options::default(), |_| Survival::SyncedOnly).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs ETCD, root and FUSE"]
async fn acknowledged_writes_survive_torn_and_reordered_writes() {
    lose_five_times(Options::default(), |seed| match seed % 2 {
        0 => Survival::Torn,
        _ => Survival::Subset,
    })
    .await;
}

/// Prints the overhead of the mount: runs the same writers with and without it.
#[tokio::test(flavor = "multi_thread")]
#[ignore = "needs ETCD, root and FUSE"]
async fn throughput_on_the_mount_is_acceptable() {
    let bench = Bench::start(Options::default()).await;
    let plain = bench.dir.path().join("plain");
    let mut rates = Vec::new();
    for (data, on_disk) in [
        (plain.as_path(), false),
        (bench.disk.backing(), true),
        (plain.as_path(), false),
        (bench.disk.backing(), true),
    ] {
        let process = bench.etcd(data, on_disk).await;
        let stop = Arc::new(AtomicBool::new(false));
        let start = Instant::now();
        let writers = write(bench.member.client.port(), rates.len(), &stop);
        tokio::time::sleep(Duration::from_secs(2)).await;
        stop.store(true, Ordering::Relaxed);
        let count: usize = writers.into_iter().map(|it| it.join().unwrap()).sum();
        rates.push(count as f64 / start.elapsed().as_secs_f64());
        drop(process);
    }
    let ratio = (rates[1] + rates[3]) / (rates[0] + rates[2]);
    println!("writes/s, plain and on the mount, twice: {rates:.0?}; ratio {ratio:.2}");
    assert!(ratio > 0.05, "{rates:?}");
}
