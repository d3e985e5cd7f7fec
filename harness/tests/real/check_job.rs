//! `gauntlet check` on a job's directory, and the `--known` file that its runs carry.

use std::fs;

use crate::reproduce::shell;
use crate::support::{BUGS, CONTENDED, TestDir, text, write_build};

const KNOWN: &str = r#"
# Not public yet.
[[bug]]
id = "ours-1"
title = "a put returns the wrong previous value"
costs = "a wrong response"
severity = "answers"
breaks = ["linearizable"]
releases = ["3.5.0.."]
scenarios = ["contended"]
source = "run"

[[bug]]
id = "ours-2"
title = "Not public, and not reproduced"
costs = "a crash"
severity = "availability"
breaks = ["process-stays-up"]
releases = ["3.5.0.."]
source = "run"
shows = { what = "exit", says = "an undisclosed message" }
"#;

const REJECTED_PUT: &str = r#"
name = "rejected"
title = "A wrong expectation"
cluster.members = 1
traffic = { profile = "writes", time = "100 ms", clients = 1 }
step = [{ do = "request", target = "m1", send = ["put"], rejected = "never" }]
"#;

fn workspace() -> TestDir {
    let dir = TestDir::new();
    write_build(&dir.path().join("bin/etcd"), BUGS);
    for (name, content) in [
        ("contended.toml", CONTENDED),
        ("rejected.toml", REJECTED_PUT),
        ("mine.toml", KNOWN),
    ] {
        fs::write(dir.path().join(name), content).unwrap();
    }
    dir
}

#[test]
#[ignore = "slow"]
fn check_exits_as_the_job_did_unless_a_run_has_become_worse() {
    let dir = workspace();
    let dir = dir.path();
    shell(
        dir,
        "gauntlet ci contended.toml --store bin/etcd --known mine.toml; mv mine.toml moved.toml",
        0,
    );
    let printed = shell(dir, "gauntlet check runs", 0);
    assert!(printed.contains("adds known bugs: ours-1."), "{printed}");
    shell(dir, "gauntlet check runs/contended/*", 5);
    shell(
        dir,
        "touch none.toml; gauntlet check runs --known none.toml",
        1,
    );
    shell(
        dir,
        "cp -r runs lost; rm -r lost/contended; gauntlet check lost",
        2,
    );

    shell(
        dir,
        "gauntlet check runs --known none.toml --write || gauntlet check runs --known none.toml",
        1,
    );

    // This job keeps no run, and the earlier job's is not its own.
    shell(dir, "gauntlet ci contended.toml", 0);
    let printed = shell(dir, "gauntlet check runs --known none.toml", 0);
    assert!(printed.contains("Not checked: 1 run that"), "{printed}");

    let hide = "cp -r runs packed; tar czf packed/old.tgz runs/contended; rm -r packed/contended";
    let printed = shell(dir, &format!("{hide}; gauntlet check packed"), 2);
    assert!(printed.contains("old.tgz was not checked"), "{printed}");

    // No run shows why this job fails.
    shell(dir, "gauntlet ci contended.toml --shard 2/2 --out empty", 4);
    shell(dir, "gauntlet check empty", 4);
    shell(
        dir,
        "gauntlet ci contended.toml --store bin/etcd --against bin/etcd --out both",
        0,
    );
    shell(dir, "gauntlet check both", 0);
}

#[test]
#[ignore = "slow"]
fn an_artifact_carries_its_known_bugs_and_is_not_trusted() {
    let job = workspace();
    let ci = "gauntlet ci contended.toml rejected.toml --store bin/etcd --known mine.toml --artifact job.tgz";
    let log = shell(job.path(), ci, 1);
    let laptop = TestDir::new();
    let dir = laptop.path();
    write_build(&dir.join("bin/etcd"), BUGS);
    let download = format!(
        "tar -C '{}/runs' --exclude=data -czf job.tgz .; mkdir job; tar -C job -xf job.tgz",
        job.path().display()
    );
    shell(dir, &download, 0);
    let commands = crate::printed::extract::commands(&log, |name| name == "reproduce");
    shell(dir, &commands[0], 0);
    let printed = shell(
        dir,
        "gauntlet reproduce job.tgz --store bin/etcd --run contended",
        0,
    );
    assert!(
        printed.contains("A known bug, not fixed yet: ours-1."),
        "{printed}"
    );
    let copy = text(&dir.join("runs/latest/known-bugs.toml"));
    assert!(
        copy.contains("ours-1") && !copy.contains("Not public"),
        "{copy}"
    );

    // One run's entries excuse nothing in another.
    shell(
        dir,
        "mkdir two; cp -r job/contended/* two/a; cp -r two/a two/b; gauntlet check two",
        5,
    );
    shell(dir, "rm two/b/known-bugs.toml; gauntlet check two", 1);
    for (change, message) in [
        ("ln -s ../a/known-bugs.toml", "symbolic link"),
        (r"printf '\033[2J' >", "pass your own file"),
        ("truncate -s 5M", "4 MiB"),
    ] {
        let script = format!(
            "rm -f two/b/known-bugs.toml; {change} two/b/known-bugs.toml; gauntlet reproduce two/b --store bin/etcd"
        );
        let printed = shell(dir, &script, 64);
        assert!(
            printed.contains(message) && !printed.contains('\u{1b}'),
            "{printed}"
        );
    }
    shell(dir, "gauntlet check two/b --known two/a/known-bugs.toml", 5);
}

#[test]
fn check_does_not_pass_beside_records_that_it_would_ignore() {
    let dir = TestDir::new();
    let dir = dir.path();
    let scenario = REJECTED_PUT.replace(r#", rejected = "never""#, "");
    fs::write(dir.join("put.toml"), scenario).unwrap();
    let prepare = "gauntlet run put.toml && mkdir all && cp -rL runs/latest all/run && gunzip -k all/run/history.jsonl.gz";
    shell(dir, prepare, 0);
    shell(
        dir,
        "tar czf all/run/own.tgz put.toml; gauntlet check all",
        0,
    );
    shell(dir, "tar cf all.tar all; gauntlet check all.tar", 0);
    for (addition, exit, message) in [
        (
            "tar czf more/b.tgz all/run",
            2,
            "archive|b.tgz was not checked",
        ),
        (
            "echo x > more/history.txt",
            64,
            "more than one run|both a Jepsen history",
        ),
        ("sed -i 3d more/run/history.jsonl", 2, "they differ"),
    ] {
        shell(
            dir,
            &format!("rm -rf more; cp -r all more; {addition}; tar cf more.tar more"),
            0,
        );
        for (path, exit) in [("more", exit), ("more.tar", 64)] {
            let printed = shell(dir, &format!("gauntlet check {path}"), exit);
            assert!(
                message.split('|').any(|part| printed.contains(part)),
                "{printed}"
            );
        }
    }
}
