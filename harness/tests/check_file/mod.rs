//! `gauntlet check FILE` and `gauntlet history convert`, through the real command.

mod jepsen;
pub(crate) mod report;
mod robustness;

use std::fs::File;
use std::io::{Read as _, Write as _};
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use flate2::Compression;
use flate2::read::GzDecoder;
use flate2::write::GzEncoder;
use zip::ZipWriter;
use zip::write::SimpleFileOptions;

fn gauntlet(args: &[&str], dir: &Path) -> Output {
    Command::new(env!("CARGO_BIN_EXE_gauntlet"))
        .args(args)
        .current_dir(dir)
        .output()
        .expect("the command")
}

fn code(output: &Output) -> i32 {
    output.status.code().expect("an exit code")
}

fn stdout(output: &Output) -> &str {
    std::str::from_utf8(&output.stdout).expect("text")
}

fn stderr(output: &Output) -> &str {
    std::str::from_utf8(&output.stderr).expect("text")
}

fn json(output: &Output) -> serde_json::Value {
    serde_json::from_slice(&output.stdout).expect("one JSON object")
}

#[test]
fn timeout_applies_to_a_run_directory_and_its_archive() {
    let archive = concat!(
        env!("CARGO_MANIFEST_DIR"),
        "/tests/recorded/3.6.17/defrag-crash.tar.gz"
    );
    let dir = tempfile::tempdir().expect("a directory");
    let mut tar = tar::Archive::new(GzDecoder::new(File::open(archive).expect("the archive")));
    tar.unpack(dir.path().join("run")).expect("the run");
    for path in [archive, "run"] {
        let check = |timeout| gauntlet(&["check", path, "--timeout", timeout], dir.path());
        assert_eq!(code(&check("1h")), 0);
        let stopped = check("0s");
        let text = stdout(&stopped);
        assert_eq!(code(&stopped), 2, "{text}");
        assert!(text.contains("the search reached its time limit"), "{text}");
    }
}

/// Creates a temporary directory with these files.
fn files(all: &[(&str, &str)]) -> tempfile::TempDir {
    let dir = tempfile::tempdir().expect("a directory");
    for (name, text) in all {
        let path = dir.path().join(name);
        std::fs::create_dir_all(path.parent().expect("a parent")).expect("a directory");
        std::fs::write(path, text).expect("a file");
    }
    dir
}

const STALE_LOG: &str = include_str!("stale.log");

const FRESH_EDN: &str = "\
{:process 0, :type :invoke, :f :write, :value 1}
{:process 0, :type :ok, :f :write, :value 1}
{:process 1, :type :invoke, :f :read, :value nil}
{:process 1, :type :ok, :f :read, :value 1}
";

#[test]
fn violation_is_printed_with_its_proof() {
    let dir = files(&[("jepsen.log", STALE_LOG)]);
    let output = gauntlet(&["check", "jepsen.log"], dir.path());
    assert_eq!(code(&output), 1, "{}", stderr(&output));
    assert_eq!(stdout(&output), include_str!("stale.txt"));
}

#[test]
fn a_read_of_a_failed_write_cites_that_write() {
    let log = |operations: &[(&str, &str, &str, &str)]| -> String {
        let lines = operations.iter().map(|(f, sent, end, received)| {
            format!("0 :invoke :{f} {sent}\n0 :{end} :{f} {received}\n")
        });
        lines.collect()
    };
    let write = |value, end| ("write", value, end, value);
    let read = |value| ("read", "nil", "ok", value);
    for (operations, is_cited) in [
        (
            &[write("7", "ok"), write("41", "fail"), read("41")][..],
            true,
        ),
        (
            &[
                ("add", "7", "ok", "7"),
                ("add", "41", "fail", "41"),
                read("#{7 41}"),
            ],
            true,
        ),
        (
            &[
                write("[:a 7]", "ok"),
                write("[:b 41]", "fail"),
                ("read", "[:a nil]", "ok", "[:a 41]"),
            ],
            false,
        ),
        (&[write("7", "ok"), read("41"), write("41", "fail")], false),
        (
            &[
                write("7", "ok"),
                write("41", "fail"),
                write("41", "ok"),
                write("7", "ok"),
                read("41"),
            ],
            false,
        ),
    ] {
        let dir = files(&[("log", &log(operations))]);
        let output = gauntlet(&["check", "log"], dir.path());
        let text = stdout(&output);
        assert_eq!(code(&output), 1, "{text}{}", stderr(&output));
        assert_eq!(text.contains("recorded as :fail"), is_cited, "{text}");
        assert_eq!(text.contains("is from lines 3 and 4"), is_cited, "{text}");
    }
}

#[test]
fn exit_code_reflects_the_verdict_or_usage_error() {
    let cut = format!("{FRESH_EDN}{{:process 2, :type");
    let dir = files(&[
        ("fresh.edn", FRESH_EDN),
        ("cut.edn", &cut),
        ("empty.edn", "{:process :nemesis}"),
        (
            "wrong.edn",
            "{:process 0, :type :invoke, :f :write, :value 1}\n {:process 0, :type :begin, :f :x}",
        ),
        (
            "lists.edn",
            "{:process 0, :type :invoke, :f :txn, :value [[:append 1 1]]}",
        ),
        ("notes.txt", "nothing of the kind\n"),
    ]);
    let check = |args: &[&str]| {
        let output = gauntlet(&[&["check"], args].concat(), dir.path());
        let text = format!("{}{}", stdout(&output), stderr(&output));
        (code(&output), text)
    };
    assert_eq!(check(&["fresh.edn"]).0, 0);
    assert_eq!(check(&["fresh.edn", "--model", "register"]).0, 0);
    assert_eq!(check(&["fresh.edn", "--timeout", "0s"]).0, 2);
    let (exit, text) = check(&["cut.edn"]);
    assert_eq!(exit, 2, "{text}");
    assert!(text.contains("cut short: line 5, column 1"), "{text}");
    assert_eq!(check(&["empty.edn"]).0, 4);
    let usage = [
        (
            vec!["wrong.edn"],
            "wrong.edn: line 2, column 2: unknown type :begin",
        ),
        (vec!["notes.txt"], "--format"),
        (vec!["missing.edn"], "missing.edn does not exist"),
        (vec!["fresh.edn", "--model", "queue"], "omit --model"),
        (
            vec!["fresh.edn", "--format", "jepsen"],
            "expected one of history-jsonl",
        ),
        (vec!["fresh.edn", "--write"], "needs a run directory"),
        (vec![".", "--threads", "2"], "--threads"),
        (vec!["lists.edn", "--model", "mutex"], "mutex"),
    ];
    for (args, expected) in usage {
        let (exit, text) = check(&args);
        assert_eq!(exit, 64, "{args:?}: {text}");
        assert!(text.contains(expected), "{args:?}: {text}");
    }
}

#[test]
fn json_output_has_the_verdict_and_findings() {
    let dir = files(&[("jepsen.log", STALE_LOG)]);
    let output = gauntlet(&["check", "--json", "jepsen.log"], dir.path());
    let judgement = json(&output);
    assert_eq!(judgement["verdict"], "violated");
    assert_eq!(judgement["exit"], 1);
    assert_eq!(judgement["format"], "jepsen-log");
    assert_eq!(judgement["model"], "cas-register");
    assert_eq!(
        judgement["checks"][0]["findings"][0]["operations"],
        serde_json::json!([2, 3])
    );
}

#[test]
fn history_convert_keeps_verdicts_and_rejects_bad_arguments() {
    let compact = "{\"c\":0,\"call\":1,\"ret\":2,\"op\":\"put\",\"k\":\"a\",\"v\":1,\"rev\":2}\n\
                   {\"c\":0,\"call\":3,\"ret\":null,\"op\":\"put\",\"k\":\"a\",\"v\":2}\n\
                   {\"c\":1,\"call\":4,\"ret\":5,\"op\":\"get\",\"k\":\"a\",\"v\":1,\"mod\":2,\"rev\":2}\n";
    let stale = compact.replace("\"v\":1,\"mod\":2,", "\"v\":3,\"mod\":2,");
    let kv = "{:process 0, :type :invoke, :f :append, :key \"0\", :value \"x\"}\n";
    let dir = files(&[
        ("jepsen.log", STALE_LOG),
        ("fresh.edn", FRESH_EDN),
        ("fresh.jsonl", compact),
        ("stale.jsonl", &stale),
        ("kv.txt", kv),
    ]);
    let run = |args: &[&str]| gauntlet(args, dir.path());
    for (input, to, exit) in [
        ("jepsen.log", "jepsen-edn", 1),
        ("fresh.edn", "jepsen-edn", 0),
        ("fresh.jsonl", "jepsen-edn", 0),
        ("stale.jsonl", "jepsen-edn", 1),
        ("fresh.jsonl", "history-jsonl", 0),
        ("stale.jsonl", "history-jsonl", 1),
    ] {
        let output = format!("{input}.{to}");
        let converted = run(&["history", "convert", input, &output, "--to", to]);
        assert_eq!(code(&converted), 0, "{input}: {}", stderr(&converted));
        let checked = run(&["check", &output]);
        assert_eq!(code(&checked), exit, "{input}: {}", stdout(&checked));
        assert_eq!(code(&run(&["check", input])), exit, "{input}");
    }
    let reported = run(&[
        "history",
        "convert",
        "jepsen.log",
        "told.edn",
        "--to",
        "jepsen-edn",
    ]);
    assert_eq!(
        stdout(&reported),
        "told.edn: jepsen-log to jepsen-edn, 4 operations\n  \
         not expressed: 1 operations that failed or carry no information\n"
    );
    for (args, expected) in [
        (
            ["fresh.edn", "told.edn", "--to", "jepsen-edn"],
            "already exists",
        ),
        (
            ["fresh.edn", "x", "--to", "history-jsonl"],
            "cannot express",
        ),
        (["kv.txt", "x", "--to", "jepsen-edn"], "cannot express"),
        (
            ["fresh.edn", "x", "--to", "jepsen-log"],
            "cannot convert to",
        ),
    ] {
        let output = run(&[&["history", "convert"], &args[..]].concat());
        assert_eq!(code(&output), 64, "{args:?}");
        assert!(
            stderr(&output).contains(expected),
            "{args:?}: {}",
            stderr(&output)
        );
    }
    assert!(!dir.path().join("x").exists());
    assert!(!dir.path().join("x.part").exists());
}

#[test]
fn etcd_robustness_report_directory_is_checked() {
    let operation = |call: u64, input: &str, output: &str| {
        format!(
            "{{\"ClientId\":1,\"Input\":{input},\"Call\":{call},\"Output\":{output},\"Return\":{}}}\n",
            call + 5
        )
    };
    let read = "{\"Type\":\"range\",\"Range\":{\"Start\":\"a\",\"End\":\"\",\"Limit\":0,\"KeysOnly\":false,\"Revision\":0}}";
    let put = "{\"Type\":\"txn\",\"Txn\":{\"Conditions\":null,\"OperationsOnSuccess\":[{\"Type\":\"put-operation\",\"Put\":{\"Key\":\"a\",\"Value\":{\"Value\":\"1\"},\"LeaseID\":0}}],\"OperationsOnFailure\":null}}";
    let text = [
        operation(10, read, "{\"Range\":{\"KVs\":[],\"Count\":0},\"Revision\":1}"),
        operation(20, put, "{\"Txn\":{\"Failure\":false,\"Results\":[{\"KVs\":null,\"Count\":0,\"Deleted\":0}]},\"Revision\":2}"),
        operation(30, read, "{\"Range\":{\"KVs\":[{\"Key\":\"a\",\"Value\":{\"Value\":\"1\"},\"ModRevision\":2,\"Version\":1}],\"Count\":1},\"Revision\":2}"),
    ]
    .concat();
    let stale = text.replace(
        "{\"Value\":\"1\"},\"ModRevision\":2",
        "{\"Value\":\"0\"},\"ModRevision\":2",
    );
    assert_ne!(text, stale);
    let dir = files(&[
        ("holds/client-1/operations.json", &text),
        ("violated/client-1/operations.json", &stale),
        ("neither/server-1/member", ""),
    ]);
    let check = |name: &str| gauntlet(&["check", name], dir.path());
    assert_eq!(code(&check("holds")), 0, "{}", stdout(&check("holds")));
    let violated = check("violated");
    assert_eq!(code(&violated), 1);
    assert!(
        stdout(&violated).contains("client-1/operations.json line 3"),
        "{}",
        stdout(&violated)
    );
    assert_eq!(code(&check("neither")), 64);
}

#[test]
fn archive_gets_the_same_verdict_as_its_contents() {
    let dir = files(&[
        ("jepsen/history.edn", FRESH_EDN),
        ("jepsen/results.edn", "{:valid? true}"),
        ("sole/mine.edn", FRESH_EDN),
        ("other/notes.txt", "x"),
        ("other/more.txt", "x"),
    ]);
    let run = "tests/recorded/3.5.1/defrag-crash.tar.gz";
    let packed = File::open(Path::new(env!("CARGO_MANIFEST_DIR")).join(run)).expect("a run");
    let mut plain = Vec::new();
    let mut unpacked = GzDecoder::new(packed);
    unpacked.read_to_end(&mut plain).expect("an archive");
    std::fs::write(dir.path().join("run.tar"), &plain).expect("a file");
    tar::Archive::new(&plain[..])
        .unpack(dir.path().join("run"))
        .expect("an archive");
    for name in ["run", "jepsen", "sole", "other"] {
        let path = dir.path().join(name);
        let mut zip = ZipWriter::new(File::create(path.with_extension("zip")).expect("a file"));
        for entry in std::fs::read_dir(path).expect("a directory") {
            let entry = entry.expect("a file");
            let inside = format!("{name}/{}", entry.file_name().display());
            let options = SimpleFileOptions::default();
            zip.start_file(inside, options).expect("a file");
            let content = std::fs::read(entry.path()).expect("a file");
            zip.write_all(&content).expect("a file");
        }
        zip.finish().expect("an archive");
    }
    let count = || std::fs::read_dir(dir.path()).expect("a directory").count();
    let before = count();
    let check = |name: &str| gauntlet(&["check", "--json", name], dir.path());
    let right = check("run");
    assert_eq!(code(&right), 5, "a known bug: {}", stderr(&right));
    for name in ["run.tar", "run.zip"] {
        let output = check(name);
        assert_eq!(code(&output), 5, "{name}: {}", stderr(&output));
        assert_eq!(json(&output)["checks"], json(&right)["checks"], "{name}");
    }
    for name in ["jepsen.zip", "sole.zip"] {
        assert_eq!(code(&check(name)), 0, "{}", stderr(&check(name)));
    }
    let other = check("other.zip");
    assert_eq!(code(&other), 64);
    assert!(stderr(&other).contains("unpack it"), "{}", stderr(&other));
    let write = gauntlet(&["check", "run.tar", "--write"], dir.path());
    assert_eq!(code(&write), 64);
    assert_eq!(count(), before, "nothing is written");
}

#[test]
#[ignore = "needs GAUNTLET_CORPUS"]
fn the_corpora() {
    let corpus = std::env::var_os("GAUNTLET_CORPUS").expect("GAUNTLET_CORPUS is set");
    let corpus = PathBuf::from(corpus).join("porcupine");
    let table = std::fs::read_to_string(corpus.join("verdicts.tsv")).expect("a table");
    let mut checked = 0;
    for line in table.lines().skip(1) {
        let (file, verdict) = line.split_once('\t').expect("a row");
        let expected = match verdict {
            "holds" => 0,
            "violated" => 1,
            other => panic!("{other:?}"),
        };
        let output = gauntlet(&["check", file], &corpus);
        assert_eq!(code(&output), expected, "{file}: {}", stdout(&output));
        let page = report::page(&[file], &corpus);
        assert_eq!(report::exit_of(&page), expected, "{file}");
        checked += 1;
    }
    assert_eq!(checked, 58);
}

#[test]
fn a_pass_says_how_many_lines_of_a_log_were_events() {
    let log = "INFO jepsen.core - Running\n0 :invoke :read nil\n0 :ok :read nil\n";
    let dir = files(&[("jepsen.log", log)]);
    let output = gauntlet(&["check", "."], dir.path());
    assert_eq!(code(&output), 0, "{}", stderr(&output));
    assert!(stdout(&output).contains("2 of 3 lines were read"));
    let object = json(&gauntlet(&["check", "jepsen.log", "--json"], dir.path()));
    assert_eq!(
        (&object["lines_read"], &object["lines_total"]),
        (&2.into(), &3.into())
    );
}

/// In this run on etcd 3.5.9, a follower is killed during a compaction, and then all members reject requests.
#[test]
fn a_false_alarm_after_a_resumed_compaction_is_a_known_bug() {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/check_file");
    let output = gauntlet(
        &["check", "resumed-compaction-3.5.9.tar.gz", "--json"],
        &dir,
    );
    let judgement = json(&output);
    assert_eq!(
        (code(&output), &judgement["new"]),
        (5, &0.into()),
        "{judgement}"
    );
    assert!(
        judgement["known"].to_string().contains("15919"),
        "{judgement}"
    );
}

fn gzip(bytes: &[u8]) -> Vec<u8> {
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(bytes).expect("memory");
    encoder.finish().expect("memory")
}

fn zstd(bytes: &[u8]) -> Vec<u8> {
    zstd::encode_all(bytes, 0).unwrap()
}

fn tar_of(name: &str, content: &[u8]) -> Vec<u8> {
    let mut archive = tar::Builder::new(Vec::new());
    let mut header = tar::Header::new_gnu();
    header.set_size(content.len() as u64);
    archive
        .append_data(&mut header, name, content)
        .expect("memory");
    archive.into_inner().expect("memory")
}

#[test]
fn every_command_rejects_an_archive_with_a_huge_name() {
    let dir = files(&[]);
    let archive = gzip(&tar_of(&"n".repeat(9 << 20), b""));
    std::fs::write(dir.path().join("huge.tgz"), archive).expect("a file");
    for command in ["check", "inspect", "reproduce"] {
        let output = gauntlet(&[command, "huge.tgz"], dir.path());
        let error = stderr(&output);
        assert_eq!(code(&output), 64, "{command}: {error}");
        assert!(
            error.contains("huge.tgz") && error.contains("exceed 4 MiB"),
            "{command}: {error}"
        );
    }
}

/// A gzip stream that lacks only its last bytes still decompresses to the whole text.
#[test]
fn a_truncated_stream_or_archive_is_inconclusive() {
    let dir = files(&[]);
    let check = |bytes: &[u8]| {
        std::fs::write(dir.path().join("input"), bytes).expect("a file");
        gauntlet(&["check", "input"], dir.path())
    };
    let log = "7 :invoke :read nil\n7 :ok :read nil\n";
    let compact = "{\"c\":0,\"call\":1,\"ret\":2,\"op\":\"put\",\"k\":\"a\",\"v\":1,\"rev\":2}\n";
    let tar = tar_of("history.edn", FRESH_EDN.as_bytes());
    let mut zip = ZipWriter::new(std::io::Cursor::new(Vec::new()));
    zip.start_file("history.edn", SimpleFileOptions::default())
        .expect("memory");
    zip.write_all(FRESH_EDN.as_bytes()).expect("memory");
    let edn = gzip(FRESH_EDN.as_bytes());
    for (name, whole, lost) in [
        ("log", gzip(log.as_bytes()), 3),
        ("compact", gzip(compact.as_bytes()), 8),
        ("edn", edn.clone(), 1),
        ("only a header", edn.clone(), edn.len() - 10),
        ("xz", include_bytes!("fresh.edn.xz").to_vec(), 4),
        ("xz block", include_bytes!("fresh.edn.xz").to_vec(), 60),
        ("tar without its end", tar.clone(), 1024),
        ("tar within a file", tar.clone(), 1500),
        ("tar.gz", gzip(&tar), 2),
        ("zst", zstd(FRESH_EDN.as_bytes()), 2),
        ("tar.zst", zstd(&tar), 2),
        ("zip", zip.finish().expect("memory").into_inner(), 30),
    ] {
        assert_eq!(code(&check(&whole)), 0, "{name}");
        let output = check(&whole[..whole.len() - lost]);
        let printed = format!("{}{}", stdout(&output), stderr(&output));
        assert_eq!(code(&output), 2, "{name}: {printed}");
        assert!(printed.contains("truncated"), "{name}: {printed}");
    }
    let cut = &edn[..edn.len() - 5];
    assert_eq!(code(&check(&tar_of("history.edn.gz", cut))), 2);
    assert_eq!(code(&check(cut)), 2);
    let args = ["history", "convert", "input", "out", "--to", "jepsen-edn"];
    assert!(stdout(&gauntlet(&args, dir.path())).contains("truncated"));
    assert_eq!(code(&gauntlet(&["check", "out"], dir.path())), 2);
    let stale = gzip(STALE_LOG.as_bytes());
    assert_eq!(code(&check(&stale[..stale.len() - 5])), 1);
}
