//! Feeds traffic to a tap, and checks the history that it records.

use api::pb::etcdserverpb as pb;
use api::pb::etcdserverpb::watch_request::RequestUnion;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use checker::history::{Outcome, Request};
use checker::judge::{Options, judge};
use checker::run::{About, Class, Recorded, Run};
use checker::verdict::{Guarantee, Verdict};
use client::clock::RunClock;
use client::recorder::Recorder;
use failpoints::network::{Conversation as _, Side};
use prost::Message as _;
use serde_json::{Value, json};

use super::Tap;
use super::connection::{Connection, ConnectionRecorder};
use super::watches::Watches;

async fn record(traffic: impl AsyncFnOnce(std::sync::Arc<Tap>)) -> Recorded {
    let dir = tempfile::tempdir().unwrap();
    let (recorder, writer) = Recorder::create(dir.path(), RunClock::start(), "test").unwrap();
    traffic(Tap::new(recorder, false)).await;
    tokio::task::spawn_blocking(|| writer.finish())
        .await
        .unwrap()
        .unwrap();
    Recorded::read(dir.path()).unwrap()
}

/// Records one connection whose bytes arrive in pieces of this size.
async fn record_http(exchanges: &[(String, String)], piece: usize) -> Recorded {
    record(async |tap| {
        let connection = Connection::new(tap, "m1");
        for (request, response) in exchanges {
            for (side, text) in [(Side::Client, request), (Side::Member, response)] {
                for bytes in text.as_bytes().chunks(piece) {
                    connection.observe(side, bytes).await;
                }
            }
        }
    })
    .await
}

fn post(path: &str, body: &Value) -> String {
    let body = body.to_string();
    format!(
        "POST /v3/{path} HTTP/1.1\r\nContent-Length: {}\r\n\r\n{body}",
        body.len()
    )
}

fn respond(status: u16, body: &Value) -> String {
    let body = body.to_string();
    format!(
        "HTTP/1.1 {status} X\r\ncontent-length: {}\r\n\r\n{body}",
        body.len()
    )
}

/// A successful call whose response has this revision.
fn call(path: &str, request: Value, revision: i64, mut response: Value) -> (String, String) {
    response["header"] = json!({"revision": revision.to_string()});
    (post(path, &request), respond(200, &response))
}

fn base64(text: &str) -> String {
    STANDARD.encode(text)
}

fn put(key: &str, value: &str, revision: i64) -> (String, String) {
    call(
        "kv/put",
        json!({"key": base64(key), "value": base64(value)}),
        revision,
        json!({}),
    )
}

fn key_value(key: &str, value: &str, revision: i64) -> Value {
    json!({"key": base64(key), "value": base64(value), "create_revision": revision, "mod_revision": revision, "version": "1"})
}

async fn verdict(exchanges: &[(String, String)], guarantee: Guarantee) -> (Verdict, String) {
    let recorded = record_http(exchanges, 4096).await;
    let judgement = judge(
        &mut Run::of(&recorded, About::default()),
        &Options::default(),
    );
    let check = judgement
        .checks
        .into_iter()
        .find(|check| check.guarantee == guarantee)
        .unwrap();
    (check.verdict, check.summary)
}

async fn linearizable(exchanges: &[(String, String)]) -> Verdict {
    verdict(exchanges, Guarantee::Linearizable).await.0
}

#[tokio::test]
async fn gateway_calls_and_streams_are_recorded_however_they_are_split() {
    let chunk = |text: &str| format!("{:x}\r\n{text}\r\n", text.len());
    let result = |result: Value| chunk(&format!("{}\n", json!({"result": result})));
    let chunked = "Transfer-Encoding: chunked\r\n\r\n";
    let lease_not_found =
        json!({"error": "x", "code": 5, "message": "etcdserver: requested lease not found"});
    let exchanges = [
        ("HEAD /health HTTP/1.1\r\n\r\n".to_owned(), "HTTP/1.1 200 OK\r\nContent-Length: 15\r\n\r\n".to_owned()),
        call("maintenance/status", json!({}), 1, json!({"version": "3.6.0"})),
        // The URL alphabet without padding, a brace in a string, and an interim response.
        (
            post("kv/put?pretty", &json!({"key": "fn5-YQ", "value": null, "note": "}\""})),
            format!("HTTP/1.1 100 Continue\r\n\r\n{}", respond(200, &json!({"header": {"revision": 2}}))),
        ),
        // etcd ignores `id`, since its name for the field is `ID`.
        (post("lease/revoke", &json!({"id": 7})), respond(404, &lease_not_found)),
        (
            format!("POST /v3beta/watch HTTP/1.1\r\n{chunked}{}0\r\n\r\n", chunk(r#"{"create_request":{"key":"aw==","watch_id":"9"}}"#)),
            [
                format!("HTTP/1.1 200 OK\r\n{chunked}"),
                result(json!({"created": true, "watch_id": "9"})),
                result(json!({"watch_id": "9", "events": [{"type": "DELETE", "kv": {"key": "aw==", "mod_revision": "3"}}]})),
                chunk(r#"{"error":{"grpc_code":14,"message":"etcdserver: no leader"}}"#),
            ]
            .concat(),
        ),
    ];
    for piece in [1, 7, 4096] {
        let recorded = record_http(&exchanges, piece).await;
        let run = Run::of(&recorded, About::default());
        let [status, put, revoke, watch] = run.traffic() else {
            panic!("{:?}", run.traffic())
        };
        assert_eq!(status.request.kind(), "maintenance");
        assert!(
            matches!(put.request, Request::Put(put) if put.key == "~~~a".into()),
            "{put:?}"
        );
        assert_eq!(put.revision(), Some(2));
        assert_eq!(
            (revoke.request, revoke.class),
            (&Request::LeaseRevoke { id: 0 }, Class::Definite)
        );
        assert!(
            matches!(watch.outcome, Some(Outcome::Error { code: 14, message, .. }) if message.ends_with("no leader"))
        );
        assert_eq!(
            run.watches[0].messages[1].response.events[0]
                .kv
                .mod_revision,
            3
        );
    }
}

#[tokio::test]
async fn json_that_only_some_releases_accept_is_recorded_as_they_read_it() {
    for (form, plain) in [
        (json!({"key": [107, 49]}), json!({"key": "azE="})),
        (
            json!({"key": "aw==", "sort_order": "descend"}),
            json!({"key": "aw=="}),
        ),
        (
            json!({"key": "aw==", "sort_order": "2"}),
            json!({"key": "aw=="}),
        ),
        (
            json!({"key": "aw==", "rangeEnd": "bA==", "range_end": "eg=="}),
            json!({"key": "aw==", "range_end": "bA=="}),
        ),
    ] {
        let exchanges = [form, plain].map(|request| call("kv/range", request, 1, json!({})));
        let recorded = record_http(&exchanges, 4096).await;
        let run = Run::of(&recorded, About::default());
        assert_eq!(run.traffic()[0].request, run.traffic()[1].request);
    }
}

#[tokio::test]
async fn a_write_that_the_gateway_cannot_decode_has_no_effect() {
    let error =
        json!({"code": 3, "message": "proto: (line 1:8): invalid value for bytes field key: ["});
    let exchange = (post("kv/put", &json!({"key": [107]})), respond(400, &error));
    let recorded = record_http(&[exchange], 4096).await;
    let run = Run::of(&recorded, About::default());
    assert_eq!(run.traffic()[0].class, Class::Definite);
}

#[tokio::test]
async fn a_range_sorted_by_value_is_judged_although_values_are_hashed() {
    let values = ["5", "3", "6", "1", "4", "2"];
    let keys = ["a", "b", "c", "d", "e", "f"];
    let sorted = async |order: &[usize], limit: usize| {
        let mut exchanges = Vec::from_iter((0..6).map(|n| put(keys[n], values[n], n as i64 + 2)));
        let kvs = Vec::from_iter(
            order
                .iter()
                .map(|&n| key_value(keys[n], values[n], n as i64 + 2)),
        );
        let request =
            json!({"key": "AA==", "range_end": "AA==", "sort_target": "VALUE", "limit": limit});
        exchanges.push(call(
            "kv/range",
            request,
            7,
            json!({"kvs": kvs, "count": 6, "more": limit > 0}),
        ));
        linearizable(&exchanges).await
    };
    assert_eq!(sorted(&[3, 5, 1, 4, 0, 2], 0).await, Verdict::Holds);
    assert_eq!(sorted(&[3, 5], 2).await, Verdict::Holds);
    assert_eq!(sorted(&[0, 1, 2, 3, 4, 5], 0).await, Verdict::Violated);
}

#[tokio::test]
async fn value_comparison_follows_the_branch_in_the_response() {
    let branch = |key| json!([{"request_put": {"key": base64(key), "value": base64("x")}}]);
    let compare =
        json!([{"key": base64("a"), "target": "VALUE", "result": "LESS", "value": base64("5")}]);
    let txn = json!({"compare": compare, "success": branch("less"), "failure": branch("more")});
    let then_read = async |succeeded: bool, key: &str| {
        let response = json!({"succeeded": succeeded, "responses": [{"response_put": {}}]});
        let read = call(
            "kv/range",
            json!({"key": base64(key)}),
            3,
            json!({"kvs": [key_value(key, "x", 3)], "count": 1}),
        );
        linearizable(&[
            put("a", "1", 2),
            call("kv/txn", txn.clone(), 3, response),
            read,
        ])
        .await
    };
    assert_eq!(then_read(true, "less").await, Verdict::Holds);
    assert_eq!(then_read(false, "more").await, Verdict::Holds);
    assert_eq!(then_read(true, "more").await, Verdict::Violated);
}

#[tokio::test]
async fn a_lock_with_a_lease_explains_one_revision() {
    let lease = json!({"ID": "7", "TTL": "60"});
    let request = json!({"name": base64("l"), "lease": "7"});
    for (revision, expected) in [(3, Verdict::Holds), (4, Verdict::Violated)] {
        let exchanges = [
            call("lease/grant", lease.clone(), 1, lease.clone()),
            call(
                "lock/lock",
                request.clone(),
                2,
                json!({"key": base64("l/7")}),
            ),
            put("a", "1", revision),
        ];
        assert_eq!(linearizable(&exchanges).await, expected);
    }
}

#[tokio::test]
async fn an_unmodelled_request_excuses_only_later_responses() {
    let lock = || call("lock/lock", json!({"name": base64("l")}), 3, json!({}));
    let (verdict, summary) = verdict(
        &[put("a", "1", 2), lock(), put("a", "2", 4)],
        Guarantee::Linearizable,
    )
    .await;
    assert_eq!(verdict, Verdict::NotRun);
    assert!(summary.contains("the Lock service"), "{summary}");
    assert_eq!(
        linearizable(&[put("a", "1", 2), put("a", "2", 2), lock()]).await,
        Verdict::Violated
    );

    let websocket = |path| {
        let request = format!("GET /v3/{path} HTTP/1.1\r\nUpgrade: websocket\r\n\r\n");
        [
            put("a", "1", 2),
            (
                request,
                "HTTP/1.1 101 Switching Protocols\r\n\r\n\u{1}".to_owned(),
            ),
        ]
    };
    assert_eq!(linearizable(&websocket("kv/put")).await, Verdict::NotRun);
    assert_eq!(linearizable(&websocket("watch")).await, Verdict::Holds);

    let invalid = |status| {
        let response = respond(status, &json!({"code": 3}));
        [
            put("a", "1", 2),
            (post("kv/put", &json!({"key": 5})), response),
        ]
    };
    assert_eq!(linearizable(&invalid(400)).await, Verdict::Holds);
    assert_eq!(linearizable(&invalid(200)).await, Verdict::NotRun);
}

#[tokio::test]
async fn messages_for_canceled_and_unknown_watches_are_recorded() {
    let recorded = record(async |tap| {
        let (mut recorder, mut watches) = (ConnectionRecorder::new(tap, "m1"), Watches::default());
        let create = pb::WatchRequest {
            request_union: Some(RequestUnion::CreateRequest(Default::default())),
        };
        for _ in 0..2 {
            watches
                .on_request(&mut recorder, None, Some(create.encode_to_vec().into()))
                .await;
        }
        let (created, canceled, progress) = ((true, false), (false, true), (false, false));
        let messages = [
            (3, created),
            (4, created),
            (4, canceled),
            (4, canceled),
            (-1, progress),
            (9, progress),
        ];
        for (watch_id, (created, canceled)) in messages {
            let message = pb::WatchResponse {
                watch_id,
                created,
                canceled,
                ..Default::default()
            };
            watches
                .on_response(&mut recorder, Some(message.encode_to_vec().into()))
                .await;
        }
    })
    .await;
    let run = Run::of(&recorded, About::default());
    let ids = |index: usize| {
        let messages = run.watches[index].messages.iter();
        Vec::from_iter(messages.map(|message| message.response.watch_id))
    };
    assert_eq!((ids(0), ids(1)), (vec![3, -1, 9], vec![4, 4, 4]));
    assert_eq!(run.watches[1].counted(), Some(2));
}

#[tokio::test]
async fn a_stream_that_is_reset_after_the_member_closed_is_broken_and_not_canceled() {
    let frame = |kind: u8, flags: u8, payload: &[u8]| {
        let length = u8::try_from(payload.len()).unwrap();
        [&[0, 0, length, kind, flags, 0, 0, 0, 1], payload].concat()
    };
    for (has_member_closed, expected) in [(false, 1), (true, 14)] {
        let recorded = record(async |tap| {
            let connection = Connection::new(tap, "m1");
            let headers = frame(1, 4, b"\x04\x16/etcdserverpb.KV/Range");
            let empty_request = frame(0, 1, &[0; 5]);
            let request = [super::http2::PREFACE, &headers, &empty_request].concat();
            connection.observe(Side::Client, &request).await;
            if has_member_closed {
                connection.closed(Side::Member);
            }
            let reset = frame(3, 0, &[0, 0, 0, 8]);
            connection.observe(Side::Client, &reset).await;
        })
        .await;
        let run = Run::of(&recorded, About::default());
        let outcome = run.traffic()[0].outcome;
        assert!(
            matches!(outcome, Some(Outcome::Error { code, .. }) if *code == expected),
            "{outcome:?}"
        );
    }
}
