//! Helpers that run the binary and read its output files.

use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};
use std::time::{Duration, Instant};

use failpoints::ports::{self, PortLease};

/// A scenario that meets the planted bug `prev-kv` at any speed: eight clients overwrite one key a hundred times.
pub(crate) const CONTENDED: &str = r#"
name = "contended"
title = "Concurrent puts of one key"
cluster.members = 1
[traffic]
profile = "writes"
time = "100 ms"
clients = 8
keys = 1
request_timeout = "30 s"
weights.put = 1000
[[step]]
do = "sleep"
after = "0 ms"
when = { revision = 100, within = "2 min" }
"#;

/// Requests that always meet the planted bug `18089`: a watch starts at a compacted delete.
pub(crate) const COMPACTED_WATCH: &str = r#"{"members":1,"clients":1}
{"call":"KV/Put","request":{"key":"YQ==","value":"MQ=="}}
{"call":"KV/DeleteRange","request":{"key":"YQ=="}}
{"call":"KV/Put","request":{"key":"YQ==","value":"Mg=="}}
{"call":"KV/Compact","request":{"revision":"3","physical":true}}
{"call":"Watch/Watch","request":{"createRequest":{"key":"YQ==","startRevision":"3"}}}
{"call":"wait"}
"#;

/// The flags of a build that fails both [`CONTENDED`] and [`COMPACTED_WATCH`].
pub(crate) const BUGS: &str = "--bug=prev-kv --bug=18089";

/// Writes a build of etcd: a script that starts the embedded store with these flags. Its checksum depends on its path.
pub(crate) fn write_build(path: &Path, flags: &str) {
    let script = format!(
        "#!/bin/sh\n# {}\nexec '{}' store {flags} \"$@\"\n",
        path.display(),
        env!("CARGO_BIN_EXE_gauntlet")
    );
    write_script(path, &script);
}

pub(crate) fn write_script(path: &Path, script: &str) {
    std::fs::create_dir_all(path.parent().unwrap()).unwrap();
    std::fs::write(path, script).unwrap();
    std::fs::set_permissions(path, std::fs::Permissions::from_mode(0o755)).unwrap();
}

/// A shell that runs `script` with gauntlet on the `PATH`.
pub(crate) fn shell_in(dir: &Path, script: &str) -> Command {
    let bin = Path::new(env!("CARGO_BIN_EXE_gauntlet")).parent().unwrap();
    let path = format!("{}:{}", bin.display(), std::env::var("PATH").unwrap());
    let mut command = Command::new("bash");
    command
        .args(["-c", script])
        .current_dir(dir)
        .env("PATH", path);
    command
}

/// Ports for the members of a script without gauntlet, which takes the first as `PORT`.
pub(crate) fn consecutive_ports() -> Vec<PortLease> {
    let claim = |first: u16| {
        (first..first + 8)
            .map(|port| ports::claim(port).ok())
            .collect()
    };
    (20_000..30_000).step_by(8).find_map(claim).unwrap()
}

/// Precedes the path of a directory that a test keeps. `.ci/summary` searches for it.
pub(crate) const KEPT_IN: &str = "the test's files are kept in";

/// A temporary directory that a failed test keeps, since the runs in it are the only evidence of a rare failure.
pub(crate) struct TestDir(tempfile::TempDir);

impl TestDir {
    pub(crate) fn new() -> Self {
        Self(tempfile::tempdir().expect("a temporary directory"))
    }

    pub(crate) fn path(&self) -> &Path {
        self.0.path()
    }
}

impl Drop for TestDir {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.0.disable_cleanup(true);
            eprintln!("{KEPT_IN} {}", self.path().display());
        }
    }
}

#[test]
fn only_a_failed_test_keeps_its_directory() {
    for fails in [false, true] {
        let dir = TestDir::new();
        let path = dir.path().to_owned();
        let result = std::panic::catch_unwind(move || {
            let _dir = dir;
            assert!(!fails, "a planted failure");
        });
        assert_eq!(result.is_err(), fails);
        assert_eq!(std::fs::remove_dir(path).is_ok(), fails);
    }
}

/// Runs the binary in a temporary directory.
pub(crate) struct Gauntlet {
    pub(crate) out: TestDir,
}

impl Gauntlet {
    pub(crate) fn new() -> Self {
        Self {
            out: TestDir::new(),
        }
    }

    pub(crate) fn command(&self, args: &[&str]) -> Command {
        let mut command = Command::new(env!("CARGO_BIN_EXE_gauntlet"));
        command.args(args).current_dir(self.out.path());
        command
    }

    pub(crate) fn call(&self, args: &[&str]) -> Output {
        self.command(args).output().expect("the binary starts")
    }

    /// Runs `run --json`. Returns the printed objects and the exit code.
    pub(crate) fn run(&self, args: &[&str]) -> (Vec<serde_json::Value>, i32) {
        let output = self.call(&[&["run", "--json"], args].concat());
        let stdout = String::from_utf8(output.stdout).expect("UTF-8");
        let lines = stdout
            .lines()
            .map(|line| serde_json::from_str(line).expect("one JSON object a line"))
            .collect();
        let code = output.status.code().expect("an exit code");
        if code != 0 {
            eprintln!("{}", String::from_utf8_lossy(&output.stderr));
            eprintln!("{stdout}");
        }
        (lines, code)
    }
}

pub(crate) fn dir_of(line: &serde_json::Value) -> PathBuf {
    PathBuf::from(line["dir"].as_str().expect("dir"))
}

pub(crate) fn text(path: &Path) -> String {
    std::fs::read_to_string(path).unwrap_or_else(|error| panic!("{}: {error}", path.display()))
}

/// Pids of the processes whose command line contains `needle`.
pub(crate) fn processes_naming(needle: &str) -> Vec<u32> {
    let mut found = Vec::new();
    for entry in std::fs::read_dir("/proc").expect("/proc").flatten() {
        let Some(pid) = entry
            .file_name()
            .to_str()
            .and_then(|name| name.parse().ok())
        else {
            continue;
        };
        let Ok(line) = std::fs::read(entry.path().join("cmdline")) else {
            continue;
        };
        let state = std::fs::read_to_string(entry.path().join("stat")).unwrap_or_default();
        let zombie = state
            .rsplit_once(") ")
            .is_some_and(|(_, rest)| rest.starts_with('Z'));
        if !zombie && String::from_utf8_lossy(&line).contains(needle) {
            found.push(pid);
        }
    }
    found
}

pub(crate) fn wait_until(what: &str, mut done: impl FnMut() -> bool) {
    let start = Instant::now();
    while !done() {
        assert!(
            start.elapsed() < Duration::from_secs(300),
            "waited too long until {what}"
        );
        std::thread::sleep(Duration::from_millis(20));
    }
}
