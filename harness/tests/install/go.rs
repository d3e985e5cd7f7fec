//! Building releases from their Go module, with a fake `go` that can be made to fail.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};

use tempfile::TempDir;

use super::release_server::etcd_script;
use super::{NOBODY_LISTENS, contents, eventually};

/// A `PATH` with a `go`, and a cache beside it.
struct Machine {
    dir: TempDir,
}

impl Machine {
    /// The fake `go` reports `version`, and runs the shell code `build` for `go build -o "$out"`.
    fn with(version: &str, build: &str) -> Self {
        let machine = Self::without_go();
        let go = machine.dir.path().join("bin/go");
        let script = format!(
            "#!/bin/sh\n\
             case $1 in\n\
             env) echo {version};;\n\
             list) echo go.etcd.io/etcd/server/v3 v3.9.0-rc.0 v3.9.0 v3.9.4;;\n\
             build) echo \"$@\" cgo=$CGO_ENABLED >{log}\n\
             while [ \"$1\" != -o ]; do shift; done; out=$2\n\
             cat go.mod >>{log}; ls >>{log}\n{build};;\n\
             esac\n",
            log = machine.log().display(),
        );
        fs::write(&go, script).unwrap();
        fs::set_permissions(go, fs::Permissions::from_mode(0o755)).unwrap();
        machine
    }

    fn without_go() -> Self {
        let dir = tempfile::tempdir().unwrap();
        fs::create_dir(dir.path().join("bin")).unwrap();
        Self { dir }
    }

    fn log(&self) -> PathBuf {
        self.dir.path().join("log")
    }

    fn cache(&self) -> PathBuf {
        self.dir.path().join("gauntlet/etcd")
    }

    fn gauntlet(&self, args: &[&str]) -> Command {
        // The system's tools, with the fake `go` first.
        let path = format!("{}:/usr/bin:/bin", self.dir.path().join("bin").display());
        let mut gauntlet = Command::new(env!("CARGO_BIN_EXE_gauntlet"));
        gauntlet
            .arg("etcd")
            .args(args)
            .env("PATH", path)
            .env("XDG_CACHE_HOME", self.dir.path())
            .env(install::BASE_URL_VARIABLE, NOBODY_LISTENS);
        gauntlet
    }

    /// Asserts that installing from the module fails, and returns the standard error.
    fn refuses(&self, version: &str) -> String {
        let install = ["install", version, "--from", "module"];
        let Output { status, stderr, .. } = self.gauntlet(&install).output().unwrap();
        assert!(!status.success());
        assert!(contents(&self.cache()).is_empty(), "nothing is left");
        String::from_utf8(stderr).unwrap()
    }
}

/// Shell code for a build that produces an etcd of this version.
fn builds(version: &str) -> String {
    let script = etcd_script(version);
    format!(
        "echo 'go.etcd.io/etcd/server/v3 v3.9.4 h1:sum=' >go.sum\n\
         cat >$out <<'END'\n{script}END\n"
    )
}

#[test]
fn release_is_built_from_its_module_with_the_requested_options() {
    let machine = Machine::with("go1.30.2", &builds("3.9.4"));
    for (wanted, version, with, without) in [
        ("3.9", "3.9.4", "cgo=0", "-race"),
        ("v3.9.4+race", "3.9.4+race", "-race", "coverage.go"),
        ("3.9+cover", "3.9.4+cover", "coverage.go", "-race"),
    ] {
        let output = machine.gauntlet(&["install", wanted]).output().unwrap();
        let message = String::from_utf8_lossy(&output.stderr).into_owned();
        assert!(output.status.success(), "{message}");
        let binary = machine.cache().join(version).join("etcd");
        let printed = format!("{version} {}\n", binary.display());
        assert_eq!(String::from_utf8_lossy(&output.stdout), printed);
        let log = fs::read_to_string(machine.log()).unwrap();
        assert!(
            log.contains("require go.etcd.io/etcd/server/v3 v3.9.4\n"),
            "{log}"
        );
        assert!(log.contains(with) && !log.contains(without), "{log}");
        let record = fs::read_to_string(binary.with_file_name("install.json")).unwrap();
        for part in ["\"module\"", "@v3.9.4 (h1:sum=)", "go1.30.2"] {
            assert!(record.contains(part), "{part}: {record}");
        }
    }
    let listed = machine.gauntlet(&["list"]).output().unwrap().stdout;
    let listed = String::from_utf8(listed).unwrap();
    assert!(listed.contains("3.9.4+race installed"), "{listed}");
    assert!(listed.contains(".0, .4 from etcd's Go module"), "{listed}");
}

#[test]
fn a_build_that_fails_says_why_and_what_to_do() {
    let none = Machine::without_go().refuses("3.9.4");
    assert!(none.contains("no `go` in PATH: install Go 1.21"), "{none}");
    let old = Machine::with("go1.19.8", "exit 1").refuses("3.7.4");
    assert!(old.contains("go1.19.8 is too old"), "{old}");
    let broken = Machine::with("go1.30", "echo 'x.go:7: undefined: y' >&2; exit 1");
    let broken = broken.refuses("3.9.4");
    assert!(
        broken.contains("`go build` failed: x.go:7: undefined: y"),
        "{broken}"
    );
    let other = Machine::with("go1.30", &builds("3.9.3")).refuses("3.9.4");
    assert!(
        other.contains("contains etcd 3.9.3, not the requested version"),
        "{other}"
    );
    let unknown = Machine::with("go1.30", "exit 1").refuses("3.9.5");
    assert!(
        unknown.contains("the nearest releases are 3.9.4"),
        "{unknown}"
    );
    let older = Machine::with("go1.30", "exit 1").refuses("3.4.30");
    assert!(older.contains("exists only since etcd 3.5.0"), "{older}");
}

#[test]
fn build_is_killed_when_gauntlet_is_killed() {
    let machine = Machine::with("go1.30", "sleep 600 & echo $! >$out; wait");
    let mut gauntlet = machine.gauntlet(&["install", "3.9.4", "--from", "module"]);
    let mut gauntlet = gauntlet.stderr(Stdio::null()).spawn().unwrap();
    let staged = |dir: &Path| {
        let names = fs::read_dir(dir).into_iter().flatten().flatten();
        let mut files = names.map(|entry| entry.path().join("tree/etcd"));
        files.find_map(|file| fs::read_to_string(file).ok()?.trim().parse::<u32>().ok())
    };
    let mut pid = None;
    eventually("the build begins", || {
        pid = staged(&machine.cache());
        pid.is_some()
    });
    let command = format!("/proc/{}/cmdline", pid.unwrap());
    // On a busy machine the child may not have called `exec` yet.
    eventually("it sleeps", || {
        fs::read(&command).unwrap().starts_with(b"sleep")
    });
    gauntlet.kill().unwrap();
    gauntlet.wait().unwrap();
    eventually("the build ends", || {
        fs::read(&command).unwrap_or_default().is_empty()
    });
}
