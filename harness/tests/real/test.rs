//! Somebody else's command on a cluster that misbehaves.

use std::time::{Duration, Instant};

use api::pb::etcdserverpb::kv_client::KvClient;
use api::pb::etcdserverpb::{PutRequest, RangeRequest};

use crate::support::Gauntlet;

/// The command of the other test: it writes and reads for some seconds, whatever happens to members.
#[test]
#[ignore = "gauntlet test runs it"]
fn client() {
    let endpoints = std::env::var("ETCD_ENDPOINTS").unwrap();
    let runtime = tokio::runtime::Runtime::new().unwrap();
    runtime.block_on(async {
        let began = Instant::now();
        for number in 0.. {
            let mut endpoints = endpoints.split(',').cycle().skip(number);
            let endpoint = endpoints.next().unwrap().to_owned();
            if began.elapsed() > Duration::from_secs(2) {
                break;
            }
            let Ok(mut kv) = KvClient::connect(endpoint).await else {
                continue;
            };
            for value in 0..20 {
                let key = format!("k{}", value % 3).into_bytes();
                let put = PutRequest {
                    key: key.clone(),
                    value: format!("{number}.{value}").into_bytes(),
                    ..PutRequest::default()
                };
                let range = RangeRequest {
                    key,
                    ..RangeRequest::default()
                };
                if kv.put(put).await.is_err() || kv.range(range).await.is_err() {
                    break;
                }
            }
        }
    });
}

#[test]
fn how_a_command_ended_and_what_the_store_did_are_two_things() {
    let gauntlet = Gauntlet::new();
    let test = |command: &[&str]| {
        let args = [&["test", "--seed", "1", "--"], command].concat();
        let output = gauntlet.call(&args);
        let printed = String::from_utf8_lossy(&output.stdout).into_owned();
        (output.status.code(), printed)
    };
    let own = std::env::current_exe().unwrap();
    let client = [
        own.to_str().unwrap(),
        "--ignored",
        "--exact",
        "test::client",
    ];
    let (code, printed) = test(&client);
    assert_eq!(code, Some(0), "{printed}");
    assert!(printed.contains("passed in"), "{printed}");

    // The first run passes, and the second fails.
    let fails = "\"$@\" > /dev/null && mkdir first";
    let (code, printed) = test(&[&["sh", "-c", fails, "sh"], &client[..]].concat());
    assert_eq!(code, Some(6), "{printed}");

    // All requests come before the first fault.
    let output = gauntlet.call(&[&["test", "--after", "1h", "--"], &client[..]].concat());
    let printed = String::from_utf8_lossy(&output.stdout);
    assert_eq!(output.status.code(), Some(2), "{printed}");
    assert!(printed.contains("No request met a fault"), "{printed}");
    assert!(!printed.contains('✓'), "{printed}");

    let (code, printed) = test(&["true"]);
    assert_eq!(code, Some(4), "{printed}");
    assert!(
        printed.contains("sent no requests to this cluster"),
        "{printed}"
    );
    assert_eq!(test(&["/no/such/command"]).0, Some(64));
}
