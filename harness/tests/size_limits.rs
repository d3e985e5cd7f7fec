//! Every command rejects a file beyond its size limit with exit code 64, and leaves no temporary files.
#![allow(clippy::unwrap_used)]

use std::fs::{self, File};
use std::io::Write as _;
use std::path::{Path, PathBuf};
use std::process::Command;

use checker::history::limits::{self, Limit};
use flate2::Compression;
use flate2::write::GzEncoder;

use crate::released::unpack_archive;

const REPRODUCE: &str = "reproduce --store ./missing";
const FINDING: &str = "hunt/finds/maintenance-hashkv-hash-hash-durable-037b";

/// A working directory with stored runs in `job/run` and `test`, and a stored hunt in `hunt`.
struct Workspace(tempfile::TempDir);

impl Workspace {
    fn new() -> Self {
        let workspace = Self(tempfile::tempdir().unwrap());
        unpack_archive("214c2cc5/run.tar.gz", &workspace.path("job/run"));
        unpack_archive("214c2cc5/test.tar.gz", &workspace.path("test"));
        unpack_archive("6a309f8/hunt.tar.gz", &workspace.path("hunt"));
        fs::create_dir(workspace.path("tmp")).unwrap();
        workspace
    }

    fn path(&self, name: &str) -> PathBuf {
        self.0.path().join(name)
    }

    #[track_caller]
    fn assert_rejects(&self, command: &str, parts: &[&str]) {
        let output = Command::new(env!("CARGO_BIN_EXE_gauntlet"))
            .args(command.split(' '))
            .current_dir(self.0.path())
            .env("TMPDIR", self.path("tmp"))
            .output()
            .unwrap();
        let errors = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(64), "{command}: {errors}");
        for part in parts {
            assert!(errors.contains(part), "{command}: no {part:?} in {errors}");
        }
        assert_eq!(fs::read_dir(self.path("tmp")).unwrap().count(), 0);
    }

    /// Asserts that the commands reject a file that is one byte longer than `limit`.
    #[track_caller]
    fn assert_limit(&self, file: &str, limit: Limit, commands: &[&str]) {
        let (path, name) = (self.path(file), file.rsplit('/').next().unwrap());
        let before = fs::read(&path);
        let sparse = File::create(&path).unwrap();
        sparse.set_len(limit.bytes + 1).unwrap();
        for command in commands {
            self.assert_rejects(command, &[name, &limits::size(limit.bytes)]);
        }
        match before {
            Ok(content) => fs::write(path, content).unwrap(),
            Err(_) => fs::remove_file(path).unwrap(),
        }
    }
}

/// Writes a tar archive of files that consist of zeros, which take no space.
fn write_sparse_tar(path: &Path, files: impl IntoIterator<Item = (String, u64)>) {
    let mut archive = File::options()
        .create(true)
        .append(true)
        .open(path)
        .unwrap();
    let mut length = 0;
    for (name, size) in files {
        let mut header = tar::Header::new_gnu();
        header.set_path(name).unwrap();
        header.set_size(size);
        header.set_cksum();
        archive.write_all(header.as_bytes()).unwrap();
        length += 512 + size.next_multiple_of(512);
        archive.set_len(length).unwrap();
    }
    archive.set_len(length + 1024).unwrap();
}

#[test]
fn files_in_directories() {
    let workspace = Workspace::new();
    let (of_run, of_job) = (format!("{REPRODUCE} job/run"), format!("{REPRODUCE} job"));
    let judging = ["check job/run", "report job/run"];
    let all = [judging[0], judging[1], &of_run, &of_job, "shrink job/run"];
    let list = ["hunt --list --out hunt"];
    for (file, commands) in [
        ("job/run/plan.toml", &all[..]),
        ("job/run/verdict.json", &all),
        ("job/run/faults.jsonl", &judging),
        ("job/run/observations.jsonl", &judging),
        ("job/run/start.json.gz", &judging),
        ("job/run/segments.jsonl", &judging),
        ("job/run/evidence.json", &judging),
        ("test/test.json", &["check test", "report test"]),
        ("job/results.json", &[&of_job]),
        ("report.html", &[&format!("{REPRODUCE} report.html")]),
        (
            "requests.jsonl",
            &["hunt --store embedded --replay requests.jsonl"],
        ),
        ("hunt/hunt.json", &list),
        (&format!("{FINDING}/find.json"), &list),
        (&format!("{FINDING}/requests.jsonl"), &list),
        (&format!("{FINDING}/shard.json"), &list),
    ] {
        workspace.assert_limit(file, limits::of(file).unwrap(), commands);
    }
}

#[test]
fn files_of_the_user() {
    let commands = [
        "run ./mine --dry-run",
        "run steady --dry-run --store cmd-file:mine",
        "check job/run --known mine",
    ];
    Workspace::new().assert_limit("mine", limits::TOML, &commands);
}

#[test]
fn compressed_files_long_lines_and_plans_that_are_not_steps() {
    let workspace = Workspace::new();
    let (check, run) = ("check job/run", workspace.path("job/run"));
    let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
    encoder.write_all(&[b' '; 1 << 20]).unwrap();
    fs::write(
        run.join("evidence.json.gz"),
        encoder.finish().unwrap().repeat(17),
    )
    .unwrap();
    workspace.assert_rejects(check, &["evidence.json", "16 MiB"]);
    fs::remove_file(run.join("evidence.json.gz")).unwrap();

    fs::write(run.join("segments.jsonl"), " ".repeat(1 << 20) + "\n").unwrap();
    workspace.assert_rejects(check, &["segments.jsonl", "a line", "1 MiB"]);

    let plan = fs::read_to_string(run.join("plan.toml")).unwrap();
    let numbers = "1,".repeat(2 << 20);
    fs::write(
        run.join("plan.toml"),
        format!("{plan}[x]\ny = [{numbers}]\n"),
    )
    .unwrap();
    workspace.assert_rejects(check, &["plan.toml", "4 MiB"]);
}

#[test]
fn entries_of_archives() {
    let workspace = Workspace::new();
    for name in ["plan.toml", "verdict.json"] {
        let (archive, limit) = (format!("{name}.tar"), limits::of(name).unwrap().bytes);
        let entry = format!("run/{name}");
        write_sparse_tar(&workspace.path(&archive), [(entry.clone(), limit + 1)]);
        for command in ["check", "serve", "shrink", REPRODUCE] {
            let command = format!("{command} {archive}");
            workspace.assert_rejects(&command, &[&entry, &limits::size(limit)]);
        }
    }

    let history = ("run/history.jsonl".to_owned(), limits::UNPACKED_MAX + 1);
    write_sparse_tar(&workspace.path("large.tar"), [history]);
    workspace.assert_rejects("check large.tar", &["run/history.jsonl", "1 GiB"]);

    let plans = (0..=limits::RUNS_MAX).map(|number| (format!("{number}/plan.toml"), 0));
    write_sparse_tar(&workspace.path("many.tar"), plans);
    workspace.assert_rejects(&format!("{REPRODUCE} many.tar"), &["20000 runs"]);
}
