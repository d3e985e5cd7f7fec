//! Measures how much write throughput recording costs the clients of `gauntlet test`, for gRPC and for the JSON gateway.
//!
//! One cluster serves two groups of 16 clients per protocol. One group connects before the tap is attached, so the
//! proxies only forward its traffic. The groups take turns, so that other load on the machine affects both alike.
//!
//! `cargo bench -p gauntlet --bench recorder`; etcd is installed on first use. `GAUNTLET_BENCH_ROUNDS` sets the number
//! of turns per group. Build without `CARGO_INCREMENTAL`, which prevents most inlining.

mod statistics;

use std::time::{Duration, Instant};

use anyhow::{Context as _, ensure};
use api::pb::etcdserverpb::PutRequest;
use api::pb::etcdserverpb::kv_client::KvClient;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use runner::campaign::{Cell, resolve};
use runner::run::progress::Progress;
use runner::run::record;
use runner::system::runtime;
use runner::tap::Tap;
use runner::workload::admin::Admin;
use runner::workload::setup::set_up;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;
use tonic::transport::Channel;

const CLIENTS: usize = 16;
const TURN: Duration = Duration::from_millis(500);
const DEFAULT_ROUNDS: usize = 180;
const VALUE_BYTES: usize = 64;
const COST_MAX: f64 = 0.1;

#[derive(Clone, Copy, Debug)]
enum Protocol {
    Grpc,
    Gateway,
}

enum Client {
    Grpc(KvClient<Channel>),
    Gateway(TcpStream),
}

fn main() -> anyhow::Result<()> {
    let rounds = match std::env::var("GAUNTLET_BENCH_ROUNDS") {
        Ok(rounds) => rounds
            .parse()
            .context("GAUNTLET_BENCH_ROUNDS is not a number")?,
        Err(_) if std::env::args().any(|word| word == "--bench") => DEFAULT_ROUNDS,
        // `cargo test` also runs this program.
        Err(_) => return Ok(()),
    };
    ensure!(rounds >= 2, "GAUNTLET_BENCH_ROUNDS must be at least 2");
    let out = tempfile::tempdir()?;
    let (scenario, subject) = (scenarios::find("steady")?, resolve("etcd@3.7.4", &[])?);
    let mut run = Cell::new(&scenario, &subject, 1, out.path()).prepare()?;
    run.plan.cluster.client_proxies = true;
    run.options.launcher = env!("CARGO_BIN_EXE_gauntlet").into();
    let clients = tokio::runtime::Runtime::new()?;
    let phases = async |admin: &Admin| {
        set_up(admin, &run.plan).await?;
        compare(admin, clients.handle(), rounds).await
    };
    // As in `gauntlet test`, the proxies and the tap share one thread.
    runtime(1)?.block_on(record(
        &run.plan,
        &run.options,
        &Progress::new("", true),
        phases,
    ))?;
    Ok(())
}

async fn compare(
    admin: &Admin,
    clients: &tokio::runtime::Handle,
    rounds: usize,
) -> anyhow::Result<()> {
    let mut addresses = Vec::new();
    for member in admin.cluster().roster().names().await {
        addresses.push(
            admin
                .cluster()
                .roster()
                .client_endpoint(&member)
                .await?
                .address,
        );
    }
    let connect = async |protocol| clients.spawn(connect(protocol, addresses.clone())).await?;
    let forwarded = [
        connect(Protocol::Grpc).await?,
        connect(Protocol::Gateway).await?,
    ];
    let tap = Tap::new(admin.recorder().clone(), false);
    let _attachment = tap.attach(admin).await;

    let mut highest_cost = 0.0;
    for (protocol, forwarded) in [Protocol::Grpc, Protocol::Gateway]
        .into_iter()
        .zip(forwarded)
    {
        let mut groups = [forwarded, connect(protocol).await?];
        let (mut writes, before) = (vec![[0; 2]; rounds], admin.recorder().operations());
        for (round, writes) in writes.iter_mut().enumerate() {
            for group in [round % 2, 1 - round % 2] {
                let turns = std::mem::take(&mut groups[group]).into_iter().enumerate();
                for turn in Vec::from_iter(
                    turns.map(|(number, client)| clients.spawn(client.write(number))),
                ) {
                    let (client, count) = turn.await??;
                    groups[group].push(client);
                    writes[group] += count;
                }
            }
        }
        let [forwarded, recorded] =
            [0, 1].map(|group| writes.iter().map(|round| round[group]).sum::<u64>());
        let operations = admin.recorder().operations() - before;
        ensure!(
            operations == recorded,
            "the history has {operations} of {recorded} writes"
        );
        let pairs = Vec::from_iter(writes.iter().map(|pair| pair.map(|count| count as f64)));
        let (cost, standard_error) = statistics::relative_cost(&pairs);
        println!(
            "{protocol:?}: {forwarded} writes forwarded, {recorded} recorded: recording costs {:.1} % \
             (standard error {:.1} %)",
            100.0 * cost,
            100.0 * standard_error
        );
        highest_cost = cost.max(highest_cost);
    }
    ensure!(highest_cost <= COST_MAX, "recording costs more than 10 %");
    Ok(())
}

async fn connect(protocol: Protocol, addresses: Vec<String>) -> anyhow::Result<Vec<Client>> {
    let mut clients = Vec::new();
    for address in addresses.iter().cycle().take(CLIENTS) {
        let mut client = match protocol {
            Protocol::Grpc => Client::Grpc(KvClient::connect(format!("http://{address}")).await?),
            Protocol::Gateway => Client::Gateway(TcpStream::connect(address).await?),
        };
        // A response shows that the proxy has accepted the connection.
        client.put("ready".into(), String::new()).await?;
        clients.push(client);
    }
    Ok(clients)
}

impl Client {
    /// Writes for one turn, and returns the number of writes.
    async fn write(mut self, number: usize) -> anyhow::Result<(Self, u64)> {
        let (start, mut count) = (Instant::now(), 0);
        while start.elapsed() < TURN {
            self.put(format!("k{number}"), format!("{count:0VALUE_BYTES$}"))
                .await?;
            count += 1;
        }
        Ok((self, count))
    }

    async fn put(&mut self, key: String, value: String) -> anyhow::Result<()> {
        let stream = match self {
            Self::Grpc(kv) => {
                kv.put(PutRequest {
                    key: key.into(),
                    value: value.into(),
                    ..Default::default()
                })
                .await?;
                return Ok(());
            }
            Self::Gateway(stream) => stream,
        };
        let body = format!(
            r#"{{"key":"{}","value":"{}"}}"#,
            STANDARD.encode(key),
            STANDARD.encode(value)
        );
        let head = format!(
            "POST /v3/kv/put HTTP/1.1\r\nHost: localhost\r\nContent-Length: {}",
            body.len()
        );
        stream
            .write_all(format!("{head}\r\n\r\n{body}").as_bytes())
            .await?;
        // The body is `{"header":{…}}`, and is not chunked.
        let mut response = Vec::with_capacity(1024);
        while !response.trim_ascii_end().ends_with(b"}") {
            ensure!(
                stream.read_buf(&mut response).await? > 0,
                "the gateway closed the connection"
            );
        }
        ensure!(
            response.starts_with(b"HTTP/1.1 200"),
            "{}",
            String::from_utf8_lossy(&response)
        );
        Ok(())
    }
}
