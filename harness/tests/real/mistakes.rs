//! What `gauntlet test` says of programs that make one mistake each, and of those that take care instead.

use std::time::{Duration, Instant};

use api::pb::etcdserverpb::kv_client::KvClient;
use api::pb::etcdserverpb::lease_client::LeaseClient;
use api::pb::etcdserverpb::watch_client::WatchClient;
use api::pb::etcdserverpb::watch_request::RequestUnion;
use api::pb::etcdserverpb::{
    LeaseGrantRequest, PutRequest, PutResponse, RangeRequest, WatchCreateRequest, WatchRequest,
};
use tokio_stream::StreamExt as _;
use tonic::Status;
use tonic::transport::Channel;

use crate::support::Gauntlet;

/// Which program the command below is, and whether it makes its mistake.
const PROGRAM: &str = "GAUNTLET_TEST_PROGRAM";
const MISTAKE: &str = "GAUNTLET_TEST_MISTAKE";

/// A program ends once it has met what its mistake needs, and a little later in any case.
const LIMIT: Duration = Duration::from_secs(8);
const ANSWER_LIMIT: Duration = Duration::from_secs(1);

/// All members end, and then there is quiet, in which leases end, too.
const OUTAGE: &str = r#"
name = "outage"
title = "All members are killed and started again"
[cluster]
members = 3
[traffic]
time = "2 s"
[[step]]
do = "kill"
after = "500 ms"
target = "all"
[[step]]
do = "restart"
after = "100 ms"
target = "all"
[[step]]
do = "sleep"
after = "6 s"
"#;

/// A member is cut off from the others, and answers local reads all the same.
const BEHIND: &str = r#"
name = "behind"
title = "A member falls behind"
[cluster]
members = 3
peer_proxies = true
[traffic]
time = "2 s"
[[step]]
do = "cut"
after = "300 ms"
target = "follower"
as = "behind"
[[step]]
do = "sleep"
after = "4 s"
[[step]]
do = "heal_network"
target = "behind"
"#;

#[test]
#[ignore = "gauntlet test runs it"]
fn program() {
    let program = std::env::var(PROGRAM).unwrap();
    let endpoints = std::env::var("ETCD_ENDPOINTS").unwrap();
    let mistake = std::env::var(MISTAKE).is_ok();
    let members = Members(endpoints.split(',').map(str::to_owned).collect());
    let runtime = tokio::runtime::Runtime::new().unwrap();
    let met = runtime.block_on(async {
        let program = async {
            match program.as_str() {
                "sends-again" => members.sends_again(mistake).await,
                "watches-late" => members.watches_late(mistake).await,
                "keeps-old-lease" => members.uses_lease(mistake).await,
                "trusts-old-read" => members.trusts_old_read(mistake).await,
                other => panic!("no program {other}"),
            }
        };
        tokio::time::timeout(LIMIT, program).await.is_ok()
    });
    println!("met: {met}");
}

struct Members(Vec<String>);

impl Members {
    async fn channel(&self, number: usize) -> Option<Channel> {
        let member = self.0[number % self.0.len()].clone();
        let endpoint = tonic::transport::Endpoint::new(member).unwrap();
        let endpoint = endpoint.timeout(ANSWER_LIMIT).connect_timeout(ANSWER_LIMIT);
        endpoint.connect().await.ok()
    }

    async fn put(&self, number: usize, put: &PutRequest) -> Result<PutResponse, Status> {
        let channel = self.channel(number).await;
        let channel = channel.ok_or_else(|| Status::unavailable("no connection"))?;
        let answer = KvClient::new(channel).put(put.clone()).await?;
        Ok(answer.into_inner())
    }

    /// Puts until a member takes it.
    async fn put_anywhere(&self, mut put: PutRequest) -> i64 {
        for number in 0.. {
            // Not the same request again.
            put.value = format!("{number} {:?}", Instant::now()).into_bytes();
            if let Ok(answer) = self.put(number, &put).await {
                return answer.header.unwrap().revision;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        unreachable!()
    }

    /// Sends a write again whose answer did not come, or another instead.
    async fn sends_again(&self, mistake: bool) {
        let writers = (0..8).map(async |writer: usize| {
            let mut open = None;
            for number in 0_u64.. {
                let put = |value: String| PutRequest {
                    key: format!("k{writer}").into_bytes(),
                    value: value.into_bytes(),
                    ..PutRequest::default()
                };
                // On one connection a write is nearly always under way.
                let Some(kv) = &mut open else {
                    open = self.channel(writer).await.map(KvClient::new);
                    continue;
                };
                let first = put(number.to_string());
                if kv.put(first.clone()).await.is_ok() {
                    continue;
                }
                for attempt in 0.. {
                    let next = match mistake {
                        true => first.clone(),
                        false => put(format!("{number} anew {attempt}")),
                    };
                    if self.put(writer, &next).await.is_ok() {
                        return;
                    }
                    tokio::time::sleep(Duration::from_millis(10)).await;
                }
            }
        });
        futures_util::future::join_all(writers).await;
    }

    /// Watches on after a break: from then on, or from where it was.
    async fn watches_late(&self, mistake: bool) {
        let put = PutRequest {
            key: b"watched".to_vec(),
            ..PutRequest::default()
        };
        let mut seen = self.put_anywhere(put.clone()).await;
        let mut broke = false;
        for number in 0.. {
            let Some(channel) = self.channel(number).await else {
                tokio::time::sleep(Duration::from_millis(10)).await;
                continue;
            };
            let from = match mistake {
                true if broke => 0,
                _ => seen + 1,
            };
            let create = WatchCreateRequest {
                key: put.key.clone(),
                start_revision: from,
                ..WatchCreateRequest::default()
            };
            let request = WatchRequest {
                request_union: Some(RequestUnion::CreateRequest(create)),
            };
            let requests = tokio_stream::once(request).chain(tokio_stream::pending());
            let Ok(answers) = WatchClient::new(channel).watch(requests).await else {
                continue;
            };
            let mut answers = answers.into_inner();
            let mut created = false;
            while let Some(Ok(answer)) = answers.next().await {
                if broke {
                    return;
                }
                created = true;
                let newest = answer.events.iter().filter_map(|event| event.kv.as_ref());
                seen = newest.map(|kv| kv.mod_revision).fold(seen, i64::max);
            }
            if created {
                broke = true;
                // Somebody writes before it goes on.
                self.put_anywhere(put.clone()).await;
            }
        }
    }

    /// Writes with a lease that nobody keeps until it is refused, or with a new one each time.
    async fn uses_lease(&self, mistake: bool) {
        let mut lease = None;
        for number in 0.. {
            tokio::time::sleep(Duration::from_millis(200)).await;
            if lease.is_none() || !mistake {
                let Some(channel) = self.channel(number).await else {
                    continue;
                };
                let ttl = if mistake { 1 } else { 60 };
                let grant = LeaseGrantRequest { ttl, id: 0 };
                let granted = LeaseClient::new(channel).lease_grant(grant).await;
                lease = granted.ok().map(|lease| lease.into_inner().id);
            }
            let put = PutRequest {
                key: b"leased".to_vec(),
                value: number.to_string().into_bytes(),
                lease: lease.unwrap_or(0),
                ..PutRequest::default()
            };
            let answer = self.put(number, &put).await;
            if answer.is_err_and(|status| status.message().contains("lease not found")) {
                return;
            }
        }
    }

    /// Writes what follows from an old read, or reads again first.
    async fn trusts_old_read(&self, mistake: bool) {
        let key = b"counter".to_vec();
        let put = |value: usize| PutRequest {
            key: key.clone(),
            value: value.to_string().into_bytes(),
            ..PutRequest::default()
        };
        let mut channels = Vec::new();
        for number in 0..self.0.len() {
            channels.extend(self.channel(number).await.map(KvClient::new));
        }
        for number in 0.. {
            let Ok(written) = self.put(number, &put(number)).await else {
                continue;
            };
            let revision = written.header.unwrap().revision;
            for kv in &mut channels {
                let read = |serializable| RangeRequest {
                    key: key.clone(),
                    serializable,
                    ..RangeRequest::default()
                };
                let Ok(answer) = kv.range(read(true)).await else {
                    continue;
                };
                let is_old = answer.into_inner().header.unwrap().revision < revision;
                if !is_old {
                    continue;
                }
                if !mistake && kv.range(read(false)).await.is_err() {
                    return;
                }
                let next = put(1_000_000 + number);
                if self.put(number, &next).await.is_ok() {
                    return;
                }
            }
        }
    }
}

/// Runs a program under these faults, as it makes its mistake and as it does not.
fn is_observed(program: &str, faults: &str, observation: &str) {
    let gauntlet = Gauntlet::new();
    let file = gauntlet.out.path().join("faults.toml");
    std::fs::write(&file, faults).unwrap();
    let file = file.to_str().unwrap();
    let own = std::env::current_exe().unwrap();
    let own = own.to_str().unwrap();
    for mistake in [true, false] {
        let began = Instant::now();
        let program = format!("{PROGRAM}={program}");
        let mistaken = format!("{MISTAKE}=1");
        let env = ["env", &program]
            .into_iter()
            .chain(mistake.then_some(&*mistaken));
        let command = env.chain([
            own,
            "--ignored",
            "--exact",
            "--nocapture",
            "mistakes::program",
        ]);
        let args = ["test", file, "--strict", "--"].into_iter().chain(command);
        let output = gauntlet.call(&args.collect::<Vec<_>>());
        let printed = String::from_utf8_lossy(&output.stdout).into_owned();
        println!(
            "{program} {mistake}: {:?} after {:?}",
            output.status.code(),
            began.elapsed()
        );
        assert_eq!(printed.contains(observation), mistake, "{printed}");
        assert_eq!(
            output.status.code(),
            Some(if mistake { 6 } else { 0 }),
            "{printed}"
        );
    }
}

#[test]
fn a_write_that_is_sent_again_is_observed() {
    is_observed("sends-again", OUTAGE, "was sent again");
}

#[test]
fn a_watch_that_goes_on_too_late_is_observed() {
    is_observed("watches-late", OUTAGE, "it missed the write of watched");
}

#[test]
fn a_lease_that_is_used_after_its_end_is_observed() {
    is_observed("keeps-old-lease", OUTAGE, "used a lease that had expired");
}

#[test]
fn a_write_after_an_old_read_is_observed() {
    is_observed("trusts-old-read", BEHIND, "had no condition");
}
