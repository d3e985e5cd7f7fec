//! Two harnesses in one directory.

use std::process::Stdio;

use crate::support::{Gauntlet, dir_of, text};

#[test]
#[ignore = "slow"]
fn concurrent_harnesses_in_one_directory_keep_all_runs() {
    let gauntlet = Gauntlet::new();
    let args = "run steady --members 1 --time 500ms --seed 1 --runs 3 --json";
    let args: Vec<_> = args.split(' ').collect();
    let start = || gauntlet.command(&args).stdout(Stdio::piped()).spawn();
    let started = [start().unwrap(), start().unwrap()];
    let latest = gauntlet.out.path().join("runs/latest/plan.toml");
    while !latest.is_file() {
        std::thread::sleep(std::time::Duration::from_millis(10));
    }
    let pruned = gauntlet.call(&["prune", "--max-size", "0", "--violated"]);
    assert_eq!(pruned.status.code(), Some(0));

    let mut dirs = Vec::new();
    for one in started {
        let output = one.wait_with_output().unwrap();
        assert_eq!(output.status.code(), Some(0));
        let lines = String::from_utf8(output.stdout).unwrap();
        for line in lines.lines() {
            let line: serde_json::Value = serde_json::from_str(line).unwrap();
            assert!(dir_of(&line).join("verdict.json").is_file(), "{line}");
            dirs.push(line["dir"].clone());
        }
    }
    let summary = text(&gauntlet.out.path().join("runs/summary.json"));
    let summary: Vec<serde_json::Value> = serde_json::from_str(&summary).unwrap();
    let mut reported: Vec<_> = summary.iter().map(|run| run["dir"].clone()).collect();
    assert_eq!(reported.len(), 6);
    for list in [&mut dirs, &mut reported] {
        list.sort_by_key(ToString::to_string);
    }
    assert_eq!(dirs, reported);
    let (_, code) = gauntlet.run(&["steady", "--members", "1", "--time", "300ms"]);
    let summary = text(&gauntlet.out.path().join("runs/summary.json"));
    assert_eq!(
        (code, summary.matches("\"dir\"").count()),
        (0, 1),
        "{summary}"
    );
}
