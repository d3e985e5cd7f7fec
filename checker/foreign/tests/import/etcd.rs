//! Reports of etcd's robustness test: a legal one, and each way to break it.

use checker::verdict::{Exit, Verdict};
use foreign::export::own_jsonl;
use foreign::import::judge::{Judged, Options};
use foreign::import::{EtcdHistory, Format, History, judge, read_bytes, read_path};
use tempfile::TempDir;

/// One operation as Go writes it: `(client, call, return, input, output)`.
type Op = (u32, u64, u64, String, String);

fn rendered(ops: &[Op], client: Option<u32>) -> String {
    ops.iter()
        .filter(|op| client.is_none_or(|client| op.0 == client))
        .map(|(client, call, ret, input, output)| {
            format!(
                "{{\n  \"ClientId\": {client},\n  \"Input\": {input},\n  \"Call\": {call},\n  \
                 \"Output\": {output},\n  \"Return\": {ret},\n  \"Metadata\": {output}\n}}\n"
            )
        })
        .collect()
}

fn report(name: &str, ops: &[Op], watch: &str) -> TempDir {
    let dir = TempDir::with_prefix(format!("report-{name}-")).expect("a directory");
    for (name, text) in [
        ("client-1/operations.json", rendered(ops, Some(1))),
        ("client-2/operations.json", rendered(ops, Some(2))),
        ("client-2/watch.json", watch.to_owned()),
    ] {
        let path = dir.path().join(name);
        std::fs::create_dir_all(path.parent().expect("a parent")).expect("a directory");
        // Like etcd's test, this writes no empty file.
        if !text.is_empty() {
            std::fs::write(path, text).expect("a file");
        }
    }
    dir
}

fn read(name: &str, ops: &[Op], watch: &str) -> History {
    let (format, history) = read_path(report(name, ops, watch).path(), None).expect("a report");
    assert_eq!(format, Format::EtcdRobustness);
    history
}

fn judged(history: &History) -> Judged {
    judge(history, &Options::default()).expect("a judgement")
}

/// The verdict on a report. Asserts that converting the report to JSONL does not change it.
fn verdict(name: &str, ops: &[Op]) -> Verdict {
    let history = read(name, ops, WATCH);
    let verdict = judged(&history).verdict();
    let mut bytes = Vec::new();
    own_jsonl(&history, Format::EtcdRobustness, "a test", &mut bytes).expect("JSONL");
    let again = read_bytes(&bytes, Format::HistoryJsonl).expect("our own JSONL");
    assert_eq!(judged(&again).verdict(), verdict, "{name}");
    verdict
}

const NOTHING: &str = r#""LeaseGrant": null, "LeaseRevoke": null, "Range": null, "Txn": null, "Defragment": null, "Compact": null"#;

fn input(kind: &str, field: &str, request: &str) -> String {
    let fields = NOTHING.replace(
        &format!("\"{field}\": null"),
        &format!("\"{field}\": {request}"),
    );
    format!("{{\"Type\": \"{kind}\", {fields}}}")
}

fn output(field: &str, response: &str, revision: i64) -> String {
    let fields = NOTHING.replace(
        &format!("\"{field}\": null"),
        &format!("\"{field}\": {response}"),
    );
    format!(
        "{{{fields}, \"ClientError\": \"\", \"Revision\": {revision}, \"member-id\": \"8211f1d0f64f3269\", \
         \"Persisted\": false, \"PersistedRevision\": 0, \"Error\": \"\"}}"
    )
}

fn failed(error: &str) -> String {
    format!(
        "{{{NOTHING}, \"ClientError\": \"\", \"Revision\": 0, \"Persisted\": false, \
         \"PersistedRevision\": 0, \"Error\": \"{error}\"}}"
    )
}

fn operation(kind: &str, key: &str, value: &str, lease: i64) -> String {
    format!(
        "{{\"Type\": \"{kind}-operation\", \"Range\": {{\"Start\": \"{key}\", \"End\": \"\", \"Limit\": 0, \"KeysOnly\": false}}, \
         \"Put\": {{\"Key\": \"{key}\", \"Value\": {{{value}}}, \"LeaseID\": {lease}}}, \"Delete\": {{\"Key\": \"{key}\"}}}}"
    )
}

fn txn(conditions: &str, success: &[String], failure: &[String]) -> String {
    let request = format!(
        "{{\"Conditions\": {conditions}, \"OperationsOnSuccess\": [{}], \"OperationsOnFailure\": {}}}",
        success.join(","),
        if failure.is_empty() {
            "null".to_owned()
        } else {
            format!("[{}]", failure.join(","))
        }
    );
    input("txn", "Txn", &request)
}

fn put(key: &str, value: &str) -> String {
    let value = format!("\"Value\": \"{value}\"");
    txn("null", &[operation("put", key, &value, 0)], &[])
}

fn put_done(revision: i64) -> String {
    let txn = r#"{"Failure": false, "Results": [{"KVs": null, "Count": 0, "Deleted": 0}]}"#;
    output("Txn", txn, revision)
}

fn range(start: &str, end: &str, limit: i64, revision: i64, keys_only: bool) -> String {
    let request = format!(
        "{{\"Start\": \"{start}\", \"End\": \"{end}\", \"Limit\": {limit}, \"KeysOnly\": {keys_only}, \"Revision\": {revision}}}"
    );
    input("range", "Range", &request)
}

fn kv(key: &str, value: &str, mod_revision: i64, version: i64) -> String {
    format!(
        "{{\"Key\": \"{key}\", \"Value\": {{{value}}}, \"ModRevision\": {mod_revision}, \"Version\": {version}}}"
    )
}

fn shown(kvs: &[String], count: i64, revision: i64) -> String {
    let answer = format!("{{\"KVs\": [{}], \"Count\": {count}}}", kvs.join(","));
    output("Range", &answer, revision)
}

const WATCH: &str = r#"{
  "Request": {"Key": "", "Revision": 5, "WithPrefix": true, "WithProgressNotify": true, "WithPrevKV": true},
  "Responses": [
    {"Events": [{"Type": "put-operation", "Key": "a", "Value": {"Value": "lost"}, "Revision": 5, "IsCreate": false,
                 "PrevValue": {"Value": {"Value": "2"}, "ModRevision": 3, "Version": 2}}],
     "Revision": 5, "Time": 400},
    {"IsProgressNotify": true, "Revision": 5, "Time": 900}
  ]
}
"#;

/// 32-bit FNV-1a of `a value of more than twenty bytes`.
const LONG: &str = "a value of more than twenty bytes";
const LONG_HASH: &str = "\"Hash\": 684236440";

fn text(value: &str) -> String {
    format!("\"Value\": \"{value}\"")
}

/// A report of a correct store, with no concurrent operations.
fn legal() -> Vec<Op> {
    let guard = |revision: i64| {
        format!("[{{\"Key\": \"a\", \"ExpectedRevision\": {revision}, \"ExpectedVersion\": 0}}]")
    };
    let result = |kvs: &[String], deleted: i64| {
        let (kvs, count) = (format!("[{}]", kvs.join(",")), kvs.len());
        format!("{{\"KVs\": {kvs}, \"Count\": {count}, \"Deleted\": {deleted}}}")
    };
    let steps: Vec<(u32, String, String)> = vec![
        (1, range("a", "", 0, 0, false), shown(&[], 0, 1)),
        (1, put("a", "1"), put_done(2)),
        (2, put("a", "2"), put_done(3)),
        (
            1,
            range("a", "", 0, 0, false),
            shown(&[kv("a", &text("2"), 3, 2)], 1, 3),
        ),
        (1, put("b", "3"), put_done(4)),
        // This put timed out, but created revision 5.
        (2, put("a", "lost"), failed("context deadline exceeded")),
        (
            1,
            range("a", "c", 0, 0, false),
            shown(
                &[kv("a", &text("lost"), 5, 3), kv("b", &text("3"), 4, 1)],
                2,
                5,
            ),
        ),
        (
            1,
            range("a", "c", 1, 0, false),
            shown(&[kv("a", &text("lost"), 5, 3)], 2, 5),
        ),
        (
            1,
            range("a", "c", 0, 0, true),
            shown(&[kv("a", "", 5, 3), kv("b", "", 4, 1)], 2, 5),
        ),
        (
            1,
            range("a", "", 0, 3, false),
            shown(&[kv("a", &text("2"), 3, 2)], 1, 5),
        ),
        (
            2,
            txn(&guard(5), &[operation("put", "a", &text("cas"), 0)], &[]),
            put_done(6),
        ),
        (
            2,
            txn(
                &guard(5),
                &[operation("put", "a", &text("no"), 0)],
                &[operation("range", "b", "", 0)],
            ),
            output(
                "Txn",
                &format!(
                    "{{\"Failure\": true, \"Results\": [{}]}}",
                    result(&[kv("b", &text("3"), 4, 1)], 0)
                ),
                6,
            ),
        ),
        (
            1,
            txn(
                "null",
                &[
                    operation("range", "a", "", 0),
                    operation("put", "c", &text(LONG), 0),
                    operation("delete", "b", "", 0),
                ],
                &[],
            ),
            output(
                "Txn",
                &format!(
                    "{{\"Failure\": false, \"Results\": [{},{},{}]}}",
                    result(&[kv("a", &text("cas"), 6, 4)], 0),
                    result(&[], 0),
                    result(&[], 1)
                ),
                7,
            ),
        ),
        (
            1,
            range("a", "z", 0, 0, false),
            shown(
                &[kv("a", &text("cas"), 6, 4), kv("c", LONG_HASH, 7, 1)],
                2,
                7,
            ),
        ),
        (
            2,
            input("leaseGrant", "LeaseGrant", "{\"LeaseID\": 77}"),
            output("LeaseGrant", "{\"LeaseID\": 0}", 7),
        ),
        (
            2,
            txn("null", &[operation("put", "d", &text("leased"), 77)], &[]),
            put_done(8),
        ),
        (
            1,
            range("d", "", 0, 0, false),
            shown(&[kv("d", &text("leased"), 8, 1)], 1, 8),
        ),
        (
            2,
            input("leaseRevoke", "LeaseRevoke", "{\"LeaseID\": 77}"),
            output("LeaseRevoke", "{}", 9),
        ),
        (1, range("d", "", 0, 0, false), shown(&[], 0, 9)),
        (
            1,
            input("compact", "Compact", "{\"Revision\": 6}"),
            output("Compact", "{}", -1),
        ),
        (
            1,
            input("compact", "Compact", "{\"Revision\": 5}"),
            failed("").replace(
                "\"ClientError\": \"\"",
                "\"ClientError\": \"mvcc: required revision has been compacted\"",
            ),
        ),
        (
            1,
            input("defragment", "Defragment", "{}"),
            output("Defragment", "{}", -1),
        ),
        (
            2,
            range("a", "", 0, 0, false),
            failed("etcdserver: request timed out"),
        ),
        (
            2,
            txn("null", &[operation("delete", "a", "", 0)], &[]),
            output(
                "Txn",
                &format!("{{\"Failure\": false, \"Results\": [{}]}}", result(&[], 1)),
                10,
            ),
        ),
    ];
    (0..)
        .zip(steps)
        .map(|(step, (client, input, output))| {
            (client, 100 * step + 10, 100 * step + 20, input, output)
        })
        .collect()
}

#[test]
fn watches_of_a_report_are_checked() {
    let broken = [
        (
            "\"Revision\": 5, \"Time\": 900",
            "\"Revision\": 9, \"Time\": 900",
            "bookmarkable",
        ),
        ("\"ModRevision\": 3", "\"ModRevision\": 2", "prev-kv"),
        (
            "\"Revision\": 5, \"WithPrefix\"",
            "\"Revision\": 3, \"WithPrefix\"",
            "resumable",
        ),
        ("\"IsCreate\": false", "\"IsCreate\": true", "prev-kv"),
    ];
    for (was, is, property) in broken {
        let judged = judged(&read("watches", &legal(), &WATCH.replacen(was, is, 1)));
        assert_eq!(judged.report.verdict, Verdict::Holds, "{judged:?}");
        assert_eq!(judged.exit(), Exit::Violated, "{judged:?}");
        let title = &judged.watches.expect("watches").findings[0].title;
        assert!(title.starts_with(property), "{title}");
    }
}

/// A report in which no read shows a version, and revision 5 has no acknowledged writer. Returns its operations and the
/// events of each revision from 2 on.
fn unread_writes() -> (Vec<Op>, Vec<String>) {
    let write = |key: &str, value: &str, lease| operation("put", key, &text(value), lease);
    let deleted = r#"{"Failure": false, "Results": [{"Deleted": 1}]}"#;
    let lease = "{\"LeaseID\": 7}";
    let steps = [
        (range("a", "", 0, 0, false), shown(&[], 0, 1)),
        (put("a", "1"), put_done(2)),
        (put("a", "2"), put_done(3)),
        (
            txn("null", &[operation("delete", "a", "", 0)], &[]),
            output("Txn", deleted, 4),
        ),
        (put("z", "never applied"), failed("timed out")),
        (
            txn("null", &[write("a", "3", 0), write("b", "4", 0)], &[]),
            failed("timed out"),
        ),
        (
            input("leaseGrant", "LeaseGrant", lease),
            output("LeaseGrant", "{}", 5),
        ),
        (txn("null", &[write("c", "5", 7)], &[]), put_done(6)),
        (
            input("leaseRevoke", "LeaseRevoke", lease),
            output("LeaseRevoke", "{}", 7),
        ),
        (put("c", "6"), put_done(8)),
    ];
    let ops = (0..)
        .zip(steps)
        .map(|(step, (input, output))| (1, 100 * step + 10, 100 * step + 20, input, output));
    let event = |kind: &str, key: &str, value: &str, revision: i64, is_create: bool| {
        format!(
            r#"{{"Type":"{kind}-operation","Key":"{key}","Value":{{"Value":"{value}"}},"Revision":{revision},"IsCreate":{is_create}}}"#
        )
    };
    let events = vec![
        event("put", "a", "1", 2, true),
        event("put", "a", "2", 3, false),
        event("delete", "a", "", 4, false),
        event("put", "a", "3", 5, true) + "," + &event("put", "b", "4", 5, true),
        event("put", "c", "5", 6, true),
        event("delete", "c", "", 7, false),
        event("put", "c", "6", 8, true),
    ];
    (ops.collect(), events)
}

/// A watch of a prefix with one response for each element: a list of events, or the revision of a progress notification.
fn watch_of(prefix: &str, start: i64, responses: &[String]) -> String {
    let responses = responses.iter().filter(|events| !events.is_empty());
    let responses = responses.map(|events| {
        if events.parse::<i64>().is_ok() {
            return format!(r#"{{"IsProgressNotify":true,"Revision":{events},"Time":5000}}"#);
        }
        let (_, last) = events.rsplit_once("\"Revision\":").expect("an event");
        let (revision, _) = last.split_once(',').expect("IsCreate");
        format!(r#"{{"Events":[{events}],"Revision":{revision},"Time":5000}}"#)
    });
    format!(
        r#"{{"Request":{{"Key":"{prefix}","Revision":{start},"WithPrefix":true,"WithPrevKV":true}},"Responses":[{}]}}"#,
        responses.collect::<Vec<_>>().join(",")
    )
}

/// The kind of the first violation, or the verdict. Asserts that converting the report does not change the verdict.
fn outcome(name: &str, ops: &[Op], watch: &str) -> String {
    let history = read(name, ops, watch);
    let result = judged(&history);
    let mut bytes = Vec::new();
    own_jsonl(&history, Format::EtcdRobustness, "a test", &mut bytes).expect("JSONL");
    let again = read_bytes(&bytes, Format::HistoryJsonl).expect("our own JSONL");
    assert_eq!(judged(&again).verdict(), result.verdict(), "{name}");
    let violated = result
        .checks()
        .find(|check| check.verdict == Verdict::Violated);
    match violated.and_then(|check| check.findings[0].kind.as_ref()) {
        Some(kind) => kind.what.clone(),
        None => format!("{:?}", result.verdict()),
    }
}

#[test]
fn each_rule_of_etcds_watch_validation_applies_without_reads() {
    let (ops, events) = unread_writes();
    let replace = |revision: usize, from: &str, to: &str| {
        assert!(events[revision - 2].contains(from), "{from}");
        (revision, events[revision - 2].replacen(from, to, 1))
    };
    let previous = |revision: usize, value: &str, mod_revision: i64, version: i64| {
        let field = format!(
            r#""PrevValue":{{"Value":{{"Value":"{value}"}},"ModRevision":{mod_revision},"Version":{version}}},"Key""#
        );
        replace(revision, "\"Key\"", &field)
    };
    let split = events[3].find(",{").expect("two events");
    let (first, second) = (&events[3][..split], &events[3][split + 1..]);
    let stray = events[6].replace(":8,", ":9,").replace("true", "false");
    let cases = [
        (previous(4, "2", 3, 2), "Holds"),
        (replace(2, "true", "false"), "is-create"),
        (replace(3, "false", "true"), "is-create"),
        (replace(5, "true", "false"), "is-create"),
        (replace(8, "true", "false"), "is-create"),
        (replace(4, "false", "true"), "reliable"),
        (previous(4, "2", 3, 1), "prev-kv"),
        (previous(4, "1", 2, 1), "prev-kv"),
        (previous(4, "9", 3, 2), "prev-kv"),
        (replace(5, "\"3\"", "\"9\""), "reliable"),
        ((5, String::new()), "reliable"),
        ((5, first.to_owned()), "reliable"),
        ((7, String::new()), "reliable"),
        ((8, format!("{},{stray}", events[6])), "reliable"),
        ((5, format!("{first},{first},{second}")), "unique"),
        ((3, format!("{},{first}", events[1])), "ordered"),
        ((3, "3".to_owned()), "reliable"),
    ];
    let mut wrong = Vec::new();
    for ((revision, changed), expected) in cases {
        let mut events = events.clone();
        events[revision - 2].clone_from(&changed);
        let found = outcome("rules", &ops, &watch_of("", 1, &events));
        if found != expected {
            wrong.push(format!("{revision} {changed}: {found}, not {expected}"));
        }
    }
    assert_eq!(wrong, [""; 0]);

    let after_progress = ["2".to_owned(), events[2].clone()];
    let skipped = outcome("rules", &ops, &watch_of("", 0, &after_progress));
    assert_eq!(skipped, "resumable");
    let of_other_key = outcome("rules", &ops, &watch_of("b", 0, &events[..1]));
    assert_eq!(of_other_key, "filtered");
}

#[test]
fn a_watch_is_right_if_any_order_explains_it() {
    let (ops, events) = unread_writes();
    // Either of the two writes with an unknown result may have made revision 5.
    let silent = ["8".to_owned()];
    let of_z = events[0]
        .replace("\"a\"", "\"z\"")
        .replace("\"1\"", "\"never applied\"")
        .replace(":2,", ":5,");
    let watches = [
        (watch_of("b", 1, &silent), "Holds"),
        (watch_of("z", 1, &silent), "Holds"),
        (watch_of("z", 1, &[of_z]), "Holds"),
        (watch_of("", 6, &events[4..]), "Holds"),
        (
            watch_of("b", 1, &silent) + &watch_of("z", 1, &silent),
            "reliable",
        ),
    ];
    for (watch, expected) in watches {
        assert_eq!(outcome("any-order", &ops, &watch), expected, "{watch}");
    }
    let old_format = watch_of("", 1, &events)
        .replace(",\"WithPrevKV\":true", "")
        .replace(",\"IsCreate\":true", "");
    assert_eq!(outcome("any-order", &ops, &old_format), "Holds");
}

#[test]
fn a_number_that_one_key_value_lacks_is_wrong() {
    for (from, to) in [
        ("\"Version\": 2", "\"Version\": 0"),
        ("\"ModRevision\": 3", "\"ModRevision\": 0"),
    ] {
        let mut ops = legal();
        ops[3].4 = ops[3].4.replace(from, to);
        assert_eq!(outcome("lacking", &ops, WATCH), "content", "{to}");
    }
    let watch = WATCH.replace("\"Version\": 2", "\"Version\": 0");
    assert_eq!(outcome("lacking", &legal(), &watch), "content");
}

#[test]
fn a_legal_report_holds() {
    let history = read("legal", &legal(), WATCH);
    let judged = judged(&history);
    assert_eq!(judged.verdict(), Verdict::Holds, "{judged:?}");
    let History::Etcd(EtcdHistory {
        lines,
        files,
        left_out,
        is_whole,
        ..
    }) = &history
    else {
        panic!("etcd")
    };
    assert_eq!((lines.len(), *left_out, *is_whole), (24, 1, true));
    assert_eq!(
        files,
        &[
            "client-1/operations.json",
            "client-2/operations.json",
            "client-2/watch.json"
        ]
    );
    assert_eq!(verdict("legal-2", &legal()), Verdict::Holds);
}

#[test]
fn each_mutation_is_found() {
    let mutations: [(&str, usize, &str, &str); 19] = [
        ("another value", 3, "\"Value\": \"2\"", "\"Value\": \"1\""),
        ("another version", 3, "\"Version\": 2", "\"Version\": 1"),
        (
            "another mod revision",
            3,
            "\"ModRevision\": 3",
            "\"ModRevision\": 2",
        ),
        ("a stale revision", 3, "\"Revision\": 3", "\"Revision\": 2"),
        (
            "a second writer of a revision",
            4,
            "\"Revision\": 4",
            "\"Revision\": 3",
        ),
        ("a value that nobody wrote", 6, "lost", "found"),
        ("a wrong count", 6, "\"Count\": 2", "\"Count\": 3"),
        (
            "a wrong count beside a limit",
            7,
            "\"Count\": 2",
            "\"Count\": 3",
        ),
        ("a key too much", 8, "\"Key\": \"b\"", "\"Key\": \"bb\""),
        (
            "keys only, another version",
            8,
            "\"ModRevision\": 4, \"Version\": 1",
            "\"ModRevision\": 4, \"Version\": 2",
        ),
        ("keys out of order", 8, "\"Key\": \"a\"", "\"Key\": \"z\""),
        ("another past", 9, "\"Value\": \"2\"", "\"Value\": \"1\""),
        (
            "the wrong branch",
            10,
            "\"Failure\": false",
            "\"Failure\": true",
        ),
        (
            "a read in a failed transaction",
            11,
            "\"Value\": \"3\"",
            "\"Value\": \"4\"",
        ),
        (
            "a read in a transaction",
            12,
            "\"Version\": 4",
            "\"Version\": 5",
        ),
        (
            "a delete of nothing",
            12,
            "\"Deleted\": 1",
            "\"Deleted\": 0",
        ),
        (
            "another hash",
            13,
            "\"Hash\": 684236440",
            "\"Hash\": 684236441",
        ),
        (
            "a key that outlives its lease",
            18,
            "{\"KVs\": [], \"Count\": 0}",
            "{\"KVs\": [{\"Key\": \"d\", \"Value\": {\"Value\": \"leased\"}, \"ModRevision\": 8, \"Version\": 1}], \"Count\": 1}",
        ),
        ("deleted twice", 23, "\"Deleted\": 1", "\"Deleted\": 2"),
    ];
    for (name, index, from, to) in mutations {
        let mut ops = legal();
        let (client, call, ret, input, output) = &ops[index];
        assert!(output.contains(from), "{name}: {output}");
        let mut output = output.replacen(from, to, 1);
        if name == "the wrong branch" {
            output = output.replace("{\"KVs\": null, \"Count\": 0, \"Deleted\": 0}", "");
        }
        ops[index] = (*client, *call, *ret, input.clone(), output);
        let history = read(&name.replace(' ', "-"), &ops, WATCH);
        let judged = judged(&history);
        assert_eq!(judged.verdict(), Verdict::Violated, "{name}: {judged:#?}");
        assert_eq!(judged.exit(), Exit::Violated);
        let found = &judged.report.findings[0];
        assert!(
            found
                .explanation
                .iter()
                .any(|line| line.contains(".json line ")),
            "{found:#?}"
        );
    }
}

#[test]
fn incomplete_reports_are_violated_only_by_self_contained_evidence() {
    // Without the first client's requests a contradiction proves nothing.
    let alone = rendered(&legal(), Some(2));
    let history = read_bytes(alone.as_bytes(), Format::EtcdRobustness).expect("operations");
    assert_ne!(judged(&history).exit(), Exit::Violated);
    let options = Options {
        is_whole: true,
        ..Options::default()
    };
    let vouched = judge(&history, &options).expect("a judgement");
    assert_eq!(vouched.exit(), Exit::Violated);

    // A revision that goes back, or two writes at one revision, is a violation regardless.
    let mut ops = legal();
    ops[6].4 = ops[6].4.replace("\"Revision\": 5", "\"Revision\": 3");
    let back = rendered(&ops, Some(1));
    let history = read_bytes(back.as_bytes(), Format::EtcdRobustness).expect("operations");
    assert_eq!(judged(&history).exit(), Exit::Violated);
    let mut ops = legal();
    ops[4].4 = ops[4].4.replace("\"Revision\": 4", "\"Revision\": 2");
    let twice = rendered(&ops, Some(1));
    let history = read_bytes(twice.as_bytes(), Format::EtcdRobustness).expect("operations");
    assert_eq!(judged(&history).exit(), Exit::Violated);

    // A failed put that is marked as persisted holds if the order includes it. Otherwise the
    // verdict is inconclusive.
    let mut ops = legal();
    ops[5].4 = failed("").replace("\"Persisted\": false", "\"Persisted\": true");
    assert_eq!(judged(&read("persisted", &ops, WATCH)).exit(), Exit::Holds);
    let mut extra = ops[5].clone();
    extra.3 = put("z", "never seen");
    (extra.1, extra.2) = (9000, 9001);
    ops.push(extra);
    assert_eq!(
        judged(&read("persisted-too", &ops, WATCH)).exit(),
        Exit::Inconclusive
    );

    // A file that ends within an operation.
    let temporary = report("cut", &legal(), WATCH);
    let dir = temporary.path();
    let file = dir.join("client-2/operations.json");
    let whole = std::fs::read_to_string(&file).expect("a file");
    std::fs::write(&file, &whole[..whole.len() - 40]).expect("a file");
    let (_, history) = read_path(dir, None).expect("a report");
    assert_eq!(judged(&history).exit(), Exit::Inconclusive);
    assert!(
        history
            .cut()
            .is_some_and(|cut| cut.what.contains("client-2")),
        "{:?}",
        history.cut()
    );

    let error = read_path(&dir.join("client-1"), None).expect_err("no report");
    assert!(error.to_string().contains("client-N"), "{error}");
}

#[test]
fn compact_jsonl_revisions_are_checked() {
    let text = r#"{"c":0,"call":10,"ret":20,"op":"put","k":"k3","v":1,"mod":null,"rev":2}
{"c":1,"call":30,"ret":null,"op":"put","k":"k3","v":2,"mod":null,"rev":null}
{"c":2,"call":40,"ret":50,"op":"get","k":"k3","v":2,"mod":3,"rev":3}
{"c":2,"call":60,"ret":70,"op":"get","k":"k4","v":null,"mod":null,"rev":3}
{"c":0,"call":60,"ret":75,"op":"put","k":"k3","v":3,"mod":null,"rev":4}
{"c":2,"call":80,"ret":90,"op":"get","k":"k3","v":3,"mod":4,"rev":4}"#;
    let verdict = |text: &str| {
        let history = read_bytes(text.as_bytes(), Format::CompactJsonl).expect("a history");
        let judged = judged(&history);
        assert_eq!(judged.model, "etcd");
        judged.verdict()
    };
    assert_eq!(verdict(text), Verdict::Holds);
    assert_eq!(
        verdict(&text.replace("\"v\":3,\"mod\":4", "\"v\":2,\"mod\":3")),
        Verdict::Violated
    );
    assert_eq!(
        verdict(&text.replace("\"v\":3,\"mod\":4", "\"v\":2,\"mod\":4")),
        Verdict::Violated
    );
    assert_eq!(
        verdict(&text.replace("\"mod\":4,\"rev\":4", "\"mod\":4,\"rev\":3")),
        Verdict::Violated
    );
}
