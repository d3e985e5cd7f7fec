//! Untrusted run directories: nothing in them is executed, and nothing is written, without the
//! user's consent.
#![allow(clippy::unwrap_used)]

use std::path::Path;
use std::process::{Command, Output};

use scenarios::plan::{Action, Plan, Step, StepPhase, StoreKind, StorePin};
use scenarios::{Overrides, find, plan};

const GAUNTLET: &str = env!("CARGO_BIN_EXE_gauntlet");

/// A working directory that contains the untrusted run directory `theirs`.
struct Given(tempfile::TempDir);

impl Given {
    fn new(change: impl FnOnce(&mut Plan)) -> Self {
        let mut plan = plan(&find("steady").unwrap(), 1, &Overrides::default()).unwrap();
        plan.store = StorePin {
            spec: "embedded".into(),
            version: "3.5.16".into(),
            sha256: install::sha256_of(Path::new(GAUNTLET)).unwrap(),
            kind: StoreKind::Embedded,
            ..StorePin::default()
        };
        change(&mut plan);
        let given = Self(tempfile::tempdir().unwrap());
        let theirs = given.path("work/theirs");
        std::fs::create_dir_all(&theirs).unwrap();
        std::fs::write(theirs.join("plan.toml"), plan.to_toml()).unwrap();
        let header = r#"{"type":"header","stream":"history","major":1,"minor":0,"build":"x","clock":{"at":0,"wall_unix_ns":0}}"#;
        std::fs::write(theirs.join("history.jsonl"), format!("{header}\n")).unwrap();
        given
    }

    fn path(&self, name: &str) -> std::path::PathBuf {
        self.0.path().join(name)
    }

    fn call(&self, args: &[&str]) -> Output {
        let mut command = Command::new(GAUNTLET);
        command.args(args).current_dir(self.path("work"));
        command.output().unwrap()
    }

    /// Asserts that `reproduce` is rejected with these messages and creates no files.
    fn refused(&self, more: &[&str], says: &[&str]) {
        let output = self.call(&[&["reproduce", "theirs"], more].concat());
        let printed = String::from_utf8_lossy(&output.stderr).into_owned();
        assert_eq!(output.status.code(), Some(64), "{printed}");
        for part in says {
            assert!(printed.contains(part), "{part:?} is not said: {printed}");
        }
        let names = |dir: &str| {
            let entries = std::fs::read_dir(self.path(dir)).unwrap();
            let mut names: Vec<_> = entries.map(|entry| entry.unwrap().file_name()).collect();
            names.sort();
            names
        };
        assert_eq!(names("."), ["work"], "{printed}");
        assert_eq!(names("work"), ["theirs"], "{printed}");
    }
}

#[test]
fn command_from_a_plan_runs_only_if_allowed_verbatim() {
    // The command runs in the member's directory.
    const COMMAND: &str = "cmd:sh -c 'touch ../ran' {etcd_flags}";
    let given = Given::new(|plan| plan.store.spec = COMMAND.into());
    let asks = r"--allow-command 'cmd:sh -c '\''touch ../ran'\'' {etcd_flags}'";
    given.refused(&["--anyway"], &[&format!("\n  {COMMAND}\n"), asks]);
    let almost = COMMAND.replace("../ran", "../RAN");
    given.refused(&["--anyway", "--allow-command", &almost], &[asks]);
    for verb in ["report", "check"] {
        given.call(&[verb, "theirs"]);
        assert!(!given.path("ran").exists(), "{verb}");
    }
    let allowed = ["reproduce", "theirs", "--anyway", "--attempts", "1"];
    given.call(&[&allowed[..], &["--allow-command", COMMAND]].concat());
    assert!(given.path("work/runs/latest/members/ran").exists());
}

#[test]
fn environment_variables_and_unknown_flags_from_a_plan_are_rejected() {
    let given = Given::new(|plan| plan.cluster.env.push("LD_PRELOAD=/tmp/x.so".into()));
    given.refused(&["--store", "embedded"], &["\n  LD_PRELOAD=/tmp/x.so\n"]);
    let given = Given::new(|plan| plan.cluster.flags.push("--discovery=http://x.y".into()));
    given.refused(&["--anyway"], &["\n  --discovery=http://x.y\n"]);
}

#[test]
fn different_store_binary_is_reported_and_not_run() {
    let given = Given::new(|plan| {
        plan.store.version = "3.5.1".into();
        plan.store.sha256 = "0".repeat(64);
    });
    given.refused(&[], &[&"0".repeat(64), "embedded", "--anyway"]);
}

#[test]
fn names_in_a_plan_cannot_escape_the_output_directory() {
    let given = Given::new(|plan| plan.scenario = "../../x".into());
    given.refused(&["--anyway"], &["\"../../x\" is not a valid name"]);
    for verb in ["report", "check"] {
        assert_eq!(given.call(&[verb, "theirs"]).status.code(), Some(64));
    }
    let given = Given::new(|plan| {
        let action = Action::MemberAdd {
            name: "../../x".into(),
            learner: false,
        };
        plan.steps.push(Step {
            phase: StepPhase::Traffic,
            when: None,
            after_us: 0,
            background: false,
            via: None,
            action,
        });
    });
    given.refused(&["--anyway"], &["\"../../x\" is not a member name"]);
}

#[test]
fn pipes_devices_and_endless_lines_are_rejected_without_hanging() {
    let given = Given::new(|_| {});
    let theirs = given.path("work/theirs");
    let refused = |verb: &str, name: &str, says: &str| {
        let mut command = Command::new("timeout");
        command.args(["120", GAUNTLET, verb, "theirs"]);
        let output = command.current_dir(given.path("work")).output().unwrap();
        let printed = String::from_utf8_lossy(&output.stderr).into_owned();
        assert_eq!(output.status.code(), Some(64), "{verb} {name}: {printed}");
        assert!(
            printed.contains(name) && printed.contains(says),
            "{printed}"
        );
    };
    for name in ["observations.jsonl", "history.jsonl", "faults.jsonl"] {
        let path = theirs.join(name);
        let _ = std::fs::remove_file(&path);
        std::os::unix::fs::symlink("/dev/zero", &path).unwrap();
        refused("check", name, "not a regular file");
        std::fs::remove_file(&path).unwrap();
        nix::unistd::mkfifo(&path, nix::sys::stat::Mode::S_IRWXU).unwrap();
        refused("check", name, "not a regular file");
        refused("report", name, "not a regular file");
        std::fs::remove_file(&path).unwrap();
        std::fs::File::create(&path)
            .unwrap()
            .set_len(1 << 40)
            .unwrap();
        refused("check", name, "longer than");
        std::fs::remove_file(&path).unwrap();
    }
}
