//! Neither a store's secrets nor requests that crash it reach a job's files or its output.

use crate::support::{TestDir, shell_in, write_script};

const SECRET: &str = "hunter2-hunter2";

/// The files below `places` that match a regular expression, also if they are compressed.
fn files_with(dir: &TestDir, places: &str, pattern: &str) -> String {
    let search = format!("find {places} -type f -exec zgrep -laE '{pattern}' {{}} +");
    String::from_utf8(shell_in(dir.path(), &search).output().unwrap().stdout).unwrap()
}

#[test]
fn a_secret_that_a_crashing_store_logs_is_nowhere_in_the_job() {
    let dir = TestDir::new();
    // The store crashes once the traffic has begun, and its last line has no line break.
    let store = format!(
        "#!/bin/sh
        secret=$2; shift 2
        echo \"starting with $secret\"
        '{}' store \"$@\" &
        until grep -qs '\"traffic\"' ../../observations.jsonl; do sleep 0.05; done
        kill -9 $!
        printf 'level=fatal msg=\"the password %s was rejected\"' \"$secret\" >&2
        exit 1",
        env!("CARGO_BIN_EXE_gauntlet")
    );
    write_script(&dir.path().join("store.sh"), &store);
    let scenario = "name = 's'\ntitle = 'S'\ncluster.members = 1\ntraffic = { clients = 1, rate = 10, time = '3 s' }";
    std::fs::write(dir.path().join("s.toml"), scenario).unwrap();
    let from_environment = "command = './store.sh --password {env.DB_PASSWORD} {etcd_flags}'
        setup = \"sh -c 'echo $0 >&2' {env.DB_PASSWORD}\"";
    let spelt_out = format!("command = './store.sh --password {SECRET} {{etcd_flags}}'");
    let inherited = "command = './store.sh --label *** {etcd_flags}'
        setup = \"sh -c 'echo $DB_PASSWORD >&2'\"";
    for (file, variable) in [
        (from_environment, "DB_PASSWORD"),
        (&spelt_out, "UNUSED"),
        (inherited, "DB_PASSWORD"),
    ] {
        std::fs::write(dir.path().join("store.toml"), file).unwrap();
        let job = "GITHUB_ACTIONS=true GITHUB_STEP_SUMMARY=summary.md gauntlet ci s.toml --store cmd-file:store.toml >job.log 2>&1";
        let status = shell_in(dir.path(), job).env(variable, SECRET).status();
        let printed = std::fs::read_to_string(dir.path().join("job.log")).unwrap();
        assert_eq!(status.unwrap().code(), Some(1), "{printed}");
        assert!(printed.contains("***"), "{printed}");
        assert_eq!(files_with(&dir, "runs job.log summary.md", SECRET), "");
    }
}

#[test]
fn a_job_rejects_a_password_that_it_would_publish() {
    let dir = TestDir::new();
    let job = format!("gauntlet ci steady --store 'cmd:kine --endpoint pg://u:{SECRET}@db' 2>&1");
    let output = shell_in(dir.path(), &job).output().unwrap();
    let printed = String::from_utf8_lossy(&output.stdout);
    assert_eq!(output.status.code(), Some(64), "{printed}");
    assert!(
        printed.contains("{env.NAME}") && !printed.contains(SECRET),
        "{printed}"
    );
    assert!(!dir.path().join("runs").exists());
}

#[test]
fn a_masked_text_neither_meets_nor_breaks_a_rule_about_the_log() {
    let dir = TestDir::new();
    let store = format!(
        "#!/bin/sh\nsecret=$1; shift\nwhile echo \"using $secret\"; do /bin/sleep 0.05; done &\nexec '{}' store \"$@\"",
        env!("CARGO_BIN_EXE_gauntlet")
    );
    write_script(&dir.path().join("store.sh"), &store);
    let step = "step = [{ do = 'expect', target = 'm1', no_log = 'TEXT', within = '2 s' }]";
    let limit = |bound: &str| format!("limit = [{{ log = 'TEXT', {bound}, why = 'w' }}]");
    for (rule, text, code) in [
        (step, "hunter2", 2),
        (step, "another message", 0),
        (&limit("max = 0"), "using hunter2-hunter2", 2),
        (&limit("min = 1"), "using hunter2-hunter2", 2),
        (&limit("max = 0"), "using", 1),
    ] {
        let rule = rule.replace("TEXT", text);
        let scenario = format!(
            "name = 's'\ntitle = 'S'\ncluster.members = 1\ntraffic = {{ clients = 1, rate = 10, time = '1 s' }}\n{rule}"
        );
        std::fs::write(dir.path().join("s.toml"), scenario).unwrap();
        let run = "gauntlet run s.toml --store 'cmd:./store.sh {env.DB_PASSWORD} {etcd_flags}'";
        let output = shell_in(dir.path(), run)
            .env("DB_PASSWORD", SECRET)
            .output()
            .unwrap();
        assert_eq!(output.status.code(), Some(code), "{rule}: {output:?}");
    }
}

/// The base64 of the key `boom-marker!`.
const KEY: &str = "Ym9vbS1tYXJrZXIh";
const KEY_IN_ANY_FORM: &str = "Ym9vbS1tYXJrZXIh|boom-marker";

/// Writes the store files `base.toml` and `new.toml`, and at `path` the requests that crash the second.
fn write_crashing_requests(dir: &TestDir, path: &str) {
    let requests = format!(
        r#"{{"members":1,"clients":1}}
{{"call":"KV/Put","request":{{"key":"{KEY}","value":"MQ=="}}}}
{{"call":"Maintenance/Defragment"}}
"#
    );
    std::fs::write(dir.path().join(path), requests).unwrap();
    let gauntlet = env!("CARGO_BIN_EXE_gauntlet");
    let sound = format!("command = \"'{gauntlet}' store {{etcd_flags}}\"\n");
    let crashing = format!("{sound}env.GOFAIL_FAILPOINTS = 'defragBeforeCopy=panic'");
    std::fs::write(dir.path().join("base.toml"), sound).unwrap();
    std::fs::write(dir.path().join("new.toml"), crashing).unwrap();
}

/// Runs a job that must fail, with `tmp` as its `TMPDIR`. Returns its output, which is also in `job.log`.
fn run_failing_job(dir: &TestDir, arguments: &str) -> String {
    let job = format!("mkdir -p tmp; TMPDIR=$PWD/tmp gauntlet ci {arguments} >job.log 2>&1");
    let status = shell_in(dir.path(), &job).status().unwrap();
    let printed = std::fs::read_to_string(dir.path().join("job.log")).unwrap();
    assert_eq!(status.code(), Some(1), "{printed}");
    printed
}

#[test]
fn a_comparison_withholds_the_requests_that_crash_a_build() {
    let dir = TestDir::new();
    write_crashing_requests(&dir, "crash.jsonl");
    let compare = "crash.jsonl --store cmd-file:new.toml --against cmd-file:base.toml";
    let printed = run_failing_job(&dir, compare);
    assert!(printed.contains("gauntlet-withheld-"), "{printed}");
    assert_eq!(files_with(&dir, "runs job.log", KEY_IN_ANY_FORM), "");
    assert!(files_with(&dir, "tmp", KEY_IN_ANY_FORM).contains("requests.jsonl"));

    run_failing_job(&dir, &format!("{compare} --private-out --out private"));
    assert!(files_with(&dir, "private", KEY_IN_ANY_FORM).contains("requests.jsonl"));
}

#[test]
#[ignore = "slow"]
fn a_suite_withholds_the_generated_requests_that_crash_a_store() {
    // A name that the covering requests use before they defragment.
    const NAME: &str = "nobody";
    let dir = TestDir::new();
    write_crashing_requests(&dir, "unused.jsonl");
    let job = "requests-cluster --store cmd-file:new.toml --seed 1";
    let printed = run_failing_job(&dir, job);
    assert!(printed.contains("gauntlet-withheld-"), "{printed}");
    assert_eq!(files_with(&dir, "runs job.log", NAME), "");
    assert!(files_with(&dir, "tmp", NAME).contains("requests.jsonl"));
}

#[test]
#[ignore = "slow"]
fn the_nightly_hunt_withholds_the_requests_of_a_new_crash() {
    let dir = TestDir::new();
    // The hunt begins by replaying this finding, so it is certain to crash the store.
    let earlier = "runs/hunt/finds/old";
    std::fs::create_dir_all(dir.path().join(earlier)).unwrap();
    write_crashing_requests(&dir, &format!("{earlier}/requests.jsonl"));
    let finding = crate::hunt::earlier_find().to_string();
    std::fs::write(dir.path().join(earlier).join("find.json"), finding).unwrap();

    let nightly = "--suite nightly --store cmd-file:new.toml --for 9s --seed 1 --shard 1000/1000";
    let printed = run_failing_job(&dir, nightly);
    assert!(printed.contains("withheld"), "{printed}");
    let published = files_with(&dir, "runs job.log", KEY_IN_ANY_FORM);
    assert_eq!(published, format!("{earlier}/requests.jsonl\n"));
    let kept = shell_in(dir.path(), "ls tmp/gauntlet-withheld-*/*/requests.jsonl").output();
    assert!(kept.unwrap().status.success(), "{printed}");
}
