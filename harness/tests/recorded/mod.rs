//! Checks recorded runs again, and compares their verdicts with `recorded/verdicts.snap`.
//!
//! A checker change that alters a line there needs a reason. To regenerate the snapshot:
//! `INSTA_UPDATE=always cargo test -p gauntlet --test cli recorded`. To add a run (short, below 150
//! KB): `tar -C runs/latest -cz plan.toml {history,faults,observations}.jsonl > STORE/NAME.tar.gz`.

mod attribution;
mod causes;
mod ground_truth;
mod proofs;
mod signatures;

use std::fmt::Write as _;
use std::path::{Path, PathBuf};

use checker::verdict::{Judgement, Verdict};
use flate2::read::GzDecoder;
use reports::{Part, Story};
use testkit::{Extent, sweep};

const RUNS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/recorded");

/// The number of finding titles listed per check. Further findings are only counted.
const TITLES_MAX: usize = 8;

#[test]
fn recorded_runs_match_the_verdict_snapshots() {
    let runs = runs();
    let (first, second) = runs.split_at(runs.len() / 2);
    let mut tables = std::thread::scope(|scope| {
        let second = scope.spawn(|| rows(second));
        let mut tables = rows(first);
        tables.add(&second.join().expect("the second half"));
        tables
    });
    damaged(&mut tables);
    insta::with_settings!({
        snapshot_path => RUNS,
        prepend_module_to_snapshot => false,
        omit_expression => true,
    }, {
        insta::assert_snapshot!("verdicts", tables.verdicts);
        insta::assert_snapshot!("stories", tables.stories);
    });
}

/// The verdict and the first sentence of each run.
#[derive(Default)]
struct Tables {
    verdicts: String,
    stories: String,
}

impl Tables {
    fn add(&mut self, more: &Self) {
        self.verdicts.push_str(&more.verdicts);
        self.stories.push_str(&more.stories);
    }
}

/// Adds rows for one run with each kind of damage that has been seen in practice.
fn damaged(tables: &mut Tables) {
    type Damage = fn(&Path);
    let damages: [(&str, Damage); 6] = [
        ("history.jsonl cut within a line", |dir| {
            let text = read(dir, "history.jsonl");
            write(dir, "history.jsonl", &text[..text.len() * 2 / 3]);
        }),
        ("a line missing in the middle of history.jsonl", |dir| {
            let text = read(dir, "history.jsonl");
            let mut lines: Vec<_> = text.split_inclusive('\n').collect();
            lines.remove(lines.len() / 2);
            write(dir, "history.jsonl", &lines.concat());
        }),
        ("history.jsonl of another run", |dir| {
            let other = dir.join("other");
            unpack(
                &Path::new(RUNS).join("3.5.16/deposed-leader.tar.gz"),
                &other,
            );
            write(dir, "history.jsonl", &read(&other, "history.jsonl"));
        }),
        ("faults.jsonl missing", |dir| {
            std::fs::remove_file(dir.join("faults.jsonl")).expect("the file");
        }),
        ("faults.jsonl empty", |dir| write(dir, "faults.jsonl", "")),
        ("faults.jsonl with header and footer alone", |dir| {
            let text = read(dir, "faults.jsonl");
            let header = text.lines().next().expect("a header");
            let footer = r#"{"type":"footer","records":0,"clock":{"at":1,"wall_unix_ns":1}}"#;
            write(dir, "faults.jsonl", &format!("{header}\n{footer}\n"));
        }),
    ];
    for (what, damage) in damages {
        let dir = tempfile::tempdir().expect("a directory");
        unpack(
            &Path::new(RUNS).join("3.6.17/defrag-crash.tar.gz"),
            dir.path(),
        );
        damage(dir.path());
        row(tables, &format!("damaged: {what}"), dir.path());
    }
}

/// Records that are missing from a truncated run must never cause a violation.
fn a_prefix_violates_nothing_that_holds_in_the_whole_run(extent: Extent) {
    let step = if testkit::is_thorough() { 1 } else { 10 };
    let runs = Vec::from_iter(extent.cases(runs().into_iter().step_by(step), 4));
    std::thread::scope(|scope| {
        for part in runs.chunks(runs.len().div_ceil(4)) {
            scope.spawn(|| check_prefixes(part));
        }
    });
}
sweep!(a_prefix_violates_nothing_that_holds_in_the_whole_run);

fn check_prefixes(runs: &[PathBuf]) {
    let cuts = ["history.jsonl", "observations.jsonl"].map(|name| [4, 8].map(|part| (name, part)));
    let cuts = cuts.as_flattened();
    let broken = |dir: &Path| -> Vec<_> {
        let (judgement, _) = runner::judging::judge(dir).expect("a run");
        let broken = judgement.checks.into_iter();
        let broken = broken.filter(|check| check.verdict == Verdict::Violated);
        broken.map(|check| check.guarantee).collect()
    };
    let mut accused = Vec::new();
    for run in runs {
        let dir = tempfile::tempdir().expect("a directory");
        unpack(run, dir.path());
        let whole = broken(dir.path());
        for (name, tenths) in cuts {
            let path = dir.path().join(name);
            let text = std::fs::read(&path).expect("a file");
            std::fs::write(&path, &text[..text.len() * tenths / 10]).expect("written");
            let mut odd = broken(dir.path());
            odd.retain(|guarantee| !whole.contains(guarantee));
            if !odd.is_empty() {
                accused.push(format!(
                    "{}, {tenths} tenths of {name}: {odd:?}",
                    run.display()
                ));
            }
            std::fs::write(&path, &text).expect("written");
        }
    }
    assert!(accused.is_empty(), "{accused:#?}");
}

/// Every recorded run, sorted by name.
fn runs() -> Vec<PathBuf> {
    let entries = |dir: &Path| {
        let entries = std::fs::read_dir(dir).expect("a directory");
        entries
            .map(|entry| entry.expect("an entry").path())
            .collect::<Vec<_>>()
    };
    let stores = entries(Path::new(RUNS))
        .into_iter()
        .filter(|path| path.is_dir());
    let mut runs: Vec<_> = stores.flat_map(|store| entries(&store)).collect();
    runs.sort();
    runs
}

fn rows(runs: &[PathBuf]) -> Tables {
    let mut tables = Tables::default();
    for run in runs {
        let dir = tempfile::tempdir().expect("a directory");
        unpack(run, dir.path());
        let name = run.strip_prefix(RUNS).expect("a run").display().to_string();
        row(&mut tables, name.trim_end_matches(".tar.gz"), dir.path());
    }
    tables
}

/// A violation that is not on the known-bug list is new, unless a user's bug file explains it.
#[test]
fn known_bugs_file_explains_matching_violations() {
    let dir = tempfile::tempdir().expect("a directory");
    unpack(
        &Path::new(RUNS).join("3.5.1/defrag-crash.tar.gz"),
        dir.path(),
    );
    let plan = read(dir.path(), "plan.toml");
    let mine = plan.replacen("scenario = \"defrag-crash\"", "scenario = \"mine\"", 1);
    write(dir.path(), "plan.toml", &mine);
    let check = |more: &[&str]| {
        let mut command = std::process::Command::new(env!("CARGO_BIN_EXE_gauntlet"));
        let command = command.current_dir(dir.path()).args(["check", "."]);
        let output = command.args(more).output().expect("gauntlet");
        let printed = [output.stdout, output.stderr].concat();
        (
            output.status.code(),
            String::from_utf8_lossy(&printed).into_owned(),
        )
    };
    // The bug is recognized by its signature, whatever the name of the scenario.
    let (code, printed) = check(&[]);
    assert_eq!(code, Some(5), "{printed}");
    assert!(printed.contains("as etcd #14685 does"), "{printed}");

    let row = "[[bug]]\nid = \"ours-7\"\ntitle = \"it forgets\"\ncosts = \"time\"\nseverity = \"data\"\n\
               breaks = [\"linearizable\", \"durable\", \"converges\"]\nreleases = [\"3.5.0..\"]\n\
               scenarios = [\"mine\"]\nsource = \"run\"\n";
    write(dir.path(), "bugs.toml", row);
    let (code, printed) = check(&["--known", "bugs.toml"]);
    assert_eq!(code, Some(5), "{printed}");
    assert!(
        printed.contains("as ours-7 does: it forgets (since 3.5.0, open)"),
        "{printed}"
    );

    // The user's entry replaces the built-in one.
    write(dir.path(), "bugs.toml", &row.replace("ours-7", "14685"));
    let (code, printed) = check(&["--known", "bugs.toml"]);
    assert_eq!(code, Some(5), "{printed}");
    assert!(printed.contains("14685 does: it forgets"), "{printed}");
}

fn unpack(run: &Path, dir: &Path) {
    let file = std::fs::File::open(run).expect("a run");
    tar::Archive::new(GzDecoder::new(file))
        .unpack(dir)
        .expect("an archive");
}

fn read(dir: &Path, name: &str) -> String {
    std::fs::read_to_string(dir.join(name)).expect("a file")
}

fn write(dir: &Path, name: &str, text: &str) {
    std::fs::write(dir.join(name), text).expect("written");
}

fn row(tables: &mut Tables, name: &str, dir: &Path) {
    match runner::judging::judge(dir) {
        Ok((judgement, story)) => {
            if story.verdict == Verdict::Violated {
                assert_eq!(ground_truth::contradictions(dir, &story), [""; 0], "{name}");
            }
            assert_fits_a_terminal(name, &story);
            judged(&mut tables.verdicts, name, &judgement);
            reported(&mut tables.stories, name, &story);
        }
        Err(error) => writeln!(tables.verdicts, "{name}: error: {error:#}\n").expect("text"),
    }
}

/// The command, its conclusion and the next prompt take the other three of 24 rows.
fn assert_fits_a_terminal(name: &str, story: &Story) {
    let again = "gauntlet run auth-member-crash --store etcd@3.5.5 --seed 12190057002657802951";
    let text = reports::terminal_text(story, "runs/latest/report.html", again).text(false);
    let rows = text
        .lines()
        .map(|line| line.chars().count().div_ceil(80).max(1));
    assert!(rows.sum::<usize>() <= 21, "{name}:\n{text}");
    let words = text.split_whitespace().collect::<Vec<_>>().join(" ");
    for part in [&story.guarantees.line(), &story.fix]
        .into_iter()
        .chain(&story.guarantees.cause)
    {
        assert!(words.contains(part), "{name} lacks {part}:\n{text}");
    }
}

/// Appends a run's headline, guarantees, fix, explanation and proofs, with faulty members in brackets.
fn reported(table: &mut String, name: &str, story: &Story) {
    let marked = |text: &str| -> String {
        let parts = story.parts(text).into_iter();
        let parts = parts.map(|part| match part {
            Part::Odd(name) => format!("[{name}]"),
            Part::Plain(text) | Part::Bug(text, _) => text.to_owned(),
        });
        parts.collect()
    };
    writeln!(table, "{name}").expect("text");
    let guarantees = story.guarantees.line();
    let texts = [&story.sentence, &guarantees, &story.fix, &story.about];
    for text in texts.into_iter().filter(|text| !text.is_empty()) {
        writeln!(table, "  {}", marked(text)).expect("text");
    }
    for proof in story.guarantees.counterexample.iter().chain(&story.proof) {
        if !proof.lead.is_empty() {
            writeln!(table, "  {}", marked(&proof.lead)).expect("text");
        }
        for one in &proof.requests {
            let odd = if one.odd { " <" } else { "" };
            let at = checker::history::words::moment(one.from);
            writeln!(table, "    {:<3} {at:>8}  {}{odd}", one.member, one.text).expect("text");
        }
    }
    table.push('\n');
}

/// Appends a run's verdict and exit code, the checks that hold without findings, and then each
/// other check with the titles of its findings.
fn judged(table: &mut String, name: &str, judgement: &Judgement) {
    let verdict = match judgement.known.is_empty() {
        true => judgement.verdict.name(),
        false => judgement.summary.trim_end_matches('.'),
    };
    writeln!(table, "{name}: {verdict}, exit {}", judgement.exit).expect("text");
    let (silent, others): (Vec<_>, Vec<_>) = judgement
        .checks
        .iter()
        .partition(|check| check.verdict == Verdict::Holds && check.findings.is_empty());
    let holds: Vec<_> = silent.iter().map(|check| check.guarantee.name()).collect();
    if !holds.is_empty() {
        writeln!(table, "  holds: {}", holds.join(", ")).expect("text");
    }
    for check in others {
        let (verdict, guarantee) = (check.verdict.name(), check.guarantee);
        if check.verdict == Verdict::NotRun {
            writeln!(table, "  {verdict}: {guarantee} ({})", check.summary).expect("text");
            continue;
        }
        writeln!(table, "  {verdict}: {guarantee}").expect("text");
        for finding in check.findings.iter().take(TITLES_MAX) {
            writeln!(table, "    - {}", finding.title).expect("text");
        }
        let more = check.findings.len().saturating_sub(TITLES_MAX) as u64 + check.findings_omitted;
        if more > 0 {
            writeln!(table, "    - and {more} more").expect("text");
        }
    }
    table.push('\n');
}
