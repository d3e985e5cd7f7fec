//! `gauntlet test` blames a program for the harm that it suffers, and never blames etcd for what a program does.

use std::process::Command;
use std::time::Duration;

use api::pb::etcdserverpb::kv_client::KvClient;
use api::pb::etcdserverpb::watch_client::WatchClient;
use api::pb::etcdserverpb::watch_request::RequestUnion;
use api::pb::etcdserverpb::{PutRequest, WatchCreateRequest, WatchRequest, WatchResponse};
use tokio_stream::StreamExt as _;
use tonic::Streaming;
use tonic::transport::Endpoint;

use crate::support::{Gauntlet, text};

const GAUNTLET: &str = env!("CARGO_BIN_EXE_gauntlet");

/// Set if [`program`] should reopen its watch from the current revision.
const FROM_NOW: &str = "GAUNTLET_TEST_FROM_NOW";

/// Watches a key on m1, has m1 killed, writes the key, and reopens the watch on m2.
#[test]
#[ignore = "gauntlet test runs it"]
fn program() {
    let endpoints = std::env::var("ETCD_ENDPOINTS").unwrap();
    let members = Vec::from_iter(endpoints.split(',').map(str::to_owned));
    tokio::runtime::Runtime::new().unwrap().block_on(async {
        let next = put(&members[1]).await + 1;
        let mut first = watch(&members[0], next).await;
        let killed = Command::new(GAUNTLET)
            .args(["fault", "kill", "m1"])
            .status();
        assert!(killed.unwrap().success());
        while let Some(Ok(_)) = first.next().await {}
        put(&members[1]).await;
        let from_now = std::env::var(FROM_NOW).is_ok();
        watch(&members[1], if from_now { 0 } else { next }).await;
    });
}

/// Puts a new value until the member accepts one, and returns its revision.
async fn put(member: &str) -> i64 {
    let endpoint = Endpoint::new(member.to_owned()).unwrap();
    let mut kv = KvClient::new(endpoint.timeout(Duration::from_secs(1)).connect_lazy());
    loop {
        let value = format!("{:?}", std::time::Instant::now());
        let put = PutRequest {
            key: "config".into(),
            value: value.into(),
            ..Default::default()
        };
        match kv.put(put).await {
            Ok(response) => return response.into_inner().header.unwrap().revision,
            Err(_) => tokio::time::sleep(Duration::from_millis(50)).await,
        }
    }
}

async fn watch(member: &str, start_revision: i64) -> Streaming<WatchResponse> {
    let create = WatchCreateRequest {
        key: "config".into(),
        start_revision,
        ..Default::default()
    };
    let request = WatchRequest {
        request_union: Some(RequestUnion::CreateRequest(create)),
    };
    let requests = tokio_stream::once(request).chain(tokio_stream::pending());
    let mut client = WatchClient::connect(member.to_owned()).await.unwrap();
    let mut responses = client.watch(requests).await.unwrap().into_inner();
    assert!(responses.next().await.unwrap().unwrap().created);
    responses
}

#[test]
fn a_watch_that_is_reopened_from_now_fails_a_strict_test() {
    let gauntlet = Gauntlet::new();
    let own = std::env::current_exe().unwrap();
    let program = [
        own.to_str().unwrap(),
        "--ignored",
        "--exact",
        "mistakes::program",
    ];
    let args = [&["test", "steady", "--strict", "--"], &program[..]].concat();
    let output = gauntlet.command(&args).env(FROM_NOW, "1").output().unwrap();
    let printed = String::from_utf8_lossy(&output.stdout);
    assert_eq!(output.status.code(), Some(6), "{printed}");
    assert!(printed.contains("A watch of config missed"), "{printed}");
    let report = text(&gauntlet.out.path().join("runs/latest/report.html"));
    assert!(report.contains("never delivered</button>"));
}

/// Uses only the JSON gateway. It enables auth, sorts by value, and removes a member.
const OPERATOR: &str = r#"
set -eu
post() {
  curl --silent --fail --noproxy '*' --retry 30 --retry-delay 1 --retry-all-errors --output response \
    --header "Authorization: ${token:-}" --data "$2" "${ETCD_ENDPOINTS%%,*}/v3/$1"
  cat response
}
post auth/user/add '{"name":"root","password":"sesame-42"}'
post auth/role/add '{"name":"root"}'
post auth/user/grant '{"user":"root","role":"root"}'
post auth/enable '{}'
token=$(post auth/authenticate '{"name":"root","password":"sesame-42"}' | sed 's/.*"token":"\([^"]*\)".*/\1/')
for pair in YQ==:Mw== Yg==:MQ== Yw==:NA== ZA==:Mg==; do
  post kv/put "{\"key\":\"${pair%:*}\",\"value\":\"${pair#*:}\"}"
done
post kv/range '{"key":"YQ==","range_end":"ZQ==","sort_target":"VALUE"}'
id=$(post cluster/member/list '{}' | sed 's/.*"ID":"\([0-9]*\)", *"name":"m3".*/\1/')
post cluster/member/remove "{\"ID\":\"$id\"}" || true
"$1" fault pause m2
"$1" fault resume m2
post kv/put '{"key":"ZQ==","value":"NQ=="}'
"#;

#[test]
#[ignore = "needs etcd 3.7.4 and curl"]
fn a_gateway_client_may_enable_auth_and_remove_a_member() {
    let gauntlet = Gauntlet::new();
    let script = gauntlet.out.path().join("operator.sh");
    std::fs::write(script, OPERATOR).unwrap();
    let output = gauntlet.call(&[
        "test",
        "steady",
        "--store",
        "etcd@3.7.4",
        "--",
        "sh",
        "operator.sh",
        GAUNTLET,
    ]);
    let printed = String::from_utf8_lossy(&output.stdout);
    assert_eq!(output.status.code(), Some(0), "{printed}");
    let run = gauntlet.out.path().join("runs/latest");
    let verdict: serde_json::Value =
        serde_json::from_str(&text(&run.join("verdict.json"))).unwrap();
    for guarantee in ["linearizable", "durable", "permitted", "membership"] {
        let mut checks = verdict["checks"].as_array().unwrap().iter();
        let check = checks
            .find(|check| check["guarantee"] == guarantee)
            .unwrap();
        assert_eq!(check["verdict"], "holds", "{check}");
    }
    assert!(!text(&run.join("observations.jsonl")).contains("sesame-42"));
}
