//! From a failed job's artifact to the reproduction and the commit.

use std::fs;
use std::io::{BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::process::Stdio;

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::{Value, json};

use crate::support::{BUGS, COMPACTED_WATCH, CONTENDED, Gauntlet, shell_in, text, write_build};

/// Runs a script with gauntlet on the `PATH`, checks its exit code, and returns its output.
pub(crate) fn shell(dir: &Path, script: &str, code: i32) -> String {
    let output = shell_in(dir, &format!("set -e\n{script}"))
        .env("GITHUB_STEP_SUMMARY", dir.join("summary.md"))
        .output()
        .unwrap();
    let printed = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    assert_eq!(output.status.code(), Some(code), "{script}\n{printed}");
    printed
}

/// Adds a directory as GitHub does: links are followed. Members' data is omitted, to save time.
fn add_to_zip(zip: &mut zip::ZipWriter<fs::File>, root: &Path, dir: &Path) {
    for entry in fs::read_dir(dir).unwrap() {
        let path = entry.unwrap().path();
        if path.is_file() {
            let name = path.strip_prefix(root).unwrap().to_str().unwrap();
            zip.start_file(name, zip::write::SimpleFileOptions::default())
                .unwrap();
            zip.write_all(&fs::read(path).unwrap()).unwrap();
        } else if path.is_dir() && !path.ends_with("data") {
            add_to_zip(zip, root, &path);
        }
    }
}

/// Fails a job on this input, and runs the command of its summaries in another directory. Returns that directory, and
/// the job's output.
fn reproduce_job(file: &str, content: &str, flags: &str) -> (Gauntlet, String) {
    let (job, laptop) = (Gauntlet::new(), Gauntlet::new());
    let (job_dir, dir) = (job.out.path(), laptop.out.path());
    fs::write(job_dir.join(file), content).unwrap();
    write_build(&job_dir.join("bin/etcd"), BUGS);
    write_build(&job_dir.join("base/etcd"), "");
    let ci =
        format!("gauntlet ci {file} --store bin/etcd --seed 1 --artifact artifact.zip {flags}");
    let terminal = shell(job_dir, &ci, 1);
    let command = "gauntlet reproduce artifact.zip --store bin/etcd";
    assert!(terminal.contains(command), "{terminal}");
    for file in ["summary.md", "runs/junit_gauntlet.xml", "runs/index.html"] {
        assert!(
            text(&job_dir.join(file))
                .replace("<span>", "")
                .contains(command),
            "{file}"
        );
    }
    let mut zip = zip::ZipWriter::new(fs::File::create(dir.join("artifact.zip")).unwrap());
    add_to_zip(&mut zip, &job_dir.join("runs"), &job_dir.join("runs"));
    zip.finish().unwrap();
    drop(job);

    write_build(&dir.join("bin/etcd"), BUGS);
    let rejection = shell(dir, "gauntlet reproduce artifact.zip", 64);
    assert!(
        rejection.contains("Pass --store") && !dir.join("runs").exists(),
        "{rejection}"
    );
    let printed = shell(dir, command, 0);
    for part in ["The binary differs", "✕ ", "failure was reproduced in 1 of"] {
        assert!(printed.contains(part), "{part}: {printed}");
    }
    (laptop, terminal)
}

#[test]
fn a_failed_suite_is_reproduced_from_its_zip() {
    let (_, terminal) = reproduce_job("contended.toml", CONTENDED, "");
    assert!(terminal.contains("1 failed in 1 run."), "{terminal}");
}

#[test]
#[ignore = "needs git and make"]
fn a_failed_comparison_is_reproduced_from_its_zip_and_the_manual_finds_the_commit() {
    let (laptop, _) = reproduce_job("watch.jsonl", COMPACTED_WATCH, "--against base/etcd");

    let repository = laptop.out.path().join("etcd");
    shell(laptop.out.path(), "git init etcd", 0);
    fs::write(
        repository.join("Makefile"),
        "build:\n\tmkdir -p bin && cp source bin/etcd\n",
    )
    .unwrap();
    // The first commit to be tested does not start. Marking it bad would blame it.
    for (name, flags) in [
        ("GOOD_COMMIT", ""),
        ("a", ""),
        ("b", "--bug=none"),
        ("c", "--bug=none"),
        ("d", ""),
        ("culprit", BUGS),
        ("BAD_COMMIT", BUGS),
    ] {
        write_build(&repository.join("source"), flags);
        let commit = "git -c user.name=test -c user.email=test@localhost commit --allow-empty";
        shell(
            &repository,
            &format!("git add .; {commit} -m {name}; git tag {name}"),
            0,
        );
    }
    let mut blocks = include_str!("../../../docs/reproducing.md").split("```");
    let recipe = blocks
        .find(|block| block.starts_with("sh\ngit bisect"))
        .unwrap();
    let printed = shell(&repository, recipe.trim_start_matches("sh"), 0);
    let culprit = shell(&repository, "git rev-parse culprit", 0);
    for part in [
        &format!("{} is the first", culprit.trim()),
        "cannot be judged",
        "The chance of a miss is 0.49 %",
    ] {
        assert!(printed.contains(part), "{part}: {printed}");
    }
}

#[test]
fn mistakes_and_signals_do_not_mark_a_commit_bad() {
    let gauntlet = Gauntlet::new();
    let dir = gauntlet.out.path();
    let scenario = scenarios::Scenario::parse("contended.toml", CONTENDED).unwrap();
    let plan = scenarios::plan(&scenario, 1, &scenarios::Overrides::default()).unwrap();
    fs::write(dir.join("plan.toml"), plan.to_toml()).unwrap();
    for args in ["missing.zip", "plan.toml --typo", "plan.toml --rate 0/9"] {
        shell(
            dir,
            &format!("gauntlet -v reproduce {args} --expect=holds"),
            128,
        );
    }
    let args = [
        "reproduce",
        "plan.toml",
        "--expect",
        "holds",
        "--json",
        "--store",
    ];
    let output = gauntlet.command(&args).arg("bin/missing").output().unwrap();
    let report: Value = serde_json::from_slice(&output.stdout).unwrap();
    assert_eq!(
        (output.status.code(), &report["exit"]),
        (Some(125), &json!(125))
    );

    let mut child = gauntlet
        .command(&args)
        .arg("embedded")
        .stderr(Stdio::piped())
        .spawn()
        .unwrap();
    let mut lines = BufReader::new(child.stderr.take().unwrap()).lines();
    let has_started = lines.any(|line| line.unwrap().starts_with("99 runs must pass"));
    kill(Pid::from_raw(child.id() as i32), Signal::SIGINT).unwrap();
    assert_eq!(
        (has_started, child.wait().unwrap().code()),
        (true, Some(130))
    );
}

#[test]
#[ignore = "needs etcd 3.6.17"]
fn a_long_run_and_a_comparison_of_an_earlier_release_are_reproduced() {
    let released = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/released/0cc2ca4a");
    for (name, store) in [("long", "etcd@3.6.17"), ("comparison", "embedded")] {
        let archive = format!("{released}/{name}.tar.gz");
        let output = Gauntlet::new().call(&["reproduce", &archive, "--store", store]);
        assert_eq!(output.status.code(), Some(0), "{output:?}");
    }
}

#[test]
#[ignore = "needs etcd 3.5.5, 3.5.16 and 3.5.37"]
fn crash_states_damage_and_a_restore_of_an_earlier_release_are_reproduced() {
    let released = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/released/e5edfa34");
    for (name, store) in [
        ("kept", "etcd@3.5.5"),
        // Earlier releases have a missing sync, which e5edfa34 did not look for.
        ("states", "etcd@3.5.37"),
        ("damage", "etcd@3.5.16"),
        ("restore", "etcd@3.5.16"),
    ] {
        let archive = format!("{released}/{name}.tar.gz");
        let output = Gauntlet::new().call(&["reproduce", &archive, "--store", store]);
        assert_eq!(output.status.code(), Some(0), "{name}: {output:?}");
    }
}

/// Always meets #14685. Clients are paused, because their requests would vary the symptom.
const KILLED_AFTER_DEFRAGMENTATION: &str = r#"
name = "killed"
title = "A kill right after a defragmentation"
step = [
  { do = "clients_pause" },
  { do = "puts", count = 5, prefix = "k/" },
  { do = "defragment", target = "m1" },
  { do = "kill", target = "m1" },
  { do = "restart", target = "m1" },
]
cluster = { members = 1, flags = ["--backend-batch-interval=60s"] }
traffic = { profile = "writes", time = "200 ms", clients = 1, rate = 10, request_timeout = "30 s" }
"#;

#[test]
#[ignore = "needs ptrace, and etcd 3.5.5, 3.5.16 and 3.7.4"]
fn a_planted_bug_is_reproduced_on_other_stores() {
    let gauntlet = Gauntlet::new();
    let dir = gauntlet.out.path();
    fs::write(dir.join("killed.toml"), KILLED_AFTER_DEFRAGMENTATION).unwrap();
    shell(
        dir,
        "gauntlet run killed.toml --bug 14685 --seed 1 --out first",
        1,
    );
    for (args, code, message) in [
        (
            "first/latest --store etcd@3.5.16",
            0,
            "not the embedded store",
        ),
        ("runs/latest --store embedded", 0, "plants bug 14685"),
        (
            "first/latest --store etcd@3.5.5",
            0,
            "already has bug 14685",
        ),
        (
            "first/latest --store etcd@3.7.4",
            4,
            "pass a release from 3.5.6",
        ),
    ] {
        let printed = shell(dir, &format!("gauntlet reproduce {args}"), code);
        assert!(printed.contains(message), "{args}: {printed}");
    }
}

#[test]
#[cfg(target_arch = "x86_64")]
#[ignore = "needs ptrace"]
fn a_crash_state_is_restarted_after_prow_has_renamed_it() {
    let gauntlet = Gauntlet::new();
    let dir = gauntlet.out.path();
    fs::write(dir.join("mine.toml"), crate::crash_states::DEFRAGMENTS).unwrap();
    shell(
        dir,
        "gauntlet run mine.toml --crash-states=10 --bug 14685 --out job",
        1,
    );
    for (rename, source) in [
        ("mv $file ${file%.gz}", "copy"),
        ("gunzip $file", "copy.tar"),
    ] {
        let script = format!(
            "rm -rf copy; cp -r job/latest/ copy; for file in copy/*.gz; do {rename}; done
            tar --exclude=data -cf copy.tar copy; gauntlet reproduce {source} --runs 1"
        );
        shell(dir, &script, 0);
        assert!(text(&dir.join("runs/latest/report.html")).contains("The kept crash state"));
        assert!(dir.join("runs/latest/crash-state.tar.gz").exists());
    }
}
