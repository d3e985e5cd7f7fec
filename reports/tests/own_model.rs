//! The page of a user's own model.

use std::path::{Path, PathBuf};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use flate2::read::GzDecoder;
use linearizability::models::{KeyValue, KeyValueOp, Queue, QueueOp};
use linearizability::{Annotation, Model, Operation, Options, Verdict, check};
use serde_json::{Value, json};

fn op<Op>(op: Op, call: u64, ret: u64) -> Operation<Op> {
    Operation {
        op,
        call,
        ret: Some(ret),
    }
}

fn path(name: &str) -> PathBuf {
    Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("own-model-{name}.html"))
}

/// The page, and the table of its rows.
fn render<M: Model>(name: &str, model: &M, history: &[Operation<M::Op>]) -> (String, Value) {
    let verdict = check(model, history, &Options::default());
    reports::write_history_page(path(name), model, history, &verdict).unwrap();
    read_page(name)
}

fn read_page(name: &str) -> (String, Value) {
    let page = std::fs::read_to_string(path(name)).unwrap();
    let (_, data) = page.split_once("application/gzip\">").unwrap();
    let packed = STANDARD.decode(data.split_once('<').unwrap().0).unwrap();
    let mut figure: Value = serde_json::from_reader(GzDecoder::new(packed.as_slice())).unwrap();
    (page, figure["table"].take())
}

#[test]
fn the_order_ends_at_the_violation_and_ignores_later_results() {
    let history = [
        op(QueueOp::Enqueue(1), 0, 1),
        op(QueueOp::Dequeue(1), 2, 20),
        op(QueueOp::DequeueEmpty, 3, 4),
        op(QueueOp::Enqueue(2), 5, 6),
        op(QueueOp::Dequeue(9), 7, 8),
        op(QueueOp::Enqueue(3), 9, 10),
    ];
    let (page, table) = render("violated", &Queue, &history);
    assert!(page.contains("explains Dequeue(9) (time 7 to 8)"));
    let placement = |index: usize| &table["extra"][index]["placement"];
    assert_eq!(
        placement(1)["step"],
        json!({"position": 1, "before": "[1]", "after": "[]", "pending": true})
    );
    assert_eq!(placement(4)["end"], "[2]");
    assert!(placement(5).is_null());
}

#[test]
fn the_order_ends_at_a_dequeue_that_overtakes_a_later_one() {
    let history = [
        op(QueueOp::Enqueue(1), 0, 1),
        op(QueueOp::Enqueue(2), 2, 3),
        op(QueueOp::Dequeue(2), 4, 5),
        op(QueueOp::Dequeue(1), 6, 7),
    ];
    let (page, table) = render("overtaken", &Queue, &history);
    assert!(page.contains("explains Dequeue(2)"));
    assert_eq!(table["extra"][2]["placement"]["end"], "[1, 2]");
}

#[test]
fn each_part_has_its_own_order_and_operations_that_touch_share_no_lane() {
    let put = |key: &str| KeyValueOp::Put {
        key: key.into(),
        value: "v".into(),
    };
    let history = [
        op(put("a"), 0, 1),
        op(put("b"), 1, 2),
        op(put("a"), 3, u64::MAX),
    ];
    let (_, table) = render("parts", &KeyValue::default(), &history);
    assert_eq!(table["client"], json!([0, 1, 0]));
    let step = |index: usize| &table["extra"][index]["placement"]["step"];
    assert_eq!(step(1)["after"], r#"{"b": "v"}"#);
    assert_eq!(step(2)["position"], 1);
}

#[test]
fn a_long_state_is_cut_to_its_change_and_text_stays_text() {
    let key = || "k".to_owned();
    let history = [
        op(
            KeyValueOp::Put {
                key: key(),
                value: "é".repeat(5_000),
            },
            0,
            1,
        ),
        op(
            KeyValueOp::Append {
                key: key(),
                value: "end".into(),
            },
            2,
            3,
        ),
        op(
            KeyValueOp::Get {
                key: key(),
                value: "<img>".into(),
            },
            4,
            5,
        ),
    ];
    let (page, table) = render("long", &KeyValue::default(), &history);
    assert_eq!(
        table["extra"][1]["placement"]["step"]["after"],
        format!("…{}end\"}}", "é".repeat(60))
    );
    assert!(page.contains("&lt;img&gt;") && !page.contains("<img>"));
}

#[test]
fn empty_and_malformed_histories_get_a_page() {
    assert!(render("empty", &Queue, &[]).0.contains("0 operations"));
    let (page, _) = render("backwards", &Queue, &[op(QueueOp::DequeueEmpty, 2, 1)]);
    assert!(page.contains("The check is inconclusive"));
}

#[test]
fn the_verdict_of_a_longer_history_is_rejected() {
    let verdict = Verdict::Holds { order: vec![0] };
    let error = reports::write_history_page(path("other"), &Queue, &[], &verdict).unwrap_err();
    assert_eq!(error.kind(), std::io::ErrorKind::InvalidInput);

    // Only the counterexample's optional write lies beyond the shorter history.
    let history = [
        op(QueueOp::Dequeue(1), 2, 3),
        op(QueueOp::Dequeue(1), 4, 5),
        Operation {
            op: QueueOp::Enqueue(1),
            call: 0,
            ret: None,
        },
    ];
    let verdict = check(&Queue, &history, &Options::default());
    let written = reports::write_history_page(path("other"), &Queue, &history[..2], &verdict);
    assert_eq!(
        written.unwrap_err().kind(),
        std::io::ErrorKind::InvalidInput
    );
}

#[test]
fn annotations_give_each_client_a_lane_and_describe_the_counterexample() {
    let history = [op(QueueOp::Enqueue(1), 0, 1), op(QueueOp::Dequeue(9), 2, 3)];
    let verdict = check(&Queue, &history, &Options::default());
    let annotations = [
        Annotation::new(7, "push(1)"),
        Annotation::new(42, "pop() is <nine>"),
    ];
    let write = |annotations| {
        reports::write_annotated_history_page(
            path("annotated"),
            &Queue,
            &history,
            annotations,
            &verdict,
        )
    };
    write(&annotations).unwrap();
    let (page, _) = read_page("annotated");
    assert!(page.contains("explains pop() is &lt;nine&gt; (time 2 to 3)"));
    assert!(page.contains("process 42"));

    let error = write(&annotations[..1]).unwrap_err().to_string();
    assert!(error.contains("1 annotations for 2 operations"), "{error}");
}
