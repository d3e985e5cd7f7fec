//! The `cmd-file:` store files in `examples/`, and `run --endpoints`.

mod endpoints;
mod remote;
mod services;

use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;

use crate::support::{Gauntlet, dir_of, text};

const GAUNTLET: &str = env!("CARGO_BIN_EXE_gauntlet");

/// Copies the examples into the test's directory, with these replacements in one TOML file. Returns its `--store`.
fn example(gauntlet: &Gauntlet, name: &str, replacements: &[(&str, &str)]) -> String {
    let examples = Path::new(env!("CARGO_MANIFEST_DIR")).join("../examples");
    let mut copy = Command::new("cp");
    assert!(
        copy.arg("-r")
            .arg(examples)
            .arg(gauntlet.out.path())
            .status()
            .unwrap()
            .success()
    );
    let file = gauntlet
        .out
        .path()
        .join(format!("examples/{name}/store.toml"));
    let mut content = text(&file);
    for (old, new) in replacements {
        assert!(content.contains(old), "{old}");
        content = content.replace(old, new);
    }
    std::fs::write(file, content).unwrap();
    format!("cmd-file:examples/{name}/store.toml")
}

/// Installs a release of etcd, and returns its binary.
fn etcd(gauntlet: &Gauntlet, version: &str) -> PathBuf {
    assert!(
        gauntlet
            .call(&["etcd", "install", version])
            .status
            .success()
    );
    let path = gauntlet.call(&["etcd", "path", version]).stdout;
    String::from_utf8(path).unwrap().trim().into()
}

/// Runs a command that ends in `gauntlet run --json`, and returns the result of each run.
fn results(command: &mut Command) -> Vec<Value> {
    let output = command.output().unwrap();
    eprintln!("{}", String::from_utf8_lossy(&output.stderr));
    let lines = String::from_utf8(output.stdout).unwrap();
    let results = Vec::from_iter(
        lines
            .lines()
            .map(|line| serde_json::from_str(line).unwrap()),
    );
    assert!(!results.is_empty(), "{}", output.status);
    results
}

/// The verdict of a run on one guarantee.
fn verdict_on(run: &Value, guarantee: &str) -> String {
    let verdict: Value = serde_json::from_str(&text(&dir_of(run).join("verdict.json"))).unwrap();
    let mut checks = verdict["checks"].as_array().unwrap().iter();
    let check = checks
        .find(|check| check["guarantee"] == guarantee)
        .unwrap();
    check["verdict"].as_str().unwrap().to_owned()
}
