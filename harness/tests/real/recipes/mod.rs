//! Runs the documented recipes, each read from the file that documents it.
//!
//! These tests need root and the programs that `.ci/recipe-tools` installs. `GAUNTLET_TEST_BINARY` names another gauntlet
//! binary to test, and `GAUNTLET_TEST_STORE` the etcd binary that stands for the user's own build (default: 3.7.5).

mod github;
mod job;
mod pipelines;

use std::fs::{self, Permissions};
use std::io::Write as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use serde_json::Value;

use crate::support::{TestDir, text};

/// The page that has the recipes.
const RECIPES: &str = "docs/ci-systems.md";
/// The ordinary user of these tests.
const NOBODY: u32 = 65534;
const SYSTEM_PATH: &str = "/usr/sbin:/usr/bin:/sbin:/bin";
/// The scenarios that replace a suite in [`Machine::quick_gauntlet`].
const QUICK: [&str; 3] = ["quick-a", "quick-b", "quick-c"];

fn repository() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("..")
}

fn gauntlet() -> PathBuf {
    let binary = std::env::var_os("GAUNTLET_TEST_BINARY");
    binary.map_or(env!("CARGO_BIN_EXE_gauntlet").into(), PathBuf::from)
}

/// Runs a command. Returns its exit code and all of its output.
fn run(command: &mut Command) -> (i32, String) {
    let output = command.output();
    let output = output.unwrap_or_else(|error| panic!("{command:?}: {error}"));
    let printed = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    (output.status.code().unwrap_or(-1), printed)
}

fn succeed(command: &mut Command) -> String {
    let (code, printed) = run(command);
    assert_eq!(code, 0, "{command:?}\n{printed}");
    printed
}

/// Installs a release of etcd, and returns the path of its binary.
fn release(version: &str) -> PathBuf {
    succeed(Command::new(gauntlet()).args(["etcd", "install", version]));
    let path = succeed(Command::new(gauntlet()).args(["etcd", "path", version]));
    path.trim().into()
}

/// The first code block of a page that is in this language and contains `needle`.
fn code_block(page: &str, language: &str, needle: &str) -> String {
    let text = text(&repository().join(page));
    let mut blocks = text.split("```").skip(1).step_by(2);
    let block = blocks.find_map(|block| {
        block
            .strip_prefix(language)
            .filter(|code| code.contains(needle))
    });
    block
        .unwrap_or_else(|| panic!("{page} has no {language} with {needle}"))
        .into()
}

fn parse_yaml(yaml: &str) -> Value {
    let mut yq = Command::new("yq");
    yq.args(["--output-format=json", "."]);
    let yq = yq.stdin(Stdio::piped()).stdout(Stdio::piped()).spawn();
    let mut yq = yq.expect("yq, from .ci/recipe-tools");
    yq.stdin.take().unwrap().write_all(yaml.as_bytes()).unwrap();
    serde_json::from_slice(&yq.wait_with_output().unwrap().stdout).expect(yaml)
}

fn string(value: &Value) -> &str {
    value
        .as_str()
        .unwrap_or_else(|| panic!("not a string: {value}"))
}

fn list(value: &Value) -> &[Value] {
    value
        .as_array()
        .unwrap_or_else(|| panic!("not a list: {value}"))
}

fn results(dir: &Path) -> Value {
    serde_json::from_str(&text(&dir.join("results.json"))).unwrap()
}

/// The scenario and store of each cell in a directory of results, sorted.
fn cells(dir: &Path) -> Vec<(String, u64)> {
    let results = results(dir);
    let cells = list(&results["cells"]).iter();
    let cells = cells.map(|cell| {
        (
            string(&cell["scenario"]).to_owned(),
            cell["store"].as_u64().unwrap(),
        )
    });
    let mut cells = Vec::from_iter(cells);
    cells.sort();
    cells
}

fn link_or_copy(from: &Path, to: &Path) {
    fs::create_dir_all(to.parent().unwrap()).unwrap();
    let copied = fs::hard_link(from, to).or_else(|_| fs::copy(from, to).map(drop));
    copied.unwrap_or_else(|error| panic!("{}: {error}", from.display()));
}

fn write_script(path: &Path, script: &str) {
    fs::create_dir_all(path.parent().unwrap()).unwrap();
    fs::write(path, format!("#!/bin/bash\n{script}\n")).unwrap();
    fs::set_permissions(path, Permissions::from_mode(0o755)).unwrap();
}

/// A new machine of a CI system: a user, an empty home directory, and a workspace with `bin/etcd` and `base/bin/etcd`.
struct Machine {
    root: TestDir,
    user: u32,
}

impl Machine {
    fn new(user: u32) -> Self {
        let root = TestDir::new();
        fs::set_permissions(root.path(), Permissions::from_mode(0o755)).unwrap();
        let machine = Self { root, user };
        for dir in ["home", "workspace"] {
            machine.create_dir(&machine.path(dir));
        }
        link_or_copy(&gauntlet(), &machine.path("real/gauntlet"));
        let store = std::env::var_os("GAUNTLET_TEST_STORE");
        let store = store.map_or_else(|| release("3.7.5"), PathBuf::from);
        for build in ["workspace/bin/etcd", "workspace/base/bin/etcd"] {
            link_or_copy(&store, &machine.path(build));
        }
        machine
    }

    fn path(&self, relative: &str) -> PathBuf {
        self.root.path().join(relative)
    }

    /// Creates a directory that belongs to the user, as do the parents that are created with it.
    fn create_dir(&self, dir: &Path) {
        if !dir.exists() {
            self.create_dir(dir.parent().unwrap());
            fs::create_dir(dir).unwrap();
            std::os::unix::fs::chown(dir, Some(self.user), Some(self.user)).expect("root");
        }
    }

    /// Puts a release into the cache in a home directory, which saves a download or a build.
    fn cache_release(&self, home: &Path, version: &str) {
        let cache = home.join(".cache/gauntlet/etcd").join(version);
        self.create_dir(&cache);
        for file in fs::read_dir(release(version).parent().unwrap()).unwrap() {
            let file = file.unwrap();
            fs::copy(file.path(), cache.join(file.file_name())).unwrap();
        }
    }

    /// Writes a `gauntlet` that runs these scenarios in place of `smoke`, `full` or `nightly`, and returns its path.
    fn quick_gauntlet(&self, scenarios: &[&str]) -> PathBuf {
        let names = scenarios.iter().map(|name| {
            if !QUICK.contains(name) {
                return name.to_string();
            }
            // The seed decides which of them is the longest, and must not decide their shards.
            let file = self.path(&format!("{name}.toml"));
            let scenario = format!(
                "name = '{name}'\ntitle = 'Brief traffic'\n[cluster]\nmembers = 1\n[traffic]\ntime = '500..900 ms'\nclients = 2\n"
            );
            fs::write(&file, scenario).unwrap();
            file.display().to_string()
        });
        let script = format!(
            r#"args=()
[[ $1 != ci || " $* " == *" --suite "* || ${{2:-}} != -* ]] || set -- "$@" --suite smoke
while (($#)); do
    case "$1 ${{2:-}}" in
    "--suite smoke" | "--suite full" | "--suite nightly") args+=({}); shift ;;
    *) args+=("$1") ;;
    esac
    shift
done
exec {} "${{args[@]}}""#,
            Vec::from_iter(names).join(" "),
            self.path("real/gauntlet").display()
        );
        let path = self.path("quick/gauntlet");
        write_script(&path, &script);
        path
    }

    /// The command prefix that runs a program as the user.
    fn as_user(&self) -> [String; 4] {
        let (user, group) = (
            format!("--reuid={}", self.user),
            format!("--regid={}", self.user),
        );
        ["setpriv".into(), user, group, "--clear-groups".into()]
    }

    /// A command in the workspace with only `HOME` and `PATH` set. `bin` comes first in `PATH`.
    fn bare_command(&self, program: &str, bin: &Path) -> Command {
        let mut command = Command::new(program);
        command.env_clear().current_dir(self.path("workspace"));
        command.env("HOME", self.path("home"));
        command.env("PATH", format!("{}:{SYSTEM_PATH}", bin.display()));
        command
    }

    /// A command of the user, who has this `gauntlet` in `PATH`. The caller adds the program and its arguments.
    fn command(&self, gauntlet: &Path) -> Command {
        let [program, args @ ..] = self.as_user();
        let mut command = self.bare_command(&program, gauntlet.parent().unwrap());
        command.args(args);
        command
    }
}
