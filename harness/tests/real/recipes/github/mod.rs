//! The action and the reusable workflow, run by a minimal stand-in for GitHub's runner.

mod installation;

use std::collections::BTreeMap;
use std::os::unix::fs::MetadataExt as _;

use super::*;
use crate::support::TestDir;

/// The values of expressions, such as `inputs.store`.
type Context = BTreeMap<String, String>;

fn expand(template: &str, context: &Context) -> String {
    let mut parts = template.split("${{");
    let mut expanded = parts.next().unwrap().to_owned();
    for part in parts {
        let (name, rest) = part.split_once("}}").unwrap();
        // Only the first alternative of `a || b` is understood, so it must have a value.
        let value = match name.split_once("||") {
            Some((first, _)) => context.get(first.trim()).filter(|value| !value.is_empty()),
            None => context.get(name.trim()),
        };
        expanded += value.unwrap_or_else(|| panic!("unknown expression: {name}"));
        expanded += rest;
    }
    expanded
}

/// The `inputs` context: the defaults of the declared inputs, overridden by the caller's `with`.
fn inputs(declared: &Value, with: &Value) -> Context {
    let declared = declared.as_object().unwrap();
    for name in with.as_object().unwrap().keys() {
        assert!(declared.contains_key(name), "unknown input: {name}");
    }
    let values = declared.iter().map(|(name, input)| {
        let value = with.get(name).unwrap_or(&input["default"]);
        let text = value
            .as_bool()
            .map_or_else(|| string(value).to_owned(), |flag| flag.to_string());
        (format!("inputs.{name}"), text)
    });
    values.collect()
}

fn should_run(step: &Value, context: &Context, has_failed: bool) -> bool {
    let Some(condition) = step["if"].as_str() else {
        return !has_failed;
    };
    let holds = |term: &str| {
        let operands = term.split_once(" == ").or(term.split_once(" != "));
        let (name, expected) = operands.expect(condition);
        let is_equal = context.get(name).map_or("", String::as_str) == expected.trim_matches('\'');
        is_equal == term.contains(" == ")
    };
    let mut terms = condition.split(" && ").filter(|term| *term != "always()");
    (!has_failed || condition.contains("always()")) && terms.all(holds)
}

fn owners(path: &Path, found: &mut Vec<u32>) {
    let metadata = path.symlink_metadata().unwrap();
    found.push(metadata.uid());
    if metadata.is_dir() {
        for entry in fs::read_dir(path).unwrap() {
            owners(&entry.unwrap().path(), found);
        }
    }
}

struct Runner {
    machine: Machine,
    has_sudo: bool,
    /// The ref in `uses`. It is empty for an action that is used by path.
    action_ref: &'static str,
    /// Environment variables of every step.
    env: Vec<(&'static str, String)>,
}

struct JobResult {
    passed: bool,
    has_artifact: bool,
    log: String,
}

impl Runner {
    fn new(user: u32, has_sudo: bool) -> Self {
        let machine = Machine::new(user);
        Self {
            machine,
            has_sudo,
            action_ref: "",
            env: Vec::new(),
        }
    }

    /// A step's shell. It sees the runner's own `/etc/sudoers`, in a private mount namespace.
    fn shell(&self, script: &str, bin: &Path) -> Command {
        let sudoers = self.machine.path("sudoers");
        let rule = format!("#{} ALL=(ALL) NOPASSWD: ALL\n", self.machine.user);
        let rule = if self.has_sudo { &rule } else { "" };
        fs::write(
            &sudoers,
            format!("Defaults !fqdn, secure_path={SYSTEM_PATH}\n{rule}"),
        )
        .unwrap();
        fs::set_permissions(&sudoers, Permissions::from_mode(0o440)).unwrap();
        let mut command = self.machine.bare_command("unshare", bin);
        command.envs(self.env.iter().cloned());
        let mount = r#"mount --bind "$0" /etc/sudoers && exec "$@""#;
        command.args(["--mount", "sh", "-c", mount]).arg(sudoers);
        command.args(self.machine.as_user());
        command.args([
            "bash",
            "--noprofile",
            "--norc",
            "-eo",
            "pipefail",
            "-c",
            script,
        ]);
        command
    }

    /// Stands in for `actions/cache/restore` and `actions/cache/save`. Returns the step's outputs.
    fn run_cache_step(&self, step: &Value, context: &Context) -> String {
        let key = expand(string(&step["with"]["key"]), context);
        let path = self
            .machine
            .path(&string(&step["with"]["path"]).replace('~', "home"));
        let entry = self.machine.path("cache").join(&key);
        let is_hit = entry.exists();
        let copy = |from: &Path, to: &Path| {
            self.machine.create_dir(to);
            succeed(Command::new("cp").arg("-alT").args([from, to]));
        };
        if string(&step["uses"]).contains("/save@") {
            assert!(!is_hit, "{key} is saved twice");
            copy(&path, &entry);
        } else if is_hit {
            copy(&entry, &path);
        }
        format!("cache-primary-key={key}\ncache-hit={is_hit}")
    }

    /// Runs a step's script. Returns whether it succeeded, and its outputs.
    fn run_script_step(&self, step: &Value, context: &Context, log: &mut String) -> (bool, String) {
        let file = |name: &str| self.machine.path(&format!("runner/{name}"));
        let read = |name: &str| fs::read_to_string(file(name)).unwrap_or_default();
        for name in ["output", "summary"] {
            let _ = fs::remove_file(file(name));
        }
        let added = read("path");
        let bin = added.lines().next_back().unwrap_or("/nonexistent");
        let mut shell = self.shell(&expand(string(&step["run"]), context), Path::new(bin));
        shell.env("GITHUB_ACTIONS", "true");
        shell.env("GITHUB_ACTION_PATH", self.machine.path("action"));
        shell.env("GITHUB_PATH", file("path"));
        shell.env("GITHUB_OUTPUT", file("output"));
        shell.env("GITHUB_STEP_SUMMARY", file("summary"));
        for (name, value) in step["env"].as_object().into_iter().flatten() {
            shell.env(name, expand(string(value), context));
        }
        let (code, printed) = run(&mut shell);
        log.extend([printed, read("summary")]);
        (code == 0, read("output"))
    }

    /// Runs the steps of `action.yml`, whose build installs this `gauntlet`.
    fn run_steps(&self, with: &Value, gauntlet: &Path) -> JobResult {
        let machine = &self.machine;
        let action = parse_yaml(&text(&repository().join("action.yml")));
        let install = format!(
            r#"echo Compiling && mkdir -p "$1/bin" && ln -s {} "$1/bin""#,
            gauntlet.display()
        );
        write_script(&machine.path("action/.ci/package"), &install);
        fs::copy(
            repository().join(".ci/download"),
            machine.path("action/.ci/download"),
        )
        .unwrap();
        machine.create_dir(&machine.path("runner"));
        let mut context = inputs(&action["inputs"], with);
        for (name, value) in [
            ("github.action_repository", "OWNER/gauntlet"),
            ("github.action_ref", self.action_ref),
            ("github.job", "test"),
            ("strategy.job-index", "0"),
            ("runner.os", "Linux"),
            ("runner.arch", "X64"),
        ] {
            context.insert(name.into(), value.into());
        }
        let (mut passed, mut has_artifact, mut log) = (true, false, String::new());
        for step in list(&action["runs"]["steps"]) {
            if !should_run(step, &context, !passed) {
                continue;
            }
            let (succeeded, outputs) = match step["uses"].as_str() {
                None => self.run_script_step(step, &context, &mut log),
                Some(name) if name.starts_with("actions/cache/") => {
                    (true, self.run_cache_step(step, &context))
                }
                Some(name) => {
                    assert!(name.starts_with("actions/upload-artifact@"), "{name}");
                    let [name, path] =
                        ["name", "path"].map(|key| expand(string(&step["with"][key]), &context));
                    let artifact = machine.path("uploads").join(name);
                    let is_free = !artifact.exists() || step["with"]["overwrite"] == true;
                    if is_free {
                        has_artifact = machine
                            .path("workspace")
                            .join(path)
                            .join("index.html")
                            .exists();
                        fs::create_dir_all(artifact).unwrap();
                    }
                    (is_free, String::new())
                }
            };
            passed &= succeeded || step["continue-on-error"] == true;
            let id = step["id"].as_str().unwrap_or_default();
            let outcome = if succeeded { "success" } else { "failure" };
            context.insert(format!("steps.{id}.outcome"), outcome.into());
            for (name, value) in outputs.lines().filter_map(|line| line.split_once('=')) {
                context.insert(format!("steps.{id}.outputs.{name}"), value.into());
            }
        }
        JobResult {
            passed,
            has_artifact,
            log,
        }
    }

    /// Runs the action and checks the files that it leaves. Returns whether all steps succeeded, and the log.
    fn run_action(&self, with: &Value, gauntlet: &Path) -> (bool, String) {
        let machine = &self.machine;
        let JobResult {
            passed,
            has_artifact,
            log,
        } = self.run_steps(with, gauntlet);
        assert!(has_artifact, "{log}");
        // The runner saves the cache and cleans the workspace as its own user.
        let mut found = Vec::new();
        owners(&machine.path("home"), &mut found);
        owners(&self.out(), &mut found);
        assert!(found.iter().all(|owner| *owner == machine.user), "{log}");
        (passed, log)
    }

    fn out(&self) -> PathBuf {
        self.machine.path("workspace/gauntlet-runs")
    }
}

/// The inputs of the step that uses the action, with a shorter time.
fn inputs_of_step(steps: &Value, action: &str) -> Value {
    let step = list(steps).iter().find(|step| step["uses"] == action);
    let mut with = step.expect(action)["with"].clone();
    if with["args"] == "--for 10m" {
        with["args"] = "--for 1s".into();
    }
    with
}

fn documented_inputs() -> Value {
    let workflow = parse_yaml(&code_block(RECIPES, "yaml", "OWNER/gauntlet@"));
    let steps = &workflow["jobs"]["gauntlet"]["steps"];
    inputs_of_step(steps, "OWNER/gauntlet@main")
}

#[test]
#[ignore = "needs root, etcd and .ci/recipe-tools"]
fn the_documented_workflow_compares_builds_on_a_hosted_runner() {
    let with = documented_inputs();
    let runner = Runner::new(NOBODY, true);
    let (passed, log) = runner.run_action(&with, &runner.machine.quick_gauntlet(&QUICK[..1]));
    println!("{log}");
    assert!(passed && !log.contains("::error"));
    assert!(log.contains("## ✓ No regression") && log.contains("No function differs"));
}

#[test]
#[ignore = "needs root, etcd and .ci/recipe-tools"]
fn the_action_passes_as_root_and_as_a_user_without_sudo() {
    for user in [0, NOBODY] {
        let runner = Runner::new(user, false);
        let gauntlet = runner.machine.quick_gauntlet(&QUICK[..1]);
        let mut with = documented_inputs();
        if user == 0 {
            with["against"] = "".into();
        }
        let (passed, log) = runner.run_action(&with, &gauntlet);
        assert!(passed && log.contains("## ✓"), "user {user}: {log}");
    }
}

#[test]
#[ignore = "needs root, etcd and .ci/recipe-tools"]
fn the_action_fails_on_a_violation_and_keeps_its_report() {
    let runner = Runner::new(NOBODY, true);
    let with = serde_json::json!({"store": "embedded", "args": "--bug 14685 --seed 1"});
    let gauntlet = runner.machine.quick_gauntlet(&["defrag-crash"]);
    let uploads = runner.machine.path("uploads");
    fs::create_dir_all(uploads.join("gauntlet-test-0")).unwrap();
    let (passed, log) = runner.run_action(&with, &gauntlet);
    assert!(
        !passed && log.contains("::error title=defrag-crash"),
        "{log}"
    );
    assert_eq!(results(&runner.out())["exit"], 1, "{log}");
    // An earlier step has taken the artifact's usual name.
    let (_, command) = log.split_once("gauntlet reproduce ").expect(&log);
    let (name, _) = command.split_once(".zip").expect(&log);
    assert!(
        name != "gauntlet-test-0" && uploads.join(name).exists(),
        "{log}"
    );
}

/// The inputs of the first documented step of the action that sets this input.
fn documented_inputs_with(input: &str) -> Value {
    let steps = parse_yaml(&code_block(RECIPES, "yaml", &format!("    {input}: ")));
    inputs_of_step(&steps, "OWNER/gauntlet@main")
}

#[test]
#[ignore = "needs root, etcd and .ci/recipe-tools"]
fn the_action_runs_own_scenarios_or_a_nemesis() {
    let runner = Runner::new(0, false);
    runner
        .machine
        .cache_release(&runner.machine.path("home"), "3.7.5");
    let dir = runner.machine.path("workspace/tests/gauntlet");
    runner.machine.create_dir(&dir);
    let scenario = "name = 'mine'\ntitle = 'Brief traffic'\ntraffic.time = '500 ms'\n";
    fs::write(dir.join("mine.toml"), scenario).unwrap();
    let nemesis = serde_json::json!({"store": "embedded", "nemesis": "compact", "workload": "kv"});
    for (with, scenario) in [
        (documented_inputs_with("scenarios"), "mine"),
        (nemesis, "compact-under-kv"),
    ] {
        let (passed, log) = runner.run_action(&with, &runner.machine.path("real/gauntlet"));
        assert!(passed, "{log}");
        assert_eq!(cells(&runner.out()), [(scenario.to_owned(), 0)]);
    }
}

#[test]
#[ignore = "needs root, etcd and .ci/recipe-tools"]
fn the_action_can_only_install() {
    let runner = Runner::new(NOBODY, false);
    let gauntlet = runner.machine.quick_gauntlet(&QUICK[..1]);
    let job = runner.run_steps(&documented_inputs_with("install-only"), &gauntlet);
    assert!(job.passed && !runner.out().exists(), "{}", job.log);
    let later_step = serde_json::json!({"run": "gauntlet test --help"});
    let mut log = String::new();
    let (succeeded, _) = runner.run_script_step(&later_step, &Context::new(), &mut log);
    assert!(succeeded, "{log}");
}

#[test]
#[ignore = "needs .ci/recipe-tools"]
fn the_manual_lists_every_input() {
    let action = parse_yaml(&text(&repository().join("action.yml")));
    let workflow = parse_yaml(&text(&repository().join(".github/workflows/suite.yml")));
    let manual = text(&repository().join(RECIPES));
    for inputs in [
        &action["inputs"],
        &workflow["on"]["workflow_call"]["inputs"],
    ] {
        for name in inputs.as_object().unwrap().keys() {
            assert!(manual.contains(&format!("\n| `{name}` |")), "{name}");
        }
    }
}

#[test]
#[ignore = "needs root, etcd and .ci/recipe-tools"]
fn the_shards_of_the_reusable_workflow_run_everything_once() {
    let caller = parse_yaml(&code_block(RECIPES, "yaml", "workflows/suite.yml"));
    let workflow = parse_yaml(&text(&repository().join(".github/workflows/suite.yml")));
    let declared = &workflow["on"]["workflow_call"]["inputs"];
    let mut context = inputs(declared, &caller["jobs"]["gauntlet"]["with"]);
    let job = &workflow["jobs"]["run"];
    let shards = string(&job["strategy"]["matrix"]["shard"]);
    assert!(shards.starts_with("${{ fromJSON(inputs.shards ||"));
    assert_eq!(job["strategy"]["fail-fast"], false);
    let stores = context["inputs.store"].clone();
    let mut all = Vec::new();
    for shard in serde_json::from_str::<Vec<String>>(&context["inputs.shards"]).unwrap() {
        context.insert("matrix.shard".into(), shard);
        let mut with = inputs_of_step(&job["steps"], "./.gauntlet");
        for value in with.as_object_mut().unwrap().values_mut() {
            *value = expand(string(value), &context).into();
        }
        let runner = Runner::new(0, false);
        for store in stores.lines() {
            let version = store.strip_prefix("etcd@").unwrap();
            runner
                .machine
                .cache_release(&runner.machine.path("home"), version);
        }
        let (passed, log) = runner.run_action(&with, &runner.machine.quick_gauntlet(&QUICK));
        assert!(passed, "{log}");
        all.extend(cells(&runner.out()));
    }
    all.sort();
    let on_each_store = |name: &&str| {
        Vec::from_iter(
            (0..)
                .zip(stores.lines())
                .map(|(index, _)| (name.to_string(), index)),
        )
    };
    assert_eq!(all, Vec::from_iter(QUICK.iter().flat_map(on_each_store)));
}

#[test]
#[ignore = "needs .ci/recipe-tools"]
fn the_workflows_pass_actionlint() {
    let dir = TestDir::new();
    let example = dir.path().join("example.yml");
    fs::write(&example, code_block(RECIPES, "yaml", "OWNER/gauntlet@")).unwrap();
    let workflows = fs::read_dir(repository().join(".github/workflows")).unwrap();
    let workflows = workflows.map(|entry| entry.unwrap().path());
    succeed(Command::new("actionlint").args(workflows).arg(example));
}

/// Runs the script of the step with this ID, in `dir`.
fn run_script(steps: &Value, id: &str, dir: &Path, env: &[(&str, &str)]) -> (i32, String) {
    let step = list(steps).iter().find(|step| step["id"] == id).unwrap();
    let gauntlet = Path::new(env!("CARGO_BIN_EXE_gauntlet")).parent().unwrap();
    let mut shell = Command::new("bash");
    shell.args(["-eo", "pipefail", "-c", string(&step["run"])]);
    shell.current_dir(dir).env_clear().env("HOME", dir);
    shell.env("PATH", format!("{}:{SYSTEM_PATH}", gauntlet.display()));
    shell.env("GITHUB_OUTPUT", dir.join("output"));
    run(shell.envs(env.iter().copied()))
}

#[test]
#[ignore = "needs .ci/recipe-tools"]
fn the_action_runs_all_that_a_pattern_names_or_fails() {
    let action = parse_yaml(&text(&repository().join("action.yml")));
    let dir = TestDir::new();
    fs::create_dir_all(dir.path().join("tests/a/b")).unwrap();
    for (path, name) in [("", "top"), ("a/", "middle"), ("a/b/", "deep")] {
        let scenario =
            format!("name = '{name}'\ntitle = 'T'\ncluster.members = 1\ntraffic.time = '500 ms'");
        fs::write(
            dir.path().join(format!("tests/{path}{name}.toml")),
            scenario,
        )
        .unwrap();
    }
    for (scenarios, exit, says) in [
        ("tests/**/*.toml", 0, "3 of 3 scenarios"),
        ("tests/**.toml", 64, "a whole part of a path"),
        ("tests/*.toml\nmissing/**/*.toml", 64, "missing/"),
    ] {
        let env = [
            ("SCENARIOS", scenarios),
            ("STORE", "embedded"),
            ("OUT", "runs"),
            ("ARTIFACT", "a.zip"),
        ];
        let (code, printed) = run_script(&action["runs"]["steps"], "suite", dir.path(), &env);
        assert!(code == exit && printed.contains(says), "{printed}");
    }
}

#[test]
#[ignore = "needs .ci/recipe-tools"]
fn the_reusable_workflow_runs_its_own_version_of_gauntlet() {
    let workflow = parse_yaml(&text(&repository().join(".github/workflows/suite.yml")));
    for (repository, input, own_ref, sha, expected) in [
        ("", "", "refs/tags/v1", "abc", "v1"),
        ("Owner/gauntlet", "", "refs/heads/next", "abc", "abc"),
        ("", "v2", "refs/tags/v1", "abc", "v2"),
        ("fork/gauntlet", "", "refs/tags/v1", "abc", "main"),
        ("", "", "", "", "main"),
    ] {
        let dir = TestDir::new();
        let own_ref = format!("owner/gauntlet/.github/workflows/suite.yml@{own_ref}");
        let env = [
            ("REPOSITORY", repository),
            ("REF", input),
            ("OWN_REPOSITORY", "owner/gauntlet"),
            ("OWN_REF", &own_ref),
            ("OWN_SHA", sha),
        ];
        let steps = &workflow["jobs"]["run"]["steps"];
        let (_, printed) = run_script(steps, "source", dir.path(), &env);
        let output = text(&dir.path().join("output"));
        assert!(output.ends_with(&format!("ref={expected}\n")), "{output}");
        assert_eq!(printed.contains("::warning::"), expected == "main");
    }
}
