//! Verdicts on small histories, before and after an export round trip.

use checker::verdict::{Exit, Verdict};
use foreign::export::{jepsen_edn, own_jsonl};
use foreign::import::judge::{Judged, Options, judge_bare};
use foreign::import::{Format, History, judge, read_bytes};

fn judged(history: &History) -> Judged {
    judge(history, &Options::default()).expect("a judgement")
}

/// The verdict on a history. Asserts that a round trip through EDN does not change it.
fn verdict(text: &str, format: Format) -> Verdict {
    let history = read_bytes(text.as_bytes(), format).expect("a history");
    let verdict = judged(&history).verdict();
    let mut bytes = Vec::new();
    jepsen_edn(&history, &mut bytes).expect("EDN");
    let again = read_bytes(&bytes, Format::JepsenEdn).expect("our own EDN");
    assert_eq!(again.cut().is_some(), history.cut().is_some());
    let text = String::from_utf8(bytes).expect("text");
    assert_eq!(judged(&again).verdict(), verdict, "{text}");
    let mut twice = Vec::new();
    jepsen_edn(&again, &mut twice).expect("EDN");
    if !matches!(history, History::Etcd(_)) {
        assert_eq!(again.kind(), history.kind());
        let twice = String::from_utf8(twice).expect("text");
        let ranked = |text: &str| -> Vec<String> {
            let lines = text.lines().map(|line| line.split(", :time").next());
            lines.map(|line| line.unwrap_or("").to_owned()).collect()
        };
        assert_eq!(ranked(&twice), ranked(&text));
    }
    verdict
}

fn edn(text: &str) -> Verdict {
    verdict(text, Format::JepsenEdn)
}

const STALE: &str = r#"
{:process 0, :type :invoke, :f :write, :value ["k" 1]}
{:process 0, :type :ok, :f :write, :value ["k" 1]}
{:process 0, :type :invoke, :f :write, :value ["k" 2]}
{:process 0, :type :ok, :f :write, :value ["k" 2]}
{:process 1, :type :invoke, :f :read, :value ["k" nil]}
{:process 1, :type :ok, :f :read, :value ["k" 1]}
"#;

#[test]
fn registers_are_checked_per_key() {
    assert_eq!(edn(STALE), Verdict::Violated);
    assert_eq!(edn(&STALE.replace("[\"k\" 1]}\n\"", "")), Verdict::Violated);
    let fresh = STALE.replace(":read, :value [\"k\" 1]", ":read, :value [\"k\" 2]");
    assert_eq!(edn(&fresh), Verdict::Holds);
    let elsewhere = STALE.replace(":value [\"k\" 2]", ":value [\"other\" 2]");
    assert_eq!(edn(&elsewhere), Verdict::Holds);
    let cut = format!("{fresh}{{:process 3");
    assert_eq!(edn(&cut), Verdict::Inconclusive);
    let cut = format!("{STALE}{{:process 3");
    assert_eq!(edn(&cut), Verdict::Violated);
}

/// `:fail` means only that nothing was written. Only its `:error` can say that the comparison
/// failed.
#[test]
fn failed_compare_and_set_constrains_the_value_only_with_its_reason() {
    let text = "{:process 0, :type :invoke, :f :write, :value 7}
{:process 0, :type :ok, :f :write, :value 7}
{:process 1, :type :invoke, :f :cas, :value [7 8]}
{:process 1, :type :fail, :f :cas, :value [7 8]}
{:process 1, :type :invoke, :f :read, :value nil}
{:process 1, :type :ok, :f :read, :value 7}
";
    assert_eq!(edn(text), Verdict::Holds);
    let because = |error: &str| text.replace(":fail", &format!(":fail, :error {error}"));
    assert_eq!(edn(&because(":no-leader")), Verdict::Holds);
    assert_eq!(edn(&because(":did-not-succeed")), Verdict::Violated);
    let log = "INFO  jepsen.util - 0 :invoke :write 7
INFO  jepsen.util - 0 :ok :write 7
INFO  jepsen.util - 1 :invoke :cas [7 8]
INFO  jepsen.util - 1 :fail :cas [7 8]
INFO  jepsen.util - 1 :invoke :read nil
INFO  jepsen.util - 1 :ok :read 7
";
    assert_eq!(verdict(log, Format::JepsenLog), Verdict::Holds);
}

#[test]
fn initial_value_of_a_register_can_be_specified() {
    let text = "{:process 0, :type :invoke, :f :read, :value nil}
{:process 0, :type :ok, :f :read, :value 7}
{:process 0, :type :invoke, :f :cas, :value [7 8]}
{:process 0, :type :ok, :f :cas, :value [7 8]}
";
    let history = read_bytes(text.as_bytes(), Format::JepsenEdn).expect("a history");
    let reported = judged(&history).report.findings[0].explanation.join("\n");
    assert!(
        reported.contains("No operation wrote 7") && reported.contains("--initial '7'"),
        "{reported}"
    );
    let first = |initial| {
        let initial = Some(initial);
        let options = Options::default();
        judge(&history, &Options { initial, ..options }).map(|judged| judged.verdict())
    };
    assert_eq!(first("7").ok(), Some(Verdict::Holds));
    assert_eq!(first("8").ok(), Some(Verdict::Violated));
    let written = format!("{{:process 1, :type :invoke, :f :write, :value 7}}\n{text}");
    let history = read_bytes(written.as_bytes(), Format::JepsenEdn).expect("a history");
    assert_eq!(
        judged(&history).verdict(),
        Verdict::Holds,
        "the write may have happened"
    );
}

/// A history holds only if some result could have revealed a violation.
#[test]
fn history_without_observable_results_is_not_run() {
    let lost = "{:process 0, :type :invoke, :f :txn, :value [[:append 5 1]]}
{:process 0, :type :fail, :f :txn, :value [[:append 5 1]]}
{:process 1, :type :invoke, :f :txn, :value [[:append 5 2]]}
";
    assert_eq!(edn(lost), Verdict::NotRun);
    assert_eq!(edn(&lost.replace(":fail", ":ok")), Verdict::NotRun);
    for asked in [
        ":write, :value 1",
        ":add, :value 1",
        ":enqueue, :value 1",
        ":acquire",
        ":txn, :value [[:write :x 1]]",
        ":write, :value [nil 1]",
    ] {
        let text = format!("{{:process 0, :type :invoke, :f {asked}}}\n");
        assert_eq!(edn(&text), Verdict::NotRun, "{asked}");
        let ok = text.replace("invoke", "ok");
        assert_eq!(edn(&format!("{text}{ok}")), Verdict::NotRun, "{asked}");
    }
    let unanswered = r#"{"c":0,"call":1,"ret":null,"op":"put","k":"a","v":1,"rev":7}"#;
    let history = read_bytes(unanswered.as_bytes(), Format::CompactJsonl).expect("a history");
    assert_eq!(judged(&history).exit(), Exit::NothingRan);
    let fast = judge_bare(unanswered.as_bytes(), &Options::default());
    assert_eq!(fast.expect("memory"), None);
    let puts = "{:process 0, :type :invoke, :f :put, :key \"k\", :value \"v\"}\n";
    let puts = format!("{puts}{}", puts.replace("invoke", "ok"));
    let history = read_bytes(puts.as_bytes(), Format::PorcupineKv).expect("a history");
    assert_eq!(judged(&history).exit(), Exit::NothingRan);
}

#[test]
fn a_pass_counts_the_objects_that_were_never_read() {
    let log = "0 :invoke :add [:a 1]\n0 :ok :add [:a 1]\n0 :invoke :add [:b 1]\n0 :ok :add [:b 1]\n\
               1 :invoke :read [:b nil]\n1 :ok :read [:b #{1}]\n";
    let history = read_bytes(log.as_bytes(), Format::JepsenLog).expect("a history");
    let report = judged(&history).report;
    assert_eq!(report.verdict, Verdict::Holds);
    assert!(report.summary.ends_with("not checked: 1"), "{report:?}");
    let timed_out = log.replace("1 :ok", "1 :info");
    assert_eq!(verdict(&timed_out, Format::JepsenLog), Verdict::NotRun);
}

#[test]
fn a_wrapped_value_is_rejected() {
    let log =
        "4 :invoke :enqueue 250\n4 :ok :enqueue 250\n5 :invoke :dequeue nil\n5 :ok :dequeue 250\n";
    assert_eq!(verdict(log, Format::JepsenLog), Verdict::Holds);
    for (whole, wrapped, line) in [
        (":invoke :enqueue 250", ":invoke :enqueue\n250", 1),
        (":dequeue 250", ":dequeue \n  250", 4),
        (":dequeue 250", ":deq\nueue 250", 4),
        (":dequeue 250", ":dequeue 2\n50", 5),
    ] {
        let log = log.replace(whole, wrapped);
        let error = read_bytes(log.as_bytes(), Format::JepsenLog).expect_err(wrapped);
        assert!(error.line == line && error.what.contains("join"), "{error}");
    }
}

#[test]
fn finding_cites_the_lines_of_the_file() {
    let history = read_bytes(STALE.as_bytes(), Format::JepsenEdn).expect("a history");
    let judged = judged(&history);
    assert_eq!(judged.exit(), Exit::Violated);
    let finding = &judged.report.findings[0];
    assert_eq!(
        finding.title,
        "no order of the operations on key \"k\" explains how process 1 read 1 (lines 6 and 7)"
    );
    assert_eq!(finding.keys, ["\"k\""]);
    assert_eq!(finding.operations, [0, 1, 2]);
    let reported = finding.explanation.join("\n");
    assert_eq!(
        reported,
        "These 3 results cannot all be true of one register:
  lines 2 and 3: process 0 wrote 1
  lines 4 and 5: process 0 wrote 2
  lines 6 and 7: process 1 read 1
The value 1 is stale: it had been replaced, and no operation can have written it again in between."
    );
}

#[test]
fn unique_values_need_no_search() {
    let history = read_bytes(STALE.as_bytes(), Format::JepsenEdn).expect("a history");
    let options = Options {
        configurations_max: Some(0),
        ..Options::default()
    };
    let judged = judge(&history, &options).expect("a judgement");
    assert_eq!(judged.verdict(), Verdict::Violated);
    let fresh = STALE.replace(":read, :value [\"k\" 1]", ":read, :value [\"k\" 2]");
    let history = read_bytes(fresh.as_bytes(), Format::JepsenEdn).expect("a history");
    let judged = judge(&history, &options).expect("a judgement");
    assert_eq!(judged.exit(), Exit::Holds);
}

#[test]
fn stop_flag_interrupts_the_search() {
    let history = read_bytes(STALE.as_bytes(), Format::JepsenEdn).expect("a history");
    let History::Registers(mut all) = history else {
        panic!("registers")
    };
    // Repeat a value, so that the zone check does not apply.
    all.operations[1].op = all.operations[0].op;
    let stop = std::sync::atomic::AtomicBool::new(true);
    let options = Options {
        stop: Some(&stop),
        ..Options::default()
    };
    let judged = judge(&History::Registers(all), &options).expect("a judgement");
    assert_eq!(judged.exit(), Exit::Inconclusive);
    assert!(
        judged.report.summary.contains("stopped"),
        "{:?}",
        judged.report
    );
    assert!(judged.report.findings[0].explanation[0].ends_with("--timeout."));
}

#[test]
fn set_queue_and_mutex_violations_are_detected() {
    let set = r#"
{:process 0, :type :invoke, :f :add, :value "x"}
{:process 0, :type :ok, :f :add, :value "x"}
{:process 1, :type :invoke, :f :read, :value nil}
{:process 1, :type :ok, :f :read, :value #{"x"}}
"#;
    assert_eq!(edn(set), Verdict::Holds);
    assert_eq!(edn(&set.replace("#{\"x\"}", "#{}")), Verdict::Violated);
    let queue = r#"
{:process 0, :type :invoke, :f :enqueue, :value 1}
{:process 0, :type :ok, :f :enqueue, :value 1}
{:process 0, :type :invoke, :f :enqueue, :value 2}
{:process 0, :type :ok, :f :enqueue, :value 2}
{:process 1, :type :invoke, :f :dequeue, :value nil}
{:process 1, :type :ok, :f :dequeue, :value 1}
{:process 1, :type :invoke, :f :dequeue, :value nil}
{:process 1, :type :info, :f :dequeue, :value nil}
{:process 2, :type :invoke, :f :dequeue, :value nil}
{:process 2, :type :fail, :f :dequeue, :error :empty}
"#;
    assert_eq!(edn(queue), Verdict::Holds);
    let reordered = queue.replace(":f :dequeue, :value 1", ":f :dequeue, :value 2");
    assert_eq!(edn(&reordered), Verdict::Violated);
    let mutex = r#"
{:process 0, :type :invoke, :f :acquire, :value nil}
{:process 0, :type :ok, :f :acquire, :value nil}
{:process 1, :type :invoke, :f :acquire, :value nil}
{:process 1, :type :info, :f :acquire, :value nil}
{:process 0, :type :invoke, :f :release, :value nil}
{:process 0, :type :ok, :f :release, :value nil}
{:process 2, :type :invoke, :f :acquire, :value nil}
{:process 2, :type :ok, :f :acquire, :value nil}
"#;
    assert_eq!(edn(mutex), Verdict::Holds);
    assert_eq!(
        edn(&mutex.replace(":release", ":acquire")),
        Verdict::Violated
    );
}

#[test]
fn overlapping_calls_of_one_client_survive_the_export_to_edn() {
    let text = r#"{"c":0,"call":1,"ret":null,"op":"put","k":"a","v":1}
{"c":0,"call":2,"ret":5,"op":"put","k":"a","v":2}
{"c":0,"call":3,"ret":4,"op":"get","k":"a","v":2}
{"c":0,"call":4,"ret":9,"op":"get","k":"a","v":1}"#;
    assert_eq!(verdict(text, Format::CompactJsonl), Verdict::Holds);
    let stale = text.replace("\"v\":1}\n{", "\"v\":3}\n{");
    assert_eq!(verdict(&stale, Format::CompactJsonl), Verdict::Violated);
}

#[test]
fn empty_history_and_mismatched_models_or_formats_give_no_verdict() {
    let empty = read_bytes(b"INFO x\n", Format::JepsenLog).expect("a log");
    assert_eq!(judged(&empty).exit(), Exit::NothingRan);
    let options = Options::default();
    let options = Options {
        model: Some("queue"),
        ..options
    };
    let history = read_bytes(STALE.as_bytes(), Format::JepsenEdn).expect("a history");
    let wrong = judge(&history, &options).expect_err("another object");
    assert!(wrong.to_string().contains("the model queue cannot check"));
    let lists = "{:process 0, :type :invoke, :f :txn, :value [[:append 1 1]]}";
    let lists = read_bytes(lists.as_bytes(), Format::JepsenEdn).expect("transactions");
    let mut bytes = Vec::new();
    jepsen_edn(&lists, &mut bytes).expect("EDN");
    let again = read_bytes(&bytes, Format::JepsenEdn).expect("our own EDN");
    assert_eq!(again.len(), 1);
    assert!(own_jsonl(&history, Format::JepsenEdn, "b", Vec::new()).is_err());
}

/// Elle's anomalies are reported with line numbers of the file.
#[test]
fn list_append_anomalies_cite_the_lines_of_the_file() {
    let text = "{:process 0, :type :invoke, :f :txn, :value [[:append x 1]]}
{:process 0, :type :ok, :f :txn, :value [[:append x 1]]}
{:process 1, :type :invoke, :f :txn, :value [[:r x nil] [:append y 2]]}
{:process 1, :type :ok, :f :txn, :value [[:r x [1]] [:append y 2]]}
{:process 0, :type :invoke, :f :txn, :value [[:r y nil]]}
{:process 0, :type :ok, :f :txn, :value [[:r y [2]]]}";
    assert_eq!(verdict(text, Format::JepsenEdn), Verdict::Holds);
    let cut = &text[..text.len() - 30];
    assert_eq!(verdict(cut, Format::JepsenEdn), Verdict::Inconclusive);
    let stale = text.replace("[:r x [1]]", "[:r x []]");
    let history = read_bytes(stale.as_bytes(), Format::JepsenEdn).expect("transactions");
    let judged = judged(&history);
    assert_eq!(judged.exit(), Exit::Violated);
    let reported = judged.report.findings[0].explanation.join(" ");
    assert!(
        reported.contains("lines 1 and 2") && reported.contains("lines 3 and 4"),
        "{reported}"
    );
}

#[test]
fn a_read_of_a_set_with_a_duplicate_is_a_violation() {
    let text = "
{:process 0, :type :invoke, :f :add, :value 1}
{:process 0, :type :ok, :f :add, :value 1}
{:process 0, :type :invoke, :f :read, :value nil}
{:process 0, :type :ok, :f :read, :value [1 1]}
";
    assert_eq!(edn(text), Verdict::Violated);
    assert_eq!(edn(&text.replace("[1 1]", "[1]")), Verdict::Holds);
    let history = read_bytes(text.as_bytes(), Format::JepsenEdn).expect("a history");
    let report = format!("{:?}", judged(&history).report);
    assert!(report.contains("The value 1 was duplicated"), "{report}");
}

/// Checks a Jepsen log of operations that ran one after the other. Each is a function, an argument and a result.
fn judge_in_turn(operations: &[(&str, &str, &str)]) -> checker::verdict::CheckReport {
    let mut text = String::new();
    for (function, argument, result) in operations {
        for (kind, value) in [("invoke", argument), ("ok", result)] {
            text += &format!("{{:process 0, :type :{kind}, :f :{function}, :value {value}}}\n");
        }
    }
    judged(&read_bytes(text.as_bytes(), Format::JepsenEdn).expect("a history")).report
}

#[test]
fn a_missing_value_is_never_called_lost_and_is_stale_only_if_it_is_seen_again() {
    let write = ("write", "7", "7");
    let miss = ("read", "nil", "nil");
    let see = ("read", "nil", "7");
    let add = ("add", "7", "7");
    let (empty, full) = (("read", "nil", "#{}"), ("read", "nil", "#{7}"));
    let queue = [
        ("enqueue", "7", "7"),
        ("enqueue", "8", "8"),
        ("dequeue", "nil", "8"),
        ("dequeue", "nil", "7"),
    ];
    for (operations, is_stale) in [
        (&[write, miss, see][..], true),
        (&[write, write, miss, see], true),
        (&[write, miss], false),
        (&[write, miss, write, see], false),
        (&[add, empty, full], true),
        (&[add, empty, empty], false),
        (&queue, false),
    ] {
        let text = judge_in_turn(operations).findings[0].explanation.join("\n");
        assert!(
            text.contains("The value 7") && !text.contains("lost"),
            "{text}"
        );
        assert_eq!(text.contains("That result is stale"), is_stale, "{text}");
    }
}

#[test]
fn every_violated_key_is_reported_or_counted() {
    for (keys, listed, omitted) in [(4, 2, 0), (120, 50, 10)] {
        let written = |key: u32| format!("[{key} 1]");
        let values: Vec<_> = (0..keys)
            .map(|key| [written(key), format!("[{key} {}]", 1 + key % 2)])
            .collect();
        let operations: Vec<_> = values
            .iter()
            .flat_map(|[written, read]| {
                [
                    ("write", &**written, &**written),
                    ("read", &**read, &**read),
                ]
            })
            .collect();
        let report = judge_in_turn(&operations);
        assert_eq!(
            (report.findings.len(), report.findings_omitted),
            (listed, omitted)
        );
        assert_eq!(report.findings[1].keys, ["3"]);
        let extent = format!("in {} of {keys} independent objects: 1, 3", keys / 2);
        let text = report.findings[0].explanation.join("\n");
        assert!(text.contains(&extent), "{text}");
    }
}
