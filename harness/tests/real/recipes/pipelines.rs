//! The commands of the recipes for GitLab, Jenkins and Prow, and the files that those systems are told to collect.

use scenarios::combination::{nemeses, workloads};

use super::*;

#[test]
#[ignore = "needs root, etcd and .ci/recipe-tools"]
fn gitlab_shards_run_everything_once() {
    let job = &parse_yaml(&code_block(RECIPES, "yaml", "CI_NODE_INDEX"))["gauntlet"];
    let script = Vec::from_iter(list(&job["script"]).iter().map(string)).join("\n");
    let script = script.replace(" --for 3h", "");
    let total = job["parallel"].as_u64().unwrap();
    let mut all = Vec::new();
    for index in 1..=total {
        let machine = Machine::new(0);
        let mut command = machine.command(&machine.quick_gauntlet(&QUICK));
        command.env("CI_NODE_INDEX", index.to_string());
        command.env("CI_NODE_TOTAL", total.to_string());
        succeed(command.args(["sh", "-ec", &script]));
        let artifact = |path: &Value| machine.path("workspace").join(string(path));
        let junit = text(&artifact(&job["artifacts"]["reports"]["junit"]));
        assert!(
            junit.contains(&format!("of shard {index}/{total}")),
            "{junit}"
        );
        all.extend(cells(&artifact(&job["artifacts"]["paths"][0])));
    }
    all.sort();
    assert_eq!(all, QUICK.map(|name| (name.to_owned(), 0)));
}

#[test]
#[ignore = "needs root, etcd and .ci/recipe-tools"]
fn jenkins_finds_the_files_that_it_collects() {
    let recipe = code_block(RECIPES, "groovy", "pipeline");
    let argument = |step: &str| {
        let (_, rest) = recipe.split_once(&format!(" {step} '")).expect(step);
        rest.split('\'').next().unwrap()
    };
    let machine = Machine::new(0);
    let gauntlet = machine.quick_gauntlet(&QUICK[..1]);
    let shell = |line: &str| succeed(machine.command(&gauntlet).args(["sh", "-ec", line]));
    shell(&argument("sh").replace("--for 10m", "--for 1s"));
    let junit = shell(&format!("cat {}", argument("junit")));
    assert!(junit.contains(r#"name="quick-a""#), "{junit}");
    let archived = shell(&format!("ls -d {}", argument("archiveArtifacts")));
    assert!(archived.contains("index.html"), "{archived}");
}

#[test]
#[ignore = "needs root, etcd and .ci/recipe-tools"]
fn prow_runs_the_nightly_suite_and_publishes_no_requests_of_known_bugs() {
    let recipe = parse_yaml(&code_block(RECIPES, "yaml", "periodics"));
    let container = &recipe["periodics"][0]["spec"]["containers"][0];
    let words = list(&container["command"])
        .iter()
        .chain(list(&container["args"]));
    // The last of as many shards as there are scenarios has one of the shortest.
    let quick = format!(
        "--for 9s --seed 1 --shard {0}/{0}",
        scenarios::library()
            .iter()
            .filter(|it| !scenarios::workloads::is_workload(it))
            .filter(|it| !scenarios::overlaps::is_overlap(it))
            .count()
            + scenarios::large_scenarios().len()
            + nemeses().len() * workloads().len()
    );
    let words = words.map(|word| string(word).replace("--for 3h", &quick));
    let words = Vec::from_iter(words);
    assert!(words.concat().contains(&quick), "{words:?}");
    let machine = Machine::new(0);
    // The reference, which this machine has no Go to build.
    machine.cache_release(&machine.path("home"), "3.7.5+gofail");
    // The stand-in for etcd's Makefile builds only after gofail has been enabled.
    let binary = machine.path("workspace/bin/etcd");
    fs::remove_file(&binary).unwrap();
    let makefile = format!(
        "gofail-enable:\n\ttouch enabled\nbuild: enabled\n\tcp {} bin/etcd\n",
        release("3.7.5+gofail").display()
    );
    fs::write(machine.path("workspace/Makefile"), makefile).unwrap();
    let artifacts = machine.path("artifacts");
    // The hunt begins by replaying this finding, so it is certain to meet a known bug.
    let earlier = artifacts.join("hunt/finds/old");
    crate::hunt::store_known_finding(&earlier);
    let mut command = machine.command(&machine.path("real/gauntlet"));
    let printed = succeed(command.args(words).env("ARTIFACTS", &artifacts));
    let junit = text(&artifacts.join("junit_gauntlet.xml"));
    assert!(
        junit.contains("(9 s requested). Hunted for"),
        "{printed}{junit}"
    );
    assert!(
        printed.contains("Nothing new was found.\n  Known bugs"),
        "{printed}"
    );
    let kept: Vec<_> = fs::read_dir(artifacts.join("hunt/finds"))
        .unwrap()
        .map(|entry| entry.unwrap().path())
        .filter(|dir| !dir.join("shard.json").exists())
        .collect();
    assert_eq!(kept, [earlier]);
}

#[test]
#[ignore = "needs root, etcd and .ci/recipe-tools"]
fn pods_share_the_grid_and_skip_what_needs_root() {
    let recipe = parse_yaml(&code_block(RECIPES, "yaml", "explore"));
    let args = list(&recipe["args"]).iter().map(string);
    let args = Vec::from_iter(args.map(|arg| match arg {
        "8h" => "1s",
        "auto/4" => "auto/2",
        arg => arg,
    }));
    let machine = Machine::new(NOBODY);
    for version in ["3.6.17", "3.7.5"] {
        machine.cache_release(&machine.path("home"), version);
    }
    let mut outcomes: Vec<String> = Vec::new();
    for index in ["0", "1"] {
        let mut pod = machine.command(&machine.path("real/gauntlet"));
        pod.env("JOB_COMPLETION_INDEX", index).arg("gauntlet");
        pod.args(&args).args(["--seed", "1", "--out", index]);
        succeed(pod.args(["--nemesis=compact,power-loss", "--workload=kv,appends"]));
        let results = results(&machine.path("workspace").join(index));
        for cell in list(&results["cells"]) {
            // Delays can provoke the two races in which etcd drops an event's previous value.
            let is_provoked =
                |bug: &Value| string(&bug["name"]).ends_with("-event-without-previous");
            let outcome = match string(&cell["outcome"]) {
                "known" if list(&cell["bugs"]).iter().all(is_provoked) => "kept",
                outcome => outcome,
            };
            outcomes.push(format!("{} {outcome}", string(&cell["scenario"])));
        }
    }
    outcomes.sort();
    let expected = [
        "compact-under-appends kept",
        "compact-under-kv kept",
        "power-loss-under-appends not_run",
        "power-loss-under-kv not_run",
    ];
    assert_eq!(outcomes, expected);
}

#[test]
#[ignore = "needs root, etcd and .ci/recipe-tools"]
fn the_prow_presubmit_compares_builds_without_privileges() {
    let example = repository().join("examples/prow");
    let recipe = parse_yaml(&text(&example.join("presubmit.yaml")));
    let container = &recipe["presubmits"]["etcd-io/etcd"][0]["spec"]["containers"][0];
    let machine = Machine::new(NOBODY);
    // Prow clones each repository to ORG/REPO.
    let checkout = machine.path("workspace/etcd-io/etcd");
    machine.create_dir(&checkout);
    let script = machine.path("workspace/OWNER/gauntlet/examples/prow/presubmit.sh");
    link_or_copy(&example.join("presubmit.sh"), &script);
    let store = machine.path("workspace/bin/etcd");
    let makefile = format!("build:\n\tinstall -D {} bin/etcd\n", store.display());
    fs::write(checkout.join("Makefile"), makefile).unwrap();
    let gauntlet = machine.quick_gauntlet(&QUICK[..1]);
    let command = || {
        let mut command = machine.command(&gauntlet);
        command.current_dir(&checkout);
        command
    };
    let commit = "git init && git add . && git -c user.name=a -c user.email=a commit -m base";
    succeed(command().args(["sh", "-ec", commit]));

    let artifacts = machine.path("workspace/artifacts");
    let mut job = command();
    job.arg(string(&container["command"][0]));
    job.arg(string(&container["args"][0]));
    job.args(["--suite", "smoke"]).env("PULL_BASE_SHA", "HEAD");
    job.env("TMPDIR", machine.path("home"));
    let printed = succeed(job.env("ARTIFACTS", &artifacts));
    assert!(printed.contains("No regression"), "{printed}");
    assert!(artifacts.join("junit_gauntlet.xml").exists());
}
