//! `gauntlet report` on what `gauntlet check` takes.

use checker::known::{Failure, Target};
use checker::verdict::Guarantee;
use runner::judging;

use super::*;

/// Violations in several formats, each with parts of its proof.
pub(crate) const VIOLATIONS: [(&str, [&str; 2]); 5] = [
    (
        "0 :invoke :write 1\n0 :ok :write 1\n1 :invoke :read nil\n1 :ok :read 2\n",
        ["wrote 1", "read 2"],
    ),
    (
        r#"{:process 0, :type :invoke, :f :put, :key "k", :value "<img>"}
{:process 0, :type :ok, :f :put, :key "k", :value "<img>"}
{:process 1, :type :invoke, :f :get, :key "k", :value nil}
{:process 1, :type :ok, :f :get, :key "k", :value "</script>"}
"#,
        ["&lt;img&gt;", "&lt;/script&gt;"],
    ),
    (
        "{:process 0, :type :invoke, :f :txn, :value [[:append 1 5]]}
{:process 0, :type :fail, :f :txn, :value [[:append 1 5]]}
{:process 1, :type :invoke, :f :txn, :value [[:r 1 nil]]}
{:process 1, :type :ok, :f :txn, :value [[:r 1 [5]]]}
",
        ["append 5 to 1: failed", "read 1 = [5]"],
    ),
    (
        r#"{"c":0,"call":1,"ret":2,"op":"put","k":"a","v":1,"rev":2}
{"c":1,"call":3,"ret":4,"op":"put","k":"a","v":2,"rev":2}
"#,
        ["#3", "c1 sets a"],
    ),
    (
        r#"{"c":0,"call":1790000000000000001,"ret":1790000000000000002,"op":"put","k":"a","v":1,"rev":2}
{"c":1,"call":1790000000000000003,"ret":1790000000000000004,"op":"put","k":"a","v":2,"rev":2}
"#,
        ["#3", "c1 sets a"],
    ),
];

pub(super) fn page(args: &[&str], dir: &Path) -> String {
    let output = gauntlet(&[&["report", "--out", "/dev/stdout"], args].concat(), dir);
    assert_eq!(code(&output), 0, "{}", stderr(&output));
    stdout(&output).to_owned()
}

pub(crate) fn page_of(history: &str) -> String {
    page(&["history"], files(&[("history", history)]).path())
}

/// The exit code that the sign in the page's title stands for.
pub(super) fn exit_of(page: &str) -> i32 {
    let mut signs = [('✓', 0), ('✕', 1), ('?', 2), ('–', 4)].into_iter();
    signs
        .find(|(sign, _)| page.contains(&format!("<title>{sign}")))
        .unwrap()
        .1
}

fn proof(page: &str) -> &str {
    let (_, rest) = page.split_once(r#"class="proof""#).unwrap();
    rest.split_once("<pre").unwrap().0
}

#[test]
fn a_page_opens_on_the_conflicting_operations() {
    for (history, parts) in VIOLATIONS {
        let page = page_of(history);
        assert_eq!(exit_of(&page), 1);
        for part in parts {
            assert!(proof(&page).contains(part), "{part}: {}", proof(&page));
        }
        assert!(!page.contains("<img") && !page.contains("gauntlet reproduce"));
    }
}

#[test]
fn a_page_has_the_verdict_of_check_with_the_same_flags() {
    let dir = files(&[
        ("read", "0 :invoke :read nil\n0 :ok :read 7\n"),
        ("write", "0 :invoke :write 1\n0 :ok :write 1\n"),
        ("cut", &format!("{FRESH_EDN}{{:process 2, :type")),
    ]);
    for (args, exit) in [
        (&["read", "--initial", "7"][..], 0),
        (&["read", "--initial", "8"], 1),
        (&["cut"], 2),
        (&["write"], 4),
    ] {
        let checked = gauntlet(&[&["check"], args].concat(), dir.path());
        assert_eq!(
            (code(&checked), exit_of(&page(args, dir.path()))),
            (exit, exit)
        );
        let command = format!("gauntlet report {}\n", args.join(" "));
        assert_eq!(stdout(&checked).contains(&command), exit == 1);
    }
}

#[test]
fn nothing_is_written_into_the_input() {
    let dir = files(&[("store/jepsen.log", STALE_LOG)]);
    let store = dir.path().join("store");
    assert_eq!(code(&gauntlet(&["report", "."], &store)), 0);
    assert!(dir.path().join("store.report.html").is_file());
    assert_eq!(
        code(&gauntlet(&["report", ".", "--out", "jepsen.log"], &store)),
        64
    );
    assert_eq!(std::fs::read_dir(store).unwrap().count(), 1);
}

#[test]
fn the_archive_of_a_run_gets_a_page() {
    let dir = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/recorded/3.5.1");
    assert!(page(&["defrag-crash.tar.gz"], &dir).contains("#14685"));
}

#[test]
fn the_proof_of_a_wrong_branch_has_the_comparison_and_the_value() {
    let page = page_of(include_str!("wrong-branch.jsonl"));
    let lead = "mod(k) = 2 is true, since k = &quot;a&quot; (mod revision 2";
    assert!(proof(&page).contains(lead), "{}", proof(&page));
}

fn unpack(run: &str) -> tempfile::TempDir {
    let dir = files(&[]);
    let archive = File::open(format!(
        "{}/tests/recorded/{run}.tar.gz",
        env!("CARGO_MANIFEST_DIR")
    ))
    .unwrap();
    tar::Archive::new(GzDecoder::new(archive))
        .unpack(dir.path())
        .unwrap();
    dir
}

#[test]
fn a_truncated_run_does_not_keep_its_stored_pass() {
    let dir = unpack("3.6.17/defrag-crash");
    assert_eq!(code(&gauntlet(&["check", ".", "--write"], dir.path())), 0);
    let faults = File::options()
        .write(true)
        .open(dir.path().join("faults.jsonl"))
        .unwrap();
    faults
        .set_len(faults.metadata().unwrap().len() - 20)
        .unwrap();
    assert_eq!(code(&gauntlet(&["report", "."], dir.path())), 0);
    assert_eq!(
        exit_of(&std::fs::read_to_string(dir.path().join("report.html")).unwrap()),
        2
    );
}

#[test]
fn neither_the_stored_verdict_nor_the_records_hide_a_violation() {
    for (run, stored) in [
        ("3.6.17/defrag-crash", "violated"),
        ("3.5.1/defrag-crash", "holds"),
        ("3.5.1/defrag-crash", "inconclusive"),
    ] {
        let dir = unpack(run);
        let checked = gauntlet(&["check", ".", "--json"], dir.path());
        let mut verdict: serde_json::Value = serde_json::from_str(stdout(&checked)).unwrap();
        assert_ne!(verdict["verdict"], stored);
        verdict["verdict"] = stored.into();
        std::fs::write(dir.path().join("verdict.json"), verdict.to_string()).unwrap();

        let packed = files(&[]);
        let mut tar = tar::Builder::new(File::create(packed.path().join("run.tar")).unwrap());
        tar.append_dir_all("run", dir.path()).unwrap();
        tar.finish().unwrap();
        assert_eq!(exit_of(&page(&["run.tar"], packed.path())), 1, "{stored}");

        assert_eq!(code(&gauntlet(&["report", "."], dir.path())), 0);
        let page = std::fs::read_to_string(dir.path().join("report.html")).unwrap();
        assert_eq!(exit_of(&page), 1, "{stored}");
    }
}

#[test]
fn the_page_of_a_log_counts_the_lines_that_were_read() {
    let page = page_of("0 :invoke :read nil\nstarting the nemesis\n0 :ok :read nil\n");
    assert!(page.contains("2 of 3 lines were read"));
}

#[test]
fn a_test_does_not_pass_without_its_record() {
    let dir = unpack("../released/214c2cc5/test");
    let record = dir.path().join("test.json");
    std::fs::write(&record, "{").unwrap();
    assert_eq!(code(&gauntlet(&["check", "."], dir.path())), 64);

    std::fs::remove_file(record).unwrap();
    assert_eq!(code(&gauntlet(&["check", "."], dir.path())), 2);
    assert_eq!(code(&gauntlet(&["report", "."], dir.path())), 0);
    let page = std::fs::read_to_string(dir.path().join("report.html")).unwrap();
    assert_eq!(exit_of(&page), 2);
    assert!(page.contains("test.json is missing"));
}

#[test]
fn a_known_bug_keeps_its_headline_as_the_target_of_a_comparison() {
    let dir = unpack("3.5.1/defrag-crash");
    let (judgement, usual) = judging::judge(dir.path()).unwrap();
    let target = Target::new(&Failure::of(&judgement)[..1], Vec::new());
    assert_eq!(target.wanted[0].guarantee, Some(Guarantee::Linearizable));
    judging::write_target(dir.path(), &target).unwrap();
    let (_, targeted) = judging::judge(dir.path()).unwrap();
    assert_eq!(targeted.sentence, usual.sentence);
}

#[test]
fn a_run_names_its_guarantees_in_the_terminal_and_in_one_list_of_checks() {
    let dir = unpack("3.5.1/defrag-crash");
    let output = gauntlet(&["check", ".", "--write"], dir.path());
    let text = stdout(&output);
    assert!(
        text.lines()
            .nth(1)
            .unwrap()
            .starts_with("  Violated: linearizable, "),
        "{text}"
    );
    assert!(text.contains("The history is not linearizable."), "{text}");
    let page = std::fs::read_to_string(dir.path().join("report.html")).unwrap();
    assert!(proof(&page).contains("The history is not linearizable."));
    let (_, checks) = page.split_once(r#"id="checks-head""#).unwrap();
    let (_, first) = checks.split_once("<details").unwrap();
    assert!(first[..80].contains(r#"id="check-linearizable" data-verdict="violated""#));

    let output = gauntlet(&["check", "."], unpack("3.6.17/defrag-crash").path());
    let line = stdout(&output).lines().nth(1).unwrap();
    assert!(
        line.starts_with("  The history of ") && line.ends_with(" operations is linearizable."),
        "{line}"
    );
}
