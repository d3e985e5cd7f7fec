//! Jepsen's history formats and workloads.

use std::io::Write as _;

use checker::verdict::Verdict;
use flate2::Compression;
use flate2::write::GzEncoder;
use foreign::import::judge::Options;
use foreign::import::{Format, History, judge, read_bytes, read_path, recognise};

fn verdict(history: &History) -> Verdict {
    let judged = judge(history, &Options::default()).expect("a judgement");
    judged.verdict()
}

/// The verdict on a text, whose format is detected by its content.
fn of(text: &str) -> Verdict {
    let format = recognise(text.as_bytes()).expect("a format");
    verdict(&read_bytes(text.as_bytes(), format).expect("a history"))
}

fn refused(text: &str) -> String {
    let format = recognise(text.as_bytes()).expect("a format");
    let read = read_bytes(text.as_bytes(), format);
    read.expect_err("no history").to_string()
}

/// An event as process, type, operation and value, in EDN.
type Event<'a> = (u64, &'a str, &'a str, &'a str);

/// Formats each event as one line.
fn each(events: &[Event<'_>], words: impl Fn(&Event<'_>) -> String) -> String {
    events.iter().map(|event| words(event) + "\n").collect()
}

fn edn(events: &[Event<'_>]) -> String {
    each(events, |(process, kind, f, value)| {
        format!("{{:process {process}, :type :{kind}, :f :{f}, :value {value}}}")
    })
}

/// Formats events as in `history.txt`, each after a logger's prefix.
fn logged(before: &str, events: &[Event<'_>]) -> String {
    each(events, |(process, kind, f, value)| {
        format!("{before}{process}\t:{kind}\t:{f}\t{value}")
    })
}

fn json(events: &[Event<'_>]) -> String {
    each(events, |(process, kind, f, value)| {
        let value = value.replace("nil", "null").replace(' ', ", ");
        format!(r#"{{"process": {process}, "type": "{kind}", "f":"{f}","value":{value}}}"#)
    })
}

/// A write and a compare-and-set, followed by a read that returns `seen`.
fn register(seen: &str) -> [Event<'_>; 6] {
    [
        (3, "invoke", "write", "7"),
        (3, "ok", "write", "7"),
        (4, "invoke", "cas", "[7 \"b\\u00e9\"]"),
        (4, "ok", "cas", "[7 \"b\\u00e9\"]"),
        (5, "invoke", "read", "nil"),
        (5, "ok", "read", seen),
    ]
}

#[test]
fn every_format_gives_the_same_verdict() {
    for (seen, right) in [("\"b\u{e9}\"", Verdict::Holds), ("7", Verdict::Violated)] {
        let all = register(seen);
        let forms = [
            edn(&all),
            format!("({})", edn(&all)),
            edn(&all).replace("{:", "#jepsen.history.Op{:index 1, :time -1, :"),
            json(&all),
            format!("[{}]", json(&all).trim_end().replace('\n', ",\n")),
            logged("", &all),
            logged(":nemesis\t:info\t:start\tnil\n", &all),
            logged(
                "2026-02-03 04:05:06,007{GMT}\tINFO\t[jepsen worker 3] jepsen.util: ",
                &all,
            ),
            logged(
                "2026-02-03 04:05:06,007{GMT}\tINFO\t[jepsen worker 3] jepsen.print: ",
                &all,
            ),
            logged(
                "INFO [2026-02-03 04:05:06,007] jepsen worker 3 - jepsen.util ",
                &all,
            ),
            logged("INFO  jepsen.util - ", &all),
        ];
        for text in forms {
            assert_eq!(of(&text), right, "{text}");
            assert_eq!(of(&text.replace('\n', "\r\n")), right, "{text}");
        }
    }
}

#[test]
fn a_run_directory_is_read_through_a_link_and_compressed() {
    let dir = tempfile::tempdir().expect("a directory");
    let run = dir.path().join("run");
    std::fs::create_dir(&run).expect("a directory");
    let latest = dir.path().join("latest");
    std::os::unix::fs::symlink(&run, &latest).expect("a link");
    let read = || read_path(&latest, None).map(|(format, history)| (format, verdict(&history)));
    assert!(read().is_err(), "nothing is there");
    let log = logged("jepsen.db: slow\n", &register("\"b\u{e9}\""));
    std::fs::write(run.join("jepsen.log"), log).expect("a log");
    assert_eq!(read().expect("a log"), (Format::JepsenLog, Verdict::Holds));
    let mut packed = GzEncoder::new(Vec::new(), Compression::fast());
    let edn = format!("\u{feff}{}", edn(&register("7")));
    packed.write_all(edn.as_bytes()).expect("memory");
    let packed = packed.finish().expect("memory");
    std::fs::write(run.join("history.edn.gz"), packed).expect("a file");
    let violated = (Format::JepsenEdn, Verdict::Violated);
    assert_eq!(
        read().expect("a history"),
        violated,
        "the history comes first"
    );
}

/// As in Jepsen's test of etcd: `[key [version value]]`.
#[test]
fn versioned_registers_are_checked() {
    let versioned = |version: &str, value: &str| {
        edn(&[
            (1, "invoke", "write", "[8 [nil 5]]"),
            (1, "ok", "write", "[8 [1 5]]"),
            (2, "invoke", "cas", "[8 [nil [5 6]]]"),
            (2, "ok", "cas", "[8 [2 [5 6]]]"),
            (1, "invoke", "write", "[8 [nil 5]]"),
            (1, "info", "write", "[8 [nil 5]]"),
            (3, "invoke", "read", "[8 [nil nil]]"),
            (3, "ok", "read", &format!("[8 [{version} {value}]]")),
            (4, "invoke", "write", "[9 [nil 5]]"),
        ])
    };
    for (version, value, right) in [
        ("2", "6", Verdict::Holds),
        ("3", "5", Verdict::Holds),
        ("1", "5", Verdict::Violated),
        ("3", "6", Verdict::Violated),
        ("4", "5", Verdict::Violated),
        ("nil", "nil", Verdict::Violated),
    ] {
        let text = versioned(version, value);
        assert_eq!(of(&text), right, "{text}");
        let alone = text.replace("[8 [", "[").replace("]]}", "]}");
        let alone = alone.lines().take(8).collect::<Vec<_>>().join("\n");
        assert_eq!(of(&alone), right, "{alone}");
    }
}

#[test]
fn drain_must_return_every_remaining_element() {
    let drained = |kind: &str, taken: &str| {
        edn(&[
            (1, "invoke", "enqueue", "1"),
            (1, "ok", "enqueue", "1"),
            (1, "invoke", "enqueue", "2"),
            (1, "ok", "enqueue", "2"),
            (2, "invoke", "drain", "nil"),
            (2, kind, "drain", taken),
            (3, "invoke", "dequeue", "nil"),
            (3, "ok", "dequeue", "nil"),
        ])
    };
    assert_eq!(of(&drained("ok", "[1 2]")), Verdict::Holds);
    assert_eq!(of(&drained("ok", "[1]")), Verdict::Violated, "2 is lost");
    assert_eq!(
        of(&drained("ok", "[2 1]")),
        Verdict::Holds,
        "whatever their order"
    );
    assert_eq!(of(&drained("fail", "nil")), Verdict::Violated);
    assert_eq!(
        of(&drained("info", "nil")),
        Verdict::Holds,
        "it may have taken both"
    );
}

#[test]
fn nil_reads_as_an_empty_set_and_abbreviated_transactions_parse() {
    let set = |first: &str| {
        edn(&[
            (1, "invoke", "add", "1"),
            (1, "ok", "add", "1"),
            (2, "invoke", "read", "nil"),
            (2, "ok", "read", first),
        ])
    };
    assert_eq!(of(&set("nil")), Verdict::Violated);
    assert_eq!(of(&set("[1]")), Verdict::Holds);
    let lists = |seen: &str| {
        format!(
            "{{:process 1, :type :invoke, :value [[:append :x 1]]}}
             {{:process 1, :type :ok, :value [[:append :x 1]]}}
             {{:process 2, :type :invoke, :f :txn, :value [[:r :x]]}}
             {{:process 2, :type :ok, :f :txn, :value [[:r :x {seen}]]}}"
        )
    };
    assert_eq!(of(&lists("[1]")), Verdict::Holds);
    assert_eq!(of(&lists("[]")), Verdict::Violated);
}

/// A write of two keys, 30 timed-out writes of one or both, and then these transactions.
fn after_timeouts(transactions: &[&str]) -> History {
    let timed_out: Vec<_> = (100..130)
        .map(|value| match value % 3 {
            1 => format!("[[:write :x {value}] [:write :y {value}]]"),
            2 => format!("[[:write :x {value}]]"),
            _ => format!("[[:write :y {value}]]"),
        })
        .collect();
    let first = "[[:write :x 1] [:write :y 1]]";
    let mut events = vec![(0, "invoke", "txn", first), (0, "ok", "txn", first)];
    for (process, value) in (10..).zip(&timed_out) {
        events.extend(["invoke", "info"].map(|kind| (process, kind, "txn", value.as_str())));
    }
    for value in transactions {
        events.extend(["invoke", "ok"].map(|kind| (0, kind, "txn", *value)));
    }
    read_bytes(edn(&events).as_bytes(), Format::JepsenEdn).expect("a history")
}

#[test]
fn a_counterexample_names_the_write_that_would_have_to_take_effect_twice() {
    // Each key's history is linearizable by itself.
    let history = after_timeouts(&["[[:read :x 103]]", "[[:write :y 2]]", "[[:read :y 103]]"]);
    let judged = judge(&history, &Options::default()).expect("a judgement");
    assert_eq!(judged.verdict(), Verdict::Violated);
    let text = judged.report.findings[0].explanation.join("\n");
    let named = "cannot do so again:\n      lines 9 and 10: process 13 asked to write :x = 103";
    assert!(text.contains(named), "{text}");
    assert!(!text.contains("any other operation"), "{text}");
    assert!(!text.contains("After all earlier operations"), "{text}");
}

#[test]
fn a_lost_key_among_timeouts_needs_no_search() {
    let history = after_timeouts(&["[[:read :x 104] [:read :y nil]]"]);
    let options = Options {
        configurations_max: Some(2),
        ..Options::default()
    };
    let judged = judge(&history, &options).expect("a judgement");
    assert_eq!(judged.verdict(), Verdict::Violated);
    assert_eq!(judged.report.findings[0].operations, [0, 31]);
}

#[test]
fn an_explanation_calls_only_a_value_seen_that_a_result_has() {
    let text = edn(&[
        (1, "invoke", "cas", "[9 2]"),
        (1, "info", "cas", "[9 2]"),
        (2, "invoke", "read", "nil"),
        (2, "ok", "read", "2"),
    ]);
    let history = read_bytes(text.as_bytes(), Format::JepsenEdn).expect("a history");
    let judged = judge(&history, &Options::default()).expect("a judgement");
    let text = judged.report.findings[0].explanation.join("\n");
    assert!(text.contains("The value 2 was seen"), "{text}");
}

#[test]
fn an_inconclusive_search_names_the_line_at_which_it_was_stuck() {
    let history = after_timeouts(&[
        "[[:read :x 103] [:read :y 103]]",
        "[[:read :x 104] [:read :y 102]]",
    ]);
    let options = Options {
        configurations_max: Some(2),
        ..Options::default()
    };
    let judged = judge(&history, &options).expect("a judgement");
    assert_eq!(judged.verdict(), Verdict::Inconclusive);
    let first = &judged.report.findings[0].explanation[0];
    assert!(
        first.starts_with("The search was stuck at lines "),
        "{first}"
    );
}

#[test]
fn unsupported_input_is_rejected_with_a_reason() {
    for (f, value, named) in [
        (
            "transfer",
            "{:from 0, :to 1, :amount 5}",
            ":transfer (of a bank)",
        ),
        ("read", "{0 10, 1 90}", "a bank's accounts"),
        ("lock", "nil", "unknown operation :lock"),
        ("txn", "[[:w 1 2]]", "a register transaction"),
        (
            "txn",
            "[[:read :x nil] [:append :x 1]]",
            "expected a vector of",
        ),
    ] {
        let error = refused(&edn(&[(0, "invoke", f, value)]));
        assert!(error.contains(named), "{error}");
    }
    let nobody = refused("[{:type :invoke, :f :read}]");
    assert!(nobody.contains("needs a :process"), "{nobody}");
    for process in ["0.0", "-1", "\"0.0\""] {
        let error = refused(&format!("{{:process {process}, :type :invoke, :f :read}}"));
        assert!(error.contains("whole number"), "{error}");
    }
    for (text, named) in [
        ("<!DOCTYPE html>", "an HTML page"),
        ("{:valid? true}", "verdict"),
        ("JEPSEN\0\0", "binary"),
    ] {
        let error = recognise(text.as_bytes()).expect_err("no history");
        assert!(error.contains(named), "{error}");
    }
}

#[test]
fn transactions_of_registers_are_atomic() {
    let history = |outcome, seen| {
        let write = "[[:write :x 1] [:write :y 1]]";
        edn(&[
            (0, "invoke", "txn", write),
            (0, outcome, "txn", write),
            (1, "invoke", "txn", "[[:read :x nil] [:read :y nil]]"),
            (1, "ok", "txn", seen),
        ])
    };
    let read = |text: &[u8]| read_bytes(text, Format::JepsenEdn).unwrap();
    for (outcome, seen, expected) in [
        ("ok", "[[:read :x 1] [:read :y 1]]", Verdict::Holds),
        ("ok", "[[:read :x nil] [:read :y nil]]", Verdict::Violated),
        ("ok", "[[:read :x 7] [:read :y 1]]", Verdict::Violated),
        ("info", "[[:read :x 1] [:read :y 1]]", Verdict::Holds),
        ("info", "[[:read :x nil] [:read :y nil]]", Verdict::Holds),
        ("info", "[[:read :x 1] [:read :y nil]]", Verdict::Violated),
    ] {
        let (history, mut exported) = (read(history(outcome, seen).as_bytes()), Vec::new());
        foreign::export::jepsen_edn(&history, &mut exported).unwrap();
        assert_eq!(
            [verdict(&history), verdict(&read(&exported))],
            [expected; 2],
            "{outcome} {seen}"
        );
    }
    assert!(refused(&history("ok", "[[:read :x 1]]")).contains("differs from its invocation"));

    let preset = read(history("fail", "[[:read :x 0] [:read :y 0]]").as_bytes());
    let from = |initial| {
        judge(
            &preset,
            &Options {
                initial,
                ..Options::default()
            },
        )
    };
    assert!(
        from(None)
            .unwrap_err()
            .to_string()
            .contains("--initial '0'")
    );
    assert_eq!(from(Some("0")).unwrap().verdict(), Verdict::Holds);
    assert_eq!(from(Some("nil")).unwrap().verdict(), Verdict::Violated);
}

/// A stale read whose completion is spelled as `last`.
fn stale_read(last: &str) -> String {
    format!("5 :invoke :write 7\n5 :ok :write 7\n6 :invoke :read nil\n{last}\n")
}

#[test]
fn decorated_log_lines_are_read() {
    for last in [
        "\x1b[32m6\x1b[0m :ok :read nil",
        "\x1b[1;34mINFO\x1b[m jepsen.\x1b[Kutil - 6\t:ok\t:read\tnil\x1b[0m",
        "6\u{202f}:ok\u{3000}:read\u{a0}nil\u{a0}",
        "\u{feff}6 :o\u{200b}k :read nil",
        "\0\0\x006 :ok :read nil",
    ] {
        assert_eq!(of(&stale_read(last)), Verdict::Violated, "{last:?}");
    }
    let in_strings = "1 :invoke :write \"a b\"\n1 :ok :write \"a b\"\n1 :invoke :read nil\n1 :ok :read \"a\u{a0}b\"\n";
    assert_eq!(of(in_strings), Verdict::Violated);
}

#[test]
fn a_log_line_that_resembles_an_event_is_never_ignored() {
    for last in [
        "2026-03-01T10:00:00Z 6 :ok :read nil",
        "17:6 :ok :read nil",
        "> 6 :ok :read nil",
        "INFO my.logger - 6 :ok :read nil",
        "6:ok:read nil",
        "6, :ok, :read, nil",
        "6 ok read nil",
        "p6 :ok :read nil",
        ":ok :read nil",
        "{:process 6, :type :ok, :f :read, :value nil}",
        ":nemesis :info :start nil 6 :ok :read nil",
        "6 :ok :read nil INFO jepsen.util - 7 :invoke :read nil",
    ] {
        let error = refused(&stale_read(last));
        assert!(
            error.starts_with("line 4,") && error.contains("looks like an event"),
            "{last:?}: {error}"
        );
    }
}

#[test]
fn other_log_lines_are_ignored_and_counted() {
    let others = [
        "2026-03-01 10:00:00,123 INFO read configuration",
        "INFO jepsen.util - :nemesis :info :add nil",
        "INFO jepsen.core - 200 OK from n1; 3 ok, 2 fail",
        "{:valid? true, :op {:process 5, :type :ok, :f :write}}",
        " {:process 5, :type :ok, :f :write, :value 7}",
        "",
    ];
    let log = stale_read("6 :ok :read 7") + &others.join("\n") + "\n";
    assert_eq!(of(&log), Verdict::Holds);
    let lines = foreign::import::log_lines(log.as_bytes()).unwrap();
    assert_eq!((lines.events, lines.total), (4, 10));
}

#[test]
fn other_formats_drop_no_operation() {
    let named = "{:process :c1, :type :invoke, :f :read, :value nil}\n";
    assert!(refused(named).contains("must be a whole number"));
    let named = r#"{"process": "c1", "type": "invoke", "value": [["r", 1, null]]}"#;
    assert!(refused(named).contains("must be a whole number"));
    let misspelt = r#"{"c":1,"call":6,"return":7,"op":"get","k":"a","v":2}"#;
    assert!(refused(misspelt).contains("no field \"ret\""));
    for result in [
        r#""value":2"#,
        r#""val":2,"rev":2"#,
        r#""x":2,"mod":2,"rev":2"#,
    ] {
        let get = format!(r#"{{"c":1,"call":6,"ret":7,"op":"get","k":"a",{result}}}"#);
        assert!(refused(&get).contains("no field \"v\""), "{get}");
        assert!(foreign::import::bare(get.as_bytes()).unwrap().is_none());
    }
    let after_comment = edn(&register("7"))
        .replacen('\n', " ; note\n", 2)
        .replace('\n', "\r");
    assert_eq!(of(&after_comment), of(&edn(&register("7"))));

    for name in ["client-02/operations.json", "client-2/operations.json.gz"] {
        let report = tempfile::tempdir().unwrap();
        for name in ["client-1/operations.json", name] {
            let path = report.path().join(name);
            std::fs::create_dir(path.parent().unwrap()).unwrap();
            std::fs::write(path, "").unwrap();
        }
        let error = read_path(report.path(), None).unwrap_err().to_string();
        assert!(error.contains(name), "{error}");
    }
}

#[test]
fn the_error_for_a_flat_compare_and_set_shows_the_form_with_a_key() {
    let value = r#"["door" "shut" "open"]"#;
    let error = refused(&edn(&[
        (0, "invoke", "cas", value),
        (0, "ok", "cas", value),
    ]));
    assert!(error.contains("[key [old new]]"), "{error}");
}
